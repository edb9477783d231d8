//! Finds the values at given ranks among samples that change, at a cost that follows how far these ranks move.
//!
//! Samples that are far from all percentiles can be *merged*. One sample then has the weight of a whole range of values, so
//! the ranks of the values outside that range stay exact.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use super::summary::{Sample, ranks, summary_of};

/// The estimated memory of one entry in [`Weights`].
pub(super) const VALUE_BYTES: usize = 40;

/// The positive weight of each value.
pub(super) type Weights = BTreeMap<i64, i128>;

/// Adds a signed weight to a value.
pub(super) fn change_weight(weights: &mut Weights, value: i64, weight: i128) {
    let sum = weights.entry(value).or_default();
    *sum += weight;
    if *sum == 0 {
        weights.remove(&value);
    }
}

/// The position at which the last search in some [`Weights`] has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cursor {
    value: i64,
    /// The weight of the values before `value`.
    before: i128,
}

impl Cursor {
    pub(super) const START: Self = Self { value: i64::MIN, before: 0 };

    /// Records that the weight of a value has changed.
    pub(super) fn change(&mut self, value: i64, weight: i128) {
        self.before += if value < self.value { weight } else { 0 };
    }

    /// Moves to a rank and returns its value, or `None` if the rank is out of range.
    pub(super) fn seek(&mut self, weights: &Weights, rank: i128) -> Option<i64> {
        let mut earlier = weights.range(..self.value);
        while rank < self.before {
            let (value, weight) = earlier.next_back()?;
            self.value = *value;
            self.before -= weight;
        }
        for (value, weight) in weights.range(self.value..) {
            if rank < self.before + weight {
                return Some(*value);
            }
            // No float maps to the greatest integer.
            self.value = value + 1;
            self.before += weight;
        }
        None
    }
}

/// A multiset of samples, which can be added and removed in any order.
#[derive(Clone, Debug, Default)]
pub(crate) struct RankedSamples {
    weights: Weights,
    total: i128,
    /// The ascending ranges of values that have been merged.
    merged: Vec<RangeInclusive<i64>>,
    /// One cursor for each fraction.
    cursors: Vec<Cursor>,
}

impl RankedSamples {
    /// Restores the results of [`RankedSamples::samples`] and [`RankedSamples::merged_ranges`].
    pub(crate) fn new(samples: Vec<Sample>, merged: Vec<RangeInclusive<i64>>) -> Self {
        let weights: Weights = samples.into_iter().map(|sample| (sample.value, sample.weight)).collect();
        Self { total: weights.values().sum(), weights, merged, cursors: Vec::new() }
    }

    /// Adds a sample, or removes one that was added.
    pub(crate) fn change(&mut self, sample: Sample, is_added: bool) {
        let weight = if is_added { sample.weight } else { -sample.weight };
        self.total += weight;
        change_weight(&mut self.weights, sample.value, weight);
        self.cursors.iter_mut().for_each(|cursor| cursor.change(sample.value, weight));
    }

    /// Returns the [summary](super::summary), or `None` if a percentile is among the merged values. Every call must pass the
    /// same fractions.
    pub(crate) fn summary(&mut self, fractions: &[f64]) -> Option<Vec<Sample>> {
        let Self { weights, total, merged, cursors } = self;
        cursors.resize(fractions.len(), Cursor::START);
        summary_of(fractions, *total, |index, rank| {
            cursors[index].seek(weights, rank).filter(|value| range_of(merged, *value).is_none())
        })
    }

