//! Runs the autoscaler of each job on its samples, requests its rescales, and reports its recommendations.

use std::collections::BTreeMap;

use weir_coordination::autoscaler::{self, Autoscaler, Reason, Recommendation};
use weir_coordination::diagnosis::Diagnosis;
use weir_coordination::leader::{Event as CoreEvent, Rescale};
use weir_coordination::metadata::{JobRecord, State};
use weir_proto::pb::client::v1 as pb;
use weir_service::metrics::TransientGauge;
use weir_types::Error;
use weir_types::ids::{JobId, Parallelism, RequestId};

use super::context::Context;
use super::sessions::Sessions;

/// The autoscaler of one job, with its latest results.
#[derive(Default)]
struct JobAutoscaler {
    policy: Autoscaler,
    recommendation: Option<Recommendation>,
    /// The latest rescale that the autoscaler has requested, and the reason why it has failed.
    request: Option<RequestId>,
    failure: Option<Error>,
}

/// The autoscalers of the jobs that have not ended.
#[derive(Default)]
pub(super) struct Autoscalers {
    jobs: BTreeMap<JobId, JobAutoscaler>,
    /// The rescales that have been decided, but not passed to the core.
    due: Vec<Rescale>,
}

impl Autoscalers {
    pub(super) fn observe(&mut self, cx: &Context, state: &State, job: &JobRecord, diagnosis: &Diagnosis) {
        let entry = self.jobs.entry(job.id.clone()).or_default();
        let slots = cx.core().scheduler().slots_within_reach(&job.id);
        let decision = autoscaler::evaluate(&mut entry.policy, cx.clock().now(), state, job, diagnosis, slots);
        entry.recommendation = Some(decision.recommendation);
        if decision.recommendation.reason == Reason::Balanced {
            entry.failure = None;
        }
        if let Some(Ok(to)) = decision.rescale_to.map(Parallelism::new)
            && let Ok(request) = RequestId::new(format!("autoscaler-{}", uuid::Uuid::new_v4().simple()))
        {
            tracing::info!(job = %job.id, %to, reason = decision.recommendation.message(), "rescaling automatically");
            entry.request = Some(request.clone());
            self.due.push(Rescale { request, job: job.id.clone(), to, tries_again: false });
        }
    }

    /// Requests the rescales that are due, and forgets the jobs that have ended.
    pub(super) fn request_rescales(&mut self, cx: &mut Context) {
        cx.state(|state| self.jobs.retain(|job, _| state.jobs.get(job).is_some_and(|job| !job.state.is_terminal())));
        for rescale in self.due.drain(..) {
            cx.dispatch(CoreEvent::Rescale(rescale));
        }
    }

    /// Records the outcome of a rescale, if the autoscaler has requested it.
    pub(super) fn on_rescaled(&mut self, request: &RequestId, job: &JobId, failure: Option<&Error>) {
        let Some(entry) = self.jobs.get_mut(job).filter(|entry| entry.request.as_ref() == Some(request)) else {
            return;
        };
        // Every viewer sees the failure.
        entry.failure = failure.cloned().map(Error::without_record_data);
        if let Some(error) = &entry.failure {
            tracing::warn!(%job, code = %error.code, %error, "an automatic rescale has failed");
        }
        let outcome = if failure.is_some() { "failed" } else { "completed" };
        metrics::counter!("weir_autoscaler_rescales_total", "outcome" => outcome).increment(1);
    }

    /// Returns a job's recommendation for clients, or `None` if the job has ended.
    pub(super) fn recommendation_view(&self, job: &JobRecord) -> Option<pb::ParallelismRecommendation> {
        if job.state.is_terminal() {
            return None;
        }
        let entry = self.jobs.get(&job.id);
        let unmeasured = Recommendation::unmeasured(job.parallelism_wanted.get(), Reason::Measuring);
        let recommendation = entry.and_then(|entry| entry.recommendation).unwrap_or(unmeasured);
        let mut message = recommendation.message();
        if let Some(error) = entry.and_then(|entry| entry.failure.as_ref()) {
            message += &format!(" The latest automatic rescale has failed: {}.", error.message);
        }
        Some(pb::ParallelismRecommendation {
            parallelism: recommendation.parallelism,
            reason: recommendation.reason.as_str().to_owned(),
            message,
            utilization: recommendation.utilization,
            automatic: autoscaler::is_automatic(job),
        })
    }

    /// Returns the gauges by which an external scaler sizes the cluster.
    pub(super) fn gauges(&self, cx: &Context, sessions: &Sessions) -> Vec<TransientGauge> {
        let slots = cx.state(|state| {
            let jobs = state.jobs.values().filter(|job| !job.state.is_terminal());
            let recommendation = |job: &JobRecord| self.jobs.get(&job.id).and_then(|entry| entry.recommendation);
            jobs.map(|job| autoscaler::slots_wanted(job, recommendation(job).as_ref())).sum::<u64>()
        });
        let sizes: Vec<u32> = sessions.task_managers_view(cx).iter().map(|task_manager| task_manager.slots).collect();
        let gauge = |name, value: u64| TransientGauge { name, labels: Vec::new(), value: value as f64 };
        let mut gauges = vec![gauge("weir_slots_wanted", slots)];
        gauges.push(gauge("weir_taskmanagers_wanted", autoscaler::task_managers_wanted(slots, &sizes)));
        gauges
    }
}
