//! The values of type `numeric`, and their arithmetic.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Neg;

use super::coefficient::Coefficient;
use super::decimal::Decimal;
use super::{division_by_zero, literals};
use crate::{Error, Result, SqlState};

/// The most digits before the decimal point.
pub(super) const INTEGER_DIGITS_MAX: i32 = 131_072;

/// The most digits after the decimal point.
pub(super) const SCALE_MAX: i32 = 16_383;

/// The kinds of values, in ascending order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Value {
    NegativeInfinity,
    Finite(Decimal),
    Infinity,
    NaN,
}

/// A decimal number with a display scale, an infinity, or NaN.
///
/// Equality, order and hashes ignore the scale. NaN is equal to itself, and greater than all other values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Numeric(pub(super) Value);

/// Returns the error for a value with too many digits.
pub(super) fn overflow() -> Error {
    SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error("value overflows numeric format")
}

impl Numeric {
    /// Zero, with a scale of 0.
    pub const ZERO: Self = Self(Value::Finite(Decimal::ZERO));
    /// Not a number.
    pub const NAN: Self = Self(Value::NaN);
    /// Positive infinity.
    pub const INFINITY: Self = Self(Value::Infinity);
    /// Negative infinity.
    pub const NEGATIVE_INFINITY: Self = Self(Value::NegativeInfinity);

    /// Fails if a number has too many digits.
    #[inline]
    pub(super) fn new(value: Decimal) -> Result<Self> {
        let is_long = value.coefficient.digit_count_limit().cast_signed() - value.scale > INTEGER_DIGITS_MAX;
        if value.scale > SCALE_MAX || is_long && value.exponent() >= INTEGER_DIGITS_MAX {
            return Err(overflow());
        }
        Ok(Self(Value::Finite(value)))
    }

    /// Parses the text format.
    pub fn parse(text: &str) -> Result<Self> {
        literals::parse_numeric(text)
    }

    /// Returns `coefficient / 10 ^ scale`. A negative scale gives a display scale of 0.
    pub fn from_scaled(coefficient: i128, scale: i16) -> Self {
        Self(Value::Finite(Decimal::new(Coefficient::new(coefficient), scale.into())))
    }

    /// Returns the value times `10 ^ scale`, rounded half away from zero, if it is finite and fits.
    pub fn to_scaled(&self, scale: i16) -> Option<i128> {
        self.finite()?.coefficient_at(scale.into()).to_i128()
    }

    /// Converts a `double precision` as a cast does, with 15 significant digits.
    pub fn from_f64(value: f64) -> Self {
        Self::from_float(value, f64::DIGITS as usize)
    }

    /// Converts a `real` as a cast does, with 6 significant digits.
    pub fn from_f32(value: f32) -> Self {
        Self::from_float(value.into(), f32::DIGITS as usize)
    }

    fn from_float(value: f64, digits: usize) -> Self {
        Self::parse(&format!("{value:.*e}", digits - 1)).map_or(Self::NAN, |number| number.trim_scale())
    }

    /// Returns the nearest `f64`, which is infinite if the value is out of its range.
    pub fn to_f64(&self) -> f64 {
        match &self.0 {
            Value::NegativeInfinity => f64::NEG_INFINITY,
            Value::Finite(value) => value.to_f64(),
            Value::Infinity => f64::INFINITY,
            Value::NaN => f64::NAN,
        }
    }

    /// Returns the value, rounded half away from zero, if it is finite and fits.
    pub fn to_i64(&self) -> Option<i64> {
        self.to_scaled(0)?.try_into().ok()
    }

    pub(super) fn finite(&self) -> Option<&Decimal> {
        if let Value::Finite(value) = &self.0 { Some(value) } else { None }
    }

    /// Returns the number of fractional digits that are displayed, or 0 if the value is not finite.
    pub fn scale(&self) -> i16 {
        self.finite().map_or(0, |value| value.scale as i16)
    }

    /// Returns whether the value is neither infinite nor NaN.
    pub fn is_finite(&self) -> bool {
        self.finite().is_some()
    }

    /// Returns whether the value is NaN.
    pub fn is_nan(&self) -> bool {
        matches!(self.0, Value::NaN)
    }

    /// Compares the value with zero.
    pub fn sign(&self) -> Ordering {
        match &self.0 {
            Value::NegativeInfinity => Ordering::Less,
            Value::Finite(value) => value.sign(),
            Value::Infinity | Value::NaN => Ordering::Greater,
        }
    }

    /// Returns the memory that the value occupies outside its own size.
    pub fn heap_bytes(&self) -> usize {
        self.finite().map_or(0, |value| value.coefficient.heap_bytes())
    }

    /// Returns the absolute value.
    #[must_use]
    pub fn abs(&self) -> Self {
        if self.sign().is_lt() { -self } else { self.clone() }
    }

    /// Removes the trailing zeros of the fraction.
    #[must_use]
    pub fn trim_scale(&self) -> Self {
        self.finite().map_or_else(|| self.clone(), |value| Self(Value::Finite(value.trimmed())))
    }

    /// Rounds half away from zero to a scale, which may be negative.
    pub fn round(&self, scale: i64) -> Result<Self> {
        self.map_finite(|value| value.round(clamp_scale(scale)))
    }

