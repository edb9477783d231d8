//! The interface through which the planner and the coordinator use connectors, and the option names that connectors
//! share.
//!
//! The implementations are in `crates/connectors`, one directory each. A [`ConnectorKind`] refers directly to an
//! implementation, so code that has a job graph needs no connector registry. Names are resolved to kinds when scripts
//! are planned and graphs are decoded.

mod identity;
mod option_spec;
mod properties;
mod secrets;
pub mod settings;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use arrow_schema::Field;
use serde::{Serialize, Serializer};

use crate::changelog::{Changelog, Takes};
use crate::error::{Error, Result};
use crate::graph::{ConnectorSpec, SourceSpec};
use crate::ids::Parallelism;
use crate::output::OutputTarget;
use crate::snapshot::{OffsetContext, SplitPosition};
use crate::subscription::Subscription;
use crate::time::Millis;
pub use identity::{Dataset, RECORDED_IDENTITY, TableIdentities, TableIdentity, TableRelation};
pub use option_spec::{OptionKind, OptionSpec};
pub use properties::{LegacyOptions, OptionEffect, Replay, SinkStorage};
pub use secrets::{MASK, SECRET, has_url_credentials, is_secret_key};

/// Describes a connector and its tables for planning. All methods are pure: they use no files, sockets or clocks.
pub trait Connector: Send + Sync {
    /// Returns the connector's name, capabilities and options.
    fn descriptor(&self) -> &'static Descriptor;

    /// Returns the kinds of changes that the table accepts as a sink.
    fn takes(&self, _table: &ConnectorSpec) -> Takes {
        Takes::Inserts
    }

    /// Returns whether the table, as a sink, replaces and deletes rows by its primary key.
    fn writes_upserts(&self, table: &ConnectorSpec) -> bool {
        table.is_upsert()
    }

    /// Returns the kinds of changes that the table produces as a source.
    fn brings(&self, table: &ConnectorSpec) -> Changelog {
        let has_changes = self.descriptor().captures_changes || (table.has_change_format() && !table.is_upsert());
        if has_changes { Changelog::ALL } else { Changelog::INSERTS }
    }

    /// Returns whether a single subtask must read the whole table, because the changes to one row may be spread over
    /// several splits.
    fn is_read_in_order(&self, _table: &ConnectorSpec) -> bool {
        false
    }

    /// Returns whether the table's options let the source continue automatically when the records at its position have
    /// been deleted.
    fn skips_deleted_records(&self, _table: &ConnectorSpec) -> bool {
        false
    }

    /// Returns whether a sink acts on the watermark, for example by marking a partition as complete.
    fn follows_watermark(&self, _table: &ConnectorSpec) -> bool {
        false
    }

    /// Returns whether the planner may push projections and filters down into the connector.
    fn pushes_down(&self, _table: &ConnectorSpec) -> bool {
        true
    }

    /// Returns an upper bound on the table's row count, if one is known.
    fn rows_max(&self, _table: &ConnectorSpec) -> Option<u64> {
        None
    }

    /// Returns whether the table is bounded. The default implementation handles generators and Flink's option
    /// `scan.bounded.mode`.
    fn is_bounded(&self, table: &ConnectorSpec) -> bool {
        match self.generator() {
            Some(generator) => generator
                .splits(table, Parallelism::ONE, Millis(0))
                .is_ok_and(|splits| splits.iter().all(|split| split.end.is_some())),
            None => table.text("scan.bounded.mode").is_some_and(|mode| mode != "unbounded"),
        }
    }

    /// Returns the position from which a source with [`Replay::CurrentRows`] copies a split again.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the scan's rows differ from those of a copy. The message says why.
    fn copy_start(&self, _scan: &SourceSpec, split: &SplitPosition) -> Result<SplitPosition> {
        let context = OffsetContext { log_id: split.context.log_id.clone(), ..OffsetContext::default() };
        Ok(SplitPosition { context, ..SplitPosition::new(split.split.clone(), 0, split.end) })
    }

