//! Decides which numeric types can hold a decimal literal without changing it, and reads regional notations.

use weir_types::graph::ConnectorSpec;

/// A DOUBLE preserves every number with this many significant digits.
const DOUBLE_DIGITS: usize = 15;

/// The character before the fraction of a number. The other one separates thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecimalSeparator {
    /// As in `1,234.5`.
    Point,
    /// As in `1.234,5`.
    Comma,
}

impl DecimalSeparator {
    /// Both separators, in the order of their discriminants.
    pub const ALL: [Self; 2] = [Self::Point, Self::Comma];

    /// Returns the separator that a table sets with `option`.
    pub fn of(table: &ConnectorSpec, option: &str) -> Option<Self> {
        let text = table.text(option)?;
        Self::ALL.into_iter().find(|separator| text.starts_with(separator.symbol()))
    }

    /// Returns the character.
    pub fn symbol(self) -> char {
        if self == Self::Point { '.' } else { ',' }
    }

    /// Returns a number without its separators between thousands and with a decimal point, or `None` if `text` is not a
    /// number in this notation.
    pub fn to_plain(self, text: &str) -> Option<String> {
        let text = text.trim();
        // Accounting programs put a negative number in parentheses, or its sign at the end.
        let in_parentheses = text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
        let negated = text.strip_prefix(['-', '\u{2212}']).or(text.strip_suffix('-')).or(in_parentheses);
        let unsigned = negated.unwrap_or(text);
        let (whole, fraction) =
            unsigned.split_once(self.symbol()).map_or((unsigned, None), |(whole, rest)| (whole, Some(rest)));
        let is_digits = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        // Groups with ordinary spaces between them are more often telephone numbers.
        let marks = [if self == Self::Point { ',' } else { '.' }, '\'', '\u{a0}', '\u{202f}'];
        let mut groups =
            whole.split(|character| marks.contains(&character) || (character == ' ' && fraction.is_some()));
        let first = groups.next().filter(|first| is_digits(first) && fraction.is_none_or(is_digits))?;
        let mut plain = if negated.is_some() { format!("-{first}") } else { first.to_owned() };
        for group in groups {
            let is_thousands = group.len() == 3 && is_digits(group) && first.len() <= 3 && !first.starts_with('0');
            plain += is_thousands.then_some(group)?;
        }
        plain.extend(fraction.into_iter().flat_map(|fraction| [".", fraction]));
        Some(plain)
    }
}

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
    fn separators_between_thousands_need_groups_of_three_digits() {
        for (text, expected) in [
            ("-1,234.5", [Some("-1234.5"), None]),
            ("1.234", [Some("1.234"), Some("1234")]),
            ("0.123", [Some("0.123"), None]),
            ("1 234,5", [None, Some("1234.5")]),
            ("1,23,456", [None, None]),
            ("555 123 456", [None, None]),
            ("(7.75)", [Some("-7.75"), None]),
            ("7,75-", [None, Some("-7.75")]),
            ("1,", [None, None]),
        ] {
            let plain = DecimalSeparator::ALL.map(|separator| separator.to_plain(text));
            assert_eq!(plain.each_ref().map(Option::as_deref), expected, "{text}");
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
