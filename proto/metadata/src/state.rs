//! Encodes the whole replicated state for snapshots of the Raft log.

use prost::Message;
use weir_coordination::metadata::{
    Access, Answered, Arrival, Clock, Declared, Evict, JobRecord, NewJob, Quotas, Requests, Reserve, SnapshotEntry,
    State,
};
use weir_types::ids::{Attempt, BarrierId, ClusterId, JobId, Parallelism, RequestId, SnapshotId};
use weir_types::job::{JobChange, JobState};
use weir_types::snapshot::SnapshotState;
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::commands::{Answer, VERSION, check_version, decode, nonempty, optional, sources_to_pb};
use super::declared::Named;
use super::job_history::{history_to_json, versions_from_pb};
use super::output::{output_from_pb, output_to_pb};
use super::quota::{quota_defaults, quotas_from_pb, quotas_to_pb, shared_from_pb, shared_to_pb};
use super::{all, failure, required};
use crate::pb;
use weir_proto::pb::client::v1 as client;

/// Encodes the whole replicated state.
pub fn encode_state(state: &State) -> Vec<u8> {
    let State {
        cluster,
        quotas,
        jobs,
        snapshots,
        shared,
        requests,
        retention,
        roots,
        stalled,
        arrivals,
        owned_slots,
        clock,
        rules,
        declared,
        indexes,
        artifacts,
        access,
        writers,
    } = state;
    let request = |(id, answered): (&RequestId, &Answered)| pb::Request {
        id: id.to_string(),
        sequence: answered.sequence,
        reply: Some((&answered.reply).into()),
    };
    pb::State {
        version: VERSION,
        cluster: optional(cluster.as_ref()),
        limits: None,
        jobs: jobs.values().map(Into::into).collect(),
        snapshots: snapshots.values().map(Into::into).collect(),
        requests: requests.iter().map(request).collect(),
        next_request: requests.next_sequence(),
        quota_defaults: Some((&quotas.defaults).into()),
        quotas: quotas_to_pb(quotas),
        shared: shared_to_pb(shared),
        retention: Some(retention.into()),
        roots: roots.iter().cloned().collect(),
        arrivals: arrivals
            .values()
            .map(|Arrival { at, reserve }| pb::Arrival { at_ms: at.0, reserve: Some(reserve.into()) })
            .collect(),
        stalled: stalled.iter().map(ToString::to_string).collect(),
        owned_slots: owned_slots.iter().map(|(slot, owned)| super::input::slot_to_pb(slot, Some(owned))).collect(),
        clock: Some(pb::Clock { era: clock.era, set_at_ms: clock.set_at.0, newest_ms: clock.newest.0 }),
        rules: *rules,
        declared: declared.iter().map(Into::into).collect(),
        indexes: super::indexes::indexes_to_pb(indexes),
        artifacts: artifacts.iter().map(super::artifacts::record_to_pb).collect(),
        access: (*access != Access::default()).then(|| access.into()),
        writers: super::writers::writers_to_pb(writers),
    }
    .encode_to_vec()
}

