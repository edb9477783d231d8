//! The leader's account of how well the job of materialized tables keeps up with its input.

use crate::ids::JobId;
use crate::time::Millis;

/// The progress of a job with materialized tables that has not ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefreshStatus {
    /// The job.
    pub job: JobId,
    /// The reasons for which tables are far behind their input, most important first.
    pub delays: Vec<Delay>,
    /// What the job is doing for the tables that are not readable yet, such as `1200 rows read, about 300 left`.
    pub progress: String,
}

/// A reason for which tables lack recent input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delay {
    /// The time since which the tables have been behind, at least.
    pub since: Millis,
    /// A predicate whose subject is the job, such as `cannot reach table orders`. It has no record data.
    pub cause: String,
    /// The affected tables. If there are none, all tables of the job are affected.
    pub tables: Vec<String>,
}

impl RefreshStatus {
    /// Returns the most important delay of a table.
    pub fn delay_of(&self, table: &str) -> Option<&Delay> {
        self.delays.iter().find(|delay| delay.tables.is_empty() || delay.tables.iter().any(|name| name == table))
    }
}
