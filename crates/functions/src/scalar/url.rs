//! PARSE_URL, which splits a URL into components like Java's `java.net.URL`.

use std::net::Ipv6Addr;

use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::ColumnarValue;

use super::temporal::function;
use super::write::parts;
use crate::definition::{Arguments, Definition, Nulls, Param, Returns};
use crate::scan;

pub(super) const FUNCTIONS: &[Definition] = &[function(
    "parse_url",
    &[Param::Text, Param::Text, Param::Text],
    2,
    Returns::Always(DataType::Utf8),
    Nulls::Maybe,
    parse_url,
)
.never_fails()];

fn parse_url(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let url = arguments.text(0)?;
    let part = arguments.text(1)?;
    if arguments.values.len() == 2 {
        return parts(arguments, |row| Url::parse(url.get(row)?)?.part(part.get(row)?));
    }
    let key = arguments.text(2)?;
    parts(arguments, |row| {
        let part = part.get(row)?;
        let key = key.get(row)?;
        let query = Url::parse(url.get(row)?)?.part(part).filter(|_| part == "QUERY")?;
        query.split('&').find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='))
    })
}

/// Splits a string at the first occurrence of an ASCII character.
#[inline]
fn split_at_byte(text: &str, separator: u8) -> Option<(&str, &str)> {
    scan::find(text.as_bytes(), 0, [separator]).map(|at| (&text[..at], &text[at + 1..]))
}

/// The components of a URL, as slices of the original string.
struct Url<'a> {
    protocol: &'static str,
    authority: Option<&'a str>,
    user: Option<&'a str>,
    host: &'a str,
    /// Path and query.
    file: &'a str,
    reference: Option<&'a str>,
}

impl<'a> Url<'a> {
    /// Parses a URL. Returns `None` if the protocol is missing or unknown to Java, or if the host or port is malformed.
    fn parse(text: &'a str) -> Option<Self> {
        let (protocol, rest) = split_at_byte(text.trim_matches(|character| character <= ' '), b':')?;
        let mut known = ["http", "https", "ftp", "file", "jar", "mailto"].into_iter();
        let protocol = known.find(|known| protocol.eq_ignore_ascii_case(known))?;
        let (rest, reference) = match split_at_byte(rest, b'#') {
            Some((rest, reference)) => (rest, Some(reference)),
            None => (rest, None),
        };
        let Some(rest) = rest.strip_prefix("//") else {
            return Some(Self { protocol, authority: None, user: None, host: "", file: rest, reference });
        };
        let (authority, file) = rest.split_at(scan::find(rest.as_bytes(), 0, *b"/?").unwrap_or(rest.len()));
        let (user, host) = user_and_host(authority)?;
        Some(Self { protocol, authority: Some(authority), user, host, file, reference })
    }

    fn part(&self, name: &str) -> Option<&'a str> {
        let (path, query) = match split_at_byte(self.file, b'?') {
            Some((path, query)) => (path, Some(query)),
            None => (self.file, None),
        };
        match name {
            "HOST" => Some(self.host),
            "PATH" => Some(path),
            "QUERY" => query,
            "REF" => self.reference,
            "PROTOCOL" => Some(self.protocol),
            "FILE" => Some(self.file),
            "AUTHORITY" => self.authority,
            "USERINFO" => self.user,
            _ => None,
        }
    }
}

/// Returns the user information and the host of an authority, or `None` if it is malformed.
fn user_and_host(authority: &str) -> Option<(Option<&str>, &str)> {
    if scan::find(authority.as_bytes(), 0, *b"@:").is_none() && !authority.starts_with('[') {
        return Some((None, authority));
    }
    let (user, server) = match authority.split_once('@') {
        // Java accepts such an authority, but does not split it.
        Some((_, server)) if server.contains('@') => return Some((None, "")),
        Some((user, server)) => (Some(user), server),
        None => (None, authority),
    };
    let (host, port) = match server.strip_prefix('[') {
        Some(bracketed) => {
            let (address, _) = bracketed.split_once(']')?;
            address.split_once('%').map_or(address, |(address, _zone)| address).parse::<Ipv6Addr>().ok()?;
            server.split_at(address.len() + "[]".len())
        }
        None => server.split_at(server.find(':').unwrap_or(server.len())),
    };
    let has_valid_port = matches!(port, "" | ":") || port.strip_prefix(':')?.parse::<i32>().ok()? >= -1;
    has_valid_port.then_some((user, host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusual_urls_are_split_as_in_java() {
        for (url, part, expected) in [
            ("HTTP://H/x", "PROTOCOL", Some("http")),
            ("http://u:p@[::1]:80/x", "HOST", Some("[::1]")),
            ("http://u:p@h:/x", "USERINFO", Some("u:p")),
            ("http://a@b@h/x", "HOST", Some("")),
            ("http://a@b@h/x", "USERINFO", None),
            ("http://h:port/x", "PATH", None),
            ("http://h:99999999999/", "HOST", None),
            ("http://[bad/x", "HOST", None),
            ("http://[::1]x/", "HOST", None),
            ("file:/tmp/x", "AUTHORITY", None),
            ("file:/tmp/x", "HOST", Some("")),
            (" http://h/x\u{a0}\n", "PATH", Some("/x\u{a0}")),
        ] {
            assert_eq!(Url::parse(url).and_then(|url| url.part(part)), expected, "{part} of {url}");
        }
    }
}
