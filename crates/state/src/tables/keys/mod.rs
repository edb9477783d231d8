//! The keys of a state table, stored by slot: a hash index over columns in copy-on-write pages.
//!
//! Accumulators are stored in separate [`Pages`] and are addressed by the same slots. Work is done per batch:
//! [`KeyTable::lookup_or_insert`] maps rows to slots, and typed loops then process the slots.

mod column;
mod frozen;
mod index;

use std::hint::black_box;
use std::mem;
use std::sync::Arc;

use arrow::buffer::ScalarBuffer;
use weir_types::{Code, Error, Result};

use crate::tables::changes::{Bits, Changes, Since};
use crate::tables::memory::Memory;
use crate::tables::pages::Pages;
use crate::tables::tombstones::Tombstones;
use crate::tables::values::{BytesArray, Data, Form, Values};
pub use column::KeyValue;
use column::{KeyColumn, Store, put};
pub(crate) use frozen::FrozenKeyColumn;
pub use frozen::FrozenKeys;
use index::{Index, ProbeResult, slot_of};

/// The number of rows whose cache misses overlap.
pub(crate) const STRIDE: usize = 256;
/// The number of keys from which a table is not expected to stay in the CPU cache.
const UNCACHED_KEYS_MIN: usize = 4096;
/// The multiplier that spreads consecutive numbers over all 32 hash bits that the index uses (Knuth's multiplicative
/// hashing).
const SPREAD: u64 = 0x9e37_79b9;

/// Keys by slot. Slots are dense, because the next new key reuses the slot of a removed key.
#[derive(Debug)]
pub struct KeyTable {
    index: Index,
    hashes: Pages<u64>,
    columns: Vec<KeyColumn>,
    /// See [`KeyTable::numbered`].
    numbered: bool,
    free: Free,
    changes: Changes,
    /// The keys that were removed since the last completed checkpoint, if any.
    tombstones: Option<Box<Tombstones>>,
}

/// The free list of slots without a key.
#[derive(Debug, Default)]
pub(crate) struct Free {
    stack: Vec<u32>,
    /// The slots of `stack`, as a bitmap. A snapshot copies it, because sharing it would cost an atomic operation for
    /// every change.
    pub(crate) vacant: Bits,
}

impl Free {
    /// Returns the number of free slots.
    pub(crate) fn len(&self) -> usize {
        self.stack.len()
    }

    /// Returns the memory usage in bytes. The bitmap counts twice, because a snapshot may hold its own copy.
    pub(crate) fn bytes(&self) -> usize {
        self.stack.len() * size_of::<u32>() + 2 * self.vacant.bytes()
    }

    fn pop(&mut self) -> Option<u32> {
        let slot = self.stack.pop()?;
        self.vacant.clear(slot);
        Some(slot)
    }

    pub(crate) fn push(&mut self, slot: u32) {
        self.stack.push(slot);
        self.vacant.set(slot);
    }
}

impl KeyTable {
    /// Creates an empty table with capacity for `capacity` keys whose columns have the given forms.
    pub fn new(forms: &[Form], capacity: usize) -> Self {
        Self {
            index: Index::with_capacity(capacity),
            hashes: Pages::new(),
            columns: forms.iter().map(|&form| KeyColumn::new(form)).collect(),
            numbered: false,
            free: Free::default(),
            changes: Changes::default(),
            tombstones: None,
        }
    }

    /// Configures an empty table for many keys that share a hash and differ by a number in their last column. Without
    /// this, a lookup searches all keys with the same hash.
    #[must_use]
    pub fn numbered(self) -> Self {
        Self { numbered: true, ..self }
    }

    /// Returns an empty table with the same configuration.
    pub(crate) fn emptied(&self) -> Self {
        let forms: Vec<Form> = self.columns.iter().map(KeyColumn::form).collect();
        Self { numbered: self.numbered, ..Self::new(&forms, 0) }
    }

