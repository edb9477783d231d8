//! The rules that make an expression simpler, for whoever plans one. DataFusion's own are not used: some of them hold for filters
//! only, where NULL is as good as FALSE.
//!
//! Each holds in three-valued logic, wherever the expression stands: `a IN (1) AND a IN (2)` is not FALSE, as it is NULL for
//! a NULL. A test of the planner compares what comes out with an evaluation that knows none of them. What is not
//! gained by a rule here is not worth one: whatever evaluates expressions shares equal parts itself.

use std::ops::Not;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{InList, ScalarFunction};
use datafusion::logical_expr::{Between, BinaryExpr, Case, ExprSchemable, Like, Operator, lit};
use datafusion::prelude::Expr;

use crate::types;

/// Makes an expression simpler over columns of this schema. The type of the result stays.
///
/// # Errors
/// If it does not fit the schema.
pub fn simplify(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    expr.transform_up(|expr| Ok(Transformed::yes(simpler(expr, schema)?))).data()
}

/// A simpler form of an expression whose parts are simple already.
///
/// # Errors
/// If it does not fit the schema.
pub fn simpler(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    if is_constant(&expr) {
        // What cannot be computed (1 / 0) stays, and fails when a row meets it, as it would in Flink.
        return Ok(crate::evaluate(expr.clone()).map_or(expr, |value| Expr::Literal(value, None)));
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

/// Whether an expression has the same value for every row, and is none yet.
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

fn is_null(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal(value, _) if value.is_null())
}

fn null_of(expr: &Expr, schema: &DFSchema) -> Result<Expr> {
    Ok(Expr::Literal(ScalarValue::try_from(&expr.get_type(schema)?)?, None))
}

/// A literal TRUE or FALSE.
fn truth(expr: &Expr) -> Option<bool> {
    match expr {
        Expr::Literal(ScalarValue::Boolean(value), _) => *value,
        _ => None,
    }
}

/// Whether it may be repeated, and compared by rules that do not hold for a NaN.
fn is_plain(expr: &Expr, schema: &DFSchema) -> Result<bool> {
    Ok(!types::is_float(&expr.get_type(schema)?) && !expr.is_volatile())
}

/// Two operands of AND or OR.
fn joined(left: Expr, op: Operator, right: Expr) -> Expr {
    // What decides the result whatever the other side is, NULL included; its opposite decides nothing.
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
    // A AND (A OR B)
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

/// Whether a chain of this operator has an operand, which gives the same value every time.
fn has_operand(chain: &Expr, by: Operator, operand: &Expr) -> bool {
    match chain {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if *op == by => {
            has_operand(left, by, operand) || has_operand(right, by, operand)
        }
        other => other == operand && !operand.is_volatile(),
    }
}

/// `a = 1 OR a = 2` as `a IN (1, 2)`, and `a <> 1 AND a <> 2` as `a NOT IN (1, 2)`: so that long chains stay flat.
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

/// The column and the constants of `a = 1` and `a IN (1, 2)`, or else of `a <> 1` and `a NOT IN (1, 2)`.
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

/// An integer that is compared with a constant, without a cast that every value fits: `CAST(a % 10 AS INT) = 3`.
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

/// NOT of an operand: the opposite of what it says, where there is one.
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

/// BETWEEN as two comparisons, which whoever looks for bounds can read.
fn bounded(between: Between) -> Expr {
    let Between { expr, negated, low, high } = between;
    let (below, op, above) = match negated {
        true => (Operator::Lt, Operator::Or, Operator::Gt),
        false => (Operator::GtEq, Operator::And, Operator::LtEq),
    };
    joined(binary((*expr).clone(), below, *low), op, binary(*expr, above, *high))
}

/// A CASE without the branches that no row takes; none if it is always NULL.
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

/// The arguments of COALESCE that some row may get.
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
    // Of NULLs alone, one is left.
    if possible.is_empty() {
        possible.extend(nulls.pop());
    }
    Ok(possible)
}

fn binary(left: Expr, op: Operator, right: Expr) -> Expr {
    Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right)))
}
