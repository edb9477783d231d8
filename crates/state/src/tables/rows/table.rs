//! Stores any number of rows for each key of a [`KeyTable`].
//!
//! Each row has a sequence number that distinguishes it from the other rows of its key and is greater than the numbers
//! of all earlier rows. In snapshots, the key and the sequence number identify a row.

use std::mem;
use std::sync::Arc;

use weir_types::Result;

use super::{FrozenRows, Layout, PackedRow, PackedRows};
use crate::tables::changes::{Changes, Since};
use crate::tables::expiry::Expiry;
use crate::tables::keys::{Free, KeyTable, next_slot};
use crate::tables::memory::Memory;
use crate::tables::pages::Pages;
use crate::tables::tombstones::Tombstones;
use crate::tables::values::{Form, Values};

/// See the module's documentation.
#[derive(Debug)]
pub struct RowTable {
    packed: PackedRows,
    /// The slots of the keys that rows belong to.
    owners: Pages<u32>,
    /// None: a row's number is that of its slot.
    numbers: Option<Pages<i64>>,
    free: Free,
    changes: Changes,
    /// Keys and numbers of rows that have gone since a checkpoint that has completed.
    tombstones: Option<Box<Tombstones>>,
    tombstone_forms: Vec<Form>,
    next_number: i64,
    /// Rows from this number on are in no snapshot.
    unfrozen: i64,
    /// Where rows go that are older than a time to live, and what time it is.
    expiry: Option<(Expiry, i64)>,
}

impl RowTable {
    /// No rows, whose keys and values have these forms.
    pub fn new(keys: &[Form], values: &[Form]) -> Self {
        Self {
            packed: PackedRows::new(values),
            owners: Pages::new(),
            numbers: Some(Pages::new()),
            free: Free::default(),
            changes: Changes::default(),
            tombstones: None,
            tombstone_forms: keys.iter().copied().chain([Form::Word]).collect(),
            next_number: 0,
            unfrozen: 0,
            expiry: None,
        }
    }

    /// The same table, whose rows stay: they need no numbers of their own.
    #[must_use]
    pub fn growing(mut self) -> Self {
        self.numbers = None;
        self.packed.set_growing(true);
        self
    }

    /// Gives the rows a time to live, before there are any. They have numbers then.
    pub fn set_expiry(&mut self, expiry: Option<Expiry>) {
        if expiry.is_some() && self.numbers.is_none() {
            self.numbers = Some(Pages::new());
            self.packed.set_growing(false);
        }
        self.expiry = expiry.map(|expiry| (expiry, 0));
    }

    /// See [`Expiry::lifetime_ms`]; none: rows stay.
    pub fn lifetime_ms(&self) -> Option<u64> {
        self.expiry.as_ref().map(|(expiry, _)| expiry.lifetime_ms())
    }

    /// What time it is: when rows are written from now on.
    pub fn set_time(&mut self, now_ms: i64) {
        if let Some((_, time)) = &mut self.expiry {
            *time = now_ms;
        }
    }

