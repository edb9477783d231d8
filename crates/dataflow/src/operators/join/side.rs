//! Stores the rows of one join input by key. The rows of each key form a linked list.

use weir_state::expiry::Expiry;
use weir_state::keys::KeyTable;
use weir_state::pages::{Cell, Pages};
use weir_state::rows::RowTable;
use weir_state::values::Values;
use weir_types::Result;

use super::bounds::Ends;
use super::index::Indexes;
use super::late::Passed;
use super::pending::{BATCH_BYTES, PAIRS_MAX};
use super::plan::JoinPlan;
use crate::operators::sorted::Identity;
use crate::operators::ttl::FORGOTTEN_MAX;

/// No row, no key: the end of a list.
pub(super) const NONE: u32 = u32::MAX;

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Side {
    pub(super) rows: RowTable,
    /// By slot of the key: its newest row.
    first: Pages<u32>,
    /// By slot of the row: the next older one of its key.
    next: Pages<u32>,
    /// By slot of the row: the next newer one; none if no row ever goes.
    previous: Option<Pages<u32>>,
    /// Finds rows that are taken back.
    identity: Option<Identity>,
    /// By slot of the row: how many rows of the other input it matches, where that matters.
    pub(super) partners: Option<Pages<u32>>,
    /// By slot of the row: whether it says that its key has no version any more, where one can end.
    pub(super) deleted: Option<Pages<bool>>,
    /// When rows go, if event time says.
    pub(super) ends: Ends,
    /// What late rows are judged by.
    pub(super) passed: Passed,
    /// The rows of frequent keys in order, where the condition has ranges.
    pub(super) indexes: Indexes,
}

impl Side {
    pub(super) fn new(plan: &JoinPlan, input: usize) -> Self {
        let rows = &plan.inputs[input];
        let go = plan.rows_go(input);
        let table = RowTable::new(&rows.key_forms, &rows.value_forms);
        Self {
            rows: if go { table } else { table.growing() },
            first: Pages::new(),
            next: Pages::new(),
            previous: go.then(Pages::new),
            identity: plan.retracts_rows(input).then(|| Identity::with_volatile(rows, &plan.volatile[input])),
            partners: plan.kind.counts(input).then(Pages::new),
            deleted: (input == 1 && plan.versions_end).then(Pages::new),
            ends: Ends::default(),
            passed: Passed::default(),
            indexes: Indexes::default(),
        }
    }

    /// Makes room for so many keys.
    pub(super) fn reserve(&mut self, keys: usize) {
        self.first.grow(keys, &NONE);
    }

    /// The newest row of a key.
    #[inline]
    pub(super) fn first(&self, key: u32) -> u32 {
        *self.first.get(key)
    }

    /// The next older row of the same key.
    #[inline]
    pub(super) fn next(&self, slot: u32) -> u32 {
        *self.next.get(slot)
    }

    /// Keeps a row of a batch, of which `values` are the columns that are no keys.
    pub(super) fn add(&mut self, values: &[Values], key: u32, row: usize) -> Result<u32> {
        let slot = self.rows.insert(key, values, row)?;
        self.link(key, slot);
        if let Some(identity) = &mut self.identity {
            identity.add(&self.rows, values, slot, row);
        }
        Ok(slot)
    }

    /// Takes back a row that a snapshot had.
    pub(super) fn restore(
        &mut self,
        values: &[Values],
        key: u32,
        row: usize,
        (number, partners): (i64, i64),
    ) -> Result<u32> {
        let slot = self.rows.restore(key, number, values, row)?;
        self.link(key, slot);
        if let Some(identity) = &mut self.identity {
            identity.add(&self.rows, values, slot, row);
        }
        if let Some(all) = &mut self.partners {
            *all.get_mut(slot) = u32::try_from(partners).unwrap_or(u32::MAX);
        }
        Ok(slot)
    }

    fn link(&mut self, key: u32, slot: u32) {
        let older = std::mem::replace(self.first.get_mut(key), slot);
        put(&mut self.next, slot, older);
        if let Some(previous) = &mut self.previous {
            put(previous, slot, NONE);
            if older != NONE {
                *previous.get_mut(older) = slot;
            }
        }
        if let Some(partners) = &mut self.partners {
            put(partners, slot, 0);
        }
        if let Some(deleted) = &mut self.deleted {
            put(deleted, slot, false);
        }
    }

    /// Whether a row says that its key has no version any more.
    pub(super) fn is_deleted(&self, slot: u32) -> bool {
        self.deleted.as_ref().is_some_and(|deleted| *deleted.get(slot))
    }

