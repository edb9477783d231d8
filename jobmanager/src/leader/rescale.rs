//! Forwards clients' rescale requests to the core and sends the responses.

use weir_coordination::leader::{Event as Decide, Rescale, checkpoint_of};
use weir_proto::pb::client::v1 as pb;
use weir_types::Result;
use weir_types::ids::{JobId, Parallelism, RequestId};

use super::jobs::request_id;
use super::{Leader, answer};
use crate::event::Answer;

impl Leader {
    /// Handles a request to change a job's parallelism.
    pub(super) fn rescale(&mut self, wanted: &pb::RescaleJobRequest, to: Answer<pb::RescaleJobReply>) {
        let rescale = match self.parse_rescale(wanted) {
            Ok(rescale) => rescale,
            Err(error) => return answer(to, Err(error)),
        };
        let waiting = self.rescales.entry(rescale.request.clone()).or_default();
        waiting.push(to);
        if waiting.len() > 1 {
            return;
        }
        let tries_again = checkpoint_of(&rescale.request).is_ok_and(|checkpoint| self.tries_again(&checkpoint));
        self.tell(Decide::Rescale(Rescale { tries_again, ..rescale }));
    }

    fn parse_rescale(&mut self, wanted: &pb::RescaleJobRequest) -> Result<Rescale> {
        let pb::RescaleJobRequest { request_id: id, job, namespace, parallelism } = wanted;
        let asked = pb::JobRequest {
            request_id: id.clone(),
            job: job.clone(),
            namespace: namespace.clone(),
            force: false,
            history_since_ms: None,
        };
        let request = request_id(id)?;
        Ok(Rescale { request, job: self.wanted(&asked)?, to: Parallelism::new(*parallelism)?, tries_again: false })
    }

    /// Responds to a finished rescale request with the job's old and new parallelism.
    pub(super) fn answer_rescale(
        &mut self,
        request: &RequestId,
        job: &JobId,
        result: Result<Option<(Parallelism, Parallelism)>>,
    ) {
        let view = result.and_then(|rescaled| {
            self.state(|state| {
                let record = state.job(job)?;
                let (from, to) = rescaled.map_or((0, record.parallelism_wanted), |(from, to)| (from.get(), to));
                Ok(pb::RescaleJobReply { job_id: job.to_string(), from, to: to.get(), attempt: record.attempt.0 })
            })
        });
        for to in self.rescales.remove(request).unwrap_or_default() {
            answer(to, view.clone());
        }
    }
}
