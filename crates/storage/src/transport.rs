//! Sends the HTTP requests of a bucket's client over reusable outbound connections.
//!
//! A timeout limits the time without progress, not the whole transfer. Redirects are not followed.

use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::BodyExt;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONTENT_LENGTH, HOST, HeaderValue};
use hyper::{Method, Uri};
use hyper_util::rt::TokioIo;
use metrics::counter;
use object_store::ClientOptions;
use object_store::client::{
    self, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio::time::{Instant, timeout};
use weir_net::outbound::{HostPolicy, HttpClient, HttpUrl, OUTBOUND_HEADER, Proxy};
use weir_types::{Code, Error, Result};

use crate::failure::Failure;

/// The limit on a response. Objects are read in smaller ranges than this.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// The slowest upload that does not time out.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 64 << 10;
const IDLE_CONNECTIONS_MAX: usize = 32;
/// A connection is not reused after this time, because the server may be about to close it.
const IDLE_TIME_MAX: Duration = Duration::from_secs(15);

static SYSTEM_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
});

#[derive(Clone, Debug)]
pub(crate) struct Transport {
    dialer: HttpClient,
    proxy: Option<Proxy>,
    timeout: Duration,
    idle: Arc<Mutex<Vec<IdleConnection>>>,
}

#[derive(Debug)]
struct IdleConnection {
    origin: HttpUrl,
    sender: SendRequest<HttpRequestBody>,
    since: Instant,
}

impl Transport {
    pub(crate) fn new(
        hosts: HostPolicy,
        proxy: Option<Proxy>,
        ca_file: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self> {
        let mut roots = SYSTEM_ROOTS.clone();
        if let Some(path) = ca_file {
            let certificates = CertificateDer::pem_file_iter(path).into_iter().flatten().map_while(Result::ok);
            let (added, _) = roots.add_parsable_certificates(certificates);
            if added == 0 {
                return Err(Error::invalid(format!("could not read a certificate from {}", path.display()))
                    .with_hint("object_storage.ca_file must name a PEM file."));
            }
        }
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::internal("could not set up TLS").with_detail(error.to_string()))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let dialer = HttpClient { hosts, tls: Some(Arc::new(tls)), response_bytes_max: RESPONSE_BYTES_MAX };
        Ok(Self { dialer, proxy, timeout, idle: Arc::default() })
    }

    fn take_idle(&self, origin: &HttpUrl) -> Option<SendRequest<HttpRequestBody>> {
        let mut idle = self.idle.lock();
        idle.retain(|connection| connection.since.elapsed() < IDLE_TIME_MAX && !connection.sender.is_closed());
        let index = idle.iter().rposition(|connection| connection.origin == *origin)?;
        Some(idle.remove(index).sender)
    }

    async fn connection(&self, origin: &HttpUrl) -> Result<SendRequest<HttpRequestBody>, Failure> {
        while let Some(mut sender) = self.take_idle(origin) {
            if sender.ready().await.is_ok() {
                return Ok(sender);
            }
        }
        let stream = Box::pin(self.dialer.open_through(self.proxy.as_ref(), origin)).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(interrupted)?;
        // The task ends when the sender is dropped, and the sender reports its errors.
        tokio::spawn(connection);
        Ok(sender)
    }

    async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse, Failure> {
        let origin = to_origin_form(&mut request)?;
        let method = request.method().clone();
        let sent_bytes = request.body().content_length() as u64;
        if method == Method::PUT || method == Method::POST {
            request.headers_mut().insert(CONTENT_LENGTH, sent_bytes.into());
        }
        let mut sender = timeout(self.timeout, self.connection(&origin)).await.map_err(interrupted)??;
        let upload_time = Duration::from_secs(sent_bytes / UPLOAD_BYTES_PER_SECOND_MIN);
        let response = timeout(self.timeout + upload_time, sender.send_request(request)).await.map_err(interrupted)?;
        let (head, mut frames) = response.map_err(interrupted)?.into_parts();
        let mut body = Vec::new();
        while let Some(frame) = timeout(self.timeout, frames.frame()).await.map_err(interrupted)? {
            body.extend_from_slice(&frame.map_err(interrupted)?.into_data().unwrap_or_default());
            if body.len() > RESPONSE_BYTES_MAX {
                return Err(Error::new(Code::Io, "the response is too large").into());
            }
        }
        counter!("weir_object_store_bytes_total", "direction" => "sent").increment(sent_bytes);
        counter!("weir_object_store_bytes_total", "direction" => "received").increment(body.len() as u64);
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push(IdleConnection { origin, sender, since: Instant::now() });
        }
        drop(idle);
        Failure::check_response(&method, &head, &body)?;
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// Moves the host from a request's URL to its headers, and returns the URL of the server.
fn to_origin_form(request: &mut HttpRequest) -> Result<HttpUrl> {
    let uri = request.uri().clone();
    let malformed = || Error::invalid("the URL of the request is malformed");
    let (scheme, authority) = uri.scheme().zip(uri.authority()).ok_or_else(malformed)?;
    let origin: HttpUrl = format!("{scheme}://{authority}").parse()?;
    let host = HeaderValue::try_from(origin.authority()).map_err(|_| malformed())?;
    request.headers_mut().entry(HOST).or_insert(host);
    request.headers_mut().insert(OUTBOUND_HEADER, HeaderValue::from_static("1"));
    *request.uri_mut() = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
    Ok(origin)
}

fn interrupted(cause: impl std::fmt::Display) -> Failure {
    Error::unavailable("the object store did not respond").with_detail(cause.to_string()).into()
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<client::HttpClient> {
        Ok(client::HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.exchange(request).await.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}
