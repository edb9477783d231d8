//! The planning-time description of the `iceberg` connector.

mod options;
mod partitioning;

use std::fmt;

use arrow_schema::DataType;
use weir_types::changelog::{Changelog, Takes};
use weir_types::connector::settings::{SCHEMA_VERSION, UPSERT_KEY};
use weir_types::connector::{
    CatalogOptions, Connector, ConnectorKind, Dataset, Declared, Descriptor, PARTITIONED_BY, Partitions, Refusal,
    Replay, TableIdentity,
};
use weir_types::graph::ConnectorSpec;
use weir_types::output::OutputTarget;
use weir_types::snapshot::SplitPosition;
use weir_types::{Code, Error, Result};

pub use self::options::{
    AS_OF_TIMESTAMP, BRANCH, CATALOG_NAME, COMPRESSION_CODEC, DATABASE, END, MAINTENANCE, MONITOR_INTERVAL,
    SAVEPOINT_TAGS, SNAPSHOT_ID, START, START_TIMESTAMP, STARTING_STRATEGY, STREAMING, TABLE, TAG, TRUST_STORE, URI,
    WAREHOUSE, is_catalog_option, option_of, property_of,
};
use self::options::{CATALOG_CLASS, CATALOG_TYPE, CHANGELOG_MODE, OPTIONS, PROPERTY_PREFIX, UPSERT_OPTIONS};
pub use self::partitioning::{PartitionItem, Transform};
use crate::jdbc;
use crate::replication::{TargetConnector, TargetKind};

/// The connector.
pub const KIND: ConnectorKind = ConnectorKind::new(&Iceberg);

/// The name of the split that has the rows of the snapshot which is current when it is first read.
pub const CURRENT_ROWS: &str = "current";

pub(crate) const REPLICATION: TargetConnector = TargetConnector {
    kind: KIND,
    system: |_| Ok(TargetKind::Lake),
    default_options: |_, _| vec![(TABLE, "{table}"), ("sink.parallelism", "1")],
};

static DESCRIPTOR: Descriptor = Descriptor {
    source: true,
    sink: true,
    replay: Replay::ToOffset,
    projection_push_down: true,
    partitions: Partitions::Transforms,
    catalog: Some(CatalogOptions {
        catalog: CATALOG_NAME,
        database: DATABASE,
        table: TABLE,
        property_prefix: PROPERTY_PREFIX,
    }),
    upsert_hint: Some("Declare a PRIMARY KEY for the table, so that its rows can be updated."),
    ..Descriptor::new("iceberg", OPTIONS, &[DATABASE, TABLE, BRANCH, TAG, SNAPSHOT_ID, AS_OF_TIMESTAMP, STREAMING])
};

/// The name of a table in its catalog. Dots separate the levels of the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableName {
    /// Iceberg calls it the namespace.
    pub database: String,
    /// The unqualified name.
    pub table: String,
}

impl TableName {
    /// Returns the name that a table's options give.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if an option is missing.
    pub fn of(table: &ConnectorSpec) -> Result<Self> {
        Ok(Self { database: table.required(DATABASE)?.to_owned(), table: table.required(TABLE)?.to_owned() })
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.database, self.table)
    }
}

/// The kind of a table's catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CatalogType {
    /// A server with Iceberg's REST protocol.
    Rest,
    /// Two tables in PostgreSQL or MySQL.
    Jdbc,
    /// The warehouse itself, which Iceberg calls a Hadoop catalog.
    Directory,
}

impl CatalogType {
    /// Returns the type that a table's options name or imply.
    ///
    /// # Errors
    /// `UNSUPPORTED` for another type, with the alternative.
    pub fn of(table: &ConnectorSpec) -> Result<Self> {
        let class = table.text(CATALOG_CLASS).and_then(|class| class.rsplit('.').next());
        let implied = match table.text(URI).and_then(|uri| uri.split(':').next()) {
            None => "hadoop",
            Some("jdbc") => "jdbc",
            Some("thrift") => "hive",
            Some(_) => "rest",
        };
        let named = class.map(|class| class.trim_end_matches("Catalog")).or(table.text(CATALOG_TYPE));
        let name = named.unwrap_or(implied).to_ascii_lowercase();
        let hint = match name.as_str() {
            "rest" => return Ok(Self::Rest),
            "jdbc" => return Ok(Self::Jdbc),
            "hadoop" => return Ok(Self::Directory),
            "hive" => "Use 'catalog-type' = 'rest'. The Hive metastore serves that protocol from version 4.1 on.",
            "glue" | "s3tables" => {
                "Use its REST endpoint, with 'catalog-type' = 'rest' and 'rest.sigv4-enabled' = 'true'."
            }
            _ => "Set 'catalog-type' to 'rest', 'jdbc' or 'hadoop'. Most catalogs serve the REST protocol.",
        };
        Err(Error::new(Code::Unsupported, format!("an Iceberg catalog of type '{name}' is not supported"))
            .with_hint(hint))
    }
}

