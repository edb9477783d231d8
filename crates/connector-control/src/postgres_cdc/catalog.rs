//! Read-only queries of PostgreSQL's catalog, which both the JobManager and the source use.

use arrow_schema::FieldRef;
use weir_connector_kinds::cdc::{RESYNC_HINT, out_of_sync};
use weir_connector_kinds::postgres_cdc::{publication, skips_truncate};
use weir_database_client::postgres::replication::{self, parse_lsn};
use weir_database_client::postgres::wire::malformed;
use weir_database_client::postgres::{self, Connection};
use weir_database_client::{ColumnDecoder, ConnectionSettings, TableDescription, TableName};
use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::{Code, Error, Result};

use crate::reuse::Reusable;

/// Identifies a server's write-ahead log (WAL).
#[derive(Clone, Debug)]
pub struct ServerIdentity {
    /// The identifier that a server shares with its standbys and physical backups.
    pub system_id: String,
    /// The timeline, which changes with every promotion.
    pub timeline: u32,
    /// The end of the flushed WAL.
    pub flushed_lsn: u64,
}

/// Asks a server for its identity.
///
/// # Errors
/// If the server is unreachable, or the user may not replicate.
pub async fn identify(settings: &ConnectionSettings) -> Result<ServerIdentity> {
    let mut connection = Reusable::take(settings, replication::connect(settings)).await?;
    let row = connection.query_row("IDENTIFY_SYSTEM").await?;
    connection.release();
    let [system_id, timeline, lsn, ..] = row.as_slice() else { return Err(malformed()) };
    let timeline = timeline.parse().map_err(|_| malformed())?;
    Ok(ServerIdentity { system_id: system_id.clone(), timeline, flushed_lsn: parse_lsn(lsn)? })
}

/// The state of a replication slot.
#[derive(Clone, Copy, Debug)]
pub struct SlotState {
    /// The slot cannot send the transactions that committed before this position.
    pub confirmed_lsn: u64,
    /// Whether a client is reading the slot.
    pub is_active: bool,
    /// Whether the server has invalidated the slot.
    pub is_lost: bool,
}

/// Returns the state of a slot, or `None` if it does not exist.
///
/// # Errors
/// `INVALID_ARGUMENT` if the slot has another plugin or database.
pub async fn slot(client: &Connection, name: &str) -> Result<Option<SlotState>> {
    let sql = "SELECT (plugin = 'pgoutput' AND database = current_database()) IS TRUE, \
        coalesce(confirmed_flush_lsn, '0/0')::text, active, \
        (wal_status = 'lost' OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL) IS TRUE \
        FROM pg_replication_slots s WHERE slot_name = $1";
    let Some(row) = client.query_opt(sql, &[&name]).await.map_err(postgres::error)? else { return Ok(None) };
    let flag = |index: usize| row.try_get::<_, bool>(index).map_err(postgres::error);
    if !flag(0)? {
        return Err(Error::invalid(format!("replication slot {name} is not a pgoutput slot of this database"))
            .with_hint("Choose another 'slot.name'."));
    }
    let confirmed_lsn = parse_lsn(row.try_get(1).map_err(postgres::error)?)?;
    Ok(Some(SlotState { confirmed_lsn, is_active: flag(2)?, is_lost: flag(3)? }))
}

/// A database table that a source captures.
pub struct SourceRelation {
    /// The table's OID.
    pub oid: u32,
    /// Whether its rows are stored in partitions.
    pub is_partitioned: bool,
    /// Its name and columns.
    pub description: TableDescription,
    /// The columns of its replica identity index, or else of its primary key. It is empty if there is neither.
    pub key: Vec<KeyColumn>,
}

/// A column of a table's key.
pub struct KeyColumn {
    /// The column's name.
    pub name: String,
    /// The quoted name of its collation.
    pub collation: Option<String>,
}

/// Returns the OID of the table with exactly the given name, or else those of all tables that match it as a pattern.
pub(super) async fn named_tables(client: &Connection, table: &ConnectorSpec) -> Result<Vec<u32>> {
    let schema = table.text("schema-name").unwrap_or("public");
    let name = table.required("table-name")?;
    let pattern = "nspname ~* ('^(' || $1 || ')$') AND relname ~* ('^(' || $2 || ')$')";
    for condition in ["nspname = $1 AND relname = $2", pattern] {
        let sql = format!(
            "WITH found AS (SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
                WHERE relkind IN ('r', 'p') AND nspname !~ '^(pg_|information_schema$)' AND {condition}) \
            SELECT oid FROM found f WHERE NOT EXISTS (SELECT FROM pg_partition_ancestors(f.oid) \
                WHERE relid <> f.oid AND relid IN (SELECT oid FROM found)) ORDER BY oid"
        );
        let rows = client.query(&sql, &[&schema, &name]).await.map_err(postgres::error)?;
        if !rows.is_empty() {
            return rows.iter().map(|row| row.try_get(0).map_err(postgres::error)).collect();
        }
    }
    Ok(Vec::new())
}

/// Returns the scanned columns whose values come from the database.
pub fn stored_fields(spec: &SourceSpec) -> Vec<&FieldRef> {
    let fields = spec.scan_schema.fields().iter().enumerate();
    let stored = fields.filter(|(index, field)| !spec.metadata.contains_key(index) && field.name() != DELETED_COLUMN);
    stored.map(|(_, field)| field).collect()
}

