//! Applies updating input to the sorted rows. All rows are stored, and an update or delete finds its row by the columns
//! that identify it.

use std::mem;

use weir_state::RestoredRows;
use weir_types::graph::RowChanges;
use weir_types::{Error, Result};

use super::cursor::Cursor;
use super::identity::Identity;
use super::list::Entry;
use super::{FRESH, Input, Sorted, Touched, keep_numbered};
use crate::element::RowOp;

/// The number of changes whose stored rows are loaded into the CPU cache together.
const PREFETCHED_ROWS: usize = 512;

/// Follows the changes of a batch, and keeps a `T` for each key.
pub(crate) trait Observer<T> {
    /// Called before the first change of a key.
    fn begin_key(&mut self, rows: Cursor<'_>) -> Result<T>;

    /// Called for each row that is inserted or removed.
    fn observe(&mut self, sorted: &Sorted, of_key: &mut T, entry: Entry, is_inserted: bool);
}

/// The observer of an operator that needs only [`Changing::came_and_gone`].
impl Observer<()> for () {
    fn begin_key(&mut self, _rows: Cursor<'_>) -> Result<()> {
        Ok(())
    }

    fn observe(&mut self, _sorted: &Sorted, _of_key: &mut (), _entry: Entry, _is_inserted: bool) {}
}

/// Applies a changelog to sorted rows. For each key that a batch touches, it records a `T` that describes the key
/// before the batch.
#[derive(Debug)]
pub(crate) struct Changing<T> {
    /// The index that finds the stored row for a change. `None` for append-only input.
    identity: Option<Identity>,
    /// Whether a new row replaces the row with the same identity.
    upserts: bool,
    /// Whether the new version of an updated row takes over its sequence number if their sort values are equal.
    pub(crate) keeps_order_of_ties: bool,
    touched: Touched<T>,
    /// The slots of the rows that the batch inserted.
    came: Vec<u32>,
    /// The slots of the rows that the batch removed. They stay readable until `sweep`.
    gone: Vec<u32>,
    /// The batch's retractions whose key had no rows.
    strays: Vec<u32>,
}

impl<T> Changing<T> {
    pub(crate) fn new(sorted: &Sorted, changes: &RowChanges) -> Self {
        let identity = match changes {
            RowChanges::Inserts => None,
            RowChanges::Retracts => Some(Identity::new(&sorted.plan, None)),
            RowChanges::RetractsVolatile(volatile) => Some(Identity::with_volatile(&sorted.plan, volatile)),
            RowChanges::Upserts(columns) => Some(Identity::new(&sorted.plan, Some(columns))),
        };
        let upserts = matches!(changes, RowChanges::Upserts(_));
        Self {
            identity,
            upserts,
            keeps_order_of_ties: false,
            touched: Touched::default(),
            came: Vec::new(),
            gone: Vec::new(),
            strays: Vec::new(),
        }
    }

    /// Returns the index that finds the stored row for a change, unless the input is append-only.
    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Like [`Changing::identity`], for lookups.
    pub(crate) fn identity_mut(&mut self) -> Option<&mut Identity> {
        self.identity.as_mut()
    }

    /// Returns whether a new row replaces the row with the same identity.
    pub(crate) fn upserts(&self) -> bool {
        self.upserts
    }

