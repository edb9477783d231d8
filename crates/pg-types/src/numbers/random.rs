//! Random numbers.

use std::f64::consts::TAU;

use super::Numeric;
use super::coefficient::Coefficient;
use super::decimal::Decimal;
use crate::params::{FLOAT8, INT4, INT8, NUMERIC};
use crate::{Call, Datum, Registry, Result, SqlState, Volatility};

pub(super) fn register(registry: &mut Registry) {
    registry.scalar("random", &[], FLOAT8, |_| Ok(rand::random::<f64>().into())).with_volatility(Volatility::Volatile);
    for number in [INT4, INT8, NUMERIC] {
        let function = registry.scalar("random", &[number; 2], number, uniform);
        function.with_names(&["min", "max"], &[]).with_volatility(Volatility::Volatile);
    }
    let function = registry.scalar("random_normal", &[FLOAT8; 2], FLOAT8, normal);
    function.with_names(&["mean", "stddev"], &["0", "1"]).with_volatility(Volatility::Volatile);
}

fn uniform(call: &Call<'_>) -> Result<Datum> {
    /// The surplus digits that make the bias of a remainder negligible.
    const SURPLUS_DIGITS: u32 = 20;
    if call.get(0) > call.get(1) {
        return Err(SqlState::INVALID_PARAMETER_VALUE.error("lower bound must be less than or equal to upper bound"));
    }
    if let [Datum::Int(lower), Datum::Int(upper)] = call.arguments {
        return Ok(rand::random_range(*lower..=*upper).into());
    }
    let Some((lower, upper)) = call.numeric(0)?.finite().zip(call.numeric(1)?.finite()) else {
        return Err(SqlState::INVALID_PARAMETER_VALUE.error("lower and upper bounds must be finite"));
    };
    let width = upper - lower;
    let choices = &width.coefficient + &Coefficient::new(1);
    let digits: Vec<u8> = (0..choices.digit_count() + SURPLUS_DIGITS).map(|_| rand::random_range(0..10)).collect();
    let offset = Decimal::new(&Coefficient::from_digits(&digits, 10) % &choices, width.scale);
    Numeric::new(lower + &offset).map(Datum::Numeric)
}

/// Applies the Box-Muller transform.
fn normal(call: &Call<'_>) -> Result<Datum> {
    let radius = (-2.0 * (1.0 - rand::random::<f64>()).ln()).sqrt();
    let deviation = radius * (TAU * rand::random::<f64>()).sin();
    Ok((call.float(0)? + call.float(1)? * deviation).into())
}
