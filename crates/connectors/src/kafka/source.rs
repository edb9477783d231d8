//! The Kafka source. Each partition is a split, whose position is the next offset to read.
//!
//! A task on the I/O runtime ([`Feed`]) fetches ahead, limited by the client's buffers and by [`QUEUED_BYTES_MAX`].
//! Partitions that have records are read round-robin, one batch at a time, so that a partition with a large backlog
//! does not starve the others.

use std::collections::VecDeque;

use async_trait::async_trait;
use metrics::{Gauge, gauge};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tracing::{Instrument, warn};
use weir_connector_kinds::kafka as kind;
use weir_connector_kinds::kafka::positions::parse_split;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::dead_letters::DeadLetter;
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_dataflow::warnings::SourceWarnings;
use weir_kafka_client::{Batch, Position, TopicPartition};
use weir_types::snapshot::{OffsetContext, SplitPosition};
use weir_types::{Error, Result};

use super::feed::{Assignment, Delivery, Feed, Requests};
use super::partition_count::PartitionCount;
use super::rows::{Item, Read, Rows};
use crate::pauses::PartitionPauses;

/// The capacity of the channel to the compute thread, in batches.
const BATCHES_AHEAD: usize = 16;
/// The source stops receiving batches while this many bytes are waiting to be decoded.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// Reads the partitions of its splits.
pub(super) struct KafkaSource {
    table: String,
    rows: Rows,
    batch_size: BatchSize,
    splits: Vec<Split>,
    awaits_splits: bool,
    partition_count: PartitionCount,
    assignments: mpsc::UnboundedSender<Assignment>,
    pauses: PartitionPauses<TopicPartition>,
    confirmations: watch::Sender<()>,
    deliveries: mpsc::Receiver<Result<Delivery>>,
    warnings: SourceWarnings,
    queued_bytes: usize,
    /// The split that was read last.
    turn: usize,
    skipped: u64,
}

struct Split {
    partition: TopicPartition,
    position: Position,
    end: Option<i64>,
    finished: bool,
    reported: bool,
    /// The partition was deleted, and no records have arrived since.
    is_absent: bool,
    /// Whether the broker has no records beyond those received. False until the first response.
    caught_up: bool,
    /// The last reported value of `caught_up`.
    reported_caught_up: Option<bool>,
    /// The start of the latest fetch that found no records beyond those received.
    confirmed_at: Option<Instant>,
    /// The offset after the last readable record, as of the latest batch.
    readable: i64,
    lag: Gauge,
    queue: VecDeque<Queued>,
}

/// A fetched batch, of which the first `taken` records have been consumed.
struct Queued {
    batch: Batch,
    taken: usize,
}

impl Split {
    fn new(position: &SplitPosition, table: &str) -> Result<Self> {
        let (topic, partition) = parse_split(&position.split)?;
        let start = Position::of(position)?;
        let at = start.offset;
        let end = position.end.map(signed).transpose()?;
        Ok(Self {
            partition: TopicPartition::new(topic, partition),
            position: start,
            end,
            finished: position.finished || end.is_some_and(|end| at >= end),
            reported: false,
            is_absent: false,
            caught_up: false,
            reported_caught_up: None,
            confirmed_at: None,
            readable: at,
            lag: gauge!("weir_source_lag_records", "table" => table.to_owned(), "split" => position.split.clone()),
            queue: VecDeque::new(),
        })
    }

    fn assignment(&self) -> Option<Assignment> {
        let Self { partition, position, end, .. } = self;
        (!self.finished).then(|| Assignment { partition: partition.clone(), from: *position, until: *end })
    }

    /// Returns the current lag in records.
    fn left(&self) -> u64 {
        let end = self.end.map_or(self.readable, |end| self.readable.min(end));
        (end - self.position.offset).max(0).unsigned_abs()
    }

    /// Moves the split to a new position. The offset can decrease after a log truncation or in a re-created topic.
    fn advance(&mut self, to: Position) {
        self.position = Position { offset: self.end.map_or(to.offset, |end| to.offset.min(end)), ..to };
        self.finished = self.end.is_some_and(|end| self.position.offset >= end);
        self.lag.set(self.left() as f64);
    }

    /// Enqueues a batch, and returns the number of bytes added to the queue.
    fn on_batch(&mut self, batch: Batch) -> usize {
        self.readable = batch.ends.readable;
        // The records of an open transaction are waiting too.
        self.caught_up = batch.next_offset >= batch.ends.high_watermark;
        self.is_absent &= batch.is_empty();
        if batch.is_empty() && self.queue.is_empty() {
            // The skipped offsets hold transaction markers or aborted records.
            self.advance(batch.position_at(batch.next_offset));
            return 0;
        }
        let bytes = batch.memory_size();
        self.queue.push_back(Queued { batch, taken: 0 });
        bytes
    }

    /// Ends the partition after the records that have arrived.
    fn on_deleted(&mut self) {
        self.readable = self.queue.back().map_or(self.position.offset, |queued| queued.batch.next_offset);
        self.end = self.end.map(|end| end.min(self.readable));
        self.advance(self.position);
        self.is_absent = true;
        self.caught_up = true;
        // The next backlog event makes the split idle, even if it was caught up before.
        self.reported_caught_up = None;
    }

