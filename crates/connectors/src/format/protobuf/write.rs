//! Encodes rows as Protobuf messages, using a plan that is built once and applied to every row.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{Decimal128Type, Float32Type, Float64Type};
use arrow_schema::{DataType, Fields};
use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};
use weir_formats::protobuf::{JsonType, WellKnown};
use weir_functions::time::per_second;
use weir_functions::types;

use super::super::cells::{integer, text};
use super::super::scalars::{fits_float, power};
use super::super::{DecodeError, times};
use super::editions;
use super::well_known::{encode_json, push_civil, push_decimal, push_integers};
use super::wire::{
    FIXED_32, FIXED_64, GROUP, GROUP_END, LENGTH, VARINT, prefix_length, push_tag, push_varint, wire_type, zigzag,
};

/// The rules by which columns fill fields.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    /// Whether a BOOLEAN column can stand for a message without fields.
    pub(super) has_presence_flags: bool,
}

/// The plan for encoding a row as a message.
pub(super) struct Message(Vec<Field>);

struct Field {
    number: u32,
    /// The index of the field's column.
    place: usize,
    name: String,
    put: Put,
    is_list: bool,
    is_packed: bool,
    /// The value is a message between a start and an end tag, instead of after its length.
    is_group: bool,
    /// The wire type of one value, if it is not a group.
    wire: u8,
    /// Parsers reject a message without this field.
    is_required: bool,
    /// Whether zero and empty values are omitted, because the field has implicit presence.
    omits_defaults: bool,
    /// The indexes of the later columns in the same `oneof`. This field is omitted if any of them is not NULL.
    excluded_by: Vec<usize>,
}

/// How an integer is encoded.
#[derive(Clone, Copy)]
enum IntegerEncoding {
    Varint,
    Zigzag,
    Fixed32,
    Fixed64,
}

enum Put {
    /// An integer within the range of the field's type.
    Integer(IntegerEncoding, RangeInclusive<i128>),
    Bool,
    Float,
    Double,
    Text,
    Bytes,
    Enum(EnumValues),
    Message(Message),
    /// A message without fields, which is written if its column is TRUE.
    Present,
    Map(Box<[Field; 2]>),
    Timestamp,
    /// A `google.type.Date` or a `google.type.TimeOfDay`.
    Civil,
    Decimal,
    /// The only field of a wrapper such as `google.protobuf.StringValue`.
    Wrapped(Box<Field>),
    Json(JsonType),
}

/// The values of an enum, which a column holds as names or as numbers.
struct EnumValues {
    numbers: HashMap<String, i32>,
    /// The default, which stands for NULL in lists and maps.
    first: i32,
    /// Parsers drop the numbers that the enum does not declare.
    is_closed: bool,
}

impl EnumValues {
    fn new(descriptor: &EnumDescriptor) -> Self {
        Self {
            numbers: descriptor.values().map(|value| (value.name().to_owned(), value.number())).collect(),
            first: descriptor.default_value().number(),
            is_closed: editions::is_closed(descriptor),
        }
    }

    fn number(&self, column: &dyn Array, row: usize) -> Result<i32, DecodeError> {
        let number = if column.data_type().is_numeric() {
            whole_number(column, row)?
        } else {
            let name = text(column, row);
            if let Some(number) = self.numbers.get(name) {
                return Ok(*number);
            }
            // A source reads the values that its schema does not know as their numbers.
            name.parse().map_err(|_| DecodeError::of(format!("the enum has no value '{name}'")))?
        };
        let is_allowed = |number: &i32| !self.is_closed || self.numbers.values().any(|declared| declared == number);
        i32::try_from(number)
            .ok()
            .filter(is_allowed)
            .ok_or_else(|| DecodeError::of(format!("the enum has no value {number}")))
    }
}

impl Message {
    /// Builds the encoding plan for rows with these columns.
    ///
    /// # Errors
    /// If a column has no field of a matching name and type, or a required field has no column.
    pub(super) fn new(message: &MessageDescriptor, columns: &Fields, rules: Rules) -> Result<Self, DecodeError> {
        let of = |name: &str| message.get_field_by_name(name);
        let group = |name: &str| of(name)?.containing_oneof().filter(|group| !group.is_synthetic());
        let mut fields = Vec::with_capacity(columns.len());
        for (place, column) in columns.iter().enumerate() {
            let name = column.name();
            let field = of(name).ok_or_else(|| {
                DecodeError::of(format!("message {} has no such field", message.full_name())).within(name)
            })?;
            let mut field = Field::new(&field, place, column.data_type(), rules).map_err(|flaw| flaw.within(name))?;
            if let Some(group) = group(name) {
                let others = columns.iter().enumerate().skip(place + 1);
                let others = others.filter(|(_, other)| group.fields().any(|field| field.name() == other.name()));
                field.excluded_by = others.map(|(place, _)| place).collect();
            }
            fields.push(field);
        }
        if let Some(missing) =
            message.fields().find(|field| field.is_required() && columns.find(field.name()).is_none())
        {
            return Err(DecodeError::of(format!("the required field {} has no column", missing.full_name())));
        }
        fields.sort_by_key(|field| field.number);
        Ok(Self(fields))
    }

