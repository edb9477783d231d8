//! The entries of the large `MapView`s and `ListView`s in the accumulators of one user-defined call.
//!
//! Each entry is a state row of its own, so a batch and an incremental checkpoint cost only as much as the entries that
//! the function touches. Keys and values are opaque: the worker serialises them, and numbers the views of an accumulator.
//!
//! While a request is pending, the thread that supervises the worker reads entries for it. The operator changes them only
//! after the reply, so the lock is not contended.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, ListArray};
use arrow::datatypes::{DataType, Int32Type};
use weir_functions::user::{EntryVisitor, ViewReader};
use weir_state::frozen::{RowRef, Show, bytes_cells, key_column, list, removed};
use weir_state::key_hash::hash_values;
use weir_state::keys::{FrozenKeys, KeyTable, KeyValue};
use weir_state::memory::Memory;
use weir_state::pages::Pages;
use weir_state::schema::{VIEWS, view_fields};
use weir_state::values::{BytesArray, Data, Form, Values};
use weir_state::{FrozenTable, Since};
use weir_types::{Error, Result};

use super::snapshot::with_columns;
use crate::operators::aggregate::distinct::entry_hash;
use crate::operators::aggregate::plan::Plan;
use crate::operators::aggregate::state::key_columns;
use crate::operators::aggregate::table::Input;

/// The approximate memory of an entry's value and of its place in [`Entries::members`], without the value's bytes.
const ENTRY_OVERHEAD_BYTES: usize = 40;

/// The stored entries of one call.
#[derive(Debug)]
pub(super) struct Views {
    /// The index among all calls of the operator.
    pub(super) call: usize,
    entries: Arc<Mutex<Entries>>,
}

#[derive(Debug)]
struct Entries {
    /// Keyed by the group's key, the view, the entry's key, and the hash of the group's key, which partitions snapshots.
    keys: KeyTable,
    values: Pages<Option<Arc<[u8]>>>,
    value_bytes: usize,
    /// The slot of the group, the view, and the slot of each entry.
    members: BTreeSet<(u32, u32, u32)>,
}

/// The identities of some entries, in the form that [`Entries::keys`] needs.
struct EntryKeys {
    hashes: Vec<u64>,
    columns: Vec<Values>,
}

impl EntryKeys {
    /// `groups` has the group of each entry.
    fn new(groups: Input, views: &[u32], keys: BinaryArray) -> Self {
        let words = |words: Vec<i64>| Values { data: Data::Words(words.into()), nulls: None };
        let own = [
            words(views.iter().copied().map(i64::from).collect()),
            Values { data: Data::Bytes(BytesArray::Binary(keys)), nulls: None },
        ];
        let mut hashes = Vec::new();
        hash_values(&own, views.len(), &mut hashes);
        hashes.iter_mut().zip(&groups.hashes).for_each(|(hash, &group)| *hash = entry_hash(*hash, group));
        let group_hashes = words(groups.hashes.iter().map(|&hash| hash as i64).collect());
        Self { hashes, columns: groups.keys.into_iter().chain(own).chain([group_hashes]).collect() }
    }
}

fn lock(entries: &Mutex<Entries>) -> MutexGuard<'_, Entries> {
    entries.lock().unwrap_or_else(PoisonError::into_inner)
}

fn keys_of(groups: &KeyTable, slots: &[u32]) -> Input {
    Input::with_keys((0..groups.columns()).map(|column| groups.gather(column, slots)).collect(), slots.len())
}

impl Views {
    pub(super) fn new(plan: &Plan, call: usize) -> Self {
        let forms: Vec<Form> = plan.key_forms.iter().copied().chain([Form::Word, Form::Bytes, Form::Word]).collect();
        let keys = KeyTable::new(&forms, 0);
        let entries = Entries { keys, values: Pages::new(), value_bytes: 0, members: BTreeSet::new() };
        Self { call, entries: Arc::new(Mutex::new(entries)) }
    }

    /// Returns the name of the state table.
    pub(super) fn table_name(&self) -> String {
        format!("{VIEWS}{}", self.call)
    }

    /// Returns the reader for a request whose groups are in `slots`.
    pub(super) fn reader(&self, groups: &KeyTable, slots: &[u32]) -> Arc<dyn ViewReader> {
        // Most functions have no large views.
        let slots = if lock(&self.entries).keys.is_empty() { &[] } else { slots };
        let keys = (0..groups.columns()).map(|column| groups.gather(column, slots)).collect();
        Arc::new(RequestViews { entries: Arc::clone(&self.entries), slots: slots.to_vec(), keys })
    }

    /// Applies the changes that a worker has returned for the groups in `slots`.
    pub(super) fn apply(&self, groups: &KeyTable, slots: &[u32], changes: &ListArray) -> Result<()> {
        let lengths = slots.iter().zip(changes.offsets().lengths());
        let owners: Vec<u32> = lengths.flat_map(|(&slot, length)| std::iter::repeat_n(slot, length)).collect();
        if owners.is_empty() {
            return Ok(());
        }
        let changed = changes.values().slice(changes.value_offsets()[0] as usize, owners.len());
        let [views, keys, values] = changed.as_struct().columns() else { return Err(unexpected_columns()) };
        let views: Vec<u32> =
            views.as_primitive::<Int32Type>().values().iter().map(|view| view.cast_unsigned()).collect();
        let keys = EntryKeys::new(keys_of(groups, &owners), &views, keys.as_binary().clone());
        let mut entries = lock(&self.entries);
        for (row, value) in values.as_binary::<i32>().iter().enumerate() {
            if let Some(value) = value {
                let entry = entries.put(&keys, row, (owners[row], views[row]), value)?;
                entries.keys.mark(&[entry]);
            } else if let Some(entry) = entries.keys.find(keys.hashes[row], &keys.columns, row) {
                entries.remove((owners[row], views[row], entry))?;
            }
        }
        Ok(())
    }

