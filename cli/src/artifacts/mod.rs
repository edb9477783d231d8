//! Uploads the jars and Python files that a script names, and replaces their paths with the URIs of the artifacts.
//!
//! A path that does not exist on this machine is left alone. Scripts for Flink name the jars of connectors, which Weir
//! does not need, so only the planner can tell whether a missing file is an error.

mod archive;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use sha2::{Digest, Sha256};
use weir_proto::pb::client::v1 as pb;
use weir_types::artifact::{ARTIFACT_BYTES_MAX, ArtifactRef, PART_BYTES};
use weir_types::{Code, Error, Result, location};

use crate::args::Global;
use crate::connect::{self, JobManager};
use crate::sql::statements::{literals_after, split, words};

/// The settings that list files, and the separators of their lists.
const FILE_SETTINGS: [&str; 3] = ["python.files", "pipeline.jars", REQUIREMENTS];
const SEPARATORS: [char; 2] = [',', ';'];
/// The setting whose file may be followed by `#` and a directory.
const REQUIREMENTS: &str = "python.requirements";

/// Uploads files to one namespace.
pub(crate) struct Uploader<'a> {
    pub(crate) global: &'a Global,
    pub(crate) owner: &'a str,
    pub(crate) namespace: &'a str,
}

impl Uploader<'_> {
    /// Uploads the files that a script and its options name, and rewrites both.
    pub(crate) async fn upload_all(&self, script: &mut String, options: &mut BTreeMap<String, String>) -> Result<()> {
        let current = Path::new("");
        self.upload_script_files(script, current).await?;
        for key in FILE_SETTINGS {
            if let Some(paths) = options.get_mut(key) {
                let mut uris = Vec::new();
                for part in lists(key, paths) {
                    uris.push(self.upload_list(part, current).await?);
                }
                *paths = uris.join("#");
            }
        }
        Ok(())
    }

    /// Uploads the files that a script names, and rewrites it. Relative paths start at `directory`.
    pub(crate) async fn upload_script_files(&self, script: &mut String, directory: &Path) -> Result<()> {
        for range in path_ranges(script).into_iter().rev() {
            let uris = self.upload_list(&script[range.clone()], directory).await?;
            script.replace_range(range, &uris);
        }
        Ok(())
    }

    async fn upload_list(&self, paths: &str, directory: &Path) -> Result<String> {
        let mut uris = Vec::new();
        for item in paths.split_inclusive(SEPARATORS) {
            let (text, separator) = item.split_at(item.trim_end_matches(SEPARATORS).len());
            uris.push(match location::path(text.trim()).map(|path| directory.join(path)) {
                Ok(path) if !text.trim().is_empty() && (path.is_file() || path.is_dir()) => {
                    Box::pin(self.upload(&path)).await?.to_string() + separator
                }
                _ => item.to_owned(),
            });
        }
        Ok(uris.concat())
    }

    async fn upload(&self, path: &Path) -> Result<ArtifactRef> {
        let mut name = path.file_name().map_or_else(|| "files".to_owned(), |name| name.to_string_lossy().into_owned());
        let contents = Bytes::from(if path.is_dir() {
            name.push_str(".zip");
            archive::pack(path)?
        } else {
            read_file(path, 0)?
        });
        let hash: String = Sha256::digest(&contents).iter().map(|byte| format!("{byte:02x}")).collect();
        let artifact = ArtifactRef::new(&hash, &name)?;
        let mut request = pb::UploadArtifactRequest {
            hash,
            name,
            bytes: contents.len() as u64,
            owner: self.owner.to_owned(),
            namespace: self.namespace.to_owned(),
            ..pb::UploadArtifactRequest::default()
        };
        loop {
            let send = |mut jobmanager: JobManager, request| async move { jobmanager.upload_artifact(request).await };
            let offset = match connect::ask(self.global, request.clone(), send).await {
                Ok(reply) if reply.stored_bytes >= request.bytes => return Ok(artifact),
                Ok(reply) => reply.stored_bytes as usize,
                // The script may not need the file. If it does, the planner rejects it.
                Err(error) if error.code == Code::PermissionDenied => {
                    crate::output::warn(&[format!("{} was not uploaded: {}", path.display(), error.message)]);
                    return Ok(artifact);
                }
                Err(error) => return Err(error),
            };
            request.offset = offset as u64;
            request.data = contents.slice(offset..contents.len().min(offset + PART_BYTES));
        }
    }
}

/// Reads a file for an artifact that already has `used_bytes`.
fn read_file(path: &Path, used_bytes: usize) -> Result<Vec<u8>> {
    let failed = |error| Error::io(format!("could not read {}", path.display()), &error);
    if path.metadata().map_err(failed)?.len() + used_bytes as u64 > ARTIFACT_BYTES_MAX {
        return Err(Error::invalid(format!(
            "{} does not fit into an artifact of {} MiB",
            path.display(),
            ARTIFACT_BYTES_MAX >> 20
        ))
        .with_hint("Install large libraries on the servers instead."));
    }
    std::fs::read(path).map_err(failed)
}

/// Returns the positions of the paths, and of the lists of paths, in a script.
fn path_ranges(script: &str) -> Vec<Range<usize>> {
    let mut paths = Vec::new();
    for statement in split(script) {
        let words = words(statement.text, 6);
        match words.first().map(String::as_str) {
            Some("ADD" | "REMOVE") => paths.extend(literals_after(statement.text, &["JAR"])),
            Some("CREATE" | "ALTER") if words.iter().any(|word| word == "FUNCTION") => {
                paths.extend(literals_after(statement.text, &["JAR", "FILE"]))
            }
            Some("SET") => {
                if let Some((key, value)) = statement.text.get("SET".len()..).and_then(|rest| rest.split_once('='))
                    && FILE_SETTINGS.contains(&unquoted(key))
                {
                    paths.extend(lists(unquoted(key), unquoted(value)));
                }
            }
            _ => {}
        }
    }
    let range = |path: &str| {
        let start = path.as_ptr().addr() - script.as_ptr().addr();
        start..start + path.len()
    };
    paths.into_iter().map(range).collect()
}

/// Returns the lists of paths in the value of a setting.
fn lists<'a>(key: &str, value: &'a str) -> Vec<&'a str> {
    if key == REQUIREMENTS { value.split('#').collect() } else { vec![value] }
}

fn unquoted(text: &str) -> &str {
    text.split('\'').nth(1).unwrap_or(text).trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_paths_of_jars_and_python_files_are_found() {
        let script = "add jar /* 'no' */ 'a.jar'; -- ADD JAR 'no';
            SELECT jar 'no', 'ADD JAR ''no'' '; SET 'pipeline.name' = 'no';
            CREATE TEMPORARY FUNCTION f AS 'no' USING JAR 'b.jar', JAR 'ä.jar';
            SET 'python.files' = 'c.py,d'; SET python.files = e.py; SET 'python.requirements' = 'f.txt#g'";
        let paths: Vec<_> = path_ranges(script).into_iter().map(|range| &script[range]).collect();
        assert_eq!(paths, ["a.jar", "b.jar", "ä.jar", "c.py,d", "e.py", "f.txt", "g"]);
    }
}
