//! Conversions for the progress reports in heartbeats.

use weir_types::control::{SpillProgress, SplitProgress, SubtaskProgress};
use weir_types::ids::{Attempt, OperatorId};
use weir_types::load::{BadRows, ExpiryCounts, OperatorProgress, SubtaskLoad};
use weir_types::{Error, Result};

use crate::convert::required;
use crate::pb::control::v1 as pb;

impl From<&SubtaskProgress> for pb::SubtaskProgress {
    fn from(progress: &SubtaskProgress) -> Self {
        let SubtaskProgress {
            subtask,
            rows_in,
            rows_out,
            late_rows,
            watermark_ms,
            state_bytes,
            spill,
            lag,
            splits,
            warnings,
            load,
        } = progress;
        Self {
            subtask: Some(subtask.into()),
            rows_in: *rows_in,
            rows_out: *rows_out,
            late_rows: *late_rows,
            watermark_ms: *watermark_ms,
            state_bytes: *state_bytes,
            spill: Some((*spill).into()),
            lag: *lag,
            splits: splits.iter().map(Into::into).collect(),
            warnings: warnings.iter().map(Into::into).collect(),
            load: load.as_ref().map(Into::into),
        }
    }
}

impl From<SpillProgress> for crate::pb::common::v1::SpillProgress {
    fn from(SpillProgress { disk_bytes, lookups, misses, read_bytes }: SpillProgress) -> Self {
        Self { disk_bytes, lookups, misses, read_bytes }
    }
}

impl TryFrom<pb::SubtaskProgress> for SubtaskProgress {
    type Error = Error;

    fn try_from(progress: pb::SubtaskProgress) -> Result<Self> {
        let pb::SubtaskProgress {
            subtask,
            rows_in,
            rows_out,
            late_rows,
            watermark_ms,
            state_bytes,
            spill,
            lag,
            splits,
            warnings,
            load,
        } = progress;
        let subtask = required("subtask", subtask)?.try_into()?;
        let splits = splits.into_iter().map(Into::into).collect();
        let crate::pb::common::v1::SpillProgress { disk_bytes, lookups, misses, read_bytes } =
            spill.unwrap_or_default();
        let spill = SpillProgress { disk_bytes, lookups, misses, read_bytes };
        let warnings = warnings.into_iter().map(Into::into).collect();
        Ok(Self {
            subtask,
            rows_in,
            rows_out,
            late_rows,
            watermark_ms,
            state_bytes,
            spill,
            lag,
            splits,
            warnings,
            load: load.map(Into::into),
        })
    }
}

impl From<&SplitProgress> for crate::pb::common::v1::SplitProgress {
    fn from(SplitProgress { split, lag, watermark_ms, silent_ms }: &SplitProgress) -> Self {
        Self { split: split.clone(), lag: *lag, watermark_ms: *watermark_ms, silent_ms: *silent_ms }
    }
}

impl From<crate::pb::common::v1::SplitProgress> for SplitProgress {
    fn from(progress: crate::pb::common::v1::SplitProgress) -> Self {
        let crate::pb::common::v1::SplitProgress { split, lag, watermark_ms, silent_ms } = progress;
        Self { split, lag, watermark_ms, silent_ms }
    }
}

impl From<&SubtaskLoad> for pb::SubtaskLoad {
    fn from(load: &SubtaskLoad) -> Self {
        let SubtaskLoad {
            started_in,
            elapsed_us,
            busy_us,
            output_wait_us,
            state_wait_us,
            sink_wait_us,
            ref operators,
            ref frequent_key,
            may_have_backlog,
            awaits_barrier,
        } = *load;
        let operators = operators.iter().copied().map(Into::into).collect();
        Self {
            started_in: started_in.0,
            elapsed_us,
            busy_us,
            output_wait_us,
            state_wait_us,
            sink_wait_us,
            operators,
            frequent_key: frequent_key.clone(),
            may_have_backlog,
            awaits_barrier,
        }
    }
}

impl From<pb::SubtaskLoad> for SubtaskLoad {
    fn from(load: pb::SubtaskLoad) -> Self {
        let pb::SubtaskLoad {
            started_in,
            elapsed_us,
            busy_us,
            output_wait_us,
            state_wait_us,
            sink_wait_us,
            operators,
            frequent_key,
            may_have_backlog,
            awaits_barrier,
        } = load;
        let operators = operators.into_iter().map(Into::into).collect();
        Self {
            started_in: Attempt(started_in),
            elapsed_us,
            busy_us,
            output_wait_us,
            state_wait_us,
            sink_wait_us,
            operators,
            frequent_key,
            may_have_backlog,
            awaits_barrier,
        }
    }
}

impl From<OperatorProgress> for pb::OperatorProgress {
    fn from(progress: OperatorProgress) -> Self {
        let OperatorProgress {
            id,
            rows_in,
            rows_out,
            late_rows,
            bad_rows,
            expiry: ExpiryCounts { expired_rows, unmatched_changes },
            busy_us,
            state_bytes,
            disk_bytes,
            pending_rows,
        } = progress;
        let BadRows { skipped: skipped_rows, nulled: nulled_rows, dead_letters } = bad_rows;
        Self {
            id: id.0,
            rows_in,
            rows_out,
            late_rows,
            skipped_rows,
            nulled_rows,
            dead_letters,
            expired_rows,
            unmatched_changes,
            busy_us,
            state_bytes,
            disk_bytes,
            pending_rows,
        }
    }
}

impl From<pb::OperatorProgress> for OperatorProgress {
    fn from(progress: pb::OperatorProgress) -> Self {
        let pb::OperatorProgress {
            id,
            rows_in,
            rows_out,
            late_rows,
            skipped_rows,
            nulled_rows,
            dead_letters,
            expired_rows,
            unmatched_changes,
            busy_us,
            state_bytes,
            disk_bytes,
            pending_rows,
        } = progress;
        let bad_rows = BadRows { skipped: skipped_rows, nulled: nulled_rows, dead_letters };
        Self {
            id: OperatorId(id),
            rows_in,
            rows_out,
            late_rows,
            bad_rows,
            expiry: ExpiryCounts { expired_rows, unmatched_changes },
            busy_us,
            state_bytes,
            disk_bytes,
            pending_rows,
        }
    }
}
