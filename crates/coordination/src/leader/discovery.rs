//! Split discovery, which finds the partitions that were added to the source tables of a running job after the job was
//! created. It also finds the files of a job from a release that had no [listing split](weir_types::listing).
//!
//! The leader checks each table at the table's configured interval. It assigns new splits as if they had existed from
//! the beginning, commits them to the log, and only then sends them to their subtasks.
//!
//! Invariants:
//!
//! - A subtask reads only splits that are in the log, and no attempt is prepared while new splits are being committed.
//!   Each split is therefore read by one subtask, from its beginning.
//! - If several subtasks receive new splits at once, none starts reading them until the new splits hold back the
//!   watermark in all of those subtasks. That is guaranteed after a checkpoint. It also applies to splits that are
//!   resent after a reconnection or a change of leader.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::backoff::Backoff;
use weir_types::control::{AddSplits, SubtaskStatus, ToTaskManager};
use weir_types::deployment::SplitAssignment;
use weir_types::graph::{OperatorSpec, SourceSpec};
use weir_types::ids::{Attempt, JobId, OperatorUid, RequestId, TaskManagerId};
use weir_types::job::JobState;
use weir_types::snapshot::{SnapshotKind, SplitPosition};
use weir_types::splits::SPLITS_MAX;
use weir_types::time::Millis;

use super::event::{Effect, Then};
use super::turn::Turn;
use super::{Awaited, Core};
use crate::checkpoint::{self, Trigger};
use crate::metadata::{Command, JobRecord, Reply, SourceRecord};
use crate::scheduler::assign_splits;

/// A table is not known to be empty while its check is overdue by more than this.
const CHECK_DELAY_MAX_MS: u64 = 3_000;

/// The split discovery state of a running job.
#[derive(Debug, Default)]
pub(super) struct Discovery {
    tables: BTreeMap<OperatorUid, Table>,
    stage: Stage,
    hold: Option<Hold>,
}

/// A table that may get new splits.
#[derive(Debug)]
struct Table {
    interval_ms: u64,
    /// The time of the next check.
    at: Millis,
    /// The start of the check that is in progress or was skipped.
    checking_since: Option<Millis>,
    /// The start of the last check, if it found no new splits.
    found_nothing_at: Option<Millis>,
    /// The start of the last check that found no new splits, whatever later checks have found.
    last_empty_at: Millis,
    backoff: Backoff,
    /// A message for users that explains why new splits of the table are not being read.
    unread: Option<String>,
}

/// The stage of the current discovery round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// The next round is not yet due.
    #[default]
    Waiting,
    /// The tables are being checked for new splits.
    Looking,
    /// The new splits are being committed to the log.
    Committing,
}

/// The progress towards releasing held splits, which hold back the watermark but are not read yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hold {
    /// A checkpoint has been due since this time.
    Begun(Millis),
    /// The checkpoint has been requested.
    Checkpointing,
    /// The splits are released at this time.
    Ending(Millis),
}

impl Discovery {
    /// Returns when [`Core::advance_discovery`] must next be called.
    pub(super) fn next_deadline(&self) -> Option<Millis> {
        if self.stage != Stage::Waiting || self.tables.is_empty() {
            return None;
        }
        match self.hold {
            Some(Hold::Begun(at) | Hold::Ending(at)) => Some(at),
            Some(Hold::Checkpointing) => None,
            None => self.tables.values().map(|table| table.at).min(),
        }
    }

    /// Records that held splits are being sent. A checkpoint that is already requested suffices for resent splits,
    /// because its barrier follows them on every session.
    fn begin_hold(&mut self, now: Millis) {
        if self.hold != Some(Hold::Checkpointing) {
            self.hold = Some(Hold::Begun(now));
        }
    }

    /// Returns the start of a source's last check, if that check has confirmed that no splits are waiting.
    pub(super) fn found_nothing_at(&self, source: &OperatorUid, now: Millis) -> Option<Millis> {
        let table = self.tables.get(source)?;
        let is_overdue = now.since(table.checking_since.unwrap_or(table.at)) > CHECK_DELAY_MAX_MS;
        if is_overdue { None } else { table.found_nothing_at }
    }

    /// Returns the start of the last check that found no new splits, or `None` if the source never gets any.
    pub(super) fn last_empty_at(&self, source: &OperatorUid) -> Option<Millis> {
        Some(self.tables.get(source)?.last_empty_at)
    }

