//! Keeps the [summary](super::summary) of a long list current without reading the list.
//!
//! For each fraction, a *band* has all values between two limits around the percentile, and only the total weight of the values
//! below them. The list is read again when a percentile leaves its band. The width of a band is proportional to the list, so
//! the cost per change stays constant even if the values keep rising. If the list is on disk in the order of its values, the band
//! [follows](Bands::follow) the percentile instead. Bands are not part of snapshots.

use weir_state::spill::Direction;
use weir_types::Result;

use super::ranked::{Cursor, VALUE_BYTES, Weights, change_weight};
use super::summary::{Sample, ranks, summary_of};
use crate::encoding::{Encoded, encoded_fields};

/// The number of distinct values that a new band has at least on each side of its percentile.
const WIDTH_MIN: usize = 32;
/// Beyond that, the widths of all bands add up to one part in this many of the list.
const WIDTH_PARTS: usize = 32;
/// A band is narrowed when it has this many times its width in values.
const WIDTHS_MAX: usize = 4;
/// The number of values by which a narrow band moves at most in one step.
const STEP_VALUES_MAX: usize = 4096;

/// The limits of a band, and the weights that locate it among all values.
#[derive(Clone, Copy, Debug)]
struct Extent {
    low: i64,
    high: i64,
    below: i128,
    within: i128,
}

impl Extent {
    const UNLIMITED: Self = Self { low: i64::MIN, high: i64::MAX, below: 0, within: 0 };

    /// Adds a signed weight, and returns whether its value lies within the limits.
    fn change(&mut self, value: i64, weight: i128) -> bool {
        let is_within = (self.low..=self.high).contains(&value);
        self.below += if value < self.low { weight } else { 0 };
        self.within += if is_within { weight } else { 0 };
        is_within
    }

    /// Returns the direction in which the band must move to have both ranks, unless it has them.
    fn direction_to(&self, [lower, upper]: [i128; 2]) -> Option<Direction> {
        if self.low > i64::MIN && lower < self.below {
            return Some(Direction::Backward);
        }
        (self.high < i64::MAX && upper >= self.below + self.within).then_some(Direction::Forward)
    }
}

#[derive(Debug)]
struct Band {
    extent: Extent,
    weights: Weights,
    cursor: Cursor,
}

impl Band {
    fn new(extent: Extent, sorted: &[Sample]) -> Self {
        let within = sorted.iter().map(|sample| sample.weight).sum();
        let weights = sorted.iter().map(|sample| (sample.value, sample.weight)).collect();
        Self { extent: Extent { within, ..extent }, weights, cursor: Cursor::START }
    }

    /// Creates a band with `width` values on each side of `rank`. `sorted` has all values within `outer`.
    fn around(sorted: &[Sample], outer: Extent, rank: i128, width: usize) -> Self {
        let mut end_rank = outer.below;
        let precedes_rank = |sample: &&Sample| {
            end_rank += sample.weight;
            end_rank <= rank
        };
        let middle = sorted.iter().take_while(precedes_rank).count();
        let start = middle.saturating_sub(width);
        let end = sorted.len().min(middle + 1 + width);
        let extent = Extent {
            low: if start == 0 { outer.low } else { sorted[start].value },
            high: if end == sorted.len() { outer.high } else { sorted[end - 1].value },
            below: outer.below + sorted[..start].iter().map(|sample| sample.weight).sum::<i128>(),
            within: 0,
        };
        Self::new(extent, &sorted[start..end])
    }

    fn samples(&self) -> impl Iterator<Item = Sample> {
        self.weights.iter().map(|(&value, &weight)| Sample { value, weight })
    }

    fn change(&mut self, value: i64, weight: i128) {
        if self.extent.change(value, weight) {
            self.cursor.change(value, weight);
            change_weight(&mut self.weights, value, weight);
        }
    }

    /// Adds the values next to one limit, the nearest first. `is_last` tells that there are no further ones.
    fn extend(&mut self, direction: Direction, samples: &[Sample], is_last: bool) {
        let weight: i128 = samples.iter().map(|sample| sample.weight).sum();
        let limit = samples.last().filter(|_| !is_last).map(|sample| sample.value);
        if direction == Direction::Forward {
            self.extent.high = limit.unwrap_or(i64::MAX);
        } else {
            self.extent.low = limit.unwrap_or(i64::MIN);
            self.extent.below -= weight;
        }
        self.extent.within += weight;
        self.weights.extend(samples.iter().map(|sample| (sample.value, sample.weight)));
        self.cursor = Cursor::START;
    }

