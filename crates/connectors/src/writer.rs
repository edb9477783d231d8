//! A queue between a sink on the compute thread and its output on the I/O runtime.
//!
//! Batches are written in order, and a prepare request covers everything queued before it. [`Writer::ready`] applies
//! backpressure: it waits until the output has started and the queue is within its limit. A chain calls it before every
//! step, so the queue exceeds the limit by at most one step's output. The limit adapts to the output's throughput (see
//! [`weir_types::debloat`]). Dropping the writer aborts the output, so a cancelled attempt writes nothing more.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};

use async_trait::async_trait;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tracing::Instrument;
use weir_dataflow::write_lease::WriteLease;
use weir_types::debloat::{DebloatTarget, Debloater};
use weir_types::ids::BarrierId;
use weir_types::transaction::PreparedTransaction;
use weir_types::{Code, Error, Result};

/// The limit on queued bytes for the slowest and for the fastest outputs.
const QUEUED_BYTES_MIN: usize = 4 << 10;
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// The number of prepared transactions that may wait for a snapshot to complete. Each failed snapshot adds one.
const UNCOMMITTED_MAX: usize = 1024;

/// The destination of a sink's encoded batches.
#[async_trait]
pub(crate) trait Output: Send + 'static {
    /// One encoded batch.
    type Piece: Send + 'static;

    /// Called once, before any other method. Should report the errors that the first write would otherwise hit.
    async fn start(&mut self) -> Result<()>;

    /// Writes one encoded batch.
    async fn write(&mut self, piece: Self::Piece) -> Result<()>;

    /// Sends the buffered rows that the destination can reject.
    async fn flush(&mut self) -> Result<()> {
        Ok(())
    }

    /// Makes everything written so far durable. An exactly-once output returns the handle of the transaction that it has prepared.
    async fn prepare(&mut self, at: BarrierId) -> Result<Option<String>>;

    /// Called when the snapshot of this barrier is complete. The JobManager, not the output, commits the transactions
    /// prepared up to it.
    fn committed(&mut self, _at: BarrierId) {}

    /// Returns when buffered data must be flushed, or `None` if there is no such deadline.
    fn due(&self) -> Option<Instant> {
        None
    }

    /// Called when the deadline returned by `due` has passed.
    async fn on_due(&mut self) -> Result<()> {
        Ok(())
    }

    /// Continues the requests in flight while there is nothing to write, and returns only if one fails. It must be
    /// cancel-safe.
    async fn run_until_failure(&mut self) -> Error {
        std::future::pending().await
    }
}

/// An output that sends nothing while its lease has expired.
pub(crate) struct Leased<O>(pub(crate) WriteLease, pub(crate) O);

#[async_trait]
impl<O: Output> Output for Leased<O> {
    type Piece = O::Piece;

    async fn start(&mut self) -> Result<()> {
        self.1.start().await
    }

    async fn write(&mut self, piece: O::Piece) -> Result<()> {
        self.0.acquire().await;
        self.1.write(piece).await
    }

    async fn flush(&mut self) -> Result<()> {
        self.0.acquire().await;
        self.1.flush().await
    }

    async fn prepare(&mut self, at: BarrierId) -> Result<Option<String>> {
        self.0.acquire().await;
        self.1.prepare(at).await
    }

    fn committed(&mut self, at: BarrierId) {
        self.1.committed(at);
    }

    fn due(&self) -> Option<Instant> {
        self.1.due()
    }

    async fn on_due(&mut self) -> Result<()> {
        self.0.acquire().await;
        self.1.on_due().await
    }

    async fn run_until_failure(&mut self) -> Error {
        self.1.run_until_failure().await
    }
}

/// An output whose methods block.
pub(crate) trait BlockingOutput: Send + 'static {
    /// One encoded batch.
    type Piece: Send + 'static;

    /// Called once, before anything else.
    fn start(&mut self) -> Result<()> {
        Ok(())
    }

    /// Writes one encoded batch.
    fn write(&mut self, piece: Self::Piece) -> Result<()>;

    /// See [`Output::prepare`].
    fn prepare(&mut self, at: BarrierId) -> Result<Option<String>>;
}

/// Runs the methods of a [`BlockingOutput`] on the blocking pool. The field is `None` while a call is in progress.
pub(crate) struct Blocking<O>(Option<O>);

impl<O: BlockingOutput> Blocking<O> {
    pub(crate) fn new(output: O) -> Self {
        Self(Some(output))
    }

