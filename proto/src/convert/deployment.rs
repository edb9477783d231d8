//! Converts deployments, and the envelope of all messages from the JobManager to a TaskManager.

use weir_types::access::Secret;
use weir_types::control::{MemoryShares, PauseTtl, ToTaskManager};
use weir_types::deployment::{Deployment, Placement, Restore, SplitAssignment, UndoOrigin};
use weir_types::ids::{Attempt, BarrierId, ChainId, JobId, StoreId, SubtaskIndex, TaskManagerId, Term};
use weir_types::store::StoreAddress;
use weir_types::{Error, Result};

use super::{all, required};
use crate::pb::control::v1 as pb;

impl From<&Placement> for pb::Placement {
    fn from(placement: &Placement) -> Self {
        let Placement { chain, index, task_manager, slot, data_address, started_in } = placement;
        Self {
            chain: chain.0,
            index: index.0,
            task_manager_id: task_manager.to_string(),
            slot: *slot,
            data_address: data_address.clone(),
            started_in: started_in.map(|attempt| attempt.0),
        }
    }
}

impl TryFrom<pb::Placement> for Placement {
    type Error = Error;

    fn try_from(placement: pb::Placement) -> Result<Self> {
        let pb::Placement { chain, index, task_manager_id, slot, data_address, started_in } = placement;
        Ok(Self {
            chain: ChainId(chain),
            index: SubtaskIndex(index),
            task_manager: TaskManagerId::new(task_manager_id)?,
            slot,
            data_address,
            started_in: started_in.map(Attempt),
        })
    }
}

impl From<&SplitAssignment> for pb::SplitAssignment {
    fn from(assignment: &SplitAssignment) -> Self {
        let SplitAssignment { uid, index, position } = assignment;
        Self { uid: uid.clone(), index: index.0, position: Some(position.into()) }
    }
}

impl TryFrom<pb::SplitAssignment> for SplitAssignment {
    type Error = Error;

    fn try_from(assignment: pb::SplitAssignment) -> Result<Self> {
        let pb::SplitAssignment { uid, index, position } = assignment;
        Ok(Self { uid, index: SubtaskIndex(index), position: required("split position", position)?.into() })
    }
}

impl From<&Restore> for pb::Restore {
    fn from(restore: &Restore) -> Self {
        let Restore { directory, operators, migrations, other_directories } = restore;
        let migrations = migrations.iter().map(|(uid, migration)| (uid.clone(), migration.into())).collect();
        Self {
            directory: directory.clone(),
            operators: operators.iter().map(Into::into).collect(),
            migrations,
            other_directories: other_directories.clone().into_iter().collect(),
        }
    }
}

impl TryFrom<pb::Restore> for Restore {
    type Error = Error;

    fn try_from(restore: pb::Restore) -> Result<Self> {
        let pb::Restore { directory, operators, migrations, other_directories } = restore;
        let migrations = migrations.into_iter().map(|(uid, migration)| (uid, migration.into())).collect();
        Ok(Self {
            directory,
            operators: all(operators)?,
            migrations,
            other_directories: other_directories.into_iter().collect(),
        })
    }
}

impl From<&UndoOrigin> for pb::UndoOrigin {
    fn from(origin: &UndoOrigin) -> Self {
        Self { job: origin.job.to_string(), barrier: origin.barrier.0 }
    }
}

impl TryFrom<pb::UndoOrigin> for UndoOrigin {
    type Error = Error;

    fn try_from(origin: pb::UndoOrigin) -> Result<Self> {
        Ok(Self { job: JobId::new(origin.job)?, barrier: BarrierId(origin.barrier) })
    }
}

