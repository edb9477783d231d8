//! Decimal arithmetic for the cases where Arrow differs from Flink: division, modulo, and results that lose digits.
//! Results are rounded half up, and a result that overflows its type is NULL.

mod digits;

use std::fmt::Write;
use std::sync::Arc;

use arrow::array::Decimal128Builder;
use arrow::datatypes::{DataType, Decimal128Type, i256};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use crate::definition::{Arguments, Definition, Fails, Nulls, Param, Returns, Signature};
use crate::types::{Arithmetic, decimal_result};
use digits::Digits;

macro_rules! decimal_function {
    ($name:literal, $operator:expr) => {
        Definition {
            name: $name,
            aliases: &[],
            signature: Signature {
                params: &[Param::Number, Param::Number],
                required: 2,
                variadic: false,
                returns: Returns::Computed(|types| decimal_result($operator, types.first()?, types.get(1)?)),
            },
            nulls: Nulls::Maybe,
            volatile: false,
            fails: Fails::Maybe,
            eval: |arguments| arithmetic(arguments, $operator),
        }
    };
}

pub(super) const FUNCTIONS: &[Definition] = &[
    decimal_function!("$decimal_add", Arithmetic::Add),
    decimal_function!("$decimal_subtract", Arithmetic::Subtract),
    decimal_function!("$decimal_multiply", Arithmetic::Multiply),
    decimal_function!("$decimal_divide", Arithmetic::Divide),
    decimal_function!("$decimal_modulo", Arithmetic::Modulo),
];

/// Returns whether the unscaled value `digits` fits in `precision`.
#[inline]
pub(crate) fn fits(digits: i128, precision: u8) -> bool {
    i128::power_of_ten(precision.into()).is_none_or(|limit| digits.unsigned_abs() < limit.unsigned_abs())
}

/// Converts an unscaled value to another scale, rounding half up. Returns `None` if it overflows 128 bits.
#[inline]
pub(crate) fn rescale(digits: i128, from: i8, to: i8) -> Option<i128> {
    let difference = i32::from(to) - i32::from(from);
    if difference >= 0 {
        return digits.scale_up(difference.unsigned_abs());
    }
    // Without such a power all digits are dropped, so the value rounds to zero.
    i128::power_of_ten(difference.unsigned_abs()).map_or(Some(0), |divisor| digits.divide(divisor))
}

/// Parses a string into an unscaled DECIMAL value, rounding half up. Returns `None` if it is not a number or exceeds
/// `precision`.
pub fn read(text: &str, precision: u8, scale: i8) -> Option<i128> {
    parse_decimal(text, scale).filter(|digits| fits(*digits, precision))
}

/// Parses a string such as `-12.345` or `1e3` into an unscaled value at `scale`, rounding half up.
pub(crate) fn parse_decimal(text: &str, scale: i8) -> Option<i128> {
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().ok()?),
        None => (text, 0),
    };
    let (negative, mantissa) = match mantissa.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, mantissa.strip_prefix('+').unwrap_or(mantissa)),
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let is_digits = |text: &str| text.bytes().all(|digit| digit.is_ascii_digit());
    if (whole.is_empty() && fraction.is_empty()) || !is_digits(whole) || !is_digits(fraction) {
        return None;
    }
    let mut digits: i128 = 0;
    let mut seen_scale = -i64::from(exponent);
    for (index, digit) in whole.bytes().chain(fraction.bytes()).enumerate() {
        let behind = index >= whole.len();
        match digits.checked_mul(10).and_then(|digits| digits.checked_add(i128::from(digit - b'0'))) {
            Some(more) => {
                digits = more;
                seen_scale += i64::from(behind);
            }
            // Ignore fractional digits that do not fit in 128 bits.
            None if behind => break,
            None => return None,
        }
    }
    let seen = i8::try_from(seen_scale.clamp(-100, 100)).ok()?;
    let digits = rescale(digits, seen, scale)?;
    Some(if negative { -digits } else { digits })
}

/// Appends the number in plain notation, without an exponent.
pub(crate) fn write(digits: i128, scale: i8, out: &mut String) {
    let scale = usize::try_from(scale).unwrap_or(0);
    if digits < 0 {
        out.push('-');
    }
    let _infallible = write!(out, "{:0width$}", digits.unsigned_abs(), width = scale + 1);
    if scale > 0 {
        out.insert(out.len() - scale, '.');
    }
}

/// Returns the nearest DOUBLE.
pub(crate) fn to_f64(digits: i128, scale: i8) -> f64 {
    // Up to 2^53 and 10^22 both operands are exact, so the division rounds only once. Other values are converted
    // through a string to avoid double rounding.
    if digits.unsigned_abs() < 1 << 53 && (0..=22).contains(&scale) {
        return digits as f64 / 10_f64.powi(i32::from(scale));
    }
    let mut text = String::new();
    write(digits, scale, &mut text);
    text.parse().unwrap_or(f64::NAN)
}

