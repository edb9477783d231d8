//! Accepts incoming connections and identifies the [`Peer`] of each.
//!
//! One port serves both TLS and plaintext, distinguished by the first byte. Probes and local admins do not need TLS,
//! and other plaintext clients get an error from the service that they call.
//!
//! Invariant: no connection waits for another connection's handshake.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::Stream;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use weir_types::{Code, Error, Result};

use crate::connection::Connection;
use crate::holder;
use crate::limits::OriginLimits;
use crate::name::NodeName;
use crate::own_ports::PortMarker;
use crate::peer::Peer;
use crate::rates::Rates;
use crate::security::Secured;
use crate::tls::Protocol;

/// The pause after `accept` fails, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The time that a client has to complete its handshake and start sending.
const GREETING_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of connections, excluding those of nodes and local admins. Without certificates, all connections
/// count.
const CONNECTIONS_MAX: usize = 16_384;
/// Maximum number of such connections from one address or local user.
const ORIGIN_CONNECTIONS_MAX: usize = 1024;
/// The rate and burst limits on new connections per origin, since each may require a TLS handshake.
const CONNECTIONS_PER_SECOND: u32 = 500;
const CONNECTIONS_BURST: u32 = 4096;
/// The first byte of a TLS handshake. No HTTP request starts with it.
const HANDSHAKE: u8 = 22;

/// A listening socket with optional TLS.
#[derive(Debug)]
pub struct Listener {
    pub(crate) marker: Option<PortMarker>,
    pub(crate) socket: TcpListener,
    pub(crate) secured: Option<Secured>,
    greeting_timeout: Duration,
}

/// Creates a plaintext listener.
impl From<TcpListener> for Listener {
    fn from(socket: TcpListener) -> Self {
        Self { marker: None, socket, secured: None, greeting_timeout: GREETING_TIMEOUT }
    }
}

impl Listener {
    /// Listens on `address`, given as `host:port`. Port 0 selects any free port. `key` is the address's configuration
    /// key, for error hints.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the port is in use, or `INVALID_ARGUMENT` if the address does not belong to this
    /// machine.
    pub async fn bind(key: &str, address: &str, secured: Option<&Secured>) -> Result<Self> {
        let socket = TcpListener::bind(address).await.map_err(|error| {
            let message = format!("could not listen on {address}");
            let (code, hint) = match error.kind() {
                ErrorKind::AddrInUse => (
                    Code::FailedPrecondition,
                    format!(
                        "Another process uses that port. Stop it, or choose another with --set {key}=HOST:PORT; \
                         port 0 selects a free port."
                    ),
                ),
                ErrorKind::PermissionDenied => (
                    Code::FailedPrecondition,
                    format!("Ports below 1024 need privileges; choose another with --set {key}=HOST:PORT."),
                ),
                _ => (Code::InvalidArgument, format!("{key} must be HOST:PORT with an address of this machine.")),
            };
            Error::new(code, message).with_detail(error.to_string()).with_hint(hint)
        })?;
        let marker = socket.local_addr().and_then(PortMarker::new).map_err(|error| {
            Error::io(format!("could not register {address} as a port of Weir"), &error)
                .with_hint("The process must be allowed to create Unix sockets (AF_UNIX).")
        })?;
        Ok(Self { marker: Some(marker), secured: secured.cloned(), ..socket.into() })
    }

    /// Returns the local address.
    ///
    /// # Errors
    /// `IO` if the address cannot be read.
    pub fn address(&self) -> Result<SocketAddr> {
        self.socket.local_addr().map_err(|error| Error::io("could not get a listener's local address", &error))
    }

    /// Returns whether the listener has certificates.
    pub fn is_secured(&self) -> bool {
        self.secured.is_some()
    }

