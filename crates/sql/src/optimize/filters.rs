//! Pushes filters towards the sources: through projections and unions, and through stateful operators if the filter
//! reads only the operator's keys.

use std::sync::Arc;

use datafusion::prelude::Expr;
use weir_functions::shape::Shape;
use weir_types::Result;

use super::conditions::{is_exact, is_movable};
use super::{Filtered, Optimizer, left_over};
use crate::relations::simplify::{conjunction, conjuncts};
use crate::relations::{Kind, Rel, Role, column, column_index, columns_of, substitute, tables};

/// The maximum sum of the depths of the filters that are pushed through a projection. In a stack of views, each view adds
/// filters and deepens the earlier ones, so their copies would grow with the cube of the number of views.
const PUSHED_DEPTHS_MAX: usize = 1_000;

impl Optimizer<'_> {
    pub(super) fn rewritten(&mut self, rel: &Arc<Rel>, filters: &[Expr]) -> Result<Filtered> {
        match &rel.kind {
            Kind::Scan(_) => Ok((Arc::clone(rel), vec![false; filters.len()])),
            Kind::Calc { input, predicate, exprs } => self.calc(rel, (input, predicate.as_ref(), exprs), filters),
            Kind::Join(join) => self.join(rel, join, filters),
            Kind::Union(inputs) => {
                let offered = inputs.iter().map(|input| self.offered(input, filters)).collect::<Result<Vec<_>>>()?;
                let is_taken = |at: usize| offered.iter().any(|(_, taken)| taken[at]);
                let taken: Vec<bool> = (0..filters.len()).map(is_taken).collect();
                let input = |(input, own): &Filtered| {
                    let lacks = |at: &usize| taken[*at] && !own[*at];
                    Arc::clone(input).filter((0..filters.len()).filter(lacks).map(|at| filters[at].clone()))
                };
                Ok((rel.over(offered.iter().map(input).collect()), taken))
            }
            Kind::Group { input, keys, sets, window_end: None, .. } if sets.is_empty() => {
                self.by_keys(rel, input, filters, |index| keys.get(index).cloned())
            }
            // A filter before the window would remove rows from the late-rows table.
            Kind::Aggregate { input, keys, sets, .. } if sets.is_empty() && has_nobody_for_late_rows(input) => {
                let is_plain = |key: &&Expr| column_index(key).is_some_and(|at| input.columns[at].role == Role::Plain);
                let (rel, _) = self.by_keys(rel, input, filters, |index| keys.get(index).filter(is_plain).cloned())?;
                // Also keep the filters above: a restored job may have open windows for keys that they reject.
                Ok((rel, vec![false; filters.len()]))
            }
            Kind::Rank { input, ranking } => self.by_partitions(rel, input, &ranking.keys, filters),
            Kind::Over { input, window, .. } => self.by_partitions(rel, input, &window.keys, filters),
            Kind::Correlate { input, .. } => {
                let width = input.columns.len();
                let below = below(filters, |index| (index < width).then(|| column(index)));
                let (input, taken) = self.offered(input, &below.iter().flatten().cloned().collect::<Vec<_>>())?;
                let mut taken = taken.into_iter();
                let taken = below.iter().map(|filter| filter.is_some() && taken.next() == Some(true)).collect();
                Ok((rel.over(vec![input]), taken))
            }
            Kind::StateTtl { input, .. } => {
                // The hint applies to the last join as written, if the query's state is a join, so keep the join order.
                self.keep_order(input);
                Ok((rel.over(vec![self.passing(input, Vec::new())?]), vec![false; filters.len()]))
            }
            Kind::Window { input, .. }
            | Kind::Aggregate { input, .. }
            | Kind::Group { input, .. }
            | Kind::Conversion { input, .. }
            | Kind::Pattern { input, .. } => self.by_keys(rel, input, filters, |_| None),
        }
    }

    fn calc(
        &mut self,
        rel: &Arc<Rel>,
        (input, predicate, exprs): (&Arc<Rel>, Option<&Expr>, &[Expr]),
        filters: &[Expr],
    ) -> Result<Filtered> {
        let own = predicate.map(conjuncts).unwrap_or_default();
        let depths: usize = filters.iter().map(|filter| Shape::of(filter).depth).sum();
        // Do not push filters past a volatile predicate, which would then be evaluated for fewer rows.
        let may_pass = depths <= PUSHED_DEPTHS_MAX && !own.iter().any(Expr::is_volatile);
        let passes =
            |index: usize| (may_pass && !rel.columns[index].is_too_large_to_inline()).then(|| exprs[index].clone());
        let all = [below(&own, |index| Some(column(index))), below(filters, passes)].concat();
        let (below, taken) = self.offered(input, &all.iter().flatten().cloned().collect::<Vec<_>>())?;
        let mut taken = taken.into_iter();
        let mut taken: Vec<bool> = all.iter().map(|filter| filter.is_some() && taken.next() == Some(true)).collect();
        let of_filters = taken.split_off(own.len());
        if !taken.contains(&true) {
            return Ok((rel.over(vec![below]), of_filters));
        }
        let kind = Kind::Calc { input: below, predicate: conjunction(left_over(own, &taken)), exprs: exprs.to_vec() };
        Ok((Arc::new(Rel { kind, columns: rel.columns.clone() }), of_filters))
    }

    fn by_partitions(&mut self, rel: &Arc<Rel>, input: &Arc<Rel>, keys: &[Expr], filters: &[Expr]) -> Result<Filtered> {
        let (rel, _) =
            self.by_keys(rel, input, filters, |index| Some(column(index)).filter(|key| keys.contains(key)))?;
        // Also keep the filters above: a restored job may have buffered rows with keys that they reject.
        Ok((rel, vec![false; filters.len()]))
    }

    /// Pushes down the filters that read only keys, since they drop either all rows of a key or none. `key` maps an
    /// output column to its input expression, or to `None` if it is not a key.
    fn by_keys(
        &mut self,
        rel: &Arc<Rel>,
        input: &Arc<Rel>,
        filters: &[Expr],
        key: impl Fn(usize) -> Option<Expr>,
    ) -> Result<Filtered> {
        let mut below = below(filters, |index| key(index).filter(|_| is_exact(&column(index), rel)));
        for filter in &mut below {
            filter.take_if(|filter| !filter.any_column_refs());
        }
        let taken = below.iter().map(Option::is_some).collect();
        Ok((rel.over(vec![self.passing(input, below.into_iter().flatten().collect())?]), taken))
    }
}

/// Rewrites each filter onto the input through `of`. Yields `None` if a column has no mapping or the filter cannot
/// move.
fn below(filters: &[Expr], of: impl Fn(usize) -> Option<Expr>) -> Vec<Option<Expr>> {
    let moved = |filter: &Expr| {
        let mut is_known = true;
        columns_of(filter, &mut |index| is_known &= of(index).is_some());
        let moved = || substitute(filter, &mut |index| of(index).unwrap_or_else(|| column(index)));
        is_known.then(moved).filter(is_movable)
    };
    filters.iter().map(moved).collect()
}

fn has_nobody_for_late_rows(input: &Rel) -> bool {
    let tables = tables(input);
    !tables.is_empty() && tables.iter().all(|table| table.late_rows_table.is_none())
}
