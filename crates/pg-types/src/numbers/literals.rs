//! Parses the text formats of numbers.

use super::coefficient::Coefficient;
use super::decimal::Decimal;
use super::integers::Width;
use super::numeric::{self, INTEGER_DIGITS_MAX, Numeric, SCALE_MAX};
use crate::{Error, Result, Scalar, SqlState};

fn invalid_syntax(text: &str, target: Scalar) -> Error {
    let name = target.entry().standard_name;
    SqlState::INVALID_TEXT_REPRESENTATION.error(format!("invalid input syntax for type {name}: \"{text}\""))
}

fn out_of_range(text: &str, target: Scalar) -> Error {
    let name = target.entry().standard_name;
    SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error(format!("value \"{text}\" is out of range for type {name}"))
}

fn trim(text: &str) -> &str {
    text.trim_matches([' ', '\t', '\n', '\r', '\x0b', '\x0c'])
}

/// Returns whether a number has a minus sign, and the text after its sign.
fn split_sign(text: &str) -> (bool, &str) {
    (text.starts_with('-'), text.strip_prefix(['+', '-']).unwrap_or(text))
}

/// Returns the radix of an integer, and the text after its prefix.
fn split_radix(text: &str) -> (u8, &str) {
    let radix = match text.as_bytes() {
        [b'0', b'x' | b'X', ..] => 16,
        [b'0', b'o' | b'O', ..] => 8,
        [b'0', b'b' | b'B', ..] => 2,
        _ => return (10, text),
    };
    (radix, text[2..].strip_prefix('_').unwrap_or(&text[2..]))
}

/// Appends the values of the leading digits, between which single underscores may occur, and returns the remaining text.
fn take_digits<'a>(text: &'a str, radix: u8, digits: &mut Vec<u8>) -> &'a str {
    let mut end = 0;
    for (index, character) in text.char_indices() {
        match character.to_digit(radix.into()) {
            Some(digit) => {
                digits.push(digit as u8);
                end = index + 1;
            }
            None if character == '_' && index == end && end > 0 => {}
            None => break,
        }
    }
    &text[end..]
}

/// Returns the value of digits, or `u64::MAX` if it is greater.
fn saturating_value(digits: &[u8], radix: u8) -> u64 {
    digits.iter().fold(0, |sum: u64, digit| sum.saturating_mul(radix.into()).saturating_add((*digit).into()))
}

pub(super) fn parse_integer(text: &str, width: Width) -> Result<i64> {
    let value = match text.parse::<i64>() {
        Ok(value) => i128::from(value),
        Err(_) => {
            let (is_negative, unsigned) = split_sign(trim(text));
            let (radix, rest) = split_radix(unsigned);
            let mut digits = Vec::new();
            if !take_digits(rest, radix, &mut digits).is_empty() || digits.is_empty() {
                return Err(invalid_syntax(text, width.scalar()));
            }
            i128::from(saturating_value(&digits, radix)) * if is_negative { -1 } else { 1 }
        }
    };
    width.check(value.try_into().ok()).map_err(|_| out_of_range(text, width.scalar()))
}

/// Parses a `real` or a `double precision`.
pub(super) fn parse_float(text: &str, target: Scalar) -> Result<f64> {
    let number = trim(text);
    if split_radix(split_sign(number).1).0 == 16 {
        return Err(Error::unsupported("a hexadecimal floating-point number").with_hint("Use decimal digits."));
    }
    let value = if target == Scalar::Float4 { number.parse::<f32>().map(f64::from) } else { number.parse() };
    let value = value.map_err(|_| invalid_syntax(text, target))?;
    let mut mantissa = number.bytes().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    if (value == 0.0 || value.is_infinite()) && mantissa.any(|byte| matches!(byte, b'1'..=b'9')) {
        return Err(out_of_range(text, target));
    }
    Ok(value)
}

pub(super) fn parse_numeric(text: &str) -> Result<Numeric> {
    let invalid = || invalid_syntax(text, Scalar::Numeric);
    let (is_negative, unsigned) = split_sign(trim(text));
    if trim(text).eq_ignore_ascii_case("nan") {
        return Ok(Numeric::NAN);
    }
    if unsigned.eq_ignore_ascii_case("inf") || unsigned.eq_ignore_ascii_case("infinity") {
        return Ok(if is_negative { Numeric::NEGATIVE_INFINITY } else { Numeric::INFINITY });
    }

    let (radix, rest) = split_radix(unsigned);
    let mut digits = Vec::new();
    let mut rest = take_digits(rest, radix, &mut digits);
    let integer_digits = digits.len();
    if let (10, Some(fraction)) = (radix, rest.strip_prefix('.')) {
        rest = take_digits(fraction, radix, &mut digits);
    }
    if digits.is_empty() {
        return Err(invalid());
    }
    let mut scale = (digits.len() - integer_digits) as i64;
    if let (10, Some(exponent)) = (radix, rest.strip_prefix(['e', 'E'])) {
        (scale, rest) = take_exponent(exponent).map(|(exponent, rest)| (scale - exponent, rest)).ok_or_else(invalid)?;
    }
    if !rest.is_empty() {
        return Err(invalid());
    }

    let significant = &digits[digits.iter().take_while(|digit| **digit == 0).count()..];
    // The conversion takes quadratic time, so the length is checked first.
    let length = (significant.len() as f64 * f64::from(radix).log10()) as i64;
    let length_max = if significant.is_empty() { EXPONENT_MAX } else { i64::from(INTEGER_DIGITS_MAX) + 1 };
    if scale > SCALE_MAX.into() || length - scale > length_max {
        return Err(numeric::overflow());
    }
    let value = Decimal::new(Coefficient::from_digits(significant, radix), scale as i32);
    Numeric::new(if is_negative { -&value } else { value })
}

/// The largest exponent that PostgreSQL accepts, even for zero.
const EXPONENT_MAX: i64 = i32::MAX as i64 / 2;

/// Returns a leading exponent, which is limited to the range of `u32`, and the remaining text.
fn take_exponent(text: &str) -> Option<(i64, &str)> {
    let (is_negative, unsigned) = split_sign(text);
    let mut digits = Vec::new();
    let rest = take_digits(unsigned, 10, &mut digits);
    let magnitude = i64::from(u32::try_from(saturating_value(&digits, 10)).unwrap_or(u32::MAX));
    (!digits.is_empty()).then_some((if is_negative { -magnitude } else { magnitude }, rest))
}
