//! Spills a table entry by entry, for keys that are too large to load for each change.
//!
//! After its keys, such a table has the columns of [`crate::schema::view_fields`]: the number of a map, and the key and
//! the value of an entry. Its store is a log-structured merge tree. Changes collect in memory until the operator is
//! evicted, and become a sorted [run](super::run). Reads block, so only the threads that serve workers make them.
//! Incremental checkpoints contain only the changed entries.
//!
//! The key of a record is the key hash in big-endian order, followed by the [encoded row](super::rows) without its value.
//! The entries of a map are therefore adjacent, and records are in the order of snapshot files.

mod record;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arrow::array::RecordBatch;
use arrow::datatypes::{Field, SchemaRef};
use weir_types::snapshot::StateFile;
use weir_types::{Error, Result};

use super::disk::SpillDisk;
use super::frozen::{Destination, File, FrozenSpill, Granularity};
use super::rows::{Decoder, Table, put_wide};
use super::run::{SpillRun, Stamp};
use crate::format::file::{EXTENSION, check_wanted};
use crate::snapshot::runs::GONE;
use crate::tables::changes::Since;
use crate::tables::frozen::FrozenTable;
use crate::tables::memory::Memory;
use crate::tables::values::{Data, Values};
use crate::tables::varint::{Reader, put, put_signed};
pub(super) use record::HashProbe;
use record::{Record, new_run, visit};

/// The memory of a change, without its key and its value.
const CHANGE_BYTES: usize = 80;
/// The smallest number of runs that is merged.
const MERGED_RUNS_MIN: usize = 4;
/// The number of runs at which a flush waits for a merge.
const RUNS_MAX: usize = 32;
/// The number of records between checks for cancellation.
const ASKED_EVERY: usize = 4096;

/// A callback that receives the key and the value of an entry.
type ShowEntry<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<()>;
/// New values and tombstones by the key of their record.
type Changes = BTreeMap<Box<[u8]>, Option<Arc<[u8]>>>;

/// The entry stores of an operator, which outlive its instances.
#[derive(Clone, Debug)]
pub struct EntryStores {
    disk: Arc<SpillDisk>,
    stores: Vec<Arc<EntryStore>>,
}

impl EntryStores {
    /// Creates an instance without stores.
    pub fn new(disk: Arc<SpillDisk>) -> Self {
        Self { disk, stores: Vec::new() }
    }

    /// Returns the store with the name of `table`, and creates it with the columns of `table` if necessary.
    ///
    /// # Errors
    /// `UNSUPPORTED` for a column that state cannot hold.
    pub fn open(&mut self, table: &FrozenTable) -> Result<Arc<EntryStore>> {
        Ok(self.find_or_create(&table.name, Some(Table::of(table)?)))
    }

    /// Like [`EntryStores::open`], for entries that are in no snapshot. Their owners must come from [`Owner::of_hash`].
    pub fn open_transient(&mut self, name: &str) -> Arc<EntryStore> {
        self.find_or_create(name, None)
    }

    fn find_or_create(&mut self, name: &str, table: Option<Table>) -> Arc<EntryStore> {
        if let Some(store) = self.stores.iter().find(|store| store.name == name) {
            return Arc::clone(store);
        }
        let disk = Arc::clone(&self.disk);
        let name = name.to_owned();
        let store = Arc::new(EntryStore { disk, name, table, state: Mutex::default(), merging: Mutex::new(()) });
        self.stores.push(Arc::clone(&store));
        store
    }

    /// Returns whether there is no record, on disk or in memory.
    pub fn is_empty(&self) -> bool {
        self.stores.iter().all(|store| store.is_empty())
    }

    /// Returns the memory of the changes that [`EntryStores::flush`] writes.
    pub fn change_bytes(&self) -> usize {
        self.stores.iter().map(|store| store.change_bytes()).sum()
    }

    /// Returns the total size of the runs.
    pub fn disk_bytes(&self) -> u64 {
        self.stores.iter().map(|store| store.state().disk_bytes()).sum()
    }

