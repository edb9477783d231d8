//! Limits the memory, the disk space and the time of queries.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use weir_pg_types::{Error, Result, SqlState};

/// The largest unit in which memory is reserved.
const GRANULE_BYTES_MAX: u64 = 64 << 10;

/// The memory and the disk space that all queries share.
#[derive(Debug)]
pub struct Resources {
    memory_bytes: AtomicU64,
    memory_bytes_max: u64,
    /// The unit of reservations. An operator always gets the first one, so that a large query does not fail small ones.
    granule_bytes: u64,
    disk_bytes: AtomicU64,
    disk_bytes_max: u64,
    directory: PathBuf,
}

impl Resources {
    /// Creates a pool of memory, and one of disk space for temporary files in `directory`, which must exist. The files have
    /// no names, so they do not outlive the process.
    pub fn new(memory_bytes_max: u64, directory: PathBuf, disk_bytes_max: u64) -> Arc<Self> {
        Arc::new(Self {
            memory_bytes: AtomicU64::new(0),
            memory_bytes_max,
            granule_bytes: (memory_bytes_max / 64).clamp(1, GRANULE_BYTES_MAX),
            disk_bytes: AtomicU64::new(0),
            disk_bytes_max,
            directory,
        })
    }

    /// Returns the memory that queries have reserved.
    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes.load(Ordering::Relaxed)
    }

    /// Returns the total size of the temporary files.
    pub fn disk_bytes(&self) -> u64 {
        self.disk_bytes.load(Ordering::Relaxed)
    }
}

fn limit_error(detail: String) -> Error {
    SqlState::OUT_OF_MEMORY.error("the query exceeds its memory or disk limit").with_detail(detail).with_hint(
        "Select fewer columns or rows, or raise the limits in the configuration section materialized_tables.",
    )
}

/// Returns the error for a failed operation on a temporary file.
pub(super) fn file_error(error: io::Error) -> Error {
    weir_types::Error::io("the query could not use its temporary files", &error).into()
}

/// An operator's part of the memory pool.
pub(super) struct Reservation {
    resources: Arc<Resources>,
    bytes: u64,
}

impl Reservation {
    pub(super) fn new(resources: &Arc<Resources>) -> Self {
        Self { resources: Arc::clone(resources), bytes: 0 }
    }

    /// Records the memory of an operator that cannot do with less, and fails if its growth exhausts the pool.
    pub(super) fn require(&mut self, bytes: usize) -> Result<()> {
        let previous_bytes = self.bytes;
        self.record(bytes);
        let Resources { memory_bytes_max, granule_bytes, .. } = *self.resources;
        if self.bytes > previous_bytes.max(granule_bytes) && self.resources.memory_bytes() > memory_bytes_max {
            return Err(self.exhausted());
        }
        Ok(())
    }

    /// Returns the error for a lack of memory.
    pub(super) fn exhausted(&self) -> Error {
        limit_error(format!("All queries together can use {} bytes of memory.", self.resources.memory_bytes_max))
    }

    /// Records the memory of an operator, whatever is left in the pool.
    pub(super) fn record(&mut self, bytes: usize) {
        let bytes = bytes as u64;
        let granule_bytes = self.resources.granule_bytes;
        if bytes <= self.bytes && self.bytes - bytes < granule_bytes {
            return;
        }
        let reserved_bytes = bytes.next_multiple_of(granule_bytes);
        self.resources.memory_bytes.fetch_add(reserved_bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = reserved_bytes;
    }

    /// Returns whether the operator holds more than is left for others. It should then spill, or stop to grow.
    pub(super) fn exceeds_share(&self) -> bool {
        let free_bytes = self.resources.memory_bytes_max.saturating_sub(self.resources.memory_bytes());
        self.bytes > free_bytes.max(self.resources.granule_bytes)
    }

    pub(super) fn resources(&self) -> &Arc<Resources> {
        &self.resources
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.record(0);
    }
}

/// A temporary file, and its part of the disk space.
pub(super) struct TemporaryFile {
    file: File,
    resources: Arc<Resources>,
    bytes: u64,
}

impl TemporaryFile {
    pub(super) fn new(resources: &Arc<Resources>) -> Result<Self> {
        let file = tempfile::tempfile_in(&resources.directory).map_err(file_error)?;
        Ok(Self { file, resources: Arc::clone(resources), bytes: 0 })
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<()> {
        let length = bytes.len() as u64;
        let disk_bytes_max = self.resources.disk_bytes_max;
        self.bytes += length;
        if self.resources.disk_bytes.fetch_add(length, Ordering::Relaxed) + length > disk_bytes_max {
            return Err(limit_error(format!(
                "All queries together can use {disk_bytes_max} bytes of temporary files."
            )));
        }
        io::Write::write_all(&mut self.file, bytes).map_err(file_error)
    }

    pub(super) fn rewind(&mut self) -> Result<()> {
        io::Seek::rewind(&mut self.file).map_err(file_error)
    }
}

impl io::Read for TemporaryFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer)
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        self.resources.disk_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Stops a query from another thread, or at a deadline. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Cancellation {
    reason: Arc<OnceLock<Error>>,
    deadline: Option<Instant>,
}

impl Cancellation {
    /// Returns a handle with which the query cancels itself. Every check then reads the clock, so this suits only short times.
    pub fn after(duration: Duration) -> Self {
        Self { reason: Arc::default(), deadline: Some(Instant::now() + duration) }
    }

    /// Makes the query fail with `reason`, unless it has been cancelled already.
    pub fn cancel(&self, reason: Error) {
        self.reason.get_or_init(|| reason);
    }

    /// Returns whether the query has been cancelled, or has noticed its deadline.
    pub fn is_cancelled(&self) -> bool {
        self.reason.get().is_some()
    }

    /// Fails if the query has been cancelled.
    pub fn check(&self) -> Result<()> {
        if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            self.cancel(SqlState::QUERY_CANCELED.error("the query has reached its deadline"));
        }
        self.reason.get().map_or(Ok(()), |reason| Err(reason.clone()))
    }
}
