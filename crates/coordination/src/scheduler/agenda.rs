//! The scheduler's index across all jobs: the occupied slots, the jobs that wait for slots, and the jobs that are due.
//!
//! The index is updated one job at a time, so handling an event does not scan all jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_types::ids::{JobId, TaskManagerId};
use weir_types::time::Millis;

use super::execution::Execution;
use super::{Config, Occupied};
use crate::deadlines::Deadlines;

/// The scheduler's index of slots, deadlines and waiting jobs.
#[derive(Debug, Default)]
pub(super) struct Agenda {
    noted: BTreeMap<JobId, Noted>,
    pub(super) occupied: Occupied,
    pub(super) deadlines: Deadlines<JobId>,
    /// The jobs that can be deployed as soon as slots are available, in submission order.
    pub(super) ready: BTreeSet<(u64, JobId)>,
    /// Jobs that are to be deployed, now or later.
    pub(super) waiting: BTreeSet<JobId>,
    /// The jobs that are not at their target parallelism, in submission order.
    pub(super) lacking: BTreeSet<(u64, JobId)>,
    /// Whether slots have been freed that have not yet been offered to any job.
    pub(super) has_new_slots: bool,
}

/// The values last indexed for a job.
#[derive(Debug)]
struct Noted {
    order: u64,
    slots: Arc<BTreeSet<(TaskManagerId, u32)>>,
}

impl Agenda {
    /// Updates the index for one job, or removes the job if `execution` is `None`.
    pub(super) fn note(&mut self, now: Millis, config: Config, job: &JobId, execution: Option<&Execution>) {
        let before = self.noted.remove(job);
        let slots = execution.map(Execution::shared_slots).unwrap_or_default();
        let held = before.as_ref().map(|noted| &noted.slots);
        if held.is_none_or(|held| !Arc::ptr_eq(held, &slots)) {
            for (on, slot) in slots.iter() {
                self.occupied.take(on, *slot);
            }
            for (on, slot) in held.into_iter().flat_map(|held| held.iter()) {
                self.occupied.release(on, *slot);
                self.has_new_slots |= !slots.contains(&(on.clone(), *slot));
            }
        }
        self.deadlines.set(job, execution.and_then(|execution| execution.next_deadline(config)));
        let order = execution.map(Execution::order).or(before.map(|noted| noted.order)).unwrap_or_default();
        let is = |what: fn(&Execution) -> bool| execution.is_some_and(what);
        let place = (order, job.clone());
        // A job that ends while it waits gives up its claim on free slots.
        self.has_new_slots |= self.waiting.contains(job) && !is(Execution::waits_to_be_deployed);
        set(&mut self.waiting, job.clone(), is(Execution::waits_to_be_deployed));
        set(&mut self.lacking, place.clone(), is(|execution| !execution.is_as_wanted()));
        set(&mut self.ready, place, execution.is_some_and(|execution| execution.ready(now)));
        if execution.is_some() {
            self.noted.insert(job.clone(), Noted { order, slots });
        }
    }
}

fn set<K: Ord>(of: &mut BTreeSet<K>, key: K, is_in: bool) {
    if is_in {
        of.insert(key);
    } else {
        of.remove(&key);
    }
}
