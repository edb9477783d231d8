//! Prepares the database when a job is submitted, and determines where a new source starts.
//!
//! The order matters. A table is checked before it is published, because PostgreSQL rejects updates of a published table
//! that has no replica identity. It is published before the start position is taken, because the log is decoded with the
//! publication as it was at the time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use weir_connector_kinds::cdc::{
    CopyProgress, CopyScope, LogPosition, TablePosition, declared_key, needs_only_old_keys, prefer_upserts,
};
use weir_connector_kinds::postgres_cdc::{SLOT_FAILOVER, SLOT_NAME, StartupMode, may_publish, publication};
use weir_connector_kinds::unlogged::TableAudit;
use weir_database_client::Dialect;
use weir_database_client::postgres::replication::parse_lsn;
use weir_database_client::postgres::{self, Connection};
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::{Code, Error, Result};

use super::catalog::{self, SlotState, SourceRelation};
use super::{PostgresCdc, connect, definition, settings};
use crate::{DiscoveredSplits, Names, NewSource, SplitEnumerator};

/// The number of tables that a regular expression may match. Their OIDs are part of the split's state.
const TABLES_MAX: usize = 128;
/// The time limit for finding out whether a table has old rows.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(30);
/// The server releases a slot shortly after its reader has ended.
const RELEASE_POLLS: u32 = 30;
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[async_trait]
impl SplitEnumerator for PostgresCdc {
    async fn splits(&self, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
        let table = &source.spec.connector;
        let statement_timeout = settings(table)?.connect_timeout.min(Duration::from_secs(3600));
        let client = connect(table).await?;
        let prepared = tokio::time::timeout(statement_timeout * 3, prepare(&client, source, statement_timeout)).await;
        let splits = prepared.map_err(|_| Error::unavailable("PostgreSQL does not respond"))??;
        // The session can have a temporary slot in this mode.
        if StartupMode::of(table) != StartupMode::Latest {
            client.release();
        }
        Ok(splits)
    }

    async fn needs_upserts(&self, scan: &SourceSpec) -> bool {
        tokio::time::timeout(IDENTITY_TIMEOUT, needs_upserts(scan)).await == Ok(Ok(true))
    }

    async fn has_deferrable_key(&self, scan: &SourceSpec) -> bool {
        tokio::time::timeout(IDENTITY_TIMEOUT, has_deferrable_key(scan)).await == Ok(Ok(true))
    }
}

async fn has_deferrable_key(scan: &SourceSpec) -> Result<bool> {
    let table = &scan.connector;
    if table.is_upsert() || declared_key(table).is_empty() {
        return Ok(false);
    }
    let client = connect(table).await?;
    for relation in catalog::relations(&client, scan, &matching_tables(&client, table).await?).await? {
        if is_key_deferrable(&client, &relation).await? {
            return Ok(true);
        }
    }
    client.release();
    Ok(false)
}

async fn is_key_deferrable(client: &Connection, relation: &SourceRelation) -> Result<bool> {
    let oid = relation.oid;
    let sql = format!("SELECT conname FROM pg_constraint WHERE conrelid = {oid} AND contype = 'p' AND condeferrable");
    Ok(!strings(client, &sql).await?.is_empty())
}

async fn needs_upserts(scan: &SourceSpec) -> Result<bool> {
    let table = &scan.connector;
    let mut upserts = table.clone();
    prefer_upserts(&mut upserts);
    if upserts == *table || declared_key(table).is_empty() {
        return Ok(false);
    }
    let client = connect(table).await?;
    let mut lacks_old_rows = false;
    for relation in catalog::relations(&client, scan, &matching_tables(&client, table).await?).await? {
        check_replica_identity(&client, &upserts, &relation).await?;
        lacks_old_rows |= check_replica_identity(&client, table, &relation).await.is_err();
    }
    client.release();
    Ok(lacks_old_rows)
}

/// Returns a warning for each column whose declared type rounds the values of some captured table.
fn rounding_warnings(scan: &SourceSpec, relations: &[SourceRelation]) -> Vec<String> {
    let warnings =
        relations.iter().flat_map(|relation| relation.description.rounding_warnings(catalog::stored_fields(scan)));
    BTreeSet::from_iter(warnings).into_iter().map(|warning| format!("table {}: {warning}", scan.table)).collect()
}

