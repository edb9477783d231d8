//! The disk that state is spilled to.
//!
//! Invariants: every byte is counted before it is written, and is released when its file is dropped. Files have no
//! names, so no other process can open them, and the kernel frees each one with its last handle however the process
//! ends.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::fs::{Advice, fadvise};
use weir_sorted_runs::Storage;
use weir_types::{Code, Error, Result};

use crate::tenancy::{Resource, Tenant};

/// The spill directory and its size limit, which all operators of a TaskManager share.
#[derive(Clone, Debug)]
pub struct SpillDisk {
    directory: PathBuf,
    limit: u64,
    used: Arc<AtomicU64>,
    written: Arc<AtomicU64>,
    /// The job to which new files are attributed.
    tenant: Option<Arc<Tenant>>,
}

impl SpillDisk {
    /// Creates a spill disk that stores at most `limit` bytes in `directory`. The directory is created on first use.
    pub fn new(directory: impl Into<PathBuf>, limit: u64) -> Arc<Self> {
        Arc::new(Self {
            directory: directory.into(),
            limit,
            used: Arc::default(),
            written: Arc::default(),
            tenant: None,
        })
    }

    /// Returns the same disk for the files of one job.
    pub fn for_tenant(&self, tenant: Arc<Tenant>) -> Arc<Self> {
        Arc::new(Self { tenant: Some(tenant), ..self.clone() })
    }

    fn charge(&self, bytes: u64) -> Result<()> {
        let used = self.used.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.tenant.iter().for_each(|tenant| tenant.change(Resource::Disk, 0, bytes));
        let exceeded = || {
            Error::new(Code::ResourceExhausted, "state exceeds the TaskManager's disk budget")
                .with_detail(format!(
                    "{used} bytes are needed, but the budget is {} bytes in {}",
                    self.limit,
                    self.directory.display()
                ))
                .with_hint(
                    "Raise state.disk_budget, raise the job's parallelism to spread it over more TaskManagers, \
                     or set a state TTL.",
                )
        };
        match &self.tenant {
            _ if used <= self.limit => Ok(()),
            Some(tenant) => tenant.resolve_shortage(Resource::Disk, self.limit, |_, _| exceeded()),
            None => Err(exceeded()),
        }
    }

    /// Returns a disk in the same directory whose files count only towards `limit`.
    pub(super) fn with_separate_limit(&self, limit: u64) -> Arc<Self> {
        Self::new(&self.directory, limit)
    }

    /// Returns the number of bytes currently stored.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns the total number of bytes written so far.
    pub fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Checks that files can be created in the directory.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`.
    pub fn check(self: &Arc<Self>) -> Result<()> {
        self.create().map(drop)
    }

    pub(super) fn create(self: &Arc<Self>) -> Result<SpillFile> {
        let file = std::fs::create_dir_all(&self.directory).and_then(|()| tempfile::tempfile_in(&self.directory));
        let file = file.map_err(|error| self.failed("keep", &error))?;
        // Disable readahead, which would evict other keys from the page cache. This is only advice, so errors are
        // ignored.
        let _advised = fadvise(&file, 0, None, Advice::Random);
        Ok(SpillFile { file, disk: Arc::clone(self), bytes: 0, is_damaged: AtomicBool::new(false) })
    }

    fn failed(&self, what: &str, error: &io::Error) -> Error {
        let failure = Error::io(format!("could not {what} state in {}", self.directory.display()), error);
        failure.with_hint("Set the TaskManager's state.directory to a writable disk with enough free space.")
    }

    pub(super) fn damaged(&self) -> Error {
        // Not `CORRUPT`, which would be taken to mean that a snapshot is damaged.
        Error::new(
            Code::Io,
            format!("spilled state in {} differs from the data that was written", self.directory.display()),
        )
        .with_hint("The job restarts from its last snapshot. If this happens again, replace the disk.")
    }
}

/// An append-only file with random-access reads.
#[derive(Debug)]
pub(super) struct SpillFile {
    file: File,
    pub(super) disk: Arc<SpillDisk>,
    bytes: u64,
    is_damaged: AtomicBool,
}

impl SpillFile {
    pub(super) fn len(&self) -> u64 {
        self.bytes
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<()> {
        let more = bytes.len() as u64;
        let disk = &self.disk;
        self.bytes += more;
        disk.charge(more)?;
        disk.written.fetch_add(more, Ordering::Relaxed);
        self.file.write_all(bytes).map_err(|error| disk.failed("write", &error))
    }

    pub(super) fn read(&self, offset: u64, into: &mut [u8]) -> Result<()> {
        self.file.read_exact_at(into, offset).map_err(|error| self.mark_damaged(self.disk.failed("read", &error)))
    }

    /// Records that the file cannot be read back, and returns `error`.
    fn mark_damaged(&self, error: Error) -> Error {
        self.is_damaged.store(true, Ordering::Relaxed);
        error
    }

    /// Corrupts one byte to simulate a failing disk.
    #[cfg(test)]
    pub(super) fn flip(&self, offset: u64) {
        let mut byte = [0];
        self.read(offset, &mut byte).unwrap();
        self.file.write_all_at(&[!byte[0]], offset).unwrap();
    }
}

impl Write for SpillFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.append(bytes).map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Storage for SpillFile {
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read(offset, buffer).map_err(io::Error::other)
    }

    /// Starts a prefetch if the page cache lacks any of the bytes, so that many reads can be in flight at once.
    #[cfg(target_os = "linux")]
    fn try_read(&self, offset: u64, buffer: &mut [u8]) -> bool {
        use rustix::io::{ReadWriteFlags, preadv2};
        let wanted = buffer.len();
        if preadv2(&self.file, &mut [io::IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT) == Ok(wanted) {
            return true;
        }
        let _advised = fadvise(&self.file, offset, std::num::NonZeroU64::new(wanted as u64), Advice::WillNeed);
        false
    }

    fn report_damage(&self) -> io::Error {
        io::Error::other(self.mark_damaged(self.disk.damaged()))
    }

    fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        self.disk.used.fetch_sub(self.bytes, Ordering::Relaxed);
        self.disk.tenant.iter().for_each(|tenant| tenant.change(Resource::Disk, self.bytes, 0));
    }
}
