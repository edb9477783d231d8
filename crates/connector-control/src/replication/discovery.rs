//! Lists and describes the tables of a source database.

use std::collections::BTreeSet;

use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::replication::{
    Discovery, EXCLUDED, ReplicatedTable, TABLES_MAX, TableStorage, TargetKind, source_dialect,
};
use weir_database_client::{ConnectionSettings, Dialect, Session, TableName};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::types::{counted_column, filtered_column, is_user_type, limit_row_size, replicated_column};
use super::user_types;
use crate::jdbc::{parked_changes, staging};
use crate::{blocking, bounds, secrets};

/// Returns the schema, the name, a checksum, the ids and the storage of each table. A partition belongs to its table. The
/// query locks no table.
const POSTGRES_TABLES: &str = "
    WITH parts AS (
        SELECT oid, CASE WHEN relispartition THEN pg_partition_root(oid)::oid ELSE oid END AS root, relfilenode
        FROM pg_class WHERE relkind = 'r'
    ), files AS (
        SELECT root, md5(string_agg(relfilenode::text, ',' ORDER BY oid)) AS files FROM parts WHERE relfilenode <> oid GROUP BY root
    ), filled AS (
        SELECT root, json_agg(DISTINCT attname) AS filled FROM parts JOIN pg_attribute ON attrelid = oid
        WHERE atthasmissing AND NOT attisdropped GROUP BY root
    )
    SELECT nspname, relname, md5(concat(
        (SELECT string_agg(concat_ws(' ', attname, atttypid, atttypmod, attgenerated, CASE WHEN atttypid >= 16384 THEN
            (SELECT string_agg(enumlabel, ',' ORDER BY enumsortorder) FROM pg_type t
             JOIN pg_enum ON enumtypid IN (t.oid, typelem, typbasetype) WHERE t.oid = atttypid) END), ',' ORDER BY attnum)
         FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped),
        (SELECT concat(indexrelid, ' ', indkey) FROM pg_index WHERE indrelid = c.oid AND indisprimary),
        CASE WHEN relreplident IN ('i', 'n') OR NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary) THEN
            concat(relreplident,
                (SELECT string_agg(concat(indexrelid, indisreplident, indisvalid), ',' ORDER BY indexrelid)
                 FROM pg_index WHERE indrelid = c.oid AND indisunique),
                (SELECT string_agg(attnotnull::text, ',' ORDER BY attnum) FROM pg_attribute WHERE attrelid = c.oid))
        END)),
        json_build_object('table', c.oid::int8, 'columns', (SELECT json_object_agg(attname, attnum)
         FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)),
        json_build_object('files', coalesce(files, ''), 'filled_columns', coalesce(filled, '[]'))
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    LEFT JOIN files ON files.root = c.oid LEFT JOIN filled ON filled.root = c.oid
    WHERE relkind IN ('r', 'p') AND NOT relispartition AND relpersistence = 'p' AND nspname !~ '^(pg_|information_schema$)'";

/// The same for MySQL, which has no ids. It includes views.
const MYSQL_TABLES: &str = "
    SELECT TABLE_SCHEMA, TABLE_NAME, SUM(CRC32(CONCAT_WS(' ', ORDINAL_POSITION, COLUMN_NAME, COLUMN_TYPE, COLUMN_KEY))), '', ''
    FROM information_schema.COLUMNS WHERE TABLE_SCHEMA NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys')
    GROUP BY TABLE_SCHEMA, TABLE_NAME, BINARY TABLE_NAME";

const MYSQL_VIEWS: &str =
    "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE <> 'BASE TABLE'";

/// The number of tables that a message lists.
pub(super) const NAMES_SHOWN: usize = 10;

