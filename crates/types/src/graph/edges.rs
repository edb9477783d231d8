//! The edges of a job graph, indexed by operator, so that a walk through a graph of thousands of operators takes linear time.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

use serde::{Serialize, Serializer};

use super::Edge;
use crate::ids::OperatorId;

/// A list of edges. The position of an edge is its number in deployments and snapshots.
///
/// The first lookup after a change builds the index.
#[derive(Clone, Default)]
pub struct Edges {
    list: Vec<Edge>,
    index: OnceLock<Arc<BTreeMap<OperatorId, Adjacency>>>,
}

/// The ascending positions of the edges of one operator.
#[derive(Default)]
struct Adjacency {
    incoming: Vec<usize>,
    outgoing: Vec<usize>,
}

impl Edges {
    pub(super) fn incoming(&self, operator: OperatorId) -> impl Iterator<Item = &Edge> {
        self.at(self.adjacency(operator).map_or(&[], |adjacency| &adjacency.incoming))
    }

    pub(super) fn outgoing(&self, operator: OperatorId) -> impl Iterator<Item = &Edge> {
        self.at(self.adjacency(operator).map_or(&[], |adjacency| &adjacency.outgoing))
    }

    fn at<'a>(&'a self, positions: &'a [usize]) -> impl Iterator<Item = &'a Edge> {
        positions.iter().map(|position| &self.list[*position])
    }

    fn adjacency(&self, operator: OperatorId) -> Option<&Adjacency> {
        let build = || {
            let mut index: BTreeMap<OperatorId, Adjacency> = BTreeMap::new();
            for (position, edge) in self.list.iter().enumerate() {
                index.entry(edge.to).or_default().incoming.push(position);
                index.entry(edge.from).or_default().outgoing.push(position);
            }
            Arc::new(index)
        };
        self.index.get_or_init(build).get(&operator)
    }
}

impl Deref for Edges {
    type Target = Vec<Edge>;

    fn deref(&self) -> &Vec<Edge> {
        &self.list
    }
}

impl DerefMut for Edges {
    fn deref_mut(&mut self) -> &mut Vec<Edge> {
        self.index.take();
        &mut self.list
    }
}

impl From<Vec<Edge>> for Edges {
    fn from(list: Vec<Edge>) -> Self {
        Self { list, index: OnceLock::new() }
    }
}

impl FromIterator<Edge> for Edges {
    fn from_iter<I: IntoIterator<Item = Edge>>(edges: I) -> Self {
        Vec::from_iter(edges).into()
    }
}

impl<'a> IntoIterator for &'a Edges {
    type Item = &'a Edge;
    type IntoIter = std::slice::Iter<'a, Edge>;

    fn into_iter(self) -> Self::IntoIter {
        self.list.iter()
    }
}

impl<'a> IntoIterator for &'a mut Edges {
    type Item = &'a mut Edge;
    type IntoIter = std::slice::IterMut<'a, Edge>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

impl PartialEq for Edges {
    fn eq(&self, other: &Self) -> bool {
        self.list == other.list
    }
}

/// Shows only the list, because undo logs store a digest of this text.
impl fmt::Debug for Edges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.list.fmt(f)
    }
}

impl Serialize for Edges {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.list.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::graph::{Exchange, Output};

    fn edge(from: u32, to: u32) -> Edge {
        Edge { from: OperatorId(from), output: Output::Main, to: OperatorId(to), input: 0, exchange: Exchange::Chained }
    }

    #[test]
    fn lookups_follow_changes_and_leave_copies_alone() {
        let senders = |edges: &Edges| Vec::from_iter(edges.incoming(OperatorId(3)).map(|edge| edge.from.0));
        let mut edges = Edges::from(vec![edge(1, 3), edge(0, 1), edge(0, 3)]);
        assert_eq!(senders(&edges), [1, 0]);
        let copy = edges.clone();
        edges.remove(0);
        edges.push(edge(2, 3));
        assert_eq!([senders(&edges), senders(&copy)], [[0, 2], [1, 0]]);
        assert!(edges.outgoing(OperatorId(0)).eq(&[edge(0, 1), edge(0, 3)]));
    }
}
