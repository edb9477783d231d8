//! Finds the rows of a sliding frame in which a value occurs for the first time. A `DISTINCT` call ignores all other rows, so its
//! cost follows the number of its values instead of the length of the frame.

use std::collections::BTreeSet;
use std::ops::Range;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use super::distinct::Value;
use crate::aggregate::plan::Plan;
use crate::aggregate::table::Input;

/// The sentinel for a row without an equal one.
const NONE: u32 = u32::MAX;

/// Links the rows that one call cannot tell apart.
struct EqualRows {
    previous: Vec<u32>,
    next: Vec<u32>,
}

impl EqualRows {
    fn of(plan: &Plan, call: usize, input: &Input) -> Option<Self> {
        let (values, hashes) = &input.sets[plan.set_of(call)?];
        let mut links = Self { previous: vec![NONE; hashes.len()], next: vec![NONE; hashes.len()] };
        let mut last_rows: HashTable<(Value, u32)> = HashTable::new();
        let mut last_null = NONE;
        let mut last_filtered = NONE;
        for (row, &hash) in hashes.iter().enumerate() {
            let last = if !input.passes(plan.calls[call].filter, row as u32) {
                &mut last_filtered
            } else if values.is_null(row) {
                &mut last_null
            } else {
                match last_rows.entry(hash, |(value, _)| value.is_at(values, row), |(_, last)| hashes[*last as usize]) {
                    Entry::Occupied(known) => &mut known.into_mut().1,
                    Entry::Vacant(vacant) => &mut vacant.insert((Value::at(values, row), NONE)).into_mut().1,
                }
            };
            let previous = std::mem::replace(last, row as u32);
            links.previous[row] = previous;
            if previous != NONE {
                links.next[previous as usize] = row as u32;
            }
        }
        Some(links)
    }
}

/// The first occurrences in a frame that moves over the rows of an input.
pub(super) struct FirstOccurrences {
    calls: Vec<EqualRows>,
    frame: Range<usize>,
    /// The rows of `frame` that are a first occurrence for any call. A row remains one until it leaves the frame.
    rows: BTreeSet<u32>,
}

impl FirstOccurrences {
    /// Returns `None` unless all `calls` of the plan are `DISTINCT`.
    pub(super) fn new(plan: &Plan, calls: impl Iterator<Item = usize>, input: &Input) -> Option<Self> {
        let calls = calls.map(|call| EqualRows::of(plan, call, input)).collect::<Option<_>>()?;
        Some(Self { calls, frame: 0..0, rows: BTreeSet::new() })
    }

    /// Moves to a frame, and returns its first occurrences in order. Only the rows that enter or leave are visited, unless the
    /// frame moves backwards.
    pub(super) fn of(&mut self, frame: &Range<usize>) -> impl Iterator<Item = u32> + '_ {
        if frame.start >= self.frame.end || frame.start < self.frame.start || frame.end < self.frame.end {
            self.rows.clear();
            self.frame = frame.start..frame.start;
        }
        let start = frame.start as u32;
        let is_first =
            |row: &usize| self.calls.iter().any(|call| call.previous[*row] == NONE || call.previous[*row] < start);
        self.rows.extend((self.frame.end..frame.end).filter(is_first).map(|row| row as u32));
        for row in self.frame.start..frame.start {
            self.rows.remove(&(row as u32));
            let successors = self.calls.iter().map(|call| call.next[row]);
            self.rows.extend(successors.filter(|next| frame.contains(&(*next as usize))));
        }
        self.frame = frame.clone();
        self.rows.iter().copied()
    }
}
