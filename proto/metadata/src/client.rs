//! Converts the records of the JobManager to the messages that clients receive.

use weir_coordination::diagnosis::{Diagnosis, Finding, Measurements, RowTotals, Sample};
use weir_coordination::metadata::{
    Claim, DeletedRecord, Deleter, Deletion, Fallback, Origin, PassedOver, PolicyRecord, SnapshotEntry, UpdateStep,
};
use weir_proto::pb::client::v1 as client;
use weir_types::load::BadRows;
use weir_types::quota::QuotaLevel;
use weir_types::retention::{RetentionPolicy, Schedule};
use weir_types::snapshot::SnapshotKind;

use crate::pb;

/// Converts a [`Deletion`] to its client form.
pub fn deletion(deletion: &Deletion) -> client::Deletion {
    let (by, who) = match &deletion.by {
        Deleter::User(name) => ("user", name.clone()),
        Deleter::Policy(level) => ("policy", level.to_string()),
        Deleter::Eviction(savepoint) => ("eviction", savepoint.to_string()),
        Deleter::System => ("system", String::new()),
    };
    client::Deletion { at_ms: deletion.at.0, by: by.to_owned(), who }
}

/// Converts a [`DeletedRecord`] to its client form.
pub fn deleted_snapshot(record: &DeletedRecord) -> client::DeletedSnapshot {
    client::DeletedSnapshot {
        id: record.snapshot.to_string(),
        savepoint: record.kind == SnapshotKind::Savepoint,
        job: record.job.to_string(),
        job_name: record.job_name.clone(),
        owner: record.owner.clone(),
        namespace: record.namespace.clone(),
        name: record.name.clone().unwrap_or_default(),
        directory: record.directory.clone(),
        bytes: record.bytes,
        triggered_at_ms: record.triggered_at.0,
        deletion: Some(deletion(&record.deletion)),
        removed_at_ms: record.removed_at.0,
    }
}

/// Converts an entry whose files are still being deleted.
pub fn deleting_snapshot(entry: &SnapshotEntry) -> client::DeletedSnapshot {
    client::DeletedSnapshot {
        id: entry.id.to_string(),
        savepoint: entry.kind == SnapshotKind::Savepoint,
        job: entry.job.to_string(),
        job_name: entry.job_name.clone(),
        owner: entry.owner.clone(),
        namespace: entry.namespace.clone(),
        name: entry.annotations.name.clone().unwrap_or_default(),
        directory: entry.directory.clone(),
        bytes: entry.bytes,
        triggered_at_ms: entry.triggered_at.0,
        deletion: entry.deletion.as_ref().map(deletion),
        removed_at_ms: 0,
    }
}

/// Converts a policy to its client form. The caller fills in when the scheduled savepoints are due.
pub fn policy(level: &QuotaLevel, record: &PolicyRecord) -> client::Policy {
    let PolicyRecord { policy, set_at, set_by } = record.clone();
    let RetentionPolicy { keep_last, keep_for_ms, keep_labels, schedule } = policy;
    let (every_ms, cron) = match schedule {
        None => (None, None),
        Some(Schedule::EveryMs(ms)) => (Some(ms), None),
        Some(Schedule::Cron(expression)) => (None, Some(expression)),
    };
    client::Policy {
        level: level.to_string(),
        keep_last,
        keep_for_ms,
        keep_labels,
        every_ms,
        cron,
        set_at_ms: set_at.0,
        set_by,
        scheduled: Vec::new(),
        would_delete: Vec::new(),
    }
}

/// Converts a catalogue entry to its client form. The caller fills in the progress of an in-flight snapshot, its queue
/// position, its script and its holders.
pub fn snapshot(entry: &SnapshotEntry) -> client::Snapshot {
    let source = |source: &weir_types::snapshot::SourcePositions| {
        let uid = source.uid.clone();
        let cut = move |split: &weir_types::snapshot::SplitPosition| client::SourceCut {
            uid: uid.clone(),
            split: split.split.clone(),
            offset: split.offset,
            finished: split.finished,
        };
        source.splits.iter().map(cut).collect::<Vec<_>>()
    };
    let timings = |share: &weir_coordination::checkpoint::SubtaskShare| client::SubtaskTimings {
        chain: share.chain.0,
        index: share.index.0,
        start_delay_us: share.timings.start_delay_us,
        alignment_us: share.timings.alignment_us,
        sync_us: share.timings.sync_us,
        async_us: share.timings.async_us,
        bytes: share.bytes,
    };
    client::Snapshot {
        id: entry.id.to_string(),
        savepoint: entry.kind == SnapshotKind::Savepoint,
        job: entry.taken_of().to_string(),
        job_name: entry.job_name.clone(),
        owner: entry.owner.clone(),
        namespace: entry.namespace.clone(),
        state: entry.status().to_owned(),
        triggered_at_ms: entry.triggered_at.0,
        ended_at_ms: entry.ended_at.map_or(0, |at| at.0),
        directory: entry.directory.clone(),
        bytes: entry.bytes,
        rows: entry.rows,
        parallelism: entry.parallelism.get(),
        failure: entry.failure.as_ref().map(Into::into),
        trigger: entry.trigger.as_str().to_owned(),
        restored_from: entry.restored_from.clone().unwrap_or_default(),
        timings: entry.shares.iter().map(timings).collect(),
        sources: entry.sources.iter().flat_map(source).collect(),
        subtasks_acknowledged: entry.shares.len() as u32,
        subtasks_total: entry.subtasks,
        name: entry.annotations.name.clone().unwrap_or_default(),
        failures: entry.failures,
        first_failed_at_ms: entry.first_failed_at.map_or(0, |at| at.0),
        barrier: entry.barrier.0,
        queue_position: 0,
        note: entry.annotations.note.clone().unwrap_or_default(),
        labels: entry.annotations.labels.clone(),
        pinned: entry.annotations.pinned,
        started_at_ms: entry.started_at.map_or(0, |at| at.0),
        exclusive_bytes: entry.charged_bytes,
        plan_hash: entry.plan_hash.clone(),
        query: None,
        verified_at_ms: entry.verified.as_ref().map_or(0, |verified| verified.at.0),
        damage: entry.verified.as_ref().and_then(|verified| verified.damage.as_ref()).map(Into::into),
        unrestorable: entry.unrestorable.clone().unwrap_or_default(),
        deletion: entry.deletion.as_ref().map(deletion),
        deletion_refusal: None,
        deletion_can_be_forced: false,
        inputs: Vec::new(),
        holders: Vec::new(),
        evicted: Vec::new(),
        claim: entry.claim.as_ref().map(claim),
        verified_by: entry.verified.as_ref().map(|verified| verified.by.as_str().to_owned()).unwrap_or_default(),
        findings: entry.verified.as_ref().map_or(0, |verified| verified.findings),
        origin: entry.origin.as_ref().map(origin),
    }
}

