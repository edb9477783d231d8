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
use weir_types::graph::{CalcSpec, WatermarkSpec};
use weir_types::{Error, Result};

use crate::operators::calc::Expr;
use crate::runtime::late::{Borders, Piece};

/// Derives watermarks from batches.
#[derive(Debug)]
pub struct WatermarkGenerator {
    /// The index of the event-time column.
    column: usize,
    rule: Rule,
    borders: Borders,
}

#[derive(Debug)]
enum Rule {
    /// The greatest event time minus a constant.
    Delay(i64),
    /// The greatest value of an expression.
    Expression(Expr),
}

/// The event-time information derived from a batch.
#[derive(Debug, Default)]
pub struct Reading {
    /// The watermark that the rows allow, in milliseconds.
    pub watermark_ms: Option<i64>,
    /// The pieces into which the batch is divided because some rows are late. Empty if no row is late.
    pub pieces: Vec<Piece>,
}

impl WatermarkGenerator {
    /// Creates a generator for rows of `schema`. `borders` are the times at which event time affects the job's results.
    ///
    /// # Errors
    /// If the watermark expression does not decode.
    pub fn from_spec(spec: &WatermarkSpec, schema: &SchemaRef, borders: Borders) -> Result<Self> {
        Ok(match spec.constant_delay_ms {
            Some(delay_ms) => Self { borders, ..Self::with_delay(spec.column, delay_ms) },
            None => Self { column: spec.column, rule: Rule::Expression(Expr::decode(&spec.expr, schema)?), borders },
        })
    }

    /// Creates a generator whose watermark lags the greatest event time by a constant delay.
    pub fn with_delay(column: usize, delay_ms: i64) -> Self {
        let delay_ms = if delay_ms == 0 { 1 } else { delay_ms };
        Self { column, rule: Rule::Delay(delay_ms), borders: Borders::ALL }
    }

    /// Derives the watermark from `rows` of a partition whose previous watermark was `since_ms`. `event_time_max_ms` is
    /// the greatest event time that the connector saw, including in rows that it filtered out.
    ///
    /// # Errors
    /// If the expression cannot be evaluated.
    pub fn read(&self, rows: Option<&RecordBatch>, event_time_max_ms: Option<i64>, since_ms: i64) -> Result<Reading> {
        let Some(rows) = rows else {
            let watermark_ms = match self.rule {
                Rule::Delay(delay_ms) => event_time_max_ms.map(|greatest| greatest.saturating_sub(delay_ms)),
                Rule::Expression(_) => None,
            };
            return Ok(Reading { watermark_ms, pieces: Vec::new() });
        };
        let column = rows.columns().get(self.column);
        let times = in_ms(column.ok_or_else(|| Error::internal("the rowtime column does not exist"))?)?;
        let least = min(&times);
        let in_order = |watermark_ms: Option<i64>| {
            least.is_none_or(|least| least > watermark_ms.unwrap_or(i64::MIN).max(since_ms))
        };
        match &self.rule {
            Rule::Delay(delay_ms) => {
                let watermark_ms = max(&times).map(|greatest| greatest.saturating_sub(*delay_ms));
                let of_all = event_time_max_ms.map(|greatest| greatest.saturating_sub(*delay_ms));
                let pieces = if in_order(watermark_ms) {
                    Vec::new()
                } else if times.null_count() == 0 {
                    let times = times.values();
                    self.borders.divide(times, |row| times[row].saturating_sub(*delay_ms), since_ms)
                } else {
                    let watermarks = known(&times, i64::MIN);
                    let delayed = |row: usize| watermarks[row].saturating_sub(*delay_ms);
                    self.borders.divide(&known(&times, i64::MAX), delayed, since_ms)
                };
                Ok(Reading { watermark_ms: of_all.or(watermark_ms), pieces })
            }
            Rule::Expression(expr) => {
                let watermarks = in_ms(&expr.evaluate_array(rows)?)?;
                let watermark_ms = max(&watermarks);
                let pieces = if in_order(watermark_ms) {
                    Vec::new()
                } else {
                    let watermarks = known(&watermarks, i64::MIN);
                    self.borders.divide(&known(&times, i64::MAX), |row| watermarks[row], since_ms)
                };
                Ok(Reading { watermark_ms, pieces })
            }
        }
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
