//! A socket that collects a sender's many small writes into few reads.
//!
//! Every packet for a socket that is registered with the runtime wakes the runtime's thread, even if no task is reading.
//! This socket is therefore registered only while an operation is waiting for it.

mod pace;

use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};

pub use pace::{BacklogFlag, ReadPace};

/// The size of one read is limited, because the buffer must be initialised first.
const READ_BYTES_MAX: usize = 64 << 10;

/// A TCP stream that pauses its reads for an interval whenever it has consumed all available input.
pub struct PacedStream {
    socket: std::net::TcpStream,
    pace: ReadPace,
    /// The bytes that have been read since the last pause.
    burst_bytes: usize,
    pause: Option<Pin<Box<Sleep>>>,
    /// A registered duplicate of the socket, while a read is waiting.
    waiting_reader: Option<TcpStream>,
    /// A registered duplicate of the socket, while a write is waiting.
    waiting_writer: Option<TcpStream>,
}

impl PacedStream {
    /// Wraps a connected socket.
    ///
    /// # Errors
    /// If the socket cannot be deregistered from the runtime.
    pub fn new(socket: TcpStream, pace: ReadPace) -> io::Result<Self> {
        Ok(Self {
            socket: socket.into_std()?,
            pace,
            burst_bytes: 0,
            pause: None,
            waiting_reader: None,
            waiting_writer: None,
        })
    }

    fn register(&self) -> io::Result<TcpStream> {
        TcpStream::from_std(self.socket.try_clone()?)
    }
}

impl AsyncRead for PacedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        // Without the budget, a sender that is always ahead would keep the other tasks from running.
        let budget = ready!(tokio::task::coop::poll_proceed(cx));
        let wanted = buffer.remaining().min(READ_BYTES_MAX);
        let count = loop {
            if let Some(reader) = &self.waiting_reader {
                ready!(reader.poll_read_ready(cx))?;
                self.waiting_reader = None;
            }
            match self.socket.read(buffer.initialize_unfilled_to(wanted)) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.waiting_reader = Some(self.register()?),
                read => break read?,
            }
        };
        budget.made_progress();
        buffer.advance(count);
        self.burst_bytes += count;
        if count < wanted {
            let bytes = std::mem::take(&mut self.burst_bytes);
            self.pause = Some(Box::pin(sleep(self.pace.pause_after(bytes))));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PacedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            if let Some(writer) = &self.waiting_writer {
                ready!(writer.poll_write_ready(cx))?;
                self.waiting_writer = None;
            }
            match self.socket.write(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.waiting_writer = Some(self.register()?),
                written => return Poll::Ready(written),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.socket.shutdown(Shutdown::Write))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    async fn pair(interval: Duration) -> (PacedStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (
            PacedStream::new(socket, ReadPace::new(interval, BacklogFlag::default())).unwrap(),
            listener.accept().await.unwrap().0,
        )
    }

    #[tokio::test]
    async fn only_a_read_that_empties_the_socket_delays_the_next_one() {
        let (mut paced, mut peer) = pair(Duration::from_hours(1)).await;
        let mut bytes = [0; 2];
        assert!(paced.read(&mut bytes).now_or_never().is_none());
        peer.write_all(b"abc").await.unwrap();
        assert_eq!(paced.read(&mut bytes).await.unwrap(), 2);
        assert_eq!(paced.read(&mut bytes).await.unwrap(), 1);
        peer.write_all(b"d").await.unwrap();
        assert!(paced.read(&mut bytes).now_or_never().is_none());
        assert!(paced.waiting_reader.is_none());
    }

    #[tokio::test]
    async fn more_data_than_the_socket_buffers_hold_passes_in_both_directions() {
        let (paced, peer) = pair(Duration::from_millis(1)).await;
        let sent: Vec<u8> = (0..=250).cycle().take(16 << 20).collect();
        let (mut reader, mut writer) = tokio::io::split(paced);
        let (mut from, mut to) = peer.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from, &mut to).await });
        let receiving = tokio::spawn(async move {
            let mut received = Vec::new();
            reader.read_to_end(&mut received).await.map(|_| received)
        });
        writer.write_all(&sent).await.unwrap();
        writer.shutdown().await.unwrap();
        assert!(receiving.await.unwrap().unwrap() == sent);
    }
}
