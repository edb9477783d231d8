//! Casts ROW, ARRAY and MAP values, either element by element or to strings such as `(1, a)`, `[1, 2]` and `{k=v}`.
//! Also enforces the declared lengths of nested strings.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, MapArray, StructArray, new_null_array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::concat;
use arrow::datatypes::DataType;
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::{cast, fitted, written};
use crate::definition::Arguments;
use crate::scalar::nested::fields_of;
use crate::scalar::temporal::{column, constant_text};
use crate::types;

/// Casts a nested value to a type of the same kind by casting its fields or elements.
pub(super) fn by_parts(value: &ArrayRef, target: &DataType) -> Result<ArrayRef> {
    Ok(match (value.data_type(), target) {
        (DataType::Struct(_), DataType::Struct(fields)) => {
            let row = value.as_struct();
            let columns = fields_of(row)?
                .iter()
                .zip(fields)
                .map(|(column, field)| cast(column, field.data_type(), false))
                .collect::<Result<Vec<_>>>()?;
            Arc::new(StructArray::try_new(fields.clone(), columns, row.nulls().cloned())?)
        }
        (DataType::List(_), DataType::List(element)) => {
            let list = value.as_list::<i32>();
            let (offsets, values) = covered(list.offsets(), list.values());
            let values = cast(&values, element.data_type(), false)?;
            Arc::new(ListArray::try_new(Arc::clone(element), offsets, values, list.nulls().cloned())?)
        }
        (DataType::Map(..), DataType::Map(field, sorted)) => {
            let map = value.as_map();
            let entries: ArrayRef = Arc::new(map.entries().clone());
            let (offsets, entries) = covered(map.offsets(), &entries);
            let entries = cast(&entries, field.data_type(), false)?.as_struct().clone();
            Arc::new(MapArray::try_new(Arc::clone(field), offsets, entries, map.nulls().cloned(), *sorted)?)
        }
        (from, _) => return exec_err!("{} cannot be cast to {}", types::name(from), types::name(target)),
    })
}

/// Implements TRY_CAST for nested values. If any part of a value cannot be cast, the whole value becomes NULL.
pub(super) fn attempt(value: &ArrayRef, target: &DataType) -> Result<ArrayRef> {
    if let Ok(all) = by_parts(value, target) {
        return Ok(all);
    }
    let row = |row| by_parts(&value.slice(row, 1), target).unwrap_or_else(|_| new_null_array(target, 1));
    let rows: Vec<ArrayRef> = (0..value.len()).map(row).collect();
    let rows: Vec<&dyn Array> = rows.iter().map(AsRef::as_ref).collect();
    Ok(concat(&rows)?)
}

/// Truncates and pads the nested strings and binary values to the lengths in the second argument.
pub(super) fn fit(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let value = column(arguments, 0)?;
    let lengths = constant_text(arguments, 1)?;
    let read = |length: &str| {
        let (kind, length) = length.split_at_checked(1)?;
        Some((length.parse::<usize>().ok()?, kind == "c"))
    };
    arguments.finish(fit_within(&value, &mut lengths.split(',').map(read), &mut 0)?)
}

/// Applies one of `lengths` to each nested string or binary column, in depth-first order.
fn fit_within(
    value: &ArrayRef,
    lengths: &mut dyn Iterator<Item = Option<(usize, bool)>>,
    padded_bytes: &mut usize,
) -> Result<ArrayRef> {
    Ok(match value.data_type() {
        DataType::Utf8 | DataType::Binary => match lengths.next().flatten() {
            Some((length, padded)) => fitted(value, length, padded, padded_bytes)?,
            None => Arc::clone(value),
        },
        DataType::Struct(fields) => {
            let row = value.as_struct();
            let mut columns = Vec::with_capacity(fields.len());
            for column in row.columns() {
                columns.push(fit_within(column, lengths, padded_bytes)?);
            }
            Arc::new(StructArray::try_new(fields.clone(), columns, row.nulls().cloned())?)
        }
        DataType::List(element) => {
            let list = value.as_list::<i32>();
            let (offsets, values) = referenced(list.offsets(), list.values().as_ref());
            let values = fit_within(&values, lengths, padded_bytes)?;
            Arc::new(ListArray::try_new(Arc::clone(element), offsets, values, list.nulls().cloned())?)
        }
        DataType::Map(field, sorted) => {
            let map = value.as_map();
            let (offsets, entries) = referenced(map.offsets(), map.entries());
            let entries = fit_within(&entries, lengths, padded_bytes)?.as_struct().clone();
            let nulls = map.nulls().cloned();
            Arc::new(MapArray::try_new(Arc::clone(field), offsets, entries, nulls, *sorted)?)
        }
        _ => Arc::clone(value),
    })
}

