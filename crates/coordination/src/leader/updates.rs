//! Drives updates: requests their snapshots, proposes their transitions, and restarts a job whose graph has changed.
//!
//! Every step follows from the replicated state, so a new leader continues an update by taking another checkpoint.
//!
//! Invariant: before the switch, only this module requests snapshots of the job, because any barrier resumes paused sources.

use weir_types::control::SubtaskStatus;
use weir_types::deployment::SubtaskState;
use weir_types::graph::OperatorSpec;
use weir_types::ids::{Attempt, JobId, RequestId, SnapshotId};
use weir_types::job::JobState;
use weir_types::snapshot::{SnapshotKind, SourcePositions, SplitPosition};
use weir_types::time::Millis;
use weir_types::update::{ShadowRole, WindowCuts, is_seeding};
use weir_types::{Code, Error, Result};

use super::event::{Effect, Then};
use super::turn::Turn;
use super::{Awaited, Core};
use crate::checkpoint::{Contents, Trigger};
use crate::metadata::{Command, JobRecord, JobVersion, State, UpdateChange, UpdateState};
use crate::scheduler::{self, JobPlan};
use crate::update::{
    StoredRowCounts, TimeIndex, are_removed_sorts_empty, choose_cuts, has_equal_event_times, is_caught_up, stored_rows,
};

/// The first pause between two checkpoints of a rebuild. It doubles up to the checkpoint interval.
const PAUSE_MS_MIN: u64 = 100;
/// The longest pause between two checkpoints of a rebuild.
const PAUSE_MS_MAX: u64 = 10_000;
/// A checkpoint that takes less time than this leaves little work for the one that pauses the sources.
const QUICK_MS: u64 = 500;
/// The number of slower checkpoints after which the sources are paused anyway.
const SLOW_CHECKPOINTS_MAX: u32 = 2;
/// The number of consecutive failed snapshots that fail an update.
const FAILURES_MAX: u32 = 8;
/// The number of job failures after which an update gives up saving the old version.
const JOB_FAILURES_MAX: u32 = 5;
/// How much longer than the idle timeout the event times of the versions may differ before the update fails.
const ALIGNMENT_MS_MAX: u64 = 120_000;

/// The next step of an update.
#[derive(Clone, Debug, Default)]
enum NextStep {
    /// Take a snapshot while the job runs.
    #[default]
    Probe,
    /// Take a checkpoint that pauses the sources. This step has been due since the given time.
    Pause(Millis),
    /// Propose a transition.
    Propose(UpdateChange),
}

/// The leader's own state of an update.
#[derive(Debug)]
pub(super) struct UpdateDriver {
    /// The job as of the last transition that the leader has acted on.
    known: Box<JobRecord>,
    next: NextStep,
    /// The time before which no snapshot is requested.
    not_before: Option<Millis>,
    is_proposing: bool,
    pause_ms: u64,
    slow_checkpoints: u32,
    failures: u32,
    has_equal_event_times: bool,
    are_removed_sorts_empty: bool,
    /// Whether the shadows were still receiving stored rows at the newest snapshot.
    is_seeding: bool,
    /// The cuts with which the update would switch at the newest snapshot.
    cuts: Result<WindowCuts>,
    /// Whether the versions were not aligned when the sources last paused.
    has_missed_switch: bool,
    first_missed_at: Option<Millis>,
}

