//! Computes the end offsets of a bounded table's partitions, and warnings about the offsets in a table's options.
//! Performs no I/O.

use std::collections::BTreeMap;

use weir_connector_kinds::kafka::positions::Position;
use weir_kafka_client::TopicPartition;
use weir_types::snapshot::SplitPosition;

/// Decides where the partitions of a bounded source end.
pub(super) struct EndRule<'a> {
    /// The table's `scan.bounded.mode`.
    pub(super) mode: &'a Position,
    pub(super) commits_offsets: bool,
    /// The source's positions in the snapshot, if it is restored.
    pub(super) restored: Option<&'a [SplitPosition]>,
}

impl EndRule<'_> {
    /// Returns the end of a split that would start at `split.offset`. `found` is the offset that the mode yields now.
    pub(super) fn end(&self, partition: i32, split: &SplitPosition, found: Option<u64>) -> u64 {
        // A partition that has no end offset is not read, as in Flink.
        let found = found.unwrap_or(0);
        let Some(restored) = self.restored else { return found.max(split.offset) };
        let is_from_group = match self.mode {
            Position::Group => true,
            Position::Offsets(named) => !named.contains_key(&partition),
            _ => false,
        };
        if !(is_from_group && self.commits_offsets) {
            // A restore replaces the start, and raises the end to the new start if necessary.
            return found;
        }
        // The job has overwritten the group's offset with its own position, so only the snapshot knows the end.
        let held = restored.iter().find(|held| held.split == split.split && !held.context.is_other_log(&split.context));
        held.and_then(|held| held.end).unwrap_or(found)
    }
}

/// Returns a warning for each partition that `scan.SIDE.specific-offsets` names and the topic does not have.
pub(super) fn unknown_partitions(table: &str, side: &str, at: &Position, partitions: &[TopicPartition]) -> Vec<String> {
    let Position::Offsets(named) = at else { return Vec::new() };
    let unknown = named.keys().filter(|number| partitions.iter().all(|partition| partition.partition != **number));
    let warning = |number| {
        format!("table {table}: option 'scan.{side}.specific-offsets' names partition {number}, which does not exist")
    };
    unknown.map(warning).collect()
}

/// Returns a warning for each start that is beyond the end of its partition's log.
pub(super) fn starts_beyond_log(
    table: &str,
    starts: &BTreeMap<TopicPartition, i64>,
    log_ends: &BTreeMap<TopicPartition, i64>,
) -> Vec<String> {
    let warning = |(partition, start): (&TopicPartition, &i64)| {
        let end = log_ends.get(partition).filter(|end| *end < start)?;
        Some(format!(
            "table {table}: nothing is read from {partition}, which ends at {end}, before the start offset {start}"
        ))
    };
    starts.iter().filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(offset: u64, end: Option<u64>) -> SplitPosition {
        SplitPosition::new("t-0".to_owned(), offset, end)
    }

    #[test]
    fn a_restored_source_keeps_an_end_from_a_group_that_it_commits_to() {
        let restored = [split(26, Some(100))];
        let end = |mode: Position, commits_offsets| {
            EndRule { mode: &mode, commits_offsets, restored: Some(&restored) }.end(0, &split(0, None), Some(26))
        };
        assert_eq!(end(Position::Group, true), 100);
        assert_eq!(end(Position::Offsets([(1, 5)].into()), true), 100);
        assert_eq!(end(Position::Offsets([(0, 26)].into()), true), 26);
        assert_eq!(end(Position::Group, false), 26);
        assert_eq!(end(Position::Latest, true), 26);
    }

    #[test]
    fn only_the_end_of_a_new_source_is_raised_to_its_start() {
        let mode = Position::Offsets([(0, 50)].into());
        let new = EndRule { mode: &mode, commits_offsets: true, restored: None };
        assert_eq!(new.end(0, &split(100, None), Some(50)), 100);
        let restored = [split(20, Some(50))];
        assert_eq!(EndRule { restored: Some(&restored), ..new }.end(0, &split(100, None), Some(50)), 50);
    }

    #[test]
    fn offsets_that_do_not_exist_are_reported() {
        let partitions = [TopicPartition::new("t", 0), TopicPartition::new("t", 1)];
        assert_eq!(
            unknown_partitions("src", "startup", &Position::Offsets([(0, 5), (7, 5)].into()), &partitions),
            ["table src: option 'scan.startup.specific-offsets' names partition 7, which does not exist"]
        );
        let offsets = |offsets: [i64; 2]| partitions.iter().cloned().zip(offsets).collect();
        assert_eq!(
            starts_beyond_log("src", &offsets([150, 100]), &offsets([100, 100])),
            ["table src: nothing is read from t-0, which ends at 100, before the start offset 150"]
        );
    }
}
