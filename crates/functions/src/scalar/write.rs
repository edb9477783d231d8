//! Builders for result columns. The strings of a column are appended to one buffer, with no allocation per row.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, Int32Array, StringArray};
use arrow::buffer::{Buffer, OffsetBuffer};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use crate::bound::{self, evaluation_bytes_max, text_bytes_max};
use crate::definition::Arguments;
use crate::nulls::NullsBuilder;

/// A builder for a string column.
pub(super) struct TextWriter {
    values: String,
    offsets: Vec<i32>,
    nulls: NullsBuilder,
    /// The size limit of the buffer. Rows that would start past it are dropped, and `finish` then fails.
    bytes_max: usize,
    is_full: bool,
}

impl TextWriter {
    /// Creates a builder with capacity for `rows` rows and `bytes` bytes in total.
    pub(super) fn with_capacity(rows: usize, bytes: usize) -> Self {
        let mut offsets = Vec::with_capacity(rows + 1);
        offsets.push(0);
        let values = String::with_capacity(bytes);
        let nulls = NullsBuilder::default();
        Self { values, offsets, nulls, bytes_max: text_bytes_max(), is_full: false }
    }

    /// Appends a row, which is null if `text` is `None`.
    #[inline]
    pub(super) fn push(&mut self, text: Option<&str>) {
        if let Some(text) = text.filter(|_| self.has_room()) {
            self.values.push_str(text);
        }
        self.end_row(text.is_some());
    }

    /// Appends a row with the output of `write`, or a null row if `write` returns `None`.
    #[inline]
    pub(super) fn write(&mut self, write: impl FnOnce(&mut String) -> Option<()>) {
        if !self.has_room() {
            return self.end_row(false);
        }
        let start = self.values.len();
        let written = write(&mut self.values).is_some();
        if !written {
            self.values.truncate(start);
        }
        self.end_row(written);
    }

    #[inline]
    fn has_room(&mut self) -> bool {
        self.is_full |= self.values.len() > self.bytes_max;
        !self.is_full
    }

    #[inline]
    fn end_row(&mut self, valid: bool) {
        // The offset wraps above 2 GiB, but `finish` rejects such a column.
        self.offsets.push(self.values.len() as i32);
        self.nulls.push(valid);
    }

    /// Builds the column.
    ///
    /// # Errors
    /// Fails if the strings exceed the size limit.
    pub(super) fn finish(mut self) -> Result<ArrayRef> {
        bound::check(self.values.len())?;
        if self.is_full {
            return exec_err!("the strings in one batch use too much memory");
        }
        let values = Buffer::from_vec(self.values.into_bytes());
        let offsets = OffsetBuffer::new(self.offsets.into());
        Ok(Arc::new(StringArray::try_new(offsets, values, self.nulls.finish())?))
    }
}

/// Builds a string column by calling `write` for each row. A row is null if `write` returns `None`.
pub(super) fn texts(
    arguments: &Arguments<'_>,
    mut write: impl FnMut(usize, &mut String) -> Option<()>,
) -> Result<ColumnarValue> {
    let rows = arguments.rows_to_compute();
    let mut writer = TextWriter::with_capacity(rows, rows * 16);
    for row in 0..rows {
        writer.write(|out| write(row, out));
    }
    arguments.finish(writer.finish()?)
}

/// Builds a string column from the slice that `part` returns for each row.
pub(super) fn parts<'a>(arguments: &Arguments<'_>, part: impl Fn(usize) -> Option<&'a str>) -> Result<ColumnarValue> {
    let rows = arguments.rows_to_compute();
    let mut writer = TextWriter::with_capacity(rows, rows * 16);
    for row in 0..rows {
        writer.push(part(row));
    }
    arguments.finish(writer.finish()?)
}

/// Builds an INT column by calling `f` for each row.
pub(super) fn numbers(arguments: &Arguments<'_>, f: impl Fn(usize) -> Option<i32>) -> Result<ColumnarValue> {
    let values: Int32Array = (0..arguments.rows_to_compute()).map(f).collect();
    arguments.finish(Arc::new(values))
}

/// Builds a BOOLEAN column by calling `f` for each row.
pub(super) fn flags(arguments: &Arguments<'_>, f: impl Fn(usize) -> Option<bool>) -> Result<ColumnarValue> {
    let values: BooleanArray = (0..arguments.rows_to_compute()).map(f).collect();
    arguments.finish(Arc::new(values))
}

/// Appends a string that one row may repeat any number of times. Once the buffer is too large for
/// [`TextWriter::finish`], the string is dropped.
#[inline]
pub(super) fn push_repeated(out: &mut String, text: &str) {
    if out.len() <= evaluation_bytes_max() {
        out.push_str(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bounded;

    #[test]
    fn column_size_is_limited_but_one_row_always_fits() {
        let written = |texts: &[&str]| {
            let mut writer = TextWriter::with_capacity(texts.len(), 0);
            texts.iter().for_each(|text| writer.push(Some(text)));
            (writer.values.len(), writer.finish().is_ok())
        };
        assert_eq!(bounded(10, || written(&["123456789 123456789"])), (19, true));
        assert_eq!(bounded(10, || written(&["12345", "6789 ", ""])), (10, true));
        assert_eq!(bounded(10, || written(&["12345", "6789 1", "2345", "67"])), (11, false));
        assert_eq!(written(&["12345", "6789 1", "2345", "67"]), (17, true));
    }
}
