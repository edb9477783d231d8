//! Passes on the [refreshes](RowOp::Refresh) of the rows that are in the result.

use super::Rank;
use crate::element::RowOp;
use crate::sorted::{Changing, Input, RefreshedRows};

impl Rank {
    /// Refreshes the stored rows, and queues the output.
    pub(super) fn refresh(&mut self, input: &Input) {
        let identity = self.changing.as_mut().and_then(Changing::identity_mut);
        let RefreshedRows { slots, keys } = self.sorted.refresh(input, identity);
        keys.iter().for_each(|key| self.renew_result(input, *key));
        if !self.has_expiring_consumer {
            return;
        }
        if self.emits_all {
            return slots.into_iter().for_each(|slot| self.emitted.push_stored_row(RowOp::Refresh, slot));
        }
        let mut result = Vec::new();
        for key in keys {
            self.ranks_in_memory(key).list(&self.sorted, input, key, &mut result);
            for ranked in result.drain(..).filter(|ranked| slots.contains(&{ ranked.entry.row })) {
                self.emitted.push(RowOp::Refresh, &ranked);
            }
        }
    }
}
