//! Restarts the TTL of the rows to which [refreshes](crate::element::RowOp::Refresh) refer, and passes their results on as refreshes.

use hashbrown::HashSet;
use weir_state::key_hash::hash_values;
use weir_state::values::Values;
use weir_types::Result;
use weir_types::graph::JoinKind;

use super::Join;
use super::pending::{LEFT_OUT, Pending};
use super::side::NONE;
use crate::element::Batch;
use crate::operators::portion::take_rows;

impl Join {
    /// Refreshes the stored rows, and returns the batch ready to be matched.
    pub(super) fn apply_refreshes(&mut self, input: usize, batch: Batch) -> Result<Pending> {
        let batch = batch.normalize_nested()?;
        let columns = batch.rows.columns();
        let side_plan = &self.plan.inputs[input];
        let keys = side_plan.keys.iter().map(|&key| Values::for_key(&columns[key])).collect::<Result<Vec<_>>>()?;
        let values = side_plan.values.iter().map(|&value| Values::new(&columns[value])).collect::<Result<Vec<_>>>()?;
        let mut hashes = Vec::new();
        hash_values(&keys, batch.len(), &mut hashes);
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
            if is_emitted_alone {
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

    /// Returns refreshes for the rows that a batch has written again, and whose results [netting](super::netting) has
    /// suppressed.
    pub(super) fn unchanged_rows(&self, pending: &Pending) -> Result<Option<Batch>> {
        if !self.has_expiring_consumer || pending.batch.ops.is_none() || pending.is_refresh {
            return Ok(None);
        }
        let is_netted = |row: usize| pending.kept[row] == LEFT_OUT || pending.netted.twin(row).is_some();
        let rows = (0..pending.batch.len()).filter(|row| pending.adds(*row) && is_netted(*row));
        let rows: Vec<u32> = rows.map(|row| row as u32).collect();
        if rows.is_empty() {
            return Ok(None);
        }
        Ok(Some(Batch::refreshes(take_rows(&pending.batch, rows)?.rows)))
    }
}
