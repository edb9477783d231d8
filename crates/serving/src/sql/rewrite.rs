//! Translates a query from PostgreSQL's dialect into one that DataFusion plans, and substitutes its parameters.

use std::collections::HashSet;
use std::ops::ControlFlow;

use sqlparser::ast::{
    self, AccessExpr, BinaryOperator, DateTimeField, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident,
    ObjectName, ObjectNamePart, Query, Select, SelectItem, TableFactor, Value, Visitor, VisitorMut,
};
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::parser::{Parser, ParserError};
use weir_sql_visit::SyntaxTree;
use weir_types::{Code, Error};

use super::catalog_queries::{aggregate_lookup, is_short_circuited, short_circuit};
use super::parameters::{Parameter, array_elements, data_type, engine_name, string};
use super::syntax::{is_savepoint, name_parts, parameter_index, syntax_error};
use super::{date_pattern, system};
use crate::error::{StatementError, StatementResult};
use crate::types::{PgType, Scalar};

/// The prefix of the first part of a table's name if that part is a savepoint.
pub(super) const SAVEPOINT_PREFIX: &str = "$savepoint ";
/// Separates a column's name from the number that makes it unique. PostgreSQL allows duplicates, but DataFusion does not.
const DUPLICATE_MARK: char = '\u{1f}';

/// The seconds of a time with their fraction, which DataFusion's `second` omits.
const SECONDS: &str = "(CAST(date_part('microsecond', $1) AS double precision) / 1000000)";

/// The answer to asyncpg's recursive query for the descriptions of types. Weir has no composite types or domains.
const ASYNCPG_TYPES: &str = "SELECT t.oid, 'pg_catalog' AS ns, t.typname AS name, CAST('b' AS bytea) AS kind,
    CAST(NULL AS bigint) AS basetype, t.typelem AS elemtype, CAST(',' AS bytea) AS elemdelim,
    CAST(NULL AS bigint) AS range_subtype, CAST(NULL AS text) AS attrtypoids, CAST(NULL AS text) AS attrnames, 0 AS depth,
    CAST(NULL AS text) AS basetype_name, format_type(t.typelem, NULL) AS elemtype_name, CAST(NULL AS text) AS range_subtype_name
    FROM pg_catalog.pg_type t WHERE t.oid = ANY($1)";

pub(super) fn unsupported(form: &str, hint: &str) -> StatementError {
    weir_inspect::restrictions::unsupported(form, hint).into()
}

/// Returns the name that a client sees for a column of a result.
pub(super) fn display_name(name: &str) -> &str {
    name.split_once(DUPLICATE_MARK).map_or(name, |(name, _)| name)
}

/// Rewrites a statement. Parameters for which there is no value remain placeholders.
pub(super) fn rewrite(statement: &ast::Statement, parameters: &[Parameter]) -> StatementResult<ast::Statement> {
    let is_asyncpg = matches!(statement, ast::Statement::Query(query)
        if query.with.iter().flat_map(|with| &with.cte_tables).any(|table| table.alias.name.value == "typeinfo_tree"));
    let mut statement = if is_asyncpg { parse(ASYNCPG_TYPES, Parser::parse_statement)? } else { statement.clone() };
    let mut rewriter = Rewriter { parameters, result: Ok(()) };
    let _ended = statement.walk_mut(&mut rewriter);
    rewriter.result.map(|()| statement)
}

/// Returns the type to which a statement casts a parameter, as in `$1::int`.
pub(super) fn cast_type(statement: &ast::Statement, index: usize) -> Option<PgType> {
    statement.find_expression(|expr| match expr {
        Expr::Cast { expr, data_type, .. } if parameter_index(expr) == Some(index) => {
            Some(PgType::named(&data_type.to_string()))
        }
        _ => None,
    })?
}

/// Returns whether a statement uses a parameter as the array of `= ANY` or `<> ALL`.
pub(super) fn is_list_of_values(statement: &ast::Statement, index: usize) -> bool {
    statement.any_expression(|expr| {
        matches!(expr, Expr::AnyOp { right, .. } | Expr::AllOp { right, .. } if parameter_index(right) == Some(index))
    })
}

/// Returns whether a statement uses a parameter as a LIMIT or an OFFSET.
pub(super) fn is_row_count(statement: &ast::Statement, index: usize) -> bool {
    struct Search(usize);

    impl Visitor for Search {
        type Break = ();

        fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
            let is_used = query.limit_clause.any_expression(|expr| parameter_index(expr) == Some(self.0));
            if is_used { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        }
    }

    statement.walk(&mut Search(index)).is_break()
}

