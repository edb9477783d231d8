//! Tracks the parts of a position that depend on all earlier events: the order of columns, and the executed GTIDs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_connector_control::mysql_cdc::column_orders::{ColumnOrders, OrderChange};
use weir_connector_control::mysql_cdc::gtids::{GtidInterval, GtidPosition, GtidSet};
use weir_connector_control::mysql_cdc::server::{BinlogPosition, Connection};
use weir_connector_kinds::cdc::{LogPosition, TablePosition};
use weir_connector_kinds::mysql_cdc::TableFilter;
use weir_database_client::TableName;
use weir_types::Result;

use super::statements::original_of;

const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// The column orders of one capture's tables, and of the copies that online schema tools make of them.
pub(super) struct SchemaHistory {
    filter: TableFilter,
    orders: ColumnOrders,
    /// The orders already reflect the statements before this offset.
    since: u64,
}

impl SchemaHistory {
    pub(super) fn new(filter: TableFilter, position: &TablePosition) -> Self {
        Self { filter, orders: ColumnOrders::decode(&position.schema), since: position.log.offset }
    }

    pub(super) fn columns(&self, table: &TableName) -> Option<&[String]> {
        self.orders.get(table)
    }

    /// Applies the changes of the transaction after `boundary`. Returns the new schema if they concern the capture.
    pub(super) fn apply(
        &mut self,
        boundary: BinlogPosition,
        changes: &[(TableName, OrderChange)],
    ) -> Option<Arc<[u8]>> {
        if boundary.offset() < self.since {
            return None;
        }
        let mut is_changed = false;
        for (table, change) in changes {
            let database = table.schema.as_deref().unwrap_or_default();
            let is_captured = |name: &str| self.filter.has_table(database, name);
            if table.name.is_empty() || is_captured(&table.name) || original_of(&table.name).is_some_and(is_captured) {
                self.orders.apply(table, change);
                is_changed = true;
            }
        }
        is_changed.then(|| self.orders.encode())
    }
}

/// The GTIDs at the reader's last boundary.
///
/// If the start position has none, the tracker begins with the server's present set, and adds each transaction that is
/// read. The result is exact once the reader has passed all transactions of that set, and those that were committing.
pub(super) struct GtidTracker {
    position: GtidPosition,
    exact_from: u64,
    committing: GtidSet,
    refreshed_at: Instant,
}

impl GtidTracker {
    /// Returns `None` if the server has no GTIDs.
    pub(super) async fn start(connection: &mut Connection, from: &LogPosition) -> Result<Option<Self>> {
        if !connection.has_gtids() {
            return Ok(None);
        }
        let mut tracker = Self {
            position: GtidPosition::default(),
            exact_from: 0,
            committing: GtidSet::default(),
            refreshed_at: Instant::now(),
        };
        if let Some(known) = GtidPosition::of(from) {
            tracker.position.executed = known.executed;
        } else {
            let [owned] = connection.row("SELECT @@global.gtid_owned").await?;
            tracker.committing = GtidSet::parse(&owned)?;
            tracker.add_executed(connection).await?;
        }
        Ok(Some(tracker))
    }

    /// Catches up with transactions that were logged before the start position but were still committing then.
    pub(super) async fn refresh(&mut self, connection: &mut Connection) -> Result<()> {
        if !self.position.executed.includes(&self.committing) && self.refreshed_at.elapsed() >= REFRESH_INTERVAL {
            self.add_executed(connection).await?;
        }
        Ok(())
    }

    async fn add_executed(&mut self, connection: &mut Connection) -> Result<()> {
        let [executed] = connection.row("SELECT @@global.gtid_executed").await?;
        self.position.executed.merge(GtidSet::parse(&executed)?);
        self.exact_from = connection.binlog_end().await?.offset();
        self.refreshed_at = Instant::now();
        Ok(())
    }

    pub(super) fn begin(&mut self, transaction: GtidInterval) {
        self.position.next = Some(transaction);
    }

    pub(super) fn commit(&mut self) {
        if let Some(transaction) = self.position.next.take() {
            self.position.executed.insert(transaction);
        }
    }

    /// Returns the position of a boundary, with its GTIDs if they are known.
    pub(super) fn at(&self, boundary: BinlogPosition) -> LogPosition {
        let is_exact = boundary.offset() >= self.exact_from && self.position.executed.includes(&self.committing);
        if is_exact { self.position.at(boundary) } else { boundary.into() }
    }
}
