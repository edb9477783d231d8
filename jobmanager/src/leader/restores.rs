//! Handles client requests for restores and restore plans. The core resolves the snapshot and determines why a restore
//! is rejected.

use std::collections::BTreeSet;

use weir_coordination::restore::{Asked, Restoring};
use weir_proto::pb::client::v1 as pb;
use weir_types::ids::JobId;
use weir_types::{Error, Result};

use super::context::Context;
use super::pending::answer;
use crate::access::AccessScope;
use crate::disconnect::{Disconnect, WaitingCalls};
use crate::event::{Answer, Event};
use crate::planning;
use crate::snapshots::roots::Roots;

/// Resolves the snapshot from which a request restores. Returns `None` if the request has no restore.
pub(super) fn restoring(cx: &Context, request: &pb::SubmitRequest) -> Result<Option<(Restoring, Roots)>> {
    let Some(from) = &request.restore_from else { return Ok(None) };
    let asked = Asked {
        from,
        namespace: Some(request.namespace.as_str()).filter(|namespace| !namespace.is_empty()),
        allow_non_restored_state: request.allow_non_restored_state,
    };
    let restoring = cx.state(|state| cx.core().restore(state, asked))?;
    Ok(Some((restoring, cx.roots())))
}

/// Returns the jobs that have ended. A new job can take over their remaining resources in the store.
pub(super) fn ended_jobs(cx: &Context) -> BTreeSet<JobId> {
    cx.state(|state| state.jobs.values().filter(|job| job.state.is_terminal()).map(|job| job.id.clone()).collect())
}

/// Responds with the restore plan without executing it.
pub(super) fn plan_restore(
    cx: &Context,
    request: pb::SubmitRequest,
    reach: AccessScope,
    disconnect: Disconnect,
    to: Answer<pb::PlanRestoreReply>,
) {
    let restoring = match restoring(cx, &request) {
        Ok(Some(restoring)) => restoring,
        Ok(None) => return answer(to, Err(Error::invalid("a restore plan requires a snapshot"))),
        Err(error) => return answer(to, Err(error)),
    };
    let planner = cx.services().planner.clone();
    let store = cx.services().store.clone();
    let node = cx.services().node.clone();
    let ended = ended_jobs(cx);
    let snapshot = restoring.0.record.snapshot.clone();
    cx.work(async move {
        let plan = planning::plan_restore(&planner, &store, &node, (&request, &reach), restoring, &ended);
        let (calls, _) = WaitingCalls::new(disconnect);
        let plan = calls.run(Box::pin(plan)).await;
        let reply = plan.and_then(|plan| {
            let json = serde_json::to_string(&plan);
            let json =
                json.map_err(|error| Error::internal("could not encode a plan").with_detail(error.to_string()))?;
            Ok(pb::PlanRestoreReply { json })
        });
        Event::RestorePlanned { snapshot, planned: reply, to }
    });
}