struct Rewriter<'a> {
    parameters: &'a [Parameter],
    /// The result of the latest step. An error ends the traversal.
    result: StatementResult<()>,
}

impl VisitorMut for Rewriter<'_> {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        name_columns(select);
        self.record(short_circuit(select))
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        // The columns by which it would be sorted no longer exist.
        if is_short_circuited(&query.body) {
            query.order_by = None;
        }
        if let None | Some(ast::LimitClause::LimitOffset { limit: None, .. }) = query.limit_clause
            && let Some(fetch) = query.fetch.take_if(|fetch| !fetch.with_ties && !fetch.percent)
        {
            let limit = Some(fetch.quantity.unwrap_or_else(|| Expr::value(Value::Number("1".to_owned(), false))));
            let offset = match query.limit_clause.take() {
                Some(ast::LimitClause::LimitOffset { offset, .. }) => offset,
                _ => None,
            };
            query.limit_clause = Some(ast::LimitClause::LimitOffset { limit, offset, limit_by: Vec::new() });
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, args, .. } = factor {
            if args.is_some() {
                remove_system_schema(name);
            } else if let Some(ObjectNamePart::Identifier(last)) =
                name.0.pop_if(|last| last.as_ident().is_some_and(is_savepoint))
            {
                name.0.insert(0, ObjectNamePart::Identifier(quoted(format!("{SAVEPOINT_PREFIX}{}", last.value))));
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        self.record(self.replacement(expr).map(|replacement| replacement.into_iter().for_each(|new| *expr = new)))
    }
}

impl Rewriter<'_> {
    fn record(&mut self, result: StatementResult<()>) -> ControlFlow<()> {
        self.result = result;
        if self.result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    /// Rewrites an expression whose operands have been rewritten, either in place or by returning another.
    fn replacement(&self, expr: &mut Expr) -> StatementResult<Option<Expr>> {
        if let Some(parameter) = parameter_index(expr).and_then(|index| self.parameters.get(index)) {
            return parameter.literal().map(Some);
        }
        Ok(match expr {
            Expr::Collate { expr, .. } => Some(Expr::clone(expr)),
            Expr::Extract { field: DateTimeField::Second | DateTimeField::Seconds, expr, .. } => {
                Some(template(&format!("CAST({SECONDS} AS numeric(8, 6))"), &[expr])?)
            }
            Expr::Identifier(name) if name.quote_style.is_none() && name.value == "current_schema" => {
                Some(template("current_schema()", &[])?)
            }
            Expr::BinaryOp { left, op: BinaryOperator::PGCustomBinaryOperator(name), right } => {
                let symbol = name.last().filter(|symbol| symbol.chars().all(|character| "!~*<=>".contains(character)));
                symbol.map(|symbol| template(&format!("$1 {symbol} $2"), &[left, right])).transpose()?
            }
            Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right, .. } => in_list(left, right, false)?,
            Expr::AllOp { left, compare_op: BinaryOperator::NotEq, right } => in_list(left, right, true)?,
            Expr::Cast { expr, data_type, .. } => rewrite_cast(expr, data_type)?,
            Expr::Function(function) => rewrite_call(function)?,
            Expr::Subquery(query) if is_short_circuited(&query.body) => Some(Expr::value(Value::Null)),
            Expr::Subquery(query) => aggregate_lookup(query).map(|()| None)?,
            Expr::CompoundFieldAccess { root, access_chain } => match (&**root, &access_chain[..]) {
                (Expr::Nested(row), [AccessExpr::Dot(Expr::Identifier(field))]) => {
                    Some(template("get_field($1, $2)", &[row, &string(&field.value)])?)
                }
                _ => None,
            },
            _ => None,
        })
    }
}

/// Turns a comparison with the elements of a literal array into `IN`, which can use the table's key.
fn in_list(left: &Expr, array: &Expr, negated: bool) -> StatementResult<Option<Expr>> {
    let list = match array {
        Expr::Nested(inner) => return in_list(left, inner, negated),
        Expr::Cast { expr, .. } if matches!(&**expr, Expr::Array(array) if array.elem.is_empty()) => Vec::new(),
        Expr::Array(array) => array.elem.clone(),
        // In this form, DataFusion infers the type of the elements.
        _ if parameter_index(array).is_some() => vec![array.clone()],
        _ => {
            let Some(text) = string_value(array) else { return Ok(None) };
            let element = |text: Option<String>| text.map_or(Expr::value(Value::Null), |text| string(&text));
            array_elements(text)?.into_iter().map(element).collect()
        }
    };
    if list.is_empty() {
        return Ok(Some(Expr::value(Value::Boolean(negated))));
    }
    Ok(Some(Expr::InList { expr: Box::new(left.clone()), list, negated }))
}

