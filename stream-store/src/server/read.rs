//! The streaming read call, which pushes records from any number of partitions of one stream as they are appended.
//!
//! Flow control is credit-based. The client's credit is exceeded only by a single frame that is larger than the
//! remaining credit. Partitions are served round-robin, so a long backlog does not starve the others.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use tracing::warn;
use weir_access::CallContext;
use weir_proto::convert::store::{cut_from_pb, epochs_to_pb, isolation_from_pb};
use weir_proto::pb::store::v1 as pb;
use weir_proto::pb::store::v1::read_request::Kind;
use weir_types::ids::PartitionId;
use weir_types::store::Isolation;
use weir_types::stream::{Offset, StreamCut};
use weir_types::{Error, Result};

use super::Context;
use super::streams::status;
use crate::partition::Cursor;
use crate::store::blocking;
use crate::stream::StreamState;

pub(crate) type Replies = ReceiverStream<Result<pb::ReadReply, Status>>;

/// The maximum number of replies that are buffered for the connection.
const UNSENT_MAX: usize = 2;

/// One partition of a session.
struct Source {
    id: PartitionId,
    next: Offset,
    until: Option<Offset>,
    cursor: Option<Cursor>,
    /// The partition end that was last reported to the client.
    told_end: Offset,
    /// Whether the client has asked for no records of the partition for now.
    is_paused: bool,
    /// The partition's epochs, until the first reply has carried them.
    unsent_epochs: Vec<pb::LogEpoch>,
}

impl Source {
    fn is_done(&self) -> bool {
        self.until.is_some_and(|until| self.next >= until)
    }
}

struct Session {
    context: Context,
    stream: Arc<StreamState>,
    tail: watch::Receiver<u64>,
    sources: Vec<Source>,
    isolation: Isolation,
    /// The index of the next source in round-robin order.
    turn: usize,
    /// The number of bytes that the client can still accept. Negative after an oversized frame.
    credit: i64,
    requests: Streaming<pb::ReadRequest>,
    replies: mpsc::Sender<Result<pb::ReadReply, Status>>,
}

pub(crate) async fn serve(
    context: Context,
    call_context: CallContext,
    mut requests: Streaming<pb::ReadRequest>,
) -> Result<Replies, Status> {
    let Some(pb::ReadRequest { kind: Some(Kind::Open(open)), paused }) = requests.message().await? else {
        return Err(status(Error::invalid("the first message of a read must be an open request")));
    };
    context.check(&call_context, &open).await.map_err(status)?;
    let pb::ReadOpen { stream, from, until, credit, isolation, created_at_ms } = open;
    let isolation = isolation_from_pb(isolation).map_err(status)?;
    let stream = stream.parse().and_then(|name| context.store.inner.stream(&name)).map_err(status)?;
    if created_at_ms.is_some_and(|at| at != stream.created_at.0) {
        return Err(status(Error::not_found(format!("stream {} was deleted and created again", stream.name))));
    }
    let from = cut_from_pb(from);
    check_start(&stream, &from)
        .inspect_err(|error| warn!(stream = %stream.name, %from, code = %error.code, %error, "read refused"))
        .map_err(status)?;
    let until = cut_from_pb(until);
    let paused = BTreeSet::from_iter(paused);
    let source = |(id, next): (PartitionId, Offset)| Source {
        id,
        next,
        until: until.get(id),
        cursor: None,
        told_end: next,
        is_paused: paused.contains(&id.0),
        unsent_epochs: epochs_to_pb(&stream.epochs_of(id)),
    };
    let (replies, outgoing) = mpsc::channel(UNSENT_MAX);
    let session = Session {
        tail: stream.tail.subscribe(),
        sources: from.0.into_iter().map(source).collect(),
        isolation,
        turn: 0,
        credit: bounded(credit),
        context,
        stream,
        requests,
        replies,
    };
    tokio::spawn(session.run());
    Ok(ReceiverStream::new(outgoing))
}

