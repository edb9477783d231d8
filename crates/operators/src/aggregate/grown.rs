//! A cache of the arrays that were last returned for long lists. The cache is not part of snapshots.
//!
//! New values are appended to the cached array, and retracted ones are filtered out of it. Each value is therefore read
//! from its state row once, rather than once per batch.
//!
//! The latest array is still in use as the group's previous result when the next array is built, but the array before
//! it usually is not. That older array is extended in place, so the two arrays alternate. The list is copied only if
//! the older array is still referenced too.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, ArrowPrimitiveType, AsArray, BooleanArray, PrimitiveArray, StringArray, downcast_primitive,
};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{concat, filter};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use hashbrown::HashMap;
use weir_types::{Error, Result};

/// The minimum size of a cached list. The arrays of smaller lists are rebuilt each time.
pub(super) const LONG_BYTES: usize = 4 << 10;

/// The cached arrays of long lists, by group.
#[derive(Debug, Default)]
pub(super) struct Grown {
    lists: HashMap<u32, Returned>,
    bytes: usize,
}

#[derive(Debug)]
struct Returned {
    values: ArrayRef,
    /// The array that was returned before `values`. It is a prefix of `values`.
    earlier: Option<ArrayRef>,
    /// The sequence number of each value, ascending.
    numbers: Vec<i64>,
    /// The sequence numbers and the slots of the values that were appended since.
    added: Vec<(i64, u32)>,
    /// The sequence numbers of the values that were removed since.
    removed: Vec<i64>,
}

impl Returned {
    fn bytes(&self) -> usize {
        let arrays: usize = self.earlier.iter().chain([&self.values]).map(|array| array.get_array_memory_size()).sum();
        arrays + self.numbers.len() * size_of::<i64>()
    }

    fn is_current(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }

    fn apply_removals(&mut self) -> Result<()> {
        let mut removed = std::mem::take(&mut self.removed);
        removed.sort_unstable();
        self.added.retain(|(number, _)| removed.binary_search(number).is_err());
        let mut removed = removed.iter().peekable();
        let kept = BooleanBuffer::from_iter(self.numbers.iter().map(|number| removed.next_if_eq(&number).is_none()));
        if kept.count_set_bits() < kept.len() {
            self.numbers = kept.set_indices().map(|index| self.numbers[index]).collect();
            self.values = filter(&self.values, &BooleanArray::new(kept, None)).map_err(failed)?;
            self.earlier = None;
        }
        Ok(())
    }

    fn apply_additions(&mut self, column: impl Fn(&[u32]) -> Result<ArrayRef>) -> Result<()> {
        let (numbers, slots): (Vec<i64>, Vec<u32>) = self.added.drain(..).unzip();
        let added = column(&slots)?;
        // Only an array that can grow in place is worth its memory.
        let can_grow = added.data_type().is_primitive() || *added.data_type() == DataType::Utf8;
        let caught_up = self.earlier.take().and_then(|earlier| {
            let missed = self.values.slice(earlier.len(), self.values.len() - earlier.len());
            appended(earlier, [&missed, &added])
        });
        let grown = caught_up.map_or_else(|| concat(&[self.values.as_ref(), added.as_ref()]), Ok).map_err(failed)?;
        self.earlier = can_grow.then_some(std::mem::replace(&mut self.values, grown));
        self.numbers.extend(numbers);
        Ok(())
    }
}

fn failed(error: ArrowError) -> Error {
    Error::internal("could not change the values of a list").with_detail(error.to_string())
}

/// Appends `more` to an array in place. Returns `None` if the array's buffers are shared or its type is not supported.
fn appended(array: ArrayRef, more: [&ArrayRef; 2]) -> Option<ArrayRef> {
    let data = array.to_data();
    drop(array);
    macro_rules! primitives {
        ($type:ty) => {
            appended_primitives(PrimitiveArray::<$type>::from(data), more)
        };
    }
    downcast_primitive! {
        more[0].data_type() => (primitives),
        DataType::Utf8 => {
            let mut builder = StringArray::from(data).into_builder().ok()?;
            more.iter().try_for_each(|more| builder.append_array(more.as_string())).ok()?;
            Some(Arc::new(builder.finish()))
        }
        _ => None
    }
}

