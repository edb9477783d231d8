//! The operators and functions of integers.

use super::division_by_zero;
use crate::params::INT4;
use crate::{Datum, Error, Param, Registry, Result, Scalar, SqlState, Type};

/// An integer type.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Width {
    Int2,
    Int4,
    Int8,
}

impl Width {
    pub(super) const ALL: [Self; 3] = [Self::Int2, Self::Int4, Self::Int8];

    pub(super) fn scalar(self) -> Scalar {
        [Scalar::Int2, Scalar::Int4, Scalar::Int8][self as usize]
    }

    pub(super) fn parameter(self) -> Param {
        Param::Scalar(self.scalar())
    }

    /// Discards the bits that the type does not have.
    fn wrap(self, value: i64) -> i64 {
        match self {
            Self::Int2 => (value as i16).into(),
            Self::Int4 => (value as i32).into(),
            Self::Int8 => value,
        }
    }

    /// Fails if a result has overflowed, or does not fit in the type.
    #[inline]
    pub(super) fn check(self, value: Option<i64>) -> Result<i64> {
        value.filter(|value| self.wrap(*value) == *value).ok_or_else(|| self.out_of_range())
    }

    #[cold]
    fn out_of_range(self) -> Error {
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error(format!("{} out of range", Type::from(self.scalar())))
    }

    /// Returns the distance of a shift. Processors ignore its higher bits, and PostgreSQL does not check them.
    fn shift_distance(self, distance: i64) -> u32 {
        distance as u32 % if self == Self::Int8 { i64::BITS } else { i32::BITS }
    }
}

/// An operation of one operand, which returns `None` on overflow.
type Unary = fn(i64) -> Option<i64>;

/// An operation of two operands, which returns `None` on overflow or division by zero.
type Binary = fn(i64, i64) -> Option<i64>;

const UNARY: [(&str, Unary); 5] = [
    ("+", Some),
    ("-", i64::checked_neg),
    ("@", i64::checked_abs),
    ("abs", i64::checked_abs),
    ("~", |value| Some(!value)),
];

/// The operators that accept every pair of integer types.
const MIXED: [(&str, Binary); 4] =
    [("+", i64::checked_add), ("-", i64::checked_sub), ("*", i64::checked_mul), ("/", i64::checked_div)];

/// The operators and functions whose operands have the same type.
const UNIFORM: [(&str, Binary); 5] = [
    ("%", remainder),
    ("mod", remainder),
    ("&", |left, right| Some(left & right)),
    ("|", |left, right| Some(left | right)),
    ("#", |left, right| Some(left ^ right)),
];

pub(super) fn register(registry: &mut Registry) {
    for width in Width::ALL {
        let integer = width.parameter();
        for (name, operation) in UNARY {
            registry
                .scalar(name, &[integer], integer, move |call| width.check(operation(call.int(0)?)).map(Datum::Int));
        }
        for (name, operation) in MIXED {
            for other in Width::ALL {
                register_binary(registry, name, [width, other], operation);
            }
        }
        for (name, operation) in UNIFORM {
            register_binary(registry, name, [width; 2], operation);
        }
        for (name, shift) in [("<<", i64::wrapping_shl as fn(i64, u32) -> i64), (">>", i64::wrapping_shr)] {
            registry.scalar(name, &[integer, INT4], integer, move |call| {
                Ok(width.wrap(shift(call.int(0)?, width.shift_distance(call.int(1)?))).into())
            });
        }
    }
    for width in [Width::Int4, Width::Int8] {
        register_binary(registry, "gcd", [width; 2], |left, right| greatest_common_divisor(left, right).checked_abs());
        register_binary(registry, "lcm", [width; 2], least_common_multiple);
    }
}

fn register_binary(registry: &mut Registry, name: &str, operands: [Width; 2], operation: Binary) {
    let width = operands[0].max(operands[1]);
    let is_division = matches!(name, "/" | "%" | "mod");
    registry.scalar(name, &operands.map(Width::parameter), width.parameter(), move |call| {
        let right = call.int(1)?;
        if is_division && right == 0 {
            return Err(division_by_zero());
        }
        width.check(operation(call.int(0)?, right)).map(Datum::Int)
    });
}

fn remainder(dividend: i64, divisor: i64) -> Option<i64> {
    (divisor != 0).then(|| dividend.wrapping_rem(divisor))
}

/// Returns the greatest common divisor, or its negation.
fn greatest_common_divisor(left: i64, right: i64) -> i64 {
    remainder(left, right).map_or(left, |remainder| greatest_common_divisor(right, remainder))
}

fn least_common_multiple(left: i64, right: i64) -> Option<i64> {
    if left == 0 || right == 0 {
        return Some(0);
    }
    left.checked_div(greatest_common_divisor(left, right))?.checked_mul(right)?.checked_abs()
}
