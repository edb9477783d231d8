//! Converts the messages with which sources coordinate their event time.

use weir_types::event_time::{PeerTime, SourceReport, SourceTime, SourceUpdate};
use weir_types::ids::Term;
use weir_types::{Error, Result};

use super::required;
use crate::pb::control::v1 as pb;

impl From<&SourceReport> for pb::SourceReport {
    fn from(SourceReport { subtask, time }: &SourceReport) -> Self {
        let SourceTime {
            emitted_ms,
            backlog_ms,
            unfinished_ms,
            finished_ms,
            splits,
            has_endless_split,
            idle_age_ms,
            awaits_confirmation,
            discovery_request,
            absent_splits,
        } = *time;
        let subtask = Some(subtask.into());
        Self {
            subtask,
            emitted_ms,
            backlog_ms,
            unfinished_ms,
            finished_ms,
            splits,
            has_endless_split,
            idle_age_ms,
            awaits_confirmation,
            discovery_request,
            absent_splits,
        }
    }
}

impl TryFrom<pb::SourceReport> for SourceReport {
    type Error = Error;

    fn try_from(report: pb::SourceReport) -> Result<Self> {
        let pb::SourceReport {
            subtask,
            emitted_ms,
            backlog_ms,
            unfinished_ms,
            finished_ms,
            splits,
            has_endless_split,
            idle_age_ms,
            awaits_confirmation,
            discovery_request,
            absent_splits,
        } = report;
        let time = SourceTime {
            emitted_ms,
            backlog_ms,
            unfinished_ms,
            finished_ms,
            splits,
            has_endless_split,
            idle_age_ms,
            awaits_confirmation,
            discovery_request,
            absent_splits,
        };
        Ok(Self { subtask: required("subtask", subtask)?.try_into()?, time })
    }
}

impl From<&SourceUpdate> for pb::SourceUpdate {
    fn from(SourceUpdate { term, subtask, peers }: &SourceUpdate) -> Self {
        let PeerTime {
            slowest_ms,
            table_ms,
            may_idle,
            has_several_splits,
            idle_age_ms,
            discovery_confirmed,
            table_splits,
            listing_interval_ms,
        } = *peers;
        Self {
            term: term.0,
            subtask: Some(subtask.into()),
            slowest_ms,
            table_ms,
            may_idle,
            has_several_splits,
            idle_age_ms,
            discovery_confirmed,
            table_splits,
            listing_interval_ms,
        }
    }
}

impl TryFrom<pb::SourceUpdate> for SourceUpdate {
    type Error = Error;

    fn try_from(update: pb::SourceUpdate) -> Result<Self> {
        let pb::SourceUpdate {
            term,
            subtask,
            slowest_ms,
            table_ms,
            may_idle,
            has_several_splits,
            idle_age_ms,
            discovery_confirmed,
            table_splits,
            listing_interval_ms,
        } = update;
        let peers = PeerTime {
            slowest_ms,
            table_ms,
            may_idle,
            has_several_splits,
            idle_age_ms,
            discovery_confirmed,
            table_splits,
            listing_interval_ms,
        };
        Ok(Self { term: Term(term), subtask: required("subtask", subtask)?.try_into()?, peers })
    }
}