/// The changes that a source reads from each snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangelogMode {
    /// Inserted and deleted rows.
    All,
    /// Inserted rows. A deleted row fails the job.
    InsertOnly,
    /// The rows of appends alone, as in Flink.
    SkipOverwrites,
}

impl ChangelogMode {
    /// Returns the mode of a table, or `None` if the table reads the rows of one snapshot.
    pub fn of(table: &ConnectorSpec) -> Option<Self> {
        let has_start = START.iter().chain(&[START_TIMESTAMP]).any(|key| table.text(key).is_some());
        (is_streaming(table) || has_start).then(|| match table.text(CHANGELOG_MODE) {
            Some("all") => Self::All,
            Some("skip-overwrites") => Self::SkipOverwrites,
            None if table.has(&UPSERT_KEY) => Self::All,
            _ => Self::InsertOnly,
        })
    }
}

/// Returns whether a source waits for new snapshots.
pub fn is_streaming(table: &ConnectorSpec) -> bool {
    table.text(STREAMING) == Some("true")
}

/// Returns whether the requests to a table's catalog are signed with SigV4.
pub fn signs_requests(table: &ConnectorSpec) -> bool {
    let has = |key, value: &str| table.text(key).is_some_and(|given| given.eq_ignore_ascii_case(value));
    has("rest.sigv4-enabled", "true") || has("rest.auth.type", "sigv4")
}

/// Returns the address of a table's catalog, without credentials.
pub fn catalog_address(table: &ConnectorSpec) -> String {
    let server = table.text(URI).map(|uri| match jdbc::JdbcUrl::parse(uri) {
        Ok(url) => {
            format!("{}:{}/{}/{}", url.host, url.port, url.database, table.text(CATALOG_NAME).unwrap_or_default())
        }
        Err(_) => uri.rsplit('@').next().and_then(|rest| rest.split('?').next()).unwrap_or_default().to_owned(),
    });
    let warehouse = table.text(WAREHOUSE).map(|path| path.strip_prefix("file://").unwrap_or(path));
    let parts = [server.as_deref(), table.text("prefix"), warehouse].into_iter().flatten();
    Vec::from_iter(parts.map(|part| part.trim_end_matches('/'))).join(" ")
}

/// Returns the options with which the `jdbc` connector would reach a JDBC catalog.
pub fn catalog_database(table: &ConnectorSpec) -> ConnectorSpec {
    let renamed = [(URI, jdbc::URL), ("jdbc.user", "username"), ("jdbc.password", "password")];
    let options = renamed.into_iter().filter_map(|(from, to)| Some((to.to_owned(), table.text(from)?.to_owned())));
    let mut database = ConnectorSpec { kind: jdbc::KIND, options: options.collect() };
    database.confine_like(table);
    database
}

/// Returns the warehouse of a table if it is a directory, and not a name in a REST catalog.
pub fn warehouse_directory(table: &ConnectorSpec) -> Option<&str> {
    let has_directory = table.kind == KIND && CatalogType::of(table).is_ok_and(|catalog| catalog != CatalogType::Rest);
    table.text(WAREHOUSE).filter(|_| has_directory)
}

fn has_iceberg_type(data_type: &DataType) -> bool {
    match data_type {
        DataType::Struct(fields) => {
            !fields.is_empty() && fields.iter().all(|field| has_iceberg_type(field.data_type()))
        }
        DataType::List(part) | DataType::Map(part, _) => has_iceberg_type(part.data_type()),
        other => !matches!(other, DataType::Null | DataType::Duration(_) | DataType::Interval(_)),
    }
}

struct Iceberg;

