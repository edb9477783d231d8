//! Window aggregation over updating input.
//!
//! Each group is emitted once, when the watermark reaches the end of its window, and is then removed. With early firing,
//! each batch emits its changes instead, and the end of a window only removes its groups. Rows for a window that has closed
//! are late: they are dropped and counted.

use std::collections::BTreeMap;

use weir_state::Horizon;
use weir_state::keys::KeyValue;
use weir_state::values::{Data, Values};
use weir_types::Result;
use weir_types::key_range::KeyRange;

use super::GroupAggregate;
use super::changes::Changes;
use super::paged_table::Contents;
use crate::aggregate::table::Input;
use crate::element::Watermark;
use crate::operator::{Collector, Progress, RowTimes};
use crate::portion::Room;

/// The open windows of an aggregate over updating input.
#[derive(Debug)]
pub(super) struct Closing {
    /// The index of the key that holds the window end in milliseconds.
    key: usize,
    pub(super) emits_early: bool,
    /// Group slots by window end. May include groups that have been removed.
    open: BTreeMap<i64, Vec<u32>>,
    /// Windows whose last instant is at or before this time are closed.
    pub(super) over_until: Horizon,
    pub(super) late_rows: u64,
}

impl Closing {
    pub(super) fn new(key: usize, emits_early: bool, range: KeyRange) -> Self {
        Self { key, emits_early, open: BTreeMap::new(), over_until: Horizon::new(range), late_rows: 0 }
    }

    /// Returns each group's slot with the watermark at which the group is emitted.
    pub(super) fn timers(&self) -> impl Iterator<Item = (u32, i64)> {
        self.open.iter().flat_map(|(end, slots)| slots.iter().map(|&slot| (slot, end.saturating_sub(1))))
    }

    /// Drops and counts late rows: those whose window is closed, or was already passed by their partition's watermark.
    pub(super) fn leave_out_late(&mut self, input: &Input, changes: &mut Changes, passed: Watermark) {
        let before = changes.rows.len();
        changes.rows.retain(|&row| !self.is_late(&input.keys, row as usize, input.hashes[row as usize], passed));
        self.late_rows += (before - changes.rows.len()) as u64;
    }

    /// Returns whether a row is late. `hash` is the hash of its `keys`.
    #[inline]
    fn is_late(&self, keys: &[Values], row: usize, hash: u64, passed: Watermark) -> bool {
        let Data::Words(ends) = &keys[self.key].data else { return false };
        ends[row].saturating_sub(1) <= self.over_until.of(hash).max(passed.0)
    }
}

impl GroupAggregate {
    /// Registers the groups that a batch has created.
    pub(super) fn open_windows(&mut self) {
        if self.closing.is_some() {
            let new: Vec<u32> = self.touched.new_ones().filter(|&slot| self.exists(slot)).collect();
            self.open(new.into_iter());
        }
    }

    /// Registers groups under their window ends.
    fn open(&mut self, slots: impl Iterator<Item = u32>) {
        let Some(closing) = &mut self.closing else { return };
        for slot in slots {
            if let KeyValue::Word(end) = self.table.keys.key(closing.key, slot) {
                closing.open.entry(end).or_default().push(slot);
            }
        }
    }

    /// Registers the groups restored from a snapshot, and resumes from `horizon`.
    pub(super) fn reopen(&mut self, slots: Vec<u32>, horizon: Horizon) {
        if let Some(closing) = &mut self.closing {
            closing.over_until = horizon;
            self.open(slots.into_iter());
        }
    }

