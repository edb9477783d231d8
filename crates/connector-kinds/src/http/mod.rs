//! The planning code of the HTTP sink and the HTTP lookup table, under the names of Flink's connector and its predecessor.

pub mod options;
mod request;
mod settings;
mod status;
mod template;

use weir_types::changelog::Takes;
use weir_types::connector::settings::UPSERT_KEY;
use weir_types::connector::{Connector, ConnectorKind, Declared, Descriptor, LegacyOptions, Refusal, SECRET};
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::{Code, Error, Result};

use self::options::{
    ANY_CERTIFICATE, BODY_TEMPLATE, CLIENT_CERTIFICATE, CLIENT_KEY, CONTINUE_ON_ERROR, LOOKUP_OPTIONS, NO_EFFECT,
    QUERY_CREATOR, SERVER_CERTIFICATES, SINK_OPTIONS, STORE, URL,
};
pub use self::request::{RequestTemplate, idempotency_header};
pub use self::settings::{Batching, Login, Retries, Settings};
pub use self::status::StatusSet;
pub use self::template::Template;
use crate::formats::{CSV, JSON, RAW};
use crate::jdbc::CacheOptions;

/// The `http` connector, for lookup joins.
pub const LOOKUP: ConnectorKind = ConnectorKind::new(&ServiceConnector(&lookup("http")));
/// The earlier name of [`LOOKUP`].
pub const REST_LOOKUP: ConnectorKind = ConnectorKind::new(&ServiceConnector(&lookup("rest-lookup")));
/// The `http-async-sink` connector.
pub const ASYNC_SINK: ConnectorKind = ConnectorKind::new(&ServiceConnector(&sink("http-async-sink")));
/// The earlier name of [`ASYNC_SINK`].
pub const SINK: ConnectorKind = ConnectorKind::new(&ServiceConnector(&sink("http-sink")));
/// All of these connectors.
pub const KINDS: [ConnectorKind; 4] = [LOOKUP, REST_LOOKUP, ASYNC_SINK, SINK];

/// The metadata key of a failed lookup's error.
pub const ERROR_STRING: &str = "error-string";
/// The metadata key of a response's status.
pub const STATUS_CODE: &str = "http-status-code";
/// The metadata key of a response's headers.
pub const HEADERS_MAP: &str = "http-headers-map";
/// The metadata key of a lookup's outcome.
pub const COMPLETION_STATE: &str = "http-completion-state";

const FORMER_PREFIX: Option<&str> = Some("gid.connector.");

const fn lookup(name: &'static str) -> Descriptor {
    Descriptor {
        lookup: true,
        queries_by_key: true,
        projection_push_down: true,
        metadata: &[
            (ERROR_STRING, "STRING"),
            (STATUS_CODE, "INT"),
            (HEADERS_MAP, "MAP<STRING, ARRAY<STRING>>"),
            (COMPLETION_STATE, "STRING"),
        ],
        formats: const { &[&JSON] },
        former_prefix: FORMER_PREFIX,
        legacy_options: LegacyOptions::None,
        ..Descriptor::new(name, LOOKUP_OPTIONS, &[])
    }
}

// The URL is not part of the identity, because it may be a credential, which changes while the receiver stays.
const fn sink(name: &'static str) -> Descriptor {
    Descriptor {
        sink: true,
        formats: const { &[&JSON, &RAW, &CSV] },
        upsert_hint: Some("Declare a PRIMARY KEY for the table, so that the changes of each key are sent in order."),
        former_prefix: FORMER_PREFIX,
        legacy_options: LegacyOptions::None,
        ..Descriptor::new(name, SINK_OPTIONS, &[])
    }
}

