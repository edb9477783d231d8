//! Computes which closed segments exceed the size and age limits of retention, oldest first. The caller must take pins
//! into account.
//!
//! The active segment is never deleted, so it is rolled when it reaches an eighth of the size or age limit. A
//! low-volume stream could otherwise keep records for weeks that should expire within an hour.

use weir_types::Result;
use weir_types::store::Retention;
use weir_types::stream::Offset;
use weir_types::time::Millis;

use crate::partition::{Partition, SegmentSummary};

/// Returns the offset to which `retention` would advance the head.
pub(crate) fn target(partition: &Partition, retention: Retention, now: Millis) -> Offset {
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

/// Rolls the active segment if it is old enough, so that it can be deleted when it expires.
pub(crate) fn close_old(partition: &Partition, retention: Retention, now: Millis) -> Result<()> {
    let Some(age) = retention.max_age_ms else { return Ok(()) };
    let open_ms = (age / SEGMENTS).max(SEGMENT_MS_MIN).min(age);
    partition.roll_if_begun_before(Millis(now.0.saturating_sub(open_ms)))
}

fn oldest_kept(retention: Retention, now: Millis) -> Option<Millis> {
    retention.max_age_ms.map(|age| Millis(now.0.saturating_sub(age)))
}

/// Returns the base offset of the segment that contains `offset`, which is the limit for deleting whole segments before
/// it.
pub(crate) fn segment_floor(partition: &Partition, offset: Offset) -> Offset {
    let sealed = partition.sealed();
    let bases = sealed.iter().map(|segment| segment.base).chain([partition.active().base]);
    bases.filter(|base| *base <= offset).max().unwrap_or(Offset(0))
}

fn cut(sealed: &[SegmentSummary], active_len: u64, max_bytes: Option<u64>, oldest_kept: Option<Millis>) -> Offset {
    let mut bytes = active_len + sealed.iter().map(|segment| segment.len).sum::<u64>();
    let mut head = Offset(0);
    for segment in sealed {
        let too_much = max_bytes.is_some_and(|max| bytes > max);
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
}
