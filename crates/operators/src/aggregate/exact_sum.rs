//! Sums of floating-point values that have no rounding error, so that a removed value leaves no trace.

use num_bigint::{BigInt, Sign};

use crate::encoding::Encoded;

const FRACTION_BITS: u32 = 52;
/// The exponent of the least positive value.
const EXPONENT_MIN: i32 = -1074;
/// No sum of squares has an exponent of a greater magnitude.
const EXPONENT_LIMIT: u32 = 4096;
const NON_FINITE: [f64; 3] = [f64::NAN, f64::INFINITY, f64::NEG_INFINITY];

/// The number `mantissa · 2^exponent`.
#[derive(Clone, Debug, Default)]
pub(super) struct BinaryFraction {
    mantissa: BigInt,
    exponent: i32,
}

impl BinaryFraction {
    /// Converts a finite value. Any other value counts as zero.
    pub(super) fn of(value: f64) -> Self {
        if !value.is_finite() || value == 0.0 {
            return Self::default();
        }
        let bits = value.abs().to_bits() as i64;
        let biased = (bits >> FRACTION_BITS) as i32;
        let magnitude = bits & ((1 << FRACTION_BITS) - 1) | i64::from(biased > 0) << FRACTION_BITS;
        let mantissa = if value < 0.0 { -magnitude } else { magnitude };
        Self { mantissa: mantissa.into(), exponent: (biased - 1).max(0) + EXPONENT_MIN }
    }

    pub(super) fn is_zero(&self) -> bool {
        self.mantissa.sign() == Sign::NoSign
    }

    pub(super) fn squared(&self) -> Self {
        Self { mantissa: &self.mantissa * &self.mantissa, exponent: 2 * self.exponent }
    }

    /// Adds `times · other`.
    pub(super) fn add(&mut self, other: Self, times: i64) {
        if other.exponent < self.exponent {
            self.mantissa <<= self.exponent - other.exponent;
            self.exponent = other.exponent;
        }
        self.mantissa += (other.mantissa * times) << (other.exponent - self.exponent);
    }

    /// Returns the nearest floating-point number.
    pub(super) fn rounded(&self) -> f64 {
        let magnitude = self.mantissa.magnitude();
        let dropped = magnitude.bits().saturating_sub(u64::BITS.into());
        let leading = (magnitude >> dropped).iter_u64_digits().next().unwrap_or(0);
        // The dropped bits matter only for breaking a tie.
        let is_inexact = magnitude.trailing_zeros().is_some_and(|zeros| zeros < dropped);
        let exponent = self.exponent + dropped as i32;
        // One power of two could overflow although the product does not.
        let scaled = (leading | u64::from(is_inexact)) as f64 * 2_f64.powi(exponent / 2);
        let scaled = scaled * 2_f64.powi(exponent - exponent / 2);
        if self.mantissa.sign() == Sign::Minus { -scaled } else { scaled }
    }

    /// Appends the exponent, the length of the mantissa and the mantissa, all little-endian. Snapshots store this form.
    pub(super) fn store(&self, into: &mut Vec<u8>) {
        let zeros = self.mantissa.trailing_zeros();
        let mantissa = (&self.mantissa >> zeros.unwrap_or(0)).to_signed_bytes_le();
        into.extend(zeros.map_or(0, |zeros| self.exponent + zeros as i32).to_le_bytes());
        into.extend((mantissa.len() as u16).to_le_bytes());
        into.extend(mantissa);
    }

    pub(super) fn load(bytes: &mut &[u8]) -> Option<Self> {
        let exponent = i32::from_le_bytes(take(bytes)?);
        let length = usize::from(u16::from_le_bytes(take(bytes)?));
        let mantissa = BigInt::from_signed_bytes_le(bytes.split_off(..length)?);
        (exponent.unsigned_abs() <= EXPONENT_LIMIT).then_some(Self { mantissa, exponent })
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

/// The sum of any floating-point values.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExactSum {
    pub(super) finite: BinaryFraction,
    /// The number of copies of each of [`NON_FINITE`].
    non_finite: [u64; 3],
}

impl ExactSum {
    pub(crate) fn change(&mut self, value: f64, is_added: bool) {
        let sign = if is_added { 1 } else { -1 };
        match NON_FINITE.iter().position(|known| *known == value || (known.is_nan() && value.is_nan())) {
            Some(kind) => self.non_finite[kind] = self.non_finite[kind].saturating_add_signed(sign),
            None => self.finite.add(BinaryFraction::of(value), sign),
        }
    }

