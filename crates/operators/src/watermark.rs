//! Generates watermarks from rows. The watermark follows the greatest value of the table's watermark expression so far.
//!
//! Times are rounded down to milliseconds, so that a watermark never promises more than the rows imply. An instant
//! counts as complete only when a later one has been seen. Several rows may therefore have the same time even if the
//! watermark expression is the event time itself.

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, TimestampMillisecondArray};
use arrow::compute::{max, min};
use arrow::datatypes::{
    TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType,
};
use arrow_schema::{DataType, SchemaRef, TimeUnit};
use weir_functions::codec::decode_logical;
use weir_types::event_time::EventClock;
use weir_types::graph::{CalcSpec, WatermarkSpec};
use weir_types::{Error, Result};

use crate::calc::Expr;
use crate::late::{Borders, Piece};

/// The number of rows at the end of a batch from which the current time of their split is estimated.
const RECENT_ROWS: usize = 15;

/// Derives watermarks from batches.
#[derive(Debug)]
pub struct WatermarkGenerator {
    /// The index of the event-time column.
    column: usize,
    rule: Rule,
    max_ahead_ms: Option<u64>,
    /// The clock of the event times.
    pub clock: EventClock,
}

#[derive(Debug)]
enum Rule {
    /// The greatest event time minus a constant.
    Delay(i64),
    /// The greatest value of an expression.
    Expression(Expr),
}

/// The event times of a batch, and the watermark that each of its rows allows.
#[derive(Debug)]
pub struct RowTimes {
    times: TimestampMillisecondArray,
    /// The watermarks plus `delay_ms`, with nulls for the rows that do not advance the watermark.
    candidates: TimestampMillisecondArray,
    delay_ms: i64,
    /// The number of rows that do not advance the watermark because they are too far ahead of the clock.
    pub future_rows: usize,
}

impl WatermarkGenerator {
    /// Creates a generator for rows of `schema`. `time_zone` is the zone of timestamps that have none.
    ///
    /// # Errors
    /// If the watermark expression does not decode.
    pub fn from_spec(spec: &WatermarkSpec, schema: &SchemaRef, time_zone: &str) -> Result<Self> {
        let rule = match spec.constant_delay_ms {
            Some(delay_ms) => Self::with_delay(spec.column, delay_ms).rule,
            None => Rule::Expression(Expr::decode(&spec.expr, schema)?),
        };
        let clock = EventClock::new(spec, schema, time_zone);
        Ok(Self { column: spec.column, rule, max_ahead_ms: spec.limits.max_ahead_ms, clock })
    }

    /// Creates a generator whose watermark lags the greatest event time by a constant delay.
    pub fn with_delay(column: usize, delay_ms: i64) -> Self {
        let delay_ms = if delay_ms == 0 { 1 } else { delay_ms };
        Self { column, rule: Rule::Delay(delay_ms), max_ahead_ms: None, clock: EventClock::UTC }
    }

    /// Returns the latest event time that may advance the watermark.
    fn limit_ms(&self, now_ms: i64) -> Option<i64> {
        let ahead_ms = self.max_ahead_ms?;
        Some(self.clock.time_ms(now_ms).saturating_add_unsigned(ahead_ms))
    }

    /// Returns the distance from a watermark to the time of the row that caused it, or zero if that is not constant.
    pub fn delay_ms(&self) -> i64 {
        if let Rule::Delay(delay_ms) = self.rule { delay_ms } else { 0 }
    }

    /// Returns the watermark for the greatest event time that a connector saw, including in rows that it filtered out.
    pub fn watermark_at(&self, event_time_ms: i64, now_ms: i64) -> Option<i64> {
        let Rule::Delay(delay_ms) = self.rule else { return None };
        let is_allowed = self.limit_ms(now_ms).is_none_or(|limit_ms| event_time_ms <= limit_ms);
        is_allowed.then_some(event_time_ms.saturating_sub(delay_ms))
    }

    /// Evaluates the watermark expression.
    pub fn read(&self, rows: &RecordBatch, now_ms: i64) -> Result<RowTimes> {
        let column = rows.columns().get(self.column);
        let times = in_ms(column.ok_or_else(|| Error::internal("the rowtime column does not exist"))?)?;
        let (mut candidates, delay_ms) = match &self.rule {
            Rule::Delay(delay_ms) => (times.clone(), *delay_ms),
            Rule::Expression(expr) => (in_ms(&expr.evaluate_array(rows)?)?, 0),
        };
        let nulls = candidates.null_count();
        if let Some(limit_ms) = self.limit_ms(now_ms)
            && max(&times) > Some(limit_ms)
        {
            let pairs = times.iter().zip(&candidates);
            candidates = pairs.map(|(time, candidate)| if time > Some(limit_ms) { None } else { candidate }).collect();
        }
        Ok(RowTimes { future_rows: candidates.null_count() - nulls, times, candidates, delay_ms })
    }
}