    /// Returns the table with the options that make a new job start at the first record with `time_ms` or a later time, or
    /// without a time after the last record. Returns `None` if the source cannot start there.
    fn starting_at(&self, _table: &ConnectorSpec, _time_ms: Option<u64>) -> Option<ConnectorSpec> {
        None
    }

    /// Returns whether a new job that captures the changes of a table first copies its rows.
    fn copies_rows(&self, _table: &ConnectorSpec) -> bool {
        false
    }

    /// Returns whether a source with [`Replay::CurrentRows`] has copied all rows of a split.
    fn is_copied(&self, split: &SplitPosition) -> bool {
        split.finished
    }

    /// Returns the options and the only split of a bounded scan of the rows that an upsert sink's table holds, or `None`
    /// if they cannot be read back.
    fn read_back(&self, _sink: &ConnectorSpec) -> Option<(ConnectorSpec, SplitPosition)> {
        None
    }

    /// Returns statistics for the rows in which a column has the given value, for tables that mix several kinds of
    /// rows.
    fn subset(&self, _table: &ConnectorSpec, _column: &str, _value: i64) -> Option<Subset> {
        None
    }

    /// Returns the destination of a sink that commits its output with snapshots, or `None` if rows are visible as soon
    /// as they are written.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the table does not specify the destination.
    fn output(&self, _table: &ConnectorSpec) -> Result<Option<OutputTarget>> {
        Ok(None)
    }

    /// Returns the effect of an option on this table, which may depend on its other options.
    fn effect(&self, _table: &ConnectorSpec, option: &OptionSpec) -> OptionEffect {
        option.effect
    }

    /// Returns the settings within a table's location, such as the properties of a URL, that affect the encoding of its
    /// rows and keys. A setting is absent only if its value is unknown.
    fn embedded_options(&self, _table: &ConnectorSpec) -> BTreeMap<&'static str, String> {
        BTreeMap::new()
    }

    /// Returns the table's data as its options name it. By default, that is one dataset for each combination of the
    /// [identity options](Descriptor::identity).
    fn identity(&self, table: &ConnectorSpec) -> TableIdentity {
        let Descriptor { name, identity, .. } = self.descriptor();
        if identity.is_empty() {
            return TableIdentity::default();
        }
        let values: Vec<&str> = identity.iter().filter_map(|key| table.non_default(key)).collect();
        Dataset::new(format!("{name} table {}", values.join(".")), []).into()
    }

    /// Returns whether two tables with different identities may read some of the same data if their server is the same,
    /// because their options are patterns.
    fn may_overlap(&self, _table: &ConnectorSpec, _other: &ConnectorSpec) -> bool {
        false
    }

    /// Returns whether a [catalog](Descriptor::catalog) stores an option with its table, as opposed to a place or a login.
    fn is_stored_in_catalog(&self, _key: &str) -> bool {
        false
    }

    /// Returns the split generator if the source's splits depend only on its options. Other sources must discover their
    /// splits, such as partitions or files.
    fn generator(&self) -> Option<&dyn Generator> {
        None
    }

    /// Returns the rules by which a restore matches edited tables, or `None` if tables match a snapshot by uid only.
    fn subscription(&self) -> Option<&dyn Subscription> {
        None
    }

    /// Validates constraints that go beyond individual options. Called when a table is declared or a hint changes its
    /// options. May add options that are derived from the columns.
    ///
    /// # Errors
    /// The problem, with the option or column that caused it.
    fn check(&self, _table: &mut Declared<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    /// Checks what matters only when a job reads or writes the table. A script may declare a table that fails this check.
    ///
    /// # Errors
    /// Why no job can use the table, and which option is the cause.
    fn check_usable(&self, _table: &ConnectorSpec) -> Result<(), Refusal> {
        Ok(())
    }

    /// Checks the scan of a lookup join that [queries by key](Descriptor::queries_by_key). `keys` names the columns
    /// whose values the join supplies.
    ///
    /// # Errors
    /// Why the table cannot be queried in this way.
    fn check_lookup(&self, _scan: &SourceSpec, _keys: &[&str]) -> Result<()> {
        Ok(())
    }

    /// Returns warnings about options that are accepted but have no effect. The user sees them when a job uses the table.
    fn warnings(&self, _table: &ConnectorSpec) -> Vec<String> {
        Vec::new()
    }

    /// Returns further warnings that apply only when a job writes to the table.
    fn sink_warnings(&self, _table: &ConnectorSpec) -> Vec<String> {
        Vec::new()
    }
}

