//! Parsing and encoding of the numbers, booleans and binary values in records.

use base64::Engine;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use weir_functions::scan;

/// Base64 with or without its padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The number of fractional digits that are checked to decide whether a number is an integer.
const FRACTION_DIGITS: i8 = 18;

/// The powers of ten that an `i64` holds.
const POWERS: [i64; 19] = {
    let mut powers = [1; 19];
    let mut place = 1;
    while place < powers.len() {
        powers[place] = 10 * powers[place - 1];
        place += 1;
    }
    powers
};

/// Parses an integer. Accepts `5.0` and `5e1`, but not `5.7`.
pub(super) fn integer(text: &str) -> Option<i64> {
    if let Ok(value) = text.parse() {
        return Some(value);
    }
    let text = text.trim();
    let whole = weir_functions::read_decimal(text, 38, 0)?;
    let exact = weir_functions::read_decimal(text, 38, FRACTION_DIGITS)?;
    let is_whole = exact.checked_rem(10_i128.pow(FRACTION_DIGITS as u32)) == Some(0);
    i64::try_from(whole).ok().filter(|_| is_whole)
}

/// Parses a short DECIMAL at the start of `text`, if it fits without rounding. Returns its unscaled value and the
/// number of bytes consumed. More digits may follow those bytes.
#[inline(always)]
pub(super) fn small_decimal(text: &[u8], precision: u8, scale: i8) -> Option<(i128, usize)> {
    let power = |digits: usize| POWERS.get(digits).copied().map(i128::from);
    let scale = usize::try_from(scale).ok()?;
    let (whole, length) = scan::integer(text)?;
    let (fraction, digits) = match &text[length..] {
        [b'.', rest @ ..] if rest.first() != Some(&b'-') => scan::integer(rest)?,
        _ => (0, 0),
    };
    let whole = i128::from(whole.abs());
    if power(usize::from(precision).checked_sub(scale)?).is_some_and(|limit| whole >= limit) {
        return None;
    }
    let value = whole * power(scale)? + i128::from(fraction) * power(scale.checked_sub(digits)?)?;
    Some((if text[0] == b'-' { -value } else { value }, length + digits + usize::from(digits > 0)))
}

/// Parses a FLOAT or DOUBLE. Returns `None` if the value overflows the type.
pub(super) fn float(text: &str, is_single: bool) -> Option<f64> {
    let text = text.trim();
    let value = if is_single { text.parse::<f32>().ok()?.into() } else { text.parse::<f64>().ok()? };
    // Accept infinity only if it is spelled out, not as the result of overflow.
    (value.is_finite() || !text.bytes().any(|byte| byte.is_ascii_digit())).then_some(value)
}

/// Parses a boolean in any letter case. PostgreSQL writes `t` and `f`.
pub(super) fn boolean(text: &str) -> Option<bool> {
    let text = text.trim();
    let is = |word: &str| text.eq_ignore_ascii_case(word);
    if is("true") || is("t") { Some(true) } else { (is("false") || is("f")).then_some(false) }
}

/// Appends the bytes of a string in base64, or in PostgreSQL's hexadecimal format (`\x00ff`). Returns false and appends
/// nothing if the string is neither.
pub(super) fn bytes(text: &str, out: &mut Vec<u8>) -> bool {
    let length = out.len();
    let text = text.trim();
    let read = match text.strip_prefix("\\x") {
        Some(digits) => push_hexadecimal(digits, out).is_some(),
        None => BASE64.decode_vec(text, out).is_ok(),
    };
    if !read {
        out.truncate(length);
    }
    read
}

fn push_hexadecimal(digits: &str, out: &mut Vec<u8>) -> Option<()> {
    let (pairs, []) = digits.as_bytes().as_chunks::<2>() else { return None };
    for pair in pairs {
        let [high, low] = pair.map(|digit| char::from(digit).to_digit(16));
        out.push((high? << 4 | low?) as u8);
    }
    Some(())
}

