//! User-defined aggregate functions in the updating aggregate.
//!
//! The operator owns the accumulators, and workers keep nothing between requests. For each batch, it sends the
//! accumulators of the touched groups with their rows, and applies the batch when all replies have arrived. The next
//! batch needs the new accumulators, so only one is in flight. The entries of large views are not sent along; the worker
//! reads those that it needs ([`super::views`]).
//!
//! The result of a window is requested only when the window closes, because computing it may change the accumulator.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use arrow::array::{Array, ArrayRef, AsArray, StructArray, UInt32Array, new_empty_array, new_null_array};
use arrow::compute::take_arrays;
use futures::future::{MaybeDone, maybe_done, try_join_all};
use hashbrown::HashMap;
use weir_functions::user::{AccumulateRequest, AccumulateResponse, Reply, ResultPoints};
use weir_state::values::Values;
use weir_types::Result;
use weir_types::function::aggregate_state_fields;
use weir_types::graph::{AggregateFunction, AggregateSpec};

use super::GroupAggregate;
use super::changes::Changes;
use crate::element::Batch;
use crate::operator::{Collector, Progress};
use crate::operators::aggregate::accumulator::Fold;
use crate::operators::aggregate::result_columns::{Slots, TableSlice, aggregate_column};
use crate::operators::aggregate::table::Input;
use crate::operators::user_function::{UserFunction, UserFunctions, mismatch};

/// One call of a user-defined aggregate function.
#[derive(Clone, Debug)]
pub(crate) struct UserAggregate {
    /// The index among all calls of the operator.
    pub(super) index: usize,
    /// The input column with the row of arguments.
    arguments: usize,
    pub(super) function: UserFunction,
}

impl UserAggregate {
    /// Returns the user-defined calls among `aggregates`.
    pub(crate) fn all(aggregates: &[AggregateSpec], functions: &UserFunctions) -> Result<Vec<Self>> {
        let mut calls = Vec::new();
        for (index, call) in aggregates.iter().enumerate() {
            let Some(id) = call.user_function() else { continue };
            let arguments = call.argument.ok_or_else(|| mismatch("an aggregate has no arguments"))?;
            calls.push(Self { index, arguments, function: functions.get(id)? });
        }
        Ok(calls)
    }

    /// Returns the arguments in `rows` of the input `columns`.
    pub(super) fn arguments(&self, columns: &[ArrayRef], rows: Vec<u32>) -> Result<Vec<ArrayRef>> {
        let arguments =
            columns[self.arguments].as_struct_opt().ok_or_else(|| mismatch("the arguments are not a row"))?;
        take_arrays(arguments.columns(), &UInt32Array::from(rows), None).map_err(mismatch)
    }
}

/// The replies of all user-defined calls of an operator.
pub(super) struct Replies(MaybeDone<Reply<Vec<AccumulateResponse>>>);

impl Replies {
    pub(super) fn new(replies: Vec<Reply<AccumulateResponse>>) -> Self {
        let replies: Reply<_> = Box::pin(try_join_all(replies));
        Self(maybe_done(replies))
    }

    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.0).poll(cx)
    }

    /// Returns the responses once [`Replies::poll_ready`] has seen all of them.
    pub(super) fn take(&mut self) -> Option<Result<Vec<AccumulateResponse>>> {
        Pin::new(&mut self.0).take_output()
    }
}

impl fmt::Debug for Replies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replies").finish_non_exhaustive()
    }
}

/// The requests for the touched groups, which wait for the workers.
pub(super) struct PendingRequests {
    purpose: Purpose,
    replies: Replies,
}

/// The step that follows the replies.
enum Purpose {
    ApplyBatch(Box<Input>, Changes),
    CloseWindows,
}

impl PendingRequests {
    fn new(purpose: Purpose, replies: Vec<Reply<AccumulateResponse>>) -> Self {
        Self { purpose, replies: Replies::new(replies) }
    }

    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.replies.poll_ready(cx)
    }
}

impl fmt::Debug for PendingRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingRequests").finish_non_exhaustive()
    }
}

impl GroupAggregate {
    /// Provides the functions for the user-defined calls.
    pub(crate) fn with_user_calls(self, user_calls: Vec<UserAggregate>) -> Self {
        Self { user_calls, ..self }
    }

    /// Returns the touched groups that have rows after the batch. They are the groups of the requests.
    pub(super) fn remaining_groups(&self) -> Vec<u32> {
        self.touched.slots.iter().copied().filter(|slot| self.exists(*slot)).collect()
    }

