//! Checks each step of `weir apply --plan` against the quotas, as if the earlier steps had been made.

use std::collections::BTreeMap;

use tokio::sync::Mutex;
use weir_proto::pb::client::v1 as pb;
pub(super) use weir_proto::pb::client::v1::planned_change::Change;
use weir_types::Result;

use super::ApplyRun;
use crate::connect::{self, JobManager};

/// The changes of a plan that would be accepted.
#[derive(Default)]
pub(super) struct Forecast(Mutex<Vec<pb::PlannedChange>>);

/// Adds a change to the run's plan. Does nothing in a real run.
///
/// # Errors
/// The error with which the real run would be rejected.
pub(super) async fn add(run: &ApplyRun<'_>, change: Change) -> Result<()> {
    add_with_streams(run, change, BTreeMap::new()).await
}

/// Like [`add`], for a job that would create streams.
pub(super) async fn add_with_streams(
    run: &ApplyRun<'_>,
    change: Change,
    new_streams: BTreeMap<String, u32>,
) -> Result<()> {
    if !run.args.plan {
        return Ok(());
    }
    extend(run, vec![pb::PlannedChange { change: Some(change), new_streams }]).await
}

/// Checks changes of which a real run must make either all or none, and adds them to a plan.
pub(super) async fn check_all(run: &ApplyRun<'_>, changes: Vec<Change>) -> Result<()> {
    let planned = |change| pb::PlannedChange { change: Some(change), ..pb::PlannedChange::default() };
    extend(run, changes.into_iter().map(planned).collect()).await
}

async fn extend(run: &ApplyRun<'_>, changes: Vec<pb::PlannedChange>) -> Result<()> {
    let mut accepted = run.forecast.0.lock().await;
    let changes = [accepted.clone(), changes].concat();
    let request = pb::ForecastQuotasRequest {
        namespace: run.namespace.clone(),
        owner: run.owner.clone(),
        changes: changes.clone(),
    };
    let forecast = |mut jobmanager: JobManager, request| async move { jobmanager.forecast_quotas(request).await };
    Box::pin(connect::ask(run.global, request, forecast)).await?;
    if run.args.plan {
        *accepted = changes;
    }
    Ok(())
}

/// Names the job of a change, with its new parallelism if that changes.
pub(super) fn job(id: &str, parallelism: Option<u32>) -> pb::planned_change::Job {
    pb::planned_change::Job { id: id.to_owned(), parallelism }
}
