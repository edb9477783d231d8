//! The effects on the stream store and on the external systems of a job's tables.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::Notify;
use weir_coordination::checkpoint::SubtaskKey;
use weir_coordination::leader::{Event, Prepared};
use weir_coordination::metadata::{JobRecord, SnapshotEntry, State};
use weir_raft_log::Node;
use weir_store_client::StoreClient;
use weir_types::deployment::Placement;
use weir_types::ids::{Attempt, JobId, OperatorUid, SnapshotId};
use weir_types::job::JobChange;
use weir_types::output::Settlement;
use weir_types::snapshot::SnapshotState;
use weir_types::transaction::SinkTransaction;
use weir_types::{Code, Error, Result};

use crate::changelogs::Changelogs;
use crate::cluster::metadata::Machine;
use crate::leader::context::Services;
use crate::leader::prepare;
use crate::tables::renewal::{NewerTables, renew_ended};
use crate::tables::{output, sources, tags};

/// The job from whose snapshot a job starts, and whose remaining output it takes care of before its first attempt.
pub(super) enum FormerWriter {
    /// A job of another cluster.
    Imported(JobId),
    /// A job that has ended, and whose commits are complete.
    Ended(JobId),
}

impl FormerWriter {
    pub(super) fn of(state: &State, job: &JobRecord) -> Option<Self> {
        let is_committed = |writer: &&JobRecord| writer.output.pending.iter().all(|pending| pending.commit.is_none());
        let ended = state.ended_writer(job).filter(is_committed).filter(|_| job.output.is_untouched);
        state.imported_writer(job).map(Self::Imported).or(ended.map(|writer| Self::Ended(writer.id.clone())))
    }
}

/// Executes one effect on a job's tables, and returns the event that reports its result, if it has one.
pub(super) struct TableIo {
    store: StoreClient,
    changelogs: Changelogs,
    node: Node<Machine>,
    /// Wakes the garbage collector.
    garbage: Arc<Notify>,
}

impl TableIo {
    pub(super) fn new(services: &Services) -> Self {
        let Services { store, changelogs, node, garbage, .. } = services;
        Self { store: store.clone(), changelogs: changelogs.clone(), node: node.clone(), garbage: garbage.clone() }
    }

    pub(super) async fn prepare(
        self,
        record: Box<JobRecord>,
        attempt: Attempt,
        placements: Vec<Placement>,
        mut prepared: Box<Prepared>,
        pins_start: bool,
        retained: BTreeSet<SubtaskKey>,
    ) -> Event {
        let ready = prepare::ready_sources(
            &self.store,
            &self.changelogs,
            &record,
            attempt,
            &mut prepared,
            pins_start,
            &retained,
        )
        .await;
        Event::Prepared { job: record.id, attempt, placements, prepared: ready.map(|()| prepared) }
    }

    pub(super) async fn roll_back(
        self,
        record: Box<JobRecord>,
        restored: Vec<SinkTransaction>,
        former_writer: Option<FormerWriter>,
        placements: Vec<Placement>,
        prepared: Box<Prepared>,
    ) -> Event {
        let ready = async {
            output::commit_restored(&self.store, &record, &restored).await?;
            match former_writer {
                Some(FormerWriter::Imported(writer)) => output::abort_imported(&self.store, &record, writer).await?,
                Some(FormerWriter::Ended(writer)) => output::publish_inherited(&self.store, &record, writer).await?,
                None => {}
            }
            output::resolve_output(&self.store, &record, &record.rollback()).await?;
            output::release_removed_sinks(&self.store, &record).await;
            output::put_markers(&self.store, &record).await
        };
        let prepared = ready.await.map(|()| prepared);
        Event::RolledBack { job: record.id, attempt: record.attempt, placements, prepared }
    }

    pub(super) async fn find_splits(self, record: Box<JobRecord>, wanted: Vec<OperatorUid>) -> Event {
        let found = sources::look_again(&self.store, &record, &wanted).await;
        Event::SplitsFound { job: record.id, attempt: record.attempt, found }
    }