    /// Keeps `width` values on each side of `rank` if there are far more.
    fn narrow(&mut self, rank: i128, width: usize) {
        if self.weights.len() > WIDTHS_MAX * width {
            *self = Self::around(&Vec::from_iter(self.samples()), self.extent, rank, width);
        }
    }

    /// Returns the value at a rank among all values, or `None` if the band lacks it.
    fn value_at(&mut self, rank: i128) -> Option<i64> {
        self.cursor.seek(&self.weights, rank - self.extent.below)
    }
}

/// The bands of one list, in the order of its fractions.
#[derive(Debug)]
pub(crate) struct Bands {
    bands: Vec<Band>,
    /// The number of the list's elements. If some are on disk, it is an estimate of the others.
    elements: usize,
    /// The weight of all elements.
    total: i128,
    summary: Vec<Sample>,
}

impl Bands {
    /// Creates the bands of a whole list.
    pub(crate) fn new(mut samples: Vec<Sample>, fractions: &[f64]) -> Self {
        let elements = samples.len();
        Sample::sort(&mut samples);
        let total: i128 = samples.iter().map(|sample| sample.weight).sum();
        let width = width(elements, fractions);
        let band = |fraction: &f64| Band::around(&samples, Extent::UNLIMITED, ranks(*fraction, total.max(1))[0], width);
        Self { bands: fractions.iter().map(band).collect(), elements, total, summary: Vec::new() }
    }

    /// Creates bands that precede all values of a list with the weight `total`.
    pub(super) fn before_values(total: i128, fractions: &[f64]) -> Self {
        // No sample has the least integer.
        let band = |_| Band::new(Extent { high: i64::MIN, ..Extent::UNLIMITED }, &[]);
        Self { bands: fractions.iter().map(band).collect(), elements: 0, total, summary: Vec::new() }
    }

    /// Returns the number of the list's elements.
    pub(super) fn elements(&self) -> usize {
        self.elements
    }

    /// Returns the summary as of the last successful [`Bands::refresh`].
    pub(crate) fn summary(&self) -> &[Sample] {
        &self.summary
    }

    /// Records that the list has gained or lost an element.
    pub(crate) fn change(&mut self, sample: Sample, is_added: bool) {
        let weight = if is_added { sample.weight } else { -sample.weight };
        self.elements = if is_added { self.elements + 1 } else { self.elements.saturating_sub(1) };
        self.total += weight;
        self.bands.iter_mut().for_each(|band| band.change(sample.value, weight));
    }

    /// Updates the summary. Returns false if a percentile has left its band.
    pub(crate) fn refresh(&mut self, fractions: &[f64]) -> bool {
        let Some(summary) = summary_of(fractions, self.total, |index, rank| self.bands[index].value_at(rank)) else {
            return false;
        };
        self.summary = summary;
        self.narrow(fractions);
        true
    }

    fn narrow(&mut self, fractions: &[f64]) {
        let width = width(self.elements, fractions);
        for (band, fraction) in self.bands.iter_mut().zip(fractions) {
            band.narrow(ranks(*fraction, self.total.max(1))[0], width);
        }
    }

    /// Moves each band until it has its percentile. `nearest` receives a value, a direction and a number. It returns that many distinct
    /// values from the given one on, the nearest first, or fewer if the list has no more. The width follows the number of `elements` in
    /// memory, because the caller must sort those.
    pub(super) fn follow(
        &mut self,
        fractions: &[f64],
        elements: usize,
        mut nearest: impl FnMut(i64, Direction, usize) -> Result<Vec<Sample>>,
    ) -> Result<()> {
        self.elements = elements;
        let width = width(self.elements, fractions);
        for (band, fraction) in self.bands.iter_mut().zip(fractions) {
            let ranks = ranks(*fraction, self.total.max(1));
            let mut count = width;
            while let Some(direction) = band.extent.direction_to(ranks) {
                let next = if direction == Direction::Forward { band.extent.high + 1 } else { band.extent.low - 1 };
                let samples = nearest(next, direction, count)?;
                band.extend(direction, &samples, samples.len() < count);
                band.narrow(ranks[0], width);
                count = (2 * count).min(STEP_VALUES_MAX).max(width);
            }
        }
        Ok(())
    }

