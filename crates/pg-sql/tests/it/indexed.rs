//! A table in memory that has an index, and counts what queries read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use weir_pg_catalog::{Column, MemoryTable, RowSource, Table};
use weir_pg_types::{Datum, Result};

/// A table whose lookups return exactly the rows with the keys.
pub(crate) struct IndexedTable {
    table: Arc<dyn Table>,
    rows_by_key: BTreeMap<Vec<Datum>, Vec<Datum>>,
    row_estimate: u64,
    /// The number of values that scans and lookups have returned. A row without columns counts as one.
    values_read: Arc<AtomicUsize>,
}

impl IndexedTable {
    /// Indexes a table by its primary key.
    pub(crate) fn new(table: Arc<dyn Table>, row_estimate: u64) -> Self {
        let positions: Vec<usize> = (0..table.columns().len()).collect();
        let mut source = Arc::clone(&table).scan(&positions).unwrap();
        let mut values = Vec::new();
        while source.next_batch(&mut values).unwrap().is_some() {}
        let key = |row: &[Datum]| table.primary_key().iter().map(|position| row[*position].clone()).collect();
        let rows_by_key = values.chunks(positions.len()).map(|row| (key(row), row.to_vec())).collect();
        Self { table, rows_by_key, row_estimate, values_read: Arc::default() }
    }

    /// Returns the number of values that have been read since the last call.
    pub(crate) fn take_values_read(&self) -> usize {
        self.values_read.swap(0, Ordering::Relaxed)
    }

    fn counted(&self, source: Box<dyn RowSource>) -> Box<dyn RowSource> {
        Box::new(CountedSource { source, values_read: Arc::clone(&self.values_read) })
    }
}

impl Table for IndexedTable {
    fn name(&self) -> &str {
        self.table.name()
    }

    fn columns(&self) -> &[Column] {
        self.table.columns()
    }

    fn primary_key(&self) -> &[usize] {
        self.table.primary_key()
    }

    fn row_estimate(&self) -> u64 {
        self.row_estimate
    }

    fn scan(self: Arc<Self>, columns: &[usize]) -> Result<Box<dyn RowSource>> {
        Ok(self.counted(Arc::clone(&self.table).scan(columns)?))
    }

    fn index_columns(&self) -> &[usize] {
        self.primary_key()
    }

    fn lookup(self: Arc<Self>, columns: &[usize], keys: &[Vec<Datum>]) -> Result<Box<dyn RowSource>> {
        let rows = keys.iter().filter_map(|key| self.rows_by_key.get(key)).cloned().collect();
        Ok(self.counted(Arc::new(MemoryTable::new(self.name(), Vec::new(), Vec::new(), rows)).scan(columns)?))
    }
}

struct CountedSource {
    source: Box<dyn RowSource>,
    values_read: Arc<AtomicUsize>,
}

impl RowSource for CountedSource {
    fn next_batch(&mut self, values: &mut Vec<Datum>) -> Result<Option<usize>> {
        let start = values.len();
        let row_count = self.source.next_batch(values)?;
        self.values_read.fetch_add((values.len() - start).max(row_count.unwrap_or(0)), Ordering::Relaxed);
        Ok(row_count)
    }
}
