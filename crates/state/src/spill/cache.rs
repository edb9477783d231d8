//! The local cache of a lazy restore from a bucket.
//!
//! A lookup fetches a whole block for one key. The block is kept on the spill disk, where later lookups and the scan find
//! it. The scan adds nothing to the cache, because no key that it has passed is looked up.
//!
//! Invariant: correctness never depends on the cache. If it is full, unwritable or damaged, the snapshot is read instead.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crc32c::crc32c;
use weir_types::Result;
use weir_types::location::Location;

use super::disk::{SpillDisk, SpillFile};
use crate::snapshot::store::{Created, NewFile, SnapshotStore, StoredFile, open_directory};

/// The maximum size of the cache of one operator in one subtask.
const BYTES_MAX: u64 = 256 << 20;

/// The views of a snapshot for the two readers of a lazy restore.
pub struct RestoreStores {
    /// The view for reading individual keys.
    pub lookup: Box<dyn SnapshotStore>,
    /// The view for reading all keys in order.
    pub scan: Box<dyn SnapshotStore>,
}

impl RestoreStores {
    /// Opens a snapshot. A directory needs no cache besides that of the operating system.
    pub fn open(location: &Location, disk: &SpillDisk) -> Self {
        if location.is_local() {
            return Self { lookup: open_directory(location), scan: open_directory(location) };
        }
        Self::cached(open_directory(location), disk)
    }

    /// Returns views of `store` that share their open files and a cache on `disk`.
    pub fn cached(store: Box<dyn SnapshotStore>, disk: &SpillDisk) -> Self {
        // The cache has its own limit, so that it cannot make spilled state exceed the disk budget.
        let file = disk.with_separate_limit(BYTES_MAX).create().ok();
        let blocks = Mutex::new(BlockFile { file, is_full: false, index: BTreeMap::new() });
        let cache = Arc::new(Cache { store, files: Mutex::default(), blocks });
        Self {
            lookup: Box::new(CachedStore { cache: Arc::clone(&cache), fills_cache: true }),
            scan: Box::new(CachedStore { cache, fills_cache: false }),
        }
    }
}

struct Cache {
    store: Box<dyn SnapshotStore>,
    files: Mutex<BTreeMap<String, Arc<dyn StoredFile>>>,
    blocks: Mutex<BlockFile>,
}

/// The name of a snapshot file, and the offset and length of a range in it.
type BlockKey = (String, u64, usize);

struct BlockFile {
    file: Option<SpillFile>,
    is_full: bool,
    /// The offset in `file` and the checksum of each cached range.
    index: BTreeMap<BlockKey, (u64, u32)>,
}

impl BlockFile {
    fn get(&self, key: &BlockKey) -> Option<Vec<u8>> {
        let (offset, checksum) = *self.index.get(key)?;
        let mut bytes = vec![0; key.2];
        self.file.as_ref()?.read(offset, &mut bytes).ok()?;
        (crc32c(&bytes) == checksum).then_some(bytes)
    }

    fn insert(&mut self, key: BlockKey, bytes: &[u8]) {
        if !self.is_full
            && let Some(file) = &mut self.file
        {
            let offset = file.len();
            self.is_full = file.append(bytes).is_err();
            if !self.is_full {
                self.index.insert(key, (offset, crc32c(bytes)));
            }
        }
    }
}

#[derive(Clone)]
struct CachedStore {
    cache: Arc<Cache>,
    fills_cache: bool,
}

impl SnapshotStore for CachedStore {
    fn describe(&self, file: &str) -> String {
        self.cache.store.describe(file)
    }

    fn prepare(&self) -> Result<()> {
        self.cache.store.prepare()
    }

    fn create(&self, file: &str) -> Result<Box<dyn NewFile>> {
        self.cache.store.create(file)
    }

    fn publish(&self, file: &str, bytes: &[u8]) -> Result<Created> {
        self.cache.store.publish(file, bytes)
    }

    fn flush(&self) -> Result<()> {
        self.cache.store.flush()
    }

    fn prefetch(&self, file: &str, range: Range<u64>) {
        if !lock(&self.cache.files).contains_key(file) {
            self.cache.store.prefetch(file, range);
        }
    }

    fn open(&self, name: &str) -> Result<Box<dyn StoredFile>> {
        let mut files = lock(&self.cache.files);
        let file = match files.get(name) {
            Some(file) => Arc::clone(file),
            None => Arc::from(self.cache.store.open(name)?),
        };
        files.insert(name.to_owned(), Arc::clone(&file));
        Ok(Box::new(CachedFile { store: self.clone(), name: name.to_owned(), file }))
    }

    fn list(&self) -> Result<Vec<String>> {
        self.cache.store.list()
    }

    fn delete(&self, file: &str) -> Result<()> {
        self.cache.store.delete(file)
    }

    fn delete_directory(&self) -> Result<bool> {
        self.cache.store.delete_directory()
    }
}

struct CachedFile {
    store: CachedStore,
    name: String,
    file: Arc<dyn StoredFile>,
}

impl StoredFile for CachedFile {
    fn len(&self) -> Result<u64> {
        self.file.len()
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>> {
        let key = (self.name.clone(), offset, bytes);
        if let Some(cached) = lock(&self.store.cache.blocks).get(&key) {
            return Ok(cached);
        }
        let read = self.file.read(offset, bytes)?;
        if self.store.fills_cache {
            lock(&self.store.cache.blocks).insert(key, &read);
        }
        Ok(read)
    }

    fn prefetch(&self, range: Range<u64>) {
        let key = (self.name.clone(), range.start, range.end.saturating_sub(range.start) as usize);
        if !lock(&self.store.cache.blocks).index.contains_key(&key) {
            self.file.prefetch(range);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_blocks_and_blocks_beyond_the_limit_are_cache_misses() {
        let directory = tempfile::tempdir().unwrap();
        let file = SpillDisk::new(directory.path(), 8).create().ok();
        let mut blocks = BlockFile { file, is_full: false, index: BTreeMap::new() };
        let keys = [0, 4, 8].map(|offset| ("file".to_owned(), offset, 4));
        for key in &keys {
            blocks.insert(key.clone(), b"rows");
        }
        blocks.file.as_ref().unwrap().flip(5);
        assert_eq!(keys.map(|key| blocks.get(&key)), [Some(b"rows".to_vec()), None, None]);
    }
}
