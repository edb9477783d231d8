//! Views of the input that external systems retain for snapshots, and of replication slots.

use weir_proto::pb::client::v1 as pb;

use crate::{ErrorInfo, optional};

/// The state of input that the server still has.
pub const AVAILABLE: &str = "AVAILABLE";
/// The state of input that the server may soon delete.
pub const EXPIRING: &str = "EXPIRING";
/// The state of input that the server no longer has.
pub const LOST: &str = "LOST";
/// The state of input that could not be checked.
pub const UNKNOWN: &str = "UNKNOWN";

views! {
    /// Whether an external system still has the input that a source reads after a restore.
    SnapshotInput(input: &pb::SnapshotInput) {
        table: String = input.table.clone(),
        uid: String = input.uid.clone(),
        /// `AVAILABLE`, `EXPIRING`, `LOST` or `UNKNOWN`.
        state: String = input.state.clone(),
        /// The reason for any state but `AVAILABLE`.
        detail: String = input.detail.clone(),
        /// The earliest time at which the server may delete the input.
        expires_at_ms: Option<u64> = input.expires_at_ms,
        /// The size of the write-ahead log that the snapshot holds back.
        wal_bytes: Option<u64> = input.wal_bytes,
        checked_at_ms: u64 = input.checked_at_ms,
    }

    /// A replication slot, with the jobs and snapshots of one namespace that need it.
    ReplicationSlot(slot: &pb::ReplicationSlot) {
        name: String = slot.name.clone(),
        database: String = slot.database.clone(),
        namespace: String = slot.namespace.clone(),
        /// `ACTIVE`, `INACTIVE`, `LOST`, `MISSING` or `UNKNOWN`.
        state: String = slot.state.clone(),
        /// Whether Weir created the slot and will drop it.
        owned: bool = slot.owned,
        /// The size of the write-ahead log that the slot retains.
        wal_bytes: Option<u64> = slot.wal_bytes,
        jobs: Vec<String> = slot.jobs.clone(),
        /// The snapshots that hold the slot back, oldest first, without the checkpoints of running jobs.
        snapshots: Vec<String> = slot.snapshots.clone(),
        /// The reason why the latest check failed.
        error: Option<ErrorInfo> = optional(&slot.error),
    }
}
