//! The client of Iceberg's REST protocol.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use weir_connector_kinds::iceberg::{TRUST_STORE, TableName, URI, WAREHOUSE};
use weir_net::outbound::{HostPolicy, HttpClient, HttpUrl};
use weir_tls_client::{Store, TlsOptions};
use weir_types::graph::ConnectorSpec;
use weir_types::ids::truncated;
use weir_types::{Code, Error, Result};

use super::login::Login;
use super::{Catalog, Commit, Outcome, StoredTable, wait};
use crate::Table;
use crate::file_io::METADATA_BYTES_MAX;
use crate::metadata::{Properties, TableMetadata, requirements};

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// The number of pages after which a listing is considered endless.
const PAGES_MAX: usize = 10_000;

pub(super) struct RestCatalog {
    client: HttpClient,
    login: Login,
    options: Properties,
    config: Mutex<Option<Arc<ServerConfig>>>,
}

/// The response to the first request.
struct ServerConfig {
    /// The URL that precedes the paths of all resources.
    base: String,
    has_transactions: bool,
    /// The storage settings for all tables.
    settings: Properties,
}

struct Reply {
    status: StatusCode,
    body: Value,
}

impl Reply {
    /// Returns the body of a successful response, `None` for one of the `expected` statuses, and otherwise an error.
    fn unless(self, expected: &[StatusCode]) -> Result<Option<Value>> {
        if self.status.is_success() {
            return Ok(Some(self.body));
        }
        if expected.contains(&self.status) {
            return Ok(None);
        }
        let reason = self.body["error"]["message"].as_str().or(self.body["message"].as_str()).unwrap_or("no reason");
        let login_hint = "Check the catalog's 'credential', 'token' or keys, and their privileges.";
        let (code, hint) = match self.status.as_u16() {
            401 | 419 => (Code::Unauthenticated, Some(login_hint)),
            403 => (Code::PermissionDenied, Some(login_hint)),
            // AWS Glue throttles with this status.
            400 if self.body.to_string().contains("Throttling") || reason.contains("Rate exceeded") => {
                (Code::Unavailable, None)
            }
            408 | 429 | 500.. => (Code::Unavailable, None),
            404 => (Code::FailedPrecondition, Some("Check the catalog's 'uri' and 'warehouse'.")),
            409 => (Code::AlreadyExists, None),
            _ => (Code::FailedPrecondition, None),
        };
        let message = format!("the Iceberg catalog responded with HTTP {}: {}", self.status, truncated(reason, 500));
        Err(Error { hint: hint.map(str::to_owned), ..Error::new(code, message) })
    }

    fn success(self) -> Result<Value> {
        self.unless(&[]).map(Option::unwrap_or_default)
    }
}

impl RestCatalog {
    pub(super) fn new(table: &ConnectorSpec) -> Result<Self> {
        let needs_tls =
            [URI, "oauth2-server-uri"].iter().filter_map(|key| table.text(key)).any(|url| url.starts_with("https"));
        let trust_store = table.text(TRUST_STORE).map(|path| Store::file(path, None));
        let tls = needs_tls.then(|| TlsOptions { trust_store, ..TlsOptions::default() }.client_config()).transpose()?;
        Ok(Self {
            client: HttpClient::new(HostPolicy::of(table)?, tls.map(Arc::new), METADATA_BYTES_MAX as usize),
            login: Login::new(table),
            options: table.options.clone(),
            config: Mutex::new(None),
        })
    }

