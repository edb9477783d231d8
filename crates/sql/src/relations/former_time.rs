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
use super::rel::{Kind, Ranking, Rel};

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
    restored_after(rel, index, |input, _, index| {
        matches!(input.kind, Kind::Scan(_))
            && input.columns.last().is_some_and(|column| column.name == DELETED_COLUMN)
            && input.columns[index].role.is_event_time()
    })
}

/// Marks the `window_time` of a window Top-N as event time, since its rows are emitted before the watermark passes that
/// time. Only operations that require a time attribute do so, because the plans of the others would change, and with them
/// their state.
pub(crate) fn of_window_rank(rel: Arc<Rel>, index: usize) -> Arc<Rel> {
    restored_after(rel, index, |input, ranking, index| {
        let has_key = |role| ranking.keys.iter().filter_map(column_index).any(|key| input.columns[key].role == role);
        input.columns[index].role == Role::WindowTime && has_key(Role::WindowStart) && has_key(Role::WindowEnd)
    })
}

/// Tests whether a rank of some input keeps the event time in a column of that input.
type KeepsTime = fn(&Rel, &Ranking, usize) -> bool;

fn restored_after(rel: Arc<Rel>, index: usize, keeps_time: KeepsTime) -> Arc<Rel> {
    let is_lost = rel.columns[index].role == Role::Plain && is_time_after(&rel, index, keeps_time);
    if is_lost { with_event_time(rel, index) } else { rel }
}

fn is_time_after(rel: &Rel, index: usize, keeps_time: KeepsTime) -> bool {
    budget::check();
    match &rel.kind {
        _ if rel.columns[index].role.is_event_time() => true,
        Kind::Calc { input, exprs, .. } => {
            column_index(&exprs[index]).is_some_and(|index| is_time_after(input, index, keeps_time))
        }
        Kind::StateTtl { input, .. } | Kind::Correlate { input, .. } => {
            index < input.columns.len() && is_time_after(input, index, keeps_time)
        }
        Kind::Rank { input, ranking } => index < input.columns.len() && keeps_time(input, ranking, index),
        Kind::Union(inputs) => inputs.iter().all(|input| is_time_after(input, index, keeps_time)),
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
