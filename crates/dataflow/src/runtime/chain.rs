//! The operator chain of one subtask: a tree of operators that pass rows to each other by function calls.
//!
//! Invariants:
//!
//! - Rows and watermarks reach the operators of a branch in the order in which they arrived.
//! - An operator sees a watermark only after the upstream operators have emitted all results that the watermark
//!   triggers.
//! - Processing never waits. The task loop waits in [`OperatorChain::room`] and [`OperatorChain::finish`] instead.
//!
//! An operator with a large amount of output emits it in steps, and the task loop waits for downstream capacity between
//! them. Rows that reach the operator in the meantime are queued in front of it. The queue holds at most the output of
//! one step of the upstream operators.

mod asynchronous;
mod counters;
mod firing;
mod held_changes;
mod injection;
mod postponed;
mod refreshes;
mod rejections;
mod single_changes;
mod snapshot;
mod time_order;
mod visit;
mod window_ends;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::time::Instant;
use weir_operators::element::{Batch, Watermark};
use weir_operators::lookup::LookupJoin;
use weir_operators::operator::{Collector, Operator, Progress};
use weir_types::control::SpillProgress;
use weir_types::graph::Output;
use weir_types::ids::{BarrierId, OperatorUid};
use weir_types::transaction::SinkTransaction;
use weir_types::{Error, Result};

use crate::output_position::OutputPosition;
use crate::runtime::exchange::Outputs;
use crate::runtime::handover::NewerKeys;
use crate::runtime::load::{Activity, LoadMeter};
use crate::runtime::memory::{MemoryAccount, MemoryBudget, SnapshotAccount};
use crate::runtime::spill::Spilling;
use crate::runtime::written_keys::WrittenKeys;
use crate::sink::Sink;
pub use counters::ChainTotals;
use counters::{CallCounters, NodeCounters};
use firing::Tick;
use held_changes::HeldChanges;
pub(crate) use rejections::SinkBarrier;
use rejections::{RejectionState, emit_letters};
pub use snapshot::FrozenOperator;
use time_order::TimeOrder;
use visit::Visited;
pub(crate) use window_ends::LatestWindowEnd;

/// The role of a node in the chain.
pub enum Stage {
    /// Forwards rows unchanged. It represents the source at the head of the chain.
    Head,
    /// Passes rows to an operator.
    Operator(Box<dyn Operator>),
    /// Passes rows to a keyed operator whose state may be on disk.
    Spilling(Box<Spilling>),
    /// Passes rows to a lookup join whose table may be on disk.
    Lookup(Box<LookupJoin>),
    /// Writes rows to a sink.
    Sink(Box<dyn Sink>),
}

impl Stage {
    fn operator(&self) -> Option<&dyn Operator> {
        match self {
            Self::Operator(operator) => Some(operator.as_ref()),
            Self::Spilling(spilling) => Some(spilling.as_ref()),
            Self::Lookup(join) => Some(join.as_ref()),
            Self::Head | Self::Sink(_) => None,
        }
    }

    fn operator_mut(&mut self) -> Option<&mut dyn Operator> {
        match self {
            Self::Operator(operator) => Some(operator.as_mut()),
            Self::Spilling(spilling) => Some(spilling.as_mut()),
            Self::Lookup(join) => Some(join.as_mut()),
            Self::Head | Self::Sink(_) => None,
        }
    }

    fn spilling(&self) -> Option<&Spilling> {
        if let Self::Spilling(spilling) = self { Some(spilling) } else { None }
    }

    fn spill_progress(&self) -> SpillProgress {
        match self {
            Self::Spilling(spilling) => spilling.spill_progress(),
            Self::Lookup(join) => join.spill_progress(),
            Self::Head | Self::Operator(_) | Self::Sink(_) => SpillProgress::default(),
        }
    }
}

/// The destination of a node's output.
pub enum Link {
    /// The next operator of the chain.
    Node(Box<Node>),
    /// An edge of [`Outputs`].
    Edge(usize),
    /// The queue that takes the place of the seeded links while they receive stored rows.
    Held(HeldChanges),
}

