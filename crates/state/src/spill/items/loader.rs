//! Loads the rows of an *ordered* table at the moment when the operator needs them.
//!
//! The operator gives each evicted row a *position*, and the rows of a key are stored in the order of these positions. If changes
//! refer to rows by their lookup columns, each row also has a copy in the item of those columns. Either access then reads one place
//! in each run.
//!
//! The operator knows which ranges of positions are still on disk. The loader remembers only the items that it has looked up, because
//! their rows are missing from these ranges.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arrow::array::RecordBatch;
use hashbrown::{HashMap, HashSet};
use weir_sorted_runs::{Cursor, Direction, Merge};
use weir_types::Result;

use super::Item;
use super::records::Records;
use super::run::{Address, Change, Record, find_records};
use crate::spill::rows::{Decoder, Table};
use crate::spill::run::{SpillRun, Stamp, malformed, spill_error};

/// The name of the table through which an operator receives the keys that have ordered rows on disk. Its columns are those that
/// identify a row, followed by the operator's [description](super::EagerRows::bounds) of the key.
pub const OUTLINED_KEYS: &str = "outlined keys";

/// The size of a read follows the size of the range, because each run has only a part of it and further bytes are wasted.
const READ_AHEAD_BYTES_PER_ROW: usize = 16;
const READ_AHEAD_BYTES_MIN: usize = 2 << 10;
const READ_AHEAD_BYTES_MAX: usize = 128 << 10;

/// A function that appends the position of the row in a slot.
type WritePosition = Box<dyn Fn(u32, &mut Vec<u8>) + Send>;

/// The order of the rows of an eviction.
pub struct RowOrder {
    /// Provides the positions. They have at least eight bytes, start with a zero bit, and none is a prefix of another.
    pub write_position: WritePosition,
    /// Whether rows must also be found by their lookup columns.
    pub has_lookups: bool,
}

impl fmt::Debug for RowOrder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("RowOrder").field("has_lookups", &self.has_lookups).finish_non_exhaustive()
    }
}

/// The work that a [`RowLoader`] has done since its creation.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoadCounts {
    /// The number of ranges and items that were read.
    pub reads: u64,
    /// The number of bytes that were read from disk.
    pub read_bytes: u64,
    /// The size on disk of the loaded rows.
    pub row_bytes: u64,
}

/// A handle to the spilled rows of an ordered table. The operator and the table's store never use it at the same time.
#[derive(Clone, Debug, Default)]
pub struct RowLoader(Arc<Mutex<LoaderState>>);

#[derive(Debug, Default)]
struct LoaderState {
    table: Option<Table>,
    /// The runs, oldest first.
    runs: Vec<SpillRun>,
    /// For each partial key, the stamp before which its records are obsolete.
    valid_from: HashMap<u64, Stamp>,
    looked_up: HashSet<Address>,
    /// The rows that the operator has received. The next eviction writes only the differences from them.
    loaded: Records,
    counts: LoadCounts,
}

impl RowLoader {
    fn state(&self) -> MutexGuard<'_, LoaderState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `is_wanted` with each position of a key from `first` through those that start with `last`, and loads the rows for which
    /// it returns true. Rows that [`RowLoader::look_up`] has offered are omitted. The caller expects about `rows` rows. Blocks.
    ///
    /// # Errors
    /// `IO`.
    pub fn scan(
        &self,
        hash: u64,
        [first, last]: [&[u8]; 2],
        rows: usize,
        mut is_wanted: impl FnMut(&[u8]) -> bool,
    ) -> Result<Vec<RecordBatch>> {
        let mut state = self.state();
        let valid_from = *state.valid_from.get(&hash).ok_or_else(malformed)?;
        let filter_hash = Address { hash, item: Item::EAGER }.filter_hash();
        let runs = state.runs.iter().filter(|run| run.newest >= valid_from && run.sorted.may_contain(filter_hash));
        let ahead_bytes =
            rows.saturating_mul(READ_AHEAD_BYTES_PER_ROW).clamp(READ_AHEAD_BYTES_MIN, READ_AHEAD_BYTES_MAX);
        let cursors = runs.rev().map(|run| Cursor::with_read_ahead(Arc::clone(&run.sorted), ahead_bytes));
        let mut merge = Merge::of_cursors(cursors.collect(), Direction::Forward);
        merge.seek(&[&hash.to_be_bytes(), first].concat()).map_err(spill_error)?;
        let already_loaded = state.loaded.len();
        let mut position = Vec::new();
        while let Some((_, entry)) = merge.entry() {
            let record = Record::decode(entry).ok_or_else(malformed)?;
            record.write_position(&mut position);
            if record.address.hash != hash || (position.as_slice() > last && !position.starts_with(last)) {
                break;
            }
            let is_row = matches!(record.change, Change::Row(_)) && record.stamp >= valid_from;
            let was_offered = record.twin().is_some_and(|copy| state.looked_up.contains(&copy.address));
            if is_row && !was_offered && is_wanted(&position) {
                state.loaded.push(record);
            }
            merge.step_key().map_err(spill_error)?;
        }
        state.counts.reads += 1;
        state.counts.read_bytes += merge.read_bytes();
        state.decode_from(already_loaded)
    }

