//! Top-N and deduplication: rows ranked within their key.

use serde::{Deserialize, Serialize};

use super::validate::Columns;
use crate::error::{Error, Result};

/// A column that rows are sorted by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SortColumn {
    /// A column of the input.
    pub column: usize,
    /// Whether greater values come first.
    pub descending: bool,
    /// Whether nulls sort before all values instead of after them.
    pub nulls_first: bool,
}

/// A ranking function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RankFunction {
    /// Consecutive numbers. Among tied rows, the older one comes first.
    RowNumber,
    /// Tied rows share a rank, which is followed by a gap.
    Rank,
    /// Tied rows share a rank, without gaps.
    DenseRank,
}

/// The way in which an operator's input removes or replaces rows.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RowChanges {
    /// The input is append-only.
    Inserts,
    /// Each retraction equals the row that it removes.
    Retracts,
    /// A row replaces the row with the same values in these key columns, and a delete identifies its row by them.
    Upserts(Vec<usize>),
    /// As `Retracts`, but a retraction may differ from its row in these columns, such as one that holds `UUID()`. If no row equals
    /// the retraction, one that equals it in all other columns is removed.
    RetractsVolatile(Vec<usize>),
}

impl RowChanges {
    /// Returns the input columns that this mode refers to.
    pub(super) fn columns(&self) -> &[usize] {
        match self {
            Self::Inserts | Self::Retracts => &[],
            Self::Upserts(columns) | Self::RetractsVolatile(columns) => columns,
        }
    }
}

/// Ranks the rows of each key and emits those whose rank is within a range. The output has the input's columns,
/// followed by the rank if `rank_column` is set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RankSpec {
    /// The ranking function.
    pub function: RankFunction,
    /// Input columns that form the key; the hash exchange before the operator uses the same ones.
    pub keys: Vec<usize>,
    /// The order of each key's rows. If empty, rows are in arrival order.
    pub order: Vec<SortColumn>,
    /// Whether the newest of tied rows comes first. Only valid if one row per key is emitted.
    pub newest_first: bool,
    /// The first rank to emit, which is at least 1.
    pub from: u64,
    /// The last rank to emit, or `None` for no limit.
    pub to: Option<u64>,
    /// Whether the rank is appended to the output as a `BIGINT NOT NULL` column.
    pub rank_column: bool,
    /// The key column with the window end, if rows are ranked per window. They are then emitted once, when the
    /// watermark passes that end.
    pub window_end: Option<usize>,
    /// The kinds of changes in the input.
    pub input: RowChanges,
    /// Whether an update emits the old row (`-U`) before the new row.
    pub update_before: bool,
    /// Whether all rows are held until the input ends, and are then emitted once, in the order of their ranks.
    #[serde(default)]
    pub at_end: bool,
}

impl RankSpec {
    /// Returns whether the result has at most one row per key.
    pub fn is_single(&self) -> bool {
        self.function == RankFunction::RowNumber && self.to == Some(self.from)
    }

    /// Returns whether this is a plain deduplication, which needs only the top row of each key.
    pub fn is_deduplicate(&self) -> bool {
        let plain = !self.rank_column && self.window_end.is_none() && self.input == RowChanges::Inserts;
        plain && self.is_single() && self.from == 1
    }

    /// Returns whether the operator emits only the latest version of each key's row, from an input with retractions. It
    /// also forwards retractions of unknown keys, because a downstream consumer may have the row.
    pub fn is_newest(&self) -> bool {
        let retracts = matches!(self.input, RowChanges::Retracts | RowChanges::RetractsVolatile(_));
        self.is_single() && self.newest_first && self.order.is_empty() && retracts
    }

    /// Returns whether every row of an updating input is in the result, so that the operator only stores rows for their
    /// retractions. It forwards retractions of unknown rows, as the plan would without it.
    pub fn passes_all_rows(&self) -> bool {
        let has_room = match &self.input {
            RowChanges::Inserts => false,
            RowChanges::Upserts(key) => self.to.is_none() || key.iter().all(|column| self.keys.contains(column)),
            RowChanges::Retracts | RowChanges::RetractsVolatile(_) => self.to.is_none(),
        };
        has_room && self.from == 1 && self.order.is_empty() && !self.newest_first && !self.rank_column
    }

    /// Returns whether a new row at a rank is emitted as an update of that rank. Otherwise rows are inserted and
    /// deleted.
    pub fn updates_places(&self) -> bool {
        self.is_single() || (self.rank_column && self.function == RankFunction::RowNumber)
    }

    /// Returns whether the operator only holds and sorts rows until the end of the input, without using their ranks.
    pub fn is_buffer(&self) -> bool {
        self.at_end && self.from == 1 && !self.rank_column
    }

    /// Returns whether an emitted row's rank never changes.
    pub fn is_final(&self) -> bool {
        let by_arrival = self.order.is_empty() && !self.newest_first && self.function == RankFunction::RowNumber;
        self.at_end || self.window_end.is_some() || (by_arrival && self.input == RowChanges::Inserts)
    }

    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        let width = columns.inputs.first().copied().unwrap_or(0);
        let sorted = self.order.iter().map(|sort| sort.column);
        columns
            .reads(0, self.keys.iter().chain(self.input.columns()).chain(&self.window_end).copied().chain(sorted))?;
        columns.produces(width + usize::from(self.rank_column))?;
        if self.from == 0 || self.to.is_some_and(|to| to < self.from) {
            return Err(Error::invalid(format!("invalid rank range from {} to {:?}", self.from, self.to)));
        }
        if self.newest_first && !self.is_single() {
            return Err(Error::invalid("ties can be ordered newest first only if a single row per key is kept"));
        }
        if self.at_end && (self.to.is_some() || self.window_end.is_some()) {
            return Err(Error::invalid("a rank that waits for the end of its input cannot have a limit or a window"));
        }
        let window = self.window_end.is_none_or(|end| self.keys.contains(&end) && self.input == RowChanges::Inserts);
        if window {
            Ok(())
        } else {
            Err(Error::invalid("a window Top-N requires append-only input and the window end among its keys"))
        }
    }
}
