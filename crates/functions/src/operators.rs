//! Rewrites planned expressions so that they evaluate with Flink's semantics.
//!
//! Operators for which DataFusion and Arrow differ from Flink become function calls, and functions without their own
//! implementation are expanded. In Arrow, for example, NaN equals NaN, 0.0 is greater than -0.0, and dividing the
//! smallest INT by -1 fails.
//!
//! Plans keep the plain forms, so that optimiser rules can match them. Call [`runnable`] before evaluating an
//! expression, whether as a constant or over a batch.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue, plan_err};
use datafusion::logical_expr::expr::{InList, ScalarFunction};
use datafusion::logical_expr::{Between, BinaryExpr, Case, Operator, lit};
use datafusion::prelude::Expr;

use crate::scalar::seeded;
use crate::shape::{ANALYSED_DEPTH_MAX, ExprType, Shape, is_large};
use crate::{registry, types};

/// The comparison operators for FLOAT and DOUBLE, and the functions that implement them with Java's semantics.
const COMPARISONS: [(Operator, &str); 8] = [
    (Operator::Eq, "$float_eq"),
    (Operator::NotEq, "$float_not_eq"),
    (Operator::Lt, "$float_lt"),
    (Operator::LtEq, "$float_lt_eq"),
    (Operator::Gt, "$float_gt"),
    (Operator::GtEq, "$float_gt_eq"),
    (Operator::IsDistinctFrom, "$float_distinct"),
    (Operator::IsNotDistinctFrom, "$float_same"),
];

/// The equality operators for ROW, ARRAY and MAP, and their functions. These types have no ordering.
const COMPARISONS_OF_PARTS: [(Operator, &str); 4] = [
    (Operator::Eq, "$nested_eq"),
    (Operator::NotEq, "$nested_not_eq"),
    (Operator::IsDistinctFrom, "$nested_distinct"),
    (Operator::IsNotDistinctFrom, "$nested_same"),
];

/// The maximum number of strings that `||` joins without a check of their size.
const CONCATENATED_MAX: usize = 4;

/// Rewrites an expression into the form that is evaluated.
///
/// # Errors
/// If the expression does not match the schema.
pub(crate) fn runnable(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    expr.transform_up(|expr| {
        Ok(match expr {
            // Unlike the operator, the function limits the size of its result.
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::StringConcat, right })
                if concatenated(&left) + concatenated(&right) > CONCATENATED_MAX =>
            {
                Transformed::yes(call("concat", vec![*left, *right])?)
            }
            // DataFusion evaluates the conditions to infer nullability, which doubles the work at each nested CASE. It
            // does not do so if the CASE has an operand.
            Expr::Case(case) if case.expr.is_none() && has_deep_case_in_condition(&case) => {
                Transformed::yes(Expr::Case(Case { expr: Some(Box::new(lit(true))), ..case }))
            }
            Expr::BinaryExpr(binary) => binary_as_call(binary, schema)?,
            // Expanding BETWEEN into two comparisons would evaluate the operand twice.
            Expr::Between(Between { expr, negated, low, high }) if expr.is_volatile() || is_large(&expr) => {
                let between = call("$between", vec![*expr, *low, *high])?;
                Transformed::yes(if negated { Expr::Not(Box::new(between)) } else { between })
            }
            Expr::Between(between) if is_float(&between.expr, schema)? => Transformed::yes(within(between)?),
            Expr::InList(InList { expr, list, negated }) if is_float(&expr, schema)? => {
                let found = call("$float_in", std::iter::once(*expr).chain(list).collect())?;
                Transformed::yes(if negated { Expr::Not(Box::new(found)) } else { found })
            }
            Expr::Negative(ref operand) => match &**operand {
                Expr::Literal(value, _) => match negated(value) {
                    Some(value) => Transformed::yes(Expr::Literal(value, None)),
                    None => Transformed::no(expr),
                },
                _ => Transformed::no(expr),
            },
            Expr::ScalarFunction(ScalarFunction { func, args }) if func.name() == "coalesce" => {
                Transformed::yes(first_not_null(args)?)
            }
            Expr::ScalarFunction(call) => match seeded::with_sequence(&call) {
                Some(sequence) => Transformed::yes(sequence),
                None => Transformed::no(Expr::ScalarFunction(call)),
            },
            other => Transformed::no(other),
        })
    })
    .data()
}

