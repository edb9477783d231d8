//! Identifies a database table by the ids that its server reports.
//!
//! A PostgreSQL table has an OID, which a rename keeps and a new table of the same name does not have. MySQL reports only
//! the name and the time of creation.

use async_trait::async_trait;
use weir_connector_kinds::jdbc::subquery;
use weir_database_client::{Dialect, Session};
use weir_types::Result;
use weir_types::connector::TableIdentity;
use weir_types::graph::ConnectorSpec;

use super::{Jdbc, connect, release, reusable_session};
use crate::TableIdentifier;

#[async_trait]
impl TableIdentifier for Jdbc {
    async fn identify(&self, table: &ConnectorSpec) -> Result<TableIdentity> {
        let mut session = reusable_session(table).await?;
        let name = session.describe_declared(table).await?.name;
        let mut identity = table.kind.identity(table);
        if let ([dataset], None) = (identity.0.as_mut_slice(), subquery(table)) {
            let dialect = session.dialect();
            match dialect {
                Dialect::Postgres => {
                    let id = format!(
                        "SELECT system_identifier || '/' || d.oid || '/' || {}::regclass::oid
                         FROM pg_control_system(), pg_database d WHERE datname = current_database()",
                        dialect.literal(&dialect.quote_table(&name))
                    );
                    dataset.id = reported(&mut session, &id).await;
                    let started = "SELECT extract(epoch FROM pg_postmaster_start_time())::text";
                    dataset.server = reported(&mut session, started).await;
                }
                Dialect::MySql => {
                    let server = "SELECT CONCAT_WS('/', @@server_id, @@hostname, @@port, @@datadir)";
                    dataset.id = reported(&mut session, server).await.map(|server| format!("{server}/{name}"));
                    dataset.server = reported(&mut session, "SELECT @@server_uuid").await;
                    // ALTER TABLE changes this time too, and only an upsert table can safely be written again.
                    if table.kind.writes_upserts(table) {
                        let created = format!(
                            "SELECT CONCAT(UNIX_TIMESTAMP(CREATE_TIME)) FROM information_schema.TABLES
                             WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
                            dialect.literal(name.schema.as_deref().unwrap_or_default()),
                            dialect.literal(&name.name)
                        );
                        dataset.created = reported(&mut session, &created).await;
                    }
                }
            }
        }
        release(session);
        Ok(identity)
    }

    async fn is_empty(&self, table: &ConnectorSpec) -> Result<bool> {
        let mut session = connect(table).await?;
        let name = session.describe_declared(table).await?.name;
        let query = format!("SELECT 'row' FROM {} LIMIT 1", session.dialect().quote_table(&name));
        let rows = session.strings(&query).await?;
        session.close();
        Ok(rows.is_empty())
    }
}

/// Returns the value of a query, or `None` if the server withholds it or does not have it.
async fn reported(session: &mut Session, query: &str) -> Option<String> {
    session.strings(query).await.ok()?.pop()
}
