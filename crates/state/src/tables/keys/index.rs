//! The hash index of a state table. It uses open addressing, and each word holds 32 bits of a key's hash and the key's
//! slot.
//!
//! The word alone determines its home position and nearly always rules out a wrong key, so growing the index and
//! removing a key read only words, sequentially. A batch lookup reads the first words of many keys before it reads any
//! of the keys themselves ([`Index::first_words`]), so that these memory accesses do not wait for each other.
//!
//! Invariant: at least one word is empty, and no empty word is between a key's home position and its actual position.

use weir_types::{Code, Error, Result};

/// The value of an unused word.
const EMPTY: u64 = 0;
/// The initial number of words in an index.
const WORDS_MIN: usize = 8;
/// The maximum number of keys: 2³² words at a load factor of three quarters.
const KEYS_MAX: usize = 3 << 30;

/// An open-addressing hash index from key hashes to slots.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// Each word has hash bits in its upper half and the slot plus one in its lower half. The length is zero or a power
    /// of two.
    words: Vec<u64>,
    len: usize,
}

/// The slot of a key that was found, or the index position at which to insert it.
pub(super) enum ProbeResult {
    Slot(u32),
    Vacant(usize),
}

/// Moves the lower 32 bits of `hash` to the upper half of a word. A subtask owns a range of hashes, so it is the lower
/// bits that distinguish its keys.
#[inline]
fn tag(hash: u64) -> u64 {
    hash << 32
}

#[inline]
fn slot(word: u64) -> u32 {
    (word as u32).wrapping_sub(1)
}

/// Returns the slot stored in `word` if the word's tag matches `hash`.
#[inline]
pub(super) fn slot_of(word: u64, hash: u64) -> Option<u32> {
    ((word ^ tag(hash)) >> 32 == 0 && word as u32 != 0).then(|| slot(word))
}

impl Index {
    pub(super) fn with_capacity(keys: usize) -> Self {
        let mut index = Self::default();
        if (1..=KEYS_MAX).contains(&keys) {
            index.grow(keys);
        }
        index
    }

    /// Returns the home position of a word. It is derived from the upper bits, so words keep their order when the index
    /// grows.
    #[inline]
    fn home(&self, word: u64) -> usize {
        (word >> (self.words.len().leading_zeros() + 1)) as usize
    }

    /// Reserves capacity for `keys` additional keys.
    ///
    /// # Errors
    /// `UNSUPPORTED` if the index would have too many keys.
    #[inline]
    pub(super) fn reserve(&mut self, keys: usize) -> Result<()> {
        let wanted = self.len + keys;
        if wanted * 4 <= self.words.len() * 3 {
            return Ok(());
        }
        if wanted > KEYS_MAX {
            return Err(Error::new(Code::Unsupported, "a state table has reached the limit of 3·2³⁰ keys")
                .with_hint("Raise the parallelism, so that each subtask holds fewer keys."));
        }
        self.grow(wanted);
        Ok(())
    }

    #[cold]
    fn grow(&mut self, keys: usize) {
        let words = (keys * 4).div_ceil(3).next_power_of_two().max(WORDS_MIN);
        let before = std::mem::replace(&mut self.words, vec![EMPTY; words]);
        for word in before.into_iter().filter(|word| *word != EMPTY) {
            let mut at = self.home(word);
            while self.words[at] != EMPTY {
                at = (at + 1) & (words - 1);
            }
            self.words[at] = word;
        }
    }

    /// Reads the word at the home position of each row's key. The words stay valid as long as keys are only added,
    /// within the reserved capacity.
    #[inline]
    pub(super) fn first_words(&self, hashes: &[u64], rows: &[u32], words: &mut [u64]) {
        for (word, &row) in words.iter_mut().zip(rows) {
            *word = self.words[self.home(tag(hashes[row as usize]))];
        }
    }

