//! Executes the core's effects on the replicated log, the stream store, snapshot storage and the TaskManagers.
//!
//! Slow operations run in background tasks and report their results as events.

mod snapshot_io;
mod table_io;

use weir_coordination::leader::Effect;
use weir_service::failpoint;
use weir_types::ids::JobId;

use super::context::Context;
use super::{Leader, Then, drafts, verifying};
use crate::snapshots::undo_logs;
use snapshot_io::SnapshotIo;
use table_io::{FormerWriter, TableIo};

impl Leader {
    pub(super) fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Next(event) => self.cx.dispatch(event),
            Effect::Commit(command, then) => self.cx.enqueue(command, Then::Core(then)),
            Effect::Send(to, session, message) => self.sessions.send(&mut self.cx, &to, session, message),
            Effect::SessionOver { task_manager, session, is_lost } => {
                self.sessions.end_session(&self.cx, task_manager, session, is_lost)
            }
            Effect::Reach(place) => failpoint::reach(place),
            Effect::Answer(request, result) => self.snapshot_requests.answer_request(&self.cx, &request, result),
            Effect::Rescaled { request, job, result } => {
                self.samples.autoscalers.on_rescaled(&request, &job, result.as_ref().err());
                self.rescales.answer_rescale(&self.cx, &request, &job, result);
            }
            Effect::Verify(entry) => verifying::read_all(&self.cx, *entry),
            Effect::VerificationEnded(snapshot, result) => {
                self.verifications.answer_verification(&self.cx, &snapshot, result)
            }
            Effect::RestoreRefused(restore, error) => {
                self.submissions.answer_refused_restore(&mut self.cx, restore, error)
            }
            Effect::JobChanged(job) => {
                self.snapshot_requests.confirmations().answer_confirmed(&self.cx, &job);
                self.job_requests.on_job_changed(&self.cx, &self.samples, &job);
            }
            Effect::JobOver(job) => self.job_requests.on_job_over(&self.cx, &job),
            Effect::SnapshotEnded(snapshot) => {
                self.imports.forget_copy(&snapshot);
                self.snapshot_requests.answer_inherited_snapshot(&self.cx, &snapshot);
            }
            Effect::RemovalTried(snapshot) => self.deletions.answer_deletion(&snapshot),
            Effect::Copy(entry) => self.imports.copy(&self.cx, *entry),
            Effect::StopCopying(snapshot, reason) => self.imports.stop_copying(&snapshot, reason),
            Effect::Draft(record, entry, contents) => drafts::draft(&self.cx, *record, *entry, *contents),
            Effect::Publish { job, snapshot, directory, placements } => {
                self.drafts.publish(&self.cx, job, snapshot, directory, placements);
            }
            Effect::DropDraft(snapshot) => self.drafts.discard_draft(&snapshot),
            Effect::ReadSnapshot { record, attempt, placements, point } => {
                self.cx.work_for_core(snapshot_io(&self.cx).read(record, attempt, placements, point));
            }
            Effect::StartGroups { record, snapshot, directory, deadline, superseded } => {
                self.cx.work_for_core(
                    snapshot_io(&self.cx).start_groups(record, snapshot, directory, deadline, superseded),
                );
            }
            Effect::Settle(entry) => self.cx.work_for_core(snapshot_io(&self.cx).settle(entry)),
            Effect::MarkAborted(entry) => self.cx.work_for_core(snapshot_io(&self.cx).mark_aborted(entry)),
            Effect::Remove(entry, record) => {
                delete_undo_logs(&self.cx, &entry.job);
                self.cx.work_for_core(snapshot_io(&self.cx).remove(entry, record));
            }
            Effect::DeleteShared(job, names) => self.cx.work_for_core(snapshot_io(&self.cx).delete_shared(
                self.cx.services().checkpoint_root.clone(),
                job,
                names,
            )),
            Effect::Examine { job, entry, operator } => {
                self.cx.work_for_core(snapshot_io(&self.cx).examine(job, entry, operator))
            }
            Effect::Sweep { entry, .. } => self.cx.work_for_core(SnapshotIo::sweep(entry)),
            Effect::Prepare { record, attempt, placements, prepared, pins_start, retained } => {
                self.cx.work_for_core(
                    table_io(&self.cx).prepare(record, attempt, placements, prepared, pins_start, retained),
                );
            }
            Effect::RollBack { record, restored, placements, prepared } => {
                let former_writer = self.cx.state(|state| FormerWriter::of(state, &record));
                self.cx.work_for_core(table_io(&self.cx).roll_back(
                    record,
                    restored,
                    former_writer,
                    placements,
                    prepared,
                ))
            }
            Effect::LookForSplits { record, sources } => {
                self.cx.work_for_core(table_io(&self.cx).find_splits(record, sources))
            }
            Effect::CheckPartitions { record, source } => {
                self.cx.work_for_core(table_io(&self.cx).check_partitions(record, source))
            }
            Effect::SettleOutput(record, settlement) => {
                self.cx.work_for_core(table_io(&self.cx).settle_output(record, settlement))
            }
            Effect::KeepPositions(record, entry) => {
                self.cx.work_for_core(table_io(&self.cx).keep_positions(record, entry))
            }
            Effect::ReleaseGroups(record, snapshot) => {
                spawn_cleanup(table_io(&self.cx).release_groups(record, snapshot))
            }
            Effect::DeleteGroups(record) => {
                [&record.id].into_iter().chain(&record.predecessor).for_each(|job| delete_undo_logs(&self.cx, job));
                spawn_cleanup(table_io(&self.cx).delete_groups(record));
            }
            Effect::NoteRefusal(record, snapshot, error) => {
                spawn_cleanup(table_io(&self.cx).note_refusal(record, snapshot, error))
            }
            Effect::ForgetOutput { record, is_abandoned } => {
                spawn_cleanup(table_io(&self.cx).remove_markers(record, is_abandoned))
            }
            Effect::Slot(effect) => self.slots.execute(&self.cx, effect),
        }
    }
}

fn snapshot_io(cx: &Context) -> SnapshotIo {
    SnapshotIo::new(cx.services().store.clone(), cx.roots())
}

fn table_io(cx: &Context) -> TableIo {
    TableIo::new(cx.services())
}

/// Starts to delete the undo logs of a job, unless a restore can still need them.
fn delete_undo_logs(cx: &Context, job: &JobId) {
    let root = &cx.services().checkpoint_root;
    if let Some(deletion) = cx.state(|state| undo_logs::delete_if_obsolete(state, root, job)) {
        spawn_cleanup(async move {
            if let Err(error) = deletion.await {
                tracing::warn!(%error, "could not delete an undo log");
            }
        });
    }
}

/// Starts an effect without a result. The garbage collector removes anything that it leaves.
fn spawn_cleanup(cleanup: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(cleanup);
}
