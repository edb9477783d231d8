//! Handles the requests that trigger or cancel a snapshot, or stop a job with one.

use std::collections::BTreeSet;

use weir_coordination::checkpoint::{self, Event as Step, Trigger};
use weir_coordination::leader::{self, Event as CoreEvent};
use weir_coordination::metadata::{Applied, Command};
use weir_coordination::scheduler;
use weir_proto::pb::client::v1 as pb;
use weir_types::ids::{JobId, RequestId, SnapshotId};
use weir_types::job::JobState;
use weir_types::snapshot::{Annotations, SnapshotKind, SnapshotState, StopMode};
use weir_types::{Code, Error, Result, location};

use super::confirmations::Confirmations;
use super::context::Context;
use super::imports::Imports;
use super::jobs::request_id;
use super::pending::{Pending, answer};
use super::{Then, catalogue, jobs, views};
use crate::access::idempotency;
use crate::event::Answer;

/// The maximum number of requests that are remembered as having received their failure. A retry of any other failed
/// request receives the failure again.
const REPORTED_MAX: usize = 4096;

/// The clients that wait for a snapshot.
#[derive(Default)]
pub(super) struct SnapshotRequests {
    waiters: Pending<RequestId, pb::Snapshot>,
    confirmations: Confirmations,
    /// The failed requests whose clients have received the failure. Repeating such a request starts a new attempt.
    reported_failures: BTreeSet<RequestId>,
}

impl SnapshotRequests {
    pub(super) fn answer_request(&mut self, cx: &Context, request: &RequestId, result: Result<SnapshotId>) {
        let waiters = self.waiters.take(request);
        let error = match result {
            Ok(snapshot) => {
                return waiters
                    .into_iter()
                    .for_each(|waiter| self.confirmations.answer_completed(cx, &snapshot, waiter));
            }
            Err(error) => catalogue::naming_evicted(cx, request, error),
        };
        if waiters.iter().any(|waiter| !waiter.is_closed()) {
            self.note_reported(request);
        }
        for waiter in waiters {
            answer(waiter, Err(error.clone()));
        }
    }

    /// Records that the client of `request` has received its failure.
    fn note_reported(&mut self, request: &RequestId) {
        self.reported_failures.insert(request.clone());
        if self.reported_failures.len() > REPORTED_MAX {
            self.reported_failures.pop_first();
        }
    }

    /// Makes a client wait for the snapshot of its request.
    pub(super) fn add_waiter(&mut self, request: RequestId, to: Answer<pb::Snapshot>) {
        self.waiters.add(request, to);
    }

    /// Responds to retried requests for a snapshot that a previous leader left in flight, once the snapshot has ended.
    pub(super) fn answer_inherited_snapshot(&mut self, cx: &Context, snapshot: &SnapshotId) {
        let under_way = |state| matches!(state, SnapshotState::Queued | SnapshotState::InProgress);
        if cx.entry(snapshot).is_none_or(|entry| under_way(entry.state)) {
            return;
        }
        let of = |request: &&RequestId| {
            cx.answered(request).is_some_and(|reply| reply.is_ok_and(|of| of.snapshot.as_ref() == Some(snapshot)))
        };
        let requests: Vec<RequestId> = self.waiters.keys().filter(of).cloned().collect();
        let failure = cx.entry(snapshot).and_then(|entry| entry.failure);
        for request in requests {
            let result = failure.clone().map_or_else(|| Ok(snapshot.clone()), Err);
            self.answer_request(cx, &request, result);
        }
    }

    /// Returns the progress of a snapshot request.
    pub(super) fn request_view(&self, cx: &Context, request: &str) -> Result<pb::SnapshotProgress> {
        let key = RequestId::new(request)?;
        let id = cx.state(|state| idempotency::find(state, self.waiters.keys(), key));
        let waiting = cx.core().jobs().find_map(|(_, snapshots)| {
            let before = snapshots.waiting().position(|wants| wants.id == id)?;
            // The snapshot in flight is ahead of all waiting requests.
            let ahead = before + usize::from(snapshots.in_flight().is_some());
            Some(pb::SnapshotProgress { ahead: ahead as u32, job_starts: !snapshots.runs(), snapshot: None })
        });
        if let Some(waiting) = waiting {
            return Ok(waiting);
        }
        match cx.answered(&id) {
            Some(Ok(Applied { snapshot: Some(snapshot), .. })) => {
                let view = views::snapshot_view(cx, &snapshot)?;
                let ahead = view.queue_position.saturating_sub(1);
                Ok(pb::SnapshotProgress { ahead, snapshot: Some(view), job_starts: false })
            }
            Some(Err(error)) => Err(error),
            _ if self.waiters.contains(&id) => Ok(pb::SnapshotProgress::default()),
            _ => Err(Error::not_found(format!("no request {id} is known"))),
        }
    }

