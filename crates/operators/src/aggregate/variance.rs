//! The accumulators for variance and standard deviation.
//!
//! Integers and decimals use exact sums. Floating-point numbers use moments, which stay accurate where sums of squares
//! would not. See Welford, "Note on a Method for Calculating Corrected Sums of Squares and Products", 1962, and, for
//! merging two accumulators, Chan, Golub and LeVeque, 1979.

use weir_state::pages::Cell;
use weir_types::graph::AggregateFunction;

use super::accumulator::{OVERFLOW, WIDE_LIMIT, add_wide};

/// Count, sum and sum of squares. A sum that exceeds 38 digits becomes [`OVERFLOW`] permanently.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Sums {
    pub(crate) count: i64,
    pub(crate) sum: i128,
    pub(crate) squares: i128,
}

impl Cell for Sums {}

impl Sums {
    pub(crate) fn of(value: i128) -> Self {
        let square = value.checked_mul(value).filter(|square| *square < WIDE_LIMIT);
        Self { count: 1, sum: value, squares: square.unwrap_or(OVERFLOW) }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.sum = add_wide(self.sum, other.sum);
        self.squares = add_wide(self.squares, other.squares);
    }

    /// Adds `other`, or subtracts it if `gone` is true.
    pub(super) fn change(&mut self, other: Self, gone: bool) {
        if !gone {
            return self.add(other);
        }
        let squares = if other.squares == OVERFLOW { OVERFLOW } else { -other.squares };
        self.add(Self { count: -other.count, sum: -other.sum, squares });
    }

    /// Returns the variance as a numerator and a denominator, or `None` if it is undefined or a sum has overflowed. If
    /// the fraction does not fit in `i128`, returns `Err` with an approximation.
    fn variance(&self, function: AggregateFunction) -> Option<Result<(i128, i128), f64>> {
        let count = i128::from(self.count);
        let divisor = i128::from(divisor(function, self.count)?);
        if self.sum == OVERFLOW || self.squares == OVERFLOW {
            return None;
        }
        let exact = self.sum.checked_mul(self.sum).zip(self.squares.checked_mul(count));
        let exact = exact.and_then(|(square, squares)| squares.checked_sub(square)).zip(count.checked_mul(divisor));
        Some(exact.ok_or_else(|| {
            let sum = self.sum as f64;
            let count = count as f64;
            ((self.squares as f64 - sum * sum / count) / divisor as f64).max(0.0)
        }))
    }

    /// Returns the result for integer input, rounded towards zero.
    pub(super) fn whole(&self, function: AggregateFunction) -> Option<i64> {
        let deviation = is_deviation(function);
        Some(match self.variance(function)? {
            Ok((numerator, denominator)) => {
                let variance = numerator.unsigned_abs() / denominator.unsigned_abs();
                if deviation { variance.isqrt() as i64 } else { variance as i64 }
            }
            Err(variance) => {
                if deviation {
                    variance.sqrt() as i64
                } else {
                    variance as i64
                }
            }
        })
    }

    /// Returns the result for decimal input of scale `from`, as an unscaled decimal of scale `to`. Returns `None` if it
    /// is undefined or exceeds 38 digits.
    pub(super) fn decimal(&self, function: AggregateFunction, from: i8, to: i8) -> Option<i128> {
        let variance = match self.variance(function)? {
            Ok((numerator, denominator)) => numerator as f64 / denominator as f64,
            Err(variance) => variance,
        };
        let (value, scale) =
            if is_deviation(function) { (variance.sqrt(), from.into()) } else { (variance, 2 * i32::from(from)) };
        let scaled = (value * 10f64.powi(i32::from(to) - scale)).round();
        (scaled < 1e38).then_some(scaled as i128)
    }
}

/// Count, mean, and sum of the squared distances from the mean.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Moments {
    pub(crate) count: i64,
    pub(crate) mean: f64,
    pub(crate) distances: f64,
}

impl Cell for Moments {}

