//! Reads blocks from several partitions of a stream. The store pushes them as they are appended.
//!
//! A reader either delivers every record from its start offsets exactly once, in order within each partition, or fails.
//! It reconnects automatically and rereads undelivered records. With committed isolation, which is the default,
//! transactional records are delivered after their commit, and aborted records are skipped.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use bytes::{Buf, Bytes};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tracing::{debug, info};
use weir_net::outbound::jittered;
use weir_proto::convert::store::{cut_to_pb, epochs_from_pb, isolation_to_pb};
use weir_proto::from_status;
use weir_proto::pb::store::v1 as pb;
use weir_proto::pb::store::v1::read_request::Kind;
use weir_types::backoff::Backoff;
use weir_types::ids::{PartitionId, StoreId};
use weir_types::log_epochs::{LogEpochs, diverged};
use weir_types::store::{Isolation, StreamInfo};
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::{Code, Error, Result};

use crate::arrow_block::decode_batch;
use crate::block::{Record, RecordBlock};
use crate::client::StoreClient;
use crate::frame::{FrameHeader, FrameProblem};

/// The settings of a reader.
#[derive(Clone, Debug)]
pub struct ReaderOptions {
    /// The exclusive end offsets. [`Reader::next`] returns `None` once every partition being read has an end offset and
    /// has reached it. Without end offsets, the reader tails the stream indefinitely.
    pub until: Option<StreamCut>,
    /// The number of bytes that the store may send ahead of consumption. This bounds the reader's memory.
    pub credit_bytes: u64,
    /// The isolation level, which determines the transactional records that are visible.
    pub isolation: Isolation,
    /// How long to retry an unreachable store before `next` fails. `None` retries indefinitely.
    pub give_up_after: Option<Duration>,
}

impl Default for ReaderOptions {
    fn default() -> Self {
        Self { until: None, credit_bytes: 4 << 20, isolation: Isolation::default(), give_up_after: None }
    }
}

/// A block as it was appended, with the range of its records that the reader requested.
#[derive(Clone, Debug)]
pub struct ReadBlock {
    /// The block's partition.
    pub partition: PartitionId,
    /// The offset of the first requested record.
    pub first: Offset,
    /// The whole block.
    pub block: RecordBlock,
    /// The indexes of the requested records. They cover the whole block, except at the reader's start and end offsets.
    pub rows: Range<u32>,
    /// The partition's end when the block was read, including records of undecided transactions. The reader is caught
    /// up if this equals [`ReadBlock::next_offset`].
    pub end: Offset,
    /// The offset up to which the partition could be read without waiting for a transaction.
    pub readable_end: Offset,
    /// The partition's epochs.
    pub epochs: LogEpochs,
}

impl ReadBlock {
    /// Returns the number of requested records, which is at least one.
    pub fn record_count(&self) -> u32 {
        self.rows.end - self.rows.start
    }

    /// Returns the offset after the last requested record, from which reading can resume.
    pub fn next_offset(&self) -> Offset {
        self.first.plus(u64::from(self.record_count()))
    }

    /// Returns the requested records of a block in the bytes format, without copying.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the stream holds Arrow rows.
    pub fn records(&self) -> Result<impl ExactSizeIterator<Item = Record<'_>> + use<'_>> {
        Ok(self.block.records()?.iter_range(self.rows.start as usize..self.rows.end as usize))
    }

    /// Decodes the requested rows of an Arrow block, with all columns or those in `projection`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the stream is in the bytes format; `MALFORMED_RECORD` if `schema` is not the stream's
    /// schema.
    pub fn to_batch(&self, schema: &SchemaRef, projection: Option<&[usize]>) -> Result<RecordBatch> {
        let batch = decode_batch(&self.block, schema, projection)?;
        Ok(batch.slice(self.rows.start as usize, self.record_count() as usize))
    }
}

/// An event that [`Reader::step`] returns.
#[derive(Clone, Debug)]
pub enum Step {
    /// A block of records.
    Block(ReadBlock),
    /// The partitions that are caught up: all their records were delivered, and none belongs to an undecided
    /// transaction. Each comes with its end. The map is empty while the store is unreachable.
    CaughtUp(BTreeMap<PartitionId, Offset>),
}

