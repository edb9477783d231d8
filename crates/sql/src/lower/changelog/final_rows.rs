//! Removes updates and deletes from the dataflow of a batch job.
//!
//! Each stateful node that would emit changes is followed by a buffer, which applies them and emits the remaining rows
//! at the end of the input. Later expressions and operators therefore never see a provisional row, such as a count that
//! is still zero. A buffer has the keys of its node, so it normally needs no exchange.

use weir_types::Result;
use weir_types::graph::{JoinKind, RankFunction, RankSpec, RowChanges};

use super::volatile::VolatileColumns;
use super::{Produced, add_identity_columns, keys, merged, produce};
use crate::lower::node::{Input, Node, NodeKind};
use crate::lower::uid::Uids;
use crate::relations::{Column, column};

/// Returns the dataflow with the buffers that make the input of every sink append-only.
pub(crate) fn with_final_rows(nodes: Vec<Node>, uids: &mut Uids) -> Result<Vec<Node>> {
    let has_versions = versioned_nodes(&nodes);
    let mut builder = DataflowBuilder { nodes: Vec::new(), produced: Vec::new(), uids };
    // The new index of each original node's output.
    let mut outputs: Vec<usize> = Vec::with_capacity(nodes.len());
    for (mut node, has_versions) in nodes.into_iter().zip(has_versions) {
        node.inputs.iter_mut().for_each(|input| input.from = outputs[input.from]);
        outputs.push(match node.kind {
            NodeKind::Sink(_) => builder.push_sink(node)?,
            _ if has_versions => builder.push(node),
            _ => builder.push_with_buffer(node),
        });
    }
    Ok(builder.nodes)
}

/// Returns for each node whether it feeds the versioned input of a temporal join, which needs every version of a row.
pub(crate) fn versioned_nodes(nodes: &[Node]) -> Vec<bool> {
    let mut has_versions = vec![false; nodes.len()];
    for (index, node) in nodes.iter().enumerate().rev() {
        let is_temporal_join = matches!(&node.kind, NodeKind::Join(join) if join.has_versions());
        for input in &node.inputs {
            has_versions[input.from] |= has_versions[index] || (is_temporal_join && input.number == 1);
        }
    }
    has_versions
}

/// The nodes so far, in topological order. Each method returns the index of the last node that it added.
struct DataflowBuilder<'u> {
    nodes: Vec<Node>,
    produced: Vec<Produced>,
    uids: &'u mut Uids,
}

impl DataflowBuilder<'_> {
    fn push(&mut self, node: Node) -> usize {
        let index = self.nodes.len();
        self.nodes.push(node);
        // `infer` reports the errors later.
        self.produced.push(produce(&self.nodes, &self.produced, index, keys::distinct).unwrap_or_default());
        index
    }

    fn push_with_buffer(&mut self, node: Node) -> usize {
        let width = node.columns.len();
        let index = self.push(node);
        if self.produced[index].is_inserts() {
            return index;
        }
        let keys = match &mut self.nodes[index].kind {
            // A rank without a limit stores all rows anyway, so it serves as its own buffer.
            NodeKind::Rank(rank) if rank.to.is_none() => {
                rank.at_end = true;
                self.produced[index] = Produced::default();
                return index;
            }
            NodeKind::Rank(rank) => rank.keys.clone(),
            NodeKind::Over(over) => over.keys.clone(),
            NodeKind::Group(group) => (0..group.keys.len()).collect(),
            NodeKind::Join(_) => output_join_keys(&mut self.nodes, index),
            _ => return index,
        };
        let node = &self.nodes[index];
        let uid = Some(self.uids.of_buffer(node.uid.as_deref().unwrap_or_default()));
        let buffer = Node { kind: buffer(keys), columns: node.columns.clone(), inputs: vec![Input::only(index)], uid };
        self.push_projected(buffer, width)
    }

    /// Adds a sink, after a buffer if it still receives changes, such as those of a changelog table.
    fn push_sink(&mut self, sink: Node) -> Result<usize> {
        let input = merged(&sink.inputs, &self.produced, 0);
        if input.is_inserts() {
            return Ok(self.push(sink));
        }
        let volatile = VolatileColumns::of(&self.nodes, &self.produced).entering(&sink.inputs, 0);
        // Keys are normalised in state, which would change a value such as -0.0.
        let can_be_key = |index: &usize| {
            let data_type = &sink.columns[*index].data_type;
            !volatile.contains(index) && !data_type.is_floating() && !data_type.is_nested()
        };
        let candidates = input.upsert_key.unwrap_or_else(|| (0..sink.columns.len()).collect());
        let keys = candidates.into_iter().filter(can_be_key).collect();
        let index = self.nodes.len();
        self.nodes.push(sink);
        let hidden = add_identity_columns(&mut self.nodes, index)?;
        let Node { kind, columns, inputs, uid } = self.nodes.remove(index);
        let buffer = Node {
            kind: buffer(keys),
            columns: [columns.as_slice(), &hidden].concat(),
            inputs,
            uid: Some(self.uids.of_buffer(uid.as_deref().unwrap_or_default())),
        };
        let inputs = vec![Input::only(self.push_projected(buffer, columns.len()))];
        Ok(self.push(Node { kind, columns, inputs, uid }))
    }

    /// Adds a node and a projection of its first `width` columns.
    fn push_projected(&mut self, node: Node, width: usize) -> usize {
        let columns = node.columns[..width].to_vec();
        let inputs = vec![Input::only(self.push(node))];
        let kind = NodeKind::Calc { predicate: None, exprs: (0..width).map(column).collect() };
        self.push(Node { kind, columns, inputs, uid: None })
    }
}

fn buffer(keys: Vec<usize>) -> NodeKind {
    NodeKind::Rank(RankSpec {
        function: RankFunction::RowNumber,
        keys,
        order: Vec::new(),
        newest_first: false,
        from: 1,
        to: None,
        rank_column: false,
        window_end: None,
        input: RowChanges::Retracts,
        update_before: false,
        at_end: true,
    })
}

/// Appends to a join's output the key columns that it lacks, and returns the output indexes of the keys.
fn output_join_keys(nodes: &mut [Node], index: usize) -> Vec<usize> {
    let (upstream, rest) = nodes.split_at_mut(index);
    let Node { kind: NodeKind::Join(join), columns, inputs, .. } = &mut rest[0] else { return Vec::new() };
    let sides: &[usize] = match join.kind {
        JoinKind::Full => &[0, 1],
        JoinKind::Right => &[1],
        _ => &[0],
    };
    let mut keys = Vec::new();
    for input in sides.iter().filter_map(|side| inputs.iter().find(|input| input.number == *side)) {
        let first = if input.number == 0 { 0 } else { join.meanings[0].len() };
        for key in &join.keys[input.number] {
            let position = join.output.iter().position(|output| *output == first + key).unwrap_or(join.output.len());
            if position == join.output.len() {
                let data_type = upstream[input.from].columns[*key].data_type.clone();
                join.output.push(first + key);
                columns.push(Column::plain(format!("$key{}", keys.len()), data_type, true));
            }
            if !keys.contains(&position) {
                keys.push(position);
            }
        }
    }
    keys
}
