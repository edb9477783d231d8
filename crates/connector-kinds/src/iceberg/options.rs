//! The options of the `iceberg` connector. Those that Flink has keep their names.

use weir_types::connector::OptionEffect::{Address, Location, Operation, Range};
use weir_types::connector::OptionKind::{self, Boolean, Choice, Duration, Integer, Text};
use weir_types::connector::{OptionSpec, PARTITIONED_BY};

/// The option with the address of a catalog.
pub const URI: &str = "uri";
/// The option with the directory of a catalog's tables, or with the name by which a REST catalog knows them.
pub const WAREHOUSE: &str = "warehouse";
/// The option that distinguishes the catalogs in one database of a JDBC catalog.
pub const CATALOG_NAME: &str = "catalog-name";
/// The option with the certificates that sign those of a REST catalog.
pub const TRUST_STORE: &str = "ssl.truststore.location";
/// The option with a table's database.
pub const DATABASE: &str = "catalog-database";
/// The option with a table's name.
pub const TABLE: &str = "catalog-table";
/// The option with the branch that is read or written.
pub const BRANCH: &str = "branch";
/// The option with the tag that is read.
pub const TAG: &str = "tag";
/// The option with the snapshot that is read.
pub const SNAPSHOT_ID: &str = "snapshot-id";
/// The option with the time as of which a table is read.
pub const AS_OF_TIMESTAMP: &str = "as-of-timestamp";
/// The option that makes a source unbounded.
pub const STREAMING: &str = "streaming";
/// The option with the time between two requests for new snapshots.
pub const MONITOR_INTERVAL: &str = "monitor-interval";
/// The option that chooses the first changes of a streaming read.
pub const STARTING_STRATEGY: &str = "starting-strategy";
/// The options that name the snapshot after which changes are read, by its id and by its tag.
pub const START: [&str; 2] = ["start-snapshot-id", "start-tag"];
/// The options that name the last snapshot whose changes are read, by its id and by its tag.
pub const END: [&str; 2] = ["end-snapshot-id", "end-tag"];
/// The option with the time from which changes are read.
pub const START_TIMESTAMP: &str = "start-snapshot-timestamp";
/// The option with the codec of the files that a sink writes.
pub const COMPRESSION_CODEC: &str = "compression-codec";
/// The option and property that turns the tags of savepoints off.
pub const SAVEPOINT_TAGS: &str = "savepoint-tags.enabled";
/// The option and property that turns maintenance on or off.
pub const MAINTENANCE: &str = "maintenance.enabled";

pub(super) const CATALOG_TYPE: &str = "catalog-type";
pub(super) const CATALOG_CLASS: &str = "catalog-impl";
pub(super) const CHANGELOG_MODE: &str = "changelog-mode";
pub(super) const PROPERTY_PREFIX: &str = "property.";
pub(super) const UPSERT_OPTIONS: [&str; 2] = ["upsert-enabled", "write.upsert.enabled"];

const STRATEGIES: &[&str] = &[
    "TABLE_SCAN_THEN_INCREMENTAL",
    "INCREMENTAL_FROM_LATEST_SNAPSHOT",
    "INCREMENTAL_FROM_LATEST_SNAPSHOT_EXCLUSIVE",
    "INCREMENTAL_FROM_EARLIEST_SNAPSHOT",
    "INCREMENTAL_FROM_SNAPSHOT_ID",
    "INCREMENTAL_FROM_SNAPSHOT_TIMESTAMP",
];
const NO_EFFECT: &str = "accepted for Flink compatibility";
const PROPERTY: &str = "a table property";
/// The first of the options that are stored as table properties.
const FIRST_PROPERTY: &str = "format-version";

const fn operation(key: &'static str, kind: OptionKind, doc: &'static str) -> OptionSpec {
    OptionSpec::optional(key, kind, doc).affects(Operation)
}

const fn range(key: &'static str, kind: OptionKind, doc: &'static str) -> OptionSpec {
    OptionSpec::optional(key, kind, doc).affects(Range)
}

