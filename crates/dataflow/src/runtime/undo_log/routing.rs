//! Finds the sink subtask that a key reaches, so that this subtask can hold the key's reversal after a rescale or an edit.

use weir_operators::element::Batch;
use weir_state::key_hash::hash_keys;
use weir_types::Result;
use weir_types::graph::{Exchange, Operator, OperatorSpec};
use weir_types::ids::Parallelism;
use weir_types::key_range::KeyRange;

use super::reversals::filter;
use crate::runtime::handover::{is_corrected_locally, keys_after, state_keys};
use crate::runtime::plan::SubtaskPlan;

/// The keys that one sink subtask writes.
pub(super) struct OwnKeys {
    /// The columns of the primary key whose hash selects the subtask. Empty if there is only one.
    columns: Vec<usize>,
    range: KeyRange,
}

impl OwnKeys {
    /// Returns `None` if the subtask does not follow from the key, or if another one may write the key's correction.
    pub(super) fn of(plan: &SubtaskPlan, sink: &Operator) -> Option<Self> {
        let range = plan.key_range;
        if plan.chain.parallelism == Parallelism::ONE {
            return Some(Self { columns: Vec::new(), range });
        }
        let mut corrections = plan.handover.iter().flat_map(|handover| &handover.corrections);
        if corrections.any(|correction| correction.sink == sink.id && !is_corrected_locally(plan, correction)) {
            return None;
        }
        let OperatorSpec::Sink(spec) = &sink.spec else { return None };
        let columns = hashed_columns(plan, sink)?;
        let is_fixed = !columns.is_empty() && columns.iter().all(|column| spec.primary_key.contains(column));
        is_fixed.then_some(Self { columns, range })
    }

    /// Returns the rows of a batch that have these keys.
    pub(super) fn select(&self, batch: Batch) -> Result<Batch> {
        if self.columns.is_empty() {
            return Ok(batch);
        }
        let columns: Vec<_> = self.columns.iter().map(|column| batch.rows.column(*column).clone()).collect();
        let mut hashes = Vec::new();
        hash_keys(&columns, &mut hashes)?;
        filter(&batch, &Vec::from_iter(hashes.into_iter().map(|hash| self.range.contains(hash))))
    }
}

/// Returns the columns of a sink by whose hash its input is distributed.
fn hashed_columns(plan: &SubtaskPlan, sink: &Operator) -> Option<Vec<usize>> {
    let graph = &plan.graph;
    let mut steps = Vec::new();
    loop {
        let edges: Vec<_> = graph.inputs(steps.first().copied().unwrap_or(sink.id)).collect();
        let [edge] = edges.as_slice() else { return None };
        let from = graph.operator(edge.from)?;
        match (&edge.exchange, &from.spec) {
            (Exchange::Hash { keys }, _) => return keys_after(graph, keys, &steps),
            (Exchange::Rebalance, _) => return None,
            (Exchange::Chained | Exchange::Forward, OperatorSpec::Calc(_)) => steps.insert(0, from.id),
            (Exchange::Chained | Exchange::Forward, _) => return keys_after(graph, &state_keys(from)?, &steps),
        }
    }
}