    /// Makes a sum that is infinite or NaN stay so, because its finite part is unknown.
    pub(super) fn keep_non_finite(&mut self) {
        self.non_finite = self.non_finite.map(|count| if count > 0 { u64::MAX / 2 } else { 0 });
    }

    pub(super) fn has_only_finite_values(&self) -> bool {
        self.non_finite == [0; 3]
    }

    /// Returns the floating-point number that is nearest to the sum.
    pub(crate) fn total(&self) -> f64 {
        match self.non_finite {
            [0, 0, 0] => self.finite.rounded(),
            [0, _, 0] => f64::INFINITY,
            [0, 0, _] => f64::NEG_INFINITY,
            _ => f64::NAN,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.finite.mantissa.bits().div_ceil(8) as usize
    }

    /// Appends the three counts and the finite sum. Snapshots store this form.
    pub(super) fn store(&self, into: &mut Vec<u8>) {
        into.extend(self.non_finite.iter().flat_map(|count| count.to_le_bytes()));
        self.finite.store(into);
    }

    pub(super) fn load(bytes: &mut &[u8]) -> Option<Self> {
        let non_finite = [take(bytes)?, take(bytes)?, take(bytes)?].map(u64::from_le_bytes);
        Some(Self { finite: BinaryFraction::load(bytes)?, non_finite })
    }
}

impl Encoded for ExactSum {
    fn write(&self, into: &mut Vec<u8>) {
        self.store(into);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Self::load(bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn exact_sum(kept: &[f64], removed: &[f64]) -> f64 {
        let mut sum = ExactSum::default();
        removed.iter().chain(kept).for_each(|value| sum.change(*value, true));
        removed.iter().for_each(|value| sum.change(*value, false));
        ExactSum::read(&mut sum.to_bytes().as_slice()).unwrap().total()
    }

    #[test]
    fn extreme_values_leave_no_trace() {
        assert_eq!(exact_sum(&[0.1], &[1e300, f64::INFINITY, f64::NAN]), 0.1);
        assert_eq!(exact_sum(&[f64::MAX, 1e308, -1e308], &[]), f64::MAX);
        assert_eq!(exact_sum(&[-f64::MAX, -1e308], &[]), f64::NEG_INFINITY);
        assert_eq!(exact_sum(&[1.0, f64::INFINITY], &[f64::NEG_INFINITY]), f64::INFINITY);
        assert!(exact_sum(&[f64::INFINITY, f64::NEG_INFINITY], &[]).is_nan());
        assert_eq!(exact_sum(&[1.0, f64::EPSILON / 2.0], &[]), 1.0);
        assert_eq!(exact_sum(&[1.0, f64::EPSILON / 2.0, 5e-324], &[]), 1.0 + f64::EPSILON);
    }

    proptest! {
        #[test]
        fn the_sum_of_two_values_is_rounded_as_their_addition_is(
            [one, other, removed] in prop::array::uniform3(prop_oneof![
                any::<u64>().prop_map(f64::from_bits).prop_filter("finite", |value| value.is_finite()),
                (0_u64..1 << 54).prop_map(f64::from_bits),
                -1e6..1e6,
            ]),
        ) {
            prop_assert_eq!(exact_sum(&[one, other], &[removed]), one + other);
        }

        #[test]
        fn the_sum_of_many_values_is_rounded_once(values in prop::collection::vec((any::<i32>(), 0..80_u32), 0..50)) {
            let integers: Vec<i128> = values.iter().map(|(value, shift)| i128::from(*value) << shift).collect();
            let floats: Vec<f64> = integers.iter().map(|integer| *integer as f64).collect();
            prop_assert_eq!(exact_sum(&floats, &[]), integers.iter().sum::<i128>() as f64);
        }
    }
}
