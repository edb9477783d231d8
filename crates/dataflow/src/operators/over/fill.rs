//! Estimates how many rows fit into one output batch together with their results.
//!
//! A string result can be as large as any row of the key, and an array result contains all values of its frame.

use hashbrown::HashMap;
use weir_state::key_hash::hash_values;
use weir_state::keys::KeyValue;
use weir_state::values::Values;
use weir_types::Result;
use weir_types::graph::Frame;

use super::inserts::Ordered;
use crate::element::Batch;
use crate::operators::portion::Room;

impl Ordered {
    /// Estimates how many bytes the existing state of a row's key contributes to the row's results.
    fn kept_bytes(&self, hash: u64, keys: &[Values], row: usize) -> usize {
        if let Some(totals) = &self.totals {
            return totals.result_bytes(hash, keys, row);
        }
        let kept = self.sorted.keys.find(hash, keys, row);
        let rows = kept.map_or(0, |key| self.sorted.lists[key as usize].len());
        self.framed(rows).saturating_mul(self.sorted.rows.mean_row_bytes())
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
        let mut kept = match &self.totals {
            _ if !self.calls.are_wide() => 0,
            Some(totals) => {
                let columns: Vec<Values> = (0..keys.columns()).map(|column| keys.gather(column, &[key])).collect();
                totals.result_bytes(keys.hash(key), &columns, 0)
            }
            None => self.framed(emitted).saturating_mul(self.sorted.rows.mean_row_bytes()),
        };
        let list = &self.sorted.lists[key as usize];
        let due = list.iter_from(list.spot(emitted)).take_while(|entry| entry.lead <= until);
        room.take_some(due.map(|entry| key_bytes + self.result_bytes(&mut kept, self.sorted.rows.row_bytes(entry.row))))
    }
}
