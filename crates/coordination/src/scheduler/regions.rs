//! Divides the subtasks of an attempt into regions, which are sets of subtasks that exchange rows directly or
//! indirectly. A failure in one region does not affect the others.
//!
//! An exchange that distributes rows to all subtasks puts those subtasks and all of their senders into one region.
//! Subtasks that are connected only one-to-one, or not at all, form separate regions.

use std::collections::BTreeSet;

use weir_types::graph::{Exchange, JobGraph};
use weir_types::ids::ChainId;
use weir_types::update::ShadowRole;

use crate::checkpoint::SubtaskKey;

/// An exchange between two chains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The sending chain.
    pub from: ChainId,
    /// The receiving chain.
    pub to: ChainId,
    /// Subtask i sends to subtask i and to no other.
    pub one_to_one: bool,
}

/// The exchanges of a job graph.
pub(super) fn links(graph: &JobGraph) -> Vec<Link> {
    let chains = graph.chain_of_each();
    let chain_of = |id| chains.get(&id).map(|(chain, _)| *chain);
    let exchanges = graph.edges.iter().filter(|edge| edge.exchange != Exchange::Chained);
    exchanges
        .filter_map(|edge| {
            let one_to_one = edge.exchange == Exchange::Forward;
            Some(Link { from: chain_of(edge.from)?, to: chain_of(edge.to)?, one_to_one })
        })
        .chain(shadow_links(graph))
        .collect()
}

/// Connects all chains of a job that rebuilds state, because a shadow source must restart with the source that it follows.
fn shadow_links(graph: &JobGraph) -> Vec<Link> {
    let sources = graph.operators.iter().filter(|operator| operator.spec.inputs() == 0);
    if !sources.filter_map(|source| source.uid.as_deref()).any(|uid| ShadowRole::parse(uid).is_some()) {
        return Vec::new();
    }
    graph.chains().windows(2).map(|pair| Link { from: pair[0].id, to: pair[1].id, one_to_one: false }).collect()
}

/// Returns the subtasks of `all` that share a region with any of `these`.
pub(super) fn connected(
    links: &[Link],
    all: &BTreeSet<SubtaskKey>,
    mut these: BTreeSet<SubtaskKey>,
) -> BTreeSet<SubtaskKey> {
    loop {
        let before = these.len();
        for Link { from, to, one_to_one } in links {
            let ends: Vec<SubtaskKey> =
                these.iter().copied().filter(|(chain, _)| chain == from || chain == to).collect();
            if *one_to_one {
                these.extend(ends.iter().flat_map(|(_, index)| [(*from, *index), (*to, *index)]));
            } else if !ends.is_empty() {
                these.extend(all.iter().filter(|(chain, _)| chain == from || chain == to));
            }
        }
        if these.len() == before {
            return these;
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::ids::SubtaskIndex;

    use super::*;

    fn subtasks(keys: impl IntoIterator<Item = (u32, u32)>) -> BTreeSet<SubtaskKey> {
        keys.into_iter().map(|(chain, index)| (ChainId(chain), SubtaskIndex(index))).collect()
    }

    fn link(from: u32, to: u32, one_to_one: bool) -> Link {
        Link { from: ChainId(from), to: ChainId(to), one_to_one }
    }

    #[test]
    fn keyed_exchange_connects_all_subtasks_and_one_to_one_only_pairs() {
        let all = subtasks((0..5).flat_map(|chain| (0..3).map(move |index| (chain, index))));
        // 0 → 1 is one-to-one, 2 → 3 is keyed, and 4 is unconnected.
        let links = [link(0, 1, true), link(2, 3, false)];
        let region = |chain, index| connected(&links, &all, subtasks([(chain, index)]));
        assert_eq!(region(1, 2), subtasks([(0, 2), (1, 2)]));
        assert_eq!(region(3, 0), subtasks((0..3).flat_map(|index| [(2, index), (3, index)])));
        assert_eq!(region(4, 1), subtasks([(4, 1)]));
        // A keyed exchange joins the one-to-one pairs around it into one region.
        let links = [link(0, 1, true), link(1, 2, false), link(2, 3, true)];
        assert_eq!(connected(&links, &all, subtasks([(0, 1)])).len(), 12);
    }
}
