//! Fetches an issuer's signing keys through OpenID Connect discovery.
//!
//! Invariant: keys are fetched only over TLS or from the local machine, and only from the configured issuer. A token
//! never determines the URL.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, Method};
use bytes::Bytes;
use rustls::{ClientConfig, RootCertStore};
use serde::Deserialize;
use weir_access::jwt::{self, Key};
use weir_net::outbound::{HostPolicy, HttpClient, HttpUrl};
use weir_types::{Code, Error, Result};

use crate::snapshots::storage::blocking;

/// The total timeout for fetching the issuer's metadata and keys.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum size of each response.
const ANSWER_BYTES_MAX: usize = 256 << 10;

#[derive(Deserialize)]
struct Metadata {
    issuer: String,
    jwks_uri: String,
}

/// Fetches the issuer's current signing keys.
///
/// # Errors
/// `UNAVAILABLE`, `TIMEOUT`; `INVALID_ARGUMENT` if a response is malformed or describes a different issuer.
pub(super) async fn discover(issuer: &str) -> Result<Vec<Key>> {
    let discovered = async {
        let http = blocking(client).await?;
        let url = safe_url(issuer)?.join(&[".well-known", "openid-configuration"])?;
        let metadata: Metadata = serde_json::from_slice(&get(&http, &url).await?).map_err(|error| {
            Error::invalid(format!("{url} is not a valid OIDC discovery document")).with_detail(error.to_string())
        })?;
        if metadata.issuer != issuer {
            return Err(Error::invalid(format!("{url} describes the issuer {:?}", metadata.issuer))
                .with_hint("Set access.oidc.issuer to exactly that value."));
        }
        jwt::keys(&get(&http, &safe_url(&metadata.jwks_uri)?).await?)
    };
    let late = |_| Error::new(Code::Timeout, format!("{issuer} did not respond in time"));
    tokio::time::timeout(TIMEOUT, discovered).await.map_err(late)?
}

/// Parses a URL from which keys can be fetched without tampering: HTTPS, or HTTP to a loopback address.
///
/// # Errors
/// `INVALID_ARGUMENT` for any other URL.
pub(crate) fn safe_url(url: &str) -> Result<HttpUrl> {
    let is_here = |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    let is_safe = |url: &HttpUrl| url.is_https() || is_here(url.host());
    url.parse().ok().filter(is_safe).ok_or_else(|| {
        Error::invalid(format!("the issuer's keys cannot be fetched from {url:?}"))
            .with_hint("It must begin with https://; or put the keys into access.oidc.keys_file.")
    })
}

/// Creates an HTTP client that trusts the system's root certificates.
fn client() -> Result<HttpClient> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let tls = ClientConfig::builder_with_provider(Arc::new(weir_net::crypto_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::internal("could not set up TLS").with_detail(error.to_string()))?;
    let tls = tls.with_root_certificates(roots).with_no_client_auth();
    Ok(HttpClient::new(HostPolicy::default(), Some(Arc::new(tls)), ANSWER_BYTES_MAX))
}

async fn get(http: &HttpClient, url: &HttpUrl) -> Result<Bytes> {
    let failed = |why: String| Error::unavailable(format!("could not fetch {url}")).with_detail(why);
    let answer =
        http.send(Method::GET, url, HeaderMap::new(), Bytes::new()).await.map_err(|error| failed(error.to_string()))?;
    if !answer.status().is_success() {
        return Err(failed(format!("the response status is {}", answer.status())));
    }
    Ok(answer.into_body())
}
