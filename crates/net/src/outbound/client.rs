//! The HTTP client for all requests to servers outside the cluster.
//!
//! Each request has its own connection, so each one is checked against the policy. A redirect is returned to the caller
//! like any other response. A caller that follows it has to send a new request, which is checked again.

use std::sync::Arc;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::{HeaderMap, Method, Request, Response};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use tokio_rustls::TlsConnector;
use weir_types::{Error, Result};

use super::{HostPolicy, HttpUrl, Proxy, connect};
use crate::{Connection, Peer, tls};

/// Marks every request of this client. Weir's HTTP servers reject such requests, which also protects the servers on other
/// machines and behind proxies.
pub const OUTBOUND_HEADER: &str = "weir-outbound";

/// An HTTP/1.1 client.
#[derive(Clone, Debug)]
pub struct HttpClient {
    /// The hosts that it may connect to.
    pub hosts: HostPolicy,
    /// The TLS settings, which `https` URLs require.
    pub tls: Option<Arc<ClientConfig>>,
    /// The maximum size of a response body.
    pub response_bytes_max: usize,
}

impl HttpClient {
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
        let request = Request::builder().method(method).uri(url.target()).header(HOST, url.authority());
        let mut request = request
            .header(OUTBOUND_HEADER, "1")
            .body(Full::new(body))
            .map_err(|error| Error::invalid(format!("{url} is not a valid URL")).with_detail(error.to_string()))?;
        request.headers_mut().extend(headers);
        let stream = TokioIo::new(Box::pin(self.open(url)).await?);
        let (mut sender, connection) = http1::handshake(stream).await.map_err(|error| no_response(url, &error))?;
        let exchange = async {
            let (head, body) =
                sender.send_request(request).await.map_err(|error| no_response(url, &error))?.into_parts();
            let body = Limited::new(body, self.response_bytes_max).collect().await.map_err(|error| {
                Error::unavailable(format!("incomplete response from {url}")).with_detail(error.to_string())
            })?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        let drive = async {
            let _reported_by_the_exchange = connection.await;
            std::future::pending().await
        };
        tokio::select! {
            response = exchange => response,
            never = drive => never,
        }
    }

    /// Opens a connection for a caller that sends its own requests. Each must carry [`OUTBOUND_HEADER`].
    ///
    /// # Errors
    /// As for [`HttpClient::send`].
    pub async fn open(&self, url: &HttpUrl) -> Result<Connection> {
        self.open_through(None, url).await
    }

    /// Like [`HttpClient::open`], through a proxy unless the host bypasses it.
    ///
    /// # Errors
    /// As for [`HttpClient::send`].
    pub async fn open_through(&self, proxy: Option<&Proxy>, url: &HttpUrl) -> Result<Connection> {
        let stream = match proxy.filter(|proxy| proxy.serves(url.host())) {
            Some(proxy) => proxy.connect(&self.hosts, url).await?,
            None => connect(&self.hosts, url.host(), url.port()).await?,
        };
        let address = stream.peer_addr().map_err(|error| no_response(url, &error))?;
        let peer = Peer {
            address,
            secured: false,
            tls: url.is_https(),
            node: None,
            os_user: None,
            lifetime: Default::default(),
        };
        if !url.is_https() {
            return Ok(Connection::new(Box::new(stream), peer, None));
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
        Ok(Connection::new(Box::new(stream), peer, None))
    }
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
    let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
    Error::unavailable(format!("no response from {url}")).with_detail(format!("{error}{cause}"))
}
