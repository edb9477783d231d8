//! Writing records.
//!
//! Callers add records to a batch per partition; a task sends what is due, one request to each broker at a time. While it is under way the
//! next batches grow, so that a busy producer writes few large ones.

mod deliver;
mod driver;
mod lanes;
mod partitioner;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

use tokio::task::AbortHandle;
use tokio::time::Instant;
use weir_types::debloat::DebloatTarget;
use weir_types::{Code, Error, Result};

use crate::client::Client;
use crate::config::{Partitioner, Produce};
use crate::records::Stamp;
use crate::topic::{TopicId, TopicPartition};
use crate::transactions::Prepared;
use lanes::{Identity, Shared};
pub use partitioner::partition_of;

/// A record to be written.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewRecord<'a> {
    /// Where to.
    pub topic: &'a str,
    /// Which partition; `None`: as the Java client does, by the hash of the key unless `partitioner.*` says otherwise.
    pub partition: Option<i32>,
    /// In ms since 1970; `None` is now.
    pub timestamp: Option<i64>,
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// Its value; `None` deletes the key in a compacted topic.
    pub value: Option<&'a [u8]>,
    /// Its headers.
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
}

impl NewRecord<'_> {
    /// Bytes that it takes at most.
    fn size(&self) -> usize {
        // Lengths and numbers of variable size.
        const FIELDS: usize = 48;
        let part = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
        let headers = self.headers.iter().map(|(name, value)| name.len() + part(*value) + 10).sum::<usize>();
        FIELDS + part(self.key) + part(self.value) + headers
    }
}

/// Writes records to any number of topics, in batches per partition, each once and in the order of the calls. What waits to be written is
/// bounded by `buffer.memory`. Dropping it drops what was not flushed, and leaves its transaction open.
pub struct Producer {
    client: Client,
    shared: Arc<Shared>,
    driver: AbortHandle,
    topics: HashMap<Arc<str>, Partitions>,
    /// The id of the transaction that records belong to.
    open: Option<String>,
    /// Whether there ever was one: then there must be one.
    is_transactional: bool,
}

/// The partitions of a topic, as lanes.
struct Partitions {
    lanes: Vec<usize>,
    since: Instant,
    id: Option<TopicId>,
    /// Whether the open transaction has written to the topic. The id is then the one that the topic had before the first record.
    is_in_transaction: bool,
    /// The partition that gets the next record which is not placed by its key.
    current: usize,
    /// The bytes that it has got since it became the current one.
    current_bytes: usize,
}

