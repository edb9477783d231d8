//! An operator whose results come from outside the process, with several batches in flight.
//!
//! Invariants:
//!
//! - Results are emitted in input order, with the lateness watermark of their input.
//! - A watermark is released only after the results of all earlier rows.
//! - The operator accepts rows without waiting, up to a memory limit. Backpressure stops the subtask's input instead, so
//!   that the task loop can still handle a barrier.
//! - At a barrier the operator is empty, or it has stalled and the checkpoint stores its queued rows.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::StreamExt;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesOrdered;
use tokio::time::{Instant, Sleep, sleep_until};
use weir_state::memory::Memory;
use weir_state::{RestoredRows, Since};
use weir_types::graph::Output;
use weir_types::{Error, Result};

use crate::element::{Batch, Watermark};
use crate::operator::{Collector, Frozen, Operator, Progress};

/// The size of the queue at which the operator blocks its chain.
const QUEUED_BYTES_MAX: usize = 32 << 20;

/// The time without a result after which a checkpoint stops waiting.
const STALL_TIME: Duration = Duration::from_secs(1);

/// The output for one input batch. It is consumed as downstream capacity permits.
pub(crate) type Results = Box<dyn Iterator<Item = Result<Batch>>>;

/// A request in flight. It is not polled under backpressure, so work with a deadline belongs in a task of its own.
pub(crate) type PendingBatches = LocalBoxFuture<'static, Result<Results>>;

/// The computation of an [`AsyncOperator`].
pub(crate) trait AsyncFunction {
    /// Starts the request for a batch.
    fn start(&mut self, batch: Batch) -> Result<PendingBatches>;

    /// Returns whether the requests are served one after the other, so that a single one uses the whole capacity.
    fn is_sequential(&self) -> bool {
        false
    }

    /// Returns the number of rows that may be in flight even if they are in more batches than the operator's capacity.
    fn concurrent_rows(&self) -> usize {
        0
    }

    /// Returns whether [`AsyncFunction::finish`] must be called at the end of the input.
    fn has_final_output(&self) -> bool {
        false
    }

    /// Starts the request for the output at the end of the input. All earlier requests have completed.
    fn finish(&mut self) -> PendingBatches {
        Box::pin(std::future::ready(Ok(Box::new(std::iter::empty()) as Results)))
    }

    /// Takes the dead letters of the requests that have completed. A function that has any must not be stored at a barrier.
    fn take_dead_letters(&mut self) -> Result<Option<Batch>> {
        Ok(None)
    }

    /// Returns the memory that the function holds between requests.
    fn memory_bytes(&self) -> u64 {
        0
    }
}

/// An input batch whose results have not been emitted completely.
struct QueuedBatch {
    /// `None` stands for the end of the input.
    batch: Option<Batch>,
    bytes: usize,
    passed: Watermark,
    /// The watermark that had arrived before the batch.
    watermark: Watermark,
}

/// How long the operator blocks its chain to wait for results.
enum Wait {
    WhileOverfull,
    UntilEmpty,
    UntilEmptyOrStalled(Pin<Box<Sleep>>),
}

/// Applies an asynchronous function to each batch.
pub struct AsyncOperator {
    function: Box<dyn AsyncFunction>,
    capacity: usize,
    queue: VecDeque<QueuedBatch>,
    queued_bytes: usize,
    /// The output of the first queued batch, once it has arrived.
    results: Option<Peekable<Results>>,
    /// The requests of the batches that follow.
    requests: FuturesOrdered<PendingBatches>,
    watermark: Watermark,
    wait: Wait,
    /// When the current first batch became the first.
    waiting_since: Instant,
}

impl AsyncOperator {
    /// Creates an operator with at most `capacity` requests in flight.
    pub(crate) fn new(function: impl AsyncFunction + 'static, capacity: usize) -> Self {
        Self {
            function: Box::new(function),
            capacity: capacity.max(1),
            queue: VecDeque::new(),
            queued_bytes: 0,
            results: None,
            requests: FuturesOrdered::new(),
            watermark: Watermark::MIN,
            wait: Wait::WhileOverfull,
            waiting_since: Instant::now(),
        }
    }

    /// Queues a batch, which may come from a checkpoint.
    pub fn push(&mut self, batch: Batch, passed: Watermark) -> Result<()> {
        self.enqueue(Some(batch), passed)
    }

