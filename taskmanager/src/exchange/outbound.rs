//! The sending side of the data plane, with one connection per peer and one task per channel.
//!
//! A channel's task takes an element from its local channel only when it has credits, so a slow receiver backpressures
//! only its own sender. The chunks of all channels pass through one short queue that serves waiting tasks in order. A
//! channel with many chunks therefore sends one chunk per turn.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use futures::StreamExt;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tonic::Streaming;
use weir_dataflow::channel::{Acknowledgements, ChannelReceiver, Pause};
use weir_dataflow::element::Element;
use weir_net::{Dial, NodeName};
use weir_proto::pb::data::v1 as pb;
use weir_proto::pb::data::v1::data_plane_client::DataPlaneClient;
use weir_types::ids::TaskManagerId;
use weir_types::{Code, Error, Result};

use super::frame_queue::in_bursts;
use super::{
    CONNECTION_WINDOW_BYTES, Channel, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, PROTOCOL_VERSION, Peer,
    STREAM_WINDOW_BYTES, ipc, schema, wire,
};

/// The capacity of the frame queue between the channel tasks and the connection. Small frames that are queued together
/// share a network write.
const FRAMES_MAX: usize = 256;
/// The number of large frames in that queue. It is large enough to keep the connection busy, and small enough for
/// channels to interleave.
const LARGE_FRAMES_MAX: usize = 4;
/// The size of a frame's data above which the frame is large.
const SMALL_FRAME_BYTES_MAX: usize = 8 << 10;
/// The maximum size of a credit frame, which is normally small but may carry an error.
const CREDIT_FRAME_BYTES_MAX: usize = 64 << 10;
/// How long a peer may take to end its response stream after the last channel has closed. A dead peer is detected
/// sooner.
const ENDING_TIMEOUT: Duration = Duration::from_secs(60);

/// Connections to the peers that this TaskManager sends to.
#[derive(Debug)]
pub(super) struct Peers {
    own_id: TaskManagerId,
    connect_timeout: Duration,
    runtime: tokio::runtime::Handle,
    /// A connection lives as long as its channels.
    connections: Mutex<HashMap<Peer, Weak<Connection>>>,
    /// The tasks of the connections' streams, which run until the peer has received everything.
    streams: TaskTracker,
}

impl Peers {
    pub(super) fn new(own_id: TaskManagerId, connect_timeout: Duration, runtime: tokio::runtime::Handle) -> Self {
        Self { own_id, connect_timeout, runtime, connections: Mutex::default(), streams: TaskTracker::new() }
    }

    /// Waits until every stream has ended.
    pub(super) async fn drained(&self) {
        self.streams.close();
        self.streams.wait().await;
    }

    /// Starts a task that sends the elements from `receiver` to `peer`.
    pub(super) fn send(&self, peer: &Peer, channel: Channel, encoder: ipc::Encoder, receiver: ChannelReceiver) {
        let connection = self.connection(peer);
        self.runtime.spawn(send_channel(connection, channel, encoder, receiver));
    }

    fn connection(&self, peer: &Peer) -> Arc<Connection> {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(connection) = connections.get(peer).and_then(Weak::upgrade)
            && connection.lanes().broken.is_none()
        {
            return connection;
        }
        connections.retain(|_, connection| connection.strong_count() > 0);
        let (frames, queue) = mpsc::channel(FRAMES_MAX);
        let lanes = Mutex::new(Lanes { next: 1, open: HashMap::new(), broken: None });
        let unused = CancellationToken::new();
        let connection = Arc::new(Connection {
            peer: peer.clone(),
            frames,
            large_frames: Arc::new(Semaphore::new(LARGE_FRAMES_MAX)),
            lanes,
            _unused: unused.clone().drop_guard(),
        });
        connections.insert(peer.clone(), Arc::downgrade(&connection));
        let opened = connect(peer.clone(), self.own_id.clone(), self.connect_timeout, queue);
        self.streams.spawn_on(drive(Arc::downgrade(&connection), opened, unused), &self.runtime);
        connection
    }
}

/// A frame, and its permit if it is large.
type QueuedFrame = (pb::Frame, Option<OwnedSemaphorePermit>);

/// One stream to a peer.
#[derive(Debug)]
struct Connection {
    peer: Peer,
    frames: mpsc::Sender<QueuedFrame>,
    large_frames: Arc<Semaphore>,
    lanes: Mutex<Lanes>,
    /// Notifies the stream's task when the last channel drops the connection.
    _unused: DropGuard,
}

#[derive(Debug)]
struct Lanes {
    next: u32,
    open: HashMap<u32, Arc<Lane>>,
    broken: Option<Error>,
}

/// The state that a connection keeps for one channel.
#[derive(Debug, Default)]
struct Lane {
    credits: AtomicI64,
    accepts_flat_batches: AtomicBool,
    ended: OnceLock<Error>,
    changed: Notify,
    pause: Arc<Pause>,
    acknowledgements: Arc<Acknowledgements>,
}

