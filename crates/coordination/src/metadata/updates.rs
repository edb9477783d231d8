//! The replicated state of updates, which replace the query of a running job.
//!
//! ```text
//! SAVING ──▶ REBUILDING ──▶ SWITCHING ──▶ COMPLETED      REBUILDING is skipped if no state must be rebuilt
//!    └───────────┴─────────────┴──▶ FAILED or CANCELLED  the old version runs on
//! ```
//!
//! Invariants:
//!
//! - A job has one graph at a time, and only one version has sinks in it.
//! - An update advances only at the job's newest barrier, which has paused the sources and whose output is committed.
//!   A job that keeps restarting switches at the snapshot from which it would restart ([`super::restart_loops`]).
//! - The entry that changes the graph also ends the attempt, so that no leader adopts subtasks of another graph.

use std::sync::Arc;

use weir_types::error::Facts;
use weir_types::graph::JobGraph;
use weir_types::ids::{BarrierId, JobId, RequestId, SnapshotId, StoreId};
use weir_types::job::{JobChange, JobState};
use weir_types::output::CommittedSink;
use weir_types::snapshot::{SnapshotKind, SnapshotState, SourcePositions};
use weir_types::time::Millis;
use weir_types::update::{
    PartialResult, Reversal, SavedState, ShadowRole, Undo, UpdateHistory, UpdateRecipe, WindowCuts,
};
use weir_types::{Code, Error, Result};

use super::{
    Applied, JobRecord, PendingUndo, PreviousPlan, Reply, SnapshotEntry, SourceRecord, State, Versions, next_state,
    no_job,
};
use crate::checkpoint::Trigger;
use crate::update::apply_cuts;

/// The progress of an update.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UpdateState {
    /// The old version is being saved and paused.
    #[default]
    Saving,
    /// The job runs the combined graph.
    Rebuilding,
    /// The job runs the new graph, but has no snapshot of it yet.
    Switching,
    /// The new version has completed a snapshot.
    Completed,
    /// An error has ended the update.
    Failed,
    /// A user has ended the update.
    Cancelled,
}

impl UpdateState {
    /// Returns the name that users see and that the log stores.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Saving => "SAVING",
            Self::Rebuilding => "REBUILDING",
            Self::Switching => "SWITCHING",
            Self::Completed => "COMPLETED",
            Self::Failed => "FAILED",
            Self::Cancelled => "CANCELLED",
        }
    }

    /// Returns the state with this name.
    pub fn parse(name: &str) -> Option<Self> {
        let all = [Self::Saving, Self::Rebuilding, Self::Switching, Self::Completed, Self::Failed, Self::Cancelled];
        all.into_iter().find(|state| state.as_str() == name)
    }
}

/// A graph with its sources.
#[derive(Clone, Debug, PartialEq)]
pub struct JobVersion {
    /// The graph.
    pub graph: JobGraph,
    /// The sources, at the positions where they start without a snapshot.
    pub sources: Vec<SourceRecord>,
}

/// Everything that is needed to carry out an update.
#[derive(Clone, Debug, PartialEq)]
pub struct UpdatePlan {
    /// The new script, with its secrets masked.
    pub sql: String,
    /// The new plan as `EXPLAIN` shows it.
    pub explain: String,
    /// The store that holds the streams of either version.
    pub store: Option<StoreId>,
    /// The version that runs before the update.
    pub old: JobVersion,
    /// The graph that runs during the rebuild, if one is needed.
    pub combined: Option<JobVersion>,
    /// The version that runs after the switch.
    pub new: JobVersion,
    /// The remaining decisions.
    pub recipe: UpdateRecipe,
}

impl UpdatePlan {
    /// Returns whether the update begins with a savepoint of the old version. A group omits one that would expire at once.
    pub fn takes_savepoint(&self) -> bool {
        self.new.graph.options.table_group.is_none() || self.recipe.savepoint_lifetime_ms != Some(0)
    }

    /// Returns the repair that the old version's tables need if the update is abandoned after its switch.
    pub fn undo(&self) -> Option<&Undo> {
        self.recipe.reversal.as_ref()?.undo.as_ref()
    }

    /// Returns a mark for each sink whose table shows the rows of the update `number` before a snapshot covers them.
    pub fn exposed_sinks(&self, number: u32) -> impl Iterator<Item = &PartialResult> {
        let marks = self.recipe.reversal.iter().flat_map(|reversal| &reversal.output.partial);
        marks.filter(move |mark| mark.update == number && mark.since.is_none())
    }

