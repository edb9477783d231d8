//! Decodes Protobuf messages into a table's columns, using a plan that is built once and applied to every record.
//!
//! Fields can occur in any order and more than once; see [`merge`].

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, Value};
use weir_formats::protobuf::{JsonType, WellKnown};
use weir_functions::time::per_second;
use weir_functions::types;

use super::super::columns::{Count, Values};
use super::super::rows::Misfits;
use super::super::scalars::power;
use super::super::{Column, DecodeError, times};
use super::versions::Versions;
use super::well_known::{decode_json, read_civil, read_decimal};
use super::wire::{GROUP, Input, LENGTH, VARINT, push_varint, unzigzag, wire_type, zigzag};
use super::{editions, merge};

/// The rules by which fields fill columns.
#[derive(Clone, Copy)]
pub(super) struct Matching<'a> {
    /// Whether every missing field gets its default value. Otherwise only fields with implicit presence and fields of NOT NULL
    /// columns do.
    pub(super) defaults: bool,
    /// Present if the message is a writer's, which may lack columns or name them differently.
    pub(super) versions: Option<&'a Versions>,
}

/// The plan for decoding the fields of a message into columns.
pub(super) struct Message {
    /// The fields that have a column, sorted by field number.
    fields: Vec<Field>,
    /// The number and [`oneof_bit`] of each field that has no column, but shares a `oneof` with a field that has one.
    unread_oneof_members: Vec<(u32, u64)>,
    /// The columns that have no field, and are NULL.
    absent: Vec<usize>,
    has_maps: bool,
    descriptor: MessageDescriptor,
}

struct Field {
    number: u32,
    /// The index of the field's column.
    place: usize,
    is_list: bool,
    /// The value is a message between a start and an end tag, instead of after its length.
    is_group: bool,
    /// The wire type of one value.
    wire: u8,
    oneof_bit: u64,
    of: Of,
    /// The encoded value to use if the field is missing, or `None` for NULL.
    default: Option<Vec<u8>>,
    /// The encoded value to use if the field is missing and its column is NOT NULL.
    last_default: Vec<u8>,
}

/// The type of a value, which determines how it is decoded.
enum Of {
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Bool,
    Float,
    Double,
    Text,
    Bytes,
    /// An enum whose values are decoded as their names.
    Symbol(Vec<(i32, String)>),
    Message(Message),
    /// A message without fields, which is TRUE in a BOOLEAN column. The value is the default, which is FALSE except in a map.
    Present(bool),
    /// The entry message of a map.
    Map(Message),
    /// A `google.protobuf.Timestamp` that fills a timestamp column.
    Timestamp,
    /// A `google.type.Date` or a `google.type.TimeOfDay`.
    Civil,
    Decimal,
    /// A wrapper such as `google.protobuf.StringValue`, whose only field fills the column.
    Wrapped(Message),
    Json(JsonType),
}

impl Message {
    /// Builds the decoding plan for a message.
    ///
    /// # Errors
    /// If a column needs a field, and has none of a matching name and type.
    pub(super) fn new(
        message: &MessageDescriptor,
        columns: &[Column],
        matching: Matching<'_>,
    ) -> Result<Self, DecodeError> {
        let mut fields = Vec::with_capacity(columns.len());
        let mut absent = Vec::new();
        for (place, column) in columns.iter().enumerate() {
            let name = column.name();
            match message.get_field_by_name(name).or_else(|| matching.versions?.renamed(message, name, columns)) {
                Some(field) => {
                    fields.push(Field::new(&field, place, column, matching).map_err(|flaw| flaw.within(name))?)
                }
                None if matching.versions.is_some() && column.is_nullable() => absent.push(place),
                None => {
                    let all: Vec<String> = message.fields().map(|field| field.name().to_owned()).take(30).collect();
                    let what = format!("message {} has no such field; it has {}", message.full_name(), all.join(", "));
                    return Err(DecodeError::of(what).within(name));
                }
            }
        }
        Ok(Self { absent, ..Self::of_fields(message, fields) })
    }

    /// Plans a map entry or a wrapper, whose fields 1 and 2 fill `columns` in order. These fields have their default when they
    /// are missing; `matching` applies to the messages within them.
    fn positional(
        message: &MessageDescriptor,
        columns: &[Column],
        matching: Matching<'_>,
    ) -> Result<Self, DecodeError> {
        let mut fields = Vec::with_capacity(columns.len());
        for (place, column) in columns.iter().enumerate() {
            let field = message.get_field(place as u32 + 1);
            let field = field.ok_or_else(|| misfit(&Kind::Message(message.clone()), column))?;
            let mut field = Field::new(&field, place, column, matching)?;
            if let Of::Present(default) = &mut field.of {
                *default = true;
            }
            fields.push(Field { default: Some(field.last_default.clone()), ..field });
        }
        Ok(Self::of_fields(message, fields))
    }

