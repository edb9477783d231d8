//! Options of a job.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ExpiryRules;
use crate::autoscaler::AutoscalerOptions;
use crate::event_time::EventTimeOptions;
use crate::function::JobFunctions;
use crate::ids::{OperatorUid, Parallelism};
use crate::job::JobState;
use crate::migration::StateMigrations;
use crate::restart::RestartStrategy;

/// The maximum number of checkpoints that a job can retain. Each needs an entry in the replicated state and pins in the
/// store.
pub const CHECKPOINTS_RETAINED_MAX: u32 = 1_000;

/// Whether a job's checkpoints are kept after it has ended, so that a user can restore from them. Savepoints are always
/// kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckpointRetention {
    /// Checkpoints are always deleted.
    Never,
    /// Checkpoints are kept if the job has failed.
    #[default]
    IfFailed,
    /// Checkpoints are kept if the job has failed or was cancelled.
    IfFailedOrCancelled,
}

impl CheckpointRetention {
    /// All values, with their names in Flink.
    pub const ALL: [(&str, Self); 3] = [
        ("NO_EXTERNALIZED_CHECKPOINTS", Self::Never),
        ("DELETE_ON_CANCELLATION", Self::IfFailed),
        ("RETAIN_ON_CANCELLATION", Self::IfFailedOrCancelled),
    ];

    /// Returns whether checkpoints are kept for a job whose final state is `ended`.
    pub fn keeps(self, ended: JobState) -> bool {
        match ended {
            JobState::Suspended => true,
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
    /// `parallelism.min`: the lowest parallelism at which the job may run when slots are scarce. With `None`, the job
    /// waits for slots.
    pub parallelism_min: Option<Parallelism>,
    /// `execution.checkpointing.interval` in ms. `None` disables periodic checkpoints.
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
    /// `execution.checkpointing.tolerable-failed-checkpoints`. `None` tolerates any number, so failed checkpoints never
    /// fail a healthy job unless this is set.
    pub checkpoint_failures_tolerated: Option<u32>,
    /// `execution.checkpointing.incremental`: whether a checkpoint writes only changed state and shares the rest with
    /// earlier checkpoints.
    pub checkpoints_incremental: bool,
    /// `execution.buffer-timeout` in ms: how long a batch may wait to be filled.
    pub buffer_timeout_ms: u64,
    /// `restart-strategy.*`.
    pub restart: RestartStrategy,
    /// `table.local-time-zone`, an IANA name.
    pub local_time_zone: String,
    /// `table.exec.source.idle-timeout` in ms. Zero means that splits never become idle.
    pub source_idle_timeout_ms: u64,
    /// The other options for event time.
    #[serde(default, skip_serializing_if = "EventTimeOptions::is_default")]
    pub event_time: EventTimeOptions,
    /// `table.exec.state.ttl` in ms: state expires this long after its last write. Zero disables expiry.
    pub state_ttl_ms: u64,
    /// Per-operator TTLs from hints, keyed by uid, or by [`join_side`] for a join input.
    pub state_ttls: BTreeMap<OperatorUid, u64>,
    /// The rules of the operators that expiry affects.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub expiry_rules: BTreeMap<OperatorUid, ExpiryRules>,
    /// The migrations that apply whenever the job starts from the snapshot of another job.
    #[serde(skip)]
    pub state_migrations: StateMigrations,
    /// The user-defined functions that the job calls.
    #[serde(skip)]
    pub functions: JobFunctions,
    /// The settings that were given beside the script, with their secrets masked. They are kept for display and for
    /// planning the script again, and have no effect on the running job.
    #[serde(skip)]
    pub overrides: BTreeMap<String, String>,
    /// The name of the group of materialized tables that the job maintains, if it is the job of a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table_group: Option<String>,
    /// Whether the job was resumed in order to be updated. Its sources then stay at their positions until the update has ended,
    /// so the old version neither fails on the same row again nor writes the results of new rows.
    #[serde(skip)]
    pub holds_input: bool,
    /// All other settings, which individual operators can interpret.
    pub other: BTreeMap<String, String>,
}

/// Estimated row counts at planning time, by table name.
pub type TableRows = BTreeMap<String, u64>;

/// The key prefix under which table row counts are stored in [`JobOptions::other`].
const TABLE_ROWS: &str = "$rows.";

/// The key in [`JobOptions::other`] that enables unaligned checkpoints. Its value is the alignment timeout in ms.
const UNALIGNED_AFTER_MS: &str = "$unaligned-after-ms";

/// The key in [`JobOptions::other`] for [`MiniBatching`]. Its value is `off`, or the latency and the rows.
const MINI_BATCH: &str = "$mini-batch";

/// The way in which aggregations and ranks collect their input, in order to emit fewer updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MiniBatching {
    /// During a backlog, and if all output is committed at checkpoints.
    Automatic,
    /// Never.
    Disabled,
    /// Always, until one of the limits is reached.
    Fixed {
        /// The longest wait of a row.
        latency_ms: u64,
        /// The size of a full mini-batch.
        rows: usize,
    },
}

impl JobOptions {
    /// Returns the job's use of mini-batches.
    pub fn mini_batching(&self) -> MiniBatching {
        let Some(value) = self.other.get(MINI_BATCH) else { return MiniBatching::Automatic };
        let limits =
            value.split_once(' ').and_then(|(latency_ms, rows)| latency_ms.parse().ok().zip(rows.parse().ok()));
        limits.map_or(MiniBatching::Disabled, |(latency_ms, rows)| MiniBatching::Fixed { latency_ms, rows })
    }

