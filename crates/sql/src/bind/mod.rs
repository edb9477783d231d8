//! The binder, which converts sqlparser expressions into typed DataFusion expressions over column indexes, following
//! Flink's rules. For materialized views, [`postgres`] applies PostgreSQL's.
//!
//! Invariants:
//! - Every syntax tree variant is either bound or rejected with its source location.
//! - Every cast is explicit in the result, so later stages make no typing decisions.

pub(crate) mod aggregates;
mod calls;
pub(crate) mod cast;
mod collections;
pub(crate) mod context;
pub(crate) mod copies;
pub(crate) mod function_catalog;
pub(crate) mod group_window;
pub(crate) mod grouping;
mod json;
mod lag;
mod legacy;
pub(crate) mod lengths;
mod literal;
mod named_arguments;
pub(crate) mod navigation;
mod operators;
pub(crate) mod over;
pub(crate) mod partial_results;
pub(crate) mod postgres;
mod predicates;
mod respelled;
mod scope;
mod special;
mod user_calls;

use crate::advice;
use crate::error::{invalid, nearest, refuse_if, start, unsupported};
use crate::relations::{internal, substitute};
use crate::syntax::dialect::Dialect;
use crate::syntax::places::{CATALOG, DATABASE};
use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Between, Case, lit};
use datafusion::prelude::Expr;
use scope::Named;
use sqlparser::ast::{self, Ident};
use weir_functions::definition::Nulls;
use weir_functions::{budget, registry, types};
use weir_pg_types::arrow::contains_numeric_type;
use weir_sql_visit::SyntaxTree;
use weir_types::Result;

pub(crate) use context::{
    Accumulators, Context, FrameAccumulator, GroupKey, GroupWindow, Grouping, OverCall, OverFunction, Overs, Value,
    placeholder_index,
};
pub(crate) use predicates::malformed_pattern;
pub(crate) use scope::{Outer, Relation, Scope};

/// Maximum nesting depth of an expression. The evaluator traverses expressions recursively on a normal-sized stack.
const DEPTH_MAX: u16 = 200;

/// Returns whether an expression is a subquery, or an EXISTS, IN, ANY or ALL predicate on one.
pub(crate) fn is_subquery(expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::Subquery(_) | ast::Expr::Exists { .. } | ast::Expr::InSubquery { .. } => true,
        ast::Expr::AnyOp { right, .. } | ast::Expr::AllOp { right, .. } => matches!(**right, ast::Expr::Subquery(_)),
        _ => false,
    }
}

impl<'a> Context<'a> {
    /// Binds an expression.
    pub(crate) fn bind(self, expr: &ast::Expr) -> Result<Value> {
        match self.rules.dialect() {
            Dialect::Flink => self.enter(expr)?.bind_flink(expr),
            Dialect::Postgres => self.bind_postgres(expr),
        }
    }

    /// Returns the context of an expression's root.
    fn enter(self, expr: &ast::Expr) -> Result<Self> {
        budget::charge(size_of::<Expr>());
        if self.depth > DEPTH_MAX {
            return Err(invalid(self.at, format!("the expression is nested more than {DEPTH_MAX} levels deep"))
                .with_hint("Split it with a view, or write IN (…) for a chain of ORs."));
        }
        let avoids_copies = self.avoids_copies || copies::are_too_many(expr);
        Ok(Self { depth: self.depth + 1, avoids_copies, ..self.at(expr) })
    }

