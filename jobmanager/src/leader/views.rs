//! Builds the client representations of the cluster, its jobs and its snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use weir_coordination::checkpoint::Coordinator;
use weir_coordination::diagnosis::{Diagnosis, FindingKind};
use weir_coordination::metadata::{JobRecord, SnapshotEntry, State};
use weir_metadata_proto::client as to_client;
use weir_proto::pb::client::v1 as pb;
use weir_types::error::Facts;
use weir_types::graph::OperatorSpec;
use weir_types::ids::{JobId, Parallelism, SnapshotId, SubtaskId, SubtaskIndex};
use weir_types::job::{JobChange, JobFailure, JobState};
use weir_types::load::SubtaskLoad;
use weir_types::snapshot::SnapshotState;
use weir_types::{Error, Result};

use super::context::Context;
use super::diagnosis::Samples;
use super::health::health_view;
use super::sessions::Sessions;
use super::{diagnosis, health};

/// The number of recent snapshots in a job's details.
const RECENT_SNAPSHOTS: usize = 10;

pub(super) fn status_view(cx: &Context, sessions: &Sessions) -> pb::ClusterStatusReply {
    pb::ClusterStatusReply {
        cluster_id: cx.services().cluster.to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        term: cx.services().term.0,
        store_address: cx.services().config.store_address.clone(),
        checkpoint_root: cx.services().checkpoint_root.clone(),
        task_managers: sessions.task_managers_view(cx),
        postgres_address: cx.services().config.postgres.address.clone().unwrap_or_default(),
        security_warning: cx.services().config.security.warning(crate::daemon::UNSECURED).unwrap_or_default(),
    }
}

/// Returns a job's state in the scheduler, which can be ahead of its committed record unless that is final.
pub(super) fn job_state(cx: &Context, job: &JobId) -> Option<JobState> {
    let committed = cx.state(|state| state.jobs.get(job).map(|record| record.state));
    committed.filter(|state| state.is_terminal()).or_else(|| cx.core().scheduler().state(job)).or(committed)
}

pub(super) fn submitted_view(cx: &Context, job: Option<&JobId>) -> Result<pb::SubmitReply> {
    let job = job.ok_or_else(|| Error::invalid("the request id was already used for a different request"))?;
    cx.state(|state| {
        let record = state.job(job)?;
        Ok(pb::SubmitReply { job_id: record.id.to_string(), name: record.name.clone(), ..pb::SubmitReply::default() })
    })
}

pub(super) fn jobs_view(cx: &Context, samples: &Samples, request: &pb::ListJobsRequest) -> pb::ListJobsReply {
    let pb::ListJobsRequest { running, scheduled, ended, ref namespace } = *request;
    let all = !running && !scheduled && !ended;
    let wanted = |state: JobState| match state {
        JobState::Created | JobState::Restarting => scheduled,
        JobState::Starting | JobState::Running | JobState::Stopping | JobState::Cancelling | JobState::Failing => {
            running
        }
        JobState::Finished | JobState::Stopped | JobState::Cancelled | JobState::Failed | JobState::Suspended => ended,
    };
    let is_listed = |job: &JobRecord| {
        // Hide ended queries, whose clients have already received the rows or the error.
        let is_past = job.state.is_terminal() && job.graph.is_query();
        !is_past && (all || wanted(job.state)) && namespace.as_ref().is_none_or(|namespace| job.namespace == *namespace)
    };
    let mut jobs: Vec<pb::JobSummary> = cx.state(|state| {
        state.jobs.values().filter(|job| is_listed(job)).map(|job| listed(cx, samples, state, job)).collect()
    });
    jobs.sort_by_key(|job| job.submitted_at_ms);
    pb::ListJobsReply { jobs }
}

/// Returns the reasons why a job is not running or not making progress.
pub(super) fn waiting_for(cx: &Context, record: &JobRecord) -> Vec<String> {
    if record.output.ending.is_some() {
        return vec![output_wait(cx, record)];
    }
    let mut waits = cx.core().scheduler().waiting_for(cx.clock().now(), &record.id);
    if record.output.pending.is_some() && (record.state.is_terminal() || cx.core().output_error(&record.id).is_some()) {
        waits.push(output_wait(cx, record));
    }
    waits.extend(cx.core().unread(&record.id));
    if record.graph.options.holds_input && record.next_update().is_ok() {
        waits
            .push("the update for which it was resumed; repeat that command, or suspend and resume the job".to_owned());
    }
    let lacks_store = cx.services().store_is_away.load(Ordering::Relaxed) && record.graph.has_streams();
    if lacks_store && !record.state.is_terminal() {
        waits.push(format!("the stream store at {}, which does not answer", cx.services().config.store_address));
    }
    waits
}

