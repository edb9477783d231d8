//! Dispatches client requests, and handles those that submit, cancel or stop a job or trigger a snapshot.

use tokio::sync::{mpsc, watch};
use weir_coordination::checkpoint::{self, Trigger};
use weir_coordination::leader::{self, Event as Decide};
use weir_coordination::metadata::{Command, JobRecord, NewJob, Reply, State, slots_needed};
use weir_coordination::scheduler;
use weir_proto::pb::client::v1 as pb;
use weir_service::failpoint;
use weir_types::ids::{JobId, RequestId};
use weir_types::job::JobState;
use weir_types::snapshot::{Annotations, SnapshotKind, SnapshotState, StopMode};
use weir_types::{Code, Error, Result, location};

use super::{Leader, Then, answer};
use crate::access::{self, AccessScope};
use crate::disconnect::{Disconnect, WaitingCalls};
use crate::event::{Answer, Event, RefusedRestore, Request};
use crate::planning::{self, JobOrder, JobOrigin};
use crate::tables::duplicates;

/// The maximum number of submissions in progress. Each holds a plan, and may wait for the systems that its tables name.
const SUBMISSIONS_MAX: usize = 256;
/// The same limit for one owner.
const OWNER_SUBMISSIONS_MAX: usize = 16;

/// A submission that is being planned or committed.
#[derive(Debug, Default)]
pub(super) struct Submission {
    owner: String,
    /// The ended job that the new job resumes.
    pub(super) predecessor: Option<JobId>,
    /// The channel through which duplicate requests keep the submission alive.
    retries: Option<mpsc::Sender<Disconnect>>,
    /// The response channels of duplicate requests with the same request id.
    waiting: Vec<Answer<pb::SubmitReply>>,
    /// The planner's warnings, which every response includes.
    warnings: Vec<String>,
}

impl Leader {
    pub(super) fn on_request(&mut self, request: Request) {
        match request {
            Request::Status(to) => answer(to, Ok(self.status_view())),
            Request::Submit(request, reach, disconnect, to) => {
                self.submit(*request, JobOrigin::Script, reach, disconnect, to)
            }
            Request::PlanRestore(request, reach, disconnect, to) => self.plan_restore(*request, reach, disconnect, to),
            Request::Jobs(request, to) => answer(to, Ok(self.jobs_view(&request))),
            Request::Job(wanted, to) => {
                answer(to, self.wanted(&wanted).and_then(|job| self.job_view(&job, wanted.history_since_ms)))
            }
            Request::Watch(wanted, to) => answer(to, self.wanted(&wanted).map(|job| self.watch(job))),
            Request::Cancel(wanted, to) => match self.wanted(&wanted) {
                Ok(job) if wanted.force => {
                    self.commit(Command::DetachOutput { job: job.clone() }, Then::Detached(job, to))
                }
                Ok(job) => self.cancel(job, to),
                Err(error) => answer(to, Err(error)),
            },
            Request::Suspend(request, to) => self.suspend(&request, to),
            Request::Resume(request, client, to) => self.resume(*request, client, to),
            Request::Versions(wanted, to) => answer(to, self.wanted(&wanted).and_then(|job| self.versions_view(&job))),
            Request::ImportJobs(request, to) => self.import_jobs(request, to),
            Request::Trigger(request, to) => self.trigger(request, to),
            Request::Stop(request, to) => self.stop(request, to),
            Request::Update(request, caller, to) => self.update(*request, caller, to),
            Request::DescribeUpdate(wanted, to) => {
                answer(to, self.wanted(&wanted).and_then(|job| self.update_view(&job)))
            }
            Request::CancelUpdate(wanted, to) => self.cancel_update(&wanted, to),
            Request::Rescale(request, to) => self.rescale(&request, to),
            Request::Snapshots(request, rights, to) => answer(to, self.snapshots_view(&request, &rights)),
            Request::Explain(wanted, to) => self.explain(&wanted, to),
            Request::Snapshot(wanted, to) => answer(to, self.describe_snapshot(&wanted)),
            Request::CancelSnapshot(wanted, to) => {
                let cancelled = self.cancel_snapshot(&wanted);
                answer(to, cancelled);
            }
            Request::Progress(request, to) => answer(to, self.request_view(&request)),
            Request::SetQuota(request, to) => self.set_quota(request, to),
            Request::Quotas(request, caller, to) => self.list_quotas(request, caller, to),
            Request::Verify(wanted, to) => self.verify(&wanted, to),
            Request::Delete(request, to) => self.delete(request, to),
            Request::Import(request, to) => self.import(request, to),
            Request::Annotate(request, to) => self.annotate(request, to),
            Request::Deleted(request, to) => answer(to, self.deleted_view(&request)),
            Request::Collect(request, to) => {
                let collector = self.collector();
                tokio::spawn(async move { answer(to, collector.asked(request).await) });
            }
            Request::SetPolicy(request, to) => self.set_policy(request, to),
            Request::RemovePolicy(request, to) => self.remove_policy(request, to),
            Request::Policies(request, to) => answer(to, self.policies_view(&request)),
            Request::ReplicationSlots(request, to) => {
                answer(to, Ok(super::input_views::list_slots(&self.inputs, &request)))
            }
            Request::Declare(declare, to) => self.commit(Command::Declare(declare), Then::Done(to)),
            Request::Access(change, to) => self.commit(Command::Access(change), Then::Done(to)),
        }
    }