/// Reads partitions of one stream. [`Reader::next`] is cancel safe, so it can be used in `select!`.
pub struct Reader {
    client: StoreClient,
    stream: StreamName,
    options: ReaderOptions,
    /// The next offset to fetch for each partition, after the blocks in `ready`.
    fetched: BTreeMap<PartitionId, Offset>,
    /// The next offset to deliver to the caller for each partition.
    delivered: BTreeMap<PartitionId, Offset>,
    /// The end offsets that the store has reported on the current connection.
    ends: BTreeMap<PartitionId, Offset>,
    /// Fetched but undelivered blocks, each with the credit to return on delivery, and the skipped ranges between them.
    ready: VecDeque<Ready>,
    session: Option<Session>,
    retry: Option<Retry>,
    /// The id of the store that the reader first connected to. The reader accepts no other store afterwards.
    store: Option<StoreId>,
    /// The creation time of the stream to which the offsets belong, if it is known.
    created_at_ms: Option<u64>,
    /// The epochs of the logs to which the offsets belong, as far as they are known.
    epochs: BTreeMap<PartitionId, LogEpochs>,
    paused: watch::Receiver<BTreeSet<PartitionId>>,
}

enum Ready {
    Block(ReadBlock, u64),
    /// The partition continues at this offset, because the preceding records were aborted.
    Skip(PartitionId, Offset),
}

struct Session {
    requests: mpsc::Sender<pb::ReadRequest>,
    replies: Streaming<pb::ReadReply>,
    /// The bytes that were consumed but not yet returned to the store as credit.
    credit: u64,
    /// The paused partitions of the last request.
    paused: Vec<u32>,
}

impl Session {
    /// Waits for a reply, and meanwhile sends changes of the paused partitions and overdue credit. Cancel safe.
    async fn reply(
        &mut self,
        paused: &mut watch::Receiver<BTreeSet<PartitionId>>,
        credit_step: u64,
    ) -> Result<Option<pb::ReadReply>> {
        loop {
            let wanted: Vec<u32> = paused.borrow_and_update().iter().map(|partition| partition.0).collect();
            tokio::select! {
                biased;
                Ok(permit) = self.requests.reserve(), if wanted != self.paused || self.credit > credit_step => {
                    self.paused.clone_from(&wanted);
                    let credit = std::mem::take(&mut self.credit);
                    permit.send(pb::ReadRequest { kind: Some(Kind::Credit(credit)), paused: wanted });
                }
                reply = self.replies.message() => return reply.map_err(|status| from_status(&status)),
                Ok(()) = paused.changed() => {}
            }
        }
    }
}

struct Retry {
    since: Instant,
    at: Instant,
    backoff: Backoff,
    /// Why the last attempt failed.
    error: Error,
}

impl Reader {
    /// Creates a reader for the partitions in `from`, starting at their offsets. It connects on the first call of
    /// `next`.
    pub fn open(client: &StoreClient, stream: &StreamName, from: StreamCut, options: ReaderOptions) -> Self {
        Self {
            client: client.separate(),
            stream: stream.clone(),
            options,
            delivered: from.0.clone(),
            fetched: from.0,
            ends: BTreeMap::new(),
            ready: VecDeque::new(),
            session: None,
            retry: None,
            store: None,
            created_at_ms: None,
            epochs: BTreeMap::new(),
            paused: watch::channel(BTreeSet::new()).1,
        }
    }

    /// Makes the reader fail instead of starting or continuing in other logs than the described ones.
    #[must_use]
    pub fn only_in(self, stream: &StreamInfo) -> Self {
        let epochs = stream.partitions.iter().map(|info| (info.partition, info.epochs.clone())).collect();
        Self { created_at_ms: Some(stream.created_at_ms), epochs, ..self }
    }

    /// Asks the store not to send the partitions in `paused`. Their blocks that are in flight are still delivered.
    #[must_use]
    pub fn pausing(self, paused: watch::Receiver<BTreeSet<PartitionId>>) -> Self {
        Self { paused, ..self }
    }

    /// Returns the offsets from which to resume without duplicates or gaps.
    pub fn positions(&self) -> StreamCut {
        StreamCut(self.delivered.clone())
    }