impl Partitions {
    /// Returns the partition for a record of `size` bytes that names none.
    fn choose(&mut self, key: Option<&[u8]>, size: usize, settings: &Produce) -> usize {
        let count = self.lanes.len();
        if let (Partitioner::KeyHash, Some(key)) = (settings.partitioner, key) {
            return partition_of(key, count as i32) as usize;
        }
        let chosen = self.current;
        self.current_bytes += size;
        if settings.partitioner == Partitioner::RoundRobin || self.current_bytes >= settings.batch_bytes {
            self.current = (chosen + 1) % count;
            self.current_bytes = 0;
        }
        chosen
    }
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Producer").field("open", &self.open).finish_non_exhaustive()
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Producer {
    /// A producer. Without [`Producer::begin`], records become visible as they are written.
    ///
    /// # Errors
    /// `UNAVAILABLE` if no broker answers.
    pub async fn open(client: &Client) -> Result<Self> {
        client.metadata(Some(&[]), false).await?;
        let shared = Arc::new(Shared::default());
        let driver = tokio::spawn(driver::run(client.clone(), Arc::clone(&shared))).abort_handle();
        let topics = HashMap::new();
        Ok(Self { client: client.clone(), shared, driver, topics, open: None, is_transactional: false })
    }

    /// Limits the buffer to the bytes that the brokers acknowledge within `target`, so that a flush does not take much longer.
    /// `buffer.memory` remains the upper bound.
    pub fn debloat(&self, target: DebloatTarget) {
        self.shared.state.lock().debloater = target.for_client();
    }

    /// The number of a topic's partitions, for a partitioner of one's own. Cheap once it is known; asked for again after `metadata.max.age.ms`.
    ///
    /// # Errors
    /// `NOT_FOUND` if there is no such topic, and brokers create none by themselves.
    pub async fn partitions(&mut self, topic: &str) -> Result<i32> {
        Ok(self.topic(topic, false).await?.lanes.len() as i32)
    }

    /// Queues a record; waits while the buffer is full. May be cancelled: then it is not queued.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the record is larger than `max.request.size`, `NOT_FOUND` if there is no such partition; what earlier records
    /// failed with, after which the producer takes no more: `FENCED`, or `TIMEOUT` after `delivery.timeout.ms`.
    pub async fn send(&mut self, record: &NewRecord<'_>) -> Result<()> {
        let size = record.size();
        let settings = self.client.config().produce;
        if size > settings.batch_bytes_max {
            return Err(Error::invalid(format!("a record of {size} bytes is too large for topic '{}'", record.topic))
                .with_hint("Raise max.request.size, and max.message.bytes of the topic."));
        }
        let lane = self.lane(record, size, &settings).await?;
        if self.open.is_none() && !self.shared.has_identity() {
            self.identify().await?;
        }
        let timestamp = record.timestamp.unwrap_or_else(|| {
            SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
        });
        while !self.shared.push(lane, record, timestamp, size, &settings)? {
            self.shared.progress.notified().await;
        }
        Ok(())
    }

    /// Waits until everything is acknowledged.
    ///
    /// # Errors
    /// As [`Producer::send`].
    pub async fn flush(&mut self) -> Result<()> {
        while !self.shared.is_flushed()? {
            self.shared.progress.notified().await;
        }
        Ok(())
    }

    /// Begins a transaction: what follows belongs to it. Whatever was left open under this id is aborted, and who wrote it is fenced off: so an
    /// id must not be used again before its last transaction is known to have ended. Everything earlier must be flushed or prepared.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if `transaction.timeout.ms` is more than the broker allows.
    pub async fn begin(&mut self, transactional_id: &str) -> Result<()> {
        if let Some(open) = &self.open {
            return Err(Error::new(
                Code::FailedPrecondition,
                format!("transaction '{open}' is neither prepared nor aborted"),
            ));
        }
        self.flush().await?;
        let stamp = self.client.init_producer(Some(transactional_id)).await?;
        self.is_transactional = true;
        self.topics.values_mut().for_each(|topic| topic.is_in_transaction = false);
        self.open = Some(transactional_id.to_owned());
        self.shared.identify(Some(Identity { stamp, transactional_id: Some(transactional_id.into()) }));
        Ok(())
    }

    /// Has everything of the transaction acknowledged and leaves it to [`Client::end`]. `None` if nothing was written: there is nothing to end.
    /// The next transaction needs another id, unless this one has ended before.
    ///
    /// # Errors
    /// As [`Producer::send`].
    pub async fn prepare(&mut self) -> Result<Option<Prepared>> {
        self.flush().await?;
        let Some(transactional_id) = self.open.take() else { return Ok(None) };
        let Some(identity) = self.shared.identify(None) else { return Ok(None) };
        let Some(first) = identity.first else { return Ok(None) };
        let Stamp { producer_id, epoch, .. } = identity.stamp;
        let written = self.topics.iter().filter(|(_, topic)| topic.is_in_transaction);
        let topics = written.filter_map(|(name, topic)| Some((name.to_string(), topic.id?))).collect();
        Ok(Some(Prepared { transactional_id, producer_id, epoch, first, topics }))
    }

    /// Drops what was not sent, and aborts the transaction. Afterwards the producer can be used again, whatever had failed.
    ///
    /// # Errors
    /// `UNAVAILABLE` if no broker answers: it is aborted at its timeout, or when its id is fenced.
    pub async fn abort(&mut self) -> Result<()> {
        // What is under way would come too late, and belong to nothing.
        while !self.shared.is_dropped() {
            self.shared.progress.notified().await;
        }
        let identity = self.shared.identify(None);
        let Some((transactional_id, identity)) = self.open.take().zip(identity) else { return Ok(()) };
        let Stamp { producer_id, epoch, .. } = identity.stamp;
        let prepared = Prepared { transactional_id, producer_id, epoch, first: None, topics: BTreeMap::new() };
        self.client.end(&prepared, false).await.map(drop)
    }

    /// Gets a number from the broker for records without a transaction.
    async fn identify(&self) -> Result<()> {
        if self.is_transactional {
            return Err(Error::new(Code::FailedPrecondition, "there is no open transaction to write to"));
        }
        let is_idempotent = self.client.config().produce.idempotent;
        let stamp = if is_idempotent { self.client.init_producer(None).await? } else { Stamp::NOBODY };
        self.shared.identify(Some(Identity { stamp, transactional_id: None }));
        Ok(())
    }

    /// Where a record goes.
    async fn lane(&mut self, record: &NewRecord<'_>, size: usize, settings: &Produce) -> Result<usize> {
        let partitions = self.topic(record.topic, self.open.is_some()).await?;
        let count = partitions.lanes.len();
        let number = match record.partition {
            Some(number) => usize::try_from(number).unwrap_or(usize::MAX),
            None => partitions.choose(record.key, size, settings),
        };
        partitions.lanes.get(number).copied().ok_or_else(|| {
            Error::not_found(format!("topic '{}' has no partition {number}: it has {count}", record.topic))
        })
    }

    /// Returns the partitions of a topic. A topic that joins a transaction is looked up again, so that its id is current.
    async fn topic(&mut self, topic: &str, joins_transaction: bool) -> Result<&mut Partitions> {
        let age_max = self.client.config().patience.metadata;
        let is_outdated =
            |known: &Partitions| known.since.elapsed() > age_max || (joins_transaction && !known.is_in_transaction);
        if self.topics.get(topic).is_none_or(is_outdated) {
            let found = self.client.metadata(Some(&[topic]), true).await?;
            let count = found.first().map_or(0, |found| found.partitions.len());
            if count == 0 {
                return Err(Error::not_found(format!("topic '{topic}' has no partitions")));
            }
            let name: Arc<str> = topic.into();
            let known = self.topics.entry(Arc::clone(&name)).or_insert_with(|| Partitions {
                lanes: Vec::new(),
                since: Instant::now(),
                id: None,
                is_in_transaction: false,
                current: std::process::id() as usize % count,
                current_bytes: 0,
            });
            known.since = Instant::now();
            if !known.is_in_transaction {
                known.id = found.first().and_then(|found| found.id);
                known.is_in_transaction = joins_transaction;
            }
            for partition in known.lanes.len()..count {
                let partition = TopicPartition { topic: Arc::clone(&name), partition: partition as i32 };
                known.lanes.push(self.shared.open_lane(partition, self.client.config().produce.batch_bytes_max));
            }
        }
        self.topics.get_mut(topic).ok_or_else(|| Error::internal("a topic is missing from the producer's state"))
    }
}
