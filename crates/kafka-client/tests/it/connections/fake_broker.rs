//! A broker that leads all partitions of the topic `t`, fails as a test tells it to, and records its requests.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey, ApiVersionsResponse, FindCoordinatorResponse,
    InitProducerIdResponse, MetadataResponse, ProduceRequest, ProduceResponse, RequestHeader, ResponseHeader,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeResponse, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use kafka_protocol::records::RecordBatchDecoder;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use weir_kafka_client::Client;

pub(crate) const PARTITIONS: i32 = 3;

/// The newest version of each request that the broker accepts.
const VERSIONS: [(ApiKey, i16); 8] = [
    (ApiKey::ApiVersions, 3),
    (ApiKey::Metadata, 9),
    (ApiKey::Produce, 9),
    (ApiKey::InitProducerId, 3),
    (ApiKey::FindCoordinator, 2),
    (ApiKey::AddPartitionsToTxn, 3),
    (ApiKey::SaslHandshake, 1),
    (ApiKey::SaslAuthenticate, 1),
];

#[derive(Clone)]
pub(crate) struct FakeBroker {
    pub(crate) address: SocketAddr,
    pub(crate) state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(crate) struct State {
    /// The errors for the next batches, for the next partitions that are added to a transaction, and for the next logins.
    pub(crate) produce_errors: VecDeque<ResponseError>,
    pub(crate) add_partition_errors: VecDeque<ResponseError>,
    pub(crate) login_errors: VecDeque<ResponseError>,
    /// Every batch that was received, including the rejected ones.
    pub(crate) batches: Vec<ReceivedBatch>,
    pub(crate) logins: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReceivedBatch {
    pub(crate) partition: i32,
    pub(crate) epoch: i16,
    pub(crate) sequence: i32,
    pub(crate) records: usize,
}

impl FakeBroker {
    /// The broker stops with the test's runtime.
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let broker = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        let server = broker.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(server.clone().serve(stream));
            }
        });
        broker
    }

    pub(crate) fn client(&self, properties: &[(&str, &str)]) -> Client {
        Client::new(
            crate::connections::config(&self.address.to_string(), &[&[("retry.backoff.ms", "1")], properties].concat())
                .unwrap(),
        )
    }

    async fn serve(self, mut stream: TcpStream) -> std::io::Result<()> {
        loop {
            let mut request = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut request).await?;
            let response = self.respond(request.into());
            stream.write_all(&[&(response.len() as u32).to_be_bytes()[..], &response].concat()).await?;
        }
    }

    fn respond(&self, mut request: Bytes) -> BytesMut {
        let key = ApiKey::try_from(i16::from_be_bytes([request[0], request[1]])).unwrap();
        let version = i16::from_be_bytes([request[2], request[3]]);
        let header = RequestHeader::decode(&mut request, key.request_header_version(version)).unwrap();
        let mut response = BytesMut::new();
        let out = &mut response;
        let header = ResponseHeader::default().with_correlation_id(header.correlation_id);
        header.encode(out, key.response_header_version(version)).unwrap();
        let host = StrBytes::from_static_str("127.0.0.1");
        let port = i32::from(self.address.port());
        let mut state = self.state.lock();
        match key {
            ApiKey::ApiVersions => {
                let range = |(key, newest)| ApiVersion::default().with_api_key(key as i16).with_max_version(newest);
                ApiVersionsResponse::default().with_api_keys(VERSIONS.map(range).into()).encode(out, version)
            }
            ApiKey::Metadata => {
                let broker = MetadataResponseBroker::default().with_node_id(1.into()).with_host(host).with_port(port);
                let partition =
                    |index| MetadataResponsePartition::default().with_partition_index(index).with_leader_id(1.into());
                let topic = MetadataResponseTopic::default().with_name(Some(topic()));
                let topic = topic.with_partitions((0..PARTITIONS).map(partition).collect());
                MetadataResponse::default().with_brokers(vec![broker]).with_topics(vec![topic]).encode(out, version)
            }
            ApiKey::FindCoordinator => FindCoordinatorResponse::default()
                .with_node_id(1.into())
                .with_host(host)
                .with_port(port)
                .encode(out, version),
            ApiKey::InitProducerId => InitProducerIdResponse::default().with_producer_id(7.into()).encode(out, version),
            ApiKey::Produce => {
                state.produce(ProduceRequest::decode(&mut request, version).unwrap()).encode(out, version)
            }
            ApiKey::AddPartitionsToTxn => state
                .add_partitions(&AddPartitionsToTxnRequest::decode(&mut request, version).unwrap())
                .encode(out, version),
            ApiKey::SaslHandshake => SaslHandshakeResponse::default().encode(out, version),
            ApiKey::SaslAuthenticate => {
                let message = SaslAuthenticateRequest::decode(&mut request, version).unwrap().auth_bytes;
                state.logins.push(String::from_utf8(message.into()).unwrap());
                SaslAuthenticateResponse::default()
                    .with_error_code(next_code(&mut state.login_errors))
                    .encode(out, version)
            }
            other => panic!("unexpected request {other:?}"),
        }
        .unwrap();
        response
    }
}

impl State {
    fn produce(&mut self, request: ProduceRequest) -> ProduceResponse {
        let mut partitions = Vec::new();
        for data in request.topic_data.into_iter().flat_map(|topic| topic.partition_data) {
            let records = RecordBatchDecoder::decode(&mut data.records.unwrap()).unwrap().records;
            self.batches.push(ReceivedBatch {
                partition: data.index,
                epoch: records[0].producer_epoch,
                sequence: records[0].sequence,
                records: records.len(),
            });
            let code = next_code(&mut self.produce_errors);
            partitions.push(PartitionProduceResponse::default().with_index(data.index).with_error_code(code));
        }
        let topic = TopicProduceResponse::default().with_name(topic()).with_partition_responses(partitions);
        ProduceResponse::default().with_responses(vec![topic])
    }

    fn add_partitions(&mut self, request: &AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
        let result = |index: &i32| {
            let code = next_code(&mut self.add_partition_errors);
            AddPartitionsToTxnPartitionResult::default().with_partition_index(*index).with_partition_error_code(code)
        };
        let results = request.v3_and_below_topics[0].partitions.iter().map(result).collect();
        let topic = AddPartitionsToTxnTopicResult::default().with_name(topic()).with_results_by_partition(results);
        AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(vec![topic])
    }
}

fn topic() -> TopicName {
    TopicName(StrBytes::from_static_str("t"))
}

fn next_code(errors: &mut VecDeque<ResponseError>) -> i16 {
    errors.pop_front().map_or(0, |error| error.code())
}
