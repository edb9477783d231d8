//! Implements CAST and TRY_CAST where Flink and Arrow differ, padding and truncation to a length, and the NOT NULL
//! check of sinks.

mod nested;
mod text;

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, ArrowPrimitiveType, AsArray, BinaryArray, BooleanArray, PrimitiveArray, new_null_array,
};
use arrow::compute::kernels::cast::cast as arrow_cast;
use arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type, Int64Type,
    Time32MillisecondType, Time64MicrosecondType, Time64NanosecondType, TimeUnit, TimestampMicrosecondType,
    TimestampMillisecondType, TimestampNanosecondType,
};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;
use weir_time_zones::Zone;

use super::decimal::{self, parse_decimal, rescale};
use super::temporal::{column, constant_text, function};
use crate::definition::{Arguments, Definition, Eval, Fails, Nulls, Param, Returns, Signature};
use crate::{bound, time, types};
use text::{cut_zeros, written};

pub use text::to_text;
pub(crate) use text::write_double;

/// The arguments of a cast: the value, a placeholder of the target type, and the time zone for casting a string to
/// TIMESTAMP_LTZ.
const CAST: Signature = Signature {
    params: &[Param::Any, Param::Any, Param::Text],
    required: 2,
    variadic: false,
    returns: Returns::Argument(1),
};

const fn casting(name: &'static str, eval: Eval) -> Definition {
    Definition { name, aliases: &[], signature: CAST, nulls: Nulls::Maybe, volatile: false, fails: Fails::Maybe, eval }
}

pub(super) const FUNCTIONS: &[Definition] = &[
    casting("$cast", |arguments| convert(arguments, false)),
    casting("$try_cast", |arguments| convert(arguments, true)).never_fails(),
    // Arguments: a time, and the number of fractional digits to keep.
    function("$cut_time", &[Param::Temporal, Param::Int], 2, Returns::Argument(0), Nulls::Propagate, cut_time)
        .never_fails(),
    // Arguments: a formatted TIMESTAMP, and its minimum number of fractional digits.
    function("$cut_zeros", &[Param::Text, Param::Int], 2, Returns::Argument(0), Nulls::Propagate, cut_zeros)
        .never_fails(),
    Definition {
        name: "$fit",
        aliases: &[],
        signature: Signature {
            params: &[Param::Any, Param::Int, Param::Bool],
            required: 3,
            variadic: false,
            returns: Returns::Argument(0),
        },
        nulls: Nulls::Propagate,
        volatile: false,
        fails: Fails::Never,
        eval: fit,
    },
    // Arguments: a nested value, and the lengths of the strings and binary values in it, such as `,v3,c5`.
    function("$fit_parts", &[Param::Any, Param::Text], 2, Returns::Argument(0), Nulls::Propagate, nested::fit)
        .never_fails(),
    Definition {
        name: "$not_null",
        aliases: &[],
        signature: Signature {
            params: &[Param::Any, Param::Text],
            required: 2,
            variadic: false,
            returns: Returns::Argument(0),
        },
        nulls: Nulls::Never,
        volatile: false,
        fails: Fails::Maybe,
        eval: not_null,
    },
    Definition {
        // Arguments: a condition, the message and the hint of its failure, and the values that the message lists.
        name: "$ensure",
        aliases: &[],
        signature: Signature {
            params: &[Param::Bool, Param::Text, Param::Text, Param::Any],
            required: 4,
            variadic: true,
            returns: Returns::Always(DataType::Boolean),
        },
        nulls: Nulls::Never,
        volatile: false,
        fails: Fails::Maybe,
        eval: ensure,
    },
];

fn convert(arguments: &Arguments<'_>, attempt: bool) -> Result<ColumnarValue> {
    let rows = arguments.rows_to_compute();
    let value = match &arguments.values[0] {
        ColumnarValue::Array(array) => Arc::clone(array),
        ColumnarValue::Scalar(value) => value.to_array_of_size(rows)?,
    };
    if arguments.values.len() == 2 {
        return arguments.finish(cast(&value, arguments.result, attempt)?);
    }
    let name = constant_text(arguments, 2)?;
    let Some(zone) = time::zone(name) else { return exec_err!("{name} is not a valid time zone") };
    arguments.finish(from_text(&value, arguments.result, attempt, zone)?)
}