    /// Waits for the next block of any partition. Returns `None` once all partitions have reached `until`.
    ///
    /// # Errors
    /// `OFFSET_TRUNCATED` if a position is before the head; `FAILED_PRECONDITION` if the log has lost records that were read;
    /// `NOT_FOUND`; `CORRUPT`; `UNAVAILABLE` only after
    /// `give_up_after`. The reader remains usable after an error.
    pub async fn next(&mut self) -> Result<Option<ReadBlock>> {
        loop {
            match self.step().await? {
                Some(Step::Block(block)) => return Ok(Some(block)),
                Some(Step::CaughtUp(_)) => {}
                None => return Ok(None),
            }
        }
    }

    /// Like [`Reader::next`], but also reports the caught-up partitions whenever that set may have changed without a
    /// new block. For the partition of a returned block, use [`ReadBlock::end`].
    ///
    /// # Errors
    /// Same as [`Reader::next`].
    pub async fn step(&mut self) -> Result<Option<Step>> {
        if self.is_finished() {
            return Ok(None);
        }
        if self.ready.is_empty() {
            match self.fetch().await {
                Ok(()) => self.retry = None,
                Err(error) => {
                    self.session = None;
                    self.ends.clear();
                    self.back_off(error)?;
                }
            }
        }
        while let Some(ready) = self.ready.pop_front() {
            match ready {
                Ready::Block(block, credit) => {
                    self.delivered.insert(block.partition, block.next_offset());
                    self.give_back(credit);
                    return Ok(Some(Step::Block(block)));
                }
                Ready::Skip(partition, to) => {
                    self.delivered.insert(partition, to);
                }
            }
        }
        let at_end = |(partition, next): (&PartitionId, &Offset)| {
            let end = self.ends.get(partition)?;
            (next >= end || self.until(*partition).is_some_and(|until| *next >= until)).then_some((*partition, *next))
        };
        Ok(Some(Step::CaughtUp(self.delivered.iter().filter_map(at_end).collect())))
    }

    fn until(&self, partition: PartitionId) -> Option<Offset> {
        self.options.until.as_ref().and_then(|cut| cut.get(partition))
    }

    fn is_finished(&self) -> bool {
        self.delivered.iter().all(|(partition, next)| self.until(*partition).is_some_and(|until| *next >= until))
    }

    /// Waits for one reply and turns it into blocks.
    async fn fetch(&mut self) -> Result<()> {
        if let Some(retry) = &self.retry {
            tokio::time::sleep_until(retry.at).await;
        }
        let credit_step = self.credit_step();
        let session = match &mut self.session {
            Some(session) => session,
            None => {
                if self.store.is_none() {
                    self.store = self.client.identity().await?;
                    self.client = self.client.only(self.store.as_ref())?;
                }
                let session = self.connect().await?;
                self.session.insert(session)
            }
        };
        let message = session.reply(&mut self.paused, credit_step).await?;
        let Some(pb::ReadReply { partition, end, unreadable, frames, skipped, epochs }) = message else {
            return Err(Error::unavailable("the store ended the read"));
        };
        if !epochs.is_empty() {
            self.follow_epochs(PartitionId(partition), epochs_from_pb(&epochs))?;
        }
        self.accept(PartitionId(partition), Offset(end), Offset(end.saturating_sub(unreadable)), frames, skipped)
    }

    fn follow_epochs(&mut self, partition: PartitionId, epochs: LogEpochs) -> Result<()> {
        if let Some((known, &next)) = self.epochs.get(&partition).zip(self.fetched.get(&partition))
            && epochs.has_diverged(known.before(next), next)
        {
            return Err(diverged(&self.stream, partition, next));
        }
        self.epochs.insert(partition, epochs);
        Ok(())
    }

    async fn connect(&self) -> Result<Session> {
        let unfinished =
            |(partition, next): &(&PartitionId, &Offset)| self.until(**partition).is_none_or(|until| **next < until);
        let from = self.fetched.iter().filter(unfinished).map(|(partition, next)| (*partition, *next)).collect();
        let open = pb::ReadOpen {
            stream: self.stream.to_string(),
            from: cut_to_pb(&StreamCut(from)),
            until: self.options.until.as_ref().map(cut_to_pb).unwrap_or_default(),
            credit: self.options.credit_bytes,
            created_at_ms: self.created_at_ms,
            isolation: isolation_to_pb(self.options.isolation).into(),
        };
        let (requests, outgoing) = mpsc::channel(16);
        // Cannot fail: the channel is empty.
        let _ = requests.try_send(pb::ReadRequest { kind: Some(Kind::Open(open)), paused: Vec::new() });
        let response = self.client.streams().read(ReceiverStream::new(outgoing)).await;
        let replies = response.map_err(|status| from_status(&status))?.into_inner();
        debug!(stream = %self.stream, "reading");
        Ok(Session { requests, replies, credit: 0, paused: Vec::new() })
    }

