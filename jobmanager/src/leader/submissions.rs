//! Handles the requests that submit or resume a job, from planning to the response.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use weir_access::Caller;
use weir_coordination::leader::{Event as CoreEvent, RestoreId, Unprepared};
use weir_coordination::metadata::{Command, JobRecord, NewJob, RecoveryPoint, Reply, slots_needed};
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::resume_job_request::Inheritance;
use weir_service::failpoint;
use weir_types::ids::{JobId, RequestId, SnapshotId};
use weir_types::quota::or_default;
use weir_types::spelling::plural;
use weir_types::{Code, Error, Result};

use super::context::Context;
use super::jobs::request_id;
use super::pending::answer;
use super::suspension::successor;
use super::{Then, restores, views};
use crate::access::{self, AccessScope};
use crate::disconnect::{self, Disconnect, WaitingCalls};
use crate::event::{Answer, Event, RefusedRestore, UpdateCaller};
use crate::planning::{self, JobOrder, JobOrigin};
use crate::tables::duplicates;

/// The maximum number of submissions in progress. Each holds a plan, and may wait for the systems that its tables name.
const SUBMISSIONS_MAX: usize = 256;
/// The same limit for one owner.
const OWNER_SUBMISSIONS_MAX: usize = 16;

/// A submission that is being planned or committed.
#[derive(Debug, Default)]
struct Submission {
    owner: String,
    /// The ended job that the new job resumes.
    predecessor: Option<JobId>,
    /// Whether the new job continues only a part of its predecessor, which can then still be resumed.
    is_part: bool,
    resumption: Option<Resumption>,
    /// The namespace and the name of the job, once it has been planned.
    planned_name: Option<(String, String)>,
    /// The channel through which duplicate requests keep the submission alive.
    retries: Option<mpsc::Sender<Disconnect>>,
    /// The response channels of duplicate requests with the same request id.
    waiting: Vec<Answer<pb::SubmitReply>>,
    /// The planner's warnings, which every response includes.
    warnings: Vec<String>,
}

/// The request of a submission that resumes a job. It is repeated if its snapshot turns out to be unusable.
#[derive(Debug)]
struct Resumption {
    request: pb::ResumeJobRequest,
    caller: Arc<Caller>,
    /// The snapshot that is being tried.
    snapshot: Option<String>,
    /// Keeps a repeated submission alive.
    connection: Option<oneshot::Sender<()>>,
}

/// The submissions and restore plans that have no response yet.
#[derive(Default)]
pub(super) struct Submissions {
    planning: BTreeMap<RequestId, Submission>,
    /// The rejected restores for which the core determines the error.
    refused_restores: BTreeMap<RestoreId, RefusedRestore>,
    restores_refused: u64,
}

impl Submissions {
    /// Returns the snapshot from which a submission resumes its predecessor, if newer ones are unusable.
    fn fallback_of(&self, cx: &Context, request: &RequestId) -> Option<RecoveryPoint> {
        let predecessor = self.planning.get(request)?.predecessor.as_ref()?;
        let point = cx.state(|state| state.resume_point(state.jobs.get(predecessor)?).ok()?);
        point.filter(|point| !point.passed_over.is_empty())
    }

