//! The specification of `MATCH_RECOGNIZE`, which finds sequences of rows that match a pattern.

use arrow_schema::SchemaRef;
use serde::Serialize;

use super::validate::Columns;
use super::{AggregateSpec, ScalarExpr, SortColumn};
use crate::error::{Error, Result};

/// Finds sequences of rows with the same key that match a pattern, and maps each row to one pattern variable. Emits one
/// row per match, with the keys followed by the values.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PatternSpec {
    /// Input columns that form the key; the hash exchange before the operator uses the same ones.
    pub keys: Vec<usize>,
    /// The order of each key's rows, starting with event time. If empty, rows are in arrival order.
    pub order: Vec<SortColumn>,
    /// The time column, or `None` if rows are in arrival order and the pattern does not depend on time.
    pub time: Option<usize>,
    /// The pattern variables, in sequence.
    pub variables: Vec<PatternVariable>,
    /// The row at which the search resumes after a match.
    pub skip: SkipTo,
    /// The `WITHIN` limit: the last row of a match must be less than this many ms after the first.
    pub within_ms: Option<i64>,
    /// The values to emit for each match.
    pub values: Vec<PatternValue>,
}

/// A pattern variable, which matches consecutive rows.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PatternVariable {
    /// The variable's name in the query.
    pub name: String,
    /// The minimum number of rows to match.
    pub rows_min: u32,
    /// The maximum number of rows to match, or `None` for unbounded.
    pub rows_max: Option<u32>,
    /// Whether the variable takes every row that it can match, instead of leaving the row to a later variable.
    pub greedy: bool,
    /// A boolean input column that must be true in every matched row.
    pub column: Option<usize>,
    /// An additional condition for matched rows.
    pub condition: Option<PatternCondition>,
}

/// A condition that depends on previously matched rows, or that must be evaluated only for candidate rows.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PatternCondition {
    /// The predicate, over the columns of `schema`.
    pub expr: ScalarExpr,
    /// The names and types of the predicate's input columns.
    pub schema: SchemaRef,
    /// The value of each column of `schema`, computed with the candidate row included in the match.
    pub values: Vec<PatternValue>,
}

/// A value that is computed from the rows matched by a variable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PatternValue {
    /// The index of the variable, or `None` for all rows matched so far.
    pub variable: Option<usize>,
    /// The computation to apply to these rows.
    pub of: ValueOf,
}

/// The computation of a [`PatternValue`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum ValueOf {
    /// A column of the row that is `offset` rows after the first, or null if there are too few rows.
    First {
        /// The number of rows after the first row.
        offset: u64,
        /// The input column.
        column: usize,
    },
    /// A column of the row that is `offset` rows before the last, or null if there are too few rows.
    Last {
        /// The number of rows before the last row.
        offset: u64,
        /// The input column.
        column: usize,
    },
    /// An aggregate over all the rows.
    All(AggregateSpec),
}

/// `AFTER MATCH SKIP …`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum SkipTo {
    /// Resumes after the last row of the match.
    PastLastRow,
    /// Resumes after the first row of the match.
    NextRow,
    /// Resumes at the first row that this variable matched.
    First(usize),
    /// Resumes at the last row that this variable matched.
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
