//! PARSE_URL, which splits a URL into components like Java's `java.net.URL`.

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
    protocol: &'a str,
    authority: &'a str,
    /// Path and query.
    file: &'a str,
    reference: Option<&'a str>,
}

impl<'a> Url<'a> {
    /// Parses a URL. Returns `None` if the protocol is missing or unknown to Java.
    fn parse(text: &'a str) -> Option<Self> {
        let (protocol, rest) = split_at_byte(text.trim(), b':')?;
        if !["http", "https", "ftp", "file", "jar", "mailto"].iter().any(|known| protocol.eq_ignore_ascii_case(known)) {
            return None;
        }
        let (rest, reference) = match split_at_byte(rest, b'#') {
            Some((rest, reference)) => (rest, Some(reference)),
            None => (rest, None),
        };
        let (authority, file) = match rest.strip_prefix("//") {
            Some(rest) => rest.split_at(scan::find(rest.as_bytes(), 0, [b'/', b'?']).unwrap_or(rest.len())),
            None => ("", rest),
        };
        Some(Self { protocol, authority, file, reference })
    }

    fn part(&self, name: &str) -> Option<&'a str> {
        let (path, query) = match split_at_byte(self.file, b'?') {
            Some((path, query)) => (path, Some(query)),
            None => (self.file, None),
        };
        match name {
            "HOST" if scan::find(self.authority.as_bytes(), 0, [b'@', b':']).is_none() => Some(self.authority),
            "HOST" => {
                let host = self.authority.rsplit_once('@').map_or(self.authority, |(_, host)| host);
                let with_port =
                    host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
                Some(with_port.map_or(host, |(host, _)| host))
            }
            "PATH" => Some(path),
            "QUERY" => query,
            "REF" => self.reference,
            "PROTOCOL" => Some(self.protocol),
            "FILE" => Some(self.file),
            "AUTHORITY" => Some(self.authority),
            "USERINFO" => self.authority.rsplit_once('@').map(|(user, _)| user),
            _ => None,
        }
    }
}
