//! What planning needs to know of `kafka` and `upsert-kafka`: two connectors, one implementation. In a table of the second every record is
//! the newest version of the row of its key.

pub mod client_properties;
mod options;
mod pattern;
pub mod positions;
pub mod reset;
pub mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use weir_types::changelog::Takes;
use weir_types::connector::{
    Connector, ConnectorKind, DEBEZIUM_JSON, Declared, Descriptor, KEY_FIELDS, OptionSpec, Refusal,
};
use weir_types::graph::ConnectorSpec;
use weir_types::output::{AT_LEAST_ONCE, DELIVERY_GUARANTEE, EXACTLY_ONCE, OutputTarget};
use weir_types::{Error, Result};

use self::positions::{Topics, unwanted};
use self::reset::{OFFSET_RESET, OffsetReset};
use crate::formats;

/// Topics of records.
pub const KIND: ConnectorKind = ConnectorKind::new(&KAFKA);

/// Topics of the newest versions of rows.
pub const UPSERT_KIND: ConnectorKind = ConnectorKind::new(&UPSERT_KAFKA);

/// The option that names topics.
pub const TOPIC: &str = "topic";
/// The option that describes their names.
pub const PATTERN: &str = "topic-pattern";
/// What the options for Kafka's own clients begin with.
pub const PROPERTIES: &str = "properties.";
/// The option that names the format of keys.
pub const KEY_FORMAT: &str = "key.format";
/// What the columns of keys are called by in the table, and not in the keys.
pub const KEY_PREFIX: &str = "key.fields-prefix";
/// Whether values have the columns of keys, too.
pub const VALUE_FIELDS: &str = "value.fields-include";
/// How a sink chooses partitions.
pub const PARTITIONER: &str = "sink.partitioner";
/// How often new partitions are looked for.
pub const DISCOVERY: &str = "scan.topic-partition-discovery.interval";

/// The property that says when brokers abort a transaction.
pub const TRANSACTION_TIMEOUT: &str = "transaction.timeout.ms";
/// Kafka's clients have a minute, which is over before a job has been restarted by hand. Brokers allow this, unless they are told otherwise.
pub const TRANSACTION_TIMEOUT_DEFAULT: u64 = 15 * 60 * 1000;

const BROKERS: &str = "properties.bootstrap.servers";
const VALUE: &str = "value.";
const KEY: &str = "key.";
/// Its value for sinks whose output may be lost, and written again.
const NO_GUARANTEE: &str = "none";
const FLUSH_ROWS: &str = "sink.buffer-flush.max-rows";
const WRITERS: &str = "sink.parallelism";
const FLUSH_INTERVAL: &str = "sink.buffer-flush.interval";

struct Kafka(&'static Descriptor);

static KAFKA: Kafka = Kafka(&RECORDS);
static UPSERT_KAFKA: Kafka = Kafka(&UPSERTS);

static RECORDS: Descriptor = Descriptor {
    formats: formats::ALL,
    metadata_written: &["topic", "headers", "timestamp"],
    upsert_formats: &[DEBEZIUM_JSON, "debezium-avro-confluent", "canal-json", "maxwell-json", "ogg-json"],
    ..descriptor("kafka", options::RECORDS)
};

static UPSERTS: Descriptor = Descriptor {
    formats: formats::ALL,
    metadata_written: &["headers", "timestamp"],
    is_upsert: true,
    ..descriptor("upsert-kafka", options::UPSERTS)
};

const fn descriptor(name: &'static str, options: &'static [OptionSpec]) -> Descriptor {
    Descriptor {
        source: true,
        sink: true,
        projection_push_down: true,
        format_prefixes: &["", KEY, VALUE],
        metadata: &[
            ("topic", "STRING NOT NULL"),
            ("partition", "INT NOT NULL"),
            ("offset", "BIGINT NOT NULL"),
            ("timestamp", "TIMESTAMP_LTZ(3) NOT NULL"),
            ("timestamp-type", "STRING NOT NULL"),
            ("headers", "MAP<STRING, BYTES>"),
            ("leader-epoch", "INT"),
        ],
        ..Descriptor::new(name, options, &[TOPIC, PATTERN, BROKERS])
    }
}

impl Connector for Kafka {
    fn descriptor(&self) -> &'static Descriptor {
        self.0
    }

    fn takes(&self, table: &ConnectorSpec) -> Takes {
        match (table.has_change_format(), table.is_upsert()) {
            (true, _) => Takes::All,
            (false, true) => Takes::AllButUpdateBefore,
            (false, false) => Takes::Inserts,
        }
    }

    fn goes_on_behind_gaps(&self, table: &ConnectorSpec) -> bool {
        matches!(OffsetReset::of(table), Ok(Some(_)))
    }

    fn output(&self, table: &ConnectorSpec) -> Result<Option<OutputTarget>> {
        if guarantee(table) != EXACTLY_ONCE {
            return Ok(None);
        }
        let topics = table.text(TOPIC).or_else(|| table.text(PATTERN)).unwrap_or_default();
        let servers = table.required(BROKERS)?.split(',').map(|server| server.trim().to_owned()).collect();
        Ok(Some(OutputTarget { what: "Kafka topic", name: topics.to_owned(), servers }))
    }

    fn check(&self, table: &mut Declared<'_>) -> Result<(), Refusal> {
        write_plainly(table.connector)?;
        OffsetReset::of(table.connector).map_err(|error| Refusal::of_option(OFFSET_RESET, error))?;
        normalize_keywords(table.connector);
        Topics::of(table.connector)?;
        positions::start(table.connector)?;
        positions::end(table.connector)?;
        check_keys(table)?;
        check_sink(table.connector)
    }

    fn warnings(&self, table: &ConnectorSpec) -> Vec<String> {
        client_properties::warnings(table)
    }
}

