//! The entries of the large `MapView`s and `ListView`s in the accumulators of one user-defined call.
//!
//! Each entry is a state row of its own, so a batch and an incremental checkpoint cost only as much as the entries that
//! the function touches. Keys and values are opaque: the worker serialises them, and numbers the views of an accumulator.
//!
//! Once the operator has spilled, the entries are in an [`EntryStore`] instead, so a view need not fit into memory.
//!
//! The same table [counts](distinct_rows) the occurrences of the arguments of a `DISTINCT` call.
//!
//! While a request is pending, the thread that supervises the worker reads entries for it. The operator changes them only
//! after the reply, so the lock is not contended.

mod distinct_rows;
mod evicted;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, ListArray};
use arrow::datatypes::{DataType, Int32Type};
use weir_functions::user::{EntryVisitor, ViewReader};
use weir_state::frozen::{RowRef, Show, bytes_cells, key_column, list, removed};
use weir_state::key_hash::hash_values;
use weir_state::keys::{FrozenKeys, KeyTable, KeyValue};
use weir_state::memory::{Memory, uncounted};
use weir_state::pages::Pages;
use weir_state::schema::{VIEWS, view_fields};
use weir_state::spill::{EntryStore, EntryStores, Owner};
use weir_state::values::{BytesArray, Data, Form, Values};
use weir_state::{FrozenTable, Since};
use weir_types::{Error, Result};

use super::distinct::entry_hash;
use super::plan::Plan;
use super::state::{key_columns, with_columns};
use super::table::Input;
use evicted::EvictedGroups;

/// The approximate memory of an entry's value and of its place in [`Entries::members`], without the value's bytes.
const ENTRY_OVERHEAD_BYTES: usize = 40;

/// The way in which the entries identify their groups.
#[derive(Clone, Copy)]
pub(crate) enum Owners<'a> {
    /// By the keys in this table, as snapshots need.
    Keys(&'a KeyTable),
    /// By their slots, for [`Views::transient`].
    Slots,
}

impl Owners<'_> {
    fn columns(self, slots: &[u32]) -> Vec<Values> {
        match self {
            Self::Keys(keys) => (0..keys.columns()).map(|column| keys.gather(column, slots)).collect(),
            Self::Slots => vec![words(slots.iter().copied().map(i64::from).collect())],
        }
    }

    fn keys(self, slots: &[u32]) -> Input {
        Input::with_keys(self.columns(slots), slots.len())
    }
}

fn words(words: Vec<i64>) -> Values {
    Values { data: Data::Words(words.into()), nulls: None }
}

/// The stored entries of one call.
#[derive(Debug)]
pub(crate) struct Views {
    /// The index among all calls of the operator.
    call: usize,
    entries: Arc<Mutex<Entries>>,
    /// If present, it has all entries, and `entries` is empty.
    store: Option<Arc<EntryStore>>,
}

#[derive(Debug)]
struct Entries {
    /// Keyed by the group's key, the view, the entry's key, and the hash of the group's key, which partitions snapshots.
    keys: KeyTable,
    values: Pages<Option<Arc<[u8]>>>,
    value_bytes: usize,
    /// The slot of the group, the view, and the slot of each entry.
    members: BTreeSet<(u32, u32, u32)>,
    /// Whether the entries are in no snapshot, and therefore need no tombstones.
    is_transient: bool,
    /// Present if transient entries can be evicted.
    evicted: Option<EvictedGroups>,
}

/// The identities of some entries, in the form that [`Entries::keys`] needs.
struct EntryKeys {
    hashes: Vec<u64>,
    columns: Vec<Values>,
}

