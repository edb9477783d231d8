//! Parses `jdbc:` URLs and finds the driver properties of a table. No error quotes a URL, which may contain a password.

use percent_encoding::percent_decode_str;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::{Dialect, KIND, URL};

const SCHEMES: [(&str, Dialect); 3] =
    [("jdbc:postgresql://", Dialect::Postgres), ("jdbc:mysql://", Dialect::MySql), ("jdbc:mariadb://", Dialect::MySql)];

const FORM: &str = "Write jdbc:postgresql://HOST:PORT/DATABASE, jdbc:mysql://… or jdbc:mariadb://….";

/// The prefixes of the options in which CDC tables give driver properties.
const PROPERTY_PREFIXES: [&str; 2] = ["jdbc.properties.", "debezium.database."];

/// The parts of a URL. They are still percent-encoded.
#[derive(Clone, Copy)]
pub struct JdbcUrl<'a> {
    /// The kind of database.
    pub dialect: Dialect,
    /// The host name or address.
    pub host: &'a str,
    /// The port.
    pub port: u16,
    /// The database, which may be empty.
    pub database: &'a str,
    /// The URL up to the port.
    server: &'a str,
    login: Option<&'a str>,
    query: &'a str,
}

impl<'a> JdbcUrl<'a> {
    /// Parses a URL.
    ///
    /// # Errors
    /// `UNSUPPORTED` for another database or for several hosts, and `INVALID_ARGUMENT` for a malformed URL.
    pub fn parse(url: &'a str) -> Result<Self> {
        let url = url.trim();
        let known =
            SCHEMES.iter().find_map(|(scheme, dialect)| Some((scheme.len(), *dialect, url.strip_prefix(scheme)?)));
        let Some((scheme_length, dialect, rest)) = known else {
            return Err(Error::new(Code::Unsupported, "the URL does not name a PostgreSQL, MySQL or MariaDB server")
                .with_hint(FORM));
        };
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, address) =
            authority.rsplit_once('@').map_or((None, authority), |(login, address)| (Some(login), address));
        if address.contains(',') {
            return Err(Error::new(Code::Unsupported, "a URL with several hosts is not supported")
                .with_hint("Use one host name that always leads to the primary server."));
        }
        let malformed = |part: &str| Error::invalid(format!("the URL has an invalid {part}")).with_hint(FORM);
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !address.ends_with(']') => (host, port.parse().map_err(|_| malformed("port"))?),
            _ => (address, dialect.default_port()),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() || host.contains(['=', ';', '&']) {
            return Err(malformed("host"));
        }
        if database.contains(['=', '@']) {
            return Err(malformed("database name"));
        }
        Ok(Self { dialect, host, port, database, server: &url[..scheme_length + authority.len()], login, query })
    }

    /// Returns the URL of another database of the same server.
    pub fn with_database(&self, database: &str) -> String {
        let encode = |byte: u8| {
            if byte.is_ascii_alphanumeric() || b"_-".contains(&byte) {
                char::from(byte).to_string()
            } else {
                format!("%{byte:02X}")
            }
        };
        let database: String = database.bytes().map(encode).collect();
        let separator = if self.query.is_empty() { "" } else { "?" };
        format!("{}/{database}{separator}{}", self.server, self.query)
    }

    /// Returns the driver properties, including a `user` and a `password` that precede the host.
    pub fn properties(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let login = self.login.into_iter().flat_map(|login| ["user", "password"].into_iter().zip(login.splitn(2, ':')));
        let pairs = self.query.split('&').filter(|pair| !pair.is_empty());
        login.chain(pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "true"))))
    }
}

/// Returns the value of the driver property that has one of `names`, in any letter case.
pub fn driver_property<'a>(table: &'a ConnectorSpec, names: &[&str]) -> Option<&'a str> {
    let url = if table.kind == KIND { table.text(URL).and_then(|url| JdbcUrl::parse(url).ok()) } else { None };
    let options = table.options.iter().filter_map(|(key, value)| {
        Some((PROPERTY_PREFIXES.iter().find_map(|prefix| key.strip_prefix(prefix))?, value.as_str()))
    });
    let mut properties = url.into_iter().flat_map(JdbcUrl::properties).chain(options);
    properties.find(|(key, _)| names.iter().any(|name| name.eq_ignore_ascii_case(key))).map(|(_, value)| value)
}

/// Returns the time zone that a table names. `LOCAL` and `SERVER` name no particular zone.
pub fn time_zone_property(table: &ConnectorSpec) -> Option<String> {
    let name = driver_property(table, &["connectionTimeZone", "serverTimezone"])?;
    let is_zone = !["LOCAL", "SERVER"].iter().any(|other| other.eq_ignore_ascii_case(name));
    is_zone.then(|| percent_decode_str(name).decode_utf8_lossy().into_owned())
}

/// Returns the paths of the trusted certificates, the client's certificate and the client's key.
pub fn certificate_files(table: &ConnectorSpec) -> [Option<&str>; 3] {
    [
        driver_property(table, &["sslrootcert", "serverSslCert"]),
        driver_property(table, &["sslcert"]),
        driver_property(table, &["sslkey"]),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_into_address_database_and_properties() {
        let url = JdbcUrl::parse("jdbc:mariadb://u:p:@w@[::1]/shop?ssl&a=b/c").unwrap();
        assert_eq!((url.dialect, url.host, url.port, url.database), (Dialect::MySql, "::1", 3306, "shop"));
        assert_eq!(
            Vec::from_iter(url.properties()),
            [("user", "u"), ("password", "p:@w"), ("ssl", "true"), ("a", "b/c")]
        );
        assert_eq!(url.with_database("x?y"), "jdbc:mariadb://u:p:@w@[::1]/x%3Fy?ssl&a=b/c");
    }

    #[test]
    fn a_time_zone_is_decoded() {
        for (written, zone) in [("GMT%2B8", Some("GMT+8")), ("GMT+8", Some("GMT+8")), ("local", None)] {
            let url = format!("jdbc:mysql://h/d?serverTimezone={written}");
            let table = ConnectorSpec { kind: KIND, options: [(URL.to_owned(), url)].into() };
            assert_eq!(time_zone_property(&table).as_deref(), zone);
        }
    }

    #[test]
    fn errors_do_not_quote_the_url() {
        for url in ["jdbc:oracle:thin:u/sesame@h", "jdbc:mysql://u:sesame/x@h", "jdbc:mysql://h/d;password=sesame"] {
            assert!(!format!("{:?}", JdbcUrl::parse(url).err().unwrap()).contains("sesame"));
        }
    }
}
