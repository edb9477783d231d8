//! User-defined aggregates with a `merge` method in window aggregates.
//!
//! The state of such a call in a slice or a session is a list of partial accumulators. Merging slices or sessions
//! concatenates their lists, like those of `ARRAY_AGG`, and needs no worker. A window emits its list, and the next operator
//! merges the accumulators and computes the result.
//!
//! The rows that a batch adds to a group are a *run*. A NULL in the list marks the run's position until the worker has
//! replied, so rows keep their order even if sessions merge within the batch. A run merges the accumulators before it,
//! and continues the result. As in Flink, `merge` is therefore called only if a window has several slices or sessions.

use std::collections::BTreeMap;
use std::ops::Range;
use std::task::{Context, Poll};

use arrow::array::{ArrayRef, BinaryArray, BinaryBuilder};
use weir_functions::user::Merges;
use weir_types::{Error, Result};

use super::accumulator::Accumulator;
use super::list::List;
use super::table::GroupTable;
use super::user::{Replies, Steps, UserAggregate};

/// The user-defined calls of a window aggregate, and their work for one batch. `Place` identifies a table of groups.
#[derive(Debug, Default)]
pub(crate) struct Partials<Place> {
    calls: Vec<UserAggregate>,
    /// The rows of each run, by the table and the slot of their group.
    runs: BTreeMap<(Place, u32), Vec<Vec<u32>>>,
    /// For each call and run, the part of the list that the reply replaces.
    pending: Option<(Vec<Vec<Range<usize>>>, Replies)>,
}

/// The new accumulators of the runs in one table.
#[derive(Default)]
pub(crate) struct Replacements(Vec<Replacement>);

struct Replacement {
    call: usize,
    slot: u32,
    range: Range<usize>,
    accumulator: Vec<u8>,
}

impl<Place: Copy + Ord> Partials<Place> {
    pub(crate) fn new(calls: Vec<UserAggregate>) -> Self {
        Self { calls, runs: BTreeMap::new(), pending: None }
    }

    /// Adds `rows` of the batch to the groups in `slots`.
    pub(crate) fn add(&mut self, table: &mut GroupTable, place: Place, rows: &[u32], slots: &[u32]) -> Result<()> {
        if self.calls.is_empty() {
            return Ok(());
        }
        for (&row, &slot) in rows.iter().zip(slots) {
            if let Some(run) = self.runs_of(table, place, slot)?.last_mut() {
                run.push(row);
            }
        }
        Ok(())
    }

    /// Prepares for [`GroupTable::absorb`]. Later rows follow all accumulators of both groups.
    pub(crate) fn absorb(&mut self, table: &mut GroupTable, place: Place, from: u32, into: u32) -> Result<()> {
        if let Some(mut earlier) = self.runs.remove(&(place, from)) {
            let runs = self.runs_of(table, place, into)?;
            earlier.append(runs);
            *runs = earlier;
        }
        Ok(())
    }

    /// Returns the runs of a group, and starts one at the end of its lists if it has none.
    fn runs_of(&mut self, table: &mut GroupTable, place: Place, slot: u32) -> Result<&mut Vec<Vec<u32>>> {
        let runs = self.runs.entry((place, slot)).or_default();
        if runs.is_empty() {
            runs.push(Vec::new());
            self.calls.iter().try_for_each(|call| change_list(table, call.index, slot, List::push_null))?;
        }
        Ok(runs)
    }

