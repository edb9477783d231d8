//! State TTL for the updating aggregate. A group that has not been written within the TTL is removed with all of its
//! state.

use weir_state::values::Values;
use weir_types::Result;
use weir_types::load::ExpiryCounts;

use super::{Emitted, GroupAggregate};
use crate::aggregate::table::Input;
use crate::clock::Clock;
use crate::element::{Batch, RowOp};
use crate::operator::{Collector, Keyed, Progress};
use crate::ttl::{FORGOTTEN_MAX, StateTtl};

/// The last write times of an aggregate's groups.
#[derive(Debug)]
pub(super) struct Aging {
    pub(super) expiry: weir_state::expiry::Expiry,
    pub(super) clock: Clock,
    /// Whether a restore has delivered only a part of some groups, which must not expire before the rest arrives.
    pub(super) is_paused: bool,
    pub(super) counts: ExpiryCounts,
}

impl GroupAggregate {
    /// Enables state TTL for the groups.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the TTL is zero.
    pub fn with_ttl(mut self, ttl: &StateTtl) -> Result<Self> {
        let clock = ttl.clock.clone();
        self.aging =
            ttl.expiry()?.map(|expiry| Aging { expiry, clock, is_paused: false, counts: ExpiryCounts::default() });
        if self.aging.is_some() {
            self.prepare_removals()?;
        }
        Ok(self)
    }

    /// Makes the operator emit every group whose TTL a batch has restarted, so that the state which later operators derive
    /// from a group does not expire before the group. As in Flink, unchanged results are updates. The output of
    /// `SELECT DISTINCT` has no updates, so it uses refreshes.
    pub(super) fn keep_consumers_alive(&mut self) {
        self.has_expiring_consumer = true;
        self.always_changes |= self.aging.is_some() && !self.plan.calls.is_empty();
    }

    /// Restarts the TTL of the groups of refreshes, and passes their results on as refreshes.
    pub(super) fn refresh(&mut self, batch: &Batch, out: &mut dyn Collector) -> Result<()> {
        let input = Input::new(&self.plan, batch.rows.columns(), batch.len())?;
        let find = |row: usize| Some((row as u32, self.table.keys.find(input.hashes[row], &input.keys, row)?));
        let (rows, slots): (Vec<u32>, Vec<u32>) = (0..batch.len()).filter_map(find).unzip();
        self.touched.begin(self.table.keys.slots());
        self.touched.add_rows(&rows, &slots, |_| true);
        if self.aging.is_some() {
            self.table.keys.mark(&self.touched.slots);
            self.note_written();
        }
        if !self.has_expiring_consumer || rows.is_empty() {
            return Ok(());
        }
        self.renew_touched_lists()?;
        let touched = self.touched.slots.len();
        let refreshes =
            Emitted { touched, ops: vec![RowOp::Refresh as u8; touched], groups: (0..touched as u32).collect() };
        self.emit_rows(refreshes, Some(&input), None, &self.results()?, out)
    }

    /// Removes a bounded number of expired groups. A group for which `waits` returns true is kept, and its TTL
    /// restarts. `waits` receives the group's key hash, the key columns, and the group's row in those columns.
    pub(crate) fn expire_state_unless(&mut self, waits: impl Fn(u64, &[Values], usize) -> bool) -> Result<Progress> {
        let Some(Aging { expiry, counts, clock, is_paused: false }) = &mut self.aging else {
            return Ok(Progress::Done);
        };
        let now_ms = clock.now_ms();
        let Some(mut gone) = expiry.take_some(now_ms, FORGOTTEN_MAX) else { return Ok(Progress::Done) };
        let keys: Vec<Values> = (0..self.plan.keys.len()).map(|column| self.table.keys.gather(column, &gone)).collect();
        let mut row = 0;
        gone.retain(|slot| {
            row += 1;
            let stays = waits(self.table.keys.hash(*slot), &keys, row - 1);
            if stays {
                expiry.touch(&[*slot], now_ms);
            }
            !stays
        });
        counts.expired_rows += gone.len() as u64;
        self.drop_groups(&gone)?;
        Ok(Progress::More)
    }

    /// Removes groups with all of their state.
    pub(super) fn drop_groups(&mut self, gone: &[u32]) -> Result<()> {
        self.vacant.iter_mut().for_each(|vacant| vacant.insert_all(gone, self.table.keys.slots()));
        for &slot in gone {
            if let Some(rows) = &mut self.rows {
                *rows.get_mut(slot) = 0;
            }
            self.drop_views(slot)?;
            self.drop_values(slot)?;
            self.table.remove(slot)?;
        }
        Ok(())
    }

    /// Restarts the TTL of the groups that the batch touched.
    pub(super) fn note_written(&mut self) {
        if let Some(Aging { expiry, clock, .. }) = &mut self.aging {
            expiry.touch(&self.touched.slots, clock.now_ms());
        }
    }

    /// Restarts the TTL of the groups of the most recently accumulated rows.
    pub(super) fn note_run(&mut self) {
        if let Some(Aging { expiry, clock, .. }) = &mut self.aging {
            expiry.touch(&self.scratch.slots, clock.now_ms());
        }
    }

    /// Sets the write times of restored groups from the snapshot, or to the current time if the snapshot has none.
    pub(super) fn note_restored(&mut self, slots: &[u32], written_ms: Option<&[i64]>) {
        self.vacant.iter_mut().for_each(|vacant| vacant.remove_all(slots));
        let Some(Aging { expiry, clock, .. }) = &mut self.aging else { return };
        let now_ms = clock.now_ms();
        for (row, &slot) in slots.iter().enumerate() {
            expiry.touch(&[slot], written_ms.map_or(now_ms, |written| written[row]));
        }
    }
}