fn rewrite_cast(operand: &Expr, target: &mut ast::DataType) -> StatementResult<Option<Expr>> {
    let name = target.to_string().to_lowercase();
    let text = string_value(operand);
    let call = |sql: &str| template(sql, &[operand]).map(Some);
    match (name.trim_start_matches("pg_catalog."), PgType::named(&name)) {
        ("regclass", _) => call(if text.is_some() { "to_regclass($1)" } else { "weir_relation_name($1)" }),
        ("regtype", _) => call(if text.is_some() { "to_regtype($1)" } else { "format_type($1, NULL)" }),
        ("regproc" | "regnamespace" | "regrole", _) => call("CAST($1 AS text)"),
        (_, None) => Ok(None),
        (_, Some(kind)) => match (text, operand) {
            (Some(text), _) if kind.is_array || kind.scalar == Scalar::Bytea => {
                Parameter::parse(kind, text.to_owned())?.literal().map(Some)
            }
            // The parameter already has the type of this cast.
            (_, Expr::Array(array))
                if kind.is_array
                    && array.elem.iter().all(|element| is_cast_to(element, kind.scalar))
                    && !array.elem.is_empty() =>
            {
                Ok(Some(operand.clone()))
            }
            _ if kind.scalar == Scalar::Numeric && name.contains('(') => Ok(None),
            _ => {
                *target = data_type(&engine_name(kind))?;
                let modifier = name.split(['(', ')']).nth(1).and_then(|digits| digits.trim().parse::<u32>().ok());
                let value = format!("CAST($1 AS {target})");
                match modifier {
                    Some(length) if kind.scalar.is_string() && !kind.is_array => {
                        call(&format!("left({value}, {length})"))
                    }
                    Some(0) if name.starts_with("timestamp") && !kind.is_array => {
                        call(&format!("date_trunc('second', {value} + INTERVAL '500 milliseconds')"))
                    }
                    Some(3) if name.starts_with("timestamp") && !kind.is_array => {
                        call(&format!("date_trunc('millisecond', {value} + INTERVAL '500 microseconds')"))
                    }
                    Some(..6) if name.starts_with("time") => {
                        Err(unsupported(&format!("a cast to {name}"), "Omit the precision, or use date_trunc."))
                    }
                    _ => Ok(None),
                }
            }
        },
    }
}

fn is_cast_to(expr: &Expr, scalar: Scalar) -> bool {
    match expr {
        Expr::Cast { data_type, .. } => data_type.to_string() == scalar.entry().engine_name,
        other => scalar.is_string() && string_value(other).is_some(),
    }
}

fn rewrite_call(function: &mut ast::Function) -> StatementResult<Option<Expr>> {
    remove_system_schema(&mut function.name);
    if let FunctionArguments::Subquery(query) = &function.args
        && is_short_circuited(&query.body)
    {
        return template("CAST(ARRAY[] AS text[])", &[]).map(Some);
    }
    translate_date_pattern(function)?;
    let FunctionArguments::List(arguments) = &function.args else { return Ok(None) };
    let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(first))) = arguments.args.first() else { return Ok(None) };
    if let [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(time))] = &arguments.args[..]
        && function.name.to_string() == "date_part"
        && string_value(first).is_some_and(|unit| unit.trim_end_matches('s').eq_ignore_ascii_case("second"))
    {
        return template(SECONDS, &[time]).map(Some);
    }
    let sql = match function.name.to_string().as_str() {
        "generate_subscripts" => "unnest(generate_series(1, CAST(cardinality($1) AS bigint)))",
        "_pg_expandarray" => "unnest(weir_numbered_elements($1))",
        "set_config" if string_value(first).is_none_or(|name| name != "jit") => {
            return Err(Error::new(Code::Unsupported, "set_config is not supported").with_hint("Use SET.").into());
        }
        "array_upper" => "nullif(CAST(cardinality($1) AS int), 0)",
        _ => return Ok(None),
    };
    template(sql, &[first]).map(Some)
}

