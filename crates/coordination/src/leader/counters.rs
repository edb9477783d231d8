//! What subtasks say of their progress: kept for people, also for a while after a job has ended. Nothing is decided by it but
//! whether a job is idle.

use std::collections::{BTreeMap, VecDeque};

use weir_types::control::SubtaskProgress;
use weir_types::ids::{Attempt, JobId, SubtaskId};

use crate::checkpoint::SubtaskKey;

/// Ended jobs whose last counters are kept.
const ENDED_JOBS: usize = 100;

/// The newest counters of one job's subtasks.
pub type JobCounters = BTreeMap<SubtaskKey, SubtaskProgress>;

/// Counters of all jobs.
#[derive(Debug, Default)]
pub(super) struct Counters {
    live: BTreeMap<JobId, JobCounters>,
    /// Of the jobs that ended most recently, oldest first.
    ended: VecDeque<(JobId, JobCounters)>,
}

impl Counters {
    /// Takes what counts: what is said by subtasks of the newest attempt of a job that goes on. The jobs come back, each with
    /// whether rows or event time have moved in it.
    pub(super) fn take(
        &mut self,
        progress: Vec<SubtaskProgress>,
        newest: impl Fn(&JobId) -> Option<Attempt>,
    ) -> BTreeMap<JobId, bool> {
        let reached = |of: &SubtaskProgress| (of.subtask.attempt, of.rows_in, of.rows_out, of.watermark_ms, of.lag);
        let mut heard = BTreeMap::new();
        for progress in progress {
            let SubtaskId { job, chain, index, attempt } = progress.subtask.clone();
            if newest(&job) == Some(attempt) {
                let now = reached(&progress);
                let before = self.live.entry(job.clone()).or_default().insert((chain, index), progress);
                *heard.entry(job).or_default() |= before.as_ref().map(reached) != Some(now);
            }
        }
        heard
    }

    /// A job goes on no more.
    pub(super) fn end(&mut self, job: &JobId) {
        let Some(last) = self.live.remove(job) else { return };
        if self.ended.len() == ENDED_JOBS {
            self.ended.pop_front();
        }
        self.ended.push_back((job.clone(), last));
    }

    pub(super) fn of(&self, job: &JobId) -> Option<&JobCounters> {
        let ended = || self.ended.iter().find(|(ended, _)| ended == job).map(|(_, counters)| counters);
        self.live.get(job).or_else(ended)
    }
}