    fn of_fields(message: &MessageDescriptor, mut fields: Vec<Field>) -> Self {
        fields.sort_by_key(|field| field.number);
        let read_oneofs = fields.iter().fold(0, |bits, field| bits | field.oneof_bit);
        let unread_oneof_members = message
            .fields()
            .map(|field| (field.number(), oneof_bit(&field)))
            .filter(|(number, bit)| bit & read_oneofs != 0 && fields.iter().all(|field| field.number != *number))
            .collect();
        let has_maps = fields.iter().any(|field| matches!(field.of, Of::Map(_)));
        Self { fields, unread_oneof_members, absent: Vec::new(), has_maps, descriptor: message.clone() }
    }

    /// Reads a message into columns that have `at` values each.
    pub(super) fn read(
        &self,
        message: &[u8],
        columns: &mut [Column],
        at: usize,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        let needs_merge = self.read_fields(message, columns, at, misfits)?;
        if needs_merge || (self.has_maps && columns.iter().any(merge::has_duplicate_keys)) {
            columns.iter_mut().for_each(|column| column.truncate(at));
            self.read_fields(&merge::normalize(&self.descriptor, message)?, columns, at, misfits)?;
        }
        self.absent.iter().for_each(|place| columns[*place].push_nothing());
        self.fields.iter().try_for_each(|field| {
            let column = &mut columns[field.place];
            field.end(column, at, misfits).map_err(|flaw| flaw.of_column(column.name()))
        })
    }

    /// Appends the fields that are present. Returns true if a nested message or a `oneof` may have occurred twice, in which
    /// case the result is right only for a normalized message.
    fn read_fields(
        &self,
        message: &[u8],
        columns: &mut [Column],
        at: usize,
        misfits: &mut Misfits,
    ) -> Result<bool, DecodeError> {
        let mut input = Input(message);
        let mut next = 0;
        let mut seen_oneofs = 0;
        let mut needs_merge = false;
        while !input.0.is_empty() {
            let (number, wire) = input.tag()?;
            let found = match self.fields.get(next) {
                Some(field) if field.number == number => Ok(next),
                _ => self.fields.binary_search_by_key(&number, |field| field.number),
            };
            let bit = match found {
                Ok(found) => self.fields[found].oneof_bit,
                Err(_) => {
                    self.unread_oneof_members.iter().find(|member| member.0 == number).map_or(0, |member| member.1)
                }
            };
            needs_merge |= seen_oneofs & bit != 0;
            seen_oneofs |= bit;
            let Ok(found) = found else {
                input.skip(number, wire, 0)?;
                continue;
            };
            let field = &self.fields[found];
            next = if field.is_list { found } else { found + 1 };
            let column = &mut columns[field.place];
            if !field.grows() && column.len() > at {
                if field.of.is_message() {
                    needs_merge = true;
                    input.skip(number, wire, 0)?;
                    continue;
                }
                column.truncate(at);
            }
            field.read(wire, &mut input, column, misfits).map_err(|flaw| flaw.of_column(column.name()))?;
        }
        Ok(needs_merge)
    }
}

/// A bit for the `oneof` of a field, or 0. Two of more than 64 `oneof`s may share a bit, which only costs a needless merge.
fn oneof_bit(field: &FieldDescriptor) -> u64 {
    let proto = field.field_descriptor_proto();
    match proto.oneof_index {
        Some(index) if !proto.proto3_optional() => 1 << index.rem_euclid(64),
        _ => 0,
    }
}

