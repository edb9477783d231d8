//! Reserves ports for tests that stop listening and later listen on the same port again.
//!
//! Without a reservation, the kernel may assign an unused port to any socket that asks for a free port or opens a
//! connection, and other tests do both constantly.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::{TcpListener, TcpSocket};

/// A reserved local port. While this is held, the OS does not assign the port to others, even if nothing listens on it.
/// A server can still bind it explicitly.
#[derive(Debug)]
pub struct Port {
    address: SocketAddr,
    /// A socket that is bound but never listens. Only used on Linux: elsewhere it would prevent others from listening.
    _held: Option<TcpSocket>,
}

impl Port {
    /// Reserves a free port.
    ///
    /// # Errors
    /// If there is none.
    pub fn reserve() -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        let address = socket.local_addr()?;
        Ok(Self { address, _held: cfg!(target_os = "linux").then_some(socket) })
    }

    /// Returns the reserved address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Listens on the port until the listener is dropped.
    ///
    /// # Errors
    /// If the port already has a listener.
    pub async fn listen(&self) -> io::Result<TcpListener> {
        TcpListener::bind(self.address).await
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}
