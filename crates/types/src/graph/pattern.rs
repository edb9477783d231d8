//! MATCH_RECOGNIZE: rows in an order that match a pattern.

use arrow_schema::SchemaRef;
use serde::Serialize;

use super::validate::Columns;
use super::{AggregateSpec, ScalarExpr, SortColumn};
use crate::error::{Error, Result};

/// Finds rows of a key that match a pattern, each a row of one variable. Output columns: keys, then values, once for each match.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PatternSpec {
    /// Input columns that form the key; the hash exchange before the operator uses the same ones.
    pub keys: Vec<usize>,
    /// How the rows of a key are ordered: by event time first. Empty: as they come.
    pub order: Vec<SortColumn>,
    /// The column with the time of a row. None: as rows come, and no time matters.
    pub time: Option<usize>,
    /// What rows are taken for, one behind the other.
    pub variables: Vec<PatternVariable>,
    /// Where the search goes on behind a match.
    pub skip: SkipTo,
    /// The last row of a match comes less than so many ms behind the first.
    pub within_ms: Option<i64>,
    /// What is said of a match.
    pub values: Vec<PatternValue>,
}

/// A variable of a pattern: it takes rows that lie side by side.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PatternVariable {
    /// As in SQL.
    pub name: String,
    /// It takes so many rows at least …
    pub rows_min: u32,
    /// … and at most.
    pub rows_max: Option<u32>,
    /// A row that it could take is left to no variable behind it.
    pub greedy: bool,
    /// A boolean column of the input, which must be true in the rows that it takes.
    pub column: Option<usize>,
    /// What else must hold.
    pub condition: Option<PatternCondition>,
}

/// A condition that depends on the rows which were taken before, or that is to be computed for no other rows.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PatternCondition {
    /// Over these columns …
    pub expr: ScalarExpr,
    /// … which are called so …
    pub schema: SchemaRef,
    /// … and have these values, the row in question taken in.
    pub values: Vec<PatternValue>,
}

/// A value out of the rows that a variable has taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PatternValue {
    /// The number of the variable; none: all rows so far.
    pub variable: Option<usize>,
    /// What of them.
    pub of: ValueOf,
}

/// See [`PatternValue`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum ValueOf {
    /// A column of the first row, or of one so many rows behind it; null if there are fewer.
    First {
        /// How many.
        offset: u64,
        /// Of the input.
        column: usize,
    },
    /// The same from the last row on.
    Last {
        /// How many.
        offset: u64,
        /// Of the input.
        column: usize,
    },
    /// An aggregate of all of them.
    All(AggregateSpec),
}

/// `AFTER MATCH SKIP …`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum SkipTo {
    /// Behind the last row of the match.
    PastLastRow,
    /// Behind its first row.
    NextRow,
    /// To the first row that this variable has taken.
    First(usize),
    /// To the last one.
    Last(usize),
}

impl PatternValue {
    fn reads(&self) -> impl Iterator<Item = usize> + use<> {
        match &self.of {
            ValueOf::First { column, .. } | ValueOf::Last { column, .. } => vec![*column],
            ValueOf::All(call) => call.argument.into_iter().chain(call.filter).collect(),
        }
        .into_iter()
    }
}

impl PatternSpec {
    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        let variables = self.variables.len();
        let conditions = || self.variables.iter().filter_map(|variable| variable.condition.as_ref());
        let values = || self.values.iter().chain(conditions().flat_map(|condition| &condition.values));
        let sorted = self.order.iter().map(|sort| sort.column);
        let own = self.keys.iter().copied().chain(sorted).chain(self.time);
        let own = own.chain(self.variables.iter().filter_map(|variable| variable.column));
        columns.reads(0, own.chain(values().flat_map(PatternValue::reads)))?;
        columns.produces(self.keys.len() + self.values.len())?;
        let skipped = match self.skip {
            SkipTo::First(variable) | SkipTo::Last(variable) => Some(variable),
            SkipTo::PastLastRow | SkipTo::NextRow => None,
        };
        columns.in_range(values().filter_map(|value| value.variable).chain(skipped), variables)?;
        if let Some(condition) =
            conditions().find(|condition| condition.schema.fields().len() != condition.values.len())
        {
            let text = &condition.expr.text;
            return Err(Error::invalid(format!("the schema of the condition {text} does not match its values")));
        }
        if self.variables.iter().all(|variable| variable.rows_min == 0) {
            return Err(Error::invalid("a pattern must not allow an empty match"));
        }
        let ordered_by_time = self.order.first().is_none_or(|sort| Some(sort.column) == self.time);
        if !ordered_by_time || (self.within_ms.is_some() && self.time.is_none()) {
            return Err(Error::invalid("a pattern's time column is missing or is not its first ORDER BY column"));
        }
        Ok(())
    }
}
