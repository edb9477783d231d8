//! The state shared by a producer and its sender task. Each partition has a queue of batches, called a lane.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use weir_types::debloat::{CLIENT_BYTES_MIN, Debloater};
use weir_types::{Error, Result};

use super::{NewRecord, RejectedRecord};
use crate::config::Produce;
use crate::records::{Filled, Filling, Stamp};
use crate::topic::TopicPartition;

/// The size that a batch may always reach.
const BATCH_BYTES_MIN: usize = 1024;

/// The state of a producer.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) state: Mutex<State>,
    /// Wakes the sender task when there is new work.
    pub(super) wake: Notify,
    /// Signals an acknowledgement or a failure. The producer is the only waiter.
    pub(super) progress: Notify,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) lanes: Vec<Lane>,
    /// The indexes of the lanes with unacknowledged records.
    pub(super) busy: BTreeSet<usize>,
    pub(super) buffered_bytes: usize,
    /// Measures the acknowledged bytes.
    pub(super) debloater: Debloater,
    /// The number of requests in flight.
    pub(super) under_way: usize,
    pub(super) identity: Option<Identity>,
    /// Whether batches are sent before they are due.
    pub(super) is_flushing: bool,
    /// Whether the caller is blocked on a full buffer, in which case batches do not linger.
    pub(super) is_full: bool,
    /// Whether sending has been stopped.
    pub(super) is_stopped: bool,
    pub(super) failure: Option<Error>,
    /// Whether a record that a broker rejects is added to `rejected` instead of failing the producer.
    pub(super) skips_rejected: bool,
    pub(super) rejected: Vec<RejectedRecord>,
    pub(super) written_records: usize,
}

/// The producer id, epoch and transactional id under which batches are written.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) stamp: Stamp,
    pub(super) transactional_id: Option<Arc<str>>,
}

/// The stamp of a previous identity and, if it wrote anything, the partition and offset of a first record when known.
pub(super) struct WriteSummary {
    pub(super) stamp: Stamp,
    pub(super) first: Option<Option<(TopicPartition, i64)>>,
}

/// The batches of one partition.
pub(super) struct Lane {
    pub(super) partition: TopicPartition,
    pub(super) filling: Filling,
    /// The time at which the first record was added to `filling`.
    pub(super) since: Instant,
    pub(super) waiting: VecDeque<Parcel>,
    pub(super) is_under_way: bool,
    /// When to try again after a failure.
    pub(super) not_before: Option<Instant>,
    /// How often the first batch has failed, for the backoff.
    pub(super) failures: u32,
    /// How often the sequence numbers were restarted. It is added to the producer's epoch in this partition.
    pub(super) epoch_bumps: i16,
    /// The sequence number of the next record, which the broker uses for deduplication.
    sequence: i32,
    /// The maximum size of a batch.
    pub(super) batch_bytes_max: usize,
    /// The size of the largest batch that the broker has accepted. Oversized records must not shrink batches below it.
    pub(super) accepted_bytes_max: usize,
    /// Whether the transaction has written here, and the offset of its first record if that is known.
    pub(super) written: Option<Option<i64>>,
}

/// A closed batch that is queued or in flight.
pub(super) struct Parcel {
    pub(super) filled: Filled,
    pub(super) sequence: i32,
    pub(super) since: Instant,
}

impl Lane {
    /// Closes the batch that is being filled.
    pub(super) fn close(&mut self) {
        let filled = self.filling.take();
        let sequence = self.sequence;
        self.sequence = following(sequence, filled.count());
        self.waiting.push_back(Parcel { filled, sequence, since: self.since });
    }

    /// Numbers the waiting batches from 0 under the next epoch, which a broker accepts whatever it remembers of the producer (KIP-360).
    /// Only a producer without transactions may choose its epoch, and no batch of the lane may be in flight.
    pub(super) fn restart_sequences(&mut self) {
        self.epoch_bumps += 1;
        self.renumber_from(0);
    }

    /// Numbers the waiting batches without a gap. No batch of the lane may be in flight.
    pub(super) fn renumber_from(&mut self, sequence: i32) {
        self.sequence = sequence;
        for parcel in &mut self.waiting {
            parcel.sequence = self.sequence;
            self.sequence = following(self.sequence, parcel.filled.count());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.filling.is_empty() && self.waiting.is_empty() && !self.is_under_way
    }
}

/// Advances a sequence number by `records`, wrapping around to 0.
pub(super) fn following(sequence: i32, records: i32) -> i32 {
    sequence.wrapping_add(records) & i32::MAX
}

impl State {
    /// Returns the limit on `buffered_bytes`.
    pub(super) fn buffer_limit(&self, settings: &Produce) -> usize {
        self.debloater.limit(CLIENT_BYTES_MIN, settings.buffer_bytes)
    }

