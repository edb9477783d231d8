//! Scans the levels, dictionary indexes and string lengths of a Parquet page without storing them.

use std::io;

use super::thrift::{malformed, varint};

/// The maximum number of strings in a delta-encoded page. The decoder stores all of their lengths.
const DELTA_STRINGS_MAX: u64 = 1 << 24;

/// A summary of the lengths of strings.
#[derive(Clone, Copy, Default)]
pub(super) struct LengthSummary {
    pub(super) count: u64,
    pub(super) longest: u64,
    pub(super) total: u64,
}

impl LengthSummary {
    pub(super) fn add(&mut self, length: u32, repeats: u64) {
        self.count += repeats;
        self.longest = self.longest.max(length.into());
        self.total += u64::from(length) * repeats;
    }
}

/// Returns the lengths of strings in the `PLAIN` encoding.
pub(super) fn plain_lengths(mut input: &[u8]) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        let (length, rest) = input.split_first_chunk()?;
        let length = u32::from_le_bytes(*length);
        input = rest.get(length as usize..)?;
        Some(length)
    })
}

/// Visits up to `count` values in the `RLE` encoding, as pairs of a value and its positive number of repeats.
pub(super) fn for_each_run(
    mut input: &[u8],
    bits: u8,
    mut count: u64,
    mut visit: impl FnMut(u32, u64),
) -> io::Result<()> {
    if bits > 32 {
        return Err(malformed());
    }
    while count > 0 && !input.is_empty() {
        let header = varint(&mut input)?;
        let is_packed = header & 1 == 1;
        let declared = (header >> 1).saturating_mul(if is_packed { 8 } else { 1 });
        let declared = u64::from(u32::try_from(declared).map_err(|_| malformed())?);
        let length = declared.min(count);
        if length == 0 {
            continue;
        }
        if is_packed && bits > 0 {
            let run = take(&mut input, declared / 8 * u64::from(bits));
            unpack(run, bits).take(length as usize).for_each(|value| visit(value, 1));
        } else {
            let run = take(&mut input, bits.div_ceil(8).into());
            visit(run.iter().rfold(0, |value, byte| (value << 8) | u32::from(*byte)), length);
        }
        count -= length;
    }
    Ok(())
}

/// Reads lengths in the `DELTA_BINARY_PACKED` encoding, and advances `input` past them.
pub(super) fn delta_lengths(input: &mut &[u8]) -> io::Result<LengthSummary> {
    let block_values = varint(input)?;
    let miniblocks = varint(input)?;
    let count = varint(input)?;
    let mut length = signed(input)?;
    let miniblock_values = block_values.checked_div(miniblocks).ok_or_else(malformed)?;
    if count > DELTA_STRINGS_MAX {
        return Err(io::Error::other(format!("a delta-encoded page has more than {DELTA_STRINGS_MAX} strings")));
    }
    let mut summary = LengthSummary::default();
    if count > 0 {
        summary.add(length, 1);
    }
    while summary.count < count {
        let least_delta = signed(input)?;
        for &bits in take(input, miniblocks) {
            // The unused miniblocks of the last block have arbitrary widths and no data.
            if summary.count == count {
                break;
            }
            if bits > 32 {
                return Err(malformed());
            }
            let miniblock = take(input, (miniblock_values / 8).saturating_mul(bits.into()));
            for delta in unpack(miniblock, bits).take(miniblock_values.min(count - summary.count) as usize) {
                length = length.wrapping_add(least_delta).wrapping_add(delta);
                summary.add(length, 1);
            }
        }
    }
    Ok(summary)
}

/// Removes and returns up to `bytes` bytes. Some writers omit the padding at the end of a page.
pub(super) fn take<'a>(input: &mut &'a [u8], bytes: u64) -> &'a [u8] {
    let (taken, rest) = input.split_at(input.len().min(bytes as usize));
    *input = rest;
    taken
}

/// Reads a zigzag-encoded integer, and returns its two's complement.
fn signed(input: &mut &[u8]) -> io::Result<u32> {
    let encoded = varint(input)?;
    Ok(((encoded >> 1) ^ (encoded & 1).wrapping_neg()) as u32)
}

/// Returns the values of up to 32 `bits` each that are packed into `input`, least significant bit first.
fn unpack(input: &[u8], bits: u8) -> impl Iterator<Item = u32> {
    let mut bytes = input.iter();
    let mut buffer = 0_u64;
    let mut buffered_bits = 0;
    std::iter::from_fn(move || {
        while buffered_bits < bits {
            buffer |= u64::from(*bytes.next()?) << buffered_bits;
            buffered_bits += 8;
        }
        let value = buffer & ((1 << bits) - 1);
        buffer >>= bits;
        buffered_bits -= bits;
        Some(value as u32)
    })
}
