//! Returns the result of a query in batches.

use std::sync::Arc;

use weir_pg_types::{Context, Datum, Error, Result};

use super::buffer::values_bytes;
use super::compiler::Compiler;
use super::frame::{Frame, Input};
use super::{Cancellation, Resources};
use crate::optimize::Plan;
use crate::plan::ColumnId;

/// The size at which a batch ends.
const BATCH_BYTES: usize = 1 << 20;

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
pub struct Cursor {
    /// The operators until the end is reached, or the error that ended the query.
    state: Result<Option<Execution>, Error>,
}

struct Execution {
    root: Input,
    frame: Frame,
    output: Vec<ColumnId>,
    is_open: bool,
}

impl Cursor {
    /// Prepares the execution of a plan. No table is read yet.
    pub fn new(plan: &Plan, context: Context, resources: Arc<Resources>, cancellation: Cancellation) -> Result<Self> {
        let mut compiler = Compiler::new(resources, plan.column_types.clone());
        compiler.mark_used(&plan.output);
        let root = compiler.relation(&plan.root)?;
        let frame = compiler.into_frame(context, cancellation);
        Ok(Self { state: Ok(Some(Execution { root, frame, output: plan.output.clone(), is_open: false })) })
    }

    /// Replaces the handle that stops the query.
    pub fn set_cancellation(&mut self, cancellation: Cancellation) {
        if let Ok(Some(execution)) = &mut self.state {
            execution.frame.cancellation = cancellation;
        }
    }

    /// Computes the next rows, at most `rows_max` and about a megabyte, or returns `None` at the end. The end and an error
    /// release the query's memory and files. A `rows_max` of zero counts as one.
    pub fn next_batch(&mut self, rows_max: usize) -> Result<Option<Batch>> {
        let Some(execution) = self.state.as_mut().map_err(|error| error.clone())? else { return Ok(None) };
        let mut batch = Batch { column_count: execution.output.len(), ..Batch::default() };
        let has_more = execution.fill(&mut batch, rows_max).inspect_err(|error| self.state = Err(error.clone()))?;
        if !has_more {
            self.state = Ok(None);
        }
        Ok((batch.row_count > 0).then_some(batch))
    }

    /// Returns whether the end has been reached, so that [`Cursor::next_batch`] has no more work to do.
    pub fn is_finished(&self) -> bool {
        matches!(self.state, Ok(None))
    }
}

impl Execution {
    /// Appends rows to an empty batch, and returns whether more can follow.
    fn fill(&mut self, batch: &mut Batch, rows_max: usize) -> Result<bool> {
        self.frame.cancellation.check()?;
        if !std::mem::replace(&mut self.is_open, true) {
            self.root.open(&mut self.frame)?;
        }
        let mut bytes = 0;
        while self.root.next(&mut self.frame)? {
            batch.values.extend(self.frame.read(&self.output));
            // A row without columns also counts, so that every batch ends.
            bytes += 1 + values_bytes(batch.row(batch.row_count));
            batch.row_count += 1;
            if batch.row_count >= rows_max || bytes >= BATCH_BYTES {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
