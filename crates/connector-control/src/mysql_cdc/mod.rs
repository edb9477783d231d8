//! The JobManager code of `mysql-cdc`, and the descriptions of servers and tables that its source also uses.

pub mod column;
pub mod column_orders;
pub mod failover;
pub mod fingerprint;
pub mod gtids;
mod identity;
pub mod server;
mod start;
pub mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use weir_connector_kinds::cdc::{CopyProgress, CopyScope, LogPosition, TablePosition};
use weir_connector_kinds::mysql_cdc::{StartupMode, TIME_ZONE, TableFilter};
use weir_connector_kinds::unlogged::TableAudit;
use weir_database_client::{ConnectionSettings, Dialect};
use weir_types::graph::ConnectorSpec;
use weir_types::input::InputStatus;
use weir_types::snapshot::SplitPosition;
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use self::column_orders::ColumnOrders;
use self::gtids::GtidPosition;
use self::server::{BinlogPosition, Connection, EventStream, FIRST_EVENT};
use self::table::TableSchema;
use crate::{
    Capabilities, DiscoveredSplits, NewSource, Reads, Registration, RetentionInspector, SplitEnumerator, bounds,
    secrets,
};

pub(crate) const REGISTRATION: Registration = Registration {
    capabilities: |_| Capabilities {
        splits: Some(Arc::new(MySqlControl)),
        retention: Some(Arc::new(MySqlControl)),
        identity: Some(Arc::new(MySqlControl)),
        ..Capabilities::default()
    },
    discovery_interval: |_| None,
    replication_slot: |_| None,
};

/// The time limit for checking the tables and finding the start position, which may read one binlog file.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(120);

struct MySqlControl;

fn settings(table: &ConnectorSpec) -> Result<ConnectionSettings> {
    bounds::check(table)?;
    ConnectionSettings::from_host_options(Dialect::MySql, &secrets::resolved(table)?)
}

#[async_trait]
impl SplitEnumerator for MySqlControl {
    async fn splits(&self, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
        let discovery = tokio::time::timeout(DISCOVERY_TIMEOUT, discover(source)).await;
        discovery.map_err(|_| Error::unavailable("the MySQL server did not respond in time"))?
    }
}

async fn discover(source: &NewSource<'_>) -> Result<DiscoveredSplits> {
    let connector = &source.spec.connector;
    let mode = StartupMode::of(connector)?;
    let is_copied = matches!(mode, StartupMode::Initial | StartupMode::Snapshot);
    let settings = settings(connector)?;
    let mut connection = Connection::open(&settings).await?;
    let names = table::list(&mut connection, &TableFilter::of(connector)?).await?;
    if names.is_empty() {
        let pattern = format!("{}.{}", connector.required("database-name")?, connector.required("table-name")?);
        return Err(Error::not_found(format!("no MySQL table matches {pattern}"))
            .with_hint("Check 'database-name' and 'table-name', and that the user has the SELECT privilege."));
    }
    let mut warnings = Vec::new();
    let mut schemas = Vec::new();
    for name in &names {
        let schema = TableSchema::load(&mut connection, name, source.spec).await?;
        if is_copied {
            schema.check_key()?;
        }
        if mode == StartupMode::Initial {
            table::check_engine(&mut connection, name).await?;
        }
        if mode != StartupMode::Snapshot {
            warnings.extend(table::cascade_warning(&mut connection, name).await?);
        }
        schemas.push(schema);
    }
    let roundings = schemas.iter().flat_map(|schema| schema.rounding_warnings(source.spec));
    warnings.extend(BTreeSet::from_iter(roundings));
    let is_in_other_zone = "SELECT NOT CONVERT_TZ(NOW(), '+00:00', @@global.time_zone) <=> NOW()";
    if connector.text(TIME_ZONE).is_none()
        && schemas.iter().any(|schema| schema.depends_on_time_zone(source.spec))
        && connection.number(is_in_other_zone).await? == 1
    {
        warnings
            .push(format!("TIMESTAMP values are read in UTC, which is not the server's time zone: set '{TIME_ZONE}'"));
    }
    let mut position = TablePosition {
        log_id: None,
        table_ids: fingerprint::of(&schemas),
        log: LogPosition::default(),
        changes_read: 0,
        copy: if is_copied { CopyProgress::NotStarted } else { CopyProgress::Complete },
        audit: TableAudit::default(),
        schema: Arc::default(),
        scope: CopyScope::default(),
    };
    if mode != StartupMode::Snapshot {
        connection.check_logging(&names).await?;
        if let Some([restored]) = source.restored_splits
            && GtidPosition::of(&TablePosition::from_split(restored)?.log).is_some()
        {
            // The position is valid on other servers too, so it must not be discarded for belonging to another log.
            return Ok(DiscoveredSplits { warnings, ..vec![restored.clone()].into() });
        }
        // The start position of a restored source is unused, and may have been purged long ago.
        let mode = if source.restored_splits.is_some() { StartupMode::Latest } else { mode };
        position.log = start::position(&settings, &connection.binlog_files().await?, mode, &mut warnings).await?.into();
        position.log_id = Some(connection.log_id());
        if matches!(mode, StartupMode::Initial | StartupMode::Latest) {
            let orders = ColumnOrders::of(&schemas);
            if orders == table::column_orders(&mut connection, &names, source.spec).await? {
                position.schema = orders.encode();
            }
        }
    }
    Ok(DiscoveredSplits { warnings, ..DiscoveredSplits::from(vec![position.to_split()?]) })
}

