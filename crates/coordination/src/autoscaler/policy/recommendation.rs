//! A recommended parallelism, and the reasons that users see for it.

/// The parallelism that suits a job's load.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Recommendation {
    /// The recommended parallelism.
    pub parallelism: u32,
    /// The reason for it.
    pub reason: Reason,
    /// The fraction of time in which the busiest slot must compute to keep up with the input, if it has been measured.
    pub utilization: Option<f64>,
}

impl Recommendation {
    /// Returns the recommendation to keep the parallelism of a job whose load is unknown.
    pub fn unmeasured(parallelism: u32, reason: Reason) -> Self {
        Self { parallelism, reason, utilization: None }
    }

    /// Returns the reason as complete sentences.
    pub fn message(&self) -> String {
        let (_, sentence) = self.reason.texts();
        match self.utilization {
            Some(utilization) => format!("{sentence} The input needs {:.0}% of the busiest slot.", utilization * 100.0),
            None => sentence.to_owned(),
        }
    }
}

/// The reason for a recommendation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the message of each variant describes it")]
pub enum Reason {
    Measuring,
    Paused,
    Balanced,
    Overloaded,
    Underused,
    ScaleDownDelayed,
    Backlog,
    SlowSink,
    HotKey,
    TooFewPartitions,
    SerialOperator,
    Waiting,
    Ineffective,
    Bounded,
    Quota,
    TooFewSlots,
}

impl Reason {
    /// Returns the name that clients see.
    pub fn as_str(self) -> &'static str {
        self.texts().0
    }

    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Measuring => ("MEASURING", "The job's load has not been measured for a whole window yet."),
            Self::Paused => ("PAUSED", "The job is starting, restoring, being updated or waiting for resources."),
            Self::Balanced => ("BALANCED", "The parallelism suits the load."),
            Self::Overloaded => ("OVERLOADED", "The job needs more subtasks to keep up with its input."),
            Self::Underused => ("UNDERUSED", "Fewer subtasks can keep up with the input."),
            Self::ScaleDownDelayed => ("SCALE_DOWN_DELAYED", "The load is low, but has not been so for long enough."),
            Self::Backlog => ("BACKLOG", "The job keeps its subtasks until it has read its backlog."),
            Self::SlowSink => ("SLOW_SINK", "The job waits for a sink, so more subtasks would not help."),
            Self::HotKey => ("HOT_KEY", "One subtask receives most of the rows, so more subtasks would not help."),
            Self::TooFewPartitions => ("TOO_FEW_PARTITIONS", "The busiest source has no partitions for more subtasks."),
            Self::SerialOperator => ("SERIAL_OPERATOR", "The busiest operator cannot have more subtasks."),
            Self::Waiting => ("WAITING", "The job waits for a source, a disk or the network, and not for processors."),
            Self::Ineffective => {
                ("INEFFECTIVE", "The latest increase of the parallelism did not raise the throughput.")
            }
            Self::Bounded => ("BOUNDED", "The job's minimum or maximum parallelism applies."),
            Self::Quota => ("QUOTA", "The job needs more subtasks than the quota of slots permits."),
            Self::TooFewSlots => ("TOO_FEW_SLOTS", "The job needs more subtasks than the cluster has free slots for."),
        }
    }
}
