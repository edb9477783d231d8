//! The epochs of a partition, which reveal that its log has lost records and has given their offsets to new ones.
//!
//! Each start of the store begins an epoch with a random id at the end of the log. A reader remembers the epoch of its last
//! record. In a store that was restored from an older backup, that epoch is unknown, or ends before the reader's offset.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::PartitionId;
use crate::stream::{Offset, StreamName};
use crate::{Code, Error};

/// The records that one run of the store has appended to a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEpoch {
    /// A random number, or 0 for the first epoch.
    pub id: u32,
    /// The offset of the first record.
    pub start: Offset,
}

/// The epochs of a partition, the oldest first. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<LogEpoch>", into = "Vec<LogEpoch>")]
pub struct LogEpochs(Arc<[LogEpoch]>);

impl LogEpochs {
    /// Returns the epochs.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = LogEpoch> {
        self.0.iter().copied()
    }

    /// Returns the epoch of the record before `offset`, if there is such a record.
    pub fn before(&self, offset: Offset) -> Option<u32> {
        self.iter().rfind(|epoch| epoch.start < offset).map(|epoch| epoch.id)
    }

    /// Returns whether the log has replaced records of a reader that has reached `offset` in `epoch`.
    pub fn has_diverged(&self, epoch: Option<u32>, offset: Offset) -> bool {
        let Some(id) = epoch else { return false };
        let mut later = self.iter().skip_while(|epoch| epoch.id != id);
        later.next().is_none() || later.next().is_some_and(|next| next.start < offset)
    }

    /// Returns the epochs of the positions from `head` to `end`.
    #[must_use]
    pub fn between(&self, head: Offset, end: Offset) -> Self {
        let first = self.0.iter().rposition(|epoch| epoch.start < head).unwrap_or(0);
        Vec::from_iter(self.iter().skip(first).filter(|epoch| epoch.start < end)).into()
    }

    /// Appends an epoch.
    #[must_use]
    pub fn followed_by(&self, next: LogEpoch) -> Self {
        Self(self.iter().filter(|epoch| epoch.start < next.start).chain([next]).collect())
    }
}

/// Returns the error for a position from which the log [has diverged](LogEpochs::has_diverged).
pub fn diverged(stream: &StreamName, partition: PartitionId, offset: Offset) -> Error {
    let message =
        format!("stream {stream} has lost records that were read before offset {offset} of partition {partition}");
    Error::new(Code::FailedPrecondition, message)
        .with_detail(
            "the store was restored from a backup or has lost unsynced writes, so new records reuse their offsets",
        )
        .with_hint("Read from an earlier position. For a job, restore a savepoint that precedes the backup.")
}

impl Default for LogEpochs {
    fn default() -> Self {
        Self(Arc::new([LogEpoch::default()]))
    }
}

impl From<Vec<LogEpoch>> for LogEpochs {
    fn from(epochs: Vec<LogEpoch>) -> Self {
        if epochs.is_empty() { Self::default() } else { Self(epochs.into()) }
    }
}

impl From<LogEpochs> for Vec<LogEpoch> {
    fn from(epochs: LogEpochs) -> Self {
        epochs.0.to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(starts: &[(u32, u64)]) -> LogEpochs {
        starts
            .iter()
            .fold(LogEpochs::default(), |all, &(id, start)| all.followed_by(LogEpoch { id, start: Offset(start) }))
    }

    #[test]
    fn only_positions_after_a_backup_diverge() {
        let lost = epochs(&[(7, 10), (8, 20)]);
        let restored = epochs(&[(7, 10), (9, 15)]);
        for offset in (0..30).map(Offset) {
            assert!(!lost.has_diverged(lost.before(offset), offset));
            assert_eq!(restored.has_diverged(lost.before(offset), offset), offset.0 > 15);
        }
    }

    #[test]
    fn a_position_at_the_head_keeps_its_epoch() {
        let kept = epochs(&[(7, 10), (8, 20), (9, 30)]).between(Offset(20), Offset(30));
        assert_eq!(Vec::from_iter(kept.iter().map(|epoch| epoch.id)), [7, 8]);
    }
}