/// Describes the commit or abort that a job is waiting for, with the error of the last attempt.
fn output_wait(cx: &Context, record: &JobRecord) -> String {
    let commits = record.output.pending.as_ref().is_some_and(|pending| pending.commit.is_some());
    let is_stopped = record.output.ending == Some(JobChange::EndStopped);
    let mut wait =
        if commits || is_stopped { "its output to be committed" } else { "its open transactions to be aborted" }
            .to_owned();
    let error = cx.core().output_error(&record.id).map(|error| error.clone().without_record_data());
    let is_deferred = error.as_ref().is_some_and(|error| error.facts.as_deref() == Some(&Facts::CommitDeferred));
    if record.state == JobState::Running && record.output.ending.is_none() && !is_deferred {
        wait += ", which pauses its checkpoints";
    }
    // Every viewer sees this text.
    match error {
        Some(error) => format!("{wait}: {}", error.detail.as_deref().unwrap_or(&error.message)),
        None => wait,
    }
}

/// Returns a job's summary, including its checkpoint health and its reasons for waiting.
fn listed(cx: &Context, samples: &Samples, state: &State, record: &JobRecord) -> pb::JobSummary {
    pb::JobSummary {
        waiting_for: waiting_for(cx, record),
        checkpoints: health_view(state, record),
        out_of_sync: health::out_of_sync(cx, record).map(|warning| (&warning.without_record_data()).into()),
        schedule_failure: state.schedule_failure(record).map(Into::into),
        awaits_repair: state.awaits_repair(record, crate::cluster::metadata::now()),
        activity: samples.activity_view(cx, state, record),
        ..summary(record)
    }
}

fn summary(record: &JobRecord) -> pb::JobSummary {
    let restored = record.restore.as_ref().map(|restore| match &restore.snapshot {
        Some(snapshot) => snapshot.to_string(),
        None => restore.directory.clone(),
    });
    pb::JobSummary {
        id: record.id.to_string(),
        name: record.name.clone(),
        state: pb::JobState::from(record.state).into(),
        parallelism: record.graph.options.parallelism.get(),
        attempt: record.attempt.0,
        submitted_at_ms: record.submitted_at.0,
        started_at_ms: record.started_at.map_or(0, |at| at.0),
        ended_at_ms: record.ended_at.map_or(0, |at| at.0),
        owner: record.owner.clone(),
        namespace: record.namespace.clone(),
        failure: record.failures.last().map(Into::into),
        restored_from: restored.unwrap_or_default(),
        parallelism_wanted: record.parallelism_wanted.get(),
        parallelism_min: record.graph.options.parallelism_min.map_or(0, Parallelism::get),
        waiting_for: Vec::new(),
        checkpoints: None,
        out_of_sync: None,
        schedule_failure: None,
        awaits_repair: false,
        holds_input: record.graph.options.holds_input,
        activity: None,
    }
}

pub(super) fn job_view(
    cx: &Context,
    samples: &Samples,
    job: &JobId,
    history_since_ms: Option<u64>,
) -> Result<pb::JobDetail> {
    cx.state(|state| {
        let record = state.job(job)?;
        let diagnosis = diagnosis::diagnose_job(cx, state, record);
        let chains = chains_view(cx, record, &diagnosis);
        let chain_of = record.graph.chain_of_each();
        let sum = |wanted: fn(&OperatorSpec) -> bool, count: fn(&pb::Subtask) -> u64| {
            let operators = record.graph.operators.iter().filter(|operator| wanted(&operator.spec));
            let of: BTreeSet<u32> = operators.filter_map(|operator| Some(chain_of.get(&operator.id)?.0.0)).collect();
            let chains = chains.iter().filter(|chain| of.contains(&chain.id));
            chains.flat_map(|chain| &chain.subtasks).map(count).sum::<u64>()
        };
        let recent = state.snapshots_of(job);
        Ok(pb::JobDetail {
            summary: Some(listed(cx, samples, state, record)),
            rows_in: sum(|spec| matches!(spec, OperatorSpec::Source(_)), |subtask| subtask.rows_in),
            rows_out: sum(|spec| matches!(spec, OperatorSpec::Sink(_)), |subtask| subtask.rows_out),
            late_rows: sum(|_| true, |subtask| subtask.late_rows),
            recent_snapshots: recent.iter().rev().take(RECENT_SNAPSHOTS).map(|entry| view(cx, state, entry)).collect(),
            plan: weir_sql::with_current_parallelism(&record.plan, &record.graph),
            waiting_for: waiting_for(cx, record),
            fallback: record.fallback.as_ref().map(to_client::fallback),
            failures: failures_view(record, &chains),
            output_error: cx.core().output_error(&record.id).map(Into::into),
            remedy: super::suspension::remedy_view(state, record),
            resume_snapshot: state.resume_point(record).ok().flatten().map(|point| point.name()),
            recommendation: samples.autoscalers.recommendation_view(record),
            failures_total: record.failures.total,
            diagnosis: Some(samples.diagnosis_view(record, diagnosis, history_since_ms)),
            chains,
        })
    })
}

