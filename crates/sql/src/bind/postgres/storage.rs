//! Converts terms to expressions of the job, whose values must fit its columns.
//!
//! A `numeric` becomes a decimal if its scale has a bound, an `interval` gets a fixed length, and a type that Arrow lacks
//! its text format.

use arrow::datatypes::{DataType, IntervalUnit, TimeUnit};
use datafusion::prelude::Expr;
use sqlparser::ast;
use weir_functions::postgres::PostgresExpression;
use weir_functions::{failure, types};
use weir_pg_sql::plan::{self, ExprKind, Node};
use weir_pg_sql::scale::{expression_modifier, has_bounded_scale};
use weir_pg_types::arrow::{DECIMAL_DIGITS_MAX, arrow_type, contains_numeric_type, with_decimals, with_numerics};
use weir_pg_types::time::Interval;
use weir_pg_types::{Datum, Modifier, Type};
use weir_sql_visit::SyntaxTree;
use weir_types::Result;

use super::json::standard_text;
use super::term::{Fragment, Term, cast, placeholder};
use crate::bind::{Context, Value};
use crate::error::{invalid, placed, unsupported};
use crate::relations::internal;
use crate::syntax::dialect::Rules;

/// The functions whose intervals have no months unless their arguments have.
const DAY_TIME_FUNCTIONS: [&str; 9] =
    ["+", "-", "*", "/", "date_trunc", "greatest", "justify_hours", "least", "nullif"];

impl Context<'_> {
    pub(super) fn expression(self, syntax: &ast::Expr, operands: &[Value]) -> PostgresExpression {
        let mut syntax = if let ast::Expr::Nested(inner) = syntax { inner } else { syntax }.clone();
        syntax.rewrite_expressions(|part| {
            if let Some(text) = standard_text(part) {
                // An unquoted name is printed as it is.
                *part = ast::Expr::Identifier(ast::Ident::new(text));
            }
        });
        let text = syntax.to_string();
        let operand_types = operands.iter().map(|operand| operand.data_type.clone()).collect();
        let has_library = self.rules == Rules::Postgres;
        PostgresExpression { text, time_zone: self.time_zone.to_owned(), operand_types, has_library }
    }

    pub(super) fn stored(self, term: &Term) -> Result<Value> {
        match term {
            Term::Native(value) => Ok(value.clone()),
            Term::Literal(literal) => self.value(literal),
            Term::Text(fragment) => self.stored_fragment(fragment),
        }
    }

    /// Like [`Self::stored`], but with a decimal for each `numeric`.
    pub(super) fn rounded_for_flink(self, term: &Term) -> Result<Value> {
        if let Term::Text(fragment) = term {
            let value = self.stored_as(fragment, self.fixed_type(fragment)?)?;
            return Ok(Value { lossy_type: self.lossy_type(fragment)?, ..value });
        }
        let value = self.stored(term)?;
        let target = with_decimals(&value.data_type);
        self.cast(value, &target)
    }

    pub(super) fn stored_fragment(self, fragment: &Fragment) -> Result<Value> {
        let value = self.stored_as(fragment, self.column_type(fragment)?)?;
        Ok(Value { lossy_type: self.lossy_type(fragment)?, ..value })
    }

    pub(super) fn stored_as(self, fragment: &Fragment, data_type: DataType) -> Result<Value> {
        let operands = fragment.operands.iter().map(|operand| operand.expr.clone());
        let call =
            self.expression(&fragment.syntax, &fragment.operands).call(&data_type, operands).map_err(internal)?;
        if fragment.operands.iter().any(|operand| !matches!(operand.expr, Expr::Literal(..))) {
            return Ok(Value::new(call, data_type, true));
        }
        weir_functions::evaluate(call).map(Value::literal).map_err(|error| invalid(self.at, failure::reason(&error)))
    }

    /// Returns the type of the column that holds the values of a fragment.
    pub(super) fn column_type(self, fragment: &Fragment) -> Result<DataType> {
        let data_type = self.fixed_type(fragment)?;
        let keeps_all_digits = self.rules == Rules::Postgres && !fits_decimals(fragment);
        Ok(if keeps_all_digits { with_numerics(&data_type) } else { data_type })
    }

    /// Like [`Self::column_type`], but with one scale for all numbers.
    fn fixed_type(self, fragment: &Fragment) -> Result<DataType> {
        let Fragment { operands, plan, .. } = fragment;
        let data_type = match self.constant_interval(fragment)? {
            Some(Interval { months: 0, microseconds, .. }) if microseconds % 1000 == 0 => {
                DataType::Duration(TimeUnit::Millisecond)
            }
            Some(Interval { days: 0, microseconds: 0, .. }) => DataType::Interval(IntervalUnit::YearMonth),
            _ if plan.data_type == Type::INTERVAL && is_day_time(plan, operands) => {
                DataType::Duration(TimeUnit::Microsecond)
            }
            _ => arrow_type(&plan.data_type, expression_modifier(plan)),
        };
        Some(data_type).filter(is_storable).ok_or_else(|| {
            let what = "a column of intervals that can have both months and days";
            unsupported(self.at, what, "Cast the interval to text, or extract its fields.")
        })
    }

    /// Returns the value of a fragment, if it is an interval without operands.
    pub(super) fn constant_interval(self, fragment: &Fragment) -> Result<Option<Interval>> {
        if fragment.plan.data_type != Type::INTERVAL || !fragment.operands.is_empty() {
            return Ok(None);
        }
        let value =
            self.expression(&fragment.syntax, &[]).constant().map_err(|error| placed(self.at, error.into_report()))?;
        Ok(if let Datum::Interval(interval) = value { Some(interval) } else { None })
    }

    /// Casts a term to a type, without a modifier.
    pub(super) fn converted(self, term: &Term, target: &Type) -> Result<Fragment> {
        self.fused(&cast(placeholder(0), target), std::slice::from_ref(term))
    }
}

