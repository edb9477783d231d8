//! Identifies the topics of a table by their ids, which do not depend on the addresses of the brokers.

use async_trait::async_trait;
use weir_connector_kinds::kafka::dataset;
use weir_connector_kinds::kafka::positions::Topics;
use weir_kafka_client::Topic;
use weir_types::connector::{Dataset, TableIdentity};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Result};

use super::{Kafka, clients};
use crate::TableIdentifier;

#[async_trait]
impl TableIdentifier for Kafka {
    async fn identify(&self, table: &ConnectorSpec) -> Result<TableIdentity> {
        let client = clients::unshared(table)?;
        let wanted = Topics::of(table).map_err(|refusal| *refusal.error)?;
        let identified =
            |topic: &Topic| Dataset { id: topic.id.map(|id| id.to_string()), ..dataset(table, &topic.name) };
        let Topics::Named(names) = &wanted else {
            let is_wanted = wanted.matcher()?;
            let topics = client.confirmed_topics(None, &is_wanted).await?;
            if topics.is_empty() {
                return Ok(table.kind.identity(table));
            }
            return Ok(TableIdentity(topics.iter().map(identified).collect()));
        };
        let mut datasets = Vec::new();
        for name in names {
            match client.describe(&[name.as_str()]).await {
                Ok(topics) => datasets.extend(topics.iter().map(identified)),
                // The brokers may create the topic when a sink first writes to it.
                Err(error) if error.code == Code::NotFound => {
                    let mut topic = dataset(table, name);
                    topic.set_missing();
                    datasets.push(topic);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(TableIdentity(datasets))
    }
}
