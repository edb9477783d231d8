//! The `jdbc` connector, which reads, writes and looks up tables of PostgreSQL, MySQL and MariaDB.

mod dialect;
pub mod pushdown;
mod url;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use arrow_schema::DataType;
use weir_types::changelog::Takes;
use weir_types::connector::OptionEffect::{Location, Operation};
use weir_types::connector::settings::{Setting, SettingName, UPSERT_KEY};
use weir_types::connector::{
    Connector, ConnectorKind, Dataset, Declared, Descriptor, LegacyOptions, OptionKind, OptionSpec, Refusal, Replay,
    SECRET, TableIdentity,
};
use weir_types::graph::ConnectorSpec;
use weir_types::output::{AT_LEAST_ONCE, DELIVERY_GUARANTEE, EXACTLY_ONCE, OutputTarget};
use weir_types::snapshot::SplitPosition;
use weir_types::{Error, Result};

use crate::replication::{TargetConnector, TargetKind};

pub use self::dialect::{Dialect, TableName};
pub use self::url::{JdbcUrl, certificate_files, driver_property, time_zone_property};

/// The connector.
pub const KIND: ConnectorKind = ConnectorKind::new(&Jdbc);

pub(crate) const REPLICATION: TargetConnector = TargetConnector {
    kind: KIND,
    system: |url| {
        let url = url.ok_or_else(|| Error::invalid(format!("the target needs the option '{URL}'")))?;
        Ok(TargetKind::Database(JdbcUrl::parse(url)?.dialect))
    },
    default_options: |system, source| {
        let keeps_schemas = source == Dialect::Postgres && system == TargetKind::Database(Dialect::Postgres);
        let name = if keeps_schemas { "{schema}.{table}" } else { "{table}" };
        vec![(system.name_option(), name), (POOL_SIZE, "4"), ("sink.parallelism", "1"), (LOCK_TIMEOUT, "10 s")]
    },
};

/// The option that locates the database.
pub const URL: &str = "url";
/// The option that names the table in the database.
pub const TABLE_NAME: &str = "table-name";
/// The option that limits the time for reconnecting.
pub const RETRY_TIMEOUT: &str = "connection.max-retry-timeout";
/// The option that limits the duration of a write or a lookup.
pub const STATEMENT_TIMEOUT: &str = "connection.statement-timeout";
/// The option that limits the wait for a lock within that time.
pub const LOCK_TIMEOUT: &str = "connection.lock-timeout";
/// The option that names the column by which a scan is partitioned.
pub const PARTITION_COLUMN: &str = "scan.partition.column";
/// The option that limits the rows in one batch of a scan.
pub const FETCH_SIZE: &str = "scan.fetch-size";
/// The option that disables the pushdown of filters with the value `never`.
pub const FILTER_POLICY: &str = "filter.handling.policy";
/// The option that limits the retries of a lookup.
pub const LOOKUP_RETRIES: &str = "lookup.max-retries";
/// The option that sets the number of buffered rows at which a sink writes.
pub const FLUSH_ROWS: &str = "sink.buffer-flush.max-rows";
/// The option that limits the time for which a sink buffers a row.
pub const FLUSH_INTERVAL: &str = "sink.buffer-flush.interval";
/// The option that limits the retries of a write.
pub const SINK_RETRIES: &str = "sink.max-retries";
/// The internal option with which a catalog requests a list of `databases` or `tables` instead of columns.
pub const LISTING: Setting<String> = Setting::text(SettingName::Listing);
/// Set if the database table has no key. The job's table then has one row for all equal ones, with their number in
/// [`COUNT_COLUMN`], and all other columns are its key.
pub const COUNTS_ROWS: Setting<()> = Setting::flag(SettingName::CountsRows);
/// The last column of a table with [`COUNTS_ROWS`]. The database table does not have it.
pub const COUNT_COLUMN: &str = "$count";
/// The option for the number of connections that the tables of a job share in one TaskManager.
pub const POOL_SIZE: &str = "connection.pool.size";
/// The option that decides whether the writes of a sink fire PostgreSQL's triggers.
pub const TRIGGERS: &str = "sink.triggers";
/// The value of [`TRIGGERS`] with which the sink writes as a replica.
pub const SKIP_TRIGGERS: &str = "skip";
/// The option that decides whether MySQL checks the foreign keys for the writes of a sink, and runs their actions.
pub const FOREIGN_KEYS: &str = "sink.foreign-keys";
/// The value of [`FOREIGN_KEYS`] with which it does neither.
pub const IGNORE_FOREIGN_KEYS: &str = "ignore";
/// The name of the split of an unpartitioned scan.
pub const WHOLE_TABLE: &str = "all";