    /// Returns the memory of the indexes.
    pub fn index_bytes(&self) -> usize {
        self.stores
            .iter()
            .map(|store| store.state().runs.iter().map(|run| run.sorted.memory_bytes()).sum::<usize>())
            .sum()
    }

    /// Returns the name and the schema of every table.
    pub fn schemas(&self) -> impl Iterator<Item = (String, SchemaRef)> {
        self.stores.iter().filter_map(|store| Some((store.name.clone(), Arc::clone(&store.table.as_ref()?.schema))))
    }

    /// Writes the changes to new runs, whose indexes may each use `index_bytes_max`. Nothing else may read or change the
    /// entries meanwhile. Blocks.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`. The changes are lost in that case.
    pub fn flush(&self, index_bytes_max: usize) -> Result<()> {
        self.stores.iter().try_for_each(|store| store.flush(index_bytes_max))
    }

    /// Returns whether [`EntryStores::merge`] has work.
    pub fn is_merge_due(&self) -> bool {
        self.stores.iter().any(|store| store.state().first_merged().is_some())
    }

    /// Merges the runs that are due, and stops if `wanted` returns false. The stores remain usable. Blocks.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`, `CANCELLED`.
    pub fn merge(&self, index_bytes_max: usize, wanted: &dyn Fn() -> bool) -> Result<()> {
        self.stores.iter().try_for_each(|store| store.merge(index_bytes_max, wanted))
    }

    /// Returns a test for the key hashes that have records in the current runs.
    pub(super) fn hash_probe(&self) -> HashProbe {
        HashProbe::new(self.stores.iter().flat_map(|store| store.state().runs.clone()))
    }

    /// Removes the entries of all keys with these hashes. Nothing else may use the entries meanwhile. Blocks.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`.
    pub fn remove_hashes(&self, hashes: &[u64], index_bytes_max: usize) -> Result<()> {
        if hashes.is_empty() {
            return Ok(());
        }
        // Reads do not recognise a hash as part of another owner, and a flush needs owners that do not overlap.
        self.flush(index_bytes_max)?;
        for store in &self.stores {
            hashes.iter().for_each(|hash| store.clear(Owner::of_hash(*hash)));
        }
        self.flush(index_bytes_max)
    }

    /// Performs the synchronous part of a snapshot. All changes must have been flushed.
    pub fn freeze(&self, since: Since, memory: &Memory) -> Vec<FrozenSpill> {
        self.stores.iter().filter_map(|store| Some(store.freeze(store.table.as_ref()?, since, memory))).collect()
    }

    /// Records that a checkpoint has been taken without the stores, so that no later one builds on it.
    pub fn forget_checkpoints(&self) {
        for store in &self.stores {
            let mut state = store.state();
            state.base = None;
            state.last = None;
        }
    }
}

/// The spilled entries of one table.
#[derive(Debug)]
pub struct EntryStore {
    disk: Arc<SpillDisk>,
    name: String,
    /// `None` if the entries are in no snapshot.
    table: Option<Table>,
    state: Mutex<State>,
    /// Held during a merge.
    merging: Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    changes: Changes,
    /// The owners whose records in the runs are obsolete.
    cleared: BTreeSet<Owner>,
    change_bytes: usize,
    /// The runs, oldest first.
    runs: Vec<SpillRun>,
    /// The stamp of the last flush, and the total size of all flushes.
    stamp: Stamp,
    flushed_bytes: u64,
    /// The base of the last checkpoint. `last` is that checkpoint itself.
    base: Option<Checkpointed>,
    last: Option<Checkpointed>,
}

/// The position up to which a checkpoint contains the flushed records.
#[derive(Clone, Copy, Debug)]
struct Checkpointed {
    stamp: Stamp,
    flushed_bytes: u64,
    /// The size of the records from which the checkpoint's files were written.
    bytes: u64,
}

/// The encoded key of the operator to which some maps belong.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner(Vec<u8>);

impl Owner {
    /// Returns the owner that stands for all keys with a hash.
    pub fn of_hash(hash: u64) -> Self {
        Self(hash.to_be_bytes().to_vec())
    }

