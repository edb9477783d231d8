//! The settings and messages with which the sources of a job coordinate their event time.
//!
//! A source subtask sends a [`SourceReport`] to the JobManager, which answers it with a [`SourceUpdate`]. Both describe
//! a state, so either may be lost. All times are watermarks in milliseconds, with `i64::MIN` for an unknown time.

use std::collections::BTreeSet;

use arrow_schema::{DataType, Schema};
use serde::{Deserialize, Serialize};
use weir_time_zones::Zone;

use crate::graph::{JobGraph, JobOptions, Operator, OperatorSpec, OverMode, WatermarkSpec};
use crate::ids::{OperatorId, SubtaskId, Term};
use crate::update::ShadowRole;

/// The clocks of producers and servers may differ by this much.
pub const CLOCK_SKEW_MS: i64 = 60_000;
/// No time zone explains a watermark that is this far ahead of the clock.
pub const IMPLAUSIBLE_LEAD_MS: i64 = 15 * 3_600_000;

/// The job options for event time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventTimeOptions {
    /// `table.exec.source.lateness` = `PARTITION`: the watermark of a row's own split decides whether the row is late.
    pub has_partition_lateness: bool,
    /// `execution.state-recovery.reset-watermarks-ahead` in ms.
    pub reset_ahead_ms: Option<u64>,
}

impl EventTimeOptions {
    /// Returns whether no option is set.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The table options that limit the progress of a watermark.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatermarkLimits {
    /// `scan.watermark.max-ahead` in ms. Rows that are further ahead of the clock do not advance the watermark.
    pub max_ahead_ms: Option<u64>,
    /// `scan.watermark.alignment.group`. Tables without a group name form one group.
    pub alignment_group: Option<String>,
    /// `scan.watermark.alignment.max-drift` in ms. Without it, the table belongs to no group.
    pub max_drift_ms: Option<u64>,
    /// `scan.watermark.alignment.update-interval` in ms.
    pub update_interval_ms: Option<u64>,
    /// `scan.watermark.idle-timeout` in ms, if it differs from the job's timeout. Zero means never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_timeout_ms: Option<u64>,
    /// `scan.watermark.max-lag` in ms. After a silence of this length, the watermark follows the clock at this distance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_lag_ms: Option<u64>,
}

impl WatermarkLimits {
    /// Returns whether no option is set.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl WatermarkSpec {
    /// Returns the time in ms after which the source's silent splits become idle, or zero for never.
    pub fn idle_timeout_ms(&self, options: &JobOptions) -> u64 {
        // An idle split would emit no further watermarks.
        if self.limits.max_lag_ms.is_some() {
            0
        } else {
            self.limits.idle_timeout_ms.unwrap_or(options.source_idle_timeout_ms)
        }
    }
}

/// The clock with which a source's event times are compared. Timestamps without a time zone show local time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventClock(Zone);

impl EventClock {
    /// The clock for timestamps that denote instants.
    pub const UTC: Self = Self(Zone::UTC);

    /// Returns the clock for the event-time column of `schema`.
    pub fn new(watermark: &WatermarkSpec, schema: &Schema, local_time_zone: &str) -> Self {
        match schema.fields().get(watermark.column).map(|field| field.data_type()) {
            Some(DataType::Timestamp(_, None)) => Zone::named(local_time_zone).map_or(Self::UTC, Self),
            _ => Self::UTC,
        }
    }

    /// Returns the clock of an operator, if it is a source with a watermark.
    pub fn of(graph: &JobGraph, source: &Operator) -> Option<Self> {
        Some(Self::new(watermark(source)?, &source.schema, &graph.options.local_time_zone))
    }

    /// Returns the event time that a row has if it is created at the Unix time `now_ms`.
    pub fn time_ms(self, now_ms: i64) -> i64 {
        self.0.local_ms(now_ms)
    }
}

/// The rule by which a source pauses splits that are ahead in event time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alignment {
    /// No operator waits for the source's watermark.
    Off,
    /// Splits wait for the splits that have a backlog of older records.
    Backlog,
    /// Splits stay within this many milliseconds of the lowest watermark of their group.
    MaxDrift(u64),
}

/// The relation of a source to the other sources of its job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePeers {
    /// The source's alignment rule.
    pub alignment: Alignment,
    /// The sources whose watermarks meet this source's in an operator, including the source itself.
    pub merged_with: BTreeSet<OperatorId>,
    /// The sources for which this source waits, including the source itself.
    pub aligned_with: BTreeSet<OperatorId>,
}

