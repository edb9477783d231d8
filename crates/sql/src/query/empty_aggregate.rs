//! Aggregates without GROUP BY, and empty grouping sets, in subqueries whose input is empty.
//!
//! On a stream such an aggregate emits nothing until its first row arrives, as in Flink. In SQL it always has one row, and a subquery
//! shows the difference: `EXISTS (SELECT COUNT(*) FROM empty)` is true, and so is `0 IN (SELECT COUNT(*) FROM empty)`. Aggregates
//! that read the outer row get that row from [`crate::relations::decorrelate`]; all others get it here.
//!
//! The row for an empty input is also emitted for an input whose rows have not arrived yet. [`super::count_divisors`] keeps its counts
//! of zero from failing the job.

use std::collections::HashMap;
use std::sync::Arc;

use super::binder::Binder;
use super::count_divisors::with_nullable_quotients;
use crate::relations::outer::OuterRow;
use crate::relations::{Kind, OnEmpty, Rel};

/// The rows that the enclosing query needs from a subquery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needed {
    /// All rows, including those that aggregates produce for an empty input.
    Values,
    /// All rows except the topmost aggregate's row for an empty input, which the enclosing query supplies itself.
    ValuesIfAny,
}

impl Binder<'_> {
    /// Returns the rows of a subquery, in which each aggregate without keys has a row even if its input is empty.
    pub(super) fn with_empty_aggregates(&self, rel: Arc<Rel>, row: OuterRow, needed: Needed) -> Arc<Rel> {
        if self.catalog.as_written {
            return rel;
        }
        let is_top_known = needed == Needed::ValuesIfAny || !row.read_by(&rel).is_empty();
        let skipped = if is_top_known { top_aggregate(&rel).map(std::ptr::from_ref) } else { None };
        with_nullable_quotients(&Marking { skipped, done: HashMap::new() }.of(&rel))
    }

    /// Marks the topmost aggregate so that an enclosing subquery does not add a row for its empty input.
    pub(super) fn with_known_empty_result(&self, rel: Arc<Rel>, row: OuterRow) -> Arc<Rel> {
        if self.catalog.as_written || !row.read_by(&rel).is_empty() { rel } else { left_to_reader(&rel) }
    }
}

/// Returns queries in which every aggregate without keys has a row even if its input is empty. A division by its
/// count can then fail, as it does in a query.
pub(crate) fn with_rows_for_empty_inputs(queries: &[Arc<Rel>]) -> Vec<Arc<Rel>> {
    let mut marking = Marking { skipped: None, done: HashMap::new() };
    queries.iter().map(|query| marking.of(query)).collect()
}

/// Returns the query of a materialized view, in which every aggregate without keys has a row even if its input is empty.
pub(crate) fn with_all_rows_of_aggregates(query: Arc<Rel>) -> Arc<Rel> {
    with_nullable_quotients(&Marking { skipped: None, done: HashMap::new() }.of(&query))
}

/// Returns the keyless aggregate at the top of `rel`, ignoring filters and projections.
fn top_aggregate(rel: &Rel) -> Option<&Rel> {
    match &rel.kind {
        Kind::Calc { input, .. } | Kind::StateTtl { input, .. } => top_aggregate(input),
        Kind::Group { keys, .. } if keys.is_empty() => Some(rel),
        _ => None,
    }
}

fn left_to_reader(rel: &Arc<Rel>) -> Arc<Rel> {
    match &rel.kind {
        Kind::Calc { input, .. } | Kind::StateTtl { input, .. } => rel.over(vec![left_to_reader(input)]),
        Kind::Group { keys, on_empty: OnEmpty::NoRow, .. } if keys.is_empty() => {
            with_on_empty(Arc::clone(rel), OnEmpty::LeftToReader)
        }
        _ => Arc::clone(rel),
    }
}

fn with_on_empty(mut group: Arc<Rel>, wanted: OnEmpty) -> Arc<Rel> {
    if let Kind::Group { on_empty, .. } = &mut Arc::make_mut(&mut group).kind {
        *on_empty = wanted;
    }
    group
}

/// The pass that marks the aggregates which must emit a row for an empty input. Unaffected relations are not copied.
struct Marking {
    /// The aggregate whose result for an empty input is computed by the enclosing query.
    skipped: Option<*const Rel>,
    /// Memoized results, so that a shared relation stays shared.
    done: HashMap<*const Rel, Arc<Rel>>,
}

impl Marking {
    fn of(&mut self, rel: &Arc<Rel>) -> Arc<Rel> {
        if let Some(known) = self.done.get(&Arc::as_ptr(rel)) {
            return Arc::clone(known);
        }
        let is_owed_a_row = match &rel.kind {
            // Stop here: a row for an empty input has no timestamp, and a `LeftToReader` subquery has already been
            // marked.
            Kind::Window { .. }
            | Kind::Aggregate { .. }
            | Kind::Pattern { .. }
            | Kind::Group { window_end: Some(_), .. }
            | Kind::Group { on_empty: OnEmpty::LeftToReader, .. } => return Arc::clone(rel),
            Kind::Group { keys, sets, on_empty: OnEmpty::NoRow, .. } => {
                keys.is_empty() || sets.iter().any(|set| !set.contains(&true))
            }
            _ => false,
        };
        let mut result = rel.over(rel.inputs().into_iter().map(|input| self.of(input)).collect());
        if is_owed_a_row && self.skipped != Some(Arc::as_ptr(rel)) {
            result = with_on_empty(result, OnEmpty::Row);
        }
        self.done.insert(Arc::as_ptr(rel), Arc::clone(&result));
        result
    }
}
