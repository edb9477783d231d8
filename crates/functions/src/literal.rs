//! Converts constants of any SQL type, including nested types, to and from their messages.
//!
//! A constant is handled as a one-row column, which avoids duplicating Arrow's knowledge of types here.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Decimal128Array, Float32Array, Float64Array, Int64Array,
    ListArray, MapArray, NullArray, StringArray, StructArray, make_array,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Float32Type, Float64Type, Int64Type};
use datafusion::common::ScalarValue;
use weir_stored::pb::expression::v1 as pb;
use weir_types::{Code, Error, Result};

use pb::value::Value as Kind;

/// Converts a constant to its message.
pub(crate) fn to_wire(value: &ScalarValue) -> Result<pb::Literal> {
    let array = value.to_array().map_err(|error| unsound(&error.to_string()))?;
    let value = value_at(array.as_ref(), 0)?;
    Ok(pb::Literal { r#type: Some(array.data_type().into()), value: Some(value) })
}

/// Converts a message to a constant.
pub(crate) fn from_wire(literal: pb::Literal) -> Result<ScalarValue> {
    let pb::Literal { r#type, value } = literal;
    let data_type = DataType::try_from(r#type.ok_or_else(|| unsound("a constant has no type"))?)?;
    let array = column(&data_type, vec![value.unwrap_or_default()])?;
    ScalarValue::try_from_array(&array, 0).map_err(|error| unsound(&error.to_string()))
}

fn unsound(what: &str) -> Error {
    Error::new(Code::Corrupt, "a constant does not match its type").with_detail(what.to_owned())
}

/// Returns the integer type in which values of `data_type` are stored, if any.
fn integer(data_type: &DataType) -> Option<DataType> {
    match data_type {
        DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::Int64 => Some(data_type.clone()),
        DataType::Date32 | DataType::Time32(_) | DataType::Interval(_) => Some(DataType::Int32),
        DataType::Time64(_) | DataType::Timestamp(..) | DataType::Duration(_) => Some(DataType::Int64),
        _ => None,
    }
}

/// Reinterprets an array as another type of the same width.
fn seen_as(array: &dyn Array, data_type: &DataType) -> Result<ArrayRef> {
    let data = array.to_data().into_builder().data_type(data_type.clone()).build();
    data.map(make_array).map_err(|error| unsound(&error.to_string()))
}

fn value_at(array: &dyn Array, row: usize) -> Result<pb::Value> {
    if array.is_null(row) || *array.data_type() == DataType::Null {
        return Ok(pb::Value::default());
    }
    let parts = |values: Vec<pb::Value>| Kind::Parts(pb::Values { values });
    let value = match array.data_type() {
        DataType::Boolean => Kind::Boolean(array.as_boolean().value(row)),
        DataType::Float32 => Kind::Float(array.as_primitive::<Float32Type>().value(row)),
        DataType::Float64 => Kind::Double(array.as_primitive::<Float64Type>().value(row)),
        DataType::Decimal128(..) => {
            Kind::Decimal(array.as_primitive::<Decimal128Type>().value(row).to_le_bytes().to_vec())
        }
        DataType::Utf8 => Kind::Text(array.as_string::<i32>().value(row).to_owned()),
        DataType::Binary => Kind::Binary(array.as_binary::<i32>().value(row).to_vec()),
        DataType::List(_) => parts(all(array.as_list::<i32>().value(row).as_ref())?),
        DataType::Map(..) => parts(all(&array.as_map().value(row))?),
        DataType::Struct(_) => {
            let fields = array.as_struct().columns().iter().map(|field| value_at(field.as_ref(), row));
            parts(fields.collect::<Result<_>>()?)
        }
        other => {
            let integer = integer(other)
                .ok_or_else(|| Error::internal(format!("a constant of type {other} cannot be written")))?;
            let wide = cast(&seen_as(array.slice(row, 1).as_ref(), &integer)?, &DataType::Int64);
            let wide = wide.map_err(|error| unsound(&error.to_string()))?;
            Kind::Integer(wide.as_primitive::<Int64Type>().value(0))
        }
    };
    Ok(pb::Value { value: Some(value) })
}

fn all(array: &dyn Array) -> Result<Vec<pb::Value>> {
    (0..array.len()).map(|row| value_at(array, row)).collect()
}

/// Extracts values of one kind from their messages, with `None` for NULL.
macro_rules! taken {
    ($values:expr, $kind:ident) => {
        $values
            .into_iter()
            .map(|value| match value.value {
                None => Ok(None),
                Some(Kind::$kind(value)) => Ok(Some(value)),
                Some(_) => Err(unsound(concat!("it is not of kind ", stringify!($kind)))),
            })
            .collect::<Result<Vec<_>>>()?
    };
}

/// Builds a column from value messages.
fn column(data_type: &DataType, values: Vec<pb::Value>) -> Result<ArrayRef> {
    let failed = |error: arrow::error::ArrowError| unsound(&error.to_string());
    Ok(match data_type {
        DataType::Null => Arc::new(NullArray::new(values.len())),
        DataType::Boolean => Arc::new(BooleanArray::from(taken!(values, Boolean))),
        DataType::Float32 => Arc::new(Float32Array::from(taken!(values, Float))),
        DataType::Float64 => Arc::new(Float64Array::from(taken!(values, Double))),
        DataType::Utf8 => Arc::new(StringArray::from(taken!(values, Text))),
        DataType::Binary => {
            let values = taken!(values, Binary);
            Arc::new(values.iter().map(|value| value.as_deref()).collect::<BinaryArray>())
        }
        DataType::Decimal128(precision, scale) => {
            let digits = taken!(values, Decimal).into_iter().map(|digits| {
                let digits = digits.map(|digits| <[u8; 16]>::try_from(digits.as_slice()).map(i128::from_le_bytes));
                digits.transpose().map_err(|_| unsound("a DECIMAL must have 16 bytes"))
            });
            let digits = Decimal128Array::from(digits.collect::<Result<Vec<_>>>()?);
            Arc::new(digits.with_precision_and_scale(*precision, *scale).map_err(failed)?)
        }
        DataType::List(element) => {
            let (elements, lengths, nulls) = gathered(taken!(values, Parts));
            let elements = column(element.data_type(), elements)?;
            Arc::new(ListArray::try_new(Arc::clone(element), lengths, elements, nulls).map_err(failed)?)
        }
        DataType::Map(entries, sorted) => {
            let (rows, lengths, nulls) = gathered(taken!(values, Parts));
            let rows = column(entries.data_type(), rows)?;
            let map = MapArray::try_new(Arc::clone(entries), lengths, rows.as_struct().clone(), nulls, *sorted);
            Arc::new(map.map_err(failed)?)
        }
        DataType::Struct(fields) => {
            let rows = taken!(values, Parts);
            let length = rows.len();
            let nulls = NullBuffer::from_iter(rows.iter().map(Option::is_some));
            let mut columns = vec![Vec::with_capacity(length); fields.len()];
            for row in rows {
                let row = row.map_or_else(|| vec![pb::Value::default(); fields.len()], |row| row.values);
                if row.len() != fields.len() {
                    return Err(unsound("a ROW has the wrong number of fields"));
                }
                columns.iter_mut().zip(row).for_each(|(column, value)| column.push(value));
            }
            let columns = fields.iter().zip(columns).map(|(field, values)| column(field.data_type(), values));
            let columns = columns.collect::<Result<Vec<_>>>()?;
            let nulls = (nulls.null_count() > 0).then_some(nulls);
            Arc::new(StructArray::try_new_with_length(fields.clone(), columns, nulls, length).map_err(failed)?)
        }
        other => {
            let integer = integer(other).ok_or_else(|| unsound("constants of this type are not supported"))?;
            let wide = Int64Array::from(taken!(values, Integer));
            let narrow = cast(&wide, &integer).map_err(failed)?;
            if narrow.null_count() > wide.null_count() {
                return Err(unsound("a number is out of range"));
            }
            seen_as(narrow.as_ref(), other)?
        }
    })
}

/// Flattens lists into their concatenated elements, their offsets and their null buffer.
fn gathered(values: Vec<Option<pb::Values>>) -> (Vec<pb::Value>, OffsetBuffer<i32>, Option<NullBuffer>) {
    let nulls = NullBuffer::from_iter(values.iter().map(Option::is_some));
    let values: Vec<Vec<pb::Value>> = values.into_iter().map(|value| value.unwrap_or_default().values).collect();
    let lengths = OffsetBuffer::from_lengths(values.iter().map(Vec::len));
    (values.into_iter().flatten().collect(), lengths, (nulls.null_count() > 0).then_some(nulls))
}
