//! The roots, powers and logarithms of `numeric`.
//!
//! Each function estimates the magnitude of its result, derives PostgreSQL's scale from it, and computes with guard digits.

use std::cmp::Ordering;
use std::f64::consts::{LN_10, LOG10_2, LOG10_E};

use super::coefficient::Coefficient;
use super::decimal::{Decimal, GROUP_DIGITS, INEXACT_SCALE_MAX, SIGNIFICANT_DIGITS_MIN};
use super::division_by_zero;
use super::numeric::{self, INTEGER_DIGITS_MAX, Numeric, Value};
use crate::{Error, Result, SqlState};

const GUARD_DIGITS: i32 = 12;

/// The magnitude from which the argument of the exponential function overflows or underflows.
const EXPONENTIAL_LIMIT: f64 = 6000.0;

pub(super) fn negative_radicand() -> Error {
    SqlState::INVALID_ARGUMENT_FOR_POWER.error("cannot take square root of a negative number")
}

/// Fails if a number with this sign has no logarithm.
pub(super) fn check_logarithm(sign: Ordering) -> Result<()> {
    let argument = match sign {
        Ordering::Less => "a negative number",
        Ordering::Equal => "zero",
        Ordering::Greater => return Ok(()),
    };
    Err(SqlState::INVALID_ARGUMENT_FOR_LOGARITHM.error(format!("cannot take logarithm of {argument}")))
}

/// Fails if a power is not a real number.
pub(super) fn check_power(base: f64, exponent: f64) -> Result<()> {
    let message = if base == 0.0 && exponent < 0.0 {
        "zero raised to a negative power is undefined"
    } else if base < 0.0 && exponent.floor() < exponent {
        "a negative number raised to a non-integer power yields a complex result"
    } else {
        return Ok(());
    };
    Err(SqlState::INVALID_ARGUMENT_FOR_POWER.error(message))
}

/// Returns the scale of a result whose first digit has about this power of ten.
fn result_scale(magnitude: i32, operand_scale: i32) -> i32 {
    SIGNIFICANT_DIGITS_MIN.saturating_sub(magnitude).max(operand_scale).min(INEXACT_SCALE_MAX)
}

pub(super) fn square_root(number: &Numeric) -> Result<Numeric> {
    if number.sign().is_lt() {
        return Err(negative_radicand());
    }
    let Some(value) = number.finite() else { return Ok(number.clone()) };
    Numeric::new(value.square_root_at(result_scale(value.group_weight() * GROUP_DIGITS / 2 + 1, value.scale)))
}

pub(super) fn exponential(number: &Numeric) -> Result<Numeric> {
    match &number.0 {
        Value::Finite(value) => {
            Numeric::new(exponential_at(value, result_scale((value.to_f64() * LOG10_E) as i32, value.scale))?)
        }
        Value::NegativeInfinity => Ok(Numeric::ZERO),
        Value::Infinity | Value::NaN => Ok(number.clone()),
    }
}

pub(super) fn natural_logarithm(number: &Numeric) -> Result<Numeric> {
    check_logarithm(number.sign())?;
    let Some(value) = number.finite() else { return Ok(number.clone()) };
    Numeric::new(logarithm_at(value, result_scale(logarithm_magnitude(value), value.scale)))
}

pub(super) fn logarithm(base: &Numeric, number: &Numeric) -> Result<Numeric> {
    if base.is_nan() || number.is_nan() {
        return Ok(Numeric::NAN);
    }
    check_logarithm(base.sign())?;
    check_logarithm(number.sign())?;
    let (base, value) = match (base.finite(), number.finite()) {
        (Some(base), Some(value)) => (base, value),
        (Some(_), None) => return Ok(Numeric::INFINITY),
        (None, Some(_)) => return Ok(Numeric::ZERO),
        (None, None) => return Ok(Numeric::NAN),
    };
    if *base == Decimal::ONE {
        return Err(division_by_zero());
    }
    let magnitude = logarithm_magnitude(value) - logarithm_magnitude(base);
    let scale = result_scale(magnitude, base.scale.max(value.scale));
    let digits = (scale + magnitude).max(0) + GUARD_DIGITS;
    let [dividend, divisor] = [value, base].map(|operand| logarithm_with_digits(operand, digits));
    Numeric::new(dividend.quotient_at(&divisor, scale))
}

