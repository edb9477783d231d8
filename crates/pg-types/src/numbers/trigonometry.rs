//! The trigonometric and hyperbolic functions.
//!
//! The functions in degrees divide by the computed value at a known angle, so that their results are exact at the multiples of
//! 30 and 45 degrees.

use std::f64::consts::{LN_2, PI};

use super::floats::{self, Partial, Total};
use crate::params::FLOAT8;
use crate::{Registry, Result, SqlState};

const RADIANS_PER_DEGREE: f64 = PI / 180.0;

/// The magnitude from which adding 1 to a square has no effect.
const LARGE: f64 = (1 << 28) as f64;

const TOTAL: [(&str, Total); 6] = [
    ("atan", f64::atan),
    ("atand", |value| to_degrees(value.atan())),
    ("sinh", f64::sinh),
    ("cosh", f64::cosh),
    ("tanh", f64::tanh),
    ("asinh", |value| area_sine(value.abs()).copysign(value)),
];

const PARTIAL: [(&str, Partial); 16] = [
    ("degrees", |angle| floats::divide(angle, RADIANS_PER_DEGREE)),
    ("radians", |angle| floats::multiply(angle, RADIANS_PER_DEGREE)),
    ("sin", |angle| check_domain(angle, angle.sin())),
    ("cos", |angle| check_domain(angle, angle.cos())),
    ("tan", |angle| check_domain(angle, angle.tan())),
    ("cot", |angle| check_domain(angle, angle.tan().recip())),
    ("asin", |value| check_domain(value, value.asin())),
    ("acos", |value| check_domain(value, value.acos())),
    ("acosh", |value| check_domain(value, area_cosine(value))),
    ("atanh", |value| check_domain(value, area_tangent(value.abs()).copysign(value))),
    ("sind", |angle| check_domain(angle, sine(angle))),
    ("cosd", |angle| check_domain(angle, cosine(angle))),
    // The sums turn a negative zero into a positive one.
    ("tand", |angle| check_domain(angle, sine(angle) / cosine(angle) + 0.0)),
    ("cotd", |angle| check_domain(angle, cosine(angle) / sine(angle) + 0.0)),
    ("asind", |value| check_domain(value, arcsine(value.abs()).copysign(value))),
    ("acosd", |value| check_domain(value, arccosine(value))),
];

pub(super) fn register(registry: &mut Registry) {
    floats::register_unary(registry, &TOTAL, &PARTIAL);
    registry.scalar("pi", &[], FLOAT8, |_| Ok(PI.into()));
    registry.scalar("atan2", &[FLOAT8; 2], FLOAT8, |call| Ok(call.float(0)?.atan2(call.float(1)?).into()));
    registry.scalar("atan2d", &[FLOAT8; 2], FLOAT8, |call| Ok(to_degrees(call.float(0)?.atan2(call.float(1)?)).into()));
}

/// Fails if the result shows that the function is not defined for its argument.
fn check_domain(argument: f64, result: f64) -> Result<f64> {
    if result.is_nan() && !argument.is_nan() {
        return Err(SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error("input is out of range"));
    }
    Ok(result)
}

// The methods of `f64` for the inverse hyperbolic functions are less accurate than those of the C library.

/// Returns the inverse hyperbolic sine of a value that is not negative.
fn area_sine(value: f64) -> f64 {
    let square = value * value;
    match value {
        LARGE.. => value.ln() + LN_2,
        ..=2.0 => (value + square / (1.0 + (1.0 + square).sqrt())).ln_1p(),
        _ => (2.0 * value + 1.0 / ((square + 1.0).sqrt() + value)).ln(),
    }
}

/// Returns the inverse hyperbolic cosine.
fn area_cosine(value: f64) -> f64 {
    let excess = value - 1.0;
    match value {
        LARGE.. => value.ln() + LN_2,
        ..1.0 => f64::NAN,
        1.0..=2.0 => (excess + (2.0 * excess + excess * excess).sqrt()).ln_1p(),
        _ => (2.0 * value - 1.0 / ((value * value - 1.0).sqrt() + value)).ln(),
    }
}

/// Returns the inverse hyperbolic tangent of a value that is not negative.
fn area_tangent(value: f64) -> f64 {
    let double = 2.0 * value;
    let ratio = if value < 0.5 { double + double * value / (1.0 - value) } else { double / (1.0 - value) };
    ratio.ln_1p() / 2.0
}

fn to_degrees(angle: f64) -> f64 {
    angle / 1_f64.atan() * 45.0
}

/// Returns the angle from 0 to 90 degrees that has the same sine and cosine, and the signs by which they differ.
fn first_quadrant(angle: f64) -> (f64, f64, f64) {
    let turn = angle % 360.0;
    let sine_sign = if turn.is_sign_negative() == (turn.abs() > 180.0) { 1.0 } else { -1.0 };
    let half = turn.abs().min(360.0 - turn.abs());
    if half > 90.0 { (180.0 - half, sine_sign, -1.0) } else { (half, sine_sign, 1.0) }
}

fn sine(angle: f64) -> f64 {
    let (angle, sign, _) = first_quadrant(angle);
    sign * if angle <= 30.0 { sine_up_to_30(angle) } else { cosine_up_to_60(90.0 - angle) }
}

fn cosine(angle: f64) -> f64 {
    let (angle, _, sign) = first_quadrant(angle);
    sign * if angle <= 60.0 { cosine_up_to_60(angle) } else { sine_up_to_30(90.0 - angle) }
}

fn sine_up_to_30(angle: f64) -> f64 {
    (angle * RADIANS_PER_DEGREE).sin() / (30.0 * RADIANS_PER_DEGREE).sin() / 2.0
}

fn cosine_up_to_60(angle: f64) -> f64 {
    let versine = |angle: f64| 1.0 - (angle * RADIANS_PER_DEGREE).cos();
    1.0 - versine(angle) / versine(60.0) / 2.0
}

/// Returns the arcsine of a value that is not negative, in degrees.
fn arcsine(value: f64) -> f64 {
    if value <= 0.5 { value.asin() / 0.5_f64.asin() * 30.0 } else { 90.0 - arccosine(value) }
}

/// Returns the arccosine in degrees.
fn arccosine(value: f64) -> f64 {
    if value <= 0.5 { 90.0 - arcsine(value.abs()).copysign(value) } else { value.acos() / 0.5_f64.acos() * 60.0 }
}
