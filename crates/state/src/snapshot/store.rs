//! Snapshot storage, which is a directory that is written only with conditional creates.
//!
//! Invariants: a file is created under its name at most once, even if several writers race for it. When
//! [`NewFile::finish`], [`SnapshotStore::publish`] or [`SnapshotStore::sync`] returns, the data is on disk, including
//! the directory entries.
//!
//! A local directory is one implementation. An object store with conditional create could be another, and one without
//! it is rejected. All calls block, so they must run on a file I/O thread.
//!
//! A file name is either plain, or `../shared/` followed by a plain name. Files that several snapshots refer to are
//! stored in this shared directory next to the snapshots' own directories. The shared directory is created with its
//! first file. It belongs to no single snapshot, so it is neither listed nor deleted with one. A caller that deletes
//! its last file may also delete the directory.

mod directory;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};
use weir_durable::bounds::Bounds;
use weir_types::snapshot::SHARED_PREFIX;
use weir_types::{Code, Error, Result, location};

pub use directory::{Kind, SnapshotDirectory, Usage, open_directory};

/// The name of the directory for files that several snapshots refer to. It is a sibling of the snapshot directories.
pub const SHARED_DIRECTORY: &str = "shared";
/// How many times the shared directory is recreated if it is deleted before the new file has been created in it.
const CREATE_TRIES: u32 = 8;
/// The number of written bytes after which the kernel is asked to start writeback.
const WRITE_OUT_BYTES: u64 = 4 << 20;

/// The outcome of a conditional create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Created {
    /// This call created the file.
    New,
    /// The file already existed and was not changed.
    Exists,
}

/// The storage directory of one snapshot.
pub trait SnapshotStore: Send + Sync {
    /// Returns the full location of a file, for messages.
    fn describe(&self, file: &str) -> String;

    /// Creates the directory if it does not exist.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`.
    fn prepare(&self) -> Result<()>;

    /// Creates a new file for writing. The snapshot's directory must exist; it is not recreated if it has been cleaned
    /// up. Readers may see the file before it is finished.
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

    /// Makes the directory entries of finished files durable.
    ///
    /// # Errors
    /// `IO`.
    fn sync(&self) -> Result<()>;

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

    /// Deletes the directory if it is empty, and returns whether it is gone.
    ///
    /// # Errors
    /// `IO`.
    fn delete_directory(&self) -> Result<bool>;
}

/// A file that is being written. It is deleted if it is dropped without [`NewFile::finish`].
pub trait NewFile: Write {
    /// Makes the contents durable. The directory entry is durable only after [`SnapshotStore::sync`].
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`.
    fn finish(self: Box<Self>) -> Result<()>;
}

/// A file open for reading.
pub trait StoredFile: Send {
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
}

/// Opens the store at `location`, which is a path or a `file://` URL.
///
/// # Errors
/// `UNSUPPORTED` for other URL schemes.
pub fn open_store(location: &str) -> Result<Box<dyn SnapshotStore>> {
    Ok(Box::new(LocalDirectory::new(location::path(location)?)))
}

/// Checks that `location` is under the permitted roots of its job's namespace, as this process resolves both.
///
/// # Errors
/// `PERMISSION_DENIED` if a symbolic link leads outside the roots, and the errors of [`open_store`].
pub fn check_roots(location: &str, roots: &[String]) -> Result<()> {
    let bounds = Bounds::new(roots.iter().map(PathBuf::from));
    let path = Path::new(location::path(location)?);
    bounds.check_snapshot(path)?;
    // A manifest may also refer to files in the shared directory.
    path.parent().map_or(Ok(()), |parent| bounds.check_snapshot(&parent.join(SHARED_DIRECTORY)))
}

/// A snapshot directory on a local or shared file system.
#[derive(Debug)]
pub struct LocalDirectory {
    path: PathBuf,
}

impl LocalDirectory {
    /// Returns a store for `path`. The directory is created later, by [`SnapshotStore::prepare`] or by publishing a
    /// file.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    fn file(&self, name: &str) -> Result<PathBuf> {
        let (directory, plain_name) = match name.strip_prefix(SHARED_PREFIX) {
            Some(shared) => (self.shared(), shared),
            None => (self.path.clone(), name),
        };
        let plain = !plain_name.is_empty() && !plain_name.starts_with('.') && !plain_name.contains(['/', '\\', '\0']);
        if plain {
            return Ok(directory.join(plain_name));
        }
        // Names come from untrusted manifests, so they must not escape the directory.
        Err(Error::new(Code::Corrupt, format!("{name:?} is not a valid snapshot file name")))
    }