    pub(super) async fn check_partitions(self, record: Box<JobRecord>, source: OperatorUid) -> Event {
        let found = sources::look_again(&self.store, &record, std::slice::from_ref(&source)).await.pop();
        let found = found.map_or_else(|| Ok(Vec::new()), |(_, found)| found);
        Event::PartitionsChecked { job: record.id, attempt: record.attempt, source, found }
    }

    pub(super) async fn settle_output(self, mut record: Box<JobRecord>, settlement: Settlement) -> Event {
        self.renew_sinks(&mut record).await;
        let settled = self.resolve_output(&record, &settlement).await;
        // Until the settlement is recorded, a new leader repeats this step. Otherwise the next run of the job could
        // start from old offsets and repeat its exactly-once output.
        if settled.is_ok() && record.output.ending == Some(JobChange::Finish) {
            sources::finish(&self.store, &record).await;
        }
        if settled.is_ok() {
            // A savepoint that has failed, or has been deleted meanwhile, has still left its tag in the transactions.
            for savepoint in tags::committed_savepoints(&self.store, &record) {
                let is_kept = |entry: &SnapshotEntry| entry.state == SnapshotState::Completed;
                if !self.node.read(|machine| machine.0.snapshots.get(&savepoint).is_some_and(is_kept)) {
                    tags::release(&self.store, &record, savepoint.as_str()).await;
                }
            }
        }
        Event::OutputSettled { job: record.id, settlement, settled }
    }

    async fn resolve_output(&self, record: &JobRecord, settlement: &Settlement) -> Result<()> {
        let overwrites = output::overwrites(&self.store, record, settlement)?;
        if record.is_output_detached() {
            overwrites.withdraw_unless_begun().await?;
        } else {
            overwrites.begin(self.check_attached(&record.id)).await?;
        }
        let resolved = output::resolve_output(&self.store, record, settlement).await;
        // A loss ends the retries, like a success.
        if resolved.as_ref().err().is_none_or(|error| error.code == Code::OutputLost) {
            overwrites.unlock().await?;
        }
        resolved
    }

    /// Checks that a job still waits for its output. Otherwise the next try has its current record.
    async fn check_attached(&self, job: &JobId) -> Result<()> {
        if self.node.read_committed(|machine| is_output_detached(machine, job)).await? {
            return Err(Error::unavailable("the job has ended while its commit waited for a lock"));
        }
        Ok(())
    }

    pub(super) async fn keep_positions(self, record: Box<JobRecord>, entry: Box<SnapshotEntry>) -> Event {
        sources::keep_positions(&self.store, &record, &entry).await;
        Event::Kept(entry.id)
    }

    pub(super) async fn release_groups(self, record: Box<JobRecord>, snapshot: SnapshotId) {
        sources::release_groups(&self.store, &record, &snapshot).await;
        self.garbage.notify_one();
    }

    pub(super) async fn delete_groups(self, record: Box<JobRecord>) {
        sources::delete_groups(&self.store, &record).await;
        self.garbage.notify_one();
    }

    pub(super) async fn note_refusal(self, record: Box<JobRecord>, snapshot: SnapshotId, error: Error) {
        sources::note_refusal(&self.store, &record, &snapshot, &error).await;
    }

    pub(super) async fn remove_markers(self, mut record: Box<JobRecord>, is_abandoned: bool) {
        // A job that writes the same table through another address may continue the partitions of this one.
        let has_later_writer = self.renew_sinks(&mut record).await;
        output::remove_markers(&self.store, *record, is_abandoned && !has_later_writer).await;
    }

    /// Gives an ended job the logins and addresses of a later one, if its own no longer work. The log keeps the old ones.
    async fn renew_sinks(&self, record: &mut JobRecord) -> bool {
        let newer = self.node.read(|machine| NewerTables::of_later_writers(&machine.0, record));
        Box::pin(renew_ended(&self.store, record, &newer)).await
    }
}

fn is_output_detached(machine: &Machine, job: &JobId) -> bool {
    machine.0.jobs.get(job).is_none_or(JobRecord::is_output_detached)
}
