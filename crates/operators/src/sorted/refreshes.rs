//! Finds the stored rows to which [refreshes](crate::element::RowOp::Refresh) refer.

use hashbrown::HashSet;
use weir_state::rows::PackedRow;
use weir_types::Result;

use super::cursor::{Cursor, Cut, Side, Ties};
use super::identity::has_value;
use super::{FRESH, Identity, Input, RowPlan, Sorted};

/// Stored rows that have been refreshed.
pub(crate) struct RefreshedRows {
    pub(crate) slots: HashSet<u32>,
    /// The keys of these rows, each once.
    pub(crate) keys: Vec<u32>,
}

impl RowPlan {
    /// Returns whether a row of the batch refers to a stored row that has the same key.
    pub(crate) fn is_refreshed_by(&self, stored: PackedRow<'_>, input: &Input, row: usize) -> bool {
        let mut values = input.values.iter().enumerate();
        values.all(|(value, values)| self.is_volatile(value) || has_value(stored, values, value, row))
    }

    fn is_volatile(&self, value: usize) -> bool {
        self.volatile.contains(&self.values[value])
    }
}

impl Sorted {
    /// Restarts the TTL of the stored rows that equal a row of the batch. Without `identity`, they are found by their order.
    pub(crate) fn refresh(&mut self, input: &Input, mut identity: Option<&mut Identity>) -> Result<RefreshedRows> {
        let find_key = |row| Some((self.keys.find(input.hashes[row], &input.keys, row)?, row));
        let known_rows: Vec<(u32, usize)> = (0..input.rows).filter_map(find_key).collect();
        if let Some(identity) = &mut identity {
            self.load_identified(input, identity, known_rows.iter().copied())?;
        }
        let mut slots = HashSet::new();
        let mut keys = Vec::new();
        for (key, row) in known_rows {
            let known = slots.len();
            match &mut identity {
                // An earlier row of the batch that has found the first of these has found all of them.
                Some(identity) => {
                    _ = identity.matching(&self.rows, &input.values, key, row).all(|slot| slots.insert(slot))
                }
                None => slots.extend(self.closest_rows(input, key, row)?),
            }
            keys.extend((slots.len() > known).then_some(key));
        }
        keys.sort_unstable();
        keys.dedup();
        if self.clock.is_some() {
            slots.iter().for_each(|slot| self.rows.mark(*slot));
            self.renew(&keys);
        }
        Ok(RefreshedRows { slots, keys })
    }

    /// Returns the rows that are equal in all columns, or else those that differ only in volatile ones.
    fn closest_rows(&mut self, input: &Input, key: u32, row: usize) -> Result<Vec<u32>> {
        let mut rows = self.equal_rows(input, key, row)?;
        let is_identical = |slot: &u32| {
            input.values.iter().enumerate().all(|(value, values)| has_value(self.rows.get(*slot), values, value, row))
        };
        if rows.len() > 1 && rows.iter().any(is_identical) {
            rows.retain(is_identical);
        }
        Ok(rows)
    }

    fn equal_rows(&mut self, input: &Input, key: u32, row: usize) -> Result<Vec<u32>> {
        let entry = input.entry(row, FRESH | row as u32);
        let [start, end] = if self.plan.order.values().any(|value| self.plan.is_volatile(value)) {
            [Cut::Start, Cut::End]
        } else {
            [Side::Before, Side::After].map(|side| Cut::At { entry, side, ties: Ties::Together })
        };
        let mut ties = Vec::new();
        Cursor::new(self, None, input, key).read_between(start, end, &mut ties)?;
        let is_equal = |slot: &u32| self.plan.is_refreshed_by(self.rows.get(*slot), input, row);
        Ok(ties.iter().map(|tie| tie.row).filter(is_equal).collect())
    }
}