    /// Creates a temporary file with an unused name. An existing file is never reused: containers often have the same
    /// process id, and a file left by a crash may be a hard link to the published file.
    fn temporary(&self, file: &str) -> io::Result<(File, PathBuf)> {
        let mut number = std::process::id();
        loop {
            let name = self.path.join(format!(".{file}.{number}.tmp"));
            match OpenOptions::new().write(true).create_new(true).open(&name) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number = number.wrapping_add(1),
                opened => return opened.map(|opened| (opened, name)),
            }
        }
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
        let target = self.file(file)?;
        let (mut temporary, name) = self.temporary(file).map_err(|error| io_error("publish", &target, &error))?;
        let mut write = || -> io::Result<Created> {
            temporary.write_all(bytes)?;
            temporary.sync_all()?;
            match fs::hard_link(&name, &target) {
                Ok(()) => Ok(Created::New),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(Created::Exists),
                Err(error) => Err(error),
            }
        };
        let created = write();
        // Remove the temporary name in any case. If this fails, it is cleaned up with the snapshot.
        let _ = fs::remove_file(&name);
        let created = created.map_err(|error| io_error("publish", &target, &error))?;
        // The file now exists, so report any error as `IO`. `RESOURCE_EXHAUSTED` would mean that it was not created.
        sync_directory(&self.path).map_err(|error| Error { code: Code::Io, ..error })?;
        Ok(created)
    }

    fn sync(&self) -> Result<()> {
        [&self.path, &self.shared()].into_iter().filter(|path| path.is_dir()).try_for_each(|path| sync_directory(path))
    }

    fn open(&self, file: &str) -> Result<Box<dyn StoredFile>> {
        let path = self.file(file)?;
        match File::open(&path) {
            Ok(file) => Ok(Box::new(LocalStored { file, path })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(Error::not_found(format!("file {} does not exist", path.display())).with_hint(
                    "A snapshot is the whole directory: check that it was copied completely and that this process \
                     can see it.",
                ))
            }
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
        let len = self.len()?;
        if offset.checked_add(bytes as u64).is_none_or(|end| end > len) {
            return Err(Error::new(Code::Corrupt, format!("file {} is too short", self.path.display())).with_detail(
                format!("bytes {offset} to {} were requested, but it has {len}", offset.saturating_add(bytes as u64)),
            ));
        }
        let mut buffer = vec![0; bytes];
        self.file.read_exact_at(&mut buffer, offset).map_err(|error| io_error("read", &self.path, &error))?;
        Ok(buffer)
    }
}

/// Creates a directory and its missing parents, and syncs every new directory entry.
fn ensure(path: &Path) -> Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    weir_durable::create_directories(path).map_err(|error| io_error("create directory", path, &error))
}

fn sync_directory(path: &Path) -> Result<()> {
    weir_durable::sync_directory(path).map_err(|error| io_error("sync", path, &error))
}

fn io_error(what: &str, path: &Path, error: &io::Error) -> Error {
    disk_error(format!("could not {what} {}", path.display()), error)
}

/// Converts an I/O error on a snapshot file. If the disk is full, adds a hint on how to free space.
pub fn disk_error(message: String, error: &io::Error) -> Error {
    let failure = Error::io(message, error);
    if failure.code != Code::ResourceExhausted {
        return failure;
    }
    failure.with_hint(
        "The snapshot disk is full: delete unneeded snapshots (`weir snapshots list` shows their sizes), or \
         free other space on it.",
    )
}