impl EntryKeys {
    /// `groups` has the group of each entry.
    fn new(groups: Input, views: &[u32], keys: BinaryArray) -> Self {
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

impl Views {
    pub(crate) fn new(plan: &Plan, call: usize) -> Self {
        Self::with_owners(&plan.key_forms, call, false)
    }

    /// Creates the views of accumulators that are in no snapshot. Their owners are [`Owners::Slots`].
    pub(crate) fn transient(call: usize) -> Self {
        Self::with_owners(&[Form::Word], call, true)
    }

    fn with_owners(owner_forms: &[Form], call: usize, is_transient: bool) -> Self {
        let forms: Vec<Form> = owner_forms.iter().copied().chain([Form::Word, Form::Bytes, Form::Word]).collect();
        let keys = KeyTable::new(&forms, 0);
        let entries = Entries {
            keys,
            values: Pages::new(),
            value_bytes: 0,
            members: BTreeSet::new(),
            is_transient,
            evicted: None,
        };
        Self { call, entries: Arc::new(Mutex::new(entries)), store: None }
    }

    /// Moves the entries into their store. See [`crate::operator::Keyed::use_entry_stores`].
    pub(crate) fn use_store(&mut self, plan: &Plan, groups: &KeyTable, stores: &mut EntryStores) -> Result<()> {
        let Some(table) = self.freeze(plan, Since::Start, &uncounted())? else { return Ok(()) };
        let store = stores.open(&table)?;
        drop(table);
        let spilled = Self { store: Some(Arc::clone(&store)), ..Self::new(plan, self.call) };
        let moved = std::mem::replace(self, spilled);
        let mut entries = lock(&moved.entries);
        let mut current: Option<(u32, Owner)> = None;
        while let Some((slot, view, entry)) = entries.members.pop_first() {
            current.take_if(|(known, _)| *known != slot);
            let (_, owner) =
                current.get_or_insert_with(|| (slot, owner_at(&store, &Owners::Keys(groups).keys(&[slot]), 0)));
            let value = entries.values.get_mut(entry).take();
            let KeyValue::Bytes(key) = entries.keys.key(entries.keys.columns() - 2, entry) else {
                return Err(unexpected_columns());
            };
            store.put(owner, view, key, value);
        }
        Ok(())
    }

    /// Returns the name of the state table.
    pub(crate) fn table_name(&self) -> String {
        format!("{VIEWS}{}", self.call)
    }

    /// Returns the reader for a request whose groups are in `slots`.
    pub(crate) fn reader(&self, groups: Owners<'_>, slots: &[u32]) -> Arc<dyn ViewReader> {
        // Most functions have no large views.
        let is_empty = self.store.as_ref().map_or_else(|| lock(&self.entries).is_empty(), |store| store.is_empty());
        let slots = if is_empty { &[] } else { slots };
        let keys = groups.columns(slots);
        Arc::new(RequestViews {
            entries: Arc::clone(&self.entries),
            store: self.store.clone(),
            slots: slots.to_vec(),
            keys,
        })
    }

    /// Applies the changes that a worker has returned for the groups in `slots`.
    pub(crate) fn apply(&self, groups: Owners<'_>, slots: &[u32], changes: &ListArray) -> Result<()> {
        let lengths = slots.iter().zip(changes.offsets().lengths());
        let owners: Vec<u32> = lengths.flat_map(|(&slot, length)| std::iter::repeat_n(slot, length)).collect();
        if owners.is_empty() {
            return Ok(());
        }
        let changed = changes.values().slice(changes.value_offsets()[0] as usize, owners.len());
        let [views, keys, values] = changed.as_struct().columns() else { return Err(unexpected_columns()) };
        let views: Vec<u32> =
            views.as_primitive::<Int32Type>().values().iter().map(|view| view.cast_unsigned()).collect();
        if let Some(store) = &self.store {
            put_all(store, &groups.keys(&owners), &views, keys.as_binary(), values.as_binary());
            return Ok(());
        }
        let changed_keys = keys.as_binary::<i32>();
        let keys = EntryKeys::new(groups.keys(&owners), &views, changed_keys.clone());
        let mut entries = lock(&self.entries);
        for (row, value) in values.as_binary::<i32>().iter().enumerate() {
            if let Some((store, owner)) = entries.evicted_group(owners[row]) {
                store.put(owner, views[row], changed_keys.value(row), value.map(Arc::from));
            } else if let Some(value) = value {
                let entry = entries.put(&keys, row, (owners[row], views[row]), value)?;
                entries.keys.mark(&[entry]);
            } else if let Some(entry) = entries.keys.find(keys.hashes[row], &keys.columns, row) {
                entries.remove((owners[row], views[row], entry))?;
            }
        }
        Ok(())
    }

    /// Restores entries. `groups` and `slots` have the group of each, and `columns` are those of [`view_fields`].
    pub(crate) fn restore(&self, groups: Input, slots: &[u32], columns: &[ArrayRef]) -> Result<()> {
        let [views, keys, values, ..] = columns else { return Err(unexpected_columns()) };
        let (Data::Words(views), Some(keys), Some(values)) =
            (Values::new(views)?.data, keys.as_binary_opt::<i32>(), values.as_binary_opt::<i32>())
        else {
            return Err(unexpected_columns());
        };
        let views: Vec<u32> = views.iter().map(|&view| view as u32).collect();
        if let Some(store) = &self.store {
            put_all(store, &groups, &views, keys, values);
            return Ok(());
        }
        let keys = EntryKeys::new(groups, &views, keys.clone());
        let mut entries = lock(&self.entries);
        for (row, &slot) in slots.iter().enumerate() {
            entries.put(&keys, row, (slot, views[row]), values.value(row))?;
        }
        Ok(())
    }

    /// Removes all entries of a group, whose key must still exist.
    pub(crate) fn drop_group(&self, groups: Owners<'_>, slot: u32) -> Result<()> {
        if let Some(store) = &self.store {
            store.clear(owner_at(store, &groups.keys(&[slot]), 0));
            return Ok(());
        }
        let mut entries = lock(&self.entries);
        entries.evicted.iter_mut().for_each(|evicted| drop(evicted.owners.remove(&slot)));
        while let Some(&member) = entries.members.range((slot, 0, 0)..=(slot, u32::MAX, u32::MAX)).next() {
            entries.remove(member)?;
        }
        Ok(())
    }

    /// Returns the state table as of a barrier, or `None` if it is in a store.
    pub(crate) fn freeze(&self, plan: &Plan, since: Since, memory: &Memory) -> Result<Option<FrozenTable>> {
        if self.store.is_some() {
            return Ok(None);
        }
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
        Ok(Some(
            table_of(&keys)?
                .with_column(value_field, bytes_cells(DataType::Binary, values, |value| value.as_deref()))
                .with_changes(&keys, changed)
                .with_gone(table_of(&removed(&keys))?),
        ))
    }

    /// Returns the memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        if let Some(store) = &self.store {
            return store.change_bytes();
        }
        let entries = lock(&self.entries);
        let changes = entries.evicted.as_ref().map_or(0, |evicted| evicted.store.change_bytes());
        let values = entries.values.bytes() + entries.value_bytes;
        entries.keys.bytes() + values + entries.keys.len() * ENTRY_OVERHEAD_BYTES + changes
    }
}