/// Converts the keywords of free-text options to lowercase. The planner does the same for options with a fixed list of values.
fn normalize_keywords(table: &mut ConnectorSpec) {
    for key in [OFFSET_RESET, PARTITIONER] {
        if let Some(value) = table.options.get_mut(key) {
            *value = value.trim().to_ascii_lowercase();
        }
    }
}

/// Gives the options of values' formats the names that they have everywhere: `format` for `value.format`.
fn write_plainly(table: &mut ConnectorSpec) -> Result<(), Refusal> {
    let of_values = |key: &&String| key.starts_with(VALUE) && *key != VALUE_FIELDS;
    let long: Vec<String> = table.options.keys().filter(of_values).cloned().collect();
    for key in long {
        let plain = key[VALUE.len()..].to_owned();
        if table.options.contains_key(&plain) {
            let error = Error::invalid(format!("options '{plain}' and '{key}' are synonyms and cannot both be set"));
            return Err(unwanted(&key, error.with_hint("Remove one of them.")));
        }
        let value = table.options.remove(&key).unwrap_or_default();
        table.options.insert(plain, value);
    }
    if table.text("format").is_none() {
        let error = Error::invalid(format!("connector '{}' needs the option 'value.format'", table.kind));
        return Err(Refusal::of_table(
            error.with_hint("Set it to a format such as 'json'. The option 'format' is a synonym."),
        ));
    }
    for key in ["format", KEY_FORMAT] {
        if let Some(name) = table.text(key).filter(|name| formats::find(name).is_none()) {
            let known: Vec<&str> = formats::ALL.iter().map(|format| format.name).collect();
            let error = Error::invalid(format!("unknown format '{name}'"));
            return Err(Refusal::of_option(key, error.with_hint(format!("Formats are {}.", known.join(", ")))));
        }
    }
    Ok(())
}

fn check_keys(table: &Declared<'_>) -> Result<(), Refusal> {
    let connector = &*table.connector;
    let is_upsert = connector.kind == UPSERT_KIND;
    if is_upsert && table.primary_key.is_empty() {
        let error = Error::invalid("an 'upsert-kafka' table needs a PRIMARY KEY");
        return Err(Refusal::of_table(
            error.with_hint("Declare PRIMARY KEY (…) NOT ENFORCED: it defines the record key."),
        ));
    }
    let named = if is_upsert { table.primary_key.clone() } else { names(connector.text(KEY_FIELDS)) };
    let format = connector.text(KEY_FORMAT);
    let refused =
        |option: &str, what: String, hint: &str| Refusal::of_option(option, Error::invalid(what).with_hint(hint));
    let of_values = connector.text("format").and_then(formats::find);
    if let Some(changes) = of_values.filter(|format| is_upsert && format.has_changes) {
        let what = format!(
            "'upsert-kafka' stores the latest row of each key and does not support changelog format '{}'",
            changes.name
        );
        return Err(refused("format", what, "Read and write changes with 'connector' = 'kafka'."));
    }
    match format {
        None if is_upsert => {
            let error = Error::invalid(format!("connector '{}' needs the option '{KEY_FORMAT}'", connector.kind));
            return Err(Refusal::of_table(
                error.with_hint("Use a format such as 'json', or 'raw' for a single-column key."),
            ));
        }
        None if !named.is_empty() => {
            return Err(refused(
                KEY_FIELDS,
                format!("option '{KEY_FIELDS}' requires '{KEY_FORMAT}'"),
                "Specify the key format, for example 'key.format' = 'json'.",
            ));
        }
        Some(_) if named.is_empty() => {
            return Err(refused(
                KEY_FORMAT,
                format!("option '{KEY_FORMAT}' requires '{KEY_FIELDS}'"),
                "List the key columns, for example 'key.fields' = 'a;b'.",
            ));
        }
        Some(format) if formats::find(format).is_some_and(|format| format.has_changes) => {
            return Err(refused(
                KEY_FORMAT,
                format!("changelog format '{format}' cannot be used for keys"),
                "Use 'json', for example.",
            ));
        }
        _ => {}
    }
    let prefix = connector.text(KEY_PREFIX).unwrap_or_default();
    for name in &named {
        if !table.columns.iter().any(|column| column.field.name() == name) {
            let what = format!("option '{KEY_FIELDS}' names '{name}', which is not a physical column of the table");
            return Err(refused(KEY_FIELDS, what, "Name columns that are declared with a type, and without METADATA."));
        }
        if !name.starts_with(prefix) {
            let what = format!("key column '{name}' does not begin with '{prefix}'");
            return Err(refused(KEY_PREFIX, what, "The names of all key columns must begin with 'key.fields-prefix'."));
        }
    }
    if !prefix.is_empty() && !is_without_key(connector) {
        let what = format!("option '{KEY_PREFIX}' requires '{VALUE_FIELDS}' = 'EXCEPT_KEY'");
        return Err(refused(
            KEY_PREFIX,
            what,
            "Otherwise record values would also contain the key columns, under their prefixed names.",
        ));
    }
    Ok(())
}

