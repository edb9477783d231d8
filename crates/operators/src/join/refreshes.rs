//! Restarts the TTL of the rows to which [refreshes](crate::element::RowOp::Refresh) refer, and passes their results on as refreshes.

use hashbrown::HashSet;
use weir_state::values::Values;
use weir_types::Result;
use weir_types::graph::JoinKind;

use super::Join;
use super::pending::{LEFT_OUT, Pending, adds};
use super::side::NONE;
use crate::element::Batch;
use crate::operator::RefreshRole;
use crate::portion::take_rows;
use crate::sorted::SplitRows;

impl Join {
    pub(super) fn prepare_refreshes(&mut self, role: &RefreshRole) {
        self.has_expiring_consumer = role.has_expiring_consumer;
        self.outlives_consumer = role.outlives_consumer;
        for (input, side) in self.sides.iter_mut().enumerate() {
            // A consumer such as `SELECT DISTINCT` keeps a row until all of its copies are retracted, and the join cannot retract
            // expired ones. Other consumers need every copy, so a repeated row would make their state grow for ever.
            let has_retractable_results = self.plan.emits_unmatched(input) || self.plan.retracting[1 - input];
            let stores_copies = !self.plan.only_keys_of(input);
            self.refreshes_duplicates[input] = role.consumers_ignore_duplicates
                && has_retractable_results
                && stores_copies
                && side.rows.lifetime_ms().is_some();
            if role.follows_distinct[input] && stores_copies {
                side.index_rows(&self.plan.inputs[input], &role.volatile[input]);
            } else if self.refreshes_duplicates[input] {
                side.index_rows(&self.plan.inputs[input], &[]);
            }
        }
    }

    /// Returns the inserts of a batch that refresh an equal stored row. In an insert-only input they do nothing else, and are
    /// marked as [`LEFT_OUT`].
    pub(super) fn find_duplicates(
        &mut self,
        (input, batch): (usize, &Batch),
        (keys, values): (&[u32], &[Values]),
        row_slots: &mut [u32],
    ) -> Vec<u32> {
        if !self.refreshes_duplicates[input] {
            return Vec::new();
        }
        let side = &mut self.sides[input];
        let is_duplicate =
            |row: &usize| adds(batch, *row) && keys[*row] != NONE && side.find(values, keys[*row], *row).is_some();
        let rows: Vec<u32> = (0..batch.len()).filter(is_duplicate).map(|row| row as u32).collect();
        if !self.plan.retracting[input] {
            rows.iter().for_each(|row| row_slots[*row as usize] = LEFT_OUT);
        }
        rows
    }

    /// Refreshes the stored rows, and returns the batch ready to be matched.
    pub(super) fn apply_refreshes(&mut self, input: usize, batch: Batch) -> Result<Pending> {
        let batch = batch.normalize_nested()?;
        let SplitRows { keys, values, hashes } = self.plan.inputs[input].split(&batch, self.range)?;
        let mut key_slots = vec![NONE; batch.len()];
        let row_slots = vec![NONE; batch.len()];
        let mut first_candidates = vec![NONE; batch.len()];
        let mut matchable = self.matchable_rows(&keys, &row_slots).into_iter().peekable();
        let mut refreshed = HashSet::new();
        for row in 0..batch.len() {
            // A row with a NULL key is not stored, and neither is a matched row that the join has forgotten.
            let mut is_matched = false;
            if matchable.next_if_eq(&(row as u32)).is_some() {
                let Some(key) = self.keys.find(hashes[row], &keys, row) else { continue };
                key_slots[row] = key;
                let side = &mut self.sides[input];
                let slot = side.refresh(&values, key, row, self.plan.only_keys_of(input), &mut refreshed);
                is_matched = match slot {
                    Some(slot) => side.partners.as_ref().is_none_or(|partners| *partners.get(slot) > 0),
                    None if input == 0 && self.plan.forgets_matched() => true,
                    None => continue,
                };
            }
            if !self.has_expiring_consumer {
                continue;
            }
            let is_emitted_alone = if is_matched {
                self.plan.kind == JoinKind::Semi && input == 0
            } else {
                self.plan.emits_unmatched(input)
            };
            if is_emitted_alone && !self.awaits_parts() {
                self.emitted.push_refresh(row as u32, NONE);
            } else if is_matched && !self.plan.kind.is_filter() {
                first_candidates[row] = self.sides[1 - input].first(key_slots[row]);
            }
        }
        if self.has_expiring_consumer {
            self.update_indexes(1 - input, &key_slots)?;
        }
        Ok(Pending::new(input, batch, key_slots, row_slots, first_candidates))
    }

    /// Returns refreshes for the duplicates in a batch, and for the rows whose results [netting](super::netting) has
    /// suppressed.
    pub(super) fn unchanged_rows(&self, pending: &Pending) -> Result<Option<Batch>> {
        let mut rows = pending.duplicates.clone();
        if self.has_expiring_consumer && self.plan.retracting[pending.input] && !pending.is_refresh {
            let is_netted = |row: usize| pending.kept[row] == LEFT_OUT || pending.netted.twin(row).is_some();
            let netted = (0..pending.batch.len()).filter(|row| pending.adds(*row) && is_netted(*row));
            rows.extend(netted.map(|row| row as u32));
        }
        if rows.is_empty() {
            return Ok(None);
        }
        Ok(Some(Batch::refreshes(take_rows(&pending.batch, rows)?.rows)))
    }
}
