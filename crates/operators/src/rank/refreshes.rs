//! Passes on the [refreshes](RowOp::Refresh) of the rows that are in the result.

use weir_types::Result;

use super::Rank;
use super::ranks::Ranked;
use crate::element::RowOp;
use crate::sorted::cursor::{Cursor, Cut, Ties};
use crate::sorted::list::Entry;
use crate::sorted::{Changing, Input, RefreshedRows};

impl Rank {
    /// Refreshes the stored rows, and queues the output.
    pub(super) fn refresh(&mut self, input: &Input) -> Result<()> {
        let identity = self.changing.as_mut().and_then(Changing::identity_mut);
        let RefreshedRows { slots, keys } = self.sorted.refresh(input, identity)?;
        keys.into_iter().try_for_each(|key| self.renew_result(input, key))?;
        if !self.has_expiring_consumer {
            return Ok(());
        }
        if self.emits_all {
            slots.into_iter().for_each(|slot| self.emitted.push_stored_row(RowOp::Refresh, slot));
            return Ok(());
        }
        let mut refreshed: Vec<(u32, Entry)> =
            slots.into_iter().map(|slot| (self.sorted.rows.owner(slot), self.sorted.entry(slot))).collect();
        refreshed.sort_unstable_by(|one, other| {
            one.0.cmp(&other.0).then_with(|| self.sorted.compare_rows(input, one.1, other.1, Ties::Apart))
        });
        for of_key in refreshed.chunk_by(|one, next| one.0 == next.0) {
            let identity = self.changing.as_mut().and_then(Changing::identity_mut);
            let mut rows = Cursor::new(&mut self.sorted, identity, input, of_key[0].0);
            let bounds = self.ranks.bounds(&mut rows)?;
            let entries = of_key.iter().map(|(_, entry)| *entry).filter(|entry| bounds.contains(&rows, *entry));
            let mut result: Vec<Ranked> = entries.map(Ranked::without_rank).collect();
            self.ranks.assign(&mut rows, &mut result, Cut::End, |_, _| 0)?;
            result.iter().for_each(|row| self.emitted.push(RowOp::Refresh, row));
        }
        Ok(())
    }
}
