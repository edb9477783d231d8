//! Finds the subtask that delayed a barrier.
//!
//! A subtask's start delay includes every delay upstream of it, so the largest one names the last subtask rather than the slow one. A
//! subtask's own delay is the time from the moment when all of its inputs had sent the barrier until it began to freeze its state. For
//! example, if a source sends the barrier at 0.1 s, a join at 9 s and a sink takes it at 9.2 s, the join has delayed it by 8.9 s.

use std::collections::{BTreeMap, BTreeSet};

use weir_coordination::checkpoint::SubtaskKey;
use weir_types::graph::{Exchange, JobGraph};
use weir_types::ids::{ChainId, SubtaskIndex};
use weir_types::snapshot::SnapshotTimings;

/// The exchanges between the chains of a job.
pub(super) struct Topology {
    links: Vec<Link>,
}

struct Link {
    from: ChainId,
    to: ChainId,
    /// Each subtask sends only to the subtask with its own index.
    is_forward: bool,
}

impl Topology {
    pub(super) fn of(graph: &JobGraph) -> Self {
        let chain_of = graph.chain_of_each();
        let exchanges = graph.edges.iter().filter(|edge| edge.exchange != Exchange::Chained);
        let links = exchanges.filter_map(|edge| {
            let is_forward = edge.exchange == Exchange::Forward;
            Some(Link { from: chain_of.get(&edge.from)?.0, to: chain_of.get(&edge.to)?.0, is_forward })
        });
        Self { links: links.collect() }
    }

    pub(super) fn is_source(&self, chain: ChainId) -> bool {
        self.links.iter().all(|link| link.to != chain)
    }

    /// Returns all chains that are directly or indirectly downstream of `chain`.
    pub(super) fn downstream(&self, chain: ChainId) -> BTreeSet<ChainId> {
        let mut reached = BTreeSet::new();
        let mut next = vec![chain];
        while let Some(from) = next.pop() {
            next.extend(
                self.links.iter().filter(|link| link.from == from && reached.insert(link.to)).map(|link| link.to),
            );
        }
        reached
    }

    /// Returns the subtask at which the backpressure on `subtask` originates. `saturated` has the load of each subtask
    /// that was mostly busy or waiting. The origin is the most loaded one that has no saturated subtask after it.
    pub(super) fn origin(&self, subtask: SubtaskKey, saturated: &BTreeMap<SubtaskKey, u64>) -> Option<SubtaskKey> {
        let chains: BTreeSet<ChainId> = saturated.keys().map(|(chain, _)| *chain).collect();
        let mut last = self.downstream(subtask.0);
        last.retain(|chain| self.downstream(*chain).is_disjoint(&chains));
        let candidates = saturated.iter().filter(|((chain, _), _)| last.contains(chain));
        candidates.max_by_key(|(_, load)| **load).map(|(origin, _)| *origin)
    }

    /// The ranges of the subtasks that send to `subtask`.
    fn inputs(&self, (chain, index): SubtaskKey) -> impl Iterator<Item = std::ops::RangeInclusive<SubtaskKey>> {
        self.links.iter().filter(move |link| link.to == chain).map(move |link| match link.is_forward {
            true => (link.from, index)..=(link.from, index),
            false => (link.from, SubtaskIndex(0))..=(link.from, SubtaskIndex(u32::MAX)),
        })
    }

