//! Binds queries to relations: SELECT, WHERE, GROUP BY, HAVING, DISTINCT, WITH and subqueries.
//!
//! Syntax tree nodes are destructured exhaustively, so that a new sqlparser field breaks the build instead of being
//! silently ignored.

mod aggregate;
mod binder;
mod changelogs;
mod compared;
mod count_divisors;
mod dependent_columns;
mod empty_aggregate;
mod from;
mod group_names;
mod group_window;
pub(crate) mod hints;
mod keyed;
mod lateral;
mod limit;
mod lookup;
mod match_recognize;
mod numeric_keys;
mod on;
mod order;
mod over;
mod percentiles;
mod projection;
pub(crate) mod quantified;
mod scalar;
pub(crate) mod sets;
mod subquery;
pub(crate) mod unnest;
pub(crate) mod unseen_deletes;
pub(crate) mod values;
mod versions;
pub(crate) mod views;
mod window_function;

use std::sync::Arc;

use sqlparser::ast::{self, GroupByExpr, Ident, Query, Select, SetExpr, Spanned, TableFactor};
use sqlparser::tokenizer::Location;
use weir_types::Result;

use crate::bind::{Context, Overs, Scope, Value};
use crate::error::{invalid, refuse_if, start, unsupported};
use crate::relations::over::narrowed;
use crate::relations::{Column, Kind, Rel, column, join};
use binder::{Source, aliased, idents, renamed};
use hints::{StateTtls, UID_HINT, uid_hint};
use order::{Order, Selection};
use over::{OverReaders, with_calls};
use projection::refuse_exotic;
use scalar::{Scalars, with_scalars};

pub(crate) use aggregate::distinct;
pub(crate) use binder::{Binder, with_names};
pub(crate) use empty_aggregate::{with_all_rows_of_aggregates, with_rows_for_empty_inputs};
pub(crate) use limit::SortedRel;

impl<'a> Binder<'a> {
    /// Binds a query.
    pub(crate) fn query(&self, query: &Query, at: Location) -> Result<Arc<Rel>> {
        let at = start(query.span(), at);
        Ok(self.with_ctes(query, at)?.limited(query, at)?.selected())
    }

    /// Binds a query whose rows a client sorts. Here, a parenthesised query keeps its ORDER BY.
    pub(crate) fn sorted_query(&self, query: &Query, at: Location) -> Result<SortedRel> {
        let at = start(query.span(), at);
        let binder = self.with_ctes(query, at)?;
        match query.body.as_ref() {
            SetExpr::Query(inner) if query.order_by.is_none() => {
                let sorted = binder.sorted_query(inner, at)?;
                binder.with_limit(sorted, query, at)
            }
            _ => binder.limited(query, at),
        }
    }

    /// Returns a binder for the body of a query, with the query's common table expressions in scope.
    fn with_ctes(&self, query: &Query, at: Location) -> Result<Self> {
        let Query {
            with,
            body: _,
            order_by: _,
            limit_clause: _,
            fetch: _,
            locks,
            for_clause,
            settings,
            format_clause,
            pipe_operators,
        } = query;
        refuse_if(!locks.is_empty() || for_clause.is_some(), at, "FOR UPDATE or a similar clause", "Remove it.")?;
        refuse_if(settings.is_some() || format_clause.is_some(), at, "SETTINGS and FORMAT", "Remove it.")?;
        refuse_if(!pipe_operators.is_empty(), at, "the pipe |>", "Nest the queries.")?;
        let mut binder = self.clone();
        if let Some(with) = with {
            refuse_if(with.recursive, at, "WITH RECURSIVE", "Write each step explicitly.")?;
            for cte in &with.cte_tables {
                let ast::Cte { alias, query, from, materialized, closing_paren_token: _ } = cte;
                refuse_if(
                    from.is_some() || materialized.is_some(),
                    at,
                    "this form of WITH",
                    "Write WITH name AS (…).",
                )?;
                let rel = binder.within().query(query, alias.name.span.start)?;
                let (name, rel) = renamed(rel, alias)?;
                binder.ctes.insert(name, rel);
            }
        }
        Ok(binder)
    }

