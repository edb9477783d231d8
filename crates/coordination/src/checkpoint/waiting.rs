//! The queue of snapshot requests that wait for the snapshot in flight to end, or for an attempt to start running.

use weir_types::ids::JobId;
use weir_types::time::Millis;
use weir_types::{Code, Error};

use super::Request;

/// How long a user's request waits for an attempt to run, at most: a job that lacks slots, or breaks again and again, does not
/// keep it longer.
const START_WAIT_MS: u64 = 30_000;

/// A request whose turn has not come.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) request: Request,
    /// When it is refused, if no attempt runs by then.
    pub(super) until: Millis,
    /// When the time is up that its user gives it, whatever it waits for; none: no user does.
    pub(super) expires: Option<Millis>,
}

impl Waiting {
    pub(super) fn new(now: Millis, request: Request) -> Self {
        let expires = request.timeout_ms.map(|timeout_ms| now.plus(timeout_ms));
        let mut waiting = Self { request, until: now, expires };
        waiting.begin(now);
        waiting
    }

    /// From now on it waits for an attempt to run.
    pub(super) fn begin(&mut self, now: Millis) {
        let timeout_ms = self.request.timeout_ms.unwrap_or(START_WAIT_MS);
        self.until = now.plus(timeout_ms.min(START_WAIT_MS));
    }
}

/// Why no snapshot is taken of a job any more that has read everything.
pub(super) fn drained(job: &JobId) -> Error {
    Error::new(Code::FailedPrecondition, format!("all sources of job {job} have finished"))
        .with_hint("The job is about to finish, so there is nothing to resume from.")
}

/// What a user is told whose time was up before the snapshot's turn came.
pub(super) fn overdue(job: &JobId) -> Error {
    Error::new(Code::Timeout, format!("timed out waiting for other snapshots of job {job}"))
        .with_hint("`weir snapshots list` shows their progress; increase --timeout to wait longer.")
}

/// Why no snapshot is taken of a job without an attempt, and what ended the last one.
pub(super) fn not_running(job: &JobId, cause: Option<&Error>) -> Error {
    let error = Error::new(Code::FailedPrecondition, format!("job {job} is not running"));
    match cause {
        Some(cause) => error.with_detail(cause.to_string()),
        None => error.with_hint("Snapshots require a running job; `weir list` shows the state of each job."),
    }
}
