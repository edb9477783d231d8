//! Commits the arrival of each snapshot request of a user or a schedule, and its rejection if it is never reserved.

use weir_types::control::{SnapshotOutcome, ToTaskManager};
use weir_types::ids::{Attempt, BarrierId, JobId, Nonce, RequestId, SnapshotId};
use weir_types::{Code, Error};

use super::turn::Turn;
use super::{Core, Effect, Then};
use crate::checkpoint::{self, Request, Trigger, short};
use crate::metadata::{Arrival, Command, Evict, Reply, Reserve};

impl Core {
    /// Commits the arrival of a request, unless it is a step of another operation, which reports its outcome.
    pub(super) fn record_arrival(&mut self, turn: &mut Turn<'_>, job: &JobId, request: &Request) {
        let is_recorded = matches!(request.trigger, Trigger::User | Trigger::Stop(_) | Trigger::Scheduled);
        let Some(record) = turn.job(job).filter(|_| is_recorded && self.jobs.contains_key(job)) else { return };
        let nonce = self.names.next();
        let suffix = &nonce[nonce.len() - 8..];
        let Ok(snapshot) = SnapshotId::new(format!("{}-{}-r{suffix}", request.kind.prefix(), short(job))) else {
            return;
        };
        let config = self.snapshots_config(record);
        let reserve = Reserve {
            request: Some(request.id.clone()),
            directory: config.directory(job, &snapshot, Some(request)),
            snapshot,
            job: job.clone(),
            kind: request.kind,
            trigger: request.trigger,
            barrier: BarrierId(0),
            attempt: Attempt(0),
            nonce: Nonce(nonce),
            deadline: turn.now.machine.plus(request.timeout_ms.unwrap_or(config.timeout_ms)),
            owner: request.owner.clone(),
            annotations: request.annotations.clone(),
            plan_hash: String::new(),
            subtasks: 0,
            evict: if request.evict { Evict::OnAdmission } else { Evict::Never },
            estimate_bytes: 0,
        };
        self.arriving.insert(request.id.clone());
        turn.commit(Command::RecordArrival(Box::new(reserve)), Then::ArrivalRecorded(request.id.clone()));
    }

    /// Responds with a request's failure once the catalogue has an entry for it.
    pub(super) fn answer_failure(&self, turn: &mut Turn<'_>, request: RequestId, failure: Error) {
        if !self.arriving.contains(&request) && !turn.state.arrivals.contains_key(&request) {
            return turn.act(Effect::Answer(request, Err(failure)));
        }
        let then = Then::ArrivalRejected(request.clone(), Box::new(failure.clone()));
        turn.commit(Command::RejectArrival { request, failure }, then);
    }

    /// Reports a rejected request to its client, and in the logs of the job's servers.
    pub(super) fn on_arrival_rejected(&self, turn: &mut Turn<'_>, request: RequestId, error: Error, reply: Reply) {
        if let Some(snapshot) = reply.ok().and_then(|applied| applied.snapshot)
            && let Some(record) = turn.entry(&snapshot).and_then(|entry| turn.record(&entry.job))
        {
            let job = &record.id;
            tracing::warn!(%job, %snapshot, step = "refused", code = %error.code, %error, "snapshot refused");
            metrics::counter!("weir_snapshots_failed_total").increment(1);
            // Without an attempt and a barrier, the outcome cannot affect the snapshot in flight.
            let outcome = SnapshotOutcome {
                term: turn.term,
                job: job.clone(),
                attempt: Attempt(0),
                barrier: BarrierId(0),
                snapshot: snapshot.clone(),
                failure: Some(error.clone()),
            };
            for task_manager in self.scheduler.task_managers_of(job) {
                self.sessions.send(turn, &task_manager, ToTaskManager::SnapshotOutcome(outcome.clone()));
            }
            turn.touch(job);
            turn.act(Effect::NoteRefusal(record, snapshot, error.clone()));
        }
        turn.act(Effect::Answer(request, Err(error)));
    }

    /// Queues the requests that a previous leader had not reserved yet, in the order of their arrival.
    pub(super) fn resume_arrivals(&mut self, turn: &mut Turn<'_>) {
        let mut arrivals = Vec::from_iter(&turn.state.arrivals);
        arrivals.sort_by_key(|(_, arrival)| arrival.at);
        for (id, Arrival { reserve, .. }) in arrivals {
            let remaining_ms = reserve.deadline.since(turn.now.machine);
            if self.jobs.get(&reserve.job).is_none_or(|live| live.is_alone) {
                let error = Error::new(Code::FailedPrecondition, format!("job {} has ended", reserve.job));
                self.answer_failure(turn, id.clone(), error);
            } else if remaining_ms == 0 {
                let error = Error::new(Code::Timeout, "the request timed out while no JobManager was the leader");
                self.answer_failure(turn, id.clone(), error);
            } else {
                let request = Request {
                    id: id.clone(),
                    kind: reserve.kind,
                    trigger: reserve.trigger,
                    directory: reserve.directory.rsplit_once('/').map(|(parent, _)| parent.to_owned()),
                    timeout_ms: Some(remaining_ms),
                    owner: reserve.owner.clone(),
                    annotations: reserve.annotations.clone(),
                    evict: reserve.evict != Evict::Never,
                };
                self.coordinate(turn, &reserve.job, checkpoint::Event::Requested(request));
            }
        }
    }
}
