//! Binds explicit casts and Flink's implicit casts.

use arrow::datatypes::{DataType, Field, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Cast, lit};
use datafusion::prelude::Expr;
use sqlparser::ast::{self, CastKind};
use weir_functions::time::{parse_temporal, show_temporal};
use weir_functions::types::{self, Arithmetic};
use weir_pg_types::arrow::{contains_numeric_type, with_decimals};
use weir_types::Result;

use super::context::{Context, Value};
use super::lengths;
use super::postgres::numerics;
use crate::advice;
use crate::error::{invalid, refuse_if, unsupported};
use crate::relations::Column;
use crate::syntax::data_type;
use crate::syntax::dialect::Rules;

/// A query's column and the table's column that it is written to.
pub(crate) struct Assignment<'a> {
    pub(crate) value: Value,
    pub(crate) name: &'a str,
    pub(crate) target: &'a Column,
}

impl Context<'_> {
    /// Binds `CAST(x AS type)` and `TRY_CAST(x AS type)`.
    pub(super) fn explicit_cast(self, kind: &CastKind, expr: &ast::Expr, data_type: &ast::DataType) -> Result<Value> {
        let attempt = match kind {
            // `x::type` is accepted for compatibility with other databases.
            CastKind::Cast | CastKind::DoubleColon => false,
            CastKind::TryCast => true,
            CastKind::SafeCast => {
                return Err(unsupported(self.at, "this form of cast", "Write CAST(x AS type) or TRY_CAST(x AS type)."));
            }
        };
        if matches!(expr, ast::Expr::Value(_)) && data_type.to_string().eq_ignore_ascii_case("INTERVAL") {
            return self.interval_with_units(expr);
        }
        let mut target = data_type::cast_type(data_type, self.at)?;
        let value = self.bind(expr)?;
        if let Some(coarser) = self.beyond_nanoseconds(&value, &target.data_type) {
            target.data_type = coarser;
        }
        let from = value.data_type.clone();
        let is_legacy = self.functions.is_some_and(|functions| functions.settings.has_legacy_casts);
        if is_legacy {
            let what = format!("a legacy cast of {} to a string", types::name(&from));
            let hint = "Cast the elements, or disable 'table.exec.legacy-cast-behaviour'.";
            refuse_if(from.is_nested() && target.data_type == DataType::Utf8, self.at, &what, hint)?;
            target.length = None;
        }
        // A number that is out of range still wraps around.
        let attempt = attempt || (is_legacy && (from == DataType::Utf8 || from.is_nested()));
        let own_digits = self.fewer_digits(Some(expr), &value);
        if from.is_signed_integer() && matches!(target.data_type, DataType::Duration(_) | DataType::Interval(_)) {
            return self.as_interval(value, data_type, &target.data_type);
        }
        let cast = if from == target.data_type && target.length.is_none() {
            value
        } else if !castable(&from, &target.data_type) {
            return Err(invalid(
                self.at,
                format!("{} cannot be cast to {}", types::name(&from), types::name(&target.data_type)),
            ));
        } else {
            self.convert(value, &target.data_type, attempt)?
        };
        if is_legacy && from == DataType::Boolean && target.data_type == DataType::Utf8 {
            return Ok(Value { expr: self.udf("lower", vec![cast.expr])?, ..cast });
        }
        let cast = match (target.digits, own_digits) {
            (_, Some(digits)) if target.data_type == DataType::Utf8 => {
                Value { expr: self.udf("$cut_zeros", vec![cast.expr, lit(digits as i32)])?, ..cast }
            }
            // The Arrow unit holds more digits than the declared precision, so truncate the extra ones.
            (Some(digits), _) if digits < types::precision(&target.data_type) => {
                Value { expr: self.udf("$cut_time", vec![cast.expr, lit(i32::from(digits))])?, ..cast }
            }
            _ => cast,
        };
        if target.data_type.is_nested() && !is_legacy {
            return self.fit_parts(cast, data_type);
        }
        let Some((length, padded)) = target.length else { return Ok(cast) };
        let nullable = cast.nullable;
        let fitted = self.udf("$fit", vec![cast.expr, lit(length as i32), lit(padded)])?;
        Ok(Value::new(fitted, target.data_type, nullable))
    }

    /// Returns a microsecond timestamp type if `target` has nanosecond precision and the constant, such as 9999-12-31,
    /// is outside its range.
    pub(super) fn beyond_nanoseconds(self, value: &Value, target: &DataType) -> Option<DataType> {
        let DataType::Timestamp(TimeUnit::Nanosecond, zone) = target else { return None };
        let text = match value.as_literal()? {
            ScalarValue::Utf8(text) => text.clone()?,
            other => show_temporal(other)?,
        };
        let coarser = DataType::Timestamp(TimeUnit::Microsecond, zone.clone());
        let fits = |data_type| parse_temporal(&text, data_type, self.time_zone).is_some();
        (!fits(target) && fits(&coarser)).then(|| coarser.clone())
    }

    /// Casts an integer to an interval. As in Flink, only a literal uses the declared unit. Other values are
    /// interpreted as milliseconds or months.
    fn as_interval(self, count: Value, declared: &ast::DataType, target: &DataType) -> Result<Value> {
        const UNITS: [(&str, i64); 6] = [
            ("YEAR", 12),
            ("MONTH", 1),
            ("DAY", 86_400_000),
            ("HOUR", 3_600_000),
            ("MINUTE", 60_000),
            ("SECOND", 1000),
        ];
        let declared = declared.to_string().to_uppercase();
        // For a range such as `DAY TO HOUR`, use the last unit.
        let unit = UNITS.iter().rfind(|(unit, _)| declared.contains(unit)).filter(|_| count.as_literal().is_some());
        let unit = unit.map_or(1, |(_, size)| *size);
        let one = match target {
            DataType::Duration(_) => ScalarValue::DurationMillisecond(Some(unit)),
            _ => ScalarValue::IntervalYearMonth(Some(unit as i32)),
        };
        self.arithmetic_of(Arithmetic::Multiply, Value::literal(one), count)
    }

    /// Trims or pads the strings and bytes within a nested value to their declared lengths.
    fn fit_parts(self, value: Value, declared: &ast::DataType) -> Result<Value> {
        let lengths = data_type::lengths_within(declared, self.at)?;
        if lengths.iter().all(Option::is_none) {
            return Ok(value);
        }
        let written = lengths.iter().map(|length| match length {
            Some((length, true)) => format!("c{length}"),
            Some((length, false)) => format!("v{length}"),
            None => String::new(),
        });
        let written = written.collect::<Vec<_>>().join(",");
        Ok(Value { expr: self.udf("$fit_parts", vec![value.expr, lit(written)])?, ..value })
    }

    /// Applies a cast that the caller has already validated.
    pub(crate) fn cast(self, value: Value, target: &DataType) -> Result<Value> {
        if value.data_type == *target {
            return Ok(value);
        }
        if contains_numeric_type(&value.data_type) || contains_numeric_type(target) {
            return numerics::converted(value, target);
        }
        if let Some(constant) = self.constant_cast(value.clone(), target) {
            return Ok(constant);
        }
        self.convert(value, target, false)
    }

    /// Applies an already validated cast that gives NULL for values that cannot be converted.
    pub(crate) fn try_cast(self, value: Value, target: &DataType) -> Result<Value> {
        self.convert_or_done(value, target, true)
    }

    /// Folds the cast of a literal. Returns `None` if the value is not a literal or the cast needs full evaluation.
    pub(super) fn constant_cast(self, value: Value, target: &DataType) -> Option<Value> {
        let literal = value.as_literal()?;
        if literal.is_null() {
            return ScalarValue::try_from(target).ok().map(Value::literal);
        }
        if is_plain(&value.data_type, target) {
            return literal.cast_to(target).ok().map(Value::literal);
        }
        if value.data_type == DataType::Utf8 && types::is_temporal(target) {
            let ScalarValue::Utf8(Some(text)) = literal else { return None };
            return parse_temporal(text, target, self.time_zone).map(Value::literal);
        }
        None
    }

    fn convert(self, value: Value, target: &DataType, attempt: bool) -> Result<Value> {
        let Value { expr, data_type: from, nullable, .. } = value;
        if is_plain(&from, target) {
            let cast = Expr::Cast(Cast::new(Box::new(expr), target.clone()));
            return Ok(Value::new(cast, target.clone(), nullable));
        }
        // Conversions between TIMESTAMP_LTZ and local types use the session time zone.
        if types::is_instant(&from) && !types::is_instant(target) {
            let DataType::Timestamp(unit, _) = from else { return Err(invalid(self.at, "expected a TIMESTAMP_LTZ")) };
            let local = self.udf("$to_local", vec![expr, lit(self.time_zone)])?;
            return self.convert_or_done(Value::new(local, DataType::Timestamp(unit, None), nullable), target, attempt);
        }
        if self.rules == Rules::Postgres
            && let Some(instant) = self.postgres_instant(&Value::new(expr.clone(), from.clone(), nullable), target)?
        {
            return Ok(instant);
        }
        // Strings are handled below, because an offset in the string overrides the session time zone.
        if from != DataType::Utf8 && !types::is_instant(&from) && types::is_instant(target) {
            let DataType::Timestamp(unit, _) = target else { return Err(invalid(self.at, "expected a TIMESTAMP_LTZ")) };
            let local = DataType::Timestamp(*unit, None);
            let value = self.convert_or_done(Value::new(expr, from, nullable), &local, attempt)?;
            let instant = self.udf("$from_local", vec![value.expr, lit(self.time_zone)])?;
            return Ok(Value::new(instant, target.clone(), value.nullable));
        }
        let name = if attempt { "$try_cast" } else { "$cast" };
        let witness = ScalarValue::try_from(target).map_err(crate::relations::internal)?;
        let mut arguments = vec![expr, Expr::Literal(witness, None)];
        if types::is_instant(target) && from == DataType::Utf8 {
            arguments.push(lit(self.time_zone));
        }
        let cast = self.udf(name, arguments)?;
        // A decimal overflow and a failed TRY_CAST both give NULL.
        let nullable = nullable || attempt || matches!(target, DataType::Decimal128(..));
        Ok(Value::new(cast, target.clone(), nullable))
    }

    fn convert_or_done(self, value: Value, target: &DataType, attempt: bool) -> Result<Value> {
        if value.data_type == *target { Ok(value) } else { self.convert(value, target, attempt) }
    }

    /// Converts a value to the type, length and nullability of the table column that it is written to.
    pub(crate) fn assign(self, assignment: Assignment<'_>) -> Result<Value> {
        let Assignment { value, name, target } = assignment;
        if !types::casts_implicitly(&with_decimals(&value.data_type), &target.data_type) {
            let wanted = types::name(&target.data_type);
            let (subject, operand) = match advice::is_generated(name) {
                true => ("the expression".to_owned(), "…".to_owned()),
                false => (format!("column {name} of the query"), advice::written(name)),
            };
            let error = invalid(
                self.at,
                format!("{subject} is {} but column {} of the table is {wanted}", value.type_name(), target.name,),
            );
            return Err(if castable(&value.data_type, &target.data_type) {
                error.with_hint(format!("Write CAST({operand} AS {wanted})."))
            } else {
                error
            });
        }
        if !target.nullable && value.as_literal().is_some_and(ScalarValue::is_null) {
            return Err(invalid(self.at, format!("column {} of the table is NOT NULL", target.name)));
        }
        let own = lengths::of(None, &value, self.scope.columns);
        let value = self.fitted(self.cast(value, &target.data_type)?, own, target.length)?;
        if target.nullable || !value.nullable {
            return Ok(Value { nullable: target.nullable, ..value });
        }
        let checked = self.udf("$not_null", vec![value.expr, lit(target.name.as_str())])?;
        Ok(Value::new(checked, target.data_type.clone(), false))
    }
}