/// An operator of the chain, with its downstream nodes.
pub struct Node {
    name: String,
    uid: Option<OperatorUid>,
    stage: Stage,
    links: Vec<(Output, Link)>,
    /// Whether the operator has more output for rows that it has already accepted.
    has_more: bool,
    /// The batches that are queued in front of the operator.
    waiting: VecDeque<Arrival>,
    /// The partition watermark of the last accepted batch, which determines lateness.
    passed: Watermark,
    watermark: Watermark,
    account: MemoryAccount,
    /// The memory account of the node's snapshots.
    snapshots: Arc<SnapshotAccount>,
    counters: NodeCounters,
    async_state: asynchronous::AsyncState,
    rejecting: Option<RejectionState>,
    written_keys: Option<WrittenKeys>,
    output_position: Option<OutputPosition>,
    latest_window_end: Option<LatestWindowEnd>,
    /// Set while a sink receives corrections together with the results of new input.
    newer_keys: Option<NewerKeys>,
    /// Present if a result downstream depends on the order of the operator's results.
    time_order: Option<TimeOrder>,
    /// The tick for which `time_order` may hold results.
    unfinished_tick: Option<Tick>,
    accepts_refreshes: bool,
    /// The key of which the operator may receive only one change in each batch.
    separated_key: Option<Vec<usize>>,
}

impl Node {
    /// Creates a node with a display name. It needs a `uid` if it takes part in snapshots.
    pub fn new(name: &str, uid: Option<OperatorUid>, stage: Stage, memory: &Arc<MemoryBudget>) -> Self {
        let account = MemoryAccount::new(Arc::clone(memory), name);
        let snapshots = SnapshotAccount::new(Arc::clone(memory), name);
        Self {
            name: name.to_owned(),
            uid,
            stage,
            links: Vec::new(),
            has_more: false,
            waiting: VecDeque::new(),
            separated_key: None,
            passed: Watermark::MIN,
            watermark: Watermark::MIN,
            account,
            snapshots,
            counters: NodeCounters::default(),
            async_state: asynchronous::AsyncState::default(),
            rejecting: None,
            written_keys: None,
            output_position: None,
            latest_window_end: None,
            newer_keys: None,
            time_order: None,
            unfinished_tick: None,
            accepts_refreshes: false,
        }
    }

    /// Returns the size of the operator's state in bytes.
    pub fn state_bytes(&self) -> u64 {
        self.stage.operator().map_or(0, Operator::state_bytes)
    }

    /// Connects an output to a downstream node or edge.
    pub fn link(&mut self, output: Output, link: Link) {
        self.links.push((output, link));
    }

    /// Processes rows, or queues them if the output of earlier rows is still pending.
    fn give_or_queue(&mut self, rows: Arrival, flow: &mut Flow<'_>) -> Result<()> {
        if self.lags() {
            self.waiting.push_back(rows);
            return Ok(());
        }
        let span = flow.call.enter();
        let result = self.give(rows, flow);
        flow.call.leave(span, &mut self.counters);
        result
    }

    /// Delivers as many rows as the operator accepts in one call, and queues the rest. Rows also stay queued while
    /// their state is read from disk, or while expired state takes further steps to remove.
    fn give(&mut self, mut rows: Arrival, flow: &mut Flow<'_>) -> Result<()> {
        // An upstream timer can emit rows while this operator's timers fire.
        if let Some(tick) = self.unfinished_tick {
            self.waiting.push_front(rows);
            return self.fire(tick, flow).map(drop);
        }
        if let Stage::Spilling(spilling) = &mut self.stage {
            let (batch, rest) =
                spilling.group_by_key(rows.input, rows.batch).map_err(|error| named(&self.name, error))?;
            rows.batch = batch;
            if let Some(batch) = rest {
                self.waiting.push_front(Arrival { batch, ..rows });
            }
            let mut out = Emitter::in_time(&mut self.links, flow);
            let fetched = guarded(|| spilling.fetch(rows.input, &rows.batch, rows.passed, &mut out));
            let ready = fetched.map_err(|error| if out.failed_below { error } else { named(&self.name, error) })?;
            if ready < rows.batch.len() {
                self.waiting.push_front(Arrival { batch: rows.batch.slice(ready, rows.batch.len() - ready), ..rows });
                if ready == 0 {
                    return self.account_state();
                }
                rows.batch = rows.batch.slice(0, ready);
            }
        }
        if let Some(operator) = self.stage.operator_mut()
            && operator.expire_state().map_err(|error| named(&self.name, error))? == Progress::More
        {
            self.waiting.push_front(rows);
            return self.account_state();
        }
        if let Some(operator) = self.stage.operator()
            && let Some(parts) = single_changes::cut(operator, self.separated_key.as_deref(), &rows.batch)
                .map_err(|error| named(&self.name, error))?
        {
            let Arrival { input, passed, .. } = rows;
            let mut parts = parts.into_iter().map(|batch| Arrival { input, batch, passed });
            let Some(first) = parts.next() else { return Ok(()) };
            rows = first;
            parts.rev().for_each(|part| self.waiting.push_front(part));
        }
        self.passed = rows.passed;
        self.latest_window_end.iter_mut().for_each(|latest| latest.record_input(&rows.batch.rows));
        self.counters.rows_in += rows.batch.len() as u64;
        self.perform(Task::Rows(rows), flow)
    }