impl Moments {
    pub(crate) fn add(&mut self, value: f64) {
        self.count += 1;
        let distance = value - self.mean;
        self.mean += distance / self.count as f64;
        self.distances += distance * (value - self.mean);
    }

    pub(crate) fn merge(&mut self, other: Self) {
        if other.count == 0 {
            return;
        }
        let own = self.count as f64;
        let others = other.count as f64;
        let distance = other.mean - self.mean;
        self.count += other.count;
        let all = self.count as f64;
        self.distances += other.distances + distance * distance * own * others / all;
        self.mean += distance * others / all;
    }

    pub(super) fn result(&self, function: AggregateFunction) -> Option<f64> {
        let variance = self.distances / divisor(function, self.count)? as f64;
        Some(if is_deviation(function) { variance.sqrt() } else { variance })
    }
}

fn is_deviation(function: AggregateFunction) -> bool {
    matches!(function, AggregateFunction::StddevPop | AggregateFunction::StddevSamp)
}

/// Returns the divisor for the sum of squared distances, or `None` if there are too few values for a result.
fn divisor(function: AggregateFunction, count: i64) -> Option<i64> {
    let sample = matches!(function, AggregateFunction::StddevSamp | AggregateFunction::VarSamp);
    Some(if sample { count - 1 } else { count }).filter(|divisor| *divisor > 0)
}

#[cfg(test)]
mod tests {
    use AggregateFunction::{StddevPop, StddevSamp, VarPop, VarSamp};
    use proptest::prelude::*;

    use super::*;

    fn sums(values: &[i128]) -> Sums {
        let mut sums = Sums::default();
        values.iter().for_each(|&value| sums.add(Sums::of(value)));
        sums
    }

    #[test]
    fn whole_numbers_give_whole_results_towards_zero() {
        let values = sums(&[2, 4, 4, 4, 5, 5, 7, 9]);
        assert_eq!(
            [VarPop, StddevPop, VarSamp, StddevSamp].map(|function| values.whole(function)),
            [4, 2, 4, 2].map(Some)
        );
        assert_eq!(sums(&[1, 2]).whole(VarPop), Some(0));
        assert_eq!([VarPop, VarSamp].map(|function| sums(&[7]).whole(function)), [Some(0), None]);
        assert_eq!(sums(&[]).whole(VarPop), None);
        let great = 4_000_000_000_000_000_000;
        assert_eq!(sums(&[great; 4]).whole(StddevPop), Some(0), "a fraction of more than 38 digits is approximated");
        assert_eq!(sums(&[great; 8]).whole(VarPop), None, "there is none with sums of more than 38 digits");
    }

    #[test]
    fn decimals_keep_six_digits() {
        // 0.5 and 1.0
        assert_eq!(sums(&[50, 100]).decimal(VarPop, 2, 6), Some(62_500));
        assert_eq!(sums(&[50, 100]).decimal(StddevSamp, 2, 6), Some(353_553));
    }

    proptest! {
        #[test]
        fn merged_moments_are_those_of_all_values(
            kept in prop::collection::vec(-1e3..1e3, 0..20),
            more in prop::collection::vec(-1e3..1e3, 0..20),
        ) {
            let mut moments = Moments::default();
            let mut others = Moments::default();
            kept.iter().for_each(|value| moments.add(*value));
            more.iter().for_each(|value| others.add(*value));
            moments.merge(others);
            let all: Vec<f64> = kept.into_iter().chain(more).collect();
            let mean = all.iter().sum::<f64>() / all.len() as f64;
            let distances = all.iter().map(|value| (value - mean).powi(2)).sum::<f64>();
            let expected = (all.len() > 1).then(|| distances / (all.len() - 1) as f64);
            match (moments.result(VarSamp), expected) {
                (None, None) => {}
                (Some(found), Some(expected)) => prop_assert!((found - expected).abs() < 1e-4, "{found} {expected}"),
                other => prop_assert!(false, "{other:?}"),
            }
        }
    }
}
