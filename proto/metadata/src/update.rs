//! Converts the updates of jobs to and from their replicated forms.

use std::sync::Arc;

use weir_coordination::metadata::{
    Command, JobUpdate, JobVersion, NewUpdate, PendingUndo, UpdateChange, UpdatePlan, UpdateState, UpdateStep,
};
use weir_types::ids::{BarrierId, JobId, RequestId, SnapshotId, StoreId};
use weir_types::snapshot::SourcePositions;
use weir_types::{Error, Result};

use super::commands::sources_to_pb;
use super::{all, required};
use crate::pb;
use crate::pb::change_update::Change;
use weir_proto::pb::client::v1 as client;

fn malformed(error: serde_json::Error) -> Error {
    Error::invalid("the instructions of an update are malformed").with_detail(error.to_string())
}

impl From<&UpdatePlan> for pb::UpdatePlan {
    fn from(plan: &UpdatePlan) -> Self {
        let UpdatePlan { sql, explain, store, old, combined, new, recipe } = plan;
        let version = |JobVersion { graph, sources }: &JobVersion| pb::JobVersion {
            graph: Some(graph.into()),
            sources: sources_to_pb(sources, store.as_ref()),
        };
        Self {
            sql: sql.clone(),
            explain: explain.clone(),
            store: store.as_ref().map(ToString::to_string),
            old: Some(version(old)),
            combined: combined.as_ref().map(version),
            new: Some(version(new)),
            recipe: serde_json::to_string(recipe).unwrap_or_default(),
        }
    }
}

fn step_from_pb(client::UpdateStep { operator, action, detail }: client::UpdateStep) -> UpdateStep {
    UpdateStep { operator, action, detail }
}

fn version_from_pb(version: pb::JobVersion) -> Result<JobVersion> {
    Ok(JobVersion { graph: required("job graph", version.graph)?.try_into()?, sources: all(version.sources)? })
}

fn plan_from_pb(plan: pb::UpdatePlan) -> Result<Arc<UpdatePlan>> {
    let pb::UpdatePlan { sql, explain, store, old, combined, new, recipe } = plan;
    Ok(Arc::new(UpdatePlan {
        sql,
        explain,
        store: store.map(StoreId::new).transpose()?,
        old: version_from_pb(required("old version", old)?)?,
        combined: combined.map(version_from_pb).transpose()?,
        new: version_from_pb(required("new version", new)?)?,
        recipe: serde_json::from_str(&recipe).map_err(malformed)?,
    }))
}

fn undo_from_pb(undo: pb::PendingUndo) -> Result<PendingUndo> {
    Ok(PendingUndo { snapshot: SnapshotId::new(undo.snapshot)?, plan: plan_from_pb(required("plan", undo.plan)?)? })
}

impl From<&NewUpdate> for pb::BeginUpdate {
    fn from(update: &NewUpdate) -> Self {
        let NewUpdate { request, job, number, plan, steps } = update;
        Self {
            request: request.to_string(),
            job: job.to_string(),
            number: *number,
            plan: Some(Box::new(plan.as_ref().into())),
            steps: steps.iter().map(crate::client::update_step).collect(),
        }
    }
}

impl TryFrom<pb::BeginUpdate> for NewUpdate {
    type Error = Error;

    fn try_from(update: pb::BeginUpdate) -> Result<Self> {
        let pb::BeginUpdate { request, job, number, plan, steps } = update;
        Ok(Self {
            request: RequestId::new(request)?,
            job: JobId::new(job)?,
            number,
            plan: plan_from_pb(*required("plan", plan)?)?,
            steps: steps.into_iter().map(step_from_pb).collect(),
        })
    }
}

