//! Reserves ports for tests that stop listening and later listen on the same port again.
//!
//! Without a reservation, the kernel may assign an unused port to any socket that asks for a free port or opens a
//! connection, and other tests do both constantly.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::{TcpListener, TcpSocket};

/// A port of this machine that nobody else is given as long as this is held, whether somebody listens there or not. Who names it may
/// listen on it, as servers do that are told their address.
#[derive(Debug)]
pub struct Port {
    address: SocketAddr,
    /// Bound to the port, and never listening. Elsewhere than on Linux, this would keep others from listening there.
    _held: Option<TcpSocket>,
}

impl Port {
    /// Any that is free.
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

    /// Where it is.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Listens on it until the listener is dropped.
    ///
    /// # Errors
    /// If somebody does so already.
    pub async fn listen(&self) -> io::Result<TcpListener> {
        TcpListener::bind(self.address).await
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn a_port_is_listened_on_and_left_and_listened_on_again() {
        let port = Port::reserve().unwrap();
        let refused = async || TcpStream::connect(port.address()).await.unwrap_err().kind();
        for _ in 0..3 {
            assert_eq!(refused().await, io::ErrorKind::ConnectionRefused);
            let listener = port.listen().await.unwrap();
            let (connected, accepted) = tokio::join!(TcpStream::connect(port.address()), listener.accept());
            drop((connected.unwrap(), accepted.unwrap()));
        }
    }
}
