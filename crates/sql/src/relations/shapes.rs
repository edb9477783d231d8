//! Matches the simple expression shapes that sources understand, for pushdown and statistics.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Operator};
use datafusion::prelude::Expr;

use super::column_index;

/// Matches `column = integer literal`, in either order.
pub(crate) fn equality(expr: &Expr) -> Option<(usize, i64)> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = expr else { return None };
    match (column_index(left), &**right, column_index(right), &**left) {
        (Some(column), Expr::Literal(value, _), ..) | (_, _, Some(column), Expr::Literal(value, _)) => {
            Some((column, integer(value)?))
        }
        _ => None,
    }
}

/// Matches a column or nested field reference such as `#i.a.b`, and returns the column index and the field path.
pub(crate) fn path_of(expr: &Expr) -> Option<(usize, Vec<String>)> {
    if let Some(index) = column_index(expr) {
        return Some((index, Vec::new()));
    }
    let Expr::ScalarFunction(call) = expr else { return None };
    let ("$field", [row, Expr::Literal(ScalarValue::Utf8(Some(name)), _)]) = (call.func.name(), call.args.as_slice())
    else {
        return None;
    };
    let (index, mut path) = path_of(row)?;
    path.push(name.clone());
    Some((index, path))
}

/// Returns the value of a signed integer of any width.
pub(crate) fn integer(value: &ScalarValue) -> Option<i64> {
    if !value.data_type().is_signed_integer() {
        return None;
    }
    match value.cast_to(&DataType::Int64) {
        Ok(ScalarValue::Int64(value)) => value,
        _ => None,
    }
}
