//! Identifies a local file or directory by its path without symbolic links. Object stores report no ids.

use async_trait::async_trait;
use weir_connector_kinds::filesystem::{location, path};
use weir_types::Result;
use weir_types::connector::TableIdentity;
use weir_types::graph::ConnectorSpec;
use weir_types::location::Location;

use crate::{TableIdentifier, blocking, bounds};

pub(super) struct PathResolver;

#[async_trait]
impl TableIdentifier for PathResolver {
    async fn identify(&self, table: &ConnectorSpec) -> Result<TableIdentity> {
        let mut identity = table.kind.identity(table);
        let Location::Local(path) = location(path(table)?)? else { return Ok(identity) };
        let table = table.clone();
        let resolved = blocking(move || bounds::check(&table).map(|()| std::fs::canonicalize(path))).await?;
        for dataset in &mut identity.0 {
            match &resolved {
                Ok(path) => dataset.id = Some(path.display().to_string()),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => dataset.set_missing(),
                Err(_) => {}
            }
        }
        Ok(identity)
    }
}
