//! Implements `TYPEOF`, which reports the type as Flink does. This includes details that Weir's runtime types omit:
//! string lengths, declared fractional-second precision and element nullability.

use arrow::datatypes::{DataType, Field, IntervalUnit};
use datafusion::common::ScalarValue;
use sqlparser::ast::{self, BinaryOperator, Expr};
use weir_functions::types;
use weir_types::Result;

use super::super::context::{Context, Value};
use crate::relations::column_index;
use crate::syntax::clauses::arguments;
use crate::syntax::data_type;

/// The length of a string or binary type.
#[derive(Clone, Copy, PartialEq)]
enum Length {
    /// A fixed length.
    Exactly(usize),
    UpTo(usize),
    Any,
}

impl Length {
    /// Converts a declared length and its fixed-length flag.
    fn declared(length: Option<(u32, bool)>) -> Self {
        match length {
            Some((length, true)) => Self::Exactly(length as usize),
            Some((length, false)) => Self::UpTo(length as usize),
            None => Self::Any,
        }
    }

    fn most(self) -> Option<usize> {
        match self {
            Self::Exactly(length) | Self::UpTo(length) => Some(length),
            Self::Any => None,
        }
    }

    /// Returns the length of a value that may come from either of two expressions.
    fn or(self, other: Self) -> Self {
        match (self.most(), other.most()) {
            _ if self == other => self,
            (Some(one), Some(other)) => Self::UpTo(one.max(other)),
            _ => Self::Any,
        }
    }

    /// Returns the length of a concatenation.
    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Exactly(one), Self::Exactly(other)) => Self::Exactly(one + other),
            _ => self.most().zip(other.most()).map_or(Self::Any, |(one, other)| Self::UpTo(one + other)),
        }
    }

    fn shown(self, [fixed, varying, any]: [&str; 3]) -> String {
        match self {
            Self::Exactly(length) => format!("{fixed}({length})"),
            Self::UpTo(length) => format!("{varying}({length})"),
            Self::Any => any.to_owned(),
        }
    }
}