impl UpdateDriver {
    fn new(record: &JobRecord, now: Millis) -> Self {
        // The checkpoints of a group are frequent, so its sources can pause without a probe.
        let saving = record.update.as_ref().filter(|update| update.state == UpdateState::Saving);
        let pauses_at_once = saving.and_then(|update| update.plan.as_ref()).is_some_and(|plan| !plan.takes_savepoint());
        Self {
            known: Box::new(record.clone()),
            next: if pauses_at_once { NextStep::Pause(now) } else { NextStep::Probe },
            not_before: None,
            is_proposing: false,
            pause_ms: PAUSE_MS_MIN,
            slow_checkpoints: 0,
            failures: 0,
            has_equal_event_times: false,
            are_removed_sorts_empty: false,
            is_seeding: false,
            cuts: Ok(WindowCuts::new()),
            has_missed_switch: false,
            first_missed_at: None,
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.not_before
    }

    /// Records a missed switch, and returns whether the first one was too long ago.
    fn is_overdue(&mut self, now: Millis) -> bool {
        let patience_ms = self.known.graph.options.source_idle_timeout_ms.saturating_add(ALIGNMENT_MS_MAX);
        now.since(*self.first_missed_at.get_or_insert(now)) > patience_ms
    }

    /// Returns the transition for a job that keeps failing before its update has paused it.
    fn leave_restart_loop(&self, state: &State, job: &JobRecord) -> Option<UpdateChange> {
        let update = job.update.as_ref().filter(|update| update.state == UpdateState::Saving)?;
        let plan = update.plan.as_ref()?;
        if plan.recipe.is_resync {
            // The sinks may hold rows from after the snapshot, which the halted sources would never repeat.
            let error = Error::new(Code::FailedPrecondition, "the job restarted before its tables were halted")
                .with_hint(format!("Run `weir resync {}` again.", job.id));
            return (job.failures.total > self.known.failures.total).then_some(UpdateChange::Fail(error));
        }
        let has_given_up = job.failures.total.saturating_sub(self.known.failures.total) >= JOB_FAILURES_MAX;
        if !(has_given_up || (job.state == JobState::Restarting && state.fails_repeatedly(job))) {
            return None;
        }
        match state.forced_switch_barrier(job, plan, update.number) {
            Ok(_) => (!state.has_unfinished_snapshot(job)).then_some(UpdateChange::Force),
            Err(obstacle) => has_given_up.then(|| UpdateChange::Fail(restart_loop(&job.id, obstacle))),
        }
    }

    fn back_off(&mut self, now: Millis) {
        let longest = self.known.graph.options.checkpoint_interval_ms.unwrap_or(PAUSE_MS_MAX);
        self.not_before = Some(now.plus(self.pause_ms));
        self.pause_ms = (self.pause_ms * 2).min(longest).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
    }
}

/// Returns the error of an update whose job fails before it can be saved.
fn restart_loop(job: &JobId, obstacle: &str) -> Error {
    let message =
        format!("job {job} keeps restarting, so it cannot be updated; suspend it and resume it with the new script");
    Error::new(Code::FailedPrecondition, message)
        .with_detail(format!("the update cannot start from the job's newest snapshot, because {obstacle}"))
        .with_hint(format!("Run `weir suspend {job}`, and then repeat the update with --resume."))
}

/// Returns whether a source is a shadow that reads the splits of another source.
fn is_follower(record: &JobRecord, source: &str) -> bool {
    ShadowRole::parse(source).is_some_and(|(_, original)| record.sources.iter().any(|other| other.uid == original))
}

fn graph_changes(record: &JobRecord) -> u32 {
    record.update.as_ref().map_or(0, |update| update.graph_changes)
}

impl Core {
    /// Starts to drive a job's update, if one is in progress or its repair awaits a checkpoint.
    pub(super) fn enter_update(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let is_active = |record: &&JobRecord| {
            !record.state.is_terminal()
                && record.update.as_ref().is_some_and(|update| update.plan.is_some() || update.undo.is_some())
        };
        if let Some(record) = turn.job(job).filter(is_active)
            && !self.updates.contains_key(job)
        {
            self.updates.insert(job.clone(), UpdateDriver::new(record, turn.now.clock));
            self.configure_snapshots(turn, record);
        }
    }

    /// Applies a job's checkpoint options. Periodic checkpoints are off until an update has switched.
    pub(super) fn configure_snapshots(&mut self, turn: &Turn<'_>, record: &JobRecord) {
        let mut config = self.snapshots_config(record);
        if record.awaits_switch() {
            config.interval_ms = None;
            config.failures_tolerated = None;
        }
        if let Some(live) = self.jobs.get_mut(&record.id) {
            live.coordinator.reconfigure(turn.now.clock, config);
        }
    }

