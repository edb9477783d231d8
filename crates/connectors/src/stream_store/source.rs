//! The stream store source. Each partition is a split, whose position is the next offset to read.
//!
//! A task on the I/O runtime reads ahead, limited by the reader's credit and by [`QUEUED_BYTES_MAX`]. Partitions that
//! have records are read round-robin, one batch at a time, so that a partition with a large backlog does not starve the
//! others.

use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;

use arrow::array::{ArrayRef, Int32Array, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray};
use arrow::compute::concat_batches;
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tracing::warn;
use weir_connector_kinds::stream_store::{check_history, stream};
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::dead_letters::{DeadLetter, LogRecord};
use weir_dataflow::read_schedule::ReadSchedule;
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_dataflow::warnings::SourceWarnings;
use weir_store_client::Record;
use weir_store_client::{ReadBlock, Reader, ReaderOptions, Step, StoreClient, patiently};
use weir_types::graph::ConnectorSpec;
use weir_types::ids::{BarrierId, PartitionId};
use weir_types::log_epochs::LogEpochs;
use weir_types::snapshot::{OffsetContext, SplitPosition};
use weir_types::store::{Isolation, PartitionInfo, RecordFormat, StoreAddress};
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::{Code, Error, Result, splits};

use super::changelog::{Backlog, ChangelogDecoder};
use super::deletes::Deletes;
use super::probe::EndProbe;
use super::{arrow_schema, check_format, isolation, places, stored};
use crate::format::layout::Layout;
use crate::format::{self, rows};
use crate::pauses::PartitionPauses;

/// The capacity of the channel to the compute thread, in groups of blocks.
const GROUPS_AHEAD: usize = 4;
/// A group of this size is passed to the compute thread without waiting for the read schedule.
const GROUP_BYTES: usize = 256 << 10;
/// The source stops receiving blocks while this many bytes are waiting to be decoded.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// Reads the partitions of its splits.
pub(super) struct StreamSource {
    table: String,
    warnings: SourceWarnings,
    dead_letters: Vec<DeadLetter>,
    stream: StreamName,
    layout: Layout,
    decoder: Decoder,
    /// The tombstone handler of an upsert table.
    deletes: Option<Deletes>,
    batch_size: BatchSize,
    partitions: Vec<Partition>,
    blocks: mpsc::Receiver<Result<Arrived>>,
    pauses: PartitionPauses<PartitionId>,
    probe: EndProbe,
    queued_bytes: usize,
    /// The partition that was read last.
    turn: usize,
    skipped: u64,
}

enum Decoder {
    Records(Box<rows::Decoder>),
    Changelog(ChangelogDecoder),
    /// The stream's schema and the indexes of the table's columns in it, or `None` until the schema has arrived.
    Arrow(Option<(SchemaRef, Vec<usize>)>),
}

struct Partition {
    id: PartitionId,
    position: u64,
    log_id: Option<String>,
    /// `None` before the first response.
    epochs: Option<LogEpochs>,
    end: Option<u64>,
    /// The partition's end as the store last reported it, or `None` before the first response.
    store_end: Option<u64>,
    /// The end without the records of undecided transactions.
    readable_end: u64,
    finished: bool,
    reported: bool,
    /// Whether all remaining records up to the end offset are in the queue.
    complete: bool,
    /// Whether the store has no records beyond those received. False until the first response, and while the store is
    /// unavailable.
    caught_up: bool,
    /// The last reported value of `caught_up`.
    reported_caught_up: Option<bool>,
    /// The offset up to which the reader has skipped aborted records at the end of the partition.
    skipped_to: u64,
    queue: VecDeque<Queued>,
}

impl Partition {
    /// Finishes a complete partition once its queue is empty, skipping any trailing aborted records, which are never
    /// delivered.
    fn finish_if_empty(&mut self) {
        if self.complete && self.queue.is_empty() {
            self.position = self.end.map_or(self.position, |end| end.max(self.position));
            self.finished = true;
        }
    }
}

/// A received block, of which the first `taken` records have been consumed.
struct Queued {
    block: ReadBlock,
    taken: u32,
    /// The rows of an Arrow block, once it has been decoded.
    rows: Option<RecordBatch>,
}

impl Queued {
    fn left(&self) -> u32 {
        self.block.record_count() - self.taken
    }

    /// Offset of the next record.
    fn next(&self) -> u64 {
        self.block.first.0 + u64::from(self.taken)
    }
}