/// The options of the catalog and its storage come first, and the properties last.
pub(super) const OPTIONS: &[OptionSpec] = &[
    OptionSpec::optional(CATALOG_TYPE, Text, "rest, jdbc or hadoop; default by the form of 'uri'").affects(Address),
    OptionSpec::optional(CATALOG_CLASS, Text, "the Java class of one of these types").affects(Address),
    OptionSpec::optional(URI, Text, "the URL of a REST or JDBC catalog").or_secret().affects(Location),
    OptionSpec::optional(WAREHOUSE, Text, "the directory of the tables, or their name in a REST catalog")
        .affects(Location),
    OptionSpec::optional(CATALOG_NAME, Text, "the name under which a JDBC catalog stores tables").affects(Location),
    OptionSpec::optional("prefix", Text, "the prefix of a REST catalog's paths").affects(Location),
    OptionSpec::secret("credential", "the OAuth 2 client, as ID:SECRET"),
    OptionSpec::secret("token", "a bearer token"),
    OptionSpec::secret("header.#", "a header of every request to a REST catalog"),
    operation("oauth2-server-uri", Text, "the URL that issues tokens; default the catalog's own"),
    operation("scope", Text, "the OAuth 2 scope; default catalog"),
    operation("audience", Text, "the OAuth 2 audience"),
    operation("resource", Text, "the OAuth 2 resource"),
    operation(TRUST_STORE, Text, "a file with the certificates that sign those of a REST catalog"),
    OptionSpec::secret("rest.access-key-id", "the access key for SigV4; default that of the storage"),
    OptionSpec::secret("rest.secret-access-key", "the secret key for SigV4"),
    OptionSpec::secret("rest.session-token", "the session token for SigV4"),
    operation("rest.#", Text, "the other settings of SigV4"),
    OptionSpec::secret("jdbc.password", "the password of a JDBC catalog"),
    operation("jdbc.#", Text, "the user of a JDBC catalog"),
    OptionSpec::optional("s3.endpoint", Text, "the URL of an S3-compatible server").affects(Address),
    OptionSpec::secret("s3.access-key-id", "the access key id"),
    OptionSpec::secret("s3.secret-access-key", "the secret access key"),
    OptionSpec::secret("s3.access-key", "another name of 's3.access-key-id'"),
    OptionSpec::secret("s3.secret-key", "another name of 's3.secret-access-key'"),
    OptionSpec::secret("s3.session-token", "the session token of temporary credentials"),
    operation("s3.#", Text, "the other settings of the filesystem connector"),
    operation("client.#", Text, "'client.region' is another name of 's3.region'"),
    OptionSpec::secret("azure.account-key", "the key of the storage account"),
    OptionSpec::secret("azure.sas-token", "a shared access signature"),
    operation("azure.#", Text, "the other settings of the filesystem connector"),
    OptionSpec::secret("adls.#", "Iceberg's names of the Azure credentials"),
    OptionSpec::secret("gcs.service-account-key", "the JSON key of a service account"),
    operation("gcs.#", Text, "the other settings of the filesystem connector"),
    operation("io-impl", Text, NO_EFFECT),
    operation("property-version", Text, NO_EFFECT),
    operation("cache-enabled", Boolean, NO_EFFECT),
    operation("cache.#", Text, NO_EFFECT),
    operation("clients", Integer, NO_EFFECT),
    operation("hadoop-conf-dir", Text, NO_EFFECT),
    operation("hive-conf-dir", Text, NO_EFFECT),
    OptionSpec::optional(DATABASE, Text, "the database; default that of the declared name").affects(Location),
    OptionSpec::optional(TABLE, Text, "the table; default the declared name").affects(Location),
    OptionSpec::optional(BRANCH, Text, "the branch; default main").affects(Location).defaults_to("main"),
    operation(PARTITIONED_BY, Text, "the items of PARTITIONED BY, such as day(ts), bucket(16, id)"),
    operation("location", Text, "the directory of a new table; default below the warehouse"),
    range(SNAPSHOT_ID, Integer, "source: the snapshot to read"),
    range(AS_OF_TIMESTAMP, Integer, "source: read the snapshot that was current at these epoch milliseconds"),
    range(TAG, Text, "source: the tag to read"),
    range(STREAMING, Boolean, "source: whether to read the changes of all later snapshots").defaults_to("false"),
    operation(MONITOR_INTERVAL, Duration, "source: how often to check for new snapshots; default 2 s"),
    range(STARTING_STRATEGY, Choice(STRATEGIES), "source: the first rows of a streaming read; default all"),
    range(START[0], Integer, "source: read the changes after this snapshot"),
    range(START[1], Text, "source: read the changes after this tag"),
    range(START_TIMESTAMP, Integer, "source: read the changes from these epoch milliseconds on"),
    range(END[0], Integer, "source: the last snapshot whose changes are read"),
    range(END[1], Text, "source: the last tag whose changes are read"),
    OptionSpec::optional(
        CHANGELOG_MODE,
        Choice(&["all", "insert-only", "skip-overwrites"]),
        "source: the changes to read; default all with a primary key, and otherwise insert-only",
    ),
    operation(UPSERT_OPTIONS[0], Boolean, "sink: true requires a primary key, which alone enables upserts"),
    operation("sink.parallelism", Integer, "sink: the maximum number of writing subtasks"),
    operation(COMPRESSION_CODEC, Text, "sink: the codec of new files; default that of the table"),
    operation("write-format", Choice(&["parquet", "PARQUET"]), "sink: the format of new files"),
    operation("compression-level", Text, NO_EFFECT),
    operation("compression-strategy", Text, NO_EFFECT),
    operation("target-file-size-bytes", Integer, NO_EFFECT),
    operation("case-sensitive", Boolean, NO_EFFECT),
    operation("split-size", Integer, NO_EFFECT),
    operation("split-lookback", Integer, NO_EFFECT),
    operation("split-file-open-cost", Integer, NO_EFFECT),
    operation("include-column-stats", Boolean, NO_EFFECT),
    operation("max-planning-snapshot-count", Integer, NO_EFFECT),
    operation("max-allowed-planning-failures", Text, NO_EFFECT),
    operation("range-distribution-statistics-type", Text, NO_EFFECT),
    operation("distribution-mode", Text, NO_EFFECT),
    operation("write-parallelism", Integer, NO_EFFECT),
    operation("flink-maintenance.#", Text, NO_EFFECT),
    operation(FIRST_PROPERTY, Choice(&["1", "2", "3"]), "the version of a new table; default 2"),
    operation(
        MAINTENANCE,
        Boolean,
        "whether Weir compacts files and expires snapshots; default true if it creates the table",
    ),
    operation(SAVEPOINT_TAGS, Boolean, "whether savepoints tag snapshots; default true"),
    operation(UPSERT_OPTIONS[1], Boolean, PROPERTY),
    operation("write.#", Text, PROPERTY),
    operation("read.#", Text, PROPERTY),
    operation("commit.#", Text, PROPERTY),
    operation("history.#", Text, PROPERTY),
    operation("gc.enabled", Boolean, PROPERTY),
    operation("property.#", Text, "the table property with the rest of this name"),
];

/// Returns whether an option describes a table's catalog or its storage, and not the table.
pub fn is_catalog_option(key: &str) -> bool {
    OPTIONS.iter().take_while(|option| option.key != DATABASE).any(|option| option.is_named(key))
}

/// Returns the name of the table property that an option sets, if it sets one.
pub fn property_of(key: &str) -> Option<&str> {
    let mut properties = OPTIONS.iter().skip_while(|option| option.key != FIRST_PROPERTY);
    properties.any(|option| option.is_named(key)).then(|| key.strip_prefix(PROPERTY_PREFIX).unwrap_or(key))
}

/// Returns the key of the option that can give a table property this value.
pub fn option_of(property: &str, value: &str) -> String {
    let accepts =
        OPTIONS.iter().find(|option| option.is_named(property)).is_some_and(|it| it.check(property, value).is_ok());
    if accepts && property_of(property) == Some(property) {
        property.to_owned()
    } else {
        format!("{PROPERTY_PREFIX}{property}")
    }
}
