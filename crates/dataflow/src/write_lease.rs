//! Keeps a TaskManager that the JobManager has given up from overwriting the rows of the attempt that replaces its own.
//!
//! An at-least-once destination has no fence of its own. After a pause of the process or a network partition, the old
//! attempt would write its buffered rows after the newer ones. A sink therefore writes only while the TaskManager is in
//! contact with a JobManager, which waits for the heartbeat timeout before it starts another attempt.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// The permission to write. The default one never expires.
#[derive(Clone, Debug, Default)]
pub struct WriteLease(Option<watch::Receiver<Instant>>);

impl PartialEq for WriteLease {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(own), Some(other)) => own.same_channel(other),
            (own, other) => own.is_none() && other.is_none(),
        }
    }
}

impl WriteLease {
    /// Returns whether the lease is valid now.
    pub fn is_held(&self) -> bool {
        self.0.as_ref().is_none_or(|expiry| Instant::now() < *expiry.borrow())
    }

    /// Waits until the lease is valid. Cancel safe.
    pub async fn acquire(&self) {
        let Some(mut expiry) = self.0.clone() else { return };
        if expiry.wait_for(|expiry| Instant::now() < *expiry).await.is_err() {
            // The TaskManager is shutting down, and cancels the subtask.
            std::future::pending::<()>().await;
        }
    }
}

/// Renews the lease of a TaskManager's subtasks.
#[derive(Debug)]
pub struct LeaseKeeper {
    expiry: watch::Sender<Instant>,
    interval: Duration,
    duration: Duration,
    /// The time at which the contact resumed after the lease had expired.
    resumed_at: Option<Instant>,
}

impl LeaseKeeper {
    /// Creates the keeper of an expired lease.
    pub fn new(now: Instant) -> Self {
        Self { expiry: watch::Sender::new(now), interval: Duration::ZERO, duration: Duration::ZERO, resumed_at: None }
    }

    /// Returns the lease.
    pub fn lease(&self) -> WriteLease {
        WriteLease(Some(self.expiry.subscribe()))
    }

    /// Begins a session in which heartbeats have this interval and timeout.
    pub fn on_session(&mut self, interval: Duration, timeout: Duration) {
        self.interval = interval;
        // The JobManager counts from the last heartbeat that it has received, which can be an interval older.
        self.duration = timeout.saturating_sub(interval).max(interval.saturating_mul(3) / 2);
        self.resumed_at = None;
    }

    /// Handles a message from the JobManager. `has_subtasks` is whether any subtask ran before it.
    ///
    /// An expired lease is renewed only by a later heartbeat. The first messages may have waited in the socket during a
    /// pause, and precede the cancellation of replaced attempts.
    pub fn on_contact(&mut self, now: Instant, has_subtasks: bool) {
        let is_expired = now >= *self.expiry.borrow();
        let resumed_at = self.resumed_at.filter(|at| now < *at + self.duration).unwrap_or(now);
        if is_expired && has_subtasks && now < resumed_at + self.interval / 2 {
            self.resumed_at = Some(resumed_at);
        } else {
            self.resumed_at = None;
            self.expiry.send_replace(now + self.duration);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_that_waited_during_a_pause_do_not_renew_the_lease() {
        let second = Duration::from_secs(1);
        let mut now = Instant::now();
        let mut keeper = LeaseKeeper::new(now);
        keeper.on_session(second, 5 * second);
        keeper.on_contact(now, false);
        for (pause, is_held) in [(3, true), (4, false), (0, false), (60, false), (1, true)] {
            now += pause * second;
            keeper.on_contact(now, true);
            assert_eq!(now < *keeper.expiry.borrow(), is_held);
        }
    }
}