/// Casts a column with Flink's semantics. A value that cannot be cast is an error, or null with `attempt` (TRY_CAST). A
/// number that overflows a DECIMAL is always null.
pub(crate) fn cast(value: &ArrayRef, target: &DataType, attempt: bool) -> Result<ArrayRef> {
    let from = value.data_type();
    if from == target {
        return Ok(Arc::clone(value));
    }
    match (from, target) {
        (DataType::Null, _) => Ok(new_null_array(target, value.len())),
        (DataType::Utf8, _) => from_text(value, target, attempt, Zone::UTC),
        (_, DataType::Utf8) => to_text(value),
        (_, _) if attempt && types::is_numeric(from) && target.is_signed_integer() => fitting(value, target),
        (DataType::Boolean, _) if types::is_numeric(target) => {
            let ones = arrow_cast(value, &DataType::Int8)?;
            cast(&ones, target, attempt)
        }
        (DataType::Decimal128(..), DataType::Boolean) => {
            let digits = value.as_primitive::<Decimal128Type>().iter();
            Ok(Arc::new(digits.map(|digits| digits.map(|digits| digits != 0)).collect::<BooleanArray>()))
        }
        (_, DataType::Boolean) if types::is_numeric(from) => Ok(arrow_cast(value, &DataType::Boolean)?),
        (_, DataType::Decimal128(precision, scale)) => to_decimal(value, *precision, *scale),
        (DataType::Decimal128(_, scale), _) => from_decimal(value, *scale, target),
        (_, _) if types::is_numeric(from) && types::is_numeric(target) => number(value, target),
        (DataType::Timestamp(..), DataType::Date32) if !attempt => {
            // Arrow replaces a day number that exceeds 32 bits with null.
            let dates = temporal(value, target)?;
            if dates.null_count() > value.null_count() {
                return exec_err!("the time is out of range for DATE");
            }
            Ok(dates)
        }
        (_, _) if types::is_temporal(from) && types::is_temporal(target) => temporal(value, target),
        (_, _) if from.is_nested() && attempt => nested::attempt(value, target),
        (_, _) if from.is_nested() => nested::by_parts(value, target),
        (DataType::Binary, _) | (_, DataType::Binary) => Ok(arrow_cast(value, target)?),
        _ => exec_err!("{} cannot be cast to {}", types::name(from), types::name(target)),
    }
}

/// Parses each string. A string that does not parse is an error, or null with `attempt`.
fn parsed<T: ArrowPrimitiveType>(
    value: &ArrayRef,
    target: &DataType,
    attempt: bool,
    parse: impl Fn(&str) -> Option<T::Native>,
) -> Result<ArrayRef> {
    let texts = value.as_string::<i32>();
    let mut values = Vec::with_capacity(texts.len());
    for text in texts {
        let parsed = text.and_then(&parse);
        if let (Some(text), None, false) = (text, &parsed, attempt) {
            return exec_err!("'{text}' cannot be cast to {}", types::name(target));
        }
        values.push(parsed);
    }
    Ok(Arc::new(PrimitiveArray::<T>::from_iter(values).with_data_type(target.clone())))
}

/// Parses an integer as Flink does: allows surrounding whitespace and a sign, and drops a fractional part.
fn parse_integer(text: &str) -> Option<i64> {
    let text = text.trim();
    if let Ok(value) = text.parse() {
        return Some(value);
    }
    let (whole, fraction) = text.split_once('.')?;
    if !fraction.bytes().all(|digit| digit.is_ascii_digit()) || (whole.is_empty() && fraction.is_empty()) {
        return None;
    }
    match whole {
        "" | "+" | "-" => Some(0),
        whole => whole.parse().ok(),
    }
}

fn parse_float(text: &str) -> Option<f64> {
    let text = text.trim();
    // Accept Java's spellings: `NaN`, `Infinity`, and a type suffix such as `f` or `d`.
    let text = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    let digits = text.trim_start_matches(['+', '-']);
    let known = digits == "NaN" || digits == "Infinity" || digits.starts_with(|c: char| c.is_ascii_digit() || c == '.');
    if known { text.parse().ok() } else { None }
}

