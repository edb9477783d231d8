//! Tracks columns that were event time before they passed through a regular join, an IN, a DISTINCT or a Top-N.
//!
//! Such a column is no longer a time attribute, because its rows may be emitted after the watermark has passed them.
//! Flink's `GROUP BY TUMBLE(…)` accepts it anyway: watermarks still flow, and rows that are late for their window are
//! dropped.

use arrow::datatypes::DataType;
use weir_functions::budget;
use weir_types::Result;
use weir_types::connector::DELETED_COLUMN;

use std::sync::Arc;

use super::column::{Role, column, column_index};
use super::join::filtered;
use super::rel::{Kind, Rel};

/// Marks a former event-time column as event time again. Returns `None` if it never was event time, or still is.
pub(crate) fn restored(rel: &Arc<Rel>, index: usize) -> Option<Arc<Rel>> {
    if rel.columns[index].role != Role::Plain || !was_event_time(rel, index, false) {
        return None;
    }
    Some(with_event_time(Arc::clone(rel), index))
}

/// Marks a column as event time again if only the deduplication of an upsert table has taken that role from it. A window
/// then treats the table like any other changelog.
pub(crate) fn of_upsert_table(rel: Arc<Rel>, index: usize) -> Arc<Rel> {
    let is_lost = rel.columns[index].role == Role::Plain && is_time_of_table(&rel, index);
    if is_lost { with_event_time(rel, index) } else { rel }
}

fn is_time_of_table(rel: &Rel, index: usize) -> bool {
    budget::check();
    match &rel.kind {
        _ if rel.columns[index].role.is_event_time() => true,
        Kind::Calc { input, exprs, .. } => {
            column_index(&exprs[index]).is_some_and(|index| is_time_of_table(input, index))
        }
        Kind::StateTtl { input, .. } | Kind::Correlate { input, .. } => {
            index < input.columns.len() && is_time_of_table(input, index)
        }
        Kind::Rank { input, .. } => {
            matches!(input.kind, Kind::Scan(_))
                && input.columns.last().is_some_and(|column| column.name == DELETED_COLUMN)
                && input.columns.get(index).is_some_and(|column| column.role.is_event_time())
        }
        Kind::Union(inputs) => inputs.iter().all(|input| is_time_of_table(input, index)),
        _ => false,
    }
}

/// Marks a plain timestamp column as event time, which in batch mode needs no watermark. Rows without a time belong to
/// no window, and are removed.
pub(crate) fn for_batch_window(rel: Arc<Rel>, index: usize) -> Result<Arc<Rel>> {
    let time = &rel.columns[index];
    if time.role != Role::Plain || !matches!(time.data_type, DataType::Timestamp(..)) {
        return Ok(rel);
    }
    Ok(with_event_time(filtered(rel, vec![column(index).is_not_null()])?, index))
}

fn with_event_time(rel: Arc<Rel>, index: usize) -> Arc<Rel> {
    let mut columns = rel.columns.clone();
    columns[index].role = Role::Rowtime;
    rel.project((0..).map(column).zip(columns))
}

/// Returns whether `rel` was created by [`restored`] for this column.
pub(crate) fn is_restored(rel: &Rel, index: usize) -> bool {
    let Kind::Calc { input, exprs, .. } = &rel.kind else { return false };
    rel.columns[index].role == Role::Rowtime
        && column_index(&exprs[index]).is_some_and(|below| input.columns[below].role == Role::Plain)
}

/// Returns whether a column was event time but may be null-padded by an outer join.
pub(crate) fn is_padded_time(rel: &Rel, index: usize) -> bool {
    was_event_time(rel, index, true) && !was_event_time(rel, index, false)
}

fn was_event_time(rel: &Rel, index: usize, may_be_padded: bool) -> bool {
    budget::check();
    if rel.columns[index].role.is_event_time() {
        return true;
    }
    let passed_on =
        |input: &Rel, expr| column_index(expr).is_some_and(|index| was_event_time(input, index, may_be_padded));
    match &rel.kind {
        Kind::Calc { input, exprs, .. } => passed_on(input, &exprs[index]),
        Kind::Group { input, keys, sets, window_end: None, .. } if sets.is_empty() => {
            keys.get(index).is_some_and(|key| passed_on(input, key))
        }
        Kind::StateTtl { input, .. } | Kind::Correlate { input, .. } | Kind::Rank { input, .. } => {
            index < input.columns.len() && was_event_time(input, index, may_be_padded)
        }
        Kind::Union(inputs) => inputs.iter().all(|input| was_event_time(input, index, may_be_padded)),
        // A side that an outer join pads with NULLs has rows without a time.
        Kind::Join(join) => match index.checked_sub(join.left.columns.len()) {
            None => (may_be_padded || !join.kind.pads(1)) && was_event_time(&join.left, index, may_be_padded),
            Some(index) => (may_be_padded || !join.kind.pads(0)) && was_event_time(&join.right, index, may_be_padded),
        },
        _ => false,
    }
}
