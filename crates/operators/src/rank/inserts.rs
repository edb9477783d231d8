//! Top-N over append-only input. A row that can no longer be in the result is discarded immediately.

use std::mem;

use weir_types::Result;

use super::Rank;
use super::difference::OldResult;
use super::ranks::Ranks;
use crate::element::Watermark;
use crate::operator::{Operator, Progress};
use crate::sorted::cursor::{Cursor, Cut, Ties};
use crate::sorted::list::Entry;
use crate::sorted::{FRESH, Input, Sorted, keep};

impl Rank {
    /// Inserts the rows of a batch that may be in the result into the sort order, without copying them to state yet.
    pub(super) fn take_inserts(&mut self, input: &Input, passed: Watermark) -> Result<()> {
        let rows = match &mut self.windows {
            Some(windows) => windows.in_time(input, passed),
            None => (0..input.rows as u32).collect(),
        };
        let mut slots = Vec::new();
        self.sorted.locate(input, &rows, &mut slots)?;
        let keys = self.sorted.keys.slots();
        self.worst.resize(keys, u64::MAX);
        self.touched.begin(keys);
        for (&row, &key) in rows.iter().zip(&slots) {
            let entry = input.entry(row as usize, FRESH | row);
            if entry.lead <= self.worst[key as usize] {
                self.take_insert(input, key, entry)?;
            }
        }
        if self.ranks.are_places() { Ok(()) } else { self.trim_touched(input) }
    }

    fn take_insert(&mut self, input: &Input, key: u32, entry: Entry) -> Result<()> {
        if let Some(windows) = self.windows.as_mut().filter(|_| self.sorted.row_count(key) == 0) {
            windows.open(&self.sorted.keys, key);
        }
        let ranks = &self.ranks;
        let mut rows = Cursor::new(&mut self.sorted, None, input, key);
        let displaces = ranks.are_places() && rows.len() >= ranks.to;
        if displaces && rows.last()?.is_some_and(|last| rows.compare(last, entry, Ties::Apart).is_lt()) {
            return Ok(());
        }
        let old = self.touched.try_entry(key, || match self.windows {
            Some(_) => Ok(OldResult::unknown()),
            None => OldResult::of(ranks, &mut rows),
        })?;
        rows.insert(entry);
        if displaces && let Some(last) = rows.pop()?.filter(|last| last.row < FRESH) {
            self.gone.push(last.row);
            self.difference.record(old, last, false);
        }
        if ranks.are_places() && rows.len() >= ranks.to {
            self.worst[key as usize] = rows.last()?.map_or(u64::MAX, |last| last.lead);
        }
        Ok(())
    }

    /// Removes the rows whose rank now exceeds the limit, for rank functions that allow ties.
    fn trim_touched(&mut self, input: &Input) -> Result<()> {
        for (key, old) in self.touched.iter_mut() {
            let mut rows = Cursor::new(&mut self.sorted, None, input, *key);
            self.worst[*key as usize] = trim(&self.ranks, &mut rows, |last| {
                if last.row < FRESH {
                    self.gone.push(last.row);
                    self.difference.record(old, last, false);
                }
            })?;
        }
        Ok(())
    }

    /// Recomputes a key's entry in `worst`, and returns whether the key has rows beyond the limit.
    pub(super) fn update_worst(&mut self, key: u32) -> Result<bool> {
        let Some(worst) = self.worst.get_mut(key as usize) else { return Ok(false) };
        let no_input = Input::default();
        let mut rows = Cursor::new(&mut self.sorted, None, &no_input, key);
        let end = self.ranks.end_of(&mut rows, self.ranks.to)?;
        *worst = worst_lead(end);
        Ok(rows.count_before(end)? < rows.len())
    }

    /// Removes the restored rows whose rank exceeds the limit. They exist if the snapshot's job had a higher limit.
    pub(super) fn trim_restored(&mut self, key: u32) -> Result<()> {
        // Rows that have expired on disk have given their places to others.
        while self.expire_state()? == Progress::More {}
        let mut excess = Vec::new();
        let no_input = Input::default();
        let mut rows = Cursor::new(&mut self.sorted, None, &no_input, key);
        self.worst[key as usize] = trim(&self.ranks, &mut rows, |last| excess.push(last.row))?;
        self.sorted.rows.remove_all(&excess, &self.sorted.keys)
    }

    /// Copies the batch's rows that are still in their lists to state, and deletes the rows that they displaced.
    pub(super) fn keep_fresh(&mut self, input: &Input) -> Result<()> {
        let Self { sorted: Sorted { keys, rows, lists, .. }, touched, gone, .. } = self;
        for &(key, _) in touched.iter() {
            let mut list = mem::take(&mut lists[key as usize]);
            for entry in list.iter_mut().filter(|entry| entry.row >= FRESH) {
                let row = (entry.row - FRESH) as usize;
                entry.row = match gone.pop() {
                    Some(slot) => {
                        rows.replace(slot, keys, key, &input.values, row)?;
                        slot
                    }
                    None => keep(rows, input, key, row)?,
                };
            }
            lists[key as usize] = list;
        }
        gone.drain(..).try_for_each(|row| rows.remove(row, keys))
    }
}

/// Takes the rows whose rank exceeds the limit out of the order, and passes them to `remove`. Returns the key's entry in `worst`.
fn trim(ranks: &Ranks, rows: &mut Cursor<'_>, mut remove: impl FnMut(Entry)) -> Result<u64> {
    let end = ranks.end_of(rows, ranks.to)?;
    for _ in rows.count_before(end)?..rows.len() {
        rows.pop()?.into_iter().for_each(&mut remove);
    }
    Ok(worst_lead(end))
}

/// Returns the sort prefix beyond which a row cannot be before the end of a result.
fn worst_lead(end: Cut) -> u64 {
    if let Cut::At { entry, .. } = end { entry.lead } else { u64::MAX }
}