fn parse_boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "t" | "true" | "y" | "yes" | "1" => Some(true),
        "f" | "false" | "n" | "no" | "0" => Some(false),
        _ => None,
    }
}

/// Casts strings to `target`. A TIMESTAMP_LTZ without an offset is read as local time in `zone`.
fn from_text(value: &ArrayRef, target: &DataType, attempt: bool, zone: Zone) -> Result<ArrayRef> {
    let integer = parse_integer;
    match target {
        DataType::Int8 => parsed::<Int8Type>(value, target, attempt, |text| integer(text)?.try_into().ok()),
        DataType::Int16 => parsed::<Int16Type>(value, target, attempt, |text| integer(text)?.try_into().ok()),
        DataType::Int32 => parsed::<Int32Type>(value, target, attempt, |text| integer(text)?.try_into().ok()),
        DataType::Int64 => parsed::<Int64Type>(value, target, attempt, integer),
        DataType::Float32 => parsed::<Float32Type>(value, target, attempt, |text| Some(parse_float(text)? as f32)),
        DataType::Float64 => parsed::<Float64Type>(value, target, attempt, parse_float),
        DataType::Decimal128(precision, scale) => decimal_from_text(value, *precision, *scale, attempt),
        DataType::Boolean => {
            let texts = value.as_string::<i32>();
            let mut values = Vec::with_capacity(texts.len());
            for text in texts {
                let parsed = text.and_then(parse_boolean);
                if let (Some(text), None, false) = (text, parsed, attempt) {
                    return exec_err!("'{text}' cannot be cast to BOOLEAN");
                }
                values.push(parsed);
            }
            Ok(Arc::new(BooleanArray::from(values)))
        }
        DataType::Date32 => parsed::<Date32Type>(value, target, attempt, time::parse_date),
        DataType::Time32(_) => parsed::<Time32MillisecondType>(value, target, attempt, |text| {
            i32::try_from(time::parse_time(text)? / 1_000_000).ok()
        }),
        DataType::Time64(TimeUnit::Microsecond) => {
            parsed::<Time64MicrosecondType>(value, target, attempt, |text| Some(time::parse_time(text)? / 1000))
        }
        DataType::Time64(_) => parsed::<Time64NanosecondType>(value, target, attempt, time::parse_time),
        DataType::Timestamp(unit, _) => {
            let parse = |text: &str| time::instant(time::parse_timestamp(text)?, zone)?.to_unit(*unit);
            match unit {
                TimeUnit::Microsecond => parsed::<TimestampMicrosecondType>(value, target, attempt, parse),
                TimeUnit::Nanosecond => parsed::<TimestampNanosecondType>(value, target, attempt, parse),
                _ => parsed::<TimestampMillisecondType>(value, target, attempt, parse),
            }
        }
        DataType::Binary => Ok(arrow_cast(value, target)?),
        _ => exec_err!("STRING cannot be cast to {}", types::name(target)),
    }
}

fn decimal_from_text(value: &ArrayRef, precision: u8, scale: i8, attempt: bool) -> Result<ArrayRef> {
    let texts = value.as_string::<i32>();
    let mut values = Vec::with_capacity(texts.len());
    for text in texts {
        let parsed = text.and_then(|text| parse_decimal(text.trim(), scale));
        if let (Some(text), None, false) = (text, parsed, attempt) {
            return exec_err!("'{text}' cannot be cast to DECIMAL({precision}, {scale})");
        }
        let fitting = parsed.filter(|digits| decimal::fits(*digits, precision));
        if let (Some(text), None, false) = (text, fitting, attempt) {
            return exec_err!("'{text}' does not fit DECIMAL({precision}, {scale})");
        }
        values.push(fitting);
    }
    let array = PrimitiveArray::<Decimal128Type>::from_iter(values);
    Ok(Arc::new(array.with_precision_and_scale(precision, scale)?))
}

fn unary<F: ArrowPrimitiveType, T: ArrowPrimitiveType>(
    value: &ArrayRef,
    f: impl Fn(F::Native) -> T::Native,
) -> ArrayRef {
    Arc::new(value.as_primitive::<F>().unary::<_, T>(f))
}

