//! The reader against scripted brokers: unclean elections, a deposed leader, a re-created topic, group offsets and a silent bootstrap address.
//!
//! Each broker has its own view of the single partition `t-0`, so a test can let them disagree.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic};
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, FetchRequest, FetchResponse, FindCoordinatorResponse, ListOffsetsResponse,
    MetadataResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes, decode_request_header_from_buffer};
use kafka_protocol::records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use weir_kafka_client::{Client, Config, LossKind, Position, Prepared, Reader, TopicPartition};

const DEADLINE: Duration = Duration::from_secs(60);

/// One broker's view of the partition.
#[derive(Clone)]
struct View {
    topic_id: u8,
    leader: i32,
    epoch: i32,
    /// The leader epoch and the value of each record.
    log: Vec<(i32, u8)>,
    /// Whether the broker knows where epochs end.
    has_epoch_cache: bool,
    /// The broker that the controller has fenced, as far as this broker knows.
    fenced: Option<usize>,
    /// Whether the broker closes connections instead of answering.
    is_down: bool,
}

/// Stands for a record that compaction has removed, without a trace of its epoch.
const COMPACTED: (i32, u8) = (-1, 0);

/// Two brokers with the ids 0 and 1.
struct Brokers {
    ports: [u16; 2],
    views: Mutex<[View; 2]>,
    /// The offset and leader epoch of the only consumer group.
    committed: Mutex<(i64, i32)>,
}

impl Brokers {
    async fn start(view: View) -> Arc<Self> {
        let listeners = [listen().await, listen().await];
        let ports = listeners.each_ref().map(|listener| listener.local_addr().unwrap().port());
        let brokers =
            Arc::new(Self { ports, views: Mutex::new([view.clone(), view]), committed: Mutex::new((-1, -1)) });
        for (id, listener) in listeners.into_iter().enumerate() {
            let brokers = Arc::clone(&brokers);
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(Arc::clone(&brokers).serve(id, stream));
                }
            });
        }
        brokers
    }

    fn set(&self, view: View) {
        *self.views.lock() = [view.clone(), view];
    }

    fn client(&self) -> Client {
        client(&format!("127.0.0.1:{}", self.ports[0]))
    }

    fn reader(&self, from: Position) -> Reader {
        let mut reader = Reader::new(&self.client());
        reader.seek(TopicPartition::new("t", 0), from);
        reader
    }

    async fn serve(self: Arc<Self>, id: usize, mut stream: TcpStream) -> std::io::Result<()> {
        loop {
            let mut request = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut request).await?;
            if self.views.lock()[id].is_down {
                return Ok(());
            }
            let response = self.respond(id, request.into());
            stream.write_all(&[&(response.len() as u32).to_be_bytes()[..], &response].concat()).await?;
        }
    }

    fn respond(&self, id: usize, mut request: Bytes) -> BytesMut {
        let header = decode_request_header_from_buffer(&mut request).unwrap();
        let key = ApiKey::try_from(header.request_api_key).unwrap();
        let version = header.request_api_version;
        let view = self.views.lock()[id].clone();
        let mut out = BytesMut::new();
        let response_header = ResponseHeader::default().with_correlation_id(header.correlation_id);
        response_header.encode(&mut out, key.response_header_version(version)).unwrap();
        match key {
            ApiKey::Metadata => self.metadata(&view).encode(&mut out, version),
            ApiKey::Fetch => {
                view.fetch(&FetchRequest::decode(&mut request, version).unwrap()).encode(&mut out, version)
            }
            ApiKey::OffsetForLeaderEpoch => view
                .epoch_end(&OffsetForLeaderEpochRequest::decode(&mut request, version).unwrap())
                .encode(&mut out, version),
            ApiKey::ListOffsets => {
                let earliest = ListOffsetsPartitionResponse::default().with_offset(0);
                let topic = ListOffsetsTopicResponse::default().with_name(topic_name()).with_partitions(vec![earliest]);
                ListOffsetsResponse::default().with_topics(vec![topic]).encode(&mut out, version)
            }
            ApiKey::FindCoordinator => FindCoordinatorResponse::default()
                .with_host(StrBytes::from_static_str("127.0.0.1"))
                .with_port(self.ports[0].into())
                .encode(&mut out, version),
            ApiKey::OffsetCommit => {
                let request = OffsetCommitRequest::decode(&mut request, version).unwrap();
                let partition = &request.topics[0].partitions[0];
                *self.committed.lock() = (partition.committed_offset, partition.committed_leader_epoch);
                OffsetCommitResponse::default().encode(&mut out, version)
            }
            ApiKey::OffsetFetch => {
                let (offset, epoch) = *self.committed.lock();
                let partition = OffsetFetchResponsePartition::default()
                    .with_committed_offset(offset)
                    .with_committed_leader_epoch(epoch);
                let topic =
                    OffsetFetchResponseTopic::default().with_name(topic_name()).with_partitions(vec![partition]);
                OffsetFetchResponse::default().with_topics(vec![topic]).encode(&mut out, version)
            }
            _ => {
                let keys = [
                    ApiKey::Metadata,
                    ApiKey::Fetch,
                    ApiKey::ListOffsets,
                    ApiKey::OffsetForLeaderEpoch,
                    ApiKey::FindCoordinator,
                    ApiKey::OffsetCommit,
                    ApiKey::OffsetFetch,
                ];
                let keys = keys.map(|key| ApiVersion::default().with_api_key(key as i16).with_max_version(13));
                ApiVersionsResponse::default().with_api_keys(keys.to_vec()).encode(&mut out, version)
            }
        }
        .unwrap();
        out
    }

    fn metadata(&self, view: &View) -> MetadataResponse {
        let broker = |id: usize| {
            MetadataResponseBroker::default()
                .with_node_id((id as i32).into())
                .with_host(StrBytes::from_static_str("127.0.0.1"))
                .with_port(self.ports[id].into())
        };
        let partition =
            MetadataResponsePartition::default().with_leader_id(view.leader.into()).with_leader_epoch(view.epoch);
        let topic = MetadataResponseTopic::default()
            .with_name(Some(topic_name()))
            .with_topic_id(vec![view.topic_id; 16].try_into().unwrap())
            .with_partitions(vec![partition]);
        let brokers = (0..2).filter(|id| view.fenced != Some(*id)).map(broker).collect();
        MetadataResponse::default().with_brokers(brokers).with_topics(vec![topic])
    }
}

