//! Converts the types in which the decoder reads the columns of a Parquet file to SQL types.

use arrow_schema::{DataType, Field, FieldRef, TimeUnit};
use weir_formats::parquet::fields::collection_parts;
use weir_formats::parquet::footer::{self, ENUM_KEY, UUID_KEY};
use weir_types::{Code, Result};

use super::column_type::{ColumnType, DEPTH_MAX, Fields, OnConflict, in_field, too_deep, unsupported};
use super::sample::SampledFile;

pub(super) fn fields(file: &SampledFile) -> Result<Fields> {
    let stored = footer::load_schema(&file.reader).map_err(|error| match error.code {
        Code::MalformedRecord => error.with_hint(
            "It may be incomplete, corrupt or encrypted. If it has another format, set the option 'format'.",
        ),
        _ => error,
    })?;
    let fields = convert_fields(&stored, 0)?;
    fields.check_size().map(|()| fields)
}

fn convert_fields(stored: &[FieldRef], depth: usize) -> Result<Fields> {
    let mut fields = Fields::default();
    for field in stored {
        let name = field.name();
        if fields.contains(name) {
            return Err(in_field(name, unsupported("the name occurs twice")));
        }
        fields.add(name, convert(field, depth + 1).map_err(|error| in_field(name, error))?, OnConflict::Fail)?;
    }
    Ok(fields)
}

fn convert(field: &Field, depth: usize) -> Result<ColumnType> {
    if depth > 2 * DEPTH_MAX {
        return Err(too_deep());
    }
    // As in Parquet's own schema, a list or a map has two levels.
    Ok(match (field.data_type(), collection_parts(field.data_type())) {
        (DataType::Struct(fields), _) => ColumnType::Row(Box::new(convert_fields(fields, depth)?)),
        (_, [element]) => ColumnType::Array(Box::new(convert(element, depth + 2)?)),
        (_, [key, value]) => ColumnType::Map(Box::new([convert(key, depth + 2)?, convert(value, depth + 2)?])),
        _ if [UUID_KEY, ENUM_KEY].iter().any(|key| field.metadata().contains_key(key)) => ColumnType::String,
        (other, _) => scalar(other).ok_or_else(|| unsupported("its Parquet type has no equivalent in SQL"))?,
    })
}

fn scalar(data_type: &DataType) -> Option<ColumnType> {
    let precision = |unit: &TimeUnit| match unit {
        TimeUnit::Second => 0,
        TimeUnit::Millisecond => 3,
        TimeUnit::Microsecond => 6,
        TimeUnit::Nanosecond => 9,
    };
    Some(match data_type {
        DataType::Null => ColumnType::Unknown,
        DataType::Boolean => ColumnType::Boolean,
        DataType::UInt64 => ColumnType::Decimal { precision: 20, scale: 0 },
        _ if data_type.is_integer() => {
            let bits = u8::try_from(8 * data_type.primitive_width()?).ok()?;
            ColumnType::Integer { bits: bits + u8::from(data_type.is_unsigned_integer()) }
        }
        DataType::Float16 | DataType::Float32 => ColumnType::Float,
        DataType::Float64 => ColumnType::Double,
        DataType::Decimal128(digits, scale) | DataType::Decimal256(digits, scale) => {
            ColumnType::decimal((*digits).into(), (*scale).into())?
        }
        DataType::Utf8 => ColumnType::String,
        DataType::Binary | DataType::FixedSizeBinary(_) => ColumnType::Bytes,
        DataType::Date32 => ColumnType::Date,
        DataType::Time32(unit) | DataType::Time64(unit) => ColumnType::Time { precision: precision(unit) },
        DataType::Timestamp(unit, zone) => {
            ColumnType::Timestamp { precision: precision(unit), has_zone: zone.is_some() }
        }
        _ => return None,
    })
}
