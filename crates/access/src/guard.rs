//! Middleware that authenticates the caller of a service, and rejects unauthorised calls before reading the request
//! body.
//!
//! Invariant: a streaming call ends within a second after its token expires or is revoked, even if its client has
//! stopped reading.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use http_body::Frame;
use tokio::time::{Instant, Sleep};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::codegen::{BoxFuture, Bytes, Service};
use tonic::server::NamedService;
use weir_net::{NodeName, Peer};
use weir_proto::to_status;
use weir_service::http::bearer;
use weir_types::access::{AuditRecord, Outcome, Rights, Secret};
use weir_types::{Code, Error, Result};

use crate::caller::{CallContext, Caller, Login, Subject, record};
use crate::calls::{self, Call};

/// The interval at which the token of an open call is revalidated.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A server's token validation and its auditing of rejected calls.
pub trait Authenticator: Clone + Send + Sync + Unpin + 'static {
    /// Ensures that the server's information about `token` is up to date.
    fn catch_up(&self, token: &Secret) -> impl Future<Output = Result<()>> + Send;

    /// Returns the caller that `token` belongs to, using locally available information.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`; `UNAVAILABLE` if the token cannot be validated yet.
    fn identify(&self, token: &Secret) -> Result<Caller>;

    /// Records a rejected call.
    fn refused(&self, record: AuditRecord) -> impl Future<Output = ()> + Send;
}

/// Authenticates the caller, and admits the call if it is permitted in at least one namespace.
///
/// # Errors
/// `UNAUTHENTICATED` or `PERMISSION_DENIED`, which are also reported to `authenticator`; any error that prevents it
/// from validating the token.
pub async fn admit(
    authenticator: &impl Authenticator,
    call: &'static Call,
    peer: &Peer,
    headers: &HeaderMap,
) -> Result<CallContext> {
    let from = peer.address.ip().to_canonical();
    let connection = Arc::downgrade(&peer.lifetime);
    if !peer.secured {
        return Ok(CallContext { call, caller: Arc::new(Caller::admin("anybody", Login::Open)), from, connection });
    }
    let (caller, error) = match identify(authenticator, peer, headers).await {
        Ok(caller) => match caller.check_call(call) {
            Ok(()) => return Ok(CallContext { call, caller: Arc::new(caller), from, connection }),
            Err(error) => (Some(caller), error),
        },
        Err(error) if error.code == Code::Unauthenticated => (None, error),
        Err(error) => return Err(error),
    };
    authenticator
        .refused(record(caller.as_ref(), from, call.name, &Subject::default(), Outcome::Refused, &error.message))
        .await;
    Err(error)
}

/// Identifies the caller. A token takes precedence, so even a local admin who presents one gets only the token's
/// rights.
async fn identify(authenticator: &impl Authenticator, peer: &Peer, headers: &HeaderMap) -> Result<Caller> {
    if let Some(token) = bearer(peer, headers)? {
        authenticator.catch_up(&token).await?;
        return authenticator.identify(&token);
    }
    match (&peer.node, peer.os_user) {
        (Some(node), _) => {
            let rights = if matches!(node, NodeName::JobManager(_)) { Rights::ADMIN } else { Rights::default() };
            Ok(Caller { user: node.to_string(), login: Login::Node(node.clone()), rights, expires_at: None })
        }
        (None, Some(user)) if peer.is_local_admin() => Ok(Caller::admin(format!("uid:{user}"), Login::Local)),
        _ => Err(Error::new(Code::Unauthenticated, "authentication required")
            .with_hint("Ask an admin for a token, and pass it to `weir login` or set WEIR_TOKEN.")),
    }
}

/// A service wrapper that admits each request and attaches its [`CallContext`].
#[derive(Clone)]
pub struct Guarded<S, D> {
    inner: S,
    authenticator: D,
}

