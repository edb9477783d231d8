//! The part of the task loop that takes a barrier from its trigger to the outcome of its snapshot.
//!
//! This module finds the obstacles that a barrier meets. [`admit`] decides what the barrier does about them.

use tokio::time::Instant;
use tracing::{debug, info};
use weir_operators::element::Watermark;
use weir_operators::operator::Progress;
use weir_types::ids::BarrierId;
use weir_types::output::END_OF_INPUT;
use weir_types::snapshot::{Barrier, BarrierPurpose};
use weir_types::update::SEEDING_UID;
use weir_types::{Code, Error, Result};

use super::handover::PendingHandover;
use super::snapshot::{with_in_flight, with_source};
use super::{Input, Phase, Subtask, Work};
use crate::runtime::admission::{Admission, Obstacle, admit};
use crate::runtime::chain::{FrozenOperator, SinkBarrier};
use crate::runtime::input_gate::AlignedBarrier;

impl Subtask {
    /// Queues the next triggered barrier of a source, after all rows read so far, or a barrier that overtakes rows.
    pub(super) fn admit_barriers(&mut self) {
        if let Input::Gate(gate) = &mut self.input {
            if self.work.is_empty()
                && self.handover.as_ref().is_none_or(|handover| handover.obstacle() == Obstacle::Seeds)
                && let Some(barrier) = gate.take_barrier()
            {
                self.queue_input(Work::Barrier(barrier));
            }
            return;
        }
        let Some(barrier) = self.triggers.pop_front() else {
            if let Input::Source(reader) = &mut self.input {
                reader.set_delays_barrier(false);
            }
            return;
        };
        let Some(obstacle) = self.source_obstacle(&barrier) else { return self.inject(barrier) };
        match admit(barrier.purpose(), obstacle) {
            Admission::Overtake => self.inject(barrier),
            Admission::Decline(error) => self.work.push_back(Work::Decline(barrier, error)),
            Admission::Wait => {
                self.delayed = Some((barrier.id, obstacle));
                self.triggers.push_front(barrier);
            }
        }
    }

    /// Returns the first obstacle at the source that a triggered barrier does not overtake.
    fn source_obstacle(&mut self, barrier: &Barrier) -> Option<Obstacle> {
        if !self.work.is_empty() {
            return Some(Obstacle::QueuedWork);
        }
        let initial_rows = self.handover.as_ref().map(PendingHandover::obstacle);
        if initial_rows.is_some_and(|obstacle| !obstacle.is_overtaken_by(barrier.purpose())) {
            return initial_rows;
        }
        let is_reading = self.is_reading();
        let Input::Source(reader) = &mut self.input else { return None };
        let unread = reader.unread_input(barrier).filter(|unread| !unread.is_overtaken_by(barrier.purpose()));
        reader.set_delays_barrier(unread.is_some());
        if unread.is_some() {
            return unread;
        }
        if reader.is_between() {
            return Some(Obstacle::PartialBatch);
        }
        if !is_reading {
            reader.abandon_barrier(barrier.id);
        } else if !reader.try_pass_barrier(barrier.id) {
            return Some(Obstacle::SourceTransaction);
        }
        (!matches!(self.phase, Phase::Reading)).then_some(Obstacle::Stopping)
    }

    /// Queues a source's barrier after the rows that it has read.
    fn inject(&mut self, mut barrier: Barrier) {
        let Input::Source(reader) = &mut self.input else { return };
        barrier.is_catching_up = !reader.check_caught_up();
        debug!(snapshot = %barrier.snapshot, subtask = %self.id, "barrier let in");
        reader.flush(&mut self.work);
        if barrier.purpose() == BarrierPurpose::Drain {
            self.work.push_back(Work::Watermark(Watermark::MAX));
        }
        if barrier.purpose().stops_input() {
            self.phase = Phase::Stopping(barrier.clone());
        }
        reader.queue_barrier(barrier, &mut self.work);
    }

    /// Returns the work that the chain must do before a barrier or the end of its input.
    pub(super) fn work_before(&mut self, work: &Work) -> Result<Option<Work>> {
        let (barrier, stores_calls, is_last, ends_replay) = match work {
            Work::Barrier(aligned) => {
                let purpose = aligned.barrier().purpose();
                // The tables of a stopped job must agree with its savepoint, whereas a paused job continues its replay.
                let is_stop = matches!(purpose, BarrierPurpose::Suspend | BarrierPurpose::Drain);
                let ends_replay = is_stop || !aligned.barrier().is_catching_up;
                // For a sink, the pause of an update is the last barrier too, because the new version may not have it.
                let is_last = purpose.stops_input();
                (aligned.barrier().id, Obstacle::PendingCalls.is_overtaken_by(purpose), is_last, ends_replay)
            }
            Work::End => (END_OF_INPUT, false, true, true),
            _ => return Ok(None),
        };
        if let Work::Barrier(aligned) = work
            && self.clocks.advance(aligned.barrier().triggered_at_ms.cast_signed())
        {
            return Ok(Some(Work::Clock));
        }
        let (obstacle, first) = if self.chain.drain(stores_calls) == Progress::More {
            (Obstacle::PendingCalls, Work::Results)
        } else if self.chain.drain_sinks(SinkBarrier { id: barrier, is_last, ends_replay })? == Progress::More {
            (Obstacle::SinkRejections, Work::More)
        } else {
            return Ok(None);
        };
        self.delayed = Some((barrier, obstacle));
        Ok(Some(first))
    }