impl Context<'_> {
    /// Binds `TYPEOF(x)`. If `in_full`, STRING and BYTES are spelled out as VARCHAR and VARBINARY of maximum length.
    pub(in crate::bind) fn type_of(self, expr: &Expr, in_full: bool) -> Result<Value> {
        let name = self.type_name(expr)?;
        let name = match in_full {
            true => name.replace("STRING", "VARCHAR(2147483647)").replace("BYTES", "VARBINARY(2147483647)"),
            false => name,
        };
        Ok(Value::literal(ScalarValue::from(name)))
    }

    fn type_name(self, expr: &Expr) -> Result<String> {
        if let Expr::Nested(inner) = expr {
            return self.type_name(inner);
        }
        let value = self.bind(expr)?;
        let may_fail = matches!(expr, Expr::Cast { kind: ast::CastKind::TryCast, .. }) || call(expr, "IF").is_some();
        let not_null = if value.nullable || may_fail { "" } else { " NOT NULL" };
        let name = match &value.data_type {
            DataType::Utf8 if call(expr, "PARSE_JSON").or(call(expr, "TRY_PARSE_JSON")).is_some() => {
                "VARIANT".to_owned()
            }
            DataType::Utf8 => self.length(expr)?.shown(["CHAR", "VARCHAR", "STRING"]),
            DataType::Binary => self.length(expr)?.shown(["BINARY", "VARBINARY", "BYTES"]),
            DataType::Timestamp(_, zone) => match self.fewer_digits(Some(expr), &value) {
                Some(digits) if zone.is_some() => format!("TIMESTAMP_LTZ({digits})"),
                Some(digits) => format!("TIMESTAMP({digits})"),
                None => name(&value.data_type),
            },
            DataType::List(element) => match expr {
                Expr::Array(array) => {
                    format!("ARRAY<{}>", self.common_name(&array.elem.iter().collect::<Vec<_>>(), element)?)
                }
                _ => name(&value.data_type),
            },
            DataType::Map(entries, _) => match (call(expr, "$map"), entries.data_type()) {
                (Some(parts), DataType::Struct(fields)) => {
                    let every_other = |from: usize| parts.iter().skip(from).step_by(2).copied().collect::<Vec<_>>();
                    let key = self.common_name(&every_other(0), &fields[0])?;
                    format!("MAP<{key}, {}>", self.common_name(&every_other(1), &fields[1])?)
                }
                _ => name(&value.data_type),
            },
            DataType::Struct(_) => match (expr, call(expr, "ROW")) {
                (Expr::Tuple(parts), _) => self.row_name(&parts.iter().collect::<Vec<_>>())?,
                (_, Some(parts)) => self.row_name(&parts)?,
                _ => name(&value.data_type),
            },
            other => name(other),
        };
        Ok(format!("{name}{not_null}"))
    }

    /// Returns the name of the common type of `parts`. This is the type of `field`, refined with string lengths and
    /// nullability.
    fn common_name(self, parts: &[&Expr], field: &Field) -> Result<String> {
        let nullable = parts.iter().map(|part| Ok(self.bind(part)?.nullable)).collect::<Result<Vec<_>>>()?;
        let not_null = if nullable.contains(&true) { "" } else { " NOT NULL" };
        let name = match (field.data_type(), parts) {
            (DataType::Utf8, parts) => self.longest(parts)?.shown(["CHAR", "VARCHAR", "STRING"]),
            (_, [only]) => return self.type_name(only),
            (data_type, _) => name(data_type),
        };
        Ok(format!("{name}{not_null}"))
    }

    fn row_name(self, parts: &[&Expr]) -> Result<String> {
        let field = |(index, part): (usize, &&Expr)| Ok(format!("`EXPR${index}` {}", self.type_name(part)?));
        let fields = parts.iter().enumerate().map(field).collect::<Result<Vec<_>>>()?;
        Ok(format!("ROW<{}>", fields.join(", ")))
    }

    fn longest(self, parts: &[&Expr]) -> Result<Length> {
        let lengths = parts.iter().filter(|part| !is_null(part)).map(|part| self.length(part));
        let lengths = lengths.collect::<Result<Vec<_>>>()?;
        Ok(lengths.into_iter().reduce(Length::or).unwrap_or(Length::Any))
    }

    fn length(self, expr: &Expr) -> Result<Length> {
        Ok(match expr {
            Expr::Nested(inner) => self.length(inner)?,
            Expr::Value(value) => match &value.value {
                ast::Value::SingleQuotedString(text) => Length::Exactly(text.chars().count()),
                ast::Value::HexStringLiteral(digits) => Length::Exactly(digits.len() / 2),
                _ => Length::Any,
            },
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => {
                let column = column_index(&self.bind(expr)?.expr).and_then(|index| self.scope.columns.get(index));
                Length::declared(column.and_then(|column| column.length))
            }
            Expr::Cast { data_type, .. } => Length::declared(data_type::cast_type(data_type, self.at)?.length),
            Expr::BinaryOp { left, op: BinaryOperator::StringConcat, right } => {
                self.length(left)?.and(self.length(right)?)
            }
            Expr::Case { conditions, else_result, .. } => {
                let results = conditions.iter().map(|when| &when.result).chain(else_result.as_deref());
                self.longest(&results.collect::<Vec<_>>())?
            }
            Expr::Trim { expr, .. } | Expr::Substring { expr, .. } => {
                self.length(expr)?.most().map_or(Length::Any, Length::UpTo)
            }
            Expr::Function(function) => {
                let parts = arguments(function);
                match (function.name.to_string().to_uppercase().as_str(), parts.as_slice()) {
                    ("UPPER" | "LOWER" | "INITCAP", [text]) => self.length(text)?,
                    ("COALESCE" | "IFNULL" | "GREATEST" | "LEAST", parts) => self.longest(parts)?,
                    ("IF" | "ELT", [_, parts @ ..]) => self.longest(parts)?,
                    ("NULLIF", [text, _]) => self.length(text)?,
                    ("MD5", _) => Length::Exactly(32),
                    ("SHA1", _) => Length::Exactly(40),
                    ("SHA224", _) => Length::Exactly(56),
                    ("SHA256", _) => Length::Exactly(64),
                    ("SHA384", _) => Length::Exactly(96),
                    ("SHA512", _) => Length::Exactly(128),
                    ("SHA2", _) => Length::UpTo(128),
                    ("UUID", _) => Length::Exactly(36),
                    _ => Length::Any,
                }
            }
            _ => Length::Any,
        })
    }
}

fn is_null(expr: &Expr) -> bool {
    matches!(expr, Expr::Value(value) if value.value == ast::Value::Null)
}

/// Returns the arguments if `expr` is a call to the function `name`.
fn call<'e>(expr: &'e Expr, name: &str) -> Option<Vec<&'e Expr>> {
    match expr {
        Expr::Function(function) if function.name.to_string().eq_ignore_ascii_case(name) => Some(arguments(function)),
        _ => None,
    }
}

/// Returns Flink's name for a type, with quoted field names.
fn name(data_type: &DataType) -> String {
    let part =
        |field: &Field| format!("{}{}", name(field.data_type()), if field.is_nullable() { "" } else { " NOT NULL" });
    match data_type {
        DataType::Duration(_) => "INTERVAL SECOND(3)".to_owned(),
        DataType::Interval(IntervalUnit::YearMonth) => "INTERVAL MONTH".to_owned(),
        // TIME(0), the default, shares its unit with TIME(3).
        DataType::Time32(_) => "TIME(0)".to_owned(),
        DataType::List(element) => format!("ARRAY<{}>", part(element)),
        DataType::Struct(fields) => {
            let fields: Vec<String> =
                fields.iter().map(|field| format!("`{}` {}", field.name(), part(field))).collect();
            format!("ROW<{}>", fields.join(", "))
        }
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(fields) if fields.len() == 2 => {
                format!("MAP<{}, {}>", name(fields[0].data_type()), part(&fields[1]))
            }
            _ => types::name(data_type),
        },
        other => types::name(other),
    }
}
