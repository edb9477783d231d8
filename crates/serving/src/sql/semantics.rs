//! Replaces the expressions of a plan that DataFusion would evaluate differently from PostgreSQL.

use arrow::array::{ArrayRef, Datum};
use arrow::compute::kernels::numeric;
use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::functions::datetime::to_local_time;
use datafusion::functions::string::replace;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Between, BinaryExpr, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility, binary_expr, cast, lit,
};

const LOCAL_TIMESTAMP: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);
/// The fractional digits of a quotient of decimals. DataFusion would keep only four more than the dividend has.
const QUOTIENT_SCALE: i8 = 16;

/// Returns the plan with PostgreSQL's rules for overflow, rounding and time zones.
pub(super) fn apply(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut has_changed = false;
    let replaced = plan.transform_up_with_subqueries(|node| {
        let schema = merge_schema(&node.inputs());
        let names = NamePreserver::new(&node);
        let node = node.map_expressions(|expr| {
            let name = names.save(&expr);
            let expr = expr.transform_up(|expr| {
                Ok(replacement(&expr, &schema).map_or_else(|| Transformed::no(expr), Transformed::yes))
            })?;
            Ok(expr.update_data(|expr| name.restore(expr)))
        })?;
        // A changed type changes the schemas of all nodes above it.
        has_changed |= node.transformed;
        if has_changed { node.data.recompute_schema().map(Transformed::yes) } else { Ok(node) }
    })?;
    Ok(replaced.data)
}

/// An expression whose type is unknown, such as one with an unbound parameter, has no replacement.
fn replacement(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    let type_of = |expr: &Expr| expr.get_type(schema).ok();
    match expr {
        Expr::BinaryExpr(binary) => operation(binary, &type_of(expr)?, schema),
        Expr::Cast(conversion) => converted(&conversion.expr, &type_of(&conversion.expr)?, type_of(expr)?),
        Expr::InList(test) if test.list.iter().any(|value| as_compared(value, &test.expr, schema).is_some()) => {
            let value = |value: &Expr| as_compared(value, &test.expr, schema).unwrap_or_else(|| value.clone());
            Some(Expr::clone(&test.expr).in_list(test.list.iter().map(value).collect(), test.negated))
        }
        Expr::AggregateFunction(call) if call.func.name() == "sum" => {
            let mut call = call.clone();
            call.params.args = widened_summand(&call.params.args, schema)?;
            Some(Expr::AggregateFunction(call))
        }
        Expr::WindowFunction(call) if call.fun.name() == "sum" => {
            let mut call = call.clone();
            call.params.args = widened_summand(&call.params.args, schema)?;
            Some(Expr::WindowFunction(call))
        }
        Expr::Between(between) => {
            let low = as_compared(&between.low, &between.expr, schema);
            let high = as_compared(&between.high, &between.expr, schema);
            (low.is_some() || high.is_some()).then(|| {
                let low = low.map_or_else(|| between.low.clone(), Box::new);
                let high = high.map_or_else(|| between.high.clone(), Box::new);
                Expr::Between(Between { low, high, ..between.clone() })
            })
        }
        // AT TIME ZONE was planned for an instant. Applied to a local time, it yields an instant instead.
        Expr::ScalarFunction(call) if call.name() == to_local_time().name() => match &call.args[..] {
            [instant @ Expr::Cast(inner)] if !is_instant(&type_of(&inner.expr)?) => Some(instant.clone()),
            _ => None,
        },
        _ => None,
    }
}

fn operation(binary: &BinaryExpr, result: &DataType, schema: &DFSchema) -> Option<Expr> {
    let BinaryExpr { left, op, right } = binary;
    let operands = |left_type: &DataType, right_type: &DataType| {
        (cast(Expr::clone(left), left_type.clone()), cast(Expr::clone(right), right_type.clone()))
    };
    let left_type = left.get_type(schema).ok()?;
    let right_type = right.get_type(schema).ok()?;
    let is_sum = matches!(op, Operator::Plus | Operator::Minus);
    if (is_sum || *op == Operator::Multiply) && left_type.is_integer() && right_type.is_integer() {
        // Ranks are unsigned in DataFusion, but their differences can be negative.
        let result = if result.is_signed_integer() { result } else { &DataType::Int64 };
        let (left, right) = operands(result, result);
        return Some(ScalarUDF::new_from_impl(CheckedOperator::new(*op)).call(vec![left, right]));
    }
    if *op == Operator::Divide && result.is_decimal() {
        let scale = |kind: &DataType| if let DataType::Decimal128(_, scale) = kind { *scale } else { 0 };
        let quotient_scale = scale(&left_type).max(QUOTIENT_SCALE);
        let (left, right) =
            operands(&DataType::Decimal256(76, quotient_scale), &DataType::Decimal256(76, scale(&right_type)));
        return Some(cast(left / right, DataType::Decimal128(38, quotient_scale)));
    }
    if is_sum && left_type == DataType::Date32 && matches!(right_type, DataType::Interval(_)) {
        return Some(binary_expr(cast(Expr::clone(left), LOCAL_TIMESTAMP), *op, Expr::clone(right)));
    }
    let from_left = as_compared(left, right, schema).map(|left| binary_expr(left, *op, Expr::clone(right)));
    from_left.or_else(|| Some(binary_expr(Expr::clone(left), *op, as_compared(right, left, schema)?)))
}

