//! Serving gRPC, within bounds.

use std::convert::Infallible;

use futures::{Stream, StreamExt};
use tonic::transport::Server;

use crate::connection::Connection;
use crate::listener::Listener;
use crate::tls::Protocol;

/// Calls that one connection may have open; further ones wait at the client.
const STREAMS_MAX: u32 = 4096;
/// Of a call's headers, a token with many claims among them.
pub(crate) const HEADER_BYTES_MAX: u32 = 32 << 10;

/// A server, to add services to and to give [`incoming`] connections.
pub fn server() -> Server {
    Server::builder().max_concurrent_streams(STREAMS_MAX).http2_max_header_list_size(HEADER_BYTES_MAX)
}

/// The connections of a listener; their calls bear a [`Peer`](crate::Peer).
pub fn incoming(listener: impl Into<Listener>) -> impl Stream<Item = Result<Connection, Infallible>> + Send {
    listener.into().connections(Protocol::Grpc).map(Ok)
}
