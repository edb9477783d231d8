//! The idle connections of an HTTP client.
//!
//! A connection enters the pool only after a complete response, and leaves it for one request at a time. A request that
//! fails or is cancelled drops its connection, so no request can receive the response to another.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::sync::{Arc, Weak};
use std::time::Duration;

use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Bytes;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use socket2::Socket;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::HttpUrl;

/// A connection is not reused after this time, because a firewall may have dropped it silently.
pub(super) const IDLE_TIME_MAX: Duration = Duration::from_secs(15);
pub(super) const IDLE_CONNECTIONS_MAX: usize = 32;
const READY_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) type BoxError = Box<dyn Error + Send + Sync>;
pub(super) type RequestBody = UnsyncBoxBody<Bytes, BoxError>;

/// Idle connections, with the most recently used one last.
#[derive(Debug, Default)]
pub(super) struct Pool(Mutex<Vec<IdleConnection>>);

#[derive(Debug)]
struct IdleConnection {
    origin: HttpUrl,
    connection: HttpConnection,
    since: Instant,
}

impl Pool {
    /// Removes and returns an open connection to `origin` that has been idle for less than `idle_max`.
    pub(super) async fn take(&self, origin: &HttpUrl, idle_max: Duration) -> Option<HttpConnection> {
        loop {
            let IdleConnection { mut connection, since, .. } = self.take_latest(origin, idle_max.max(IDLE_TIME_MAX))?;
            if since.elapsed() < idle_max && connection.is_ready().await && connection.is_open() {
                return Some(connection);
            }
        }
    }

    /// Closes the connections that are older than `expiry`, and removes the most recent one to `origin`.
    fn take_latest(&self, origin: &HttpUrl, expiry: Duration) -> Option<IdleConnection> {
        let mut idle = self.0.lock();
        idle.retain(|entry| entry.since.elapsed() < expiry && !entry.connection.sender.is_closed());
        let index = idle.iter().rposition(|entry| entry.origin == *origin)?;
        Some(idle.remove(index))
    }

    /// Adds a connection whose last response is complete. A full pool closes its oldest connection.
    pub(super) fn put(&self, origin: HttpUrl, connection: HttpConnection, capacity: usize) {
        let mut idle = self.0.lock();
        if idle.len() >= capacity {
            idle.remove(0);
        }
        idle.push(IdleConnection { origin, connection, since: Instant::now() });
    }
}

/// An HTTP/1.1 connection. Dropping it closes the socket.
#[derive(Debug)]
pub(super) struct HttpConnection {
    pub(super) sender: SendRequest<RequestBody>,
    /// A duplicate of the socket. The driver owns it, so that both are closed together.
    socket: Weak<Socket>,
    _driver: AbortOnDropHandle<()>,
}

impl HttpConnection {
    /// Starts HTTP on `stream`, which reads and writes a duplicate of `socket`.
    pub(super) async fn start(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        socket: Socket,
    ) -> io::Result<Self> {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        let owned = Arc::new(socket);
        let socket = Arc::downgrade(&owned);
        let driver = tokio::spawn(async move {
            let _reported_by_the_sender = connection.await;
            drop(owned);
        });
        Ok(Self { sender, socket, _driver: AbortOnDropHandle::new(driver) })
    }

    /// Waits briefly for the previous request to end. A server can respond before it has read the whole request, and
    /// might never read the rest.
    async fn is_ready(&mut self) -> bool {
        matches!(timeout(READY_TIMEOUT, self.sender.ready()).await, Ok(Ok(())))
    }

    /// Asks the kernel whether the server has closed the connection, which the driver may not have noticed yet. Any
    /// input on an idle connection, such as a TLS alert, announces its end.
    fn is_open(&self) -> bool {
        let Some(socket) = self.socket.upgrade() else { return false };
        socket.peek(&mut [MaybeUninit::uninit()]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}
