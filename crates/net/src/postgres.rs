//! Accepts the connections of PostgreSQL clients, which ask for TLS in plaintext before they begin its handshake.

use std::io::{self, ErrorKind};
use std::time::Duration;

use futures::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::connection::Connection;
use crate::listener::Listener;
use crate::tls::Protocol;

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
const GSS_ENCRYPTION_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 48];
/// The pause before looking again at a first message that has partly arrived.
const PEEK_INTERVAL: Duration = Duration::from_millis(10);

/// Returns a listener's connections. The next message on each is a startup message or a cancel request.
pub fn incoming(listener: Listener) -> impl Stream<Item = Connection> + Send {
    listener.connections(Protocol::Postgres)
}

/// Answers the client's requests for encryption. Any other message stays unread.
pub(crate) async fn negotiate_encryption(stream: &mut TcpStream, has_tls: bool) -> io::Result<()> {
    // A client makes each of the two requests at most once.
    for _ in 0..2 {
        let mut request = [0; 8];
        loop {
            match stream.peek(&mut request).await? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                8 => break,
                _ => tokio::time::sleep(PEEK_INTERVAL).await,
            }
        }
        if request != SSL_REQUEST && request != GSS_ENCRYPTION_REQUEST {
            break;
        }
        stream.read_exact(&mut request).await?;
        if request == SSL_REQUEST && has_tls {
            return stream.write_all(b"S").await;
        }
        stream.write_all(b"N").await?;
    }
    Ok(())
}
