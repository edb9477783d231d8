//! Keeps a TTL from shifting the ranks of a Top-N.
//!
//! Rows expire without any output. If a row of the result expired before the rows after it, these would move up unnoticed, and
//! later changes would overwrite or retract the wrong rows. Each write to a key therefore restarts the TTL of all rows up to the
//! limit, which then expire together and last.

use weir_types::graph::{RankSpec, RowChanges};

use super::Rank;
use crate::sorted::{FRESH, Input};

/// Returns whether the removal of one row can change what the operator should have emitted for another.
pub(super) fn has_dependent_ranks(spec: &RankSpec) -> bool {
    let has_ranks = spec.from > 1 || (spec.rank_column && !spec.is_single());
    let has_successors = spec.input != RowChanges::Inserts && spec.to.is_some() && !spec.order.is_empty();
    !spec.is_final() && (has_ranks || has_successors)
}

impl Rank {
    /// Returns the time before which rows must be renewed if they expire then.
    pub(super) fn renewal_ms(&self) -> Option<i64> {
        self.sorted.rows.new_rows_expire_at_ms().filter(|_| self.renews_results)
    }

    /// Returns whether a write to a key of an append-only input would renew its rows, including those on disk.
    pub(super) fn is_renewal_due(&self, key: u32) -> bool {
        let first = self.sorted.lists[key as usize].iter().next();
        self.renewal_ms().is_some_and(|renewal_ms| first.is_none_or(|first| self.expires_ms(first) < renewal_ms))
    }

    pub(super) fn renew_result(&mut self, input: &Input, key: u32) {
        let Some(renewal_ms) = self.renewal_ms() else { return };
        let within = self.ranks_in_memory(key).within(&self.sorted, input, key);
        for entry in self.sorted.lists[key as usize].iter().take(within) {
            if entry.row < FRESH && self.sorted.rows.expires_at_ms(entry.row) < Some(renewal_ms) {
                self.sorted.rows.mark(entry.row);
            }
        }
    }
}
