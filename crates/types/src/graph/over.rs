//! OVER: aggregates over the rows around each row.

use serde::{Deserialize, Serialize};

use super::validate::Columns;
use super::{AggregateFunction, AggregateSpec, Positional, RowChanges, SortColumn};
use crate::error::{Error, Result};

/// Which rows a result is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Frame {
    /// The row and so many before it; none: all before it.
    Rows {
        /// How many.
        preceding: Option<u64>,
    },
    /// The rows that the order leaves equal, and those up to this distance before them; none: all before them.
    Range {
        /// In units of the column that rows are ordered by.
        preceding: Option<u64>,
    },
    /// Any other stretch, which may be empty: only where results are updated. Offsets are negative before the row.
    Between {
        /// Offsets count rows. Else they are as in [`Frame::Range`], and 0 stands for all rows that the order leaves equal.
        rows: bool,
        /// The offset of its first row; none: it begins with the first of all.
        start: Option<i64>,
        /// The offset of its last row; none: it ends with the last of all.
        end: Option<i64>,
    },
}

impl Frame {
    /// All rows of the key.
    pub const WHOLE: Self = Self::Between { rows: true, start: None, end: None };
}

/// When results are emitted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum OverMode {
    /// Once and for good, when the watermark reaches the row's event time: the first column that rows are ordered by, ascending.
    EventTime,
    /// Once and for good, as rows come; they are ordered by processing time.
    ProcessingTime,
    /// After every batch, what has become of them.
    Updates {
        /// What comes in.
        input: RowChanges,
        /// What a row was is emitted before what it has become.
        update_before: bool,
    },
}

/// Aggregates over the rows around each row. Output columns: those of the input, then the aggregates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverSpec {
    /// Input columns that form the key; the hash exchange before the operator uses the same ones.
    pub keys: Vec<usize>,
    /// How the rows of a key are ordered.
    pub order: Vec<SortColumn>,
    /// Which rows each result is over.
    pub frame: Frame,
    /// The aggregates.
    pub aggregates: Vec<AggregateSpec>,
    /// When results are emitted.
    pub mode: OverMode,
}

impl OverSpec {
    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        let width = columns.inputs.first().copied().unwrap_or(0);
        let identity = match &self.mode {
            OverMode::Updates { input, .. } => input.columns(),
            _ => &[],
        };
        let sorted = self.order.iter().map(|sort| sort.column);
        let read = self.keys.iter().chain(identity).copied().chain(sorted);
        columns.reads(0, read.chain(AggregateSpec::reads(&self.aggregates)))?;
        columns.produces(width + self.aggregates.len())?;
        let distance = match self.frame {
            Frame::Range { preceding } => preceding.is_some(),
            Frame::Between { rows: false, start, end } => [start, end].into_iter().flatten().any(|offset| offset != 0),
            Frame::Rows { .. } | Frame::Between { .. } => false,
        };
        if distance && self.order.len() != 1 {
            return Err(Error::invalid("a RANGE frame with an offset requires exactly one ORDER BY column"));
        }
        if self.mode == OverMode::EventTime && self.order.is_empty() {
            return Err(Error::invalid("an event-time OVER window requires an ORDER BY column"));
        }
        if matches!(self.frame, Frame::Between { .. }) && !matches!(self.mode, OverMode::Updates { .. }) {
            return Err(Error::invalid("a frame that does not end at the current row requires updating results"));
        }
        let fits = |call: &AggregateSpec| match call.function {
            AggregateFunction::Positional(Positional::NthValue(_)) => call.argument.is_some(),
            AggregateFunction::Positional(_) => self.frame == Frame::WHOLE,
            _ => true,
        };
        if !self.aggregates.iter().all(fits) {
            return Err(Error::invalid(
                "a window function lacks its argument, or requires a frame over the whole partition",
            ));
        }
        Ok(())
    }
}
