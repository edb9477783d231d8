//! A gRPC server with limits on concurrency, header size and call rate.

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

/// Maximum number of concurrent calls per connection. Further calls queue at the client.
const STREAMS_MAX: u32 = 4096;
/// Maximum size of a call's headers. It allows for a token with many claims.
pub(crate) const HEADER_BYTES_MAX: u32 = 32 << 10;

/// Returns a server builder. Add services to it, then serve the connections from [`incoming`].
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

/// Returns a listener's connections as a stream. Each call on them carries a [`Peer`].
pub fn incoming(listener: impl Into<Listener>) -> impl Stream<Item = Result<Connection, Infallible>> + Send {
    listener.into().connections(Protocol::Grpc).map(Ok)
}
