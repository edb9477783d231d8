//! User-defined aggregate functions in the updating aggregate.
//!
//! For each batch, the operator sends the accumulators of the touched groups with their rows, and applies the batch when
//! all replies have arrived. The next batch needs the new accumulators, so only one is in flight. The entries of large
//! views are not sent along; the worker reads those that it needs ([`crate::aggregate::views`]).
//!
//! The result of a window is requested only when the window closes, because computing it may change the accumulator.

use std::fmt;
use std::task::{Context, Poll};

use arrow::array::{Array, ArrayRef, AsArray, new_null_array};
use hashbrown::HashMap;
use weir_functions::user::{AccumulateResponse, Reply, ResultPoints};
use weir_state::spill::EntryStores;
use weir_types::Result;

use super::GroupAggregate;
use super::changes::Changes;
use crate::aggregate::result_columns::{Slots, TableSlice, aggregate_column};
use crate::aggregate::table::Input;
use crate::aggregate::user::{Replies, Steps, StoredGroups, UserAggregate, store_states};
use crate::aggregate::views::Owners;
use crate::element::Batch;
use crate::operator::{Collector, Progress};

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
    pub fn with_user_calls(self, user_calls: Vec<UserAggregate>) -> Self {
        Self { user_calls, ..self }
    }

    /// Returns the touched groups that have rows after the batch. They are the groups of the requests.
    pub(super) fn remaining_groups(&self) -> Vec<u32> {
        self.touched.slots.iter().copied().filter(|slot| self.exists(*slot)).collect()
    }

    /// Returns the state of the groups in `slots` for a request. `number` is an index into `user_calls`.
    pub(super) fn stored_groups<'a>(&'a self, number: usize, slots: &'a [u32]) -> Result<StoredGroups<'a>> {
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
        Ok(StoredGroups {
            slots,
            accumulators: accumulators.collect(),
            views: &self.views[number],
            owners: Owners::Keys(&self.table.keys),
        })
    }

    /// Removes the entries of a group's views. Call this before removing the group's key.
    pub(super) fn drop_views(&self, slot: u32) -> Result<()> {
        self.views.iter().try_for_each(|views| views.drop_group(Owners::Keys(&self.table.keys), slot))
    }

    /// See [`crate::operator::Keyed::use_entry_stores`].
    pub(super) fn spill_views(&mut self, stores: &mut EntryStores) -> Result<()> {
        self.views.iter_mut().try_for_each(|views| views.use_store(&self.plan, &self.table.keys, stores))
    }

    /// Sends the requests for a batch.
    pub(super) fn request(&self, batch: &Batch, input: Input, changes: Changes) -> Result<PendingRequests> {
        for &slot in &self.touched.emptied {
            self.drop_views(slot)?;
        }
        let slots = self.remaining_groups();
        let group_of: HashMap<u32, u32> = slots.iter().copied().zip(0..).collect();
        let mut steps = Steps::default();
        for (&row, slot) in changes.rows.iter().zip(&self.scratch.slots) {
            if let Some(&group) = group_of.get(slot) {
                steps.push(row, group, changes.retracted.as_ref().is_some_and(|retracted| retracted[row as usize]));
            }
        }
        steps.results = ResultPoints::at_end(if self.emits_changes() { slots.len() } else { 0 }, steps.rows.len());
        let request = |(number, user): (usize, &UserAggregate)| {
            user.request(&user.read(batch.rows.columns()), &steps, self.stored_groups(number, &slots)?)
        };
        let replies = self.user_calls.iter().enumerate().map(request).collect::<Result<_>>()?;
        Ok(PendingRequests::new(Purpose::ApplyBatch(Box::new(input), changes), replies))
    }

    /// Requests the results of the touched groups, whose windows close.
    pub(super) fn request_window_results(&self) -> Result<PendingRequests> {
        let request = |(number, user): (usize, &UserAggregate)| {
            user.request_results(self.stored_groups(number, &self.touched.slots)?)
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
        let results = results.cloned().unwrap_or_else(|| new_null_array(response.values.data_type(), slots.len()));
        let states = &mut self.table.accumulators[self.user_calls[number].index];
        store_states(states, slots, response.accumulators.clone(), results)?;
        self.views[number].apply(Owners::Keys(&self.table.keys), slots, &response.view_changes)
    }
}
