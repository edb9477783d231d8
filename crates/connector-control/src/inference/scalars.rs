//! Infers the type of one value in a text format.
//!
//! Only unambiguous notations get a type. `007` and `1,5` remain strings, so they are read as written.

use chrono::{NaiveDate, NaiveTime};
use weir_formats::numbers::{decimal_digits, fits_double};

use super::column_type::{ColumnType, DOUBLE_BITS};

/// Returns whether `text` is one of the strings that R, spreadsheets and databases write for a missing value.
pub(super) fn is_null_marker(text: &str) -> bool {
    const MARKERS: [&str; 12] = ["NA", "N/A", "#N/A", "n.a.", "NULL", "None", "nil", "\\N", "-", "--", "?", "."];
    MARKERS.iter().any(|marker| marker.eq_ignore_ascii_case(text))
}

/// Returns the type of a CSV field or a partition value.
pub(super) fn of_text(text: &str) -> ColumnType {
    let text = text.trim();
    if text.is_empty() {
        ColumnType::Unknown
    } else if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") {
        ColumnType::Boolean
    } else {
        of_number(text).or_else(|| of_time(text)).unwrap_or(ColumnType::String)
    }
}

/// Returns the type of a number, or `None` if `text` is not one. It is STRING if no numeric type preserves the number.
pub(super) fn of_number(text: &str) -> Option<ColumnType> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    if matches!(unsigned, "NaN" | "nan" | "Infinity" | "inf") {
        return Some(ColumnType::Double);
    }
    if !unsigned.starts_with(|first: char| first.is_ascii_digit() || first == '.') {
        return None;
    }
    let value = text.parse::<f64>().ok()?;
    if matches!(unsigned.as_bytes(), [b'0', b'0'..=b'9', ..]) || !value.is_finite() {
        return Some(ColumnType::String);
    }
    if !unsigned.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(ColumnType::Fraction { digits: decimal_digits(text), needs_decimal: !fits_double(text) });
    }
    Some(match text.parse::<i64>() {
        Ok(integer) if integer.unsigned_abs() < 1 << (DOUBLE_BITS - 1) => ColumnType::Integer { bits: DOUBLE_BITS },
        Ok(_) => ColumnType::Integer { bits: 64 },
        Err(_) => ColumnType::Fraction { digits: decimal_digits(text), needs_decimal: true },
    })
}

/// Returns the type of a date, time or timestamp in ISO 8601 notation, or `None` for any other string.
pub(super) fn of_time(text: &str) -> Option<ColumnType> {
    let Some(rest) = after_pattern(text, "0000-00-00") else {
        // Require seconds, because `12:30` may be a duration or a score.
        after_pattern(text, "00:00:00")?;
        let (precision, rest) = time_of_day(text)?;
        return rest.is_empty().then_some(ColumnType::Time { precision });
    };
    let year = text[..4].parse().ok().filter(|year| *year > 0)?;
    NaiveDate::from_ymd_opt(year, text[5..7].parse().ok()?, text[8..10].parse().ok()?)?;
    if rest.is_empty() {
        return Some(ColumnType::Date);
    }
    let (precision, zone) = time_of_day(rest.strip_prefix([' ', 'T'])?)?;
    let is_offset =
        |offset: &str| ["00", "0000", "00:00"].iter().any(|pattern| after_pattern(offset, pattern) == Some(""));
    let has_zone = zone == "Z" || zone.strip_prefix(['+', '-']).is_some_and(is_offset);
    (has_zone || zone.is_empty()).then_some(ColumnType::Timestamp { precision, has_zone })
}

/// Parses `HH:mm[:ss[.fraction]]`. Returns the precision that holds it, and the rest of the string.
fn time_of_day(text: &str) -> Option<(u8, &str)> {
    let rest = after_pattern(text, "00:00")?;
    let after_seconds = after_pattern(rest, ":00");
    let second = if after_seconds.is_some() { rest[1..3].parse().ok()? } else { 0 };
    NaiveTime::from_hms_opt(text[..2].parse().ok()?, text[3..5].parse().ok()?, second)?;
    let Some(fraction) = after_seconds.and_then(|rest| rest.strip_prefix('.')) else {
        return Some((6, after_seconds.unwrap_or(rest)));
    };
    let (digits, rest) = fraction.split_at(fraction.bytes().take_while(u8::is_ascii_digit).count());
    let precision = if digits.trim_end_matches('0').len() > 6 { 9 } else { 6 };
    (1..=9).contains(&digits.len()).then_some((precision, rest))
}

/// Returns the rest of `text` if it begins with `pattern`, in which `0` stands for any digit.
fn after_pattern<'t>(text: &'t str, pattern: &str) -> Option<&'t str> {
    let (start, rest) = text.split_at_checked(pattern.len())?;
    let matches = |(byte, wanted): (u8, u8)| byte == wanted || (wanted == b'0' && byte.is_ascii_digit());
    start.bytes().zip(pattern.bytes()).all(matches).then_some(rest)
}
