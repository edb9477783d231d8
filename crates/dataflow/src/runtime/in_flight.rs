//! Stores the rows that a barrier has overtaken, and restores them at any parallelism.
//!
//! The rows of a hash exchange are partitioned again. All rows of one key were stored by one subtask, so they keep their
//! order. The rows of other exchanges have no key, and go to the subtask that owns the start of the old key range.
//!
//! Watermarks are not stored, because restored sources send them again. Restored rows precede every new watermark, and
//! keep the partition watermark that determines their lateness. Refreshes are not stored either.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::SchemaRef;
use weir_operators::element::{Batch, RowOp, Watermark};
use weir_operators::operator::InFlightRows;
use weir_state::in_flight::{self, InFlightBlock};
use weir_state::open_store;
use weir_state::store::SnapshotStore;
use weir_types::graph::{Exchange, Operator, OperatorSpec};
use weir_types::ids::{Parallelism, SubtaskIndex};
use weir_types::key_range::KeyRange;
use weir_types::snapshot::StateFile;
use weir_types::{Error, Result};

use crate::runtime::exchange::{BatchLimits, Partitioner};
use crate::runtime::input_gate::GateEvent;
use crate::runtime::plan::SubtaskPlan;
use crate::runtime::spill::StoredState;

/// Writes rows to one file. Small batches share a block, because the manifest lists every block.
pub(crate) fn write(
    rows: InFlightRows,
    store: &dyn SnapshotStore,
    prefix: &str,
    wanted: &dyn Fn() -> bool,
) -> Result<StateFile> {
    let mut batches = rows.batches.into_iter().peekable();
    let blocks = std::iter::from_fn(|| batches.peek().is_some().then(|| next_block(&mut batches)));
    in_flight::write(store, prefix, rows.edge, &rows.schema, rows.range, blocks, wanted)
}

fn next_block(batches: &mut impl Iterator<Item = (Batch, Watermark)>) -> Result<InFlightBlock> {
    let limits = BatchLimits::default();
    let mut parts = Vec::new();
    let mut passed_ms = Vec::new();
    let mut bytes = 0;
    for (batch, passed) in batches {
        let (Some(batch), _) = batch.split_refreshes()? else { continue };
        bytes += batch.bytes();
        passed_ms.resize(passed_ms.len() + batch.len(), passed.0);
        parts.push(batch);
        if bytes >= limits.bytes || passed_ms.len() >= limits.rows {
            break;
        }
    }
    let Batch { rows, ops } = Batch::concat(&parts)?.compact()?;
    let ops = ops.unwrap_or_else(|| vec![RowOp::Insert as u8; rows.num_rows()].into());
    Ok(InFlightBlock { rows, ops, passed_ms: passed_ms.into() })
}

/// Returns whether a stateful operator follows `operator` in its chain.
fn precedes_state(plan: &SubtaskPlan, operator: &Operator) -> bool {
    let chained = plan.graph.edges.iter().filter(|edge| edge.from == operator.id && edge.exchange == Exchange::Chained);
    let is_stateful = |next: &Operator| next.uid.is_some() && !matches!(next.spec, OperatorSpec::Sink(_));
    chained.filter_map(|edge| plan.graph.operator(edge.to)).any(|next| is_stateful(next) || precedes_state(plan, next))
}

/// The edges from which a subtask receives rows.
#[derive(Clone, Debug)]
pub(crate) struct InputEdges {
    /// The edges by the index of their first channel in the input gate.
    edges: BTreeMap<usize, InputEdge>,
    index: SubtaskIndex,
    parallelism: Parallelism,
    range: KeyRange,
}

#[derive(Clone, Debug)]
struct InputEdge {
    number: u32,
    schema: SchemaRef,
    /// The key columns of a hash exchange.
    keys: Option<Vec<usize>>,
}

impl InputEdges {
    pub(crate) fn of(plan: &SubtaskPlan) -> Result<Self> {
        let mut edges = BTreeMap::new();
        let mut previous = None;
        for (channel, endpoint) in plan.inputs.iter().enumerate() {
            let number = endpoint.channel.edge;
            if previous.replace(number) == Some(number) {
                continue;
            }
            let missing = || Error::internal(format!("edge {number} is not in the graph"));
            let edge = plan.graph.edges.get(number as usize).ok_or_else(missing)?;
            let schema = Arc::clone(plan.graph.edge_schema(edge).ok_or_else(missing)?);
            let keys = if let Exchange::Hash { keys } = &edge.exchange { Some(keys.clone()) } else { None };
            edges.insert(channel, InputEdge { number, schema, keys });
        }
        Ok(Self { edges, index: plan.id.index, parallelism: plan.chain.parallelism, range: plan.key_range })
    }

