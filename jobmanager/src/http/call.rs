//! Admits an API request, and gives its handler access to the cluster with the caller's rights.
//!
//! Invariant: a call to another server carries the caller's token. Only an admin without a token is represented by this
//! JobManager's certificate.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;
use futures::StreamExt;
use futures::stream::BoxStream;
use tonic::metadata::AsciiMetadataValue;
use weir_access::{Authenticator, CallContext, Caller, Subject, calls};
use weir_coordination::metadata::State;
use weir_net::{Channel, Dial, OriginLimits, OriginPermit, Peer, Whom};
use weir_proto::from_status;
use weir_proto::pb::access::v1::WhoAmIRequest;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::client_client::ClientClient;
use weir_proto::pb::client::v1::client_server::Client;
use weir_service::Shutdown;
use weir_service::http::{RequestCheck, bearer};
use weir_store_client::StoreClient;
use weir_types::access::{AuditRecord, Secret};
use weir_types::ids::RequestId;
use weir_types::stream::StreamName;
use weir_types::{Code, Error, Result};

use super::inspection::Inspector;
use crate::access::Authorizer;
use crate::config::Config;
use crate::handle::{LeaderHandle, not_leader};
use crate::rpc::{MESSAGE_BYTES_MAX, REQUEST_BYTES_MAX, REQUESTS_BYTES_MAX, Service, ServiceSlot};

const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of streamed responses. One origin can hold half of them.
const STREAMS_MAX: usize = 256;
/// The interval at which the token of a streamed response is validated again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval and the timeout of the pings that detect an unresponsive leader.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// The headers by which a reverse proxy is recognised.
const PROXY_HEADERS: [&str; 3] = ["forwarded", "x-forwarded-for", "x-real-ip"];

/// Calls a unary method of the client service, in this process if it leads and otherwise on the leader.
macro_rules! rpc {
    ($call:ident.$method:ident($message:expr)) => {{
        use weir_proto::pb::client::v1::client_server::Client;
        let request = $call.request($message)?;
        let response = match $call.remote_leader()? {
            Some(mut leader) => Box::pin(leader.$method(request)).await,
            None => $call.local_service()?.$method(request).await,
        };
        response.map(tonic::Response::into_inner).map_err(|status| weir_proto::from_status(&status))
    }};
}
pub(super) use rpc;

/// The state that all API requests share.
pub(super) struct Api {
    authorizer: Authorizer,
    leader: LeaderHandle,
    service: ServiceSlot,
    /// The address of the last leader to which a request was forwarded, and the connection to it.
    forwarding: Mutex<Option<(String, ClientClient<Channel>)>>,
    store: StoreClient,
    request_check: RequestCheck,
    body_bytes: OriginLimits,
    streams: OriginLimits,
    inspector: Inspector,
    shutdown: Shutdown,
}

impl Api {
    pub(super) fn new(
        config: &Config,
        authorizer: Authorizer,
        leader: LeaderHandle,
        service: ServiceSlot,
        shutdown: Shutdown,
    ) -> Result<Self> {
        Ok(Self {
            authorizer,
            leader,
            service,
            forwarding: Mutex::default(),
            store: StoreClient::connect(&config.store_address)?,
            request_check: config.http.request_check(),
            body_bytes: OriginLimits::new(REQUESTS_BYTES_MAX, REQUESTS_BYTES_MAX / 4),
            streams: OriginLimits::new(STREAMS_MAX, STREAMS_MAX / 2),
            inspector: Inspector::new(config),
            shutdown,
        })
    }

    /// Returns the shared connection to the leader at `address`.
    fn connection(&self, address: &str) -> Result<ClientClient<Channel>> {
        let mut forwarding = self.forwarding.lock().unwrap_or_else(PoisonError::into_inner);
        match &*forwarding {
            Some((known, client)) if known == address => Ok(client.clone()),
            _ => Ok(forwarding.insert((address.to_owned(), connect(address)?)).1.clone()),
        }
    }
}

/// An admitted request.
pub(super) struct ApiCall {
    api: Arc<Api>,
    context: CallContext,
    peer: Peer,
    token: Option<Secret>,
    /// The leader's address, if another JobManager led when the request arrived.
    other_leader: Option<String>,
    path: BTreeMap<String, String>,
    pub(super) idempotency_key: Option<RequestId>,
}

