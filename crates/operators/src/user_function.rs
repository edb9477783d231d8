//! The user-defined functions of a subtask. Its operators share one worker for each language and set of files.
//!
//! Invariant: a reply reaches an operator only with the planned type and the requested number of rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BinaryArray, new_empty_array};
use arrow::compute::cast;
use arrow_schema::DataType;
use weir_functions::user::{
    AccumulateRequest, AccumulateResponse, AccumulatorStorage, FunctionRuntime, FunctionWorker, Merges, Reply,
    ResultPoints, view_changes_type,
};
use weir_types::function::{FunctionId, FunctionSignature};
use weir_types::graph::JobGraph;
use weir_types::ids::OperatorId;
use weir_types::{Code, Error, Result};

/// The open functions of a subtask.
#[derive(Debug, Default)]
pub struct UserFunctions(BTreeMap<FunctionId, UserFunction>);

impl UserFunctions {
    /// Starts the workers for the functions that `operators` call.
    pub fn open(graph: &JobGraph, operators: &[OperatorId], runtime: Option<&dyn FunctionRuntime>) -> Result<Self> {
        let mut by_worker: BTreeMap<_, BTreeSet<FunctionId>> = BTreeMap::new();
        for id in
            operators.iter().filter_map(|id| graph.operator(*id)).flat_map(|operator| operator.spec.user_functions())
        {
            let definition = &graph.function(id)?.definition;
            by_worker
                .entry((definition.language, &definition.executable, &definition.artifacts))
                .or_default()
                .insert(id);
        }
        let mut all = BTreeMap::new();
        for ids in by_worker.into_values() {
            let runtime = runtime
                .ok_or_else(|| Error::new(Code::Unsupported, "this process cannot run user-defined functions"))?;
            let functions = ids.iter().map(|id| graph.function(*id).cloned()).collect::<Result<Vec<_>>>()?;
            let worker = runtime.open(&functions)?;
            for (index, (id, function)) in ids.into_iter().zip(functions).enumerate() {
                let name = function.definition.name.into();
                all.insert(
                    id,
                    UserFunction { worker: Arc::clone(&worker), index, name, signature: function.signature },
                );
            }
        }
        Ok(Self(all))
    }

    /// Returns an open function.
    pub(crate) fn get(&self, id: FunctionId) -> Result<UserFunction> {
        self.0.get(&id).cloned().ok_or_else(|| Error::internal("a user-defined function has no worker"))
    }
}

/// A function in its worker.
#[derive(Clone, Debug)]
pub(crate) struct UserFunction {
    worker: Arc<dyn FunctionWorker>,
    index: usize,
    pub(crate) name: Arc<str>,
    pub(crate) signature: FunctionSignature,
}

impl UserFunction {
    /// See [`FunctionWorker::evaluate`]. The reply has the type `result`.
    pub(crate) fn evaluate(&self, arguments: &[ArrayRef], rows: usize, result: DataType) -> Result<Reply<ArrayRef>> {
        let reply = self.worker.evaluate(self.index, self.as_declared(arguments)?, rows);
        let name = Arc::clone(&self.name);
        Ok(Box::pin(async move { checked(&name, &reply.await?, rows, &result) }))
    }

    /// See [`FunctionWorker::try_evaluate`]. The reply has the type `result`.
    pub(crate) fn try_evaluate(
        &self,
        arguments: &[ArrayRef],
        rows: usize,
        result: DataType,
    ) -> Result<Reply<Result<ArrayRef>>> {
        let reply = self.worker.try_evaluate(self.index, self.as_declared(arguments)?, rows);
        let name = Arc::clone(&self.name);
        Ok(Box::pin(async move {
            match reply.await? {
                Ok(values) => checked(&name, &values, rows, &result).map(Ok),
                Err(exception) => Ok(Err(exception)),
            }
        }))
    }

    /// See [`FunctionWorker::finish`]. The reply has the type `result`.
    pub(crate) fn finish(&self, result: DataType) -> Reply<ArrayRef> {
        let reply = self.worker.finish(self.index);
        let name = Arc::clone(&self.name);
        Box::pin(async move { checked(&name, &reply.await?, 1, &result) })
    }

    /// See [`FunctionWorker::accumulate`].
    pub(crate) fn accumulate(&self, mut request: AccumulateRequest) -> Result<Reply<AccumulateResponse>> {
        let groups = request.accumulators.len();
        let results = request.results.groups.len();
        request.arguments = self.as_declared(&request.arguments)?;
        let reply = self.worker.accumulate(self.index, request);
        let name = Arc::clone(&self.name);
        let result = self.signature.result.clone();
        Ok(Box::pin(async move {
            let response = reply.await?;
            checked(&name, &response.accumulators, groups, &DataType::Binary)?;
            checked(&name, &response.view_changes, groups, &view_changes_type())?;
            Ok(AccumulateResponse { values: checked(&name, &response.values, results, &result)?, ..response })
        }))
    }

    /// Like [`UserFunction::accumulate`], for a request without rows.
    pub(crate) fn results(
        &self,
        accumulators: BinaryArray,
        merges: Merges,
        results: ResultPoints,
        storage: AccumulatorStorage,
    ) -> Result<Reply<AccumulateResponse>> {
        self.accumulate(AccumulateRequest {
            accumulators,
            merges,
            groups: Vec::<u32>::new().into(),
            retractions: Vec::<bool>::new().into(),
            arguments: self.signature.arguments.iter().map(new_empty_array).collect(),
            results,
            storage,
        })
    }

    /// Converts other layouts of the arguments, such as dictionaries, to those of the signature.
    fn as_declared(&self, arguments: &[ArrayRef]) -> Result<Vec<ArrayRef>> {
        arguments.iter().zip(&self.signature.arguments).map(|(values, to)| cast(values, to).map_err(mismatch)).collect()
    }
}

fn checked(name: &str, values: &dyn Array, rows: usize, planned: &DataType) -> Result<ArrayRef> {
    if values.len() != rows || !values.data_type().equals_datatype(planned) {
        return Err(Error::invalid(format!("function {name} returned unexpected results")).with_detail(format!(
            "expected {rows} of type {planned}, found {} of type {}",
            values.len(),
            values.data_type()
        )));
    }
    cast(values, planned).map_err(mismatch)
}

/// Converts the error of an Arrow kernel that was applied to arguments or results.
pub(crate) fn mismatch(error: impl std::fmt::Display) -> Error {
    Error::internal("the columns of a function call do not match the plan").with_detail(error.to_string())
}
