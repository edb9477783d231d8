//! The task that fetches the partitions of a source on the I/O runtime, and applies the table's rules when a position is lost.
//!
//! | Loss | Default | With `auto.offset.reset` |
//! | --- | --- | --- |
//! | offset out of range | fail | resume as the property specifies |
//! | log truncated by an election | fail | resume where the logs diverge |
//! | topic re-created | fail, except for a `topic-pattern` | read the new topic from its beginning |
//! | topic deleted | fail, except for a `topic-pattern` | the same |
//!
//! Every loss that does not fail the job raises a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use weir_connector_kinds::kafka::discovery_interval;
use weir_connector_kinds::kafka::positions::{is_pattern, reads_recreated_topics};
use weir_connector_kinds::kafka::reset::OffsetReset;
use weir_dataflow::read_schedule::ReadSchedule;
use weir_dataflow::warnings::SourceWarnings;
use weir_kafka_client::{Batch, Client, Loss, LossKind, OffsetAt, Position, Reader, TopicPartition};
use weir_types::graph::SourceSpec;
use weir_types::{Error, Result};

use super::broker_retry;
use super::silence::Silence;

/// How often the task checks for partitions that cannot be fetched.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time for which a partition that is created again stays unread. The watermark waits for it meanwhile.
const RECREATION_DELAY_MAX: Duration = Duration::from_secs(10);
/// The key of the warning about partitions that cannot be fetched.
const STALL_WARNING: &str = "fetch";
/// The maximum number of partitions that the stall warning lists.
const NAMED_MAX: usize = 8;

/// A partition to read.
pub(super) struct Assignment {
    pub(super) partition: TopicPartition,
    pub(super) from: Position,
    pub(super) until: Option<i64>,
}

/// The channels on which the source directs the task.
pub(super) struct Requests {
    pub(super) assignments: mpsc::UnboundedReceiver<Assignment>,
    /// The partitions that must not be fetched.
    pub(super) withheld: watch::Receiver<BTreeSet<TopicPartition>>,
    /// Changes when the source needs to know which partitions are caught up.
    pub(super) confirmations: watch::Receiver<()>,
}

/// A message from the task to the source.
pub(super) enum Delivery {
    Batch(Box<Batch>),
    /// The partition had no further records at this time.
    CaughtUp(TopicPartition, Instant),
    /// The partition cannot be fetched, so it may have unread records.
    Stalled(TopicPartition),
    /// The partition was deleted, and the job continues without it.
    Deleted(TopicPartition),
    /// A deleted partition exists again.
    Recreated(TopicPartition),
}

/// The state of the task.
pub(super) struct Feed {
    table: String,
    pub(super) client: Client,
    reader: Reader,
    warnings: SourceWarnings,
    reset: Option<OffsetReset>,
    is_pattern: bool,
    reads_recreated_topics: bool,
    discovery_interval: Option<Duration>,
    has_watermark: bool,
    /// The partitions that are being read, each with its end if it has one.
    ends: BTreeMap<TopicPartition, Option<i64>>,
    /// The partitions whose deletion was reported.
    deleted: BTreeSet<TopicPartition>,
    silence: Silence,
}

impl Feed {
    pub(super) fn new(spec: &SourceSpec, schedule: ReadSchedule, warnings: SourceWarnings) -> Result<Self> {
        let table = &spec.connector;
        let client = super::client(table)?;
        Ok(Self {
            table: spec.table.clone(),
            reader: Reader::new(&client).paced(schedule.origin, schedule.interval),
            client,
            warnings,
            reset: OffsetReset::of(table)?,
            is_pattern: is_pattern(table),
            reads_recreated_topics: reads_recreated_topics(table),
            discovery_interval: discovery_interval(table)?,
            has_watermark: spec.watermark.is_some(),
            ends: BTreeMap::new(),
            deleted: BTreeSet::new(),
            silence: Silence::default(),
        })
    }

