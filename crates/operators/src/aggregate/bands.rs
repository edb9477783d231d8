//! Keeps the [summary](super::summary) of a long list current without reading the list.
//!
//! For each fraction, a *band* has all values between two limits around the percentile, and only the total weight of the values
//! below them. The list is read again when a percentile leaves its band. The width of a band is proportional to the list, so
//! the cost per change stays constant even if the values keep rising. Bands are not part of snapshots.

use super::ranked::{Cursor, VALUE_BYTES, Weights, change_weight};
use super::summary::{Sample, ranks, summary_of};

/// The number of distinct values that a new band has at least on each side of its percentile.
const WIDTH_MIN: usize = 32;
/// Beyond that, the widths of all bands add up to one part in this many of the list.
const WIDTH_PARTS: usize = 32;
/// A band is narrowed when it has this many times its width in values.
const WIDTHS_MAX: usize = 4;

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

    /// Returns whether the band has both ranks, even if they are wrong by `margin`.
    fn covers(&self, [lower, upper]: [i128; 2], margin: i128) -> bool {
        (self.low == i64::MIN || self.below + margin <= lower)
            && (self.high == i64::MAX || upper + margin < self.below + self.within)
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

    /// Returns the value at a rank among all values, or `None` if the band lacks it.
    fn value_at(&mut self, rank: i128) -> Option<i64> {
        self.cursor.seek(&self.weights, rank - self.extent.below)
    }
}

/// The bands of one list, in the order of its fractions.
#[derive(Debug)]
pub(crate) struct Bands {
    bands: Vec<Band>,
    /// The number of the list's elements, and their weight.
    elements: usize,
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
        let width = width(self.elements, fractions);
        for (band, fraction) in self.bands.iter_mut().zip(fractions) {
            if band.weights.len() > WIDTHS_MAX * width {
                let sorted: Vec<Sample> = band.samples().collect();
                *band = Band::around(&sorted, band.extent, ranks(*fraction, self.total)[0], width);
            }
        }
        true
    }

    pub(super) fn forecast(&self, fractions: &[f64]) -> Forecast {
        let extents = fractions.iter().copied().zip(self.bands.iter().map(|band| band.extent)).collect();
        Forecast { extents, total: self.total, uncertain_weight: 0 }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut numbers = vec![self.elements as i128, self.total];
        for band in &self.bands {
            let Extent { low, high, below, .. } = band.extent;
            numbers.extend([low.into(), high.into(), below, band.weights.len() as i128]);
            numbers.extend(band.samples().flat_map(|sample| [sample.value.into(), sample.weight]));
        }
        numbers.into_iter().flat_map(i128::to_le_bytes).collect()
    }

    /// Returns `None` if the bytes are not the bands of these fractions.
    pub(super) fn decode(bytes: &[u8], fractions: &[f64]) -> Option<Self> {
        let mut numbers = bytes.as_chunks().0.iter().map(|number| i128::from_le_bytes(*number));
        let elements = numbers.next()? as usize;
        let total = numbers.next()?;
        let mut bands = Vec::with_capacity(fractions.len());
        for _ in fractions {
            let extent =
                Extent { low: numbers.next()? as i64, high: numbers.next()? as i64, below: numbers.next()?, within: 0 };
            let samples =
                (0..numbers.next()?).map(|_| Some(Sample { value: numbers.next()? as i64, weight: numbers.next()? }));
            bands.push(Band::new(extent, &samples.collect::<Option<Vec<_>>>()?));
        }
        let mut decoded = Self { bands, elements, total, summary: Vec::new() };
        decoded.refresh(fractions).then_some(decoded)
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

/// Predicts whether the bands of a list will still have its percentiles after some changes.
#[derive(Debug)]
pub(crate) struct Forecast {
    /// Each fraction with the extent of its band.
    extents: Vec<(f64, Extent)>,
    total: i128,
    /// The weight of the changes that may not take effect. Each of them moves a rank within its band by at most its weight.
    uncertain_weight: i128,
}

impl Forecast {
    /// Adds the next change, and returns whether the bands suffice after it.
    pub(crate) fn covers_after(&mut self, sample: Sample, is_added: bool, is_certain: bool) -> bool {
        let weight = if is_added { sample.weight } else { -sample.weight };
        self.total += weight;
        self.uncertain_weight += if is_certain { 0 } else { sample.weight };
        // The ranks of another total can be rounded differently.
        let margin = self.uncertain_weight + if self.uncertain_weight > 0 { 2 + (self.total >> 50) } else { 0 };
        let mut covers = true;
        for (fraction, extent) in &mut self.extents {
            extent.change(sample.value, weight);
            covers &= extent.covers(ranks(*fraction, self.total.max(1)), margin);
        }
        covers
    }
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
        fn bands_have_the_exact_summary_whenever_they_were_forecast_to(
            steps in prop::collection::vec((0..2000i64, 0..3i128, 0..10u8), 1500),
            drift in 0..4i64,
        ) {
            let mut samples: Vec<Sample> = Vec::new();
            let mut bands = Bands::new(Vec::new(), &FRACTIONS);
            for (number, batch) in (0..).zip(steps.chunks(30)) {
                let mut forecast = bands.forecast(&FRACTIONS);
                let mut covers = true;
                for &(value, weight, kind) in batch {
                    let is_added = kind < 7 || samples.is_empty();
                    let sample = match kind {
                        7..9 if !is_added => samples.remove(if drift > 1 { 0 } else { value as usize % samples.len() }),
                        _ => Sample { value: value + drift * number * 100, weight },
                    };
                    // The last kind retracts a value that the list lacks.
                    covers = forecast.covers_after(sample, is_added, is_added || kind < 8);
                    samples.extend(is_added.then_some(sample));
                    if is_added || kind < 9 {
                        bands.change(sample, is_added);
                    }
                }
                if !bands.refresh(&FRACTIONS) {
                    prop_assert!(!covers);
                    bands = Bands::new(samples.clone(), &FRACTIONS);
                }
                bands = Bands::decode(&bands.encode(), &FRACTIONS).unwrap();
                prop_assert_eq!(bands.summary(), summary_by_sorting(&samples));
            }
        }
    }
}
