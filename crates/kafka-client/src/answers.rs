//! Decoders for broker responses, limited to the fields that this client uses.
//!
//! Each function decodes one message type in every version that the client requests. Tests check all of them against
//! the message types of `kafka-protocol`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::topic::TopicId;
use crate::wire::{Fields, Malformed, Read};

/// The API versions and the transaction protocol that a broker supports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Versions {
    /// The API key, minimum version and maximum version of each request type.
    pub(crate) ranges: Vec<(i16, i16, i16)>,
    /// Whether the producer epoch is bumped after each transaction (KIP-890).
    pub(crate) epochs_grow: bool,
}

pub(crate) fn versions(fields: &mut Fields, version: i16) -> Read<(i16, Versions)> {
    let code = fields.i16()?;
    let ranges = fields.structs(|key| Ok((key.i16()?, key.i16()?, key.i16()?)))?;
    if version >= 1 {
        fields.i32()?;
    }
    let mut epochs_grow = false;
    fields.tagged(|tag, feature| {
        if tag == 2 {
            let finalized = feature.structs(|feature| {
                let name = feature.text()?;
                let newest = feature.i16()?;
                feature.i16()?;
                Ok((name, newest))
            })?;
            epochs_grow = finalized.iter().any(|(name, newest)| name == "transaction.version" && *newest >= 2);
        }
        Ok(())
    })?;
    Ok((code, Versions { ranges, epochs_grow }))
}

/// A Metadata response: the cluster's brokers and the requested topics.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Metadata {
    /// The id, host and port of each broker.
    pub(crate) brokers: Vec<(i32, String, i32)>,
    pub(crate) controller: i32,
    pub(crate) topics: Vec<TopicMetadata>,
}