/// Decodes the whole replicated state.
///
/// # Errors
/// `UNSUPPORTED` for another encoding version, or `CORRUPT` if the bytes are not an encoded state.
pub fn decode_state(bytes: &[u8]) -> Result<State> {
    let pb::State {
        version,
        cluster,
        limits,
        jobs,
        snapshots,
        requests,
        next_request,
        quota_defaults: defaults,
        quotas,
        shared,
        retention,
        roots,
        stalled,
        arrivals,
        owned_slots,
        clock,
        rules,
        declared,
        indexes,
        artifacts,
        access,
        writers,
    } = decode("state", bytes)?;
    check_version(version)?;
    let jobs: Vec<JobRecord> = all(jobs)?;
    let pb::Clock { era, set_at_ms, newest_ms } = clock.unwrap_or_default();
    let snapshots: Vec<SnapshotEntry> = all(snapshots)?;
    let request = |request: pb::Request| -> Result<_> {
        let pb::Request { id, sequence, reply } = request;
        let reply = Answer::try_from(required("reply", reply)?)?.0;
        Ok((RequestId::new(id)?, Answered { sequence, reply }))
    };
    let arrival = |pb::Arrival { at_ms, reserve }| -> Result<_> {
        let arrival = Arrival { at: Millis(at_ms), reserve: required("reserve", reserve)?.try_into()? };
        Ok((required("request", arrival.reserve.request.clone())?, arrival))
    };
    Ok(State {
        cluster: nonempty(cluster).map(ClusterId::new).transpose()?,
        quotas: Quotas { defaults: quota_defaults(defaults, limits), set: quotas_from_pb(quotas)? },
        jobs: jobs.into_iter().map(|job| (job.id.clone(), job)).collect(),
        snapshots: snapshots.into_iter().collect(),
        shared: shared_from_pb(shared)?,
        requests: Requests::new(requests.into_iter().map(request).collect::<Result<Vec<_>>>()?, next_request),
        retention: retention.unwrap_or_default().try_into()?,
        roots: roots.into_iter().collect(),
        arrivals: arrivals.into_iter().map(arrival).collect::<Result<_>>()?,
        stalled: stalled.into_iter().map(SnapshotId::new).collect::<Result<_>>()?,
        owned_slots: owned_slots.into_iter().map(super::input::slot_from_pb).collect::<Result<_>>()?,
        clock: Clock { era, set_at: Millis(set_at_ms), newest: Millis(newest_ms) },
        rules,
        indexes: super::indexes::indexes_from_pb(indexes)?,
        artifacts: artifacts.into_iter().map(super::artifacts::record_from_pb).collect(),
        access: access.unwrap_or_default().try_into()?,
        writers: super::writers::writers_from_pb(writers)?,
        declared: Declared::new(
            all::<_, Named>(declared)?.into_iter().map(|Named(namespace, record)| (namespace, record)),
        ),
    })
}

impl From<&JobRecord> for pb::Job {
    fn from(job: &JobRecord) -> Self {
        let JobRecord {
            id,
            name,
            sql,
            owner,
            namespace,
            graph,
            parallelism_wanted,
            plan,
            sources,
            store,
            state,
            attempt,
            restarts,
            submitted_at,
            started_at,
            ended_at,
            failures,
            restore,
            placements,
            splits,
            last_barrier,
            stopped_by,
            predecessor,
            took_snapshot,
            row_counts,
            fallback,
            output,
            update,
            allow_duplicates,
            versions,
            import,
            has_released_tables,
            suspended_tables,
        } = job;
        Self {
            new_job: Some(pb::NewJob {
                request: String::new(),
                id: id.to_string(),
                name: name.clone(),
                sql: sql.clone(),
                owner: owner.clone(),
                namespace: namespace.clone(),
                graph: Some(graph.into()),
                plan: plan.clone(),
                sources: sources_to_pb(sources, store.as_ref()),
                store: store.as_ref().map(ToString::to_string),
                restore: restore.as_ref().map(Into::into),
                allow_duplicates: *allow_duplicates,
            }),
            state: client::JobState::from(*state).into(),
            attempt: attempt.0,
            restarts: *restarts,
            submitted_at_ms: submitted_at.0,
            started_at_ms: started_at.map(|at| at.0),
            ended_at_ms: ended_at.map(|at| at.0),
            failure: None,
            placements: placements.iter().map(Into::into).collect(),
            splits: splits.iter().map(Into::into).collect(),
            last_barrier: last_barrier.0,
            predecessor: optional(predecessor.as_ref()),
            stopped_by: optional(stopped_by.as_ref()),
            took_snapshot: *took_snapshot,
            row_counts: row_counts.iter().map(Into::into).collect(),
            fallback: fallback.as_ref().map(Into::into),
            failures: failures.newest.iter().map(Into::into).collect(),
            failures_total: failures.total,
            parallelism_wanted: parallelism_wanted.get(),
            output: output_to_pb(output.clone()),
            update: update.as_ref().map(Into::into),
            version_history: history_to_json(&versions.history),
            previous_plan: versions.previous.as_deref().map(Into::into),
            imported: import.as_ref().map(Into::into),
            has_released_tables: *has_released_tables,
            suspended_tables: suspended_tables
                .iter()
                .map(|(id, snapshot)| (id.clone(), snapshot.to_string()))
                .collect(),
        }
    }
}