    /// Returns the stream of accepted connections. It never fails: while `accept` fails, for example with too many open
    /// files, new clients wait.
    pub(crate) fn connections(self, protocol: Protocol) -> impl Stream<Item = Connection> + Send {
        let Self { marker, socket, secured, greeting_timeout } = self;
        // Without certificates, nodes cannot be exempted, and a per-origin limit could block a machine with many slots.
        let origin_max = if secured.is_some() { ORIGIN_CONNECTIONS_MAX } else { CONNECTIONS_MAX };
        let places = OriginLimits::new(CONNECTIONS_MAX, origin_max);
        let rates = Rates::new(CONNECTIONS_PER_SECOND, CONNECTIONS_BURST);
        let handshaker =
            Arc::new(Handshaker { rates, secured, protocol, greeting_timeout, places, refusals: AtomicU64::new(0) });
        futures::stream::unfold(
            (marker, socket, handshaker, JoinSet::new()),
            |(marker, socket, handshaker, mut greetings)| async move {
                loop {
                    tokio::select! {
                        biased;
                        Some(greeted) = greetings.join_next() => {
                            if let Ok(Some(connection)) = greeted {
                                return Some((connection, (marker, socket, handshaker, greetings)));
                            }
                        }
                        (stream, address) = next_connection(|| socket.accept(), || tokio::time::sleep(ACCEPT_PAUSE)) => {
                            greetings.spawn(handshaker.clone().admit(stream, address));
                        }
                    }
                }
            },
        )
    }
}

/// The admission checks and TLS handshake applied to every connection of a listener.
struct Handshaker {
    secured: Option<Secured>,
    protocol: Protocol,
    greeting_timeout: Duration,
    places: OriginLimits,
    rates: Rates,
    refusals: AtomicU64,
}

impl Handshaker {
    async fn admit(self: Arc<Self>, stream: TcpStream, address: SocketAddr) -> Option<Connection> {
        let deadline = Instant::now() + self.greeting_timeout;
        let (reason, why) = match tokio::time::timeout_at(deadline, Box::pin(self.greet(stream, address))).await {
            Ok(Ok(connection)) if self.protocol == Protocol::Grpc => {
                return Some(connection.with_preface_until(deadline));
            }
            Ok(Ok(connection)) => return Some(connection),
            Ok(Err(error)) if error.kind() == ErrorKind::QuotaExceeded => ("limit", "too many connections".to_owned()),
            Ok(Err(error)) if error.kind() == ErrorKind::InvalidData => {
                let cause = error.get_ref().and_then(|inner| inner.downcast_ref());
                ("tls", cause.map_or_else(|| error.to_string(), crate::tls::describe))
            }
            // A port probe sends no data, so this does not count as a rejection.
            Ok(Err(_)) | Err(_) => return None,
        };
        metrics::counter!("weir_connections_refused_total", "reason" => reason).increment(1);
        let refusals = self.refusals.fetch_add(1, Ordering::Relaxed) + 1;
        if refusals.is_power_of_two() {
            tracing::warn!(%address, why, refusals, "connection refused");
        }
        None
    }

    async fn greet(&self, mut stream: TcpStream, address: SocketAddr) -> io::Result<Connection> {
        // Ignore a failure, which only delays small messages.
        let _late = stream.set_nodelay(true);
        let mut peer = Peer {
            address,
            secured: self.secured.is_some(),
            tls: false,
            node: None,
            os_user: None,
            lifetime: Default::default(),
        };
        if self.secured.as_ref().is_some_and(|secured| secured.trusts_local_users) {
            peer.os_user = holder::of(&stream).await;
        }
        let place = match peer.is_local_admin() {
            true => None,
            false if !self.rates.admit(&peer, Instant::now().into_std()) => return Err(ErrorKind::QuotaExceeded.into()),
            false => Some(self.places.take(&peer, 1).ok_or(ErrorKind::QuotaExceeded)?),
        };
        if self.protocol == Protocol::Postgres {
            crate::postgres::negotiate_encryption(&mut stream, self.secured.is_some()).await?;
        }
        let mut first = [0];
        let config = match &self.secured {
            Some(secured) if stream.peek(&mut first).await? == 1 && first == [HANDSHAKE] => {
                secured.tls.current().server(self.protocol).ok_or(ErrorKind::Unsupported)?
            }
            _ => return Ok(Connection::new(Box::new(stream), peer, place)),
        };
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        peer.tls = true;
        peer.node = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).and_then(NodeName::of);
        let place = place.filter(|_| peer.node.is_none());
        Ok(Connection::new(Box::new(stream), peer, place))
    }
}

