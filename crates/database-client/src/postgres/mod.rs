//! Connects to PostgreSQL and classifies its errors.

mod catalog;
mod client;
pub(crate) mod copy;
pub mod pgoutput;
pub mod replication;
mod tls;
pub mod wire;

use std::error::Error as _;
use std::ops::{Deref, DerefMut};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};
use weir_net::outbound::{PacedStream, ReadPace};
use weir_types::{Code, Error, Result};

pub use self::catalog::describe;
pub(crate) use self::client::StatelessClient;
pub use self::copy::copy_fields;
use crate::{ConnectionSettings, Dialect};

const CLIENT_ENCODING: (&str, &str) = ("client_encoding", "UTF8");

/// The settings that determine the text form of values. Every transaction whose values are decoded must have them.
const SESSION_SETTINGS: [(&str, &str); 5] = [
    ("DateStyle", "ISO"),
    ("TimeZone", "UTC"),
    ("IntervalStyle", "postgres"),
    ("extra_float_digits", "3"),
    ("bytea_output", "hex"),
];

/// A byte stream to a server.
pub trait Transport: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Transport for T {}

/// A socket, with TLS if it was negotiated.
pub type Stream = Box<dyn Transport>;

/// A client whose socket is closed when it is dropped, even while a statement is running.
pub struct Connection {
    client: Client,
    driver: AbortHandle,
}

impl Deref for Connection {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl DerefMut for Connection {
    fn deref_mut(&mut self) -> &mut Client {
        &mut self.client
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Opens a session of its own on the server, as change data capture requires.
///
/// # Errors
/// `PERMISSION_DENIED` if the host is not allowed, `UNAUTHENTICATED` if TLS or the login fails, `UNSUPPORTED` if the host is
/// a connection pooler, and a retryable error if the server cannot be reached.
pub async fn connect(settings: &ConnectionSettings) -> Result<Connection> {
    let mut config = Config::new();
    // The stream has negotiated TLS already.
    config.user(&settings.user).application_name("weir").ssl_mode(SslMode::Disable);
    config.password(settings.password.as_deref().unwrap_or_default());
    if let Some(database) = &settings.database {
        config.dbname(database);
    }
    // A pooler rejects or ignores these options, whereas a `SET` would affect its other clients.
    config.options(SESSION_SETTINGS.map(|(name, value)| format!("-c {name}={value}")).join(" "));
    let connecting = async {
        let (client, driver) = config.connect_raw(open_stream(settings, None).await?, NoTls).await.map_err(error)?;
        let connection = Connection { client, driver: tokio::spawn(driver).abort_handle() };
        let applied = "SELECT 1 FROM pg_settings WHERE name = 'bytea_output' AND source = 'client'";
        let messages = connection.simple_query(applied).await.map_err(error)?;
        if !messages.iter().any(|message| matches!(message, SimpleQueryMessage::Row(_))) {
            return Err(is_pooler());
        }
        if let Some(path) = &settings.search_path {
            let setup = format!("SELECT set_config('search_path', {}, false)", Dialect::Postgres.literal(path));
            connection.batch_execute(&setup).await.map_err(error)?;
        }
        Ok(connection)
    };
    settings.in_time(Box::pin(connecting)).await
}

fn is_pooler() -> Error {
    Error::new(Code::Unsupported, "changes cannot be captured through a connection pooler such as PgBouncer")
        .with_hint("Set 'hostname' and 'port' to those of the PostgreSQL server itself.")
}

/// Opens a socket and negotiates TLS. The caller sends the startup message.
/// With a `pace`, the socket is a [`PacedStream`].
async fn open_stream(settings: &ConnectionSettings, pace: Option<ReadPace>) -> Result<Stream> {
    let connecting = async {
        let socket = weir_net::outbound::connect(&settings.policy, &settings.host, settings.port).await?;
        weir_net::outbound::keep_alive(&socket).map_err(connection_lost)?;
        let socket: Stream = match pace {
            Some(pace) => Box::new(PacedStream::new(socket, pace).map_err(connection_lost)?),
            None => Box::new(socket),
        };
        tls::negotiate(socket, settings).await
    };
    settings.in_time(Box::pin(connecting)).await
}

/// Converts an error of the client library.
pub fn error(error: tokio_postgres::Error) -> Error {
    if let Some(reported) = error.as_db_error() {
        return server_error(reported.code().code(), reported.message());
    }
    match error.source() {
        Some(cause) if cause.is::<std::io::Error>() => connection_lost(cause),
        Some(cause) => {
            Error::invalid(format!("the request to PostgreSQL failed: {error}")).with_detail(cause.to_string())
        }
        None => connection_lost(&error),
    }
}

fn connection_lost(cause: impl ToString) -> Error {
    Error::unavailable("the connection to PostgreSQL was lost").with_detail(cause.to_string())
}

/// Converts an error that the server has reported. A message that may quote a value becomes the detail.
pub fn server_error(sqlstate: &str, message: &str) -> Error {
    let code = match (sqlstate.get(..2).unwrap_or_default(), sqlstate) {
        // PgBouncer reports all of its own errors as protocol violations.
        (_, "08P01") if message.starts_with("unsupported startup parameter") => return is_pooler(),
        (_, "08P01") if message.ends_with("authentication failed") => Code::Unauthenticated,
        (_, "08P01") if message.starts_with("no such database") => Code::NotFound,
        (_, "57014" | "55P03" | "25P03") => Code::Timeout,
        ("08" | "40" | "57", _) | (_, "53300" | "55006" | "25006") => Code::Unavailable,
        ("28", _) => Code::Unauthenticated,
        (_, "42501") if !message.contains("violates row-level security") => Code::PermissionDenied,
        (_, "3D000" | "3F000" | "42P01" | "42704") => Code::NotFound,
        (_, "42710" | "42P07" | "23505" | "23P01" | "21000") => Code::AlreadyExists,
        ("53" | "54", _) if sqlstate != "54000" => Code::ResourceExhausted,
        ("55" | "58" | "0A", _) => Code::FailedPrecondition,
        (class, _) => {
            // Invalid data, a violated constraint, check option or policy, a value that is too large for its index, and
            // an exception that a trigger has raised.
            let is_of_row = ["22", "23", "44"].contains(&class) || ["P0001", "42501", "54000"].contains(&sqlstate);
            return crate::rejections::rejected("PostgreSQL", &format!("SQLSTATE {sqlstate}"), is_of_row, message);
        }
    };
    Error::new(code, format!("PostgreSQL reported: {message} (SQLSTATE {sqlstate})"))
}
