//! The state of `COLLECT`: a list of distinct values, each with the number of its occurrences.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int32Array, MapArray, StructArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::DataType;
use weir_state::memory::Memory;
use weir_state::pages::FrozenPages;
use weir_state::values::Values;
use weir_types::{Error, Result};

use super::{Element, Rows, element, same};

impl Rows {
    pub(super) fn add_copy(&mut self, values: &Values, row: usize, group: u32) -> Result<()> {
        match self.find(group, Element::at(values, row)) {
            Some(slot) => self.change_copies(slot, 1),
            None => {
                let slot = self.push(values, row, group)?;
                self.set_copies(slot, 1);
            }
        }
        Ok(())
    }

    pub(super) fn remove_copy(&mut self, values: &Values, row: usize, group: u32) {
        match self.find(group, Element::at(values, row)) {
            Some(slot) if *self.copies.get(slot) > 1 => self.change_copies(slot, -1),
            Some(_) => self.remove(values, row, group),
            None => {}
        }
    }

    fn set_copies(&mut self, slot: u32, copies: i64) {
        self.copies.grow(self.rows.slots(), &0);
        *self.copies.get_mut(slot) = copies;
    }

    fn change_copies(&mut self, slot: u32, change: i64) {
        *self.copies.get_mut(slot) += change;
        self.rows.mark(slot);
    }

    /// Returns the slot of a value, and indexes the group if its list is too long to scan.
    pub(super) fn find(&mut self, group: u32, value: Element<'_>) -> Option<u32> {
        if !self.places.know(group) {
            match self.search(group, value) {
                (None, true) => self.index(group),
                (found, _) => return found,
            }
        }
        self.places.find(group, value, same(&self.rows, self.form, group, value))
    }

    /// Sets the counts of the values that [`Rows::restore`] has added last.
    pub(crate) fn restore_copies(&mut self, copies: impl ExactSizeIterator<Item = i64>) {
        for (place, copies) in (self.restored.len() - copies.len()..).zip(copies) {
            self.set_copies(self.restored[place], copies);
        }
    }

    /// Takes the place of [`Rows::put_in_order`]. The state of an array has a row for each occurrence, which are merged.
    pub(crate) fn merge_restored_copies(&mut self) {
        let mut slots = std::mem::take(&mut self.restored);
        slots.sort_unstable_by_key(|slot| self.rows.number(*slot));
        for slot in slots {
            let group = self.rows.owner(slot);
            if !self.places.know(group) && self.search(group, self.element(slot)) == (None, true) {
                self.index(group);
            }
            let value = element(&self.rows, self.form, slot);
            let is_indexed = self.places.know(group);
            let first = if is_indexed {
                self.places.find(group, value, same(&self.rows, self.form, group, value))
            } else {
                self.search(group, value).0
            };
            if let Some(first) = first {
                self.change_copies(first, *self.copies.get(slot));
                self.gone.push(slot);
                continue;
            }
            self.link(group, slot);
            if is_indexed {
                self.note_place(group, slot);
            }
        }
    }

    pub(crate) fn freeze_copies(&mut self, memory: &Memory) -> FrozenPages<i64> {
        self.copies.freeze(memory)
    }

    /// Returns the multisets of `groups`.
    pub(crate) fn multisets(&self, groups: impl Iterator<Item = u32>, data_type: &DataType) -> Result<ArrayRef> {
        let unfit = || Error::internal(format!("a multiset was planned as {data_type}"));
        let DataType::Map(entries, _) = data_type else { return Err(unfit()) };
        let DataType::Struct(fields) = entries.data_type() else { return Err(unfit()) };
        let mut slots = Vec::new();
        let mut lengths = Vec::new();
        for group in groups {
            let start = slots.len();
            slots.extend(self.lists.of(group));
            lengths.push(slots.len() - start);
        }
        let values = self.column_of(&slots, fields.first().ok_or_else(unfit)?.data_type())?;
        // A count wraps around, as in Flink.
        let counts = Int32Array::from_iter_values(slots.iter().map(|&slot| *self.copies.get(slot) as i32));
        let map = StructArray::try_new(fields.clone(), vec![values, Arc::new(counts)], None).and_then(|pairs| {
            MapArray::try_new(Arc::clone(entries), OffsetBuffer::from_lengths(lengths), pairs, None, false)
        });
        Ok(Arc::new(map.map_err(|error| unfit().with_detail(error.to_string()))?))
    }
}
