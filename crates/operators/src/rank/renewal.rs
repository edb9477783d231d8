//! Keeps a TTL from shifting the ranks of a Top-N.
//!
//! Rows expire without any output. If a row of the result expired before the rows after it, these would move up unnoticed, and
//! later changes would overwrite or retract the wrong rows. Each write to a key therefore restarts the TTL of all rows up to the
//! limit, which then expire together and last.

use weir_types::Result;
use weir_types::graph::{RankSpec, RowChanges};

use super::Rank;
use crate::sorted::cursor::Cursor;
use crate::sorted::{Changing, Input};

/// Returns whether the removal of one row can change what the operator should have emitted for another.
pub(super) fn has_dependent_ranks(spec: &RankSpec) -> bool {
    let has_ranks = spec.from > 1 || (spec.rank_column && !spec.is_single());
    let has_successors = spec.input != RowChanges::Inserts && spec.to.is_some() && !spec.order.is_empty();
    !spec.is_final() && (has_ranks || has_successors)
}

impl Rank {
    pub(super) fn renew_result(&mut self, input: &Input, key: u32) -> Result<()> {
        let Some(renewal_ms) = self.sorted.rows.new_rows_expire_at_ms().filter(|_| self.renews_results) else {
            return Ok(());
        };
        let identity = self.changing.as_mut().and_then(Changing::identity_mut);
        let mut rows = Cursor::new(&mut self.sorted, identity, input, key);
        let end = self.ranks.end_of(&mut rows, self.ranks.to)?;
        rows.renew(end, renewal_ms)
    }
}
