//! Samples the diagnosis of all jobs for lists, charts and metrics, and builds its client representation.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_coordination::diagnosis::{
    DelayTracker, Diagnosis, History, JobStatus, JobTracker, OperatorDiagnosis, OperatorNode, build_progress, diagnose,
};
use weir_coordination::leader::JobCounters;
use weir_coordination::metadata::{CheckpointProblem, JobRecord, State, UpdateState};
use weir_metadata_proto::client as to_client;
use weir_proto::pb::client::v1 as pb;
use weir_types::ids::JobId;
use weir_types::job::JobState;
use weir_types::refresh::RefreshStatus;
use weir_types::time::Millis;

use super::autoscaling::Autoscalers;
use super::context::Context;
use super::job_metrics::{JobMetrics, JobSeries};
use super::views;
use crate::cluster::metadata;

/// The time for which a failure is reported as a finding.
const RECENT_FAILURE_MS: u64 = 60_000;

/// The latest sample of a job, and the earlier ones.
#[derive(Default)]
struct JobSamples {
    latest: Arc<Diagnosis>,
    history: History,
    delays: DelayTracker,
}

/// The sampled diagnoses of all jobs.
#[derive(Default)]
pub(super) struct Samples {
    samples: BTreeMap<JobId, JobSamples>,
    /// The autoscalers, which receive every sample.
    pub(super) autoscalers: Autoscalers,
}

impl Samples {
    /// Samples every job that has not ended. The history of an ended job is kept as long as its counters are.
    pub(super) fn sample_jobs(&mut self, cx: &Context) {
        let now = metadata::now();
        let all = &mut self.samples;
        all.retain(|job, _| cx.core().snapshots_of(job).is_some() || cx.core().tracker(job).is_some());
        let mut series = Vec::new();
        cx.state(|state| {
            let mut jobs: Vec<_> = cx.core().jobs().filter_map(|(job, _)| state.jobs.get(job)).collect();
            jobs.sort_by_key(|job| job.submitted_at);
            for job in jobs.into_iter().filter(|job| !job.state.is_terminal()) {
                let samples = all.entry(job.id.clone()).or_default();
                samples.latest = Arc::new(diagnose_job(cx, state, job));
                samples.history.record(now, &samples.latest);
                if job.defines_tables() {
                    let refreshed_at = state.newest_readable_snapshot(job).map(|entry| entry.triggered_at);
                    samples.delays.observe(&job.graph, &samples.latest, &state.outdated_tables(job), refreshed_at, now);
                }
                self.autoscalers.observe(cx, state, job, &samples.latest);
                // Interactive queries are short-lived, and each would leave new series in Prometheus.
                if !job.graph.is_query() {
                    series.push(JobSeries::new(job, Arc::clone(&samples.latest)));
                }
            }
        });
        weir_service::metrics::set_collector(Some(Arc::new(JobMetrics(series))));
    }

    /// Returns the delays and the progress of the jobs that refresh materialized tables.
    pub(super) fn refreshes_view(&self, cx: &Context) -> pb::ListRefreshesReply {
        cx.state(|state| {
            let status = |job: &JobRecord| {
                let is_updating = job.awaits_switch() || job.update_state() == Some(UpdateState::Switching);
                let is_building = is_updating || state.readable_snapshot(job).is_none();
                // The samples are too far apart for someone who is watching.
                let progress = is_building.then(|| build_progress(state, job, &diagnose_job(cx, state, job)));
                let delays = self.samples.get(&job.id).map(|samples| samples.delays.delays().to_vec());
                RefreshStatus {
                    job: job.id.clone(),
                    delays: delays.unwrap_or_default(),
                    progress: progress.unwrap_or_default(),
                }
            };
            let jobs = state.table_jobs().filter(|job| !job.state.is_terminal());
            pb::ListRefreshesReply { jobs: jobs.map(|job| status(job).into()).collect() }
        })
    }

    /// Returns the latest sample of a job. An ended job has one only if it has had late or bad rows.
    pub(super) fn activity_view(&self, cx: &Context, state: &State, job: &JobRecord) -> Option<pb::JobActivity> {
        if job.state.is_terminal() {
            return cx.core().has_row_counts(job).then(|| to_client::activity(&diagnose_job(cx, state, job)));
        }
        self.samples.get(&job.id).map(|samples| to_client::activity(&samples.latest))
    }

    /// Returns a diagnosis for clients, with the samples that are newer than `history_since_ms` if that is set.
    pub(super) fn diagnosis_view(
        &self,
        job: &JobRecord,
        diagnosis: Diagnosis,
        history_since_ms: Option<u64>,
    ) -> pb::JobDiagnosis {
        let no_history = History::default();
        let (history, since) = match self.samples.get(&job.id).zip(history_since_ms) {
            Some((samples, since_ms)) => (&samples.history, Millis(since_ms)),
            None => (&no_history, Millis(0)),
        };
        let operator = |(index, OperatorDiagnosis { node, measurements, totals })| pb::OperatorDiagnosis {
            id: node.id.0,
            chain: node.chain.0,
            name: node.name,
            kind: node.kind.as_str().to_owned(),
            uid: job.graph.operator(node.id).and_then(|operator| operator.uid.clone()),
            parallelism: node.parallelism,
            measurements: Some(to_client::measurements(measurements)),
            totals: Some(to_client::row_totals(totals)),
            history: history.of_operator(index, since).map(to_client::history_sample).collect(),
        };
        pb::JobDiagnosis {
            measurements: Some(to_client::measurements(diagnosis.measurements)),
            totals: Some(to_client::row_totals(diagnosis.totals)),
            findings: diagnosis.findings.iter().map(to_client::finding).collect(),
            operators: diagnosis.operators.into_iter().enumerate().map(operator).collect(),
            edges: job.graph.edges.iter().map(Into::into).collect(),
            history: history.of_job(since).map(to_client::history_sample).collect(),
        }
    }
}

/// Diagnoses a job from the latest heartbeats.
pub(super) fn diagnose_job(cx: &Context, state: &State, job: &JobRecord) -> Diagnosis {
    let now = metadata::now();
    let failure = job.failures.newest.iter().next_back();
    let failure = failure.filter(|failure| !job.state.is_terminal() && now.since(failure.at) < RECENT_FAILURE_MS);
    let problem = state.checkpoint_health(job, now).and_then(|health| health.problem);
    let status = JobStatus {
        now,
        running: matches!(job.state, JobState::Running | JobState::Stopping).then_some(job.attempt),
        placements: &job.placements,
        waiting_for: views::waiting_for(cx, job),
        recent_failure: failure.map(|failure| failure.error.code),
        schedule_failure: state.schedule_failure(job).map(|error| error.code),
        checkpoint_problem: problem
            .map(|(CheckpointProblem::Failing(cause) | CheckpointProblem::Stalled(cause))| cause.code),
    };
    // The log has the counts of a job that has not reported to this leader.
    let recorded = JobTracker::continuing(&job.graph, &job.row_counts, true);
    let no_counters = JobCounters::new();
    let counters = cx.core().counters(&job.id).unwrap_or(&no_counters);
    diagnose(OperatorNode::all(&job.graph), &status, Some((counters, cx.core().tracker(&job.id).unwrap_or(&recorded))))
}
