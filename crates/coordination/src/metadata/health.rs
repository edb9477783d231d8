//! Reports whether the checkpoints and scheduled savepoints of a job are completing, and whether it has failed.
//!
//! Health is derived from the catalogue and never stored, so it survives restarts of the job and changes of the leader.

use weir_types::ids::SnapshotId;
use weir_types::job::JobState;
use weir_types::snapshot::{SnapshotKind, SnapshotState};
use weir_types::time::Millis;
use weir_types::{Code, Error};

use super::{JobRecord, SnapshotEntry, State};
use crate::checkpoint::Trigger;

/// A job is unhealthy once so many checkpoints in a row have failed. Fewer are normal when a process is lost.
const FAILURES_UNHEALTHY: u32 = 3;
/// A checkpoint is never overdue sooner than this.
const OVERDUE_MS_MIN: u64 = 30_000;
/// How long a failed job is reported if it has left nothing to resume.
const FAILURE_NOTICE_MS: u64 = 60 * 60 * 1000;

/// The state of the checkpoints of a job that has not ended.
#[derive(Clone, Debug, PartialEq)]
pub struct CheckpointHealth {
    /// The newest checkpoint that can be restored, and when it completed.
    pub last_completed: Option<(SnapshotId, Millis)>,
    /// The checkpoints that have failed since the last one completed. Cancelled ones do not count.
    pub consecutive_failures: u32,
    /// `None` if the job is healthy.
    pub problem: Option<CheckpointProblem>,
}

/// Why a job is unhealthy.
#[derive(Clone, Debug, PartialEq)]
pub enum CheckpointProblem {
    /// Checkpoints keep failing; this is the error of the newest.
    Failing(Error),
    /// None has failed, but the next one is overdue for this reason.
    Stalled(Error),
}

impl State {
    /// Returns the health of a job at the leader's wall-clock time `now`, or `None` if the job has ended.
    pub fn checkpoint_health(&self, job: &JobRecord, now: Millis) -> Option<CheckpointHealth> {
        if job.state.is_terminal() {
            return None;
        }
        let entries = self.snapshots_of(&job.id);
        let is_checkpoint = |entry: &SnapshotEntry| entry.kind == SnapshotKind::Checkpoint && !entry.is_unreserved();
        let completed =
            entries.iter().rposition(|entry| is_checkpoint(entry) && entry.state == SnapshotState::Completed);
        let later = &entries[completed.map_or(0, |index| index + 1)..];
        let failed: Vec<_> = later.iter().copied().filter(|entry| is_checkpoint(entry) && has_failed(entry)).collect();
        let consecutive_failures = failed.iter().fold(0_u32, |sum, entry| sum.saturating_add(entry.failures));

        let completed = completed.map(|index| entries[index]);
        let stall = stall(job, completed, later, now);
        let problem = match failed.last().and_then(|entry| entry.failure.clone()) {
            Some(error) if consecutive_failures >= FAILURES_UNHEALTHY => Some(CheckpointProblem::Failing(error)),
            Some(error) if stall.is_some() || is_overdue_after(job, completed, &failed, now) => {
                Some(CheckpointProblem::Failing(error))
            }
            _ => stall.map(CheckpointProblem::Stalled),
        };
        let good = entries.iter().rev().find(|entry| is_checkpoint(entry) && entry.is_complete_and_whole());
        let last_completed = good.and_then(|entry| Some((entry.id.clone(), entry.ended_at?)));
        Some(CheckpointHealth { last_completed, consecutive_failures, problem })
    }

    /// Returns the error of a job's latest scheduled savepoint, until another savepoint completes or the schedule ends.
    pub fn schedule_failure<'a>(&'a self, job: &'a JobRecord) -> Option<&'a Error> {
        let (_, record) = self.policy_of(&job.namespace, &job.name).filter(|_| !job.state.is_terminal())?;
        record.policy.schedule.as_ref()?;
        let is_decisive = |entry: &&SnapshotEntry| match entry.state {
            SnapshotState::Completed => entry.kind == SnapshotKind::Savepoint,
            _ => entry.trigger == Trigger::Scheduled && has_failed(entry),
        };
        let latest = self.snapshots_of(&job.id).into_iter().rfind(is_decisive)?;
        // A later savepoint may have completed and been deleted since.
        let mut deleted =
            self.retention.deleted.iter().filter(|it| it.job == job.id && it.kind == SnapshotKind::Savepoint);
        latest.failure.as_ref().filter(|_| deleted.all(|it| it.triggered_at < latest.triggered_at))
    }

