//! Prepares rows for text formats: converts instants to UTC and binary values to base64. Values that cannot be
//! represented are rejected rather than altered.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, MapArray, RecordBatch, StringArray, StructArray};
use arrow::compute::cast;
use arrow_schema::{ArrowError, DataType, Field, FieldRef, Schema};
use weir_types::{Code, Error, Result};

use super::scalars;

/// The output format of timestamps, as in Flink's `SQL` timestamp format. The fraction has 0, 3, 6 or 9 digits, as
/// needed.
pub(super) const TIMESTAMP_FORMAT: &str = "%Y-%m-%d %H:%M:%S%.f";
/// The output format of TIMESTAMP_LTZ, which is written in UTC.
pub(super) const TIMESTAMP_LTZ_FORMAT: &str = "%Y-%m-%d %H:%M:%S%.fZ";

/// Converts rows to types that a text format can write.
///
/// # Errors
/// `INVALID_ARGUMENT`, naming the column, if a date or time is out of range.
pub(super) fn presentable(rows: &RecordBatch) -> Result<RecordBatch> {
    let schema = rows.schema();
    for (field, column) in schema.fields().iter().zip(rows.columns()) {
        check(field.name(), column.as_ref())?;
    }
    if !schema.fields().iter().any(|field| differs(field.data_type())) {
        return Ok(rows.clone());
    }
    let failed = |error: ArrowError| Error::internal("rows cannot be written as text").with_detail(error.to_string());
    let columns = rows.columns().iter().map(shown).collect::<Result<Vec<_>, _>>().map_err(failed)?;
    let fields: Vec<FieldRef> = schema.fields().iter().zip(&columns).map(typed).collect();
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).map_err(failed)
}

/// Rejects dates and times that are out of range.
///
/// # Errors
/// `INVALID_ARGUMENT`, naming the column.
pub(crate) fn check(name: &str, column: &dyn Array) -> Result<()> {
    weir_functions::calendar::check(column).map_err(|error| {
        let reason = match error {
            ArrowError::InvalidArgumentError(reason) | ArrowError::CastError(reason) => reason,
            other => other.to_string(),
        };
        Error::new(Code::InvalidArgument, format!("a value of column '{name}' cannot be written")).with_detail(reason)
    })
}

/// Returns whether values of this type must be converted before they are written as text.
fn differs(data_type: &DataType) -> bool {
    match data_type {
        DataType::Binary => true,
        DataType::Timestamp(_, Some(zone)) => !matches!(zone.as_ref(), "UTC" | "+00:00"),
        DataType::Struct(fields) => fields.iter().any(|field| differs(field.data_type())),
        DataType::List(element) | DataType::Map(element, _) => differs(element.data_type()),
        _ => false,
    }
}

fn typed((field, column): (&FieldRef, &ArrayRef)) -> FieldRef {
    Arc::new(Field::clone(field).with_data_type(column.data_type().clone()))
}

fn shown(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    if !differs(column.data_type()) {
        return Ok(Arc::clone(column));
    }
    let nulls = column.nulls().cloned();
    Ok(match column.data_type() {
        DataType::Binary => {
            Arc::new(column.as_binary::<i32>().iter().map(|bytes| bytes.map(scalars::base64)).collect::<StringArray>())
        }
        DataType::Timestamp(unit, _) => cast(column, &DataType::Timestamp(*unit, Some("+00:00".into())))?,
        DataType::List(element) => {
            let lists = column.as_list::<i32>();
            let elements = shown(lists.values())?;
            Arc::new(ListArray::try_new(typed((element, &elements)), lists.offsets().clone(), elements, nulls)?)
        }
        DataType::Map(entry, sorted) => {
            let maps = column.as_map();
            let entries: ArrayRef = shown(&(Arc::new(maps.entries().clone()) as ArrayRef))?;
            let entry = typed((entry, &entries));
            let offsets = maps.offsets().clone();
            Arc::new(MapArray::try_new(entry, offsets, entries.as_struct().clone(), nulls, *sorted)?)
        }
        _ => {
            let rows = column.as_struct();
            let columns = rows.columns().iter().map(shown).collect::<Result<Vec<_>, _>>()?;
            let fields = rows.fields().iter().zip(&columns).map(typed).collect();
            Arc::new(StructArray::try_new_with_length(fields, columns, nulls, rows.len())?)
        }
    })
}
