//! Compares the rows of a key whose frames start at the first row, and skips those in its [prefix](super::super::prefixes).

use weir_types::Result;
use weir_types::graph::{AggregateFunction, AggregateSpec, OverSpec};

use super::{Updating, differing};
use crate::operators::aggregate::plan::Call;
use crate::operators::over::compared::{Change, Compared};
use crate::operators::over::prefixes::Prefix;
use crate::operators::sorted::Input;

impl Updating {
    /// Returns whether prefixes save work for the calls of `spec`.
    pub(super) fn needs_prefixes(&self, spec: &OverSpec) -> bool {
        use AggregateFunction::{FirstValue, Max, Min};
        let can_stay = |call: &Call| call.of_set || matches!(call.fold.function, Min | Max | FirstValue);
        self.reach.begins_with_first()
            && self.calls.are_incremental()
            && spec.aggregates.iter().all(is_built_in_aggregate)
            && (!self.reach.ends_with_last() || self.calls.plan.calls.iter().all(can_stay))
    }

    /// Adds the rows that the changes of one key affect to `compared`.
    pub(super) fn compare_key(&mut self, compared: &mut Compared, changes: &[Change], is_refresh: bool) -> Result<()> {
        let Some(first) = changes.first() else { return Ok(()) };
        let Some(prefixes) = &mut self.prefixes else {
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
        if skipped > 0 && self.has_same_results(&trial)? {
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

    /// Returns whether the first compared row has the same results before and after the batch.
    fn has_same_results(&mut self, compared: &Compared) -> Result<bool> {
        let before = self.aggregated(&compared.before, &[0])?;
        let after = self.aggregated(&compared.after, &[0])?;
        Ok(differing(&before, &after, &[(0, 0)])? == [false])
    }
}

/// Returns whether a call is neither user-defined nor positional.
pub(super) fn is_built_in_aggregate(call: &AggregateSpec) -> bool {
    !matches!(call.function, AggregateFunction::User(_) | AggregateFunction::Positional(_))
}
