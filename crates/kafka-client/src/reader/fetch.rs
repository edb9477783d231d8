//! The requests of a reader. Each runs as a task of its own and reports an outcome for each of its partitions.

use std::collections::BTreeMap;

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use tokio::time::{Instant, sleep_until};
use weir_types::error::Facts;
use weir_types::stream::Offset;
use weir_types::{Code, Error, Result};

use super::chunk::Chunk;
use super::validate::validate;
use super::{LossKind, Position};
use crate::answers::{self, Topics};
use crate::client::{Client, by_topic, each};
use crate::cluster::{To, topic_name};
use crate::failure::check;
use crate::leaders::Leader;
use crate::topic::{OffsetAt, TopicId, TopicPartition};
use crate::wire::Fields;

/// The version from which Fetch names topics by id, so that a broker rejects an offset of a deleted topic (Kafka 3.1).
const FETCH_BY_ID: i16 = 13;
/// The replica id of a consumer.
pub(super) const CONSUMER: i32 = -1;

/// A kind of request, with the broker that receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// Asks any broker for the partitions' leaders.
    FindLeaders,
    /// Asks a new leader whether its log still contains the positions.
    Validate(i32),
    /// Asks a leader for records.
    Fetch(i32),
}

/// One partition of a request.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    pub(super) partition: TopicPartition,
    /// The partition's generation in the reader. The outcome is dropped if it has changed meanwhile.
    pub(super) generation: u64,
    pub(super) from: Position,
    pub(super) leader: Option<Leader>,
    pub(super) bytes: i32,
}

impl Wanted {
    /// Returns the epoch that the broker must be in, or -1 for any.
    pub(super) fn current_epoch(&self) -> i32 {
        self.leader.and_then(|leader| leader.epoch).unwrap_or(-1)
    }
}

/// The result of a request for one partition.
#[derive(Debug)]
pub(super) enum Outcome {
    LeaderFound,
    Validated,
    Records(Chunk),
    /// The position no longer exists.
    Lost(LossKind, Error),
    Failed(Error),
}

/// A request that has ended.
#[derive(Debug)]
pub(super) struct Completed {
    pub(super) step: Step,
    pub(super) sent_at: Instant,
    pub(super) outcomes: Vec<(Wanted, Outcome)>,
}

/// Sends one request, no earlier than `send_at`.
pub(super) async fn run(client: Client, step: Step, wanted: Vec<Wanted>, send_at: Instant) -> Completed {
    if send_at > Instant::now() {
        sleep_until(send_at).await;
    }
    let outcomes = match step {
        Step::FindLeaders => find_leaders(&client, &wanted).await,
        Step::Validate(broker) => validate(&client, broker, &wanted).await,
        Step::Fetch(broker) => fetch(&client, broker, &wanted).await,
    };
    let outcomes = outcomes.unwrap_or_else(|error| wanted.iter().map(|_| Err(error.clone())).collect());
    let outcomes = outcomes.into_iter().map(|outcome| outcome.unwrap_or_else(Outcome::Failed));
    Completed { step, sent_at: send_at, outcomes: wanted.into_iter().zip(outcomes).collect() }
}

/// The outcome of each wanted partition, in order.
pub(super) type Outcomes = Vec<Result<Outcome>>;

async fn find_leaders(client: &Client, wanted: &[Wanted]) -> Result<Outcomes> {
    let mut names: Vec<&str> = wanted.iter().map(|wanted| &*wanted.partition.topic).collect();
    names.dedup();
    let topics = client.cluster.refresh(Some(&names), false).await?;
    let codes: BTreeMap<&str, i16> = topics.iter().map(|topic| (topic.name.as_str(), topic.code)).collect();
    let outcome = |Wanted { partition, .. }: &Wanted| {
        let code = *codes.get(&*partition.topic).ok_or_else(|| omitted(partition))?;
        check(code, || format!("topic '{}' cannot be used", partition.topic))?;
        client.cluster.reported_leader(partition).map(|_| Outcome::LeaderFound)
    };
    Ok(wanted.iter().map(outcome).collect())
}

async fn fetch(client: &Client, broker: i32, wanted: &[Wanted]) -> Result<Outcomes> {
    let mut fetched: BTreeMap<TopicPartition, answers::Fetched> =
        each(ask_for_records(client, broker, wanted).await?, |fetched| fetched.partition).collect();
    let mut outcomes = Vec::with_capacity(wanted.len());
    for wanted in wanted {
        outcomes.push(match fetched.remove(&wanted.partition) {
            Some(fetched) => records(client, wanted, fetched).await,
            None => Err(omitted(&wanted.partition)),
        });
    }
    Ok(outcomes)
}