pub(super) fn power(base: &Numeric, exponent: &Numeric) -> Result<Numeric> {
    // The domain, the sign and the limits are those of a power of small floats with the same properties.
    let model_base = base.finite().map_or_else(
        || base.to_f64(),
        |value| f64::from(value.sign() as i8) * f64::from(value.abs().cmp(&Decimal::ONE) as i8).exp2(),
    );
    let model_exponent = exponent.finite().map_or_else(
        || exponent.to_f64(),
        |value| {
            let is_even = (value % &Decimal::integer(2)).is_zero();
            let magnitude = if is_even {
                2.0
            } else if value.is_integer() {
                1.0
            } else {
                0.5
            };
            f64::from(value.sign() as i8) * magnitude
        },
    );
    check_power(model_base, model_exponent)?;
    let model = model_base.powf(model_exponent);
    let Some((base, exponent)) = base.finite().zip(exponent.finite()) else { return Ok(Numeric::from_f64(model)) };

    let operand_scale = base.scale.max(exponent.scale);
    let integer = exponent.coefficient_at(0).to_i128().filter(|_| exponent.is_integer());
    let result = match integer.and_then(|integer| i32::try_from(integer).ok()) {
        Some(integer) => integer_power(&base.abs(), integer, operand_scale)?,
        None if base.is_zero() => Decimal::ZERO.round(SIGNIFICANT_DIGITS_MIN),
        None => real_power(&base.abs(), exponent, operand_scale)?,
    };
    Numeric::new(if model < 0.0 { -&result } else { result })
}

/// Raises a base that is not negative by repeated squaring.
fn integer_power(base: &Decimal, exponent: i32, operand_scale: i32) -> Result<Decimal> {
    let (leading, power_of_ten) = approximate(base, 4);
    let magnitude = if base.is_zero() { 0.0 } else { f64::from(exponent) * (leading.log10() + power_of_ten) };
    if magnitude > INTEGER_DIGITS_MAX.into() {
        return Err(numeric::overflow());
    }
    if magnitude + 1.0 < (-INEXACT_SCALE_MAX).into() {
        return Ok(Decimal::ZERO.round(INEXACT_SCALE_MAX));
    }
    let scale = result_scale(magnitude as i32, operand_scale);
    // Each squaring doubles the relative error, and there are up to 31.
    let digits = scale + magnitude as i32 + 2 * GUARD_DIGITS;
    let shorten = |value: Decimal| value.round((digits - value.exponent()).clamp(0, value.scale));
    let count = exponent.unsigned_abs();
    let mut result = Decimal::ONE;
    for bit in (0..u32::BITS - count.leading_zeros()).rev() {
        result = shorten(&result * &result);
        if count >> bit & 1 == 1 {
            result = shorten(&result * base);
        }
    }
    Ok(if exponent < 0 { Decimal::ONE.quotient_at(&result, scale) } else { result.round(scale) })
}

/// Raises a positive base through its logarithm.
fn real_power(base: &Decimal, exponent: &Decimal, operand_scale: i32) -> Result<Decimal> {
    // The scale depends on the rounding of this estimate when the result is close to a power of ten.
    const ESTIMATE_DIGITS: i32 = 8;
    let estimate_scale = (ESTIMATE_DIGITS - logarithm_magnitude(base)).max(0);
    let estimate = (&logarithm_at(base, estimate_scale) * exponent).round(estimate_scale);
    if estimate.to_f64().abs() > EXPONENTIAL_LIMIT * 1.01 {
        return exponential_at(&estimate, INEXACT_SCALE_MAX);
    }
    let magnitude = (estimate.to_f64() * LOG10_E) as i32;
    let scale = result_scale(magnitude, operand_scale);
    let digits = (scale + magnitude).max(0) + GUARD_DIGITS + GROUP_DIGITS;
    exponential_at(&(&logarithm_with_digits(base, digits) * exponent), scale)
}

