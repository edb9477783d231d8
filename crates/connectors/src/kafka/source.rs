//! Reads partitions of topics: a partition is a split, its position is the next offset.
//!
//! A task on the io runtime keeps reading ahead, bounded by the client's buffers and by [`QUEUED_BYTES_MAX`] here. Partitions with something to
//! read take turns by batches, so that one that is far behind does not hold up the others.

use std::collections::{BTreeMap, VecDeque};

use async_trait::async_trait;
use metrics::{Gauge, gauge};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tracing::warn;
use weir_connector_kinds::kafka::positions::parse_split;
use weir_connector_kinds::kafka::{self as kind, properties};
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_kafka_client::{Batch, Client, Config, OffsetAt, Reader, TopicPartition};
use weir_types::backoff::Backoff;
use weir_types::snapshot::SplitPosition;
use weir_types::{Code, Error, Result};

use super::pause;
use super::rows::{Item, Read, Rows};
use super::silence::Silence;

/// Batches that wait for the compute thread.
const BATCHES_AHEAD: usize = 16;
/// No more batches are taken while so many bytes wait to be decoded.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// Reads the partitions of its splits.
pub(super) struct KafkaSource {
    table: String,
    rows: Rows,
    batch_rows: usize,
    splits: Vec<Split>,
    awaits_splits: bool,
    wanted: mpsc::UnboundedSender<Wanted>,
    batches: mpsc::Receiver<Result<Batch>>,
    queued_bytes: usize,
    /// The split that was read last.
    turn: usize,
    skipped: u64,
}

/// A partition to be read.
struct Wanted {
    partition: TopicPartition,
    from: i64,
    until: Option<i64>,
}

struct Split {
    partition: TopicPartition,
    position: i64,
    end: Option<i64>,
    finished: bool,
    reported: bool,
    /// The broker has nothing behind what has arrived; not known before it has answered.
    caught_up: bool,
    /// What was last said of that; as long as nothing was, the split passes for caught up.
    told_caught_up: bool,
    /// Behind the last record that can be read, as of the newest batch.
    readable: i64,
    lag: Gauge,
    queue: VecDeque<Queued>,
}

/// A batch of which some records may have been taken.
struct Queued {
    batch: Batch,
    taken: usize,
}

impl Split {
    fn new(position: &SplitPosition, table: &str) -> Result<Self> {
        let (topic, partition) = parse_split(&position.split)?;
        let (at, end) = (signed(position.offset)?, position.end.map(signed).transpose()?);
        Ok(Self {
            partition: TopicPartition::new(topic, partition),
            position: at,
            end,
            finished: position.finished || end.is_some_and(|end| at >= end),
            reported: false,
            caught_up: false,
            told_caught_up: true,
            readable: at,
            lag: gauge!("weir_source_lag_records", "table" => table.to_owned(), "split" => position.split.clone()),
            queue: VecDeque::new(),
        })
    }

    fn wanted(&self) -> Option<Wanted> {
        let Self { partition, position, end, .. } = self;
        (!self.finished).then(|| Wanted { partition: partition.clone(), from: *position, until: *end })
    }

    /// How many records are left for now.
    fn left(&self) -> u64 {
        let end = self.end.map_or(self.readable, |end| self.readable.min(end));
        (end - self.position).max(0).unsigned_abs()
    }

    /// Everything before this offset is done. It may be a lower one: in a topic that was created anew, reading begins again.
    fn advance(&mut self, to: i64) {
        self.position = self.end.map_or(to, |end| to.min(end));
        self.finished = self.end.is_some_and(|end| self.position >= end);
        self.lag.set(self.left() as f64);
    }
}

/// Whoever reads the partition from now on, perhaps in another process, says how far behind it is.
impl Drop for Split {
    fn drop(&mut self) {
        self.lag.set(0.0);
    }
}

fn signed(offset: u64) -> Result<i64> {
    i64::try_from(offset).map_err(|_| Error::invalid(format!("{offset} is no offset of a Kafka topic")))
}

