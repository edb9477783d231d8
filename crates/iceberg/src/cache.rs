//! A cache of values that are derived from immutable files.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_types::Result;

/// The [scope](crate::file_io::FileIo::scope) of a table, and the name of a value. The scope keeps one user's table from reading
/// the cached files of another's.
type Key = (u128, String);

/// A map of bounded size that evicts the values which have not been used for the longest time.
pub(crate) struct Cache<V> {
    bytes_max: usize,
    contents: Mutex<Contents<V>>,
}

struct Contents<V> {
    slots: HashMap<Key, Slot<V>>,
    bytes: usize,
    uses: u64,
}

struct Slot<V> {
    value: Arc<V>,
    bytes: usize,
    last_use: u64,
}

impl<V> Cache<V> {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, contents: Mutex::new(Contents { slots: HashMap::new(), bytes: 0, uses: 0 }) }
    }

    /// Returns a value. If it is absent, `load` returns it with its size in memory.
    pub(crate) fn get(&self, key: Key, load: impl FnOnce() -> Result<(V, usize)>) -> Result<Arc<V>> {
        let last_use = {
            let contents = &mut *self.contents.lock();
            contents.uses += 1;
            if let Some(slot) = contents.slots.get_mut(&key) {
                slot.last_use = contents.uses;
                return Ok(Arc::clone(&slot.value));
            }
            contents.uses
        };
        let (value, bytes) = load()?;
        let value = Arc::new(value);
        let bytes = bytes + key.1.len() + size_of::<(Key, Slot<V>, V)>();
        let mut contents = self.contents.lock();
        let replaced = contents.slots.insert(key, Slot { value: Arc::clone(&value), bytes, last_use });
        contents.bytes = contents.bytes + bytes - replaced.map_or(0, |slot| slot.bytes);
        if contents.bytes > self.bytes_max {
            contents.shrink_to(self.bytes_max / 4 * 3);
        }
        Ok(value)
    }

    /// Removes the values of a table whose names are no longer wanted.
    pub(crate) fn retain(&self, scope: u128, is_wanted: impl Fn(&str) -> bool) {
        let contents = &mut *self.contents.lock();
        let removed = contents.slots.extract_if(|(owner, name), _| *owner == scope && !is_wanted(name));
        contents.bytes -= removed.map(|(_, slot)| slot.bytes).sum::<usize>();
    }
}

impl<V> Contents<V> {
    fn shrink_to(&mut self, bytes_max: usize) {
        let mut slots = Vec::from_iter(self.slots.drain());
        slots.sort_unstable_by_key(|(_, slot)| std::cmp::Reverse(slot.last_use));
        self.bytes = 0;
        for (key, slot) in slots {
            if self.bytes + slot.bytes <= bytes_max {
                self.bytes += slot.bytes;
                self.slots.insert(key, slot);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_is_used_outlasts_newer_ones() {
        let cache = Cache::new(10_000);
        let get = |name: u32, value: u32| *cache.get((0, name.to_string()), || Ok((value, 1000))).unwrap();
        for name in 0..100 {
            get(name, 1);
            assert_eq!(get(0, 2), 1);
        }
        assert_eq!(get(1, 2), 2);
        assert!(cache.contents.lock().bytes <= 10_000);
    }
}