impl From<&Deployment> for pb::Deployment {
    fn from(deployment: &Deployment) -> Self {
        let Deployment {
            term,
            job,
            attempt,
            graph,
            placements,
            splits,
            restore,
            checkpoint_root,
            store_address,
            markers,
            undo_origins,
            handover,
            roots,
        } = deployment;
        let StoreAddress { address, id, token } = store_address;
        Self {
            term: term.0,
            job: job.to_string(),
            attempt: attempt.0,
            graph: Some(graph.into()),
            placements: placements.iter().map(Into::into).collect(),
            splits: splits.iter().map(Into::into).collect(),
            restore: restore.as_ref().map(Into::into),
            checkpoint_root: checkpoint_root.clone(),
            store_address: address.clone(),
            store: id.as_ref().map(ToString::to_string),
            store_token: token.as_ref().map(|token| token.reveal().to_owned()),
            markers: *markers,
            undo_origins: undo_origins.iter().map(Into::into).collect(),
            handover: handover.as_deref().map(|handover| Box::new(handover.into())),
            roots: roots.clone(),
        }
    }
}

impl TryFrom<pb::Deployment> for Deployment {
    type Error = Error;

    fn try_from(deployment: pb::Deployment) -> Result<Self> {
        let pb::Deployment {
            term,
            job,
            attempt,
            graph,
            placements,
            splits,
            restore,
            checkpoint_root,
            store_address,
            store,
            store_token,
            markers,
            undo_origins,
            handover,
            roots,
        } = deployment;
        Ok(Self {
            term: Term(term),
            job: JobId::new(job)?,
            attempt: Attempt(attempt),
            graph: required("job graph", graph)?.try_into()?,
            placements: all(placements)?,
            splits: all(splits)?,
            restore: restore.map(TryInto::try_into).transpose()?,
            checkpoint_root,
            store_address: StoreAddress {
                address: store_address,
                id: store.map(StoreId::new).transpose()?,
                token: store_token.map(Secret::new),
            },
            markers,
            undo_origins: all(undo_origins)?,
            handover: handover.map(|handover| (*handover).try_into()).transpose()?.map(Box::new),
            roots,
        })
    }
}

impl From<&ToTaskManager> for pb::JobManagerMessage {
    fn from(message: &ToTaskManager) -> Self {
        use pb::job_manager_message::Message;
        let message = match message {
            ToTaskManager::Registered(registered) => Message::Registered(registered.into()),
            ToTaskManager::Deploy(deployment) => Message::Deploy(deployment.as_ref().into()),
            ToTaskManager::Cancel(cancel) => Message::Cancel(cancel.into()),
            ToTaskManager::Retain(retain) => Message::Retain(retain.into()),
            ToTaskManager::Trigger(trigger) => Message::Trigger(trigger.into()),
            ToTaskManager::SourceUpdate(update) => Message::SourceUpdate(update.into()),
            ToTaskManager::AddSplits(added) => Message::AddSplits(added.into()),
            ToTaskManager::MemoryShares(MemoryShares { term, bytes }) => Message::MemoryShares(pb::MemoryShares {
                term: term.0,
                bytes: bytes.iter().map(|(job, bytes)| (job.to_string(), *bytes)).collect(),
            }),
            ToTaskManager::ReleaseInput(release) => Message::ReleaseInput(release.into()),
            ToTaskManager::PauseTtl(PauseTtl { term, job, attempt, duration_ms }) => Message::PauseTtl(pb::PauseTtl {
                term: term.0,
                job: job.to_string(),
                attempt: attempt.0,
                duration_ms: *duration_ms,
            }),
            ToTaskManager::Finish(finish) => Message::Finish(finish.into()),
            ToTaskManager::SnapshotOutcome(outcome) => Message::SnapshotOutcome(outcome.into()),
            ToTaskManager::Grant(grant) => Message::Grant(grant.into()),
            ToTaskManager::Heartbeat(term) => Message::Heartbeat(pb::Heartbeat { term: term.0, progress: Vec::new() }),
        };
        Self { message: Some(message) }
    }
}

impl TryFrom<pb::JobManagerMessage> for ToTaskManager {
    type Error = Error;

