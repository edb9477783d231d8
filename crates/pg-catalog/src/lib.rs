//! PostgreSQL's system catalogs and information functions, over a description of Weir's tables.

use std::sync::Arc;

use weir_pg_types::{Datum, Function, Modifier, Result, Type};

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

    /// Returns the positions of the columns of the primary key, or none.
    fn primary_key(&self) -> &[usize];

    /// Returns the approximate number of rows.
    fn row_estimate(&self) -> u64;

    /// Reads these columns of all rows.
    fn scan(self: Arc<Self>, columns: &[usize]) -> Result<Box<dyn RowSource>>;

    /// Returns the positions of the columns by which [`Table::lookup`] finds rows, or none.
    fn index_columns(&self) -> &[usize] {
        &[]
    }

    /// Reads these columns of at least the rows that have one of the `keys`, each row once. A key has a value for each of the
    /// [`Table::index_columns`].
    fn lookup(self: Arc<Self>, columns: &[usize], _keys: &[Vec<Datum>]) -> Result<Box<dyn RowSource>> {
        self.scan(columns)
    }
}

/// The system catalogs of one statement.
pub struct SystemCatalog {}

impl SystemCatalog {
    /// Returns a relation of `pg_catalog` or `information_schema`. Without a schema, it is one of `pg_catalog`.
    pub fn table(self: &Arc<Self>, _schema: Option<&str>, _name: &str) -> Option<Arc<dyn Table>> { None }

    /// Returns the overloads of a function that describes the session or its objects.
    pub fn functions(self: &Arc<Self>, _name: &str) -> Vec<Arc<Function>> { Vec::new() }
}
