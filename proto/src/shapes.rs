//! JSON representations of client API messages, shared by the CLI's `--json` output and the JobManager's HTTP
//! responses.

mod diagnosis;

use serde_json::{Value, json};
use weir_types::Error;

use crate::pb::client::v1 as pb;
use crate::pb::common::v1 as common;
pub use diagnosis::diagnosis;

/// Returns a job as JSON.
pub fn job(job: &pb::JobSummary) -> Value {
    json!({
        "id": job.id, "name": job.name, "state": job.state().as_str_name(), "parallelism": job.parallelism,
        "attempt": job.attempt, "submitted_at_ms": job.submitted_at_ms, "started_at_ms": job.started_at_ms,
        "ended_at_ms": job.ended_at_ms, "owner": job.owner, "namespace": job.namespace,
        "restored_from": job.restored_from, "parallelism_wanted": job.parallelism_wanted,
        "parallelism_min": job.parallelism_min, "waiting_for": job.waiting_for, "failure": error(job.failure.as_ref()),
        "healthy": job.checkpoints.as_ref().map(|health| health.cause.is_none()),
        "checkpoint_health": job.checkpoints.as_ref().map(checkpoint_health),
        "activity": job.activity.as_ref().map(diagnosis::activity),
    })
}

fn checkpoint_health(health: &pb::CheckpointHealth) -> Value {
    json!({
        "status": health.status().as_str_name(), "cause": error(health.cause.as_ref()),
        "consecutive_failures": health.consecutive_failures, "last_completed": health.last_completed,
        "last_completed_age_ms": health.last_completed_age_ms,
    })
}

/// Returns the distinct warnings that the sources of a job have reported, one sentence for each.
pub fn source_warnings(job: &pb::JobDetail) -> Vec<String> {
    let warnings = job.chains.iter().flat_map(|chain| &chain.subtasks).flat_map(|subtask| &subtask.warnings);
    let by_message: std::collections::BTreeMap<_, _> = warnings.map(|warning| (&warning.message, warning)).collect();
    let sentence = |warning: &common::Error| match &warning.detail {
        Some(detail) => format!("{} ({detail})", warning.message),
        None => warning.message.clone(),
    };
    by_message.into_values().map(sentence).collect()
}

/// Returns an error as JSON, or `null` if there is none.
pub fn error(error: Option<&common::Error>) -> Value {
    error.map_or(Value::Null, |error| json!(Error::from(error.clone())))
}

/// Returns a job failure as JSON.
pub fn job_failure(failure: &pb::JobFailure) -> Value {
    json!({
        "at_ms": failure.at_ms, "attempt": failure.attempt, "chain": failure.chain, "chain_name": failure.chain_name,
        "subtask": failure.chain.map(|_| failure.index), "task_manager": failure.task_manager_id,
        "error": error(failure.error.as_ref()),
        "followed": if failure.restart_after_ms.is_some() { "RESTART" } else { "FAIL" },
        "restart_after_ms": failure.restart_after_ms,
    })
}

/// Returns a snapshot as JSON.
pub fn snapshot(snapshot: &pb::Snapshot) -> Value {
    let timings: Vec<_> = snapshot
        .timings
        .iter()
        .map(|timing| {
            json!({
                "chain": timing.chain, "subtask": timing.index, "index": timing.index, "start_delay_us": timing.start_delay_us,
                "alignment_us": timing.alignment_us, "sync_us": timing.sync_us, "async_us": timing.async_us,
                "bytes": timing.bytes,
            })
        })
        .collect();
    let sources: Vec<_> = snapshot
        .sources
        .iter()
        .map(|source| {
            json!({"uid": source.uid, "split": source.split, "offset": source.offset, "finished": source.finished})
        })
        .collect();
    let verified = (snapshot.verified_at_ms > 0).then(|| {
        json!({
            "at_ms": snapshot.verified_at_ms, "by": snapshot.verified_by, "findings": snapshot.findings,
            "damage": error(snapshot.damage.as_ref()),
        })
    });
    json!({
        "id": snapshot.id, "kind": kind(snapshot.savepoint), "name": snapshot.name, "note": snapshot.note,
        "labels": snapshot.labels, "pinned": snapshot.pinned, "job": snapshot.job, "job_name": snapshot.job_name,
        "owner": snapshot.owner, "namespace": snapshot.namespace, "state": snapshot.state,
        "trigger": snapshot.trigger, "barrier": snapshot.barrier, "triggered_at_ms": snapshot.triggered_at_ms,
        "started_at_ms": snapshot.started_at_ms, "ended_at_ms": snapshot.ended_at_ms,
        "directory": snapshot.directory, "bytes": snapshot.bytes, "exclusive_bytes": snapshot.exclusive_bytes,
        "rows": snapshot.rows, "parallelism": snapshot.parallelism, "plan_hash": snapshot.plan_hash,
        "query": snapshot.query, "restored_from": snapshot.restored_from,
        "failure": error(snapshot.failure.as_ref()), "failures": snapshot.failures,
        "first_failed_at_ms": snapshot.first_failed_at_ms, "verified": verified,
        "unrestorable": snapshot.unrestorable, "deletion": deletion(snapshot.deletion.as_ref()),
        "holders": snapshot.holders, "claim": claim(snapshot.claim.as_ref()),
        "origin": origin(snapshot.origin.as_ref()),
        "evicted": snapshot.evicted.iter().map(deleted).collect::<Vec<_>>(), "subtasks_acknowledged": snapshot.subtasks_acknowledged,
        "subtasks_total": snapshot.subtasks_total, "queue_position": snapshot.queue_position, "timings": timings, "sources": sources,
    })
}

