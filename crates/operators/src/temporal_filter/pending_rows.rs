//! The state of a temporal filter: the rows with a condition that will still change, ordered by the time of that change.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{DataType, Int64Type, Schema};
use weir_state::frozen::{key_column, removed, word_cells};
use weir_state::keys::KeyTable;
use weir_state::memory::Memory;
use weir_state::pages::Pages;
use weir_state::rows::{PackedRows, packed_column};
use weir_state::{FrozenTable, Since};
use weir_types::Result;

use super::transitions::{NEVER, PASSED};
use crate::sorted::snapshot::restored;
use crate::sorted::{Input, ROWS, RowPlan};

/// The approximate size of an entry in a B-tree of timers.
const TIMER_BYTES: usize = 28;

/// Distinct rows by slot. Each has exactly one timer.
#[derive(Debug)]
pub(super) struct PendingRows {
    pub(super) keys: KeyTable,
    /// The columns in which the copies of a row may differ, as the first copy had them.
    pub(super) values: PackedRows,
    copies: Pages<i64>,
    /// For each condition, the time at which it becomes true. It is [`PASSED`] once that change has been emitted.
    times: Vec<Pages<Option<i64>>>,
    timers: BTreeSet<(i64, u32)>,
}

/// Returns the time of a row's next change.
fn next_change(times: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    times.flatten().filter(|time_ms| ![PASSED, NEVER].contains(time_ms)).min()
}

/// Returns a condition's time in the form in which it is stored at `now_ms`.
pub(super) fn as_of(time_ms: Option<i64>, now_ms: i64) -> Option<i64> {
    time_ms.map(|time_ms| if time_ms <= now_ms { PASSED } else { time_ms })
}

impl PendingRows {
    pub(super) fn new(plan: &RowPlan, conditions: usize) -> Self {
        Self {
            keys: KeyTable::new(&plan.key_forms, 0),
            values: PackedRows::new(&plan.value_forms),
            copies: Pages::new(),
            times: (0..conditions).map(|_| Pages::new()).collect(),
            timers: BTreeSet::new(),
        }
    }

    pub(super) fn copies(&self, slot: u32) -> i64 {
        *self.copies.get(slot)
    }

    pub(super) fn times(&self, slot: u32) -> impl Iterator<Item = Option<i64>> {
        self.times.iter().map(move |times| *times.get(slot))
    }

    /// Returns the time of each row's next change with its slot, in ascending order.
    pub(super) fn timers(&self) -> impl Iterator<Item = (i64, u32)> {
        self.timers.iter().copied()
    }

    /// Stores a new row, unless its conditions are final.
    pub(super) fn insert(
        &mut self,
        input: &Input,
        row: usize,
        copies: i64,
        times: impl Iterator<Item = Option<i64>> + Clone,
    ) -> Result<()> {
        let Some(due_ms) = next_change(times.clone()) else { return Ok(()) };
        let mut slots = Vec::new();
        self.keys.lookup_or_insert(&input.hashes, &input.keys, &[row as u32], &mut slots)?;
        self.keys.mark(&slots);
        let slot = slots[0];
        self.values.put(slot, &input.values, row)?;
        self.copies.grow(self.keys.slots(), &0);
        *self.copies.get_mut(slot) = copies;
        for (stored, time_ms) in self.times.iter_mut().zip(times) {
            stored.grow(self.keys.slots(), &None);
            *stored.get_mut(slot) = time_ms;
        }
        self.timers.insert((due_ms, slot));
        Ok(())
    }

    pub(super) fn add_copies(&mut self, slot: u32, copies: i64) -> Result<()> {
        self.update(slot, |rows| *rows.copies.get_mut(slot) += copies)
    }

    /// Records that the changes of a row up to `now_ms` have been emitted.
    pub(super) fn advance(&mut self, slot: u32, now_ms: i64) -> Result<()> {
        self.update(slot, |rows| {
            rows.times.iter_mut().for_each(|times| *times.get_mut(slot) = as_of(*times.get(slot), now_ms));
        })
    }

    /// Changes a row, and removes it if it has nothing more to emit.
    fn update(&mut self, slot: u32, change: impl FnOnce(&mut Self)) -> Result<()> {
        let old_ms = next_change(self.times(slot));
        change(self);
        let new_ms = next_change(self.times(slot)).filter(|_| self.copies(slot) > 0);
        if let Some(old_ms) = old_ms.filter(|_| old_ms != new_ms) {
            self.timers.remove(&(old_ms, slot));
            self.timers.extend(new_ms.map(|new_ms| (new_ms, slot)));
        }
        if new_ms.is_some() {
            self.keys.mark(&[slot]);
            return Ok(());
        }
        self.keys.remove(slot)?;
        self.values.remove(slot)
    }

    /// Loads rows whose schema has been checked.
    pub(super) fn restore(&mut self, plan: &RowPlan, rows: &RecordBatch) -> Result<()> {
        let input = restored(plan, rows, 1 + plan.keys.len())?;
        let own = &rows.columns()[1 + plan.places.len()..][..=self.times.len()];
        let own: Vec<Vec<Option<i64>>> = own.iter().map(|it| it.as_primitive::<Int64Type>().iter().collect()).collect();
        (0..input.rows).try_for_each(|row| {
            self.insert(&input, row, own[0][row].unwrap_or(0), own[1..].iter().map(|times| times[row]))?;
            self.keys.unmark(self.keys.find(input.hashes[row], &input.keys, row).as_slice());
            Ok(())
        })
    }

    pub(super) fn freeze(
        &mut self,
        plan: &RowPlan,
        schema: &Schema,
        since: Since,
        memory: &Memory,
    ) -> Result<FrozenTable> {
        let keys = Arc::new(vec![self.keys.freeze(since, memory)]);
        let values = self.values.freeze(memory);
        let gone = removed(&keys);
        let mut tombstones = FrozenTable::of_keys(ROWS, &gone);
        let mut columns = Vec::new();
        for (index, field) in plan.fields.keys.iter().enumerate() {
            let column = |keys| key_column(field.data_type(), Arc::clone(keys), index, |row| row);
            columns.push(column(&keys)?);
            tombstones = tombstones.with_column(field.clone(), column(&gone)?);
        }
        for (index, field) in plan.fields.values.iter().enumerate() {
            columns.push(packed_column(field.data_type(), &values, index)?);
        }
        columns.push(word_cells(DataType::Int64, Arc::new(vec![self.copies.freeze(memory)]), |copies| Some(*copies)));
        for times in &mut self.times {
            columns.push(word_cells(DataType::Int64, Arc::new(vec![times.freeze(memory)]), |time_ms| *time_ms));
        }
        let mut table = FrozenTable::of_keys(ROWS, &keys);
        for (field, column) in schema.fields()[1..].iter().zip(columns) {
            table = table.with_column(field.as_ref().clone(), column);
        }
        Ok(table.with_gone(tombstones))
    }

    pub(super) fn bytes(&self) -> usize {
        let times: usize = self.times.iter().map(Pages::bytes).sum();
        self.keys.bytes() + self.values.bytes() + self.copies.bytes() + times + self.timers.len() * TIMER_BYTES
    }
}
