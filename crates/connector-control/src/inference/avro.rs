//! Converts the schema in the header of an Avro container file to SQL types.

use std::collections::HashMap;
use std::io::Read;

use serde_json::Value;
use weir_types::{Code, Error, Result};

use super::column_type::{
    ColumnType, DEPTH_MAX, FIELDS_MAX, Fields, OnConflict, in_field, too_deep, too_many_fields, unsupported,
};
use super::sample::{SampledFile, unreadable};
use super::thrift::ByteReader;
use crate::filesystem::input;

/// The number of leading bytes within which the schema must end.
const HEADER_BYTES_MAX: u64 = 1 << 20;
/// The maximum number of types in a schema after references to named types are expanded.
const TYPES_MAX: usize = 4 * FIELDS_MAX;

pub(super) fn fields(file: &SampledFile) -> Result<Fields> {
    let mut header = Vec::new();
    input::unpacked(file.reader.clone())?.take(HEADER_BYTES_MAX).read_to_end(&mut header).map_err(unreadable)?;
    let schema = stored_schema(&header).ok_or_else(|| {
        Error::new(Code::MalformedRecord, "the file does not begin with a valid Avro header of at most 1 MiB")
            .with_hint("It may be corrupt. If it has another format, set the option 'format'.")
    })?;
    match Converter::default().convert(&schema, "", 0)? {
        ColumnType::Row(fields) => Ok(*fields),
        _ => Err(unsupported("the schema is not a record")),
    }
}

/// Finds the schema in the metadata map of a header.
fn stored_schema(header: &[u8]) -> Option<Value> {
    let mut reader = ByteReader(header.strip_prefix(b"Obj\x01")?);
    loop {
        let count = reader.signed().filter(|count| *count != 0)?;
        if count < 0 {
            // The block also gives its size in bytes.
            reader.signed()?;
        }
        for _ in 0..count.unsigned_abs() {
            let key = reader.signed().and_then(|length| reader.bytes(length.try_into().ok()?))?;
            let value = reader.signed().and_then(|length| reader.bytes(length.try_into().ok()?))?;
            if key == b"avro.schema" {
                return serde_json::from_slice(value).ok();
            }
        }
    }
}

#[derive(Default)]
struct Converter<'s> {
    /// The complete definitions so far, by namespace and name. A record is absent while its fields are converted.
    named: HashMap<(&'s str, &'s str), &'s Value>,
    types: usize,
}

impl<'s> Converter<'s> {
    fn convert(&mut self, schema: &'s Value, namespace: &'s str, depth: usize) -> Result<ColumnType> {
        self.types += 1;
        if self.types > TYPES_MAX {
            return Err(too_many_fields());
        }
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        if let Value::Array(branches) = schema {
            let mut common = ColumnType::Unknown;
            for branch in branches {
                // A union cannot contain a union, but an invalid schema must not escape the depth limit.
                let branch = self.convert(branch, namespace, depth + usize::from(branch.is_array()))?;
                common.merge(branch, OnConflict::Fail).map_err(|error| unsupported(error.message))?;
            }
            return Ok(common);
        }
        let Some(kind) = schema.as_str().or_else(|| schema["type"].as_str()) else {
            return self.convert(
                schema.get("type").ok_or_else(|| unsupported("the type is missing"))?,
                namespace,
                depth + 1,
            );
        };
        match kind {
            "array" => Ok(ColumnType::Array(Box::new(self.convert(&schema["items"], namespace, depth + 1)?))),
            "map" => Ok(ColumnType::Map(Box::new([
                ColumnType::String,
                self.convert(&schema["values"], namespace, depth + 1)?,
            ]))),
            "record" | "error" | "enum" | "fixed" => self.define(schema, kind, namespace, depth),
            _ => scalar(schema, kind).map_or_else(|| self.expand(kind, namespace, depth), Ok),
        }
    }

    fn define(&mut self, schema: &'s Value, kind: &str, namespace: &'s str, depth: usize) -> Result<ColumnType> {
        let full_name =
            qualify(schema["name"].as_str().unwrap_or_default(), schema["namespace"].as_str().unwrap_or(namespace));
        let mut fields = Fields::default();
        for field in schema["fields"].as_array().into_iter().flatten() {
            let name = field["name"].as_str().ok_or_else(|| unsupported("a field has no name"))?;
            let field = self.convert(&field["type"], full_name.0, depth + 1).map_err(|error| in_field(name, error))?;
            fields.add(name, field, OnConflict::Fail)?;
        }
        self.named.insert(full_name, schema);
        Ok(scalar(schema, kind).unwrap_or_else(|| ColumnType::Row(Box::new(fields))))
    }

    /// Converts a reference to a named type.
    fn expand(&mut self, name: &'s str, namespace: &'s str, depth: usize) -> Result<ColumnType> {
        let found =
            [namespace, ""].into_iter().find_map(|namespace| self.named.get_key_value(&qualify(name, namespace)));
        let (&(namespace, _), &definition) =
            found.ok_or_else(|| unsupported(format!("the type {name:.100} is recursive or undefined")))?;
        self.convert(definition, namespace, depth)
    }
}

fn qualify<'s>(name: &'s str, namespace: &'s str) -> (&'s str, &'s str) {
    name.rsplit_once('.').unwrap_or((namespace, name))
}

/// Converts a scalar type, whose logical type may also be an annotation of Kafka Connect or Debezium.
fn scalar(schema: &Value, kind: &str) -> Option<ColumnType> {
    let annotation = schema["connect.name"].as_str().and_then(|name| {
        name.strip_prefix("io.debezium.time.").or_else(|| name.strip_prefix("org.apache.kafka.connect.data."))
    });
    let logical = schema["logicalType"].as_str().or(annotation).unwrap_or_default();
    let timestamp = |precision| ColumnType::Timestamp { precision, has_zone: logical.starts_with("timestamp") };
    Some(match (kind, logical) {
        ("null", _) => ColumnType::Unknown,
        ("boolean", _) => ColumnType::Boolean,
        ("int", "date" | "Date") => ColumnType::Date,
        ("int", "time-millis" | "Time") => ColumnType::Time { precision: 3 },
        ("int", _) => ColumnType::Integer { bits: 32 },
        ("long", "time-micros" | "MicroTime") => ColumnType::Time { precision: 6 },
        ("long", "NanoTime") => ColumnType::Time { precision: 9 },
        ("long", "timestamp-millis" | "local-timestamp-millis" | "Timestamp") => timestamp(3),
        ("long", "timestamp-micros" | "local-timestamp-micros" | "MicroTimestamp") => timestamp(6),
        ("long", "timestamp-nanos" | "local-timestamp-nanos" | "NanoTimestamp") => timestamp(9),
        ("long", _) => ColumnType::Integer { bits: 64 },
        ("float", _) => ColumnType::Float,
        ("double", _) => ColumnType::Double,
        ("bytes" | "fixed", "decimal" | "Decimal") => decimal(schema).unwrap_or(ColumnType::String),
        ("string" | "enum", _) | ("fixed", "uuid") | ("bytes", "big-decimal") => ColumnType::String,
        ("bytes" | "fixed", _) => ColumnType::Bytes,
        _ => return None,
    })
}

fn decimal(schema: &Value) -> Option<ColumnType> {
    let scale = schema.get("scale").or(schema["connect.parameters"].get("scale"));
    ColumnType::decimal(schema["precision"].as_i64()?, scale.map_or(Some(0), Value::as_i64)?)
}