/// Converts a [`Fallback`] to its client form.
pub fn fallback(fallback: &Fallback) -> client::Fallback {
    let Fallback { at, attempt, to, passed_over } = fallback;
    let passed =
        |passed: &PassedOver| client::PassedOver { snapshot: passed.snapshot.clone(), reason: passed.reason.clone() };
    client::Fallback {
        at_ms: at.0,
        attempt: attempt.0,
        to: to.clone(),
        passed_over: passed_over.iter().map(passed).collect(),
    }
}

/// Converts a [`Diagnosis`] to its client form.
pub fn activity(diagnosis: &Diagnosis) -> client::JobActivity {
    client::JobActivity {
        measurements: Some(measurements(diagnosis.measurements)),
        totals: Some(row_totals(diagnosis.totals)),
        finding: diagnosis.findings.first().map(finding),
    }
}

/// Converts a [`Measurements`] to its client form.
pub fn measurements(measurements: Measurements) -> client::Measurements {
    let Measurements {
        rows_in_per_second,
        rows_out_per_second,
        late_rows_per_second,
        busy,
        backpressured,
        lag,
        watermark_ms,
        watermark_delay_ms,
        skew,
        state_bytes,
        disk_bytes,
    } = measurements;
    client::Measurements {
        rows_in_per_second,
        rows_out_per_second,
        late_rows_per_second,
        busy,
        backpressured,
        lag,
        watermark_ms,
        watermark_delay_ms,
        skew,
        state_bytes,
        disk_bytes,
    }
}

/// Converts a [`RowTotals`] to its client form.
pub fn row_totals(RowTotals { rows_in, rows_out, late_rows, bad_rows, expiry }: RowTotals) -> client::RowTotals {
    let BadRows { skipped: skipped_rows, nulled: nulled_rows, dead_letters } = bad_rows;
    client::RowTotals {
        rows_in,
        rows_out,
        late_rows,
        skipped_rows,
        nulled_rows,
        dead_letters,
        expired_rows: expiry.expired_rows,
        unmatched_changes: expiry.unmatched_changes,
    }
}

/// Converts a [`Finding`] to its client form.
pub fn finding(finding: &Finding) -> client::Finding {
    client::Finding {
        kind: finding.kind.as_str().to_owned(),
        severity: finding.severity.as_str().to_owned(),
        message: finding.message.clone(),
        advice: finding.advice.to_owned(),
        operator: finding.operator.map(|id| id.0),
        subtask: finding.subtask.map(|index| index.0),
    }
}

/// Converts a [`Sample`] to its client form.
pub fn history_sample(sample: &Sample) -> client::HistorySample {
    client::HistorySample {
        at_ms: sample.at.0,
        rows_in_per_second: sample.rows_in_per_second.into(),
        rows_out_per_second: sample.rows_out_per_second.into(),
        busy: sample.busy.into(),
        backpressured: sample.backpressured.into(),
        lag: sample.lag.map(|lag| lag as u64),
        watermark_delay_ms: sample.watermark_delay_ms.map(|ms| ms as u64),
        skew: sample.skew.map(f64::from),
        state_bytes: sample.state_bytes as u64,
    }
}

/// Converts a [`UpdateStep`] to its client form.
pub fn update_step(step: &UpdateStep) -> client::UpdateStep {
    let UpdateStep { operator, action, detail } = step.clone();
    client::UpdateStep { operator, action, detail }
}

/// Converts a [`Claim`] to its client form.
pub fn claim(claim: &Claim) -> client::SnapshotClaim {
    let Claim { job, job_name, at } = claim;
    client::SnapshotClaim { job: job.to_string(), job_name: job_name.clone(), at_ms: at.0 }
}

/// Converts a [`Origin`] to its client form.
pub fn origin(origin: &Origin) -> client::SnapshotOrigin {
    let pb::Origin { cluster, snapshot, job, taken_at_ms, directory } = origin.into();
    client::SnapshotOrigin { cluster, snapshot, job, taken_at_ms, directory }
}
