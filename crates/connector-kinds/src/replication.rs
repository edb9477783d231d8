//! The definition of a job that replicates a database: `REPLICATE DATABASE`.
//!
//! The planner expands the statement into a CDC table, a target and an INSERT for each table of the database. The job's graph
//! keeps the definition, so that the leader can plan the job again when the database changes.
//!
//! Invariant: the definition contains no credentials. Their values are only in the tables of the graph.

mod planned;

use std::collections::{BTreeMap, BTreeSet};

use regex::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use weir_types::connector::ConnectorKind;
use weir_types::graph::{ConnectorSpec, JobGraph, JobOptions, OperatorSpec};
use weir_types::{Code, Error, Result};

pub use self::planned::{ColumnHistory, PlannedTypes, is_fault_of_table, parks_tables};
use crate::jdbc::{Dialect, TableName, URL};
use crate::{REPLICATION_SOURCES, REPLICATION_TARGETS, iceberg, kafka};

/// The option of the source that decides how changes of its tables are applied.
pub const BEHAVIOR: &str = "schema.change.behavior";
/// The option of the source with a pattern of the tables that are not replicated.
pub const EXCLUDED: &str = "tables.exclude";
/// The option of the source with a pattern of the columns that are not replicated.
pub const EXCLUDED_COLUMNS: &str = "columns.exclude";
/// The beginning of the options of the source that select the rows of a table. The table's name follows it.
pub const ROW_FILTER: &str = "rows.filter.";
/// The option of the source that decides what happens to the rows that a target had before the job.
pub const EXISTING_ROWS: &str = "target.existing-rows";
/// The option with the name of a table, or the pattern of a source's tables.
pub const TABLE_NAME: &str = "table-name";
/// The greatest number of tables in one job.
pub const TABLES_MAX: usize = 1000;

/// The key of the definition in a job's options, and of the [`Discovery`] in the planner's request for the tables.
const KEY: &str = "$replication";

/// The response to a change of a replicated table. The names are those of Flink CDC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SchemaChangeBehavior {
    /// The target gains and widens columns, and keeps all data.
    #[default]
    Lenient,
    /// The target also loses the columns and tables that the source has lost.
    Evolve,
    /// As `Evolve`, but the job continues if the target rejects a deletion or a change of a type.
    TryEvolve,
    /// The target's columns are not changed.
    Ignore,
    /// The job fails.
    Exception,
}

impl SchemaChangeBehavior {
    /// Parses the value of [`BEHAVIOR`].
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for an unknown value.
    pub fn parse(value: &str) -> Result<Self> {
        serde_json::from_value(value.to_lowercase().into()).map_err(|_| {
            Error::invalid(format!("option '{BEHAVIOR}' cannot be '{value}'"))
                .with_hint("Its values are lenient, evolve, try_evolve, ignore and exception.")
        })
    }

    /// Returns whether the target loses what the source has lost.
    pub fn drops(self) -> bool {
        matches!(self, Self::Evolve | Self::TryEvolve)
    }
}

/// The treatment of the rows that a target had before its first copy, and that the source lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExistingRows {
    /// They are deleted if Weir has created all targets for these tables. Otherwise, the job reports them.
    #[default]
    Auto,
    /// They are deleted.
    Delete,
    /// They belong to another writer.
    Keep,
}

impl ExistingRows {
    /// Returns the value of [`EXISTING_ROWS`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Delete => "delete",
            Self::Keep => "keep",
        }
    }

    /// Parses the value of [`EXISTING_ROWS`].
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for an unknown value.
    pub fn parse(value: &str) -> Result<Self> {
        serde_json::from_value(value.to_lowercase().into()).map_err(|_| {
            Error::invalid(format!("option '{EXISTING_ROWS}' cannot be '{value}'"))
                .with_hint("Its values are auto, delete and keep.")
        })
    }
}

/// The kind of system to which the tables are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TargetKind {
    /// The tables of a database.
    Database(Dialect),
    /// One Kafka topic for each table.
    Topics,
    /// The tables of an Iceberg catalog.
    Lake,
}

