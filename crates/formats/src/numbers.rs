//! Decides which numeric types can hold a decimal literal without changing it.

/// A DOUBLE preserves every number with this many significant digits.
const DOUBLE_DIGITS: usize = 15;

/// The digits that a DECIMAL needs for a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecimalDigits {
    /// The number of digits before the point.
    pub whole: u8,
    /// The number of digits after the point, without trailing zeros.
    pub scale: u8,
}

/// Returns the digits of a valid literal such as `-1.50e3`. The counts saturate.
pub fn decimal_digits(literal: &str) -> DecimalDigits {
    let (digits, point) = significand(literal);
    let count = |digits: i64| u8::try_from(digits.max(0)).unwrap_or(u8::MAX);
    DecimalDigits { whole: count(point), scale: count((digits.len() as i64).saturating_sub(point)) }
}

/// Returns whether the DOUBLE nearest to a literal has the literal's digits. This holds for every number that a program
/// has printed from a DOUBLE, with any precision, and trivially for text that is not a finite number.
pub fn fits_double(literal: &str) -> bool {
    if literal.len() <= DOUBLE_DIGITS && !literal.contains(['e', 'E']) {
        return true;
    }
    let Some(value) = literal.parse::<f64>().ok().filter(|value| value.is_finite()) else { return true };
    let written = significand(literal);
    // No DOUBLE has more significant digits than this, and the formatter rejects very large precisions.
    let precision = written.0.len().saturating_sub(1).min(800);
    significand(&format!("{value:e}")) == written || significand(&format!("{value:.precision$e}")) == written
}

/// Returns the significant digits of a literal, and the position of the point relative to the first of them.
fn significand(literal: &str) -> (Vec<u8>, i64) {
    let (mantissa, exponent) = literal.split_once(['e', 'E']).unwrap_or((literal, "0"));
    let mantissa = mantissa.trim_start_matches(['-', '+']);
    let whole_digits = mantissa.find('.').unwrap_or(mantissa.len());
    let digits: Vec<u8> = mantissa.bytes().filter(u8::is_ascii_digit).collect();
    let Some(first) = digits.iter().position(|digit| *digit != b'0') else { return (Vec::new(), 0) };
    let last = digits.iter().rposition(|digit| *digit != b'0').unwrap_or(first);
    let exponent = exponent.parse::<i64>().unwrap_or(i64::MIN);
    (digits[first..=last].to_vec(), (whole_digits as i64 - first as i64).saturating_add(exponent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_that_a_double_would_change_need_a_decimal() {
        for literal in
            ["0.30000000000000004", "0.10000000000000001", "1.000000000000000056e-01", "-0.0e0", "2.50000000000000000"]
        {
            assert!(fits_double(literal), "{literal}");
        }
        for literal in ["12345678901234567.89", "0.1234567890123456789", "9007199254740993", "1e-400"] {
            assert!(!fits_double(literal), "{literal}");
        }
    }

    #[test]
    fn digits_are_counted_around_the_point() {
        for (literal, whole, scale) in
            [("-120.50", 3, 1), ("0.003", 0, 3), ("1.5e3", 4, 0), ("0", 0, 0), ("1e-999", 0, 255)]
        {
            assert_eq!(decimal_digits(literal), DecimalDigits { whole, scale }, "{literal}");
        }
    }
}
