//! Decides when a replication tries again the tables that it has parked or could not add. This file does no I/O.
//!
//! An obstacle that the planner finds costs one query, so it is examined often. A failure that only a copy reveals costs a copy
//! and restarts of the job, so its pauses grow. A new leader knows nothing, and tries every table at once.

use std::collections::{BTreeMap, BTreeSet};

use weir_connector_control::replication::Obstacles;
use weir_types::Error;
use weir_types::time::Millis;

const OBSTACLE_PAUSE_MS: u64 = 5000;
/// The pause after a table's first failure. Each further one makes it four times as long.
const FAILURE_PAUSE_MS: u64 = 10_000;
const FAILURE_PAUSE_MS_MAX: u64 = 60 * 60 * 1000;

/// The tables of one job that have failed recently.
#[derive(Debug, Default)]
pub(super) struct ParkingSchedule {
    tables: BTreeMap<String, Retry>,
}

#[derive(Debug)]
struct Retry {
    cause: Error,
    due: Millis,
    failures: u32,
    /// The greatest number of such tables in the next attempt, while it is unknown which of them has failed.
    group_max: Option<usize>,
}

impl ParkingSchedule {
    /// Notes tables that the planner has rejected.
    pub(super) fn on_obstacles(&mut self, now: Millis, obstacles: &Obstacles) {
        for (table, cause) in &obstacles.0 {
            self.retry(now, table, cause).due = now.plus(OBSTACLE_PAUSE_MS);
        }
    }

    /// Notes that one of `tables` has failed while it was copied or written. Several are tried again in halves.
    pub(super) fn on_failure(&mut self, now: Millis, tables: &[String], cause: &Error) {
        for table in tables {
            let retry = self.retry(now, table, cause);
            retry.group_max = Some((tables.len() / 2).max(1));
            if tables.len() == 1 {
                retry.due = now.plus((FAILURE_PAUSE_MS << (2 * retry.failures.min(10))).min(FAILURE_PAUSE_MS_MAX));
                retry.failures += 1;
            }
        }
    }

    fn retry(&mut self, now: Millis, table: &str, cause: &Error) -> &mut Retry {
        self.tables.retain(|_, retry| now.since(retry.due) < FAILURE_PAUSE_MS_MAX);
        let failures = self.tables.remove(table).map_or(0, |earlier| earlier.failures);
        self.tables.entry(table.to_owned()).or_insert(Retry {
            cause: cause.clone(),
            due: now,
            failures,
            group_max: None,
        })
    }

    /// Returns the tables that a plan must not add now, and the others that have failed before. `is_running` tells whether
    /// the job has a table.
    pub(super) fn waiting(&self, now: Millis, is_running: impl Fn(&str) -> bool) -> (Obstacles, BTreeSet<String>) {
        let mut waiting = Obstacles::default();
        let mut due = BTreeSet::new();
        let mut group_size = 0;
        let mut group_max = usize::MAX;
        let mut absent: Vec<_> = self.tables.iter().filter(|(table, _)| !is_running(table)).collect();
        absent.sort_by_key(|(_, retry)| retry.due);
        for (table, retry) in absent {
            if now < retry.due || retry.group_max.is_some_and(|own_max| group_size >= own_max.min(group_max)) {
                waiting.0.insert(table.clone(), retry.cause.clone());
                continue;
            }
            if let Some(own_max) = retry.group_max {
                group_size += 1;
                group_max = group_max.min(own_max);
            }
            due.insert(table.clone());
        }
        (waiting, due)
    }

    /// Forgets tables that the source no longer has, so that they do not take the turn of others.
    pub(super) fn forget(&mut self, tables: &BTreeSet<String>) {
        self.tables.retain(|table, _| !tables.contains(table));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_that_fails_a_copy_is_found_by_halving_and_then_waits_ever_longer() {
        let cause = Error::invalid("a bad value");
        let mut schedule = ParkingSchedule::default();
        schedule.on_failure(Millis(0), &["a", "b", "c", "d"].map(str::to_owned), &cause);
        let mut running = BTreeSet::new();
        let mut attempts = Vec::new();
        for second in 1..100 {
            let now = Millis(second * 1000);
            let due = Vec::from_iter(schedule.waiting(now, |table| running.contains(table)).1);
            attempts.extend((!due.is_empty()).then(|| format!("{second}:{}", due.concat())));
            if due.contains(&"b".to_owned()) {
                schedule.on_failure(now, &due, &cause);
            } else {
                running.extend(due);
            }
        }
        assert_eq!(attempts, ["1:ab", "2:cd", "3:a", "4:b", "14:b", "54:b"]);
    }
}
