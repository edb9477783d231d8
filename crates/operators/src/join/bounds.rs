//! Computes the watermark at which a row of a time-bounded join can no longer find a match.

use std::collections::{BTreeMap, VecDeque};

use arrow::array::{Array, ArrayRef};
use arrow_schema::{DataType, SchemaRef, TimeUnit};
use weir_state::values::{Data, Values};
use weir_types::graph::TimeBounds;
use weir_types::{Error, Result};

use crate::sorted::timer_map_bytes;

/// The number of steps into which a join's time range is divided. Rows that expire within one step are removed
/// together.
const STEPS: i64 = 64;

/// The way in which event time bounds a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BoundKind {
    /// The times of two matching rows must be within an interval of each other.
    Interval,
    /// Matching rows must be in the same window. Rows that are late for their window are dropped.
    Window,
    /// A left row matches the latest version of the right input as of its time.
    Version,
    /// A row can match future rows only for a limited time.
    Until,
}

/// The time bounds of a join, which determine when its rows expire.
#[derive(Debug)]
pub(super) struct Bounds {
    pub(super) by: BoundKind,
    inputs: [InputTime; 2],
    /// The granularity of expiry times.
    step_ms: i64,
    /// The maximum time by which an emitted row can be older than the watermark.
    pub(super) delay_ms: i64,
    /// The maximum time from a row's event time to its expiry.
    reach_ms: i64,
}

/// The event-time column of an input, and the retention of its rows.
#[derive(Debug)]
struct InputTime {
    column: usize,
    unit: TimeUnit,
    /// How long after a row's time a match can still arrive, or `None` if there is no limit.
    wait_ms: Option<i64>,
}

impl Bounds {
    pub(super) fn new(bounds: &TimeBounds, inputs: [&SchemaRef; 2]) -> Result<Self> {
        let (by, waits_ms, step_ms) = match *bounds {
            // A window's last instant is 1 ms before its end.
            TimeBounds::Window { .. } => (BoundKind::Window, [Some(-1); 2], 1),
            TimeBounds::Version { .. } => (BoundKind::Version, [Some(0); 2], 1),
            TimeBounds::Interval { lower_ms, upper_ms, .. } => {
                let span = upper_ms.checked_sub(lower_ms).filter(|span| *span >= 0);
                let span = span.ok_or_else(|| Error::invalid("the time bounds of a join can never be satisfied"))?;
                // Wait 1 ms longer, because times are rounded down to milliseconds.
                let waits_ms = [upper_ms, lower_ms.saturating_neg()].map(|wait_ms| Some(wait_ms.saturating_add(1)));
                (BoundKind::Interval, waits_ms, (span / STEPS).max(1))
            }
            TimeBounds::Until { waits_ms, .. } => {
                let waits_ms = waits_ms.map(|wait_ms| Some(wait_ms?.saturating_add(1)));
                let longest = waits_ms.into_iter().flatten().max().unwrap_or(0);
                (BoundKind::Until, waits_ms, (longest / STEPS).max(1))
            }
        };
        let columns = bounds.columns();
        let time = |input: usize| match inputs[input].fields().get(columns[input]).map(|field| field.data_type()) {
            Some(DataType::Timestamp(unit, _)) => {
                Ok(InputTime { column: columns[input], unit: *unit, wait_ms: waits_ms[input] })
            }
            _ => Err(Error::invalid("a join is bounded by a column that is not a timestamp")),
        };
        let longest = waits_ms.into_iter().flatten().max().unwrap_or(0).max(0);
        let reach_ms = longest.saturating_add(step_ms);
        let delay_ms = if by == BoundKind::Interval { reach_ms } else { 0 };
        Ok(Self { by, inputs: [time(0)?, time(1)?], step_ms, delay_ms, reach_ms })
    }

    /// Returns the index of an input's event-time column.
    pub(super) fn column(&self, input: usize) -> usize {
        self.inputs[input].column
    }

    /// Converts a time from the input's unit to milliseconds, rounding down.
    pub(super) fn in_ms(&self, input: usize, time: i64) -> i64 {
        match self.inputs[input].unit {
            TimeUnit::Second => time.saturating_mul(1000),
            TimeUnit::Millisecond => time,
            TimeUnit::Microsecond => time.div_euclid(1000),
            TimeUnit::Nanosecond => time.div_euclid(1_000_000),
        }
    }

    /// Returns whether the rows of an input expire by event time.
    pub(super) fn goes(&self, input: usize) -> bool {
        self.inputs[input].wait_ms.is_some()
    }

    /// Returns the watermark at which each row expires, or `None` if the input's rows do not expire. A row with a null
    /// time expires immediately.
    pub(super) fn ends<'a>(&self, input: usize, column: impl Fn(usize) -> &'a ArrayRef) -> Result<Option<Vec<i64>>> {
        let Some(wait_ms) = self.inputs[input].wait_ms else { return Ok(None) };
        let column = column(self.column(input));
        let Data::Words(times) = Values::new(column)?.data else {
            return Err(Error::internal("event times are not timestamps"));
        };
        let end = |(row, &time): (usize, &i64)| {
            if column.is_null(row) { i64::MIN } else { self.end_after(input, time, wait_ms) }
        };
        Ok(Some(times.iter().enumerate().map(end).collect()))
    }

    /// Returns the watermark at which a row with this time expires.
    pub(super) fn end(&self, input: usize, time: i64) -> i64 {
        self.inputs[input].wait_ms.map_or(i64::MAX, |wait_ms| self.end_after(input, time, wait_ms))
    }

    fn end_after(&self, input: usize, time: i64, wait_ms: i64) -> i64 {
        let end = self.in_ms(input, time).saturating_add(wait_ms);
        // Round up to the last instant of the step.
        end.saturating_add(self.step_ms - 1 - end.rem_euclid(self.step_ms))
    }

    /// Returns whether a row that expires at `end` may be late with respect to its partition's watermark `passed`.
    pub(super) fn may_be_late(&self, end: i64, passed: i64) -> bool {
        end <= passed.saturating_add(self.reach_ms)
    }
}

