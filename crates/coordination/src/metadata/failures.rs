//! The failure history of a job: the most recent failures with their root causes, and the total count.

use std::collections::VecDeque;

use weir_types::Error;
use weir_types::ids::Attempt;
use weir_types::job::JobFailure;
use weir_types::time::Millis;

/// The number of failures kept per job, the same as in Flink.
const FAILURES_MAX: usize = 16;
/// An error's message, detail and hint are each truncated to this many bytes.
const TEXT_BYTES_MAX: usize = 4096;

/// The failure history of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failures {
    /// The total number of failures over the job's lifetime. Waits do not count.
    pub total: u32,
    /// The most recent failures and waits, oldest first.
    pub newest: VecDeque<JobFailure>,
}

impl Failures {
    /// The cause of the newest failure.
    pub fn last(&self) -> Option<&Error> {
        self.newest.back().map(|failure| &failure.error)
    }

    /// Returns the attempt of the most recent entry, or 0 if there is none.
    pub fn last_attempt(&self) -> Attempt {
        self.newest.back().map_or(Attempt(0), |failure| failure.attempt)
    }

    /// Returns the times of the most recent failures, oldest first.
    pub fn times(&self) -> Vec<Millis> {
        self.newest.iter().filter(|failure| failure.followed.is_failure()).map(|failure| failure.at).collect()
    }

    /// Records a failure, or the reason why the job is waiting. Consecutive waits are collapsed into one entry.
    pub(super) fn note(&mut self, mut failure: JobFailure) {
        let error = &mut failure.error;
        for text in [Some(&mut error.message), error.detail.as_mut(), error.hint.as_mut()].into_iter().flatten() {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        }
        if failure.followed.is_failure() {
            self.total = self.total.saturating_add(1);
        } else {
            self.newest.pop_back_if(|last| !last.followed.is_failure());
        }
        self.newest.push_back(failure);
        if self.newest.len() > FAILURES_MAX {
            self.newest.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::Code;
    use weir_types::job::Followed;

    use super::*;

    fn failure(attempt: u32, followed: Followed) -> JobFailure {
        JobFailure {
            at: Millis(u64::from(attempt)),
            attempt: Attempt(attempt),
            subtask: None,
            task_manager: None,
            error: Error::new(Code::Io, "é".repeat(TEXT_BYTES_MAX)).with_detail("short"),
            followed,
        }
    }

    #[test]
    fn waiting_is_one_entry_and_no_failure() {
        let restart = Followed::Restart { delay_ms: 1 };
        let wait = Followed::Wait { delay_ms: 1 };
        let mut failures = Failures::default();
        for (attempt, followed) in (1..).zip([restart, wait, wait, restart, wait]) {
            failures.note(failure(attempt, followed));
        }
        let attempts: Vec<u32> = failures.newest.iter().map(|failure| failure.attempt.0).collect();
        assert_eq!((failures.total, attempts), (2, vec![1, 3, 4, 5]));
        assert_eq!(failures.times(), [Millis(1), Millis(4)]);
        assert_eq!(failures.last_attempt(), Attempt(5));
    }

    #[test]
    fn the_newest_failures_are_kept_and_all_are_counted() {
        let mut failures = Failures::default();
        for attempt in 1..=20 {
            failures.note(failure(attempt, Followed::Restart { delay_ms: 1 }));
        }
        assert_eq!((failures.total, failures.newest.len()), (20, FAILURES_MAX));
        let attempts: Vec<u32> = failures.newest.iter().map(|failure| failure.attempt.0).collect();
        assert_eq!(attempts, (5..=20).collect::<Vec<_>>());
        let last = failures.last().unwrap();
        assert_eq!((last.message.len(), last.detail.as_deref()), (TEXT_BYTES_MAX, Some("short")));
    }
}
