//! The queue of snapshot requests that wait for the snapshot in flight to end, or for an attempt to start running.

use weir_types::ids::JobId;
use weir_types::time::Millis;
use weir_types::{Code, Error};

use super::Request;

/// The maximum time that a user's request waits for a running attempt, for example while the job lacks slots or keeps
/// failing.
const START_WAIT_MS: u64 = 30_000;

/// A queued snapshot request.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) request: Request,
    /// The time at which the request is rejected if no attempt is running.
    pub(super) until: Millis,
    /// The request's own deadline, which applies regardless of what it waits for. `None` if the request has no timeout.
    pub(super) expires: Option<Millis>,
}

impl Waiting {
    pub(super) fn new(now: Millis, request: Request) -> Self {
        let expires = request.timeout_ms.map(|timeout_ms| now.plus(timeout_ms));
        let mut waiting = Self { request, until: now, expires };
        waiting.begin(now);
        waiting
    }

    /// Restarts the timer for the wait for a running attempt.
    pub(super) fn begin(&mut self, now: Millis) {
        let timeout_ms = self.request.timeout_ms.unwrap_or(START_WAIT_MS);
        self.until = now.plus(timeout_ms.min(START_WAIT_MS));
    }
}

/// Returns the error for a snapshot request to a job whose sources have all finished.
pub(super) fn drained(job: &JobId) -> Error {
    Error::new(Code::FailedPrecondition, format!("all sources of job {job} have finished"))
        .with_hint("The job is about to finish, so there is nothing to resume from.")
}

/// Returns the error for a request that timed out in the queue.
pub(super) fn overdue(job: &JobId) -> Error {
    Error::new(Code::Timeout, format!("timed out waiting for other snapshots of job {job}"))
        .with_hint("`weir snapshots list` shows their progress; increase --timeout to wait longer.")
}

/// Returns the error for a snapshot request to a job without a running attempt. `cause` is the error that ended the
/// last attempt.
pub(super) fn not_running(job: &JobId, cause: Option<&Error>) -> Error {
    let error = Error::new(Code::FailedPrecondition, format!("job {job} is not running"));
    match cause {
        Some(cause) => error.with_detail(cause.to_string()),
        None => error.with_hint("Snapshots require a running job; `weir list` shows the state of each job."),
    }
}
