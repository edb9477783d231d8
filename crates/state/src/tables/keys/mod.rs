//! The keys of a state table, stored by slot: a hash index over columns in copy-on-write pages.
//!
//! Accumulators are stored in separate [`Pages`] and are addressed by the same slots. Work is done per batch:
//! [`KeyTable::lookup_or_insert`] maps rows to slots, and typed loops then process the slots.

mod column;
mod frozen;
mod index;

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

/// Rows whose keys are looked up together.
const STRIDE: usize = 256;
/// Spreads numbers that follow each other over all 32 bits that the index looks at (Knuth's multiplicative hashing).
const SPREAD: u64 = 0x9e37_79b9;

/// Keys by slot. Slots are dense: a removed key's slot goes to the next new key.
#[derive(Debug)]
pub struct KeyTable {
    index: Index,
    hashes: Pages<u64>,
    columns: Vec<KeyColumn>,
    /// See [`KeyTable::numbered`].
    numbered: bool,
    free: Free,
    changes: Changes,
    /// Keys that were removed since a checkpoint that has completed, if any was.
    tombstones: Option<Box<Tombstones>>,
}

/// Slots without a key.
#[derive(Debug, Default)]
pub(crate) struct Free {
    stack: Vec<u32>,
    /// The same as a set.
    pub(crate) vacant: Arc<Bits>,
}

impl Free {
    /// Number of slots.
    pub(crate) fn len(&self) -> usize {
        self.stack.len()
    }

    /// Bytes held; a snapshot may have a copy of the set of its own.
    pub(crate) fn bytes(&self) -> usize {
        self.stack.len() * size_of::<u32>() + 2 * self.vacant.bytes()
    }

    fn pop(&mut self) -> Option<u32> {
        let slot = self.stack.pop()?;
        Arc::make_mut(&mut self.vacant).clear(slot);
        Some(slot)
    }

    pub(crate) fn push(&mut self, slot: u32) {
        self.stack.push(slot);
        Arc::make_mut(&mut self.vacant).set(slot);
    }
}

impl KeyTable {
    /// An empty table with room for `capacity` keys whose columns have these forms.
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

    /// The same table, before it has keys, for any number of them that share a hash: their last column is a number that tells
    /// them apart. Without that, each is looked for among all others of its hash.
    #[must_use]
    pub fn numbered(self) -> Self {
        Self { numbered: true, ..self }
    }

    /// A table without keys that is otherwise the same.
    pub(crate) fn emptied(&self) -> Self {
        let forms: Vec<Form> = self.columns.iter().map(KeyColumn::form).collect();
        Self { numbered: self.numbered, ..Self::new(&forms, 0) }
    }

    /// What the index tells keys by.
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

    /// One more than the greatest slot in use: accumulators must have this many slots.
    pub fn slots(&self) -> usize {
        self.hashes.len()
    }