impl TryFrom<pb::Job> for JobRecord {
    type Error = Error;

    fn try_from(job: pb::Job) -> Result<Self> {
        let state = JobState::try_from(job.state())?;
        let pb::Job {
            new_job,
            state: _,
            attempt,
            restarts,
            submitted_at_ms,
            started_at_ms,
            ended_at_ms,
            failure,
            placements,
            splits,
            last_barrier,
            stopped_by,
            predecessor,
            took_snapshot,
            row_counts,
            fallback,
            failures,
            failures_total,
            parallelism_wanted,
            output,
            update,
            version_history,
            previous_plan,
            imported,
            has_released_tables,
            suspended_tables,
        } = job;
        let NewJob {
            request: _,
            id,
            name,
            sql,
            owner,
            namespace,
            graph,
            plan,
            sources,
            store,
            restore,
            allow_duplicates,
        } = required("job", new_job)?.try_into()?;
        let older = failure.map(|error| {
            let at = Millis(ended_at_ms.or(started_at_ms).unwrap_or(submitted_at_ms));
            let change = if state == JobState::Failed { JobChange::Fail } else { JobChange::Restart };
            failure::of_older_build(at, Attempt(attempt), change, error.into())
        });
        Ok(Self {
            id,
            name,
            sql,
            owner,
            namespace,
            parallelism_wanted: Parallelism::new(parallelism_wanted).unwrap_or(graph.options.parallelism),
            graph,
            plan,
            sources,
            store,
            state,
            attempt: Attempt(attempt),
            restarts,
            submitted_at: Millis(submitted_at_ms),
            started_at: started_at_ms.map(Millis),
            ended_at: ended_at_ms.map(Millis),
            failures: failure::failures_from_pb(failures, failures_total, older)?,
            restore,
            placements: all(placements)?,
            splits: all(splits)?,
            last_barrier: BarrierId(last_barrier),
            predecessor: nonempty(predecessor).map(JobId::new).transpose()?,
            stopped_by: nonempty(stopped_by).map(SnapshotId::new).transpose()?,
            took_snapshot,
            row_counts: row_counts.into_iter().map(Into::into).collect(),
            fallback: fallback.map(Into::into),
            output: output_from_pb(output)?,
            update: update.map(TryInto::try_into).transpose()?,
            allow_duplicates,
            versions: versions_from_pb(version_history.as_deref(), previous_plan)?,
            import: imported.map(TryInto::try_into).transpose()?,
            has_released_tables,
            suspended_tables: suspended_tables
                .into_iter()
                .map(|(id, snapshot)| Ok((id, SnapshotId::new(snapshot)?)))
                .collect::<Result<_>>()?,
        })
    }
}

