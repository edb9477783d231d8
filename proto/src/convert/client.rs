//! Converts quota limits and job states for the client API.

use weir_types::job::JobState;
use weir_types::quota::QuotaLimits;
use weir_types::{Error, Result};

use crate::pb::client::v1 as pb;

impl From<QuotaLimits> for pb::QuotaLimits {
    fn from(limits: QuotaLimits) -> Self {
        let QuotaLimits {
            savepoints,
            retained_checkpoints,
            bytes,
            in_flight,
            minimum_interval_ms,
            age_ms,
            slots,
            running_jobs,
            declarations,
            partitions,
            stream_bytes,
            wal_bytes,
            pinned_bytes,
            memory_bytes,
            spill_bytes,
        } = limits;
        Self {
            savepoints,
            retained_checkpoints,
            bytes,
            in_flight,
            minimum_interval_ms,
            age_ms,
            slots,
            running_jobs,
            declarations,
            partitions,
            stream_bytes,
            wal_bytes,
            pinned_bytes,
            memory_bytes,
            spill_bytes,
        }
    }
}

impl From<pb::QuotaLimits> for QuotaLimits {
    fn from(limits: pb::QuotaLimits) -> Self {
        let pb::QuotaLimits {
            savepoints,
            retained_checkpoints,
            bytes,
            in_flight,
            minimum_interval_ms,
            age_ms,
            slots,
            running_jobs,
            declarations,
            partitions,
            stream_bytes,
            wal_bytes,
            pinned_bytes,
            memory_bytes,
            spill_bytes,
        } = limits;
        Self {
            savepoints,
            retained_checkpoints,
            bytes,
            in_flight,
            minimum_interval_ms,
            age_ms,
            slots,
            running_jobs,
            declarations,
            partitions,
            stream_bytes,
            wal_bytes,
            pinned_bytes,
            memory_bytes,
            spill_bytes,
        }
    }
}

impl From<JobState> for pb::JobState {
    fn from(state: JobState) -> Self {
        match state {
            JobState::Created => Self::Created,
            JobState::Starting => Self::Starting,
            JobState::Running => Self::Running,
            JobState::Restarting => Self::Restarting,
            JobState::Stopping => Self::Stopping,
            JobState::Cancelling => Self::Cancelling,
            JobState::Failing => Self::Failing,
            JobState::Finished => Self::Finished,
            JobState::Stopped => Self::Stopped,
            JobState::Suspended => Self::Suspended,
            JobState::Cancelled => Self::Cancelled,
            JobState::Failed => Self::Failed,
        }
    }
}

impl TryFrom<pb::JobState> for JobState {
    type Error = Error;

    fn try_from(state: pb::JobState) -> Result<Self> {
        Ok(match state {
            pb::JobState::Unspecified => return Err(Error::invalid("job without a state")),
            pb::JobState::Created => Self::Created,
            pb::JobState::Starting => Self::Starting,
            pb::JobState::Running => Self::Running,
            pb::JobState::Restarting => Self::Restarting,
            pb::JobState::Stopping => Self::Stopping,
            pb::JobState::Cancelling => Self::Cancelling,
            pb::JobState::Failing => Self::Failing,
            pb::JobState::Finished => Self::Finished,
            pb::JobState::Stopped => Self::Stopped,
            pb::JobState::Suspended => Self::Suspended,
            pb::JobState::Cancelled => Self::Cancelled,
            pb::JobState::Failed => Self::Failed,
        })
    }
}
