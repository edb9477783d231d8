//! Window arithmetic. All times are in milliseconds, and a window is the interval `[start, start + size)`.
//!
//! Windows consist of slices, which are the longest intervals that contain no window boundary. Each row is added to one
//! slice, and a window merges its slices when it fires. A tumbling window is a single slice. A cumulating window has
//! the slices of the previous window and one more.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::buffer::ScalarBuffer;
use arrow::datatypes::{
    DataType, TimeUnit, TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType,
    TimestampSecondType,
};
use weir_types::graph::WindowSpec;
use weir_types::{Code, Error, Result};

/// Event times beyond ±275 760 years are rejected, so that no window boundary overflows.
pub(crate) const TIME_MS_MAX: i64 = 8_640_000_000_000_000;

/// The division of time into windows and slices.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeline {
    size: i64,
    /// The distance between consecutive window ends.
    slide: i64,
    /// The distance between consecutive window starts.
    period: i64,
    offset: i64,
    slice: i64,
}

impl Timeline {
    pub(crate) fn new(spec: &WindowSpec) -> Result<Self> {
        let Some((slice, offset)) = spec.slices_ms() else {
            return Err(Error::internal("session windows cannot be assigned by time alone"));
        };
        let (size, slide, period) = match *spec {
            WindowSpec::Tumble { size_ms: size, .. } | WindowSpec::Session { gap_ms: size } => (size, size, size),
            WindowSpec::Hop { size_ms, slide_ms, .. } => (size_ms, slide_ms, slide_ms),
            WindowSpec::Cumulate { size_ms, step_ms, .. } => (size_ms, step_ms, size_ms),
        };
        let sane = |length: i64| (1..=TIME_MS_MAX).contains(&length);
        if !sane(size) || !sane(slide) || slide > size || offset.unsigned_abs() > TIME_MS_MAX.unsigned_abs() {
            return Err(Error::invalid(format!(
                "invalid window: size {size} ms, slide {slide} ms, offset {offset} ms"
            ))
            .with_hint("The size must be positive, and the slide must be positive and at most the size."));
        }
        if period != slide && size % slide != 0 {
            return Err(Error::invalid(format!("invalid cumulative window: size {size} ms, step {slide} ms"))
                .with_hint("The size must be a multiple of the step."));
        }
        Ok(Self { size, slide, period, offset, slice })
    }

    /// Returns whether the windows are cumulating, so that several of them share a start.
    pub(super) fn grows(&self) -> bool {
        self.period != self.slide
    }

    /// Returns the start of the slice that contains `time`.
    #[inline]
    pub(super) fn slice_of(&self, time: i64) -> i64 {
        time - (time - self.offset).rem_euclid(self.slice)
    }

    /// Returns the start and the end of the slice that contains `time`.
    #[inline]
    pub(crate) fn slice_bounds(&self, time: i64) -> (i64, i64) {
        let start = self.slice_of(time);
        (start, start + self.slice)
    }

    /// Returns whether a row can belong to several windows.
    pub(super) fn overlaps(&self) -> bool {
        self.size != self.slide
    }

    /// Returns the window length, or the maximum length for cumulating windows.
    pub(super) fn window_size(&self) -> i64 {
        self.size
    }

    /// Returns the slice length.
    #[inline]
    pub(super) fn slice_size(&self) -> i64 {
        self.slice
    }

    /// Returns whether `time` is a valid slice start.
    pub(super) fn is_slice_start(&self, time: i64) -> bool {
        time.unsigned_abs() <= TIME_MS_MAX.unsigned_abs() * 2 && self.slice_of(time) == time
    }

    /// Returns the end of the last window that contains a slice. The slice is not needed after that.
    #[inline]
    pub(super) fn last_end(&self, slice: i64) -> i64 {
        slice - (slice - self.offset).rem_euclid(self.period) + self.size
    }

    /// Returns the end of the first window that contains a slice and whose last instant is after `fired`.
    pub(super) fn next_end(&self, slice: i64, fired: i64) -> i64 {
        let bound = (slice + 1).max(fired.saturating_add(2));
        bound.saturating_add((self.offset + self.size).wrapping_sub(bound).rem_euclid(self.slide))
    }

    /// Returns the start of the window that ends at `end`.
    pub(super) fn start_of(&self, end: i64) -> i64 {
        if self.grows() { end - 1 - (end - 1 - self.offset).rem_euclid(self.period) } else { end - self.size }
    }
}

