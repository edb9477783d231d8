//! Loads the rows of a *paged* table at the moment when the operator needs them.
//!
//! The operator looks rows up by their lookup columns. If the table is *ordered*, the operator also gives each evicted row a *position*,
//! and can scan the rows of a key in the order of these positions. A row that both accesses need has a copy in the item of its lookup
//! columns, so either one reads one place in each run.
//!
//! The operator knows which ranges of positions are still on disk. The loader remembers only the items that it has looked up, because
//! their rows are missing from these ranges.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arrow::array::RecordBatch;
use hashbrown::HashMap;
use weir_sorted_runs::{Cursor, Direction, Merge};
use weir_types::Result;

use super::received::ReceivedItems;
use super::records::Records;
use super::run::{Address, Change, Record};
use super::{Item, ItemTable};
use crate::spill::rows::{Decoder, Table};
use crate::spill::run::{SpillRun, Stamp, malformed, spill_error};

/// Precedes the name of a paged table in that of the table through which an operator receives its partial keys. The columns of the latter
/// are those that identify a row, followed by the operator's [description](super::EagerRows::bounds) of the key.
pub const OUTLINED_KEYS: &str = "outlined keys of ";

/// The size of a read follows the size of the range, because each run has only a part of it and further bytes are wasted.
const READ_AHEAD_BYTES_PER_ROW: usize = 16;
const READ_AHEAD_BYTES_MIN: usize = 2 << 10;
const READ_AHEAD_BYTES_MAX: usize = 128 << 10;

/// A function that appends the position of the row in a slot.
pub type WritePosition = Box<dyn Fn(u32, &mut Vec<u8>) + Send>;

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

impl LoadCounts {
    /// Returns the sum of two counts.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            reads: self.reads + other.reads,
            read_bytes: self.read_bytes + other.read_bytes,
            row_bytes: self.row_bytes + other.row_bytes,
        }
    }
}

/// The operator's decision about a row that a scan has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visit {
    /// The row is loaded.
    Load,
    /// The row stays on disk.
    Skip,
    /// The row stays on disk, and the scan ends.
    Stop,
}

/// A handle to the spilled rows of a paged table. The operator and the table's store never use it at the same time.
#[derive(Clone, Debug)]
pub struct RowLoader(Arc<Mutex<LoaderState>>);

#[derive(Debug, Default)]
struct LoaderState {
    spec: ItemTable,
    table: Option<Table>,
    /// The runs, oldest first.
    runs: Vec<SpillRun>,
    /// For each partial key, the stamp before which its records are obsolete.
    valid_from: HashMap<u64, Stamp>,
    offered: ReceivedItems,
    /// The rows that have been loaded. The next eviction writes only the differences from them.
    loaded: Records,
    /// The number of these rows that the operator has taken.
    taken: usize,
    expired_until_ms: Option<i64>,
    counts: LoadCounts,
}

impl RowLoader {
    /// Creates the loader of a table without spilled rows.
    pub fn new(spec: ItemTable) -> Self {
        Self(Arc::new(Mutex::new(LoaderState { spec, ..LoaderState::default() })))
    }

    fn state(&self) -> MutexGuard<'_, LoaderState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the description of the table.
    pub fn spec(&self) -> ItemTable {
        self.state().spec.clone()
    }

    /// Calls `visit` with the positions of a key from `first` through those that start with `last`, or in the reverse order. Rows that
    /// [`RowLoader::look_up`] has offered are omitted. The caller expects about `rows` rows. A table that is not ordered can only be
    /// scanned as a whole, with empty limits. Blocks.
    ///
    /// # Errors
    /// `IO`.
    pub fn scan(
        &self,
        hash: u64,
        [first, last]: [&[u8]; 2],
        direction: Direction,
        rows: usize,
        mut visit: impl FnMut(&[u8]) -> Visit,
    ) -> Result<()> {
        let state = &mut *self.state();
        let valid_from = *state.valid_from.get(&hash).ok_or_else(malformed)?;
        let filter_hash = Address { hash, item: Item::EAGER }.filter_hash();
        let may_have_key = |run: &SpillRun| !state.spec.is_ordered || run.sorted.may_contain(filter_hash);
        let runs = state.runs.iter().filter(|run| run.newest >= valid_from && may_have_key(run));
        let ahead_bytes =
            rows.saturating_mul(READ_AHEAD_BYTES_PER_ROW).clamp(READ_AHEAD_BYTES_MIN, READ_AHEAD_BYTES_MAX);
        let cursors = runs.rev().map(|run| Cursor::with_read_ahead(Arc::clone(&run.sorted), ahead_bytes));
        let mut merge = Merge::of_cursors(cursors.collect(), direction);
        let start = if direction == Direction::Forward { first.to_vec() } else { end_of_prefix(last) };
        merge.seek(&[hash.to_be_bytes().as_slice(), &start].concat()).map_err(spill_error)?;
        let mut position = Vec::new();
        while let Some((_, entry)) = merge.entry() {
            let record = Record::decode(entry).ok_or_else(malformed)?;
            record.write_position(&mut position);
            let is_within = position.as_slice() >= first && (position.as_slice() <= last || position.starts_with(last));
            if record.address.hash != hash || record.is_copy() || !is_within {
                break;
            }
            let is_row = matches!(record.change, Change::Row(_)) && record.stamp >= valid_from;
            if is_row && !state.offered.has_row(record.twin().unwrap_or(record)) {
                match visit(&position) {
                    Visit::Load => state.loaded.push(record),
                    Visit::Skip => {}
                    Visit::Stop => break,
                }
            }
            merge.step_key().map_err(spill_error)?;
        }
        state.counts.reads += 1;
        state.counts.read_bytes += merge.read_bytes();
        Ok(())
    }

