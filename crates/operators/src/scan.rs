//! The interface through which an operator works on a spilled key that it needs as a whole, but that does not fit in memory.
//!
//! The runtime *scans* a large table of such a key, and passes each part to a new instance of the operator, together with the rest of
//! the key. In such a *pass*, the instance processes the rows or fires the timers that need the key. Only its changes to the part are kept,
//! so every pass starts from the same state of the other tables. A final pass without any part then changes those tables.
//!
//! A result that depends on several parts is collected in [`PartialResults`], and is emitted by the final pass.
//!
//! # Example
//!
//! A row of the left input of a `LEFT JOIN` needs the right rows of its key, which make two parts.
//!
//! ```text
//! instance   has                    emits                        keeps
//! A          left rows, part 1      the pairs with part 1        part 1; the row has 3 matches
//! B          left rows, part 2      the pairs with part 2        part 2; the row has 5 matches
//! C          left rows              nothing, because 5 > 0       the new left row, with its 5 matches
//! ```

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use weir_state::spill::Item;

use crate::aggregate::table::GroupTable;

/// A [`crate::operator::Keyed`] operator whose large keys can be scanned.
pub trait KeyScans {
    /// Returns whether a scan can replace loading all rows of `table`, for the rows of an input, or for timers if `input` is `None`.
    fn can_scan(&self, input: Option<usize>, table: &str) -> bool;

    /// Declares that the next batch or advance of time is a pass.
    fn begin_pass(&mut self, pass: Pass);

    /// Ends the pass, and returns the results for the next one.
    fn end_pass(&mut self) -> PartialResults;
}

/// The work of one instance during a scan.
#[derive(Debug)]
pub struct Pass {
    /// `None` in the final pass.
    pub part: Option<TablePart>,
    /// The processing time of all passes. Rows would otherwise expire between them.
    pub now_ms: i64,
    /// The results of the earlier passes.
    pub results: PartialResults,
}

impl Pass {
    /// Returns whether the pass keeps its changes to all tables, and emits the results that depend on all parts.
    pub(crate) fn is_final(&self) -> bool {
        self.part.is_none()
    }
}

/// The rows of a scanned table that an instance has.
#[derive(Clone, Debug)]
pub struct TablePart {
    /// The name of the table.
    pub table: String,
    /// See [`weir_state::spill::ScannedPart::items`].
    pub items: RangeInclusive<Item>,
}

impl TablePart {
    /// Describes a part whose rows are not chosen by their items.
    pub fn unordered(table: &str) -> Self {
        Self { table: table.to_owned(), items: Item::EAGER..=Item::LAST }
    }
}

/// The results that the passes of a scan have found so far.
#[derive(Debug, Default)]
pub struct PartialResults {
    /// For each input row of a join, the number of its matches.
    pub(crate) match_counts: Vec<u32>,
    /// For each end of a window, the aggregates over the distinct values of `scanned_sets`.
    pub(crate) windows: BTreeMap<i64, GroupTable>,
    pub(crate) scanned_sets: Vec<usize>,
}
