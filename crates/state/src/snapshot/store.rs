//! Snapshot storage: a directory of immutable files, on a file system or in a bucket.
//!
//! Invariants: a published file is created at most once, even if several writers race for it. All other files have names
//! that only one writer uses. When [`SnapshotStore::publish`] or [`SnapshotStore::flush`] returns, the data is durable.
//!
//! A writer calls `prepare`, then `create`, `write` and `finish` for each file, and finally `flush`. All calls block, so
//! they must run on a file I/O thread. In addition to the errors that are listed, any call on a bucket can fail with
//! `UNAVAILABLE`, which implies nothing about the snapshot.
//!
//! A file name is either plain, or `../shared/` followed by a plain name. Files that several snapshots refer to are
//! stored in this shared directory next to the snapshots' own directories. The shared directory is created with its
//! first file. It belongs to no single snapshot, so it is neither listed nor deleted with one. A caller that deletes
//! its last file may also delete the directory.

mod bucket;
mod directory;
mod local;
mod read_ahead;
mod slice;

use std::fmt::Display;
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;

use weir_durable::bounds::Bounds;
use weir_types::location::Location;
use weir_types::snapshot::SHARED_PREFIX;
use weir_types::{Code, Error, Result};

pub use bucket::{BucketDirectory, upload_target};
pub use directory::{Kind, SnapshotDirectory, Usage, open_directory};
pub use local::LocalDirectory;
pub(crate) use slice::{describe_file, open_file, prefetch_range};
pub use weir_storage::Created;

/// The name of the directory for files that several snapshots refer to. It is a sibling of the snapshot directories.
pub const SHARED_DIRECTORY: &str = "shared";

/// The storage directory of one snapshot.
pub trait SnapshotStore: Send + Sync {
    /// Returns the full location of a file, for messages.
    fn describe(&self, file: &str) -> String;

    /// Prepares the location for new files.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`.
    fn prepare(&self) -> Result<()>;

    /// Creates a new file for writing. The location must have been prepared. A local directory is not recreated if it
    /// has been cleaned up. Readers may see the file before it is finished.
    ///
    /// # Errors
    /// `ALREADY_EXISTS`, `IO`, `RESOURCE_EXHAUSTED`.
    fn create(&self, file: &str) -> Result<Box<dyn NewFile>>;

    /// Atomically creates a file with these contents, unless it already exists. Readers never see a partial file.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` if the disk is full, in which case this call created no file. After `IO`, the file may
    /// exist.
    fn publish(&self, file: &str, bytes: &[u8]) -> Result<Created>;

    /// Waits until the files that were finished through this store, and its deletions, are durable.
    ///
    /// # Errors
    /// `IO`.
    fn flush(&self) -> Result<()>;

    /// Announces that a file is about to be opened to read `range`, so that a remote store can fetch it concurrently.
    fn prefetch(&self, _file: &str, _range: Range<u64>) {}

    /// Opens a file for reading.
    ///
    /// # Errors
    /// `NOT_FOUND`, `IO`.
    fn open(&self, file: &str) -> Result<Box<dyn StoredFile>>;

    /// Returns the names of all files, or an empty list if the directory does not exist.
    ///
    /// # Errors
    /// `IO`.
    fn list(&self) -> Result<Vec<String>>;

    /// Deletes a file. Succeeds if the file does not exist.
    ///
    /// # Errors
    /// `IO`.
    fn delete(&self, file: &str) -> Result<()>;

    /// Deletes several files, in any order.
    ///
    /// # Errors
    /// `IO`.
    fn delete_all(&self, files: &[String]) -> Result<()> {
        files.iter().try_for_each(|file| self.delete(file))
    }

    /// Deletes the directory if it is empty, and returns whether it is gone.
    ///
    /// # Errors
    /// `IO`.
    fn delete_directory(&self) -> Result<bool>;
}

/// A file that is being written. It is deleted if it is dropped without [`NewFile::finish`].
pub trait NewFile: Write {
    /// Ends the file. It is durable only after [`SnapshotStore::flush`].
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`.
    fn finish(self: Box<Self>) -> Result<()>;
}

/// A file open for reading.
pub trait StoredFile: Send + Sync {
    /// Returns the file's length in bytes.
    ///
    /// # Errors
    /// `IO`.
    fn len(&self) -> Result<u64>;

    /// Returns whether the file is empty.
    ///
    /// # Errors
    /// `IO`.
    fn is_empty(&self) -> Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Reads `bytes` bytes at `offset`.
    ///
    /// # Errors
    /// `CORRUPT` if the file is too short, `IO`.
    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>>;

    /// Announces that `range` is about to be read, so that a remote store can fetch it concurrently.
    fn prefetch(&self, _range: Range<u64>) {}
}

/// Opens the store at `location`, which is a path or a URL. Performs no I/O.
///
/// # Errors
/// The errors of [`Location::parse`].
pub fn open_store(location: &str) -> Result<Box<dyn SnapshotStore>> {
    Ok(open_directory(&Location::parse(location)?))
}

/// Checks that `location` is under the permitted roots of its job's namespace, as this process resolves both.
///
/// # Errors
/// `PERMISSION_DENIED` if a symbolic link leads outside the roots, and the errors of [`open_store`].
pub fn check_roots(location: &str, roots: &[String]) -> Result<()> {
    let bounds = Bounds::new(roots.iter().map(PathBuf::from));
    // A bucket has no links, so the JobManager's check of the URL holds in every process.
    let Location::Local(path) = Location::parse(location)? else { return Ok(()) };
    bounds.check_snapshot(&path)?;
    // A manifest may also refer to files in the shared directory.
    path.parent().map_or(Ok(()), |parent| bounds.check_snapshot(&parent.join(SHARED_DIRECTORY)))
}

/// Returns a file's name without the prefix of shared files. Names come from untrusted manifests, so they must not escape
/// the directory.
fn plain_name(name: &str) -> Result<&str> {
    let plain = name.strip_prefix(SHARED_PREFIX).unwrap_or(name);
    if plain.is_empty() || plain.starts_with('.') || plain.contains(['/', '\\', '\0']) {
        return Err(Error::new(Code::Corrupt, format!("{name:?} is not a valid snapshot file name")));
    }
    Ok(plain)
}

fn missing_file(file: impl Display) -> Error {
    Error::not_found(format!("file {file} does not exist")).with_hint(
        "A snapshot is the whole directory: check that it was copied completely and that this process can see it.",
    )
}

/// Checks that a file of length `len` has `bytes` bytes at `offset`.
pub(crate) fn check_range(file: impl Display, len: u64, offset: u64, bytes: usize) -> Result<()> {
    let end = offset.saturating_add(bytes as u64);
    if end <= len {
        return Ok(());
    }
    Err(Error::new(Code::Corrupt, format!("file {file} is too short"))
        .with_detail(format!("bytes {offset} to {end} were requested, but it has {len}")))
}

/// Converts an I/O error on a snapshot file. If the disk is full, adds a hint on how to free space.
pub fn disk_error(message: String, error: &io::Error) -> Error {
    // An error of the write budget or of a bucket is not a disk failure, and passes through unchanged.
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
    cause.cloned().unwrap_or_else(|| with_space_hint(Error::io(message, error)))
}

fn with_space_hint(failure: Error) -> Error {
    if failure.code != Code::ResourceExhausted {
        return failure;
    }
    failure.with_hint(
        "The snapshot disk is full: delete unneeded snapshots (`weir snapshots list` shows their sizes), or \
         free other space on it.",
    )
}
