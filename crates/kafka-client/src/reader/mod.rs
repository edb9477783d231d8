//! Reads partitions from explicit offsets.
//!
//! Fetches run as background tasks. A partition is prefetched while the caller is still reading its previous response,
//! as long as less than `fetch.max.bytes` is buffered.

mod chunk;
mod fetch;
mod pacing;
mod partition;
mod position;
mod validate;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};
use tracing::debug;
use weir_types::{Code, Error, Result};

use crate::client::Client;
use crate::records::{Record, Records, TimestampType};
use crate::topic::TopicPartition;
use fetch::{Completed, Outcome, Step, Wanted};
use pacing::FetchPacer;
use partition::PartitionState;
pub use position::Position;

/// Maximum number of buffered fetch responses per partition.
const CHUNKS_AHEAD: usize = 2;
/// Maximum number of concurrent fetches per broker. Several are allowed so that a long poll on idle partitions does not
/// delay the others.
const FETCHES_PER_BROKER: usize = 4;

/// A consumer of partitions that can be added, paused and removed at any time.
///
/// It prefetches up to `fetch.max.bytes` and resumes automatically after lost connections and leader changes. With
/// `isolation.level=read_committed`, it skips aborted records.
#[derive(Debug)]
pub struct Reader {
    client: Client,
    partitions: BTreeMap<TopicPartition, PartitionState>,
    /// The round-robin queue of partitions that have a batch or an error to return.
    ready: VecDeque<TopicPartition>,
    requests: JoinSet<Completed>,
    /// The number of requests in flight of each kind and broker.
    in_flight: BTreeMap<Step, usize>,
    /// The periodic metadata refresh, while it runs.
    refresh: JoinSet<()>,
    refresh_at: Instant,
    /// The latest generation that a partition was given.
    generation: u64,
    buffered_bytes: usize,
    /// Whether a new request may have become possible since requests were last started.
    may_fetch: bool,
    /// The earliest time at which a partition's backoff ends.
    wake_at: Option<Instant>,
    lost: Option<Loss>,
    pacer: FetchPacer,
}

/// A position that no longer exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The partition, which the reader has stopped reading.
    pub partition: TopicPartition,
    /// The cause.
    pub kind: LossKind,
}

/// The cause of a [`Loss`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossKind {
    /// The offset is before the start of the log or beyond its end, or the log was truncated at an unknown offset.
    OutOfRange,
    /// A new leader lacks records that were read. Its log diverges from them at this position.
    Truncated(Position),
    /// The topic was deleted and created again.
    Recreated,
    /// The topic or the partition no longer exists.
    Deleted,
}

/// The records of one producer batch from one partition, in offset order. The batch is empty if only
/// [`Batch::next_offset`] or the partition's ends have changed. It is already decompressed, and records borrow from it.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The source partition.
    pub partition: TopicPartition,
    /// The offset after these records. Offsets may have gaps.
    pub next_offset: i64,
    /// The partition's start and end offsets at the time of the fetch.
    pub ends: Ends,
    next: Position,
    records: Records,
}

/// The start and end offsets of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ends {
    /// The log start offset, which is the oldest retained offset.
    pub start: i64,
    /// The offset after the last record that is on all in-sync replicas.
    pub high_watermark: i64,
    /// The last stable offset. All transactions before it are committed or aborted, and `read_committed` readers stop
    /// there.
    pub last_stable: i64,
    /// `last_stable` for a `read_committed` reader, otherwise `high_watermark`. The reader is caught up when
    /// [`Batch::next_offset`] reaches it.
    pub readable: i64,
}