impl Metadata {
    pub(crate) fn broker_ids(&self) -> BTreeSet<i32> {
        self.brokers.iter().map(|(id, ..)| *id).collect()
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TopicMetadata {
    pub(crate) code: i16,
    pub(crate) name: String,
    pub(crate) id: Option<TopicId>,
    pub(crate) is_internal: bool,
    /// Each partition's number and leader id, which is -1 if there is no leader.
    pub(crate) partitions: Vec<(i32, i32)>,
    /// The leader epoch of each partition that has one.
    pub(crate) leader_epochs: BTreeMap<i32, i32>,
}

fn topic_id(fields: &mut Fields) -> Read<Option<TopicId>> {
    let mut bytes = [0; 16];
    for half in bytes.as_chunks_mut().0 {
        *half = fields.i64()?.to_be_bytes();
    }
    Ok(TopicId::new(bytes))
}

pub(crate) fn metadata(fields: &mut Fields, version: i16) -> Read<Metadata> {
    if version >= 3 {
        fields.i32()?;
    }
    let brokers = fields.structs(|broker| {
        let found = (broker.i32()?, broker.text()?, broker.i32()?);
        broker.text()?;
        Ok(found)
    })?;
    if version >= 2 {
        fields.text()?;
    }
    let controller = fields.i32()?;
    let topics = fields.structs(|topic| {
        let code = topic.i16()?;
        let name = topic.text()?;
        let id = if version >= 10 { topic_id(topic)? } else { None };
        let mut leader_epochs = BTreeMap::new();
        let is_internal = topic.i8()? != 0;
        let partitions = topic.structs(|partition| {
            partition.i16()?;
            let found = (partition.i32()?, partition.i32()?);
            let epoch = if version >= 7 { partition.i32()? } else { -1 };
            // Brokers before version 9 do not update the epoch during a reassignment.
            if version >= 9 && epoch >= 0 {
                leader_epochs.insert(found.0, epoch);
            }
            partition.values(Fields::i32)?;
            partition.values(Fields::i32)?;
            if version >= 5 {
                partition.values(Fields::i32)?;
            }
            Ok(found)
        })?;
        if version >= 8 {
            topic.i32()?;
        }
        Ok(TopicMetadata { code, name, id, is_internal, partitions, leader_epochs })
    })?;
    Ok(Metadata { brokers, controller, topics })
}

/// Reads a response to FindCoordinator: the error code and the coordinator's id, host and port.
pub(crate) fn coordinator(fields: &mut Fields) -> Read<(i16, (i32, String, i32))> {
    fields.i32()?;
    let code = fields.i16()?;
    fields.text()?;
    Ok((code, (fields.i32()?, fields.text()?, fields.i32()?)))
}

/// Per-partition results, grouped by topic name.
pub(crate) type Topics<T> = Vec<(String, Vec<T>)>;

fn topics<T>(fields: &mut Fields, mut partition: impl FnMut(&mut Fields) -> Read<T>) -> Read<Topics<T>> {
    fields.structs(|topic| Ok((topic.text()?, topic.structs(&mut partition)?)))
}

/// Reads a response to ListOffsets. An offset is -1 if there is no record at or after the requested time.
pub(crate) fn offsets(fields: &mut Fields, version: i16) -> Read<Topics<At>> {
    fields.i32()?;
    topics(fields, |partition| {
        let number = partition.i32()?;
        let code = partition.i16()?;
        partition.i64()?;
        let offset = partition.i64()?;
        if version >= 4 {
            partition.i32()?;
        }
        Ok((number, code, offset))
    })
}

/// A partition number, an error code and an offset.
pub(crate) type At = (i32, i16, i64);

/// A consumer group's offset in a partition.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) partition: i32,
    pub(crate) code: i16,
    /// -1 if nothing was committed.
    pub(crate) offset: i64,
    pub(crate) epoch: Option<i32>,
}

/// Reads a response to OffsetFetch: the code for the whole group, and its offsets.
pub(crate) fn committed(fields: &mut Fields, version: i16) -> Read<(i16, Topics<Committed>)> {
    fields.i32()?;
    let found = topics(fields, |fields| {
        let partition = fields.i32()?;
        let offset = fields.i64()?;
        let epoch = if version >= 5 { fields.i32()? } else { -1 };
        fields.text()?;
        Ok(Committed { partition, code: fields.i16()?, offset, epoch: (epoch >= 0).then_some(epoch) })
    })?;
    Ok((fields.i16()?, found))
}

/// Reads the per-partition error codes of a response to OffsetCommit or AddPartitionsToTxn.
pub(crate) fn codes(fields: &mut Fields) -> Read<Topics<(i32, i16)>> {
    fields.i32()?;
    topics(fields, |partition| Ok((partition.i32()?, partition.i16()?)))
}

/// Reads a response to CreateTopics: the error code and message for the single requested topic.
pub(crate) fn created(fields: &mut Fields) -> Read<Vec<(i16, String)>> {
    fields.i32()?;
    fields.structs(|topic| {
        topic.text()?;
        Ok((topic.i16()?, topic.text()?))
    })
}

/// Reads a response to DeleteTopics: the error code for each topic.
pub(crate) fn deleted(fields: &mut Fields) -> Read<Vec<i16>> {
    fields.i32()?;
    fields.structs(|topic| {
        topic.text()?;
        topic.i16()
    })
}

/// Reads a response that holds an error code, a producer id and an epoch.
pub(crate) fn producer(fields: &mut Fields) -> Read<(i16, i64, i16)> {
    fields.i32()?;
    Ok((fields.i16()?, fields.i64()?, fields.i16()?))
}

/// Reads the error code that follows the throttle time.
pub(crate) fn code(fields: &mut Fields) -> Read<i16> {
    fields.i32()?;
    fields.i16()
}

/// The result of producing to a partition: partition number, error code, base offset and error message.
pub(crate) type ProduceOutcome = (i32, i16, i64, String);

pub(crate) fn written(fields: &mut Fields, version: i16) -> Read<Topics<ProduceOutcome>> {
    topics(fields, |partition| {
        let number = partition.i32()?;
        let code = partition.i16()?;
        let offset = partition.i64()?;
        partition.i64()?;
        if version >= 5 {
            partition.i64()?;
        }
        let mut message = String::new();
        if version >= 8 {
            let records = partition.structs(|record| {
                record.i32()?;
                record.text()
            })?;
            message = partition.text()?;
            if message.is_empty() {
                message = records.into_iter().next().unwrap_or_default();
            }
        }
        Ok((number, code, offset, message))
    })
}

/// The fetch result for one partition.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fetched {
    pub(crate) partition: i32,
    pub(crate) code: i16,
    pub(crate) high_watermark: i64,
    pub(crate) last_stable: i64,
    /// The log start offset, or -1 if the broker does not report it.
    pub(crate) start: i64,
    /// Producer and first offset of each aborted transaction that the records may belong to.
    pub(crate) aborted: Vec<(i64, i64)>,
    /// The record batches. The last one may be truncated.
    pub(crate) records: Bytes,
}

/// Reads a response to Fetch up to version 12.
pub(crate) fn fetched(fields: &mut Fields, version: i16) -> Read<(i16, Topics<Fetched>)> {
    fetched_with(fields, version, Fields::text)
}

/// Reads a response to Fetch from version 13 on. `names` holds the topics that were requested.
pub(crate) fn fetched_by_id(
    fields: &mut Fields,
    version: i16,
    names: &BTreeMap<TopicId, &str>,
) -> Read<(i16, Topics<Fetched>)> {
    fetched_with(fields, version, |fields| {
        topic_id(fields)?.and_then(|id| names.get(&id)).map(|name| (*name).to_owned()).ok_or(Malformed)
    })
}