async fn prepare(client: &Connection, source: &NewSource<'_>, statement_timeout: Duration) -> Result<DiscoveredSplits> {
    let table = &source.spec.connector;
    let mode = StartupMode::of(table);
    let end = (mode == StartupMode::Snapshot).then_some(0);
    execute(client, &format!("SET statement_timeout = {}", statement_timeout.as_millis())).await?;
    if let Some([split]) = source.restored_splits {
        if split.end.is_some() != end.is_some() {
            return Err(Error::invalid("a restore cannot change 'scan.startup.mode' to or from 'snapshot'")
                .with_hint("Submit the job without a snapshot."));
        }
        let position = TablePosition::from_split(split)?;
        let relations = catalog::relations(client, source.spec, &position.table_ids).await?;
        let mut audit = position.audit.restored(source.spec);
        if mode != StartupMode::Snapshot && position.copy != CopyProgress::NotStarted {
            check_definition(client, source.spec, &relations, &mut audit).await?;
        }
        let mut warnings = rounding_warnings(source.spec, &relations);
        warnings.extend(audit.warnings(source.spec).into_iter().map(|warning| warning.message));
        return Ok(DiscoveredSplits { warnings, ..vec![split.clone()].into() });
    }
    check_server(client, mode).await?;
    let table_ids = matching_tables(client, table).await?;
    let relations = catalog::relations(client, source.spec, &table_ids).await?;
    let copy = match mode {
        StartupMode::Initial | StartupMode::Snapshot => CopyProgress::NotStarted,
        StartupMode::Latest | StartupMode::Committed => CopyProgress::Complete,
    };
    let mut position = TablePosition {
        log_id: None,
        table_ids,
        log: LogPosition::default(),
        changes_read: 0,
        copy,
        audit: TableAudit::default(),
        schema: Arc::default(),
        scope: CopyScope::default(),
    };
    let mut warnings = inheritance_warnings(client, &position.table_ids).await?;
    warnings.extend(rounding_warnings(source.spec, &relations));
    if mode != StartupMode::Snapshot {
        for relation in &relations {
            check_replica_identity(client, table, relation).await?;
            warnings.extend(relation_warnings(client, source.spec, relation).await?);
        }
        let server = catalog::identify(&settings(table)?).await?;
        let mut offset = server.flushed_lsn;
        if matches!(source.names, Names::TakeOver(_)) {
            let slot = usable_slot(client, source).await?;
            if may_publish(table) {
                publish(client, table, &relations).await?;
            }
            catalog::check_published(client, table, &position.table_ids).await?;
            offset = match slot {
                None => create_slot(client, table, SlotLifetime::Permanent).await?,
                Some(_) if mode == StartupMode::Latest => create_slot(client, table, SlotLifetime::Session).await?,
                Some(slot) if mode == StartupMode::Committed => slot.confirmed_lsn,
                Some(slot) => offset.max(slot.confirmed_lsn),
            };
        }
        check_definition(client, source.spec, &relations, &mut position.audit).await?;
        position.log_id = Some(server.system_id);
        position.log = LogPosition { offset, detail: server.timeline.to_be_bytes().to_vec() };
    }
    Ok(DiscoveredSplits { warnings, ..vec![position.to_split()?.until(end)].into() })
}

async fn check_definition(
    client: &Connection,
    spec: &SourceSpec,
    relations: &[SourceRelation],
    audit: &mut TableAudit,
) -> Result<()> {
    let (changes, summary) = definition::compare(client, spec, relations, &audit.definition).await?;
    audit.definition = summary;
    changes.into_iter().try_for_each(|change| audit.record(spec, change))
}

async fn execute(client: &Connection, sql: &str) -> Result<()> {
    client.batch_execute(sql).await.map_err(postgres::error)
}

/// Returns the first column of a query's result, which must be text.
async fn strings(client: &Connection, sql: &str) -> Result<Vec<String>> {
    let rows = client.query(sql, &[]).await.map_err(postgres::error)?;
    rows.iter().map(|row| row.try_get(0).map_err(postgres::error)).collect()
}

async fn is_at_least(client: &Connection, major_version: u32) -> Result<bool> {
    let version = strings(client, "SHOW server_version_num").await?.concat();
    Ok(version.parse::<u32>().is_ok_and(|version| version / 10_000 >= major_version))
}

async fn check_server(client: &Connection, mode: StartupMode) -> Result<()> {
    if !is_at_least(client, 13).await? {
        return Err(Error::new(Code::Unsupported, "connector 'postgres-cdc' requires PostgreSQL 13 or later"));
    }
    if mode != StartupMode::Snapshot && strings(client, "SHOW wal_level").await? != ["logical"] {
        return Err(Error::new(Code::FailedPrecondition, "the server's wal_level is not logical")
            .with_hint("Run ALTER SYSTEM SET wal_level = logical, and restart PostgreSQL."));
    }
    Ok(())
}

