//! An idempotent producer that batches records per partition, keeps several blocks in flight, and retries.
//!
//! Every block carries the producer's id, its epoch and a per-partition sequence number, so the store recognises a
//! block that is resent after a lost connection. The blocks of a partition are appended in call order. Buffered and
//! in-flight data is bounded, and calls wait when the limit is reached.

mod lanes;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tracing::{debug, info};
use weir_net::outbound::Retry;
use weir_proto::from_status;
use weir_proto::pb::store::v1 as pb;
use weir_types::debloat::DebloatTarget;
use weir_types::ids::{Epoch, Parallelism, PartitionId, ProducerId, TransactionNumber};
use weir_types::key_range::subtask_of;
use weir_types::store::ProducerStamp;
use weir_types::stream::{StreamCut, StreamName};
use weir_types::{Error, Result};

use crate::block::RecordBlock;
use crate::client::{StoreClient, append_request, append_result};
use crate::wire::REMEMBERED_BLOCKS;
use lanes::{Lanes, Numbered};

/// The identity and batching settings of a producer.
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// The producer's name, or `None` to generate one. A name can be reused only with a higher epoch, because every
    /// [`Producer`] restarts its sequence numbers, which a partition accepts only in a new epoch.
    pub id: Option<ProducerId>,
    /// The producer's epoch. After [`Producer::open`] returns, every partition rejects lower epochs of the same id with
    /// `FENCED`.
    pub epoch: Epoch,
    /// The name to fence when the producer is opened with an explicit `id` and a non-zero epoch. The fence covers lower
    /// epochs of this name and of all names that start with `<family>.`, such as the producer's siblings. `None` uses
    /// the producer's own name.
    pub family: Option<ProducerId>,
    /// How long a partial block waits for more records. It is then sent once fewer than `max_in_flight` partial blocks
    /// are unacknowledged over all partitions.
    pub linger: Duration,
    /// The size in bytes at which a block is full and is sent.
    pub block_bytes: usize,
    /// The maximum number of buffered and in-flight bytes. Calls wait when it is reached.
    pub buffer_bytes: usize,
    /// The maximum number of in-flight blocks per partition, from 1 to 15.
    pub max_in_flight: usize,
    /// How long to retry an unreachable store before calls fail. `None` retries indefinitely.
    pub give_up_after: Option<Duration>,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            id: None,
            epoch: Epoch(0),
            family: None,
            linger: Duration::from_millis(5),
            block_bytes: 512 << 10,
            buffer_bytes: 16 << 20,
            max_in_flight: 4,
            give_up_after: None,
        }
    }
}

/// Returns the partition for records with `key`. The range of the key's XXH3-64 hash is divided evenly among the
/// partitions.
pub fn partition_of(key: &[u8], partitions: Parallelism) -> PartitionId {
    PartitionId(subtask_of(xxhash_rust::xxh3::xxh3_64(key), partitions).0)
}

/// A producer that appends to one stream. Dropping it discards unflushed records.
pub struct Producer {
    shared: Arc<Shared>,
    partitions: Parallelism,
    /// The partition for records without a key. It advances to the next partition whenever its current block is
    /// finished.
    sticky: u32,
    /// Whether a record has gone to `sticky` since it was chosen.
    sticky_begun: bool,
    driver: JoinHandle<()>,
}

struct Shared {
    options: ProducerOptions,
    lanes: Mutex<Lanes>,
    /// Wakes the driver when a block is ready to send or the linger timer must be set.
    wake: Notify,
    progress: watch::Sender<Progress>,
}

/// The progress that the driver reports to waiting callers.
#[derive(Clone, Debug, Default)]
struct Progress {
    /// The total number of acknowledged blocks.
    acknowledged: u64,
    failure: Option<Error>,
}

impl Producer {
    /// Opens a producer for `stream`, which must exist. Earlier epochs are fenced before this returns.
    ///
    /// # Errors
    /// `FENCED` if a later epoch exists; `NOT_FOUND`; `UNAVAILABLE`; `INVALID_ARGUMENT` for invalid options.
    pub async fn open(client: &StoreClient, stream: &StreamName, options: ProducerOptions) -> Result<Self> {
        if !(1..REMEMBERED_BLOCKS).contains(&options.max_in_flight) {
            return Err(Error::invalid("max_in_flight of a producer must be 1 to 15"));
        }
        let info = client.describe_stream(stream).await?;
        let partitions = Parallelism::new(info.options.partitions)?;
        let id = match &options.id {
            Some(id) => {
                if options.epoch > Epoch(0) {
                    client.fence_producers(stream, options.family.as_ref().unwrap_or(id), options.epoch).await?;
                }
                id.clone()
            }
            None => {
                ProducerId::new(format!("{}{}", crate::wire::ANONYMOUS_PRODUCER_PREFIX, uuid::Uuid::new_v4().simple()))?
            }
        };
        let shared = Arc::new(Shared {
            lanes: Mutex::new(Lanes::new(partitions, &options)),
            options,
            wake: Notify::new(),
            progress: watch::Sender::new(Progress::default()),
        });
        let driver = Driver {
            client: client.separate(),
            stream: stream.clone(),
            id,
            shared: Arc::clone(&shared),
            sent: VecDeque::new(),
            number: 0,
        };
        let sticky = std::process::id() % partitions.get();
        Ok(Self { shared, partitions, sticky, sticky_begun: false, driver: tokio::spawn(driver.run()) })
    }

