//! Avro files as trees of values. Metadata files are small, and their schemas differ between writers.

use std::io::Cursor;

use bytes::Bytes;
use serde_json::{Value as Json, json};
use weir_formats::avro::container::{Blocks, Codec, Container, Waiting};
use weir_formats::avro::schema::{Id, Kind, Logical, Schema};
use weir_formats::avro::{push_bytes, push_long};
use weir_types::Result;

use crate::datum::Datum;
use crate::metadata::Type;
use crate::{internal, malformed};

/// The limits on one record, which a recursive schema or an array of empty values could otherwise make endless.
const DEPTH_MAX: usize = 16;
const VALUES_MAX: usize = 1 << 20;

pub(super) enum Value<'a> {
    Null,
    Single(Datum<'a>),
    Array(Vec<Value<'a>>),
    Record(Vec<(&'a str, Value<'a>)>),
}

impl<'a> Value<'a> {
    /// Returns a field of a record. An absent one is NULL.
    pub(super) fn get(&self, name: &str) -> &Self {
        self.fields().iter().find(|(known, _)| *known == name).map_or(&Value::Null, |(_, value)| value)
    }

    pub(super) fn fields(&self) -> &[(&'a str, Self)] {
        if let Self::Record(fields) = self { fields } else { &[] }
    }

    pub(super) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    pub(super) fn datum(&self) -> Option<&Datum<'a>> {
        if let Self::Single(datum) = self { Some(datum) } else { None }
    }

    pub(super) fn number<T: TryFrom<i128>>(&self) -> Option<T> {
        if let Datum::Number(number) = self.datum()? { T::try_from(*number).ok() } else { None }
    }

    pub(super) fn bytes(&self) -> Option<Vec<u8>> {
        if let Datum::Bytes(bytes) = self.datum()? { Some(bytes.to_vec()) } else { None }
    }

    pub(super) fn string(&self) -> Option<String> {
        String::from_utf8(self.bytes()?).ok()
    }
}

/// Decodes the records of the file `path`. `convert` returns `None` for an invalid one.
pub(super) fn read<T>(path: &str, file: Bytes, mut convert: impl FnMut(&Value<'_>) -> Option<T>) -> Result<Vec<T>> {
    let damaged =
        |cause: &dyn std::fmt::Display| malformed(format!("{path} cannot be read")).with_detail(cause.to_string());
    let mut blocks = Blocks::open(Cursor::new(file)).map_err(|error| damaged(&error))?;
    let schema = Schema::parse(&String::from_utf8_lossy(blocks.schema_json())).map_err(|error| damaged(&error))?;
    let mut records = Vec::new();
    let mut bytes = Vec::new();
    while let Some(block) = blocks.next(&mut bytes).map_err(|error| damaged(&error))? {
        // A block begins with a tag and its number of records.
        let mut decoder = Decoder { schema: &schema, rest: &bytes[1..], values_left: 0 };
        decoder.long();
        for _ in 0..block.records {
            decoder.values_left = VALUES_MAX;
            let record = decoder.value(schema.root, 0).and_then(|record| convert(&record));
            records.push(record.ok_or_else(|| damaged(&format!("Record {} is invalid.", records.len() + 1)))?);
        }
        bytes.clear();
    }
    Ok(records)
}

struct Decoder<'a> {
    schema: &'a Schema,
    rest: &'a [u8],
    values_left: usize,
}

impl<'a> Decoder<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..count)
    }

    fn long(&mut self) -> Option<i64> {
        let mut bits = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = *self.rest.split_off_first()?;
            bits |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some((bits >> 1) as i64 ^ -((bits & 1) as i64));
            }
        }
        None
    }

    fn sized(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.long()?).ok()?;
        self.take(length)
    }

    fn value(&mut self, id: Id, depth: usize) -> Option<Value<'a>> {
        self.values_left = self.values_left.checked_sub(1).filter(|_| depth < DEPTH_MAX)?;
        let of = self.schema.of(id);
        let binary = |bytes: &'a [u8]| match of.logical {
            Logical::Decimal { .. } => Datum::decimal(bytes),
            _ => Some(Datum::Bytes(bytes.into())),
        };
        Some(Value::Single(match &of.kind {
            Kind::Null => return Some(Value::Null),
            Kind::Boolean => Datum::Number(self.take(1)?[0].into()),
            Kind::Int | Kind::Long | Kind::Enum(_) => Datum::Number(self.long()?.into()),
            Kind::Float => Datum::float(f32::from_le_bytes(self.take(4)?.try_into().ok()?).into()),
            Kind::Double => Datum::float(f64::from_le_bytes(self.take(8)?.try_into().ok()?)),
            Kind::Bytes | Kind::String => binary(self.sized()?)?,
            Kind::Fixed(length) => binary(self.take(*length)?)?,
            Kind::Union(branches) => {
                let branch = *branches.get(usize::try_from(self.long()?).ok()?)?;
                return self.value(branch, depth + 1);
            }
            Kind::Array(item) => return self.items(|decoder| decoder.value(*item, depth + 1)),
            Kind::Map(item) => return self.items(|decoder| decoder.sized().and(decoder.value(*item, depth + 1))),
            Kind::Record(fields) => {
                let fields = fields.iter().map(|field| Some((field.name.as_str(), self.value(field.of, depth + 1)?)));
                return fields.collect::<Option<_>>().map(Value::Record);
            }
        }))
    }

    fn items(&mut self, item: impl Fn(&mut Self) -> Option<Value<'a>>) -> Option<Value<'a>> {
        let mut items = Vec::new();
        loop {
            let count = self.long()?;
            if count == 0 {
                return Some(Value::Array(items));
            }
            if count < 0 {
                // The size of the block in bytes follows.
                self.long()?;
            }
            for _ in 0..count.unsigned_abs() {
                items.push(item(self)?);
            }
        }
    }
}

