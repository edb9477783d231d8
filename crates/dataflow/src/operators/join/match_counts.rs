//! Tracks and emits unmatched rows for outer, semi and anti joins.

use weir_types::graph::JoinKind;

use super::Join;
use super::pending::{Candidates, LEFT_OUT, Pending};
use super::side::NONE;

impl Join {
    /// Goes through rows and their partners in order, where it matters which rows have none.
    pub(super) fn track_matches(&mut self, pending: &mut Pending, pairs: &Candidates) {
        for (index, (&row, &slot)) in pairs.rows.iter().zip(&pairs.slots).enumerate() {
            self.finish_rows_before(pending, row as usize);
            pending.partners = pending.partners.saturating_add(1);
            // The row with nulls goes before a pair takes its place.
            if self.plan.kind.pads(pending.input)
                && let Some(twin) = pending.netted.take_owed(row as usize)
            {
                self.emitted.push(false, twin, NONE);
            }
            if !pairs.stays(index) {
                self.match_row(pending, row, slot);
            }
        }
        self.finish_rows_before(pending, pending.open_row);
        if pending.is_done() {
            let mut orphans: Vec<u32> = pending.netted.orphans.drain().collect();
            orphans.sort_unstable();
            orphans.into_iter().for_each(|slot| self.emitted.push(self.plan.kind != JoinKind::Semi, NONE, slot));
        }
    }

    /// A row of the batch matches one that is kept.
    fn match_row(&mut self, pending: &mut Pending, row: u32, slot: u32) {
        let Self { plan, sides, emitted, gone, clock, .. } = self;
        let side = &mut sides[1 - pending.input];
        let adds = pending.adds(row as usize);
        let Some(partners) = &mut side.partners else {
            if !plan.kind.is_filter() {
                emitted.push(adds, row, slot);
            }
            return;
        };
        let before = *partners.get(slot);
        // The row had no partner until now, or has none from now on.
        let alone = before == u32::from(!adds);
        // How many there are matters only if some may go. To count another one renews the row's time to live.
        if alone || plan.retracting[pending.input] || clock.is_some() {
            *partners.get_mut(slot) = if adds { before.saturating_add(1) } else { before.saturating_sub(1) };
            side.rows.mark(slot);
        }
        // Where event time bounds the join, rows without partners are emitted when they go.
        let bounded = plan.bounds.is_some();
        if alone && !bounded && !plan.kind.is_filter() && plan.hidden[pending.input] {
            // With nulls the row is what it is with one partner.
            return;
        }
        let netted = &mut pending.netted;
        let is_orphan = match adds {
            true => alone && !netted.orphans.is_empty() && netted.orphans.remove(&slot),
            false => alone && netted.is_followed(row as usize) && netted.orphans.insert(slot),
        };
        let alone = alone && !is_orphan;
        if plan.kind.is_filter() {
            let passes = (plan.kind == JoinKind::Semi) == adds;
            if alone && (passes || !bounded) {
                emitted.push(passes, NONE, slot);
            }
            if alone && plan.forgets_matched() {
                gone.push(slot);
            }
            return;
        }
        if alone && adds && !bounded {
            emitted.push(false, NONE, slot);
        }
        emitted.push(adds, row, slot);
        if alone && !adds {
            emitted.push(true, NONE, slot);
        }
    }

    /// All partners of the rows before this one are found.
    fn finish_rows_before(&mut self, pending: &mut Pending, row: usize) {
        let Self { plan, sides, emitted, gone, .. } = self;
        let Some(counts) = &mut sides[pending.input].partners else {
            pending.unsettled = row;
            return;
        };
        while pending.unsettled < row {
            let settled = pending.unsettled;
            let partners = std::mem::take(&mut pending.partners);
            pending.unsettled += 1;
            let kept = pending.kept[settled];
            if kept == LEFT_OUT {
                continue;
            }
            if kept != NONE {
                *counts.get_mut(kept) = partners;
                if partners > 0 && plan.forgets_matched() {
                    gone.push(kept);
                }
            }
            let emits = match plan.kind {
                JoinKind::Semi => partners > 0,
                // It may still find partners, if it is kept until event time says that none will come.
                _ => partners == 0 && (plan.bounds.is_none() || kept == NONE),
            };
            let adds = pending.adds(settled);
            match (emits, pending.netted.take_owed(settled), pending.netted.twin(settled).filter(|_| !adds)) {
                (true, None, None) => emitted.push(adds, settled as u32, NONE),
                (true, None, Some(new)) => pending.netted.owe(new),
                (false, Some(old), _) => emitted.push(false, old, NONE),
                (true, Some(_), _) | (false, None, _) => {}
            }
        }
    }
}
