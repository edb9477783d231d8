//! Confines the failure of a sink to its table, in a job whose leader can copy that table again.
//!
//! The failed sink discards its input, so that barriers pass and the job's other tables continue. Its warning makes the
//! leader remove the table from the job.
//!
//! Invariant: every snapshot whose barrier follows a discarded row records the loss, and a sink that is restored from it
//! reports the loss again, until a resync corrects the table.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use async_trait::async_trait;
use weir_operators::element::{Batch, Watermark};
use weir_operators::warnings::SourceWarnings;
use weir_types::error::Facts;
use weir_types::ids::BarrierId;
use weir_types::snapshot::Barrier;
use weir_types::{Code, Error, Result};

use crate::sink::{PendingRows, Prepared, Sink};

/// Tells whether an error of a sink concerns only its table.
pub type IsConfined = fn(&Error) -> bool;

/// Records whether a sink subtask has discarded rows. Clones share the record.
#[derive(Clone, Debug)]
pub(crate) struct RowLoss {
    has_occurred: Arc<AtomicBool>,
    table: String,
    warnings: SourceWarnings,
}

impl RowLoss {
    pub(crate) fn new(table: &str, warnings: &SourceWarnings) -> Self {
        Self { has_occurred: Arc::default(), table: table.to_owned(), warnings: warnings.clone() }
    }

    pub(crate) fn has_occurred(&self) -> bool {
        self.has_occurred.load(Ordering::Acquire)
    }

    /// Records the loss, and reports its first cause.
    pub(crate) fn record(&self, cause: Error) {
        if self.has_occurred.swap(true, Ordering::AcqRel) {
            return;
        }
        // Only the cause may quote a row, because its code restricts who can see its detail.
        let loss = Error::new(Code::OutputLost, cause.message.clone()).with_facts(Facts::OutOfSync);
        self.warnings.raise(&format!("failure {}", self.table), cause);
        self.warnings.raise(&format!("lost rows {}", self.table), loss);
    }
}

/// Creates a sink with `create`, unless the restored one had failed, and wraps it if its failures can be confined.
pub(crate) fn around(
    loss: Option<RowLoss>,
    is_confined: Option<IsConfined>,
    create: impl FnOnce() -> Result<Box<dyn Sink>>,
) -> Result<Box<dyn Sink>> {
    Ok(match (loss, is_confined) {
        (Some(loss), _) if loss.has_occurred() => Box::new(IsolatedSink { sink: None, loss, is_confined: |_| false }),
        (Some(loss), Some(is_confined)) => Box::new(IsolatedSink { sink: Some(create()?), loss, is_confined }),
        _ => create()?,
    })
}

struct IsolatedSink {
    /// `None` once the sink has failed.
    sink: Option<Box<dyn Sink>>,
    loss: RowLoss,
    is_confined: IsConfined,
}

impl IsolatedSink {
    fn call<T: Default>(&mut self, method: impl FnOnce(&mut dyn Sink) -> Result<T>) -> Result<T> {
        let Some(sink) = &mut self.sink else { return Ok(T::default()) };
        method(sink.as_mut()).or_else(|error| self.confine(error))
    }

    fn confine<T: Default>(&mut self, error: Error) -> Result<T> {
        if !(self.is_confined)(&error) {
            return Err(error);
        }
        self.sink = None;
        self.loss.record(error);
        Ok(T::default())
    }
}

#[async_trait(?Send)]
#[deny(clippy::missing_trait_methods, reason = "a wrapper must pass every call on")]
impl Sink for IsolatedSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        self.call(|sink| sink.write(batch))
    }

    fn correct(&mut self, corrections: &Batch) -> Result<()> {
        self.call(|sink| sink.correct(corrections))
    }

    async fn ready(&mut self) -> Result<()> {
        let Some(sink) = &mut self.sink else { return Ok(()) };
        sink.ready().await.or_else(|error| self.confine(error))
    }

    fn flush(&mut self) -> Result<()> {
        self.call(|sink| sink.flush())
    }

    fn end_replay(&mut self) -> Result<()> {
        self.call(|sink| sink.end_replay())
    }

    fn before_commit(&mut self, barrier: BarrierId, is_last: bool) -> Result<bool> {
        self.call(|sink| sink.before_commit(barrier, is_last))
    }

    fn poll_broken(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        let Some(sink) = &mut self.sink else { return Poll::Pending };
        let error = std::task::ready!(sink.poll_broken(cx));
        self.confine::<()>(error).map_or_else(Poll::Ready, |()| Poll::Pending)
    }

    fn pending_rows(&self) -> Option<PendingRows> {
        self.sink.as_ref()?.pending_rows()
    }

    fn advance(&mut self, watermark: Watermark) {
        self.sink.iter_mut().for_each(|sink| sink.advance(watermark));
    }

    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared> {
        let prepared = self.call(|sink| sink.prepare(barrier).map(Some))?;
        let loss = self.loss.clone();
        let is_confined = self.is_confined;
        Ok(Box::pin(async move {
            let Some(prepared) = prepared else { return Ok(None) };
            match prepared.await {
                Err(error) if is_confined(&error) => loss.record(error),
                result => return result,
            }
            Ok(None)
        }))
    }

    fn committed(&mut self, barrier: BarrierId) {
        self.sink.iter_mut().for_each(|sink| sink.committed(barrier));
    }

    /// No snapshot follows that could record a loss, so a failure here fails the job.
    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        let Some(sink) = &mut self.sink else { return Ok(None) };
        sink.finish().await
    }
}
