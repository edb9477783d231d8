//! Preserves event time downstream of a deduplication.
//!
//! Until the watermark reaches the first row of a key, an earlier row may still arrive. A deduplication can therefore
//! either emit rows immediately and retract them later, or wait for the watermark and be append-only. It waits only if
//! a downstream operator requires that.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::graph::RankFunction;

use super::column::{Column, Role, column, column_index};
use super::over::{Passed, Time, by_time, passed, time_of};
use super::rel::{Join, Kind, Ranking, Rel, Sort};
use super::simplify::conjunction;

/// Rewrites the deduplications in `rel` to keep their time attributes. Keep-first emits each row once, when the
/// watermark reaches it. Keep-last still retracts a row when a newer one arrives.
pub(crate) fn timed(rel: &Arc<Rel>) -> Arc<Rel> {
    let replace = |rank: &Rel| first_rows(rank).or_else(|| last_row(rank));
    let replaced = Replacing { replace: &replace, behind_others: false, known: HashMap::new() }.of(rel);
    replaced.unwrap_or_else(|| Arc::clone(rel))
}

/// Rewrites the keep-first event-time deduplications in `rel` to be append-only. Returns `None` if there are none.
pub(crate) fn as_append_only(rel: &Arc<Rel>) -> Option<Arc<Rel>> {
    Replacing { replace: &first_rows, behind_others: true, known: HashMap::new() }.of(rel)
}

/// A rewriter for the ranks that have no aggregate between them and the root relation.
struct Replacing<'f> {
    replace: &'f dyn Fn(&Rel) -> Option<Rel>,
    /// Whether to descend through joins, unions and correlates too.
    behind_others: bool,
    /// Memoized results, so that a shared relation stays shared.
    known: HashMap<*const Rel, Option<Arc<Rel>>>,
}

impl Replacing<'_> {
    /// Returns the rewritten relation, or `None` if it is unchanged.
    fn of(&mut self, rel: &Arc<Rel>) -> Option<Arc<Rel>> {
        budget::check();
        if let Some(known) = self.known.get(&Arc::as_ptr(rel)) {
            return known.clone();
        }
        let replaced = self.replaced(rel).map(Arc::new);
        self.known.insert(Arc::as_ptr(rel), replaced.clone());
        replaced
    }

    fn replaced(&mut self, rel: &Rel) -> Option<Rel> {
        let same = |kind| Some(Rel { kind, columns: rel.columns.clone() });
        match &rel.kind {
            Kind::Rank { .. } => (self.replace)(rel),
            Kind::Calc { input, predicate, exprs } => {
                let input = self.of(input)?;
                let role = |expr: &Expr, own: Role| column_index(expr).map_or(own, |index| input.columns[index].role);
                let columns = rel.columns.iter().zip(exprs);
                let columns = columns.map(|(found, expr)| Column { role: role(expr, found.role), ..found.clone() });
                let columns = columns.collect();
                Some(Rel { kind: Kind::Calc { input, predicate: predicate.clone(), exprs: exprs.clone() }, columns })
            }
            Kind::StateTtl { input, ttl_ms, at } => {
                let input = self.of(input)?;
                let columns = input.columns.clone();
                Some(Rel { kind: Kind::StateTtl { input, ttl_ms: *ttl_ms, at: *at }, columns })
            }
            _ if !self.behind_others => None,
            Kind::Union(inputs) => {
                let replaced: Vec<_> = inputs.iter().map(|input| self.of(input)).collect();
                let any = replaced.iter().any(Option::is_some);
                let all = replaced.into_iter().zip(inputs).map(|(new, old)| new.unwrap_or_else(|| Arc::clone(old)));
                any.then(|| Kind::Union(all.collect())).and_then(same)
            }
            Kind::Correlate { input, each } => same(Kind::Correlate { input: self.of(input)?, each: each.clone() }),
            Kind::Join(join) => {
                let left = self.of(&join.left);
                let right = self.of(&join.right);
                if left.is_none() && right.is_none() {
                    return None;
                }
                let mut join = Join::clone(join);
                join.left = left.unwrap_or(join.left);
                join.right = right.unwrap_or(join.right);
                same(Kind::Join(Box::new(join)))
            }
            Kind::Scan(_)
            | Kind::Window { .. }
            | Kind::Aggregate { .. }
            | Kind::Group { .. }
            | Kind::Over { .. }
            | Kind::Conversion { .. }
            | Kind::Pattern { .. } => None,
        }
    }
}

/// Rewrites a Top-N by ascending event time as a filter on an unbounded ROW_NUMBER, whose numbers never change.
fn first_rows(rel: &Rel) -> Option<Rel> {
    let Kind::Rank { input, ranking } = &rel.kind else { return None };
    let (Some(to), RankFunction::RowNumber, Some(Time::Event)) =
        (ranking.to, ranking.function, by_time(&ranking.order, input))
    else {
        return None;
    };
    let time = column_index(&ranking.order.first()?.expr)?;
    let is_end = |key: &Expr| column_index(key).is_some_and(|index| input.columns[index].role == Role::WindowEnd);
    if ranking.keys.iter().any(is_end) {
        // A window Top-N already emits its rows once, when the window ends.
        return None;
    }
    let width = input.columns.len();
    let columns: Vec<Column> =
        passed(input, Passed::Reached(time)).into_iter().chain(rel.columns[width..].iter().cloned()).collect();
    let input = Arc::clone(input);
    let number = column(width);
    let kind = Kind::Rank { input, ranking: Ranking { from: 1, to: None, ..ranking.clone() } };
    let numbered = Arc::new(Rel { kind, columns: columns.clone() });
    let from = (ranking.from > 1).then(|| number.clone().gt_eq(lit(ranking.from as i64)));
    let predicate = conjunction(from.into_iter().chain([number.lt_eq(lit(to as i64))]));
    let exprs = (0..columns.len()).map(column).collect();
    Some(Rel { kind: Kind::Calc { input: numbered, predicate, exprs }, columns })
}

/// Restores the time attributes of a keep-last event-time deduplication, in which a row only replaces an older one.
fn last_row(rel: &Rel) -> Option<Rel> {
    let Kind::Rank { input, ranking } = &rel.kind else { return None };
    let [Sort { expr, descending: true, .. }] = ranking.order.as_slice() else { return None };
    let is_last = ranking.function == RankFunction::RowNumber && (ranking.from, ranking.to) == (1, Some(1));
    if !is_last || time_of(expr, input) != Some(Time::Event) {
        return None;
    }
    let role = |role: Role| if role.is_event_time() { Role::Rowtime } else { Role::Plain };
    let columns = input.columns.iter().map(|found| Column { role: role(found.role), ..found.clone() });
    let columns = columns.chain(rel.columns[input.columns.len()..].iter().cloned()).collect();
    Some(Rel { kind: rel.kind.clone(), columns })
}

/// Returns whether `rel` is a deduplication or Top-N, whose rows replace one another, ignoring filters and projections.
pub(crate) fn is_replaced(rel: &Rel) -> bool {
    match &rel.kind {
        Kind::Calc { input, .. } | Kind::StateTtl { input, .. } => is_replaced(input),
        Kind::Rank { ranking, .. } => ranking.to.is_some(),
        _ => false,
    }
}