    /// Offers the rows of these items to `is_wanted`, by key hash and position, and loads those for which it returns true. A row is
    /// offered only once between two evictions. Of a [divided](RowLoader::is_divided) item, as many rows are loaded as it occurs in
    /// `items`. Blocks.
    ///
    /// # Errors
    /// `IO`.
    pub fn look_up(
        &self,
        items: impl IntoIterator<Item = (u64, Item)>,
        mut is_wanted: impl FnMut(u64, &[u8]) -> bool,
    ) -> Result<()> {
        let state = &mut *self.state();
        let addresses = items.into_iter().map(|(hash, item)| state.lookup_address(hash, item));
        let mut requested = Vec::from_iter(addresses.filter(|address| state.offered.may_lack(&state.runs, *address)));
        requested.sort_unstable();
        let mut addresses = requested.clone();
        addresses.dedup();
        let LoaderState { spec, runs, valid_from, offered, loaded, counts, .. } = state;
        let mut found = offered.find((spec, runs), &addresses, usize::MAX, &mut counts.read_bytes)?;
        found.keep_first_versions();
        offered.add_found(&addresses);
        counts.reads += addresses.len() as u64;
        let mut position = Vec::new();
        let mut offer = |record: Record<'_>| {
            let row = record.twin().unwrap_or(record);
            row.write_position(&mut position);
            let is_loaded = is_wanted(row.address.hash, &position);
            if is_loaded {
                loaded.push(row);
            }
            is_loaded
        };
        for record in found.iter().filter(|record| !offered.is_divided(record.address)) {
            let is_valid = valid_from.get(&record.address.hash).is_some_and(|valid_from| record.stamp >= *valid_from);
            if is_valid && matches!(record.change, Change::Row(_)) {
                offer(record);
            }
        }
        for requests in requested.chunk_by(|one, next| one == next).filter(|_| spec.has_equal_rows) {
            let Some(valid_from) = valid_from.get(&requests[0].hash) else { continue };
            let mut rows = 0;
            offered.read_divided(runs, requests[0], *valid_from, |record| {
                let needs_row = rows < requests.len();
                rows += usize::from(needs_row && offer(record));
                Ok(needs_row)
            })?;
        }
        Ok(())
    }

    /// Returns whether an item has many [equal rows](ItemTable::has_equal_rows), of which some have not been offered.
    pub fn is_divided(&self, hash: u64, item: Item) -> bool {
        let state = self.state();
        state.offered.is_divided(state.lookup_address(hash, item))
    }

    /// Returns the rows that have been loaded since the last call.
    ///
    /// # Errors
    /// `INTERNAL` if a row is malformed.
    pub fn take_rows(&self) -> Result<Vec<RecordBatch>> {
        let LoaderState { table, loaded, taken, counts, .. } = &mut *self.state();
        let mut batches = Vec::new();
        let Some(table) = table.as_ref().filter(|_| *taken < loaded.len()) else { return Ok(batches) };
        let mut decoder = Decoder::new(std::slice::from_ref(table));
        let mut receive = |_, batch| {
            batches.push(batch);
            Ok(())
        };
        for record in (std::mem::replace(taken, loaded.len())..).map_while(|index| loaded.get(index)) {
            counts.row_bytes += record.bytes();
            decoder.add_record(0, record, &mut receive)?;
        }
        decoder.finish(&mut receive)?;
        Ok(batches)
    }

    /// Records that the operator treats the rows on disk as expired up to `now_ms`, and returns the latest such time. A row thus stays
    /// expired for later instances of the operator, even if the clock is set back.
    pub fn expire_until(&self, now_ms: i64) -> i64 {
        let mut state = self.state();
        let until_ms = state.expired_until_ms.map_or(now_ms, |until_ms| until_ms.max(now_ms));
        *state.expired_until_ms.insert(until_ms)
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
        state.table = Some(table.clone());
        state.runs = runs.to_vec();
    }

    pub(super) fn add_key(&self, hash: u64, valid_from: Stamp) {
        self.state().valid_from.insert(hash, valid_from);
    }

    /// Forgets the runs and the partial keys, and returns the rows that have been loaded.
    pub(super) fn reset(&self) -> Records {
        let mut state = self.state();
        state.runs.clear();
        state.valid_from = HashMap::new();
        state.offered.rewind();
        state.taken = 0;
        std::mem::take(&mut state.loaded)
    }

    /// Returns the memory that an eviction frees.
    pub(super) fn resident_bytes(&self) -> usize {
        let state = self.state();
        state.valid_from.allocation_size() + state.offered.memory() + state.loaded.memory()
    }
}

impl LoaderState {
    fn lookup_address(&self, hash: u64, item: Item) -> Address {
        Address { hash, item: if self.spec.is_ordered { item.of_copies() } else { item } }
    }
}

/// Returns the least bytes that follow all positions with a prefix.
fn end_of_prefix(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        None => vec![1 << 7],
    }
}
