//! Keeps what floating-point accumulators lose by rounding, so that a retraction undoes its row exactly.
//!
//! Invariant: an accumulator is the rounded form of its exact totals, so results do not depend on retracted rows or on the
//! order of rows. An accumulator without a remainder, as in a snapshot of an earlier release, counts as exact.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use weir_state::pages::{Cell, Pages};
use weir_types::{Code, Error, Result};

use super::accumulator::Mean;
use super::exact_sum::{BinaryFraction, ExactSum};
use super::variance::Moments;

/// The part of a group's totals that its accumulator lacks, in the form that snapshots store.
#[derive(Clone, Debug)]
pub(crate) enum Remainder {
    /// The rounding error of a sum, as a little-endian `f64`. It suffices unless the values differ by over 15 digits.
    Residual([u8; 8]),
    /// All [`Totals`], which are longer than a residual.
    Totals(Arc<[u8]>),
}

impl Remainder {
    pub(super) const NONE: Self = Self::Residual([0; 8]);

    pub(crate) fn of_stored(bytes: &[u8]) -> Self {
        bytes.try_into().map_or_else(|_| Self::Totals(bytes.into()), Self::Residual)
    }

    pub(crate) fn stored(&self) -> Option<&[u8]> {
        match self {
            Self::Residual(residual) => (*residual != [0; 8]).then_some(residual),
            Self::Totals(totals) => Some(totals),
        }
    }

    fn allocated_bytes(&self) -> usize {
        if let Self::Totals(totals) = self { 2 * size_of::<usize>() + totals.len() } else { 0 }
    }
}

impl Cell for Remainder {
    fn heap_bytes(cells: &[Self]) -> usize {
        cells.iter().map(Self::allocated_bytes).sum()
    }
}

/// A value that is added to a group, or retracted from it.
#[derive(Clone, Copy)]
pub(super) struct FloatChange {
    pub(super) slot: u32,
    pub(super) value: f64,
    pub(super) is_added: bool,
}

impl FloatChange {
    fn sign(self) -> i64 {
        if self.is_added { 1 } else { -1 }
    }
}

/// The remainders of one aggregate, by slot.
#[derive(Debug)]
pub(crate) struct Remainders {
    pub(crate) cells: Pages<Remainder>,
    heap_bytes: usize,
}

impl Remainders {
    pub(super) fn new() -> Self {
        Self { cells: Pages::new(), heap_bytes: 0 }
    }

    pub(crate) fn set(&mut self, slot: u32, remainder: Remainder) {
        self.heap_bytes += remainder.allocated_bytes();
        self.heap_bytes -= std::mem::replace(self.cells.get_mut(slot), remainder).allocated_bytes();
    }

    pub(super) fn bytes(&self) -> usize {
        self.cells.bytes() + self.heap_bytes
    }

    pub(super) fn change_sums(
        &mut self,
        means: &mut Pages<Mean<f64>>,
        changes: impl Iterator<Item = FloatChange>,
    ) -> Result<()> {
        let mut loaded: BTreeMap<u32, Totals> = BTreeMap::new();
        for change in changes {
            let mean = means.get_mut(change.slot);
            mean.count += change.sign();
            let totals = match (loaded.entry(change.slot), self.cells.get_mut(change.slot)) {
                (Entry::Occupied(entry), _) => entry.into_mut(),
                (Entry::Vacant(entry), Remainder::Totals(stored)) => entry.insert(Totals::load(stored)?),
                (Entry::Vacant(entry), Remainder::Residual(stored)) => {
                    let parts = [mean.sum, f64::from_le_bytes(*stored)];
                    if let Some([sum, residual]) = add_to_pair(parts, change.value * change.sign() as f64) {
                        mean.sum = sum;
                        *stored = residual.to_le_bytes();
                        continue;
                    }
                    entry.insert(Totals::of_pair(parts))
                }
            };
            totals.sum.change(change.value, change.is_added);
        }
        for (slot, totals) in loaded {
            let sum = totals.sum.total();
            means.get_mut(slot).sum = sum;
            self.set(slot, totals.residual_of(sum).unwrap_or_else(|| totals.store()));
        }
        Ok(())
    }

    pub(super) fn change_moments(
        &mut self,
        all: &mut Pages<Moments>,
        changes: impl Iterator<Item = FloatChange>,
    ) -> Result<()> {
        let mut loaded: BTreeMap<u32, Totals> = BTreeMap::new();
        for change in changes {
            let moments = all.get_mut(change.slot);
            let totals = match (loaded.entry(change.slot), self.cells.get(change.slot)) {
                (Entry::Occupied(entry), _) => entry.into_mut(),
                (Entry::Vacant(entry), Remainder::Totals(stored)) => entry.insert(Totals::load(stored)?),
                (Entry::Vacant(entry), Remainder::Residual(_)) => entry.insert(Totals::of_moments(*moments)),
            };
            moments.count += change.sign();
            totals.sum.change(change.value, change.is_added);
            totals.squares.add(BinaryFraction::of(change.value).squared(), change.sign());
        }
        for (slot, totals) in loaded {
            self.set(slot, totals.store());
            let moments = all.get_mut(slot);
            *moments = totals.into_moments(moments.count);
        }
        Ok(())
    }
}

