//! A client of schema registries that have Confluent's API.
//!
//! A request is retried for as long as the registry is unreachable. A schema counts as missing only if the registry itself reports
//! that, because a reader may then skip records: the 404 of a proxy in front of a restarting registry is retried as well.

mod address;
mod requests;
mod schemas;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use rustls::ClientConfig;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::warn;
use weir_connector_kinds::formats::RegistryOptions;
use weir_net::outbound::{HostPolicy, HttpClient, HttpUrl, Retry};
use weir_tls_client::{Store, TlsOptions};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

pub use self::schemas::{RegisteredSchema, SchemaId};

const ANSWER_BYTES_MAX: usize = 16 << 20;
const ANSWER_AFTER_MAX: Duration = Duration::from_secs(30);
/// How long a request is repeated whose response is [`Response::Suspect`].
const SUSPECT_RESPONSES_MAX: Duration = Duration::from_secs(30);
/// How often a registration is repeated after a [`Response::Conflict`].
const CONFLICTS_MAX: usize = 3;
/// The error code of a registry or a subject that is in the mode `READONLY` or `IMPORT`.
const OPERATION_NOT_PERMITTED: u64 = 42205;
/// The start of a subject that names its schema context.
const CONTEXT_PREFIX: &str = ":.";
const CONTENT: HeaderValue = HeaderValue::from_static("application/vnd.schemaregistry.v1+json");

/// Receives the error of each request that is repeated, and `None` when the request has ended.
pub type OutageObserver = Box<dyn Fn(Option<&Error>) + Send + Sync>;

/// A client. Cheap to clone.
#[derive(Clone)]
pub struct Registry {
    client: HttpClient,
    endpoints: Arc<[Endpoint]>,
    /// The table's subject, if it begins with a schema context such as `:.prod:`. Each context has its own ids.
    qualified_subject: Option<Arc<str>>,
    observer: Arc<OnceLock<OutageObserver>>,
}

/// One address of the registry.
struct Endpoint {
    url: HttpUrl,
    login: Option<HeaderValue>,
    permits: Arc<Semaphore>,
}

/// A response that is not an error of the registry.
enum Response {
    Found(Value),
    /// The registry has no such subject, version or schema.
    NotFound,
    /// The registry, or the client's rights in it, do not allow a registration or a lookup. The error describes the response.
    Forbidden(Error),
    /// The response may be temporary, but probably is not: a proxy has sent it, or the registry cannot process a schema.
    Suspect(Error),
    /// A schema is incompatible, or its registration has collided with that of another process.
    Conflict(Error),
}

/// The options of a table that configure its registry.
#[derive(Clone, Copy)]
struct Settings<'a> {
    spec: &'a ConnectorSpec,
    /// The key prefix of these options.
    prefix: &'a str,
}

impl<'a> Settings<'a> {
    fn option(self, option: &str) -> Option<&'a str> {
        self.spec.text(&format!("{}.{option}", self.prefix))
    }

    /// An option under its own name, or among the `properties` for Confluent's client.
    fn either(self, option: &str, property: &str) -> Option<&'a str> {
        self.option(option).or_else(|| self.option(&format!("properties.{property}")))
    }
}

impl Registry {
    /// Creates a client from the options of a table that begin with `prefix`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for wrong options or certificates.
    pub fn new(spec: &ConnectorSpec, prefix: &str) -> Result<Self> {
        let settings = Settings { spec, prefix };
        let urls = settings.option("url").or_else(|| settings.option("schema-registry.url"));
        let addresses = address::parse(&format!("{prefix}.url"), urls.unwrap_or_default())?;
        if addresses.is_empty() {
            let format = spec.text("format").unwrap_or(prefix);
            return Err(Error::invalid(format!("format '{format}' needs the option '{prefix}.url'")).with_hint(
                "Set it to the schema registry's URL, such as http://host:8081. Separate several URLs of \
                     one registry with commas.",
            ));
        }
        let configured = login(settings)?;
        // A login in one address also serves the addresses that have none.
        let shared = addresses.iter().find_map(|address| address.login.as_deref());
        let mut endpoints = Vec::with_capacity(addresses.len());
        for address in &addresses {
            let in_address = address.login.as_deref().or(shared).map(basic).transpose()?;
            let permits = requests::permits(&address.url);
            endpoints.push(Endpoint { url: address.url.clone(), login: configured.clone().or(in_address), permits });
        }
        let is_secure = endpoints.iter().any(|endpoint| endpoint.url.is_https());
        let tls = is_secure.then(|| tls(settings)).transpose()?.map(Arc::new);
        let client = HttpClient::new(HostPolicy::of(spec)?, tls, ANSWER_BYTES_MAX);
        let subject = RegistryOptions::of(spec).and_then(|options| options.subjects().first().copied());
        let qualified_subject = subject.filter(|subject| subject.starts_with(CONTEXT_PREFIX)).map(Arc::from);
        Ok(Self { client, endpoints: endpoints.into(), qualified_subject, observer: Arc::default() })
    }

