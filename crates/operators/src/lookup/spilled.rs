//! A lookup table on the spill disk, which consists of two ordered maps.
//!
//! ```text
//! rows        hash of the lookup key, number of the row  →  the row
//! addresses   hash of the primary key, primary key       →  the key of its row in `rows`
//! ```
//!
//! The matches of a key are therefore adjacent, and in the order in which they were added. Only writes use `addresses`, to delete
//! the rows that they replace. A row with a NULL key matches nothing, so it is not stored.
//!
//! A [`Fetch`] reads the rows that some input needs into a small [`Index`], which is then joined like a table in memory.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::cast;
use arrow::row::{RowConverter, SortField};
use arrow_schema::ArrowError;
use weir_state::spill::{MapEntries, SpillDisk, SpilledMap};
use weir_types::control::SpillProgress;
use weir_types::graph::LookupJoinSpec;
use weir_types::{Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::Index;
use super::finder::Finder;
use crate::element::{Batch, row_bytes};
use crate::portion::Room;

/// Each buffer, and the index of each map, may take this fraction of the memory budget.
const PARTS_PER_BUDGET: u64 = 64;
const PART_BYTES_MIN: u64 = 256 << 10;
/// The limit of the rows that are written or fetched at once.
const BUFFER_BYTES_MAX: usize = 16 << 20;

/// A version of a table on disk. A clone is cheap, and is not affected by later writes.
#[derive(Clone)]
pub(super) struct SpilledTable {
    layout: Arc<Layout>,
    rows: SpilledMap,
    addresses: SpilledMap,
    next_number: u64,
    row_count: usize,
}

/// The properties that all versions of a table share.
struct Layout {
    spec: LookupJoinSpec,
    /// An empty finder, which hashes the keys so that they are equal under the same rules as in memory.
    finder: Finder,
    rows: RowConverter,
    primary_keys: RowConverter,
    buffer_bytes: usize,
}

fn failed(error: ArrowError) -> Error {
    Error::internal("rows of a lookup table cannot be spilled").with_detail(error.to_string())
}

fn columns(rows: &RecordBatch, chosen: impl Iterator<Item = usize>) -> Vec<ArrayRef> {
    chosen.map(|column| Arc::clone(rows.column(column))).collect()
}

impl SpilledTable {
    pub(super) fn new(spec: &LookupJoinSpec, disk: &Arc<SpillDisk>, budget_bytes: u64) -> Result<Self> {
        let part_bytes = usize::try_from(PART_BYTES_MIN.max(budget_bytes / PARTS_PER_BUDGET)).unwrap_or(usize::MAX);
        let type_of = |column: usize| spec.schema.field(column).data_type().clone();
        let converter = |chosen: Vec<usize>| {
            RowConverter::new(chosen.into_iter().map(type_of).map(SortField::new).collect()).map_err(failed)
        };
        let layout = Layout {
            spec: spec.clone(),
            finder: Finder::new(&Vec::from_iter(spec.keys.iter().map(|(_, column)| type_of(*column))))?,
            rows: converter((0..spec.schema.fields().len()).collect())?,
            primary_keys: converter(spec.primary_key.clone())?,
            buffer_bytes: part_bytes.min(BUFFER_BYTES_MAX),
        };
        let empty = SpilledMap::new(disk, part_bytes);
        Ok(Self { layout: Arc::new(layout), rows: empty.clone(), addresses: empty, next_number: 0, row_count: 0 })
    }

    /// Returns the same table with its rows in one run. Blocks.
    pub(super) fn compacted(mut self, is_wanted: &dyn Fn() -> bool) -> Result<Self> {
        self.rows.compact(is_wanted).map(|()| self)
    }

    pub(super) fn row_count(&self) -> usize {
        self.row_count
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.rows.memory_bytes() + self.addresses.memory_bytes()
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        self.rows.disk_bytes() + self.addresses.disk_bytes()
    }

    /// Decodes entries of `rows`.
    fn index_of(&self, entries: &MapEntries) -> Result<Index> {
        let Layout { spec, rows, .. } = &*self.layout;
        let parser = rows.parser();
        let decoded = rows.convert_rows(entries.iter().map(|(_, row)| parser.parse(row))).map_err(failed)?;
        // The encoding does not preserve dictionaries.
        let typed = decoded.iter().zip(spec.schema.fields()).map(|(column, field)| cast(column, field.data_type()));
        let typed = typed.collect::<Result<_, _>>().map_err(failed)?;
        let mut index = Index::new(spec)?;
        index.append(RecordBatch::try_new(Arc::clone(&spec.schema), typed).map_err(failed)?)?;
        Ok(index)
    }
}

/// The writer of a table's next version. Its methods block.
pub(super) struct TableWriter {
    table: SpilledTable,
    /// The changes that have not been written to the two maps.
    rows: MapEntries,
    addresses: MapEntries,
}

impl TableWriter {
    pub(super) fn new(table: SpilledTable) -> Self {
        Self { table, rows: MapEntries::default(), addresses: MapEntries::default() }
    }

    pub(super) fn append(
        &mut self,
        batches: impl IntoIterator<Item = RecordBatch>,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<()> {
        for batch in batches {
            let bytes = row_bytes(batch.columns(), batch.num_rows());
            let mut start = 0;
            while start < bytes.len() {
                let count = Room::default().take_some(bytes[start..].iter().map(|bytes| *bytes as usize));
                self.encode(&batch.slice(start, count))?;
                start += count;
                if self.buffered_bytes() >= self.table.layout.buffer_bytes {
                    self.flush(is_wanted)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn finish(mut self, is_wanted: &dyn Fn() -> bool) -> Result<SpilledTable> {
        self.flush(is_wanted).map(|()| self.table)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.table.memory_bytes() + self.buffered_bytes() as u64
    }

    fn buffered_bytes(&self) -> usize {
        self.rows.size_bytes() + self.addresses.size_bytes()
    }

    fn encode(&mut self, batch: &RecordBatch) -> Result<()> {
        let Layout { spec, finder, rows, primary_keys, .. } = &*self.table.layout;
        let hashes = finder.hashes(&columns(batch, spec.keys.iter().map(|(_, column)| *column)))?;
        let numbered = hashes.into_iter().zip(self.table.next_number..);
        let address = |hash: u64, number: u64| (u128::from(hash) << u64::BITS | u128::from(number)).to_be_bytes();
        let addresses = Vec::from_iter(numbered.map(|(hash, number)| Some(address(hash?, number))));
        self.table.next_number += addresses.len() as u64;
        for (row, address) in rows.convert_columns(batch.columns()).map_err(failed)?.iter().zip(&addresses) {
            if let Some(address) = address {
                self.rows.push(address, row.data());
                self.table.row_count += 1;
            }
        }
        if spec.primary_key.is_empty() {
            return Ok(());
        }
        let key_columns = columns(batch, spec.primary_key.iter().copied());
        let mut key = Vec::new();
        for (row, encoded) in primary_keys.convert_columns(&key_columns).map_err(failed)?.iter().enumerate() {
            // A NULL in the primary key equals nothing, so the row neither replaces another nor is replaced.
            if key_columns.iter().all(|column| column.is_valid(row)) {
                key.clear();
                key.extend_from_slice(&xxh3_64(encoded.data()).to_be_bytes());
                key.extend_from_slice(encoded.data());
                self.addresses.push(&key, addresses[row].as_ref().map_or(&[], |address| address));
            }
        }
        Ok(())
    }

    fn flush(&mut self, is_wanted: &dyn Fn() -> bool) -> Result<()> {
        let stored = self.table.addresses.find(self.addresses.hashes(), usize::MAX, &mut SpillProgress::default())?;
        let mut versions = stored.unwrap_or_default();
        self.addresses.iter().for_each(|(key, address)| versions.push(key, address));
        versions.sort();
        for ((key, address), (next_key, _)) in versions.iter().zip(versions.iter().skip(1)) {
            if key == next_key && !address.is_empty() {
                self.rows.push(address, &[]);
                self.table.row_count -= 1;
            }
        }
        drop(versions);
        self.table.addresses.write(std::mem::take(&mut self.addresses), is_wanted)?;
        self.table.rows.write(std::mem::take(&mut self.rows), is_wanted)
    }
}

/// The reader of the matches of one batch, in parts of a bounded size.
pub(super) struct Fetch {
    table: SpilledTable,
    /// The input rows whose matches have not all been read.
    rest: Batch,
    /// The number of input rows that the next part tries to cover.
    pub(super) window: usize,
    /// The key of the first row's next match, if its matches need several parts.
    next_address: Option<Vec<u8>>,
    /// Whether one of those parts has had a match. The others may have only rows of another key with the same hash.
    has_matched: bool,
}

/// Some input rows, with their next matches.
pub(super) struct Part {
    pub(super) input: Batch,
    pub(super) index: Index,
    /// Whether a row without a match in `index` has no match in the other parts either.
    pub(super) is_conclusive: bool,
    pub(super) progress: SpillProgress,
}

impl Fetch {
    pub(super) fn new(table: SpilledTable, batch: Batch, window: usize) -> Self {
        Self { table, rest: batch, window, next_address: None, has_matched: false }
    }

    pub(super) fn is_done(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads the next part. Blocks.
    pub(super) fn next_part(&mut self) -> Result<Part> {
        let Layout { spec, finder, buffer_bytes, .. } = &*self.table.layout;
        let mut progress = SpillProgress::default();
        let (input, index, is_conclusive) = loop {
            let input = self.rest.slice(0, self.window.min(self.rest.len()));
            let keys = columns(&input.rows, spec.keys.iter().map(|(column, _)| *column));
            if let Some(address) = &self.next_address {
                let (entries, next) = self.table.rows.scan(address, *buffer_bytes, &mut progress)?;
                let index = self.table.index_of(&entries)?;
                let is_conclusive = next.is_none() && !self.has_matched;
                self.has_matched = next.is_some() && (self.has_matched || index.contains_any(&keys)?);
                self.next_address = next;
                break (input, index, is_conclusive);
            }
            let hashes = Vec::from_iter(finder.hashes(&keys)?.into_iter().flatten());
            let first_hash = hashes.first().copied().unwrap_or_default();
            if let Some(entries) = self.table.rows.find(hashes, *buffer_bytes, &mut progress)? {
                if entries.size_bytes() < buffer_bytes / 2 {
                    self.window = self.window.max(2 * input.len());
                }
                break (input, self.table.index_of(&entries)?, true);
            }
            self.window = input.len().div_ceil(4);
            if input.len() == 1 {
                self.next_address = Some(first_hash.to_be_bytes().to_vec());
            }
        };
        if self.next_address.is_none() {
            self.rest = self.rest.slice(input.len(), self.rest.len() - input.len());
        }
        Ok(Part { input, index, is_conclusive, progress })
    }
}
