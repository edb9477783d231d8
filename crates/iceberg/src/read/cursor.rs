//! The position of a reader among the snapshots of a table, and the choice of its next snapshot. This file does no I/O.
//!
//! A split is read in *steps*, each of which leads from the rows of one snapshot to those of another. A branch can move to any
//! snapshot, as in a rollback, so no number describes a position. The cursor is the state of the split instead, and the offset
//! only counts its progress.

use serde::{Deserialize, Serialize};
use weir_connector_kinds::iceberg::ChangelogMode;
use weir_types::split_state::SplitState;
use weir_types::{Code, Error, Result};

use crate::metadata::{Snapshot, TableMetadata};

/// Identifies a snapshot, which may have expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Version {
    pub(super) id: i64,
    pub(super) sequence_number: i64,
}

impl Version {
    pub(super) fn of(snapshot: &Snapshot) -> Self {
        Self { id: snapshot.snapshot_id, sequence_number: snapshot.sequence_number }
    }
}

/// Describes the rows that a reader has emitted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    /// The snapshot at which the last complete step has ended.
    pub(super) read: Option<Version>,
    /// The id of the snapshot to which the open step leads.
    pub(super) next: Option<i64>,
    /// The number of rows that the open step has passed. It includes those that are deleted or filtered out, so a reader can
    /// resume with other filters.
    pub(super) rows: u64,
}

impl Cursor {
    pub(super) fn at(read: Version) -> Self {
        Self { read: Some(read), ..Self::default() }
    }

    pub(super) fn before_rows_of(id: i64) -> Self {
        Self { next: Some(id), ..Self::default() }
    }

    /// Returns the cursor in a state, if it is that of `offset`. An update rewinds an offset and keeps the state.
    pub(super) fn decode(state: &SplitState, offset: u64) -> Result<Self> {
        let stored = serde_json::from_slice::<(u64, Self)>(state.as_bytes()).ok().filter(|(own, _)| *own == offset);
        stored.map(|(_, cursor)| cursor).ok_or_else(|| {
            Error::new(Code::OffsetTruncated, format!("the snapshot at offset {offset} of an Iceberg table is unknown"))
                .with_hint("Start the job without a snapshot.")
        })
    }

    pub(super) fn encode(&self, offset: u64) -> Result<SplitState> {
        SplitState::new(&serde_json::to_vec(&(offset, self)).map_err(|error| Error::internal(error.to_string()))?)
    }

    /// Returns the snapshot that follows on the way to the first one of `history`, or `None` if the reader has arrived.
    pub(super) fn successor<'t>(&self, history: &[&'t Snapshot], mode: ChangelogMode) -> Option<&'t Snapshot> {
        let Some(read) = self.read else { return history.last().copied() };
        let later = history.iter().rfind(|snapshot| snapshot.sequence_number > read.sequence_number);
        // A reader that skips a rollback stays where it is, or it would read appends twice if the rollback is undone.
        let earlier =
            history.first().filter(|head| head.snapshot_id != read.id && mode != ChangelogMode::SkipOverwrites);
        later.or(earlier).copied()
    }

    /// Returns the row at which the open step stops, if `goal` is within its unread part.
    pub(super) fn limit(&self, goal: &Self) -> Option<u64> {
        ((self.read, self.next) == (goal.read, goal.next) && self.rows <= goal.rows).then_some(goal.rows)
    }

    /// Returns the oldest snapshot that the reader still needs.
    pub(super) fn oldest_needed<'t>(&self, table: &'t TableMetadata) -> Option<&'t Snapshot> {
        let next = self.next.and_then(|id| table.snapshot(id));
        if self.read.is_none() && self.next.is_some() {
            return next;
        }
        let first_number = self.read.map_or(0, |read| read.sequence_number);
        let unread = table.snapshots.iter().filter(|snapshot| snapshot.sequence_number >= first_number);
        let last_read = self.read.and_then(|read| table.snapshot(read.id));
        next.into_iter().chain(last_read).chain(unread).min_by_key(|snapshot| snapshot.sequence_number)
    }
}
