//! Simplifies the queries with which clients read the system tables.
//!
//! These queries use many functions and forms that DataFusion lacks, but mostly for objects that Weir does not have, such
//! as defaults, triggers and foreign keys. A SELECT that can have no rows is replaced before it is planned.

use sqlparser::ast::{
    self, BinaryOperator, Expr, JoinOperator, Query, Select, SelectItem, SetExpr, TableFactor, Value,
};
use sqlparser::parser::Parser;
use weir_sql_visit::SyntaxTree;

use super::rewrite::{column_name, parse, quoted, string_value, template};
use super::syntax::name_parts;
use super::system;
use crate::error::StatementResult;

/// Replaces a SELECT that can have no rows with one that has only its column names.
pub(super) fn short_circuit(select: &mut Select) -> StatementResult<()> {
    let is_constraint =
        |relation: &TableFactor| table_name(relation).last().is_some_and(|name| name == "pg_constraint");
    let is_empty = required_relations(select).any(|relation| {
        is_always_empty(relation)
            || (is_constraint(relation) && select.selection.as_ref().is_some_and(excludes_primary_keys))
    });
    let has_count = select.projection.any_expression(|expr| {
        matches!(expr, Expr::Function(function) if name_parts(&function.name).pop().is_some_and(|name| name == "count"))
    });
    let null = |item: &SelectItem| {
        let alias = match item {
            SelectItem::ExprWithAlias { alias, .. } => alias.clone(),
            SelectItem::UnnamedExpr(expr) => quoted(column_name(expr)?),
            _ => return None,
        };
        Some(SelectItem::ExprWithAlias { expr: Expr::value(Value::Null), alias })
    };
    if is_empty
        && !has_count
        && let Some(projection) = select.projection.iter().map(null).collect()
    {
        *select = Select { projection, ..parse("SELECT 1 WHERE false", Parser::parse_select)? };
    }
    Ok(())
}

/// Returns the relations of which every row of a SELECT contains a row.
fn required_relations(select: &Select) -> impl Iterator<Item = &TableFactor> {
    let is_inner = |join: &&ast::Join| {
        matches!(join.join_operator, JoinOperator::Join(_) | JoinOperator::Inner(_) | JoinOperator::CrossJoin(_))
    };
    let is_left = |join: &ast::Join| matches!(join.join_operator, JoinOperator::Left(_) | JoinOperator::LeftOuter(_));
    let unpadded =
        select.from.iter().filter(move |from| from.joins.iter().all(|join| is_inner(&join) || is_left(join)));
    unpadded.flat_map(move |from| from.joins.iter().filter(is_inner).map(|join| &join.relation).chain([&from.relation]))
}

fn table_name(relation: &TableFactor) -> Vec<String> {
    if let TableFactor::Table { name, .. } = relation { name_parts(name) } else { Vec::new() }
}

fn is_always_empty(relation: &TableFactor) -> bool {
    // No table has storage options.
    let has_options = |expr: &Expr| column_name(expr).is_some_and(|name| name == "reloptions");
    match &table_name(relation)[..] {
        [schema, name] if system::is_schema(schema) && name == "unnest" => relation.any_expression(has_options),
        parts => system::is_always_empty(parts),
    }
}

/// Returns whether a condition asks for a kind of constraint that no table has.
fn excludes_primary_keys(condition: &Expr) -> bool {
    match condition {
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            excludes_primary_keys(left) || excludes_primary_keys(right)
        }
        Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
            column_name(left).is_some_and(|name| name == "contype")
                && string_value(right).is_some_and(|kind| kind != "p")
        }
        _ => false,
    }
}

/// Returns whether a query has only SELECTs that [`short_circuit`] has replaced.
pub(super) fn is_short_circuited(body: &SetExpr) -> bool {
    match body {
        SetExpr::Select(select) => {
            select.from.is_empty() && select.selection == Some(Expr::value(Value::Boolean(false)))
        }
        SetExpr::SetOperation { left, right, .. } => is_short_circuited(left) && is_short_circuited(right),
        _ => false,
    }
}

/// Aggregates a scalar subquery that looks up a column of a system table. DataFusion cannot tell that it has one row.
pub(super) fn aggregate_lookup(query: &mut Query) -> StatementResult<()> {
    if let SetExpr::Select(select) = &mut *query.body
        && query.limit_clause.is_none()
        && required_relations(select).any(|relation| system::table(&table_name(relation)).is_some())
        && let [SelectItem::UnnamedExpr(column)] = &mut select.projection[..]
    {
        *column = template("max($1)", &[column])?;
    }
    Ok(())
}
