//! Fast copying of short strings, of which operators move millions per second.
//!
//! An exact-length copy is a call that branches on the length. Lengths vary within a column, so the CPU mispredicts
//! that branch for about every other string. This module instead copies a fixed-size block and truncates the excess.
//! Longer strings do not benefit and are copied normally.

/// The size in bytes of the fixed block.
pub const BLOCK: usize = 32;

/// Appends the first `len` bytes of `from`. The fast path applies if `len` is at most [`BLOCK`], `from` contains a
/// whole block, and `into` has spare capacity for one.
///
/// # Panics
/// If `from` is shorter than `len`.
#[inline(always)]
pub fn append(into: &mut Vec<u8>, from: &[u8], len: usize) {
    let end = into.len() + len;
    if len <= BLOCK
        && into.capacity() - into.len() >= BLOCK
        && let Some(block) = from.first_chunk::<BLOCK>()
    {
        // Copy the array by value. With a slice in both branches, the compiler would merge the two copies into one
        // call.
        into.extend(*block);
        into.truncate(end);
    } else {
        into.extend_from_slice(&from[..len]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_first_bytes_are_appended_whatever_follows_them() {
        let bytes: Vec<u8> = (1..=70).collect();
        for there in 0..=bytes.len() {
            for (len, room) in (0..=there).flat_map(|len| [(len, len), (len, len + BLOCK)]) {
                let mut into = Vec::with_capacity(1 + room);
                into.push(0);
                append(&mut into, &bytes[..there], len);
                assert_eq!(into, [&[0], &bytes[..len]].concat(), "{len} of {there}");
                assert_eq!(into.capacity(), 1 + room, "it does not grow for a block");
            }
        }
    }
}