    /// Adds the new splits of a table to its sources in the combined graph and in the new version.
    fn add_splits(&mut self, added: &SourcePositions) {
        let original = |uid: &str| ShadowRole::parse(uid).map_or(uid, |(_, original)| original).to_owned();
        let sources = self.combined.iter_mut().chain([&mut self.new]).flat_map(|version| &mut version.sources);
        for source in sources.filter(|source| original(&source.uid) == original(&added.uid)) {
            for split in &added.splits {
                // The new version may no longer read the topic.
                let is_removed = |new: &SourceRecord| {
                    let has_log = |source: &SourceRecord| {
                        source.splits.iter().any(|known| known.context.log_id == split.context.log_id)
                    };
                    !has_log(new) && self.old.sources.iter().any(|old| old.uid == new.uid && has_log(old))
                };
                if !source.has(&split.split) && !is_removed(source) {
                    source.splits.push(split.clone());
                }
            }
        }
    }

    /// Returns the old version as it runs after a failed update, with the splits that it has gained during the rebuild.
    fn continued_old_version(&self) -> JobVersion {
        let mut old = self.old.clone();
        old.graph.options.holds_input = false;
        for source in &mut old.sources {
            let mut combined = self.combined.iter().flat_map(|combined| &combined.sources);
            if let Some(current) = combined.find(|current| current.uid == source.uid) {
                source.splits.clone_from(&current.splits);
            }
        }
        old
    }
}

/// The effect of an update on one operator, for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateStep {
    /// The operator's name.
    pub operator: String,
    /// One word, such as `kept` or `rebuilt`.
    pub action: String,
    /// The reason, and the data that is read.
    pub detail: String,
}

/// The latest update of a job.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JobUpdate {
    /// Counts the job's updates from 1.
    pub number: u32,
    /// The progress.
    pub state: UpdateState,
    /// The savepoint of the old version.
    pub savepoint: Option<SnapshotId>,
    /// The reason why the update has failed.
    pub failure: Option<Error>,
    /// The effects on the operators.
    pub steps: Vec<UpdateStep>,
    /// The plan, until the update has ended.
    pub plan: Option<Arc<UpdatePlan>>,
    /// The number of times that any update has restarted the job with a graph.
    pub graph_changes: u32,
    /// The barrier at which this update last advanced.
    pub handover_barrier: BarrierId,
    /// The first barrier whose snapshot was taken by the last version that has completed an update, or 0 if there is none.
    pub version_barrier: BarrierId,
    /// The lasting effects of this update and of earlier ones.
    pub history: UpdateHistory,
    /// The repair that the old version has not completed, if the update was abandoned after its switch.
    pub undo: Option<PendingUndo>,
}

/// A planned update.
#[derive(Clone, Debug, PartialEq)]
pub struct NewUpdate {
    /// The request id that the client chose.
    pub request: RequestId,
    /// The job.
    pub job: JobId,
    /// The update's number, which rejects a plan that another update has outdated.
    pub number: u32,
    /// The plan.
    pub plan: Arc<UpdatePlan>,
    /// The effects on the operators.
    pub steps: Vec<UpdateStep>,
}

/// A transition of an update.
#[derive(Clone, Debug, PartialEq)]
pub enum UpdateChange {
    /// The savepoint of the old version is complete.
    Saved(SnapshotId),
    /// The job restarts from this checkpoint with its next graph.
    Advance(SnapshotId),
    /// As [`Self::Advance`], for an update that changes windows at these cuts.
    Cut(SnapshotId, WindowCuts),
    /// A table has new partitions, and the rebuild restarts with them.
    AddSplits(SourcePositions),
    /// The job keeps restarting, and switches at its newest snapshot.
    Force,
    /// The old version runs on because of an error.
    Fail(Error),
    /// The old version runs on at a user's request.
    Cancel,
    /// The old version has failed while it removed the rows of the abandoned one, and restarts without that repair.
    GiveUpUndo,
}

impl JobRecord {
    /// Returns the state of the job's latest update.
    pub fn update_state(&self) -> Option<UpdateState> {
        self.update.as_ref().map(|update| update.state)
    }

