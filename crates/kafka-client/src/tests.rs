//! Tests response decoding against the message types of `kafka-protocol`, and checks that corrupt input never causes a
//! panic.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_response::{AbortedTransaction, FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, FetchRequest, FetchResponse, MetadataRequest, MetadataResponse,
    ProduceRequest, ProduceResponse,
};
use kafka_protocol::protocol::{Encodable, Request, StrBytes};
use proptest::prelude::*;

use crate::answers;
use crate::cluster::topic_name;
use crate::producer::NewRecord;
use crate::records::{Compression, Filling, Header, Records, Stamp};
use crate::wire::{Fields, Malformed, Read};

const STAMP: Stamp = Stamp { producer_id: 7, epoch: 3, is_transactional: true };

fn body<R: Request>(answer: &R::Response, version: i16) -> Fields {
    let mut bytes = BytesMut::new();
    answer.encode(&mut bytes, version).unwrap();
    Fields::new(bytes.freeze(), R::header_version(version) >= 2)
}

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

#[test]
fn metadata_is_read_in_every_version() {
    let partition = MetadataResponsePartition::default()
        .with_partition_index(1)
        .with_leader_id(5.into())
        .with_replica_nodes(vec![5.into(), 6.into()])
        .with_isr_nodes(vec![5.into()]);
    let topic = MetadataResponseTopic::default()
        .with_name(Some(topic_name("clicks")))
        .with_is_internal(true)
        .with_partitions(vec![partition]);
    let broker = MetadataResponseBroker::default().with_node_id(5.into()).with_host(text("h")).with_port(9);
    let answer =
        MetadataResponse::default().with_brokers(vec![broker]).with_controller_id(6.into()).with_topics(vec![topic]);
    for version in 4..=12 {
        let found = answers::metadata(&mut body::<MetadataRequest>(&answer, version), version).unwrap();
        assert_eq!((found.brokers, found.controller), (vec![(5, "h".to_owned(), 9)], 6), "{version}");
        let topic = &found.topics[0];
        assert_eq!((topic.name.as_str(), topic.is_internal, &topic.partitions[..]), ("clicks", true, &[(1, 5)][..]));
    }
}

#[test]
fn versions_are_read_in_every_version() {
    use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey};
    let range = ApiVersion::default().with_api_key(3).with_min_version(1).with_max_version(12);
    for (level, version, grow) in [(2, 3, true), (1, 3, false), (2, 0, false)] {
        let mut answer = ApiVersionsResponse::default().with_api_keys(vec![range.clone()]);
        if version == 3 {
            let feature =
                FinalizedFeatureKey::default().with_name(text("transaction.version")).with_max_version_level(level);
            answer = answer.with_finalized_features(vec![feature]).with_finalized_features_epoch(1);
        }
        let (_, found) = answers::versions(&mut body::<ApiVersionsRequest>(&answer, version), version).unwrap();
        assert_eq!((found.ranges, found.epochs_grow), (vec![(3, 1, 12)], grow));
    }
}

fn fetched(records: Bytes) -> FetchResponse {
    let aborted = AbortedTransaction::default().with_producer_id(7.into()).with_first_offset(2);
    let partition = PartitionData::default()
        .with_partition_index(1)
        .with_high_watermark(9)
        .with_last_stable_offset(8)
        .with_aborted_transactions(Some(vec![aborted]))
        .with_records(Some(records));
    let topic = FetchableTopicResponse::default().with_topic(topic_name("clicks")).with_partitions(vec![partition]);
    FetchResponse::default().with_responses(vec![topic])
}

#[test]
fn fetched_and_written_partitions_are_read_in_every_version() {
    for version in 4..=12 {
        let answer = fetched(Bytes::from_static(b"batches"));
        let (code, topics) = answers::fetched(&mut body::<FetchRequest>(&answer, version), version).unwrap();
        let partition = &topics[0].1[0];
        assert_eq!((code, topics[0].0.as_str(), partition.partition), (0, "clicks", 1));
        assert_eq!((partition.high_watermark, partition.last_stable, &partition.records[..]), (9, 8, &b"batches"[..]));
        assert_eq!(partition.aborted, [(7, 2)]);
    }
    for version in 3..=12 {
        let partition = PartitionProduceResponse::default().with_index(1).with_error_code(6).with_base_offset(4);
        let topic =
            TopicProduceResponse::default().with_name(topic_name("clicks")).with_partition_responses(vec![partition]);
        let answer = ProduceResponse::default().with_responses(vec![topic]);
        let topics = answers::written(&mut body::<ProduceRequest>(&answer, version), version).unwrap();
        assert_eq!(topics, [("clicks".to_owned(), vec![(1, 6, 4, String::new())])]);
    }
}

#[test]
fn lengths_that_cannot_be_take_no_memory() {
    for flexible in [false, true] {
        let answer = Bytes::from_static(&[0xff, 0xff, 0xff, 0xff, 0x07, 0, 0, 0]);
        let mut fields =
            Fields::new(if flexible { answer } else { Bytes::from_static(&[0x7f, 0xff, 0xff, 0xff, 0]) }, flexible);
        assert_eq!(fields.clone().structs(|_| Ok(())).unwrap_err(), Malformed);
        assert_eq!(fields.bytes().unwrap_err(), Malformed);
    }
}

/// Key, value and timestamp.
type Plain = (Option<Vec<u8>>, Option<Vec<u8>>, i64);

