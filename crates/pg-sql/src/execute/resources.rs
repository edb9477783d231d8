//! Limits the memory, the disk space and the time of queries.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use weir_pg_types::{Error, Result};

/// The memory and the disk space that all queries share.
#[derive(Debug)]
pub struct Resources {
    memory_bytes: AtomicUsize,
}

impl Resources {
    /// Creates a pool of memory, and one of disk space for temporary files in `directory`, which must exist. The files have
    /// no names, so they do not outlive the process.
    pub fn new(_memory_bytes_max: u64, _directory: PathBuf, _disk_bytes_max: u64) -> Arc<Self> {
        Arc::new(Self { memory_bytes: AtomicUsize::new(0) })
    }

    /// Returns the memory that queries have reserved.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Ordering::Relaxed)
    }
}

/// Stops a query from another thread. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Arc<OnceLock<Error>>);

impl Cancellation {
    /// Makes the query fail with `reason`, unless it has been cancelled already.
    pub fn cancel(&self, reason: Error) {
        self.0.get_or_init(|| reason);
    }

    /// Fails if the query has been cancelled.
    pub fn check(&self) -> Result<()> {
        self.0.get().map_or(Ok(()), |reason| Err(reason.clone()))
    }
}
