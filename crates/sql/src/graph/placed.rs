//! Derives how a node's output is partitioned, so that operators with the same keys are chained without an exchange.

use weir_functions::budget;
use weir_types::graph::{Output, OverMode};

use crate::lower::{Input, Node, NodeKind};
use crate::relations::column_index;

/// Returns the output columns by which a node's rows are hash-partitioned, or `None` if there are no such columns.
pub(super) fn placed_by(nodes: &[Node], index: usize) -> Option<Vec<usize>> {
    budget::check();
    match &nodes[index].kind {
        NodeKind::Group(group) => Some((0..group.keys.len()).collect()),
        NodeKind::Window(window) => Some((0..window.keys.len()).collect()),
        NodeKind::Pattern(pattern) => Some((0..pattern.keys.len()).collect()),
        NodeKind::Rank(rank) => Some(rank.keys.clone()),
        NodeKind::Over(over) => Some(over.keys.clone()),
        NodeKind::TemporalFilter { keys, .. } => Some(keys.clone()),
        NodeKind::Calc { exprs, .. } => {
            let [Input { from, output: Output::Main, .. }] = nodes[index].inputs.as_slice() else { return None };
            let place = |column: &usize| exprs.iter().position(|expr| column_index(expr) == Some(*column));
            placed_by(nodes, *from)?.iter().map(place).collect()
        }
        NodeKind::Call(call) => {
            let position = |column: &usize| call.input_columns.iter().position(|passed| passed == column);
            placed_by(nodes, nodes[index].inputs.first()?.from)?.iter().map(position).collect()
        }
        NodeKind::Join(join) => {
            // If one side can be null-padded, only the keys of the other side determine the partitioning.
            let sides = (0..2).filter(|side| !join.kind.pads(1 - side) && (*side == 0 || !join.kind.is_filter()));
            let first = |side: usize| if side == 0 { 0 } else { join.meanings[0].len() };
            let place = |column: usize| join.output.iter().position(|output| *output == column);
            let placed =
                |side: usize| join.keys[side].iter().map(|key| place(first(side) + key)).collect::<Option<Vec<_>>>();
            sides.filter_map(placed).next()
        }
        NodeKind::Source(_) | NodeKind::Correlate(_) | NodeKind::Conversion(_) | NodeKind::Sink(_) => None,
    }
}

/// Returns whether a node's output is totally ordered, by event time or by the ORDER BY of a batch job.
pub(super) fn is_sorted(nodes: &[Node], index: usize) -> bool {
    budget::check();
    match (&nodes[index].kind, nodes[index].inputs.as_slice()) {
        (NodeKind::Over(over), _) => over.keys.is_empty() && over.mode == OverMode::EventTime,
        (NodeKind::Rank(rank), _) => rank.at_end && rank.keys.is_empty(),
        (NodeKind::Calc { .. } | NodeKind::Call(_), [Input { from, output: Output::Main, .. }]) => {
            is_sorted(nodes, *from)
        }
        _ => false,
    }
}
