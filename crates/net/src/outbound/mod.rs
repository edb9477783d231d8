//! Connections to servers outside the cluster, such as Kafka brokers, token endpoints and schema registries.
//!
//! Users choose these addresses, so every such connection is opened by [`connect`], or to an address from
//! [`resolve`]. This guarantees the following:
//!
//! - The host name is resolved once, and only addresses that the [`HostPolicy`] allows are dialled. A [`Proxy`] resolves it again.
//! - No port of a Weir process on this machine is dialled. That process would take the connection for a local admin's.
//! - The connection carries neither the certificate nor the token of this process.

mod client;
mod paced;
mod policy;
mod pool;
mod proxy;
mod retry;
mod url;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpStream, lookup_host};
use weir_types::{Code, Error, Result};

pub use self::client::{HttpClient, OUTBOUND_HEADER, Truncated};
pub use self::paced::{BacklogFlag, PacedStream, ReadPace};
pub use self::policy::HostPolicy;
pub use self::proxy::Proxy;
pub use self::retry::{Retry, jittered};
pub use self::url::HttpUrl;
use crate::{connect_plain, own_ports};

/// How long one address of a host is tried before the next one is tried alongside it.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(300);

/// How long a connection is silent before [`keep_alive`] probes it.
pub const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// Opens a TCP connection. The caller sets the deadline.
///
/// # Errors
/// `PERMISSION_DENIED` if the destination is not allowed, and `UNAVAILABLE` if it cannot be reached.
pub async fn connect(policy: &HostPolicy, host: &str, port: u16) -> Result<TcpStream> {
    connect_any(resolve(policy, host, port).await?).await.map_err(|error| unreachable_host(host, port, &error))
}

/// Returns the addresses of a host that may be dialled, for a client library that cannot accept an open connection. The
/// library must not resolve the name again.
///
/// # Errors
/// As for [`connect`].
pub async fn resolve(policy: &HostPolicy, host: &str, port: u16) -> Result<Vec<SocketAddr>> {
    let unreachable = |error: io::Error| unreachable_host(host, port, &error);
    let addresses = policy.select(host, lookup_host((host, port)).await.map_err(unreachable)?)?;
    for address in &addresses {
        if own_ports::contains(*address).map_err(unreachable)? {
            return Err(Error::new(Code::PermissionDenied, format!("port {port} of {host} belongs to Weir itself"))
                .with_hint("Use the address of the external system."));
        }
    }
    Ok(addresses)
}

/// Makes a connection detect a vanished peer, for protocols in which a response may take arbitrarily long.
///
/// # Errors
/// The error of the operating system.
pub fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    socket2::SockRef::from(stream).set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(KEEP_ALIVE))
}

fn unreachable_host(host: &str, port: u16, error: &io::Error) -> Error {
    Error::unavailable(format!("could not reach port {port} of {host}")).with_detail(error.to_string())
}

async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut remaining = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::ErrorKind::AddrNotAvailable.into();
    loop {
        attempts.extend(remaining.next().map(connect_plain));
        tokio::select! {
            attempt = attempts.next() => match attempt {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            },
            () = tokio::time::sleep(NEXT_ADDRESS_DELAY), if remaining.len() > 0 => {}
        }
    }
}