impl View {
    /// Broker 0 leads in epoch 0, and has the values 1 to 4.
    fn initial() -> Self {
        Self {
            topic_id: 1,
            leader: 0,
            epoch: 0,
            log: vec![(0, 1), (0, 2), (0, 3), (0, 4)],
            has_epoch_cache: true,
            fenced: None,
            is_down: false,
        }
    }

    /// Broker 1 was elected with the first `kept` records, and has received 11 to 13 since.
    fn elected(kept: usize) -> Self {
        let log = [&Self::initial().log[..kept], &[(1, 11), (1, 12), (1, 13)]].concat();
        Self { leader: 1, epoch: 1, log, ..Self::initial() }
    }

    fn fetch(&self, request: &FetchRequest) -> FetchResponse {
        let topic = &request.topics[0];
        let wanted = &topic.partitions[0];
        let mut data = PartitionData::default().with_high_watermark(self.log.len() as i64);
        if topic.topic_id.as_bytes() != &[self.topic_id; 16] {
            data.error_code = ResponseError::UnknownTopicId.code();
        } else if wanted.current_leader_epoch != self.epoch {
            data.error_code = ResponseError::FencedLeaderEpoch.code();
        } else if wanted.fetch_offset > self.log.len() as i64 {
            data.error_code = ResponseError::OffsetOutOfRange.code();
        } else {
            let mut batches = BytesMut::new();
            let records = self.log.iter().enumerate().skip(wanted.fetch_offset as usize);
            for (offset, (epoch, value)) in records.filter(|(_, record)| **record != COMPACTED) {
                let options = RecordEncodeOptions { version: 2, compression: Compression::None };
                RecordBatchEncoder::encode(&mut batches, [&record(offset as i64, *epoch, *value)], &options).unwrap();
            }
            data.records = Some(batches.freeze());
        }
        let topic = FetchableTopicResponse::default().with_topic_id(topic.topic_id).with_partitions(vec![data]);
        FetchResponse::default().with_responses(vec![topic])
    }

