//! Views of jobs, their subtasks and their failures.

use std::collections::BTreeMap;

use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::common::v1 as common;

use crate::diagnosis::{JobActivity, JobDiagnosis, Measurements};
use crate::snapshots::{ExplainedNode, Snapshot, TimelineEvent};
use crate::{ErrorInfo, list, optional};

views! {
    /// The indexes and sequences that the targets of a replication lacked.
    Cutover(cutover: &pb::Cutover) {
        job_id: String = cutover.job_id.clone(),
        steps: Vec<CutoverStep> = list(&cutover.steps),
    }

    /// The copy of one index or sequence.
    CutoverStep(step: &pb::CutoverStep) {
        object: String = step.object.clone(),
        /// One of `planned`, `copied`, `skipped` and `failed`.
        outcome: String = step.outcome.clone(),
        statements: Vec<String> = step.statements.clone(),
        /// The reason why the object was skipped or has failed.
        error: Option<ErrorInfo> = optional(&step.error),
        /// The ways in which the copy behaves differently.
        warnings: Vec<String> = step.warnings.clone(),
    }

    /// The latest log events of a job.
    JobLog(log: &pb::JobLog) {
        job: String = log.job.clone(),
        /// The events of all processes, oldest first.
        events: Vec<TimelineEvent> = list(&log.events),
        nodes: Vec<ExplainedNode> = list(&log.nodes),
        /// Whether fields were removed because the caller may not read the job's input.
        redacted: bool = log.redacted,
    }

    /// The summary of a job.
    Job(job: &pb::JobSummary) {
        id: String = job.id.clone(),
        name: String = job.name.clone(),
        /// The final states are `FINISHED`, `STOPPED`, `SUSPENDED`, `CANCELLED` and `FAILED`.
        state: String = job.state().as_str_name().to_owned(),
        parallelism: u32 = job.parallelism,
        attempt: u32 = job.attempt,
        submitted_at_ms: u64 = job.submitted_at_ms,
        /// 0 if the job has not started.
        started_at_ms: u64 = job.started_at_ms,
        /// 0 if the job has not ended.
        ended_at_ms: u64 = job.ended_at_ms,
        owner: String = job.owner.clone(),
        namespace: String = job.namespace.clone(),
        restored_from: String = job.restored_from.clone(),
        parallelism_wanted: u32 = job.parallelism_wanted,
        parallelism_min: u32 = job.parallelism_min,
        /// The reasons why the job is not running.
        waiting_for: Vec<String> = job.waiting_for.clone(),
        /// The most recent failure.
        failure: Option<ErrorInfo> = optional(&job.failure),
        /// Whether the job's snapshots complete and its CDC tables are in sync. Null if the job has ended, unless it awaits a repair.
        healthy: Option<bool> = is_healthy(job),
        /// The reason why a CDC table needs a resync.
        out_of_sync: Option<ErrorInfo> = optional(&job.out_of_sync),
        /// The reason why the latest scheduled savepoint has failed.
        schedule_failure: Option<ErrorInfo> = optional(&job.schedule_failure),
        checkpoint_health: Option<CheckpointHealth> = optional(&job.checkpoints),
        activity: Option<JobActivity> = optional(&job.activity),
    }

    /// Whether the checkpoints of a job complete.
    CheckpointHealth(health: &pb::CheckpointHealth) {
        /// `OK`, `FAILING` or `STALLED`.
        status: String = health.status().as_str_name().to_owned(),
        cause: Option<ErrorInfo> = optional(&health.cause),
        consecutive_failures: u32 = health.consecutive_failures,
        last_completed: Option<String> = health.last_completed.clone(),
        last_completed_age_ms: Option<u64> = health.last_completed_age_ms,
    }

    /// A job with its subtasks, and its most recent failures and snapshots.
    JobDetail(job: &pb::JobDetail) {
        failures: Vec<JobFailure> = list(&job.failures),
        failures_total: u32 = job.failures_total,
        fallback: Option<Fallback> = optional(&job.fallback),
        job: Option<Job> = optional(&job.summary),
        chains: Vec<Chain> = list(&job.chains),
        snapshots: Vec<Snapshot> = list(&job.recent_snapshots),
        plan: String = job.plan.clone(),
        rows_in: u64 = job.rows_in,
        rows_out: u64 = job.rows_out,
        late_rows: u64 = job.late_rows,
        waiting_for: Vec<String> = job.waiting_for.clone(),
        diagnosis: Option<JobDiagnosis> = optional(&job.diagnosis),
        /// The commands that repair or continue a job that makes no progress.
        remedy: Option<String> = job.remedy.clone(),
        /// Why the last attempt to commit or abort the job's output has failed.
        output_error: Option<ErrorInfo> = optional(&job.output_error),
        /// The snapshot from which a job that has ended can be resumed.
        resume_snapshot: Option<String> = job.resume_snapshot.clone(),
        /// Null if the job has ended.
        recommendation: Option<ParallelismRecommendation> = optional(&job.recommendation),
    }

    /// The parallelism that suits a job's load.
    ParallelismRecommendation(recommendation: &pb::ParallelismRecommendation) {
        parallelism: u32 = recommendation.parallelism,
        /// A name such as `BALANCED`, `OVERLOADED` or `SLOW_SINK`.
        reason: String = recommendation.reason.clone(),
        message: String = recommendation.message.clone(),
        /// The fraction of the busiest slot's time that the input needs. Null until it has been measured.
        utilization: Option<f64> = recommendation.utilization,
        /// Whether the JobManager applies the recommendation.
        automatic: bool = recommendation.automatic,
    }

    /// The failure of a job attempt.
    JobFailure(failure: &pb::JobFailure) {
        at_ms: u64 = failure.at_ms,
        attempt: u32 = failure.attempt,
        chain: Option<u32> = failure.chain,
        chain_name: String = failure.chain_name.clone(),
        subtask: Option<u32> = failure.chain.map(|_| failure.index),
        task_manager: String = failure.task_manager_id.clone(),
        error: Option<ErrorInfo> = optional(&failure.error),
        /// `RESTART` or `FAIL`.
        followed: String = if failure.restart_after_ms.is_some() { "RESTART" } else { "FAIL" }.to_owned(),
        restart_after_ms: Option<u64> = failure.restart_after_ms,
    }

    /// An attempt that did not start from the newest snapshot.
    Fallback(fallback: &pb::Fallback) {
        at_ms: u64 = fallback.at_ms,
        attempt: u32 = fallback.attempt,
        to: String = fallback.to.clone(),
        passed_over: Vec<SkippedSnapshot> = list(&fallback.passed_over),
    }

    /// A snapshot that a fallback skipped.
    SkippedSnapshot(skipped: &pb::PassedOver) {
        snapshot: String = skipped.snapshot.clone(),
        reason: String = skipped.reason.clone(),
    }

    /// An operator chain.
    Chain(chain: &pb::Chain) {
        id: u32 = chain.id,
        name: String = chain.name.clone(),
        parallelism: u32 = chain.parallelism,
        subtasks: Vec<Subtask> = list(&chain.subtasks),
    }

    /// One parallel instance of a chain.
    Subtask(subtask: &pb::Subtask) {
        index: u32 = subtask.index,
        task_manager: String = subtask.task_manager_id.clone(),
        state: String = subtask.state.clone(),
        rows_in: u64 = subtask.rows_in,
        rows_out: u64 = subtask.rows_out,
        late_rows: u64 = subtask.late_rows,
        /// Null before the first watermark.
        watermark_ms: Option<i64> = watermark(subtask.watermark_ms),
        state_bytes: u64 = subtask.state_bytes,
        lag: Option<u64> = subtask.lag,
        busy_us: u64 = subtask.busy_us,
        backpressured_us: u64 = subtask.backpressured_us,
        measurements: Option<Measurements> = optional(&subtask.measurements),
        spill: SpillProgress = subtask.spill.unwrap_or_default().into(),
        splits: Vec<SplitProgress> = list(&subtask.splits),
        warnings: Vec<ErrorInfo> = list(&subtask.warnings),
    }

    /// The size of spilled state, and the disk reads that it causes.
    SpillProgress(spill: common::SpillProgress) {
        disk_bytes: u64 = spill.disk_bytes,
        lookups: u64 = spill.lookups,
        misses: u64 = spill.misses,
        read_bytes: u64 = spill.read_bytes,
    }

    /// A source split that is lagging or silent.
    SplitProgress(split: &common::SplitProgress) {
        split: String = split.split.clone(),
        lag: Option<u64> = split.lag,
        watermark_ms: Option<i64> = watermark(split.watermark_ms),
        silent_ms: Option<u64> = split.silent_ms,
    }

    /// A job that the cluster has accepted.
    SubmittedJob(job: &pb::SubmitReply) {
        id: String = job.job_id.clone(),
        name: String = job.name.clone(),
        warnings: Vec<String> = job.warnings.clone(),
    }

    /// A version of a job's script.
    JobVersion(version: &pb::JobVersion) {
        /// Counts the versions from 1, including those of the jobs that this job has resumed.
        number: u32 = version.number,
        /// `submission`, `import`, `update`, `rollback` or `resume`.
        cause: String = version.cause.clone(),
        since_ms: u64 = version.since_ms,
        /// The script, with its secrets masked.
        sql: String = version.sql.clone(),
        /// The settings that override the script's `SET` statements, with their secrets masked.
        options: BTreeMap<String, String> = version.options.clone(),
        /// For the current version, the results that lack the effect of an edit on earlier rows, and since when.
        partial: Vec<String> = version.partial.clone(),
        /// For the current version, what limits a rollback.
        warnings: Vec<String> = version.warnings.clone(),
    }

    /// The result of importing the jobs of a lost cluster.
    JobImport(reply: &pb::ImportJobsReply) {
        jobs: Vec<FoundJob> = list(&reply.jobs),
        warnings: Vec<String> = reply.warnings.clone(),
    }

    /// A job of another cluster that has snapshots in a directory.
    FoundJob(job: &pb::FoundJob) {
        id: String = job.id.clone(),
        name: String = job.name.clone(),
        namespace: String = job.namespace.clone(),
        owner: String = job.owner.clone(),
        cluster: String = job.cluster.clone(),
        /// The ids of its snapshots, newest first.
        snapshots: Vec<String> = job.snapshots.clone(),
        /// The directory of the newest snapshot.
        directory: String = job.directory.clone(),
        /// The time of the newest snapshot.
        taken_at_ms: u64 = job.taken_at_ms,
        /// `imported`, `skipped`, or `found` in a dry run.
        outcome: String = job.outcome.clone(),
        /// Why the job is skipped, or why resuming it could repeat output.
        remark: Option<String> = job.remark.clone(),
    }

    /// A change of a job's parallelism.
    Rescaling(reply: &pb::RescaleJobReply) {
        id: String = reply.job_id.clone(),
        /// 0 if the request is a retry of a completed one.
        from: u32 = reply.from,
        to: u32 = reply.to,
        /// The attempt that ends, unless the parallelism is unchanged.
        attempt: u32 = reply.attempt,
    }

    /// The plan or the progress of an update of a job's script.
    JobUpdate(update: &pb::JobUpdate) {
        job_id: String = update.job_id.clone(),
        /// Counts the job's updates from 1.
        number: u32 = update.number,
        /// `PLANNED`, `SAVING`, `REBUILDING`, `SWITCHING`, `COMPLETED`, `FAILED` or `CANCELLED`.
        state: String = update.state.clone(),
        /// The savepoint of the old version.
        savepoint: Option<String> = update.savepoint.clone(),
        /// When that savepoint is deleted, unless it is pinned.
        savepoint_expires_at_ms: Option<u64> = update.savepoint_expires_at_ms,
        steps: Vec<UpdateStep> = list(&update.steps),
        /// The progress of a running rebuild, as of the newest checkpoint.
        records_read: u64 = update.records_read,
        records_total: u64 = update.records_total,
        failure: Option<ErrorInfo> = optional(&update.failure),
        warnings: Vec<String> = update.warnings.clone(),
    }

    /// The effect of an update on one operator.
    UpdateStep(step: &pb::UpdateStep) {
        operator: String = step.operator.clone(),
        /// `kept`, `migrated`, `partial`, `rebuilt`, `replayed`, `added`, `corrected`, `filled`, `continued` or `removed`.
        action: String = step.action.clone(),
        detail: String = step.detail.clone(),
    }

    /// The job that a SQL statement started.
    StatementJob(job: &pb::StatementJob) {
        id: String = job.job_id.clone(),
        name: String = job.name.clone(),
        is_query: bool = job.is_query,
        /// Whether rows can be updated or retracted later.
        has_changes: bool = job.has_changes,
        /// Whether the query runs until its client disconnects.
        is_endless: bool = job.is_endless,
        /// The sort order, which the client must apply.
        order: Vec<SortColumn> = list(&job.order),
        /// The number of trailing columns that only sort or identify rows.
        hidden_columns: u32 = job.hidden_columns,
        /// The columns in which a retraction can differ from the row that it retracts.
        volatile_columns: Vec<u32> = job.volatile_columns.clone(),
        /// The number of rows at which the result is complete.
        limit: Option<u64> = job.limit,
        warnings: Vec<String> = job.warnings.clone(),
    }

    /// A sort key of a query's result.
    SortColumn(sort: &pb::SortColumn) {
        column: u32 = sort.column,
        descending: bool = sort.descending,
        nulls_first: bool = sort.nulls_first,
    }
}

/// Returns the distinct warnings that the sources of a job have reported, one sentence for each.
pub fn source_warnings(job: &pb::JobDetail) -> Vec<String> {
    let warnings = job.chains.iter().flat_map(|chain| &chain.subtasks).flat_map(|subtask| &subtask.warnings);
    let by_message: BTreeMap<_, _> = warnings.map(|warning| (&warning.message, warning)).collect();
    let sentence = |warning: &common::Error| match &warning.detail {
        Some(detail) => format!("{} ({detail})", warning.message),
        None => warning.message.clone(),
    };
    by_message.into_values().map(sentence).collect()
}

/// Returns `None` for the value that stands for the absence of a watermark.
fn watermark(watermark_ms: i64) -> Option<i64> {
    (watermark_ms != i64::MIN).then_some(watermark_ms)
}

/// Returns whether a job needs no attention, or `None` if it has ended and needs no repair.
pub(crate) fn is_healthy(job: &pb::JobSummary) -> Option<bool> {
    if job.awaits_repair {
        return Some(false);
    }
    job.checkpoints
        .as_ref()
        .map(|health| health.cause.is_none() && job.out_of_sync.is_none() && job.schedule_failure.is_none())
}
