//! Monitors the input that external systems retain for snapshots, and manages replication slots.
//!
//! The leader checks each job's snapshots and each slot in a separate background task, so an unreachable server delays
//! neither the other checks nor a client. The results are observations and are not replicated: a server can come back, and
//! a restore can use other table options. The stream store reports its own losses, see [`crate::snapshots::pins`].

pub(crate) mod history;
pub(crate) mod slot_usage;
pub(crate) mod slots;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};
use weir_connector_control::SlotStatus;
use weir_coordination::metadata::State;
use weir_replication::Node;
use weir_store_client::StoreClient;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::input::ReplicationSlotId;
use weir_types::{Error, Result};

use crate::cluster::metadata::Machine;
use crate::event::Event;
use slots::SlotLocks;

/// How long a check waits for a server.
const SERVER_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval at which the metadata is searched for checks that are due.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The factor by which checks are less frequent after a failure, and for snapshots that hold back no log.
const SLOW_FACTOR: u32 = 6;

/// The subject of a check.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Snapshots(JobId),
    Slot(ReplicationSlotId),
}

/// The schedule of one subject.
struct Schedule {
    /// The ids of the jobs and snapshots that the latest check covered. A change makes the next check due.
    covered: BTreeSet<String>,
    /// The time of the next check, or `None` while one is running.
    due: Option<Instant>,
}

/// The results of the latest checks.
#[derive(Default)]
struct Observations {
    snapshots: BTreeMap<SnapshotId, Vec<history::InputCheck>>,
    slots: BTreeMap<ReplicationSlotId, Result<SlotStatus>>,
}

/// Runs the checks during one term as leader. Clones share the results.
#[derive(Clone)]
pub(crate) struct InputMonitor {
    node: Node<Machine>,
    store: StoreClient,
    events: mpsc::Sender<Event>,
    locks: SlotLocks,
    observations: Arc<Mutex<Observations>>,
}

impl InputMonitor {
    pub(crate) fn new(node: Node<Machine>, store: StoreClient, events: mpsc::Sender<Event>, locks: SlotLocks) -> Self {
        Self { node, store, events, locks, observations: Arc::default() }
    }

    /// Repeats the checks. Never returns, so the caller must cancel it when leadership ends.
    pub(crate) async fn run(self, interval: Duration) {
        let mut schedules: BTreeMap<Subject, Schedule> = BTreeMap::new();
        let mut running = FuturesUnordered::new();
        let mut scans = tokio::time::interval(interval.min(SCAN_INTERVAL));
        scans.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = scans.tick() => {}
                Some((subject, due)) = running.next() => {
                    schedules.entry(subject).and_modify(|schedule| schedule.due = Some(due));
                    continue;
                }
            }
            let subjects = self.node.read(|machine| self.scan(&machine.0));
            schedules.retain(|subject, schedule| schedule.due.is_none() || subjects.contains_key(subject));
            for (subject, covered) in subjects {
                let is_due =
                    |last: &Schedule| last.due.is_some_and(|due| due <= Instant::now() || last.covered != covered);
                if schedules.get(&subject).is_none_or(is_due) {
                    schedules.insert(subject.clone(), Schedule { covered, due: None });
                    running.push(self.check(subject, interval));
                }
            }
        }
    }

    /// Returns the current subjects with the ids that they cover, and discards the observations of all others.
    fn scan(&self, state: &State) -> BTreeMap<Subject, BTreeSet<String>> {
        let mut subjects = BTreeMap::new();
        for job in state
            .jobs
            .values()
            .filter(|job| !history::external_sources(&self.store, &job.graph, &job.sources).is_empty())
        {
            let snapshots = history::monitored_snapshots(state, job);
            if !snapshots.is_empty() {
                subjects.insert(
                    Subject::Snapshots(job.id.clone()),
                    snapshots.iter().map(|entry| entry.id.to_string()).collect(),
                );
            }
        }
        let slots = slot_usage::collect(&self.store, state);
        for (slot, usage) in &slots {
            subjects.insert(
                Subject::Slot(slot.clone()),
                usage.positions.iter().filter_map(|position| position.user.lasting_id()).collect(),
            );
        }
        let mut observations = self.observations();
        observations.slots.retain(|slot, _| slots.contains_key(slot));
        observations.snapshots.retain(|id, _| state.snapshots.get(id).is_some_and(history::holds_input));
        subjects
    }

    /// Checks a subject, and returns it with the time of its next check.
    async fn check(&self, subject: Subject, interval: Duration) -> (Subject, Instant) {
        let is_frequent = match &subject {
            Subject::Snapshots(job) => self.check_job(job).await,
            Subject::Slot(slot) => self.check_slot(slot).await,
        };
        (subject, Instant::now() + if is_frequent { interval } else { interval * SLOW_FACTOR })
    }

    /// Locks the observations. The replicated state must not be locked while the guard exists, unless it already was.
    fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Fails a call to an external server that exceeds [`SERVER_TIMEOUT`].
async fn with_timeout<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(SERVER_TIMEOUT, call).await.unwrap_or_else(|_| {
        Err(Error::unavailable(format!("the server did not respond within {} s", SERVER_TIMEOUT.as_secs())))
    })
}
