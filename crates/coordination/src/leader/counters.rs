//! The progress counters that subtasks report. They are kept for display, including for a while after a job has ended.
//! They also show whether a job is idle, and whether its state is within the quotas.

use std::collections::{BTreeMap, VecDeque};

use weir_types::Code;
use weir_types::control::SubtaskProgress;
use weir_types::graph::JobGraph;
use weir_types::ids::{Attempt, JobId, SubtaskId, SubtaskIndex};
use weir_types::job::JobState;

use crate::checkpoint::SubtaskKey;
use crate::diagnosis::{JobTracker, RecordedCounts};
use crate::metadata::{JobRecord, State};

/// The number of ended jobs whose final counters are kept.
const ENDED_JOBS: usize = 100;

/// A subtask inherits earlier warnings only while it has fewer than this many.
const WARNINGS_MAX: usize = 32;

/// The newest counters of one job's subtasks.
pub type JobCounters = BTreeMap<SubtaskKey, SubtaskProgress>;

/// Counters of all jobs.
#[derive(Debug, Default)]
pub(super) struct Counters {
    live: BTreeMap<JobId, JobCounters>,
    /// The final counters of the most recently ended jobs, oldest first.
    ended: VecDeque<(JobId, JobCounters)>,
    /// The rates and totals of the jobs in `live` and `ended`.
    trackers: BTreeMap<JobId, JobTracker>,
}

impl Counters {
    /// Records progress reports, ignoring those that are not from the latest attempt of a live job. Returns each job
    /// that reported, with whether its counters or watermarks changed or a result waits for a barrier.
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
                self.trackers.entry(job.clone()).or_default().record(&progress);
                let counters = self.live.entry(job.clone()).or_default();
                inherit_losses(counters, &mut progress);
                let awaits_barrier = progress.load.as_ref().is_some_and(|load| load.awaits_barrier);
                let before = counters.insert((chain, index), progress);
                *heard.entry(job).or_default() |= awaits_barrier || before.as_ref().map(reached) != Some(now);
            }
        }
        heard
    }

    /// Continues the counts that an earlier leader has recorded for a job, or those of the job that it resumes.
    pub(super) fn begin(&mut self, state: &State, job: &JobRecord) {
        for counted in std::iter::successors(Some(job), |later| state.jobs.get(later.predecessor.as_ref()?)) {
            // A resumed job counts the rows after its snapshot again.
            let is_replayed = counted.id != job.id && counted.state != JobState::Stopped;
            let counts = if is_replayed { counted.row_counts.clone() } else { self.recorded(counted) };
            if !counts.is_empty() {
                let tracker = JobTracker::continuing(&job.graph, &counts, counted.id == job.id);
                self.trackers.entry(job.id.clone()).or_insert(tracker);
                return;
            }
        }
    }

    /// Returns the newest counts of a job, in the form in which the log records them.
    pub(super) fn recorded(&self, job: &JobRecord) -> Vec<RecordedCounts> {
        self.trackers.get(&job.id).map_or_else(|| job.row_counts.clone(), |tracker| tracker.recorded(job))
    }

    /// Moves a job's counters to the list of ended jobs.
    pub(super) fn end(&mut self, job: &JobId) {
        let Some(last) = self.live.remove(job) else {
            // A job that has never reported can have a tracker with the counts of its predecessor.
            if self.of(job).is_none() {
                self.trackers.remove(job);
            }
            return;
        };
        if self.ended.len() == ENDED_JOBS
            && let Some((evicted, _)) = self.ended.pop_front()
        {
            self.trackers.remove(&evicted);
        }
        self.ended.push_back((job.clone(), last));
    }

    pub(super) fn on_graph_changed(&mut self, job: &JobId, old: &JobGraph, new: &JobGraph) {
        if let Some(tracker) = self.trackers.get_mut(job) {
            tracker.on_graph_changed(old, new);
        }
    }

    pub(super) fn tracker(&self, job: &JobId) -> Option<&JobTracker> {
        self.trackers.get(job)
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
