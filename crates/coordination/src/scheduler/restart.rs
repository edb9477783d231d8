//! Decides whether and when a failed job restarts. It implements Flink's restart strategies without reading a clock or
//! generating random numbers.
//!
//! The jitter, which is random in Flink, is derived from the job and the attempt. It differs between jobs but is the
//! same on every JobManager.
//!
//! Two rules go beyond Flink. Both apply when consecutive attempts fail with the same error and complete no snapshot:
//!
//! - With exponential delay, the delay before jitter is at least as long as the failed attempt ran, up to the
//!   strategy's maximum delay.
//! - With fixed or exponential delay and no limit on attempts, the job fails after a few such attempts if the error is
//!   an internal one.

use std::collections::VecDeque;

use weir_types::ids::{Attempt, JobId};
use weir_types::restart::{Backoff, RestartStrategy};
use weir_types::time::Millis;
use weir_types::{Code, Error};

/// An internal error is considered permanent after this many consecutive attempts fail with it without completing a
/// snapshot.
const HOPELESS_AFTER: u32 = 3;

/// The failure of an attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Broke<'a> {
    /// The time of the failure.
    pub(super) at: Millis,
    /// The failed attempt.
    pub(super) attempt: Attempt,
    /// The time since which all of its subtasks had been running, or `None` if they never all ran.
    pub(super) ran_since: Option<Millis>,
    /// The cause of the failure.
    pub(super) error: &'a Error,
}

impl Broke<'_> {
    /// Returns whether the failure was caused by an unavailable peer, which does not predict the outcome of the next
    /// attempt.
    fn by_peer(&self) -> bool {
        self.error.code.is_retryable()
    }

    /// Returns a key that is equal for attempts that fail in the same way. Only internal errors are compared by
    /// message, because it is arbitrary which operator exhausts a resource first.
    fn way(&self) -> Option<(Code, &str)> {
        let code = self.error.code;
        (!self.by_peer()).then_some((code, if code == Code::Internal { self.error.message.as_str() } else { "" }))
    }

    fn ran_ms(&self) -> u64 {
        self.ran_since.map_or(0, |since| self.at.since(since))
    }
}

/// The decision of a restart strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Restart after a delay.
    After {
        /// The delay in milliseconds.
        delay_ms: u64,
    },
    /// The job fails.
    GiveUp,
}

/// The restart state of one job.
#[derive(Debug)]
pub(super) struct Restarts {
    strategy: RestartStrategy,
    /// Hash of the job's id.
    seed: u64,
    /// The total number of failures over the job's lifetime.
    failures: u32,
    /// For exponential delay: the number of failures since the backoff was last reset.
    in_a_row: u32,
    /// For failure rate: the times of the latest failures, up to one more than the allowed number.
    times: VecDeque<Millis>,
    /// The code and message of the latest failure, and the number of consecutive attempts that failed with it without a
    /// snapshot.
    same: Option<(Code, String, u32)>,
}

impl Restarts {
    /// Creates the restart state of a job from its number of past failures and their known times.
    pub(super) fn new(job: &JobId, strategy: RestartStrategy, failures: u32, times: Vec<Millis>) -> Self {
        let seed = fnv(job.as_str().as_bytes());
        let mut restarts = Self { strategy, seed, failures, in_a_row: 0, times: VecDeque::new(), same: None };
        times.into_iter().for_each(|at| restarts.note(at));
        restarts
    }

    /// Records a failure and returns the strategy's decision.
    pub(super) fn failed(&mut self, broke: &Broke<'_>) -> Verdict {
        self.failures = self.failures.saturating_add(1);
        self.note(broke.at);
        let same = self.compare(broke);
        let is_hopeless = broke.error.code == Code::Internal && same >= HOPELESS_AFTER;
        match &self.strategy {
            RestartStrategy::None => Verdict::GiveUp,
            RestartStrategy::FixedDelay { attempts_max, delay_ms } => {
                restart_unless(attempts_max.map_or(is_hopeless, |max| self.failures > max), *delay_ms)
            }
            RestartStrategy::FailureRate { failures_max, interval_ms, delay_ms } => {
                let beyond = self.times.len() > *failures_max as usize;
                let oldest = self.times.front().copied().unwrap_or(broke.at);
                restart_unless(beyond && broke.at.since(oldest) <= *interval_ms, *delay_ms)
            }
            RestartStrategy::ExponentialDelay(backoff) => {
                let ran = broke.ran_since.is_some();
                if ran && (broke.by_peer() || same < 2 && broke.ran_ms() >= backoff.reset_threshold_ms) {
                    self.in_a_row = 0;
                }
                self.in_a_row = self.in_a_row.saturating_add(1);
                let mut wait = delay(backoff, self.in_a_row);
                if same > 1 {
                    let longer = broke.ran_ms().saturating_mul(1 << (same - 2).min(16));
                    wait = wait.max(longer.min(backoff.max_ms));
                }
                let delay_ms = jittered(backoff, wait, self.seed, broke.attempt);
                restart_unless(backoff.attempts_max.map_or(is_hopeless, |max| self.in_a_row > max), delay_ms)
            }
        }
    }