/// Returns the first groups of digits as an integer, and the power of ten by which it must be multiplied.
fn approximate(value: &Decimal, group_count: usize) -> (f64, f64) {
    let start = (0.0, f64::from((value.group_weight() + 1) * GROUP_DIGITS));
    value.groups().into_iter().take(group_count).fold(start, |(leading, power_of_ten), group| {
        (leading * 1e4 + f64::from(group), power_of_ten - f64::from(GROUP_DIGITS))
    })
}

fn is_near_one(value: &Decimal) -> bool {
    (value - &Decimal::ONE).abs() <= Decimal::new(Coefficient::new(1), 1)
}

/// Estimates the power of ten of the natural logarithm of a positive number.
fn logarithm_magnitude(value: &Decimal) -> i32 {
    if is_near_one(value) {
        return (value - &Decimal::ONE).exponent();
    }
    let (leading, power_of_ten) = approximate(value, 2);
    (leading.ln() + power_of_ten * LN_10).abs().log10() as i32
}

/// Returns the natural logarithm of a positive number, with about this many significant digits.
fn logarithm_with_digits(value: &Decimal, digits: i32) -> Decimal {
    logarithm_at(value, (digits - logarithm_magnitude(value)).max(0))
}

/// Returns the natural logarithm of a positive number.
fn logarithm_at(value: &Decimal, scale: i32) -> Decimal {
    let working_scale = scale + GUARD_DIGITS;
    let exponent = value.exponent();
    if exponent.abs() > 1 {
        let mantissa = Decimal::new(value.coefficient.clone(), value.scale + exponent);
        let decades = &logarithm_at(&Decimal::integer(10), working_scale) * &Decimal::integer(exponent.into());
        return (&logarithm_at(&mantissa, working_scale) + &decades).round(scale);
    }

    // Each square root halves the logarithm. Near 1, the series of ln x = 2 artanh((x - 1) / (x + 1)) converges quickly.
    let mut reduced = value.clone();
    let mut factor = 2;
    while !is_near_one(&reduced) {
        reduced = reduced.square_root_at(working_scale);
        factor *= 2;
    }
    let unit = Coefficient::power_of_ten(working_scale.unsigned_abs());
    let mut power = (&reduced - &Decimal::ONE).quotient_at(&(&reduced + &Decimal::ONE), working_scale).coefficient;
    let square = &(&power * &power) / &unit;
    let mut sum = Coefficient::new(0);
    let mut divisor = 1;
    while power.sign().is_ne() {
        sum += &(&power / &Coefficient::new(divisor));
        power = &(&power * &square) / &unit;
        divisor += 2;
    }
    Decimal::new(&sum * &Coefficient::new(factor), working_scale).round(scale)
}

fn exponential_at(value: &Decimal, scale: i32) -> Result<Decimal> {
    let estimate = value.to_f64();
    if estimate >= EXPONENTIAL_LIMIT {
        return Err(numeric::overflow());
    }
    if estimate <= -EXPONENTIAL_LIMIT {
        return Ok(Decimal::ZERO.round(scale));
    }

    // The Taylor series converges quickly below 0.01. Each halving of the argument is undone by squaring the sum.
    let halvings = (estimate.abs() * 100.0).log2().ceil().max(0.0);
    let working_scale = (scale + (estimate * LOG10_E) as i32).max(0) + (halvings * LOG10_2) as i32 + GUARD_DIGITS;
    let reduced = value.abs().quotient_at(&Decimal::integer(1 << halvings as u32), working_scale).coefficient;
    let unit = Coefficient::power_of_ten(working_scale.unsigned_abs());
    let mut term = unit.clone();
    let mut sum = Coefficient::new(0);
    let mut index = 0;
    while term.sign().is_ne() {
        sum += &term;
        index += 1;
        term = &(&term * &reduced) / &(&unit * &Coefficient::new(index));
    }
    for _ in 0..halvings as u32 {
        sum = &(&sum * &sum) / &unit;
    }
    let result = Decimal::new(sum, working_scale);
    Ok(if value.sign().is_lt() { Decimal::ONE.quotient_at(&result, scale) } else { result.round(scale) })
}
