//! The rules of an update for a source whose subtasks list its files themselves ([`weir_types::listing`]).

use weir_types::Result;
use weir_types::graph::SourceSpec;
use weir_types::listing::ListingState;
use weir_types::snapshot::SplitPosition;

use super::obstacle;

/// Returns the position from which a shadow replays the files of `table`. It skips those that end before `sample`.
///
/// # Errors
/// If the old version, whose position is `newest`, has read a later file that is gone or has changed.
pub(super) fn replay_start(
    table: &str,
    newest: &SplitPosition,
    sample: Option<&SplitPosition>,
    advice: &str,
) -> Result<SplitPosition> {
    let ListingState { root, lost_ms, missing_ms, .. } = ListingState::of(newest).unwrap_or_default();
    let skip_until_ms = sample.map(|sample| sample.watermark_ms);
    if lost_ms.max(missing_ms) > skip_until_ms {
        return Err(obstacle(format!(
            "a file of table {table} no longer exists or has changed since the job found it{advice}"
        )));
    }
    Ok(ListingState { root, skip_until_ms, ..ListingState::default() }.into_position())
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
        let start = |lost_ms, missing_ms, sample_ms: Option<i64>| {
            let newest = ListingState { lost_ms, missing_ms, ..ListingState::default() }.into_position();
            let sample = sample_ms.map(|watermark_ms| SplitPosition { watermark_ms, ..newest.clone() });
            let start = replay_start("t", &newest, sample.as_ref(), "").ok()?;
            Some(ListingState::of(&start)?.skip_until_ms)
        };
        assert_eq!(start(None, None, None), Some(None));
        assert_eq!(start(Some(i64::MIN), None, None), None);
        assert_eq!(start(Some(5), Some(7), Some(7)), Some(Some(7)));
        assert_eq!(start(Some(5), Some(8), Some(7)), None);
    }
}
