//! Processing time, which is the time on the machine's clock in milliseconds since the epoch.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// The source of processing time for operators.
#[derive(Clone, Debug, Default)]
pub enum Clock {
    /// The system clock.
    #[default]
    Machine,
    /// A manually controlled clock.
    Hand(Arc<AtomicI64>),
}

impl Clock {
    /// The time in milliseconds since the epoch.
    pub fn now_ms(&self) -> i64 {
        match self {
            Self::Machine => {
                let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
            }
            Self::Hand(hand) => hand.load(Ordering::Relaxed),
        }
    }
}
