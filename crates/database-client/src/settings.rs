//! Derives the address, the login and the TLS settings of a connection from the options of a table.

use std::time::Duration;

use percent_encoding::percent_decode_str;
use tokio::io::AsyncReadExt;
use weir_connector_kinds::jdbc::{JdbcUrl, URL, certificate_files, driver_property, ignores_foreign_keys};
use weir_net::outbound::HostPolicy;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use crate::Dialect;

const CONNECT_TIMEOUT_MS: u64 = 30_000;
const PEM_BYTES_MAX: u64 = 4 << 20;

/// Driver properties that cannot be ignored, because they restrict which servers are trusted or supply a login.
const UNSUPPORTED_PROPERTIES: [&str; 7] = [
    "trustCertificateKeyStoreUrl",
    "clientCertificateKeyStoreUrl",
    "trustStore",
    "keyStore",
    "ssl.truststore",
    "ssl.keystore",
    "sslpassword",
];

/// The settings of connections to one database. The type has no `Debug`, because it contains the password.
#[derive(Clone, PartialEq, Eq)]
pub struct ConnectionSettings {
    /// The kind of database.
    pub dialect: Dialect,
    /// The host name or address.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The database to connect to.
    pub database: Option<String>,
    /// The user.
    pub user: String,
    /// The user's password.
    pub password: Option<String>,
    /// The time limit for connecting and logging in.
    pub connect_timeout: Duration,
    pub(crate) search_path: Option<String>,
    /// Whether writes [ignore foreign keys](ignores_foreign_keys), and in PostgreSQL triggers too.
    pub(crate) is_replica: bool,
    pub(crate) policy: HostPolicy,
    pub(crate) tls: TlsMode,
    pub(crate) root_certificates: Option<String>,
    /// The files of the client's certificate and key.
    pub(crate) identity: Option<(String, String)>,
}

/// The protection that a connection requires, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TlsMode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl ConnectionSettings {
    /// Reads the options `url`, `username` and `password` of a table whose secrets are resolved.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` or `UNSUPPORTED` for an invalid URL or driver property.
    pub fn from_url_options(table: &ConnectorSpec) -> Result<Self> {
        let url = JdbcUrl::parse(table.required(URL)?)?;
        let mut settings = Self::new(url.dialect, url.host, url.port, table)?;
        settings.database = Some(decode(url.database)).filter(|database| !database.is_empty());
        if let Some(limit @ 1..) = driver_property(table, &["connectTimeout"]).and_then(|limit| limit.parse().ok()) {
            settings.connect_timeout = match url.dialect {
                Dialect::Postgres => Duration::from_secs(limit),
                Dialect::MySql => Duration::from_millis(limit),
            };
        }
        Ok(settings)
    }

    /// Reads the connection options of a CDC table whose secrets are resolved.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` or `UNSUPPORTED` for an invalid option.
    pub fn from_host_options(dialect: Dialect, table: &ConnectorSpec) -> Result<Self> {
        let port = table.integer("port", dialect.default_port().into())?;
        let port = u16::try_from(port).map_err(|_| Error::invalid("option 'port' must be at most 65535"))?;
        let mut settings = Self::new(dialect, table.required("hostname")?, port, table)?;
        if dialect == Dialect::Postgres {
            settings.database = table.text("database-name").map(str::to_owned);
        }
        Ok(settings)
    }

    fn new(dialect: Dialect, host: &str, port: u16, table: &ConnectorSpec) -> Result<Self> {
        if let Some(name) = UNSUPPORTED_PROPERTIES.into_iter().find(|name| driver_property(table, &[name]).is_some()) {
            return Err(Error::new(Code::Unsupported, format!("the driver property {name} is not supported"))
                .with_hint("Name unencrypted PEM files with sslrootcert, sslcert and sslkey."));
        }
        if driver_property(table, &["channelBinding"]) == Some("require") {
            return Err(Error::new(Code::Unsupported, "channel binding is not supported")
                .with_hint("Authenticate the server with sslmode=verify-full instead."));
        }
        let [root_certificates, certificate, key] = certificate_files(table).map(|path| path.map(str::to_owned));
        if certificate.is_some() != key.is_some() {
            return Err(Error::invalid("the driver properties sslcert and sslkey must be given together"));
        }
        let property = |name| driver_property(table, &[name]).map(decode);
        let user = table.text("username").map(str::to_owned).or_else(|| property("user"));
        Ok(Self {
            dialect,
            host: host.to_owned(),
            port,
            database: None,
            user: user.ok_or_else(|| {
                Error::invalid("no database user is specified").with_hint("Set the option 'username'.")
            })?,
            password: table.text("password").map(str::to_owned).or_else(|| property("password")),
            connect_timeout: Duration::from_millis(table.duration_ms("connect.timeout", CONNECT_TIMEOUT_MS)?),
            search_path: property("currentSchema"),
            is_replica: ignores_foreign_keys(table),
            policy: HostPolicy::of(table)?,
            tls: match tls_mode(table)? {
                TlsMode::Prefer | TlsMode::Require if root_certificates.is_some() => TlsMode::VerifyCa,
                mode => mode,
            },
            root_certificates,
            identity: certificate.zip(key),
        })
    }

    /// Applies the connect timeout to `connecting`.
    pub(crate) async fn in_time<T>(&self, connecting: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::time::timeout(self.connect_timeout, connecting).await.unwrap_or_else(|_| {
            Err(Error::new(Code::Timeout, format!("port {} of {} did not respond in time", self.port, self.host)))
        })
    }

    pub(crate) fn tls_error(&self, cause: impl ToString) -> Error {
        Error::new(Code::Unauthenticated, format!("could not set up TLS with port {} of {}", self.port, self.host))
            .with_detail(cause.to_string())
            .with_hint("Check sslmode, and name the server's certificate authority with sslrootcert.")
    }
}

