//! The hash index of a state table. It uses open addressing, and each word holds 32 bits of a key's hash and the key's
//! slot.
//!
//! The word alone determines its home position and nearly always rules out a wrong key, so growing the index and
//! removing a key read only words, sequentially. A batch lookup reads the first words of many keys before it reads any
//! of the keys themselves ([`Index::first_words`]), so that these memory accesses do not wait for each other.
//!
//! Invariant: at least one word is empty, and no empty word is between a key's home position and its actual position.

use weir_types::{Code, Error, Result};

/// A word without a slot.
const EMPTY: u64 = 0;
/// Words that an index starts with.
const WORDS_MIN: usize = 8;
/// More keys than these have no room: as many words as 32 bits tell apart are three quarters full.
const KEYS_MAX: usize = 3 << 30;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// Bits of the hash above, the slot plus one below; a power of two of them, or none.
    words: Vec<u64>,
    len: usize,
}

/// Where a key is, or would be.
pub(super) enum ProbeResult {
    Slot(u32),
    Vacant(usize),
}

/// Subtasks own ranges of hashes: within one, only the lower bits tell keys apart.
#[inline]
fn tag(hash: u64) -> u64 {
    hash << 32
}

#[inline]
fn slot(word: u64) -> u32 {
    (word as u32).wrapping_sub(1)
}

/// The slot of a word, if it may be that of a key with this hash.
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

    /// The place where the key of a word belongs: as its upper bits say, so that words keep their order when the index grows.
    #[inline]
    fn home(&self, word: u64) -> usize {
        (word >> (self.words.len().leading_zeros() + 1)) as usize
    }

    /// Makes sure that so many keys more have room.
    ///
    /// # Errors
    /// `UNSUPPORTED` if there are too many.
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

    /// For each of `rows` the word at the place where its key belongs. They stay valid while keys are only added and there is
    /// room for them.
    #[inline]
    pub(super) fn first_words(&self, hashes: &[u64], rows: &[u32], words: &mut [u64]) {
        for (word, &row) in words.iter_mut().zip(rows) {
            *word = self.words[self.home(tag(hashes[row as usize]))];
        }
    }

    /// The slot with this hash that `is` accepts, or the place where it would be; there must be room.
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

    /// As [`Index::find`], whether there is room or not.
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

    /// Puts a slot in the place that [`Index::find`] has told.
    #[inline]
    pub(super) fn put(&mut self, place: usize, hash: u64, slot: u32) {
        self.words[place] = tag(hash) | u64::from(slot + 1);
        self.len += 1;
    }

    /// Takes a slot out. Answers whether it was there.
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
        // Those behind it move up, unless that were before the place where they belong.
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

    /// Bytes held.
    pub(super) fn bytes(&self) -> usize {
        self.words.capacity() * size_of::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Hashes whose lower bits are much alike at both ends, so that keys crowd and go round.
    fn hash(key: u8) -> u64 {
        let crowded = if key.is_multiple_of(2) { 0xffff_fff0 } else { 0 };
        (u64::from(key) << 40) | crowded | u64::from(key % 5)
    }

    proptest! {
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
