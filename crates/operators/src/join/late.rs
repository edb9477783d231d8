//! Handles late rows in joins that are bounded by event time.
//!
//! The matches of a late row do not depend on which rows have already been removed from state. They depend on the
//! watermark that the row's partition had reached before the row: a match must not have expired at that watermark. This
//! applies to both rows of a pair, whichever arrives last, so a stored late row keeps that watermark with it.

use hashbrown::HashMap;
use weir_state::keys::KeyValue;

use super::Join;
use super::pending::{Candidates, Pending};
use super::side::NONE;
use crate::sorted::ColumnLocation;

/// Maps the slot of a late row to the watermark that its partition had reached before the row.
pub(super) type Passed = HashMap<u32, i64>;

impl Join {
    /// Returns the event time of a stored row, in the unit of its input.
    pub(super) fn time_of(&self, input: usize, slot: u32) -> Option<i64> {
        let plan = &self.plan.inputs[input];
        let side = &self.sides[input];
        match plan.places[self.plan.bounds.as_ref()?.column(input)] {
            ColumnLocation::Value(value) => side.rows.get(slot).word(value),
            ColumnLocation::Key(key) => match self.keys.key(key, side.rows.owner(slot)) {
                KeyValue::Word(time) => Some(time),
                _ => None,
            },
        }
    }

    /// Removes the candidate pairs in which one row is late and the other had already expired at the late row's
    /// partition watermark.
    pub(super) fn leave_out_over(&self, pending: &Pending, candidates: &mut Candidates) {
        let kept = 1 - pending.input;
        let late = &self.sides[kept].passed;
        let Some(bounds) = self.plan.bounds.as_ref().filter(|_| self.plan.judges_late_rows()) else { return };
        if pending.passed == i64::MIN && late.is_empty() {
            return;
        }
        candidates.retain(|row, slot| {
            let end = || self.time_of(kept, slot).map_or(i64::MIN, |time| bounds.end(kept, time));
            let partner_was_there =
                pending.passed == i64::MIN || slot == NONE || !bounds.goes(kept) || end() > pending.passed;
            let was_there = late
                .get(&slot)
                .is_none_or(|passed| pending.ends.as_ref().is_none_or(|ends| ends[row as usize] > *passed));
            partner_was_there && was_there
        });
    }
}