    fn resume_point(&self) -> (u64, OffsetContext) {
        (u64::try_from(self.position.offset).unwrap_or(0), self.position.context())
    }
}

/// Resets the lag gauge. The partition's next reader, possibly in another process, reports its own lag.
impl Drop for Split {
    fn drop(&mut self) {
        self.lag.set(0.0);
    }
}

fn signed(offset: u64) -> Result<i64> {
    i64::try_from(offset).map_err(|_| Error::invalid(format!("{offset} is not a valid Kafka offset")))
}

impl KafkaSource {
    pub(super) fn new(context: SourceContext) -> Result<Self> {
        let SourceContext { spec, splits, batch_size, schedule, io, .. } = context;
        let rows = Rows::new(&spec, &io)?;
        let splits = splits.iter().map(|split| Split::new(split, &spec.table)).collect::<Result<Vec<_>>>()?;
        let warnings = rows.warnings.clone();
        let feed = Feed::new(&spec, schedule, warnings.clone())?;
        let partition_count = PartitionCount::spawn(feed.client.clone(), spec.connector.clone(), &io);
        let (assignments, assigned) = mpsc::unbounded_channel();
        splits.iter().filter_map(Split::assignment).for_each(|split| drop(assignments.send(split)));
        let (sender, deliveries) = mpsc::channel(BATCHES_AHEAD);
        let (pauses, withheld) = PartitionPauses::new();
        let confirmations = watch::Sender::new(());
        let requests = Requests { assignments: assigned, withheld, confirmations: confirmations.subscribe() };
        let fetch = async move {
            if let Err(error) = feed.run(requests, &sender).await {
                // The receiver is gone if the subtask has been cancelled.
                let _ = sender.send(Err(error)).await;
            }
        };
        io.spawn(fetch.in_current_span());
        Ok(Self {
            rows,
            batch_size,
            splits,
            awaits_splits: kind::discovery_interval(&spec.connector)?.is_some(),
            partition_count,
            table: spec.table,
            assignments,
            pauses,
            confirmations,
            deliveries,
            warnings,
            queued_bytes: 0,
            turn: 0,
            skipped: 0,
        })
    }

    fn accept(&mut self, delivery: Delivery) -> Result<()> {
        let partition = match &delivery {
            Delivery::Batch(batch) => &batch.partition,
            Delivery::CaughtUp(partition, _)
            | Delivery::Stalled(partition)
            | Delivery::Deleted(partition)
            | Delivery::Recreated(partition) => partition,
        };
        let Some((index, split)) = self.splits.iter_mut().enumerate().find(|(_, split)| split.partition == *partition)
        else {
            return Err(Error::internal(format!("partition {partition} was not requested")));
        };
        match delivery {
            _ if split.finished => {}
            Delivery::Batch(batch) => self.queued_bytes += split.on_batch(*batch),
            // The split must not turn idle: event time would pass the records that wait at the broker.
            Delivery::Stalled(_) => split.caught_up = false,
            Delivery::Deleted(_) => split.on_deleted(),
            Delivery::Recreated(_) => {
                split.is_absent = false;
                split.caught_up = false;
            }
            Delivery::CaughtUp(_, at) => split.confirmed_at = Some(at),
        }
        self.pauses.on_queue_changed(index, &split.partition, split.queue.is_empty());
        Ok(())
    }

    /// Returns a backlog event for a split with an empty queue whose `caught_up` has changed since the last report.
    fn backlog(&mut self) -> Option<SourceEvent> {
        let is_news = |split: &Split| {
            split.queue.is_empty() && !split.finished && Some(split.caught_up) != split.reported_caught_up
        };
        let index = self.splits.iter().position(is_news)?;
        let split = &mut self.splits[index];
        split.reported_caught_up = Some(split.caught_up);
        Some(SourceEvent::Backlog { split: index, is_empty: split.caught_up })
    }

    /// Returns the next split that has records, in round-robin order.
    fn next_split(&self) -> Option<usize> {
        let count = self.splits.len();
        let is_ready =
            |index: &usize| !self.splits[*index].queue.is_empty() && self.pauses.may_read(*index, self.queued_bytes);
        (1..=count).map(|step| (self.turn + step) % count).find(is_ready)
    }

    /// Decodes the next records of a split. Cancel-safe, because records are dequeued only after they are decoded.
    async fn read(&mut self, index: usize) -> Result<SourceEvent> {
        let split = &mut self.splits[index];
        let (items, next) = gather(&split.queue, self.batch_size.rows(), split.end);
        let Read { rows, ops, skipped } = self.rows.decode(&items).await?;
        let count = items.len();
        if skipped > 0 {
            self.skipped += skipped as u64;
            let total = self.skipped;
            warn!(table = %self.table, partition = %split.partition, skipped, total, "malformed records skipped");
        }
        self.queued_bytes -= take(&mut split.queue, count);
        split.advance(next);
        if split.finished {
            let left: usize = split.queue.drain(..).map(|queued| queued.batch.memory_size()).sum();
            self.queued_bytes -= left;
        }
        self.pauses.on_queue_changed(index, &split.partition, split.queue.is_empty());
        self.turn = index;
        let next_offset = u64::try_from(split.position.offset).unwrap_or(0);
        Ok(SourceEvent::Rows { split: index, rows, ops, next_offset, event_time_max_ms: None })
    }
}

