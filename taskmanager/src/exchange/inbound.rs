//! The receiving side of the data plane, which dispatches the frames of a peer's stream to their channels.
//!
//! Each channel has its own task, which decodes elements, passes them to the input gate, and returns their credits. The
//! loop that reads a stream never waits for a channel. A channel buffers only the data that it has granted credits for,
//! and fails if the peer exceeds its credits. A channel also fails if its stream ends before its end of input.

use std::collections::HashMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use weir_dataflow::channel::{Acknowledgements, Pause};
use weir_dataflow::element::Element;
use weir_dataflow::memory::{MemoryAccount, MemoryBudget};
use weir_net::NodeName;
use weir_proto::pb::data::v1 as pb;
use weir_proto::pb::data::v1::data_plane_server::DataPlane;
use weir_types::debloat::DebloatTarget;
use weir_types::deployment::ChannelId;
use weir_types::{Code, Error, Result};

use super::frame_queue::in_bursts;
use super::registry::{Registry, Target};
use super::window::CreditWindow;
use super::wire::{self, Assembler, Incoming};
use super::{PROTOCOL_VERSION, schema};

/// The maximum number of open channels per stream.
const CHANNELS_MAX: usize = 65_536;
/// The maximum number of credit frames that are queued for sending.
const CREDIT_FRAMES_MAX: usize = 256;

pub(super) struct Service {
    pub(super) registry: Arc<Registry>,
    pub(super) window_bytes: u64,
    pub(super) debloat: DebloatTarget,
    pub(super) deploy_timeout: Duration,
    pub(super) memory: Arc<MemoryBudget>,
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) shutdown: CancellationToken,
}

#[tonic::async_trait]
impl DataPlane for Service {
    type ExchangeStream = Pin<Box<dyn Stream<Item = Result<pb::CreditFrame, Status>> + Send>>;

    async fn exchange(&self, request: Request<Streaming<pb::Frame>>) -> Result<Response<Self::ExchangeStream>, Status> {
        let (credits, frames) = mpsc::channel(CREDIT_FRAMES_MAX);
        let caller = weir_net::Peer::of(request.extensions()).map_err(|error| weir_proto::to_status(&error))?.clone();
        let stream = PeerStream {
            peer: caller.address.to_string(),
            caller,
            channels: HashMap::new(),
            credits,
            registry: self.registry.clone(),
            window_bytes: i64::try_from(self.window_bytes).unwrap_or(i64::MAX),
            debloat: self.debloat,
            deploy_timeout: self.deploy_timeout,
            memory: self.memory.clone(),
            runtime: self.runtime.clone(),
        };
        let shutdown = self.shutdown.clone();
        let taken = CancellationToken::new();
        self.runtime.spawn(stream.run(request.into_inner(), shutdown, taken.clone()));
        // The peer waits for the response stream to end. End it once all frames are received, even if the channels are
        // still forwarding them.
        Ok(Response::new(Box::pin(in_bursts(frames).take_until(taken.cancelled_owned()))))
    }
}

/// One peer's stream.
struct PeerStream {
    /// The peer's description for logs and errors. It is only the address until the `Hello` frame arrives.
    peer: String,
    caller: weir_net::Peer,
    channels: HashMap<u32, Receiving>,
    credits: mpsc::Sender<Result<pb::CreditFrame, Status>>,
    registry: Arc<Registry>,
    window_bytes: i64,
    debloat: DebloatTarget,
    deploy_timeout: Duration,
    memory: Arc<MemoryBudget>,
    runtime: tokio::runtime::Handle,
}

/// The state that the stream's read loop keeps for a channel.
struct Receiving {
    assembler: Assembler,
    lane: Arc<Lane>,
    queue: mpsc::Sender<Incoming>,
}

/// The state shared by the stream's read loop and the channel's task.
struct Lane {
    /// Credits that the sender has left.
    credits: AtomicI64,
    /// Why the channel broke, for the task to read once its queue has ended.
    broken: OnceLock<Broken>,
    /// Whether the channel was rejected, in which case further chunks are dropped.
    refused: AtomicBool,
    /// The memory account for bytes that were received but not yet forwarded. `None` until the receiving subtask is
    /// known.
    account: Mutex<Option<MemoryAccount>>,
    held: AtomicI64,
}

