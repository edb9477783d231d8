//! Applies updating input to the sorted rows. All rows are stored, and an update or delete finds its row by the columns
//! that identify it.

use std::mem;

use weir_state::RestoredRows;
use weir_types::graph::RowChanges;
use weir_types::{Error, Result};

use super::identity::Identity;
use super::list::Entry;
use super::{Input, Sorted, Touched, keep};
use crate::element::RowOp;

/// Applies changes to the rows of keys. Of every key that a batch touches it notes a `T` from before.
#[derive(Debug)]
pub(crate) struct Changing<T> {
    /// None: rows only come.
    identity: Option<Identity>,
    /// A row takes the place of the one with the same identity.
    upserts: bool,
    touched: Touched<T>,
    /// Rows that the batch has brought.
    came: Vec<u32>,
    /// Rows that the batch has taken out. They are there until it is swept.
    gone: Vec<u32>,
    /// Rows of the batch that take back what is not there, of keys without any row.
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
        Self { identity, upserts, touched: Touched::default(), came: Vec::new(), gone: Vec::new(), strays: Vec::new() }
    }

    /// Applies the changes of a batch, one after the other. A row that is taken back and is not there is passed over, as in
    /// Flink. `before` is asked about a key before its first change.
    pub(crate) fn apply(
        &mut self,
        sorted: &mut Sorted,
        input: &Input,
        ops: Option<&[u8]>,
        mut before: impl FnMut(&Sorted, u32) -> T,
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
        for row in 0..input.rows {
            let adds = adds(row);
            let key = if adds { keys.next() } else { sorted.keys.find(input.hashes[row], &input.keys, row) };
            let Some(key) = key else {
                self.strays.push(row as u32);
                continue;
            };
            let was_there = (!adds || self.upserts) && self.take_out(sorted, input, (key, row), &mut before)?;
            if !adds && !was_there && sorted.lists[key as usize].is_empty() {
                self.strays.push(row as u32);
            }
            if adds {
                self.touched.entry(key, || before(sorted, key));
                let kept = keep(&mut sorted.rows, input, key, row)?;
                if let Some(identity) = &mut self.identity {
                    identity.add(&sorted.rows, &input.values, kept, row);
                }
                self.came.push(kept);
                let entry = Entry { lead: input.leads[row], row: kept };
                let spot = sorted.place(input, key, entry);
                sorted.lists[key as usize].insert(spot, entry);
            }
        }
        Ok(())
    }

    /// Takes out the row that a row of the batch is about; whether it was there.
    fn take_out(
        &mut self,
        sorted: &mut Sorted,
        input: &Input,
        (key, row): (u32, usize),
        before: &mut impl FnMut(&Sorted, u32) -> T,
    ) -> Result<bool> {
        let Some(identity) = &mut self.identity else { return Ok(false) };
        let Some(kept) = identity.take(&sorted.rows, &input.values, key, row) else { return Ok(false) };
        self.touched.entry(key, || before(sorted, key));
        let spot = sorted.spot(input, kept)?;
        sorted.lists[key as usize].remove(spot);
        self.gone.push(kept);
        Ok(true)
    }

    /// The keys that the batch has touched, and how they were.
    pub(crate) fn touched(&self) -> impl Iterator<Item = &(u32, T)> {
        self.touched.iter()
    }

    /// One of these, by its place among them.
    pub(crate) fn touched_at(&self, place: usize) -> Option<&(u32, T)> {
        self.touched.get(place)
    }

    /// The rows that the batch has brought, and those that it has taken out; some may be among both.
    pub(crate) fn came_and_gone(&self) -> [&[u32]; 2] {
        [&self.came, &self.gone]
    }

    /// Rows of the batch that take back what is not there, while their key had no row at all.
    pub(crate) fn strays(&self) -> &[u32] {
        &self.strays
    }

    /// Forgets what the batch has taken out.
    pub(crate) fn sweep(&mut self, sorted: &mut Sorted) -> Result<()> {
        for row in mem::take(&mut self.gone) {
            sorted.rows.remove(row, &sorted.keys)?;
        }
        for (key, _) in self.touched.iter() {
            if sorted.lists[*key as usize].is_empty() {
                sorted.forget(*key)?;
            }
        }
        Ok(())
    }

    /// A row that is kept is about to go by itself.
    pub(crate) fn forget(&mut self, row: u32) {
        if let Some(identity) = &mut self.identity {
            identity.forget(row);
        }
    }

    /// Takes back rows of a snapshot; see [`Sorted::restore`].
    pub(crate) fn restore(&mut self, sorted: &mut Sorted, state: &RestoredRows) -> Result<()> {
        sorted.restore(state, |sorted, input, slot, row| {
            if let Some(identity) = &mut self.identity {
                identity.add(&sorted.rows, &input.values, slot, row);
            }
        })
    }

    /// Bytes held.
    pub(crate) fn bytes(&self) -> usize {
        self.touched.bytes() + self.identity.as_ref().map_or(0, Identity::bytes)
    }
}