    /// Returns the subtask with the longest delay of its own, and that delay in microseconds. `passed` contains the
    /// subtasks that have forwarded the barrier.
    pub(super) fn longest_delay(&self, passed: &BTreeMap<SubtaskKey, SnapshotTimings>) -> Option<(SubtaskKey, u64)> {
        // The start delay is measured after the state is frozen, without the alignment.
        let sent_us = |timings: &SnapshotTimings| timings.start_delay_us.saturating_add(timings.alignment_us);
        let own_delay = |(subtask, timings): (&SubtaskKey, &SnapshotTimings)| {
            let inputs = self.inputs(*subtask).flat_map(|inputs| passed.range(inputs));
            let arrived_us = match inputs.map(|(_, input)| sent_us(input)).max() {
                Some(arrived_us) => arrived_us,
                None if self.is_source(subtask.0) => 0,
                // The timings of the subtask's inputs are not available.
                None => return None,
            };
            Some((*subtask, sent_us(timings).saturating_sub(timings.sync_us).saturating_sub(arrived_us)))
        };
        passed.iter().filter_map(own_delay).max_by_key(|(_, delay_us)| *delay_us)
    }

    /// Returns the `waiting` subtasks that are holding up the barrier, because all of their inputs have already
    /// forwarded it.
    pub(super) fn holders<'a>(&'a self, waiting: &'a BTreeSet<SubtaskKey>) -> impl Iterator<Item = SubtaskKey> + 'a {
        waiting
            .iter()
            .copied()
            .filter(|subtask| self.inputs(*subtask).all(|inputs| waiting.range(inputs).next().is_none()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Source 0, then join 1 after a hash exchange, then sink 2 after a forward exchange.
    fn pipeline() -> Topology {
        let link = |from, to, is_forward| Link { from: ChainId(from), to: ChainId(to), is_forward };
        Topology { links: vec![link(0, 1, false), link(1, 2, true)] }
    }

    fn key(chain: u32, index: u32) -> SubtaskKey {
        (ChainId(chain), SubtaskIndex(index))
    }

    fn longest(timings: &[(SubtaskKey, u64, u64, u64)]) -> Option<(SubtaskKey, u64)> {
        let passed = timings.iter().map(|&(subtask, start_delay_us, alignment_us, sync_us)| {
            (subtask, SnapshotTimings { start_delay_us, alignment_us, sync_us, async_us: 0 })
        });
        pipeline().longest_delay(&passed.collect())
    }

    #[test]
    fn the_subtask_with_the_queue_is_named_rather_than_the_last_one() {
        let timings = [
            (key(0, 0), 100, 0, 0),
            (key(1, 0), 150, 0, 0),
            (key(1, 1), 9_000, 0, 50),
            (key(2, 0), 200, 0, 0),
            (key(2, 1), 9_200, 0, 0),
        ];
        assert_eq!(longest(&timings), Some((key(1, 1), 8_850)));
    }

    #[test]
    fn backpressure_originates_at_the_last_saturated_subtask() {
        let mut saturated = BTreeMap::from([(key(0, 0), 100), (key(1, 0), 99), (key(1, 1), 70)]);
        assert_eq!(pipeline().origin(key(0, 0), &saturated), Some(key(1, 0)));
        saturated.insert(key(2, 0), 80);
        assert_eq!(pipeline().origin(key(0, 0), &saturated), Some(key(2, 0)));
        assert_eq!(pipeline().origin(key(2, 0), &saturated), None);
    }

    #[test]
    fn a_long_alignment_is_attributed_to_the_late_input() {
        let timings = [(key(0, 0), 100, 0, 0), (key(0, 1), 5_000, 0, 0), (key(1, 0), 110, 4_900, 0)];
        assert_eq!(longest(&timings), Some((key(0, 1), 5_000)));
    }

    #[test]
    fn a_subtask_whose_inputs_have_no_timings_is_not_blamed() {
        assert_eq!(longest(&[(key(2, 0), 9_000, 0, 0)]), None);
    }

    #[test]
    fn a_barrier_in_flight_is_held_by_the_first_subtasks_that_have_not_sent_it_on() {
        let waiting = BTreeSet::from([key(1, 1), key(2, 0), key(2, 1)]);
        assert_eq!(pipeline().holders(&waiting).collect::<Vec<_>>(), [key(1, 1), key(2, 0)]);
        assert_eq!(pipeline().downstream(ChainId(0)), BTreeSet::from([ChainId(1), ChainId(2)]));
    }
}