    /// Returns whether the operator has pending output or queued input.
    fn lags(&self) -> bool {
        self.has_more || !self.waiting.is_empty()
    }

    /// Returns whether this node or any downstream node has pending output or queued input.
    fn is_busy(&self) -> bool {
        self.lags() || self.links.iter().any(|(_, link)| matches!(link, Link::Node(node) if node.is_busy()))
    }

    /// Runs one step of the busy operator that is furthest downstream, so that rows do not pile up in front of it.
    fn resume(&mut self, flow: &mut Flow<'_>) -> Result<()> {
        for (_, link) in &mut self.links {
            if let Link::Node(node) = link
                && node.is_busy()
            {
                return node.resume(flow);
            }
        }
        let span = flow.call.enter();
        let result = if self.has_more {
            self.perform(Task::More, flow)
        } else {
            self.waiting.pop_front().map_or(Ok(()), |rows| self.give(rows, flow))
        };
        flow.call.leave(span, &mut self.counters);
        result
    }

    /// Returns `Ready` when neither this node nor a downstream node waits for disk I/O.
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(operator) = self.stage.operator_mut() {
            ready!(operator.poll_ready(cx));
        }
        if let Some(order) = &mut self.time_order {
            ready!(order.poll_ready(cx));
        }
        for (_, link) in &mut self.links {
            if let Link::Node(node) = link {
                ready!(node.poll_ready(cx));
            }
        }
        Poll::Ready(())
    }

    fn perform(&mut self, task: Task, flow: &mut Flow<'_>) -> Result<()> {
        let delay_ms = self.delay_ms();
        let mut out = Emitter { links: &mut self.links, flow, passed: self.passed, delay_ms, failed_below: false };
        let result = match (&mut self.stage, task) {
            (Stage::Head, Task::Rows(Arrival { batch, .. })) => return out.emit(Output::Main, batch),
            (Stage::Operator(operator), task) => task.run(operator.as_mut(), self.time_order.as_mut(), &mut out),
            (Stage::Spilling(spilling), task) => task.run(spilling.as_mut(), self.time_order.as_mut(), &mut out),
            (Stage::Lookup(join), task) => task.run(join.as_mut(), self.time_order.as_mut(), &mut out),
            (Stage::Sink(sink), Task::Rows(Arrival { input, batch, .. })) => {
                out.flow.rows_out += batch.len() as u64;
                out.flow.call.rows_out += batch.len() as u64;
                self.rejecting.iter_mut().for_each(|rejecting| rejecting.needs_flush = true);
                self.written_keys.iter().for_each(|keys| keys.record(&batch));
                self.newer_keys.iter_mut().try_for_each(|keys| keys.record(&batch))?;
                let written = if input == injection::CORRECTIONS { sink.correct(&batch) } else { sink.write(&batch) };
                written.map(|()| Progress::Done)
            }
            (Stage::Head | Stage::Sink(_), Task::More) => Ok(Progress::Done),
        };
        let result = result.and_then(|progress| emit_letters(self.rejecting.as_ref(), &mut out).map(|()| progress));
        let failed_below = out.failed_below;
        let progress = result.map_err(|error| if failed_below { error } else { named(&self.name, error) })?;
        self.has_more = progress == Progress::More;
        self.account_state()
    }

    /// Returns the amount by which this node holds back the downstream watermark.
    fn delay_ms(&self) -> i64 {
        self.stage.operator().map_or(0, Operator::delay_ms)
    }

    fn account_state(&mut self) -> Result<()> {
        let Some(operator) = self.stage.operator() else { return Ok(()) };
        // A lookup table has its own account, because it takes memory before its join exists.
        let state_bytes = if matches!(self.stage, Stage::Lookup(_)) { 0 } else { operator.state_bytes() };
        let bytes = state_bytes + self.time_order.as_ref().map_or(0, TimeOrder::memory);
        self.account.set_spillable(bytes, self.stage.spilling().map(Spilling::spillable).unwrap_or_default())
    }

    fn advance(&mut self, watermark: Watermark, flow: &mut Flow<'_>) -> Result<Progress> {
        if self.lags() {
            return Ok(Progress::More);
        }
        if watermark > self.watermark {
            if self.stage.operator().is_some() && self.fire_counted(Tick::Event(watermark), flow)? == Progress::More {
                return Ok(Progress::More);
            }
            if let Stage::Sink(sink) = &mut self.stage {
                sink.advance(watermark);
            }
            self.watermark = watermark;
        }
        let watermark = self.release_watermark(watermark);
        for (_, link) in &mut self.links {
            match link {
                Link::Node(node) => {
                    if node.advance(watermark, flow)? == Progress::More {
                        return Ok(Progress::More);
                    }
                }
                Link::Edge(edge) => flow.outputs.watermark(*edge, watermark, flow.now)?,
                Link::Held(_) => {}
            }
        }
        Ok(Progress::Done)
    }

    /// Fires the due processing-time timers, upstream operators first.
    fn on_clock(&mut self, now_ms: i64, flow: &mut Flow<'_>) -> Result<Progress> {
        if self.lags() {
            return Ok(Progress::More);
        }
        if self.own_timer_ms().is_some_and(|timer| timer <= now_ms)
            && self.fire_counted(Tick::Clock(now_ms), flow)? == Progress::More
        {
            return Ok(Progress::More);
        }
        for (_, link) in &mut self.links {
            if let Link::Node(node) = link
                && node.on_clock(now_ms, flow)? == Progress::More
            {
                return Ok(Progress::More);
            }
        }
        Ok(Progress::Done)
    }

    /// Returns the earliest processing-time timer of this node and its downstream nodes.
    fn timer_ms(&self) -> Option<i64> {
        let own = self.own_timer_ms();
        let below = self.links.iter().filter_map(|(_, link)| match link {
            Link::Node(node) => node.timer_ms(),
            Link::Edge(_) | Link::Held(_) => None,
        });
        own.into_iter().chain(below).min()
    }
}

