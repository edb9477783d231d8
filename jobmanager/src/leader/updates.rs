//! Handles the requests that plan, start, describe and cancel the update of a job.

use weir_coordination::leader::Event as CoreEvent;
use weir_coordination::metadata::{
    Command, Deleter, JobRecord, QuotaForecast, Reply, State, UpdateChange, UpdateState,
};
use weir_coordination::update::{output_history, progress};
use weir_metadata_proto::client as to_client;
use weir_proto::pb::client::v1 as pb;
use weir_service::failpoint;
use weir_types::ids::JobId;
use weir_types::{Code, Error, Result};

use super::context::Context;
use super::jobs::request_id;
use super::pending::answer;
use super::{Then, jobs, suspension};
use crate::access::AccessScope;
use crate::cluster::metadata::now;
use crate::disconnect::WaitingCalls;
use crate::event::{Answer, Event, UpdateCaller};
use crate::planning::updates::{UpdateOrder, commit_warning, cut_notices, partial_warnings};

pub(super) fn update(cx: &mut Context, request: pb::UpdateJobRequest, caller: UpdateCaller, to: Answer<pb::JobUpdate>) {
    let plan_only = request.plan_only;
    if !plan_only && let Some(reply) = request_id(&request.request_id).ok().and_then(|id| cx.answered(&id)) {
        let reused = || Error::invalid("the request id was already used for a different request");
        return answer(to, reply.and_then(|applied| update_view(cx, &applied.job.ok_or_else(reused)?)));
    }
    let order = match update_order(cx, request, &caller) {
        Ok(order) => order,
        Err(error) => return answer(to, Err(error)),
    };
    let checks_quotas = plan_only && !order.request.skips_quotas && !order.has_ended;
    let has_ended = order.has_ended;
    let planner = cx.services().planner.clone();
    let owner = order.request.owner.clone();
    cx.work(async move {
        let (calls, _) = WaitingCalls::new(caller.disconnect);
        let planned = calls.run(Box::pin(planner.plan_update(order))).await.and_then(|(update, warnings)| {
            if checks_quotas {
                planner.node().read(|machine| QuotaForecast::new(&machine.0, now())).apply_update(update.clone())?;
            }
            Ok((update, warnings))
        });
        let (new_streams, keeps_results) = match &planned {
            Ok((update, _)) if plan_only && !checks_quotas => (
                planner.new_streams_view(&update.plan.new.graph).await,
                planner.keeps_results(&owner, &update.plan).await,
            ),
            _ => Default::default(),
        };
        let view = match planned {
            Ok((update, warnings)) if !plan_only => {
                return Some(Event::UpdatePlanned { update: Box::new(update), warnings, to });
            }
            planned => planned.map(|(update, warnings)| pb::JobUpdate {
                job_id: update.job.to_string(),
                number: update.number,
                state: "PLANNED".to_owned(),
                steps: update.steps.iter().map(to_client::update_step).collect(),
                can_hold_input: has_ended && update.plan.obstacle_to_held_input(update.number).is_none(),
                warnings,
                new_streams,
                keeps_results,
                ..pb::JobUpdate::default()
            }),
        };
        answer(to, view);
        None
    });
}

fn update_order(cx: &mut Context, request: pb::UpdateJobRequest, caller: &UpdateCaller) -> Result<UpdateOrder> {
    let id = jobs::requested_job(
        cx,
        &pb::JobRequest { job: request.job.clone(), namespace: request.namespace.clone(), ..pb::JobRequest::default() },
    )?;
    let job = cx.state(|state| state.job(&id).cloned())?;
    let has_ended = request.resumes && request.plan_only && job.state.is_terminal();
    let job = if has_ended { suspension::as_resumed(job)? } else { job };
    let number = job.next_update()?;
    if !request.plan_only {
        cx.state(|state| state.check_not_undoing(&job))?;
    }
    Ok(UpdateOrder {
        id: request_id(&request.request_id)?,
        number,
        has_ended,
        scope: AccessScope::new(&cx.services().config.access, caller.caller.clone(), &job.namespace),
        caller: caller.caller.clone(),
        slots: cx.core().scheduler().slots_within_reach(&id),
        stored_rows: cx.core().stored_rows(&id),
        time_index: cx.state(|state| cx.core().time_index(&id).with_retained(state, &job)),
        output_error: commit_failure(cx, &id),
        job,
        request,
    })
}

fn commit_failure(cx: &Context, job: &JobId) -> Option<Error> {
    cx.core().output_error(job).map(|error| error.clone().without_record_data())
}

