//! The HTTP client for all requests to servers outside the cluster.
//!
//! A client has one host policy, one TLS identity and one pool of connections, which its clones share. A connection is
//! therefore reused only under the policy and the identity with which it was opened. A redirect is returned to the
//! caller like any other response. A caller that follows it has to send a new request, which is checked again.
//!
//! Invariant: a request that may have reached the server is repeated only if its method is idempotent.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Bytes, Incoming};
use hyper::header::{HOST, HeaderValue};
use hyper::{HeaderMap, Method, Request, Response, Uri};
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use socket2::SockRef;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use weir_types::{Code, Error, Result};

use super::pool::{BoxError, HttpConnection, IDLE_CONNECTIONS_MAX, IDLE_TIME_MAX, Pool, RequestBody};
use super::{HostPolicy, HttpUrl, Proxy, connect};
use crate::tls;

/// Marks every request of this client. Weir's HTTP servers reject such requests, which also protects the servers on other
/// machines and behind proxies.
pub const OUTBOUND_HEADER: &str = "weir-outbound";

/// The idle time after which a connection is not used for a request that cannot be repeated. It is below the usual
/// keep-alive timeouts, so that the server does not close the connection while the request is on its way.
const UNREPEATABLE_IDLE_TIME_MAX: Duration = Duration::from_millis(1500);
/// The slowest upload that does not count as stalled.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 64 << 10;

/// An HTTP/1.1 client that keeps its connections open. A connection runs on the runtime of the request that opened it.
#[derive(Clone, Debug)]
pub struct HttpClient {
    hosts: HostPolicy,
    tls: Option<Arc<ClientConfig>>,
    proxy: Option<Proxy>,
    response_bytes_max: usize,
    connect_timeout: Duration,
    pool: Arc<Pool>,
    idle_connections_max: usize,
    idle_time_max: Duration,
    unrepeatable_idle_time_max: Duration,
}

/// The treatment of one request.
#[derive(Clone, Copy)]
struct Handling {
    /// The longest idle time of a connection that the request may reuse.
    idle_max: Duration,
    /// Whether the request is sent again if a reused connection ends without a response.
    may_repeat: bool,
    /// The longest time without progress.
    stall_timeout: Duration,
    /// The error code for a response that is too large. With `None`, the response is truncated.
    oversize_code: Option<Code>,
}

/// The extension of a response whose body has been cut off at the client's limit.
#[derive(Clone, Copy, Debug)]
pub struct Truncated;

impl HttpClient {
    /// Creates a client with an empty pool. `https` URLs require `tls`.
    pub fn new(hosts: HostPolicy, tls: Option<Arc<ClientConfig>>, response_bytes_max: usize) -> Self {
        Self {
            hosts,
            tls,
            proxy: None,
            response_bytes_max,
            connect_timeout: Duration::MAX,
            pool: Arc::default(),
            idle_connections_max: IDLE_CONNECTIONS_MAX,
            idle_time_max: IDLE_TIME_MAX,
            unrepeatable_idle_time_max: UNREPEATABLE_IDLE_TIME_MAX,
        }
    }

    /// Returns a client with other TLS settings and its own pool.
    #[must_use]
    pub fn with_tls(&self, tls: Arc<ClientConfig>) -> Self {
        Self { tls: Some(tls), pool: Arc::default(), ..self.clone() }
    }

    /// Returns a client with its own pool, which connects through a proxy unless the host bypasses it.
    #[must_use]
    pub fn with_proxy(&self, proxy: Option<Proxy>) -> Self {
        Self { proxy, pool: Arc::default(), ..self.clone() }
    }

    /// Returns a client that waits at most this long for a server to accept a connection.
    #[must_use]
    pub fn with_connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    /// Returns a client that keeps enough connections open for this many concurrent requests.
    #[must_use]
    pub fn with_concurrency(self, requests: usize) -> Self {
        Self { idle_connections_max: requests.max(IDLE_CONNECTIONS_MAX), ..self }
    }

