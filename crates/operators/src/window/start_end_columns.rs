//! Builds the start and end columns of fired windows.

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType, TimeUnit};
use weir_state::values::Values;
use weir_types::graph::WindowColumn;
use weir_types::{Error, Result};

use super::time::in_unit;

/// A fired window's start and end in milliseconds, and its number of rows in an output batch.
pub(crate) struct Rows {
    pub(crate) window: (i64, i64),
    pub(crate) count: usize,
}

/// Builds a column of window starts, ends or times.
pub(crate) fn window_column(parts: &[Rows], column: WindowColumn, data_type: &DataType) -> Result<ArrayRef> {
    let DataType::Timestamp(unit, _) = data_type else {
        return Err(Error::internal(format!("a window bound was planned as {data_type}")));
    };
    let mut times = Vec::with_capacity(parts.iter().map(|part| part.count).sum());
    for part in parts {
        let time = match column {
            WindowColumn::Start => in_unit(part.window.0, *unit)?,
            WindowColumn::End => in_unit(part.window.1, *unit)?,
            WindowColumn::Time => last_instant(part.window.1, *unit)?,
        };
        times.resize(times.len() + part.count, time);
    }
    Values::words_to_array(data_type, times, None)
}

/// Returns the end of each row's window in milliseconds.
pub(super) fn window_ends(parts: &[Rows]) -> Vec<i64> {
    parts.iter().flat_map(|part| std::iter::repeat_n(part.window.1, part.count)).collect()
}

/// Returns the timestamp one unit before the window's end.
fn last_instant(end: i64, unit: TimeUnit) -> Result<i64> {
    in_unit(end, unit).map(|end| end - 1)
}
