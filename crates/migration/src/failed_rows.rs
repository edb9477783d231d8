//! Makes state depend on the evaluations that can fail on the way to it, in a group of materialized tables.
//!
//! The [failed rows](weir_types::failed_rows) of an operator are only counted, so a migration can neither filter them nor
//! evaluate them again. State is therefore kept only if exactly the same rows would have failed.

use datafusion::prelude::Expr;
use weir_functions::codec::decode_logical;
use weir_functions::failure::can_fail;
use weir_types::graph::{JobGraph, Operator, OperatorSpec};

use crate::conditions::Condition;
use crate::rows::Branch;
use crate::terms::{TermId, Terms, Value};

/// Records that the rows depend on which of `values` can be computed, for the rows that have come this far.
pub(crate) fn require_same_failures<'a>(
    terms: &mut Terms,
    rows: &mut Branch,
    values: impl IntoIterator<Item = &'a Value>,
) {
    if !terms.counts_failed_rows {
        return;
    }
    let mut passed: Vec<TermId> = rows.conditions.iter().map(|condition| condition.id).collect();
    passed.sort_unstable();
    passed.dedup();
    for value in values {
        let id = terms.named("evaluated after", passed.iter().copied().chain([value.id]));
        rows.conditions.push(Condition::of_success(terms, &Value { id, ..value.clone() }));
    }
}

/// Returns the values of those expressions that can fail.
pub(crate) fn fallible<'a>(exprs: &'a [Expr], values: &'a [Value]) -> impl Iterator<Item = &'a Value> {
    exprs.iter().zip(values).filter(|(expr, _)| can_fail(expr)).map(|(_, value)| value)
}

/// Returns whether an operator is a join that counts the pairs on which its condition fails.
pub(crate) fn counts_failed_pairs(graph: &JobGraph, operator: &Operator) -> bool {
    let OperatorSpec::Join(join) = &operator.spec else { return false };
    graph.options.table_group.is_some()
        && join.condition.as_ref().is_some_and(|condition| decode_logical(condition).is_ok_and(|it| can_fail(&it)))
}
