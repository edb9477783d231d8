//! Encodes and decodes columns as their Arrow buffers, depth first, each with a 64-bit length and padded to 8 bytes.
//!
//! Unlike Arrow IPC, this needs no FlatBuffers, so a worker can read it without an Arrow library.

use arrow::array::{Array, ArrayData, ArrayRef, AsArray, make_array};
use arrow::buffer::{BooleanBuffer, Buffer};
use arrow::datatypes::{DataType, Decimal128Type};
use weir_types::{Error, Result};

use crate::protocol::malformed;

const ALIGNMENT: usize = 8;

/// Appends a column to a frame.
pub(crate) fn encode(column: &dyn Array, frame: &mut Vec<u8>) -> Result<()> {
    match column.nulls() {
        Some(nulls) if nulls.null_count() > 0 => write_bits(nulls.inner(), frame),
        _ => write_buffer(&[], frame),
    }
    match column.data_type() {
        DataType::Null => {}
        DataType::Boolean => write_bits(column.as_boolean().values(), frame),
        DataType::Utf8 => {
            let strings = column.as_string::<i32>();
            let (start, length) = write_offsets(strings.value_offsets(), frame);
            write_buffer(&strings.value_data()[start..start + length], frame);
        }
        DataType::Binary => {
            let bytes = column.as_binary::<i32>();
            let (start, length) = write_offsets(bytes.value_offsets(), frame);
            write_buffer(&bytes.value_data()[start..start + length], frame);
        }
        DataType::List(_) => {
            let lists = column.as_list::<i32>();
            let (start, length) = write_offsets(lists.value_offsets(), frame);
            encode(lists.values().slice(start, length).as_ref(), frame)?;
        }
        DataType::Map(..) => {
            let maps = column.as_map();
            let (start, length) = write_offsets(maps.value_offsets(), frame);
            encode(&maps.entries().slice(start, length), frame)?;
        }
        DataType::Struct(_) => {
            for field in column.as_struct().columns() {
                encode(field.as_ref(), frame)?;
            }
        }
        other => {
            let data = column.to_data();
            let (Some(width), [values]) = (other.primitive_width(), data.buffers()) else {
                return Err(Error::internal(format!("a column of type {other} cannot be sent to a worker")));
            };
            write_buffer(&values.as_slice()[data.offset() * width..][..data.len() * width], frame);
        }
    }
    Ok(())
}

fn write_buffer(bytes: &[u8], frame: &mut Vec<u8>) {
    frame.reserve(bytes.len() + 2 * ALIGNMENT);
    frame.extend((bytes.len() as u64).to_le_bytes());
    frame.extend_from_slice(bytes);
    frame.resize(frame.len() + bytes.len().next_multiple_of(ALIGNMENT) - bytes.len(), 0);
}

fn write_bits(bits: &BooleanBuffer, frame: &mut Vec<u8>) {
    write_buffer(&bits.sliced().as_slice()[..bits.len().div_ceil(8)], frame);
}

/// Writes offsets so that they begin at zero, and returns the start and the length of the values that they cover.
fn write_offsets(offsets: &[i32], frame: &mut Vec<u8>) -> (usize, usize) {
    let first = offsets.first().copied().unwrap_or_default();
    let last = offsets.last().copied().unwrap_or_default();
    let rebased: Vec<[u8; 4]> = offsets.iter().map(|offset| (offset - first).to_le_bytes()).collect();
    write_buffer(rebased.as_flattened(), frame);
    (first as usize, (last - first) as usize)
}

/// Reads the columns of a response, and validates their sizes and values.
pub(crate) struct ColumnReader {
    rest: Buffer,
}

impl ColumnReader {
    pub(crate) fn new(body: Buffer) -> Self {
        Self { rest: body }
    }

