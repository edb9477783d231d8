//! Parses the strings of interval literals.

use sqlparser::ast::{self, DateTimeField};
use sqlparser::tokenizer::Location;
use weir_types::Result;

use crate::error::invalid;

/// The value of an interval literal.
pub(crate) enum IntervalValue {
    Months(i32),
    Millis(i64),
}

/// Returns the length of a day-time interval literal in milliseconds.
pub(crate) fn interval_ms(expr: &ast::Expr, at: Location) -> Result<i64> {
    let ast::Expr::Interval(interval) = expr else {
        return Err(invalid(at, format!("expected an INTERVAL, found {expr}")).with_hint("Write INTERVAL '10' SECOND."));
    };
    match interval_of(interval, at)? {
        IntervalValue::Millis(millis) => Ok(millis),
        IntervalValue::Months(_) => {
            Err(invalid(at, "an interval of months or years has no fixed length").with_hint("Write it in days."))
        }
    }
}

/// Returns the value of an interval literal.
pub(crate) fn interval_of(interval: &ast::Interval, at: Location) -> Result<IntervalValue> {
    let ast::Interval { value, leading_field, leading_precision: _, last_field, fractional_seconds_precision: _ } =
        interval;
    let malformed =
        || invalid(at, format!("{interval} is not an interval")).with_hint("Write it like INTERVAL '10' SECOND.");
    let (opposite, text) = signed(value).ok_or_else(malformed)?;
    if leading_field.is_none() {
        return with_units(text, opposite).ok_or_else(malformed);
    }
    let first = leading_field.as_ref().and_then(unit_of).ok_or_else(malformed)?;
    let last = match last_field {
        Some(field) => unit_of(field).ok_or_else(malformed)?,
        None => first,
    };
    let (negative, text) = match text.trim().strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.trim().trim_start_matches('+')),
    };
    let sign = if negative != opposite { -1 } else { 1 };
    if first <= 1 || first == 7 {
        let months = months(text, first, last).and_then(|months| months.checked_mul(sign));
        return months.map(IntervalValue::Months).ok_or_else(malformed);
    }
    let millis = millis(text, first, last).and_then(|millis| millis.checked_mul(i64::from(sign)));
    millis.map(IntervalValue::Millis).ok_or_else(malformed)
}

/// Parses an interval in the style of other databases, such as `90 days` or `1 day 2 hours`.
fn with_units(text: &str, opposite: bool) -> Option<IntervalValue> {
    const UNITS: [(&str, i64); 6] = [
        ("week", 604_800_000),
        ("day", 86_400_000),
        ("hour", 3_600_000),
        ("minute", 60_000),
        ("second", 1000),
        ("millisecond", 1),
    ];
    let sign = if opposite { -1 } else { 1 };
    let words: Vec<&str> = text.split_whitespace().collect();
    let mut months = 0_i32;
    let mut millis = 0_i64;
    for pair in words.chunks(2) {
        let [count, unit] = pair else { return None };
        let count = count.parse::<i64>().ok()?;
        let unit = unit.to_lowercase();
        let unit = match unit.strip_suffix('s').unwrap_or(&unit) {
            "mon" => "month",
            "min" => "minute",
            "sec" => "second",
            unit => unit,
        };
        match (unit, UNITS.iter().find(|(known, _)| *known == unit)) {
            (_, Some((_, size))) => millis = millis.checked_add(count.checked_mul(*size)?)?,
            ("month", _) => months = months.checked_add(i32::try_from(count).ok()?)?,
            ("year", _) => months = months.checked_add(i32::try_from(count.checked_mul(12)?).ok()?)?,
            _ => return None,
        }
    }
    match (months, millis) {
        _ if words.is_empty() => None,
        (0, millis) => millis.checked_mul(sign).map(IntervalValue::Millis),
        (months, 0) => months.checked_mul(sign as i32).map(IntervalValue::Months),
        // Months have no fixed length, so they cannot be combined with days or smaller units.
        _ => None,
    }
}

/// Unwraps an optionally signed string literal such as `-'1'`. Returns whether it is negated, and its content.
pub(crate) fn signed(value: &ast::Expr) -> Option<(bool, &str)> {
    match value {
        ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::SingleQuotedString(text), .. }) => {
            Some((false, text.as_str()))
        }
        ast::Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } => signed(expr).map(|(minus, text)| (!minus, text)),
        ast::Expr::UnaryOp { op: ast::UnaryOperator::Plus, expr } => signed(expr),
        _ => None,
    }
}

/// Maps an interval unit to an index: year 0, month 1, day 2, hour 3, minute 4, second 5, week 6 and quarter 7.
fn unit_of(field: &DateTimeField) -> Option<usize> {
    Some(match field {
        DateTimeField::Year | DateTimeField::Years => 0,
        DateTimeField::Month | DateTimeField::Months => 1,
        DateTimeField::Day | DateTimeField::Days => 2,
        DateTimeField::Hour | DateTimeField::Hours => 3,
        DateTimeField::Minute | DateTimeField::Minutes => 4,
        DateTimeField::Second | DateTimeField::Seconds => 5,
        DateTimeField::Week(None) | DateTimeField::Weeks => 6,
        DateTimeField::Quarter => 7,
        _ => return None,
    })
}

fn months(text: &str, first: usize, last: usize) -> Option<i32> {
    match (first, last) {
        (0, 0) => text.parse::<i32>().ok()?.checked_mul(12),
        (7, 7) => text.parse::<i32>().ok()?.checked_mul(3),
        (1, 1) => text.parse().ok(),
        (0, 1) => {
            let (years, months) = text.split_once('-')?;
            years.parse::<i32>().ok()?.checked_mul(12)?.checked_add(months.parse().ok()?)
        }
        _ => None,
    }
}

fn millis(text: &str, first: usize, last: usize) -> Option<i64> {
    const FACTORS: [i64; 7] = [0, 0, 86_400_000, 3_600_000, 60_000, 1000, 7 * 86_400_000];
    if first == 6 || last == 6 {
        return if first == last { text.parse::<i64>().ok()?.checked_mul(FACTORS[6]) } else { None };
    }
    let parts: Vec<&str> = text.split([' ', ':']).filter(|part| !part.is_empty()).collect();
    if last < first || parts.len() != last - first + 1 {
        return None;
    }
    let mut total = 0_i64;
    for (unit, part) in (first..).zip(parts) {
        let amount = if unit == 5 { seconds(part)? } else { part.parse::<i64>().ok()?.checked_mul(FACTORS[unit])? };
        total = total.checked_add(amount)?;
    }
    Some(total)
}

/// Parses seconds such as `1.5` into milliseconds. Finer digits are dropped, since intervals have millisecond
/// precision.
fn seconds(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction: String = fraction.chars().chain("000".chars()).take(3).collect();
    whole.parse::<i64>().ok()?.checked_mul(1000)?.checked_add(fraction.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_interval_has_no_opposite() {
        let smallest = "-9223372036854775808 milliseconds";
        assert!(matches!(with_units(smallest, false), Some(IntervalValue::Millis(i64::MIN))));
        assert!(with_units(smallest, true).is_none());
        assert!(with_units("-2147483648 months", true).is_none());
    }
}
