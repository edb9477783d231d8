//! Tunnels through an HTTP proxy, which are opened with `CONNECT`.
//!
//! An admin chooses the proxy, so the [`HostPolicy`] applies to the destination and not to the proxy.

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use weir_types::{Code, Error, Result};

use super::{HostPolicy, HttpUrl, connect, resolve};

const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// An HTTP proxy, with the hosts that are reached without it.
#[derive(Clone)]
pub struct Proxy {
    url: HttpUrl,
    /// The header line with the login, or an empty string.
    authorization: String,
    /// The lower-cased entries of the bypass list, without a leading `.` or `*.`.
    bypassed: Vec<String>,
}

impl FromStr for Proxy {
    type Err = Error;

    /// Parses `[http://][USER:PASSWORD@]HOST[:PORT]`. The error does not repeat the text.
    fn from_str(text: &str) -> Result<Self> {
        let malformed = || Error::invalid("the proxy must have the form http://[USER:PASSWORD@]HOST[:PORT]");
        let address = text.strip_prefix("http://").unwrap_or(text);
        if address.contains("://") {
            return Err(malformed());
        }
        let (login, address) = address.rsplit_once('@').map_or((None, address), |(login, rest)| (Some(login), rest));
        let header = |login| {
            format!("Proxy-Authorization: Basic {}\r\n", STANDARD.encode(percent_decode_str(login).collect::<Vec<_>>()))
        };
        Ok(Self {
            url: format!("http://{address}").parse().map_err(|_| malformed())?,
            authorization: login.map(header).unwrap_or_default(),
            bypassed: Vec::new(),
        })
    }
}

impl Proxy {
    /// Sets the hosts that are reached directly. As in `NO_PROXY`, `list` has comma-separated domains and addresses, or `*`.
    #[must_use]
    pub fn bypassing(self, list: &str) -> Self {
        let entry = |entry: &str| entry.trim().trim_start_matches("*.").trim_start_matches('.').to_ascii_lowercase();
        Self { bypassed: list.split(',').map(entry).filter(|entry| !entry.is_empty()).collect(), ..self }
    }

    /// Returns whether connections to a host use the proxy. A metadata service answers only its own machine.
    pub(super) fn serves(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        let is_metadata_service =
            host == "metadata.google.internal" || host.parse().is_ok_and(super::policy::is_link_local);
        let matches = |entry: &String| {
            entry == "*" || host.strip_suffix(entry.as_str()).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        !is_metadata_service && !self.bypassed.iter().any(matches)
    }

    /// Opens a tunnel to the server of `url`. The caller sets the deadline.
    pub(super) async fn connect(&self, policy: &HostPolicy, url: &HttpUrl) -> Result<TcpStream> {
        match resolve(policy, url.host(), url.port()).await {
            // In many networks, only the proxy can resolve external names.
            Err(error) if error.code == Code::Unavailable => policy.check_name(url.host(), url.port())?,
            resolved => drop(resolved?),
        }
        let mut stream = connect(&HostPolicy::default(), self.url.host(), self.url.port()).await?;
        let is_ipv6 = url.host().parse::<IpAddr>().is_ok_and(|address| address.is_ipv6());
        let target =
            if is_ipv6 { format!("[{}]:{}", url.host(), url.port()) } else { format!("{}:{}", url.host(), url.port()) };
        let status = self.request_tunnel(&mut stream, &target).await.map_err(|error| {
            Error::unavailable(format!("no response from the proxy {}", self.url.authority()))
                .with_detail(error.to_string())
        })?;
        let code = match status {
            200..300 => return Ok(stream),
            407 => Code::Unauthenticated,
            400..500 => Code::PermissionDenied,
            _ => Code::Unavailable,
        };
        Err(Error::new(code, format!("the proxy {} refused to connect to {target}", self.url.authority()))
            .with_detail(format!("It responded with status {status}.")))
    }

    /// Sends the request, and returns the status of the response.
    async fn request_tunnel(&self, stream: &mut TcpStream, target: &str) -> io::Result<u16> {
        let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}\r\n", self.authorization);
        stream.write_all(request.as_bytes()).await?;
        // Read single bytes, because those after the response belong to the tunnel.
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") && response.len() < RESPONSE_BYTES_MAX {
            response.push(stream.read_u8().await?);
        }
        let response = String::from_utf8_lossy(&response);
        let status = response.strip_suffix("\r\n\r\n").and_then(|head| head.split_whitespace().nth(1)?.parse().ok());
        status.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the response is not HTTP"))
    }
}

/// Omits the login.
impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").field("url", &self.url).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_domains_and_metadata_services_bypass_the_proxy() {
        let proxy = "ann:p%40ss@proxy:3128".parse::<Proxy>().unwrap().bypassing("localhost, .Corp.example,");
        assert_eq!(proxy.authorization, "Proxy-Authorization: Basic YW5uOnBAc3M=\r\n");
        for host in ["localhost", "corp.example", "minio.corp.example", "169.254.0.1"] {
            assert!(!proxy.serves(host), "{host}");
        }
        assert!(proxy.serves("othercorp.example"));
        assert!("socks5://proxy".parse::<Proxy>().is_err());
    }

    #[test]
    fn a_host_that_only_the_proxy_resolves_must_be_allowed_by_name() {
        let check =
            |entries: &[&str]| HostPolicy::parse(entries.iter().copied()).unwrap().check_name("s3.example", 443);
        assert!(check(&[]).is_ok() && check(&["*.example:443"]).is_ok());
        assert!(check(&["0.0.0.0/0"]).is_err() && check(&["s3.example:80", "other"]).is_err());
    }
}
