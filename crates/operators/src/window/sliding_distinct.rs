//! Counts the distinct values of hopping windows by adding the slices that enter a window, and removing those that leave it.
//!
//! Merging the sets of all slices would look each value up once per window. Here, a value is looked up once per slice, and
//! has the number of slices that contain it. Snapshots contain only the slices.

use std::collections::BTreeMap;

use weir_state::keys::KeyTable;
use weir_state::values::{Data, Form, Values};
use weir_types::graph::AggregateFunction;
use weir_types::{Error, Result};

use crate::aggregate::accumulator::Accumulator;
use crate::aggregate::distinct::{Taken, entry_hash};
use crate::aggregate::plan::{Plan, ValueSet};
use crate::aggregate::table::GroupTable;

/// The distinct values of the slices of the last window.
#[derive(Debug)]
pub(super) struct SlidingDistinct {
    /// The plan without its value sets, by which the other calls are merged.
    pub(super) other_calls: Plan,
    groups: KeyTable,
    /// For each group, the number of added slices that contain it.
    group_slices: Vec<u32>,
    sets: Vec<SlidingSet>,
    /// The added slices, by start.
    slices: BTreeMap<i64, AddedSlice>,
    slice_bytes: usize,
}

/// The values of one [`ValueSet`].
#[derive(Debug)]
struct SlidingSet {
    /// Keyed by the group's slot and the value.
    entries: KeyTable,
    /// For each filter and entry, the number of slices in which the value has passed the filter.
    slices: Vec<Vec<u32>>,
    /// For each filter and group, the number of distinct values.
    counts: Vec<Vec<i64>>,
}

/// The contribution of one slice, from which it can be removed after it has changed or been freed.
#[derive(Debug)]
struct AddedSlice {
    groups: Vec<u32>,
    /// The values of each set.
    values: Vec<Vec<AddedValue>>,
}

#[derive(Clone, Copy, Debug)]
struct AddedValue {
    group: u32,
    entry: u32,
    /// The filters that the value has passed, as a bit mask.
    filters: u64,
}

impl AddedSlice {
    fn bytes(&self) -> usize {
        size_of_val(self.groups.as_slice())
            + self.values.iter().map(|values| size_of_val(values.as_slice())).sum::<usize>()
    }
}

impl SlidingDistinct {
    /// Returns `None` unless the plan has DISTINCT calls and all of them are counts.
    pub(super) fn new(plan: &Plan) -> Result<Option<Self>> {
        let mut distinct_calls = plan.calls.iter().filter(|call| call.of_set);
        if plan.sets.is_empty() || !distinct_calls.all(|call| call.fold.function == AggregateFunction::Count) {
            return Ok(None);
        }
        Ok(Some(Self {
            other_calls: Plan { sets: Vec::new(), ..plan.clone() },
            groups: KeyTable::new(&plan.key_forms, 0),
            group_slices: Vec::new(),
            sets: plan.sets.iter().map(SlidingSet::new).collect::<Result<_>>()?,
            slices: BTreeMap::new(),
            slice_bytes: 0,
        }))
    }

