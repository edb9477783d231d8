//! Buffers a producer's blocks per partition until they are acknowledged, and decides when to finish and send each
//! block.
//!
//! Invariant: a partial block keeps growing while several other partial blocks are unacknowledged. Each block costs the
//! store a write and an fsync, and adds work for every reader, so blocks get larger when the store responds more
//! slowly, as it does with many partitions. Full blocks do not count towards this limit; otherwise one busy partition
//! would delay the records of all others.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use weir_types::Result;
use weir_types::debloat::{CLIENT_BYTES_MIN, DebloatTarget, Debloater};
use weir_types::ids::{Parallelism, PartitionId, TransactionNumber};
use weir_types::stream::{Offset, StreamCut};

use super::ProducerOptions;
use crate::block::{RecordBlock, RecordBlockBuilder};

/// A producer's buffered and in-flight blocks for all partitions.
pub(super) struct Lanes {
    linger: Duration,
    block_bytes: usize,
    buffer_bytes: usize,
    /// Measures the acknowledged bytes.
    debloater: Debloater,
    max_in_flight: usize,
    lanes: Vec<Lane>,
    /// The partitions that have finished but unsent blocks.
    ready: BTreeSet<PartitionId>,
    /// The transaction that new blocks belong to.
    transaction: Option<TransactionNumber>,
    buffered_bytes: usize,
    /// The total number of blocks finished so far.
    finished: u64,
    /// The number of unacknowledged partial blocks that `finish_lingering` has finished.
    lingered: usize,
}

/// A finished, unacknowledged block with its sequence number.
pub(super) struct Numbered {
    pub(super) sequence: u64,
    pub(super) transaction: Option<TransactionNumber>,
    pub(super) block: RecordBlock,
    has_lingered: bool,
}

/// One partition's blocks.
#[derive(Default)]
struct Lane {
    builder: RecordBlockBuilder,
    /// The time at which the builder received its first record.
    since: Option<Instant>,
    /// The blocks that are finished but not yet sent.
    ready: VecDeque<Numbered>,
    in_flight: VecDeque<Numbered>,
    next_sequence: u64,
    /// The offset after the last block that was acknowledged since the current transaction was entered.
    acknowledged: Option<Offset>,
}

impl Lane {
    /// Returns the buffer space that the unfinished block uses, or zero if it is empty.
    fn building_bytes(&self) -> usize {
        if self.builder.is_empty() { 0 } else { self.builder.encoded_len() }
    }
}

impl Lanes {
    pub(super) fn new(partitions: Parallelism, options: &ProducerOptions) -> Self {
        Self {
            linger: options.linger,
            block_bytes: options.block_bytes,
            buffer_bytes: options.buffer_bytes,
            debloater: Debloater::default(),
            max_in_flight: options.max_in_flight,
            lanes: (0..partitions.get()).map(|_| Lane::default()).collect(),
            ready: BTreeSet::new(),
            transaction: None,
            buffered_bytes: 0,
            finished: 0,
            lingered: 0,
        }
    }

    /// Adds a record to `partition`, which must exist. Returns `true` if this started or finished a block, in which
    /// case the caller must wake the sending task.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the record is too large.
    pub(super) fn push(
        &mut self,
        partition: PartitionId,
        key: Option<&[u8]>,
        value: &[u8],
        event_time_ms: Option<i64>,
        now: impl FnOnce() -> Instant,
    ) -> Result<bool> {
        let lane = &mut self.lanes[partition.0 as usize];
        let before = lane.building_bytes();
        match lane.builder.push(key, value, event_time_ms) {
            Ok(()) => {}
            Err(error) if before == 0 => return Err(error),
            Err(_) => {
                self.finish(partition, false);
                return self.push(partition, key, value, event_time_ms, now);
            }
        }
        lane.since.get_or_insert_with(now);
        let after = lane.building_bytes();
        self.buffered_bytes += after - before;
        let is_full = after >= self.block_bytes;
        if is_full {
            self.finish(partition, false);
        }
        Ok(is_full || before == 0)
    }

    /// Adds a complete block after the partition's earlier records.
    pub(super) fn push_block(&mut self, partition: PartitionId, block: RecordBlock) {
        self.finish(partition, false);
        self.enqueue(partition, block, false);
    }

