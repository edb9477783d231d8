//! Converts job failures for clients, in the form that the replicated log uses too.

use weir_types::ids::{Attempt, ChainId, SubtaskIndex, TaskManagerId};
use weir_types::job::{Followed, JobFailure};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::required;
use crate::pb::client::v1 as pb;

/// Leaves the chain name empty. The caller fills it in for clients.
impl From<&JobFailure> for pb::JobFailure {
    fn from(failure: &JobFailure) -> Self {
        let JobFailure { at, attempt, subtask, task_manager, error, followed } = failure;
        Self {
            at_ms: at.0,
            attempt: attempt.0,
            chain: subtask.map(|(chain, _)| chain.0),
            index: subtask.map_or(0, |(_, index)| index.0),
            chain_name: String::new(),
            task_manager_id: task_manager.as_ref().map(ToString::to_string).unwrap_or_default(),
            error: Some(error.into()),
            restart_after_ms: followed.restart_after_ms(),
            waits: !followed.is_failure(),
        }
    }
}

impl TryFrom<pb::JobFailure> for JobFailure {
    type Error = Error;

    fn try_from(failure: pb::JobFailure) -> Result<Self> {
        let pb::JobFailure {
            at_ms,
            attempt,
            chain,
            index,
            chain_name: _,
            task_manager_id,
            error,
            restart_after_ms,
            waits,
        } = failure;
        let task_manager = Some(task_manager_id).filter(|id| !id.is_empty());
        Ok(Self {
            at: Millis(at_ms),
            attempt: Attempt(attempt),
            subtask: chain.map(|chain| (ChainId(chain), SubtaskIndex(index))),
            task_manager: task_manager.map(TaskManagerId::new).transpose()?,
            error: required("error", error)?.into(),
            followed: match restart_after_ms {
                Some(delay_ms) if waits => Followed::Wait { delay_ms },
                Some(delay_ms) => Followed::Restart { delay_ms },
                None => Followed::Fail,
            },
        })
    }
}
