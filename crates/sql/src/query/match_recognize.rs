//! Binds MATCH_RECOGNIZE to a relation with one row per match, and a projection that computes the measures.
//!
//! The parts of DEFINE conditions that read only the current row are evaluated before matching.

mod readings;
mod variables;

use std::cell::RefCell;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, Spanned, TableFactor};
use sqlparser::tokenizer::Location;
use weir_functions::shape::ExprType;
use weir_types::{Error, Result};

use super::binder::{Binder, Source, aliased};
use crate::bind::navigation::Navigation;
use crate::bind::{Context, Relation, Scope, Value};
use crate::error::{invalid, start, unsupported};
use crate::relations::over::{Time, time_of};
use crate::relations::pattern::{Pattern, Variable};
use crate::relations::simplify::{can_fail, conjunction, conjuncts};
use crate::relations::user_call::has_user_calls;
use crate::relations::{Column, Kind, Rel, Role, Sort, column, column_index, internal, numbered_schema, substitute};
use crate::syntax::interval::interval_ms;
use crate::syntax::match_recognize::{ROWS, WITHIN};
use readings::Readings;

/// The error hint for a missing or invalid ORDER BY.
const ORDERS: &str = "Start ORDER BY with the table's WATERMARK column, or with a column AS PROCTIME().";

impl Binder<'_> {
    /// Binds `table MATCH_RECOGNIZE (…)`.
    pub(super) fn match_recognize(&self, factor: &TableFactor, at: Location) -> Result<Source> {
        let TableFactor::MatchRecognize {
            table,
            partition_by,
            order_by,
            measures,
            rows_per_match,
            after_match_skip,
            pattern,
            symbols,
            alias,
        } = factor
        else {
            return Err(Error::internal("not a MATCH_RECOGNIZE"));
        };
        let source = self.rows_to_match(table, at)?;
        if let Some(ast::RowsPerMatch::AllRows(_)) = rows_per_match {
            let hint = "Flink does not support it either. Write ONE ROW PER MATCH, and ARRAY_AGG(A.price) to collect \
                 the values of all rows.";
            return Err(unsupported(at, "ALL ROWS PER MATCH", hint));
        }
        let cx = Context::new(source.scope(), at, self.time_zone);
        let (time, order) = ordered(cx, order_by, &source.rel)?;
        let keys = partition_by.iter().map(|key| partitioned(cx, key, &order)).collect::<Result<Vec<_>>>()?;
        let mut variables = variables::of_pattern(pattern, at)?;
        let skip = variables::skipped(after_match_skip.as_ref(), &variables, at)?;
        let event_time = column_index(&order[0].expr).filter(|_| time == Time::Event);
        let rows = Rows::new(&source.rel, &variables, event_time, self);
        let within_ms = rows.define(symbols, &mut variables, at)?;
        let mut columns: Vec<Column> = keys.iter().map(|key| plain(&source.rel.columns[*key])).collect();
        let mut readings = Readings::new(&source.rel, &variables, None);
        let mut measured = Vec::with_capacity(measures.len());
        for ast::Measure { expr, alias } in measures {
            let value = rows.bind(expr, at, &mut readings)?;
            let over_match = substitute(&value.expr, &mut |index| column(keys.len() + index));
            measured.push((alias, start(expr.span(), at), Value { expr: over_match, ..value }));
        }
        if keys.is_empty() && measured.is_empty() {
            return Err(invalid(at, "a match without PARTITION BY and MEASURES has no columns")
                .with_hint("Write MEASURES A.price AS price, or COUNT(*) AS n."));
        }
        if keys.is_empty() && readings.found.is_empty() {
            // Add one column so that batches still carry the number of matches.
            readings.resolve(&column(0), &[], &[], at)?;
        }
        let values = readings.found;
        columns.extend(values.iter().map(|value| value.column.clone()));
        let keys: Vec<Expr> = keys.into_iter().map(column).collect();
        let passed = keys.len();
        let pattern = Box::new(Pattern { keys, time, order, variables, skip, within_ms, values, at });
        let matches = Arc::new(Rel { kind: Kind::Pattern { input: source.rel, pattern }, columns });
        let rel = projected(matches, passed, measured)?;
        match alias {
            Some(alias) => aliased(rel, alias),
            None => Ok(Source::named(rel, None)),
        }
    }

    /// Binds the input of MATCH_RECOGNIZE. See [`crate::syntax::match_recognize`].
    fn rows_to_match(&self, table: &TableFactor, at: Location) -> Result<Source> {
        let TableFactor::Table { name, args: Some(args), .. } = table else { return self.factor(table, at) };
        let is_wrapped = name.0.first().and_then(|name| name.as_ident()).is_some_and(|name| name.value == ROWS);
        let rel = match args.args.as_slice() {
            [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr))] if is_wrapped => match expr {
                ast::Expr::Subquery(query) => self.within().query(query, at)?,
                expr => self.window_function(expr, at)?,
            },
            _ => return self.factor(table, at),
        };
        Ok(Source::named(rel, None))
    }
}