    /// Returns the start of the keys of a map's records.
    fn map_prefix(&self, map: u32) -> Vec<u8> {
        let mut prefix = self.0.clone();
        put_signed(&mut prefix, map.into());
        prefix
    }

    fn record_key(&self, map: u32, key: &[u8]) -> Vec<u8> {
        let mut record_key = self.map_prefix(map);
        put(&mut record_key, key.len() as u64);
        record_key.extend_from_slice(key);
        record_key
    }
}

impl EntryStore {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether there is no record, on disk or in memory.
    pub fn is_empty(&self) -> bool {
        let state = self.state();
        state.runs.is_empty() && state.changes.is_empty()
    }

    /// Returns the memory of the changes since the last flush.
    pub fn change_bytes(&self) -> usize {
        self.state().change_bytes
    }

    /// Encodes one row of the key columns, whose hash is `hash`.
    pub fn owner(&self, hash: u64, keys: &[Values], row: usize) -> Owner {
        let mut owner = hash.to_be_bytes().to_vec();
        let nulls = owner.len();
        owner.resize(
            nulls + self.table.as_ref().map_or(keys.len(), |table| table.schema.fields().len() - 1).div_ceil(8),
            0,
        );
        for (column, values) in keys.iter().enumerate() {
            match &values.data {
                _ if values.is_null(row) => owner[nulls + column / 8] |= 1 << (column % 8),
                Data::Words(words) => put_signed(&mut owner, words[row]),
                Data::Floats(floats) => put_signed(&mut owner, floats[row].to_bits().cast_signed()),
                Data::Wides(wides) => put_wide(&mut owner, wides[row]),
                Data::Bytes(bytes) => {
                    put(&mut owner, bytes.value(row).len() as u64);
                    owner.extend_from_slice(bytes.value(row));
                }
            }
        }
        Owner(owner)
    }

    /// Sets the value of an entry, or removes the entry.
    pub fn put(&self, owner: &Owner, map: u32, key: &[u8], value: Option<Arc<[u8]>>) {
        let key = owner.record_key(map, key);
        let key_bytes = key.len();
        let mut state = self.state();
        state.change_bytes += change_bytes(key_bytes, value.as_deref());
        if let Some(replaced) = state.changes.insert(key.into(), value) {
            state.change_bytes -= change_bytes(key_bytes, replaced.as_deref());
        }
    }

    /// Removes all entries of an owner.
    pub fn clear(&self, owner: Owner) {
        let mut state = self.state();
        let changed: Vec<Box<[u8]>> = with_prefix(&state.changes, &owner.0).map(|(key, _)| key.into()).collect();
        for key in changed {
            let removed = state.changes.remove(&key).flatten();
            state.change_bytes -= change_bytes(key.len(), removed.as_deref());
        }
        let bytes = change_bytes(owner.0.len(), None);
        if !state.runs.is_empty() && state.cleared.insert(owner) {
            state.change_bytes += bytes;
        }
    }

    /// Calls `show` with the entry that has `key` if it exists or, without a key, with all entries of a map. Blocks.
    ///
    /// # Errors
    /// `IO`, and the error of `show`.
    pub fn read(&self, owner: &Owner, map: u32, key: Option<&[u8]>, show: ShowEntry<'_>) -> Result<()> {
        let map_prefix = owner.map_prefix(map);
        let prefix = key.map_or_else(|| map_prefix.clone(), |key| owner.record_key(map, key));
        let state = self.state();
        let changes: Changes =
            with_prefix(&state.changes, &prefix).map(|(key, value)| (key.into(), value.clone())).collect();
        let is_known = state.cleared.contains(owner) || (key.is_some() && !changes.is_empty());
        let runs = if is_known { Vec::new() } else { state.runs.clone() };
        drop(state);
        let mut show_live = |record_key: &[u8], value: Option<&[u8]>| -> Result<()> {
            let key = Reader(&record_key[map_prefix.len()..]).counted().ok_or_else(unreadable)?;
            value.map_or(Ok(()), |value| show(key, value))
        };
        changes.iter().try_for_each(|(key, value)| show_live(key, value.as_deref()))?;
        visit(&runs, &prefix, |record| {
            if changes.contains_key(record.key) { Ok(()) } else { show_live(record.key, record.value) }
        })
    }

