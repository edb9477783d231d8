//! Packs. A pack is one object that is the concatenation of many small state files, so that a checkpoint needs few
//! writes however many tables have changed.
//!
//! This module collects the small files of a write, and decides which packs have become too sparse to keep. The runtime
//! concatenates the files of all subtasks, and [`crate::FileReader`] finds a file in its pack.
//!
//! Invariants:
//!
//! - A file keeps its path and its bytes when it moves to another pack.
//! - A pack is vacated only if it wastes more than it holds, so moving files costs less than one byte per byte freed.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use weir_types::snapshot::{SHARED_PREFIX, StateFile};
use weir_types::{Code, Error, Result};

use crate::format::file::{corrupt, delete_files};
use crate::snapshot::runs::Increment;
use crate::snapshot::store::{Created, NewFile, SnapshotStore, StoredFile, check_range};

/// The file name suffix of packs.
pub const PACK_EXTENSION: &str = ".state.pack";
/// The maximum size of a file in a pack.
pub const PACKED_BYTES_MAX: usize = 1 << 20;
/// The waste that a pack counts as in addition to its dead bytes, because every checkpoint records its name in the log.
const PACK_OVERHEAD_BYTES: u64 = 4 << 10;
/// The waste that is tolerated in addition to the size of the live files.
const WASTE_BYTES_MIN: u64 = 64 << 10;
/// The limits on the packs that one checkpoint vacates. It reads each with one request, and holds them in memory.
const VACATED_BYTES_MAX: u64 = 32 << 20;
const VACATED_PACKS_MAX: usize = 16;
/// The number of bytes that a reader would rather read in vain than make another request.
const REQUEST_BYTES: u64 = 256 << 10;
/// The limit on the packs that a reader holds in memory.
const PRELOADED_BYTES_MAX: u64 = 16 << 20;

/// A store that keeps small shared files in memory, so that its owner can put them into a pack. These files are not
/// durable after [`SnapshotStore::flush`]. All other files pass through.
pub struct Packing(Arc<Inner>);

struct Inner {
    store: Box<dyn SnapshotStore>,
    held: Mutex<BTreeMap<String, Arc<[u8]>>>,
    /// Whether `store` has been changed, so that it has something to flush.
    is_dirty: AtomicBool,
}

impl Inner {
    fn held(&self) -> MutexGuard<'_, BTreeMap<String, Arc<[u8]>>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn changed_store(&self) -> &dyn SnapshotStore {
        self.is_dirty.store(true, Relaxed);
        self.store.as_ref()
    }
}

impl Packing {
    /// Wraps `store`.
    pub fn new(store: Box<dyn SnapshotStore>) -> Self {
        Self(Arc::new(Inner { store, held: Mutex::default(), is_dirty: AtomicBool::new(false) }))
    }

    /// Takes the contents of the small files, by path.
    pub fn take_files(&self) -> BTreeMap<String, Arc<[u8]>> {
        std::mem::take(&mut self.0.held())
    }

    /// Reads each pack that has several of `files` with one request, and holds it for their readers. These readers also
    /// report the error of a pack that cannot be read.
    pub fn preload<'a>(&self, files: impl Iterator<Item = &'a StateFile>) {
        let mut counts = BTreeMap::<(&str, u64), u64>::new();
        for pack in files.filter_map(|file| file.pack.as_ref()) {
            *counts.entry((&pack.path, pack.bytes)).or_default() += 1;
        }
        let mut remaining_bytes = PRELOADED_BYTES_MAX;
        for ((path, bytes), count) in counts {
            if bytes <= remaining_bytes.min((count - 1) * REQUEST_BYTES)
                && let Ok(contents) = read_pack(self.0.store.as_ref(), path, bytes)
            {
                remaining_bytes -= bytes;
                self.0.held().insert(path.to_owned(), contents.into());
            }
        }
    }

    /// Takes the files of an increment out of the `vacated` packs, and holds them like new small files. A file stays in its
    /// pack if the storage is unavailable.
    ///
    /// # Errors
    /// `NOT_FOUND` or `CORRUPT` if a file is missing or damaged. No later checkpoint may then build on its base,
    /// and the files that it has written are deleted.
    pub fn relocate(&self, increment: &mut Increment, vacated: &VacatedPacks) -> Result<()> {
        for file in increment.runs.files_mut() {
            match vacated.read(self.0.store.as_ref(), file) {
                Ok(Some(bytes)) => {
                    self.0.held().insert(file.path.clone(), bytes);
                    file.pack = None;
                }
                Err(error) if matches!(error.code, Code::NotFound | Code::Corrupt) => {
                    // If this fails too, the files are cleaned up later with the snapshot.
                    let _swept_later = delete_files(self, &increment.written);
                    return Err(error);
                }
                Ok(None) | Err(_) => {}
            }
        }
        Ok(())
    }
}