fn tls_mode(table: &ConnectorSpec) -> Result<TlsMode> {
    if let Some(mode) = driver_property(table, &["sslmode", "ssl.mode", "ssl-mode"]) {
        return match mode.to_ascii_lowercase().replace('_', "-").as_str() {
            "disable" | "disabled" => Ok(TlsMode::Disable),
            "allow" | "prefer" | "preferred" => Ok(TlsMode::Prefer),
            "require" | "required" | "trust" => Ok(TlsMode::Require),
            "verify-ca" => Ok(TlsMode::VerifyCa),
            "verify-full" | "verify-identity" => Ok(TlsMode::VerifyFull),
            _ => Err(Error::invalid("the driver property sslmode has an invalid value")
                .with_hint("Write disable, prefer, require, verify-ca or verify-full.")),
        };
    }
    let flag = |name| {
        driver_property(table, &[name])
            .map(|value| !["false", "no", "0"].contains(&value.to_ascii_lowercase().as_str()))
    };
    let is_mariadb = table.text(URL).is_some_and(|url| url.trim_start().starts_with("jdbc:mariadb:"));
    let trusts_all = flag("trustServerCertificate") == Some(true)
        || driver_property(table, &["sslfactory"]).is_some_and(|class| class.ends_with("NonValidatingFactory"));
    Ok(if flag("useSSL") == Some(false) {
        TlsMode::Disable
    } else if flag("ssl") == Some(true) || (is_mariadb && flag("useSSL") == Some(true)) {
        if trusts_all { TlsMode::Require } else { TlsMode::VerifyFull }
    } else if flag("verifyServerCertificate") == Some(true) {
        TlsMode::VerifyCa
    } else if flag("requireSSL") == Some(true) {
        TlsMode::Require
    } else {
        TlsMode::Prefer
    })
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

pub(crate) async fn read_pem(path: &str) -> Result<String> {
    let mut text = String::new();
    let read = async { tokio::fs::File::open(path).await?.take(PEM_BYTES_MAX).read_to_string(&mut text).await };
    read.await.map_err(|error| Error::invalid(format!("could not read the PEM file {path}: {error}")))?;
    Ok(text)
}
