//! Pauses the TTL of a running job while its input cannot be read or its output is blocked.
//!
//! Each heartbeat during a stall is answered with a short pause, so the TTL resumes by itself, also after a change of leader.

use std::collections::BTreeMap;

use weir_types::control::{PauseTtl, SubtaskProgress, ToTaskManager};
use weir_types::ids::{Attempt, JobId, TaskManagerId};
use weir_types::time::Millis;

use super::Core;
use super::counters::JobCounters;
use super::turn::Turn;
use crate::checkpoint::SubtaskKey;

/// A stall counts from this fraction of the shortest TTL on. Shorter waits, such as for a producer's commits, are normal.
const STALLS_PER_TTL: u64 = 16;
/// A pause lasts for two intervals between reports, up to this limit.
const PAUSE_MAX_MS: u64 = 30_000;

/// The subtasks of one attempt that have work but make no progress.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    attempt: Option<Attempt>,
    since: BTreeMap<SubtaskKey, Millis>,
    pause_ms: u64,
}

impl Stalls {
    /// Compares a report with the subtask's previous one.
    fn record(&mut self, earlier: &JobCounters, report: &SubtaskProgress, now: Millis) {
        let key = (report.subtask.chain, report.subtask.index);
        if self.attempt < Some(report.subtask.attempt) {
            *self = Self { attempt: Some(report.subtask.attempt), ..Self::default() };
        }
        let previous = earlier.get(&key).filter(|previous| previous.subtask == report.subtask);
        match previous.and_then(|previous| stalled_ms(previous, report)) {
            Some(stalled_ms) => {
                self.since.entry(key).or_insert(Millis(now.0.saturating_sub(stalled_ms)));
                self.pause_ms = (2 * stalled_ms).min(PAUSE_MAX_MS);
            }
            None => _ = self.since.remove(&key),
        }
    }
}

/// Returns the time between two reports if the subtask has waited in vain during all of it.
fn stalled_ms(previous: &SubtaskProgress, report: &SubtaskProgress) -> Option<u64> {
    let (before, load) = previous.load.as_ref().zip(report.load.as_ref())?;
    let elapsed_us = load.elapsed_us.saturating_sub(before.elapsed_us);
    let is_blocked = load.backpressured_us().saturating_sub(before.backpressured_us()) > elapsed_us / 2;
    let is_disconnected = report.warnings.iter().any(|warning| warning.code.is_retryable());
    let is_waiting = is_blocked || is_disconnected || load.may_have_backlog;
    let has_ended = report.watermark_ms == i64::MAX;
    (is_waiting && !has_ended && previous.rows_in == report.rows_in).then_some(elapsed_us / 1000)
}

impl Core {
    /// Examines the reports of a heartbeat, before they replace the previous ones.
    pub(super) fn detect_stalls(&mut self, reports: &[SubtaskProgress], now: Millis) {
        for report in reports {
            let job = &report.subtask.job;
            if let Some((live, earlier)) = self.jobs.get_mut(job).zip(self.counters.of(job)) {
                live.stalls.record(earlier, report, now);
            }
        }
    }

    pub(super) fn pause_ttl_if_stalled(&mut self, turn: &mut Turn<'_>, to: &TaskManagerId, job: &JobId) {
        let Some((live, record)) = self.jobs.get(job).zip(turn.job(job)) else { return };
        let Some(since) = live.stalls.since.values().min() else { return };
        let ttl_ms = record.graph.operators.iter().filter_map(|operator| record.graph.shortest_ttl_ms(operator)).min();
        if ttl_ms.is_some_and(|ttl_ms| turn.now.clock.since(*since) >= ttl_ms / STALLS_PER_TTL)
            && !self.scheduler.is_on_other_release(job)
        {
            let pause = PauseTtl {
                term: turn.term,
                job: job.clone(),
                attempt: record.attempt,
                duration_ms: live.stalls.pause_ms,
            };
            self.sessions.send(turn, to, ToTaskManager::PauseTtl(pause));
        }
    }
}
