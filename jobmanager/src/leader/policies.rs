//! Handles client requests to set, remove and list retention policies.

use weir_coordination::leader::Event as CoreEvent;
use weir_coordination::metadata::{Command, PolicyRecord, Reply};
use weir_metadata_proto::client as to_client;
use weir_proto::pb::client::v1 as pb;
use weir_types::ids::{NAME_BYTES_MAX, RequestId, check_length};
use weir_types::quota::QuotaLevel;
use weir_types::retention::RetentionPolicy;
use weir_types::{Error, Result};

use super::context::Context;
use super::jobs::request_id;
use super::pending::answer;
use super::{Then, views};
use crate::cluster::metadata::now;
use crate::event::Answer;
use crate::schedule;

pub(super) fn set_policy(cx: &mut Context, request: pb::SetPolicyRequest, to: Answer<pb::Policy>) {
    if request.dry_run {
        return answer(to, try_policy(cx, request));
    }
    let checked = || -> Result<(RequestId, QuotaLevel, String, RetentionPolicy)> {
        let level = cx.state(|state| state.find_level(&request.level))?;
        if let QuotaLevel::Job { name, .. } = &level {
            check_length("job name", name, NAME_BYTES_MAX)?;
        }
        let id = request_id(&request.request_id)?;
        let by = request.owner.clone();
        let policy = checked_policy(request)?;
        reject_concurrent_change(cx, &id, &level)?;
        Ok((id, level, by, policy))
    };
    match checked() {
        Ok((id, level, by, policy)) => {
            let request = Some(id.clone());
            let policy = Some(policy);
            let command = Command::SetPolicy { level: level.clone(), request, policy, by };
            cx.commit(command, Then::PolicySet(id, level, to));
        }
        Err(error) => answer(to, Err(error)),
    }
}

/// Performs a dry run: returns the policy and the savepoints that it would delete immediately.
fn try_policy(cx: &Context, request: pb::SetPolicyRequest) -> Result<pb::Policy> {
    let level = cx.state(|state| state.find_level(&request.level))?;
    let set_by = request.owner.clone();
    let policy = checked_policy(request)?;
    Ok(cx.state(|state| {
        let would_delete = state.would_delete(now(), &level, policy.clone());
        let would_delete = would_delete.into_iter().map(|entry| views::view(cx, state, entry)).collect();
        let view = to_client::policy(&level, &PolicyRecord { policy, set_at: now(), set_by });
        pb::Policy { would_delete, ..view }
    }))
}

pub(super) fn on_policy_set(cx: &mut Context, level: &QuotaLevel, reply: Reply, to: Answer<pb::Policy>) {
    let result = reply.and_then(|_| policy_view(cx, level));
    if let Ok(policy) = &result {
        tracing::info!(%level, by = policy.set_by, "retention policy set");
    }
    answer(to, result);
    cx.dispatch(CoreEvent::PoliciesChanged);
}

pub(super) fn remove_policy(cx: &mut Context, request: pb::RemovePolicyRequest, to: Answer<pb::Policy>) {
    let found = request_id(&request.request_id)
        .and_then(|id| cx.state(|state| state.find_level(&request.level)).map(|level| (id, level)))
        .and_then(|(id, level)| reject_concurrent_change(cx, &id, &level).map(|()| (id, level)))
        .and_then(|(id, level)| removable(cx, &id, &level).map(|policy| (id, level, policy)));
    match found {
        Ok((id, level, policy)) => {
            tracing::info!(%level, by = request.owner, "removing a retention policy");
            let (request, by) = (Some(id.clone()), request.owner);
            let command = Command::SetPolicy { level: level.clone(), request, policy: None, by };
            cx.commit(command, Then::PolicyRemoved(id, level, Box::new(policy), to));
        }
        Err(error) => answer(to, Err(error)),
    }
}

/// Returns the policy to remove. For a retry, the removal may be in flight or already committed. In the latter
/// case, only the level is returned.
fn removable(cx: &Context, id: &RequestId, level: &QuotaLevel) -> Result<pb::Policy> {
    let first_try = cx.open_commits().find_map(|then| match then {
        Then::PolicyRemoved(by, _, policy, _) if by == id => Some(pb::Policy::clone(policy)),
        _ => None,
    });
    if let Some(policy) = first_try {
        return Ok(policy);
    }
    match cx.answered(id) {
        Some(Ok(_)) => Ok(pb::Policy { level: level.to_string(), ..pb::Policy::default() }),
        _ => policy_view(cx, level),
    }
}

/// Rejects a change while another change to the same policy is being committed, because both responses would show
/// the result of the later one. A retry of the same request is allowed.
fn reject_concurrent_change(cx: &Context, id: &RequestId, level: &QuotaLevel) -> Result<()> {
    let changes = |then: &Then| match then {
        Then::PolicySet(by, other, _) | Then::PolicyRemoved(by, other, ..) => other == level && by != id,
        _ => false,
    };
    if cx.open_commits().any(changes) {
        let error = Error::unavailable(format!("the policy of {level} is being changed by another request"));
        return Err(error.with_hint("Try again in a moment."));
    }
    Ok(())
}

fn policy_view(cx: &Context, level: &QuotaLevel) -> Result<pb::Policy> {
    cx.state(|state| {
        let record = state.retention.policies.get(level).ok_or_else(|| {
            Error::not_found(format!("there is no policy for {level}"))
                .with_hint("`weir policy list` shows all policies.")
        })?;
        let mut view = to_client::policy(level, record);
        for job in state.jobs.values().filter(|job| !job.state.is_terminal()) {
            let governs = state.policy_of(&job.namespace, &job.name).is_some_and(|(found, _)| found == level);
            if let Some((record, since)) = state.scheduled_since(job, now()).filter(|_| governs)
                && let Some(schedule) = &record.policy.schedule
            {
                view.scheduled.push(pb::ScheduledSavepoint {
                    job: job.id.to_string(),
                    job_name: job.name.clone(),
                    last_ms: state.retention.scheduled.get(&job.id).map_or(0, |at| at.0),
                    next_ms: schedule::next_after(schedule, since)?.0,
                });
            }
        }
        Ok(view)
    })
}

pub(super) fn policies_view(cx: &Context, request: &pb::ListPoliciesRequest) -> Result<pb::ListPoliciesReply> {
    let levels: Vec<QuotaLevel> = match &request.level {
        Some(level) => vec![cx.state(|state| state.find_level(level))?],
        None => {
            let namespace = request.namespace.as_deref();
            let lies_there = |level: &&QuotaLevel| namespace.is_none_or(|of| level.namespace() == Some(of));
            cx.state(|state| state.retention.policies.keys().filter(lies_there).cloned().collect())
        }
    };
    let policies = levels.iter().map(|level| policy_view(cx, level)).collect::<Result<_>>()?;
    Ok(pb::ListPoliciesReply { policies })
}

fn checked_policy(request: pb::SetPolicyRequest) -> Result<RetentionPolicy> {
    let policy = RetentionPolicy::try_from(request)?;
    policy.check()?;
    policy.schedule.as_ref().map_or(Ok(()), |schedule| schedule::check(schedule, now()))?;
    Ok(policy)
}