    /// Performs one step for a barrier that has reached the chain.
    pub(super) fn on_barrier(&mut self, aligned: AlignedBarrier, now: Instant) -> Result<()> {
        if self.chain.prepare_freeze()? == Progress::More {
            self.delayed = Some((aligned.barrier().id, Obstacle::StateMaintenance));
            self.work.push_front(Work::Barrier(aligned));
            return Ok(());
        }
        self.delayed = None;
        self.snapshot(&aligned, now)
    }

    /// Performs the synchronous part of a snapshot, forwards the barrier, and starts the asynchronous part.
    fn snapshot(&mut self, aligned: &AlignedBarrier, now: Instant) -> Result<()> {
        let barrier = aligned.barrier();
        let open = self.chain.settling()?;
        let admission = (!open.is_empty()).then(|| admit(barrier.purpose(), Obstacle::UnretractedRow));
        let frozen = if let Some(Admission::Decline(error)) = admission {
            Err(error)
        } else {
            let since = self.snapshots.since(barrier);
            self.chain.freeze(barrier, since).and_then(|mut frozen| match &mut self.input {
                Input::Source(reader) => with_source(&mut frozen, reader, since).map(|()| frozen),
                Input::Gate(_) => Ok(frozen),
            })
        };
        self.chain.outputs().barrier(barrier, now)?;
        match frozen {
            Ok(mut frozen) => {
                self.tallies.record_in(&mut frozen)?;
                self.clocks.record_in(&mut frozen);
                let mut in_flight = self.chain.queued_rows();
                if let Input::Gate(gate) = &self.input {
                    in_flight.extend(self.input_edges.collect(gate.backlog()));
                }
                with_in_flight(&mut frozen, in_flight, self.chain.watermark());
                if self.handover.is_some() {
                    frozen.push(FrozenOperator::empty(SEEDING_UID, self.chain.watermark()));
                }
                self.snapshots.start(aligned, frozen, open, now.elapsed());
            }
            Err(error) => self.snapshots.not_frozen(barrier, error),
        }
        Ok(())
    }

    /// Returns whether an update has paused the source. It then waits for its cancellation or for another barrier.
    pub(super) fn is_paused(&self) -> bool {
        matches!(&self.phase, Phase::Stopping(stop) if stop.purpose() == BarrierPurpose::Pause)
    }

    /// Ends a source subtask after its queued work.
    pub(super) fn end_source(&mut self) {
        self.phase = Phase::Ending;
        let error = || Error::new(Code::FailedPrecondition, "the job is finishing");
        let declined = self.triggers.drain(..).map(|barrier| Work::Decline(barrier, error()));
        self.work.extend(declined);
        self.work.push_back(Work::End);
    }

    pub(super) fn on_outcome(&mut self, barrier: BarrierId, failure: Option<Error>) -> Result<()> {
        if failure.is_some() {
            self.log_unfinished(barrier);
            self.snapshots.abort(barrier);
            self.triggers.retain(|trigger| trigger.id != barrier);
            match &mut self.input {
                Input::Gate(gate) => gate.cancel(barrier),
                Input::Source(reader) => reader.abandon_barrier(barrier),
            }
        } else {
            self.chain.committed(barrier)?;
            if std::mem::take(&mut self.is_held) {
                self.start_source();
            }
        }
        self.outlive_stop(barrier)?;
        match (&self.phase, failure) {
            (Phase::Stopping(stop), None) if stop.id == barrier && !self.is_paused() => self.end_source(),
            (Phase::Stopping(stop), Some(failure)) if stop.id == barrier => return self.stop_failed(&failure),
            _ => {}
        }
        Ok(())
    }

    /// Treats the pending stop as failed if a command refers to a later snapshot. No snapshot follows a completed stop,
    /// so the failure notification must have been lost.
    pub(super) fn outlive_stop(&mut self, later: BarrierId) -> Result<()> {
        match &self.phase {
            Phase::Stopping(stop) if stop.id < later => {
                self.stop_failed(&Error::unavailable("its outcome was not received"))
            }
            _ => Ok(()),
        }
    }

    /// Handles the failure of a stop's savepoint. The source resumes reading, or fails if the job was drained.
    fn stop_failed(&mut self, failure: &Error) -> Result<()> {
        match &self.phase {
            Phase::Stopping(stop) if stop.purpose() == BarrierPurpose::Drain => {
                return Err(Error::new(Code::FailedPrecondition, "the job was drained, but its savepoint failed")
                    .with_detail(failure.to_string())
                    .with_hint("The job resumes from its last completed snapshot."));
            }
            Phase::Stopping(stop) => {
                info!(subtask = %self.id, snapshot = %stop.snapshot, %failure, "savepoint failed, resuming reading");
                self.phase = Phase::Reading;
            }
            Phase::Reading | Phase::Ending => {}
        }
        Ok(())
    }

    /// Logs how far this subtask had progressed with a snapshot that failed.
    fn log_unfinished(&self, barrier: BarrierId) {
        if let Input::Gate(gate) = &self.input
            && let Some((aligning, arrived, inputs)) =
                gate.aligned.aligning().filter(|(aligning, ..)| aligning.id == barrier)
        {
            info!(snapshot = %aligning.snapshot, subtask = %self.id, arrived, inputs, "was still aligning");
        }
        let queued = self.work.iter().filter_map(|work| match work {
            Work::Barrier(aligned) => Some(aligned.barrier()),
            _ => None,
        });
        if let Some(waiting) = self.triggers.iter().chain(queued).find(|waiting| waiting.id == barrier) {
            let obstacle = self.delayed.filter(|(delayed, _)| *delayed == barrier);
            let waits_for = obstacle.map_or(Obstacle::QueuedWork, |(_, obstacle)| obstacle).description();
            info!(snapshot = %waiting.snapshot, subtask = %self.id, waits_for, "its barrier was still waiting");
        }
        self.snapshots.log_writing(barrier);
    }
}