    fn epoch_end(&self, request: &OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
        let wanted = request.topics[0].partitions[0].leader_epoch;
        let end = self.log.iter().take_while(|(epoch, _)| *epoch <= wanted).count();
        let epoch = self.log[..end].iter().map(|(epoch, _)| *epoch).max().unwrap_or(wanted);
        let (epoch, end) = if self.has_epoch_cache { (epoch, end as i64) } else { (-1, -1) };
        let end = EpochEndOffset::default().with_leader_epoch(epoch).with_end_offset(end);
        let topic = OffsetForLeaderTopicResult::default().with_topic(topic_name()).with_partitions(vec![end]);
        OffsetForLeaderEpochResponse::default().with_topics(vec![topic])
    }
}

fn record(offset: i64, epoch: i32, value: u8) -> Record {
    Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: epoch,
        producer_id: -1,
        producer_epoch: -1,
        timestamp_type: TimestampType::Creation,
        offset,
        sequence: 0,
        timestamp: 0,
        key: None,
        value: Some(vec![value].into()),
        headers: Default::default(),
    }
}

fn topic_name() -> TopicName {
    TopicName(StrBytes::from_static_str("t"))
}

async fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

fn client(bootstrap: &str) -> Client {
    client_with_timeout(bootstrap, "60000")
}

fn client_with_timeout(bootstrap: &str, timeout_ms: &str) -> Client {
    let properties = [
        ("bootstrap.servers", bootstrap),
        ("metadata.max.age.ms", "50"),
        ("retry.backoff.ms", "10"),
        ("default.api.timeout.ms", timeout_ms),
        ("socket.connection.setup.timeout.ms", "3600000"),
    ];
    let properties = BTreeMap::from(properties.map(|(name, value)| (name.to_owned(), value.to_owned())));
    Client::new(Config::from_properties(&properties).unwrap())
}

/// Returns the next `count` values and the position after them, or the loss that comes first.
async fn read(reader: &mut Reader, count: usize) -> Result<(Vec<u8>, Position), LossKind> {
    let mut values = Vec::new();
    loop {
        let batch = tokio::time::timeout(DEADLINE, reader.next()).await.unwrap();
        let batch = batch.map_err(|_| reader.lost().unwrap().kind)?;
        values.extend(batch.records().map(|record| record.value.unwrap()[0]));
        if values.len() >= count {
            return Ok((values, batch.position_at(batch.next_offset)));
        }
    }
}

/// Starts the brokers, and a reader that has read their four records.
async fn caught_up() -> (Arc<Brokers>, Reader, Position) {
    let brokers = Brokers::start(View::initial()).await;
    let mut reader = brokers.reader(Position::default());
    let (values, position) = read(&mut reader, 4).await.unwrap();
    assert_eq!((values, position.offset, position.leader_epoch), (vec![1, 2, 3, 4], 4, Some(0)));
    (brokers, reader, position)
}

#[tokio::test]
async fn an_unclean_election_is_reported_with_the_offset_where_the_logs_diverge() {
    let (brokers, running, position) = caught_up().await;
    brokers.set(View::elected(2));
    let divergence = Position { offset: 2, ..position };
    let restored = brokers.reader(position);
    for mut reader in [running, restored] {
        assert_eq!(read(&mut reader, 1).await, Err(LossKind::Truncated(divergence)));
        reader.seek(TopicPartition::new("t", 0), divergence);
        assert_eq!(read(&mut reader, 3).await.unwrap().0, [11, 12, 13]);
    }
}

/// Resumes at `from` with a leader in epoch 6, and returns the next value.
async fn resume(from: Position, log: &[(i32, u8)], has_epoch_cache: bool) -> Result<u8, LossKind> {
    let brokers = Brokers::start(View { epoch: 6, log: log.to_vec(), has_epoch_cache, ..View::initial() }).await;
    read(&mut brokers.reader(from), 1).await.map(|(values, _)| values[0])
}

