//! Converts columns between a Parquet file's types and a table's types, where the conversion preserves their meaning.
//! Struct fields are matched by name.

use std::fmt::Write as _;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, ListArray, MapArray, StringBuilder, StructArray, make_array, new_null_array,
};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{Decimal128Type, Float32Type, Float64Type, Int64Type};
use arrow_schema::{ArrowError, DataType, Field, FieldRef, Fields, TimeUnit};
use weir_formats::parquet::fields::{collection_parts, place};
use weir_formats::parquet::footer::UUID_KEY;
use weir_functions::time::per_second;
use weir_functions::types;

use crate::format::DecodeError;
use crate::format::scalars::fits_float;

/// The treatment of a value that has more digits than its column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rounding {
    Allowed,
    Rejected,
}

/// Returns the names of the requested columns and nested fields that a file lacks.
pub(super) fn missing_fields(found: &Fields, wanted: &Fields) -> Vec<String> {
    let missing = |field: &FieldRef| match place(found, field.name()) {
        Some(place) => {
            let nested = missing_within(found[place].data_type(), field.data_type());
            nested.iter().map(|name| format!("{}.{name}", field.name())).collect()
        }
        None => vec![field.name().clone()],
    };
    wanted.iter().flat_map(missing).collect()
}

fn missing_within(found: &DataType, wanted: &DataType) -> Vec<String> {
    if let (DataType::Struct(found), DataType::Struct(wanted)) = (found, wanted) {
        return missing_fields(found, wanted);
    }
    let pairs = collection_parts(found).iter().zip(collection_parts(wanted));
    pairs.flat_map(|(found, wanted)| missing_within(found.data_type(), wanted.data_type())).collect()
}

/// Projects and converts `rows` to the `wanted` fields. Missing fields are NULL.
///
/// # Errors
/// Fails if a field's values do not fit the wanted type.
pub(super) fn fields(rows: &StructArray, wanted: &Fields, rounding: Rounding) -> Result<StructArray, DecodeError> {
    let column = |field: &Field| match place(rows.fields(), field.name()) {
        Some(place) => column(rows.column(place), &rows.fields()[place], field.data_type(), rounding)
            .map_err(|flaw| flaw.within(field.name())),
        None => Ok(new_null_array(field.data_type(), rows.len())),
    };
    let columns = wanted.iter().map(|field| column(field)).collect::<Result<Vec<_>, _>>()?;
    for (field, column) in wanted.iter().zip(&columns).filter(|(field, _)| !field.is_nullable()) {
        if column.null_count() > 0 && (0..rows.len()).any(|row| column.is_null(row) && rows.is_valid(row)) {
            return Err(DecodeError::of("the column is NOT NULL").within(field.name()));
        }
    }
    StructArray::try_new_with_length(wanted.clone(), columns, rows.nulls().cloned(), rows.len()).map_err(flaw)
}

/// Converts the values of the field `source` to the type `wanted`.
fn column(values: &ArrayRef, source: &Field, wanted: &DataType, rounding: Rounding) -> Result<ArrayRef, DecodeError> {
    use DataType::{
        Decimal128, Decimal256, FixedSizeBinary, Float32, Float64, Int64, List, Map, Null, Struct, Timestamp, Utf8,
        Utf8View,
    };
    let nulls = || values.nulls().cloned();
    let converted: ArrayRef = match (values.data_type(), wanted) {
        (found, _) if found == wanted => return Ok(Arc::clone(values)),
        (Null, _) => new_null_array(wanted, values.len()),
        (Struct(_), Struct(wanted)) => Arc::new(fields(values.as_struct(), wanted, rounding)?),
        (List(source), List(element)) => {
            let lists = values.as_list::<i32>();
            let elements = column(lists.values(), source, element.data_type(), rounding)?;
            Arc::new(ListArray::try_new(Arc::clone(element), lists.offsets().clone(), elements, nulls()).map_err(flaw)?)
        }
        (Map(..), Map(entry, sorted)) => {
            let (maps, Struct(parts)) = (values.as_map(), entry.data_type()) else {
                return Err(misfit(values, wanted));
            };
            // Match the key and value by position, because writers name them differently.
            let sources = maps.entries().columns().iter().zip(maps.entries().fields());
            let columns = sources.zip(parts).map(|((part, source), to)| column(part, source, to.data_type(), rounding));
            let entries =
                StructArray::try_new(parts.clone(), columns.collect::<Result<_, _>>()?, None).map_err(flaw)?;
            Arc::new(
                MapArray::try_new(Arc::clone(entry), maps.offsets().clone(), entries, nulls(), *sorted)
                    .map_err(flaw)?,
            )
        }
        // As in every format, a timestamp without a time zone is treated as UTC.
        (Timestamp(from, _), Timestamp(to, _)) => {
            let counts = rescaled(&cast(values, &Int64)?, *from, *to)?.into_data();
            make_array(counts.into_builder().data_type(wanted.clone()).build().map_err(flaw)?)
        }
        (FixedSizeBinary(16), Utf8 | Utf8View) if source.metadata().contains_key(UUID_KEY) => {
            cast(&uuid_strings(values), wanted)?
        }
        (Float64 | Decimal256(..), Float32) => narrowed_floats(&cast(values, &Float64)?)?,
        (found, Decimal128(precision, scale)) if found.is_floating() => {
            rounded_decimals(&cast(values, &Float64)?, *precision, *scale)?
        }
        (found, Float32 | Float64) if found.is_integer() || matches!(found, Decimal128(_, 0)) => {
            exact_floats(values, wanted)?
        }
        (found, _) if is_convertible(found, wanted) => cast(values, wanted)?,
        _ => return Err(misfit(values, wanted)),
    };
    let found = values.data_type();
    if rounding == Rounding::Rejected && (found.is_temporal() || (found.is_numeric() && !found.is_integer())) {
        let restored = column(&converted, source, found, Rounding::Allowed);
        if !restored.is_ok_and(|restored| restored.to_data() == values.to_data()) {
            let reason = format!("a value of type {} would be rounded to {}", types::name(found), types::name(wanted));
            return Err(DecodeError::of(reason));
        }
    }
    Ok(converted)
}