    /// Acts on the transitions in the replicated state. It precedes every event, so that no attempt mixes two graphs.
    pub(super) fn follow_updates(&mut self, turn: &mut Turn<'_>) {
        let stage = |record: &JobRecord| {
            record.update.as_ref().map(|update| {
                (update.number, update.state, update.graph_changes, update.undo.is_some(), record.state.is_terminal())
            })
        };
        let changed = self.updates.iter().filter(|(job, driver)| turn.job(job).and_then(stage) != stage(&driver.known));
        for job in changed.map(|(job, _)| job.clone()).collect::<Vec<_>>() {
            let Some((driver, record)) = self.updates.remove(&job).zip(turn.job(&job)) else { continue };
            tracing::info!(%job, state = record.update_state().map(UpdateState::as_str), "the update has changed its state");
            match record.update_state() {
                Some(UpdateState::Rebuilding) => turn.reach("update.rebuilding"),
                Some(UpdateState::Switching) => turn.reach("update.switched"),
                _ => {}
            }
            self.configure_snapshots(turn, record);
            if graph_changes(record) != graph_changes(&driver.known) {
                self.counters.on_graph_changed(&job, &driver.known.graph, &record.graph);
                let plan = JobPlan::new(job.clone(), &record.graph, record.parallelism_wanted, None);
                self.schedule(turn, scheduler::Event::Replanned(plan));
                release_removed_tables(turn, *driver.known, record);
            }
            self.enter_update(turn, &job);
            turn.touch(&job);
        }
    }

    /// Takes the next step of every update that is not waiting.
    pub(super) fn drive_updates(&mut self, turn: &mut Turn<'_>) {
        for job in self.updates.keys().cloned().collect::<Vec<_>>() {
            self.drive_update(turn, &job);
        }
    }

    /// Returns whether the pause for a switch must wait for a check for new partitions. At that pause, the sources emit
    /// their watermarks without a check of their own.
    fn awaits_partition_check(&mut self, record: &JobRecord) -> bool {
        let Some(&UpdateDriver { next: NextStep::Pause(since), .. }) = self.updates.get(&record.id) else {
            return false;
        };
        let uses_event_time = record.graph.operators.iter().any(|operator| operator.spec.uses_event_time());
        if record.update_state() != Some(UpdateState::Rebuilding) || !uses_event_time {
            return false;
        }
        let tables = self.growing_tables(record);
        let Some(live) = self.jobs.get_mut(&record.id) else { return false };
        let own = tables.keys().filter(|uid| !is_follower(record, uid));
        own.filter(|uid| !live.source_times.reads_all_partitions(record, uid, since)).count() > 0
    }

    fn drive_update(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let awaits_check = turn.job(job).is_some_and(|record| self.awaits_partition_check(record));
        let Some((driver, record)) = self.updates.get_mut(job).zip(turn.job(job)) else { return };
        let Some(update) = &record.update else { return };
        driver.not_before.take_if(|at| *at <= turn.now.clock);
        if !driver.is_proposing
            && let Some(change) = driver.leave_restart_loop(turn.state, record)
        {
            driver.next = NextStep::Propose(change);
        }
        let is_urgent = matches!(
            driver.next,
            NextStep::Propose(
                UpdateChange::Fail(_) | UpdateChange::Force | UpdateChange::AddSplits(_) | UpdateChange::GiveUpUndo
            )
        );
        let is_free =
            self.jobs.get(job).is_some_and(|live| live.coordinator.runs() && live.coordinator.in_flight().is_none());
        let is_ready = is_free && !awaits_check && driver.not_before.is_none() && record.output.pending.is_none();
        if driver.is_proposing || !(is_ready || is_urgent) {
            return;
        }
        let takes_savepoint = update.plan.as_ref().is_none_or(|plan| plan.takes_savepoint());
        let (kind, trigger) = match std::mem::take(&mut driver.next) {
            NextStep::Propose(change) => {
                driver.is_proposing = true;
                let command = Command::ChangeUpdate { job: job.clone(), number: update.number, change };
                return turn.commit(command, Then::UpdateChanged(job.clone()));
            }
            _ if update.state == UpdateState::Saving && update.savepoint.is_none() && takes_savepoint => {
                (SnapshotKind::Savepoint, Trigger::Update)
            }
            NextStep::Probe => (SnapshotKind::Checkpoint, Trigger::Update),
            NextStep::Pause(_) => (SnapshotKind::Checkpoint, Trigger::UpdatePause),
        };
        let Ok(id) = RequestId::new(format!("update-{}", self.names.next())) else { return };
        self.awaited.insert(id.clone(), Awaited::Update(job.clone(), update.number));
        self.request(turn, job, id, kind, trigger);
    }