    /// Reads the assigned partitions until the source is dropped.
    pub(super) async fn run(
        mut self,
        Requests { mut assignments, mut withheld, mut confirmations }: Requests,
        deliveries: &mpsc::Sender<Result<Delivery>>,
    ) -> Result<()> {
        let mut stall_checks = interval(STALL_CHECK_INTERVAL);
        stall_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut outbox = Vec::new();
        loop {
            let silent_at = if self.has_watermark { self.silence.due() } else { None };
            tokio::select! {
                // Poll in order, so that a partition is reported as silent only when no batch is ready.
                biased;
                assignment = assignments.recv() => {
                    let Some(Assignment { partition, from, until }) = assignment else { return Ok(()) };
                    self.reader.seek(partition.clone(), from);
                    self.silence.ends(&partition, Instant::now());
                    self.ends.insert(partition, until);
                }
                Ok(()) = withheld.changed() => self.withhold(&withheld.borrow_and_update()),
                Ok(()) = confirmations.changed() => {
                    outbox.extend(self.reader.caught_up().map(|(partition, at)| Delivery::CaughtUp(partition.clone(), at)));
                }
                _ = stall_checks.tick() => outbox.extend(self.check_stalls()?.into_iter().map(Delivery::Stalled)),
                batch = self.reader.next(), if !self.ends.is_empty() => match batch {
                    Ok(batch) => outbox.push(self.on_batch(batch)),
                    Err(error) => outbox.extend(self.on_error(error).await?),
                },
                () = sleep_until(silent_at.unwrap_or_else(Instant::now)), if silent_at.is_some() => {
                    self.silence.tell(&self.table, Instant::now());
                }
            }
            for delivery in outbox.drain(..) {
                if deliveries.send(Ok(delivery)).await.is_err() {
                    return Ok(());
                }
            }
        }
    }

    fn withhold(&mut self, withheld: &BTreeSet<TopicPartition>) {
        for partition in self.ends.keys() {
            if withheld.contains(partition) {
                self.reader.pause(partition);
                self.silence.forget(partition);
            } else {
                self.reader.resume(partition);
            }
        }
    }

    fn on_batch(&mut self, batch: Batch) -> Delivery {
        let partition = &batch.partition;
        self.deleted.remove(partition);
        if !batch.is_empty() {
            self.silence.ends(partition, Instant::now());
        }
        if self.end_of(partition).is_some_and(|end| batch.next_offset >= end) {
            self.remove(partition);
        }
        Delivery::Batch(Box::new(batch))
    }

    fn end_of(&self, partition: &TopicPartition) -> Option<i64> {
        self.ends.get(partition).copied().flatten()
    }

    fn remove(&mut self, partition: &TopicPartition) {
        self.reader.remove(partition);
        self.silence.forget(partition);
        self.ends.remove(partition);
    }

    /// Raises or clears the warning about partitions that cannot be fetched, and returns those that event time must wait for.
    fn check_stalls(&mut self) -> Result<Vec<TopicPartition>> {
        let stalled = self.reader.stalled()?;
        let Some((_, reason)) = stalled.first() else {
            self.warnings.clear(STALL_WARNING);
            return Ok(Vec::new());
        };
        let mut names: Vec<String> =
            stalled.iter().take(NAMED_MAX).map(|(partition, _)| partition.to_string()).collect();
        if stalled.len() > NAMED_MAX {
            names.push(format!("and {} more", stalled.len() - NAMED_MAX));
        }
        let warning = Error::unavailable(format!("table {} cannot fetch {} from Kafka", self.table, names.join(", ")))
            .with_detail(reason.to_string())
            .with_hint("The source keeps retrying. Check that the brokers' advertised addresses are reachable from the TaskManager.");
        self.warnings.raise(STALL_WARNING, warning);
        Ok(stalled
            .into_iter()
            .map(|(partition, _)| partition)
            .filter(|partition| !self.deleted.contains(partition))
            .collect())
    }

