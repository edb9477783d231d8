//! Searches in texts of a few dozen bytes, sixteen at a time. They are inlined: `memchr` is faster on long texts, but takes longer to begin.

use wide::u8x16;

const WIDTH: usize = 16;

/// Where the first of these bytes is, from a place on.
#[inline(always)]
pub fn find<const N: usize>(text: &[u8], from: usize, wanted: [u8; N]) -> Option<usize> {
    let marks = |block: &[u8; WIDTH]| {
        let block = u8x16::from_array(*block);
        wanted.iter().fold(u8x16::splat(0), |marks, byte| marks | block.simd_eq(u8x16::splat(*byte))).to_bitmask()
    };
    let (mut rest, mut at) = (text.get(from..)?, from);
    while let Some((block, behind)) = rest.split_first_chunk() {
        let found = marks(block);
        if found != 0 {
            return Some(at + found.trailing_zeros() as usize);
        }
        (rest, at) = (behind, at + WIDTH);
    }
    // The last block overlaps what was seen.
    let Some(block) = text.last_chunk() else {
        return rest.iter().position(|byte| wanted.contains(byte)).map(|place| at + place);
    };
    let found = marks(block) >> (WIDTH - rest.len());
    (found != 0).then(|| at + found.trailing_zeros() as usize)
}

/// The number that up to eight digits at the beginning of these bytes make, and how many they are.
#[inline(always)]
pub fn digits(bytes: [u8; 8]) -> (u64, usize) {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let values = u64::from_le_bytes(bytes) ^ (ONES * b'0' as u64);
    // A carry only spoils bytes behind one that is no digit.
    let others = (values.wrapping_add(ONES * (0x80 - 10)) | values) & (ONES * 0x80);
    let count = others.trailing_zeros() as usize / 8;
    let values = values.checked_shl(64 - 8 * count as u32).unwrap_or(0);
    let pairs = (values.wrapping_mul(10) + (values >> 8)) & 0x00ff_00ff_00ff_00ff;
    let fours = (pairs.wrapping_mul(100) + (pairs >> 16)) & 0x0000_ffff_0000_ffff;
    ((fours.wrapping_mul(10_000) + (fours >> 32)) & 0xffff_ffff, count)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_first_wanted_byte_is_found(text in "[a-zé]{0,40}[ -~é]{0,40}", from in 0_usize..90) {
            let plain = text.bytes().enumerate().skip(from).find(|(_, byte)| matches!(byte, b'"' | b'\\' | b'0'));
            prop_assert_eq!(find(text.as_bytes(), from, [b'"', b'\\', b'0']), plain.map(|(place, _)| place));
        }

        #[test]
        fn digits_end_at_anything_else(number in "[0-9]{0,8}", others in any::<[u8; 8]>()) {
            let mut bytes = others;
            bytes[..number.len()].copy_from_slice(number.as_bytes());
            let count = bytes.iter().take_while(|byte| byte.is_ascii_digit()).count();
            let value = bytes[..count].iter().fold(0, |value, digit| value * 10 + u64::from(digit - b'0'));
            prop_assert_eq!(digits(bytes), (value, count));
        }
    }
}
