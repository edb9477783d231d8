//! Users who suspend jobs at any moment, and who follow the remedy that Weir suggests. Also the planned shutdown of
//! TaskManagers.

use weir_coordination::checkpoint::Trigger;
use weir_coordination::metadata::{Remedy, State};
use weir_types::control::FromTaskManager;
use weir_types::ids::{JobId, RequestId, TaskManagerId};
use weir_types::job::JobState;
use weir_types::restore::ClaimMode;
use weir_types::snapshot::SnapshotKind;

use super::jobs::{JobSpec, RestoreSpec};
use super::store::Record;
use super::world::World;

/// The time that jobs have to leave a TaskManager.
const DRAIN_MS: u64 = 500;
/// The time that a healthy cluster gets for one command.
const STEP_MS: u64 = 800;

impl World {
    pub(super) fn suspend(&mut self, job: &JobId) {
        self.seen("a user suspends a job");
        self.suspended.insert(job.clone());
        self.ask_leader(|leader, _| leader.suspend(job));
    }

    /// Runs the command that Weir suggests for a job. Returns the id of the successor, if it has requested one.
    pub(super) fn follow_remedy(&mut self, job: &JobId) -> Option<JobId> {
        let state = self.leading_state()?;
        let Remedy::Resume(point) = state.remedy(state.jobs.get(job)?, self.clock(0))? else {
            self.suspend(job);
            return None;
        };
        let entry = state.snapshots.get(&point.snapshot?)?.clone();
        let old = self.jobs[job].clone();
        // Nothing pins the start of a partition that is missing from the snapshot.
        if entry.sources.iter().map(|source| source.splits.len()).sum::<usize>() < self.store.streams[&old.stream].len()
        {
            return None;
        }
        let id = JobId::new(format!("{:08}cccc", 10 + self.jobs.len())).unwrap();
        // All simulated jobs write to one stream, so a copy that was restored from the same savepoint counts as a duplicate.
        let has_copy = self.jobs.values().flat_map(|other| &other.restore).any(|other| other.savepoint == entry.id);
        let restore = RestoreSpec {
            savepoint: entry.id,
            cut: entry.sources,
            claim: ClaimMode::NoClaim,
            allow_duplicates: has_copy,
            predecessor: Some(job.clone()),
        };
        self.jobs.insert(id.clone(), JobSpec { id: id.clone(), restore: Some(restore), ..old });
        self.ask_leader(|leader, world| leader.restore(world, &id));
        Some(id)
    }

    /// Checks that every suspended job with a snapshot can be resumed in a healthy cluster, and then processes the rest
    /// of its input exactly.
    pub(super) fn resume_suspended(&mut self) {
        for job in self.suspended.clone() {
            let state = self.leading_state().unwrap();
            if !must_be_resumable(&state, &job) {
                continue;
            }
            let remedy = state.remedy(&state.jobs[&job], self.clock(0));
            assert!(matches!(remedy, Some(Remedy::Resume(_))), "{job}: {:?}", state.resume_point(&state.jobs[&job]));
            let Some(successor) = self.follow_remedy(&job) else { continue };
            self.end_jobs();
            self.judge_end();
            let ended = self.leading_state().unwrap().jobs.get(&successor).map(|record| record.state);
            assert_eq!(ended, Some(JobState::Stopped), "the successor of {job} has not run");
            self.seen("a suspended job is resumed");
        }
    }

    /// Suspends and resumes a job whose commit has stalled, so that its successor must commit the pending output.
    pub(super) fn repair_stalled_commit(&mut self) {
        let ended = self.jobs.values().find(|job| job.transactional).map(|job| job.id.clone());
        let Some(job) = ended.and_then(|ended| self.follow_remedy(&ended)) else { return };
        self.pass(STEP_MS);
        self.store.stalled_job = Some(job.clone());
        let value = self.next_number();
        self.store.streams.get_mut(&self.jobs[&job].stream).unwrap()[0].records.push(Record { key: 0, value });
        self.pass(STEP_MS);
        self.want(&job, RequestId::new("stalled").unwrap(), SnapshotKind::Checkpoint, Trigger::User);
        self.pass(STEP_MS);
        self.suspend(&job);
        self.pass(STEP_MS);
        self.follow_remedy(&job);
        self.pass(STEP_MS);
        self.heal();
        self.end_jobs();
        self.judge_end();
    }

    /// Shuts a TaskManager down as SIGTERM does. It exits at its deadline, whether or not its jobs have left.
    pub(super) fn shut_down_manager(&mut self, id: &TaskManagerId) {
        self.seen("a TaskManager shuts down");
        self.with_manager(id, |manager, _| manager.unsent.push_back(FromTaskManager::Leaving { timeout_ms: DRAIN_MS }));
        let id = id.clone();
        self.after(DRAIN_MS + 200, move |world| world.crash_manager(&id));
    }
}

/// Returns whether a job is suspended with a snapshot, has lost no output, and has no successor yet.
fn must_be_resumable(state: &State, job: &JobId) -> bool {
    let Some(record) = state.jobs.get(job) else { return false };
    let has_deleted_savepoint = state.retention.deleted.iter().any(|deleted| deleted.job == *job);
    record.state == JobState::Suspended
        && record.took_snapshot
        && record.output.lost_since.is_none()
        && !has_deleted_savepoint
        && state.jobs.values().all(|other| other.predecessor.as_ref() != Some(job))
}