impl Reader {
    /// Creates a reader with no partitions.
    pub fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
            partitions: BTreeMap::new(),
            ready: VecDeque::new(),
            requests: JoinSet::new(),
            in_flight: BTreeMap::new(),
            refresh: JoinSet::new(),
            refresh_at: Instant::now() + client.cluster.leaders_age_max(),
            generation: 0,
            buffered_bytes: 0,
            may_fetch: false,
            wake_at: None,
            lost: None,
            pacer: FetchPacer { origin: Instant::now(), interval: Duration::ZERO },
        }
    }

    /// Fetches partitions without a backlog at most once in each `interval` since `origin`.
    #[must_use]
    pub fn paced(self, origin: Instant, interval: Duration) -> Self {
        Self { pacer: FetchPacer { origin, interval }, ..self }
    }

    /// Starts reading a partition at offset `from`. If the partition is already being read, seeks to that offset.
    pub fn add(&mut self, partition: TopicPartition, from: i64) {
        self.seek(partition, Position::at(from));
    }

    /// Like [`Reader::add`], but first checks that the position is still in the partition's log.
    pub fn seek(&mut self, partition: TopicPartition, from: Position) {
        self.remove(&partition);
        self.generation += 1;
        self.may_fetch = true;
        let state = PartitionState::new(partition.clone(), self.generation, from, self.client.config());
        self.partitions.insert(partition, state);
    }

    /// Stops reading a partition.
    pub fn remove(&mut self, partition: &TopicPartition) {
        if let Some(state) = self.partitions.remove(partition) {
            self.buffered_bytes -= state.buffered_bytes();
            self.ready.retain(|ready| ready != partition);
        }
    }

    /// Pauses a partition until [`Reader::resume`] is called. Its prefetched records are kept unless the buffer is full.
    pub fn pause(&mut self, partition: &TopicPartition) {
        if let Some(state) = self.partitions.get_mut(partition) {
            state.is_paused = true;
        }
    }

    /// Discards prefetched records of paused partitions until the other partitions can be fetched.
    fn evict_paused(&mut self) {
        let max_bytes = self.client.config().fetch.max_bytes as usize;
        let mut paused = self.partitions.values_mut().filter(|state| state.is_paused && !state.chunks.is_empty());
        while self.buffered_bytes >= max_bytes
            && let Some(state) = paused.next()
        {
            self.buffered_bytes -= state.buffered_bytes();
            self.generation += 1;
            state.rewind(self.generation);
            self.may_fetch = true;
        }
    }

    /// Returns the partitions that have no records beyond those returned, not even in an open transaction. Each comes
    /// with the start of the latest fetch that has shown this.
    pub fn caught_up(&self) -> impl Iterator<Item = (&TopicPartition, Instant)> {
        self.partitions.iter().filter_map(|(partition, state)| {
            let (offset, ends) = state.told?;
            (state.chunks.is_empty() && offset >= ends.high_watermark).then_some((partition, state.caught_up_at?))
        })
    }

    /// Resumes a paused partition from its previous position.
    pub fn resume(&mut self, partition: &TopicPartition) {
        if let Some(state) = self.partitions.get_mut(partition) {
            state.is_paused = false;
            self.may_fetch = true;
            self.offer(partition);
        }
    }

    /// Looks for a deleted partition again after `delay`. The reader then reports it as deleted again, or as re-created.
    pub fn look_again(&mut self, partition: &TopicPartition, delay: Duration) {
        if let Some(state) = self.partitions.get_mut(partition) {
            state.is_stopped = false;
            state.not_before = Some(Instant::now() + delay);
            self.may_fetch = true;
        }
    }

    /// Returns each partition's offset after the last batch that [`Reader::next`] returned.
    pub fn positions(&self) -> BTreeMap<TopicPartition, i64> {
        self.partitions.iter().map(|(partition, state)| (partition.clone(), state.returned.offset)).collect()
    }

    /// Returns the lost position that caused the latest error of [`Reader::next`], or `None` if the error had another cause.
    pub fn lost(&self) -> Option<&Loss> {
        self.lost.as_ref()
    }

    /// Returns the partitions that could not be fetched for several seconds, each with the latest reason. The reader keeps retrying
    /// them, and returns a batch for each when it has recovered.
    ///
    /// # Errors
    /// `INTERNAL` if a request's task has failed.
    pub fn stalled(&mut self) -> Result<Vec<(TopicPartition, Error)>> {
        // A response that waits here because the caller was busy is not a stall.
        while let Some(completed) = self.requests.try_join_next() {
            self.accept(completed)?;
        }
        let now = Instant::now();
        let config = self.client.config();
        let states = self.partitions.iter_mut();
        Ok(states
            .filter_map(|(partition, state)| state.stall(now, config).map(|why| (partition.clone(), why)))
            .collect())
    }

    /// Waits for the next batch, serving partitions in round-robin order. This method is cancel-safe, so it can be used
    /// in `select!`.
    ///
    /// After all of a partition's records have been returned, one empty batch signals that it is caught up. Another
    /// follows whenever its ends change without new records for this reader.
    ///
    /// # Errors
    /// - `OFFSET_TRUNCATED` or `NOT_FOUND` if a position no longer exists. [`Reader::lost`] returns the partition and
    ///   the cause.
    /// - `CORRUPT` if a batch is damaged.
    ///
    /// The failed partition is not read until it is added again. Lost connections are retried indefinitely, but
    /// rejected logins are not.
    pub async fn next(&mut self) -> Result<Batch> {
        self.lost = None;
        loop {
            self.evict_paused();
            self.start_requests();
            if let Some(batch) = self.take()? {
                return Ok(batch);
            }
            // `take` may have freed enough buffer space for another request.
            if self.may_fetch && self.has_room() {
                continue;
            }
            let wake_at = self.wake_at;
            let pause = async {
                match wake_at {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Some(completed) = self.requests.join_next() => self.accept(completed)?,
                () = pause => {}
            }
        }
    }

    /// Returns the next buffered batch, or a partition's pending error.
    fn take(&mut self) -> Result<Option<Batch>> {
        let config = self.client.config();
        let read_committed = config.read_committed;
        let check_crcs = config.fetch.check_crcs;
        while let Some(partition) = self.ready.pop_front() {
            let Some(state) = self.partitions.get_mut(&partition) else { continue };
            state.is_ready = false;
            if state.is_paused {
                continue;
            }
            let Some(chunk) = state.chunks.front_mut() else {
                let Some((loss, error)) = state.failure.take() else { continue };
                self.lost = loss.map(|kind| Loss { partition, kind });
                return Err(error);
            };
            let before = chunk.len();
            let taken = chunk.next(state.returned.offset, read_committed, check_crcs);
            self.buffered_bytes -= before - chunk.len();
            let ends = chunk.ends;
            let records = match taken {
                Ok(records) => records,
                Err((offset, flaw)) => {
                    self.buffered_bytes -= state.buffered_bytes();
                    self.generation += 1;
                    state.rewind(self.generation);
                    state.is_stopped = true;
                    let message = format!("the batch at offset {offset} of {partition} cannot be read");
                    return Err(Error::new(Code::Corrupt, message).with_detail(flaw.0));
                }
            };
            state.returned = chunk.position;
            if chunk.is_empty() {
                state.chunks.pop_front();
                self.may_fetch = true;
            }
            let next = state.returned;
            let next_offset = next.offset;
            let has_more = !state.chunks.is_empty() || state.failure.is_some();
            // A batch without records is returned only if it differs from the previous one.
            let is_returned = records.is_some() || !has_more && state.told != Some((next_offset, ends));
            if is_returned {
                state.told = Some((next_offset, ends));
            }
            if has_more {
                self.offer(&partition);
            }
            if is_returned {
                let records = records.unwrap_or_default();
                return Ok(Some(Batch { partition, next_offset, ends, next, records }));
            }
        }
        Ok(None)
    }

    /// Adds a partition to the ready queue if it has a batch or an error to return.
    fn offer(&mut self, partition: &TopicPartition) {
        if let Some(state) = self.partitions.get_mut(partition)
            && !state.is_ready
            && (state.failure.is_some() || !state.chunks.is_empty())
        {
            state.is_ready = true;
            self.ready.push_back(partition.clone());
        }
    }

    fn has_room(&self) -> bool {
        self.buffered_bytes < self.client.config().fetch.max_bytes as usize
    }

    /// Starts the next request of each partition that may be read ahead.
    fn start_requests(&mut self) {
        let now = Instant::now();
        let is_time = self.wake_at.is_some_and(|at| at <= now);
        if !(self.may_fetch || is_time) || !self.has_room() {
            return;
        }
        self.may_fetch = false;
        self.refresh_if_due(now);
        let mut groups = BTreeMap::<Step, Vec<Wanted>>::new();
        let mut contradicted = Vec::new();
        for (partition, state) in &mut self.partitions {
            let is_served = state.is_requested || state.chunks.len() >= CHUNKS_AHEAD;
            if is_served || state.is_stopped || state.is_paused || state.not_before.is_some_and(|at| at > now) {
                continue;
            }
            state.not_before = None;
            let leader = self.client.cluster.cached_leader(partition);
            match state.next_step(leader, now, self.client.config()) {
                Some(step) if self.in_flight.get(&step).is_some_and(|count| *count >= FETCHES_PER_BROKER) => {}
                Some(step) => groups.entry(step).or_default().push(state.request(leader, now)),
                None => contradicted.push(partition.clone()),
            }
        }
        for partition in &contradicted {
            self.client.cluster.forget_leaders(&partition.topic);
            self.offer(partition);
        }
        let waiting = self
            .partitions
            .values()
            .filter(|state| !state.is_paused && !state.is_stopped && state.chunks.len() < CHUNKS_AHEAD);
        self.wake_at = waiting.filter_map(|state| state.not_before).min();
        for (step, wanted) in groups {
            *self.in_flight.entry(step).or_default() += 1;
            let caught_up_at = wanted.iter().map(|wanted| self.partitions.get(&wanted.partition)?.caught_up_at);
            let send_at = self.pacer.send_at(caught_up_at, now);
            self.requests.spawn(fetch::run(self.client.clone(), step, wanted, send_at));
        }
    }

    /// Looks up the leaders at intervals, each time at another broker. A deposed leader that is cut off from the controller keeps
    /// answering fetches without records and without an error.
    fn refresh_if_due(&mut self, now: Instant) {
        if now < self.refresh_at {
            return;
        }
        self.refresh.try_join_next();
        if !self.refresh.is_empty() {
            return;
        }
        let cluster = Arc::clone(&self.client.cluster);
        self.refresh_at = now + cluster.leaders_age_max().max(cluster.config.patience.backoff_min);
        let mut topics: Vec<Arc<str>> = self.partitions.keys().map(|partition| Arc::clone(&partition.topic)).collect();
        topics.dedup();
        self.refresh.spawn(async move {
            let names: Vec<&str> = topics.iter().map(|topic| &**topic).collect();
            cluster.change_contact();
            if let Err(error) = cluster.refresh(Some(&names), false).await {
                debug!(%error, "could not refresh the leaders");
            }
        });
    }

    /// Applies the outcomes of a request.
    fn accept(&mut self, completed: Result<Completed, JoinError>) -> Result<()> {
        let Completed { step, sent_at, outcomes } =
            completed.map_err(|error| Error::internal("a fetch was interrupted").with_detail(error.to_string()))?;
        self.may_fetch = true;
        if let Some(count) = self.in_flight.get_mut(&step) {
            *count -= 1;
        }
        let now = Instant::now();
        for (wanted, outcome) in outcomes {
            let Some(state) = self.partitions.get_mut(&wanted.partition).filter(|state| state.awaits(&wanted)) else {
                continue;
            };
            self.buffered_bytes -= state.buffered_bytes();
            let is_caught_up = matches!(&outcome, Outcome::Records(chunk) if chunk.end().offset >= chunk.ends.readable);
            state.caught_up_at = is_caught_up.then_some(sent_at);
            state.complete(&wanted, outcome, now, self.client.config());
            self.buffered_bytes += state.buffered_bytes();
            if state.not_before.is_some() {
                self.client.cluster.forget_leaders(&wanted.partition.topic);
            }
            self.offer(&wanted.partition);
        }
        Ok(())
    }
}

impl Batch {
    /// Returns an iterator over the records.
    pub fn records(&self) -> impl ExactSizeIterator<Item = Record<'_>> + Clone + use<'_> {
        self.records.iter()
    }

    /// Returns the position of `offset`, which is that of one of the records or [`Batch::next_offset`].
    pub fn position_at(&self, offset: i64) -> Position {
        // The record before the first one may belong to an earlier epoch.
        let is_first = offset < self.next.offset && self.records().next().is_some_and(|first| first.offset >= offset);
        Position { offset, is_epoch_inferred: self.next.is_epoch_inferred || is_first, ..self.next }
    }

    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns whether the batch has no records.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the type of the records' timestamps.
    pub fn timestamp_type(&self) -> TimestampType {
        self.records.timestamp_type()
    }

    /// Returns the leader epoch in which the records were written, or `None` if the batch is empty or predates leader
    /// epochs.
    pub fn leader_epoch(&self) -> Option<i32> {
        self.records.leader_epoch()
    }

    /// Returns the batch's memory usage in bytes.
    pub fn memory_size(&self) -> usize {
        self.records.memory_size()
    }
}