    /// Returns a request without rows and results for the groups in `slots`. `number` is an index into `user_calls`.
    pub(super) fn request_for(&self, number: usize, slots: &[u32]) -> Result<AccumulateRequest> {
        let user = &self.user_calls[number];
        let parts = [TableSlice { table: &self.table, slots: Slots::List(slots) }];
        let states = aggregate_column(&parts, user.index, &self.plan.calls[user.index])?;
        let stored = states.as_struct().column(0).as_binary::<i32>();
        // A group that has lost all its rows within the batch starts again.
        let starts_again = |slot: u32| !self.touched.emptied.is_empty() && self.touched.was_emptied(slot);
        let accumulators = slots
            .iter()
            .enumerate()
            .map(|(group, &slot)| (states.is_valid(group) && !starts_again(slot)).then(|| stored.value(group)));
        Ok(AccumulateRequest {
            accumulators: accumulators.collect(),
            groups: Vec::<u32>::new().into(),
            retractions: Vec::<bool>::new().into(),
            arguments: user.function.signature.arguments.iter().map(new_empty_array).collect(),
            results: ResultPoints::default(),
            views: Some(self.views[number].reader(&self.table.keys, slots)),
        })
    }

    /// Sends the requests for a batch.
    pub(super) fn request(&self, batch: &Batch, input: Input, changes: Changes) -> Result<PendingRequests> {
        let slots = self.remaining_groups();
        let group_of: HashMap<u32, u32> = slots.iter().copied().zip(0..).collect();
        let mut replies = Vec::with_capacity(self.user_calls.len());
        for (number, user) in self.user_calls.iter().enumerate() {
            let filter = self.plan.calls[user.index].filter;
            let passing = changes.rows.iter().zip(&self.scratch.slots).filter(|(row, _)| input.passes(filter, **row));
            let (rows, groups): (Vec<u32>, Vec<u32>) =
                passing.filter_map(|(row, slot)| Some((*row, *group_of.get(slot)?))).unzip();
            let is_retraction =
                |row: &u32| changes.retracted.as_ref().is_some_and(|retracted| retracted[*row as usize]);
            replies.push(user.function.accumulate(AccumulateRequest {
                groups: groups.into(),
                retractions: rows.iter().map(is_retraction).collect::<Vec<_>>().into(),
                results: ResultPoints::at_end(if self.emits_changes() { slots.len() } else { 0 }, rows.len()),
                arguments: user.arguments(batch.rows.columns(), rows)?,
                ..self.request_for(number, &slots)?
            })?);
        }
        Ok(PendingRequests::new(Purpose::ApplyBatch(Box::new(input), changes), replies))
    }

    /// Requests the results of the touched groups, whose windows close.
    pub(super) fn request_window_results(&self) -> Result<PendingRequests> {
        let slots = &self.touched.slots;
        let request = |(number, user): (usize, &UserAggregate)| {
            let results = ResultPoints::at_end(slots.len(), 0);
            user.function.accumulate(AccumulateRequest { results, ..self.request_for(number, slots)? })
        };
        let replies = self.user_calls.iter().enumerate().map(request).collect::<Result<_>>()?;
        Ok(PendingRequests::new(Purpose::CloseWindows, replies))
    }

    /// Completes the pending step if its replies have arrived.
    pub(super) fn resume_pending(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        let Some(mut pending) = self.pending.take() else { return Ok(Progress::Done) };
        let Some(responses) = pending.replies.take() else {
            self.pending = Some(pending);
            return Ok(Progress::More);
        };
        match pending.purpose {
            Purpose::ApplyBatch(input, changes) => self.apply(&input, &changes, &responses?, out)?,
            Purpose::CloseWindows => {
                self.store_touched(&responses?)?;
                self.emit_closed(out)?;
            }
        }
        Ok(Progress::Done)
    }

    /// Stores the responses for the touched groups.
    pub(super) fn store_touched(&mut self, responses: &[AccumulateResponse]) -> Result<()> {
        for (number, response) in responses.iter().enumerate() {
            let results = Some(&response.values).filter(|values| !values.is_empty());
            self.store(number, &self.remaining_groups(), response, results)?;
        }
        Ok(())
    }

    /// Stores the accumulators of the groups in `slots`, with their `results` if the operator needs those later.
    pub(super) fn store(
        &mut self,
        number: usize,
        slots: &[u32],
        response: &AccumulateResponse,
        results: Option<&ArrayRef>,
    ) -> Result<()> {
        let result_type = response.values.data_type();
        let results = results.cloned().unwrap_or_else(|| new_null_array(result_type, slots.len()));
        let columns: Vec<ArrayRef> = vec![Arc::new(response.accumulators.clone()), results];
        let states: ArrayRef =
            Arc::new(StructArray::try_new(aggregate_state_fields(result_type), columns, None).map_err(mismatch)?);
        let overwrite = Fold { function: AggregateFunction::LastValue, single_precision: false, distinct: false };
        let rows: Vec<u32> = (0..slots.len() as u32).collect();
        let accumulator = &mut self.table.accumulators[self.user_calls[number].index];
        accumulator.update(overwrite, Some(&Values::new(&states)?), &rows, slots)?;
        self.views[number].apply(&self.table.keys, slots, &response.view_changes)
    }
}
