//! Delays the rows of a sink until their reversals are durable. The batches that arrive during one write share the next file.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep, sleep_until};
use weir_operators::element::{Batch, Watermark};
use weir_types::graph::UndoLogging;
use weir_types::ids::BarrierId;
use weir_types::snapshot::{Barrier, SnapshotKind};
use weir_types::{Error, Result};

use super::ObsoleteRows;
use super::files::UndoFiles;
use super::reversals::{FirstChanges, HeldReversals, without_update_before};
use crate::sink::{PendingRows, Prepared, Sink, SinkContext};

/// The limit on queued bytes for the slowest and for the fastest destinations.
const QUEUED_BYTES_MIN: usize = 16 << 10;
const QUEUED_BYTES_MAX: usize = 8 << 20;
/// Each undeleted file lengthens the pause before the next one by this much, so that their number grows ever more slowly.
const PAUSE_PER_FILE: Duration = Duration::from_micros(125);
const PAUSE_MAX: Duration = Duration::from_secs(1);

pub(super) struct UndoLoggingSink {
    sink: Box<dyn Sink>,
    files: UndoFiles,
    logging: UndoLogging,
    /// `None` once the period of logging has ended.
    changes: Option<FirstChanges>,
    /// The reversals of the failed attempt, until the replay has ended.
    held: Option<HeldReversals>,
    obsolete_rows: ObsoleteRows,
    ignores_update_before: bool,
    queue: Queue,
    write: Option<LogWrite>,
    pacer: Pacer,
    /// The barrier of the last checkpoint. A savepoint frees no files, because its owner can delete it at any time.
    checkpoint: Option<BarrierId>,
}

/// The rows that wait for the next file.
#[derive(Default)]
struct Queue {
    batches: Vec<Batch>,
    reversals: Vec<Batch>,
    bytes: usize,
    /// Whether [`Sink::ready`] must wait for all rows.
    is_draining: bool,
    /// Whether the sink must be flushed after these rows.
    awaits_flush: bool,
}

/// A file that is being written, and the rows that wait for it.
struct LogWrite {
    task: JoinHandle<Duration>,
    batches: Vec<Batch>,
}

impl Drop for LogWrite {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Chooses the time and the size of the next file.
struct Pacer {
    timer: Pin<Box<Sleep>>,
    queued_bytes_max: usize,
    last_write: Duration,
    /// The backpressure of the destination since the last file was begun.
    sink_wait: Duration,
}

impl Pacer {
    /// Sizes the queue so that the destination needs about as long for its rows as the log does.
    fn on_start(&mut self, is_full: bool) {
        if is_full {
            let is_sink_slower = self.sink_wait > self.last_write;
            let limit = if is_sink_slower { self.queued_bytes_max / 2 } else { self.queued_bytes_max * 2 };
            self.queued_bytes_max = limit.clamp(QUEUED_BYTES_MIN, QUEUED_BYTES_MAX);
        }
        self.sink_wait = Duration::ZERO;
    }

    /// Keeps the storage idle for most of the time, because a bucket charges for every request.
    fn on_written(&mut self, took: Duration, files: usize) {
        self.last_write = took;
        let pause = (3 * took).max(PAUSE_PER_FILE.saturating_mul(files as u32)).min(PAUSE_MAX);
        self.timer.as_mut().reset(Instant::now() + pause);
    }
}

impl UndoLoggingSink {
    pub(super) fn new(
        sink: Box<dyn Sink>,
        context: &SinkContext,
        files: UndoFiles,
        logging: UndoLogging,
        changes: Option<FirstChanges>,
        held: Option<HeldReversals>,
    ) -> Self {
        let obsolete_rows = context.obsolete_rows.clone();
        let ignores_update_before = context.spec.ignores_update_before;
        let pacer = Pacer {
            timer: Box::pin(sleep_until(Instant::now())),
            queued_bytes_max: QUEUED_BYTES_MIN,
            last_write: Duration::ZERO,
            sink_wait: Duration::ZERO,
        };
        let queue = Queue::default();
        Self {
            sink,
            files,
            logging,
            changes,
            held,
            obsolete_rows,
            ignores_update_before,
            queue,
            write: None,
            pacer,
            checkpoint: None,
        }
    }

    fn is_idle(&self) -> bool {
        self.write.is_none() && self.queue.batches.is_empty()
    }

    fn is_full(&self) -> bool {
        self.queue.bytes >= self.pacer.queued_bytes_max
    }

    fn enqueue(&mut self, batch: Batch, reversals: Option<Batch>) -> Result<()> {
        self.held.iter_mut().try_for_each(|held| held.discard(&batch))?;
        if reversals.is_none() && self.is_idle() {
            return if batch.is_empty() { Ok(()) } else { self.sink.write(&batch) };
        }
        self.queue.bytes += batch.bytes();
        self.queue.batches.push(batch);
        self.queue.reversals.extend(reversals);
        Ok(())
    }