    /// Appends the message of a row.
    ///
    /// # Errors
    /// If a value does not fit.
    pub(super) fn write(
        &self,
        columns: &[ArrayRef],
        row: usize,
        null: &str,
        out: &mut Vec<u8>,
    ) -> Result<(), DecodeError> {
        for field in &self.0 {
            let is_excluded = field.excluded_by.iter().any(|other| self.has_value(columns, *other, row));
            let column = columns[field.place].as_ref();
            if field.has_value(column, row) && !is_excluded {
                field.write(column, row, null, out).map_err(|flaw| flaw.within(&field.name))?;
            } else if field.is_required {
                return Err(DecodeError::of("the value is NULL, but the field is required").within(&field.name));
            }
        }
        Ok(())
    }

    fn has_value(&self, columns: &[ArrayRef], place: usize, row: usize) -> bool {
        let column = columns[place].as_ref();
        column.is_valid(row) && self.0.iter().any(|field| field.place == place && field.has_value(column, row))
    }
}

fn misfit(kind: &Kind, of: &DataType) -> DecodeError {
    DecodeError::of(format!("type {} cannot be written as Protobuf type {kind:?}", types::name(of)))
}

impl Field {
    fn new(field: &FieldDescriptor, place: usize, of: &DataType, rules: Rules) -> Result<Self, DecodeError> {
        let kind = field.kind();
        let put = match of {
            DataType::List(element) if field.is_list() => Put::new(&kind, element.data_type(), rules)?,
            DataType::Map(entries, _) if field.is_map() => {
                let (DataType::Struct(entry), Some(message)) = (entries.data_type(), kind.as_message()) else {
                    return Err(misfit(&kind, of));
                };
                let key = Self::new(&message.map_entry_key_field(), 0, entry[0].data_type(), rules)?;
                Put::Map(Box::new([key, Self::new(&message.map_entry_value_field(), 1, entry[1].data_type(), rules)?]))
            }
            _ if field.is_list() || field.is_map() => return Err(misfit(&kind, of)),
            _ => Put::new(&kind, of, rules)?,
        };
        Ok(Self {
            number: field.number(),
            place,
            name: field.name().to_owned(),
            put,
            is_list: field.is_list(),
            is_packed: field.is_packed(),
            is_group: field.is_group(),
            wire: wire_type(&kind),
            is_required: field.is_required(),
            omits_defaults: !editions::has_presence(field),
            excluded_by: Vec::new(),
        })
    }

    /// Returns whether a row sets the field. For a message without fields, FALSE means the same as NULL.
    fn has_value(&self, column: &dyn Array, row: usize) -> bool {
        let is_flag = matches!(self.put, Put::Present) && !self.is_list;
        column.is_valid(row) && (!is_flag || column.as_boolean().value(row))
    }

    fn write(&self, column: &dyn Array, row: usize, null: &str, out: &mut Vec<u8>) -> Result<(), DecodeError> {
        if let Put::Map(entry) = &self.put {
            let maps = column.as_map();
            let offsets = maps.value_offsets();
            for place in offsets[row] as usize..offsets[row + 1] as usize {
                push_tag(self.number, LENGTH, out);
                let start = out.len();
                for (field, column) in entry.iter().zip([maps.keys(), maps.values()]) {
                    field.write_element(column.as_ref(), place, null, out)?;
                }
                prefix_length(start, out);
            }
            return Ok(());
        }
        if !self.is_list {
            let start = out.len();
            let value_start = self.write_element(column, row, null, out)?;
            if self.omits_defaults && out[value_start..].iter().all(|byte| *byte == 0) {
                out.truncate(start);
            }
            return Ok(());
        }
        let lists = column.as_list::<i32>();
        let offsets = lists.value_offsets();
        let places = offsets[row] as usize..offsets[row + 1] as usize;
        let elements = lists.values().as_ref();
        if !self.is_packed || places.is_empty() {
            return places.into_iter().try_for_each(|place| self.write_element(elements, place, null, out).map(drop));
        }
        push_tag(self.number, LENGTH, out);
        let start = out.len();
        for place in places {
            if elements.is_valid(place) {
                self.put.write(elements, place, null, out)?
            } else {
                self.put.write_null(self.wire, null, out)?
            }
        }
        prefix_length(start, out);
        Ok(())
    }