/// Computes a source's splits from its options. The splits are fixed when the job is created and are later restored
/// from its snapshots.
pub trait Generator {
    /// Returns all splits at their start positions, for a job that is created at `now`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if an option is out of range.
    fn splits(&self, table: &ConnectorSpec, parallelism: Parallelism, now: Millis) -> Result<Vec<SplitPosition>>;

    /// Returns the end position of `split` according to the table's options, or `None` if it is unbounded.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if an option is out of range or `split` is not a split of this kind of table.
    fn end(&self, table: &ConnectorSpec, split: &str) -> Result<Option<u64>>;
}

/// The statistics that [`Connector::subset`] returns. They affect only cost estimates.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Subset {
    /// The fraction of the table's rows that are in the subset.
    pub share: f64,
    /// The path of a column or nested field whose values are unique within the subset.
    pub key: Option<&'static [&'static str]>,
}

/// A reference to a connector. A job graph stores only the connector's name.
#[derive(Clone, Copy)]
pub struct ConnectorKind(&'static dyn Connector);

impl ConnectorKind {
    /// Creates the kind that refers to `connector`.
    pub const fn new(connector: &'static dyn Connector) -> Self {
        Self(connector)
    }

    /// The name in `'connector' = '…'`.
    pub fn as_str(self) -> &'static str {
        self.0.descriptor().name
    }
}

impl Deref for ConnectorKind {
    type Target = dyn Connector;

    fn deref(&self) -> &Self::Target {
        self.0
    }
}

impl PartialEq for ConnectorKind {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for ConnectorKind {}

impl Hash for ConnectorKind {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl fmt::Debug for ConnectorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for ConnectorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for ConnectorKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// A connector's capabilities and options.
#[derive(Clone, Copy, Debug)]
pub struct Descriptor {
    /// The name in `'connector' = '…'`.
    pub name: &'static str,
    /// The supported options. Any other option is an error. Options that all sources support need not be listed.
    pub options: &'static [OptionSpec],
    /// The options that identify a table's data, such as a path. Tables that differ in one of them never restore each
    /// other's state. Operator uids are derived from this list, so it must never be changed or reordered.
    pub identity: &'static [&'static str],
    /// Whether tables can be read.
    pub source: bool,
    /// Whether tables can be written.
    pub sink: bool,
    /// Whether a source can read its past rows again.
    pub replay: Replay,
    /// Whether a source reads the log of a database, in which its job holds a position from its submission on.
    pub captures_changes: bool,
    /// What a sink does with its rows.
    pub storage: SinkStorage,
    /// Whether tables can be used in lookup joins.
    pub lookup: bool,
    /// Whether a lookup join requests the rows of its keys instead of loading the table.
    pub queries_by_key: bool,
    /// Whether scans and lookups are queries to a database, which can evaluate conditions and describe its tables.
    pub queries_database: bool,
    /// Whether a table is a set of files, which a batch job can replace as a whole.
    pub has_files: bool,
    /// The options with which a table is found in a catalog that stores its definition. Weir creates such a table if a job
    /// writes it.
    pub catalog: Option<CatalogOptions>,
    /// Whether a table that is declared without columns gets those of a sample of its data.
    pub infers_columns: bool,
    /// The hint for a sink that is given updates and accepts only inserts, if the general one does not apply.
    pub upsert_hint: Option<&'static str>,
    /// Whether a sink needs the [session's time zone](settings::SESSION_TIME_ZONE).
    pub needs_time_zone: bool,
    /// Whether the source produces only the columns and nested fields that the query reads.
    pub projection_push_down: bool,
    /// Top-level integer columns on which `IN` filters are pushed into the source.
    pub filter_push_down: &'static [&'static str],
    /// The available metadata columns, as pairs of key and SQL type.
    pub metadata: &'static [(&'static str, &'static str)],
    /// The keys of the metadata columns that a sink can write.
    pub metadata_written: &'static [&'static str],
    /// The treatment of options in the style of Flink before 1.11.
    pub legacy_options: LegacyOptions,
    /// A prefix that the options had in an earlier version of Flink's connector. The planner removes it.
    pub former_prefix: Option<&'static str>,
    /// The supported record formats.
    pub formats: &'static [&'static Format],
    /// The prefixes of format options. If record keys have their own format, its options use the prefix `key.`.
    pub format_prefixes: &'static [&'static str],
    /// Whether all tables of this connector are upsert tables, regardless of their options.
    pub is_upsert: bool,
    /// The formats that support upsert records. The default format comes first if it is one of them.
    pub upsert_formats: &'static [&'static str],
    /// The meaning of `PARTITIONED BY`.
    pub partitions: Partitions,
    /// Whether the tables are streams in the cluster's stream store, so that a job using them requires the store.
    pub in_store: bool,
    /// Whether the connector is reserved for the planner and cannot be named in a table definition.
    pub is_internal: bool,
    /// Whether the sink stands for a [materialized table](crate::materialized), whose rows are in the job's state.
    pub is_materialized: bool,
}

