//! Converts the failures of a job to and from their replicated forms.

use weir_coordination::metadata::Failures;
use weir_types::ids::Attempt;
use weir_types::job::{Followed, JobChange, JobFailure};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use weir_proto::pb::client::v1 as pb;

/// Decodes a job's failure history. `older` is the single failure recorded by builds that kept no history.
pub(super) fn failures_from_pb(newest: Vec<pb::JobFailure>, total: u32, older: Option<JobFailure>) -> Result<Failures> {
    let mut failures = Failures { total, newest: newest.into_iter().map(TryInto::try_into).collect::<Result<_>>()? };
    if let Some(older) = older.filter(|_| failures.newest.is_empty()) {
        failures.newest.push_back(older);
        failures.total = 1;
    }
    Ok(failures)
}

/// Converts a failure that was recorded by a build without a failure history.
pub(super) fn of_older_build(at: Millis, attempt: Attempt, change: JobChange, error: Error) -> JobFailure {
    let followed = if change == JobChange::Fail { Followed::Fail } else { Followed::Restart { delay_ms: 0 } };
    JobFailure { at, attempt, subtask: None, task_manager: None, error, followed }
}