    fn config(&self) -> Result<Arc<ServerConfig>> {
        if let Some(config) = &*self.config.lock() {
            return Ok(Arc::clone(config));
        }
        let uri = self.options.get(URI).map_or("", |uri| uri.trim_end_matches('/'));
        let query = self.options.get(WAREHOUSE).map(|name| format!("?warehouse={}", encoded(name))).unwrap_or_default();
        let reply = self.send(Method::GET, &format!("{uri}/v1/config{query}"), None)?.success()?;
        if !reply.is_object() {
            return Err(
                Error::invalid("the server is not an Iceberg REST catalog").with_hint("Check the option 'uri'.")
            );
        }
        let mut settings = strings(&reply["defaults"]);
        settings.retain(|key, _| !self.options.contains_key(key));
        settings.extend(strings(&reply["overrides"]));
        let prefix = settings.get("prefix").or(self.options.get("prefix")).filter(|prefix| !prefix.is_empty());
        let config = Arc::new(ServerConfig {
            base: format!("{uri}/v1{}", prefix.map(|it| format!("/{}", it.trim_matches('/'))).unwrap_or_default()),
            has_transactions: items(&reply["endpoints"]).any(|it| it == "POST /v1/{prefix}/transactions/commit"),
            settings,
        });
        *self.config.lock() = Some(Arc::clone(&config));
        Ok(config)
    }

    fn call(&self, method: Method, path: &str, body: Option<Value>) -> Result<Reply> {
        self.send(method, &format!("{}/{path}", self.config()?.base), body)
    }

    fn send(&self, method: Method, url: &str, body: Option<Value>) -> Result<Reply> {
        let parsed: HttpUrl = url.parse()?;
        let body = body.map(|json| Bytes::from(json.to_string())).unwrap_or_default();
        let attempt = || {
            let json = HeaderValue::from_static("application/json");
            let delegation = HeaderName::from_static("x-iceberg-access-delegation");
            let common = [
                (ACCEPT, json.clone()),
                (CONTENT_TYPE, json),
                (delegation, HeaderValue::from_static("vended-credentials")),
            ];
            let headers = self.login.headers(&self.client, (&method, url, &body), HeaderMap::from_iter(common))?;
            let response = wait(self.client.send(method.clone(), &parsed, headers, body.clone()))?;
            Ok::<_, Error>(Reply {
                status: response.status(),
                body: serde_json::from_slice(response.body()).unwrap_or_default(),
            })
        };
        let reply = attempt()?;
        if matches!(reply.status.as_u16(), 401 | 419) && self.login.forget_token() { attempt() } else { Ok(reply) }
    }

