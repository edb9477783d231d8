//! Detects when a source has read the input that existed at the start of its attempt. By then it has repeated all input
//! of a failed attempt, whose own position is unknown.

use super::SourceReader;
use super::files::Files;

/// The progress of one split through its initial backlog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum CatchUp {
    /// The size of the backlog is unknown.
    #[default]
    Unknown,
    /// The backlog ends within this many rows, even if the split never becomes empty.
    Within(u64),
    Done,
}

impl CatchUp {
    /// Counts rows after which the source reports `lag`. `has_backlog` is its last report of whether records wait.
    pub(super) fn on_rows(&mut self, rows: u64, lag: Option<u64>, has_backlog: bool) {
        *self = match (*self, lag.unwrap_or(0)) {
            (Self::Unknown, 0) if has_backlog => Self::Unknown,
            // A record can have two rows, and a lag can be an estimate.
            (Self::Unknown, lag @ 1..) => Self::Within(lag.saturating_mul(2)),
            (Self::Within(left), _) if left > rows => Self::Within(left - rows),
            _ => Self::Done,
        };
    }
}

impl SourceReader {
    /// Returns whether the reader has caught up at any time so far.
    pub(crate) fn check_caught_up(&mut self) -> bool {
        let mut stored = self.splits[..self.stored_splits()].iter();
        self.has_caught_up = self.has_caught_up
            || (self.read.is_none()
                && self.files.as_ref().is_none_or(Files::has_read_all)
                && stored.all(|split| split.position.finished || split.catch_up == CatchUp::Done));
        self.has_caught_up
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_that_never_becomes_empty_catches_up_after_its_first_lag() {
        let mut progress = CatchUp::default();
        progress.on_rows(10, None, true);
        assert_eq!(progress, CatchUp::Unknown);
        for expected in [CatchUp::Within(20), CatchUp::Within(10), CatchUp::Done, CatchUp::Done] {
            progress.on_rows(10, Some(10), true);
            assert_eq!(progress, expected);
        }
    }
}