impl SourcePeers {
    /// Finds the peers of `source`.
    pub fn of(graph: &JobGraph, source: &Operator) -> Self {
        // Operators are in topological order.
        let inputs = graph.inputs_of_each();
        let inputs = |id| inputs.get(&id).into_iter().flatten().map(|edge| edge.from);
        let mut downstream = BTreeSet::from([source.id]);
        for operator in &graph.operators {
            if inputs(operator.id).any(|input| downstream.contains(&input)) {
                downstream.insert(operator.id);
            }
        }
        let mut upstream = BTreeSet::new();
        for operator in graph.operators.iter().rev() {
            let is_consumer = (operator.spec.uses_event_time() || graph.key_bound(operator).is_some())
                && downstream.contains(&operator.id);
            if is_consumer || upstream.contains(&operator.id) {
                upstream.extend(inputs(operator.id));
            }
        }
        let sources = |is_peer: &dyn Fn(&Operator) -> bool| -> BTreeSet<OperatorId> {
            let peers = graph.operators.iter().filter(|other| watermark(other).is_some() && is_peer(other));
            peers.map(|peer| peer.id).chain([source.id]).collect()
        };
        let merged_with = sources(&|other| upstream.contains(&other.id));
        if let Some((name, drift_ms)) = group(source) {
            let aligned_with = sources(&|other| group(other).is_some_and(|(theirs, _)| theirs == name));
            return Self { alignment: Alignment::MaxDrift(drift_ms), merged_with, aligned_with };
        }
        let is_awaited = watermark(source).is_some() && upstream.contains(&source.id);
        let alignment = if is_awaited { Alignment::Backlog } else { Alignment::Off };
        Self { alignment, aligned_with: merged_with.clone(), merged_with }
    }
}

/// Returns the idle timeout of a source in ms, or zero if it never becomes idle.
pub fn idle_timeout_ms(graph: &JobGraph, source: OperatorId) -> u64 {
    graph.operator(source).and_then(watermark).map_or(0, |watermark| watermark.idle_timeout_ms(&graph.options))
}

fn watermark(operator: &Operator) -> Option<&WatermarkSpec> {
    if let OperatorSpec::Source(source) = &operator.spec { source.watermark.as_ref() } else { None }
}

/// Returns the name and the maximum drift of a source's alignment group. A shadow source has none, because it replays
/// old input, for which the running version of the job must not wait.
fn group(source: &Operator) -> Option<(Option<&str>, u64)> {
    if source.uid.as_deref().and_then(ShadowRole::parse).is_some() {
        return None;
    }
    let limits = &watermark(source)?.limits;
    Some((limits.alignment_group.as_deref(), limits.max_drift_ms?))
}

impl OperatorSpec {
    /// Returns whether the operator waits for the watermark to emit results or to evict state.
    pub fn uses_event_time(&self) -> bool {
        match self {
            Self::WindowAggregate(window) => window.time_column.is_some(),
            Self::GroupAggregate(group) => group.window_end.is_some(),
            Self::Rank(rank) => rank.window_end.is_some(),
            Self::Over(over) => over.mode == OverMode::EventTime,
            Self::Pattern(pattern) => !pattern.order.is_empty(),
            Self::Join(join) => join.bounds.is_some(),
            Self::Source(_)
            | Self::Calc(_)
            | Self::LocalAggregate(_)
            | Self::TemporalFilter(_)
            | Self::LookupJoin(_)
            | Self::Unnest(_)
            | Self::Conversion(_)
            | Self::Call(_)
            | Self::Sink(_) => false,
        }
    }
}

/// The event time of one source subtask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourceTime {
    /// The watermark that the subtask has emitted, unless it is idle or has ended.
    pub emitted_ms: Option<i64>,
    /// The time of the oldest backlog that the subtask is reading.
    pub backlog_ms: Option<i64>,
    /// The lowest watermark of its unfinished splits.
    pub unfinished_ms: Option<i64>,
    /// The greatest watermark of its finished splits.
    pub finished_ms: Option<i64>,
    /// The number of splits that it has received, and of files that it has found itself.
    pub splits: u64,
    /// The number of those splits whose logs have been deleted.
    pub absent_splits: u64,
    /// Whether it has a split that never ends, such as a partition.
    pub has_endless_split: bool,
    /// If the subtask is idle, the age in ms of the oldest confirmation that one of its splits is empty.
    pub idle_age_ms: Option<u64>,
    /// Whether its watermark waits for newer confirmations from idle splits.
    pub awaits_confirmation: bool,
    /// The number of its latest request to check the table for new partitions, or zero.
    pub discovery_request: u64,
}

/// The event time of the subtasks that one source subtask depends on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerTime {
    /// The time of the slowest other subtask, according to the subtask's [`Alignment`].
    pub slowest_ms: Option<i64>,
    /// The watermark of the whole table, which a subtask emits while it has no split to read.
    pub table_ms: Option<i64>,
    /// Whether a subtask that has no split to read becomes idle.
    pub may_idle: bool,
    /// Whether one of the sources whose watermarks are merged has more than one split.
    pub has_several_splits: bool,
    /// The age in ms of the oldest confirmation by which a subtask of those sources is idle.
    pub idle_age_ms: Option<u64>,
    /// The subtask's [`SourceTime::discovery_request`] if a later check has found no new partition, or else zero.
    pub discovery_confirmed: u64,
    /// The number of splits that the table's subtasks have received, and that still exist.
    pub table_splits: u64,
    /// The interval at which an idle subtask must list its files, because a watermark waits for its confirmation.
    pub listing_interval_ms: Option<u64>,
}

/// The message with which a source subtask reports its event time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceReport {
    /// The reporting subtask.
    pub subtask: SubtaskId,
    /// Its event time.
    pub time: SourceTime,
}

/// The response to a [`SourceReport`]. It is repeated when the check that the report has requested is complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceUpdate {
    /// The leader's term.
    pub term: Term,
    /// The subtask that reported.
    pub subtask: SubtaskId,
    /// The event time of its peers.
    pub peers: PeerTime,
}
