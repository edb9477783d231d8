//! State TTL for the updating aggregate. A group that has not been written within the TTL is removed with all of its
//! state.

use weir_state::values::Values;
use weir_types::Result;

use super::GroupAggregate;
use crate::clock::Clock;
use crate::operator::Progress;
use crate::operators::aggregate::distinct::Distinct;
use crate::operators::ttl::{FORGOTTEN_MAX, StateTtl};

/// When the groups of an aggregate were written.
#[derive(Debug)]
pub(super) struct Aging {
    pub(super) expiry: weir_state::expiry::Expiry,
    clock: Clock,
}

impl GroupAggregate {
    /// The same aggregate, whose groups have a time to live.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a time of nothing.
    pub fn with_ttl(mut self, ttl: &StateTtl) -> Result<Self> {
        let clock = ttl.clock.clone();
        self.aging = ttl.expiry()?.map(|expiry| Aging { expiry, clock });
        if self.aging.is_some() && !self.plan.retracting {
            // Distinct values go with their group.
            self.table.distincts = self.plan.sets.iter().map(|set| Distinct::new(set, true)).collect::<Result<_>>()?;
        }
        Ok(self)
    }

    /// Forgets some of the groups whose time is over, but for those of which `waits` is true: it is given their keys, and the hash
    /// and the row of each.
    pub(crate) fn forget_old_unless(&mut self, waits: impl Fn(u64, &[Values], usize) -> bool) -> Result<Progress> {
        let Some(Aging { expiry, clock }) = &mut self.aging else { return Ok(Progress::Done) };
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
        self.drop_groups(&gone)?;
        Ok(Progress::More)
    }

    /// Forgets groups with all that is kept of them.
    pub(super) fn drop_groups(&mut self, gone: &[u32]) -> Result<()> {
        for &slot in gone {
            if let Some(rows) = &mut self.rows {
                *rows.get_mut(slot) = 0;
            }
            self.table.remove(slot)?;
            self.counted.iter_mut().try_for_each(|counted| counted.drop_group(slot))?;
        }
        Ok(())
    }

    /// The groups that a batch has touched were written now.
    pub(super) fn note_written(&mut self) {
        if let Some(Aging { expiry, clock }) = &mut self.aging {
            expiry.touch(&self.touched.slots, clock.now_ms());
        }
    }

    /// The groups of the rows that were taken in last were written now.
    pub(super) fn note_run(&mut self) {
        if let Some(Aging { expiry, clock }) = &mut self.aging {
            expiry.touch(&self.scratch.slots, clock.now_ms());
        }
    }

    /// Groups of a snapshot were written when it says, or else count as written now.
    pub(super) fn note_restored(&mut self, slots: &[u32], written_ms: Option<&[i64]>) {
        let Some(Aging { expiry, clock }) = &mut self.aging else { return };
        let now_ms = clock.now_ms();
        for (row, &slot) in slots.iter().enumerate() {
            expiry.touch(&[slot], written_ms.map_or(now_ms, |written| written[row]));
        }
    }
}