    /// Resolves a user-supplied job id or name. A name is resolved in `namespace`, if one is given.
    pub(super) fn find_job(&self, text: &str, namespace: Option<&str>) -> Result<JobId> {
        self.state(|state| state.find_job(text, namespace).map(|job| job.id.clone()))
    }

    /// Resolves the job of a request and ensures that the core knows about it. The submission can be in the log before
    /// this leader has processed its commit.
    pub(super) fn wanted(&mut self, request: &pb::JobRequest) -> Result<JobId> {
        let job = self.find_job(&request.job, request.namespace.as_deref())?;
        let is_new = |state: &State| state.jobs.get(&job).is_some_and(|record| record.state == JobState::Created);
        if self.state(is_new) {
            self.tell(Decide::Submitted(job.clone()));
        }
        Ok(job)
    }

    pub(super) fn submit(
        &mut self,
        request: pb::SubmitRequest,
        origin: JobOrigin,
        reach: AccessScope,
        disconnect: Disconnect,
        to: Answer<pb::SubmitReply>,
    ) {
        let id = match request_id(&request.request_id) {
            Ok(id) => id,
            Err(error) => return answer(to, Err(error)),
        };
        if let Some(reply) = self.answered(&id) {
            return answer(to, reply.and_then(|applied| self.submitted_view(applied.job.as_ref())));
        }
        if let Some(submission) = self.planning.get_mut(&id) {
            if let Some(retries) = &submission.retries {
                let _full_or_planned = retries.try_send(disconnect);
            }
            return submission.waiting.push(to);
        }
        let of_owner = self.planning.values().filter(|submission| submission.owner == request.owner).count();
        if of_owner >= OWNER_SUBMISSIONS_MAX || self.planning.len() >= SUBMISSIONS_MAX {
            let error = Error::new(Code::ResourceExhausted, "too many submissions are in progress")
                .with_detail(format!("the limit is {OWNER_SUBMISSIONS_MAX} per owner and {SUBMISSIONS_MAX} in total"));
            return answer(to, Err(error.with_hint("Try again in a moment.")));
        }
        let restore = match self.restoring(&request) {
            Ok(restore) => restore,
            Err(error) => return answer(to, Err(error)),
        };
        let (calls, retries) = WaitingCalls::new(disconnect);
        let submission = Submission {
            owner: request.owner.clone(),
            predecessor: origin.predecessor().cloned(),
            retries: Some(retries),
            ..Submission::default()
        };
        self.planning.insert(id.clone(), submission);
        let planner = self.planner.clone();
        let ended = self.ended_jobs();
        let snapshot = restore.as_ref().and_then(|(restore, _)| restore.record.snapshot.clone());
        self.work(async move {
            let order = JobOrder { id: id.clone(), request, scope: reach, restoring: restore, ended, origin };
            let job = planning::new_job(&planner, order);
            match calls.run(Box::pin(job)).await {
                Ok((job, warnings)) => {
                    Event::Planned { request: id, answer: to, planned: Ok((Box::new(job), warnings)) }
                }
                Err(why) => Event::Unrestorable { snapshot, why, refused: RefusedRestore::Submission(id, to) },
            }
        });
    }

