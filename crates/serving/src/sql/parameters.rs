//! The values of parameters. They become typed literals in the syntax tree, and never pass through the parser.

use sqlparser::ast::{self, Array, CastKind, Expr, Value};
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::parser::Parser;

use super::syntax::syntax_error;
use crate::error::{StatementError, StatementResult, state};
use crate::types::{PgType, Scalar};

const DECIMAL_DIGITS_MAX: usize = 38;

/// A bound parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parameter {
    pub(crate) kind: PgType,
    pub(crate) value: ParameterValue,
}

/// A value in PostgreSQL's text format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ParameterValue {
    Null,
    Scalar(String),
    Array(Vec<Option<String>>),
}

impl Parameter {
    /// Creates a parameter from the text of a scalar or an array.
    pub(crate) fn parse(kind: PgType, text: String) -> StatementResult<Self> {
        let value =
            if kind.is_array { ParameterValue::Array(array_elements(&text)?) } else { ParameterValue::Scalar(text) };
        Ok(Self { kind, value })
    }

    pub(super) fn literal(&self) -> StatementResult<Expr> {
        let scalar = self.kind.scalar;
        let element = |text: &Option<String>| match text {
            Some(text) => scalar_literal(scalar, text),
            None => cast(Expr::value(Value::Null), scalar.entry().engine_name),
        };
        match &self.value {
            ParameterValue::Null => cast(Expr::value(Value::Null), &engine_name(self.kind)),
            ParameterValue::Scalar(text) => scalar_literal(scalar, text),
            ParameterValue::Array(elements) if elements.is_empty() => cast(array(Vec::new()), &engine_name(self.kind)),
            ParameterValue::Array(elements) => Ok(array(elements.iter().map(element).collect::<StatementResult<_>>()?)),
        }
    }
}

fn scalar_literal(scalar: Scalar, text: &str) -> StatementResult<Expr> {
    match scalar {
        _ if scalar.is_string() => Ok(string(text)),
        Scalar::Bytea => Ok(match text.strip_prefix("\\x") {
            Some(digits) => Expr::value(Value::HexStringLiteral(digits.to_owned())),
            None => cast(string(text), scalar.entry().engine_name)?,
        }),
        Scalar::Numeric if !text.contains(['e', 'E']) => {
            let scale = text.split_once('.').map_or(0, |(_, fraction)| fraction.len()).min(DECIMAL_DIGITS_MAX);
            let precision = text.bytes().filter(u8::is_ascii_digit).count().clamp(1, DECIMAL_DIGITS_MAX);
            cast(string(text), &format!("DECIMAL({precision}, {scale})"))
        }
        Scalar::Date | Scalar::Time | Scalar::Timestamp => {
            cast(string(without_offset(text)), scalar.entry().engine_name)
        }
        Scalar::Interval => cast(string(&with_units(text)), scalar.entry().engine_name),
        _ => cast(string(text), scalar.entry().engine_name),
    }
}

/// Removes the offset from UTC that drivers append. PostgreSQL ignores it in a type without a time zone.
pub(super) fn without_offset(text: &str) -> &str {
    let Some(after_date) = text.find([' ', 'T', ':']) else { return text };
    text[after_date..].find(['+', '-', 'Z']).map_or(text, |offset| text[..after_date + offset].trim_end())
}

/// Spells out the time of an interval such as `1 day -02:03:04`, because Arrow requires a unit after each number.
fn with_units(interval: &str) -> String {
    let spelt = |word: &str| {
        let sign = if word.starts_with('-') { "-" } else { "" };
        let parts = word.trim_start_matches(['+', '-']).split(':').zip(["hours", "minutes", "seconds"]);
        parts.map(|(number, unit)| format!("{sign}{number} {unit}")).collect::<Vec<_>>().join(" ")
    };
    interval
        .split(' ')
        .map(|word| if word.contains(':') { spelt(word) } else { word.to_owned() })
        .collect::<Vec<_>>()
        .join(" ")
}

pub(super) fn string(text: &str) -> Expr {
    Expr::value(Value::SingleQuotedString(text.to_owned()))
}

fn array(elem: Vec<Expr>) -> Expr {
    Expr::Array(Array { elem, named: true })
}

pub(super) fn engine_name(kind: PgType) -> String {
    format!("{}{}", kind.scalar.entry().engine_name, if kind.is_array { "[]" } else { "" })
}

pub(super) fn data_type(name: &str) -> StatementResult<ast::DataType> {
    let parsed = Parser::new(&PostgreSqlDialect {}).try_with_sql(name).and_then(|mut parser| parser.parse_data_type());
    Ok(parsed.map_err(syntax_error)?)
}

fn cast(expr: Expr, type_name: &str) -> StatementResult<Expr> {
    Ok(Expr::Cast { kind: CastKind::Cast, expr: Box::new(expr), data_type: data_type(type_name)?, format: None })
}

/// Parses a one-dimensional array such as `{1,"a b",NULL}`.
pub(super) fn array_elements(text: &str) -> StatementResult<Vec<Option<String>>> {
    let malformed = || StatementError::invalid(state::INVALID_TEXT, format!("malformed array literal: {text:.80}"));
    let inner = text.trim().strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).ok_or_else(malformed)?;
    let mut characters = inner.trim().chars().peekable();
    let mut elements = Vec::new();
    let mut has_more = characters.peek().is_some();
    while has_more {
        while characters.next_if(|character| character.is_whitespace()).is_some() {}
        let is_quoted = characters.next_if_eq(&'"').is_some();
        let mut element = String::new();
        while let Some(character) = characters.next_if(|next| *next != if is_quoted { '"' } else { ',' }) {
            match character {
                '\\' => element.push(characters.next().ok_or_else(malformed)?),
                '{' | '}' | '"' if !is_quoted => return Err(malformed()),
                other => element.push(other),
            }
        }
        if is_quoted {
            characters.next().ok_or_else(malformed)?;
            while characters.next_if(|character| character.is_whitespace()).is_some() {}
            elements.push(Some(element));
        } else if element.is_empty() {
            return Err(malformed());
        } else {
            elements.push(Some(element.trim_end().to_owned()).filter(|word| !word.eq_ignore_ascii_case("null")));
        }
        has_more = match characters.next() {
            Some(',') => true,
            Some(_) => return Err(malformed()),
            None => false,
        };
    }
    Ok(elements)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_removed_from_a_local_value() {
        let cases = [
            ("2024-03-10 +01", "2024-03-10"),
            ("2024-03-10T23:30:00.5-05:00", "2024-03-10T23:30:00.5"),
            ("23:30:00Z", "23:30:00"),
            ("2024-03-10", "2024-03-10"),
        ];
        for (text, local) in cases {
            assert_eq!(without_offset(text), local);
        }
    }

    #[test]
    fn array_literals_follow_the_rules_of_postgresql() {
        let elements = array_elements(r#"{a b , "NULL",null,"q\"\\,", ""}"#).unwrap();
        let expected = [Some("a b"), Some("NULL"), None, Some("q\"\\,"), Some("")];
        assert_eq!(elements.iter().map(Option::as_deref).collect::<Vec<_>>(), expected);
        assert_eq!(array_elements("{ }").unwrap(), []);
        for malformed in ["", "1,2", "{1,}", "{,}", "{{1}}", "{\"a}", "{\"a\"b}"] {
            assert_eq!(array_elements(malformed).unwrap_err().state, state::INVALID_TEXT, "{malformed}");
        }
    }
}
