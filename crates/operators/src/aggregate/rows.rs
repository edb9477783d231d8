//! Stores the lists of one aggregate call as one state row per value, identified by the group's key and an increasing
//! sequence number.
//!
//! Updating aggregates use this for `ARRAY_AGG`, and for `FIRST_VALUE` and `LAST_VALUE` over input with retractions. A
//! checkpoint then writes only the new values instead of the whole lists. `COLLECT` stores each value once ([`copies`]).

mod copies;
mod interleaving;
mod spilled;
mod summaries;

use std::ops::Range;

use arrow::array::{ArrayRef, LargeBinaryBuilder};
use arrow::datatypes::DataType;
use weir_state::Since;
use weir_state::keys::KeyTable;
use weir_state::memory::Memory;
use weir_state::pages::Pages;
use weir_state::rows::{FrozenRows, RowTable};
use weir_state::values::{Form, Values};
use weir_types::Result;
use weir_types::graph::AggregateFunction;

use super::chains::Chains;
use super::grown::{Grown, LONG_BYTES};
use super::list::{Element, column};
use super::places::Places;
use interleaving::NumberIndex;
use summaries::Summaries;

/// The maximum number of values scanned to find a retracted value. Beyond this, the list is indexed in [`Places`].
const SEARCHED_MAX: usize = 32;
/// The number of values whose cache misses overlap.
const PREFETCHED_ROWS: usize = 256;

/// The lists of one aggregate call, stored as one state row per value.
#[derive(Debug)]
pub(crate) struct Rows {
    pub(super) form: Form,
    rows: RowTable,
    /// The slots of the values of each group.
    lists: Chains,
    places: Places,
    /// For each group, the size in bytes of its values as a column.
    bytes: Vec<usize>,
    /// The slots of removed values. Their state rows must be deleted while the group's key still exists.
    gone: Vec<u32>,
    grown: Grown,
    /// The slots of restored values that are not yet linked into a list.
    restored: Vec<u32>,
    by_number: NumberIndex,
    /// Present if only `PERCENTILE` reads the results.
    summaries: Option<Summaries>,
    /// For `COLLECT`, the number of occurrences of the value in each slot.
    copies: Pages<i64>,
}

/// The overhead of each value in a column, in bytes.
const CELL_BYTES: usize = 8;

impl Rows {
    /// Creates empty lists of values of `form`, for groups whose key columns have the forms `keys`.
    pub(super) fn new(form: Form, keys: &[Form]) -> Self {
        let rows = RowTable::new(keys, &[form]);
        let lists = Chains::default();
        let places = Places::default();
        let bytes = Vec::new();
        let gone = Vec::new();
        Self {
            form,
            rows,
            lists,
            places,
            bytes,
            gone,
            grown: Grown::default(),
            restored: Vec::new(),
            by_number: NumberIndex::default(),
            summaries: None,
            copies: Pages::new(),
        }
    }

    /// Adds a value to the state of a call of `function`.
    pub(super) fn add(&mut self, function: AggregateFunction, values: &Values, row: usize, group: u32) -> Result<()> {
        if function == AggregateFunction::Collect {
            self.add_copy(values, row, group)
        } else {
            self.push(values, row, group).map(drop)
        }
    }

    /// Removes a value from the state of a call of `function`.
    pub(super) fn retract(&mut self, function: AggregateFunction, values: &Values, row: usize, group: u32) {
        if function == AggregateFunction::Collect {
            self.remove_copy(values, row, group)
        } else {
            self.remove(values, row, group)
        }
    }

    /// Appends a value to its group's list, and returns its slot.
    fn push(&mut self, values: &Values, row: usize, group: u32) -> Result<u32> {
        let slot = self.rows.insert(group, std::slice::from_ref(values), row)?;
        self.link(group, slot);
        self.grown.push(group, slot, || self.rows.number(slot));
        self.summaries.iter_mut().for_each(|summaries| summaries.record(group, slot, true));
        if self.places.know(group) {
            self.note_place(group, slot);
        }
        Ok(slot)
    }

    /// Removes the first value of the group that equals the value at `row`, if any.
    fn remove(&mut self, values: &Values, row: usize, group: u32) {
        let value = Element::at(values, row);
        if !self.places.know(group) {
            let (found, is_long) = self.search(group, value);
            if found.is_some() || !is_long {
                found.into_iter().for_each(|slot| self.take_out(group, slot));
                return;
            }
            self.index(group);
        }
        let equal = same(&self.rows, self.form, group, value);
        if let Some(slot) = self.places.take(group, value, equal) {
            self.take_out(group, slot);
            if self.lists.first(group).is_none() {
                self.places.end(group);
            }
        }
    }

