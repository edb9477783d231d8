//! Tracks and emits unmatched rows for outer, semi and anti joins.

use weir_types::graph::JoinKind;

use super::Join;
use super::pending::{Candidates, LEFT_OUT, Pending};
use super::side::NONE;

impl Join {
    /// Processes matching pairs in order, updating match counts and queuing the output, including unmatched rows.
    pub(super) fn track_matches(&mut self, pending: &mut Pending, pairs: &Candidates) {
        for (index, (&row, &slot)) in pairs.rows.iter().zip(&pairs.slots).enumerate() {
            self.finish_rows_before(pending, row as usize);
            self.emitted.origin = row;
            pending.partners = pending.partners.saturating_add(1);
            // Retract the null-padded row before emitting the pair that replaces it.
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
            let mut orphans: Vec<(u32, u32)> = pending.netted.orphans.drain().collect();
            orphans.sort_unstable();
            for (slot, row) in orphans {
                self.emitted.origin = row;
                self.emitted.push(self.plan.kind != JoinKind::Semi, NONE, slot);
            }
        }
    }

    /// Handles a match between input row `row` and the stored row in `slot`.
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
        let is_flag = plan.needs_one_match() || plan.matches_by_presence();
        // Whether the stored row gains its first match or loses its last one.
        let alone = if is_flag { (before > 0) != adds } else { before == u32::from(!adds) };
        if is_flag && !alone {
            return;
        }
        // The exact count is needed only if matches can be retracted. Updating the count also restarts the row's TTL.
        if alone || plan.retracting[pending.input] || clock.is_some() {
            *partners.get_mut(slot) = match (is_flag, adds) {
                (true, _) => u32::from(adds),
                (false, true) => before.saturating_add(1),
                (false, false) => before.saturating_sub(1),
            };
            side.rows.mark(slot);
            side.retire(slot);
        }
        // A time-bounded join emits unmatched rows when they expire.
        let bounded = plan.bounds.is_some();
        if alone && !bounded && !plan.kind.is_filter() && plan.hidden[pending.input] {
            // The null-padded row equals the joined row, so the output does not change.
            return;
        }
        let netted = &mut pending.netted;
        let is_orphan = match adds {
            true => alone && !netted.orphans.is_empty() && netted.orphans.remove(&slot).is_some(),
            false => alone && netted.is_followed(row as usize) && netted.orphans.insert(slot, row).is_none(),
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

    /// Finishes the input rows before `row`, whose matches have all been found: stores their match counts and queues
    /// the output that depends on them.
    fn finish_rows_before(&mut self, pending: &mut Pending, row: usize) {
        let Self { plan, sides, emitted, gone, .. } = self;
        let side = &mut sides[pending.input];
        if side.partners.is_none() {
            pending.unsettled = row;
            return;
        }
        while pending.unsettled < row {
            let settled = pending.unsettled;
            let mut partners = std::mem::take(&mut pending.partners);
            if plan.needs_one_match() {
                partners = u32::from(partners > 0 || pending.probes.has_match(settled));
            }
            pending.unsettled += 1;
            let kept = pending.kept[settled];
            if kept == LEFT_OUT {
                continue;
            }
            if let Some(counts) = side.partners.as_mut().filter(|_| kept != NONE) {
                *counts.get_mut(kept) = partners;
                if partners > 0 {
                    side.retire(kept);
                    gone.extend(plan.forgets_matched().then_some(kept));
                }
            }
            let emits = match plan.kind {
                JoinKind::Semi => partners > 0,
                // A stored row of a time-bounded join can still find a match until it expires.
                _ => partners == 0 && (plan.bounds.is_none() || kept == NONE),
            };
            let adds = pending.adds(settled);
            emitted.origin = settled as u32;
            match (emits, pending.netted.take_owed(settled), pending.netted.twin(settled).filter(|_| !adds)) {
                (true, None, None) => emitted.push(adds, settled as u32, NONE),
                (true, None, Some(new)) => pending.netted.owe(new),
                (false, Some(old), _) => emitted.push(false, old, NONE),
                (true, Some(_), _) | (false, None, _) => {}
            }
        }
    }
}
