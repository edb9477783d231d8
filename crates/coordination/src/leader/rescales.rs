//! Handles user requests to change the parallelism of a running job.
//!
//! Invariant: a checkpoint is taken first, so that little input is reprocessed. It is subject to the same limits as any
//! other checkpoint. If it fails, the job is left unchanged.

use weir_types::graph::JobGraph;
use weir_types::ids::{JobId, Parallelism, RequestId, SnapshotId};
use weir_types::job::JobState;
use weir_types::snapshot::{SnapshotKind, SnapshotState};
use weir_types::spelling::plural;
use weir_types::{Code, Error, Result};

use super::event::{Effect, Then};
use super::turn::Turn;
use super::{Awaited, Core};
use crate::checkpoint::Trigger;
use crate::metadata::{Command, Reply};
use crate::scheduler;

/// A user's request to rescale a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rescale {
    /// The request id that the client chose.
    pub request: RequestId,
    /// The job.
    pub job: JobId,
    /// The requested parallelism.
    pub to: Parallelism,
    /// Whether to take a new checkpoint, because the client knows that this request's earlier one failed.
    pub tries_again: bool,
}

/// A rescale that is waiting for its checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rescaling {
    pub(super) request: RequestId,
    pub(super) job: JobId,
    from: Parallelism,
    to: Parallelism,
}

/// Derives the request id of a rescale's checkpoint, so that a retry finds the same checkpoint.
///
/// # Errors
/// If the derived id is too long.
pub fn checkpoint_of(rescale: &RequestId) -> Result<RequestId> {
    RequestId::new(format!("rescale-{rescale}"))
}

impl Core {
    /// Handles a rescale request.
    pub(super) fn rescale(&mut self, turn: &mut Turn<'_>, wanted: Rescale) {
        let Rescale { request, job, to, tries_again } = wanted;
        if let Some(answered) = turn.state.requests.get(&request) {
            let result = answered.reply.clone().map(|_| None);
            return turn.act(Effect::Rescaled { request, job, result });
        }
        let is_known = |awaited: &Awaited| matches!(awaited, Awaited::Rescale(other) if other.request == request);
        if self.awaited.values().any(is_known) {
            return;
        }
        let checked = self.check_rescale(turn, &job, to).and_then(|from| Ok((from, checkpoint_of(&request)?)));
        match checked {
            Err(error) => turn.act(Effect::Rescaled { request, job, result: Err(error) }),
            // The job already runs with this parallelism, so only its target parallelism may need to change.
            Ok((from, _)) if from == to => commit(turn, Rescaling { request, job, from, to }),
            Ok((from, checkpoint)) => {
                self.take_first(turn, checkpoint, Rescaling { request, job, from, to }, tries_again);
            }
        }
    }

    /// Checks that a job can be rescaled now, and returns its current parallelism.
    fn check_rescale(&self, turn: &Turn<'_>, job: &JobId, to: Parallelism) -> Result<Parallelism> {
        let state = self.scheduler.state(job).or_else(|| turn.job(job).map(|record| record.state));
        if state != Some(JobState::Running) {
            let state = state.map(JobState::as_str).unwrap_or_default();
            return Err(Error::new(Code::FailedPrecondition, format!("job {job} is {state}, not RUNNING")).with_hint(
                "Only a running job can be rescaled; a job that has ended can be run again at any parallelism.",
            ));
        }
        if let Some(awaited) = self.scheduler.waiting_for(turn.now.clock, job).first() {
            return Err(Error::unavailable(format!("job {job} has not been taken over yet"))
                .with_detail(format!("waiting: {awaited}"))
                .with_hint("Try again in a moment."));
        }
        if self.awaited.values().any(|awaited| matches!(awaited, Awaited::Rescale(other) if other.job == *job)) {
            return Err(Error::new(Code::FailedPrecondition, format!("job {job} is already being rescaled")));
        }
        let graph = &turn.state.job(job)?.graph;
        let current = graph.options.parallelism;
        let least = graph.options.parallelism_min;
        if let Some(least) = least.filter(|least| to < *least) {
            return Err(Error::invalid(format!("job {job} requires a parallelism of at least {least}"))
                .with_hint("The minimum is set by the job's option 'parallelism.min'."));
        }
        // The log decides again, but this check avoids a needless checkpoint.
        turn.state.check_rescale_quota(job, to)?;
        let slots = self.scheduler.slots_within_reach(job);
        // A job with a minimum parallelism accepts fewer slots than it needs, if they are more than it has now.
        let gains = least.is_some() && slots > width(graph);
        let needed = width(&graph.clone().at_parallelism(to)?);
        if slots < needed && !gains {
            return Err(Error::new(
                Code::ResourceExhausted,
                format!("job {job} needs {} at parallelism {to}", plural(needed, "slot")),
            )
            .with_detail(format!("available slots, including the job's own: {slots}"))
            .with_hint(
                "Start more TaskManagers first; a job submitted with --min-parallelism uses the available slots.",
            ));
        }
        Ok(current)
    }

