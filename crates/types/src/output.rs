//! Output that is decided together with snapshots: which sinks take part, where their output goes, how what they prepare
//! is named, and what is decided about it.
//!
//! A sink prepares at a barrier, and what it prepares bears the attempt in which its subtask was started and the barrier's
//! number. A decision names no single transaction: it commits whatever the subtasks of an attempt have prepared up to a barrier,
//! and gives up what those have left that were replaced. So it may be repeated, needs nobody who still knows them, and names
//! subtasks only if they have outlived the attempt that started them.

use std::collections::BTreeMap;
use std::fmt;

use crate::deployment::Placement;
use crate::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec, SinkSpec};
use crate::ids::{Attempt, BarrierId, ChainId, OperatorUid, Parallelism, SubtaskIndex};

/// The number that is prepared under at the end of all input: behind every barrier.
pub const END_OF_INPUT: BarrierId = BarrierId(u64::MAX);

/// The option that chooses what a sink guarantees.
pub const DELIVERY_GUARANTEE: &str = "sink.delivery-guarantee";

/// Its value for output that is committed with snapshots.
pub const EXACTLY_ONCE: &str = "exactly-once";

/// Its value for output that is visible at once, and written again after a failure.
pub const AT_LEAST_ONCE: &str = "at-least-once";

/// Characters of a uid that go into a name.
const UID_LENGTH_MAX: usize = 64;

/// Who writes in an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Writers {
    /// The attempt. It has started all of its subtasks, but for these.
    pub attempt: Attempt,
    /// Subtasks that it has taken over from older attempts, and which of these has started each.
    pub taken_over: BTreeMap<(ChainId, SubtaskIndex), Attempt>,
}

impl From<Attempt> for Writers {
    fn from(attempt: Attempt) -> Self {
        Self { attempt, taken_over: BTreeMap::new() }
    }
}

impl Writers {
    /// The subtasks of an attempt.
    pub fn of(attempt: Attempt, placements: &[Placement]) -> Self {
        let started = |at: &Placement| Some(((at.chain, at.index), at.started_in?));
        Self { attempt, taken_over: placements.iter().filter_map(started).collect() }
    }

    /// The attempt that the output of a subtask bears.
    pub fn started(&self, subtask: (ChainId, SubtaskIndex)) -> Attempt {
        self.taken_over.get(&subtask).copied().unwrap_or(self.attempt)
    }
}

/// What an attempt has prepared at a barrier and at those before.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommitMark {
    /// The attempt's subtasks.
    pub writers: Writers,
    /// The last barrier, or [`END_OF_INPUT`].
    pub barrier: BarrierId,
}

/// What is to become of a job's output. Carrying it out again changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Settlement {
    /// Commits this.
    pub commit: Option<CommitMark>,
    /// Then fences everybody off whom these have replaced, and gives up what they have left undecided.
    pub below: Option<Writers>,
}

/// What a settlement says of a piece of output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It becomes visible.
    Committed,
    /// It never will.
    Aborted,
    /// Nothing yet.
    Undecided,
}

impl Settlement {
    /// What becomes of a subtask's output that bears this attempt, and that was prepared under this barrier, if it was at all.
    pub fn decision(&self, subtask: (ChainId, SubtaskIndex), bears: Attempt, prepared: Option<BarrierId>) -> Decision {
        let covers =
            |to: &CommitMark| bears == to.writers.started(subtask) && prepared.is_some_and(|at| at <= to.barrier);
        if self.commit.as_ref().is_some_and(covers) {
            return Decision::Committed;
        }
        let is_replaced = self.below.as_ref().is_some_and(|writers| bears < writers.started(subtask));
        if is_replaced { Decision::Aborted } else { Decision::Undecided }
    }
}

/// Where a sink's output goes: what tells one sink's output from another's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OutputTarget {
    /// What it is: `stream`, `directory`.
    pub what: &'static str,
    /// Which one, written in one way only.
    pub name: String,
    /// The addresses of the system that holds it. Empty for the cluster's own store and file system.
    pub servers: Vec<String>,
}

impl OutputTarget {
    /// Returns a place in the cluster's own store or file system.
    pub fn local(what: &'static str, name: String) -> Self {
        Self { what, name, servers: Vec::new() }
    }