fn check_sink(table: &ConnectorSpec) -> Result<(), Refusal> {
    let refused =
        |option: &str, what: &str, hint: &str| Err(Refusal::of_option(option, Error::invalid(what).with_hint(hint)));
    match table.text(PARTITIONER) {
        None | Some("default" | "fixed") => {}
        Some("round-robin") if table.text(KEY_FORMAT).is_none() => {}
        Some("round-robin") => {
            return refused(
                PARTITIONER,
                "'round-robin' cannot be used with record keys",
                "Remove 'key.fields' or 'sink.partitioner'.",
            );
        }
        Some(_) => {
            let hint = "Use 'default', 'fixed' or 'round-robin'. Java classes cannot be loaded.";
            return refused(PARTITIONER, "unknown partitioner", hint);
        }
    }
    if table.integer(WRITERS, 1).is_ok_and(|writers| writers == 0) {
        return refused(
            WRITERS,
            "the sink parallelism must be at least 1",
            "Remove 'sink.parallelism', or set it to 1 or more.",
        );
    }
    let flush =
        |key: &str, value: Result<u64>| value.map(|value| value > 0).map_err(|error| Refusal::of_option(key, error));
    let rows = flush(FLUSH_ROWS, table.integer(FLUSH_ROWS, 0))?;
    if rows != flush(FLUSH_INTERVAL, table.duration_ms(FLUSH_INTERVAL, 0))? {
        let set = if rows { FLUSH_ROWS } else { FLUSH_INTERVAL };
        return refused(
            set,
            "'sink.buffer-flush.max-rows' and 'sink.buffer-flush.interval' must be set together",
            "Set both or neither.",
        );
    }
    Ok(())
}

fn names(list: Option<&str>) -> Vec<String> {
    let names = list.unwrap_or_default().split(';').map(str::trim);
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Whether values lack the columns of keys.
pub fn is_without_key(table: &ConnectorSpec) -> bool {
    table.text(VALUE_FIELDS) == Some("EXCEPT_KEY")
}

/// What a sink guarantees.
pub fn guarantee(table: &ConnectorSpec) -> &str {
    table.text(DELIVERY_GUARANTEE).or_else(|| table.text(options::SEMANTIC)).unwrap_or(AT_LEAST_ONCE)
}

/// Whether a sink waits at barriers until its output is there.
pub fn is_flushed(table: &ConnectorSpec) -> bool {
    guarantee(table) != NO_GUARANTEE
}

/// The options of Kafka's own clients.
pub fn properties(table: &ConnectorSpec) -> BTreeMap<String, String> {
    let given = table.options.iter();
    let given = given.filter_map(|(key, value)| Some((key.strip_prefix(PROPERTIES)?.to_owned(), value.clone())));
    let mut properties: BTreeMap<String, String> = given.collect();
    properties.entry(TRANSACTION_TIMEOUT.to_owned()).or_insert_with(|| TRANSACTION_TIMEOUT_DEFAULT.to_string());
    properties
}

/// How often new partitions of a source are looked for; none: never.
///
/// # Errors
/// `INVALID_ARGUMENT` for options that make no sense.
pub fn discovery_interval(table: &ConnectorSpec) -> Result<Option<Duration>> {
    let interval = table.duration_ms(DISCOVERY, 5 * 60 * 1000)?;
    let is_bounded = positions::end(table).map_err(|refusal| *refusal.error)?.is_some();
    Ok((interval > 0 && !is_bounded).then(|| Duration::from_millis(interval)))
}

/// The consumer group of a source: as in Flink, the table's own if it names none.
pub fn group(table: &ConnectorSpec, name: &str) -> String {
    let own = || format!("KafkaSource-default_catalog.default_database.{name}");
    table.text("properties.group.id").map_or_else(own, str::to_owned)
}

/// The options of the format of values, or of keys, under the names that formats know them by.
pub fn of_format(table: &ConnectorSpec, is_key: bool) -> ConnectorSpec {
    if !is_key {
        return table.clone();
    }
    let of_keys = |(key, value): (&String, &String)| Some((key.strip_prefix(KEY)?.to_owned(), value.clone()));
    ConnectorSpec { kind: table.kind, options: table.options.iter().filter_map(of_keys).collect() }
}

/// The columns of the key, by their names in the table, if values do not have them, or records may have a key alone.
pub fn key_columns(table: &ConnectorSpec) -> Vec<String> {
    names(table.text(KEY_FIELDS))
}
