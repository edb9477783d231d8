//! Expression simplification rules used during planning. DataFusion's rules are not used, because some are valid only
//! in filters, where NULL is equivalent to FALSE.
//!
//! Every rule here is valid in three-valued logic, in any context. For example, `a IN (1) AND a IN (2)` does not become
//! FALSE, because it is NULL when `a` is NULL. A planner test compares the results with an evaluation that applies no
//! rules. The rule set is deliberately small, because the evaluator eliminates common subexpressions itself.

use std::ops::Not;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{InList, ScalarFunction};
use datafusion::logical_expr::{Between, BinaryExpr, Case, Like, Operator, lit};
use datafusion::prelude::Expr;

use crate::shape::{ExprType, is_large};
use crate::{budget, registry, types};

/// The maximum size of a folded constant. A larger one is computed by the job, so that it is not stored in the plan.
const CONSTANT_BYTES_MAX: usize = 1 << 20;

/// Simplifies an expression over `schema`, preserving its result type.
///
/// # Errors
/// Fails if the expression does not match the schema.
pub fn simplify(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    expr.transform_up(|expr| Ok(Transformed::yes(simpler(expr, schema)?))).data()
}

/// Simplifies the root of an expression whose children are already simplified.
///
/// # Errors
/// Fails if the expression does not match the schema.
pub fn simpler(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    budget::check();
    if is_constant(&expr) {
        // A constant that fails to evaluate, such as 1 / 0, is kept and fails when a row reaches it, as in Flink.
        let value = crate::evaluate(expr.clone()).ok().filter(|value| value.size() <= CONSTANT_BYTES_MAX);
        budget::charge(value.as_ref().map_or(0, ScalarValue::size));
        return Ok(value.map_or(expr, |value| Expr::Literal(value, None)));
    }
    if let Some([value, other]) = null_if_operands(&expr)
        && is_large(value)
        && !value.is_volatile()
        && !value.get_type(schema)?.is_nested()
    {
        return Ok(registry().function("$null_if")?.call(vec![value.clone(), other.clone()]));
    }
    Ok(match expr {
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
            joined(*left, op, *right)
        }
        Expr::BinaryExpr(BinaryExpr { ref left, op, ref right })
            if op.returns_null_on_null() && (is_null(left) || is_null(right)) =>
        {
            null_of(&expr, schema)?
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if op.supports_propagation() => {
            let (left, right) = uncast(*left, *right, schema)?;
            binary(left, op, right)
        }
        Expr::Not(operand) => negated(*operand, schema)?,
        Expr::Between(between) if is_plain(&between.expr, schema)? => bounded(between),
        Expr::InList(InList { expr, mut list, negated }) if list.len() == 1 => {
            binary(*expr, if negated { Operator::NotEq } else { Operator::Eq }, list.remove(0))
        }
        Expr::Case(ref case) if case.expr.is_none() => match chosen(case) {
            Some(chosen) => chosen,
            None => null_of(&expr, schema)?,
        },
        Expr::ScalarFunction(ScalarFunction { func, args }) if func.name() == "coalesce" => {
            let mut args = possible(args, schema)?;
            if args.len() == 1 { args.remove(0) } else { func.call(args) }
        }
        Expr::IsNull(operand) if !operand.nullable(schema)? => lit(false),
        Expr::IsNotNull(operand) if !operand.nullable(schema)? => lit(true),
        other => other,
    })
}

/// Returns whether the expression can be folded into a literal and is not already one.
fn is_constant(expr: &Expr) -> bool {
    if matches!(expr, Expr::Literal(..) | Expr::Column(_)) || expr.is_volatile_node() {
        return false;
    }
    let mut constant = true;
    let visited = expr.apply_children(|child| {
        constant &= matches!(child, Expr::Literal(..));
        Ok(TreeNodeRecursion::Continue)
    });
    constant && visited.is_ok()
}