    pub(super) fn resume(
        &mut self,
        cx: &Context,
        mut request: pb::ResumeJobRequest,
        client: UpdateCaller,
        to: Answer<pb::SubmitReply>,
    ) {
        let id = match request_id(&request.request_id) {
            Ok(id) => id,
            Err(error) => return answer(to, Err(error)),
        };
        // A retry comes first, because the job's name now refers to its successor.
        if let Some(reply) = cx.answered(&id).filter(|_| !request.plan_only) {
            return answer(to, reply.and_then(|applied| views::submitted_view(cx, applied.job.as_ref())));
        }
        request.request_id = id.to_string();
        let original = request.clone();
        let submission = cx.state(|state| {
            let job = state.find_job(&request.job, request.namespace.as_deref())?;
            let point = state.resume_point(job)?;
            // The successor runs in the owner's name.
            if request.owner != job.owner {
                client.caller.check_admin("resuming the job of another user")?;
            }
            successor(job, point.as_ref(), request)
        });
        match submission {
            Ok((request, origin)) => {
                let scope = AccessScope::new(&cx.services().config.access, client.caller.clone(), &request.namespace);
                if original.plan_only {
                    return match restores::restoring(cx, &request) {
                        Ok(restoring) => {
                            let order = JobOrder {
                                id,
                                request,
                                scope,
                                restoring,
                                ended: restores::ended_jobs(cx),
                                origin,
                                is_plan_only: true,
                            };
                            plan_resume(cx, order, original.skips_quotas, client.disconnect, to);
                        }
                        Err(error) => answer(to, Err(error)),
                    };
                }
                let snapshot = request.restore_from.clone();
                self.submit(cx, request, origin, scope, client.disconnect, to);
                if let Some(submission) = self.planning.get_mut(&id) {
                    submission.resumption.get_or_insert(Resumption {
                        request: original,
                        caller: client.caller,
                        snapshot,
                        connection: None,
                    });
                }
            }
            Err(error) => answer(to, Err(error)),
        }
    }

    /// Returns whether a resume can fall back, now that the catalogue has marked the snapshot that it has tried.
    fn has_older_snapshot(&self, cx: &Context, request: &RequestId) -> bool {
        let tried = self.planning.get(request).and_then(|submission| submission.resumption.as_ref());
        tried.zip(self.fallback_of(cx, request)).is_some_and(|(tried, point)| tried.snapshot != Some(point.name()))
    }

    fn resume_again(&mut self, cx: &Context, id: RequestId, to: Answer<pb::SubmitReply>) {
        let Some(Submission { resumption: Some(resumption), waiting, .. }) = self.planning.remove(&id) else { return };
        // The first try has consumed the signals of the clients, so this one runs even if they have disconnected.
        let (connection, disconnect) = disconnect::signal();
        let client = UpdateCaller { caller: resumption.caller.clone(), disconnect };
        self.resume(cx, resumption.request.clone(), client, to);
        if let Some(again) = self.planning.get_mut(&id).and_then(|submission| submission.resumption.as_mut()) {
            again.connection = Some(connection);
        }
        for duplicate in waiting {
            let client = UpdateCaller { caller: resumption.caller.clone(), disconnect: disconnect::signal().1 };
            self.resume(cx, resumption.request.clone(), client, duplicate);
        }
    }