    fn accept(
        &mut self,
        partition: PartitionId,
        end: Offset,
        readable_end: Offset,
        mut frames: Bytes,
        skipped: Vec<pb::OffsetRange>,
    ) -> Result<()> {
        let Some(mut next) = self.fetched.get(&partition).copied() else {
            return Err(Error::internal(format!("the store sent partition {partition}, which was not requested")));
        };
        self.ends.insert(partition, end);
        let until = self.until(partition);
        let mut unreturned = 0;
        let mut skipped = skipped.into_iter().peekable();
        let mut skip = |next: &mut Offset, ready: &mut VecDeque<Ready>| {
            while let Some(range) = skipped.next_if(|range| range.begin <= next.0) {
                if range.end > next.0 {
                    *next = until.map_or(Offset(range.end), |until| until.min(Offset(range.end)).max(*next));
                    ready.push_back(Ready::Skip(partition, *next));
                }
            }
        };
        while !frames.is_empty() {
            let header = FrameHeader::parse_frame(&frames).map_err(|problem| damaged(partition, next, &problem))?;
            if header.base_offset > next {
                skip(&mut next, &mut self.ready);
            }
            if until.is_some_and(|until| next >= until) {
                // The store sends whole frames, which can extend past the requested end.
                unreturned += frames.len() as u64;
                break;
            }
            if header.base_offset > next {
                return Err(Error::internal(format!("the store skipped offset {next} of partition {partition}")));
            }
            let credit = header.frame_len() as u64;
            let last = until.map_or(header.end_offset(), |until| header.end_offset().min(until));
            if last > next {
                let rows = (next.0 - header.base_offset.0) as u32..(last.0 - header.base_offset.0) as u32;
                let epochs = self.epochs.entry(partition).or_default().clone();
                let block =
                    ReadBlock { partition, first: next, block: header.block(&frames), rows, end, readable_end, epochs };
                self.ready.push_back(Ready::Block(block, credit));
                next = last;
                // If a later frame is damaged, the next read must not fetch this block again.
                self.fetched.insert(partition, next);
            } else {
                unreturned += credit;
            }
            frames.advance(header.frame_len());
        }
        skip(&mut next, &mut self.ready);
        self.fetched.insert(partition, next);
        self.give_back(unreturned);
        Ok(())
    }

    fn credit_step(&self) -> u64 {
        self.options.credit_bytes / 4
    }

    /// Returns credit to the store. Credit is batched to avoid one message per block.
    fn give_back(&mut self, bytes: u64) {
        let step = self.credit_step();
        if let Some(session) = &mut self.session {
            session.credit += bytes;
            if session.credit > step {
                let request =
                    pb::ReadRequest { kind: Some(Kind::Credit(session.credit)), paused: session.paused.clone() };
                // If the channel is full, the credit is returned with the next block.
                if session.requests.try_send(request).is_ok() {
                    session.credit = 0;
                }
            }
        }
    }

    /// Schedules the next connection attempt. Returns the error if it is not retryable or `give_up_after` has elapsed.
    fn back_off(&mut self, error: Error) -> Result<()> {
        if !error.code.is_retryable() {
            return Err(error);
        }
        let now = Instant::now();
        let (since, mut backoff) = match &self.retry {
            Some(retry) => (retry.since, retry.backoff),
            None => (now, Backoff::default()),
        };
        if self.retry.as_ref().is_none_or(|retry| retry.error != error) {
            info!(stream = %self.stream, %error, "lost the connection to the store, retrying");
        }
        if self.options.give_up_after.is_some_and(|patience| now - since >= patience) {
            self.retry = None;
            return Err(error);
        }
        self.retry = Some(Retry { since, at: now + jittered(backoff.failed()), backoff, error });
        Ok(())
    }
}

fn damaged(partition: PartitionId, next: Offset, problem: &FrameProblem) -> Error {
    Error::new(
        Code::Corrupt,
        format!("the data received from the store for partition {partition} at offset {next} is damaged"),
    )
    .with_detail(format!("{problem:?}"))
}