    pub(super) fn answered(&self, request: &RequestId) -> Option<Reply> {
        self.state(|state| state.requests.get(request).map(|answered| answered.reply.clone()))
    }

    pub(super) fn on_planned(
        &mut self,
        request: RequestId,
        to: Answer<pb::SubmitReply>,
        planned: Result<(Box<NewJob>, Vec<String>)>,
    ) {
        match planned {
            Ok((job, mut warnings)) => {
                warnings.extend(self.state(|state| duplicates::warning(state, &job)));
                warnings.extend(slots_warning(&job, self.core.scheduler().slots_total()));
                let skipped = self.fallback_of(&request).into_iter().flat_map(|point| point.passed_over);
                warnings
                    .extend(skipped.map(|newer| format!("snapshot {} is skipped: {}", newer.snapshot, newer.reason)));
                let id = job.id.clone();
                let submission = self.planning.entry(request.clone()).or_default();
                submission.warnings.clone_from(&warnings);
                let command = match submission.predecessor.clone() {
                    Some(predecessor) => Command::ResumeJob { predecessor, job },
                    None => Command::CreateJob(job),
                };
                self.commit(command, Then::Submitted(request, id, warnings, to));
            }
            Err(error) => {
                let code = error.code;
                let detail = error.detail.as_deref();
                tracing::info!(%code, error = access::for_others(&error), detail, "rejected a script");
                for waiting in self.planning.remove(&request).unwrap_or_default().waiting {
                    answer(waiting, Err(error.clone()));
                }
                answer(to, Err(error));
            }
        }
    }

    pub(super) fn on_submitted(
        &mut self,
        request: &RequestId,
        job: &JobId,
        warnings: Vec<String>,
        reply: Reply,
        to: Answer<pb::SubmitReply>,
    ) {
        let mut result = reply.and_then(|applied| self.submitted_view(applied.job.as_ref()));
        result = result.map(|reply| pb::SubmitReply { warnings, ..reply });
        self.answer_waiting();
        // The log records a reply for a rejected command, but not for one that was too large to propose. Respond to the
        // duplicates of such a request here.
        if let Some(submission) = self.planning.remove(request) {
            result = result.map_err(too_large);
            submission.waiting.into_iter().for_each(|to| answer(to, result.clone()));
        }
        match &result {
            Ok(reply) => {
                tracing::info!(%job, name = reply.name, "job accepted");
                self.authorizer.tell_store();
                failpoint::reach("job.accepted");
            }
            Err(error) => tracing::warn!(%job, code = %error.code, %error, "job refused"),
        }
        answer(to, result);
        self.tell(Decide::Submitted(job.clone()));
    }

    /// Responds to duplicate submissions whose result is in the log. Each gets the reply for its own request id,
    /// because one group can commit several submissions.
    fn answer_waiting(&mut self) {
        let known: Vec<RequestId> = self
            .state(|state| self.planning.keys().filter(|request| state.requests.contains(request)).cloned().collect());
        for request in known {
            let Submission { waiting, warnings, .. } = self.planning.remove(&request).unwrap_or_default();
            let Some(reply) = self.answered(&request) else { continue };
            let result = reply.and_then(|applied| self.submitted_view(applied.job.as_ref()));
            let result = result.map(|reply| pb::SubmitReply { warnings, ..reply });
            for to in waiting {
                answer(to, result.clone());
            }
        }
    }

    /// Notifies a changed job's watchers, and responds to the requests that were waiting for the change.
    pub(super) fn on_job_changed(&mut self, job: &JobId) {
        if let Some(changed) = self.watches.get(job) {
            changed.send_modify(|changes| *changes += 1);
        }
        self.answer_confirmed(job);
        if self.cancels.contains_key(job) {
            self.answer_cancels(job);
        }
    }