fn owner_at(store: &EntryStore, groups: &Input, row: usize) -> Owner {
    store.owner(groups.hashes[row], &groups.keys, row)
}

/// Sets entries in a store, or removes those whose value is NULL. `groups` has the group of each.
fn put_all(store: &EntryStore, groups: &Input, views: &[u32], keys: &BinaryArray, values: &BinaryArray) {
    for (row, value) in values.iter().enumerate() {
        store.put(&owner_at(store, groups, row), views[row], keys.value(row), value.map(Arc::from));
    }
}

impl Entries {
    fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.evicted.as_ref().is_none_or(|evicted| evicted.owners.is_empty())
    }

    /// Returns the place of a group's entries if they are on disk.
    fn evicted_group(&self, slot: u32) -> Option<(&Arc<EntryStore>, &Owner)> {
        let evicted = self.evicted.as_ref()?;
        Some((&evicted.store, evicted.owners.get(&slot)?))
    }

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
        if self.is_transient { self.keys.forget(entry) } else { self.keys.remove(entry) }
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
    store: Option<Arc<EntryStore>>,
    slots: Vec<u32>,
    /// The key columns of the groups.
    keys: Vec<Values>,
}

impl ViewReader for RequestViews {
    fn read(&self, group: u32, view: u32, key: Option<&[u8]>, visit: EntryVisitor<'_>) -> Result<()> {
        let Some(&slot) = self.slots.get(group as usize) else { return Ok(()) };
        let group = self.keys.iter().map(|column| column.take(&[group])).collect::<Result<_>>()?;
        let group = Input::with_keys(group, 1);
        if let Some(store) = &self.store {
            return store.read(&owner_at(store, &group, 0), view, key, visit);
        }
        let entries = lock(&self.entries);
        if let Some((store, owner)) =
            entries.evicted_group(slot).map(|(store, owner)| (Arc::clone(store), owner.clone()))
        {
            // The operator takes the lock to measure its state, and must not wait for the disk.
            drop(entries);
            return store.read(&owner, view, key, visit);
        }
        let Some(key) = key else {
            let mut members = entries.members.range((slot, view, 0)..=(slot, view, u32::MAX));
            return members.try_for_each(|&(_, _, entry)| entries.visit(entry, visit));
        };
        let keys = EntryKeys::new(group, &[view], BinaryArray::from_iter_values([key]));
        entries.keys.find(keys.hashes[0], &keys.columns, 0).map_or(Ok(()), |entry| entries.visit(entry, visit))
    }
}

fn unexpected_columns() -> Error {
    Error::internal("the entries of a view have unexpected columns")
}