    /// Returns whether a job has failed, and has been neither replaced nor discarded since.
    pub fn awaits_repair(&self, job: &JobRecord, now: Millis) -> bool {
        if job.state != JobState::Failed || job.graph.is_query() || job.has_released_tables {
            return false;
        }
        let replaces = |other: &JobRecord| {
            other.predecessor.as_ref() == Some(&job.id)
                || (other.namespace == job.namespace && other.name == job.name && other.submitted_at > job.submitted_at)
        };
        let has_checkpoints = self.snapshots.of_job(&job.id).is_some_and(|sums| !sums.checkpoints.is_empty());
        let is_recent = job.ended_at.is_some_and(|at| self.clock.since(now, at) < FAILURE_NOTICE_MS);
        (has_checkpoints || is_recent || job.defines_tables()) && !self.jobs.values().any(replaces)
    }
}

fn has_failed(entry: &SnapshotEntry) -> bool {
    entry.failure.as_ref().is_some_and(|failure| failure.code != Code::Cancelled)
}

/// Returns whether a checkpoint that a running job has awaited from `since` is overdue. The wait must exceed both twice
/// the interval and twice the duration of the last `completed` checkpoint.
fn is_overdue(job: &JobRecord, completed: Option<&SnapshotEntry>, since: Millis, now: Millis) -> bool {
    let options = &job.graph.options;
    let Some(interval_ms) = options.checkpoint_interval_ms else { return false };
    let duration_ms = completed.and_then(|entry| Some(entry.ended_at?.since(entry.triggered_at))).unwrap_or(0);
    let usual_ms = interval_ms.max(duration_ms.saturating_add(options.checkpoint_min_pause_ms));
    job.state == JobState::Running && now.since(since) > usual_ms.saturating_mul(2).max(OVERDUE_MS_MIN)
}

/// Whether the first of the `failed` checkpoints of the running attempt is overdue, as it is after one long timeout.
fn is_overdue_after(
    job: &JobRecord,
    completed: Option<&SnapshotEntry>,
    failed: &[&SnapshotEntry],
    now: Millis,
) -> bool {
    let first = failed.iter().find(|entry| entry.attempt == job.attempt);
    first.is_some_and(|entry| is_overdue(job, completed, entry.triggered_at, now))
}

/// The reason why the next checkpoint is overdue, if it is. `later` are the snapshots after the last `completed` checkpoint.
fn stall(job: &JobRecord, completed: Option<&SnapshotEntry>, later: &[&SnapshotEntry], now: Millis) -> Option<Error> {
    let is_in_flight =
        |entry: &&&SnapshotEntry| matches!(entry.state, SnapshotState::Queued | SnapshotState::InProgress);
    if let Some(entry) = later.iter().find(is_in_flight) {
        return is_overdue(job, completed, entry.triggered_at, now).then(|| {
            Error::new(Code::Timeout, format!("{} {} has not completed", entry.kind, entry.id))
                .with_hint(format!("`weir snapshots explain {}` shows what it is waiting for.", entry.id))
        });
    }
    job.output.pending.as_ref()?;
    let newest = later.iter().copied().rfind(|entry| entry.state == SnapshotState::Completed).or(completed)?;
    let is_stalled = newest.attempt == job.attempt && is_overdue(job, completed, newest.ended_at?, now);
    is_stalled
        .then(|| Error::unavailable(format!("checkpoints are paused until the output of {} is committed", newest.id)))
}

#[cfg(test)]
mod tests {
    use weir_types::ids::{BarrierId, Nonce};
    use weir_types::job::JobChange;

    use super::super::fixture::{change, checkpoint, fail, job, reservation, run, take};
    use super::super::{Command, Reserve};
    use super::*;
    use crate::checkpoint::{Trigger, snapshot_id};

