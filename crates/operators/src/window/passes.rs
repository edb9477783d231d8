//! Fires the windows of a [scanned](crate::scan) key, whose distinct values do not fit in memory.
//!
//! A value is in the same part in all slices, so the parts of a window have no value in common. Each pass fires the windows over its part,
//! which removes the values of the slices that end, and keeps the aggregates. The final pass adds them to its windows and emits those.
//! A window of a single slice needs no such aggregates, because its slice has counted each value on arrival.

use std::collections::btree_map::Entry;

use weir_state::keys::KeyValue;
use weir_state::spill::Item;
use weir_types::Result;
use weir_types::graph::AggregateFunction;

use super::WindowAggregate;
use super::snapshot::table_name;
use crate::aggregate::accumulator::Kind;
use crate::aggregate::table::GroupTable;
use crate::scan::{KeyScans, PartialResults, Pass};

impl WindowAggregate {
    /// Returns whether groups have distinct values, and no aggregate that is as large as they are or depends on their order.
    pub(super) fn can_scan_keys(&self) -> bool {
        let can_be_summed = self.plan.calls.iter().all(|call| {
            let is_list = matches!(call.kind, Kind::List(_) | Kind::Rows(_));
            let is_user_call = matches!(call.fold.function, AggregateFunction::User(_));
            !(is_list || is_user_call || (call.of_set && call.is_ordered()))
        });
        !self.plan.sets.is_empty() && can_be_summed
    }

    /// Returns whether a window of one slice is computed from its values too. The slice's own aggregates lack the held values that
    /// passes have added to it.
    pub(super) fn merges_every_window(&self) -> bool {
        self.timeline.overlaps() && self.can_scan_keys()
    }

    /// Removes the values of a held slice that another pass admits.
    pub(super) fn omit_values_of_other_parts(&self, held: &mut GroupTable) -> Result<()> {
        let Some(pass) = &self.pass else { return Ok(()) };
        for &set in &pass.results.scanned_sets {
            let is_in_part =
                |value: KeyValue<'_>| pass.part.as_ref().is_some_and(|part| part.items.contains(&Item::of([value])));
            held.distincts[set] = held.distincts[set].filtered(&self.plan.sets[set], is_in_part)?;
        }
        Ok(())
    }

    /// Keeps the aggregates that a window has over the current part. In the final pass, adds those of all parts to it instead.
    pub(super) fn combine_with_parts(&mut self, end: i64, window: &mut GroupTable) -> Result<()> {
        let Some(pass) = &mut self.pass else { return Ok(()) };
        let is_final = pass.is_final();
        let PartialResults { windows, scanned_sets, .. } = &mut pass.results;
        let of_parts = match windows.entry(end) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(GroupTable::new(&self.plan, 0)?),
        };
        let calls_of = |set: &usize| self.plan.sets[*set].calls.iter().flatten().copied();
        if is_final {
            window.merge_calls(&self.plan, of_parts, scanned_sets.iter().flat_map(calls_of), &mut self.scratch)
        } else {
            of_parts.merge_calls(
                &self.plan,
                window,
                scanned_sets.last().into_iter().flat_map(calls_of),
                &mut self.scratch,
            )
        }
    }
}

impl KeyScans for WindowAggregate {
    fn can_scan(&self, input: Option<usize>, _table: &str) -> bool {
        input.is_none()
    }

    fn begin_pass(&mut self, mut pass: Pass) {
        let table = pass.part.as_ref().map(|part| &part.table);
        let sets = &mut pass.results.scanned_sets;
        sets.extend((0..self.plan.sets.len()).find(|set| table == Some(&table_name(false, Some(*set)))));
        sets.dedup();
        self.pass = Some(pass);
    }

    fn end_pass(&mut self) -> PartialResults {
        self.pass.take().map(|pass| pass.results).unwrap_or_default()
    }
}