impl From<&SnapshotEntry> for pb::SnapshotEntry {
    fn from(entry: &SnapshotEntry) -> Self {
        let SnapshotEntry {
            id,
            kind,
            job,
            job_name,
            owner,
            namespace,
            annotations,
            state,
            trigger,
            barrier,
            attempt,
            nonce,
            directory,
            era,
            triggered_at,
            started_at,
            deadline,
            ended_at,
            evicts,
            charged_bytes,
            estimate_bytes,
            bytes,
            written_bytes,
            rows,
            parallelism,
            failure,
            restored_from,
            shares,
            sources,
            subtasks,
            plan_hash,
            verified,
            unrestorable,
            deletion,
            claim,
            origin,
            failures,
            first_failed_at,
        } = entry;
        let reservation = Reserve {
            request: None,
            snapshot: id.clone(),
            job: job.clone(),
            kind: *kind,
            trigger: *trigger,
            barrier: *barrier,
            attempt: *attempt,
            nonce: nonce.clone(),
            directory: directory.clone(),
            deadline: *deadline,
            owner: owner.clone(),
            annotations: annotations.clone(),
            plan_hash: plan_hash.clone(),
            subtasks: *subtasks,
            evict: if *evicts { Evict::OnAdmission } else { Evict::Never },
            estimate_bytes: *estimate_bytes,
        };
        let state = match state {
            SnapshotState::Queued => pb::SnapshotState::Queued,
            SnapshotState::InProgress => pb::SnapshotState::InProgress,
            SnapshotState::Completed => pb::SnapshotState::Completed,
            SnapshotState::Failed => pb::SnapshotState::Failed,
            SnapshotState::Deleting => pb::SnapshotState::Deleting,
        };
        Self {
            reservation: Some((&reservation).into()),
            state: state.into(),
            job_name: job_name.clone(),
            namespace: namespace.clone(),
            triggered_at_ms: triggered_at.0,
            ended_at_ms: ended_at.map(|at| at.0),
            bytes: *bytes,
            rows: *rows,
            parallelism: parallelism.get(),
            failure: failure.as_ref().map(Into::into),
            restored_from: restored_from.clone(),
            shares: shares.iter().map(Into::into).collect(),
            sources: sources.iter().map(Into::into).collect(),
            failures: *failures,
            first_failed_at_ms: first_failed_at.map(|at| at.0),
            started_at_ms: started_at.map(|at| at.0),
            charged_bytes: *charged_bytes,
            verified: verified.as_ref().map(Into::into),
            unrestorable: unrestorable.clone(),
            written_bytes: *written_bytes,
            deletion: deletion.as_ref().map(Into::into),
            claim: claim.as_ref().map(Into::into),
            origin: origin.as_ref().map(Into::into),
            era: *era,
        }
    }
}

impl TryFrom<pb::SnapshotEntry> for SnapshotEntry {
    type Error = Error;

    fn try_from(entry: pb::SnapshotEntry) -> Result<Self> {
        let state = match entry.state() {
            pb::SnapshotState::Queued => SnapshotState::Queued,
            pb::SnapshotState::InProgress => SnapshotState::InProgress,
            pb::SnapshotState::Completed => SnapshotState::Completed,
            pb::SnapshotState::Failed => SnapshotState::Failed,
            pb::SnapshotState::Deleting => SnapshotState::Deleting,
            pb::SnapshotState::Unspecified => return Err(Error::invalid("snapshot without a state")),
        };
        let pb::SnapshotEntry {
            reservation,
            state: _,
            job_name,
            namespace,
            triggered_at_ms,
            ended_at_ms,
            bytes,
            rows,
            parallelism,
            failure,
            restored_from,
            shares,
            sources,
            failures,
            first_failed_at_ms,
            started_at_ms,
            charged_bytes,
            verified,
            unrestorable,
            written_bytes,
            deletion,
            claim,
            origin,
            era,
        } = entry;
        let Reserve {
            request: _,
            snapshot,
            job,
            kind,
            trigger,
            barrier,
            attempt,
            nonce,
            directory,
            deadline,
            owner,
            annotations,
            plan_hash,
            subtasks,
            evict,
            estimate_bytes,
        } = required("reservation", reservation)?.try_into()?;
        Ok(Self {
            id: snapshot,
            kind,
            job,
            job_name,
            owner,
            namespace,
            annotations,
            state,
            trigger,
            barrier,
            attempt,
            nonce,
            directory,
            era,
            triggered_at: Millis(triggered_at_ms),
            started_at: started_at_ms.map(Millis),
            deadline,
            ended_at: ended_at_ms.map(Millis),
            evicts: evict == Evict::OnAdmission,
            charged_bytes,
            estimate_bytes,
            bytes,
            written_bytes,
            rows,
            parallelism: Parallelism::new(parallelism)?,
            failure: failure.map(Into::into),
            restored_from,
            shares: shares.into_iter().map(Into::into).collect(),
            sources: sources.into_iter().map(Into::into).collect(),
            subtasks,
            plan_hash,
            verified: verified.map(Into::into),
            unrestorable,
            deletion: deletion.map(TryInto::try_into).transpose()?,
            claim: claim.map(TryInto::try_into).transpose()?,
            origin: origin.map(TryInto::try_into).transpose()?,
            failures,
            first_failed_at: first_failed_at_ms.map(Millis),
        })
    }
}
