//! Integers of any size, which need no allocation if they fit in 128 bits.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::f64::consts::LOG10_2;
use std::fmt;
use std::ops::{Add, AddAssign, Div, Mul, Neg, Rem, Sub};
use std::sync::Arc;

use num_bigint::{BigInt, Sign};

/// An `i128` with the alignment of a pointer, which keeps a [`Datum`](crate::Datum) at 32 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(C, packed(8))]
struct Packed(i128);

/// Invariant: a value is large only if it does not fit in an `i128`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Storage {
    Small(Packed),
    Large(Arc<BigInt>),
}

/// The digits of a decimal number, as an integer. Division truncates towards zero, and the divisor must not be zero.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Coefficient(Storage);

static POWERS_OF_TEN: [i128; 39] = {
    let mut powers = [1; 39];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

impl Coefficient {
    pub(super) const fn new(value: i128) -> Self {
        Self(Storage::Small(Packed(value)))
    }

    pub(super) fn power_of_ten(exponent: u32) -> Self {
        POWERS_OF_TEN
            .get(exponent as usize)
            .map_or_else(|| BigInt::from(10).pow(exponent).into(), |power| Self::new(*power))
    }

    /// Returns the number with these digits, each of which is less than `radix`.
    pub(super) fn from_digits(digits: &[u8], radix: u8) -> Self {
        let small =
            digits.iter().try_fold(0_i128, |sum, digit| sum.checked_mul(radix.into())?.checked_add((*digit).into()));
        small.map_or_else(
            || BigInt::from_radix_be(Sign::Plus, digits, radix.into()).unwrap_or_default().into(),
            Self::new,
        )
    }

    pub(super) fn to_i128(&self) -> Option<i128> {
        if let Storage::Small(Packed(value)) = self.0 { Some(value) } else { None }
    }

    pub(super) fn to_large(&self) -> Cow<'_, BigInt> {
        match &self.0 {
            Storage::Small(value) => Cow::Owned(BigInt::from(value.0)),
            Storage::Large(value) => Cow::Borrowed(value),
        }
    }

    /// Compares the value with zero.
    pub(super) fn sign(&self) -> Ordering {
        match &self.0 {
            Storage::Small(value) => { value.0 }.cmp(&0),
            Storage::Large(value) => value.sign().cmp(&Sign::NoSign),
        }
    }

    pub(super) fn abs(&self) -> Self {
        if self.sign().is_lt() { -self } else { self.clone() }
    }

    /// Returns the number of decimal digits, of which zero has none.
    pub(super) fn digit_count(&self) -> u32 {
        match &self.0 {
            Storage::Small(value) => value.0.unsigned_abs().checked_ilog10().map_or(0, |exponent| exponent + 1),
            Storage::Large(_) => {
                let limit = self.digit_count_limit();
                limit - u32::from(self.abs() < Self::power_of_ten(limit - 1))
            }
        }
    }

    /// Returns an upper bound of the number of digits in constant time. For a large value, it is at most one too high.
    pub(super) fn digit_count_limit(&self) -> u32 {
        match &self.0 {
            Storage::Small(_) => POWERS_OF_TEN.len() as u32,
            Storage::Large(value) => (value.bits() as f64 * LOG10_2) as u32 + 1,
        }
    }

    /// Appends zeros.
    pub(super) fn shifted(&self, digits: u32) -> Self {
        if digits == 0 || self.sign().is_eq() { self.clone() } else { self * &Self::power_of_ten(digits) }
    }

    /// Divides, and rounds half away from zero.
    pub(super) fn rounded_quotient(&self, divisor: &Self) -> Self {
        let quotient = self / divisor;
        let remainder = (self - &(&quotient * divisor)).abs();
        if &remainder + &remainder < divisor.abs() {
            return quotient;
        }
        &quotient + &Self::new(if self.sign() == divisor.sign() { 1 } else { -1 })
    }

    pub(super) fn heap_bytes(&self) -> usize {
        const ALLOCATIONS_BYTES: usize = 64;
        if let Storage::Large(value) = &self.0 { ALLOCATIONS_BYTES + value.bits() as usize / 8 } else { 0 }
    }

    #[inline]
    fn combine(
        &self,
        other: &Self,
        small: fn(i128, i128) -> Option<i128>,
        large: fn(&BigInt, &BigInt) -> BigInt,
    ) -> Self {
        match self.to_i128().zip(other.to_i128()).and_then(|(left, right)| small(left, right)) {
            Some(result) => Self::new(result),
            None => self.combine_large(other, large),
        }
    }

    #[cold]
    fn combine_large(&self, other: &Self, operation: fn(&BigInt, &BigInt) -> BigInt) -> Self {
        operation(&self.to_large(), &other.to_large()).into()
    }
}

macro_rules! operators {
    ($($operator:ident $method:ident $checked:ident),*) => {$(
        impl $operator for &Coefficient {
            type Output = Coefficient;

            #[inline]
            fn $method(self, other: Self) -> Coefficient {
                self.combine(other, i128::$checked, |left, right| left.$method(right))
            }
        }
    )*};
}

operators!(Add add checked_add, Sub sub checked_sub, Mul mul checked_mul, Div div checked_div, Rem rem checked_rem);

impl AddAssign<&Self> for Coefficient {
    #[inline]
    fn add_assign(&mut self, other: &Self) {
        if let Storage::Small(value) = &mut self.0
            && let Some(sum) = other.to_i128().and_then(|other| value.0.checked_add(other))
        {
            *value = Packed(sum);
        } else {
            *self = &*self + other;
        }
    }
}

impl Neg for &Coefficient {
    type Output = Coefficient;

    fn neg(self) -> Coefficient {
        &Coefficient::new(0) - self
    }
}

impl From<BigInt> for Coefficient {
    fn from(value: BigInt) -> Self {
        i128::try_from(&value).map_or_else(|_| Self(Storage::Large(Arc::new(value))), Self::new)
    }
}

impl Ord for Coefficient {
    fn cmp(&self, other: &Self) -> Ordering {
        match self.to_i128().zip(other.to_i128()) {
            Some((left, right)) => left.cmp(&right),
            None => self.to_large().cmp(&other.to_large()),
        }
    }
}

impl PartialOrd for Coefficient {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Coefficient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Storage::Small(value) => { value.0 }.fmt(formatter),
            Storage::Large(value) => value.fmt(formatter),
        }
    }
}
