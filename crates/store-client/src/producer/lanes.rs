//! A producer's blocks, by partition, from their first record to their acknowledgement: when one is finished, and when it is sent.
//!
//! Invariant: a block that is not full goes on growing while the store has yet to answer for several others that were not. Each block
//! costs the store a write and an fsync, and every reader a step: so the slower the store answers, as with many partitions, the larger
//! they are. Full blocks hold up nobody, or one busy partition would keep the records of all others back.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use weir_types::Result;
use weir_types::debloat::{CLIENT_BYTES_MIN, DebloatTarget, Debloater};
use weir_types::ids::{Parallelism, PartitionId, TransactionNumber};
use weir_types::stream::{Offset, StreamCut};

use super::ProducerOptions;
use crate::block::{RecordBlock, RecordBlockBuilder};

/// All that is buffered or under way.
pub(super) struct Lanes {
    linger: Duration,
    block_bytes: usize,
    buffer_bytes: usize,
    /// Measures the acknowledged bytes.
    debloater: Debloater,
    max_in_flight: usize,
    lanes: Vec<Lane>,
    /// Those that have finished blocks which are not sent.
    ready: BTreeSet<PartitionId>,
    /// What new blocks belong to.
    transaction: Option<TransactionNumber>,
    buffered_bytes: usize,
    /// Blocks that have been finished, ever.
    finished: u64,
    /// Blocks that were finished for having waited, and are not acknowledged.
    lingered: usize,
}

/// A block with its number, on its way.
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
    /// When the builder got its first record.
    since: Option<Instant>,
    /// Finished, not sent.
    ready: VecDeque<Numbered>,
    in_flight: VecDeque<Numbered>,
    next_sequence: u64,
    /// Behind the last block that was acknowledged since the transaction was set.
    acknowledged: Option<Offset>,
}

impl Lane {
    /// What the builder takes of the buffer; an empty one counts for nothing.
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

    /// Adds a record to a partition that there is. Returns whether it has begun or finished a block: whoever sends has to look.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a record that is too large.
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

    /// Adds a whole block, behind all records so far.
    pub(super) fn push_block(&mut self, partition: PartitionId, block: RecordBlock) {
        self.finish(partition, false);
        self.enqueue(partition, block, false);
    }

    /// Finishes all blocks, full or not; how many have been finished, ever.
    pub(super) fn finish_all(&mut self) -> u64 {
        (0..self.lanes.len() as u32).for_each(|partition| self.finish(PartitionId(partition), false));
        self.finished
    }

    /// Finishes blocks that have waited long enough, or for which there is no room to grow. Returns when the next one will have;
    /// none: that takes a record or an acknowledgement.
    pub(super) fn finish_lingering(&mut self, now: Instant) -> Option<Instant> {
        if self.lingered >= self.max_in_flight {
            return None;
        }
        // Unfinished blocks take room as well; if they took all of it, nothing would ever be sent.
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

    /// Moves the records of a partition's builder, if it has any, into a block of their own.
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

    /// Hands out what is finished, as far as the limit of blocks under way allows; it is under way from now on.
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

    /// The oldest block under way to a partition is durable there, from an offset on.
    pub(super) fn acknowledge(&mut self, partition: PartitionId, base_offset: Offset, now: Instant) {
        let lane = &mut self.lanes[partition.0 as usize];
        if let Some(Numbered { block, has_lingered, .. }) = lane.in_flight.pop_front() {
            lane.acknowledged = Some(base_offset.plus(u64::from(block.record_count())));
            self.buffered_bytes = self.buffered_bytes.saturating_sub(block.payload().len());
            self.debloater.record(block.payload().len(), None, now.into_std());
            self.lingered -= usize::from(has_lingered);
        }
    }

    /// The connection is lost: what was under way is sent again, first and in order.
    pub(super) fn take_back(&mut self) {
        for (index, lane) in self.lanes.iter_mut().enumerate() {
            while let Some(block) = lane.in_flight.pop_back() {
                lane.ready.push_front(block);
                self.ready.insert(PartitionId(index as u32));
            }
        }
    }

    /// Blocks that are finished from now on belong to this transaction, or to none.
    pub(super) fn enter_transaction(&mut self, transaction: Option<TransactionNumber>) {
        self.transaction = transaction;
        self.lanes.iter_mut().for_each(|lane| lane.acknowledged = None);
    }

    /// Behind the last block of each partition that was acknowledged since the transaction was entered.
    pub(super) fn acknowledged(&self) -> StreamCut {
        let lanes = self.lanes.iter().enumerate();
        StreamCut(lanes.filter_map(|(index, lane)| Some((PartitionId(index as u32), lane.acknowledged?))).collect())
    }

    /// Whether whoever has a record must wait.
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

    /// Whether a partition has a block that is not finished.
    pub(super) fn is_building(&self, partition: PartitionId) -> bool {
        self.lanes[partition.0 as usize].since.is_some()
    }

    /// How many blocks can be under way at most.
    pub(super) fn in_flight_max(&self) -> usize {
        self.lanes.len() * self.max_in_flight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A producer and a store that takes one block in a millisecond.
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

    /// In how many blocks 200,000 records go, of which 500 come in a millisecond, round the partitions.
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
        // The 400 that the store takes meanwhile, and what is left then; by their age alone they would be 80 for each partition.
        assert_eq!(counts, [410, 500, 2_500]);
    }

    #[test]
    fn a_full_buffer_is_shared_out_among_the_partitions_and_not_sent_as_it_comes_free() {
        // It holds some 36 records for each.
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
