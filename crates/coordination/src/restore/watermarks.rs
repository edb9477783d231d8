//! Resets the watermarks that wrong timestamps have moved into the future, when a job starts from another job's snapshot.

use std::collections::BTreeSet;

use weir_types::migration::stored_uid;

use super::Prepared;
use crate::metadata::JobRecord;

/// Applies `execution.state-recovery.reset-watermarks-ahead`. The limit is relative to the submission of the job, so
/// every attempt resets the same watermarks.
pub(super) fn reset_future(job: &JobRecord, prepared: &mut Prepared) {
    let Some(ahead_ms) = job.graph.options.event_time.reset_ahead_ms else { return };
    let Some(restore) = &mut prepared.restore else { return };
    let limit_ms = i64::try_from(job.submitted_at.plus(ahead_ms).0).unwrap_or(i64::MAX);
    for split in prepared.splits.iter_mut().filter(|split| split.position.watermark_ms > limit_ms) {
        split.position.watermark_ms = i64::MIN;
    }
    let timed = job.graph.operators.iter().filter(|operator| operator.spec.uses_event_time());
    let uids: BTreeSet<_> =
        timed.filter_map(|operator| stored_uid(&restore.migrations, operator.uid.as_ref()?)).collect();
    for part in restore.operators.iter_mut().filter(|part| uids.contains(&part.uid)) {
        let times = part.released.iter_mut().map(|released| &mut released.until_ms).chain([&mut part.watermark_ms]);
        // The operator has emitted its results as if it had been drained. After a drain, event time starts again.
        times.filter(|ms| **ms > limit_ms).for_each(|ms| *ms = i64::MAX);
    }
}
