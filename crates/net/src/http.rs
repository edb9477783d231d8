//! An HTTP/1.1 server with limits on header size, idle time and request rate.

use std::time::{Duration, Instant};

use axum::Router;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use futures::StreamExt;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::connection::Connection;
use crate::grpc::HEADER_BYTES_MAX;
use crate::listener::Listener;
use crate::outbound::OUTBOUND_HEADER;
use crate::rates::{Rates, TOO_MANY_CALLS};
use crate::tls::Protocol;

/// The timeout for receiving a request's headers, which also limits idle time between requests.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves `routes` until `shutdown` is cancelled and all in-flight requests have completed. Each request carries a
/// [`Peer`](crate::Peer). Dropping the future aborts in-flight requests.
pub async fn serve(listener: Listener, routes: Router, shutdown: CancellationToken) {
    let mut open = JoinSet::new();
    let rates = Rates::of_calls();
    let mut connections = Box::pin(listener.connections(Protocol::Http));
    loop {
        tokio::select! {
            () = shutdown.cancelled() => break,
            Some(_) = open.join_next() => {}
            Some(connection) = connections.next() => {
                open.spawn(converse(connection, routes.clone(), rates.clone(), shutdown.clone()));
            }
        }
    }
    drop(connections);
    while open.join_next().await.is_some() {}
}

async fn converse(connection: Connection, routes: Router, rates: Rates, shutdown: CancellationToken) {
    let peer = connection.peer.clone();
    let routes = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer.clone());
        let response = if request.headers().contains_key(OUTBOUND_HEADER) {
            Err((StatusCode::FORBIDDEN, "Weir does not accept requests made on behalf of a table").into_response())
        } else if rates.admit(&peer, Instant::now()) {
            Ok(routes.clone().oneshot(request))
        } else {
            Err((StatusCode::TOO_MANY_REQUESTS, [(header::RETRY_AFTER, "1")], TOO_MANY_CALLS).into_response())
        };
        async move {
            match response {
                Ok(response) => response.await,
                Err(rejection) => Ok(rejection),
            }
        }
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEADER_BYTES_MAX as usize)
        .serve_connection(TokioIo::new(connection), routes);
    tokio::pin!(served);
    if shutdown.run_until_cancelled(&mut served).await.is_none() {
        served.as_mut().graceful_shutdown();
        // A connection error affects only its client, so it is ignored.
        let _ended = served.await;
    }
}
