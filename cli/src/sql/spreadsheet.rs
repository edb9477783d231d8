//! Keeps a spreadsheet from evaluating the strings of a CSV file. Quotes do not prevent that, but a leading apostrophe does.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, StringArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use weir_types::{Error, Result};

/// Puts an apostrophe before each string and column name that begins like a formula.
pub(super) fn without_formulas(rows: &RecordBatch) -> Result<RecordBatch> {
    let convert = || {
        let mut columns = Vec::new();
        for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
            columns.push((as_text(field.name()), column_as_text(column)?, true));
        }
        RecordBatch::try_from_iter_with_nullable(columns)
    };
    convert().map_err(|error| Error::internal("rows cannot be shown").with_detail(error.to_string()))
}

fn column_as_text(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    if !matches!(column.data_type(), DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View) {
        return Ok(Arc::clone(column));
    }
    let strings = cast(column, &DataType::Utf8)?;
    Ok(Arc::new(strings.as_string::<i32>().iter().map(|value| value.map(as_text)).collect::<StringArray>()))
}

fn as_text(value: &str) -> Cow<'_, str> {
    let is_formula = value.starts_with(['\t', '\r']) || value.trim_start().starts_with(['=', '+', '-', '@']);
    if is_formula { format!("'{value}").into() } else { value.into() }
}

#[cfg(test)]
mod tests {
    use arrow::array::Int64Array;

    use super::*;

    #[test]
    fn only_strings_that_begin_like_formulas_change() {
        let rows = |name: &str, strings: [Option<&str>; 4]| {
            let strings: ArrayRef = Arc::new(StringArray::from(strings.to_vec()));
            let numbers: ArrayRef = Arc::new(Int64Array::from(vec![-1; 4]));
            RecordBatch::try_from_iter_with_nullable([(name, strings, true), ("n", numbers, true)]).unwrap()
        };
        let converted = without_formulas(&rows("@a", [Some("=1+1"), Some(" -2"), Some("a=b"), None])).unwrap();
        assert_eq!(converted, rows("'@a", [Some("'=1+1"), Some("' -2"), Some("a=b"), None]));
    }
}