#[tokio::test]
async fn a_leader_that_never_had_the_epoch_of_the_last_record_has_diverged() {
    let from = Position { leader_epoch: Some(4), ..Position::at(3) };
    let divergence = Position { leader_epoch: Some(0), ..Position::at(1) };
    let log = [(0, 1), (2, 21), (2, 22), (2, 23)];
    assert_eq!(resume(from, &log, true).await, Err(LossKind::Truncated(divergence)));
    assert_eq!(resume(from, &[(0, 1); 4], true).await, Err(LossKind::OutOfRange));
    assert_eq!(resume(Position { is_epoch_inferred: true, ..from }, &log, true).await, Ok(23));
    assert_eq!(resume(from, &[(0, 1), (2, 21), COMPACTED, (6, 61)], true).await, Ok(61));
}

#[tokio::test]
async fn the_last_record_decides_if_the_leader_does_not_know_where_epochs_end() {
    let from = Position { leader_epoch: Some(4), ..Position::at(2) };
    assert_eq!(resume(from, &[(0, 1), (4, 41), (6, 61)], false).await, Ok(61));
    assert_eq!(resume(from, &[(0, 1), (6, 61), (6, 62)], false).await, Err(LossKind::OutOfRange));
}

#[tokio::test]
async fn an_epoch_is_inferred_unless_a_record_of_it_was_read() {
    let brokers = Brokers::start(View { epoch: 3, ..View::initial() }).await;
    let (_, idle) = read(&mut brokers.reader(Position::at(4)), 0).await.unwrap();
    assert_eq!((idle.leader_epoch, idle.is_epoch_inferred), (Some(3), true));
    let batch = brokers.reader(Position::at(2)).next().await.unwrap();
    assert_eq!([2, 3].map(|offset| batch.position_at(offset).is_epoch_inferred), [true, false]);
}

#[tokio::test]
async fn a_group_offset_keeps_its_epoch_and_reveals_a_truncation() {
    let (brokers, _, position) = caught_up().await;
    let partitions = [TopicPartition::new("t", 0)];
    let client = brokers.client();
    client.commit_positions("g", &[(partitions[0].clone(), position)].into()).await.unwrap();
    assert_eq!(*brokers.committed.lock(), (4, 0));
    brokers.set(View::elected(2));
    let committed = client.committed_positions("g", &partitions).await.unwrap()[&partitions[0]];
    let divergence = Position { offset: 2, ..committed };
    assert_eq!(read(&mut brokers.reader(committed), 1).await, Err(LossKind::Truncated(divergence)));
}

#[tokio::test]
async fn an_offset_of_a_deleted_topic_is_not_committed_to_the_new_topic() {
    let (brokers, _, position) = caught_up().await;
    brokers.set(View { topic_id: 2, ..View::initial() });
    brokers.client().commit_positions("g", &[(TopicPartition::new("t", 0), position)].into()).await.unwrap();
    assert_eq!(*brokers.committed.lock(), (-1, -1));
}

#[tokio::test]
async fn a_deposed_leader_that_keeps_answering_is_left() {
    let (brokers, mut reader, _) = caught_up().await;
    brokers.views.lock()[1] = View::elected(4);
    let (values, position) = read(&mut reader, 3).await.unwrap();
    assert_eq!((values, position.offset, position.leader_epoch), (vec![11, 12, 13], 7, Some(1)));
}

#[tokio::test]
async fn a_recreated_topic_is_reported_even_if_it_is_longer() {
    let (brokers, mut running, position) = caught_up().await;
    brokers.set(View { topic_id: 2, log: vec![(0, 9); 6], ..View::initial() });
    let mut restored = brokers.reader(position);
    let losses = tokio::join!(read(&mut running, 1), read(&mut restored, 1));
    assert_eq!(losses, (Err(LossKind::Recreated), Err(LossKind::Recreated)));
}

