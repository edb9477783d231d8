//! The operator that appends the results of user-defined functions to its rows. It keeps several batches in flight and
//! emits them in order.

use std::cell::RefCell;
use std::rc::Rc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BinaryBuilder, BooleanArray, ListArray, RecordBatch, UInt32Array,
    new_null_array,
};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{filter, interleave, take, take_arrays};
use arrow_schema::{DataType, SchemaRef};
use futures::TryFutureExt;
use futures::future::{ok, try_join_all};
use weir_functions::user::{AccumulateRequest, AccumulatorStorage, Merges, Reply, ResultPoints};
use weir_types::function::FunctionKind;
use weir_types::graph::{self, CallSpec, FunctionCall, JobGraph};
use weir_types::{Error, Result};

use super::asynchronous::{AsyncFunction, AsyncOperator, PendingBatches, Results};
use super::user_function::{UserFunction, UserFunctions, mismatch};
use crate::dead_letters::{DeadLetter, ErrorHandler, FailedStep};
use crate::element::{Batch, RowOp};
use crate::operator::Operator;

/// The number of batches in flight. It keeps the worker busy, and a barrier waits for no more than these.
const BATCHES_IN_FLIGHT: usize = 4;

/// Creates the operator.
pub fn build(
    graph: &JobGraph,
    operator: &graph::Operator,
    spec: &CallSpec,
    functions: &UserFunctions,
    errors: Option<ErrorHandler>,
) -> Result<Box<dyn Operator>> {
    let calls = Calls::new(graph, operator, spec, &operator.schema, functions, errors)?;
    Ok(Box::new(AsyncOperator::new(FunctionCaller(Rc::new(calls)), BATCHES_IN_FLIGHT)))
}

/// The reply to a call. The inner error is an exception that the operator's handler may receive.
type Attempt<T> = Reply<Result<T>>;

struct FunctionCaller(Rc<Calls>);

/// The calls of a [`CallSpec`], with their open functions.
pub struct Calls {
    spec: CallSpec,
    /// The function of each call.
    functions: Vec<UserFunction>,
    output: SchemaRef,
    /// Whether a retraction may have no stored results. A later filter or key then needs computed ones.
    may_retract_unseen_rows: bool,
    /// The handler of failed rows, unless they fail the job.
    errors: Option<RefCell<ErrorHandler>>,
    is_append_only: bool,
    /// The last output row. As in Flink, it is joined with the rows that a table function emits at the end of the input.
    last_row: RefCell<Option<RecordBatch>>,
}

impl AsyncFunction for FunctionCaller {
    fn start(&mut self, batch: Batch) -> Result<PendingBatches> {
        let attempt = self.0.attempt(&batch)?;
        let calls = Rc::clone(&self.0);
        Ok(Box::pin(async move { Ok(Box::new(calls.complete(batch, attempt).await?.into_iter().map(Ok)) as Results) }))
    }

    fn is_sequential(&self) -> bool {
        true
    }

    fn has_final_output(&self) -> bool {
        self.0.table_calls().next().is_some()
    }

    fn finish(&mut self) -> PendingBatches {
        let calls = Rc::clone(&self.0);
        Box::pin(async move { Ok(Box::new(calls.finish().await?.into_iter().map(Ok)) as Results) })
    }

    fn take_dead_letters(&mut self) -> Result<Option<Batch>> {
        self.0.take_dead_letters()
    }
}

impl Calls {
    /// Prepares calls that `operator` makes. Their output has the schema `output`.
    pub fn new(
        graph: &JobGraph,
        operator: &graph::Operator,
        spec: &CallSpec,
        output: &SchemaRef,
        functions: &UserFunctions,
        errors: Option<ErrorHandler>,
    ) -> Result<Self> {
        let functions: Vec<_> = spec.calls.iter().map(|call| functions.get(call.function)).collect::<Result<_>>()?;
        let is_append_only = graph.changelog(operator.id).is_inserts();
        // A retraction must fail like its row, which only a deterministic function guarantees.
        let fails_alike = is_append_only || functions.iter().all(|function| function.signature.is_deterministic);
        Ok(Self {
            spec: spec.clone(),
            functions,
            output: SchemaRef::clone(output),
            may_retract_unseen_rows: graph.may_retract_unseen_rows(operator.id),
            errors: if fails_alike { errors.map(RefCell::new) } else { None },
            is_append_only,
            last_row: RefCell::default(),
        })
    }