    pub(crate) fn body(&self, body: &SetExpr, at: Location) -> Result<Arc<Rel>> {
        match body {
            SetExpr::Select(select) => Ok(self.selected(select, &[])?.0),
            SetExpr::Query(query) => self.query(query, at),
            SetExpr::SetOperation { left, op, set_quantifier, right } => {
                self.set_operation(left, (*op, *set_quantifier), right, at)
            }
            SetExpr::Values(values) => self.values(values, at),
            SetExpr::Table(table) => {
                let names: Vec<Ident> = table.schema_name.iter().chain(&table.table_name).map(Ident::new).collect();
                self.named(&names, at)
            }
            SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_) | SetExpr::Merge(_) => {
                Err(unsupported(at, "a statement within a query", "Write it as a separate statement."))
            }
        }
    }

    /// Casts the columns of `rel` to the types of `columns`.
    pub(crate) fn cast_columns(&self, rel: Arc<Rel>, columns: &[Column], at: Location) -> Result<Arc<Rel>> {
        if rel.columns.iter().zip(columns).all(|(from, to)| from.data_type == to.data_type) {
            return Ok(rel);
        }
        let cx = self.uncorrelated_context(Scope::nameless(&rel.columns), at);
        let exprs = rel
            .columns
            .iter()
            .zip(columns)
            .enumerate()
            .map(|(index, (from, to))| {
                let value = Value::new(column(index), from.data_type.clone(), from.nullable);
                Ok(cx.cast(value, &to.data_type)?.expr)
            })
            .collect::<Result<_>>()?;
        let columns = columns.to_vec();
        Ok(Arc::new(Rel { kind: Kind::Calc { input: rel, predicate: None, exprs }, columns }))
    }

    /// Binds a SELECT and its ORDER BY expressions.
    pub(crate) fn selected(&self, select: &Select, sorts: &[ast::OrderByExpr]) -> Result<(Arc<Rel>, Order)> {
        let mut ttls = StateTtls::new(select, &self.catalog.remarks)?;
        let (rel, order) = self.select(select, sorts, &mut ttls)?;
        Ok((ttls.apply_to(rel)?, order))
    }

    fn select(&self, select: &Select, sorts: &[ast::OrderByExpr], ttls: &mut StateTtls) -> Result<(Arc<Rel>, Order)> {
        let at = start(select.select_token.0.span, select.span().start);
        refuse_exotic(select, at)?;
        let Select { distinct, projection, from, selection, group_by, having, .. } = select;
        let distinct = matches!(distinct, Some(ast::Distinct::Distinct));
        let (mut source, asking) = self
            .filter(self.from(from, at)?, selection.as_ref(), at)
            .map_err(|error| with_alias_hint(error, projection))?;
        source.rel = hints::in_hinted_order(&source, &select.optimizer_hints, at)?;
        source.rel = self.filter_by_subqueries(&source, &asking, at)?;
        ttls.give_joins(&mut source);
        let hint = uid_hint(&select.optimizer_hints, at)?;
        let joins = from.len() > 1 || from.iter().any(|tables| !tables.joins.is_empty());
        let mut hinted = false;
        if let Some(joined) = hint.as_ref().filter(|_| joins).and_then(|hint| join::with_hint(&source.rel, hint)) {
            (source.rel, hinted) = (joined, true);
        }
        let groups = match group_by {
            GroupByExpr::All(_) => return Err(unsupported(at, "GROUP BY ALL", "List the columns explicitly.")),
            GroupByExpr::Expressions(exprs, modifiers) => {
                refuse_if(!modifiers.is_empty(), at, "GROUP BY … WITH", "Remove it.")?;
                exprs
            }
        };
        let mut items = Selection::new(self.expand(projection, &source, at)?, sorts, distinct);
        items.qualify = select.qualify.as_ref();
        let windows = &select.named_window;
        if let Some(rel) = self.aggregate(&source, groups, &mut items, having.as_ref(), (windows, hint.clone()), at)? {
            let beside = "Filter on the rank in an outer query.";
            refuse_if(select.qualify.is_some(), at, "QUALIFY with GROUP BY", beside)?;
            let rel = if distinct { aggregate::distinct(rel, None, at)? } else { rel };
            return Ok((rel, items.order));
        }
        if hint.is_some() && !distinct && !hinted {
            return Err(invalid(at, "STATE_UID cannot be used on a SELECT that keeps no state").with_hint(UID_HINT));
        }
        if let Some(having) = having {
            return Err(invalid(start(having.span(), at), "HAVING without GROUP BY").with_hint("Use WHERE."));
        }
        let rel = self.items(source, &mut items, windows, at)?;
        let rel = if distinct { aggregate::distinct(rel, hint, at)? } else { rel };
        Ok((rel, items.order))
    }

    /// Binds the SELECT list of a query without aggregation.
    pub(crate) fn items(
        &self,
        source: Source,
        selection: &mut Selection<'_>,
        windows: &[ast::NamedWindowDefinition],
        at: Location,
    ) -> Result<Arc<Rel>> {
        let overs = Overs::new(windows);
        let scalars = Scalars::new(self);
        let plain = self.context(source.scope(), at);
        let cx = Context { overs: Some(&overs), scalars: Some(&scalars), ..plain };
        let mut values = selection.bind(cx)?;
        values.iter_mut().for_each(|value| value.expr = scalars.compared(&value.expr, false));
        let qualified = selection.qualified(cx)?;
        let items = &selection.items;
        let scalars = scalars.found();
        let readers =
            OverReaders::new(values.iter().chain(&qualified), !scalars.is_empty(), self.catalog.percentile_pushdown);
        let (input, results) = with_calls(Arc::clone(&source.rel), overs.calls.take(), &readers)?;
        let (input, scalars) = with_scalars(input, scalars)?;
        let mut exprs = Vec::with_capacity(items.len());
        let mut columns = Vec::with_capacity(items.len());
        for (index, (item, value)) in items.iter().zip(values).enumerate() {
            let expr = scalars.resolve(&results.resolve(&value.expr)?);
            let value = Value { expr, ..value };
            columns.push(item.column(index, &value, &input.columns)?);
            exprs.push(value.expr);
        }
        let pass = |value: Value| results.resolve(&value.expr).map(|expr| scalars.resolve(&expr));
        let predicate = qualified.map(pass).transpose()?;
        narrowed(Arc::new(Rel { kind: Kind::Calc { input, predicate, exprs }, columns }))
    }

    /// Binds one relation of the FROM clause.
    pub(crate) fn factor(&self, factor: &TableFactor, at: Location) -> Result<Source> {
        let at = start(factor.span(), at);
        match factor {
            TableFactor::Table {
                name,
                alias,
                args,
                with_hints,
                version,
                with_ordinality,
                partitions,
                json_path,
                sample,
                index_hints,
            } => {
                refuse_if(
                    !with_hints.is_empty() || !index_hints.is_empty(),
                    at,
                    "table hints",
                    "Use the table's options.",
                )?;
                refuse_if(
                    version.is_some(),
                    at,
                    "FOR SYSTEM_TIME AS OF",
                    "Use it on the table on the right side of a JOIN.",
                )?;
                let rest = *with_ordinality || !partitions.is_empty() || json_path.is_some() || sample.is_some();
                refuse_if(rest, at, "this form of table reference", "Use only the table name.")?;
                let rel = match args {
                    Some(args) => self.window_function(&table_function(name, args, at)?, at)?,
                    None => self.named(&idents(name, at)?, at)?,
                };
                match alias {
                    Some(alias) => aliased(rel, alias),
                    None if args.is_some() => Ok(Source::named(rel, None)),
                    None => Ok(Source::named(
                        rel,
                        name.0.last().and_then(|part| Some(self.default_alias(part.as_ident()?))),
                    )),
                }
            }
            TableFactor::Derived { lateral, subquery, alias, sample } => {
                refuse_if(*lateral, at, "LATERAL without a relation before it", "Write FROM t, LATERAL (SELECT …).")?;
                refuse_if(sample.is_some(), at, "TABLESAMPLE", "Filter with WHERE.")?;
                let rel = self.within().query(subquery, at)?;
                match alias {
                    Some(alias) => aliased(rel, alias),
                    None => Ok(Source::named(rel, None)),
                }
            }
            TableFactor::TableFunction { expr: expr @ ast::Expr::Function(call), alias }
                if self.catalog.functions.find(&call.name).is_some() =>
            {
                self.unnest(self.nothing(), &unnest::Unnested::of_function(expr, alias.as_ref(), at), false, None)
            }
            TableFactor::TableFunction { expr, alias } => {
                let rel = self.window_function(expr, at)?;
                match alias {
                    Some(alias) => aliased(rel, alias),
                    None => Ok(Source::named(rel, None)),
                }
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                refuse_if(alias.is_some(), at, "an alias for several tables", "Write (SELECT * FROM …) AS alias.")?;
                self.joined(table_with_joins, at)
            }
            TableFactor::UNNEST { .. } => Err(unsupported(at, "UNNEST", "Name elements: array[1].")),
            TableFactor::MatchRecognize { .. } => self.match_recognize(factor, at),
            other => Err(unsupported(at, format!("the relation {other}"), "Select from a table, view or subquery.")),
        }
    }
}

