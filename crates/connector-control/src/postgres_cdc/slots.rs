//! Observes, advances and drops replication slots.

use async_trait::async_trait;
use weir_connector_kinds::postgres_cdc::{SLOT_NAME, StartupMode, owns_publication, publication};
use weir_database_client::Dialect;
use weir_database_client::postgres::replication::format_lsn;
use weir_database_client::postgres::{self, Connection};
use weir_types::Result;
use weir_types::graph::ConnectorSpec;
use weir_types::input::{ReplicationSlotId, SlotOwnership, SlotState, SlotStatus};

use super::{PostgresCdc, catalog, connect};
use crate::SlotManager;

/// The server decodes all WAL that a slot skips, and no job can use the slot meanwhile.
const ADVANCE_BYTES_MAX: u64 = 256 << 20;
/// Ends a statement before the JobManager stops waiting for it, so that it cannot take effect later.
const SET_TIMEOUT: &str = "SET statement_timeout = '10s'";

/// Returns the slot of a table, unless the table is only copied.
pub(super) fn of_table(table: &ConnectorSpec) -> Option<ReplicationSlotId> {
    if table.kind.is_bounded(table) {
        return None;
    }
    let host = table.text("hostname")?.to_ascii_lowercase();
    let database = format!("{host}:{}/{}", table.text("port").unwrap_or("5432"), table.text("database-name")?);
    Some(ReplicationSlotId { database, name: table.text(SLOT_NAME)?.to_owned() })
}

#[async_trait]
impl SlotManager for PostgresCdc {
    async fn observe(&self, table: &ConnectorSpec) -> Result<SlotStatus> {
        let client = connect(table).await?;
        status(&client, table).await
    }

    async fn advance(&self, table: &ConnectorSpec, offset: u64) -> Result<()> {
        let client = connect_with_timeout(table).await?;
        let name = table.required(SLOT_NAME)?;
        if let Some(slot) = catalog::slot(&client, name).await?
            && !slot.is_active
            && slot.confirmed_lsn < offset
        {
            let lsn = format_lsn(offset.min(slot.confirmed_lsn.saturating_add(ADVANCE_BYTES_MAX)));
            let sql = "SELECT FROM pg_replication_slot_advance($1, $2::text::pg_lsn)";
            client.execute(sql, &[&name, &lsn]).await.map_err(postgres::error)?;
        }
        Ok(())
    }

    async fn drop_owned(&self, ownership: &SlotOwnership) -> Result<()> {
        let client = connect_with_timeout(&ownership.table).await?;
        if ownership.owns_slot {
            let sql = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
                WHERE slot_name = $1 AND database = current_database() AND plugin = 'pgoutput'";
            client.execute(sql, &[&ownership.table.required(SLOT_NAME)?]).await.map_err(postgres::error)?;
        }
        for name in &ownership.publications {
            // If Weir lacked the privilege to create the publication, an administrator may have created it since.
            let sql = "SELECT FROM pg_publication WHERE pubname = $1 AND pg_has_role(pubowner, 'USAGE')";
            if client.query_opt(sql, &[name]).await.map_err(postgres::error)?.is_some() {
                let sql = format!("DROP PUBLICATION IF EXISTS {}", Dialect::Postgres.quote(name));
                client.batch_execute(&sql).await.map_err(postgres::error)?;
            }
        }
        Ok(())
    }
}

async fn connect_with_timeout(table: &ConnectorSpec) -> Result<Connection> {
    let client = connect(table).await?;
    client.batch_execute(SET_TIMEOUT).await.map_err(postgres::error)?;
    Ok(client.into_inner())
}

/// Reads the status of a table's slot.
pub(super) async fn status(client: &Connection, table: &ConnectorSpec) -> Result<SlotStatus> {
    let name = table.required(SLOT_NAME)?;
    let publication = publication(table)?;
    let slot = catalog::slot(client, name).await?;
    let sql = "SELECT system_identifier, (wal_end - '0/0')::bigint, \
            (SELECT greatest(wal_end, restart_lsn) - restart_lsn FROM pg_replication_slots WHERE slot_name = $1)::bigint, \
            EXISTS (SELECT FROM pg_publication WHERE pubname = $2), pg_is_in_recovery() \
        FROM pg_control_system(), (SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() \
            ELSE pg_current_wal_insert_lsn() END AS wal_end) wal";
    let row = client.query_one(sql, &[&name, &publication]).await.map_err(postgres::error)?;
    let number = |index: usize| -> Result<Option<u64>> {
        Ok(row.try_get::<_, Option<i64>>(index).map_err(postgres::error)?.map(i64::cast_unsigned))
    };
    let is_published: bool = row.try_get(3).map_err(postgres::error)?;
    let state = match slot {
        None => SlotState::Missing,
        Some(slot) if slot.is_lost => SlotState::Lost,
        Some(slot) if slot.is_active => SlotState::Active,
        Some(_) => SlotState::Inactive,
    };
    Ok(SlotStatus {
        state,
        log_id: number(0)?.unwrap_or(0).to_string(),
        log_end: number(1)?.unwrap_or(0),
        is_standby: row.try_get(4).map_err(postgres::error)?,
        confirmed: slot.map_or(0, |slot| slot.confirmed_lsn),
        wal_bytes: number(2)?,
        would_be_created: slot.is_none() && StartupMode::of(table) != StartupMode::Committed,
        missing_publication: (owns_publication(table) && !is_published).then_some(publication),
    })
}