    /// Moves to the window `start..end`, and writes its counts to `window`, in which the other calls have been merged.
    pub(super) fn count(
        &mut self,
        plan: &Plan,
        slices: &BTreeMap<i64, GroupTable>,
        (start, end): (i64, i64),
        window: &mut GroupTable,
    ) -> Result<()> {
        self.forget_before(start)?;
        // A restore of spilled keys can go back to an earlier window.
        while let Some((&slice, _)) = self.slices.range(end..).next() {
            self.forget(slice)?;
        }
        for (&slice, table) in slices.range(start..end) {
            if !self.slices.contains_key(&slice) {
                self.add(slice, table)?;
            }
        }
        let keys: Vec<Values> = (0..plan.keys.len()).map(|key| window.keys.values(key)).collect();
        for slot in 0..window.keys.slots() as u32 {
            let group = self.groups.find(window.keys.hash(slot), &keys, slot as usize);
            let group = group.ok_or_else(|| Error::internal("a group of a window is in none of its slices"))?;
            for (set, sliding) in plan.sets.iter().zip(&self.sets) {
                for (calls, counts) in set.calls.iter().zip(&sliding.counts) {
                    for &call in calls {
                        if let Accumulator::Count(results) = &mut window.accumulators[call] {
                            *results.get_mut(slot) = counts[group as usize];
                        }
                    }
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, start: i64, slice: &GroupTable) -> Result<()> {
        let keys: Vec<Values> = (0..slice.keys.columns()).map(|key| slice.keys.values(key)).collect();
        let rows: Vec<u32> = (0..slice.keys.slots() as u32).collect();
        let hashes: Vec<u64> = rows.iter().map(|&slot| slice.keys.hash(slot)).collect();
        let mut groups = Vec::new();
        self.groups.lookup_or_insert(&hashes, &keys, &rows, &mut groups)?;
        self.group_slices.resize(self.groups.slots(), 0);
        groups.iter().for_each(|&group| self.group_slices[group as usize] += 1);
        let sets = self.sets.iter_mut().zip(&slice.distincts);
        let values =
            sets.map(|(set, values)| set.add(values.all(), &groups, self.group_slices.len())).collect::<Result<_>>()?;
        let added = AddedSlice { groups, values };
        self.slice_bytes += added.bytes();
        self.slices.insert(start, added);
        Ok(())
    }

    /// Removes the slice at `start`, if it has been added.
    pub(super) fn forget(&mut self, start: i64) -> Result<()> {
        let Some(slice) = self.slices.remove(&start) else { return Ok(()) };
        self.slice_bytes -= slice.bytes();
        self.sets.iter_mut().zip(&slice.values).try_for_each(|(set, values)| set.remove(values))?;
        for group in slice.groups {
            self.group_slices[group as usize] -= 1;
            if self.group_slices[group as usize] == 0 {
                self.groups.forget(group)?;
            }
        }
        Ok(())
    }

    /// Returns whether no slice is added.
    pub(super) fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    /// Removes the slices that begin before `start`.
    pub(super) fn forget_before(&mut self, start: i64) -> Result<()> {
        while let Some((&slice, _)) = self.slices.range(..start).next() {
            self.forget(slice)?;
        }
        Ok(())
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        let set = |set: &SlidingSet| {
            set.entries.bytes()
                + set.slices.len() * (set.entries.slots() * size_of::<u32>() + self.groups.slots() * size_of::<i64>())
        };
        self.groups.bytes() + self.slice_bytes + self.sets.iter().map(set).sum::<usize>()
    }
}

impl SlidingSet {
    fn new(set: &ValueSet) -> Result<Self> {
        let entries = KeyTable::new(&[Form::Word, Form::of_key(&set.value_type)?], 0);
        Ok(Self { entries, slices: vec![Vec::new(); set.filters.len()], counts: vec![Vec::new(); set.filters.len()] })
    }

    /// Adds the values of a slice. `groups` has the group of each of the slice's slots, out of `group_slots`.
    fn add(
        &mut self,
        Taken { owners, values, hashes, bits }: Taken,
        groups: &[u32],
        group_slots: usize,
    ) -> Result<Vec<AddedValue>> {
        let groups: Vec<u32> = owners.iter().map(|&owner| groups[owner as usize]).collect();
        let hashes: Vec<u64> =
            hashes.iter().zip(&groups).map(|(&hash, &group)| entry_hash(hash, group.into())).collect();
        let keys =
            [Values { data: Data::Words(groups.iter().map(|&group| i64::from(group)).collect()), nulls: None }, values];
        let rows: Vec<u32> = (0..groups.len() as u32).collect();
        let mut entries = Vec::new();
        self.entries.lookup_or_insert(&hashes, &keys, &rows, &mut entries)?;
        let added = groups.into_iter().zip(entries).zip(bits).map(|((group, entry), filters)| AddedValue {
            group,
            entry,
            filters,
        });
        let added: Vec<AddedValue> = added.collect();
        for (filter, (slices, counts)) in self.slices.iter_mut().zip(&mut self.counts).enumerate() {
            slices.resize(self.entries.slots(), 0);
            counts.resize(group_slots, 0);
            for value in added.iter().filter(|value| value.filters >> filter & 1 == 1) {
                counts[value.group as usize] += i64::from(slices[value.entry as usize] == 0);
                slices[value.entry as usize] += 1;
            }
        }
        Ok(added)
    }

    fn remove(&mut self, values: &[AddedValue]) -> Result<()> {
        for (filter, (slices, counts)) in self.slices.iter_mut().zip(&mut self.counts).enumerate() {
            for value in values.iter().filter(|value| value.filters >> filter & 1 == 1) {
                slices[value.entry as usize] -= 1;
                counts[value.group as usize] -= i64::from(slices[value.entry as usize] == 0);
            }
        }
        let is_unused = |value: &&AddedValue| self.slices.iter().all(|slices| slices[value.entry as usize] == 0);
        values.iter().filter(is_unused).try_for_each(|value| self.entries.forget(value.entry))
    }
}
