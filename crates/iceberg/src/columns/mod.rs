//! The correspondence of Iceberg's types to Arrow's. This module does no I/O.
//!
//! Rows have three forms: as a file stores them, as the table's schema describes them, and as a job declares them. Field ids
//! relate the first two, and the names of the schema for which the job was planned relate the last two.

mod conversion;

use std::sync::Arc;

use arrow::datatypes::{DataType, Field as ArrowField, Fields, Schema as ArrowSchema, SchemaRef, TimeUnit};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use weir_types::Result;

pub(crate) use self::conversion::{Conversion, constant, default_value};
use crate::metadata::{Field, Type};
use crate::unsupported;

/// Returns the form in which the table's schema describes a field.
pub(crate) fn arrow_field(field: &Field) -> ArrowField {
    ArrowField::new(&field.name, arrow_type(&field.of), !field.required)
        .with_metadata([(PARQUET_FIELD_ID_META_KEY, field.id.to_string())])
}

pub(crate) fn arrow_schema(fields: &[Field]) -> SchemaRef {
    Arc::new(ArrowSchema::new(Fields::from_iter(fields.iter().map(arrow_field))))
}

pub(crate) fn field_id(field: &ArrowField) -> Option<i32> {
    field.metadata().get(PARQUET_FIELD_ID_META_KEY)?.parse().ok()
}

pub(crate) fn arrow_type(of: &Type) -> DataType {
    let parts = || Fields::from_iter(of.parts().iter().map(arrow_field));
    match of {
        Type::Boolean => DataType::Boolean,
        Type::Int => DataType::Int32,
        Type::Long => DataType::Int64,
        Type::Float => DataType::Float32,
        Type::Double => DataType::Float64,
        Type::Decimal(precision, scale) => DataType::Decimal128(*precision, *scale),
        Type::Date => DataType::Date32,
        Type::Time => DataType::Time64(TimeUnit::Microsecond),
        Type::Timestamp { has_zone, has_nanoseconds } => {
            let unit = if *has_nanoseconds { TimeUnit::Nanosecond } else { TimeUnit::Microsecond };
            DataType::Timestamp(unit, has_zone.then(|| "UTC".into()))
        }
        Type::String => DataType::Utf8,
        Type::Uuid => DataType::FixedSizeBinary(16),
        Type::Fixed(length) => DataType::FixedSizeBinary((*length).into()),
        Type::Binary => DataType::Binary,
        Type::Other(_) => DataType::Null,
        Type::Struct(_) => DataType::Struct(parts()),
        Type::List(element) => DataType::List(Arc::new(arrow_field(element))),
        Type::Map(_) => DataType::Map(Arc::new(ArrowField::new("key_value", DataType::Struct(parts()), false)), false),
    }
}

/// Returns the type with which a job declares a column.
pub(crate) fn sql_type(field: &Field) -> String {
    let nullable = |part: &Field| sql_type(&Field { required: false, ..part.clone() });
    let name = match &field.of {
        Type::Long => "BIGINT".to_owned(),
        Type::Time => "TIME(6)".to_owned(),
        Type::Timestamp { has_zone, has_nanoseconds } => {
            format!("TIMESTAMP{}({})", if *has_zone { "_LTZ" } else { "" }, if *has_nanoseconds { 9 } else { 6 })
        }
        Type::Uuid => "STRING".to_owned(),
        Type::Fixed(_) | Type::Binary => "BYTES".to_owned(),
        Type::Struct(fields) => {
            let fields = fields.iter().map(|it| format!("`{}` {}", it.name.replace('`', "``"), sql_type(it)));
            format!("ROW<{}>", Vec::from_iter(fields).join(", "))
        }
        Type::List(element) => format!("ARRAY<{}>", sql_type(element)),
        Type::Map(entry) => format!("MAP<{}, {}>", nullable(&entry[0]), sql_type(&entry[1])),
        other => other.to_string().to_uppercase(),
    };
    if field.required { name + " NOT NULL" } else { name }
}

/// Derives fields from declared columns.
pub(crate) struct FieldMaker {
    pub(crate) last_id: i32,
    /// Only format version 3 has nanoseconds.
    pub(crate) format_version: u8,
}

impl FieldMaker {
    pub(crate) fn field(&mut self, declared: &ArrowField) -> Result<Field> {
        self.named(declared.name(), declared)
    }

    fn named(&mut self, name: &str, declared: &ArrowField) -> Result<Field> {
        self.last_id += 1;
        let id = self.last_id;
        let of = match declared.data_type() {
            DataType::Boolean => Type::Boolean,
            DataType::Int8 | DataType::Int16 | DataType::Int32 => Type::Int,
            DataType::Int64 => Type::Long,
            DataType::Float32 => Type::Float,
            DataType::Float64 => Type::Double,
            DataType::Decimal128(precision, scale) => Type::Decimal(*precision, *scale),
            DataType::Date32 => Type::Date,
            DataType::Time32(_) | DataType::Time64(_) => Type::Time,
            DataType::Timestamp(unit, zone) => Type::Timestamp {
                has_zone: zone.is_some(),
                has_nanoseconds: *unit == TimeUnit::Nanosecond && self.format_version >= 3,
            },
            DataType::Utf8 => Type::String,
            DataType::Binary => Type::Binary,
            DataType::Struct(fields) => Type::Struct(fields.iter().map(|it| self.field(it)).collect::<Result<_>>()?),
            DataType::List(element) => Type::List(Box::new(self.named("element", element)?)),
            other => match weir_formats::parquet::fields::collection_parts(other) {
                [key, value] => Type::Map(Box::new([self.named("key", key)?, self.named("value", value)?])),
                _ => return Err(unsupported(format!("the type of column {name}"), "Cast it to a number or a string.")),
            },
        };
        Ok(Field::new(id, name, !declared.is_nullable(), of))
    }
}

/// The use that a job makes of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// Returns whether values can pass between a declared and a stored type. Only fractions of seconds may be lost.
pub(crate) fn fits(declared: &Type, stored: &Type, access: Access) -> bool {
    let (from, to) = if access == Access::Read { (stored, declared) } else { (declared, stored) };
    match (declared, stored) {
        (Type::Struct(own), Type::Struct(others)) => {
            let namesake = |field: &Field| others.iter().find(|other| other.name == field.name);
            own.iter().all(|field| namesake(field).is_some_and(|other| fits(&field.of, &other.of, access)))
        }
        (Type::List(_), Type::List(_)) | (Type::Map(_), Type::Map(_)) => {
            declared.parts().iter().zip(stored.parts()).all(|(own, other)| fits(&own.of, &other.of, access))
        }
        (Type::Timestamp { has_zone: own, .. }, Type::Timestamp { has_zone: other, .. }) => own == other,
        (Type::String | Type::Binary, Type::Uuid) | (Type::Binary, Type::Fixed(_)) => true,
        (Type::Decimal(..), Type::Decimal(..)) => {
            let digits =
                |of: &Type| if let Type::Decimal(all, scale) = of { (*all as i8 - scale, *scale) } else { (0, 0) };
            digits(from).0 <= digits(to).0 && digits(from).1 <= digits(to).1
        }
        _ => from == to || can_widen(from, to),
    }
}

/// Returns whether the specification lets a column change its type.
pub(crate) fn can_widen(from: &Type, to: &Type) -> bool {
    match (from, to) {
        (Type::Int, Type::Long) | (Type::Float, Type::Double) => true,
        (Type::Decimal(less, scale), Type::Decimal(more, same)) => less < more && scale == same,
        _ => false,
    }
}