    pub(super) fn trigger(&mut self, cx: &mut Context, request: pb::TriggerSnapshotRequest, to: Answer<pb::Snapshot>) {
        let kind = if request.savepoint { SnapshotKind::Savepoint } else { SnapshotKind::Checkpoint };
        let pb::TriggerSnapshotRequest {
            request_id,
            job,
            savepoint: _,
            directory,
            timeout_ms,
            owner,
            name,
            note,
            labels,
            pinned,
            namespace,
            evict_oldest,
        } = request;
        let annotations = Annotations { name, note, labels, pinned };
        let job = pb::JobRequest { request_id, job, namespace, force: false, history_since_ms: None };
        let parts = Wanted { job, directory, timeout_ms, owner, annotations, evict: evict_oldest };
        self.want_snapshot(cx, parts, kind, Trigger::User, to);
    }

    pub(super) fn stop(&mut self, cx: &mut Context, request: pb::StopJobRequest, to: Answer<pb::Snapshot>) {
        let pb::StopJobRequest { request_id, job, drain, directory, timeout_ms, owner, namespace } = request;
        let mode = if drain { StopMode::Drain } else { StopMode::Suspend };
        let job = pb::JobRequest { request_id, job, namespace, force: false, history_since_ms: None };
        let parts = Wanted { job, directory, timeout_ms, owner, annotations: Annotations::default(), evict: false };
        self.want_snapshot(cx, parts, SnapshotKind::Savepoint, Trigger::Stop(mode), to);
    }

    fn want_snapshot(
        &mut self,
        cx: &mut Context,
        wanted: Wanted,
        kind: SnapshotKind,
        trigger: Trigger,
        to: Answer<pb::Snapshot>,
    ) {
        let request = match snapshot_request(cx, wanted, kind, trigger) {
            Ok(request) => request,
            Err(error) => return answer(to, Err(error)),
        };
        let (job, request) = request;
        let id = request.id.clone();
        let Some(to) = self.find_again(cx, &id, to) else { return };
        if matches!(trigger, Trigger::Stop(_)) && cx.core().scheduler().never_had_slots(&job) {
            let waits = cx.core().scheduler().waiting_for(cx.clock().now(), &job).join("; ");
            let error =
                Error::new(Code::FailedPrecondition, format!("job {job} has not run yet: it is waiting for {waits}"))
                    .with_hint("`weir cancel` ends it; there is nothing to save.");
            return answer(to, Err(error));
        }
        // For a job that is about to run, the stop begins when its savepoint is reserved. See `Core::reserve`.
        if matches!(trigger, Trigger::Stop(_)) && !is_about_to_run(cx, &job) {
            if views::job_state(cx, &job) != Some(JobState::Running) {
                let state = views::job_state(cx, &job).map(JobState::as_str).unwrap_or_default();
                let error = Error::new(Code::FailedPrecondition, format!("job {job} is {state}, not RUNNING"))
                    .with_hint("`weir suspend` ends a job that is not running, and retains its latest checkpoint.");
                return answer(to, Err(error));
            }
            cx.dispatch(CoreEvent::Schedule(scheduler::Event::Stop(job.clone())));
        }
        self.waiters.add(id.clone(), to);
        if cx.core().snapshots_of(&job).is_some() {
            cx.dispatch(CoreEvent::Step(job, checkpoint::Event::Requested(request)));
        } else {
            let error = Error::new(Code::FailedPrecondition, format!("job {job} has ended"));
            self.waiters.answer(&id, &Err(error));
        }
    }

    /// Attaches a retry to the original snapshot request, or responds with its result. Returns `to` if the request must
    /// be executed, because it is new or retries a reported failure.
    pub(super) fn find_again(
        &mut self,
        cx: &mut Context,
        id: &RequestId,
        to: Answer<pb::Snapshot>,
    ) -> Option<Answer<pb::Snapshot>> {
        if self.waiters.contains(id) || cx.state(|state| state.arrivals.contains_key(id)) {
            self.waiters.add(id.clone(), to);
            return None;
        }
        if self.tries_again(cx, id) {
            return Some(to);
        }
        let applied = match cx.answered(id) {
            None => return Some(to),
            Some(Err(error)) => {
                answer(to, Err(error));
                return None;
            }
            Some(Ok(applied)) => applied,
        };
        let Some(snapshot) = applied.snapshot else {
            answer(to, Err(Error::invalid(format!("request id {id} was already used for a different request"))));
            return None;
        };
        let view = views::snapshot_view(cx, &snapshot);
        let under_way = [SnapshotState::Queued, SnapshotState::InProgress].map(|state| state.to_string());
        if view.as_ref().is_ok_and(|view| under_way.contains(&view.state)) {
            self.waiters.add(id.clone(), to);
        } else {
            match view.and_then(finished) {
                Ok(_) => self.confirmations.answer_completed(cx, &snapshot, to),
                Err(error) => answer(to, Err(error)),
            }
        }
        None
    }

