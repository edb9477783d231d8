//! Windows and the aggregates over them.

use serde::{Deserialize, Serialize};

use super::AggregateSpec;
use super::validate::Columns;
use crate::error::Result;

/// The assignment of times to windows. All times are in milliseconds, and windows are `[start, start + size)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WindowSpec {
    /// Adjacent, non-overlapping windows.
    Tumble {
        /// The window length.
        size_ms: i64,
        /// The offset of the window boundaries from the Unix epoch.
        offset_ms: i64,
    },
    /// Overlapping windows of `size_ms`, one of which starts every `slide_ms`.
    Hop {
        /// The window length.
        size_ms: i64,
        /// The interval between window starts.
        slide_ms: i64,
        /// The offset of the window boundaries from the Unix epoch.
        offset_ms: i64,
    },
    /// Cumulative windows. Every `size_ms`, a series of windows starts, each `step_ms` longer than the previous one.
    Cumulate {
        /// The length of the longest window, which is a multiple of the step.
        size_ms: i64,
        /// The length of the shortest window.
        step_ms: i64,
        /// The offset of the window boundaries from the Unix epoch.
        offset_ms: i64,
    },
    /// Per-key session windows. Consecutive rows that are at most the gap apart share a window, which ends one gap
    /// after its last row.
    Session {
        /// The period of inactivity that ends a session.
        gap_ms: i64,
    },
}

impl WindowSpec {
    /// Returns the length and the epoch offset, in ms, of the longest equal time slices that no window boundary
    /// divides. Returns `None` for session windows, whose boundaries differ per key.
    pub fn slices_ms(&self) -> Option<(i64, i64)> {
        match *self {
            Self::Tumble { size_ms, offset_ms } => Some((size_ms, offset_ms)),
            Self::Hop { size_ms, slide_ms: step_ms, offset_ms } | Self::Cumulate { size_ms, step_ms, offset_ms } => {
                Some((gcd(size_ms, step_ms), offset_ms))
            }
            Self::Session { .. } => None,
        }
    }
}

fn gcd(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// A windowed group aggregate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WindowAggregateSpec {
    /// The window definition.
    pub window: WindowSpec,
    /// The event-time input column: a timestamp of any unit, with or without a time zone. A null is an error. With
    /// `None`, windows use processing time.
    pub time_column: Option<usize>,
    /// Input columns that form the key; the hash exchange before the operator uses the same ones.
    pub keys: Vec<usize>,
    /// The aggregates.
    pub aggregates: Vec<AggregateSpec>,
    /// The window columns to emit after the keys and aggregates.
    pub window_columns: Vec<WindowColumn>,
    /// Whether late rows are emitted through [`Output::Late`]. They are counted either way.
    pub emit_late_rows: bool,
    /// Whether the input consists of partial results from a [`LocalAggregateSpec`], as for a [`GroupAggregateSpec`].
    /// The column after the time then has the number of original rows.
    ///
    /// [`LocalAggregateSpec`]: super::LocalAggregateSpec
    /// [`GroupAggregateSpec`]: super::GroupAggregateSpec
    pub combined: bool,
}

/// A column that a window aggregate adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WindowColumn {
    /// First instant of the window.
    Start,
    /// First instant after the window.
    End,
    /// Last instant of the window, one unit before its end: the rowtime of the result.
    Time,
}

impl WindowAggregateSpec {
    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        let read = self.time_column.into_iter().chain(self.keys.iter().copied());
        columns.reads(0, read.chain(AggregateSpec::reads(&self.aggregates)))?;
        let counts = self.time_column.map(|time| time + 1);
        let combined = counts.into_iter().chain(AggregateSpec::reads_combined(&self.aggregates));
        columns.reads(0, combined.filter(|_| self.combined))?;
        columns.produces(self.keys.len() + self.aggregates.len() + self.window_columns.len())
    }
}
