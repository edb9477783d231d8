//! An ordered map of bytes on the spill disk, for data that no snapshot includes, such as the table of a lookup join.
//!
//! Each write adds a run, and the newest entry of a key prevails. An empty value deletes its key. Every key starts with a hash of
//! eight bytes, by which entries are looked up.
//!
//! Invariant: a clone shares the runs, and later writes to either map do not affect the other.

use std::sync::Arc;

use weir_sorted_runs::{Entry, KeyHash, shrink};
use weir_types::control::SpillProgress;
use weir_types::{Code, Error, Result};

use super::disk::SpillDisk;
use super::run::{Expected, SpillRun, SpillRunWriter, Stamp, merge_from, spill_error};

/// A run is merged with all newer runs when they are this many times as large. The oldest run is merged as soon as they equal
/// it, because only that merge removes deleted keys.
const MERGE_RATIO: u64 = 3;

/// A map whose entries are in sorted runs. All methods that return a `Result` block.
#[derive(Clone, Debug)]
pub struct SpilledMap {
    disk: Arc<SpillDisk>,
    memory_bytes_max: usize,
    /// The runs from the oldest to the newest.
    runs: Vec<SpillRun>,
}

impl SpilledMap {
    /// Creates an empty map whose indexes and filters take at most `memory_bytes_max`.
    pub fn new(disk: &Arc<SpillDisk>, memory_bytes_max: usize) -> Self {
        Self { disk: Arc::clone(disk), memory_bytes_max, runs: Vec::new() }
    }

    /// Applies changes, of which the last one of each key prevails. A merge that this causes ends if `is_wanted` returns false.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`, `CANCELLED`.
    pub fn write(&mut self, mut changes: MapEntries, is_wanted: &dyn Fn() -> bool) -> Result<()> {
        if changes.places.is_empty() {
            return Ok(());
        }
        changes.sort();
        let mut writer = self.writer(changes.places.len(), self.runs.len())?;
        changes.last_places().try_for_each(|place| writer.push(changes.entry(place)))?;
        drop(changes);
        self.runs.extend(writer.finish()?);
        let mut newer_bytes = self.disk_bytes();
        let first = self.runs.iter().enumerate().position(|(position, run)| {
            newer_bytes -= run.size_bytes();
            newer_bytes >= run.size_bytes() * if position == 0 { 1 } else { MERGE_RATIO }
        });
        self.merge(first.unwrap_or(self.runs.len()), is_wanted)
    }

    /// Merges all runs, so that a lookup needs one read.
    ///
    /// # Errors
    /// Same as [`SpilledMap::write`].
    pub fn compact(&mut self, is_wanted: &dyn Fn() -> bool) -> Result<()> {
        self.merge(0, is_wanted)
    }

    /// Merges the runs from the position `first`, and enforces the memory limit.
    fn merge(&mut self, first: usize, is_wanted: &dyn Fn() -> bool) -> Result<()> {
        if let inputs @ [_, _, ..] = &self.runs[first..] {
            let mut writer = self.writer(inputs.iter().map(SpillRun::keys).sum(), first)?;
            let mut merge = merge_from(inputs.iter(), &[])?;
            while let Some((_, entry)) = merge.entry() {
                if !is_wanted() {
                    return Err(Error::new(Code::Cancelled, "the spilled rows are no longer needed"));
                }
                writer.push(entry)?;
                merge.step_key().map_err(spill_error)?;
            }
            self.runs.splice(first.., writer.finish()?);
        }
        shrink(self.runs.iter_mut().map(|run| &mut run.sorted), self.memory_bytes_max);
        Ok(())
    }

    /// Begins the run at `position`, with at most `keys` hashes.
    fn writer(&self, keys: usize, position: usize) -> Result<MapWriter> {
        let run = SpillRunWriter::new(&self.disk, size_of::<u64>(), Expected { keys, memory: self.memory_bytes_max })?;
        Ok(MapWriter { run, is_oldest: position == 0, last_hash: None })
    }

