//! The data plane, which provides the channels between subtasks on different TaskManagers.
//!
//! Each ordered pair of TaskManagers shares one gRPC stream for all of its channels. Flow control is credit-based: a
//! channel sends only as many bytes as its receiver has granted. Elements are split into chunks, which are interleaved
//! with the chunks of other channels. A channel is therefore never blocked by another channel's backpressure or by
//! another channel's large batch. If a stream breaks, all of its channels fail at both ends with an error that names
//! the peer.

mod flat;
mod frame_queue;
mod inbound;
mod ipc;
mod outbound;
mod registry;
mod schema;
mod window;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use tokio_util::sync::CancellationToken;
use weir_dataflow::channel::{ChannelReceiver, ChannelSender};
use weir_dataflow::memory::MemoryBudget;
use weir_net::{Listener, Whom, grpc};
use weir_proto::nodes::only;
use weir_proto::pb::data::v1::data_plane_server::DataPlaneServer;
use weir_types::debloat::DebloatTarget;
use weir_types::deployment::ChannelId;
use weir_types::ids::{Attempt, JobId, TaskManagerId};
use weir_types::{Error, Result};

use crate::fences::Fences;

/// Version of the exchange protocol.
const PROTOCOL_VERSION: u32 = 1;
/// The HTTP/2 flow control window of a stream. Each channel's credits run out well before it.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// The HTTP/2 flow control window of a connection.
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
/// The keepalive interval. A dead peer machine is detected after this interval plus [`KEEPALIVE_TIMEOUT`].
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The limits and timeouts of the data plane.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The credit window: the bytes that a channel may send ahead of its receiving subtask. An element may start as
    /// long as any credit remains.
    pub window_bytes: u64,
    /// Shrinks the window of a channel whose receiver is slow.
    pub debloat: DebloatTarget,
    /// How long an incoming channel waits for its receiving subtask to be deployed here.
    pub deploy_timeout: Duration,
    /// How long connecting to a peer may take.
    pub connect_timeout: Duration,
}

/// The description of a channel, used at both of its ends.
#[derive(Clone, Debug)]
pub struct Channel {
    /// The channel's id, which is the same at both ends.
    pub id: ChannelId,
    /// The schema of the channel's batches.
    pub schema: SchemaRef,
    /// The name of the receiving operator, for error messages.
    pub operator: String,
    /// Ends the channel at once when cancelled.
    pub cancelled: CancellationToken,
}

/// A remote TaskManager and its exchange address.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Peer {
    /// The TaskManager.
    pub task_manager: TaskManagerId,
    /// `host:port`.
    pub address: String,
}

/// This TaskManager's end of the data plane.
pub struct DataPlane {
    registry: Arc<registry::Registry>,
    peers: outbound::Peers,
    settings: Settings,
    memory: Arc<MemoryBudget>,
    runtime: tokio::runtime::Handle,
}

impl DataPlane {
    /// Creates a data plane whose network I/O runs on `runtime`.
    pub fn new(
        own_id: TaskManagerId,
        settings: Settings,
        memory: Arc<MemoryBudget>,
        runtime: tokio::runtime::Handle,
    ) -> Self {
        let peers = outbound::Peers::new(own_id, settings.connect_timeout, runtime.clone());
        Self { registry: Arc::new(registry::Registry::new(Fences::default())), peers, settings, memory, runtime }
    }

    /// Registers the start of a job attempt. Channels of earlier attempts are rejected from now on.
    pub fn begin(&self, job: &JobId, attempt: Attempt) {
        self.registry.begin(job, attempt);
    }

    /// Registers the end of a job attempt, and discards its channels that were never opened.
    pub fn end(&self, job: &JobId, attempt: Attempt) {
        self.registry.end(job, attempt);
    }

    /// Forwards the elements that arrive on `channel` to `sender`.
    ///
    /// # Errors
    /// `UNSUPPORTED` for column types that cannot be sent over the network, or `INTERNAL` if the channel is already
    /// registered.
    pub fn receive(&self, channel: Channel, sender: ChannelSender) -> Result<()> {
        schema::check(&channel.schema)?;
        self.registry.offer(channel, sender)
    }

    /// Forwards the elements from `receiver` to `peer`.
    ///
    /// # Errors
    /// `UNSUPPORTED` for column types that cannot be sent over the network.
    pub fn send(&self, peer: &Peer, channel: Channel, receiver: ChannelReceiver) -> Result<()> {
        let encoder = ipc::Encoder::new(channel.schema.clone())?;
        self.peers.send(peer, channel, encoder, receiver);
        Ok(())
    }

    /// Waits until the peers have received everything that was sent to them.
    pub async fn drained(&self) {
        self.peers.drained().await;
    }

    /// Serves peers until `shutdown` is cancelled, and then fails the remaining channels.
    ///
    /// # Errors
    /// `INTERNAL` if the listener fails.
    pub async fn serve(&self, listener: impl Into<Listener>, shutdown: CancellationToken) -> Result<()> {
        let service = inbound::Service {
            registry: self.registry.clone(),
            window_bytes: self.settings.window_bytes,
            debloat: self.settings.debloat,
            deploy_timeout: self.settings.deploy_timeout,
            memory: self.memory.clone(),
            runtime: self.runtime.clone(),
            shutdown: shutdown.clone(),
        };
        let service = DataPlaneServer::new(service).max_decoding_message_size(wire::FRAME_BYTES_MAX);
        grpc::server()
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
            .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
            .add_service(only(Whom::TaskManagers, service))
            .add_service(weir_proto::diagnostics::server(weir_service::events::recall))
            .serve_with_incoming_shutdown(grpc::incoming(listener), shutdown.cancelled_owned())
            .await
            .map_err(|error| Error::internal("the data plane failed").with_detail(format!("{error:?}")))
    }
}

#[cfg(test)]
mod tests;
