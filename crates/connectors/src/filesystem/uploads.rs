//! Recognises local files that another program is still writing, so that a monitored table never reads part of a record.
//!
//! A file system does not report that a writer has finished. Complete records are therefore read at once, and anything
//! else counts only after the file has not changed for the *quiet period*. If it changes sooner, a later listing
//! continues the file.

use std::cell::Cell;
use std::time::{Duration, Instant};

use weir_dataflow::clock::Clock;
use weir_storage::FileReader;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The suffixes under which browsers and transfer programs write a file before they rename it.
const TEMPORARY_SUFFIXES: [&str; 8] =
    ["crdownload", "download", "filepart", "inprogress", "part", "partial", "temp", "tmp"];

/// Returns how long a file with this modification time must still stay unchanged.
pub(super) fn remaining_quiet_time(modified_ms: i64, quiet_period: Duration) -> Duration {
    // The clock of a file server can be ahead of this one.
    quiet_period.saturating_sub(Duration::from_millis(Clock::Machine.now_ms().abs_diff(modified_ms)))
}

pub(super) fn has_temporary_name(path: &str) -> bool {
    let suffix = path.rsplit_once('.').map_or("", |(_, suffix)| suffix);
    TEMPORARY_SUFFIXES.iter().any(|temporary| temporary.eq_ignore_ascii_case(suffix))
}

/// Returns whether a file ends with zeros, as it does if its writer has set the size first.
pub(super) fn is_preallocated(file: &FileReader) -> bool {
    const ZEROS: [u8; 16] = [0; 16];
    let size = file.info().bytes;
    file.read_range(size.saturating_sub(ZEROS.len() as u64)..size).is_ok_and(|end| end[..] == ZEROS)
}

/// Watches an open file for further writes.
pub(super) struct WriteWatch<'a> {
    file: &'a FileReader,
    quiet_at: Instant,
    is_cancelled: &'a dyn Fn() -> bool,
    has_changed: Cell<bool>,
}

impl<'a> WriteWatch<'a> {
    pub(super) fn new(file: &'a FileReader, quiet_period: Duration, is_cancelled: &'a dyn Fn() -> bool) -> Self {
        // The limit keeps the sum in the range of an `Instant`.
        let wait = remaining_quiet_time(file.info().modified_ms, quiet_period).min(Duration::from_hours(24 * 365));
        Self { file, quiet_at: Instant::now() + wait, is_cancelled, has_changed: Cell::new(false) }
    }

    /// Returns whether the file has been written since it was opened.
    pub(super) fn has_changed(&self) -> bool {
        let opened = self.file.info();
        let current = self.file.current_info();
        if current.is_some_and(|current| (current.bytes, current.modified_ms) != (opened.bytes, opened.modified_ms)) {
            self.has_changed.set(true);
        }
        self.has_changed.get()
    }

    /// Blocks until the file changes or its quiet period ends, and returns whether it is complete as it was opened.
    pub(super) fn await_completion(&self) -> bool {
        while !self.has_changed() && !(self.is_cancelled)() {
            let remaining = self.quiet_at.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return true;
            }
            std::thread::sleep(remaining.min(POLL_INTERVAL));
        }
        false
    }
}