impl TargetKind {
    /// Returns the option that names the target of one table.
    pub fn name_option(self) -> &'static str {
        match self {
            Self::Database(_) => TABLE_NAME,
            Self::Topics => kafka::TOPIC,
            Self::Lake => iceberg::TABLE,
        }
    }

    /// Returns the options that say where all targets are.
    pub fn place_options(self) -> &'static [&'static str] {
        match self {
            Self::Database(_) | Self::Topics => &[URL],
            Self::Lake => &[iceberg::URI, iceberg::WAREHOUSE, iceberg::DATABASE],
        }
    }
}

/// The properties of a connector to which a database can be replicated.
#[derive(Clone, Copy, Debug)]
pub struct TargetConnector {
    pub(crate) kind: ConnectorKind,
    /// Returns the kind of system, given the target's URL if it has one.
    pub system: fn(Option<&str>) -> Result<TargetKind>,
    /// Returns the options that a target has unless the statement sets them, given its system and the source's dialect.
    pub default_options: fn(TargetKind, Dialect) -> Vec<(&'static str, &'static str)>,
}

impl TargetConnector {
    /// Looks up a connector by name.
    ///
    /// # Errors
    /// `UNSUPPORTED` if it cannot be a target.
    pub fn find(name: &str) -> Result<Self> {
        REPLICATION_TARGETS.iter().copied().find(|target| target.kind.as_str() == name).ok_or_else(|| {
            Error::new(Code::Unsupported, format!("a database cannot be replicated to connector '{name}'")).with_hint(
                "Use a JDBC or Iceberg catalog, or the connector 'jdbc', 'iceberg', 'upsert-kafka' or 'kafka'.",
            )
        })
    }
}

/// The properties of a connector that can capture a whole database.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SourceConnector {
    pub(crate) kind: ConnectorKind,
    pub(crate) dialect: Dialect,
    /// The option that names the schemas.
    pub(crate) schema_option: &'static str,
}

/// Returns the dialect of a source's database, and the option that names its schemas.
///
/// # Errors
/// `UNSUPPORTED` if the connector does not capture a database.
pub fn source_dialect(source: &ConnectorSpec) -> Result<(Dialect, &'static str)> {
    let known = REPLICATION_SOURCES.iter().find(|known| known.kind == source.kind);
    known.map(|known| (known.dialect, known.schema_option)).ok_or_else(|| {
        Error::new(Code::Unsupported, format!("connector '{}' cannot replicate a database", source.kind))
            .with_hint("Use 'postgres-cdc' or 'mysql-cdc'.")
    })
}

/// The tables to look for in a source, and the form in which they are needed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discovery {
    /// The pattern of the PostgreSQL schemas or the MySQL databases.
    pub schemas: String,
    /// The pattern of the tables.
    pub tables: String,
    /// The pattern of the tables to leave out, with or without their schemas.
    pub excluded: Option<String>,
    /// The pattern of the columns to leave out, with or without their tables and schemas.
    #[serde(default)]
    pub excluded_columns: Option<String>,
    /// The pattern of the only columns to replicate, in the same form.
    #[serde(default)]
    pub included_columns: Option<String>,
    /// The conditions that select the rows of some tables.
    #[serde(default)]
    pub row_filters: Vec<RowFilter>,
    /// Whether the job can replicate a table without a key, by counting its equal rows.
    #[serde(default)]
    pub counts_rows: bool,
    /// The system for which the types are chosen.
    pub target: TargetKind,
}

/// The value of an option that begins with [`ROW_FILTER`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowFilter {
    /// The name of the table, with or without its schema.
    pub table: String,
    /// The SQL expression.
    pub condition: String,
    /// The words of the expression in lower case, among which are the names of its columns.
    pub words: BTreeSet<String>,
}

impl RowFilter {
    /// Returns whether this is a filter of `table`.
    pub fn applies_to(&self, table: &ReplicatedTable) -> bool {
        self.table.eq_ignore_ascii_case(&table.name) || self.table.eq_ignore_ascii_case(&table.qualified_name())
    }
}

