//! Binds lateral subqueries, as in `FROM a, LATERAL (SELECT … WHERE x = a.x ORDER BY y LIMIT 3)`.
//!
//! The subquery's references to preceding relations become the join key. LIMIT applies per key, which makes it a Top-N.

use std::sync::Arc;

use datafusion::logical_expr::BinaryExpr;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, JoinConstraint, Spanned, TableFactor};
use sqlparser::tokenizer::Location;
use weir_types::graph::JoinKind;
use weir_types::{Error, Result};

use super::binder::{Binder, Source, both, combined, relations, renamed_columns};
use super::empty_aggregate::Needed;
use super::keyed::{Rows, single_select};
use super::limit::sorts;
use super::projection::looks_around;
use crate::bind::{Relation, Scope};
use crate::error::{refuse_if, start, unsupported};
use crate::relations::decorrelate::Correlated;
use crate::relations::{Kind, Rel, column};

/// Returns whether a relation in FROM is a LATERAL subquery.
pub(super) fn is_lateral(factor: &TableFactor) -> bool {
    matches!(factor, TableFactor::Derived { lateral: true, .. })
}

impl Binder<'_> {
    /// Binds `left JOIN LATERAL (…) AS alias ON …`.
    pub(super) fn lateral(
        &self,
        left: Source,
        factor: &TableFactor,
        (kind, constraint): (JoinKind, &JoinConstraint),
        at: Location,
    ) -> Result<Source> {
        let TableFactor::Derived { lateral: _, subquery, alias, sample } = factor else {
            return Err(Error::internal("LATERAL without a subquery"));
        };
        let at = start(factor.span(), at);
        refuse_if(sample.is_some(), at, "TABLESAMPLE", "Filter with WHERE.")?;
        let known = matches!(kind, JoinKind::Inner | JoinKind::Left);
        refuse_if(!known, at, "this JOIN with LATERAL", "INNER, CROSS and LEFT JOIN are supported.")?;
        let Rows { rel, row, keys, aggregates: _, order } = self.rows_of_each(left.scope(), subquery, at)?;
        let rel = self.with_empty_aggregates(rel, row, Needed::Values);
        let first = keys.len();
        let selected = keys.len()..rel.columns.len() - order.hidden;
        // Put the selected columns first, because only they are visible. The keys follow.
        let mut columns = rel.columns[selected.clone()].to_vec();
        if let Some(alias) = alias {
            columns = renamed_columns(&columns, alias)?;
        }
        let visible = columns.len();
        columns.extend_from_slice(&rel.columns[..first]);
        let exprs = selected.chain(0..first).map(column).collect();
        let rel = Arc::new(Rel { kind: Kind::Calc { input: rel, predicate: None, exprs }, columns });
        let (rel, named) = Correlated { rel, row, knows_nothing: false, at }.joinable(&left.rel, &column)?;
        let name = alias.as_ref().map(|alias| alias.name.value.clone());
        let right = Source { rel, relations: vec![Relation::new(name, 0..visible)] };
        let behind = left.rel.columns.len() + visible;
        let equal =
            |(index, (key, op))| Expr::BinaryExpr(BinaryExpr::new(Box::new(key), op, Box::new(column(behind + index))));
        let mut on: Vec<Expr> = keys.into_iter().enumerate().map(equal).chain(named).collect();
        match constraint {
            JoinConstraint::None => {}
            JoinConstraint::On(condition) => {
                let columns = both(&left, &right);
                let relations = relations(&left, &right);
                let scope = Scope { columns: &columns, relations: &relations };
                let cx = self.context(scope, start(condition.span(), at));
                on.push(cx.condition(condition)?.expr);
            }
            JoinConstraint::Using(_) | JoinConstraint::Natural => {
                return Err(unsupported(at, "USING with LATERAL", "Write ON a.x = b.x."));
            }
        }
        combined(kind, left, right, on)
    }

    /// Binds a lateral subquery, applying its LIMIT per correlation key.
    fn rows_of_each(&self, outer: Scope<'_>, query: &ast::Query, at: Location) -> Result<Rows> {
        let sorts = query.order_by.as_ref().map_or(Ok(&[][..]), |order_by| sorts(order_by, at))?;
        // Do not extract keys if they would shift ORDER BY ordinals, or if an aggregate must emit a row for an
        // unmatched key.
        let by_number = sorts.iter().any(|sort| matches!(sort.expr, ast::Expr::Value(_)));
        let aggregates = |select: &ast::Select| {
            select.projection.iter().any(|item| looks_around(item, false))
                || self.catalog.functions.may_aggregate(select)
        };
        let Some(select) = single_select(query).filter(|select| !by_number && !aggregates(select)) else {
            return self.rows(outer, query, at);
        };
        let mut rows = self.rows_by_key(outer, select, sorts, at)?;
        let keys = (0..rows.keys.len()).map(column).collect();
        let by = std::mem::take(&mut rows.order.by);
        let width = rows.rel.columns.len();
        let ranked = self.limited_by_key(query, (rows.rel, by), keys, at)?;
        // The rank is the last column. Hide it, like the columns that only ORDER BY uses.
        rows.order.hidden += ranked.columns.len() - width;
        rows.rel = ranked;
        Ok(rows)
    }
}