pub(super) async fn ask_for_records(
    client: &Client,
    broker: i32,
    wanted: &[Wanted],
) -> Result<Topics<answers::Fetched>> {
    let config = client.config();
    let topics = group_by_topic(wanted, |wanted| {
        FetchPartition::default()
            .with_partition(wanted.partition.partition)
            .with_current_leader_epoch(wanted.current_epoch())
            .with_fetch_offset(wanted.from.offset)
            .with_partition_max_bytes(wanted.bytes)
    });
    let ids: BTreeMap<&str, TopicId> =
        wanted.iter().filter_map(|wanted| Some((&*wanted.partition.topic, wanted.leader?.topic_id?))).collect();
    let newest_version = if ids.len() == topics.len() { FETCH_BY_ID } else { FETCH_BY_ID - 1 };
    let topic = |(name, partitions)| {
        let id = ids.get(name).and_then(|id| id.to_bytes().to_vec().try_into().ok()).unwrap_or_default();
        FetchTopic::default().with_topic(topic_name(name)).with_topic_id(id).with_partitions(partitions)
    };
    let wait = config.fetch.max_wait.min(config.patience.request / 2);
    let request = FetchRequest::default()
        .with_replica_id(CONSUMER.into())
        .with_max_wait_ms(wait.as_millis().try_into().unwrap_or(i32::MAX))
        .with_min_bytes(config.fetch.min_bytes.max(1))
        .with_max_bytes(config.fetch.max_bytes)
        .with_isolation_level(config.read_committed.into())
        .with_topics(topics.into_iter().map(topic).collect());
    let read = |fields: &mut Fields, version| {
        if version < FETCH_BY_ID {
            return answers::fetched(fields, version);
        }
        let names: BTreeMap<TopicId, &str> = ids.iter().map(|(name, id)| (*id, *name)).collect();
        answers::fetched_by_id(fields, version, &names)
    };
    let (code, topics) = client.cluster.ask(To::Broker(broker), (4, newest_version), &request, read).await?;
    check(code, || "records could not be fetched".to_owned())?;
    Ok(topics)
}

async fn records(client: &Client, wanted: &Wanted, fetched: answers::Fetched) -> Result<Outcome> {
    let Wanted { partition, from, leader, .. } = wanted;
    let offset = from.offset;
    match check(fetched.code, || format!("{partition} could not be read from offset {offset}")) {
        Ok(()) => {
            // The leader has accepted the offset, so a position without a history is valid in the leader's log.
            let from = Position {
                offset,
                leader_epoch: from.leader_epoch.or(leader.and_then(|leader| leader.epoch)),
                is_epoch_inferred: from.is_epoch_inferred || from.leader_epoch.is_none(),
                topic_id: from.topic_id.or(leader.and_then(|leader| leader.topic_id)),
            };
            Ok(Outcome::Records(Chunk::new(fetched, from, client.config().read_committed)))
        }
        Err(error) if error.code == Code::OffsetTruncated => {
            let head = client.offsets(std::slice::from_ref(partition), OffsetAt::Earliest).await?;
            let head = head.get(partition).copied().unwrap_or(0);
            let message = if offset < head {
                format!("offset {offset} of {partition} is gone: the oldest one is {head}")
            } else {
                check_still_leads(client, wanted).await?;
                format!("offset {offset} of {partition} is beyond its end")
            };
            let facts = Facts::OffsetTruncated { head: Offset(head.unsigned_abs()) };
            Ok(Outcome::Lost(LossKind::OutOfRange, Error::new(Code::OffsetTruncated, message).with_facts(facts)))
        }
        Err(error) => Err(error),
    }
}

/// Fails with a retryable error if the broker that was asked is a deposed leader, whose log ends before the real one.
async fn check_still_leads(client: &Client, wanted: &Wanted) -> Result<()> {
    client.avoid_fenced_brokers().await?;
    client.describe(&[&wanted.partition.topic]).await?;
    if client.leader_epoch(&wanted.partition) > wanted.leader.and_then(|leader| leader.epoch) {
        return Err(Error::unavailable(format!("{} has a new leader", wanted.partition)));
    }
    Ok(())
}

pub(super) fn group_by_topic<T>(wanted: &[Wanted], describe: impl Fn(&Wanted) -> T) -> BTreeMap<&str, Vec<T>> {
    let by_partition: BTreeMap<_, _> = wanted.iter().map(|wanted| (&wanted.partition, wanted)).collect();
    by_topic(by_partition.keys().copied(), |partition| describe(by_partition[partition]))
}

pub(super) fn omitted(partition: &TopicPartition) -> Error {
    Error::unavailable(format!("the broker's response omits {partition}"))
}