    /// Returns the entries whose keys start with one of `hashes`, in the order of their keys. Returns `None` if that requires
    /// more than `bytes_max` of memory. Adds its reads to `progress`.
    ///
    /// # Errors
    /// `IO`.
    pub fn find(
        &self,
        mut hashes: Vec<u64>,
        bytes_max: usize,
        progress: &mut SpillProgress,
    ) -> Result<Option<MapEntries>> {
        hashes.sort_unstable();
        hashes.dedup();
        hashes.retain(|hash| self.runs.iter().any(|run| run.sorted.may_contain(KeyHash(*hash))));
        let mut found = MapEntries::default();
        for run in &self.runs {
            let admitted = hashes.iter().filter(|hash| run.sorted.may_contain(KeyHash(**hash)));
            progress.read_bytes += run.find(&Vec::from_iter(admitted.map(|hash| hash.to_be_bytes())), |entry| {
                found.push(entry.key, entry.value);
                Some(found.size_bytes() <= bytes_max)
            })?;
            if found.size_bytes() > bytes_max {
                return Ok(None);
            }
        }
        progress.misses += hashes.len() as u64;
        found.sort();
        found.places = found.last_places().filter(|place| place.value_start < place.end).copied().collect();
        Ok(Some(found))
    }

    /// Returns about `bytes_max` of the entries that have the hash of `from` and are not less than it, and the next such key if
    /// there is one. Adds its reads to `progress`.
    ///
    /// # Errors
    /// `IO`.
    pub fn scan(
        &self,
        from: &[u8],
        bytes_max: usize,
        progress: &mut SpillProgress,
    ) -> Result<(MapEntries, Option<Vec<u8>>)> {
        let hash = hash_of(from);
        let mut merge = merge_from(self.runs.iter().filter(|run| run.sorted.may_contain(KeyHash(hash))), from)?;
        let mut found = MapEntries::default();
        progress.misses += 1;
        while let Some((_, Entry { key, value })) = merge.entry().filter(|(_, entry)| hash_of(entry.key) == hash) {
            if found.size_bytes() > bytes_max {
                return Ok((found, Some(key.to_vec())));
            }
            if !value.is_empty() {
                found.push(key, value);
            }
            progress.read_bytes += (key.len() + value.len()) as u64;
            merge.step_key().map_err(spill_error)?;
        }
        Ok((found, None))
    }

    /// Returns the size of the files.
    pub fn disk_bytes(&self) -> u64 {
        self.runs.iter().map(SpillRun::size_bytes).sum()
    }

    /// Returns the memory of the indexes and filters.
    pub fn memory_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.sorted.memory_bytes() as u64).sum()
    }
}