/// Projects each match to its partition keys, followed by its measures.
fn projected(input: Arc<Rel>, keys: usize, measured: Vec<(&ast::Ident, Location, Value)>) -> Result<Arc<Rel>> {
    let schema = numbered_schema(&input.columns)?;
    let mut columns = input.columns[..keys].to_vec();
    let mut exprs: Vec<Expr> = (0..keys).map(column).collect();
    for (alias, place, value) in measured {
        let nullable = value.expr.nullable(&schema).map_err(internal)?;
        let role = Role::of(&value.expr, &input.columns);
        let at = Some(place);
        columns.push(Column { role, at, ..Column::plain(alias.value.clone(), value.data_type, nullable) });
        exprs.push(value.expr);
    }
    Ok(Arc::new(Rel { kind: Kind::Calc { input, predicate: None, exprs }, columns }))
}

/// Binds ORDER BY, which must start with an ascending time attribute. Returns the kind of time and all sort keys.
fn ordered(cx: Context<'_>, order_by: &[ast::OrderByExpr], input: &Rel) -> Result<(Time, Vec<Sort>)> {
    let Some(first) = order_by.first() else {
        return Err(invalid(cx.at, "MATCH_RECOGNIZE without ORDER BY").with_hint(ORDERS));
    };
    let place = start(first.expr.span(), cx.at);
    let order = order_by.iter().map(|sort| cx.sort(sort)).collect::<Result<Vec<_>>>()?;
    let Some(time) = time_of(&order[0].expr, input) else {
        return Err(invalid(place, format!("{} is not a time attribute; ORDER BY must start with one", first.expr))
            .with_hint(ORDERS));
    };
    if order[0].descending {
        return Err(invalid(place, "rows are matched in time order: the time attribute must be ascending")
            .with_hint("Remove DESC."));
    }
    Ok((time, order))
}

/// Returns the index of the column that a PARTITION BY item refers to.
fn partitioned(cx: Context<'_>, key: &ast::Expr, order: &[Sort]) -> Result<usize> {
    let value = cx.bind(key)?;
    let place = start(key.span(), cx.at);
    let Some(index) = column_index(&value.expr) else {
        return Err(unsupported(place, "PARTITION BY anything but columns", "Compute it in a subquery."));
    };
    if value.data_type.is_nested() {
        return Err(unsupported(place, format!("PARTITION BY {}", value.type_name()), "List its fields instead."));
    }
    if order[0].expr == value.expr {
        return Err(invalid(
            place,
            "cannot PARTITION BY the time attribute of ORDER BY: a match could have no second row",
        ));
    }
    Ok(index)
}

/// Returns a copy of the column without its time or window role.
fn plain(column: &Column) -> Column {
    Column { role: Role::Plain, ..column.clone() }
}

/// The scope of DEFINE and MEASURES: the columns of the last matched row, both overall and per variable.
struct Rows<'a> {
    input: &'a Rel,
    columns: Vec<Column>,
    relations: Vec<Relation>,
    event_time: Option<usize>,
    binder: &'a Binder<'a>,
}