#[async_trait(?Send)]
impl Source for KafkaSource {
    async fn next(&mut self) -> Result<SourceEvent> {
        loop {
            // Process deliveries first, because they can finish splits.
            while self.queued_bytes < QUEUED_BYTES_MAX {
                let Ok(delivery) = self.deliveries.try_recv() else { break };
                self.accept(delivery?)?;
            }
            if let Some(split) = self.splits.iter().position(|split| split.finished && !split.reported) {
                self.splits[split].reported = true;
                return Ok(SourceEvent::SplitFinished { split });
            }
            if self.splits.iter().all(|split| split.finished) {
                return Ok(SourceEvent::End);
            }
            if let Some(backlog) = self.backlog() {
                return Ok(backlog);
            }
            if let Some(split) = self.next_split() {
                return self.read(split).await;
            }
            match self.deliveries.recv().await {
                Some(delivery) => self.accept(delivery?)?,
                None => return Err(Error::internal(format!("reading table {} stopped before its end", self.table))),
            }
        }
    }

    fn lag(&self, split: usize) -> Option<u64> {
        self.splits.get(split).map(Split::left)
    }

    fn resume_point(&self, split: usize) -> Option<(u64, OffsetContext)> {
        self.splits.get(split).map(Split::resume_point)
    }

    fn can_confirm_empty(&self) -> bool {
        true
    }

    fn confirm_empty(&mut self, split: usize) -> Option<Instant> {
        self.confirmations.send_replace(());
        self.splits.get(split).filter(|split| split.caught_up && split.queue.is_empty())?.confirmed_at
    }

    fn set_paused(&mut self, split: usize, is_paused: bool) {
        self.pauses.set_paused(split, is_paused);
    }

    fn is_absent(&self, split: usize) -> bool {
        self.splits.get(split).is_some_and(|split| split.is_absent)
    }

    fn take_dead_letters(&mut self) -> Vec<DeadLetter> {
        self.rows.take_dead_letters()
    }

    fn warnings(&self) -> Option<&SourceWarnings> {
        Some(&self.warnings)
    }

    fn awaits_splits(&self) -> bool {
        self.awaits_splits
    }

    fn count_splits(&mut self) -> Option<(u64, Instant)> {
        self.partition_count.poll()
    }

    fn add_splits(&mut self, splits: Vec<SplitPosition>) -> Result<()> {
        for split in &splits {
            let split = Split::new(split, &self.table)?;
            // Sending fails only if the fetch task has failed, which reports its own error.
            split.assignment().into_iter().for_each(|assignment| drop(self.assignments.send(assignment)));
            self.splits.push(split);
        }
        Ok(())
    }
}

/// Returns up to `max` queued records with offsets below `end`, and the position after them.
fn gather(queue: &VecDeque<Queued>, max: usize, end: Option<i64>) -> (Vec<Item<'_>>, Position) {
    let available: usize = queue.iter().take(max).map(|queued| queued.batch.len() - queued.taken).sum();
    let mut items = Vec::with_capacity(available.min(max));
    let mut next = Position::default();
    for Queued { batch, taken } in queue {
        for record in batch.records().skip(*taken) {
            if items.len() == max || end.is_some_and(|end| record.offset >= end) {
                return (items, batch.position_at(record.offset));
            }
            items.push(Item { record, batch });
        }
        next = batch.position_at(batch.next_offset);
    }
    (items, next)
}

/// Removes the first `count` records, and returns the size in bytes of the fully consumed batches.
fn take(queue: &mut VecDeque<Queued>, mut count: usize) -> usize {
    let mut bytes = 0;
    while let Some(queued) = queue.front_mut() {
        let left = queued.batch.len() - queued.taken;
        if left > count {
            queued.taken += count;
            break;
        }
        count -= left;
        bytes += queued.batch.memory_size();
        queue.pop_front();
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_moves_back_when_a_topic_is_recreated() {
        let mut split = Split::new(&SplitPosition::new("t-0".to_owned(), 1000, None), "t").unwrap();
        split.readable = 60;
        split.advance(Position { offset: 50, ..Position::default() });
        assert_eq!((split.position.offset, split.left()), (50, 10), "a restart would pass over what comes next");
    }

    #[test]
    fn a_split_resumes_with_the_topic_id_and_epoch_of_its_snapshot() {
        let log_id = Some("AQIDBAUGBwgJCgsMDQ4PEA".to_owned());
        let context = OffsetContext { log_id, epoch: Some(4), ..OffsetContext::default() };
        let position = SplitPosition { context: context.clone(), ..SplitPosition::new("t-0".to_owned(), 7, None) };
        assert_eq!(Split::new(&position, "t").unwrap().resume_point(), (7, context));
    }
}
