//! Finds the time at which a condition on the clock becomes true for each row.
//!
//! A binary search over the condition itself needs no inverse of calendar arithmetic, rounding or time zones.
//!
//! Invariant: the result depends only on the row, so a retraction gets the same time as the row that it retracts.

use std::sync::Arc;

use arrow::array::{Array, AsArray, BooleanArray, RecordBatch, TimestampMillisecondArray};
use arrow_schema::SchemaRef;
use weir_types::{Error, Result};

use crate::calc::Expr;

/// The time of a condition that has become true.
pub(super) const PASSED: i64 = 0;
/// The time of a condition that stays false.
pub(super) const NEVER: i64 = i64::MAX;

/// The resolution of the search. Rows that change within one tick are emitted together.
const TICK_MS: i64 = 100;
/// About seven years. The search first moves forward in such steps, because a distant time can overflow a difference.
const ERA_MS: i64 = TICK_MS << 31;
/// The steps from the year 2024 to 2187.
const ERAS: std::ops::RangeInclusive<i64> = 8..=32;

/// Returns the first tick at which `condition` holds for each row, or `None` where it is null. `schema` has the columns of
/// `rows` and the clock.
pub(super) fn transition_times(condition: &Expr, rows: &RecordBatch, schema: &SchemaRef) -> Result<Vec<Option<i64>>> {
    let evaluate = |times_ms: &[i64], earlier_ms: i64| -> Result<BooleanArray> {
        let clock = TimestampMillisecondArray::from_iter_values(times_ms.iter().map(|time_ms| time_ms - earlier_ms));
        let mut columns = rows.columns().to_vec();
        columns.push(Arc::new(clock.with_timezone("UTC")));
        let values = condition.evaluate_array(&super::batch_of(schema, columns)?)?;
        values.as_boolean_opt().cloned().ok_or_else(|| Error::internal("a condition is not boolean"))
    };
    let mut times_ms = vec![ERAS.start() * ERA_MS; rows.num_rows()];
    let mut holds = evaluate(&times_ms, 0)?;
    for era in ERAS.skip(1) {
        if holds.false_count() == 0 {
            break;
        }
        (!holds.values()).set_indices().for_each(|row| times_ms[row] = era * ERA_MS);
        holds = evaluate(&times_ms, 0)?;
    }
    let mut step_ms = ERA_MS / 2;
    while step_ms >= TICK_MS {
        evaluate(&times_ms, step_ms)?.values().set_indices().for_each(|row| times_ms[row] -= step_ms);
        step_ms /= 2;
    }
    let time_of = |row: usize| holds.is_valid(row).then(|| if holds.value(row) { times_ms[row] } else { NEVER });
    Ok((0..rows.num_rows()).map(time_of).collect())
}
