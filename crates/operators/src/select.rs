//! Selects rows from columns, with fast paths for strings.
//!
//! The functions delegate to Arrow's kernels of the same names, except for strings, which make up most of the copied
//! data. Short strings are copied in blocks ([`weir_types::copy`]). A filter that keeps most rows copies whole runs of
//! rows, or avoids the copy entirely.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions, StringArray, UInt32Array};
use arrow::buffer::{BooleanBuffer, Buffer, NullBuffer, OffsetBuffer};
use arrow::compute::{self, FilterBuilder, FilterPredicate};
use arrow::error::{ArrowError, Result};
use weir_types::copy::{BLOCK, append};

/// Returns the values at the indices `rows`. A null index yields a null.
pub(crate) fn take(column: &ArrayRef, rows: &UInt32Array) -> Result<ArrayRef> {
    let Some(texts) = short_texts(column).filter(|_| rows.null_count() == 0) else {
        return compute::take(column, rows, None);
    };
    let nulls = nulls_of(texts, |valid| compute::take(valid, rows, None))?;
    let bytes = texts.value_data();
    let offsets = texts.value_offsets();
    copied(rows.values().iter().map(|&row| text(bytes, offsets, row as usize)), nulls)
}

/// Returns the given rows of a batch.
pub fn take_rows(batch: &RecordBatch, rows: &UInt32Array) -> Result<RecordBatch> {
    with_columns(batch, rows.len(), |column| take(column, rows))
}

/// Picks values from two columns of the same type. Each pick is a column index and a row index.
pub(crate) fn interleave(columns: [&ArrayRef; 2], picks: &[(usize, usize)]) -> Result<ArrayRef> {
    let [Some(first), Some(second)] = columns.map(short_texts) else {
        return compute::interleave(&columns.map(AsRef::as_ref), picks);
    };
    let both = [first, second];
    let is_valid = |pick: usize| both[picks[pick].0].is_valid(picks[pick].1);
    let has_nulls = first.null_count() + second.null_count() > 0;
    let nulls = has_nulls.then(|| NullBuffer::new(BooleanBuffer::collect_bool(picks.len(), is_valid)));
    let both = both.map(|texts| (texts.value_data(), texts.value_offsets()));
    copied(picks.iter().map(|&(column, row)| text(both[column].0, both[column].1, row)), nulls)
}

/// A filter that is compiled from a mask without nulls.
pub(crate) struct Filter {
    predicate: FilterPredicate,
    /// The half-open ranges of selected rows. Present only if the batch has string columns and at least 80% of its rows
    /// pass.
    runs: Option<Vec<(usize, usize)>>,
}

impl Filter {
    /// Creates a filter that is optimised for the columns of `batch`.
    pub(crate) fn new(mask: &BooleanArray, batch: &RecordBatch) -> Self {
        let builder = FilterBuilder::new(mask);
        let predicate = if batch.num_columns() > 1 { builder.optimize() } else { builder }.build();
        let has_texts = batch.columns().iter().any(|column| column.as_string_opt::<i32>().is_some());
        let are_long = predicate.count() * 5 >= mask.len() * 4;
        Self { predicate, runs: (has_texts && are_long).then(|| mask.values().set_slices().collect()) }
    }

    /// Filters all columns of a batch.
    pub(crate) fn rows(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        with_columns(batch, self.predicate.count(), |column| match column.as_string_opt().zip(self.runs.as_ref()) {
            Some((texts, runs)) => self.texts(texts, runs),
            None => self.column(column),
        })
    }

    /// Filters one column of any type.
    pub(crate) fn column(&self, column: &dyn Array) -> Result<ArrayRef> {
        self.predicate.filter(column)
    }

    fn texts(&self, texts: &StringArray, runs: &[(usize, usize)]) -> Result<ArrayRef> {
        let from = texts.value_offsets();
        let mut offsets = Vec::with_capacity(self.predicate.count() + 1);
        let mut len = 0;
        offsets.push(0);
        for &(start, end) in runs {
            let left_out = from[start] - len;
            offsets.extend(from[start + 1..=end].iter().map(|offset| offset - left_out));
            len = from[end] - left_out;
        }
        let first = from[0] as usize;
        let len = len as usize;
        // Reuse the buffer if the dropped rows have no bytes in this column, as is common when several kinds of rows
        // share a table.
        let bytes = if first + len == from[texts.len()] as usize {
            texts.values().slice_with_length(first, len)
        } else {
            let mut bytes = Vec::with_capacity(len + BLOCK);
            for &(start, end) in runs {
                append(&mut bytes, &texts.value_data()[from[start] as usize..], (from[end] - from[start]) as usize);
            }
            bytes.into()
        };
        finish(offsets, bytes, nulls_of(texts, |valid| self.column(valid))?)
    }
}

fn with_columns(
    batch: &RecordBatch,
    rows: usize,
    column: impl Fn(&ArrayRef) -> Result<ArrayRef>,
) -> Result<RecordBatch> {
    let columns = batch.columns().iter().map(column).collect::<Result<_>>()?;
    RecordBatch::try_new_with_options(batch.schema(), columns, &RecordBatchOptions::new().with_row_count(Some(rows)))
}

