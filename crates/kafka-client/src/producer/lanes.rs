//! What callers of a producer and its task share: batches by partition.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use weir_types::debloat::{CLIENT_BYTES_MIN, Debloater};
use weir_types::{Error, Result};

use super::NewRecord;
use crate::config::Produce;
use crate::records::{Filled, Filling, Stamp};
use crate::topic::TopicPartition;

/// The state of a producer.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) state: Mutex<State>,
    /// There is something new for the task.
    pub(super) wake: Notify,
    /// Something was acknowledged, or has failed. Only the producer waits for it.
    pub(super) progress: Notify,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) lanes: Vec<Lane>,
    /// Lanes with records that are not acknowledged.
    pub(super) busy: BTreeSet<usize>,
    pub(super) buffered_bytes: usize,
    /// Measures the acknowledged bytes.
    pub(super) debloater: Debloater,
    /// Requests under way.
    pub(super) under_way: usize,
    pub(super) identity: Option<Identity>,
    /// Whether batches are sent before they are due.
    pub(super) is_flushing: bool,
    /// Whether the caller waits for room in the buffer. Batches do not linger then.
    pub(super) is_full: bool,
    /// Whether nothing is sent any more.
    pub(super) is_stopped: bool,
    pub(super) failure: Option<Error>,
}

/// Who writes.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) stamp: Stamp,
    pub(super) transactional_id: Option<Arc<str>>,
}

/// Who has written, and if anything was written then where first.
pub(super) struct WriteSummary {
    pub(super) stamp: Stamp,
    pub(super) first: Option<Option<(TopicPartition, i64)>>,
}

/// The batches of one partition.
pub(super) struct Lane {
    pub(super) partition: TopicPartition,
    pub(super) filling: Filling,
    /// Since when there is something in it.
    pub(super) since: Instant,
    pub(super) waiting: VecDeque<Parcel>,
    pub(super) is_under_way: bool,
    /// When to try again after a failure.
    pub(super) not_before: Option<Instant>,
    /// How often the first batch has failed, for the backoff.
    pub(super) failures: u32,
    /// How often the sequence numbers were restarted. It is added to the producer's epoch in this partition.
    pub(super) epoch_bumps: i16,
    /// The number of the next record, for the broker to find what it has already.
    sequence: i32,
    /// No batch is larger.
    pub(super) batch_bytes_max: usize,
    /// Whether the transaction has written here, and the offset of its first record if that is known.
    pub(super) written: Option<Option<i64>>,
}

/// A batch on its way.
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
        self.sequence = 0;
        for parcel in &mut self.waiting {
            parcel.sequence = self.sequence;
            self.sequence = following(self.sequence, parcel.filled.count());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.filling.is_empty() && self.waiting.is_empty() && !self.is_under_way
    }
}

/// Sequence numbers begin again at 0.
pub(super) fn following(sequence: i32, records: i32) -> i32 {
    sequence.wrapping_add(records) & i32::MAX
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
            written: None,
        });
        state.lanes.len() - 1
    }

    pub(super) fn has_identity(&self) -> bool {
        self.state.lock().identity.is_some()
    }

    /// Changes who writes, when nothing is under way. Who has written until now.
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

    /// Adds a record to its batch; false if the buffer has no room now.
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
        let limit = state.debloater.limit(CLIENT_BYTES_MIN, settings.buffer_bytes);
        state.is_full = state.buffered_bytes > 0 && state.buffered_bytes + size > limit;
        if state.is_full {
            self.wake.notify_one();
            return Ok(false);
        }
        let index = lane;
        let lane = &mut state.lanes[index];
        if !lane.filling.is_empty() && lane.filling.len() + size > lane.batch_bytes_max {
            lane.close();
        }
        let before = lane.filling.len();
        if lane.filling.is_empty() {
            lane.since = Instant::now();
            state.busy.insert(index);
        }
        state.buffered_bytes += lane.filling.push(record, timestamp);
        // The task has to know when a batch begins, and when it is full enough.
        let is_news = before == 0 || before < settings.batch_bytes && lane.filling.len() >= settings.batch_bytes;
        drop(guard);
        if is_news {
            self.wake.notify_one();
        }
        Ok(true)
    }

    /// Whether everything is acknowledged; sees to it that it will be.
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

    /// Whether everything that was not acknowledged is dropped, and nothing is under way; sees to it that it will be.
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
