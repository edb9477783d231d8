//! The correspondence between Arrow's types and PostgreSQL's.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field as ArrowField, IntervalUnit, TimeUnit};

use super::is_numeric_type;
use crate::{Field, Modifier, Scalar, Type};

/// The precision of the widest decimal column.
pub const DECIMAL_DIGITS_MAX: u8 = 38;

/// The fractional digits that a column keeps of a `numeric` whose scale varies, such as a quotient or an average.
pub const DEFAULT_SCALE: u8 = 16;

/// Returns the type under which queries see a column. A column of NULLs is `text`.
pub fn type_of(data_type: &DataType) -> (Type, Option<Modifier>) {
    let precision = |unit: &TimeUnit| match unit {
        TimeUnit::Second => Some(Modifier::Precision(0)),
        TimeUnit::Millisecond => Some(Modifier::Precision(3)),
        TimeUnit::Microsecond | TimeUnit::Nanosecond => None,
    };
    match data_type {
        _ if is_numeric_type(data_type) => (Type::NUMERIC, None),
        DataType::Boolean => (Type::BOOL, None),
        DataType::Int8 | DataType::Int16 | DataType::UInt8 => (Type::INT2, None),
        DataType::Int32 | DataType::UInt16 => (Type::INT4, None),
        DataType::Int64 | DataType::UInt32 | DataType::UInt64 => (Type::INT8, None),
        DataType::Float16 | DataType::Float32 => (Type::FLOAT4, None),
        DataType::Float64 => (Type::FLOAT8, None),
        DataType::Decimal32(digits, scale)
        | DataType::Decimal64(digits, scale)
        | DataType::Decimal128(digits, scale)
        | DataType::Decimal256(digits, scale) => {
            (Type::NUMERIC, Some(Modifier::Decimal((*digits).into(), (*scale).into())))
        }
        DataType::Null | DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View | DataType::Union(..) => {
            (Type::TEXT, None)
        }
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView | DataType::FixedSizeBinary(_) => {
            (Type::BYTEA, None)
        }
        DataType::Date32 | DataType::Date64 => (Type::DATE, None),
        DataType::Time32(unit) | DataType::Time64(unit) => (Type::TIME, precision(unit)),
        DataType::Timestamp(unit, None) => (Type::TIMESTAMP, precision(unit)),
        DataType::Timestamp(unit, Some(_)) => (Type::TIMESTAMPTZ, precision(unit)),
        DataType::Duration(_) | DataType::Interval(_) => (Type::INTERVAL, None),
        DataType::List(element)
        | DataType::LargeList(element)
        | DataType::ListView(element)
        | DataType::LargeListView(element)
        | DataType::FixedSizeList(element, _) => {
            let (element, modifier) = type_of(element.data_type());
            (Type::array(element), modifier)
        }
        DataType::Struct(fields) => {
            let field = |field: &Arc<ArrowField>| Field {
                name: field.name().as_str().into(),
                data_type: type_of(field.data_type()).0,
            };
            (Type::Record(fields.iter().map(field).collect()), None)
        }
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(parts) if parts.len() == 2 => {
                let part = |index: usize| Arc::new(type_of(parts[index].data_type()).0);
                (Type::Map(part(0), part(1)), None)
            }
            _ => (Type::TEXT, None),
        },
        DataType::Dictionary(_, values) => type_of(values),
        DataType::RunEndEncoded(_, values) => type_of(values.data_type()),
    }
}

/// Returns the type of a column for values of a type.
///
/// A `numeric` without a modifier gets the [`DEFAULT_SCALE`]. A type that Arrow lacks, such as `jsonb` or `uuid`, is kept
/// in its text format.
pub fn arrow_type(data_type: &Type, modifier: Option<Modifier>) -> DataType {
    let field = |name: &str, data_type: &Type| ArrowField::new(name, arrow_type(data_type, None), true);
    match data_type {
        Type::Scalar(scalar) => scalar_type(*scalar, modifier),
        Type::Array(element) => {
            DataType::List(Arc::new(ArrowField::new("element", arrow_type(element, modifier), true)))
        }
        Type::Record(fields) => {
            DataType::Struct(fields.iter().map(|part| field(&part.name, &part.data_type)).collect())
        }
        Type::Map(key, value) => {
            let parts = vec![field("keys", key).with_nullable(false), field("values", value)];
            DataType::Map(Arc::new(ArrowField::new_struct("entries", parts, false)), false)
        }
    }
}

fn scalar_type(scalar: Scalar, modifier: Option<Modifier>) -> DataType {
    let unit = match modifier {
        Some(Modifier::Precision(0..=3)) => TimeUnit::Millisecond,
        _ => TimeUnit::Microsecond,
    };
    match scalar {
        Scalar::Bool => DataType::Boolean,
        Scalar::Bytea => DataType::Binary,
        Scalar::Int2 => DataType::Int16,
        Scalar::Int4 => DataType::Int32,
        Scalar::Int8 | Scalar::Oid | Scalar::Xid => DataType::Int64,
        Scalar::Float4 => DataType::Float32,
        Scalar::Float8 => DataType::Float64,
        Scalar::Numeric => decimal_type(modifier),
        Scalar::Date => DataType::Date32,
        Scalar::Time if unit == TimeUnit::Millisecond => DataType::Time32(unit),
        Scalar::Time => DataType::Time64(unit),
        Scalar::Timestamp => DataType::Timestamp(unit, None),
        Scalar::TimestampTz => DataType::Timestamp(unit, Some("UTC".into())),
        Scalar::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
        _ => DataType::Utf8,
    }
}

/// Weir's decimals have neither a negative scale nor one beyond their precision.
fn decimal_type(modifier: Option<Modifier>) -> DataType {
    let Some(Modifier::Decimal(digits, scale)) = modifier else {
        return DataType::Decimal128(DECIMAL_DIGITS_MAX, DEFAULT_SCALE.cast_signed());
    };
    let digits_max = i32::from(DECIMAL_DIGITS_MAX);
    let kept_scale = i32::from(scale).clamp(0, digits_max);
    let whole_digits = (i32::from(digits) - i32::from(scale)).max(0);
    DataType::Decimal128((whole_digits + kept_scale).clamp(1, digits_max) as u8, kept_scale as i8)
}
