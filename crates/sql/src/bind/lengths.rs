//! Tracks the details of declared types that Arrow types omit: string lengths and the fractional-second precision of a
//! TIMESTAMP. They determine how a value is truncated for a table column, and how a TIMESTAMP is formatted.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, BinaryOperator};
use sqlparser::tokenizer::Location;
use weir_functions::types;
use weir_types::Result;
use weir_types::graph::AggregateFunction::{FirstValue, LastValue, Max, Min};

use super::context::{Context, Value, placeholder_index};
use crate::relations::{Call, Column, column_index};
use crate::syntax::data_type::{Length, cast_type};

/// Returns the [`length`](Column::length) of the column produced by `value`, an expression over `columns`. `written` is
/// its syntax tree, if available.
pub(crate) fn of(written: Option<&ast::Expr>, value: &Value, columns: &[Column]) -> Length {
    if let DataType::Timestamp(..) = value.data_type {
        let digits = written.and_then(written_digits).or_else(|| digits(&value.expr, columns, &[]));
        return digits.map(|digits| (digits, true));
    }
    match written {
        Some(ast::Expr::Cast { data_type, .. }) => cast_type(data_type, Location::empty()).ok()?.length,
        _ => columns.get(column_index(&value.expr)?)?.length,
    }
}

/// Returns the precision of a timestamp literal or CAST from its syntax, since the bound expression may not preserve
/// it.
fn written_digits(expr: &ast::Expr) -> Option<u32> {
    match expr {
        ast::Expr::Nested(time) => written_digits(time),
        ast::Expr::BinaryOp { left, op: BinaryOperator::Plus | BinaryOperator::Minus, .. } => written_digits(left),
        ast::Expr::Cast { data_type, .. } => Some(cast_type(data_type, Location::empty()).ok()?.column_length()?.0),
        ast::Expr::TypedString(typed) => {
            let text = typed.value.to_string();
            Some(text.rsplit_once('.').map_or(0, |(_, fraction)| fraction.trim_end_matches('\'').len() as u32))
        }
        _ => None,
    }
}

/// Infers the precision of a TIMESTAMP expression. `None` means the full precision of its unit.
fn digits(time: &Expr, columns: &[Column], calls: &[Call]) -> Option<u32> {
    let of = |time: &Expr| digits(time, columns, calls);
    let most = |times: &mut dyn Iterator<Item = &Expr>| times.map(of).try_fold(0, |most, one| Some(one?.max(most)));
    if let Some(call) = placeholder_index(time).and_then(|index| calls.get(index)) {
        return of(call.argument.as_ref().filter(|_| matches!(call.function, Min | Max | FirstValue | LastValue))?);
    }
    match time {
        Expr::Column(_) => Some(columns.get(column_index(time)?)?.length?.0),
        Expr::Literal(ScalarValue::TimestampMillisecond(ms, _), _) => ms.is_none_or(|ms| ms % 1000 == 0).then_some(0),
        Expr::BinaryExpr(moved) => of(&moved.left),
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, result)| result).chain(&case.else_expr);
            most(&mut results.map(AsRef::as_ref))
        }
        Expr::ScalarFunction(call) => match (call.func.name(), call.args.as_slice()) {
            ("$cut_time", [_, Expr::Literal(ScalarValue::Int32(digits), _)]) => u32::try_from((*digits)?).ok(),
            ("$floor_time" | "$ceil_time" | "$floor_instant" | "$ceil_instant", [_, time, ..])
            | ("$timestamp_add" | "$instant_add", [_, _, time, ..])
            | ("$to_local" | "$from_local", [time, _]) => of(time),
            ("coalesce" | "greatest" | "least", times) => most(&mut times.iter()),
            _ => None,
        },
        _ => None,
    }
}

impl Context<'_> {
    /// Returns the precision of a TIMESTAMP value if it is lower than that of its Arrow unit.
    pub(super) fn fewer_digits(self, written: Option<&ast::Expr>, value: &Value) -> Option<u32> {
        let DataType::Timestamp(..) = value.data_type else { return None };
        let calls = self.calls.map(|calls| calls.borrow());
        let calls = calls.as_deref().map_or(&[][..], Vec::as_slice);
        let digits = written.and_then(written_digits).or_else(|| digits(&value.expr, self.scope.columns, calls));
        digits.filter(|digits| *digits < u32::from(types::precision(&value.data_type)))
    }

    /// Truncates or pads a value of length `own` to a table column's length `wanted`, as a CAST would.
    pub(super) fn fitted(self, value: Value, own: Length, wanted: Length) -> Result<Value> {
        let Some((length, padded)) = wanted else { return Ok(value) };
        let is_shorter = own.is_some_and(|(own, _)| own <= length);
        let digits = u32::from(types::precision(&value.data_type));
        let expr = match value.data_type {
            DataType::Timestamp(..) if is_shorter || length >= digits => return Ok(value),
            DataType::Timestamp(..) => self.udf("$cut_time", vec![value.expr, lit(length as i32)])?,
            _ if own == wanted || (is_shorter && !padded) => return Ok(value),
            _ => self.udf("$fit", vec![value.expr, lit(length as i32), lit(padded)])?,
        };
        Ok(Value { expr, ..value })
    }
}