    /// Finishes all blocks, including partial ones. Returns the total number of blocks finished so far.
    pub(super) fn finish_all(&mut self) -> u64 {
        (0..self.lanes.len() as u32).for_each(|partition| self.finish(PartitionId(partition), false));
        self.finished
    }

    /// Finishes the blocks whose linger time has elapsed, or all blocks if the buffer is full. Returns the next linger
    /// deadline, or `None` if there is none until a record or an acknowledgement arrives.
    pub(super) fn finish_lingering(&mut self, now: Instant) -> Option<Instant> {
        if self.lingered >= self.max_in_flight {
            return None;
        }
        // Unfinished blocks use buffer space too. If they filled the buffer without being finished, nothing would be
        // sent.
        let is_full = self.is_full();
        let mut next = None::<Instant>;
        for index in 0..self.lanes.len() {
            let Some(due) = self.lanes[index].since.map(|since| since + self.linger) else { continue };
            if due <= now || is_full {
                self.finish(PartitionId(index as u32), true);
            } else {
                next = Some(next.map_or(due, |next| next.min(due)));
            }
        }
        next
    }

    /// Finishes the partition's current block, if it has any records.
    fn finish(&mut self, partition: PartitionId, has_lingered: bool) {
        let lane = &mut self.lanes[partition.0 as usize];
        if lane.since.take().is_some() {
            self.buffered_bytes = self.buffered_bytes.saturating_sub(lane.building_bytes());
            let block = lane.builder.finish();
            self.enqueue(partition, block, has_lingered);
        }
    }

    fn enqueue(&mut self, partition: PartitionId, block: RecordBlock, has_lingered: bool) {
        self.buffered_bytes += block.payload().len();
        self.finished += 1;
        self.lingered += usize::from(has_lingered);
        let lane = &mut self.lanes[partition.0 as usize];
        let transaction = self.transaction;
        lane.ready.push_back(Numbered { sequence: lane.next_sequence, transaction, block, has_lingered });
        lane.next_sequence += 1;
        self.ready.insert(partition);
    }

    /// Passes finished blocks to `send`, up to the in-flight limit of each partition, and marks them as in flight.
    pub(super) fn send_ready(&mut self, mut send: impl FnMut(PartitionId, &Numbered)) {
        self.ready.retain(|partition| {
            let lane = &mut self.lanes[partition.0 as usize];
            while lane.in_flight.len() < self.max_in_flight
                && let Some(next) = lane.ready.pop_front()
            {
                send(*partition, &next);
                lane.in_flight.push_back(next);
            }
            !lane.ready.is_empty()
        });
    }

    /// Records that the partition's oldest in-flight block was durably appended at `base_offset`.
    pub(super) fn acknowledge(&mut self, partition: PartitionId, base_offset: Offset, now: Instant) {
        let lane = &mut self.lanes[partition.0 as usize];
        if let Some(Numbered { block, has_lingered, .. }) = lane.in_flight.pop_front() {
            lane.acknowledged = Some(base_offset.plus(u64::from(block.record_count())));
            self.buffered_bytes = self.buffered_bytes.saturating_sub(block.payload().len());
            self.debloater.record(block.payload().len(), None, now.into_std());
            self.lingered -= usize::from(has_lingered);
        }
    }

    /// Requeues all in-flight blocks after a lost connection, so that they are resent first and in order.
    pub(super) fn requeue(&mut self) {
        for (index, lane) in self.lanes.iter_mut().enumerate() {
            while let Some(block) = lane.in_flight.pop_back() {
                lane.ready.push_front(block);
                self.ready.insert(PartitionId(index as u32));
            }
        }
    }

    /// Sets or clears the transaction for blocks that are finished from now on.
    pub(super) fn enter_transaction(&mut self, transaction: Option<TransactionNumber>) {
        self.transaction = transaction;
        self.lanes.iter_mut().for_each(|lane| lane.acknowledged = None);
    }