    async fn call<T: Send + 'static>(&mut self, work: impl FnOnce(&mut O) -> Result<T> + Send + 'static) -> Result<T> {
        let Some(mut output) = self.0.take() else {
            return Err(Error::internal("an earlier write did not complete"));
        };
        let done = tokio::task::spawn_blocking(move || {
            let result = work(&mut output);
            (output, result)
        });
        let (output, result) =
            done.await.map_err(|error| Error::internal("a write was interrupted").with_detail(error.to_string()))?;
        self.0 = Some(output);
        result
    }
}

#[async_trait]
impl<O: BlockingOutput> Output for Blocking<O> {
    type Piece = O::Piece;

    async fn start(&mut self) -> Result<()> {
        self.call(O::start).await
    }

    async fn write(&mut self, piece: O::Piece) -> Result<()> {
        self.call(move |output| output.write(piece)).await
    }

    async fn prepare(&mut self, at: BarrierId) -> Result<Option<String>> {
        self.call(move |output| output.prepare(at)).await
    }
}

enum Command<P> {
    Write { piece: P, bytes: usize },
    Flush,
    Prepare(BarrierId, oneshot::Sender<Result<Option<Vec<u8>>>>),
    Committed(BarrierId),
}

#[derive(Default)]
struct Shared {
    started: AtomicBool,
    queued_bytes: AtomicUsize,
    queued_flushes: AtomicUsize,
    debloater: Mutex<Debloater>,
    room: Notify,
    /// Set once, before the command channel closes.
    failure: Mutex<Option<Error>>,
    failure_waker: AtomicWaker,
}

/// The sink's end of the queue.
pub(crate) struct Writer<P> {
    commands: mpsc::UnboundedSender<Command<P>>,
    shared: Arc<Shared>,
    task: AbortHandle,
}

impl<P: Send + 'static> Writer<P> {
    /// Starts writing to `output` on `io`.
    pub(crate) fn new(io: &Handle, debloat: DebloatTarget, output: impl Output<Piece = P>) -> Self {
        let (commands, mut queue) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared { debloater: Mutex::new(debloat.for_batches()), ..Shared::default() });
        let theirs = Arc::clone(&shared);
        let write = async move {
            if let Err(error) = drive(&mut queue, output, &theirs).await {
                *theirs.failure.lock() = Some(error);
                theirs.failure_waker.wake();
            }
            theirs.room.notify_one();
        };
        let task = io.spawn(write.in_current_span());
        Self { commands, shared, task: task.abort_handle() }
    }

    /// Queues an encoded batch of size `bytes`.
    ///
    /// # Errors
    /// The output's error, if it has failed.
    pub(crate) fn write(&self, piece: P, bytes: usize) -> Result<()> {
        self.check()?;
        self.shared.queued_bytes.fetch_add(bytes, Ordering::AcqRel);
        self.commands.send(Command::Write { piece, bytes }).map_err(|_| failure(&self.shared))
    }

    /// Queues a flush, for which [`Writer::ready`] waits.
    ///
    /// # Errors
    /// The output's error, if it has failed.
    pub(crate) fn flush(&self) -> Result<()> {
        self.shared.queued_flushes.fetch_add(1, Ordering::AcqRel);
        self.commands.send(Command::Flush).map_err(|_| failure(&self.shared))
    }

    /// Waits until the output has started and the queue is within its limit. Cancel-safe.
    ///
    /// # Errors
    /// The output's error, if it has failed.
    pub(crate) async fn ready(&self) -> Result<()> {
        loop {
            self.check()?;
            let started = self.shared.started.load(Ordering::Acquire);
            let limit = self.shared.debloater.lock().limit(QUEUED_BYTES_MIN, QUEUED_BYTES_MAX);
            let is_flushed = self.shared.queued_flushes.load(Ordering::Acquire) == 0;
            if started && is_flushed && self.shared.queued_bytes.load(Ordering::Acquire) <= limit {
                return Ok(());
            }
            // `Notify` stores a permit, so a notification between the check and the wait is not lost.
            self.shared.room.notified().await;
        }
    }

    /// Returns the output's error as soon as it has failed, so that an idle sink reports it too.
    pub(crate) fn poll_broken(&self, cx: &Context<'_>) -> Poll<Error> {
        self.shared.failure_waker.register(cx.waker());
        self.check().err().map_or(Poll::Pending, Poll::Ready)
    }

    /// Queues a prepare request. The future resolves when the output has carried it out.
    pub(crate) fn prepare(&self, at: BarrierId) -> impl Future<Output = Result<Option<Vec<u8>>>> + Send + use<P> {
        let (done, outcome) = oneshot::channel();
        let shared = Arc::clone(&self.shared);
        let sent = self.commands.send(Command::Prepare(at, done)).is_ok();
        async move {
            match outcome.await {
                Ok(result) if sent => result,
                _ => Err(failure(&shared)),
            }
        }
    }

    /// Queues the notification that a snapshot is complete.
    pub(crate) fn committed(&self, at: BarrierId) {
        // An output that has stopped does not need the notification.
        let _stopped = self.commands.send(Command::Committed(at));
    }

    fn check(&self) -> Result<()> {
        match &*self.shared.failure.lock() {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }
}

