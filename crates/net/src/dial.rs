//! Outgoing connections to nodes, with peer verification and client credentials.
//!
//! Invariants:
//! - If a CA is configured, no request is sent until the peer has proved that it is the expected node or a local
//!   admin's process.
//! - A token is sent only over TLS or loopback.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use rustls::pki_types::ServerName;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Endpoint;
use weir_types::{Error, Result};

use crate::connection::Connection;
use crate::holder;
use crate::name::{NodeName, Whom};
use crate::peer::Peer;
use crate::tls::{Files, Tls};

/// The default timeout for connecting, including the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const AUTHORIZATION: &str = "authorization";

// Hints for when the peer is reachable but one side does not trust the other.
const OTHER_NODE: &str = "Check the address, and that each server uses the certificate issued for its own name.";
const NO_TLS: &str = "Check the address. Either all servers of a cluster use certificates, or none does; `weir certificates` \
     creates them.";
const OTHER_CA: &str = "Both ends must trust the same CA (security.ca, or --ca), and their certificates must be issued by it and \
     be valid according to both clocks.";

/// The process-wide credentials. A process acts as one node or user on all of its connections.
static OWN: RwLock<Credentials> = RwLock::new(Credentials::NONE);

/// The trusted CA, and the certificate or token that outgoing connections present.
#[derive(Clone, Debug)]
pub struct Credentials {
    pub(crate) tls: Option<Arc<Tls>>,
    pub(crate) token: Option<AsciiMetadataValue>,
    pub(crate) trusts_local_users: bool,
}

impl Credentials {
    /// Credentials without TLS or a token.
    pub const NONE: Self = Self { tls: None, token: None, trusts_local_users: true };

    /// Returns the process-wide credentials.
    pub fn own() -> Self {
        OWN.read().clone()
    }

    /// Installs these as the process-wide credentials.
    pub fn install(self) {
        *OWN.write() = self;
    }

    /// Creates credentials for a TLS client that trusts the CA in the file `ca`.
    ///
    /// # Errors
    /// `IO` or `INVALID_ARGUMENT`, with the name of the file.
    pub fn trusting(ca: &Path) -> Result<Self> {
        Ok(Self { tls: Some(Arc::new(Tls::open(Files { ca: ca.to_owned(), own: None })?)), ..Self::NONE })
    }

    /// Adds a bearer token.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the token contains invalid characters.
    pub fn with_token(self, token: &str) -> Result<Self> {
        let mut token: AsciiMetadataValue = format!("Bearer {}", token.trim()).parse().map_err(|_| {
            Error::invalid("the token contains invalid characters").with_hint("A token is one line of ASCII.")
        })?;
        token.set_sensitive(true);
        Ok(Self { token: Some(token), ..self })
    }
}

/// A gRPC channel to a node that reconnects as needed. A connection error is reported as the source of the call's
/// status.
pub type Channel = InterceptedService<tonic::transport::Channel, Bearer>;

/// An interceptor that adds the bearer token to calls without an authorization header.
#[derive(Clone, Debug)]
pub struct Bearer(Option<AsciiMetadataValue>);

impl Interceptor for Bearer {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status> {
        if let Some(token) = self.0.as_ref().filter(|_| !request.metadata().contains_key(AUTHORIZATION)) {
            request.metadata_mut().insert(AUTHORIZATION, token.clone());
        }
        Ok(request)
    }
}

/// A builder for a connection to a node.
#[derive(Clone, Debug)]
pub struct Dial {
    endpoint: Box<Endpoint>,
    target: Target,
}

#[derive(Clone, Debug)]
struct Target {
    whom: Whom,
    /// `host:port`.
    address: String,
    credentials: Credentials,
    timeout: Duration,
}

