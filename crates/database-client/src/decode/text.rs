//! Parses the text forms of database values. Each function returns `None` for malformed or out-of-range input.

use chrono::{Datelike, NaiveDate};

pub(super) const DAY_MICROS: i64 = 86_400_000_000;

/// The number of 1970-01-01 if 0001-01-01 is day 1.
const EPOCH_DAY: i32 = 719_163;

pub(super) fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Parses an integer, which may have a fraction of zeros.
pub(super) fn integer(text: &[u8]) -> Option<i64> {
    unsigned(text).or_else(|| {
        let (whole, fraction) = split(text, b'.');
        if fraction.iter().all(|digit| *digit == b'0') { parse(whole) } else { None }
    })
}

fn unsigned(digits: &[u8]) -> Option<i64> {
    if digits.is_empty() || digits.len() > 18 {
        return None;
    }
    digits.iter().try_fold(0, |value, digit| digit.is_ascii_digit().then(|| value * 10 + i64::from(digit - b'0')))
}

/// Splits at the first `separator`. The second part is empty if there is none.
fn split(text: &[u8], separator: u8) -> (&[u8], &[u8]) {
    text.iter().position(|byte| *byte == separator).map_or((text, &[]), |at| (&text[..at], &text[at + 1..]))
}

/// Parses a number into units of `10^-scale`. Halves are rounded away from zero.
pub(super) fn decimal(text: &[u8], scale: i8) -> Option<i128> {
    let magnitude = text.strip_prefix(b"-");
    if let Some(value) = short_decimal(magnitude.unwrap_or(text), scale) {
        return Some(if magnitude.is_some() { -value } else { value });
    }
    let (mantissa, exponent) = split(magnitude.unwrap_or(text), b'e');
    let exponent: i16 = if exponent.is_empty() { 0 } else { parse(exponent)? };
    let (whole, fraction) = split(mantissa, b'.');
    if mantissa.is_empty() || !whole.iter().chain(fraction).all(u8::is_ascii_digit) {
        return None;
    }
    let Ok(kept) = usize::try_from(whole.len() as i64 + i64::from(exponent) + i64::from(scale)) else { return Some(0) };
    let mut digits = whole.iter().chain(fraction).map(|digit| digit - b'0').chain(std::iter::repeat(0));
    let value =
        digits.by_ref().take(kept).try_fold(0_i128, |value, digit| value.checked_mul(10)?.checked_add(digit.into()))?;
    let value = value.checked_add(i128::from(digits.next()? >= 5))?;
    Some(if magnitude.is_some() { -value } else { value })
}

/// Parses an unsigned number that needs neither rounding nor more than 64 bits.
fn short_decimal(text: &[u8], scale: i8) -> Option<i128> {
    let scale = usize::try_from(scale).ok()?;
    let (whole, fraction) = split(text, b'.');
    if whole.len() + scale > 18 || fraction.len() > scale {
        return None;
    }
    let fraction_units = if fraction.is_empty() { 0 } else { unsigned(fraction)? };
    let units = unsigned(whole)? * 10_i64.pow(fraction.len() as u32) + fraction_units;
    Some((units * 10_i64.pow((scale - fraction.len()) as u32)).into())
}

/// Parses `HH:MM:SS[.ffffff]` into microseconds since midnight.
pub(super) fn time(text: &[u8]) -> Option<i64> {
    let (clock, fraction) = split(text, b'.');
    let [_, _, b':', _, _, b':', _, _] = clock else { return None };
    let seconds = unsigned(&clock[..2])? * 3600 + unsigned(&clock[3..5])? * 60 + unsigned(&clock[6..])?;
    let micros = if fraction.is_empty() {
        0
    } else {
        unsigned(fraction)? * 10_i64.pow(6_u32.checked_sub(fraction.len() as u32)?)
    };
    Some(seconds * 1_000_000 + micros).filter(|micros| *micros < DAY_MICROS)
}

/// Parses a date or a timestamp of a UTC session into microseconds since the epoch.
pub(super) fn timestamp(text: &[u8]) -> Option<i64> {
    let before_era = text.strip_suffix(b" BC");
    let text = before_era.unwrap_or(text);
    let (date, clock) = split(text.strip_suffix(b"+00").unwrap_or(text), b' ');
    let (year, rest) = split(date, b'-');
    let [_, _, b'-', _, _] = rest else { return None };
    let year = i32::try_from(unsigned(year)?).ok()?;
    let year = if before_era.is_some() { 1 - year } else { year };
    let date = NaiveDate::from_ymd_opt(year, unsigned(&rest[..2])? as u32, unsigned(&rest[3..])? as u32)?;
    let micros = if clock.is_empty() { 0 } else { time(clock)? };
    Some(i64::from(date.num_days_from_ce() - EPOCH_DAY) * DAY_MICROS + micros)
}

/// Returns the timestamp that stands for `infinity` or `-infinity`.
pub(super) fn infinity(text: &[u8]) -> Option<i64> {
    match text {
        b"infinity" => timestamp(b"9999-12-31"),
        b"-infinity" => timestamp(b"0001-01-01"),
        _ => None,
    }
}

/// Returns whether a MySQL date has a zero month or day.
pub(super) fn is_zero_date(text: &[u8]) -> bool {
    text.get(4..7) == Some(b"-00") || text.get(7..10) == Some(b"-00")
}

/// Appends the bytes of a `bytea` in hex format.
pub(super) fn bytea(text: &[u8], bytes: &mut Vec<u8>) -> Option<()> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    for pair in text.strip_prefix(b"\\x")?.chunks(2) {
        bytes.push((digit(pair.first()?)? * 16 + digit(pair.get(1)?)?) as u8);
    }
    Some(())
}

/// Calls `element` with each element of a PostgreSQL array, or with `None` for NULL. A subarray is passed in its text
/// form.
pub(super) fn array(
    text: &[u8],
    scratch: &mut Vec<u8>,
    element: &mut dyn FnMut(Option<&[u8]>) -> Option<()>,
) -> Option<()> {
    // Bounds precede an array that does not start at index 1.
    let text = if text.starts_with(b"[") { split(text, b'=').1 } else { text };
    let mut rest = text.strip_prefix(b"{")?.strip_suffix(b"}")?;
    while !rest.is_empty() {
        let (item, after) = rest.split_at(element_length(rest));
        rest = after.get(1..).unwrap_or_default();
        let Some(quoted) = item.strip_prefix(b"\"") else {
            element(Some(item).filter(|item| *item != b"NULL"))?;
            continue;
        };
        scratch.clear();
        let mut bytes = quoted.strip_suffix(b"\"")?.iter().copied();
        while let Some(byte) = bytes.next() {
            scratch.push(if byte == b'\\' { bytes.next()? } else { byte });
        }
        element(Some(scratch))?;
    }
    Some(())
}

fn element_length(text: &[u8]) -> usize {
    let mut depth = 0_isize;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (index, byte) in text.iter().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'{' => depth += 1,
            b'}' => depth -= 1,
            b',' if depth == 0 => return index,
            _ => {}
        }
    }
    text.len()
}
