//! Tracks unique keys through projections.

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use weir_functions::types;

use crate::relations::{Column, column_index};

/// A function that returns the input column that an expression represents for key tracking, if any.
pub(crate) type StandsFor = fn(&Expr, &[Column]) -> Option<usize>;

/// Maps a key of the input to positions in `exprs`. Returns `None` if the projection loses a key column.
pub(super) fn passed_on(
    key: &[usize],
    exprs: &[Expr],
    columns: &[Column],
    stands_for: StandsFor,
) -> Option<Vec<usize>> {
    let place = |key: &usize| exprs.iter().position(|expr| stands_for(expr, columns) == Some(*key));
    key.iter().map(place).collect()
}

/// Returns the column that an expression passes through unchanged, with or without a NOT NULL check.
pub(super) fn same(expr: &Expr, _columns: &[Column]) -> Option<usize> {
    match expr {
        Expr::ScalarFunction(call) if call.func.name() == "$not_null" => call.args.first().and_then(column_index),
        expr => column_index(expr),
    }
}

/// Returns the column of which an expression is an injective function: different inputs give different results.
pub(super) fn distinct(expr: &Expr, columns: &[Column]) -> Option<usize> {
    kept_apart(expr, columns).map(|(column, _)| column)
}

/// Returns the same column as `distinct`, together with the expression's type.
fn kept_apart(expr: &Expr, columns: &[Column]) -> Option<(usize, DataType)> {
    match expr {
        Expr::Cast(cast) => {
            let (column, from) = kept_apart(&cast.expr, columns)?;
            let to = cast.field.data_type();
            keeps_apart(&from, to).then(|| (column, to.clone()))
        }
        Expr::ScalarFunction(call) if call.func.name() == "$not_null" => kept_apart(call.args.first()?, columns),
        Expr::ScalarFunction(call) if call.func.name() == "$cast" => {
            let (column, from) = kept_apart(call.args.first()?, columns)?;
            let Expr::Literal(to, _) = call.args.get(1)? else { return None };
            keeps_apart(&from, &to.data_type()).then(|| (column, to.data_type()))
        }
        expr => {
            let column = column_index(expr)?;
            Some((column, columns.get(column)?.data_type.clone()))
        }
    }
}

/// Returns whether a cast is injective.
fn keeps_apart(from: &DataType, to: &DataType) -> bool {
    let digits =
        |data_type: &DataType| types::decimal_of(data_type).map(|(precision, scale)| (precision as i8 - scale, scale));
    match (from, to) {
        (from, to) if from == to => true,
        (from, DataType::Utf8) => {
            from.is_integer()
                || matches!(from, DataType::Boolean | DataType::Decimal128(..) | DataType::Date32)
                || matches!(from, DataType::Timestamp(_, None))
        }
        (from, DataType::Decimal128(precision, scale)) => {
            digits(from).is_some_and(|(whole, fraction)| whole <= *precision as i8 - scale && fraction <= *scale)
        }
        // Values that fit in the mantissa convert exactly.
        (DataType::Int8 | DataType::Int16, DataType::Float32 | DataType::Float64) => true,
        (DataType::Int32 | DataType::Float32, DataType::Float64) => true,
        (from, to) if from.is_signed_integer() && to.is_signed_integer() => {
            from.primitive_width() <= to.primitive_width()
        }
        (DataType::Timestamp(from, from_zone), DataType::Timestamp(to, to_zone)) => {
            from_zone.is_some() == to_zone.is_some() && from <= to
        }
        (DataType::Date32, DataType::Timestamp(_, None)) => true,
        _ => false,
    }
}
