//! What planner and coordinator know of a connector: a trait, and the words that the tables of several connectors share.
//!
//! The connectors themselves are in `crates/connectors`, each in a folder of its own. A [`ConnectorKind`] leads to one of them, so
//! that nobody who has a job graph needs a list of them; names become kinds where scripts are planned and graphs are read.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use arrow_schema::Field;
use serde::{Serialize, Serializer};

use crate::changelog::{Changelog, Takes};
use crate::error::{Error, Result};
use crate::graph::ConnectorSpec;
use crate::ids::Parallelism;
use crate::output::OutputTarget;
use crate::snapshot::SplitPosition;
use crate::time::Millis;

/// What a connector says of itself and of its tables. All of it is pure: no file, no socket, no clock.
pub trait Connector: Send + Sync {
    /// Its name, what it can do, and its options.
    fn descriptor(&self) -> &'static Descriptor;

    /// The changes that a table takes when it is written.
    fn takes(&self, _table: &ConnectorSpec) -> Takes {
        Takes::Inserts
    }

    /// The changes that a table brings when it is read.
    fn brings(&self, table: &ConnectorSpec) -> Changelog {
        if table.has_change_format() && !table.is_upsert() { Changelog::ALL } else { Changelog::INSERTS }
    }

    /// Whether one subtask must read all of a table, because the changes of a row may be in several splits.
    fn is_read_in_order(&self, _table: &ConnectorSpec) -> bool {
        false
    }

    /// Whether a source goes on by itself, as its table says, where the records at its position are gone.
    fn goes_on_behind_gaps(&self, _table: &ConnectorSpec) -> bool {
        false
    }

    /// Whether the planner may leave columns, and rows that a pushed filter does not want, to the connector.
    fn pushes_down(&self, _table: &ConnectorSpec) -> bool {
        true
    }

    /// How many rows a table has at most, if that is known.
    fn rows_max(&self, _table: &ConnectorSpec) -> Option<u64> {
        None
    }

    /// Whether reading the table comes to an end. The default covers generators and Flink's option `scan.bounded.mode`.
    fn is_bounded(&self, table: &ConnectorSpec) -> bool {
        match self.generator() {
            Some(generator) => generator
                .splits(table, Parallelism::ONE, Millis(0))
                .is_ok_and(|splits| splits.iter().all(|split| split.end.is_some())),
            None => table.text("scan.bounded.mode").is_some_and(|mode| mode != "unbounded"),
        }
    }

    /// What is known of the rows in which a column has this value, where a table has rows of several kinds.
    fn subset(&self, _table: &ConnectorSpec, _column: &str, _value: i64) -> Option<Subset> {
        None
    }

    /// Where the output of a sink goes that is committed with snapshots; none: its rows are seen as they are written.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the table does not say where that is.
    fn output(&self, _table: &ConnectorSpec) -> Result<Option<OutputTarget>> {
        Ok(None)
    }

    /// For a source whose splits follow from its options alone. Those of others have to be looked for, as partitions and files are.
    fn generator(&self) -> Option<&dyn Generator> {
        None
    }

    /// Checks what no option says by itself, when a table is declared or a hint changes its options; it may add options that follow from
    /// the columns.
    ///
    /// # Errors
    /// What is wrong, and with which option or column.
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

    /// Returns warnings about options that are accepted but have no effect. The user sees them when a job uses the table.
    fn warnings(&self, _table: &ConnectorSpec) -> Vec<String> {
        Vec::new()
    }

    /// Returns further warnings that apply only when a job writes to the table.
    fn sink_warnings(&self, _table: &ConnectorSpec) -> Vec<String> {
        Vec::new()
    }
}

/// Makes the splits of a source up. They are fixed when a job is created, and go on as its snapshots know them.
pub trait Generator {
    /// All splits at their beginnings, for a job that is created now.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for options out of range.
    fn splits(&self, table: &ConnectorSpec, parallelism: Parallelism, now: Millis) -> Result<Vec<SplitPosition>>;

    /// Where the table's options let one of its splits end; none: nowhere.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for options out of range, or if it is no split of such a table.
    fn end(&self, table: &ConnectorSpec, split: &str) -> Result<Option<u64>>;
}

/// See [`Connector::subset`]. It decides about costs alone.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Subset {
    /// Of all rows of the table.
    pub share: f64,
    /// A column, and fields within it, in which no two of these rows are equal.
    pub key: Option<&'static [&'static str]>,
}