const PARTITION_COUNT: &str = "scan.partition.num";
const LOWER_BOUND: &str = "scan.partition.lower-bound";
const UPPER_BOUND: &str = "scan.partition.upper-bound";
const CACHE: &str = "lookup.cache";
const CACHE_ROWS: &str = "lookup.partial-cache.max-rows";
const AFTER_WRITE: &str = "lookup.partial-cache.expire-after-write";
const AFTER_ACCESS: &str = "lookup.partial-cache.expire-after-access";
const CACHE_MISSES: &str = "lookup.partial-cache.cache-missing-key";
const OLD_CACHE_ROWS: &str = "lookup.cache.max-rows";
const OLD_CACHE_TTL: &str = "lookup.cache.ttl";
const OLD_CACHE_MISSES: &str = "lookup.cache.caching-missing-key";
const SINK_PARALLELISM: &str = "sink.parallelism";

const PARTITIONS_MAX: u64 = 10_000;

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::required(URL, OptionKind::Text, "the database, such as jdbc:postgresql://host:5432/shop")
        .affects(Location),
    OptionSpec::required(TABLE_NAME, OptionKind::Text, "the table in the database").affects(Location),
    OptionSpec::optional("username", OptionKind::Text, "the database user").affects(Operation),
    OptionSpec::secret("password", "the user's password"),
    OptionSpec::optional("driver", OptionKind::Text, "ignored, because the URL determines the protocol")
        .affects(Operation),
    OptionSpec::optional(RETRY_TIMEOUT, OptionKind::Duration, "how long to try to reconnect").affects(Operation),
    OptionSpec::optional(STATEMENT_TIMEOUT, OptionKind::Duration, "how long a write or a lookup may take")
        .affects(Operation),
    OptionSpec::optional(LOCK_TIMEOUT, OptionKind::Duration, "how long a statement may wait for a lock")
        .affects(Operation),
    OptionSpec::optional(POOL_SIZE, OptionKind::Integer, "the number of connections that the job's tables share")
        .affects(Operation),
    OptionSpec::optional(PARTITION_COLUMN, OptionKind::Text, "the column by which a scan is partitioned"),
    OptionSpec::optional(PARTITION_COUNT, OptionKind::Integer, "the number of partitions"),
    OptionSpec::optional(LOWER_BOUND, OptionKind::Text, "the smallest value of the first partition"),
    OptionSpec::optional(UPPER_BOUND, OptionKind::Text, "the largest value of the last partition"),
    OptionSpec::optional(FETCH_SIZE, OptionKind::Text, "the maximum number of rows in a batch").affects(Operation),
    OptionSpec::optional("scan.auto-commit", OptionKind::Boolean, "ignored, because results are always streamed")
        .affects(Operation),
    OptionSpec::optional(FILTER_POLICY, OptionKind::Choice(&["always", "never"]), "whether filters are pushed down"),
    OptionSpec::optional(CACHE, OptionKind::Choice(&["NONE", "PARTIAL"]), "whether lookups are cached")
        .affects(Operation),
    OptionSpec::optional(CACHE_ROWS, OptionKind::Integer, "the maximum number of cached rows").affects(Operation),
    OptionSpec::optional(AFTER_WRITE, OptionKind::Duration, "how long a key stays cached after it was fetched")
        .affects(Operation),
    OptionSpec::optional(AFTER_ACCESS, OptionKind::Duration, "how long a key stays cached after it was used")
        .affects(Operation),
    OptionSpec::optional(CACHE_MISSES, OptionKind::Boolean, "whether keys without rows are cached").affects(Operation),
    OptionSpec::optional(OLD_CACHE_ROWS, OptionKind::Text, "the former name of lookup.partial-cache.max-rows")
        .affects(Operation),
    OptionSpec::optional(
        OLD_CACHE_TTL,
        OptionKind::Duration,
        "the former name of lookup.partial-cache.expire-after-write",
    )
    .affects(Operation),
    OptionSpec::optional(
        OLD_CACHE_MISSES,
        OptionKind::Boolean,
        "the former name of lookup.partial-cache.cache-missing-key",
    )
    .affects(Operation),
    OptionSpec::optional(LOOKUP_RETRIES, OptionKind::Integer, "how often a failed lookup is repeated")
        .affects(Operation),
    OptionSpec::optional(FLUSH_ROWS, OptionKind::Integer, "the number of buffered rows that starts a write")
        .affects(Operation),
    OptionSpec::optional(FLUSH_INTERVAL, OptionKind::Duration, "how long a row may stay buffered").affects(Operation),
    OptionSpec::optional(SINK_RETRIES, OptionKind::Integer, "how often a failed write is repeated").affects(Operation),
    OptionSpec::optional(TRIGGERS, OptionKind::Choice(&["fire", SKIP_TRIGGERS]), "whether writes fire triggers")
        .affects(Operation),
    OptionSpec::optional(
        FOREIGN_KEYS,
        OptionKind::Choice(&["check", IGNORE_FOREIGN_KEYS]),
        "whether MySQL applies foreign keys",
    )
    .affects(Operation),
    OptionSpec::optional(SINK_PARALLELISM, OptionKind::Integer, "the maximum number of writing subtasks")
        .affects(Operation),
    OptionSpec::optional(
        DELIVERY_GUARANTEE,
        OptionKind::Choice(&[AT_LEAST_ONCE, EXACTLY_ONCE]),
        "whether rows are committed with snapshots",
    )
    .affects(Operation),
];

