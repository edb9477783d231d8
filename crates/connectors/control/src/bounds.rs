//! The roots below which the paths of a table lie. The JobManager gives them to a job's tables when it accepts the job, and each process
//! holds what it is about to open against them: a link may lead elsewhere on each machine, and tomorrow.
//!
//! Invariant: a refusal says nothing of what is outside, not even whether it exists.

use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

/// The option with a table's roots, one a line. No script can give it.
const ROOTS: &str = "$roots";

/// What the keys of options end in that name a file.
const PATH_KEYS: [&str; 3] = ["path", ".location", "schema-file"];

/// Directories that paths lie below; without any they may lie anywhere.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds(Vec<PathBuf>);

impl Bounds {
    /// Below these.
    pub fn new(roots: impl IntoIterator<Item = PathBuf>) -> Self {
        Self(roots.into_iter().collect())
    }

    /// Those that a table was given.
    pub fn of(table: &ConnectorSpec) -> Self {
        Self::new(table.text(ROOTS).unwrap_or_default().lines().map(PathBuf::from))
    }

    /// Gives them to a table.
    pub fn impose(&self, table: &mut ConnectorSpec) {
        table.options.insert(ROOTS.to_owned(), self.joined("\n"));
    }

    /// Whether paths may lie anywhere.
    pub fn is_everywhere(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a path may be opened.
    ///
    /// # Errors
    /// As [`Bounds::resolve`].
    pub fn check(&self, path: &Path) -> Result<()> {
        if self.is_everywhere() { Ok(()) } else { self.resolve(path).map(drop) }
    }

    /// The place that a path means, which need not exist yet, if that lies below a root.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` if it does not, or if nobody can tell.
    pub fn resolve(&self, path: &Path) -> Result<PathBuf> {
        let is_within =
            |place: &PathBuf| self.0.iter().filter_map(|root| place_of(root)).any(|root| place.starts_with(root));
        place_of(path).filter(is_within).ok_or_else(|| {
            Error::new(Code::PermissionDenied, format!("{} lies outside the roots", path.display()))
                .with_detail(format!("with links followed, a path must lie below {}", self.joined(" or ")))
                .with_hint("Write an absolute path, without `..`, that leads there.")
        })
    }

    /// The same for a snapshot's directory, with what is in it.
    ///
    /// # Errors
    /// As [`Bounds::resolve`].
    pub fn resolve_with_files(&self, directory: &Path) -> Result<PathBuf> {
        let place = self.resolve(directory)?;
        // What cannot be listed fails where it is read.
        let entries = std::fs::read_dir(&place).into_iter().flatten().flatten();
        let mut links = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_symlink()));
        links.try_for_each(|link| self.check(&link.path()))?;
        Ok(place)
    }

    fn joined(&self, between: &str) -> String {
        self.0.iter().map(|root| root.display().to_string()).collect::<Vec<_>>().join(between)
    }
}

/// A path without links: of as much of it as exists, and the rest as it is written.
fn place_of(path: &Path) -> Option<PathBuf> {
    // With `..`, a way out and back in would tell what lies outside. Some who read options trim them, and would open another file.
    let is_plain = path.is_absolute()
        && !path.components().any(|part| part == Component::ParentDir)
        && !path.to_string_lossy().ends_with(char::is_whitespace);
    for existing in path.ancestors().filter(|_| is_plain) {
        match existing.symlink_metadata() {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            found => match existing.canonicalize() {
                Ok(place) => {
                    return Some(place.components().chain(path.strip_prefix(existing).ok()?.components()).collect());
                }
                // It was removed this moment.
                Err(error) if error.kind() == ErrorKind::NotFound && found.is_ok_and(|found| !found.is_symlink()) => {}
                // A link to nothing leads to wherever that is created.
                Err(_) => return None,
            },
        }
    }
    None
}

/// The files and directories that a table's options name.
pub fn paths(table: &ConnectorSpec) -> impl Iterator<Item = &Path> {
    table.options.iter().filter_map(|(key, value)| {
        let is_url = key.ends_with("url") && value.trim_start().starts_with("file:");
        let is_path = PATH_KEYS.iter().any(|end| key.ends_with(end));
        (is_url || is_path).then(|| Path::new(value.strip_prefix("file://").unwrap_or(value)))
    })
}

/// Holds all that a table names against its roots.
///
/// # Errors
/// As [`Bounds::resolve`].
pub fn check(table: &ConnectorSpec) -> Result<()> {
    let bounds = Bounds::of(table);
    paths(table).try_for_each(|path| bounds.check(path))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use weir_connector_kinds::{ALL, kafka};

    use super::*;

    #[test]
    fn a_path_lies_where_its_links_lead() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().canonicalize().unwrap().join(name);
        for directory in ["disk/root/in", "disk/rooted", "outside"] {
            std::fs::create_dir_all(path(directory)).unwrap();
        }
        let links =
            [("disk/root", "root"), ("outside", "root/out"), ("root/in", "root/back"), ("nothing", "root/loose")];
        for (to, link) in links.into_iter().chain([("root/ring", "root/ring")]) {
            symlink(path(to), path(link)).unwrap();
        }
        let bounds = Bounds::new([path("root")]);
        assert_eq!(bounds.resolve(&path("root")).unwrap(), path("disk/root"));
        assert_eq!(bounds.resolve(&path("root/back/new/file")).unwrap(), path("disk/root/in/new/file"));
        let outside = ["disk/rooted", "root/out", "root/out/new", "root/loose", "root/ring", "root/../outside"];
        for name in outside.into_iter().chain(["root/new/../../outside", "outside/../root", "root/out "]) {
            assert_eq!(bounds.resolve(&path(name)).unwrap_err().code, Code::PermissionDenied, "{name}");
        }
        assert!(bounds.resolve(Path::new("root")).is_err());
        assert!(
            bounds.resolve_with_files(&path("root")).is_err() && bounds.resolve_with_files(&path("root/in")).is_ok()
        );
        Bounds::default().check(&path("outside")).unwrap();
    }

    #[test]
    fn files_of_certificates_schemas_and_tokens_are_paths_too() {
        let options = [
            ("properties.sasl.oauthbearer.token.endpoint.url", "file:///a"),
            ("properties.ssl.keystore.location", "/b"),
            ("topic", "/none"),
            ("value.avro-confluent.url", "http://schemas.example"),
            ("value.protobuf.schema-file", "file:///c"),
        ];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let mut table = ConnectorSpec { kind: kafka::KIND, options };
        assert_eq!(paths(&table).collect::<Vec<_>>(), ["/a", "/b", "/c"].map(Path::new));
        check(&table).unwrap();
        Bounds::new(["/a", "/b"].map(PathBuf::from)).impose(&mut table);
        assert_eq!(check(&table).unwrap_err().message, "/c lies outside the roots");
    }

    #[test]
    fn no_table_of_a_script_has_the_options_that_the_jobmanager_gives_it() {
        for key in [ROOTS, crate::secrets::NAMESPACE, crate::secrets::DIRECTORY] {
            assert!(ALL.iter().all(|kind| kind.descriptor().option(key).is_none()), "{key}");
        }
    }
}
