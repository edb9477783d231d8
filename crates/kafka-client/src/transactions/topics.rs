//! Detects topics that were deleted after a transaction had written to them. A coordinator commits such a transaction without an error.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use weir_types::Result;

use super::Prepared;
use crate::answers::TopicMetadata;
use crate::client::Client;
use crate::cluster::To;
use crate::failure::check;
use crate::topic::TopicId;

impl Client {
    /// Returns the names of the topics that were deleted or re-created after these transactions wrote to them.
    ///
    /// # Errors
    /// `UNAVAILABLE` if a broker cannot be reached. The caller should retry.
    pub async fn deleted_topics(&self, transactions: &[Prepared]) -> Result<BTreeSet<String>> {
        let written = transactions.iter().flat_map(|prepared| &prepared.topics);
        let mut unconfirmed: BTreeSet<(String, TopicId)> = written.map(|(name, id)| (name.clone(), *id)).collect();
        self.confirm_topics(To::Anybody, &mut unconfirmed).await?;
        if !unconfirmed.is_empty() {
            // A broker may not know a new topic yet, but the one that accepted the records does.
            let mut failure = None;
            for broker in self.cluster.brokers().await? {
                failure = self.confirm_topics(To::Broker(broker), &mut unconfirmed).await.err().or(failure);
            }
            if !unconfirmed.is_empty() {
                failure.map_or(Ok(()), Err)?;
            }
        }
        Ok(unconfirmed.into_iter().map(|(name, _)| name).collect())
    }

    /// Removes from `unconfirmed` each topic that the broker reports with the expected id.
    async fn confirm_topics(&self, broker: To, unconfirmed: &mut BTreeSet<(String, TopicId)>) -> Result<()> {
        let mut names: Vec<&str> = unconfirmed.iter().map(|(name, _)| name.as_str()).collect();
        names.dedup();
        if names.is_empty() {
            return Ok(());
        }
        let topics = self.cluster.metadata_according_to(broker, Some(&names), false).await?.topics;
        for TopicMetadata { code, name, id, .. } in topics {
            if code == ResponseError::UnknownTopicOrPartition.code() {
                continue;
            }
            if id.is_none() {
                check(code, || format!("topic '{name}' could not be described"))?;
            }
            // A broker that reports no ids cannot tell the topics apart.
            unconfirmed.retain(|(written, written_id)| *written != name || id.is_some_and(|id| id != *written_id));
        }
        Ok(())
    }
}
