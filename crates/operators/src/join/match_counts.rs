//! Tracks and emits unmatched rows for outer, semi and anti joins.

use weir_types::graph::JoinKind;

use super::Join;
use super::pending::{Candidates, LEFT_OUT, Pending};
use super::side::NONE;
use super::witnesses::{Node, UNCOUNTED};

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
            } else if pending.input == 1 && pending.adds(row as usize) && self.plan.has_witnesses() {
                self.match_uncounted_row(pending, row, slot);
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
        let adds = pending.adds(row as usize);
        let Some(partners) = &self.sides[1 - pending.input].partners else {
            if !self.plan.kind.is_filter() {
                self.emitted.push(adds, row, slot);
            }
            return;
        };
        let before = *partners.get(slot);
        if before == UNCOUNTED {
            return self.match_uncounted_row(pending, row, slot);
        }
        let after = match self.plan.has_one_row_per_key(pending.input) {
            // The stored row has arrived after the retracted one had expired, so they were never joined.
            true if !adds && before == 0 => return,
            true => u32::from(adds),
            false => pending.count_change(row as usize).applied_to(before),
        };
        let own_slot = pending.kept[row as usize];
        let is_witness = own_slot != NONE && self.wants_witness(slot, after);
        let Self { plan, sides, emitted, gone, .. } = self;
        let side = &mut sides[1 - pending.input];
        // Whether the stored row gains its first match or loses its last one.
        let alone = (before == 0) != (after == 0);
        // The exact count is needed only if matches can be retracted. Updating the count also restarts the row's TTL.
        if alone || plan.retracting[pending.input] || plan.has_ttl {
            if is_witness {
                side.set_witness(slot, Node::Right(own_slot));
            } else {
                side.set_matches(slot, after);
            }
            side.rows.mark(slot);
        }
        // A row that stands for all changes of its key need not have their direction.
        let adds = if alone { after > 0 } else { adds };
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
            // An update of the left row may have left its old result, because the right row had expired by then.
            let may_have_result =
                before == 0 && !adds && plan.kind == JoinKind::Semi && plan.rules.inputs[0].forwards_deletes;
            if (alone && (passes || !bounded)) || may_have_result {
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
        if self.sides[pending.input].partners.is_none() {
            pending.unsettled = row;
            return;
        }
        while pending.unsettled < row {
            let settled = pending.unsettled;
            let partners = self.store_matches(pending);
            pending.unsettled += 1;
            let kept = pending.kept[settled];
            if kept == LEFT_OUT || (self.awaits_parts() && pending.origins.is_empty()) {
                continue;
            }
            let Self { plan, sides, emitted, .. } = self;
            if let Some(&origin) = pending.origins.get(settled) {
                // The row was matched, and stays uncounted if it has a new witness.
                if partners != UNCOUNTED {
                    sides[0].rows.mark(kept);
                }
                if partners == 0 {
                    emitted.origin = origin;
                    emitted.push(plan.kind != JoinKind::Semi, settled as u32, NONE);
                }
                continue;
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

    /// Stores the match count or the witness of the first unsettled row, if the row itself is stored. Returns the count.
    fn store_matches(&mut self, pending: &mut Pending) -> u32 {
        let row = pending.unsettled;
        let slot = pending.kept[row];
        let mut count = std::mem::take(&mut pending.partners);
        let key = pending.keys[row];
        let unloaded = if key == NONE { 0 } else { self.unloaded.count(&self.keys, key) };
        let mut witness = pending.probes.deciding_match(row).map(Node::Right);
        if self.plan.counts_by_key() && (count > 0 || unloaded > 0) {
            count = self.sides[1].row_count(key) + unloaded;
        } else if unloaded > 0 {
            witness = witness.or(Some(Node::Key(key)));
        }
        if self.pass.is_some() {
            count = self.add_to_earlier_matches(pending, row, if witness.is_some() { UNCOUNTED } else { count });
            witness = witness.or((count == UNCOUNTED).then_some(Node::Key(key)));
        }
        if slot < LEFT_OUT {
            let side = &mut self.sides[pending.input];
            match witness {
                Some(witness) => side.set_witness(slot, witness),
                None => {
                    let stored = self.deferred_counts.stored_count(side, key, count);
                    side.set_matches(slot, stored);
                }
            }
            if self.plan.forgets_matched() && (count > 0 || witness.is_some()) {
                self.gone.push(slot);
            }
        }
        if witness.is_some() { UNCOUNTED } else { count }
    }
}
