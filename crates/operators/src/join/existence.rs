//! Decides whether the left rows of a semi or anti join have a match, without listing all of their matches.
//!
//! - If the right input is append-only, the first match is final. A new left row is *probed*: it is compared with a few
//!   candidates at a time until one matches. A matched row is [retired](super::side::Side::retire), so a new right row meets
//!   only the left rows that are still unmatched.
//! - If right rows are retracted, a left row is probed for a [witness](super::witnesses) instead.
//! - With a state TTL, each match restarts the TTL of the left row. Further matches within one [slice](weir_state::expiry) of
//!   the TTL change nothing, so a row is retired until the slice ends, and then waits for its next match.
//! - With a state TTL and no condition, matches are counted. The right changes of one key in one batch are combined, and visit
//!   its left rows only once. In a hot key, most visits are [deferred](super::deferred_counts).

use hashbrown::HashMap;
use weir_types::Result;

use super::Join;
use super::pending::{Candidates, FailedPairs, Pending, adds};
use super::side::NONE;
use super::witnesses::UNCOUNTED;
use crate::element::Batch;

/// The number of rows that are probed together. The remaining candidates of these rows are listed before the next rows are
/// probed, so that those can use an index that the listing creates.
const PROBED_ROWS: usize = 256;
/// The number of candidates of a row in each round of probes.
const ROUND_CANDIDATES: [usize; 4] = [1, 4, 16, 64];

/// For each leading row of a batch, the slot of the match that has decided it, or [`NONE`].
#[derive(Debug, Default)]
pub(super) struct Probes(Vec<u32>);

impl Probes {
    /// Returns the number of rows that have been probed.
    pub(super) fn rows(&self) -> usize {
        self.0.len()
    }

    pub(super) fn deciding_match(&self, row: usize) -> Option<u32> {
        self.0.get(row).copied().filter(|slot| *slot != NONE)
    }

    pub(super) fn record(&mut self, row: usize, slot: u32) {
        self.0[row] = slot;
    }
}

/// The effect of consecutive inserts and retractions on a match count, which never becomes negative.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CountChange {
    net: i64,
    /// The count that results from a count of zero.
    least: i64,
    /// The number of matches that are known to remain, which replaces a result of zero. A count can be too low if a retraction
    /// refers to a row that expired before it was counted, or if a longer TTL has revived rows that had expired on disk.
    remaining: u32,
}

impl CountChange {
    /// Returns the change after one more insert or retraction.
    pub(super) fn then(self, adds: bool) -> Self {
        let step = if adds { 1 } else { -1 };
        Self { net: self.net + step, least: (self.least + step).max(0), ..self }
    }

    pub(super) fn applied_to(self, count: u32) -> u32 {
        match (i64::from(count) + self.net).clamp(self.least, i64::from(UNCOUNTED - 1)) {
            0 => self.remaining,
            count => count as u32,
        }
    }

    /// Returns the amount by which all counts from `count_min` upwards change, if all of them are and stay positive.
    pub(super) fn shift_of_matched(self, count_min: u32) -> Option<i64> {
        (count_min > 0 && i64::from(count_min) + self.net >= self.least.max(1)).then_some(self.net)
    }
}

impl Join {
    /// Returns whether the rows of a batch are probed before their candidates are listed.
    pub(super) fn probes(&self, pending: &Pending) -> bool {
        let may_stop = self.plan.needs_one_match() || self.plan.seeks_witnesses();
        pending.input == 0 && may_stop && !self.plan.only_keys_of(1)
    }

