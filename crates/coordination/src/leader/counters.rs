//! The progress counters that subtasks report. They are kept for display, including for a while after a job has ended.
//! The only decision that depends on them is whether a job is idle.

use std::collections::{BTreeMap, VecDeque};

use weir_types::Code;
use weir_types::control::SubtaskProgress;
use weir_types::ids::{Attempt, JobId, SubtaskId, SubtaskIndex};

use crate::checkpoint::SubtaskKey;

/// Ended jobs whose last counters are kept.
const ENDED_JOBS: usize = 100;

/// The number of warnings of a subtask beyond which no earlier ones are kept.
const WARNINGS_MAX: usize = 32;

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
        for mut progress in progress {
            let SubtaskId { job, chain, index, attempt } = progress.subtask.clone();
            if newest(&job) == Some(attempt) {
                let now = reached(&progress);
                let counters = self.live.entry(job.clone()).or_default();
                inherit_losses(counters, &mut progress);
                let before = counters.insert((chain, index), progress);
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

/// Keeps the warnings about lost or misread rows across restarts: a new attempt does not read those rows again, so it cannot repeat
/// them. The first subtask of a chain also inherits from subtasks that a rescale may have removed.
fn inherit_losses(counters: &JobCounters, progress: &mut SubtaskProgress) {
    let SubtaskId { chain, index, attempt, .. } = progress.subtask;
    let last = if index.0 == 0 { SubtaskIndex(u32::MAX) } else { index };
    let earlier = counters.range((chain, index)..=(chain, last)).map(|(_, earlier)| earlier);
    let earlier = earlier.filter(|earlier| earlier.subtask.index == index || earlier.subtask.attempt < attempt);
    for warning in earlier.flat_map(|earlier| &earlier.warnings) {
        let is_loss = matches!(warning.code, Code::MalformedRecord | Code::OffsetTruncated);
        let is_known = progress.warnings.iter().any(|known| known.message == warning.message);
        if is_loss && !is_known && progress.warnings.len() < WARNINGS_MAX {
            progress.warnings.push(warning.clone());
        }
    }
}