impl<P> Drop for Writer<P> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn failure(shared: &Shared) -> Error {
    shared.failure.lock().clone().unwrap_or_else(|| Error::internal("the sink's output stopped without an error"))
}

async fn drive<P>(
    queue: &mut mpsc::UnboundedReceiver<Command<P>>,
    mut output: impl Output<Piece = P>,
    shared: &Shared,
) -> Result<()> {
    output.start().await?;
    shared.started.store(true, Ordering::Release);
    shared.room.notify_one();
    let mut uncommitted = Uncommitted::default();
    loop {
        let due = output.due();
        let command = tokio::select! {
            biased;
            command = queue.recv() => command,
            error = output.run_until_failure() => return Err(error),
            () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                output.on_due().await?;
                continue;
            }
        };
        let Some(command) = command else { return Ok(()) };
        match command {
            Command::Write { piece, bytes } => {
                output.write(piece).await?;
                // The timer above never expires while commands are queued.
                if output.due().is_some_and(|due| due <= Instant::now()) {
                    output.on_due().await?;
                }
                shared.debloater.lock().record(bytes, None, Instant::now().into_std());
                shared.queued_bytes.fetch_sub(bytes, Ordering::AcqRel);
                shared.room.notify_one();
            }
            Command::Flush => {
                output.flush().await?;
                shared.queued_flushes.fetch_sub(1, Ordering::AcqRel);
                shared.room.notify_one();
            }
            Command::Prepare(at, done) => {
                let result = output.prepare(at).await.and_then(|handle| uncommitted.add(at, handle));
                // The receiver is gone if the subtask has been cancelled.
                let _ = done.send(result.clone());
                result?;
            }
            Command::Committed(at) => {
                uncommitted.0.retain(|transaction| transaction.barrier > at);
                output.committed(at);
            }
        }
    }
}

/// The prepared transactions that no completed snapshot is known to cover. Each snapshot stores all of them.
#[derive(Default)]
struct Uncommitted(Vec<PreparedTransaction>);