impl Dial {
    /// Prepares a connection to `whom` with the process-wide credentials. `address` is `host:port` or a URL.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the address is malformed.
    pub fn new(whom: impl Into<Whom>, address: &str) -> Result<Self> {
        let whom = whom.into();
        let malformed =
            || Error::invalid(format!("{address:?} is not a valid address for {whom}")).with_hint("Write HOST:PORT.");
        let bare = address.split_once("://").map_or(address, |(_, bare)| bare);
        let endpoint = Endpoint::from_shared(format!("http://{bare}")).map_err(|_| malformed())?;
        let host = endpoint.uri().host().ok_or_else(malformed)?;
        let address = format!("{host}:{}", endpoint.uri().port_u16().unwrap_or(80));
        let target = Target { whom, address, credentials: Credentials::own(), timeout: CONNECT_TIMEOUT };
        Ok(Self { endpoint: Box::new(endpoint), target })
    }

    /// Overrides the credentials.
    #[must_use]
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.target.credentials = credentials;
        self
    }

    /// Sets the connection timeout.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.target.timeout = timeout;
        self
    }

    /// Sets the interval and timeout of the keepalive pings that are sent while calls are open.
    #[must_use]
    pub fn keepalive(mut self, interval: Duration, timeout: Duration) -> Self {
        *self.endpoint = self.endpoint.http2_keep_alive_interval(interval).keep_alive_timeout(timeout);
        self
    }

    /// Sets the HTTP/2 flow control windows, in bytes per stream and per connection.
    #[must_use]
    pub fn windows(mut self, stream: u32, connection: u32) -> Self {
        *self.endpoint = self.endpoint.initial_stream_window_size(stream).initial_connection_window_size(connection);
        self
    }

    /// Connects immediately.
    ///
    /// # Errors
    /// `UNAVAILABLE`, with the target node, its address, the cause and a hint.
    pub async fn connect(&self) -> Result<Channel> {
        let connected = Box::pin(self.endpoint.connect_with_connector(self.connector())).await;
        let channel = connected.map_err(|error| {
            let first: &(dyn std::error::Error + 'static) = &error;
            let causes = || std::iter::successors(Some(first), |cause| cause.source());
            let own = causes().find_map(|cause| cause.downcast_ref::<Error>()).cloned();
            own.unwrap_or_else(|| self.target.unreachable(causes().last().unwrap_or(first)))
        })?;
        Ok(InterceptedService::new(channel, self.target.bearer()))
    }

    /// Returns whether a connection failed because one side did not trust the other, although the peer was reachable.
    pub fn is_distrust(error: &Error) -> bool {
        error.hint.as_deref().is_some_and(|hint| [OTHER_NODE, NO_TLS, OTHER_CA].contains(&hint))
    }

    /// Returns a channel that connects on its first call. This method still requires a tokio runtime.
    pub fn lazy(&self) -> Channel {
        InterceptedService::new(self.endpoint.connect_with_connector_lazy(self.connector()), self.target.bearer())
    }

    fn connector(&self) -> tower::util::BoxService<hyper::Uri, TokioIo<Connection>, Error> {
        let target = Arc::new(self.target.clone());
        tower::util::BoxService::new(tower::service_fn(move |_| {
            let target = target.clone();
            async move {
                let late = |_| target.unreachable(format!("no response within {} ms", target.timeout.as_millis()));
                tokio::time::timeout(target.timeout, target.open()).await.map_err(late)?.map(TokioIo::new)
            }
        }))
    }
}

impl Target {
    fn bearer(&self) -> Bearer {
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
        let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        Bearer(self.credentials.token.clone().filter(|_| self.credentials.tls.is_some() || is_loopback))
    }