fn call(name: &str, arguments: Vec<Expr>) -> Result<Expr> {
    Ok(Expr::ScalarFunction(ScalarFunction::new_udf(registry().function(name)?, arguments)))
}

/// Returns the number of strings that an expression joins with `||`.
fn concatenated(expr: &Expr) -> usize {
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::StringConcat, right }) => {
            concatenated(left) + concatenated(right)
        }
        _ => 1,
    }
}

fn has_deep_case_in_condition(case: &Case) -> bool {
    case.when_then_expr.iter().any(|(when, _)| {
        Shape::of(when).depth > ANALYSED_DEPTH_MAX
            && when.exists(|node| Ok(matches!(node, Expr::Case(_)))).unwrap_or(true)
    })
}

fn is_float(expr: &Expr, schema: &DFSchema) -> Result<bool> {
    Ok(types::is_float(&expr.get_type(schema)?))
}

fn binary_as_call(binary: BinaryExpr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let BinaryExpr { left, op, right } = binary;
    let compares =
        |known: &[(Operator, &'static str)]| known.iter().find(|(known, _)| *known == op).map(|known| known.1);
    let name = match (compares(&COMPARISONS), compares(&COMPARISONS_OF_PARTS)) {
        (Some(name), _) if is_float(&left, schema)? => Some(name),
        (_, Some(name)) if left.get_type(schema)?.is_nested() => Some(name),
        (None, _) if op == Operator::Divide && may_be_minus_one(&right) => {
            // Java's division wraps on overflow. Arrow's faster division is kept if a constant divisor rules out an
            // overflow.
            left.get_type(schema)?.is_signed_integer().then_some("$divide")
        }
        _ => None,
    };
    Ok(match name {
        Some(name) => Transformed::yes(call(name, vec![*left, *right])?),
        None => Transformed::no(Expr::BinaryExpr(BinaryExpr { left, op, right })),
    })
}

fn may_be_minus_one(divisor: &Expr) -> bool {
    match divisor {
        Expr::Literal(value, _) => ScalarValue::new_negative_one(&value.data_type()).is_ok_and(|one| one == *value),
        _ => true,
    }
}

fn within(between: Between) -> Result<Expr> {
    let Between { expr, negated, low, high } = between;
    let within = call("$float_gt_eq", vec![(*expr).clone(), *low])?.and(call("$float_lt_eq", vec![*expr, *high])?);
    Ok(if negated { Expr::Not(Box::new(within)) } else { within })
}

/// Negates a constant as Java does, so the smallest integer is its own negation.
pub fn negated(value: &ScalarValue) -> Option<ScalarValue> {
    Some(match value {
        ScalarValue::Int8(Some(number)) => number.wrapping_neg().into(),
        ScalarValue::Int16(Some(number)) => number.wrapping_neg().into(),
        ScalarValue::Int32(Some(number)) => number.wrapping_neg().into(),
        ScalarValue::Int64(Some(number)) => number.wrapping_neg().into(),
        other => other.arithmetic_negate().ok()?,
    })
}

/// Expands COALESCE to a CASE, so that the arguments after the first non-null one are not evaluated and cannot fail.
/// With a volatile argument, calls `$first_present` instead. With a large one, leaves the call to [`crate::coalesce`].
fn first_not_null(mut args: Vec<Expr>) -> Result<Expr> {
    if args.iter().any(Expr::is_volatile) {
        return call("$first_present", args);
    }
    if args.iter().rev().skip(1).any(is_large) {
        return call("coalesce", args);
    }
    let Some(last) = args.pop() else { return plan_err!("COALESCE without arguments") };
    if args.is_empty() {
        return Ok(last);
    }
    let whens = args.into_iter().map(|arg| (Box::new(arg.clone().is_not_null()), Box::new(arg))).collect();
    Ok(Expr::Case(Case { expr: None, when_then_expr: whens, else_expr: Some(Box::new(last)) }))
}