    /// Limits the buffer to the bytes that the store acknowledges within `target`, so that a flush does not take much longer.
    /// [`ProducerOptions::buffer_bytes`] remains the upper bound.
    pub fn debloat(&self, target: DebloatTarget) {
        self.shared.lanes.lock().debloat(target);
    }

    /// Adds a record to its key's partition, or to an arbitrary partition if it has no key. Waits only if the buffer is
    /// full.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the record is too large. Any other error comes from an earlier block that could not be
    /// appended. Such an error is fatal to the producer, and unflushed records may be lost.
    pub async fn send(&mut self, key: Option<&[u8]>, value: &[u8], event_time_ms: Option<i64>) -> Result<()> {
        let partition = match key {
            Some(key) => partition_of(key, self.partitions),
            None => self.next_sticky(),
        };
        self.send_to(partition, key, value, event_time_ms).await
    }

    /// Returns the partition for a record without a key. Sticks to one partition until its block is finished, which
    /// produces larger blocks.
    fn next_sticky(&mut self) -> PartitionId {
        if self.sticky_begun && !self.shared.lanes.lock().is_building(PartitionId(self.sticky)) {
            self.sticky = (self.sticky + 1) % self.partitions.get();
        }
        self.sticky_begun = true;
        PartitionId(self.sticky)
    }

    /// Adds a record to a partition of the caller's choice.
    ///
    /// # Errors
    /// As [`Producer::send`]; `NOT_FOUND` if there is no such partition.
    pub async fn send_to(
        &mut self,
        partition: PartitionId,
        key: Option<&[u8]>,
        value: &[u8],
        event_time_ms: Option<i64>,
    ) -> Result<()> {
        self.check(partition)?;
        self.wait_for_room().await?;
        let pushed = self.shared.lanes.lock().push(partition, key, value, event_time_ms, Instant::now);
        // Wake the driver after an error too, because an oversized record finishes the preceding block.
        if !matches!(pushed, Ok(false)) {
            self.shared.wake.notify_one();
        }
        pushed.map(drop)
    }

    /// Appends a prebuilt block after the records already sent to `partition`. Use this for Arrow rows.
    ///
    /// # Errors
    /// Same as [`Producer::send_to`].
    pub async fn send_block(&mut self, partition: PartitionId, block: RecordBlock) -> Result<()> {
        self.check(partition)?;
        self.wait_for_room().await?;
        self.shared.lanes.lock().push_block(partition, block);
        self.shared.wake.notify_one();
        Ok(())
    }

    /// Flushes, and then sets the transaction for subsequent records. It must be a transaction of this producer, or
    /// `None` for no transaction.
    ///
    /// # Errors
    /// Same as [`Producer::flush`].
    pub async fn enter_transaction(&mut self, transaction: Option<TransactionNumber>) -> Result<()> {
        self.flush().await?;
        self.shared.lanes.lock().enter_transaction(transaction);
        Ok(())
    }

    /// Waits until all records sent so far are durable. Returns the offset after this producer's last record in each
    /// partition that it has appended to since it entered its transaction.
    ///
    /// # Errors
    /// The error of a block that could not be appended, which is fatal to the producer.
    pub async fn flush(&mut self) -> Result<StreamCut> {
        let target = self.shared.lanes.lock().finish_all();
        self.shared.wake.notify_one();
        self.wait_until(|progress, _| progress.acknowledged >= target).await?;
        Ok(self.shared.lanes.lock().acknowledged())
    }

    /// Returns the number of partitions of the stream.
    pub fn partitions(&self) -> Parallelism {
        self.partitions
    }

    fn check(&self, partition: PartitionId) -> Result<()> {
        if partition.0 >= self.partitions.get() {
            return Err(Error::not_found(format!("the stream has no partition {partition}"))
                .with_detail(format!("it has {}, numbered from 0", self.partitions)));
        }
        Ok(())
    }

    async fn wait_for_room(&self) -> Result<()> {
        if !self.shared.lanes.lock().is_full() {
            // Fast path: only check whether the producer has failed.
            return self.shared.progress.borrow().failure.clone().map_or(Ok(()), Err);
        }
        self.shared.wake.notify_one();
        self.wait_until(|_, lanes| !lanes.lock().is_full()).await
    }

