//! Monitors the input that external systems retain for snapshots.
//!
//! The leader checks each job's snapshots in a separate background task, so an unreachable server delays
//! neither the other checks nor a client. The results are observations and are not replicated: a server can come back, and
//! a restore can use other table options. The stream store reports its own losses, see [`crate::snapshots::pins`].

pub(crate) mod history;
pub(crate) mod slots;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, MissedTickBehavior};
use weir_coordination::metadata::State;
use weir_coordination::slots::holds_input;
use weir_raft_log::Node;
use weir_store_client::StoreClient;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::{Error, Result};

use crate::cluster::metadata::Machine;

/// How long a check waits for a server.
const SERVER_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval at which the metadata is searched for checks that are due.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The factor by which checks are less frequent after a failure, and for snapshots that hold back no log.
const SLOW_FACTOR: u32 = 6;

/// The schedule of one job.
struct Schedule {
    /// The ids of the snapshots that the latest check covered. A change makes the next check due.
    covered: BTreeSet<String>,
    /// The time of the next check, or `None` while one is running.
    due: Option<Instant>,
}

/// The results of the latest checks.
#[derive(Default)]
struct Observations {
    snapshots: BTreeMap<SnapshotId, Vec<history::InputCheck>>,
}

/// Runs the checks during one term as leader. Clones share the results.
#[derive(Clone)]
pub(crate) struct InputMonitor {
    node: Node<Machine>,
    store: StoreClient,
    observations: Arc<Mutex<Observations>>,
}

impl InputMonitor {
    pub(crate) fn new(node: Node<Machine>, store: StoreClient) -> Self {
        Self { node, store, observations: Arc::default() }
    }

    /// Repeats the checks. Never returns, so the caller must cancel it when leadership ends.
    pub(crate) async fn run(self, interval: Duration) {
        let mut schedules: BTreeMap<JobId, Schedule> = BTreeMap::new();
        let mut running = FuturesUnordered::new();
        let mut scans = tokio::time::interval(interval.min(SCAN_INTERVAL));
        scans.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = scans.tick() => {}
                Some((job, due)) = running.next() => {
                    schedules.entry(job).and_modify(|schedule| schedule.due = Some(due));
                    continue;
                }
            }
            let jobs = self.node.read(|machine| self.scan(&machine.0));
            schedules.retain(|job, schedule| schedule.due.is_none() || jobs.contains_key(job));
            for (job, covered) in jobs {
                let is_due =
                    |last: &Schedule| last.due.is_some_and(|due| due <= Instant::now() || last.covered != covered);
                if schedules.get(&job).is_none_or(is_due) {
                    schedules.insert(job.clone(), Schedule { covered, due: None });
                    running.push(self.check(job, interval));
                }
            }
        }
    }

    /// Returns the jobs with the ids of their monitored snapshots, and discards the observations of all others.
    fn scan(&self, state: &State) -> BTreeMap<JobId, BTreeSet<String>> {
        let mut jobs = BTreeMap::new();
        for job in state
            .jobs
            .values()
            .filter(|job| !history::external_sources(&self.store, &job.graph, &job.sources).is_empty())
        {
            let snapshots = history::monitored_snapshots(state, job);
            if !snapshots.is_empty() {
                jobs.insert(job.id.clone(), snapshots.iter().map(|entry| entry.id.to_string()).collect());
            }
        }
        let mut observations = self.observations();
        observations.snapshots.retain(|id, _| state.snapshots.get(id).is_some_and(holds_input));
        jobs
    }

    /// Checks a job's snapshots, and returns the job with the time of its next check.
    async fn check(&self, job: JobId, interval: Duration) -> (JobId, Instant) {
        let is_frequent = self.check_job(&job).await;
        (job, Instant::now() + if is_frequent { interval } else { interval * SLOW_FACTOR })
    }

    /// Locks the observations. The replicated state must not be locked while the guard exists, unless it already was.
    fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Fails a call to an external server that exceeds [`SERVER_TIMEOUT`].
pub(crate) async fn with_timeout<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(SERVER_TIMEOUT, call).await.unwrap_or_else(|_| {
        Err(Error::unavailable(format!("the server did not respond within {} s", SERVER_TIMEOUT.as_secs())))
    })
}
