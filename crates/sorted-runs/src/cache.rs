//! The bounded caches of pages and of open files.

use std::collections::HashMap;
use std::fs::File;
use std::hash::Hash;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::page::Page;

/// The number of parts of the page cache, each of which has its own lock.
const SHARDS: usize = 16;

/// The identity of a run in a cache, which is never used again.
pub(crate) type RunId = u64;

/// The identity of a run, and the offset of one of its pages.
type PageId = (RunId, u64);

/// The pages and the open files that runs share.
#[derive(Debug)]
pub struct Cache {
    pages: [Mutex<Generations<PageId, Page>>; SHARDS],
    files: Mutex<Generations<RunId, Arc<File>>>,
    next_id: AtomicU64,
}

impl Cache {
    /// Creates a cache with these limits. Each cursor also has a buffer, and each read in progress holds one further file.
    pub fn new(page_bytes_max: usize, open_files_max: usize) -> Arc<Self> {
        Arc::new(Self {
            pages: std::array::from_fn(|_| Mutex::new(Generations::new(page_bytes_max / SHARDS))),
            files: Mutex::new(Generations::new(open_files_max)),
            next_id: AtomicU64::new(0),
        })
    }

    pub(crate) fn new_id(&self) -> RunId {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the file of a run, and opens it if necessary.
    pub(crate) fn file(&self, run: RunId, path: &Path) -> io::Result<Arc<File>> {
        if let Some(file) = self.files.lock().get(run) {
            return Ok(file);
        }
        let file = Arc::new(File::open(path)?);
        self.files.lock().insert(run, Arc::clone(&file), 1);
        Ok(file)
    }

    /// Closes the file of a run, so that its deletion frees its space.
    pub(crate) fn close(&self, run: RunId) {
        let mut files = self.files.lock();
        files.recent.remove(&run);
        files.older.remove(&run);
    }
}

/// One run's part of a cache.
#[derive(Clone, Debug)]
pub(crate) struct CachedPages {
    cache: Arc<Cache>,
    run: RunId,
}

impl CachedPages {
    pub(crate) fn new(cache: &Arc<Cache>, run: RunId) -> Self {
        Self { cache: Arc::clone(cache), run }
    }

    pub(crate) fn get(&self, offset: u64) -> Option<Page> {
        self.shard(offset).lock().get((self.run, offset))
    }

    pub(crate) fn insert(&self, page: Page) {
        let offset = page.offset();
        let bytes = page.size_bytes();
        self.shard(offset).lock().insert((self.run, offset), page, bytes);
    }

    fn shard(&self, offset: u64) -> &Mutex<Generations<PageId, Page>> {
        // The lowest bits of the offsets are equal if the pages have the same round size.
        &self.cache.pages[self.run.wrapping_add(offset >> 12) as usize % SHARDS]
    }
}

/// A map that approximates least-recently-used eviction. Each generation has half of the capacity, a hit moves an entry to the
/// recent one, and the older one is discarded when the recent one is full.
#[derive(Debug)]
struct Generations<K, V> {
    recent: HashMap<K, (V, usize)>,
    older: HashMap<K, (V, usize)>,
    recent_weight: usize,
    generation_weight_max: usize,
}

impl<K: Copy + Eq + Hash, V: Clone> Generations<K, V> {
    fn new(capacity: usize) -> Self {
        Self { recent: HashMap::new(), older: HashMap::new(), recent_weight: 0, generation_weight_max: capacity / 2 }
    }

    fn get(&mut self, key: K) -> Option<V> {
        if let Some((value, _)) = self.recent.get(&key) {
            return Some(value.clone());
        }
        let (value, weight) = self.older.remove(&key)?;
        self.insert(key, value.clone(), weight);
        Some(value)
    }

    fn insert(&mut self, key: K, value: V, weight: usize) {
        if weight > self.generation_weight_max {
            return;
        }
        if self.recent_weight + weight > self.generation_weight_max {
            self.older = std::mem::take(&mut self.recent);
            self.recent_weight = 0;
        }
        self.recent_weight += weight;
        self.recent.insert(key, (value, weight));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_keeps_its_limit_and_the_entries_in_use() {
        let mut cache = Generations::new(10);
        for key in 0..100 {
            cache.insert(key, key, 1);
            assert_eq!(cache.get(0), Some(0));
            assert!(cache.recent.len() + cache.older.len() <= 10);
        }
        cache.insert(100, 100, 6);
        assert_eq!([cache.get(1), cache.get(99), cache.get(100)], [None, Some(99), None]);
    }
}
