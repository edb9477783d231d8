//! Binds literals: numbers, strings, dates, times and intervals.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use sqlparser::ast;
use weir_functions::types::{self, Arithmetic};
use weir_types::Result;

use super::context::{Context, Value};
use crate::error::{invalid, unsupported};
use crate::syntax::interval::{IntervalValue, interval_of, signed};

impl Context<'_> {
    pub(super) fn value(self, value: &ast::Value) -> Result<Value> {
        let scalar = match value {
            ast::Value::Number(text, false) => number(text).ok_or_else(|| {
                invalid(self.at, format!("{text} has too many digits for any numeric type"))
                    .with_hint("DECIMAL has 38 digits at most.")
            })?,
            ast::Value::Number(text, true) => {
                return Err(invalid(self.at, format!("{text}L is not a number")).with_hint("Remove the L suffix."));
            }
            ast::Value::SingleQuotedString(text)
            | ast::Value::NationalStringLiteral(text)
            | ast::Value::EscapedStringLiteral(text)
            | ast::Value::UnicodeStringLiteral(text) => ScalarValue::Utf8(Some(text.clone())),
            ast::Value::Boolean(value) => ScalarValue::Boolean(Some(*value)),
            ast::Value::Null => ScalarValue::Null,
            ast::Value::HexStringLiteral(digits) => match from_hex(digits) {
                Some(bytes) => ScalarValue::Binary(Some(bytes)),
                None => return Err(invalid(self.at, "a hexadecimal literal must have an even number of hex digits")),
            },
            ast::Value::DoubleQuotedString(text) => {
                return Err(invalid(self.at, format!("\"{text}\" is quoted with double quotes"))
                    .with_hint("Quote strings with '…' and identifiers with `…`."));
            }
            other => return Err(unsupported(self.at, format!("the literal {other}"), "Write a string as '…'.")),
        };
        Ok(Value::literal(scalar))
    }

    /// Binds `TIMESTAMP '…'`, `DATE '…'` and `TIME '…'`.
    pub(super) fn typed_string(self, typed: &ast::TypedString) -> Result<Value> {
        let ast::TypedString { data_type, value, uses_odbc_syntax: _ } = typed;
        let ast::Value::SingleQuotedString(text) = &value.value else {
            return Err(invalid(self.at, "expected a string in single quotes"));
        };
        let target = crate::syntax::data_type::cast_type(data_type, self.at)?.data_type;
        let target = match target {
            DataType::Timestamp(_, zone) => {
                let digits = text.rsplit_once('.').map_or(0, |(_, fraction)| fraction.len());
                DataType::Timestamp(types::time_unit(digits.min(9) as u8), zone)
            }
            DataType::Date32 | DataType::Time32(_) | DataType::Time64(_) => target,
            other => {
                return Err(unsupported(self.at, format!("a literal of type {}", types::name(&other)), "Use CAST."));
            }
        };
        let value = Value::literal(ScalarValue::Utf8(Some(text.clone())));
        let target = self.beyond_nanoseconds(&value, &target).unwrap_or(target);
        self.constant_cast(value, &target)
            .ok_or_else(|| invalid(self.at, format!("'{text}' is not a {}", types::name(&target))))
    }

    /// Binds `INTERVAL '1' DAY`, or `INTERVAL n DAY` where `n` is an expression.
    pub(super) fn interval(self, interval: &ast::Interval) -> Result<Value> {
        let literal = |interval: &ast::Interval| -> Result<Value> {
            Ok(Value::literal(match interval_of(interval, self.at)? {
                IntervalValue::Months(months) => ScalarValue::IntervalYearMonth(Some(months)),
                IntervalValue::Millis(millis) => ScalarValue::DurationMillisecond(Some(millis)),
            }))
        };
        if signed(&interval.value).is_some() {
            return literal(interval);
        }
        let one = ast::Expr::Value(ast::Value::SingleQuotedString("1".to_owned()).into());
        let one = literal(&ast::Interval { value: Box::new(one), ..interval.clone() })?;
        self.arithmetic_of(Arithmetic::Multiply, one, self.bind(&interval.value)?)
    }

    /// Binds `'90 days'::INTERVAL`.
    pub(super) fn interval_with_units(self, text: &ast::Expr) -> Result<Value> {
        self.interval(&ast::Interval {
            value: Box::new(text.clone()),
            leading_field: None,
            leading_precision: None,
            last_field: None,
            fractional_seconds_precision: None,
        })
    }
}

/// Parses a numeric literal as INT, BIGINT, DECIMAL or DOUBLE, following Flink's rules.
fn number(text: &str) -> Option<ScalarValue> {
    if text.contains(['e', 'E']) {
        return text.parse().ok().map(|value| ScalarValue::Float64(Some(value)));
    }
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !text.contains('.') {
        if let Ok(value) = text.parse::<i32>() {
            return Some(ScalarValue::Int32(Some(value)));
        }
        if let Ok(value) = text.parse::<i64>() {
            return Some(ScalarValue::Int64(Some(value)));
        }
    }
    let digits = format!("{whole}{fraction}");
    if digits.trim_start_matches('0').len().max(fraction.len()) > usize::from(types::DECIMAL_PRECISION_MAX) {
        return None;
    }
    // Leading zeros count toward the precision.
    let precision = digits.len().min(usize::from(types::DECIMAL_PRECISION_MAX));
    Some(ScalarValue::Decimal128(Some(digits.parse().ok()?), precision as u8, fraction.len() as i8))
}

fn from_hex(digits: &str) -> Option<Vec<u8>> {
    if !digits.len().is_multiple_of(2) {
        return None;
    }
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok()).collect()
}