enum Arrived {
    Partitions(Vec<PartitionInfo>),
    Schema(SchemaRef),
    Backlog(Backlog),
    Steps(Vec<Step>),
    /// Every partition has been read to its end. Any offsets that were not delivered belong to aborted records.
    End,
}

impl StreamSource {
    pub(super) fn new(context: SourceContext) -> Result<Self> {
        let changelog = ChangelogDecoder::of(&context);
        let SourceContext { spec, splits, batch_size, schedule, io, store_address, .. } = context;
        let stream = stream(&spec.connector)?;
        let format = stored(&spec.connector);
        let isolation = isolation(&spec.connector)?;
        let layout = Layout::new(&spec.scan_schema, &spec.metadata);
        let decoder = match (changelog, format) {
            (Some(changelog), _) => Decoder::Changelog(changelog),
            (None, RecordFormat::Bytes) => {
                let decoder = format::decoder(&spec.connector, Arc::clone(&layout.physical), &io)?;
                Decoder::Records(Box::new(
                    decoder.with_declared_columns(format::declared_columns(&spec.connector).len()),
                ))
            }
            (None, RecordFormat::Arrow) => Decoder::Arrow(None),
        };
        let partition = |split: &SplitPosition| {
            Ok(Partition {
                id: splits::parse_partition(&split.split)?,
                position: split.offset,
                log_id: split.context.log_id.clone(),
                epochs: None,
                end: split.end,
                store_end: None,
                readable_end: 0,
                finished: split.finished || split.end.is_some_and(|end| split.offset >= end),
                reported: false,
                complete: false,
                caught_up: false,
                reported_caught_up: None,
                skipped_to: 0,
                queue: VecDeque::new(),
            })
        };
        let partitions = splits.iter().map(partition).collect::<Result<Vec<_>>>()?;
        let unfinished = || partitions.iter().filter(|partition| !partition.finished);
        let from = unfinished().map(|partition| (partition.id, Offset(partition.position))).collect();
        let until = unfinished().filter_map(|partition| Some((partition.id, Offset(partition.end?)))).collect();
        let (sender, blocks) = mpsc::channel(GROUPS_AHEAD);
        let theirs = stream.clone();
        let (pauses, withheld) = PartitionPauses::new();
        let scans_backlog = matches!(decoder, Decoder::Changelog(_));
        let range = ReadRange {
            from: StreamCut(from),
            until: StreamCut(until),
            withheld,
            scans_backlog,
            table: spec.connector.clone(),
            positions: splits.iter().filter(|split| !split.finished).cloned().collect(),
        };
        let probe = EndProbe::start(&io, store_address.clone(), stream.clone());
        io.spawn(async move {
            if let Err(error) = read(&store_address, &theirs, (format, isolation), range, schedule, &sender).await {
                // The receiver is gone if the subtask has been cancelled.
                let _ = sender.send(Err(with_hint(error, &theirs, scans_backlog))).await;
            }
        });
        Ok(Self {
            // In a changelog format, an empty record is not a delete.
            deletes: (spec.connector.is_upsert() && !spec.connector.has_change_format())
                .then(|| Deletes::new(&spec.connector, &spec.scan_schema)),
            table: spec.table,
            warnings: SourceWarnings::default(),
            stream,
            layout,
            decoder,
            batch_size,
            partitions,
            blocks,
            pauses,
            probe,
            queued_bytes: 0,
            turn: 0,
            skipped: 0,
            dead_letters: Vec::new(),
        })
    }

    fn accept(&mut self, arrived: Arrived) -> Result<()> {
        match arrived {
            Arrived::Partitions(described) => {
                for partition in self.partitions.iter_mut().filter(|partition| !partition.finished) {
                    partition.epochs = described.get(partition.id.0 as usize).map(|info| info.epochs.clone());
                }
            }
            Arrived::Schema(schema) => {
                let places = places(&self.stream, &schema, &self.layout.physical)?;
                self.decoder = Decoder::Arrow(Some((schema, places)));
            }
            Arrived::Backlog(backlog) => {
                if let Decoder::Changelog(decoder) = &mut self.decoder {
                    decoder.set_backlog(backlog);
                }
            }
            Arrived::Steps(steps) => steps.into_iter().try_for_each(|step| self.accept_step(step))?,
            Arrived::End => self.partitions.iter_mut().for_each(|partition| {
                partition.complete = true;
                partition.finish_if_empty();
            }),
        }
        Ok(())
    }