struct ServiceConnector(&'static Descriptor);

impl Connector for ServiceConnector {
    fn descriptor(&self) -> &'static Descriptor {
        self.0
    }

    fn takes(&self, table: &ConnectorSpec) -> Takes {
        if self.writes_upserts(table) { Takes::AllButUpdateBefore } else { Takes::Inserts }
    }

    fn writes_upserts(&self, table: &ConnectorSpec) -> bool {
        table.has(&UPSERT_KEY)
    }

    fn is_bounded(&self, _table: &ConnectorSpec) -> bool {
        true
    }

    fn check(&self, table: &mut Declared<'_>) -> Result<(), Refusal> {
        if self.0.sink {
            let columns: Vec<&str> = table.columns.iter().map(|column| column.field.name().as_str()).collect();
            RequestTemplate::of(table.connector, &columns)?;
            if !table.primary_key.is_empty() {
                table.connector.set(&UPSERT_KEY, &table.primary_key.join(", "));
            }
        }
        Ok(())
    }

    fn check_usable(&self, table: &ConnectorSpec) -> Result<(), Refusal> {
        for (key, value) in &table.options {
            if let Some(remedy) = remedy(key, value) {
                let error = Error::new(Code::Unsupported, format!("option '{key}' is not supported with this value"));
                return Err(Refusal::of_option(key, error.with_hint(remedy)));
            }
        }
        let conflict = |message: String| Err(Refusal::of_table(Error::invalid(message)));
        if table.text(CLIENT_CERTIFICATE).is_some() != table.text(CLIENT_KEY).is_some() {
            return conflict(format!("options '{CLIENT_CERTIFICATE}' and '{CLIENT_KEY}' must be set together"));
        }
        if table.text(STORE).is_some() && table.text(SERVER_CERTIFICATES).is_some() {
            return conflict(format!("options '{STORE}' and '{SERVER_CERTIFICATES}' cannot be used together"));
        }
        if table.text(BODY_TEMPLATE).is_some() && table.text("format").is_some_and(|format| format != "json") {
            return conflict(format!("option '{BODY_TEMPLATE}' needs 'format' = 'json'"));
        }
        let settings = Settings::of(table)?;
        if self.0.sink {
            return Batching::of(table, settings.concurrency).map(drop);
        }
        CacheOptions::of(table).map(drop).map_err(|error| Refusal::of_option("lookup.cache", error))
    }

    fn check_lookup(&self, scan: &SourceSpec, keys: &[&str]) -> Result<()> {
        let table = &scan.connector;
        let continues = table.boolean(CONTINUE_ON_ERROR, false)?;
        if continues && scan.metadata.is_empty() {
            let message = format!("with '{CONTINUE_ON_ERROR}', the query could not tell a failed lookup from a result");
            return Err(Error::invalid(message).with_hint(format!(
                "Declare a column such as state STRING METADATA FROM '{COMPLETION_STATE}' VIRTUAL and use it in the \
                 query, or remove the option."
            )));
        }
        let request = RequestTemplate::of(table, keys).map_err(|refusal| *refusal.error)?;
        // A secret may have further placeholders, which only the TaskManagers see.
        if [URL, BODY_TEMPLATE].iter().any(|key| table.text(key).is_some_and(|value| value.starts_with(SECRET))) {
            return Ok(());
        }
        if let Some(unsent) = keys.iter().find(|key| continues && !request.columns.iter().any(|sent| sent == *key)) {
            let message = format!("the row of a failed lookup would not match, because the key {unsent} is not sent");
            return Err(Error::invalid(message).with_hint(format!(
                "Add the placeholder {{{{{unsent}}}}}, compare that column after the join, or remove '{CONTINUE_ON_ERROR}'."
            )));
        }
        if request.columns.is_empty() {
            return Err(Error::invalid(format!(
                "the requests of table {} contain no key of the lookup join",
                scan.table
            ))
            .with_hint("Add a placeholder such as {{column}} to the URL or the body template."));
        }
        let ignores = !Settings::of(table).map_err(|refusal| *refusal.error)?.ignored_codes.is_empty();
        let required = scan
            .scan_schema
            .fields()
            .iter()
            .find(|field| !field.is_nullable() && !request.columns.contains(field.name()));
        if let Some(field) = required.filter(|_| (continues || ignores) && !scan.metadata.is_empty()) {
            return Err(Error::invalid(format!(
                "column {} is NOT NULL, but a lookup without a result leaves it empty",
                field.name()
            ))
            .with_hint("Remove NOT NULL from the column."));
        }
        Ok(())
    }

    fn warnings(&self, table: &ConnectorSpec) -> Vec<String> {
        let warning = |(key, value): (&String, &String)| match (key.as_str(), value.as_str()) {
            (ANY_CERTIFICATE, "true") => Some(format!("with '{key}', the server's certificate is not verified")),
            ("http.source.lookup.http-version", "HTTP_2") => {
                Some(format!("option '{key}' is ignored: requests use HTTP/1.1"))
            }
            ("sink.delivery-guarantee", "none") => {
                Some(format!("option '{key}' is ignored: delivery is at least once"))
            }
            _ => self
                .0
                .option(key)
                .filter(|option| option.doc == NO_EFFECT)
                .map(|_| format!("option '{key}' has no effect")),
        };
        table.options.iter().filter_map(warning).collect()
    }
}

/// Returns the alternative to an option that Weir cannot honour.
fn remedy(key: &str, value: &str) -> Option<&'static str> {
    let name = value.trim_start_matches("http-");
    if key.starts_with("http.source.lookup.proxy.") {
        Some("A table cannot choose a proxy. Remove the option, and give the URL of the service or of a reverse proxy.")
    } else if key.ends_with(".request-callback") && !["slf4j-logger", "slf4j-lookup-logger"].contains(&name) {
        Some("Weir runs no callback classes. Remove the option, and use dead letters or the metadata columns.")
    } else if key == QUERY_CREATOR && !["generic-get-query", "generic-json-query", "generic-json-url"].contains(&name) {
        Some("Remove the option, and use placeholders such as {{column}} in 'url' or 'http.request.body-template'.")
    } else {
        None
    }
}

/// Returns the files of certificates and keys that the options of a table name.
pub fn certificate_files(table: &ConnectorSpec) -> impl Iterator<Item = &str> {
    [SERVER_CERTIFICATES, CLIENT_CERTIFICATE, CLIENT_KEY].into_iter().flat_map(|key| files(table, key))
}

/// Returns the files that one option lists.
pub fn files<'a>(table: &'a ConnectorSpec, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    table.text(key).unwrap_or_default().split(',').map(str::trim).filter(|path| !path.is_empty())
}

/// Returns the scheme, the host and the port of a table's URL, which has no secret reference.
pub fn server(table: &ConnectorSpec) -> &str {
    let url = table.text(URL).unwrap_or_default().trim();
    let start = url.find("://").map_or(0, |scheme| scheme + 3);
    &url[..url[start..].find(['/', '?']).map_or(url.len(), |length| start + length)]
}

fn is_sink(table: &ConnectorSpec) -> bool {
    table.kind.descriptor().sink
}

/// Returns the prefix of the options that sinks and lookup tables have under different names.
fn prefix(table: &ConnectorSpec) -> &'static str {
    if is_sink(table) { "http.sink." } else { "http.source.lookup." }
}