    /// Requests the rescale's checkpoint, or reuses that of an earlier try.
    fn take_first(&mut self, turn: &mut Turn<'_>, id: RequestId, rescaling: Rescaling, tries_again: bool) {
        let job = rescaling.job.clone();
        let known = turn.state.requests.get(&id).filter(|_| !tries_again).map(|answered| answered.reply.clone());
        self.awaited.insert(id.clone(), Awaited::Rescale(rescaling));
        let Some(known) = known else {
            return self.request(turn, &job, id, SnapshotKind::Checkpoint, Trigger::Rescale);
        };
        let entry = known.map(|applied| applied.snapshot.and_then(|snapshot| turn.entry(&snapshot)));
        let result = match entry.map(|entry| entry.map(|entry| (entry.state, entry))) {
            Err(error) => Err(error),
            Ok(Some((SnapshotState::Completed, entry))) => Ok(entry.id.clone()),
            // `snapshot_ended` continues the rescale when the checkpoint ends.
            Ok(Some((SnapshotState::Queued | SnapshotState::InProgress, _))) => return,
            Ok(entry) => Err(entry.and_then(|(_, entry)| entry.failure.clone()).unwrap_or_else(|| {
                Error::new(
                    Code::FailedPrecondition,
                    "the checkpoint taken for an earlier try of this request no longer exists",
                )
                .with_hint("Retry with a different request id.")
            })),
        };
        self.answer(turn, id, result);
    }

    /// Continues or rejects a rescale when its checkpoint has completed or failed.
    pub(super) fn on_rescale_snapshot(
        &mut self,
        turn: &mut Turn<'_>,
        rescaling: Rescaling,
        result: Result<SnapshotId>,
    ) {
        let job = &rescaling.job;
        match result {
            Ok(snapshot) => {
                tracing::info!(%job, %snapshot, "rescaling");
                turn.reach("rescale.snapshot");
                commit(turn, rescaling);
            }
            Err(error) => {
                tracing::warn!(%job, code = %error.code, %error, "not rescaled: there is no checkpoint");
                let Rescaling { request, job, .. } = rescaling;
                turn.act(Effect::Rescaled { request, job, result: Err(error) });
            }
        }
    }

    pub(super) fn on_rescaled(&mut self, turn: &mut Turn<'_>, rescaling: Rescaling, reply: Reply) {
        let Rescaling { request, job, from, to } = rescaling;
        if reply.is_ok() {
            tracing::info!(%job, %from, %to, "the job is rescaled");
            turn.reach("rescale.wanted");
            self.schedule(turn, scheduler::Event::Rescale(job.clone(), to));
            turn.touch(&job);
        }
        // Report this request's values, because another rescale may have been requested since.
        turn.act(Effect::Rescaled { request, job, result: reply.map(|_| Some((from, to))) });
    }

    /// Announces that a snapshot has completed or failed. Also continues a retried rescale that waits for it, since a
    /// previous JobManager may have started the snapshot.
    pub(super) fn snapshot_ended(&mut self, turn: &mut Turn<'_>, snapshot: SnapshotId) {
        let is_of = |id: &&RequestId| {
            let answered = turn.state.requests.get(id).and_then(|answered| answered.reply.as_ref().ok());
            answered.is_some_and(|applied| applied.snapshot.as_ref() == Some(&snapshot))
        };
        let rescales = self.awaited.iter().filter(|(_, awaited)| matches!(awaited, Awaited::Rescale(_)));
        let waits = rescales.map(|(id, _)| id).find(is_of).cloned();
        if let Some((id, entry)) = waits.zip(turn.entry(&snapshot)) {
            let result = entry.failure.clone().map_or_else(|| Ok(snapshot.clone()), Err);
            self.answer(turn, id, result);
        }
        turn.act(Effect::SnapshotEnded(snapshot));
    }
}

fn commit(turn: &mut Turn<'_>, rescaling: Rescaling) {
    let Rescaling { request, job, to, .. } = &rescaling;
    let command = Command::Rescale { request: Some(request.clone()), job: job.clone(), parallelism: *to };
    turn.commit(command, Then::Rescaled(Box::new(rescaling)));
}

/// The slots that a job needs.
fn width(graph: &JobGraph) -> usize {
    graph.chains().iter().map(|chain| chain.parallelism.get() as usize).max().unwrap_or(0)
}
