//! The ordered-set aggregates, which receive their values in the order of `WITHIN GROUP`.

use std::sync::Arc;

use crate::numbers::format_float;
use crate::params::FLOAT8;
use crate::{Accumulator, Array, Body, Call, Datum, Error, Function, Param, Registry, Result, Scalar, SqlState};

/// Returns the value that lies a fraction of the way from one value to the next.
type Interpolation = fn(&Datum, &Datum, f64) -> Result<Datum>;

pub(super) fn register(registry: &mut Registry) {
    register_percentile_cont(registry, Scalar::Float8, |first, second, fraction| match (first, second) {
        (Datum::Float(first), Datum::Float(second)) => Ok((first + fraction * (second - first)).into()),
        _ => Err(Error::internal("the values of a percentile are not floats")),
    });
    register_percentile(registry, "percentile_disc", [Param::AnyElement, Param::AnyArray], None);
    let mode = Body::OrderedSet(Arc::new(|| Box::new(Mode::default())));
    registry.add(Function::new("mode", &[Param::AnyElement], Param::AnyElement, mode));
}

/// Defines `percentile_cont` for the values of a type, with one fraction and with an array of fractions.
pub(crate) fn register_percentile_cont(registry: &mut Registry, scalar: Scalar, interpolation: Interpolation) {
    register_percentile(
        registry,
        "percentile_cont",
        [Param::Scalar(scalar), Param::Array(scalar)],
        Some(interpolation),
    );
}

fn register_percentile(
    registry: &mut Registry,
    name: &str,
    [value, array]: [Param; 2],
    interpolation: Option<Interpolation>,
) {
    let body =
        Body::OrderedSet(Arc::new(move || Box::new(Percentile { values: Vec::new(), values_bytes: 0, interpolation })));
    registry.add(Function::new(name, &[FLOAT8, value], value, body.clone()));
    registry.add(Function::new(name, &[Param::Array(Scalar::Float8), value], array, body));
}

/// The state of a percentile, which is discrete if it has no interpolation.
struct Percentile {
    values: Vec<Datum>,
    values_bytes: usize,
    interpolation: Option<Interpolation>,
}

impl Percentile {
    fn at(&self, fraction: &Datum) -> Result<Datum> {
        let &Datum::Float(fraction) = fraction else { return Ok(Datum::Null) };
        if !(0.0..=1.0).contains(&fraction) {
            let message = format!("percentile value {} is not between 0 and 1", format_float(fraction));
            return Err(SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error(message));
        }
        if self.values.is_empty() {
            return Ok(Datum::Null);
        }
        let count = self.values.len() as f64;
        let Some(interpolation) = self.interpolation else {
            return Ok(self.values[((fraction * count).ceil() as usize).saturating_sub(1)].clone());
        };
        let position = fraction * (count - 1.0);
        let first = &self.values[position as usize];
        if position.fract() == 0.0 {
            return Ok(first.clone());
        }
        interpolation(first, &self.values[position as usize + 1], position.fract())
    }
}

impl Accumulator for Percentile {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        self.values_bytes += call.get(0).size_bytes();
        self.values.push(call.get(0).clone());
        Ok(())
    }

    fn finish(&mut self, call: &Call<'_>) -> Result<Datum> {
        match call.get(0) {
            Datum::Array(_) if self.values.is_empty() => Ok(Datum::Null),
            Datum::Array(fractions) => {
                let elements = fractions.elements.iter().map(|fraction| self.at(fraction)).collect::<Result<_>>()?;
                Ok(Array { elements, dimensions: fractions.dimensions.clone() }.into())
            }
            fraction => self.at(fraction),
        }
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.values_bytes
    }
}

/// A sequence of equal values.
#[derive(Clone, Default)]
struct Run {
    value: Datum,
    length: u64,
}

/// The state of `mode`, which returns the first of the most frequent values.
#[derive(Default)]
struct Mode {
    current: Run,
    longest: Run,
}

impl Accumulator for Mode {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        if self.current.value != *call.get(0) {
            self.current = Run { value: call.get(0).clone(), length: 0 };
        }
        self.current.length += 1;
        if self.current.length > self.longest.length {
            self.longest = self.current.clone();
        }
        Ok(())
    }

    fn finish(&mut self, _: &Call<'_>) -> Result<Datum> {
        Ok(self.longest.value.clone())
    }
}