/// The keys of the options that describe a table in a catalog.
#[derive(Clone, Copy, Debug)]
pub struct CatalogOptions {
    /// The catalog, which `CREATE CATALOG` names.
    pub catalog: &'static str,
    /// The database. It defaults to that of the declared name.
    pub database: &'static str,
    /// The table. It defaults to the declared name.
    pub table: &'static str,
    /// The beginning of the options that the catalog stores and the connector does not know.
    pub property_prefix: &'static str,
}

/// The option that has the items of `PARTITIONED BY` for [`Partitions::Transforms`].
pub const PARTITIONED_BY: &str = "partitioned-by";

/// The meaning of `PARTITIONED BY` for a connector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Partitions {
    /// The clause has no effect. The planner warns about it if the table is writable.
    None,
    /// The clause is silently ignored. The connector stores no rows, but its tables may be declared `LIKE` a
    /// partitioned table.
    Ignored,
    /// Rows are stored in directories named after the values of the partition columns. The connector sees these as
    /// metadata columns; see [`crate::partition`].
    Folders,
    /// The connector derives partitions from columns that it also stores, as the option [`PARTITIONED_BY`] specifies.
    Transforms,
}

impl Descriptor {
    /// Creates a descriptor without capabilities, for use as in `Descriptor { source: true, ..Descriptor::new(…) }`.
    pub const fn new(name: &'static str, options: &'static [OptionSpec], identity: &'static [&'static str]) -> Self {
        Self {
            name,
            options,
            identity,
            source: false,
            sink: false,
            replay: Replay::Unsupported,
            captures_changes: false,
            storage: SinkStorage::Stored,
            lookup: false,
            queries_by_key: false,
            queries_database: false,
            has_files: false,
            catalog: None,
            infers_columns: false,
            upsert_hint: None,
            needs_time_zone: false,
            projection_push_down: false,
            filter_push_down: &[],
            metadata: &[],
            metadata_written: &[],
            legacy_options: LegacyOptions::PathAndFormat,
            former_prefix: None,
            formats: &[],
            format_prefixes: &[""],
            is_upsert: false,
            upsert_formats: &[],
            partitions: Partitions::None,
            in_store: false,
            is_internal: false,
            is_materialized: false,
        }
    }

    /// Returns whether a batch job publishes its rows at once, and can replace those that the table has.
    pub fn can_overwrite(&self) -> bool {
        self.has_files || self.catalog.is_some()
    }

    /// Returns all table options, including format options. An option that several formats share is listed once.
    pub fn options(&self) -> impl Iterator<Item = &'static OptionSpec> + use<> {
        let formats = self.formats;
        let of_formats = formats.iter().enumerate().flat_map(move |(place, format)| {
            let is_new =
                move |option: &&OptionSpec| !formats[..place].iter().any(|other| other.option(option.key).is_some());
            format.options.iter().filter(is_new)
        });
        self.options.iter().chain(of_formats).chain(self.common_options())
    }

    /// Returns the options that the connector supports because it is a source or a sink.
    fn common_options(&self) -> impl Iterator<Item = &'static OptionSpec> + use<> {
        self.source.then_some(&LATE_ROWS).into_iter().chain(&crate::dead_letters::OPTIONS)
    }

    /// Returns the option that matches `key`.
    pub fn option(&self, key: &str) -> Option<&'static OptionSpec> {
        let key = self.current_key(key);
        let mut own = self.options.iter().chain(self.common_options());
        own.find(|option| option.is_named(key)).or_else(|| self.of_format(key).map(|(_, option)| option))
    }

    /// Returns `key` without the [former prefix](Self::former_prefix).
    pub fn current_key<'a>(&self, key: &'a str) -> &'a str {
        self.former_prefix.and_then(|prefix| key.strip_prefix(prefix)).unwrap_or(key)
    }

    /// Returns the prefix and the format option that match `key`.
    fn of_format(&self, key: &str) -> Option<(&'static str, &'static OptionSpec)> {
        self.format_prefixes.iter().find_map(|prefix| {
            let key = key.strip_prefix(prefix)?;
            Some((*prefix, self.formats.iter().find_map(|format| format.option(key))?))
        })
    }

    /// Returns the supported format named `name`.
    pub fn format(&self, name: &str) -> Option<&'static Format> {
        self.formats.iter().copied().find(|format| format.name == name)
    }

    /// Checks whether `key` is an option of a format that the table does not use. If so, returns the option that
    /// selects the format and the name of the selected format. `given` looks up the table's options.
    pub fn written_otherwise<'a>(
        &self,
        key: &str,
        given: impl Fn(&str) -> Option<&'a str>,
    ) -> Option<(String, &'a str)> {
        let (prefix, option) = self.of_format(key)?;
        let says = format!("{prefix}format");
        let name = given(&says).unwrap_or("json");
        let fits = self.format(name).is_some_and(|format| format.option(option.key).is_some());
        (!fits).then_some((says, name))
    }
}

