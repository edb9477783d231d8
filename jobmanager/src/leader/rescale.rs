//! Forwards clients' rescale requests to the core and sends the responses.

use weir_coordination::leader::{Event as CoreEvent, Rescale, checkpoint_of};
use weir_proto::pb::client::v1 as pb;
use weir_types::Result;
use weir_types::ids::{JobId, Parallelism, RequestId};

use super::context::Context;
use super::jobs;
use super::jobs::request_id;
use super::pending::{Pending, answer};
use super::snapshots::SnapshotRequests;
use crate::event::Answer;

/// The clients that wait for a rescale.
#[derive(Default)]
pub(super) struct Rescales {
    rescales: Pending<RequestId, pb::RescaleJobReply>,
}

impl Rescales {
    /// Handles a request to change a job's parallelism.
    pub(super) fn rescale(
        &mut self,
        cx: &mut Context,
        snapshot_requests: &mut SnapshotRequests,
        wanted: &pb::RescaleJobRequest,
        to: Answer<pb::RescaleJobReply>,
    ) {
        let rescale = match parse_rescale(cx, wanted) {
            Ok(rescale) => rescale,
            Err(error) => return answer(to, Err(error)),
        };
        let is_retry = self.rescales.contains(&rescale.request);
        self.rescales.add(rescale.request.clone(), to);
        if is_retry {
            return;
        }
        let tries_again =
            checkpoint_of(&rescale.request).is_ok_and(|checkpoint| snapshot_requests.tries_again(cx, &checkpoint));
        cx.dispatch(CoreEvent::Rescale(Rescale { tries_again, ..rescale }));
    }

    /// Responds to a finished rescale request with the job's old and new parallelism.
    pub(super) fn answer_rescale(
        &mut self,
        cx: &Context,
        request: &RequestId,
        job: &JobId,
        result: Result<Option<(Parallelism, Parallelism)>>,
    ) {
        let view = result.and_then(|rescaled| {
            cx.state(|state| {
                let record = state.job(job)?;
                let (from, to) = rescaled.map_or((0, record.parallelism_wanted), |(from, to)| (from.get(), to));
                Ok(pb::RescaleJobReply { job_id: job.to_string(), from, to: to.get(), attempt: record.attempt.0 })
            })
        });
        self.rescales.answer(request, &view);
    }
}

fn parse_rescale(cx: &mut Context, wanted: &pb::RescaleJobRequest) -> Result<Rescale> {
    let pb::RescaleJobRequest { request_id: id, job, namespace, parallelism } = wanted;
    let asked = pb::JobRequest {
        request_id: id.clone(),
        job: job.clone(),
        namespace: namespace.clone(),
        force: false,
        history_since_ms: None,
    };
    let request = request_id(id)?;
    Ok(Rescale {
        request,
        job: jobs::requested_job(cx, &asked)?,
        to: Parallelism::new(*parallelism)?,
        tries_again: false,
    })
}