/// Returns the column if it has strings that mostly fit in one block. Longer strings are left to Arrow, because the
/// copy here must revalidate UTF-8 and Arrow's does not.
fn short_texts(column: &ArrayRef) -> Option<&StringArray> {
    let texts = column.as_string_opt::<i32>()?;
    let bytes = texts.value_offsets()[texts.len()] - texts.value_offsets()[0];
    (bytes as usize <= texts.len() * BLOCK * 3 / 4).then_some(texts)
}

/// Returns the buffer from the start of a row's string onward, and the length of that string.
#[inline(always)]
fn text<'a>(bytes: &'a [u8], offsets: &[i32], row: usize) -> (&'a [u8], usize) {
    let end = offsets[row + 1] as usize;
    let start = offsets[row] as usize;
    (&bytes[start..], end - start)
}

/// Returns the null buffer of the selected rows, or `None` if none is null.
fn nulls_of(texts: &StringArray, select: impl Fn(&BooleanArray) -> Result<ArrayRef>) -> Result<Option<NullBuffer>> {
    let Some(nulls) = texts.nulls().filter(|nulls| nulls.null_count() > 0) else { return Ok(None) };
    let valid = select(&BooleanArray::new(nulls.inner().clone(), None))?;
    Ok(Some(NullBuffer::new(valid.as_boolean().values().clone())).filter(|nulls| nulls.null_count() > 0))
}

/// Builds a string column from the slices that [`text`] returns.
fn copied<'a>(
    texts: impl ExactSizeIterator<Item = (&'a [u8], usize)> + Clone,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef> {
    let mut offsets = Vec::with_capacity(texts.len() + 1);
    let mut len = 0;
    offsets.push(0);
    offsets.extend(texts.clone().map(|(_, own)| {
        len += own;
        len as i32
    }));
    i32::try_from(len).map_err(|_| ArrowError::OffsetOverflowError(len))?;
    let mut bytes = Vec::with_capacity(len + BLOCK);
    for (text, len) in texts {
        append(&mut bytes, text, len);
    }
    finish(offsets, bytes.into(), nulls)
}

fn finish(offsets: Vec<i32>, bytes: Buffer, nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    Ok(Arc::new(StringArray::try_new(OffsetBuffer::new(offsets.into()), bytes, nulls)?))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;

    /// Generates a sliced string column whose null slots may contain data.
    fn column() -> impl Strategy<Value = ArrayRef> {
        (vec(("[aé]{0,9}|[a-z]{0,45}", prop::bool::weighted(0.8)), 3..40), any::<bool>()).prop_map(
            |(rows, has_nulls)| {
                let (texts, valid): (Vec<String>, Vec<bool>) = rows.into_iter().unzip();
                let (offsets, bytes, _) = StringArray::from(texts).into_parts();
                let texts = StringArray::new(offsets, bytes, has_nulls.then(|| valid.into()));
                Arc::new(texts.slice(1, texts.len() - 2)) as ArrayRef
            },
        )
    }

    proptest! {
        #[test]
        fn string_take_matches_arrow(column in column(), rows in vec(prop::option::weighted(0.98, any::<Index>()), 0..50)) {
            let rows: UInt32Array = rows.iter().map(|row| row.map(|row| row.index(column.len()) as u32)).collect();
            prop_assert_eq!(&take(&column, &rows).unwrap(), &compute::take(&column, &rows, None).unwrap());
        }

        #[test]
        fn string_interleave_matches_arrow(first in column(), second in column(), picks in vec((0_usize..2, any::<Index>()), 0..50)) {
            let both = [&first, &second];
            let picks: Vec<_> = picks.iter().map(|(column, row)| (*column, row.index(both[*column].len()))).collect();
            prop_assert_eq!(&interleave(both, &picks).unwrap(), &compute::interleave(&[&first, &second], &picks).unwrap());
        }

        #[test]
        fn string_filter_matches_arrow(column in column(), passing in vec(prop::bool::weighted(0.9), 40)) {
            let mask = BooleanArray::from(passing).slice(1, column.len());
            let batch = RecordBatch::try_from_iter_with_nullable([("text", column, true)]).unwrap();
            prop_assert_eq!(Filter::new(&mask, &batch).rows(&batch).unwrap(), compute::filter_record_batch(&batch, &mask).unwrap());
        }
    }

    #[test]
    fn a_filter_that_leaves_out_no_bytes_copies_none() {
        let texts = StringArray::from(vec![Some("cut off"), Some("a"), None, Some("bc"), Some(""), Some("d")]);
        let batch = RecordBatch::try_from_iter([("text", Arc::new(texts.slice(1, 5)) as ArrayRef)]).unwrap();
        let rows = Filter::new(&vec![true, false, true, true, true].into(), &batch).rows(&batch).unwrap();
        let left = rows.column(0).as_string::<i32>();
        assert_eq!(left, &StringArray::from(vec!["a", "bc", "", "d"]));
        assert_eq!(left.value(0).as_ptr(), texts.value(1).as_ptr());
    }

    #[test]
    fn string_offset_overflow_is_detected_before_copying() {
        let column: ArrayRef =
            Arc::new(StringArray::from([vec!["x".repeat(1 << 20)], vec![String::new(); 1 << 16]].concat()));
        assert!(matches!(take(&column, &vec![0; 1 << 20].into()), Err(ArrowError::OffsetOverflowError(_))));
    }
}
