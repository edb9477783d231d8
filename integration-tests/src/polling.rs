//! Paces a loop that waits for a lasting condition.

use std::time::{Duration, Instant};

use crate::cluster::DEADLINE;

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A deadline with growing pauses between attempts. An attempt usually starts a program, and frequent attempts would
/// take the CPU from the processes that the test waits for. A state that lasts less than a second can be missed.
#[derive(Debug)]
pub struct Polling {
    started: Instant,
    timeout: Duration,
}

impl Polling {
    /// Starts a wait of at most [`DEADLINE`].
    pub fn start() -> Self {
        Self::with_timeout(DEADLINE)
    }

    /// Starts a wait of at most `timeout`.
    pub fn with_timeout(timeout: Duration) -> Self {
        Self { started: Instant::now(), timeout }
    }

    /// Waits until the next attempt is due. Returns false if the deadline has passed.
    #[must_use]
    pub fn retry(&self) -> bool {
        self.pause().map(std::thread::sleep).is_some()
    }

    /// Like [`Polling::retry`], but lets the other tasks of the thread run.
    #[must_use]
    pub async fn retry_async(&self) -> bool {
        let Some(pause) = self.pause() else { return false };
        tokio::time::sleep(pause).await;
        true
    }

    fn pause(&self) -> Option<Duration> {
        let elapsed = self.started.elapsed();
        (elapsed < self.timeout).then(|| (elapsed / 2).clamp(PAUSE_MIN, PAUSE_MAX))
    }
}