impl Connector for Iceberg {
    fn descriptor(&self) -> &'static Descriptor {
        &DESCRIPTOR
    }

    fn identity(&self, table: &ConnectorSpec) -> TableIdentity {
        let Ok(name) = TableName::of(table) else { return TableIdentity::default() };
        let branch = table.non_default(BRANCH).map(|branch| format!(", branch {branch}")).unwrap_or_default();
        Dataset::new(format!("Iceberg table {name}{branch}"), [catalog_address(table)]).into()
    }

    fn takes(&self, table: &ConnectorSpec) -> Takes {
        if self.writes_upserts(table) { Takes::AllButUpdateBefore } else { Takes::Inserts }
    }

    fn writes_upserts(&self, table: &ConnectorSpec) -> bool {
        table.has(&UPSERT_KEY)
    }

    fn brings(&self, table: &ConnectorSpec) -> Changelog {
        Changelog { delete: ChangelogMode::of(table) == Some(ChangelogMode::All), ..Changelog::INSERTS }
    }

    fn is_read_in_order(&self, table: &ConnectorSpec) -> bool {
        ChangelogMode::of(table).is_some()
    }

    fn is_stored_in_catalog(&self, key: &str) -> bool {
        key == PARTITIONED_BY || (property_of(key).is_some() && !key.ends_with(".path"))
    }

    fn is_bounded(&self, table: &ConnectorSpec) -> bool {
        !is_streaming(table)
    }

    fn read_back(&self, sink: &ConnectorSpec) -> Option<(ConnectorSpec, SplitPosition)> {
        let mut scan = self.writes_upserts(sink).then(|| sink.clone())?;
        scan.options.retain(|key, _| sink.effect(key) != weir_types::connector::OptionEffect::Range);
        scan.unset(&SCHEMA_VERSION);
        Some((scan, SplitPosition::new(CURRENT_ROWS.to_owned(), 0, None)))
    }

    fn output(&self, table: &ConnectorSpec) -> Result<Option<OutputTarget>> {
        let branch = table.non_default(BRANCH).map(|branch| format!(", branch {branch}")).unwrap_or_default();
        let name = format!("{}{branch}", TableName::of(table)?);
        Ok(Some(OutputTarget { what: "Iceberg table", name, servers: vec![catalog_address(table)] }))
    }

    fn check(&self, table: &mut Declared<'_>) -> Result<(), Refusal> {
        if let Some(column) = table.columns.iter().find(|column| !has_iceberg_type(column.field.data_type())) {
            let name = column.field.name();
            let error = Error::new(Code::Unsupported, format!("Iceberg has no type for column {name}"));
            let error = error.with_hint("Declare it as a number or a string.");
            return Err(Refusal { column: Some(name.clone()), ..Refusal::of_table(error) });
        }
        let of_partitions = |error| Refusal::of_option(PARTITIONED_BY, error);
        for PartitionItem { column: name, .. } in PartitionItem::all_of(table.connector).map_err(of_partitions)? {
            // The partitions of another engine's table can be derived from nested fields.
            if !name.contains('.') && table.columns.iter().all(|column| *column.field.name() != name) {
                return Err(of_partitions(Error::invalid(format!(
                    "PARTITIONED BY names {name}, which is not a physical column"
                ))));
            }
        }
        if !table.primary_key.is_empty() {
            table.connector.set(&UPSERT_KEY, &table.primary_key.join(", "));
        } else if table.connector.text(UPSERT_OPTIONS[0]) == Some("true") {
            let error = Error::invalid("upserts need a PRIMARY KEY").with_hint("Declare one for the table.");
            return Err(Refusal::of_option(UPSERT_OPTIONS[0], error));
        }
        Ok(())
    }

    fn check_usable(&self, table: &ConnectorSpec) -> Result<(), Refusal> {
        let of = |key: &'static str| move |error| Refusal::of_option(key, error);
        let required: &[&'static str] = match CatalogType::of(table).map_err(of(CATALOG_TYPE))? {
            CatalogType::Rest => &[URI],
            CatalogType::Jdbc => &[URI, WAREHOUSE, CATALOG_NAME],
            CatalogType::Directory => &[WAREHOUSE],
        };
        required.iter().try_for_each(|key| table.required(key).map(drop).map_err(of(key)))?;
        warehouse_directory(table).map_or(Ok(()), crate::filesystem::check_scheme).map_err(of(WAREHOUSE))?;
        let mut chosen = [SNAPSHOT_ID, AS_OF_TIMESTAMP, TAG].into_iter().filter(|key| table.text(key).is_some());
        if let Some(first) = chosen.next()
            && (chosen.next().is_some() || ChangelogMode::of(table).is_some())
        {
            let error = Error::invalid(format!("option '{first}' cannot be combined with another choice of snapshots"));
            return Err(of(first)(error.with_hint("To read changes, use 'start-snapshot-id' or 'start-tag' alone.")));
        }
        if let Some(key) = END.into_iter().find(|key| table.text(key).is_some())
            && (is_streaming(table) || ChangelogMode::of(table).is_none())
        {
            return Err(of(key)(Error::invalid(format!("option '{key}' needs a start, and '{STREAMING}' = 'false'"))));
        }
        if table.integer("sink.parallelism", 1) == Ok(0) {
            return Err(of("sink.parallelism")(Error::invalid("the sink parallelism must be at least 1")));
        }
        Ok(())
    }
}