    /// Shortens the current wait of a source that has had no new splits to `interval_ms`.
    pub(super) fn check_within(&mut self, source: &OperatorUid, interval_ms: u64, now: Millis) {
        if let Some(table) = self.tables.get_mut(source).filter(|table| table.checking_since.is_none())
            && let Some(checked_at) = table.found_nothing_at
        {
            table.at = table.at.min(checked_at.plus(interval_ms).max(now));
        }
    }

    /// Makes the next check of a source due, because the table is known to have new splits.
    pub(super) fn hasten(&mut self, source: &OperatorUid, now: Millis) {
        if let Some(table) = self.tables.get_mut(source) {
            table.at = table.at.min(now);
        }
    }

    /// Returns whether new splits are being committed. Preparing an attempt must wait for them.
    pub(super) fn is_committing(&self) -> bool {
        self.stage == Stage::Committing
    }

    /// Stops discovery when the attempt ends. The next attempt restarts it. A hold continues, because subtasks that
    /// hold splits may keep running in that attempt.
    pub(super) fn end(&mut self) {
        self.tables.clear();
    }

    fn due(&mut self, now: Millis) -> Vec<OperatorUid> {
        let due = self.tables.iter_mut().filter(|(_, table)| table.at <= now);
        let due = due.map(|(uid, table)| {
            table.at = now.plus(table.interval_ms);
            if table.checking_since.replace(now).is_some() {
                table.found_nothing_at = None;
            }
            uid.clone()
        });
        due.collect()
    }
}

impl Core {
    /// Returns a message for each of a job's tables whose new splits are not being read, with the reason.
    pub fn unread(&self, job: &JobId) -> Vec<String> {
        let Some(live) = self.jobs.get(job) else { return Vec::new() };
        let unread = live.discovery.tables.values().filter_map(|table| table.unread.clone());
        unread.chain(live.source_times.checks.problems()).collect()
    }