/// Returns the OIDs of the tables that a new source captures.
async fn matching_tables(client: &Connection, table: &ConnectorSpec) -> Result<Vec<u32>> {
    let name = format!("{}.{}", table.text("schema-name").unwrap_or("public"), table.required("table-name")?);
    let oids = catalog::named_tables(client, table).await?;
    if oids.len() > TABLES_MAX {
        return Err(Error::invalid(format!("{name} matches more than {TABLES_MAX} tables"))
            .with_hint("Declare several tables with narrower patterns, and combine them with UNION ALL."));
    }
    if oids.is_empty() {
        return Err(Error::not_found(format!("the database has no table {name}"))
            .with_hint("Check 'database-name', 'schema-name' and 'table-name'. Views cannot be captured."));
    }
    Ok(oids)
}

/// Checks that the log contains the old values that the table's changelog mode needs.
async fn check_replica_identity(client: &Connection, table: &ConnectorSpec, relation: &SourceRelation) -> Result<()> {
    let mut declared = BTreeSet::new();
    for name in declared_key(table) {
        declared.insert(&relation.description.column(name)?.name);
    }
    let is_key_enough =
        needs_only_old_keys(table) && declared == relation.key.iter().map(|column| &column.name).collect();
    let oid = relation.oid;
    let sql = format!(
        "SELECT c.oid::regclass::text FROM pg_class c \
        WHERE (c.oid = {oid} OR c.oid IN (SELECT relid FROM pg_partition_tree({oid}::oid) WHERE isleaf)) \
        AND relreplident <> 'f' AND NOT ({is_key_enough} AND EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid \
            AND indimmediate AND (indisreplident OR (indisprimary AND relreplident = 'd')))) ORDER BY c.oid LIMIT 10"
    );
    let names = strings(client, &sql).await?;
    let Some(first) = names.first() else { return Ok(()) };
    let statements: Vec<String> =
        names.iter().map(|name| format!("ALTER TABLE {name} REPLICA IDENTITY FULL")).collect();
    let message = format!("the replica identity of table {first} does not identify updated and deleted rows");
    Err(Error::new(Code::FailedPrecondition, message).with_hint(format!(
        "Run {}. Alternatively, declare the same PRIMARY KEY as in the database, and omit 'changelog-mode'.",
        statements.join("; ")
    )))
}

/// Warns about inheritance children that are not captured, because a query of their parent would include their rows.
async fn inheritance_warnings(client: &Connection, oids: &[u32]) -> Result<Vec<String>> {
    let sql = "SELECT inhrelid::regclass::text FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid \
        WHERE inhparent = ANY($1) AND inhrelid <> ALL($1) AND NOT relispartition ORDER BY inhrelid LIMIT 10";
    let mut warnings = Vec::new();
    for row in client.query(sql, &[&oids]).await.map_err(postgres::error)? {
        let child: &str = row.try_get(0).map_err(postgres::error)?;
        warnings.push(format!(
            "table {child} inherits from a captured table, but its rows are not read unless 'table-name' matches it"
        ));
    }
    Ok(warnings)
}

async fn relation_warnings(client: &Connection, spec: &SourceSpec, relation: &SourceRelation) -> Result<Vec<String>> {
    let name = &relation.description.name;
    let mut warnings = Vec::new();
    if relation.is_partitioned {
        warnings.push(format!(
            "PostgreSQL sends no changes when a partition of table {name} is attached, detached, dropped or truncated, \
             so the table must then be copied again"
        ));
    }
    if !declared_key(&spec.connector).is_empty() && is_key_deferrable(client, relation).await? {
        warnings.push(format!(
            "the primary key of table {name} is deferrable; declare no PRIMARY KEY if transactions swap keys"
        ));
    }
    Ok(warnings)
}

/// Returns the table's slot, or `None` if it must be created.
async fn usable_slot(client: &Connection, source: &NewSource<'_>) -> Result<Option<SlotState>> {
    let table = &source.spec.connector;
    let name = table.required(SLOT_NAME)?;
    for _ in 0..RELEASE_POLLS {
        match catalog::slot(client, name).await? {
            None if StartupMode::of(table) == StartupMode::Committed => {
                return Err(Error::not_found(format!("replication slot {name} does not exist"))
                    .with_hint("'scan.startup.mode' = 'committed-offset' continues from an existing slot."));
            }
            Some(slot) if slot.is_lost => {
                return Err(Error::new(
                    Code::FailedPrecondition,
                    format!("replication slot {name} has been invalidated"),
                )
                .with_hint("Drop the slot, or choose another 'slot.name'."));
            }
            // A restored job may be about to replace the slot's reader.
            Some(slot) if slot.is_active && !source.is_restored => tokio::time::sleep(RELEASE_POLL_INTERVAL).await,
            slot => return Ok(slot),
        }
    }
    Err(Error::new(Code::FailedPrecondition, format!("replication slot {name} is in use"))
        .with_hint("Give each job its own 'slot.name'. The statements of one STATEMENT SET can share a slot."))
}

