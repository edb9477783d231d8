//! The operations on a local or mounted file system.

use std::collections::BTreeMap;
use std::fs::{self, DirEntry, File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::time::UNIX_EPOCH;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use weir_types::{Code, Error, Result};

use crate::{Created, FileInfo, Listing, io_error};

/// The ways to give a file a name that must not exist yet. A file system may support only the later ones.
const EXCLUSIVE_RENAMES: [fn(&Path, &Path) -> io::Result<()>; 3] = [
    |from, to| fs::hard_link(from, to),
    |from, to| Ok(renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE)?),
    // This still has a single winner, but the file is empty between the two steps.
    |from, to| {
        File::create_new(to)?;
        fs::rename(from, to).inspect_err(|_| drop(fs::remove_file(to)))
    },
];

/// Returns the conversion of an error that occurred in an attempt to `verb` a path.
pub(crate) fn failed(verb: &str, path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| {
        let converted = io_error(format!("could not {verb} {}", path.display()), &error);
        match error.kind() {
            ErrorKind::NotFound => Error { code: Code::NotFound, ..converted },
            ErrorKind::AlreadyExists => Error { code: Code::AlreadyExists, ..converted },
            _ => converted,
        }
    }
}

pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

pub(crate) fn file_info(path: &Path, metadata: &Metadata) -> FileInfo {
    FileInfo::from_metadata(path.file_name().unwrap_or_default().to_string_lossy().into_owned(), metadata)
}

impl FileInfo {
    /// Describes a local file.
    pub fn from_metadata(name: String, metadata: &Metadata) -> Self {
        let modified = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let modified_ms = i64::try_from(modified.unwrap_or_default().as_millis()).unwrap_or(i64::MAX);
        let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        // The multiplication spreads the time over all bits. The device is omitted, because it differs between machines.
        let creation = (created.unwrap_or_default().as_nanos() as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let inode = std::os::unix::fs::MetadataExt::ino(metadata) ^ creation;
        Self { name, bytes: metadata.len(), modified_ms, inode: Some(inode) }
    }
}

/// Returns the entries whose names are valid UTF-8 and begin with `prefix`.
pub(crate) fn entries(directory: &Path, prefix: &str) -> io::Result<Vec<(String, DirEntry)>> {
    let mut found = Vec::new();
    for entry in if_found(fs::read_dir(directory))?.into_iter().flatten() {
        let entry = entry?;
        let name = entry.file_name().into_string().ok().filter(|name| name.starts_with(prefix));
        found.extend(name.map(|name| (name, entry)));
    }
    Ok(found)
}

pub(crate) fn list(directory: &Path) -> io::Result<Listing> {
    let mut listing = Listing::default();
    for (name, entry) in entries(directory, "")? {
        match if_found(entry.metadata())? {
            Some(metadata) if metadata.is_dir() => listing.directories.push(name),
            Some(metadata) => listing.files.push(FileInfo::from_metadata(name, &metadata)),
            None => {}
        }
    }
    Ok(listing)
}

pub(crate) fn tree(root: &Path) -> io::Result<BTreeMap<String, Vec<FileInfo>>> {
    let mut tree = BTreeMap::new();
    let mut pending = Vec::from_iter(if_found(root.metadata())?.map(|_| String::new()));
    while let Some(relative) = pending.pop() {
        let listing = list(&root.join(&relative))?;
        pending.extend(listing.directories.iter().map(|name| format!("{relative}{name}/")));
        tree.insert(relative, listing.files);
    }
    Ok(tree)
}

pub(crate) fn replace(path: &Path, contents: impl Read) -> Result<()> {
    publish(path, contents, |temporary| fs::rename(temporary, path))
}

pub(crate) fn put_if_absent(path: &Path, bytes: &[u8]) -> Result<Created> {
    publish(path, bytes, |temporary| {
        let mut outcome = Ok(());
        for rename in EXCLUSIVE_RENAMES {
            outcome = rename(temporary, path);
            let is_unsupported = |error: &io::Error| {
                matches!(
                    error.kind(),
                    ErrorKind::Unsupported
                        | ErrorKind::PermissionDenied
                        | ErrorKind::InvalidInput
                        | ErrorKind::TooManyLinks
                )
            };
            if !outcome.as_ref().is_err_and(is_unsupported) {
                break;
            }
        }
        match outcome {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(Created::Exists),
            outcome => outcome.map(|()| Created::New),
        }
    })
}

/// Writes a temporary file, and lets `rename` give it the name `path`.
fn publish<T>(path: &Path, mut contents: impl Read, rename: impl FnOnce(&Path) -> io::Result<T>) -> Result<T> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create_directory(directory)?;
    let name = path.file_name().unwrap_or_default().display();
    let temporary = directory.join(format!(".{name}.{}.tmp", rand::random::<u32>()));
    let unwritten = |error| io_error(format!("could not write {}", path.display()), &error);
    let mut file = File::create_new(&temporary).map_err(unwritten)?;
    let outcome = io::copy(&mut contents, &mut file).and_then(|_| file.sync_all()).and_then(|()| rename(&temporary));
    let _gone_if_renamed = fs::remove_file(&temporary);
    let outcome = outcome.map_err(unwritten)?;
    // The file exists now, and `RESOURCE_EXHAUSTED` would mean that it was not created.
    weir_durable::sync_directory(directory).map_err(|error| Error { code: Code::Io, ..unwritten(error) })?;
    Ok(outcome)
}

pub(crate) fn create_directory(path: &Path) -> Result<()> {
    weir_durable::create_directories(path).map_err(failed("create directory", path)).map_err(|error| match error.code {
        // A file is in the way.
        Code::AlreadyExists => Error { code: Code::Io, ..error },
        _ => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_winner_without_hard_links_or_exclusive_renames() {
        let [.., rename] = EXCLUSIVE_RENAMES;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        publish(&path, &b"first"[..], |temporary| rename(temporary, &path)).unwrap();
        publish(&path, &b"second"[..], |temporary| rename(temporary, &path)).unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"first");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
