//! A client that leaves no state in the server's session, so that it works through a pooler in transaction mode.
//!
//! Such a pooler can run each transaction on another server connection, which other clients use too. The client therefore
//! prepares no statements, and applies its settings with `SET LOCAL` in the message that starts a transaction. The server
//! runs all statements of a message in one transaction, which a `BEGIN` among them keeps open.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use weir_types::{Error, Result};

use super::wire::{DataRow, WireConnection, error_response, malformed, take};
use super::{CLIENT_ENCODING, SESSION_SETTINGS, open_stream};
use crate::{ConnectionSettings, Dialect};

/// The bytes between the name and the type of a column in a row description, and those after the type.
const BEFORE_TYPE: usize = 6;
const AFTER_TYPE: usize = 8;

/// A connection that remains usable after a statement has failed or its rows have been abandoned.
pub(crate) struct StatelessClient {
    connection: WireConnection,
    parameters: BTreeMap<&'static str, String>,
    search_path: Option<String>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Idle,
    InTransaction,
    /// The response to the last request has not been read to its end.
    Responding,
}

impl StatelessClient {
    pub(crate) async fn connect(settings: &ConnectionSettings) -> Result<Self> {
        // The server decodes a message before it runs any `SET`. Poolers keep track of this startup parameter.
        let connection =
            WireConnection::start(open_stream(settings, None).await?, settings, &[CLIENT_ENCODING]).await?;
        let role = settings.is_replica.then_some(("session_replication_role", "replica"));
        let parameters =
            SESSION_SETTINGS.into_iter().chain(role).map(|(name, value)| (name, value.to_owned())).collect();
        Ok(Self { connection, parameters, search_path: settings.search_path.clone(), state: State::Idle })
    }

    /// Sets a parameter in all transactions that begin from now on.
    pub(crate) fn set(&mut self, name: &'static str, value: impl ToString) {
        self.parameters.insert(name, value.to_string());
    }

    /// Sends statements. Only the last of them may end a transaction.
    pub(crate) async fn send(&mut self, sql: &str) -> Result<()> {
        while self.state == State::Responding {
            self.next_message().await?;
        }
        if std::mem::replace(&mut self.state, State::Responding) == State::InTransaction {
            return self.connection.start_query(sql).await;
        }
        let literal = |text: &str| Dialect::Postgres.literal(text);
        let mut request: String =
            self.parameters.iter().map(|(name, value)| format!("SET LOCAL {name}={};", literal(value))).collect();
        // This comes last, because the isolation level must be set before the first query.
        if let Some(path) = &self.search_path {
            request += &format!("SELECT set_config('search_path', {}, true);", literal(path));
        }
        request += sql;
        self.connection.start_query(&request).await
    }

    /// Runs statements and discards their results.
    pub(crate) async fn execute(&mut self, sql: &str) -> Result<()> {
        self.send(sql).await?;
        while self.next_result().await?.is_some() {}
        Ok(())
    }

    /// Returns the next row of the `COPY … TO STDOUT` that has been sent.
    pub(crate) async fn next_copied_row(&mut self) -> Result<Option<Bytes>> {
        while let Some((tag, body)) = self.next_result().await? {
            if tag == b'd' {
                return Ok(Some(body));
            }
        }
        Ok(None)
    }

    /// Runs a query and returns its rows.
    pub(super) async fn text_rows(&mut self, query: &str) -> Result<Vec<Vec<Option<String>>>> {
        self.send(query).await?;
        let mut rows = Vec::new();
        while let Some((tag, body)) = self.next_result().await? {
            match tag {
                // The preceding rows belong to the settings.
                b'T' => rows.clear(),
                b'D' => rows.push(text_values(&DataRow(body))?),
                _ => {}
            }
        }
        Ok(rows)
    }

    /// Runs a query and returns the name and the type's OID of each column.
    pub(super) async fn columns(&mut self, query: &str) -> Result<Vec<(String, u32)>> {
        self.send(query).await?;
        let mut description = Bytes::new();
        while let Some((tag, body)) = self.next_result().await? {
            if tag == b'T' {
                description = body;
            }
        }
        parse_columns(&description)
    }

    /// Returns the next message of the response, or `None` after the last one.
    async fn next_result(&mut self) -> Result<Option<(u8, Bytes)>> {
        if self.state != State::Responding {
            return Ok(None);
        }
        match self.next_message().await? {
            // The server's hints concern SQL that the user has not written.
            (b'E', body) => Err(Error { hint: None, ..error_response(&body) }),
            message => Ok(Some(message)),
        }
    }

    async fn next_message(&mut self) -> Result<(u8, Bytes)> {
        let reader = &mut self.connection.reader;
        loop {
            if let Some((tag, body)) = reader.buffered_or_error()? {
                if tag == b'Z' {
                    self.state = if body.starts_with(b"I") { State::Idle } else { State::InTransaction };
                }
                return Ok((tag, body));
            }
            reader.fill().await?;
        }
    }
}

fn text_values(row: &DataRow) -> Result<Vec<Option<String>>> {
    let mut values = Vec::new();
    row.split(&mut values)?;
    Ok(values.into_iter().map(|value| value.map(|bytes| String::from_utf8_lossy(bytes).into_owned())).collect())
}

fn parse_columns(mut description: &[u8]) -> Result<Vec<(String, u32)>> {
    let mut columns = Vec::new();
    for _ in 0..u16::from_be_bytes(take(&mut description)?) {
        let length = memchr::memchr(0, description).ok_or_else(malformed)?;
        let name = String::from_utf8_lossy(&description[..length]).into_owned();
        description.advance(length + 1);
        take::<BEFORE_TYPE>(&mut description)?;
        columns.push((name, u32::from_be_bytes(take(&mut description)?)));
        take::<AFTER_TYPE>(&mut description)?;
    }
    Ok(columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_row_description_is_an_error() {
        let message = [b"\0\x01id\0".as_slice(), &[9; BEFORE_TYPE], &[0, 0, 0, 23], &[9; AFTER_TYPE]].concat();
        assert_eq!(parse_columns(&message).unwrap(), [("id".to_owned(), 23)]);
        assert!((0..message.len()).all(|length| parse_columns(&message[..length]).is_err()));
    }
}
