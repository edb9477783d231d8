//! Binds subqueries in ON. An inner join treats them as in WHERE. An outer join evaluates them before the join, on the
//! side that they reference.

use std::sync::Arc;

use datafusion::prelude::Expr;
use sqlparser::ast::{self, Spanned};
use sqlparser::tokenizer::Location;
use weir_types::Result;
use weir_types::graph::JoinKind;

use super::binder::{Binder, Source, both, combined, relations};
use super::scalar::{Scalar, Scalars, has_placeholder, with_scalars};
use super::subquery::from_within;
use crate::bind::{Context, Scope};
use crate::error::{refuse_if, start};
use crate::relations::decorrelate::Correlated;
use crate::relations::join::{filtered, of_right};
use crate::relations::outer::OuterRow;
use crate::relations::simplify::conjuncts;
use crate::relations::{column, substitute};

impl Binder<'_> {
    /// Binds `left JOIN right ON condition` for a condition that contains subqueries.
    pub(super) fn join_asking(
        &self,
        kind: JoinKind,
        [mut left, mut right]: [Source; 2],
        condition: &ast::Expr,
        at: Location,
    ) -> Result<Source> {
        let at = start(condition.span(), at);
        if kind == JoinKind::Inner {
            let (source, asking) = self.filter(combined(kind, left, right, Vec::new())?, Some(condition), at)?;
            return Ok(Source { rel: self.filter_by_subqueries(&source, &asking, at)?, ..source });
        }
        let columns = both(&left, &right);
        let relations = relations(&left, &right);
        let width = left.rel.columns.len();
        let scalars = Scalars::new(self);
        let plain = self.context(Scope { columns: &columns, relations: &relations }, at);
        let condition = Context { scalars: Some(&scalars), ..plain }.condition(condition)?.expr;
        let scalars = scalars.found();
        let mut reads = [false; 2];
        scalars.iter().for_each(|scalar| scalar.reads(&mut |index| reads[usize::from(index >= width)] = true));
        let over = |scalars: Vec<Scalar>, rewrite: &dyn Fn(&Expr) -> Expr| {
            scalars.into_iter().map(|scalar| scalar.over(|expr, _| Ok(rewrite(expr)))).collect::<Result<Vec<_>>>()
        };
        let on = match reads {
            [_, false] => {
                let (rel, joined) = with_scalars(left.rel, scalars)?;
                let added = rel.columns.len() - width;
                left.rel = rel;
                let moved = |index: usize| column(if index < width { index } else { index + added });
                vec![joined.resolve(&substitute(&condition, &mut &moved))]
            }
            [false, true] => {
                let (rel, joined) = with_scalars(right.rel, over(scalars, &|expr| of_right(expr, width))?)?;
                right.rel = rel;
                vec![joined.resolve_as(&condition, &|value| substitute(value, &mut |index| column(width + index)))]
            }
            // Both sides are referenced, so treat the matches of each left row as a correlated subquery.
            [true, true] => {
                let what = "a subquery that references both sides of a RIGHT or FULL JOIN";
                refuse_if(kind != JoinKind::Left, at, what, "Write a LEFT JOIN.")?;
                let row = OuterRow(self.catalog.number());
                let within = |expr: &Expr| from_within(expr, row, &left.rel.columns);
                let parts = conjuncts(&within(&condition));
                let (asking, plain): (Vec<_>, Vec<_>) = parts.into_iter().partition(has_placeholder);
                let (rel, joined) = with_scalars(filtered(Arc::clone(&right.rel), plain)?, over(scalars, &within)?)?;
                let rel = filtered(rel, asking.iter().map(|part| joined.resolve(part)).collect())?;
                let (rel, on) = Correlated { rel, row, knows_nothing: false, at }.joinable(&left.rel, &column)?;
                right.rel = rel;
                on
            }
        };
        combined(kind, left, right, on)
    }
}
