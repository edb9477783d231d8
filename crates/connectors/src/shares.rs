//! Split scheduling and rate limiting for generator sources: decides which of a subtask's splits generates rows next,
//! how many, and when.

use std::time::Duration;

use tokio::time::Instant;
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
    io: tokio::runtime::Handle,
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
    pub(crate) fn new(all: Vec<Split<S>>, count: u64, rate: Option<u64>, io: tokio::runtime::Handle) -> Self {
        let positions = || all.iter().map(|split| split.position).collect();
        let pace = rate.map(|rate| Pace { rate, count, started: None, positions: positions() });
        Self { all, pace, io }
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
            Some(pace) => pace.allowed(&self.io, index, split.position).await.min(split.end),
            None => split.end,
        };
        Step::Make(index, limit)
    }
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
    /// When this attempt started emitting. `positions` holds each split's position at that time.
    started: Option<Instant>,
    positions: Vec<u64>,
}

/// The minimum wait between releases of rows.
const PACE_STEP: Duration = Duration::from_millis(10);

impl Pace {
    /// Waits until the split may emit more rows, and returns the position up to which it may advance.
    async fn allowed(&mut self, io: &tokio::runtime::Handle, index: usize, position: u64) -> u64 {
        let started = *self.started.get_or_insert_with(Instant::now);
        loop {
            let due = match self.portion(started.elapsed(), index, position) {
                Ok(position) => return position,
                Err(due) => due,
            };
            let sleep = {
                let _guard = io.enter();
                tokio::time::sleep_until(started + due)
            };
            sleep.await;
        }
    }

    /// Returns the position that the split may reach after `elapsed`. If no row is due yet, returns `Err` with the time
    /// since the start at which to check again.
    fn portion(&self, elapsed: Duration, index: usize, position: u64) -> Result<u64, Duration> {
        let done = position - self.positions[index];
        // Each split emits `rate` rows in `count` seconds.
        let rows = u128::from(self.rate);
        let within_ns = u128::from(self.count) * 1_000_000_000;
        let emitted = u64::try_from(elapsed.as_nanos().saturating_mul(rows) / within_ns).unwrap_or(u64::MAX);
        if emitted > done {
            return Ok(self.positions[index].saturating_add(emitted));
        }
        let one_more = (u128::from(done + 1) * within_ns).div_ceil(rows);
        let due = Duration::from_nanos(u64::try_from(one_more).unwrap_or(u64::MAX));
        Err(due.max(elapsed + PACE_STEP))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_emitted_in_portions_as_soon_as_they_are_due() {
        let pace = Pace { rate: 2000, count: 2, started: None, positions: vec![0, 0] };
        let ms = Duration::from_millis;
        let mut portions = Vec::new();
        let mut now = Duration::ZERO;
        let mut position = 0;
        while position < 400 {
            match pace.portion(now, 0, position) {
                Ok(next) => {
                    portions.push((now, next));
                    position = next;
                }
                Err(due) => now = due,
            }
        }
        assert_eq!(portions, (1..=40).map(|number| (ms(number * 10), number * 10)).collect::<Vec<_>>());
        // A source that was delayed catches up.
        assert_eq!((pace.portion(ms(150), 0, 100), pace.portion(ms(5000), 0, 100)), (Ok(150), Ok(5000)));
    }
}
