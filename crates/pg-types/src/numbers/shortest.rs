//! Writes floating-point numbers with the fewest digits that identify them.

use std::ops::Range;

use num_bigint::BigInt;

use super::Numeric;
use super::decimal::Decimal;

/// Returns the text format of a `double precision`.
pub fn format_float(value: f64) -> String {
    let mut text = String::new();
    write_float8(value, &mut text);
    text
}

pub(super) fn write_float8(value: f64, text: &mut String) {
    write(value, ryu::Buffer::new().format(value), 1e-4..1e15, f64::MANTISSA_DIGITS, text);
}

pub(super) fn write_float4(value: f32, text: &mut String) {
    write(value.into(), ryu::Buffer::new().format(value), 1e-4_f32.into()..1e6, f32::MANTISSA_DIGITS, text);
}

/// Appends a value, given its `shortest` digits and the magnitudes that are written without an exponent.
fn write(value: f64, shortest: &str, positional: Range<f64>, mantissa_bits: u32, text: &mut String) {
    if value == 0.0 || positional.contains(&value.abs()) {
        return text.push_str(shortest.strip_suffix(".0").unwrap_or(shortest));
    }
    let number = Numeric::parse(shortest).unwrap_or(Numeric::NAN);
    let Some(mut decimal) = number.finite().map(Decimal::abs) else { return text.push_str(&number.to_string()) };
    if value.abs() >= (1_u64 << mantissa_bits) as f64 {
        decimal = avoid_midpoint(value.abs(), decimal, mantissa_bits);
    }
    let digits = decimal.coefficient.to_string();
    let (first, others) = digits.trim_end_matches('0').split_at(1);
    let sign = if value < 0.0 { "-" } else { "" };
    let point = if others.is_empty() { "" } else { "." };
    text.push_str(&format!("{sign}{first}{point}{others}e{:+03}", decimal.exponent()));
}

/// Adds digits to a number that lies exactly between the integral `value` and a neighbour. PostgreSQL never writes such a
/// number, because its meaning depends on the reader's rounding.
fn avoid_midpoint(value: f64, shortest: Decimal, mantissa_bits: u32) -> Decimal {
    const EXPONENT_BIAS: u64 = 1023;
    const FRACTION_BITS: u32 = f64::MANTISSA_DIGITS - 1;
    let exponent = (value.to_bits() >> FRACTION_BITS) - EXPONENT_BIAS;
    let mantissa = value.to_bits() & ((1 << FRACTION_BITS) - 1) | 1 << FRACTION_BITS;
    let exact = Decimal::new((BigInt::from(mantissa) << exponent >> FRACTION_BITS).into(), 0);
    let half_gap = Decimal::new((BigInt::from(1) << (exponent - u64::from(mantissa_bits))).into(), 0);
    let is_inside = |candidate: &Decimal| (candidate - &exact).abs() < half_gap;
    if is_inside(&shortest) {
        return shortest;
    }
    (-exact.exponent()..0).map(|scale| exact.round(scale)).find(is_inside).unwrap_or(exact)
}