/// Matches `CASE WHEN a = b THEN NULL ELSE a END`, which is the expansion of `NULLIF(a, b)`.
fn null_if_operands(expr: &Expr) -> Option<[&Expr; 2]> {
    let Expr::Case(Case { expr: None, when_then_expr, else_expr: Some(otherwise) }) = expr else { return None };
    let [(when, then)] = when_then_expr.as_slice() else { return None };
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = &**when else { return None };
    (is_null(then) && left == otherwise).then_some([&**left, &**right])
}

fn is_null(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal(value, _) if value.is_null())
}

fn null_of(expr: &Expr, schema: &DFSchema) -> Result<Expr> {
    Ok(Expr::Literal(ScalarValue::try_from(&expr.get_type(schema)?)?, None))
}

/// Returns the value of a TRUE or FALSE literal.
fn truth(expr: &Expr) -> Option<bool> {
    match expr {
        Expr::Literal(ScalarValue::Boolean(value), _) => *value,
        _ => None,
    }
}

/// Returns whether the expression is safe to duplicate and to rewrite with comparison rules that do not hold for NaN.
fn is_plain(expr: &Expr, schema: &DFSchema) -> Result<bool> {
    Ok(!is_large(expr) && !types::is_float(&expr.get_type(schema)?) && !expr.is_volatile())
}

/// Combines two operands with AND or OR and simplifies the result.
fn joined(left: Expr, op: Operator, right: Expr) -> Expr {
    // This value determines the result even if the other operand is NULL. Its opposite is the identity element.
    let decisive = op == Operator::Or;
    match (truth(&left), truth(&right)) {
        (Some(value), _) | (_, Some(value)) if value == decisive => return lit(decisive),
        (Some(_), _) => return right,
        (_, Some(_)) => return left,
        (None, None) => {}
    }
    if has_operand(&left, op, &right) {
        return left;
    }
    if has_operand(&right, op, &left) {
        return right;
    }
    // Absorption: A AND (A OR B) is A.
    let other = if op == Operator::And { Operator::Or } else { Operator::And };
    if is_joined(&right, other) && has_operand(&right, other, &left) {
        return left;
    }
    if is_joined(&left, other) && has_operand(&left, other, &right) {
        return right;
    }
    united(left, op, right)
}

fn is_joined(expr: &Expr, by: Operator) -> bool {
    matches!(expr, Expr::BinaryExpr(BinaryExpr { op, .. }) if *op == by)
}

/// Returns whether `operand` is deterministic and occurs in a chain of the operator `by`.
fn has_operand(chain: &Expr, by: Operator, operand: &Expr) -> bool {
    match chain {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if *op == by => {
            has_operand(left, by, operand) || has_operand(right, by, operand)
        }
        other => other == operand && !operand.is_volatile(),
    }
}

/// Rewrites `a = 1 OR a = 2` to `a IN (1, 2)`, and `a <> 1 AND a <> 2` to `a NOT IN (1, 2)`, which keeps long chains
/// flat.
fn united(left: Expr, op: Operator, right: Expr) -> Expr {
    let negated = op == Operator::And;
    match (listed(&left, negated), listed(&right, negated)) {
        (Some((subject, mut items)), Some((same, more))) if subject == same => {
            items.extend(more.iter().filter(|item| !items.contains(item)).cloned().collect::<Vec<_>>());
            subject.clone().in_list(items, negated)
        }
        _ => binary(left, op, right),
    }
}

/// Extracts the column and constants from `a = 1` or `a IN (1, 2)`. If `negated`, matches `a <> 1` or `a NOT IN (1, 2)`
/// instead.
fn listed(expr: &Expr, negated: bool) -> Option<(&Expr, Vec<Expr>)> {
    let equality = if negated { Operator::NotEq } else { Operator::Eq };
    let (subject, items) = match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if *op == equality => (&**left, vec![(**right).clone()]),
        Expr::InList(list) if list.negated == negated => (&*list.expr, list.list.clone()),
        _ => return None,
    };
    let constant = items.iter().all(|item| matches!(item, Expr::Literal(..)));
    (matches!(subject, Expr::Column(_)) && constant).then_some((subject, items))
}

