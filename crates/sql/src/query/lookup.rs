//! Binds lookup joins: `JOIN t FOR SYSTEM_TIME AS OF proctime ON …`.
//!
//! Equalities between the input row and the table become the lookup key. Conditions on the table alone filter its rows
//! before they are cached. All other conditions are evaluated on the joined rows.

use std::sync::Arc;

use datafusion::logical_expr::{BinaryExpr, Case, Operator};
use datafusion::prelude::Expr;
use sqlparser::ast::{self, JoinConstraint, JoinOperator, Spanned, TableFactor, TableVersion};
use sqlparser::tokenizer::Location;
use weir_functions::budget;
use weir_types::Result;

use super::binder::{Binder, Source, idents, renamed_columns};
use super::unnest::unnested;
use crate::bind::{Context, Relation, Scope};
use crate::error::{invalid, refuse_if, start, unsupported};
use crate::relations::correlate::passed_on;
use crate::relations::former_time::of_window_rank;
use crate::relations::simplify::{conjunction, conjuncts};
use crate::relations::{
    Column, Correlate, Kind, Lookup, Origin, Rel, Table, column, column_index, columns_of, substitute,
};
use crate::tables::Entry;

pub(super) const EXAMPLE: &str =
    "Write JOIN t FOR SYSTEM_TIME AS OF s.proctime ON s.key = t.key, with proctime AS PROCTIME().";

/// Returns whether a relation in FROM is evaluated per input row: UNNEST, a lateral function or a table AS OF a time.
pub(crate) fn is_each(factor: &TableFactor) -> bool {
    match factor {
        TableFactor::Table { version, .. } => version.is_some(),
        TableFactor::UNNEST { .. } => true,
        TableFactor::Function { lateral, .. } => *lateral,
        _ => false,
    }
}

