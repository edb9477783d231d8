//! Computes the rows of a query.
//!
//! Operators pull rows from their inputs one at a time. A row is never passed: each operator writes the columns that it
//! defines to one frame, which has a place for every column of the query. Filters and joins therefore copy nothing, and a
//! correlated reference is an ordinary read of the frame.
//!
//! Invariant: every loop over rows checks for cancellation, and every buffer of rows is accounted in [`Resources`].

mod aggregate;
mod buffer;
mod compiler;
mod cte;
mod cursor;
mod distinct;
mod expression;
mod frame;
mod join;
mod resources;
mod scalar;
mod scan;
mod sets;
mod sort;
mod spill;
mod streaming;
mod subquery;
mod window;

pub use cursor::{Batch, Cursor};
pub use resources::{Cancellation, Resources};
pub use scalar::{Evaluator, ScalarProgram};
