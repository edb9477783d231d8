//! SIMILAR TO, OVERLAPS, BETWEEN SYMMETRIC, and comparisons of lists of values: `(a, b) IN ((1, 2), (3, 4))`.

use arrow::datatypes::DataType;
use datafusion::logical_expr::Operator;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, BinaryOperator, Spanned};
use weir_functions::budget;
use weir_types::Result;
use weir_types::spelling::plural;

use super::context::{Context, Value};
use super::json::plain;
use crate::advice::time_patterns;
use crate::error::{invalid, start, unsupported};
use crate::syntax::clauses::arguments;
use crate::syntax::dialect::Dialect;

/// The functions whose second argument is a date and time pattern.
const TIME_PATTERN_FUNCTIONS: [&str; 6] =
    ["DATE_FORMAT", "FROM_UNIXTIME", "TO_DATE", "TO_TIMESTAMP", "TO_TIMESTAMP_LTZ", "UNIX_TIMESTAMP"];

/// Returns a warning about a call that Flink accepts, but whose literal pattern cannot be what its author means: a
/// malformed regular expression, or the date and time pattern of another system.
pub(crate) fn malformed_pattern(expr: &ast::Expr, dialect: Dialect) -> Option<String> {
    let ast::Expr::Function(call) = expr else { return None };
    let name = call.name.to_string().to_uppercase();
    let ast::Expr::Value(pattern) = *arguments(call).get(1)? else { return None };
    let ast::Value::SingleQuotedString(text) = &pattern.value else { return None };
    let line = pattern.span.start.line;
    let is_of_postgres = dialect == Dialect::Postgres && ["TO_DATE", "TO_TIMESTAMP"].contains(&name.as_str());
    if TIME_PATTERN_FUNCTIONS.contains(&name.as_str()) && !is_of_postgres && time_patterns::is_foreign(text) {
        let remedy = time_patterns::remedy(&name, text);
        return Some(format!(
            "line {line}: {name} reads '{text}' as a Java pattern, in which its letters mean other fields. {remedy}"
        ));
    }
    if !name.starts_with("REGEXP") {
        return None;
    }
    if has_doubled_escapes(text) {
        let single = text.replace(r"\\", r"\").replace('\'', "''");
        return Some(format!(
            "line {line}: the pattern '{text}' matches a backslash, because a string does not escape it. Write '{single}'."
        ));
    }
    let result = if name == "REGEXP" { "FALSE" } else { "NULL" };
    let is_malformed = !weir_functions::check_regex(text).ok()?;
    is_malformed.then(|| {
        format!("line {line}: '{text}' is not a valid regular expression, so {name} is {result} for every string")
    })
}

/// Returns whether a regular expression has classes such as `\\d` with the doubled backslashes of Java, and no single backslash.
fn has_doubled_escapes(pattern: &str) -> bool {
    // A word after a backslash is more likely part of a Windows path.
    let is_class = |rest: &str| {
        let rest = rest.strip_prefix(['d', 'D', 's', 'S', 'w', 'W']);
        rest.is_some_and(|rest| !rest.starts_with(char::is_alphabetic))
    };
    let parts = pattern.split(r"\\");
    parts.clone().all(|part| !part.contains('\\')) && parts.skip(1).any(is_class)
}

impl Context<'_> {
    pub(super) fn similar(
        self,
        expr: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::Expr>,
        negated: bool,
    ) -> Result<Value> {
        let mut arguments = vec![self.bind(expr)?, self.bind(pattern)?];
        arguments.extend(self.escape(escape)?.map(|escape| Value::literal(escape.to_string().into())));
        let value = self.call("$similar", arguments)?;
        Ok(if negated { Value { expr: Expr::Not(Box::new(value.expr)), ..value } } else { value })
    }

    /// Returns the escape character of a clause such as `ESCAPE '!'`.
    pub(super) fn escape(self, escape: Option<&ast::Expr>) -> Result<Option<char>> {
        match escape {
            None => Ok(None),
            Some(ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::SingleQuotedString(text), .. }))
                if text.chars().count() == 1 =>
            {
                Ok(text.chars().next())
            }
            Some(other) => Err(invalid(self.at, format!("{other} is not an escape character"))
                .with_hint("ESCAPE takes one character: LIKE 'a!%b' ESCAPE '!'.")),
        }
    }

    /// Validates a literal regular expression or time pattern at planning time.
    pub(super) fn check_pattern(self, name: &str, args: &[&ast::Expr]) -> Result<()> {
        let Some(ast::Expr::Value(pattern)) = args.get(1) else { return Ok(()) };
        let ast::Value::SingleQuotedString(text) = &pattern.value else { return Ok(()) };
        let (checked, hint) = if name.starts_with("REGEXP") {
            let hint = "Rewrite the pattern without the unsupported construct.";
            (weir_functions::check_regex(text).map(drop), hint.to_owned())
        } else {
            (weir_functions::check_time_pattern(name, text), time_patterns::remedy(name, text))
        };
        checked.map_err(|error| invalid(start(pattern.span, self.at), plain(&error)).with_hint(hint))
    }

    /// Binds `x BETWEEN SYMMETRIC a AND b`.
    pub(super) fn between_symmetric(self, subject: &Value, low: &Value, high: &Value) -> Result<Value> {
        let (values, _) = self.unify(vec![subject.clone(), low.clone(), high.clone()], "BETWEEN")?;
        let nullable = values.iter().any(|value| value.nullable);
        let [subject, low, high] = [0, 1, 2].map(|index: usize| values[index].expr.clone());
        if self.avoids_copies || values.iter().any(|value| value.expr.is_volatile()) {
            // Use a function so that each operand is evaluated only once.
            let between = self.udf("$between_symmetric", vec![subject, low, high])?;
            return Ok(Value::new(between, DataType::Boolean, nullable));
        }
        [&subject, &subject, &subject, &low, &high].into_iter().for_each(budget::charge_expr);
        let within =
            |low: &Expr, high: &Expr| subject.clone().gt_eq(low.clone()).and(subject.clone().lt_eq(high.clone()));
        Ok(Value::new(within(&low, &high).or(within(&high, &low)), DataType::Boolean, nullable))
    }

    /// Binds `(start, end) OVERLAPS (start, end)`, where an end may be an interval.
    pub(super) fn overlaps(self, left: &ast::Expr, right: &ast::Expr) -> Result<Value> {
        let first = self.period(left)?;
        let second = self.period(right)?;
        let before = |start: &Value, end: &Value| -> Result<Value> {
            let (start, end) = self.comparable(start.clone(), end.clone())?;
            Ok(Value::new(start.expr.lt_eq(end.expr), DataType::Boolean, start.nullable || end.nullable))
        };
        let left = before(&first.0, &second.1)?;
        let right = before(&second.0, &first.1)?;
        Ok(Value::new(left.expr.and(right.expr), DataType::Boolean, left.nullable || right.nullable))
    }

    /// Returns the two endpoints of a period, the earlier one first.
    fn period(self, expr: &ast::Expr) -> Result<(Value, Value)> {
        let at = start(expr.span(), self.at);
        let ast::Expr::Tuple(parts) = expr else {
            return Err(invalid(at, "OVERLAPS compares periods").with_hint("Write (start, end) OVERLAPS (start, end)."));
        };
        let [from, to] = parts.as_slice() else { return Err(invalid(at, "a period must have a start and an end")) };
        let from = self.bind(from)?;
        let to = self.bind(to)?;
        let to = match to.data_type {
            DataType::Duration(_) | DataType::Interval(_) => {
                self.arithmetic_of(weir_functions::types::Arithmetic::Add, from.clone(), to)?
            }
            _ => to,
        };
        let (from, to) = self.comparable(from, to)?;
        let ends = |name| self.call(name, vec![from.clone(), to.clone()]);
        Ok((ends("least")?, ends("greatest")?))
    }

    /// Binds `(a, b) = (c, d)` or `(a, b) <> (c, d)`. Returns `None` unless both sides are tuples.
    pub(super) fn row_comparison(
        self,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
    ) -> Result<Option<Value>> {
        let (ast::Expr::Tuple(left), ast::Expr::Tuple(right)) = (left, right) else { return Ok(None) };
        let equal = self.rows_equal(left, right)?;
        match op {
            BinaryOperator::Eq => Ok(Some(equal)),
            BinaryOperator::NotEq => Ok(Some(Value { expr: Expr::Not(Box::new(equal.expr)), ..equal })),
            other => Err(unsupported(self.at, format!("{other} between lists of values"), "Compare them one by one.")),
        }
    }

    fn rows_equal(self, left: &[ast::Expr], right: &[ast::Expr]) -> Result<Value> {
        if left.len() != right.len() {
            return Err(invalid(
                self.at,
                format!("cannot compare {} with {}", plural(left.len(), "value"), right.len()),
            ));
        }
        let parts = left.iter().zip(right).map(|(left, right)| self.comparison(left, &BinaryOperator::Eq, right));
        self.joined(parts.collect::<Result<_>>()?, Operator::And)
    }

    /// Builds the condition that `left` and `right` are pairwise equal.
    pub(super) fn all_equal(self, left: Vec<Value>, right: Vec<Value>) -> Result<Value> {
        if left.len() != right.len() {
            return Err(invalid(
                self.at,
                format!("cannot compare {} with {}", plural(left.len(), "value"), right.len()),
            ));
        }
        let parts = left.into_iter().zip(right).map(|(left, right)| self.equal(left, right));
        self.joined(parts.collect::<Result<_>>()?, Operator::And)
    }

    fn joined(self, parts: Vec<Value>, op: Operator) -> Result<Value> {
        let nullable = parts.iter().any(|part| part.nullable);
        let join = |left, right| if op == Operator::And { Expr::and(left, right) } else { Expr::or(left, right) };
        match parts.into_iter().map(|part| part.expr).reduce(join) {
            Some(expr) => Ok(Value::new(expr, DataType::Boolean, nullable)),
            // Two rows without fields are equal.
            None if op == Operator::And => {
                Ok(Value::new(datafusion::logical_expr::lit(true), DataType::Boolean, false))
            }
            None => Err(invalid(self.at, "a list of values cannot be empty")),
        }
    }

    /// Binds `(a, b) IN ((1, 2), (3, 4))`. Returns `None` unless the left side is a tuple.
    pub(super) fn row_in_list(self, expr: &ast::Expr, list: &[ast::Expr], negated: bool) -> Result<Option<Value>> {
        let ast::Expr::Tuple(wanted) = expr else { return Ok(None) };
        let each = list.iter().map(|item| match item {
            ast::Expr::Tuple(item) => self.rows_equal(wanted, item),
            other => Err(invalid(
                start(other.span(), self.at),
                format!("{other} is not a list of {}", plural(wanted.len(), "value")),
            )),
        });
        self.one_holds(each.collect::<Result<_>>()?, negated).map(Some)
    }

    /// Binds `x IN (a, b)` for values of nested types.
    pub(super) fn any_equal(self, subject: &Value, items: Vec<Value>, negated: bool) -> Result<Value> {
        let each = items.into_iter().map(|item| self.equal(subject.clone(), item));
        self.one_holds(each.collect::<Result<_>>()?, negated)
    }

    fn one_holds(self, each: Vec<Value>, negated: bool) -> Result<Value> {
        let found = self.joined(each, Operator::Or)?;
        Ok(if negated { Value { expr: Expr::Not(Box::new(found.expr)), ..found } } else { found })
    }
}
