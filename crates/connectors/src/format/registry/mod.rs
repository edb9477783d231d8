//! A client of schema registries that have Confluent's API.
//!
//! A request is retried for as long as the registry is unreachable. A schema counts as missing only if the registry itself reports
//! that, because a reader may then skip records: the 404 of a proxy in front of a restarting registry is retried as well.

mod address;
mod cache;
#[cfg(test)]
pub(super) mod mock;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use rustls::ClientConfig;
use serde_json::{Value, json};
use tokio::time::Instant;
use tracing::info;
use weir_net::outbound::{HostPolicy, HttpClient, HttpUrl, Retry};
use weir_tls_client::{Store, TlsOptions};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

pub(super) use self::cache::{SchemaCache, Task};
use super::name;

const ANSWER_BYTES_MAX: usize = 16 << 20;
const ANSWER_AFTER_MAX: Duration = Duration::from_secs(30);
/// How long responses that do not come from a registry are retried. After that the address is probably wrong.
const FOREIGN_RESPONSES_MAX: Duration = Duration::from_secs(30);
/// The maximum number of schemas that a schema may refer to, directly or transitively.
const REFERENCES_MAX: usize = 256;
const CONTENT: HeaderValue = HeaderValue::from_static("application/vnd.schemaregistry.v1+json");

/// A client. Cheap to clone.
#[derive(Clone)]
pub(super) struct Registry {
    client: HttpClient,
    endpoints: Arc<[Endpoint]>,
}

/// One address of the registry.
struct Endpoint {
    url: HttpUrl,
    login: Option<HeaderValue>,
}

/// A response that is not an error of the registry.
enum Response {
    Found(Value),
    /// The registry has no such subject, version or schema.
    NotFound,
    /// Something other than a registry responded, such as a proxy. The error describes the response.
    Foreign(Error),
}

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SchemaType {
    Avro,
    Protobuf,
}

impl SchemaType {
    /// Its name in the registry's API.
    fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
        }
    }
}