/// One of the connectors: all that a graph has of it is its name.
#[derive(Clone, Copy)]
pub struct ConnectorKind(&'static dyn Connector);

impl ConnectorKind {
    /// The kind of the tables of a connector.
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

/// What a connector can do, and its options.
#[derive(Clone, Copy, Debug)]
pub struct Descriptor {
    /// The name in `'connector' = '…'`.
    pub name: &'static str,
    /// Options that it knows; any other is an error. Those of every source need not be named.
    pub options: &'static [OptionSpec],
    /// The options that say which rows a table has, such as a path. Tables that differ in one of them never take over each other's
    /// state. As uids are made of them, they are never changed, nor put in another order.
    pub identity: &'static [&'static str],
    /// Can be read.
    pub source: bool,
    /// Can be written.
    pub sink: bool,
    /// Can be asked by lookup joins.
    pub lookup: bool,
    /// Produces only the columns, and nested fields, that are read.
    pub projection_push_down: bool,
    /// Top-level integer columns on which `IN` filters are pushed into the source.
    pub filter_push_down: &'static [&'static str],
    /// Metadata columns that it offers: key, SQL type.
    pub metadata: &'static [(&'static str, &'static str)],
    /// Keys of those that a sink can write.
    pub metadata_written: &'static [&'static str],
    /// How its records can be written.
    pub formats: &'static [&'static Format],
    /// What stands before the options of formats. Where keys have a format of their own, theirs are behind `key.`.
    pub format_prefixes: &'static [&'static str],
    /// Every record is the newest version of the row of its key, and nothing else can be said of its tables.
    pub is_upsert: bool,
    /// The formats in which a record can be the newest version of the row of its key, the default first if it is one.
    pub upsert_formats: &'static [&'static str],
    /// What `PARTITIONED BY` means.
    pub partitions: Partitions,
    /// Its tables are streams of the cluster's own store, which a job then needs.
    pub in_store: bool,
    /// The planner alone uses it: no table names it.
    pub is_internal: bool,
}

/// What `PARTITIONED BY` means to a connector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Partitions {
    /// Nothing; the planner warns about it if the table can be written.
    None,
    /// Nothing, as rows are not stored: but such a table may be LIKE one whose rows are.
    Ignored,
    /// Rows lie in folders named by the values of these columns. To the connector they are metadata columns, see
    /// [`crate::partition`].
    Folders,
}

impl Descriptor {
    /// A connector that can do nothing yet: the rest follows as `Descriptor { source: true, ..Descriptor::new(…) }`.
    pub const fn new(name: &'static str, options: &'static [OptionSpec], identity: &'static [&'static str]) -> Self {
        Self {
            name,
            options,
            identity,
            source: false,
            sink: false,
            lookup: false,
            projection_push_down: false,
            filter_push_down: &[],
            metadata: &[],
            metadata_written: &[],
            formats: &[],
            format_prefixes: &[""],
            is_upsert: false,
            upsert_formats: &[],
            partitions: Partitions::None,
            in_store: false,
            is_internal: false,
        }
    }

    /// All options of its tables. Those that formats share come once.
    pub fn options(&self) -> impl Iterator<Item = &'static OptionSpec> + use<> {
        let formats = self.formats;
        let of_formats = formats.iter().enumerate().flat_map(move |(place, format)| {
            let is_new =
                move |option: &&OptionSpec| !formats[..place].iter().any(|other| other.option(option.key).is_some());
            format.options.iter().filter(is_new)
        });
        self.options.iter().chain(of_formats).chain(self.source.then_some(&LATE_ROWS))
    }

    /// The option that a key names.
    pub fn option(&self, key: &str) -> Option<&'static OptionSpec> {
        let mut own = self.options.iter().chain(self.source.then_some(&LATE_ROWS));
        own.find(|option| option.is_named(key)).or_else(|| self.of_format(key).map(|(_, option)| option))
    }

    /// An option of formats, and what stands before its name.
    fn of_format(&self, key: &str) -> Option<(&'static str, &'static OptionSpec)> {
        self.format_prefixes.iter().find_map(|prefix| {
            let key = key.strip_prefix(prefix)?;
            Some((*prefix, self.formats.iter().find_map(|format| format.option(key))?))
        })
    }

    /// The format of this name.
    pub fn format(&self, name: &str) -> Option<&'static Format> {
        self.formats.iter().copied().find(|format| format.name == name)
    }

    /// For an option that says nothing about records as the table's options let them be written: which option says so, and how they are.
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

/// A way to write records, as far as planning needs to know it.
#[derive(Clone, Copy, Debug)]
pub struct Format {
    /// The name in `'format' = '…'`.
    pub name: &'static str,
    /// Its options, by their whole keys.
    pub options: &'static [OptionSpec],
    /// A record says how a row has changed, and not only what it is.
    pub has_changes: bool,
    /// Columns are known by their places only, so that whoever reads needs all of them, in order.
    pub is_positional: bool,
    /// The read-only metadata columns that the format provides, as pairs of key and SQL type. A connector whose keys have their
    /// own format offers them with the prefix `value.`.
    pub metadata: &'static [(&'static str, &'static str)],
}

