//! Aggregate calls, and the aggregate whose results change as rows come.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use super::validate::Columns;
use crate::error::{Error, Result};

/// An aggregate whose results change as rows come. Output columns: keys, then aggregates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupAggregateSpec {
    /// Input columns that form the key; the hash exchange before the operator uses the same ones.
    pub keys: Vec<usize>,
    /// The aggregates; none: only whether there are rows.
    pub aggregates: Vec<AggregateSpec>,
    /// Groups may lose rows: the input has updates or deletes, or windows end.
    pub retracting: bool,
    /// What a row was is emitted before what it has become.
    pub update_before: bool,
    /// Which of the keys is the end of the window that a group is of, if groups are of windows: each is emitted once then, when
    /// event time has come to that end, and forgotten.
    pub window_end: Option<usize>,
    /// Rows are what a [`LocalAggregateSpec`] has made of others. The argument of COUNT is how many those were, that of AVG
    /// their sum, with their number in the column behind it.
    pub combined: bool,
}

/// The first phase of an aggregate: combines rows that have equal keys before they travel, batch by batch. It keeps no
/// state. Output columns: keys, the time if there are slices, then the aggregates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalAggregateSpec {
    /// Input columns that form the key.
    pub keys: Vec<usize>,
    /// Before a window aggregate: only rows of one slice of time are combined.
    pub slices: Option<Slices>,
    /// COUNT, SUM, MIN and MAX; none: only which keys there are.
    pub aggregates: Vec<AggregateSpec>,
}

/// Event time, cut into equal pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slices {
    /// The input column with the event time.
    pub time_column: usize,
    /// Length of a slice in ms.
    pub size_ms: i64,
    /// Shift against the epoch in ms.
    pub offset_ms: i64,
}

/// One aggregate call: `function([DISTINCT] column) [FILTER (WHERE filter)]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AggregateSpec {
    /// The function.
    pub function: AggregateFunction,
    /// Its argument, a column of the input; none for `COUNT(*)`.
    pub argument: Option<usize>,
    /// Only distinct values count.
    pub distinct: bool,
    /// A boolean column of the input; rows where it is not true are left out.
    pub filter: Option<usize>,
}

/// Aggregate functions with Flink's semantics and result types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AggregateFunction {
    /// Rows, or rows whose argument is not null. BIGINT NOT NULL.
    Count,
    /// Sum; null over no rows. Integer types keep their type (wrapping as in Flink), DECIMAL(p, s) gives DECIMAL(38, s).
    Sum,
    /// Smallest value.
    Min,
    /// Greatest value.
    Max,
    /// Mean; over integers an integer, rounded towards zero.
    Avg,
    /// Square root of [`AggregateFunction::VarPop`].
    StddevPop,
    /// Square root of [`AggregateFunction::VarSamp`].
    StddevSamp,
    /// Variance of all values, of the type that a mean has.
    VarPop,
    /// Variance as estimated from a sample: null over one value.
    VarSamp,
    /// The value that came first.
    FirstValue,
    /// The value that came last.
    LastValue,
    /// All values as an array, nulls too; null over no rows.
    ArrayAgg,
    /// What goes by the places of rows: only with OVER, where results are updated.
    Positional(Positional),
}

/// Window functions that are no aggregates of values. All but the last have the whole partition as their frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Positional {
    /// The rows before those that equal this one, as a share of all rows but one. DOUBLE NOT NULL.
    PercentRank,
    /// The rows up to the last that equals this one, as a share of all. DOUBLE NOT NULL.
    CumeDist,
    /// In which of so many parts the row is, from 1; the first parts have one row more. BIGINT NOT NULL.
    Ntile(NonZeroU64),
    /// The argument in this row of the frame, from 1; null if there are fewer.
    NthValue(NonZeroU64),
}

impl AggregateFunction {
    /// All that aggregate values.
    pub const ALL: [Self; 12] = [
        Self::Count,
        Self::Sum,
        Self::Min,
        Self::Max,
        Self::Avg,
        Self::StddevPop,
        Self::StddevSamp,
        Self::VarPop,
        Self::VarSamp,
        Self::FirstValue,
        Self::LastValue,
        Self::ArrayAgg,
    ];

    /// As in SQL.
    pub fn name(self) -> &'static str {
        match self {
            Self::Count => "COUNT",
            Self::Sum => "SUM",
            Self::Min => "MIN",
            Self::Max => "MAX",
            Self::Avg => "AVG",
            Self::StddevPop => "STDDEV_POP",
            Self::StddevSamp => "STDDEV_SAMP",
            Self::VarPop => "VAR_POP",
            Self::VarSamp => "VAR_SAMP",
            Self::FirstValue => "FIRST_VALUE",
            Self::LastValue => "LAST_VALUE",
            Self::ArrayAgg => "ARRAY_AGG",
            Self::Positional(Positional::PercentRank) => "PERCENT_RANK",
            Self::Positional(Positional::CumeDist) => "CUME_DIST",
            Self::Positional(Positional::Ntile(_)) => "NTILE",
            Self::Positional(Positional::NthValue(_)) => "NTH_VALUE",
        }
    }
}

impl AggregateSpec {
    /// The columns of the input that calls read.
    pub(super) fn reads(calls: &[Self]) -> impl Iterator<Item = usize> + '_ {
        calls.iter().flat_map(|call| [call.argument, call.filter]).flatten()
    }

    /// The columns that calls read besides, where rows are combined.
    pub(super) fn reads_combined(calls: &[Self]) -> impl Iterator<Item = usize> + '_ {
        let means = calls.iter().filter(|call| call.function == AggregateFunction::Avg);
        means.filter_map(|call| Some(call.argument? + 1))
    }
}

impl GroupAggregateSpec {
    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        columns.reads(0, self.keys.iter().copied().chain(AggregateSpec::reads(&self.aggregates)))?;
        if self.window_end.is_some_and(|key| key >= self.keys.len()) {
            return Err(Error::invalid("the window end of an aggregate is not one of its keys"));
        }
        columns.reads(0, AggregateSpec::reads_combined(&self.aggregates).filter(|_| self.combined))?;
        columns.produces(self.keys.len() + self.aggregates.len())
    }
}

impl LocalAggregateSpec {
    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        let time = self.slices.map(|slices| slices.time_column);
        columns.reads(0, self.keys.iter().copied().chain(time).chain(AggregateSpec::reads(&self.aggregates)))?;
        columns.produces(self.keys.len() + usize::from(time.is_some()) + self.aggregates.len())
    }
}