impl SnapshotStore for Packing {
    fn describe(&self, file: &str) -> String {
        self.0.store.describe(file)
    }

    fn prepare(&self) -> Result<()> {
        self.0.changed_store().prepare()
    }

    fn create(&self, file: &str) -> Result<Box<dyn NewFile>> {
        if !file.starts_with(SHARED_PREFIX) {
            return self.0.changed_store().create(file);
        }
        Ok(Box::new(SmallFile { owner: Arc::clone(&self.0), path: file.to_owned(), bytes: Vec::new(), outgrown: None }))
    }

    fn publish(&self, file: &str, bytes: &[u8]) -> Result<Created> {
        self.0.store.publish(file, bytes)
    }

    fn flush(&self) -> Result<()> {
        if self.0.is_dirty.load(Relaxed) { self.0.store.flush() } else { Ok(()) }
    }

    fn prefetch(&self, file: &str, range: Range<u64>) {
        if !self.0.held().contains_key(file) {
            self.0.store.prefetch(file, range);
        }
    }

    fn open(&self, file: &str) -> Result<Box<dyn StoredFile>> {
        let held = self.0.held().get(file).cloned();
        match held {
            Some(bytes) => Ok(Box::new(HeldFile { path: file.to_owned(), bytes })),
            None => self.0.store.open(file),
        }
    }

    fn list(&self) -> Result<Vec<String>> {
        self.0.store.list()
    }

    fn delete(&self, file: &str) -> Result<()> {
        let was_held = self.0.held().remove(file).is_some();
        if was_held { Ok(()) } else { self.0.changed_store().delete(file) }
    }

    fn delete_directory(&self) -> Result<bool> {
        self.0.store.delete_directory()
    }
}

/// A new file that stays in memory until it exceeds [`PACKED_BYTES_MAX`].
struct SmallFile {
    owner: Arc<Inner>,
    path: String,
    bytes: Vec<u8>,
    outgrown: Option<Box<dyn NewFile>>,
}

impl Write for SmallFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.outgrown.is_none() && self.bytes.len() + bytes.len() > PACKED_BYTES_MAX {
            let file = self.owner.changed_store().create(&self.path).map_err(io::Error::other)?;
            self.outgrown.insert(file).write_all(&std::mem::take(&mut self.bytes))?;
        }
        match &mut self.outgrown {
            Some(file) => file.write(bytes),
            None => self.bytes.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.outgrown.as_mut().map_or(Ok(()), Write::flush)
    }
}

impl NewFile for SmallFile {
    fn finish(self: Box<Self>) -> Result<()> {
        let Self { owner, path, bytes, outgrown } = *self;
        if let Some(file) = outgrown {
            return file.finish();
        }
        owner.held().insert(path, bytes.into());
        Ok(())
    }
}

struct HeldFile {
    path: String,
    bytes: Arc<[u8]>,
}

impl StoredFile for HeldFile {
    fn len(&self) -> Result<u64> {
        Ok(self.bytes.len() as u64)
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>> {
        check_range(&self.path, self.bytes.len() as u64, offset, bytes)?;
        Ok(self.bytes[offset as usize..][..bytes].to_vec())
    }
}

/// The size of some packs, and of the files in them that a checkpoint needs.
#[derive(Clone, Debug, Default)]
pub struct PackUsage(BTreeMap<String, Usage>);

#[derive(Clone, Copy, Debug)]
struct Usage {
    bytes: u64,
    live: u64,
}

impl Usage {
    fn waste(self) -> u64 {
        self.bytes.saturating_sub(self.live).saturating_add(PACK_OVERHEAD_BYTES)
    }
}

impl PackUsage {
    /// Returns the usage of the packs that contain any of `files`.
    pub fn of<'a>(files: impl Iterator<Item = &'a StateFile>) -> Self {
        let mut usage = Self::default();
        for (file, pack) in files.filter_map(|file| Some((file, file.pack.as_ref()?))) {
            usage.add(&pack.path, Usage { bytes: pack.bytes, live: file.bytes });
        }
        usage
    }

    fn add(&mut self, path: &str, usage: Usage) {
        match self.0.get_mut(path) {
            Some(known) => known.live = known.live.saturating_add(usage.live),
            None => drop(self.0.insert(path.to_owned(), usage)),
        }
    }
}

