//! A connection to one broker, with one request in flight at a time.

mod login;
mod msk_iam;
mod scram;
mod tls;
mod token;

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiVersionsRequest, RequestHeader};
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request, StrBytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};
use weir_net::outbound;
use weir_types::{Code, Error, Result};

use crate::answers::{self, Versions};
use crate::config::{Address, Config, RESPONSE_BYTES_MAX};
use crate::failure::check;
use crate::wire::{Fields, Read};
use tls::Encryption;

/// The hint for failures that suggest a connection to the wrong listener or to a server that is not a broker.
const WRONG_LISTENER: &str = "Compare security.protocol with that of the broker's listener.";

/// A bidirectional stream, with or without TLS.
trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A connection factory that caches the TLS configuration.
pub(crate) struct Connector {
    config: Arc<Config>,
    encryption: Encryption,
}

impl Connector {
    pub(crate) fn new(config: Arc<Config>) -> Self {
        Self { config, encryption: Encryption::default() }
    }

    /// Connects and authenticates.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the broker does not respond. Other errors are not retryable.
    pub(crate) async fn connect(&self, address: &Address) -> Result<Connection> {
        let what = || format!("could not connect to Kafka at {address}");
        if let Some(tls) = &self.config.security.tls {
            // Reading the stores may be slow, and must not count against the timeout.
            self.encryption.config(tls).await?;
        }
        match timeout(self.config.patience.connect, self.open(address)).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(error)) => {
                // A long-lived client must notice renewed certificates. A broker that rejects one may just close the connection.
                if !error.code.is_retryable() || error.hint.as_deref() == Some(WRONG_LISTENER) {
                    self.encryption.reload().await;
                }
                let detail = error.detail.as_ref().map_or_else(String::new, |detail| format!(": {detail}"));
                Err(Error { detail: Some(format!("{}{detail}", error.message)), message: what(), ..error })
            }
            Err(_) => Err(Error::unavailable(what()).with_detail("it did not respond in time")),
        }
    }

    async fn open(&self, address: &Address) -> Result<Connection> {
        let stream = outbound::connect(&self.config.hosts, &address.host, address.port).await?;
        let stream: Box<dyn Duplex> = match &self.config.security.tls {
            Some(tls) => Box::new(self.encryption.wrap(tls, &address.host, stream).await?),
            None => Box::new(stream),
        };
        let mut connection = Connection {
            stream,
            correlation: 0,
            client_id: StrBytes::from_string(self.config.client_id.clone()),
            versions: Versions::default(),
            login_until: None,
            used: Instant::now(),
        };
        connection.learn_versions().await.map_err(|error| match error.code {
            Code::Unavailable | Code::Corrupt => Error { code: Code::Unavailable, ..error.with_hint(WRONG_LISTENER) },
            _ => error,
        })?;
        if let Some(login) = &self.config.security.login {
            connection.log_in(login, &address.host).await?;
        }
        Ok(connection)
    }
}

/// An authenticated connection. A caller that stops waiting for a response must drop the connection, because the next
/// request would receive that response.
pub(crate) struct Connection {
    stream: Box<dyn Duplex>,
    correlation: i32,
    client_id: StrBytes,
    versions: Versions,
    /// The time after which the SASL session is treated as expired.
    login_until: Option<Instant>,
    used: Instant,
}

impl Connection {
    /// Returns whether the connection can be reused: it has not been idle too long, and its session has not expired.
    pub(crate) fn is_fresh(&self, idle_max: Duration) -> bool {
        let now = Instant::now();
        now.duration_since(self.used) < idle_max && self.login_until.is_none_or(|until| now < until)
    }

    /// Returns whether the broker bumps the producer epoch after each transaction.
    pub(crate) fn epochs_grow(&self) -> bool {
        self.versions.epochs_grow
    }

    /// Returns the highest version of request `R` in `oldest..=newest` that the broker supports.
    ///
    /// # Errors
    /// `UNSUPPORTED` if there is no such version.
    pub(crate) fn version<R: Request>(&self, (oldest, newest): (i16, i16)) -> Result<i16> {
        let range = self.versions.ranges.iter().find(|(key, ..)| *key == R::KEY);
        let common = range.map(|(_, min, max)| (oldest.max(*min), newest.min(*max)));
        common.filter(|(min, max)| min <= max).map(|(_, version)| version).ok_or_else(|| {
            Error::new(Code::Unsupported, format!("the broker does not support requests with API key {}", R::KEY))
                .with_detail(format!(
                    "Weir supports versions {oldest} to {newest}; the broker reports (key, min, max) = {range:?}."
                ))
        })
    }

    /// Sends a request and decodes its response, waiting at most `patience`.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the connection is lost or the request times out, or `CORRUPT` if the response cannot be
    /// decoded.
    pub(crate) async fn call<R: Request, T>(
        &mut self,
        request: &R,
        version: i16,
        patience: Duration,
        read: impl FnOnce(&mut Fields) -> Read<T>,
    ) -> Result<T> {
        let body = |frame: &mut BytesMut| {
            frame.reserve(request.compute_size(version).map_err(io::Error::other)?);
            request.encode(frame, version).map_err(io::Error::other)
        };
        self.call_with::<R, T>(version, patience, body, read).await
    }

    /// Like [`Connection::call`], but with a custom body that the request type cannot encode.
    pub(crate) async fn call_with<R: Request, T>(
        &mut self,
        version: i16,
        patience: Duration,
        body: impl FnOnce(&mut BytesMut) -> io::Result<()>,
        read: impl FnOnce(&mut Fields) -> Read<T>,
    ) -> Result<T> {
        self.call_with_parts::<R, T>(version, patience, body, &[], read).await
    }