    /// The sources of a job that may get new splits, and how often to look for them.
    pub(super) fn growing_tables(&self, record: &JobRecord) -> BTreeMap<OperatorUid, u64> {
        let sources = record.graph.operators.iter().filter_map(|operator| match &operator.spec {
            OperatorSpec::Source(spec) => {
                Some((operator.uid.clone()?, (self.config.discovery_interval)(&spec.connector)?))
            }
            _ => None,
        });
        let lists_itself =
            |uid: &OperatorUid| record.sources.iter().any(|source| source.uid == *uid && source.has_listing_split());
        let sources = sources.filter(|(uid, _)| !lists_itself(uid));
        sources.map(|(uid, interval)| (uid, u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).max(1))).collect()
    }

    /// Starts split discovery, once all subtasks of an attempt are running.
    pub(super) fn begin_discovery(&mut self, turn: &Turn<'_>, job: &JobId) {
        let Some(tables) = turn.job(job).map(|record| self.growing_tables(record)) else { return };
        let now = turn.now.clock;
        let table = |interval_ms: u64| {
            let at = now.plus(interval_ms);
            Table {
                interval_ms,
                at,
                checking_since: None,
                found_nothing_at: None,
                last_empty_at: now,
                backoff: Backoff::default(),
                unread: None,
            }
        };
        if let Some(live) = self.jobs.get_mut(job) {
            live.discovery.tables = tables.into_iter().map(|(uid, ms)| (uid, table(ms))).collect();
        }
    }

    /// Takes the next step of a job's split discovery, if one is due.
    pub(super) fn advance_discovery(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let Some(discovery) = self.jobs.get_mut(job).map(|live| &mut live.discovery) else { return };
        if discovery.next_deadline().is_none_or(|at| at > turn.now.clock) {
            return;
        }
        match discovery.hold {
            None => self.look_for_splits(turn, job),
            Some(Hold::Begun(_)) => {
                let Ok(id) = RequestId::new(format!("splits-{}", self.names.next())) else { return };
                discovery.hold = Some(Hold::Checkpointing);
                self.awaited.insert(id.clone(), Awaited::HeldSplits(job.clone()));
                self.request(turn, job, id, SnapshotKind::Checkpoint, Trigger::Periodic);
            }
            Some(Hold::Checkpointing) => {}
            Some(Hold::Ending(_)) => {
                discovery.hold = None;
                let Some(record) = turn.job(job) else { return };
                self.tell_splits(turn, job, record.attempt, &self.growing_splits(record), false);
            }
        }
    }

    /// Returns all splits of the tables that may get new ones.
    fn growing_splits(&self, record: &JobRecord) -> Vec<SplitAssignment> {
        let tables = self.growing_tables(record);
        record.splits.iter().filter(|split| tables.contains_key(&split.uid)).cloned().collect()
    }

    /// Checks the tables that are due for new splits.
    fn look_for_splits(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let Some(live) = self.jobs.get_mut(job) else { return };
        let sources = live.discovery.due(turn.now.clock);
        // A TaskManager of another release may not understand `AddSplits`, so discovery pauses while the job runs on
        // one.
        let takes_splits = self.scheduler.state(job) == Some(JobState::Running)
            && !self.scheduler.is_on_other_release(job)
            && turn.job(job).is_some_and(|record| !record.awaits_switch());
        if let Some(record) = turn.record(job).filter(|_| takes_splits && !sources.is_empty()) {
            live.discovery.stage = Stage::Looking;
            turn.act(Effect::LookForSplits { record, sources });
        }
    }

    /// Handles the result of a check: assigns the new splits to subtasks and commits them.
    pub(super) fn on_splits_found(
        &mut self,
        turn: &mut Turn<'_>,
        job: JobId,
        attempt: Attempt,
        found: Vec<(OperatorUid, Result<Vec<SplitPosition>>)>,
    ) {
        let runs =
            self.scheduler.state(&job) == Some(JobState::Running) && self.scheduler.attempt(&job) == Some(attempt);
        let Some(live) = self.jobs.get_mut(&job) else { return };
        live.discovery.stage = Stage::Waiting;
        let Some(record) = turn.job(&job).filter(|record| runs && record.attempt == attempt) else { return };
        let mut splits = Vec::new();
        for (uid, found) in found {
            let table = live.discovery.tables.get_mut(&uid);
            let source = record.sources.iter().find(|source| source.uid == uid);
            let (Some(table), Some(source)) = (table, source) else { continue };
            let checked_at = table.checking_since.take();
            table.found_nothing_at = None;
            match found {
                Ok(found) => {
                    table.backoff = Backoff::default();
                    let (new, left) = new_splits(source, found);
                    if new.is_empty() && left == 0 {
                        table.found_nothing_at = checked_at;
                        table.last_empty_at = checked_at.unwrap_or(table.last_empty_at);
                    }
                    splits.extend(new);
                    if left > 0 && table.unread.is_none() {
                        tracing::error!(%job, table = source.table, left,
                            "a table has more splits than a job can read: the remaining splits are not read");
                    }
                    table.unread = (left > 0).then(|| {
                        let most = format!("a job reads at most {SPLITS_MAX} files or partitions of a table");
                        format!("new splits of table {}: {most}, and {left} remain unread", source.table)
                    });
                }
                Err(error) => {
                    table.unread = Some(format!("new splits of table {}: {}", source.table, error.message));
                    table.backoff.failed();
                    if table.backoff.should_log() {
                        tracing::warn!(%job, table = source.table, code = %error.code, %error, "could not discover new splits");
                    }
                }
            }
        }
        if !splits.is_empty() {
            tracing::info!(%job, %attempt, splits = splits.len(), first = splits[0].position.split, "new splits");
            live.discovery.stage = Stage::Committing;
            let command = Command::AddSplits { job: job.clone(), attempt, splits: splits.clone() };
            turn.commit(command, Then::SplitsAdded(job, attempt, splits));
        }
    }

    /// Sends new splits to their subtasks after they have been committed to the log.
    pub(super) fn on_splits_added(
        &mut self,
        turn: &mut Turn<'_>,
        job: &JobId,
        attempt: Attempt,
        splits: Vec<SplitAssignment>,
        reply: Reply,
    ) {
        if let Some(live) = self.jobs.get_mut(job) {
            live.discovery.stage = Stage::Waiting;
        }
        if let Err(error) = reply {
            tracing::info!(%job, %attempt, %error, "split discovery will be retried");
            return self.start_pending(turn, job);
        }
        turn.reach("splits.committed");
        let are_held = self.hold_if_needed(turn, job, &splits);
        // Send the splits even if the attempt has ended, because some of its subtasks may keep running in the next one.
        self.tell_splits(turn, job, attempt, &splits, are_held);
        self.coordinate(turn, job, checkpoint::Event::SplitsAdded(attempt, splits));
        if are_held {
            self.advance_discovery(turn, job);
        }
    }

    /// Returns whether `splits` must be sent as held splits, and if so, arranges their release.
    fn hold_if_needed(&mut self, turn: &Turn<'_>, job: &JobId, splits: &[SplitAssignment]) -> bool {
        let Some(live) = self.jobs.get_mut(job) else { return false };
        let are_held = live.discovery.hold.is_some() || turn.job(job).is_some_and(|record| must_wait(record, splits));
        if are_held {
            live.discovery.begin_hold(turn.now.clock);
        }
        are_held
    }

    /// Handles the end of the checkpoint for held splits.
    ///
    /// A job whose checkpoints fail must still read its input, so a failure only delays the release. Within the
    /// heartbeat timeout, a TaskManager that has missed the splits either registers again or is declared lost.
    pub(super) fn on_hold_checkpoint(&mut self, turn: &mut Turn<'_>, job: &JobId, is_complete: bool) {
        let delay_ms = if is_complete { 0 } else { self.config.heartbeat_timeout_ms };
        if let Some(live) = self.jobs.get_mut(job) {
            live.discovery.hold = Some(Hold::Ending(turn.now.clock.plus(delay_ms)));
        }
        self.advance_discovery(turn, job);
    }

    fn tell_splits(
        &self,
        turn: &mut Turn<'_>,
        job: &JobId,
        attempt: Attempt,
        splits: &[SplitAssignment],
        are_held: bool,
    ) {
        let added = AddSplits { term: turn.term, job: job.clone(), attempt, splits: splits.to_vec(), are_held };
        for task_manager in self.scheduler.task_managers_of(job) {
            self.sessions.send(turn, &task_manager, ToTaskManager::AddSplits(added.clone()));
        }
    }

    /// Resends split assignments to a TaskManager that has just registered. It may have been disconnected, or a
    /// previous leader may have failed before sending them.
    pub(super) fn repeat_splits(
        &mut self,
        turn: &mut Turn<'_>,
        task_manager: &TaskManagerId,
        statuses: &[SubtaskStatus],
    ) {
        let lives = statuses.iter().filter(|status| !status.state.is_terminal());
        let attempts: BTreeSet<_> = lives.map(|status| (&status.subtask.job, status.subtask.attempt)).collect();
        for (job, attempt) in attempts {
            let Some(record) = turn.job(job).filter(|record| !record.state.is_terminal()) else { continue };
            let retained = self.scheduler.retained_by(job);
            // A subtask that is retained for the next attempt reads the splits of that attempt.
            let reads = |split: &SplitAssignment| {
                let source = record.sources.iter().find(|source| source.uid == split.uid);
                let is_retained = || source.is_some_and(|source| retained.contains(&(source.chain, split.index)));
                record.attempt == attempt || (record.attempt == attempt.next() && is_retained())
            };
            let splits: Vec<SplitAssignment> = self.growing_splits(record).into_iter().filter(reads).collect();
            if !splits.is_empty() {
                let are_held = self.hold_if_needed(turn, job, &splits);
                let added = AddSplits { term: turn.term, job: job.clone(), attempt, splits, are_held };
                self.sessions.send(turn, task_manager, ToTaskManager::AddSplits(added));
            }
        }
    }
}

