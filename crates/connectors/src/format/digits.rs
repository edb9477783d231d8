//! Writes decimal digits eight at a time, without branching on their number.

const GROUP: u64 = 100_000_000;
const ZEROS: u64 = u64::from_le_bytes([b'0'; 8]);

/// Returns the eight digits of a number below [`GROUP`], one per byte, with the first digit in the lowest byte.
#[inline(always)]
fn spread(number: u64) -> u64 {
    let fours = (number / 10_000) | ((number % 10_000) << 32);
    // Each multiplication and shift divides all lanes at once, first by 100 and then by 10.
    let hundreds = ((fours * 10_486) >> 20) & 0x0000_007f_0000_007f;
    let pairs = hundreds | ((fours - 100 * hundreds) << 16);
    let tens = ((pairs * 103) >> 10) & 0x000f_000f_000f_000f;
    tens | ((pairs - 10 * tens) << 8)
}

/// Appends an integer.
#[inline(always)]
pub(super) fn push_integer(number: i64, out: &mut Vec<u8>) {
    if number < 0 {
        out.push(b'-');
    }
    let magnitude = number.unsigned_abs();
    if magnitude < GROUP { push_short(magnitude, out) } else { push_long(magnitude, out) }
}

/// Appends a decimal with exactly `scale` fractional digits.
pub(super) fn push_decimal(unscaled: i128, scale: u8, out: &mut Vec<u8>) {
    let first_digit = out.len() + usize::from(unscaled < 0);
    match i64::try_from(unscaled) {
        Ok(small) => push_integer(small, out),
        Err(_) => out.extend_from_slice(unscaled.to_string().as_bytes()),
    }
    let scale = usize::from(scale);
    while out.len() - first_digit <= scale {
        out.insert(first_digit, b'0');
    }
    if scale > 0 {
        out.insert(out.len() - scale, b'.');
    }
}

#[inline(always)]
fn push_short(number: u64, out: &mut Vec<u8>) {
    let digits = spread(number);
    let zeros = (digits | (1 << 56)).trailing_zeros() as usize / 8;
    out.extend_from_slice(&((digits | ZEROS) >> (8 * zeros)).to_le_bytes());
    out.truncate(out.len() - zeros);
}

fn push_long(number: u64, out: &mut Vec<u8>) {
    let high = number / GROUP;
    if high < GROUP {
        push_short(high, out);
    } else {
        push_long(high, out);
    }
    out.extend_from_slice(&(spread(number % GROUP) | ZEROS).to_le_bytes());
}

/// Appends a non-zero fraction of a second with its point. Trailing zeros are trimmed in groups of `step` digits.
#[inline(always)]
pub(super) fn push_fraction(nanos: u32, step: usize, out: &mut Vec<u8>) {
    let nanos = u64::from(nanos);
    let digits = spread(nanos % GROUP);
    let zeros = digits.leading_zeros() as usize / 8;
    out.extend_from_slice(&[b'.', b'0' + (nanos / GROUP) as u8]);
    out.extend_from_slice(&(digits | ZEROS).to_le_bytes());
    out.truncate(out.len() - if step == 1 { zeros } else { zeros / step * step });
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{Decimal128Type, DecimalType};

    use super::*;

    #[test]
    fn decimals_match_the_arrow_formatter() {
        let magnitudes = (0..38).flat_map(|exponent| [10_i128.pow(exponent), 10_i128.pow(exponent + 1) - 1]);
        for unscaled in magnitudes.chain([0, 1 << 63]).flat_map(|magnitude| [magnitude, -magnitude]) {
            for scale in 0..=38 {
                let mut out = b"1,".to_vec();
                push_decimal(unscaled, scale, &mut out);
                let expected = Decimal128Type::format_decimal(unscaled, 38, scale.cast_signed());
                assert_eq!(out, format!("1,{expected}").as_bytes());
            }
        }
    }

    #[test]
    fn integers_match_the_standard_formatter() {
        let powers = (0..19).flat_map(|exponent| [10_i64.pow(exponent) - 1, 10_i64.pow(exponent)]);
        for number in (0..10_000).map(|lane| lane * 10_001).chain(powers).chain([-1, i64::MIN, i64::MAX]) {
            let mut out = Vec::new();
            push_integer(number, &mut out);
            assert_eq!(out, number.to_string().as_bytes());
        }
    }

    #[test]
    fn fractions_lose_their_trailing_zeros() {
        for (nanos, step, expected) in
            [(500_000_000, 1, ".5"), (500_000_000, 3, ".500"), (1, 1, ".000000001"), (120_000, 3, ".000120")]
        {
            let mut out = Vec::new();
            push_fraction(nanos, step, &mut out);
            assert_eq!(out, expected.as_bytes());
        }
    }
}
