//! CAST and TRY_CAST where Flink and Arrow differ, padding and cutting to a length, and the NOT NULL check of sinks.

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
use chrono_tz::Tz;
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::decimal::{self, parse_decimal, rescale};
use super::temporal::{column, constant_text, function};
use crate::definition::{Arguments, Definition, Eval, Fails, Nulls, Param, Returns, Signature};
use crate::{time, types};
use text::{cut_zeros, written};

pub use text::to_text;
pub(crate) use text::write_double;

/// A value, one of the type that is wanted, and the time zone of a text that becomes a TIMESTAMP_LTZ.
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
    // A time, and how many digits of a second it keeps.
    function("$cut_time", &[Param::Temporal, Param::Int], 2, Returns::Argument(0), Nulls::Propagate, cut_time)
        .never_fails(),
    // The text of a TIMESTAMP, and how many digits of a second it has at least.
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
    // A value with parts, and how long texts and bytes are within it: `,v3,c5`.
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

/// Casts as Flink does. What does not fit fails, or is null if it is an attempt; a number with more digits than a DECIMAL has is
/// null always.
pub(crate) fn cast(value: &ArrayRef, target: &DataType, attempt: bool) -> Result<ArrayRef> {
    let from = value.data_type();
    if from == target {
        return Ok(Arc::clone(value));
    }
    match (from, target) {
        (DataType::Null, _) => Ok(new_null_array(target, value.len())),
        (DataType::Utf8, _) => from_text(value, target, attempt, Tz::UTC),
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
        (_, _) if types::is_temporal(from) && types::is_temporal(target) => temporal(value, target),
        (_, _) if from.is_nested() && attempt => nested::attempt(value, target),
        (_, _) if from.is_nested() => nested::by_parts(value, target),
        (DataType::Binary, _) | (_, DataType::Binary) => Ok(arrow_cast(value, target)?),
        _ => exec_err!("{} cannot be cast to {}", types::name(from), types::name(target)),
    }
}

/// Parses each text, or fails with the first that does not parse.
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

/// Integers as Flink reads them: spaces around, a sign, digits behind a point dropped.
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
    // Java's spellings: NaN, Infinity, and a type's letter behind.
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

/// Reads texts; those of TIMESTAMP_LTZ without an offset say what clocks of the zone show.
fn from_text(value: &ArrayRef, target: &DataType, attempt: bool, zone: Tz) -> Result<ArrayRef> {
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

/// Numbers other than decimals. Integers wrap and floats saturate, as in Java.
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

/// Numbers as integers, without what is behind the point; null where the type has no room for one.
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
        // Products are often written to a column with a digit less, and fit: then nothing is copied.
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
            // The shortest decimal text of the number is what Java's BigDecimal takes it for.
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

/// Dates and times without a zone; finer digits are dropped.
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
        // A time of day alone is one of the first day.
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

/// Drops the digits of a second that are not kept.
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
    Ok(ColumnarValue::Array(fitted(&arguments.array(0)?, length, padded)))
}

/// Texts or bytes, cut to a length in characters or bytes, and padded with spaces or zeros if asked to.
fn fitted(value: &ArrayRef, length: usize, padded: bool) -> ArrayRef {
    if let Some(texts) = value.as_string_opt::<i32>() {
        if !padded && texts.offsets().lengths().all(|bytes| bytes <= length) {
            return Arc::clone(value);
        }
        return written(value, |row, out| {
            let text = texts.value(row);
            let end = text.char_indices().nth(length).map_or(text.len(), |(at, _)| at);
            out.push_str(&text[..end]);
            if padded {
                let missing = length.saturating_sub(text.chars().count());
                out.extend(std::iter::repeat_n(' ', missing));
            }
        });
    }
    let bytes = value.as_binary::<i32>();
    let fit = |bytes: &[u8]| {
        let mut fitted = bytes[..bytes.len().min(length)].to_vec();
        if padded {
            fitted.resize(length, 0);
        }
        fitted
    };
    Arc::new(bytes.iter().map(|bytes| bytes.map(fit)).collect::<BinaryArray>())
}

fn not_null(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let value = arguments.array(0)?;
    if value.logical_null_count() > 0 {
        let column = arguments.text(1)?.get(0).unwrap_or_default();
        return exec_err!("column {column} is NOT NULL, but a NULL is written to it");
    }
    Ok(arguments.values[0].clone())
}
