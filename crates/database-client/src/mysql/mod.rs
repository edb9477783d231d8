//! Connects to MySQL and MariaDB, and classifies their errors.
//!
//! The client library opens its own socket. It receives only addresses that the table's host policy has approved, never
//! switches to a Unix socket, and has no handler through which a server could request a local file.

mod catalog;

use std::net::{IpAddr, SocketAddr};

use mysql_async::{ClientIdentity, Conn, DriverError, IoError, OptsBuilder, SslOpts};
use weir_net::outbound;
use weir_types::{Code, Error, Result};

pub use self::catalog::describe;
use crate::ColumnDescription;
use crate::settings::{ConnectionSettings, TlsMode, read_pem};

/// The fixed `sql_mode` enables backslash escapes and rejects values that do not fit. The long write timeout lets a
/// result wait for a job under backpressure.
const SETUP: &str = "SET NAMES utf8mb4, time_zone = '+00:00', sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO', \
                     autocommit = 1, net_write_timeout = 86400";

/// The start of a sum that overflows unless its second operand is 0. MySQL has no function that raises an error.
const OVERFLOW: &str = "18446744073709551615 + ";

/// Connects, logs in and sets the session to UTF-8 and UTC.
///
/// # Errors
/// `PERMISSION_DENIED` if the host is not allowed, `UNAUTHENTICATED` if TLS or the login fails, and a retryable error if
/// the server cannot be reached.
pub async fn connect(settings: &ConnectionSettings) -> Result<Conn> {
    settings.in_time(Box::pin(open(settings))).await
}

async fn open(settings: &ConnectionSettings) -> Result<Conn> {
    let approved = outbound::resolve(&settings.policy, &settings.host, settings.port).await?;
    let options = OptsBuilder::default()
        .ip_or_hostname(&settings.host)
        .tcp_port(settings.port)
        .resolved_ips(Some(approved.iter().map(SocketAddr::ip).collect::<Vec<IpAddr>>()))
        .prefer_socket(false)
        .tcp_keepalive(Some(outbound::KEEP_ALIVE))
        .user(Some(&settings.user))
        .pass(settings.password.as_ref())
        .db_name(settings.database.as_ref())
        .init([SETUP].into_iter().chain(settings.is_replica.then_some("SET foreign_key_checks = 0")).collect());
    let tls = tls_options(settings).await?;
    let connected = match Conn::new(options.clone().ssl_opts(tls)).await {
        Err(mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer)) if settings.tls == TlsMode::Prefer => {
            Conn::new(options).await
        }
        connected => connected,
    };
    connected.map_err(|failure| match failure {
        mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer) => {
            settings.tls_error("the server does not offer TLS")
        }
        mysql_async::Error::Io(IoError::Tls(cause)) => settings.tls_error(cause),
        mysql_async::Error::Io(IoError::Io(cause))
            if cause.get_ref().is_some_and(|inner| inner.is::<rustls::Error>()) =>
        {
            settings.tls_error(cause)
        }
        mysql_async::Error::Io(IoError::Io(cause)) => {
            Error::unavailable(format!("could not reach port {} of {}", settings.port, settings.host))
                .with_detail(cause.to_string())
        }
        other => error(other),
    })
}

async fn tls_options(settings: &ConnectionSettings) -> Result<Option<SslOpts>> {
    if settings.tls == TlsMode::Disable {
        return Ok(None);
    }
    let mut options = SslOpts::default()
        .with_danger_accept_invalid_certs(settings.tls < TlsMode::VerifyCa)
        .with_danger_skip_domain_validation(settings.tls < TlsMode::VerifyFull);
    if let Some(path) = &settings.root_certificates {
        let roots = read_pem(path).await?.into_bytes();
        options = options.with_root_certs(vec![roots.into()]).with_disable_built_in_roots(true);
    }
    if let Some((certificate, key)) = &settings.identity {
        let certificate = read_pem(certificate).await?.into_bytes();
        let key = read_pem(key).await?.into_bytes();
        options = options.with_client_identity(Some(ClientIdentity::new(certificate.into(), key.into())));
    }
    Ok(Some(options))
}

/// Closes a connection at once, even in the middle of a result.
///
/// A connection that is dropped inside a runtime first reads all pending rows, or waits forever for a server that hangs.
pub fn abort(connection: Conn) {
    // If no thread can be started, the connection is dropped here.
    let _detached = std::thread::Builder::new().name("mysql-abort".to_owned()).spawn(move || drop(connection));
}

/// See [`ColumnDescription::select_expression`].
pub fn select_expression(column: &ColumnDescription) -> String {
    column.select_expression()
}

/// Returns an expression that fails its statement with `ALREADY_EXISTS` unless `condition` is true.
pub fn conflict_unless(condition: &str) -> String {
    format!("{OVERFLOW}(NOT ({condition}))")
}

/// Converts an error of the client library. A message that may quote a value becomes the detail.
pub fn error(error: mysql_async::Error) -> Error {
    let reported = match error {
        mysql_async::Error::Server(reported) => reported,
        mysql_async::Error::Io(_)
        | mysql_async::Error::Driver(DriverError::ConnectionClosed | DriverError::PacketOutOfOrder) => {
            return Error::unavailable("the connection to MySQL was lost").with_detail(error.to_string());
        }
        other => return Error::invalid("the request to MySQL failed").with_detail(other.to_string()),
    };
    let code = match reported.code {
        // Lock wait and statement timeouts.
        1205 | 1969 | 3024 => Code::Timeout,
        // Write conflicts, connection limits, shutdown, network errors, deadlocks, read-only servers and killed sessions.
        1020 | 1040 | 1047 | 1053 | 1158..=1161 | 1203 | 1213 | 1290 | 1317 | 1836 | 1927 | 3169 | 4031 => {
            Code::Unavailable
        }
        1045 | 1130 | 1698 | 3159 => Code::Unauthenticated,
        1044 | 1142 | 1143 | 1227 => Code::PermissionDenied,
        1049 | 1146 => Code::NotFound,
        1062 => {
            let key = reported.message.rsplit_once(" for key ").map_or("of the table", |(_value, key)| key);
            return Error::new(
                Code::AlreadyExists,
                format!("MySQL reported a duplicate in the unique key {key} (error 1062)"),
            );
        }
        1690 if reported.message.contains(OVERFLOW) => {
            return Error::new(Code::AlreadyExists, "MySQL has a different row with the same value of a unique key");
        }
        1050 => Code::AlreadyExists,
        1114 | 1153 => Code::ResourceExhausted,
        1236 => Code::FailedPrecondition,
        number => {
            // Invalid data, a violated constraint, and an exception that a trigger has raised.
            let is_of_row = ["22", "23", "45"].iter().any(|class| reported.state.starts_with(class))
                || matches!(number, 1265 | 1366 | 3819);
            return crate::rejections::rejected("MySQL", &format!("error {number}"), is_of_row, reported.message);
        }
    };
    Error::new(code, format!("MySQL reported: {} (error {})", reported.message, reported.code))
}
