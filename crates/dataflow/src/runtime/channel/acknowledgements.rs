//! The signal with which the receiver of a channel acknowledges its [activations](weir_operators::element::Element::Activation).

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// The number of activations that the receiver of a channel has acknowledged. It acknowledges them in order.
#[derive(Debug, Default)]
pub struct Acknowledgements {
    count: AtomicU64,
    changed: Notify,
}

impl Acknowledgements {
    /// Acknowledges the next activation.
    pub fn add_one(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    /// Adopts the count of a receiver in another process.
    pub fn raise_to(&self, count: u64) {
        self.count.fetch_max(count, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    /// Waits until the count is at least `minimum`, and returns it. Cancel safe.
    pub async fn until(&self, minimum: u64) -> u64 {
        loop {
            let changed = self.changed.notified();
            let count = self.count.load(Ordering::SeqCst);
            if count >= minimum {
                return count;
            }
            changed.await;
        }
    }
}