    /// Returns whether an update is in progress and has not switched yet.
    pub fn awaits_switch(&self) -> bool {
        matches!(self.update_state(), Some(UpdateState::Saving | UpdateState::Rebuilding))
    }

    /// Rejects an operation that must wait for the switch of an update.
    pub(crate) fn check_not_updating(&self) -> Result<()> {
        if self.awaits_switch() { Err(self.updating()) } else { Ok(()) }
    }

    fn updating(&self) -> Error {
        if self.update.as_ref().and_then(|update| update.plan.as_ref()).is_some_and(|plan| plan.recipe.is_resync) {
            return Error::new(Code::FailedPrecondition, format!("job {} is being updated by a resync", self.id))
                .with_hint("Try again when `weir update JOB --status` shows COMPLETED.");
        }
        Error::new(Code::FailedPrecondition, format!("job {} is being updated", self.id))
            .with_hint("Wait for the update, or end it with `weir update JOB --cancel`.")
    }

    /// Returns the number of the job's next update.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the job cannot be updated now.
    pub fn next_update(&self) -> Result<u32> {
        if self.update.as_ref().is_some_and(|update| update.plan.is_some()) {
            return Err(self.updating());
        }
        let runs =
            matches!(self.state, JobState::Created | JobState::Starting | JobState::Running | JobState::Restarting);
        if !runs || self.output.ending.is_some() {
            return Err(Error::new(
                Code::FailedPrecondition,
                format!("job {} is {} and cannot be updated", self.id, self.state),
            )
            .with_hint("Add --resume to continue a job that has ended."));
        }
        Ok(self.update.as_ref().map_or(1, |update| update.number.saturating_add(1)))
    }

    /// Returns the first barrier whose snapshot the job's current graph can start from.
    pub(crate) fn first_usable_barrier(&self) -> BarrierId {
        match &self.update {
            None => BarrierId(0),
            Some(update) if matches!(update.state, UpdateState::Rebuilding | UpdateState::Switching) => {
                update.handover_barrier
            }
            Some(update) => update.version_barrier,
        }
    }

    /// Completes an update that has switched, when the job has taken a snapshot or has finished.
    pub(super) fn complete_update(&mut self) {
        if let Some(update) = self.update.as_mut().filter(|update| update.state == UpdateState::Switching) {
            update.state = UpdateState::Completed;
            update.version_barrier = update.handover_barrier.next();
            confirm_version(&mut self.versions, update);
            update.plan = None;
        }
    }

    /// Ends the update of a job that has ended.
    pub(super) fn end_update(&mut self) {
        if self.state == JobState::Finished {
            self.complete_update();
        }
        if let Some(update) = self.update.as_mut().filter(|update| update.plan.is_some()) {
            let message = format!("job {} became {} during its update", self.id, self.state);
            update.failure =
                Some(Error::new(Code::FailedPrecondition, message).with_hint("`weir job show` has the details."));
            if update.state == UpdateState::Switching {
                confirm_version(&mut self.versions, update);
            }
            update.state = UpdateState::Failed;
            update.plan = None;
        }
    }

    pub(super) fn restart_with(&mut self, version: &JobVersion, update: &mut JobUpdate) {
        let parallelism = self.graph.options.parallelism;
        self.graph = version.graph.clone();
        self.sources.clone_from(&version.sources);
        self.set_parallelism(parallelism);
        self.state = next_state(self, JobChange::Restart).unwrap_or(self.state);
        update.graph_changes += 1;
    }

    fn prepare_sinks(&mut self, next: &JobGraph) {
        let old_sinks = self.committed_sinks();
        let is_new = |sink: &CommittedSink| old_sinks.iter().all(|old| old.uid != sink.uid);
        if CommittedSink::of(next).iter().any(is_new) {
            // All output so far is confirmed, and earlier attempts have left no markers in the new destinations.
            self.output.committed = None;
            self.output.markers_since = None;
        }
    }

    /// Returns the way back, if an update has switched but the new version has committed nothing.
    pub fn reversal(&self) -> Option<&Reversal> {
        if self.update_state() != Some(UpdateState::Switching) || self.output.ending.is_some() {
            return None;
        }
        self.update.as_ref()?.plan.as_ref()?.recipe.reversal.as_ref()
    }