    async fn wait_until(&self, done: impl Fn(&Progress, &Mutex<Lanes>) -> bool) -> Result<()> {
        let mut progress = self.shared.progress.subscribe();
        let reached = progress
            .wait_for(|progress| progress.failure.is_some() || done(progress, &self.shared.lanes))
            .await
            .map_err(|_| Error::internal("the producer's task has ended"))?;
        reached.failure.clone().map_or(Ok(()), Err)
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// The background task that sends blocks to the store.
struct Driver {
    client: StoreClient,
    stream: StreamName,
    id: ProducerId,
    shared: Arc<Shared>,
    /// The request number and partition of each in-flight block on this connection, in the order of the expected
    /// replies.
    sent: VecDeque<(u64, PartitionId)>,
    number: u64,
}

impl Driver {
    async fn run(mut self) {
        let mut retry = Retry::default();
        // The start of the current outage, and the latest error.
        let mut lost: Option<(Instant, Error)> = None;
        loop {
            let before = self.shared.progress.borrow().acknowledged;
            let Err(error) = self.talk().await;
            let progressed = self.shared.progress.borrow().acknowledged > before;
            if progressed {
                retry.reset();
                lost = None;
            }
            let now = Instant::now();
            let since = lost.as_ref().map_or(now, |(since, _)| *since);
            let give_up = self.shared.options.give_up_after.is_some_and(|patience| now - since >= patience);
            if !error.code.is_retryable() || give_up {
                debug!(stream = %self.stream, producer = %self.id, %error, "producer failed");
                self.shared.progress.send_modify(|progress| progress.failure = Some(error));
                return;
            }
            if lost.as_ref().is_none_or(|(_, last)| *last != error) {
                info!(stream = %self.stream, producer = %self.id, %error, "lost the connection to the store, retrying");
            }
            lost = Some((since, error));
            tokio::time::sleep(retry.next_delay()).await;
        }
    }

    /// Sends blocks and receives replies on one connection until it fails.
    async fn talk(&mut self) -> Result<std::convert::Infallible> {
        self.sent.clear();
        self.shared.lanes.lock().requeue();
        // Do not connect until there is a block to send.
        let mut linger = self.stage();
        while !self.shared.lanes.lock().has_ready() {
            self.wait(linger).await;
            linger = self.stage();
        }
        let (requests, outgoing) = mpsc::channel(self.shared.lanes.lock().in_flight_max());
        self.send_ready(&requests)?;
        let response = self.client.streams().append(ReceiverStream::new(outgoing)).await;
        let mut replies: Streaming<pb::AppendReply> = response.map_err(|status| from_status(&status))?.into_inner();
        loop {
            let linger = self.stage();
            self.send_ready(&requests)?;
            tokio::select! {
                reply = replies.message() => {
                    let reply = reply.map_err(|status| from_status(&status))?;
                    self.accept(reply.ok_or_else(|| Error::unavailable("the store ended the call"))?)?;
                }
                () = self.wait(linger) => {}
            }
        }
    }

    async fn wait(&self, linger: Option<Instant>) {
        tokio::select! {
            () = self.shared.wake.notified() => {}
            () = async { sleep_until(linger.unwrap_or_else(Instant::now)).await }, if linger.is_some() => {}
        }
    }

    /// Finishes the blocks whose linger time has elapsed, and returns the next linger deadline.
    fn stage(&self) -> Option<Instant> {
        self.shared.lanes.lock().finish_lingering(Instant::now())
    }

    /// Sends finished blocks, up to the in-flight limit.
    fn send_ready(&mut self, requests: &mpsc::Sender<pb::AppendRequest>) -> Result<()> {
        let mut is_lost = false;
        self.shared.lanes.lock().send_ready(|partition, &Numbered { sequence, transaction, ref block, .. }| {
            let producer = self.id.clone();
            let epoch = self.shared.options.epoch;
            let stamp = ProducerStamp { producer, epoch, sequence, transaction };
            let request = append_request(self.number, &self.stream, partition, block, Some(&stamp));
            self.sent.push_back((self.number, partition));
            self.number += 1;
            // The channel has capacity for all in-flight blocks, so a failure means that the connection is closed.
            is_lost = is_lost || requests.try_send(request).is_err();
        });
        if is_lost { Err(Error::unavailable("the connection to the store was lost")) } else { Ok(()) }
    }

    fn accept(&mut self, reply: pb::AppendReply) -> Result<()> {
        let Some((number, partition)) = self.sent.pop_front() else {
            return Err(Error::internal("the store sent an unexpected response"));
        };
        if number != reply.request {
            return Err(Error::internal("the store's responses are out of order"));
        }
        let appended = append_result(reply)?;
        self.shared.lanes.lock().acknowledge(partition, appended.base_offset, Instant::now());
        self.shared.progress.send_modify(|progress| progress.acknowledged += 1);
        Ok(())
    }
}
