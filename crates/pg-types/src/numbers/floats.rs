//! The operators and functions of `real` and `double precision`, except for the trigonometric ones.

use super::{Numeric, division_by_zero, format_float, powers};
use crate::params::{FLOAT4, FLOAT8, INT4};
use crate::{Datum, Error, Function, Param, Registry, Result, SqlState};

/// A function that is defined for every argument.
pub(super) type Total = fn(f64) -> f64;

/// A function that fails for some arguments.
pub(super) type Partial = fn(f64) -> Result<f64>;

type Binary = fn(f64, f64) -> Result<f64>;

const SIGNS: [(&str, Total); 4] = [("+", |value| value), ("-", |value| -value), ("@", f64::abs), ("abs", f64::abs)];

const ARITHMETIC: [(&str, Binary); 4] =
    [("+", add), ("-", |left, right| add(left, -right)), ("*", multiply), ("/", divide)];

const TOTAL: [(&str, Total); 8] = [
    ("round", f64::round_ties_even),
    ("trunc", f64::trunc),
    ("ceil", f64::ceil),
    ("ceiling", f64::ceil),
    ("floor", f64::floor),
    ("sign", |value| value.partial_cmp(&0.0).map_or(0.0, |sign| f64::from(sign as i8))),
    ("cbrt", f64::cbrt),
    ("||/", f64::cbrt),
];

const PARTIAL: [(&str, Partial); 6] = [
    ("sqrt", square_root),
    ("|/", square_root),
    ("exp", |value| check(value.exp(), value.is_infinite(), value.is_infinite())),
    ("ln", |value| logarithm(value, f64::ln)),
    ("log", |value| logarithm(value, f64::log10)),
    ("log10", |value| logarithm(value, f64::log10)),
];

pub(super) fn register(registry: &mut Registry) {
    for (name, operation) in SIGNS {
        for float in [FLOAT4, FLOAT8] {
            registry.scalar(name, &[float], float, move |call| Ok(operation(call.float(0)?).into()));
        }
    }
    for (name, operation) in ARITHMETIC {
        for operands in [[FLOAT4, FLOAT4], [FLOAT4, FLOAT8], [FLOAT8, FLOAT4], [FLOAT8, FLOAT8]] {
            register_binary(registry, name, operands, operation);
        }
    }
    for name in ["^", "pow", "power"] {
        register_binary(registry, name, [FLOAT8; 2], power);
    }
    register_unary(registry, &TOTAL, &PARTIAL);

    for float in [FLOAT4, FLOAT8] {
        register_binary(registry, "%", [float; 2], remainder).extension();
    }
    register_binary(registry, "log", [FLOAT8; 2], |base, value| {
        divide(logarithm(value, f64::log2)?, logarithm(base, f64::log2)?)
    })
    .extension();
    for (name, round) in
        [("round", Numeric::round as fn(&Numeric, i64) -> Result<Numeric>), ("trunc", Numeric::truncate)]
    {
        let function = registry.scalar(name, &[FLOAT8, INT4], FLOAT8, move |call| {
            // The digits that are rounded are those that the user sees.
            let value = call.float(0)?;
            let rounded = round(&Numeric::parse(&format_float(value))?, call.int(1)?)?;
            check(rounded.to_f64(), value.is_infinite(), true).map(Datum::Float)
        });
        function.extension();
    }
}

/// Defines functions of one `double precision`.
pub(super) fn register_unary(registry: &mut Registry, total: &[(&str, Total)], partial: &[(&str, Partial)]) {
    for &(name, function) in total {
        registry.scalar(name, &[FLOAT8], FLOAT8, move |call| Ok(function(call.float(0)?).into()));
    }
    for &(name, function) in partial {
        registry.scalar(name, &[FLOAT8], FLOAT8, move |call| function(call.float(0)?).map(Datum::Float));
    }
}

fn register_binary<'a>(
    registry: &'a mut Registry,
    name: &str,
    operands: [Param; 2],
    operation: Binary,
) -> &'a mut Function {
    let is_real = operands == [FLOAT4; 2];
    registry.scalar(name, &operands, if is_real { FLOAT4 } else { FLOAT8 }, move |call| {
        // An `f64` has over twice the digits of an `f32`, so the second rounding gives the result of `f32` arithmetic.
        let result = operation(call.float(0)?, call.float(1)?)?;
        Ok(Datum::Float(if is_real { narrow(result)? } else { result }))
    })
}

#[cold]
pub(super) fn overflow() -> Error {
    SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error("value out of range: overflow")
}

/// Fails if a result is infinite or zero although the exact result is not.
#[inline]
fn check(result: f64, may_be_infinite: bool, may_be_zero: bool) -> Result<f64> {
    if result.is_infinite() && !may_be_infinite {
        return Err(overflow());
    }
    if result == 0.0 && !may_be_zero {
        return Err(SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error("value out of range: underflow"));
    }
    Ok(result)
}

/// Rounds a value to a `real`.
pub(super) fn narrow(value: f64) -> Result<f64> {
    check((value as f32).into(), value.is_infinite(), value == 0.0)
}

/// Rounds half to even, if the result fits.
pub(super) fn round_to_integer(value: f64) -> Option<i64> {
    const LIMIT: f64 = -(i64::MIN as f64);
    (-LIMIT..LIMIT).contains(&value).then(|| value.round_ties_even() as i64)
}

#[inline]
pub(super) fn add(left: f64, right: f64) -> Result<f64> {
    check(left + right, left.is_infinite() || right.is_infinite(), true)
}

pub(super) fn multiply(left: f64, right: f64) -> Result<f64> {
    check(left * right, left.is_infinite() || right.is_infinite(), left == 0.0 || right == 0.0)
}

pub(super) fn divide(dividend: f64, divisor: f64) -> Result<f64> {
    if divisor == 0.0 && !dividend.is_nan() {
        return Err(division_by_zero());
    }
    check(dividend / divisor, dividend.is_infinite(), dividend == 0.0 || divisor.is_infinite())
}

fn remainder(dividend: f64, divisor: f64) -> Result<f64> {
    if divisor == 0.0 && !dividend.is_nan() { Err(division_by_zero()) } else { Ok(dividend % divisor) }
}

fn square_root(value: f64) -> Result<f64> {
    if value < 0.0 { Err(powers::negative_radicand()) } else { Ok(value.sqrt()) }
}

fn logarithm(value: f64, function: Total) -> Result<f64> {
    value.partial_cmp(&0.0).map_or(Ok(()), powers::check_logarithm)?;
    Ok(function(value))
}

fn power(base: f64, exponent: f64) -> Result<f64> {
    powers::check_power(base, exponent)?;
    let is_limit = base.is_infinite() || exponent.is_infinite();
    check(base.powf(exponent), is_limit, is_limit || base == 0.0)
}
