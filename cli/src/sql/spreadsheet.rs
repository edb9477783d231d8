//! Keeps a spreadsheet from evaluating the strings of a CSV file. Quotes do not prevent that, but a leading apostrophe does.

use std::borrow::Cow;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arrow::array::{ArrayRef, AsArray, RecordBatch, StringArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use weir_types::{Error, Result};

/// Without this mark, Excel reads the file in the machine's legacy character set.
const BYTE_ORDER_MARK: &str = "\u{feff}";

/// A writer of CSV that also quotes fields with a semicolon or a tab. These separate fields in some locales, where the
/// text after them could be a formula.
pub(super) struct Quoting<W> {
    out: W,
    /// The part of the current field that has been received.
    field: Vec<u8>,
    is_in_quotes: bool,
}

impl<W: Write> Quoting<W> {
    /// Starts a result. Only the first one of the process gets a byte order mark, because all go to the same output.
    pub(super) fn start(mut out: W) -> Result<Self> {
        static HAS_STARTED: AtomicBool = AtomicBool::new(false);
        if !HAS_STARTED.swap(true, Ordering::Relaxed) {
            out.write_all(BYTE_ORDER_MARK.as_bytes()).map_err(|error| Error::io("could not print the rows", &error))?;
        }
        Ok(Self { out, field: Vec::new(), is_in_quotes: false })
    }
}

impl<W: Write> Write for Quoting<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut fields = Vec::with_capacity(bytes.len());
        for &byte in bytes {
            self.is_in_quotes ^= byte == b'"';
            if self.is_in_quotes || !matches!(byte, b',' | b'\n') {
                self.field.push(byte);
                continue;
            }
            let needs_quotes = !self.field.starts_with(b"\"") && self.field.iter().any(|byte| b";\t".contains(byte));
            let quote = needs_quotes.then_some(b'"');
            fields.extend(quote.into_iter().chain(self.field.drain(..)).chain(quote).chain([byte]));
        }
        self.out.write_all(&fields).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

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
    fn fields_with_other_separators_are_quoted_once() {
        let mut writer = Quoting { out: Vec::new(), field: Vec::new(), is_in_quotes: false };
        for part in ["x;=", "1,a\tb,,\"c\"\",;\n", "\",2\n"] {
            writer.write_all(part.as_bytes()).unwrap();
        }
        assert_eq!(writer.out, b"\"x;=1\",\"a\tb\",,\"c\"\",;\n\",2\n");
    }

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