    fn accept_step(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Block(block) => {
                let partition =
                    self.partitions.iter_mut().enumerate().find(|(_, partition)| partition.id == block.partition);
                let Some((split, partition)) = partition else {
                    return Err(Error::internal(format!("partition {} was not requested", block.partition)));
                };
                self.queued_bytes += block.block.payload().len();
                partition.caught_up = block.next_offset() >= block.end;
                partition.store_end = Some(block.end.0);
                partition.readable_end = block.readable_end.0;
                partition.epochs = Some(block.epochs.clone());
                partition.queue.push_back(Queued { block, taken: 0, rows: None });
                self.pauses.on_queue_changed(split, &partition.id, false);
            }
            Step::CaughtUp(caught_up) => {
                for partition in &mut self.partitions {
                    partition.caught_up = caught_up.contains_key(&partition.id);
                    if let Some(end) = caught_up.get(&partition.id) {
                        partition.skipped_to = end.0;
                        partition.complete |= partition.end.is_some_and(|until| end.0 >= until);
                        partition.finish_if_empty();
                        // Any offsets after the last received record belong to aborted records.
                        let received = partition.queue.back().map(|queued| queued.block.next_offset().0);
                        partition.store_end = Some(received.unwrap_or(partition.position));
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns a backlog event for a partition with an empty queue whose `caught_up` has changed since the last report.
    fn backlog(&mut self) -> Option<SourceEvent> {
        let is_news = |partition: &Partition| {
            partition.queue.is_empty()
                && !partition.finished
                && Some(partition.caught_up) != partition.reported_caught_up
        };
        let split = self.partitions.iter().position(is_news)?;
        let partition = &mut self.partitions[split];
        partition.reported_caught_up = Some(partition.caught_up);
        Some(SourceEvent::Backlog { split, is_empty: partition.caught_up })
    }

    /// Selects the next partition that has records, in round-robin order.
    fn next_partition(&mut self) -> Option<usize> {
        let count = self.partitions.len();
        let is_ready = |index: &usize| {
            !self.partitions[*index].queue.is_empty() && self.pauses.may_read(*index, self.queued_bytes)
        };
        let next = (1..=count).map(|step| (self.turn + step) % count).find(is_ready)?;
        self.turn = next;
        Some(next)
    }

    /// Decodes a batch of one partition's queued records.
    async fn rows(&mut self, split: usize) -> Result<SourceEvent> {
        let partition = &mut self.partitions[split];
        let first = partition.queue.front().map_or(partition.position, Queued::next);
        let (offsets, (rows, ops)) = match &mut self.decoder {
            Decoder::Records(decoder) => {
                let (offsets, records) = gather(&partition.queue, self.batch_size.rows())?;
                let deletes = self.deletes.as_ref().map(|deletes| deletes.rows(&records)).unwrap_or_default();
                let values = records.iter().enumerate();
                let values = values.map(|(index, record)| deletes.get(&index).map_or(record.value, Vec::as_slice));
                let values: Vec<&[u8]> = values.collect();
                let stream = &self.stream;
                let id = partition.id;
                let place =
                    |index: usize| format!("the record at offset {} of partition {id} of {stream}", offsets[index]);
                decoder.report_to(&self.warnings);
                decoder.prepare(&values).await?;
                let decoded = decoder.decode(&values, place)?;
                decoded.count_losses(&self.table, &self.warnings);
                if decoded.skipped > 0 {
                    self.skipped += decoded.skipped as u64;
                    let skipped = decoded.skipped;
                    let total = self.skipped;
                    warn!(table = %self.table, partition = %id, skipped, total, "malformed records skipped");
                }
                let letters = decoded.bad_records.letters.into_iter().map(|(index, letter)| {
                    let Record { key, value, event_time_ms } = records[index as usize];
                    let log_record = LogRecord {
                        topic: stream.to_string(),
                        partition: i32::try_from(id.0).ok(),
                        offset: offsets[index as usize].cast_signed(),
                        timestamp_ms: event_time_ms,
                        key: key.map(<[u8]>::to_vec),
                        ..LogRecord::default()
                    };
                    DeadLetter { bytes: Some(value.to_vec()), log_record: Some(log_record), ..letter }
                });
                self.dead_letters = letters.collect();
                let from = decoded.records.as_deref();
                let rows = self.layout.assemble(&decoded.rows, |key, _| metadata(key, id, &offsets, &records, from))?;
                (offsets, (rows, decoded.ops))
            }
            Decoder::Changelog(decoder) => {
                let (mut offsets, records) = gather(&partition.queue, self.batch_size.rows())?;
                let (count, rows) = decoder.decode(&records, &offsets, &self.warnings)?;
                offsets.truncate(count);
                (offsets, (rows, None))
            }
            Decoder::Arrow(None) => return Err(Error::internal("rows arrived before their schema")),
            Decoder::Arrow(Some((schema, places))) => {
                let rows = gather_rows(&mut partition.queue, self.batch_size.rows(), schema, places)?;
                let count = rows.num_rows();
                let records = vec![Record { key: None, value: &[], event_time_ms: None }; count];
                let id = partition.id;
                let offsets = Vec::from_iter(first..first + count as u64);
                let rows = self.layout.assemble(&rows, |key, _| metadata(key, id, &offsets, &records, None))?;
                (offsets, (rows, None))
            }
        };
        partition.position = offsets.last().map_or(first, |last| last + 1);
        self.queued_bytes -= take(&mut partition.queue, offsets.len());
        self.pauses.on_queue_changed(split, &partition.id, partition.queue.is_empty());
        partition.finished = partition.end.is_some_and(|end| partition.position >= end);
        partition.finish_if_empty();
        Ok(SourceEvent::Rows { split, rows, ops, next_offset: partition.position, event_time_max_ms: None })
    }
}

#[async_trait(?Send)]
impl Source for StreamSource {
    fn warnings(&self) -> Option<&SourceWarnings> {
        Some(&self.warnings)
    }

    fn take_dead_letters(&mut self) -> Vec<DeadLetter> {
        std::mem::take(&mut self.dead_letters)
    }

    fn resume_point(&self, split: usize) -> Option<(u64, OffsetContext)> {
        let Partition { position, log_id, epochs, .. } = self.partitions.get(split)?;
        let epoch = epochs.as_ref()?.before(Offset(*position));
        Some((*position, OffsetContext { log_id: log_id.clone(), epoch, ..OffsetContext::default() }))
    }

    fn lag(&self, split: usize) -> Option<u64> {
        let partition = self.partitions.get(split)?;
        Some(partition.end.or(partition.store_end)?.saturating_sub(partition.position))
    }

    fn readable_lag(&self, split: usize) -> Option<u64> {
        let partition = self.partitions.get(split)?;
        Some(self.lag(split)?.min(partition.readable_end.saturating_sub(partition.position)))
    }

    fn can_confirm_empty(&self) -> bool {
        true
    }

    fn confirm_empty(&mut self, split: usize) -> Option<Instant> {
        let partition = self.partitions.get(split).filter(|partition| partition.queue.is_empty())?;
        self.probe.confirm(partition.id, partition.position.max(partition.skipped_to))
    }

    fn try_pass_barrier(&mut self, _barrier: BarrierId) -> bool {
        let is_finished = self.partitions.iter().all(|partition| partition.finished);
        is_finished || !matches!(&self.decoder, Decoder::Changelog(decoder) if decoder.delays_barrier())
    }

    fn set_paused(&mut self, split: usize, is_paused: bool) {
        self.pauses.set_paused(split, is_paused);
    }

    async fn next(&mut self) -> Result<SourceEvent> {
        loop {
            // Process arrivals first, because they can finish partitions.
            while self.queued_bytes < QUEUED_BYTES_MAX {
                let Ok(arrived) = self.blocks.try_recv() else { break };
                self.accept(arrived?)?;
            }
            if let Some(split) = self.partitions.iter().position(|partition| partition.finished && !partition.reported)
            {
                self.partitions[split].reported = true;
                return Ok(SourceEvent::SplitFinished { split });
            }
            if self.partitions.iter().all(|partition| partition.finished) {
                return Ok(SourceEvent::End);
            }
            if let Some(backlog) = self.backlog() {
                return Ok(backlog);
            }
            if let Some(split) = self.next_partition() {
                return self.rows(split).await;
            }
            match self.blocks.recv().await {
                Some(arrived) => self.accept(arrived?)?,
                None => return Err(Error::internal(format!("reading {} stopped before its end", self.stream))),
            }
        }
    }

    fn awaits_splits(&self) -> bool {
        false
    }
}

/// Returns up to `max` queued records, and their offsets.
fn gather(queue: &VecDeque<Queued>, max: usize) -> Result<(Vec<u64>, Vec<Record<'_>>)> {
    let mut offsets = Vec::new();
    let mut records = Vec::new();
    for queued in queue {
        if records.len() == max {
            break;
        }
        let start = (queued.block.rows.start + queued.taken) as usize;
        let end = (queued.block.rows.end as usize).min(start + max - records.len());
        records.extend(queued.block.block.records()?.iter_range(start..end));
        offsets.extend(queued.next()..queued.next() + (end - start) as u64);
    }
    Ok((offsets, records))
}

/// Returns up to `max` queued Arrow rows with consecutive offsets.
fn gather_rows(queue: &mut VecDeque<Queued>, max: usize, schema: &SchemaRef, places: &[usize]) -> Result<RecordBatch> {
    let mut batches = Vec::new();
    let mut count = 0;
    let first = queue.front().map_or(0, Queued::next);
    for queued in queue {
        if count == max || queued.next() != first + count as u64 {
            break;
        }
        let take = (queued.left() as usize).min(max - count);
        let rows = match &queued.rows {
            Some(rows) => rows,
            None => queued.rows.insert(queued.block.to_batch(schema, Some(places))?),
        };
        batches.push(rows.slice(queued.taken as usize, take));
        count += take;
    }
    match batches.as_slice() {
        [only] => Ok(only.clone()),
        [first, ..] => concat_batches(&first.schema(), &batches)
            .map_err(|error| Error::internal("could not concatenate blocks of rows").with_detail(error.to_string())),
        [] => Err(Error::internal("a partition without blocks has no rows")),
    }
}

/// Removes the first `count` records, and returns the size in bytes of the fully consumed blocks.
fn take(queue: &mut VecDeque<Queued>, mut count: usize) -> usize {
    let mut bytes = 0;
    while let Some(queued) = queue.front_mut() {
        if (queued.left() as usize) > count {
            queued.taken += count as u32;
            break;
        }
        count -= queued.left() as usize;
        bytes += queued.block.block.payload().len();
        queue.pop_front();
    }
    bytes
}

/// Builds the metadata column `key`. `rows` holds the record index of each row; if it is `None`, there is one row per
/// record.
fn metadata(
    key: &str,
    partition: PartitionId,
    offsets: &[u64],
    records: &[Record<'_>],
    rows: Option<&[u32]>,
) -> Result<ArrayRef> {
    let indices: Vec<usize> = match rows {
        Some(rows) => rows.iter().map(|index| *index as usize).collect(),
        None => (0..records.len()).collect(),
    };
    Ok(match key {
        "partition" => Arc::new(Int32Array::from(vec![partition.0 as i32; indices.len()])),
        "offset" => Arc::new(Int64Array::from_iter_values(indices.iter().map(|index| offsets[*index] as i64))),
        "timestamp" => {
            let times = indices.iter().map(|index| records[*index].event_time_ms);
            Arc::new(times.collect::<TimestampMillisecondArray>().with_timezone("+00:00"))
        }
        "key" => {
            let text = |index: &usize| {
                records[*index].key.map(std::str::from_utf8).transpose().map_err(|error| {
                    let offset = offsets[*index];
                    Error::new(
                        Code::MalformedRecord,
                        format!("the key at offset {offset} of partition {partition} is not valid UTF-8"),
                    )
                    .with_detail(error.to_string())
                    .with_hint("Remove the metadata column 'key' from the table.")
                })
            };
            Arc::new(indices.iter().map(text).collect::<Result<StringArray>>()?)
        }
        _ => return Err(Error::invalid(format!("connector 'stream-store' has no metadata column '{key}'"))),
    })
}

/// The records to read.
struct ReadRange {
    from: StreamCut,
    until: StreamCut,
    /// The partitions that must not be fetched for now.
    withheld: watch::Receiver<BTreeSet<PartitionId>>,
    /// Whether the [`Backlog`] of the stream's only partition must precede its records.
    scans_backlog: bool,
    table: ConnectorSpec,
    /// The offsets in `from` with their contexts.
    positions: Vec<SplitPosition>,
}

/// Reads blocks until the end offsets are reached or the receiver is dropped.
async fn read(
    address: &StoreAddress,
    stream: &StreamName,
    (format, isolation): (RecordFormat, Isolation),
    ReadRange { from, until, withheld, scans_backlog, table, positions }: ReadRange,
    schedule: ReadSchedule,
    blocks: &mpsc::Sender<Result<Arrived>>,
) -> Result<()> {
    if from.0.is_empty() {
        return Ok(());
    }
    let client = StoreClient::of(address)?;
    let info = tokio::select! {
        () = blocks.closed() => return Ok(()),
        info = patiently(stream, || client.describe_stream(stream)) => info?,
    };
    positions.iter().try_for_each(|position| check_history(&table, &info, position))?;
    if blocks.send(Ok(Arrived::Partitions(info.partitions.clone()))).await.is_err() {
        return Ok(());
    }
    let open = |options| Reader::open(&client, stream, from.clone(), options).only_in(&info);
    check_format(&info, format)?;
    if format == RecordFormat::Arrow && blocks.send(Ok(Arrived::Schema(arrow_schema(&info)?))).await.is_err() {
        return Ok(());
    }
    if let Some(partition) = info.partitions.first().filter(|_| scans_backlog) {
        let end = until.get(partition.partition).unwrap_or(partition.stable_end);
        let options =
            ReaderOptions { until: Some(StreamCut([(partition.partition, end)].into())), ..ReaderOptions::default() };
        let backlog = tokio::select! {
            () = blocks.closed() => return Ok(()),
            backlog = Backlog::scan(end.0, || open(options.clone())) => backlog?,
        };
        // The loop below detects a closed channel.
        let _ = blocks.send(Ok(Arrived::Backlog(backlog))).await;
    }
    let until = (!until.0.is_empty()).then_some(until);
    let mut reader = open(ReaderOptions { until, isolation, ..ReaderOptions::default() }).pausing(withheld);
    let mut group = StepGroup { steps: Vec::new(), bytes: 0, due: Instant::now(), schedule };
    loop {
        let mut next = pin!(reader.step());
        let step = loop {
            tokio::select! {
                biased;
                () = blocks.closed() => return Ok(()),
                step = &mut next => break step,
                () = group.wait_until_due(), if !group.steps.is_empty() => group.send(blocks).await,
            }
        };
        let Ok(Some(step)) = step else {
            group.send(blocks).await;
            step?;
            // The receiver is gone if the subtask has been cancelled.
            let _ = blocks.send(Ok(Arrived::End)).await;
            return Ok(());
        };
        group.bytes += size_of::<Step>();
        if let Step::Block(block) = &step {
            group.bytes += block.block.payload().len();
        }
        group.steps.push(step);
        if group.bytes >= GROUP_BYTES {
            group.send(blocks).await;
        }
    }
}

/// Collects the reader's results, so that the compute thread is woken once for all of them.
struct StepGroup {
    steps: Vec<Step>,
    bytes: usize,
    due: Instant,
    schedule: ReadSchedule,
}

impl StepGroup {
    async fn wait_until_due(&self) {
        // A timer would round a time that has just passed up to the next millisecond.
        if self.due > Instant::now() {
            sleep_until(self.due).await;
        }
    }

    async fn send(&mut self, blocks: &mpsc::Sender<Result<Arrived>>) {
        self.bytes = 0;
        self.due = self.schedule.next_read(Instant::now());
        // The caller detects a closed channel.
        let _ = blocks.send(Ok(Arrived::Steps(std::mem::take(&mut self.steps)))).await;
    }
}

fn with_hint(error: Error, stream: &StreamName, is_changelog: bool) -> Error {
    match error.code {
        // A position beyond the end is an invalid argument.
        Code::NotFound | Code::OffsetTruncated | Code::InvalidArgument | Code::FailedPrecondition if is_changelog => {
            Error::unavailable("the changelog of a materialized table was lost")
                .with_detail(error.message)
                .with_hint("The job's next attempt rebuilds it.")
        }
        Code::OffsetTruncated => error.with_hint(format!(
            "Records that the job has not read yet were truncated from {stream}. Start the job from a newer \
             snapshot, or from scratch with 'scan.startup.mode' = 'earliest'."
        )),
        Code::InvalidArgument if error.hint.is_none() => error.with_hint(
            "If the store was restored from a backup, restore the job from a savepoint that precedes the backup.",
        ),
        Code::NotFound => error.with_hint(format!(
            "Create it with `weir stream create {stream}` if necessary, and start the job without a snapshot."
        )),
        _ => error,
    }
}
