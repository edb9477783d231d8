//! Resolves a table's columns against an Avro schema once, and uses the resulting plan to encode each row.

use std::collections::HashMap;

use arrow::array::{Array, AsArray};
use arrow::datatypes::{Decimal128Type, Float32Type, Float64Type};
use arrow_schema::{DataType, Fields};
pub(super) use weir_formats::avro::{push_bytes, push_long};
use weir_functions::time::per_second;
use weir_functions::types;

use super::super::DecodeError;
use super::super::cells::{integer, text};
use super::super::scalars::{integer_of, rescaled};
use super::json;
use super::schema::{Id, Kind, Logical, Schema, Type};

/// The plan for encoding a column as an Avro type.
pub(super) enum Put {
    Null,
    Boolean,
    /// An integer: the multiplier and divisor that convert its unit, and whether the result must fit an Avro int.
    Integer(i64, i64, bool),
    Float,
    Double,
    Text,
    /// Bytes of this fixed length, or length-prefixed if `None`.
    Bytes(Option<usize>),
    /// The unscaled value, in `size` bytes or length-prefixed. Its magnitude must be below `limit`.
    Decimal {
        size: Option<usize>,
        scale: i8,
        limit: u128,
    },
    Symbol(HashMap<String, i64>),
    /// A UUID string, encoded as 16 bytes.
    Uuid,
    /// The fields in order.
    Row(Vec<(String, FieldSource)>),
    List(Box<Put>),
    Map(Box<Put>),
    /// The index of the null branch, if there is one, and the branches that fit the column, with the closest match first.
    Union(Option<i64>, Vec<(i64, Put)>),
}

/// The source of a record field's value.
pub(super) enum FieldSource {
    Column(usize, Put),
    /// The encoded default of a field that has no column.
    Default(Vec<u8>),
}

impl Put {
    /// Builds the plan for encoding rows with these columns as records of `schema`.
    ///
    /// # Errors
    /// Names the column or field that does not fit.
    pub(super) fn rows(schema: &Schema, fields: &Fields) -> Result<Self, DecodeError> {
        Self::new(schema, schema.root, &DataType::Struct(fields.clone()))
    }

    pub(super) fn new(schema: &Schema, id: Id, of: &DataType) -> Result<Self, DecodeError> {
        let target = schema.of(id);
        let misfit = || {
            let column = types::name(of);
            DecodeError::of(format!("type {column} cannot be written as Avro type {}", target.kind.name()))
        };
        let size = if let Kind::Fixed(size) = &target.kind { Some(*size) } else { None };
        let is_text = matches!(of, DataType::Utf8 | DataType::Utf8View);
        Ok(match (&target.kind, of) {
            (Kind::Union(branches), _) => Self::union(schema, branches, of)?,
            (Kind::Null, _) => Self::Null,
            (Kind::Boolean, DataType::Boolean) => Self::Boolean,
            (Kind::Int | Kind::Long, _) => {
                let (times, per) = ratio(of, target.logical).ok_or_else(misfit)?;
                Self::Integer(times, per, matches!(target.kind, Kind::Int))
            }
            (Kind::Float, DataType::Float32) => Self::Float,
            (Kind::Double, DataType::Float32 | DataType::Float64) => Self::Double,
            (Kind::String, _) if is_text => Self::Text,
            (Kind::Bytes, _) if is_text && target.logical == Logical::Plain => Self::Text,
            (Kind::Fixed(_), _) if is_text && target.logical == Logical::Uuid => Self::Uuid,
            (Kind::Enum(symbols), _) if is_text => Self::Symbol(symbols.iter().cloned().zip(0..).collect()),
            (Kind::Bytes | Kind::Fixed(_), DataType::Binary) => Self::Bytes(size),
            (Kind::Bytes | Kind::Fixed(_), DataType::Decimal128(_, from)) => match target.logical {
                Logical::Decimal { precision, scale } if (i64::from(*from)..=i64::from(i8::MAX)).contains(&scale) => {
                    let limit = precision.and_then(|precision| 10_u128.checked_pow(precision)).unwrap_or(u128::MAX);
                    Self::Decimal { size, scale: scale as i8, limit }
                }
                _ => return Err(misfit()),
            },
            (Kind::Record(record), DataType::Struct(fields)) => {
                let field = |field: &super::schema::Field| {
                    let put = match fields.iter().position(|column| column.name() == &field.name) {
                        Some(place) => Self::new(schema, field.of, fields[place].data_type())
                            .map(|put| FieldSource::Column(place, put)),
                        None => match &field.default {
                            Some(default) => {
                                let mut bytes = Vec::new();
                                json::write_default(schema, field.of, default, &mut bytes)
                                    .map(|()| FieldSource::Default(bytes))
                            }
                            None => Err(DecodeError::of(
                                "the table has no such column, and the schema has no default for it",
                            )),
                        },
                    };
                    put.map(|put| (field.name.clone(), put)).map_err(|flaw| flaw.within(&field.name))
                };
                if let Some(lost) = fields.iter().find(|column| !record.iter().any(|of| &of.name == column.name())) {
                    return Err(DecodeError::of("the schema has no such field").within(lost.name()));
                }
                Self::Row(record.iter().map(field).collect::<Result<_, _>>()?)
            }
            (Kind::Array(inner), DataType::List(element)) => {
                Self::List(Box::new(Self::new(schema, *inner, element.data_type())?))
            }
            (Kind::Map(inner), DataType::Map(entries, _)) => match entries.data_type() {
                DataType::Struct(entry) if entry.len() == 2 && *entry[0].data_type() == DataType::Utf8 => {
                    Self::Map(Box::new(Self::new(schema, *inner, entry[1].data_type())?))
                }
                _ => return Err(misfit()),
            },
            _ => return Err(misfit()),
        })
    }