/// Formats UUIDs in their canonical form, such as `0b0e3f5c-9c1d-4a7e-8f00-123456789abc`.
fn uuid_strings(uuids: &ArrayRef) -> ArrayRef {
    let mut strings = StringBuilder::with_capacity(uuids.len(), 36 * uuids.len());
    for uuid in uuids.as_fixed_size_binary() {
        let Some(bytes) = uuid else {
            strings.append_null();
            continue;
        };
        for (index, byte) in bytes.iter().enumerate() {
            let separator = if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" };
            // Writing to the builder cannot fail.
            let _ = write!(strings, "{separator}{byte:02x}");
        }
        strings.append_value("");
    }
    Arc::new(strings.finish())
}

/// Rounds doubles to floats. Arrow's cast would turn a value that overflows into infinity.
fn narrowed_floats(doubles: &ArrayRef) -> Result<ArrayRef, DecodeError> {
    let floats = doubles.as_primitive::<Float64Type>().try_unary::<_, Float32Type, _>(|value| {
        if fits_float(value) {
            Ok(value as f32)
        } else {
            Err(DecodeError::of(format!("{value:e} is out of range for FLOAT")))
        }
    })?;
    Ok(Arc::new(floats))
}

/// Rounds the shortest decimal form of each double half up, as SQL's CAST does. Arrow's cast multiplies in floating point,
/// which changes digits.
fn rounded_decimals(doubles: &ArrayRef, precision: u8, scale: i8) -> Result<ArrayRef, DecodeError> {
    let decimals = doubles.as_primitive::<Float64Type>().try_unary::<_, Decimal128Type, _>(|value| {
        weir_functions::read_decimal(&format!("{value:e}"), precision, scale)
            .ok_or_else(|| DecodeError::of(format!("{value:e} is out of range for DECIMAL({precision}, {scale})")))
    })?;
    Ok(Arc::new(decimals.with_precision_and_scale(precision, scale).map_err(flaw)?))
}

/// Converts integers to FLOAT or DOUBLE, unless one of them would be rounded.
fn exact_floats(integers: &ArrayRef, wanted: &DataType) -> Result<ArrayRef, DecodeError> {
    let is_single = *wanted == DataType::Float32;
    let integers = cast(integers, &DataType::Decimal128(38, 0))?;
    let doubles = integers.as_primitive::<Decimal128Type>().try_unary::<_, Float64Type, _>(|integer| {
        let float = if is_single { f64::from(integer as f32) } else { integer as f64 };
        if float as i128 == integer {
            return Ok(float);
        }
        Err(DecodeError::of(format!("{integer} cannot be stored exactly as a {}", types::name(wanted))))
    })?;
    cast(&(Arc::new(doubles) as ArrayRef), wanted)
}

/// Returns whether Arrow's cast either preserves each value or fails. Only fractional digits may be lost.
fn is_convertible(found: &DataType, wanted: &DataType) -> bool {
    use DataType::{Binary, Date32, Date64, FixedSizeBinary, Time32, Time64, Utf8, Utf8View};
    match (found, wanted) {
        (Utf8 | Utf8View | Binary, Utf8 | Utf8View | Binary) | (FixedSizeBinary(_), Binary) => true,
        (Date64, Date32) | (Time32(_) | Time64(_), Time32(_) | Time64(_)) => true,
        // Oracle exports integers as decimals.
        (DataType::Decimal128(_, 0), _) => wanted.is_numeric(),
        _ if found.is_integer() => wanted.is_numeric(),
        _ => found.is_numeric() && wanted.is_numeric() && !wanted.is_integer(),
    }
}

/// Converts timestamps to another unit, rounding down if it is coarser.
fn rescaled(counts: &ArrayRef, from: TimeUnit, to: TimeUnit) -> Result<impl Array + use<>, DecodeError> {
    let counts = counts.as_primitive::<Int64Type>();
    let from = per_second(from);
    let to = per_second(to);
    if from >= to {
        return Ok(counts.unary::<_, Int64Type>(|count| count.div_euclid(from / to)));
    }
    counts.try_unary(|count| {
        count.checked_mul(to / from).ok_or_else(|| DecodeError::of("a date/time value is out of range for its type"))
    })
}

fn cast(values: &ArrayRef, to: &DataType) -> Result<ArrayRef, DecodeError> {
    cast_with_options(values, to, &CastOptions { safe: false, ..CastOptions::default() }).map_err(flaw)
}

fn misfit(values: &ArrayRef, wanted: &DataType) -> DecodeError {
    DecodeError::of(format!(
        "the file has type {}, but the table declares {}",
        types::name(values.data_type()),
        types::name(wanted)
    ))
}

pub(super) fn flaw(error: ArrowError) -> DecodeError {
    match error {
        ArrowError::InvalidArgumentError(reason) | ArrowError::CastError(reason) => DecodeError::of(reason),
        other => DecodeError::of(other.to_string()),
    }
}
