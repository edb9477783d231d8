//! A process's HTTP server: `/health`, `/ready`, `/metrics`, and any routes that the binary adds.
//!
//! `/health` succeeds while the process is alive, and `/ready` only while it can do its work. Neither requires
//! authentication. A [`RequestCheck`] guards `/metrics`, and the binary applies it to its own routes.

mod request_check;

use std::time::Duration;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use serde_json::json;
use tokio::sync::watch;
use weir_net::{Listener, Peer};
use weir_types::{Code, Error, Result};

use crate::metrics::Metrics;
use crate::shutdown::Shutdown;
pub use request_check::{RequestCheck, bearer};

/// The time that in-flight requests have to finish after shutdown is requested.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// How often histogram samples are folded into their buckets.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The readiness state of the process. Clones share the state, which starts as not ready.
#[derive(Clone, Debug)]
pub struct Readiness(watch::Sender<Option<String>>);

impl Default for Readiness {
    fn default() -> Self {
        Self(watch::Sender::new(Some("starting".to_owned())))
    }
}

impl Readiness {
    /// Creates a state that is not ready.
    pub fn new() -> Self {
        Self::default()
    }

    /// Marks the process as ready.
    pub fn set_ready(&self) {
        self.0.send_replace(None);
    }

    /// Marks the process as not ready, with a reason for `/ready` to show, such as `no leader`.
    pub fn set_waiting(&self, reason: impl Into<String>) {
        self.0.send_replace(Some(reason.into()));
    }

    /// Returns once the process is ready.
    pub async fn ready(&self) {
        let mut state = self.0.subscribe();
        // `self` owns the sender, so the channel cannot close while waiting.
        let _ready = state.wait_for(Option::is_none).await;
    }
}

#[derive(Clone)]
struct Common {
    metrics: Metrics,
    readiness: Readiness,
}

/// Serves the common routes and the binary's `own` until shutdown is requested, then lets open requests finish.
///
/// # Errors
/// `INTERNAL` if metrics cannot be recorded.
pub async fn serve(
    listener: impl Into<Listener>,
    own: Router,
    request_check: RequestCheck,
    readiness: Readiness,
    shutdown: Shutdown,
) -> Result<()> {
    let metrics = Metrics::install()?;
    let app = router(own, &request_check, metrics.clone(), readiness);
    let listener = listener.into();
    metrics::gauge!("weir_secured").set(f64::from(listener.is_secured()));
    let server = weir_net::http::serve(listener, app, shutdown.token().clone());
    let mut upkeep = tokio::time::interval(UPKEEP_INTERVAL);
    tokio::pin!(server);
    loop {
        tokio::select! {
            () = &mut server => return Ok(()),
            () = shutdown.requested() => break,
            _ = upkeep.tick() => metrics.upkeep(),
        }
    }
    if tokio::time::timeout(DRAIN_TIMEOUT, server).await.is_err() {
        tracing::debug!("open http requests were aborted");
    }
    Ok(())
}

fn router(own: Router, request_check: &RequestCheck, metrics: Metrics, readiness: Readiness) -> Router {
    let common = Common { metrics, readiness };
    let metrics = Router::new().route("/metrics", get(scrape)).with_state(common.clone());
    let open = Router::new()
        .route("/health", get(|| async { Json(json!({ "status": "ok" })) }))
        .route("/ready", get(ready))
        .with_state(common);
    open.merge(request_check.for_monitors(metrics)).merge(own)
}

async fn ready(State(common): State<Common>, Extension(peer): Extension<Peer>) -> Response {
    match &*common.readiness.0.borrow() {
        None => Json(json!({ "ready": true })).into_response(),
        Some(_) if !request_check::is_insider(&peer) => {
            (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "ready": false }))).into_response()
        }
        Some(reason) => {
            (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "ready": false, "reason": reason }))).into_response()
        }
    }
}

async fn scrape(State(common): State<Common>) -> Response {
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], common.metrics.render()).into_response()
}

/// An [`Error`] as an HTTP response. The status follows from its code, and the JSON body holds the error under `error`.
#[derive(Debug)]
pub struct HttpError(pub Error);

impl From<Error> for HttpError {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let challenge = (self.0.code == Code::Unauthenticated).then_some([(header::WWW_AUTHENTICATE, "Bearer")]);
        (status(self.0.code), challenge, Json(json!({ "error": self.0 }))).into_response()
    }
}

/// Returns the HTTP status for an error code, as listed in `docs/operations/errors.md`.
pub fn status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::InvalidSql | Code::MalformedRecord => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists
        | Code::FailedPrecondition
        | Code::Fenced
        | Code::SequenceGap
        | Code::GroupInUse
        | Code::DuplicateOutput => StatusCode::CONFLICT,
        Code::OffsetTruncated | Code::Unrestorable | Code::OutputLost => StatusCode::GONE,
        Code::QuotaExceeded | Code::GroupLimitExceeded => StatusCode::TOO_MANY_REQUESTS,
        Code::Unsupported => StatusCode::NOT_IMPLEMENTED,
        Code::ResourceExhausted | Code::Unavailable | Code::NotLeader | Code::Cancelled => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        Code::Timeout => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use weir_testkit::port::Port;

    use super::*;

    async fn fetch(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: weir\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn serves_common_and_own_routes_until_shutdown() {
        let port = Port::reserve().unwrap();
        let listener = port.listen().await.unwrap();
        let address = port.address();
        let own = Router::new()
            .route("/jobs/x", get(|| async { Err::<(), _>(HttpError(Error::not_found("job \"x\" does not exist"))) }));
        let readiness = Readiness::new();
        let shutdown = Shutdown::new();
        let server = tokio::spawn(serve(listener, own, RequestCheck::default(), readiness.clone(), shutdown.clone()));

        assert!(fetch(address, "/health").await.ends_with("{\"status\":\"ok\"}"));
        let waiting = fetch(address, "/ready").await;
        assert!(waiting.starts_with("HTTP/1.1 503") && waiting.contains("\"reason\":\"starting\""), "{waiting}");
        readiness.set_ready();
        readiness.ready().await;
        assert!(fetch(address, "/ready").await.starts_with("HTTP/1.1 200"));
        assert!(fetch(address, "/metrics").await.contains("process_cpu_seconds_total"));
        let missing = fetch(address, "/jobs/x").await;
        assert!(missing.starts_with("HTTP/1.1 404") && missing.contains("\"code\":\"NOT_FOUND\""), "{missing}");

        shutdown.request();
        server.await.unwrap().unwrap();
        assert!(TcpStream::connect(address).await.is_err());
    }
}