    fn union(schema: &Schema, branches: &[Id], of: &DataType) -> Result<Self, DecodeError> {
        let mut null = None;
        let mut fitting = Vec::new();
        let mut first_error = None;
        for (index, &branch) in (0..).zip(branches) {
            match Self::new(schema, branch, of) {
                Ok(Self::Null) => null = Some(index),
                Ok(put) => fitting.push((!put.is_exact(schema.of(branch), of), index, put)),
                Err(flaw) => first_error = first_error.or(Some(flaw)),
            }
        }
        if let Some(flaw) = first_error
            && fitting.is_empty()
        {
            return Err(flaw);
        }
        fitting.sort_by_key(|(is_inexact, ..)| *is_inexact);
        Ok(Self::Union(null, fitting.into_iter().map(|(_, index, put)| (index, put)).collect()))
    }

    /// Returns whether `target` preserves the column's type and, for times, its full precision.
    fn is_exact(&self, target: &Type, of: &DataType) -> bool {
        match self {
            Self::Integer(_, _, is_int) if of.is_integer() => {
                target.logical == Logical::Plain && *is_int == (*of != DataType::Int64)
            }
            Self::Integer(_, per, _) => target.logical != Logical::Plain && *per == 1,
            Self::Double => *of == DataType::Float64,
            Self::Text => matches!(target.kind, Kind::String),
            _ => true,
        }
    }

    /// Appends the encoding of the value at `row`.
    ///
    /// # Errors
    /// Fails if the schema cannot represent the value.
    pub(super) fn write(&self, array: &dyn Array, row: usize, out: &mut Vec<u8>) -> Result<(), DecodeError> {
        match self {
            Self::Union(null, _) if array.is_null(row) => push_long(null.ok_or_else(missing)?, out),
            Self::Union(_, branches) => return write_branch(branches, array, row, out),
            Self::Null if array.is_null(row) => {}
            Self::Null => return Err(only_null()),
            _ if array.is_null(row) => return Err(missing()),
            Self::Boolean => out.push(u8::from(array.as_boolean().value(row))),
            Self::Integer(times, per, is_int) => {
                let value = integer(array, row).and_then(|value| value.checked_mul(*times));
                let value = value.map(|value| value.div_euclid(*per));
                let fits = value.filter(|value| !is_int || i32::try_from(*value).is_ok());
                push_long(fits.ok_or_else(|| DecodeError::of("a value is out of range for the schema's type"))?, out);
            }
            Self::Float => out.extend_from_slice(&array.as_primitive::<Float32Type>().value(row).to_le_bytes()),
            Self::Double => {
                let value = match array.as_primitive_opt::<Float32Type>() {
                    Some(single) => single.value(row).into(),
                    None => array.as_primitive::<Float64Type>().value(row),
                };
                out.extend_from_slice(&value.to_le_bytes());
            }
            Self::Text => push_bytes(text(array, row).as_bytes(), out),
            Self::Uuid => out.extend_from_slice(&uuid(text(array, row))?),
            Self::Symbol(symbols) => {
                let text = text(array, row);
                let symbol = symbols.get(text);
                push_long(
                    *symbol.ok_or_else(|| DecodeError::of(format!("'{text}' is not a symbol of the schema's enum")))?,
                    out,
                );
            }
            Self::Bytes(size) => {
                let bytes = array.as_binary::<i32>().value(row);
                match size {
                    None => push_bytes(bytes, out),
                    Some(size) if *size == bytes.len() => out.extend_from_slice(bytes),
                    Some(size) => {
                        return Err(DecodeError::of(format!("the schema requires {size} bytes, not {}", bytes.len())));
                    }
                }
            }
            Self::Decimal { size, scale, limit } => push_decimal(unscaled(array, row, *scale, *limit)?, *size, out)?,
            Self::Row(fields) => {
                let rows = array.as_struct();
                for (name, field) in fields {
                    match field {
                        FieldSource::Column(column, put) => {
                            let put = put.write(rows.column(*column).as_ref(), row, out);
                            put.map_err(|flaw| flaw.within(name))?;
                        }
                        FieldSource::Default(default) => out.extend_from_slice(default),
                    }
                }
            }
            Self::List(put) => {
                let lists = array.as_list::<i32>();
                let offsets = lists.value_offsets();
                let start = offsets[row] as usize;
                let end = offsets[row + 1] as usize;
                push_count(end - start, out);
                (start..end).try_for_each(|place| put.write(lists.values().as_ref(), place, out))?;
                out.push(0);
            }
            Self::Map(put) => {
                let maps = array.as_map();
                let offsets = maps.value_offsets();
                let start = offsets[row] as usize;
                let end = offsets[row + 1] as usize;
                push_count(end - start, out);
                for place in start..end {
                    push_bytes(text(maps.keys().as_ref(), place).as_bytes(), out);
                    put.write(maps.values().as_ref(), place, out)?;
                }
                out.push(0);
            }
        }
        Ok(())
    }
}