impl Field {
    fn new(
        field: &FieldDescriptor,
        place: usize,
        column: &Column,
        matching: Matching<'_>,
    ) -> Result<Self, DecodeError> {
        let is_list = field.is_list();
        let is_map = field.is_map();
        let of = match &column.values {
            Values::Lists(elements, _) if is_list => Of::new(&field.kind(), elements, matching)?,
            Values::Maps(entries, _) if is_map => {
                let kind = field.kind();
                let entry = kind.as_message().ok_or_else(|| misfit(&kind, column))?;
                Of::Map(Message::positional(entry, entries.as_slice(), matching)?)
            }
            _ if is_list || is_map => {
                let what = if is_map { "map" } else { "repeated field" };
                return Err(DecodeError::of(format!("a {what} cannot be read as {}", types::name(column.data_type()))));
            }
            _ => Of::new(&field.kind(), column, matching)?,
        };
        let last_default = if is_list || is_map { Vec::new() } else { written(&field.kind(), &field.default_value()) };
        // Flink reads an empty list or map as NULL, and Confluent as empty.
        let is_told = if is_list || is_map { matching.versions.is_none() } else { editions::has_presence(field) };
        let default = (matching.defaults || !is_told).then(|| last_default.clone());
        Ok(Self {
            number: field.number(),
            place,
            is_list,
            is_group: field.is_group(),
            wire: if field.is_group() { GROUP } else { wire_type(&field.kind()) },
            oneof_bit: oneof_bit(field),
            of,
            default,
            last_default,
        })
    }

    /// Returns whether repeated occurrences of the field accumulate, as in a list or map.
    fn grows(&self) -> bool {
        self.is_list || matches!(self.of, Of::Map(_))
    }

    fn read(
        &self,
        wire: u8,
        input: &mut Input<'_>,
        column: &mut Column,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        match &mut column.values {
            Values::Lists(elements, _) => self.read_values(wire, input, elements, misfits),
            _ => self.read_values(wire, input, column, misfits),
        }
    }

    /// Reads one value, or the packed values of a repeated field.
    #[inline]
    fn read_values(
        &self,
        wire: u8,
        input: &mut Input<'_>,
        column: &mut Column,
        misfits: &mut Misfits,
    ) -> Result<(), DecodeError> {
        let expected = self.wire;
        match wire {
            GROUP if self.is_group => self.of.nested(input.group(self.number)?, column, misfits),
            _ if wire == expected => self.of.read(input, column, misfits),
            LENGTH if self.is_list && !self.is_group => {
                let mut packed = Input(input.bytes()?);
                while !packed.0.is_empty() {
                    self.of.read(&mut packed, column, misfits)?;
                }
                Ok(())
            }
            _ => Err(self.written_otherwise()),
        }
    }

    fn written_otherwise(&self) -> DecodeError {
        DecodeError::of(format!("the wire type of field {} does not match the message definition", self.number))
            .with_hint("The records were written with another version of the message, or with another message type.")
    }

    /// Completes the field's column at the end of a message: closes a list or map, or appends NULL or the default if
    /// the field was missing.
    fn end(&self, column: &mut Column, at: usize, misfits: &mut Misfits) -> Result<(), DecodeError> {
        if column.len() > at {
            return Ok(());
        }
        let has_begun = match &column.values {
            Values::Lists(elements, ends) => elements.len() > ends.last().map_or(0, |end| *end as usize),
            Values::Maps(entries, ends) => entries[0].len() > ends.last().map_or(0, |end| *end as usize),
            _ => false,
        };
        let default = match &self.default {
            _ if has_begun => {
                column.end_nested();
                return Ok(());
            }
            Some(default) => default,
            None if column.is_nullable() => return column.push_null(),
            None => &self.last_default,
        };
        if self.grows() {
            column.end_nested();
            return Ok(());
        }
        if let Of::Present(default) = self.of {
            column.push_boolean(default);
            return Ok(());
        }
        self.of.read(&mut Input(default), column, misfits)
    }
}

/// Encodes a default value in wire format, without a tag.
fn written(kind: &Kind, value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    match value {
        Value::I32(value) if *kind == Kind::Sint32 => push_varint(zigzag((*value).into()), &mut out),
        Value::I64(value) if *kind == Kind::Sint64 => push_varint(zigzag(*value), &mut out),
        Value::I32(value) if *kind == Kind::Sfixed32 => out.extend_from_slice(&value.to_le_bytes()),
        Value::I64(value) if *kind == Kind::Sfixed64 => out.extend_from_slice(&value.to_le_bytes()),
        Value::U32(value) if *kind == Kind::Fixed32 => out.extend_from_slice(&value.to_le_bytes()),
        Value::U64(value) if *kind == Kind::Fixed64 => out.extend_from_slice(&value.to_le_bytes()),
        Value::Bool(value) => out.push(u8::from(*value)),
        Value::I32(value) | Value::EnumNumber(value) => push_varint(i64::from(*value) as u64, &mut out),
        Value::I64(value) => push_varint(*value as u64, &mut out),
        Value::U32(value) => push_varint((*value).into(), &mut out),
        Value::U64(value) => push_varint(*value, &mut out),
        Value::F32(value) => out.extend_from_slice(&value.to_le_bytes()),
        Value::F64(value) => out.extend_from_slice(&value.to_le_bytes()),
        Value::String(value) => {
            push_varint(value.len() as u64, &mut out);
            out.extend_from_slice(value.as_bytes());
        }
        Value::Bytes(value) => {
            push_varint(value.len() as u64, &mut out);
            out.extend_from_slice(value);
        }
        // An empty message.
        Value::Message(_) | Value::List(_) | Value::Map(_) => out.push(0),
    }
    out
}