/// A batch for one of an operator's inputs, with the partition watermark that determines lateness.
struct Arrival {
    input: usize,
    batch: Batch,
    passed: Watermark,
}

/// A unit of work for an operator.
enum Task {
    /// Process a batch.
    Rows(Arrival),
    /// Emit more output for the last batch.
    More,
}

impl Task {
    fn run(
        self,
        operator: &mut dyn Operator,
        order: Option<&mut TimeOrder>,
        out: &mut dyn Collector,
    ) -> Result<Progress> {
        let call = |operator: &mut dyn Operator, out: &mut dyn Collector| match self {
            Self::Rows(Arrival { input, batch, .. }) => operator.process_input(input, batch, out),
            Self::More => operator.resume(out),
        };
        guarded(|| match order {
            Some(order) => order.step(operator, out, call),
            None => call(operator, out),
        })
    }
}

/// Runs an operator call and converts a panic to an error. Libraries panic when lengths overflow, and that must not
/// kill the thread.
fn guarded<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| {
        Err(Error::internal("processing was aborted").with_detail("The values in one batch may be too large."))
    })
}

/// Prefixes an error's message with the name of the operator.
pub(crate) fn named(operator: &str, mut error: Error) -> Error {
    error.message = format!("operator {operator}: {}", error.message);
    error
}

/// The chain's outputs, its output row count and the current time, for one step.
struct Flow<'a> {
    outputs: &'a mut Outputs,
    rows_out: u64,
    now: Instant,
    call: CallCounters,
}

struct Emitter<'a, 'b> {
    links: &'a mut [(Output, Link)],
    flow: &'a mut Flow<'b>,
    /// See [`Collector::passed`].
    passed: Watermark,
    /// The maximum time by which emitted rows can be older than the input rows that caused them.
    delay_ms: i64,
    failed_below: bool,
}

