//! Executes the core's effects on the replicated log, the stream store, snapshot storage and the TaskManagers.
//!
//! Slow operations run in background tasks and report their results as events.

mod snapshot_io;
mod table_io;

use std::time::Duration;

use weir_coordination::checkpoint::{Contents, Event as Step};
use weir_coordination::leader::{Draft, Effect, Event as Decide};
use weir_coordination::metadata::{JobRecord, SnapshotEntry};
use weir_replication::Node;
use weir_service::failpoint;
use weir_state::manifest::Manifest;
use weir_types::deployment::Placement;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::transaction::SinkTransaction;
use weir_types::{Code, Error, Result};

use super::{Leader, Then};
use crate::cluster::metadata::Machine;
use crate::event::Event;
use crate::snapshots::storage;
use crate::tables::{output, sources};
use snapshot_io::SnapshotIo;
use table_io::TableIo;

/// How often a trial commit checks whether its update has ended.
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Leader {
    pub(super) fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Next(event) => self.tell(event),
            Effect::Commit(command, then) => self.commit(command, Then::Core(then)),
            Effect::Send(to, session, message) => self.send(&to, session, message),
            Effect::SessionOver { task_manager, session, is_lost } => self.end_session(task_manager, session, is_lost),
            Effect::Reach(place) => failpoint::reach(place),
            Effect::Answer(request, result) => self.answer_request(&request, result),
            Effect::Rescaled { request, job, result } => self.answer_rescale(&request, &job, result),
            Effect::Verify(entry) => self.read_all(*entry),
            Effect::VerificationEnded(snapshot, result) => self.answer_verification(&snapshot, result),
            Effect::RestoreRefused(restore, error) => self.answer_refused_restore(restore, error),
            Effect::JobChanged(job) => self.on_job_changed(&job),
            Effect::JobOver(job) => {
                self.watches.remove(&job);
                self.authorizer.tell_store();
            }
            Effect::SnapshotEnded(snapshot) => {
                self.copying.remove(&snapshot);
                self.answer_inherited_snapshot(&snapshot);
            }
            Effect::RemovalTried(snapshot) => self.answer_deletion(&snapshot),
            Effect::Copy(entry) => self.copy(*entry),
            Effect::StopCopying(snapshot, reason) => {
                if let Some(stopper) = self.copying.get(&snapshot) {
                    stopper.stop(reason);
                }
            }
            Effect::Draft(record, entry, contents) => self.draft(*record, *entry, *contents),
            Effect::Publish { job, snapshot, directory, placements } => {
                self.publish(job, snapshot, directory, placements);
            }
            Effect::DropDraft(snapshot) => drop(self.drafts.remove(&snapshot)),
            Effect::ReadSnapshot { record, attempt, placements, point } => {
                self.decide(self.snapshot_io().read(record, attempt, placements, point));
            }
            Effect::StartGroups { record, snapshot, directory, deadline, superseded } => {
                self.decide(self.snapshot_io().start_groups(record, snapshot, directory, deadline, superseded));
            }
            Effect::Settle(entry) => self.decide(self.snapshot_io().settle(entry)),
            Effect::MarkAborted(entry) => self.decide(self.snapshot_io().mark_aborted(entry)),
            Effect::Remove(entry, record) => self.decide(self.snapshot_io().remove(entry, record)),
            Effect::DeleteShared(job, names) => {
                self.decide(self.snapshot_io().delete_shared(self.checkpoint_root.clone(), job, names))
            }
            Effect::Examine { job, entry, operator } => self.decide(self.snapshot_io().examine(job, entry, operator)),
            Effect::Sweep { entry, .. } => self.decide(SnapshotIo::sweep(entry)),
            Effect::Prepare { record, attempt, placements, prepared, pins_start, retained } => {
                self.decide(self.table_io().prepare(record, attempt, placements, prepared, pins_start, retained));
            }
            Effect::RollBack { record, restored, placements, prepared } => {
                let imported_writer = self.state(|state| state.imported_writer(&record));
                self.decide(self.table_io().roll_back(record, restored, imported_writer, placements, prepared))
            }
            Effect::LookForSplits { record, sources } => self.decide(self.table_io().find_splits(record, sources)),
            Effect::CheckPartitions { record, source } => self.decide(self.table_io().check_partitions(record, source)),
            Effect::SettleOutput(record, settlement) => self.decide(self.table_io().settle_output(record, settlement)),
            Effect::KeepPositions(record, entry) => self.decide(self.table_io().keep_positions(record, entry)),
            Effect::ReleaseGroups(record, snapshot) => spawn_cleanup(self.table_io().release_groups(record, snapshot)),
            Effect::DeleteGroups(record) => spawn_cleanup(self.table_io().delete_groups(record)),
            Effect::NoteRefusal(record, snapshot, error) => {
                spawn_cleanup(self.table_io().note_refusal(record, snapshot, error))
            }
            Effect::ForgetOutput { record, is_abandoned } => {
                spawn_cleanup(self.table_io().remove_markers(record, is_abandoned))
            }
        }
    }

    fn snapshot_io(&self) -> SnapshotIo {
        SnapshotIo::new(self.store.clone(), self.roots())
    }

    fn table_io(&self) -> TableIo {
        TableIo::new(self.store.clone(), self.garbage.clone())
    }

    /// Runs `work` in a background task and passes the resulting event to the core.
    fn decide(&self, work: impl Future<Output = Decide> + Send + 'static) {
        self.work(async move { Event::Core(work.await) });
    }

    fn draft(&self, record: JobRecord, entry: SnapshotEntry, contents: Contents) {
        let store = self.store.clone();
        let cluster = self.cluster.clone();
        self.work(async move {
            let draft = async {
                sources::acknowledge_groups(&store, &record, entry.attempt, &entry.id, &contents.sources).await?;
                let written = contents.written_bytes(&entry.id);
                let manifest = storage::manifest(cluster, &record, &entry, contents);
                let (manifest, bytes) = storage::measure(manifest).await?;
                Ok((Draft { written, bytes }, Box::new(manifest)))
            };
            let draft = draft.await;
            Event::Drafted { job: entry.job, snapshot: entry.id, draft }
        });
    }

    /// Holds a drafted manifest until its size has been charged to the quotas, and notifies the core.
    pub(super) fn on_drafted(&mut self, job: JobId, snapshot: SnapshotId, draft: Result<(Draft, Box<Manifest>)>) {
        let draft = draft.map(|(draft, manifest)| {
            self.drafts.insert(snapshot.clone(), *manifest);
            draft
        });
        self.tell(Decide::Drafted { job, snapshot, draft });
    }

    fn publish(&mut self, job: JobId, snapshot: SnapshotId, directory: String, placements: Vec<Placement>) {
        let Some(manifest) = self.drafts.remove(&snapshot) else { return };
        let roots = self.roots();
        let node = self.node.clone();
        let store = self.store.clone();
        let switching = self.state(|state| state.jobs.get(&job).filter(|record| record.reversal().is_some()).cloned());
        self.decide(async move {
            // A complete snapshot ends the way back of an update, and its commit can then only be repeated.
            if let Some(record) = switching {
                let prepared = SinkTransaction::in_snapshot(&manifest.operators);
                let tried = tokio::select! {
                    tried = output::try_commit(&store, &record, &prepared) => tried,
                    error = end_of_switch(&node, &job) => Err(error),
                };
                if let Err(error) = tried {
                    return Decide::TrialCommitFailed { job, attempt: record.attempt, snapshot, error };
                }
            }
            let ready = async {
                roots.check_usable(&directory).await?;
                // Check before the root gets its marker. If the wrong directory were marked, the right one would lack
                // the marker.
                storage::check_written(&directory, &manifest, &placements).await?;
                roots.take_into_use(&node, &directory).await
            };
            let step = match ready.await {
                Err(error) => Step::Unpublished(snapshot, error),
                Ok(()) => match roots.within(&directory, storage::publish(directory.clone(), manifest)).await {
                    Err(error) if error.code == Code::ResourceExhausted => Step::Unpublished(snapshot, error),
                    published => Step::Published(snapshot, published),
                },
            };
            Decide::Step(job, step)
        });
    }
}

/// Waits until a job's update no longer needs its trial commit, and returns the error with which the snapshot fails. The
/// old version cannot restart while that snapshot is in progress.
async fn end_of_switch(node: &Node<Machine>, job: &JobId) -> Error {
    while node.read(|machine| machine.0.jobs.get(job).is_some_and(|record| record.reversal().is_some())) {
        tokio::time::sleep(SWITCH_POLL_INTERVAL).await;
    }
    Error::new(Code::Cancelled, "the update ended during its trial commit")
}

/// Starts an effect without a result. The garbage collector removes anything that it leaves.
fn spawn_cleanup(cleanup: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(cleanup);
}