/// Why a channel broke.
struct Broken {
    error: Error,
    /// Whether the peer is still connected and must be told of the failure.
    tell_peer: bool,
}

impl Lane {
    fn break_off(&self, error: Error, tell_peer: bool) {
        // Keep the first error.
        let _known_already = self.broken.set(Broken { error, tell_peer });
    }

    fn admit(&self, cost: u64) -> Result<()> {
        let cost = i64::try_from(cost).unwrap_or(i64::MAX);
        if self.credits.load(Ordering::Relaxed) <= 0 {
            return Err(Error::invalid("a TaskManager sent more than its credits allow"));
        }
        self.credits.fetch_sub(cost, Ordering::Relaxed);
        self.hold(cost)
    }

    fn account(&self) -> MutexGuard<'_, Option<MemoryAccount>> {
        self.account.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts `change` bytes towards the memory budget.
    fn hold(&self, change: i64) -> Result<()> {
        // Lock first, so that concurrent changes reach the account in the order of their totals.
        let mut account = self.account();
        let held = self.held.fetch_add(change, Ordering::Relaxed) + change;
        account.as_mut().map_or(Ok(()), |account| account.set(u64::try_from(held).unwrap_or(0)))
    }
}

impl PeerStream {
    /// Processes the peer's frames. Cancels `taken` when the peer has finished sending and needs no more credits.
    async fn run(mut self, mut frames: Streaming<pb::Frame>, shutdown: CancellationToken, taken: CancellationToken) {
        let reason = loop {
            let frame = tokio::select! {
                frame = frames.message() => frame,
                () = shutdown.cancelled() => {
                    let error = Error::unavailable("the TaskManager is shutting down");
                    let _peer_gone = self.credits.try_send(Err(weir_proto::to_status(&error)));
                    break error;
                }
            };
            match frame {
                Ok(Some(frame)) => {
                    if let Err(error) = self.frame(frame) {
                        tracing::warn!(peer = self.peer, %error, "peer violated the exchange protocol");
                        let _peer_gone = self.credits.try_send(Err(weir_proto::to_status(&error)));
                        break error;
                    }
                }
                Ok(None) => {
                    taken.cancel();
                    break Error::unavailable(format!("TaskManager {} ended its exchange", self.peer));
                }
                Err(status) => {
                    break Error::unavailable(format!("lost the exchange with TaskManager {}", self.peer))
                        .with_detail(status.message());
                }
            }
        };
        if !self.channels.is_empty() {
            tracing::info!(peer = self.peer, channels = self.channels.len(), %reason, "exchange interrupted");
        }
        for channel in self.channels.into_values() {
            channel.lane.break_off(reason.clone(), false);
        }
    }

    fn frame(&mut self, frame: pb::Frame) -> Result<()> {
        use pb::frame::Body;
        let pb::Frame { channel, body } = frame;
        match body {
            Some(Body::Hello(pb::Hello { version, task_manager_id })) => {
                if version != PROTOCOL_VERSION {
                    let message = format!("exchange protocol version {version} is not supported");
                    return Err(Error::new(Code::Unsupported, message)
                        .with_hint("Run the same version of weir-taskmanager everywhere."));
                }
                let id = weir_types::ids::TaskManagerId::new(task_manager_id)?;
                self.caller.require(&NodeName::TaskManager(id.to_string()).into())?;
                self.peer = format!("{id} at {}", self.caller.address);
                Ok(())
            }
            Some(Body::Open(open)) => self.open(channel, open),
            Some(Body::Chunk(chunk)) => {
                self.chunk(channel, chunk);
                Ok(())
            }
            Some(Body::Broken(pb::Broken { reason })) => {
                if let Some(channel) = self.channels.remove(&channel) {
                    // Treat this as a secondary failure. The sending subtask reports the root cause.
                    let error = Error::unavailable(format!("TaskManager {} aborted an exchange", self.peer));
                    let reason = match reason.map(Error::from) {
                        Some(reason) => error.with_detail(reason.to_string()),
                        None => error,
                    };
                    channel.lane.break_off(reason, false);
                }
                Ok(())
            }
            None => Err(Error::invalid("a frame has no body")),
        }
    }