impl Discovery {
    /// Returns the planner's request for the tables of `source`.
    pub fn request(&self, mut source: ConnectorSpec) -> ConnectorSpec {
        source.options.insert(KEY.to_owned(), serde_json::json!(self).to_string());
        source
    }

    /// Returns the discovery that a request of the planner describes, if it is one.
    pub fn requested_by(request: &ConnectorSpec) -> Option<Self> {
        serde_json::from_str(request.text(KEY)?).ok()
    }

    /// Returns a test of whether a table is replicated, given its schema and its name.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a pattern is not a regular expression.
    pub fn filter(&self) -> Result<impl Fn(&str, &str) -> bool + use<>> {
        let schemas = whole_name(&self.schemas)?;
        let tables = whole_name(&self.tables)?;
        let excluded = self.excluded.as_deref().map(whole_name).transpose()?;
        Ok(move |schema: &str, table: &str| {
            let is_excluded =
                |pattern: &Regex| pattern.is_match(table) || pattern.is_match(&format!("{schema}.{table}"));
            schemas.is_match(schema) && tables.is_match(table) && !excluded.as_ref().is_some_and(is_excluded)
        })
    }

    /// Returns the conditions that the replicated rows of a table satisfy.
    pub fn filters_of<'d>(&'d self, table: &ReplicatedTable) -> Vec<&'d RowFilter> {
        self.row_filters.iter().filter(|filter| filter.applies_to(table)).collect()
    }

    /// Returns a test of whether a column of a table is replicated.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a pattern is not a regular expression.
    pub fn column_filter(&self) -> Result<impl Fn(&ReplicatedTable, &str) -> bool + use<>> {
        let excluded = self.excluded_columns.as_deref().map(whole_name).transpose()?;
        let included = self.included_columns.as_deref().map(whole_name).transpose()?;
        Ok(move |table: &ReplicatedTable, column: &str| {
            let names =
                [column.to_owned(), format!("{}.{column}", table.name), format!("{}.{column}", table.qualified_name())];
            let matches = |pattern: &Regex| names.iter().any(|name| pattern.is_match(name));
            included.as_ref().is_none_or(matches) && !excluded.as_ref().is_some_and(matches)
        })
    }
}

fn whole_name(pattern: &str) -> Result<Regex> {
    let whole = format!("^(?:{pattern}|{})$", regex::escape(pattern));
    Regex::new(pattern).and_then(|_| RegexBuilder::new(&whole).case_insensitive(true).build()).map_err(|error| {
        Error::invalid(format!("'{pattern}' is not a valid regular expression")).with_detail(error.to_string())
    })
}

/// A table of the source, as a job reads and writes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicatedTable {
    /// The PostgreSQL schema or the MySQL database.
    pub schema: String,
    /// The unqualified name.
    pub name: String,
    /// The columns of the primary key, or of the unique index that takes its place. If there are none, the job counts the
    /// table's equal rows.
    pub key: Vec<String>,
    /// The columns, in the table's order.
    pub columns: Vec<ReplicatedColumn>,
    /// A checksum of the table's entries in the catalog, or nothing if the job does not have all of its columns.
    pub checksum: String,
    /// The ids of the table and its columns, if the source has any.
    #[serde(default)]
    pub ids: Option<CatalogIds>,
    /// The other columns of the source's table. A plan of release 0.2.0 does not know them.
    #[serde(default)]
    pub omitted: Option<BTreeSet<String>>,
    /// The state of the table's files, if the source reveals it.
    #[serde(default)]
    pub storage: Option<TableStorage>,
    /// The changes of the columns that the job has followed without a copy.
    #[serde(default)]
    pub history: ColumnHistory,
    /// The type of each column that is not built in, if the target is of the same kind and may have it too.
    #[serde(default)]
    pub user_types: BTreeMap<String, UserType>,
}

/// The facts that show whether `ALTER TABLE` has changed the values of existing rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStorage {
    /// A value that changes when the table or a partition is rewritten.
    pub files: String,
    /// The columns that were added with a value for the existing rows, and without a rewrite.
    pub filled_columns: BTreeSet<String>,
}

