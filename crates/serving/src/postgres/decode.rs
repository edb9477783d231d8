//! Reads the values of parameters. Binary values are converted to the text format.

use std::fmt::Write;

use bytes::Buf;
use chrono::{DateTime, NaiveDate};

use super::encode::{EPOCH_DAYS, EPOCH_MICROSECONDS, NEGATIVE, write_time};
use crate::error::{StatementError, StatementResult, state};
use crate::sql::{Parameter, ParameterValue};
use crate::types::{PgType, Scalar};

/// The most digits in base 10,000 that a number may have on either side of its decimal point.
const NUMERIC_DIGITS_MAX: i32 = 64;

pub(super) fn parameter(kind: PgType, is_binary: bool, bytes: Option<&[u8]>) -> StatementResult<Parameter> {
    let Some(bytes) = bytes else { return Ok(Parameter { kind, value: ParameterValue::Null }) };
    if !is_binary {
        let text =
            str::from_utf8(bytes).map_err(|_| StatementError::invalid("22021", "a parameter is not valid UTF-8"))?;
        return Parameter::parse(kind, text.to_owned());
    }
    let value = if kind.is_array {
        array(kind.scalar, bytes).map(ParameterValue::Array)
    } else {
        scalar(kind.scalar, bytes).map(ParameterValue::Scalar)
    };
    let invalid =
        || StatementError::invalid(state::INVALID_BINARY, format!("a parameter is not a valid {}", kind.format(-1)));
    Ok(Parameter { kind, value: value.ok_or_else(invalid)? })
}

fn array(element: Scalar, mut bytes: &[u8]) -> Option<Vec<Option<String>>> {
    let dimensions = bytes.try_get_i32().ok()?;
    let _flags_and_type = bytes.try_get_u64().ok()?;
    let count = match dimensions {
        0 => 0,
        1 => bytes.try_get_u64().ok()? >> 32,
        _ => return None,
    };
    let mut elements = Vec::new();
    for _ in 0..count {
        let Ok(length) = usize::try_from(bytes.try_get_i32().ok()?) else {
            elements.push(None);
            continue;
        };
        elements.push(Some(scalar(element, bytes.split_off(..length)?)?));
    }
    bytes.is_empty().then_some(elements)
}

fn scalar(kind: Scalar, mut bytes: &[u8]) -> Option<String> {
    let length = kind.entry().length;
    if length > 0 && kind != Scalar::Name && bytes.len() != usize::from(length.unsigned_abs()) {
        return None;
    }
    let mut text = String::new();
    match kind {
        Scalar::Bool => write!(text, "{}", bytes.get_u8() != 0),
        Scalar::Int2 | Scalar::Int4 | Scalar::Int8 => write!(text, "{}", bytes.get_int(bytes.len())),
        Scalar::Oid => write!(text, "{}", bytes.get_u32()),
        Scalar::Float4 => write!(text, "{}", bytes.get_f32()),
        Scalar::Float8 => write!(text, "{}", bytes.get_f64()),
        Scalar::Numeric => return numeric(bytes),
        Scalar::Bytea => {
            text.write_str("\\x").and_then(|()| bytes.iter().try_for_each(|byte| write!(text, "{byte:02x}")))
        }
        Scalar::Uuid => write!(text, "{}", uuid::Uuid::from_u128(bytes.get_u128())),
        Scalar::Date => write!(text, "{}", NaiveDate::from_epoch_days(bytes.get_i32().checked_add(EPOCH_DAYS)?)?),
        Scalar::Time => write_time(bytes.get_u64(), &mut text),
        Scalar::Timestamp | Scalar::TimestampTz => {
            let instant = DateTime::from_timestamp_micros(bytes.get_i64().checked_add(EPOCH_MICROSECONDS)?)?;
            write!(text, "{}{}", instant.naive_utc(), if kind == Scalar::TimestampTz { "+00:00" } else { "" })
        }
        Scalar::Interval => {
            write!(text, "{} microseconds {} days {} months", bytes.get_i64(), bytes.get_i32(), bytes.get_i32())
        }
        Scalar::Text | Scalar::Varchar | Scalar::Name | Scalar::Bpchar | Scalar::Json => {
            text.write_str(str::from_utf8(bytes).ok()?)
        }
    }
    .ok()?;
    Some(text)
}

fn numeric(mut bytes: &[u8]) -> Option<String> {
    let count = bytes.try_get_u16().ok()?;
    let weight = i32::from(bytes.try_get_i16().ok()?);
    let sign = bytes.try_get_u16().ok()?;
    let scale = bytes.try_get_u16().ok()?;
    let digits =
        (0..count).map(|_| bytes.try_get_u16().ok().filter(|digit| *digit < 10_000)).collect::<Option<Vec<_>>>()?;
    let fraction_digits = i32::from(scale.div_ceil(4));
    if ![0, NEGATIVE].contains(&sign) || weight > NUMERIC_DIGITS_MAX || fraction_digits > NUMERIC_DIGITS_MAX {
        return None;
    }
    let digit = |power: i32| {
        format!("{:04}", usize::try_from(weight - power).ok().and_then(|index| digits.get(index)).unwrap_or(&0))
    };
    let whole: String = (0..=weight).rev().map(digit).collect();
    let fraction: String = (1..=fraction_digits).map(|place| digit(-place)).collect();
    let point = if scale > 0 { "." } else { "" };
    Some(format!(
        "{}{:0>1}{point}{}",
        if sign == NEGATIVE { "-" } else { "" },
        whole.trim_start_matches('0'),
        &fraction[..scale.into()]
    ))
}
