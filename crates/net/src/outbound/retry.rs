//! Retries of I/O operations, with jittered backoff, an optional deadline and a rate-limited warning.
//!
//! The delays are those of [`Backoff`], which has no clock and no randomness, so that state machines can use it too.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::warn;
use weir_types::backoff::Backoff;
use weir_types::{Error, Result};

/// The state of a retry loop. The default has no deadline and logs nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retry {
    backoff: Backoff,
    warning: Option<&'static str>,
    deadline: Option<Instant>,
}

impl Retry {
    /// Creates a loop that logs `warning` with the error, at growing intervals.
    pub fn with_warning(warning: &'static str) -> Self {
        Self { warning: Some(warning), ..Self::default() }
    }

    /// Sets the time of the last attempt. It does not interrupt an attempt.
    #[must_use]
    pub fn until(self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// Calls `operation` until it succeeds. The operation must be idempotent.
    ///
    /// # Errors
    /// The first error that is not retryable, or the first one after the deadline.
    pub async fn run<T, F: Future<Output = Result<T>>>(mut self, mut operation: impl FnMut() -> F) -> Result<T> {
        loop {
            match operation().await {
                Err(error) if error.code.is_retryable() && !self.is_expired() => self.wait(&error).await,
                result => return result,
            }
        }
    }

    /// Records a failure and waits for the next attempt, for a loop that decides itself which errors to retry.
    pub async fn wait(&mut self, error: &Error) {
        sleep(self.failed(error)).await;
    }

    /// Records a failure and returns the delay before the next attempt, for a loop that also waits for other events.
    pub fn failed(&mut self, error: &Error) -> Duration {
        let delay = self.next_delay();
        if let Some(warning) = self.warning
            && self.backoff.should_log()
        {
            warn!(code = %error.code, %error, "{warning}");
        }
        delay
    }

    /// Records an attempt that must be repeated although it had no error, and returns the delay before the next one.
    pub fn next_delay(&mut self) -> Duration {
        let delay = jittered(self.backoff.failed());
        self.deadline.map_or(delay, |deadline| delay.min(deadline.saturating_duration_since(Instant::now())))
    }

    /// Returns whether the deadline has passed.
    pub fn is_expired(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Returns to the shortest delay after a success.
    pub fn reset(&mut self) {
        self.backoff = Backoff::default();
    }
}

/// Returns a random time between half of `delay` and `delay`, so that clients that failed together retry apart.
pub fn jittered(delay: Duration) -> Duration {
    rand::random_range(delay / 2..=delay)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::future::ready;

    use super::*;

    #[test]
    fn delays_vary_between_half_of_the_backoff_and_all_of_it() {
        let mut retry = Retry::default();
        let mut backoff = Backoff::default();
        let mut delays = BTreeSet::new();
        for _ in 0..100 {
            let delay = retry.next_delay();
            let limit = backoff.failed();
            assert!((limit / 2..=limit).contains(&delay), "{delay:?} {limit:?}");
            delays.insert(delay);
        }
        assert!(delays.len() > 50);
        retry.reset();
        assert!(retry.next_delay() <= Backoff::default().failed());
    }

    #[tokio::test]
    async fn only_retryable_errors_are_retried() {
        for last in [Ok(7), Err(Error::invalid("wrong"))] {
            let mut results = [Err(Error::unavailable("down")), last.clone()].into_iter();
            assert_eq!(Retry::default().run(|| ready(results.next().unwrap())).await, last);
        }
    }

    #[tokio::test]
    async fn the_deadline_ends_the_retries_and_limits_the_delay() {
        let deadline = Instant::now() + Duration::from_millis(30);
        let mut retry = Retry::default().until(deadline);
        let failure = Err::<(), _>(Error::unavailable("down"));
        assert_eq!(retry.run(|| ready(failure.clone())).await, failure);
        assert!(Instant::now() >= deadline);
        assert_eq!(retry.next_delay(), Duration::ZERO);
    }
}
