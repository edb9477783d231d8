//! `generate_series` for integers and `numeric`.

use std::iter::successors;

use super::Numeric;
use crate::params::{INT4, INT8, NUMERIC};
use crate::{Call, Error, Registry, Result, SqlState, Values};

pub(super) fn register(registry: &mut Registry) {
    for count in [2, 3] {
        registry.set("generate_series", &[INT4; 3][..count], INT4, integers);
        registry.set("generate_series", &[INT8; 3][..count], INT8, integers);
        registry.set("generate_series", &[NUMERIC; 3][..count], NUMERIC, numerics);
    }
}

fn zero_step() -> Error {
    SqlState::INVALID_PARAMETER_VALUE.error("step size cannot equal zero")
}

fn integers(call: &Call<'_>) -> Result<Values> {
    let stop = call.int(1)?;
    let step = call.get(2).as_int().unwrap_or(1);
    if step == 0 {
        return Err(zero_step());
    }
    let values = successors(Some(call.int(0)?), move |value| value.checked_add(step));
    Ok(Box::new(values.take_while(move |value| value.cmp(&stop) != step.cmp(&0)).map(|value| Ok(value.into()))))
}

fn numerics(call: &Call<'_>) -> Result<Values> {
    let start = call.numeric(0)?.clone();
    let stop = call.numeric(1)?.clone();
    let step = if call.get(2).is_null() { Numeric::from(1) } else { call.numeric(2)?.clone() };
    for (name, value) in [("start value", &start), ("stop value", &stop), ("step size", &step)] {
        if !value.is_finite() {
            let kind = if value.is_nan() { "NaN" } else { "infinity" };
            return Err(SqlState::INVALID_PARAMETER_VALUE.error(format!("{name} cannot be {kind}")));
        }
    }
    let direction = step.sign();
    if direction.is_eq() {
        return Err(zero_step());
    }
    // A value that overflows is beyond the stop value.
    let values = successors(Some(start), move |value| value.checked_add(&step).ok());
    Ok(Box::new(values.take_while(move |value| value.cmp(&stop) != direction).map(|value| Ok(value.into()))))
}
