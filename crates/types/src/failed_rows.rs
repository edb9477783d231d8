//! Counts the rows on which the queries of a group of materialized tables have failed.
//!
//! A failed row is left out, and so is its retraction, which fails in the same way and counts negatively. The count belongs to
//! the state that lacks the row, which is that of the next stateful operator. It is therefore kept, copied, rebuilt and dropped
//! together with that state.
//!
//! Invariant: the sum of the counts is exact however they are divided, merged or condensed. Only the examples are approximate.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::ids::OperatorUid;
use crate::snapshot::OperatorSnapshot;

/// The number of different errors that are kept for each input of an operator. Further rows are only counted.
const ERRORS_MAX: usize = 4;

/// A number of failed rows that an operator's state lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRows {
    /// The operator. In a completed snapshot it is `None`, because the rows are listed in a part of that operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<OperatorUid>,
    /// The input that the rows have not reached, or `None` if they have failed in the operator itself.
    pub input: Option<u32>,
    /// The number of rows minus the number of retractions.
    pub count: i64,
    /// The error, whose detail describes the row.
    pub error: Error,
    /// Whether the rows have various errors. `error` is then that of one row, which may have been retracted.
    pub is_mixed: bool,
}

impl FailedRows {
    /// Adds these rows to a list, whose length stays bounded.
    pub fn add_to(self, list: &mut Vec<Self>) {
        let is_peer = |other: &Self| other.operator == self.operator && other.input == self.input;
        let is_same = |other: &Self| is_peer(other) && !other.is_mixed && !self.is_mixed && other.error == self.error;
        let mixed = list.iter().position(|other| is_peer(other) && other.is_mixed);
        let is_full = list.iter().filter(|other| is_peer(other) && !other.is_mixed).count() >= ERRORS_MAX;
        let is_mixed = self.is_mixed || is_full || (self.count < 0 && mixed.is_some());
        let Some(index) = list.iter().position(is_same).or(mixed.filter(|_| is_mixed)) else {
            list.push(Self { is_mixed, ..self });
            return;
        };
        list[index].count = list[index].count.saturating_add(self.count);
        if list[index].count == 0 {
            list.remove(index);
        } else if self.count > 0 {
            list[index].error = self.error;
        }
    }

    /// Moves the rows that the subtasks of a snapshot have reported into the first part of their operator.
    ///
    /// # Errors
    /// `INTERNAL` if that operator has no part.
    pub fn gather(parts: &mut [OperatorSnapshot]) -> crate::Result<()> {
        let mut reported = BTreeMap::<OperatorUid, Vec<Self>>::new();
        for part in parts.iter_mut() {
            for mut rows in std::mem::take(&mut part.failed_rows) {
                reported.entry(rows.operator.take().unwrap_or_else(|| part.uid.clone())).or_default().push(rows);
            }
        }
        for (uid, mut all) in reported {
            let part = parts.iter_mut().find(|part| part.uid == uid);
            let part = part.ok_or_else(|| Error::internal(format!("operator {uid} has failed rows but no state")))?;
            let inputs: Vec<_> = all.iter().map(|rows| rows.input).collect();
            for input in inputs {
                if Self::total(all.iter().filter(|rows| rows.input == input)) == 0 {
                    all.retain(|rows| rows.input != input);
                }
            }
            // Retractions come last, so that they find their rows.
            all.sort_by_key(|rows| rows.count < 0);
            all.into_iter().for_each(|rows| rows.add_to(&mut part.failed_rows));
        }
        Ok(())
    }

    /// Returns the sum of the counts.
    pub fn total<'a>(list: impl IntoIterator<Item = &'a Self>) -> i64 {
        list.into_iter().fold(0, |sum, rows| sum.saturating_add(rows.count))
    }

    /// Returns the best example among the rows of one operator, and whether that row is known to be still there.
    pub fn example(list: &[Self]) -> Option<(&Error, bool)> {
        let best = list.iter().min_by_key(|rows| (rows.count < 0, rows.is_mixed))?;
        Some((&best.error, !best.is_mixed && list.iter().all(|rows| rows.count > 0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(operator: &str, row: u32, count: i64) -> FailedRows {
        let error = Error::invalid(format!("row {row}"));
        FailedRows { operator: Some(operator.to_owned()), input: Some(0), count, error, is_mixed: false }
    }

    fn part(uid: &str, all: impl IntoIterator<Item = FailedRows>) -> OperatorSnapshot {
        let mut part = OperatorSnapshot { uid: uid.to_owned(), ..OperatorSnapshot::default() };
        all.into_iter().for_each(|rows| rows.add_to(&mut part.failed_rows));
        part
    }

    fn example(part: &OperatorSnapshot) -> Option<(&str, bool)> {
        FailedRows::example(&part.failed_rows).map(|(error, is_known)| (error.message.as_str(), is_known))
    }

    #[test]
    fn many_rows_are_counted_exactly_in_a_short_list() {
        let mut part = part("sum", (0..10_000).map(|row| rows("sum", row, 1)));
        assert_eq!((part.failed_rows.len(), FailedRows::total(&part.failed_rows)), (ERRORS_MAX + 1, 10_000));
        rows("sum", 0, -1).add_to(&mut part.failed_rows);
        assert_eq!(example(&part), Some(("row 1", true)));
        (1..9_999).for_each(|row| rows("sum", row, -1).add_to(&mut part.failed_rows));
        assert_eq!((FailedRows::total(&part.failed_rows), example(&part)), (1, Some(("row 9999", false))));
        rows("sum", 9_999, -1).add_to(&mut part.failed_rows);
        assert_eq!(part.failed_rows, []);
    }

    #[test]
    fn a_retraction_cancels_its_row_in_another_subtask() {
        let mut parts = [
            part("source", [rows("sum", 1, -1), rows("top", 3, 1)]),
            part("source", (10..30).map(|row| rows("join", row, -1))),
            part("sum", [rows("sum", 1, 1), rows("sum", 2, 1)]),
            part("top", []),
            part("top", []),
            part("join", (10..30).rev().map(|row| rows("join", row, 1))),
        ];
        FailedRows::gather(&mut parts).unwrap();
        let examples = [None, None, Some(("row 2", true)), Some(("row 3", true)), None, None];
        assert_eq!(parts.each_ref().map(example), examples);
        assert!(parts.iter().flat_map(|part| &part.failed_rows).all(|rows| rows.operator.is_none()));
    }
}