    /// Returns the hash under which a key is indexed. A numbered table mixes in the key's last column.
    #[inline]
    fn indexed(&self, hash: u64, last: Option<KeyValue<'_>>) -> u64 {
        match last {
            Some(KeyValue::Word(number)) if self.numbered => hash ^ (number as u64).wrapping_mul(SPREAD),
            _ => hash,
        }
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.hashes.len() - self.free.len()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of allocated slots, including free ones. Accumulators must have this many slots.
    pub fn slots(&self) -> usize {
        self.hashes.len()
    }

    /// Finds the slot of each row's key, and inserts keys that are new. `hashes` and `keys` are indexed by row. `slots`
    /// is overwritten and is indexed by position in `rows`.
    ///
    /// # Errors
    /// `UNSUPPORTED` beyond 3·2³⁰ keys.
    pub fn lookup_or_insert(
        &mut self,
        hashes: &[u64],
        keys: &[Values],
        rows: &[u32],
        slots: &mut Vec<u32>,
    ) -> Result<()> {
        slots.clear();
        slots.reserve(rows.len());
        if self.numbered {
            for &row in rows {
                slots.push(self.find_or_insert(hashes[row as usize], keys, row as usize)?);
            }
            return Ok(());
        }
        let mut first = [0; STRIDE];
        for rows in rows.chunks(STRIDE) {
            self.index.reserve(rows.len())?;
            self.index.first_words(hashes, rows, &mut first);
            let plain = matches!((keys, self.columns.as_slice()), ([Values { nulls: None, .. }], [column]) if column.nulls.is_none());
            match keys {
                [Values { data: Data::Words(words), .. }] if plain => {
                    self.resolve((hashes, keys), rows, &first, slots, |columns, slot, row| match &columns[0].store {
                        Store::Words(pages) => *pages.get(slot) == words[row],
                        _ => false,
                    })?;
                }
                [Values { data: Data::Wides(wides), .. }] if plain => {
                    self.resolve((hashes, keys), rows, &first, slots, |columns, slot, row| match &columns[0].store {
                        Store::Wides(pages) => *pages.get(slot) == wides[row],
                        _ => false,
                    })?;
                }
                _ => {
                    self.prefetch(hashes, rows, &first);
                    self.resolve((hashes, keys), rows, &first, slots, |columns, slot, row| {
                        columns.iter().zip(keys).all(|(column, key)| column.equals(slot, key, row))
                    })?;
                }
            }
        }
        Ok(())
    }

    /// Loads the keys that `rows` probably have into the CPU cache. A comparison would wait for one miss after another.
    fn prefetch(&self, hashes: &[u64], rows: &[u32], first: &[u64]) {
        if self.len() < UNCACHED_KEYS_MIN {
            return;
        }
        let mut candidates = [0; STRIDE];
        let mut count = 0;
        for (&row, &word) in rows.iter().zip(first) {
            let hash = hashes[row as usize];
            if let Some(slot) = slot_of(word, hash).or_else(|| self.index.get(hash, |_| true)) {
                candidates[count] = slot;
                count += 1;
            }
        }
        self.columns.iter().for_each(|column| column.prefetch(&candidates[..count]));
    }

    /// Looks up or inserts the keys of `rows`. `first` contains the index words at their home positions.
    #[inline]
    fn resolve(
        &mut self,
        (hashes, keys): (&[u64], &[Values]),
        rows: &[u32],
        first: &[u64],
        slots: &mut Vec<u32>,
        equal: impl Fn(&[KeyColumn], u32, usize) -> bool,
    ) -> Result<()> {
        for (&row, &word) in rows.iter().zip(first) {
            let (row, hash) = (row as usize, hashes[row as usize]);
            let slot = match slot_of(word, hash).filter(|&slot| equal(&self.columns, slot, row)) {
                Some(slot) => slot,
                None => self.resolve_one(hash, keys, row, &equal)?,
            };
            slots.push(slot);
        }
        Ok(())
    }

    /// Looks up or inserts the key of one row. The index must have capacity for it.
    fn resolve_one(
        &mut self,
        hash: u64,
        keys: &[Values],
        row: usize,
        equal: impl Fn(&[KeyColumn], u32, usize) -> bool,
    ) -> Result<u32> {
        let indexed = self.indexed(hash, last_word(keys, row));
        let place = match self.index.find(indexed, |slot| equal(&self.columns, slot, row)) {
            ProbeResult::Slot(slot) => return Ok(slot),
            ProbeResult::Vacant(place) => place,
        };
        let (slot, fresh) = next_slot(&mut self.free, self.hashes.len())?;
        for (column, key) in self.columns.iter_mut().zip(keys) {
            column.write(slot, fresh, key, row)?;
        }
        self.index.put(place, indexed, slot);
        put(&mut self.hashes, slot, fresh, hash);
        Ok(slot)
    }

    /// Returns the slot of one row's key, and inserts the key if it is new.
    ///
    /// # Errors
    /// Same as [`KeyTable::lookup_or_insert`].
    pub fn find_or_insert(&mut self, hash: u64, keys: &[Values], row: usize) -> Result<u32> {
        self.index.reserve(1)?;
        self.resolve_one(hash, keys, row, |columns, slot, row| {
            columns.iter().zip(keys).all(|(column, key)| column.equals(slot, key, row))
        })
    }

    /// Returns the slot of a row's key, or `None` if the key is absent.
    pub fn find(&self, hash: u64, keys: &[Values], row: usize) -> Option<u32> {
        let equal = |slot| self.columns.iter().zip(keys).all(|(column, key)| column.equals(slot, key, row));
        self.index.get(self.indexed(hash, last_word(keys, row)), equal)
    }

    /// Marks the rows in `slots` as changed, so that the next checkpoint writes them. Callers must mark every row that
    /// they change or add.
    pub fn mark(&mut self, slots: &[u32]) {
        slots.iter().for_each(|&slot| self.changes.mark(slot));
    }

    /// Withdraws the marks of rows that have just been restored, because the checkpoint's files have them already.
    pub fn unmark(&mut self, slots: &[u32]) {
        slots.iter().for_each(|&slot| self.changes.unmark(slot));
    }

    /// Removes the key in `slot`, records a tombstone for it, and frees the slot for reuse.
    ///
    /// # Errors
    /// `INTERNAL` if the slot holds no key.
    pub fn remove(&mut self, slot: u32) -> Result<()> {
        let mut tombstones =
            mem::take(&mut self.tombstones).unwrap_or_else(|| Box::new(Tombstones::new(self.emptied())));
        tombstones.bury(self, slot)?;
        self.tombstones = Some(tombstones);
        self.forget(slot)
    }

    /// Like [`KeyTable::remove`], for a key whose first column is the slot of its owner in `owners`. That slot may be reused, so the
    /// tombstone has the owner's hash and columns instead.
    ///
    /// # Errors
    /// Same as [`KeyTable::remove`].
    pub fn remove_owned(&mut self, slot: u32, owners: &Self) -> Result<()> {
        let (KeyValue::Word(owner), [_, own @ ..]) = (self.key(0, slot), self.columns.as_slice()) else {
            return Err(Error::internal("a key has no owner"));
        };
        let owner = owner as u32;
        let mut tombstones = mem::take(&mut self.tombstones).unwrap_or_else(|| {
            let forms: Vec<Form> = owners.columns.iter().chain(own).map(KeyColumn::form).collect();
            Box::new(Tombstones::new(Self::new(&forms, 0)))
        });
        let of_owner = owners.columns.iter().map(|column| column.value(owner));
        let key = of_owner.chain(own.iter().map(|column| column.value(slot)));
        tombstones.add(self.len(), |fresh| fresh.push_unindexed(owners.hash(owner), key))?;
        self.tombstones = Some(tombstones);
        self.forget(slot)
    }

    /// Loads the parts of the table that the removal of `slots` reads into the CPU cache, so that these misses overlap.
    pub fn prefetch_removals(&self, slots: &[u32]) {
        black_box(slots.iter().fold(0, |all, &slot| all | self.hash(slot)));
        self.index.prefetch(slots.iter().map(|&slot| self.hash(slot)));
    }

    /// Removes the key in `slot` without a tombstone. Use this for tables whose rows are in no snapshot.
    ///
    /// # Errors
    /// Same as [`KeyTable::remove`].
    pub fn forget(&mut self, slot: u32) -> Result<()> {
        let indexed = self.indexed(self.hash(slot), self.last(slot));
        if !self.index.remove(indexed, slot) {
            return Err(Error::internal(format!("slot {slot} holds no key")));
        }
        self.free.push(slot);
        self.columns.iter_mut().try_for_each(|column| column.remove(slot))
    }

    /// Number of columns.
    pub fn columns(&self) -> usize {
        self.columns.len()
    }

    /// Returns whether any column stores strings or other variable-length values.
    pub fn has_texts(&self) -> bool {
        self.columns.iter().any(|column| column.form() == Form::Bytes)
    }

    /// Returns the slots that hold a key, ascending.
    pub fn held(&self) -> impl Iterator<Item = u32> + '_ {
        self.free.vacant.absent(self.hashes.len())
    }

