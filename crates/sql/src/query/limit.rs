//! Binds ORDER BY, LIMIT, OFFSET and FETCH, which become a global Top-N.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, Spanned};
use sqlparser::tokenizer::Location;
use weir_types::Result;
use weir_types::graph::{Frame, RankFunction};

use super::binder::Binder;
use super::order::Order;
use crate::bind::Scope;
use crate::error::{invalid, refuse_if, start, unsupported};
use crate::relations::over::{Time, aggregated, by_time, ranked};
use crate::relations::{Column, Kind, OverWindow, Ranking, Rel, Sort, internal};

/// The OFFSET and LIMIT of a query.
#[derive(Clone, Copy, Debug, Default)]
struct Count {
    /// The number of leading rows to skip.
    offset: u64,
    rows: Option<u64>,
}

impl Count {
    fn is_all(self) -> bool {
        self.rows.is_none() && self.offset == 0
    }
}

/// A bound query with its requested sort order.
pub(crate) struct SortedRel {
    /// The selected columns, possibly followed by columns that only `order` reads.
    pub(crate) rel: Arc<Rel>,
    pub(crate) order: Vec<Sort>,
    /// How many columns are selected.
    pub(crate) width: usize,
}

impl SortedRel {
    /// On an append-only stream, rewrites `ORDER BY` event time with `LIMIT n` to take the first n rows that the
    /// watermark releases. Unlike Top-N results these are final, so a client can end the query. A bounded table keeps
    /// its Top-N, which drops no late rows.
    pub(crate) fn with_final_rows(self, at: Location) -> Result<Self> {
        let Kind::Rank { input, ranking } = &self.rel.kind else { return Ok(self) };
        let is_limit = ranking.keys.is_empty() && ranking.function == RankFunction::RowNumber && ranking.to.is_some();
        let is_stream = !input.is_bounded() && input.scans_only(|table| table.brings().is_inserts());
        if !is_limit || !is_stream || !leads_in_time(&ranking.order, input) {
            return Ok(self);
        }
        let input = by_event_time(Arc::clone(input), ranking.order.clone(), at)?;
        let kind = Kind::Rank { input, ranking: Ranking { order: Vec::new(), ..ranking.clone() } };
        let rel = Arc::new(Rel { kind, columns: self.rel.columns.clone() });
        Ok(Self { rel, ..self })
    }

    /// Keeps the first `rows` rows of a sorted query that has neither LIMIT nor OFFSET.
    pub(crate) fn with_default_limit(self, rows: u64, query: &ast::Query, at: Location) -> Result<Self> {
        if self.order.is_empty() || has_count(query, at)? {
            return Ok(self);
        }
        let count = Count { offset: 0, rows: Some(rows) };
        let rel = counted(self.rel, (Vec::new(), self.order.clone()), &count, (at, at))?;
        Ok(Self { rel, ..self })
    }

    /// Returns the selected columns in the requested order, for a batch job.
    pub(crate) fn sorted_at_end(self, at: Location) -> Arc<Rel> {
        if self.order.is_empty() {
            return self.selected();
        }
        let ranking =
            Ranking { function: RankFunction::RowNumber, keys: Vec::new(), order: self.order, from: 1, to: None };
        Arc::new(ranked(self.rel, ranking, at)).pick(0..self.width)
    }

    /// Returns the relation with only the selected columns.
    pub(super) fn selected(self) -> Arc<Rel> {
        if self.width == self.rel.columns.len() { self.rel } else { self.rel.pick(0..self.width) }
    }
}

impl Binder<'_> {
    /// Binds the body of a query and applies its ORDER BY and LIMIT.
    pub(crate) fn limited(&self, query: &ast::Query, at: Location) -> Result<SortedRel> {
        let ast::Query { body, order_by, .. } = query;
        let place = order_by.as_ref().map_or(at, |order_by| start(order_by.span(), at));
        let sorts = order_by.as_ref().map_or(Ok(&[][..]), |order_by| sorts(order_by, place))?;
        let (rel, Order { by: order, hidden }) = match body.as_ref() {
            ast::SetExpr::Select(select) => self.selected(select, sorts)?,
            body => {
                let rel = self.body(body, at)?;
                let cx = self.uncorrelated_context(Scope::nameless(&rel.columns), place);
                let by = sorts.iter().map(|sort| cx.sort_result(sort)).collect::<Result<_>>()?;
                (rel, Order { by, hidden: 0 })
            }
        };
        let width = rel.columns.len() - hidden;
        if order.is_empty() || !count(query, at)?.is_all() {
            return self.with_limit(SortedRel { rel, order, width }, query, at);
        }
        // The row order of a subquery or view is not observable, so ignoring it needs no warning.
        let in_time = leads_in_time(&order, &rel);
        if !in_time && !self.nested {
            let line = place.line;
            self.catalog.remark(format!("line {line}: ORDER BY has no effect without LIMIT: a stream is unbounded"));
        }
        let rel = if in_time { by_event_time(rel, order.clone(), place)? } else { rel };
        Ok(SortedRel { rel, order, width })
    }

    /// Applies the LIMIT and OFFSET of `query` to `sorted`.
    pub(super) fn with_limit(&self, sorted: SortedRel, query: &ast::Query, at: Location) -> Result<SortedRel> {
        let count = count(query, at)?;
        if count.is_all() {
            return Ok(sorted);
        }
        let SortedRel { rel, order, width } = sorted;
        let rel = if count.rows == Some(0) {
            self.no_rows(&rel.columns)?
        } else {
            let place = query.order_by.as_ref().map_or(at, |order_by| start(order_by.span(), at));
            counted(rel, (Vec::new(), order.clone()), &count, (at, place))?
        };
        Ok(SortedRel { rel, order, width })
    }

    /// Returns an empty relation with these columns. It reads no table, so a job with no other input finishes
    /// immediately.
    fn no_rows(&self, columns: &[Column]) -> Result<Arc<Rel>> {
        let null = |found: &Column| {
            let null = ScalarValue::try_from(&found.data_type).map_err(internal)?;
            Ok((
                Expr::Literal(null, None),
                Column { nullable: true, role: found.role.without_window(), ..found.clone() },
            ))
        };
        let nulls = columns.iter().map(null).collect::<Result<Vec<_>>>()?;
        Ok(self.single_row().filter([lit(false)]).project(nulls))
    }

    /// Applies a subquery's ORDER BY and LIMIT separately to each value of `keys`.
    pub(crate) fn limited_by_key(
        &self,
        query: &ast::Query,
        (rel, order): (Arc<Rel>, Vec<Sort>),
        keys: Vec<Expr>,
        at: Location,
    ) -> Result<Arc<Rel>> {
        let count = count(query, at)?;
        if count.is_all() {
            return Ok(rel);
        }
        if count.rows == Some(0) {
            return self.no_rows(&rel.columns);
        }
        counted(rel, (keys, order), &count, (at, at))
    }
}