impl KafkaSource {
    pub(super) fn new(context: SourceContext) -> Result<Self> {
        let SourceContext { spec, splits, batch_rows, io, .. } = context;
        let rows = Rows::new(&spec, &io)?;
        let splits = splits.iter().map(|split| Split::new(split, &spec.table)).collect::<Result<Vec<_>>>()?;
        let client = Client::new(Config::from_properties(&properties(&spec.connector))?);
        let (wanted, to_be_read) = mpsc::unbounded_channel();
        splits.iter().filter_map(Split::wanted).for_each(|split| drop(wanted.send(split)));
        let (sender, batches) = mpsc::channel(BATCHES_AHEAD);
        let reset = match spec.connector.text("properties.auto.offset.reset") {
            Some("earliest") => Some(OffsetAt::Earliest),
            Some("latest") => Some(OffsetAt::Latest),
            _ => None,
        };
        let waits = spec.watermark.is_some().then(|| spec.table.clone());
        io.spawn(async move {
            if let Err(error) = read(&client, reset, waits.as_deref(), to_be_read, &sender).await {
                // Nobody listens if the subtask was cancelled meanwhile.
                let _ = sender.send(Err(with_hint(error))).await;
            }
        });
        Ok(Self {
            rows,
            batch_rows: batch_rows.max(1),
            splits,
            awaits_splits: kind::discovery_interval(&spec.connector)?.is_some(),
            table: spec.table,
            wanted,
            batches,
            queued_bytes: 0,
            turn: 0,
            skipped: 0,
        })
    }

    fn accept(&mut self, batch: Batch) -> Result<()> {
        let Some(split) = self.splits.iter_mut().find(|split| split.partition == batch.partition) else {
            return Err(Error::internal(format!("partition {} was not asked for", batch.partition)));
        };
        if split.finished {
            return Ok(());
        }
        split.readable = batch.ends.readable;
        split.caught_up = batch.next_offset >= batch.ends.readable;
        if batch.is_empty() && split.queue.is_empty() {
            // What lies there is nothing for this reader.
            split.advance(batch.next_offset);
            return Ok(());
        }
        self.queued_bytes += batch.memory_size();
        split.queue.push_back(Queued { batch, taken: 0 });
        Ok(())
    }

    /// Whether a split without records here is caught up, if that is news.
    fn backlog(&mut self) -> Option<SourceEvent> {
        let is_news =
            |split: &Split| split.queue.is_empty() && !split.finished && split.caught_up != split.told_caught_up;
        let index = self.splits.iter().position(is_news)?;
        let split = &mut self.splits[index];
        split.told_caught_up = split.caught_up;
        Some(SourceEvent::Backlog { split: index, is_empty: split.caught_up })
    }

    /// The next split, in turn, that has records.
    fn next_split(&self) -> Option<usize> {
        let count = self.splits.len();
        (1..=count).map(|step| (self.turn + step) % count).find(|index| !self.splits[*index].queue.is_empty())
    }

    /// The next records of a split as rows. Nothing is taken before it is done, so that it may be cancelled.
    async fn read(&mut self, index: usize) -> Result<SourceEvent> {
        let split = &mut self.splits[index];
        let (items, next_offset) = gather(&split.queue, self.batch_rows, split.end);
        let Read { rows, ops, skipped } = self.rows.decode(&items).await?;
        let count = items.len();
        if skipped > 0 {
            self.skipped += skipped as u64;
            let total = self.skipped;
            warn!(table = %self.table, partition = %split.partition, skipped, total, "malformed records skipped");
        }
        self.queued_bytes -= take(&mut split.queue, count);
        split.advance(next_offset);
        if split.finished {
            let left: usize = split.queue.drain(..).map(|queued| queued.batch.memory_size()).sum();
            self.queued_bytes -= left;
        }
        self.turn = index;
        let next_offset = u64::try_from(split.position).unwrap_or(0);
        Ok(SourceEvent::Rows { split: index, rows, ops, next_offset, event_time_max_ms: None })
    }
}