    fn watch(&mut self, job: JobId) -> (JobId, watch::Receiver<u64>) {
        // Check the replicated state too, because a job that only awaits the commit of its output may have no
        // coordinator.
        let is_over = self.core.snapshots_of(&job).is_none()
            && self.state(|state| state.jobs.get(&job).is_none_or(|record| record.state.is_terminal()));
        let changed = if is_over {
            // An ended job never changes, so return a receiver that is already closed.
            watch::channel(0).1
        } else {
            self.watches.entry(job.clone()).or_insert_with(|| watch::channel(0).0).subscribe()
        };
        (job, changed)
    }

    /// Returns whether a job is expected to run but has no attempt that is known to be running.
    fn is_about_to_run(&self, job: &JobId) -> bool {
        let goes_on = matches!(
            self.job_state(job),
            Some(JobState::Created | JobState::Starting | JobState::Restarting | JobState::Running)
        );
        goes_on && self.core.snapshots_of(job).is_some_and(|snapshots| !snapshots.runs())
    }

    fn cancel(&mut self, job: JobId, to: Answer<pb::JobDetail>) {
        self.cancels.entry(job.clone()).or_default().push(to);
        self.tell(Decide::Schedule(scheduler::Event::Cancel(job.clone())));
        self.answer_cancels(&job);
    }

    /// Continues a forced cancellation. A job that waited only for its sinks has ended by now.
    pub(super) fn on_detached(&mut self, job: JobId, reply: Reply, to: Answer<pb::JobDetail>) {
        if let Err(error) = reply {
            return answer(to, Err(error));
        }
        self.tell(Decide::Committed(leader::Then::Changed(job.clone()), reply));
        if self.record(&job).is_some_and(|record| record.state.is_terminal()) {
            answer(to, self.job_view(&job, None));
        } else {
            self.cancel(job, to);
        }
    }

    /// Responds to a job's cancel requests once the log has the outcome. From then on, the next leader completes the
    /// cancellation if this one fails.
    pub(super) fn answer_cancels(&mut self, job: &JobId) {
        let Some(known) = self.state(|state| state.jobs.get(job).and_then(cancellation)) else { return };
        for to in self.cancels.remove(job).unwrap_or_default() {
            answer(to, known.clone().and_then(|()| self.job_view(job, None)));
            failpoint::reach("job.cancelled");
        }
    }

    fn trigger(&mut self, request: pb::TriggerSnapshotRequest, to: Answer<pb::Snapshot>) {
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
        self.want_snapshot(parts, kind, Trigger::User, to);
    }

    fn stop(&mut self, request: pb::StopJobRequest, to: Answer<pb::Snapshot>) {
        let pb::StopJobRequest { request_id, job, drain, directory, timeout_ms, owner, namespace } = request;
        let mode = if drain { StopMode::Drain } else { StopMode::Suspend };
        let job = pb::JobRequest { request_id, job, namespace, force: false, history_since_ms: None };
        let parts = Wanted { job, directory, timeout_ms, owner, annotations: Annotations::default(), evict: false };
        self.want_snapshot(parts, SnapshotKind::Savepoint, Trigger::Stop(mode), to);
    }

    fn want_snapshot(&mut self, wanted: Wanted, kind: SnapshotKind, trigger: Trigger, to: Answer<pb::Snapshot>) {
        let request = match self.snapshot_request(wanted, kind, trigger) {
            Ok(request) => request,
            Err(error) => return answer(to, Err(error)),
        };
        let (job, request) = request;
        let id = request.id.clone();
        let Some(to) = self.find_again(&id, to) else { return };
        if matches!(trigger, Trigger::Stop(_)) && self.core.scheduler().never_had_slots(&job) {
            let waits = self.core.scheduler().waiting_for(self.clock.now(), &job).join("; ");
            let error =
                Error::new(Code::FailedPrecondition, format!("job {job} has not run yet: it is waiting for {waits}"))
                    .with_hint("`weir cancel` ends it; there is nothing to save.");
            return answer(to, Err(error));
        }
        // For a job that is about to run, the stop begins when its savepoint is reserved. See `Core::reserve`.
        if matches!(trigger, Trigger::Stop(_)) && !self.is_about_to_run(&job) {
            if self.job_state(&job) != Some(JobState::Running) {
                let state = self.job_state(&job).map(JobState::as_str).unwrap_or_default();
                let error = Error::new(Code::FailedPrecondition, format!("job {job} is {state}, not RUNNING"))
                    .with_hint("`weir suspend` ends a job that is not running, and retains its latest checkpoint.");
                return answer(to, Err(error));
            }
            self.tell(Decide::Schedule(scheduler::Event::Stop(job.clone())));
        }
        self.waiters.entry(id.clone()).or_default().push(to);
        if self.core.snapshots_of(&job).is_some() {
            self.tell(Decide::Step(job, checkpoint::Event::Requested(request)));
        } else {
            let error = Error::new(Code::FailedPrecondition, format!("job {job} has ended"));
            for waiter in self.waiters.remove(&id).unwrap_or_default() {
                answer(waiter, Err(error.clone()));
            }
        }
    }

