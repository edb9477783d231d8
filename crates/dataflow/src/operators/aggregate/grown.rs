//! A cache of the arrays that were last returned for long lists. The cache is not part of snapshots.
//!
//! When a list grows, the new values are appended to its cached array. Each value is therefore read from its state row
//! once, rather than once per batch.
//!
//! The latest array is still in use as the group's previous result when the next array is built, but the array before
//! it usually is not. That older array is extended in place, so the two arrays alternate. The list is copied only if
//! the older array is still referenced too.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, ArrowPrimitiveType, AsArray, PrimitiveArray, StringArray, downcast_primitive};
use arrow::compute::concat;
use arrow::datatypes::DataType;
use hashbrown::HashMap;
use weir_types::{Error, Result};

/// The minimum size of a cached list. The arrays of smaller lists are rebuilt each time.
pub(super) const LONG_BYTES: usize = 64 << 10;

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
    /// The slots of the values that were added after `values` was built.
    added: Vec<u32>,
}

impl Returned {
    fn bytes(&self) -> usize {
        self.earlier.iter().chain([&self.values]).map(|array| array.get_array_memory_size()).sum()
    }

    /// Returns the list with `added` appended.
    fn grown(self, added: &ArrayRef) -> Result<Self> {
        let Self { values, earlier, .. } = self;
        let caught_up = earlier.and_then(|earlier| {
            let missed = values.slice(earlier.len(), values.len() - earlier.len());
            appended(earlier, [&missed, added])
        });
        let grown = caught_up.map_or_else(|| concat(&[values.as_ref(), added.as_ref()]), Ok);
        let grown = grown
            .map_err(|error| Error::internal("could not append values to a list").with_detail(error.to_string()))?;
        Ok(Self { values: grown, earlier: Some(values), added: Vec::new() })
    }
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
    /// Records that a value was appended to a group's list.
    pub(super) fn push(&mut self, group: u32, slot: u32) {
        if self.lists.is_empty() {
            return;
        }
        if let Some(list) = self.lists.get_mut(&group) {
            list.added.push(slot);
        }
    }

    /// Invalidates a group's cached arrays after a value was removed from its list.
    pub(super) fn forget(&mut self, group: u32) {
        self.take(group);
    }

    fn take(&mut self, group: u32) -> Option<Returned> {
        let list = self.lists.remove(&group)?;
        self.bytes -= list.bytes();
        Some(list)
    }

    /// Returns whether the cache is empty.
    pub(super) fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }

    /// Returns a group's cached array if it is up to date.
    pub(super) fn get(&self, group: u32) -> Option<&ArrayRef> {
        self.lists.get(&group).filter(|list| list.added.is_empty()).map(|list| &list.values)
    }

    /// Updates a group's cached array. `values` builds an array from the given slots, or from the whole list for
    /// `None`.
    pub(super) fn renew(&mut self, group: u32, values: impl Fn(Option<&[u32]>) -> Result<ArrayRef>) -> Result<()> {
        let renewed = match self.take(group) {
            Some(list) if list.added.is_empty() => list,
            Some(list) => {
                let added = values(Some(&list.added))?;
                list.grown(&added)?
            }
            None => Returned { values: values(None)?, earlier: None, added: Vec::new() },
        };
        self.bytes += renewed.bytes();
        self.lists.insert(group, renewed);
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
                grown.push(0, last);
                grown.renew(0, |slots| Ok(of(slots.unwrap_or(&all)))).unwrap();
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