/// Returns whether Arrow's cast matches Flink's, because it involves no rounding, validation or formatting.
fn is_plain(from: &DataType, to: &DataType) -> bool {
    let finer = |from: &TimeUnit, to: &TimeUnit| from <= to;
    match (from, to) {
        (DataType::Null, _) => true,
        (DataType::Decimal128(from_precision, from_scale), DataType::Decimal128(precision, scale)) => {
            *from_scale <= *scale
                && i16::from(*from_precision) - i16::from(*from_scale) <= i16::from(*precision) - i16::from(*scale)
        }
        (from, DataType::Decimal128(precision, scale)) if from.is_signed_integer() => types::decimal_of(from)
            .is_some_and(|(digits, _)| i16::from(digits) + i16::from(*scale) <= i16::from(*precision)),
        (from, to) if from.is_signed_integer() => {
            types::is_float(to) || (to.is_signed_integer() && width(from) <= width(to))
        }
        (DataType::Float32, DataType::Float64) => true,
        (DataType::Timestamp(from, from_zone), DataType::Timestamp(to, to_zone)) => {
            from_zone.is_some() == to_zone.is_some() && finer(from, to)
        }
        (DataType::Date32, DataType::Timestamp(_, None)) => true,
        (DataType::Duration(from), DataType::Duration(to)) => finer(from, to),
        _ => false,
    }
}

