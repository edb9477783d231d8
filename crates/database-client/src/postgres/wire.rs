//! A minimal PostgreSQL connection for simple queries and replication commands, which `tokio-postgres` cannot send.
//!
//! Values are in text format and are not copied out of the receive buffer. After an error, the connection is unusable.

use bytes::{Buf, Bytes, BytesMut};
use futures::FutureExt;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use weir_types::{Code, Error, Result};

use super::{CLIENT_ENCODING, SESSION_SETTINGS, Stream, open_stream, server_error};
use crate::ConnectionSettings;

const BUFFER_BYTES: usize = 512 << 10;
/// The server cannot send a larger message.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// An authenticated connection.
pub struct WireConnection {
    pub(super) reader: MessageReader,
    pub(super) writer: WriteHalf<Stream>,
}

impl WireConnection {
    /// Connects with additional startup parameters, such as `replication`.
    ///
    /// # Errors
    /// If the server is unreachable or rejects the user.
    pub async fn connect(settings: &ConnectionSettings, parameters: &[(&str, &str)]) -> Result<Self> {
        Self::log_in(open_stream(settings, None).await?, settings, parameters).await
    }

    pub(super) async fn log_in(
        stream: Stream,
        settings: &ConnectionSettings,
        parameters: &[(&str, &str)],
    ) -> Result<Self> {
        Self::start(stream, settings, &[[CLIENT_ENCODING].as_slice(), SESSION_SETTINGS.as_slice(), parameters].concat())
            .await
    }

    /// Logs in with only the given parameters.
    pub(super) async fn start(
        stream: Stream,
        settings: &ConnectionSettings,
        parameters: &[(&str, &str)],
    ) -> Result<Self> {
        let (stream, writer) = tokio::io::split(stream);
        let mut connection = Self { reader: MessageReader { stream, buffer: BytesMut::new() }, writer };
        let mut all = vec![("user", settings.user.as_str()), ("application_name", "weir")];
        all.extend(settings.database.as_deref().map(|database| ("database", database)));
        all.extend_from_slice(parameters);
        connection.send(|message| frontend::startup_message(all, message)).await?;
        let login = tokio::time::timeout(settings.connect_timeout, connection.authenticate(settings)).await;
        login.map_err(|_| Error::unavailable("PostgreSQL did not complete the login in time"))??;
        Ok(connection)
    }

    async fn authenticate(&mut self, settings: &ConnectionSettings) -> Result<()> {
        let password = settings.password.as_deref().unwrap_or_default().as_bytes();
        let rejected = |error: std::io::Error| {
            Error::new(Code::Unauthenticated, "SCRAM authentication failed").with_detail(error.to_string())
        };
        let mut scram = None;
        loop {
            let (tag, mut body) = self.reader.next().await?;
            match tag {
                b'Z' if scram.is_none() => return Ok(()),
                b'Z' => return Err(malformed()),
                b'R' => {}
                _ => continue,
            }
            match u32::from_be_bytes(take(&mut body)?) {
                0 => {}
                3 => self.send(|message| frontend::password_message(password, message)).await?,
                5 => {
                    let hash = md5_hash(settings.user.as_bytes(), password, take(&mut body)?);
                    self.send(|message| frontend::password_message(hash.as_bytes(), message)).await?;
                }
                10 => {
                    let scram = scram.insert(ScramSha256::new(password, ChannelBinding::unsupported()));
                    self.send(|message| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), message))
                        .await?;
                }
                11 => {
                    let scram = scram.as_mut().ok_or_else(malformed)?;
                    scram.update(&body).map_err(rejected)?;
                    self.send(|message| frontend::sasl_response(scram.message(), message)).await?;
                }
                12 => scram.take().ok_or_else(malformed)?.finish(&body).map_err(rejected)?,
                _ => {
                    return Err(Error::new(
                        Code::Unsupported,
                        "PostgreSQL requests an unsupported authentication method",
                    )
                    .with_hint("Use scram-sha-256, md5, password or cert in pg_hba.conf."));
                }
            }
        }
    }

    async fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> std::io::Result<()>) -> Result<()> {
        let mut message = BytesMut::new();
        encode(&mut message).map_err(|error| Error::invalid(format!("invalid request to PostgreSQL: {error}")))?;
        self.writer.write_all(&message).await.map_err(lost)?;
        self.writer.flush().await.map_err(lost)
    }

    /// Sends statements, whose rows [`WireConnection::next_row`] returns.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the connection is lost.
    pub async fn start_query(&mut self, sql: &str) -> Result<()> {
        self.send(|message| frontend::query(sql, message)).await
    }

    /// Returns the next row, or `None` after the last one.
    ///
    /// # Errors
    /// If a statement fails or the connection is lost.
    pub async fn next_row(&mut self) -> Result<Option<DataRow>> {
        loop {
            match self.reader.next().await? {
                (b'D', body) => return Ok(Some(DataRow(body))),
                (b'Z', _) => return Ok(None),
                _ => {}
            }
        }
    }

    /// Runs statements, and returns the values of their last row, if any. NULL becomes an empty string.
    ///
    /// # Errors
    /// If a statement fails or the connection is lost.
    pub async fn query_row(&mut self, sql: &str) -> Result<Vec<String>> {
        self.start_query(sql).await?;
        let mut last = None;
        while let Some(row) = self.next_row().await? {
            last = Some(row);
        }
        let mut values = Vec::new();
        if let Some(row) = &last {
            row.split(&mut values)?;
        }
        Ok(values.iter().map(|value| String::from_utf8_lossy(value.unwrap_or_default()).into_owned()).collect())
    }
}

