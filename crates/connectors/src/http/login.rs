//! Provides the `Authorization` header of a table, and requests OAuth tokens for it. All requests of a subtask share a token.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Response};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;
use weir_connector_kinds::http::Login;
use weir_connector_kinds::http::options::{TOKEN_REQUEST, TOKEN_URL};
use weir_net::outbound::HttpUrl;
use weir_types::{Code, Error, Result};

use super::client::Pause;
use super::connections::Connections;
use super::request::header_value;

pub(super) enum Authorization {
    Constant(Option<HeaderValue>),
    OAuth(TokenSource),
}

pub(super) struct TokenSource {
    url: HttpUrl,
    form: Bytes,
    margin: Duration,
    token: Mutex<Option<Token>>,
}

struct Token {
    header: HeaderValue,
    /// `None` if the token is used until the service rejects it.
    expiry: Option<Instant>,
}

impl Authorization {
    pub(super) fn new(login: &Login) -> Result<Self> {
        Ok(match login {
            Login::None => Self::Constant(None),
            Login::Header(value) => Self::Constant(Some(header_value(value)?)),
            Login::Basic(login) => Self::Constant(Some(header_value(&format!("Basic {}", STANDARD.encode(login)))?)),
            Login::OAuth { url, form, margin } => Self::OAuth(TokenSource {
                url: url.parse()?,
                form: form.clone().into(),
                margin: *margin,
                token: Mutex::default(),
            }),
        })
    }

    /// Returns the header's value. A token is replaced if it has expired, or if it equals `rejected`.
    pub(super) async fn header(
        &self,
        connections: &Connections,
        pause: &Pause,
        rejected: Option<&HeaderValue>,
    ) -> Result<Option<HeaderValue>> {
        let source = match self {
            Self::Constant(value) => return Ok(value.clone()),
            Self::OAuth(source) => source,
        };
        let mut token = source.token.lock().await;
        token.take_if(|token| Some(&token.header) == rejected || token.expiry.is_some_and(|at| at <= Instant::now()));
        if token.is_none() {
            if pause.is_active() {
                return Err(Error::unavailable("the token endpoint or the service has asked for a pause"));
            }
            let requested_at = Instant::now();
            let response = source.request(connections).await?;
            pause.extend(&response);
            *token = Some(source.parse(&response, requested_at)?);
        }
        Ok(token.as_ref().map(|token| token.header.clone()))
    }
}

impl TokenSource {
    async fn request(&self, connections: &Connections) -> Result<Response<Bytes>> {
        let headers = HeaderMap::from_iter([
            (CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded")),
            (ACCEPT, HeaderValue::from_static("application/json")),
        ]);
        connections.to(&self.url, true).await?.call(Method::POST, &self.url, headers, self.form.clone()).await
    }

    /// Errors do not quote the response, which may contain a token or repeat the form.
    fn parse(&self, response: &Response<Bytes>, requested_at: Instant) -> Result<Token> {
        let status = response.status().as_u16();
        let content: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let Some(token) = content["access_token"].as_str().filter(|_| response.status().is_success()) else {
            let message = format!("the token endpoint at {} returned no token (status {status})", self.url.authority());
            return Err(match status {
                408 | 429 | 500.. => Error::unavailable(message),
                _ => Error::new(Code::Unauthenticated, message)
                    .with_hint(format!("Check the options '{TOKEN_URL}' and '{TOKEN_REQUEST}'.")),
            });
        };
        let lifetime = &content["expires_in"];
        let seconds = lifetime.as_u64().or_else(|| lifetime.as_str()?.parse().ok());
        let expiry = seconds
            .and_then(|seconds| requested_at.checked_add(Duration::from_secs(seconds).saturating_sub(self.margin)));
        Ok(Token { header: header_value(&format!("Bearer {token}"))?, expiry })
    }
}
