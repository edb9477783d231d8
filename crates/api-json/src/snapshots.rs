//! Views of snapshots, their explanations and their verification.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weir_proto::pb::client::v1 as pb;
use weir_state::verify::Report;

use crate::inputs::SnapshotInput;
use crate::{ErrorInfo, list, optional};

views! {
    /// A checkpoint or savepoint in the catalogue. A time is 0 until its event has happened.
    Snapshot(snapshot: &pb::Snapshot) {
        id: String = snapshot.id.clone(),
        /// `checkpoint` or `savepoint`.
        kind: String = kind(snapshot.savepoint),
        name: String = snapshot.name.clone(),
        note: String = snapshot.note.clone(),
        labels: BTreeMap<String, String> = snapshot.labels.clone(),
        pinned: bool = snapshot.pinned,
        job: String = snapshot.job.clone(),
        job_name: String = snapshot.job_name.clone(),
        owner: String = snapshot.owner.clone(),
        namespace: String = snapshot.namespace.clone(),
        state: String = snapshot.state.clone(),
        trigger: String = snapshot.trigger.clone(),
        barrier: u64 = snapshot.barrier,
        triggered_at_ms: u64 = snapshot.triggered_at_ms,
        started_at_ms: u64 = snapshot.started_at_ms,
        ended_at_ms: u64 = snapshot.ended_at_ms,
        directory: String = snapshot.directory.clone(),
        bytes: u64 = snapshot.bytes,
        /// The size of the files that no other snapshot shares.
        exclusive_bytes: u64 = snapshot.exclusive_bytes,
        rows: u64 = snapshot.rows,
        parallelism: u32 = snapshot.parallelism,
        plan_hash: String = snapshot.plan_hash.clone(),
        /// The job's script. Lists omit it.
        query: Option<String> = snapshot.query.clone(),
        restored_from: String = snapshot.restored_from.clone(),
        failure: Option<ErrorInfo> = optional(&snapshot.failure),
        failures: u32 = snapshot.failures,
        first_failed_at_ms: u64 = snapshot.first_failed_at_ms,
        verified: Option<LastVerification> = (snapshot.verified_at_ms > 0).then(|| snapshot.into()),
        /// The reason why the snapshot can no longer be restored, or an empty string.
        unrestorable: String = snapshot.unrestorable.clone(),
        deletion: Option<Deletion> = optional(&snapshot.deletion),
        /// Descriptions of everything that depends on the snapshot. Lists omit them.
        holders: Vec<String> = snapshot.holders.clone(),
        claim: Option<SnapshotClaim> = optional(&snapshot.claim),
        origin: Option<SnapshotOrigin> = optional(&snapshot.origin),
        evicted: Vec<DeletedSnapshot> = list(&snapshot.evicted),
        subtasks_acknowledged: u32 = snapshot.subtasks_acknowledged,
        subtasks_total: u32 = snapshot.subtasks_total,
        queue_position: u32 = snapshot.queue_position,
        timings: Vec<SubtaskTimings> = list(&snapshot.timings),
        sources: Vec<SourcePosition> = list(&snapshot.sources),
        /// The last known state of the input in external systems. Omitted if there is none.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        inputs: Vec<SnapshotInput> = list(&snapshot.inputs),
    }

    /// The durations of a snapshot's phases in one subtask.
    SubtaskTimings(timing: &pb::SubtaskTimings) {
        chain: u32 = timing.chain,
        subtask: u32 = timing.index,
        index: u32 = timing.index,
        start_delay_us: u64 = timing.start_delay_us,
        alignment_us: u64 = timing.alignment_us,
        sync_us: u64 = timing.sync_us,
        async_us: u64 = timing.async_us,
        bytes: u64 = timing.bytes,
    }

    /// The position of a source split in a snapshot.
    SourcePosition(source: &pb::SourceCut) {
        uid: String = source.uid.clone(),
        split: String = source.split.clone(),
        offset: u64 = source.offset,
        finished: bool = source.finished,
    }

    /// The outcome of a snapshot's most recent verification.
    LastVerification(snapshot: &pb::Snapshot) {
        at_ms: u64 = snapshot.verified_at_ms,
        by: String = snapshot.verified_by.clone(),
        findings: u64 = snapshot.findings,
        damage: Option<ErrorInfo> = optional(&snapshot.damage),
    }

    /// The time and the cause of a snapshot's deletion.
    Deletion(deletion: &pb::Deletion) {
        at_ms: u64 = deletion.at_ms,
        /// `user`, `policy`, `eviction` or `system`.
        by: String = deletion.by.clone(),
        who: String = deletion.who.clone(),
    }

    /// The job that took ownership of a snapshot.
    SnapshotClaim(claim: &pb::SnapshotClaim) {
        job: String = claim.job.clone(),
        job_name: String = claim.job_name.clone(),
        at_ms: u64 = claim.at_ms,
    }

    /// The source of an imported snapshot.
    SnapshotOrigin(origin: &pb::SnapshotOrigin) {
        cluster: String = origin.cluster.clone(),
        snapshot: String = origin.snapshot.clone(),
        job: String = origin.job.clone(),
        taken_at_ms: u64 = origin.taken_at_ms,
        directory: String = origin.directory.clone(),
    }

    /// The record of a deleted snapshot.
    DeletedSnapshot(snapshot: &pb::DeletedSnapshot) {
        id: String = snapshot.id.clone(),
        kind: String = kind(snapshot.savepoint),
        name: String = snapshot.name.clone(),
        job: String = snapshot.job.clone(),
        job_name: String = snapshot.job_name.clone(),
        owner: String = snapshot.owner.clone(),
        namespace: String = snapshot.namespace.clone(),
        directory: String = snapshot.directory.clone(),
        bytes: u64 = snapshot.bytes,
        triggered_at_ms: u64 = snapshot.triggered_at_ms,
        deletion: Option<Deletion> = optional(&snapshot.deletion),
        removed_at_ms: u64 = snapshot.removed_at_ms,
    }

    /// The result of deleting a snapshot.
    SnapshotRemoval(reply: &pb::DeleteSnapshotReply) {
        snapshot: Option<Snapshot> = optional(&reply.snapshot),
        bytes_freed: u64 = reply.bytes_freed,
    }

    /// The progress of a snapshot request.
    SnapshotProgress(progress: &pb::SnapshotProgress) {
        snapshot: Option<Snapshot> = optional(&progress.snapshot),
        /// The number of snapshots ahead of it in the queue.
        ahead: u32 = progress.ahead,
        /// Whether the snapshot is waiting for its job to start.
        job_starts: bool = progress.job_starts,
    }

    /// The events that all servers recorded for a snapshot, with a summary.
    Explanation(explanation: &pb::SnapshotExplanation) {
        id: String = explanation.id.clone(),
        summary: String = explanation.summary.clone(),
        hints: Vec<String> = explanation.hints.clone(),
        snapshot: Option<Snapshot> = optional(&explanation.snapshot),
        steps: Vec<SnapshotStep> = list(&explanation.steps),
        timeline: Vec<TimelineEvent> = list(&explanation.timeline),
        nodes: Vec<ExplainedNode> = list(&explanation.nodes),
    }

    /// A step of taking a snapshot.
    SnapshotStep(step: &pb::SnapshotStep) {
        name: String = step.name.clone(),
        at_us: u64 = step.at_us,
        took_us: u64 = step.took_us,
    }

    /// A log event about a snapshot or a job.
    TimelineEvent(event: &pb::TimelineEvent) {
        node: String = event.node.clone(),
        at_us: u64 = event.at_us,
        level: String = event.level.clone(),
        message: String = event.message.clone(),
        #[schema(value_type = BTreeMap<String, String>)]
        fields: Value = event.fields.iter().map(|field| (field.name.clone(), field.value.clone())).collect(),
    }

    /// A process that was asked for its events.
    ExplainedNode(node: &pb::ExplainedNode) {
        name: String = node.name.clone(),
        address: String = node.address.clone(),
        events: u32 = node.events,
        ahead_us: i64 = node.ahead_us,
        failure: Option<ErrorInfo> = optional(&node.failure),
    }

    /// The result of checking every byte of a snapshot.
    Verification((report, directory, inputs): (&Report, &str, &[pb::SnapshotInput])) {
        snapshot: String = report.manifest.snapshot.to_string(),
        #[schema(value_type = String)]
        kind: Value = json!(report.manifest.kind),
        directory: String = directory.to_owned(),
        /// Whether the snapshot is intact.
        whole: bool = report.findings() == 0,
        files: u64 = report.manifest.totals().files,
        files_whole: u64 = report.files_whole,
        blocks_whole: u64 = report.blocks_whole,
        rows: u64 = report.rows,
        bytes_read: u64 = report.bytes_read,
        #[schema(value_type = Vec<Object>)]
        damage: Value = json!(report.damage),
        damage_unlisted: u64 = report.damage_unlisted,
        foreign: Vec<String> = report.foreign.clone(),
        /// The state of the input in external systems. Omitted if there is none.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        inputs: Vec<SnapshotInput> = list(inputs),
    }

    /// An unreferenced resource that garbage collection found.
    Garbage(garbage: &pb::Garbage) {
        kind: String = garbage.kind.clone(),
        name: String = garbage.name.clone(),
        reason: String = garbage.reason.clone(),
        bytes: Option<u64> = garbage.bytes,
        /// `found`, `removed`, `kept` or `failed`.
        outcome: String = garbage.outcome.clone(),
        detail: String = garbage.detail.clone(),
    }
}

fn kind(is_savepoint: bool) -> String {
    if is_savepoint { "savepoint" } else { "checkpoint" }.to_owned()
}
