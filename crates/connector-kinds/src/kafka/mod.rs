//! Planning support for the `kafka` and `upsert-kafka` connectors, which share one implementation. In an `upsert-kafka`
//! table, each record is the latest version of the row with its key.

pub mod client_properties;
mod options;
mod pattern;
pub mod positions;
pub mod reset;
pub mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use weir_types::changelog::Takes;
use weir_types::connector::settings::{EVERY_CHANGE, Setting, SettingName};
use weir_types::connector::{
    Connector, ConnectorKind, DEBEZIUM_JSON, Dataset, Declared, Descriptor, KEY_FIELDS, LegacyOptions, OptionEffect,
    OptionSpec, Refusal, Replay, TableIdentity,
};
use weir_types::graph::ConnectorSpec;
use weir_types::output::{AT_LEAST_ONCE, DELIVERY_GUARANTEE, EXACTLY_ONCE, OutputTarget};
use weir_types::subscription::Subscription;
use weir_types::{Error, Result};

use self::positions::{TopicSubscription, Topics, unwanted};
use self::reset::{OFFSET_RESET, OffsetReset};
use crate::formats::row_filter::ROW_FILTER;
use crate::formats::{self, RegistryOptions};
use crate::replication::{TargetConnector, TargetKind};

/// The `kafka` connector.
pub const KIND: ConnectorKind = ConnectorKind::new(&KAFKA);

/// The `upsert-kafka` connector.
pub const UPSERT_KIND: ConnectorKind = ConnectorKind::new(&UPSERT_KAFKA);

pub(crate) const REPLICATION: TargetConnector = TargetConnector {
    kind: KIND,
    system: |_| Ok(TargetKind::Topics),
    default_options: |_, _| vec![(TOPIC, "{schema}.{table}")],
};

pub(crate) const UPSERT_REPLICATION: TargetConnector = TargetConnector {
    kind: UPSERT_KIND,
    default_options: |_, _| vec![(TOPIC, "{schema}.{table}"), ("key.format", "json"), ("value.format", "json")],
    ..REPLICATION
};

/// The option that names topics.
pub const TOPIC: &str = "topic";
/// The option that selects topics by a regular expression.
pub const PATTERN: &str = "topic-pattern";
/// The prefix of the options that are Kafka client properties.
pub const PROPERTIES: &str = "properties.";
/// The option that names the format of keys.
pub const KEY_FORMAT: &str = "key.format";
/// The option for a prefix that key columns have in the table, but not in the encoded key.
pub const KEY_PREFIX: &str = "key.fields-prefix";
/// The option that determines whether record values include the key columns.
pub const VALUE_FIELDS: &str = "value.fields-include";
/// The option that determines how a sink chooses partitions.
pub const PARTITIONER: &str = "sink.partitioner";
/// The option with which a sink writes the events of Debezium, instead of those of Flink's format.
pub const DEBEZIUM_EVENTS: &str = "sink.debezium-events";
/// The members of `source` in these events, if the rows are those of a replicated table.
pub const EVENT_SOURCE: Setting<Vec<(String, String)>> = Setting::json(SettingName::EventSource);
/// The option for the partition discovery interval.
pub const DISCOVERY: &str = "scan.topic-partition-discovery.interval";

/// The record header in which Confluent's serializers can put the schema id of the key.
pub const KEY_SCHEMA_ID: &str = "__key_schema_id";
/// The record header in which Confluent's serializers can put the schema id of the value.
pub const VALUE_SCHEMA_ID: &str = "__value_schema_id";

/// The property for the timeout after which brokers abort a transaction.
pub const TRANSACTION_TIMEOUT: &str = "transaction.timeout.ms";
/// The default transaction timeout, which equals the brokers' default maximum. Kafka's client default of one minute is
/// too short to restart a job manually.
pub const TRANSACTION_TIMEOUT_DEFAULT: u64 = 15 * 60 * 1000;