/// Removes a lossless integer cast from a comparison with a constant, as in `CAST(a % 10 AS INT) = 3`.
fn uncast(left: Expr, right: Expr, schema: &DFSchema) -> Result<(Expr, Expr)> {
    let (Expr::Cast(cast), Expr::Literal(value, _)) = (&left, &right) else { return Ok((left, right)) };
    let from = cast.expr.get_type(schema)?;
    let to = cast.field.data_type();
    let fits = from.primitive_width() <= to.primitive_width() || is_joined(&cast.expr, Operator::Modulo);
    if !from.is_signed_integer() || !to.is_signed_integer() || !fits {
        return Ok((left, right));
    }
    match value.cast_to(&from) {
        Ok(same) if !same.is_null() => Ok(((*cast.expr).clone(), Expr::Literal(same, None))),
        _ => Ok((left, right)),
    }
}

/// Negates an expression, using the opposite operator instead of NOT where one exists.
fn negated(operand: Expr, schema: &DFSchema) -> Result<Expr> {
    Ok(match operand {
        Expr::Not(operand) => *operand,
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
            let other = if op == Operator::And { Operator::Or } else { Operator::And };
            joined(negated(*left, schema)?, other, negated(*right, schema)?)
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op.negate() {
            // Neither `a < NaN` nor `a >= NaN` is true.
            Some(opposite) if !types::is_float(&left.get_type(schema)?) => binary(*left, opposite, *right),
            _ => binary(*left, op, *right).not(),
        },
        Expr::InList(list) => Expr::InList(InList { negated: !list.negated, ..list }),
        Expr::Like(like) => Expr::Like(Like { negated: !like.negated, ..like }),
        Expr::IsNull(operand) => Expr::IsNotNull(operand),
        Expr::IsNotNull(operand) => Expr::IsNull(operand),
        Expr::IsTrue(operand) => Expr::IsNotTrue(operand),
        Expr::IsNotTrue(operand) => Expr::IsTrue(operand),
        Expr::IsFalse(operand) => Expr::IsNotFalse(operand),
        Expr::IsNotFalse(operand) => Expr::IsFalse(operand),
        other => other.not(),
    })
}

/// Rewrites BETWEEN as two comparisons, so that rules that look for bounds can recognize them.
fn bounded(between: Between) -> Expr {
    let Between { expr, negated, low, high } = between;
    let (below, op, above) = match negated {
        true => (Operator::Lt, Operator::Or, Operator::Gt),
        false => (Operator::GtEq, Operator::And, Operator::LtEq),
    };
    joined(binary((*expr).clone(), below, *low), op, binary(*expr, above, *high))
}

/// Removes the unreachable branches of a CASE. Returns `None` if no branch remains, so that the result is always NULL.
fn chosen(case: &Case) -> Option<Expr> {
    let mut whens = Vec::with_capacity(case.when_then_expr.len());
    let mut otherwise = case.else_expr.clone();
    for (when, then) in &case.when_then_expr {
        match (truth(when), is_null(when)) {
            (Some(true), _) => {
                otherwise = Some(then.clone());
                break;
            }
            (Some(false), _) | (None, true) => {}
            (None, false) => whens.push((when.clone(), then.clone())),
        }
    }
    if whens.is_empty() {
        return otherwise.map(|otherwise| *otherwise);
    }
    Some(Expr::Case(Case { expr: None, when_then_expr: whens, else_expr: otherwise }))
}

/// Returns the arguments of COALESCE that can be its result.
fn possible(args: Vec<Expr>, schema: &DFSchema) -> Result<Vec<Expr>> {
    let mut possible = Vec::with_capacity(args.len());
    let mut nulls = Vec::new();
    for arg in args {
        if is_null(&arg) {
            nulls.push(arg);
            continue;
        }
        let always = !arg.nullable(schema)?;
        possible.push(arg);
        if always {
            break;
        }
    }
    // If all arguments are NULL, keep one.
    if possible.is_empty() {
        possible.extend(nulls.pop());
    }
    Ok(possible)
}

fn binary(left: Expr, op: Operator, right: Expr) -> Expr {
    Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right)))
}