    /// Probes the next rows. Afterwards, `firsts` leads to the candidates that may still decide a row.
    pub(super) fn probe(&mut self, pending: &mut Pending) -> Result<()> {
        let rows = pending.probes.rows()..pending.firsts.len().min(pending.probes.rows() + PROBED_ROWS);
        pending.probes.0.resize(rows.end, NONE);
        if self.plan.seeks_witnesses() {
            return self.seek_witnesses(pending, rows);
        }
        let mut undecided: Vec<usize> = rows.collect();
        for limit in ROUND_CANDIDATES {
            undecided.retain(|row| pending.firsts[*row] != NONE);
            let mut candidates = Candidates::default();
            let mut remainders = Vec::with_capacity(undecided.len());
            for &row in &undecided {
                remainders.push(self.list_some(pending, row, limit, &mut candidates.slots)?);
                candidates.rows.resize(candidates.slots.len(), row as u32);
            }
            let Some(matched) = self.probe_pairs(pending, &mut candidates)? else { break };
            for (&row, remainder) in undecided.iter().zip(remainders) {
                pending.firsts[row] = remainder;
            }
            for pair in matched {
                let row = candidates.rows[pair] as usize;
                pending.probes.record(row, candidates.slots[pair]);
                pending.firsts[row] = NONE;
            }
        }
        Ok(())
    }

    /// Appends about `limit` candidates of a row to `slots`. Returns the candidate at which the row continues, or [`NONE`].
    pub(super) fn list_some(
        &self,
        pending: &mut Pending,
        row: usize,
        limit: usize,
        slots: &mut Vec<u32>,
    ) -> Result<u32> {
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

    /// Evaluates the pairs of one round, and returns the indexes of those that match. Returns `None` if the condition fails on a
    /// pair, which the listing then meets again and reports.
    pub(super) fn probe_pairs(&mut self, pending: &Pending, candidates: &mut Candidates) -> Result<Option<Vec<usize>>> {
        self.leave_comparable(pending, candidates);
        let Ok(matched) = self.matching_pairs(pending, candidates) else { return Ok(None) };
        if let Some(rejections) = self.rejections.as_ref().filter(|_| !candidates.rows.is_empty()) {
            rejections.record(candidates.rows.len(), Vec::new())?;
        }
        Ok(Some(matched))
    }

    /// Returns the indexes of the matching pairs.
    fn matching_pairs(&self, pending: &Pending, Candidates { rows, slots, .. }: &Candidates) -> Result<Vec<usize>> {
        let mut matched = Vec::new();
        let mut start = 0;
        while start < rows.len() {
            let end = start + self.sides[1].batch_len(&pending.bytes, &rows[start..], &slots[start..]);
            match self.test_with(pending, (&rows[start..end], &slots[start..end]), FailedPairs::Fatal)? {
                Some(passed) => matched.extend(passed.set_indices().map(|index| start + index)),
                None => matched.extend(start..end),
            }
            start = end;
        }
        Ok(matched)
    }

    /// Combines the changes of each key in a right batch into its last one, and takes the candidates from the others. The last
    /// one has none either if it is deferred. Returns the change of each row.
    ///
    /// Netted changes count too. They restart the TTL of the left rows, and the keys that need those rows are determined before
    /// the batch is netted.
    pub(super) fn combine_by_key(
        &mut self,
        batch: &Batch,
        keys: &[u32],
        firsts: &mut [u32],
    ) -> Result<Vec<CountChange>> {
        let mut changes = vec![CountChange::default(); batch.len()];
        let mut last_rows = HashMap::new();
        for row in (0..batch.len()).filter(|row| keys[*row] != NONE) {
            if let Some(previous) = last_rows.insert(keys[row], row) {
                changes[row] = changes[previous];
                firsts[previous] = NONE;
            }
            changes[row] = changes[row].then(adds(batch, row));
        }
        for (row, &key) in keys.iter().enumerate().filter(|(row, key)| last_rows.get(*key) == Some(row)) {
            let is_deferred = self.deferred_counts.try_defer(&mut self.sides[0], &self.keys, key, changes[row])?;
            firsts[row] = if is_deferred { NONE } else { self.sides[0].first(key) };
            changes[row].remaining = self.right_rows(key);
        }
        Ok(changes)
    }
}
