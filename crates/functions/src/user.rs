//! The interface through which operators call user-defined functions.
//!
//! No method blocks. An operator may have several requests in flight, and the operators of a subtask share their
//! workers, so replies are polled in any order.

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::Arc;

use arrow::array::{ArrayRef, BinaryArray, BooleanArray, UInt32Array};
use weir_types::Result;
use weir_types::function::BoundFunction;

/// The reply to a request. The request makes progress even while its reply is not polled. The error of an exception
/// has the function's name and the stack trace.
pub type Reply<T> = Pin<Box<dyn Future<Output = Result<T>> + Send>>;

/// The factory for the workers of one job.
pub trait FunctionRuntime: Debug + Send + Sync {
    /// Starts a worker in the background. All `functions` have the same language and interpreter.
    ///
    /// # Errors
    /// If the job may not run functions. Replies report any later failure.
    fn open(&self, functions: &[BoundFunction]) -> Result<Arc<dyn FunctionWorker>>;
}

/// A worker, which closes its functions and ends when it is dropped. Requests identify a function by its index in the
/// list that opened the worker, and their arguments have the types of its signature.
pub trait FunctionWorker: Debug + Send + Sync {
    /// Calls a scalar or table function for each of `rows` rows. A table function returns one list of structs per row.
    fn evaluate(&self, function: usize, arguments: Vec<ArrayRef>, rows: usize) -> Reply<ArrayRef>;

    /// Like [`FunctionWorker::evaluate`], but an exception of the function is the inner error, after which the worker
    /// accepts further requests. The outer error means that the worker has failed.
    fn try_evaluate(&self, function: usize, arguments: Vec<ArrayRef>, rows: usize) -> Reply<Result<ArrayRef>> {
        let reply = self.evaluate(function, arguments, rows);
        Box::pin(async move { reply.await.map(Ok) })
    }

    /// Applies rows to the accumulators of an aggregate function, in order.
    fn accumulate(&self, function: usize, request: AccumulateRequest) -> Reply<AccumulateResponse>;
}

/// Groups, and rows to apply to them. A group may have no rows.
#[derive(Clone, Debug)]
pub struct AccumulateRequest {
    /// The serialised accumulator of each group, or NULL for a new group.
    pub accumulators: BinaryArray,
    /// For each row, the index of its group in `accumulators`.
    pub groups: UInt32Array,
    /// For each row, whether it is a retraction.
    pub retractions: BooleanArray,
    /// The arguments of the rows.
    pub arguments: Vec<ArrayRef>,
    /// Whether the results are computed. Otherwise they are NULL.
    pub needs_values: bool,
}

/// The state of each group of an [`AccumulateRequest`] after its rows.
#[derive(Clone, Debug)]
pub struct AccumulateResponse {
    /// The serialised accumulators. They are NULL for a function that needs whole groups.
    pub accumulators: BinaryArray,
    /// The results.
    pub values: ArrayRef,
}
