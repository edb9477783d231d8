//! Converts the past of a job: its earlier versions, and its import from a lost cluster.

use std::sync::Arc;

use weir_coordination::metadata::{ImportedJob, JobImport, PreviousPlan, Versions};
use weir_types::ids::ClusterId;
use weir_types::version::VersionHistory;
use weir_types::{Error, Result};

use super::{all, required};
use crate::pb;

pub(super) fn history_to_json(history: &VersionHistory) -> Option<String> {
    if *history == VersionHistory::default() { None } else { serde_json::to_string(history).ok() }
}

pub(super) fn versions_from_pb(history: Option<&str>, previous: Option<pb::PreviousPlan>) -> Result<Versions> {
    let history = history.map(serde_json::from_str::<VersionHistory>).transpose().map_err(|error| {
        Error::invalid("the history of a job's versions is malformed").with_detail(error.to_string())
    })?;
    let previous = previous.map(PreviousPlan::try_from).transpose()?;
    Ok(Versions { history: history.unwrap_or_default(), previous: previous.map(Arc::new) })
}

impl From<&PreviousPlan> for pb::PreviousPlan {
    fn from(PreviousPlan { graph, explain }: &PreviousPlan) -> Self {
        Self { graph: Some(graph.into()), explain: explain.clone() }
    }
}

impl TryFrom<pb::PreviousPlan> for PreviousPlan {
    type Error = Error;

    fn try_from(pb::PreviousPlan { graph, explain }: pb::PreviousPlan) -> Result<Self> {
        Ok(Self { graph: required("job graph", graph)?.try_into()?, explain })
    }
}

impl From<&JobImport> for pb::JobImport {
    fn from(JobImport { cluster, doubt }: &JobImport) -> Self {
        Self { cluster: cluster.to_string(), doubt: doubt.clone() }
    }
}

impl TryFrom<pb::JobImport> for JobImport {
    type Error = Error;

    fn try_from(pb::JobImport { cluster, doubt }: pb::JobImport) -> Result<Self> {
        Ok(Self { cluster: ClusterId::new(cluster)?, doubt })
    }
}

impl From<&ImportedJob> for pb::ImportJob {
    fn from(ImportedJob { record, snapshots }: &ImportedJob) -> Self {
        Self { job: Some(Box::new(record.into())), snapshots: snapshots.iter().map(Into::into).collect() }
    }
}

impl TryFrom<pb::ImportJob> for ImportedJob {
    type Error = Error;

    fn try_from(pb::ImportJob { job, snapshots }: pb::ImportJob) -> Result<Self> {
        Ok(Self { record: (*required("job", job)?).try_into()?, snapshots: all(snapshots)? })
    }
}
