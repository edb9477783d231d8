//! Compares keys in the order of their bytes. Most keys are short or differ early, and need no call of `memcmp`.

use std::cmp::Ordering;

/// The length of a [`head`].
pub(crate) const HEAD_BYTES: usize = size_of::<u128>();

/// Compares two keys.
#[inline]
pub fn compare_keys(one: &[u8], other: &[u8]) -> Ordering {
    let words = |key: &[u8]| Some((u64::from_be_bytes(*key.first_chunk()?), u64::from_be_bytes(*key.last_chunk()?)));
    match (words(one), words(other)) {
        (Some(own), Some(others)) if own.0 != others.0 || (one.len() == other.len() && one.len() <= HEAD_BYTES) => {
            own.cmp(&others)
        }
        _ => match (one.first(), other.first()) {
            (Some(own), Some(others)) if own != others => own.cmp(others),
            _ => one.cmp(other),
        },
    }
}

/// Returns the first bytes of a key, padded with zeros. A key with a lower head is less.
#[inline]
pub(crate) fn head(key: &[u8]) -> u128 {
    match (key.first_chunk(), key.first_chunk(), key.last_chunk()) {
        (Some(head), ..) => u128::from_be_bytes(*head),
        (None, Some(first), Some(last)) => {
            let last = u128::from(u64::from_be_bytes(*last)) << (8 * (HEAD_BYTES - key.len()));
            u128::from(u64::from_be_bytes(*first)) << u64::BITS | last
        }
        _ => {
            key.iter().zip((0..HEAD_BYTES).rev()).fold(0, |head, (byte, place)| head | u128::from(*byte) << (8 * place))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_have_the_order_of_their_bytes(
            common in prop::collection::vec(any::<u8>(), 0..18),
            ends in prop::array::uniform2(prop::collection::vec(0_u8..3, 0..3)),
        ) {
            let [one, other] = ends.map(|end| [&common[..], &end].concat());
            assert_eq!(compare_keys(&one, &other), one.cmp(&other));
            assert_eq!(head(&one).to_be_bytes(), [&one[..], &[0; HEAD_BYTES]].concat()[..HEAD_BYTES]);
        }
    }
}
