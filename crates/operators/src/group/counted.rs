//! Counts the occurrences of each value of a column in each group. `DISTINCT`, `MIN` and `MAX` need these counts when
//! the input has retractions.
//!
//! Each value is a separate state row, identified by the group's key and the value, with one count per filter. A value
//! is removed when all of its counts are zero or when its group is removed. `MIN` and `MAX` also keep the values of a
//! group sorted; that order is not stored in snapshots.

use std::collections::BTreeSet;
use std::ops::RangeBounds;
use std::sync::Arc;

use weir_state::Since;
use weir_state::keys::{FrozenKeys, KeyTable, KeyValue};
use weir_state::memory::Memory;
use weir_state::pages::Pages;
use weir_state::spill::{Direction, WritePosition};
use weir_state::values::{Data, Form, Values};
use weir_types::graph::AggregateFunction;
use weir_types::{Error, Result};

use super::changes::SlotSet;
use crate::aggregate::accumulator::Accumulator;
use crate::aggregate::chains::Chains;
use crate::aggregate::distinct::entry_hash;
use crate::aggregate::plan::{Plan, ValueSet};
use crate::aggregate::positions::{End, append_filters, append_place, place_of, string_at, wide_at, word_at};
use crate::aggregate::summary::sortable_bits;
use crate::aggregate::table::{GroupTable, Input};

/// The number of removed entries whose cache misses overlap.
const PREFETCHED_ENTRIES: usize = 256;

/// The counted values of one [`ValueSet`].
#[derive(Debug)]
pub(super) struct Counted {
    /// Keyed by the group's slot and the value.
    entries: KeyTable,
    /// The entries that are newer than the last freeze. No snapshot has them, so they need no tombstone.
    unfrozen: SlotSet,
    /// For each filter of the set, the count of each entry.
    pub(super) counts: Vec<Pages<i64>>,
    /// The entries of each group.
    chains: Chains,
    /// For each filter of the set, the sorted values, or `None` if no MIN or MAX uses the filter.
    orders: Vec<Option<Order>>,
    scratch: Scratch,
}

/// Buffers that are reused across batches.
#[derive(Debug, Default)]
struct Scratch {
    hashes: Vec<u64>,
    rows: Vec<u32>,
    slots: Vec<u32>,
    entries: Vec<u32>,
    /// The rows that added the first or removed the last occurrence of a value. `changed_slots` has their groups.
    changed_rows: Vec<u32>,
    changed_slots: Vec<u32>,
    /// The entries whose count dropped to zero for some filter, as pairs of group slot and entry.
    left: Vec<(u32, u32)>,
}

/// The values of all groups, sorted by group slot and then by value.
#[derive(Debug)]
enum Order {
    Words { values: BTreeSet<(u32, i64)>, floats: bool },
    Wides(BTreeSet<(u32, i128)>),
    Bytes(BTreeSet<(u32, Arc<[u8]>)>),
}

/// Returns the key columns for looking up the entries of `rows`, which belong to the groups in `slots`.
fn entry_keys(input: &Input, values: &Values, (rows, slots): (&[u32], &[u32])) -> [Values; 2] {
    let mut owners = vec![0; input.hashes.len()];
    rows.iter().zip(slots).for_each(|(&row, &slot)| owners[row as usize] = i64::from(slot));
    [Values { data: Data::Words(owners.into()), nulls: None }, values.clone()]
}

pub(super) fn is_extreme(function: AggregateFunction) -> bool {
    matches!(function, AggregateFunction::Min | AggregateFunction::Max)
}

impl Counted {
    pub(super) fn new(plan: &Plan, set: &ValueSet) -> Result<Self> {
        let form = Form::of(&set.value_type)?;
        let order = |calls: &Vec<usize>| {
            let wanted = calls.iter().any(|&call| is_extreme(plan.calls[call].fold.function));
            wanted.then(|| Order::new(form))
        };
        Ok(Self {
            entries: KeyTable::new(&[Form::Word, Form::of_key(&set.value_type)?], 0),
            unfrozen: SlotSet::default(),
            counts: set.filters.iter().map(|_| Pages::new()).collect(),
            chains: Chains::default(),
            orders: set.calls.iter().map(order).collect(),
            scratch: Scratch::default(),
        })
    }

