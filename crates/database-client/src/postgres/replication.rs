//! Streams the changes of a logical replication slot.
//!
//! A separate task sends status updates, so the server keeps the connection however long the consumer pauses.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::BufMut;
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use weir_net::outbound::{BacklogFlag, ReadPace};
use weir_types::{Error, Result};

use super::pgoutput::{Message, send_time_ms};
use super::wire::{MessageReader, WireConnection, malformed};
use super::{Stream, open_stream};
use crate::{ConnectionSettings, Dialect};

const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// The server sends each change separately. A reader that has caught up waits this long, so that batches form.
const READ_INTERVAL: Duration = Duration::from_millis(4);
/// Changes that the server sends this long after their commit are a backlog.
const BACKLOG_AGE_MS: i64 = 1000;

/// Opens a connection that accepts replication commands.
///
/// # Errors
/// If the server is unreachable, or the user may not replicate.
pub async fn connect(settings: &ConnectionSettings) -> Result<WireConnection> {
    connect_paced(settings, BacklogFlag::default()).await
}

async fn connect_paced(settings: &ConnectionSettings, backlog: BacklogFlag) -> Result<WireConnection> {
    // The lock timeout ends a server process that still waits to create a slot after its client has gone.
    let parameters =
        [("replication", "database"), ("lock_timeout", "10min"), ("idle_in_transaction_session_timeout", "0")];
    WireConnection::log_in(
        open_stream(settings, Some(ReadPace::new(READ_INTERVAL, backlog))).await?,
        settings,
        &parameters,
    )
    .await
}

/// Formats a log sequence number (LSN) as PostgreSQL does.
pub fn format_lsn(lsn: u64) -> String {
    format!("{:X}/{:X}", lsn >> 32, lsn & 0xffff_ffff)
}

/// Parses an LSN such as `16/B374D848`.
///
/// # Errors
/// `MALFORMED_RECORD` for any other text.
pub fn parse_lsn(text: &str) -> Result<u64> {
    let half = |digits| u32::from_str_radix(digits, 16).map(u64::from).map_err(|_| malformed());
    let (high, low) = text.split_once('/').ok_or_else(malformed)?;
    Ok((half(high)? << 32) | half(low)?)
}

/// The positions that are reported to the server.
#[derive(Debug, Default)]
pub struct Feedback {
    received: AtomicU64,
    confirmed: AtomicU64,
}

impl Feedback {
    /// Lets the server discard the transactions that committed before `lsn`.
    pub fn confirm(&self, lsn: u64) {
        self.confirmed.fetch_max(lsn, Ordering::Relaxed);
    }
}

/// The output of a slot. Dropping it releases the slot.
pub struct ReplicationStream {
    reader: MessageReader,
    feedback: Arc<Feedback>,
    status_task: JoinHandle<std::io::Result<()>>,
    backlog: BacklogFlag,
    /// The commit time of the latest transaction.
    commit_time_ms: i64,
}

impl ReplicationStream {
    /// Starts with the first transaction that commits at or after `lsn`. If the slot has been confirmed beyond `lsn`, the
    /// server silently starts there, so the caller must check the slot afterwards.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the slot is in use, or the server's error.
    pub async fn start(settings: &ConnectionSettings, slot: &str, publication: &str, lsn: u64) -> Result<Self> {
        let backlog = BacklogFlag::default();
        let mut connection = connect_paced(settings, backlog.clone()).await?;
        let command = format!(
            "START_REPLICATION SLOT {} LOGICAL {} (proto_version '1', publication_names '{}')",
            Dialect::Postgres.quote(slot),
            format_lsn(lsn),
            Dialect::Postgres.quote(publication).replace('\'', "''"),
        );
        connection.start_query(&command).await?;
        let WireConnection { mut reader, writer } = connection;
        while reader.next().await?.0 != b'W' {}
        let feedback = Arc::<Feedback>::default();
        let status_task = tokio::spawn(send_status(writer, Arc::clone(&feedback)));
        Ok(Self { reader, feedback, status_task, backlog, commit_time_ms: i64::MAX })
    }

    /// Returns the handle through which positions are confirmed.
    pub fn feedback(&self) -> Arc<Feedback> {
        Arc::clone(&self.feedback)
    }

    /// Waits until more input has arrived.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the connection is lost.
    pub async fn receive(&mut self) -> Result<()> {
        self.reader.fill().await
    }

    /// Returns the next message, if it has been received.
    ///
    /// # Errors
    /// If the server reports an error or ends the stream.
    pub fn next_message(&mut self) -> Result<Option<Message>> {
        while let Some((tag, body)) = self.reader.buffered()? {
            match tag {
                b'd' => {
                    let sent_ms = send_time_ms(&body);
                    let message = Message::parse(body)?;
                    match message {
                        Message::Keepalive { sent_lsn } => self.feedback.received.store(sent_lsn, Ordering::Relaxed),
                        Message::Begin { commit_time_ms, .. } => self.commit_time_ms = commit_time_ms,
                        _ => {}
                    }
                    self.backlog.set(
                        sent_ms.is_some_and(|sent_ms| sent_ms.saturating_sub(self.commit_time_ms) > BACKLOG_AGE_MS),
                    );
                    return Ok(Some(message));
                }
                b'c' | b'C' => return Err(Error::unavailable("PostgreSQL has ended the replication stream")),
                _ => {}
            }
        }
        Ok(None)
    }
}

impl Drop for ReplicationStream {
    fn drop(&mut self) {
        self.status_task.abort();
    }
}

/// Sends pairs of status updates. A server that shuts down waits until the last reported flush position reaches the end
/// of its log, unless that position is zero. The second update therefore reports zero, which does not move the slot.
async fn send_status(mut writer: WriteHalf<Stream>, feedback: Arc<Feedback>) -> std::io::Result<()> {
    loop {
        let mut messages = Vec::new();
        for (flushed, wants_reply) in [(feedback.confirmed.load(Ordering::Relaxed), false), (0, true)] {
            messages.put_u8(b'd');
            messages.put_u32(38);
            messages.put_u8(b'r');
            // The written, flushed and applied positions, and the client's clock, which is informational.
            for field in [feedback.received.load(Ordering::Relaxed), flushed, flushed, 0] {
                messages.put_u64(field);
            }
            messages.put_u8(u8::from(wants_reply));
        }
        writer.write_all(&messages).await?;
        writer.flush().await?;
        sleep(STATUS_INTERVAL).await;
    }
}