    /// Returns the savepoint whose state an attempt needs together with the job's own snapshot of this barrier.
    pub fn saved_state(&self, barrier: BarrierId) -> Option<&SavedState> {
        let update = self.update.as_ref().filter(|update| update.state == UpdateState::Rebuilding)?;
        update.plan.as_ref()?.recipe.saved_state.as_ref().filter(|_| update.handover_barrier == barrier)
    }

    fn advance_update(&mut self, plan: &UpdatePlan, update: &mut JobUpdate, paused_at: Millis, cuts: &WindowCuts) {
        update.handover_barrier = self.last_barrier;
        if update.state == UpdateState::Saving
            && let Some(combined) = &plan.combined
        {
            update.state = UpdateState::Rebuilding;
            return self.restart_with(combined, update);
        }
        self.switch(plan, update, paused_at, cuts);
    }

    fn switch(&mut self, plan: &UpdatePlan, update: &mut JobUpdate, at: Millis, cuts: &WindowCuts) {
        if let Some(cause) = plan.recipe.cause {
            let current = self.current_version();
            self.versions.begin(current, cause, at);
        }
        self.prepare_sinks(&plan.new.graph);
        self.sql.clone_from(&plan.sql);
        self.plan.clone_from(&plan.explain);
        update.history.output.clone_from(&plan.recipe.output);
        for partial in &mut update.history.output.partial {
            partial.since = partial.since.or(Some(at));
        }
        update.state = UpdateState::Switching;
        self.restart_with(&plan.new, update);
        apply_cuts(&mut self.graph, &plan.recipe.window_changes, cuts);
    }

    /// `switched_at` is the checkpoint of the switch, if the job would restart from it.
    fn abandon_update(
        &mut self,
        plan: &Arc<UpdatePlan>,
        update: &mut JobUpdate,
        switched_at: Option<SnapshotId>,
        failure: Option<Error>,
    ) {
        if let Some(Reversal { sql, explain, output, undo }) = self.reversal().cloned() {
            update.undo = undo.and(switched_at).map(|snapshot| PendingUndo { snapshot, plan: Arc::clone(plan) });
            self.prepare_sinks(&plan.old.graph);
            self.sql = sql;
            self.plan = explain;
            update.history.output = output;
            update.history.abandoned_attempt = Some(self.attempt);
            if plan.recipe.cause.is_some() {
                self.versions.abandon();
            }
        }
        // Once the savepoint exists, the sources may be paused, so the job restarts even if its graph is unchanged.
        let may_be_paused = update.savepoint.is_some() || !plan.takes_savepoint() || plan.old.graph.options.holds_input;
        if may_be_paused || update.state != UpdateState::Saving {
            self.restart_with(&plan.continued_old_version(), update);
        }
        update.state = if failure.is_some() { UpdateState::Failed } else { UpdateState::Cancelled };
        update.failure = failure.map(|error| if plan.recipe.is_resync { error } else { with_repeat_hint(error) });
        update.plan = None;
    }
}

/// Replaces the hint of an update that has failed because a captured table is out of sync. The old version meets the same
/// change, and starts a resync or reports the remedies itself.
fn with_repeat_hint(error: Error) -> Error {
    if error.facts.as_deref() != Some(&Facts::OutOfSync) {
        return error;
    }
    error.with_hint(
        "The job continues with its previous version, which by default copies the table again. Repeat the update when \
         `weir update JOB --status` shows that this resync is COMPLETED.",
    )
}

/// Keeps the old version of an update whose switch is final, as the target of a rollback.
fn confirm_version(versions: &mut Versions, update: &JobUpdate) {
    if let Some(plan) = update.plan.as_ref().filter(|plan| plan.recipe.cause.is_some()) {
        let explain = plan.recipe.reversal.as_ref().map(|reversal| reversal.explain.clone()).unwrap_or_default();
        versions.confirm(Some(PreviousPlan { graph: plan.old.graph.clone(), explain }));
    }
}

impl State {
    /// Returns the completed snapshots that a job's current graph can start from.
    pub(crate) fn snapshots_of_version(&self, job: &JobRecord) -> impl Iterator<Item = &SnapshotEntry> {
        let first = job.first_usable_barrier();
        let completed = self.snapshots.of_job(&job.id).into_iter().flat_map(|sums| sums.completed.iter());
        completed.filter_map(|(_, id)| self.snapshots.get(id)).filter(move |entry| entry.barrier >= first)
    }

