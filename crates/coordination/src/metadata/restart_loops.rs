//! Decides whether an update can switch at the newest snapshot of a job that keeps restarting, or that has ended.
//!
//! Such a job returns to its newest snapshot after each failure. The new version can start from there just as well. If it
//! needs the old version to run beside it, the job must have been resumed with its input held.

use weir_types::connector::Replay;
use weir_types::graph::{OperatorSpec, UndoLogging};
use weir_types::ids::BarrierId;
use weir_types::snapshot::SnapshotState;
use weir_types::update::PartialResult;

use super::{JobRecord, Recovery, State, UpdatePlan};

/// The number of failures without a snapshot between them that make a restart loop.
const LOOP_FAILURES: usize = 3;

impl UpdatePlan {
    /// Returns the reason why the old version must read further input before the switch, if it must.
    pub fn obstacle_to_held_input(&self, number: u32) -> Option<&'static str> {
        let is_copied = |spec: &OperatorSpec| matches!(spec, OperatorSpec::Source(scan) if scan.connector.kind.descriptor().replay == Replay::CurrentRows);
        if self.old.graph.operators.iter().any(|operator| is_copied(&operator.spec)) {
            return Some("it reads the current rows of a database");
        }
        self.rejects_stale_keys(number, true).then_some("the edit changes the keys of an at-least-once table")
    }

    /// Returns whether a table would keep stale keys, although the plan promises its exact rows.
    fn rejects_stale_keys(&self, number: u32, has_snapshot: bool) -> bool {
        // A table that the plan already reports as partial loses no guarantee.
        let is_exact = |mark: &PartialResult| {
            self.recipe.output.partial.iter().all(|partial| partial.uid != mark.uid || partial.has_known_keys)
        };
        self.recipe.rejects_stale_keys && self.sinks_with_stale_keys(number, has_snapshot).any(is_exact)
    }

    /// Returns the sinks that would keep keys which the old version wrote after its newest snapshot, and which the new
    /// version neither writes nor deletes.
    pub(super) fn sinks_with_stale_keys(
        &self,
        number: u32,
        has_snapshot: bool,
    ) -> impl Iterator<Item = &PartialResult> {
        let graph = &self.old.graph;
        let is_updating = move |uid: &str| {
            graph
                .operators
                .iter()
                .any(|sink| sink.uid.as_deref() == Some(uid) && !graph.changelog(sink.id).is_inserts())
        };
        let is_undone = move |uid: &str| {
            self.recipe.undo_logs.get(uid).is_some_and(|logging| *logging == UndoLogging::Always || !has_snapshot)
        };
        let marks = self.exposed_sinks(number);
        marks.filter(move |mark| !mark.has_known_keys && is_updating(&mark.uid) && !is_undone(&mark.uid))
    }
}

impl State {
    /// Returns whether a job has taken a snapshot, or has started from one.
    pub(super) fn has_had_snapshot(&self, job: &JobRecord) -> bool {
        !matches!(self.recovery(job), Recovery::Nothing)
    }

    /// Returns whether a job has failed repeatedly since its newest snapshot.
    pub fn fails_repeatedly(&self, job: &JobRecord) -> bool {
        let progressed_at = self.recovery_point(&job.id).and_then(|entry| entry.ended_at);
        job.failures.times().into_iter().filter(|at| Some(*at) > progressed_at).count() >= LOOP_FAILURES
    }

    /// Returns whether a snapshot of a job is queued or in progress.
    pub(crate) fn has_unfinished_snapshot(&self, job: &JobRecord) -> bool {
        let mut states = self.snapshots_of(&job.id).into_iter().map(|entry| entry.state);
        states.any(|state| matches!(state, SnapshotState::Queued | SnapshotState::InProgress))
    }

    /// Returns the barrier at which the new version can take over from a job that does not run.
    ///
    /// # Errors
    /// The reason why it cannot.
    pub fn forced_switch_barrier(
        &self,
        job: &JobRecord,
        plan: &UpdatePlan,
        number: u32,
    ) -> Result<BarrierId, &'static str> {
        let barrier = self.restart_barrier(job, plan)?;
        if plan.rejects_stale_keys(number, self.has_had_snapshot(job)) {
            return Err("the edit changes the keys of an at-least-once table, which would keep the keys that the old \
                 version wrote after that snapshot; repair the failure in an update of its own, or accept such keys \
                 with --from-now");
        }
        Ok(barrier)
    }

    fn restart_barrier(&self, job: &JobRecord, plan: &UpdatePlan) -> Result<BarrierId, &'static str> {
        if job.output.pending.is_some() || job.output.ending.is_some() {
            return Err("its output is not committed");
        }
        let point = match self.recovery(job) {
            // Without any state, there is nothing to rebuild or to correct.
            Recovery::Nothing => return Ok(job.last_barrier),
            Recovery::From(point) if point.own && point.passed_over.is_empty() => point,
            Recovery::From(_) | Recovery::Lost(_) => return Err("it has no intact snapshot of its own"),
        };
        if plan.combined.is_some() {
            return Err("the edit needs a rebuild, during which the old version must run; --from-now needs none");
        }
        if !plan.recipe.window_changes.is_empty() {
            return Err("the windows change, and the time of that change is chosen at a new checkpoint");
        }
        if !plan.recipe.removed_sorts.is_empty() {
            return Err("a sort is removed, and only a new checkpoint shows that no rows wait in it");
        }
        // A correction compares state, and would miss the rows that were in flight.
        if job.graph.options.unaligned_after_ms().is_some() {
            return Err("its checkpoints are unaligned");
        }
        let entry = point.snapshot.and_then(|snapshot| self.snapshots.get(&snapshot));
        entry.map(|entry| entry.barrier).ok_or("its snapshot is not in the catalogue")
    }
}