    /// Recovers from a lost position if the table allows it; otherwise returns the error that fails the job.
    async fn on_error(&mut self, error: Error) -> Result<Option<Delivery>> {
        let Some(Loss { partition, kind }) = self.reader.lost().cloned() else { return Err(error) };
        // The end of a bounded split is an offset of the old topic, which means nothing in a new one.
        let is_bounded = self.end_of(&partition).is_some();
        let from = match (kind, self.reset) {
            (LossKind::Deleted, reset) if self.is_pattern && (!is_bounded || reset.is_some()) => {
                return Ok(self.on_deleted(partition, error));
            }
            (LossKind::Recreated, _) if self.reads_recreated_topics && !is_bounded => {
                self.position_at(&partition, OffsetAt::Earliest).await?
            }
            (LossKind::Truncated(divergence), Some(_)) => divergence,
            (LossKind::OutOfRange, Some(reset)) => self.position_at(&partition, reset_target(reset)).await?,
            _ => return Err(error.with_hint(failure_hint(kind, is_bounded))),
        };
        let message = format!("{}; table {} resumes {partition} at offset {}", error.message, self.table, from.offset);
        self.warnings.raise(&partition.to_string(), Error { message, ..error });
        self.reader.seek(partition.clone(), from);
        Ok(self.deleted.remove(&partition).then_some(Delivery::Recreated(partition)))
    }

    fn on_deleted(&mut self, partition: TopicPartition, error: Error) -> Option<Delivery> {
        // Discovery does not report a split that the job already has, so the reader watches for a new topic of this name.
        match self.discovery_interval {
            Some(delay) => self.reader.look_again(&partition, delay.min(RECREATION_DELAY_MAX)),
            None => self.remove(&partition),
        }
        if !self.deleted.insert(partition.clone()) {
            return None;
        }
        self.silence.forget(&partition);
        let message = format!("partition {partition} was deleted; table {} continues without it", self.table);
        self.warnings.raise(&partition.to_string(), Error { message, ..error });
        Some(Delivery::Deleted(partition))
    }

    async fn position_at(&mut self, partition: &TopicPartition, at: OffsetAt) -> Result<Position> {
        let mut retry = broker_retry();
        loop {
            match self.client.offsets(std::slice::from_ref(partition), at).await {
                Err(error) if error.code.is_retryable() => retry.wait(&error).await,
                offsets => {
                    let offset = offsets?.get(partition).copied().unwrap_or(0);
                    return Ok(Position::at(offset));
                }
            }
        }
    }
}

fn reset_target(reset: OffsetReset) -> OffsetAt {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    match reset {
        OffsetReset::Earliest => OffsetAt::Earliest,
        OffsetReset::Latest => OffsetAt::Latest,
        OffsetReset::ByDuration(age) => OffsetAt::Timestamp(now.saturating_sub(age).as_millis() as i64),
    }
}

fn failure_hint(kind: LossKind, is_bounded: bool) -> &'static str {
    match kind {
        LossKind::Deleted | LossKind::Recreated if is_bounded => {
            "The topic was deleted before the job had read it to its end. Run the job again."
        }
        LossKind::Deleted => "Remove the topic from the option 'topic' and restore the job, or use 'topic-pattern'.",
        LossKind::Recreated => {
            "Start the job without a snapshot, or set 'properties.auto.offset.reset' = 'earliest' to read the new topic from its beginning."
        }
        LossKind::Truncated(_) => {
            "The job's results include records that Kafka has lost. Restore an older snapshot, or set \
             'properties.auto.offset.reset' = 'earliest' to resume where the logs diverge."
        }
        LossKind::OutOfRange => {
            "Start the job from a newer snapshot or without one, or set 'properties.auto.offset.reset' = 'earliest' to skip the missing records."
        }
    }
}