    pub(crate) fn column(&mut self, data_type: &DataType, rows: usize) -> Result<ArrayRef> {
        let validity = self.buffer()?;
        if !validity.is_empty() && validity.len() < rows.div_ceil(8) {
            return Err(malformed("a validity bitmap is too short"));
        }
        let mut builder =
            ArrayData::builder(data_type.clone()).len(rows).null_bit_buffer((!validity.is_empty()).then_some(validity));
        match data_type {
            DataType::Utf8 | DataType::Binary => {
                builder = builder.add_buffer(self.offsets(rows)?.0).add_buffer(self.buffer()?)
            }
            DataType::List(child) | DataType::Map(child, _) => {
                let (offsets, values) = self.offsets(rows)?;
                builder = builder.add_buffer(offsets).add_child_data(self.column(child.data_type(), values)?.to_data());
            }
            DataType::Struct(fields) => {
                for field in fields {
                    builder = builder.add_child_data(self.column(field.data_type(), rows)?.to_data());
                }
            }
            other => {
                let bytes = other.primitive_width().map_or(rows.div_ceil(8), |width| width * rows);
                builder = builder.add_buffer(self.buffer_of(bytes)?);
            }
        }
        let column = make_array(builder.align_buffers(true).build().map_err(malformed)?);
        if let DataType::Decimal128(precision, _) = data_type {
            column.as_primitive::<Decimal128Type>().validate_decimal_precision(*precision).map_err(malformed)?;
        }
        Ok(column)
    }

    /// Returns a buffer of offsets, and the last one.
    fn offsets(&mut self, rows: usize) -> Result<(Buffer, usize)> {
        let offsets = self.buffer_of((rows + 1) * size_of::<i32>())?;
        let last = offsets.as_slice().last_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
        Ok((offsets, last as usize))
    }

    fn buffer_of(&mut self, bytes: usize) -> Result<Buffer> {
        let buffer = self.buffer()?;
        if buffer.len() == bytes { Ok(buffer) } else { Err(malformed("a column has the wrong number of values")) }
    }

    fn buffer(&mut self) -> Result<Buffer> {
        let truncated = || malformed("a buffer is truncated");
        let (length, rest) = self.rest.as_slice().split_first_chunk::<ALIGNMENT>().ok_or_else(truncated)?;
        let length = usize::try_from(u64::from_le_bytes(*length)).map_err(|_| truncated())?;
        let padded =
            length.checked_next_multiple_of(ALIGNMENT).filter(|padded| *padded <= rest.len()).ok_or_else(truncated)?;
        // A copy, because the memory accounting of operators would charge the whole body for each slice of it.
        let buffer = Buffer::from(&rest[..length]);
        self.rest = self.rest.slice(ALIGNMENT + padded);
        Ok(buffer)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{BooleanArray, Decimal128Array, ListArray, MapArray, StringArray, StructArray};
    use arrow::datatypes::Int64Type;

    use super::*;

    /// Returns a slice of nested columns, and its encoding.
    fn sample() -> (ArrayRef, Vec<u8>) {
        let strings = StringArray::from(vec![Some("a"), None, Some("üb")]);
        let lists = [Some(vec![Some(1)]), Some(vec![None, Some(2)]), None];
        let fields: Vec<(&str, ArrayRef)> = vec![
            (
                "map",
                Arc::new(MapArray::new_from_strings(["x", "y", "z"].into_iter(), &strings, &[0, 1, 1, 3]).unwrap()),
            ),
            ("string", Arc::new(strings)),
            ("boolean", Arc::new(BooleanArray::from(vec![Some(false), Some(true), None]))),
            ("decimal", Arc::new(Decimal128Array::from(vec![1, -2, 3]))),
            ("list", Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(lists))),
        ];
        let column = StructArray::try_from(fields).unwrap().slice(1, 2);
        let mut body = Vec::new();
        encode(&column, &mut body).unwrap();
        (Arc::new(column), body)
    }

    fn decode(body: &[u8], like: &ArrayRef) -> Result<ArrayRef> {
        ColumnReader::new(Buffer::from(body)).column(like.data_type(), like.len())
    }

    #[test]
    fn sliced_columns_survive_a_round_trip() {
        let (column, body) = sample();
        assert_eq!(decode(&body, &column).unwrap().to_data(), column.to_data());
    }

    #[test]
    fn damaged_responses_give_errors_or_valid_columns() {
        let (column, body) = sample();
        for position in 0..body.len() {
            assert!(decode(&body[..position], &column).is_err());
            for byte in [0, 1, 0x7f, 0xff] {
                let mut damaged = body.clone();
                damaged[position] = byte;
                if let Ok(decoded) = decode(&damaged, &column) {
                    decoded.to_data().validate_full().unwrap();
                }
            }
        }
    }
}