// The URL is not part of the identity, because its host, password and TLS settings change while the data stays.
static DESCRIPTOR: Descriptor = Descriptor {
    source: true,
    sink: true,
    lookup: true,
    queries_by_key: true,
    queries_database: true,
    legacy_options: LegacyOptions::All,
    upsert_hint: Some("Declare a PRIMARY KEY for the table, so that its rows can be updated."),
    replay: Replay::CurrentRows,
    projection_push_down: true,
    ..Descriptor::new("jdbc", OPTIONS, &[TABLE_NAME])
};

struct Jdbc;

impl Connector for Jdbc {
    fn descriptor(&self) -> &'static Descriptor {
        &DESCRIPTOR
    }

    fn identity(&self, table: &ConnectorSpec) -> TableIdentity {
        let Ok(url) = table.required(URL).and_then(JdbcUrl::parse) else { return TableIdentity::default() };
        let written = table.text(TABLE_NAME).unwrap_or_default();
        // Only the server knows the default schema, so a qualified name may or may not be another table.
        let name = url.dialect.parse_table(written).map_or_else(|_| written.to_owned(), |table| table.name);
        let schema = driver_property(table, &["currentSchema"]).unwrap_or_default();
        let address = format!("{}:{}/{}/{schema}/{written}", url.host, url.port, url.database);
        Dataset::new(format!("database table {}", name.to_lowercase()), [address]).into()
    }

    fn embedded_options(&self, table: &ConnectorSpec) -> BTreeMap<&'static str, String> {
        let url = table.required(URL).and_then(JdbcUrl::parse).ok().filter(|url| url.dialect == Dialect::MySql);
        let zone = url.map(|_| time_zone_property(table).unwrap_or_else(|| "UTC".to_owned()));
        zone.map(|zone| ("serverTimezone", zone)).into_iter().collect()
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

    fn read_back(&self, sink: &ConnectorSpec) -> Option<(ConnectorSpec, SplitPosition)> {
        let mut scan = self.writes_upserts(sink).then(|| sink.clone())?;
        scan.options.retain(|key, _| ![PARTITION_COLUMN, PARTITION_COUNT, LOWER_BOUND, UPPER_BOUND].contains(&&**key));
        Some((scan, SplitPosition::new(WHOLE_TABLE.to_owned(), 0, None)))
    }

    fn output(&self, table: &ConnectorSpec) -> Result<Option<OutputTarget>> {
        if table.text(DELIVERY_GUARANTEE) != Some(EXACTLY_ONCE) {
            return Ok(None);
        }
        let url = JdbcUrl::parse(table.required(URL)?)?;
        let name = format!("{}/{}", url.database, url.dialect.parse_table(table.required(TABLE_NAME)?)?);
        Ok(Some(OutputTarget { what: "database table", name, servers: vec![format!("{}:{}", url.host, url.port)] }))
    }

    fn check(&self, table: &mut Declared<'_>) -> Result<(), Refusal> {
        if !table.primary_key.is_empty() {
            table.connector.set(&UPSERT_KEY, &table.primary_key.join(", "));
        }
        let Some(name) = table.connector.text(PARTITION_COLUMN) else { return Ok(()) };
        let is_ordered = |of: &DataType| of.is_numeric() || matches!(of, DataType::Date32 | DataType::Timestamp(..));
        if table.columns.iter().any(|column| column.field.name() == name && !is_ordered(column.field.data_type())) {
            return Err(Refusal::of_option(PARTITION_COLUMN, unsuitable_partition_column(name)));
        }
        Ok(())
    }

    fn check_usable(&self, table: &ConnectorSpec) -> Result<(), Refusal> {
        let of = |key: &'static str| move |error| Refusal::of_option(key, error);
        let url = table.required(URL).and_then(JdbcUrl::parse).map_err(of(URL))?;
        if url.properties().any(|(_, value)| value.starts_with(SECRET)) {
            let error = Error::invalid("a URL cannot refer to a secret").with_hint("Write 'password' = 'secret:NAME'.");
            return Err(of(URL)(error));
        }
        if url.dialect != Dialect::Postgres && table.text(TRIGGERS) == Some(SKIP_TRIGGERS) {
            return Err(of(TRIGGERS)(Error::invalid("only PostgreSQL can skip triggers")));
        }
        if url.dialect != Dialect::MySql && table.text(FOREIGN_KEYS) == Some(IGNORE_FOREIGN_KEYS) {
            let error = Error::invalid("PostgreSQL ignores foreign keys only together with triggers");
            return Err(of(FOREIGN_KEYS)(error.with_hint(format!("Write '{TRIGGERS}' = '{SKIP_TRIGGERS}'."))));
        }
        if subquery(table).is_none() {
            table.required(TABLE_NAME).and_then(|name| url.dialect.parse_table(name)).map_err(of(TABLE_NAME))?;
        }
        partitions(table).map_err(of(PARTITION_COLUMN))?;
        signed(table, FETCH_SIZE).map_err(of(FETCH_SIZE))?;
        CacheOptions::of(table).map_err(of(CACHE))?;
        for (key, value) in [
            (SINK_PARALLELISM, table.integer(SINK_PARALLELISM, 1)),
            (STATEMENT_TIMEOUT, table.duration_ms(STATEMENT_TIMEOUT, 1)),
            (LOCK_TIMEOUT, table.duration_ms(LOCK_TIMEOUT, 1)),
        ] {
            if value == Ok(0) {
                return Err(of(key)(Error::invalid(format!("option '{key}' must be greater than 0"))));
            }
        }
        Ok(())
    }
}

