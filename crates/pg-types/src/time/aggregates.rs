//! The aggregates of intervals.

use super::Interval;
use crate::numbers::register_percentile_cont;
use crate::params::INTERVAL;
use crate::{Accumulator, Call, Datum, Error, Registry, Result, Scalar};

pub(super) fn register(registry: &mut Registry) {
    for (name, is_average) in [("sum", false), ("avg", true)] {
        registry.aggregate(name, &[INTERVAL], INTERVAL, move || Box::new(Sum { is_average, ..Sum::default() }));
    }
    register_percentile_cont(registry, Scalar::Interval, |first, second, fraction| match (first, second) {
        (Datum::Interval(first), Datum::Interval(second)) => {
            Ok(second.checked_sub(*first)?.multiply(fraction)?.checked_add(*first)?.into())
        }
        _ => Err(Error::internal("the values of a percentile are not intervals")),
    });
}

#[derive(Default)]
struct Sum {
    is_average: bool,
    total: Interval,
    count: u64,
}

impl Accumulator for Sum {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        self.total = self.total.checked_add(call.interval(0)?)?;
        self.count += 1;
        Ok(())
    }

    fn finish(&mut self, _: &Call<'_>) -> Result<Datum> {
        Ok(match self.count {
            0 => Datum::Null,
            count if self.is_average => self.total.divide(count as f64)?.into(),
            _ => self.total.into(),
        })
    }
}
