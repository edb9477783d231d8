//! Rescales: a job goes on at another parallelism, because somebody wants that.
//!
//! Invariant: a checkpoint comes first, on the same governed way as any other, so that little is processed again; without it
//! the job is not touched.

use weir_types::graph::JobGraph;
use weir_types::ids::{JobId, Parallelism, RequestId, SnapshotId};
use weir_types::job::JobState;
use weir_types::snapshot::{SnapshotKind, SnapshotState};
use weir_types::{Code, Error, Result};

use super::event::{Effect, Then};
use super::turn::Turn;
use super::{Awaited, Core};
use crate::checkpoint::Trigger;
use crate::metadata::{Command, Reply};
use crate::scheduler;

/// What a user wants of a job's parallelism.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rescale {
    /// The client's name for the request.
    pub request: RequestId,
    /// The job.
    pub job: JobId,
    /// Its parallelism.
    pub to: Parallelism,
    /// Its checkpoint has failed before, and whoever asks knows that: there is to be another one.
    pub tries_again: bool,
}

/// One that waits for its checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rescaling {
    pub(super) request: RequestId,
    pub(super) job: JobId,
    from: Parallelism,
    to: Parallelism,
}

/// The request for the checkpoint of a rescale: a retry finds that, too.
///
/// # Errors
/// If the name of the rescale's request is too long for that.
pub fn checkpoint_of(rescale: &RequestId) -> Result<RequestId> {
    RequestId::new(format!("rescale-{rescale}"))
}

impl Core {
    /// A user wants another parallelism.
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
            // It runs like that already: only what it is to have may be different.
            Ok((from, _)) if from == to => commit(turn, Rescaling { request, job, from, to }),
            Ok((from, checkpoint)) => {
                self.take_first(turn, checkpoint, Rescaling { request, job, from, to }, tries_again);
            }
        }
    }

    /// Whether a job can be rescaled now; its parallelism.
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
        let slots = self.scheduler.slots_within_reach(job);
        // With a minimum it takes what is there, if that is more than it has.
        let gains = least.is_some() && slots > width(graph);
        let needed = width(&graph.clone().at_parallelism(to)?);
        if slots < needed && !gains {
            return Err(Error::new(
                Code::ResourceExhausted,
                format!("job {job} needs {needed} slots at parallelism {to}"),
            )
            .with_detail(format!("available slots, including the job's own: {slots}"))
            .with_hint(
                "Start more TaskManagers first; a job submitted with --min-parallelism uses the available slots.",
            ));
        }
        Ok(current)
    }

    /// Takes the checkpoint, or finds the one that an earlier try has taken.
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
            // Its end will be heard of.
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

    /// The checkpoint of a rescale is complete, or there is none.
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
        // Somebody else may have asked for another one since.
        turn.act(Effect::Rescaled { request, job, result: reply.map(|_| Some((from, to))) });
    }

    /// A snapshot is complete, or has failed, that an earlier JobManager may have begun for a rescale which was asked for again.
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
