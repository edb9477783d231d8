//! Estimates how many rows fit into one output batch together with their results.
//!
//! A string result can be as large as any row of the key, and an array result contains all values of its frame, or
//! each of them once if it is `DISTINCT`.

use hashbrown::{HashMap, HashSet};
use weir_state::key_hash::hash_values;
use weir_state::keys::KeyValue;
use weir_state::values::Values;
use weir_types::Result;
use weir_types::graph::Frame;

use super::inserts::Ordered;
use super::queue::LONG;
use crate::element::Batch;
use crate::portion::Room;
use crate::sorted::{ColumnLocation, Sorted};

/// The values that the `DISTINCT` arrays of one key can contain.
struct SeenValues<'a> {
    sorted: &'a Sorted,
    columns: Vec<usize>,
    values: HashSet<(usize, KeyValue<'a>)>,
}

impl SeenValues<'_> {
    /// Adds the values of a stored row, and returns the size by which the arrays can grow.
    fn add(&mut self, slot: u32) -> usize {
        let row = self.sorted.rows.get(slot);
        let known = self.values.len();
        for &column in &self.columns {
            let value = match self.sorted.plan.places[column] {
                ColumnLocation::Key(_) => KeyValue::Null,
                ColumnLocation::Value(value) => row.key_value(value, self.sorted.plan.value_forms[value]),
            };
            self.values.insert((column, value));
        }
        if self.values.len() > known { self.sorted.rows.row_bytes(slot) } else { 0 }
    }
}

impl Ordered {
    /// Estimates how many bytes the existing state of a row's key contributes to the row's results.
    fn kept_bytes(&self, hash: u64, keys: &[Values], row: usize) -> usize {
        if let Some(totals) = &self.totals {
            return totals.result_bytes(hash, keys, row);
        }
        let kept = self.sorted.keys.find(hash, keys, row);
        let rows = kept.map_or(0, |key| self.sorted.lists[key as usize].len());
        match kept.and_then(|key| self.seen_values(key, rows)) {
            Some((_, bytes)) => bytes,
            None => self.framed(rows).saturating_mul(self.sorted.rows.mean_row_bytes()),
        }
    }

    /// Returns the distinct values of a key's first `rows` rows with their size, if the arrays contain only distinct values
    /// and the frames are long. Otherwise the rows themselves are a good enough estimate.
    fn seen_values(&self, key: u32, rows: usize) -> Option<(SeenValues<'_>, usize)> {
        let list = &self.sorted.lists[key as usize];
        if self.totals.is_some() || self.framed(list.len()) < LONG {
            return None;
        }
        let columns = self.calls.distinct_list_columns()?;
        let mut seen = SeenValues { sorted: &self.sorted, columns, values: HashSet::new() };
        let bytes = list.iter().take(rows).map(|entry| seen.add(entry.row)).sum();
        Some((seen, bytes))
    }

    /// Returns how many of the `rows` preceding rows have their values in a result.
    fn framed(&self, rows: usize) -> usize {
        match self.frame {
            _ if !self.calls.make_lists() => rows.min(1),
            Frame::Rows { preceding: Some(reach) } => rows.min(usize::try_from(reach).unwrap_or(usize::MAX)),
            _ => rows,
        }
    }

    /// Estimates the size of an output row whose input row has `own` bytes. `kept` is the size of the previous results,
    /// and is updated to include this row.
    fn result_bytes(&self, kept: &mut usize, own: usize) -> usize {
        if self.calls.are_wide() {
            *kept = if self.calls.make_lists() { kept.saturating_add(own) } else { own.max(*kept) };
        }
        own.saturating_add(*kept)
    }

    /// Returns how many leading rows of `batch` fit in one output batch with their results, in processing-time mode.
    pub(super) fn first_rows(&self, batch: &Batch) -> Result<usize> {
        let keys = self.sorted.plan.keys.iter().map(|&key| Values::for_key(batch.rows.column(key)));
        let keys = keys.collect::<Result<Vec<_>>>()?;
        let mut hashes = Vec::new();
        hash_values(&keys, batch.len(), &mut hashes);
        let mut by_key = HashMap::new();
        let bytes = batch.row_bytes().into_iter().enumerate().map(|(row, own)| {
            let kept = by_key.entry(hashes[row]).or_insert_with(|| self.kept_bytes(hashes[row], &keys, row));
            self.result_bytes(kept, own as usize)
        });
        Ok(Room::default().take_some(bytes))
    }

    /// Returns how many of a key's due rows fit in `room`. These are the rows after the first `emitted` whose sort
    /// prefix (`lead`) is at most `until`.
    pub(super) fn fill(&self, key: u32, emitted: usize, until: u64, room: &mut Room) -> usize {
        let keys = &self.sorted.keys;
        let text = |column| if let KeyValue::Bytes(text) = keys.key(column, key) { text.len() } else { 0 };
        let key_bytes: usize = (0..keys.columns()).map(text).sum();
        let list = &self.sorted.lists[key as usize];
        let due = list.iter_from(list.spot(emitted)).take_while(|entry| entry.lead <= until);
        if let Some((mut seen, mut kept)) = self.seen_values(key, emitted) {
            // The result of another call can be a string of any row.
            let mut widest = self.sorted.rows.mean_row_bytes();
            return room.take_some(due.map(|entry| {
                kept = kept.saturating_add(seen.add(entry.row));
                widest = widest.max(self.sorted.rows.row_bytes(entry.row));
                kept.saturating_add(key_bytes + 2 * widest)
            }));
        }
        let mut kept = match &self.totals {
            _ if !self.calls.are_wide() => 0,
            Some(totals) => {
                let columns: Vec<Values> = (0..keys.columns()).map(|column| keys.gather(column, &[key])).collect();
                totals.result_bytes(keys.hash(key), &columns, 0)
            }
            None => self.framed(emitted).saturating_mul(self.sorted.rows.mean_row_bytes()),
        };
        room.take_some(due.map(|entry| key_bytes + self.result_bytes(&mut kept, self.sorted.rows.row_bytes(entry.row))))
    }
}
