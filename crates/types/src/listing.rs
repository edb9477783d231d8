//! The listing split, which stands for all files that the subtasks of a source find themselves.
//!
//! Every subtask of the source has this split. It reads the files whose [keys](FileKey) are in its range, and remembers
//! them in the state table [`FILES_TABLE`]. The split's position only summarises that table for the JobManager: its
//! offset is the sum of the files' offsets, and its watermark is the greatest one of a finished file.

use serde::{Deserialize, Serialize};

use crate::snapshot::SplitPosition;
use crate::split_state::SplitState;

/// The name of the listing split.
pub const LISTING_SPLIT: &str = "files";
/// The name of the state table in which a source remembers its files.
pub const FILES_TABLE: &str = "source_files";

/// The number of characters to which [`ListingState::root`] is shortened, so that it fits into a [`SplitState`].
const ROOT_CHARS_MAX: usize = 90;

/// The state of a listing split.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListingState {
    /// The beginning of the location that contains all files.
    pub root: String,
    /// Whether the state table exists. It then also has the files that the source reads as splits of their own.
    pub has_table: bool,
    /// The rule by which the records in that table are distributed.
    pub key: FileKey,
    /// Identifies the job and the selection of files for which the state table has a complete listing.
    pub listed_for: Option<u64>,
    /// Whether there has been a moment at which all known files had been read.
    pub has_caught_up: bool,
    /// Whether a file is partly read.
    pub is_within_file: bool,
    /// The last barrier that the source has passed. The barriers of earlier jobs count too, so it never decreases.
    pub barrier: u64,
    /// Identifies the job that has passed that barrier, and gives the number of barriers before that job's first.
    pub job: Option<(u64, u64)>,
    /// The latest end of the files that were read, and have been changed or forgotten since.
    pub lost: Option<FileEnd>,
    /// The latest end of the files that were read, and were absent from the last listing.
    pub missing: Option<FileEnd>,
    /// The [`ListingState::barrier`] at which the source last resumed a finished file, because the file had grown.
    pub resumed_at: Option<u64>,
    /// The files that the replay of an update does not need.
    pub skipped: Option<Skipped>,
}

/// The part of a file whose hash determines the subtask that reads it. A hash of the contents is a *fingerprint*. It is
/// final before the first record can be read, so it is the same after the file is renamed, extended or copied.
///
/// Snapshots store fingerprints, so the meaning of a variant must never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileKey {
    /// The path relative to the table.
    #[default]
    Path,
    /// The first line.
    Line,
    /// The header and the line after it.
    TwoLines,
    /// The text up to the first closing brace.
    Object,
    /// The first length-prefixed record.
    Delimited,
    /// The header of an Avro file, which has a random marker.
    AvroHeader,
    /// The end of a Parquet file, which cannot be extended.
    ParquetFooter,
}

/// The point at which a source finished a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEnd {
    /// The file's watermark.
    pub watermark_ms: i64,
    /// The source's [`ListingState::barrier`] at that time.
    pub barrier: u64,
}

impl FileEnd {
    /// Returns the earliest point that precedes neither of the two.
    pub fn latest(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        one.into_iter().chain(other).reduce(|one, other| Self {
            watermark_ms: one.watermark_ms.max(other.watermark_ms),
            barrier: one.barrier.max(other.barrier),
        })
    }
}

/// The files that a replay skips.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Skipped {
    /// Those up to this watermark, whose windows have closed.
    UntilMs(i64),
    /// Those that a snapshot with this [`ListingState::barrier`] includes.
    BeforeBarrier(u64),
    /// Those that no longer exist. A file that has changed is read as it is now.
    Deleted,
}

impl ListingState {
    /// Returns the state of a split, if it is a listing split.
    pub fn of(position: &SplitPosition) -> Option<Self> {
        position.is_listing().then(|| serde_json::from_slice(position.context.state.as_bytes()).unwrap_or_default())
    }

    /// Returns the listing split of a table that has not been read, and whose files are within `root`.
    pub fn start(root: &str) -> SplitPosition {
        Self { root: root.chars().take(ROOT_CHARS_MAX).collect(), ..Self::default() }.into_position()
    }