    pub(super) fn on_update_changed(&mut self, job: &JobId) {
        if let Some(driver) = self.updates.get_mut(job) {
            driver.is_proposing = false;
        }
    }

    /// Returns the past source positions of a job that this leader has seen.
    pub fn time_index(&self, job: &JobId) -> TimeIndex {
        self.jobs.get(job).map(|live| live.time_index.clone()).unwrap_or_default()
    }

    /// Returns the sizes of the operators of a group in the newest snapshot that this leader has seen.
    pub fn stored_rows(&self, job: &JobId) -> StoredRowCounts {
        self.jobs.get(job).map(|live| live.stored_rows.clone()).unwrap_or_default()
    }

    /// Records and compares the event times in a snapshot that is about to complete. The catalogue does not store them.
    pub(super) fn note_event_times(&mut self, turn: &Turn<'_>, job: &JobId, contents: &Contents) {
        if let Some((live, record)) = self.jobs.get_mut(job).zip(turn.job(job)) {
            live.time_index.record(&record.graph, contents);
            live.stored_rows = stored_rows(&record.graph, contents);
        }
        if let Some(driver) = self.updates.get_mut(job) {
            let plan = driver.known.update.as_ref().and_then(|update| update.plan.as_ref());
            driver.has_equal_event_times =
                plan.is_some_and(|plan| has_equal_event_times(&plan.recipe, &contents.operators));
            driver.are_removed_sorts_empty =
                plan.is_some_and(|plan| are_removed_sorts_empty(&plan.recipe, &contents.operators));
            driver.is_seeding = is_seeding(&contents.operators);
            driver.cuts =
                plan.map_or(Ok(WindowCuts::new()), |plan| choose_cuts(plan, &contents.operators, turn.now.machine));
        }
    }

    /// Chooses the next step of an update from the outcome of its snapshot.
    pub(super) fn on_update_snapshot(
        &mut self,
        turn: &mut Turn<'_>,
        job: &JobId,
        number: u32,
        result: Result<SnapshotId>,
    ) {
        let update = turn.job(job).and_then(|record| record.update.as_ref()).filter(|update| update.number == number);
        let Some((driver, update)) = self.updates.get_mut(job).zip(update) else { return };
        if matches!(driver.next, NextStep::Propose(_)) {
            return;
        }
        let entry = match result {
            Ok(snapshot) => turn.entry(&snapshot),
            Err(error) => {
                driver.failures += 1;
                if driver.known.awaits_switch()
                    && (error.code == Code::QuotaExceeded || driver.failures >= FAILURES_MAX)
                {
                    driver.next = NextStep::Propose(UpdateChange::Fail(error));
                }
                return driver.back_off(turn.now.clock);
            }
        };
        let Some((entry, plan)) = entry.zip(update.plan.as_ref()) else { return };
        driver.failures = 0;
        let is_saving = update.state == UpdateState::Saving;
        let is_aligned =
            (is_saving && plan.combined.is_some()) || (!driver.is_seeding && is_caught_up(plan, &entry.sources));
        if entry.kind == SnapshotKind::Savepoint {
            driver.next = NextStep::Propose(UpdateChange::Saved(entry.id.clone()));
        } else if entry.trigger == Trigger::UpdatePause {
            // Otherwise the next checkpoint follows at once and resumes the sources.
            driver.has_missed_switch =
                !(is_aligned && driver.are_removed_sorts_empty && (is_saving || driver.has_equal_event_times));
            if !driver.has_missed_switch {
                turn.reach(if is_saving && plan.combined.is_some() { "update.saved" } else { "update.paused" });
                driver.next = NextStep::Propose(match driver.cuts.clone() {
                    Ok(cuts) if cuts.is_empty() => UpdateChange::Advance(entry.id.clone()),
                    Ok(cuts) => UpdateChange::Cut(entry.id.clone(), cuts),
                    Err(error) => UpdateChange::Fail(error),
                });
            } else if driver.is_overdue(turn.now.clock) {
                let error = Error::new(
                    Code::FailedPrecondition,
                    "the new version does not reach the event time of the old one",
                )
                .with_hint("Try again while all partitions receive records.");
                driver.next = NextStep::Propose(UpdateChange::Fail(error));
            }
        } else if std::mem::take(&mut driver.has_missed_switch) || !is_aligned {
            driver.slow_checkpoints = 0;
            driver.back_off(turn.now.clock);
        } else {
            driver.slow_checkpoints += 1;
            let is_quick = entry.ended_at.is_some_and(|at| at.since(entry.triggered_at) < QUICK_MS);
            if is_quick || driver.slow_checkpoints >= SLOW_CHECKPOINTS_MAX {
                driver.next = NextStep::Pause(turn.now.clock);
            }
        }
    }

