//! Applies an input batch to the state of a join, and finds the first candidate match of each row.
//!
//! All joins look up keys in the same way. Regular, time-bounded and temporal joins differ in which rows they store and
//! for how long, so each of them has its own function for that step.

use hashbrown::HashMap;
use weir_state::values::Values;
use weir_types::Result;

use super::Join;
use super::bounds::BoundKind;
use super::pending::{LEFT_OUT, Pending, adds};
use super::side::NONE;
use crate::element::{Batch, RowOp};
use crate::sorted::SplitRows;

/// The number of changes whose stored rows are loaded into the CPU cache together.
const PREFETCHED_ROWS: usize = 512;

/// A batch while its rows are being stored. All vectors but `values` have one element per row.
struct IncomingRows<'a> {
    input: usize,
    batch: &'a Batch,
    /// The stored columns that are not part of the key.
    values: &'a [Values],
    hashes: &'a [u64],
    /// The slot of the row's key, or [`NONE`] if the row cannot match.
    key_slots: &'a [u32],
    /// The watermark that the batch's partition had reached, which decides whether a row is late.
    partition_watermark: i64,
    /// The slot in which the row is stored, [`NONE`] if it is not stored, or [`LEFT_OUT`] if it has no effect.
    row_slots: &'a mut [u32],
    /// The first stored row of the other input that the row is compared with, or [`NONE`].
    first_candidates: &'a mut [u32],
}

impl IncomingRows<'_> {
    /// Returns the slot of a row's key, or `None` if the row does not affect the state.
    #[inline]
    fn key_of(&self, row: usize) -> Option<u32> {
        let key = self.key_slots[row];
        (key != NONE && self.row_slots[row] != LEFT_OUT).then_some(key)
    }
}

impl Join {
    /// Stores or retracts the rows of a batch, and returns them ready to be matched.
    pub(super) fn apply_batch(&mut self, input: usize, batch: Batch, partition_watermark: i64) -> Result<Pending> {
        let batch = batch.normalize_nested()?;
        let columns = batch.rows.columns();
        let SplitRows { keys, values, hashes } = self.plan.inputs[input].split(&batch, self.range)?;
        let bound_kind = self.plan.bounds.as_ref().map(|bounds| bounds.by);
        let ends = match &self.plan.bounds {
            Some(bounds) => bounds.ends(input, |column| &columns[column])?,
            None => None,
        };

        let mut row_slots = vec![NONE; batch.len()];
        if let (Some(BoundKind::Window), Some(ends)) = (bound_kind, &ends) {
            self.drop_rows_of_closed_windows(ends, &hashes, partition_watermark, &mut row_slots);
        }
        let mut matchable = self.matchable_rows(&keys, &row_slots);
        let mut null_keyed = Vec::new();
        if self.plan.matches_at_window_end && self.plan.emits_unmatched(input) {
            // These rows cannot match, but they too are emitted only when their window ends.
            let in_time = (0..batch.len() as u32).filter(|&row| row_slots[row as usize] != LEFT_OUT);
            let in_time: Vec<u32> = in_time.collect();
            null_keyed.extend(in_time.iter().filter(|row| matchable.binary_search(row).is_err()));
            matchable = in_time;
        }
        let key_slots = self.look_up_keys(&keys, &hashes, &matchable)?;
        let duplicates = self.find_duplicates((input, &batch), (&key_slots, &values), &mut row_slots);
        let netted = self.net((input, &batch), (&key_slots, &values), &mut row_slots)?;
        self.update_indexes(1 - input, &key_slots)?;

        let mut first_candidates = self.first_candidates(input, &key_slots, &row_slots);
        let rows = IncomingRows {
            input,
            batch: &batch,
            values: &values,
            hashes: &hashes,
            key_slots: &key_slots,
            partition_watermark,
            row_slots: &mut row_slots,
            first_candidates: &mut first_candidates,
        };
        match &ends {
            None => self.store_regular(rows)?,
            Some(times) if bound_kind == Some(BoundKind::Version) => self.store_temporal(rows, times)?,
            Some(ends) if self.plan.matches_at_window_end => self.store_until_window_end(rows, ends, &null_keyed)?,
            Some(ends) => self.store_time_bounded(rows, ends)?,
        }
        let mut count_changes = Vec::new();
        if input == 1 && self.plan.counts_by_key() {
            count_changes = self.combine_by_key(&batch, &key_slots, &mut first_candidates)?;
        }
        let pending = Pending::new(input, batch, key_slots, row_slots, first_candidates);
        Ok(pending.judged(ends, partition_watermark).with_netted(netted, duplicates, count_changes))
    }