    /// Sets the job's use of mini-batches.
    pub fn set_mini_batching(&mut self, batching: MiniBatching) {
        match batching {
            MiniBatching::Automatic => self.other.remove(MINI_BATCH),
            MiniBatching::Disabled => self.other.insert(MINI_BATCH.to_owned(), "off".to_owned()),
            MiniBatching::Fixed { latency_ms, rows } => {
                self.other.insert(MINI_BATCH.to_owned(), format!("{latency_ms} {rows}"))
            }
        };
    }

    /// Returns the time after which the barriers of a checkpoint overtake rows, or `None` if they never do.
    pub fn unaligned_after_ms(&self) -> Option<u64> {
        self.other.get(UNALIGNED_AFTER_MS)?.parse().ok()
    }

    /// Enables unaligned checkpoints. See [`JobOptions::unaligned_after_ms`].
    pub fn set_unaligned_after_ms(&mut self, ms: u64) {
        self.other.insert(UNALIGNED_AFTER_MS.to_owned(), ms.to_string());
    }

    /// Disables unaligned checkpoints.
    pub fn set_aligned(&mut self) {
        self.other.remove(UNALIGNED_AFTER_MS);
    }

    /// Returns whether the job is planned for several subtasks per operator. That is always so with unaligned
    /// checkpoints, because in-flight rows need the same plan at every parallelism, and with the autoscaler, because a
    /// rescale does not plan the job again.
    pub fn has_parallel_plan(&self) -> bool {
        self.parallelism > Parallelism::ONE
            || self.unaligned_after_ms().is_some()
            || AutoscalerOptions::of(self).is_enabled
    }

    /// Returns the table sizes that influenced the job's join order. Snapshots store them, so that the same plan can be
    /// reproduced.
    pub fn table_rows(&self) -> TableRows {
        let size =
            |(key, rows): (&String, &String)| Some((key.strip_prefix(TABLE_ROWS)?.to_owned(), rows.parse().ok()?));
        self.other.iter().filter_map(size).collect()
    }

    /// Records the table sizes that influenced the join order.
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
            buffer_timeout_ms: 100,
            restart: RestartStrategy::default(),
            local_time_zone: "UTC".to_owned(),
            source_idle_timeout_ms: 0,
            event_time: EventTimeOptions::default(),
            state_ttl_ms: 0,
            state_ttls: BTreeMap::new(),
            expiry_rules: BTreeMap::new(),
            state_migrations: StateMigrations::new(),
            functions: JobFunctions::new(),
            overrides: BTreeMap::new(),
            table_group: None,
            holds_input: false,
            other: BTreeMap::new(),
        }
    }
}

/// Returns the key of a join input in [`JobOptions::state_ttls`].
pub fn join_side(uid: &str, input: usize) -> OperatorUid {
    format!("{uid}.{input}")
}

impl JobOptions {
    /// Returns an operator's state TTL in ms, or `None` if its state never expires.
    pub fn state_ttl_ms(&self, uid: &str) -> Option<u64> {
        let ttl_ms = self.state_ttls.get(uid).copied().unwrap_or(self.state_ttl_ms);
        (ttl_ms > 0).then_some(ttl_ms)
    }

    /// Returns the state TTL in ms for each input of a join.
    pub fn join_ttls_ms(&self, uid: &str) -> [Option<u64>; 2] {
        [0, 1].map(|input| self.state_ttl_ms(&join_side(uid, input)))
    }
}