/// Returns whether a sink writes as a replica, for which the database neither checks foreign keys nor runs their actions.
pub fn ignores_foreign_keys(table: &ConnectorSpec) -> bool {
    table.text(TRIGGERS) == Some(SKIP_TRIGGERS) || table.text(FOREIGN_KEYS) == Some(IGNORE_FOREIGN_KEYS)
}

/// Returns the value of `table-name` if it is a subquery with an alias.
pub fn subquery(table: &ConnectorSpec) -> Option<&str> {
    table.text(TABLE_NAME).filter(|name| name.trim_start().starts_with('('))
}

/// Returns the error for a partition column of the wrong type.
pub fn unsuitable_partition_column(name: &str) -> Error {
    Error::invalid(format!("a scan cannot be partitioned by column {name}"))
        .with_hint("Choose a numeric, date or timestamp column.")
}

/// Returns the ranges of the partition column, whose sizes differ by at most one. An unpartitioned scan has none.
///
/// # Errors
/// `INVALID_ARGUMENT` if the options are incomplete or out of range.
pub fn partitions(table: &ConnectorSpec) -> Result<Vec<RangeInclusive<i64>>> {
    let keys = [PARTITION_COLUMN, PARTITION_COUNT, LOWER_BOUND, UPPER_BOUND];
    if keys.iter().all(|key| table.text(key).is_none()) {
        return Ok(Vec::new());
    }
    if let Some(missing) = keys.iter().find(|key| table.text(key).is_none()) {
        return Err(Error::invalid(format!("a partitioned scan needs the option '{missing}'")));
    }
    let count = table.integer(PARTITION_COUNT, 1)?;
    if !(1..=PARTITIONS_MAX).contains(&count) {
        return Err(Error::invalid(format!("option '{PARTITION_COUNT}' must be between 1 and {PARTITIONS_MAX}")));
    }
    let lower = i128::from(signed(table, LOWER_BOUND)?);
    let values = i128::from(signed(table, UPPER_BOUND)?) - lower + 1;
    if values < 1 {
        return Err(Error::invalid(format!("option '{LOWER_BOUND}' must not be greater than '{UPPER_BOUND}'")));
    }
    let count = i128::from(count).min(values);
    let start = |index: i128| lower + values * index / count;
    Ok((0..count).map(|index| start(index) as i64..=(start(index + 1) - 1) as i64).collect())
}

