//! Converts schemas, columns and data types. An unsupported type is written without a kind, and the reader rejects it.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Fields, IntervalUnit, Schema, TimeUnit};
use weir_types::{Code, Error, Result};

use crate::pb::schema::v1 as pb;
use pb::r#type::Kind;

/// The types without parameters, and their protobuf enum values.
const PLAIN: [(DataType, pb::Plain); 12] = [
    (DataType::Null, pb::Plain::Null),
    (DataType::Boolean, pb::Plain::Boolean),
    (DataType::Int8, pb::Plain::Tinyint),
    (DataType::Int16, pb::Plain::Smallint),
    (DataType::Int32, pb::Plain::Int),
    (DataType::Int64, pb::Plain::Bigint),
    (DataType::Float32, pb::Plain::Float),
    (DataType::Float64, pb::Plain::Double),
    (DataType::Utf8, pb::Plain::String),
    (DataType::Binary, pb::Plain::Bytes),
    (DataType::Date32, pb::Plain::Date),
    (DataType::Interval(IntervalUnit::YearMonth), pb::Plain::IntervalYearToMonth),
];

const UNITS: [(TimeUnit, pb::Unit); 4] = [
    (TimeUnit::Second, pb::Unit::Seconds),
    (TimeUnit::Millisecond, pb::Unit::Milliseconds),
    (TimeUnit::Microsecond, pb::Unit::Microseconds),
    (TimeUnit::Nanosecond, pb::Unit::Nanoseconds),
];

fn unit_to_pb(unit: TimeUnit) -> i32 {
    UNITS.iter().find(|(known, _)| *known == unit).map_or(pb::Unit::Unspecified, |(_, name)| *name).into()
}

fn unit_from_pb(unit: i32) -> Result<TimeUnit> {
    UNITS.iter().find(|(_, name)| i32::from(*name) == unit).map(|(unit, _)| *unit).ok_or_else(unknown)
}

fn required<T>(what: &str, value: Option<T>) -> Result<T> {
    value.ok_or_else(|| Error::invalid(format!("a type is missing its {what}")))
}

fn unknown() -> Error {
    Error::new(Code::Unsupported, "a column has a type that this release does not know")
        .with_hint("Run the newest release that has been used with this cluster.")
}

impl From<&DataType> for pb::Type {
    fn from(data_type: &DataType) -> Self {
        let kind = match data_type {
            DataType::Decimal128(precision, scale) => {
                Some(Kind::Decimal(pb::Decimal { precision: u32::from(*precision), scale: i32::from(*scale) }))
            }
            DataType::Time32(unit) | DataType::Time64(unit) => Some(Kind::Time(unit_to_pb(*unit))),
            DataType::Timestamp(unit, zone) => Some(Kind::Timestamp(pb::Timestamp {
                unit: unit_to_pb(*unit),
                zone: zone.as_deref().map(str::to_owned),
            })),
            DataType::Duration(unit) => Some(Kind::Interval(unit_to_pb(*unit))),
            DataType::List(element) => Some(Kind::Array(Box::new(element.as_ref().into()))),
            DataType::Struct(fields) => Some(Kind::Row(pb::Row { fields: fields_to_pb(fields) })),
            DataType::Map(entries, sorted) => {
                Some(Kind::Map(Box::new(pb::Map { entries: Some(Box::new(entries.as_ref().into())), sorted: *sorted })))
            }
            plain => PLAIN.iter().find(|(known, _)| known == plain).map(|(_, name)| Kind::Plain((*name).into())),
        };
        Self { kind }
    }
}

impl TryFrom<pb::Type> for DataType {
    type Error = Error;

    fn try_from(data_type: pb::Type) -> Result<Self> {
        Ok(match data_type.kind.ok_or_else(unknown)? {
            Kind::Plain(name) => {
                let known = PLAIN.iter().find(|(_, known)| i32::from(*known) == name);
                known.map(|(data_type, _)| data_type.clone()).ok_or_else(unknown)?
            }
            Kind::Decimal(pb::Decimal { precision, scale }) => match (u8::try_from(precision), i8::try_from(scale)) {
                (Ok(precision @ 1..=38), Ok(scale)) if scale.unsigned_abs() <= precision => {
                    Self::Decimal128(precision, scale)
                }
                _ => return Err(Error::invalid(format!("DECIMAL({precision}, {scale}) is not a valid type"))),
            },
            Kind::Time(unit) => match unit_from_pb(unit)? {
                unit @ (TimeUnit::Second | TimeUnit::Millisecond) => Self::Time32(unit),
                unit => Self::Time64(unit),
            },
            Kind::Timestamp(pb::Timestamp { unit, zone }) => Self::Timestamp(unit_from_pb(unit)?, zone.map(Into::into)),
            Kind::Interval(unit) => Self::Duration(unit_from_pb(unit)?),
            Kind::Array(element) => Self::List(Arc::new((*element).try_into()?)),
            Kind::Row(pb::Row { fields }) => Self::Struct(fields_from_pb(fields)?),
            Kind::Map(map) => {
                let pb::Map { entries, sorted } = *map;
                let entries = Field::try_from(*required("entries", entries)?)?;
                match entries.data_type() {
                    Self::Struct(fields) if fields.len() == 2 => Self::Map(Arc::new(entries), sorted),
                    _ => return Err(Error::invalid("the entries of a MAP are not key-value pairs")),
                }
            }
        })
    }
}