    pub(super) fn submit(
        &mut self,
        cx: &Context,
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
        if let Some(reply) = cx.answered(&id) {
            return answer(to, reply.and_then(|applied| views::submitted_view(cx, applied.job.as_ref())));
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
        let restore = match restores::restoring(cx, &request) {
            Ok(restore) => restore,
            Err(error) => return answer(to, Err(error)),
        };
        let (calls, retries) = WaitingCalls::new(disconnect);
        let submission = Submission {
            owner: request.owner.clone(),
            predecessor: origin.predecessor().cloned(),
            is_part: matches!(origin, JobOrigin::ChangedJob(.., Inheritance::Part)),
            retries: Some(retries),
            ..Submission::default()
        };
        self.planning.insert(id.clone(), submission);
        let planner = cx.services().planner.clone();
        let ended = restores::ended_jobs(cx);
        let snapshot = restore.as_ref().and_then(|(restore, _)| restore.record.snapshot.clone());
        cx.work(async move {
            let order = JobOrder {
                id: id.clone(),
                request,
                scope: reach,
                restoring: restore,
                ended,
                origin,
                is_plan_only: false,
            };
            let job = planning::new_job(&planner, order);
            match calls.run(Box::pin(job)).await {
                Ok((job, warnings)) => {
                    Event::Planned { request: id, answer: to, planned: Ok((Box::new(job), warnings)) }
                }
                Err(why) => Event::Unrestorable { snapshot, why, refused: RefusedRestore::Submission(id, to) },
            }
        });
    }

    pub(super) fn on_planned(
        &mut self,
        cx: &mut Context,
        request: RequestId,
        to: Answer<pb::SubmitReply>,
        planned: Result<(Box<NewJob>, Vec<String>)>,
    ) {
        match planned.and_then(|planned| self.check_unique_name(cx, &planned.0).map(|()| planned)) {
            Ok((job, mut warnings)) => {
                warnings.extend(cx.state(|state| duplicates::warning(state, &job)));
                warnings.extend(slots_warning(&job, cx.core().scheduler().slots_total()));
                let skipped = self.fallback_of(cx, &request).into_iter().flat_map(|point| point.passed_over);
                warnings
                    .extend(skipped.map(|newer| format!("snapshot {} is skipped: {}", newer.snapshot, newer.reason)));
                let id = job.id.clone();
                let submission = self.planning.entry(request.clone()).or_default();
                submission.warnings.clone_from(&warnings);
                submission.planned_name = Some((or_default(job.namespace.clone()), job.name.clone()));
                let command = match submission.predecessor.clone() {
                    Some(predecessor) if !submission.is_part => Command::ResumeJob { predecessor, job },
                    _ => Command::CreateJob(job),
                };
                cx.commit(command, Then::Submitted(request, id, warnings, to));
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

    /// Rejects a job of `weir apply` whose name is in use, so that concurrent runs cannot start it twice.
    fn check_unique_name(&self, cx: &Context, job: &NewJob) -> Result<()> {
        if !job.graph.options.overrides.contains_key(weir_sql::APPLY_DIGEST) {
            return Ok(());
        }
        let name = (or_default(job.namespace.clone()), job.name.clone());
        let is_active =
            |other: &JobRecord| !other.state.is_terminal() && other.namespace == name.0 && other.name == name.1;
        if self.planning.values().any(|other| other.planned_name.as_ref() == Some(&name))
            || cx.state(|state| state.jobs.values().any(is_active))
        {
            return Err(Error::new(Code::AlreadyExists, format!("a job named {} has already been started", job.name))
                .with_hint("Run `weir apply` again to update that job."));
        }
        Ok(())
    }

    pub(super) fn on_submitted(
        &mut self,
        cx: &mut Context,
        request: &RequestId,
        job: &JobId,
        warnings: Vec<String>,
        reply: Reply,
        to: Answer<pb::SubmitReply>,
    ) {
        let mut result = reply.and_then(|applied| views::submitted_view(cx, applied.job.as_ref()));
        result = result.map(|reply| pb::SubmitReply { warnings, ..reply });
        self.answer_waiting(cx);
        // The log records a reply for a rejected command, but not for one that was too large to propose. Respond to the
        // duplicates of such a request here.
        if let Some(submission) = self.planning.remove(request) {
            result = result.map_err(too_large);
            submission.waiting.into_iter().for_each(|to| answer(to, result.clone()));
        }
        match &result {
            Ok(reply) => {
                tracing::info!(%job, name = reply.name, "job accepted");
                cx.services().authorizer.tell_store();
                failpoint::reach("job.accepted");
            }
            Err(error) => tracing::warn!(%job, code = %error.code, %error, "job refused"),
        }
        answer(to, result);
        cx.dispatch(CoreEvent::Submitted(job.clone()));
    }

    /// Responds to duplicate submissions whose result is in the log. Each gets the reply for its own request id,
    /// because one group can commit several submissions.
    fn answer_waiting(&mut self, cx: &Context) {
        let known: Vec<RequestId> = cx
            .state(|state| self.planning.keys().filter(|request| state.requests.contains(request)).cloned().collect());
        for request in known {
            let Submission { waiting, warnings, .. } = self.planning.remove(&request).unwrap_or_default();
            let Some(reply) = cx.answered(&request) else { continue };
            let result = reply.and_then(|applied| views::submitted_view(cx, applied.job.as_ref()));
            let result = result.map(|reply| pb::SubmitReply { warnings, ..reply });
            for to in waiting {
                answer(to, result.clone());
            }
        }
    }

    pub(super) fn on_restore_planned(
        &mut self,
        cx: &mut Context,
        snapshot: Option<SnapshotId>,
        planned: Result<pb::PlanRestoreReply, Unprepared>,
        to: Answer<pb::PlanRestoreReply>,
    ) {
        match planned {
            Ok(plan) => answer(to, Ok(plan)),
            Err(unprepared) => self.refuse_restore(cx, snapshot, unprepared, RefusedRestore::Plan(to)),
        }
    }

    /// Reports an impossible restore to the core, which determines the error for the client.
    pub(super) fn refuse_restore(
        &mut self,
        cx: &mut Context,
        snapshot: Option<SnapshotId>,
        why: Unprepared,
        refused: RefusedRestore,
    ) {
        self.restores_refused += 1;
        let restore = RestoreId(self.restores_refused);
        self.refused_restores.insert(restore, refused);
        cx.dispatch(CoreEvent::Unrestorable { restore, snapshot, why });
    }

    pub(super) fn answer_refused_restore(&mut self, cx: &mut Context, restore: RestoreId, error: Error) {
        match self.refused_restores.remove(&restore) {
            Some(RefusedRestore::Plan(to)) => answer(to, Err(error)),
            Some(RefusedRestore::Submission(request, to)) => {
                if error.code == Code::Unrestorable && self.has_older_snapshot(cx, &request) {
                    self.resume_again(cx, request, to);
                } else {
                    self.on_planned(cx, request, to, Err(error));
                }
            }
            None => {}
        }
    }
}

/// Checks a resume by the rules of a real one, and responds with its warnings.
fn plan_resume(cx: &Context, order: JobOrder, skips_quotas: bool, disconnect: Disconnect, to: Answer<pb::SubmitReply>) {
    let job_id = order.origin.predecessor().map(ToString::to_string).unwrap_or_default();
    let planner = cx.services().planner.clone();
    cx.work(async move {
        let (calls, _) = WaitingCalls::new(disconnect);
        let reply = match calls.run(Box::pin(planning::new_job(&planner, order))).await {
            Ok((NewJob { name, graph, .. }, warnings)) if skips_quotas => {
                Ok(pb::SubmitReply { job_id, name, warnings, new_streams: planner.new_streams_view(&graph).await })
            }
            Ok((NewJob { namespace, owner, name, graph, .. }, warnings)) => {
                let checked =
                    planner.node().read(|machine| machine.0.check_job_quotas(&namespace, &owner, &name, &graph));
                let checked = checked.and(planner.check_new_streams(&owner, &graph).await);
                checked.map(|()| pb::SubmitReply { job_id, name, warnings, ..pb::SubmitReply::default() })
            }
            Err(Unprepared::Damaged(error) | Unprepared::CutOff(error) | Unprepared::Failed(error)) => Err(error),
        };
        answer(to, reply);
        None
    });
}

/// Returns a warning if a job would wait for slots even if no other job were running.
fn slots_warning(job: &NewJob, slots_total: usize) -> Option<String> {
    let options = &job.graph.options;
    let needed = slots_needed(&job.graph, options.parallelism_min.unwrap_or(options.parallelism));
    // After a change of leaders, no TaskManager may have registered yet.
    (slots_total > 0 && needed > slots_total as u64).then(|| {
        format!(
            "the job needs {}, but the cluster has {slots_total}, so it waits for more TaskManagers",
            plural(needed, "slot")
        )
    })
}

/// Returns the error for a job whose creation command exceeds the log's size limit.
fn too_large(error: Error) -> Error {
    Error::invalid("the job is too large")
        .with_detail(format!("{}: its script, its graph, and every file and partition that it reads", error.message))
        .with_hint("Split its statements or its input across several jobs.")
}
