//! Writes rows to a database table, or to its staging table for exactly-once delivery.
//!
//! Each flush is one transaction, whose statements are kept until it has committed. The COMMIT is a separate request, so a
//! statement that was waiting for a lock when its writer died cannot overwrite newer rows.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;
use weir_connector_control::jdbc::staging::{StagedRange, explain_denial};
use weir_connector_control::jdbc::target::Target;
use weir_connector_control::jdbc::trial;
use weir_connector_kinds::jdbc::{FLUSH_INTERVAL, FLUSH_ROWS, SINK_RETRIES};
use weir_database_client::Dialect;
use weir_dataflow::element::{Batch, Watermark};
use weir_dataflow::sink::{PendingRows, Prepared, Sink, SinkContext};
use weir_types::ids::BarrierId;
use weir_types::output::END_OF_INPUT;
use weir_types::snapshot::Barrier;
use weir_types::{Code, Error, Result};

use super::bisection::Bisection;
use super::changes::{ChangeSet, Order};
use super::column_types::{ColumnTypes, alter_staging};
use super::commit_rejections::{CommitRejections, takes_part_in_trials};
use super::direct::DirectWriter;
use super::internal;
use super::link::{DescribeRequest, Link, RETRIES_DEFAULT, Transaction};
use super::pool::SessionPool;
use crate::writer::{Output, Writer};

/// The buffer sizes at which rows are flushed regardless of the options.
const BUFFERED_ROWS_MAX: u64 = 8192;
const BUFFERED_BYTES_MAX: usize = 1 << 20;

pub(super) struct JdbcSink {
    writer: Writer<Piece>,
    pending: PendingRows,
    /// Set if this exactly-once sink, or one that is committed with it, has an error mode.
    boundaries: Option<Boundaries>,
}

/// The barriers of which the output has been notified.
#[derive(Default)]
struct Boundaries {
    last: Option<BarrierId>,
    /// Whether the last barrier stops the job. The end of the input then follows without a commit.
    is_stopping: bool,
    /// Whether the output may have more rejections to report before that barrier.
    has_unreported: Arc<AtomicBool>,
}

enum Piece {
    Rows(Batch),
    /// No further rows are expected.
    InputEnded,
    /// A barrier, or the end of the input, waits for the sink.
    Boundary {
        barrier: BarrierId,
        precedes_last_commit: bool,
    },
}

impl JdbcSink {
    pub(super) fn new(context: &SinkContext) -> Result<Self> {
        let table = &context.spec.connector;
        let pending = PendingRows::default();
        let is_staging = table.kind.output(table)?.is_some();
        let boundaries = (is_staging && takes_part_in_trials(context)).then(Boundaries::default);
        let output = TableOutput {
            link: Link::new(
                &context.spec.table,
                table,
                table.integer(SINK_RETRIES, RETRIES_DEFAULT)?,
                context.warnings.clone(),
            )?
            .with_pool(SessionPool::of(format!("sinks of {}", context.job), table)?),
            context: context.clone(),
            destination: Destination::Unknown,
            flush_rows: table.integer(FLUSH_ROWS, 100)?,
            flush_interval: Duration::from_millis(table.duration_ms(FLUSH_INTERVAL, 1000)?),
            buffer: Buffer::default(),
            pending: pending.clone(),
            commit_rejections: None,
            has_unreported: boundaries.as_ref().map(|known| Arc::clone(&known.has_unreported)).unwrap_or_default(),
            marked: None,
            awaits_commit: false,
        };
        let writer = Writer::new(&context.io, context.debloat, output);
        Ok(Self { writer, pending, boundaries })
    }
}