/// Returns the offsets and elements of a possibly sliced column, without the elements of rows outside the slice.
fn referenced(offsets: &OffsetBuffer<i32>, elements: &dyn Array) -> (OffsetBuffer<i32>, ArrayRef) {
    (OffsetBuffer::from_lengths(offsets.lengths()), elements.slice(offsets[0] as usize, offsets.lengths().sum()))
}

pub(super) fn to_text(value: &ArrayRef) -> Result<ArrayRef> {
    let texts = |part: &ArrayRef| cast(part, &DataType::Utf8, false);
    Ok(match value.data_type() {
        DataType::Struct(_) => {
            let fields = fields_of(value.as_struct())?.iter().map(texts).collect::<Result<Vec<_>>>()?;
            written(value, |row, out| {
                enclose(out, ['(', ')'], 0..fields.len(), |field, out| out.push_str(text(&fields[field], row)));
            })
        }
        DataType::List(_) => {
            let list = value.as_list::<i32>();
            let (offsets, values) = covered(list.offsets(), list.values());
            let values = texts(&values)?;
            written(value, |row, out| {
                enclose(out, ['[', ']'], places(&offsets, row), |place, out| out.push_str(text(&values, place)));
            })
        }
        DataType::Map(..) => {
            let map = value.as_map();
            let keys = texts(map.keys())?;
            let values = texts(map.values())?;
            written(value, |row, out| {
                enclose(out, ['{', '}'], places(map.offsets(), row), |place, out| {
                    out.push_str(text(&keys, place));
                    out.push('=');
                    out.push_str(text(&values, place));
                });
            })
        }
        from => return exec_err!("{} cannot be cast to STRING", types::name(from)),
    })
}

/// Returns rebased offsets and only the child values that they refer to, so that values outside a sliced array cannot
/// fail a cast.
fn covered(offsets: &OffsetBuffer<i32>, values: &ArrayRef) -> (OffsetBuffer<i32>, ArrayRef) {
    let first = offsets.first() as usize;
    let offsets = OffsetBuffer::from_lengths(offsets.lengths());
    let length = offsets.last() as usize;
    (offsets, values.slice(first, length))
}

fn places(offsets: &OffsetBuffer<i32>, row: usize) -> std::ops::Range<usize> {
    offsets[row] as usize..offsets[row + 1] as usize
}

fn text(texts: &ArrayRef, row: usize) -> &str {
    if texts.is_valid(row) { texts.as_string::<i32>().value(row) } else { "NULL" }
}

/// Writes comma-separated parts between brackets.
fn enclose(
    out: &mut String,
    [open, close]: [char; 2],
    parts: std::ops::Range<usize>,
    write: impl Fn(usize, &mut String),
) {
    out.push(open);
    for part in parts.clone() {
        if part > parts.start {
            out.push_str(", ");
        }
        write(part, out);
    }
    out.push(close);
}

#[cfg(test)]
mod tests {
    use arrow::array::{ListBuilder, StringBuilder};
    use arrow::datatypes::Field;

    use super::*;

    #[test]
    fn values_outside_the_slice_do_not_fail_a_cast() {
        let mut lists = ListBuilder::new(StringBuilder::new());
        for text in ["x", "1", "y"] {
            lists.append_value([Some(text)]);
        }
        let one: ArrayRef = Arc::new(lists.finish().slice(1, 1));
        let numbers = DataType::List(Field::new("element", DataType::Int32, true).into());
        assert_eq!(text(&to_text(&by_parts(&one, &numbers).unwrap()).unwrap(), 0), "[1]");
    }
}
