//! Removes the columns that nothing uses.

use crate::plan::{ColumnSet, Expr, ExprKind, Relation, SetOperator};

/// Prunes a relation of which later operators use the columns in `used`, and adds those that it uses itself.
pub(super) fn prune(relation: &mut Relation, used: &mut ColumnSet) {
    match relation {
        Relation::Scan { columns, .. } | Relation::IndexScan { columns, .. } => {
            columns.retain(|(column, _)| used.contains(column));
        }
        Relation::Project { input, columns } => {
            columns.retain(|(column, value)| used.contains(column) || value.references().is_volatile);
            if columns.is_empty() {
                *relation = input.take();
                return prune(relation, used);
            }
        }
        Relation::Window { input, calls, .. } => {
            calls.retain(|(column, _)| used.contains(column));
            if calls.is_empty() {
                *relation = input.take();
                return prune(relation, used);
            }
        }
        Relation::Aggregate { calls, .. } => calls.retain(|(column, _)| used.contains(column)),
        Relation::SetOperation { operator: SetOperator::UnionAll, operands, columns } => {
            for operand in operands {
                let mut results = columns.iter();
                operand.columns.retain(|_| results.next().is_some_and(|column| used.contains(column)));
            }
            columns.retain(|column| used.contains(column));
        }
        _ => {}
    }
    used.extend(relation.operands().into_iter().flat_map(|operand| &operand.columns));
    relation.expressions_mut().into_iter().for_each(|expr| prune_expr(expr, used));
    relation.inputs_mut().into_iter().rev().for_each(|input| prune(input, used));
}

fn prune_expr(expr: &mut Expr, used: &mut ColumnSet) {
    expr.operands_mut().into_iter().for_each(|operand| prune_expr(operand, used));
    match &mut expr.kind {
        ExprKind::Column(column) => used.extend([*column]),
        ExprKind::Subquery(subquery) => prune(&mut subquery.input, used),
        _ => {}
    }
}
