//! Structured log events about snapshots and jobs.

use serde::{Deserialize, Serialize};

use crate::ids::{JobId, SnapshotId};

/// The object whose log events are requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Topic {
    /// A checkpoint or a savepoint.
    Snapshot(SnapshotId),
    /// A job, with all of its attempts.
    Job(JobId),
}

/// One log event that a process recorded about a snapshot or a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEvent {
    /// The event's time in microseconds since the Unix epoch, on the process's own clock.
    pub at_us: u64,
    /// `ERROR`, `WARN`, `INFO`, `DEBUG` or `TRACE`.
    pub level: String,
    /// The log message.
    pub message: String,
    /// The event's fields in logging order, excluding the id of that snapshot or job.
    pub fields: Vec<(String, String)>,
}

impl LogEvent {
    /// The value of a field.
    pub fn field(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }
}

/// The log events that one process has retained for a snapshot or a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recollection {
    /// The process's clock at the time of the response, in microseconds since the Unix epoch.
    pub now_us: u64,
    /// The time since which the list of events is complete.
    pub complete_since_us: u64,
    /// The events, in logging order.
    pub events: Vec<LogEvent>,
}