    /// Offers the rows of these items to `is_wanted`, by key hash and position, and loads those for which it returns true. The rows of
    /// an item are offered only once between two evictions. Blocks.
    ///
    /// # Errors
    /// `IO`.
    pub fn look_up(
        &self,
        items: impl IntoIterator<Item = (u64, Item)>,
        mut is_wanted: impl FnMut(u64, &[u8]) -> bool,
    ) -> Result<Vec<RecordBatch>> {
        let state = &mut *self.state();
        let addresses = items.into_iter().map(|(hash, item)| Address { hash, item: item.of_copies() });
        let mut addresses: Vec<Address> = addresses.filter(|address| !state.looked_up.contains(address)).collect();
        addresses.sort_unstable();
        addresses.dedup();
        let mut found = Records::default();
        for run in state.runs.iter().rev() {
            let probable = addresses.iter().copied().filter(|address| run.sorted.may_contain(address.filter_hash()));
            state.counts.read_bytes += find_records(run, probable, &mut |record| {
                found.push(record);
                true
            })?;
        }
        found.keep_first_versions();
        let already_loaded = state.loaded.len();
        let mut position = Vec::new();
        for copy in found.iter() {
            state.counts.reads += u64::from(state.looked_up.insert(copy.address));
            let hash = copy.address.hash;
            let is_valid = state.valid_from.get(&hash).is_some_and(|valid_from| copy.stamp >= *valid_from);
            let Some(row) = copy.twin().filter(|row| is_valid && matches!(row.change, Change::Row(_))) else {
                continue;
            };
            row.write_position(&mut position);
            if is_wanted(hash, &position) {
                state.loaded.push(row);
            }
        }
        state.decode_from(already_loaded)
    }

    /// Declares that the operator has removed a partial key without loading its rows.
    pub fn discard_key(&self, hash: u64) {
        self.state().valid_from.remove(&hash);
    }

    /// Returns whether a key is partial and has not been discarded.
    pub(super) fn has_key(&self, hash: u64) -> bool {
        self.state().valid_from.contains_key(&hash)
    }

    /// Returns the work that has been done so far.
    pub fn counts(&self) -> LoadCounts {
        self.state().counts
    }

    /// Replaces the runs from which rows are loaded.
    pub(super) fn set_runs(&self, table: &Table, runs: &[SpillRun]) {
        let mut state = self.state();
        state.table.get_or_insert_with(|| table.clone());
        state.runs = runs.to_vec();
    }

    pub(super) fn add_key(&self, hash: u64, valid_from: Stamp) {
        self.state().valid_from.insert(hash, valid_from);
    }

    /// Forgets the runs and the partial keys, and returns the rows that have been loaded.
    pub(super) fn reset(&self) -> Records {
        let mut state = self.state();
        let counts = state.counts;
        std::mem::replace(&mut *state, LoaderState { counts, ..LoaderState::default() }).loaded
    }

    /// Returns the memory that an eviction frees.
    pub(super) fn resident_bytes(&self) -> usize {
        let state = self.state();
        state.valid_from.allocation_size() + state.looked_up.allocation_size() + state.loaded.memory()
    }
}

impl LoaderState {
    /// Decodes the loaded rows from the index `first` on.
    fn decode_from(&mut self, first: usize) -> Result<Vec<RecordBatch>> {
        let mut batches = Vec::new();
        let Some(table) = self.table.as_ref().filter(|_| first < self.loaded.len()) else { return Ok(batches) };
        let mut decoder = Decoder::new(std::slice::from_ref(table));
        let mut receive = |_, batch| {
            batches.push(batch);
            Ok(())
        };
        for record in (first..).map_while(|index| self.loaded.get(index)) {
            self.counts.row_bytes += record.bytes();
            decoder.add_record(0, record, &mut receive)?;
        }
        decoder.finish(&mut receive)?;
        Ok(batches)
    }
}
