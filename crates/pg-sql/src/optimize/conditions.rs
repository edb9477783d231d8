//! Builds and classifies conditions.

use weir_pg_types::{Datum, Type};

use crate::plan::{ColumnSet, Expr, ExprKind};

pub(super) fn boolean(kind: ExprKind) -> Expr {
    Expr { kind, data_type: Type::BOOL, modifier: None }
}

pub(super) fn constant(expr: &Expr) -> Option<&Datum> {
    if let ExprKind::Constant(value) = &expr.kind { Some(value) } else { None }
}

/// Moves an expression out, and leaves NULL.
pub(super) fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, boolean(ExprKind::Constant(Datum::Null)))
}

/// Returns the conditions that must all hold for this one to hold.
pub(super) fn into_conjuncts(condition: Expr) -> Vec<Expr> {
    match condition.kind {
        ExprKind::And(operands) => operands.into_iter().flat_map(into_conjuncts).collect(),
        ExprKind::Or(alternatives) => factor(alternatives),
        ExprKind::Constant(Datum::Bool(true)) => Vec::new(),
        _ => vec![condition],
    }
}

/// Rewrites `(a AND b) OR (a AND c)` as `a` and `b OR c`, so that a join finds a key which every alternative repeats.
fn factor(alternatives: Vec<Expr>) -> Vec<Expr> {
    let is_common = |part: &&Expr| alternatives.iter().all(|other| other.conjuncts().contains(part)) && !can_fail(part);
    let parts = alternatives.first().map_or(&[][..], Expr::conjuncts);
    let mut conditions: Vec<Expr> = parts.iter().filter(is_common).cloned().collect();
    let without_common = |alternative: Expr| {
        if conditions.is_empty() {
            return alternative;
        }
        conjunction(alternative.conjuncts().iter().filter(|part| !conditions.contains(part)).cloned().collect())
    };
    let remainder = boolean(ExprKind::Or(alternatives.into_iter().map(without_common).collect()));
    conditions.push(remainder);
    conditions
}

/// Combines conditions with `AND`. Those that cannot fail are cheap and come first, and the others keep their order.
pub(super) fn conjunction(mut conditions: Vec<Expr>) -> Expr {
    conditions.sort_by_cached_key(can_fail);
    boolean(ExprKind::And(conditions))
}

/// Returns whether the evaluation of an expression might raise an error.
pub(super) fn can_fail(expr: &Expr) -> bool {
    let expr = expr.without_relabelling();
    matches!(expr.kind, ExprKind::Call(_) | ExprKind::Cast(_) | ExprKind::Subquery(_))
        || expr.operands().into_iter().any(can_fail)
}

/// Returns true only if a condition cannot hold when all these columns are NULL.
pub(super) fn rejects_nulls(condition: &Expr, columns: &ColumnSet) -> bool {
    match &condition.kind {
        ExprKind::And(operands) => operands.iter().any(|operand| rejects_nulls(operand, columns)),
        ExprKind::Or(operands) => operands.iter().all(|operand| rejects_nulls(operand, columns)),
        ExprKind::AnyElement { array, test, .. } => is_null_with(array, columns) || rejects_nulls(test, columns),
        ExprKind::Not(operand) => match &operand.kind {
            ExprKind::IsNull(value) => is_null_with(value, columns),
            _ => is_null_with(operand, columns),
        },
        _ => is_null_with(condition, columns),
    }
}

/// Returns true only if an expression is NULL when all these columns are.
fn is_null_with(expr: &Expr, columns: &ColumnSet) -> bool {
    let is_strict = match &expr.kind {
        ExprKind::Column(column) => return columns.contains(column),
        ExprKind::Call(call) => call.function.is_strict,
        ExprKind::Cast(_) | ExprKind::Compare(..) | ExprKind::Not(_) | ExprKind::Field(..) => true,
        _ => false,
    };
    is_strict && expr.operands().into_iter().any(|operand| is_null_with(operand, columns))
}

/// Removes and returns the conditions that are not volatile and use none of these columns.
pub(super) fn extract_independent(conditions: &mut Vec<Expr>, columns: &ColumnSet) -> Vec<Expr> {
    conditions.extract_if(.., |condition| is_independent(condition, columns)).collect()
}

/// Returns whether an expression is not volatile and uses none of these columns.
pub(super) fn is_independent(expr: &Expr, columns: &ColumnSet) -> bool {
    let references = expr.references();
    !references.is_volatile && references.columns.is_disjoint(columns)
}
