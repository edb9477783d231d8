//! The optimiser. It pushes filters towards the sources, extracts join keys from conditions, and orders joins. On
//! request, a separate pass then moves aggregations before joins.
//!
//! Every rule preserves results, including late rows and failures, so expressions that can fail or are volatile are not
//! moved. A relation that no rule changes keeps its identity, so its consumers still share it.

mod conditions;
mod early_aggregation;
mod facts;
mod filters;
mod joins;
mod order;
mod quantified;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::Result;
use weir_types::graph::{ConnectorSpec, TableRows};
use weir_types::ids::OperatorUid;

use crate::relations::Rel;
use crate::tables::Catalog;
use crate::tables::upsert::normalised_records;
pub(crate) use early_aggregation::aggregate_before_joins;
use facts::Facts;

/// How the joins of a script are ordered. The order affects restores, because a join's uid depends on its inputs and
/// keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Joins {
    /// Use the order with the lowest estimated cost.
    #[default]
    Anew,
    /// Use the order of the job whose snapshot has these uids, even if another would be chosen now.
    Like(BTreeSet<OperatorUid>),
    /// Leave joins and filters as written, as releases without the optimiser did.
    AsWritten,
}

/// A rewritten relation, and for each offered filter whether the relation now applies it.
type Filtered = (Arc<Rel>, Vec<bool>);

/// A relation and the filters that are offered to it for pushdown.
type Offer = (*const Rel, Vec<Expr>);

/// Rewrites the relations of one job.
pub(crate) struct Optimizer<'a> {
    catalog: &'a Catalog,
    joins: &'a Joins,
    /// Whether join reordering is enabled.
    reorders: bool,
    facts: Facts<'a>,
    /// Whether join ordering has run for at least one group of joins.
    has_chosen: bool,
    /// Relations with several consumers. One consumer's filter must not affect the others.
    shared: HashSet<*const Rel>,
    /// Whether the rows of upsert tables have further consumers, in other tables of a group.
    shares_upserts: bool,
    /// Memoized results. Each entry keeps the original relation alive, because it is identified by address.
    done: HashMap<Offer, (Arc<Rel>, Filtered)>,
    /// The joins that keep their written order, each with an optional explanation.
    staying: HashMap<*const Rel, Option<String>>,
}

impl<'a> Optimizer<'a> {
    pub(crate) fn new(
        catalog: &'a Catalog,
        (joins, sizes): (&'a Joins, &'a TableRows),
        reorders: bool,
        written: &[&Arc<Rel>],
    ) -> Self {
        let mut seen = HashSet::new();
        let mut shared = HashSet::new();
        let mut waiting = written.to_vec();
        while let Some(rel) = waiting.pop() {
            match seen.insert(Arc::as_ptr(rel)) {
                true => waiting.extend(rel.inputs()),
                false => drop(shared.insert(Arc::as_ptr(rel))),
            }
        }
        Self {
            catalog,
            joins,
            reorders,
            facts: Facts::new(sizes),
            has_chosen: false,
            shared,
            shares_upserts: false,
            done: HashMap::new(),
            staying: HashMap::new(),
        }
    }

    /// Sets whether the rows of upsert tables are shared with relations that this optimiser does not see.
    pub(crate) fn with_shared_upserts(self, shares_upserts: bool) -> Self {
        Self { shares_upserts, ..self }
    }

    /// Returns an optimised relation with the same columns and rows.
    pub(crate) fn optimized(&mut self, rel: &Arc<Rel>) -> Result<Arc<Rel>> {
        match self.joins {
            Joins::AsWritten => Ok(Arc::clone(rel)),
            Joins::Anew | Joins::Like(_) => self.passing(rel, Vec::new()),
        }
    }

    /// Returns the tables of unknown size whose sizes could have affected the join order.
    pub(crate) fn weighed(self) -> BTreeMap<String, ConnectorSpec> {
        if self.has_chosen { self.facts.unmeasured } else { BTreeMap::new() }
    }

    /// Optimises `rel` and applies all of `filters`, pushing them down where possible.
    fn passing(&mut self, rel: &Arc<Rel>, filters: Vec<Expr>) -> Result<Arc<Rel>> {
        let (rel, taken) = self.offered(rel, &filters)?;
        Ok(rel.filter(left_over(filters, &taken)))
    }

    /// Optimises `rel` and pushes down the filters that are cheaper inside it. The caller must apply the others.
    fn offered(&mut self, rel: &Arc<Rel>, filters: &[Expr]) -> Result<Filtered> {
        budget::check();
        let is_shared =
            self.shared.contains(&Arc::as_ptr(rel)) || (self.shares_upserts && normalised_records(rel).is_some());
        if !filters.is_empty() && is_shared && !joins::makes_all_pairs(rel) {
            return Ok((self.offered(rel, &[])?.0, vec![false; filters.len()]));
        }
        filters.iter().for_each(budget::charge_expr);
        let asked = (Arc::as_ptr(rel), filters.to_vec());
        if let Some((_, done)) = self.done.get(&asked) {
            return Ok(done.clone());
        }
        let done = self.rewritten(rel, filters)?;
        self.done.insert(asked, (Arc::clone(rel), done.clone()));
        Ok(done)
    }
}

fn left_over(filters: Vec<Expr>, taken: &[bool]) -> impl Iterator<Item = Expr> {
    filters.into_iter().zip(taken).filter(|(_, taken)| !**taken).map(|(filter, _)| filter)
}