/// A row of a query's result.
pub struct DataRow(pub(super) Bytes);

impl DataRow {
    /// Returns the encoded size.
    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Replaces the contents of `values` with the row's values.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` if the row is truncated.
    pub fn split<'a>(&'a self, values: &mut Vec<Option<&'a [u8]>>) -> Result<()> {
        values.clear();
        let mut rest = &self.0[..];
        for _ in 0..u16::from_be_bytes(take(&mut rest)?) {
            values.push(take_value(&mut rest)?);
        }
        Ok(())
    }
}

/// Splits the server's output into messages.
pub(super) struct MessageReader {
    stream: ReadHalf<Stream>,
    buffer: BytesMut,
}

impl MessageReader {
    pub(super) async fn next(&mut self) -> Result<(u8, Bytes)> {
        loop {
            if let Some(message) = self.buffered()? {
                return Ok(message);
            }
            self.fill().await?;
        }
    }

    /// Returns the tag and the body of the next message, if it has arrived. An error response becomes an error.
    pub(super) fn buffered(&mut self) -> Result<Option<(u8, Bytes)>> {
        match self.buffered_or_error()? {
            Some((b'E', body)) => Err(error_response(&body)),
            message => Ok(message),
        }
    }

    /// Like [`MessageReader::buffered`], but returns an error response like any other message.
    pub(super) fn buffered_or_error(&mut self) -> Result<Option<(u8, Bytes)>> {
        let Some([tag, length @ ..]) = self.buffer.first_chunk::<5>().copied() else { return Ok(None) };
        let length = u32::from_be_bytes(length) as usize;
        if !(4..=MESSAGE_BYTES_MAX).contains(&length) {
            return Err(malformed());
        }
        if self.buffer.len() <= length {
            return Ok(None);
        }
        self.buffer.advance(5);
        Ok(Some((tag, self.buffer.split_to(length - 4).freeze())))
    }

    /// Waits for input, and reads as much as is available and fits.
    pub(super) async fn fill(&mut self) -> Result<()> {
        // Messages share the buffer, so a reservation usually allocates a new one.
        if self.buffer.capacity() - self.buffer.len() < BUFFER_BYTES / 8 {
            self.buffer.reserve(BUFFER_BYTES);
        }
        if self.stream.read_buf(&mut self.buffer).await.map_err(lost)? == 0 {
            return Err(lost(std::io::ErrorKind::UnexpectedEof.into()));
        }
        // TLS returns one record at a time. The next call reports a closed connection.
        while self.buffer.len() < BUFFER_BYTES
            && matches!(self.stream.read_buf(&mut self.buffer).now_or_never(), Some(Ok(1..)))
        {}
        Ok(())
    }
}

pub(super) fn error_response(body: &[u8]) -> Error {
    let field = |kind: u8| {
        let value = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[kind]));
        value.map(|value| String::from_utf8_lossy(value).into_owned())
    };
    let state = field(b'C').unwrap_or_default();
    let mut error = server_error(&state, &field(b'M').unwrap_or_default());
    // No replication slot is free, perhaps because of another job's temporary slot.
    if state == "53400" {
        error.code = Code::Unavailable;
    }
    match field(b'H') {
        Some(hint) => error.with_hint(hint),
        None => error,
    }
}

/// Removes `N` bytes from the front of a message.
#[inline]
pub(super) fn take<const N: usize>(input: &mut impl Buf) -> Result<[u8; N]> {
    let bytes = *input.chunk().first_chunk().ok_or_else(malformed)?;
    input.advance(N);
    Ok(bytes)
}

/// Removes a value and its length from the front of a message. A negative length means NULL.
fn take_value<'a>(input: &mut &'a [u8]) -> Result<Option<&'a [u8]>> {
    let Ok(length) = usize::try_from(i32::from_be_bytes(take(input)?)) else { return Ok(None) };
    input.split_off(..length).map(Some).ok_or_else(malformed)
}

/// Returns the error for a message that violates the protocol.
pub fn malformed() -> Error {
    Error::new(Code::MalformedRecord, "PostgreSQL sent a malformed or unexpected message")
}

fn lost(error: std::io::Error) -> Error {
    Error::unavailable("the connection to PostgreSQL was lost").with_detail(error.to_string())
}