/// The bytes of one record.
#[derive(Default)]
pub(super) struct Encoder(Vec<u8>);

impl Encoder {
    pub(super) fn long(&mut self, value: impl Into<i64>) {
        push_long(value.into(), &mut self.0);
    }

    pub(super) fn bytes(&mut self, value: impl AsRef<[u8]>) {
        push_bytes(value.as_ref(), &mut self.0);
    }

    pub(super) fn boolean(&mut self, value: bool) {
        self.0.push(value.into());
    }

    /// Writes an [`optional`] field.
    pub(super) fn optional<T>(&mut self, value: Option<T>, write: impl FnOnce(&mut Self, T)) {
        self.long(value.is_some());
        if let Some(value) = value {
            write(self, value);
        }
    }

    /// Writes an [`optional`] array, which is NULL if it has no items.
    pub(super) fn array<T>(&mut self, items: &[T], write: impl Fn(&mut Self, &T)) {
        self.long(!items.is_empty());
        if !items.is_empty() {
            self.long(items.len() as i64);
            items.iter().for_each(|item| write(self, item));
            self.long(0);
        }
    }

    /// Writes a value in the form that [`primitive`] declares.
    pub(super) fn datum(&mut self, value: &Datum<'_>, of: &Type) {
        match (value, of) {
            (Datum::Number(number), Type::Decimal(precision, _)) => {
                self.0.extend(&number.to_be_bytes()[16 - decimal_bytes(*precision)..]);
            }
            (_, Type::Boolean | Type::Float | Type::Double | Type::Uuid | Type::Fixed(_)) => {
                self.0.extend(value.to_bound(of));
            }
            (Datum::Number(number), _) => self.long(*number as i64),
            _ => self.bytes(value.to_bound(of)),
        }
    }
}

/// Returns a file with the given records, and with further entries in its header.
pub(super) fn write(schema: &Json, header: &[(&str, String)], records: &[Encoder]) -> Result<Vec<u8>> {
    let container = Container::new(schema.to_string(), Codec::Deflate);
    let mut file = container.header_with(header);
    let mut waiting = Waiting::default();
    container.add(records.iter().map(|record| record.0.as_slice()), &mut waiting, &mut file).map_err(internal)?;
    container.close(&mut waiting, &mut file).map_err(internal)?;
    Ok(file)
}

pub(super) fn record(name: &str, fields: impl IntoIterator<Item = Json>) -> Json {
    json!({"type": "record", "name": name, "fields": Vec::from_iter(fields)})
}

pub(super) fn required(id: i32, name: &str, of: impl Into<Json>) -> Json {
    json!({"name": name, "type": of.into(), "field-id": id})
}

pub(super) fn optional(id: i32, name: &str, of: impl Into<Json>) -> Json {
    json!({"name": name, "type": ["null", of.into()], "default": null, "field-id": id})
}

pub(super) fn array(element_id: i32, of: impl Into<Json>) -> Json {
    json!({"type": "array", "items": of.into(), "element-id": element_id})
}

/// Returns the type of a map from field ids to values. The id of its value follows `key_id`.
pub(super) fn map(key_id: i32, of: &str) -> Json {
    let fields = [required(key_id, "key", "int"), required(key_id + 1, "value", of)];
    json!({"type": "array", "logicalType": "map", "items": record(&format!("k{key_id}_v{}", key_id + 1), fields)})
}

/// Returns the Avro type of the partition field `id`.
pub(super) fn primitive(id: i32, of: &Type) -> Json {
    let name = format!("fixed_{id}");
    match of {
        Type::Decimal(precision, scale) => json!({"type": "fixed", "name": name, "size": decimal_bytes(*precision),
            "logicalType": "decimal", "precision": precision, "scale": scale}),
        Type::Date => json!({"type": "int", "logicalType": "date"}),
        Type::Time => json!({"type": "long", "logicalType": "time-micros"}),
        Type::Timestamp { has_zone, has_nanoseconds } => {
            let logical = if *has_nanoseconds { "timestamp-nanos" } else { "timestamp-micros" };
            json!({"type": "long", "logicalType": logical, "adjust-to-utc": has_zone})
        }
        Type::Uuid => json!({"type": "fixed", "name": name, "size": 16, "logicalType": "uuid"}),
        Type::Fixed(length) => json!({"type": "fixed", "name": name, "size": length}),
        Type::Binary => "bytes".into(),
        _ => of.to_string().into(),
    }
}

fn decimal_bytes(precision: u8) -> usize {
    (10_u128.pow(precision.into()).ilog2() as usize + 2).div_ceil(8)
}

/// Escapes the characters that an Avro name cannot have, in the way that Iceberg's Java library does.
pub(super) fn escaped(name: &str) -> String {
    let escape = |(index, character): (usize, char)| match character {
        '0'..='9' if index == 0 => format!("_{character}"),
        'a'..='z' | 'A'..='Z' | '0'..='9' | '_' => character.to_string(),
        _ => format!("_x{:X}", character as u32),
    };
    name.chars().enumerate().map(escape).collect()
}
