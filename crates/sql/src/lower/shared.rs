//! Equal aggregates of one INSERT are one node: `counts JOIN (SELECT MAX(n) FROM counts)` counts once, whether or not the
//! script writes the query twice.

use std::sync::Arc;

use weir_types::ids::OperatorUid;

use super::lowering::Lowering;
use super::node::{Input, NodeKind};
use crate::relations::{Kind, Rel};

impl Lowering<'_> {
    /// The node that a relation which keeps state has become, where it was read before.
    pub(super) fn known(&mut self, rel: &Arc<Rel>) -> Option<usize> {
        let node = *self.aggregates.get(&Arc::as_ptr(rel))?;
        self.consume_applied_hint(self.nodes[node].uid.clone());
        Some(node)
    }

    /// The hint at hand is done with if the state with one of these uids lives by it already: a view brings its hint along
    /// wherever it is read.
    pub(super) fn consume_applied_hint(&mut self, uids: impl IntoIterator<Item = OperatorUid>) {
        if uids.into_iter().any(|uid| self.ttls.get(&uid).copied() == self.ttl_ms) {
            self.ttl_ms = None;
        }
    }

    /// The node that already does for the same rows what `kind` would do with `inputs`, if there is one. The nodes that were
    /// built for these since there were `before` are dropped then.
    pub(super) fn shared(&mut self, rel: &Arc<Rel>, kind: &NodeKind, inputs: &[Input], before: usize) -> Option<usize> {
        let named = matches!(&rel.kind, Kind::Aggregate { hint: Some(_), .. } | Kind::Group { hint: Some(_), .. });
        let calcs_alone = self.nodes[before..].iter().all(|node| matches!(node.kind, NodeKind::Calc { .. }));
        if named || !calcs_alone {
            return None;
        }
        let known = (self.insert_from..before).find(|&known| {
            let known = &self.nodes[known];
            let same = match (&known.kind, kind) {
                (NodeKind::Window(known), NodeKind::Window(kind)) => known == kind,
                (NodeKind::Group(known), NodeKind::Group(kind)) => known == kind,
                _ => false,
            };
            // State that a hint lets go is not for those who have none.
            let is_hinted = known.uid.as_ref().is_some_and(|uid| self.ttls.contains_key(uid));
            same && !is_hinted && self.same_rows(&known.inputs, inputs)
        })?;
        self.nodes.truncate(before);
        if let Some(uid) = &self.nodes[known].uid {
            self.uids.share(rel, uid.clone());
        }
        Some(known)
    }

    fn same_rows(&self, a: &[Input], b: &[Input]) -> bool {
        let same = |a: &Input, b: &Input| {
            let from = &self.nodes[a.from];
            let other = &self.nodes[b.from];
            let computes_same = || match (&from.kind, &other.kind) {
                (
                    NodeKind::Calc { predicate, exprs },
                    NodeKind::Calc { predicate: other_predicate, exprs: other_exprs },
                ) => {
                    predicate == other_predicate && exprs == other_exprs && self.same_rows(&from.inputs, &other.inputs)
                }
                _ => false,
            };
            (a.output, a.number) == (b.output, b.number) && (a.from == b.from || computes_same())
        };
        a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
    }
}
