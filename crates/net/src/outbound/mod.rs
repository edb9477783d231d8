//! Connections to servers outside the cluster, such as Kafka brokers, token endpoints and schema registries.
//!
//! Users choose these addresses, so every such connection is opened by [`connect`], which guarantees the following:
//!
//! - The host name is resolved once, and only addresses that the [`HostPolicy`] allows are dialled.
//! - No port of a Weir process on this machine is dialled. That process would take the connection for a local admin's.
//! - The connection carries neither the certificate nor the token of this process.

mod client;
mod policy;
mod url;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpStream, lookup_host};
use weir_types::{Code, Error, Result};

pub use self::client::{HttpClient, OUTBOUND_HEADER};
pub use self::policy::{HOSTS_OPTION, HostPolicy};
pub use self::url::HttpUrl;
use crate::{connect_plain, own_ports};

/// How long one address of a host is tried before the next one is tried alongside it.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(300);

/// Opens a TCP connection. The caller sets the deadline.
///
/// # Errors
/// `PERMISSION_DENIED` if the destination is not allowed, and `UNAVAILABLE` if it cannot be reached.
pub async fn connect(policy: &HostPolicy, host: &str, port: u16) -> Result<TcpStream> {
    let unreachable = |error: io::Error| {
        Error::unavailable(format!("could not reach port {port} of {host}")).with_detail(error.to_string())
    };
    let addresses = policy.select(host, lookup_host((host, port)).await.map_err(unreachable)?)?;
    for address in &addresses {
        if own_ports::contains(*address).map_err(unreachable)? {
            return Err(Error::new(Code::PermissionDenied, format!("port {port} of {host} belongs to Weir itself"))
                .with_hint("Use the address of the external system."));
        }
    }
    connect_any(addresses).await.map_err(unreachable)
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
