//! The client for a Kafka cluster, with topic administration and offset lookups.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest, ListOffsetsRequest};
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;
use weir_types::{Code, Error, Result};

use crate::answers::{self, TopicMetadata, Topics};
use crate::cluster::{Cluster, To, topic_name};
use crate::config::Config;
use crate::failure::check;
use crate::topic::{NewTopic, OffsetAt, Topic, TopicPartition};

/// The special ListOffsets timestamps for the end and the start of a partition.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// How long to wait for a broker to auto-create a topic.
const CREATED_WITHIN: Duration = Duration::from_secs(5);

/// The resource type of a broker in `DescribeConfigs`.
const BROKER: i8 = 4;
/// The resource type of a topic in `DescribeConfigs`.
const TOPIC: i8 = 2;

/// A client for a Kafka cluster. Clones share connections.
#[derive(Clone)]
pub struct Client {
    pub(crate) cluster: Arc<Cluster>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("config", self.config()).finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client that connects on first use.
    pub fn new(config: Config) -> Self {
        Self { cluster: Arc::new(Cluster::new(config)) }
    }

    /// Returns the client's configuration.
    pub fn config(&self) -> &Config {
        &self.cluster.config
    }

    /// Returns the addresses that the brokers advertise, as `host:port`.
    ///
    /// # Errors
    /// `UNAVAILABLE` if no broker answers. The request is not retried.
    pub async fn broker_addresses(&self) -> Result<Vec<String>> {
        self.cluster.broker_addresses().await
    }