/// An enum, a domain, a composite type or the type of an extension, or an array of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserType {
    /// The type in the database's syntax.
    pub name: String,
    /// The labels in their order, if the values are those of an enum.
    pub labels: Vec<String>,
}

/// The numbers by which a source knows a table and its columns. A rename keeps them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogIds {
    /// The id of the table.
    pub table: u32,
    /// The id of each column within the table.
    pub columns: BTreeMap<String, u32>,
}

/// A column of a [`ReplicatedTable`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicatedColumn {
    /// The exact name.
    pub name: String,
    /// The type in the source's database.
    pub source_type: String,
    /// The type with which the job declares the column.
    pub sql_type: String,
    /// The type in the target's database. It is empty for a topic.
    pub target_type: String,
}

impl ReplicatedTable {
    /// Returns the qualified name, which the table also has in the job.
    pub fn qualified_name(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    /// Returns the column with exactly this name.
    pub fn column(&self, name: &str) -> Option<&ReplicatedColumn> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// Returns whether `later` is known to be the same table, whatever its name.
    pub fn has_become(&self, later: &Self) -> bool {
        self.ids.as_ref().zip(later.ids.as_ref()).is_some_and(|(own, other)| own.table == other.table)
    }

    /// Returns the column of `later` that is known to be the column `name` of this table.
    pub fn successor<'t>(&self, name: &str, later: &'t Self) -> Option<&'t ReplicatedColumn> {
        let id = self.ids.as_ref().filter(|_| self.has_become(later))?.columns.get(name)?;
        let (later_name, _) = later.ids.as_ref()?.columns.iter().find(|(_, other)| *other == id)?;
        later.column(later_name)
    }

    /// Returns the old and the new name of each column that has been renamed in `later`. It omits the names that another
    /// column has had or has now, in any letter case, because the users of a target expect them to stay.
    pub fn renamed_columns<'t>(&'t self, later: &'t Self) -> Vec<(&'t str, &'t str)> {
        let lacks = |table: &Self, name: &str| table.columns.iter().all(|it| !it.name.eq_ignore_ascii_case(name));
        let names = |old: &'t ReplicatedColumn| Some((&*old.name, &*self.successor(&old.name, later)?.name));
        self.columns.iter().filter_map(names).filter(|(old, new)| lacks(later, old) && lacks(self, new)).collect()
    }

    /// Returns the options that make a source read only this table.
    ///
    /// # Errors
    /// As for [`source_dialect`].
    pub fn source_options(&self, source: &ConnectorSpec) -> Result<[(&'static str, String); 2]> {
        let (dialect, schema_option) = source_dialect(source)?;
        // PostgreSQL sources prefer an exact match, whereas MySQL sources always take a name as a pattern.
        let exact = |name: &str| if dialect == Dialect::MySql { regex::escape(name) } else { name.to_owned() };
        Ok([(schema_option, exact(&self.schema)), (TABLE_NAME, exact(&self.name))])
    }
}

/// A table or a column of a target that the job has written, and no longer writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetiredObject {
    /// The target's name, as [`Replication::target_of`] returns it.
    pub target: String,
    /// The column, or `None` for the whole table.
    pub column: Option<String>,
    /// The object's identity in the target's catalog, if it may be dropped. Another object with its name is kept.
    pub droppable: Option<String>,
    /// The table as the job has written it, if the source has only renamed the object or a column of its key.
    #[serde(default)]
    pub renamed: Option<ReplicatedTable>,
}

impl RetiredObject {
    /// Returns whether this is the given table, or the given column of it.
    pub fn is(&self, target: &str, column: Option<&str>) -> bool {
        self.target == target && self.column.as_deref() == column
    }

    /// Returns whether the object was retired for a rename, and `table` has it again.
    pub fn is_renamed_in(&self, table: &ReplicatedTable) -> bool {
        self.renamed.as_ref().is_some_and(|old| match &self.column {
            Some(column) => old.successor(column, table).is_some(),
            None => old.has_become(table),
        })
    }
}