fn fetched_with(
    fields: &mut Fields,
    version: i16,
    name: impl Fn(&mut Fields) -> Read<String>,
) -> Read<(i16, Topics<Fetched>)> {
    fields.i32()?;
    let mut code = 0;
    if version >= 7 {
        code = fields.i16()?;
        fields.i32()?;
    }
    let partition = |fields: &mut Fields| {
        let partition = fields.i32()?;
        let code = fields.i16()?;
        let high_watermark = fields.i64()?;
        let last_stable = fields.i64()?;
        let start = if version >= 5 { fields.i64()? } else { -1 };
        let aborted = fields.structs(|aborted| Ok((aborted.i64()?, aborted.i64()?)))?;
        if version >= 11 {
            fields.i32()?;
        }
        let records = fields.bytes()?;
        Ok(Fetched { partition, code, high_watermark, last_stable, start, aborted, records })
    };
    let topics = fields.structs(|topic| Ok((name(topic)?, topic.structs(partition)?)))?;
    Ok((code, topics))
}

/// The end of a leader epoch in a partition.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EpochEnd {
    pub(crate) partition: i32,
    pub(crate) code: i16,
    /// The highest epoch in the leader's log that is not above the requested one.
    pub(crate) epoch: Option<i32>,
    /// The offset after that epoch's last record, or -1 if the leader does not know.
    pub(crate) offset: i64,
}

/// Reads a response to OffsetForLeaderEpoch.
pub(crate) fn epoch_ends(fields: &mut Fields) -> Read<Topics<EpochEnd>> {
    fields.i32()?;
    topics(fields, |fields| {
        let code = fields.i16()?;
        let partition = fields.i32()?;
        let epoch = Some(fields.i32()?).filter(|epoch| *epoch >= 0);
        Ok(EpochEnd { partition, code, epoch, offset: fields.i64()? })
    })
}

/// Reads a response to ListTransactions: the error code, and the id and state of each transaction.
pub(crate) fn transactions(fields: &mut Fields) -> Read<(i16, Vec<(String, String)>)> {
    fields.i32()?;
    let code = fields.i16()?;
    fields.values(Fields::text)?;
    let found = fields.structs(|transaction| {
        let id = transaction.text()?;
        transaction.i64()?;
        Ok((id, transaction.text()?))
    })?;
    Ok((code, found))
}

/// The state of a transactional id, as reported by its coordinator.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TransactionState {
    pub(crate) code: i16,
    pub(crate) id: String,
    pub(crate) state: String,
    pub(crate) timeout_ms: i32,
    pub(crate) started_ms: i64,
    pub(crate) producer_id: i64,
    pub(crate) epoch: i16,
    pub(crate) topics: Topics<i32>,
}

pub(crate) fn transaction_states(fields: &mut Fields) -> Read<Vec<TransactionState>> {
    fields.i32()?;
    fields.structs(|fields| {
        Ok(TransactionState {
            code: fields.i16()?,
            id: fields.text()?,
            state: fields.text()?,
            timeout_ms: fields.i32()?,
            started_ms: fields.i64()?,
            producer_id: fields.i64()?,
            epoch: fields.i16()?,
            topics: fields.structs(|topic| Ok((topic.text()?, topic.values(Fields::i32)?)))?,
        })
    })
}

/// Reads a response to SaslHandshake: the error code and the supported mechanisms.
pub(crate) fn mechanisms(fields: &mut Fields) -> Read<(i16, Vec<String>)> {
    Ok((fields.i16()?, fields.values(Fields::text)?))
}

/// Reads a response to SaslAuthenticate: the error code, the message, the next challenge, and the session lifetime in
/// milliseconds (0 if unlimited).
pub(crate) fn authenticated(fields: &mut Fields, version: i16) -> Read<(i16, String, Bytes, i64)> {
    let found = (fields.i16()?, fields.text()?, fields.bytes()?);
    let lifetime = if version >= 1 { fields.i64()? } else { 0 };
    Ok((found.0, found.1, found.2, lifetime))
}

/// Configuration names and values.
pub(crate) type Settings = Vec<(String, String)>;

/// Reads a response to DescribeConfigs: the error code and settings of each resource.
pub(crate) fn settings(fields: &mut Fields) -> Read<Vec<(i16, Settings)>> {
    fields.i32()?;
    fields.structs(|resource| {
        let code = resource.i16()?;
        resource.text()?;
        resource.i8()?;
        resource.text()?;
        let settings = resource.structs(|setting| {
            let found = (setting.text()?, setting.text()?);
            setting.skip(3)?;
            setting.structs(|synonym| Ok((synonym.text()?, synonym.text()?, synonym.i8()?)))?;
            Ok(found)
        })?;
        Ok((code, settings))
    })
}
