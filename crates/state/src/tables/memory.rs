//! Accounts for the memory that snapshots hold in addition to the operator's state.
//!
//! That memory consists of pages that the operator has changed or freed since the barrier, lists of rows that are being
//! sorted, and blocks that are being written or are being read for a restore.
//!
//! Invariant: every page and buffer is counted while it is held, and is released from the count by its last owner.
//! Counting never fails, because an operator cannot wait when it writes to its state. Instead, the snapshot writer
//! checks between blocks whether the total fits, and aborts the snapshot if it does not.

use std::fmt;
use std::sync::Arc;

use weir_types::Result;

/// Counts what the snapshots of one operator hold.
pub trait SnapshotMemory: fmt::Debug + Send + Sync {
    /// So many more bytes are held.
    fn add(&self, bytes: u64);

    /// So many bytes were freed.
    fn sub(&self, bytes: u64);

    /// Whether all of it fits.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` if it does not, naming the operator.
    fn check(&self) -> Result<()>;

    /// Bytes that can be added before [`SnapshotMemory::check`] fails.
    fn available(&self) -> u64 {
        u64::MAX
    }
}

/// Shared by an operator's tables and their snapshots.
pub type Memory = Arc<dyn SnapshotMemory>;

/// Where nobody counts: anything fits.
#[derive(Clone, Copy, Debug, Default)]
pub struct Uncounted;

impl SnapshotMemory for Uncounted {
    fn add(&self, _bytes: u64) {}

    fn sub(&self, _bytes: u64) {}

    fn check(&self) -> Result<()> {
        Ok(())
    }
}

/// Memory that nobody counts.
pub fn uncounted() -> Memory {
    Arc::new(Uncounted)
}

/// Bytes that are held until this is dropped.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    memory: Memory,
    bytes: u64,
}

impl MemoryReservation {
    pub(crate) fn new(memory: &Memory, bytes: usize) -> Self {
        memory.add(bytes as u64);
        Self { memory: Arc::clone(memory), bytes: bytes as u64 }
    }

    /// So many bytes are held from now on.
    pub(crate) fn set(&mut self, bytes: usize) -> Result<()> {
        self.count(bytes);
        self.memory.check()
    }

    /// The same, where that is bounded, and does not wait until all fits.
    pub(crate) fn count(&mut self, bytes: usize) {
        let bytes = bytes as u64;
        // In one step: what is held already is not counted twice meanwhile.
        if bytes > self.bytes {
            self.memory.add(bytes - self.bytes)
        } else {
            self.memory.sub(self.bytes - bytes)
        }
        self.bytes = bytes;
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.memory.sub(self.bytes);
    }
}
