//! Remembers how far a sink has written each partition, to detect a store that was restored from an older backup.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_types::ids::PartitionId;
use weir_types::store::StreamInfo;
use weir_types::stream::{Offset, StreamCut};
use weir_types::transaction::IGNORE_LOST_OUTPUT;
use weir_types::{Code, Error, Result};

/// The ends of a sink's durable records in one stream.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WrittenEnds {
    stream: String,
    created_at_ms: u64,
    /// The offset after the sink's last record in each partition, and the log epoch of that record.
    ends: BTreeMap<u32, (u64, Option<u32>)>,
}

impl WrittenEnds {
    /// Merges the positions of a snapshot. Those in other streams are dropped.
    ///
    /// # Errors
    /// `OUTPUT_LOST` if the stream lacks records before one of the positions.
    pub(super) fn restore(positions: &[String], stream: &StreamInfo) -> Result<Self> {
        let mut merged =
            Self { stream: stream.name.to_string(), created_at_ms: stream.created_at_ms, ends: BTreeMap::new() };
        for position in Self::decode(positions) {
            if let Some(loss) = position.find_loss(stream) {
                return Err(Error::new(Code::OutputLost, format!("stream {} has lost output of the job", stream.name))
                    .with_detail(format!("{loss}; the store was restored from a backup or has lost unsynced writes"))
                    .with_hint(format!(
                        "To write the rows again, restore a savepoint that precedes the backup. To continue without \
                         them, resume the job with -D{IGNORE_LOST_OUTPUT}=true."
                    )));
            }
            if position.is_in(stream) {
                for (partition, end) in position.ends {
                    let known = merged.ends.entry(partition).or_insert(end);
                    *known = end.max(*known);
                }
            }
        }
        Ok(merged)
    }

    /// Returns whether the positions of a snapshot belong to an earlier stream of the same name.
    pub(super) fn is_replaced(positions: &[String], stream: &StreamInfo) -> bool {
        Self::decode(positions).any(|position| position.stream == stream.name.to_string() && !position.is_in(stream))
    }

    fn decode(positions: &[String]) -> impl Iterator<Item = Self> {
        positions.iter().filter_map(|position| serde_json::from_str(position).ok())
    }

    fn is_in(&self, stream: &StreamInfo) -> bool {
        self.created_at_ms == stream.created_at_ms && self.stream == stream.name.to_string()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns whether [`WrittenEnds::advance`] would change nothing.
    pub(super) fn includes(&self, flushed: &StreamCut) -> bool {
        flushed.0.iter().all(|(partition, end)| self.ends.get(&partition.0).map_or(0, |known| known.0) >= end.0)
    }

    /// Records the ends of the acknowledged records. `stream` must have been described after their acknowledgement.
    ///
    /// # Errors
    /// As [`WrittenEnds::check`].
    pub(super) fn advance(&mut self, flushed: &StreamCut, stream: &StreamInfo) -> Result<()> {
        self.check(stream)?;
        for info in &stream.partitions {
            if let Some(end) = flushed.get(info.partition).filter(|end| end.0 > 0) {
                self.ends.insert(info.partition.0, (end.0, info.epochs.before(end)));
            }
        }
        self.check(stream)
    }

    /// Checks that the stream has not lost any of the records.
    ///
    /// # Errors
    /// `UNAVAILABLE`, which restarts the job. The next attempt writes the records again if its snapshot precedes them.
    pub(super) fn check(&self, stream: &StreamInfo) -> Result<()> {
        let Some(loss) = self.find_loss(stream) else { return Ok(()) };
        Err(Error::unavailable(format!("stream {} has lost acknowledged records", stream.name)).with_detail(loss))
    }

    fn find_loss(&self, stream: &StreamInfo) -> Option<String> {
        if !self.is_in(stream) {
            return None;
        }
        self.ends.iter().find_map(|(&partition, &(end, epoch))| {
            let info = stream.partitions.iter().find(|info| info.partition == PartitionId(partition))?;
            // Retention removes the epochs of deleted records.
            let has_diverged = info.head.0 < end && info.epochs.has_diverged(epoch, Offset(end));
            (info.end.0 < end || has_diverged)
                .then(|| format!("records before offset {end} of partition {partition} are missing"))
        })
    }

    /// Returns the form that snapshots store, or `None` if nothing was written.
    pub(super) fn encode(&self) -> Option<String> {
        serde_json::to_string(self).ok().filter(|_| !self.is_empty())
    }
}
