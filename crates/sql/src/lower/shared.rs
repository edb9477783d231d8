//! Shares one node among equal aggregates of an INSERT. For example, `counts JOIN (SELECT MAX(n) FROM counts)` computes
//! `counts` once, even if the script spells out its query twice.

use std::sync::Arc;

use weir_functions::budget;
use weir_types::graph::WindowSpec;
use weir_types::ids::OperatorUid;

use super::lowering::Lowering;
use super::node::{EachKind, EachNode, Input, NodeKind};
use crate::relations::{Kind, Rel};

impl Lowering<'_> {
    /// Returns the node of a stateful relation if the relation has already been lowered.
    pub(super) fn known(&mut self, rel: &Arc<Rel>) -> Option<usize> {
        let node = *self.aggregates.get(&Arc::as_ptr(rel))?;
        self.consume_applied_hint(self.nodes[node].uid.clone());
        Some(node)
    }

    /// Clears the pending STATE_TTL hint if one of `uids` already has that TTL. This happens because a view's hint is
    /// seen again at each use of the view.
    pub(super) fn consume_applied_hint(&mut self, uids: impl IntoIterator<Item = OperatorUid>) {
        if uids.into_iter().any(|uid| self.ttls.get(&uid).copied() == self.ttl_ms) {
            self.ttl_ms = None;
        }
    }

    /// Returns an existing node that is equivalent to `kind` over `inputs`, if there is one. In that case, drops the
    /// nodes from index `before` on, which were built for `inputs`.
    pub(super) fn shared(&mut self, rel: &Arc<Rel>, kind: &NodeKind, inputs: &[Input], before: usize) -> Option<usize> {
        let named = matches!(&rel.kind, Kind::Aggregate { hint: Some(_), .. } | Kind::Group { hint: Some(_), .. });
        let is_comparable = |kind: &NodeKind| matches!(kind, NodeKind::Calc { .. }) || assignment(kind).is_some();
        if named || !self.nodes[before..].iter().all(|node| is_comparable(&node.kind)) {
            return None;
        }
        let known = (self.insert_from..before).find(|&known| {
            let known = &self.nodes[known];
            let same = match (&known.kind, kind) {
                (NodeKind::Window(known), NodeKind::Window(kind)) => known == kind,
                (NodeKind::Group(known), NodeKind::Group(kind)) => known == kind,
                _ => false,
            };
            // State with a hinted TTL must not be shared with a query that has no hint.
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
        budget::check();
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
                (kind, other_kind) => {
                    assignment(kind).is_some_and(|own| Some(own) == assignment(other_kind))
                        && self.same_rows(&from.inputs, &other.inputs)
                }
            };
            (a.output, a.number) == (b.output, b.number) && (a.from == b.from || computes_same())
        };
        a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
    }
}

/// Returns the properties that determine the output of a window assigner, or `None` for any other node.
fn assignment(kind: &NodeKind) -> Option<(WindowSpec, usize, &[usize])> {
    match kind {
        NodeKind::Correlate(EachNode { what: EachKind::Windows { time, window }, found_columns, .. }) => {
            Some((*window, *time, found_columns))
        }
        _ => None,
    }
}
