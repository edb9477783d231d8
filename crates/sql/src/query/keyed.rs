//! Binds subqueries whose WHERE is correlated with the outer row only by equalities. These equalities become the key by
//! which the subquery is joined, aggregated and limited. Other correlations are left to
//! [`crate::relations::decorrelate`].

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::logical_expr::Operator;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, GroupByExpr, Ident, Query, Select, SetExpr, Visitor};
use sqlparser::tokenizer::Location;
use weir_functions::shape::ExprType;
use weir_sql_visit::SyntaxTree;
use weir_types::Result;

use super::binder::{Binder, Source};
use super::order::{Order, Selection};
use super::projection::{Item, looks_around, refuse_exotic};
use super::subquery::{around, from_within, has_subquery, selected};
use crate::bind::grouping::groupable;
use crate::bind::{Context, Relation, Scope, Value};
use crate::error::start;
use crate::relations::join::{Reads, filtered};
use crate::relations::outer::OuterRow;
use crate::relations::simplify::conjuncts;
use crate::relations::{Column, Key, Kind, Rel, column, internal, numbered_schema};

/// A bound subquery. Its columns are the correlation keys, followed by the SELECT list.
pub(super) struct Rows {
    pub(super) rel: Arc<Rel>,
    /// The outer row, which `rel` may still reference.
    pub(super) row: OuterRow,
    pub(super) keys: Vec<(Expr, Operator)>,
    /// Whether the subquery aggregates, and so has at most one row per key.
    pub(super) aggregates: bool,
    pub(super) order: Order,
}

impl Binder<'_> {
    /// Binds an arbitrary subquery in the scope `outer`, without extracting correlation keys.
    pub(super) fn rows(&self, outer: Scope<'_>, query: &Query, at: Location) -> Result<Rows> {
        let (binder, row) = self.correlated(outer);
        Ok(Rows { rel: binder.query(query, at)?, row, keys: Vec::new(), aggregates: false, order: Order::default() })
    }

    /// Binds a SELECT accepted by [`single_select`] in the scope `outer`, and extracts its correlation keys if
    /// possible.
    pub(super) fn rows_by_key(
        &self,
        outer: Scope<'_>,
        select: &Select,
        sorts: &[ast::OrderByExpr],
        at: Location,
    ) -> Result<Rows> {
        let at = start(select.select_token.0.span, at);
        refuse_exotic(select, at)?;
        let (binder, row) = self.correlated(outer);
        let inner = binder.from(&select.from, at)?;
        let width = outer.columns.len();
        let (columns, relations) = around(outer, &inner);
        let cx = self.context(Scope { columns: &columns, relations: &relations }, at);
        let condition = select.selection.as_ref().map(|condition| cx.condition(condition)).transpose()?;
        let conditions = condition.map(|condition| conjuncts(&condition.expr)).unwrap_or_default();
        let is_own = |part: &Expr| matches!(Reads::of(part, width), Reads::Neither | Reads::Right);
        let aggregates = select.projection.iter().any(|item| looks_around(item, false))
            || selected(select).any(|expr| cx.calls_user_aggregates(expr));
        // Extract keys only if they are the sole correlation. Decorrelating the rest separately would cause a cross
        // join.
        let by_key = conditions.iter().all(|part| is_own(part) || Key::of(part, width).is_some())
            && row.read_by(&inner.rel).is_empty()
            // An aggregate's result for an empty input is known only if no other subquery is joined to it.
            && !(aggregates && selected(select).any(has_subquery))
            && !Names { cx: binder.context(inner.scope(), at), row, depth: 0 }.are_in(select, sorts);
        let (mut own, mut keys): (Vec<Expr>, Vec<Key>) = (Vec::new(), Vec::new());
        for part in &conditions {
            match Key::of(part, width).filter(|_| by_key) {
                Some(key) if keys.contains(&key) => {}
                Some(key) => keys.push(key),
                None => own.push(from_within(part, row, outer.columns)),
            }
        }
        let mut source = Source { rel: filtered(inner.rel, own)?, relations: inner.relations };
        let selected = self.expand(&select.projection, &source, at)?;
        let groups = self.with_keys(&mut source, &keys, at)?;
        let first = source.rel.columns.len() - keys.len();
        let of_key = |index: usize| Item::of_column(first + index, &source.rel.columns[first + index], at);
        let items: Vec<Item<'_>> = (0..keys.len()).map(of_key).chain(selected).collect();
        let windows = &select.named_window;
        let mut selection = Selection::new(items, sorts, false);
        let aggregated = match aggregates {
            true => binder.aggregate(&source, &groups, &mut selection, None, (windows, None), at)?,
            false => None,
        };
        let rel = match aggregated {
            Some(rel) => rel,
            None => binder.items(source, &mut selection, windows, at)?,
        };
        let op = |key: &Key| if key.nulls_equal { Operator::IsNotDistinctFrom } else { Operator::Eq };
        let keys = keys.into_iter().map(|key| (key.sides[0].clone(), op(&key))).collect::<Vec<_>>();
        Ok(Rows { rel, row, keys, aggregates, order: selection.order })
    }

    /// Appends the correlation keys to the columns of `source`, and returns GROUP BY expressions for them.
    fn with_keys(&self, source: &mut Source, keys: &[Key], at: Location) -> Result<Vec<ast::Expr>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let first = source.rel.columns.len();
        let schema = numbered_schema(&source.rel.columns)?;
        let mut exprs: Vec<Expr> = (0..first).map(column).collect();
        let mut columns = source.rel.columns.clone();
        let mut groups = Vec::with_capacity(keys.len());
        for (index, key) in keys.iter().enumerate() {
            let expr = &key.sides[1];
            let name = format!("$key{index}");
            let data_type = expr.get_type(&schema).map_err(internal)?;
            let found = Column::plain(&name, data_type, expr.nullable(&schema).map_err(internal)?);
            groupable(&Value::new(expr.clone(), found.data_type.clone(), found.nullable), at)?;
            exprs.push(expr.clone());
            columns.push(found);
            groups.push(ast::Expr::Identifier(Ident::new(name)));
        }
        let input = Arc::clone(&source.rel);
        source.relations.push(Relation::new(None, first..columns.len()));
        source.rel = Arc::new(Rel { kind: Kind::Calc { input, predicate: None, exprs }, columns });
        Ok(groups)
    }
}

