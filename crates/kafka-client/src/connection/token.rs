//! Tokens for OAUTHBEARER logins: fixed, from a file, or from an endpoint by the client credentials grant.
//!
//! Issuers limit or bill token requests, so all clients of a process that have the same endpoint and credentials share one token.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Response};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tracing::warn;
use weir_net::outbound::HttpClient;
use weir_types::{Code, Error, Result};

use super::tls::Encryption;
use crate::config::{TokenEndpoint, TokenSource};

const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The lifetime of an unsecured token.
const UNSECURED_SECONDS: u64 = 3600;
/// The maximum time for which a token is used, regardless of the lifetime that its issuer reports.
const LIFETIME_MAX: Duration = Duration::from_secs(24 * 3600);
/// How long a login waits for a new token while the previous one is still valid.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long logins keep using the previous token after a failed refresh.
const REFRESH_BACKOFF: Duration = Duration::from_secs(10);

/// The current token of an endpoint. The lock is held during a request, so concurrent logins wait for its result.
type Slot = Arc<Mutex<Option<CachedToken>>>;

static SLOTS: LazyLock<parking_lot::Mutex<HashMap<TokenEndpoint, Slot>>> = LazyLock::new(Default::default);

struct CachedToken {
    value: String,
    refresh_at: Instant,
    expires_at: Instant,
}

/// Returns a token that is valid now.
pub(super) async fn get(source: &TokenSource) -> Result<String> {
    match source {
        TokenSource::Fixed(token) => Ok(token.0.clone()),
        TokenSource::File(path) => {
            std::fs::read_to_string(path).map(|token| token.trim().to_owned()).map_err(|error| {
                Error::invalid(format!("the token in {} cannot be read", path.display())).with_detail(error.to_string())
            })
        }
        TokenSource::Unsecured { subject } => {
            let now = unix_seconds();
            let claims = json!({ "sub": subject, "iat": now, "exp": now + UNSECURED_SECONDS });
            let part = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
            Ok(format!("{}.{}.", part(json!({ "alg": "none" })), part(claims)))
        }
        TokenSource::Endpoint(endpoint) => current(&mut *slot(endpoint).lock().await, request(endpoint)).await,
    }
}

/// Discards a token that a broker has rejected, so that the next login requests a new one.
pub(super) async fn discard(source: &TokenSource, token: &str) {
    if let TokenSource::Endpoint(endpoint) = source {
        slot(endpoint).lock().await.take_if(|cached| cached.value == token);
    }
}

fn slot(endpoint: &TokenEndpoint) -> Slot {
    let now = Instant::now();
    let is_valid =
        |slot: &Slot| slot.try_lock().is_ok_and(|token| token.as_ref().is_some_and(|token| now < token.expires_at));
    let mut slots = SLOTS.lock();
    slots.retain(|_, slot| Arc::strong_count(slot) > 1 || is_valid(slot));
    Arc::clone(slots.entry(endpoint.clone()).or_default())
}

/// Returns the cached token, and awaits `request` for a new one once 80% of its lifetime has passed.
async fn current(
    cache: &mut Option<CachedToken>,
    request: impl Future<Output = Result<(String, Duration)>>,
) -> Result<String> {
    let now = Instant::now();
    let (value, lifetime) = match cache {
        Some(cached) if now < cached.refresh_at => return Ok(cached.value.clone()),
        Some(cached) if now + REFRESH_TIMEOUT < cached.expires_at => {
            let response = timeout(REFRESH_TIMEOUT, request).await;
            match response.unwrap_or_else(|_| Err(Error::unavailable("the token endpoint did not respond in time"))) {
                Ok(token) => token,
                Err(error) => {
                    warn!(%error, "could not refresh the oauth token, using the previous one");
                    cached.refresh_at = cached.expires_at.min(now + REFRESH_BACKOFF);
                    return Ok(cached.value.clone());
                }
            }
        }
        _ => request.await?,
    };
    *cache =
        Some(CachedToken { value: value.clone(), refresh_at: now + lifetime.mul_f64(0.8), expires_at: now + lifetime });
    Ok(value)
}

/// Requests a token, and returns it with its lifetime.
async fn request(endpoint: &TokenEndpoint) -> Result<(String, Duration)> {
    let response = post(endpoint).await;
    response.and_then(|response| parse_response(&response, unix_seconds())).map_err(|error| {
        let detail = error.detail.as_ref().map_or_else(String::new, |detail| format!(": {detail}"));
        let message = format!("the OAuth endpoint {} returned no token", endpoint.url.authority());
        Error { detail: Some(format!("{}{detail}", error.message)), message, ..error }
    })
}