pub(super) fn cancel_update(cx: &mut Context, wanted: &pb::JobRequest, to: Answer<pb::JobUpdate>) {
    match jobs::requested_job(cx, wanted).and_then(|job| Ok((update_view(cx, &job)?, job))) {
        Ok((view, job)) if view.state != UpdateState::Cancelled.as_str() => {
            let unforced =
                |state: &State| state.jobs.get(&job).filter(|_| !wanted.force).map(|job| state.check_reversible(job));
            if let Some(Err(error)) = cx.state(unforced) {
                return answer(to, Err(error));
            }
            let command = Command::ChangeUpdate { job: job.clone(), number: view.number, change: UpdateChange::Cancel };
            cx.commit(command, Then::Update(job, Vec::new(), to));
        }
        found => answer(to, found.map(|(view, _)| view)),
    }
}

pub(super) fn on_update_committed(
    cx: &mut Context,
    job: &JobId,
    warnings: Vec<String>,
    reply: Reply,
    to: Answer<pb::JobUpdate>,
) {
    let view = reply.and_then(|_| update_view(cx, job));
    if view.as_ref().is_ok_and(|view| view.state == UpdateState::Saving.as_str()) {
        failpoint::reach("update.begun");
    }
    answer(to, view.map(|view| pb::JobUpdate { warnings, ..view }));
    cx.dispatch(CoreEvent::UpdateRequested(job.clone()));
}

pub(super) fn versions_view(cx: &Context, job: &JobId) -> Result<pb::ListJobVersionsReply> {
    cx.state(|state| {
        let record = state.job(job)?;
        let past = record.versions.history.past.iter().rev().cloned();
        let partial = partial_warnings(&record.graph, &output_history(state, record));
        let warnings = Vec::from_iter(lost_savepoint_warning(state, record));
        let current = pb::JobVersion { partial, warnings, ..record.current_version().into() };
        let versions = std::iter::once(current).chain(past.map(Into::into)).collect();
        Ok(pb::ListJobVersionsReply { versions })
    })
}

pub(super) fn update_view(cx: &Context, job: &JobId) -> Result<pb::JobUpdate> {
    cx.state(|state| {
        let record = state.job(job)?;
        let update = record
            .update
            .as_ref()
            .ok_or_else(|| Error::new(Code::FailedPrecondition, format!("job {job} has never been updated")))?;
        let savepoint = update.savepoint.as_ref().and_then(|savepoint| state.snapshots.get(savepoint));
        let (records_read, records_total) = progress(state, record);
        let undo =
            record.pending_undo().and_then(|pending| pending.plan.undo()).filter(|_| !record.state.is_terminal());
        let mut warnings = partial_warnings(&record.graph, undo.map_or(&update.history.output, |undo| &undo.output));
        if undo.is_some_and(|undo| !undo.corrections.is_empty()) {
            warnings.push(
                "the old version is restoring its upsert tables, which are exact again at its next checkpoint"
                    .to_owned(),
            );
        }
        warnings.extend(cut_notices(&record.graph));
        warnings.extend(lost_savepoint_warning(state, record));
        warnings.extend(commit_failure(cx, job).filter(|_| record.awaits_switch()).as_ref().map(commit_warning));
        Ok(pb::JobUpdate {
            job_id: job.to_string(),
            number: update.number,
            state: update.state.as_str().to_owned(),
            savepoint: savepoint.map(|entry| entry.id.to_string()),
            savepoint_expires_at_ms: savepoint.and_then(|entry| state.savepoint_expiry(now(), entry)).map(|at| at.0),
            steps: update.steps.iter().map(to_client::update_step).collect(),
            records_read,
            records_total,
            failure: update.failure.as_ref().map(Into::into),
            warnings,
            ..pb::JobUpdate::default()
        })
    })
}

/// Returns a warning if the savepoint from which a rollback could continue the previous version is gone.
fn lost_savepoint_warning(state: &State, job: &JobRecord) -> Option<String> {
    let previous = job.update.as_ref()?.history.output.previous.as_ref()?;
    let id = previous.savepoint.as_ref().filter(|_| previous.successor == job.versions.history.current.number)?;
    let deletion = match state.snapshots.get(id) {
        Some(entry) => Some(entry.deletion.as_ref()?),
        None => state.retention.deleted.iter().rfind(|record| record.snapshot == *id).map(|record| &record.deletion),
    };
    let fate = match deletion.map(|deletion| &deletion.by) {
        Some(Deleter::Eviction(other)) => format!("was evicted to fit savepoint {other} within a quota"),
        Some(Deleter::System) => "has expired".to_owned(),
        Some(Deleter::User(_) | Deleter::Policy(_)) | None => "has been deleted".to_owned(),
    };
    Some(format!(
        "savepoint {id} of the previous version {fate}, so a rollback that rebuilds state needs all past input, or --from-now"
    ))
}
