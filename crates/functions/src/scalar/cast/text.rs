//! Formats values as strings for CAST to STRING.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, StringBuilder};
use arrow::compute::kernels::cast::cast as arrow_cast;
use arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type, IntervalUnit,
    IntervalYearMonthType, TimeUnit,
};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::nested;
use crate::definition::Arguments;
use crate::scalar::decimal;
use crate::scalar::write::texts;
use crate::time::{self, Local};
use crate::types;

/// Builds a string column by calling `write` for each non-null row.
pub(super) fn written(value: &ArrayRef, mut write: impl FnMut(usize, &mut String)) -> ArrayRef {
    let mut builder = StringBuilder::with_capacity(value.len(), value.len() * 12);
    let mut text = String::new();
    for row in 0..value.len() {
        if value.is_null(row) {
            builder.append_null();
        } else {
            text.clear();
            write(row, &mut text);
            builder.append_value(&text);
        }
    }
    Arc::new(builder.finish())
}

/// Casts a column to STRING.
///
/// # Errors
/// Fails if the type has no string representation.
pub fn to_text(value: &ArrayRef) -> Result<ArrayRef> {
    let digits = usize::from(types::precision(value.data_type()));
    Ok(match value.data_type() {
        DataType::Boolean => {
            let flags = value.as_boolean();
            written(value, |row, out| out.push_str(if flags.value(row) { "TRUE" } else { "FALSE" }))
        }
        DataType::Float32 => {
            let values = value.as_primitive::<Float32Type>();
            written(value, |row, out| java_float(&format!("{:e}", values.value(row)), out))
        }
        DataType::Float64 => {
            let values = value.as_primitive::<Float64Type>();
            written(value, |row, out| write_double(values.value(row), out))
        }
        DataType::Decimal128(_, scale) => {
            let values = value.as_primitive::<Decimal128Type>();
            let scale = *scale;
            written(value, |row, out| decimal::write(values.value(row), scale, out))
        }
        DataType::Date32 => {
            let days = value.as_primitive::<Date32Type>();
            written(value, |row, out| time::write_date(i64::from(days.value(row)), out))
        }
        DataType::Timestamp(unit, None) => {
            let unit = *unit;
            let values = arrow_cast(value, &DataType::Int64)?;
            let values = values.as_primitive::<Int64Type>();
            written(value, |row, out| Local::from_unit(values.value(row), unit).write(digits, out))
        }
        DataType::Time32(unit) | DataType::Time64(unit) => {
            let unit = *unit;
            let storage = if unit == TimeUnit::Millisecond { DataType::Int32 } else { DataType::Int64 };
            let values = arrow_cast(&arrow_cast(value, &storage)?, &DataType::Int64)?;
            let values = values.as_primitive::<Int64Type>();
            // TIME(0), the default, has the same unit as TIME(3), so the fraction is shown only if it is nonzero.
            let digits = if unit == TimeUnit::Millisecond { 0 } else { digits };
            written(value, |row, out| time::show_time(values.value(row), unit, digits, out))
        }
        DataType::Duration(_) => {
            let millis = arrow_cast(&arrow_cast(value, &DataType::Duration(TimeUnit::Millisecond))?, &DataType::Int64)?;
            let millis = millis.as_primitive::<Int64Type>();
            written(value, |row, out| time::write_interval(millis.value(row), out))
        }
        DataType::Interval(IntervalUnit::YearMonth) => {
            let months = value.as_primitive::<IntervalYearMonthType>();
            written(value, |row, out| {
                let months = months.value(row);
                let sign = if months < 0 { '-' } else { '+' };
                let months = months.unsigned_abs();
                out.push_str(&format!("{sign}{}-{:02}", months / 12, months % 12));
            })
        }
        DataType::Binary => {
            let bytes: &BinaryArray = value.as_binary();
            written(value, |row, out| out.push_str(&String::from_utf8_lossy(bytes.value(row))))
        }
        from if from.is_signed_integer() => arrow_cast(value, &DataType::Utf8)?,
        from if from.is_nested() => nested::to_text(value)?,
        from => return exec_err!("{} cannot be cast to STRING", types::name(from)),
    })
}

/// Trims trailing zeros from timestamp strings, keeping the given number of fractional digits.
pub(super) fn cut_zeros(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let digits = arguments.numbers::<Int32Type>(1)?;
    texts(arguments, |row, out| {
        let text = text.get(row)?;
        let digits = usize::try_from(digits.get(row)?).ok()?;
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let kept = fraction.get(..fraction.trim_end_matches('0').len().max(digits)).unwrap_or(fraction);
        out.extend([whole, if kept.is_empty() { "" } else { "." }, kept]);
        Some(())
    })
}

/// Appends a DOUBLE in Java's format.
pub(crate) fn write_double(number: f64, out: &mut String) {
    java_float(&format!("{number:e}"), out);
}

/// Converts a number from Rust's shortest scientific notation to Java's format and appends it.
fn java_float(scientific: &str, out: &mut String) {
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        out.push_str(match scientific {
            "inf" => "Infinity",
            "-inf" => "-Infinity",
            other => other,
        });
        return;
    };
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let (sign, mantissa) = mantissa.strip_prefix('-').map_or(("", mantissa), |rest| ("-", rest));
    let (first, rest) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    out.push_str(sign);
    if first == "0" {
        out.push_str("0.0");
    } else if (-3..7).contains(&exponent) {
        if exponent < 0 {
            out.push_str("0.");
            out.extend(std::iter::repeat_n('0', (-exponent - 1) as usize));
            out.extend([first, rest]);
        } else {
            let (whole, fraction) = rest.split_at(rest.len().min(exponent as usize));
            out.extend([first, whole]);
            out.extend(std::iter::repeat_n('0', exponent as usize - whole.len()));
            out.push('.');
            out.push_str(if fraction.is_empty() { "0" } else { fraction });
        }
    } else {
        let rest = if rest.is_empty() { "0" } else { rest };
        out.push_str(&format!("{first}.{rest}E{exponent}"));
    }
}
