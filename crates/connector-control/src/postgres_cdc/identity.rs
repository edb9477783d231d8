//! Identifies a captured table by its name and the system identifier of its server, which standbys share.

use async_trait::async_trait;
use weir_database_client::postgres;
use weir_types::Result;
use weir_types::connector::TableIdentity;
use weir_types::graph::ConnectorSpec;

use super::{PostgresCdc, connect};
use crate::TableIdentifier;

#[async_trait]
impl TableIdentifier for PostgresCdc {
    async fn identify(&self, table: &ConnectorSpec) -> Result<TableIdentity> {
        let client = connect(table).await?;
        let mut identity = table.kind.identity(table);
        // A server may withhold its identifier, which an initial snapshot alone does not need.
        if let Ok(row) = client.query_one("SELECT system_identifier::text FROM pg_control_system()", &[]).await {
            let server: String = row.try_get(0).map_err(postgres::error)?;
            for dataset in &mut identity.0 {
                dataset.id = Some(format!("{server}/{}", dataset.name));
            }
        }
        client.release();
        Ok(identity)
    }
}