/// Converts a column of event times to milliseconds, rounding down.
///
/// # Errors
/// `MALFORMED_RECORD` for a null or a time that is out of range.
pub(crate) fn event_times(column: &ArrayRef, name: &str) -> Result<ScalarBuffer<i64>> {
    if column.null_count() > 0 {
        return Err(Error::new(Code::MalformedRecord, format!("event time column \"{name}\" is null in a row"))
            .with_hint(format!(
                "Filter out such rows with WHERE {name} IS NOT NULL before the window; a job that resumes with this \
                 filter needs --from-now. {}",
                crate::dead_letters::suggestion()
            )));
    }
    let times = match column.data_type() {
        DataType::Timestamp(TimeUnit::Second, _) => {
            let seconds = column.as_primitive::<TimestampSecondType>().values();
            seconds.iter().map(|second| second.saturating_mul(1000)).collect()
        }
        DataType::Timestamp(TimeUnit::Millisecond, _) => {
            column.as_primitive::<TimestampMillisecondType>().values().clone()
        }
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            let micros = column.as_primitive::<TimestampMicrosecondType>().values();
            micros.iter().map(|micro| micro.div_euclid(1000)).collect()
        }
        DataType::Timestamp(TimeUnit::Nanosecond, _) => {
            let nanos = column.as_primitive::<TimestampNanosecondType>().values();
            nanos.iter().map(|nano| nano.div_euclid(1_000_000)).collect()
        }
        other => return Err(Error::internal(format!("event time column \"{name}\" is of type {other}"))),
    };
    // Folding avoids a branch per row, so the loop vectorises.
    let (least, greatest) =
        times.iter().fold((0, 0), |(least, greatest): (i64, i64), &time| (least.min(time), greatest.max(time)));
    if least < -TIME_MS_MAX || greatest > TIME_MS_MAX {
        return Err(Error::new(Code::MalformedRecord, format!("event time in column \"{name}\" is out of range"))
            .with_detail(format!("times between {least} and {greatest} ms since the epoch")));
    }
    Ok(times)
}

/// Converts a time in milliseconds to `unit`, rounding down.
pub(crate) fn in_unit(time_ms: i64, unit: TimeUnit) -> Result<i64> {
    let converted = match unit {
        TimeUnit::Second => Some(time_ms.div_euclid(1000)),
        TimeUnit::Millisecond => Some(time_ms),
        TimeUnit::Microsecond => time_ms.checked_mul(1000),
        TimeUnit::Nanosecond => time_ms.checked_mul(1_000_000),
    };
    converted.ok_or_else(|| {
        Error::new(Code::MalformedRecord, "a window bound is out of range for its column")
            .with_detail(format!("it is {time_ms} ms since the epoch"))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn windows_before_the_epoch_start_at_or_before_their_rows() {
        let tumble = Timeline::new(&WindowSpec::Tumble { size_ms: 10, offset_ms: 3 }).unwrap();
        for (time, start) in [(3, 3), (12, 3), (13, 13), (2, -7), (0, -7), (-7, -7), (-8, -17)] {
            assert_eq!(tumble.slice_of(time), start, "{time}");
            assert_eq!(tumble.last_end(start), start + 10);
        }
    }

    #[test]
    fn impossible_windows_are_refused() {
        for (size_ms, slide_ms) in [(0, 1), (1, 0), (-5, 1), (5, -1), (5, 6), (i64::MAX, 1)] {
            let error = Timeline::new(&WindowSpec::Hop { size_ms, slide_ms, offset_ms: 0 }).unwrap_err();
            assert_eq!(error.code, Code::InvalidArgument);
        }
        let error = Timeline::new(&WindowSpec::Cumulate { size_ms: 10, step_ms: 3, offset_ms: 0 }).unwrap_err();
        assert_eq!(error.code, Code::InvalidArgument);
    }

    #[test]
    fn only_the_detail_of_an_error_quotes_a_window_bound() {
        let error = in_unit(10_000_000_000_000, TimeUnit::Nanosecond).unwrap_err();
        assert_eq!(error.message, "a window bound is out of range for its column");
        assert_eq!(error.detail.as_deref(), Some("it is 10000000000000 ms since the epoch"));
    }

    proptest! {
        #[test]
        fn slices_tile_growing_windows(step in 1i64..20, steps in 1i64..8, offset in -30i64..30, time in -200i64..200) {
            let size = step * steps;
            let timeline = Timeline::new(&WindowSpec::Cumulate { size_ms: size, step_ms: step, offset_ms: offset }).unwrap();
            let slice = timeline.slice_of(time);
            prop_assert!(slice <= time && time < slice + timeline.slice_size());
            // Reference result: find all windows that contain the row by trying every start and length.
            let start = (time - size..=time).find(|start| (start - offset).rem_euclid(size) == 0 && time < start + size);
            let start = start.unwrap();
            let ends: Vec<i64> = (1..=steps).map(|length| start + length * step).filter(|end| time < *end).collect();
            prop_assert_eq!(timeline.last_end(slice), *ends.last().unwrap());
            let mut fired = i64::MIN;
            for end in &ends {
                let next = timeline.next_end(slice, fired);
                prop_assert_eq!((next, timeline.start_of(next)), (*end, start));
                fired = end - 1;
            }
        }

        #[test]
        fn slices_tile_windows(slide in 1i64..20, more in 0i64..40, offset in -30i64..30, time in -200i64..200) {
            let size = slide + more;
            let timeline = Timeline::new(&WindowSpec::Hop { size_ms: size, slide_ms: slide, offset_ms: offset }).unwrap();
            let slice = timeline.slice_of(time);
            prop_assert!(slice <= time && time < slice + timeline.slice_size());
            // Reference result: find all windows that contain the row by trying every start.
            let ends: Vec<i64> = (time - size - slide..=time)
                .filter(|start| (start - offset).rem_euclid(slide) == 0 && *start <= time && time < start + size)
                .map(|start| start + size)
                .collect();
            prop_assert_eq!(timeline.last_end(slice), *ends.last().unwrap());
            let mut fired = i64::MIN;
            for end in &ends {
                let next = timeline.next_end(slice, fired);
                prop_assert_eq!(next, *end);
                prop_assert!(timeline.start_of(next) <= slice && slice + timeline.slice_size() <= next);
                fired = end - 1;
            }
        }
    }
}
