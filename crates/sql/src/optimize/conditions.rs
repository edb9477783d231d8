//! Derives the predicates that a condition implies.

use datafusion::logical_expr::{BinaryExpr, Operator};
use datafusion::prelude::Expr;
use weir_functions::shape::ExprType;
use weir_functions::types;

use crate::relations::join::Reads;
use crate::relations::simplify::{can_fail, conjunction, conjuncts, encoded_depth, replaced};
use crate::relations::{Rel, numbered_schema};

/// The maximum encoded depth of a filter that may be pushed down. It leaves headroom for later wrapping.
const DEPTH_MAX: usize = 40;

/// Returns whether a filter may safely be evaluated more than once, and on more rows than the script specifies.
pub(super) fn is_movable(filter: &Expr) -> bool {
    !filter.is_volatile() && !can_fail(filter) && encoded_depth(filter) <= DEPTH_MAX
}

fn disjuncts(condition: &Expr) -> Vec<&Expr> {
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => [disjuncts(left), disjuncts(right)].concat(),
        other => vec![other],
    }
}

/// Returns whether two conditions are the same, ignoring the order of an equality's operands.
fn is_same(one: &Expr, other: &Expr) -> bool {
    match (one, other) {
        (Expr::BinaryExpr(a), Expr::BinaryExpr(b)) if a.op == b.op && is_equality(a.op) => {
            one == other || (a.left == b.right && a.right == b.left)
        }
        _ => one == other,
    }
}

fn is_equality(op: Operator) -> bool {
    matches!(op, Operator::Eq | Operator::IsNotDistinctFrom)
}

/// Factors an OR into conjuncts: first those that all its branches share, then the remaining disjunction.
pub(super) fn factored(condition: &Expr) -> Vec<Expr> {
    let branches: Vec<Vec<Expr>> = disjuncts(condition).into_iter().map(conjuncts).collect();
    let [first, others @ ..] = branches.as_slice() else { return Vec::new() };
    if others.is_empty() || condition.is_volatile() {
        return vec![condition.clone()];
    }
    if let Some(equal) = equal_or_both_null(&branches) {
        return vec![equal];
    }
    // The first conjunct is evaluated for every row anyway, so it may be factored out even if it can fail.
    let is_shared = |(place, part): &(usize, &Expr)| {
        (*place == 0 || !can_fail(part)) && others.iter().all(|branch| branch.iter().any(|own| is_same(own, part)))
    };
    let shared: Vec<Expr> = first.iter().enumerate().filter(is_shared).map(|(_, part)| part.clone()).collect();
    if shared.is_empty() {
        return vec![condition.clone()];
    }
    let rest = |branch: &Vec<Expr>| {
        conjunction(branch.iter().filter(|own| !shared.iter().any(|part| is_same(own, part))).cloned())
    };
    // A branch with no remaining conjuncts is true, and so is the whole disjunction.
    let rest = branches.iter().map(rest).collect::<Option<Vec<_>>>().and_then(|rest| rest.into_iter().reduce(Expr::or));
    shared.iter().flat_map(factored).chain(rest).collect()
}

/// Rewrites `a = b OR (a IS NULL AND b IS NULL)` as `a IS NOT DISTINCT FROM b`.
fn equal_or_both_null(branches: &[Vec<Expr>]) -> Option<Expr> {
    let [one, other] = branches else { return None };
    [(one, other), (other, one)].into_iter().find_map(|(equal, nulls)| {
        let ([Expr::BinaryExpr(equal)], [Expr::IsNull(a), Expr::IsNull(b)]) = (equal.as_slice(), nulls.as_slice())
        else {
            return None;
        };
        let is_side =
            |side: &Expr, null: &Expr| side == null || matches!(side, Expr::Cast(cast) if *cast.expr == *null);
        let are_sides = |a, b| is_side(&equal.left, a) && is_side(&equal.right, b);
        (equal.op == Operator::Eq && (are_sides(a, b) || are_sides(b, a)))
            .then(|| Expr::BinaryExpr(BinaryExpr { op: Operator::IsNotDistinctFrom, ..equal.clone() }))
    })
}

/// Derives a filter for one side of a join from an OR over both sides, if every branch constrains that side.
pub(super) fn implied(condition: &Expr, width: usize, side: Reads) -> Option<Expr> {
    let branches = disjuncts(condition);
    let of_side = |branch: &&Expr| {
        conjunction(conjuncts(branch).into_iter().filter(|part| Reads::of(part, width) == side && is_movable(part)))
    };
    let said = branches.iter().map(of_side).collect::<Option<Vec<_>>>().filter(|said| said.len() > 1)?;
    said.into_iter().reduce(Expr::or)
}

/// Returns whether a join can find the pairs that satisfy a conjunct through an index, because it compares the two inputs or is
/// an OR whose branches all do. The left input has `width` columns.
pub(super) fn is_searchable(condition: &Expr, width: usize) -> bool {
    let compares = |one: &Expr, other: &Expr| {
        let sides = (Reads::of(one, width), Reads::of(other, width));
        matches!(sides, (Reads::Left, Reads::Right) | (Reads::Right, Reads::Left))
    };
    let is_bound = |conjunct: &Expr| match conjunct {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            (is_order(*op) || *op == Operator::Eq) && compares(left, right)
        }
        Expr::Between(range) => {
            !range.negated && [&range.low, &range.high].iter().any(|end| compares(&range.expr, end))
        }
        _ => false,
    };
    disjuncts(condition).into_iter().all(|branch| match branch {
        Expr::InList(list) => !list.negated && list.list.iter().all(|item| compares(&list.expr, item)),
        _ => conjuncts(branch).iter().any(is_bound),
    })
}

/// Returns the expression that a condition compares with constants, if that is all the condition does. Such a condition
/// also holds for any equal expression.
pub(super) fn subject(condition: &Expr) -> Option<&Expr> {
    let is_constant = |expr: &Expr| !expr.any_column_refs();
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or | Operator::And, right }) => {
            subject(left).filter(|left| Some(*left) == subject(right))
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(*op) => {
            match (is_constant(left), is_constant(right)) {
                (false, true) => Some(left),
                (true, false) => Some(right),
                _ => None,
            }
        }
        Expr::Between(between) if is_constant(&between.low) && is_constant(&between.high) => Some(&between.expr),
        Expr::InList(list) if list.list.iter().all(is_constant) => Some(&list.expr),
        Expr::Like(like) if is_constant(&like.pattern) => Some(&like.expr),
        _ => None,
    }
}

/// Returns whether equal values of an expression are identical. For floats, -0 equals 0 but a filter can distinguish
/// them.
pub(super) fn is_exact(expr: &Expr, over: &Rel) -> bool {
    let data_type = numbered_schema(&over.columns).ok().and_then(|schema| expr.get_type(&schema).ok());
    data_type.is_some_and(|data_type| !types::is_float(&data_type) && !data_type.is_nested())
}

/// Returns the filters on `other` that follow from the filters on `one`, given that the two are equal.
pub(super) fn following(filters: &[Expr], one: &Expr, other: &Expr) -> Vec<Expr> {
    let of_one = filters.iter().filter(|filter| subject(filter) == Some(one) && is_movable(filter));
    of_one.map(|filter| replaced(filter, one, other)).filter(is_movable).collect()
}

pub(super) fn is_order(op: Operator) -> bool {
    matches!(op, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq)
}

fn is_comparison(op: Operator) -> bool {
    is_order(op) || matches!(op, Operator::Eq | Operator::NotEq)
}