/// A registered schema, or one that it refers to.
#[derive(Debug)]
pub(super) struct SchemaText {
    /// The name by which another schema refers to it. It is empty for the schema that was requested.
    pub(super) name: String,
    pub(super) text: String,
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

/// Returns the subject under which a table's schema is registered, and whether automatic registration is enabled.
///
/// # Errors
/// `INVALID_ARGUMENT` if the table sets no subject.
pub(super) fn subject(spec: &ConnectorSpec) -> Result<(String, bool)> {
    let format = name(spec);
    let subject =
        spec.text(&format!("{format}.subject")).or_else(|| spec.text(&format!("{format}.schema-registry.subject")));
    let Some(subject) = subject else {
        return Err(Error::invalid(format!(
            "a table that is written as '{format}' needs the option '{format}.subject'"
        ))
        .with_hint(
            "It is the name under which the schema is registered, usually the topic name followed by '-value'.",
        ));
    };
    let adds = Settings { spec, prefix: format }.either("auto.register.schemas", "auto.register.schemas");
    Ok((subject.to_owned(), adds.is_none_or(|adds| !adds.trim().eq_ignore_ascii_case("false"))))
}

/// Returns the schema that is given explicitly in the table's options.
pub(super) fn own_schema(spec: &ConnectorSpec) -> Option<&str> {
    let format = name(spec);
    spec.text(&format!("{format}.schema")).or_else(|| spec.text(&format!("{format}.schema-registry.schema")))
}

impl Registry {
    /// Creates a client from the options of a table that begin with `prefix`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for wrong options or certificates.
    pub(super) fn new(spec: &ConnectorSpec, prefix: &str) -> Result<Self> {
        let settings = Settings { spec, prefix };
        let urls = settings.option("url").or_else(|| settings.option("schema-registry.url"));
        let addresses = address::parse(&format!("{prefix}.url"), urls.unwrap_or_default())?;
        if addresses.is_empty() {
            return Err(Error::invalid(format!("format '{}' needs the option '{prefix}.url'", name(spec))).with_hint(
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
            endpoints.push(Endpoint { url: address.url.clone(), login: configured.clone().or(in_address) });
        }
        let is_secure = endpoints.iter().any(|endpoint| endpoint.url.is_https());
        let tls = is_secure.then(|| tls(settings)).transpose()?.map(Arc::new);
        let client = HttpClient::new(HostPolicy::of(spec)?, tls, ANSWER_BYTES_MAX);
        Ok(Self { client, endpoints: endpoints.into() })
    }

    /// Returns the schema with this id, preceded by the schemas that it refers to. Returns `None` if the registry does not have it.
    ///
    /// # Errors
    /// If the registry rejects the request, or the schema is of another type.
    pub(super) async fn schema(&self, id: u32, expected: SchemaType) -> Result<Option<Vec<SchemaText>>> {
        let Some(answer) = self.ask(Method::GET, &["schemas", "ids", &id.to_string()], None, None).await? else {
            return Ok(None);
        };
        let found = answer["schemaType"].as_str().unwrap_or(SchemaType::Avro.name());
        if found != expected.name() {
            let message = format!("schema {id} of the registry has the type {found}, not {}", expected.name());
            return Err(Error::new(Code::Unsupported, message));
        }
        info!(id, "schema fetched from the registry");
        self.with_references(answer).await.map(Some)
    }

    async fn with_references(&self, answer: Value) -> Result<Vec<SchemaText>> {
        let mut texts = Vec::new();
        let mut waiting = vec![(String::new(), answer)];
        let mut known = BTreeSet::new();
        while let Some((name, answer)) = waiting.pop() {
            for reference in answer["references"].as_array().into_iter().flatten() {
                let subject = reference["subject"].as_str().unwrap_or_default();
                let version = reference["version"].to_string();
                let path = ["subjects", subject, "versions", &version];
                if !known.insert((subject.to_owned(), version.clone())) {
                    continue;
                }
                if known.len() > REFERENCES_MAX {
                    return Err(Error::new(
                        Code::ResourceExhausted,
                        "a schema of the registry refers to too many others",
                    ));
                }
                let found = match self.ask(Method::GET, &path, None, None).await? {
                    // Records can outlive the soft deletion of a version to which their schema refers.
                    None => self.ask(Method::GET, &path, Some(("deleted", "true")), None).await?,
                    found => found,
                };
                let found = found
                    .ok_or_else(|| Error::not_found(format!("the registry has no schema at /{}", path.join("/"))))?;
                waiting.push((reference["name"].as_str().unwrap_or_default().to_owned(), found));
            }
            texts.push(SchemaText { name, text: answer["schema"].as_str().unwrap_or_default().to_owned() });
        }
        // Put referenced schemas first.
        texts.reverse();
        Ok(texts)
    }

    /// Returns the id of a schema under a subject. If `adds` is set, registers the schema if necessary.
    ///
    /// # Errors
    /// If the registry rejects the schema as incompatible with earlier versions, or does not have it.
    pub(super) async fn register(&self, subject: &str, schema: &str, adds: bool) -> Result<u32> {
        let path: &[&str] = if adds { &["subjects", subject, "versions"] } else { &["subjects", subject] };
        let answer = self.ask(Method::POST, path, None, Some(json!({ "schema": schema }).to_string())).await?;
        let id = answer.as_ref().and_then(|answer| answer["id"].as_u64()).and_then(|id| u32::try_from(id).ok());
        let id = id.ok_or_else(|| {
            Error::not_found(format!("the schema registry has no such schema under '{subject}'"))
                .with_hint("Register it there, or set 'auto.register.schemas' = 'true'.")
        })?;
        info!(id, subject, "schema registered");
        Ok(id)
    }

    /// Sends a request until the registry responds. Returns `None` only if every address reports that the resource is missing,
    /// because the one that is down may be the only one that has it.
    async fn ask(
        &self,
        method: Method,
        path: &[&str],
        parameter: Option<(&str, &str)>,
        body: Option<String>,
    ) -> Result<Option<Value>> {
        let body = Bytes::from(body.unwrap_or_default());
        let mut retry = Retry::with_warning("the schema registry is unavailable, retrying");
        let mut foreign_since = None;
        loop {
            let mut failure = None;
            let mut foreign = None;
            for endpoint in self.endpoints.iter() {
                let mut url = endpoint.url.join(path)?;
                if let Some((name, value)) = parameter {
                    url = url.with_parameter(name, value);
                }
                match self.ask_one(endpoint, &method, &url, body.clone()).await {
                    Ok(Response::Found(value)) => return Ok(Some(value)),
                    Ok(Response::NotFound) => {}
                    Ok(Response::Foreign(error)) => foreign = Some(error),
                    Err(error) if error.code.is_retryable() => failure = Some(error),
                    Err(error) => return Err(error),
                }
            }
            let error = match (failure, foreign) {
                (Some(error), _) => {
                    foreign_since = None;
                    error
                }
                (None, Some(error)) => {
                    if foreign_since.get_or_insert_with(Instant::now).elapsed() >= FOREIGN_RESPONSES_MAX {
                        return Err(error);
                    }
                    error
                }
                (None, None) => return Ok(None),
            };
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
    // Only a registry's own error is shown. Otherwise, a table could read the pages of any server that the cluster can reach.
    let excerpt = match (json["error_code"].as_u64(), json["message"].as_str()) {
        (Some(code), Some(message)) => format!("error {code}: {message:.500}"),
        _ => format!("the response body has {} bytes", body.len()),
    };
    if status.is_success() || status.is_redirection() || status == StatusCode::NOT_FOUND {
        let error = Error::invalid(format!("{url} returned {status}, but not a schema registry response"));
        return Ok(Response::Foreign(
            error.with_detail(excerpt).with_hint("Check the registry's address, including its path."),
        ));
    }
    let what = format!("the schema registry returned {status} for {method} {url}");
    Err(match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Error::new(Code::FailedPrecondition, what)
            .with_hint("Provide credentials with 'basic-auth.user-info', or a token with 'bearer-auth.token'."),
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => Error::unavailable(what),
        status if status.is_server_error() => Error::unavailable(what),
        StatusCode::CONFLICT => Error::new(Code::FailedPrecondition, what)
            .with_hint("The table's schema is not compatible with those that are registered under its subject."),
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
    use weir_connector_kinds::kafka::{KIND, of_format};
    use weir_net::outbound::HOSTS_OPTION;

    use super::*;

    #[tokio::test]
    async fn the_allowed_hosts_restrict_the_registries_of_keys_and_values() {
        let (url, requests) = mock::registry(&[], &[]).await;
        let options = [("avro-confluent.url", url.as_str()), ("key.avro-confluent.url", &url), (HOSTS_OPTION, "other")];
        let table = ConnectorSpec {
            kind: KIND,
            options: options.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        };
        for is_key in [false, true] {
            let registry = Registry::new(&of_format(&table, is_key), "avro-confluent").unwrap();
            assert_eq!(registry.schema(1, SchemaType::Avro).await.unwrap_err().code, Code::PermissionDenied);
        }
        assert!(requests.lock().is_empty());
    }

    #[test]
    fn errors_show_only_the_messages_of_a_registry() {
        let url = "http://registry".parse().unwrap();
        let detail = |status, body: &str| match classify(&Method::GET, &url, status, body.as_bytes()) {
            Ok(Response::Foreign(error)) | Err(error) => error.detail.unwrap(),
            Ok(_) => panic!("{body} was accepted"),
        };
        assert_eq!(detail(StatusCode::OK, "private"), "the response body has 7 bytes");
        assert_eq!(detail(StatusCode::CONFLICT, r#"{"error_code":409,"message":"no"}"#), "error 409: no");
    }
}