/// Returns an integer option that may be negative, or 0 if it is absent.
///
/// # Errors
/// `INVALID_ARGUMENT` if the value is not an integer.
pub fn signed(table: &ConnectorSpec, key: &str) -> Result<i64> {
    let value = table.text(key).unwrap_or("0");
    value.trim().parse().map_err(|_| Error::invalid(format!("option '{key}' must be an integer, not '{value}'")))
}

/// The limits of a lookup cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheOptions {
    /// The maximum number of rows. A key without rows counts as one.
    pub rows_max: u64,
    /// How long an entry is valid after it was fetched.
    pub after_write: Duration,
    /// How long an entry is valid after its last use.
    pub after_access: Duration,
    /// Whether keys without rows are cached.
    pub caches_misses: bool,
}

impl CacheOptions {
    /// Returns the cache options of a table, or `None` if it has no cache.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the cache has no limit.
    pub fn of(table: &ConnectorSpec) -> Result<Option<Self>> {
        let duration = |key, default| table.duration_ms(key, default).map(Duration::from_millis);
        if table.text(CACHE) != Some("PARTIAL") {
            let options = Self {
                rows_max: u64::try_from(signed(table, OLD_CACHE_ROWS)?).unwrap_or(0),
                after_write: duration(OLD_CACHE_TTL, 10_000)?,
                after_access: Duration::MAX,
                caches_misses: table.boolean(OLD_CACHE_MISSES, true)?,
            };
            return Ok((options.rows_max > 0 && !options.after_write.is_zero()).then_some(options));
        }
        if [CACHE_ROWS, AFTER_WRITE, AFTER_ACCESS].iter().all(|key| table.text(key).is_none()) {
            return Err(Error::invalid("the lookup cache has no limit")
                .with_hint(format!("Set '{CACHE_ROWS}', '{AFTER_WRITE}' or '{AFTER_ACCESS}'.")));
        }
        Ok(Some(Self {
            rows_max: table.integer(CACHE_ROWS, u64::MAX)?,
            after_write: duration(AFTER_WRITE, u64::MAX)?,
            after_access: duration(AFTER_ACCESS, u64::MAX)?,
            caches_misses: table.boolean(CACHE_MISSES, true)?,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_cover_their_bounds_exactly() {
        let ranges = |count: i64, lower: i64, upper: i64| {
            let options = [(PARTITION_COLUMN, 0), (PARTITION_COUNT, count), (LOWER_BOUND, lower), (UPPER_BOUND, upper)];
            partitions(&ConnectorSpec {
                kind: KIND,
                options: options.map(|(key, value)| (key.to_owned(), value.to_string())).into(),
            })
        };
        assert_eq!(ranges(3, -2, 7).unwrap(), [-2..=0, 1..=3, 4..=7]);
        assert_eq!(ranges(9, 1, 2).unwrap(), [1..=1, 2..=2]);
        assert_eq!(ranges(2, i64::MIN, i64::MAX).unwrap(), [i64::MIN..=-1, 0..=i64::MAX]);
        assert!(ranges(0, 1, 2).is_err() && ranges(1, 2, 1).is_err());
    }
}
