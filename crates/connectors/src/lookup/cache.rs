//! Caches the rows of lookup keys. The least recently used keys are evicted first.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::time::Instant;

use arrow::row::OwnedRow;
use weir_connector_kinds::jdbc::CacheOptions;

/// The size of a cache whose options would allow more.
const BYTES_MAX: u64 = 64 << 20;

/// The approximate memory of an entry, without its key and rows.
const ENTRY_BYTES: usize = 160;

pub(super) struct LookupCache {
    options: CacheOptions,
    entries: HashMap<Rc<[u8]>, Entry>,
    by_use: BTreeMap<u64, Rc<[u8]>>,
    uses: u64,
    rows: u64,
    bytes: u64,
}

struct Entry {
    rows: Rc<[OwnedRow]>,
    written: Instant,
    accessed: Instant,
    /// The entry's key in `by_use`.
    last_use: u64,
    bytes: u64,
}

impl Entry {
    fn is_expired(&self, options: &CacheOptions, now: Instant) -> bool {
        now.duration_since(self.written) >= options.after_write
            || now.duration_since(self.accessed) >= options.after_access
    }
}

impl LookupCache {
    pub(super) fn new(options: CacheOptions) -> Self {
        Self { options, entries: HashMap::new(), by_use: BTreeMap::new(), uses: 0, rows: 0, bytes: 0 }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the rows of a key, unless they are absent or have expired.
    pub(super) fn get(&mut self, key: &[u8], now: Instant) -> Option<Rc<[OwnedRow]>> {
        let entry = self.entries.get_mut(key).filter(|entry| !entry.is_expired(&self.options, now))?;
        let key = self.by_use.remove(&entry.last_use)?;
        self.uses += 1;
        self.by_use.insert(self.uses, key);
        entry.last_use = self.uses;
        entry.accessed = now;
        Some(Rc::clone(&entry.rows))
    }

    /// Stores the rows of a key that were requested at `now`.
    pub(super) fn put(&mut self, key: &[u8], rows: Rc<[OwnedRow]>, now: Instant) {
        self.remove(key);
        if rows.is_empty() && !self.options.caches_misses {
            return;
        }
        let row_bytes: usize = rows.iter().map(|row| size_of::<OwnedRow>() + row.row().data().len()).sum();
        let bytes = (ENTRY_BYTES + key.len() + row_bytes) as u64;
        self.uses += 1;
        self.rows += rows.len().max(1) as u64;
        self.bytes += bytes;
        let key: Rc<[u8]> = key.into();
        self.by_use.insert(self.uses, Rc::clone(&key));
        self.entries.insert(key, Entry { rows, written: now, accessed: now, last_use: self.uses, bytes });
        while let Some(oldest) = self.by_use.values().next().cloned()
            && (self.rows > self.options.rows_max
                || self.bytes > BYTES_MAX
                || self.entries[&oldest].is_expired(&self.options, now))
        {
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some(entry) = self.entries.remove(key) {
            self.by_use.remove(&entry.last_use);
            self.rows -= entry.rows.len().max(1) as u64;
            self.bytes -= entry.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn entries_are_evicted_by_use_and_expire_after_write_and_after_access() {
        let seconds = Duration::from_secs;
        let mut cache = LookupCache::new(CacheOptions {
            rows_max: 2,
            after_write: seconds(10),
            after_access: seconds(5),
            caches_misses: true,
        });
        let start = Instant::now();
        for key in [b"a", b"b", b"c"] {
            cache.put(key, Rc::default(), start);
            cache.get(b"a", start).unwrap();
        }
        let found = [(b"b", 0), (b"a", 4), (b"c", 5), (b"a", 8), (b"a", 10)]
            .map(|(key, age)| cache.get(key, start + seconds(age)).is_some());
        assert_eq!(found, [false, true, false, true, false]);
    }
}
