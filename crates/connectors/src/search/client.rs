//! Sends one bulk request to one of a table's servers, and classifies the outcome of each action.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method};
use serde_json::Value;
use weir_connector_kinds::search::hosts;
use weir_net::outbound::{HostPolicy, HttpClient, HttpUrl};
use weir_tls_client::{Store, TlsOptions};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::Action;

const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The length at which a server's explanation is cut off.
const REASON_CHARACTERS_MAX: usize = 500;

pub(super) struct BulkClient {
    table: String,
    http: HttpClient,
    tls: TlsOptions,
    /// The bulk endpoints. The first one is used until it fails.
    urls: Vec<HttpUrl>,
    headers: HeaderMap,
    timeout: Duration,
}

impl BulkClient {
    /// Creates a client. Different subtasks start with different servers.
    pub(super) fn new(name: &str, table: &ConnectorSpec, subtask: u32) -> Result<Self> {
        let prefix = table.text("connection.path-prefix").unwrap_or_default();
        let path: Vec<&str> = prefix.split('/').filter(|segment| !segment.is_empty()).chain(["_bulk"]).collect();
        let mut urls = Vec::new();
        for host in hosts(table) {
            urls.push(
                host.parse::<HttpUrl>()?
                    .join(&path)?
                    .with_parameter("filter_path", "error,items.*.status,items.*.error"),
            );
        }
        let first =
            (subtask as usize).checked_rem(urls.len()).ok_or_else(|| Error::invalid("option 'hosts' is empty"))?;
        urls.rotate_left(first);
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
        if let Some(user) = table.text("username").filter(|user| !user.is_empty()) {
            let login = STANDARD.encode(format!("{user}:{}", table.required("password")?));
            let mut value =
                HeaderValue::try_from(format!("Basic {login}")).map_err(|_| Error::invalid("invalid login"))?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        let store = |kind: &str| {
            Some(Store::file(table.text(&format!("ssl.{kind}.location"))?, table.text(&format!("ssl.{kind}.password"))))
        };
        let connect_ms = table.duration_ms("connection.timeout", 1000)?;
        let timeout = match table.duration_ms("socket.timeout", 90_000)? {
            0 => Duration::MAX,
            millis => Duration::from_millis(millis.saturating_add(connect_ms)),
        };
        let mut http = HttpClient::new(HostPolicy::of(table)?, None, RESPONSE_BYTES_MAX);
        // Giving up early helps only if another server can take over.
        if urls.len() > 1 && connect_ms > 0 {
            http = http.with_connect_timeout(Duration::from_millis(connect_ms));
        }
        Ok(Self {
            table: name.to_owned(),
            http,
            tls: TlsOptions {
                trust_store: store("truststore"),
                key_store: store("keystore"),
                accepts_any_certificate: table.boolean("allow-insecure", false)?,
                ..TlsOptions::default()
            },
            urls,
            headers,
            timeout,
        })
    }

    /// Loads the certificates if a server uses TLS.
    pub(super) async fn start(&mut self) -> Result<()> {
        if self.urls.iter().any(HttpUrl::is_https) {
            let options = self.tls.clone();
            let loaded = tokio::task::spawn_blocking(move || options.client_config()).await;
            let config = loaded.map_err(|_| Error::internal("loading the certificates was interrupted"))??;
            self.http = self.http.with_tls(Arc::new(config));
        }
        Ok(())
    }

    /// Returns the error of each action, if it has one. A server that is unavailable, or whose certificate is rejected, is
    /// replaced by the next one.
    pub(super) async fn send(&mut self, actions: &[Action]) -> Result<Vec<Option<Error>>> {
        for _ in 1..self.urls.len() {
            match self.request(actions).await {
                Err(error) if error.code.is_retryable() || error.code == Code::FailedPrecondition => {
                    self.urls.rotate_left(1)
                }
                outcome => return outcome,
            }
        }
        self.request(actions).await
    }

    async fn request(&self, actions: &[Action]) -> Result<Vec<Option<Error>>> {
        let url = &self.urls[0];
        let body = actions.iter().map(|action| action.lines.as_slice()).collect::<Vec<_>>().concat();
        let exchange = self.http.send(Method::POST, url, self.headers.clone(), body.into());
        let response = tokio::time::timeout(self.timeout, exchange).await;
        let response = response
            .map_err(|_| Error::new(Code::Timeout, format!("{} did not respond in time", url.authority())))??;
        let content: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if !response.status().is_success() {
            return Err(self.rejection("request", response.status().as_u16().into(), &content["error"]));
        }
        let malformed = || {
            Error::invalid(format!("{} did not return a bulk response", url.authority()))
                .with_hint("Check the options 'hosts' and 'connection.path-prefix'.")
        };
        let items = content["items"].as_array().filter(|items| items.len() == actions.len()).ok_or_else(malformed)?;
        let mut errors = Vec::with_capacity(items.len());
        for (item, action) in items.iter().zip(actions) {
            let result = item.as_object().and_then(|item| item.values().next()).ok_or_else(malformed)?;
            errors.push(match result["status"].as_u64().ok_or_else(malformed)? {
                200..300 => None,
                404 if action.is_delete => None,
                status => Some(self.rejection("document", status, &result["error"])),
            });
        }
        Ok(errors)
    }

    fn rejection(&self, subject: &str, status: u64, error: &Value) -> Error {
        let shortened = |text: &str| text.chars().take(REASON_CHARACTERS_MAX).collect::<String>();
        let kind = error["type"].as_str().map(|kind| format!(", {}", shortened(kind))).unwrap_or_default();
        let message = format!("the server rejected a {subject} of table {} (status {status}{kind})", self.table);
        match status {
            408 | 409 | 429 | 500.. => Error::unavailable(message),
            401 => Error::new(Code::Unauthenticated, message).with_hint("Check the options 'username' and 'password'."),
            403 => Error::new(Code::PermissionDenied, message)
                .with_hint("Check the user's privileges and the index's blocks."),
            413 => Error::invalid(message).with_hint("Reduce 'sink.bulk-flush.max-size'."),
            _ => {
                // A reason can quote a document. Only these two codes hide their detail from users who may not read it.
                let is_invalid_document =
                    subject == "document" && status == 400 && !kind.ends_with("index_closed_exception");
                let rejection = Error::new(
                    if is_invalid_document { Code::MalformedRecord } else { Code::InvalidArgument },
                    message,
                );
                Error { detail: error["reason"].as_str().map(shortened), ..rejection }
            }
        }
    }
}
