//! Limits the size of the string columns that functions build.
//!
//! Some functions produce long strings from short ones. A caller that can evaluate a batch in parts sets a limit for
//! each intermediate column. A function that needs more fails before it allocates that memory, unless a single row
//! needs it. Even for a single row, the results of all functions in one expression have a fixed limit.

use std::cell::Cell;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::DataType;
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

/// The maximum total size of the function results in one evaluation of an expression, and of the arguments of one call.
pub(crate) const EVALUATION_BYTES_MAX: usize = 256 << 20;

/// The same limit during planning. A constant that needs more is left to the job.
const PLANNING_BYTES_MAX: usize = 16 << 20;

thread_local! {
    static TEXT_BYTES_MAX: Cell<usize> = const { Cell::new(i32::MAX as usize) };
/// The total size of the function results so far, or `None` outside [`bounded`].
static RESULT_BYTES: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Runs `compute` with a thread-local limit: no string column may grow further once it has reached `bytes`.
pub fn bounded<T>(bytes: usize, compute: impl FnOnce() -> T) -> T {
    struct Before(usize, Option<usize>);
    impl Drop for Before {
        fn drop(&mut self) {
            TEXT_BYTES_MAX.set(self.0);
            RESULT_BYTES.set(self.1);
        }
    }
    let _before = Before(TEXT_BYTES_MAX.replace(bytes), RESULT_BYTES.replace(Some(0)));
    compute()
}

/// Returns the current limit of this thread.
pub(crate) fn text_bytes_max() -> usize {
    TEXT_BYTES_MAX.get()
}

/// Returns the limit on the size of function results for this thread.
pub(crate) fn evaluation_bytes_max() -> usize {
    if crate::budget::is_active() { PLANNING_BYTES_MAX } else { EVALUATION_BYTES_MAX }
}

/// Calls a function, and fails if its arguments or the results so far exceed [`evaluation_bytes_max`].
pub(crate) fn metered(
    arguments: &[ColumnarValue],
    call: impl FnOnce() -> Result<ColumnarValue>,
) -> Result<ColumnarValue> {
    let Some(before) = RESULT_BYTES.get() else { return call() };
    let bytes = |value: &ColumnarValue| match value {
        ColumnarValue::Array(array) => value_bytes(array),
        ColumnarValue::Scalar(scalar) => scalar.size(),
    };
    check(arguments.iter().map(bytes).sum())?;
    let result = call()?;
    let total = before + bytes(&result);
    check(total)?;
    RESULT_BYTES.set(Some(total));
    Ok(result)
}

/// Fails if `bytes` exceeds [`evaluation_bytes_max`].
pub(crate) fn check(bytes: usize) -> Result<()> {
    if bytes > evaluation_bytes_max() {
        return exec_err!("its intermediate results need more than {} MiB", evaluation_bytes_max() >> 20);
    }
    Ok(())
}

/// Fails if copies of the rows of `array`, given as pairs of a row and a count, would exceed [`evaluation_bytes_max`].
/// `total` is the sum of the counts.
pub(crate) fn check_copies(
    array: &dyn Array,
    total: usize,
    copies: impl Iterator<Item = (usize, usize)>,
) -> Result<()> {
    let widest = match array.as_string_opt::<i32>() {
        Some(texts) => texts.offsets().lengths().max().unwrap_or(0),
        None => array.data_type().primitive_width().unwrap_or_else(|| value_bytes(array)),
    };
    if widest.saturating_mul(total) <= evaluation_bytes_max() {
        return Ok(());
    }
    let sizes = copies.map(|(row, count)| value_bytes(&array.slice(row, 1)).saturating_mul(count));
    check(sizes.fold(0, usize::saturating_add))
}

/// Converts one of the `arguments` arguments of a call to a column. Fails if the additional copies of a constant would
/// exceed its share of [`evaluation_bytes_max`], so it never fails for a single row.
pub(crate) fn to_column(value: &ColumnarValue, rows: usize, arguments: usize) -> Result<ArrayRef> {
    if let ColumnarValue::Scalar(scalar) = value {
        let bytes = scalar.size().saturating_sub(size_of_val(scalar));
        check(bytes.saturating_mul(rows.saturating_sub(1)).saturating_mul(arguments))?;
    }
    value.to_array(rows)
}

/// Returns the approximate size of an array's values. For a slice, only the rows of the slice count.
pub fn value_bytes(array: &dyn Array) -> usize {
    let span = |offsets: &[i32]| (offsets[array.len()] - offsets[0]) as usize;
    let nested = |offsets: &[i32], values: &dyn Array| value_bytes(&values.slice(offsets[0] as usize, span(offsets)));
    let variable = match array.data_type() {
        DataType::Utf8 => span(array.as_string::<i32>().value_offsets()),
        DataType::Binary => span(array.as_binary::<i32>().value_offsets()),
        DataType::List(_) => nested(array.as_list::<i32>().value_offsets(), array.as_list::<i32>().values()),
        DataType::Map(..) => nested(array.as_map().value_offsets(), array.as_map().entries()),
        DataType::Struct(_) => array.as_struct().columns().iter().map(|field| value_bytes(field)).sum(),
        _ => 0,
    };
    variable + array.len() * array.data_type().primitive_width().unwrap_or(size_of::<i32>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_measured_before_they_are_made() {
        let long = "x".repeat(1 << 10);
        let texts = arrow::array::StringArray::from(vec!["a", long.as_str()]);
        assert!(check_copies(&texts, 1 << 20, std::iter::once((0, 1 << 20))).is_ok());
        assert!(check_copies(&texts, 1 << 20, std::iter::once((1, 1 << 20))).is_err());
        let constant = ColumnarValue::Scalar(datafusion::common::ScalarValue::Utf8(Some(long)));
        assert_eq!(to_column(&constant, 1, 1 << 20).unwrap().len(), 1);
        assert!(to_column(&constant, 1 << 20, 1).is_err());
    }
}