fn translate_date_pattern(function: &mut ast::Function) -> StatementResult<()> {
    let name = function.name.to_string();
    let FunctionArguments::List(arguments) = &mut function.args else { return Ok(()) };
    let [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(pattern))] = &mut arguments.args[..] else { return Ok(()) };
    match (name.as_str(), string_value(pattern)) {
        ("to_char" | "to_date" | "to_timestamp", Some(text)) => *pattern = string(&date_pattern::translate(text)?),
        ("to_char", None) => return Err(unsupported("a computed date pattern", "Write the pattern as a literal.")),
        ("date_format", _) => return Err(unsupported("date_format", "Use to_char, as in to_char(ts, 'YYYY-MM-DD').")),
        _ => {}
    }
    Ok(())
}

fn remove_system_schema(name: &mut ObjectName) {
    if matches!(&name_parts(name)[..], [schema, _] if system::is_schema(schema)) {
        name.0.remove(0);
    }
}

/// Gives each column of a SELECT the name that PostgreSQL gives it.
fn name_columns(select: &mut Select) {
    let mut taken = HashSet::new();
    for (index, item) in select.projection.iter_mut().enumerate() {
        let (expr, name) = match item {
            SelectItem::UnnamedExpr(expr) => (&*expr, column_name(expr).unwrap_or_else(|| "?column?".to_owned())),
            SelectItem::ExprWithAlias { expr, alias } => (&*expr, alias.value.clone()),
            _ => continue,
        };
        let is_unique = taken.insert(name.clone());
        let is_column = matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
        let is_named = is_column && column_name(expr).as_ref() == Some(&name) && name != "current_schema";
        *item = match (is_unique, is_named) {
            (true, true) => SelectItem::UnnamedExpr(expr.clone()),
            (true, false) => SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(name) },
            (false, _) => SelectItem::ExprWithAlias {
                expr: expr.clone(),
                alias: quoted(format!("{name}{DUPLICATE_MARK}{index}")),
            },
        };
    }
}

pub(super) fn column_name(expr: &Expr) -> Option<String> {
    let fixed = |name: &str| Some(name.to_owned());
    match expr {
        Expr::Identifier(name) => Some(name.value.clone()),
        Expr::CompoundIdentifier(parts) => parts.last().map(|name| name.value.clone()),
        Expr::Function(function) => name_parts(&function.name).pop(),
        Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => column_name(inner),
        Expr::Cast { expr, data_type, .. } => {
            column_name(expr).or_else(|| fixed(PgType::named(&data_type.to_string())?.scalar.entry().name))
        }
        Expr::CompoundFieldAccess { root, access_chain } => match access_chain.last() {
            Some(AccessExpr::Dot(field)) => column_name(field),
            _ => column_name(root),
        },
        Expr::TypedString(literal) => fixed(PgType::named(&literal.data_type.to_string())?.scalar.entry().name),
        Expr::Interval(_) => fixed("interval"),
        Expr::Case { .. } => fixed("case"),
        Expr::AtTimeZone { .. } => fixed("timezone"),
        Expr::Array(_) => fixed("array"),
        Expr::Exists { .. } => fixed("exists"),
        Expr::Extract { .. } => fixed("extract"),
        Expr::Ceil { .. } => fixed("ceil"),
        Expr::Floor { .. } => fixed("floor"),
        Expr::Position { .. } => fixed("position"),
        Expr::Substring { shorthand, .. } => fixed(if *shorthand { "substr" } else { "substring" }),
        Expr::Trim { trim_where: Some(ast::TrimWhereField::Leading), .. } => fixed("ltrim"),
        Expr::Trim { trim_where: Some(ast::TrimWhereField::Trailing), .. } => fixed("rtrim"),
        Expr::Trim { .. } => fixed("btrim"),
        _ => None,
    }
}

pub(super) fn string_value(expr: &Expr) -> Option<&str> {
    let Expr::Value(value) = expr else { return None };
    if let Value::SingleQuotedString(text) = &value.value { Some(text) } else { None }
}

pub(super) fn quoted(name: String) -> Ident {
    Ident::with_quote('"', name)
}

/// Returns the expression `sql` with `operands` in the place of its parameters.
pub(super) fn template(sql: &str, operands: &[&Expr]) -> StatementResult<Expr> {
    let mut expr = parse(sql, Parser::parse_expr)?;
    expr.rewrite_expressions(|expr| {
        if let Some(operand) = parameter_index(expr).and_then(|index| operands.get(index)) {
            *expr = Expr::clone(operand);
        }
    });
    Ok(expr)
}

pub(super) fn parse<T>(sql: &str, parse: fn(&mut Parser<'static>) -> Result<T, ParserError>) -> StatementResult<T> {
    let parsed = Parser::new(&PostgreSqlDialect {}).try_with_sql(sql).and_then(|mut parser| parse(&mut parser));
    Ok(parsed.map_err(syntax_error)?)
}
