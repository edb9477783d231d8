//! The windows of an aggregation whose definition updates have changed.
//!
//! Each definition yields the windows that end after the previous cut, and at or before its own. All of them are whole.
//! A cut is a boundary of both definitions, so tumbling windows count every row once:
//!
//! ```text
//!                                cut
//! 60 minutes  |--------|--------|
//! 20 minutes                    |--|--|--|
//! ```
//!
//! The first hopping windows after a cut begin before it. The slices in that span respect the bounds of both definitions.

use weir_types::graph::{FormerWindow, WindowSpec};
use weir_types::{Error, Result};

use super::time::{TIME_MS_MAX, Timeline};

/// The number of slices per window from which adding and removing slices is cheaper than merging them.
const SLIDING_SLICES_MIN: i64 = 3;

/// The division of time into the windows and slices of successive definitions.
#[derive(Clone, Debug)]
pub(super) struct CutTimeline {
    /// In the order of their cuts.
    former: Vec<Period>,
    current: Period,
}

/// The windows of one definition that end after `after`, and at or before `until`.
#[derive(Clone, Copy, Debug)]
struct Period {
    timeline: Timeline,
    after: i64,
    until: i64,
    /// The start of the first window.
    start: i64,
}

impl Period {
    fn new(timeline: Timeline, after: Option<i64>, until: i64) -> Self {
        let start = after.map_or(i64::MIN, |after| timeline.start_of(timeline.next_end(after, i64::MIN)));
        Self { timeline, after: after.unwrap_or(i64::MIN), until, start }
    }

    fn next_end(&self, slice: i64, fired: i64) -> i64 {
        self.timeline.next_end(slice, fired.max(self.after.saturating_sub(1)))
    }

    fn windows_at(&self, time: i64) -> impl Iterator<Item = (i64, i64)> {
        let last = self.timeline.last_end(time).min(self.until);
        let first = Some(self.next_end(time, i64::MIN)).filter(|end| *end <= last);
        let ends = std::iter::successors(first, move |end| (*end < last).then(|| self.next_end(time, end - 1)));
        ends.take_while(move |end| *end <= last).map(|end| (self.timeline.start_of(end), end))
    }
}

impl CutTimeline {
    pub(super) fn new(current: &WindowSpec, former_windows: &[FormerWindow]) -> Result<Self> {
        let mut former = Vec::new();
        let mut after = None;
        for window in former_windows {
            if window.until_ms.unsigned_abs() > 4 * TIME_MS_MAX.unsigned_abs() || Some(window.until_ms) <= after {
                return Err(Error::invalid(format!("invalid end of former windows: {} ms", window.until_ms)));
            }
            former.push(Period::new(Timeline::new(&window.window)?, after, window.until_ms));
            after = Some(window.until_ms);
        }
        Ok(Self { former, current: Period::new(Timeline::new(current)?, after, i64::MAX) })
    }

    /// Returns the windows after the last cut.
    pub(super) fn current(&self) -> &Timeline {
        &self.current.timeline
    }

    /// Returns the former periods that end after `time`.
    fn former_after(&self, time: i64) -> impl DoubleEndedIterator<Item = &Period> {
        self.former.iter().filter(move |period| period.until > time)
    }

    /// Returns the start and the end of each window that contains `time`, in the order of their ends.
    pub(super) fn windows_at(&self, time: i64) -> impl Iterator<Item = (i64, i64)> {
        self.former_after(time).chain([&self.current]).flat_map(move |period| period.windows_at(time))
    }

    /// Returns the definition of the window that ends at `end`.
    fn of_end(&self, end: i64) -> &Timeline {
        &self.former_after(end - 1).next().unwrap_or(&self.current).timeline
    }

    /// Returns the start and the end of the slice that contains `time`.
    #[inline]
    pub(super) fn slice_bounds(&self, time: i64) -> (i64, i64) {
        if time >= self.current.after {
            return self.current().slice_bounds(time);
        }
        let bounds = |period: &Period| {
            if time < period.start { (i64::MIN, period.start) } else { period.timeline.slice_bounds(time) }
        };
        let all = self.former_after(time).map(bounds);
        all.fold(bounds(&self.current), |(start, end), (from, to)| (start.max(from), end.min(to)))
    }

    /// Returns whether `time` is a valid slice start. State can have the slices of a definition that is no longer listed.
    pub(super) fn is_slice_start(&self, time: i64) -> bool {
        if self.former.is_empty() {
            return self.current().is_slice_start(time);
        }
        time.unsigned_abs() <= 2 * TIME_MS_MAX.unsigned_abs()
    }

    /// Returns whether a row can belong to several windows.
    pub(super) fn overlaps(&self) -> bool {
        self.former.iter().chain([&self.current]).any(|period| period.timeline.overlaps())
    }

    /// Returns whether a window shares most of its slices with the previous one, and no window is cumulating.
    pub(super) fn slides(&self) -> bool {
        let current = self.current();
        current.window_size() / current.slice_size() >= SLIDING_SLICES_MIN
            && current.overlaps()
            && !self.former.iter().chain([&self.current]).any(|period| period.timeline.grows())
    }

    /// Returns whether the window that ends at `end` is cumulating.
    pub(super) fn grows(&self, end: i64) -> bool {
        self.of_end(end).grows()
    }

    /// Returns the start of the window that ends at `end`.
    pub(super) fn start_of(&self, end: i64) -> i64 {
        self.of_end(end).start_of(end)
    }

    /// Returns the end of the last window that contains a slice.
    #[inline]
    pub(super) fn last_end(&self, slice: i64) -> i64 {
        let mut former = self.former_after(slice).rev();
        let period = if slice >= self.current.start { None } else { former.find(|period| slice >= period.start) };
        let period = period.unwrap_or(&self.current);
        period.timeline.last_end(slice).min(period.until)
    }

    /// Returns the first window end that follows both the start of a slice and the last instant `fired`. Before a cut, this
    /// window may lack the slice although a later one contains it.
    pub(super) fn next_end(&self, slice: i64, fired: i64) -> i64 {
        let end = |period: &Period| Some(period.next_end(slice, fired)).filter(|end| *end <= period.until);
        self.former_after(slice).find_map(end).unwrap_or_else(|| self.current.next_end(slice, fired))
    }
}
