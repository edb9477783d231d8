//! Joins of two inputs.

use std::sync::Arc;

use arrow_schema::{Field, Schema, SchemaRef};
use serde::{Deserialize, Serialize};

use super::ScalarExpr;
use super::validate::Columns;
use crate::error::{Error, Result};

/// Which rows a join gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum JoinKind {
    /// Pairs that match.
    Inner,
    /// And rows of the left input that match none, with nulls for the right one's columns.
    Left,
    /// And rows of the right input that match none.
    Right,
    /// And rows of both inputs that match none.
    Full,
    /// Rows of the left input that match some.
    Semi,
    /// Rows of the left input that match none.
    Anti,
}

impl JoinKind {
    /// All of them.
    pub const ALL: [Self; 6] = [Self::Inner, Self::Left, Self::Right, Self::Full, Self::Semi, Self::Anti];

    /// Whether rows of an input are emitted that match none, with nulls for what is missing.
    pub fn pads(self, input: usize) -> bool {
        match self {
            JoinKind::Left => input == 0,
            JoinKind::Right => input == 1,
            JoinKind::Full => true,
            JoinKind::Inner | JoinKind::Semi | JoinKind::Anti => false,
        }
    }

    /// Whether it matters how many rows a row of an input matches.
    pub fn counts(self, input: usize) -> bool {
        self.pads(input) || (self.is_filter() && input == 0)
    }

    /// Whether only rows of the left input are emitted.
    pub fn is_filter(self) -> bool {
        matches!(self, JoinKind::Semi | JoinKind::Anti)
    }
}

/// Joins two inputs. What is emitted are inserts and deletes, and inserts alone where [`JoinSpec::retracts`] says so.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinSpec {
    /// Which rows it gives.
    pub kind: JoinKind,
    /// The left input and the right one.
    pub inputs: [JoinInput; 2],
    /// By column of the key: whether a null equals a null; else it equals nothing.
    pub nulls_equal: Vec<bool>,
    /// What rows of equal keys must fulfil to match, over the columns of [`JoinSpec::joined`].
    pub condition: Option<ScalarExpr>,
    /// The columns of the output, by their numbers in [`JoinSpec::joined`].
    pub output: Vec<usize>,
    /// How event time bounds which rows match, so that the others need not be kept; none: all are, for good.
    pub bounds: Option<TimeBounds>,
}

/// One input of a join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinInput {
    /// The columns of the key; the hash exchange before the operator uses the same ones.
    pub keys: Vec<usize>,
    /// The input retracts rows: it has updates or deletes.
    pub retracting: bool,
    /// By column: what it is called in state, as long as it means the same, whatever the query calls it.
    pub columns: Vec<String>,
    /// The columns in which a retraction may differ from its row. See [`super::RowChanges::RetractsVolatile`].
    pub volatile: Vec<usize>,
}

/// How event time says which rows match. Both inputs have inserts only, unless rows of the right one are versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimeBounds {
    /// The right row's time less the left row's lies between these.
    Interval {
        /// The columns with the event times, of the left input and the right one.
        times: [usize; 2],
        /// In ms.
        lower_ms: i64,
        /// In ms.
        upper_ms: i64,
    },
    /// Both rows are of the same window.
    Window {
        /// The columns with the windows' ends, of the left input and the right one.
        ends: [usize; 2],
    },
    /// The right row is the last one of its key that is no later than the left row: rows of the right input are versions, and one
    /// that is deleted says that there is none from its time on. Only for inner and left joins.
    Version {
        /// The columns with the event times, of the left input and the right one.
        times: [usize; 2],
    },
    /// Rows match whatever their times, but those that come to one input are never late: event time says when a row of the other
    /// one can match none that is still to come. Only for inner joins; event time does not go on behind them.
    Until {
        /// The columns with the times, of the left input and the right one.
        times: [usize; 2],
        /// By input: how long after its time a row may still match one that comes, in ms; none: for good.
        waits_ms: [Option<i64>; 2],
    },
}

impl TimeBounds {
    /// The columns that it goes by, of the left input and the right one.
    pub fn columns(&self) -> [usize; 2] {
        match *self {
            TimeBounds::Interval { times, .. } | TimeBounds::Version { times } | TimeBounds::Until { times, .. } => {
                times
            }
            TimeBounds::Window { ends } => ends,
        }
    }

    /// The same by other columns.
    #[must_use]
    pub fn by(self, columns: [usize; 2]) -> Self {
        match self {
            TimeBounds::Interval { lower_ms, upper_ms, .. } => {
                TimeBounds::Interval { times: columns, lower_ms, upper_ms }
            }
            TimeBounds::Version { .. } => TimeBounds::Version { times: columns },
            TimeBounds::Window { .. } => TimeBounds::Window { ends: columns },
            TimeBounds::Until { waits_ms, .. } => TimeBounds::Until { times: columns, waits_ms },
        }
    }
}

impl JoinSpec {
    /// The columns of both inputs: those of the left one, then those of the right one, with names that are unique.
    pub fn joined(left: &Schema, right: &Schema) -> SchemaRef {
        let side = |name: &'static str, schema: &Schema| {
            let renamed =
                schema.fields().iter().map(|field| Field::clone(field).with_name(format!("{name}.{}", field.name())));
            renamed.collect::<Vec<_>>()
        };
        Arc::new(Schema::new([side("left", left), side("right", right)].concat()))
    }

    /// Whether rows are taken back.
    pub fn retracts(&self) -> bool {
        let appends = matches!(self.kind, JoinKind::Inner | JoinKind::Semi);
        match self.bounds {
            None => !appends || self.inputs.iter().any(|input| input.retracting),
            // What a row was joined with stays the same, whatever becomes of the version.
            Some(TimeBounds::Version { .. }) => self.inputs[0].retracting,
            Some(_) => false,
        }
    }

    /// Whether rows of the right input are versions that may end without another one.
    pub fn versions_end(&self) -> bool {
        matches!(self.bounds, Some(TimeBounds::Version { .. })) && self.inputs[1].retracting
    }

    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        let widths = [columns.inputs.first(), columns.inputs.get(1)].map(|width| width.copied().unwrap_or(0));
        for (number, input) in self.inputs.iter().enumerate() {
            columns.reads(number, input.keys.iter().chain(&input.volatile).copied())?;
            let keys = input.keys.len();
            let wanted = self.nulls_equal.len();
            if keys != wanted || input.columns.len() != widths[number] {
                return Err(Error::invalid(format!(
                    "input {number} of a join has the wrong number of columns or keys ({keys} keys, expected \
                     {wanted})"
                )));
            }
            columns.reads(number, self.bounds.iter().map(|bounds| bounds.columns()[number]))?;
        }
        if matches!(self.bounds, Some(TimeBounds::Version { .. }))
            && !matches!(self.kind, JoinKind::Inner | JoinKind::Left)
        {
            return Err(Error::invalid("a temporal join must be an inner or left join"));
        }
        if matches!(self.bounds, Some(TimeBounds::Until { .. })) && self.kind != JoinKind::Inner {
            return Err(Error::invalid("a join whose rows can expire before they are matched must be an inner join"));
        }
        let joined = if self.kind.is_filter() { widths[0] } else { widths[0] + widths[1] };
        columns.in_range(self.output.iter().copied(), joined)?;
        columns.produces(self.output.len())
    }
}
