//! Checks the quotas on running jobs and task slots. Interactive queries count as jobs.
//!
//! Invariant: a job reserves the slots of its target parallelism from its submission on, even while it runs with
//! fewer. The scheduler never scales a job beyond that target, so restarts and automatic growth need no further check.

use weir_types::Result;
use weir_types::graph::JobGraph;
use weir_types::ids::{JobId, Parallelism};
use weir_types::quota::{QuotaDimension, QuotaLevel};

use super::{JobRecord, State};

impl State {
    /// Checks that a new job fits within the limits of its levels.
    pub(super) fn check_job_quotas(&self, levels: &[QuotaLevel], graph: &JobGraph) -> Result<()> {
        for level in levels {
            let running = || self.running_jobs_at(level).count() as u64;
            self.quotas.check(level, QuotaDimension::RunningJobs, 1, running).map_err(|error| {
                error.with_hint("Stop or cancel a job or query, or raise the limit with `weir quota set`.")
            })?;
        }
        self.check_slots(levels, slots_needed(graph, graph.options.parallelism))
    }

    /// Checks that a job may reserve the additional slots that it needs at `parallelism`.
    pub(crate) fn check_rescale_quota(&self, job: &JobId, parallelism: Parallelism) -> Result<()> {
        let job = self.job(job)?;
        let additional = slots_needed(&job.graph, parallelism).saturating_sub(slots_reserved(job));
        self.check_slots(&QuotaLevel::of(&job.namespace, &job.owner, &job.name), additional)
    }

    /// Checks that a job may reserve the additional slots that it needs with another graph.
    pub(super) fn check_update_quota(&self, job: &JobRecord, graph: &JobGraph) -> Result<()> {
        let additional = slots_needed(graph, job.parallelism_wanted).saturating_sub(slots_reserved(job));
        self.check_slots(&QuotaLevel::of(&job.namespace, &job.owner, &job.name), additional)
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

    fn check_slots(&self, levels: &[QuotaLevel], requested: u64) -> Result<()> {
        for level in levels {
            self.quotas.check(level, QuotaDimension::Slots, requested, || self.slots_at(level)).map_err(|error| {
                error.with_hint("Use a lower parallelism, stop another job, or raise the limit with `weir quota set`.")
            })?;
        }
        Ok(())
    }
}

/// Returns the slots that a job is charged for. A job that scales down keeps its slots until its next attempt starts.
fn slots_reserved(job: &JobRecord) -> u64 {
    slots_needed(&job.graph, job.parallelism_wanted.max(job.graph.options.parallelism))
}

/// Returns the parallelism of the widest chain if the job runs at `parallelism`.
pub fn slots_needed(graph: &JobGraph, parallelism: Parallelism) -> u64 {
    let maxima = graph.chains().into_iter().map(|chain| graph.parallelism_max(&chain.operators));
    let widest = maxima.map(|max| max.map_or(parallelism, |max| max.min(parallelism))).max();
    widest.map_or(0, |widest| u64::from(widest.get()))
}
