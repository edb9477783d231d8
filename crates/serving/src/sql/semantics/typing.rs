//! Gives operands and results the types that they have in PostgreSQL.

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::DFSchema;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator, binary_expr, cast, lit};

use super::kernel::Kernel;
use super::{INTERVAL, LOCAL_TIMESTAMP, is_instant, with_operands};

/// The fractional digits of a quotient of decimals. DataFusion would keep only four more than the dividend has.
const QUOTIENT_SCALE: i8 = 16;

/// Returns the replacement of an expression, if it needs one. `instant` is `timestamptz` in the session's time zone.
pub(super) fn replacement(expr: &Expr, schema: &DFSchema, instant: &DataType) -> Option<Expr> {
    let specific = match expr {
        Expr::BinaryExpr(binary) => expr.get_type(schema).ok().and_then(|result| operation(binary, &result, schema)),
        Expr::ScalarFunction(call) => time_function(call, schema, instant),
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
        _ => None,
    };
    specific.or_else(|| {
        let peers = peers(expr)?;
        let mut types: Vec<DataType> = peers.iter().filter_map(|peer| peer.get_type(schema).ok()).collect();
        types.sort_unstable();
        types.dedup();
        let converted = |value: &Expr| types.iter().find_map(|other| as_peer_of(other, value, schema));
        peers.iter().find_map(|peer| converted(peer))?;
        with_operands(expr, &converted)
    })
}

/// Returns the operands that are converted to a common type.
fn peers(expr: &Expr) -> Option<Vec<&Expr>> {
    Some(match expr {
        Expr::BinaryExpr(binary) if binary.op != Operator::StringConcat => vec![&binary.left, &binary.right],
        Expr::Between(between) => vec![&between.expr, &between.low, &between.high],
        Expr::InList(test) => test.list.iter().chain([&*test.expr]).collect(),
        Expr::Case(case) if case.expr.is_none() => {
            case.when_then_expr.iter().map(|(_, result)| &**result).chain(case.else_expr.as_deref()).collect()
        }
        Expr::ScalarFunction(call) if ["coalesce", "greatest", "least"].contains(&call.name()) => {
            call.args.iter().collect()
        }
        _ => return None,
    })
}

/// Returns `value` in the form in which it is combined with the type `other`, if DataFusion would choose another one.
fn as_peer_of(other: &DataType, value: &Expr, schema: &DFSchema) -> Option<Expr> {
    let string = value.as_literal().and_then(|literal| literal.try_as_str().flatten());
    let target = match (other, string) {
        (_, None) if is_instant(other) && value.get_type(schema).ok()? == DataType::Date32 => other.clone(),
        (DataType::Duration(_), Some(_)) => INTERVAL,
        // DataFusion would round a string to the scale of the other operand.
        (DataType::Decimal128(_, other_scale), Some(digits)) => {
            let scale = digits.trim().split_once('.').map_or(0, |(_, fraction)| fraction.len());
            let scale = i8::try_from(scale).ok().filter(|scale| scale > other_scale)?;
            DataType::Decimal128(u8::try_from(digits.bytes().filter(u8::is_ascii_digit).count()).ok()?, scale)
        }
        _ => return None,
    };
    Some(cast(value.clone(), target))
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
        return Some(Kernel::Checked(*op).call(vec![left, right]));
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
    None
}

fn time_function(call: &ScalarFunction, schema: &DFSchema, instant: &DataType) -> Option<Expr> {
    let (last, leading) = call.args.split_last()?;
    match (call.name(), last.get_type(schema).ok()?) {
        // A difference of timestamps has days, whereas a sum of durations keeps its hours.
        ("date_part", DataType::Duration(_)) if matches!(last, Expr::BinaryExpr(binary) if binary.op == Operator::Minus) => {
            Some(call.func.call([leading, &[Kernel::JustifyHours.call(vec![last.clone()])]].concat()))
        }
        ("timezone", _) => {
            let result = call.func.call(vec![as_iso_zone(leading.first()?), last.clone()]);
            // The date and the hour of an instant depend on the time zone in its type.
            Some(if is_instant(&result.get_type(schema).ok()?) { cast(result, instant.clone()) } else { result })
        }
        ("to_timestamp", seconds) if seconds.is_numeric() && leading.is_empty() => {
            let microseconds = cast(cast(last.clone(), DataType::Float64) * lit(1e6), DataType::Int64);
            let in_utc = cast(microseconds, DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())));
            Some(cast(in_utc, Expr::ScalarFunction(call.clone()).get_type(schema).ok()?))
        }
        _ => None,
    }
}

/// PostgreSQL reads a time zone such as `+02` by the rules of POSIX, in which a positive offset is west of Greenwich.
fn as_iso_zone(zone: &Expr) -> Expr {
    let name = zone.as_literal().and_then(|literal| literal.try_as_str().flatten());
    match name.and_then(|name| name.split_at_checked(1)) {
        Some(("+", offset)) => lit(format!("-{offset}")),
        Some(("-", offset)) => lit(format!("+{offset}")),
        _ => zone.clone(),
    }
}

/// Returns the argument of a sum of `bigint` values as `numeric`, because DataFusion's sum of integers wraps around.
fn widened_summand(arguments: &[Expr], schema: &DFSchema) -> Option<Vec<Expr>> {
    let [summand] = arguments else { return None };
    (summand.get_type(schema).ok()? == DataType::Int64)
        .then(|| vec![cast(summand.clone(), DataType::Decimal128(19, 0))])
}