    fn open(&mut self, number: u32, open: pb::Open) -> Result<()> {
        let id = open.channel.ok_or_else(|| Error::invalid("a channel has no name"))?;
        let id = ChannelId::try_from(id)?;
        if self.channels.contains_key(&number) || self.channels.len() >= CHANNELS_MAX {
            return Err(Error::invalid(format!(
                "channel number {number} is already in use, or there are too many channels"
            )));
        }
        let lane = Arc::new(Lane {
            credits: AtomicI64::new(0),
            broken: OnceLock::new(),
            refused: AtomicBool::new(false),
            account: Mutex::new(None),
            held: AtomicI64::new(0),
        });
        // Every element costs at least the fixed overhead, so a queue of this length can hold everything that the
        // credits allow.
        let elements_max = usize::try_from(self.window_bytes).unwrap_or(usize::MAX) / wire::cost(0) as usize + 2;
        let (queue, elements) = mpsc::channel(elements_max);
        let task = ChannelTask {
            number,
            id,
            schema: open.schema,
            peer: self.peer.clone(),
            lane: lane.clone(),
            elements,
            credits: self.credits.clone(),
            registry: self.registry.clone(),
            window: CreditWindow::new(self.debloat, self.window_bytes),
            deploy_timeout: self.deploy_timeout,
            memory: self.memory.clone(),
        };
        self.runtime.spawn(task.run());
        self.channels.insert(number, Receiving { assembler: Assembler::default(), lane, queue });
        Ok(())
    }

    /// Processes a chunk. An invalid chunk fails only its channel, not the whole stream.
    fn chunk(&mut self, number: u32, chunk: pb::Chunk) {
        let Some(channel) = self.channels.get_mut(&number) else { return };
        if channel.lane.refused.load(Ordering::Relaxed) {
            return;
        }
        let lane = &channel.lane;
        let pushed = channel.assembler.push(chunk, |cost| lane.admit(cost)).and_then(|element| {
            let Some(element) = element else { return Ok(false) };
            let is_end = element.is_end();
            let queued = channel.queue.try_send(element);
            queued.map_err(|_| Error::invalid("a TaskManager sent more than its credits allow")).map(|()| is_end)
        });
        match pushed {
            Ok(false) => {}
            Ok(true) => drop(self.channels.remove(&number)),
            Err(error) => {
                lane.break_off(error, true);
                self.channels.remove(&number);
            }
        }
    }
}

/// The task that decodes and forwards the elements of one channel.
struct ChannelTask {
    number: u32,
    id: ChannelId,
    schema: String,
    peer: String,
    lane: Arc<Lane>,
    elements: mpsc::Receiver<Incoming>,
    credits: mpsc::Sender<Result<pb::CreditFrame, Status>>,
    registry: Arc<Registry>,
    window: CreditWindow,
    deploy_timeout: Duration,
    memory: Arc<MemoryBudget>,
}

impl ChannelTask {
    async fn run(mut self) {
        let mut target = match self.meet().await {
            Ok(target) => target,
            Err(error) => return self.refuse(error).await,
        };
        let cancelled = target.channel.cancelled.clone();
        let pauses = relay_pauses(Arc::clone(target.sender.pause()), self.number, self.credits.clone());
        let acknowledgements = Arc::clone(target.sender.acknowledgements());
        let acknowledgements = relay_acknowledgements(acknowledgements, self.number, self.credits.clone());
        let moved = tokio::select! {
            never = pauses => match never {},
            never = acknowledgements => match never {},
            moved = self.forward(&mut target) => moved,
            () = cancelled.cancelled() => Err(Error::new(Code::Cancelled, "the receiving subtask was cancelled")),
        };
        *self.lane.account() = None;
        let Err(error) = moved else { return };
        tracing::debug!(channel = %self.id, peer = self.peer, %error, "channel interrupted");
        target.sender.fail(error.clone());
        if self.lane.broken.get().is_none_or(|broken| broken.tell_peer) {
            self.refuse(error).await;
        }
    }

