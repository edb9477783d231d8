//! Conversions of the failed rows and the delays of materialized tables.

use weir_types::failed_rows::FailedRows;
use weir_types::ids::JobId;
use weir_types::refresh::{Delay, RefreshStatus};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use crate::pb::client::v1 as client;
use crate::pb::control::v1 as control;

impl From<&FailedRows> for control::FailedRows {
    fn from(rows: &FailedRows) -> Self {
        let FailedRows { operator, input, count, error, is_mixed } = rows;
        Self {
            operator: operator.clone(),
            input: *input,
            count: *count,
            error: Some(error.into()),
            is_mixed: *is_mixed,
        }
    }
}

impl TryFrom<control::FailedRows> for FailedRows {
    type Error = Error;

    fn try_from(rows: control::FailedRows) -> Result<Self> {
        let control::FailedRows { operator, input, count, error, is_mixed } = rows;
        let error = error.ok_or_else(|| Error::invalid("failed rows have no error"))?.into();
        Ok(Self { operator, input, count, error, is_mixed })
    }
}

impl From<RefreshStatus> for client::RefreshStatus {
    fn from(RefreshStatus { job, delays, progress }: RefreshStatus) -> Self {
        let delay = |Delay { since, cause, tables }| client::RefreshDelay { since_ms: since.0, cause, tables };
        Self { job_id: job.to_string(), delays: delays.into_iter().map(delay).collect(), progress }
    }
}

impl TryFrom<client::RefreshStatus> for RefreshStatus {
    type Error = Error;

    fn try_from(client::RefreshStatus { job_id, delays, progress }: client::RefreshStatus) -> Result<Self> {
        let delay = |client::RefreshDelay { since_ms, cause, tables }| Delay { since: Millis(since_ms), cause, tables };
        Ok(Self { job: JobId::new(job_id)?, delays: delays.into_iter().map(delay).collect(), progress })
    }
}
