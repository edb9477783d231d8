//! Split scheduling and rate limiting for generator sources: decides which of a subtask's splits generates rows next,
//! how many, and when.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;
use weir_dataflow::read_schedule::ReadSchedule;
use weir_types::connector::settings::REPLAY;
use weir_types::graph::ConnectorSpec;
use weir_types::snapshot::SplitPosition;

/// The progress of one split.
#[derive(Debug)]
pub(crate) struct Split<S> {
    pub(crate) share: S,
    pub(crate) position: u64,
    /// The exclusive end position, or `u64::MAX` if the split is unbounded.
    end: u64,
    is_reported: bool,
}

impl<S> Split<S> {
    /// Creates a split that resumes at `at`. `end` comes from the table's options, and applies only if `at` has no end.
    pub(crate) fn new(share: S, at: &SplitPosition, end: Option<u64>) -> Self {
        let end = if at.finished { at.offset } else { at.end.or(end).unwrap_or(u64::MAX) };
        Self { share, position: at.offset, end, is_reported: false }
    }
}

/// All splits of a subtask.
pub(crate) struct Splits<S> {
    pub(crate) all: Vec<Split<S>>,
    pace: Option<Pace>,
}

/// The source's next action. Splits are identified by their index.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Report that the split has finished.
    Finish(usize),
    /// Generate rows for the split, up to but excluding the given position.
    Make(usize, u64),
    /// All splits have finished.
    End,
}

impl<S> Splits<S> {
    /// Creates the scheduler for a subtask's splits. `count` is the table's total number of splits, and `rate` is the
    /// limit in rows per second across all of them, or `None` for no limit.
    pub(crate) fn new(all: Vec<Split<S>>, count: u64, rate: Option<u64>, schedule: ReadSchedule) -> Self {
        let schedule = ReadSchedule::every(schedule.interval.max(PACE_STEP));
        let positions = || all.iter().map(|split| split.position).collect();
        let pace = rate.map(|rate| Pace {
            rate,
            count,
            schedule,
            started: None,
            positions: positions(),
            released: Duration::ZERO,
        });
        Self { all, pace }
    }

    /// Returns the next action, after waiting until the rate limit allows it.
    pub(crate) async fn next(&mut self) -> Step {
        if let Some(index) = self.all.iter().position(|split| !split.is_reported && split.position >= split.end) {
            self.all[index].is_reported = true;
            return Step::Finish(index);
        }
        // Choose the split with the lowest position, so that event time advances evenly.
        let unfinished = self.all.iter().enumerate().filter(|(_, split)| split.position < split.end);
        let Some((index, split)) = unfinished.min_by_key(|(_, split)| split.position) else { return Step::End };
        let limit = match &mut self.pace {
            Some(pace) => pace.allowed(index, split.position..split.end).await.min(split.end),
            None => split.end,
        };
        Step::Make(index, limit)
    }
}

/// Returns the limit on the rate of a source whose table has `rate`. A replay has none, because it must catch up.
pub(crate) fn emit_rate(table: &ConnectorSpec, rate: u64) -> Option<u64> {
    (!table.has(&REPLAY)).then_some(rate)
}

/// Returns the milliseconds between the first row and row `number`, at `rate` rows per second.
pub(crate) fn elapsed_ms(number: u64, rate: u64) -> i64 {
    let elapsed = match number.checked_mul(1000) {
        Some(thousandfold) => thousandfold / rate,
        None => u64::try_from(u128::from(number) * 1000 / u128::from(rate)).unwrap_or(u64::MAX),
    };
    i64::try_from(elapsed).unwrap_or(i64::MAX)
}

/// Limits each split to an equal fraction of the table's rate.
struct Pace {
    rate: u64,
    count: u64,
    schedule: ReadSchedule,
    /// When this attempt started emitting. `positions` holds each split's position at that time.
    started: Option<Instant>,
    positions: Vec<u64>,
    /// The time since the start up to which rows have been released.
    released: Duration,
}

/// The minimum interval between scheduled releases of rows.
const PACE_STEP: Duration = Duration::from_millis(10);
/// This many due rows of a split are a backlog, which is released ahead of the schedule.
const BACKLOG_ROWS: u64 = 1 << 16;

impl Pace {
    /// Waits until the split may emit some of its `remaining` rows, and returns the position up to which it may advance.
    async fn allowed(&mut self, index: usize, remaining: Range<u64>) -> u64 {
        loop {
            match self.portion(Instant::now(), index, &remaining) {
                Ok(position) => return position,
                Err(due) => tokio::time::sleep_until(due).await,
            }
        }
    }

    /// Returns the position that the split may reach, or `Err` with the time of the next release.
    fn portion(&mut self, now: Instant, index: usize, remaining: &Range<u64>) -> Result<u64, Instant> {
        let started = *self.started.get_or_insert(now);
        let first = self.positions[index];
        // Each split emits `rate` rows in `count` seconds.
        let rows = u128::from(self.rate);
        let within_ns = u128::from(self.count) * 1_000_000_000;
        let time_to_reach = |position: u64| {
            let nanos = (u128::from(position - first) * within_ns).div_ceil(rows);
            Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
        };
        let next_row = time_to_reach(remaining.start + 1);
        if next_row > self.released {
            let scheduled = self.schedule.next_read(started + self.released) - started;
            let latest = time_to_reach(remaining.end.min(remaining.start.saturating_add(BACKLOG_ROWS)));
            let due = started + scheduled.min(latest).max(next_row);
            if now < due {
                return Err(due);
            }
            self.released = now - started;
        }
        let released_rows = self.released.as_nanos().saturating_mul(rows) / within_ns;
        Ok(first.saturating_add(u64::try_from(released_rows).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the time in ms and the end position of each portion of a split, if processing one takes `busy_ms`.
    fn portions(rate: u64, end: u64, busy_ms: u64) -> Vec<(u128, u64)> {
        let schedule = ReadSchedule::every(PACE_STEP);
        let mut pace =
            Pace { rate: rate * 2, count: 2, schedule, started: None, positions: vec![0, 0], released: Duration::ZERO };
        let mut portions = Vec::new();
        let mut now = schedule.origin;
        let mut position = 0;
        while position < end {
            match pace.portion(now, 0, &(position..end)) {
                Ok(next) => {
                    portions.push(((now - schedule.origin).as_millis(), next));
                    position = next;
                    now += Duration::from_millis(busy_ms);
                }
                Err(due) => now = due,
            }
        }
        portions
    }

    #[test]
    fn rows_are_emitted_in_one_portion_per_interval() {
        for busy_ms in [0, 2] {
            assert_eq!(portions(1000, 35, busy_ms), [(10, 10), (20, 20), (30, 30), (35, 35)]);
        }
        assert_eq!(portions(40, 2, 0), [(25, 1), (50, 2)]);
    }

    #[test]
    fn a_backlog_does_not_wait() {
        assert_eq!(portions(1000, 5010, 5000), [(10, 10), (5010, 5010)]);
        assert_eq!(portions(BACKLOG_ROWS * 1000, BACKLOG_ROWS * 2, 0), [(1, BACKLOG_ROWS), (2, BACKLOG_ROWS * 2)]);
    }
}