    /// Updates and returns the number of consecutive attempts, including this one, that failed in the same way.
    fn compare(&mut self, broke: &Broke<'_>) -> u32 {
        let before = self.same.take();
        let Some((code, message)) = broke.way() else { return 0 };
        let count = match before {
            Some((known, text, count)) if known == code && text == message => count.saturating_add(1),
            _ => 1,
        };
        self.same = Some((code, message.to_owned(), count));
        count
    }

    /// How many attempts in a row have ended in the same way, without a snapshot in between.
    pub(super) fn in_the_same_way(&self) -> u32 {
        self.same.as_ref().map_or(0, |(_, _, count)| *count)
    }

    /// Resets the count of identical failures, because the job has completed a snapshot.
    pub(super) fn progressed(&mut self) {
        self.same = None;
    }

    fn note(&mut self, at: Millis) {
        let RestartStrategy::FailureRate { failures_max, .. } = &self.strategy else { return };
        self.times.push_back(at);
        if self.times.len() > (*failures_max as usize).saturating_add(1) {
            self.times.pop_front();
        }
    }
}

fn restart_unless(exhausted: bool, delay_ms: u64) -> Verdict {
    if exhausted { Verdict::GiveUp } else { Verdict::After { delay_ms } }
}

/// The delay after the n-th failure in a row, counted from 1.
fn delay(backoff: &Backoff, failure: u32) -> u64 {
    let mut delay = backoff.initial_ms.min(backoff.max_ms);
    for _ in 1..failure {
        let longer = scaled(delay, backoff.multiplier_permille);
        // Once the delay stops growing, it never grows again.
        if delay >= backoff.max_ms || longer <= delay {
            break;
        }
        delay = longer.min(backoff.max_ms);
    }
    delay
}

/// Lengthens or shortens a delay by up to the jitter fraction.
fn jittered(backoff: &Backoff, delay: u64, seed: u64, attempt: Attempt) -> u64 {
    let most = scaled(delay, backoff.jitter_permille);
    let drawn = fnv(&[seed.to_le_bytes(), u64::from(attempt.0).to_le_bytes()].concat());
    let offset = drawn % most.saturating_mul(2).saturating_add(1);
    delay.saturating_sub(most).saturating_add(offset)
}

fn scaled(value: u64, permille: u32) -> u64 {
    let scaled = u128::from(value) * u128::from(permille) / 1_000;
    u64::try_from(scaled).unwrap_or(u64::MAX)
}

/// The FNV-1a hash, which is good enough for jitter.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn job() -> JobId {
        JobId::new("clicks").unwrap()
    }

    fn io() -> Error {
        Error::new(Code::Io, "scripted")
    }

    proptest! {
        #[test]
        fn delays_grow_up_to_their_limit_and_jitter_stays_within_its_part(
            initial_ms in 1u64..10_000,
            max_ms in 1u64..1_000_000,
            multiplier_permille in 1_000u32..10_000,
            jitter_permille in 0u32..=1_000,
            attempt in 1u32..1_000,
        ) {
            let backoff =
                Backoff { initial_ms, max_ms, multiplier_permille, jitter_permille, ..Backoff::default() };
            let delays: Vec<u64> = (1..50).map(|failure| delay(&backoff, failure)).collect();
            prop_assert_eq!(delays[0], initial_ms.min(max_ms));
            prop_assert!(delays.windows(2).all(|pair| pair[0] <= pair[1] && pair[1] <= max_ms));
            for plain in delays {
                let most = plain * u64::from(jitter_permille) / 1_000;
                let with = jittered(&backoff, plain, 7, Attempt(attempt));
                prop_assert!((plain - most..=plain + most).contains(&with));
            }
        }
    }

    #[test]
    fn jobs_that_break_together_do_not_restart_together() {
        let first = |name: &str| {
            let mut restarts = Restarts::new(&JobId::new(name).unwrap(), RestartStrategy::default(), 0, Vec::new());
            restarts.failed(&Broke { at: Millis(0), attempt: Attempt(1), ran_since: None, error: &io() })
        };
        let delays: Vec<_> = ["a", "b", "c", "d"].map(first).to_vec();
        assert!(delays.iter().any(|delay| *delay != delays[0]), "{delays:?}");
        assert_eq!(first("a"), delays[0], "the same on every JobManager");
    }

    #[test]
    fn failures_before_a_leader_change_count_towards_the_failure_rate() {
        let rate = RestartStrategy::FailureRate { failures_max: 2, interval_ms: 1_000, delay_ms: 5 };
        let error = io();
        let broke = |at| Broke { at: Millis(at), attempt: Attempt(4), ran_since: None, error: &error };
        let mut restarts = Restarts::new(&job(), rate.clone(), 2, vec![Millis(100), Millis(900)]);
        assert_eq!(restarts.failed(&broke(1_100)), Verdict::GiveUp);
        let mut restarts = Restarts::new(&job(), rate, 2, vec![Millis(100), Millis(900)]);
        assert_eq!(restarts.failed(&broke(1_101)), Verdict::After { delay_ms: 5 });
        let fixed = RestartStrategy::FixedDelay { attempts_max: Some(2), delay_ms: 5 };
        let mut restarts = Restarts::new(&job(), fixed, 2, Vec::new());
        assert_eq!(restarts.failed(&broke(0)), Verdict::GiveUp);
    }
}
