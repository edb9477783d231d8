//! A position in a partition, and the form in which snapshots store it.

use weir_types::snapshot::{OffsetContext, SplitPosition};
use weir_types::{Error, Result};

use crate::topic::TopicId;

/// A position in a partition. With its epoch and topic id, a reader detects that the offset now refers to other records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The next offset to read.
    pub offset: i64,
    /// The leader epoch in which the log reached the offset, if it is known.
    pub leader_epoch: Option<i32>,
    /// Whether the epoch is only an upper bound, such as that of the current leader. Otherwise the record before the offset has it.
    pub is_epoch_inferred: bool,
    /// The id of the topic, if it is known.
    pub topic_id: Option<TopicId>,
}

impl Position {
    /// Returns the position of an offset whose history is not known.
    pub fn at(offset: i64) -> Self {
        Self { offset, ..Self::default() }
    }

    /// Returns the position of a split.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the offset or the log id cannot be Kafka's.
    pub fn of(split: &SplitPosition) -> Result<Self> {
        let OffsetContext { log_id, epoch, is_epoch_inferred, .. } = &split.context;
        let too_large = |_| Error::invalid(format!("{} is not an offset of a Kafka topic", split.offset));
        Ok(Self {
            offset: split.offset.try_into().map_err(too_large)?,
            leader_epoch: epoch.and_then(|epoch| epoch.try_into().ok()),
            is_epoch_inferred: *is_epoch_inferred,
            topic_id: log_id.as_deref().map(str::parse).transpose()?,
        })
    }

    /// Returns the epoch and the topic id as a snapshot stores them.
    pub fn context(&self) -> OffsetContext {
        OffsetContext {
            log_id: self.topic_id.map(|id| id.to_string()),
            epoch: self.leader_epoch.and_then(|epoch| epoch.try_into().ok()),
            is_epoch_inferred: self.is_epoch_inferred,
            ..OffsetContext::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_the_same_after_a_snapshot() {
        for (leader_epoch, is_epoch_inferred) in [(None, false), (Some(0), true), (Some(i32::MAX), false)] {
            let position = Position { offset: 7, leader_epoch, is_epoch_inferred, topic_id: TopicId::new([1; 16]) };
            let split = SplitPosition { context: position.context(), ..SplitPosition::new("t-0".to_owned(), 7, None) };
            assert_eq!(Position::of(&split), Ok(position));
        }
    }
}