    /// The slots of some rows that go at this time, so many at most, which are still there; see [`Expiry::take_some`].
    pub fn expired(&mut self, now_ms: i64, rows_max: usize) -> Option<Vec<u32>> {
        self.expiry.as_mut()?.0.take_some(now_ms, rows_max)
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.owners.len() - self.free.len()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// One more than the greatest slot in use.
    pub fn slots(&self) -> usize {
        self.owners.len()
    }

    /// Adds a row, of which `values` are the columns, to the key in slot `owner`. Answers the row's slot.
    ///
    /// # Errors
    /// `UNSUPPORTED` beyond 2³² rows and for a row of more than 4 GiB.
    pub fn insert(&mut self, owner: u32, values: &[Values], row: usize) -> Result<u32> {
        self.restore(owner, self.next_number, values, row)
    }

    /// Adds a row that had a number already, and keeps that unless rows [stay](RowTable::growing).
    ///
    /// # Errors
    /// As [`RowTable::insert`].
    pub fn restore(&mut self, owner: u32, number: i64, values: &[Values], row: usize) -> Result<u32> {
        let (slot, fresh) = next_slot(&mut self.free, self.owners.len())?;
        if fresh {
            self.owners.push(owner);
            self.numbers.iter_mut().for_each(|numbers| numbers.push(number));
        } else {
            self.assign(slot, owner, number);
        }
        self.packed.put(slot, values, row)?;
        self.note_written(slot);
        self.next_number = self.next_number.max(number.saturating_add(1));
        Ok(slot)
    }

    /// Puts a new row into the slot of one that is forgotten, both of keys in `keys`.
    ///
    /// # Errors
    /// As [`RowTable::insert`].
    pub fn replace(&mut self, slot: u32, keys: &KeyTable, owner: u32, values: &[Values], row: usize) -> Result<()> {
        self.bury(slot, keys)?;
        self.assign(slot, owner, self.next_number);
        self.next_number += 1;
        self.note_written(slot);
        self.packed.put(slot, values, row)
    }

    /// Forgets a row, whose key is still in `keys`.
    ///
    /// # Errors
    /// `UNSUPPORTED` as [`RowTable::insert`].
    pub fn remove(&mut self, slot: u32, keys: &KeyTable) -> Result<()> {
        self.bury(slot, keys)?;
        self.free.push(slot);
        if let Some((expiry, _)) = &mut self.expiry {
            expiry.forget(slot);
        }
        self.packed.remove(slot)
    }

    fn assign(&mut self, slot: u32, owner: u32, number: i64) {
        *self.owners.get_mut(slot) = owner;
        if let Some(numbers) = &mut self.numbers {
            *numbers.get_mut(slot) = number;
        }
    }

    fn note_written(&mut self, slot: u32) {
        self.changes.mark(slot);
        if let Some((expiry, now_ms)) = &mut self.expiry {
            expiry.touch(&[slot], *now_ms);
        }
    }

    /// Notes that a row goes, if a snapshot may have it.
    fn bury(&mut self, slot: u32, keys: &KeyTable) -> Result<()> {
        let number = self.number(slot);
        if number < self.unfrozen {
            let empty = || Box::new(Tombstones::new(KeyTable::new(&self.tombstone_forms, 0)));
            let mut tombstones = mem::take(&mut self.tombstones).unwrap_or_else(empty);
            tombstones.add(self.len(), |fresh| fresh.push_numbered(keys, *self.owners.get(slot), number))?;
            self.tombstones = Some(tombstones);
        }
        Ok(())
    }

    /// Notes that what an operator keeps beside a row has changed: the next checkpoint writes the row, and its time to live
    /// begins anew.
    #[inline]
    pub fn mark(&mut self, slot: u32) {
        self.note_written(slot);
    }

    /// See [`PackedRows::layout`].
    pub fn layout(&self) -> &Layout {
        self.packed.layout()
    }

    /// The values of a row.
    #[inline]
    pub fn get(&self, slot: u32) -> PackedRow<'_> {
        self.packed.get(slot)
    }

    /// Bytes that a row takes, or took that was in its slot before.
    #[inline]
    pub fn row_bytes(&self, slot: u32) -> usize {
        self.packed.row_bytes(slot)
    }

    /// Bytes that a row takes on average. What is kept by slot, also of rows that have gone, is left out.
    pub fn mean_row_bytes(&self) -> usize {
        self.packed.all_row_bytes() / self.len().max(1)
    }

    /// The slot of the key that a row belongs to.
    #[inline]
    pub fn owner(&self, slot: u32) -> u32 {
        *self.owners.get(slot)
    }

    /// The number of a row.
    #[inline]
    pub fn number(&self, slot: u32) -> i64 {
        self.numbers.as_ref().map_or(slot.into(), |numbers| *numbers.get(slot))
    }

    /// The number that the next row will have.
    pub fn next_number(&self) -> i64 {
        self.next_number
    }

    /// The synchronous part of a snapshot, as [`KeyTable::freeze`].
    pub fn freeze(&mut self, since: Since, memory: &Memory) -> FrozenRows {
        let changed = self.changes.freeze(since);
        let (removed, all_known) = match &mut self.tombstones {
            Some(tombstones) => tombstones.freeze(since, memory),
            None => (Vec::new(), true),
        };
        if since == Since::Start {
            self.tombstones = None;
        }
        self.unfrozen = self.next_number;
        FrozenRows {
            packed: self.packed.freeze(memory),
            owners: self.owners.freeze(memory),
            numbers: self.numbers.as_mut().map(|numbers| numbers.freeze(memory)),
            vacant: Arc::clone(&self.free.vacant),
            len: self.len(),
            changed: changed.filter(|_| all_known),
            removed: Arc::new(removed.iter().map(|keys| keys.as_ref().clone()).collect()),
            written: self.expiry.as_mut().map(|(expiry, _)| expiry.freeze(memory)),
        }
    }

    /// Bytes held, rows that were removed since the last snapshots aside.
    pub fn bytes(&self) -> usize {
        let expiry = self.expiry.as_ref().map_or(0, |(expiry, _)| expiry.bytes());
        let numbers = self.numbers.as_ref().map_or(0, Pages::bytes);
        let slots = self.owners.bytes() + numbers + self.free.bytes() + self.changes.bytes();
        self.packed.bytes() + slots + expiry
    }
}