    /// The hash of the key in a slot.
    #[inline]
    pub fn hash(&self, slot: u32) -> u64 {
        *self.hashes.get(slot)
    }

    /// Returns the last column of the key in `slot`.
    fn last(&self, slot: u32) -> Option<KeyValue<'_>> {
        self.columns.last().map(|column| column.value(slot))
    }

    /// Returns one column of the key in `slot`.
    #[inline]
    pub fn key(&self, column: usize, slot: u32) -> KeyValue<'_> {
        self.columns[column].value(slot)
    }

    /// Returns a key column by slot, if it consists of words and has never had a null.
    pub fn non_null_words(&self, column: usize) -> Option<&Pages<i64>> {
        match &self.columns[column] {
            KeyColumn { store: Store::Words(pages), nulls: None } => Some(pages),
            _ => None,
        }
    }

    /// Inserts the key from `slot` of `other`, unless it is already present. Both tables must have the same column
    /// forms.
    ///
    /// # Errors
    /// `UNSUPPORTED` beyond 3·2³⁰ keys; `INTERNAL` if the forms differ.
    pub(crate) fn insert_from(&mut self, other: &Self, slot: u32) -> Result<()> {
        let hash = other.hash(slot);
        let indexed = self.indexed(hash, other.last(slot));
        self.index.reserve(1)?;
        let equal = |own| {
            let columns = self.columns.iter().zip(&other.columns);
            columns.into_iter().all(|(column, other)| column.value(own) == other.value(slot))
        };
        if let ProbeResult::Vacant(place) = self.index.find(indexed, equal) {
            let (own, _) = next_slot(&mut Free::default(), self.hashes.len())?;
            for (column, other) in self.columns.iter_mut().zip(&other.columns) {
                column.push(other.value(slot))?;
            }
            self.index.put(place, indexed, own);
            self.hashes.push(hash);
        }
        Ok(())
    }

    /// Appends the key from `slot` of `other`, with `number` as an extra last column that makes it unique in this
    /// table. The key is not indexed and cannot be looked up.
    pub(crate) fn push_numbered(&mut self, other: &Self, slot: u32, number: i64) -> Result<()> {
        let key = other.columns.iter().map(|column| column.value(slot));
        self.push_unindexed(other.hash(slot), key.chain([KeyValue::Word(number)]))
    }

    fn push_unindexed<'a>(&mut self, hash: u64, key: impl Iterator<Item = KeyValue<'a>>) -> Result<()> {
        self.columns.iter_mut().zip(key).try_for_each(|(column, value)| column.push(value))?;
        self.hashes.push(hash);
        Ok(())
    }

    /// Returns one key column for all slots, including free ones. The total size of strings may exceed 2 GiB.
    pub fn values(&self, column: usize) -> Values {
        let column = &self.columns[column];
        let data = match &column.store {
            Store::Words(pages) => Data::Words(pages.range(0, pages.len()).copied().collect()),
            Store::Wides(pages) => Data::Wides(pages.range(0, pages.len()).copied().collect()),
            Store::Bytes(arena) => {
                let values = (0..arena.slots() as u32).map(|slot| Some(arena.get(slot)));
                Data::Bytes(BytesArray::LargeBinary(values.collect()))
            }
        };
        let nulls = column.nulls.as_ref().map(|nulls| nulls.range(0, nulls.len()).map(|&null| !null).collect());
        Values { data, nulls }
    }

    /// Returns one key column for `slots`. The total size of strings may exceed 2 GiB.
    pub fn gather(&self, column: usize, slots: &[u32]) -> Values {
        let column = &self.columns[column];
        let data = match &column.store {
            Store::Words(pages) => {
                Data::Words(slots.iter().map(|&slot| *pages.get(slot)).collect::<ScalarBuffer<i64>>())
            }
            Store::Wides(pages) => {
                Data::Wides(slots.iter().map(|&slot| *pages.get(slot)).collect::<ScalarBuffer<i128>>())
            }
            Store::Bytes(arena) => {
                Data::Bytes(BytesArray::LargeBinary(slots.iter().map(|&slot| Some(arena.get(slot))).collect()))
            }
        };
        let nulls = column.nulls.as_ref().map(|nulls| slots.iter().map(|&slot| !*nulls.get(slot)).collect());
        Values { data, nulls }
    }

    /// Performs the synchronous part of a snapshot: shares the pages, regardless of how much has changed.
    /// Pages that later belong to the snapshot alone are charged to `memory`.
    ///
    /// If an earlier freeze may have had a different outcome for this table than for the others, the next freeze must
    /// use [`Since::Start`].
    pub fn freeze(&mut self, since: Since, memory: &Memory) -> FrozenKeys {
        let changed = self.changes.freeze(since);
        let (removed, all_known) = match &mut self.tombstones {
            Some(tombstones) => tombstones.freeze(since, memory),
            None => (Vec::new(), true),
        };
        if since == Since::Start {
            self.tombstones = None;
        }
        FrozenKeys {
            hashes: self.hashes.freeze(memory),
            columns: self.columns.iter_mut().map(|column| column.freeze(memory)).collect(),
            vacant: Arc::new(self.free.vacant.clone()),
            len: self.len(),
            changed: changed.filter(|_| all_known),
            removed,
        }
    }

    /// Returns the memory usage in bytes, excluding tombstones.
    pub fn bytes(&self) -> usize {
        self.index.bytes()
            + self.hashes.bytes()
            + self.columns.iter().map(KeyColumn::bytes).sum::<usize>()
            + self.free.bytes()
            + self.changes.bytes()
    }
}

/// Returns the last column of a row's key if it is a word column.
#[inline]
fn last_word(keys: &[Values], row: usize) -> Option<KeyValue<'static>> {
    match keys.last().map(|column| &column.data) {
        Some(Data::Words(words)) => Some(KeyValue::Word(words[row])),
        _ => None,
    }
}

/// Allocates a slot. Also returns `true` if the slot is new, or `false` if it is reused.
pub(crate) fn next_slot(free: &mut Free, slots: usize) -> Result<(u32, bool)> {
    match free.pop() {
        Some(slot) => Ok((slot, false)),
        None => match u32::try_from(slots) {
            Ok(slot) => Ok((slot, true)),
            Err(_) => Err(Error::new(Code::Unsupported, "a state table has reached the limit of 2³² keys")
                .with_hint("Raise the parallelism, so that each subtask holds fewer keys.")),
        },
    }
}