    fn enqueue(&mut self, batch: Option<Batch>, passed: Watermark) -> Result<()> {
        if self.is_empty() {
            self.waiting_since = Instant::now();
        }
        let bytes = batch.as_ref().map_or(0, Batch::bytes);
        self.queued_bytes += bytes;
        self.queue.push_back(QueuedBatch { batch, bytes, passed, watermark: self.watermark });
        self.start_requests()
    }

    fn start_requests(&mut self) -> Result<()> {
        let started = self.requests.len() + usize::from(self.results.is_some());
        let capacity = self.batches_max();
        for (position, queued) in self.queue.iter().take(capacity).enumerate().skip(started) {
            self.requests.push_back(match &queued.batch {
                Some(batch) => self.function.start(batch.clone())?,
                None if position == 0 => self.function.finish(),
                None => break,
            });
        }
        Ok(())
    }

    /// Returns the number of batches that may be in flight, given the sizes of the queued ones.
    fn batches_max(&self) -> usize {
        let mut rows_left = self.function.concurrent_rows();
        let leaves_room = |queued: &&QueuedBatch| {
            rows_left = rows_left.saturating_sub(queued.batch.as_ref().map_or(0, Batch::len).max(1));
            rows_left > 0
        };
        self.capacity.max(self.queue.iter().take_while(leaves_room).count() + 1)
    }

    /// Returns whether the operator holds no rows.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns whether the subtask must stop reading its input.
    pub fn is_full(&self) -> bool {
        self.queue.len() >= self.batches_max()
    }

    /// Returns whether the function has no capacity left for another request.
    pub fn is_saturated(&self) -> bool {
        self.is_full() || (self.function.is_sequential() && !self.requests.is_empty())
    }

    /// Returns the watermark that may be forwarded.
    pub fn output_watermark(&self) -> Watermark {
        self.queue.front().map_or(self.watermark, |first| first.watermark)
    }

    /// Returns the queued batches with their lateness watermarks.
    pub fn queued(&self) -> impl Iterator<Item = (Batch, Watermark)> {
        self.queue.iter().filter_map(|queued| Some((queued.batch.clone()?, queued.passed)))
    }

    /// Returns `Ready` if [`Operator::resume`] has results to emit.
    pub fn poll_results(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.results.is_none() {
            let Poll::Ready(Some(outcome)) = self.requests.poll_next_unpin(cx) else { return Poll::Pending };
            let results: Results = outcome.unwrap_or_else(|error| Box::new(std::iter::once(Err(error))));
            self.results = Some(results.peekable());
        }
        Poll::Ready(())
    }

    /// Makes [`Operator::resume`] continue until the operator is empty or, with `may_stall`, until it stalls. Returns
    /// [`Progress::Done`] if that is already the case.
    pub fn drain(&mut self, may_stall: bool) -> Progress {
        self.wait = if may_stall {
            Wait::UntilEmptyOrStalled(Box::pin(sleep_until(self.waiting_since + STALL_TIME)))
        } else {
            Wait::UntilEmpty
        };
        self.progress()
    }

    fn progress(&mut self) -> Progress {
        // The task loop polls again with its own waker before it sleeps.
        let has_results = self.poll_results(&mut Context::from_waker(Waker::noop())).is_ready();
        if has_results || self.must_wait() {
            return Progress::More;
        }
        self.wait = Wait::WhileOverfull;
        Progress::Done
    }

    fn must_wait(&self) -> bool {
        let is_draining = match self.wait {
            Wait::WhileOverfull => false,
            Wait::UntilEmpty => true,
            Wait::UntilEmptyOrStalled(_) => self.waiting_since.elapsed() < STALL_TIME,
        };
        (is_draining && !self.is_empty()) || self.queued_bytes > QUEUED_BYTES_MAX
    }
}

impl Operator for AsyncOperator {
    fn restore(&mut self, _state: RestoredRows) -> Result<()> {
        Err(Error::internal("an asynchronous operator has no state to restore"))
    }

    fn pending_rows(&self) -> Option<u64> {
        Some(self.queue.iter().flat_map(|queued| &queued.batch).map(|batch| batch.len() as u64).sum())
    }