fn converted(operand: &Expr, source: &DataType, target: DataType) -> Option<Expr> {
    let operand = operand.clone();
    let intermediate = match (source, &target) {
        // Arrow truncates in a cast to an integer, but rounds in one to a decimal.
        _ if target.is_integer() && (source.is_floating() || source.is_decimal()) => {
            cast(operand, DataType::Decimal128(38, 0))
        }
        (_, DataType::Timestamp(_, None)) if is_instant(source) => to_local_time().call(vec![operand]),
        (DataType::Timestamp(..), DataType::Utf8) => {
            replace().call(vec![cast(operand, DataType::Utf8), lit("T"), lit(" ")])
        }
        (DataType::Date32, _) if is_instant(&target) => cast(operand, LOCAL_TIMESTAMP),
        _ => return None,
    };
    Some(cast(intermediate, target))
}

/// Returns the argument of a sum of `bigint` values as `numeric`, because DataFusion's sum of integers wraps around.
fn widened_summand(arguments: &[Expr], schema: &DFSchema) -> Option<Vec<Expr>> {
    let [summand] = arguments else { return None };
    (summand.get_type(schema).ok()? == DataType::Int64)
        .then(|| vec![cast(summand.clone(), DataType::Decimal128(19, 0))])
}

/// Returns `value` in the form in which it is combined with `other`, if DataFusion would choose another one.
fn as_compared(value: &Expr, other: &Expr, schema: &DFSchema) -> Option<Expr> {
    at_local_midnight(value, other, schema).or_else(|| {
        // DataFusion would round a string to the scale of the other operand.
        let digits = value.as_literal()?.try_as_str().flatten()?.trim();
        let scale = digits.split_once('.').map_or(0, |(_, fraction)| fraction.len());
        let DataType::Decimal128(_, other_scale) = other.get_type(schema).ok()? else { return None };
        let scale = i8::try_from(scale).ok().filter(|scale| *scale > other_scale)?;
        let precision = u8::try_from(digits.bytes().filter(u8::is_ascii_digit).count()).ok()?;
        Some(cast(value.clone(), DataType::Decimal128(precision, scale)))
    })
}

/// Converts a date that is combined with an instant to the start of that day in the instant's time zone.
fn at_local_midnight(date: &Expr, instant: &Expr, schema: &DFSchema) -> Option<Expr> {
    let target = instant.get_type(schema).ok().filter(is_instant)?;
    converted(date, &date.get_type(schema).ok().filter(|kind| *kind == DataType::Date32)?, target)
}

fn is_instant(kind: &DataType) -> bool {
    matches!(kind, DataType::Timestamp(_, Some(_)))
}

/// Adds, subtracts or multiplies integers of one type, and fails on overflow.
#[derive(Debug, PartialEq, Eq, Hash)]
struct CheckedOperator {
    operator: Operator,
    signature: Signature,
}

impl CheckedOperator {
    fn new(operator: Operator) -> Self {
        Self { operator, signature: Signature::any(2, Volatility::Immutable) }
    }

    fn evaluate(&self, left: &dyn Datum, right: &dyn Datum) -> Result<ArrayRef> {
        Ok(match self.operator {
            Operator::Plus => numeric::add(left, right),
            Operator::Minus => numeric::sub(left, right),
            _ => numeric::mul(left, right),
        }?)
    }
}

impl ScalarUDFImpl for CheckedOperator {
    fn name(&self) -> &'static str {
        match self.operator {
            Operator::Plus => "checked_add",
            Operator::Minus => "checked_subtract",
            _ => "checked_multiply",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        Ok(arguments[0].clone())
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let left = call.args[0].to_array(call.number_rows)?;
        let right = call.args[1].to_array(call.number_rows)?;
        self.evaluate(&left, &right).map(ColumnarValue::Array)
    }
}
