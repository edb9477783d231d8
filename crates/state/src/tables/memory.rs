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

/// Accounts for the memory that one operator's snapshots hold.
pub trait SnapshotMemory: fmt::Debug + Send + Sync {
    /// Records an allocation of `bytes`.
    fn add(&self, bytes: u64);

    /// Records that `bytes` were freed.
    fn sub(&self, bytes: u64);

    /// Checks that the recorded memory fits within the budget.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` if it does not. The error names the operator.
    fn check(&self) -> Result<()>;

    /// Returns the number of bytes that can be added before [`SnapshotMemory::check`] fails.
    fn available(&self) -> u64 {
        u64::MAX
    }
}

/// A memory account that an operator's tables share with their snapshots.
pub type Memory = Arc<dyn SnapshotMemory>;

/// A memory account that tracks nothing and has no limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Uncounted;

impl SnapshotMemory for Uncounted {
    fn add(&self, _bytes: u64) {}

    fn sub(&self, _bytes: u64) {}

    fn check(&self) -> Result<()> {
        Ok(())
    }
}

/// Returns a memory account that tracks nothing.
pub fn uncounted() -> Memory {
    Arc::new(Uncounted)
}

/// A charge against a memory account, released on drop.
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

    /// Resizes the reservation to `bytes` and checks the budget.
    pub(crate) fn set(&mut self, bytes: usize) -> Result<()> {
        self.count(bytes);
        self.memory.check()
    }

    /// Resizes the reservation without checking the budget. Use this only for bounded amounts.
    pub(crate) fn count(&mut self, bytes: usize) {
        let bytes = bytes as u64;
        // Apply only the difference, so that the existing reservation is never counted twice.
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