    /// A job with the default interval of 10 s, whose first checkpoint completed at 1 s.
    fn running() -> State {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        checkpoint(&mut state, 1_000, 1, 1);
        state
    }

    fn begin(state: &mut State, at: u64, number: u64) -> SnapshotId {
        let kind = SnapshotKind::Checkpoint;
        let snapshot = snapshot_id(&job(1), kind, BarrierId(number)).unwrap();
        let reserve = Reserve { snapshot: snapshot.clone(), kind, ..reservation(1, number, Trigger::Periodic) };
        state.apply(Millis(at), Command::Reserve(Box::new(reserve))).unwrap();
        snapshot
    }

    fn abort(state: &mut State, at: u64, number: u64, code: Code) {
        let snapshot = snapshot_id(&job(1), SnapshotKind::Checkpoint, BarrierId(number)).unwrap();
        let nonce = Nonce(number.to_string());
        state
            .apply(Millis(at), Command::Abort { snapshot: snapshot.clone(), nonce, failure: Error::new(code, "x") })
            .unwrap();
        state.apply(Millis(at), Command::Swept { snapshot }).unwrap();
    }

    fn fail_checkpoint(state: &mut State, at: u64, number: u64, code: Code) {
        begin(state, at, number);
        abort(state, at, number, code);
    }

    fn health(state: &State, now: u64) -> CheckpointHealth {
        state.checkpoint_health(&state.jobs[&job(1)], Millis(now)).unwrap()
    }

    #[test]
    fn three_failed_checkpoints_make_a_job_unhealthy_until_one_completes() {
        let mut state = running();
        let first = health(&state, 1_000).last_completed;
        assert_eq!(first.as_ref().map(|(_, at)| *at), Some(Millis(1_000)));
        fail_checkpoint(&mut state, 2_000, 2, Code::Io);
        fail_checkpoint(&mut state, 3_000, 3, Code::Io);
        assert_eq!(health(&state, 3_000).problem, None);
        // A successful savepoint does not prove that checkpoints work.
        take(&mut state, 3_500, 1, 4);
        fail_checkpoint(&mut state, 4_000, 5, Code::ResourceExhausted);
        let problem = Some(CheckpointProblem::Failing(Error::new(Code::ResourceExhausted, "x")));
        assert_eq!(health(&state, 4_000), CheckpointHealth { last_completed: first, consecutive_failures: 3, problem });
        checkpoint(&mut state, 5_000, 1, 6);
        let recovered = health(&state, 5_000);
        assert_eq!((recovered.consecutive_failures, recovered.problem), (0, None));
    }

    #[test]
    fn cancelled_checkpoints_and_failed_savepoints_do_not_count() {
        let mut state = running();
        for number in 2..6 {
            fail_checkpoint(&mut state, 2_000, 2 * number, Code::Cancelled);
            fail(&mut state, 2_000, 1, 2 * number + 1, Trigger::User, Code::Io);
        }
        let health = health(&state, 100_000);
        assert_eq!((health.consecutive_failures, health.problem), (0, None));
    }

    #[test]
    fn an_overdue_checkpoint_makes_a_job_unhealthy_and_its_timeout_does_not_heal_it() {
        let mut state = running();
        assert_eq!(health(&state, 500_000).problem, None, "an idle job takes no checkpoints for long");
        let slow = begin(&mut state, 500_000, 2);
        assert_eq!(health(&state, 530_000).problem, None);
        let Some(CheckpointProblem::Stalled(cause)) = health(&state, 530_001).problem else {
            panic!("it is not stalled")
        };
        assert_eq!(cause.message, format!("checkpoint {slow} has not completed"));
        abort(&mut state, 600_000, 2, Code::Timeout);
        begin(&mut state, 600_000, 3);
        assert_eq!(health(&state, 600_001).problem, Some(CheckpointProblem::Failing(Error::new(Code::Timeout, "x"))));
    }

    #[test]
    fn a_job_that_has_ended_has_no_health() {
        let mut state = running();
        change(&mut state, 2_000, 1, JobChange::Finish);
        assert_eq!(state.checkpoint_health(&state.jobs[&job(1)], Millis(2_000)), None);
    }
}
