//! Counts the right rows that a semi or anti join without a condition has on disk, so that it need not load them.
//!
//! Each right row of such a join matches all left rows of its key, so a left row needs only their number. The numbers are in
//! the [`Bounds`] of a partial key, and in no snapshot. They are kept by expiry time, because rows on disk expire unseen.
//!
//! Invariant: an unexpired right row is either in the operator or counted here.

use hashbrown::HashMap;
use weir_state::keys::{KeyTable, KeyValue};
use weir_state::spill::Bounds;

/// The size of one encoded entry of [`KeyCounts::by_expiry`].
const ENTRY_BYTES: usize = size_of::<i64>() + size_of::<u32>();

/// The numbers of the rows of one key.
#[derive(Debug)]
struct KeyCounts {
    /// The encoded key, which distinguishes the keys that have the same hash.
    key: Vec<u8>,
    /// The number of rows that expire at each time. There is one entry per slice of the TTL.
    by_expiry: Vec<(i64, u32)>,
}

impl KeyCounts {
    fn count_mut(&mut self, expires_at_ms: i64) -> &mut u32 {
        let place = self.by_expiry.iter().position(|(time_ms, _)| *time_ms == expires_at_ms).unwrap_or_else(|| {
            self.by_expiry.push((expires_at_ms, 0));
            self.by_expiry.len() - 1
        });
        &mut self.by_expiry[place].1
    }

    fn unexpired(&self, now_ms: i64) -> impl Iterator<Item = (i64, u32)> {
        self.by_expiry.iter().copied().filter(move |(time_ms, count)| *time_ms > now_ms && *count > 0)
    }

    /// Returns the two bounds that store these counts.
    fn encode(&self, now_ms: i64) -> [Option<Vec<u8>>; 2] {
        let entry = |(time_ms, count): (i64, u32)| time_ms.to_le_bytes().into_iter().chain(count.to_le_bytes());
        [Some(self.key.clone()), Some(self.unexpired(now_ms).flat_map(entry).collect())]
    }

    fn decode(bounds: &[Option<Vec<u8>>]) -> Option<Self> {
        let [Some(key), Some(entries)] = bounds else { return None };
        let entry =
            |bytes: &[u8]| Some((i64::from_le_bytes(*bytes.first_chunk()?), u32::from_le_bytes(*bytes.last_chunk()?)));
        Some(Self { key: key.clone(), by_expiry: entries.chunks(ENTRY_BYTES).filter_map(entry).collect() })
    }
}

fn encode_key(keys: &KeyTable, slot: u32) -> Vec<u8> {
    let mut encoded = Vec::new();
    for column in 0..keys.columns() {
        let mut push = |bytes: &[u8]| {
            encoded.push(1);
            encoded.extend((bytes.len() as u32).to_le_bytes());
            encoded.extend(bytes);
        };
        match keys.key(column, slot) {
            KeyValue::Null => encoded.push(0),
            KeyValue::Word(word) => push(&word.to_le_bytes()),
            KeyValue::Wide(wide) => push(&wide.to_le_bytes()),
            KeyValue::Bytes(bytes) => push(bytes),
        }
    }
    encoded
}

/// The numbers of the right rows that the operator lacks. They are stored by hash, because a key without loaded rows has no slot.
#[derive(Debug, Default)]
pub(super) struct UnloadedRows {
    by_hash: HashMap<u64, Vec<KeyCounts>>,
    /// The time at which the rows in memory were last checked for expiry.
    now_ms: i64,
    /// The memory of the values of `by_hash`.
    value_bytes: usize,
}

impl UnloadedRows {
    pub(super) fn set_time(&mut self, now_ms: i64) {
        self.now_ms = now_ms;
    }

    /// Reads the counts of a partial key, unless that has been done. Must precede every load of the key's rows.
    pub(super) fn read_bounds(&mut self, hash: u64, bounds: &Bounds) {
        self.by_hash.entry(hash).or_insert_with(|| {
            self.value_bytes +=
                bounds.iter().flatten().map(|bound| bound.len() + size_of::<KeyCounts>()).sum::<usize>();
            bounds.chunks(2).filter_map(KeyCounts::decode).collect()
        });
    }

    /// Returns whether a key with this hash has been partial.
    pub(super) fn has_hash(&self, hash: u64) -> bool {
        self.by_hash.contains_key(&hash)
    }

    /// Returns the number of unexpired rows that the key in slot `key` has only on disk.
    #[inline]
    pub(super) fn count(&self, keys: &KeyTable, key: u32) -> u32 {
        if self.by_hash.is_empty() {
            return 0;
        }
        self.unexpired(keys, key).map(|(_, count)| count).sum()
    }

    /// Returns the time at which the first of the rows that [`Self::count`] counts expires, or `i64::MAX` if none does.
    pub(super) fn first_expiry_ms(&self, keys: &KeyTable, key: u32) -> i64 {
        self.unexpired(keys, key).map(|(time_ms, _)| time_ms).min().unwrap_or(i64::MAX)
    }

    fn unexpired(&self, keys: &KeyTable, key: u32) -> impl Iterator<Item = (i64, u32)> {
        let own = self.by_hash.get(&keys.hash(key)).and_then(|all| {
            let encoded = encode_key(keys, key);
            all.iter().find(|counts| counts.key == encoded)
        });
        own.into_iter().flat_map(|counts| counts.unexpired(self.now_ms))
    }

    /// Records that the operator has received a row of the key in slot `key`.
    #[inline]
    pub(super) fn subtract(&mut self, keys: &KeyTable, key: u32, expires_at_ms: Option<i64>) {
        let Some(all) = self.by_hash.get_mut(&keys.hash(key)) else { return };
        let encoded = encode_key(keys, key);
        let entries = all.iter_mut().filter(|counts| counts.key == encoded).flat_map(|counts| &mut counts.by_expiry);
        for (_, count) in entries.filter(|(time_ms, _)| *time_ms == expires_at_ms.unwrap_or(i64::MAX)) {
            *count = count.saturating_sub(1);
        }
    }

    /// Forgets the hashes for which `is_partial` returns false. Their keys have been loaded as a whole.
    pub(super) fn retain(&mut self, is_partial: impl Fn(u64) -> bool) {
        self.by_hash.retain(|hash, _| is_partial(*hash));
    }

    /// Counts the rows of the key in slot `key` that are being evicted, given the time at which each of them expires.
    pub(super) fn add(&mut self, keys: &KeyTable, key: u32, expiry_times: impl Iterator<Item = Option<i64>>) {
        let all = self.by_hash.entry(keys.hash(key)).or_default();
        let encoded = encode_key(keys, key);
        let place = all.iter().position(|counts| counts.key == encoded).unwrap_or_else(|| {
            all.push(KeyCounts { key: encoded, by_expiry: Vec::new() });
            all.len() - 1
        });
        expiry_times.for_each(|time_ms| *all[place].count_mut(time_ms.unwrap_or(i64::MAX)) += 1);
    }

    /// Returns the bounds that store the counts of each hash.
    pub(super) fn to_bounds(&self) -> HashMap<u64, Bounds> {
        let encode = |all: &[KeyCounts]| all.iter().flat_map(|counts| counts.encode(self.now_ms)).collect();
        self.by_hash.iter().map(|(hash, all)| (*hash, encode(all))).collect()
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.by_hash.allocation_size() + self.value_bytes
    }
}