    /// Applies `rows`, in order, to the groups in `slots`. Each row adds its value, or removes it if it is a
    /// retraction. `retracted` is indexed by row of the batch.
    pub(super) fn apply(
        &mut self,
        plan: &Plan,
        set: usize,
        input: &Input,
        (rows, slots): (&[u32], &[u32]),
        retracted: Option<&[bool]>,
        GroupTable { keys: groups, accumulators, .. }: &mut GroupTable,
    ) -> Result<()> {
        let (set, (values, hashes)) = (&plan.sets[set], &input.sets[set]);
        self.choose(set, input, values, rows, slots);
        self.find(&entry_keys(input, values, (rows, slots)), |row| entry_hash(hashes[row], input.hashes[row]))?;
        let argument = &input.arguments[set.argument];
        let is_gone = |row: u32| retracted.is_some_and(|retracted| retracted[row as usize]);
        for (bit, filter) in set.filters.iter().enumerate() {
            self.count(bit, |row| input.passes(*filter, row), is_gone);
            let Scratch { changed_rows, changed_slots, .. } = &mut self.scratch;
            if changed_rows.is_empty() {
                continue;
            }
            if let Some(order) = &mut self.orders[bit] {
                // In the order of the groups, consecutive changes visit the same nodes of the tree.
                let pack = |(&slot, &row): (&u32, &u32)| u64::from(slot) << u32::BITS | u64::from(row);
                let mut changed: Vec<u64> = changed_slots.iter().zip(&*changed_rows).map(pack).collect();
                changed.sort_unstable();
                for (slot, row) in changed.into_iter().map(|both| ((both >> u32::BITS) as u32, both as u32)) {
                    order.change(slot, values, row as usize, is_gone(row));
                }
            }
            for &call in set.calls[bit].iter().filter(|call| !is_extreme(plan.calls[**call].fold.function)) {
                let fold = plan.calls[call].fold;
                let accumulator = &mut accumulators[call];
                match retracted {
                    None => accumulator.update(fold, Some(argument), changed_rows, changed_slots)?,
                    Some(gone) => accumulator.change(fold, Some(argument), changed_rows, changed_slots, gone)?,
                }
            }
            changed_slots.sort_unstable();
            changed_slots.dedup();
            if let Some(order) = &self.orders[bit] {
                order.write_calls(plan, &set.calls[bit], changed_slots, accumulators)?;
            }
        }
        self.sweep(groups)
    }

    /// Selects the rows that have a non-null value and pass at least one filter.
    fn choose(&mut self, set: &ValueSet, input: &Input, values: &Values, rows: &[u32], slots: &[u32]) {
        let Scratch { rows: chosen_rows, slots: chosen_slots, .. } = &mut self.scratch;
        chosen_rows.clear();
        chosen_slots.clear();
        for (&row, &slot) in rows.iter().zip(slots) {
            let counts = || set.filters.iter().any(|filter| input.passes(*filter, row));
            if !values.is_null(row as usize) && counts() {
                chosen_rows.push(row);
                chosen_slots.push(slot);
            }
        }
    }

    /// Finds or creates the entries of the selected rows.
    fn find(&mut self, keys: &[Values], hash: impl Fn(usize) -> u64) -> Result<()> {
        let Scratch { hashes, rows, entries, .. } = &mut self.scratch;
        hashes.clear();
        let last = rows.last().map_or(0, |&row| row as usize + 1);
        hashes.extend((0..last).map(hash));
        self.entries.lookup_or_insert(hashes, keys, rows, entries)?;
        self.entries.mark(entries);
        let slots = self.entries.slots();
        self.counts.iter_mut().for_each(|counts| counts.grow(slots, &0));
        Ok(())
    }

