//! The requests with which operators apply rows to the accumulators of user-defined aggregate functions.
//!
//! Operators own the accumulators, and workers keep nothing between requests that they could not read again. An operator
//! lists its [`Steps`] once. Each call then omits the rows that its `FILTER` or `DISTINCT` removes.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, StructArray, UInt32Array};
use arrow::compute::{take, take_arrays};
use futures::future::{MaybeDone, maybe_done, try_join_all};
use tokio::task::JoinError;
use weir_functions::user::{AccumulateRequest, AccumulateResponse, AccumulatorStorage, Merges, Reply, ResultPoints};
use weir_state::values::{Data, Values};
use weir_types::function::aggregate_state_fields;
use weir_types::graph::{AggregateFunction, AggregateSpec};
use weir_types::{Error, Result};

use super::accumulator::{Accumulator, Fold};
use super::views::{Owners, Views};
use crate::user_function::{UserFunction, UserFunctions, mismatch};

/// One call of a user-defined aggregate function.
#[derive(Clone, Debug)]
pub struct UserAggregate {
    /// The index among all calls of the operator.
    pub(crate) index: usize,
    /// The input column with the row of arguments.
    arguments: usize,
    filter: Option<usize>,
    is_distinct: bool,
    function: UserFunction,
}

/// Rows to apply to the groups of a request, in order, and the points at which results are needed.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    pub(crate) rows: Vec<u32>,
    /// For each row, the index of its group in the request.
    pub(crate) groups: Vec<u32>,
    pub(crate) retractions: Vec<bool>,
    pub(crate) results: ResultPoints,
}

impl Steps {
    pub(crate) fn push(&mut self, row: u32, group: u32, is_retraction: bool) {
        self.rows.push(row);
        self.groups.push(group);
        self.retractions.push(is_retraction);
    }

    /// Asks for the result of a group after the rows so far, and returns its index. Peers share one result.
    pub(crate) fn push_result(&mut self, group: u32) -> u32 {
        let position = self.rows.len() as u32;
        let ResultPoints { groups, positions } = &mut self.results;
        if (groups.last(), positions.last()) != (Some(&group), Some(&position)) {
            groups.push(group);
            positions.push(position);
        }
        groups.len() as u32 - 1
    }

    /// Returns the steps for which `is_kept` holds. It receives the index of each.
    fn retained(&self, is_kept: impl Fn(usize) -> bool) -> Self {
        let mut kept = Self::default();
        let mut positions = Vec::with_capacity(self.rows.len() + 1);
        for (step, &row) in self.rows.iter().enumerate() {
            positions.push(kept.rows.len() as u32);
            if is_kept(step) {
                kept.push(row, self.groups[step], self.retractions[step]);
            }
        }
        positions.push(kept.rows.len() as u32);
        kept.results = ResultPoints {
            groups: self.results.groups.clone(),
            positions: self.results.positions.iter().map(|&position| positions[position as usize]).collect(),
        };
        kept
    }
}

/// The groups of a request, whose large views are stored by entry.
pub(crate) struct StoredGroups<'a> {
    pub(crate) slots: &'a [u32],
    /// The accumulator of each group, or NULL for a new one.
    pub(crate) accumulators: BinaryArray,
    pub(crate) views: &'a Views,
    pub(crate) owners: Owners<'a>,
}

impl UserAggregate {
    /// Returns the user-defined calls among `aggregates`.
    pub fn all(aggregates: &[AggregateSpec], functions: &UserFunctions) -> Result<Vec<Self>> {
        let mut calls = Vec::new();
        for (index, call) in aggregates.iter().enumerate() {
            let Some(id) = call.user_function() else { continue };
            let arguments = call.argument.ok_or_else(|| mismatch("an aggregate has no arguments"))?;
            let function = functions.get(id)?;
            calls.push(Self { index, arguments, filter: call.filter, is_distinct: call.distinct, function });
        }
        Ok(calls)
    }

    /// Returns the indexes of the input columns that a request needs: the arguments, and the filter if there is one.
    pub(crate) fn read_columns(&self) -> impl Iterator<Item = usize> + use<> {
        std::iter::once(self.arguments).chain(self.filter)
    }

    /// Selects [`UserAggregate::read_columns`] from all input columns.
    pub(crate) fn read(&self, columns: &[ArrayRef]) -> Vec<ArrayRef> {
        self.read_columns().map(|column| ArrayRef::clone(&columns[column])).collect()
    }

