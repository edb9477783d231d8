//! Translates positions to the binlog of a server that has replaced the one that a source was reading.
//!
//! The new server must have exactly the position's transactions before one point of its binlog. A replica that preserves
//! the commit order has such a point, unless it was promoted while it lagged behind the source.

use std::collections::BTreeMap;

use weir_connector_kinds::cdc::TablePosition;
use weir_database_client::ConnectionSettings;
use weir_types::{Code, Result};

use super::gtids::{GtidPosition, GtidSet};
use super::server::{BinlogPosition, Connection, lost_log};
use super::start::after_gtids;

/// Translates the positions of tables that share a server.
pub struct PositionTranslator<'a> {
    settings: &'a ConnectionSettings,
    /// The results of earlier searches, each of which can read a whole file.
    found: BTreeMap<String, BinlogPosition>,
}

impl<'a> PositionTranslator<'a> {
    /// Creates a translator for the server with these settings.
    pub fn new(settings: &'a ConnectionSettings) -> Self {
        Self { settings, found: BTreeMap::new() }
    }

    /// Moves a position to the connection's server, unless it belongs to that server already.
    ///
    /// # Errors
    /// `OFFSET_TRUNCATED` if the server cannot continue exactly there.
    pub async fn translate(&mut self, connection: &mut Connection, position: &mut TablePosition) -> Result<()> {
        if connection.has_log_of(position) {
            return Ok(());
        }
        let gtids = check_history(connection, position).await?;
        if let Some(next) = gtids.next.clone()
            && position.changes_read > 0
        {
            // The transaction that has been read in part must be the next one on this server too.
            let mut through_next = gtids.executed.clone();
            through_next.insert(next);
            self.find(connection, &through_next).await?;
        }
        position.log = gtids.at(self.find(connection, &gtids.executed).await?);
        position.log_id = Some(connection.log_id());
        Ok(())
    }

    async fn find(&mut self, connection: &mut Connection, executed: &GtidSet) -> Result<BinlogPosition> {
        let gtids = executed.to_string();
        if let Some(found) = self.found.get(&gtids) {
            return Ok(*found);
        }
        let files = connection.binlog_files().await?;
        let end = connection.binlog_end().await?;
        let found =
            after_gtids(self.settings, connection, &files, end, &gtids).await.map_err(|error| match error.code {
                Code::InvalidArgument | Code::OffsetTruncated => lost_log(
                    "the new server's binlog does not begin with exactly the transactions that the job has read",
                )
                .with_detail(format!("The job has read {gtids}.")),
                _ => error,
            })?;
        self.found.insert(gtids, found);
        Ok(found)
    }
}

/// Checks, without reading the binlog, that a server can serve the position of another one. Returns the position's GTIDs.
pub(super) async fn check_history(connection: &mut Connection, position: &TablePosition) -> Result<GtidPosition> {
    let old = position.log_id.as_deref().unwrap_or_default();
    let new = connection.log_id();
    let foreign = || {
        lost_log(format!("the binlog position belongs to server {old}, not to server {new}"))
            .with_detail("A job follows a failover only between MySQL servers with gtid_mode = ON.")
    };
    if !connection.has_gtids() {
        return Err(foreign());
    }
    let [executed, purged] = connection.row("SELECT @@global.gtid_executed, @@global.gtid_purged").await?;
    let executed = GtidSet::parse(&executed)?;
    let gtids = match GtidPosition::of(&position.log) {
        Some(gtids) if position.changes_read == 0 || gtids.next.is_some() => gtids,
        _ => return Err(foreign()),
    };
    if !executed.includes(&gtids.executed) {
        return Err(lost_log(format!("server {new} lacks transactions that the job has read from server {old}")));
    }
    if !gtids.executed.includes(&GtidSet::parse(&purged)?) {
        return Err(lost_log(format!("server {new} has purged transactions that the job has not read")));
    }
    Ok(gtids)
}