    /// Returns the chained edge into `operator`, if its rows can be restored at any parallelism. They have no key, so no
    /// keyed state may follow in the chain, and updates require a chain that always has one subtask.
    pub(crate) fn chained(plan: &SubtaskPlan, operator: &Operator) -> Option<Self> {
        let graph = &plan.graph;
        let (number, edge) = (0u32..).zip(&graph.edges).find(|(_, edge)| edge.to == operator.id)?;
        let schema = Arc::clone(graph.edge_schema(edge)?);
        let is_single = graph.operator(*plan.chain.operators.first()?)?.parallelism_max == Some(Parallelism::ONE);
        let keeps_order = is_single || graph.changelog(edge.from).is_inserts();
        if edge.exchange != Exchange::Chained
            || !keeps_order
            || !in_flight::can_store(&schema)
            || precedes_state(plan, operator)
        {
            return None;
        }
        let edges = BTreeMap::from([(0, InputEdge { number, schema, keys: None })]);
        Some(Self { edges, index: plan.id.index, parallelism: plan.chain.parallelism, range: plan.key_range })
    }

    /// Returns whether the rows of all edges can be stored and restored. Updates need a key: after a rescale, they must
    /// be restored by the subtask that receives the later updates of the same row.
    pub(crate) fn can_store(&self, plan: &SubtaskPlan) -> bool {
        let is_append_only = || {
            let changelogs = plan.graph.changelog_of_each();
            let head = plan.chain.operators.first().and_then(|head| changelogs.get(head));
            head.is_some_and(|changelog| changelog.is_inserts())
        };
        // A restore may add or remove the sink of dead letters, so none are stored.
        let of_dead_letters = plan.graph.dead_letter_operators();
        !plan.chain.operators.iter().any(|operator| of_dead_letters.contains(operator))
            && self.edges.values().all(|edge| in_flight::can_store(&edge.schema))
            && (self.edges.values().all(|edge| edge.keys.is_some()) || is_append_only())
    }

    /// Groups the rows among `events` by edge.
    pub(crate) fn collect<'a>(&self, events: impl Iterator<Item = &'a GateEvent>) -> Vec<InFlightRows> {
        let mut by_edge = BTreeMap::new();
        for event in events {
            if let GateEvent::Rows { channel, batch, passed } = event
                && !batch.is_refresh()
                && let Some((_, edge)) = self.edges.range(..=*channel).next_back()
            {
                let rows = by_edge.entry(edge.number).or_insert_with(|| InFlightRows {
                    edge: edge.number,
                    schema: Arc::clone(&edge.schema),
                    range: self.range,
                    batches: Vec::new(),
                });
                rows.batches.push((batch.clone(), *passed));
            }
        }
        by_edge.into_values().collect()
    }

    /// Reads this subtask's share of a checkpoint's in-flight rows. This call blocks.
    pub(crate) fn restore(&self, stored: &StoredState) -> Result<Vec<GateEvent>> {
        let store = open_store(&stored.directory)?;
        let mut events = Vec::new();
        for (&channel, edge) in &self.edges {
            let table = in_flight::table_name(edge.number);
            let is_needed = |written_by: KeyRange| match edge.keys {
                Some(_) => self.range.overlaps(written_by),
                None => self.range.contains(written_by.start()),
            };
            for file in stored.parts.iter().flat_map(|part| &part.files) {
                if file.table == table && file.blocks.first().is_some_and(|block| is_needed(block.hashes)) {
                    in_flight::read(store.as_ref(), file, &edge.schema, |block| {
                        self.own_rows(edge, block, |batch, passed| {
                            events.push(GateEvent::Rows { channel, batch, passed })
                        })
                    })?;
                }
            }
        }
        Ok(events)
    }

    /// Passes this subtask's rows of a block to `take`, in batches that have one lateness watermark each.
    fn own_rows(&self, edge: &InputEdge, block: InFlightBlock, mut take: impl FnMut(Batch, Watermark)) -> Result<()> {
        let InFlightBlock { rows, ops, passed_ms } = block;
        let has_changes = ops.iter().any(|op| *op != RowOp::Insert as u8);
        let all = Batch { rows, ops: has_changes.then_some(ops) };
        let mut partitioner = edge.keys.clone().map(|keys| Partitioner::new(keys, self.parallelism));
        let mut start = 0;
        for run in passed_ms.chunk_by(|one, next| one == next) {
            let batch = all.slice(start, run.len());
            let passed = Watermark(run[0]);
            start += run.len();
            match &mut partitioner {
                None => take(batch.compact()?, passed),
                Some(partitioner) => partitioner.partition(&batch, |owner, rows| {
                    if owner == self.index.0 as usize {
                        take(rows.compact()?, passed);
                    }
                    Ok(())
                })?,
            }
        }
        Ok(())
    }
}