    /// Applies the changes of a batch in order. A retraction of a missing row is ignored, as in Flink.
    pub(crate) fn apply(
        &mut self,
        sorted: &mut Sorted,
        input: &Input,
        ops: Option<&[u8]>,
        observer: &mut impl Observer<T>,
    ) -> Result<()> {
        let adds = |row: usize| match ops {
            None => true,
            Some(ops) => ops[row] == RowOp::Insert as u8 || ops[row] == RowOp::UpdateAfter as u8,
        };
        let added: Vec<u32> = (0..input.rows as u32).filter(|&row| adds(row as usize)).collect();
        if self.identity.is_none() && added.len() < input.rows {
            return Err(Error::internal("an operator received an update on an insert-only input"));
        }
        let mut keys = Vec::new();
        sorted.locate(input, &added, &mut keys)?;
        self.touched.begin(sorted.keys.slots());
        self.strays.clear();
        self.came.clear();
        let mut keys = keys.into_iter();
        let key_of = |row| if adds(row) { keys.next() } else { sorted.keys.find(input.hashes[row], &input.keys, row) };
        let keys: Vec<Option<u32>> = (0..input.rows).map(key_of).collect();
        if let Some(identity) = &mut self.identity {
            let may_remove = |(_, row): &(u32, usize)| self.upserts || !adds(*row);
            let changes = keys.iter().zip(0..).filter_map(|(key, row)| Some(((*key)?, row)));
            sorted.load_identified(input, identity, changes.filter(may_remove))?;
        }
        // The row that the previous change has retracted as the first half of an update.
        let mut retracted = None;
        let has_ttl = sorted.rows.lifetime_ms().is_some();
        for (row, &key) in keys.iter().enumerate() {
            let op = ops.map_or(RowOp::Insert as u8, |ops| ops[row]);
            let previous = retracted.take();
            if let Some(identity) = self.identity.as_mut().filter(|_| row.is_multiple_of(PREFETCHED_ROWS)) {
                let next = keys[row..].iter().zip(row..row + PREFETCHED_ROWS);
                identity.prefetch(&sorted.rows, &input.values, next.filter_map(|(key, row)| Some(((*key)?, row))));
            }
            let adds = adds(row);
            let Some(key) = key else {
                sorted.expiry_counts.unmatched_changes += u64::from(has_ttl);
                self.strays.push(row as u32);
                continue;
            };
            let was_there = (!adds || self.upserts) && self.take_out(sorted, input, (key, row), observer)?;
            sorted.expiry_counts.unmatched_changes += u64::from(has_ttl && !adds && !was_there);
            if !adds && !was_there && sorted.row_count(key) == 0 {
                self.strays.push(row as u32);
            }
            let removed = self.gone.last().copied().filter(|_| was_there);
            retracted = removed.filter(|_| op == RowOp::UpdateBefore as u8);
            if adds {
                let begin_key = || observer.begin_key(Cursor::new(sorted, self.identity.as_mut(), input, key));
                let of_key = self.touched.try_entry(key, begin_key)?;
                let ties = |old: &u32| {
                    let new = input.entry(row, FRESH | row as u32);
                    sorted.rows.owner(*old) == key && sorted.compare(input, sorted.entry(*old), new).is_eq()
                };
                let replaced =
                    removed.or(previous).filter(|_| self.keeps_order_of_ties && op == RowOp::UpdateAfter as u8);
                let number = replaced.filter(ties).map(|old| sorted.rows.number(old));
                let kept = keep_numbered(&mut sorted.rows, input, (key, number), row)?;
                if let Some(identity) = &mut self.identity {
                    identity.add(&sorted.rows, &input.values, kept, row);
                }
                self.came.push(kept);
                let entry = input.entry(row, kept);
                let spot = match number {
                    Some(_) => {
                        sorted.lists[key as usize].find(|other| sorted.compare_with_age(input, other, entry).is_lt())
                    }
                    None => sorted.place(input, key, entry),
                };
                sorted.lists[key as usize].insert(spot, entry);
                observer.observe(sorted, of_key, entry, true);
            }
        }
        Ok(())
    }

    /// Removes the stored row that a row of the batch identifies, and returns whether it existed.
    fn take_out(
        &mut self,
        sorted: &mut Sorted,
        input: &Input,
        (key, row): (u32, usize),
        observer: &mut impl Observer<T>,
    ) -> Result<bool> {
        let Some(identity) = &mut self.identity else { return Ok(false) };
        let Some(kept) = identity.take(&sorted.rows, &input.values, key, row) else { return Ok(false) };
        let of_key =
            self.touched.try_entry(key, || observer.begin_key(Cursor::new(sorted, Some(identity), input, key)))?;
        let spot = sorted.spot(input, kept)?;
        let entry = sorted.lists[key as usize].remove(spot);
        observer.observe(sorted, of_key, entry, false);
        self.gone.push(kept);
        Ok(true)
    }

    /// Returns the keys that the batch touched, each with its value from before the batch.
    pub(crate) fn touched(&self) -> impl Iterator<Item = &(u32, T)> {
        self.touched.iter()
    }

    /// Returns the touched key at index `place`.
    pub(crate) fn touched_at(&self, place: usize) -> Option<&(u32, T)> {
        self.touched.get(place)
    }

    /// Returns the rows that the batch inserted and those that it removed. A row can be in both lists.
    pub(crate) fn came_and_gone(&self) -> [&[u32]; 2] {
        [&self.came, &self.gone]
    }

    /// Returns the batch's retractions whose key had no rows.
    pub(crate) fn strays(&self) -> &[u32] {
        &self.strays
    }

    /// Deletes the rows that the batch removed, and the keys that are left empty.
    pub(crate) fn sweep(&mut self, sorted: &mut Sorted) -> Result<()> {
        sorted.rows.remove_all(&mem::take(&mut self.gone), &sorted.keys)?;
        for (key, _) in self.touched.iter() {
            if sorted.row_count(*key) == 0 {
                sorted.forget(*key)?;
            }
        }
        Ok(())
    }

    /// Removes a stored row that is about to expire from the identity index.
    pub(crate) fn forget(&mut self, row: u32) {
        if let Some(identity) = &mut self.identity {
            identity.forget(row);
        }
    }

    /// Restores rows from a snapshot. See [`Sorted::restore`].
    pub(crate) fn restore(&mut self, sorted: &mut Sorted, state: &RestoredRows) -> Result<()> {
        sorted.restore(state, |sorted, input, slot, row| {
            if let Some(identity) = &mut self.identity {
                identity.restore(&sorted.rows, &input.values, slot, row);
            }
        })
    }

    /// Returns the memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.touched.bytes() + self.identity.as_ref().map_or(0, Identity::bytes)
    }
}