    /// Emits and removes up to one batch of the groups whose windows close at this watermark.
    pub(super) fn close(&mut self, watermark_ms: i64, out: &mut dyn Collector) -> Result<Progress> {
        if self.pending.is_some() {
            return self.resume_pending(out).map(|_| Progress::More);
        }
        let Some(closing) = &mut self.closing else { return Ok(Progress::Done) };
        let Some(mut first) = closing.open.first_entry().filter(|first| first.key().saturating_sub(1) <= watermark_ms)
        else {
            closing.over_until.advance(watermark_ms);
            return Ok(Progress::Done);
        };
        let end = *first.key();
        let slots = first.get_mut();
        let some = self.table.fill(&mut Room::default(), slots.iter().rev().copied());
        // The size of a list on disk is unknown, so its group ends the batch.
        let whole_lists = || self.paged.iter().filter(|table| matches!(table.contents, Contents::WholeList(_)));
        let has_spilled_list =
            |slot: &u32| whole_lists().any(|table| table.is_partial(self.table.keys.hash(*slot), *slot));
        let some = slots.iter().rev().take(some).position(has_spilled_list).map_or(some, |before| before + 1);
        let mut over = slots.split_off(slots.len() - some);
        if slots.is_empty() {
            first.remove();
        }
        // Entries may be stale: a group may have been removed and recreated, or its slot may have been reused.
        over.sort_unstable();
        over.dedup();
        let key = closing.key;
        over.retain(|&slot| {
            let there = self.rows.as_ref().is_none_or(|rows| *rows.get(slot) > 0);
            there && matches!(self.table.keys.key(key, slot), KeyValue::Word(found) if found == end)
        });
        self.touched.begin(self.table.keys.slots());
        self.touched.add(&over, |_| false);
        if over.is_empty() {
            return Ok(Progress::More);
        }
        if self.emits_changes() {
            return self.drop_groups(&over).map(|()| Progress::More);
        }
        self.load_list_results(&self.partial_groups(&over))?;
        if self.user_calls.is_empty() {
            self.emit_closed(out)?;
        } else {
            self.pending = Some(self.request_window_results()?);
        }
        Ok(Progress::More)
    }

    /// Emits and removes the touched groups.
    pub(super) fn emit_closed(&mut self, out: &mut dyn Collector) -> Result<()> {
        if let Some(closing) = &self.closing {
            out.set_times(RowTimes::Column(closing.key));
        }
        self.emit(None, None, out)?;
        self.drop_groups(&self.touched.slots.clone())
    }
}

#[cfg(test)]
mod tests {
    use weir_state::key_hash::hash_keys;
    use weir_types::graph::GroupAggregateSpec;
    use weir_types::ids::{Parallelism, SubtaskIndex};
    use weir_types::snapshot::{OperatorSnapshot, Released};

    use super::*;
    use crate::operator::Operator;
    use crate::testing::{Collected, batch, rows, schema, values};

    #[test]
    fn closed_windows_stay_closed_when_the_state_of_subtasks_is_merged() {
        let spec = GroupAggregateSpec {
            keys: vec![0, 1],
            aggregates: Vec::new(),
            retracting: true,
            update_before: true,
            window_end: Some(1),
            emits_early: false,
            combined: false,
        };
        let mut groups = GroupAggregate::new(&spec, &schema(), schema(), KeyRange::FULL).unwrap();
        let half = |index| KeyRange::of_subtask(SubtaskIndex(index), Parallelism::new(2).unwrap()).unwrap();
        let part = |(index, until_ms)| {
            let released = vec![Released { hashes: half(index), until_ms }];
            OperatorSnapshot { released, ..OperatorSnapshot::default() }
        };
        groups.finish_restore(Horizon::restored(&[(0, 19), (1, 9)].map(part), KeyRange::FULL)).unwrap();

        let mut out = Collected::default();
        let windows = (0..20).map(|key| (key, 15)).collect::<Vec<_>>();
        groups.process(batch(&windows), &mut out).unwrap();
        while groups.advance(Watermark(30), &mut out).unwrap() == Progress::More {}
        let mut emitted: Vec<(i64, i64)> = out.0.iter().flat_map(|batch| values(&batch.rows)).collect();
        emitted.sort_unstable();
        let mut hashes = Vec::new();
        hash_keys(rows(&windows).columns(), &mut hashes).unwrap();
        let open = windows.iter().zip(hashes).filter(|(_, hash)| half(1).contains(*hash)).map(|(window, _)| *window);
        assert_eq!(emitted, open.collect::<Vec<_>>());
        assert_eq!(groups.late_rows(), (windows.len() - emitted.len()) as u64);
    }
}
