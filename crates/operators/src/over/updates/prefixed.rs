//! Compares the rows of a key whose frames start at the first row, and skips those in its [prefix](super::super::prefixes).

use arrow::array::{ArrayRef, UInt32Array};
use arrow::compute::{concat, take};
use weir_types::Result;
use weir_types::graph::{AggregateFunction, AggregateSpec, OverSpec};

use super::{Updating, differing, failed};
use crate::aggregate::plan::Call;
use crate::element::Batch;
use crate::over::compared::{Change, Compared};
use crate::over::prefixes::Prefix;
use crate::over::span_totals::stored_arguments;
use crate::sorted::cursor::Cursor;
use crate::sorted::list::Ranked;
use crate::sorted::{Input, Sorted};

impl Updating {
    /// Returns whether prefixes save work for the calls of `spec`.
    pub(super) fn needs_prefixes(&self, spec: &OverSpec) -> bool {
        use AggregateFunction::{FirstValue, Max, Min};
        let can_stay = |call: &Call| call.of_set || matches!(call.fold.function, Min | Max | FirstValue);
        let keeps_accumulator = |call: &AggregateSpec| call.user_function().is_some() && !self.reach.ends_with_last();
        self.reach.begins_with_first()
            && self.calls.are_incremental()
            && spec.aggregates.iter().all(|call| is_built_in_aggregate(call) || keeps_accumulator(call))
            && (!self.reach.ends_with_last() || self.calls.plan.calls.iter().all(can_stay))
    }

    /// Adds the rows that the changes of one key affect to `compared`.
    pub(super) fn compare_key(&mut self, compared: &mut Compared, changes: &[Change], is_refresh: bool) -> Result<()> {
        let Some(first) = changes.first() else { return Ok(()) };
        let Some(prefixes) = &mut self.prefixes else {
            let no_input = Input::default();
            let mut rows = Cursor::new(&mut self.sorted, self.changing.identity_mut(), &no_input, first.key);
            for change in changes {
                let read = |sorted: &Sorted, list: &Ranked<'_>| {
                    self.reach.read().around_row((sorted, &no_input), list, change.entry)
                };
                rows.load_around(change.entry, read)?;
            }
            compared.add(&self.sorted, self.reach, changes, 0);
            return Ok(());
        };
        let list = self.sorted.lists[first.key as usize].ranked();
        let read = self.reach.read_after_prefix().around_row((&self.sorted, &Input::default()), &list, first.entry);
        // At least one unchanged row follows the prefix, so that the key has a frame both before and after the batch.
        let skipped = Prefix::length_within(read.start.saturating_sub(1));
        if skipped == 0 && !prefixes.contains(first.key) {
            compared.add(&self.sorted, self.reach, changes, 0);
            return Ok(());
        }
        if !self.reach.ends_with_last() {
            return self.compare_after_prefix(compared, changes, skipped, is_refresh);
        }
        // All rows have the same result. The earlier ones are needed only if it has changed.
        let mut trial = Compared::default();
        self.compare_after_prefix(&mut trial, changes, skipped, is_refresh)?;
        if self.has_same_results(&trial)? {
            return self.compare_after_prefix(compared, changes, skipped, is_refresh);
        }
        compared.add(&self.sorted, self.reach, changes, 0);
        Ok(())
    }

    fn compare_after_prefix(
        &mut self,
        compared: &mut Compared,
        changes: &[Change],
        skipped: usize,
        is_refresh: bool,
    ) -> Result<()> {
        let key = changes[0].key;
        let starts = [compared.before.members.len(), compared.after.members.len()];
        compared.add(&self.sorted, self.reach, changes, skipped);
        for (side, start) in [&mut compared.before, &mut compared.after].into_iter().zip(starts) {
            side.prefixed_keys.extend((start < side.members.len()).then_some((start, key)));
        }
        // Refreshed rows are compared as if they were new, although the prefix has them.
        let following =
            if is_refresh { &compared.after.members[starts[1]..] } else { &compared.before.members[starts[0]..] };
        let Some(prefixes) = &mut self.prefixes else { return Ok(()) };
        prefixes.move_to((&self.calls, &self.sorted, key), skipped, following)
    }

    /// Returns the first of the `added` rows of a batch from which a partial key may have other results than its prefix. As long as
    /// no row changes them, the key's rows in memory can be added and removed in any order.
    pub(super) fn first_row_with_effect(&mut self, key: u32, batch: &Batch, added: &[u32]) -> Result<Option<usize>> {
        let Some(prefixes) = &mut self.prefixes else { return Ok(Some(0)) };
        // The stored rows in the prefix have been examined before it reached them.
        let list = &self.sorted.lists[key as usize];
        let stored: Vec<u32> = list.iter_from(list.spot(prefixes.length(key))).map(|entry| entry.row).collect();
        let indexes = UInt32Array::from(added.to_vec());
        let append = |(stored, column): (&ArrayRef, &usize)| {
            concat(&[stored.as_ref(), take(batch.rows.column(*column), &indexes, None)?.as_ref()])
        };
        let columns = stored_arguments(&self.calls, &self.sorted, &stored)?;
        let columns: Result<Vec<_>, _> = columns.iter().zip(&self.calls.columns).map(append).collect();
        let columns = columns.map_err(|error| failed(&error))?;
        let rows = stored.len() + added.len();
        let frames: Vec<_> = (0..=rows).map(|end| 0..end).collect();
        let results = prefixes.over(&self.calls, (&columns, rows), &frames, &vec![Some(key); frames.len()])?;
        let pairs: Vec<_> = (1..=rows).map(|frame| (0, frame)).collect();
        let first = differing(&results, &results, &pairs)?.iter().position(|differs| *differs);
        Ok(first.map(|first| first.checked_sub(stored.len()).map_or(0, |index| added[index] as usize)))
    }

    /// Returns whether the first compared row has the same results before and after the batch.
    fn has_same_results(&mut self, compared: &Compared) -> Result<bool> {
        if compared.before.own.is_empty() || compared.after.own.is_empty() {
            return Ok(false);
        }
        let before = self.aggregated(&compared.before, &[0])?;
        let after = self.aggregated(&compared.after, &[0])?;
        Ok(differing(&before, &after, &[(0, 0)])? == [false])
    }
}

/// Returns whether a call is neither user-defined nor positional.
pub(in crate::over) fn is_built_in_aggregate(call: &AggregateSpec) -> bool {
    !matches!(call.function, AggregateFunction::User(_) | AggregateFunction::Positional(_))
}