impl<'a> Rows<'a> {
    fn new(input: &'a Rel, variables: &[Variable], event_time: Option<usize>, binder: &'a Binder<'a>) -> Self {
        let width = input.columns.len();
        let own = input.columns.iter().map(|column| Column { nullable: true, ..plain(column) }).collect::<Vec<_>>();
        let columns = std::iter::repeat_n(own, 1 + variables.len()).flatten().collect();
        let of_variable = |(index, variable): (usize, &Variable)| {
            let first = width * (1 + index);
            // `depth: 1` makes an unqualified name resolve to the whole match rather than to a variable.
            Relation { depth: 1, ..Relation::new(Some(variable.name.clone()), first..first + width) }
        };
        let relations = variables.iter().enumerate().map(of_variable);
        let relations = std::iter::once(Relation::new(None, 0..width)).chain(relations).collect();
        Self { input, columns, relations, event_time, binder }
    }

    /// Binds an expression, and records in `readings` the values that it reads from the matched rows.
    fn bind(&self, expr: &ast::Expr, at: Location, readings: &mut Readings<'_>) -> Result<Value> {
        let navigation =
            Navigation { width: self.input.columns.len(), time: self.event_time, steps: RefCell::default() };
        let place = start(expr.span(), at);
        let calls = RefCell::default();
        let scope = Scope { columns: &self.columns, relations: &self.relations };
        let cx = Context {
            navigation: Some(&navigation),
            calls: Some(&calls),
            ..Context::new(scope, place, self.binder.time_zone).with_functions(&self.binder.catalog.functions)
        };
        let value = cx.bind(expr)?;
        let steps = navigation.steps.into_inner();
        let expr = readings.resolve(&value.expr, &steps, &calls.into_inner(), place)?;
        Ok(Value { expr, ..value })
    }

    /// Binds the DEFINE conditions into `variables`. Returns the WITHIN interval in milliseconds, if any.
    fn define(
        &self,
        symbols: &[ast::SymbolDefinition],
        variables: &mut [Variable],
        at: Location,
    ) -> Result<Option<i64>> {
        let mut within_ms = None;
        let mut defined = vec![false; variables.len()];
        for ast::SymbolDefinition { symbol, definition } in symbols {
            let place = start(symbol.span, at);
            if symbol.value == WITHIN && symbol.quote_style.is_none() {
                let ms = interval_ms(definition, place)?;
                if ms <= 0 {
                    return Err(invalid(place, "WITHIN requires a positive interval"));
                }
                within_ms = Some(ms);
                continue;
            }
            let Some(index) = variables.iter().position(|variable| variable.name == symbol.value) else {
                let names: Vec<&str> = variables.iter().map(|variable| variable.name.as_str()).collect();
                return Err(invalid(place, format!("variable {} is not in the PATTERN", symbol.value))
                    .with_hint(format!("Variables are {}.", names.join(", "))));
            };
            if std::mem::replace(&mut defined[index], true) {
                return Err(invalid(place, format!("variable {} is defined twice", symbol.value)));
            }
            let mut readings = Readings::new(self.input, variables, Some(index));
            let value = self.bind(definition, place, &mut readings)?;
            if value.data_type != arrow::datatypes::DataType::Boolean {
                let place = start(definition.span(), place);
                return Err(invalid(place, format!("expected a BOOLEAN condition, found {}", value.type_name())));
            }
            let (row, condition) = divided(&value.expr, &readings);
            (variables[index].row, variables[index].condition) =
                (row, condition.map(|condition| readings.only_used(condition)));
        }
        Ok(within_ms)
    }
}

/// Splits a condition into the part that reads only the current row, rewritten over the input columns, and the rest.
fn divided(condition: &Expr, readings: &Readings<'_>) -> (Option<Expr>, Option<Expr>) {
    let mut row = Vec::new();
    let mut rest = Vec::new();
    for conjunct in conjuncts(condition) {
        match readings.of_row(&conjunct).filter(|own| !can_fail(own) || has_user_calls(own)) {
            Some(own) if own == lit(ScalarValue::Boolean(Some(true))) => {}
            Some(own) => row.push(own),
            None => rest.push(conjunct),
        }
    }
    (conjunction(row).map(Expr::is_true), conjunction(rest))
}