    /// Sends the runs of the batch with these `columns`, if there are any.
    pub(crate) fn request<'t>(
        &mut self,
        columns: &[ArrayRef],
        table_at: impl Fn(Place) -> Option<&'t GroupTable>,
    ) -> Result<()> {
        if self.runs.is_empty() {
            return Ok(());
        }
        let mut steps = Steps::default();
        for (group, run) in (0_u32..).zip(self.runs.values().flatten()) {
            for &row in run {
                steps.push(row, group, false);
            }
        }
        let mut replaced = Vec::new();
        let mut replies = Vec::new();
        for call in &self.calls {
            let mut accumulators = BinaryBuilder::new();
            let mut merges = Merges::default();
            let mut ranges = Vec::new();
            for &(place, slot) in self.runs.keys() {
                let Some(Accumulator::List { lists, .. }) =
                    table_at(place).map(|table| &table.accumulators[call.index])
                else {
                    return Err(no_list());
                };
                for (range, continued) in continued_by_runs(lists.get(slot)) {
                    accumulators.append_option(continued.first());
                    for other in continued.iter().skip(1) {
                        merges.groups.push(ranges.len() as u32);
                        merges.accumulators.push(other.to_vec());
                    }
                    ranges.push(range);
                }
            }
            replies.push(call.request_with_merges(&call.read(columns), &steps, accumulators.finish(), merges)?);
            replaced.push(ranges);
        }
        self.pending = Some((replaced, Replies::new(replies)));
        Ok(())
    }

    pub(crate) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.pending.as_mut().map_or(Poll::Ready(()), |(_, replies)| replies.poll_ready(cx))
    }

    /// Returns the changes to each table, which end the batch, or `None` if a reply is still missing.
    pub(crate) fn finish(&mut self) -> Result<Option<BTreeMap<Place, Replacements>>> {
        let mut changes: BTreeMap<Place, Replacements> = BTreeMap::new();
        let Some((replaced, replies)) = &mut self.pending else { return Ok(Some(changes)) };
        let Some(responses) = replies.take() else { return Ok(None) };
        for ((call, ranges), response) in self.calls.iter().zip(std::mem::take(replaced)).zip(responses?) {
            let groups = self.runs.iter().flat_map(|(group, runs)| std::iter::repeat_n(*group, runs.len()));
            let accumulators: &BinaryArray = &response.accumulators;
            for (((place, slot), range), accumulator) in groups.zip(ranges).zip(accumulators) {
                let accumulator = accumulator.ok_or_else(no_list)?.to_vec();
                changes.entry(place).or_default().0.push(Replacement { call: call.index, slot, range, accumulator });
            }
        }
        self.runs.clear();
        self.pending = None;
        Ok(Some(changes))
    }
}

impl Replacements {
    pub(crate) fn apply(self, table: &mut GroupTable) -> Result<()> {
        // A replacement moves the later values of its list.
        for Replacement { call, slot, range, accumulator } in self.0.into_iter().rev() {
            change_list(table, call, slot, |list| list.replace(range, &accumulator))?;
        }
        Ok(())
    }
}

/// Returns for each run in a list the accumulators that it merges and continues, and the range of those and its mark.
fn continued_by_runs(list: &List) -> Vec<(Range<usize>, Vec<&[u8]>)> {
    let mut runs = Vec::new();
    let mut start = 0;
    let mut before: Vec<&[u8]> = Vec::new();
    for (range, value) in list.binary_values() {
        if let Some(accumulator) = value {
            before.push(accumulator);
        } else {
            runs.push((start..range.end, std::mem::take(&mut before)));
            start = range.end;
        }
    }
    runs
}

fn change_list(table: &mut GroupTable, call: usize, slot: u32, change: impl FnOnce(&mut List)) -> Result<()> {
    let Accumulator::List { lists, heap, .. } = &mut table.accumulators[call] else { return Err(no_list()) };
    let list = lists.get_mut(slot);
    *heap -= list.len();
    change(list);
    *heap += list.len();
    Ok(())
}

fn no_list() -> Error {
    Error::internal("a window has no partial accumulators for a user-defined call")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_continues_its_accumulator_whatever_its_size() {
        let mut list = List::default();
        for batch in 0..4 {
            list.push_null();
            let (range, continued) = continued_by_runs(&list).remove(0);
            assert_eq!(continued.concat().len(), batch * 100_000);
            list.replace(range, &vec![0; (batch + 1) * 100_000]);
            assert_eq!(list.binary_values().count(), 1);
        }
    }
}
