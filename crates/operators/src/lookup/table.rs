//! One version of a lookup table, and the loader that decides whether it is kept in memory or on disk.
//!
//! Invariant: the memory of a version is charged from its first row until it is dropped. A version that is being loaded therefore
//! gets only the memory that the version in use, and the tables of other subtasks, have left.

use std::sync::Arc;

use arrow::array::RecordBatch;
use weir_types::Result;
use weir_types::graph::LookupJoinSpec;

use super::Index;
use super::space::{TableAccount, TableSpace};
use super::spilled::{SpilledTable, TableWriter};

/// Chunks of rows are concatenated only up to this fraction of the budget, because they are in memory twice meanwhile.
const CHUNKS_PER_BUDGET: u64 = 8;

/// All rows of a lookup table at one time.
pub struct Table {
    pub(super) rows: Place<SpilledTable>,
    pub(super) account: Box<dyn TableAccount>,
}

/// The rows of a table in memory, or their form on disk.
pub(super) enum Place<D> {
    Memory(Box<Index>),
    Disk(D),
}

impl Table {
    /// Returns the number of rows that are kept.
    pub fn row_count(&self) -> usize {
        match &self.rows {
            Place::Memory(index) => index.len(),
            Place::Disk(table) => table.row_count(),
        }
    }

    /// Returns the memory usage in bytes.
    pub fn memory_bytes(&self) -> u64 {
        match &self.rows {
            Place::Memory(index) => index.bytes(),
            Place::Disk(table) => table.memory_bytes(),
        }
    }

    /// Returns the size of the table's files on the spill disk.
    pub fn disk_bytes(&self) -> u64 {
        match &self.rows {
            Place::Memory(_) => 0,
            Place::Disk(table) => table.disk_bytes(),
        }
    }
}

/// The builder of a [`Table`]. Its methods block, and end a merge early if `is_wanted` returns false.
pub struct TableLoader {
    spec: LookupJoinSpec,
    budget_bytes: u64,
    rows: Place<Box<TableWriter>>,
    account: Box<dyn TableAccount>,
}

impl TableLoader {
    /// Begins an empty table in memory.
    ///
    /// # Errors
    /// `INTERNAL` for a key that cannot be compared.
    pub fn new(spec: &LookupJoinSpec, space: &Arc<dyn TableSpace>) -> Result<Self> {
        let budget_bytes = space.budget_bytes();
        let mut index = Index::new(spec)?;
        index.chunk_bytes_max = usize::try_from(budget_bytes / CHUNKS_PER_BUDGET).unwrap_or(usize::MAX);
        Ok(Self { spec: spec.clone(), budget_bytes, rows: Place::Memory(Box::new(index)), account: space.account() })
    }

    /// Adds rows, and moves the table to disk if it no longer fits in memory.
    ///
    /// # Errors
    /// `IO`, or `RESOURCE_EXHAUSTED` if the table fits neither in memory nor on disk.
    pub fn append(&mut self, rows: RecordBatch, is_wanted: &dyn Fn() -> bool) -> Result<()> {
        let index = match &mut self.rows {
            Place::Memory(index) => index,
            Place::Disk(writer) => {
                writer.append([rows], is_wanted)?;
                return self.account.set(writer.memory_bytes());
            }
        };
        index.append(rows)?;
        let Some(disk) = self.account.overflow(index.bytes()) else { return self.account.set(index.bytes()) };
        let mut writer = TableWriter::new(SpilledTable::new(&self.spec, &disk, self.budget_bytes)?);
        writer.append(index.chunks(), is_wanted)?;
        let bytes = writer.memory_bytes();
        self.rows = Place::Disk(Box::new(writer));
        self.account.set(bytes)
    }

    /// Optimises the table for lookups, and returns it.
    ///
    /// # Errors
    /// Same as [`TableLoader::append`].
    pub fn finish(self, is_wanted: &dyn Fn() -> bool) -> Result<Table> {
        let rows = match self.rows {
            Place::Memory(mut index) => {
                index.build_index();
                Place::Memory(index)
            }
            Place::Disk(writer) => Place::Disk(writer.finish(is_wanted)?.compacted(is_wanted)?),
        };
        let mut table = Table { rows, account: self.account };
        table.account.set(table.memory_bytes())?;
        Ok(table)
    }
}