    /// Reduces the bands to the width that suffices once the whole list is on disk.
    pub(super) fn into_spilled(mut self, fractions: &[f64]) -> Self {
        self.elements = 0;
        self.narrow(fractions);
        self
    }

    /// Returns the memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let bands = self.bands.iter().map(|band| size_of::<Band>() + band.weights.len() * VALUE_BYTES);
        bands.sum::<usize>() + self.summary.capacity() * size_of::<Sample>()
    }
}

fn width(elements: usize, fractions: &[f64]) -> usize {
    (elements / (WIDTH_PARTS * fractions.len())).max(WIDTH_MIN)
}

impl Encoded for Band {
    fn write(&self, into: &mut Vec<u8>) {
        self.extent.write(into);
        Vec::from_iter(self.samples()).write(into);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self::new(Extent::read(bytes)?, &Vec::read(bytes)?))
    }
}

encoded_fields! {
    Extent { low, high, below, within }
    Bands { bands, elements, total, summary }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FRACTIONS: [f64; 4] = [0.0, 0.5, 0.95, 1.0];

    fn summary_by_sorting(samples: &[Sample]) -> Vec<Sample> {
        let repeated = samples.iter().flat_map(|sample| std::iter::repeat_n(sample.value, sample.weight as usize));
        let mut values: Vec<i64> = repeated.collect();
        values.sort_unstable();
        summary_of(&FRACTIONS, values.len() as i128, |_, rank| Some(values[rank as usize])).unwrap()
    }

    #[test]
    fn rising_values_are_read_a_constant_number_of_times() {
        let mut samples = Vec::new();
        let mut bands = Bands::new(Vec::new(), &[0.5]);
        let mut read = 0;
        for value in 0..50_000 {
            samples.push(Sample { value, weight: 1 });
            bands.change(Sample { value, weight: 1 }, true);
            if !bands.refresh(&[0.5]) {
                read += samples.len();
                bands = Bands::new(samples.clone(), &[0.5]);
                assert!(bands.refresh(&[0.5]));
            }
            assert_eq!(bands.summary()[0].value, value / 2);
            assert!(bands.bands[0].weights.len() <= WIDTHS_MAX * width(samples.len(), &[0.5]));
        }
        assert!(read <= WIDTH_PARTS * samples.len(), "{read}");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

        #[test]
        fn bands_follow_their_percentiles(
            steps in prop::collection::vec((0..2000i64, 0..3i128, 0..9u8), 1500),
            drift in -3..4i64,
        ) {
            let mut samples: Vec<Sample> = Vec::new();
            let mut bands = Bands::new(Vec::new(), &FRACTIONS);
            for (number, batch) in (0..).zip(steps.chunks(100)) {
                for &(value, weight, kind) in batch {
                    let is_added = kind < 7 || samples.is_empty();
                    let sample = match is_added {
                        true => Sample { value: value + drift * number * 300, weight },
                        false => samples.remove(if drift > 1 { 0 } else { value as usize % samples.len() }),
                    };
                    samples.extend(is_added.then_some(sample));
                    bands.change(sample, is_added);
                }
                if number % 7 == 6 {
                    bands = Bands::before_values(bands.total, &FRACTIONS);
                }
                let mut sorted = samples.clone();
                Sample::sort(&mut sorted);
                bands.follow(&FRACTIONS, 0, |value, direction, count| Ok(Sample::nearest(&sorted, value, direction, count))).unwrap();
                prop_assert!(bands.refresh(&FRACTIONS));
                bands = Bands::read(&mut bands.into_spilled(&FRACTIONS).to_bytes().as_slice()).unwrap();
                prop_assert_eq!(bands.summary(), summary_by_sorting(&samples));
                prop_assert!(bands.bands.iter().all(|band| band.weights.len() <= WIDTHS_MAX * WIDTH_MIN));
            }
        }
    }
}