impl RowTimes {
    /// Returns the watermark after all rows.
    pub fn watermark_ms(&self) -> i64 {
        self.delayed(max(&self.candidates))
    }

    /// Returns a watermark that may precede all rows.
    pub fn start_ms(&self) -> i64 {
        self.delayed(min(&self.candidates)).min(min(&self.times).map_or(i64::MIN, |least| least.saturating_sub(1)))
    }

    /// Returns the median watermark of the last rows, which a few wrong timestamps do not affect.
    pub fn recent_ms(&self) -> Option<i64> {
        let mut recent: Vec<i64> = self.candidates.iter().rev().flatten().take(RECENT_ROWS).collect();
        let middle = recent.len().checked_sub(1)? / 2;
        Some(self.delayed(Some(*recent.select_nth_unstable(middle).1)))
    }

    /// Returns the greatest watermark up to `limit_ms`.
    pub fn greatest_until(&self, limit_ms: i64) -> Option<i64> {
        (0..self.times.len())
            .map(|row| self.watermark_of(row))
            .filter(|ms| (i64::MIN + 1..=limit_ms).contains(ms))
            .max()
    }

    /// Returns the number of rows whose watermark exceeds `limit_ms`.
    pub fn rows_beyond(&self, limit_ms: i64) -> usize {
        (0..self.times.len()).filter(|row| self.watermark_of(*row) > limit_ms).count()
    }

    /// Keeps the rows whose watermark exceeds `limit_ms` from advancing it, if a row within that limit follows them.
    pub fn ignore_outliers(&mut self, limit_ms: i64) {
        let is_within = |row: usize| (i64::MIN + 1..=limit_ms).contains(&self.watermark_of(row));
        if let Some(last) = (0..self.times.len()).rfind(|row| is_within(*row)) {
            let rows = self.candidates.iter().enumerate();
            self.candidates = rows.map(|(row, candidate)| candidate.filter(|_| row > last || is_within(row))).collect();
        }
    }

    /// Returns whether the watermark, which was `since_ms` before the batch, had passed one of the last rows.
    pub fn ends_late(&self, since_ms: i64) -> bool {
        let first = self.times.len().saturating_sub(RECENT_ROWS);
        let mut watermark_ms = since_ms.max(self.delayed(max(&self.candidates.slice(0, first))));
        (first..self.times.len()).any(|row| {
            let is_late = self.times.is_valid(row) && self.times.value(row) <= watermark_ms;
            watermark_ms = watermark_ms.max(self.watermark_of(row));
            is_late
        })
    }

    /// Divides the batch where late rows need different watermarks. Returns no pieces if no row is late.
    pub fn divide(&self, borders: Borders, since_ms: i64) -> Vec<Piece> {
        if min(&self.times).is_none_or(|least| least > self.watermark_ms().max(since_ms)) {
            Vec::new()
        } else if self.times.null_count() + self.candidates.null_count() == 0 {
            let candidates = self.candidates.values();
            borders.divide(self.times.values(), |row| candidates[row].saturating_sub(self.delay_ms), since_ms)
        } else {
            borders.divide(&known(&self.times, i64::MAX), |row| self.watermark_of(row), since_ms)
        }
    }

    fn watermark_of(&self, row: usize) -> i64 {
        self.delayed(self.candidates.is_valid(row).then(|| self.candidates.value(row)))
    }

    fn delayed(&self, candidate: Option<i64>) -> i64 {
        candidate.map_or(i64::MIN, |candidate| candidate.saturating_sub(self.delay_ms))
    }
}

/// Returns whether a calc uses `CURRENT_WATERMARK`.
pub(crate) fn reads_watermark(spec: &CalcSpec) -> bool {
    let exprs = spec.predicate.iter().chain(&spec.projection);
    // Skip expressions that do not decode. They are rejected when their operator is built.
    exprs.filter_map(|expr| decode_logical(expr).ok()).any(|expr| weir_functions::reads_watermark(&expr))
}

/// Returns the times, with nulls replaced by `unknown`.
fn known(times: &TimestampMillisecondArray, unknown: i64) -> Vec<i64> {
    times.iter().map(|time| time.unwrap_or(unknown)).collect()
}

/// Converts a timestamp column to milliseconds, rounding down.
fn in_ms(column: &ArrayRef) -> Result<TimestampMillisecondArray> {
    let DataType::Timestamp(unit, _) = column.data_type() else {
        return Err(Error::internal(format!("a watermark must be a timestamp, not {}", column.data_type())));
    };
    Ok(match unit {
        TimeUnit::Second => column.as_primitive::<TimestampSecondType>().unary(|second| second.saturating_mul(1000)),
        TimeUnit::Millisecond => column.as_primitive::<TimestampMillisecondType>().clone(),
        TimeUnit::Microsecond => column.as_primitive::<TimestampMicrosecondType>().unary(|us| us.div_euclid(1000)),
        TimeUnit::Nanosecond => column.as_primitive::<TimestampNanosecondType>().unary(|ns| ns.div_euclid(1_000_000)),
    })
}
