//! The task loop, which drives one subtask.
//!
//! Each iteration performs one step of queued work if there is downstream capacity. It then waits for the first of
//! these events: a control message, the end of a snapshot, downstream capacity, input, or a timer. The loop yields
//! after each step, so that the subtasks of a slot share its thread.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use tracing::{debug, info};
use weir_operators::clock::Clock;
use weir_operators::element::{Batch, Watermark};
use weir_operators::operator::Progress;
use weir_types::event_time::SourceReport;
use weir_types::{Code, Error, Result};

use super::handover::PendingHandover;
use super::mini_batch::MiniBatcher;
use super::snapshot::micros;
use super::{Control, Input, Outcome, Phase, Subtask, SubtaskEvent, Work};
use crate::runtime::handover::Injection;
use crate::runtime::input_gate::GateEvent;
use crate::runtime::source_reader::ReaderEvent;
use crate::runtime::spill::NextRows;

/// The longest sleep before the wall clock is read again, in case it was adjusted.
const TIMER_MS_MAX: i64 = 60_000;

/// The event that woke the task loop.
enum Wake {
    Control(Option<Control>),
    SnapshotEnded,
    /// Reading ahead has found a barrier.
    BarrierFound,
    Room,
    /// An asynchronous operator has results.
    Results,
    /// A sink has rejected rows.
    Rejections,
    /// The consumers have acknowledged the activation of an input channel, or of the source.
    Acknowledged(Option<usize>),
    Gate(GateEvent),
    Reader(ReaderEvent),
    /// The next initial rows, or `None` after the last ones.
    Initial(Option<Injection>),
    Timer,
    /// Output is buffered, and no input is ready.
    NoInput,
}

/// Whether the task loop continues, finishes or is cancelled.
enum Turn {
    On,
    Finish,
    Cancel,
}

impl Subtask {
    /// Waits until every sink accepts rows. By then, the writers of earlier attempts are fenced.
    ///
    /// # Errors
    /// If a sink cannot start.
    pub async fn ready(&mut self) -> Result<()> {
        self.chain.sinks_ready().await
    }

    /// Runs until the input has ended or the subtask is cancelled. Its channels break only when it is dropped, so the caller learns of a
    /// failure before any peer does.
    ///
    /// # Errors
    /// Any error that fails the job, such as an operator's error or a failed channel.
    pub async fn run(&mut self) -> Result<Outcome> {
        let meter = Arc::clone(&self.metrics.load);
        meter.start(self.id.attempt);
        meter.watch_clock(self.clocks.barriers.clone());
        self.chain.report_to(Arc::clone(&meter));
        let mut task_loop = Box::pin(self.run_loop());
        poll_fn(|cx| meter.measure(|| task_loop.as_mut().poll(cx))).await
    }

    async fn run_loop(&mut self) -> Result<Outcome> {
        self.start_source();
        info!(subtask = %self.id, "subtask running");
        let mut room = false;
        let mut stepped_at = Instant::now();
        let mut scheduled_at = stepped_at;
        loop {
            self.admit_barriers();
            if room && !self.work.is_empty() {
                let started = Instant::now();
                let turn = self.step(started)?;
                self.count_step(started);
                match turn {
                    Turn::Finish => return self.finish().await,
                    Turn::Cancel => return Ok(Outcome::Cancelled),
                    Turn::On => {}
                }
                room = false;
                stepped_at = Instant::now();
                tokio::task::yield_now().await;
                scheduled_at = Instant::now();
                self.admit_barriers();
            }
            match self.wake(room).await? {
                Wake::Control(control) => {
                    if matches!(self.on_control(control)?, Turn::Cancel) {
                        return Ok(Outcome::Cancelled);
                    }
                }
                Wake::SnapshotEnded | Wake::BarrierFound => {}
                Wake::Room => {
                    room = true;
                    self.count_wait(stepped_at, scheduled_at);
                }
                Wake::Initial(rows) => self.on_initial_rows(rows),
                Wake::Results => {
                    if !room {
                        self.count_wait(stepped_at, Instant::now());
                        stepped_at = Instant::now();
                        scheduled_at = stepped_at;
                    }
                    self.work.push_back(Work::Results);
                }
                Wake::Rejections => self.work.push_front(Work::More),
                Wake::Acknowledged(channel) => self.acknowledge_activation(channel),
                Wake::Gate(event) => self.on_gate(event),
                Wake::Reader(found) => {
                    if let Input::Source(reader) = &mut self.input {
                        let started = Instant::now();
                        let is_listing = matches!(found, ReaderEvent::Listing(_) | ReaderEvent::Mark);
                        reader.on_found(found, started, &mut self.work)?;
                        if is_listing {
                            self.chain.account_source_state(reader.state_bytes())?;
                        }
                        reader.add_load(started.elapsed());
                        self.rows_in = reader.rows_read();
                        if self.work.is_empty() {
                            // No step follows if the source has filtered out all rows.
                            self.chain.publish_counters(self.rows_in);
                        }
                    }
                }
                Wake::Timer => self.on_timer(room)?,
                Wake::NoInput => self.chain.outputs().flush_idle(Instant::now())?,
            }
        }
    }