fn misfit(kind: &Kind, column: &Column) -> DecodeError {
    DecodeError::of(format!("Protobuf type {kind:?} cannot be read as {}", types::name(column.data_type())))
        .with_hint("Declare the column with a type that matches the field.")
}

impl Of {
    fn new(kind: &Kind, column: &Column, matching: Matching<'_>) -> Result<Self, DecodeError> {
        let is_number = matches!(column.values, Values::Integers(_, Count::Ones(_)) | Values::Decimals(_));
        let number = |of| if is_number { Ok(of) } else { Err(misfit(kind, column)) };
        match (kind, &column.values) {
            (Kind::Int32, _) => number(Self::Int32),
            (Kind::Int64, _) => number(Self::Int64),
            (Kind::Uint32, _) => number(Self::Uint32),
            (Kind::Uint64, _) => number(Self::Uint64),
            (Kind::Sint32 | Kind::Sint64, _) => number(Self::Sint),
            (Kind::Fixed32, _) => number(Self::Fixed32),
            (Kind::Fixed64, _) => number(Self::Fixed64),
            (Kind::Sfixed32, _) => number(Self::Sfixed32),
            (Kind::Sfixed64, _) => number(Self::Sfixed64),
            (Kind::Enum(_), Values::Integers(_, Count::Ones(_))) => Ok(Self::Int32),
            (Kind::Enum(of), Values::Texts(..)) => {
                Ok(Self::Symbol(of.values().map(|value| (value.number(), value.name().to_owned())).collect()))
            }
            (Kind::Bool, Values::Booleans(_)) => Ok(Self::Bool),
            (Kind::Float, Values::Floats(_)) => Ok(Self::Float),
            (Kind::Double, Values::Floats(_)) => Ok(Self::Double),
            (Kind::String, Values::Texts(..)) => Ok(Self::Text),
            (Kind::Bytes, Values::Bytes(..)) => Ok(Self::Bytes),
            (Kind::Message(message), Values::Rows(columns)) => {
                Message::new(message, &columns.all, matching).map(Self::Message)
            }
            (Kind::Message(message), Values::Booleans(_))
                if matching.versions.is_some() && message.fields().len() == 0 =>
            {
                Ok(Self::Present(false))
            }
            (Kind::Message(message), values) => match (WellKnown::of(message), values) {
                (Some(WellKnown::Timestamp), Values::Integers(_, Count::Instants(_))) => Ok(Self::Timestamp),
                (Some(WellKnown::Date), Values::Integers(_, Count::Days))
                | (Some(WellKnown::TimeOfDay), Values::Integers(_, Count::TimeOfDay(_))) => Ok(Self::Civil),
                (Some(WellKnown::Decimal), _) if column.is_numeric() || column.is_text() => Ok(Self::Decimal),
                (Some(WellKnown::Json(json)), Values::Texts(..)) => Ok(Self::Json(json)),
                (Some(WellKnown::Wrapper), _) => {
                    Message::positional(message, std::slice::from_ref(column), matching).map(Self::Wrapped)
                }
                _ => Err(misfit(kind, column)),
            },
            _ => Err(misfit(kind, column)),
        }
    }

    fn is_message(&self) -> bool {
        matches!(
            self,
            Self::Message(_)
                | Self::Present(_)
                | Self::Timestamp
                | Self::Civil
                | Self::Decimal
                | Self::Wrapped(_)
                | Self::Json(_)
        )
    }