macro_rules! narrow {
    ($value:expr, $target:expr, $($from:ident $from_type:pat => [$($to:ident $to_type:pat => $native:ty),*]);* $(;)?) => {
        match ($value.data_type(), $target) {
            $($(($from_type, $to_type) => Ok(unary::<$from, $to>($value, |number| number as $native)),)*)*
            (from, target) => exec_err!("{} cannot be cast to {}", types::name(from), types::name(target)),
        }
    };
}

/// Casts between non-decimal numeric types. Integers wrap and floats saturate, as in Java.
fn number(value: &ArrayRef, target: &DataType) -> Result<ArrayRef> {
    let from = value.data_type();
    if from.is_signed_integer() && (types::is_float(target) || from.primitive_width() < target.primitive_width()) {
        return Ok(arrow_cast(value, target)?);
    }
    narrow!(value, target,
        Int64Type DataType::Int64 => [
            Int32Type DataType::Int32 => i32, Int16Type DataType::Int16 => i16, Int8Type DataType::Int8 => i8];
        Int32Type DataType::Int32 => [Int16Type DataType::Int16 => i16, Int8Type DataType::Int8 => i8];
        Int16Type DataType::Int16 => [Int8Type DataType::Int8 => i8];
        Float64Type DataType::Float64 => [
            Int64Type DataType::Int64 => i64, Int32Type DataType::Int32 => i32, Float32Type DataType::Float32 => f32];
        Float32Type DataType::Float32 => [
            Int64Type DataType::Int64 => i64, Int32Type DataType::Int32 => i32, Float64Type DataType::Float64 => f64];
    )
    .or_else(|error| match target {
        // Java narrows a float to a small integer by way of an INT.
        DataType::Int8 | DataType::Int16 if types::is_float(from) => number(&number(value, &DataType::Int32)?, target),
        _ => Err(error),
    })
}

/// Casts numbers to an integer type, dropping the fractional part. Values that are out of range become null.
fn fitting(value: &ArrayRef, target: &DataType) -> Result<ArrayRef> {
    let whole: ArrayRef = match value.data_type() {
        DataType::Decimal128(_, scale) => {
            let factor = 10_i128.pow(u32::try_from(*scale).unwrap_or(0));
            let whole = |digits: i128| i64::try_from(digits / factor).ok();
            Arc::new(value.as_primitive::<Decimal128Type>().unary_opt::<_, Int64Type>(whole))
        }
        from if types::is_float(from) => {
            let numbers = arrow_cast(value, &DataType::Float64)?;
            let end = 2_f64.powi(63);
            let whole = |number: f64| (-end..end).contains(&number).then_some(number as i64);
            Arc::new(numbers.as_primitive::<Float64Type>().unary_opt::<_, Int64Type>(whole))
        }
        _ => Arc::clone(value),
    };
    // Arrow's cast gives null for an integer that does not fit.
    Ok(arrow_cast(&whole, target)?)
}

fn to_decimal(value: &ArrayRef, precision: u8, scale: i8) -> Result<ArrayRef> {
    let array: PrimitiveArray<Decimal128Type> = match value.data_type() {
        // Avoid a copy if all values fit. This is common when a product is written to a column with one digit less.
        DataType::Decimal128(_, from) if *from == scale => {
            let digits = value.as_primitive::<Decimal128Type>();
            let end = 10_u128.pow(u32::from(precision));
            match digits.values().iter().all(|digits| digits.unsigned_abs() < end) {
                true => digits.clone(),
                false => digits.unary_opt(|digits| (digits.unsigned_abs() < end).then_some(digits)),
            }
        }
        DataType::Decimal128(_, from) => {
            let from = *from;
            let fitting =
                |digits: i128| rescale(digits, from, scale).filter(|digits| decimal::fits(*digits, precision));
            value.as_primitive::<Decimal128Type>().unary_opt(fitting)
        }
        from if types::is_float(from) => {
            let values = arrow_cast(value, &DataType::Float64)?;
            // Convert through the shortest decimal string of the number, as Java's BigDecimal does.
            let fitting = |number: f64| {
                parse_decimal(&format!("{number:e}"), scale).filter(|digits| decimal::fits(*digits, precision))
            };
            values.as_primitive::<Float64Type>().unary_opt(fitting)
        }
        _ => {
            let values = arrow_cast(value, &DataType::Int64)?;
            let fitting =
                |number: i64| rescale(i128::from(number), 0, scale).filter(|digits| decimal::fits(*digits, precision));
            values.as_primitive::<Int64Type>().unary_opt(fitting)
        }
    };
    Ok(Arc::new(array.with_precision_and_scale(precision, scale)?))
}