    /// Returns, for each partition, the offset after the last block that was acknowledged since the current transaction
    /// was entered.
    pub(super) fn acknowledged(&self) -> StreamCut {
        let lanes = self.lanes.iter().enumerate();
        StreamCut(lanes.filter_map(|(index, lane)| Some((PartitionId(index as u32), lane.acknowledged?))).collect())
    }

    /// Returns whether the buffer is full, so that callers must wait before adding records.
    pub(super) fn is_full(&self) -> bool {
        self.buffered_bytes >= self.debloater.limit(CLIENT_BYTES_MIN, self.buffer_bytes)
    }

    /// Limits the buffer by the store's throughput from now on.
    pub(super) fn debloat(&mut self, target: DebloatTarget) {
        self.debloater = target.for_client();
    }

    /// Whether any block waits to be sent.
    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns whether `partition` has an unfinished block.
    pub(super) fn is_building(&self, partition: PartitionId) -> bool {
        self.lanes[partition.0 as usize].since.is_some()
    }

    /// Returns the maximum number of in-flight blocks over all partitions.
    pub(super) fn in_flight_max(&self) -> usize {
        self.lanes.len() * self.max_in_flight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A producer, and a store that accepts one block per millisecond.
    struct Wire {
        lanes: Lanes,
        now: Instant,
        under_way: VecDeque<PartitionId>,
        /// Partition and records of every block that was sent.
        sent: Vec<(u32, u32)>,
    }

    impl Wire {
        fn new(partitions: u32, options: &ProducerOptions) -> Self {
            let lanes = Lanes::new(Parallelism::new(partitions).unwrap(), options);
            Self { lanes, now: Instant::now(), under_way: VecDeque::new(), sent: Vec::new() }
        }

        fn push(&mut self, partition: u32) {
            while self.lanes.is_full() {
                self.millisecond();
            }
            self.lanes.push(PartitionId(partition), None, &[0; 100], None, || self.now).unwrap();
        }

        fn millisecond(&mut self) {
            self.now += Duration::from_millis(1);
            if let Some(partition) = self.under_way.pop_front() {
                self.lanes.acknowledge(partition, Offset(0), self.now);
            }
            self.lanes.finish_lingering(self.now);
            self.lanes.send_ready(|partition, next| {
                self.under_way.push_back(partition);
                self.sent.push((partition.0, next.block.record_count()));
            });
        }
    }

    /// Returns the number of blocks needed for 200,000 records that arrive at 500 per millisecond, partitioned
    /// round-robin.
    fn blocks(partitions: u32, options: &ProducerOptions) -> usize {
        let mut wire = Wire::new(partitions, options);
        for record in 1..=200_000 {
            wire.push(record % partitions);
            if record % 500 == 0 {
                wire.millisecond();
            }
        }
        wire.lanes.finish_all();
        while wire.lanes.has_ready() {
            wire.millisecond();
        }
        assert_eq!(wire.sent.iter().map(|(_, records)| records).sum::<u32>(), 200_000);
        wire.sent.len()
    }

    #[test]
    fn blocks_grow_while_the_store_works_on_others() {
        let counts = [10, 100, 1_000].map(|partitions| blocks(partitions, &ProducerOptions::default()));
        // The store accepts 400 blocks meanwhile, and the rest follow at the end. Flushing by age alone would send 80
        // per partition.
        assert_eq!(counts, [410, 500, 2_500]);
    }

    #[test]
    fn full_buffer_is_divided_among_partitions_without_sending_tiny_blocks() {
        // The buffer holds about 36 records per partition.
        let options = ProducerOptions { buffer_bytes: 4 << 20, ..ProducerOptions::default() };
        assert_eq!(blocks(1_000, &options), 6_500);
    }

    #[test]
    fn a_record_beside_a_busy_partition_is_sent_when_it_has_lingered() {
        let mut wire = Wire::new(2, &ProducerOptions { block_bytes: 1, ..ProducerOptions::default() });
        (0..100).for_each(|_| wire.push(0));
        wire.lanes.block_bytes = 1_000;
        wire.push(1);
        let mut is_sent = || {
            wire.millisecond();
            wire.sent.contains(&(1, 1))
        };
        assert_eq!([(); 5].map(|()| is_sent()), [false, false, false, false, true]);
    }
}
