//! Types for exactly-once output, which is committed with snapshots: the participating sinks, their destinations, the
//! naming of prepared output, and commit decisions.
//!
//! A sink prepares its output at a barrier, and tags it with the barrier's number and the attempt that started the
//! subtask. A decision does not list individual transactions. It commits everything that an attempt's subtasks have
//! prepared up to a barrier, and aborts the remaining output of replaced subtasks. A decision is therefore idempotent
//! and does not need a process that still knows the transactions. It lists subtasks only if they have outlived the
//! attempt that started them.

use std::collections::BTreeMap;
use std::fmt;

use crate::connector::settings::{OVERWRITE, PARKS_CHANGES};
use crate::deployment::Placement;
use crate::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec, SinkSpec};
use crate::ids::{Attempt, BarrierId, ChainId, OperatorUid, Parallelism, SubtaskIndex};

/// The barrier id for output that is prepared at the end of the input. It is greater than that of every real barrier.
pub const END_OF_INPUT: BarrierId = BarrierId(u64::MAX);

/// The option that selects a sink's delivery guarantee.
pub const DELIVERY_GUARANTEE: &str = "sink.delivery-guarantee";

/// The [`DELIVERY_GUARANTEE`] for output that is committed with snapshots.
pub const EXACTLY_ONCE: &str = "exactly-once";

/// The [`DELIVERY_GUARANTEE`] for output that is visible immediately and is written again after a failure.
pub const AT_LEAST_ONCE: &str = "at-least-once";

/// The internal job option of a batch job that should publish its files only when it has finished.
pub const PUBLISHES_AT_END: &str = "execution.batch.publishes-at-end";

/// The maximum number of characters of a uid that are used in a name.
const UID_LENGTH_MAX: usize = 64;

/// The subtasks that write output in an attempt, identified by the attempts that started them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Writers {
    /// The attempt. It started all of its subtasks except those in `taken_over`.
    pub attempt: Attempt,
    /// The subtasks that were taken over from earlier attempts, each with the attempt that started it.
    pub taken_over: BTreeMap<(ChainId, SubtaskIndex), Attempt>,
}

impl From<Attempt> for Writers {
    fn from(attempt: Attempt) -> Self {
        Self { attempt, taken_over: BTreeMap::new() }
    }
}

impl Writers {
    /// Derives the writers of an attempt from its placements.
    pub fn of(attempt: Attempt, placements: &[Placement]) -> Self {
        let started = |at: &Placement| Some(((at.chain, at.index), at.started_in?));
        Self { attempt, taken_over: placements.iter().filter_map(started).collect() }
    }

    /// Returns the attempt that started `subtask`, with which its output is tagged.
    pub fn started(&self, subtask: (ChainId, SubtaskIndex)) -> Attempt {
        self.taken_over.get(&subtask).copied().unwrap_or(self.attempt)
    }
}

/// Identifies the output that an attempt has prepared up to and including a barrier.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommitMark {
    /// The attempt's subtasks.
    pub writers: Writers,
    /// The last barrier, or [`END_OF_INPUT`].
    pub barrier: BarrierId,
}

/// An idempotent instruction to commit or abort a job's output.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Settlement {
    /// The output to commit.
    pub commit: Option<CommitMark>,
    /// The current writers. After the commit, the writers that they replaced are fenced, and their undecided output is
    /// aborted.
    pub below: Option<Writers>,
}

/// The effect of a [`Settlement`] on one unit of output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The output becomes visible.
    Committed,
    /// The output is discarded.
    Aborted,
    /// The output stays undecided.
    Undecided,
}

impl Settlement {
    /// Returns the decision for output of `subtask` that is tagged with the attempt `bears`. `prepared` is the barrier
    /// at which the output was prepared, if it was.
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

/// The destination of a sink, which distinguishes its output from that of other sinks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OutputTarget {
    /// The kind of destination, such as `stream` or `directory`.
    pub what: &'static str,
    /// The destination's name, in canonical form.
    pub name: String,
    /// The addresses of the system that holds it. Empty for the cluster's own store and file system.
    pub servers: Vec<String>,
}

impl OutputTarget {
    /// Creates a destination in the cluster's own store or file system.
    pub fn local(what: &'static str, name: String) -> Self {
        Self { what, name, servers: Vec::new() }
    }

    /// Returns whether both are known to be the same destination. Two server lists refer to the same system if they
    /// share an address.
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
    /// The sink's table.
    pub table: ConnectorSpec,
    /// The destination of the output.
    pub place: OutputTarget,
    /// The chain that contains the sink.
    pub chain: ChainId,
    /// The parallelism of that chain.
    pub parallelism: Parallelism,
}

impl CommittedSink {
    /// Returns whether the sink replaces the contents of its table.
    pub fn overwrites(&self) -> bool {
        self.table.has(&OVERWRITE)
    }

    /// Returns the sinks in `graph` whose output is committed with snapshots.
    pub fn of(graph: &JobGraph) -> Vec<Self> {
        let chains = graph.chains();
        let sink = |operator: &Operator| {
            let OperatorSpec::Sink(SinkSpec { connector: table, .. }) = &operator.spec else { return None };
            // Skip a sink with an invalid destination, because it fails before it writes anything.
            let place = table.kind.output(table).ok()??;
            let chain = chains.iter().find(|chain| chain.operators.contains(&operator.id))?;
            let uid = operator.uid.clone()?;
            let table = table.clone();
            Some(Self { uid, table, place, chain: chain.id, parallelism: chain.parallelism })
        };
        graph.operators.iter().filter_map(sink).collect()
    }
}

/// Returns whether every commit of a job must show all of its tables at one state of the input, so that no table can wait alone.
pub fn commits_one_state(graph: &JobGraph) -> bool {
    graph.operators.iter().any(|operator| {
        let OperatorSpec::Sink(SinkSpec { connector: table, .. }) = &operator.spec else { return false };
        matches!(table.kind.output(table), Ok(Some(_))) && !table.has(&PARKS_CHANGES)
    })
}

/// Sanitises a uid for use in file names and ids. A uid from a user's hint can contain characters that these do not
/// allow.
pub fn name_of(uid: &str) -> String {
    let legal = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '.' | '_') { c } else { '_' };
    uid.chars().take(UID_LENGTH_MAX).map(legal).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_characters_in_names_are_replaced() {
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
    fn settlement_commits_only_current_writers_and_aborts_only_replaced_ones() {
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
