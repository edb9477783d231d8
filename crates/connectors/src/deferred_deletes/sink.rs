//! Defers the deletes of any sink.

use std::pin::Pin;
use std::task::{Context, Poll};

use async_trait::async_trait;
use tokio::time::{Instant, Sleep, sleep_until};
use weir_dataflow::element::{Batch, Watermark};
use weir_dataflow::sink::{PendingRows, Prepared, Sink, SinkContext};
use weir_types::ids::BarrierId;
use weir_types::snapshot::Barrier;
use weir_types::{Error, Result};

use super::DeferredDeletes;

/// A sink whose deletes wait for the next barrier.
pub(crate) struct DeferringSink {
    deletes: DeferredDeletes,
    timer: Option<Pin<Box<Sleep>>>,
    sink: Box<dyn Sink>,
}

impl DeferringSink {
    /// Wraps a sink if its deletes must be deferred.
    pub(crate) fn around(context: &SinkContext, sink: Box<dyn Sink>) -> Box<dyn Sink> {
        match DeferredDeletes::of(context) {
            Some(deletes) => Box::new(Self { deletes, timer: None, sink }),
            None => sink,
        }
    }

    fn release(&mut self) -> Result<()> {
        self.deletes.release()?.iter().try_for_each(|batch| self.sink.write(batch))
    }

    fn poll_due(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(due) = self.deletes.due() else { return Poll::Pending };
        self.timer.take_if(|timer| timer.deadline() != due);
        self.timer.get_or_insert_with(|| Box::pin(sleep_until(due))).as_mut().poll(cx)
    }
}

#[async_trait(?Send)]
#[deny(clippy::missing_trait_methods, reason = "a wrapper must pass every call on")]
impl Sink for DeferringSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        let written = self.deletes.absorb(batch)?;
        if self.deletes.due().is_some_and(|due| due <= Instant::now()) {
            self.release()?;
        }
        if written.is_empty() { Ok(()) } else { self.sink.write(&written) }
    }

    async fn ready(&mut self) -> Result<()> {
        self.sink.ready().await
    }

    /// This is the only method that a subtask calls while it waits for input, so it also drives the timer.
    fn poll_broken(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        if self.poll_due(cx).is_ready()
            && let Err(error) = self.release()
        {
            return Poll::Ready(error);
        }
        self.sink.poll_broken(cx)
    }

    fn flush(&mut self) -> Result<()> {
        self.release()?;
        self.sink.flush()
    }

    fn correct(&mut self, corrections: &Batch) -> Result<()> {
        // A correction must not overtake a deferred delete of its key.
        self.write(corrections)
    }

    fn end_replay(&mut self) -> Result<()> {
        self.sink.end_replay()
    }

    fn before_commit(&mut self, barrier: BarrierId, is_last: bool) -> Result<bool> {
        self.release()?;
        self.sink.before_commit(barrier, is_last)
    }

    fn pending_rows(&self) -> Option<PendingRows> {
        self.sink.pending_rows()
    }

    fn advance(&mut self, watermark: Watermark) {
        self.sink.advance(watermark);
    }

    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared> {
        self.release()?;
        self.sink.prepare(barrier)
    }

    fn committed(&mut self, barrier: BarrierId) {
        self.sink.committed(barrier);
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        self.release()?;
        self.sink.finish().await
    }
}
