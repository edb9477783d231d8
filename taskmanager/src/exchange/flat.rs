//! A compact encoding for small batches without nested columns. The metadata of an Arrow IPC message takes more time
//! and space than a few rows do.
//!
//! ```text
//! batch  = row count (u32), column...
//! column = 0, values | 1, validity bitmap, values
//! values = bitmap | fixed-width values | row count + 1 offsets (i32, from 0), bytes
//! ```
//!
//! Numbers are little-endian. Fixed-width values and offsets are padded to start at a multiple of their width, so the
//! decoded arrays share memory with the message. The decoder does not trust the sender.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, GenericByteArray, PrimitiveArray, RecordBatch, RecordBatchOptions,
    downcast_primitive, downcast_primitive_array,
};
use arrow::buffer::{BooleanBuffer, Buffer, NullBuffer, OffsetBuffer, ScalarBuffer};
use arrow::datatypes::{
    ArrowNativeType, ArrowPrimitiveType, BinaryType, ByteArrayType, DataType, SchemaRef, ToByteSlice, Utf8Type,
};
use weir_dataflow::element::Batch;

/// The largest batch in this encoding. An IPC message avoids copying the values, which matters for larger ones.
const BYTES_MAX: usize = 16 << 10;
/// The maximum row count. It also distinguishes a flat batch from an IPC message, which starts with `u32::MAX`.
const ROWS_MAX: usize = 1 << 16;
/// The capacity that is reserved for the flag and the padding of a column.
const COLUMN_OVERHEAD: usize = 24;

/// Encodes the rows of a batch. Returns `None` if the batch is too large or has a column of an unsupported type.
pub(super) fn encode(batch: &Batch) -> Option<Vec<u8>> {
    let bytes = batch.bytes();
    if bytes > BYTES_MAX || batch.len() > ROWS_MAX {
        return None;
    }
    let mut out = Vec::with_capacity(bytes + COLUMN_OVERHEAD * batch.rows.num_columns());
    out.extend(u32::try_from(batch.len()).ok()?.to_le_bytes());
    for column in batch.rows.columns() {
        let column = column.as_ref();
        let nulls = column.nulls().filter(|nulls| nulls.null_count() > 0);
        out.push(u8::from(nulls.is_some()));
        if let Some(nulls) = nulls {
            write_bits(&mut out, nulls.inner());
        }
        downcast_primitive_array!(
            column => write_values(&mut out, column.values()),
            DataType::Boolean => write_bits(&mut out, column.as_boolean().values()),
            DataType::Utf8 => write_strings(&mut out, column.as_string::<i32>()),
            DataType::Binary => write_strings(&mut out, column.as_binary::<i32>()),
            _ => return None,
        );
    }
    Some(out)
}

fn write_bits(out: &mut Vec<u8>, bits: &BooleanBuffer) {
    out.extend_from_slice(&bits.sliced().as_slice()[..bits.len().div_ceil(8)]);
}

fn write_values<T: ArrowNativeType>(out: &mut Vec<u8>, values: &[T]) {
    out.resize(out.len().next_multiple_of(size_of::<T>()), 0);
    out.extend_from_slice(values.to_byte_slice());
}

fn write_strings<T: ByteArrayType<Offset = i32>>(out: &mut Vec<u8>, strings: &GenericByteArray<T>) {
    let offsets = strings.value_offsets();
    let start = offsets[0];
    out.resize(out.len().next_multiple_of(size_of::<i32>()), 0);
    out.extend(offsets.iter().flat_map(|offset| (offset - start).to_le_bytes()));
    out.extend_from_slice(&strings.value_data()[start as usize..offsets[strings.len()] as usize]);
}

/// Returns the row count of a flat batch, or `None` if the message has another encoding.
pub(super) fn row_count(message: &[u8]) -> Option<usize> {
    let rows = u32::from_le_bytes(*message.first_chunk()?) as usize;
    (rows <= ROWS_MAX).then_some(rows)
}

/// Decodes a batch. Returns `None` unless the message is a valid batch of this schema.
pub(super) fn decode(message: &Buffer, schema: &SchemaRef) -> Option<RecordBatch> {
    let rows = row_count(message.as_slice())?;
    let mut reader = ColumnReader { message, position: size_of::<u32>(), rows };
    let columns = schema.fields().iter().map(|field| reader.column(field.data_type())).collect::<Option<Vec<_>>>()?;
    if reader.position != message.len() {
        return None;
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options).ok()
}

struct ColumnReader<'a> {
    message: &'a Buffer,
    position: usize,
    rows: usize,
}