/// Assigns the splits that a source does not have yet, as if the attempt were starting now. Also returns how many were
/// omitted because of `SPLITS_MAX`.
fn new_splits(source: &SourceRecord, found: Vec<SplitPosition>) -> (Vec<SplitAssignment>, usize) {
    let known: BTreeSet<&str> = source.splits.iter().map(|split| split.split.as_str()).collect();
    let mut new: Vec<SplitPosition> = found.into_iter().filter(|split| !known.contains(split.split.as_str())).collect();
    let room = usize::try_from(SPLITS_MAX).unwrap_or(usize::MAX).saturating_sub(known.len());
    let left = new.len().saturating_sub(room);
    new.truncate(room);
    let all = source.splits.iter().cloned().chain(new.into_iter().map(SplitPosition::joining));
    (assign_splits(&source.uid, source.parallelism, all).split_off(known.len()), left)
}

/// Returns whether one new split could advance the watermark so far that the rows of another would be late.
fn must_wait(record: &JobRecord, splits: &[SplitAssignment]) -> bool {
    record.graph.operators.iter().any(|operator| {
        let OperatorSpec::Source(SourceSpec { watermark: Some(_), .. }) = &operator.spec else { return false };
        let own =
            splits.iter().filter(|split| Some(&split.uid) == operator.uid.as_ref() && split.position.is_joining());
        own.map(|split| split.index).collect::<BTreeSet<_>>().len() > 1
    })
}
