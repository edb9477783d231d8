//! Reads the splits of a subtask one after the other, on a thread of its own.

use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::mpsc;
use weir_connector_kinds::iceberg::MONITOR_INTERVAL;
use weir_dataflow::dead_letters::DeadLetter;
use weir_dataflow::element::RowOp;
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_dataflow::warnings::SourceWarnings;
use weir_iceberg::TableHandle;
use weir_iceberg::read::{Chunk, MetadataTable, Progress, Scan, Sequel};
use weir_types::ids::BarrierId;
use weir_types::snapshot::{OffsetContext, SplitPosition};
use weir_types::split_state::SplitState;
use weir_types::{Error, Result};

use crate::thread;

const CHUNKS_AHEAD: usize = 2;
const MONITOR_INTERVAL_MS_DEFAULT: u64 = 2000;
const MONITOR_INTERVAL_MS_MIN: u64 = 10;

/// The progress of the split with an index.
type Message = Result<(usize, Progress)>;

pub(super) struct IcebergSource {
    splits: Vec<SplitPosition>,
    /// Whether each split has last been reported to have unread rows, so that it does not become idle while it waits.
    has_backlog: Vec<bool>,
    /// The number of splits that have reported their first backlog.
    announced: usize,
    messages: mpsc::Receiver<Message>,
    /// A chunk that waits for the report of its backlog.
    held: Option<(usize, Chunk)>,
    sequel: Sequel,
    keeps_snapshots_whole: bool,
    warnings: SourceWarnings,
}

impl IcebergSource {
    pub(super) fn new(context: SourceContext) -> Result<Self> {
        let (sender, messages) = mpsc::channel(CHUNKS_AHEAD);
        let source = Self {
            splits: context.splits.clone(),
            has_backlog: vec![true; context.splits.len()],
            announced: 0,
            messages,
            held: None,
            // A split may resume within a snapshot.
            sequel: Sequel::Rows,
            keeps_snapshots_whole: context.needs.whole_transactions,
            warnings: SourceWarnings::default(),
        };
        let warnings = source.warnings.clone();
        thread::spawn("iceberg-reader", move || {
            if let Err(error) = thread::guarded(|| read(&context, &sender, &warnings)) {
                let message = format!("table {}: {}", context.spec.table, error.message);
                let _source_dropped = sender.blocking_send(Err(Error { message, ..error }));
            }
        })?;
        Ok(source)
    }

    fn deliver(&mut self, split: usize, chunk: Chunk) -> SourceEvent {
        let Chunk { rows, is_retraction, next_offset, state, sequel } = chunk;
        self.splits[split].context.state = state;
        self.splits[split].offset = next_offset;
        self.sequel = sequel;
        let ops = is_retraction.then(|| vec![RowOp::Delete as u8; rows.num_rows()].into());
        SourceEvent::Rows { split, rows, ops, next_offset, event_time_max_ms: None }
    }
}

/// Sends the rows of all splits, until they have ended or the source is dropped.
fn read(context: &SourceContext, sender: &mpsc::Sender<Message>, warnings: &SourceWarnings) -> Result<()> {
    let options = &context.spec.connector;
    let interval_ms = options.duration_ms(MONITOR_INTERVAL, MONITOR_INTERVAL_MS_DEFAULT)?.max(MONITOR_INTERVAL_MS_MIN);
    let unfinished = Vec::from_iter(context.splits.iter().enumerate().filter(|(_, split)| !split.finished));
    if unfinished.is_empty() {
        return Ok(());
    }
    if let Some(table) = MetadataTable::of(options) {
        let (index, position) = unfinished[0];
        let rows = (position.offset == 0).then(|| table.read(&context.spec.scan_schema)).transpose()?;
        let chunk = rows.map(|rows| Chunk {
            rows,
            is_retraction: false,
            next_offset: 1,
            state: SplitState::default(),
            sequel: Sequel::None,
        });
        for progress in chunk.map(Progress::Rows).into_iter().chain([Progress::End]) {
            let _source_dropped = sender.blocking_send(Ok((index, progress)));
        }
        return Ok(());
    }
    let table = TableHandle::new(options)?.load()?;
    let warning_key = format!("catalog of {}", context.spec.table);
    for (index, position) in unfinished {
        let mut scan = Scan::open(table.clone(), &context.spec, position)?;
        loop {
            let progress = scan.advance(context.batch_size.rows())?;
            let is_caught_up = matches!(progress, Progress::CaughtUp);
            let has_ended = matches!(progress, Progress::End);
            if sender.blocking_send(Ok((index, progress))).is_err() {
                return Ok(());
            }
            if has_ended {
                break;
            }
            if is_caught_up {
                if context
                    .io
                    .block_on(async { tokio::time::timeout(Duration::from_millis(interval_ms), sender.closed()).await })
                    .is_ok()
                {
                    return Ok(());
                }
                match scan.refresh() {
                    Ok(()) => warnings.clear(&warning_key),
                    Err(error) if error.code.is_retryable() => warnings.raise(&warning_key, error),
                    Err(error) => return Err(error),
                }
            }
        }
    }
    Ok(())
}

#[async_trait(?Send)]
impl Source for IcebergSource {
    async fn next(&mut self) -> Result<SourceEvent> {
        if let Some(split) = (self.announced..self.splits.len()).find(|split| !self.splits[*split].finished) {
            self.announced = split + 1;
            return Ok(SourceEvent::Backlog { split, is_empty: false });
        }
        if let Some((split, chunk)) = self.held.take() {
            return Ok(self.deliver(split, chunk));
        }
        while self.splits.iter().any(|split| !split.finished) {
            let message = self.messages.recv().await.ok_or_else(|| Error::internal("the reader has stopped"))?;
            let (split, progress) = message?;
            let had_backlog = std::mem::replace(&mut self.has_backlog[split], matches!(progress, Progress::Rows(_)));
            match progress {
                Progress::Rows(chunk) if had_backlog => return Ok(self.deliver(split, chunk)),
                Progress::Rows(chunk) => {
                    self.held = Some((split, chunk));
                    return Ok(SourceEvent::Backlog { split, is_empty: false });
                }
                Progress::CaughtUp if had_backlog => {
                    self.sequel = Sequel::None;
                    return Ok(SourceEvent::Backlog { split, is_empty: true });
                }
                Progress::CaughtUp => {}
                Progress::End => {
                    self.splits[split].finished = true;
                    // The next split has other rows of the same snapshot.
                    self.sequel = Sequel::Rows;
                    return Ok(SourceEvent::SplitFinished { split });
                }
            }
        }
        Ok(SourceEvent::End)
    }

    fn take_dead_letters(&mut self) -> Vec<DeadLetter> {
        Vec::new()
    }

    fn resume_point(&self, split: usize) -> Option<(u64, OffsetContext)> {
        self.splits.get(split).map(|position| (position.offset, position.context.clone()))
    }

    /// The files of a snapshot are in no order of time, so event time advances between snapshots.
    fn is_in_write_order(&self, _split: usize) -> bool {
        self.sequel == Sequel::None
    }

    fn try_pass_barrier(&mut self, _barrier: BarrierId) -> bool {
        !(self.keeps_snapshots_whole && self.sequel == Sequel::Changes)
    }

    fn can_pause(&self) -> bool {
        self.sequel != Sequel::Changes
    }

    fn warnings(&self) -> Option<&SourceWarnings> {
        Some(&self.warnings)
    }

    fn awaits_splits(&self) -> bool {
        false
    }
}