    /// Restores entries. `groups` and `slots` have the group of each, and `columns` are those of [`view_fields`].
    pub(super) fn restore(&self, groups: Input, slots: &[u32], columns: &[ArrayRef]) -> Result<()> {
        let [views, keys, values, ..] = columns else { return Err(unexpected_columns()) };
        let (Data::Words(views), Some(keys), Some(values)) =
            (Values::new(views)?.data, keys.as_binary_opt::<i32>(), values.as_binary_opt::<i32>())
        else {
            return Err(unexpected_columns());
        };
        let views: Vec<u32> = views.iter().map(|&view| view as u32).collect();
        let keys = EntryKeys::new(groups, &views, keys.clone());
        let mut entries = lock(&self.entries);
        for (row, &slot) in slots.iter().enumerate() {
            entries.put(&keys, row, (slot, views[row]), values.value(row))?;
        }
        Ok(())
    }

    /// Removes all entries of a group. May be called before or after the group itself is removed.
    pub(super) fn drop_group(&self, slot: u32) -> Result<()> {
        let mut entries = lock(&self.entries);
        while let Some(&member) = entries.members.range((slot, 0, 0)..=(slot, u32::MAX, u32::MAX)).next() {
            entries.remove(member)?;
        }
        Ok(())
    }

    /// Returns the state table as of a barrier.
    pub(super) fn freeze(&self, plan: &Plan, since: Since, memory: &Memory) -> Result<FrozenTable> {
        let mut entries = lock(&self.entries);
        let keys = Arc::new(vec![entries.keys.freeze(since, memory)]);
        let values = Arc::new(vec![entries.values.freeze(memory)]);
        let [view_field, key_field, value_field] = view_fields();
        let first = plan.keys.len();
        let group_hash = move |keys: &FrozenKeys, row: RowRef| keys.word(first + 2, row.slot) as u64;
        let table_of = |keys: &Arc<Vec<FrozenKeys>>| -> Result<FrozenTable> {
            let mut columns = key_columns(plan, keys, |row| row)?;
            for (column, field) in (first..).zip([&view_field, &key_field]) {
                columns.push((field.clone(), key_column(field.data_type(), Arc::clone(keys), column, |row| row)?));
            }
            let keys = Arc::clone(keys);
            let all = move |show: Show<'_>| list(&keys, FrozenKeys::slots, group_hash, show);
            Ok(with_columns(FrozenTable::of_rows(self.table_name(), all), columns))
        };
        let listed = Arc::clone(&keys);
        let changed = move |show: Show<'_>| list(&listed, FrozenKeys::changed_slots, group_hash, show);
        Ok(table_of(&keys)?
            .with_column(value_field, bytes_cells(DataType::Binary, values, |value| value.as_deref()))
            .with_changes(&keys, changed)
            .with_gone(table_of(&removed(&keys))?))
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        let entries = lock(&self.entries);
        entries.keys.bytes() + entries.values.bytes() + entries.value_bytes + entries.keys.len() * ENTRY_OVERHEAD_BYTES
    }
}

impl Entries {
    /// Sets the value of the entry in one row of `keys`, and returns its slot.
    fn put(&mut self, keys: &EntryKeys, row: usize, (group, view): (u32, u32), value: &[u8]) -> Result<u32> {
        let entry = self.keys.find_or_insert(keys.hashes[row], &keys.columns, row)?;
        self.values.grow(self.keys.slots(), &None);
        self.value_bytes += value.len();
        match self.values.get_mut(entry).replace(value.into()) {
            Some(replaced) => self.value_bytes -= replaced.len(),
            None => drop(self.members.insert((group, view, entry))),
        }
        Ok(entry)
    }

    fn remove(&mut self, member @ (_, _, entry): (u32, u32, u32)) -> Result<()> {
        self.members.remove(&member);
        self.value_bytes -= self.values.get_mut(entry).take().map_or(0, |value| value.len());
        self.keys.remove(entry)
    }

    fn visit(&self, entry: u32, visit: EntryVisitor<'_>) -> Result<()> {
        match (self.keys.key(self.keys.columns() - 2, entry), self.values.get(entry)) {
            (KeyValue::Bytes(key), Some(value)) => visit(key, value),
            _ => Err(unexpected_columns()),
        }
    }
}

/// The views of the groups of one request.
#[derive(Debug)]
struct RequestViews {
    entries: Arc<Mutex<Entries>>,
    slots: Vec<u32>,
    /// The key columns of the groups.
    keys: Vec<Values>,
}

impl ViewReader for RequestViews {
    fn read(&self, group: u32, view: u32, key: Option<&[u8]>, visit: EntryVisitor<'_>) -> Result<()> {
        let Some(&slot) = self.slots.get(group as usize) else { return Ok(()) };
        let entries = lock(&self.entries);
        let Some(key) = key else {
            let mut members = entries.members.range((slot, view, 0)..=(slot, view, u32::MAX));
            return members.try_for_each(|&(_, _, entry)| entries.visit(entry, visit));
        };
        let group = self.keys.iter().map(|column| column.take(&[group])).collect::<Result<_>>()?;
        let keys = EntryKeys::new(Input::with_keys(group, 1), &[view], BinaryArray::from_iter_values([key]));
        entries.keys.find(keys.hashes[0], &keys.columns, 0).map_or(Ok(()), |entry| entries.visit(entry, visit))
    }
}

fn unexpected_columns() -> Error {
    Error::internal("the entries of a view have unexpected columns")
}
