//! The threads that write snapshot files. Each job on this TaskManager has its own, so that a large savepoint of one
//! job does not delay the checkpoints of another.
//!
//! A slot belongs to one job at a time, so a job uses the writer thread of its lowest slot. There are therefore at most
//! as many threads as slots. The subtasks of one job take turns on its thread, so the job needs buffers for only one
//! file at a time. A thread exists only while it has work, and for a few seconds afterwards.

use tokio::runtime::{Builder, Handle, Runtime};
use weir_service::runtime::yield_cores;
use weir_types::deployment::Placement;
use weir_types::ids::TaskManagerId;
use weir_types::{Error, Result};

use crate::slots::FILES_NICENESS;

/// The threads that write snapshot files. Their handles run only blocking work, in the order in which it was spawned.
pub(crate) struct SnapshotWriters {
    by_slot: Vec<Writer>,
    spare: Writer,
}

impl SnapshotWriters {
    /// Prepares a thread for each slot.
    ///
    /// # Errors
    /// `IO`.
    pub(crate) fn new(slots: u32) -> Result<Self> {
        let by_slot = (0..slots).map(|_| Writer::new()).collect::<Result<_>>()?;
        Ok(Self { by_slot, spare: Writer::new()? })
    }

    /// Returns the writer thread on the TaskManager `here` for the job with these placements.
    pub(crate) fn of_job(&self, placements: &[Placement], here: &TaskManagerId) -> &Handle {
        let slots = placements.iter().filter(|placement| placement.task_manager == *here);
        let lowest = slots.map(|placement| placement.slot as usize).min();
        &lowest.and_then(|slot| self.by_slot.get(slot)).unwrap_or(&self.spare).handle
    }

    /// Returns the thread that cleans up after jobs that no longer run here.
    pub(crate) fn spare(&self) -> &Handle {
        &self.spare.handle
    }
}

/// A runtime with one blocking thread.
struct Writer {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl Writer {
    fn new() -> Result<Self> {
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(1)
            .thread_name("files")
            // Lower the priority, so that under CPU contention a snapshot takes longer instead of halving the jobs'
            // throughput.
            .on_thread_start(|| yield_cores(FILES_NICENESS))
            .build()
            .map_err(|error| Error::io("could not start a runtime for snapshot files", &error))?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // The TaskManager is shutting down, so do not wait for files that it will never acknowledge.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use weir_types::ids::{ChainId, SubtaskIndex};

    use super::*;

    fn placement(task_manager: &str, slot: u32) -> Placement {
        Placement {
            chain: ChainId(0),
            index: SubtaskIndex(0),
            task_manager: TaskManagerId::new(task_manager).unwrap(),
            slot,
            data_address: String::new(),
            started_in: None,
        }
    }

    #[tokio::test]
    async fn a_job_that_is_writing_delays_only_its_own_files() {
        let writers = SnapshotWriters::new(3).unwrap();
        let here = TaskManagerId::new("here").unwrap();
        let large = [placement("here", 2), placement("here", 1), placement("there", 0)];
        let small = [placement("here", 0), placement("there", 1)];
        let (finish, finished) = mpsc::channel::<()>();
        let savepoint = writers.of_job(&large, &here).spawn_blocking(move || finished.recv());
        let second_file = writers.of_job(&large, &here).spawn_blocking(|| ());

        writers.of_job(&small, &here).spawn_blocking(|| ()).await.unwrap();
        writers.spare().spawn_blocking(|| ()).await.unwrap();
        assert!(!second_file.is_finished());

        finish.send(()).unwrap();
        savepoint.await.unwrap().unwrap();
        second_file.await.unwrap();
    }
}
