//! Keeps `MIN` and `MAX` correct for a large spilled group of which the operator has only some values.
//!
//! Each end of the value order that a call reads has a *bound*, and all values from that end up to the bound are eager
//! rows. The result is therefore known for as long as one of them remains. A missing bound admits all values.

use hashbrown::{HashMap, HashSet};
use weir_state::keys::{KeyTable, KeyValue};
use weir_state::pages::Pages;
use weir_state::spill::{Bounds, EagerRows, ITEMIZED_ROWS_MIN, ItemStore};
use weir_state::values::Values;
use weir_types::graph::AggregateFunction;

use super::counted::Counted;
use crate::aggregate::plan::Plan;
use crate::partial_keys::Requests;

/// A row of a batch that changes the partial group in `slot`.
pub(super) struct RowChange {
    pub(super) row: usize,
    pub(super) slot: u32,
    pub(super) is_retraction: bool,
}

/// The least or the greatest values that pass one filter of a set.
#[derive(Clone, Copy)]
struct End {
    filter: usize,
    is_least: bool,
}

impl End {
    fn admits(self, bound: Option<KeyValue<'_>>, value: KeyValue<'_>) -> bool {
        bound.is_none_or(|bound| if self.is_least { value <= bound } else { value >= bound })
    }
}

/// The ends of one value set that calls read, in the order of a group's bounds.
pub(super) struct Extremes<'a> {
    set: usize,
    counted: &'a Counted,
    ends: Vec<End>,
}

impl<'a> Extremes<'a> {
    pub(super) fn new(plan: &Plan, set: usize, counted: &'a Counted) -> Self {
        let calls = &plan.sets[set].calls;
        let is_read = |end: &End| {
            let function = if end.is_least { AggregateFunction::Min } else { AggregateFunction::Max };
            calls[end.filter].iter().any(|&call| plan.calls[call].fold.function == function)
        };
        let ends = (0..calls.len()).flat_map(|filter| [true, false].map(|is_least| End { filter, is_least }));
        Self { set, counted, ends: ends.filter(is_read).collect() }
    }

    /// Returns whether no call reads the order of the values.
    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Requests all values of a group from the row on that may retract its last known one.
    pub(super) fn request_exhausted(&self, changes: &[RowChange], values: &Values, requests: &mut Requests<'_>) {
        let hashes = requests.hashes();
        for (index, &end) in self.ends.iter().enumerate() {
            let bound_of = |row: usize| decode(requests.outline(self.set, hashes[row])?.bounds.get(index)?.as_deref());
            let mut groups = HashMap::new();
            let mut first_retractions = HashMap::new();
            for &RowChange { row, slot, is_retraction } in changes {
                let (_, bound) = *groups.entry(slot).or_insert_with(|| (row, bound_of(row)));
                let value = self.counted.sortable(values.key_value(row));
                if is_retraction && bound.is_some() && end.admits(bound, value) {
                    first_retractions.entry((slot, value)).or_insert(row);
                }
            }
            for (slot, (first_row, bound)) in groups.into_iter().filter(|(_, (_, bound))| bound.is_some()) {
                let values = self.counted.sorted_values(end.filter, slot, end.is_least);
                let known = values.take_while(|value| end.admits(bound, *value));
                let mut retractions = known.map(|value| first_retractions.get(&(slot, value)));
                let exhausted_at = retractions.try_fold(first_row, |last, row| Some(last.max(*row?)));
                exhausted_at.into_iter().for_each(|row| requests.all_rows(self.set, row, hashes[row]));
            }
        }
    }

    /// Returns the values within the bounds of the large groups, or `None` if no call reads an end. `counts` has the
    /// number of rows of each group.
    pub(super) fn eager_rows(&self, groups: &KeyTable, counts: &Pages<i64>, store: &ItemStore) -> Option<EagerRows> {
        if self.is_empty() {
            return None;
        }
        let mut bounds: HashMap<u64, Bounds> = HashMap::new();
        for slot in groups.held() {
            let hash = groups.hash(slot);
            let spare = store.spare_rows(hash);
            let rows_min = ITEMIZED_ROWS_MIN + spare * self.ends.len();
            let is_large =
                || *counts.get(slot) > rows_min as i64 && self.counted.entries_of(slot).nth(rows_min).is_some();
            let outline = store.outline(hash);
            if outline.is_some() || is_large() {
                let initial = || outline.map_or_else(|| vec![None; self.ends.len()], |outline| outline.bounds.clone());
                self.tighten(slot, spare, bounds.entry(hash).or_insert_with(initial));
            }
        }
        let mut slots = HashSet::new();
        for (slot, bounds) in groups.held().filter_map(|slot| Some((slot, bounds.get(&groups.hash(slot))?))) {
            let ends: Vec<_> = self.ends.iter().zip(bounds.iter().map(|bound| decode(bound.as_deref()))).collect();
            slots.extend(self.counted.entries_of(slot).filter(|&entry| {
                let value = self.counted.sortable_entry(entry);
                ends.iter()
                    .any(|(end, bound)| end.admits(*bound, value) && *self.counted.counts[end.filter].get(entry) > 0)
            }));
        }
        Some(EagerRows { table: store.spec().name.clone(), slots, bounds, ..EagerRows::default() })
    }

    /// Moves the bounds of a group inwards if they admit far more than `spare` values.
    fn tighten(&self, slot: u32, spare: usize, bounds: &mut Bounds) {
        for (&end, bound) in self.ends.iter().zip(bounds) {
            let mut known = self.counted.sorted_values(end.filter, slot, end.is_least);
            let last_kept = known.nth(spare);
            if known.nth(spare).is_some_and(|value| end.admits(decode(bound.as_deref()), value)) {
                *bound = last_kept.map(encode);
            }
        }
    }
}

fn encode(value: KeyValue<'_>) -> Vec<u8> {
    match value {
        KeyValue::Null => Vec::new(),
        KeyValue::Word(word) => [b"w", word.to_le_bytes().as_slice()].concat(),
        KeyValue::Wide(wide) => [b"d", wide.to_le_bytes().as_slice()].concat(),
        KeyValue::Bytes(bytes) => [b"b", bytes].concat(),
    }
}

fn decode(bound: Option<&[u8]>) -> Option<KeyValue<'_>> {
    match bound?.split_first()? {
        (b'w', word) => Some(KeyValue::Word(i64::from_le_bytes(word.try_into().ok()?))),
        (b'd', wide) => Some(KeyValue::Wide(i128::from_le_bytes(wide.try_into().ok()?))),
        (_, bytes) => Some(KeyValue::Bytes(bytes)),
    }
}
