//! The committed offsets of consumer groups. The client never joins a group.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;
use weir_types::Result;

use crate::answers;
use crate::client::{Client, by_topic, each};
use crate::cluster::{Coordinated, topic_name};
use crate::failure::check;
use crate::reader::Position;
use crate::topic::{TopicId, TopicPartition};

type Positions = BTreeMap<TopicPartition, Position>;

impl Client {
    /// Returns the offsets that a consumer group has committed. Partitions without one are omitted.
    ///
    /// # Errors
    /// `UNAVAILABLE` if no broker responds.
    pub async fn committed(&self, group: &str, partitions: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, i64>> {
        let positions = self.committed_positions(group, partitions).await?;
        Ok(positions.into_iter().map(|(partition, position)| (partition, position.offset)).collect())
    }

    /// Like [`Client::committed`], with the leader epoch of each offset.
    ///
    /// # Errors
    /// `UNAVAILABLE` if no broker responds.
    pub async fn committed_positions(&self, group: &str, partitions: &[TopicPartition]) -> Result<Positions> {
        let topics = by_topic(partitions.iter(), |partition| partition.partition);
        let topic = |(name, numbers)| {
            OffsetFetchRequestTopic::default().with_name(topic_name(name)).with_partition_indexes(numbers)
        };
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(StrBytes::from_string(group.to_owned())))
            .with_topics(Some(topics.into_iter().map(topic).collect()));
        let what = || format!("could not fetch the offsets of group '{group}'");
        let mut retry = self.cluster.retry();
        loop {
            let asked = async {
                let to = self.cluster.coordinator(Coordinated::Group, group).await?;
                let (code, answer) = self.cluster.ask(to, (3, 7), &request, answers::committed).await?;
                check(code, what)?;
                let mut found = BTreeMap::new();
                for (partition, committed) in each(answer, |committed| committed.partition) {
                    check(committed.code, what)?;
                    if committed.offset >= 0 {
                        let position = self.position_of(&partition, &committed);
                        found.insert(partition, position);
                    }
                }
                Ok(found)
            };
            match asked.await {
                Ok(found) => return Ok(found),
                Err(error) => retry.after(error).await?,
            }
        }
    }

    fn position_of(&self, partition: &TopicPartition, committed: &answers::Committed) -> Position {
        // An epoch above the leader's was copied from another log. A reader would wait for it forever.
        let current = self.leader_epoch(partition);
        let leader_epoch = committed.epoch.filter(|epoch| current.is_none_or(|current| *epoch <= current));
        // Consumers also commit the leader's epoch with an offset that they have only looked up.
        Position { offset: committed.offset, leader_epoch, is_epoch_inferred: true, topic_id: None }
    }

    /// Commits the offsets to read next to a consumer group without members. Partitions that do not exist are skipped.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the group has members.
    pub async fn commit(&self, group: &str, offsets: &BTreeMap<TopicPartition, i64>) -> Result<()> {
        let positions = offsets.iter().map(|(partition, offset)| (partition.clone(), Position::at(*offset)));
        self.commit_positions(group, &positions.collect()).await
    }

    /// Like [`Client::commit`], with the leader epoch of each offset. Positions in a deleted topic are skipped, even if another topic
    /// has its name now.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the group has members.
    pub async fn commit_positions(&self, group: &str, positions: &Positions) -> Result<()> {
        let mut retry = self.cluster.retry();
        loop {
            match self.try_commit(group, positions).await {
                Ok(()) => return Ok(()),
                Err(error) => retry.after(error).await?,
            }
        }
    }

    async fn try_commit(&self, group: &str, positions: &Positions) -> Result<()> {
        let ids = self.current_topic_ids(positions).await?;
        let current = positions
            .iter()
            .filter(|(partition, position)| position.topic_id.is_none_or(|id| ids.get(&*partition.topic) == Some(&id)));
        let topics = by_topic(current.map(|(partition, _)| partition), |partition| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(partition.partition)
                .with_committed_offset(positions[partition].offset)
                .with_committed_leader_epoch(positions[partition].leader_epoch.unwrap_or(-1))
                .with_committed_metadata(Some(StrBytes::new()))
        });
        if topics.is_empty() {
            return Ok(());
        }
        let topic = |(name, partitions)| {
            OffsetCommitRequestTopic::default().with_name(topic_name(name)).with_partitions(partitions)
        };
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(StrBytes::from_string(group.to_owned())))
            .with_topics(topics.into_iter().map(topic).collect());
        let to = self.cluster.coordinator(Coordinated::Group, group).await?;
        let answer = self.cluster.ask(to, (3, 8), &request, |fields, _| answers::codes(fields)).await?;
        each(answer, |(number, _)| *number).try_for_each(|(partition, (_, code))| {
            if code == ResponseError::UnknownTopicOrPartition.code() {
                return Ok(());
            }
            check(code, || format!("offsets of {partition} could not be committed to group '{group}'"))
        })
    }

    /// Looks up the topics of the positions that have a topic id. Deleted topics are omitted.
    async fn current_topic_ids(&self, positions: &Positions) -> Result<BTreeMap<String, TopicId>> {
        let identified = positions.iter().filter(|(_, position)| position.topic_id.is_some());
        let mut names: Vec<&str> = identified.map(|(partition, _)| &*partition.topic).collect();
        names.dedup();
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let topics = self.cluster.refresh(Some(&names), false).await?;
        Ok(topics.into_iter().filter_map(|topic| Some((topic.name, topic.id?))).collect())
    }
}
