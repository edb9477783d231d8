//! Sets the quotas and policies that differ from those in the directory. A level that matches needs no admin.

use weir_proto::pb::client::v1 as pb;
use weir_types::Result;
use weir_types::quota::{QuotaDimension, QuotaLevel, QuotaLimits};

use super::ApplyRun;
use super::forecast::{self, Change};
use super::report::{Action, Outcome};
use crate::connect::{self, JobManager};

pub(super) async fn apply_quota(run: &ApplyRun<'_>, level: &QuotaLevel, wanted: QuotaLimits) -> Outcome {
    let mut outcome = Outcome::new("quota", &level.to_string());
    let result = Box::pin(set_quota(run, level, wanted, &mut outcome)).await;
    outcome.ended(result)
}

pub(super) async fn apply_policy(run: &ApplyRun<'_>, level: &QuotaLevel, wanted: &pb::Policy) -> Outcome {
    let mut outcome = Outcome::new("policy", &level.to_string());
    let result = Box::pin(set_policy(run, level.to_string(), wanted, &mut outcome)).await;
    outcome.ended(result)
}

async fn set_quota(run: &ApplyRun<'_>, level: &QuotaLevel, wanted: QuotaLimits, outcome: &mut Outcome) -> Result<()> {
    let request = pb::ListQuotasRequest { level: Some(level.to_string()), ..pb::ListQuotasRequest::default() };
    let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_quotas(request).await };
    let quotas = connect::ask(run.global, request, list).await?.quotas;
    let current = weir_api_json::quotas::limits(quotas.first().and_then(|quota| quota.set));
    let changed: Vec<_> = QuotaDimension::ALL.into_iter().filter(|it| current.get(*it) != wanted.get(*it)).collect();
    if changed.is_empty() {
        outcome.set(Action::Unchanged, "");
        return Ok(());
    }
    let text = |limit: Option<u64>| match limit {
        None => "the default".to_owned(),
        Some(QuotaLimits::UNLIMITED) => "unlimited".to_owned(),
        Some(limit) => limit.to_string(),
    };
    let change =
        |it: &QuotaDimension| format!("{} from {} to {}", it.as_str(), text(current.get(*it)), text(wanted.get(*it)));
    outcome.set(Action::Set, changed.iter().map(change).collect::<Vec<_>>().join(", "));
    let request = pb::SetQuotaRequest {
        request_id: connect::request_id(),
        level: level.to_string(),
        limits: Some(wanted.into()),
        unset: changed.iter().filter(|it| wanted.get(**it).is_none()).map(|it| it.as_str().to_owned()).collect(),
        remove: false,
        dry_run: run.args.plan,
    };
    let set = |mut jobmanager: JobManager, request| async move { jobmanager.set_quota(request).await };
    let exceeded = connect::ask(run.global, request.clone(), set).await?.exceeded;
    forecast::add(run, Change::SetQuota(request)).await?;
    outcome.warnings.extend(exceeded.iter().map(|it| format!("the limit of {} is already exceeded", it.dimension)));
    Ok(())
}

async fn set_policy(run: &ApplyRun<'_>, level: String, wanted: &pb::Policy, outcome: &mut Outcome) -> Result<()> {
    let request = pb::ListPoliciesRequest { level: None, namespace: Some(run.namespace.clone()) };
    let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_policies(request).await };
    let policies = connect::ask(run.global, request, list).await?.policies;
    let current = policies.into_iter().find(|policy| policy.level == level).unwrap_or_default();
    let request_id = connect::request_id();
    let owner = run.owner.clone();
    if rules(&current) == rules(wanted) {
        outcome.set(Action::Unchanged, "");
    } else if *wanted == pb::Policy::default() {
        outcome.set(Action::Remove, "");
        forecast::add(run, Change::SetPolicy(pb::SetPolicyRequest { level: level.clone(), ..Default::default() }))
            .await?;
        if !run.args.plan {
            let remove = |mut jobmanager: JobManager, request| async move { jobmanager.remove_policy(request).await };
            connect::ask(run.global, pb::RemovePolicyRequest { request_id, level, owner }, remove).await?;
        }
    } else {
        outcome.set(Action::Set, "");
        let request = pb::SetPolicyRequest { request_id, level, owner, dry_run: run.args.plan, ..rules(wanted) };
        let set = |mut jobmanager: JobManager, request| async move { jobmanager.set_policy(request).await };
        let deleted = connect::ask(run.global, request.clone(), set).await?.would_delete;
        forecast::add(run, Change::SetPolicy(request)).await?;
        outcome.warnings.extend(deleted.iter().map(|savepoint| format!("savepoint {} would be deleted", savepoint.id)));
    }
    Ok(())
}

/// Returns a request that has only the rules of a policy.
fn rules(policy: &pb::Policy) -> pb::SetPolicyRequest {
    let pb::Policy { keep_last, keep_for_ms, keep_labels, every_ms, cron, .. } = policy.clone();
    pb::SetPolicyRequest { keep_last, keep_for_ms, keep_labels, every_ms, cron, ..pb::SetPolicyRequest::default() }
}