async fn post(endpoint: &TokenEndpoint) -> Result<Response<Bytes>> {
    let TokenEndpoint { url, tls, hosts, client_id, client_secret, encodes_credentials, scope } = endpoint;
    let tls = match tls {
        Some(options) => Some(Encryption::default().config(options).await?),
        None => None,
    };
    let credentials = STANDARD.encode(if *encodes_credentials {
        format!("{}:{}", url_encode(client_id), url_encode(&client_secret.0))
    } else {
        format!("{client_id}:{}", client_secret.0)
    });
    let scope = scope.as_ref().map_or_else(String::new, |scope| format!("&scope={}", url_encode(scope)));
    let body = format!("grant_type=client_credentials{scope}");
    let mut authorization = HeaderValue::try_from(format!("Basic {credentials}"))
        .map_err(|_| Error::internal("could not encode the client credentials"))?;
    authorization.set_sensitive(true);
    let headers = HeaderMap::from_iter([
        (AUTHORIZATION, authorization),
        (ACCEPT, HeaderValue::from_static("application/json")),
        (CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded")),
    ]);
    let client = HttpClient::new(hosts.clone(), tls, RESPONSE_BYTES_MAX);
    client.send(Method::POST, url, headers, body.into()).await
}

/// Extracts the token and its lifetime from an HTTP response. All failures are retryable except statuses 400, 401 and
/// 403, such as for rejected credentials.
fn parse_response(response: &Response<Bytes>, now_seconds: u64) -> Result<(String, Duration)> {
    let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let status = response.status().as_u16();
    if !matches!(status, 200 | 201) {
        let reason = body["error"].as_str().map_or_else(String::new, |reason| format!(" ({reason})"));
        let message = format!("the response has status {status}{reason}");
        return Err(if matches!(status, 400 | 401 | 403) {
            Error::new(Code::FailedPrecondition, message)
                .with_hint("Check the client id, the client secret and the scope.")
        } else {
            Error::unavailable(message)
        });
    }
    let token = body["access_token"].as_str().ok_or_else(|| Error::unavailable("the response has no access_token"))?;
    // `expires_in` is optional, and some issuers send it as a string.
    let stated = body["expires_in"].as_u64().or_else(|| body["expires_in"].as_str()?.parse().ok());
    let claimed = expiry_claim(token).map(|expiry| expiry.saturating_sub(now_seconds));
    let seconds = stated.into_iter().chain(claimed).min().unwrap_or(0);
    Ok((token.to_owned(), Duration::from_secs(seconds).min(LIFETIME_MAX)))
}

/// Returns the `exp` claim if the token is a JWT.
fn expiry_claim(token: &str) -> Option<u64> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?.trim_end_matches('=')).ok()?;
    serde_json::from_slice::<Value>(&claims).ok()?["exp"].as_f64().map(|seconds| seconds as u64)
}

fn url_encode(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    text.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

fn unix_seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, body: &str) -> Response<Bytes> {
        Response::builder().status(status).body(body.to_owned().into()).unwrap()
    }

    fn lifetime_seconds(body: &Value) -> u64 {
        parse_response(&response(200, &body.to_string()), 1000).unwrap().1.as_secs()
    }

    #[test]
    fn tokens_are_read_from_complete_responses_only() {
        let body = r#"{"access_token":"secret"}"#;
        assert_eq!(parse_response(&response(200, body), 0), Ok(("secret".to_owned(), Duration::ZERO)));
        for length in 0..body.len() {
            let error = parse_response(&response(200, &body[..length]), 0).unwrap_err();
            assert!(!error.to_string().contains("secret"), "{error}");
        }
        assert_eq!(url_encode("a b/ä"), "a%20b%2F%C3%A4");
    }

    #[test]
    fn the_lifetime_is_the_shorter_of_expires_in_and_the_exp_claim() {
        let jwt = format!("e30.{}.", URL_SAFE_NO_PAD.encode(r#"{"exp":1300}"#));
        assert_eq!(lifetime_seconds(&json!({ "access_token": "t", "expires_in": 60 })), 60);
        assert_eq!(lifetime_seconds(&json!({ "access_token": "t", "expires_in": "60" })), 60);
        assert_eq!(lifetime_seconds(&json!({ "access_token": "t", "expires_in": u64::MAX })), 86_400);
        assert_eq!(lifetime_seconds(&json!({ "access_token": jwt })), 300);
        assert_eq!(lifetime_seconds(&json!({ "access_token": jwt, "expires_in": 3600 })), 300);
    }

    #[test]
    fn rejected_credentials_are_not_retried_but_an_outage_is() {
        let rejected = parse_response(&response(401, r#"{"error":"invalid_client"}"#), 0).unwrap_err();
        assert_eq!(rejected.code, Code::FailedPrecondition);
        assert_eq!(rejected.message, "the response has status 401 (invalid_client)");
        assert_eq!(parse_response(&response(503, ""), 0).unwrap_err().code, Code::Unavailable);
    }

    #[tokio::test]
    async fn a_valid_token_outlasts_an_outage_of_the_endpoint_and_an_expired_one_does_not() {
        let hour = Duration::from_secs(3600);
        let now = Instant::now();
        let due = |expires_at| Some(CachedToken { value: "old".to_owned(), refresh_at: now, expires_at });
        let outage = || async { Err(Error::unavailable("down")) };
        let issue = || async { Ok(("new".to_owned(), hour)) };
        assert_eq!(current(&mut due(now + hour), outage()).await.unwrap(), "old");
        assert_eq!(current(&mut due(now + hour), issue()).await.unwrap(), "new");
        assert_eq!(current(&mut due(now), outage()).await.unwrap_err().code, Code::Unavailable);
    }
}