    /// Appends a tag and one value, with a substitute for NULL. Returns the position of the value in `out`.
    fn write_element(
        &self,
        elements: &dyn Array,
        place: usize,
        null: &str,
        out: &mut Vec<u8>,
    ) -> Result<usize, DecodeError> {
        push_tag(self.number, if self.is_group { GROUP } else { self.wire }, out);
        let start = out.len();
        if elements.is_valid(place) {
            self.put.write(elements, place, null, out)?;
        } else {
            self.put.write_null(self.wire, null, out)?;
        }
        if self.is_group {
            // A group has an end tag instead of a length prefix.
            let length_bytes = 1 + out[start..].iter().take_while(|byte| **byte >= 0x80).count();
            out.drain(start..start + length_bytes);
            push_tag(self.number, GROUP_END, out);
        }
        Ok(start)
    }
}

/// The encoding and range of a field that holds integers.
fn integer_type(kind: &Kind) -> Option<Put> {
    use IntegerEncoding::{Fixed32, Fixed64, Varint, Zigzag};
    let signed = |bits: u32| -(1 << (bits - 1))..=(1 << (bits - 1)) - 1;
    let unsigned = |bits: u32| 0..=(1 << bits) - 1;
    Some(match kind {
        Kind::Int32 => Put::Integer(Varint, signed(32)),
        Kind::Int64 => Put::Integer(Varint, signed(64)),
        Kind::Uint32 => Put::Integer(Varint, unsigned(32)),
        Kind::Uint64 => Put::Integer(Varint, unsigned(64)),
        Kind::Sint32 => Put::Integer(Zigzag, signed(32)),
        Kind::Sint64 => Put::Integer(Zigzag, signed(64)),
        Kind::Sfixed32 => Put::Integer(Fixed32, signed(32)),
        Kind::Sfixed64 => Put::Integer(Fixed64, signed(64)),
        Kind::Fixed32 => Put::Integer(Fixed32, unsigned(32)),
        Kind::Fixed64 => Put::Integer(Fixed64, unsigned(64)),
        _ => return None,
    })
}

/// The value of a column of integers or decimals.
fn whole_number(column: &dyn Array, row: usize) -> Result<i128, DecodeError> {
    let DataType::Decimal128(_, scale) = column.data_type() else {
        return integer(column, row).map(i128::from).ok_or_else(|| DecodeError::of("the value is not an integer"));
    };
    let decimals = column.as_primitive::<Decimal128Type>();
    if decimals.value(row) % power(*scale) != 0 {
        return Err(DecodeError::of(format!("{} is not an integer", decimals.value_as_string(row))));
    }
    Ok(decimals.value(row) / power(*scale))
}

fn double(column: &dyn Array, row: usize) -> f64 {
    match column.as_primitive_opt::<Float32Type>() {
        Some(floats) => floats.value(row).into(),
        None => column.as_primitive::<Float64Type>().value(row),
    }
}

fn push_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    push_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn push_timestamp(column: &dyn Array, row: usize, out: &mut Vec<u8>) -> Result<(), DecodeError> {
    let (DataType::Timestamp(unit, _), Some(value)) = (column.data_type(), integer(column, row)) else {
        return Err(DecodeError::of("the value is not a timestamp"));
    };
    let parts = per_second(*unit);
    let seconds = value.div_euclid(parts);
    if !times::SECONDS.contains(&seconds) {
        return Err(DecodeError::of("the timestamp is outside the years 1 to 9999"));
    }
    let nanos = value.rem_euclid(parts) * (1_000_000_000 / parts);
    let start = out.len();
    push_integers([(1, seconds), (2, nanos)].into_iter(), out);
    prefix_length(start, out);
    Ok(())
}

