//! The measurements from which the JobManager diagnoses a job: how a subtask spends its time, and the counters of its
//! operators.

use crate::ids::{Attempt, OperatorId};

/// How a subtask has spent its time since it started. The remainder of `elapsed_us` is time without input, or time in
/// which other subtasks had the slot's thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubtaskLoad {
    /// The attempt in which the counters started at zero. A subtask keeps it if a later attempt takes the subtask over.
    pub started_in: Attempt,
    /// The time since the subtask started, by the TaskManager's monotonic clock.
    pub elapsed_us: u64,
    /// The time spent computing.
    pub busy_us: u64,
    /// The time spent waiting for downstream subtasks.
    pub output_wait_us: u64,
    /// The time spent waiting for state on disk or for a lookup table.
    pub state_wait_us: u64,
    /// The time spent waiting for a sink to accept rows.
    pub sink_wait_us: u64,
    /// The operators of the chain, starting with its head. Their order is the same in every report.
    pub operators: Vec<OperatorProgress>,
    /// The key that a large share of the recent input has, as JSON. It is record data.
    pub frequent_key: Option<String>,
    /// Whether the subtask is a source for which records are waiting, or which cannot find out.
    pub may_have_backlog: bool,
    /// Whether the time of the next barrier will change a result.
    pub awaits_barrier: bool,
}

impl SubtaskLoad {
    /// Returns the time in which the subtask could not accept input because it had to wait.
    pub fn backpressured_us(&self) -> u64 {
        self.output_wait_us.saturating_add(self.state_wait_us).saturating_add(self.sink_wait_us)
    }
}

/// The counters of one operator in one subtask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OperatorProgress {
    /// The operator.
    pub id: OperatorId,
    /// The number of rows received or, for a source, read.
    pub rows_in: u64,
    /// The number of rows emitted or, for a sink, written.
    pub rows_out: u64,
    /// The number of late rows.
    pub late_rows: u64,
    /// The number of rows that were not processed as they are.
    pub bad_rows: BadRows,
    /// The effects of a TTL.
    pub expiry: ExpiryCounts,
    /// The time spent computing, excluding downstream operators. The head of a chain also accounts for reading input.
    pub busy_us: u64,
    /// The size of the in-memory state.
    pub state_bytes: u64,
    /// The size of the spilled state.
    pub disk_bytes: u64,
    /// The number of rows that wait for an external system, if the operator counts them.
    pub pending_rows: Option<u64>,
}

/// Counts of malformed records and failed rows, by what happened to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BadRows {
    /// The number that were dropped.
    pub skipped: u64,
    /// The number in which a value was replaced with NULL.
    pub nulled: u64,
    /// The number that were written to another table.
    pub dead_letters: u64,
}

impl BadRows {
    /// Returns the sums of both counts.
    #[must_use]
    pub fn plus(self, more: Self) -> Self {
        self.combined(more, u64::saturating_add)
    }

    /// Returns the increase since an earlier reading.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        self.combined(earlier, u64::saturating_sub)
    }

    fn combined(self, other: Self, combine: fn(u64, u64) -> u64) -> Self {
        Self {
            skipped: combine(self.skipped, other.skipped),
            nulled: combine(self.nulled, other.nulled),
            dead_letters: combine(self.dead_letters, other.dead_letters),
        }
    }
}

/// The effects of a state TTL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpiryCounts {
    /// The number of rows or keys that have expired in memory.
    pub expired_rows: u64,
    /// The number of updates and deletes whose old row or group was not in state.
    pub unmatched_changes: u64,
}

impl ExpiryCounts {
    /// Returns the sums of both counts.
    #[must_use]
    pub fn plus(self, more: Self) -> Self {
        self.combined(more, u64::saturating_add)
    }

    /// Returns the increase since an earlier reading.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        self.combined(earlier, u64::saturating_sub)
    }

    fn combined(self, other: Self, combine: fn(u64, u64) -> u64) -> Self {
        Self {
            expired_rows: combine(self.expired_rows, other.expired_rows),
            unmatched_changes: combine(self.unmatched_changes, other.unmatched_changes),
        }
    }
}

impl OperatorProgress {
    /// Returns the counters of an operator that has not done anything yet.
    pub fn new(id: OperatorId) -> Self {
        Self {
            id,
            rows_in: 0,
            rows_out: 0,
            late_rows: 0,
            bad_rows: BadRows::default(),
            expiry: ExpiryCounts::default(),
            busy_us: 0,
            state_bytes: 0,
            disk_bytes: 0,
            pending_rows: None,
        }
    }
}