    /// Appends the results to a batch. Returns `None` if all rows have failed.
    pub async fn apply(&self, batch: Batch) -> Result<Option<Batch>> {
        let attempt = self.attempt(&batch)?;
        self.isolate_failures(batch, attempt).await
    }

    /// Returns the dead letters since the last call, if there are any.
    pub fn take_dead_letters(&self) -> Result<Option<Batch>> {
        self.errors.as_ref().map_or(Ok(None), |errors| errors.borrow_mut().take_letters())
    }

    /// Returns the table functions, each with the output column of its call.
    fn table_calls(&self) -> impl Iterator<Item = (usize, &UserFunction)> {
        let calls = (self.spec.input_columns.len()..).zip(&self.functions);
        calls.filter(|(_, function)| function.signature.kind == FunctionKind::Table)
    }

    /// Tells the table functions that the input has ended, and returns the rows that they emit in response.
    async fn finish(&self) -> Result<Vec<Batch>> {
        let mut batches = Vec::new();
        for (column, function) in self.table_calls() {
            let rows = function.finish(self.output.field(column).data_type().clone()).await?;
            if rows.as_list_opt::<i32>().is_none_or(|lists| lists.value_length(0) == 0) {
                continue;
            }
            let Some(last_row) = self.last_row.borrow().clone() else {
                // A join with no row is empty. Flink fails with a NullPointerException here, on every restart.
                tracing::warn!(function = %function.name, "discarding the rows of finish, which follow no input row");
                continue;
            };
            if !self.is_append_only {
                return Err(Error::invalid(format!("function {} emitted rows in its method finish", function.name))
                    .with_detail("They are joined with the last input row, which requires append-only input."));
            }
            let mut columns = last_row.columns().to_vec();
            columns[column] = rows;
            batches.push(Batch::inserts(RecordBatch::try_new(last_row.schema(), columns).map_err(mismatch)?));
        }
        Ok(batches)
    }

    /// Awaits the results of a batch, and remembers the last row if a table function may need it.
    async fn complete(&self, batch: Batch, attempt: Attempt<Batch>) -> Result<Option<Batch>> {
        let mut output = self.isolate_failures(batch.clone(), attempt).await?;
        if batch.is_refresh() {
            return Ok(output);
        }
        if let Some(output) = &mut output {
            self.complete_retractions(&batch, output).await?;
        }
        if self.table_calls().next().is_some()
            && let Some(output) = output.as_ref().filter(|output| !output.is_empty())
        {
            self.last_row.replace(Some(output.rows.slice(output.len() - 1, 1)));
        }
        Ok(output)
    }

    /// Returns whether a function is called for retractions that may have no stored results.
    fn recomputes_retractions(&self, function: &UserFunction) -> bool {
        self.may_retract_unseen_rows && function.signature.is_deterministic
    }

    /// Adds the results of the retractions with NULL arguments. A delete may carry only its key, and the function may not
    /// expect the NULLs in the other columns, so an exception leaves the result of its row NULL.
    async fn complete_retractions(&self, input: &Batch, output: &mut Batch) -> Result<()> {
        if input.ops.is_none() || !self.spec.skips_retractions || self.errors.is_some() {
            return Ok(());
        }
        let mut results = output.rows.columns().to_vec();
        let calls = self.spec.calls.iter().zip(&self.functions).zip(&mut results[self.spec.input_columns.len()..]);
        for ((call, function), values) in calls {
            let is_per_row = matches!(function.signature.kind, FunctionKind::Scalar | FunctionKind::Table);
            if !is_per_row || !self.recomputes_retractions(function) {
                continue;
            }
            let skipped = guarded_rows(call, input, !&self.selected_rows(call, function, input)?)?;
            let mut pending = vec![skipped.set_indices().map(|row| row as u32).collect::<UInt32Array>()];
            let mut parts = vec![ArrayRef::clone(values)];
            let mut origins: Vec<(usize, usize)> = (0..input.len()).map(|row| (0, row)).collect();
            while let Some(rows) = pending.pop().filter(|rows| !rows.is_empty()) {
                let arguments = take_arrays(&columns(input, &call.arguments), &rows, None).map_err(mismatch)?;
                match function.try_evaluate(&arguments, rows.len(), values.data_type().clone())?.await? {
                    Ok(part) => {
                        for (index, row) in rows.values().iter().enumerate() {
                            origins[*row as usize] = (parts.len(), index);
                        }
                        parts.push(part);
                    }
                    Err(_) if rows.len() == 1 => {}
                    Err(_) => {
                        let middle = rows.len() / 2;
                        pending.extend([rows.slice(0, middle), rows.slice(middle, rows.len() - middle)]);
                    }
                }
            }
            if parts.len() > 1 {
                *values =
                    interleave(&parts.iter().map(AsRef::as_ref).collect::<Vec<_>>(), &origins).map_err(mismatch)?;
            }
        }
        output.rows = RecordBatch::try_new(SchemaRef::clone(&self.output), results).map_err(mismatch)?;
        Ok(())
    }