    /// Binds the root of an expression by Flink's rules, and its operands in the dialect of the context.
    fn bind_flink(self, expr: &ast::Expr) -> Result<Value> {
        match expr {
            ast::Expr::Identifier(name) => self.identifier(name),
            ast::Expr::CompoundIdentifier(parts) => self.compound(parts),
            ast::Expr::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain),
            ast::Expr::Nested(inner) => self.bind(inner),
            ast::Expr::Value(value) => self.value(&value.value),
            ast::Expr::TypedString(typed) => self.typed_string(typed),
            ast::Expr::Interval(interval) => self.interval(interval),
            ast::Expr::BinaryOp { left, op, right } => self.binary(left, op, right),
            ast::Expr::UnaryOp { op, expr } => self.unary(op, expr),
            ast::Expr::IsNull(inner) => Ok(Value::bool(self.bind(inner)?.expr.is_null(), false)),
            ast::Expr::IsNotNull(inner) => Ok(Value::bool(self.bind(inner)?.expr.is_not_null(), false)),
            ast::Expr::IsTrue(inner) => Ok(Value::bool(self.condition(inner)?.expr.is_true(), false)),
            ast::Expr::IsNotTrue(inner) => Ok(Value::bool(self.condition(inner)?.expr.is_not_true(), false)),
            ast::Expr::IsFalse(inner) => Ok(Value::bool(self.condition(inner)?.expr.is_false(), false)),
            ast::Expr::IsNotFalse(inner) => Ok(Value::bool(self.condition(inner)?.expr.is_not_false(), false)),
            ast::Expr::IsUnknown(inner) => Ok(Value::bool(self.condition(inner)?.expr.is_null(), false)),
            ast::Expr::IsNotUnknown(inner) => Ok(Value::bool(self.condition(inner)?.expr.is_not_null(), false)),
            ast::Expr::IsDistinctFrom(left, right) => self.distinct_from(left, right, true),
            ast::Expr::IsNotDistinctFrom(left, right) => self.distinct_from(left, right, false),
            ast::Expr::InList { expr, list, negated } => self.in_list(expr, list, *negated),
            ast::Expr::Between { expr, negated, low, high } => self.between(expr, *negated, low, high),
            ast::Expr::Like { negated, any, expr, pattern, escape_char } => {
                refuse_if(*any, self.at, "LIKE ANY", "Combine LIKEs with OR.")?;
                self.like(expr, pattern, escape_char.as_deref(), *negated)
            }
            ast::Expr::Case { case_token: _, end_token: _, operand, conditions, else_result } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            ast::Expr::Cast { kind, expr, data_type, format } => {
                refuse_if(format.is_some(), self.at, "CAST with FORMAT", "Write CAST(x AS type).")?;
                self.explicit_cast(kind, expr, data_type)
            }
            ast::Expr::Function(function) => self.function(function),
            ast::Expr::Extract { field, syntax: ast::ExtractSyntax::From, expr } => self.extract(field, expr),
            ast::Expr::Ceil { expr, field } => self.ceil_or_floor("ceil", expr, field),
            ast::Expr::Floor { expr, field } => self.ceil_or_floor("floor", expr, field),
            ast::Expr::Position { expr, r#in } => self.call("position", vec![self.bind(expr)?, self.bind(r#in)?]),
            ast::Expr::Substring { expr, substring_from, substring_for, special: _, shorthand: _ } => {
                let mut arguments = vec![self.bind(expr)?];
                for part in [substring_from, substring_for].into_iter().flatten() {
                    arguments.push(self.bind(part)?);
                }
                self.call("substring", arguments)
            }
            ast::Expr::Trim { trim_where, trim_what, expr, trim_characters } => {
                refuse_if(
                    trim_characters.is_some(),
                    self.at,
                    "TRIM(text, characters)",
                    "Write TRIM(BOTH x FROM text).",
                )?;
                self.trim(trim_where.as_ref(), trim_what.as_deref(), expr)
            }
            ast::Expr::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                let mut arguments = vec![self.bind(expr)?, self.bind(overlay_what)?, self.bind(overlay_from)?];
                if let Some(length) = overlay_for {
                    arguments.push(self.bind(length)?);
                }
                self.call("overlay", arguments)
            }
            ast::Expr::SimilarTo { negated, expr, pattern, escape_char } => {
                self.similar(expr, pattern, escape_char.as_deref(), *negated)
            }
            // Ignore a prefix such as `_UTF8'…'`, because all strings are UTF-8.
            ast::Expr::Prefixed { prefix, value } if is_character_set(&prefix.value) => self.bind(value),
            ast::Expr::Tuple(parts) => self.row(parts),
            ast::Expr::Array(array) => self.array(&array.elem),
            _ if is_subquery(expr) => match self.scalars {
                Some(scalars) => scalars.bind(self, expr),
                None => Err(self.refuse(expr)),
            },
            other => Err(self.refuse(other)),
        }
    }

    /// Builds the error for an unsupported expression, with a hint for common constructs of SQL and other dialects.
    fn refuse(self, expr: &ast::Expr) -> weir_types::Error {
        let (what, hint) = match expr {
            _ if is_subquery(expr) => (
                "a subquery here",
                "Subqueries are allowed in SELECT, ON, WHERE and HAVING. Select it in an inner query, and refer \
                 to that column.",
            ),
            ast::Expr::AllOp { .. } | ast::Expr::AnyOp { .. } => {
                ("ALL or ANY of anything but a subquery", "Write x IN (…), or ARRAY_CONTAINS(array, x).")
            }
            ast::Expr::Prefixed { .. } => {
                ("TABLE t outside of a window function", "Write FROM TABLE(TUMBLE(TABLE t, …)).")
            }
            ast::Expr::ILike { .. } => ("ILIKE", "Use LOWER(text) LIKE pattern."),
            ast::Expr::RLike { .. } => ("RLIKE", "Use REGEXP(text, pattern)."),
            ast::Expr::AtTimeZone { .. } => ("AT TIME ZONE", "SET 'table.local-time-zone' instead."),
            ast::Expr::Rollup(_) | ast::Expr::Cube(_) | ast::Expr::GroupingSets(_) => {
                ("ROLLUP, CUBE and GROUPING SETS here", "They are only allowed in GROUP BY.")
            }
            _ => {
                return unsupported(self.at, format!("the expression {expr}"), "See docs/sql/functions.md.");
            }
        };
        unsupported(self.at, what, hint)
    }

    /// Binds an expression that must be a BOOLEAN.
    pub(crate) fn condition(self, expr: &ast::Expr) -> Result<Value> {
        let value = self.bind(expr)?;
        if value.data_type == DataType::Null {
            return Ok(Value::literal(ScalarValue::Boolean(None)));
        }
        if value.data_type != DataType::Boolean {
            let place = self.at(expr).at;
            return Err(invalid(place, format!("expected a BOOLEAN condition, found {}", value.type_name())));
        }
        Ok(value)
    }

    fn identifier(self, name: &Ident) -> Result<Value> {
        if let Some(index) = self.find(&name.value)? {
            return Ok(self.column(index));
        }
        if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("UNKNOWN") {
            return Ok(Value::literal(ScalarValue::Boolean(None)));
        }
        if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("PI") {
            return self.call("pi", Vec::new());
        }
        if name.quote_style.is_none() && ["PROCTIME", "LOCALTIME"].contains(&name.value.to_uppercase().as_str()) {
            return Err(self.no_column(&name.value).with_hint(format!("Write {}().", name.value.to_uppercase())));
        }
        let column = self.around(|cx| cx.identifier(name));
        column.map_or_else(|| self.whole_row(&name.value)?.ok_or_else(|| self.no_column(&name.value)), Ok)
    }

    /// Resolves a name in an enclosing query, as a correlated reference.
    fn around(self, bind: impl FnOnce(Context<'a>) -> Result<Value>) -> Option<Value> {
        let Outer { row, columns, relations, outer } = self.outer?;
        let value = bind(Self { scope: Scope { columns, relations }, outer: outer.as_deref(), ..self }).ok()?;
        Some(Value { expr: substitute(&value.expr, &mut |index| row.value(index, &columns[index])), ..value })
    }

    fn find(&self, name: &str) -> Result<Option<usize>> {
        self.found(name, self.scope.find(name))
    }

    fn found(&self, name: &str, named: Named<'_>) -> Result<Option<usize>> {
        match named {
            Named::Column(index) => Ok(Some(index)),
            Named::Unknown => Ok(None),
            Named::Twice => Err(invalid(self.at, format!("column {name} is ambiguous: two columns have this name"))
                .with_hint("Give them distinct aliases with AS where they are selected.")),
            Named::Ambiguous(first, second) => {
                let table = first.name.as_ref().or(second.name.as_ref()).map_or("t", String::as_str);
                let first = first.shown();
                let second = second.shown();
                Err(invalid(self.at, format!("column {name} is ambiguous: it exists in both {first} and {second}"))
                    .with_hint(format!("Qualify it with the table name, as in {table}.{name}.")))
            }
        }
    }

    /// Resolves a column name to its index.
    pub(crate) fn column_named(self, name: &str) -> Result<usize> {
        self.find(name)?.ok_or_else(|| self.no_column(name))
    }

    pub(crate) fn column(self, index: usize) -> Value {
        Value::of_column(index, &self.scope.columns[index])
    }

    fn no_column(self, name: &str) -> weir_types::Error {
        let error = invalid(self.at, format!("column {name} does not exist"));
        let named = |name: &&str| !name.starts_with('$');
        let mut names = Vec::new();
        for name in self.scope.columns.iter().map(|column| column.name.as_str()).filter(named) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        error.with_hint(advice::for_column(name, &names))
    }

    /// Looks up a relation in scope by name.
    pub(crate) fn relation(self, name: &str) -> Result<Option<&'a Relation>> {
        let mut named = self.scope.relations.iter().filter(|relation| relation.name.as_deref() == Some(name));
        match (named.next(), named.next()) {
            (Some(first), Some(second)) if first.depth == second.depth => {
                Err(invalid(self.at, format!("{name} is ambiguous: FROM has two relations of this name"))
                    .with_hint("Give them aliases: FROM t AS a JOIN t AS b ON …."))
            }
            (first, _) => Ok(first),
        }
    }

    /// Binds a dotted name such as `alias.column`, `column.field` or `alias.column.field`.
    fn compound(self, parts: &[Ident]) -> Result<Value> {
        let (first, rest) = match parts {
            [first, rest @ ..] if !rest.is_empty() => (first, rest),
            _ => return Err(self.no_column("")),
        };
        // A table name may be qualified by its database and catalog.
        match (first.value.as_str(), rest) {
            (CATALOG, [_, _, _, ..]) => return self.compound(&parts[2..]),
            (DATABASE, [_, _, ..]) => return self.compound(rest),
            _ => {}
        }
        let relation = self.relation(&first.value)?;
        if relation.is_none() && self.find(&first.value)?.is_none() {
            let is_table =
                |part: &Ident| self.scope.relations.iter().any(|known| known.name.as_ref() == Some(&part.value));
            let table = rest[..rest.len() - 1].iter().take(2).position(is_table);
            if let Some(table) = table.filter(|_| self.around(|cx| cx.compound(parts)).is_none()) {
                return self.compound(&rest[table..]);
            }
        }
        if let Some(relation) = relation
            && let Some(index) = self.found(&rest[0].value, relation.find(self.scope.columns, &rest[0].value))?
        {
            return self.fields(self.column(index), &rest[1..]);
        }
        match self.find(&first.value)? {
            Some(index) => self.fields(self.column(index), rest),
            None if relation.is_some() => Err(self.no_column(&rest[0].value)),
            None => self.around(|cx| cx.compound(parts)).ok_or_else(|| {
                invalid(self.at, format!("there is no table or column {}", first.value))
                    .with_hint(self.no_column(&first.value).hint.unwrap_or_default())
            }),
        }
    }

    fn fields(self, mut value: Value, names: &[Ident]) -> Result<Value> {
        for name in names {
            value = Self { at: start(name.span, self.at), ..self }.field(value, &name.value)?;
        }
        Ok(value)
    }

    /// Binds an access to a field of a ROW.
    pub(crate) fn field(self, value: Value, name: &str) -> Result<Value> {
        let DataType::Struct(fields) = &value.data_type else {
            return Err(invalid(self.at, format!("{} has no field {name}", value.type_name())));
        };
        let Some(field) = fields.iter().find(|field| field.name() == name) else {
            let error = invalid(self.at, format!("field {name} does not exist in {}", value.type_name()));
            let named = fields.iter().map(|field| field.name().as_str()).filter(|name| !advice::is_generated(name));
            return Err(match nearest(name, named) {
                Some(near) => {
                    error.with_hint(format!("Did you mean {}? Names are case-sensitive.", advice::written(near)))
                }
                None => error,
            });
        };
        let data_type = field.data_type().clone();
        let nullable = field.is_nullable() || value.nullable;
        let arguments = vec![value.expr, lit(name)];
        Ok(Value::new(self.udf("$field", arguments)?, data_type, nullable))
    }

    /// Binds an access chain such as `a.b[1]` or `f(x).y`.
    fn access(self, root: &ast::Expr, chain: &[ast::AccessExpr]) -> Result<Value> {
        // sqlparser makes `a` the root of `a.b[1]`. Resolve the names before the first subscript as an ordinary dotted
        // name.
        let names = chain.iter().map_while(|part| match part {
            ast::AccessExpr::Dot(ast::Expr::Identifier(name)) => Some(name.clone()),
            _ => None,
        });
        let names: Vec<Ident> = names.collect();
        let mut value = match root {
            ast::Expr::Identifier(first) if !names.is_empty() => {
                let path: Vec<Ident> = std::iter::once(first.clone()).chain(names.iter().cloned()).collect();
                self.compound(&path)?
            }
            root => self.fields(self.bind(root)?, &names)?,
        };
        for part in &chain[names.len()..] {
            value = match part {
                ast::AccessExpr::Dot(ast::Expr::Identifier(name)) => self.fields(value, std::slice::from_ref(name))?,
                ast::AccessExpr::Subscript(ast::Subscript::Index { index }) => self.element(value, index)?,
                other => {
                    return Err(unsupported(self.at, format!("the access {other}"), "Write array[1] or map['key']."));
                }
            };
        }
        Ok(value)
    }

    /// Builds a planner-generated call to a registry function, without checking or casting its arguments.
    fn udf(self, name: &str, arguments: Vec<Expr>) -> Result<Expr> {
        let udf = registry().function(name).map_err(internal)?;
        Ok(Expr::ScalarFunction(ScalarFunction::new_udf(udf, arguments)))
    }

    /// Binds a function call by name, applying Flink's implicit casts to its arguments.
    pub(crate) fn call(self, name: &str, arguments: Vec<Value>) -> Result<Value> {
        let Some(definition) = registry().lookup(name) else {
            let error = invalid(self.at, format!("function {} does not exist", name.to_uppercase()));
            let names = registry().names();
            return Err(match nearest(name, names.into_iter().chain(["count", "sum", "min", "max", "avg"])) {
                Some(near) => error.with_hint(format!("Did you mean {}?", near.to_uppercase())),
                None => error.with_hint("docs/sql/functions.md lists the functions."),
            });
        };
        let given: Vec<DataType> = arguments.iter().map(|argument| argument.data_type.clone()).collect();
        let Some((wanted, data_type)) = definition.signature.resolve(&given) else {
            let name = definition.name.trim_start_matches('$').to_uppercase();
            let mut hint = format!("It takes {}.", definition.signature.describe());
            if name == "TO_TIMESTAMP" && given.first().is_some_and(DataType::is_numeric) {
                hint += " For seconds since the epoch, write TO_TIMESTAMP_LTZ(x, 0).";
            }
            return Err(invalid(self.at, format!("{name} does not take {}", types::list(&given))).with_hint(hint));
        };
        let nullable = match definition.nulls {
            Nulls::Propagate => arguments.iter().any(|argument| argument.nullable),
            Nulls::Maybe => true,
            Nulls::Never => false,
        };
        let arguments = arguments
            .into_iter()
            .zip(&wanted)
            .map(|(argument, wanted)| Ok(self.cast(argument, wanted)?.expr))
            .collect::<Result<Vec<_>>>()?;
        Ok(Value::new(self.udf(definition.name, arguments)?, data_type, nullable))
    }

    /// Casts values to their common type.
    fn unify(self, values: Vec<Value>, what: &str) -> Result<(Vec<Value>, DataType)> {
        let data_types = || values.iter().map(|value| &value.data_type);
        let common = match data_types().any(contains_numeric_type) {
            true => data_types().try_fold(DataType::Null, |common, next| postgres::common_type(&common, next)),
            false => types::common_all(data_types()),
        };
        let Some(common) = common else {
            let given: Vec<DataType> = values.iter().map(|value| value.data_type.clone()).collect();
            return Err(invalid(self.at, format!("{what} has values of incompatible types: {}", types::list(&given)))
                .with_hint("CAST them to a common type."));
        };
        let values = values.into_iter().map(|value| self.cast(value, &common)).collect::<Result<_>>()?;
        Ok((values, common))
    }

    fn case(
        self,
        operand: Option<&ast::Expr>,
        whens: &[ast::CaseWhen],
        otherwise: Option<&ast::Expr>,
    ) -> Result<Value> {
        let mut conditions = Vec::with_capacity(whens.len());
        let mut results = Vec::with_capacity(whens.len() + 1);
        let avoids_copies = self.avoids_copies && whens.iter().all(|when| listed(&when.condition).is_none());
        let drawn = operand
            .filter(|operand| avoids_copies || is_drawn(operand))
            .map(|operand| self.bind(operand))
            .transpose()?;
        for ast::CaseWhen { condition, result } in whens {
            match operand {
                Some(_) if drawn.is_some() => {}
                Some(operand) => conditions.push(self.at(condition).matches(operand, condition)?.expr),
                None => conditions.push(self.condition(condition)?.expr),
            }
            results.push(self.bind(result)?);
        }
        results.push(match otherwise {
            Some(otherwise) => self.bind(otherwise)?,
            None => Value::literal(ScalarValue::Null),
        });
        match drawn {
            Some(drawn) => self.case_of_drawn(drawn, whens, results),
            None => self.case_of(conditions, results),
        }
    }

    /// Builds the condition that the CASE operand equals a WHEN value, or any value of a list such as `WHEN 1, 2`.
    fn matches(self, operand: &ast::Expr, condition: &ast::Expr) -> Result<Value> {
        match listed(condition) {
            Some(values) => self.in_list(operand, &values, false),
            None => self.comparison(operand, &ast::BinaryOperator::Eq, condition),
        }
    }

    /// Binds a CASE whose operand is nondeterministic or must not be copied, so that the operand is evaluated only once.
    fn case_of_drawn(self, drawn: Value, whens: &[ast::CaseWhen], results: Vec<Value>) -> Result<Value> {
        let mut compared = vec![drawn];
        for ast::CaseWhen { condition, .. } in whens {
            if listed(condition).is_some() {
                return Err(unsupported(
                    self.at,
                    "WHEN with several values for a non-deterministic operand",
                    "Write a separate WHEN for each value.",
                ));
            }
            compared.push(self.bind(condition)?);
        }
        let (mut compared, _) = self.unify(compared, "CASE")?;
        let drawn = compared.remove(0);
        let case = self.case_of(compared.into_iter().map(|value| value.expr).collect(), results)?;
        match case.expr {
            Expr::Case(parts) => {
                let parts = Case { expr: Some(Box::new(drawn.expr)), ..parts };
                Ok(Value { expr: Expr::Case(parts), ..case })
            }
            expr => Ok(Value { expr, ..case }),
        }
    }

    /// Builds a CASE. `results` has one value per condition, followed by the ELSE value.
    fn case_of(self, conditions: Vec<Expr>, results: Vec<Value>) -> Result<Value> {
        let nullable = results.iter().any(|value| value.nullable);
        let (mut results, data_type) = self.unify(results, "CASE")?;
        let otherwise = results.pop().map(|value| Box::new(value.expr));
        let whens = conditions.into_iter().zip(results).map(|(when, then)| (Box::new(when), Box::new(then.expr)));
        let case = Case { expr: None, when_then_expr: whens.collect(), else_expr: otherwise };
        Ok(Value::new(Expr::Case(case), data_type, nullable))
    }

    fn in_list(self, expr: &ast::Expr, list: &[ast::Expr], negated: bool) -> Result<Value> {
        if let Some(value) = self.row_in_list(expr, list, negated)? {
            return Ok(value);
        }
        let mut values = vec![self.bind(expr)?];
        let items = list.iter().map(|item| self.bind(item)).collect::<Result<Vec<_>>>()?;
        if values[0].data_type.is_nested() {
            return self.any_equal(&values[0], items, negated);
        }
        let numbers: Vec<&DataType> = values.iter().chain(&items).map(|value| &value.data_type).collect();
        if let Some(scale) = types::wide_scale(&numbers) {
            let nullable = values.iter().chain(&items).any(|value| value.nullable);
            let sortable = |value: Value| self.sortable(value, scale).map(|value| value.expr);
            let items = items.into_iter().map(sortable).collect::<Result<_>>()?;
            return Ok(Value::bool(sortable(values.remove(0))?.in_list(items, negated), nullable));
        }
        for item in items {
            let (subject, item) = self.comparable(values[0].clone(), item)?;
            // The subject's final type is determined below. This step only converts literals of a different kind.
            if subject.data_type == values[0].data_type {
                values.push(item);
            } else {
                values[0] = subject;
                values.push(item);
            }
        }
        let nullable = values.iter().any(|value| value.nullable);
        let (values, _) = self.unify(values, "IN")?;
        let mut exprs = values.into_iter().map(|value| value.expr);
        let subject = exprs.next().unwrap_or_else(|| lit(ScalarValue::Null));
        Ok(Value::bool(subject.in_list(exprs.collect(), negated), nullable))
    }

    fn between(self, expr: &ast::Expr, negated: bool, low: &ast::Expr, high: &ast::Expr) -> Result<Value> {
        let subject = self.bind(expr)?;
        let low = self.bind(low)?;
        let high = self.bind(high)?;
        let wide = types::wide_scale(&[&subject.data_type, &low.data_type, &high.data_type]);
        let (subject, low, high) = match wide {
            Some(scale) => (self.sortable(subject, scale)?, self.sortable(low, scale)?, self.sortable(high, scale)?),
            None => (subject, low, high),
        };
        self.ordered(&subject)?;
        let (subject, low) = self.comparable(subject, low)?;
        let (subject, high) = self.comparable(subject, high)?;
        let low = self.cast(low, &subject.data_type)?;
        let nullable = subject.nullable || low.nullable || high.nullable;
        let between = Between::new(Box::new(subject.expr), negated, Box::new(low.expr), Box::new(high.expr));
        Ok(Value::bool(Expr::Between(between), nullable))
    }
}

fn is_character_set(prefix: &str) -> bool {
    ["_UTF8", "_UTF16", "_LATIN1"].iter().any(|known| prefix.eq_ignore_ascii_case(known))
}

/// Returns whether an expression calls a random function.
fn is_drawn(expr: &ast::Expr) -> bool {
    expr.any_expression(
        |expr| matches!(expr, ast::Expr::Function(call) if registry().is_random(&call.name.to_string())),
    )
}

/// Returns the values of `WHEN 1, 2`, which [`crate::syntax::clauses`] has rewritten as a call.
fn listed(condition: &ast::Expr) -> Option<Vec<ast::Expr>> {
    let ast::Expr::Function(ast::Function { name, args: ast::FunctionArguments::List(list), .. }) = condition else {
        return None;
    };
    let value = |arg: &ast::FunctionArg| match arg {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(value)) => Some(value.clone()),
        _ => None,
    };
    (name.to_string() == "$any").then(|| list.args.iter().filter_map(value).collect())
}
