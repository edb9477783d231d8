//! Top-N over append-only input. A row that can no longer be in the result is discarded immediately.

use std::mem;

use weir_types::Result;

use super::Rank;
use super::ranks::Ranks;
use crate::element::Watermark;
use crate::operator::Progress;
use crate::sorted::list::Entry;
use crate::sorted::{FRESH, Input, Sorted, keep};

impl Rank {
    /// Inserts the rows of a batch that may be in the result into the sorted lists, without copying them to state yet.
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
                self.take_insert(input, key, entry);
            }
        }
        if !self.ranks.are_places() {
            self.trim(input);
        }
        Ok(())
    }

    /// Returns the ranks of the result as they apply to the rows of a key that are in memory.
    #[inline]
    pub(super) fn ranks_in_memory(&self, key: u32) -> Ranks {
        let partial = if self.partial_ranks.is_empty() { None } else { self.partial_ranks.get(&key) };
        partial.copied().unwrap_or(self.ranks)
    }

    fn take_insert(&mut self, input: &Input, key: u32, entry: Entry) {
        let places = self.ranks.are_places();
        let spot = self.sorted.place(input, key, entry);
        let list = &self.sorted.lists[key as usize];
        let capacity = self.ranks_in_memory(key).capacity();
        if places && list.len() as u64 >= capacity && list.is_end(spot) {
            return;
        }
        if let Some(windows) = self.windows.as_mut().filter(|_| list.is_empty()) {
            windows.open(&self.sorted.keys, key);
        }
        self.touch(input, key);
        let list = &mut self.sorted.lists[key as usize];
        list.insert(spot, entry);
        if places && list.len() as u64 > capacity {
            self.gone.extend(list.pop().map(|last| last.row).filter(|&row| row < FRESH));
        }
        if places && list.len() as u64 >= capacity {
            self.worst[key as usize] = list.last().map_or(u64::MAX, |last| last.lead);
        }
    }

    /// Removes the rows whose rank now exceeds the limit, for rank functions that allow ties.
    fn trim(&mut self, input: &Input) {
        for &(key, _) in self.touched.iter() {
            let ranks = self.ranks_in_memory(key);
            let within = ranks.within(&self.sorted, input, key);
            let list = &mut self.sorted.lists[key as usize];
            while list.len() > within {
                self.gone.extend(list.pop().map(|last| last.row).filter(|&row| row < FRESH));
            }
            if ranks.are_taken(&self.sorted, input, key) {
                let last = self.sorted.lists[key as usize].last();
                self.worst[key as usize] = last.map_or(u64::MAX, |last| last.lead);
            }
        }
    }

    /// Removes the restored rows whose rank exceeds the limit. They exist if the snapshot's job had a higher limit.
    pub(super) fn trim_restored(&mut self, key: u32) -> Result<()> {
        if self.ranks.within(&self.sorted, &Input::default(), key) == self.sorted.lists[key as usize].len() {
            return Ok(());
        }
        // Rows that have expired on disk have given their places to others.
        while self.expire_rows()? == Progress::More {}
        let within = self.ranks.within(&self.sorted, &Input::default(), key);
        let Sorted { keys, rows, lists, .. } = &mut self.sorted;
        let list = &mut lists[key as usize];
        while list.len() > within
            && let Some(last) = list.pop()
        {
            rows.remove(last.row, keys)?;
        }
        Ok(())
    }

    /// Recomputes a key's entry in `worst` from its stored rows.
    pub(super) fn note_worst(&mut self, key: u32) {
        let Some(worst) = self.worst.get_mut(key as usize) else { return };
        let taken = self.ranks.are_taken(&self.sorted, &Input::default(), key);
        let last = self.sorted.lists[key as usize].last().filter(|_| taken);
        *worst = last.map_or(u64::MAX, |last| last.lead);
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