fn chains_view(cx: &Context, record: &JobRecord, diagnosis: &Diagnosis) -> Vec<pb::Chain> {
    let counters = cx.core().counters(&record.id);
    let placed: BTreeMap<_, _> = record.placements.iter().map(|at| ((at.chain, at.index), at)).collect();
    let mut chains = Vec::new();
    for chain in record.graph.chains() {
        let mut subtasks = Vec::with_capacity(chain.parallelism.get() as usize);
        for index in (0..chain.parallelism.get()).map(SubtaskIndex) {
            let placement = placed.get(&(chain.id, index));
            let id = SubtaskId { job: record.id.clone(), chain: chain.id, index, attempt: record.attempt };
            // Ignore the counters of earlier attempts.
            let progress = counters
                .and_then(|counters| counters.get(&(chain.id, index)))
                .filter(|progress| progress.subtask.attempt == record.attempt);
            let load = progress.and_then(|progress| progress.load.as_ref());
            let is_skewed = diagnosis.findings.iter().any(|finding| {
                let is_here = finding.operator.is_some_and(|operator| chain.operators.contains(&operator));
                finding.kind == FindingKind::Skew && is_here && finding.subtask == Some(index)
            });
            // Unlike a finding, the detail of a warning is shown only to those who may read the job's input.
            let key = load.and_then(|load| load.frequent_key.as_ref()).filter(|_| is_skewed);
            let skew = key.map(|key| Error::invalid("one key has a large share of the rows").with_detail(key));
            subtasks.push(pb::Subtask {
                index: index.0,
                task_manager_id: placement.map(|p| p.task_manager.to_string()).unwrap_or_default(),
                state: cx.core().scheduler().subtask_state(&id).unwrap_or_else(|| ended_state(record)).to_owned(),
                rows_in: progress.map_or(0, |progress| progress.rows_in),
                rows_out: progress.map_or(0, |progress| progress.rows_out),
                late_rows: progress.map_or(0, |progress| progress.late_rows),
                watermark_ms: progress.map_or(i64::MIN, |progress| progress.watermark_ms),
                state_bytes: progress.map_or(0, |progress| progress.state_bytes),
                spill: progress.map(|progress| progress.spill.into()),
                lag: progress.and_then(|progress| progress.lag),
                measurements: diagnosis.subtasks.get(&(chain.id, index)).copied().map(to_client::measurements),
                busy_us: load.map_or(0, |load| load.busy_us),
                backpressured_us: load.map_or(0, SubtaskLoad::backpressured_us),
                splits: progress.iter().flat_map(|progress| &progress.splits).map(Into::into).collect(),
                warnings: progress
                    .iter()
                    .flat_map(|progress| &progress.warnings)
                    .chain(&skew)
                    .map(Into::into)
                    .collect(),
            });
        }
        let names = chain.operators.iter().filter_map(|id| record.graph.operator(*id));
        chains.push(pb::Chain {
            id: chain.id.0,
            name: names.map(|operator| operator.name.as_str()).collect::<Vec<_>>().join(" → "),
            parallelism: chain.parallelism.get(),
            subtasks,
        });
    }
    chains
}

pub(super) fn view(cx: &Context, state: &State, entry: &SnapshotEntry) -> pb::Snapshot {
    let mut view = to_client::snapshot(entry);
    cx.services().inputs.snapshot_status(state, entry).clone_into(&mut view.state);
    view.inputs = super::input_views::snapshot_inputs(&cx.services().inputs, entry);
    view.exclusive_bytes = view.exclusive_bytes.saturating_add(state.shared.exclusive_bytes(&entry.job, &entry.id));
    let in_flight = cx.core().snapshots_of(&entry.job).and_then(Coordinator::in_flight);
    if let Some((_, acknowledged)) = in_flight.filter(|(reservation, _)| reservation.snapshot == entry.id) {
        view.subtasks_acknowledged = acknowledged;
    }
    if entry.state == SnapshotState::Queued {
        view.queue_position = state.queue_position(&entry.id).map_or(0, |position| position as u32);
    }
    view
}

pub(super) fn snapshot_view(cx: &Context, snapshot: &SnapshotId) -> Result<pb::Snapshot> {
    cx.state(|state| {
        let missing = || Error::not_found(format!("snapshot {snapshot} is not in the catalogue"));
        let mut view = state.snapshots.get(snapshot).map(|entry| view(cx, state, entry)).ok_or_else(missing)?;
        view.evicted = super::catalogue::evicted_for(state, snapshot);
        Ok(view)
    })
}

/// Returns a job's most recent failures, newest first.
fn failures_view(record: &JobRecord, chains: &[pb::Chain]) -> Vec<pb::JobFailure> {
    let view = |failure: &JobFailure| {
        let chain = failure.subtask.and_then(|(id, _)| chains.iter().find(|chain| chain.id == id.0));
        let chain_name = chain.map(|chain| chain.name.clone()).unwrap_or_default();
        pb::JobFailure { chain_name, ..failure.into() }
    };
    record.failures.newest.iter().rev().map(view).collect()
}

/// Returns the subtask state to show for a job that the scheduler no longer tracks. For a failed job, only the logs
/// have the outcome of each subtask.
fn ended_state(record: &JobRecord) -> &'static str {
    match record.state {
        JobState::Finished | JobState::Stopped => "FINISHED",
        JobState::Cancelled | JobState::Failing | JobState::Failed | JobState::Suspended if record.attempt.0 > 0 => {
            "CANCELLED"
        }
        _ => "",
    }
}