/// The definition of a replication, with the tables of the job's current plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// The name of the source's database.
    pub database: String,
    /// The choice of the tables.
    pub discovery: Discovery,
    /// The response to their changes.
    pub behavior: SchemaChangeBehavior,
    /// The name of a target, with the placeholders `{schema}` and `{table}`.
    pub target_pattern: String,
    /// The options that all sources have in common.
    pub source_keys: Vec<String>,
    /// The options that all targets have in common.
    pub target_keys: Vec<String>,
    /// The tables, in the order of their names.
    pub tables: Vec<ReplicatedTable>,
    /// The only objects that Weir may drop or rename.
    pub retired: Vec<RetiredObject>,
    /// The treatment of the rows of the `prefilled` targets.
    #[serde(default)]
    pub existing_rows: ExistingRows,
    /// The qualified names of the tables whose targets had rows before their first copy, and have not been pruned since.
    #[serde(default)]
    pub prefilled: Vec<String>,
    /// The tables that a failure has removed from the job, as it has last written them.
    #[serde(default)]
    pub parked: Vec<ReplicatedTable>,
}

impl Replication {
    /// Returns whether a job replicates a database.
    pub fn is_in(graph: &JobGraph) -> bool {
        graph.options.other.contains_key(KEY)
    }

    /// Returns the definition of a job that replicates a database.
    pub fn of(graph: &JobGraph) -> Option<Self> {
        serde_json::from_str(graph.options.other.get(KEY)?).ok()
    }

    /// Stores the definition in the options of a job.
    pub fn store_in(&self, options: &mut JobOptions) {
        options.other.insert(KEY.to_owned(), serde_json::json!(self).to_string());
    }

    /// Removes the definition from the options of a job that is derived from a replication.
    pub fn remove_from(options: &mut JobOptions) {
        options.other.remove(KEY);
    }

    /// Returns the value of the option that names the target of a table.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the pattern is not the name of a table.
    pub fn target_of(&self, table: &ReplicatedTable) -> Result<String> {
        let fill = |pattern: &str| {
            let parts = pattern.split("{schema}").map(|part| part.replace("{table}", &table.name));
            parts.collect::<Vec<_>>().join(&table.schema)
        };
        Ok(match self.discovery.target {
            TargetKind::Database(dialect) => {
                let pattern = dialect.parse_table(&self.target_pattern)?;
                dialect
                    .quote_table(&TableName { schema: pattern.schema.as_deref().map(fill), name: fill(&pattern.name) })
            }
            TargetKind::Lake => fill(&self.target_pattern),
            TargetKind::Topics => fill(&self.target_pattern)
                .replace(|other: char| !other.is_ascii_alphanumeric() && !".-_".contains(other), "_"),
        })
    }

    /// Rejects two tables whose rows would be mixed in one source or one target.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, which names them.
    pub fn check_names(&self, source: Dialect) -> Result<()> {
        let mut targets = BTreeMap::new();
        for table in &self.tables {
            let target = self.target_of(table)?;
            let ignores_case =
                source == Dialect::MySql || self.discovery.target == TargetKind::Database(Dialect::MySql);
            let mut name = if ignores_case { target.to_lowercase() } else { target.clone() };
            if let TargetKind::Database(dialect) = self.discovery.target {
                // PostgreSQL truncates a longer name silently.
                let TableName { schema, name: unqualified } = dialect.parse_table(&name)?;
                name = format!("{schema:?}.{}", weir_types::ids::truncated(&unqualified, 63));
            }
            if let Some(other) = targets.insert(name, table) {
                let [first, second] = [other, table].map(ReplicatedTable::qualified_name);
                return Err(Error::invalid(format!("tables {first} and {second} would both be written to {target}"))
                    .with_hint(format!(
                        "Use {{schema}} and {{table}} in the target's '{}', or list one table in '{EXCLUDED}'.",
                        self.discovery.target.name_option()
                    )));
            }
        }
        Ok(())
    }
}