    fn flush(&self, index_bytes_max: usize) -> Result<()> {
        let mut state = self.state();
        if std::mem::take(&mut state.change_bytes) == 0 {
            return Ok(());
        }
        state.stamp.0 += 1;
        let stamp = state.stamp;
        let changes = std::mem::take(&mut state.changes);
        let cleared = std::mem::take(&mut state.cleared);
        let runs = state.runs.clone();
        drop(state);

        // The tombstones have a run of their own, because a cleared owner may have new entries.
        let mut tombstones = new_run(&self.disk, index_bytes_max)?;
        for Owner(prefix) in &cleared {
            visit(&runs, prefix, |record| match record.value {
                Some(_) => Record { key: record.key, stamp, value: None }.write(&mut tombstones),
                None => Ok(()),
            })?;
        }
        let mut writer = new_run(&self.disk, index_bytes_max)?;
        for (key, value) in changes {
            Record { key: &key, stamp, value: value.as_deref() }.write(&mut writer)?;
        }
        let written = [tombstones.finish(0, 0)?, writer.finish(0, 0)?];
        let mut state = self.state();
        for run in written.into_iter().flatten() {
            state.flushed_bytes += run.size_bytes();
            state.runs.push(run);
        }
        let is_merge_behind = state.runs.len() >= RUNS_MAX;
        drop(state);
        if is_merge_behind { self.merge(index_bytes_max, &|| true) } else { Ok(()) }
    }

    fn merge(&self, index_bytes_max: usize, wanted: &dyn Fn() -> bool) -> Result<()> {
        let _merging = self.merging.lock().unwrap_or_else(PoisonError::into_inner);
        let state = self.state();
        let Some(first) = state.first_merged() else { return Ok(()) };
        let files = files_of(&state.runs[first..]);
        // A later checkpoint may need a tombstone even if no run has the entry.
        let checkpointed_until = state.base.or(state.last).map_or(state.stamp, |checkpointed| checkpointed.stamp);
        drop(state);
        let mut writer = new_run(&self.disk, index_bytes_max)?;
        visit_files(&files, wanted, |record| {
            let is_needless = first == 0 && record.value.is_none() && record.stamp <= checkpointed_until;
            if is_needless { Ok(()) } else { record.write(&mut writer) }
        })?;
        let merged = writer.finish(0, 0)?;
        // `files` keeps the old files open, so that the file system does not free them under the lock.
        drop(self.state().runs.splice(first..first + files.len(), merged));
        Ok(())
    }

    fn freeze(&self, table: &Table, since: Since, memory: &Memory) -> FrozenSpill {
        let mut state = self.state();
        let disk_bytes = state.disk_bytes();
        let State { stamp, flushed_bytes, .. } = *state;
        let built_on = |base: Checkpointed| base.bytes + (flushed_bytes - base.flushed_bytes);
        let base = match since {
            Since::Start => None,
            Since::LastFreeze => state.last,
            Since::SameAsLast => state.base,
        };
        // This is the rule of `crate::runs`.
        let base = base.filter(|base| built_on(*base) < 2 * disk_bytes);
        state.base = base;
        state.last = Some(Checkpointed { stamp, flushed_bytes, bytes: base.map_or(disk_bytes, built_on) });
        FrozenSpill {
            runs: files_of(&state.runs),
            tables: vec![table.clone()],
            items: Vec::new(),
            granularity: Granularity::Entry,
            base: base.map(|base| base.stamp),
            memory: Arc::clone(memory),
        }
    }
}