    fn index(&mut self, group: u32) {
        self.places.begin(group);
        let slots: Vec<u32> = self.lists.of(group).collect();
        slots.into_iter().for_each(|slot| self.note_place(group, slot));
    }

    /// Scans the start of a group's list for `value`. Returns its slot, if found, and whether unscanned values remain.
    fn search(&self, group: u32, value: Element<'_>) -> (Option<u32>, bool) {
        let mut slots = self.lists.of(group);
        let found = slots.by_ref().take(SEARCHED_MAX).find(|slot| self.element(*slot).equals(value));
        (found, slots.next().is_some())
    }

    /// Links a slot to the end of its group's list.
    fn link(&mut self, group: u32, slot: u32) {
        self.lists.push(group, slot);
        self.count_bytes(group, slot);
    }

    fn count_bytes(&mut self, group: u32, slot: u32) {
        if self.bytes.len() <= group as usize {
            self.bytes.resize(group as usize + 1, 0);
        }
        self.bytes[group as usize] += self.rows.row_bytes(slot) + CELL_BYTES;
    }

    /// Returns the approximate size in bytes of a group's values as a column.
    fn list_bytes(&self, group: u32) -> usize {
        self.bytes.get(group as usize).copied().unwrap_or(0)
    }

    /// Returns the approximate memory in bytes that building a group's result needs.
    pub(super) fn group_bytes(&self, group: u32) -> usize {
        self.list_bytes(group).min(self.summaries.as_ref().map_or(usize::MAX, Summaries::banded_bytes_min))
    }

    fn take_out(&mut self, group: u32, slot: u32) {
        self.grown.remove(group, || self.rows.number(slot));
        self.by_number.remove(group, || self.rows.number(slot));
        self.summaries.iter_mut().for_each(|summaries| summaries.record(group, slot, false));
        self.lists.remove(group, slot);
        self.bytes[group as usize] -= self.rows.row_bytes(slot) + CELL_BYTES;
        self.gone.push(slot);
    }

    fn note_place(&mut self, group: u32, slot: u32) {
        let value = element(&self.rows, self.form, slot);
        self.places.add(group, value, slot, same(&self.rows, self.form, group, value));
    }

    /// Removes all values of a group.
    pub(super) fn reset(&mut self, group: u32) {
        self.grown.forget(group);
        self.summaries.iter_mut().for_each(|summaries| drop(summaries.take(group)));
        let known = self.places.know(group);
        while let Some(slot) = self.lists.pop(group) {
            self.by_number.remove(group, || self.rows.number(slot));
            if known {
                let value = element(&self.rows, self.form, slot);
                self.places.take(group, value, same(&self.rows, self.form, group, value));
            }
            self.gone.push(slot);
        }
        if known {
            self.places.end(group);
        }
        if let Some(bytes) = self.bytes.get_mut(group as usize) {
            *bytes = 0;
        }
    }

    /// Deletes the state rows of removed values. Their groups must still be in `keys`.
    pub(super) fn record_removals(&mut self, keys: &KeyTable) -> Result<()> {
        self.rows.remove_all(&std::mem::take(&mut self.gone), keys)
    }

