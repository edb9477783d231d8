//! Copies short texts, of which operators move millions a second.
//!
//! A copy of the exact length is a call that branches on the length, and lengths vary within a column: the processor guesses wrong
//! for every other text. So a whole block is copied, and what is too much is cut off again. For longer texts that does not pay.

/// Bytes of a block.
pub const BLOCK: usize = 32;

/// Appends the first `len` of these bytes. It is fast where they are few, others follow them, and there is room for a block.
///
/// # Panics
/// If there are fewer.
#[inline(always)]
pub fn append(into: &mut Vec<u8>, from: &[u8], len: usize) {
    let end = into.len() + len;
    if len <= BLOCK
        && into.capacity() - into.len() >= BLOCK
        && let Some(block) = from.first_chunk::<BLOCK>()
    {
        // By value: the compiler would make one call of two copies of slices.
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