    /// Updates the selected entries' counts for one filter, and collects the rows that add the first or remove the last
    /// occurrence of a value. Retractions of absent values are ignored.
    fn count(&mut self, bit: usize, passes: impl Fn(u32) -> bool, is_gone: impl Fn(u32) -> bool) {
        let Scratch { rows, slots, entries, changed_rows, changed_slots, left, .. } = &mut self.scratch;
        self.unfrozen.reserve(self.entries.slots());
        changed_rows.clear();
        changed_slots.clear();
        let counts = &mut self.counts[bit];
        for ((&row, &slot), &entry) in rows.iter().zip(slots.iter()).zip(entries.iter()) {
            if !passes(row) {
                continue;
            }
            let count = counts.get_mut(entry);
            let gone = is_gone(row);
            let before = *count;
            *count = if gone { (before - 1).max(0) } else { before + 1 };
            if gone && *count == 0 {
                left.push((slot, entry));
            }
            if (before > 0) == (*count > 0) {
                continue;
            }
            changed_rows.push(row);
            changed_slots.push(slot);
            if !gone && !self.chains.holds(slot, entry) {
                self.chains.push(slot, entry);
                self.unfrozen.insert(entry);
            }
        }
    }

    /// Removes the entries whose counts have all dropped to zero.
    fn sweep(&mut self, groups: &KeyTable) -> Result<()> {
        let mut left = std::mem::take(&mut self.scratch.left);
        left.sort_unstable();
        left.dedup();
        left.retain(|&(_, entry)| self.counts.iter().all(|counts| *counts.get(entry) <= 0));
        for left in left.chunks(PREFETCHED_ENTRIES) {
            self.entries.prefetch_removals(&left.iter().map(|(_, entry)| *entry).collect::<Vec<_>>());
            for &(slot, entry) in left {
                if self.chains.holds(slot, entry) {
                    self.chains.remove(slot, entry);
                    self.remove(entry, groups)?;
                } else {
                    // Only the retraction of an absent value has created the entry.
                    self.entries.forget(entry)?;
                }
            }
        }
        Ok(())
    }

    fn remove(&mut self, entry: u32, groups: &KeyTable) -> Result<()> {
        if !self.unfrozen.contains(entry) {
            return self.entries.remove_owned(entry, groups);
        }
        self.unfrozen.remove_all(&[entry]);
        self.entries.forget(entry)
    }

    /// Performs the synchronous part of a snapshot. The first column of a key is the slot of its group, except in tombstones.
    pub(super) fn freeze_entries(&mut self, since: Since, memory: &Memory) -> FrozenKeys {
        self.unfrozen = SlotSet::default();
        self.entries.freeze(since, memory)
    }

    /// Restores `rows` of a snapshot into the groups in `slots`. `counts` has one column per filter.
    pub(super) fn restore(
        &mut self,
        input: &Input,
        values: &Values,
        counts: &[Values],
        (rows, slots): (&[u32], &[u32]),
    ) -> Result<()> {
        let mut hashes = Vec::new();
        weir_state::key_hash::hash_values(std::slice::from_ref(values), input.hashes.len(), &mut hashes);
        hashes.iter_mut().zip(&input.hashes).for_each(|(hash, &group)| *hash = entry_hash(*hash, group));
        let mut entries = Vec::new();
        self.entries.lookup_or_insert(&hashes, &entry_keys(input, values, (rows, slots)), rows, &mut entries)?;
        entries.iter().zip(slots).for_each(|(&entry, &slot)| self.chains.push(slot, entry));
        let held = self.entries.slots();
        for ((pages, counts), order) in self.counts.iter_mut().zip(counts).zip(&mut self.orders) {
            pages.grow(held, &0);
            let Data::Words(counts) = &counts.data else { return Err(Error::internal("counts are not integers")) };
            for ((&row, &entry), &slot) in rows.iter().zip(&entries).zip(slots) {
                *pages.get_mut(entry) = counts[row as usize];
                if counts[row as usize] > 0
                    && let Some(order) = order
                {
                    order.change(slot, values, row as usize, false);
                }
            }
        }
        Ok(())
    }

    /// Returns whether a group has more than `count` values in memory.
    pub(super) fn has_more_values(&self, slot: u32, count: usize) -> bool {
        self.chains.of(slot).nth(count).is_some()
    }

