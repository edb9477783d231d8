//! Parsed HTTP URLs. Text that is appended to a URL is percent-encoded, so it cannot change the URL's structure.

use std::fmt;
use std::str::FromStr;

use hyper::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use weir_types::{Error, Result};

/// All characters except the unreserved ones of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// An `http` or `https` URL without a login or a fragment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HttpUrl {
    is_https: bool,
    /// An IPv6 address is enclosed in brackets.
    host: String,
    port: u16,
    path: String,
    query: Option<String>,
}

impl FromStr for HttpUrl {
    type Err = Error;

    /// The error does not repeat the text, which may contain a password.
    fn from_str(text: &str) -> Result<Self> {
        if text.contains(|character: char| {
            character.is_whitespace() || character.is_control() || "#\\".contains(character)
        }) {
            return Err(Error::invalid("a URL cannot contain spaces, control characters, backslashes or #"));
        }
        let malformed = || Error::invalid("a URL must have the form http[s]://HOST[:PORT][/PATH]");
        let uri: Uri = text.parse().map_err(|_| malformed())?;
        let is_https = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(malformed()),
        };
        let authority = uri.authority().ok_or_else(malformed)?;
        let host = authority.host();
        if host.is_empty() || authority.as_str().contains('@') {
            return Err(malformed());
        }
        let port = if authority.as_str() == host {
            default_port(is_https)
        } else {
            authority.port_u16().ok_or_else(malformed)?
        };
        Ok(Self {
            is_https,
            host: host.to_owned(),
            port,
            path: uri.path().to_owned(),
            query: uri.query().map(str::to_owned),
        })
    }
}

impl HttpUrl {
    /// Returns whether requests use TLS.
    pub fn is_https(&self) -> bool {
        self.is_https
    }

    /// Returns the host name or the IP address, without brackets.
    pub fn host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    /// Returns the port, which defaults to that of the scheme.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the value of the `Host` header. It omits a default port, because some issuers derive the `iss` claim from it.
    pub fn authority(&self) -> String {
        if self.port == default_port(self.is_https) {
            self.host.clone()
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// Appends segments to the path.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for the segments `.` and `..`, which servers resolve even if they are encoded.
    pub fn join(&self, segments: &[&str]) -> Result<Self> {
        let mut path = self.path.trim_end_matches('/').to_owned();
        for segment in segments {
            if matches!(*segment, "." | "..") {
                return Err(Error::invalid(format!("'{segment}' cannot be used as a name in a URL")));
            }
            path.push('/');
            path.extend(utf8_percent_encode(segment, ENCODED));
        }
        Ok(Self { path, ..self.clone() })
    }

    /// Appends a parameter to the query.
    #[must_use]
    pub fn with_parameter(self, name: &str, value: &str) -> Self {
        let earlier = self.query.map(|query| query + "&").unwrap_or_default();
        let query = format!("{earlier}{}={}", utf8_percent_encode(name, ENCODED), utf8_percent_encode(value, ENCODED));
        Self { query: Some(query), ..self }
    }

    /// Returns the URL that a `Location` header refers to in a response from this URL.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the result is not an `http` or `https` URL.
    pub fn resolve(&self, location: &str) -> Result<Self> {
        let location = location.split('#').next().unwrap_or_default();
        let origin = self.origin();
        let has_scheme = location.split(['/', '?']).next().is_some_and(|first| first.contains(':'));
        let absolute = match location.as_bytes() {
            _ if has_scheme => location.to_owned(),
            [] => return Ok(self.clone()),
            [b'/', b'/', ..] => format!("{}:{location}", if self.is_https { "https" } else { "http" }),
            [b'/', ..] => format!("{origin}{location}"),
            [b'?', ..] => format!("{self}{location}"),
            _ => format!("{origin}{}/{location}", self.path.rsplit_once('/').map_or("", |(directory, _)| directory)),
        };
        let url: Self = absolute.parse()?;
        let mut segments = Vec::new();
        for segment in url.path.split('/').skip(1) {
            match segment {
                "." => {}
                ".." => segments.truncate(segments.len().saturating_sub(1)),
                _ => segments.push(segment),
            }
        }
        segments.extend((url.path.ends_with("/.") || url.path.ends_with("/..")).then_some(""));
        Ok(Self { path: format!("/{}", segments.join("/")), ..url.clone() })
    }

    /// Returns the URL of the server, without the path and the query.
    #[must_use]
    pub fn origin(&self) -> Self {
        Self { path: String::new(), query: None, ..self.clone() }
    }

    /// Returns the path and the query.
    pub(super) fn target(&self) -> String {
        match &self.query {
            Some(query) => format!("{}?{query}", self.path),
            None => self.path.clone(),
        }
    }
}

/// Omits the query, which may contain a key.
impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", if self.is_https { "https" } else { "http" }, self.authority(), self.path)
    }
}

fn default_port(is_https: bool) -> u16 {
    if is_https { 443 } else { 80 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_urls_are_rejected() {
        for text in [
            "http://a/b HTTP/1.1\r\nX: y",
            "http://a/b#",
            "http://u:p@a",
            "http://a:65536",
            "http://:1",
            "ftp://a",
            "a:1",
        ] {
            assert!(text.parse::<HttpUrl>().is_err(), "{text}");
        }
    }

    #[test]
    fn locations_are_resolved_against_the_url_of_the_request() {
        let base: HttpUrl = "https://a/b/c?d".parse().unwrap();
        for (location, expected) in [
            ("e", "https://a/b/e"),
            ("../../e/.", "https://a/e/"),
            ("/e?u=http://f#g", "https://a/e?u=http://f"),
            ("?e", "https://a/b/c?e"),
            ("//e:1/f", "https://e:1/f"),
            ("http://e", "http://e/"),
        ] {
            assert_eq!(base.resolve(location), expected.parse(), "{location}");
        }
        assert!(base.resolve("file:///e").is_err() && base.resolve("//u:p@e").is_err());
    }

    #[test]
    fn appended_text_stays_in_its_component() {
        let base: HttpUrl = "HTTPS://[::1]:443/api/?key=1".parse().unwrap();
        let url = base.join(&["a/b?#", "c"]).unwrap().with_parameter("d", "&");
        assert_eq!(url.host(), "::1");
        assert_eq!(url.target(), "/api/a%2Fb%3F%23/c?key=1&d=%26");
        assert_eq!(url.to_string(), "https://[::1]/api/a%2Fb%3F%23/c");
        assert!(base.join(&[".."]).is_err());
    }
}
