//! Defines the transactional ids of a Kafka sink, and decides whether a settlement commits or aborts each transaction.
//!
//! A subtask begins a transaction at its first row after a barrier, and prepares it at the next barrier. The id
//! contains everything that the decision needs: the job, the sink, the subtask, the attempt that started the subtask,
//! and the barrier *after* which the transaction began. When a snapshot completes, every subtask has seen its barrier,
//! so the snapshot covers exactly the transactions that began after an earlier barrier.
//!
//! Invariant: an id is used only once, so the broker's state for an id always describes that one transaction.

use weir_types::graph::ConnectorSpec;
use weir_types::ids::{Attempt, BarrierId, JobId, SubtaskIndex};
use weir_types::output::{CommittedSink, Decision, Settlement, name_of};

/// The option for the prefix of transactional ids.
pub const PREFIX: &str = "sink.transactional-id-prefix";

/// Returns the prefix that all transactional ids of a sink share.
pub fn family(table: &ConnectorSpec, job: &JobId, uid: &str) -> String {
    format!("{}-{job}.{}.", table.text(PREFIX).unwrap_or("weir"), name_of(uid))
}

/// One transaction of a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The index of the subtask that writes the transaction.
    pub subtask: u32,
    /// The attempt that started the subtask.
    pub attempt: u32,
    /// The last barrier before the transaction began.
    pub after: u64,
}

impl Transaction {
    /// Returns the transactional id, which starts with the prefix `family`.
    pub fn name(self, family: &str) -> String {
        format!("{family}{}.{}.{}", self.subtask, self.attempt, self.after)
    }

    /// Parses a transactional id. Returns `None` if it does not belong to `family`.
    pub fn parse(family: &str, name: &str) -> Option<Self> {
        let mut numbers = name.strip_prefix(family)?.split('.');
        let found = Self {
            subtask: numbers.next()?.parse().ok()?,
            attempt: numbers.next()?.parse().ok()?,
            after: numbers.next()?.parse().ok()?,
        };
        (numbers.next().is_none() && found.name(family) == name).then_some(found)
    }

    /// Returns whether a settlement commits the transaction, aborts it, or leaves it undecided.
    pub fn decision(self, sink: &CommittedSink, settlement: &Settlement) -> Decision {
        let subtask = (sink.chain, SubtaskIndex(self.subtask));
        let attempt = Attempt(self.attempt);
        let decision = settlement.decision(subtask, attempt, Some(BarrierId(self.after.saturating_add(1))));
        // An attempt commits only after the transactions of older attempts have been decided. Any transaction that an
        // older attempt begins later would only block consumers, so abort it.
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
    fn names_round_trip() {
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
    fn transactions_begun_before_the_barrier_of_a_completed_snapshot_are_committed() {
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
