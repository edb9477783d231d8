//! Sums, and the averages and variances of exact numbers.

use super::general::fold;
use super::statistics::{SPREADS, Spread};
use crate::numbers::decimal::Decimal;
use crate::numbers::integers::Width;
use crate::numbers::{Numeric, floats};
use crate::params::{FLOAT4, FLOAT8, INT2, INT4, INT8, NUMERIC};
use crate::{Accumulator, Call, Datum, Registry, Result};

pub(super) fn register(registry: &mut Registry) {
    registry.aggregate("sum", &[FLOAT4], FLOAT4, fold(|sum, call| add_float(sum, call, floats::narrow)));
    registry.aggregate("sum", &[FLOAT8], FLOAT8, fold(|sum, call| add_float(sum, call, Ok)));
    for integer in [INT2, INT4] {
        registry.aggregate("sum", &[integer], INT8, || Box::new(IntegerSum::default()));
    }
    for number in [INT8, NUMERIC] {
        registry.aggregate("sum", &[number], NUMERIC, || Box::new(Sum::new()));
    }
    for number in [INT2, INT4, INT8, NUMERIC] {
        registry.aggregate("avg", &[number], NUMERIC, || Box::new(Average(Sum::new())));
        for (name, spread) in SPREADS {
            registry.aggregate(name, &[number], NUMERIC, move || {
                Box::new(Variance { sum: Sum::new(), squares: Decimal::ZERO, spread })
            });
        }
    }
}

#[inline]
fn add_float(state: &mut Datum, call: &Call<'_>, round: fn(f64) -> Result<f64>) -> Result<()> {
    if let Datum::Float(sum) = state {
        *sum = round(floats::add(*sum, call.float(0)?)?)?;
    }
    Ok(())
}

/// The sum of integers that are narrower than `bigint`.
#[derive(Default)]
struct IntegerSum {
    count: i64,
    sum: i64,
}

impl Accumulator for IntegerSum {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        self.count += 1;
        self.sum = Width::Int8.check(self.sum.checked_add(call.int(0)?))?;
        Ok(())
    }

    fn retract(&mut self, call: &Call<'_>) -> Result<bool> {
        self.count -= 1;
        self.sum = Width::Int8.check(self.sum.checked_sub(call.int(0)?))?;
        Ok(true)
    }

    fn finish(&mut self, _: &Call<'_>) -> Result<Datum> {
        Ok((self.count > 0).then_some(self.sum).into())
    }
}

/// The exact sum of integers or of values of type `numeric`.
struct Sum {
    count: i64,
    /// The sum of the finite values. Only the final result must be within the limits of `numeric`.
    finite: Decimal,
    /// The sum of the infinities and NaNs, or zero.
    special: f64,
    /// The number of finite values whose scale is the greatest, which is that of the sum.
    finest_count: i64,
}

impl Sum {
    fn new() -> Self {
        Self { count: 0, finite: Decimal::ZERO, special: 0.0, finest_count: 0 }
    }

    /// Adds the argument, and passes it to `observe` if it is finite.
    #[inline]
    fn add(&mut self, call: &Call<'_>, observe: impl FnOnce(&Decimal)) -> Result<()> {
        self.count += 1;
        let value = match call.get(0) {
            Datum::Numeric(number) => match number.finite() {
                Some(value) => value,
                None => {
                    self.special += number.to_f64();
                    return Ok(());
                }
            },
            _ => &Decimal::integer(call.int(0)?.into()),
        };
        if value.scale > self.finite.scale {
            self.finest_count = 0;
        }
        self.finest_count += i64::from(value.scale >= self.finite.scale);
        self.finite += value;
        observe(value);
        Ok(())
    }

    fn total(&self) -> Result<Option<Numeric>> {
        match self.count {
            0 => Ok(None),
            _ if self.special == 0.0 => Numeric::new(self.finite.clone()).map(Some),
            _ => Ok(Some(Numeric::from_f64(self.special))),
        }
    }
}

impl Accumulator for Sum {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        self.add(call, |_| ())
    }

    fn retract(&mut self, call: &Call<'_>) -> Result<bool> {
        let value = match call.get(0) {
            Datum::Numeric(number) => number.finite(),
            _ => Some(&Decimal::integer(call.int(0)?.into())),
        };
        let Some(value) = value else { return Ok(false) };
        self.count -= 1;
        self.finest_count -= i64::from(value.scale == self.finite.scale);
        self.finite = &self.finite - value;
        Ok(self.finest_count > 0)
    }

    fn finish(&mut self, _: &Call<'_>) -> Result<Datum> {
        Ok(self.total()?.into())
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.finite.coefficient.heap_bytes()
    }
}

struct Average(Sum);

impl Accumulator for Average {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        self.0.update(call)
    }

    fn retract(&mut self, call: &Call<'_>) -> Result<bool> {
        self.0.retract(call)
    }

    fn finish(&mut self, _: &Call<'_>) -> Result<Datum> {
        Ok(self.0.total()?.map(|total| total.checked_div(&self.0.count.into())).transpose()?.into())
    }

    fn size_bytes(&self) -> usize {
        self.0.size_bytes()
    }
}

struct Variance {
    sum: Sum,
    squares: Decimal,
    spread: Spread,
}

impl Accumulator for Variance {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        self.sum.add(call, |value| self.squares += &(value * value))
    }

    fn finish(&mut self, _: &Call<'_>) -> Result<Datum> {
        let count = i128::from(self.sum.count);
        let degrees_of_freedom = count - i128::from(self.spread.is_sample);
        if degrees_of_freedom <= 0 {
            return Ok(Datum::Null);
        }
        if self.sum.special != 0.0 {
            return Ok(Numeric::NAN.into());
        }
        let dividend = &(&Decimal::integer(count) * &self.squares) - &(&self.sum.finite * &self.sum.finite);
        if dividend.is_zero() {
            return Ok(Numeric::ZERO.into());
        }
        let variance = dividend.quotient(&Decimal::integer(count * degrees_of_freedom));
        Numeric::new(if self.spread.is_deviation { variance.square_root_at(variance.scale) } else { variance })
            .map(Datum::Numeric)
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.sum.finite.coefficient.heap_bytes() + self.squares.coefficient.heap_bytes()
    }
}