pub(super) fn change_to_pb(job: &JobId, number: u32, change: &UpdateChange) -> pb::ChangeUpdate {
    let change = match change {
        UpdateChange::Saved(snapshot) => Change::Saved(snapshot.to_string()),
        UpdateChange::Advance(snapshot) => Change::Advance(snapshot.to_string()),
        UpdateChange::Fail(error) => Change::Fail(error.into()),
        UpdateChange::Cut(snapshot, cuts) => {
            Change::Cut(pb::CutWindows { checkpoint: snapshot.to_string(), cuts: cuts.clone().into_iter().collect() })
        }
        UpdateChange::AddSplits(SourcePositions { uid, splits }) => Change::AddSplits(pb::AddRebuildSplits {
            source: uid.clone(),
            splits: serde_json::to_string(splits).unwrap_or_default(),
        }),
        UpdateChange::Force => Change::Force(true),
        UpdateChange::GiveUpUndo => Change::GiveUpUndo(true),
        UpdateChange::Cancel => Change::Cancel(true),
    };
    pb::ChangeUpdate { job: job.to_string(), number, change: Some(change) }
}

pub(super) fn change_from_pb(command: pb::ChangeUpdate) -> Result<Command> {
    let pb::ChangeUpdate { job, number, change } = command;
    let change = match required("change", change)? {
        Change::Saved(snapshot) => UpdateChange::Saved(SnapshotId::new(snapshot)?),
        Change::Advance(snapshot) => UpdateChange::Advance(SnapshotId::new(snapshot)?),
        Change::Fail(error) => UpdateChange::Fail(error.into()),
        Change::Cut(pb::CutWindows { checkpoint, cuts }) => {
            UpdateChange::Cut(SnapshotId::new(checkpoint)?, cuts.into_iter().collect())
        }
        Change::AddSplits(pb::AddRebuildSplits { source, splits }) => UpdateChange::AddSplits(SourcePositions {
            uid: source,
            splits: serde_json::from_str(&splits).map_err(malformed)?,
        }),
        Change::Force(_) => UpdateChange::Force,
        Change::GiveUpUndo(_) => UpdateChange::GiveUpUndo,
        Change::Cancel(_) => UpdateChange::Cancel,
    };
    Ok(Command::ChangeUpdate { job: JobId::new(job)?, number, change })
}

impl From<&JobUpdate> for pb::Update {
    fn from(update: &JobUpdate) -> Self {
        let JobUpdate {
            number,
            state,
            savepoint,
            failure,
            steps,
            plan,
            graph_changes,
            handover_barrier,
            version_barrier,
            history,
            undo,
        } = update;
        Self {
            number: *number,
            state: state.as_str().to_owned(),
            savepoint: savepoint.as_ref().map(ToString::to_string),
            failure: failure.as_ref().map(Into::into),
            steps: steps.iter().map(crate::client::update_step).collect(),
            plan: plan.as_deref().map(Into::into),
            graph_changes: *graph_changes,
            handover_barrier: handover_barrier.0,
            version_barrier: version_barrier.0,
            history: serde_json::to_string(history).ok(),
            undo: undo.as_ref().map(|PendingUndo { snapshot, plan }| pb::PendingUndo {
                snapshot: snapshot.to_string(),
                plan: Some(plan.as_ref().into()),
            }),
        }
    }
}

impl TryFrom<pb::Update> for JobUpdate {
    type Error = Error;

    fn try_from(update: pb::Update) -> Result<Self> {
        let pb::Update {
            number,
            state,
            savepoint,
            failure,
            steps,
            plan,
            graph_changes,
            handover_barrier,
            version_barrier,
            history,
            undo,
        } = update;
        Ok(Self {
            number,
            state: UpdateState::parse(&state)
                .ok_or_else(|| Error::invalid(format!("unknown update state {state:?}")))?,
            savepoint: savepoint.map(SnapshotId::new).transpose()?,
            failure: failure.map(Into::into),
            steps: steps.into_iter().map(step_from_pb).collect(),
            plan: plan.map(plan_from_pb).transpose()?,
            graph_changes,
            handover_barrier: BarrierId(handover_barrier),
            version_barrier: BarrierId(version_barrier),
            history: history.as_deref().map(serde_json::from_str).transpose().map_err(malformed)?.unwrap_or_default(),
            undo: undo.map(undo_from_pb).transpose()?,
        })
    }
}