    fn as_async(&mut self) -> Option<&mut AsyncOperator> {
        Some(self)
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Wait::UntilEmptyOrStalled(timer) = &mut self.wait {
            timer.as_mut().reset(self.waiting_since + STALL_TIME);
            let _has_stalled = timer.as_mut().poll(cx);
        }
        if self.must_wait() { self.poll_results(cx) } else { Poll::Ready(()) }
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        self.push(batch, out.passed())
    }

    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        self.process(batch, out)?;
        Ok(self.progress())
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        if let (Some(results), Some(first)) = (&mut self.results, self.queue.front()) {
            if let Some(letters) = self.function.take_dead_letters()? {
                out.emit(Output::DeadLetters, letters)?;
            }
            if let Some(batch) = results.next() {
                out.set_passed(first.passed);
                out.emit(Output::Main, batch?)?;
            }
            if results.peek().is_none() {
                self.queued_bytes -= first.bytes;
                self.results = None;
                self.queue.pop_front();
                self.waiting_since = Instant::now();
                self.start_requests()?;
            }
        }
        Ok(self.progress())
    }

    fn advance(&mut self, watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        if watermark == Watermark::MAX && self.watermark < watermark && self.function.has_final_output() {
            self.enqueue(None, Watermark::MIN)?;
        }
        self.watermark = watermark;
        Ok(Progress::Done)
    }

    fn freeze(&mut self, _since: Since, _memory: &Memory) -> Result<Frozen> {
        Ok(Frozen::default())
    }

    fn state_bytes(&self) -> u64 {
        self.queued_bytes as u64 + self.function.memory_bytes()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, RecordBatch};
    use tokio::sync::oneshot;

    use super::*;

    /// Returns each batch unchanged after its gate has opened.
    struct GatedFunction(VecDeque<oneshot::Receiver<()>>);

    impl AsyncFunction for GatedFunction {
        fn start(&mut self, batch: Batch) -> Result<PendingBatches> {
            let gate = self.0.pop_front().unwrap();
            Ok(Box::pin(async move {
                gate.await.unwrap();
                Ok(Box::new(std::iter::once(Ok(batch))) as Results)
            }))
        }
    }

    #[derive(Default)]
    struct Recorder(Vec<String>);

    impl Collector for Recorder {
        fn emit(&mut self, _output: Output, batch: Batch) -> Result<()> {
            self.0.push(format!("{} rows", batch.len()));
            Ok(())
        }

        fn set_passed(&mut self, passed: Watermark) {
            self.0.push(format!("passed {}", passed.0));
        }
    }

    /// Never responds, and wants five rows in flight.
    struct ConcurrentFunction;

    impl AsyncFunction for ConcurrentFunction {
        fn start(&mut self, _batch: Batch) -> Result<PendingBatches> {
            Ok(Box::pin(std::future::pending()))
        }

        fn concurrent_rows(&self) -> usize {
            5
        }
    }

    #[tokio::test]
    async fn small_batches_exceed_the_capacity_until_enough_rows_are_in_flight() {
        for (rows, expected) in [(1, 5), (2, 3), (9, 2)] {
            let mut operator = AsyncOperator::new(ConcurrentFunction, 2);
            let column: ArrayRef = Arc::new(Int64Array::from_iter_values(0..rows));
            let batch = Batch::inserts(RecordBatch::try_from_iter([("n", column)]).unwrap());
            for pushed in 1..=9 {
                operator.push(batch.clone(), Watermark::MIN).unwrap();
                assert_eq!((operator.requests.len(), operator.is_full()), (pushed.min(expected), pushed >= expected));
            }
        }
    }

    #[tokio::test]
    async fn results_and_watermarks_keep_their_order_and_only_a_checkpoint_stops_waiting() {
        let (mut gates, receivers): (Vec<_>, VecDeque<_>) = (0..3).map(|_| oneshot::channel()).unzip();
        let mut operator = AsyncOperator::new(GatedFunction(receivers), 2);
        let mut out = Recorder::default();
        for rows in 1..=3 {
            let column: ArrayRef = Arc::new(Int64Array::from_iter_values(0..rows));
            operator
                .push(Batch::inserts(RecordBatch::try_from_iter([("n", column)]).unwrap()), Watermark(rows))
                .unwrap();
            operator.advance(Watermark(10 * rows), &mut out).unwrap();
        }
        gates.remove(1).send(()).unwrap();
        assert_eq!(operator.resume(&mut out).unwrap(), Progress::Done);
        assert_eq!(operator.output_watermark(), Watermark::MIN);
        gates.remove(0).send(()).unwrap();
        while operator.resume(&mut out).unwrap() == Progress::More {}
        assert_eq!(out.0, ["passed 1", "1 rows", "passed 2", "2 rows"]);
        assert_eq!(operator.output_watermark(), Watermark(20));

        operator.waiting_since -= STALL_TIME;
        assert_eq!([operator.drain(true), operator.drain(false)], [Progress::Done, Progress::More]);
        assert_eq!(Vec::from_iter(operator.queued().map(|(batch, _)| batch.len())), [3]);
    }
}
