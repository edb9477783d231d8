//! Scans a database table. A task on the I/O runtime reads the splits of a subtask one after the other.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use weir_connector_kinds::jdbc::partitions;
use weir_connector_kinds::jdbc::pushdown::Pushdown;
use weir_dataflow::dead_letters::DeadLetter;
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_dataflow::warnings::SourceWarnings;
use weir_types::snapshot::{OffsetContext, SplitPosition};
use weir_types::{Error, Result};

use super::internal;
use super::link::{DescribeRequest, Link, RETRIES_DEFAULT};
use super::partition::{Chunk, PartitionScan};
use super::pool::SessionPool;
use crate::misfits::DecodedRows;
use crate::nulled_rows;

const CHUNKS_AHEAD: usize = 2;

pub(super) struct JdbcSource {
    table: String,
    splits: Vec<SplitPosition>,
    /// The number of splits that have reported their backlog, so that they do not become idle while they wait.
    announced: usize,
    chunks: mpsc::Receiver<Result<Chunk>>,
    /// The estimated number of rows in each split.
    split_rows: Arc<OnceLock<u64>>,
    warnings: SourceWarnings,
    /// The dead letters of the last chunk.
    letters: Vec<DeadLetter>,
    _reader: AbortOnDropHandle<()>,
}

impl JdbcSource {
    pub(super) fn new(context: SourceContext) -> Result<Self> {
        let warnings = SourceWarnings::default();
        let link = Link::new(&context.spec.table, &context.spec.connector, RETRIES_DEFAULT, warnings.clone())?;
        let job = context.name.split('-').next().unwrap_or_default();
        let link = link.with_pool(SessionPool::of(format!("scans of {job}"), &context.spec.connector)?);
        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
        let table = context.spec.table.clone();
        let splits = context.splits.clone();
        let split_rows = Arc::new(OnceLock::new());
        let estimate = Arc::clone(&split_rows);
        let reader = context.io.clone().spawn(async move {
            if let Err(error) = read(&context, link.without_statement_timeout(), &sender, &estimate).await {
                let message = format!("table {}: {}", context.spec.table, error.message);
                let _source_dropped = sender.send(Err(Error { message, ..error })).await;
            }
        });
        Ok(Self {
            table,
            splits,
            announced: 0,
            chunks,
            split_rows,
            warnings,
            letters: Vec::new(),
            _reader: AbortOnDropHandle::new(reader),
        })
    }
}

async fn read(
    context: &SourceContext,
    mut link: Link,
    sender: &mpsc::Sender<Result<Chunk>>,
    split_rows: &OnceLock<u64>,
) -> Result<()> {
    if context.splits.iter().all(|split| split.finished) {
        return Ok(());
    }
    let options = &context.spec.connector;
    let table = link.run(&mut DescribeRequest(options)).await?;
    if let (Some(rows), None) = (table.estimated_rows, Pushdown::of(options).filter) {
        let splits = partitions(options)?.len().max(1) as u64;
        split_rows.get_or_init(|| rows / splits);
    }
    for (index, split) in context.splits.iter().enumerate() {
        if !split.finished {
            link.run(&mut PartitionScan::new(context, index, &table, sender)?).await?;
        }
    }
    Ok(())
}

#[async_trait(?Send)]
impl Source for JdbcSource {
    async fn next(&mut self) -> Result<SourceEvent> {
        if let Some(split) = (self.announced..self.splits.len()).find(|split| !self.splits[*split].finished) {
            self.announced = split + 1;
            return Ok(SourceEvent::Backlog { split, is_empty: false });
        }
        if self.splits.iter().all(|split| split.finished) {
            return Ok(SourceEvent::End);
        }
        Ok(match self.chunks.recv().await.ok_or_else(|| internal("the reader has stopped"))?? {
            Chunk::Rows { split, decoded: DecodedRows { rows, letters, .. }, nulled, cursor } => {
                nulled_rows::report(&self.table, nulled, &self.warnings);
                let position = &mut self.splits[split];
                position.offset += (rows.num_rows() + letters.len()) as u64;
                self.letters = letters;
                position.context.state = cursor;
                SourceEvent::Rows { split, rows, ops: None, next_offset: position.offset, event_time_max_ms: None }
            }
            Chunk::End { split } => {
                self.splits[split].finished = true;
                SourceEvent::SplitFinished { split }
            }
        })
    }

    fn take_dead_letters(&mut self) -> Vec<DeadLetter> {
        std::mem::take(&mut self.letters)
    }

    fn is_in_write_order(&self, _split: usize) -> bool {
        false
    }

    fn lag(&self, split: usize) -> Option<u64> {
        let position = self.splits.get(split)?;
        if position.finished { Some(0) } else { self.split_rows.get()?.checked_sub(position.offset) }
    }

    fn resume_point(&self, split: usize) -> Option<(u64, OffsetContext)> {
        self.splits.get(split).map(|position| (position.offset, position.context.clone()))
    }

    fn warnings(&self) -> Option<&SourceWarnings> {
        Some(&self.warnings)
    }

    fn awaits_splits(&self) -> bool {
        false
    }
}
