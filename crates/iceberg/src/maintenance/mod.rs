//! Keeps the files and the metadata of a table from growing with the number of its commits.
//!
//! Maintenance runs on a few threads of the process that commits. Each of its steps is an ordinary commit, so it may fail or be
//! interrupted at any time.

pub(crate) mod compaction;
mod expiry;
mod garbage;
mod selection;

use std::collections::{HashMap, VecDeque};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_connector_kinds::iceberg::MAINTENANCE;
use weir_types::Result;

pub use self::garbage::delete_aborted;
pub(crate) use self::garbage::{deletable_files, owns_file};
use crate::{Table, TableHandle};

const THREADS_MAX: usize = 2;
/// The time between two searches for the files that interrupted processes have left.
const SWEEP_INTERVAL: Duration = Duration::from_hours(24);
/// The time for which a table is left alone after its maintenance has failed.
const FAILURE_PAUSE: Duration = Duration::from_mins(1);

static SCHEDULE: LazyLock<Mutex<Schedule>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct Schedule {
    waiting: VecDeque<(String, TableHandle)>,
    /// The keys of the tables that threads are working on.
    active: Vec<String>,
    threads: usize,
    last_sweeps: HashMap<String, Instant>,
    failures: HashMap<String, Instant>,
}

impl Table {
    /// Returns whether Weir maintains the table.
    pub fn is_maintained(&self) -> bool {
        self.is_enabled(MAINTENANCE, self.is_created_by_weir()) && self.metadata.format_version > 1
    }
}

/// Requests the maintenance of a table that has changed.
pub(crate) fn schedule(table: &Table) {
    // Tests run the steps themselves.
    if table.is_maintained() && !cfg!(test) {
        enqueue(&table.handle);
    }
}

fn enqueue(handle: &TableHandle) {
    let key = handle.key();
    let mut schedule = SCHEDULE.lock();
    schedule.failures.retain(|_, failed| failed.elapsed() < FAILURE_PAUSE);
    if schedule.failures.contains_key(&key) || schedule.waiting.iter().any(|(other, _)| *other == key) {
        return;
    }
    schedule.waiting.push_back((key, handle.clone()));
    if schedule.threads < THREADS_MAX
        && std::thread::Builder::new().name("iceberg-upkeep".to_owned()).spawn(work).is_ok()
    {
        schedule.threads += 1;
    }
}

fn work() {
    while let Some((key, handle, sweeps)) = next_table() {
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| maintain(&handle, sweeps)));
        let mut schedule = SCHEDULE.lock();
        schedule.active.retain(|other| *other != key);
        match result.unwrap_or_else(|_| Err(crate::internal("maintenance has panicked"))) {
            Ok(has_more) if has_more && schedule.waiting.iter().all(|(other, _)| *other != key) => {
                schedule.waiting.push_back((key, handle));
            }
            Ok(_) => {}
            Err(error) => {
                metrics::counter!("weir_iceberg_maintenance_failures_total").increment(1);
                tracing::warn!(table = %handle.name, code = %error.code, %error, "could not maintain an Iceberg table");
                schedule.failures.insert(key, Instant::now());
            }
        }
    }
}

/// Returns a table on which no thread works, and whether its sweep is due. Otherwise, the calling thread must end.
fn next_table() -> Option<(String, TableHandle, bool)> {
    let schedule = &mut *SCHEDULE.lock();
    let index = schedule.waiting.iter().position(|(key, _)| !schedule.active.contains(key));
    let Some((key, handle)) = index.and_then(|index| schedule.waiting.remove(index)) else {
        schedule.threads -= 1;
        return None;
    };
    schedule.active.push(key.clone());
    schedule.last_sweeps.retain(|_, swept| swept.elapsed() < SWEEP_INTERVAL);
    let sweeps = !schedule.last_sweeps.contains_key(&key);
    schedule.last_sweeps.entry(key.clone()).or_insert_with(Instant::now);
    Some((key, handle, sweeps))
}

/// Runs each step once, and returns whether there is more to do. A step that fails does not prevent the others.
pub(crate) fn maintain(handle: &TableHandle, sweeps: bool) -> Result<bool> {
    let Some(table) = handle.find()?.filter(Table::is_maintained) else { return Ok(false) };
    let compacted = compaction::compact(&table);
    expiry::expire(&table)?;
    if sweeps {
        garbage::delete_orphans(&table)?;
    }
    compacted
}
