//! Inlined SIMD searches for strings of a few dozen bytes, which process 16 bytes at a time. `memchr` is faster on long
//! strings but has a higher startup cost.

use std::ops::Range;

use wide::u8x16;

const WIDTH: usize = 16;
/// The number of bytes scanned without branching. A branch on the end of a string is usually mispredicted.
const WINDOW: usize = 64;
/// The maximum number of decimal digits that always fit in an `i64`.
const DIGITS_MAX: usize = 18;

#[inline(always)]
fn marks<const N: usize>(block: &[u8; WIDTH], wanted: [u8; N]) -> u64 {
    let block = u8x16::from_array(*block);
    wanted.iter().fold(u8x16::splat(0), |marks, byte| marks | block.simd_eq(u8x16::splat(*byte))).to_bitmask().into()
}

/// Returns a bitmask of the matches in the [`WINDOW`] bytes starting at `from`, which must be within `text`.
#[inline(always)]
fn window<const N: usize>(text: &[u8], from: usize, wanted: [u8; N]) -> u64 {
    // Near the end of the input, the window or block is moved back so that it overlaps earlier bytes.
    if let Some(last) = text.len().checked_sub(WINDOW)
        && let Some(window) = text[from.min(last)..].first_chunk::<WINDOW>()
    {
        let blocks = window.as_chunks().0.iter().enumerate();
        let found = blocks.fold(0, |found, (place, block)| found | marks(block, wanted) << (place * WIDTH));
        return found >> (from - from.min(last));
    }
    let Some(last) = text.len().checked_sub(WIDTH) else {
        return text[from..].iter().rev().fold(0, |found, byte| found << 1 | u64::from(wanted.contains(byte)));
    };
    let block = |at: usize| text[at..].first_chunk().map_or(0, |block| marks(block, wanted) << at);
    (0..WINDOW / WIDTH).fold(0, |found, place| found | block(last.min(place * WIDTH))) >> from
}

/// Returns the index of the first byte at or after `from` that is in `wanted`.
#[inline(always)]
pub fn find<const N: usize>(text: &[u8], from: usize, wanted: [u8; N]) -> Option<usize> {
    let mut at = from;
    if let Some(block) = text.get(from..)?.first_chunk() {
        let found = marks(block, wanted);
        if found != 0 {
            return Some(from + found.trailing_zeros() as usize);
        }
        at += WIDTH;
    }
    while at < text.len() {
        let found = window(text, at, wanted);
        if found != 0 {
            return Some(at + found.trailing_zeros() as usize);
        }
        at += WINDOW;
    }
    None
}

/// Skips the part of a JSON string that follows `from`, for as long as its only escapes are `\"`. Returns the index of the
/// closing quote or of another escape, or `None` if there is neither. `escapes` receives the skipped backslashes as bit
/// masks, each with the index of its first bit.
#[inline(always)]
pub fn skip_escaped_quotes(text: &[u8], from: usize, mut escapes: impl FnMut(usize, u64)) -> Option<usize> {
    let mut at = from;
    while at < text.len() {
        let quotes = window(text, at, *b"\"");
        let backslashes = window(text, at, *b"\\");
        let escaped_quotes = backslashes & quotes >> 1;
        let stops = backslashes & !escaped_quotes | quotes & !(backslashes << 1);
        // A backslash in the last place is examined again with its successor.
        let length = (stops | 1 << (WINDOW - 1)).trailing_zeros() as usize;
        escapes(at, escaped_quotes & ((1 << length) - 1));
        if length < WINDOW - 1 {
            return Some(at + length);
        }
        at += length + (escaped_quotes >> (WINDOW - 2) & 1) as usize;
    }
    None
}

/// Returns the indexes of all occurrences of a byte.
#[inline(always)]
pub fn places(text: &[u8], wanted: u8) -> impl Iterator<Item = usize> {
    let mut found = 0_u64;
    let mut next = 0;
    std::iter::from_fn(move || {
        while found == 0 {
            found = (next < text.len()).then(|| window(text, next, [wanted]))?;
            next += WINDOW;
        }
        let place = next - WINDOW + found.trailing_zeros() as usize;
        found &= found - 1;
        Some(place)
    })
}

/// Splits `bytes[..len]` at `separator` and returns the range of the part at the zero-based `index`. Extra bytes after
/// `len` let short strings use the fast path.
#[inline(always)]
pub fn part(bytes: &[u8], len: usize, separator: u8, index: usize) -> Option<Range<usize>> {
    if let Some(first) = bytes.first_chunk::<WINDOW>() {
        // The end of the string also ends a part.
        let end = if len < WINDOW { 1_u64 << len } else { 0 };
        let mut ends = window(first, 0, [separator]) & end.wrapping_sub(1) | end;
        let mut before = None;
        for _ in 0..index.min(WINDOW) {
            (ends, before) = (ends & ends.wrapping_sub(1), Some(ends));
        }
        if ends != 0 {
            let start = before.map_or(0, |before: u64| before.trailing_zeros() as usize + 1);
            return Some(start..ends.trailing_zeros() as usize);
        }
        if len < WINDOW {
            return None;
        }
    }
    any_part(&bytes[..len], separator, index)
}

/// The slow path of `part`, which finds a part anywhere in the string.
fn any_part(text: &[u8], separator: u8, index: usize) -> Option<Range<usize>> {
    let mut places = places(text, separator);
    let start = (0..index).try_fold(0, |_, _| Some(places.next()? + 1))?;
    Some(start..places.next().unwrap_or(text.len()))
}

/// Parses a leading integer of at most 18 digits and returns it with its length in bytes. More digits may follow it.
#[inline(always)]
pub fn integer(text: &[u8]) -> Option<(i64, usize)> {
    let sign = usize::from(text.first() == Some(&b'-'));
    let (value, mut count) = text[sign..].first_chunk().map_or((0, 0), |bytes| digits(*bytes));
    let mut value = value as i64;
    while let Some(digit) = text.get(sign + count).filter(|byte| byte.is_ascii_digit() && count < DIGITS_MAX) {
        (value, count) = (value * 10 + i64::from(digit - b'0'), count + 1);
    }
    (count > 0).then_some((if sign == 1 { -value } else { value }, sign + count))
}

/// Parses up to eight leading digits and returns their value and count.
#[inline(always)]
pub fn digits(bytes: [u8; 8]) -> (u64, usize) {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let values = u64::from_le_bytes(bytes) ^ (ONES * b'0' as u64);
    // A carry can only corrupt bytes after the first non-digit.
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
        fn the_first_wanted_byte_is_found(text in "[a-zé]{0,100}[ -~é]{0,100}", from in 0_usize..210) {
            let plain = text.bytes().enumerate().skip(from).find(|(_, byte)| matches!(byte, b'"' | b'\\' | b'0'));
            prop_assert_eq!(find(text.as_bytes(), from, *b"\"\\0"), plain.map(|(place, _)| place));
        }

        #[test]
        fn every_place_is_found(text in "[a-c/é]{0,200}") {
            let plain: Vec<usize> = text.match_indices('/').map(|(place, _)| place).collect();
            prop_assert_eq!(places(text.as_bytes(), b'/').collect::<Vec<_>>(), plain);
        }

        #[test]
        fn parts_do_not_extend_past_the_end_of_the_string(text in "[a/]{0,140}|[a-z/]{0,140}", behind in "[a/]{0,70}", index in 0_usize..80) {
            let found = part(format!("{text}{behind}").as_bytes(), text.len(), b'/', index);
            prop_assert_eq!(found.map(|found| &text[found]), text.split('/').nth(index));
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