    /// Stores the rows of an input that event time does not expire, and removes the rows that are retracted.
    fn store_regular(&mut self, rows: IncomingRows<'_>) -> Result<()> {
        let needs_one_row_per_key = self.plan.only_keys_of(rows.input);
        // With volatile columns, netting misses a row that its own batch retracts. Another row may then reuse its slot.
        let may_cancel = self.plan.retires_rows() && !self.plan.volatile[rows.input].is_empty();
        let has_hot_keys = rows.input == 0 && self.plan.counts_by_key();
        let mut rows_by_slot: HashMap<u32, usize> = HashMap::new();
        for row in 0..rows.batch.len() {
            let side = &mut self.sides[rows.input];
            if row.is_multiple_of(PREFETCHED_ROWS) {
                side.prefetch(rows.values, rows.key_slots, row..rows.batch.len().min(row + PREFETCHED_ROWS));
            }
            let Some(key) = rows.key_of(row) else { continue };
            if !adds(rows.batch, row) {
                let removed = side.retract(&self.keys, rows.values, (key, row), None)?;
                self.expiry_counts.unmatched_changes +=
                    u64::from(removed.is_none() && side.rows.lifetime_ms().is_some());
                if let Some(cancelled) = removed.filter(|_| may_cancel).and_then(|slot| rows_by_slot.remove(&slot)) {
                    rows.row_slots[cancelled] = NONE;
                }
                if rows.input == 1 && self.plan.has_witnesses() {
                    self.withdraw_witness(rows.values, (key, row), removed);
                } else if has_hot_keys && removed.is_some() {
                    self.deferred_counts.count_left_rows(&self.keys, key, -1)?;
                }
            } else if needs_one_row_per_key && side.first(key) != NONE {
                // The stored row already has all matches that this row would have, so only its TTL is refreshed.
                if self.clock.is_some() {
                    side.rows.mark(side.first(key));
                }
                rows.first_candidates[row] = NONE;
            } else {
                rows.row_slots[row] = side.add(rows.values, key, row)?;
                if may_cancel {
                    rows_by_slot.insert(rows.row_slots[row], row);
                }
                if has_hot_keys {
                    self.deferred_counts.count_left_rows(&self.keys, key, 1)?;
                }
            }
        }
        Ok(())
    }

    /// Stores the rows of an interval or window join until the watermarks in `ends`. A row whose end has passed is
    /// matched but not stored.
    fn store_time_bounded(&mut self, rows: IncomingRows<'_>, ends: &[i64]) -> Result<()> {
        for (row, &end) in ends.iter().enumerate() {
            let Some(key) = rows.key_of(row) else { continue };
            if end > self.expired_until.of(rows.hashes[row]) {
                let slot = self.sides[rows.input].add(rows.values, key, row)?;
                rows.row_slots[row] = slot;
                self.record_lateness(rows.input, slot, end, rows.partition_watermark);
                self.sides[rows.input].ends.add(end, slot);
            }
        }
        Ok(())
    }

    /// Stores the rows of a window join without matching them. `null_keyed` lists the rows that can never match.
    fn store_until_window_end(&mut self, rows: IncomingRows<'_>, ends: &[i64], null_keyed: &[u32]) -> Result<()> {
        rows.first_candidates.fill(NONE);
        let side = &mut self.sides[rows.input];
        for (row, &end) in ends.iter().enumerate() {
            let Some(key) = rows.key_of(row) else { continue };
            let slot = side.add(rows.values, key, row)?;
            rows.row_slots[row] = slot;
            match &mut side.deferred {
                Some(deferred) if null_keyed.binary_search(&(row as u32)).is_err() => deferred.add(end, slot),
                _ => side.ends.add(end, slot),
            }
        }
        Ok(())
    }