    fn read(&self, input: &mut Input<'_>, column: &mut Column, misfits: &mut Misfits) -> Result<(), DecodeError> {
        let number = match self {
            Self::Int32 => i64::from(input.varint()? as i32).into(),
            Self::Int64 => i128::from(input.varint()? as i64),
            Self::Uint32 => i128::from(input.varint()? as u32),
            Self::Uint64 => i128::from(input.varint()?),
            Self::Sint => i128::from(unzigzag(input.varint()?)),
            Self::Fixed32 => i128::from(u32::from_le_bytes(input.array()?)),
            Self::Fixed64 => i128::from(u64::from_le_bytes(input.array()?)),
            Self::Sfixed32 => i128::from(i32::from_le_bytes(input.array()?)),
            Self::Sfixed64 => i128::from(i64::from_le_bytes(input.array()?)),
            _ => return self.read_other(input, column, misfits),
        };
        let fits = match column.data_type() {
            arrow_schema::DataType::Decimal128(_, scale) => {
                number.checked_mul(power(*scale)).is_some_and(|digits| column.push_digits(digits))
            }
            _ => i64::try_from(number).is_ok_and(|number| column.push_integer(number)),
        };
        if fits {
            return Ok(());
        }
        let hint = "Declare a wider column: a uint32 or fixed32 needs BIGINT, and a uint64 or fixed64 DECIMAL(20, 0).";
        misfits.handle(column, &number.to_string()).map_err(|flaw| flaw.with_hint(hint))
    }

    fn read_other(&self, input: &mut Input<'_>, column: &mut Column, misfits: &mut Misfits) -> Result<(), DecodeError> {
        let fits = match self {
            Self::Bool => {
                let value = input.varint()?;
                column.push_boolean(value != 0)
            }
            Self::Float => {
                let value = f32::from_le_bytes(input.array()?);
                column.push_float(value.into())
            }
            Self::Double => {
                let value = f64::from_le_bytes(input.array()?);
                if !column.push_float(value) {
                    return misfits.handle(column, &format!("{value:e}"));
                }
                true
            }
            Self::Text => match std::str::from_utf8(input.bytes()?) {
                Ok(text) => column.push_text(text),
                Err(_) => return misfits.handle(column, "non-UTF-8 data"),
            },
            Self::Bytes => column.push_bytes(input.bytes()?),
            Self::Symbol(names) => {
                let number = input.varint()? as i32;
                match names.iter().find(|(known, _)| *known == number) {
                    Some((_, name)) => column.push_text(name),
                    // The value comes from a newer version of the schema.
                    None => column.push_text(&number.to_string()),
                }
            }
            _ => return self.nested(input.bytes()?, column, misfits),
        };
        if fits { Ok(()) } else { misfits.handle(column, "the value") }
    }

    /// Decodes the body of a nested message or map entry.
    fn nested(&self, message: &[u8], column: &mut Column, misfits: &mut Misfits) -> Result<(), DecodeError> {
        let at = column.len();
        let read = match (self, &mut column.values) {
            (Self::Message(of), Values::Rows(columns)) => {
                columns.pad(at);
                let read = of.read(message, &mut columns.all, at, misfits);
                if read.is_ok() {
                    column.end_nested();
                }
                read
            }
            (Self::Map(entry), Values::Maps(entries, _)) => {
                let at = entries[0].len();
                entry.read(message, entries.as_mut_slice(), at, misfits)
            }
            (Self::Wrapped(wrapper), _) => return wrapper.read(message, std::slice::from_mut(column), at, misfits),
            (Self::Present(_), _) => {
                column.push_boolean(true);
                Ok(())
            }
            (Self::Civil, _) => return read_civil(message, column, misfits),
            (Self::Decimal, _) => return read_decimal(message, column, misfits),
            (Self::Json(json), _) => {
                let Some(text) = decode_json(*json, message)? else { return column.push_null() };
                column.push_text(&text);
                Ok(())
            }
            (Self::Timestamp, Values::Integers(_, Count::Instants(unit))) => {
                let mut seconds = 0;
                let mut nanos = 0;
                let mut input = Input(message);
                while !input.0.is_empty() {
                    match input.tag()? {
                        (1, VARINT) => seconds = input.varint()? as i64,
                        (2, VARINT) => nanos = i64::from(input.varint()? as i32),
                        (number, wire) => input.skip(number, wire, 0)?,
                    }
                }
                let parts = per_second(*unit);
                if !(0..1_000_000_000).contains(&nanos) {
                    return misfits.handle(column, &format!("nanosecond {nanos}"));
                }
                let time =
                    seconds.checked_mul(parts).and_then(|time| time.checked_add(nanos / (1_000_000_000 / parts)));
                let fits = times::SECONDS.contains(&seconds) && time.is_some_and(|time| column.push_integer(time));
                return if fits { Ok(()) } else { misfits.handle(column, &format!("second {seconds}")) };
            }
            _ => Err(DecodeError::of("a value does not fit its column")),
        };
        read.map_err(|flaw| flaw.within(column.name()))
    }
}
