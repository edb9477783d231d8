//! Records snapshot requests from their arrival until they have a catalogue entry.
//!
//! A job takes one snapshot at a time, so a request can time out or outlive its leader before it is reserved.
//!
//! Invariant: each arrival becomes exactly one catalogue entry, through either its reservation or its rejection.

use weir_types::Error;
use weir_types::ids::{Attempt, RequestId};
use weir_types::time::Millis;

use super::{Applied, Reserve, SnapshotEntry, State};
use crate::checkpoint::Trigger;

/// A snapshot request that has not been reserved yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// When the request arrived.
    pub at: Millis,
    /// The request, with the id that its entry gets if it is rejected. It has no attempt and no barrier.
    pub reserve: Reserve,
}

impl State {
    pub(super) fn record_arrival(&mut self, now: Millis, reserve: Reserve) -> Applied {
        if let Some(request) = reserve.request.clone().filter(|request| !self.requests.contains(request)) {
            self.arrivals.entry(request).or_insert(Arrival { at: now, reserve });
        }
        Applied::default()
    }

    pub(super) fn reject_arrival(&mut self, now: Millis, request: RequestId, failure: Error) -> Applied {
        let Some(Arrival { at, reserve }) = self.arrivals.remove(&request) else { return Applied::default() };
        let Some(job) = self.jobs.get(&reserve.job) else { return Applied::default() };
        // The barrier only orders the entry among the job's snapshots.
        let entry =
            SnapshotEntry::queued(at.min(now), self.clock.era, job, Reserve { barrier: job.last_barrier, ..reserve });
        if entry.trigger == Trigger::Scheduled && !job.state.is_terminal() {
            self.retention.scheduled.insert(job.id.clone(), now);
        }
        let id = entry.id.clone();
        self.snapshots.insert(entry);
        self.fail(now, &id, failure);
        let applied = Applied { snapshot: Some(id), ..Applied::default() };
        if !self.requests.contains(&request) {
            self.requests.remember(request, Ok(applied.clone()));
        }
        applied
    }
}

impl SnapshotEntry {
    /// Returns whether the entry records a request that was rejected before it had an attempt and a barrier.
    pub fn is_unreserved(&self) -> bool {
        self.attempt == Attempt(0) && self.origin.is_none()
    }
}
