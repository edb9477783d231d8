//! Tracks the repair of a job's tables after an update was abandoned between its switch and its first snapshot.
//!
//! Invariant: the tables count as partial until a snapshot has confirmed the repair, so a repair that never runs is
//! still reported.

use std::sync::Arc;

use weir_types::changelog::Takes;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::time::Millis;
use weir_types::update::{SinkCorrection, UpdateHistory};
use weir_types::{Code, Error, Result};

use super::{Applied, JobRecord, JobUpdate, JobVersion, Reply, State, UpdateChange, UpdatePlan, no_job};

/// The version of the [rules](super::RULES) from which a failed repair is tried in a second way.
const SECOND_REPAIR_RULES: u32 = 9;

/// An abandoned update whose rows the old version has yet to remove.
#[derive(Clone, Debug, PartialEq)]
pub struct PendingUndo {
    /// The checkpoint of the switch. Every attempt that starts from it performs the repair.
    pub snapshot: SnapshotId,
    /// The plan of the abandoned update.
    pub plan: Arc<UpdatePlan>,
}

impl PendingUndo {
    /// Returns the repair to try after this one has failed, if any. A row that the destination has rejected, and that has
    /// failed the update, is rejected again when a changelog retracts it.
    fn without_old_values(self) -> Option<Self> {
        let mut plan = UpdatePlan::clone(&self.plan);
        let is_changelog = |correction: &&mut SinkCorrection| {
            let table = self.plan.old.graph.operator(correction.sink).and_then(|sink| sink.spec.table());
            !correction.omits_old_values && table.is_some_and(|(_, table)| table.takes() == Takes::All)
        };
        let mut changelogs =
            plan.recipe.reversal.as_mut()?.undo.as_mut()?.corrections.iter_mut().filter(is_changelog).peekable();
        changelogs.peek()?;
        for correction in changelogs {
            correction.omits_old_values = true;
            correction.removed_columns.clear();
        }
        Some(Self { plan: Arc::new(plan), ..self })
    }
}

impl JobRecord {
    /// Returns the repair that the job has not completed.
    pub fn pending_undo(&self) -> Option<&PendingUndo> {
        self.update.as_ref()?.undo.as_ref()
    }
}

impl State {
    /// Rejects an update that would replace a repair. A job that cannot complete the repair can still be updated.
    ///
    /// # Errors
    /// `UNAVAILABLE`, so that a client repeats its request.
    pub fn check_not_undoing(&self, job: &JobRecord) -> Result<()> {
        if job.pending_undo().is_none() || self.fails_repeatedly(job) {
            return Ok(());
        }
        let message = format!("job {} is removing the rows of an abandoned update from its tables", job.id);
        Err(Error::new(Code::Unavailable, message).with_hint("Try again after the job's next checkpoint."))
    }

    /// Rejects the cancellation of a switch that would leave rows of the new version behind, unless the job cannot complete it.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION`.
    pub fn check_reversible(&self, job: &JobRecord) -> Result<()> {
        let plan = job.reversal().and(job.update.as_ref()).and_then(|update| update.plan.as_ref());
        let Some(table) = plan.and_then(|plan| plan.recipe.irreversible_tables.first()) else { return Ok(()) };
        if self.fails_repeatedly(job) {
            return Ok(());
        }
        let id = &job.id;
        let message =
            format!("{table} is receiving rows of the new version, which a cancellation could not remove exactly");
        Err(Error::new(Code::FailedPrecondition, message).with_hint(format!(
            "Wait for the update, and then run `weir update {id} --rollback`. If it cannot complete, add --force."
        )))
    }

    /// Returns a failing job to its old version if it has no snapshot of the new one, so that it can be resumed.
    pub(super) fn abandon_switch(&mut self, now: Millis, job: &JobId) {
        let reversible = self.jobs.get(job).filter(|job| job.reversal().is_some() && job.output.lost_since.is_none());
        let Some((record, update)) = reversible.and_then(|record| Some((record, record.update.as_ref()?))) else {
            return;
        };
        let state = record.state;
        let error = Error::new(Code::FailedPrecondition, format!("job {job} has failed during its update"))
            .with_hint("`weir job show` has the details, and `weir resume` continues the old version.");
        let _accepted = self.change_update(now, job.clone(), update.number, UpdateChange::Fail(error));
        // The return would otherwise count as a restart.
        self.jobs.get_mut(job).into_iter().for_each(|record| record.state = state);
    }

    pub(super) fn give_up_undo(&mut self, job: JobId, number: u32) -> Reply {
        let record = self.jobs.get_mut(&job).ok_or_else(|| no_job(job.as_str()))?;
        let mut update = record
            .update
            .take_if(|update| update.number == number && update.undo.is_some())
            .ok_or_else(|| Error::fenced(format!("job {job} is not undoing update {number}")))?;
        update.undo =
            update.undo.take().filter(|_| self.rules >= SECOND_REPAIR_RULES).and_then(PendingUndo::without_old_values);
        record.restart_with(&JobVersion { graph: record.graph.clone(), sources: record.sources.clone() }, &mut update);
        record.update = Some(update);
        Ok(Applied { job: Some(job), ..Applied::default() })
    }

    /// Ends the repair of a job that has completed a snapshot.
    pub(super) fn complete_undo(&mut self, job: &JobId) {
        // An attempt that fell back to an older snapshot has not performed the repair.
        let has_fallen_back = |job: &JobRecord| job.fallback.as_ref().is_some_and(|last| last.attempt == job.attempt);
        let is_repaired = !self.jobs.get(job).is_some_and(has_fallen_back);
        let mut next = Some(job.clone());
        while let Some(record) = next.and_then(|job| self.jobs.get_mut(&job))
            && let Some(update) = &mut record.update
            && let Some(pending) = update.undo.take()
        {
            if is_repaired && let Some(undo) = pending.plan.undo() {
                update.history.output.clone_from(&undo.output);
            }
            next = record.predecessor.clone();
        }
    }

    /// Passes the repair to a job that resumes the same plan from the checkpoint of the switch.
    pub(super) fn inherit_undo(&mut self, predecessor: &JobId, successor: &JobId) {
        let Some((old, new)) = self.jobs.get(predecessor).zip(self.jobs.get(successor)) else { return };
        let Some((update, pending)) = old.update.as_ref().zip(old.pending_undo()) else { return };
        let layout = |job: &JobRecord| {
            let operators = job.graph.operators.iter();
            Vec::from_iter(operators.map(|operator| (operator.id, operator.uid.clone(), operator.schema.clone())))
        };
        let exact = new.restore.as_ref().filter(|restore| restore.partial.is_empty());
        if exact.and_then(|restore| restore.snapshot.as_ref()) != Some(&pending.snapshot) || layout(old) != layout(new)
        {
            return;
        }
        let inherited = JobUpdate {
            number: update.number,
            state: update.state,
            failure: update.failure.clone(),
            steps: update.steps.clone(),
            history: UpdateHistory { output: update.history.output.clone(), ..UpdateHistory::default() },
            undo: Some(pending.clone()),
            ..JobUpdate::default()
        };
        if let Some(record) = self.jobs.get_mut(successor) {
            record.update = Some(inherited);
        }
    }
}
