//! The effects on snapshot directories. A result is valid only if the snapshot root is available.

use weir_coordination::checkpoint::Event as Step;
use weir_coordination::leader::Event;
use weir_coordination::metadata::{JobRecord, RecoveryPoint, SnapshotEntry};
use weir_store_client::StoreClient;
use weir_types::deployment::Placement;
use weir_types::ids::{Attempt, JobId, OperatorUid, SnapshotId};
use weir_types::time::Millis;

use crate::leader::prepare;
use crate::snapshots::roots::Roots;
use crate::snapshots::storage;
use crate::tables::sources;

/// Executes one effect on the snapshot storage, and returns the event that reports its result.
pub(super) struct SnapshotIo {
    store: StoreClient,
    roots: Roots,
}

impl SnapshotIo {
    pub(super) fn new(store: StoreClient, roots: Roots) -> Self {
        Self { store, roots }
    }

    pub(super) async fn read(
        self,
        record: Box<JobRecord>,
        attempt: Attempt,
        placements: Vec<Placement>,
        point: Box<RecoveryPoint>,
    ) -> Event {
        let read = prepare::read_snapshot(&self.store, &self.roots, &record, *point).await;
        Event::SnapshotRead { job: record.id, attempt, placements, read }
    }

    pub(super) async fn start_groups(
        self,
        record: Box<JobRecord>,
        snapshot: SnapshotId,
        directory: String,
        deadline: Millis,
        superseded: Vec<SnapshotId>,
    ) -> Event {
        let started = async {
            // Check before any subtask writes, because a snapshot that cannot be published would only waste disk space.
            self.roots.check_usable(&directory).await?;
            sources::start_groups(&self.store, &record, &snapshot, deadline, &superseded).await
        };
        let started = started.await;
        Event::Step(record.id, Step::GroupsStarted(snapshot, started))
    }

    pub(super) async fn settle(self, entry: Box<SnapshotEntry>) -> Event {
        let found = self.roots.within(&entry.directory, storage::mark_aborted(&entry, "its JobManager ended")).await;
        Event::Step(entry.job, Step::Settled(entry.id, found.map(|found| found.map(Box::new))))
    }

    pub(super) async fn mark_aborted(self, entry: Box<SnapshotEntry>) -> Event {
        let marking = storage::mark_aborted(&entry, "aborted by its JobManager");
        let marked = self.roots.within(&entry.directory, marking).await.map(storage::marked);
        Event::Step(entry.job, Step::Marked(entry.id, marked))
    }

    pub(super) async fn remove(self, entry: Box<SnapshotEntry>, record: Option<Box<JobRecord>>) -> Event {
        let removed = async {
            // A failed snapshot does not own its directory, which may belong to another snapshot.
            // The files of an imported job belong to its old cluster.
            if entry.failure.is_none() && record.as_ref().is_none_or(|job| job.import.is_none()) {
                self.roots.within(&entry.directory, storage::remove(&entry)).await?;
            }
            match &record {
                Some(record) => sources::drop_pins(&self.store, record, &entry).await,
                None => Ok(()),
            }
        };
        let result = removed.await;
        Event::Removed { snapshot: entry.id, result }
    }

    pub(super) async fn delete_shared(self, root: String, job: JobId, names: Vec<String>) -> Event {
        let deleted = self.roots.within(&root, storage::delete_shared(&root, &job, names.clone())).await;
        Event::SharedDeleted { job, names, deleted }
    }

    pub(super) async fn examine(self, job: JobId, entry: Box<SnapshotEntry>, operator: Option<OperatorUid>) -> Event {
        let snapshot = entry.id.clone();
        let directory = entry.directory.clone();
        let found = self.roots.within(&directory, storage::look_for_damage(*entry, operator)).await;
        Event::Examined { job, snapshot, found }
    }

    /// Does not check the root, because failed snapshots must not accumulate while the storage is not mounted. The
    /// garbage collector then removes their files later.
    pub(super) async fn sweep(entry: Box<SnapshotEntry>) -> Event {
        let result = storage::remove(&entry).await;
        Event::Swept { snapshot: entry.id, result }
    }
}