    /// Merges the samples that are more than `values` values and more than `weight` away from every percentile. None of
    /// these samples may be removed afterwards.
    pub(crate) fn merge_distant(&mut self, fractions: &[f64], values: usize, weight: i128) {
        let samples: Vec<Sample> = self.samples().collect();
        let end_ranks = samples.iter().scan(0, |end_rank, sample| {
            *end_rank += sample.weight;
            Some(*end_rank)
        });
        let end_ranks: Vec<i128> = end_ranks.collect();
        let index_of = |rank: i128| end_ranks.partition_point(|end_rank| *end_rank <= rank);
        let band = |fraction: &f64| {
            let [lower, upper] = ranks(*fraction, self.total.max(1));
            let start = index_of(lower - weight).min(index_of(lower).saturating_sub(values));
            start..1 + index_of(upper + weight).max(index_of(upper) + values)
        };
        let bands: Vec<Range<usize>> = fractions.iter().map(band).collect();
        let mut kept: Vec<Sample> = Vec::new();
        let mut merged: Vec<RangeInclusive<i64>> = Vec::new();
        let mut is_merging = false;
        for (index, sample) in samples.into_iter().enumerate() {
            let old_range = range_of(&self.merged, sample.value);
            let is_merged = old_range.is_some() || !bands.iter().any(|band| band.contains(&index));
            let end = old_range.map_or(sample.value, |range| *range.end());
            match kept.last_mut().zip(merged.last_mut()).filter(|_| is_merged && is_merging) {
                Some((first, range)) => {
                    first.weight += sample.weight;
                    *range = first.value..=end;
                }
                None => {
                    kept.push(sample);
                    merged.extend(is_merged.then_some(sample.value..=end));
                }
            }
            is_merging = is_merged;
        }
        *self = Self::new(kept, merged);
    }

    /// Returns the weight of any further samples with which all percentiles are certain to stay outside the merged values.
    pub(crate) fn safe_weight(&self, fractions: &[f64]) -> i128 {
        let weight_of = |(_, weight): (&i64, &i128)| *weight;
        // The ranks of another total can be rounded differently.
        let rounding = 2 + (self.total >> 50);
        let mut safe_weight = i128::MAX;
        let mut next_value = i64::MIN;
        let mut end_rank = 0;
        for range in &self.merged {
            let start_rank = end_rank + self.weights.range(next_value..*range.start()).map(weight_of).sum::<i128>();
            end_rank = start_rank + self.weights.range(range.clone()).map(weight_of).sum::<i128>();
            // No float maps to the greatest integer.
            next_value = range.end() + 1;
            for [lower, upper] in fractions.iter().map(|fraction| ranks(*fraction, self.total)) {
                safe_weight = safe_weight.min((start_rank - upper).max(lower - end_rank) - rounding);
            }
        }
        safe_weight
    }

    pub(crate) fn merged_ranges(&self) -> &[RangeInclusive<i64>] {
        &self.merged
    }

    /// Returns one sample for each value, in ascending order.
    pub(crate) fn samples(&self) -> impl ExactSizeIterator<Item = Sample> {
        self.weights.iter().map(|(&value, &weight)| Sample { value, weight })
    }

    /// Returns the memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.weights.len() * VALUE_BYTES + self.cursors.capacity() * size_of::<Cursor>() + size_of_val(&*self.merged)
    }
}

/// Returns the one of the ascending `ranges` that contains a value.
#[inline]
fn range_of(ranges: &[RangeInclusive<i64>], value: i64) -> Option<&RangeInclusive<i64>> {
    ranges.get(ranges.partition_point(|range| *range.end() < value)).filter(|range| range.contains(&value))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FRACTIONS: [f64; 4] = [0.0, 0.3, 0.9, 1.0];

    proptest! {
        #[test]
        fn merged_samples_have_the_exact_summary_within_their_safe_weight(
            rounds in prop::collection::vec(prop::collection::vec((0..500i64, 1..4i128), 1..150), 2..6),
            drift in 0..200i64,
            weight in 0..60i128,
        ) {
            let mut exact = RankedSamples::default();
            let mut merged = RankedSamples::default();
            for (round, samples) in (0..).zip(rounds) {
                let mut safe_weight = merged.safe_weight(&FRACTIONS);
                for (value, weight) in samples {
                    let sample = Sample { value: value + drift * round, weight };
                    exact.change(sample, true);
                    merged.change(sample, true);
                    safe_weight -= weight;
                    let summary = merged.summary(&FRACTIONS);
                    if safe_weight >= 0 || summary.is_some() {
                        prop_assert_eq!(summary, exact.summary(&FRACTIONS));
                    }
                }
                merged.merge_distant(&FRACTIONS, 2, weight);
                prop_assert!(round > 0 || merged.safe_weight(&FRACTIONS) >= weight - 2);
                prop_assert!(merged.samples().len() <= FRACTIONS.len() * (2 * weight as usize + 8));
            }
        }
    }
}
