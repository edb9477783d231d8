//! The result of a statement, which is computed while its client reads it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use weir_types::{Code, Error};

use crate::error::StatementResult;

/// The number of batches that are computed ahead of the client.
const QUEUE_MAX: usize = 2;
/// The approximate size above which a batch is split, so that it fits into one message.
const BATCH_BYTES_MAX: usize = 2 << 20;

/// The rows of a result. Dropping them cancels their computation.
#[derive(Debug)]
pub(crate) struct Rows {
    schema: SchemaRef,
    /// The rows that are returned next.
    pending: Option<StatementResult<RecordBatch>>,
    producer: Option<Producer>,
}

#[derive(Debug)]
struct Producer {
    batches: mpsc::Receiver<RecordBatch>,
    task: AbortOnDropHandle<StatementResult<()>>,
    /// The statement's timeout and the time that it has used, or `None` if the result is endless.
    budget: Option<(Duration, Duration)>,
}

/// The end of the queue to which a result is sent.
#[derive(Debug)]
pub(super) struct RowSender(mpsc::Sender<RecordBatch>);

impl RowSender {
    pub(super) async fn send(&self, batch: RecordBatch) {
        let parts = batch.get_array_memory_size().div_ceil(BATCH_BYTES_MAX).max(1);
        let step = batch.num_rows().div_ceil(parts).max(1);
        for start in (0..batch.num_rows()).step_by(step) {
            // The task is aborted when its receiver is dropped.
            let _closed = self.0.send(batch.slice(start, step.min(batch.num_rows() - start))).await;
        }
        tokio::task::yield_now().await;
    }
}

impl Rows {
    /// Returns a result that has already been computed.
    pub(crate) fn ready(schema: SchemaRef, batch: Option<StatementResult<RecordBatch>>) -> Self {
        Self { schema, pending: batch, producer: None }
    }

    /// Returns the result that `produce` computes on `runtime`. Without a `timeout`, it is endless.
    pub(super) fn spawn<F: Future<Output = StatementResult<()>> + Send + 'static>(
        schema: SchemaRef,
        runtime: &Handle,
        timeout: Option<Duration>,
        produce: impl FnOnce(RowSender) -> F,
    ) -> Self {
        let (sender, batches) = mpsc::channel(QUEUE_MAX);
        let task = AbortOnDropHandle::new(runtime.spawn(produce(RowSender(sender))));
        let budget = timeout.map(|timeout| (timeout, Duration::ZERO));
        Self { schema, pending: None, producer: Some(Producer { batches, task, budget }) }
    }

    pub(crate) fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns whether this is the result of a subscription.
    pub(crate) fn is_endless(&self) -> bool {
        self.producer.as_ref().is_some_and(|producer| producer.budget.is_none())
    }

    /// Returns whether [`Rows::next`] would have to wait.
    pub(crate) fn must_wait(&self) -> bool {
        self.pending.is_none() && self.producer.as_ref().is_some_and(|producer| producer.batches.is_empty())
    }

    /// Returns the next batch, which is not empty. The time between calls does not count towards the timeout. Cancel safe.
    pub(crate) async fn next(&mut self) -> StatementResult<Option<RecordBatch>> {
        if let Some(pending) = self.pending.take() {
            return pending.map(|batch| Some(batch).filter(|batch| batch.num_rows() > 0));
        }
        let Some(producer) = &mut self.producer else { return Ok(None) };
        let Some(batch) = producer.next().await.transpose() else {
            self.producer = None;
            return Ok(None);
        };
        let batch = batch.inspect_err(|_| self.producer = None)?;
        Ok(Some(RecordBatch::try_new_with_options(
            Arc::clone(&self.schema),
            batch.columns().to_vec(),
            &arrow::array::RecordBatchOptions::new()
                .with_row_count(Some(batch.num_rows()))
                .with_match_field_names(false),
        )?))
    }

    /// Makes `batch` the next one.
    pub(crate) fn put_back(&mut self, batch: RecordBatch) {
        self.pending = (batch.num_rows() > 0).then_some(Ok(batch));
    }
}

impl Producer {
    async fn next(&mut self) -> StatementResult<Option<RecordBatch>> {
        let received = match &mut self.budget {
            None => self.batches.recv().await,
            Some((timeout, used)) => {
                let started = Instant::now();
                let received = tokio::time::timeout(timeout.saturating_sub(*used), self.batches.recv()).await;
                *used += started.elapsed();
                received.map_err(|_| timed_out(*timeout))?
            }
        };
        match received {
            Some(batch) => Ok(Some(batch)),
            None => (&mut self.task).await.map_err(crashed)?.map(|()| None),
        }
    }
}

pub(super) fn timed_out(timeout: Duration) -> Error {
    Error::new(Code::Timeout, "canceling statement due to statement timeout")
        .with_detail(format!("the limit is {} ms", timeout.as_millis()))
        .with_hint(
            "Filter by the table's key, or raise statement_timeout, up to materialized_tables.statement_timeout.",
        )
}

pub(super) fn crashed(error: tokio::task::JoinError) -> Error {
    Error::internal("the query failed").with_detail(error.to_string())
}
