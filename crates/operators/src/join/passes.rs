//! Matches a batch with the rows of a [scanned](crate::scan) key, one part at a time.
//!
//! Each stored row is in one part and meets the whole batch there, so its pairs and its match count need nothing special. A row of the
//! batch meets all parts. Its matches are therefore summed, and only the final pass decides whether it is unmatched.

use super::Join;
use super::pending::Pending;
use super::snapshot::TABLES;
use crate::scan::{KeyScans, PartialResults, Pass};

impl Join {
    /// Returns whether the match counts of the batch's rows still lack some parts of their key.
    pub(super) fn awaits_parts(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| !pass.is_final())
    }

    /// Adds a row's matches in the current pass to those in the earlier ones, and returns the sum.
    /// [`UNCOUNTED`](super::witnesses::UNCOUNTED) is the greatest number, so it prevails.
    pub(super) fn add_to_earlier_matches(&mut self, pending: &Pending, row: usize, matches: u32) -> u32 {
        // Left rows that search for another witness are in the part, and have all right rows.
        let Some(pass) = self.pass.as_mut().filter(|_| pending.origins.is_empty()) else { return matches };
        let counts = &mut pass.results.match_counts;
        counts.resize(pending.batch.len(), 0);
        counts[row] = counts[row].saturating_add(matches);
        counts[row]
    }
}

impl KeyScans for Join {
    fn can_scan(&self, input: Option<usize>, table: &str) -> bool {
        // An input needs its own rows to replace a witness, and then needs them together.
        input.is_none_or(|input| TABLES[input] != table)
    }

    fn begin_pass(&mut self, pass: Pass) {
        self.pass = Some(pass);
    }

    fn end_pass(&mut self) -> PartialResults {
        self.pass.take().map(|pass| pass.results).unwrap_or_default()
    }
}
