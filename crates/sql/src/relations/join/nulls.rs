//! Simplifies outer joins whose null-padded rows are removed by a null-rejecting filter.

use datafusion::logical_expr::{BinaryExpr, Operator};
use datafusion::prelude::Expr;
use weir_functions::definition::Nulls;
use weir_functions::registry;
use weir_types::graph::JoinKind;

use crate::relations::column_index;

/// The columns that are assumed to be null, and whether to use the null propagation of functions.
struct Null<'f> {
    columns: &'f dyn Fn(usize) -> bool,
    knows_functions: bool,
}

/// Returns the simplest join kind that is equivalent to `kind` under the filter `conditions`. The kind is part of the
/// join's uid, so `knows_functions` must be false for joins that are planned as written.
pub(crate) fn without_padding(kind: JoinKind, conditions: &[Expr], width: usize, knows_functions: bool) -> JoinKind {
    let rejects = |columns: &dyn Fn(usize) -> bool| {
        conditions.iter().any(|condition| rejects_nulls(condition, &Null { columns, knows_functions }))
    };
    // The left columns are null-padded for unmatched right rows, and vice versa.
    let needs_left = rejects(&|column| column < width);
    let needs_right = rejects(&|column| column >= width);
    match kind {
        JoinKind::Left if needs_right => JoinKind::Inner,
        JoinKind::Right if needs_left => JoinKind::Inner,
        JoinKind::Full => match (needs_left, needs_right) {
            (true, true) => JoinKind::Inner,
            (true, false) => JoinKind::Left,
            (false, true) => JoinKind::Right,
            (false, false) => JoinKind::Full,
        },
        kind => kind,
    }
}

/// Returns whether a condition can never be true when all columns that it reads are null.
pub(crate) fn rejects_null_columns(condition: &Expr) -> bool {
    rejects_nulls(condition, &Null { columns: &|_| true, knows_functions: true })
}

/// Returns whether a condition can never be true when all the given columns are null.
fn rejects_nulls(condition: &Expr, columns: &Null<'_>) -> bool {
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            rejects_nulls(left, columns) || rejects_nulls(right, columns)
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            rejects_nulls(left, columns) && rejects_nulls(right, columns)
        }
        Expr::IsNotNull(operand) => is_null(operand, columns),
        Expr::IsTrue(operand) => rejects_nulls(operand, columns),
        condition => is_null(condition, columns),
    }
}

/// Returns whether an expression is always null when all the given columns are null.
fn is_null(expr: &Expr, columns: &Null<'_>) -> bool {
    if let Some(index) = column_index(expr) {
        return (columns.columns)(index);
    }
    let null = |expr: &Expr| is_null(expr, columns);
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            let strict =
                !matches!(op, Operator::And | Operator::Or | Operator::IsDistinctFrom | Operator::IsNotDistinctFrom);
            strict && (null(left) || null(right))
        }
        Expr::Not(operand) | Expr::Negative(operand) => null(operand),
        Expr::Cast(cast) => null(&cast.expr),
        Expr::Between(between) => null(&between.expr),
        Expr::Like(like) => null(&like.expr),
        Expr::InList(list) => null(&list.expr),
        Expr::ScalarFunction(call) => match call.func.name() {
            "$field" => call.args.first().is_some_and(null),
            _ if !columns.knows_functions => false,
            "$cast" | "$try_cast" => call.args.first().is_some_and(null),
            name => {
                let propagates = registry().lookup(name).is_some_and(|found| matches!(found.nulls, Nulls::Propagate));
                (propagates || name.starts_with("$decimal_")) && call.args.iter().any(null)
            }
        },
        _ => false,
    }
}