impl Format {
    /// A format of rows whose columns have names.
    pub const fn new(name: &'static str, options: &'static [OptionSpec]) -> Self {
        Self { name, options, has_changes: false, is_positional: false, metadata: &[] }
    }

    /// The option of this key.
    pub fn option(&self, key: &str) -> Option<&'static OptionSpec> {
        self.options.iter().find(|option| option.is_named(key))
    }
}

/// One option of a connector.
#[derive(Clone, Copy, Debug)]
pub struct OptionSpec {
    /// The key in `WITH (…)`; `#` stands for any column, or any other name.
    pub key: &'static str,
    /// What values it takes.
    pub kind: OptionKind,
    /// Must be given.
    pub required: bool,
    /// For people.
    pub doc: &'static str,
    /// Whoever knows the value could act in the user's name: it is never shown. `'secret:env:NAME'` and `'secret:file:PATH'` name it instead.
    pub secret: bool,
}

impl OptionSpec {
    /// An option that may be left out.
    pub const fn optional(key: &'static str, kind: OptionKind, doc: &'static str) -> Self {
        Self { key, kind, required: false, doc, secret: false }
    }

    /// An option that must be given.
    pub const fn required(key: &'static str, kind: OptionKind, doc: &'static str) -> Self {
        Self { key, kind, required: true, doc, secret: false }
    }

    /// A text that is a secret, and may be left out.
    pub const fn secret(key: &'static str, doc: &'static str) -> Self {
        Self { key, kind: OptionKind::Text, required: false, doc, secret: true }
    }

    /// Whether a key names it.
    pub fn is_named(&self, key: &str) -> bool {
        match self.key.split_once('#') {
            None => self.key == key,
            Some((before, after)) => {
                key.strip_prefix(before).and_then(|rest| rest.strip_suffix(after)).is_some_and(|name| !name.is_empty())
            }
        }
    }
}

/// What values an option takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionKind {
    /// Any text.
    Text,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// An integer, zero or more.
    Integer,
    /// `true` or `false`.
    Boolean,
    /// A duration such as `10 s` or `500 ms`.
    Duration,
    /// A size such as `64 mb`.
    Size,
    /// The name of a table of the script.
    Table,
}

/// A table as a script declares it, for [`Connector::check`].
#[derive(Debug)]
pub struct Declared<'a> {
    /// The columns that are stored, in their order.
    pub columns: Vec<DeclaredColumn>,
    /// Those of the PRIMARY KEY, by their names.
    pub primary_key: Vec<String>,
    /// The connector with the options that were given.
    pub connector: &'a mut ConnectorSpec,
}

/// A stored column of a table.
#[derive(Clone, Debug)]
pub struct DeclaredColumn {
    /// Name and type.
    pub field: Field,
    /// The length in a type such as `VARCHAR(5)`, and whether all values have it, as in `CHAR(5)`.
    pub length: Option<(u32, bool)>,
}

/// Why a table cannot be as it is declared.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// The option that is wrong.
    pub option: Option<String>,
    /// It should not be there at all, whatever its value.
    pub is_unwanted: bool,
    /// The column that it is about.
    pub column: Option<String>,
    /// What is wrong; apart, so that a refusal is small.
    pub error: Box<Error>,
}

impl Refusal {
    /// Something is wrong with the value of an option.
    pub fn of_option(key: impl Into<String>, error: Error) -> Self {
        Self { option: Some(key.into()), is_unwanted: false, column: None, error: Box::new(error) }
    }

    /// Something is wrong with the table.
    pub fn of_table(error: Error) -> Self {
        Self { option: None, is_unwanted: false, column: None, error: Box::new(error) }
    }
}

/// What the value of a secret begins with if it only says where the secret is.
pub const SECRET: &str = "secret:";

/// What is shown in place of a secret.
pub const MASK: &str = "******";

/// Whether a value has an address with a login in it, as schema registries often have: `https://name:password@host`.
pub fn has_login(value: &str) -> bool {
    value.split("://").skip(1).any(|rest| rest.split('/').next().is_some_and(|host| host.contains('@')))
}

/// The format of changes as Debezium writes them, in JSON.
pub const DEBEZIUM_JSON: &str = "debezium-json";

/// The option that says what a record of a stream is to the rows before it.
pub const CHANGELOG_MODE: &str = "changelog.mode";

/// Its value for records that each are the newest version of the row of their key; empty ones delete it.
pub const UPSERT: &str = "upsert";

/// The option that names the columns of records' keys.
pub const KEY_FIELDS: &str = "key.fields";

/// The column that is true in what is read of an empty record, and NULL in all others. No column of a script has this name.
pub const DELETED_COLUMN: &str = "$deleted";

/// The option that names the table which receives late rows; every source knows it.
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