impl<S, D> Guarded<S, D> {
    /// Wraps `inner`, so that `authenticator` checks its callers.
    pub fn new(inner: S, authenticator: D) -> Self {
        Self { inner, authenticator }
    }
}

impl<S: NamedService, D> NamedService for Guarded<S, D> {
    const NAME: &'static str = S::NAME;
}

impl<S, D: Authenticator> Service<Request<Body>> for Guarded<S, D>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + NamedService + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let authenticator = self.authenticator.clone();
        let other = self.inner.clone();
        // Use the instance that `poll_ready` was called on, because the clone may not be ready.
        let mut inner = std::mem::replace(&mut self.inner, other);
        Box::pin(async move {
            let (mut head, body) = request.into_parts();
            let name = head.uri.path().strip_prefix('/').and_then(|path| path.strip_prefix(S::NAME)?.strip_prefix('/'));
            let Some(call) = name.and_then(|name| calls::find(S::NAME, name)) else {
                return Ok(Status::unimplemented("unknown RPC method").into_http());
            };
            let admitted = async {
                let peer = Peer::of(&head.extensions)?;
                let call_context = admit(&authenticator, call, peer, &head.headers).await?;
                Ok::<_, Error>((call_context, if peer.secured { bearer(peer, &head.headers)? } else { None }))
            };
            let (call_context, token) = match admitted.await {
                Ok(admitted) => admitted,
                Err(error) => return Ok(to_status(&error).into_http()),
            };
            head.extensions.insert(call_context);
            let Some(token) = token else { return inner.call(Request::from_parts(head, body)).await };
            let watched = |body, is_reply| {
                let due = Box::pin(tokio::time::sleep(RECHECK_INTERVAL));
                let body = Arc::new(Mutex::new(Ok(body)));
                if is_reply {
                    tokio::spawn(release_when_invalid(Arc::downgrade(&body), authenticator.clone(), token.clone()));
                }
                Body::new(WhileGood {
                    body: Some(body),
                    authenticator: authenticator.clone(),
                    token: token.clone(),
                    due,
                    is_reply,
                })
            };
            let reply = inner.call(Request::from_parts(head, watched(body, false))).await?;
            Ok(reply.map(|body| watched(body, true)))
        })
    }
}

/// A body, or the error with which it was cut off.
type BodySlot = Mutex<Result<Body>>;

fn lock(body: &BodySlot) -> MutexGuard<'_, Result<Body>> {
    body.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Drops a response body when its token becomes invalid, which ends the work that produces it. [`WhileGood`] cannot do
/// this alone, because a body is not polled while the client's flow control window is full.
async fn release_when_invalid(body: Weak<BodySlot>, authenticator: impl Authenticator, token: Secret) {
    loop {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        let Some(body) = body.upgrade() else { return };
        if let Err(error) = authenticator.identify(&token) {
            *lock(&body) = Err(error);
            return;
        }
    }
}

/// A request or response body that is cut off when its token becomes invalid.
struct WhileGood<D> {
    /// `None` once the token has become invalid.
    body: Option<Arc<BodySlot>>,
    authenticator: D,
    token: Secret,
    due: Pin<Box<Sleep>>,
    is_reply: bool,
}

impl<D: Authenticator> http_body::Body for WhileGood<D> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let Some(body) = &this.body else { return Poll::Ready(None) };
        while this.due.as_mut().poll(context).is_ready() {
            if let Err(error) = this.authenticator.identify(&this.token) {
                *lock(body) = Err(error);
            }
            this.due.as_mut().reset(Instant::now() + RECHECK_INTERVAL);
        }
        let status = match &mut *lock(body) {
            Ok(body) => return Pin::new(body).poll_frame(context),
            Err(error) => to_status(error),
        };
        this.body = None;
        let mut trailers = HeaderMap::new();
        let end = if this.is_reply { status.add_header(&mut trailers) } else { Err(status) };
        Poll::Ready(Some(end.map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(|body| lock(body).as_ref().is_ok_and(http_body::Body::is_end_stream))
    }
}
