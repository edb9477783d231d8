//! A snapshot directory on a local or mounted file system.
//!
//! Invariant: a file counts as durable only when both its contents and its directory entry have been synced.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};
use weir_storage::Storage;
use weir_types::snapshot::SHARED_PREFIX;
use weir_types::{Code, Error, Result};

use super::{
    Created, NewFile, SHARED_DIRECTORY, SnapshotStore, StoredFile, check_range, disk_error, missing_file, plain_name,
    with_space_hint,
};

/// How many times the shared directory is recreated if it is deleted before the new file has been created in it.
const CREATE_TRIES: u32 = 8;
/// The number of written bytes after which the kernel is asked to start writeback.
const WRITE_OUT_BYTES: u64 = 4 << 20;

/// A snapshot directory on a local or shared file system.
#[derive(Debug)]
pub struct LocalDirectory {
    pub(super) path: PathBuf,
}

impl LocalDirectory {
    /// Returns a store for `path`. The directory is created later, by [`SnapshotStore::prepare`] or by publishing a
    /// file.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    fn file(&self, name: &str) -> Result<PathBuf> {
        let directory = if name.starts_with(SHARED_PREFIX) { self.shared() } else { self.path.clone() };
        Ok(directory.join(plain_name(name)?))
    }

    /// Returns the directory for files that several snapshots refer to.
    fn shared(&self) -> PathBuf {
        self.path.parent().map_or_else(|| self.path.join(SHARED_PREFIX), |parent| parent.join(SHARED_DIRECTORY))
    }
}

impl SnapshotStore for LocalDirectory {
    fn describe(&self, file: &str) -> String {
        self.path.join(file).display().to_string()
    }

    fn prepare(&self) -> Result<()> {
        ensure(&self.path)
    }

    fn create(&self, file: &str) -> Result<Box<dyn NewFile>> {
        let path = self.file(file)?;
        let open = || OpenOptions::new().write(true).create_new(true).open(&path);
        let mut opened = open();
        for _ in 0..CREATE_TRIES {
            // The shared directory may not exist yet, or may just have been deleted along with its last file.
            let missing = opened.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
            if !missing || !file.starts_with(SHARED_PREFIX) {
                break;
            }
            opened = weir_durable::create_directories(&self.shared()).and_then(|()| open());
        }
        match opened {
            Ok(file) => Ok(Box::new(LocalFile { file, path, written: 0, started: 0, finished: false })),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(Error::new(Code::AlreadyExists, format!("file {} already exists", path.display()))
                    .with_detail("Snapshot files are written once, under names that no other attempt uses."))
            }
            Err(error) => Err(io_error("create", &path, &error)),
        }
    }

    fn publish(&self, file: &str, bytes: &[u8]) -> Result<Created> {
        ensure(&self.path)?;
        Storage::local().put_if_absent(&self.file(file)?.into(), bytes).map_err(with_space_hint)
    }

    fn flush(&self) -> Result<()> {
        [&self.path, &self.shared()].into_iter().filter(|path| path.is_dir()).try_for_each(|path| sync_directory(path))
    }

    fn open(&self, file: &str) -> Result<Box<dyn StoredFile>> {
        let path = self.file(file)?;
        match File::open(&path) {
            Ok(file) => Ok(Box::new(LocalStored { file, path })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(missing_file(path.display())),
            Err(error) => Err(io_error("open", &path, &error)),
        }
    }

    fn list(&self) -> Result<Vec<String>> {
        let entries = match fs::read_dir(&self.path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(io_error("list", &self.path, &error)),
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry.map_err(|error| io_error("list", &self.path, &error))?;
            if entry.file_type().is_ok_and(|kind| kind.is_file()) {
                names.extend(entry.file_name().into_string().ok());
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn delete(&self, file: &str) -> Result<()> {
        // Temporary names begin with a dot.
        let path = match file.strip_prefix('.').filter(|_| !file.starts_with(SHARED_PREFIX)) {
            Some(hidden) => self.file(hidden).map(|_| self.path.join(file))?,
            None => self.file(file)?,
        };
        match fs::remove_file(&path) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(io_error("delete", &path, &error)),
        }
    }

    fn delete_directory(&self) -> Result<bool> {
        match fs::remove_dir(&self.path) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(false),
            Err(error) => Err(io_error("delete directory", &self.path, &error)),
        }
    }
}

struct LocalFile {
    file: File,
    path: PathBuf,
    written: u64,
    /// The number of bytes for which writeback has been requested.
    started: u64,
    finished: bool,
}

impl LocalFile {
    /// Starts writeback of the data written so far, so that disk I/O overlaps with encoding and the final sync is
    /// short. The `DontNeed` advice makes the kernel start flushing those pages.
    fn write_out(&mut self) {
        if let Some(bytes) = NonZeroU64::new(self.written - self.started).filter(|bytes| bytes.get() >= WRITE_OUT_BYTES)
        {
            // This is only advice. If it fails, the data is written when the file is synced.
            let _advised = fadvise(&self.file, self.started, Some(bytes), Advice::DontNeed);
            self.started = self.written;
        }
    }
}

impl Write for LocalFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.written += written as u64;
        self.write_out();
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl NewFile for LocalFile {
    fn finish(mut self: Box<Self>) -> Result<()> {
        self.file.sync_all().map_err(|error| io_error("sync", &self.path, &error))?;
        self.finished = true;
        Ok(())
    }
}

impl Drop for LocalFile {
    fn drop(&mut self) {
        if !self.finished {
            // Nothing refers to the file. If this fails, the directory is cleaned up when the snapshot is aborted.
            let _ = fs::remove_file(&self.path);
        }
    }
}

struct LocalStored {
    file: File,
    path: PathBuf,
}

impl StoredFile for LocalStored {
    fn len(&self) -> Result<u64> {
        self.file.metadata().map(|metadata| metadata.len()).map_err(|error| io_error("read", &self.path, &error))
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>> {
        // The length comes from a manifest, so check it against the file before allocating.
        check_range(self.path.display(), self.len()?, offset, bytes)?;
        let mut buffer = vec![0; bytes];
        self.file.read_exact_at(&mut buffer, offset).map_err(|error| io_error("read", &self.path, &error))?;
        Ok(buffer)
    }
}

/// Creates a directory and its missing parents, and syncs every new directory entry.
pub(super) fn ensure(path: &Path) -> Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    weir_durable::create_directories(path).map_err(|error| io_error("create directory", path, &error))
}

pub(super) fn sync_directory(path: &Path) -> Result<()> {
    weir_durable::sync_directory(path).map_err(|error| io_error("sync", path, &error))
}

pub(super) fn io_error(what: &str, path: &Path, error: &io::Error) -> Error {
    disk_error(format!("could not {what} {}", path.display()), error)
}
