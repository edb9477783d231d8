//! Enforces the quotas on the state that jobs hold in memory and on the TaskManagers' disks.
//!
//! A limit on memory is divided among the level's jobs, which spill to stay within their shares. If a level nevertheless
//! stays above a limit, its largest job fails.

use std::collections::BTreeMap;

use weir_types::control::{MemoryShares, SubtaskProgress, ToTaskManager};
use weir_types::ids::{Attempt, JobId, TaskManagerId};
use weir_types::job::JobState;
use weir_types::quota::{QuotaDimension, QuotaExceeded, QuotaLevel, QuotaLimits};
use weir_types::time::Millis;

use super::Core;
use super::turn::Turn;
use crate::metadata::State;
use crate::scheduler;

/// How long a level may exceed a limit, which gives its jobs the time to spill or to merge their files.
const GRACE_MS: u64 = 10_000;
const DIMENSIONS: [QuotaDimension; 2] = [QuotaDimension::MemoryBytes, QuotaDimension::SpillBytes];

/// A level with one of its dimensions.
type Account = (QuotaLevel, QuotaDimension);

/// The size of the state of each running attempt, at each of its levels.
#[derive(Debug, Default)]
pub struct StateUsage(BTreeMap<Account, Vec<(u64, JobId, Attempt)>>);

impl StateUsage {
    /// Returns the totals of a level.
    pub fn of(&self, level: &QuotaLevel) -> [(QuotaDimension, u64); 2] {
        DIMENSIONS.map(|dimension| {
            let holders = self.0.get(&(level.clone(), dimension)).into_iter().flatten();
            (dimension, holders.map(|(bytes, ..)| bytes).sum())
        })
    }
}

/// The leader's observations of the limits on state.
#[derive(Debug, Default)]
pub(super) struct StateQuotas {
    exceeded_since: BTreeMap<Account, Millis>,
}

impl Core {
    /// Returns the sizes that the running attempts have last reported.
    pub fn state_usage(&self, state: &State) -> StateUsage {
        let mut usage = StateUsage::default();
        for job in self.jobs.keys().filter_map(|job| state.jobs.get(job)) {
            if self.scheduler.state(&job.id) != Some(JobState::Running) {
                continue;
            }
            let reports = self.counters.of(&job.id).into_iter().flat_map(BTreeMap::values);
            let reports = reports.filter(|report| report.subtask.attempt == job.attempt);
            let sum = |size: fn(&SubtaskProgress) -> u64| reports.clone().map(size).sum();
            let sizes = [sum(|report| report.state_bytes), sum(|report| report.spill.disk_bytes)];
            for (dimension, bytes) in DIMENSIONS.into_iter().zip(sizes) {
                for level in job.levels() {
                    usage.0.entry((level, dimension)).or_default().push((bytes, job.id.clone(), job.attempt));
                }
            }
        }
        usage
    }

    /// Sends the jobs' shares of memory, and fails the largest job of a level whose grace period has ended.
    pub(super) fn enforce_state_quotas(&mut self, turn: &mut Turn<'_>) {
        let quotas = &turn.state.quotas;
        let defaults = quotas.defaults;
        let mut limits =
            quotas.set.values().chain([&defaults.cluster, &defaults.namespace, &defaults.owner, &defaults.job]);
        let exceeded_before = std::mem::take(&mut self.state_quotas.exceeded_since);
        if limits.all(|limits| limits.memory_bytes.or(limits.spill_bytes).is_none()) {
            return;
        }
        let mut shares = BTreeMap::new();
        let mut failure = None;
        for ((level, dimension), mut holders) in self.state_usage(turn.state).0 {
            let Some(limit) = quotas.limits(&level).get(dimension).filter(|limit| *limit != QuotaLimits::UNLIMITED)
            else {
                continue;
            };
            holders.sort();
            let sizes = Vec::from_iter(holders.iter().map(|(bytes, ..)| *bytes));
            if dimension == QuotaDimension::MemoryBytes {
                let share = fair_share(limit, &sizes);
                for (_, job, _) in &holders {
                    shares.entry(job.clone()).and_modify(|least| *least = share.min(*least)).or_insert(share);
                }
            }
            let used = sizes.iter().sum();
            if used <= limit {
                continue;
            }
            let account = (level.clone(), dimension);
            let since = exceeded_before.get(&account).copied().unwrap_or(turn.now.clock);
            self.state_quotas.exceeded_since.insert(account, since);
            // The narrowest level comes last. The failure of its job may bring the wider ones within their limits.
            if turn.now.clock.since(since) >= GRACE_MS {
                failure = holders.pop().zip(Some(QuotaExceeded { level, dimension, limit, used, requested: 0 }));
            }
        }
        self.send_memory_shares(turn, &shares);
        if let Some(((bytes, job, attempt), exceeded)) = failure {
            let error = exceeded.into_error().with_hint(format!(
                "This job holds the most, {bytes} bytes. Raise the limit with `weir quota set`, and run `weir resume`."
            ));
            self.schedule(turn, scheduler::Event::Broken(job, attempt, error));
        }
    }

    /// Divides each job's share among its TaskManagers, in proportion to its subtasks.
    fn send_memory_shares(&self, turn: &mut Turn<'_>, shares: &BTreeMap<JobId, u64>) {
        let mut divided = BTreeMap::<&TaskManagerId, BTreeMap<JobId, u64>>::new();
        for (job, share) in shares {
            let Some(placements) = turn.job(job).map(|record| &record.placements) else { continue };
            for placement in placements {
                *divided.entry(&placement.task_manager).or_default().entry(job.clone()).or_default() +=
                    share / placements.len() as u64;
            }
        }
        for (task_manager, bytes) in divided {
            self.sessions.send(
                turn,
                task_manager,
                ToTaskManager::MemoryShares(MemoryShares { term: turn.term, bytes }),
            );
        }
    }
}

/// Returns the most that any job may hold. What the small jobs among the ascending `sizes` do not need is divided among
/// the others. A job counts as needing twice its size, because spilling makes that size fluctuate.
fn fair_share(limit: u64, sizes: &[u64]) -> u64 {
    let mut remaining = limit;
    for (index, size) in sizes.iter().enumerate() {
        let jobs = (sizes.len() - index) as u64;
        if jobs == 1 || size.saturating_mul(2) >= remaining / jobs {
            return remaining / jobs;
        }
        remaining -= size * 2;
    }
    remaining
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_jobs_divide_what_small_jobs_leave() {
        assert_eq!(fair_share(100, &[3]), 100);
        assert_eq!(fair_share(100, &[0, 5, 500]), 90);
        assert_eq!(fair_share(100, &[5, 40, 500]), 45);
    }
}