    /// Returns the time at which a savepoint expires. Only those that updates have taken do, unless they are pinned.
    pub fn savepoint_expiry(&self, now: Millis, entry: &SnapshotEntry) -> Option<Millis> {
        let is_automatic = entry.kind == SnapshotKind::Savepoint && entry.trigger == Trigger::Update;
        if !is_automatic || entry.state != SnapshotState::Completed || entry.annotations.pinned {
            return None;
        }
        let lifetimes = &self.jobs.get(&entry.job)?.update.as_ref()?.history.savepoint_lifetimes;
        let (_, lifetime_ms) = lifetimes.iter().rfind(|(after, _)| *after < entry.barrier)?;
        Some(self.clock.time_of(now, entry.ended_at?).plus(*lifetime_ms))
    }

    /// Returns an expired savepoint that no update or job needs.
    pub(crate) fn expired_savepoint(&self, now: Millis) -> Option<&SnapshotEntry> {
        let updated = self.jobs.values().filter(|job| job.update.as_ref().is_some_and(|update| update.plan.is_none()));
        updated.flat_map(|job| self.snapshots_of(&job.id)).find(|entry| {
            self.savepoint_expiry(now, entry).is_some_and(|at| at <= now)
                && self.deletion_refusal(entry, false).is_none()
        })
    }

    /// Rejects the completion of a snapshot whose version the job has abandoned.
    pub(super) fn check_version(&self, entry: &SnapshotEntry) -> Result<()> {
        let abandoned = self.jobs.get(&entry.job).and_then(|job| job.update.as_ref()?.history.abandoned_attempt);
        if abandoned.is_some_and(|attempt| entry.attempt <= attempt) {
            return Err(Error::fenced(format!("snapshot {} belongs to an abandoned update", entry.id)));
        }
        Ok(())
    }

    pub(super) fn begin_update(&mut self, new: NewUpdate) -> Reply {
        let NewUpdate { request: _, job, number, plan, steps } = new;
        self.check_update_quota(self.job(&job)?, &plan.new.graph)?;
        self.check_table_names(self.job(&job)?, &plan.new.graph)?;
        for artifact in plan.new.graph.artifacts() {
            self.check_artifact(&self.job(&job)?.namespace, &artifact.hash)?;
        }
        let record = self.jobs.get_mut(&job).ok_or_else(|| no_job(job.as_str()))?;
        if record.next_update()? != number || record.sources != plan.old.sources {
            return Err(Error::new(
                Code::FailedPrecondition,
                format!("job {job} changed while its update was being planned"),
            )
            .with_hint("Try again."));
        }
        record.store.clone_from(&plan.store);
        if plan.recipe.renews_logins {
            // The leader needs the new logins to commit the output of the update's first snapshot.
            for (operator, planned) in record.graph.operators.iter_mut().zip(&plan.old.graph.operators) {
                operator.spec = planned.spec.clone();
            }
        }
        let JobUpdate { graph_changes, version_barrier, mut history, .. } = record.update.take().unwrap_or_default();
        history.savepoint_lifetimes.extend(plan.recipe.savepoint_lifetime_ms.map(|ms| (record.last_barrier, ms)));
        history.savepoint_lifetimes.dedup_by_key(|(_, ms)| *ms);
        for source in [&plan.old, &plan.new].into_iter().chain(&plan.combined).flat_map(|version| &version.sources) {
            history.streams.extend(source.group.as_ref().map(|group| (source.uid.clone(), group.stream.to_string())));
        }
        history.slots.extend(plan.recipe.removed_slots.clone());
        record.update = Some(JobUpdate {
            number,
            steps,
            plan: Some(plan),
            graph_changes,
            version_barrier,
            history,
            ..JobUpdate::default()
        });
        Ok(Applied { job: Some(job), ..Applied::default() })
    }

    /// Returns the barrier at which [`UpdateChange::Force`] would switch now.
    fn forced_barrier(&self, job: &JobRecord) -> Option<BarrierId> {
        let update = job.update.as_ref().filter(|update| update.state == UpdateState::Saving)?;
        if self.has_unfinished_snapshot(job) {
            return None;
        }
        self.forced_switch_barrier(job, update.plan.as_ref()?, update.number).ok()
    }

