//! Columns of results. The texts of a column are written one behind the other into one buffer: no row has a text of its own.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, Int32Array, StringArray};
use arrow::buffer::{Buffer, OffsetBuffer};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use crate::bound::text_bytes_max;
use crate::definition::Arguments;
use crate::nulls::NullsBuilder;

/// Writes a column of texts.
pub(super) struct TextWriter {
    values: String,
    offsets: Vec<i32>,
    nulls: NullsBuilder,
    /// Rows that begin behind so many bytes are left out, and the column fails.
    bytes_max: usize,
    is_full: bool,
}

impl TextWriter {
    /// Room for so many rows, of so many bytes together.
    pub(super) fn with_capacity(rows: usize, bytes: usize) -> Self {
        let mut offsets = Vec::with_capacity(rows + 1);
        offsets.push(0);
        let values = String::with_capacity(bytes);
        let nulls = NullsBuilder::default();
        Self { values, offsets, nulls, bytes_max: text_bytes_max(), is_full: false }
    }

    /// The next row: a text, or null.
    #[inline]
    pub(super) fn push(&mut self, text: Option<&str>) {
        if let Some(text) = text.filter(|_| self.has_room()) {
            self.values.push_str(text);
        }
        self.end_row(text.is_some());
    }

    /// The next row: what `write` appends, or null if it gives none.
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
        // Wraps beyond 2 GiB, which `finish` refuses.
        self.offsets.push(self.values.len() as i32);
        self.nulls.push(valid);
    }

    /// The column.
    ///
    /// # Errors
    /// If its texts take more than they may.
    pub(super) fn finish(mut self) -> Result<ArrayRef> {
        if self.is_full || i32::try_from(self.values.len()).is_err() {
            return exec_err!("the strings in one batch use too much memory");
        }
        let values = Buffer::from_vec(self.values.into_bytes());
        let offsets = OffsetBuffer::new(self.offsets.into());
        Ok(Arc::new(StringArray::try_new(offsets, values, self.nulls.finish())?))
    }
}

/// A text for each row; null where `write` gives none.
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

/// A text for each row that is a part of one that there is.
pub(super) fn parts<'a>(arguments: &Arguments<'_>, part: impl Fn(usize) -> Option<&'a str>) -> Result<ColumnarValue> {
    let rows = arguments.rows_to_compute();
    let mut writer = TextWriter::with_capacity(rows, rows * 16);
    for row in 0..rows {
        writer.push(part(row));
    }
    arguments.finish(writer.finish()?)
}

/// An INT for each row.
pub(super) fn numbers(arguments: &Arguments<'_>, f: impl Fn(usize) -> Option<i32>) -> Result<ColumnarValue> {
    let values: Int32Array = (0..arguments.rows_to_compute()).map(f).collect();
    arguments.finish(Arc::new(values))
}

/// A BOOLEAN for each row.
pub(super) fn flags(arguments: &Arguments<'_>, f: impl Fn(usize) -> Option<bool>) -> Result<ColumnarValue> {
    let values: BooleanArray = (0..arguments.rows_to_compute()).map(f).collect();
    arguments.finish(Arc::new(values))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bounded;

    #[test]
    fn a_column_grows_no_further_than_it_may_and_one_row_always_fits() {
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
