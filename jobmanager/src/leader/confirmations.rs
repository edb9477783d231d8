//! Delays the response to `savepoint` and `stop` until the sinks have confirmed the savepoint's output, and the stopped job has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use weir_coordination::metadata::{CommitStatus, JobRecord, SnapshotEntry, State};
use weir_proto::pb::client::v1 as pb;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::snapshot::SnapshotKind;
use weir_types::{Code, Error, Result};

use super::context::Context;
use super::pending::answer;
use super::views;
use crate::event::{Answer, Event};

/// How long `savepoint` waits for the commit. The savepoint can be restored by then, and a user whose cluster cannot commit needs
/// its path well before the transactions time out.
const COMMIT_WAIT: Duration = Duration::from_secs(20);

/// A request whose snapshot is durable.
struct AwaitedSnapshot {
    snapshot: SnapshotId,
    to: Answer<pb::Snapshot>,
}

/// Whether the response to a request for a durable snapshot is known.
enum Response {
    Ready(Result<()>),
    AwaitsCommit,
    /// The slots and reader groups of a stopped job are free only after it has ended.
    AwaitsEnd,
}

/// The requests whose savepoint is durable, and that wait for its commit or for the end of the stopped job.
#[derive(Default)]
pub(super) struct Confirmations {
    awaited_snapshots: BTreeMap<JobId, Vec<AwaitedSnapshot>>,
}

impl Confirmations {
    /// Responds to a request whose snapshot is durable, now or as soon as its output is confirmed.
    pub(super) fn answer_completed(&mut self, cx: &Context, snapshot: &SnapshotId, to: Answer<pb::Snapshot>) {
        let Some((job, response)) = response_to(cx, snapshot) else {
            return answer(to, views::snapshot_view(cx, snapshot));
        };
        match response {
            Response::Ready(result) => return answer(to, result.and_then(|()| views::snapshot_view(cx, snapshot))),
            Response::AwaitsCommit => {
                let job = job.clone();
                let snapshot = snapshot.clone();
                cx.work(async move {
                    tokio::time::sleep(COMMIT_WAIT).await;
                    Event::CommitOverdue { job, snapshot }
                });
            }
            Response::AwaitsEnd => {}
        }
        self.awaited_snapshots.entry(job).or_default().push(AwaitedSnapshot { snapshot: snapshot.clone(), to });
    }

    /// Responds to the requests whose result is known after a change of their job.
    pub(super) fn answer_confirmed(&mut self, cx: &Context, job: &JobId) {
        self.answer_awaited(cx, job, |snapshot| match response_to(cx, snapshot) {
            Some((_, Response::Ready(result))) => Some(result),
            Some(_) => None,
            None => Some(Ok(())),
        });
    }

    pub(super) fn on_commit_overdue(&mut self, cx: &Context, job: &JobId, overdue: &SnapshotId) {
        self.answer_confirmed(cx, job);
        self.answer_awaited(cx, job, |snapshot| {
            let entry = cx.entry(snapshot).filter(|_| snapshot == overdue)?;
            Some(Err(uncommitted(&entry, cx.core().output_error(job))))
        });
    }

    fn answer_awaited(&mut self, cx: &Context, job: &JobId, result_of: impl Fn(&SnapshotId) -> Option<Result<()>>) {
        let Some(requests) = self.awaited_snapshots.remove(job) else { return };
        for request in requests {
            match result_of(&request.snapshot) {
                Some(result) => answer(request.to, result.and_then(|()| views::snapshot_view(cx, &request.snapshot))),
                None => self.awaited_snapshots.entry(job.clone()).or_default().push(request),
            }
        }
    }
}

/// Returns `None` if the snapshot or its job is unknown.
fn response_to(cx: &Context, snapshot: &SnapshotId) -> Option<(JobId, Response)> {
    cx.state(|state| {
        let entry = state.snapshots.get(snapshot)?;
        let job = state.jobs.get(&entry.job)?;
        Some((job.id.clone(), response(state, job, entry, cx.core().output_error(&job.id))))
    })
}

fn response(state: &State, job: &JobRecord, entry: &SnapshotEntry, last_error: Option<&Error>) -> Response {
    let stops = job.stopped_by.as_ref() == Some(&entry.id);
    match state.commit_status(entry) {
        CommitStatus::Lost => {
            let mut errors = job.failures.newest.iter().map(|failure| &failure.error);
            let lost = errors.rfind(|error| error.code == Code::OutputLost).cloned();
            Response::Ready(Err(
                lost.unwrap_or_else(|| Error::new(Code::OutputLost, format!("the output of {} is lost", entry.id)))
            ))
        }
        _ if stops && !job.state.is_terminal() => Response::AwaitsEnd,
        CommitStatus::Committing if stops => Response::Ready(Err(uncommitted(entry, last_error))),
        CommitStatus::Committing if entry.kind == SnapshotKind::Savepoint => Response::AwaitsCommit,
        CommitStatus::Committing | CommitStatus::Committed => Response::Ready(Ok(())),
    }
}

fn uncommitted(entry: &SnapshotEntry, last_error: Option<&Error>) -> Error {
    let message =
        format!("savepoint {} is stored in {}, but its output is not committed yet", entry.id, entry.directory);
    let cause = last_error.map_or_else(|| "the sinks have not responded".to_owned(), ToString::to_string);
    Error::new(Code::Timeout, message).with_detail(cause).with_hint(
        "The JobManager keeps trying, and `weir snapshots list` shows the savepoint as COMPLETED when it has succeeded. A job that \
         starts from the savepoint also commits the output.",
    )
}