/// Converts `FROM function(…)` to the call expression that `TABLE(function(…))` contains.
fn table_function(name: &ast::ObjectName, args: &ast::TableFunctionArgs, at: Location) -> Result<ast::Expr> {
    let ast::TableFunctionArgs { args, settings } = args;
    refuse_if(settings.is_some(), at, "SETTINGS", "Remove it.")?;
    let list = ast::FunctionArgumentList { duplicate_treatment: None, args: args.clone(), clauses: Vec::new() };
    Ok(ast::Expr::Function(ast::Function {
        name: name.clone(),
        uses_odbc_syntax: false,
        parameters: ast::FunctionArguments::None,
        args: ast::FunctionArguments::List(list),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    }))
}

/// Explains an unknown column in WHERE that is the alias of a selected expression.
fn with_alias_hint(error: weir_types::Error, items: &[ast::SelectItem]) -> weir_types::Error {
    let hint = items.iter().find_map(|item| match item {
        ast::SelectItem::ExprWithAlias { expr, alias }
            if error.message.ends_with(&format!(": column {} does not exist", alias.value)) =>
        {
            Some(format!("Write ({expr}), because WHERE cannot refer to an alias of its SELECT."))
        }
        _ => None,
    });
    weir_types::Error { hint: hint.or(error.hint), ..error }
}
