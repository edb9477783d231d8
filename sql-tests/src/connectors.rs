//! Wraps the real connectors for tests. Sources pause at specified positions, and sinks record the rows that `print`
//! would show and `blackhole` would drop.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arrow_schema::SchemaRef;
use async_trait::async_trait;
use tokio::sync::{Notify, watch};
use weir_connector_kinds::{blackhole, print};
use weir_connectors::Connectors;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::element::Batch;
use weir_dataflow::lookup::{Changes, LookupContext};
use weir_dataflow::sink::{Prepared, Sink, SinkContext};
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_types::Result;
use weir_types::ids::BarrierId;
use weir_types::snapshot::Barrier;

use crate::rows::TableOutput;

/// Rows per batch of a source: small, so that barriers come between many batches.
pub(crate) const BATCH_ROWS: usize = 512;

/// A connector factory that limits how far sources read and records sink output. Clones share all state.
#[derive(Clone)]
pub(crate) struct Observed {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
    /// The number of records that may be read from each split.
    limit: watch::Sender<u64>,
    batch_rows: usize,
}

#[derive(Default)]
struct State {
    /// The read limit that each source subtask has reached, or `u64::MAX` if it has finished.
    reached: BTreeMap<String, u64>,
    tables: BTreeMap<String, (SchemaRef, Vec<Piece>)>,
}

/// A batch that was written.
struct Piece {
    subtask: (u32, u32),
    /// The first barrier after the batch.
    before: Option<BarrierId>,
    batch: Batch,
}

impl Observed {
    /// Creates connectors whose sources emit at most `batch_rows` rows per batch.
    pub(crate) fn new(batch_rows: usize) -> Self {
        Self { state: Arc::default(), changed: Arc::default(), limit: watch::Sender::new(0), batch_rows }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Clears the previous attempt's source progress, and sets the read limit to `records`.
    pub(crate) fn begin(&self, records: u64) {
        self.lock().reached.clear();
        self.limit.send_replace(records);
    }

    /// Raises the read limit to `records`.
    pub(crate) fn read_to(&self, records: u64) {
        self.limit.send_replace(records);
    }

    /// Returns whether every source has reached `records` or finished.
    pub(crate) fn has_read(&self, records: u64) -> bool {
        self.lock().reached.values().all(|reached| *reached >= records)
    }

    /// Returns the notifier for callers that wait on [`Observed::has_read`].
    pub(crate) fn changed(&self) -> &Notify {
        &self.changed
    }

    fn note(&self, source: &str, reached: u64) {
        self.lock().reached.insert(source.to_owned(), reached);
        self.changed.notify_waiters();
    }

    /// Discards the output written after a barrier, like a rollback to its snapshot. `None` discards all output.
    pub(crate) fn roll_back(&self, to: Option<BarrierId>) {
        for (_, pieces) in self.lock().tables.values_mut() {
            pieces.retain(|piece| piece.before.is_some_and(|before| Some(before) <= to));
        }
    }

    /// Returns the output of each table.
    pub(crate) fn written(&self) -> BTreeMap<String, TableOutput> {
        let state = self.lock();
        let tables = state.tables.iter().map(|(name, (schema, pieces))| {
            let batches = pieces.iter().map(|piece| piece.batch.clone()).collect();
            (name.clone(), TableOutput { schema: Arc::clone(schema), batches })
        });
        tables.collect()
    }
}

impl ConnectorFactory for Observed {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        let positions: Vec<_> = context.splits.iter().map(|split| (!split.finished).then_some(split.offset)).collect();
        let name = context.name.clone();
        // A source with nothing to read is never polled, so mark it as finished now.
        self.note(&name, if positions.iter().all(Option::is_none) { u64::MAX } else { 0 });
        let batch_size = BatchSize::fixed(context.batch_size.rows_max().min(self.batch_rows));
        let inner = Connectors.source(SourceContext { batch_size, ..context })?;
        Ok(Box::new(Halting { inner, positions, name, limit: self.limit.subscribe(), observed: self.clone() }))
    }

    fn sink(&self, context: SinkContext) -> Result<Box<dyn Sink>> {
        if ![print::KIND, blackhole::KIND].contains(&context.spec.connector.kind) {
            return Connectors.sink(context);
        }
        let empty = (Arc::clone(&context.schema), Vec::new());
        self.lock().tables.entry(context.spec.table.clone()).or_insert(empty);
        let subtask = (context.attempt, context.subtask);
        Ok(Box::new(Keeping { table: context.spec.table, subtask, observed: self.clone() }))
    }

    fn lookup(&self, context: LookupContext) -> Result<Changes> {
        Connectors.lookup(context)
    }
}

/// A source that pauses at the read limit, which it may exceed by up to one batch.
struct Halting {
    inner: Box<dyn Source>,
    /// The position of each split, or `None` if the split is finished.
    positions: Vec<Option<u64>>,
    name: String,
    limit: watch::Receiver<u64>,
    observed: Observed,
}

#[async_trait(?Send)]
impl Source for Halting {
    fn can_pause(&self) -> bool {
        self.inner.can_pause()
    }

    fn prefer(&mut self, split: Option<usize>) {
        self.inner.prefer(split);
    }

    fn sample(&mut self, split: usize) {
        self.inner.sample(split);
    }

    async fn next(&mut self) -> Result<SourceEvent> {
        loop {
            let limit = *self.limit.borrow_and_update();
            let mut unfinished = self.positions.iter().flatten().peekable();
            if unfinished.peek().is_none() || unfinished.any(|position| *position < limit) {
                break;
            }
            self.observed.note(&self.name, limit);
            if self.limit.changed().await.is_err() {
                // The sender is gone, so the limit can never be raised.
                std::future::pending::<()>().await;
            }
        }
        let event = self.inner.next().await?;
        match &event {
            SourceEvent::Rows { split, next_offset, .. } => self.positions[*split] = Some(*next_offset),
            SourceEvent::SplitFinished { split } => self.positions[*split] = None,
            SourceEvent::Backlog { .. } | SourceEvent::Sample { .. } | SourceEvent::End => {}
        }
        if self.positions.iter().all(Option::is_none) {
            self.observed.note(&self.name, u64::MAX);
        }
        Ok(event)
    }

    fn take_dead_letters(&mut self) -> Vec<weir_dataflow::dead_letters::DeadLetter> {
        self.inner.take_dead_letters()
    }

    fn awaits_splits(&self) -> bool {
        false
    }
}

/// A sink that keeps rows in memory.
struct Keeping {
    table: String,
    subtask: (u32, u32),
    observed: Observed,
}

#[async_trait(?Send)]
impl Sink for Keeping {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        if let Some((_, pieces)) = self.observed.lock().tables.get_mut(&self.table) {
            pieces.push(Piece { subtask: self.subtask, before: None, batch: batch.clone() });
        }
        Ok(())
    }

    async fn ready(&mut self) -> Result<()> {
        Ok(())
    }

    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared> {
        if let Some((_, pieces)) = self.observed.lock().tables.get_mut(&self.table) {
            let mine = pieces.iter_mut().filter(|piece| piece.subtask == self.subtask && piece.before.is_none());
            mine.for_each(|piece| piece.before = Some(barrier.id));
        }
        Ok(Box::pin(std::future::ready(Ok(None))))
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}