/// Describes the tables of a scan, and checks that each of them has the scanned columns.
///
/// # Errors
/// If a table or a column is missing, or a column cannot be read as declared.
pub async fn relations(client: &Connection, spec: &SourceSpec, oids: &[u32]) -> Result<Vec<SourceRelation>> {
    let mut relations = Vec::new();
    for oid in oids {
        relations.push(relation(client, spec, *oid).await?);
    }
    let first = &relations.first().ok_or_else(|| Error::internal("a CDC source captures no table"))?.description;
    let is_bounded = spec.connector.kind.is_bounded(&spec.connector);
    for field in stored_fields(spec) {
        for SourceRelation { description, .. } in &relations {
            let column = description.column(field.name())?;
            ColumnDecoder::new(field, column)?;
            let subject = format!("column {} of table {}", column.name, description.name);
            if column.type_oid != first.column(field.name())?.type_oid {
                return Err(Error::invalid(format!("{subject} has a different type in table {}", first.name))
                    .with_hint("Declare the tables separately, and combine them with UNION ALL."));
            }
            if column.is_generated && !is_bounded {
                return Err(Error::new(Code::Unsupported, format!("{subject} is generated, and cannot be captured"))
                    .with_hint("Declare it as a computed column: name AS expression."));
            }
        }
    }
    Ok(relations)
}

async fn relation(client: &Connection, spec: &SourceSpec, oid: u32) -> Result<SourceRelation> {
    let sql = "SELECT nspname, relname, relkind = 'p' FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
        WHERE c.oid = $1";
    let row = client.query_opt(sql, &[&oid]).await.map_err(postgres::error)?.ok_or_else(|| dropped(&spec.connector))?;
    let name = TableName::new(row.try_get(0).map_err(postgres::error)?, row.try_get(1).map_err(postgres::error)?);
    let is_partitioned = row.try_get(2).map_err(postgres::error)?;
    let description = postgres::describe(client, &name).await?;
    let sql = "SELECT attname, nullif(attcollation, 0)::regcollation::text \
        FROM (SELECT indkey, indnkeyatts FROM pg_index WHERE indrelid = $1 AND (indisreplident OR indisprimary) \
              ORDER BY indisreplident DESC LIMIT 1) i, \
        unnest(indkey::int2[]) WITH ORDINALITY k(number, place), pg_attribute \
        WHERE attrelid = $1 AND attnum = number AND place <= indnkeyatts ORDER BY place";
    let mut key = Vec::new();
    for row in client.query(sql, &[&oid]).await.map_err(postgres::error)? {
        let name = row.try_get(0).map_err(postgres::error)?;
        key.push(KeyColumn { name, collation: row.try_get(1).map_err(postgres::error)? });
    }
    // The log may not contain generated columns.
    if key.iter().any(|part| description.column(&part.name).is_ok_and(|column| column.is_generated)) {
        key.clear();
    }
    Ok(SourceRelation { oid, is_partitioned, description, key })
}

fn dropped(table: &ConnectorSpec) -> Error {
    let name = table.text("table-name").unwrap_or_default();
    let error = Error::not_found(format!("the captured table {name} has been dropped"));
    out_of_sync(error.with_hint(format!("Once the table exists again, {RESYNC_HINT}")))
}

/// Checks that the publication sends all changes of the tables with these OIDs.
///
/// # Errors
/// `NOT_FOUND` if a table has been dropped; `INVALID_ARGUMENT` if the publication omits changes.
pub async fn check_published(client: &Connection, table: &ConnectorSpec, oids: &[u32]) -> Result<()> {
    let publication = publication(table)?;
    // Row filters and column lists are read through JSON, because they do not exist before PostgreSQL 15.
    let sql = "SELECT c.oid::regclass::text, CASE \
            WHEN p.oid IS NULL THEN 'it does not exist' \
            WHEN relkind = 'p' AND NOT pubviaroot THEN 'publish_via_partition_root is off' \
            WHEN c.oid NOT IN (SELECT relid FROM pg_get_publication_tables(pubname::text)) \
                THEN 'it does not include the table' \
            WHEN NOT (pubinsert AND pubupdate AND pubdelete AND (pubtruncate OR $3)) \
                THEN 'it does not publish every operation' \
            WHEN coalesce(to_jsonb(r) ->> 'prqual', to_jsonb(r) ->> 'prattrs') IS NOT NULL \
                THEN 'it has a row filter or a column list' END \
        FROM pg_class c LEFT JOIN pg_publication p ON pubname = $1 \
        LEFT JOIN pg_publication_rel r ON prpubid = p.oid AND prrelid = c.oid WHERE c.oid = ANY($2)";
    let rows = client.query(sql, &[&publication, &oids, &skips_truncate(table)]).await.map_err(postgres::error)?;
    if rows.len() < oids.len() {
        return Err(dropped(table));
    }
    for row in rows {
        let name: &str = row.try_get(0).map_err(postgres::error)?;
        if let Some(reason) = row.try_get::<_, Option<&str>>(1).map_err(postgres::error)? {
            let message = format!("publication {publication} does not send all changes of table {name}: {reason}");
            return Err(Error::invalid(message).with_hint(format!(
                "Correct the publication or 'debezium.publication.name'. If a job has missed changes, {RESYNC_HINT}"
            )));
        }
    }
    Ok(())
}
