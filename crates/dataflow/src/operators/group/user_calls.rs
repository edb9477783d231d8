//! User-defined aggregate functions in the updating aggregate.
//!
//! The operator owns the accumulators, and workers keep nothing between requests. For each batch, it sends the
//! accumulators of the touched groups with their rows, and applies the batch when all replies have arrived. The next
//! batch needs the new accumulators, so only one is in flight.
//!
//! The result of a window is requested only when the window closes, because computing it may change the accumulator.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, StructArray, UInt32Array, new_empty_array};
use arrow::compute::take_arrays;
use futures::future::{MaybeDone, maybe_done, try_join_all};
use hashbrown::HashMap;
use weir_functions::user::{AccumulateRequest, AccumulateResponse, Reply};
use weir_state::values::Values;
use weir_types::Result;
use weir_types::function::aggregate_state_fields;
use weir_types::graph::{AggregateFunction, GroupAggregateSpec};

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
    function: UserFunction,
}

impl UserAggregate {
    /// Returns the user-defined calls of an aggregate.
    pub(crate) fn all(spec: &GroupAggregateSpec, functions: &UserFunctions) -> Result<Vec<Self>> {
        let mut calls = Vec::new();
        for (index, call) in spec.aggregates.iter().enumerate() {
            let Some(id) = call.user_function() else { continue };
            let arguments = call.argument.ok_or_else(|| mismatch("an aggregate has no arguments"))?;
            calls.push(Self { index, arguments, function: functions.get(id)? });
        }
        Ok(calls)
    }
}

/// The requests for the touched groups, which wait for the workers.
pub(super) struct PendingRequests {
    purpose: Purpose,
    replies: MaybeDone<Reply<Vec<AccumulateResponse>>>,
}

/// The step that follows the replies.
enum Purpose {
    ApplyBatch(Box<Input>, Changes),
    CloseWindows,
}

impl PendingRequests {
    fn new(purpose: Purpose, replies: Vec<Reply<AccumulateResponse>>) -> Self {
        let replies: Reply<_> = Box::pin(try_join_all(replies));
        Self { purpose, replies: maybe_done(replies) }
    }

    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.replies).poll(cx)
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

    /// Sends the requests for a batch.
    pub(super) fn request(&self, batch: &Batch, input: Input, changes: Changes) -> Result<PendingRequests> {
        let slots = self.remaining_groups();
        let group_of: HashMap<u32, u32> = slots.iter().copied().zip(0..).collect();
        let parts = [TableSlice { table: &self.table, slots: Slots::List(&slots) }];
        let mut replies = Vec::with_capacity(self.user_calls.len());
        for user in &self.user_calls {
            let call = &self.plan.calls[user.index];
            let states = aggregate_column(&parts, user.index, call)?;
            let stored = states.as_struct().column(0).as_binary::<i32>();
            // A group that has lost all its rows within the batch starts again.
            let accumulators = slots.iter().enumerate().map(|(group, slot)| {
                (states.is_valid(group) && !self.touched.was_emptied(*slot)).then(|| stored.value(group))
            });
            let passing =
                changes.rows.iter().zip(&self.scratch.slots).filter(|(row, _)| input.passes(call.filter, **row));
            let (rows, groups): (Vec<u32>, Vec<u32>) =
                passing.filter_map(|(row, slot)| Some((*row, *group_of.get(slot)?))).unzip();
            let is_retraction =
                |row: &u32| changes.retracted.as_ref().is_some_and(|retracted| retracted[*row as usize]);
            let arguments = batch
                .rows
                .column(user.arguments)
                .as_struct_opt()
                .ok_or_else(|| mismatch("the arguments are not a row"))?;
            replies.push(user.function.accumulate(AccumulateRequest {
                accumulators: accumulators.collect(),
                groups: groups.into(),
                needs_values: self.closing.is_none(),
                retractions: BooleanArray::from(rows.iter().map(is_retraction).collect::<Vec<_>>()),
                arguments: take_arrays(arguments.columns(), &UInt32Array::from(rows), None).map_err(mismatch)?,
            })?);
        }
        Ok(PendingRequests::new(Purpose::ApplyBatch(Box::new(input), changes), replies))
    }

    /// Requests the results of the touched groups, whose windows close.
    pub(super) fn request_window_results(&self) -> Result<PendingRequests> {
        let parts = [TableSlice { table: &self.table, slots: Slots::List(&self.touched.slots) }];
        let request = |user: &UserAggregate| {
            let states = aggregate_column(&parts, user.index, &self.plan.calls[user.index])?;
            let stored = states.as_struct().column(0).as_binary::<i32>();
            user.function.accumulate(AccumulateRequest {
                accumulators: (0..states.len())
                    .map(|group| states.is_valid(group).then(|| stored.value(group)))
                    .collect(),
                groups: Vec::<u32>::new().into(),
                retractions: Vec::<bool>::new().into(),
                arguments: user.function.signature.arguments.iter().map(new_empty_array).collect(),
                needs_values: true,
            })
        };
        Ok(PendingRequests::new(Purpose::CloseWindows, self.user_calls.iter().map(request).collect::<Result<_>>()?))
    }

    /// Completes the pending step if its replies have arrived.
    pub(super) fn resume_pending(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        let Some(mut pending) = self.pending.take() else { return Ok(Progress::Done) };
        let Some(responses) = Pin::new(&mut pending.replies).take_output() else {
            self.pending = Some(pending);
            return Ok(Progress::More);
        };
        match pending.purpose {
            Purpose::ApplyBatch(input, changes) => self.apply(&input, &changes, &responses?, out)?,
            Purpose::CloseWindows => {
                self.store(&responses?)?;
                self.emit_closed(out)?;
            }
        }
        Ok(Progress::Done)
    }

    /// Stores the accumulators and results that the workers have returned.
    pub(super) fn store(&mut self, responses: &[AccumulateResponse]) -> Result<()> {
        let overwrite = Fold { function: AggregateFunction::LastValue, single_precision: false, distinct: false };
        for (user, AccumulateResponse { accumulators, values }) in self.user_calls.iter().zip(responses) {
            let slots = self.remaining_groups();
            let rows: Vec<u32> = (0..slots.len() as u32).collect();
            let columns: Vec<ArrayRef> = vec![Arc::new(accumulators.clone()), Arc::clone(values)];
            let states: ArrayRef = Arc::new(
                StructArray::try_new(aggregate_state_fields(values.data_type()), columns, None).map_err(mismatch)?,
            );
            self.table.accumulators[user.index].update(overwrite, Some(&Values::new(&states)?), &rows, &slots)?;
        }
        Ok(())
    }
}