    /// Returns whether an exception affects only its row. A refresh that fails is dropped, because it changes no result.
    fn catches(&self, batch: &Batch) -> bool {
        self.errors.is_some() || batch.is_refresh()
    }

    /// Starts all calls for a batch.
    fn attempt(&self, batch: &Batch) -> Result<Attempt<Batch>> {
        let results = &self.output.fields()[self.spec.input_columns.len()..];
        let mut replies = Vec::with_capacity(results.len());
        for ((call, function), result) in self.spec.calls.iter().zip(&self.functions).zip(results) {
            let selected = self.selected_rows(call, function, batch)?;
            let invocation = Invocation { function, result: result.data_type(), catches: self.catches(batch) };
            replies.push(invocation.call_selected(&columns(batch, &call.arguments), selected)?);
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
    async fn isolate_failures(&self, batch: Batch, attempt: Attempt<Batch>) -> Result<Option<Batch>> {
        if !self.catches(&batch) {
            return attempt.await?.map(Some);
        }
        let rows = batch.len();
        let is_refresh = batch.is_refresh();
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
        if let Some(errors) = self.errors.as_ref().filter(|_| !is_refresh) {
            errors.borrow_mut().record(rows - letters.len(), letters)?;
        }
        if results.len() > 1 { Batch::concat(&results).map(Some) } else { Ok(results.pop()) }
    }

    /// Returns the rows for which the function is called.
    fn selected_rows(&self, call: &FunctionCall, function: &UserFunction, batch: &Batch) -> Result<BooleanBuffer> {
        let rows = match &batch.ops {
            // Only a call shows whether a retraction belongs to a row that has failed.
            Some(ops) if self.spec.skips_retractions && self.errors.is_none() && !batch.is_refresh() => {
                let recomputes = self.recomputes_retractions(function);
                let has_arguments = |row| call.arguments.iter().all(|column| batch.rows.column(*column).is_valid(row));
                BooleanBuffer::collect_bool(ops.len(), |row| {
                    ops[row] == RowOp::Insert as u8
                        || ops[row] == RowOp::UpdateAfter as u8
                        || (recomputes && has_arguments(row))
                })
            }
            _ => BooleanBuffer::new_set(batch.len()),
        };
        guarded_rows(call, batch, rows)
    }
}

/// The call of one function for one batch.
struct Invocation<'a> {
    function: &'a UserFunction,
    result: &'a DataType,
    /// Whether an exception is returned in the [`Attempt`], instead of failing the job.
    catches: bool,
}

impl Invocation<'_> {
    /// Calls the function for the selected rows. The results of the other rows are NULL.
    fn call_selected(&self, arguments: &[ArrayRef], selected: BooleanBuffer) -> Result<Attempt<ArrayRef>> {
        let rows = selected.count_set_bits();
        if rows == 0 {
            return Ok(Box::pin(ok(Ok(new_null_array(self.result, selected.len())))));
        }
        if rows == selected.len() {
            return self.call_all(arguments, rows);
        }
        let mut next = 0_u32..;
        let positions: UInt32Array =
            selected.iter().map(|is_selected| if is_selected { next.next() } else { None }).collect();
        let selected = BooleanArray::from(selected);
        let arguments = arguments.iter().map(|values| filter(values, &selected).map_err(mismatch));
        let reply = self.call_all(&arguments.collect::<Result<Vec<_>>>()?, rows)?;
        Ok(Box::pin(async move {
            match reply.await? {
                Ok(values) => take(&values, &positions, None).map(Ok).map_err(mismatch),
                Err(exception) => Ok(Err(exception)),
            }
        }))
    }

