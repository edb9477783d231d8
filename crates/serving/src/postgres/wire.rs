//! Reads and writes the messages of one connection. Output is buffered until the client has to see it.

use std::io::{self, ErrorKind};

use bytes::{Buf, BytesMut};
use pgwire::messages::response::{ErrorResponse, NoticeResponse};
use pgwire::messages::{DecodeContext, Message, PgWireFrontendMessage, ProtocolVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use weir_net::Connection;

use super::prepared::STALE_STATEMENT;
use crate::error::StatementError;

/// The maximum size of a message before the login, which fits a token with many claims.
const LOGIN_BYTES_MAX: usize = 32 << 10;
const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// The amount of output at which it is sent without being asked for.
const FLUSH_BYTES: usize = 64 << 10;
const READ_BYTES: usize = 8 << 10;

#[derive(Debug)]
pub(super) struct Wire {
    connection: Connection,
    input: BytesMut,
    pub(super) output: BytesMut,
    context: DecodeContext,
    message_bytes_max: usize,
}

impl Wire {
    pub(super) fn new(connection: Connection) -> Self {
        let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        context.awaiting_frontend_ssl = false;
        Self {
            connection,
            input: BytesMut::new(),
            output: BytesMut::new(),
            context,
            message_bytes_max: LOGIN_BYTES_MAX,
        }
    }

    /// Admits the larger messages of a client that has logged in.
    pub(super) fn end_login(&mut self) {
        self.message_bytes_max = MESSAGE_BYTES_MAX;
    }

    /// Returns the next message. Before it waits, it sends the buffered output.
    ///
    /// # Errors
    /// `InvalidData` for a malformed or oversized message, and other kinds if the client has gone.
    pub(super) async fn receive(&mut self) -> io::Result<PgWireFrontendMessage> {
        loop {
            // Only the first message has no type.
            let start = usize::from(!self.context.awaiting_frontend_startup);
            if self
                .input
                .get(start..start + 4)
                .is_some_and(|mut length| length.get_u32() as usize > self.message_bytes_max)
            {
                return Err(io::Error::new(
                    ErrorKind::InvalidData,
                    format!("a message has more than {} bytes", self.message_bytes_max),
                ));
            }
            let decoded = PgWireFrontendMessage::decode(&mut self.input, &self.context);
            if let Some(message) = decoded.map_err(|error| io::Error::new(ErrorKind::InvalidData, error.to_string()))? {
                self.context.awaiting_frontend_startup = false;
                self.flush_if_full().await?;
                return Ok(message);
            }
            self.flush().await?;
            self.read().await?;
        }
    }

    async fn read(&mut self) -> io::Result<()> {
        self.input.reserve(READ_BYTES);
        if self.connection.read_buf(&mut self.input).await? == 0 {
            Err(ErrorKind::UnexpectedEof.into())
        } else {
            Ok(())
        }
    }

    /// Waits until the client has disconnected. Its messages stay in the buffer. Cancel safe.
    pub(super) async fn disconnected(&mut self) {
        while self.input.len() < MESSAGE_BYTES_MAX {
            if self.read().await.is_err() {
                return;
            }
        }
        std::future::pending().await
    }

    pub(super) fn send(&mut self, message: &impl Message) {
        let length = self.output.len();
        if let Err(error) = message.encode(&mut self.output) {
            tracing::warn!(%error, "could not encode a message");
            self.output.truncate(length);
        }
    }

    /// Sends an error whose `severity` is `ERROR`, or `FATAL` if the connection ends.
    pub(super) fn send_error(&mut self, severity: &str, failure: &StatementError) {
        let error = failure.report();
        let mut fields = fields(severity, failure.state().0, &error.message);
        fields.extend(error.detail.as_deref().map(|detail| (b'D', field_text(detail))));
        fields.extend(error.hint.as_deref().map(|hint| (b'H', field_text(hint))));
        // Some drivers recognise this error by the function of PostgreSQL that reports it.
        fields.extend((error.message == STALE_STATEMENT).then(|| (b'R', "RevalidateCachedQuery".to_owned())));
        self.send(&ErrorResponse::new(fields));
    }

    pub(super) fn send_notice(&mut self, message: &str) {
        self.send(&NoticeResponse::new(fields("NOTICE", "00000", message)));
    }

    pub(super) fn send_warning(&mut self, message: &str) {
        self.send(&NoticeResponse::new(fields("WARNING", "01000", message)));
    }

    /// Sends the remaining output and ends the connection. Clients report an error if TLS is not ended properly.
    pub(super) async fn close(&mut self) -> io::Result<()> {
        self.flush().await?;
        self.connection.shutdown().await
    }

    pub(super) async fn flush_if_full(&mut self) -> io::Result<()> {
        if self.output.len() >= FLUSH_BYTES { self.flush().await } else { Ok(()) }
    }

    pub(super) async fn flush(&mut self) -> io::Result<()> {
        if self.output.is_empty() {
            return Ok(());
        }
        self.connection.write_all_buf(&mut self.output).await?;
        self.connection.flush().await
    }
}

fn fields(severity: &str, state: &str, message: &str) -> Vec<(u8, String)> {
    vec![
        (b'S', severity.to_owned()),
        (b'V', severity.to_owned()),
        (b'C', state.to_owned()),
        (b'M', field_text(message)),
    ]
}

/// Shortens a text that may quote a long value, and replaces the character that would end its field.
pub(super) fn field_text(text: &str) -> String {
    format!("{text:.2000}").replace('\0', "\u{fffd}")
}
