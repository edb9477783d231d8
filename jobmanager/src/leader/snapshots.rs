//! Responds to clients that have requested, cancelled or deleted a snapshot.

use weir_coordination::checkpoint::Event as Step;
use weir_coordination::leader::Event as Decide;
use weir_coordination::metadata::Applied;
use weir_proto::pb::client::v1 as pb;
use weir_types::ids::{RequestId, SnapshotId};
use weir_types::snapshot::SnapshotState;
use weir_types::{Code, Error, Result};

use super::{Leader, answer};
use crate::access::idempotency;

impl Leader {
    pub(super) fn answer_request(&mut self, request: &RequestId, result: Result<SnapshotId>) {
        let waiters = self.waiters.remove(request).unwrap_or_default();
        let error = match result {
            Ok(snapshot) => return waiters.into_iter().for_each(|waiter| self.answer_completed(&snapshot, waiter)),
            Err(error) => self.naming_evicted(request, error),
        };
        if waiters.iter().any(|waiter| !waiter.is_closed()) {
            self.commits.tell(request);
        }
        for waiter in waiters {
            answer(waiter, Err(error.clone()));
        }
    }

    /// Responds to retried requests for a snapshot that a previous leader left in flight, once the snapshot has ended.
    pub(super) fn answer_inherited_snapshot(&mut self, snapshot: &SnapshotId) {
        let under_way = |state| matches!(state, SnapshotState::Queued | SnapshotState::InProgress);
        if self.entry(snapshot).is_none_or(|entry| under_way(entry.state)) {
            return;
        }
        let of = |request: &&RequestId| {
            self.answered(request).is_some_and(|reply| reply.is_ok_and(|of| of.snapshot.as_ref() == Some(snapshot)))
        };
        let requests: Vec<RequestId> = self.waiters.keys().filter(of).cloned().collect();
        let failure = self.entry(snapshot).and_then(|entry| entry.failure);
        for request in requests {
            let result = failure.clone().map_or_else(|| Ok(snapshot.clone()), Err);
            self.answer_request(&request, result);
        }
    }

    /// Cancels a queued or in-progress snapshot at a user's request.
    pub(super) fn cancel_snapshot(&mut self, wanted: &pb::SnapshotRequest) -> Result<pb::Snapshot> {
        let snapshot = &wanted.snapshot;
        let namespace = wanted.namespace.as_deref();
        let entry = match self.state(|state| state.find_snapshot(snapshot, namespace).cloned()) {
            Ok(entry) => entry,
            Err(_) if self.cancel_examination(snapshot) => {
                return Ok(pb::Snapshot { directory: snapshot.clone(), savepoint: true, ..pb::Snapshot::default() });
            }
            Err(error) => return Err(error),
        };
        let over = |why: &str| Error::new(Code::FailedPrecondition, format!("snapshot {} {why}", entry.id));
        if !matches!(entry.state, SnapshotState::Queued | SnapshotState::InProgress) {
            return Err(over(&format!("is already {}", entry.state)));
        }
        let can = self.core.snapshots_of(&entry.job).is_some_and(|of| of.can_cancel(&entry.id));
        if !can && entry.origin.is_some() {
            // The import is already ending. Succeed, so that a repeated request gets the same response.
            return self.snapshot_view(&entry.id);
        }
        if !can {
            return Err(
                over("is already ending").with_hint("Wait for it to end: `weir snapshots list` shows its state.")
            );
        }
        tracing::info!(job = %entry.job, snapshot = %entry.id, step = "cancelled", "cancelled by a user");
        self.tell(Decide::Step(entry.job.clone(), Step::Cancelled(entry.id.clone())));
        self.snapshot_view(&entry.id)
    }

    /// Returns the progress of a snapshot request.
    pub(super) fn request_view(&self, request: &str) -> Result<pb::SnapshotProgress> {
        let key = RequestId::new(request)?;
        let id = self.state(|state| idempotency::find(state, self.waiters.keys(), key));
        let waiting = self.core.jobs().find_map(|(_, snapshots)| {
            let before = snapshots.waiting().position(|wants| wants.id == id)?;
            // The snapshot in flight is ahead of all waiting requests.
            let ahead = before + usize::from(snapshots.in_flight().is_some());
            Some(pb::SnapshotProgress { ahead: ahead as u32, job_starts: !snapshots.runs(), snapshot: None })
        });
        if let Some(waiting) = waiting {
            return Ok(waiting);
        }
        match self.answered(&id) {
            Some(Ok(Applied { snapshot: Some(snapshot), .. })) => {
                let view = self.snapshot_view(&snapshot)?;
                let ahead = view.queue_position.saturating_sub(1);
                Ok(pb::SnapshotProgress { ahead, snapshot: Some(view), job_starts: false })
            }
            Some(Err(error)) => Err(error),
            _ if self.waiters.contains_key(&id) => Ok(pb::SnapshotProgress::default()),
            _ => Err(Error::not_found(format!("no request {id} is known"))),
        }
    }

    /// Responds to the clients that requested the snapshot's deletion.
    pub(super) fn answer_deletion(&mut self, snapshot: &SnapshotId) {
        for (to, reply) in self.deletions.remove(snapshot).unwrap_or_default() {
            answer(to, Ok(reply));
        }
    }
}