/// The properties of a record format that planning needs.
#[derive(Clone, Copy, Debug)]
pub struct Format {
    /// The name in `'format' = '…'`.
    pub name: &'static str,
    /// The format's options, with their full keys.
    pub options: &'static [OptionSpec],
    /// Whether records carry a change kind (insert, update or delete) in addition to the row.
    pub has_changes: bool,
    /// Whether a sink can write a record with columns that its table no longer has.
    pub writes_removed_columns: bool,
    /// Whether columns are identified only by position, so that a reader needs all columns, in order.
    pub is_positional: bool,
    /// The read-only metadata columns that the format provides, as pairs of key and SQL type. A connector whose keys have their
    /// own format offers them with the prefix `value.`.
    pub metadata: &'static [(&'static str, &'static str)],
}

impl Format {
    /// Creates an insert-only format that identifies columns by name.
    pub const fn new(name: &'static str, options: &'static [OptionSpec]) -> Self {
        Self { name, options, has_changes: false, writes_removed_columns: false, is_positional: false, metadata: &[] }
    }

    /// Returns the option that matches `key`.
    pub fn option(&self, key: &str) -> Option<&'static OptionSpec> {
        self.options.iter().find(|option| option.is_named(key))
    }
}

/// A table as a script declares it, for [`Connector::check`].
#[derive(Debug)]
pub struct Declared<'a> {
    /// The physical columns, in declaration order.
    pub columns: Vec<DeclaredColumn>,
    /// The names of the `PRIMARY KEY` columns.
    pub primary_key: Vec<String>,
    /// The connector with the options that were given.
    pub connector: &'a mut ConnectorSpec,
}