impl Binder<'_> {
    /// Binds `left JOIN factor` for a lookup or UNNEST. `operator` is `None` for `left, factor`.
    pub(crate) fn each_row(
        &self,
        left: Source,
        factor: &TableFactor,
        operator: Option<&JoinOperator>,
        at: Location,
    ) -> Result<Source> {
        let at = start(factor.span(), at);
        let (outer, constraint) = match operator {
            None => (false, &JoinConstraint::None),
            Some(
                JoinOperator::Join(constraint) | JoinOperator::Inner(constraint) | JoinOperator::CrossJoin(constraint),
            ) => (false, constraint),
            Some(JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint)) => (true, constraint),
            Some(_) => {
                let what = "this join type with a lookup table or UNNEST";
                return Err(unsupported(at, what, "INNER, CROSS and LEFT JOIN are supported."));
            }
        };
        let condition = match constraint {
            JoinConstraint::None => None,
            JoinConstraint::On(condition) => Some(condition),
            JoinConstraint::Using(_) | JoinConstraint::Natural => {
                return Err(unsupported(at, "USING with a lookup table or UNNEST", "Write ON a.x = b.x."));
            }
        };
        match unnested(factor, at)? {
            Some(unnested) => {
                let always = |condition: &ast::Expr| condition.to_string().eq_ignore_ascii_case("true");
                self.unnest(left, &unnested, outer, condition.filter(|condition| !always(condition)))
            }
            None => {
                let missing =
                    || invalid(at, "a lookup join needs an equality with a column of the table").with_hint(EXAMPLE);
                self.lookup(left, factor, condition.ok_or_else(missing)?, outer, at)
            }
        }
    }

    fn lookup(
        &self,
        left: Source,
        factor: &TableFactor,
        condition: &ast::Expr,
        outer: bool,
        at: Location,
    ) -> Result<Source> {
        let TableFactor::Table { name, version: Some(_), alias, with_hints, .. } = factor else {
            return Err(unsupported(at, format!("the relation {factor}"), EXAMPLE));
        };
        refuse_if(!with_hints.is_empty(), at, "table hints", "Use the table's options.")?;
        let table = self.dimension(name, at)?;
        let (alias, columns) = match alias {
            Some(alias) => {
                let named = renamed_columns(&table.columns, alias)?;
                (alias.name.value.clone(), named)
            }
            None => {
                // Use the last part of the written name, because `table.name` may include the database.
                let own = name.0.last().and_then(|part| Some(part.as_ident()?.value.clone()));
                (own.unwrap_or_default(), table.columns.clone())
            }
        };
        let width = left.rel.columns.len();
        let mut all = passed_on(&left.rel.columns);
        all.extend(columns.into_iter().map(|column| Column {
            nullable: column.nullable || outer,
            role: crate::relations::Role::Plain,
            ..column
        }));
        let mut relations = left.relations;
        relations.push(Relation::new(Some(alias), width..all.len()));
        let scope = Scope { columns: &all, relations: &relations };
        let place = start(condition.span(), at);
        let bound = self.uncorrelated_context(scope, place).condition(condition)?.expr;
        let Parts { mut keys, filter, rest, of_row } = Parts::of(&bound, width, table.is_service());
        if keys.is_empty() {
            return Err(invalid(place, "a lookup join needs an equality with a column of the table").with_hint(EXAMPLE));
        }
        if outer {
            if rest.is_some() {
                let what = "LEFT JOIN FOR SYSTEM_TIME AS OF with a non-equality condition";
                return Err(unsupported(
                    place,
                    what,
                    "Compare columns of the table with constants, or filter with WHERE.",
                ));
            }
            // If the row fails the conditions on its own columns, make its key NULL so that it matches nothing.
            if let (Some(of_row), Some((key, _))) = (&of_row, keys.first_mut()) {
                let whens = vec![(Box::new(of_row.clone()), Box::new(key.clone()))];
                *key = Expr::Case(Case { expr: None, when_then_expr: whens, else_expr: None });
            }
        }
        let each = Correlate::Lookup(Lookup { table, keys, filter, outer });
        let rel = Arc::new(Rel { kind: Kind::Correlate { input: left.rel, each }, columns: all });
        let rest = if outer { None } else { conjunction(of_row.into_iter().chain(rest)) };
        Ok(Source { rel: rel.filter(rest), relations })
    }

    /// Makes the `window_time` of a window Top-N a time attribute if `factor` is a table AS OF that column.
    pub(crate) fn with_time_of_version(&self, left: Source, factor: &TableFactor, at: Location) -> Source {
        let TableFactor::Table { version: Some(TableVersion::ForSystemTimeAsOf(time)), .. } = factor else {
            return left;
        };
        // The join reports an invalid time.
        let time = Context::new(left.scope(), at, self.time_zone).bind(time).ok();
        match time.and_then(|time| column_index(&time.expr)) {
            Some(index) => Source { rel: of_window_rank(left.rel, index), ..left },
            None => left,
        }
    }

    /// Returns whether `factor` is a table AS OF an event time, which is a temporal join rather than a lookup. Rejects
    /// a time that is neither event time nor processing time.
    pub(crate) fn is_of_event_time(&self, left: &Source, factor: &TableFactor, at: Location) -> Result<bool> {
        let TableFactor::Table { version: Some(version), .. } = factor else { return Ok(false) };
        let TableVersion::ForSystemTimeAsOf(time) = version else {
            return Err(unsupported(at, "this table version syntax", EXAMPLE));
        };
        let place = start(time.span(), at);
        let value = Context::new(left.scope(), place, self.time_zone).bind(time)?;
        let is_now = match column_index(&value.expr) {
            Some(index) if left.rel.columns[index].role.is_event_time() => return Ok(true),
            Some(index) => is_proctime(&left.rel, index),
            None => calls_proctime(&value.expr),
        };
        if is_now {
            return Ok(false);
        }
        let hint = "Use a PROCTIME() column, or an event time column with a WATERMARK in a table without upserts.";
        Err(unsupported(place, format!("FOR SYSTEM_TIME AS OF {time}"), hint))
    }

    /// Resolves a lookup table and checks that it supports lookups.
    fn dimension(&self, name: &ast::ObjectName, at: Location) -> Result<Arc<Table>> {
        let names = idents(name, at)?;
        let ident = self.catalog.places.table(&names, at)?;
        let table = match self.catalog.find(&ident)? {
            Some(Entry::Table(table, _)) => table,
            Some(Entry::View(rows)) if matches!(&rows.kind, Kind::Scan(table) if table.stored.is_some()) => {
                let what = format!("a lookup join with materialized table {} of the same group", ident.value);
                let hint = "Join without FOR SYSTEM_TIME AS OF, or create this table WITH ('group' = 'another').";
                return Err(unsupported(at, what, hint));
            }
            Some(Entry::View(_)) => {
                let what = format!("FOR SYSTEM_TIME AS OF on the view {}", ident.value);
                return Err(unsupported(at, what, "Use a table instead."));
            }
            None if self.ctes.contains_key(&ident.value) => {
                let what = format!("FOR SYSTEM_TIME AS OF on the WITH query {}", ident.value);
                return Err(unsupported(at, what, "Use a table instead."));
            }
            None => match self.catalog.file_table(&names, at, self.time_zone)? {
                Some(file) => file.table,
                None => return Err(self.no_table(&ident.value, at)),
            },
        };
        if !table.is_service() {
            // Fail if the table cannot be read.
            self.named(&names, at)?;
        }
        if !table.kind().descriptor().lookup {
            let what = format!("a lookup join with a table of connector '{}'", table.kind());
            let able = weir_connector_kinds::nameable().filter(|kind| kind.descriptor().lookup);
            let mut able: Vec<String> = able.map(|kind| format!("'{kind}'")).collect();
            able.sort();
            return Err(unsupported(at, what, format!("Lookup joins support the connectors {}.", able.join(", "))));
        }
        refuse_if(
            !table.connector.brings().is_inserts() || table.connector.is_upsert(),
            at,
            &format!("a lookup join with table {}, which has a changelog format,", table.name),
            "Use an insert-only lookup table.",
        )?;
        Ok(self.catalog.replacements.source(&table)?.map_or(table, |(fixture, _)| fixture))
    }
}

