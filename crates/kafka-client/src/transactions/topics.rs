//! Detects topics that were deleted after a transaction had written to them. A coordinator commits such a transaction without an error.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use weir_types::Result;

use super::Prepared;
use crate::answers::TopicMetadata;
use crate::client::Client;
use crate::cluster::To;
use crate::failure::check;
use crate::fenced::disagreement;
use crate::topic::TopicId;

/// The name and the id of each topic that was written to.
type WrittenTopics = BTreeSet<(String, TopicId)>;

impl Client {
    /// Returns the names of the topics that were deleted or re-created after these transactions wrote to them.
    ///
    /// # Errors
    /// `UNAVAILABLE` if a broker cannot be reached, or if the brokers disagree. The caller should retry.
    pub async fn deleted_topics(&self, transactions: &[Prepared]) -> Result<BTreeSet<String>> {
        let written: WrittenTopics = transactions.iter().flat_map(|prepared| prepared.topics.clone()).collect();
        let mut names: Vec<&str> = written.iter().map(|(name, _)| name.as_str()).collect();
        names.dedup();
        if names.is_empty() {
            return Ok(BTreeSet::new());
        }
        // One broker is not enough, because a broker that is cut off from the controller still lists a deleted topic.
        self.try_avoid_fenced_brokers().await?;
        let brokers = self.cluster.known_brokers();
        let mut deleted = WrittenTopics::new();
        for view in self.survey(&brokers, Some(&names)).await?.into_values() {
            deleted.extend(missing(&written, view.topics)?);
        }
        if !deleted.is_empty() {
            // A broker may not know a new topic yet, so a topic counts as deleted only if no broker has it.
            for broker in brokers {
                let view = self.cluster.metadata_according_to(To::Broker(broker), Some(&names), false).await?;
                if missing(&written, view.topics)? != deleted {
                    return Err(disagreement("topics"));
                }
            }
        }
        Ok(deleted.into_iter().map(|(name, _)| name).collect())
    }
}

/// Returns the written topics that a broker does not report with the expected id.
fn missing(written: &WrittenTopics, reported: Vec<TopicMetadata>) -> Result<WrittenTopics> {
    let mut unconfirmed = written.clone();
    for TopicMetadata { code, name, id, .. } in reported {
        if code == ResponseError::UnknownTopicOrPartition.code() {
            continue;
        }
        if id.is_none() {
            check(code, || format!("topic '{name}' could not be described"))?;
        }
        // A broker that reports no ids cannot tell the topics apart.
        unconfirmed.retain(|(written, written_id)| *written != name || id.is_some_and(|id| id != *written_id));
    }
    Ok(unconfirmed)
}