    async fn open(&self) -> Result<Connection> {
        let (stream, peer) = self.open_plain().await?;
        let Some(tls) = &self.credentials.tls else { return Ok(Connection::new(Box::new(stream), peer, None)) };
        let handshake = async {
            let connector = TlsConnector::from(tls.current().client.clone());
            let mut stream = connector.connect(ServerName::from(peer.address.ip()), stream).await?;
            // A server rejects a client certificate only after the handshake, so wait for its first bytes.
            stream.fill_buf().await?;
            Ok::<_, io::Error>(stream)
        };
        let stream = match handshake.await {
            Ok(stream) => stream,
            Err(error) => {
                return match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
                    Some(rustls::Error::InvalidMessage(_)) => self.open_to_local_admin(&peer).await,
                    Some(refusal) => Err(self.distrust(refusal)),
                    None => Err(self.unreachable(error)),
                };
            }
        };
        match stream.get_ref().1.peer_certificates().and_then(<[_]>::first).and_then(NodeName::of) {
            Some(node) if self.whom.includes(&node) => {
                Ok(Connection::new(Box::new(stream), Peer { tls: true, node: Some(node), ..peer }, None))
            }
            node => {
                let node = node.map_or_else(|| "no node".to_owned(), |node| node.to_string());
                Err(self
                    .unreachable(format!("the server at that address has the certificate of {node}"))
                    .with_hint(OTHER_NODE))
            }
        }
    }

    async fn open_plain(&self) -> Result<(TcpStream, Peer)> {
        let stream = connect_plain(&self.address).await.map_err(|error| self.unreachable(error))?;
        let address = stream.peer_addr().map_err(|error| self.unreachable(error))?;
        Ok((
            stream,
            Peer {
                address,
                secured: self.credentials.tls.is_some(),
                tls: false,
                node: None,
                os_user: None,
                lifetime: Default::default(),
            },
        ))
    }

    /// Connects to a plaintext server if it runs as a local admin, mirroring the trust that listeners give to local
    /// admins.
    async fn open_to_local_admin(&self, found: &Peer) -> Result<Connection> {
        if self.credentials.trusts_local_users && found.is_loopback() {
            let (stream, peer) = self.open_plain().await?;
            // The server's socket has no owner until it is accepted, so wait for its first byte.
            stream.peek(&mut [0]).await.map_err(|error| self.unreachable(error))?;
            let peer = Peer { os_user: holder::of(&stream).await, ..peer };
            if peer.is_local_admin() {
                return Ok(Connection::new(Box::new(stream), peer, None));
            }
        }
        Err(self.unreachable("the server at that address does not use TLS").with_hint(NO_TLS))
    }

    fn distrust(&self, refusal: &rustls::Error) -> Error {
        let why = match refusal {
            rustls::Error::AlertReceived(alert) => {
                format!("the server rejected the certificate of this process: {alert:?}")
            }
            other => crate::tls::describe(other),
        };
        self.unreachable(why).with_hint(OTHER_CA)
    }

    fn unreachable(&self, why: impl ToString) -> Error {
        let Self { whom, address, .. } = self;
        let hint = match whom {
            Whom::Node(NodeName::Store) => {
                "Check that weir-store is running there. JobManagers and their jobs get its address from \
                 store_address (--store)."
            }
            _ => "Check that it is running, and that this machine can reach it at that address.",
        };
        Error::unavailable(format!("could not reach {whom} at {address}")).with_detail(why.to_string()).with_hint(hint)
    }
}

/// Opens an unauthenticated plaintext TCP connection, for example to probe whether a server is listening.
///
/// # Errors
/// The operating system's error if the connection fails.
pub async fn connect_plain(address: impl tokio::net::ToSocketAddrs) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    // On loopback, a socket occasionally connects to itself if nothing is listening on the port.
    if stream.local_addr()? == stream.peer_addr()? {
        return Err(ErrorKind::ConnectionRefused.into());
    }
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_tls_a_token_does_not_leave_the_machine() {
        let sent = |address| {
            let credentials = Credentials::NONE.with_token("secret\n").unwrap();
            assert!(!format!("{credentials:?}").contains("secret"));
            Dial::new(Whom::JobManagers, address).unwrap().credentials(credentials).target.bearer().0.is_some()
        };
        assert_eq!(["127.0.0.1:1", "http://localhost:1/", "[::1]:1"].map(sent), [true; 3]);
        assert_eq!(["192.0.2.1:1", "localhost.example:1", "127.0.0.1@example:1"].map(sent), [false; 3]);
    }
}
