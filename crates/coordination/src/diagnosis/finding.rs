//! The result of a diagnosis: a cause, in a sentence, and the action that the user can take.

use weir_types::ids::{OperatorId, SubtaskIndex};

/// A reason why a job is slow or has no output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The kind of cause.
    pub kind: FindingKind,
    /// Whether the finding needs attention.
    pub severity: Severity,
    /// The observation.
    pub message: String,
    /// What the user can do.
    pub advice: &'static str,
    /// The operator concerned.
    pub operator: Option<OperatorId>,
    /// The subtask concerned.
    pub subtask: Option<SubtaskIndex>,
}

/// The severity of a finding, in order of decreasing importance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The job probably needs attention.
    Warning,
    /// The condition also occurs in healthy jobs.
    Info,
}

/// The kind of a finding. Causes are ordered before their consequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingKind {
    /// The job lacks slots or another resource.
    Waiting,
    /// The job has recently failed.
    Restarting,
    /// A source cannot reach its input.
    SourceUnavailable,
    /// The watermark of a partition is ahead of the clock.
    FutureWatermark,
    /// A partition without records holds back event time.
    SilentPartition,
    /// A source has skipped records, or has read values as NULL or in a way that may be unintended.
    MalformedRecords,
    /// An operator has written records or rows to the table for dead letters.
    DeadLetters,
    /// An operator has dropped rows that it could not evaluate or write.
    SkippedRows,
    /// Rows have changed after their state had expired.
    UnmatchedChanges,
    /// A connector has a warning that no other finding covers, such as changes that a database may not have logged.
    ConnectorWarning,
    /// A sink does not accept rows fast enough.
    SlowSink,
    /// An operator waits for the disk or for a lookup table.
    SlowState,
    /// One subtask is saturated because it receives more rows than the others.
    Skew,
    /// An operator saturates its slot's thread.
    Bottleneck,
    /// A subtask waits for downstream subtasks that are not saturated.
    Backpressure,
    /// A source lags although the job has capacity.
    SlowSource,
    /// Checkpoints fail or are overdue.
    CheckpointsFailing,
    /// The latest scheduled savepoint has failed.
    ScheduleFailing,
    /// An operator excludes many rows because they are late.
    LateRows,
    /// An operator holds its results until event time advances.
    AwaitingWatermark,
    /// An operator receives rows but emits none.
    NoOutput,
    /// A source has nothing to read.
    NoInput,
    /// An operator has excluded a small share of its rows because they were late.
    FewLateRows,
    /// A TTL has removed state.
    ExpiredState,
}

impl Finding {
    pub(super) fn new(kind: FindingKind, message: String, advice: &'static str) -> Self {
        let is_normal = matches!(
            kind,
            FindingKind::AwaitingWatermark
                | FindingKind::NoOutput
                | FindingKind::NoInput
                | FindingKind::FewLateRows
                | FindingKind::ExpiredState
        );
        let severity = if is_normal { Severity::Info } else { Severity::Warning };
        Self { kind, severity, message, advice, operator: None, subtask: None }
    }

    pub(super) fn at(self, operator: OperatorId, subtask: Option<SubtaskIndex>) -> Self {
        Self { operator: Some(operator), subtask, ..self }
    }
}

impl Severity {
    /// Returns the name that clients see.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Warning => "WARNING",
            Self::Info => "INFO",
        }
    }
}

impl FindingKind {
    /// Returns the name that clients and metrics show.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "WAITING",
            Self::Restarting => "RESTARTING",
            Self::SourceUnavailable => "SOURCE_UNAVAILABLE",
            Self::FutureWatermark => "FUTURE_WATERMARK",
            Self::SilentPartition => "SILENT_PARTITION",
            Self::MalformedRecords => "MALFORMED_RECORDS",
            Self::DeadLetters => "DEAD_LETTERS",
            Self::SkippedRows => "SKIPPED_ROWS",
            Self::UnmatchedChanges => "UNMATCHED_CHANGES",
            Self::ConnectorWarning => "CONNECTOR_WARNING",
            Self::SlowSink => "SLOW_SINK",
            Self::SlowState => "SLOW_STATE",
            Self::Skew => "SKEW",
            Self::Bottleneck => "BOTTLENECK",
            Self::Backpressure => "BACKPRESSURE",
            Self::SlowSource => "SLOW_SOURCE",
            Self::CheckpointsFailing => "CHECKPOINTS_FAILING",
            Self::ScheduleFailing => "SCHEDULE_FAILING",
            Self::LateRows => "LATE_ROWS",
            Self::AwaitingWatermark => "AWAITING_WATERMARK",
            Self::NoOutput => "NO_OUTPUT",
            Self::NoInput => "NO_INPUT",
            Self::FewLateRows => "FEW_LATE_ROWS",
            Self::ExpiredState => "EXPIRED_STATE",
        }
    }
}

/// Formats a fraction as a percentage.
pub(super) fn percent(fraction: f64) -> String {
    format!("{:.0}%", fraction * 100.0)
}

/// Formats a duration in a single unit.
pub(super) fn duration(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