    fn element(&self, slot: u32) -> Element<'_> {
        element(&self.rows, self.form, slot)
    }

    /// Returns the values of a group in order. For `LAST_VALUE`, returns only the last one.
    pub(super) fn list(&self, group: u32, function: AggregateFunction) -> impl Iterator<Item = Element<'_>> {
        let (last, all) = match function {
            AggregateFunction::LastValue => (self.lists.last(group), None),
            _ => (None, Some(self.lists.of(group))),
        };
        last.into_iter().chain(all.into_iter().flatten()).map(|slot| self.element(slot))
    }

    pub(crate) fn table_mut(&mut self) -> &mut RowTable {
        &mut self.rows
    }

    /// Builds or extends a group's cached array if its list is long.
    pub(super) fn renew(&mut self, group: u32, data_type: &DataType) -> Result<()> {
        if self.summaries.is_some() || self.list_bytes(group) < LONG_BYTES {
            self.grown.forget(group);
            return Ok(());
        }
        let mut grown = std::mem::take(&mut self.grown);
        let all = || self.lists.of(group).map(|slot| (self.rows.number(slot), slot)).collect();
        let renewed = grown.renew(group, all, |slots| self.column_of(slots, data_type));
        self.grown = grown;
        renewed
    }

    fn column_of(&self, slots: &[u32], data_type: &DataType) -> Result<ArrayRef> {
        let rows = slots.chunks(PREFETCHED_ROWS).flat_map(|slots| {
            self.rows.prefetch_values(slots);
            slots.iter().copied()
        });
        if self.form != Form::Bytes {
            return column(self.form, data_type, rows.map(|slot| self.element(slot)));
        }
        // Building the column reads each value several times, so the values are copied while they are in the cache.
        let mut values = LargeBinaryBuilder::with_capacity(slots.len(), 0);
        rows.for_each(|slot| values.append_option(self.rows.get(slot).bytes(0)));
        Values::bytes_to_array(data_type, values.finish().iter())
    }

    /// Returns the values of some groups as consecutive arrays, and the number of values of each.
    pub(super) fn arrays(
        &self,
        groups: impl Iterator<Item = u32>,
        data_type: &DataType,
    ) -> Result<(Vec<ArrayRef>, Vec<usize>)> {
        let mut slots = Vec::new();
        let mut parts = Vec::new();
        for group in groups {
            let start = slots.len();
            let cached = self.grown.get(group);
            if cached.is_none() {
                slots.extend(self.lists.of(group));
            }
            parts.push((cached, start..slots.len()));
        }
        let built = self.column_of(&slots, data_type)?;
        let lengths = parts.iter().map(|(cached, range)| cached.map_or(range.len(), |array| array.len())).collect();
        let runs = parts.chunk_by(|(one, _), (other, _)| one.is_none() && other.is_none());
        let array = |run: &[(Option<&ArrayRef>, Range<usize>)]| {
            let (cached, first) = &run[0];
            cached.map_or_else(|| built.slice(first.start, run[run.len() - 1].1.end - first.start), ArrayRef::clone)
        };
        Ok((runs.map(array).collect(), lengths))
    }

    /// Performs the synchronous part of a snapshot.
    pub(crate) fn freeze(&mut self, since: Since, memory: &Memory) -> FrozenRows {
        self.rows.freeze(since, memory)
    }

    /// Restores values and their sequence numbers from a snapshot. Call [`Rows::put_in_order`] afterwards.
    pub(crate) fn restore(&mut self, values: &Values, numbers: &[i64], groups: &[u32]) -> Result<()> {
        for (row, (&number, &group)) in numbers.iter().zip(groups).enumerate() {
            self.restored.push(self.rows.restore(group, number, std::slice::from_ref(values), row)?);
        }
        Ok(())
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        let sizes = self.bytes.len() * size_of::<usize>();
        let indexes = self.places.bytes() + self.by_number.bytes();
        let results = self.grown.bytes() + self.summaries.as_ref().map_or(0, Summaries::bytes);
        self.rows.bytes() + self.lists.bytes() + sizes + self.copies.bytes() + indexes + results
    }
}

/// Returns the value in a slot.
fn element(rows: &RowTable, form: Form, slot: u32) -> Element<'_> {
    let row = rows.get(slot);
    let value = match form {
        Form::Word => row.word(0).map(Element::Word),
        Form::Float => row.float(0).map(Element::Float),
        Form::Wide => row.wide(0).map(Element::Wide),
        Form::Bytes => row.bytes(0).map(Element::Bytes),
    };
    value.unwrap_or(Element::Null)
}

/// Returns a predicate that tests whether a slot belongs to `group` and holds `value`.
fn same<'a>(rows: &'a RowTable, form: Form, group: u32, value: Element<'a>) -> impl Fn(u32) -> bool + 'a {
    move |slot| rows.owner(slot) == group && element(rows, form, slot).equals(value)
}

#[cfg(test)]
mod tests {
    use arrow::array::{AsArray, Decimal128Array, Float64Array, Int32Array, Int64Array, StringArray};
    use arrow::datatypes::{Field, Int64Type};
    use arrow::util::display::array_value_to_string;
    use proptest::prelude::*;
    use std::sync::Arc;

    use super::*;
    use crate::aggregate::list::results;