impl<'a, 'b> Emitter<'a, 'b> {
    /// Creates an emitter for results that a watermark or a timer triggers. Such results are never late.
    fn in_time(links: &'a mut [(Output, Link)], flow: &'a mut Flow<'b>) -> Self {
        Self { links, flow, passed: Watermark::MIN, delay_ms: 0, failed_below: false }
    }
}

impl Collector for Emitter<'_, '_> {
    fn emit(&mut self, output: Output, batch: Batch) -> Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        if output == Output::Main {
            self.flow.call.rows_out += batch.len() as u64;
        }
        let passed = if output == Output::DeadLetters { Watermark::MIN } else { self.passed.behind(self.delay_ms) };
        let seeded = HeldChanges::among(self.links).map(|held| held.links.clone()).unwrap_or_default();
        for (index, (from, link)) in self.links.iter_mut().enumerate() {
            if *from != output || seeded.contains(&index) {
                continue;
            }
            let result = match link {
                Link::Node(node) => node.process(Arrival { input: 0, batch: batch.clone(), passed }, self.flow),
                Link::Edge(edge) => {
                    if output != Output::DeadLetters {
                        self.flow.rows_out += batch.len() as u64;
                    }
                    self.flow.outputs.emit(*edge, batch.clone(), passed, self.flow.now)
                }
                Link::Held(held) => held.push(batch.clone()),
            };
            if result.is_err() {
                self.failed_below = true;
                return result;
            }
        }
        Ok(())
    }

    fn passed(&self) -> Watermark {
        self.passed
    }

    fn forget_passed(&mut self) {
        self.passed = Watermark::MIN;
    }

    fn set_passed(&mut self, passed: Watermark) {
        self.passed = passed;
    }
}

/// The operators of one subtask and their output exchanges.
pub struct OperatorChain {
    root: Node,
    outputs: Outputs,
    rows_out: u64,
    meter: Arc<LoadMeter>,
    /// The last watermark that the task loop has delivered.
    input_watermark: Watermark,
}

impl OperatorChain {
    /// Creates a chain from its head node and its output edges.
    pub fn new(root: Node, outputs: Outputs) -> Self {
        Self { root, outputs, rows_out: 0, meter: Arc::default(), input_watermark: Watermark::MIN }
    }

    /// Processes a batch for one input of the head operator. `passed` determines lateness; see [`Collector::passed`].
    ///
    /// While the result is [`Progress::More`], the caller must wait for downstream capacity and call
    /// [`OperatorChain::resume`].
    ///
    /// # Errors
    /// An operator's error, prefixed with its name.
    pub fn process(&mut self, input: usize, batch: Batch, passed: Watermark, now: Instant) -> Result<Progress> {
        let rows = Arrival { input, batch, passed };
        self.step(now, |root, flow| root.process(rows, flow).map(|()| Progress::Done))
    }

    /// Emits more output for the last batch.
    ///
    /// # Errors
    /// An operator's error, prefixed with its name.
    pub fn resume(&mut self, now: Instant) -> Result<Progress> {
        self.step(now, |root, flow| root.resume(flow).map(|()| Progress::Done))
    }

    /// Performs one step of advancing event time. While it returns [`Progress::More`], wait for downstream capacity and
    /// call it again.
    ///
    /// # Errors
    /// An operator's error, prefixed with its name.
    pub fn advance(&mut self, watermark: Watermark, now: Instant) -> Result<Progress> {
        self.input_watermark = watermark;
        if self.root.is_busy() {
            return self.resume(now).map(|_| Progress::More);
        }
        self.step(now, |root, flow| root.advance(watermark, flow))
    }

    /// Returns the time of the next processing-time timer, in milliseconds since the epoch.
    pub fn timer_ms(&self) -> Option<i64> {
        self.root.timer_ms()
    }

    /// Performs one step of firing the due processing-time timers. While it returns [`Progress::More`], wait for
    /// downstream capacity and call it again.
    ///
    /// # Errors
    /// An operator's error, prefixed with its name.
    pub fn on_clock(&mut self, now_ms: i64, now: Instant) -> Result<Progress> {
        if self.root.is_busy() {
            return self.resume(now).map(|_| Progress::More);
        }
        self.step(now, |root, flow| root.on_clock(now_ms, flow))
    }

