//! Converts the specs of row pattern matching (`MATCH_RECOGNIZE`).

use weir_types::graph::{PatternCondition, PatternSpec, PatternValue, PatternVariable, SkipTo, ValueOf};
use weir_types::{Error, Result};

use super::{column, columns, indices, required, schema_from_wire, schema_to_wire};
use crate::pb::graph::v1 as pb;

impl From<&PatternSpec> for pb::Pattern {
    fn from(spec: &PatternSpec) -> Self {
        let PatternSpec { keys, order, time, variables, skip, within_ms, values } = spec;
        let skip = match *skip {
            SkipTo::PastLastRow => pb::pattern::Skip::PastLastRow(pb::Unit {}),
            SkipTo::NextRow => pb::pattern::Skip::ToNextRow(pb::Unit {}),
            SkipTo::First(variable) => pb::pattern::Skip::ToFirst(column(variable)),
            SkipTo::Last(variable) => pb::pattern::Skip::ToLast(column(variable)),
        };
        Self {
            keys: columns(keys),
            order: order.iter().map(Into::into).collect(),
            time: time.map(column),
            variables: variables.iter().map(Into::into).collect(),
            skip: Some(skip),
            within_ms: *within_ms,
            values: values.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<pb::Pattern> for PatternSpec {
    type Error = Error;

    fn try_from(spec: pb::Pattern) -> Result<Self> {
        let pb::Pattern { keys, order, time, variables, skip, within_ms, values } = spec;
        let skip = match required(skip, "a pattern's AFTER MATCH SKIP strategy")? {
            pb::pattern::Skip::PastLastRow(pb::Unit {}) => SkipTo::PastLastRow,
            pb::pattern::Skip::ToNextRow(pb::Unit {}) => SkipTo::NextRow,
            pb::pattern::Skip::ToFirst(variable) => SkipTo::First(variable as usize),
            pb::pattern::Skip::ToLast(variable) => SkipTo::Last(variable as usize),
        };
        Ok(Self {
            keys: indices(keys),
            order: order.into_iter().map(Into::into).collect(),
            time: time.map(|column| column as usize),
            variables: variables.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
            skip,
            within_ms,
            values: values.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
        })
    }
}

impl From<&PatternVariable> for pb::PatternVariable {
    fn from(variable: &PatternVariable) -> Self {
        let PatternVariable { name, rows_min, rows_max, greedy, column: of, condition } = variable;
        Self {
            name: name.clone(),
            rows_min: *rows_min,
            rows_max: *rows_max,
            greedy: *greedy,
            column: of.map(column),
            condition: condition.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<pb::PatternVariable> for PatternVariable {
    type Error = Error;

    fn try_from(variable: pb::PatternVariable) -> Result<Self> {
        let pb::PatternVariable { name, rows_min, rows_max, greedy, column, condition } = variable;
        let column = column.map(|column| column as usize);
        let condition = condition.map(TryInto::try_into).transpose()?;
        Ok(Self { name, rows_min, rows_max, greedy, column, condition })
    }
}

impl From<&PatternCondition> for pb::PatternCondition {
    fn from(condition: &PatternCondition) -> Self {
        let PatternCondition { expr, schema, values } = condition;
        let values = values.iter().map(Into::into).collect();
        Self { expr: Some(expr.into()), schema_json: schema_to_wire(schema), values }
    }
}

impl TryFrom<pb::PatternCondition> for PatternCondition {
    type Error = Error;

    fn try_from(condition: pb::PatternCondition) -> Result<Self> {
        let pb::PatternCondition { expr, schema_json, values } = condition;
        Ok(Self {
            expr: required(expr, "a pattern's condition")?.into(),
            schema: schema_from_wire(&schema_json)?,
            values: values.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
        })
    }
}

impl From<&PatternValue> for pb::PatternValue {
    fn from(value: &PatternValue) -> Self {
        let PatternValue { variable, of } = value;
        let row = |offset: u64, of: usize| pb::PatternRow { offset, column: column(of) };
        let of = match of {
            ValueOf::First { offset, column } => pb::pattern_value::Of::First(row(*offset, *column)),
            ValueOf::Last { offset, column } => pb::pattern_value::Of::Last(row(*offset, *column)),
            ValueOf::All(call) => pb::pattern_value::Of::All(call.into()),
        };
        Self { variable: variable.map(column), of: Some(of) }
    }
}

impl TryFrom<pb::PatternValue> for PatternValue {
    type Error = Error;

    fn try_from(value: pb::PatternValue) -> Result<Self> {
        let pb::PatternValue { variable, of } = value;
        let of = match required(of, "a value of a pattern")? {
            pb::pattern_value::Of::First(pb::PatternRow { offset, column }) => {
                ValueOf::First { offset, column: column as usize }
            }
            pb::pattern_value::Of::Last(pb::PatternRow { offset, column }) => {
                ValueOf::Last { offset, column: column as usize }
            }
            pb::pattern_value::Of::All(call) => ValueOf::All(call.try_into()?),
        };
        Ok(Self { variable: variable.map(|variable| variable as usize), of })
    }
}
