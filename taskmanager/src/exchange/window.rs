//! The credit window of a channel from another TaskManager: the number of bytes that its sender may send ahead.
//!
//! The window follows the receiver's throughput (see [`weir_types::debloat`]). Credits cannot be withdrawn, so the window shrinks
//! when the receiver grants less than it has consumed. Once the receiver has consumed everything, the sender always has credits.

use std::time::Instant;

use weir_types::debloat::{DebloatTarget, Debloater};

/// The smallest window. It lets watermarks and barriers follow a small batch without waiting for a round trip.
const BYTES_MIN: usize = 1 << 10;

/// Credits are granted in portions of at least this fraction of the window.
const GRANTS_PER_WINDOW: i64 = 8;

/// A smaller portion is granted only if it is half of the window, because every grant costs a network write.
const GRANT_BYTES_MIN: i64 = 64 << 10;

/// Decides when the receiver of a channel grants credits, and how many.
#[derive(Debug)]
pub(super) struct CreditWindow {
    debloater: Debloater,
    bytes_max: usize,
    /// Bytes granted minus bytes consumed. It can be negative, because an element may begin while any credit is left.
    outstanding: i64,
}

impl CreditWindow {
    pub(super) fn new(target: DebloatTarget, bytes_max: i64) -> Self {
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        Self { debloater: target.for_batches(), bytes_max, outstanding: 0 }
    }

    /// Records that an element of this cost was handed to the subtask.
    pub(super) fn consume(&mut self, cost: i64, now: Instant) {
        self.outstanding -= cost;
        self.debloater.record(usize::try_from(cost).unwrap_or(0), None, now);
    }

    /// Returns the credits to grant now, if any.
    pub(super) fn grant(&mut self) -> Option<i64> {
        let window = i64::try_from(self.debloater.limit(BYTES_MIN, self.bytes_max)).unwrap_or(i64::MAX);
        let free = window.saturating_sub(self.outstanding);
        let portion = (window / GRANTS_PER_WINDOW).max(GRANT_BYTES_MIN).min(window / 2);
        let is_due = free > 0 && free >= portion;
        is_due.then(|| {
            self.outstanding = window;
            free
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const TARGET: DebloatTarget = DebloatTarget::new(Duration::from_secs(1));

    #[test]
    fn without_debloating_consumed_bytes_are_granted_again() {
        let mut window = CreditWindow::new(DebloatTarget::OFF, 8000);
        assert_eq!(window.grant(), Some(8000));
        window.consume(3999, Instant::now());
        assert_eq!(window.grant(), None);
        window.consume(1, Instant::now());
        assert_eq!(window.grant(), Some(4000));
    }

    #[test]
    fn the_window_grows_with_throughput_and_shrinks_by_withholding_credits() {
        let start = Instant::now();
        let mut window = CreditWindow::new(TARGET, 1 << 20);
        assert_eq!(window.grant(), Some(1024));
        window.consume(400_000, start);
        assert_eq!(window.grant(), Some(400_000 - 1024 + 100_000));
        window.consume(50_000, start + Duration::from_secs(60));
        assert_eq!(window.grant(), None, "the sender still has more credits than the window");
        window.consume(70_000, start + Duration::from_secs(120));
        assert_eq!(window.grant(), Some(20_000 + 1024), "the sender's overdraft is repaid");
    }
}