/// The packs whose live files a checkpoint moves to its own pack, so that they can be deleted.
#[derive(Debug, Default)]
pub struct VacatedPacks(BTreeMap<String, VacatedPack>);

#[derive(Debug)]
struct VacatedPack {
    bytes: u64,
    contents: OnceLock<Result<Vec<u8>>>,
}

impl VacatedPacks {
    /// Selects the sparsest packs, until the others waste no more than their live files take. `subtasks` has the usage
    /// of each subtask that shares the packs.
    pub fn select<'a>(subtasks: impl Iterator<Item = &'a PackUsage>) -> Self {
        let mut all = PackUsage::default();
        subtasks.flat_map(|usage| &usage.0).for_each(|(path, usage)| all.add(path, *usage));
        let mut packs: Vec<(String, Usage)> = all.0.into_iter().collect();
        let sum = |part: fn(Usage) -> u64| packs.iter().fold(0_u64, |sum, (_, usage)| sum.saturating_add(part(*usage)));
        let mut excess = sum(Usage::waste).saturating_sub(sum(|usage| usage.live)).saturating_sub(WASTE_BYTES_MIN);
        let density = |usage: &Usage| usage.live as f64 / usage.waste() as f64;
        packs.sort_by(|(_, one), (_, other)| density(one).total_cmp(&density(other)));
        let mut selected = BTreeMap::new();
        let mut room = VACATED_BYTES_MAX;
        for (path, usage) in packs.into_iter().take(VACATED_PACKS_MAX) {
            if excess == 0 || usage.bytes > room {
                break;
            }
            excess = excess.saturating_sub(usage.waste());
            room -= usage.bytes;
            selected.insert(path, VacatedPack { bytes: usage.bytes, contents: OnceLock::new() });
        }
        Self(selected)
    }

    /// Returns the verified contents of a file, or `None` if it is not in one of these packs.
    fn read(&self, store: &dyn SnapshotStore, file: &StateFile) -> Result<Option<Arc<[u8]>>> {
        let Some((slice, pack)) = file.pack.as_ref().and_then(|slice| Some((slice, self.0.get(&slice.path)?))) else {
            return Ok(None);
        };
        let contents = pack.contents.get_or_init(|| read_pack(store, &slice.path, pack.bytes));
        let contents = contents.as_ref().map_err(Error::clone)?;
        let bytes = contents.get(slice.offset as usize..).and_then(|rest| rest.get(..file.bytes as usize));
        match bytes.filter(|bytes| crc32c::crc32c(bytes) == file.crc32c) {
            Some(bytes) => Ok(Some(bytes.into())),
            None => Err(corrupt(&store.describe(&slice.path), slice.offset)),
        }
    }
}

fn read_pack(store: &dyn SnapshotStore, path: &str, bytes: u64) -> Result<Vec<u8>> {
    store.prefetch(path, 0..bytes);
    store.open(path)?.read(0, bytes as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the packs that are vacated, given the size and the live bytes of each in KiB.
    fn vacated(packs: &[(u64, u64)]) -> Vec<String> {
        let usage = |(number, &(bytes, live)): (usize, &(u64, u64))| {
            (format!("{number:03}"), Usage { bytes: bytes << 10, live: live << 10 })
        };
        let usage = PackUsage(packs.iter().enumerate().map(usage).collect());
        VacatedPacks::select([&usage].into_iter()).0.into_keys().collect()
    }

    #[test]
    fn the_sparsest_packs_are_vacated_until_the_waste_is_no_larger_than_the_live_files() {
        assert_eq!(vacated(&[(1000, 1000), (1000, 10)]), [""; 0]);
        assert_eq!(vacated(&[(1000, 900), (1000, 200), (1000, 10)]), ["002"]);
        assert_eq!(vacated(&[(1000, 600), (1000, 20), (1000, 10)]), ["001", "002"]);
        assert_eq!(vacated(&[(60, 1)]), [""; 0], "little waste is tolerated");
    }

    #[test]
    fn tiny_packs_are_combined_and_one_checkpoint_reads_a_bounded_amount() {
        assert_eq!(vacated(&[(2, 2); 32]).len(), 0);
        assert_eq!(vacated(&[(2, 2); 40]).len(), 4);
        assert_eq!(vacated(&[(2, 2); 200]).len(), VACATED_PACKS_MAX);
        assert_eq!(vacated(&[(7 << 10, 1); 10]).len(), 4);
    }
}