    /// A row that equals one of a batch, where rows are taken back.
    pub(super) fn find(&mut self, values: &[Values], key: u32, row: usize) -> Option<u32> {
        self.identity.as_mut()?.find(&self.rows, values, key, row)
    }

    /// Forgets a row that equals one of a batch, which goes at the watermark `end` if event time says; answers whether there was one.
    pub(super) fn retract(
        &mut self,
        keys: &KeyTable,
        values: &[Values],
        (key, row): (u32, usize),
        end: Option<i64>,
    ) -> Result<bool> {
        let Some(identity) = &mut self.identity else { return Ok(false) };
        let Some(slot) = identity.take(&self.rows, values, key, row) else { return Ok(false) };
        if let Some(end) = end {
            let passed = self.passed.get(&slot).copied().unwrap_or(i64::MIN);
            self.ends.remove(end.max(passed), slot);
        }
        self.remove(keys, slot)?;
        Ok(true)
    }

    /// Forgets a row that goes by itself.
    pub(super) fn forget(&mut self, keys: &KeyTable, slot: u32) -> Result<()> {
        if let Some(identity) = &mut self.identity {
            identity.forget(slot);
        }
        self.remove(keys, slot)
    }

    /// Forgets a row that is not to be found any more.
    fn remove(&mut self, keys: &KeyTable, slot: u32) -> Result<()> {
        if !self.passed.is_empty() {
            self.passed.remove(&slot);
        }
        let older = self.next(slot);
        let newer = self.previous.as_ref().map_or(NONE, |previous| *previous.get(slot));
        let key = self.rows.owner(slot);
        self.indexes.remove(key, slot, older == NONE && newer == NONE);
        match newer {
            NONE => *self.first.get_mut(key) = older,
            newer => *self.next.get_mut(newer) = older,
        }
        if let Some(previous) = &mut self.previous
            && older != NONE
        {
            *previous.get_mut(older) = newer;
        }
        self.rows.remove(slot, keys)
    }

    /// Lets rows go that were written longer ago than their time to live.
    pub(super) fn with_ttl(&mut self, expiry: Option<Expiry>) {
        if expiry.is_some() {
            self.previous.get_or_insert_with(Pages::new);
        }
        self.rows.set_expiry(expiry);
    }

    /// Forgets some of the rows whose time is over, and answers their keys; none: all have gone.
    pub(super) fn expire(&mut self, keys: &KeyTable, now_ms: i64) -> Result<Option<Vec<u32>>> {
        self.rows.set_time(now_ms);
        let Some(gone) = self.rows.expired(now_ms, FORGOTTEN_MAX) else { return Ok(None) };
        let owners = gone.iter().map(|&slot| self.rows.owner(slot)).collect();
        gone.into_iter().try_for_each(|slot| self.forget(keys, slot))?;
        Ok(Some(owners))
    }

    /// How many of these pairs, of rows here and rows of a batch that take so many `bytes` each, make the next batch: one at least.
    pub(super) fn batch_len(&self, bytes: &[u32], rows: &[u32], slots: &[u32]) -> usize {
        let mut sum = 0;
        let mut pairs = rows.iter().zip(slots).take(PAIRS_MAX);
        let full = pairs.position(|(&row, &slot)| {
            let full = sum >= BATCH_BYTES;
            sum += bytes.get(row as usize).map_or(0, |&bytes| bytes as usize);
            sum += if slot == NONE { 0 } else { self.rows.row_bytes(slot) };
            full
        });
        full.unwrap_or(rows.len().min(PAIRS_MAX))
    }

    /// How many rows make a batch on average.
    pub(super) fn batch_rows(&self) -> usize {
        (BATCH_BYTES / self.rows.mean_row_bytes().max(1)).clamp(1, PAIRS_MAX)
    }

    /// Bytes held.
    pub(super) fn bytes(&self) -> usize {
        let links = self.first.bytes() + self.next.bytes() + self.previous.as_ref().map_or(0, Pages::bytes);
        let identity = self.identity.as_ref().map_or(0, Identity::bytes);
        let late = self.passed.capacity() * size_of::<(u32, i64)>() + self.deleted.as_ref().map_or(0, Pages::bytes);
        let partners = self.partners.as_ref().map_or(0, Pages::bytes);
        self.rows.bytes() + links + identity + partners + self.ends.bytes() + late + self.indexes.bytes()
    }
}

fn put<T: Cell>(pages: &mut Pages<T>, slot: u32, value: T) {
    if slot as usize == pages.len() {
        pages.push(value);
    } else {
        *pages.get_mut(slot) = value;
    }
}