    /// Whether both are known to be the same place. Two lists of servers name the same system if they share an address.
    pub fn is_same(&self, other: &Self) -> bool {
        let shares_server =
            self.servers == other.servers || self.servers.iter().any(|server| other.servers.contains(server));
        self.what == other.what && self.name == other.name && shares_server
    }
}

impl fmt::Display for OutputTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.what, self.name)?;
        if !self.servers.is_empty() {
            write!(f, " at {}", self.servers.join(","))?;
        }
        Ok(())
    }
}

/// A sink whose output is committed with snapshots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedSink {
    /// The operator.
    pub uid: OperatorUid,
    /// The table that it writes …
    pub table: ConnectorSpec,
    /// … and where that is.
    pub place: OutputTarget,
    /// The chain that it is part of …
    pub chain: ChainId,
    /// … and how many subtasks that has.
    pub parallelism: Parallelism,
}

impl CommittedSink {
    /// The sinks of a graph whose output is committed with snapshots.
    pub fn of(graph: &JobGraph) -> Vec<Self> {
        let chains = graph.chains();
        let sink = |operator: &Operator| {
            let OperatorSpec::Sink(SinkSpec { connector: table, .. }) = &operator.spec else { return None };
            // A place that makes no sense fails the sink before it writes anything.
            let place = table.kind.output(table).ok()??;
            let chain = chains.iter().find(|chain| chain.operators.contains(&operator.id))?;
            let uid = operator.uid.clone()?;
            let table = table.clone();
            Some(Self { uid, table, place, chain: chain.id, parallelism: chain.parallelism })
        };
        graph.operators.iter().filter_map(sink).collect()
    }
}

/// A uid as part of a name: users' hints may hold characters that file names and ids may not.
pub fn name_of(uid: &str) -> String {
    let legal = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '.' | '_') { c } else { '_' };
    uid.chars().take(UID_LENGTH_MAX).map(legal).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_hold_what_names_may() {
        assert_eq!(name_of("sink/1 ä"), "sink_1__");
        assert_eq!(name_of("0123456789abcdef"), "0123456789abcdef");
    }

    #[test]
    fn a_topic_stays_the_same_place_when_a_broker_is_added() {
        let at = |servers: &[&str]| OutputTarget {
            what: "Kafka topic",
            name: "t".to_owned(),
            servers: servers.iter().map(ToString::to_string).collect(),
        };
        assert!(at(&["a:1"]).is_same(&at(&["b:1", "a:1"])));
        assert!(!at(&["a:1"]).is_same(&at(&["b:1"])));
    }

    /// Subtasks 0 and 2 were started by attempt 3, subtask 1 by attempt 1; those of another chain are all older.
    fn mixed() -> Writers {
        let taken_over = [((ChainId(0), SubtaskIndex(1)), Attempt(1)), ((ChainId(7), SubtaskIndex(0)), Attempt(2))];
        Writers { attempt: Attempt(3), taken_over: taken_over.into() }
    }

    #[test]
    fn only_what_a_subtask_of_the_attempt_has_prepared_is_committed_and_only_what_was_replaced_is_given_up() {
        let subtask = |index| (ChainId(0), SubtaskIndex(index));
        let commit = Settlement { commit: Some(CommitMark { writers: mixed(), barrier: BarrierId(6) }), below: None };
        let back = Settlement { commit: None, below: Some(mixed()) };
        for (index, bears, committed, given_up) in [(0, 3, true, false), (0, 1, false, true), (1, 1, true, false)] {
            let decision = |settlement: &Settlement, at| settlement.decision(subtask(index), Attempt(bears), at);
            let expected = if committed { Decision::Committed } else { Decision::Undecided };
            assert_eq!(decision(&commit, Some(BarrierId(6))), expected, "{index} {bears}");
            assert_eq!(
                (decision(&commit, Some(BarrierId(7))), decision(&commit, None)),
                (Decision::Undecided, Decision::Undecided)
            );
            let expected = if given_up { Decision::Aborted } else { Decision::Undecided };
            assert_eq!(decision(&back, Some(BarrierId(1))), expected, "{index} {bears}");
        }
    }
}