#[async_trait(?Send)]
impl Sink for JdbcSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        self.pending.add(batch.len());
        self.writer.write(Piece::Rows(batch.clone()), batch.bytes())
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

    fn before_commit(&mut self, barrier: BarrierId, is_last: bool) -> Result<bool> {
        let Some(boundaries) = &mut self.boundaries else { return Ok(false) };
        let is_new = boundaries.last.replace(barrier) != Some(barrier);
        let is_after_stop = barrier == END_OF_INPUT && boundaries.is_stopping;
        if is_after_stop || !(is_new || boundaries.has_unreported.load(Ordering::Acquire)) {
            return Ok(false);
        }
        boundaries.is_stopping = is_last && barrier != END_OF_INPUT;
        self.writer.write(Piece::Boundary { barrier, precedes_last_commit: is_new && is_last }, 0)?;
        self.writer.flush().map(|()| true)
    }

    fn advance(&mut self, watermark: Watermark) {
        if watermark == Watermark::MAX
            && let Some(boundaries) = &mut self.boundaries
        {
            boundaries.is_stopping = false;
            // The next call of `ready` reports a failure.
            let _failed = self.writer.write(Piece::InputEnded, 0);
        }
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
    commit_rejections: Option<Box<CommitRejections>>,
    has_unreported: Arc<AtomicBool>,
    /// The barrier up to which the writer has marked its changes as staged, unless it has staged more since.
    marked: Option<BarrierId>,
    /// Whether changes were prepared since the last snapshot completed.
    awaits_commit: bool,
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
                self.marked = None;
                // Rows can exchange their unique values only through the earlier changes.
                let may_exchange = target.dialect == Dialect::Postgres && !target.other_keys.is_empty();
                let keeps_substitutes = self.commit_rejections.is_some() || target.parks || may_exchange;
                ColumnTypes { target: target.as_mut(), staging: Some(&*range) }
                    .before_write(&self.context, &mut self.link)
                    .await?;
                let mut bisection = Bisection::new(batch);
                while let Some(part) = bisection.next_part() {
                    let result = stage(&mut self.link, target, range, &part, keeps_substitutes).await;
                    let types = ColumnTypes { target: target.as_mut(), staging: Some(&*range) };
                    bisection.on_result(&self.context, &mut self.link, types, &part, result).await?;
                }
            }
        }
        self.pending.remove(rows);
        Ok(())
    }

    /// Stages the buffered rows, and lets a trial for the barrier begin.
    async fn mark(&mut self, barrier: BarrierId) -> Result<()> {
        self.write_buffer().await?;
        if self.marked < Some(barrier)
            && let Destination::Staging(target, range) = &self.destination
        {
            let mut transaction = Transaction::new(trial::mark(target.dialect, range, barrier));
            self.link.run(&mut transaction).await?;
            self.marked = Some(barrier);
        }
        Ok(())
    }

    async fn on_boundary(&mut self, barrier: BarrierId, precedes_last_commit: bool) -> Result<()> {
        if precedes_last_commit {
            self.mark(barrier).await?;
        }
        let Some(rejections) = &mut self.commit_rejections else { return Ok(()) };
        if precedes_last_commit {
            rejections.run_trial(barrier, self.marked == Some(END_OF_INPUT)).await?;
        }
        let has_unreported = rejections.before_barrier(&mut self.link).await?;
        self.has_unreported.store(has_unreported, Ordering::Release);
        Ok(())
    }
}

/// Writes a batch to the staging table, and extends `range` if that succeeds.
async fn stage(
    link: &mut Link,
    target: &Target,
    range: &mut StagedRange,
    batch: &Batch,
    keeps_substitutes: bool,
) -> Result<()> {
    let mut extended = range.clone();
    let changes = if keeps_substitutes {
        ChangeSet::with_substitutes(target, batch)?
    } else {
        ChangeSet::new(target, batch, Order::Arrival)?
    };
    let statements = changes.staging_statements(&mut extended);
    link.run(&mut Transaction::new(statements)).await?;
    *range = extended;
    Ok(())
}

#[async_trait]
impl Output for TableOutput {
    type Piece = Piece;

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
                explain_denial(
                    error.with_hint("An exactly-once sink creates a staging table in the schema of its target."),
                )
            })?;
            // An earlier attempt may have altered the table.
            alter_staging(&mut self.link, &target, &range).await?;
            let rejections = CommitRejections::start(&self.context, &mut self.link, &target, &range).await?;
            self.commit_rejections = rejections.map(Box::new);
            self.destination = Destination::Staging(Box::new(target), range);
        } else {
            self.destination = Destination::Direct(Box::new(DirectWriter::new(&self.context, target)));
        }
        Ok(())
    }

    async fn write(&mut self, piece: Piece) -> Result<()> {
        let batch = match piece {
            Piece::Rows(batch) => batch,
            Piece::InputEnded => return self.mark(END_OF_INPUT).await,
            Piece::Boundary { barrier, precedes_last_commit } => {
                return self.on_boundary(barrier, precedes_last_commit).await;
            }
        };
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
        let Destination::Staging(target, range) = &mut self.destination else { return Ok(None) };
        let last_claim = self.commit_rejections.as_mut().and_then(|rejections| rejections.prepare());
        if range.after < range.last {
            self.awaits_commit = true;
        } else if last_claim.is_some() {
            let mut transaction = Transaction::new(vec![range.filler(target.dialect)]);
            self.link.run(&mut transaction).await?;
            range.last += 1;
        } else {
            return Ok(None);
        }
        let handle = StagedRange { last_claim: last_claim.unwrap_or(0), ..range.clone() };
        range.after = range.last;
        serde_json::to_string(&handle).map(Some).map_err(internal)
    }

    fn committed(&mut self, _at: BarrierId) {
        if std::mem::take(&mut self.awaits_commit)
            && let Some(rejections) = &mut self.commit_rejections
        {
            rejections.expect_commit();
        }
    }

    fn due(&self) -> Option<Instant> {
        let deletes_due = if let Destination::Direct(writer) = &self.destination { writer.due() } else { None };
        let rejections_due = self.commit_rejections.as_ref().and_then(|rejections| rejections.due());
        self.buffer.due.into_iter().chain(deletes_due).chain(rejections_due).min()
    }

    async fn on_due(&mut self) -> Result<()> {
        self.write_buffer().await?;
        if let Destination::Direct(writer) = &mut self.destination
            && writer.due().is_some_and(|due| due <= Instant::now())
        {
            writer.write_deferred(&mut self.link).await?;
        }
        if let Some(rejections) = &mut self.commit_rejections {
            rejections.on_due(&mut self.link).await?;
        }
        Ok(())
    }
}
