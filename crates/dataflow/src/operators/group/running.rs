//! Computes running results: the values of a group's aggregates after each of its rows.

use arrow::array::{ArrayRef, UInt32Array};
use arrow::compute::{concat, take};
use weir_types::Result;

use super::{GroupAggregate, failed};
use crate::operators::aggregate::result_columns::{Slots, TableSlice, aggregate_column};
use crate::operators::aggregate::table::Input;

impl GroupAggregate {
    /// Returns the results of each row's group after that row. Like `run`, with each row as its own step.
    pub(crate) fn run_in_order(&mut self, columns: &[ArrayRef], rows: usize) -> Result<Vec<ArrayRef>> {
        let input = Input::new(&self.plan, columns, rows)?;
        let all: Vec<u32> = (0..rows as u32).collect();
        self.table.locate(&input, &all, &mut self.scratch)?;
        let mut next = vec![0; self.table.keys.slots()];
        let step = |&slot: &u32| {
            next[slot as usize] += 1;
            next[slot as usize]
        };
        let steps: Vec<u32> = self.scratch.slots.iter().map(step).collect();
        self.run(columns, &steps)
    }

    /// Accumulates rows in steps, and returns for each row the results of its group after the row's step.
    ///
    /// `steps` has the step number of each row. Within a group, the numbers must not decrease, and rows with equal
    /// numbers are accumulated together.
    pub(crate) fn run(&mut self, columns: &[ArrayRef], steps: &[u32]) -> Result<Vec<ArrayRef>> {
        let input = Input::new(&self.plan, columns, steps.len())?;
        let mut rows: Vec<u32> = (0..steps.len() as u32).collect();
        rows.sort_by_key(|&row| steps[row as usize]);
        let mut results: Vec<Vec<ArrayRef>> = vec![Vec::new(); self.plan.calls.len()];
        for step in rows.chunk_by(|&a, &b| steps[a as usize] == steps[b as usize]) {
            self.table.update(&self.plan, &input, step, &mut self.scratch)?;
            self.note_run();
            let parts = [TableSlice { table: &self.table, slots: Slots::List(&self.scratch.slots) }];
            for (index, (call, results)) in self.plan.calls.iter().zip(&mut results).enumerate() {
                results.push(aggregate_column(&parts, index, call)?);
            }
        }
        let mut places = vec![0; rows.len()];
        (0..).zip(&rows).for_each(|(place, &row)| places[row as usize] = place);
        let places = UInt32Array::from(places);
        let in_order = |parts: Vec<ArrayRef>| {
            let parts: Vec<_> = parts.iter().map(AsRef::as_ref).collect();
            take(&concat(&parts)?, &places, None)
        };
        results.into_iter().map(|parts| in_order(parts).map_err(|error| failed(&error))).collect()
    }
}