impl Connection {
    fn lanes(&self) -> MutexGuard<'_, Lanes> {
        self.lanes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn open(&self, receiver: &ChannelReceiver) -> Result<(u32, Arc<Lane>)> {
        let mut lanes = self.lanes();
        if let Some(error) = &lanes.broken {
            return Err(error.clone());
        }
        let number = lanes.next;
        let pause = Arc::clone(receiver.pause());
        let acknowledgements = Arc::clone(receiver.acknowledgements());
        let lane = Arc::new(Lane { pause, acknowledgements, ..Lane::default() });
        lanes.next =
            number.checked_add(1).ok_or_else(|| Error::unavailable("the exchange has run out of channel numbers"))?;
        lanes.open.insert(number, lane.clone());
        Ok((number, lane))
    }

    async fn frame(&self, channel: u32, body: pb::frame::Body) -> Result<()> {
        let bytes: usize = match &body {
            pb::frame::Body::Chunk(chunk) => chunk.data.iter().map(|piece| piece.len()).sum(),
            _ => 0,
        };
        let permit = if bytes > SMALL_FRAME_BYTES_MAX {
            Arc::clone(&self.large_frames).acquire_owned().await.ok()
        } else {
            None
        };
        let frame = pb::Frame { channel, body: Some(body) };
        let sent = self.frames.send((frame, permit)).await;
        sent.map_err(|_| self.lanes().broken.clone().unwrap_or_else(|| self.lost("the stream has ended")))
    }

    fn lost(&self, why: impl Into<String>) -> Error {
        lost(&self.peer, why)
    }

    fn credit(&self, frame: pb::CreditFrame) -> Result<()> {
        let lanes = self.lanes();
        // Credit frames can still arrive for a channel that has already ended here.
        let Some(lane) = lanes.open.get(&frame.channel) else { return Ok(()) };
        match frame.body {
            Some(pb::credit_frame::Body::Bytes(bytes)) => {
                lane.accepts_flat_batches.store(frame.accepts_flat_batches, Ordering::Relaxed);
                let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
                let add = |credits: i64| Some(credits.saturating_add(bytes));
                let before = lane.credits.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
                if before.is_ok_and(|credits| credits > 0) {
                    // The channel's task is not waiting for credits.
                    return Ok(());
                }
            }
            Some(pb::credit_frame::Body::Paused(is_paused)) => lane.pause.set(is_paused),
            Some(pb::credit_frame::Body::AcknowledgedActivations(count)) => lane.acknowledgements.raise_to(count),
            Some(pb::credit_frame::Body::Refused(error)) => {
                let Peer { task_manager, address } = &self.peer;
                let mut error = Error::from(error);
                error.message =
                    format!("TaskManager {task_manager} at {address} aborted an exchange: {}", error.message);
                if matches!(error.code, Code::Cancelled | Code::ResourceExhausted) {
                    // Treat this as a secondary failure: this end was not cancelled, and a peer that is out of memory
                    // reports that itself.
                    error.code = Code::Unavailable;
                }
                let _first_reason_counts = lane.ended.set(error);
            }
            None => return Err(Error::invalid("a credit frame has no body")),
        }
        lane.changed.notify_waiters();
        Ok(())
    }

    fn break_off(&self, error: Error) {
        let mut lanes = self.lanes();
        for lane in lanes.open.values() {
            let _first_reason_counts = lane.ended.set(error.clone());
            lane.changed.notify_waiters();
        }
        lanes.broken = Some(error);
    }
}

fn lost(peer: &Peer, why: impl Into<String>) -> Error {
    let Peer { task_manager, address } = peer;
    Error::unavailable(format!("lost the exchange with TaskManager {task_manager} at {address}")).with_detail(why)
}

/// Distributes incoming credits to the channels. The stream ends after the last channel. If it ends earlier, all its
/// channels fail.
async fn drive(
    connection: Weak<Connection>,
    opened: impl Future<Output = Result<Streaming<pb::CreditFrame>>>,
    unused: CancellationToken,
) {
    let error = match opened.await {
        Err(error) => error,
        Ok(mut credits) => {
            let lost = tokio::select! {
                lost = hand_out(&connection, &mut credits) => lost,
                () = unused.cancelled() => None,
            };
            match lost {
                Some(error) => error,
                None => return see_off(credits).await,
            }
        }
    };
    if let Some(connection) = connection.upgrade() {
        let Peer { task_manager, address } = &connection.peer;
        tracing::info!(peer = %task_manager, address, %error, "exchange interrupted");
        connection.break_off(error);
    }
}

/// Dispatches credit frames until the stream fails, and returns the error. Returns `None` if no channel remains.
async fn hand_out(connection: &Weak<Connection>, credits: &mut Streaming<pb::CreditFrame>) -> Option<Error> {
    loop {
        let credit = credits.message().await;
        let connection = connection.upgrade()?;
        match credit {
            Ok(Some(credit)) => {
                if let Err(error) = connection.credit(credit) {
                    return Some(error);
                }
            }
            Ok(None) => return Some(connection.lost("the peer ended the stream")),
            Err(status) => return Some(connection.lost(weir_proto::from_status(&status).to_string())),
        }
    }
}

