//! The store's file system operations: positioned writes, syncs, atomic replacement of small files, and the directory
//! lock.
//!
//! A replacement writes a temporary file, fsyncs it, renames it, and fsyncs the directory, in that order. A new file or
//! directory is durable only after its parent directory is fsynced.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice, Read};
use std::path::Path;

use rustix::fs::FlockOperation;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use weir_types::{Code, Error, Result};

/// Writes and syncs segment files. It is injected into the store so that tests can simulate a full disk or a failed
/// fsync.
pub trait Disk: Send + Sync {
    /// Writes all of `slices` at `position`.
    ///
    /// # Errors
    /// Any operating system error. Some of the bytes may already have been written.
    fn write_all_at(&self, file: &File, slices: &mut [IoSlice<'_>], position: u64) -> io::Result<()>;

    /// Makes the previous writes to `file` durable.
    ///
    /// # Errors
    /// Any operating system error. The state of the previous writes is then unknown.
    fn sync(&self, file: &File) -> io::Result<()>;
}

/// The implementation that calls the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

/// The maximum number of slices that Linux accepts in one call.
const MAX_SLICES: usize = 1024;

impl Disk for RealDisk {
    fn write_all_at(&self, file: &File, mut slices: &mut [IoSlice<'_>], mut position: u64) -> io::Result<()> {
        while !slices.is_empty() {
            let some = slices.len().min(MAX_SLICES);
            let written = match rustix::io::pwritev(file, &slices[..some], position) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => written,
                Err(Errno::INTR) => continue,
                Err(error) => return Err(error.into()),
            };
            position += written as u64;
            IoSlice::advance_slices(&mut slices, written);
        }
        Ok(())
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        rustix::fs::fdatasync(file).map_err(Into::into)
    }
}

/// Converts an I/O error like [`Error::io`], except that "too many open files" is transient and becomes the retryable
/// `UNAVAILABLE`.
pub(crate) fn io_error(message: impl Into<String>, error: &io::Error) -> Error {
    match Errno::from_io_error(error) {
        Some(Errno::MFILE | Errno::NFILE) => Error::unavailable(message)
            .with_detail(error.to_string())
            .with_hint("The store keeps a file open for each partition: raise its open file limit (`ulimit -Hn`)."),
        _ => Error::io(message, error),
    }
}

/// Reads up to `len` bytes at `position`; fewer only at the end of the file.
pub(crate) fn read_at(file: &File, position: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(len.max(1));
    while out.len() < len {
        let at = position + out.len() as u64;
        match rustix::io::pread(file, rustix::buffer::spare_capacity(&mut out), at) {
            Ok(0) => break,
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    out.truncate(len);
    Ok(out)
}

/// Makes the entries of `dir` durable.
pub(crate) fn sync_dir(dir: &Path) -> Result<()> {
    weir_durable::sync_directory(dir)
        .map_err(|error| io_error(format!("directory {} could not be synced", dir.display()), &error))
}

/// Replaces the file at `path` atomically: a crash leaves either the complete old file or the complete new one.
pub(crate) fn replace_file(path: &Path, bytes: &[u8]) -> Result<()> {
    weir_durable::replace_file(path, bytes)
        .map_err(|error| io_error(format!("{} could not be written", path.display()), &error))
}

/// Reads the whole file, or returns `None` if it does not exist.
pub(crate) fn read_file(path: &Path) -> Result<Option<Vec<u8>>> {
    let read = || -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(path)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    match read() {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error(format!("{} could not be read", path.display()), &error)),
    }
}

/// Returns a `CORRUPT` error that names the file and the byte position.
pub(crate) fn corrupt(path: &Path, position: u64, what: &str) -> Error {
    Error::new(Code::Corrupt, format!("{} is damaged at byte {position}", path.display()))
        .with_detail(what.to_owned())
        .with_hint("Restore the file from a copy, or delete the stream; nothing after the damage is skipped.")
}

/// Encodes a value as the JSON contents of a small metadata file.
pub(crate) fn to_json(value: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec_pretty(value)
        .map_err(|error| Error::internal("metadata could not be encoded").with_detail(error.to_string()))
}

/// Decodes a value that [`to_json`] encoded. Fails with `CORRUPT` for invalid input.
pub(crate) fn from_json<T: for<'de> Deserialize<'de>>(path: &Path, bytes: &[u8]) -> Result<T> {
    serde_json::from_slice(bytes).map_err(|error| {
        Error::new(Code::Corrupt, format!("{} is damaged", path.display())).with_detail(error.to_string())
    })
}

/// Creates `dir` and its missing parents, and makes each new directory entry durable.
pub(crate) fn create_dir(dir: &Path) -> Result<()> {
    weir_durable::create_directories(dir)
        .map_err(|error| io_error(format!("directory {} could not be created", dir.display()), &error))
}

/// Removes a file or a directory tree. Succeeds if it does not exist.
pub(crate) fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io_error(format!("{} could not be removed", path.display()), &error))
        }
        _ => Ok(()),
    }
}

/// Locks a data directory for as long as the file stays open.
pub(crate) fn lock_dir(dir: &Path) -> Result<File> {
    let path = dir.join("LOCK");
    let failed = |error: io::Error| io_error(format!("{} could not be opened", path.display()), &error);
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path).map_err(failed)?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(Errno::WOULDBLOCK) => {
            Err(Error::new(Code::FailedPrecondition, format!("{} is in use by another store", dir.display()))
                .with_hint("Stop the other store first, or choose another data directory."))
        }
        Err(error) => Err(io_error(format!("{} could not be locked", path.display()), &error.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_locked_once() {
        let dir = tempfile::tempdir().unwrap();
        let held = lock_dir(dir.path()).unwrap();
        let error = lock_dir(dir.path()).unwrap_err();
        assert_eq!(error.code, Code::FailedPrecondition);
        drop(held);
        lock_dir(dir.path()).unwrap();
    }

    #[test]
    fn many_slices_are_written_whole() {
        let dir = tempfile::tempdir().unwrap();
        let file = File::create_new(dir.path().join("f")).unwrap();
        let words: Vec<String> = (0..3000).map(|i| format!("{i},")).collect();
        let mut slices: Vec<IoSlice<'_>> = words.iter().map(|word| IoSlice::new(word.as_bytes())).collect();
        RealDisk.write_all_at(&file, &mut slices, 5).unwrap();
        assert_eq!(fs::read(dir.path().join("f")).unwrap()[5..], *words.concat().as_bytes());
    }
}