/// The tables that a replication selects in its source.
#[derive(Debug, Default)]
pub struct SourceTables {
    /// The tables that can be replicated, in the order of their names.
    pub tables: Vec<ReplicatedTable>,
    /// The qualified names of the others.
    pub keyless: Vec<String>,
    /// Whether `REPLICA IDENTITY FULL` is all that they need.
    accepts_whole_rows: bool,
    /// Describes the columns and schemas that are not captured.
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
        let names = listed(&self.keyless);
        let remedy = if self.accepts_whole_rows {
            "Run ALTER TABLE … REPLICA IDENTITY FULL for each, give it a primary key without generated columns"
        } else {
            "Give each a primary key without generated columns"
        };
        Err(Error::new(Code::FailedPrecondition, format!("tables without a primary key cannot be replicated: {names}"))
            .with_hint(format!(
                "{remedy}, or list it in '{EXCLUDED}'. A unique index of NOT NULL columns serves as a key too, in \
                 PostgreSQL if it is the REPLICA IDENTITY. No key serves with REPLICA IDENTITY NOTHING."
            )))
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

/// Lists the first names for a message.
pub(super) fn listed(names: &[String]) -> String {
    let shown = names[..names.len().min(NAMES_SHOWN)].join(", ");
    if names.len() > NAMES_SHOWN { format!("{shown} and {} more", names.len() - NAMES_SHOWN) } else { shown }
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
    let is_column_selected = discovery.column_filter()?;
    let mut session = connect(source).await?;
    let mut listed = list(&mut session).await?;
    let other_schemas = other_schemas(&listed, discovery, session.dialect())?;
    let is_internal = |name: &str| [staging::PREFIX, parked_changes::PREFIX].iter().any(|it| name.starts_with(it));
    listed.retain(|[schema, name, ..]| is_selected(schema, name) && !is_internal(name));
    if listed.len() > TABLES_MAX {
        return Err(Error::new(
            Code::ResourceExhausted,
            format!("one job cannot replicate more than {TABLES_MAX} tables"),
        )
        .with_hint("Divide them among several jobs with 'table-name', and give each its own slot."));
    }
    let mut found = SourceTables {
        warnings: Vec::from_iter(other_schemas),
        accepts_whole_rows: discovery.counts_rows && session.dialect() == Dialect::Postgres,
        ..SourceTables::default()
    };
    for [schema, name, checksum, ids, storage] in listed {
        let ids = serde_json::from_str(&ids).ok();
        let storage = serde_json::from_str(&storage).ok();
        let is_same =
            |table: &&ReplicatedTable| table.checksum == checksum && table.name == name && table.schema == schema;
        if let Some(table) = known.iter().find(is_same).filter(|table| table.omitted.is_some()) {
            found.tables.push(ReplicatedTable {
                ids,
                storage: storage.or_else(|| table.storage.clone()),
                ..table.clone()
            });
            continue;
        }
        let description = match session.describe(&TableName::new(&schema, &name)).await {
            // The table has been dropped since it was listed.
            Err(error) if error.code == Code::NotFound => continue,
            described => described?,
        };
        let key = description.replication_key;
        let mut table = ReplicatedTable { schema, name, key, checksum, ids, storage, ..ReplicatedTable::default() };
        let filters = discovery.filters_of(&table);
        for column in &description.columns {
            let name = table.qualified_name();
            let is_key = table.key.contains(&column.name);
            if !is_column_selected(&table, &column.name) {
                if !is_key {
                    continue;
                }
                found
                    .warnings
                    .push(format!("column {} of table {name} is replicated, because it is in the key", column.name));
            }
            if column.is_generated && column.dialect == Dialect::Postgres {
                found
                    .warnings
                    .push(format!("column {} of table {name} is generated, and is not replicated", column.name));
                continue;
            }
            let replicated = replicated_column(column, is_key, discovery.target);
            let is_filtered = filters.iter().any(|filter| filter.words.contains(&column.name.to_lowercase()));
            let replicated = if is_filtered { filtered_column(column, replicated) } else { replicated };
            table.columns.push(if table.key.is_empty() {
                counted_column(column, replicated, discovery.target)
            } else {
                replicated
            });
        }
        let names = description.columns.iter().map(|column| column.name.clone());
        table.omitted = Some(names.filter(|name| table.column(name).is_none()).collect());
        if discovery.target == TargetKind::Database(Dialect::Postgres) && description.columns.iter().any(is_user_type) {
            table.user_types = user_types::of(&mut session, &table).await?;
        }
        if session.dialect() == Dialect::MySql {
            table.storage = Some(mysql_storage(&mut session, &table).await?);
        }
        limit_row_size(&mut table, discovery.target);
        let is_counted = discovery.counts_rows && description.is_replicable_without_key && !table.columns.is_empty();
        if (table.key.is_empty() && !is_counted) || table.key.iter().any(|part| table.column(part).is_none()) {
            found.keyless.push(table.qualified_name());
            continue;
        }
        if table.key.is_empty() {
            let name = table.qualified_name();
            found.warnings.push(format!("table {name} has no key, so the job keeps its distinct rows in state"));
        }
        found.tables.push(table);
    }
    session.close();
    Ok(found)
}

/// Returns a warning about the tables that a replication omits because it has PostgreSQL's default schema.
fn other_schemas(tables: &[[String; 5]], discovery: &Discovery, dialect: Dialect) -> Result<Option<String>> {
    if dialect != Dialect::Postgres || discovery.schemas != "public" {
        return Ok(None);
    }
    let would_be_selected = Discovery { schemas: ".*".to_owned(), ..discovery.clone() }.filter()?;
    let omitted = tables.iter().filter(|[schema, name, ..]| schema != "public" && would_be_selected(schema, name));
    let schemas = Vec::from_iter(omitted.map(|[schema, ..]| schema.clone()).collect::<BTreeSet<_>>());
    let warning = format!(
        "the tables of these schemas are not replicated, unless 'schema-name' matches them: {}",
        listed(&schemas)
    );
    Ok((!schemas.is_empty()).then_some(warning))
}

/// MySQL's catalog only shows which columns have a default now. The source checks the statement that has added a column.
async fn mysql_storage(session: &mut Session, table: &ReplicatedTable) -> Result<TableStorage> {
    let [schema, name] = [&table.schema, &table.name].map(|name| Dialect::MySql.literal(name));
    let query = format!(
        "SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = {schema} AND TABLE_NAME = {name}
         AND (IS_NULLABLE = 'NO' OR COALESCE(COLUMN_DEFAULT, 'NULL') <> 'NULL' OR EXTRA <> '')"
    );
    Ok(TableStorage { files: String::new(), filled_columns: session.strings(&query).await?.into_iter().collect() })
}

async fn list(session: &mut Session) -> Result<Vec<[String; 5]>> {
    let (query, views) = match session.dialect() {
        Dialect::Postgres => (POSTGRES_TABLES, BTreeSet::new()),
        Dialect::MySql => (MYSQL_TABLES, session.text_rows(MYSQL_VIEWS).await?.into_iter().collect()),
    };
    let rows = session.text_rows(query).await?.into_iter().filter_map(|row| <[String; 5]>::try_from(row).ok());
    let mut tables: Vec<_> = rows.filter(|row| !views.contains(&row[..2])).collect();
    tables.sort();
    Ok(tables)
}
