//! The JSON representation of SQL types in the worker protocol.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Fields, IntervalUnit, TimeUnit};
use serde::{Deserialize, Serialize};
use weir_functions::types;
use weir_types::{Code, Error, Result};

/// The types without parameters.
const PLAIN_TYPES: [(&str, DataType); 13] = [
    ("NULL", DataType::Null),
    ("BOOLEAN", DataType::Boolean),
    ("TINYINT", DataType::Int8),
    ("SMALLINT", DataType::Int16),
    ("INT", DataType::Int32),
    ("BIGINT", DataType::Int64),
    ("FLOAT", DataType::Float32),
    ("DOUBLE", DataType::Float64),
    ("STRING", DataType::Utf8),
    ("BYTES", DataType::Binary),
    ("DATE", DataType::Date32),
    ("INTERVAL_DAY", DataType::Duration(TimeUnit::Millisecond)),
    ("INTERVAL_MONTH", DataType::Interval(IntervalUnit::YearMonth)),
];
const DEPTH_MAX: usize = 16;

/// A SQL type. Every value may be NULL, except the key of a map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct WireType {
    name: String,
    precision: u8,
    scale: i8,
    /// The element of an array, the key and the value of a map, or the fields of a row.
    children: Vec<WireType>,
    /// The field names of a row.
    names: Vec<String>,
}

impl WireType {
    pub(crate) fn of(data_type: &DataType) -> Result<Self> {
        let named = |name: &str| Self { name: name.to_owned(), ..Self::default() };
        let temporal = |name: &str| Self { precision: types::precision(data_type), ..named(name) };
        Ok(match data_type {
            DataType::Decimal128(precision, scale) => Self { precision: *precision, scale: *scale, ..named("DECIMAL") },
            DataType::Time32(TimeUnit::Millisecond) | DataType::Time64(_) => temporal("TIME"),
            DataType::Timestamp(unit, zone) if *unit != TimeUnit::Second => {
                temporal(if zone.is_some() { "TIMESTAMP_LTZ" } else { "TIMESTAMP" })
            }
            DataType::List(element) => Self { children: vec![Self::of(element.data_type())?], ..named("ARRAY") },
            DataType::Map(entries, _) => Self { children: Self::of(entries.data_type())?.children, ..named("MAP") },
            DataType::Struct(fields) => Self {
                children: fields.iter().map(|field| Self::of(field.data_type())).collect::<Result<_>>()?,
                names: fields.iter().map(|field| field.name().clone()).collect(),
                ..named("ROW")
            },
            other => {
                let plain = PLAIN_TYPES.into_iter().find(|(_, plain)| plain == other);
                named(plain.ok_or_else(|| unsupported(&types::name(other)))?.0)
            }
        })
    }

    /// Converts a type that a worker has declared.
    pub(crate) fn to_arrow(&self) -> Result<DataType> {
        self.convert(0)
    }

    fn convert(&self, depth: usize) -> Result<DataType> {
        if depth > DEPTH_MAX {
            return Err(Error::invalid(format!("a type is nested more than {DEPTH_MAX} levels deep")));
        }
        let field = |name: &str, child: &Self| child.convert(depth + 1).map(|child| Field::new(name, child, true));
        let unit = types::time_unit(self.precision);
        // NULL and empty rows are rejected: their values take no space, so a small response could claim any number.
        Ok(match (self.name.as_str(), self.children.as_slice()) {
            ("DECIMAL", []) if (1..=38).contains(&self.precision) && self.scale.cast_unsigned() <= self.precision => {
                DataType::Decimal128(self.precision, self.scale)
            }
            ("TIME", []) if unit == TimeUnit::Millisecond => DataType::Time32(unit),
            ("TIME", []) => DataType::Time64(unit),
            ("TIMESTAMP", []) => DataType::Timestamp(unit, None),
            ("TIMESTAMP_LTZ", []) => types::ltz(unit),
            ("ARRAY", [element]) => DataType::List(Arc::new(field("element", element)?)),
            ("MAP", [key, value]) => {
                let entry = vec![field("keys", key)?.with_nullable(false), field("values", value)?];
                DataType::Map(Arc::new(Field::new("entries", DataType::Struct(entry.into()), false)), false)
            }
            ("ROW", children @ [_, ..]) if children.len() == self.names.len() => {
                let fields = self.names.iter().zip(children).map(|(name, child)| field(name, child));
                DataType::Struct(fields.collect::<Result<Fields>>()?)
            }
            (name, _) => {
                let plain = PLAIN_TYPES.into_iter().find(|(plain, data_type)| *plain == name && !data_type.is_null());
                plain.ok_or_else(|| unsupported(name))?.1
            }
        })
    }
}

fn unsupported(name: &str) -> Error {
    Error::new(Code::Unsupported, format!("its type {name:.100} is invalid or not supported"))
}