    /// Adds a record to the batch of lane `index`. Returns whether the sender task must be woken.
    #[inline]
    pub(super) fn append(
        &mut self,
        index: usize,
        record: &NewRecord<'_>,
        timestamp: i64,
        size: usize,
        settings: &Produce,
    ) -> bool {
        let lane = &mut self.lanes[index];
        if !lane.filling.is_empty() && lane.filling.len() + size > lane.batch_bytes_max {
            lane.close();
        }
        let before = lane.filling.len();
        if lane.filling.is_empty() {
            lane.since = Instant::now();
            self.busy.insert(index);
        }
        self.buffered_bytes += lane.filling.push(record, timestamp);
        // Wake the sender task when a batch starts and when it reaches the batch size.
        before == 0 || before < settings.batch_bytes && lane.filling.len() >= settings.batch_bytes
    }
}

impl Shared {
    pub(super) fn open_lane(&self, partition: TopicPartition, batch_bytes_max: usize) -> usize {
        let mut state = self.state.lock();
        state.lanes.push(Lane {
            partition,
            filling: Filling::default(),
            since: Instant::now(),
            waiting: VecDeque::new(),
            is_under_way: false,
            not_before: None,
            failures: 0,
            epoch_bumps: 0,
            sequence: 0,
            batch_bytes_max,
            accepted_bytes_max: BATCH_BYTES_MIN,
            written: None,
        });
        state.lanes.len() - 1
    }

    pub(super) fn has_identity(&self) -> bool {
        self.state.lock().identity.is_some()
    }

    /// Replaces the producer's identity and returns a summary of the previous identity's writes. No request may be in
    /// flight.
    pub(super) fn identify(&self, identity: Option<Identity>) -> Option<WriteSummary> {
        let mut state = self.state.lock();
        let before = std::mem::replace(&mut state.identity, identity)?;
        let mut first = None;
        for lane in &mut state.lanes {
            lane.sequence = 0;
            lane.epoch_bumps = 0;
            if let Some(offset) = lane.written.take() {
                let place = offset.map(|offset| (lane.partition.clone(), offset));
                first = Some(first.flatten().or(place));
            }
        }
        Some(WriteSummary { stamp: before.stamp, first })
    }

    /// Adds a record to its lane's batch. Returns false if the buffer is full.
    pub(super) fn push(
        &self,
        lane: usize,
        record: &NewRecord<'_>,
        timestamp: i64,
        size: usize,
        settings: &Produce,
    ) -> Result<bool> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if let Some(error) = &state.failure {
            return Err(error.clone());
        }
        let limit = state.buffer_limit(settings);
        state.is_full = state.buffered_bytes > 0 && state.buffered_bytes + size > limit;
        if state.is_full {
            self.wake.notify_one();
            return Ok(false);
        }
        let is_news = state.append(lane, record, timestamp, size, settings);
        drop(guard);
        if is_news {
            self.wake.notify_one();
        }
        Ok(true)
    }

    /// Returns whether all records are acknowledged, and requests a flush if they are not.
    pub(super) fn is_flushed(&self) -> Result<bool> {
        let mut state = self.state.lock();
        if let Some(error) = &state.failure {
            return Err(error.clone());
        }
        state.is_flushing = !state.busy.is_empty();
        if state.is_flushing {
            self.wake.notify_one();
        }
        Ok(!state.is_flushing)
    }

    /// Discards all unacknowledged records and returns true. If requests are still in flight, only stops sending and
    /// returns false.
    pub(super) fn is_dropped(&self) -> bool {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        state.is_stopped = state.under_way > 0;
        if state.is_stopped {
            return false;
        }
        for index in std::mem::take(&mut state.busy) {
            let lane = &mut state.lanes[index];
            lane.filling = Filling::default();
            lane.waiting.clear();
            lane.is_under_way = false;
            lane.not_before = None;
            lane.failures = 0;
        }
        state.buffered_bytes = 0;
        state.failure = None;
        true
    }
}