    /// Sends a request. `read` has the columns of [`UserAggregate::read_columns`], which the rows of `steps` index.
    pub(crate) fn request(
        &self,
        read: &[ArrayRef],
        steps: &Steps,
        groups: StoredGroups<'_>,
    ) -> Result<Reply<AccumulateResponse>> {
        let StoredGroups { slots, accumulators, views, owners } = groups;
        let steps = filtered(read, steps)?;
        let storage = AccumulatorStorage::WithViews(views.reader(owners, slots));
        if !self.is_distinct || steps.rows.is_empty() {
            return self.send(read, steps, (accumulators, Merges::default()), storage);
        }
        let rows = take(&read[0], &UInt32Array::from(steps.rows.clone()), None).map_err(mismatch)?;
        let Data::Bytes(rows) = Values::for_key(&rows)?.data else { return Err(not_a_row()) };
        let values = BinaryArray::from_iter_values((0..steps.rows.len()).map(|row| rows.value(row)));
        let distinct = views.distinct_rows((owners, slots), &steps.groups, values);
        let may_block = distinct.may_block();
        let call = self.clone();
        let read = read.to_vec();
        let count_and_send = move || {
            let changes = distinct.count(&steps.groups, &steps.retractions)?;
            call.send(&read, steps.retained(|step| changes[step]), (accumulators, Merges::default()), storage)
        };
        if !may_block {
            return count_and_send();
        }
        // The operator's thread must not wait for the disk.
        let sending = tokio::task::spawn_blocking(count_and_send);
        Ok(Box::pin(async move {
            let interrupted =
                |error: JoinError| Error::internal("counting was interrupted").with_detail(error.to_string());
            sending.await.map_err(interrupted)??.await
        }))
    }

    /// Like [`UserAggregate::request`], for accumulators that contain their views. The call must not be `DISTINCT`.
    pub(crate) fn request_with_merges(
        &self,
        read: &[ArrayRef],
        steps: &Steps,
        accumulators: BinaryArray,
        merges: Merges,
    ) -> Result<Reply<AccumulateResponse>> {
        if self.is_distinct {
            return Err(mismatch("the accumulators of a DISTINCT call cannot be merged"));
        }
        self.send(read, filtered(read, steps)?, (accumulators, merges), AccumulatorStorage::Whole)
    }

    /// Asks for the result of each group.
    pub(crate) fn request_results(&self, groups: StoredGroups<'_>) -> Result<Reply<AccumulateResponse>> {
        let results = ResultPoints::at_end(groups.slots.len(), 0);
        let storage = AccumulatorStorage::WithViews(groups.views.reader(groups.owners, groups.slots));
        self.function.results(groups.accumulators, Merges::default(), results, storage)
    }

    fn send(
        &self,
        read: &[ArrayRef],
        steps: Steps,
        (accumulators, merges): (BinaryArray, Merges),
        storage: AccumulatorStorage,
    ) -> Result<Reply<AccumulateResponse>> {
        let arguments = read[0].as_struct_opt().ok_or_else(not_a_row)?;
        self.function.accumulate(AccumulateRequest {
            accumulators,
            merges,
            groups: steps.groups.into(),
            retractions: steps.retractions.into(),
            arguments: take_arrays(arguments.columns(), &UInt32Array::from(steps.rows), None).map_err(mismatch)?,
            results: steps.results,
            storage,
        })
    }
}

/// Returns the steps whose rows pass the filter among the `read` columns.
fn filtered(read: &[ArrayRef], steps: &Steps) -> Result<Steps> {
    let Some(filter) = read.get(1) else { return Ok(steps.retained(|_| true)) };
    let filter = filter.as_boolean_opt().ok_or_else(|| mismatch("a filter is not BOOLEAN"))?;
    let passes = |row: usize| filter.is_valid(row) && filter.value(row);
    Ok(steps.retained(|step| passes(steps.rows[step] as usize)))
}

fn not_a_row() -> Error {
    mismatch("the arguments are not a row")
}

/// Sets the state of a user-defined call in `slots`: a row of an accumulator and a result for each.
pub(crate) fn store_states(
    states: &mut Accumulator,
    slots: &[u32],
    accumulators: BinaryArray,
    results: ArrayRef,
) -> Result<()> {
    let fields = aggregate_state_fields(results.data_type());
    let columns: Vec<ArrayRef> = vec![Arc::new(accumulators), results];
    let values: ArrayRef = Arc::new(StructArray::try_new(fields, columns, None).map_err(mismatch)?);
    let overwrite = Fold { function: AggregateFunction::LastValue, single_precision: false, distinct: false };
    let rows: Vec<u32> = (0..slots.len() as u32).collect();
    states.update(overwrite, Some(&Values::new(&values)?), &rows, slots)
}

/// The replies of all user-defined calls of an operator.
pub(crate) struct Replies(MaybeDone<Reply<Vec<AccumulateResponse>>>);

impl Replies {
    pub(crate) fn new(replies: Vec<Reply<AccumulateResponse>>) -> Self {
        let replies: Reply<_> = Box::pin(try_join_all(replies));
        Self(maybe_done(replies))
    }

    pub(crate) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.0).poll(cx)
    }

    /// Returns the responses once [`Replies::poll_ready`] has seen all of them.
    pub(crate) fn take(&mut self) -> Option<Result<Vec<AccumulateResponse>>> {
        Pin::new(&mut self.0).take_output()
    }
}

impl fmt::Debug for Replies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replies").finish_non_exhaustive()
    }
}
