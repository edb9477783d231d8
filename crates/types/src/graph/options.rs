//! Options of a job.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{OperatorUid, Parallelism};
use crate::job::JobState;
use crate::restart::RestartStrategy;

/// The most checkpoints that a job may keep: each has an entry in the replicated state, and pins in the store.
pub const CHECKPOINTS_RETAINED_MAX: u32 = 1_000;

/// Whether a job's checkpoints are kept when it has ended. Somebody may want to go on from them; savepoints stay anyway.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckpointRetention {
    /// They go, whatever has ended it.
    Never,
    /// They are kept if it has failed.
    #[default]
    IfFailed,
    /// They are kept if it has failed or was cancelled.
    IfFailedOrCancelled,
}

impl CheckpointRetention {
    /// What Flink calls it.
    pub const ALL: [(&str, Self); 3] = [
        ("NO_EXTERNALIZED_CHECKPOINTS", Self::Never),
        ("DELETE_ON_CANCELLATION", Self::IfFailed),
        ("RETAIN_ON_CANCELLATION", Self::IfFailedOrCancelled),
    ];

    /// Whether the checkpoints of a job that has ended so are kept.
    pub fn keeps(self, ended: JobState) -> bool {
        match ended {
            JobState::Failed => self != Self::Never,
            JobState::Cancelled => self == Self::IfFailedOrCancelled,
            _ => false,
        }
    }
}

/// Options of one job, set by `SET 'key' = 'value'` or by flags.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobOptions {
    /// `parallelism.default`.
    pub parallelism: Parallelism,
    /// `parallelism.min`: with how few subtasks the job may run while slots are missing; none: it waits for slots.
    pub parallelism_min: Option<Parallelism>,
    /// `execution.checkpointing.interval` in ms; none: no periodic checkpoints.
    pub checkpoint_interval_ms: Option<u64>,
    /// `execution.checkpointing.timeout` in ms.
    pub checkpoint_timeout_ms: u64,
    /// `execution.checkpointing.min-pause` in ms.
    pub checkpoint_min_pause_ms: u64,
    /// `execution.checkpointing.num-retained`, at most [`CHECKPOINTS_RETAINED_MAX`].
    pub checkpoints_retained: u32,
    /// `execution.checkpointing.externalized-checkpoint-retention`.
    #[serde(default)]
    pub checkpoint_retention: CheckpointRetention,
    /// `execution.checkpointing.tolerable-failed-checkpoints`; none: any number (a failed checkpoint never kills a
    /// healthy job unless its tolerance says so).
    pub checkpoint_failures_tolerated: Option<u32>,
    /// `execution.checkpointing.incremental`: a checkpoint writes what has changed and shares the rest with those before it.
    pub checkpoints_incremental: bool,
    /// `execution.buffer-timeout` in ms: how long a batch may wait to be filled.
    pub buffer_timeout_ms: u64,
    /// `restart-strategy.*`.
    pub restart: RestartStrategy,
    /// `table.local-time-zone`, an IANA name.
    pub local_time_zone: String,
    /// `table.exec.source.idle-timeout` in ms; zero: splits never count as idle.
    pub source_idle_timeout_ms: u64,
    /// `table.exec.state.ttl` in ms: state that has not been written for so long is forgotten. Zero: it is kept for good.
    pub state_ttl_ms: u64,
    /// The same for single operators, by uid, as their hints say; for an input of a join, by [`join_side`].
    pub state_ttls: BTreeMap<OperatorUid, u64>,
    /// Whatever else was set, for operators that know it.
    pub other: BTreeMap<String, String>,
}

/// About how many rows tables had when a job was planned, by their names.
pub type TableRows = BTreeMap<String, u64>;

/// What the keys begin with under which a job keeps them.
const TABLE_ROWS: &str = "$rows.";

impl JobOptions {
    /// The sizes that have had a say in the order of the job's joins. Its snapshots keep them, so that the same plan can be made again.
    pub fn table_rows(&self) -> TableRows {
        let size =
            |(key, rows): (&String, &String)| Some((key.strip_prefix(TABLE_ROWS)?.to_owned(), rows.parse().ok()?));
        self.other.iter().filter_map(size).collect()
    }

    /// Notes them.
    pub fn set_table_rows(&mut self, sizes: &TableRows) {
        self.other.extend(sizes.iter().map(|(table, rows)| (format!("{TABLE_ROWS}{table}"), rows.to_string())));
    }
}

impl Default for JobOptions {
    fn default() -> Self {
        Self {
            parallelism: Parallelism::ONE,
            parallelism_min: None,
            checkpoint_interval_ms: Some(10_000),
            checkpoint_timeout_ms: 600_000,
            checkpoint_min_pause_ms: 0,
            checkpoints_retained: 1,
            checkpoint_retention: CheckpointRetention::default(),
            checkpoint_failures_tolerated: None,
            checkpoints_incremental: true,
            buffer_timeout_ms: 10,
            restart: RestartStrategy::default(),
            local_time_zone: "UTC".to_owned(),
            source_idle_timeout_ms: 0,
            state_ttl_ms: 0,
            state_ttls: BTreeMap::new(),
            other: BTreeMap::new(),
        }
    }
}

/// What an input of a join is called in [`JobOptions::state_ttls`].
pub fn join_side(uid: &str, input: usize) -> OperatorUid {
    format!("{uid}.{input}")
}

impl JobOptions {
    /// How long an operator's state lives after it was written last, in ms; none: for good.
    pub fn state_ttl_ms(&self, uid: &str) -> Option<u64> {
        let ttl_ms = self.state_ttls.get(uid).copied().unwrap_or(self.state_ttl_ms);
        (ttl_ms > 0).then_some(ttl_ms)
    }

    /// The same for the rows of each input of a join.
    pub fn join_ttls_ms(&self, uid: &str) -> [Option<u64>; 2] {
        [0, 1].map(|input| self.state_ttl_ms(&join_side(uid, input)))
    }
}