    fn try_from(message: pb::JobManagerMessage) -> Result<Self> {
        use pb::job_manager_message::Message;
        Ok(match required("message", message.message)? {
            Message::Registered(registered) => Self::Registered(registered.try_into()?),
            Message::Deploy(deployment) => Self::Deploy(Box::new(deployment.try_into()?)),
            Message::Cancel(cancel) => Self::Cancel(cancel.try_into()?),
            Message::Retain(retain) => Self::Retain(retain.try_into()?),
            Message::Trigger(trigger) => Self::Trigger(trigger.try_into()?),
            Message::SourceUpdate(update) => Self::SourceUpdate(update.try_into()?),
            Message::AddSplits(added) => Self::AddSplits(added.try_into()?),
            Message::PauseTtl(pb::PauseTtl { term, job, attempt, duration_ms }) => Self::PauseTtl(PauseTtl {
                term: Term(term),
                job: JobId::new(job)?,
                attempt: Attempt(attempt),
                duration_ms,
            }),
            Message::MemoryShares(pb::MemoryShares { term, bytes }) => {
                let bytes = bytes.into_iter().map(|(job, bytes)| Ok((JobId::new(job)?, bytes)));
                Self::MemoryShares(MemoryShares { term: Term(term), bytes: bytes.collect::<Result<_>>()? })
            }
            Message::ReleaseInput(release) => Self::ReleaseInput(release.try_into()?),
            Message::Finish(finish) => Self::Finish(finish.try_into()?),
            Message::SnapshotOutcome(outcome) => Self::SnapshotOutcome(outcome.try_into()?),
            Message::Grant(grant) => Self::Grant(grant.try_into()?),
            Message::Part(_) => return Err(Error::invalid("expected a complete message, but received a message part")),
            Message::Heartbeat(pb::Heartbeat { term, progress: _ }) => Self::Heartbeat(Term(term)),
        })
    }
}

#[cfg(test)]
mod tests {
    use weir_types::graph::{JobGraph, JobOptions};
    use weir_types::snapshot::{OperatorSnapshot, SplitPosition};

    use super::*;

    #[test]
    fn a_deployment_survives_the_wire() {
        let position = SplitPosition {
            split: "p-1".into(),
            offset: 3,
            end: Some(9),
            watermark_ms: 4,
            finished: false,
            context: Default::default(),
        };
        let operator = OperatorSnapshot { uid: "u".into(), watermark_ms: 5, ..OperatorSnapshot::default() };
        let deployment = Deployment {
            term: Term(3),
            job: JobId::new("j").unwrap(),
            attempt: Attempt(2),
            graph: JobGraph {
                name: "n".into(),
                options: JobOptions::default(),
                operators: vec![],
                edges: Default::default(),
                expression_version: "datafusion-proto 55".into(),
            },
            placements: vec![Placement {
                chain: ChainId(1),
                index: SubtaskIndex(0),
                task_manager: TaskManagerId::new("tm").unwrap(),
                slot: 1,
                data_address: "h:1".into(),
                started_in: Some(Attempt(1)),
            }],
            splits: vec![SplitAssignment { uid: "u".into(), index: SubtaskIndex(0), position }],
            restore: Some(Restore {
                directory: "d".into(),
                operators: vec![operator],
                migrations: [("u".into(), Default::default())].into(),
                other_directories: [("u".into(), "e".into())].into(),
            }),
            checkpoint_root: "r".into(),
            store_address: StoreAddress {
                address: "s:1".into(),
                id: Some(StoreId::new("s").unwrap()),
                token: Some(Secret::new("t")),
            },
            markers: true,
            undo_origins: vec![UndoOrigin { job: JobId::new("old").unwrap(), barrier: BarrierId(3) }],
            handover: None,
            roots: vec!["/data/shop".to_owned()],
        };
        let message = ToTaskManager::Deploy(Box::new(deployment));
        assert_eq!(ToTaskManager::try_from(pb::JobManagerMessage::from(&message)).unwrap(), message);
    }
}
