//! Operations that the JobManager performs on directories that contain snapshots or may be snapshots. All calls block.
//!
//! Invariant: a symbolic link is never treated as a directory, because its target belongs to the user who created the
//! link.

use std::fs::{self, File};
use std::io;
use std::time::SystemTime;

use rustix::io::Errno;
use weir_storage::Storage;
use weir_types::location::Location;
use weir_types::{Error, Result};

use super::local::{ensure, io_error, sync_directory};
use super::{BucketDirectory, LocalDirectory, SnapshotStore, disk_error};

/// The type of the file system entry at a directory's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The path does not exist, or cannot exist.
    Missing,
    /// A directory.
    Directory,
    /// A symbolic link. Links in parent components of the path do not count.
    Link,
    /// Something else, such as an archive.
    Other,
}

/// The size and modification time of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The total size of the directory's files.
    pub bytes: u64,
    /// The latest modification time of the directory or of a file in it.
    pub changed: SystemTime,
}

/// The operations on a directory that the JobManager needs for housekeeping.
pub trait SnapshotDirectory: SnapshotStore {
    /// Returns the type of the entry at this path.
    ///
    /// # Errors
    /// `IO`.
    fn kind(&self) -> Result<Kind>;

    /// Returns the names of the subdirectories, or an empty list if the directory does not exist.
    ///
    /// # Errors
    /// `IO`.
    fn directories(&self) -> Result<Vec<String>>;

    /// Returns the directory's size and latest modification time.
    ///
    /// # Errors
    /// `NOT_FOUND`, `IO`.
    fn usage(&self) -> Result<Usage>;

    /// Returns the canonical path, with links resolved, which identifies the directory. Returns `None` if it does not
    /// exist.
    fn place(&self) -> Option<String>;

    /// Returns whether the directory contains the marker file `mark`.
    ///
    /// # Errors
    /// `UNAVAILABLE` if a bucket does not respond.
    fn is_marked(&self, mark: &str) -> Result<bool>;

    /// Durably creates the marker file `mark`, and the directory if necessary.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`.
    fn mark(&self, mark: &str) -> Result<()>;
}

/// Opens the directory at `location`, with the credentials of this process. Performs no I/O.
pub fn open_directory(location: &Location) -> Box<dyn SnapshotDirectory> {
    match location.as_local() {
        Some(path) => Box::new(LocalDirectory::new(path)),
        None => Box::new(BucketDirectory::new(Storage::process(), location.clone())),
    }
}

impl SnapshotDirectory for LocalDirectory {
    fn kind(&self) -> Result<Kind> {
        match fs::symlink_metadata(&self.path) {
            Ok(found) if found.is_dir() => Ok(Kind::Directory),
            Ok(found) if found.is_symlink() => Ok(Kind::Link),
            Ok(_) => Ok(Kind::Other),
            Err(error) if error.kind() == io::ErrorKind::NotFound || is_impossible(&error) => Ok(Kind::Missing),
            Err(error) => Err(io_error("look for", &self.path, &error)),
        }
    }

    fn directories(&self) -> Result<Vec<String>> {
        let entries = match fs::read_dir(&self.path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(io_error("list", &self.path, &error)),
        };
        let directories = entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let mut names: Vec<String> = directories.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort_unstable();
        Ok(names)
    }

    fn usage(&self) -> Result<Usage> {
        let unreadable = |error: &io::Error| match error.kind() {
            io::ErrorKind::NotFound => Error::not_found(format!("{} is gone", self.path.display())),
            _ => io_error("look into", &self.path, error),
        };
        let changed = fs::symlink_metadata(&self.path).and_then(|found| found.modified());
        let mut usage = Usage { bytes: 0, changed: changed.map_err(|error| unreadable(&error))? };
        for entry in fs::read_dir(&self.path).map_err(|error| unreadable(&error))? {
            let metadata = match entry.and_then(|entry| entry.metadata()) {
                // The file was deleted concurrently.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata.map_err(|error| unreadable(&error))?,
            };
            usage.bytes += metadata.len();
            usage.changed = usage.changed.max(metadata.modified().map_err(|error| unreadable(&error))?);
        }
        Ok(usage)
    }

    fn place(&self) -> Option<String> {
        fs::canonicalize(&self.path).ok().map(|path| path.display().to_string())
    }

    fn is_marked(&self, mark: &str) -> Result<bool> {
        Ok(self.path.join(mark).exists())
    }

    fn mark(&self, mark: &str) -> Result<()> {
        ensure(&self.path)?;
        let path = self.path.join(mark);
        let created = File::create(&path).and_then(|mark| mark.sync_all());
        created.map_err(|error| disk_error(format!("could not create {}", path.display()), &error))?;
        sync_directory(&self.path)
    }
}

/// Returns whether the error means that the path cannot exist: it passes through a file or a link loop, or is too long.
fn is_impossible(error: &io::Error) -> bool {
    let of_the_path = [Errno::NOTDIR, Errno::LOOP, Errno::NAMETOOLONG];
    Errno::from_io_error(error).is_some_and(|error| of_the_path.contains(&error))
        || error.kind() == io::ErrorKind::InvalidInput
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_file_or_symlink_is_not_treated_as_a_snapshot_directory() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name).display().to_string();
        fs::create_dir(path("savepoint")).unwrap();
        fs::write(path("archive"), "").unwrap();
        symlink(path("savepoint"), path("link")).unwrap();
        symlink(path("ring"), path("ring")).unwrap();
        let long = "x".repeat(300);
        let kind = |name: &str| open_directory(&path(name).parse().unwrap()).kind().unwrap();
        let found = ["savepoint", "archive", "link", "ring"].map(kind);
        assert_eq!(found, [Kind::Directory, Kind::Other, Kind::Link, Kind::Link]);
        for name in ["none", "archive/savepoint", "ring/savepoint", &long, &format!("{long}/savepoint"), "\0"] {
            assert_eq!(kind(name), Kind::Missing, "{name:?}");
        }
    }

    #[test]
    fn a_link_leads_to_the_place_itself_and_a_copy_is_another_one() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name).display().to_string();
        let place = |location: &str| open_directory(&location.parse().unwrap()).place();
        fs::create_dir(path("savepoint")).unwrap();
        fs::create_dir(path("copy")).unwrap();
        symlink(path("savepoint"), path("link")).unwrap();
        assert!(place(&path("savepoint")).is_some());
        assert_eq!(place(&path("link")), place(&path("savepoint")));
        assert_eq!(place(&format!("file://{}", path("savepoint"))), place(&path("savepoint")));
        assert_ne!(place(&path("copy")), place(&path("savepoint")));
        assert_eq!(place(&path("gone")), None);
    }

    #[test]
    fn directories_are_listed_and_links_are_not() {
        let root = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        let directory = LocalDirectory::new(root.path().join("root"));
        assert_eq!((directory.directories().unwrap(), directory.is_marked(".mine").unwrap()), (vec![], false));
        directory.mark(".mine").unwrap();
        fs::create_dir(root.path().join("root/b")).unwrap();
        fs::create_dir(root.path().join("root/a")).unwrap();
        fs::write(root.path().join("root/file"), "12345").unwrap();
        symlink(elsewhere.path(), root.path().join("root/link")).unwrap();
        assert_eq!(directory.directories().unwrap(), ["a", "b"]);
        assert!(directory.is_marked(".mine").unwrap() && !directory.is_marked(".other").unwrap());
        assert!(directory.usage().unwrap().bytes >= 5);
    }
}