    fn call_all(&self, arguments: &[ArrayRef], rows: usize) -> Result<Attempt<ArrayRef>> {
        let Self { function, result, catches } = *self;
        match function.signature.kind {
            FunctionKind::Scalar | FunctionKind::Table if catches => {
                function.try_evaluate(arguments, rows, result.clone())
            }
            FunctionKind::Scalar | FunctionKind::Table => {
                Ok(Box::pin(function.evaluate(arguments, rows, result.clone())?.map_ok(Ok)))
            }
            FunctionKind::Aggregate { .. } | FunctionKind::WholeGroupAggregate => {
                let lists = arguments.first().and_then(|lists| lists.as_list_opt::<i32>()).ok_or_else(no_group)?;
                let reply = match lists.values().as_binary_opt::<i32>() {
                    Some(partials) => {
                        let (accumulators, merges) = merged_groups(lists, partials);
                        let results = ResultPoints::at_end(rows, 0);
                        function.results(accumulators, merges, results, AccumulatorStorage::Discarded)?
                    }
                    None => function.accumulate(whole_groups(lists)?)?,
                };
                Ok(Box::pin(reply.map_ok(|response| Ok(response.values))))
            }
        }
    }
}

/// Returns those of `rows` that pass the guard of a call.
fn guarded_rows(call: &FunctionCall, batch: &Batch, rows: BooleanBuffer) -> Result<BooleanBuffer> {
    let Some(guard) = call.guard else { return Ok(rows) };
    let guard = batch.rows.column(guard).as_boolean_opt().ok_or_else(|| mismatch("a guard is not BOOLEAN"))?;
    let rows = &rows & guard.values();
    Ok(match guard.nulls() {
        Some(nulls) => &rows & nulls.inner(),
        None => rows,
    })
}

fn columns(batch: &Batch, indexes: &[usize]) -> Vec<ArrayRef> {
    indexes.iter().map(|index| ArrayRef::clone(batch.rows.column(*index))).collect()
}

fn no_group() -> Error {
    mismatch("the argument of an aggregate is not an array of rows or of accumulators")
}

/// Returns the first accumulator of each array, and the merges of the others into it. `partials` has the arrays' values.
fn merged_groups(lists: &ListArray, partials: &BinaryArray) -> (BinaryArray, Merges) {
    let mut accumulators = BinaryBuilder::new();
    let mut merges = Merges::default();
    for (group, bounds) in lists.value_offsets().windows(2).enumerate() {
        let positions = if lists.is_valid(group) { bounds[0]..bounds[1] } else { 0..0 };
        let mut values = positions.map(|position| partials.value(position.unsigned_abs() as usize));
        accumulators.append_option(values.next());
        for other in values {
            merges.groups.push(group as u32);
            merges.accumulators.push(other.to_vec());
        }
    }
    (accumulators.finish(), merges)
}

/// Builds the request that aggregates each array of rows as a new group.
fn whole_groups(lists: &ListArray) -> Result<AccumulateRequest> {
    let rows = lists.values().as_struct_opt().ok_or_else(no_group)?;
    let mut groups = Vec::new();
    let mut positions = Vec::new();
    for (group, bounds) in lists.value_offsets().windows(2).enumerate().filter(|(group, _)| lists.is_valid(*group)) {
        positions.extend(bounds[0].unsigned_abs()..bounds[1].unsigned_abs());
        groups.resize(positions.len(), group as u32);
    }
    Ok(AccumulateRequest {
        accumulators: BinaryArray::new_null(lists.len()),
        retractions: BooleanBuffer::new_unset(groups.len()).into(),
        results: ResultPoints::at_end(lists.len(), groups.len()),
        groups: groups.into(),
        merges: Merges::default(),
        storage: AccumulatorStorage::Discarded,
        arguments: take_arrays(rows.columns(), &UInt32Array::from(positions), None).map_err(mismatch)?,
    })
}