    pub(super) fn change_update(&mut self, now: Millis, job: JobId, number: u32, change: UpdateChange) -> Reply {
        if change == UpdateChange::GiveUpUndo {
            return self.give_up_undo(job, number);
        }
        let forced_at = if change == UpdateChange::Force { self.forced_barrier(self.job(&job)?) } else { None };
        let positions = self.recovery_point(&job).map(|entry| entry.sources.clone()).unwrap_or_default();
        let newest = self.recovery_point(&job).map(|entry| (entry.id.clone(), entry.barrier));
        let has_snapshot = self.has_had_snapshot(self.job(&job)?);
        let record = self.jobs.get_mut(&job).ok_or_else(|| no_job(job.as_str()))?;
        let goes_back = matches!(change, UpdateChange::Fail(_) | UpdateChange::Cancel) && record.reversal().is_some();
        let current =
            record.update.clone().filter(|update| update.number == number && (record.awaits_switch() || goes_back));
        let Some((plan, mut update)) = current.and_then(|update| Some((update.plan.clone()?, update))) else {
            return Err(Error::new(
                Code::FailedPrecondition,
                format!("update {number} of job {job} has already switched or ended"),
            )
            .with_hint("`weir update JOB --rollback` returns to the previous version."));
        };
        let cuts = match &change {
            UpdateChange::Cut(_, cuts) => cuts.clone(),
            _ => WindowCuts::new(),
        };
        let switched_at = newest.filter(|(_, barrier)| *barrier == update.handover_barrier).map(|(id, _)| id);
        match change {
            UpdateChange::Saved(savepoint) => update.savepoint = Some(savepoint),
            UpdateChange::AddSplits(added) => {
                let mut extended = UpdatePlan::clone(&plan);
                extended.add_splits(&added);
                let combined = extended.combined.as_ref().filter(|_| update.state == UpdateState::Rebuilding);
                let combined = combined.ok_or_else(|| Error::fenced(format!("job {job} is not rebuilding state")))?;
                record.restart_with(combined, &mut update);
                update.plan = Some(Arc::new(extended));
            }
            UpdateChange::Advance(checkpoint) | UpdateChange::Cut(checkpoint, _) => {
                let is_paused = self.snapshots.get(&checkpoint).is_some_and(|entry| {
                    entry.trigger == Trigger::UpdatePause
                        && entry.is_complete_and_whole()
                        && entry.attempt == record.attempt
                        && entry.barrier == record.last_barrier
                });
                if !is_paused || record.state != JobState::Running || record.output.pending.is_some() {
                    return Err(Error::fenced(format!("job {job} is no longer paused at checkpoint {checkpoint}")));
                }
                let paused_at = self.snapshots.get(&checkpoint).map_or(now, |entry| entry.triggered_at);
                record.advance_update(&plan, &mut update, paused_at, &cuts);
            }
            UpdateChange::Force => {
                update.handover_barrier = forced_at
                    .ok_or_else(|| Error::fenced(format!("job {job} can no longer switch at its snapshot")))?;
                // The attempt may still be running, and must not complete a snapshot of the old graph.
                update.history.abandoned_attempt = Some(record.attempt);
                record.switch(&plan, &mut update, now, &cuts);
                let marks = plan.sinks_with_stale_keys(number, has_snapshot);
                let detail = "the table may hold keys that the old version wrote after its last snapshot";
                let stale =
                    marks.map(|mark| PartialResult { detail: detail.to_owned(), since: Some(now), ..mark.clone() });
                update.history.output.partial.extend(stale);
            }
            UpdateChange::Fail(error) => record.abandon_update(&plan, &mut update, switched_at, Some(error)),
            UpdateChange::Cancel => record.abandon_update(&plan, &mut update, switched_at, None),
            UpdateChange::GiveUpUndo => {}
        }
        if update.state == UpdateState::Switching {
            update.history.output.record_final_positions(&positions);
            update.history.output.record_replaced_version(update.savepoint.as_ref(), &positions);
        }
        record.update = Some(update);
        Ok(Applied { job: Some(job), ..Applied::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_table_that_is_out_of_sync_makes_the_hint_advise_a_repetition() {
        let error = Error::new(Code::Unsupported, "the table was truncated").with_hint("Run a resync.");
        assert_eq!(with_repeat_hint(error.clone()), error);
        let hint = with_repeat_hint(Error { facts: Some(Box::new(Facts::OutOfSync)), ..error }).hint;
        assert!(hint.unwrap().contains("Repeat the update"));
    }
}
