//! Matches the simple expression shapes that sources understand, for pushdown and statistics.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Operator};
use datafusion::prelude::Expr;
use weir_functions::shape::ExprType;

use super::{Column, column_index, numbered_schema};

/// Returns the column that `expr` reads, if it is that column or a cast that preserves its values.
pub(crate) fn lossless_column(expr: &Expr, columns: &[Column]) -> Option<usize> {
    let index = match expr {
        Expr::Cast(cast) => column_index(&cast.expr)?,
        Expr::ScalarFunction(call) if call.func.name() == "$cast" => column_index(call.args.first()?)?,
        _ => return column_index(expr),
    };
    let preserves_values = match (&columns[index].data_type, &expr.get_type(&numbered_schema(columns).ok()?).ok()?) {
        (DataType::Timestamp(from, zone), DataType::Timestamp(to, same)) => from <= to && zone == same,
        (from, to) => exact_scale(from)? <= exact_scale(to)? && from.primitive_width() <= to.primitive_width(),
    };
    preserves_values.then_some(index)
}

/// Returns the number of fractional digits of an exact numeric type.
pub(crate) fn exact_scale(data_type: &DataType) -> Option<i8> {
    if let DataType::Decimal128(_, scale) = data_type {
        Some(*scale)
    } else {
        data_type.is_signed_integer().then_some(0)
    }
}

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
