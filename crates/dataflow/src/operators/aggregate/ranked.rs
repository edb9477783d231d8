//! Finds the values at given ranks among samples that change, at a cost that follows how far these ranks move.

use std::collections::BTreeMap;

use super::summary::{Sample, summary_of};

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
    /// One cursor for each fraction.
    cursors: Vec<Cursor>,
}

impl RankedSamples {
    /// Adds a sample, or removes one that was added.
    pub(crate) fn change(&mut self, sample: Sample, is_added: bool) {
        let weight = if is_added { sample.weight } else { -sample.weight };
        self.total += weight;
        change_weight(&mut self.weights, sample.value, weight);
        self.cursors.iter_mut().for_each(|cursor| cursor.change(sample.value, weight));
    }

    /// Returns the [summary](super::summary). Every call must pass the same fractions.
    pub(crate) fn summary(&mut self, fractions: &[f64]) -> Vec<Sample> {
        self.cursors.resize(fractions.len(), Cursor::START);
        summary_of(fractions, self.total, |index, rank| self.cursors[index].seek(&self.weights, rank))
            .unwrap_or_default()
    }

    /// Returns one sample for each value, in ascending order.
    pub(crate) fn samples(&self) -> impl ExactSizeIterator<Item = Sample> {
        self.weights.iter().map(|(&value, &weight)| Sample { value, weight })
    }

    /// Returns the memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.weights.len() * VALUE_BYTES + self.cursors.capacity() * size_of::<Cursor>()
    }
}

/// The samples must have different values and positive weights.
impl FromIterator<Sample> for RankedSamples {
    fn from_iter<I: IntoIterator<Item = Sample>>(samples: I) -> Self {
        let weights: Weights = samples.into_iter().map(|sample| (sample.value, sample.weight)).collect();
        Self { total: weights.values().sum(), weights, cursors: Vec::new() }
    }
}
