//! Checks whether a replication slot can still serve the positions of snapshots.
//!
//! PostgreSQL does not reject a position that a slot has passed. It starts at the slot's position, and skips the changes
//! in between.

use async_trait::async_trait;
use weir_connector_kinds::cdc::{CopyProgress, TablePosition};
use weir_connector_kinds::postgres_cdc::SLOT_NAME;
use weir_connector_kinds::unlogged::resyncs_automatically;
use weir_database_client::postgres::replication::format_lsn;
use weir_database_client::postgres::{self, Connection};
use weir_types::input::{InputStatus, SlotState, SlotStatus};
use weir_types::snapshot::SplitPosition;
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::{PostgresCdc, catalog, connect, slots};
use crate::{Reads, RetentionInspector};

#[async_trait]
impl RetentionInspector for PostgresCdc {
    async fn statuses(&self, source: &Reads<'_>, snapshots: &[Vec<SplitPosition>]) -> Result<Vec<InputStatus>> {
        let table = source.table;
        if table.kind.is_bounded(table) {
            return Ok(vec![InputStatus::default(); snapshots.len()]);
        }
        let name = table.required(SLOT_NAME)?;
        let client = connect(table).await?;
        let slot = slots::status(&client, table).await?;
        let limits = limits(&client, name).await?;
        let mut statuses = Vec::new();
        for splits in snapshots {
            let position =
                TablePosition::from_split(splits.first().ok_or_else(|| Error::internal("a CDC source has no split"))?)?;
            let wal_bytes = Some(slot.log_end.saturating_sub(position.log.offset));
            let mut lost = loss(name, &slot, &position);
            let mut warning = limits.warning.clone();
            if lost.is_none()
                && let Err(error) = catalog::check_published(&client, table, &position.table_ids).await
            {
                if !matches!(error.code, Code::NotFound | Code::InvalidArgument) {
                    return Err(error);
                }
                // A job that restarts halts a dropped table, and a resync follows the change or explains the failure.
                if error.code == Code::NotFound && resyncs_automatically(table) {
                    warning = Some(error.message);
                } else {
                    lost = Some(error.message);
                }
            }
            statuses.push(InputStatus { lost, wal_bytes, warning, ..limits.clone() });
        }
        client.release();
        Ok(statuses)
    }
}

/// Returns the reason why a slot cannot serve a position, if there is one.
fn loss(name: &str, slot: &SlotStatus, position: &TablePosition) -> Option<String> {
    if let Some(log_id) = position.log_id.as_ref().filter(|log_id| **log_id != slot.log_id) {
        return Some(format!("the server's system identifier is {}, but the snapshot's is {log_id}", slot.log_id));
    }
    let lsn = format_lsn(position.log.offset);
    match slot.state {
        SlotState::Missing => Some(format!("replication slot {name} does not exist")),
        SlotState::Lost => Some(format!("the server has invalidated replication slot {name}")),
        // The source has emitted nothing, and starts with a new copy of the table.
        _ if position.copy == CopyProgress::NotStarted => None,
        _ if position.log.offset < slot.confirmed => Some(format!(
            "replication slot {name} has moved to {}, past the snapshot's {lsn}",
            format_lsn(slot.confirmed)
        )),
        _ if position.log.offset > slot.log_end && !slot.is_standby => {
            Some(format!("the server's WAL ends at {}, before the snapshot's {lsn}", format_lsn(slot.log_end)))
        }
        _ => None,
    }
}

/// Reports when `idle_replication_slot_timeout` invalidates a slot, and warns if less than a quarter of
/// `max_slot_wal_keep_size` is left.
async fn limits(client: &Connection, name: &str) -> Result<InputStatus> {
    // `inactive_since` is read through JSON, because it does not exist before PostgreSQL 17.
    let sql = "SELECT (1000 * (extract(epoch FROM (to_jsonb(s) ->> 'inactive_since')::timestamptz) + \
                (SELECT nullif(setting::int, 0) FROM pg_settings WHERE name = 'idle_replication_slot_timeout')))::bigint, \
            CASE WHEN 4 * safe_wal_size < pg_size_bytes(current_setting('max_slot_wal_keep_size')) \
                THEN pg_size_pretty(greatest(safe_wal_size, 0)) END \
        FROM pg_replication_slots s WHERE slot_name = $1";
    let Some(row) = client.query_opt(sql, &[&name]).await.map_err(postgres::error)? else {
        return Ok(InputStatus::default());
    };
    let expires_at: Option<i64> = row.try_get(0).map_err(postgres::error)?;
    let headroom: Option<&str> = row.try_get(1).map_err(postgres::error)?;
    let warning = headroom
        .map(|size| format!("replication slot {name} exceeds max_slot_wal_keep_size after another {size} of WAL"));
    Ok(InputStatus { expires_at: expires_at.map(|at| Millis(at.cast_unsigned())), warning, ..InputStatus::default() })
}
