//! The Flink-compatible options of `kafka` and `upsert-kafka`. Format options are in [`crate::formats`].

use weir_types::connector::OptionEffect::{Address, Key, Location, Operation, Range};
use weir_types::connector::{OptionKind, OptionSpec};
use weir_types::output::{AT_LEAST_ONCE, DELIVERY_GUARANTEE, EXACTLY_ONCE};

use crate::file_schema::COLUMN_TYPE;
use crate::formats::UPSERTS as CHANGELOG;

/// Flink's older name of the delivery guarantee.
pub(super) const SEMANTIC: &str = "sink.semantic";

const TOPIC: OptionSpec = OptionSpec::optional(
    super::TOPIC,
    OptionKind::Text,
    "topics, separated by ';'; a sink with several topics needs the metadata column `topic`",
)
.affects(Location);
const PATTERN: OptionSpec = OptionSpec::optional(
    super::PATTERN,
    OptionKind::Text,
    "instead of 'topic': a regular expression that matches whole topic names, including topics created later",
)
.affects(Location);
const BROKERS: OptionSpec = OptionSpec::required(
    "properties.bootstrap.servers",
    OptionKind::Text,
    "the bootstrap brokers: `host:port,host:port`",
)
.affects(Address);
const GROUP: OptionSpec = OptionSpec::optional(
    "properties.group.id",
    OptionKind::Text,
    "source: the consumer group whose offsets are committed with each checkpoint, for monitoring",
)
.affects(Operation);
const RESET: OptionSpec = OptionSpec::optional(
    super::OFFSET_RESET,
    OptionKind::Text,
    "source: where to resume without a valid offset: `earliest`, `latest` or `by_duration:PT1H`; default none: the job fails",
).affects(Operation);
const ISOLATION: OptionSpec = OptionSpec::optional(
    "properties.isolation.level",
    OptionKind::Text,
    "source: `read_committed` or `read_uncommitted`",
)
.defaults_to("read_uncommitted");
const LOGIN: OptionSpec =
    OptionSpec::secret("properties.sasl.jaas.config", "user name and password, in the JAAS syntax of Java clients");
const KEYSTORE: OptionSpec = OptionSpec::secret("properties.ssl.keystore.key", "the client's private key, as PEM");
const PASSWORDS: OptionSpec = OptionSpec::secret("properties.#password", "passwords of keys and key stores");
const CLIENT_SECRETS: OptionSpec = OptionSpec::secret("properties.#secret", "OAuth client secrets");
const PROPERTIES: OptionSpec = OptionSpec::optional(
    "properties.#",
    OptionKind::Text,
    "other properties of Kafka's clients; those without effect cause a warning",
)
.affects(Operation);
const VALUE_FORMAT: OptionSpec = OptionSpec::optional("value.format", OptionKind::Text, "how values are encoded");
const FORMAT: OptionSpec = OptionSpec::optional("format", OptionKind::Text, "the same as 'value.format'");
const KEY_FORMAT: OptionSpec =
    OptionSpec::optional(super::KEY_FORMAT, OptionKind::Text, "how keys are encoded").affects(Key);
const KEY_PREFIX: OptionSpec = OptionSpec::optional(
    super::KEY_PREFIX,
    OptionKind::Text,
    "a prefix that key columns have in the table, but not in record keys; default none",
)
.affects(Key);
const VALUE_FIELDS: OptionSpec = OptionSpec::optional(
    super::VALUE_FIELDS,
    OptionKind::Choice(&["ALL", "EXCEPT_KEY"]),
    "`EXCEPT_KEY`: record values omit the key columns; default ALL",
)
.defaults_to("ALL");
const BOUNDED: OptionSpec = OptionSpec::optional(
    "scan.bounded.mode",
    OptionKind::Choice(&["unbounded", "latest-offset", "group-offsets", "timestamp", "specific-offsets"]),
    "source: where a job stops reading, determined when it starts; default unbounded",
)
.defaults_to("unbounded")
.affects(Range);
const BOUNDED_OFFSETS: OptionSpec = OptionSpec::optional(
    "scan.bounded.specific-offsets",
    OptionKind::Text,
    "such as `partition:0,offset:42;partition:1,offset:300`; other partitions end at the group's offset, or are not read if it has none",
).affects(Range);
const BOUNDED_TIME: OptionSpec =
    OptionSpec::optional("scan.bounded.timestamp-millis", OptionKind::Integer, "milliseconds since 1970")
        .affects(Range);