impl ColumnReader<'_> {
    fn column(&mut self, data_type: &DataType) -> Option<ArrayRef> {
        let nulls = match self.bytes(1)?.as_slice() {
            [0] => None,
            [1] => Some(NullBuffer::new(self.bits()?)),
            _ => return None,
        };
        macro_rules! primitives {
            ($primitive:ty) => {
                self.primitives::<$primitive>(data_type, nulls)
            };
        }
        downcast_primitive! {
            data_type => (primitives),
            DataType::Boolean => Some(Arc::new(BooleanArray::new(self.bits()?, nulls)) as ArrayRef),
            DataType::Utf8 => self.strings::<Utf8Type>(nulls),
            DataType::Binary => self.strings::<BinaryType>(nulls),
            _ => None,
        }
    }

    fn primitives<T: ArrowPrimitiveType>(
        &mut self,
        data_type: &DataType,
        nulls: Option<NullBuffer>,
    ) -> Option<ArrayRef> {
        let array = PrimitiveArray::<T>::try_new(self.values(self.rows)?, nulls).ok()?;
        Some(Arc::new(array.with_data_type(data_type.clone())))
    }

    fn strings<T: ByteArrayType<Offset = i32>>(&mut self, nulls: Option<NullBuffer>) -> Option<ArrayRef> {
        let offsets = self.values::<i32>(self.rows + 1)?;
        if offsets[0] != 0 || !offsets.is_sorted() {
            return None;
        }
        let bytes = self.bytes(offsets[self.rows] as usize)?;
        Some(Arc::new(GenericByteArray::<T>::try_new(OffsetBuffer::new(offsets), bytes, nulls).ok()?))
    }

    fn values<T: ArrowNativeType>(&mut self, count: usize) -> Option<ScalarBuffer<T>> {
        self.position = self.position.next_multiple_of(size_of::<T>());
        let bytes = self.bytes(count * size_of::<T>())?;
        bytes.as_ptr().cast::<T>().is_aligned().then(|| ScalarBuffer::from(bytes))
    }

    fn bits(&mut self) -> Option<BooleanBuffer> {
        Some(BooleanBuffer::new(self.bytes(self.rows.div_ceil(8))?, 0, self.rows))
    }

    fn bytes(&mut self, length: usize) -> Option<Buffer> {
        let start = self.position;
        self.position = start.checked_add(length)?;
        (self.position <= self.message.len()).then(|| self.message.slice_with_length(start, length))
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{BinaryArray, Decimal128Array, Int8Array, NullArray, StringArray, TimestampMillisecondArray};

    use super::*;

    fn batch(columns: Vec<ArrayRef>) -> Batch {
        Batch::inserts(RecordBatch::try_from_iter(columns.into_iter().map(|column| ("c", column))).unwrap())
    }

    fn all_types() -> Batch {
        batch(vec![
            Arc::new(Int8Array::from(vec![1, 2, 3])),
            Arc::new(StringArray::from(vec![Some("ä"), None, Some("ccc")])),
            Arc::new(Decimal128Array::from(vec![1, 2, 3]).with_precision_and_scale(20, 2).unwrap()),
            Arc::new(BooleanArray::from(vec![Some(false), None, Some(true)])),
            Arc::new(TimestampMillisecondArray::from(vec![None, Some(2), Some(3)]).with_timezone("+00:00")),
            Arc::new(BinaryArray::from_iter_values(["x", "yy", ""])),
        ])
    }

    #[test]
    fn slices_of_all_supported_types_survive() {
        let whole = all_types();
        let no_columns = Batch::inserts(whole.rows.project(&[]).unwrap());
        for batch in [whole.slice(0, 1), whole.slice(1, 2), whole.slice(2, 1), whole, no_columns] {
            let message = Buffer::from_slice_ref(encode(&batch).unwrap());
            assert_eq!(decode(&message, &batch.rows.schema()), Some(batch.rows));
        }
    }

    #[test]
    fn large_batches_and_other_types_are_not_encoded() {
        assert_eq!(encode(&batch(vec![Arc::new(Int8Array::from(vec![1; BYTES_MAX + 1]))])), None);
        assert_eq!(encode(&batch(vec![Arc::new(NullArray::new(1))])), None);
    }

    #[test]
    fn a_damaged_message_is_rejected_or_yields_valid_arrays() {
        let schema = all_types().rows.schema();
        let bytes = encode(&all_types()).unwrap();
        let decoded = |bytes: &[u8]| decode(&Buffer::from_slice_ref(bytes), &schema);
        assert_eq!(decoded(&bytes.repeat(2)), None);
        for position in 0..bytes.len() {
            assert_eq!(decoded(&bytes[..position]), None);
            for value in [0x00, 0x01, 0x7f, 0xff] {
                let mut damaged = bytes.clone();
                damaged[position] = value;
                for column in decoded(&damaged).iter().flat_map(RecordBatch::columns) {
                    column.to_data().validate_full().unwrap();
                }
            }
        }
    }
}
