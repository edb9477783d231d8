//! The operator that appends the results of user-defined functions to its rows. It keeps several batches in flight and
//! emits them in order.

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, BooleanArray, RecordBatch, UInt32Array, new_null_array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{filter, take, take_arrays};
use arrow_schema::{DataType, SchemaRef};
use futures::TryFutureExt;
use futures::future::{ok, try_join_all};
use weir_functions::user::{AccumulateRequest, Reply};
use weir_types::Result;
use weir_types::function::FunctionKind;
use weir_types::graph::{self, CallSpec, FunctionCall, JobGraph};

use super::asynchronous::{AsyncFunction, AsyncOperator, PendingBatches, Results};
use super::user_function::{UserFunction, UserFunctions, mismatch};
use crate::element::{Batch, RowOp};
use crate::operator::Operator;

/// The number of batches in flight. It keeps the worker busy, and a barrier waits for no more than these.
const BATCHES_IN_FLIGHT: usize = 4;

/// Creates the operator.
pub(crate) fn build(
    graph: &JobGraph,
    operator: &graph::Operator,
    spec: &CallSpec,
    functions: &UserFunctions,
) -> Result<Box<dyn Operator>> {
    let caller = FunctionCaller {
        spec: spec.clone(),
        functions: spec.calls.iter().map(|call| functions.get(call.function)).collect::<Result<_>>()?,
        output: SchemaRef::clone(&operator.schema),
        may_retract_unseen_rows: graph.may_retract_unseen_rows(operator.id),
    };
    Ok(Box::new(AsyncOperator::new(caller, BATCHES_IN_FLIGHT)))
}

struct FunctionCaller {
    spec: CallSpec,
    /// The function of each call.
    functions: Vec<UserFunction>,
    output: SchemaRef,
    /// Whether a retraction may have no stored results. A later filter or key then needs computed ones.
    may_retract_unseen_rows: bool,
}

impl AsyncFunction for FunctionCaller {
    fn start(&mut self, batch: Batch) -> Result<PendingBatches> {
        let results = &self.output.fields()[self.spec.input_columns.len()..];
        let mut replies = Vec::with_capacity(results.len());
        for ((call, function), result) in self.spec.calls.iter().zip(&self.functions).zip(results) {
            let selected = self.selected_rows(call, function, &batch)?;
            replies.push(call_selected(function, &columns(&batch, &call.arguments), selected, result.data_type())?);
        }
        let mut output = columns(&batch, &self.spec.input_columns);
        let schema = SchemaRef::clone(&self.output);
        let ops = batch.ops;
        Ok(Box::pin(async move {
            output.extend(try_join_all(replies).await?);
            let rows = RecordBatch::try_new(schema, output).map_err(mismatch)?;
            let results: Results = Box::new(std::iter::once(Ok(Batch { rows, ops })));
            Ok(results)
        }))
    }
}

impl FunctionCaller {
    /// Returns the rows for which the function is called.
    fn selected_rows(&self, call: &FunctionCall, function: &UserFunction, batch: &Batch) -> Result<BooleanBuffer> {
        let rows = match &batch.ops {
            Some(ops) if self.spec.skips_retractions => {
                let recomputes = self.may_retract_unseen_rows && function.signature.is_deterministic;
                // A delete may carry only its key, and the function may not expect the NULLs in the other columns.
                let has_arguments = |row| call.arguments.iter().all(|column| batch.rows.column(*column).is_valid(row));
                BooleanBuffer::collect_bool(ops.len(), |row| {
                    ops[row] == RowOp::Insert as u8
                        || ops[row] == RowOp::UpdateAfter as u8
                        || (recomputes && has_arguments(row))
                })
            }
            _ => BooleanBuffer::new_set(batch.len()),
        };
        let Some(guard) = call.guard else { return Ok(rows) };
        let guard = batch.rows.column(guard).as_boolean_opt().ok_or_else(|| mismatch("a guard is not BOOLEAN"))?;
        let rows = &rows & guard.values();
        Ok(match guard.nulls() {
            Some(nulls) => &rows & nulls.inner(),
            None => rows,
        })
    }
}

fn columns(batch: &Batch, indexes: &[usize]) -> Vec<ArrayRef> {
    indexes.iter().map(|index| ArrayRef::clone(batch.rows.column(*index))).collect()
}

/// Calls a function for the selected rows. The results of the other rows are NULL.
fn call_selected(
    function: &UserFunction,
    arguments: &[ArrayRef],
    selected: BooleanBuffer,
    result: &DataType,
) -> Result<Reply<ArrayRef>> {
    let rows = selected.count_set_bits();
    if rows == 0 {
        return Ok(Box::pin(ok(new_null_array(result, selected.len()))));
    }
    if rows == selected.len() {
        return call_all(function, arguments, rows, result);
    }
    let mut next = 0_u32..;
    let positions: UInt32Array =
        selected.iter().map(|is_selected| if is_selected { next.next() } else { None }).collect();
    let selected = BooleanArray::from(selected);
    let arguments = arguments.iter().map(|values| filter(values, &selected).map_err(mismatch));
    let reply = call_all(function, &arguments.collect::<Result<Vec<_>>>()?, rows, result)?;
    Ok(Box::pin(async move { take(&reply.await?, &positions, None).map_err(mismatch) }))
}

fn call_all(
    function: &UserFunction,
    arguments: &[ArrayRef],
    rows: usize,
    result: &DataType,
) -> Result<Reply<ArrayRef>> {
    match function.signature.kind {
        FunctionKind::Scalar | FunctionKind::Table => function.evaluate(arguments, rows, result.clone()),
        FunctionKind::Aggregate { .. } | FunctionKind::WholeGroupAggregate => {
            Ok(Box::pin(function.accumulate(whole_groups(arguments)?)?.map_ok(|response| response.values)))
        }
    }
}

/// Builds the request that aggregates each array of rows as a new group.
fn whole_groups(arguments: &[ArrayRef]) -> Result<AccumulateRequest> {
    let unexpected = || mismatch("the argument of an aggregate is not an array of rows");
    let lists = arguments.first().and_then(|lists| lists.as_list_opt::<i32>()).ok_or_else(unexpected)?;
    let rows = lists.values().as_struct_opt().ok_or_else(unexpected)?;
    let mut groups = Vec::new();
    let mut positions = Vec::new();
    for (group, bounds) in lists.value_offsets().windows(2).enumerate().filter(|(group, _)| lists.is_valid(*group)) {
        positions.extend(bounds[0].unsigned_abs()..bounds[1].unsigned_abs());
        groups.resize(positions.len(), group as u32);
    }
    Ok(AccumulateRequest {
        accumulators: BinaryArray::new_null(lists.len()),
        retractions: BooleanBuffer::new_unset(groups.len()).into(),
        groups: groups.into(),
        needs_values: true,
        arguments: take_arrays(rows.columns(), &UInt32Array::from(positions), None).map_err(mismatch)?,
    })
}
