//! Writes rows to a database table, or to its staging table for exactly-once delivery.
//!
//! Each flush is one transaction, whose statements are kept until it has committed. The COMMIT is a separate request, so a
//! statement that was waiting for a lock when its writer died cannot overwrite newer rows.

use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;
use weir_connector_control::jdbc::staging::StagedRange;
use weir_connector_control::jdbc::target::Target;
use weir_connector_kinds::jdbc::{FLUSH_INTERVAL, FLUSH_ROWS, SINK_RETRIES};
use weir_dataflow::element::Batch;
use weir_dataflow::sink::{PendingRows, Prepared, Sink, SinkContext};
use weir_types::ids::BarrierId;
use weir_types::output::END_OF_INPUT;
use weir_types::snapshot::Barrier;
use weir_types::{Code, Error, Result};

use super::bisection::Bisection;
use super::changes::{ChangeSet, Order};
use super::direct::DirectWriter;
use super::internal;
use super::link::{DescribeRequest, Link, RETRIES_DEFAULT, Transaction};
use crate::writer::{Output, Writer};

/// The buffer sizes at which rows are flushed regardless of the options.
const BUFFERED_ROWS_MAX: u64 = 8192;
const BUFFERED_BYTES_MAX: usize = 1 << 20;

pub(super) struct JdbcSink {
    writer: Writer<Batch>,
    pending: PendingRows,
}

impl JdbcSink {
    pub(super) fn new(context: &SinkContext) -> Result<Self> {
        let table = &context.spec.connector;
        let pending = PendingRows::default();
        let output = TableOutput {
            link: Link::new(
                &context.spec.table,
                table,
                table.integer(SINK_RETRIES, RETRIES_DEFAULT)?,
                context.warnings.clone(),
            )?,
            context: context.clone(),
            destination: Destination::Unknown,
            flush_rows: table.integer(FLUSH_ROWS, 100)?,
            flush_interval: Duration::from_millis(table.duration_ms(FLUSH_INTERVAL, 1000)?),
            buffer: Buffer::default(),
            pending: pending.clone(),
        };
        let writer = Writer::new(&context.io, context.debloat, output);
        Ok(Self { writer, pending })
    }
}

#[async_trait(?Send)]
impl Sink for JdbcSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        self.pending.add(batch.len());
        self.writer.write(batch.clone(), batch.bytes())
    }

    async fn ready(&mut self) -> Result<()> {
        self.writer.ready().await
    }

    fn pending_rows(&self) -> Option<PendingRows> {
        Some(self.pending.clone())
    }

    fn flush(&mut self) -> Result<()> {
        self.writer.flush()
    }

    fn poll_broken(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        self.writer.poll_broken(cx)
    }

    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared> {
        Ok(Box::pin(self.writer.prepare(barrier.id)))
    }

    fn committed(&mut self, barrier: BarrierId) {
        self.writer.committed(barrier);
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        self.writer.prepare(END_OF_INPUT).await
    }
}

struct TableOutput {
    context: SinkContext,
    link: Link,
    destination: Destination,
    flush_rows: u64,
    flush_interval: Duration,
    buffer: Buffer,
    pending: PendingRows,
}

enum Destination {
    /// The output has not started.
    Unknown,
    Direct(Box<DirectWriter>),
    /// The target of an exactly-once sink, and the changes that it has staged since the last barrier.
    Staging(Box<Target>, StagedRange),
}

#[derive(Default)]
struct Buffer {
    batches: Vec<Batch>,
    rows: u64,
    bytes: usize,
    due: Option<Instant>,
}

