//! Handles client requests for restores and restore plans. The core resolves the snapshot and determines why a restore
//! is rejected.

use std::collections::BTreeSet;

use weir_coordination::leader::{Event as Decide, RestoreId, Unprepared};
use weir_coordination::restore::{Asked, Restoring};
use weir_proto::pb::client::v1 as pb;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::{Code, Error, Result};

use super::{Leader, answer};
use crate::access::AccessScope;
use crate::disconnect::{Disconnect, WaitingCalls};
use crate::event::{Answer, Event, RefusedRestore};
use crate::planning;
use crate::snapshots::roots::Roots;

impl Leader {
    /// Resolves the snapshot from which a request restores. Returns `None` if the request has no restore.
    pub(super) fn restoring(&self, request: &pb::SubmitRequest) -> Result<Option<(Restoring, Roots)>> {
        let Some(from) = &request.restore_from else { return Ok(None) };
        let asked = Asked {
            from,
            namespace: Some(request.namespace.as_str()).filter(|namespace| !namespace.is_empty()),
            allow_non_restored_state: request.allow_non_restored_state,
        };
        let restoring = self.state(|state| self.core.restore(state, asked))?;
        Ok(Some((restoring, self.roots())))
    }

    /// Returns the jobs that have ended. A new job can take over their remaining resources in the store.
    pub(super) fn ended_jobs(&self) -> BTreeSet<JobId> {
        self.state(|state| {
            state.jobs.values().filter(|job| job.state.is_terminal()).map(|job| job.id.clone()).collect()
        })
    }

    /// Responds with the restore plan without executing it.
    pub(super) fn plan_restore(
        &self,
        request: pb::SubmitRequest,
        reach: AccessScope,
        disconnect: Disconnect,
        to: Answer<pb::PlanRestoreReply>,
    ) {
        let restoring = match self.restoring(&request) {
            Ok(Some(restoring)) => restoring,
            Ok(None) => return answer(to, Err(Error::invalid("a restore plan requires a snapshot"))),
            Err(error) => return answer(to, Err(error)),
        };
        let planner = self.planner.clone();
        let store = self.store.clone();
        let node = self.node.clone();
        let ended = self.ended_jobs();
        let snapshot = restoring.0.record.snapshot.clone();
        self.work(async move {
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

    pub(super) fn on_restore_planned(
        &mut self,
        snapshot: Option<SnapshotId>,
        planned: Result<pb::PlanRestoreReply, Unprepared>,
        to: Answer<pb::PlanRestoreReply>,
    ) {
        match planned {
            Ok(plan) => answer(to, Ok(plan)),
            Err(unprepared) => self.refuse_restore(snapshot, unprepared, RefusedRestore::Plan(to)),
        }
    }

    /// Reports an impossible restore to the core, which determines the error for the client.
    pub(super) fn refuse_restore(&mut self, snapshot: Option<SnapshotId>, why: Unprepared, refused: RefusedRestore) {
        self.restores_refused += 1;
        let restore = RestoreId(self.restores_refused);
        self.refused_restores.insert(restore, refused);
        self.tell(Decide::Unrestorable { restore, snapshot, why });
    }

    pub(super) fn answer_refused_restore(&mut self, restore: RestoreId, error: Error) {
        match self.refused_restores.remove(&restore) {
            Some(RefusedRestore::Plan(to)) => answer(to, Err(error)),
            Some(RefusedRestore::Submission(request, to)) => {
                let fallback = self.fallback_of(&request).filter(|_| error.code == Code::Unrestorable);
                let error = match fallback {
                    Some(point) => {
                        error.with_hint(format!("Run `weir resume` again to continue from {}.", point.name()))
                    }
                    None => error,
                };
                self.on_planned(request, to, Err(error));
            }
            None => {}
        }
    }
}
