//! Deletes or compacts the closed segments that exceed the size and age limits of retention, oldest first, as far as pins
//! and undecided transactions allow.
//!
//! The active segment is never deleted, so it is rolled when it reaches an eighth of the size or age limit. A
//! low-volume stream could otherwise keep records for weeks that should expire within an hour.

use std::sync::atomic::Ordering;

use tracing::{info, warn};
use weir_types::Result;
use weir_types::store::{Isolation, Retention, StreamOptions};
use weir_types::stream::Offset;
use weir_types::time::Millis;

use super::pins::about;
use super::{Pins, StreamFile, StreamState, check_options};
use crate::partition::{Partition, SegmentSummary};

impl StreamState {
    /// Replaces the retention settings. `configured_segment_bytes` is the store-wide setting.
    pub(crate) fn set_retention(&self, retention: Retention, configured_segment_bytes: u64) -> Result<()> {
        let _held = self.hold()?;
        let options = StreamOptions { retention, ..self.options().clone() };
        check_options(&options)?;
        StreamFile::write(&self.dir, &self.name, self.created_at, &options)?;
        *self.options.write() = options;
        self.segment_bytes.store(segment_bytes(configured_segment_bytes, retention), Ordering::Relaxed);
        info!(stream = %self.name, ?retention, "retention changed");
        Ok(())
    }

    /// Deletes the segments that exceed the retention limits and that no pin retains. In a compacted stream, it only closes
    /// the segments that are due.
    pub(crate) fn retain(&self, now: Millis) -> Result<()> {
        let mut pins = self.pins.lock();
        let limits = self.options().retention;
        if !limits.is_limited() && !limits.compact {
            return self.catch_up(&mut pins);
        }
        let mut held_by = None;
        let mut outcome = Ok(());
        for partition in self.open_partitions() {
            // Continue after an error: rolling fails on a full disk, and deleting other segments frees space.
            outcome = outcome.and(close_due(partition, limits, now));
            let target = target(partition, limits, now);
            let holder = pins.holding().filter_map(|pin| Some((pin.cut.get(partition.id())?, &pin.holder))).min();
            held_by = holder.filter(|(offset, _)| *offset < target).map(|(_, holder)| holder.clone()).or(held_by);
            if !limits.compact {
                outcome = outcome.and(partition.truncate(self.unprotected(&pins, partition, target)).map(drop));
            }
        }
        let was_held = self.retention_is_held.swap(held_by.is_some(), Ordering::Relaxed);
        // Every reading job briefly holds back a compaction that has no limits.
        if let Some(holder) = held_by.filter(|_| !was_held && limits.is_limited()) {
            warn!(stream = %self.name, %holder, snapshot = about(&holder), "retention is blocked by a pin");
        }
        outcome.and(self.catch_up(&mut pins))
    }

    /// Returns `target`, or the start of the segment with the first record before it that is pinned or undecided.
    fn unprotected(&self, pins: &Pins, partition: &Partition, target: Offset) -> Offset {
        let pinned = pins.holding().filter_map(|pin| pin.cut.get(partition.id())).filter(|offset| *offset < target);
        let undecided = self.undecided_before(partition, target).map(|(_, first)| first);
        pinned.chain(undecided).min().map_or(target, |offset| segment_floor(partition, offset))
    }

    /// Compacts the partitions for which that is due, if the stream is compacted. It returns early once `is_stopping` holds.
    pub(crate) fn compact(&self, now: Millis, is_stopping: impl Fn() -> bool) -> Result<()> {
        let mut log_throttle = self.compacting.lock();
        let compacted = self.open_partitions().map(|partition| self.compact_partition(partition, now, &is_stopping));
        let outcome = compacted.fold(Ok(()), Result::and);
        if let Some(error) = outcome.as_ref().err().filter(|_| log_throttle.is_due(now)) {
            warn!(stream = %self.name, %error, "compaction failed and will be retried");
        }
        outcome
    }

    fn compact_partition(&self, partition: &Partition, now: Millis, is_stopping: impl Fn() -> bool) -> Result<()> {
        let is_wanted = || self.options().retention.compact && !is_stopping();
        if !is_wanted() {
            return Ok(());
        }
        let limits = self.options().retention;
        let target = target(partition, limits, now).min(partition.readable_end(Isolation::Committed));
        let limit = self.unprotected(&self.pins.lock(), partition, target);
        let Some(mut pass) = partition.begin_compaction(limit, now)? else { return Ok(()) };
        while let Some(rewritten) = pass.rewrite_next()? {
            let pins = self.hold()?;
            if !is_wanted() || self.unprotected(&pins, partition, pass.until()) < pass.until() {
                return Ok(());
            }
            pass.replace(&rewritten)?;
        }
        pass.finish()
    }
}

