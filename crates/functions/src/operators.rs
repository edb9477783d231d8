//! What makes a planned expression ready to run: operators whose results are Flink's where DataFusion and Arrow have others
//! become calls of functions, and functions without code of their own become what they stand for.
//!
//! Plans hold the plain forms, so that rules can read them. Whoever evaluates one, at a constant or over a batch, calls
//! [`runnable`] first: to Arrow, NaN equals NaN, 0.0 is more than -0.0, and the smallest INT cannot be divided by -1.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue, plan_err};
use datafusion::logical_expr::expr::{InList, ScalarFunction};
use datafusion::logical_expr::{Between, BinaryExpr, Case, ExprSchemable, Operator};
use datafusion::prelude::Expr;

use crate::scalar::seeded;
use crate::{registry, types};

/// Comparisons of FLOAT and DOUBLE, and the functions that compare as Java does.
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

/// The same for ROWs, ARRAYs and MAPs, which are equal or not, and have no order.
const COMPARISONS_OF_PARTS: [(Operator, &str); 4] = [
    (Operator::Eq, "$nested_eq"),
    (Operator::NotEq, "$nested_not_eq"),
    (Operator::IsDistinctFrom, "$nested_distinct"),
    (Operator::IsNotDistinctFrom, "$nested_same"),
];

/// The expression in the form that is evaluated.
///
/// # Errors
/// For an expression that does not fit the schema.
pub(crate) fn runnable(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    expr.transform_up(|expr| {
        Ok(match expr {
            Expr::BinaryExpr(binary) => binary_as_call(binary, schema)?,
            // Written out, the operand would be computed twice.
            Expr::Between(Between { expr, negated, low, high }) if expr.is_volatile() => {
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
            // Java's quotient wraps. Where a constant says that this cannot be, Arrow's division stays, which is faster.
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

/// The opposite of a constant, as Java has it: of the smallest integer, which has none, itself.
pub fn negated(value: &ScalarValue) -> Option<ScalarValue> {
    Some(match value {
        ScalarValue::Int8(Some(number)) => number.wrapping_neg().into(),
        ScalarValue::Int16(Some(number)) => number.wrapping_neg().into(),
        ScalarValue::Int32(Some(number)) => number.wrapping_neg().into(),
        ScalarValue::Int64(Some(number)) => number.wrapping_neg().into(),
        other => other.arithmetic_negate().ok()?,
    })
}

/// COALESCE: what stands behind a value that is there is not computed, and cannot fail.
fn first_not_null(mut args: Vec<Expr>) -> Result<Expr> {
    if args.iter().any(Expr::is_volatile) {
        return call("$first_present", args);
    }
    let Some(last) = args.pop() else { return plan_err!("COALESCE without arguments") };
    if args.is_empty() {
        return Ok(last);
    }
    let whens = args.into_iter().map(|arg| (Box::new(arg.clone().is_not_null()), Box::new(arg))).collect();
    Ok(Expr::Case(Case { expr: None, when_then_expr: whens, else_expr: Some(Box::new(last)) }))
}