impl TableOutput {
    async fn write_buffer(&mut self) -> Result<()> {
        let batches = std::mem::take(&mut self.buffer).batches;
        if batches.is_empty() {
            return Ok(());
        }
        let batch = Batch::concat(&batches)?;
        let rows = batch.len();
        match &mut self.destination {
            Destination::Unknown => return Err(internal("the output has not started")),
            Destination::Direct(writer) => writer.write(&mut self.link, batch).await?,
            Destination::Staging(target, range) => {
                let mut bisection = Bisection::new(batch);
                while let Some(part) = bisection.next_part() {
                    let result = stage(&mut self.link, target, range, &part).await;
                    bisection.on_result(&self.context, &mut self.link, &part, result).await?;
                }
            }
        }
        self.pending.remove(rows);
        Ok(())
    }
}

/// Writes a batch to the staging table, and extends `range` if that succeeds.
async fn stage(link: &mut Link, target: &Target, range: &mut StagedRange, batch: &Batch) -> Result<()> {
    let mut extended = range.clone();
    let statements = ChangeSet::new(target, batch, Order::Arrival)?.staging_statements(&mut extended);
    link.run(&mut Transaction::new(statements)).await?;
    *range = extended;
    Ok(())
}

#[async_trait]
impl Output for TableOutput {
    type Piece = Batch;

    async fn start(&mut self) -> Result<()> {
        let SinkContext { spec, schema, job, uid, attempt, subtask, .. } = &self.context;
        let target = Target::new(&self.link.run(&mut DescribeRequest(&spec.connector)).await?, spec, schema)?;
        if spec.connector.kind.output(&spec.connector)?.is_some() {
            let range = StagedRange::first(&target, job, uid, *attempt, *subtask);
            let mut setup = Transaction::new(range.setup(&target).into());
            let created = match self.link.run(&mut setup).await {
                // Another subtask was creating the table at the same time.
                Err(error) if error.code == Code::AlreadyExists => self.link.run(&mut setup).await,
                result => result,
            };
            created.map_err(|error| {
                error.with_hint("An exactly-once sink creates a staging table in the schema of its target.")
            })?;
            self.destination = Destination::Staging(Box::new(target), range);
        } else {
            self.destination = Destination::Direct(Box::new(DirectWriter::new(&self.context, target)));
        }
        Ok(())
    }

    async fn write(&mut self, batch: Batch) -> Result<()> {
        let buffer = &mut self.buffer;
        buffer.rows += batch.len() as u64;
        buffer.bytes += batch.bytes();
        buffer.batches.push(batch);
        if buffer.rows >= BUFFERED_ROWS_MAX || buffer.bytes >= BUFFERED_BYTES_MAX {
            return self.write_buffer().await;
        }
        if (1..=buffer.rows).contains(&self.flush_rows) {
            // Batches that are already queued arrive before this deadline is handled, and share the transaction.
            buffer.due = buffer.due.into_iter().chain([Instant::now()]).min();
        } else if buffer.due.is_none() && !self.flush_interval.is_zero() {
            buffer.due = Instant::now().checked_add(self.flush_interval);
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        self.write_buffer().await?;
        match &mut self.destination {
            Destination::Direct(writer) => writer.write_deferred(&mut self.link).await,
            Destination::Staging(..) | Destination::Unknown => Ok(()),
        }
    }

    async fn prepare(&mut self, _at: BarrierId) -> Result<Option<String>> {
        self.flush().await?;
        match &mut self.destination {
            Destination::Staging(_, range) if range.after < range.last => {
                let handle = serde_json::to_string(range).map_err(internal)?;
                range.after = range.last;
                Ok(Some(handle))
            }
            Destination::Direct(_) | Destination::Staging(..) | Destination::Unknown => Ok(None),
        }
    }

    fn due(&self) -> Option<Instant> {
        let deletes_due = if let Destination::Direct(writer) = &self.destination { writer.due() } else { None };
        self.buffer.due.into_iter().chain(deletes_due).min()
    }

    async fn on_due(&mut self) -> Result<()> {
        self.write_buffer().await?;
        if let Destination::Direct(writer) = &mut self.destination
            && writer.due().is_some_and(|due| due <= Instant::now())
        {
            writer.write_deferred(&mut self.link).await?;
        }
        Ok(())
    }
}