impl ApiCall {
    /// Authenticates a request, and checks it against the access rule of the gRPC method `method`.
    pub(super) async fn admit(api: Arc<Api>, method: &str, head: &mut Parts) -> Result<Self> {
        let rule = access_rule(method).ok_or_else(|| Error::internal(format!("there is no call {method}")))?;
        let mut peer = Peer::of(&head.extensions)?.clone();
        if PROXY_HEADERS.iter().any(|name| head.headers.contains_key(*name)) {
            // A proxy that runs as the server's user must not make all of its clients admins.
            peer.os_user = None;
        }
        let other_leader = api.leader.other_leader();
        let context = match &other_leader {
            Some(address) => {
                let follower = FollowerAuthenticator { api: api.clone(), leader: address.clone() };
                weir_access::admit(&follower, rule, &peer, &head.headers).await?
            }
            None => weir_access::admit(&api.authorizer, rule, &peer, &head.headers).await?,
        };
        let token = if peer.secured { bearer(&peer, &head.headers)? } else { None };
        // A browser never adds a bearer token by itself, so another site can forge only requests without one.
        if token.is_none() {
            let checked = context.caller.check_admin("a request without a token");
            let checked = checked.and_then(|()| api.request_check.check_tokenless(&head.method, &head.headers));
            let subject = Subject { target: head.uri.path().to_owned(), ..Subject::default() };
            api.authorizer.audit_denial(&context, &subject, checked).await?;
        }
        let Path(path) = Path::<BTreeMap<String, String>>::from_request_parts(head, &())
            .await
            .map_err(|rejection| Error::invalid("the path is not valid").with_detail(rejection.body_text()))?;
        let idempotency_key = head.headers.get("idempotency-key").map(|key| parse_key(key.as_bytes())).transpose()?;
        Ok(Self { api, context, peer, token, other_leader, path, idempotency_key })
    }

    /// Reads the request's body, which counts against the server's budget until the permit is dropped.
    pub(super) async fn read_body(&self, body: Body) -> Result<(Vec<u8>, OriginPermit)> {
        let read = async {
            let mut permit = self.api.body_bytes.take(&self.peer, 0).ok_or_else(|| busy("large requests"))?;
            let mut chunks = body.into_data_stream();
            let mut bytes = Vec::new();
            while let Some(chunk) = chunks.next().await {
                let chunk =
                    chunk.map_err(|error| Error::invalid("could not read the body").with_detail(error.to_string()))?;
                if bytes.len() + chunk.len() > REQUEST_BYTES_MAX {
                    return Err(Error::invalid(format!("the body is larger than {} MiB", REQUEST_BYTES_MAX >> 20))
                        .with_hint("Send the data in several requests."));
                }
                if !permit.grow(chunk.len()) {
                    return Err(busy("large requests"));
                }
                bytes.extend_from_slice(&chunk);
            }
            Ok((bytes, permit))
        };
        let read = tokio::time::timeout(BODY_TIMEOUT, read).await;
        read.map_err(|_| Error::new(Code::Timeout, "the body did not arrive in time"))?
    }

    /// Returns the decoded value of a parameter in the route's path.
    pub(super) fn path(&self, name: &str) -> String {
        self.path.get(name).cloned().unwrap_or_default()
    }

    /// Returns the idempotency key, or a random id if the client sent none.
    pub(super) fn request_id(&self) -> String {
        self.idempotency_key.as_ref().map_or_else(|| uuid::Uuid::new_v4().simple().to_string(), ToString::to_string)
    }

    pub(super) fn caller(&self) -> &Caller {
        &self.context.caller
    }

    /// Reads this JobManager's copy of the metadata, which can be stale on a follower. It does not check the caller's rights.
    pub(super) fn read_metadata<R>(&self, read: impl FnOnce(&State) -> R) -> Result<R> {
        self.api.authorizer.state(read)
    }

    pub(super) fn inspector(&self) -> Inspector {
        self.api.inspector.clone()
    }

    /// Returns a client of the stream store that has the caller's rights.
    pub(super) fn store(&self) -> Result<StoreClient> {
        match &self.token {
            Some(token) => Ok(self.api.store.on_behalf_of(authorization(token)?)),
            None => Ok(self.api.store.clone()),
        }
    }

    /// Checks the caller's role for a stream. The store checks it too, but only after a streamed response has begun.
    pub(super) async fn check_stream(&self, stream: &StreamName) -> Result<()> {
        let subject = Subject { namespace: stream.scope().to_owned(), target: format!("stream {stream}") };
        self.api.authorizer.audit_denial(&self.context, &subject, self.context.check_stream(stream)).await
    }