const DISCOVERY: OptionSpec = OptionSpec::optional(
    super::DISCOVERY,
    OptionKind::Duration,
    "source: how often to discover new partitions and topics; 0: never; default 10 s",
)
.affects(Operation);
const SOURCE_PARALLELISM: OptionSpec = OptionSpec::optional(
    "scan.parallelism",
    OptionKind::Integer,
    "accepted for Flink compatibility: a source has the parallelism of its job",
)
.affects(Operation);
const SINK_PARALLELISM: OptionSpec = OptionSpec::optional(
    super::WRITERS,
    OptionKind::Integer,
    "sink: the maximum number of writing subtasks; capped at the job's parallelism",
)
.affects(Operation);
const GUARANTEE: OptionSpec = OptionSpec::optional(
    DELIVERY_GUARANTEE,
    OptionKind::Choice(&[AT_LEAST_ONCE, EXACTLY_ONCE, super::NO_GUARANTEE]),
    "sink: `exactly-once` commits rows with checkpoints; `at-least-once` makes them visible immediately, and \
     may duplicate them after a failure; default at-least-once",
)
.affects(Operation);
const PREFIX: OptionSpec = OptionSpec::optional(
    super::transactions::PREFIX,
    OptionKind::Text,
    "sink: the prefix of its transactional ids, for the brokers' ACLs; default weir",
)
.affects(Operation);
const NAMING: OptionSpec = OptionSpec::optional(
    "sink.transaction-naming-strategy",
    OptionKind::Choice(&["DEFAULT", "INCREMENTING", "POOLING"]),
    "accepted for Flink compatibility: Weir does not need to guess transactional ids",
)
.affects(Operation);

pub(super) const RECORDS: &[OptionSpec] = &[
    TOPIC,
    PATTERN,
    BROKERS,
    GROUP,
    RESET,
    ISOLATION,
    LOGIN,
    KEYSTORE,
    PASSWORDS,
    CLIENT_SECRETS,
    PROPERTIES,
    VALUE_FORMAT,
    FORMAT,
    KEY_FORMAT,
    OptionSpec::optional(weir_types::connector::KEY_FIELDS, OptionKind::Text, "the key's columns, separated by ';'")
        .affects(Key),
    KEY_PREFIX,
    VALUE_FIELDS,
    CHANGELOG,
    OptionSpec::optional(
        "scan.startup.mode",
        OptionKind::Choice(&["earliest-offset", "latest-offset", "group-offsets", "timestamp", "specific-offsets"]),
        "source: where a new job starts; default group-offsets",
    )
    .affects(Range),
    OptionSpec::optional(
        "scan.startup.specific-offsets",
        OptionKind::Text,
        "such as `partition:0,offset:42;partition:1,offset:300`; other partitions start at the group's offset",
    )
    .affects(Range),
    OptionSpec::optional("scan.startup.timestamp-millis", OptionKind::Integer, "milliseconds since 1970")
        .affects(Range),
    BOUNDED,
    BOUNDED_OFFSETS,
    BOUNDED_TIME,
    DISCOVERY,
    SOURCE_PARALLELISM,
    OptionSpec::optional(
        super::PARTITIONER,
        OptionKind::Text,
        "sink: `default`, as in Kafka's own clients; `fixed`: one partition per subtask; `round-robin`; default \
         `default`",
    )
    .affects(Operation)
    .defaults_to("default"),
    OptionSpec::optional(
        super::DEBEZIUM_EVENTS,
        OptionKind::Boolean,
        "sink: write one `debezium-json` event for an update, with `source`, and a tombstone after a delete; default false",
    )
    .affects(Operation),
    SINK_PARALLELISM,
    GUARANTEE,
    OptionSpec::optional(
        SEMANTIC,
        OptionKind::Choice(&[AT_LEAST_ONCE, EXACTLY_ONCE, super::NO_GUARANTEE]),
        "the older name of 'sink.delivery-guarantee'",
    )
    .affects(Operation),
    PREFIX,
    NAMING,
    COLUMN_TYPE,
];

pub(super) const UPSERTS: &[OptionSpec] = &[
    TOPIC,
    PATTERN,
    BROKERS,
    GROUP,
    RESET,
    ISOLATION,
    LOGIN,
    KEYSTORE,
    PASSWORDS,
    CLIENT_SECRETS,
    PROPERTIES,
    VALUE_FORMAT,
    FORMAT,
    KEY_FORMAT,
    KEY_PREFIX,
    VALUE_FIELDS,
    BOUNDED,
    BOUNDED_OFFSETS,
    BOUNDED_TIME,
    DISCOVERY,
    SOURCE_PARALLELISM,
    OptionSpec::optional(
        super::FLUSH_ROWS,
        OptionKind::Integer,
        "sink: buffer up to this many keys, and write only the latest row of each; default 0: no buffering",
    )
    .affects(Operation),
    OptionSpec::optional(
        super::FLUSH_INTERVAL,
        OptionKind::Duration,
        "sink: the maximum time that rows are buffered; default 0",
    )
    .affects(Operation),
    SINK_PARALLELISM,
    GUARANTEE,
    PREFIX,
    NAMING,
    COLUMN_TYPE,
];
