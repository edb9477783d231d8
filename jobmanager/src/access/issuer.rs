//! OpenID Connect's discovery: from the name of an issuer to its keys.
//!
//! Invariant: they come by TLS or from this machine, and from the issuer that was configured; no token says where.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Uri;
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::{ClientConfig, RootCertStore};
use serde::Deserialize;
use weir_access::jwt::{self, Key};
use weir_types::{Code, Error, Result};

use crate::snapshots::storage::blocking;

/// How long both answers may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Neither answer is longer.
const ANSWER_BYTES_MAX: usize = 256 << 10;

type Http = Client<HttpsConnector<HttpConnector>, Empty<Bytes>>;

#[derive(Deserialize)]
struct Metadata {
    issuer: String,
    jwks_uri: String,
}

/// The keys that an issuer signs with now.
///
/// # Errors
/// `UNAVAILABLE`, `TIMEOUT`; `INVALID_ARGUMENT` if it says what no issuer of this name would.
pub(super) async fn discover(issuer: &str) -> Result<Vec<Key>> {
    let discovered = async {
        let http = blocking(client).await?;
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let metadata: Metadata = serde_json::from_slice(&get(&http, &url).await?).map_err(|error| {
            Error::invalid(format!("{url} is not a valid OIDC discovery document")).with_detail(error.to_string())
        })?;
        if metadata.issuer != issuer {
            return Err(Error::invalid(format!("{url} describes the issuer {:?}", metadata.issuer))
                .with_hint("Set access.oidc.issuer to exactly that value."));
        }
        jwt::keys(&get(&http, &metadata.jwks_uri).await?)
    };
    let late = |_| Error::new(Code::Timeout, format!("{issuer} did not respond in time"));
    tokio::time::timeout(TIMEOUT, discovered).await.map_err(late)?
}

/// A URL from which keys come as they were sent.
///
/// # Errors
/// `INVALID_ARGUMENT` for any other.
pub(crate) fn safe_url(url: &str) -> Result<Uri> {
    let is_here = |host: &str| {
        host == "localhost"
            || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    };
    let is_safe = |uri: &Uri| match uri.scheme_str() {
        Some("https") => true,
        Some("http") => uri.host().is_some_and(is_here),
        _ => false,
    };
    url.parse().ok().filter(is_safe).ok_or_else(|| {
        Error::invalid(format!("the issuer's keys cannot be fetched from {url:?}"))
            .with_hint("It must begin with https://; or put the keys into access.oidc.keys_file.")
    })
}

/// A client that trusts whom this machine does.
fn client() -> Result<Http> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::internal("could not set up TLS").with_detail(error.to_string()))?;
    let tls = tls.with_root_certificates(roots).with_no_client_auth();
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
    Ok(Client::builder(TokioExecutor::new()).build(connector))
}

async fn get(http: &Http, url: &str) -> Result<Bytes> {
    let failed = |why: String| Error::unavailable(format!("could not fetch {url}")).with_detail(why);
    let answer = http.get(safe_url(url)?).await.map_err(|error| {
        failed(std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string))
    })?;
    if !answer.status().is_success() {
        return Err(failed(format!("the response status is {}", answer.status())));
    }
    let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
    Ok(body.map_err(|error| failed(error.to_string()))?.to_bytes())
}
