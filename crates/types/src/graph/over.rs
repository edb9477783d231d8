//! The specification of `OVER` aggregations, which aggregate a frame of rows around each row.

use serde::{Deserialize, Serialize};

use super::validate::Columns;
use super::{AggregateFunction, AggregateSpec, Positional, RowChanges, SortColumn};
use crate::error::{Error, Result};

/// A window frame: the rows that contribute to the result for one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Frame {
    /// The current row and a number of preceding rows.
    Rows {
        /// The number of preceding rows, or `None` for unbounded.
        preceding: Option<u64>,
    },
    /// The current row, its peers (rows that are tied with it), and the preceding rows within a distance.
    Range {
        /// The distance in units of the ordering column, or `None` for unbounded.
        preceding: Option<u64>,
    },
    /// Any other frame, which may be empty. Only valid with updating results. Negative offsets precede the current row.
    Between {
        /// Whether offsets count rows. Otherwise they are distances as in [`Frame::Range`], and 0 includes all peers of
        /// the current row.
        rows: bool,
        /// The offset of the frame's first row, or `None` for `UNBOUNDED PRECEDING`.
        start: Option<i64>,
        /// The offset of the frame's last row, or `None` for `UNBOUNDED FOLLOWING`.
        end: Option<i64>,
    },
}

impl Frame {
    /// The frame that covers the whole partition.
    pub const WHOLE: Self = Self::Between { rows: true, start: None, end: None };

    /// Returns whether the frame extends from the first row of the partition to the current row.
    pub fn is_cumulative(self) -> bool {
        matches!(self, Self::Rows { preceding: None } | Self::Range { preceding: None })
    }

    /// Returns whether the frame starts at the first row of the partition.
    pub fn starts_at_first_row(self) -> bool {
        self.is_cumulative() || matches!(self, Self::Between { start: None, .. })
    }
}

/// The time at which an `OVER` aggregation emits results.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum OverMode {
    /// Emits each result once, when the watermark reaches the row's event time. The event time is the first ordering
    /// column, ascending.
    EventTime,
    /// Emits each result once, when its row arrives. Rows are ordered by processing time.
    ProcessingTime,
    /// Emits the changed results after every batch.
    Updates {
        /// The kinds of changes in the input.
        input: RowChanges,
        /// Whether an update emits the old row (`-U`) before the new row.
        update_before: bool,
    },
}

/// An aggregation over a frame of rows around each row. The output has the input's columns, followed by the aggregates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverSpec {
    /// Input columns that form the key; the hash exchange before the operator uses the same ones.
    pub keys: Vec<usize>,
    /// How the rows of a key are ordered.
    pub order: Vec<SortColumn>,
    /// The window frame.
    pub frame: Frame,
    /// The aggregates.
    pub aggregates: Vec<AggregateSpec>,
    /// When results are emitted.
    pub mode: OverMode,
}

impl OverSpec {
    /// Returns whether each row is added once to the running aggregates of its key, so that no frame is read again.
    pub fn is_cumulative(&self) -> bool {
        self.frame.is_cumulative() && !matches!(self.mode, OverMode::Updates { .. })
    }

    /// Returns whether the operator only sorts its rows by event time, so that its results are the same rows.
    pub fn is_event_time_sort(&self) -> bool {
        self.mode == OverMode::EventTime && self.aggregates.is_empty()
    }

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
        let has_accumulators = self.aggregates.iter().any(|call| call.user_function().is_some());
        if has_accumulators && matches!(self.mode, OverMode::Updates { .. }) && !self.frame.starts_at_first_row() {
            return Err(Error::invalid("updating results of a user-defined function require UNBOUNDED PRECEDING"));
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
