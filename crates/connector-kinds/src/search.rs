//! The planning code of the Elasticsearch and OpenSearch sinks. They share Flink's options and the bulk API.

use arrow_schema::{DataType, Field};
use weir_types::changelog::Takes;
use weir_types::connector::OptionEffect::{Address, Key, Location, Operation};
use weir_types::connector::OptionKind::{Boolean, Choice, Duration, Integer, Size, Text};
use weir_types::connector::settings::UPSERT_KEY;
use weir_types::connector::{
    Connector, ConnectorKind, Dataset, Declared, Descriptor, OptionSpec, Refusal, TableIdentity,
};
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use crate::formats::JSON;

/// The `elasticsearch-6` connector.
pub const ELASTICSEARCH_6: ConnectorKind = ConnectorKind::new(&SearchConnector(&descriptor("elasticsearch-6")));
/// The `elasticsearch-7` connector.
pub const ELASTICSEARCH_7: ConnectorKind = ConnectorKind::new(&SearchConnector(&descriptor("elasticsearch-7")));
/// The `elasticsearch-8` connector.
pub const ELASTICSEARCH_8: ConnectorKind = ConnectorKind::new(&SearchConnector(&descriptor("elasticsearch-8")));
/// The `opensearch` connector.
pub const OPENSEARCH: ConnectorKind = ConnectorKind::new(&SearchConnector(&descriptor("opensearch")));
/// The `opensearch-2` connector.
pub const OPENSEARCH_2: ConnectorKind = ConnectorKind::new(&SearchConnector(&descriptor("opensearch-2")));
/// All of these connectors.
pub const KINDS: [ConnectorKind; 5] = [ELASTICSEARCH_6, ELASTICSEARCH_7, ELASTICSEARCH_8, OPENSEARCH, OPENSEARCH_2];

const NO_EFFECT: &str = "accepted for compatibility with Flink; it has no effect";

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::required("hosts", Text, "the URLs of the servers, separated by semicolons").affects(Address),
    OptionSpec::required("index", Text, "the index, which may contain {column} and {column|time pattern}")
        .affects(Location),
    OptionSpec::optional("document-type", Text, "the mapping type, which only elasticsearch-6 uses").affects(Location),
    OptionSpec::optional("document-id.key-delimiter", Text, "the separator between the key columns in a document id")
        .affects(Key),
    OptionSpec::optional("username", Text, "the user for HTTP basic authentication").affects(Operation),
    OptionSpec::secret("password", "the user's password"),
    OptionSpec::optional("format", Choice(&["json"]), "the format of the documents"),
    OptionSpec::optional(
        "failure-handler",
        Choice(&["fail", "ignore", "retry-rejected", "retry_rejected"]),
        "with ignore, documents that the server rejects as invalid are dropped",
    )
    .affects(Operation),
    OptionSpec::optional(
        "sink.delivery-guarantee",
        Choice(&["at-least-once", "none"]),
        "with none, checkpoints do not flush",
    )
    .affects(Operation),
    OptionSpec::optional("sink.flush-on-checkpoint", Boolean, "whether checkpoints wait for buffered actions")
        .affects(Operation),
    OptionSpec::optional("sink.bulk-flush.max-actions", Integer, "the number of actions in a request; 1000 by default")
        .affects(Operation),
    OptionSpec::optional("sink.bulk-flush.max-size", Size, "the size of a request; 2 mb by default").affects(Operation),
    OptionSpec::optional("sink.bulk-flush.interval", Duration, "how long an action is buffered; 1 s by default")
        .affects(Operation),
    OptionSpec::optional(
        "sink.bulk-flush.backoff.strategy",
        Choice(&["exponential", "constant", "disabled", "none"]),
        "how the delay between retries develops",
    )
    .affects(Operation),
    OptionSpec::optional("sink.bulk-flush.backoff.max-retries", Integer, "the number of retries; unlimited by default")
        .affects(Operation),
    OptionSpec::optional("sink.bulk-flush.backoff.delay", Duration, "the delay before the first retry")
        .affects(Operation),
    OptionSpec::optional("sink.retry-on-conflicts", Integer, "how often the server repeats an update after a conflict")
        .affects(Operation),
    OptionSpec::optional("sink.parallelism", Integer, "the maximum number of subtasks").affects(Operation),
    OptionSpec::optional("connection.path-prefix", Text, "a prefix for the path of every request").affects(Address),
    OptionSpec::optional("connection.timeout", Duration, "added to socket.timeout, it limits the time of a request")
        .affects(Operation),
    OptionSpec::optional("socket.timeout", Duration, "added to connection.timeout, it limits the time of a request")
        .affects(Operation),
    OptionSpec::optional("allow-insecure", Boolean, "whether any server certificate is accepted").affects(Operation),
    OptionSpec::optional("ssl.truststore.location", Text, "a file with the certificates to trust").affects(Operation),
    OptionSpec::secret("ssl.truststore.password", "the password of the trust store"),
    OptionSpec::optional("ssl.keystore.location", Text, "a file with the client's key and certificate")
        .affects(Operation),
    OptionSpec::secret("ssl.keystore.password", "the password of the key store"),
    OptionSpec::optional("connection.request-timeout", Duration, NO_EFFECT).affects(Operation),
    OptionSpec::optional("connection.max-retry-timeout", Duration, NO_EFFECT).affects(Operation),
    OptionSpec::optional("sink.bulk-flush.max-buffered-actions", Integer, NO_EFFECT).affects(Operation),
    OptionSpec::optional("sink.bulk-flush.max-in-flight-actions", Integer, NO_EFFECT).affects(Operation),
];

