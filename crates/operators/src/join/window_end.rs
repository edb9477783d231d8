//! Matches the rows of a window join when their window ends, so that the results are in the order of their windows.
//!
//! A row is stored on arrival and marked as waiting. When its window ends, it is released: it is matched as if it arrived
//! then, with the rows of the other input that no longer wait. Each pair is therefore emitted once, even if the state
//! comes from a join that matched its rows on arrival.

use hashbrown::HashMap;
use weir_state::pages::Pages;
use weir_types::Result;

use super::Join;
use super::bounds::Ends;
use super::pending::Pending;
use super::side::NONE;
use crate::element::Batch;
use crate::operator::{Collector, Progress};

/// The rows of one input that wait for the end of their window.
#[derive(Debug)]
pub(super) struct DeferredRows {
    /// For each row slot, whether the row waits.
    pub(super) waits: Pages<bool>,
    /// The waiting rows, by the watermark that ends their window.
    pub(super) ends: Ends,
    /// Whether `ends` has restored rows, which are not in their order of arrival.
    has_restored_rows: bool,
}

impl DeferredRows {
    pub(super) fn new() -> Self {
        Self { waits: Pages::new(), ends: Ends::default(), has_restored_rows: false }
    }

    /// Makes a stored row wait until the watermark `end`.
    pub(super) fn add(&mut self, end: i64, slot: u32) {
        *self.waits.get_mut(slot) = true;
        self.ends.add(end, slot);
    }

    /// Like [`DeferredRows::add`], for a row from a snapshot or from the disk.
    pub(super) fn restore(&mut self, end: i64, slot: u32) {
        self.has_restored_rows = true;
        self.add(end, slot);
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.waits.bytes() + self.ends.bytes()
    }
}

impl Join {
    /// Performs one bounded step of matching the waiting rows whose window has ended.
    pub(super) fn match_ended_windows(&mut self, watermark_ms: i64, out: &mut dyn Collector) -> Result<Progress> {
        // The right rows are released first, so that the left rows find all of their matches in their own order.
        for input in [1, 0] {
            if self.pending.is_none() {
                self.pending = self.release(input, watermark_ms)?;
            }
        }
        if self.pending.is_none() {
            return Ok(Progress::Done);
        }
        self.step(out).map(|_| Progress::More)
    }

    /// Ends the wait of one batch of rows whose window has ended, and returns them ready to be matched.
    fn release(&mut self, input: usize, watermark_ms: i64) -> Result<Option<Pending>> {
        let side = &mut self.sides[input];
        let rows_max = side.batch_rows();
        let Some(deferred) = &mut side.deferred else { return Ok(None) };
        if std::mem::take(&mut deferred.has_restored_rows) {
            deferred.ends.sort_by_key(|slot| side.rows.number(slot));
        }
        let Some(due) = deferred.ends.take(watermark_ms, rows_max) else { return Ok(None) };
        for &(end, slot) in &due {
            *deferred.waits.get_mut(slot) = false;
            side.ends.add(end, slot);
        }
        let (ends, slots): (Vec<i64>, Vec<u32>) = due.into_iter().unzip();
        let keys: Vec<u32> = slots.iter().map(|&slot| side.rows.owner(slot)).collect();
        self.update_indexes(1 - input, &keys)?;
        let other = &self.sides[1 - input];
        let is_released = |slot: &u32| other.deferred.as_ref().is_none_or(|deferred| !*deferred.waits.get(*slot));
        let oldest_released = |key: u32| other.rows_of(key).filter(is_released).last().unwrap_or(NONE);
        let mut by_key = HashMap::new();
        let firsts = keys.iter().map(|&key| *by_key.entry(key).or_insert_with(|| oldest_released(key))).collect();
        let batch = Batch::inserts(self.stored_rows(input, &slots)?);
        Ok(Some(Pending::new(input, batch, keys, slots, firsts).judged(Some(ends), i64::MIN)))
    }
}