#[async_trait(?Send)]
impl Source for KafkaSource {
    async fn next(&mut self) -> Result<SourceEvent> {
        loop {
            // First, as it may tell that splits are finished.
            while self.queued_bytes < QUEUED_BYTES_MAX {
                let Ok(batch) = self.batches.try_recv() else { break };
                self.accept(batch?)?;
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
            match self.batches.recv().await {
                Some(batch) => self.accept(batch?)?,
                None => return Err(Error::internal(format!("reading table {} stopped before its end", self.table))),
            }
        }
    }

    fn lag(&self, split: usize) -> Option<u64> {
        self.splits.get(split).map(Split::left)
    }

    fn awaits_splits(&self) -> bool {
        self.awaits_splits
    }

    fn add_splits(&mut self, splits: Vec<SplitPosition>) -> Result<()> {
        for split in &splits {
            let split = Split::new(split, &self.table)?;
            // Nobody reads any more if the subtask is about to fail: then that says why.
            split.wanted().into_iter().for_each(|wanted| drop(self.wanted.send(wanted)));
            self.splits.push(split);
        }
        Ok(())
    }
}

/// The next records of a queue, at most `max` and none at or behind `end`, and the offset behind them.
fn gather(queue: &VecDeque<Queued>, max: usize, end: Option<i64>) -> (Vec<Item<'_>>, i64) {
    let (mut items, mut next_offset) = (Vec::new(), 0);
    for Queued { batch, taken } in queue {
        for record in batch.records().skip(*taken) {
            if items.len() == max || end.is_some_and(|end| record.offset >= end) {
                return (items, record.offset);
            }
            items.push(Item { record, batch });
        }
        next_offset = batch.next_offset;
    }
    (items, next_offset)
}

/// Removes the first `count` records; returns the bytes of the batches that are done.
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

/// Reads what is wanted until nobody listens any more; `waits` is the table if event time waits for its partitions.
async fn read(
    client: &Client,
    reset: Option<OffsetAt>,
    waits: Option<&str>,
    mut wanted: mpsc::UnboundedReceiver<Wanted>,
    batches: &mpsc::Sender<Result<Batch>>,
) -> Result<()> {
    let mut reader = Reader::new(client);
    let mut until: BTreeMap<TopicPartition, Option<i64>> = BTreeMap::new();
    let mut silence = Silence::default();
    loop {
        let named_at = waits.and(silence.due());
        let batch = tokio::select! {
            // In this order: a partition is silent only if there is nothing to be read.
            biased;
            split = wanted.recv() => {
                let Some(split) = split else { return Ok(()) };
                reader.add(split.partition.clone(), split.from);
                silence.ends(&split.partition, Instant::now());
                until.insert(split.partition, split.until);
                continue;
            }
            batch = reader.next(), if !until.is_empty() => match (batch, reset) {
                (Err(error), Some(at)) if error.code == Code::OffsetTruncated => {
                    go_on(client, &mut reader, at, error).await?;
                    continue;
                }
                (batch, _) => batch?,
            },
            () = sleep_until(named_at.unwrap_or_else(Instant::now)), if named_at.is_some() => {
                silence.tell(waits.unwrap_or_default(), Instant::now());
                continue;
            }
        };
        if !batch.is_empty() {
            silence.ends(&batch.partition, Instant::now());
        }
        if until.get(&batch.partition).is_some_and(|end| end.is_some_and(|end| batch.next_offset >= end)) {
            reader.remove(&batch.partition);
            silence.forget(&batch.partition);
            until.remove(&batch.partition);
        }
        if batches.send(Ok(batch)).await.is_err() {
            return Ok(());
        }
    }
}

/// Reads a partition whose position is not there any more from where the table says.
async fn go_on(client: &Client, reader: &mut Reader, at: OffsetAt, why: Error) -> Result<()> {
    let Some(partition) = reader.lost().cloned() else { return Err(why) };
    let mut backoff = Backoff::default();
    let from = loop {
        match client.offsets(std::slice::from_ref(&partition), at).await {
            Err(error) if error.code.is_retryable() => pause(&mut backoff, &error).await,
            offsets => break offsets?.get(&partition).copied().unwrap_or(0),
        }
    };
    warn!(%partition, from, %why, "records are gone, going on as 'auto.offset.reset' says");
    reader.add(partition, from);
    Ok(())
}

fn with_hint(error: Error) -> Error {
    match error.code {
        Code::OffsetTruncated => error.with_hint(
            "Start the job from a newer snapshot, or anew; 'properties.auto.offset.reset' = 'earliest' goes on behind what is gone.",
        ),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_a_topic_that_was_created_anew_the_position_is_where_reading_is() {
        let split = "t-0".to_owned();
        let position = SplitPosition { split, offset: 1000, end: None, watermark_ms: i64::MIN, finished: false };
        let mut split = Split::new(&position, "t").unwrap();
        split.readable = 60;
        split.advance(50);
        assert_eq!((split.position, split.left()), (50, 10), "a restart would pass over what comes next");
    }
}
