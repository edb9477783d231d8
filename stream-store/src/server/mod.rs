//! The store's gRPC server.
//!
//! [`run`] serves until shutdown is requested. Open sessions then end with `UNAVAILABLE`, queued appends are made
//! durable, and the store is closed.

mod admission;
mod append;
mod authenticator;
mod authorize;
mod connection_shares;
pub mod daemon;
mod groups;
mod owners;
mod quotas;
mod read;
mod streams;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use weir_access::Guarded;
use weir_net::{Listener, grpc};
use weir_proto::pb::access::v1::keyrings_server::KeyringsServer;
use weir_proto::pb::store::v1::groups_server::GroupsServer;
use weir_proto::pb::store::v1::quotas_server::QuotasServer;
use weir_proto::pb::store::v1::streams_server::StreamsServer;
use weir_store_client::wire::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
use weir_types::{Error, Result};

pub use weir_store_client::wire::MAX_MESSAGE_BYTES;

use crate::store::{Store, blocking};
use admission::Admission;
use authenticator::StoreAuthenticator;
use connection_shares::ConnectionShares;

/// How long open calls may take to end when the server stops.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// The state that all services share.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) store: Store,
    pub(crate) authenticator: StoreAuthenticator,
    pub(crate) connections: Arc<ConnectionShares>,
    pub(crate) stopping: CancellationToken,
}

/// Serves `store` on `listener` until `shutdown` resolves, then closes the store.
///
/// # Errors
/// If serving failed, or if the store could not be closed cleanly.
pub async fn serve(
    listener: impl Into<Listener>,
    store: Store,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<()> {
    let stopping = CancellationToken::new();
    let authenticator = StoreAuthenticator::open(&store);
    let keyrings = KeyringsServer::new(authenticator.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let quotas = QuotasServer::new(quotas::QuotasService::open(&store, authenticator.owners()).await);
    let context = Context {
        store: store.clone(),
        authenticator: authenticator.clone(),
        connections: Arc::default(),
        stopping: stopping.clone(),
    };
    let groups = GroupsServer::new(groups::GroupsService(context.clone()));
    let streams = StreamsServer::new(streams::StreamsService(context))
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let stop = stopping.clone();
    let server = grpc::server()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keepalive_interval(Some(Duration::from_secs(20)))
        .add_service(Guarded::new(Admission::new(streams, store.clone()), authenticator.clone()))
        .add_service(Guarded::new(Admission::new(groups, store.clone()), authenticator.clone()))
        .add_service(Guarded::new(Admission::new(keyrings, store.clone()), authenticator.clone()))
        .add_service(Guarded::new(Admission::new(quotas, store.clone()), authenticator.clone()))
        .add_service(weir_proto::diagnostics::server(weir_service::events::recall))
        .serve_with_incoming_shutdown(grpc::incoming(listener), async move { stop.cancelled().await });
    let server = std::pin::pin!(server);
    let grace = async {
        shutdown.await;
        stopping.cancel();
        tokio::time::sleep(SHUTDOWN_GRACE).await;
    };
    let served = tokio::select! {
        served = server => served
            .map_err(|error| Error::internal("serving gRPC failed").with_detail(error.to_string())),
        () = authenticator.keep_counting() => Ok(()),
        () = grace => {
            tracing::warn!("calls were still open when the server stopped");
            Ok(())
        }
    };
    let closed = store.close().await;
    served.and(closed)
}

/// Opens the store that `config` describes and serves it, as [`serve`] does.
///
/// # Errors
/// As [`Store::open`] and [`serve`].
pub async fn run(
    listener: impl Into<Listener>,
    config: crate::StoreConfig,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<()> {
    let store = blocking(move || Store::open(config)).await?;
    serve(listener, store, shutdown).await
}