    /// Attaches a retry to the original snapshot request, or responds with its result. Returns `to` if the request must
    /// be executed, because it is new or retries a reported failure.
    pub(super) fn find_again(&mut self, id: &RequestId, to: Answer<pb::Snapshot>) -> Option<Answer<pb::Snapshot>> {
        if let Some(waiting) = self.waiters.get_mut(id) {
            waiting.push(to);
            return None;
        }
        if self.tries_again(id) {
            return Some(to);
        }
        let applied = match self.answered(id) {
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
        let view = self.snapshot_view(&snapshot);
        let under_way = [SnapshotState::Queued, SnapshotState::InProgress].map(|state| state.to_string());
        if view.as_ref().is_ok_and(|view| under_way.contains(&view.state)) {
            self.waiters.entry(id.clone()).or_default().push(to);
        } else {
            match view.and_then(finished) {
                Ok(_) => self.answer_completed(&snapshot, to),
                Err(error) => answer(to, Err(error)),
            }
        }
        None
    }

    fn snapshot_request(
        &mut self,
        wanted: Wanted,
        kind: SnapshotKind,
        trigger: Trigger,
    ) -> Result<(JobId, checkpoint::Request)> {
        let Wanted { job, directory, timeout_ms, owner, annotations, evict } = wanted;
        let directory = directory.filter(|directory| !directory.is_empty());
        let directory = directory.map(|directory| self.savepoint_directory(&directory)).transpose()?;
        annotations.check()?;
        let id = request_id(&job.request_id)?;
        let job = self.wanted(&job)?;
        Ok((job, checkpoint::Request { id, kind, trigger, directory, timeout_ms, owner, annotations, evict }))
    }

    /// Validates a user-supplied savepoint directory and returns its canonical path or URL. It must
    /// be outside the checkpoint root, where files are deleted automatically.
    fn savepoint_directory(&self, given: &str) -> Result<String> {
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
        if location.starts_with(&self.checkpoint_root.parse()?) {
            return Err(Error::invalid(format!("savepoint directory {directory:?} is inside the checkpoint root"))
                .with_hint("Specify a directory outside the checkpoint root."));
        }
        Ok(directory)
    }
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

/// Parses a client's request id. An empty id is replaced by a random one, so that client cannot retry idempotently.
pub(super) fn request_id(text: &str) -> Result<RequestId> {
    if text.is_empty() { RequestId::new(uuid::Uuid::new_v4().simple().to_string()) } else { RequestId::new(text) }
}

/// Returns a warning if a job would wait for slots even if no other job were running.
fn slots_warning(job: &NewJob, slots_total: usize) -> Option<String> {
    let options = &job.graph.options;
    let needed = slots_needed(&job.graph, options.parallelism_min.unwrap_or(options.parallelism));
    // After a change of leaders, no TaskManager may have registered yet.
    (slots_total > 0 && needed > slots_total as u64).then(|| {
        format!("the job needs {needed} slots, but the cluster has {slots_total}, so it waits for more TaskManagers")
    })
}

/// Returns the error for a job whose creation command exceeds the log's size limit.
fn too_large(error: Error) -> Error {
    Error::invalid("the job is too large")
        .with_detail(format!("{}: its script, its graph, and every file and partition that it reads", error.message))
        .with_hint("Split its statements or its input across several jobs.")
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

fn finished(view: pb::Snapshot) -> Result<pb::Snapshot> {
    match view.failure.clone() {
        Some(failure) => Err(failure.into()),
        None => Ok(view),
    }
}
