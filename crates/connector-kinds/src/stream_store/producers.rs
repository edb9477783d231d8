//! Defines the producer names of a sink, and translates settlements into commit and abort decisions for the store.
//!
//! A producer's name consists of the job, the sink and the subtask, and its epoch is the attempt that started the
//! subtask. A decision therefore need not list transactions: it applies to all producers whose names share a prefix (a
//! family).

use weir_types::Result;
use weir_types::ids::{Attempt, Epoch, JobId, ProducerId, SubtaskIndex};
use weir_types::output::{CommittedSink, Settlement, name_of};
use weir_types::store::FamilyDecision;

/// Returns the name prefix of all of a sink's producers, `JOB.UID`, which is the same in every attempt.
pub fn producer_family(job: &JobId, uid: &str) -> String {
    format!("{job}.{}", name_of(uid))
}

/// Returns the name of a subtask's producer, `JOB.UID.SUBTASK`, which is the same in every attempt.
pub fn producer(job: &JobId, uid: &str, subtask: u32) -> String {
    format!("{}.{subtask}", producer_family(job, uid))
}

/// Returns the decisions that the store must apply, in order, to carry out a settlement.
///
/// # Errors
/// `INVALID_ARGUMENT` if the sink's name is too long for a producer name.
pub fn decisions(job: &JobId, sink: &CommittedSink, settlement: &Settlement) -> Result<Vec<FamilyDecision>> {
    let epoch = |attempt: Attempt| Epoch(u64::from(attempt.0));
    let family = ProducerId::new(producer_family(job, &sink.uid))?;
    let commit = settlement.commit.as_ref().map(|to| (epoch(to.writers.attempt), to.barrier.0));
    let Some(writers) = &settlement.below else { return Ok(vec![FamilyDecision { family, commit, below: None }]) };
    let below = Some(epoch(writers.attempt));
    let subtask = |index| (sink.chain, SubtaskIndex(index));
    if !writers.taken_over.keys().any(|(chain, _)| *chain == sink.chain) {
        return Ok(vec![FamilyDecision { family, commit, below }]);
    }
    // Subtasks that keep running keep their epochs, so fence the restarted ones individually instead of the whole
    // family.
    let started = (0..sink.parallelism.get()).filter(|index| !writers.taken_over.contains_key(&subtask(*index)));
    let replaced = started.map(|index| {
        let family = ProducerId::new(producer(job, &sink.uid, index))?;
        Ok(FamilyDecision { family, commit: None, below })
    });
    let first = Ok(FamilyDecision { family, commit, below: None });
    std::iter::once(first).chain(replaced).collect()
}

#[cfg(test)]
mod tests {
    use weir_types::graph::ConnectorSpec;
    use weir_types::ids::{BarrierId, ChainId, Parallelism};
    use weir_types::output::{CommitMark, OutputTarget, Writers};

    use super::*;
    use crate::stream_store::KIND;

    /// Returns writers where attempt 3 started subtasks 0 and 2, and attempt 1 started subtask 1. Another chain also
    /// has a subtask from an older attempt.
    fn mixed() -> Writers {
        let taken_over = [((ChainId(0), SubtaskIndex(1)), Attempt(1)), ((ChainId(7), SubtaskIndex(0)), Attempt(2))];
        Writers { attempt: Attempt(3), taken_over: taken_over.into() }
    }

    #[test]
    fn the_store_fences_the_whole_family_or_only_restarted_subtasks() {
        let sink = |chain| CommittedSink {
            uid: "u".to_owned(),
            table: ConnectorSpec { kind: KIND, options: Default::default() },
            place: OutputTarget::local("stream", "a/b".to_owned()),
            chain: ChainId(chain),
            parallelism: Parallelism::new(3).unwrap(),
        };
        let commit = Some(CommitMark { writers: mixed(), barrier: BarrierId(6) });
        let decided = |chain, below| {
            let settlement = Settlement { commit: commit.clone(), below };
            let decisions = decisions(&JobId::new("j").unwrap(), &sink(chain), &settlement).unwrap();
            let number = |below: Epoch| below.0;
            let told = decisions.into_iter().map(|of| (of.family.to_string(), of.commit, of.below.map(number)));
            told.collect::<Vec<_>>()
        };
        let commit = Some((Epoch(3), 6));
        let told = |name: &str, commit, below| (name.to_owned(), commit, below);
        assert_eq!(decided(0, None), [told("j.u", commit, None)]);
        assert_eq!(decided(0, Some(Attempt(4).into())), [told("j.u", commit, Some(4))]);
        let one_by_one = [told("j.u", commit, None), told("j.u.0", None, Some(3)), told("j.u.2", None, Some(3))];
        assert_eq!(decided(0, Some(mixed())), one_by_one);
        assert_eq!(decided(1, Some(mixed())), [told("j.u", commit, Some(3))], "all of its subtasks are new");
    }
}