fn width(data_type: &DataType) -> usize {
    data_type.primitive_width().unwrap_or(usize::MAX)
}

/// Returns whether an explicit CAST from `from` to `to` is allowed.
pub(crate) fn castable(from: &DataType, to: &DataType) -> bool {
    if types::casts_implicitly(from, to) {
        return true;
    }
    let is_text = |data_type: &DataType| *data_type == DataType::Utf8;
    let is_simple = |data_type: &DataType| {
        types::is_numeric(data_type) || types::is_temporal(data_type) || *data_type == DataType::Boolean
    };
    // The session time zone does not apply inside nested values.
    let writable = |part: &Field| !types::is_instant(part.data_type()) && castable(part.data_type(), to);
    match (from, to) {
        (DataType::Struct(parts), to) if is_text(to) => parts.iter().all(|part| writable(part)),
        (DataType::List(part) | DataType::Map(part, _), to) if is_text(to) => writable(part),
        (from, to) if from.is_nested() => types::parts_cast(from, to, castable),
        (from, to) if is_text(from) => is_simple(to) || *to == DataType::Binary,
        (DataType::Duration(_) | DataType::Interval(_), to) if is_text(to) => true,
        (from, to) if is_text(to) => is_simple(from) || *from == DataType::Binary,
        (DataType::Boolean, to) => types::is_numeric(to),
        (from, DataType::Boolean) => types::is_numeric(from),
        (from, to) if types::is_numeric(from) => types::is_numeric(to),
        (DataType::Timestamp(..), DataType::Date32 | DataType::Time32(_) | DataType::Time64(_)) => true,
        (DataType::Time32(_) | DataType::Time64(_), DataType::Timestamp(..)) => true,
        _ => false,
    }
}
