//! The memory that Arrow arrays keep alive.
//!
//! Arrow's `get_array_memory_size` adds up the capacity of every buffer. All uncompressed columns of a batch that was read from a
//! file are slices of one allocation, which it therefore counts once per buffer. [`Footprint`] counts each allocation once.

use arrow::array::{Array, ArrayData, RecordBatch};
use arrow::buffer::Buffer;
use hashbrown::HashSet;

/// The total size of the distinct allocations of the arrays that were added. A slice counts with its whole allocation.
#[derive(Debug, Default)]
pub struct Footprint {
    addresses: HashSet<usize>,
    bytes: usize,
}

impl Footprint {
    /// Adds the columns of a batch.
    pub fn add_batch(&mut self, batch: &RecordBatch) {
        batch.columns().iter().for_each(|column| self.add_array(column));
    }

    /// Adds an array with its children.
    pub fn add_array(&mut self, array: &dyn Array) {
        self.add_data(&array.to_data());
    }

    /// Returns the total size in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn add_data(&mut self, data: &ArrayData) {
        data.buffers().iter().for_each(|buffer| self.add_buffer(buffer));
        if let Some(nulls) = data.nulls() {
            self.add_buffer(nulls.buffer());
        }
        data.child_data().iter().for_each(|child| self.add_data(child));
    }

    fn add_buffer(&mut self, buffer: &Buffer) {
        if self.addresses.insert(buffer.data_ptr().addr().get()) {
            self.bytes += buffer.capacity();
        }
    }
}

/// Returns the total memory that these batches keep alive, in bytes.
pub fn batch_bytes<'a>(batches: impl IntoIterator<Item = &'a RecordBatch>) -> usize {
    let mut footprint = Footprint::default();
    batches.into_iter().for_each(|batch| footprint.add_batch(batch));
    footprint.bytes()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, StructArray};
    use arrow::buffer::NullBuffer;
    use arrow::datatypes::{DataType, Field};

    use super::*;

    #[test]
    fn an_allocation_counts_once_however_many_columns_and_batches_share_it() {
        let shared = Int64Array::from(vec![7; 1000]);
        let column = |start| Arc::new(shared.slice(start, 10)) as ArrayRef;
        let batch = RecordBatch::try_from_iter([("a", column(0)), ("b", column(500))]).unwrap();
        assert_eq!(batch_bytes([&batch]), 8000);
        assert_eq!(batch_bytes([&batch, &batch.slice(3, 1)]), 8000);
    }

    #[test]
    fn children_and_validity_bitmaps_are_counted() {
        let nulls = NullBuffer::new_null(1000);
        let nulls_bytes = nulls.buffer().capacity();
        let fields = vec![Field::new("a", DataType::Int64, false)].into();
        let rows = StructArray::new(fields, vec![Arc::new(Int64Array::from(vec![7; 1000]))], Some(nulls));
        let mut footprint = Footprint::default();
        footprint.add_array(&rows);
        assert_eq!(footprint.bytes(), 8000 + nulls_bytes);
    }
}
