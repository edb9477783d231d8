//! Sorts rows that can be scanned repeatedly, in bounded memory. Each scan yields the next range of values.
//!
//! A pass starts at a value, whose rows need no sorting and are returned at once, however many there are. It buffers the
//! greater rows, and lowers its end whenever the buffer is full. The next pass starts at that end.

use arrow::array::{BooleanArray, RecordBatch, UInt64Array};
use arrow::compute::{concat_batches, filter_record_batch, take_record_batch};
use arrow_schema::SchemaRef;
use weir_types::Result;

use super::difference::encode;
use super::failed;

/// The state of one scan. Values are compared in their row encoding.
pub(super) struct SortedPass {
    column: usize,
    rows_max: usize,
    start: Vec<u8>,
    /// The first value that is left to later passes.
    end: Option<Vec<u8>>,
    buffer: Vec<RecordBatch>,
    rows_buffered: usize,
}

impl SortedPass {
    /// Creates the first pass.
    pub(super) fn new(column: usize, rows_max: usize) -> Self {
        Self { column, rows_max, start: Vec::new(), end: None, buffer: Vec::new(), rows_buffered: 0 }
    }

    /// Adds scanned rows, and returns those that can be written now.
    pub(super) fn push(&mut self, rows: &RecordBatch) -> Result<RecordBatch> {
        self.add_to_buffer(rows)?;
        if self.rows_buffered > self.rows_max {
            let sorted = self.take_sorted(rows.schema_ref())?;
            self.end = Some(encode(&sorted.slice(self.rows_max / 2, 1), &[self.column])?.row(0).data().to_vec());
            self.add_to_buffer(&sorted)?;
        }
        self.select(rows, |value| value == self.start)
    }

    /// Ends the scan. Returns its remaining rows, and the next pass if one is needed.
    pub(super) fn finish(&mut self, schema: &SchemaRef) -> Result<(RecordBatch, Option<Self>)> {
        let next = self.end.take().map(|start| Self { start, ..Self::new(self.column, self.rows_max) });
        Ok((self.take_sorted(schema)?, next))
    }

    fn add_to_buffer(&mut self, rows: &RecordBatch) -> Result<()> {
        let end = self.end.as_deref();
        let rows = self.select(rows, |value| value > self.start.as_slice() && end.is_none_or(|end| value < end))?;
        self.rows_buffered += rows.num_rows();
        self.buffer.push(rows);
        Ok(())
    }

    fn select(&self, rows: &RecordBatch, is_wanted: impl Fn(&[u8]) -> bool) -> Result<RecordBatch> {
        let values = encode(rows, &[self.column])?;
        let mask: BooleanArray = values.iter().map(|value| Some(is_wanted(value.data()))).collect();
        filter_record_batch(rows, &mask).map_err(failed)
    }

    fn take_sorted(&mut self, schema: &SchemaRef) -> Result<RecordBatch> {
        self.rows_buffered = 0;
        let rows = concat_batches(schema, &std::mem::take(&mut self.buffer)).map_err(failed)?;
        let values = encode(&rows, &[self.column])?;
        let mut order: Vec<u64> = (0..rows.num_rows() as u64).collect();
        order.sort_by_key(|row| values.row(*row as usize));
        take_record_batch(&rows, &UInt64Array::from(order)).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, AsArray, Int64Array};
    use arrow::datatypes::Int64Type;

    use super::*;

    #[test]
    fn small_passes_return_every_row_in_order_despite_ties_and_nulls() {
        let mut values: Vec<_> =
            (0..200_i64).map(|row| (row % 9 > 0).then_some((row * 37 % 101 - 50).min(20))).collect();
        let rows = RecordBatch::try_from_iter([("t", Arc::new(Int64Array::from(values.clone())) as ArrayRef)]).unwrap();
        let mut batches = Vec::new();
        let mut next = Some(SortedPass::new(0, 8));
        while let Some(mut pass) = next {
            for offset in (0..200).step_by(5) {
                batches.push(pass.push(&rows.slice(offset, 5)).unwrap());
                assert!(pass.rows_buffered <= 8);
            }
            let (rest, following) = pass.finish(rows.schema_ref()).unwrap();
            batches.push(rest);
            next = following;
        }
        values.sort_unstable();
        let sorted: Vec<_> = batches.iter().flat_map(|rows| rows.column(0).as_primitive::<Int64Type>()).collect();
        assert_eq!(sorted, values);
    }
}