fn fields_to_pb(fields: &Fields) -> Vec<pb::Field> {
    fields.iter().map(|field| field.as_ref().into()).collect()
}

fn fields_from_pb(fields: Vec<pb::Field>) -> Result<Fields> {
    fields.into_iter().map(Field::try_from).collect()
}

impl From<&Field> for pb::Field {
    fn from(field: &Field) -> Self {
        Self {
            name: field.name().clone(),
            r#type: Some(Box::new(field.data_type().into())),
            nullable: field.is_nullable(),
            metadata: field.metadata().clone().into_iter().collect(),
        }
    }
}

impl TryFrom<pb::Field> for Field {
    type Error = Error;

    fn try_from(field: pb::Field) -> Result<Self> {
        let pb::Field { name, r#type, nullable, metadata } = field;
        let data_type = DataType::try_from(*required("type", r#type)?)?;
        Ok(Self::new(name, data_type, nullable).with_metadata(metadata))
    }
}

impl From<&Schema> for pb::Schema {
    fn from(schema: &Schema) -> Self {
        Self { fields: fields_to_pb(&schema.fields), metadata: schema.metadata.clone().into_iter().collect() }
    }
}

impl TryFrom<pb::Schema> for Schema {
    type Error = Error;

    fn try_from(schema: pb::Schema) -> Result<Self> {
        let pb::Schema { fields, metadata } = schema;
        Ok(Self::new_with_metadata(fields_from_pb(fields)?, metadata))
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn every_type_is_read_as_it_was_written() {
        let field = |data_type, nullable| Field::new("f", data_type, nullable);
        let units = UNITS.iter().flat_map(|(unit, _)| {
            let zone = Some("UTC".into());
            [DataType::Timestamp(*unit, None), DataType::Timestamp(*unit, zone), DataType::Duration(*unit)]
        });
        let mut types: Vec<DataType> = PLAIN.iter().map(|(data_type, _)| data_type.clone()).chain(units).collect();
        types.extend([TimeUnit::Second, TimeUnit::Millisecond].map(DataType::Time32));
        types.extend([TimeUnit::Microsecond, TimeUnit::Nanosecond].map(DataType::Time64));
        types.push(DataType::Decimal128(38, 6));
        let row = types.iter().enumerate().map(|(place, of)| field(of.clone(), place % 2 == 0));
        let row = DataType::Struct(row.collect());
        let entry = Fields::from(vec![field(DataType::Utf8, false), field(row.clone(), true)]);
        types.push(DataType::Map(Arc::new(field(DataType::Struct(entry), false)), false));
        types.extend([DataType::List(Arc::new(field(row.clone(), false))), DataType::Struct(Fields::empty()), row]);
        for data_type in types {
            let schema = Schema::new(vec![field(data_type, true).with_metadata([("k", "v")])]);
            let bytes = pb::Schema::from(&schema).encode_to_vec();
            assert_eq!(Schema::try_from(pb::Schema::decode(&bytes[..]).unwrap()).unwrap(), schema);
        }
    }

    #[test]
    fn unsupported_types_are_rejected() {
        let later = pb::Type { kind: Some(Kind::Plain(99)) };
        for unknown in [pb::Type::from(&DataType::Float16), later] {
            assert_eq!(DataType::try_from(unknown).unwrap_err().code, Code::Unsupported);
        }
        for (precision, scale) in [(0, 0), (39, 0), (5, 6), (300, 300)] {
            let decimal = pb::Type { kind: Some(Kind::Decimal(pb::Decimal { precision, scale })) };
            assert_eq!(DataType::try_from(decimal).unwrap_err().code, Code::InvalidArgument);
        }
    }
}
