//! Finite decimal numbers, with exact arithmetic and no limit on their size.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::{Add, AddAssign, Mul, Neg, Rem, Sub};

use super::coefficient::Coefficient;

/// The significant digits that an inexact result of type `numeric` has at least.
pub(super) const SIGNIFICANT_DIGITS_MIN: i32 = 16;

/// The largest scale of an inexact result.
pub(super) const INEXACT_SCALE_MAX: i32 = 1000;

/// The decimal digits in each of the groups in which PostgreSQL stores a number. The scales of results depend on them.
pub(super) const GROUP_DIGITS: i32 = 4;

/// The number `coefficient / 10 ^ scale`. Equality, order and hashes ignore trailing zeros.
#[derive(Clone, Debug)]
pub(super) struct Decimal {
    pub(super) coefficient: Coefficient,
    /// The number of fractional digits, which is never negative.
    pub(super) scale: i32,
}

impl Decimal {
    pub(super) const ZERO: Self = Self::integer(0);
    pub(super) const ONE: Self = Self::integer(1);

    pub(super) const fn integer(value: i128) -> Self {
        Self { coefficient: Coefficient::new(value), scale: 0 }
    }

    /// Creates a number from a scale that may be negative.
    pub(super) fn new(coefficient: Coefficient, scale: i32) -> Self {
        if scale < 0 {
            Self { coefficient: coefficient.shifted(scale.unsigned_abs()), scale: 0 }
        } else {
            Self { coefficient, scale }
        }
    }

    /// Compares the value with zero.
    pub(super) fn sign(&self) -> Ordering {
        self.coefficient.sign()
    }

    pub(super) fn is_zero(&self) -> bool {
        self.sign().is_eq()
    }

    pub(super) fn abs(&self) -> Self {
        Self { coefficient: self.coefficient.abs(), scale: self.scale }
    }

    /// Returns the power of ten of the first significant digit, or 0 for zero.
    pub(super) fn exponent(&self) -> i32 {
        if self.is_zero() { 0 } else { self.coefficient.digit_count().cast_signed() - 1 - self.scale }
    }

    /// Returns the position of the first group of digits that is not zero. The group before the point has the position 0.
    pub(super) fn group_weight(&self) -> i32 {
        self.exponent().div_euclid(GROUP_DIGITS)
    }

    /// Returns the groups of digits from the first to the last that is not zero.
    pub(super) fn groups(&self) -> Vec<u16> {
        let padding = (-self.scale).rem_euclid(GROUP_DIGITS);
        let digits = self.coefficient_at(self.scale + padding).abs().to_string();
        let value = |group: &[u8]| group.iter().fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'));
        let groups = digits.as_bytes().rchunks(GROUP_DIGITS as usize).map(value);
        let mut groups: Vec<u16> = groups.skip_while(|group| *group == 0).collect();
        groups.reverse();
        groups
    }

    pub(super) fn is_integer(&self) -> bool {
        (self % &Self::ONE).is_zero()
    }

    /// Returns the coefficient for another scale, rounded half away from zero.
    #[inline]
    pub(super) fn coefficient_at(&self, scale: i32) -> Coefficient {
        let digits = scale.abs_diff(self.scale);
        if scale >= self.scale {
            return self.coefficient.shifted(digits);
        }
        self.coefficient.rounded_quotient(&self.divisor_to_remove(digits))
    }

    /// Rounds half away from zero, or appends zeros.
    pub(super) fn round(&self, scale: i32) -> Self {
        Self::new(self.coefficient_at(scale), scale)
    }

    /// Rounds towards zero, or appends zeros.
    pub(super) fn truncate(&self, scale: i32) -> Self {
        Self::new(self.truncated_coefficient_at(scale), scale)
    }

    fn truncated_coefficient_at(&self, scale: i32) -> Coefficient {
        if scale >= self.scale {
            return self.coefficient_at(scale);
        }
        &self.coefficient / &self.divisor_to_remove(scale.abs_diff(self.scale))
    }

    /// Returns the power of ten that removes the last digits of the coefficient. A larger one than needed would be costly.
    fn divisor_to_remove(&self, digits: u32) -> Coefficient {
        Coefficient::power_of_ten(digits.min(self.coefficient.digit_count_limit() + 1))
    }

    /// Removes the trailing zeros of the fraction.
    pub(super) fn trimmed(&self) -> Self {
        let mut result = self.clone();
        for digits in [16, 4, 1] {
            let divisor = Coefficient::power_of_ten(digits);
            while result.scale >= digits.cast_signed() && (&result.coefficient % &divisor).sign().is_eq() {
                result =
                    Self { coefficient: &result.coefficient / &divisor, scale: result.scale - digits.cast_signed() };
            }
        }
        result
    }