    /// Returns whether a repeated request for a failed snapshot is executed again, which requires that the client has
    /// been told of the failure. A client that missed the response, for example during a failover, receives the failure
    /// first.
    pub(super) fn tries_again(&mut self, cx: &mut Context, request: &RequestId) -> bool {
        if !cx.state(|state| state.has_failed(request)) {
            return false;
        }
        if !self.reported_failures.remove(request) {
            self.note_reported(request);
            return false;
        }
        tracing::info!(%request, "repeated request for a snapshot that has failed");
        cx.commit(Command::Retry { request: request.clone() }, Then::Core(leader::Then::Nothing));
        true
    }

    pub(super) fn confirmations(&mut self) -> &mut Confirmations {
        &mut self.confirmations
    }
}

/// Cancels a queued or in-progress snapshot at a user's request.
pub(super) fn cancel_snapshot(
    cx: &mut Context,
    imports: &Imports,
    wanted: &pb::SnapshotRequest,
) -> Result<pb::Snapshot> {
    let snapshot = &wanted.snapshot;
    let namespace = wanted.namespace.as_deref();
    let entry = match cx.state(|state| state.find_snapshot(snapshot, namespace).cloned()) {
        Ok(entry) => entry,
        Err(_) if imports.cancel_examination(snapshot) => {
            return Ok(pb::Snapshot { directory: snapshot.clone(), savepoint: true, ..pb::Snapshot::default() });
        }
        Err(error) => return Err(error),
    };
    let over = |why: &str| Error::new(Code::FailedPrecondition, format!("snapshot {} {why}", entry.id));
    if !matches!(entry.state, SnapshotState::Queued | SnapshotState::InProgress) {
        return Err(over(&format!("is already {}", entry.state)));
    }
    let can = cx.core().snapshots_of(&entry.job).is_some_and(|of| of.can_cancel(&entry.id));
    if !can && entry.origin.is_some() {
        // The import is already ending. Succeed, so that a repeated request gets the same response.
        return views::snapshot_view(cx, &entry.id);
    }
    if !can {
        return Err(over("is already ending").with_hint("Wait for it to end: `weir snapshots list` shows its state."));
    }
    tracing::info!(job = %entry.job, snapshot = %entry.id, step = "cancelled", "cancelled by a user");
    cx.dispatch(CoreEvent::Step(entry.job.clone(), Step::Cancelled(entry.id.clone())));
    views::snapshot_view(cx, &entry.id)
}

/// Returns whether a job is expected to run but has no attempt that is known to be running.
fn is_about_to_run(cx: &Context, job: &JobId) -> bool {
    let goes_on = matches!(
        views::job_state(cx, job),
        Some(JobState::Created | JobState::Starting | JobState::Restarting | JobState::Running)
    );
    goes_on && cx.core().snapshots_of(job).is_some_and(|snapshots| !snapshots.runs())
}

fn snapshot_request(
    cx: &mut Context,
    wanted: Wanted,
    kind: SnapshotKind,
    trigger: Trigger,
) -> Result<(JobId, checkpoint::Request)> {
    let Wanted { job, directory, timeout_ms, owner, annotations, evict } = wanted;
    let directory = directory.filter(|directory| !directory.is_empty());
    let directory = directory.map(|directory| savepoint_directory(cx, &directory)).transpose()?;
    annotations.check()?;
    let id = request_id(&job.request_id)?;
    let job = jobs::requested_job(cx, &job)?;
    Ok((job, checkpoint::Request { id, kind, trigger, directory, timeout_ms, owner, annotations, evict }))
}

/// Validates a user-supplied savepoint directory and returns its canonical path or URL. It must
/// be outside the checkpoint root, where files are deleted automatically.
fn savepoint_directory(cx: &Context, given: &str) -> Result<String> {
    let location = location::Location::parse(given)?;
    let directory = location.to_string();
    let path = std::path::Path::new(&directory);
    if location.is_local() && !path.is_absolute() {
        return Err(Error::invalid(format!("savepoint directory {directory:?} is not absolute")));
    }
    if path.components().any(|part| part == std::path::Component::ParentDir) {
        return Err(Error::invalid(format!("savepoint directory {directory:?} contains `..`"))
            .with_hint("Specify the path without `..`."));
    }
    if location.starts_with(&cx.services().checkpoint_root.parse()?) {
        return Err(Error::invalid(format!("savepoint directory {directory:?} is inside the checkpoint root"))
            .with_hint("Specify a directory outside the checkpoint root."));
    }
    Ok(directory)
}

/// The parameters that trigger and stop requests have in common.
struct Wanted {
    job: pb::JobRequest,
    directory: Option<String>,
    timeout_ms: Option<u64>,
    owner: String,
    annotations: Annotations,
    evict: bool,
}

fn finished(view: pb::Snapshot) -> Result<pb::Snapshot> {
    match view.failure.clone() {
        Some(failure) => Err(failure.into()),
        None => Ok(view),
    }
}
