//! The sockets that a server shares with a child process: a listener that outlives the child's restarts, and a private
//! gRPC connection that no other process can reach.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use futures::{Stream, StreamExt, stream};
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint};

use crate::listener::Listener;
use crate::own_ports::PortMarker;
use crate::security::Secured;

/// The flow control window of the private connection. It is so large that slow calls cannot use it up for the others.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
const STREAM_WINDOW_BYTES: u32 = 256 << 10;

/// A listening socket whose connections a child process accepts. Clients wait while no child runs.
#[derive(Debug)]
pub struct SharedListener {
    _marker: Option<PortMarker>,
    socket: std::net::TcpListener,
}

impl SharedListener {
    /// Stops accepting connections in this process.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn new(listener: Listener) -> io::Result<Self> {
        Ok(Self { _marker: listener.marker, socket: listener.socket.into_std()? })
    }

    /// Waits until a client is waiting to be accepted.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn has_client(&self) -> io::Result<()> {
        // Tokio offers this wait only for streams. A listening socket is readable when it has a connection.
        tokio::net::TcpStream::from_std(self.descriptor()?.into())?.readable().await
    }

    /// Returns a descriptor for the child, which passes it to [`inherited_listener`].
    ///
    /// # Errors
    /// The operating system's error.
    pub fn descriptor(&self) -> io::Result<OwnedFd> {
        Ok(self.socket.try_clone()?.into())
    }
}

/// Returns the listener that the parent has shared.
///
/// # Errors
/// The operating system's error.
pub fn inherited_listener(descriptor: OwnedFd, secured: Option<Secured>) -> io::Result<Listener> {
    let mut listener = Listener::from(tokio::net::TcpListener::from_std(descriptor.into())?);
    listener.secured = secured;
    Ok(listener)
}

/// Returns a gRPC channel to a child, and the descriptor that the child passes to [`parent_connection`].
///
/// # Errors
/// The operating system's error.
pub fn channel() -> io::Result<(Channel, OwnedFd)> {
    let (own, other) = UnixStream::pair()?;
    let mut unused = Some(asynchronous(own)?);
    let connector = tower::service_fn(move |_| {
        std::future::ready(unused.take().map(TokioIo::new).ok_or(io::Error::from(ErrorKind::BrokenPipe)))
    });
    let endpoint = Endpoint::from_static("http://child")
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES);
    Ok((endpoint.connect_with_connector_lazy(connector), other.into()))
}

/// Returns the parent's connection as the only one that a gRPC server ever receives.
///
/// # Errors
/// The operating system's error.
pub fn parent_connection(descriptor: OwnedFd) -> io::Result<impl Stream<Item = io::Result<tokio::net::UnixStream>>> {
    Ok(stream::iter([Ok(asynchronous(descriptor.into())?)]).chain(stream::pending()))
}

fn asynchronous(socket: UnixStream) -> io::Result<tokio::net::UnixStream> {
    socket.set_nonblocking(true)?;
    tokio::net::UnixStream::from_std(socket)
}