    /// Stores the left rows or the versions of a temporal join. They are matched when the watermark reaches `times`.
    fn store_temporal(&mut self, rows: IncomingRows<'_>, times: &[i64]) -> Result<()> {
        let input = rows.input;
        rows.first_candidates.fill(NONE);
        for (row, &time) in times.iter().enumerate() {
            let Some(key) = rows.key_of(row) else { continue };
            let joined_until = self.expired_until.of(rows.hashes[row]);
            let is_retraction = !adds(rows.batch, row);
            if is_retraction && self.plan.retracts_rows(input) {
                let waiting = self.sides[input].retract(&self.keys, rows.values, (key, row), Some(time))?;
                if waiting.is_none() && time <= joined_until {
                    // The row was already joined, so its result is retracted with the same version.
                    rows.row_slots[row] = NONE;
                    rows.first_candidates[row] = self.version_at(key, time);
                } else {
                    rows.row_slots[row] = LEFT_OUT;
                }
                continue;
            }
            if rows.batch.ops.as_ref().is_some_and(|ops| ops[row] == RowOp::UpdateBefore as u8) {
                // The next version determines when this one ends.
                continue;
            }
            let slot = self.sides[input].add(rows.values, key, row)?;
            rows.row_slots[row] = slot;
            self.index_version(input, slot);
            // A version can arrive after the watermark, for example from an idle partition. Earlier rows were joined
            // without it, so their retractions must not see it either.
            let was_missed = input == 1 && self.plan.retracting[0] && time <= joined_until;
            let watermark =
                if was_missed { rows.partition_watermark.max(joined_until) } else { rows.partition_watermark };
            self.record_lateness(input, slot, time, watermark);
            let side = &mut self.sides[input];
            // A late row waits until all rows up to its partition's watermark have arrived.
            side.ends.add(time.max(watermark), slot);
            if is_retraction && let Some(deleted) = &mut side.deleted {
                *deleted.get_mut(slot) = true;
            }
        }
        Ok(())
    }

    /// Marks the late rows of a window join as [`LEFT_OUT`], and counts them.
    fn drop_rows_of_closed_windows(&mut self, ends: &[i64], hashes: &[u64], watermark: i64, row_slots: &mut [u32]) {
        for ((&end, &hash), slot) in ends.iter().zip(hashes).zip(row_slots) {
            if end <= self.expired_until.of(hash).max(watermark) {
                *slot = LEFT_OUT;
                self.late_rows += 1;
            }
        }
    }

    /// Remembers the watermark at which a stored row arrived, if the row may be too late for some of its matches.
    #[inline]
    fn record_lateness(&mut self, input: usize, slot: u32, end: i64, watermark: i64) {
        if watermark > i64::MIN && self.plan.bounds.as_ref().is_some_and(|bounds| bounds.may_be_late(end, watermark)) {
            self.sides[input].passed.insert(slot, watermark);
        }
    }

    /// Returns the slot of the key of each `matchable` row, and inserts new keys. The other rows get [`NONE`].
    pub(super) fn look_up_keys(&mut self, keys: &[Values], hashes: &[u64], matchable: &[u32]) -> Result<Vec<u32>> {
        let mut found = Vec::new();
        self.keys.lookup_or_insert(hashes, keys, matchable, &mut found)?;
        self.sides.iter_mut().for_each(|side| side.reserve(self.keys.slots()));
        if matchable.len() == hashes.len() {
            return Ok(found);
        }
        let mut key_slots = vec![NONE; hashes.len()];
        matchable.iter().zip(found).for_each(|(&row, key)| key_slots[row as usize] = key);
        Ok(key_slots)
    }

    /// Returns the rows that are not left out and have no null in a key column whose nulls never match.
    pub(super) fn matchable_rows(&self, keys: &[Values], row_slots: &[u32]) -> Vec<u32> {
        let strict: Vec<&Values> = keys
            .iter()
            .zip(&self.plan.nulls_equal)
            .filter(|(key, equal)| !**equal && key.nulls.is_some())
            .map(|(key, _)| key)
            .collect();
        let rows = 0..row_slots.len() as u32;
        if strict.is_empty() && !row_slots.contains(&LEFT_OUT) {
            return rows.collect();
        }
        let can_match =
            |row: &u32| row_slots[*row as usize] != LEFT_OUT && !strict.iter().any(|key| key.is_null(*row as usize));
        rows.filter(can_match).collect()
    }

    /// Returns, for each row, the first stored row of the other input that has the same key.
    fn first_candidates(&self, input: usize, key_slots: &[u32], row_slots: &[u32]) -> Vec<u32> {
        let other = &self.sides[1 - input];
        let first = |(&key, &slot): (&u32, &u32)| if key == NONE || slot == LEFT_OUT { NONE } else { other.first(key) };
        key_slots.iter().zip(row_slots).map(first).collect()
    }
}
