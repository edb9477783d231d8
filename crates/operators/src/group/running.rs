//! Computes running results: the values of a group's aggregates after each of its rows.
//!
//! Built-in calls are computed at once. Each user-defined call needs one request, however many steps there are.

use std::task::{Context, Poll};

use arrow::array::{ArrayRef, UInt32Array};
use arrow::compute::{concat, take};
use hashbrown::HashMap;
use weir_functions::user::ResultPoints;
use weir_types::Result;
use weir_types::graph::AggregateFunction;

use super::{GroupAggregate, failed};
use crate::aggregate::result_columns::{Slots, TableSlice, aggregate_column};
use crate::aggregate::table::Input;
use crate::aggregate::user::{Replies, Steps};

/// Running results that are complete once the workers have replied.
#[derive(Debug)]
pub(crate) struct PendingRun {
    /// The results of the built-in calls.
    results: Vec<ArrayRef>,
    /// `None` if there are no user-defined calls.
    requests: Option<RunRequests>,
}

#[derive(Debug)]
struct RunRequests {
    /// The groups of the requests.
    slots: Vec<u32>,
    /// For each input row, the index of its result in a response.
    points: UInt32Array,
    replies: Replies,
}

impl PendingRun {
    pub(crate) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.requests.as_mut().map_or(Poll::Ready(()), |requests| requests.replies.poll_ready(cx))
    }
}

impl GroupAggregate {
    /// Like [`GroupAggregate::start_run`], with each row as its own step.
    pub(crate) fn start_run_in_order(&mut self, columns: &[ArrayRef], rows: usize) -> Result<PendingRun> {
        let input = Input::new(&self.plan, columns, rows)?;
        let all: Vec<u32> = (0..rows as u32).collect();
        self.table.locate(&input, &all, &mut self.scratch)?;
        let mut next = vec![0; self.table.keys.slots()];
        let step = |&slot: &u32| {
            next[slot as usize] += 1;
            next[slot as usize]
        };
        let steps: Vec<u32> = self.scratch.slots.iter().map(step).collect();
        self.start_run(columns, &steps)
    }

    /// Accumulates rows in steps. The operator must not be used again before [`GroupAggregate::finish_run`] has returned
    /// the results.
    ///
    /// `steps` has the step number of each row. Within a group, the numbers must not decrease, and rows with equal
    /// numbers are accumulated together.
    pub(crate) fn start_run(&mut self, columns: &[ArrayRef], steps: &[u32]) -> Result<PendingRun> {
        let input = Input::new(&self.plan, columns, steps.len())?;
        let mut rows: Vec<u32> = (0..steps.len() as u32).collect();
        self.load_changed_values(&input, &rows, None)?;
        rows.sort_by_key(|&row| steps[row as usize]);
        let is_builtin = |index: &usize| !matches!(self.plan.calls[*index].fold.function, AggregateFunction::User(_));
        let builtins: Vec<usize> = (0..self.plan.calls.len()).filter(is_builtin).collect();
        let mut results: Vec<Vec<ArrayRef>> = vec![Vec::new(); builtins.len()];
        for step in rows.chunk_by(|&a, &b| steps[a as usize] == steps[b as usize]) {
            self.table.update(&self.plan, &input, step, &mut self.scratch)?;
            self.load_list_results(&self.partial_groups(&self.scratch.slots))?;
            self.table.renew_summaries(&self.scratch.slots)?;
            self.note_run();
            let parts = [TableSlice { table: &self.table, slots: Slots::List(&self.scratch.slots) }];
            for (&index, results) in builtins.iter().zip(&mut results) {
                results.push(aggregate_column(&parts, index, &self.plan.calls[index])?);
            }
        }
        let mut places = vec![0; rows.len()];
        (0..).zip(&rows).for_each(|(place, &row)| places[row as usize] = place);
        let places = UInt32Array::from(places);
        let in_order = |parts: Vec<ArrayRef>| {
            let parts: Vec<_> = parts.iter().map(AsRef::as_ref).collect();
            take(&concat(&parts)?, &places, None)
        };
        let results = results.into_iter().map(|parts| in_order(parts).map_err(|error| failed(&error)));
        let results = results.collect::<Result<_>>()?;
        let requests = (!self.user_calls.is_empty()).then(|| self.request_run(columns, &input, steps)).transpose()?;
        Ok(PendingRun { results, requests })
    }

    /// Sends the rows in their input order, and asks for a result after the last row of each step of each group.
    fn request_run(&mut self, columns: &[ArrayRef], input: &Input, steps: &[u32]) -> Result<RunRequests> {
        let all: Vec<u32> = (0..steps.len() as u32).collect();
        self.table.locate(input, &all, &mut self.scratch)?;
        let mut slots = Vec::new();
        let mut group_of = HashMap::new();
        let group = |&slot: &u32| {
            *group_of.entry(slot).or_insert_with(|| {
                slots.push(slot);
                slots.len() as u32 - 1
            })
        };
        let groups: Vec<u32> = self.scratch.slots.iter().map(group).collect();
        let last_rows: HashMap<(u32, u32), u32> = groups.iter().copied().zip(steps.iter().copied()).zip(0..).collect();
        let last_row = |row: u32| last_rows[&(groups[row as usize], steps[row as usize])];
        let ends: Vec<u32> = all.iter().copied().filter(|&row| last_row(row) == row).collect();
        let points = all.iter().map(|&row| ends.partition_point(|&end| end < last_row(row)) as u32).collect();
        let results = ResultPoints {
            groups: ends.iter().map(|&end| groups[end as usize]).collect(),
            positions: ends.iter().map(|&end| end + 1).collect(),
        };
        let steps = Steps { retractions: vec![false; all.len()], rows: all, groups, results };
        let mut replies = Vec::with_capacity(self.user_calls.len());
        for (number, user) in self.user_calls.iter().enumerate() {
            replies.push(user.request(&user.read(columns), &steps, self.stored_groups(number, &slots)?)?);
        }
        Ok(RunRequests { slots, points, replies: Replies::new(replies) })
    }

    /// Returns for each row the results of its group after the row's step, or `None` if a reply is still missing.
    pub(crate) fn finish_run(&mut self, run: &mut PendingRun) -> Result<Option<Vec<ArrayRef>>> {
        if let Some(RunRequests { slots, points, replies }) = &mut run.requests {
            let Some(responses) = replies.take() else { return Ok(None) };
            for (number, response) in responses?.iter().enumerate() {
                self.store(number, slots, response, None)?;
                let results = take(&response.values, points, None).map_err(|error| failed(&error))?;
                run.results.insert(self.user_calls[number].index, results);
            }
        }
        Ok(Some(std::mem::take(&mut run.results)))
    }
}
