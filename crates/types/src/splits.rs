//! Names of source splits. A split is a partition, a file, or a part of a generator's rows.
//!
//! Snapshots store a job's splits, so a rescaled job assigns the same splits to other subtasks. Connectors that
//! discover splits can add new ones while the job runs. A table with many files has a [listing split](crate::listing).
//!
//! Each connector names its own splits. This module defines the common names for partitions in any system, because
//! restores refer to partitions by number.

use crate::error::{Error, Result};
use crate::ids::PartitionId;
use crate::snapshot::SplitPosition;
use crate::stream::Offset;

/// A generous limit on the number of splits. It exists because every snapshot stores a position for each split.
pub const SPLITS_MAX: u64 = 4096;

/// Returns the name of the split that reads `partition`.
pub fn partition_split(partition: PartitionId) -> String {
    format!("p-{partition}")
}

/// Parses the partition from a split name.
///
/// # Errors
/// `INVALID_ARGUMENT` if the name is not in the format of [`partition_split`].
pub fn parse_partition(split: &str) -> Result<PartitionId> {
    split
        .strip_prefix("p-")
        .and_then(|number| number.parse().ok())
        .map(PartitionId)
        .ok_or_else(|| Error::invalid(format!("{split:?} is not a split of a stream")))
}

/// Creates the split for a partition, starting at `start`. With `scan.bounded.mode` = `latest`, `end` is the
/// partition's end when the job was created.
pub fn stream_partition(partition: PartitionId, start: Offset, end: Option<Offset>) -> SplitPosition {
    SplitPosition::new(partition_split(partition), start.0, end.map(|offset| offset.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        assert_eq!(parse_partition(&partition_split(PartitionId(7))).unwrap(), PartitionId(7));
        assert!(parse_partition("p-x").is_err());
    }
}