    /// The same values as columns of every form.
    fn columns(numbers: &[Option<i32>]) -> Vec<ArrayRef> {
        let wides: Decimal128Array = numbers.iter().map(|number| number.map(i128::from)).collect();
        vec![
            Arc::new(numbers.iter().copied().collect::<Int32Array>()),
            Arc::new(numbers.iter().map(|number| number.map(f64::from)).collect::<Float64Array>()),
            Arc::new(wides.with_precision_and_scale(20, 1).unwrap()),
            Arc::new(
                numbers.iter().map(|number| number.map(|number| "a".repeat(number as usize))).collect::<StringArray>(),
            ),
        ]
    }

    #[test]
    fn incrementally_grown_list_equals_a_rebuilt_one() {
        let mut rows = Rows::new(Form::Word, &[]);
        let data_type = DataType::Int64;
        let values =
            |from: i64| Values::new(&(Arc::new(Int64Array::from_iter_values(from..from + 10_000)) as ArrayRef));
        let of = |rows: &Rows| {
            rows.arrays([1].into_iter(), &data_type).unwrap().0[0].as_primitive::<Int64Type>().values().to_vec()
        };
        for from in [0, 10_000, 20_000] {
            let some = values(from).unwrap();
            (0..10_000).try_for_each(|row| rows.push(&some, row, 1).map(drop)).unwrap();
            assert!(of(&rows).into_iter().eq(0..from + 10_000), "not renewed yet");
            rows.renew(1, &data_type).unwrap();
            assert!(rows.grown.get(1).is_some() && of(&rows).into_iter().eq(0..from + 10_000));
        }
        rows.push(&values(-1).unwrap(), 0, 1).unwrap();
        rows.remove(&values(0).unwrap(), 7, 1);
        rows.remove(&values(-1).unwrap(), 0, 1);
        assert!(rows.grown.get(1).is_none());
        rows.renew(1, &data_type).unwrap();
        assert!(rows.grown.get(1).is_some());
        assert!(of(&rows).into_iter().eq((0..30_000).filter(|value| *value != 7)));
        rows.reset(1);
        assert!(rows.grown.get(1).is_none() && of(&rows).is_empty());
    }

    proptest! {
        #[test]
        fn lists_keep_what_is_left_in_order(
            // Most values are equal, so that the others occur far from the start of the list.
            steps in prop::collection::vec((prop_oneof![9 => Just(Some(0)), 1 => prop::option::of(0..4)], 0u8..60), 0..200),
        ) {
            let numbers: Vec<Option<i32>> = steps.iter().map(|(number, _)| *number).collect();
            for values in columns(&numbers) {
                let form = Form::of(values.data_type()).unwrap();
                let column = Values::new(&values).unwrap();
                let mut rows = Rows::new(form, &[]);
                let mut left = Vec::new();
                for (row, (number, dice)) in steps.iter().enumerate() {
                    match dice {
                        0 => {
                            rows.reset(1);
                            left.clear();
                        }
                        1..15 => {
                            rows.remove(&column, row, 1);
                            if let Some(place) = left.iter().position(|(known, _)| known == number) {
                                left.remove(place);
                            }
                        }
                        _ => {
                            rows.push(&column, row, 1).unwrap();
                            left.push((*number, row));
                        }
                    }
                    rows.record_removals(&KeyTable::new(&[], 0)).unwrap();
                }
                let element = Arc::new(Field::new("element", values.data_type().clone(), true));
                let of = |function, output: &DataType| results([rows.list(1, function)].into_iter(), form, function, output).unwrap();
                let all = of(AggregateFunction::ArrayAgg, &DataType::List(element));
                let text = |row: &usize| array_value_to_string(&values, *row).unwrap();
                let expected: Vec<String> = left.iter().map(|(_, row)| text(row)).collect();
                prop_assert_eq!(all.is_null(0), expected.is_empty());
                let found = all.as_list::<i32>().value(0);
                let found: Vec<String> = (0..found.len()).map(|row| array_value_to_string(&found, row).unwrap()).collect();
                prop_assert_eq!(&found, &expected);
                for (function, expected) in [(AggregateFunction::FirstValue, expected.first()), (AggregateFunction::LastValue, expected.last())] {
                    let one = of(function, values.data_type());
                    prop_assert_eq!(array_value_to_string(&one, 0).unwrap(), expected.cloned().unwrap_or_default());
                }
                prop_assert_eq!(rows.list(0, AggregateFunction::ArrayAgg).count(), 0);
            }
        }
    }
}
