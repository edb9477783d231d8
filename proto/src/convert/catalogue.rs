//! Converts the requests of clients that annotate snapshots and set retention policies.

use weir_types::annotations::AnnotationChange;
use weir_types::retention::{RetentionPolicy, Schedule};
use weir_types::{Error, Result};

use crate::pb::client::v1 as client;

/// Extracts the annotation changes that a client requests.
impl From<client::AnnotateSnapshotRequest> for AnnotationChange {
    fn from(request: client::AnnotateSnapshotRequest) -> Self {
        let client::AnnotateSnapshotRequest {
            request_id: _,
            snapshot: _,
            namespace: _,
            name,
            note,
            set_labels,
            remove_labels,
            pinned,
        } = request;
        Self { name, note, set_labels, remove_labels: remove_labels.into_iter().collect(), pinned }
    }
}

/// Extracts the retention policy that a client requests for a level.
impl TryFrom<client::SetPolicyRequest> for RetentionPolicy {
    type Error = Error;

    fn try_from(request: client::SetPolicyRequest) -> Result<Self> {
        let client::SetPolicyRequest {
            request_id: _,
            level: _,
            keep_last,
            keep_for_ms,
            keep_labels,
            every_ms,
            cron,
            owner: _,
            dry_run: _,
        } = request;
        let schedule = match (every_ms, cron) {
            (Some(_), Some(_)) => {
                return Err(Error::invalid("a savepoint schedule cannot have both an interval and a cron expression"));
            }
            (Some(ms), None) => Some(Schedule::EveryMs(ms)),
            (None, Some(expression)) => Some(Schedule::Cron(expression)),
            (None, None) => None,
        };
        Ok(Self { keep_last, keep_for_ms, keep_labels, schedule })
    }
}