/// Reads the response stream to its end, which the peer sends after receiving every frame. Dropping it earlier would
/// reset the call and lose the frames in flight.
async fn see_off(mut credits: Streaming<pb::CreditFrame>) {
    let answered = async { while let Ok(Some(_)) = credits.message().await {} };
    if tokio::time::timeout(ENDING_TIMEOUT, answered).await.is_err() {
        tracing::warn!("a peer did not close a finished exchange");
    }
}

async fn connect(
    peer: Peer,
    own_id: TaskManagerId,
    connect_timeout: Duration,
    frames: mpsc::Receiver<QueuedFrame>,
) -> Result<Streaming<pb::CreditFrame>> {
    let dial = Dial::new(NodeName::TaskManager(peer.task_manager.to_string()), &peer.address)
        .map_err(|error| lost(&peer, error.message))?
        .timeout(connect_timeout)
        .windows(STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES)
        .keepalive(KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT);
    let transport = dial.connect().await.map_err(|error| Error { message: unreachable(&peer), ..error })?;
    let mut client = DataPlaneClient::new(transport).max_decoding_message_size(CREDIT_FRAME_BYTES_MAX);
    let hello = pb::Hello { version: PROTOCOL_VERSION, task_manager_id: own_id.to_string() };
    let hello = pb::Frame { channel: 0, body: Some(pb::frame::Body::Hello(hello)) };
    let frames = tokio_stream::once(hello).chain(in_bursts(frames).map(|(frame, _permit)| frame));
    let answer = client.exchange(frames).await.map_err(|status| lost(&peer, status.message()))?;
    Ok(answer.into_inner())
}

fn unreachable(peer: &Peer) -> String {
    format!("could not reach TaskManager {} at {} for an exchange", peer.task_manager, peer.address)
}

impl Lane {
    /// Waits until `done` returns true. If the channel has failed, returns its error.
    async fn until(&self, done: impl Fn(&Self) -> bool) -> Result<()> {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if let Some(error) = self.ended.get() {
                return Err(error.clone());
            }
            if done(self) {
                return Ok(());
            }
            changed.await;
        }
    }

    async fn credited(&self) -> Result<()> {
        let has_credits = |lane: &Self| lane.credits.load(Ordering::Relaxed) > 0;
        if has_credits(self) { Ok(()) } else { self.until(has_credits).await }
    }

    async fn ended(&self) -> Error {
        match self.until(|_| false).await {
            Err(error) => error,
            Ok(()) => Error::internal("a channel ended without a reason"),
        }
    }
}

/// Sends the elements of one channel until the end of input. Failures are reported to both ends.
async fn send_channel(
    connection: Arc<Connection>,
    channel: Channel,
    mut encoder: ipc::Encoder,
    mut receiver: ChannelReceiver,
) {
    let (number, lane) = match connection.open(&receiver) {
        Ok(opened) => opened,
        Err(error) => return receiver.fail(error),
    };
    let cancelled = channel.cancelled.clone();
    let sent = tokio::select! {
        sent = send_elements(&connection, number, &lane, &channel, &mut encoder, &mut receiver) => sent,
        error = lane.ended() => Err(error),
        () = cancelled.cancelled() => Err(Error::new(Code::Cancelled, "the sending subtask was cancelled")),
    };
    if let Err(error) = sent {
        tracing::debug!(channel = %channel.id, peer = %connection.peer.task_manager, %error, "channel interrupted");
        receiver.fail(error.clone());
        let reason = Some((&error).into());
        // If the stream is gone, the channel fails on the peer anyway.
        let _stream_gone = connection.frame(number, pb::frame::Body::Broken(pb::Broken { reason })).await;
    }
    connection.lanes().open.remove(&number);
}

async fn send_elements(
    connection: &Connection,
    number: u32,
    lane: &Lane,
    channel: &Channel,
    encoder: &mut ipc::Encoder,
    receiver: &mut ChannelReceiver,
) -> Result<()> {
    use pb::frame::Body;
    let open = pb::Open { channel: Some((&channel.id).into()), schema: schema::describe(&channel.schema) };
    connection.frame(number, Body::Open(open)).await?;
    lane.credited().await?;
    encoder.allows_flat = lane.accepts_flat_batches.load(Ordering::Relaxed);
    // The time spent on sending and on waiting for credits, from which the channel derives its row limit.
    let mut total_load = Duration::ZERO;
    loop {
        receiver.set_total_load(total_load);
        let element = receiver.recv().await?;
        let received_at = Instant::now();
        for outgoing in wire::encode(encoder, &element)? {
            lane.credited().await?;
            lane.credits.fetch_sub(i64::try_from(outgoing.cost()).unwrap_or(i64::MAX), Ordering::Relaxed);
            for chunk in outgoing.with_urgency(receiver.urgency()) {
                connection.frame(number, Body::Chunk(chunk)).await?;
            }
        }
        if matches!(element, Element::EndOfInput) {
            return Ok(());
        }
        drop(element);
        lane.credited().await?;
        total_load += received_at.elapsed();
    }
}