    fn pass_on(&mut self, batches: &[Batch]) -> Result<()> {
        batches.iter().filter(|batch| !batch.is_empty()).try_for_each(|batch| self.sink.write(batch))
    }

    /// Passes on the rows whose reversals are durable, and starts the next file when it is due.
    fn advance_log(&mut self, cx: &mut Context<'_>) -> Result<()> {
        loop {
            if let Some(write) = &mut self.write {
                let Poll::Ready(ended) = Pin::new(&mut write.task).poll(cx) else { return Ok(()) };
                let took = ended.map_err(|_| interrupted())?;
                let batches = std::mem::take(&mut write.batches);
                self.write = None;
                self.pacer.on_written(took, self.files.count());
                self.pass_on(&batches)?;
            }
            if self.queue.reversals.is_empty() {
                let Queue { batches, awaits_flush, .. } = std::mem::take(&mut self.queue);
                self.pass_on(&batches)?;
                return if awaits_flush { self.sink.flush() } else { Ok(()) };
            }
            let is_full = self.is_full();
            if !is_full && !self.queue.is_draining && self.pacer.timer.as_mut().poll(cx).is_pending() {
                return Ok(());
            }
            self.pacer.on_start(is_full);
            self.queue.bytes = 0;
            let task = self.files.append(std::mem::take(&mut self.queue.reversals))?;
            self.write = Some(LogWrite { task, batches: std::mem::take(&mut self.queue.batches) });
        }
    }
}

#[async_trait(?Send)]
#[deny(clippy::missing_trait_methods, reason = "a wrapper must pass every call on")]
impl Sink for UndoLoggingSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        let reversals = self.changes.as_mut().map(|changes| changes.reversals(batch)).transpose()?.flatten();
        let batch = if self.ignores_update_before { without_update_before(batch)? } else { batch.clone() };
        self.enqueue(batch, reversals)
    }

    /// Every restore from the update's snapshot repeats its corrections, so they need no reversals.
    fn correct(&mut self, corrections: &Batch) -> Result<()> {
        self.enqueue(corrections.clone(), None)
    }

    async fn ready(&mut self) -> Result<()> {
        poll_fn(|cx| match self.advance_log(cx) {
            Ok(()) if self.is_full() || self.queue.is_draining => Poll::Pending,
            result => Poll::Ready(result),
        })
        .await?;
        let started = Instant::now();
        self.sink.ready().await?;
        self.pacer.sink_wait += started.elapsed();
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        self.queue.is_draining = true;
        self.queue.awaits_flush = true;
        Ok(())
    }

    fn end_replay(&mut self) -> Result<()> {
        let Some(mut held) = self.held.take() else { return Ok(()) };
        self.pass_on(&held.release()?)
    }

    fn before_commit(&mut self, barrier: BarrierId, is_last: bool) -> Result<bool> {
        if self.is_idle() {
            return self.sink.before_commit(barrier, is_last);
        }
        self.queue.is_draining = true;
        Ok(true)
    }

    /// This is the only method that a subtask calls while it waits for input, so it also drives the log.
    fn poll_broken(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        match self.advance_log(cx) {
            Ok(()) => self.sink.poll_broken(cx),
            Err(error) => Poll::Ready(error),
        }
    }

    fn pending_rows(&self) -> Option<PendingRows> {
        self.sink.pending_rows()
    }

    fn advance(&mut self, watermark: Watermark) {
        self.sink.advance(watermark);
    }

    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared> {
        if !self.is_idle() {
            return Err(Error::internal("a barrier has overtaken rows that wait for an undo log"));
        }
        self.changes.iter_mut().for_each(FirstChanges::clear);
        self.files.on_barrier(barrier.id);
        if barrier.kind == SnapshotKind::Checkpoint {
            self.checkpoint = Some(barrier.id);
        }
        let prepared = self.sink.prepare(barrier)?;
        let remaining = self.held.as_ref().map(HeldReversals::remaining).transpose()?.unwrap_or_default();
        if remaining.is_empty() {
            return Ok(prepared);
        }
        let mut write = LogWrite { task: self.files.append(remaining)?, batches: Vec::new() };
        Ok(Box::pin(async move {
            (&mut write.task).await.map_err(|_| interrupted())?;
            prepared.await
        }))
    }

    fn committed(&mut self, barrier: BarrierId) {
        if self.checkpoint == Some(barrier) {
            self.files.delete_before(barrier);
            match self.held {
                Some(_) => self.obsolete_rows.move_to(&self.files),
                None => self.obsolete_rows.forget(),
            }
            self.changes.take_if(|_| self.logging == UndoLogging::UntilFirstSnapshot);
        }
        self.sink.committed(barrier);
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        self.queue.is_draining = true;
        self.ready().await?;
        self.sink.finish().await
    }
}

fn interrupted() -> Error {
    Error::internal("the write to an undo log was interrupted")
}
