//! Decides whether the left rows of a semi or anti join have a match, without listing all of their matches.
//!
//! - If the right input is append-only, the first match is final. A new left row is *probed*: it is compared with a few
//!   candidates at a time until one matches. A matched row is [retired](super::side::Side::retire), so a new right row meets
//!   only the left rows that are still unmatched.
//! - If right rows are retracted and there is no condition, only a key that gains its first right row or loses its last one
//!   visits its left rows.
//! - Otherwise a retraction may take the only match of any left row, so all matches are counted.
//!
//! In the first two cases, the stored match count is 0 or 1. Earlier releases have stored exact counts, which mean the same.

use hashbrown::HashSet;
use weir_types::Result;

use super::Join;
use super::pending::{Candidates, FailedPairs, LEFT_OUT, Pending, adds};
use super::side::NONE;
use crate::element::Batch;

/// The number of rows that are probed together. The remaining candidates of these rows are listed before the next rows are
/// probed, so that those can use an index that the listing creates.
const PROBED_ROWS: usize = 256;
/// The number of candidates of a row in each round of probes.
const ROUND_CANDIDATES: [usize; 4] = [1, 4, 16, 64];

/// For each leading row of a batch, whether a probe has found a match.
#[derive(Debug, Default)]
pub(super) struct Probes(Vec<bool>);

impl Probes {
    /// Returns the number of rows that have been probed.
    pub(super) fn rows(&self) -> usize {
        self.0.len()
    }

    pub(super) fn has_match(&self, row: usize) -> bool {
        self.0.get(row) == Some(&true)
    }
}

impl Join {
    /// Returns whether the rows of a batch are probed before their candidates are listed.
    pub(super) fn probes(&self, pending: &Pending) -> bool {
        pending.input == 0 && self.plan.needs_one_match() && !self.plan.only_keys_of(1)
    }

    /// Probes the next rows. Afterwards, `firsts` leads to the candidates that may still decide a row.
    pub(super) fn probe(&mut self, pending: &mut Pending) -> Result<()> {
        let rows = pending.probes.rows()..pending.firsts.len().min(pending.probes.rows() + PROBED_ROWS);
        pending.probes.0.resize(rows.end, false);
        let mut undecided: Vec<usize> = rows.collect();
        for limit in ROUND_CANDIDATES {
            undecided.retain(|row| pending.firsts[*row] != NONE);
            let mut candidates = Candidates::default();
            let mut remainders = Vec::with_capacity(undecided.len());
            for &row in &undecided {
                remainders.push(self.list_some(pending, row, limit, &mut candidates.slots)?);
                candidates.rows.resize(candidates.slots.len(), row as u32);
            }
            self.leave_comparable(pending, &mut candidates);
            // The listing meets a pair on which the condition fails again, and then reports it.
            let Ok(matched) = self.matched_rows(pending, &candidates) else { break };
            if let Some(rejections) = self.rejections.as_ref().filter(|_| !candidates.rows.is_empty()) {
                rejections.record(candidates.rows.len(), Vec::new())?;
            }
            for (&row, remainder) in undecided.iter().zip(remainders) {
                pending.firsts[row] = remainder;
            }
            for row in matched {
                pending.probes.0[row as usize] = true;
                pending.firsts[row as usize] = NONE;
            }
        }
        Ok(())
    }

    /// Appends about `limit` candidates of a row to `slots`. Returns the candidate at which the row continues, or [`NONE`].
    fn list_some(&self, pending: &mut Pending, row: usize, limit: usize, slots: &mut Vec<u32>) -> Result<u32> {
        let end = slots.len() + limit;
        let mut candidate = pending.firsts[row];
        if self.sides[1].indexes.has(pending.keys[row]) && self.search(pending, row, end, slots)? {
            // A search cannot continue, so the next one starts again.
            return Ok(if slots.len() < end { NONE } else { candidate });
        }
        while candidate != NONE && slots.len() < end {
            slots.push(candidate);
            candidate = self.candidate_after(1, candidate);
        }
        Ok(candidate)
    }

    /// Returns the input row of each matching pair.
    fn matched_rows(&self, pending: &Pending, Candidates { rows, slots, .. }: &Candidates) -> Result<Vec<u32>> {
        let mut matched = Vec::new();
        let mut start = 0;
        while start < rows.len() {
            let end = start + self.sides[1].batch_len(&pending.bytes, &rows[start..], &slots[start..]);
            match self.test_with(pending, (&rows[start..end], &slots[start..end]), FailedPairs::Fatal)? {
                Some(passed) => matched.extend(passed.set_indices().map(|index| rows[start + index])),
                None => matched.extend(&rows[start..end]),
            }
            start = end;
        }
        Ok(matched)
    }

    /// Returns for each row of a right batch whether its key has right rows, if only that decides the left rows.
    pub(super) fn presence(&self, input: usize, keys: &[u32]) -> Option<Vec<bool>> {
        let is_present = |key: &u32| *key != NONE && self.sides[1].has_rows(*key);
        (input == 1 && self.plan.matches_by_presence()).then(|| keys.iter().map(is_present).collect())
    }

    /// Takes the candidates from all rows of a stored right batch, except from the last change of each key that has gained its
    /// first row or has none left. `before` is the [presence](Join::presence) before the batch.
    pub(super) fn keep_deciding_changes(
        &self,
        (batch, before): (&Batch, &[bool]),
        (keys, row_slots): (&[u32], &[u32]),
        firsts: &mut [u32],
    ) {
        let mut decided = HashSet::new();
        for row in (0..batch.len()).rev().filter(|row| keys[*row] != NONE && row_slots[*row] != LEFT_OUT) {
            let is_present = self.sides[1].has_rows(keys[row]);
            let decides = !(is_present && before[row]) && adds(batch, row) == is_present && decided.insert(keys[row]);
            if !decides {
                firsts[row] = NONE;
            }
        }
    }
}