/// Returns one source and one target of a replication. They have the values of the common options.
///
/// # Errors
/// `INTERNAL` if the job lacks one.
pub fn endpoints(graph: &JobGraph) -> Result<(&ConnectorSpec, &ConnectorSpec)> {
    let dead_letters = graph.dead_letter_operators();
    let operators = || graph.operators.iter().filter(|operator| !dead_letters.contains(&operator.id));
    let source = operators().find(|operator| matches!(operator.spec, OperatorSpec::Source(_)));
    let target = operators().find(|operator| matches!(operator.spec, OperatorSpec::Sink(_)));
    let tables = source.zip(target).and_then(|(source, target)| Some((source.spec.table()?.1, target.spec.table()?.1)));
    tables.ok_or_else(|| Error::internal("a replication has no tables"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replication(target: TargetKind, pattern: &str, tables: &[(&str, &str)]) -> Replication {
        let table = |(schema, name): &(&str, &str)| ReplicatedTable {
            schema: (*schema).to_owned(),
            name: (*name).to_owned(),
            ..ReplicatedTable::default()
        };
        let excluded = Some(r"tmp_.*|sales\.log".to_owned());
        Replication {
            database: String::new(),
            discovery: Discovery {
                schemas: "public|sales".to_owned(),
                tables: ".*".to_owned(),
                excluded,
                excluded_columns: Some(r"secret|t\.card".to_owned()),
                included_columns: None,
                row_filters: Vec::new(),
                counts_rows: false,
                target,
            },
            behavior: SchemaChangeBehavior::default(),
            target_pattern: pattern.to_owned(),
            source_keys: Vec::new(),
            target_keys: Vec::new(),
            tables: tables.iter().map(table).collect(),
            retired: Vec::new(),
            existing_rows: ExistingRows::default(),
            prefilled: Vec::new(),
            parked: Vec::new(),
        }
    }

    #[test]
    fn the_name_of_a_table_stays_text_in_the_name_of_its_target() {
        let odd = [("a", "O\".{schema} x")];
        let tables = replication(TargetKind::Database(Dialect::Postgres), "Copy.{schema}_{table}", &odd);
        assert_eq!(tables.target_of(&tables.tables[0]).unwrap(), r#""copy"."a_O"".{schema} x""#);
        let topics = replication(TargetKind::Topics, "{schema}.{table}", &odd);
        assert_eq!(topics.target_of(&topics.tables[0]).unwrap(), "a.O_._schema__x");
    }

    #[test]
    fn two_tables_cannot_share_a_target() {
        let target = TargetKind::Database(Dialect::Postgres);
        let tables = [("public", "t"), ("sales", "t")];
        assert!(replication(target, "{table}", &tables).check_names(Dialect::Postgres).is_err());
        assert!(replication(target, "{schema}.{table}", &tables).check_names(Dialect::Postgres).is_ok());
        let spellings = replication(target, "{table}", &[("a", "t"), ("a", "T")]);
        assert_eq!(
            [Dialect::Postgres, Dialect::MySql].map(|source| spellings.check_names(source).is_ok()),
            [true, false]
        );
    }

    #[test]
    fn a_column_is_excluded_by_its_name_with_or_without_its_table() {
        let plan = replication(TargetKind::Topics, "", &[("public", "t"), ("public", "u")]);
        let is_replicated = plan.discovery.column_filter().unwrap();
        let columns = [(0, "secret"), (1, "secret"), (0, "card"), (1, "card"), (0, "secrets")];
        assert_eq!(
            columns.map(|(table, name)| is_replicated(&plan.tables[table], name)),
            [false, false, false, true, true]
        );
    }

    #[test]
    fn a_table_is_excluded_by_its_name_with_or_without_its_schema() {
        let is_replicated = replication(TargetKind::Topics, "", &[]).discovery.filter().unwrap();
        let tables = [("public", "log"), ("sales", "log"), ("sales", "TMP_1"), ("public2", "log")];
        assert_eq!(tables.map(|(schema, name)| is_replicated(schema, name)), [true, false, false, false]);
    }
}