    /// Returns the place of the value at one end of a group's order.
    pub(super) fn end_place(&self, slot: u32, end: End) -> Option<Vec<u8>> {
        let least = end.direction == Direction::Forward;
        Some(place_of(match self.orders[end.filter].as_ref()? {
            Order::Words { values, .. } => KeyValue::Word(*extreme(values, slot, i64::MIN, least)?),
            Order::Wides(set) => KeyValue::Wide(*extreme(set, slot, i128::MIN, least)?),
            Order::Bytes(set) => KeyValue::Bytes(extreme(set, slot, Arc::default(), least)?),
        }))
    }

    /// Adds the result of [`Counted::end_place`] to the order of a group whose values are on disk. The next value is then needed only
    /// when this one has been retracted.
    pub(super) fn restore_end(&mut self, slot: u32, end: End, place: &[u8]) {
        match &mut self.orders[end.filter] {
            Some(Order::Words { values, .. }) => values.extend(word_at(place).map(|word| (slot, word))),
            Some(Order::Wides(set)) => set.extend(wide_at(place).map(|wide| (slot, wide))),
            Some(Order::Bytes(set)) => set.extend(string_at(place).map(|string| (slot, string.into()))),
            None => {}
        }
    }

    /// Sets the accumulators of `MIN` and `MAX` for some groups to the ends of their orders.
    pub(super) fn write_extremes(
        &self,
        plan: &Plan,
        set: usize,
        slots: &[u32],
        accumulators: &mut [Accumulator],
    ) -> Result<()> {
        let mut ordered =
            self.orders.iter().zip(&plan.sets[set].calls).filter_map(|(order, calls)| Some((order.as_ref()?, calls)));
        ordered.try_for_each(|(order, calls)| order.write_calls(plan, calls, slots, accumulators))
    }

    /// Returns the [positions](crate::aggregate::positions) of the entries. The set must not be used afterwards.
    pub(super) fn take_positions(&mut self) -> WritePosition {
        let has_floats = self.orders.iter().any(|order| matches!(order, Some(Order::Words { floats: true, .. })));
        // The tables share their pages with the frozen state, so keeping them costs little memory.
        let entries = std::mem::replace(&mut self.entries, KeyTable::new(&[], 0));
        let counts = std::mem::take(&mut self.counts);
        Box::new(move |entry, into| {
            match entries.key(1, entry) {
                KeyValue::Word(bits) if has_floats => append_place(KeyValue::Word(sortable_bits(bits)), into),
                value => append_place(value, into),
            }
            append_filters(counts.len(), |filter| *counts[filter].get(entry) > 0, into);
        })
    }

    /// Removes all values of a group. The group must still be in `groups`.
    pub(super) fn drop_group(&mut self, slot: u32, groups: &KeyTable) -> Result<()> {
        while let Some(entry) = self.chains.pop(slot) {
            self.counts.iter_mut().for_each(|counts| *counts.get_mut(entry) = 0);
            self.remove(entry, groups)?;
        }
        self.orders.iter_mut().flatten().for_each(|order| order.forget(slot));
        Ok(())
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        let counts: usize = self.counts.iter().map(Pages::bytes).sum();
        self.entries.bytes()
            + counts
            + self.chains.bytes()
            + self.orders.iter().flatten().map(Order::bytes).sum::<usize>()
    }
}

impl Order {
    fn new(form: Form) -> Self {
        match form {
            Form::Word => Self::Words { values: BTreeSet::new(), floats: false },
            Form::Float => Self::Words { values: BTreeSet::new(), floats: true },
            Form::Wide => Self::Wides(BTreeSet::new()),
            Form::Bytes => Self::Bytes(BTreeSet::new()),
        }
    }

    /// Adds a value, given in key form, to a group, or removes it if `gone` is true.
    fn change(&mut self, slot: u32, values: &Values, row: usize, gone: bool) {
        fn put<T: Ord>(set: &mut BTreeSet<(u32, T)>, value: (u32, T), gone: bool) {
            if gone {
                set.remove(&value);
            } else {
                set.insert(value);
            }
        }
        match (self, &values.data) {
            (Self::Words { values, floats }, Data::Words(words)) => {
                let word = if *floats { sortable_bits(words[row]) } else { words[row] };
                put(values, (slot, word), gone);
            }
            (Self::Wides(set), Data::Wides(wides)) => put(set, (slot, wides[row]), gone),
            (Self::Bytes(set), Data::Bytes(bytes)) => put(set, (slot, Arc::from(bytes.value(row))), gone),
            // Unreachable, because all values of a set have the planned type.
            _ => {}
        }
    }

