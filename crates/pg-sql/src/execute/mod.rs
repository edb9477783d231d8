//! Computes the rows of a query.

mod resources;

use std::sync::Arc;

use weir_pg_types::{Context, Datum, Error, Result};

use crate::optimize::Plan;
use crate::plan::Expr;
pub use resources::{Cancellation, Resources};

/// Consecutive rows of a result.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    values: Vec<Datum>,
    column_count: usize,
    row_count: usize,
}

impl Batch {
    /// Returns the number of rows, which is at least one.
    pub fn row_count(&self) -> usize {
        self.row_count
    }

    /// Returns the row at a position below [`Batch::row_count`].
    pub fn row(&self, index: usize) -> &[Datum] {
        &self.values[index * self.column_count..][..self.column_count]
    }

    /// Returns the rows.
    pub fn rows(&self) -> impl ExactSizeIterator<Item = &[Datum]> {
        (0..self.row_count).map(|index| self.row(index))
    }
}

/// A running query. It computes rows only on demand, and can move between threads.
pub struct Cursor {}

impl Cursor {
    /// Prepares the execution of a plan. No table is read yet.
    pub fn new(
        _plan: &Plan,
        _context: Context,
        _resources: Arc<Resources>,
        _cancellation: Cancellation,
    ) -> Result<Self> {
        Ok(Self {})
    }

    /// Replaces the handle that stops the query.
    pub fn set_cancellation(&mut self, _cancellation: Cancellation) {}

    /// Computes the next rows, at most `rows_max` and about a megabyte, or returns `None` at the end. The end and an error
    /// release the query's memory and files.
    pub fn next_batch(&mut self, _rows_max: usize) -> Result<Option<Batch>> {
        Err(Error::unsupported("this"))
    }

    /// Returns whether the end has been reached, so that [`Cursor::next_batch`] has no more work to do.
    pub fn is_finished(&self) -> bool {
        false
    }
}

/// A compiled expression over parameters, without subqueries. Threads can share it, and clones are cheap.
#[derive(Clone)]
pub struct ScalarProgram {}

impl ScalarProgram {
    /// Compiles an expression.
    pub fn new(_expr: &Expr) -> Result<Self> {
        Ok(Self {})
    }

    /// Returns the state for any number of evaluations.
    pub fn evaluator(&self, _context: Context) -> Evaluator {
        Evaluator {}
    }
}

/// Evaluates a [`ScalarProgram`] without allocating memory of its own.
pub struct Evaluator {}

impl Evaluator {
    /// Returns the value of the expression for these values of its parameters.
    pub fn evaluate(&mut self, _parameters: &[Datum]) -> Result<Datum> {
        Err(Error::unsupported("this"))
    }
}