fn bounded(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

fn check_start(stream: &StreamState, from: &StreamCut) -> Result<()> {
    if from.0.is_empty() {
        return Err(Error::invalid("a read needs at least one partition"));
    }
    // A start past the end would otherwise wait for records that may never get that offset.
    stream.check_cut(from)
}

impl Session {
    async fn run(mut self) {
        if let Err(error) = self.push().await {
            // The client may be gone already.
            let _ = self.replies.send(Err(status(error))).await;
        }
    }

    async fn push(&mut self) -> Result<()> {
        for index in 0..self.sources.len() {
            if !self.send_end(index).await? {
                return Ok(());
            }
        }
        loop {
            // Reset the notification before checking, so that a concurrent append is not missed.
            self.tail.mark_unchanged();
            if self.sources.iter().all(Source::is_done) {
                return Ok(());
            }
            if self.credit > 0
                && let Some(index) = self.next_readable()?
            {
                if !self.send_from(index).await? {
                    return Ok(());
                }
                continue;
            }
            if let Some(index) = self.next_grown()? {
                if !self.send_end(index).await? {
                    return Ok(());
                }
                continue;
            }
            tokio::select! {
                changed = self.tail.changed(), if self.credit > 0 => {
                    changed.map_err(|_| Error::unavailable("the stream has been closed"))?;
                }
                request = self.requests.message() => match request {
                    Ok(Some(pb::ReadRequest { kind: Some(Kind::Credit(bytes)), paused })) => {
                        let paused = BTreeSet::from_iter(paused);
                        self.sources.iter_mut().for_each(|source| source.is_paused = paused.contains(&source.id.0));
                        self.credit = self.credit.saturating_add(bounded(bytes));
                    }
                    Ok(Some(_)) => return Err(Error::invalid("an open read accepts only credit messages")),
                    // The client has disconnected or closed the read.
                    Ok(None) | Err(_) => return Ok(()),
                },
                () = self.context.stopping.cancelled() => {
                    return Err(Error::unavailable("the store is shutting down"));
                }
            }
        }
    }

    /// Returns the next partition in round-robin order that has records to send.
    fn next_readable(&mut self) -> Result<Option<usize>> {
        for step in 0..self.sources.len() {
            let index = (self.turn + step) % self.sources.len();
            let source = &self.sources[index];
            if !source.is_done()
                && !source.is_paused
                && source.next < self.stream.partition(source.id)?.readable_end(self.isolation)
            {
                self.turn = index + 1;
                return Ok(Some(index));
            }
        }
        Ok(None)
    }

    /// Returns a partition that the client believes it has fully read, but that has new records which cannot be sent
    /// yet.
    fn next_grown(&self) -> Result<Option<usize>> {
        for (index, source) in self.sources.iter().enumerate() {
            let seems_read = !source.is_done() && source.next >= source.told_end;
            if seems_read && source.next < self.stream.partition(source.id)?.end() {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }

    /// Sends a partition's end offset without records. Returns `false` if the client has disconnected.
    async fn send_end(&mut self, index: usize) -> Result<bool> {
        self.send(index, Bytes::new(), Vec::new()).await
    }

    /// Reads and sends the next frames of one partition. Returns `false` if the client has disconnected.
    async fn send_from(&mut self, index: usize) -> Result<bool> {
        let &Source { id, next, cursor, .. } = &self.sources[index];
        let partition = Arc::clone(self.stream.partition(id)?);
        let chunk = self.context.store.config().read_chunk_bytes as u64;
        let max_bytes = chunk.min(self.credit.unsigned_abs()) as usize;
        let isolation = self.isolation;
        let slice = blocking(move || partition.read(next, cursor, max_bytes, isolation)).await?;
        self.sources[index].next = slice.next;
        self.sources[index].cursor = slice.cursor;
        // A frame that exceeds the remaining credit is sent whole. Later frames wait until the credit is positive
        // again.
        self.credit = self.credit.saturating_sub(bounded(slice.frames.len() as u64));
        let range = |range: &Range<Offset>| pb::OffsetRange { begin: range.start.0, end: range.end.0 };
        let skipped = slice.skipped.iter().map(range).collect();
        self.send(index, slice.frames, skipped).await
    }

    async fn send(&mut self, index: usize, frames: Bytes, skipped: Vec<pb::OffsetRange>) -> Result<bool> {
        let source = &mut self.sources[index];
        let partition = self.stream.partition(source.id)?;
        source.told_end = partition.end();
        let unreadable = source.told_end.0.saturating_sub(partition.readable_end(self.isolation).0);
        let epochs = std::mem::take(&mut source.unsent_epochs);
        let reply =
            pb::ReadReply { partition: source.id.0, end: source.told_end.0, unreadable, frames, skipped, epochs };
        Ok(tokio::select! {
            sent = self.replies.send(Ok(reply)) => sent.is_ok(),
            () = self.context.stopping.cancelled() => {
                return Err(Error::unavailable("the store is shutting down"));
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use weir_proto::convert::store::cut_to_pb;
    use weir_proto::pb::store::v1::streams_client::StreamsClient;
    use weir_types::store::StreamOptions;
    use weir_types::stream::StreamName;

    use super::*;
    use crate::{RecordBlockBuilder, Store, StoreConfig};

    #[tokio::test]
    async fn a_frame_beyond_the_credit_is_made_up_for_before_the_next_one() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(StoreConfig::at(dir.path())).unwrap();
        let stream: StreamName = "s/t".parse().unwrap();
        store.create_stream(&stream, StreamOptions::new(1), false).await.unwrap();
        for _ in 0..3 {
            let mut builder = RecordBlockBuilder::default();
            builder.push(None, &[7; 1000], None).unwrap();
            store.append(&stream, PartitionId(0), builder.finish(), None).await.unwrap();
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let server = tokio::spawn(crate::server::serve(listener, store, std::future::pending()));

        let mut client = StreamsClient::connect(address).await.unwrap();
        for (credits, expected) in [(vec![1], 1), (vec![500, 500], 1), (vec![500, 1000], 2), (vec![5000], 3)] {
            let from = cut_to_pb(&StreamCut([(PartitionId(0), Offset(0))].into()));
            let open = pb::ReadOpen { stream: stream.to_string(), from, credit: 1, ..Default::default() };
            let credits = credits.iter().map(|bytes| Kind::Credit(*bytes));
            let requests: Vec<_> = std::iter::once(Kind::Open(open)).chain(credits).collect();
            // The read ends when all requests have been dealt with.
            let requests = requests.into_iter().map(|kind| pb::ReadRequest { kind: Some(kind), paused: Vec::new() });
            let mut replies = client.read(tokio_stream::iter(requests)).await.unwrap().into_inner();
            let mut lengths = Vec::new();
            while let Some(reply) = replies.message().await.unwrap() {
                lengths.extend(Some(reply.frames.len()).filter(|len| *len > 0));
            }
            // The first reply has one frame, and all frames have the same size.
            assert_eq!(lengths.iter().sum::<usize>() / lengths[0], expected);
        }
        server.abort();
    }
}
