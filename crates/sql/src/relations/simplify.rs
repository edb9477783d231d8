//! Simplifies expressions, and then adds the guards that preserve Flink's short-circuit evaluation.

use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{BinaryExpr, Case, Operator, lit};
use datafusion::prelude::Expr;
use weir_functions::budget;
pub(crate) use weir_functions::failure::can_fail;
use weir_functions::shape::is_large;
use weir_types::Result;

use super::column::{Column, internal, numbered_schema};

/// The maximum number of operands in a chain of ANDs or ORs that a job evaluates. Each operand adds a level of recursion.
const CHAIN_MAX: usize = 200;

/// Simplifies an expression over `columns` without changing its type.
pub(crate) fn simplify(expr: Expr, columns: &[Column]) -> Result<Expr> {
    let schema = numbered_schema(columns)?;
    weir_functions::simplify::simplify(expr, &schema).map_err(internal)
}

/// Splits a predicate into its conjuncts.
pub(crate) fn conjuncts(predicate: &Expr) -> Vec<Expr> {
    match predicate {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            let mut all = conjuncts(left);
            all.extend(conjuncts(right));
            all
        }
        other => vec![other.clone()],
    }
}

/// Combines expressions with AND. Returns `None` if there are none.
pub(crate) fn conjunction(exprs: impl IntoIterator<Item = Expr>) -> Option<Expr> {
    exprs.into_iter().reduce(Expr::and).inspect(budget::charge_expr)
}

/// Returns `expr` with each occurrence of `old` replaced by `new`.
pub(crate) fn replaced(expr: &Expr, old: &Expr, new: &Expr) -> Expr {
    let replaced = expr.clone().transform_down(|part| match part == *old {
        true => {
            budget::charge_expr(new);
            Ok(Transformed::new(new.clone(), true, TreeNodeRecursion::Jump))
        }
        false => Ok(Transformed::no(part)),
    });
    // Neither the closure nor the traversal can fail.
    replaced.data().unwrap_or_else(|_| expr.clone())
}

/// Makes AND and OR short-circuit as in Flink, so that `b <> 0 AND a / b > 1` cannot fail. They are rewritten as CASE,
/// because DataFusion may evaluate all operands for all rows, but evaluates a CASE branch only for the rows that reach
/// it.
pub(crate) fn guard(expr: Expr) -> Result<Expr> {
    guarded(expr).map_err(internal)
}

/// Adds the same guards as `guard` to a filter, where NULL is treated as FALSE.
pub(crate) fn guard_predicate(predicate: Expr) -> Result<Expr> {
    let operands = conjuncts(&predicate).into_iter().map(guard).collect::<Result<Vec<_>>>()?;
    let mut segments = segments(operands, Operator::And);
    let Some(last) = segments.pop() else { return Ok(predicate) };
    if segments.is_empty() {
        return Ok(last);
    }
    let whens = segments.into_iter().map(|segment| (Box::new(segment.is_not_true()), Box::new(lit(false)))).collect();
    Ok(Expr::Case(Case { expr: None, when_then_expr: whens, else_expr: Some(Box::new(last)) }))
}

fn guarded(expr: Expr) -> datafusion::common::Result<Expr> {
    let op = match &expr {
        Expr::BinaryExpr(BinaryExpr { op: op @ (Operator::And | Operator::Or), .. }) => *op,
        _ => return expr.map_children(|child| Ok(Transformed::yes(guarded(child)?))).data(),
    };
    let mut operands = Vec::new();
    flatten(expr, op, &mut operands);
    let operands = operands.into_iter().map(guarded).collect::<datafusion::common::Result<Vec<_>>>()?;
    let segments = segments(operands, op);
    let all = chain(segments.clone(), op);
    if segments.len() < 2 {
        return Ok(all);
    }
    if let [first, rest] = segments.as_slice()
        && (first.is_volatile() || (is_large(first) && !is_large(rest)))
    {
        budget::charge_expr(rest);
        // Use the first operand as the CASE operand, so that it is evaluated only once.
        let decisive = lit(op == Operator::Or);
        let unknown = lit(ScalarValue::Boolean(None));
        let whens = vec![(decisive.clone(), decisive), (lit(op == Operator::And), rest.clone())];
        let whens = whens.into_iter().map(|(when, then)| (Box::new(when), Box::new(then))).collect();
        let otherwise = Some(Box::new(binary(unknown, op, rest.clone())));
        return Ok(Expr::Case(Case {
            expr: Some(Box::new(first.clone())),
            when_then_expr: whens,
            else_expr: otherwise,
        }));
    }
    let decided = |segment: Expr| if op == Operator::And { segment.is_false() } else { segment.is_true() };
    let before = segments[..segments.len() - 1].iter().cloned().inspect(budget::charge_expr);
    let whens = before.map(|segment| (Box::new(decided(segment)), Box::new(lit(op == Operator::Or)))).collect();
    Ok(Expr::Case(Case { expr: None, when_then_expr: whens, else_expr: Some(Box::new(all)) }))
}

fn binary(left: Expr, op: Operator, right: Expr) -> Expr {
    Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right)))
}

fn flatten(expr: Expr, op: Operator, into: &mut Vec<Expr>) {
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op: found, right }) if found == op => {
            flatten(*left, op, into);
            flatten(*right, op, into);
        }
        other => into.push(other),
    }
}

/// Combines the operands with `op` into segments, starting a new segment at each operand that can fail.
fn segments(operands: Vec<Expr>, op: Operator) -> Vec<Expr> {
    let mut segments: Vec<Vec<Expr>> = Vec::new();
    for operand in operands {
        match segments.last_mut() {
            Some(last) if !can_fail(&operand) => last.push(operand),
            _ => segments.push(vec![operand]),
        }
    }
    segments.into_iter().map(|segment| chain(segment, op)).collect()
}

/// Combines the operands with AND or OR, in groups of at most [`CHAIN_MAX`].
fn chain(operands: Vec<Expr>, op: Operator) -> Expr {
    if operands.len() > CHAIN_MAX {
        return chain(operands.chunks(CHAIN_MAX).map(|group| chain(group.to_vec(), op)).collect(), op);
    }
    operands.into_iter().reduce(|left, right| binary(left, op, right)).unwrap_or_else(|| lit(op == Operator::And))
}

/// Returns the nesting depth of the expression's protobuf encoding. Beyond 100 levels, it is encoded in parts.
pub(crate) fn encoded_depth(expr: &Expr) -> usize {
    if let Expr::BinaryExpr(BinaryExpr { left, op, right }) = expr {
        // A chain of the same operator is encoded as a flat list.
        let mut deepest = encoded_depth(right);
        let mut rest = left.as_ref();
        while let Expr::BinaryExpr(BinaryExpr { left, op: same, right }) = rest
            && same == op
        {
            deepest = deepest.max(encoded_depth(right));
            rest = left;
        }
        return deepest.max(encoded_depth(rest)) + 2;
    }
    let own = if matches!(expr, Expr::Case(_)) { 3 } else { 2 };
    let mut deepest = 0;
    let visited = expr.apply_children(|child| {
        deepest = deepest.max(encoded_depth(child));
        Ok(TreeNodeRecursion::Continue)
    });
    debug_assert!(visited.is_ok(), "the closure never fails");
    deepest + own
}
