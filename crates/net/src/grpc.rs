//! Serving gRPC, within bounds.

use std::convert::Infallible;
use std::time::Instant;

use futures::{Stream, StreamExt};
use tonic::service::{Interceptor, InterceptorLayer};
use tonic::transport::Server;
use tonic::{Request, Status};
use tower::layer::util::{Identity, Stack};

use crate::connection::Connection;
use crate::listener::Listener;
use crate::peer::Peer;
use crate::rates::{Rates, TOO_MANY_CALLS};
use crate::tls::Protocol;

/// Calls that one connection may have open; further ones wait at the client.
const STREAMS_MAX: u32 = 4096;
/// Of a call's headers, a token with many claims among them.
pub(crate) const HEADER_BYTES_MAX: u32 = 32 << 10;

/// A server, to add services to and to give [`incoming`] connections.
pub fn server() -> Server<Stack<InterceptorLayer<impl Interceptor + Clone + use<>>, Identity>> {
    let rates = Rates::of_calls();
    let within_rate = move |call: Request<()>| match call.extensions().get::<Peer>() {
        Some(peer) if !rates.admit(peer, Instant::now()) => Err(Status::resource_exhausted(TOO_MANY_CALLS)),
        _ => Ok(call),
    };
    Server::builder()
        .max_concurrent_streams(STREAMS_MAX)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .layer(InterceptorLayer::new(within_rate))
}

/// The connections of a listener; their calls bear a [`Peer`].
pub fn incoming(listener: impl Into<Listener>) -> impl Stream<Item = Result<Connection, Infallible>> + Send {
    listener.into().connections(Protocol::Grpc).map(Ok)
}
