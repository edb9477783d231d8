//! Lists and describes the tables of a source database.

use std::collections::BTreeSet;

use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::replication::{Discovery, EXCLUDED, ReplicatedTable, TABLES_MAX, source_dialect};
use weir_database_client::{ConnectionSettings, Dialect, Session, TableName};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::types::{limit_row_size, replicated_column};
use crate::jdbc::staging;
use crate::{blocking, bounds, secrets};

/// Returns the schema, the name and a checksum of each table. A partition belongs to its table.
const POSTGRES_TABLES: &str = "
    SELECT nspname, relname, md5(concat(
        (SELECT string_agg(concat_ws(' ', attname, atttypid, atttypmod, attgenerated), ',' ORDER BY attnum)
         FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped),
        (SELECT pg_get_indexdef(indexrelid) FROM pg_index WHERE indrelid = c.oid AND indisprimary)))
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND NOT relispartition AND relpersistence = 'p' AND nspname !~ '^(pg_|information_schema$)'";

/// The same for MySQL, including views.
const MYSQL_TABLES: &str = "
    SELECT TABLE_SCHEMA, TABLE_NAME, SUM(CRC32(CONCAT_WS(' ', ORDINAL_POSITION, COLUMN_NAME, COLUMN_TYPE, COLUMN_KEY)))
    FROM information_schema.COLUMNS WHERE TABLE_SCHEMA NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys')
    GROUP BY TABLE_SCHEMA, TABLE_NAME, BINARY TABLE_NAME";

const MYSQL_VIEWS: &str =
    "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE <> 'BASE TABLE'";

/// The number of tables that a message lists.
const NAMES_SHOWN: usize = 10;

/// The tables that a replication selects in its source.
#[derive(Debug, Default)]
pub struct SourceTables {
    /// The tables with a primary key, in the order of their names.
    pub tables: Vec<ReplicatedTable>,
    /// The qualified names of the others.
    pub keyless: Vec<String>,
    /// Describes the columns that cannot be captured.
    pub warnings: Vec<String>,
}

impl SourceTables {
    /// Rejects the tables that cannot be replicated.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION`, which names them.
    pub fn check_keys(&self) -> Result<()> {
        if self.keyless.is_empty() {
            return Ok(());
        }
        let names = self.keyless[..self.keyless.len().min(NAMES_SHOWN)].join(", ");
        Err(Error::new(Code::FailedPrecondition, format!("tables without a primary key cannot be replicated: {names}"))
            .with_hint(format!("Give each a primary key without generated columns, or list it in '{EXCLUDED}'.")))
    }

    /// Returns the response to the planner's request for the tables.
    ///
    /// # Errors
    /// As for [`SourceTables::check_keys`].
    pub fn into_schema(self) -> Result<FileSchema> {
        self.check_keys()?;
        Ok(FileSchema { tables: self.tables, warnings: self.warnings, ..FileSchema::default() })
    }
}

pub(super) async fn connect(source: &ConnectorSpec) -> Result<Session> {
    let (dialect, _) = source_dialect(source)?;
    let source = source.clone();
    let source = blocking(move || bounds::check(&source).and_then(|()| secrets::resolved(&source))).await?;
    Session::connect(&ConnectionSettings::from_host_options(dialect, &source)?).await
}

/// Finds the tables of a source. It describes only those that are not `known` with the same checksum.
///
/// # Errors
/// `RESOURCE_EXHAUSTED` if there are too many, or the error of the database.
pub async fn discover(
    source: &ConnectorSpec,
    discovery: &Discovery,
    known: &[ReplicatedTable],
) -> Result<SourceTables> {
    let is_selected = discovery.filter()?;
    let mut session = connect(source).await?;
    let mut listed = list(&mut session).await?;
    listed.retain(|[schema, name, _]| is_selected(schema, name) && !name.starts_with(staging::PREFIX));
    if listed.len() > TABLES_MAX {
        return Err(Error::new(
            Code::ResourceExhausted,
            format!("one job cannot replicate more than {TABLES_MAX} tables"),
        )
        .with_hint("Divide them among several jobs with 'table-name', and give each its own slot."));
    }
    let mut found = SourceTables::default();
    for [schema, name, checksum] in listed {
        let is_same =
            |table: &&ReplicatedTable| table.checksum == checksum && table.name == name && table.schema == schema;
        if let Some(table) = known.iter().find(is_same) {
            found.tables.push(table.clone());
            continue;
        }
        let description = match session.describe(&TableName::new(&schema, &name)).await {
            // The table has been dropped since it was listed.
            Err(error) if error.code == Code::NotFound => continue,
            described => described?,
        };
        let key = description.primary_key;
        let mut table = ReplicatedTable { schema, name, key, columns: Vec::new(), checksum };
        for column in &description.columns {
            if column.is_generated && column.dialect == Dialect::Postgres {
                let name = table.qualified_name();
                found
                    .warnings
                    .push(format!("column {} of table {name} is generated, and is not replicated", column.name));
            } else {
                table.columns.push(replicated_column(column, table.key.contains(&column.name), discovery.target));
            }
        }
        limit_row_size(&mut table, discovery.target);
        if table.key.is_empty() || table.key.iter().any(|part| table.column(part).is_none()) {
            found.keyless.push(table.qualified_name());
        } else {
            found.tables.push(table);
        }
    }
    session.close();
    Ok(found)
}

async fn list(session: &mut Session) -> Result<Vec<[String; 3]>> {
    let (query, views) = match session.dialect() {
        Dialect::Postgres => (POSTGRES_TABLES, BTreeSet::new()),
        Dialect::MySql => (MYSQL_TABLES, session.text_rows(MYSQL_VIEWS).await?.into_iter().collect()),
    };
    let rows = session.text_rows(query).await?.into_iter().filter_map(|row| <[String; 3]>::try_from(row).ok());
    let mut tables: Vec<_> = rows.filter(|row| !views.contains(&row[..2])).collect();
    tables.sort();
    Ok(tables)
}