    /// Returns whether a handover keeps the subtask from reading its input.
    fn awaits_handover(&self) -> bool {
        self.handover.as_ref().is_some_and(PendingHandover::blocks_input) || self.is_held
    }

    /// Returns whether a source may emit watermarks.
    fn is_source_active(&self) -> bool {
        !self.awaits_handover() && matches!(self.phase, Phase::Reading)
    }

    pub(super) fn start_source(&mut self) {
        if self.is_source_active()
            && let Input::Source(reader) = &mut self.input
        {
            reader.restart_idle_timeouts(Instant::now());
            reader.start(&mut self.work);
        }
    }

    /// Waits for the next event. Reads input only if there is downstream capacity and no queued work.
    async fn wake(&mut self, room: bool) -> Result<Wake> {
        let is_ready = room && self.work.is_empty();
        let is_input_blocked = self.handover.as_ref().is_some_and(PendingHandover::blocks_input);
        let listening = is_ready && !is_input_blocked && self.is_reading();
        let must_flush = is_ready && self.chain.outputs().awaits_idle_flush();
        // Setting a timer can cost a system call, which is wasted if this call does not wait.
        let deadline = self.deadline(room).filter(|deadline| !must_flush || *deadline <= Instant::now());
        if let Input::Source(reader) = &mut self.input
            && self.work.is_empty()
        {
            // Publish the metrics now, because the wait may be long.
            reader.report(&self.metrics);
            self.backlog.iter_mut().for_each(|backlog| backlog.report(reader.is_behind(), Instant::now()));
        }
        let timer = async {
            match deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        // A pause must not stop work that has begun, because a barrier may be waiting behind it.
        let has_work = !self.work.is_empty() || matches!(&self.input, Input::Source(reader) if reader.is_between());
        let (input, blocked_gate) = match &mut self.input {
            _ if is_input_blocked => (None, None),
            Input::Gate(gate) if !listening => (None, Some(gate)),
            input => (Some(input), None),
        };
        let initial_rows = async {
            match &mut self.handover {
                Some(handover) => handover.next(self.rows_in).await.map(Wake::Initial),
                None => std::future::pending().await,
            }
        };
        let input = async {
            match input {
                Some(Input::Gate(gate)) => gate.next().await.map(Wake::Gate),
                Some(Input::Source(reader)) => reader.next().await.map(Wake::Reader),
                None => std::future::pending().await,
            }
        };
        let read_ahead = async {
            match blocked_gate {
                Some(gate) => gate.read_ahead().await,
                None => std::future::pending().await,
            }
        };
        // A full chain gets no room for input. Queued work, such as a barrier, still proceeds.
        let awaits_results =
            if room { self.work.is_empty() && self.chain.awaits_results() } else { !has_work && self.chain.is_full() };
        let chain = async {
            if awaits_results {
                self.chain.results().await;
                return Ok(Wake::Results);
            }
            if room {
                self.chain.rejected_rows().await.map(|()| Wake::Rejections)
            } else if has_work {
                self.chain.room().await.map(|()| Wake::Room)
            } else {
                self.chain.room_for_input().await.map(|()| Wake::Room)
            }
        };
        tokio::select! {
            biased;
            control = self.control.recv() => Ok(Wake::Control(control)),
            ended = self.snapshots.ended(), if !self.snapshots.is_empty() => ended.map(|()| Wake::SnapshotEnded),
            channel = self.activations.next() => Ok(Wake::Acknowledged(channel)),
            found = read_ahead => found.map(|()| Wake::BarrierFound),
            wake = chain => wake,
            () = timer => Ok(Wake::Timer),
            wake = initial_rows, if is_ready => wake,
            wake = input, if listening => wake,
            () = std::future::ready(()), if must_flush => Ok(Wake::NoInput),
        }
    }

    pub(super) fn is_reading(&self) -> bool {
        match &self.input {
            Input::Gate(_) => true,
            Input::Source(reader) => matches!(self.phase, Phase::Reading) && !reader.is_ended() && !self.is_held,
        }
    }

    fn deadline(&mut self, room: bool) -> Option<Instant> {
        let outputs = self.chain.outputs().deadline();
        let (reading, report) = match &self.input {
            Input::Source(reader) if self.is_source_active() => {
                (if room { reader.deadline() } else { None }, reader.report_due_at())
            }
            _ => (None, None),
        };
        let clock = if room { self.timer_ms() } else { None };
        let clock = clock.map(|timer_ms| {
            let left_ms = timer_ms.saturating_sub(Clock::Machine.now_ms()).clamp(0, TIMER_MS_MAX);
            Instant::now() + Duration::from_millis(left_ms.unsigned_abs())
        });
        let mini_batch = self.mini_batcher.as_ref().and_then(MiniBatcher::deadline);
        [outputs, reading, report, clock, mini_batch].into_iter().flatten().min()
    }

    /// Returns the time of the next processing-time timer. Its results could retract initial rows, so it waits for them.
    fn timer_ms(&self) -> Option<i64> {
        self.chain.timer_ms().filter(|_| !self.handover.as_ref().is_some_and(PendingHandover::blocks_input))
    }

    fn on_timer(&mut self, room: bool) -> Result<()> {
        let now = Instant::now();
        self.chain.outputs().flush_due(now)?;
        if let Some(batcher) = &mut self.mini_batcher
            && batcher.deadline().is_some_and(|deadline| deadline <= now)
        {
            batcher.flush(&mut self.work);
        }
        if self.is_source_active()
            && let Input::Source(reader) = &mut self.input
        {
            if room {
                reader.on_timer(now, &mut self.work);
            }
            if let Some(time) = reader.take_report(now) {
                self.snapshots.try_report(SubtaskEvent::SourceReport(SourceReport { subtask: self.id.clone(), time }));
            }
        }
        if room && self.timer_ms().is_some_and(|timer_ms| timer_ms <= Clock::Machine.now_ms()) {
            self.work.push_back(Work::Clock);
        }
        Ok(())
    }

    fn on_gate(&mut self, event: GateEvent) {
        let work = match event {
            GateEvent::Rows { channel, batch, passed } => {
                self.rows_in += batch.len() as u64;
                let input = if let Input::Gate(gate) = &self.input { gate.aligned.input_of(channel) } else { 0 };
                self.key_sampler.sample(input, &batch.rows, &self.metrics.load);
                Work::Rows { input, batch, passed }
            }
            GateEvent::Watermark(watermark) => Work::Watermark(watermark),
            GateEvent::Idle => Work::Idle,
            GateEvent::Activation(channel) => Work::Activation(Some(channel)),
            GateEvent::Barrier(aligned) => Work::Barrier(aligned),
            GateEvent::Cancelled(barrier) => {
                let error =
                    Error::new(Code::Cancelled, "the snapshot was aborted before its barrier arrived on all inputs");
                Work::Decline(barrier, error)
            }
            GateEvent::End => Work::End,
        };
        self.queue_input(work);
    }

    pub(super) fn queue_input(&mut self, work: Work) {
        match &mut self.mini_batcher {
            Some(batcher) => {
                let now = Instant::now();
                if self.work.is_empty() {
                    batcher.observe(self.chain.head_counts(), now);
                }
                batcher.push(work, self.chain.reloads(), now, &mut self.work);
            }
            None => self.work.push_back(work),
        }
    }

    /// Performs one step of the first queued work item.
    fn step(&mut self, now: Instant) -> Result<Turn> {
        let deferral = self.chain.watermark_deferral();
        let Some(work) = self.deferred_watermark.next_work(&mut self.work, deferral) else { return Ok(Turn::On) };
        let Some(work) = self.during_handover(work) else { return Ok(Turn::On) };
        if let Some(first) = self.work_before(&work)? {
            self.work.push_front(work);
            self.work.push_front(first);
            return Ok(Turn::On);
        }
        self.is_idle_deferred &= !matches!(
            work,
            Work::Rows { .. }
                | Work::MiniBatch { .. }
                | Work::Postponed(_)
                | Work::Concatenate(..)
                | Work::Watermark(_)
                | Work::Activation(_)
        );
        match work {
            Work::Rows { input, batch, passed } => self.process(input, batch, passed, now)?,
            Work::Concatenate(batches, passed) => self.process(0, Batch::concat(&batches)?, passed, now)?,
            Work::MiniBatch { input, parts, passed } => {
                let batch = Batch::concat(&parts)?;
                drop(parts);
                if self.chain.process(input, batch, passed, now)? == Progress::More {
                    self.work.push_front(Work::More);
                }
            }
            Work::Postpone(batch) => {
                if !self.chain.try_postpone(&batch)? {
                    self.work.push_front(Work::Postpone(batch));
                }
            }
            Work::Postponed(passed) => match self.chain.next_postponed()? {
                NextRows::Rows(batch) => {
                    self.work.push_front(Work::Postponed(passed));
                    self.process(0, batch, passed, now)?;
                }
                NextRows::Pending => self.work.push_front(Work::Postponed(passed)),
                NextRows::End => {}
            },
            Work::Inject(rows) => {
                if self.chain.inject(&rows, now)? == Progress::More {
                    self.work.push_front(Work::More);
                }
            }
            Work::DeadLetters(letters) => {
                if self.chain.emit_dead_letters(letters, now)? == Progress::More {
                    self.work.push_front(Work::More);
                }
            }
            Work::More => {
                if self.chain.resume(now)? == Progress::More {
                    self.work.push_front(Work::More);
                }
            }
            Work::Watermark(watermark) => {
                if self.chain.advance(watermark, now)? == Progress::More {
                    self.work.push_front(Work::Watermark(watermark));
                }
            }
            Work::Clock => {
                if self.chain.on_clock(Clock::Machine.now_ms(), now)? == Progress::More {
                    self.work.push_front(Work::Clock);
                }
            }
            Work::Results => {
                if self.chain.emit_results(now)? == Progress::More {
                    self.work.push_front(Work::Results);
                } else if std::mem::take(&mut self.is_idle_deferred) {
                    self.work.push_front(Work::Idle);
                }
            }
            Work::Idle if self.chain.awaits_results() => self.is_idle_deferred = true,
            Work::Idle => self.chain.outputs().idle(now)?,
            Work::Activation(channel) => self.forward_activation(channel, now)?,
            Work::Barrier(aligned) => self.on_barrier(aligned, now)?,
            Work::Decline(barrier, error) => self.snapshots.decline(&barrier, error),
            Work::Drained => {
                info!(subtask = %self.id, "source drained");
                self.snapshots.report(SubtaskEvent::Drained(self.id.clone()));
            }
            Work::End => return Ok(Turn::Finish),
        }
        self.deferred_watermark.release(&mut self.work, self.chain.watermark_deferral());
        Ok(Turn::On)
    }

    /// Processes up to the row limit of a batch, and requeues the rest at the front.
    fn process(&mut self, input: usize, mut batch: Batch, passed: Watermark, now: Instant) -> Result<()> {
        let rows = batch.cut_within(self.limits.rows);
        if batch.len() > rows {
            let rest = batch.slice(rows, batch.len() - rows);
            self.work.push_front(Work::Rows { input, batch: rest, passed });
            batch = batch.slice(0, rows);
        }
        if self.chain.process(input, batch, passed, now)? == Progress::More {
            self.work.push_front(Work::More);
        }
        Ok(())
    }

    fn on_control(&mut self, control: Option<Control>) -> Result<Turn> {
        match control {
            // A closed control channel means that the TaskManager has abandoned the subtask and could never stop it
            // later.
            None | Some(Control::Cancel) => return Ok(Turn::Cancel),
            Some(Control::Trigger(barrier)) => {
                if let Input::Gate(gate) = &mut self.input {
                    gate.on_trigger(&barrier);
                } else {
                    debug!(subtask = %self.id, snapshot = %barrier.snapshot, "barrier triggered");
                    self.outlive_stop(barrier.id)?;
                    self.triggers.push_back(barrier);
                }
            }
            Some(Control::Outcome { barrier, failure }) => self.on_outcome(barrier, failure)?,
            Some(Control::AddSplits { splits, are_held }) => {
                if let Input::Source(reader) = &mut self.input {
                    info!(subtask = %self.id, splits = splits.len(), are_held, "splits assigned");
                    reader.add(splits, are_held, Instant::now(), &mut self.work)?;
                }
            }
            Some(Control::PeerTime(answer)) => {
                if self.is_source_active()
                    && let Input::Source(reader) = &mut self.input
                {
                    reader.on_peer_time(answer, Instant::now(), &mut self.work);
                }
            }
            Some(Control::ReleaseInput(offset)) => {
                if let Input::Source(reader) = &mut self.input {
                    reader.release_before(offset);
                }
            }
            Some(Control::PauseTtl(duration_ms)) => {
                debug!(subtask = %self.id, duration_ms, "TTL paused");
                self.clocks.pause_ttls(duration_ms);
            }
            Some(Control::Finish) => {
                if matches!(&self.input, Input::Source(reader) if reader.is_ended())
                    && !matches!(self.phase, Phase::Ending)
                    && !self.is_paused()
                {
                    self.end_source();
                }
            }
        }
        Ok(Turn::On)
    }

    /// Makes the output durable, ends the channels, and waits for snapshots that are still being written.
    async fn finish(&mut self) -> Result<Outcome> {
        let Self { id, chain, control, snapshots, input, .. } = self;
        let is_source = matches!(input, Input::Source(_));
        let mut finish = pin!(chain.finish());
        let mut transactions = None;
        while transactions.is_none() || !snapshots.is_empty() {
            tokio::select! {
                biased;
                message = control.recv() => match message {
                    None | Some(Control::Cancel) => return Ok(Outcome::Cancelled),
                    Some(Control::Outcome { barrier, failure: Some(_) }) => snapshots.abort(barrier),
                    Some(Control::Trigger(barrier)) if is_source => {
                        snapshots.decline(&barrier, Error::new(Code::FailedPrecondition, "the job is finishing"));
                    }
                    Some(_) => {}
                },
                _state_is_not_needed = snapshots.ended(), if !snapshots.is_empty() => {}
                result = &mut finish, if transactions.is_none() => transactions = Some(result?),
            }
        }
        info!(subtask = %id, "subtask finished");
        Ok(Outcome::Finished(transactions.unwrap_or_default()))
    }

    fn count_step(&mut self, started: Instant) {
        self.chain.publish_counters(self.rows_in);
        let totals = self.chain.totals();
        let metrics = &self.metrics;
        metrics.rows_in.store(self.rows_in, Ordering::Relaxed);
        metrics.rows_out.store(self.chain.rows_out(), Ordering::Relaxed);
        metrics.late_rows.store(totals.late_rows, Ordering::Relaxed);
        metrics.state_bytes.store(totals.state_bytes, Ordering::Relaxed);
        metrics.set_spill(totals.spill);
        metrics.watermark_ms.store(self.chain.watermark().0, Ordering::Relaxed);
        let busy = started.elapsed();
        metrics.busy_us.fetch_add(micros(busy), Ordering::Relaxed);
        self.add_load(busy);
    }

    /// Accounts for the wait since the last step, once the outputs have capacity again. Until `scheduled_at`, other
    /// subtasks had the thread; only the remainder is backpressure. Neither part counts toward the source's idle
    /// timeout.
    fn count_wait(&mut self, stepped_at: Instant, scheduled_at: Instant) {
        let now = Instant::now();
        let backpressured = now - scheduled_at;
        self.metrics.backpressured_us.fetch_add(micros(backpressured), Ordering::Relaxed);
        self.add_load(backpressured);
        if self.chain.outputs().take_was_paused() {
            match &mut self.input {
                Input::Gate(gate) => gate.aligned.interrupt(),
                Input::Source(reader) => reader.interrupt(),
            }
        }
        if let Input::Source(reader) = &mut self.input {
            reader.resume_after(now - stepped_at);
        }
    }

    fn add_load(&mut self, load: Duration) {
        self.mini_batcher.iter_mut().for_each(|batcher| batcher.add_load(load, Instant::now()));
        match &mut self.input {
            Input::Gate(gate) => gate.aligned.add_load(load),
            Input::Source(reader) => reader.add_load(load),
        }
    }
}
