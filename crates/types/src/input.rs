//! The input that external systems retain for snapshots, and the replication slots that make them retain it.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::graph::ConnectorSpec;
use crate::time::Millis;

/// Whether an external system still has the input that follows a source's position in a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InputStatus {
    /// The reason why the input is missing. It is set only if the loss is certain.
    pub lost: Option<String>,
    /// The earliest time at which retention may delete the input, if that is known.
    pub expires_at: Option<Millis>,
    /// The size of the write-ahead log that the server retains for the position.
    pub wal_bytes: Option<u64>,
    /// Describes a limit other than time that is about to delete the input.
    pub warning: Option<String>,
}

/// Identifies a replication slot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReplicationSlotId {
    /// The database, as `host:port/name`.
    pub database: String,
    /// The name of the slot.
    pub name: String,
}

impl fmt::Display for ReplicationSlotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replication slot \"{}\" of {}", self.name, self.database)
    }
}

/// The objects that Weir has created for a replication slot, and must drop. It is committed before they are created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotOwnership {
    /// The namespace of the job that used the slot last.
    pub namespace: String,
    /// A table of that job, whose options are used to connect.
    pub table: ConnectorSpec,
    /// Identifies the server's log. Nothing is dropped on another server that has taken over the address.
    pub log_id: String,
    /// The end of the log before the slot was created. Lower positions belong to an earlier slot of the same name.
    pub created_at_offset: u64,
    /// Whether Weir created the slot itself.
    pub owns_slot: bool,
    /// The publications that Weir created.
    pub publications: BTreeSet<String>,
}

/// The state of a replication slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SlotState {
    /// The database has no such slot.
    #[default]
    Missing,
    /// A client is using the slot.
    Active,
    /// No client is using the slot.
    Inactive,
    /// The server has invalidated the slot.
    Lost,
}

/// A server's report on a replication slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotStatus {
    /// The state of the slot.
    pub state: SlotState,
    /// Identifies the server's log.
    pub log_id: String,
    /// The offset at which the log ends.
    pub log_end: u64,
    /// Whether the server replays the log of another one, and may not have reached its end.
    pub is_standby: bool,
    /// The lowest offset from which the slot can be read.
    pub confirmed: u64,
    /// The size of the log that the slot retains.
    pub wal_bytes: Option<u64>,
    /// Whether a new job would create the slot.
    pub would_be_created: bool,
    /// The publication that a new job would create.
    pub missing_publication: Option<String>,
}