    /// Wraps a message with the caller's identity: the context for the local service, and the token for a remote one.
    pub(super) fn request<T>(&self, message: T) -> Result<tonic::Request<T>> {
        let mut request = tonic::Request::new(message);
        request.extensions_mut().insert(self.context.clone());
        if let Some(token) = &self.token {
            request.metadata_mut().insert("authorization", authorization(token)?);
        }
        Ok(request)
    }

    pub(super) fn remote_leader(&self) -> Result<Option<ClientClient<Channel>>> {
        self.other_leader.as_deref().map(|address| self.api.connection(address)).transpose()
    }

    pub(super) fn local_service(&self) -> Result<&Service> {
        self.api.service.get().map(Arc::as_ref).ok_or_else(|| not_leader(None))
    }

    /// Executes SQL. Dropping the returned stream cancels a query.
    pub(super) async fn execute(
        &self,
        message: pb::ExecuteRequest,
    ) -> Result<BoxStream<'static, Result<pb::ExecuteReply>>> {
        let request = self.request(message)?;
        let replies = match &self.other_leader {
            // A query has its own connection, because unread rows would use up the flow control window of a shared one.
            Some(address) => {
                Box::pin(connect(address)?.execute(request)).await.map(|replies| replies.into_inner().boxed())
            }
            None => self.local_service()?.execute(request).await.map(tonic::Response::into_inner),
        };
        let replies = replies.map_err(|status| from_status(&status))?;
        Ok(replies.map(|reply| reply.map_err(|status| from_status(&status))).boxed())
    }

    /// Reserves capacity for a streamed response.
    pub(super) fn stream_permit(&self) -> Result<OriginPermit> {
        self.api.streams.take(&self.peer, 1).ok_or_else(|| busy("streamed responses"))
    }

    /// Waits until the caller's token becomes invalid or the server shuts down, and returns the reason.
    pub(super) async fn interrupted(&self) -> Error {
        while tokio::time::timeout(RECHECK_INTERVAL, self.api.shutdown.requested()).await.is_err() {
            if let Some(Err(error)) = self.token.as_ref().map(|token| self.api.authorizer.identify(token)) {
                return error;
            }
        }
        Error::unavailable("the JobManager is shutting down")
    }
}

/// Returns the access rule of a method of the JobManager or the store.
pub(super) fn access_rule(method: &str) -> Option<&'static calls::Call> {
    calls::CALLS.iter().find(|call| call.name == method)
}

/// Returns the error for a request that exceeds a limit on concurrent `work`.
pub(super) fn busy(work: &str) -> Error {
    Error::new(Code::ResourceExhausted, format!("too many {work} are in progress")).with_hint("Try again in a moment.")
}

/// Parses an idempotency key, which clients send either bare or as a quoted string.
fn parse_key(header: &[u8]) -> Result<RequestId> {
    let text = String::from_utf8_lossy(header).into_owned();
    let unquoted = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    RequestId::new(unquoted.unwrap_or(&text))
}

fn connect(leader: &str) -> Result<ClientClient<Channel>> {
    let channel = Dial::new(Whom::JobManagers, leader)?.keepalive(KEEPALIVE, KEEPALIVE).lazy();
    Ok(ClientClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
}

fn authorization(token: &Secret) -> Result<AsciiMetadataValue> {
    let value = format!("Bearer {}", token.reveal()).parse::<AsciiMetadataValue>();
    let mut value = value.map_err(|_| Error::new(Code::Unauthenticated, "the token contains invalid characters"))?;
    value.set_sensitive(true);
    Ok(value)
}

/// Validates tokens against a follower's copy of the metadata. That copy can be stale, which is safe because the leader
/// or the store validates the token again.
#[derive(Clone)]
struct FollowerAuthenticator {
    api: Arc<Api>,
    leader: String,
}

impl Authenticator for FollowerAuthenticator {
    async fn catch_up(&self, token: &Secret) -> Result<()> {
        if self.identify(token).is_ok() {
            return Ok(());
        }
        // Only the leader can tell an invalid token from a new one. It also audits the rejection.
        let mut request = tonic::Request::new(WhoAmIRequest {});
        request.metadata_mut().insert("authorization", authorization(token)?);
        let mut leader = self.api.connection(&self.leader)?;
        Box::pin(leader.who_am_i(request)).await.map_err(|status| from_status(&status))?;
        self.identify(token).map(drop).map_err(|_| {
            Error::unavailable("this JobManager does not know the token yet").with_hint("Try again in a moment.")
        })
    }

    fn identify(&self, token: &Secret) -> Result<Caller> {
        self.api.authorizer.identify(token)
    }

    async fn refused(&self, record: AuditRecord) {
        self.api.authorizer.refused(record).await;
    }
}