const BROKERS: &str = "properties.bootstrap.servers";
const VALUE: &str = "value.";
const KEY: &str = "key.";
/// The delivery guarantee under which output may be lost or duplicated.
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
    infers_columns: true,
    ..descriptor("kafka", options::RECORDS)
};

static UPSERTS: Descriptor = Descriptor {
    formats: formats::ALL,
    metadata_written: &["topic", "headers", "timestamp"],
    is_upsert: true,
    infers_columns: true,
    ..descriptor("upsert-kafka", options::UPSERTS)
};

const fn descriptor(name: &'static str, options: &'static [OptionSpec]) -> Descriptor {
    Descriptor {
        source: true,
        replay: Replay::ToOffset,
        sink: true,
        projection_push_down: true,
        legacy_options: LegacyOptions::None,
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

    fn identity(&self, table: &ConnectorSpec) -> TableIdentity {
        let topics = table.text(PATTERN).map_or_else(|| names(table.text(TOPIC)), |pattern| vec![pattern.to_owned()]);
        TableIdentity(topics.iter().map(|topic| dataset(table, topic)).collect())
    }

    fn subscription(&self) -> Option<&dyn Subscription> {
        Some(&TopicSubscription)
    }

    fn effect(&self, table: &ConnectorSpec, option: &OptionSpec) -> OptionEffect {
        // The changes of a key have an order only while they are in one partition.
        let has_keyed_changes = || table.text(KEY_FORMAT).is_some() && self.takes(table) != Takes::Inserts;
        if option.key == PARTITIONER && has_keyed_changes() { OptionEffect::Key } else { option.effect }
    }

    fn starting_at(&self, table: &ConnectorSpec, time_ms: Option<u64>) -> Option<ConnectorSpec> {
        const MODE: &str = "scan.startup.mode";
        self.descriptor().option(MODE)?;
        let mut table = table.clone();
        table.options.retain(|key, _| !key.starts_with("scan.startup."));
        table.options.insert(MODE.to_owned(), if time_ms.is_some() { "timestamp" } else { "latest-offset" }.to_owned());
        table.options.extend(time_ms.map(|time_ms| ("scan.startup.timestamp-millis".to_owned(), time_ms.to_string())));
        Some(table)
    }

    fn takes(&self, table: &ConnectorSpec) -> Takes {
        match (table.has_change_format(), table.is_upsert()) {
            (true, _) => Takes::All,
            (false, true) => Takes::AllButUpdateBefore,
            (false, false) => Takes::Inserts,
        }
    }

    fn skips_deleted_records(&self, table: &ConnectorSpec) -> bool {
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
        if table.connector.boolean(DEBEZIUM_EVENTS, false) == Ok(true) {
            table.connector.set(&EVERY_CHANGE, &());
        }
        check_sink(table.connector)
    }

    fn warnings(&self, table: &ConnectorSpec) -> Vec<String> {
        client_properties::warnings(table)
    }
}

/// Returns one topic of a table's cluster.
pub fn dataset(table: &ConnectorSpec, topic: &str) -> Dataset {
    let brokers = table.text(BROKERS).unwrap_or_default().split(',');
    Dataset::new(format!("topic {topic}"), brokers.map(|broker| broker.trim().to_owned()))
}

/// Converts the keywords of free-text options to lowercase. The planner does the same for options with a fixed list of values.
fn normalize_keywords(table: &mut ConnectorSpec) {
    for key in [OFFSET_RESET, PARTITIONER] {
        if let Some(value) = table.options.get_mut(key) {
            *value = value.trim().to_ascii_lowercase();
        }
    }
}

/// Strips the `value.` prefix from format options, so that `value.format` becomes `format` as in other connectors, and
/// checks the format names.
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
    let has_keyed_events = table.text("format") == Some(DEBEZIUM_JSON) && table.text(KEY_FORMAT).is_some();
    if table.boolean(DEBEZIUM_EVENTS, false) == Ok(true) && !has_keyed_events {
        return refused(
            DEBEZIUM_EVENTS,
            "'sink.debezium-events' requires the format 'debezium-json' and a record key",
            "Set 'value.format' = 'debezium-json', 'key.format' and 'key.fields'.",
        );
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

/// Returns whether record values omit the key columns.
pub fn is_without_key(table: &ConnectorSpec) -> bool {
    table.text(VALUE_FIELDS) == Some("EXCEPT_KEY")
}

/// Returns the delivery guarantee of a sink.
pub fn guarantee(table: &ConnectorSpec) -> &str {
    table.text(DELIVERY_GUARANTEE).or_else(|| table.text(options::SEMANTIC)).unwrap_or(AT_LEAST_ONCE)
}

/// Returns whether a sink waits at each barrier until its output is delivered.
pub fn is_flushed(table: &ConnectorSpec) -> bool {
    guarantee(table) != NO_GUARANTEE
}

/// Returns the Kafka client properties of a table.
pub fn properties(table: &ConnectorSpec) -> BTreeMap<String, String> {
    let given = table.options.iter();
    let given = given.filter_map(|(key, value)| Some((key.strip_prefix(PROPERTIES)?.to_owned(), value.clone())));
    let mut properties: BTreeMap<String, String> = given.collect();
    properties.entry(TRANSACTION_TIMEOUT.to_owned()).or_insert_with(|| TRANSACTION_TIMEOUT_DEFAULT.to_string());
    properties
}

/// Returns the partition discovery interval of a source, or `None` if discovery is disabled or the source is bounded.
///
/// # Errors
/// `INVALID_ARGUMENT` for invalid options.
pub fn discovery_interval(table: &ConnectorSpec) -> Result<Option<Duration>> {
    // Flink waits for 5 minutes, in which the watermark passes the rows of a new partition.
    let interval = table.duration_ms(DISCOVERY, 10_000)?;
    let is_bounded = positions::end(table).map_err(|refusal| *refusal.error)?.is_some();
    Ok((interval > 0 && !is_bounded).then(|| Duration::from_millis(interval)))
}

/// Returns the consumer group of a source. As in Flink, the default is derived from the table name.
pub fn group(table: &ConnectorSpec, name: &str) -> String {
    let own = || format!("KafkaSource-default_catalog.default_database.{name}");
    table.text("properties.group.id").map_or_else(own, str::to_owned)
}

/// Returns the options of the key or value format, under the unprefixed names that formats expect.
pub fn of_format(table: &ConnectorSpec, is_key: bool) -> ConnectorSpec {
    if !is_key {
        return table.clone();
    }
    let of_keys = |(key, value): (&String, &String)| {
        if key == ROW_FILTER.key() {
            return None;
        }
        // The options that the JobManager adds, such as the roots and the allowed hosts, restrict both formats.
        let key = if key.starts_with('$') { key } else { key.strip_prefix(KEY).filter(|key| !key.starts_with('$'))? };
        Some((key.to_owned(), value.clone()))
    };
    ConnectorSpec { kind: table.kind, options: table.options.iter().filter_map(of_keys).collect() }
}

/// Like [`of_format`], and defaults the subject of a registry format to `<topic>-key` or `<topic>-value`.
pub fn of_format_with_subject(table: &ConnectorSpec, is_key: bool) -> ConnectorSpec {
    let mut format = of_format(table, is_key);
    let unset = RegistryOptions::of(&format).filter(|options| options.subjects().is_empty());
    let topics = Topics::of(table).ok();
    if let Some((options, topic)) = unset.zip(topics.as_ref().and_then(Topics::only)) {
        let option = format!("{}.subject", options.format);
        format.options.insert(option, format!("{topic}-{}", if is_key { "key" } else { "value" }));
    }
    format
}

/// Returns the names that the key columns have in the table. They are needed if values omit these columns, or if a
/// record can have only a key.
pub fn key_columns(table: &ConnectorSpec) -> Vec<String> {
    names(table.text(KEY_FIELDS))
}