    /// For each of `rows`, the slot of its key; a key not seen before gets one. `hashes` and `keys` are indexed by row,
    /// `slots` (overwritten) by position in `rows`.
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
                _ => self.resolve((hashes, keys), rows, &first, slots, |columns, slot, row| {
                    columns.iter().zip(keys).all(|(column, key)| column.equals(slot, key, row))
                })?,
            }
        }
        Ok(())
    }

    /// Looks up some rows whose first words in the index have been read.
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

    /// Looks up one row; there is room for its key.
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

    /// The slot of one row's key, which gets one if it was not seen before.
    ///
    /// # Errors
    /// As [`KeyTable::lookup_or_insert`].
    pub fn find_or_insert(&mut self, hash: u64, keys: &[Values], row: usize) -> Result<u32> {
        self.index.reserve(1)?;
        self.resolve_one(hash, keys, row, |columns, slot, row| {
            columns.iter().zip(keys).all(|(column, key)| column.equals(slot, key, row))
        })
    }

    /// The slot of a row's key, if it is there.
    pub fn find(&self, hash: u64, keys: &[Values], row: usize) -> Option<u32> {
        let equal = |slot| self.columns.iter().zip(keys).all(|(column, key)| column.equals(slot, key, row));
        self.index.get(self.indexed(hash, last_word(keys, row)), equal)
    }

    /// Notes that the rows in these slots have changed, so that the next checkpoint writes them. Whoever changes a row, or
    /// adds one, has to say so.
    pub fn mark(&mut self, slots: &[u32]) {
        slots.iter().for_each(|&slot| self.changes.mark(slot));
    }

    /// Forgets the key in `slot`; the slot will be given to another key.
    ///
    /// # Errors
    /// `INTERNAL` if no key is there.
    pub fn remove(&mut self, slot: u32) -> Result<()> {
        let mut tombstones =
            mem::take(&mut self.tombstones).unwrap_or_else(|| Box::new(Tombstones::new(self.emptied())));
        tombstones.bury(self, slot)?;
        self.tombstones = Some(tombstones);
        self.forget(slot)
    }

    /// The same for a table that no snapshot has rows of: nothing needs to be said about the key.
    ///
    /// # Errors
    /// As [`KeyTable::remove`].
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

    /// Whether a column is of texts.
    pub fn has_texts(&self) -> bool {
        self.columns.iter().any(|column| column.form() == Form::Bytes)
    }

    /// The slots that hold a key, ascending.
    pub fn held(&self) -> impl Iterator<Item = u32> + '_ {
        self.free.vacant.absent(self.hashes.len())
    }

    /// The hash of the key in a slot.
    #[inline]
    pub fn hash(&self, slot: u32) -> u64 {
        *self.hashes.get(slot)
    }

    /// The last column of the key in a slot.
    fn last(&self, slot: u32) -> Option<KeyValue<'_>> {
        self.columns.last().map(|column| column.value(slot))
    }

    /// One column of the key in a slot.
    #[inline]
    pub fn key(&self, column: usize, slot: u32) -> KeyValue<'_> {
        self.columns[column].value(slot)
    }

    /// Adds the key that another table of the same forms has in a slot, unless it is there already.
    ///
    /// # Errors
    /// `UNSUPPORTED` beyond 2³² keys, `INTERNAL` if the forms are others.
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

    /// Adds the key that another table has in a slot, with a word behind it that tells it from all others here. It cannot be
    /// looked up.
    pub(crate) fn push_numbered(&mut self, other: &Self, slot: u32, number: i64) -> Result<()> {
        let (last, columns) = self
            .columns
            .split_last_mut()
            .ok_or_else(|| Error::internal("a table has no column for sequence numbers"))?;
        for (column, other) in columns.iter_mut().zip(&other.columns) {
            column.push(other.value(slot))?;
        }
        last.push(KeyValue::Word(number))?;
        self.hashes.push(other.hash(slot));
        Ok(())
    }

    /// One key column of all slots, removed ones included. Strings may be longer than 2 GiB together.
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

    /// One key column of these slots. Strings may be longer than 2 GiB together.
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

    /// The synchronous part of a snapshot: shares pages and bits, whatever has changed. What the snapshot comes to hold alone
    /// is counted in `memory`.
    ///
    /// If an earlier freeze may have gone another way here than elsewhere, the next one has to be since the start.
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
            vacant: Arc::clone(&self.free.vacant),
            len: self.len(),
            changed: changed.filter(|_| all_known),
            removed,
        }
    }

    /// Bytes held, keys that were removed since the last snapshots aside.
    pub fn bytes(&self) -> usize {
        self.index.bytes()
            + self.hashes.bytes()
            + self.columns.iter().map(KeyColumn::bytes).sum::<usize>()
            + self.free.bytes()
            + self.changes.bytes()
    }
}

/// The last column of a row's key, if it is of words.
#[inline]
fn last_word(keys: &[Values], row: usize) -> Option<KeyValue<'static>> {
    match keys.last().map(|column| &column.data) {
        Some(Data::Words(words)) => Some(KeyValue::Word(words[row])),
        _ => None,
    }
}

/// A slot for something new, and whether there was none before.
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
