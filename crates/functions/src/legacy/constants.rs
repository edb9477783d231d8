//! Decodes the constants and data types in the expressions of the first release.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arrow::buffer::Buffer;
use arrow::datatypes::{DataType, Field, FieldRef, Fields, IntervalUnit, Schema, TimeUnit};
use arrow::ipc;
use datafusion::common::ScalarValue;
use weir_stored::pb::legacy_expression as old;
use weir_types::Result;

use super::{corrupt, required};

pub(super) fn value(literal: old::Literal) -> Result<ScalarValue> {
    use old::literal::Kind;
    Ok(match required(literal.kind)? {
        Kind::Null(of) => ScalarValue::try_from(data_type(of)?).map_err(corrupt)?,
        Kind::Boolean(value) => value.into(),
        Kind::String(value) => value.into(),
        Kind::Tinyint(value) => i8::try_from(value).map_err(corrupt)?.into(),
        Kind::Smallint(value) => i16::try_from(value).map_err(corrupt)?.into(),
        Kind::Int(value) => value.into(),
        Kind::Bigint(value) => value.into(),
        Kind::Float(value) => value.into(),
        Kind::Double(value) => value.into(),
        Kind::Binary(value) => ScalarValue::Binary(Some(value)),
        Kind::Date(days) => ScalarValue::Date32(Some(days)),
        Kind::Months(count) => ScalarValue::IntervalYearMonth(Some(count)),
        Kind::Seconds(count) => ScalarValue::DurationSecond(Some(count)),
        Kind::Milliseconds(count) => ScalarValue::DurationMillisecond(Some(count)),
        Kind::Microseconds(count) => ScalarValue::DurationMicrosecond(Some(count)),
        Kind::Nanoseconds(count) => ScalarValue::DurationNanosecond(Some(count)),
        Kind::Decimal(decimal) => ScalarValue::Decimal128(
            Some(i128::from_be_bytes(decimal.unscaled[..].try_into().map_err(corrupt)?)),
            decimal.precision.try_into().map_err(corrupt)?,
            decimal.scale.try_into().map_err(corrupt)?,
        ),
        Kind::Time32(time) => match required(time.value)? {
            old::time32::Value::Seconds(count) => ScalarValue::Time32Second(Some(count)),
            old::time32::Value::Milliseconds(count) => ScalarValue::Time32Millisecond(Some(count)),
        },
        Kind::Time64(time) => match required(time.value)? {
            old::time64::Value::Microseconds(count) => ScalarValue::Time64Microsecond(Some(count)),
            old::time64::Value::Nanoseconds(count) => ScalarValue::Time64Nanosecond(Some(count)),
        },
        Kind::Timestamp(value) => timestamp(value)?,
        Kind::Array(value) | Kind::Row(value) | Kind::Map(value) => nested(value)?,
    })
}

fn timestamp(timestamp: old::Timestamp) -> Result<ScalarValue> {
    use old::timestamp::Value;
    let zone = zone(timestamp.zone);
    Ok(match required(timestamp.value)? {
        Value::Seconds(count) => ScalarValue::TimestampSecond(Some(count), zone),
        Value::Milliseconds(count) => ScalarValue::TimestampMillisecond(Some(count), zone),
        Value::Microseconds(count) => ScalarValue::TimestampMicrosecond(Some(count), zone),
        Value::Nanoseconds(count) => ScalarValue::TimestampNanosecond(Some(count), zone),
    })
}

fn nested(nested: old::Nested) -> Result<ScalarValue> {
    let schema = Arc::new(Schema::new(fields(required(nested.schema)?)?));
    let message = ipc::root_as_message(&nested.header).map_err(corrupt)?;
    let header = required(message.header_as_record_batch())?;
    let body = Buffer::from_slice_ref(&nested.body);
    // Arrow panics if the header does not match the buffers.
    let read = || ipc::reader::read_record_batch(&body, header, schema, &HashMap::new(), None, &message.version());
    let batch =
        catch_unwind(AssertUnwindSafe(read)).map_err(|_| corrupt("a constant is malformed"))?.map_err(corrupt)?;
    match batch.columns() {
        [column] if column.len() == 1 => ScalarValue::try_from_array(column, 0).map_err(corrupt),
        _ => Err(corrupt("a constant is not a single value")),
    }
}

pub(super) fn data_type(message: old::Type) -> Result<DataType> {
    use old::r#type::Kind;
    Ok(match required(message.kind)? {
        Kind::Null(_) => DataType::Null,
        Kind::Boolean(_) => DataType::Boolean,
        Kind::Tinyint(_) => DataType::Int8,
        Kind::Smallint(_) => DataType::Int16,
        Kind::Int(_) => DataType::Int32,
        Kind::Bigint(_) => DataType::Int64,
        Kind::Float(_) => DataType::Float32,
        Kind::Double(_) => DataType::Float64,
        Kind::String(_) => DataType::Utf8,
        Kind::Binary(_) => DataType::Binary,
        Kind::Date(_) => DataType::Date32,
        Kind::Duration(number) => DataType::Duration(unit(number)?),
        Kind::Time32(number) | Kind::Time64(number) => match unit(number)? {
            coarse @ (TimeUnit::Second | TimeUnit::Millisecond) => DataType::Time32(coarse),
            fine => DataType::Time64(fine),
        },
        Kind::Timestamp(timestamp) => DataType::Timestamp(unit(timestamp.unit)?, zone(timestamp.zone)),
        Kind::Interval(0) => DataType::Interval(IntervalUnit::YearMonth),
        Kind::Interval(other) => return Err(corrupt(format!("there is no interval unit {other}"))),
        Kind::Decimal(decimal) => DataType::Decimal128(
            decimal.precision.try_into().map_err(corrupt)?,
            decimal.scale.try_into().map_err(corrupt)?,
        ),
        Kind::Array(array) => DataType::List(field(*required(array.element)?)?),
        Kind::Row(row) => DataType::Struct(fields(row)?),
        Kind::Map(map) => {
            let entries = field(*required(map.element)?)?;
            if !matches!(entries.data_type(), DataType::Struct(pair) if pair.len() == 2) {
                return Err(corrupt("the entries of a map are not pairs"));
            }
            DataType::Map(entries, map.sorted)
        }
    })
}

fn fields(message: old::Fields) -> Result<Fields> {
    message.fields.into_iter().map(field).collect()
}

fn field(message: old::Field) -> Result<FieldRef> {
    let field = Field::new(message.name, data_type(*required(message.r#type)?)?, message.nullable);
    Ok(Arc::new(field.with_metadata(message.metadata)))
}

fn unit(number: i32) -> Result<TimeUnit> {
    Ok(match old::Unit::try_from(number).map_err(corrupt)? {
        old::Unit::Seconds => TimeUnit::Second,
        old::Unit::Milliseconds => TimeUnit::Millisecond,
        old::Unit::Microseconds => TimeUnit::Microsecond,
        old::Unit::Nanoseconds => TimeUnit::Nanosecond,
    })
}

fn zone(name: String) -> Option<Arc<str>> {
    (!name.is_empty()).then(|| name.into())
}
