//! Operator chains, derived from the graph's edges.

use std::collections::BTreeMap;

use super::{Exchange, JobGraph};
use crate::error::{Error, Result};
use crate::ids::{ChainId, OperatorId, Parallelism};

/// An operator chain, derived from the graph: one subtask runs all of its operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    /// The id of the head operator.
    pub id: ChainId,
    /// Members in topological order; the first is the head.
    pub operators: Vec<OperatorId>,
    /// The number of subtasks.
    pub parallelism: Parallelism,
}

impl JobGraph {
    /// Returns the operator chains, in topological order of their heads.
    pub fn chains(&self) -> Vec<Chain> {
        let chained = self.edges.iter().filter(|edge| edge.exchange == Exchange::Chained);
        let above: BTreeMap<OperatorId, OperatorId> = chained.rev().map(|edge| (edge.to, edge.from)).collect();
        let mut head: BTreeMap<OperatorId, OperatorId> = BTreeMap::new();
        let mut chains: BTreeMap<OperatorId, Vec<OperatorId>> = BTreeMap::new();
        for operator in &self.operators {
            let head_id = above.get(&operator.id).and_then(|above| head.get(above)).copied().unwrap_or(operator.id);
            head.insert(operator.id, head_id);
            chains.entry(head_id).or_default().push(operator.id);
        }
        let parallelism = |members: &[OperatorId]| {
            self.parallelism_max(members).map_or(self.options.parallelism, |max| max.min(self.options.parallelism))
        };
        chains
            .into_iter()
            .map(|(head, operators)| Chain { id: ChainId(head.0), parallelism: parallelism(&operators), operators })
            .collect()
    }

    /// Returns the maximum parallelism of a chain of these operators, or `None` if it is unlimited.
    pub fn parallelism_max(&self, members: &[OperatorId]) -> Option<Parallelism> {
        members.iter().filter_map(|id| self.operator(*id)?.parallelism_max).min()
    }

    /// Returns the graph with the job's parallelism changed to `parallelism`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the two sides of a forward exchange would have different parallelisms.
    pub fn at_parallelism(mut self, parallelism: Parallelism) -> Result<Self> {
        self.options.parallelism = parallelism;
        let chains = self.chain_of_each();
        let of = |id| chains.get(&id).map(|(_, parallelism)| *parallelism);
        match self.edges.iter().find(|edge| edge.exchange == Exchange::Forward && of(edge.from) != of(edge.to)) {
            None => Ok(self),
            Some(edge) => Err(Error::invalid(format!("the job cannot run at parallelism {parallelism}"))
                .with_detail(format!("operators {} and {} must have the same parallelism", edge.from, edge.to))),
        }
    }

    /// Returns the chain that contains an operator. To look up many operators, use [`JobGraph::chain_of_each`].
    pub fn chain_of(&self, id: OperatorId) -> Option<Chain> {
        self.chains().into_iter().find(|chain| chain.operators.contains(&id))
    }

    /// Returns the chain and the parallelism of every operator.
    pub fn chain_of_each(&self) -> BTreeMap<OperatorId, (ChainId, Parallelism)> {
        let members = |chain: Chain| chain.operators.into_iter().map(move |id| (id, (chain.id, chain.parallelism)));
        self.chains().into_iter().flat_map(members).collect()
    }
}
