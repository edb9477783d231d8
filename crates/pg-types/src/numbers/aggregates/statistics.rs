//! The averages, variances and regressions of floating-point numbers.
//!
//! The sums of squared deviations follow the algorithm of Youngs and Cramer. The order of the operations determines the last
//! digits, and is the one that reproduces PostgreSQL's.

use crate::numbers::floats;
use crate::params::{FLOAT4, FLOAT8};
use crate::{Accumulator, Call, Datum, Registry, Result};

/// A kind of variance or standard deviation.
#[derive(Clone, Copy)]
pub(super) struct Spread {
    pub(super) is_sample: bool,
    pub(super) is_deviation: bool,
}

pub(super) const SPREADS: [(&str, Spread); 6] = [
    ("var_pop", Spread { is_sample: false, is_deviation: false }),
    ("var_samp", Spread { is_sample: true, is_deviation: false }),
    ("variance", Spread { is_sample: true, is_deviation: false }),
    ("stddev_pop", Spread { is_sample: false, is_deviation: true }),
    ("stddev_samp", Spread { is_sample: true, is_deviation: true }),
    ("stddev", Spread { is_sample: true, is_deviation: true }),
];

/// Computes a result from at least one pair.
type Formula = fn(&Pairs) -> Option<f64>;

const REGRESSIONS: [(&str, Formula); 11] = [
    ("regr_avgx", |pairs| Some(pairs.x.sum / pairs.count)),
    ("regr_avgy", |pairs| Some(pairs.y.sum / pairs.count)),
    ("regr_sxx", |pairs| Some(pairs.x.squares)),
    ("regr_syy", |pairs| Some(pairs.y.squares)),
    ("regr_sxy", |pairs| Some(pairs.products)),
    ("covar_pop", |pairs| Some(pairs.products / pairs.count)),
    ("covar_samp", |pairs| (pairs.count > 1.0).then(|| pairs.products / (pairs.count - 1.0))),
    ("regr_slope", |pairs| (pairs.x.squares != 0.0).then(|| pairs.products / pairs.x.squares)),
    ("regr_intercept", |Pairs { count, x, y, products }| {
        (x.squares != 0.0).then(|| (y.sum - x.sum * products / x.squares) / count)
    }),
    ("corr", |Pairs { x, y, products, .. }| {
        (x.squares != 0.0 && y.squares != 0.0).then(|| products / (x.squares * y.squares).sqrt())
    }),
    ("regr_r2", |Pairs { x, y, products, .. }| {
        (x.squares != 0.0).then(|| if y.squares == 0.0 { 1.0 } else { products * products / (x.squares * y.squares) })
    }),
];

pub(super) fn register(registry: &mut Registry) {
    for float in [FLOAT4, FLOAT8] {
        for (name, spread) in SPREADS.map(|(name, spread)| (name, Some(spread))).into_iter().chain([("avg", None)]) {
            registry.aggregate(name, &[float], FLOAT8, move || {
                Box::new(Distribution { count: 0.0, moments: Moments::default(), spread })
            });
        }
    }
    for (name, formula) in REGRESSIONS {
        registry
            .aggregate(name, &[FLOAT8; 2], FLOAT8, move || Box::new(Regression { pairs: Pairs::default(), formula }));
    }
}

/// The sums of one variable.
#[derive(Default)]
struct Moments {
    sum: f64,
    /// The sum of the squared deviations from the mean. It is NaN once a value is not finite.
    squares: f64,
}

impl Moments {
    /// Adds the value with the ordinal number `count`, and returns `count` times its deviation from the new mean. `weigh` turns
    /// the square of that result into the increase of [`Moments::squares`].
    #[inline]
    fn add(&mut self, value: f64, count: f64, weigh: impl Fn(f64) -> f64) -> Result<f64> {
        self.sum = floats::add(self.sum, value)?;
        let deviation = value * count - self.sum;
        self.squares += weigh(deviation * deviation);
        if self.squares.is_infinite() { Err(floats::overflow()) } else { Ok(deviation) }
    }
}

/// Returns the divisor of the products of deviations. The first deviation is zero or NaN, so any divisor suits it.
fn pair_count(count: f64) -> f64 {
    (count * (count - 1.0)).max(1.0)
}

/// The state of a variance or a standard deviation, or of an average if it has no spread.
struct Distribution {
    count: f64,
    moments: Moments,
    spread: Option<Spread>,
}

impl Accumulator for Distribution {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        self.count += 1.0;
        self.moments.add(call.float(0)?, self.count, |square| square / pair_count(self.count)).map(drop)
    }

    fn finish(&mut self, _: &Call<'_>) -> Result<Datum> {
        let Some(spread) = self.spread else {
            return Ok((self.count > 0.0).then(|| self.moments.sum / self.count).into());
        };
        let degrees_of_freedom = self.count - f64::from(spread.is_sample);
        let variance = self.moments.squares / degrees_of_freedom;
        Ok((degrees_of_freedom > 0.0).then(|| if spread.is_deviation { variance.sqrt() } else { variance }).into())
    }
}

/// The sums of an independent variable `x` and a dependent variable `y`.
#[derive(Default)]
struct Pairs {
    count: f64,
    x: Moments,
    y: Moments,
    /// The sum of the products of the deviations.
    products: f64,
}

struct Regression {
    pairs: Pairs,
    formula: Formula,
}

impl Accumulator for Regression {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        let Pairs { count, x, y, products } = &mut self.pairs;
        *count += 1.0;
        let weight = pair_count(*count).recip();
        let x_deviation = x.add(call.float(1)?, *count, |square| square * weight)?;
        let y_deviation = y.add(call.float(0)?, *count, |square| square * weight)?;
        *products += x_deviation * y_deviation * weight;
        Ok(())
    }

    fn finish(&mut self, _: &Call<'_>) -> Result<Datum> {
        Ok(if self.pairs.count > 0.0 { (self.formula)(&self.pairs).into() } else { Datum::Null })
    }
}