    /// Like [`Connection::call_with`], for a body that continues with `parts`, which are sent without being copied.
    pub(crate) async fn call_with_parts<R: Request, T>(
        &mut self,
        version: i16,
        patience: Duration,
        body: impl FnOnce(&mut BytesMut) -> io::Result<()>,
        parts: &[Bytes],
        read: impl FnOnce(&mut Fields) -> Read<T>,
    ) -> Result<T> {
        self.correlation = self.correlation.wrapping_add(1);
        let frame = self.frame::<R>(version, body, parts).map_err(|error| {
            Error::internal(format!("could not encode a request with API key {}", R::KEY))
                .with_detail(error.to_string())
        })?;
        let has_tags = <R::Response as HeaderVersion>::header_version(version) >= 1;
        let answer = timeout(patience, self.exchange(frame, parts, has_tags)).await;
        let answer = answer.map_err(|_| Error::unavailable("a broker did not respond in time"))??;
        self.used = Instant::now();
        let mut fields = Fields::new(answer, R::header_version(version) >= 2);
        read(&mut fields).map_err(|_| {
            Error::new(Code::Corrupt, "could not decode a broker's response")
                .with_detail(format!("The request had API key {} and version {version}.", R::KEY))
        })
    }

    /// Encodes a request frame: length, header and body. The length includes `parts`.
    fn frame<R: Request>(
        &self,
        version: i16,
        body: impl FnOnce(&mut BytesMut) -> io::Result<()>,
        parts: &[Bytes],
    ) -> io::Result<BytesMut> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation)
            .with_client_id(Some(self.client_id.clone()));
        let mut frame = BytesMut::with_capacity(256);
        frame.put_u32(0);
        header.encode(&mut frame, R::header_version(version)).map_err(io::Error::other)?;
        body(&mut frame)?;
        let length =
            i32::try_from(frame.len() - 4 + parts.iter().map(Bytes::len).sum::<usize>()).map_err(io::Error::other)?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        Ok(frame)
    }

    /// Sends a frame and returns the body of the response.
    async fn exchange(&mut self, frame: BytesMut, parts: &[Bytes], has_tags: bool) -> Result<Bytes> {
        self.send(&frame, parts).await.map_err(lost)?;
        drop(frame);
        let answer = self.receive().await?;
        let mut header = Fields::new(answer.slice(..4), false);
        if header.i32().ok() != Some(self.correlation) {
            return Err(Error::new(Code::Corrupt, "a broker's response has the wrong correlation id"));
        }
        // Newer headers end with tagged fields, although Kafka defines none yet.
        let mut rest = Fields::new(answer.slice(4..), has_tags);
        rest.end().map_err(|_| Error::new(Code::Corrupt, "could not decode a broker's response"))?;
        Ok(rest.into_rest())
    }

    async fn send(&mut self, frame: &[u8], parts: &[Bytes]) -> io::Result<()> {
        let mut slices = vec![IoSlice::new(frame)];
        slices.extend(parts.iter().map(|part| IoSlice::new(part)));
        let mut unsent = slices.as_mut_slice();
        while !unsent.is_empty() {
            let written = self.stream.write_vectored(unsent).await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            IoSlice::advance_slices(&mut unsent, written);
        }
        self.stream.flush().await
    }

    async fn receive(&mut self) -> Result<Bytes> {
        let length = self.stream.read_i32().await.map_err(lost)?;
        let Some(length) = usize::try_from(length).ok().filter(|length| (4..=RESPONSE_BYTES_MAX).contains(length))
        else {
            return Err(Error::new(Code::Corrupt, "the response is not from a Kafka broker")
                .with_detail(format!("Its declared length is {length} bytes.")));
        };
        let mut answer = BytesMut::with_capacity(length);
        while answer.len() < length {
            let left = length - answer.len();
            if self.stream.read_buf(&mut (&mut answer).limit(left)).await.map_err(lost)? == 0 {
                return Err(lost(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        Ok(answer.freeze())
    }

    /// Fetches the broker's supported API versions. Tries ApiVersions version 3, then version 0, which every broker
    /// supports.
    async fn learn_versions(&mut self) -> Result<()> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("weir"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        // The connection timeout already bounds this request.
        let patience = Duration::from_secs(3600);
        // A broker without version 3 replies in version 0, and only the error code has the same encoding in both.
        const UNSUPPORTED_VERSION: i16 = 35;
        let answer = self.call(&request, 3, patience, |fields| match fields.clone().i16()? {
            UNSUPPORTED_VERSION => Ok((UNSUPPORTED_VERSION, Versions::default())),
            _ => answers::versions(fields, 3),
        });
        let (mut code, mut versions) = answer.await?;
        if code == UNSUPPORTED_VERSION {
            let oldest = ApiVersionsRequest::default();
            (code, versions) = self.call(&oldest, 0, patience, |fields| answers::versions(fields, 0)).await?;
        }
        check(code, || "could not get the broker's API versions".to_owned())?;
        self.versions = versions;
        Ok(())
    }
}

/// Converts the I/O error of a connection that was lost or could not be established.
fn lost(error: io::Error) -> Error {
    if let Some(rejection) = tls::rejected_client(&error) {
        return rejection;
    }
    let detail = if error.kind() == io::ErrorKind::UnexpectedEof {
        "the broker has closed it".to_owned()
    } else {
        error.to_string()
    };
    Error::unavailable("the connection was lost").with_detail(detail)
}