/// Retries `accept` until it succeeds. Pauses after errors, since a busy loop would slow the tasks that could free
/// resources.
async fn next_connection<C, A, P>(accept: impl Fn() -> A, pause: impl Fn() -> P) -> C
where
    A: Future<Output = io::Result<C>>,
    P: Future<Output = ()>,
{
    let mut failures = 0_u32;
    loop {
        match accept().await {
            Ok(connection) => return connection,
            // Only this client has disconnected, so retry immediately.
            Err(error) if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset) => {}
            Err(error) => {
                failures = failures.saturating_add(1);
                if failures.is_power_of_two() {
                    tracing::warn!(%error, failures, "could not accept a connection");
                }
                pause().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_taken_port_is_explained_with_the_key_to_change() {
        let first = Listener::bind("rpc.address", "127.0.0.1:0", None).await.unwrap();
        let taken = first.address().unwrap().to_string();
        let error = Listener::bind("rpc.address", &taken, None).await.unwrap_err();
        assert_eq!(error.code, Code::FailedPrecondition);
        assert_eq!(error.message, format!("could not listen on {taken}"));
        assert!(error.hint.unwrap().contains("--set rpc.address="));
        assert_eq!(Listener::bind("rpc.address", "nonsense", None).await.unwrap_err().code, Code::InvalidArgument);
    }

    #[tokio::test]
    async fn accept_backs_off_when_file_descriptors_run_out() {
        use std::cell::{Cell, RefCell};

        let no_room = || Err(io::Error::from_raw_os_error(rustix::io::Errno::MFILE.raw_os_error()));
        let gone = Err(io::Error::from(ErrorKind::ConnectionAborted));
        let answers = RefCell::new(vec![Ok("a connection"), gone, no_room(), no_room()]);
        let pauses = Cell::new(0);
        let accept = || std::future::ready(answers.borrow_mut().pop().unwrap());
        let pause = || {
            pauses.set(pauses.get() + 1);
            std::future::ready(())
        };
        assert_eq!(next_connection(accept, pause).await, "a connection");
        assert_eq!(pauses.get(), 2);
    }

    #[tokio::test]
    async fn connections_send_small_messages_at_once_and_are_closed_beyond_the_limit() {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let places = OriginLimits::new(1, 1);
        let rates = Rates::new(1, 1);
        let refusals = AtomicU64::new(0);
        let handshaker = Handshaker {
            secured: None,
            protocol: Protocol::Http,
            greeting_timeout: Duration::from_hours(1),
            places,
            rates,
            refusals,
        };
        let handshaker = Arc::new(handshaker);
        let connect = async || {
            let client = TcpStream::connect(socket.local_addr().unwrap()).await.unwrap();
            let (stream, address) = socket.accept().await.unwrap();
            let same = socket2::SockRef::from(&stream).try_clone().unwrap();
            let admitted = handshaker.clone().admit(stream, address).await;
            assert!(same.tcp_nodelay().unwrap());
            (client, admitted)
        };
        let (_client, first) = connect().await;
        let (mut client, second) = connect().await;
        assert!(first.is_some() && second.is_none());
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        drop(first);
        assert!(connect().await.1.is_some());
    }

    #[tokio::test]
    async fn a_connection_without_a_complete_greeting_times_out() {
        let listener = Listener::bind("rpc.address", "127.0.0.1:0", None).await.unwrap();
        let mut client = TcpStream::connect(listener.address().unwrap()).await.unwrap();
        client.write_all(b"PRI * ").await.unwrap();
        let mut connections =
            Box::pin(Listener { greeting_timeout: Duration::ZERO, ..listener }.connections(Protocol::Grpc));
        let ended = connections.next().await.unwrap().read_to_end(&mut Vec::new()).await;
        assert_eq!(ended.unwrap_err().kind(), ErrorKind::TimedOut);
    }
}