fn appended_primitives<T: ArrowPrimitiveType>(array: PrimitiveArray<T>, more: [&ArrayRef; 2]) -> Option<ArrayRef> {
    let mut builder = array.into_builder().ok()?.with_data_type(more[0].data_type().clone());
    more.iter().for_each(|more| builder.append_array(more.as_primitive()));
    Some(Arc::new(builder.finish()))
}

impl Grown {
    /// Records that a value with the sequence number `number` was appended to a group's list.
    pub(super) fn push(&mut self, group: u32, slot: u32, number: impl FnOnce() -> i64) {
        if let Some(list) = self.lists.get_mut(&group) {
            list.added.push((number(), slot));
        }
    }

    /// Records that the value with the sequence number `number` was removed from a group's list.
    pub(super) fn remove(&mut self, group: u32, number: impl FnOnce() -> i64) {
        if let Some(list) = self.lists.get_mut(&group) {
            list.removed.push(number());
        }
    }

    /// Drops a group's cached arrays.
    pub(super) fn forget(&mut self, group: u32) {
        self.take(group);
    }

    fn take(&mut self, group: u32) -> Option<Returned> {
        let list = self.lists.remove(&group)?;
        self.bytes -= list.bytes();
        Some(list)
    }

    /// Returns a group's cached array if it is up to date.
    pub(super) fn get(&self, group: u32) -> Option<&ArrayRef> {
        self.lists.get(&group).filter(|list| list.is_current()).map(|list| &list.values)
    }

    /// Updates a group's cached array. `all` returns the sequence numbers and the slots of the whole list, and `column`
    /// builds an array from slots.
    pub(super) fn renew(
        &mut self,
        group: u32,
        all: impl FnOnce() -> Vec<(i64, u32)>,
        column: impl Fn(&[u32]) -> Result<ArrayRef>,
    ) -> Result<()> {
        let mut list = match self.take(group) {
            Some(list) => list,
            None => {
                let (numbers, slots): (Vec<i64>, Vec<u32>) = all().into_iter().unzip();
                Returned { values: column(&slots)?, earlier: None, numbers, added: Vec::new(), removed: Vec::new() }
            }
        };
        if !list.removed.is_empty() {
            list.apply_removals()?;
        }
        if !list.added.is_empty() {
            list.apply_additions(column)?;
        }
        self.bytes += list.bytes();
        self.lists.insert(group, list);
        Ok(())
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use arrow::array::Int64Array;
    use arrow::compute::cast;

    use super::*;

    #[test]
    fn list_grows_in_place_unless_shared() {
        for data_type in [DataType::Int64, DataType::Decimal128(20, 1), DataType::Utf8] {
            let of = |slots: &[u32]| {
                let numbers: Int64Array = slots.iter().map(|slot| (slot % 7 > 0).then_some(i64::from(*slot))).collect();
                cast(&numbers, &data_type).unwrap()
            };
            let mut grown = Grown::default();
            let mut places = Vec::new();
            let mut held = None;
            for last in 0..300 {
                let before = grown.get(0).cloned();
                let all = Vec::from_iter(0..=last);
                grown.push(0, last, || last.into());
                grown.renew(0, || vec![(0, 0)], |slots| Ok(of(slots))).unwrap();
                let values = grown.get(0).unwrap();
                assert_eq!(values, &of(&all));
                places.push(values.to_data().buffers()[0].capacity());
                held = if last == 100 { before } else { held };
            }
            assert_eq!(&held.unwrap(), &of(&Vec::from_iter(0..100)));
            // A copy has no spare capacity, and a growing buffer doubles.
            assert!(BTreeSet::from_iter(places).len() < 30, "{data_type}");
        }
    }
}