/// Whether a double can be rounded to a FLOAT without becoming infinite.
pub(super) fn fits_float(value: f64) -> bool {
    (value as f32).is_finite() || !value.is_finite()
}

/// Returns ten to the power of the scale's magnitude, saturating at `i128::MAX`.
pub(super) fn power(scale: i8) -> i128 {
    10_i128.checked_pow(u32::from(scale.unsigned_abs())).unwrap_or(i128::MAX)
}

/// Decodes a big-endian two's complement integer.
pub(super) fn integer_of(bytes: &[u8]) -> Option<i128> {
    let sign = if bytes.first().is_some_and(|first| *first >= 0x80) { 0xff } else { 0 };
    let (high, low) = bytes.split_at(bytes.len().saturating_sub(16));
    let is_padding = high.iter().all(|byte| *byte == sign) && (high.is_empty() || (low[0] >= 0x80) == (sign == 0xff));
    let start = if sign == 0xff { -1 } else { 0 };
    is_padding.then(|| low.iter().fold(start, |digits: i128, byte| (digits << 8) | i128::from(*byte)))
}

/// Converts an unscaled decimal value from one scale to another, rounding half up.
pub(super) fn rescaled(digits: i128, from: i8, to: i8) -> Option<i128> {
    if to >= from {
        return digits.checked_mul(power(to - from));
    }
    let by = power(from - to);
    let half = if digits < 0 { -(by / 2) } else { by / 2 };
    Some(digits.checked_add(half)? / by)
}

/// Encodes bytes as padded base64.
pub(super) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn small_decimals_are_read_as_all_are(
            text in "-?[0-9]{1,20}(\\.-?[0-9]{0,4}[0-9]{0,16})?",
            (precision, scale) in proptest::sample::select(vec![(38, 0), (38, 18), (38, 20), (15, 2), (4, 4), (19, 1)]),
        ) {
            let small = small_decimal(text.as_bytes(), precision, scale).filter(|(_, length)| *length == text.len());
            if let Some((value, _)) = small {
                proptest::prop_assert_eq!(weir_functions::read_decimal(&text, precision, scale), Some(value));
            }
        }
    }

    #[test]
    fn a_small_decimal_ends_where_its_digits_do() {
        let read = |text: &str| small_decimal(text.as_bytes(), 5, 2);
        assert_eq!(["-0.5,", "999.99", "7}"].map(read), [Some((-50, 4)), Some((99_999, 6)), Some((700, 1))]);
        assert_eq!(["1000", "0.005", "5.", ".5"].map(read), [None; 4]);
    }

    #[test]
    fn integers_have_no_fraction() {
        for (text, value) in [("5", 5), (" -7 ", -7), ("5.0", 5), ("1e3", 1000), ("1.5e1", 15), ("+3", 3)] {
            assert_eq!(integer(text), Some(value), "{text}");
        }
        assert_eq!(integer("9223372036854775807.0"), Some(i64::MAX));
        for text in ["", "5.7", "-0.5", "9223372036854775808", "1e40", "five", "1,000", "5.", "0x10"] {
            assert_eq!(integer(text), (text == "5.").then_some(5), "{text}");
        }
    }

    #[test]
    fn only_infinity_literals_parse_as_infinite() {
        assert_eq!((float("1e39", true), float("1e39", false)), (None, Some(1e39)));
        assert_eq!((float("1e400", false), float("-Infinity", false)), (None, Some(f64::NEG_INFINITY)));
        assert_eq!((float(" 0.1", true), float("inf", true)), (Some(0.1_f32.into()), Some(f64::INFINITY)));
    }

    #[test]
    fn bytes_are_base64_with_or_without_padding() {
        let mut out = b"-".to_vec();
        assert!(bytes("AP8=", &mut out) && bytes("AP8", &mut out) && !bytes("AP8 ?", &mut out));
        assert_eq!((out.as_slice(), base64(&[0, 255]).as_str()), (b"-\x00\xff\x00\xff".as_slice(), "AP8="));
    }
}