    /// Loads the words at the home positions of `hashes` into the CPU cache.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        if !self.words.is_empty() {
            std::hint::black_box(hashes.fold(0, |all, hash| all | self.words[self.home(tag(hash))]));
        }
    }

    /// Returns the slot that matches `hash` and the predicate `is`, or else the position at which to insert the key.
    /// The index must have spare capacity.
    #[inline]
    pub(super) fn find(&self, hash: u64, mut is: impl FnMut(u32) -> bool) -> ProbeResult {
        let mut at = self.home(tag(hash));
        loop {
            let word = self.words[at];
            if word == EMPTY {
                return ProbeResult::Vacant(at);
            }
            if let Some(slot) = slot_of(word, hash).filter(|&slot| is(slot)) {
                return ProbeResult::Slot(slot);
            }
            at = (at + 1) & (self.words.len() - 1);
        }
    }

    /// Like [`Index::find`], but returns only a matching slot and does not require spare capacity.
    #[inline]
    pub(super) fn get(&self, hash: u64, is: impl FnMut(u32) -> bool) -> Option<u32> {
        match self.words.is_empty() {
            true => None,
            false => match self.find(hash, is) {
                ProbeResult::Slot(slot) => Some(slot),
                ProbeResult::Vacant(_) => None,
            },
        }
    }

    /// Inserts `slot` at the vacant position that [`Index::find`] returned.
    #[inline]
    pub(super) fn put(&mut self, place: usize, hash: u64, slot: u32) {
        self.words[place] = tag(hash) | u64::from(slot + 1);
        self.len += 1;
    }

    /// Removes `slot` and returns whether it was present.
    pub(super) fn remove(&mut self, hash: u64, slot: u32) -> bool {
        if self.words.is_empty() {
            return false;
        }
        let mask = self.words.len() - 1;
        let wanted = tag(hash) | u64::from(slot + 1);
        let mut hole = self.home(tag(hash));
        while self.words[hole] != wanted {
            if self.words[hole] == EMPTY {
                return false;
            }
            hole = (hole + 1) & mask;
        }
        // Backward-shift deletion: move each following word into the hole, unless the hole precedes the word's home
        // position.
        let mut at = hole;
        loop {
            at = (at + 1) & mask;
            let word = self.words[at];
            if word == EMPTY {
                break;
            }
            if at.wrapping_sub(self.home(word)) & mask >= at.wrapping_sub(hole) & mask {
                self.words[hole] = word;
                hole = at;
            }
        }
        self.words[hole] = EMPTY;
        self.len -= 1;
        true
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.words.capacity() * size_of::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use weir_testkit::size::sized;

    use super::*;

    /// Returns hashes that cluster at both ends of the table, so that keys collide and probing wraps around.
    fn hash(key: u8) -> u64 {
        let crowded = if key.is_multiple_of(2) { 0xffff_fff0 } else { 0 };
        (u64::from(key) << 40) | crowded | u64::from(key % 5)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(sized(24, 256)))]

        #[test]
        fn keys_are_found_until_they_are_removed(steps in prop::collection::vec((any::<u8>(), any::<bool>()), 0..400)) {
            let mut index = Index::default();
            let mut known = BTreeMap::new();
            for (step, (key, add)) in (0_u32..).zip(steps) {
                if add {
                    index.reserve(1).unwrap();
                    let is = |slot: u32| known.get(&key) == Some(&slot);
                    match index.find(hash(key), is) {
                        ProbeResult::Slot(slot) => prop_assert_eq!(known.get(&key), Some(&slot)),
                        ProbeResult::Vacant(place) => {
                            prop_assert!(!known.contains_key(&key));
                            index.put(place, hash(key), step);
                            known.insert(key, step);
                        }
                    }
                } else {
                    let slot = known.remove(&key);
                    prop_assert_eq!(index.remove(hash(key), slot.unwrap_or(step)), slot.is_some());
                }
                prop_assert_eq!(index.len, known.len());
                for key in 0..=u8::MAX {
                    let found = index.get(hash(key), |slot| known.get(&key) == Some(&slot));
                    prop_assert_eq!(found, known.get(&key).copied());
                }
            }
        }
    }
}