    /// Runs one step. Returns `Progress::More` if any operator has work left.
    fn step(
        &mut self,
        now: Instant,
        step: impl FnOnce(&mut Node, &mut Flow<'_>) -> Result<Progress>,
    ) -> Result<Progress> {
        let mut flow = Flow { outputs: &mut self.outputs, rows_out: 0, now, call: CallCounters::default() };
        let result = step(&mut self.root, &mut flow);
        self.rows_out += flow.rows_out;
        let progress = result?;
        Ok(if self.root.is_busy() { Progress::More } else { progress })
    }

    /// Waits until all exchanges and sinks have capacity and no operator waits for disk I/O. Cancel safe.
    ///
    /// # Errors
    /// If a receiver is gone or a sink has failed.
    pub async fn room(&mut self) -> Result<()> {
        poll_fn(|cx| self.meter.wait_if_pending(Activity::OutputWait, self.outputs.poll_room(cx))).await?;
        self.operators_ready().await
    }

    /// Like [`OperatorChain::room`], but also waits while a receiver has paused the subtask.
    pub(crate) async fn room_for_input(&mut self) -> Result<()> {
        poll_fn(|cx| self.meter.wait_if_pending(Activity::OutputWait, self.outputs.poll_resumed(cx))).await?;
        self.operators_ready().await
    }

    async fn operators_ready(&mut self) -> Result<()> {
        poll_fn(|cx| self.meter.wait_if_pending(Activity::StateWait, self.root.poll_ready(cx))).await;
        let meter = Arc::clone(&self.meter);
        let mut sinks = pin!(self.sinks_ready());
        poll_fn(|cx| meter.wait_if_pending(Activity::SinkWait, sinks.as_mut().poll(cx))).await
    }

    /// Waits until all sinks have started and have capacity. Cancel safe.
    ///
    /// # Errors
    /// If a sink has failed.
    pub async fn sinks_ready(&mut self) -> Result<()> {
        for (name, sink) in self.sinks()? {
            sink.ready().await.map_err(|error| named(name, error))?;
        }
        Ok(())
    }

    /// Makes the sinks' output durable and then ends the exchanges. Call this when all input has ended. Returns the
    /// uncommitted transactions.
    ///
    /// # Errors
    /// If a sink or a receiver fails.
    pub async fn finish(&mut self) -> Result<Vec<SinkTransaction>> {
        let mut sinks = Vec::new();
        self.root.visit(&mut |Visited { name, uid, stage, .. }| {
            if let Stage::Sink(sink) = stage {
                sinks.push((name, uid, sink));
            }
            Ok(())
        })?;
        let mut transactions = Vec::new();
        for (name, uid, sink) in sinks {
            let prepared = sink.finish().await.map_err(|error| named(name, error))?;
            if let (Some(uid), Some(prepared)) = (uid, prepared) {
                transactions.extend(SinkTransaction::decode_all(uid, &prepared));
            }
        }
        self.outputs.end(Instant::now())?;
        Ok(transactions)
    }

    /// Notifies the sinks that the snapshot of `barrier` is complete, so the output that they prepared up to it is
    /// certain to be committed.
    ///
    /// # Errors
    /// This method does not fail.
    pub fn committed(&mut self, barrier: BarrierId) -> Result<()> {
        self.sinks()?.into_iter().for_each(|(_, sink)| sink.committed(barrier));
        Ok(())
    }

    fn sinks(&mut self) -> Result<Vec<(&str, &mut Box<dyn Sink>)>> {
        let mut sinks = Vec::new();
        self.root.visit(&mut |Visited { name, stage, .. }| {
            if let Stage::Sink(sink) = stage {
                sinks.push((name, sink));
            }
            Ok(())
        })?;
        Ok(sinks)
    }

    /// Returns the output exchanges.
    pub fn outputs(&mut self) -> &mut Outputs {
        &mut self.outputs
    }

    /// Returns the watermark at the head of the chain.
    pub fn watermark(&self) -> Watermark {
        self.root.watermark
    }

    /// Returns the number of rows sent to exchanges and sinks.
    pub fn rows_out(&self) -> u64 {
        self.rows_out
    }
}

#[cfg(test)]
mod tests;
