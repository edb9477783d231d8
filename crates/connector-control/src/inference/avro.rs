//! Converts an Avro schema, from the header of a container file or from a registry, to SQL types.

use weir_formats::SchemaText;
use weir_formats::avro::container::Blocks;
use weir_formats::avro::schema::{Id, Kind, Logical, Schema, Type};
use weir_types::{Code, Error, Result};

use super::column_type::{
    ColumnType, DEPTH_MAX, Fields, OnConflict, TYPES_MAX, in_field, too_deep, too_many_fields, unsupported,
};
use super::sample::SampledFile;

const SCHEMA_BYTES_MAX: usize = 1 << 20;

pub(super) fn fields(file: &SampledFile) -> Result<Fields> {
    let blocks = Blocks::open(file.reader.clone()).map_err(|error| match error.code {
        Code::MalformedRecord => error.with_hint("If the file has another format, set the option 'format'."),
        _ => error,
    })?;
    if blocks.schema_json().len() > SCHEMA_BYTES_MAX {
        return Err(unsupported("the schema is larger than 1 MiB"));
    }
    let schema = Schema::parse(&String::from_utf8_lossy(blocks.schema_json()))
        .map_err(|error| Error::new(Code::MalformedRecord, error.to_string()))?;
    fields_of(&schema)
}

/// Returns the columns of a registered schema. Those of change events are the fields of the new row. A schema that is not a record
/// has the single column `value_name`.
pub(super) fn registered_fields(texts: &[SchemaText], has_changes: bool, value_name: &str) -> Result<Fields> {
    if texts.iter().map(|schema| schema.text.len()).sum::<usize>() > SCHEMA_BYTES_MAX {
        return Err(unsupported("the schema is larger than 1 MiB"));
    }
    let texts: Vec<String> = texts.iter().map(|schema| schema.text.clone()).collect();
    let schema = Schema::parse_last(&texts).map_err(|error| unsupported(error.to_string()))?;
    let mut fields = Fields::default();
    match root_type(&schema)? {
        ColumnType::Row(row) => fields = *row,
        column => fields.add(value_name, column, OnConflict::Fail)?,
    }
    if !has_changes {
        return Ok(fields);
    }
    match fields.iter().find(|(name, _)| name == "after") {
        Some((_, ColumnType::Row(row))) => Ok(Fields::clone(row)),
        _ => Err(unsupported("the schema is not a change event with the field 'after'")),
    }
}

fn root_type(schema: &Schema) -> Result<ColumnType> {
    Converter { schema, enclosing: Vec::new(), types: 0 }.convert(schema.root, 0)
}

fn fields_of(schema: &Schema) -> Result<Fields> {
    match root_type(schema)? {
        ColumnType::Row(fields) => Ok(*fields),
        _ => Err(unsupported("the schema is not a record")),
    }
}

struct Converter<'s> {
    schema: &'s Schema,
    /// The records whose fields are being converted.
    enclosing: Vec<Id>,
    types: usize,
}

impl Converter<'_> {
    fn convert(&mut self, id: Id, depth: usize) -> Result<ColumnType> {
        let schema = self.schema;
        let avro_type = schema.of(id);
        self.types += 1;
        if self.types > TYPES_MAX {
            return Err(too_many_fields());
        }
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        Ok(match &avro_type.kind {
            Kind::Union(branches) => {
                let mut common = ColumnType::Unknown;
                for branch in branches {
                    // A union cannot contain a union, but an invalid schema must not escape the depth limit.
                    let is_union = matches!(schema.of(*branch).kind, Kind::Union(_));
                    let branch = self.convert(*branch, depth + usize::from(is_union))?;
                    common.merge(branch, OnConflict::Fail).map_err(|error| unsupported(error.message))?;
                }
                common
            }
            Kind::Array(element) => ColumnType::Array(Box::new(self.convert(*element, depth + 1)?)),
            Kind::Map(value) => ColumnType::Map(Box::new([ColumnType::String, self.convert(*value, depth + 1)?])),
            Kind::Record(_) if self.enclosing.contains(&id) => {
                return Err(unsupported(format!("the type {:.100} is recursive", avro_type.name())));
            }
            Kind::Record(declared) => {
                self.enclosing.push(id);
                let mut fields = Fields::default();
                for field in declared {
                    let column = self.convert(field.of, depth + 1).map_err(|error| in_field(&field.name, error))?;
                    fields.add(&field.name, column, OnConflict::Fail)?;
                }
                self.enclosing.pop();
                ColumnType::Row(Box::new(fields))
            }
            _ => scalar(avro_type),
        })
    }
}

fn scalar(avro_type: &Type) -> ColumnType {
    let precision = |units_per_second: i64| units_per_second.ilog10() as u8;
    match (avro_type.logical, &avro_type.kind) {
        (Logical::Decimal { precision, scale }, _) => {
            precision.and_then(|precision| ColumnType::decimal(precision.into(), scale)).unwrap_or(ColumnType::String)
        }
        (Logical::Date, _) => ColumnType::Date,
        (Logical::Time(units), _) => ColumnType::Time { precision: precision(units) },
        (Logical::Timestamp(units), _) => {
            ColumnType::Timestamp { precision: precision(units), has_zone: avro_type.is_utc }
        }
        (Logical::Plain, Kind::Null) => ColumnType::Unknown,
        (Logical::Plain, Kind::Boolean) => ColumnType::Boolean,
        (Logical::Plain, Kind::Int) => ColumnType::Integer { bits: 32 },
        (Logical::Plain, Kind::Long) => ColumnType::Integer { bits: 64 },
        (Logical::Plain, Kind::Float) => ColumnType::Float,
        (Logical::Plain, Kind::Double) => ColumnType::Double,
        (Logical::Plain, Kind::Bytes | Kind::Fixed(_)) => ColumnType::Bytes,
        (Logical::Plain | Logical::BigDecimal | Logical::Uuid, _) => ColumnType::String,
    }
}
