//! Authenticates the requests to a REST catalog, with a token, with OAuth 2 client credentials, or with SigV4.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequestBody;
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use weir_connector_kinds::iceberg::{URI, signs_requests};
use weir_net::outbound::HttpClient;
use weir_storage::CloudIdentity;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::wait;

pub(super) struct Login {
    options: ConnectorSpec,
    /// The token that the client credentials have obtained, and the time at which it is renewed.
    token: Mutex<Option<(String, Instant)>>,
}

impl Login {
    pub(super) fn new(table: &ConnectorSpec) -> Self {
        Self { options: table.clone(), token: Mutex::new(None) }
    }

    /// Discards a token that the catalog has rejected. Returns whether there can be another.
    pub(super) fn forget_token(&self) -> bool {
        self.token.lock().take().is_some()
    }

    /// Returns the headers of a request, starting from `headers`.
    pub(super) fn headers(
        &self,
        client: &HttpClient,
        (method, url, body): (&Method, &str, &Bytes),
        mut headers: HeaderMap,
    ) -> Result<HeaderMap> {
        for (key, value) in &self.options.options {
            if let Some(name) = key.strip_prefix("header.") {
                headers.insert(HeaderName::try_from(name).map_err(|_| invalid_header(key))?, header_value(key, value)?);
            }
        }
        let is_signed = signs_requests(&self.options);
        if let Some(token) = self.bearer_token(client)? {
            let name = if is_signed { HeaderName::from_static("original-authorization") } else { AUTHORIZATION };
            headers.insert(name, header_value("token", &format!("Bearer {token}"))?);
        }
        if !is_signed {
            return Ok(headers);
        }
        let request = http::Request::builder().method(method).uri(url).body(HttpRequestBody::from(body.clone()));
        let mut request = request.map_err(|_| Error::invalid(format!("option '{URI}' is not a valid URL")))?;
        *request.headers_mut() = headers;
        let region = self.first(&["rest.signing-region", "client.region", "s3.region"]).ok_or_else(|| {
            Error::invalid("a catalog with SigV4 needs a region").with_hint("Set 'rest.signing-region'.")
        })?;
        let service = self.options.text("rest.signing-name").unwrap_or("execute-api");
        AwsAuthorizer::new(&self.aws_credential()?, service, region).try_authorize(&mut request, None).map_err(
            |_| Error::invalid("the request to the catalog cannot be signed with these keys and this region"),
        )?;
        Ok(std::mem::take(request.headers_mut()))
    }

    fn first(&self, keys: &[&str]) -> Option<&str> {
        keys.iter().find_map(|key| self.options.text(key))
    }

    fn aws_credential(&self) -> Result<AwsCredential> {
        let own = |[id, secret, token]: [&str; 3]| {
            let text = |key| self.options.text(key).map(str::to_owned);
            Some(AwsCredential { key_id: text(id)?, secret_key: text(secret)?, token: text(token) })
        };
        let keys = [
            ["rest.access-key-id", "rest.secret-access-key", "rest.session-token"],
            ["s3.access-key-id", "s3.secret-access-key", "s3.session-token"],
            ["s3.access-key", "s3.secret-key", "s3.session-token"],
        ];
        if let Some(credential) = keys.into_iter().find_map(own) {
            return Ok(credential);
        }
        let identity = CloudIdentity::of(&self.options)?.ok_or_else(|| {
            Error::new(Code::Unauthenticated, "a catalog with SigV4 needs keys")
                .with_hint("Set 'rest.access-key-id' and 'rest.secret-access-key'.")
        })?;
        identity.aws_keys().map(|keys| AwsCredential { key_id: keys.id, secret_key: keys.secret, token: keys.token })
    }

    fn bearer_token(&self, client: &HttpClient) -> Result<Option<String>> {
        let Some(credential) = self.options.text("credential") else {
            return Ok(self.options.text("token").map(str::to_owned));
        };
        let mut token = self.token.lock();
        if token.as_ref().is_none_or(|(_, renewal)| *renewal <= Instant::now()) {
            *token = Some(self.request_token(client, credential)?);
        }
        Ok(token.as_ref().map(|(token, _)| token.clone()))
    }

    fn request_token(&self, client: &HttpClient, credential: &str) -> Result<(String, Instant)> {
        let own_server = format!("{}/v1/oauth/tokens", self.options.required(URI)?.trim_end_matches('/'));
        let url = self.options.text("oauth2-server-uri").unwrap_or(&own_server).parse()?;
        let (id, secret) = credential.split_once(':').map_or((None, credential), |(id, secret)| (Some(id), secret));
        let parameters = [
            ("grant_type", Some("client_credentials")),
            ("client_id", id),
            ("client_secret", Some(secret)),
            ("scope", self.options.text("scope").or(Some("catalog"))),
            ("audience", self.options.text("audience")),
            ("resource", self.options.text("resource")),
        ];
        let encoded = |(name, value): (&str, Option<&str>)| {
            Some(format!("{name}={}", utf8_percent_encode(value?, NON_ALPHANUMERIC)))
        };
        let form = Vec::from_iter(parameters.into_iter().filter_map(encoded)).join("&");
        let headers =
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"))]);
        let response = wait(client.send(Method::POST, &url, headers, form.into()))?;
        let status = response.status();
        let reply: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let Some(token) = reply["access_token"].as_str().filter(|_| status.is_success()) else {
            let is_transient = status.is_server_error() || status.as_u16() == 429;
            let code = if is_transient { Code::Unavailable } else { Code::Unauthenticated };
            let reason = reply["error"].as_str().map(|reason| format!(" ({reason})")).unwrap_or_default();
            return Err(Error::new(code, format!("the catalog's login has failed with HTTP {status}{reason}"))
                .with_hint("Check 'credential', which has the form ID:SECRET, 'scope' and 'oauth2-server-uri'."));
        };
        let seconds = reply["expires_in"].as_u64().unwrap_or(3600).min(86_400);
        Ok((token.to_owned(), Instant::now() + Duration::from_secs(seconds) * 3 / 4))
    }
}

fn header_value(option: &str, value: &str) -> Result<HeaderValue> {
    HeaderValue::try_from(value).map_err(|_| invalid_header(option))
}

fn invalid_header(option: &str) -> Error {
    Error::invalid(format!("option '{option}' has a character that an HTTP header cannot have"))
}