    /// Returns a position at offset zero with this state.
    pub fn into_position(self) -> SplitPosition {
        let mut position = SplitPosition::new(LISTING_SPLIT.to_owned(), 0, None);
        position.context.state = SplitState::from_wire(&serde_json::to_vec(&self).unwrap_or_default());
        position
    }

    /// Returns whether a replay with this state skips a file.
    pub fn skips(&self, end: FileEnd) -> bool {
        match self.skipped {
            // A file has no watermark if the table had none when it was read.
            Some(Skipped::UntilMs(until_ms)) => end.watermark_ms > i64::MIN && end.watermark_ms <= until_ms,
            Some(Skipped::BeforeBarrier(barrier)) => end.barrier < barrier,
            Some(Skipped::Deleted) | None => false,
        }
    }

    /// Returns whether a replay with this state can do without a file that has been deleted or changed since `end`.
    pub fn tolerates_loss(&self, end: FileEnd) -> bool {
        self.skipped == Some(Skipped::Deleted) || self.skips(end)
    }

    /// Returns whether a replay with this state may start between the parts of a file that the `old` version has resumed.
    pub fn starts_within_resumed_file(&self, old: &Self) -> bool {
        matches!(self.skipped, Some(Skipped::BeforeBarrier(barrier)) if old.resumed_at >= Some(barrier))
    }

    /// Returns whether the two tables may have files in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.root.starts_with(&other.root) || other.root.starts_with(&self.root)
    }
}

impl SplitPosition {
    /// Returns whether this is the [listing split](crate::listing).
    pub fn is_listing(&self) -> bool {
        self.split == LISTING_SPLIT
    }
}

/// Returns the positions that the subtasks of one source have reported, with a single one for the listing split.
pub fn combine<'a>(reported: impl IntoIterator<Item = &'a SplitPosition>) -> Vec<SplitPosition> {
    let (shares, mut positions): (Vec<_>, Vec<_>) = reported.into_iter().cloned().partition(SplitPosition::is_listing);
    positions.extend(shares.into_iter().reduce(merge));
    positions
}

fn merge(one: SplitPosition, other: SplitPosition) -> SplitPosition {
    let [left, right] = [&one, &other].map(|position| ListingState::of(position).unwrap_or_default());
    let state = ListingState {
        listed_for: if left.listed_for == right.listed_for { left.listed_for } else { None },
        has_caught_up: left.has_caught_up && right.has_caught_up,
        is_within_file: left.is_within_file || right.is_within_file,
        lost: FileEnd::latest(left.lost, right.lost),
        missing: FileEnd::latest(left.missing, right.missing),
        resumed_at: left.resumed_at.max(right.resumed_at),
        ..left
    };
    SplitPosition {
        offset: one.offset.saturating_add(other.offset),
        watermark_ms: one.watermark_ms.max(other.watermark_ms),
        finished: one.finished && other.finished,
        ..state.into_position()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_of_the_subtasks_combine_into_one_position() {
        let share = |offset, listed_for, lost| SplitPosition {
            offset,
            finished: offset > 3,
            ..ListingState { listed_for, lost, ..ListingState::default() }.into_position()
        };
        let file = SplitPosition::new("file-a".to_owned(), 1, None);
        let end = |watermark_ms, barrier| Some(FileEnd { watermark_ms, barrier });
        let reported = [share(3, Some(1), end(9, 1)), file.clone(), share(4, None, end(5, 2))];
        assert_eq!(combine(&reported), [file, SplitPosition { finished: false, ..share(7, None, end(9, 2)) }]);
    }

    #[test]
    fn the_state_fits_into_a_split_whatever_the_root() {
        let end = Some(FileEnd { watermark_ms: i64::MIN, barrier: u64::MAX });
        let extreme = ListingState {
            key: FileKey::ParquetFooter,
            listed_for: Some(u64::MAX),
            barrier: u64::MAX,
            job: Some((u64::MAX, u64::MAX)),
            lost: end,
            missing: end,
            resumed_at: Some(u64::MAX),
            skipped: Some(Skipped::BeforeBarrier(u64::MAX)),
            ..ListingState::of(&ListingState::start(&"\u{1}".repeat(5000))).unwrap()
        };
        assert!(extreme.into_position().context.state.as_bytes().len() <= SplitState::BYTES_MAX);
    }
}
