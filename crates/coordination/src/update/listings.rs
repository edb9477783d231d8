//! The rules of an update for a source whose subtasks list its files themselves ([`weir_types::listing`]).

use weir_types::Result;
use weir_types::graph::SourceSpec;
use weir_types::listing::{FileEnd, ListingState, Skipped};
use weir_types::snapshot::SplitPosition;

use super::obstacle;

/// Returns the position from which a shadow replays the files of `table` that are not `skipped`.
///
/// # Errors
/// If the old version, whose position is `newest`, has read such a file that is gone or has changed.
pub(super) fn replay_start(
    table: &str,
    newest: &SplitPosition,
    skipped: Option<Skipped>,
    advice: &str,
) -> Result<SplitPosition> {
    let old = ListingState::of(newest).unwrap_or_default();
    let start =
        ListingState { root: old.root.clone(), barrier: old.barrier, job: old.job, skipped, ..ListingState::default() };
    if FileEnd::latest(old.lost, old.missing).is_some_and(|end| !start.tolerates_loss(end))
        || start.starts_within_resumed_file(&old)
    {
        return Err(obstacle(format!(
            "a file of table {table} no longer exists or has changed since the job found it{advice}"
        )));
    }
    Ok(start.into_position())
}

/// Returns the files that a replay from `position`, which is in one of the job's snapshots, skips.
pub(super) fn read_before(table: &str, position: &SplitPosition) -> Result<Skipped> {
    let state = ListingState::of(position).unwrap_or_default();
    if state.is_within_file {
        return Err(obstacle(format!("table {table} cannot be read again from the middle of a file")));
    }
    Ok(Skipped::BeforeBarrier(state.barrier))
}

/// Rejects a new version that may need event times from the partitions that the old version has not listed.
pub(super) fn check_partitions(old: &SourceSpec, new: &SourceSpec) -> Result<()> {
    let condition = |spec: &SourceSpec| spec.split_filter.as_ref().map(|filter| filter.text.clone());
    if new.watermark.is_some() && old.split_filter.is_some() && condition(old) != condition(new) {
        return Err(obstacle(format!("the rows in other partitions of table {} would be late", new.table)));
    }
    Ok(())
}

/// Returns whether two listing splits may include the same files.
pub(super) fn may_share_files(one: &SplitPosition, other: &SplitPosition) -> bool {
    ListingState::of(one).zip(ListingState::of(other)).is_some_and(|(one, other)| one.overlaps(&other))
}

/// Returns whether a listing split has been read up to its end at some time.
pub(super) fn has_caught_up(position: &SplitPosition) -> bool {
    ListingState::of(position).is_some_and(|state| state.has_caught_up)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_needs_every_file_that_it_does_not_skip() {
        let end = |watermark_ms, barrier| Some(FileEnd { watermark_ms, barrier });
        let is_possible = |lost, missing, skipped| {
            let newest = ListingState { lost, missing, ..ListingState::default() }.into_position();
            replay_start("t", &newest, skipped, "").is_ok()
        };
        assert!(is_possible(None, None, None));
        assert!(!is_possible(end(i64::MIN, 0), None, None));
        assert!(is_possible(end(5, 4), end(7, 3), Some(Skipped::UntilMs(7))));
        assert!(!is_possible(end(5, 4), end(8, 3), Some(Skipped::UntilMs(7))));
        assert!(is_possible(end(5, 4), end(8, 3), Some(Skipped::BeforeBarrier(5))));
        assert!(!is_possible(end(5, 4), end(8, 3), Some(Skipped::BeforeBarrier(4))));
    }
}
