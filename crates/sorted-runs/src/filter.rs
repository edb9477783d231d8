//! A Bloom filter that keeps all bits of a key in one word, so that a test reads memory once.

use xxhash_rust::xxh3::xxh3_64;

/// The number of keys per word, with which the filter admits about one in a hundred absent keys.
const KEYS_PER_WORD: u64 = 5;

/// The hash of a key, which is computed once for the filters of any number of runs.
#[derive(Clone, Copy, Debug)]
pub struct KeyHash(u64);

impl KeyHash {
    /// Hashes a key.
    pub fn of(key: &[u8]) -> Self {
        Self(xxh3_64(key))
    }

    /// Returns the position of the key's word among `word_count` words, and its bits in that word.
    fn bits(self, word_count: usize) -> (usize, u64) {
        let word = ((self.0 >> 32) * word_count as u64) >> 32;
        let bit = |shift: u32| 1_u64 << ((self.0 >> shift) & 63);
        (word as usize, bit(0) | bit(6) | bit(12) | bit(18) | bit(24))
    }
}

/// The words of a filter. One without words admits every key.
#[derive(Debug, Default)]
pub(crate) struct Filter(pub(crate) Vec<u64>);

impl Filter {
    pub(crate) fn with_capacity(keys: u64) -> Self {
        Self(vec![0; (keys / KEYS_PER_WORD + 1).min(u32::MAX.into()) as usize])
    }

    pub(crate) fn insert(&mut self, key: &[u8]) {
        if !self.0.is_empty() {
            let (word, bits) = KeyHash::of(key).bits(self.0.len());
            self.0[word] |= bits;
        }
    }

    pub(crate) fn may_contain(&self, hash: KeyHash) -> bool {
        let (word, bits) = hash.bits(self.0.len());
        self.0.get(word).is_none_or(|word| word & bits == bits)
    }
}
