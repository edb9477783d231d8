//! Identifies a database table by its server, its database and its qualified name, as the server reports them.

use async_trait::async_trait;
use weir_connector_kinds::jdbc::subquery;
use weir_database_client::Dialect;
use weir_types::Result;
use weir_types::connector::TableIdentity;
use weir_types::graph::ConnectorSpec;

use super::{Jdbc, connect};
use crate::TableIdentifier;

#[async_trait]
impl TableIdentifier for Jdbc {
    async fn identify(&self, table: &ConnectorSpec) -> Result<TableIdentity> {
        let mut session = connect(table).await?;
        let name = session.describe_declared(table).await?.name;
        let query = match session.dialect() {
            Dialect::Postgres => "SELECT system_identifier || '/' || current_database() FROM pg_control_system()",
            Dialect::MySql => "SELECT CONCAT_WS('/', @@server_id, @@hostname, @@port, @@datadir)",
        };
        // If the server withholds its identity, the options must suffice.
        let server = session.strings(query).await.ok().and_then(|mut values| values.pop());
        session.close();
        let mut identity = table.kind.identity(table);
        if let ([dataset], None) = (identity.0.as_mut_slice(), subquery(table)) {
            dataset.id = server.map(|server| format!("{server}/{name}"));
        }
        Ok(identity)
    }
}
