//! The operators and functions of `numeric`.

use num_bigint::BigInt;

use super::decimal::Decimal;
use super::{Numeric, numeric, powers};
use crate::params::{INT4, INT8, NUMERIC};
use crate::{Datum, Registry, Result, SqlState};

type Unary = fn(&Numeric) -> Result<Numeric>;
type Binary = fn(&Numeric, &Numeric) -> Result<Numeric>;

const UNARY: &[(&[&str], Unary)] = &[
    (&["+"], |value| Ok(value.clone())),
    (&["-"], |value| Ok(-value)),
    (&["@", "abs"], |value| Ok(value.abs())),
    (&["sign"], |value| Ok(if value.is_nan() { Numeric::NAN } else { (value.sign() as i64).into() })),
    (&["round"], |value| value.round(0)),
    (&["trunc"], |value| value.truncate(0)),
    (&["floor"], Numeric::floor),
    (&["ceil", "ceiling"], Numeric::ceiling),
    (&["trim_scale"], |value| Ok(value.trim_scale())),
    (&["sqrt"], powers::square_root),
    (&["exp"], powers::exponential),
    (&["ln"], powers::natural_logarithm),
    (&["log", "log10"], |value| powers::logarithm(&10.into(), value)),
];

const BINARY: &[(&[&str], Binary)] = &[
    (&["+"], Numeric::checked_add),
    (&["-"], Numeric::checked_sub),
    (&["*"], Numeric::checked_mul),
    (&["/"], Numeric::checked_div),
    (&["%", "mod"], Numeric::checked_rem),
    (&["div"], Numeric::checked_integer_div),
    (&["^", "pow", "power"], powers::power),
    (&["log"], powers::logarithm),
    (&["gcd"], |left, right| combine_finite(left, right, greatest_common_divisor)),
    (&["lcm"], |left, right| combine_finite(left, right, least_common_multiple)),
];

pub(super) fn register(registry: &mut Registry) {
    for &(names, operation) in UNARY {
        for name in names {
            registry.scalar(name, &[NUMERIC], NUMERIC, move |call| operation(call.numeric(0)?).map(Datum::Numeric));
        }
    }
    for &(names, operation) in BINARY {
        for name in names {
            registry.scalar(name, &[NUMERIC; 2], NUMERIC, move |call| {
                operation(call.numeric(0)?, call.numeric(1)?).map(Datum::Numeric)
            });
        }
    }
    registry.scalar("round", &[NUMERIC, INT4], NUMERIC, |call| Ok(call.numeric(0)?.round(call.int(1)?)?.into()));
    registry.scalar("trunc", &[NUMERIC, INT4], NUMERIC, |call| Ok(call.numeric(0)?.truncate(call.int(1)?)?.into()));
    registry.scalar("scale", &[NUMERIC], INT4, |call| Ok(call.numeric(0)?.finite().map(|value| value.scale).into()));
    registry.scalar("min_scale", &[NUMERIC], INT4, |call| {
        Ok(call.numeric(0)?.finite().map(|value| value.trimmed().scale).into())
    });
    registry.scalar("factorial", &[INT8], NUMERIC, |call| factorial(call.int(0)?).map(Datum::Numeric));
}

/// Applies an operation whose result is NaN unless both operands are finite.
fn combine_finite(left: &Numeric, right: &Numeric, operation: fn(&Decimal, &Decimal) -> Decimal) -> Result<Numeric> {
    left.finite().zip(right.finite()).map_or(Ok(Numeric::NAN), |(left, right)| Numeric::new(operation(left, right)))
}

fn greatest_common_divisor(left: &Decimal, right: &Decimal) -> Decimal {
    let mut divisor = left.abs();
    let mut remainder = right.abs();
    while !remainder.is_zero() {
        (remainder, divisor) = (&divisor % &remainder, remainder);
    }
    divisor.round(left.scale.max(right.scale))
}

fn least_common_multiple(left: &Decimal, right: &Decimal) -> Decimal {
    let divisor = greatest_common_divisor(left, right);
    if divisor.is_zero() { divisor } else { (left * right).abs().quotient_at(&divisor, divisor.scale) }
}

fn factorial(value: i64) -> Result<Numeric> {
    /// The largest number whose factorial is a `numeric`.
    const ARGUMENT_MAX: i64 = 32_177;
    match value {
        ..0 => Err(SqlState::NUMERIC_VALUE_OUT_OF_RANGE.error("factorial of a negative number is undefined")),
        0..=ARGUMENT_MAX => Numeric::new(Decimal::new((1..=value).product::<BigInt>().into(), 0)),
        _ => Err(numeric::overflow()),
    }
}