/// Returns whether no number in the value of a fragment is rounded by its [`Context::fixed_type`].
fn fits_decimals(Fragment { operands, plan, .. }: &Fragment) -> bool {
    let digits_max = u16::from(DECIMAL_DIGITS_MAX);
    match plan.modifier {
        Some(Modifier::Decimal(digits, scale)) => digits <= digits_max && scale.unsigned_abs() <= digits_max,
        _ if plan.data_type.element().unwrap_or(&plan.data_type).scalar().is_some() => has_bounded_scale(plan),
        // The fields of a row have no modifiers, so any part of the expression may be one of them.
        _ => {
            !operands.iter().any(|operand| contains_numeric_type(&operand.data_type))
                && !Node::Expr(plan).contains(&|node| matches!(node, Node::Expr(part) if !has_bounded_scale(part)))
        }
    }
}

/// Returns whether no interval in an expression has months.
fn is_day_time(expr: &plan::Expr, operands: &[Value]) -> bool {
    let is_own_part_day_time = match &expr.kind {
        _ if expr.data_type != Type::INTERVAL => return true,
        ExprKind::Constant(value) => matches!(value, Datum::Null | Datum::Interval(Interval { months: 0, .. })),
        ExprKind::Parameter(index) => {
            operands.get(*index).is_some_and(|it| matches!(it.data_type, DataType::Duration(_)))
        }
        ExprKind::Call(call) if &*call.function.name == "make_interval" => {
            call.arguments.iter().take(2).all(|count| matches!(count.kind, ExprKind::Constant(Datum::Int(0))))
        }
        ExprKind::Call(call) => DAY_TIME_FUNCTIONS.contains(&&*call.function.name),
        ExprKind::Cast(operand) => [Type::INTERVAL, Type::TIME].contains(&operand.data_type),
        ExprKind::Case { .. } | ExprKind::Coalesce(_) | ExprKind::Let { .. } | ExprKind::Column(_) => true,
        _ => false,
    };
    is_own_part_day_time && expr.operands().into_iter().all(|operand| is_day_time(operand, operands))
}

/// Jobs have no type for an interval of both months and days.
fn is_storable(data_type: &DataType) -> bool {
    match data_type {
        DataType::Interval(IntervalUnit::MonthDayNano) => false,
        DataType::List(part) | DataType::Map(part, _) => is_storable(part.data_type()),
        DataType::Struct(fields) => fields.iter().all(|field| is_storable(field.data_type())),
        _ => true,
    }
}

/// Returns the type of a column of `UNION` or `VALUES`. Unlike Flink's rule, it never drops fractional digits.
pub(crate) fn common_type(left: &DataType, right: &DataType) -> Option<DataType> {
    if contains_numeric_type(left) || contains_numeric_type(right) {
        let common = types::common(&with_decimals(left), &with_decimals(right))?;
        return Some(with_numerics(&common));
    }
    let scale = |data_type| types::decimal_of(data_type).map_or(0, |(_, scale)| scale);
    Some(match types::common(left, right)? {
        DataType::Decimal128(precision, _) => DataType::Decimal128(precision, scale(left).max(scale(right))),
        DataType::Float64 if ![left, right].contains(&&DataType::Float64) => DataType::Float32,
        common => common,
    })
}