fn hash_of(key: &[u8]) -> u64 {
    key.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// The writer of one run of a map.
struct MapWriter {
    run: SpillRunWriter,
    /// Whether there is no older run, in which a deleted key could still have an entry.
    is_oldest: bool,
    last_hash: Option<u64>,
}

impl MapWriter {
    fn push(&mut self, Entry { key, value }: Entry<'_>) -> Result<()> {
        if value.is_empty() && self.is_oldest {
            return Ok(());
        }
        let hash = hash_of(key);
        if self.last_hash.replace(hash) != Some(hash) {
            self.run.add_to_filter(KeyHash(hash));
        }
        self.run.push(Stamp::default(), |into| into.extend_from_slice(key), |into| into.extend_from_slice(value))
    }

    fn finish(self) -> Result<Option<SpillRun>> {
        self.run.finish(0, 0)
    }
}

/// Entries in memory, which are the changes of a [`SpilledMap`] or the result of a read.
#[derive(Debug, Default)]
pub struct MapEntries {
    bytes: Vec<u8>,
    places: Vec<Place>,
}

/// The position of an entry in [`MapEntries::bytes`].
#[derive(Clone, Copy, Debug)]
struct Place {
    /// The beginning of the key, which decides most comparisons.
    hash: u64,
    start: usize,
    value_start: usize,
    end: usize,
}

impl MapEntries {
    /// Appends an entry.
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.places.push(Place { hash: hash_of(key), start, value_start: start + key.len(), end: self.bytes.len() });
    }

    /// Returns the keys with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.places.iter().map(|place| self.entry(place)).map(|Entry { key, value }| (key, value))
    }

    /// Returns the hash of each key.
    pub fn hashes(&self) -> Vec<u64> {
        self.places.iter().map(|place| place.hash).collect()
    }

    /// Returns the size of the entries in memory.
    pub fn size_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&self.places[..])
    }

    /// Sorts the entries by key. Those of one key stay in the order in which they were appended.
    pub fn sort(&mut self) {
        let Self { bytes, places } = self;
        let rest = |place: &Place| (&bytes[place.start..place.value_start], place.start);
        places.sort_unstable_by(|one, other| one.hash.cmp(&other.hash).then_with(|| rest(one).cmp(&rest(other))));
    }

    fn entry(&self, place: &Place) -> Entry<'_> {
        Entry { key: &self.bytes[place.start..place.value_start], value: &self.bytes[place.value_start..place.end] }
    }

    /// Returns the place of each key's last entry. The entries must be sorted.
    fn last_places(&self) -> impl Iterator<Item = &Place> {
        let keys = self.places.chunk_by(|one, other| self.entry(one).key == self.entry(other).key);
        keys.filter_map(<[Place]>::last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(hashes: std::ops::Range<u64>, value: &[u8]) -> MapEntries {
        let mut changes = MapEntries::default();
        hashes.for_each(|hash| changes.push(&hash.to_be_bytes(), value));
        changes
    }

    #[test]
    fn replaced_entries_are_removed_unless_a_clone_still_has_them() {
        let directory = tempfile::tempdir().unwrap();
        let disk = SpillDisk::new(directory.path(), u64::MAX);
        let mut map = SpilledMap::new(&disk, 1024);
        map.write(changes(0..1000, &[0; 100]), &|| true).unwrap();
        let first = map.clone();
        for step in 0..300 {
            map.write(changes(step % 100 * 10..step % 100 * 10 + 10, &[1; 100]), &|| true).unwrap();
            assert!(map.disk_bytes() <= 2 * first.disk_bytes() && map.runs.len() < 16 && map.memory_bytes() <= 1024);
        }
        let value = |map: &SpilledMap| {
            let found = map.find(vec![5], usize::MAX, &mut SpillProgress::default()).unwrap().unwrap();
            Vec::from_iter(found.iter().map(|(_, value)| value[0]))
        };
        assert_eq!([value(&first), value(&map)], [[0], [1]]);
        drop(first);
        map.write(changes(0..1000, &[]), &|| true).unwrap();
        assert!(value(&map).is_empty());
        assert_eq!(map.compact(&|| false).unwrap_err().code, Code::Cancelled);
        map.compact(&|| true).unwrap();
        assert_eq!(disk.used(), 0);
    }

    #[test]
    fn every_read_of_a_damaged_file_fails() {
        let directory = tempfile::tempdir().unwrap();
        let mut map = SpilledMap::new(&SpillDisk::new(directory.path(), u64::MAX), 1024);
        map.write(changes(0..10, b"value"), &|| true).unwrap();
        map.runs[0].file.flip(20);
        let progress = &mut SpillProgress::default();
        for error in [
            map.find(vec![5], usize::MAX, progress).unwrap_err(),
            map.scan(&5_u64.to_be_bytes(), usize::MAX, progress).unwrap_err(),
            map.write(changes(0..20, b"value"), &|| true).unwrap_err(),
        ] {
            assert_eq!(error.code, Code::Io);
            assert!(error.message.ends_with("differs from the data that was written"), "{error}");
        }
    }
}
