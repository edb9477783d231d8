//! The interface through which queries read tables.

use std::collections::VecDeque;
use std::sync::Arc;

use weir_pg_types::{Datum, Modifier, Result, Type};

use crate::Index;

const BATCH_ROWS: usize = 1024;

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// The name.
    pub name: Arc<str>,
    /// The type.
    pub data_type: Type,
    /// The arguments of the type.
    pub modifier: Option<Modifier>,
    /// Whether the column can be NULL.
    pub is_nullable: bool,
}

impl Column {
    /// Creates a column that can be NULL, and whose type has no arguments.
    pub fn new(name: &str, data_type: Type) -> Self {
        Self { name: name.into(), data_type, modifier: None, is_nullable: true }
    }
}

/// The rows of a table, in batches.
pub trait RowSource: Send {
    /// Appends the values of the next rows to `values`, row after row, and returns the number of rows, or `None` at the end.
    fn next_batch(&mut self, values: &mut Vec<Datum>) -> Result<Option<usize>>;
}

/// An immutable version of a table.
pub trait Table: Send + Sync {
    /// Returns the name, without its schema.
    fn name(&self) -> &str;

    /// Returns the columns.
    fn columns(&self) -> &[Column];

    /// Returns the number of leading columns that `*` stands for. The others, such as `tableoid`, must be named.
    fn visible_column_count(&self) -> usize {
        self.columns().len()
    }

    /// Returns the positions of the columns of the primary key, or none.
    fn primary_key(&self) -> &[usize];

    /// Returns the approximate number of rows.
    fn row_estimate(&self) -> u64;

    /// Reads these columns of all rows.
    fn scan(self: Arc<Self>, columns: &[usize]) -> Result<Box<dyn RowSource>>;

    /// Returns the orders in which ranges of rows can be read.
    fn indexes(&self) -> &[Arc<dyn Index>] {
        &[]
    }
}

/// A table whose rows are in memory.
pub struct MemoryTable {
    name: String,
    columns: Vec<Column>,
    primary_key: Vec<usize>,
    rows: Rows,
}

impl MemoryTable {
    /// Creates a table. Each row has a value for each column.
    pub fn new(name: &str, columns: Vec<Column>, primary_key: Vec<usize>, rows: Vec<Vec<Datum>>) -> Self {
        Self { name: name.to_owned(), columns, primary_key, rows: rows.into() }
    }
}

impl Table for MemoryTable {
    fn name(&self) -> &str {
        &self.name
    }

    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn primary_key(&self) -> &[usize] {
        &self.primary_key
    }

    fn row_estimate(&self) -> u64 {
        self.rows.len() as u64
    }

    fn scan(self: Arc<Self>, columns: &[usize]) -> Result<Box<dyn RowSource>> {
        Ok(scan_rows(vec![Arc::clone(&self.rows)], columns))
    }
}

/// Rows that are in memory.
pub(crate) type Rows = Arc<[Vec<Datum>]>;

/// Reads some columns of the rows of all `parts`.
pub(crate) fn scan_rows(parts: Vec<Rows>, columns: &[usize]) -> Box<dyn RowSource> {
    Box::new(MemoryScan { parts: parts.into(), columns: columns.to_vec(), position: 0 })
}

struct MemoryScan {
    parts: VecDeque<Rows>,
    columns: Vec<usize>,
    /// The next row of the first part.
    position: usize,
}

impl RowSource for MemoryScan {
    fn next_batch(&mut self, values: &mut Vec<Datum>) -> Result<Option<usize>> {
        while let Some(part) = self.parts.front() {
            if let Some(batch) = part[self.position..].chunks(BATCH_ROWS).next() {
                self.position += batch.len();
                values.extend(batch.iter().flat_map(|row| self.columns.iter().map(|column| row[*column].clone())));
                return Ok(Some(batch.len()));
            }
            self.parts.pop_front();
            self.position = 0;
        }
        Ok(None)
    }
}