    /// Waits for the receiving subtask, and checks that both ends have the same schema.
    async fn meet(&self) -> Result<Box<Target>> {
        let claim = self.registry.claim(&self.id)?;
        let target = match tokio::time::timeout(self.deploy_timeout, claim).await {
            Ok(Ok(met)) => met?,
            Ok(Err(_)) => {
                return Err(Error::unavailable(format!(
                    "channel {} was abandoned by the receiving TaskManager",
                    self.id
                )));
            }
            Err(_) => {
                self.registry.give_up(&self.id);
                return Err(Error::new(Code::Timeout, format!("no subtask was deployed here for channel {}", self.id)));
            }
        };
        let expected = schema::describe(&target.channel.schema);
        if self.schema != expected {
            let error = Error::internal(format!("the two ends of channel {} disagree about its columns", self.id))
                .with_detail(format!("the sender has {}, the receiver {expected}", self.schema));
            target.sender.fail(error.clone());
            return Err(error);
        }
        let name = format!("{} (exchange)", target.channel.operator);
        let account = MemoryAccount::new(self.memory.for_job(&self.id.job), name);
        *self.lane.account() = Some(account);
        Ok(target)
    }

    async fn forward(&mut self, target: &mut Target) -> Result<()> {
        self.grant().await;
        while let Some(element) = self.elements.recv().await {
            let cost = i64::try_from(element.cost()).unwrap_or(i64::MAX);
            let urgency = element.urgency;
            let element = element.decode(&target.channel.schema)?;
            let is_end = matches!(element, Element::EndOfInput);
            target.sender.room().await?;
            self.lane.hold(-cost)?;
            target.sender.push_with(element, urgency)?;
            if is_end {
                return Ok(());
            }
            self.window.consume(cost, Instant::now());
            self.grant().await;
        }
        let broken = self.lane.broken.get().map(|broken| broken.error.clone());
        Err(broken.unwrap_or_else(|| Error::internal("a channel ended without a reason")))
    }

    /// Sends credits if the window has some to grant.
    async fn grant(&mut self) {
        let Some(bytes) = self.window.grant() else { return };
        self.lane.credits.fetch_add(bytes, Ordering::Relaxed);
        self.answer(pb::credit_frame::Body::Bytes(bytes.unsigned_abs())).await;
    }

    async fn refuse(&self, error: Error) {
        self.lane.refused.store(true, Ordering::Relaxed);
        if error.code == Code::Fenced {
            tracing::info!(channel = %self.id, peer = self.peer, %error, "channel refused");
        }
        self.answer(pb::credit_frame::Body::Refused((&error).into())).await;
    }

    async fn answer(&self, body: pb::credit_frame::Body) {
        let frame = pb::CreditFrame { channel: self.number, body: Some(body), accepts_flat_batches: true };
        // Ignore a disconnected peer. The stream's read loop detects that.
        let _peer_gone = self.credits.send(Ok(frame)).await;
    }
}

/// Tells the sender of a channel whenever the receiving subtask acknowledges activations.
async fn relay_acknowledgements(
    acknowledgements: Arc<Acknowledgements>,
    channel: u32,
    frames: mpsc::Sender<Result<pb::CreditFrame, Status>>,
) -> Infallible {
    let mut count = 0;
    loop {
        count = acknowledgements.until(count + 1).await;
        let body = Some(pb::credit_frame::Body::AcknowledgedActivations(count));
        let _peer_gone = frames.send(Ok(pb::CreditFrame { channel, body, accepts_flat_batches: true })).await;
    }
}

/// Tells the sender of a channel whenever the receiving subtask pauses or resumes it.
async fn relay_pauses(
    pause: Arc<Pause>,
    channel: u32,
    frames: mpsc::Sender<Result<pb::CreditFrame, Status>>,
) -> Infallible {
    let mut is_paused = false;
    loop {
        is_paused = !is_paused;
        pause.until(is_paused).await;
        let body = Some(pb::credit_frame::Body::Paused(is_paused));
        let _peer_gone = frames.send(Ok(pb::CreditFrame { channel, body, accepts_flat_batches: true })).await;
    }
}
