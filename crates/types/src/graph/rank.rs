//! Top-N and deduplication: rows ranked within their key.

use serde::{Deserialize, Serialize};

use super::validate::Columns;
use crate::error::{Error, Result};

/// A column that rows are sorted by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SortColumn {
    /// A column of the input.
    pub column: usize,
    /// Greater values come first.
    pub descending: bool,
    /// Nulls come before all values, else behind them.
    pub nulls_first: bool,
}

/// How rows are numbered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RankFunction {
    /// One after the other; of equal rows the older one comes first.
    RowNumber,
    /// Equal rows share a rank, and leave out as many behind it.
    Rank,
    /// Equal rows share a rank, and leave out none.
    DenseRank,
}

/// How an operator learns which rows have gone.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RowChanges {
    /// None do: there are inserts only.
    Inserts,
    /// They are taken back as they were.
    Retracts,
    /// A row takes the place of the one that has the same values in these columns, and a delete names it by them.
    Upserts(Vec<usize>),
    /// As `Retracts`, but a retraction may differ from its row in these columns, such as one that holds `UUID()`. If no row equals
    /// the retraction, one that equals it in all other columns is removed.
    RetractsVolatile(Vec<usize>),
}

impl RowChanges {
    /// The input columns that it refers to.
    pub(super) fn columns(&self) -> &[usize] {
        match self {
            Self::Inserts | Self::Retracts => &[],
            Self::Upserts(columns) | Self::RetractsVolatile(columns) => columns,
        }
    }
}

/// Ranks the rows of each key and passes on those whose rank lies in a range. Output columns: those of the input, then the
/// rank if it is asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RankSpec {
    /// How rows are numbered.
    pub function: RankFunction,
    /// Input columns that form the key; the hash exchange before the operator uses the same ones.
    pub keys: Vec<usize>,
    /// How the rows of a key are ordered; nothing: as they come.
    pub order: Vec<SortColumn>,
    /// Of equal rows the newest comes first. Only where one row of each key passes.
    pub newest_first: bool,
    /// The first rank that passes: 1 or more.
    pub from: u64,
    /// The last one; none: there is no last.
    pub to: Option<u64>,
    /// The rank is the last column of the output: BIGINT NOT NULL.
    pub rank_column: bool,
    /// The key column with the end of the window that rows are in: they are emitted once, when the watermark passes it.
    pub window_end: Option<usize>,
    /// What comes in.
    pub input: RowChanges,
    /// What a row was is emitted before what it has become.
    pub update_before: bool,
}

impl RankSpec {
    /// Whether one row of each key passes.
    pub fn is_single(&self) -> bool {
        self.function == RankFunction::RowNumber && self.to == Some(self.from)
    }

    /// Whether the first row of each key is all that is needed.
    pub fn is_deduplicate(&self) -> bool {
        let plain = !self.rank_column && self.window_end.is_none() && self.input == RowChanges::Inserts;
        plain && self.is_single() && self.from == 1
    }

    /// Whether the newest version of each key's row is all that passes, of rows that are taken back. What is taken back of a key that
    /// is not known passes too: whoever comes behind may know it.
    pub fn is_newest(&self) -> bool {
        let retracts = matches!(self.input, RowChanges::Retracts | RowChanges::RetractsVolatile(_));
        self.is_single() && self.newest_first && self.order.is_empty() && retracts
    }

    /// Whether a place is updated when another row comes to it; else rows come and go.
    pub fn updates_places(&self) -> bool {
        self.is_single() || (self.rank_column && self.function == RankFunction::RowNumber)
    }

    /// Whether rows keep their ranks for good once they have them.
    pub fn is_final(&self) -> bool {
        let by_arrival = self.order.is_empty() && !self.newest_first && self.function == RankFunction::RowNumber;
        self.window_end.is_some() || (by_arrival && self.input == RowChanges::Inserts)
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
        let window = self.window_end.is_none_or(|end| self.keys.contains(&end) && self.input == RowChanges::Inserts);
        if window {
            Ok(())
        } else {
            Err(Error::invalid("a window Top-N requires append-only input and the window end among its keys"))
        }
    }
}