    /// Returns the array `member` of all pages of a listing.
    fn list(&self, path: &str, member: &str) -> Result<Vec<Value>> {
        let mut all = Vec::new();
        let mut query = String::new();
        for _ in 0..PAGES_MAX {
            let page = self.call(Method::GET, &format!("{path}{query}"), None)?.unless(&[StatusCode::NOT_FOUND])?;
            let page = page.unwrap_or_default();
            all.extend(items(&page[member]).cloned());
            match page["next-page-token"].as_str().filter(|token| !token.is_empty()) {
                Some(token) => query = format!("?pageToken={}", encoded(token)),
                None => return Ok(all),
            }
        }
        Err(Error::new(Code::ResourceExhausted, "the catalog's list has no end"))
    }
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn strings(object: &Value) -> Properties {
    let members = object.as_object().into_iter().flatten();
    members.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

fn database_path(database: &str) -> String {
    format!("namespaces/{}", encoded(&database.replace('.', "\u{1f}")))
}

fn table_path(name: &TableName) -> String {
    format!("{}/tables/{}", database_path(&name.database), encoded(&name.table))
}

fn identifier(name: &TableName) -> Value {
    json!({"namespace": Vec::from_iter(name.database.split('.')), "name": name.table})
}

impl Catalog for RestCatalog {
    fn databases(&self) -> Result<Vec<String>> {
        let name = |levels: &Value| Vec::from_iter(items(levels).filter_map(Value::as_str)).join(".");
        Ok(self.list("namespaces", "namespaces")?.iter().map(name).collect())
    }

    fn create_database(&self, database: &str) -> Result<bool> {
        // A user who may create tables often may not create databases.
        if self.call(Method::GET, &database_path(database), None)?.status.is_success() {
            return Ok(false);
        }
        let body = json!({"namespace": Vec::from_iter(database.split('.')), "properties": {}});
        Ok(self.call(Method::POST, "namespaces", Some(body))?.unless(&[StatusCode::CONFLICT])?.is_some())
    }

    fn drop_database(&self, database: &str) -> Result<bool> {
        Ok(self.call(Method::DELETE, &database_path(database), None)?.unless(&[StatusCode::NOT_FOUND])?.is_some())
    }

    fn tables(&self, database: &str) -> Result<Vec<String>> {
        let tables = self.list(&format!("{}/tables", database_path(database)), "identifiers")?;
        Ok(tables.iter().filter_map(|table| Some(table["name"].as_str()?.to_owned())).collect())
    }

    fn load(&self, name: &TableName) -> Result<Option<StoredTable>> {
        let reply = self.call(Method::GET, &table_path(name), None)?;
        // The 404 of a proxy whose catalog is down must not pass for a dropped table.
        if reply.status == StatusCode::NOT_FOUND && !reply.body.is_object() {
            return Err(Error::unavailable("the Iceberg catalog responded with HTTP 404 and no reason"));
        }
        let Some(mut reply) = reply.unless(&[StatusCode::NOT_FOUND])? else { return Ok(None) };
        let metadata = TableMetadata::from_json(reply.get_mut("metadata").map(Value::take).unwrap_or_default())?;
        let mut settings = self.config()?.settings.clone();
        settings.extend(strings(&reply["config"]));
        let prefix_length = |credential: &Value| {
            let prefix = credential["prefix"].as_str()?;
            format!("{}/", metadata.location).starts_with(prefix).then_some(prefix.len())
        };
        let closest = items(&reply["storage-credentials"])
            .filter(|it| prefix_length(it).is_some())
            .max_by_key(|it| prefix_length(it));
        settings.extend(closest.map(|credential| strings(&credential["config"])).unwrap_or_default());
        let metadata_location = reply["metadata-location"].as_str().unwrap_or_default().to_owned();
        Ok(Some(StoredTable { metadata, metadata_location, settings }))
    }

    fn create_table(&self, name: &TableName, metadata: TableMetadata) -> Result<bool> {
        let mut properties = metadata.properties.clone();
        properties.insert("format-version".to_owned(), metadata.format_version.to_string());
        let mut body = json!({"name": name.table, "schema": metadata.schema(), "properties": properties,
            "partition-spec": metadata.spec(metadata.default_spec_id)?, "stage-create": false});
        if !metadata.location.is_empty() {
            body["location"] = metadata.location.into();
        }
        let reply = self.call(Method::POST, &format!("{}/tables", database_path(&name.database)), Some(body))?;
        Ok(reply.unless(&[StatusCode::CONFLICT])?.is_some())
    }

    fn drop_table(&self, table: &Table) -> Result<()> {
        let path = table_path(&table.handle.name);
        let mut reply = self.call(Method::DELETE, &format!("{path}?purgeRequested=true"), None)?;
        // Some catalogs leave the deletion of files to their own policies.
        if matches!(reply.status, StatusCode::FORBIDDEN | StatusCode::BAD_REQUEST) {
            reply = self.call(Method::DELETE, &path, None)?;
        }
        reply.unless(&[StatusCode::NOT_FOUND]).map(drop)
    }

    fn rename_table(&self, from: &TableName, to: &TableName) -> Result<()> {
        let body = json!({"source": identifier(from), "destination": identifier(to)});
        self.call(Method::POST, "tables/rename", Some(body))?.success().map(drop)
    }

    fn has_transactions(&self) -> Result<bool> {
        Ok(self.config()?.has_transactions)
    }

    fn commit(&self, commits: &[Commit<'_>]) -> Result<Outcome> {
        let request = |Commit { base, updates }: &Commit<'_>| json!({"identifier": identifier(&base.handle.name), "requirements": requirements(&base.metadata, updates), "updates": updates});
        let (path, body) = match commits {
            [commit] => (table_path(&commit.base.handle.name), request(commit)),
            _ => (
                "transactions/commit".to_owned(),
                json!({"table-changes": Vec::from_iter(commits.iter().map(request))}),
            ),
        };
        let reply =
            self.call(Method::POST, &path, Some(body))?.unless(&[StatusCode::CONFLICT, StatusCode::NOT_FOUND])?;
        Ok(if reply.is_some() { Outcome::Committed } else { Outcome::Conflict })
    }
}
