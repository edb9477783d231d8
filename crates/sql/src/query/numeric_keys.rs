//! Groups rows by the value of a `numeric` whose scale varies, and gives its scale back to the result.

use std::sync::Arc;

use arrow::datatypes::DataType;
use weir_pg_types::arrow::{is_numeric_type, numeric_type};
use weir_types::Result;
use weir_types::graph::AggregateFunction;

use crate::bind::Value;
use crate::bind::postgres::numerics::{self, computed, converted};
use crate::relations::{Call, Column, Kind, Rel, column};

/// Rewrites an aggregate so that numbers such as `1.0` and `1.00` are in one group, whose result has one of them. `finish`
/// turns the rewritten aggregate into a relation with the same columns.
pub(super) fn grouped_by_value(mut rel: Rel, finish: impl FnOnce(Rel) -> Arc<Rel>) -> Result<Arc<Rel>> {
    let (Kind::Aggregate { keys, calls, .. } | Kind::Group { keys, calls, .. }) = &mut rel.kind else {
        return Ok(finish(rel));
    };
    let indexes: Vec<usize> = (0..keys.len()).filter(|key| is_numeric_type(&rel.columns[*key].data_type)).collect();
    if indexes.is_empty() {
        return Ok(finish(rel));
    }
    let columns = rel.columns.clone();
    let first_added = keys.len() + calls.len();
    let moved = |index: usize| if index < first_added { index } else { index + indexes.len() };
    let mut exprs: Vec<_> = (0..columns.len()).map(moved).map(column).collect();
    for (added, &key) in (first_added..).zip(&indexes) {
        let number = Value::new(keys[key].clone(), numeric_type(), true);
        calls.push(Call::of(AggregateFunction::Min, converted(number.clone(), &DataType::Utf8)?.expr, DataType::Utf8));
        keys[key] = numerics::key(number)?.expr;
        rel.columns[key].data_type = DataType::Utf8;
        rel.columns.insert(added, Column::plain(format!("$number{key}"), DataType::Utf8, true));
        // The key is also NULL in the grouping sets that omit it.
        let operands = [key, added].map(|index| Value::of_column(index, &rel.columns[index]));
        exprs[key] = computed("CASE WHEN $1 IS NOT NULL THEN $2::numeric END", operands.into(), &numeric_type())?.expr;
    }
    Ok(finish(rel).project(exprs.into_iter().zip(columns)))
}