/// The stored rows of an input, ordered by the watermark at which they expire.
#[derive(Debug, Default)]
pub(super) struct Ends {
    rows: BTreeMap<i64, VecDeque<u32>>,
    count: usize,
}

impl Ends {
    /// Schedules a row to expire at the watermark `end`.
    pub(super) fn add(&mut self, end: i64, slot: u32) {
        self.rows.entry(end).or_default().push_back(slot);
        self.count += 1;
    }

    /// Cancels the expiry of a row that was removed early.
    pub(super) fn remove(&mut self, end: i64, slot: u32) {
        let Some(rows) = self.rows.get_mut(&end) else { return };
        // Search from the end, because retracted rows are usually recent.
        if let Some(place) = rows.iter().rposition(|&row| row == slot) {
            rows.swap_remove_back(place);
            self.count -= 1;
        }
        if rows.is_empty() {
            self.rows.remove(&end);
        }
    }

    /// Removes up to `rows_max` rows that expire at or before `watermark`, and returns their expiry times and slots,
    /// earliest first and otherwise in order of arrival. Returns `None` if no row is due.
    pub(super) fn take(&mut self, watermark: i64, rows_max: usize) -> Option<Vec<(i64, u32)>> {
        let mut taken = Vec::new();
        while taken.len() < rows_max
            && let Some(mut entry) = self.rows.first_entry().filter(|entry| *entry.key() <= watermark)
        {
            let end = *entry.key();
            let rows = entry.get_mut();
            let count = rows.len().min(rows_max - taken.len());
            taken.extend(rows.drain(..count).map(|slot| (end, slot)));
            if rows.is_empty() {
                entry.remove();
            }
        }
        self.count -= taken.len();
        Some(taken).filter(|taken| !taken.is_empty())
    }

    /// Sorts the rows that expire at the same watermark.
    pub(super) fn sort_by_key(&mut self, key: impl Fn(u32) -> i64) {
        self.rows.values_mut().for_each(|slots| slots.make_contiguous().sort_by_key(|slot| key(*slot)));
    }

    /// Returns the expiry watermark and the slot of every row.
    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, u32)> {
        self.rows.iter().flat_map(|(end, slots)| slots.iter().map(|slot| (*end, *slot)))
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        timer_map_bytes(self.rows.len(), self.count)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{TimestampMicrosecondArray, TimestampMillisecondArray};
    use arrow_schema::{Field, Schema};

    use super::*;

    fn schema(unit: TimeUnit) -> SchemaRef {
        Arc::new(Schema::new(vec![Field::new("ts", DataType::Timestamp(unit, None), true)]))
    }

    #[test]
    fn a_row_is_kept_while_a_match_can_still_arrive() {
        let schema = schema(TimeUnit::Millisecond);
        let interval = TimeBounds::Interval { times: [0, 0], lower_ms: -5, upper_ms: 20 };
        let bounds = Bounds::new(&interval, [&schema, &schema]).unwrap();
        let times: ArrayRef = Arc::new(TimestampMillisecondArray::from(vec![Some(100), None]));
        // A matching right row can be up to 20 ms later, and a matching left row up to 5 ms. Rounding adds 1 ms.
        assert_eq!(bounds.ends(0, |_| &times).unwrap().unwrap(), [121, i64::MIN]);
        assert_eq!(bounds.ends(1, |_| &times).unwrap().unwrap(), [106, i64::MIN]);
        assert_eq!(bounds.delay_ms, 22);
        let window = Bounds::new(&TimeBounds::Window { ends: [0, 0] }, [&schema, &schema]).unwrap();
        let ends: ArrayRef = Arc::new(TimestampMillisecondArray::from(vec![10_000]));
        assert_eq!((window.ends(1, |_| &ends).unwrap(), window.delay_ms), (Some(vec![9_999]), 0));
    }

    #[test]
    fn rows_of_a_long_interval_expire_in_steps_and_never_early() {
        let schema = schema(TimeUnit::Microsecond);
        let interval = TimeBounds::Interval { times: [0, 0], lower_ms: 0, upper_ms: 6400 };
        let bounds = Bounds::new(&interval, [&schema, &schema]).unwrap();
        for micros in [-1_234_567, -1, 0, 1, 99_999, 7_654_321] {
            let times: ArrayRef = Arc::new(TimestampMicrosecondArray::from(vec![micros]));
            let end = bounds.ends(0, |_| &times).unwrap().unwrap()[0];
            let earliest = micros.div_euclid(1000) + 6401;
            assert!((earliest..earliest + 100).contains(&end) && (end + 1) % 100 == 0, "{micros}: {end}");
        }
    }

    #[test]
    fn rows_are_taken_out_some_at_a_time_and_in_order() {
        let mut ends = Ends::default();
        (0..5).for_each(|slot| ends.add(10, slot));
        ends.add(5, 9);
        assert_eq!(ends.take(4, 3), None);
        assert_eq!(ends.take(10, 3), Some(vec![(5, 9), (10, 0), (10, 1)]));
        assert_eq!(ends.bytes(), timer_map_bytes(1, 3));
        assert_eq!(ends.take(10, 5), Some(vec![(10, 2), (10, 3), (10, 4)]));
        assert_eq!(ends.take(i64::MAX, 3), None);
    }
}