#[async_trait]
impl RetentionInspector for MySqlControl {
    async fn statuses(&self, source: &Reads<'_>, snapshots: &[Vec<SplitPosition>]) -> Result<Vec<InputStatus>> {
        let mut statuses = vec![InputStatus::default(); snapshots.len()];
        if source.table.kind.is_bounded(source.table) {
            return Ok(statuses);
        }
        let settings = settings(source.table)?;
        let mut connection = Connection::open(&settings).await?;
        let mut checked_files = BTreeMap::<_, Option<String>>::new();
        let files = connection.binlog_files().await?;
        let now = connection.number("SELECT UNIX_TIMESTAMP()").await?;
        for (status, splits) in statuses.iter_mut().zip(snapshots) {
            let Some(split) = splits.first() else { continue };
            let position = TablePosition::from_split(split)?;
            if !connection.has_log_of(&position) {
                status.lost = loss(failover::check_history(&mut connection, &position).await)?;
                continue;
            }
            if position.copy == CopyProgress::NotStarted {
                continue;
            }
            let log = BinlogPosition::from(&position.log);
            status.lost = files.name_at(log).err().map(|error| error.message);
            if status.lost.is_none() {
                let file = (log.file, log.file_created);
                status.lost = match checked_files.get(&file) {
                    Some(lost) => lost.clone(),
                    None => file_loss(&settings, log).await?,
                };
                checked_files.insert(file, status.lost.clone());
            }
            // A file expires by the time of its last write, and the newest file will be written again.
            let is_newest = files.all().last().is_some_and(|file| file.number == log.file);
            let written = if is_newest { now } else { u64::from(log.time) };
            if status.lost.is_none() && written > 0 {
                let expiry = |seconds| Millis(written.saturating_add(seconds).saturating_mul(1000));
                status.expires_at = connection.retention_seconds().map(expiry);
            }
        }
        Ok(statuses)
    }
}

/// Returns why a position's file cannot be read, if it cannot. After a reset of the binlog, another file has its name.
async fn file_loss(settings: &ConnectionSettings, at: BinlogPosition) -> Result<Option<String>> {
    loss(EventStream::open(settings, BinlogPosition { position: FIRST_EVENT, ..at }).await)
}

fn loss<T>(check: Result<T>) -> Result<Option<String>> {
    match check {
        Ok(_) => Ok(None),
        Err(error) if error.code == Code::OffsetTruncated => Ok(Some(error.message)),
        Err(error) => Err(error),
    }
}