    /// Sets the accumulators of those of `calls` that are `MIN` or `MAX`.
    fn write_calls(&self, plan: &Plan, calls: &[usize], slots: &[u32], accumulators: &mut [Accumulator]) -> Result<()> {
        calls.iter().try_for_each(|&call| match plan.calls[call].fold.function {
            AggregateFunction::Min => self.write(slots, true, &mut accumulators[call]),
            AggregateFunction::Max => self.write(slots, false, &mut accumulators[call]),
            _ => Ok(()),
        })
    }

    /// Sets a call's accumulators to the least or the greatest values of these groups.
    fn write(&self, slots: &[u32], least: bool, into: &mut Accumulator) -> Result<()> {
        match (self, into) {
            (Self::Words { values, floats: false }, Accumulator::Word(pages)) => {
                slots.iter().for_each(|&slot| *pages.get_mut(slot) = extreme(values, slot, i64::MIN, least).copied());
            }
            (Self::Words { values, floats: true }, Accumulator::Float(pages)) => {
                let float = |&word: &i64| f64::from_bits(sortable_bits(word) as u64);
                for &slot in slots {
                    *pages.get_mut(slot) = extreme(values, slot, i64::MIN, least).map(float);
                }
            }
            (Self::Wides(set), Accumulator::Wide(pages)) => {
                slots.iter().for_each(|&slot| *pages.get_mut(slot) = extreme(set, slot, i128::MIN, least).copied());
            }
            (Self::Bytes(set), Accumulator::Bytes { values, heap }) => {
                for &slot in slots {
                    let value = extreme(set, slot, Arc::default(), least).cloned();
                    *heap += value.as_ref().map_or(0, |value| value.len());
                    let before = std::mem::replace(values.get_mut(slot), value);
                    *heap -= before.map_or(0, |before| before.len());
                }
            }
            _ => return Err(Error::internal("an aggregate received values of a different type than planned")),
        }
        Ok(())
    }

    fn forget(&mut self, slot: u32) {
        fn drop_all<T: Ord + Clone>(set: &mut BTreeSet<(u32, T)>, slot: u32, least: T) {
            while let Some(value) = extreme(set, slot, least.clone(), true).cloned() {
                set.remove(&(slot, value));
            }
        }
        match self {
            Self::Words { values, .. } => drop_all(values, slot, i64::MIN),
            Self::Wides(set) => drop_all(set, slot, i128::MIN),
            Self::Bytes(set) => drop_all(set, slot, Arc::default()),
        }
    }

    /// Returns the memory usage in bytes, excluding the tree's overhead. String contents are counted with the entries.
    fn bytes(&self) -> usize {
        match self {
            Self::Words { values, .. } => values.len() * size_of::<(u32, i64)>(),
            Self::Wides(set) => set.len() * size_of::<(u32, i128)>(),
            Self::Bytes(set) => 2 * set.len() * size_of::<(u32, Arc<[u8]>)>(),
        }
    }
}

/// Returns the least or the greatest value of a group. `bottom` is the minimum of `T`.
fn extreme<T: Ord>(set: &BTreeSet<(u32, T)>, slot: u32, bottom: T, least: bool) -> Option<&T>
where
    (u32, T): Ord,
{
    fn within<T: Ord>(set: &BTreeSet<(u32, T)>, range: impl RangeBounds<(u32, T)>, least: bool) -> Option<&(u32, T)> {
        let mut range = set.range(range);
        if least { range.next() } else { range.next_back() }
    }
    let found = match (least, slot.checked_add(1)) {
        (true, _) | (false, None) => within(set, (slot, bottom).., least),
        (false, Some(next)) => within(set, ..(next, bottom), least),
    };
    found.filter(|(owner, _)| *owner == slot).map(|(_, value)| value)
}
