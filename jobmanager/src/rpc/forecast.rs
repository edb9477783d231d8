//! Answers whether a sequence of planned changes would meet the quotas.

use std::collections::BTreeMap;

use weir_access::Caller;
use weir_coordination::metadata::{NewStreams, PartitionForecast, PlannedChange, QuotaForecast, State};
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::planned_change::Change;
use weir_types::access::Role;
use weir_types::ids::Parallelism;
use weir_types::quota::{QuotaLevel, or_default};
use weir_types::retention::RetentionPolicy;
use weir_types::{Error, Result};

use crate::cluster::metadata::{Machine, now};
use crate::planning::Planner;

/// The maximum number of changes in one request.
const CHANGES_MAX: usize = 2_000;

/// Resolves the changes of a request, and returns the work of applying them, which needs no lock on the state.
pub(super) async fn prepare(
    planner: &Planner,
    caller: &Caller,
    request: pb::ForecastQuotasRequest,
) -> Result<impl FnOnce() -> Result<()> + use<>> {
    if request.changes.len() > CHANGES_MAX {
        return Err(Error::invalid(format!("a plan can have at most {CHANGES_MAX} changes")));
    }
    let mut partitions = match request.changes.iter().all(|planned| planned.new_streams.is_empty()) {
        true => PartitionForecast::default(),
        false => planner.partition_forecast().await,
    };
    let stream_owner = planner.stream_owner(&request.owner).map(|owner| or_default(owner.to_owned()));
    let (mut forecast, changes) = planner.node().read(|Machine(state)| {
        resolve_changes(state, caller, request).map(|changes| (QuotaForecast::new(state, now()), changes))
    })?;
    Ok(move || {
        changes.into_iter().try_for_each(|(change, streams)| {
            forecast.apply(change)?;
            partitions.create(forecast.quotas(), stream_owner.as_deref(), &streams)
        })
    })
}

fn resolve_changes(
    state: &State,
    caller: &Caller,
    request: pb::ForecastQuotasRequest,
) -> Result<Vec<(PlannedChange, NewStreams)>> {
    let namespace = or_default(request.namespace);
    let owner = or_default(request.owner);
    let id = |job: &pb::planned_change::Job| {
        state.find_job_as(&caller.rights, &job.id, Some(&namespace)).map(|job| job.id.clone())
    };
    let parallelism = |job: &pb::planned_change::Job| job.parallelism.map(Parallelism::new).transpose();
    // An invented limit would reveal the usage of its level.
    let level = |text: &str| caller.check_admin("changing a quota or a policy").and_then(|()| state.find_level(text));
    let resolve = |change| -> Result<PlannedChange> {
        Ok(match change {
            Change::SetQuota(quota) => {
                PlannedChange::SetQuota(level(&quota.level)?, Box::new(quota.limits.unwrap_or_default().into()))
            }
            Change::SetPolicy(policy) => {
                let level = level(&policy.level)?;
                let policy = RetentionPolicy::try_from(policy)?;
                PlannedChange::SetPolicy(level, (policy != RetentionPolicy::default()).then_some(policy))
            }
            Change::Submit(job) => PlannedChange::Submit(
                Box::new(QuotaLevel::of(&namespace, &owner, &job.name)),
                job.slots.min(u32::MAX.into()),
            ),
            Change::Resume(job) => PlannedChange::Resume(id(&job)?, parallelism(&job)?),
            Change::Update(job) => PlannedChange::Update(id(&job)?, parallelism(&job)?),
            Change::Stop(job) => PlannedChange::Stop(id(&job)?),
            Change::Suspend(job) => PlannedChange::Suspend(id(&job)?),
        })
    };
    let changes = request.changes.into_iter().filter_map(|planned| Some((planned.change?, planned.new_streams)));
    let with_streams = |(change, streams): (Change, BTreeMap<String, u32>)| {
        let streams = streams.into_iter().map(|(stream, partitions)| Ok((stream.parse()?, partitions)));
        let mut streams = streams.collect::<Result<NewStreams>>()?;
        // An invented stream would reveal the usage of its namespace.
        streams.retain(|stream, _| caller.rights.has(Role::Developer, stream.scope()));
        Ok((resolve(change)?, streams))
    };
    changes.map(with_streams).collect()
}
