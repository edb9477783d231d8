//! What follows from a condition that has to be true.

use datafusion::logical_expr::{BinaryExpr, ExprSchemable, Operator};
use datafusion::prelude::Expr;
use weir_functions::types;

use crate::relations::join::Reads;
use crate::relations::simplify::{can_fail, conjunction, conjuncts, encoded_depth, replaced};
use crate::relations::{Rel, numbered_schema};

/// Deepest filter that is moved: what is put around it on its way must still fit.
const DEPTH_MAX: usize = 40;

/// Whether a filter may be asked of more rows than the script asks it of, and more than once.
pub(super) fn is_movable(filter: &Expr) -> bool {
    !filter.is_volatile() && !can_fail(filter) && encoded_depth(filter) <= DEPTH_MAX
}

fn disjuncts(condition: &Expr) -> Vec<&Expr> {
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => [disjuncts(left), disjuncts(right)].concat(),
        other => vec![other],
    }
}

/// Whether two conditions are one, but for the order of an equality's sides.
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

/// Conditions that are all true where this one is: what all branches of an OR share, and then what is left of it.
pub(super) fn factored(condition: &Expr) -> Vec<Expr> {
    let branches: Vec<Vec<Expr>> = disjuncts(condition).into_iter().map(conjuncts).collect();
    let [first, others @ ..] = branches.as_slice() else { return Vec::new() };
    if others.is_empty() || condition.is_volatile() {
        return vec![condition.clone()];
    }
    if let Some(equal) = equal_or_both_null(&branches) {
        return vec![equal];
    }
    // The very first part is computed of every row in any case.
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
    // A branch of which nothing is left is true.
    let rest = branches.iter().map(rest).collect::<Option<Vec<_>>>().and_then(|rest| rest.into_iter().reduce(Expr::or));
    shared.iter().flat_map(factored).chain(rest).collect()
}

/// `a = b OR (a IS NULL AND b IS NULL)`, as those write it who have no IS NOT DISTINCT FROM.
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

/// What an OR about both sides of a join says of one of them, if each of its branches says something.
pub(super) fn implied(condition: &Expr, width: usize, side: Reads) -> Option<Expr> {
    let branches = disjuncts(condition);
    let of_side = |branch: &&Expr| {
        conjunction(conjuncts(branch).into_iter().filter(|part| Reads::of(part, width) == side && is_movable(part)))
    };
    let said = branches.iter().map(of_side).collect::<Option<Vec<_>>>().filter(|said| said.len() > 1)?;
    said.into_iter().reduce(Expr::or)
}

/// What a condition compares with constants, if it does nothing else: it holds for whatever is equal to that as well.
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

/// Whether values of an expression that are equal are the same: -0 equals 0, and a filter can tell them apart.
pub(super) fn is_exact(expr: &Expr, over: &Rel) -> bool {
    let data_type = numbered_schema(&over.columns).ok().and_then(|schema| expr.get_type(&schema).ok());
    data_type.is_some_and(|data_type| !types::is_float(&data_type) && !data_type.is_nested())
}

/// What filters say of one expression, said of another that is the same.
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