    /// Rounds the value as a cast to `numeric(precision, scale)` does, and fails if it does not fit.
    pub fn with_precision(&self, precision: u16, scale: i16) -> Result<Self> {
        let rounded = self.round(scale.into())?;
        let digits = i32::from(precision) - i32::from(scale);
        let requirement = match &rounded.0 {
            Value::Infinity | Value::NegativeInfinity => "cannot hold an infinite value".to_owned(),
            Value::Finite(value) if !value.is_zero() && value.exponent() >= digits => {
                let limit = if digits == 0 { "1".to_owned() } else { format!("10^{digits}") };
                format!("must round to an absolute value less than {limit}")
            }
            _ => return Ok(rounded),
        };
        let detail = format!("A field with precision {precision}, scale {scale} {requirement}.");
        Err(SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error("numeric field overflow").with_detail(detail))
    }

    /// Rounds towards zero to a scale, which may be negative.
    pub fn truncate(&self, scale: i64) -> Result<Self> {
        self.map_finite(|value| value.truncate(clamp_scale(scale)))
    }

    /// Returns the greatest integer that is not greater than the value.
    pub fn floor(&self) -> Result<Self> {
        self.map_finite(|value| {
            let integer = value.truncate(0);
            if integer > *value { &integer - &Decimal::ONE } else { integer }
        })
    }

    /// Returns the least integer that is not less than the value.
    pub fn ceiling(&self) -> Result<Self> {
        Ok(-&(-self).floor()?)
    }

    /// Returns the sum, with the larger of the scales.
    #[inline]
    pub fn checked_add(&self, other: &Self) -> Result<Self> {
        match self.finite().zip(other.finite()) {
            Some((left, right)) => Self::new(left + right),
            None => Ok(self.combine_special(other, |left, right| left + right)),
        }
    }

    /// Returns the difference, with the larger of the scales.
    pub fn checked_sub(&self, other: &Self) -> Result<Self> {
        self.checked_add(&-other)
    }

    /// Returns the product, with the sum of the scales.
    pub fn checked_mul(&self, other: &Self) -> Result<Self> {
        match self.finite().zip(other.finite()).map(|(left, right)| left * right) {
            Some(product) if product.scale > SCALE_MAX => Self::new(product.round(SCALE_MAX)),
            Some(product) => Self::new(product),
            None => Ok(self.combine_special(other, |left, right| left * right)),
        }
    }

    /// Returns the quotient, with at least 16 significant digits.
    pub fn checked_div(&self, divisor: &Self) -> Result<Self> {
        self.divide(divisor, Decimal::quotient)
    }

    /// Returns the quotient, rounded towards zero to an integer.
    pub fn checked_integer_div(&self, divisor: &Self) -> Result<Self> {
        self.divide(divisor, |dividend, divisor| (dividend - &(dividend % divisor)).quotient_at(divisor, 0))
    }

    /// Returns the remainder, which has the sign of the dividend.
    pub fn checked_rem(&self, divisor: &Self) -> Result<Self> {
        self.check_divisor(divisor)?;
        match (self.finite(), divisor.finite()) {
            (Some(dividend), Some(divisor)) => Self::new(dividend % divisor),
            (Some(_), None) if !divisor.is_nan() => Ok(self.clone()),
            _ => Ok(Self::NAN),
        }
    }

    fn divide(&self, divisor: &Self, operation: fn(&Decimal, &Decimal) -> Decimal) -> Result<Self> {
        self.check_divisor(divisor)?;
        match self.finite().zip(divisor.finite()) {
            Some((dividend, divisor)) => Self::new(operation(dividend, divisor)),
            None => Ok(self.combine_special(divisor, |left, right| left / right)),
        }
    }

    fn check_divisor(&self, divisor: &Self) -> Result<()> {
        if divisor.sign().is_eq() && !self.is_nan() { Err(division_by_zero()) } else { Ok(()) }
    }

    fn map_finite(&self, operation: impl Fn(&Decimal) -> Decimal) -> Result<Self> {
        self.finite().map_or_else(|| Ok(self.clone()), |value| Self::new(operation(value)))
    }

    /// Applies the rules of IEEE 754 to operands of which one is not finite. Only the sign of the other one matters.
    #[cold]
    fn combine_special(&self, other: &Self, operation: fn(f64, f64) -> f64) -> Self {
        let reduce =
            |operand: &Self| if operand.is_finite() { f64::from(operand.sign() as i8) } else { operand.to_f64() };
        Self::from_f64(operation(reduce(self), reduce(other)))
    }
}

/// Limits a scale to the range in which it affects the result of rounding.
fn clamp_scale(scale: i64) -> i32 {
    scale.clamp((-INTEGER_DIGITS_MAX - 1).into(), SCALE_MAX.into()) as i32
}

impl Neg for &Numeric {
    type Output = Numeric;

    fn neg(self) -> Numeric {
        Numeric(match &self.0 {
            Value::NegativeInfinity => Value::Infinity,
            Value::Finite(value) => Value::Finite(-value),
            Value::Infinity => Value::NegativeInfinity,
            Value::NaN => Value::NaN,
        })
    }
}

impl From<i64> for Numeric {
    fn from(value: i64) -> Self {
        Self(Value::Finite(Decimal::integer(value.into())))
    }
}

impl fmt::Display for Numeric {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Value::NegativeInfinity => formatter.write_str("-Infinity"),
            Value::Finite(value) => value.fmt(formatter),
            Value::Infinity => formatter.write_str("Infinity"),
            Value::NaN => formatter.write_str("NaN"),
        }
    }
}

impl fmt::Debug for Numeric {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}