    /// Fails an update instead of its job, unless the error is transient. Returns whether it has done so.
    ///
    /// The shadows share the old version's memory, so they can cause the failure of any subtask. An error of the old
    /// version itself occurs again after the restart.
    pub(super) fn fail_rebuild(&mut self, turn: &mut Turn<'_>, job: &JobId, attempt: Attempt, error: &Error) -> bool {
        let Some(driver) = self.updates.get_mut(job) else { return false };
        let is_transient = error.code.is_retryable() || matches!(error.code, Code::Cancelled | Code::Fenced);
        if is_transient || self.scheduler.attempt(job) != Some(attempt) {
            return false;
        }
        let known = &driver.known;
        driver.next = if known.update_state() == Some(UpdateState::Rebuilding) || known.reversal().is_some() {
            NextStep::Propose(UpdateChange::Fail(error.clone()))
        } else if known.pending_undo().is_some() {
            NextStep::Propose(UpdateChange::GiveUpUndo)
        } else {
            return false;
        };
        self.schedule(turn, scheduler::Event::Resumed(job.clone(), attempt, error.clone()));
        true
    }

    /// Restarts a rebuild with the new partitions of a table, for which the watermark waits. A running shadow cannot gain
    /// splits in step with the source that it follows.
    pub(super) fn add_splits_to_rebuild(&mut self, record: &JobRecord, source: &str, splits: Vec<SplitPosition>) {
        let Some(driver) = self.updates.get_mut(&record.id) else { return };
        let is_rebuilding = driver.known.update_state() == Some(UpdateState::Rebuilding);
        if is_rebuilding && !is_follower(record, source) && !matches!(driver.next, NextStep::Propose(_)) {
            let splits = splits.into_iter().map(SplitPosition::joining).collect();
            driver.next =
                NextStep::Propose(UpdateChange::AddSplits(SourcePositions { uid: source.to_owned(), splits }));
        }
    }

    /// Hides the failure of a subtask from the scheduler if it fails a rebuild.
    pub(super) fn blame_rebuild(&mut self, turn: &mut Turn<'_>, status: &mut SubtaskStatus) {
        if let SubtaskState::Failed(error) = &status.state
            && self.fail_rebuild(turn, &status.subtask.job, status.subtask.attempt, error)
        {
            status.state = SubtaskState::Cancelled;
        }
    }
}

/// Releases the tables that an update has removed at its switch, in case the previous leader failed before it could.
pub(super) fn repeat_release_of_switch(turn: &mut Turn<'_>, record: &JobRecord) {
    let update = record.update.as_ref().filter(|update| update.state == UpdateState::Switching);
    if let Some(plan) = update.and_then(|update| update.plan.as_ref()) {
        let JobVersion { graph, sources } = plan.combined.as_ref().unwrap_or(&plan.old).clone();
        release_removed_tables(turn, JobRecord { graph, sources, ..record.clone() }, record);
    }
}

/// Releases the reader groups and markers of the tables that a job's new graph does not have.
fn release_removed_tables(turn: &mut Turn<'_>, mut removed: JobRecord, current: &JobRecord) {
    removed.sources.retain(|old| current.sources.iter().all(|source| source.uid != old.uid));
    let committed = current.committed_sinks();
    removed.graph.operators.retain(|old| match old.spec {
        OperatorSpec::Sink(_) => committed.iter().all(|sink| Some(&sink.uid) != old.uid.as_ref()),
        _ => current.graph.operators.iter().all(|operator| operator.uid != old.uid),
    });
    removed.attempt = current.attempt;
    if !removed.committed_sinks().is_empty() {
        turn.act(Effect::ForgetOutput { record: Box::new(removed.clone()), is_abandoned: false });
    }
    if !removed.sources.is_empty() {
        turn.act(Effect::DeleteGroups(Box::new(removed)));
    }
}