    /// Sends a request and reads the whole response. The caller sets the deadline.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` if the destination is not allowed, and `UNAVAILABLE` without a complete response. If a custom
    /// certificate verifier fails with an [`Error`], that error is returned.
    pub async fn send(
        &self,
        method: Method,
        url: &HttpUrl,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Bytes>> {
        let (request, handling) = self.prepare(method, url, headers, body)?;
        Box::pin(self.exchange(url, request, handling)).await
    }

    /// Like [`HttpClient::send`], for an arbitrary service. Errors omit the URL's path, which may be a credential. A
    /// response that is too large is returned as [`Truncated`], because its status still tells the outcome.
    ///
    /// # Errors
    /// As for [`HttpClient::send`].
    pub async fn call(
        &self,
        method: Method,
        url: &HttpUrl,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Bytes>> {
        let (request, handling) = self.prepare(method, url, headers, body)?;
        Box::pin(self.exchange(&url.origin(), request, Handling { oversize_code: None, ..handling })).await
    }

    fn prepare(
        &self,
        method: Method,
        url: &HttpUrl,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<(Request<Full<Bytes>>, Handling)> {
        let may_repeat = method.is_idempotent();
        let idle_max = if may_repeat { self.idle_time_max } else { self.unrepeatable_idle_time_max };
        let handling =
            Handling { idle_max, may_repeat, stall_timeout: Duration::MAX, oversize_code: Some(Code::Unavailable) };
        let request = Request::builder().method(method).uri(url.target()).body(Full::new(body));
        let mut request = request.map_err(|error| {
            Error::invalid(format!("a URL of {} is not valid", url.origin())).with_detail(error.to_string())
        })?;
        *request.headers_mut() = headers;
        Ok((request, handling))
    }

    /// Sends a request with an absolute URI, for a caller that retries failures itself. The request is never repeated,
    /// because a conditional write is not idempotent. `stall_timeout` limits the time without progress, not the whole
    /// transfer.
    ///
    /// # Errors
    /// As for [`HttpClient::send`], but a response that is too large is an I/O error.
    pub async fn transfer<B>(&self, mut request: Request<B>, stall_timeout: Duration) -> Result<Response<Bytes>>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Clone + Send + 'static,
    {
        let uri = request.uri();
        let (scheme, authority) =
            uri.scheme().zip(uri.authority()).ok_or_else(|| Error::invalid("the URL of the request is malformed"))?;
        let origin: HttpUrl = format!("{scheme}://{authority}").parse()?;
        *request.uri_mut() = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        let handling =
            Handling { idle_max: self.idle_time_max, may_repeat: false, stall_timeout, oversize_code: Some(Code::Io) };
        Box::pin(self.exchange(&origin, request, handling)).await
    }

    async fn exchange<B>(&self, url: &HttpUrl, mut request: Request<B>, handling: Handling) -> Result<Response<Bytes>>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Clone + Send + 'static,
    {
        let host = HeaderValue::try_from(url.authority()).map_err(|_| Error::invalid("the host name is malformed"))?;
        request.headers_mut().entry(HOST).or_insert(host);
        request.headers_mut().insert(OUTBOUND_HEADER, HeaderValue::from_static("1"));
        let upload_time = Duration::from_secs(request.body().size_hint().lower() / UPLOAD_BYTES_PER_SECOND_MIN);
        let response_timeout = handling.stall_timeout.saturating_add(upload_time);
        let stalled = |error| no_response(url, &error);
        let origin = url.origin();
        // Only the first attempt reuses a connection, so there are at most two.
        let mut pooled = self.pool.take(&origin, handling.idle_max).await;
        loop {
            let is_reused = pooled.is_some();
            let mut connection = match pooled.take() {
                Some(connection) => connection,
                None => timeout(handling.stall_timeout, self.open(url)).await.map_err(stalled)??,
            };
            let sending = connection.sender.try_send_request(request.clone().map(boxed));
            match timeout(response_timeout, sending).await.map_err(stalled)? {
                Ok(response) => {
                    let (mut head, body) = response.into_parts();
                    let (body, truncation) = self.read_body(url, body, handling).await?;
                    match truncation {
                        Some(truncated) => {
                            head.extensions.insert(truncated);
                        }
                        None => self.pool.put(origin, connection, self.idle_connections_max),
                    }
                    return Ok(Response::from_parts(head, body));
                }
                Err(mut failure) => {
                    let is_unsent = failure.take_message().is_some();
                    if !(is_reused && (is_unsent || handling.may_repeat)) {
                        return Err(no_response(url, &failure.into_error()));
                    }
                }
            }
        }
    }

    async fn read_body(
        &self,
        url: &HttpUrl,
        mut frames: Incoming,
        handling: Handling,
    ) -> Result<(Bytes, Option<Truncated>)> {
        let incomplete =
            |cause: String| Error::unavailable(format!("incomplete response from {url}")).with_detail(cause);
        let mut body = Vec::new();
        loop {
            let frame = timeout(handling.stall_timeout, frames.frame()).await;
            let Some(frame) = frame.map_err(|error| incomplete(error.to_string()))? else {
                return Ok((body.into(), None));
            };
            let data = frame.map_err(|error| incomplete(with_cause(&error)))?.into_data().unwrap_or_default();
            if body.len() + data.len() > self.response_bytes_max {
                if let Some(code) = handling.oversize_code {
                    return Err(Error::new(code, format!("the response from {url} is too large")));
                }
                body.extend_from_slice(&data[..self.response_bytes_max - body.len()]);
                return Ok((body.into(), Some(Truncated)));
            }
            body.extend_from_slice(&data);
        }
    }

    async fn open(&self, url: &HttpUrl) -> Result<HttpConnection> {
        let stream = match self.proxy.as_ref().filter(|proxy| proxy.serves(url.host())) {
            Some(proxy) => proxy.connect(&self.hosts, url).await?,
            None => {
                let connecting = timeout(self.connect_timeout, connect(&self.hosts, url.host(), url.port()));
                connecting.await.map_err(|error| no_response(url, &error))??
            }
        };
        let failed = |error| no_response(url, &error);
        let socket = SockRef::from(&stream).try_clone().map_err(failed)?;
        if !url.is_https() {
            return HttpConnection::start(stream, socket).await.map_err(failed);
        }
        let config = self.tls.clone().ok_or_else(|| Error::internal(format!("there are no TLS settings for {url}")))?;
        let name = ServerName::try_from(url.host().to_owned())
            .map_err(|_| Error::invalid(format!("'{}' is not a valid host name for TLS", url.host())))?;
        let stream = TlsConnector::from(config).connect(name, stream).await.map_err(|error| {
            match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                Some(error) => handshake_failure(url, error),
                None => no_response(url, &error),
            }
        })?;
        HttpConnection::start(stream, socket).await.map_err(failed)
    }
}

fn boxed(body: impl Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static) -> RequestBody {
    body.map_err(Into::into).boxed_unsync()
}

fn handshake_failure(url: &HttpUrl, error: &rustls::Error) -> Error {
    if let rustls::Error::InvalidCertificate(CertificateError::Other(other)) = error
        && let Some(explained) = other.0.downcast_ref::<Error>()
    {
        return explained.clone();
    }
    Error::unavailable(format!("the TLS handshake with {} failed", url.authority())).with_detail(tls::describe(error))
}

fn no_response(url: &HttpUrl, error: &dyn std::error::Error) -> Error {
    Error::unavailable(format!("no response from {url}")).with_detail(with_cause(error))
}

fn with_cause(error: &dyn std::error::Error) -> String {
    let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
    format!("{error}{cause}")
}

#[cfg(test)]
mod tests;