    /// Returns all non-internal topics, sorted by name.
    ///
    /// # Errors
    /// `UNAVAILABLE` if no broker responds.
    pub async fn topics(&self) -> Result<Vec<Topic>> {
        let mut topics = self.metadata(None, false).await?;
        topics.retain(|topic| !topic.is_internal);
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics.into_iter().map(topic).collect())
    }

    /// Describes the named topics, in the given order.
    ///
    /// # Errors
    /// `NOT_FOUND` if a topic does not exist.
    pub async fn describe(&self, topics: &[&str]) -> Result<Vec<Topic>> {
        let found = self.metadata(Some(topics), false).await?;
        let by_name: BTreeMap<String, Topic> =
            found.into_iter().map(|found| (found.name.clone(), topic(found))).collect();
        let named = |name: &&str| {
            by_name.get(*name).cloned().ok_or_else(|| Error::not_found(format!("topic '{name}' does not exist")))
        };
        topics.iter().map(named).collect()
    }

    /// Fetches topic metadata, retrying until all topics are usable.
    pub(crate) async fn metadata(&self, topics: Option<&[&str]>, creates: bool) -> Result<Vec<TopicMetadata>> {
        let mut retry = self.cluster.retry();
        // A broker that auto-creates a topic reports it as unknown at first.
        let created_until = Instant::now() + if creates { CREATED_WITHIN } else { Duration::ZERO };
        loop {
            let usable = |found: Vec<TopicMetadata>| {
                let check =
                    |topic: &TopicMetadata| check(topic.code, || format!("topic '{}' cannot be used", topic.name));
                found.iter().try_for_each(check).map(|()| found)
            };
            match self.cluster.refresh(topics, creates).await.and_then(usable) {
                Ok(found) => return Ok(found),
                Err(error) if error.code == Code::NotFound && Instant::now() < created_until => {
                    retry.after(Error { code: Code::Unavailable, ..error }).await?;
                }
                Err(error) => retry.after(error).await?,
            }
        }
    }

    /// Resolves `at` to an offset in each partition.
    ///
    /// # Errors
    /// `NOT_FOUND` if a partition does not exist.
    pub async fn offsets(&self, partitions: &[TopicPartition], at: OffsetAt) -> Result<BTreeMap<TopicPartition, i64>> {
        let timestamp = match at {
            OffsetAt::Earliest => EARLIEST,
            OffsetAt::Latest | OffsetAt::HighWatermark => LATEST,
            OffsetAt::Timestamp(ms) => ms.max(0),
        };
        // With `read_committed`, a broker ignores everything after the oldest open transaction, also when it searches by time.
        let read_committed = at == OffsetAt::Latest && self.config().read_committed;
        let mut offsets = self.offsets_of(partitions, timestamp, read_committed).await?;
        // An offset of -1 means that no record is at or after the timestamp, so use the latest offset.
        let behind: Vec<TopicPartition> =
            offsets.iter().filter(|(_, offset)| **offset < 0).map(|(partition, _)| partition.clone()).collect();
        if !behind.is_empty() {
            offsets.extend(self.offsets_of(&behind, LATEST, read_committed).await?);
        }
        Ok(offsets)
    }

    /// Returns the leader epoch of a partition according to the latest lookup, if the brokers report one.
    pub fn leader_epoch(&self, partition: &TopicPartition) -> Option<i32> {
        self.cluster.reported_leader(partition).ok()?.epoch
    }

    async fn offsets_of(
        &self,
        partitions: &[TopicPartition],
        timestamp: i64,
        read_committed: bool,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let mut found = BTreeMap::new();
        let mut retry = self.cluster.retry();
        loop {
            let missing: Vec<_> = partitions.iter().filter(|partition| !found.contains_key(*partition)).collect();
            if missing.is_empty() {
                return Ok(found);
            }
            let asked = match self.cluster.by_leader(&missing).await {
                Ok(groups) => self.offsets_by(&groups, timestamp, read_committed).await,
                Err(error) => Err(error),
            };
            match asked {
                Ok(more) if more.is_empty() => return Err(Error::internal("the requested offsets were not returned")),
                Ok(more) => found.extend(more),
                Err(error) => {
                    missing.iter().for_each(|partition| self.cluster.forget_leaders(&partition.topic));
                    retry.after(error).await?;
                }
            }
        }
    }

    /// Sends one ListOffsets request to each leader.
    async fn offsets_by(
        &self,
        groups: &BTreeMap<i32, Vec<&TopicPartition>>,
        timestamp: i64,
        read_committed: bool,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let mut found = BTreeMap::new();
        for (leader, partitions) in groups {
            let topics = by_topic(partitions.iter().copied(), |partition| {
                // The epoch makes a broker reject the request if it has missed an election.
                let epoch = self.leader_epoch(partition);
                ListOffsetsPartition::default()
                    .with_partition_index(partition.partition)
                    .with_current_leader_epoch(epoch.unwrap_or(-1))
                    .with_timestamp(timestamp)
            });
            let topic = |(name, partitions)| {
                ListOffsetsTopic::default().with_name(topic_name(name)).with_partitions(partitions)
            };
            let request = ListOffsetsRequest::default()
                .with_replica_id((-1).into())
                .with_isolation_level(read_committed.into())
                .with_topics(topics.into_iter().map(topic).collect());
            let answer = self.cluster.ask(To::Broker(*leader), (2, 7), &request, answers::offsets).await?;
            for (partition, (_, code, offset)) in each(answer, |(number, ..)| *number) {
                check(code, || format!("could not list the offsets of {partition}"))?;
                found.insert(partition, offset);
            }
        }
        Ok(found)
    }

    /// Creates a topic and waits until its partitions are writable.
    ///
    /// # Errors
    /// `ALREADY_EXISTS` if the topic exists.
    pub async fn create_topic(&self, topic: &NewTopic<'_>) -> Result<()> {
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let setting = |(name, value): &(&str, &str)| {
            CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
        };
        let wanted = CreatableTopic::default()
            .with_name(topic_name(topic.name))
            .with_num_partitions(topic.partitions.unwrap_or(-1))
            .with_replication_factor(topic.replicas.unwrap_or(-1))
            .with_configs(topic.settings.iter().map(setting).collect());
        let timeout_ms = self.config().patience.request.as_millis().try_into().unwrap_or(i32::MAX);
        let request = CreateTopicsRequest::default().with_topics(vec![wanted]).with_timeout_ms(timeout_ms);
        let mut retry = self.cluster.retry();
        loop {
            let asked = async {
                let to = self.cluster.controller().await?;
                let created = self.cluster.ask(to, (4, 4), &request, |fields, _| answers::created(fields)).await?;
                created.into_iter().try_for_each(|(code, message)| {
                    check(code, || format!("topic '{}' could not be created", topic.name))
                        .map_err(|error| if message.is_empty() { error } else { error.with_detail(message) })
                })
            };
            match asked.await {
                Ok(()) => break,
                Err(error) => retry.after(error).await?,
            }
        }
        loop {
            // A broker may learn of the new topic slightly later than the controller.
            let found = self.cluster.refresh(Some(&[topic.name]), false).await;
            let is_ready =
                |found: &TopicMetadata| found.code == 0 && found.partitions.iter().all(|(_, leader)| *leader >= 0);
            match found {
                Ok(found) if found.iter().all(is_ready) => return Ok(()),
                Ok(_) => retry.after(Error::unavailable(format!("topic '{}' has no leaders yet", topic.name))).await?,
                Err(error) => retry.after(error).await?,
            }
        }
    }

    /// Deletes a topic.
    ///
    /// # Errors
    /// `NOT_FOUND` if the topic does not exist.
    pub async fn delete_topic(&self, name: &str) -> Result<()> {
        let timeout_ms = self.config().patience.request.as_millis().try_into().unwrap_or(i32::MAX);
        let request =
            DeleteTopicsRequest::default().with_topic_names(vec![topic_name(name)]).with_timeout_ms(timeout_ms);
        let mut retry = self.cluster.retry();
        loop {
            let asked = async {
                let to = self.cluster.controller().await?;
                let codes = self.cluster.ask(to, (1, 3), &request, |fields, _| answers::deleted(fields)).await?;
                codes.into_iter().try_for_each(|code| check(code, || format!("topic '{name}' could not be deleted")))
            };
            match asked.await {
                Ok(()) => {
                    self.cluster.forget_leaders(name);
                    return Ok(());
                }
                Err(error) => retry.after(error).await?,
            }
        }
    }

    /// Returns the age in milliseconds at which a topic's records are deleted, or `None` if they never are or the user may
    /// not read the topic's settings.
    ///
    /// # Errors
    /// `UNAVAILABLE` if no broker responds.
    pub async fn retention_ms(&self, topic: &str) -> Result<Option<u64>> {
        Ok(match self.topic_settings(topic, ["cleanup.policy", "retention.ms"]).await? {
            [Some(policy), Some(retention)] if policy.contains("delete") => retention.parse().ok(),
            _ => None,
        })
    }

    /// Returns whether a topic's cleanup policy includes compaction, or `None` if the user may not read its settings.
    ///
    /// # Errors
    /// `UNAVAILABLE` if no broker responds.
    pub async fn is_compacted(&self, topic: &str) -> Result<Option<bool>> {
        let [policy] = self.topic_settings(topic, ["cleanup.policy"]).await?;
        Ok(policy.map(|policy| policy.contains("compact")))
    }

    async fn topic_settings<const N: usize>(
        &self,
        topic: &str,
        keys: [&'static str; N],
    ) -> Result<[Option<String>; N]> {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(StrBytes::from_string(topic.to_owned()))
            .with_configuration_keys(Some(keys.map(StrBytes::from_static_str).to_vec()));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let found = self.cluster.ask(To::Anybody, (1, 2), &request, |fields, _| answers::settings(fields)).await?;
        let settings: BTreeMap<_, _> = found.into_iter().flat_map(|(_, settings)| settings).collect();
        Ok(keys.map(|key| settings.get(key).cloned()))
    }

    /// Returns a broker setting such as `transaction.max.timeout.ms`, or `None` if it does not exist or the user may
    /// not read it.
    ///
    /// # Errors
    /// `UNAVAILABLE` if no broker responds.
    pub async fn broker_setting(&self, name: &str) -> Result<Option<String>> {
        let mut retry = self.cluster.retry();
        loop {
            let asked = async {
                let brokers = self.cluster.brokers().await?;
                let broker = *brokers.first().ok_or_else(|| Error::unavailable("no broker is known"))?;
                let resource = DescribeConfigsResource::default()
                    .with_resource_type(BROKER)
                    .with_resource_name(StrBytes::from_string(broker.to_string()))
                    .with_configuration_keys(Some(vec![StrBytes::from_string(name.to_owned())]));
                let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
                self.cluster.ask(To::Broker(broker), (1, 2), &request, |fields, _| answers::settings(fields)).await
            };
            match asked.await {
                Ok(found) => {
                    let settings = found.into_iter().filter(|(code, _)| *code == 0).flat_map(|(_, settings)| settings);
                    return Ok(settings.into_iter().find(|(known, _)| known == name).map(|(_, value)| value));
                }
                Err(error) => retry.after(error).await?,
            }
        }
    }
}

fn topic(found: TopicMetadata) -> Topic {
    Topic { name: found.name.into(), id: found.id, partitions: found.partitions.len() as i32 }
}

/// Builds a request entry for each partition with `say`, and groups the entries by topic.
pub(crate) fn by_topic<'a, T>(
    partitions: impl Iterator<Item = &'a TopicPartition>,
    say: impl Fn(&TopicPartition) -> T,
) -> BTreeMap<&'a str, Vec<T>> {
    let mut topics = BTreeMap::<&str, Vec<T>>::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(say(partition));
    }
    topics
}

/// Flattens a response into one result per partition.
pub(crate) fn each<T>(topics: Topics<T>, number: fn(&T) -> i32) -> impl Iterator<Item = (TopicPartition, T)> {
    topics.into_iter().flat_map(move |(name, partitions)| {
        let topic: Arc<str> = name.into();
        partitions.into_iter().map(move |said| {
            let partition = TopicPartition { topic: Arc::clone(&topic), partition: number(&said) };
            (partition, said)
        })
    })
}
