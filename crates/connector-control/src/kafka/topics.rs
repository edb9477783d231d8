//! Creates the topics of a replicated database.

use weir_kafka_client::NewTopic;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Result};

/// Creates the topics that do not exist, with the broker's defaults. Those of upsert tables are compacted.
pub(crate) async fn create(table: &ConnectorSpec, names: &[String]) -> Result<()> {
    let client = super::clients::get(table)?;
    let settings: &[_] = if table.is_upsert() { &[("cleanup.policy", "compact")] } else { &[] };
    for name in names {
        match client.create_topic(&NewTopic { name, partitions: None, replicas: None, settings }).await {
            // A user who may not create topics can still write those that exist.
            Err(error) if matches!(error.code, Code::AlreadyExists | Code::PermissionDenied) => {}
            created => created?,
        }
    }
    Ok(())
}