    /// Sets the observer of this client and its clones, unless they have one.
    pub fn observe(&self, observer: impl FnOnce() -> OutageObserver) {
        self.observer.get_or_init(observer);
    }

    fn notify(&self, failure: Option<&Error>) {
        if let Some(observer) = self.observer.get() {
            observer(failure);
        }
    }

    /// Returns the full name of a subject that a schema of the table refers to.
    fn in_context(&self, subject: &str) -> String {
        let context = self.qualified_subject.as_deref().and_then(|own| own.split(':').nth(1));
        match context.filter(|_| !subject.starts_with(CONTEXT_PREFIX)) {
            Some(context) => format!(":{context}:{subject}"),
            None => subject.to_owned(),
        }
    }

    /// Sends a request until the registry responds. Returns `None` only if every address reports that the resource is missing
    /// or forbids the request, because the one that is down may be the only one that has it.
    async fn ask(
        &self,
        method: Method,
        path: &[&str],
        parameter: Option<(&str, &str)>,
        body: Option<String>,
    ) -> Result<Option<Value>> {
        let answer = self.ask_repeatedly(method, path, parameter, Bytes::from(body.unwrap_or_default())).await;
        self.notify(None);
        answer
    }

    async fn ask_repeatedly(
        &self,
        method: Method,
        path: &[&str],
        parameter: Option<(&str, &str)>,
        body: Bytes,
    ) -> Result<Option<Value>> {
        let mut retry = Retry::with_warning("the schema registry is unavailable, retrying");
        let mut suspect_since = None;
        let mut conflicts = 0;
        loop {
            let mut failure = None;
            let mut suspect = None;
            for endpoint in self.endpoints.iter() {
                let mut url = endpoint.url.join(path)?;
                if let Some((name, value)) = parameter {
                    url = url.with_parameter(name, value);
                }
                match self.ask_one(endpoint, &method, &url, body.clone()).await {
                    Ok(Response::Found(value)) => return Ok(Some(value)),
                    Ok(Response::NotFound) => {}
                    Ok(Response::Forbidden(error)) => warn!(%error, "the schema registry forbids a request"),
                    Ok(Response::Suspect(error)) => suspect = Some(error),
                    Ok(Response::Conflict(error)) if conflicts < CONFLICTS_MAX => {
                        conflicts += 1;
                        failure = Some(error);
                    }
                    Err(error) if error.code.is_retryable() => failure = Some(error),
                    Ok(Response::Conflict(error)) | Err(error) => return Err(error),
                }
            }
            let error = match (failure, suspect) {
                (Some(error), _) => {
                    suspect_since = None;
                    error
                }
                (None, Some(error)) => {
                    if suspect_since.get_or_insert_with(Instant::now).elapsed() >= SUSPECT_RESPONSES_MAX {
                        return Err(error);
                    }
                    error
                }
                (None, None) => return Ok(None),
            };
            self.notify(Some(&error));
            retry.wait(&error).await;
        }
    }

    async fn ask_one(&self, endpoint: &Endpoint, method: &Method, url: &HttpUrl, body: Bytes) -> Result<Response> {
        let mut headers = HeaderMap::from_iter([(ACCEPT, CONTENT)]);
        if !body.is_empty() {
            headers.insert(CONTENT_TYPE, CONTENT);
        }
        if let Some(login) = &endpoint.login {
            headers.insert(AUTHORIZATION, login.clone());
        }
        let _permits = endpoint.permits.acquire_many(requests::weight(method)).await;
        let response =
            tokio::time::timeout(ANSWER_AFTER_MAX, self.client.send(method.clone(), url, headers, body)).await;
        let response = response.map_err(|_| Error::unavailable(format!("the request to {url} timed out")))??;
        classify(method, url, response.status(), response.body())
    }
}

