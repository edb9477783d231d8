//! Builds the operator spec of MATCH_RECOGNIZE. Each condition is encoded against the schema of the values it reads.

use weir_types::Result;
use weir_types::graph::{OperatorSpec, PatternCondition, PatternSpec, PatternVariable};

use super::schema::schema_of;
use super::spec::encode;
use crate::lower::{ConditionNode, PatternNode, VariableNode};
use crate::relations::simplify::simplify;

pub(super) fn spec(pattern: &PatternNode) -> Result<OperatorSpec> {
    let PatternNode { keys, order, time, variables, skip, within_ms, values, at: _ } = pattern;
    Ok(OperatorSpec::Pattern(Box::new(PatternSpec {
        keys: keys.clone(),
        order: order.clone(),
        time: *time,
        variables: variables.iter().map(variable).collect::<Result<_>>()?,
        skip: *skip,
        within_ms: *within_ms,
        values: values.clone(),
    })))
}

fn variable(variable: &VariableNode) -> Result<PatternVariable> {
    let VariableNode { name, rows_min, rows_max, greedy, column, condition } = variable;
    Ok(PatternVariable {
        name: name.clone(),
        rows_min: *rows_min,
        rows_max: *rows_max,
        greedy: *greedy,
        column: *column,
        condition: condition.as_ref().map(encoded).transpose()?,
    })
}

fn encoded(condition: &ConditionNode) -> Result<PatternCondition> {
    let ConditionNode { expr, columns, values } = condition;
    let schema = schema_of(columns);
    let expr = encode(&simplify(expr.clone(), columns)?, &schema)?;
    Ok(PatternCondition { expr, schema, values: values.clone() })
}
