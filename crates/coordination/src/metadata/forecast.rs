//! Predicts whether planned commands will meet the quotas, by applying their effects to a copy of the state.

use weir_types::Result;
use weir_types::ids::{JobId, Nonce, Parallelism};
use weir_types::job::JobState;
use weir_types::quota::{QuotaLevel, QuotaLimits, Quotas};
use weir_types::retention::RetentionPolicy;
use weir_types::snapshot::{Annotations, SnapshotKind, SnapshotState, StopMode};
use weir_types::time::Millis;

use super::job_quotas::{PlannedJob, slots_reserved};
use super::{Evict, NewUpdate, Reserve, State, slots_needed};
use crate::checkpoint::{Trigger, snapshot_id};

/// A command that changes quotas or their usage.
#[derive(Clone, Debug)]
pub enum PlannedChange {
    /// Replaces the limits of a level.
    SetQuota(QuotaLevel, Box<QuotaLimits>),
    /// Replaces or removes the retention policy of a level.
    SetPolicy(QuotaLevel, Option<RetentionPolicy>),
    /// Submits a job at these levels, which needs this number of slots.
    Submit(Box<[QuotaLevel; 4]>, u64),
    /// Resumes a job, optionally with another parallelism.
    Resume(JobId, Option<Parallelism>),
    /// Takes the savepoint of an update, optionally after a rescale.
    Update(JobId, Option<Parallelism>),
    /// Stops a job with a savepoint.
    Stop(JobId),
    /// Suspends a job.
    Suspend(JobId),
}

/// The state of the cluster after some planned changes.
#[derive(Debug)]
pub struct QuotaForecast {
    state: State,
    now: Millis,
    new_jobs: Vec<PlannedJob>,
}

impl QuotaForecast {
    /// Starts a forecast from the current state.
    pub fn new(state: &State, now: Millis) -> Self {
        Self { state: state.clone(), now, new_jobs: Vec::new() }
    }

    /// Applies a change.
    ///
    /// # Errors
    /// The error with which the real command would be rejected.
    pub fn apply(&mut self, change: PlannedChange) -> Result<()> {
        match change {
            PlannedChange::SetQuota(level, limits) => self.state.set_quota(level, Some(*limits)).map(drop),
            PlannedChange::SetPolicy(level, policy) => {
                self.state.set_policy(self.now, level, policy, String::new()).map(drop)
            }
            PlannedChange::Submit(levels, slots) => self.submit(PlannedJob { levels: *levels, slots }),
            PlannedChange::Resume(job, parallelism) => {
                self.end(&job);
                let job = self.state.job(&job)?;
                let slots = slots_needed(&job.graph, parallelism.unwrap_or(job.parallelism_wanted));
                self.submit(PlannedJob { levels: job.levels(), slots })
            }
            PlannedChange::Update(job, parallelism) => {
                parallelism.map_or(Ok(()), |parallelism| self.rescale(&job, parallelism))?;
                self.take_savepoint(&job, Trigger::Update)
            }
            PlannedChange::Stop(job) => {
                self.take_savepoint(&job, Trigger::Stop(StopMode::Suspend)).map(|()| self.end(&job))
            }
            PlannedChange::Suspend(job) => {
                self.end(&job);
                Ok(())
            }
        }
    }

    /// Returns the quotas as the changes have left them.
    pub fn quotas(&self) -> &Quotas {
        &self.state.quotas
    }

    /// Applies a fully planned update.
    ///
    /// # Errors
    /// The error with which the update or its savepoint would be rejected.
    pub fn apply_update(&mut self, update: NewUpdate) -> Result<()> {
        let job = update.job.clone();
        self.state.begin_update(update)?;
        self.take_savepoint(&job, Trigger::Update)
    }

    fn submit(&mut self, job: PlannedJob) -> Result<()> {
        self.state.check_planned_job(&job, &self.new_jobs)?;
        self.new_jobs.push(job);
        Ok(())
    }

    fn rescale(&mut self, job: &JobId, parallelism: Parallelism) -> Result<()> {
        let record = self.state.job(job)?;
        let additional = slots_needed(&record.graph, parallelism).saturating_sub(slots_reserved(record));
        self.state.check_slots(&record.levels(), additional, &self.new_jobs)?;
        if let Some(record) = self.state.jobs.get_mut(job) {
            record.parallelism_wanted = parallelism;
            record.set_parallelism(parallelism);
        }
        Ok(())
    }

    fn end(&mut self, job: &JobId) {
        if let Some(record) = self.state.jobs.get_mut(job) {
            record.state = JobState::Stopped;
        }
    }

    fn take_savepoint(&mut self, job: &JobId, trigger: Trigger) -> Result<()> {
        let record = self.state.job(job)?;
        let kind = SnapshotKind::Savepoint;
        let barrier = record.last_barrier.next();
        let snapshot = snapshot_id(job, kind, barrier)?;
        let reserve = Reserve {
            request: None,
            snapshot: snapshot.clone(),
            job: job.clone(),
            kind,
            trigger,
            barrier,
            attempt: record.attempt,
            nonce: Nonce(String::new()),
            directory: String::new(),
            deadline: self.now,
            owner: String::new(),
            annotations: Annotations::default(),
            plan_hash: String::new(),
            subtasks: 0,
            evict: Evict::Never,
            estimate_bytes: self.state.estimate(job, kind),
        };
        for evicted in self.state.reserve(self.now, reserve)?.retired {
            self.state.deleted(self.now, &evicted);
        }
        self.state.begin(self.now, &snapshot);
        if let Some(mut entry) = self.state.snapshots.get_mut(&snapshot) {
            entry.state = SnapshotState::Completed;
            entry.ended_at = Some(self.now);
        }
        Ok(())
    }
}