impl Uncommitted {
    /// Adds the transaction of a barrier, if there is one, and returns the encoded list.
    fn add(&mut self, barrier: BarrierId, handle: Option<String>) -> Result<Option<Vec<u8>>> {
        self.0.extend(handle.map(|handle| PreparedTransaction { barrier, handle }));
        if self.0.len() > UNCOMMITTED_MAX {
            let message = format!("the output of {UNCOMMITTED_MAX} failed snapshots is still uncommitted");
            return Err(Error::new(Code::ResourceExhausted, message)
                .with_hint("`weir snapshots list` shows why they failed. The job restarts from its last checkpoint."));
        }
        Ok(PreparedTransaction::encode_all(&self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Gated {
        gate: mpsc::Receiver<Result<()>>,
        written: Arc<AtomicUsize>,
    }

    /// An output that starts only when signalled.
    struct Late(oneshot::Receiver<()>);

    #[async_trait]
    impl Output for Late {
        type Piece = usize;

        async fn start(&mut self) -> Result<()> {
            (&mut self.0).await.map_err(|_| Error::internal("never started"))
        }

        async fn write(&mut self, _piece: usize) -> Result<()> {
            Ok(())
        }

        async fn prepare(&mut self, _at: BarrierId) -> Result<Option<String>> {
            Ok(None)
        }
    }

    #[tokio::test]
    async fn writer_is_not_ready_before_the_output_has_started() {
        let (start, started) = oneshot::channel();
        let writer = Writer::new(&Handle::current(), DebloatTarget::OFF, Late(started));
        let mut ready = Box::pin(writer.ready());
        assert!(futures::poll!(&mut ready).is_pending());
        start.send(()).unwrap();
        ready.await.unwrap();
    }

    #[async_trait]
    impl Output for Gated {
        type Piece = usize;

        async fn start(&mut self) -> Result<()> {
            Ok(())
        }

        async fn write(&mut self, piece: usize) -> Result<()> {
            self.gate.recv().await.unwrap()?;
            self.written.fetch_add(piece, Ordering::SeqCst);
            Ok(())
        }

        async fn prepare(&mut self, _at: BarrierId) -> Result<Option<String>> {
            Ok(None)
        }
    }

    /// An output whose pieces are due at once. It reports each flushed piece.
    struct Overdue {
        buffered: Option<(usize, Instant)>,
        flushed: mpsc::UnboundedSender<usize>,
    }

    #[async_trait]
    impl Output for Overdue {
        type Piece = usize;

        async fn start(&mut self) -> Result<()> {
            Ok(())
        }

        async fn write(&mut self, piece: usize) -> Result<()> {
            self.buffered = Some((piece, Instant::now()));
            Ok(())
        }

        async fn prepare(&mut self, _at: BarrierId) -> Result<Option<String>> {
            Ok(None)
        }

        fn due(&self) -> Option<Instant> {
            self.buffered.map(|(_, due)| due)
        }

        async fn on_due(&mut self) -> Result<()> {
            self.flushed.send(self.buffered.take().unwrap().0).unwrap();
            Ok(())
        }
    }

    #[tokio::test]
    async fn a_backlog_does_not_postpone_a_due_flush() {
        let (flushed, mut pieces) = mpsc::unbounded_channel();
        let writer = Writer::new(&Handle::current(), DebloatTarget::OFF, Overdue { buffered: None, flushed });
        (0..3).for_each(|piece| writer.write(piece, 1).unwrap());
        for piece in 0..3 {
            assert_eq!(pieces.recv().await, Some(piece));
        }
    }

    #[tokio::test]
    async fn a_full_queue_is_not_ready_until_something_was_written() {
        let (open, gate) = mpsc::channel(1);
        let written = Arc::new(AtomicUsize::new(0));
        let writer = Writer::new(&Handle::current(), DebloatTarget::OFF, Gated { gate, written: Arc::clone(&written) });
        writer.ready().await.unwrap();
        writer.write(7, QUEUED_BYTES_MAX + 1).unwrap();
        let mut ready = Box::pin(writer.ready());
        assert!(futures::poll!(&mut ready).is_pending());
        open.send(Ok(())).await.unwrap();
        ready.await.unwrap();
        writer.prepare(BarrierId(1)).await.unwrap();
        assert_eq!(written.load(Ordering::SeqCst), 7);
    }

    #[tokio::test]
    async fn the_queue_of_an_output_without_measured_throughput_is_short() {
        let (_open, gate) = mpsc::channel(1);
        let target = DebloatTarget::new(std::time::Duration::from_secs(1));
        let writer = Writer::new(&Handle::current(), target, Gated { gate, written: Arc::default() });
        writer.write(1, QUEUED_BYTES_MIN).unwrap();
        writer.ready().await.unwrap();
        writer.write(1, 1).unwrap();
        assert!(futures::poll!(Box::pin(writer.ready())).is_pending());
    }

    #[tokio::test]
    async fn output_failure_is_returned_by_the_next_call() {
        let (open, gate) = mpsc::channel(1);
        let writer = Writer::new(&Handle::current(), DebloatTarget::OFF, Gated { gate, written: Arc::default() });
        writer.write(1, 1).unwrap();
        open.send(Err(Error::internal("disk on fire"))).await.unwrap();
        let prepared = writer.prepare(BarrierId(1));
        assert_eq!(prepared.await.unwrap_err().message, "disk on fire");
        assert_eq!(writer.ready().await.unwrap_err().message, "disk on fire");
        assert_eq!(writer.write(1, 1).unwrap_err().message, "disk on fire");
    }

    #[test]
    fn each_snapshot_lists_the_transactions_of_the_failed_ones_before_it_up_to_a_limit() {
        let mut uncommitted = Uncommitted::default();
        assert_eq!(uncommitted.add(BarrierId(1), None), Ok(None));
        uncommitted.add(BarrierId(2), Some("a".to_owned())).unwrap();
        let listed = uncommitted.add(BarrierId(3), None).unwrap().unwrap();
        assert_eq!(listed, br#"[{"barrier":2,"handle":"a"}]"#);
        for barrier in 1..UNCOMMITTED_MAX as u64 {
            uncommitted.add(BarrierId(3 + barrier), Some("b".to_owned())).unwrap();
        }
        let error = uncommitted.add(BarrierId(5000), Some("c".to_owned())).unwrap_err();
        assert_eq!(error.code, Code::ResourceExhausted);
    }

    #[tokio::test]
    async fn a_dropped_writer_writes_nothing_more() {
        let (open, gate) = mpsc::channel(1);
        let written = Arc::new(AtomicUsize::new(0));
        let writer = Writer::new(&Handle::current(), DebloatTarget::OFF, Gated { gate, written: Arc::clone(&written) });
        writer.write(1, 1).unwrap();
        drop(writer);
        // The gate's receiver is dropped with the task.
        open.closed().await;
        assert_eq!(written.load(Ordering::SeqCst), 0);
    }
}