impl State {
    fn disk_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.size_bytes()).sum()
    }

    /// Returns the index from which the runs are due for a merge: the oldest run that is no larger than all newer ones.
    /// A record is therefore rewritten a logarithmic number of times, and the number of runs is logarithmic.
    fn first_merged(&self) -> Option<usize> {
        let mut newer_bytes = self.disk_bytes();
        let first = self.runs.iter().position(|run| {
            newer_bytes -= run.size_bytes();
            run.size_bytes() <= newer_bytes
        })?;
        (self.runs.len() - first >= MERGED_RUNS_MIN).then_some(first)
    }
}

fn change_bytes(key_bytes: usize, value: Option<&[u8]>) -> usize {
    CHANGE_BYTES + key_bytes + value.map_or(0, <[u8]>::len)
}

fn with_prefix<'a>(changes: &'a Changes, prefix: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a Option<Arc<[u8]>>)> {
    let later = changes.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
    later.map(|(key, value)| (&**key, value)).take_while(move |(key, _)| key.starts_with(prefix))
}

fn files_of(runs: &[SpillRun]) -> Vec<SpillRun> {
    runs.iter().map(SpillRun::for_scan).collect()
}

/// Calls `show` with the newest record of every key in `files`, until `wanted` returns false.
fn visit_files(
    files: &[SpillRun],
    wanted: &dyn Fn() -> bool,
    mut show: impl FnMut(Record<'_>) -> Result<()>,
) -> Result<()> {
    let mut seen = 0_usize;
    visit(files, &[], |record| {
        if seen.is_multiple_of(ASKED_EVERY) {
            check_wanted(wanted)?;
        }
        seen += 1;
        show(record)
    })
}

/// Writes the records of `files` that are newer than `base` to a snapshot, and their tombstones if `has_tombstones`.
pub(super) fn write_entries(
    table: &Table,
    files: &[SpillRun],
    (base, has_tombstones): (Option<Stamp>, bool),
    to: &mut Destination<'_>,
) -> Result<()> {
    let fields: Vec<Field> = table.schema.fields().iter().map(|field| Field::clone(field)).collect();
    let identity = fields.len() - 1;
    let store = to.store;
    let prefix = to.prefix;
    let file = |kind: &str, fields: Vec<Field>| {
        let path = format!("{prefix}{kind}-{}{EXTENSION}", table.name);
        File { store, path, table: table.name.clone(), fields, writer: None }
    };
    let mut gone = file(GONE, fields[..identity].to_vec());
    let mut rows = file("", fields);
    let mut write_gone = |_: usize, batch: RecordBatch| gone.write(&batch.columns()[..identity]);
    let mut write_rows = |_: usize, batch: RecordBatch| rows.write(batch.columns());
    let mut gone_decoder = Decoder::new(std::slice::from_ref(table));
    let mut row_decoder = Decoder::new(std::slice::from_ref(table));
    let mut encoded = Vec::new();
    visit_files(files, to.wanted, |record| {
        if base.is_some_and(|base| record.stamp <= base) || (record.value.is_none() && !has_tombstones) {
            return Ok(());
        }
        let (hash, row) = record.key.split_first_chunk::<8>().ok_or_else(unreadable)?;
        let value = record.value.unwrap_or_default();
        encoded.clear();
        // One row of the first table.
        encoded.extend_from_slice(&[0, 1]);
        encoded.extend_from_slice(row);
        put(&mut encoded, value.len() as u64);
        encoded.extend_from_slice(value);
        match record.value {
            Some(_) => row_decoder.add(u64::from_be_bytes(*hash), &encoded, &mut write_rows),
            None => gone_decoder.add(u64::from_be_bytes(*hash), &encoded, &mut write_gone),
        }
    })?;
    gone_decoder.finish(&mut write_gone)?;
    row_decoder.finish(&mut write_rows)?;
    for (file, deletes) in [(gone, true), (rows, false)] {
        if let Some(writer) = file.writer {
            to.written.push(StateFile { deletes, ..writer.finish()? });
        }
    }
    Ok(())
}

fn unreadable() -> Error {
    Error::internal("a spilled entry does not match its table")
}

#[cfg(test)]
pub(super) mod tests;