fn from_decimal(value: &ArrayRef, scale: i8, target: &DataType) -> Result<ArrayRef> {
    let digits = value.as_primitive::<Decimal128Type>();
    let factor = 10_i128.pow(u32::try_from(scale).unwrap_or(0));
    Ok(match target {
        DataType::Float64 => Arc::new(digits.unary::<_, Float64Type>(|digits| decimal::to_f64(digits, scale))),
        DataType::Float32 => Arc::new(digits.unary::<_, Float32Type>(|digits| decimal::to_f64(digits, scale) as f32)),
        DataType::Int64 => Arc::new(digits.unary::<_, Int64Type>(|digits| (digits / factor) as i64)),
        _ => {
            let whole: ArrayRef = Arc::new(digits.unary::<_, Int64Type>(|digits| (digits / factor) as i64));
            number(&whole, target)?
        }
    })
}

/// Casts between date and time types without a time zone conversion. Excess fractional digits are truncated.
fn temporal(value: &ArrayRef, target: &DataType) -> Result<ArrayRef> {
    let from = value.data_type();
    let storage = arrow_storage(value)?;
    let counts = storage.as_primitive::<Int64Type>();
    let regroup = |f: &dyn Fn(i64) -> i64, target: &DataType| -> Result<ArrayRef> {
        let moved: ArrayRef = Arc::new(counts.unary::<_, Int64Type>(f));
        from_storage(&moved, target)
    };
    match (from, target) {
        (DataType::Timestamp(from, from_zone), DataType::Timestamp(to, to_zone))
            if from_zone.is_some() == to_zone.is_some() =>
        {
            let from = time::per_second(*from);
            let to = time::per_second(*to);
            if to >= from {
                return Ok(arrow_cast(value, target)?);
            }
            regroup(&|count| count.div_euclid(from / to), target)
        }
        (DataType::Timestamp(from, None), DataType::Date32) => {
            let per_day = time::per_second(*from) * time::DAY;
            regroup(&|count| count.div_euclid(per_day), target)
        }
        (DataType::Timestamp(from, None), DataType::Time32(to) | DataType::Time64(to)) => {
            let from = time::per_second(*from);
            let to = time::per_second(*to);
            let of_day = move |count: i64| count.rem_euclid(from * time::DAY);
            regroup(&|count| if to >= from { of_day(count) * (to / from) } else { of_day(count) / (from / to) }, target)
        }
        // A TIME becomes a TIMESTAMP on 1970-01-01.
        (
            DataType::Time32(from) | DataType::Time64(from),
            DataType::Time32(to) | DataType::Time64(to) | DataType::Timestamp(to, None),
        ) => {
            let from = time::per_second(*from);
            let to = time::per_second(*to);
            regroup(&|count| if to >= from { count * (to / from) } else { count / (from / to) }, target)
        }
        (DataType::Date32, DataType::Timestamp(_, None)) => Ok(arrow_cast(value, target)?),
        _ => exec_err!("{} cannot be cast to {}", types::name(from), types::name(target)),
    }
}

fn arrow_storage(value: &ArrayRef) -> Result<ArrayRef> {
    let narrow = matches!(value.data_type(), DataType::Date32 | DataType::Time32(_));
    let counts = if narrow { arrow_cast(value, &DataType::Int32)? } else { Arc::clone(value) };
    Ok(arrow_cast(&counts, &DataType::Int64)?)
}

fn from_storage(counts: &ArrayRef, data_type: &DataType) -> Result<ArrayRef> {
    let narrow = matches!(data_type, DataType::Date32 | DataType::Time32(_));
    let counts = if narrow { arrow_cast(counts, &DataType::Int32)? } else { Arc::clone(counts) };
    Ok(arrow_cast(&counts, data_type)?)
}