/// The conjuncts of a lookup join's condition, grouped by the side that they read.
struct Parts {
    /// The equalities between the input row and the table.
    keys: Vec<(Expr, Expr)>,
    /// The conditions on the table alone, over the table's columns.
    filter: Option<Expr>,
    /// The conditions on the input row alone.
    of_row: Option<Expr>,
    rest: Option<Expr>,
}

impl Parts {
    /// Splits `condition`, in which the table's columns start at index `width`. With `has_constant_keys`, an equality
    /// between a column of the table and a constant is a key too, because a service may need it in the request.
    fn of(condition: &Expr, width: usize, has_constant_keys: bool) -> Self {
        let side = |expr: &Expr| {
            let mut row = false;
            let mut table = false;
            columns_of(expr, &mut |index| if index < width { row = true } else { table = true });
            (row, table)
        };
        let over_table = |expr: &Expr| substitute(expr, &mut |index| column(index - width));
        let mut keys = Vec::new();
        let mut filters = Vec::new();
        let mut of_row = Vec::new();
        let mut rest = Vec::new();
        for conjunct in conjuncts(condition) {
            if let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = &conjunct {
                let is_key = |value: &Expr, found: &Expr| match (side(value), side(found)) {
                    ((true, false), (false, true)) => true,
                    ((false, false), (false, true)) => has_constant_keys,
                    _ => false,
                };
                match (is_key(left, right), is_key(right, left)) {
                    (true, _) => {
                        keys.push((left.as_ref().clone(), over_table(right)));
                        continue;
                    }
                    (_, true) => {
                        keys.push((right.as_ref().clone(), over_table(left)));
                        continue;
                    }
                    _ => {}
                }
            }
            match side(&conjunct) {
                (false, true) => filters.push(over_table(&conjunct)),
                (_, false) => of_row.push(conjunct),
                (true, true) => rest.push(conjunct),
            }
        }
        let filter = conjunction(filters);
        let of_row = conjunction(of_row);
        Self { keys, filter, of_row, rest: conjunction(rest) }
    }
}

fn calls_proctime(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.func.name() == "proctime")
}

/// Returns whether a column is an unmodified `PROCTIME()`.
fn is_proctime(rel: &Rel, index: usize) -> bool {
    budget::check();
    let through = |expr: &Expr, below: &dyn Fn(usize) -> bool| match column_index(expr) {
        Some(index) => below(index),
        None => calls_proctime(expr),
    };
    match &rel.kind {
        Kind::Calc { input, exprs, .. } => through(&exprs[index], &|index| is_proctime(input, index)),
        Kind::Scan(table) => match &table.origins[index] {
            Origin::Computed(expr) => through(expr, &|_| false),
            Origin::Physical | Origin::Metadata { .. } => false,
        },
        Kind::Window { input, .. } | Kind::Correlate { input, .. } | Kind::Rank { input, .. } => {
            index < input.columns.len() && is_proctime(input, index)
        }
        Kind::Union(inputs) => inputs.iter().all(|input| is_proctime(input, index)),
        _ => false,
    }
}
