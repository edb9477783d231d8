//! The same rows at less cost: filters go towards the sources, joins get all the keys that their conditions have, and an order.
//!
//! Every rule leaves results as they are, late rows and failures included: what can fail, or is drawn anew each time, stays where
//! the script has it. A relation that no rule changes stays the very one, so that its readers still share it.

mod conditions;
mod facts;
mod filters;
mod joins;
mod order;
mod quantified;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use datafusion::prelude::Expr;
use weir_types::Result;
use weir_types::graph::{ConnectorSpec, TableRows};
use weir_types::ids::OperatorUid;

use crate::relations::Rel;
use crate::tables::Catalog;
use facts::Facts;

/// How the joins of a script are planned. Their state is found by uids, which say what they join and by which keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Joins {
    /// In the order that costs least.
    #[default]
    Anew,
    /// In the order of the job whose snapshot has these uids, whatever would be chosen now.
    Like(BTreeSet<OperatorUid>),
    /// As the script has them, and its filters too: so jobs were planned before the planner chose.
    AsWritten,
}

/// A relation, and for each of some filters whether its rows have passed that.
type Filtered = (Arc<Rel>, Vec<bool>);

/// A relation, and the filters that it is asked to take.
type Offer = (*const Rel, Vec<Expr>);

/// Rewrites the relations of one job.
pub(crate) struct Optimizer<'a> {
    catalog: &'a Catalog,
    joins: &'a Joins,
    /// Whether joins may leave the order of the script.
    reorders: bool,
    facts: Facts<'a>,
    /// Whether an order of joins was chosen.
    has_chosen: bool,
    /// Relations with several readers: a filter of one is none of the others'.
    shared: HashSet<*const Rel>,
    /// What has become of relations; each is kept, as it is known by its address.
    done: HashMap<Offer, (Arc<Rel>, Filtered)>,
    /// Why joins stay in the order of the script.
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
            done: HashMap::new(),
            staying: HashMap::new(),
        }
    }

    /// A relation with the same columns and rows.
    pub(crate) fn optimized(&mut self, rel: &Arc<Rel>) -> Result<Arc<Rel>> {
        match self.joins {
            Joins::AsWritten => Ok(Arc::clone(rel)),
            Joins::Anew | Joins::Like(_) => self.passing(rel, Vec::new()),
        }
    }

    /// The tables whose sizes would have had a say.
    pub(crate) fn weighed(self) -> BTreeMap<String, ConnectorSpec> {
        if self.has_chosen { self.facts.unmeasured } else { BTreeMap::new() }
    }

    /// The same, of the rows that pass these filters.
    fn passing(&mut self, rel: &Arc<Rel>, filters: Vec<Expr>) -> Result<Arc<Rel>> {
        let (rel, taken) = self.offered(rel, &filters)?;
        Ok(rel.filter(left_over(filters, &taken)))
    }

    /// The same, with those of the filters that cost less within the relation than behind it.
    fn offered(&mut self, rel: &Arc<Rel>, filters: &[Expr]) -> Result<Filtered> {
        if !filters.is_empty() && self.shared.contains(&Arc::as_ptr(rel)) && !joins::makes_all_pairs(rel) {
            return Ok((self.offered(rel, &[])?.0, vec![false; filters.len()]));
        }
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
