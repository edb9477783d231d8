//! Checks the quotas on running jobs and task slots. Interactive queries count as jobs.
//!
//! Invariant: a job reserves the slots of its target parallelism from its submission on, even while it runs with
//! fewer. The scheduler never scales a job beyond that target, so restarts and automatic growth need no further check.

use weir_types::Result;
use weir_types::graph::JobGraph;
use weir_types::ids::{JobId, Parallelism};
use weir_types::quota::{QuotaDimension, QuotaLevel, or_default};

use super::{JobRecord, State};

/// The demand of a job that has not been submitted yet.
#[derive(Debug)]
pub(super) struct PlannedJob {
    pub(super) levels: [QuotaLevel; 4],
    pub(super) slots: u64,
}

impl JobRecord {
    /// Returns the quota levels at which the job is charged.
    pub fn levels(&self) -> [QuotaLevel; 4] {
        QuotaLevel::of(&self.namespace, &self.owner, &self.name)
    }
}

impl State {
    /// Checks that a new job fits within the limits of its levels.
    ///
    /// # Errors
    /// `QUOTA_EXCEEDED`.
    pub fn check_job_quotas(&self, namespace: &str, owner: &str, name: &str, graph: &JobGraph) -> Result<()> {
        let levels = QuotaLevel::of(&or_default(namespace.to_owned()), &or_default(owner.to_owned()), name);
        self.check_planned_job(&PlannedJob { levels, slots: slots_needed(graph, graph.options.parallelism) }, &[])
    }

    /// Checks a new job as if the `earlier` ones were running.
    pub(super) fn check_planned_job(&self, job: &PlannedJob, earlier: &[PlannedJob]) -> Result<()> {
        for level in &job.levels {
            let planned = earlier.iter().filter(|job| job.levels.contains(level));
            let running = || (self.running_jobs_at(level).count() + planned.count()) as u64;
            self.quotas.check(level, QuotaDimension::RunningJobs, 1, running).map_err(|error| {
                error.with_hint("Stop or cancel a job or query, or raise the limit with `weir quota set`.")
            })?;
        }
        self.check_slots(&job.levels, job.slots, earlier)
    }

    /// Checks that a job may reserve the additional slots that it needs at `parallelism`.
    pub(crate) fn check_rescale_quota(&self, job: &JobId, parallelism: Parallelism) -> Result<()> {
        let job = self.job(job)?;
        let additional = slots_needed(&job.graph, parallelism).saturating_sub(slots_reserved(job));
        self.check_slots(&job.levels(), additional, &[])
    }

    /// Checks that a job may reserve the additional slots that it needs with another graph.
    pub(super) fn check_update_quota(&self, job: &JobRecord, graph: &JobGraph) -> Result<()> {
        let additional = slots_needed(graph, job.parallelism_wanted).saturating_sub(slots_reserved(job));
        self.check_slots(&job.levels(), additional, &[])
    }

    /// Returns the jobs of a level that have not ended.
    pub(super) fn running_jobs_at(&self, level: &QuotaLevel) -> impl Iterator<Item = &JobRecord> {
        self.jobs
            .values()
            .filter(move |job| !job.state.is_terminal() && level.covers(&job.namespace, &job.owner, &job.name))
    }

    /// Returns the number of slots that the jobs of a level have reserved.
    pub(super) fn slots_at(&self, level: &QuotaLevel) -> u64 {
        self.running_jobs_at(level).map(slots_reserved).sum()
    }

    pub(super) fn check_slots(&self, levels: &[QuotaLevel], requested: u64, earlier: &[PlannedJob]) -> Result<()> {
        for level in levels {
            let planned: u64 = earlier.iter().filter(|job| job.levels.contains(level)).map(|job| job.slots).sum();
            self.quotas.check(level, QuotaDimension::Slots, requested, || self.slots_at(level) + planned).map_err(
                |error| {
                    error.with_hint(
                        "Use a lower parallelism, stop another job, or raise the limit with `weir quota set`.",
                    )
                },
            )?;
        }
        Ok(())
    }
}

/// Returns the slots that a job is charged for. A job that scales down keeps its slots until its next attempt starts.
pub(super) fn slots_reserved(job: &JobRecord) -> u64 {
    slots_needed(&job.graph, job.parallelism_wanted.max(job.graph.options.parallelism))
}

/// Returns the parallelism of the widest chain if the job runs at `parallelism`.
pub fn slots_needed(graph: &JobGraph, parallelism: Parallelism) -> u64 {
    let maxima = graph.chains().into_iter().map(|chain| graph.parallelism_max(&chain.operators));
    let widest = maxima.map(|max| max.map_or(parallelism, |max| max.min(parallelism))).max();
    widest.map_or(0, |widest| u64::from(widest.get()))
}
