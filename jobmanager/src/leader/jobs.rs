//! Resolves the jobs that requests name, and handles the requests that watch or cancel one.

use std::collections::BTreeMap;

use tokio::sync::watch;
use weir_coordination::leader::{self, Event as CoreEvent};
use weir_coordination::metadata::{Command, JobRecord, Reply, State};
use weir_coordination::scheduler;
use weir_proto::pb::client::v1 as pb;
use weir_service::failpoint;
use weir_types::ids::{JobId, RequestId};
use weir_types::job::JobState;
use weir_types::{Code, Error, Result};

use super::context::Context;
use super::diagnosis::Samples;
use super::pending::{Pending, answer};
use super::{Then, views};
use crate::event::Answer;

/// The clients that wait for a change of a job.
#[derive(Default)]
pub(super) struct JobRequests {
    /// The change notifier of each watched job.
    watches: BTreeMap<JobId, watch::Sender<u64>>,
    /// The clients that wait for a cancellation to be committed.
    cancels: Pending<JobId, pb::JobDetail>,
}

impl JobRequests {
    /// Notifies a changed job's watchers, and responds to the cancellations that were waiting for the change.
    pub(super) fn on_job_changed(&mut self, cx: &Context, samples: &Samples, job: &JobId) {
        if let Some(changed) = self.watches.get(job) {
            changed.send_modify(|changes| *changes += 1);
        }
        if self.cancels.contains(job) {
            self.answer_cancels(cx, samples, job);
        }
    }

    pub(super) fn watch(&mut self, cx: &Context, job: JobId) -> (JobId, watch::Receiver<u64>) {
        // Check the replicated state too, because a job that only awaits the commit of its output may have no
        // coordinator.
        let is_over = cx.core().snapshots_of(&job).is_none()
            && cx.state(|state| state.jobs.get(&job).is_none_or(|record| record.state.is_terminal()));
        let changed = if is_over {
            // An ended job never changes, so return a receiver that is already closed.
            watch::channel(0).1
        } else {
            self.watches.entry(job.clone()).or_insert_with(|| watch::channel(0).0).subscribe()
        };
        (job, changed)
    }

    pub(super) fn request_cancel(
        &mut self,
        cx: &mut Context,
        samples: &Samples,
        request: &pb::JobRequest,
        to: Answer<pb::JobDetail>,
    ) {
        match requested_job(cx, request) {
            Ok(job) if request.force => cx.commit(Command::DetachOutput { job: job.clone() }, Then::Detached(job, to)),
            Ok(job) => self.cancel(cx, samples, job, to),
            Err(error) => answer(to, Err(error)),
        }
    }

    /// Closes the watches of a job that has ended.
    pub(super) fn on_job_over(&mut self, cx: &Context, job: &JobId) {
        self.watches.remove(job);
        cx.services().authorizer.tell_store();
    }

    fn cancel(&mut self, cx: &mut Context, samples: &Samples, job: JobId, to: Answer<pb::JobDetail>) {
        self.cancels.add(job.clone(), to);
        cx.dispatch(CoreEvent::Schedule(scheduler::Event::Cancel(job.clone())));
        self.answer_cancels(cx, samples, &job);
    }

    /// Continues a forced cancellation. A job that waited only for its sinks has ended by now.
    pub(super) fn on_detached(
        &mut self,
        cx: &mut Context,
        samples: &Samples,
        job: JobId,
        reply: Reply,
        to: Answer<pb::JobDetail>,
    ) {
        if let Err(error) = reply {
            return answer(to, Err(error));
        }
        cx.dispatch(CoreEvent::Committed(leader::Then::Changed(job.clone()), reply));
        if cx.record(&job).is_some_and(|record| record.state.is_terminal()) {
            answer(to, views::job_view(cx, samples, &job, None));
        } else {
            self.cancel(cx, samples, job, to);
        }
    }

    /// Responds to a job's cancel requests once the log has the outcome. From then on, the next leader completes the
    /// cancellation if this one fails.
    fn answer_cancels(&mut self, cx: &Context, samples: &Samples, job: &JobId) {
        let Some(known) = cx.state(|state| state.jobs.get(job).and_then(cancellation)) else { return };
        for to in self.cancels.take(job) {
            answer(to, known.clone().and_then(|()| views::job_view(cx, samples, job, None)));
            failpoint::reach("job.cancelled");
        }
    }
}

/// Resolves a user-supplied job id or name. A name is resolved in `namespace`, if one is given.
fn find_job(cx: &Context, text: &str, namespace: Option<&str>) -> Result<JobId> {
    cx.state(|state| state.find_job(text, namespace).map(|job| job.id.clone()))
}

/// Resolves the job of a request and ensures that the core knows about it. The submission can be in the log before
/// this leader has processed its commit.
pub(super) fn requested_job(cx: &mut Context, request: &pb::JobRequest) -> Result<JobId> {
    let job = find_job(cx, &request.job, request.namespace.as_deref())?;
    let is_new = |state: &State| state.jobs.get(&job).is_some_and(|record| record.state == JobState::Created);
    if cx.state(is_new) {
        cx.dispatch(CoreEvent::Submitted(job.clone()));
    }
    Ok(job)
}

/// Parses a client's request id. An empty id is replaced by a random one, so that client cannot retry idempotently.
pub(super) fn request_id(text: &str) -> Result<RequestId> {
    if text.is_empty() { RequestId::new(uuid::Uuid::new_v4().simple().to_string()) } else { RequestId::new(text) }
}

/// Returns the result of a cancel request according to the replicated state, or `None` if it is not decided yet.
fn cancellation(job: &JobRecord) -> Option<Result<()>> {
    let refused = |what: String| Err(Error::new(Code::FailedPrecondition, what));
    let ends_as = job.output.ending.and_then(|change| job.state.next(change));
    if let Some(state) = ends_as.filter(|state| *state != JobState::Cancelled) {
        let refused = refused(format!("job {} is already {state}, but its output is still pending", job.id));
        return Some(refused.map_err(|error: Error| {
            error
                .with_detail("the JobManager commits or aborts its transactions, and retries until that succeeds")
                .with_hint("Make sure that the JobManager can reach the job's sinks, or end the wait with `weir suspend` or `weir cancel --force`.")
        }));
    }
    match job.state {
        JobState::Cancelling | JobState::Cancelled => Some(Ok(())),
        state if state.is_terminal() => Some(refused(format!("job {} is already {state}", job.id))),
        _ => None,
    }
}

pub(super) fn on_tables_dropped(cx: &mut Context, job: JobId, reply: Reply, to: Answer<()>) {
    let outcome = reply.clone().map(drop);
    if outcome.is_ok() {
        cx.dispatch(CoreEvent::Committed(leader::Then::Changed(job), reply));
    }
    answer(to, outcome);
}