fn deletion(deletion: Option<&pb::Deletion>) -> Value {
    deletion.map_or(Value::Null, |deletion| json!({"at_ms": deletion.at_ms, "by": deletion.by, "who": deletion.who}))
}

fn claim(claim: Option<&pb::SnapshotClaim>) -> Value {
    claim.map_or(Value::Null, |claim| json!({"job": claim.job, "job_name": claim.job_name, "at_ms": claim.at_ms}))
}

fn origin(origin: Option<&pb::SnapshotOrigin>) -> Value {
    origin.map_or(Value::Null, |origin| {
        json!({
            "cluster": origin.cluster, "snapshot": origin.snapshot, "job": origin.job,
            "taken_at_ms": origin.taken_at_ms, "directory": origin.directory,
        })
    })
}

/// Returns a deleted snapshot as JSON.
pub fn deleted(snapshot: &pb::DeletedSnapshot) -> Value {
    json!({
        "id": snapshot.id, "kind": kind(snapshot.savepoint), "name": snapshot.name, "job": snapshot.job,
        "job_name": snapshot.job_name, "owner": snapshot.owner, "namespace": snapshot.namespace,
        "directory": snapshot.directory, "bytes": snapshot.bytes, "triggered_at_ms": snapshot.triggered_at_ms,
        "deletion": deletion(snapshot.deletion.as_ref()), "removed_at_ms": snapshot.removed_at_ms,
    })
}

fn kind(savepoint: bool) -> &'static str {
    if savepoint { "savepoint" } else { "checkpoint" }
}

/// Returns an operator chain and its subtasks as JSON.
pub fn chain(chain: &pb::Chain) -> Value {
    let split = |split: &crate::pb::common::v1::SplitProgress| json!({"split": split.split, "lag": split.lag, "watermark_ms": watermark(split.watermark_ms), "silent_ms": split.silent_ms});
    let subtask = |subtask: &pb::Subtask| {
        let spill = subtask.spill.unwrap_or_default();
        json!({
            "index": subtask.index, "task_manager": subtask.task_manager_id, "state": subtask.state,
            "rows_in": subtask.rows_in, "rows_out": subtask.rows_out, "late_rows": subtask.late_rows,
            "watermark_ms": watermark(subtask.watermark_ms), "state_bytes": subtask.state_bytes, "lag": subtask.lag,
            "busy_us": subtask.busy_us, "backpressured_us": subtask.backpressured_us,
            "measurements": subtask.measurements.as_ref().map(diagnosis::measurements),
            "spill": {"disk_bytes": spill.disk_bytes, "lookups": spill.lookups, "misses": spill.misses, "read_bytes": spill.read_bytes},
            "splits": subtask.splits.iter().map(split).collect::<Vec<_>>(),
            "warnings": subtask.warnings.iter().map(|warning| error(Some(warning))).collect::<Vec<_>>(),
        })
    };
    let subtasks: Vec<Value> = chain.subtasks.iter().map(subtask).collect();
    json!({"id": chain.id, "name": chain.name, "parallelism": chain.parallelism, "subtasks": subtasks})
}

/// Returns `None` for the value that stands for the absence of a watermark.
fn watermark(watermark_ms: i64) -> Option<i64> {
    (watermark_ms != i64::MIN).then_some(watermark_ms)
}