/// A physical column of a table.
#[derive(Clone, Debug)]
pub struct DeclaredColumn {
    /// Name and type.
    pub field: Field,
    /// The declared length of a type such as `VARCHAR(5)`, and whether that length is fixed, as in `CHAR(5)`.
    pub length: Option<(u32, bool)>,
}

/// The reason why a connector rejects a table definition.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// The invalid option, if any.
    pub option: Option<String>,
    /// Whether the option must be removed, regardless of its value.
    pub is_unwanted: bool,
    /// The column that the error concerns, if any.
    pub column: Option<String>,
    /// The error, boxed to keep this struct small.
    pub error: Box<Error>,
}

impl Refusal {
    /// Creates a rejection of the value of option `key`.
    pub fn of_option(key: impl Into<String>, error: Error) -> Self {
        Self { option: Some(key.into()), is_unwanted: false, column: None, error: Box::new(error) }
    }

    /// Creates a rejection of the table as a whole.
    pub fn of_table(error: Error) -> Self {
        Self { option: None, is_unwanted: false, column: None, error: Box::new(error) }
    }
}

/// The name of Debezium's JSON changelog format.
pub const DEBEZIUM_JSON: &str = "debezium-json";

/// The option that specifies how a stream's records are interpreted as row changes.
pub const CHANGELOG_MODE: &str = "changelog.mode";

/// The [`CHANGELOG_MODE`] in which each record replaces the row with the same key, and an empty record deletes that
/// row.
pub const UPSERT: &str = "upsert";

/// The option that lists the columns of the record key.
pub const KEY_FIELDS: &str = "key.fields";

/// The internal column that is true for rows read from an empty record (a tombstone) and NULL otherwise. No user column
/// has this name.
pub const DELETED_COLUMN: &str = "$deleted";

/// The option that names the table that receives late rows. Every source supports it.
pub const LATE_ROWS_TABLE: &str = "late-rows.table";

static LATE_ROWS: OptionSpec = OptionSpec::optional(
    LATE_ROWS_TABLE,
    OptionKind::Table,
    "a sink table with the same columns (or a subset by name) that receives late rows, which arrive after the \
     watermark has passed them",
);

#[cfg(test)]
mod tests {
    use super::*;

    struct Ticks;

    impl Connector for Ticks {
        fn descriptor(&self) -> &'static Descriptor {
            static TICKS: Descriptor = Descriptor {
                source: true,
                ..Descriptor::new(
                    "ticks",
                    &[
                        OptionSpec::required("every", OptionKind::Duration, "how often"),
                        OptionSpec::optional("fields.#.share", OptionKind::Integer, "of each column"),
                    ],
                    &[],
                )
            };
            &TICKS
        }
    }

    #[test]
    fn an_option_is_found_by_its_key_and_that_of_a_column_by_its_pattern() {
        let ticks = ConnectorKind::new(&Ticks);
        let found = |key| ticks.descriptor().option(key).map(|option| option.key);
        assert_eq!(found("every"), Some("every"));
        assert_eq!(found("fields.a.b.share"), Some("fields.#.share"));
        assert_eq!([found("fields..share"), found("other")], [None, None]);
        assert_eq!(found(LATE_ROWS_TABLE), Some(LATE_ROWS_TABLE), "every source has it");
        assert_eq!((ticks.to_string(), ticks), ("ticks".to_owned(), ConnectorKind::new(&Ticks)));
    }
}