    /// Divides by a number other than zero, and rounds to a scale that is not negative.
    pub(super) fn quotient_at(&self, divisor: &Self, scale: i32) -> Self {
        let common = (self.scale - scale).max(divisor.scale);
        let coefficient = self.coefficient_at(common + scale).rounded_quotient(&divisor.coefficient_at(common));
        Self { coefficient, scale }
    }

    /// Divides by a number other than zero, with the scale of PostgreSQL's operator.
    pub(super) fn quotient(&self, divisor: &Self) -> Self {
        let [(dividend_weight, dividend_group), (divisor_weight, divisor_group)] = [self, divisor].map(|operand| {
            let weight = operand.group_weight();
            (weight, operand.truncated_coefficient_at(-weight * GROUP_DIGITS).abs())
        });
        let weight = dividend_weight - divisor_weight - i32::from(dividend_group <= divisor_group);
        let scale = (SIGNIFICANT_DIGITS_MIN - weight * GROUP_DIGITS).max(self.scale).max(divisor.scale);
        self.quotient_at(divisor, scale.min(INEXACT_SCALE_MAX))
    }

    /// Returns the square root of a number that is not negative, rounded to a scale that is not negative.
    pub(super) fn square_root_at(&self, scale: i32) -> Self {
        let radicand = self.truncated_coefficient_at(2 * (scale + 1));
        let root = match radicand.to_i128() {
            Some(small) => Coefficient::new(small.isqrt()),
            None => radicand.to_large().sqrt().into(),
        };
        Self { coefficient: root, scale: scale + 1 }.round(scale)
    }

    /// Returns the nearest `f64`, which may be infinite.
    pub(super) fn to_f64(&self) -> f64 {
        const EXACT_POWER_MAX: i32 = 22;
        match self.coefficient.to_i128() {
            // Both operands are exact, so the quotient is rounded only once.
            Some(value) if value.unsigned_abs() < 1 << f64::MANTISSA_DIGITS && self.scale <= EXACT_POWER_MAX => {
                value as f64 / 10_i128.pow(self.scale.unsigned_abs()) as f64
            }
            _ => self.to_string().parse().unwrap_or(f64::NAN),
        }
    }

    #[inline]
    fn aligned(&self, other: &Self, operation: fn(&Coefficient, &Coefficient) -> Coefficient) -> Self {
        if self.scale == other.scale {
            return Self { coefficient: operation(&self.coefficient, &other.coefficient), scale: self.scale };
        }
        let scale = self.scale.max(other.scale);
        Self { coefficient: operation(&self.coefficient_at(scale), &other.coefficient_at(scale)), scale }
    }
}

impl Add for &Decimal {
    type Output = Decimal;

    #[inline]
    fn add(self, other: Self) -> Decimal {
        self.aligned(other, |left, right| left + right)
    }
}

impl AddAssign<&Self> for Decimal {
    #[inline]
    fn add_assign(&mut self, other: &Self) {
        if self.scale == other.scale {
            self.coefficient += &other.coefficient;
        } else {
            *self = &*self + other;
        }
    }
}

impl Sub for &Decimal {
    type Output = Decimal;

    fn sub(self, other: Self) -> Decimal {
        self.aligned(other, |left, right| left - right)
    }
}

impl Rem for &Decimal {
    type Output = Decimal;

    fn rem(self, divisor: Self) -> Decimal {
        self.aligned(divisor, |left, right| left % right)
    }
}

impl Mul for &Decimal {
    type Output = Decimal;

    fn mul(self, other: Self) -> Decimal {
        Decimal { coefficient: &self.coefficient * &other.coefficient, scale: self.scale + other.scale }
    }
}

impl Neg for &Decimal {
    type Output = Decimal;

    fn neg(self) -> Decimal {
        Decimal { coefficient: -&self.coefficient, scale: self.scale }
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        if self.scale == other.scale { self.coefficient.cmp(&other.coefficient) } else { (self - other).sign() }
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Decimal {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Decimal {}

impl Hash for Decimal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { coefficient, scale } = self.trimmed();
        (coefficient, scale).hash(state);
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.scale == 0 {
            return write!(formatter, "{}", self.coefficient);
        }
        let scale = self.scale.unsigned_abs() as usize;
        let digits = format!("{:01$}", self.coefficient.abs(), scale + 1);
        let (integer, fraction) = digits.split_at(digits.len() - scale);
        write!(formatter, "{}{integer}.{fraction}", if self.sign().is_lt() { "-" } else { "" })
    }
}