const fn descriptor(name: &'static str) -> Descriptor {
    Descriptor {
        sink: true,
        formats: const { &[&JSON] },
        upsert_hint: Some("Declare a PRIMARY KEY for the table, and do not use the current time in its index name."),
        needs_time_zone: true,
        ..Descriptor::new(name, OPTIONS, &["index"])
    }
}

struct SearchConnector(&'static Descriptor);

impl Connector for SearchConnector {
    fn descriptor(&self) -> &'static Descriptor {
        self.0
    }

    fn identity(&self, table: &ConnectorSpec) -> TableIdentity {
        let prefix = table.text("connection.path-prefix").unwrap_or_default();
        let name = format!("index {}", table.text("index").unwrap_or_default());
        Dataset::new(name, hosts(table).map(|host| format!("{host}{prefix}"))).into()
    }

    fn takes(&self, table: &ConnectorSpec) -> Takes {
        let Some(key) = table.text_setting(&UPSERT_KEY) else { return Takes::Inserts };
        let parts = index_parts(table).unwrap_or_default();
        let is_key = |name: &str| key.split(", ").any(|column| column == name);
        if parts.iter().any(|part| matches!(part, IndexPart::Now(_))) {
            // A later change could not find a document whose index depends on the time of writing.
            Takes::Inserts
        } else if parts.iter().any(|part| matches!(part, IndexPart::Column { name, .. } if !is_key(name))) {
            // An update can move a document, and only the old row names the index from which it must be deleted.
            Takes::All
        } else {
            Takes::AllButUpdateBefore
        }
    }

    fn writes_upserts(&self, table: &ConnectorSpec) -> bool {
        table.has(&UPSERT_KEY)
    }

    fn check(&self, table: &mut Declared<'_>) -> Result<(), Refusal> {
        let field = |name: &str| table.columns.iter().map(|column| &column.field).find(|field| field.name() == name);
        if let Some(column) = table.primary_key.iter().find(|name| !field(name).is_some_and(has_text)) {
            let error = Error::invalid(format!("column {column} cannot be part of a document id"))
                .with_hint("Use strings, numbers, booleans, dates and times in the PRIMARY KEY.");
            return Err(Refusal::of_table(error));
        }
        for part in index_parts(table.connector).map_err(|error| Refusal::of_option("index", error))? {
            let IndexPart::Column { name, pattern } = part else { continue };
            let problem = match field(name) {
                None => "does not exist",
                Some(field) if !has_text(field) => "has a type that cannot be part of a name",
                Some(field) if pattern.is_some() && !field.data_type().is_temporal() => "is not a date or a time",
                Some(_) => continue,
            };
            return Err(Refusal::of_option(
                "index",
                Error::invalid(format!("column {name} in option 'index' {problem}")),
            ));
        }
        if !table.primary_key.is_empty() {
            table.connector.set(&UPSERT_KEY, &table.primary_key.join(", "));
        }
        Ok(())
    }

    fn check_usable(&self, table: &ConnectorSpec) -> Result<(), Refusal> {
        let is_url =
            |host: &str| (host.starts_with("http://") || host.starts_with("https://")) && !host.contains(['@', ',']);
        if hosts(table).next().is_none() || !hosts(table).all(is_url) {
            let error = Error::invalid("option 'hosts' must have the form 'http://host:9200;http://other:9200'")
                .with_hint("Give a login in the options 'username' and 'password'.");
            return Err(Refusal::of_option("hosts", error));
        }
        if table.text("username").is_some() != table.text("password").is_some() {
            return Err(Refusal::of_table(Error::invalid("options 'username' and 'password' must be set together")));
        }
        if table.kind == ELASTICSEARCH_6 {
            table.required("document-type").map_err(Refusal::of_table)?;
        }
        Ok(())
    }
}

