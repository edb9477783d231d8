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
use weir_types::graph::{CallSpec, FunctionCall};

use super::asynchronous::{AsyncFunction, AsyncOperator, PendingBatches, Results};
use super::user_function::{UserFunction, UserFunctions, mismatch};
use crate::element::{Batch, RowOp};
use crate::operator::Operator;

/// The number of batches in flight. It keeps the worker busy, and a barrier waits for no more than these.
const BATCHES_IN_FLIGHT: usize = 4;

/// Creates the operator.
pub(crate) fn build(spec: &CallSpec, output: SchemaRef, functions: &UserFunctions) -> Result<Box<dyn Operator>> {
    let functions = spec.calls.iter().map(|call| functions.get(call.function)).collect::<Result<_>>()?;
    Ok(Box::new(AsyncOperator::new(FunctionCaller { spec: spec.clone(), functions, output }, BATCHES_IN_FLIGHT)))
}

struct FunctionCaller {
    spec: CallSpec,
    /// The function of each call.
    functions: Vec<UserFunction>,
    output: SchemaRef,
}

impl AsyncFunction for FunctionCaller {
    fn start(&mut self, batch: Batch) -> Result<PendingBatches> {
        let results = &self.output.fields()[self.spec.input_columns.len()..];
        let mut replies = Vec::with_capacity(results.len());
        for ((call, function), result) in self.spec.calls.iter().zip(&self.functions).zip(results) {
            let selected = self.selected_rows(call, &batch)?;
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
    fn selected_rows(&self, call: &FunctionCall, batch: &Batch) -> Result<BooleanBuffer> {
        let rows = match &batch.ops {
            Some(ops) if self.spec.skips_retractions => {
                ops.iter().map(|op| *op == RowOp::Insert as u8 || *op == RowOp::UpdateAfter as u8).collect()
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
        arguments: take_arrays(rows.columns(), &UInt32Array::from(positions), None).map_err(mismatch)?,
    })
}
