//! Gives casts, comparisons and functions the results that they have in PostgreSQL. No rule changes a result's type.

use arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::functions::datetime::to_local_time;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Operator, cast, lit};

use super::kernel::Kernel;
use super::{INTERVAL, LOCAL_TIMESTAMP, is_instant, with_operands};
use crate::sql::parameters::without_offset;

/// Returns the replacement of an expression whose operands have been coerced, if it needs one.
pub(super) fn replacement(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    let type_of = |expr: &Expr| expr.get_type(schema).ok();
    let by_length = |first: &Expr| {
        length_of_interval(first, schema)?;
        with_operands(expr, &|operand| length_of_interval(operand, schema))
    };
    match expr {
        Expr::Cast(conversion) => converted(&conversion.expr, &type_of(&conversion.expr)?, type_of(expr)?),
        Expr::BinaryExpr(binary) if is_comparison(binary.op) => by_length(&binary.left),
        Expr::Between(between) => by_length(&between.expr),
        Expr::InList(test) => by_length(&test.expr),
        Expr::ScalarFunction(call) => {
            let kernel = match (call.name(), type_of(expr)?) {
                ("greatest", INTERVAL) => Kernel::LongestInterval,
                ("least", INTERVAL) => Kernel::ShortestInterval,
                _ => return None,
            };
            Some(kernel.call(call.args.clone()))
        }
        _ => None,
    }
}

/// Makes a sort order intervals by their lengths.
pub(super) fn sort_intervals(node: LogicalPlan) -> Transformed<LogicalPlan> {
    let LogicalPlan::Sort(mut sort) = node else { return Transformed::no(node) };
    for key in &mut sort.expr {
        if let Some(length) = length_of_interval(&key.expr, sort.input.schema()) {
            key.expr = length;
        }
    }
    Transformed::yes(LogicalPlan::Sort(sort))
}

fn is_comparison(operator: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(operator, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}

/// Arrow compares intervals field by field, so that one day would exceed any number of hours.
fn length_of_interval(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    let is_interval = matches!(expr.get_type(schema).ok()?, DataType::Interval(_));
    is_interval.then(|| Kernel::IntervalLength.call(vec![expr.clone()]))
}

fn converted(operand: &Expr, source: &DataType, target: DataType) -> Option<Expr> {
    let operand = operand.clone();
    let intermediate = match (source, &target) {
        // Arrow truncates in a cast to an integer, but rounds in one to a decimal.
        _ if target.is_integer() && (source.is_floating() || source.is_decimal()) => {
            cast(operand, DataType::Decimal128(38, 0))
        }
        (_, DataType::Timestamp(_, None)) if is_instant(source) => to_local_time().call(vec![operand]),
        (DataType::Date32, _) if is_instant(&target) => cast(operand, LOCAL_TIMESTAMP),
        (DataType::Timestamp(..) | DataType::Duration(_) | DataType::Interval(_), _) if target.is_string() => {
            Kernel::ToText.call(vec![operand])
        }
        (DataType::Utf8, DataType::Date32 | DataType::Timestamp(_, None)) => {
            lit(without_offset(operand.as_literal()?.try_as_str().flatten()?.trim()))
        }
        _ => return None,
    };
    Some(cast(intermediate, target))
}
