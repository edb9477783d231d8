//! The operator that appends the results of user-defined functions to its rows. It keeps several batches in flight and
//! emits them in order.

use std::cell::RefCell;
use std::rc::Rc;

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
use crate::dead_letters::{DeadLetter, ErrorHandler, FailedStep};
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
    errors: Option<ErrorHandler>,
) -> Result<Box<dyn Operator>> {
    let functions: Vec<_> = spec.calls.iter().map(|call| functions.get(call.function)).collect::<Result<_>>()?;
    // A retraction must fail like its row, which only a deterministic function guarantees.
    let fails_alike = graph.changelog(operator.id).is_inserts()
        || functions.iter().all(|function| function.signature.is_deterministic);
    let errors = if fails_alike { errors } else { None };
    let calls = Calls {
        spec: spec.clone(),
        functions,
        output: SchemaRef::clone(&operator.schema),
        may_retract_unseen_rows: graph.may_retract_unseen_rows(operator.id),
        errors: errors.map(RefCell::new),
    };
    Ok(Box::new(AsyncOperator::new(FunctionCaller(Rc::new(calls)), BATCHES_IN_FLIGHT)))
}

/// The reply to a call. The inner error is an exception that the operator's handler may receive.
type Attempt<T> = Reply<Result<T>>;

struct FunctionCaller(Rc<Calls>);

struct Calls {
    spec: CallSpec,
    /// The function of each call.
    functions: Vec<UserFunction>,
    output: SchemaRef,
    /// Whether a retraction may have no stored results. A later filter or key then needs computed ones.
    may_retract_unseen_rows: bool,
    /// The handler of failed rows, unless they fail the job.
    errors: Option<RefCell<ErrorHandler>>,
}

impl AsyncFunction for FunctionCaller {
    fn start(&mut self, batch: Batch) -> Result<PendingBatches> {
        let attempt = self.0.attempt(&batch)?;
        let calls = Rc::clone(&self.0);
        Ok(Box::pin(async move {
            let results: Results = Box::new(calls.complete(batch, attempt).await?.into_iter().map(Ok));
            Ok(results)
        }))
    }

    fn take_dead_letters(&mut self) -> Result<Option<Batch>> {
        self.0.errors.as_ref().map_or(Ok(None), |errors| errors.borrow_mut().take_letters())
    }
}

impl Calls {
    /// Starts all calls for a batch.
    fn attempt(&self, batch: &Batch) -> Result<Attempt<Batch>> {
        let results = &self.output.fields()[self.spec.input_columns.len()..];
        let mut replies = Vec::with_capacity(results.len());
        for ((call, function), result) in self.spec.calls.iter().zip(&self.functions).zip(results) {
            let selected = self.selected_rows(call, function, batch)?;
            replies.push(self.call_selected(
                function,
                &columns(batch, &call.arguments),
                selected,
                result.data_type(),
            )?);
        }
        let mut output = columns(batch, &self.spec.input_columns);
        let schema = SchemaRef::clone(&self.output);
        let ops = batch.ops.clone();
        Ok(Box::pin(async move {
            for values in try_join_all(replies).await? {
                match values {
                    Ok(values) => output.push(values),
                    Err(exception) => return Ok(Err(exception)),
                }
            }
            Ok(Ok(Batch { rows: RecordBatch::try_new(schema, output).map_err(mismatch)?, ops }))
        }))
    }

    /// Awaits the results of a batch. After an exception, it calls the functions again for each half of the rows, until
    /// the failing rows are isolated. Returns `None` if all rows have failed.
    async fn complete(&self, batch: Batch, attempt: Attempt<Batch>) -> Result<Option<Batch>> {
        let Some(errors) = &self.errors else { return attempt.await?.map(Some) };
        let rows = batch.len();
        let mut pending = vec![(batch, attempt)];
        let mut results = Vec::new();
        let mut letters = Vec::new();
        while let Some((part, attempt)) = pending.pop() {
            match attempt.await? {
                Ok(result) => results.push(result),
                Err(exception) if part.len() == 1 => {
                    letters.push(DeadLetter::of_row(FailedStep::Function, exception, &part));
                }
                Err(_) => {
                    let middle = part.len() / 2;
                    for half in [part.slice(middle, part.len() - middle), part.slice(0, middle)] {
                        let attempt = self.attempt(&half)?;
                        pending.push((half, attempt));
                    }
                }
            }
        }
        errors.borrow_mut().record(rows - letters.len(), letters)?;
        if results.len() > 1 { Batch::concat(&results).map(Some) } else { Ok(results.pop()) }
    }

    /// Returns the rows for which the function is called.
    fn selected_rows(&self, call: &FunctionCall, function: &UserFunction, batch: &Batch) -> Result<BooleanBuffer> {
        let rows = match &batch.ops {
            // Only a call shows whether a retraction belongs to a row that has failed.
            Some(ops) if self.spec.skips_retractions && self.errors.is_none() => {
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

    /// Calls a function for the selected rows. The results of the other rows are NULL.
    fn call_selected(
        &self,
        function: &UserFunction,
        arguments: &[ArrayRef],
        selected: BooleanBuffer,
        result: &DataType,
    ) -> Result<Attempt<ArrayRef>> {
        let rows = selected.count_set_bits();
        if rows == 0 {
            return Ok(Box::pin(ok(Ok(new_null_array(result, selected.len())))));
        }
        if rows == selected.len() {
            return self.call_all(function, arguments, rows, result);
        }
        let mut next = 0_u32..;
        let positions: UInt32Array =
            selected.iter().map(|is_selected| if is_selected { next.next() } else { None }).collect();
        let selected = BooleanArray::from(selected);
        let arguments = arguments.iter().map(|values| filter(values, &selected).map_err(mismatch));
        let reply = self.call_all(function, &arguments.collect::<Result<Vec<_>>>()?, rows, result)?;
        Ok(Box::pin(async move {
            match reply.await? {
                Ok(values) => take(&values, &positions, None).map(Ok).map_err(mismatch),
                Err(exception) => Ok(Err(exception)),
            }
        }))
    }

    fn call_all(
        &self,
        function: &UserFunction,
        arguments: &[ArrayRef],
        rows: usize,
        result: &DataType,
    ) -> Result<Attempt<ArrayRef>> {
        match function.signature.kind {
            FunctionKind::Scalar | FunctionKind::Table if self.errors.is_some() => {
                function.try_evaluate(arguments, rows, result.clone())
            }
            FunctionKind::Scalar | FunctionKind::Table => {
                Ok(Box::pin(function.evaluate(arguments, rows, result.clone())?.map_ok(Ok)))
            }
            FunctionKind::Aggregate { .. } | FunctionKind::WholeGroupAggregate => {
                Ok(Box::pin(function.accumulate(whole_groups(arguments)?)?.map_ok(|response| Ok(response.values))))
            }
        }
    }
}

fn columns(batch: &Batch, indexes: &[usize]) -> Vec<ArrayRef> {
    indexes.iter().map(|index| ArrayRef::clone(batch.rows.column(*index))).collect()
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