fn classify(method: &Method, url: &HttpUrl, status: StatusCode, body: &[u8]) -> Result<Response> {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let is_complete = if method == Method::GET { json["schema"].is_string() } else { json["id"].is_u64() };
    if status.is_success() && is_complete {
        return Ok(Response::Found(json));
    }
    // The codes 40401 and above name a missing resource. A plain 404 means that the path is wrong.
    if status == StatusCode::NOT_FOUND && json["error_code"].as_u64().is_some_and(|code| code / 100 == 404) {
        return Ok(Response::NotFound);
    }
    let is_forbidden = matches!(status, StatusCode::FORBIDDEN | StatusCode::METHOD_NOT_ALLOWED)
        || json["error_code"].as_u64() == Some(OPERATION_NOT_PERMITTED);
    // Only a registry's own error is shown. Otherwise, a table could read the pages of any server that the cluster can reach.
    let excerpt = match (json["error_code"].as_u64(), json["message"].as_str()) {
        (Some(code), Some(message)) => format!("error {code}: {message:.500}"),
        _ => format!("the response body has {} bytes", body.len()),
    };
    if status.is_success() || status.is_redirection() || status == StatusCode::NOT_FOUND {
        let error = Error::invalid(format!("{url} returned {status}, but not a schema registry response"));
        return Ok(Response::Suspect(
            error.with_detail(excerpt).with_hint("Check the registry's address, including its path."),
        ));
    }
    let what = format!("the schema registry returned {status} for {method} {url}");
    if is_forbidden && method == Method::POST {
        return Ok(Response::Forbidden(Error::new(Code::FailedPrecondition, what).with_detail(excerpt)));
    }
    // An outage of a registry's storage has a code of five digits, such as 50001.
    let is_unspecific = json["error_code"].as_u64().is_some_and(|code| code < 10_000);
    if method == Method::POST && status == StatusCode::INTERNAL_SERVER_ERROR && is_unspecific {
        return Ok(Response::Suspect(Error::new(Code::FailedPrecondition, what).with_detail(excerpt).with_hint(
            "The registry's log has the cause. Apicurio Registry cannot check the compatibility of Protobuf descriptors: set the \
             subject's compatibility to NONE there. A version that the sink derives only adds fields.",
        )));
    }
    if status == StatusCode::CONFLICT {
        return Ok(Response::Conflict(Error::new(Code::FailedPrecondition, what).with_detail(excerpt).with_hint(
            "The table's schema is not compatible with those that are registered under its subject. Change the columns, or set \
             the format's option 'use.latest.version' to write with the subject's schema.",
        )));
    }
    Err(match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Error::new(Code::FailedPrecondition, what)
            .with_hint("Provide credentials with 'basic-auth.user-info', or a token with 'bearer-auth.token'."),
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => Error::unavailable(what),
        status if status.is_server_error() => Error::unavailable(what),
        _ => Error::invalid(what),
    }
    .with_detail(excerpt))
}

fn secret(text: String) -> Result<HeaderValue> {
    let value = HeaderValue::try_from(text);
    let mut value = value.map_err(|_| {
        Error::invalid("the schema registry credentials contain an invalid character, such as a line break")
    })?;
    value.set_sensitive(true);
    Ok(value)
}

fn basic(user: &[u8]) -> Result<HeaderValue> {
    secret(format!("Basic {}", STANDARD.encode(user)))
}

fn login(settings: Settings<'_>) -> Result<Option<HeaderValue>> {
    if let Some(token) = settings.either("bearer-auth.token", "bearer.auth.token") {
        return secret(format!("Bearer {token}")).map(Some);
    }
    let user = settings.either("basic-auth.user-info", "basic.auth.user.info");
    let user = user.or_else(|| settings.option("properties.schema.registry.basic.auth.user.info"));
    user.map(|user| basic(user.as_bytes())).transpose()
}

/// Builds the TLS configuration. It trusts the table's trust store if there is one, and otherwise the system's
/// certificates.
fn tls(settings: Settings<'_>) -> Result<ClientConfig> {
    let option = |option: &str| settings.either(option, &format!("schema.registry.{option}"));
    let store = |kind: &str| {
        Some(Store::file(option(&format!("ssl.{kind}.location"))?, option(&format!("ssl.{kind}.password"))))
    };
    TlsOptions { trust_store: store("truststore"), key_store: store("keystore"), ..TlsOptions::default() }
        .client_config()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_that_the_registry_cannot_process_is_not_retried_forever() {
        let url = "http://registry".parse().unwrap();
        let respond = |method, code: u32| {
            let body = format!(r#"{{"error_code":{code},"message":"failed"}}"#);
            classify(&method, &url, StatusCode::INTERNAL_SERVER_ERROR, body.as_bytes())
        };
        assert!(matches!(respond(Method::POST, 0), Ok(Response::Suspect(error)) if !error.code.is_retryable()));
        assert!(matches!(respond(Method::POST, 50001), Err(error) if error.code.is_retryable()));
        assert!(matches!(respond(Method::GET, 0), Err(error) if error.code.is_retryable()));
    }

    #[test]
    fn errors_show_only_the_messages_of_a_registry() {
        let url = "http://registry".parse().unwrap();
        let detail = |status, body: &str| match classify(&Method::GET, &url, status, body.as_bytes()) {
            Ok(Response::Suspect(error) | Response::Forbidden(error) | Response::Conflict(error)) | Err(error) => {
                error.detail.unwrap()
            }
            Ok(_) => panic!("{body} was accepted"),
        };
        assert_eq!(detail(StatusCode::OK, "private"), "the response body has 7 bytes");
        assert_eq!(detail(StatusCode::CONFLICT, r#"{"error_code":409,"message":"no"}"#), "error 409: no");
    }
}