/// Truncates the fractional seconds to the given precision.
fn cut_time(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let value = column(arguments, 0)?;
    let Some(digits) = arguments.numbers::<Int32Type>(1)?.get(0) else { return exec_err!("a precision is missing") };
    let dropped = u32::try_from(i32::from(types::precision(value.data_type())) - digits).unwrap_or(0);
    let step = 10_i64.pow(dropped);
    let counts = arrow_storage(&value)?;
    let cut: ArrayRef = Arc::new(
        counts.as_primitive::<Int64Type>().unary::<_, Int64Type>(|count| count.saturating_sub(count.rem_euclid(step))),
    );
    arguments.finish(from_storage(&cut, value.data_type())?)
}

fn fit(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let length = arguments.numbers::<Int32Type>(1)?.get(0).unwrap_or(i32::MAX) as usize;
    let padded = arguments.array(2)?.as_boolean().value(0);
    Ok(ColumnarValue::Array(fitted(&arguments.array(0)?, length, padded, &mut 0)?))
}

/// Truncates strings to `length` characters, or binary values to `length` bytes. With `padded`, pads them with spaces
/// or zeros, and first adds their size to `padded_bytes`, the limited total of the function call.
fn fitted(value: &ArrayRef, length: usize, padded: bool, padded_bytes: &mut usize) -> Result<ArrayRef> {
    if padded {
        *padded_bytes = length.saturating_mul(value.len() - value.null_count()).saturating_add(*padded_bytes);
        bound::check(*padded_bytes)?;
    }
    if let Some(texts) = value.as_string_opt::<i32>() {
        if !padded && texts.offsets().lengths().all(|bytes| bytes <= length) {
            return Ok(Arc::clone(value));
        }
        return Ok(written(value, |row, out| {
            let text = texts.value(row);
            let end = text.char_indices().nth(length).map_or(text.len(), |(at, _)| at);
            out.push_str(&text[..end]);
            if padded {
                let missing = length.saturating_sub(text.chars().count());
                out.extend(std::iter::repeat_n(' ', missing));
            }
        }));
    }
    let bytes = value.as_binary::<i32>();
    let fit = |bytes: &[u8]| {
        let mut fitted = bytes[..bytes.len().min(length)].to_vec();
        if padded {
            fitted.resize(length, 0);
        }
        fitted
    };
    Ok(Arc::new(bytes.iter().map(|bytes| bytes.map(fit)).collect::<BinaryArray>()))
}

fn ensure(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let holds = arguments.array(0)?;
    let Some(row) = holds.as_boolean().iter().position(|holds| holds != Some(true)) else {
        return Ok(arguments.values[0].clone());
    };
    let show = |argument| -> Result<String> {
        let values = arguments.array(argument)?;
        Ok(datafusion::common::ScalarValue::try_from_array(&values, row.min(values.len().saturating_sub(1)))?
            .to_string())
    };
    let values = (3..arguments.values.len()).map(show).collect::<Result<Vec<_>>>()?;
    let error = weir_types::Error::invalid(show(1)?).with_detail(values.join(", ")).with_hint(show(2)?);
    Err(datafusion::error::DataFusionError::External(Box::new(error)))
}

fn not_null(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let value = arguments.array(0)?;
    if value.logical_null_count() > 0 {
        let column = arguments.text(1)?.get(0).unwrap_or_default();
        return exec_err!("column {column} is NOT NULL, but a NULL is written to it");
    }
    Ok(arguments.values[0].clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn padding_is_limited_before_it_is_allocated() {
        let text: ArrayRef = Arc::new(arrow::array::StringArray::from(vec!["a"]));
        let binary = arrow_cast(&text, &DataType::Binary).unwrap();
        for value in [text, binary] {
            assert!(fitted(&value, 2_000_000_000, true, &mut 0).is_err());
            assert!(fitted(&value, 2_000_000_000, false, &mut 0).is_ok());
            let mut total = bound::EVALUATION_BYTES_MAX - 3;
            assert!(fitted(&value, 3, true, &mut total).is_ok());
            assert!(fitted(&value, 3, true, &mut total).is_err());
        }
    }
}