/// An operation on unscaled values, whose scales have been turned into powers of ten.
#[derive(Clone, Copy, Debug)]
struct Operation {
    operator: Arithmetic,
    /// The exponents of the factors by which the two operands are multiplied first.
    exponents: [u32; 2],
    /// The number of digits that the exact result must gain. It is rounded if this is negative.
    shift: i32,
}

impl Operation {
    fn new(operator: Arithmetic, [left_scale, right_scale]: [i32; 2], scale: i32) -> Self {
        let (left_excess, exact_scale) = match operator {
            Arithmetic::Multiply => (0, left_scale + right_scale),
            Arithmetic::Divide => (left_scale - right_scale - scale, scale),
            Arithmetic::Add | Arithmetic::Subtract | Arithmetic::Modulo => {
                (left_scale - right_scale, left_scale.max(right_scale))
            }
        };
        let exponents = [left_excess.min(0), left_excess.max(0)].map(i32::unsigned_abs);
        Self { operator, exponents, shift: scale - exact_scale }
    }

    /// Returns the result, or `None` if it exceeds 128 bits. Only the rare values whose intermediate results need more than
    /// that are computed with 256 bits.
    #[inline]
    fn apply(self, left: i128, right: i128) -> Option<i128> {
        self.apply_in(left, right).or_else(|| self.apply_in(i256::from_i128(left), i256::from_i128(right))?.to_i128())
    }

    #[inline]
    fn apply_in<T: Digits>(self, left: T, right: T) -> Option<T> {
        let left = left.scale_up(self.exponents[0])?;
        let right = right.scale_up(self.exponents[1])?;
        let exact = match self.operator {
            Arithmetic::Add => left.add(right),
            Arithmetic::Subtract => left.subtract(right),
            Arithmetic::Multiply => left.multiply(right),
            Arithmetic::Divide => left.divide(right),
            Arithmetic::Modulo => left.remainder(right),
        }?;
        match self.shift {
            0.. => exact.scale_up(self.shift.unsigned_abs()),
            _ => exact.divide(T::power_of_ten(self.shift.unsigned_abs())?),
        }
    }
}

fn arithmetic(arguments: &Arguments<'_>, operator: Arithmetic) -> Result<ColumnarValue> {
    let scale_of = |index: usize| match arguments.values.get(index).map(ColumnarValue::data_type) {
        Some(DataType::Decimal128(_, scale)) => Ok(i32::from(scale)),
        other => exec_err!("decimal arithmetic does not support {other:?}"),
    };
    let DataType::Decimal128(precision, result_scale) = *arguments.result else {
        return exec_err!("unexpected result type {} in decimal arithmetic", arguments.result);
    };
    let operation = Operation::new(operator, [scale_of(0)?, scale_of(1)?], result_scale.into());
    let left = arguments.numbers::<Decimal128Type>(0)?;
    let right = arguments.numbers::<Decimal128Type>(1)?;
    let rows = arguments.rows_to_compute();
    let mut results = Decimal128Builder::with_capacity(rows).with_precision_and_scale(precision, result_scale)?;
    for row in 0..rows {
        results.append_option(match (left.get(row), right.get(row)) {
            (Some(_), Some(0)) if matches!(operator, Arithmetic::Divide | Arithmetic::Modulo) => {
                return exec_err!("division by zero");
            }
            (Some(left), Some(right)) => operation.apply(left, right).filter(|digits| fits(*digits, precision)),
            _ => None,
        });
    }
    arguments.finish(Arc::new(results.finish()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_equal_in_both_widths() {
        let magnitudes =
            [0, 1, 5, 15, 999, i64::MAX.into(), u64::MAX.into(), 1 << 64, 5 * 10_i128.pow(25), 10_i128.pow(38) - 1];
        let values = Vec::from_iter(magnitudes.into_iter().flat_map(|magnitude| [magnitude, -magnitude]));
        let operators =
            [Arithmetic::Add, Arithmetic::Subtract, Arithmetic::Multiply, Arithmetic::Divide, Arithmetic::Modulo];
        for operator in operators {
            for (scales, scale) in [([0, 0], 0), ([2, 1], 2), ([1, 2], 6), ([18, 18], 6), ([38, 0], 6), ([0, 38], 38)] {
                let operation = Operation::new(operator, scales, scale);
                for (&left, &right) in values.iter().flat_map(|left| values.iter().map(move |right| (left, right))) {
                    let wide =
                        operation.apply_in(i256::from_i128(left), i256::from_i128(right)).and_then(i256::to_i128);
                    assert_eq!(operation.apply(left, right), wide, "{operation:?} {left} {right}");
                }
            }
        }
    }

    #[test]
    fn extreme_exponents_round_to_zero_or_do_not_fit() {
        assert_eq!(read("1.5e-2147483648", 10, 2), Some(0));
        assert_eq!(read("1.5e2147483647", 10, 2), None);
    }
}
