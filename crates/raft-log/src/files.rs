//! The file system operations that a member uses, in steps small enough that a crash between any two can be simulated.
//!
//! `Directory` is the real implementation. The simulation has another one that loses unsynced data.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use weir_types::{Code, Error, Result};

const LOCK: &str = "LOCK";

/// The file operations on one directory.
///
/// File contents are durable once the file is synced. Creations, renames and deletions are durable once the directory
/// is synced. After a failed sync, the data must be written again: it may never become durable, even if it can be read
/// and later syncs succeed.
pub trait Files: Send {
    /// Returns the directory's path, for messages.
    fn path(&self) -> &Path;
    /// Lists all file names.
    fn names(&self) -> io::Result<Vec<String>>;
    /// Reads a whole file.
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;
    /// Creates an empty file, truncating any existing one.
    fn create(&self, name: &str) -> io::Result<Box<dyn OpenFile>>;
    /// Opens a file for appending.
    fn open(&self, name: &str) -> io::Result<Box<dyn OpenFile>>;
    /// Renames a file, replacing any existing file named `to`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Deletes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Syncs the directory, which makes its entries durable.
    fn sync(&self) -> io::Result<()>;
}

/// A file that is being written.
pub trait OpenFile: Send {
    /// Appends bytes to the file.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Makes the bytes durable.
    fn sync(&mut self) -> io::Result<()>;
}

/// A directory on the local file system, locked against use by other processes.
pub(crate) struct Directory {
    path: PathBuf,
    /// Held until this is dropped.
    _lock: File,
}

impl Directory {
    /// Opens and locks a directory, creating it if necessary.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if another process has it open, or `IO`.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        weir_durable::create_directories(path)
            .map_err(|error| Error::io(format!("could not create the raft directory {}", path.display()), &error))?;
        Ok(Self { path: path.to_owned(), _lock: lock(path)? })
    }
}

fn lock(dir: &Path) -> Result<File> {
    let path = dir.join(LOCK);
    let failed = |action: &str, error: &io::Error| Error::io(format!("could not {action} {}", path.display()), error);
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(|error| failed("open", &error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Error::new(
            Code::FailedPrecondition,
            format!("the raft directory {} is in use by another process", dir.display()),
        )
        .with_hint("Stop that process, or give this one a directory of its own.")),
        Err(TryLockError::Error(error)) => Err(failed("lock", &error)),
    }
}

impl Files for Directory {
    fn path(&self) -> &Path {
        &self.path
    }

    fn names(&self) -> io::Result<Vec<String>> {
        std::fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        std::fs::read(self.path.join(name))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn OpenFile>> {
        Ok(Box::new(File::create(self.path.join(name))?))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn OpenFile>> {
        Ok(Box::new(OpenOptions::new().append(true).open(self.path.join(name))?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.path.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        weir_durable::sync_directory(&self.path)
    }
}

impl OpenFile for File {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }
}
