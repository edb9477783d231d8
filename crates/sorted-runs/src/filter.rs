//! A Bloom filter that keeps all bits of a key in one word, so that a test reads memory once (Putze, Sanders and Singler, "Cache-,
//! Hash- and Space-Efficient Bloom Filters", 2007).
//!
//! The words are in the order of the hashes, so a filter can be halved by combining adjacent words.

use xxhash_rust::xxh3::xxh3_64;

/// The number of bits per key with which the filter admits about one in a hundred absent keys.
const BITS_PER_KEY: usize = 12;
/// With fewer bits per key, most absent keys would pass.
const BITS_PER_KEY_MIN: usize = 2;
/// The number of bits that each key sets.
const PROBES: i32 = 4;
/// The number of words has this many significant bits, so that it can be halved until it is small.
const SIZE_BITS: u32 = 5;
const WORD_BYTES: usize = size_of::<u64>();

/// The hash of a key, which is computed once for the filters of any number of runs. Its upper half selects a word, and its lower
/// half the bits in that word. Keys that are inserted in the order of their hashes therefore cause few cache misses.
#[derive(Clone, Copy, Debug)]
pub struct KeyHash(pub u64);

impl KeyHash {
    /// Hashes a key.
    pub fn of(key: &[u8]) -> Self {
        Self(xxh3_64(key))
    }

    /// Returns the position of the key's word among `word_count` words, and its bits in that word.
    #[inline]
    fn bits(self, word_count: usize) -> (usize, u64) {
        let word = ((self.0 >> 32) * word_count as u64) >> 32;
        (word as usize, (0..PROBES).fold(0, |bits, probe| bits | 1 << ((self.0 >> (6 * probe)) % 64)))
    }
}

/// A set of hashes that can have false positives. The default has no memory, and admits every hash.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub(crate) words: Vec<u64>,
    pub(crate) key_count: usize,
}

impl Filter {
    /// Creates an empty filter for up to `keys` hashes, in at most `bytes_max` bytes or one word.
    pub fn with_capacity(keys: usize, bytes_max: usize) -> Self {
        let unit = |words: usize| 1 << (words.ilog2() + 1).saturating_sub(SIZE_BITS);
        let wanted = (keys / (u64::BITS as usize / BITS_PER_KEY)).max(1);
        let allowed = (bytes_max / WORD_BYTES).clamp(1, u32::MAX as usize);
        let words = wanted.next_multiple_of(unit(wanted)).min(allowed - allowed % unit(allowed));
        Self { words: vec![0; words], key_count: 0 }
    }

    /// Adds a hash.
    #[inline]
    pub fn insert(&mut self, hash: KeyHash) {
        let (word, bits) = hash.bits(self.words.len());
        if let Some(word) = self.words.get_mut(word) {
            *word |= bits;
        }
        self.key_count += 1;
    }

    /// Returns false only if the hash has not been inserted.
    #[inline]
    pub fn may_contain(&self, hash: KeyHash) -> bool {
        let (word, bits) = hash.bits(self.words.len());
        self.words.get(word).is_none_or(|word| word & bits == bits)
    }

    /// Returns the number of hashes that have been inserted.
    pub fn key_count(&self) -> usize {
        self.key_count
    }

    /// Estimates the fraction of absent hashes that the filter admits.
    pub fn false_positives(&self) -> f64 {
        self.false_positives_at(self.size_bytes())
    }

    pub(crate) fn false_positives_at(&self, bytes: usize) -> f64 {
        let probes_per_bit = f64::from(PROBES) * self.key_count.max(1) as f64 / (8 * bytes) as f64;
        (1.0 - (-probes_per_bit).exp()).powi(PROBES)
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.words.len() * WORD_BYTES
    }

    /// Returns the size after [`Filter::halve`].
    pub(crate) fn halved_bytes(&self) -> usize {
        if self.can_halve(BITS_PER_KEY_MIN) { self.size_bytes() / 2 } else { 0 }
    }

    fn can_halve(&self, bits_per_key: usize) -> bool {
        let has_pairs = !self.words.is_empty() && self.words.len().is_multiple_of(2);
        has_pairs && self.size_bytes() * 8 >= 2 * self.key_count * bits_per_key
    }

    /// Halves the memory, or frees all of it if the result would be useless.
    pub(crate) fn halve(&mut self) {
        let kept = self.halved_bytes() / WORD_BYTES;
        self.words = self.words.as_chunks().0.iter().take(kept).map(|[one, other]| one | other).collect();
    }

    /// Frees the memory that was meant for more hashes than have been inserted.
    pub(crate) fn shrink_to_fit(&mut self) {
        while self.can_halve(BITS_PER_KEY) {
            self.halve();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_starts_with_few_false_positives_and_shrinks_without_false_negatives() {
        let hashes = |keys: std::ops::Range<u32>| keys.map(|key| KeyHash::of(&key.to_le_bytes()));
        let mut filter = Filter::with_capacity(100_000, usize::MAX);
        hashes(0..10_000).for_each(|hash| filter.insert(hash));
        filter.shrink_to_fit();
        assert!(filter.size_bytes() < 2 * 10_000 * BITS_PER_KEY / 8);
        let admitted = hashes(10_000..20_000).filter(|hash| filter.may_contain(*hash)).count();
        assert!(admitted < 200, "{admitted}");
        while filter.size_bytes() > 0 {
            filter.halve();
            assert!(hashes(0..10_000).all(|hash| filter.may_contain(hash)));
        }
    }
}
