//! Sends one Produce request. Each request runs as a separate task.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{AddPartitionsToTxnRequest, ProduceRequest};
use weir_types::{Error, Result};

use super::lanes::{Identity, Parcel};
use super::request::ProduceBody;
use crate::answers;
use crate::client::{Client, by_topic, each};
use crate::cluster::{Coordinated, To, topic_name};
use crate::failure::{check, failure};
use crate::records::Stamp;
use crate::topic::TopicPartition;
use crate::transactions::transactional;

/// The last version of `Produce` that does not implicitly add partitions to the transaction.
const OLDER_TRANSACTIONS: i16 = 11;

/// An in-flight batch, with its lane and partition.
pub(super) struct Sent {
    pub(super) lane: usize,
    pub(super) partition: TopicPartition,
    /// Whether the transaction has not yet written to this partition.
    pub(super) is_new: bool,
    /// The amount added to the producer's epoch for this partition.
    pub(super) epoch_bumps: i16,
    pub(super) parcel: Parcel,
}

/// The outcome of a request for each of its batches.
pub(super) struct Delivered {
    pub(super) leader: Option<i32>,
    pub(super) parcels: Vec<(Sent, Outcome)>,
}

pub(super) enum Outcome {
    /// The batch was written. Holds its base offset, if the broker still knows it.
    Written(Option<i64>),
    /// Nothing was sent, but the partition's leader is now known.
    LeaderFound,
    Refused(Error, Option<ResponseError>),
}

/// Sends batches to their partitions' leader. If `leader` is `None`, only looks up the leaders.
pub(super) async fn deliver(client: Client, identity: Identity, leader: Option<i32>, group: Vec<Sent>) -> Delivered {
    let mut parcels = Vec::new();
    let Some(broker) = leader else {
        for sent in group {
            let outcome = match client.cluster.by_leader(&[&sent.partition]).await {
                Ok(_) => Outcome::LeaderFound,
                Err(error) => Outcome::Refused(error, None),
            };
            parcels.push((sent, outcome));
        }
        return Delivered { leader, parcels };
    };
    match write(&client, &identity, broker, &group).await {
        Ok(mut answered) => {
            for sent in group {
                let outcome = answered.remove(&sent.partition).unwrap_or_else(|| {
                    Outcome::Refused(
                        Error::unavailable(format!("the broker's response omits {}", sent.partition)),
                        None,
                    )
                });
                parcels.push((sent, outcome));
            }
        }
        Err(error) => {
            parcels.extend(group.into_iter().map(|sent| (sent, Outcome::Refused(error.clone(), None))));
        }
    }
    Delivered { leader, parcels }
}

async fn write(
    client: &Client,
    identity: &Identity,
    broker: i32,
    group: &[Sent],
) -> Result<BTreeMap<TopicPartition, Outcome>> {
    let config = client.config();
    let (_, mut connection) = client.cluster.connect(To::Broker(broker)).await?;
    let newest = if connection.epochs_grow() { OLDER_TRANSACTIONS + 1 } else { OLDER_TRANSACTIONS };
    let version = connection.version::<ProduceRequest>((3, newest))?;
    if let Some(id) = identity.transactional_id.as_deref().filter(|_| version <= OLDER_TRANSACTIONS) {
        join(client, identity, id, group).await?;
    }
    let mut batches = BTreeMap::<&TopicPartition, Vec<Bytes>>::new();
    for Sent { partition, parcel, epoch_bumps, .. } in group {
        let stamp = Stamp { epoch: identity.stamp.epoch + epoch_bumps, ..identity.stamp };
        let sealed = parcel.filled.seal(stamp, parcel.sequence, config.produce.compression);
        batches.insert(
            partition,
            sealed.map_err(|error| Error::internal(format!("could not compress a batch: {error}")))?,
        );
    }
    let body = ProduceBody {
        transactional_id: identity.transactional_id.as_deref(),
        acks: if config.produce.acks_all || identity.stamp.is_transactional { -1 } else { 1 },
        timeout_ms: config.patience.request.as_millis().try_into().unwrap_or(i32::MAX),
        topics: by_topic(batches.keys().copied(), |partition| (partition.partition, batches[partition].clone())),
    };
    let parts = body.encode(version).map_err(|_| Error::internal("a field of a Produce request is too long"))?;
    let answer = connection.call_with_parts::<ProduceRequest, _>(
        version,
        config.patience.request,
        |_| Ok(()),
        &parts,
        |fields| answers::written(fields, version),
    );
    let answer = answer.await.inspect_err(|_| client.cluster.drop_idle(broker))?;
    client.cluster.give_back(broker, connection);
    let outcome = |(partition, (_, code, offset, message)): (TopicPartition, answers::ProduceOutcome)| {
        let outcome = match ResponseError::try_from_code(code) {
            // A duplicate was already written by an earlier request whose response was lost.
            None | Some(ResponseError::DuplicateSequenceNumber) => {
                Outcome::Written(Some(offset).filter(|offset| *offset >= 0))
            }
            Some(kind) => {
                let error = failure(kind, format!("records could not be written to {partition}"));
                let error = if message.is_empty() { error } else { error.with_detail(message) };
                Outcome::Refused(error, Some(kind))
            }
        };
        (partition, outcome)
    };
    Ok(each(answer, |(number, ..)| *number).map(outcome).collect())
}

/// Adds partitions to the transaction before the first write to them, as brokers before Kafka 4 require.
async fn join(client: &Client, identity: &Identity, id: &str, group: &[Sent]) -> Result<()> {
    let new: Vec<&TopicPartition> = group.iter().filter(|sent| sent.is_new).map(|sent| &sent.partition).collect();
    if new.is_empty() {
        return Ok(());
    }
    let topics = by_topic(new.into_iter(), |partition| partition.partition);
    let topic =
        |(name, numbers)| AddPartitionsToTxnTopic::default().with_name(topic_name(name)).with_partitions(numbers);
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(transactional(id))
        .with_v3_and_below_producer_id(identity.stamp.producer_id.into())
        .with_v3_and_below_producer_epoch(identity.stamp.epoch)
        .with_v3_and_below_topics(topics.into_iter().map(topic).collect());
    let to = client.cluster.coordinator(Coordinated::Transaction, id).await?;
    let answer = client.cluster.ask(to, (0, 3), &request, |fields, _| answers::codes(fields)).await?;
    let mut codes: Vec<_> =
        each(answer, |(number, _)| *number).map(|(partition, (_, code))| (partition, code)).collect();
    // If one partition fails, the others report OPERATION_NOT_ATTEMPTED. The actual error decides whether to retry.
    codes.sort_by_key(|(_, code)| *code == ResponseError::OperationNotAttempted.code());
    codes.into_iter().try_for_each(|(partition, code)| {
        check(code, || format!("{partition} could not be added to transaction '{id}'"))
    })
}