/// Returns the query's SELECT if it is simple enough that adding key columns preserves its meaning. Ignores ORDER BY
/// and LIMIT.
pub(super) fn single_select(query: &Query) -> Option<&Select> {
    let Query { with: None, body, .. } = query else { return None };
    let SetExpr::Select(select) = body.as_ref() else { return None };
    let ungrouped = matches!(&select.group_by, GroupByExpr::Expressions(groups, _) if groups.is_empty());
    let ungrouped = ungrouped && select.qualify.is_none();
    let plain = ungrouped && select.distinct.is_none() && select.having.is_none() && select.optimizer_hints.is_empty();
    // Nested subqueries in WHERE need the general binding path.
    let asking = select.selection.iter().any(has_subquery);
    // An OVER window would have to be partitioned by the key.
    let framed = select.projection.iter().any(has_over);
    (plain && !asking && !framed && !select.from.is_empty()).then_some(select)
}

fn has_over(item: &ast::SelectItem) -> bool {
    item.any_expression(|expr| matches!(expr, ast::Expr::Function(function) if function.over.is_some()))
}

/// A visitor that finds references to the outer row in a SELECT, ignoring nested subqueries.
struct Names<'c> {
    cx: Context<'c>,
    row: OuterRow,
    depth: u32,
}

impl Names<'_> {
    fn are_in(&mut self, select: &Select, sorts: &[ast::OrderByExpr]) -> bool {
        // A bare name in ORDER BY resolves to the SELECT list first.
        let is_selected = |sort: &&ast::OrderByExpr| matches!(sort.expr, ast::Expr::Identifier(_));
        select.projection.walk(self).is_break()
            || sorts.iter().filter(|sort| !is_selected(sort)).any(|sort| sort.walk(self).is_break())
    }
}

impl Visitor for Names<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        let is_name = self.depth == 0 && matches!(expr, ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_));
        match is_name && self.cx.bind(expr).is_ok_and(|value| self.row.is_read_by(&value.expr)) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }
}