#[tokio::test]
async fn a_silent_bootstrap_address_does_not_block_the_others() {
    let brokers = Brokers::start(View::initial()).await;
    let silent = listen().await;
    let client = client(&format!("{},127.0.0.1:{}", silent.local_addr().unwrap(), brokers.ports[0]));
    let topics = tokio::time::timeout(DEADLINE, client.topics()).await.unwrap().unwrap();
    assert_eq!(topics[0].id.unwrap().to_string(), "AQEBAQEBAQEBAQEBAQEBAQ");
}

#[tokio::test]
async fn a_new_client_ignores_a_bootstrap_broker_that_the_cluster_has_fenced() {
    let brokers = Brokers::start(View::initial()).await;
    brokers.views.lock()[1] = View { fenced: Some(0), ..View::elected(4) };
    // Each client picks its first contact at random.
    for _ in 0..16 {
        let client = brokers.client();
        client.avoid_fenced_brokers().await.unwrap();
        client.describe(&["t"]).await.unwrap();
        assert_eq!(client.leader_epoch(&TopicPartition::new("t", 0)), Some(1));
    }
}

#[tokio::test]
async fn an_offset_beyond_the_log_of_a_deposed_leader_is_read_from_the_new_one() {
    let brokers = Brokers::start(View::initial()).await;
    brokers.views.lock()[1] = View { fenced: Some(0), ..View::elected(4) };
    let (values, _) = read(&mut brokers.reader(Position::at(5)), 2).await.unwrap();
    assert_eq!(values, [12, 13]);
}

#[tokio::test]
async fn the_view_of_a_minority_of_brokers_is_not_trusted() {
    let brokers = Brokers::start(View::initial()).await;
    brokers.views.lock()[1] = View { is_down: true, ..View::elected(4) };
    let client = client_with_timeout(&format!("127.0.0.1:{}", brokers.ports[0]), "2000");
    let error = client.avoid_fenced_brokers().await.unwrap_err();
    assert_eq!(error.code, weir_types::Code::Unavailable);
}

#[tokio::test]
async fn a_stale_broker_cannot_confirm_that_a_written_topic_still_exists() {
    let brokers = Brokers::start(View::initial()).await;
    let id = brokers.client().describe(&["t"]).await.unwrap()[0].id.unwrap();
    let topics = BTreeMap::from([("t".to_owned(), id)]);
    let written = [Prepared { transactional_id: "x".to_owned(), producer_id: 1, epoch: 0, first: None, topics }];
    assert_eq!(brokers.client().deleted_topics(&written).await.unwrap(), BTreeSet::new());
    brokers.views.lock()[1].topic_id = 2;
    let error = brokers.client().deleted_topics(&written).await.unwrap_err();
    assert_eq!(error.message, "the Kafka brokers disagree about their topics");
    brokers.views.lock()[1].fenced = Some(0);
    assert_eq!(brokers.client().deleted_topics(&written).await.unwrap(), BTreeSet::from(["t".to_owned()]));
}

#[tokio::test]
async fn topics_are_not_confirmed_until_the_brokers_agree() {
    let brokers = Brokers::start(View::initial()).await;
    brokers.views.lock()[1].topic_id = 2;
    let impatient = client_with_timeout(&format!("127.0.0.1:{}", brokers.ports[0]), "1000");
    let error = impatient.confirmed_topics(None, &|_| true).await.unwrap_err();
    assert_eq!(error.message, "the Kafka brokers disagree about their topics");
    brokers.views.lock()[1].fenced = Some(0);
    let topics = brokers.client().confirmed_topics(None, &|_| true).await.unwrap();
    assert_eq!(topics[0].id.unwrap().to_string(), "AgICAgICAgICAgICAgICAg");
}

#[tokio::test]
async fn a_broker_that_lists_only_itself_is_checked_against_the_other_bootstrap_addresses() {
    let brokers = Brokers::start(View { fenced: Some(1), ..View::initial() }).await;
    brokers.views.lock()[1] = View { fenced: Some(0), ..View::elected(4) };
    let [first, second] = brokers.ports;
    let client = client_with_timeout(&format!("127.0.0.1:{first},127.0.0.1:{second}"), "1000");
    let error = client.confirmed_topics(Some(&["t"]), &|_| true).await.unwrap_err();
    assert_eq!(error.message, "the Kafka brokers disagree about their members");
}