async fn publish(client: &Connection, table: &ConnectorSpec, relations: &[SourceRelation]) -> Result<()> {
    let name = publication(table)?;
    let identifier = Dialect::Postgres.quote(&name);
    let literal = Dialect::Postgres.literal(&name);
    let mut statements = Vec::new();
    let mut published = Vec::new();
    if strings(client, &format!("SELECT pubname FROM pg_publication WHERE pubname = {literal}")).await?.is_empty() {
        let generated = if is_at_least(client, 18).await? { ", publish_generated_columns = stored" } else { "" };
        statements.push(format!("CREATE PUBLICATION {identifier} WITH (publish_via_partition_root = true{generated})"));
    } else {
        let sql = format!(
            "SELECT coalesce(a.relid::oid, t.relid)::text FROM pg_get_publication_tables({literal}) t \
            LEFT JOIN pg_partition_ancestors(t.relid) a ON true"
        );
        published = strings(client, &sql).await?;
    }
    for relation in relations.iter().filter(|relation| !published.contains(&relation.oid.to_string())) {
        check_stays_writable(client, &literal, relation).await?;
        let name = Dialect::Postgres.quote_table(&relation.description.name);
        statements.push(format!("ALTER PUBLICATION {identifier} ADD TABLE ONLY {name}"));
    }
    let sql = statements.join("; ");
    execute(client, &sql).await.map_err(|error| error.with_hint(format!("Have the table's owner run: {sql}")))
}

/// Since version 18, PostgreSQL rejects updates if a replica identity includes a generated column that is not published.
async fn check_stays_writable(client: &Connection, publication_literal: &str, relation: &SourceRelation) -> Result<()> {
    let oid = relation.oid;
    let sql = format!(
        "SELECT attname FROM pg_attribute JOIN pg_class c ON c.oid = attrelid \
        WHERE (c.oid = {oid} OR c.oid IN (SELECT relid FROM pg_partition_tree({oid}::oid))) \
        AND relreplident = 'f' AND NOT attisdropped AND (attgenerated = 'v' OR attgenerated = 's' AND EXISTS ( \
            SELECT FROM pg_publication p WHERE pubname = {publication_literal} AND to_jsonb(p) ->> 'pubgencols' = 'n'))"
    );
    let Some(column) = strings(client, &sql).await?.pop() else { return Ok(()) };
    let name = &relation.description.name;
    let message =
        format!("PostgreSQL would reject updates of table {name} if it were published without column {column}");
    Err(Error::new(Code::FailedPrecondition, message).with_hint(
        "Use REPLICA IDENTITY DEFAULT with 'changelog-mode' = 'upsert', or a stored generated column with \
         publish_generated_columns = stored.",
    ))
}

#[derive(Clone, Copy)]
enum SlotLifetime {
    Permanent,
    /// The slot only serves to find a position after all transactions that began before the table was published.
    Session,
}

/// Creates a slot, and returns its first position.
async fn create_slot(client: &Connection, table: &ConnectorSpec, lifetime: SlotLifetime) -> Result<u64> {
    let name = Dialect::Postgres.literal(table.required(SLOT_NAME)?);
    let can_fail_over =
        is_at_least(client, 17).await? && strings(client, "SELECT pg_is_in_recovery()::text").await? == ["false"];
    let arguments = match lifetime {
        SlotLifetime::Session => "('weir_start_' || pg_backend_pid())::name, 'pgoutput', true".to_owned(),
        SlotLifetime::Permanent if table.boolean(SLOT_FAILOVER, can_fail_over)? => {
            format!("{name}, 'pgoutput', failover => true")
        }
        SlotLifetime::Permanent => format!("{name}, 'pgoutput'"),
    };
    let sql = format!("SELECT lsn::text FROM pg_create_logical_replication_slot({arguments})");
    let lsn = strings(client, &sql).await.map_err(|error| {
        Error::new(Code::FailedPrecondition, format!("could not create a replication slot: {}", error.message))
            .with_hint(
                "The server needs a free slot (max_replication_slots), and all open write transactions must end within \
             'connect.timeout'.",
            )
    })?;
    parse_lsn(&lsn.concat())
}
