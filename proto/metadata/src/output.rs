//! Converts the replicated commit and abort decisions for the output of jobs.

use weir_coordination::metadata::Output;
use weir_types::Result;
use weir_types::ids::{Attempt, BarrierId, ChainId, SubtaskIndex};
use weir_types::output::{CommitMark, Settlement, Writers};

use super::commands::{change_from_pb, change_to_pb};
use crate::pb;

/// Returns the attempt number, and the subtasks that the attempt took over from earlier attempts.
fn writers_to_pb(Writers { attempt, taken_over }: Writers) -> (u32, Vec<pb::TakenOver>) {
    let subtask = |((chain, index), started): ((ChainId, SubtaskIndex), Attempt)| pb::TakenOver {
        chain: chain.0,
        index: index.0,
        started_in: started.0,
    };
    (attempt.0, taken_over.into_iter().map(subtask).collect())
}

fn writers_from_pb(attempt: u32, taken_over: Vec<pb::TakenOver>) -> Writers {
    let subtask =
        |pb::TakenOver { chain, index, started_in }| ((ChainId(chain), SubtaskIndex(index)), Attempt(started_in));
    Writers { attempt: Attempt(attempt), taken_over: taken_over.into_iter().map(subtask).collect() }
}

impl From<CommitMark> for pb::CommitMark {
    fn from(CommitMark { writers, barrier }: CommitMark) -> Self {
        let (attempt, taken_over) = writers_to_pb(writers);
        Self { attempt, barrier: barrier.0, taken_over }
    }
}

impl From<pb::CommitMark> for CommitMark {
    fn from(pb::CommitMark { attempt, barrier, taken_over }: pb::CommitMark) -> Self {
        Self { writers: writers_from_pb(attempt, taken_over), barrier: BarrierId(barrier) }
    }
}

impl From<Settlement> for pb::Settlement {
    fn from(Settlement { commit, below }: Settlement) -> Self {
        let (below, taken_over) = below.map(writers_to_pb).unzip();
        Self { commit: commit.map(Into::into), below, taken_over: taken_over.unwrap_or_default() }
    }
}

impl From<pb::Settlement> for Settlement {
    fn from(pb::Settlement { commit, below, taken_over }: pb::Settlement) -> Self {
        Self { commit: commit.map(Into::into), below: below.map(|below| writers_from_pb(below, taken_over)) }
    }
}

/// Converts a job's output state. Returns `None` if no decision has been recorded.
pub(super) fn output_to_pb(output: Output) -> Option<pb::Output> {
    if output == Output::default() {
        return None;
    }
    let Output {
        committed,
        pending,
        ending,
        markers_since,
        unconfirmed,
        unconfirmed_since,
        lost_since,
        is_untouched,
        is_detached,
    } = output;
    Some(pb::Output {
        committed: committed.map(Into::into),
        pending: pending.map(Into::into),
        ending: ending.map(|ending| change_to_pb(ending).into()),
        markers_since: markers_since.map(|attempt| attempt.0),
        unconfirmed: unconfirmed.iter().map(Into::into).collect(),
        unconfirmed_since: unconfirmed_since.map(|barrier| barrier.0),
        lost_since: lost_since.map(|barrier| barrier.0),
        is_untouched,
        is_detached,
    })
}

pub(super) fn output_from_pb(output: Option<pb::Output>) -> Result<Output> {
    let pb::Output {
        committed,
        pending,
        ending,
        markers_since,
        unconfirmed,
        unconfirmed_since,
        lost_since,
        is_untouched,
        is_detached,
    } = output.unwrap_or_default();
    Ok(Output {
        committed: committed.map(Into::into),
        pending: pending.map(Into::into),
        ending: ending.map(change_from_pb).transpose()?,
        markers_since: markers_since.map(Attempt),
        unconfirmed: unconfirmed.into_iter().map(Into::into).collect(),
        unconfirmed_since: unconfirmed_since.map(BarrierId),
        lost_since: lost_since.map(BarrierId),
        is_untouched,
        is_detached,
    })
}
