//! Derives the keys by which rows can be replaced and deleted after their old values have expired.
//!
//! A *row key* is a unique key together with all columns by which the rows have been partitioned. A row that moves to another
//! subtask gets another row key, so the changes of each row key stay in order.

use weir_types::graph::{JoinKind, Output};

use super::volatile::VolatileColumns;
use super::{keys, produced_by};
use crate::lower::node::{JoinNode, Node, NodeKind};

/// What the rows of a node stand for, even if their key is not selected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RowOrigin {
    /// The rows have no identity.
    Events,
    /// Each row is the result of a group.
    Groups,
    /// Each row is the latest version of a table's row, or a combination of such rows.
    Table,
}

/// The row keys of the updating nodes of a job.
pub(crate) struct RowKeys<'a> {
    nodes: &'a [Node],
    keys: Vec<Option<Vec<usize>>>,
    pub(crate) origins: Vec<RowOrigin>,
}

impl<'a> RowKeys<'a> {
    pub(crate) fn of(nodes: &'a [Node]) -> Self {
        let produced = produced_by(nodes, keys::distinct);
        let volatile = VolatileColumns::of(nodes, &produced);
        let mut all = Self { nodes, keys: Vec::new(), origins: Vec::new() };
        for (index, node) in nodes.iter().enumerate() {
            let upsert_key = volatile.stable_key(index, &produced).filter(|_| produced[index].in_order);
            let is_updating = !produced[index].is_inserts();
            all.keys.push(upsert_key.map(<[usize]>::to_vec).or_else(|| all.derive(node)).filter(|_| is_updating));
            all.origins.push(if is_updating { all.origin(node) } else { RowOrigin::Events });
        }
        all
    }

    /// Returns the row key of a node's input after it has been partitioned.
    pub(crate) fn entering(&self, node: &Node, number: usize) -> Option<Vec<usize>> {
        let mut inputs = node.inputs.iter().filter(|input| input.number == number);
        let only = inputs.next().filter(|input| input.output == Output::Main && inputs.next().is_none())?;
        let mut key = [self.keys[only.from].as_ref()?, node.kind.keys(number).unwrap_or_default()].concat();
        key.sort_unstable();
        key.dedup();
        Some(key)
    }

    /// Returns whether each row of a join's input has at most one result, and all results stem from such a row.
    pub(crate) fn identifies_results(&self, node: &Node, join: &JoinNode, number: usize) -> bool {
        let other = 1 - number;
        let is_unique = |key: Vec<usize>| key.iter().all(|column| join.keys[other].contains(column));
        match join.kind.is_filter() || join.has_versions() {
            true => number == 0,
            false => !join.kind.pads(other) && self.entering(node, other).is_some_and(is_unique),
        }
    }

    fn derive(&self, node: &Node) -> Option<Vec<usize>> {
        match &node.kind {
            NodeKind::Calc { exprs, .. } => keys::passed_on(
                &self.entering(node, 0)?,
                exprs,
                &self.nodes[node.inputs.first()?.from].columns,
                keys::distinct,
            ),
            NodeKind::Call(call) => self
                .entering(node, 0)?
                .iter()
                .map(|key| call.input_columns.iter().position(|passed| passed == key))
                .collect(),
            NodeKind::Join(join) if join.bounds.is_none() => {
                let moved = |number| -> Option<Vec<usize>> {
                    let place =
                        |key| (0..join.output.len()).find(|output| join.input_column(number, *output) == Some(key));
                    self.entering(node, number)?.into_iter().map(place).collect()
                };
                let own = (0..2).filter(|number| self.identifies_results(node, join, *number)).find_map(moved);
                own.or_else(|| (join.kind == JoinKind::Inner).then_some([moved(0)?, moved(1)?].concat()))
            }
            _ => None,
        }
    }

    fn origin(&self, node: &Node) -> RowOrigin {
        let of_input = |number| {
            node.inputs.iter().filter(|input| input.number == number).map(|input| self.origins[input.from]).max()
        };
        let [left, right] = [0, 1].map(|number| of_input(number).unwrap_or(RowOrigin::Events));
        match &node.kind {
            NodeKind::Source(_) => RowOrigin::Table,
            NodeKind::Group(_) => RowOrigin::Groups,
            NodeKind::Rank(rank) if rank.newest_first => RowOrigin::Table,
            NodeKind::Join(join) if join.kind.is_filter() || join.has_versions() => left,
            NodeKind::Join(_) if left.min(right) == RowOrigin::Events => RowOrigin::Events,
            _ => left.max(right),
        }
    }
}

impl JoinNode {
    /// Returns the column of an input that an output column always equals.
    pub(crate) fn input_column(&self, number: usize, output: usize) -> Option<usize> {
        let column = self.output[output];
        let (side, column) = column.checked_sub(self.meanings[0].len()).map_or((0, column), |column| (1, column));
        if side == number {
            return Some(column);
        }
        let key = self.keys[side].iter().position(|key| *key == column).filter(|_| self.kind == JoinKind::Inner)?;
        Some(self.keys[number][key])
    }
}
