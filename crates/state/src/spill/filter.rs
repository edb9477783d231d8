//! A Bloom filter over the key hashes of a run.
//!
//! All bits of a hash are in one word, so a lookup needs one memory access (Putze, Sanders and Singler, "Cache-, Hash-
//! and Space-Efficient Bloom Filters", 2007).
//!
//! Words are in hash order, so adjacent words can be combined. A filter can therefore shrink without being rebuilt.

use weir_types::key_range::KeyRange;

/// The target number of bits per key, which gives a false positive rate of about 1%.
const BITS_PER_KEY: usize = 12;
/// The minimum useful number of bits per key. With fewer, most absent hashes would pass the filter.
const BITS_PER_KEY_MIN: usize = 2;
/// The number of bits that each hash sets.
const PROBES: i32 = 4;

/// A blocked Bloom filter over key hashes, which can be halved in size.
#[derive(Debug)]
pub(super) struct Filter {
    /// The filter's bits. If empty, every hash passes.
    words: Vec<u64>,
    first: u64,
    /// The factor that scales the subtask's hash range to the full 64 bits.
    stretch: u64,
    /// The original number of words. `halved` counts how often the filter has been halved since.
    made: u64,
    halved: u32,
}

impl Filter {
    /// Creates a filter for at most `keys` hashes in `range`, using at most `bytes_max` bytes.
    pub(super) fn new(range: KeyRange, keys: usize, bytes_max: usize) -> Self {
        let words = (keys * BITS_PER_KEY / u64::BITS as usize).min(bytes_max / size_of::<u64>()).max(1);
        let stretch = u64::MAX / (range.end() - range.start()).max(1);
        Self { words: vec![0; words], first: range.start(), stretch, made: words as u64, halved: 0 }
    }

    #[inline]
    fn place(&self, hash: u64) -> (usize, u64) {
        let stretched = hash.wrapping_sub(self.first).wrapping_mul(self.stretch);
        let word = ((u128::from(stretched) * u128::from(self.made)) >> u64::BITS) as usize;
        (word >> self.halved, (0..PROBES).fold(0, |bits, part| bits | 1 << ((hash >> (6 * part)) % 64)))
    }

    #[inline]
    pub(super) fn insert(&mut self, hash: u64) {
        let (word, bits) = self.place(hash);
        self.words[word] |= bits;
    }

    #[inline]
    pub(super) fn may_have(&self, hash: u64) -> bool {
        let (word, bits) = self.place(hash);
        self.words.get(word).is_none_or(|word| word & bits == bits)
    }

    /// Shrinks the filter to fit `keys`, the number of hashes that were actually inserted.
    pub(super) fn fit(&mut self, keys: usize) {
        while self.words.len() > 1 && self.bytes() * 8 >= 2 * keys * BITS_PER_KEY {
            self.halve(keys);
        }
    }

    /// Halves the filter's memory, or discards the filter if `keys` hashes would saturate the result.
    pub(super) fn halve(&mut self, keys: usize) {
        let is_of_use = self.bytes_if_halved(keys) > 0;
        let pairs = self.words.chunks(2).filter(|_| is_of_use);
        self.words = pairs.map(|pair| pair.iter().fold(0, |both, word| both | word)).collect();
        self.halved += 1;
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(self.words.as_slice())
    }

    pub(super) fn bytes_if_halved(&self, keys: usize) -> usize {
        let is_of_use = self.words.len() > 1 && self.bytes() * 8 >= 2 * keys * BITS_PER_KEY_MIN;
        if is_of_use { self.words.len().div_ceil(2) * size_of::<u64>() } else { 0 }
    }
}

/// Estimates the false positive rate of a filter with `bytes` bytes and `keys` hashes.
pub(super) fn false_positives(bytes: usize, keys: usize) -> f64 {
    let probes_per_bit = f64::from(PROBES) * keys as f64 / (8 * bytes) as f64;
    (1.0 - (-probes_per_bit).exp()).powi(PROBES)
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    #[test]
    fn a_filter_starts_with_few_false_positives_and_shrinks_without_false_negatives() {
        let range = KeyRange::new(1 << 62, (1 << 63) - 1).unwrap();
        let mut hashes = (0_u64..).map(|key| xxh3_64(&key.to_le_bytes())).filter(|hash| range.contains(*hash));
        let present: Vec<u64> = hashes.by_ref().take(10_000).collect();
        let mut filter = Filter::new(range, present.len(), usize::MAX);
        present.iter().for_each(|hash| filter.insert(*hash));
        let mistaken = hashes.take(10_000).filter(|hash| filter.may_have(*hash)).count();
        assert!(mistaken < 200, "{mistaken}");
        while filter.bytes() > 0 {
            filter.halve(present.len());
            assert!(present.iter().all(|hash| filter.may_have(*hash)));
        }
    }
}