/// Returns the rounded sum of two values and its error. See Knuth, "The Art of Computer Programming", section 4.2.2.
fn two_sum(one: f64, other: f64) -> [f64; 2] {
    let sum = one + other;
    let added = sum - one;
    [sum, (one - (sum - added)) + (other - added)]
}

/// Adds a value to a rounded sum and its residual, unless two such numbers cannot hold the result.
fn add_to_pair([sum, residual]: [f64; 2], value: f64) -> Option<[f64; 2]> {
    let [sum, error] = two_sum(sum, value);
    let [residual, lost] = two_sum(residual, error);
    Some(two_sum(sum, residual)).filter(|[_, residual]| lost == 0.0 && residual.is_finite())
}

/// The exact totals of a group.
#[derive(Default)]
struct Totals {
    sum: ExactSum,
    /// The sum of the squares of the finite values. Only a variance maintains it.
    squares: BinaryFraction,
}

impl Totals {
    fn of_pair(parts: [f64; 2]) -> Self {
        let mut totals = Self::default();
        parts.into_iter().for_each(|part| totals.sum.change(part, true));
        totals.sum.keep_non_finite();
        totals
    }

    fn of_moments(Moments { count, mean, distances }: Moments) -> Self {
        let mut totals = Self { sum: ExactSum::default(), squares: BinaryFraction::of(distances) };
        totals.sum.finite.add(BinaryFraction::of(mean), count);
        totals.squares.add(BinaryFraction::of(mean).squared(), count);
        if !distances.is_finite() {
            totals.sum.change(f64::NAN, true);
            totals.sum.keep_non_finite();
        }
        totals
    }

    fn into_moments(self, count: i64) -> Moments {
        let mut spread = BinaryFraction::default();
        spread.add(self.squares, count);
        spread.add(self.sum.finite.squared(), -1);
        // The spread is negative only after the retraction of a value that was never added.
        let spread = if self.sum.has_only_finite_values() { spread.rounded().max(0.0) } else { f64::NAN };
        let divisor = count.max(1) as f64;
        Moments { count, mean: self.sum.total() / divisor, distances: spread / divisor }
    }

    /// Returns the difference between the sum and its rounded form, if that is a floating-point number.
    fn residual_of(&self, rounded: f64) -> Option<Remainder> {
        let mut rest = self.sum.finite.clone();
        rest.add(BinaryFraction::of(rounded), -1);
        let residual = rest.rounded();
        rest.add(BinaryFraction::of(residual), -1);
        (rounded.is_finite() && rest.is_zero()).then(|| Remainder::Residual(residual.to_le_bytes()))
    }

    fn store(&self) -> Remainder {
        let mut bytes = Vec::new();
        self.sum.store(&mut bytes);
        self.squares.store(&mut bytes);
        Remainder::Totals(bytes.into())
    }

    fn load(mut bytes: &[u8]) -> Result<Self> {
        let parts = ExactSum::load(&mut bytes).zip(BinaryFraction::load(&mut bytes));
        let (sum, squares) =
            parts.ok_or_else(|| Error::new(Code::Corrupt, "an exact sum in the state is malformed"))?;
        Ok(Self { sum, squares })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Applies the changes in batches of three, and returns the sum and the moments.
    fn results(changes: &[(f64, bool)]) -> (f64, Moments) {
        let mut means = Pages::new();
        let mut moments = Pages::new();
        let mut remainders = [Remainders::new(), Remainders::new()];
        means.push(Mean::default());
        moments.push(Moments::default());
        remainders.iter_mut().for_each(|remainders| remainders.cells.push(Remainder::NONE));
        for batch in changes.chunks(3) {
            let changes = batch.iter().map(|&(value, is_added)| FloatChange { slot: 0, value, is_added });
            remainders[0].change_sums(&mut means, changes.clone()).unwrap();
            remainders[1].change_moments(&mut moments, changes).unwrap();
        }
        (means.get(0).sum, *moments.get(0))
    }

    #[test]
    fn a_retraction_may_precede_its_value() {
        let moments = Moments { count: 2, mean: 3.0, distances: 2.0 };
        assert_eq!(results(&[(7.0, false), (7.0, true), (2.0, true), (4.0, true)]), (6.0, moments));
    }

    proptest! {
        #[test]
        fn retracted_values_leave_no_trace(
            kept in prop::collection::vec(-1_i64 << 52..1 << 52, 1..20),
            removed in prop::collection::vec(prop_oneof![prop::num::f64::ANY, Just(f64::MAX), -1e3..1e3], 0..8),
        ) {
            let added = removed.iter().copied().chain(kept.iter().map(|value| *value as f64));
            let changes = added.map(|value| (value, true)).chain(removed.iter().map(|value| (*value, false)));
            let count = kept.len() as i64;
            let sum: i128 = kept.iter().map(|value| i128::from(*value)).sum();
            let squares: i128 = kept.iter().map(|value| i128::from(*value).pow(2)).sum();
            let distances = (squares * i128::from(count) - sum * sum) as f64 / count as f64;
            let moments = Moments { count, mean: sum as f64 / count as f64, distances };
            prop_assert_eq!(results(&Vec::from_iter(changes)), (sum as f64, moments));
        }
    }
}
