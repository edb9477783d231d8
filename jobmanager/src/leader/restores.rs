//! Restores that clients want, or want to see the plan of; the core says what is known of them, and what keeps them from being possible.

use std::collections::BTreeSet;

use weir_coordination::leader::{Event as Decide, RestoreId, Unprepared};
use weir_coordination::restore::{Asked, Restoring};
use weir_proto::pb::client::v1 as pb;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::{Error, Result};

use super::{Leader, answer};
use crate::access::AccessScope;
use crate::event::{Answer, Event, RefusedRestore};
use crate::planning;
use crate::snapshots::roots::Roots;

impl Leader {
    /// A request's restore with what is known of it; none if it wants none.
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

    /// Jobs that have ended: what they still held in the store is free.
    pub(super) fn ended_jobs(&self) -> BTreeSet<JobId> {
        self.state(|state| {
            state.jobs.values().filter(|job| job.state.is_terminal()).map(|job| job.id.clone()).collect()
        })
    }

    /// Answers with what a restore would do, and does nothing.
    pub(super) fn plan_restore(
        &self,
        request: pb::SubmitRequest,
        reach: AccessScope,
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
            let plan = planning::plan_restore(&planner, &store, &node, (&request, &reach), restoring, &ended).await;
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

    /// A restore is not possible.
    pub(super) fn refuse_restore(&mut self, snapshot: Option<SnapshotId>, why: Unprepared, refused: RefusedRestore) {
        self.restores_refused += 1;
        let restore = RestoreId(self.restores_refused);
        self.refused_restores.insert(restore, refused);
        self.tell(Decide::Unrestorable { restore, snapshot, why });
    }

    pub(super) fn answer_refused_restore(&mut self, restore: RestoreId, error: Error) {
        match self.refused_restores.remove(&restore) {
            Some(RefusedRestore::Plan(to)) => answer(to, Err(error)),
            Some(RefusedRestore::Submission(request, to)) => self.on_planned(request, to, Err(error)),
            None => {}
        }
    }
}