fn has_text(field: &Field) -> bool {
    use DataType::{Boolean, Date32, Time32, Time64, Timestamp, Utf8, Utf8View};
    let data_type = field.data_type();
    data_type.is_numeric()
        || matches!(data_type, Boolean | Date32 | Time32(_) | Time64(_) | Timestamp(..) | Utf8 | Utf8View)
}

/// Returns the URLs of a table's servers.
pub fn hosts(table: &ConnectorSpec) -> impl Iterator<Item = &str> {
    table.text("hosts").unwrap_or_default().split(';').map(str::trim).filter(|host| !host.is_empty())
}

/// A part of the option `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexPart<'a> {
    /// Constant text.
    Text(&'a str),
    /// `{name}` or `{name|pattern}`.
    Column {
        /// The column's name.
        name: &'a str,
        /// The time pattern. An empty one stands for the default of the column's type.
        pattern: Option<&'a str>,
    },
    /// `{now()|pattern}`.
    Now(&'a str),
}

/// Parses the option `index`.
///
/// # Errors
/// `INVALID_ARGUMENT` if it is empty or has an unclosed brace.
pub fn index_parts(table: &ConnectorSpec) -> Result<Vec<IndexPart<'_>>> {
    let mut rest = table.required("index")?;
    if rest.is_empty() {
        return Err(Error::invalid("option 'index' cannot be empty"));
    }
    let is_clock = |name: &str| ["now()", "current_timestamp"].contains(&name.replace(' ', "").to_lowercase().as_str());
    let mut parts = Vec::new();
    while let Some((text, placeholder)) = rest.split_once('{') {
        let (placeholder, after) =
            placeholder.split_once('}').ok_or_else(|| Error::invalid("option 'index' has an unclosed brace"))?;
        parts.push(IndexPart::Text(text));
        parts.push(match placeholder.split_once('|') {
            Some((name, pattern)) if is_clock(name) => IndexPart::Now(pattern),
            Some((name, pattern)) => IndexPart::Column { name, pattern: Some(pattern) },
            None => IndexPart::Column { name: placeholder, pattern: None },
        });
        rest = after;
    }
    parts.push(IndexPart::Text(rest));
    Ok(parts)
}
