//! Assembles the contents of a snapshot from the acknowledgements of its subtasks.
//!
//! Invariant: the contents exist only if every subtask has acknowledged and every split of every source has a position.

use std::collections::BTreeMap;

use weir_types::failed_rows::FailedRows;
use weir_types::ids::OperatorUid;
use weir_types::snapshot::{SourcePositions, SplitPosition, SubtaskSnapshot};
use weir_types::{Error, Result, listing};

use super::{Contents, Positions, RunningAttempt, SubtaskKey, SubtaskShare};

/// The acknowledgements received so far for one snapshot.
#[derive(Clone, Debug, Default)]
pub(super) struct Acks {
    acks: BTreeMap<SubtaskKey, SubtaskSnapshot>,
    /// The start positions of splits added after the barriers were sent. They apply if a source processed its barrier
    /// before it received the split.
    begun: Positions,
}

impl Acks {
    /// Records a subtask's acknowledgement. Duplicates are identical, and are ignored.
    pub(super) fn add(&mut self, ack: SubtaskSnapshot) {
        self.acks.entry((ack.subtask.chain, ack.subtask.index)).or_insert(ack);
    }

    /// Records the start position of a split that was added after the barriers were sent.
    pub(super) fn begin(&mut self, source: OperatorUid, position: SplitPosition) {
        self.begun.insert((source, position.split.clone()), position);
    }

    /// How many subtasks have acknowledged.
    pub(super) fn len(&self) -> u32 {
        self.acks.len() as u32
    }

    /// Returns the subtasks that have not acknowledged, ordered by chain.
    pub(super) fn missing(&self, attempt: &RunningAttempt) -> Vec<SubtaskKey> {
        let mut missing: Vec<_> = attempt.subtasks.iter().filter(|id| !self.acks.contains_key(id)).copied().collect();
        missing.sort_unstable();
        missing
    }

    /// Returns whether every subtask has acknowledged.
    pub(super) fn complete(&self, attempt: &RunningAttempt) -> bool {
        // Compare the counts first, because this runs after every acknowledgement.
        self.acks.len() >= attempt.subtasks.len() && self.missing(attempt).is_empty()
    }

    /// Combines the acknowledgements into the contents of the snapshot.
    pub(super) fn assemble(self, attempt: &RunningAttempt) -> Result<Contents> {
        let mut positions = self.begun;
        let mut operators = Vec::new();
        let mut shares = Vec::new();
        for ((chain, index), ack) in self.acks {
            let mut bytes = 0;
            for operator in ack.operators {
                let written = operator.files.iter().filter(|file| file.is_written_by(&ack.snapshot));
                bytes = written.fold(bytes, |sum: u64, file| sum.saturating_add(file.bytes));
                operators.push(operator);
            }
            shares.push(SubtaskShare { chain, index, timings: ack.timings, bytes });
        }
        FailedRows::gather(&mut operators)?;
        let mut reported = BTreeMap::<&OperatorUid, Vec<&SplitPosition>>::new();
        for operator in &operators {
            reported.entry(&operator.uid).or_default().extend(&operator.splits);
        }
        for (uid, splits) in reported {
            let splits = listing::combine(splits).into_iter();
            positions.extend(splits.map(|split| ((uid.clone(), split.split.clone()), split)));
        }
        let mut contents = Contents { shares, ..Contents::of(operators) };
        for source in &attempt.sources {
            let mut splits = Vec::with_capacity(source.splits.len());
            for split in &source.splits {
                let position = positions.remove(&(source.uid.clone(), split.clone())).ok_or_else(|| {
                    Error::internal(format!("split {split} of source {} has no position in the snapshot", source.uid))
                })?;
                splits.push(position);
            }
            contents.sources.push(SourcePositions { uid: source.uid.clone(), splits });
        }
        if let Some(((uid, split), _)) = positions.pop_first() {
            return Err(Error::internal(format!("source {uid} has no split {split}, yet a subtask read it")));
        }
        Ok(contents)
    }
}