/// Builds the Top-N that applies `count` to each key.
fn counted(
    rel: Arc<Rel>,
    (keys, order): (Vec<Expr>, Vec<Sort>),
    count: &Count,
    (at, place): (Location, Location),
) -> Result<Arc<Rel>> {
    // Row numbers must fit in a BIGINT.
    let last = count.offset.checked_add(count.rows.unwrap_or(1)).filter(|last| i64::try_from(*last).is_ok());
    let Some(last) = last else {
        return Err(invalid(at, "LIMIT and OFFSET add up to too many rows"));
    };
    let to = count.rows.map(|_| last);
    let ranking = Ranking { function: RankFunction::RowNumber, keys, order, from: count.offset + 1, to };
    Ok(Arc::new(ranked(rel, ranking, place)))
}

pub(crate) fn sorts(order_by: &ast::OrderBy, at: Location) -> Result<&[ast::OrderByExpr]> {
    let ast::OrderBy { kind, interpolate } = order_by;
    refuse_if(interpolate.is_some(), at, "INTERPOLATE", "Remove it.")?;
    match kind {
        ast::OrderByKind::Expressions(sorts) => Ok(sorts),
        ast::OrderByKind::All(_) => Err(unsupported(at, "ORDER BY ALL", "List the columns explicitly.")),
    }
}

/// Returns whether the first sort key is ascending event time.
fn leads_in_time(order: &[Sort], rel: &Rel) -> bool {
    order.first().is_some_and(|first| by_time(std::slice::from_ref(first), rel) == Some(Time::Event))
}

/// Sorts all rows by event time. Each row is emitted once the watermark reaches it.
fn by_event_time(rel: Arc<Rel>, order: Vec<Sort>, at: Location) -> Result<Arc<Rel>> {
    let window = OverWindow { keys: Vec::new(), order, frame: Frame::Rows { preceding: Some(0) } };
    Ok(Arc::new(aggregated(rel, window, Vec::new(), at)))
}

/// Returns whether a LIMIT or an OFFSET applies to the result of the query's ORDER BY, which may be in parentheses.
fn has_count(query: &ast::Query, at: Location) -> Result<bool> {
    Ok(match query.body.as_ref() {
        _ if !count(query, at)?.is_all() => true,
        ast::SetExpr::Query(inner) if query.order_by.is_none() => has_count(inner, at)?,
        _ => false,
    })
}

fn count(query: &ast::Query, at: Location) -> Result<Count> {
    let mut count = match &query.limit_clause {
        None => Count::default(),
        Some(ast::LimitClause::LimitOffset { limit, offset, limit_by }) => {
            refuse_if(!limit_by.is_empty(), at, "LIMIT … BY", "Rank with ROW_NUMBER() OVER (PARTITION BY …).")?;
            let rows = limit.as_ref().map(|rows| number(rows, at)).transpose()?;
            let offset = offset.as_ref().map(|offset| number(&offset.value, at)).transpose()?;
            Count { offset: offset.unwrap_or(0), rows }
        }
        Some(ast::LimitClause::OffsetCommaLimit { offset, limit }) => {
            Count { offset: number(offset, at)?, rows: Some(number(limit, at)?) }
        }
    };
    if let Some(ast::Fetch { with_ties, percent, quantity }) = &query.fetch {
        refuse_if(*with_ties || *percent, at, "FETCH with TIES or PERCENT", "Write LIMIT n, or filter by RANK().")?;
        let rows = quantity.as_ref().map_or(Ok(1), |rows| number(rows, at))?;
        refuse_if(count.rows.replace(rows).is_some(), at, "LIMIT together with FETCH", "Use only one of them.")?;
    }
    Ok(count)
}

fn number(expr: &ast::Expr, at: Location) -> Result<u64> {
    let number = expr.to_string().parse();
    number.map_err(|_| {
        invalid(start(expr.span(), at), format!("{expr} is not a valid row count")).with_hint("Use an integer literal.")
    })
}
