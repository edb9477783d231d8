//! The names of a sink's transactions, and what a settlement says of each.
//!
//! Each subtask writes in a transaction from its first row after a barrier to the next one, where it is prepared. Its name has all that a decision
//! goes by: the job, the sink, the subtask, the attempt that has started that, and the barrier *behind* which it was begun. When a snapshot is
//! complete, all subtasks have seen its barrier: what was begun behind an earlier one was prepared by then, and nothing else was.
//!
//! Invariant: a name is used once. The state that the broker keeps for a name therefore always describes that one transaction.

use weir_types::graph::ConnectorSpec;
use weir_types::ids::{Attempt, BarrierId, JobId, SubtaskIndex};
use weir_types::output::{CommittedSink, Decision, Settlement, name_of};

/// The option for what the names begin with.
pub const PREFIX: &str = "sink.transactional-id-prefix";

/// What the names of all transactions of a sink begin with.
pub fn family(table: &ConnectorSpec, job: &JobId, uid: &str) -> String {
    format!("{}-{job}.{}.", table.text(PREFIX).unwrap_or("weir"), name_of(uid))
}

/// One transaction of a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The subtask that writes it …
    pub subtask: u32,
    /// … the attempt that has started that …
    pub attempt: u32,
    /// … and the last barrier before it.
    pub after: u64,
}

impl Transaction {
    /// Its name in a family.
    pub fn name(self, family: &str) -> String {
        format!("{family}{}.{}.{}", self.subtask, self.attempt, self.after)
    }

    /// The transaction of this name; none: it is of another family.
    pub fn parse(family: &str, name: &str) -> Option<Self> {
        let mut numbers = name.strip_prefix(family)?.split('.');
        let found = Self {
            subtask: numbers.next()?.parse().ok()?,
            attempt: numbers.next()?.parse().ok()?,
            after: numbers.next()?.parse().ok()?,
        };
        (numbers.next().is_none() && found.name(family) == name).then_some(found)
    }

    /// What a settlement says of it.
    pub fn decision(self, sink: &CommittedSink, settlement: &Settlement) -> Decision {
        let subtask = (sink.chain, SubtaskIndex(self.subtask));
        let attempt = Attempt(self.attempt);
        let decision = settlement.decision(subtask, attempt, Some(BarrierId(self.after.saturating_add(1))));
        // What an attempt commits comes behind all that was to become of older ones: they write no more, and whatever they begin
        // nevertheless would hold readers up.
        let is_late = settlement.commit.as_ref().is_some_and(|to| attempt < to.writers.started(subtask));
        if decision == Decision::Undecided && is_late { Decision::Aborted } else { decision }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::ids::{ChainId, Parallelism};
    use weir_types::output::{CommitMark, END_OF_INPUT, OutputTarget};

    use super::super::KIND;
    use super::*;

    fn table() -> ConnectorSpec {
        ConnectorSpec { kind: KIND, options: Default::default() }
    }

    #[test]
    fn names_parse_to_what_they_name() {
        let family = family(&table(), &JobId::new("j").unwrap(), "sink 1");
        assert_eq!(family, "weir-j.sink_1.");
        let transaction = Transaction { subtask: 3, attempt: 2, after: 17 };
        assert_eq!(transaction.name(&family), "weir-j.sink_1.3.2.17");
        assert_eq!(Transaction::parse(&family, "weir-j.sink_1.3.2.17"), Some(transaction));
        for other in ["weir-j.sink_1.3.2", "weir-j.sink_1.3.2.17.1", "weir-j.sink_1.3.+2.17", "weir-j.sink.3.2.17"] {
            assert_eq!(Transaction::parse(&family, other), None, "{other}");
        }
    }

    #[test]
    fn what_was_begun_before_the_barrier_of_a_complete_snapshot_is_committed() {
        let sink = CommittedSink {
            uid: "u".to_owned(),
            table: table(),
            place: OutputTarget::local("Kafka topic", "t".to_owned()),
            chain: ChainId(0),
            parallelism: Parallelism::new(2).unwrap(),
        };
        let decision = |settlement: &Settlement, subtask, attempt, after| {
            Transaction { subtask, attempt, after }.decision(&sink, settlement)
        };
        let until =
            |barrier| Settlement { commit: Some(CommitMark { writers: Attempt(3).into(), barrier }), below: None };
        let at_6 = until(BarrierId(6));
        assert_eq!(decision(&at_6, 0, 3, 5), Decision::Committed);
        assert_eq!(decision(&at_6, 0, 3, 0), Decision::Committed);
        assert_eq!(decision(&at_6, 0, 3, 6), Decision::Undecided, "it is being written");
        assert_eq!(decision(&at_6, 1, 2, 5), Decision::Aborted, "the attempt was replaced before");
        assert_eq!(decision(&at_6, 0, 4, 0), Decision::Undecided);
        assert_eq!(decision(&until(END_OF_INPUT), 0, 3, 7), Decision::Committed);
        let back = Settlement { below: Some(Attempt(4).into()), ..at_6 };
        assert_eq!(decision(&back, 0, 3, 5), Decision::Committed);
        assert_eq!(decision(&back, 0, 3, 6), Decision::Aborted);
    }
}