impl Put {
    fn new(kind: &Kind, of: &DataType, rules: Rules) -> Result<Self, DecodeError> {
        let is_text = matches!(of, DataType::Utf8 | DataType::Utf8View);
        let is_number = of.is_signed_integer() || matches!(of, DataType::Decimal128(..));
        if is_number && let Some(put) = integer_type(kind) {
            return Ok(put);
        }
        Ok(match (kind, of) {
            (Kind::Enum(descriptor), _) if is_text || is_number => Self::Enum(EnumValues::new(descriptor)),
            (Kind::Bool, DataType::Boolean) => Self::Bool,
            (Kind::Float, DataType::Float32 | DataType::Float64) => Self::Float,
            (Kind::Double, DataType::Float32 | DataType::Float64) => Self::Double,
            (Kind::String, _) if is_text => Self::Text,
            (Kind::Bytes, DataType::Binary) => Self::Bytes,
            (Kind::Message(message), DataType::Struct(fields)) => Self::Message(Message::new(message, fields, rules)?),
            (Kind::Message(message), DataType::Boolean) if rules.has_presence_flags && message.fields().len() == 0 => {
                Self::Present
            }
            (Kind::Message(message), _) => match (WellKnown::of(message), message.get_field(1)) {
                (Some(WellKnown::Timestamp), _) if matches!(of, DataType::Timestamp(..)) => Self::Timestamp,
                (Some(WellKnown::Date), _) if *of == DataType::Date32 => Self::Civil,
                (Some(WellKnown::TimeOfDay), _) if matches!(of, DataType::Time32(_) | DataType::Time64(_)) => {
                    Self::Civil
                }
                (Some(WellKnown::Decimal), _) if is_text || matches!(of, DataType::Decimal128(..)) => Self::Decimal,
                (Some(WellKnown::Json(json)), _) if is_text => Self::Json(json),
                (Some(WellKnown::Wrapper), Some(value)) => Self::Wrapped(Box::new(Field::new(&value, 0, of, rules)?)),
                _ => return Err(misfit(kind, of)),
            },
            _ => return Err(misfit(kind, of)),
        })
    }

    /// Appends a substitute for NULL where Protobuf requires a value.
    fn write_null(&self, wire: u8, null: &str, out: &mut Vec<u8>) -> Result<(), DecodeError> {
        if let Self::Message(message) = self
            && let Some(field) = message.0.iter().find(|field| field.is_required)
        {
            return Err(DecodeError::of(format!("an element is NULL, but its field {} is required", field.name)));
        }
        if matches!(self, Self::Civil | Self::Decimal) {
            return Err(DecodeError::of("an element is NULL, which Protobuf cannot represent for this type"));
        }
        if let Self::Enum(values) = self {
            push_varint(i64::from(values.first) as u64, out);
            return Ok(());
        }
        match wire {
            FIXED_32 => out.extend_from_slice(&[0; 4]),
            FIXED_64 => out.extend_from_slice(&[0; 8]),
            LENGTH if matches!(self, Self::Text) => push_bytes(null.as_bytes(), out),
            // Field 1 of a `google.protobuf.Value` is its `null_value`.
            LENGTH if matches!(self, Self::Json(JsonType::Value)) => push_bytes(&[1 << 3 | VARINT, 0], out),
            _ => out.push(0),
        }
        Ok(())
    }

    fn write(&self, column: &dyn Array, row: usize, null: &str, out: &mut Vec<u8>) -> Result<(), DecodeError> {
        match self {
            Self::Integer(encoding, range) => {
                let value = whole_number(column, row)?;
                if !range.contains(&value) {
                    let reason = format!("{value} is out of the field's range, {} to {}", range.start(), range.end());
                    return Err(DecodeError::of(reason));
                }
                match encoding {
                    IntegerEncoding::Varint => push_varint(value as u64, out),
                    IntegerEncoding::Zigzag => push_varint(zigzag(value as i64), out),
                    IntegerEncoding::Fixed32 => out.extend_from_slice(&(value as u32).to_le_bytes()),
                    IntegerEncoding::Fixed64 => out.extend_from_slice(&(value as u64).to_le_bytes()),
                }
            }
            Self::Bool => out.push(u8::from(column.as_boolean().value(row))),
            Self::Float => match double(column, row) {
                value if fits_float(value) => out.extend_from_slice(&(value as f32).to_le_bytes()),
                value => return Err(DecodeError::of(format!("{value:e} is out of the range of a float"))),
            },
            Self::Double => out.extend_from_slice(&double(column, row).to_le_bytes()),
            Self::Text => push_bytes(text(column, row).as_bytes(), out),
            Self::Bytes => push_bytes(column.as_binary::<i32>().value(row), out),
            Self::Enum(values) => push_varint(i64::from(values.number(column, row)?) as u64, out),
            Self::Message(message) => {
                let start = out.len();
                message.write(column.as_struct().columns(), row, null, out)?;
                prefix_length(start, out);
            }
            Self::Present if column.as_boolean().value(row) => out.push(0),
            Self::Present => {
                return Err(DecodeError::of("an element is FALSE, which an empty message cannot represent"));
            }
            Self::Timestamp => push_timestamp(column, row, out)?,
            Self::Civil => push_civil(column, row, out)?,
            Self::Decimal => push_decimal(column, row, out)?,
            Self::Wrapped(field) => {
                let start = out.len();
                field.write(column, row, null, out)?;
                prefix_length(start, out);
            }
            Self::Json(json) => push_bytes(&encode_json(*json, text(column, row))?, out),
            Self::Map(_) => return Err(DecodeError::of("a map cannot be an element of a repeated field")),
        }
        Ok(())
    }
}
