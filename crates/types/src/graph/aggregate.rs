//! Specifications of aggregate calls and of the group aggregate, which updates its results as rows arrive.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use super::validate::Columns;
use crate::error::{Error, Result};
use crate::function::FunctionId;

/// An aggregation that updates its results as rows arrive. The output has the keys, followed by the aggregates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupAggregateSpec {
    /// Input columns that form the key; the hash exchange before the operator uses the same ones.
    pub keys: Vec<usize>,
    /// The aggregate calls. If empty, the operator only tracks which keys have rows.
    pub aggregates: Vec<AggregateSpec>,
    /// Whether groups can lose rows, because the input has updates or deletes, or because windows end.
    pub retracting: bool,
    /// Whether an update emits the old row (`-U`) before the new row.
    pub update_before: bool,
    /// The index in `keys` of the window end, if rows are grouped by window. Each group is then emitted once and
    /// evicted when event time reaches that end.
    pub window_end: Option<usize>,
    /// Whether the groups of a window emit their changes while the window is open, instead of once at its end.
    #[serde(default)]
    pub emits_early: bool,
    /// Whether the input consists of partial results from a [`LocalAggregateSpec`]. The argument of `COUNT` is then a
    /// partial count. The argument of `AVG` is a partial sum, with its count in the next column.
    pub combined: bool,
}

/// The stateless first phase of an aggregation, which combines rows with equal keys in each batch before the exchange.
/// The output has the keys, then the time if there are slices, then the aggregates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalAggregateSpec {
    /// Input columns that form the key.
    pub keys: Vec<usize>,
    /// The time slices, if a window aggregate follows. Only rows in the same slice are combined.
    pub slices: Option<Slices>,
    /// The `COUNT`, `SUM`, `MIN` and `MAX` calls. If empty, the operator only deduplicates keys.
    pub aggregates: Vec<AggregateSpec>,
}

/// A division of event time into slices of equal length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slices {
    /// The input column with the event time.
    pub time_column: usize,
    /// Length of a slice in ms.
    pub size_ms: i64,
    /// The offset of the slice boundaries from the Unix epoch, in ms.
    pub offset_ms: i64,
}

/// One aggregate call: `function([DISTINCT] column) [FILTER (WHERE filter)]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AggregateSpec {
    /// The function.
    pub function: AggregateFunction,
    /// The input column of the argument, or `None` for `COUNT(*)`.
    pub argument: Option<usize>,
    /// Whether only distinct values are aggregated.
    pub distinct: bool,
    /// A boolean input column. Rows in which it is not true are skipped.
    pub filter: Option<usize>,
}

/// Aggregate functions with Flink's semantics and result types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AggregateFunction {
    /// The number of rows, or of rows whose argument is not null. `BIGINT NOT NULL`.
    Count,
    /// The sum, or null if there are no rows. An integer sum keeps its type and wraps on overflow, as in Flink.
    /// `DECIMAL(p, s)` gives `DECIMAL(38, s)`.
    Sum,
    /// Smallest value.
    Min,
    /// Greatest value.
    Max,
    /// The mean. For integers, the result is an integer rounded towards zero.
    Avg,
    /// Square root of [`AggregateFunction::VarPop`].
    StddevPop,
    /// Square root of [`AggregateFunction::VarSamp`].
    StddevSamp,
    /// The population variance, with the same result type as `AVG`.
    VarPop,
    /// The sample variance, which is null for a single value.
    VarSamp,
    /// The first value in arrival order.
    FirstValue,
    /// The last value in arrival order.
    LastValue,
    /// An array of all values, including nulls. Null if there are no rows.
    ArrayAgg,
    /// A map from each value to its count. Only valid in a group aggregate, without `DISTINCT`, and for values that are
    /// not null. It can take over the state of `ArrayAgg`, but not the reverse.
    Collect,
    /// A function of row positions. Only valid in an `OVER` aggregation with updating results.
    Positional(Positional),
    /// A user-defined function, whose argument is a row of its arguments. Only valid in a group aggregate, and in an
    /// `OVER` aggregation with final results whose frames begin at the first row.
    User(FunctionId),
}

/// Window functions that depend on row positions instead of aggregating values. All except `NthValue` use the whole
/// partition as their frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Positional {
    /// The relative rank, `(rank - 1) / (rows - 1)`. `DOUBLE NOT NULL`.
    PercentRank,
    /// The fraction of rows that precede this row or are tied with it. `DOUBLE NOT NULL`.
    CumeDist,
    /// The row's 1-based bucket, out of the given number of buckets. If the rows do not divide evenly, the first
    /// buckets have one extra row. `BIGINT NOT NULL`.
    Ntile(NonZeroU64),
    /// The argument's value in the given 1-based row of the frame, or null if the frame has fewer rows.
    NthValue(NonZeroU64),
}

impl AggregateFunction {
    /// Returns whether the result is known to be independent of the order of the rows.
    pub fn is_commutative(self) -> bool {
        use AggregateFunction::{Avg, Collect, Count, Max, Min, StddevPop, StddevSamp, Sum, VarPop, VarSamp};
        matches!(self, Count | Sum | Min | Max | Avg | StddevPop | StddevSamp | VarPop | VarSamp | Collect)
    }

    /// The built-in functions that every kind of aggregation supports.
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

    /// Returns the function's SQL name.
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
            Self::Collect => "COLLECT",
            Self::Positional(Positional::PercentRank) => "PERCENT_RANK",
            Self::Positional(Positional::CumeDist) => "CUME_DIST",
            Self::Positional(Positional::Ntile(_)) => "NTILE",
            Self::Positional(Positional::NthValue(_)) => "NTH_VALUE",
            Self::User(_) => "USER_FUNCTION",
        }
    }
}

impl AggregateSpec {
    /// Returns the function if it is user-defined.
    pub fn user_function(&self) -> Option<FunctionId> {
        if let AggregateFunction::User(id) = self.function { Some(id) } else { None }
    }

    /// Returns the input columns that `calls` read.
    pub(super) fn reads(calls: &[Self]) -> impl Iterator<Item = usize> + '_ {
        calls.iter().flat_map(|call| [call.argument, call.filter]).flatten()
    }

    /// Returns the additional columns that `calls` read from partial results: the count column of each `AVG`.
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