/// Returns the offset before which `retention` would delete or compact records.
fn target(partition: &Partition, retention: Retention, now: Millis) -> Offset {
    if !retention.is_limited() {
        return partition.active().base;
    }
    let sealed = partition.sealed();
    cut(&sealed, partition.active().len, retention.max_bytes, oldest_kept(retention, now)).max(partition.head())
}

/// The number of segments into which a retention limit is divided.
const SEGMENTS: u64 = 8;
/// The minimum size and age at which retention rolls a segment. Each segment costs a file and several fsyncs.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
const SEGMENT_MS_MIN: u64 = 10_000;

/// Returns the size at which a stream's segments are rolled. `configured` is the store-wide setting.
pub(crate) fn segment_bytes(configured: u64, retention: Retention) -> u64 {
    let part = retention.max_bytes.map(|bytes| (bytes / SEGMENTS).max(SEGMENT_BYTES_MIN));
    part.map_or(configured, |part| part.min(configured))
}

/// Rolls the active segment if it is large or old enough, so that it can be deleted or compacted in time.
fn close_due(partition: &Partition, retention: Retention, now: Millis) -> Result<()> {
    if !retention.is_limited() {
        // Compaction is due once the new records are as large as the compacted ones.
        return partition.roll_if_larger((partition.bytes() / 2).max(SEGMENT_BYTES_MIN));
    }
    let Some(age) = retention.max_age_ms else { return Ok(()) };
    let open_ms = (age / SEGMENTS).max(SEGMENT_MS_MIN).min(age);
    partition.roll_if_begun_before(Millis(now.0.saturating_sub(open_ms)))
}

fn oldest_kept(retention: Retention, now: Millis) -> Option<Millis> {
    retention.max_age_ms.map(|age| Millis(now.0.saturating_sub(age)))
}

/// Returns the base offset of the segment that contains `offset`, which is the limit for deleting whole segments before
/// it.
fn segment_floor(partition: &Partition, offset: Offset) -> Offset {
    let sealed = partition.sealed();
    let bases = sealed.iter().map(|segment| segment.base).chain([partition.active().base]);
    bases.filter(|base| *base <= offset).max().unwrap_or(Offset(0))
}

fn cut(sealed: &[SegmentSummary], active_len: u64, max_bytes: Option<u64>, oldest_kept: Option<Millis>) -> Offset {
    let mut bytes = active_len + sealed.iter().map(|segment| segment.len).sum::<u64>();
    let mut head = Offset(0);
    for segment in sealed {
        // A segment from before the limit was lowered may hold all of the newest records.
        let is_oversized = |max: u64| segment.len > 2 * (max / SEGMENTS).max(SEGMENT_BYTES_MIN);
        let too_much = max_bytes.is_some_and(|max| bytes > max && (!is_oversized(max) || bytes - segment.len >= max));
        let too_old = oldest_kept.is_some_and(|oldest| segment.last_append < oldest);
        if !too_much && !too_old {
            break;
        }
        bytes -= segment.len;
        head = segment.end;
    }
    head
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(base: u64, end: u64, len: u64, last_append: u64) -> SegmentSummary {
        SegmentSummary {
            base: Offset(base),
            end: Offset(end),
            len,
            max_event_time_ms: None,
            last_append: Millis(last_append),
        }
    }

    #[test]
    fn oldest_segments_are_deleted_until_size_and_age_limits_are_met() {
        let sealed = [segment(0, 10, 100, 1), segment(10, 20, 100, 5), segment(20, 30, 100, 9)];
        assert_eq!(cut(&sealed, 50, None, None), Offset(0));
        assert_eq!(cut(&sealed, 50, Some(350), None), Offset(0));
        assert_eq!(cut(&sealed, 50, Some(349), None), Offset(10));
        assert_eq!(cut(&sealed, 50, Some(0), None), Offset(30));
        assert_eq!(cut(&sealed, 50, None, Some(Millis(5))), Offset(10));
        assert_eq!(cut(&sealed, 50, Some(150), Some(Millis(2))), Offset(20));
    }

    #[test]
    fn a_lowered_limit_keeps_a_large_segment_until_newer_records_fill_the_limit() {
        let sealed = [segment(0, 10, 100 << 20, 1)];
        assert_eq!(cut(&sealed, 5 << 20, Some(10 << 20), None), Offset(0));
        assert_eq!(cut(&sealed, 10 << 20, Some(10 << 20), None), Offset(10));
    }
}
