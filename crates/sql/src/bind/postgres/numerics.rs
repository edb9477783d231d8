//! Carries a `numeric` whose scale varies, such as a quotient, from one operator to the next without rounding it.
//!
//! Such a value has the [`numeric_type`]. The operators cannot compare it, so they receive its [`key`] wherever they sort,
//! group or match it. Flink's functions and jobs receive it as a decimal, as they do in a query.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use sqlparser::tokenizer::Location;
use weir_functions::postgres::{PostgresExpression, numerics};
use weir_functions::{registry, types};
use weir_pg_types::arrow::{contains_numeric_type, is_numeric_type, numeric_type, type_of};
use weir_types::Result;

use super::lossy::{check_comparable, common_lossy_type};
use super::term::{cast, placeholder};
use crate::bind::Value;
use crate::error::refuse_if;
use crate::relations::internal;

/// The remedy for an operation that needs numbers of one scale.
pub(crate) const FIXED_SCALE_HINT: &str = "Give the number a scale, as in round(x, 6) or x::numeric(38, 16).";

/// Returns a value that the operators sort, group and match as PostgreSQL does `value`.
pub(crate) fn comparable(value: Value, at: Location) -> Result<Value> {
    if is_numeric_type(&value.data_type) {
        return key(value);
    }
    let what = "grouping or matching arrays or rows of quotients or averages in a materialized view";
    refuse_if(contains_numeric_type(&value.data_type), at, what, FIXED_SCALE_HINT)?;
    check_comparable(value.lossy_type, at)?;
    Ok(value)
}

/// Returns two values that the operators compare with each other as PostgreSQL does `sides`.
pub(crate) fn matchable(sides: [Value; 2], at: Location) -> Result<[Value; 2]> {
    common_lossy_type(sides.iter().map(|side| (&side.data_type, side.lossy_type)), at)?;
    let has = |test: fn(&DataType) -> bool| sides.iter().any(|side| test(&side.data_type));
    let has_numeric = has(is_numeric_type);
    let has_float = has(types::is_float);
    let [left, right] = sides.map(|side| match (has_numeric, has_float) {
        (false, _) => comparable(side, at),
        (true, true) => converted(side, &DataType::Float64),
        (true, false) if types::is_exact(&side.data_type) => key(side),
        (true, false) => key(converted(side, &numeric_type())?),
    });
    Ok([left?, right?])
}

/// Returns a string that compares as an exact number of any type does.
pub(crate) fn key(number: Value) -> Result<Value> {
    let call = registry().function(numerics::KEY).map_err(internal)?.call(vec![number.expr]);
    Ok(Value::new(call, DataType::Utf8, number.nullable))
}

/// Converts a value from or to a type that contains the [`numeric_type`].
pub(crate) fn converted(value: Value, target: &DataType) -> Result<Value> {
    match &value.data_type {
        source if source == target => Ok(value),
        DataType::Null => ScalarValue::try_from(target).map(Value::literal).map_err(internal),
        _ => computed(&cast(placeholder(0), &type_of(target).0).to_string(), vec![value], target),
    }
}

/// Evaluates an expression of PostgreSQL's dialect that does not depend on the time zone.
pub(crate) fn computed(text: &str, operands: Vec<Value>, result: &DataType) -> Result<Value> {
    let (exprs, operand_types): (Vec<_>, _) = operands.into_iter().map(|it| (it.expr, it.data_type)).unzip();
    let expression =
        PostgresExpression { text: text.to_owned(), time_zone: "UTC".to_owned(), operand_types, has_library: false };
    Ok(Value::new(expression.call(result, exprs).map_err(internal)?, result.clone(), true))
}