/// Appends a value as the first branch of a union that can hold it.
fn write_branch(branches: &[(i64, Put)], array: &dyn Array, row: usize, out: &mut Vec<u8>) -> Result<(), DecodeError> {
    let start = out.len();
    let mut first_error = None;
    for (index, put) in branches {
        push_long(*index, out);
        let Err(flaw) = put.write(array, row, out) else { return Ok(()) };
        first_error = first_error.or(Some(flaw));
        out.truncate(start);
    }
    Err(first_error.unwrap_or_else(only_null))
}

fn uuid(text: &str) -> Result<[u8; 16], DecodeError> {
    let is_well_formed = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && !text.starts_with('+');
    let number = u128::from_str_radix(&text.replace('-', ""), 16).ok().filter(|_| is_well_formed);
    number.map(u128::to_be_bytes).ok_or_else(|| DecodeError::of(format!("'{text}' is not a UUID")))
}

fn only_null() -> DecodeError {
    DecodeError::of("the value is not NULL, but the schema allows only null")
}

fn missing() -> DecodeError {
    DecodeError::of("the value is NULL, which the schema does not allow")
}

/// Appends the element count of an array or map. Writes nothing for an empty one, which consists only of the
/// terminating zero.
pub(super) fn push_count(count: usize, out: &mut Vec<u8>) {
    if count > 0 {
        push_long(count as i64, out);
    }
}

/// Returns the unscaled value of a decimal at the schema's scale.
fn unscaled(array: &dyn Array, row: usize, scale: i8, limit: u128) -> Result<i128, DecodeError> {
    let DataType::Decimal128(_, from) = array.data_type() else { return Err(missing()) };
    let digits = rescaled(array.as_primitive::<Decimal128Type>().value(row), *from, scale);
    let digits = digits.filter(|digits| digits.unsigned_abs() < limit);
    digits.ok_or_else(|| DecodeError::of("a value has more digits than the precision of the schema's decimal"))
}

fn push_decimal(unscaled: i128, size: Option<usize>, out: &mut Vec<u8>) -> Result<(), DecodeError> {
    let bytes = unscaled.to_be_bytes();
    // Find the shortest two's-complement encoding.
    let shortest = (1..=16).find(|length| integer_of(&bytes[16 - length..]) == integer_of(&bytes)).unwrap_or(16);
    match size {
        None => push_bytes(&bytes[16 - shortest..], out),
        Some(size) if size >= shortest => {
            let sign = if bytes[0] >= 0x80 { 0xff } else { 0 };
            out.extend(std::iter::repeat_n(sign, size.saturating_sub(16)));
            out.extend_from_slice(&bytes[16 - size.min(16)..]);
        }
        Some(_) => return Err(DecodeError::of("a decimal value is too large for the schema's fixed size")),
    }
    Ok(())
}

/// Returns the multiplier and divisor that convert the column's unit to the schema's unit, or `None` if they are
/// incompatible.
fn ratio(of: &DataType, logical: Logical) -> Option<(i64, i64)> {
    let (times, per) = match (of, logical) {
        (DataType::Date32, Logical::Date | Logical::Plain) => (1, 1),
        (DataType::Time32(unit) | DataType::Time64(unit), Logical::Time(times)) => (times, per_second(*unit)),
        (DataType::Timestamp(unit, _), Logical::Timestamp(times)) => (times, per_second(*unit)),
        // Both Flink and Weir read a plain time as milliseconds, and a plain timestamp in the unit of its column.
        (DataType::Time32(unit) | DataType::Time64(unit), Logical::Plain) => (1000, per_second(*unit)),
        (DataType::Timestamp(..), Logical::Plain) => (1, 1),
        (of, _) if of.is_signed_integer() => (1, 1),
        _ => return None,
    };
    Some(if times >= per { (times / per, 1) } else { (1, per / times) })
}