/// Encodes a record batch as a producer does.
fn batch(records: &[Plain], compression: Compression) -> Bytes {
    let mut filling = Filling::default();
    for (key, value, timestamp) in records {
        let headers = [("a", key.as_deref()), ("ä", None)];
        let record =
            NewRecord { key: key.as_deref(), value: value.as_deref(), headers: &headers, ..NewRecord::default() };
        filling.push(&record, *timestamp);
    }
    filling.take().seal(STAMP, 5, compression).unwrap().concat().into()
}

fn read(batch: &Bytes, from: i64) -> Option<Records> {
    let header = Header::parse(batch).ok()??;
    Records::parse(&batch.slice(..header.bytes), header, from, true).ok()
}

#[test]
fn other_clients_read_batches_as_they_were_written() {
    use kafka_protocol::records::RecordBatchDecoder;
    let records = [(Some(b"k".to_vec()), None, 1000), (None, Some(vec![1; 300]), 999)];
    let theirs = RecordBatchDecoder::decode(&mut batch(&records, Compression::None)).unwrap().records;
    assert_eq!(theirs.len(), 2);
    for (index, (key, value, timestamp)) in records.iter().enumerate() {
        let record = &theirs[index];
        assert_eq!((record.key.as_deref(), record.value.as_deref()), (key.as_deref(), value.as_deref()));
        assert_eq!((record.timestamp, record.offset, record.sequence), (*timestamp, index as i64, 5 + index as i32));
        assert_eq!((record.producer_id, record.producer_epoch, record.transactional), (7, 3, true));
        assert_eq!(record.headers.len(), 2);
    }
}

#[test]
fn invalid_bytes_in_a_header_name_are_replaced() {
    let records = [(Some(b"k".to_vec()), None, 0), (None, None, 0)];
    let mut bytes = batch(&records, Compression::None).to_vec();
    // The first record's second header becomes Latin-1.
    let name = 61 + bytes[61..].windows(2).position(|pair| pair == "ä".as_bytes()).unwrap();
    bytes[name..name + 2].copy_from_slice(b"\xf6e");
    let header = Header::parse(&bytes).unwrap().unwrap();
    let records = Records::parse(&bytes.into(), header, 0, false).unwrap();
    let headers: Vec<Vec<_>> = records.iter().map(|record| record.headers.collect()).collect();
    assert_eq!(headers, [[("a", Some(&b"k"[..])), ("\u{fffd}e", None)], [("a", None), ("ä", None)]]);
}

type Parts = (Option<Vec<u8>>, Option<Vec<u8>>, i64);

fn parts() -> impl Strategy<Value = Vec<Parts>> {
    let bytes = || proptest::option::of(proptest::collection::vec(any::<u8>(), 0..40));
    proptest::collection::vec((bytes(), bytes(), any::<i64>()), 1..20)
}

proptest! {
    #[test]
    fn records_are_read_as_they_were_written(parts in parts(), kind in 0..5_usize, from in 0..25_i64) {
        let batch = batch(&parts, Compression::NAMES[kind].1);
        let records = read(&batch, from).unwrap();
        prop_assert_eq!(records.len(), parts.len().saturating_sub(from as usize));
        for record in records.iter() {
            let (key, value, timestamp) = &parts[record.offset as usize];
            prop_assert_eq!((record.key, record.value), (key.as_deref(), value.as_deref()));
            prop_assert_eq!(record.timestamp, *timestamp);
            prop_assert_eq!(record.headers.collect::<Vec<_>>(), [("a", key.as_deref()), ("ä", None)]);
        }
    }

    /// Any damage yields either a valid result or an error. The checksum is recomputed so that the damage reaches the
    /// parser.
    #[test]
    fn damaged_batches_never_panic(
        parts in parts(),
        kind in 0..5_usize,
        damage in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        length in any::<prop::sample::Index>(),
        fits in any::<bool>(),
    ) {
        let mut batch = batch(&parts, Compression::NAMES[kind].1).to_vec();
        for (at, byte) in damage {
            let at = at.index(batch.len());
            batch[at] = byte;
        }
        if fits {
            let crc = crc32c::crc32c(&batch[21..]);
            batch[17..21].copy_from_slice(&crc.to_be_bytes());
        } else {
            batch.truncate(length.index(batch.len()));
        }
        if let Some(records) = read(&batch.into(), 0) {
            for record in records.iter() {
                record.headers.for_each(drop);
            }
        }
    }

    #[test]
    fn damaged_responses_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200), flexible in any::<bool>(), version in 0..13_i16) {
        let fields = || Fields::new(bytes.clone().into(), flexible);
        fn tried<T>(_: Read<T>) {}
        tried(answers::versions(&mut fields(), version));
        tried(answers::metadata(&mut fields(), version));
        tried(answers::coordinator(&mut fields()));
        tried(answers::offsets(&mut fields(), version));
        tried(answers::committed(&mut fields(), version));
        tried(answers::codes(&mut fields()));
        tried(answers::written(&mut fields(), version));
        tried(answers::fetched(&mut fields(), version));
        tried(answers::epoch_ends(&mut fields()));
        tried(answers::transactions(&mut fields()));
        tried(answers::transaction_states(&mut fields()));
        tried(answers::mechanisms(&mut fields()));
        tried(answers::authenticated(&mut fields(), version));
        tried(answers::settings(&mut fields()));
    }
}
