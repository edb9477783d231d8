//! The errors that a producer retries, and the partitions that it chooses.

use kafka_protocol::error::ResponseError as E;
use weir_kafka_client::{NewRecord, Producer, partition_of};
use weir_types::Code;

use crate::connections::fake_broker::{FakeBroker, PARTITIONS, ReceivedBatch};

/// Records are sent only by a flush or a full buffer, so batches do not depend on timing.
const NO_LINGER_LIMIT: (&str, &str) = ("linger.ms", "9223372036854775807");

async fn open(broker: &FakeBroker, properties: &[(&str, &str)]) -> Producer {
    Producer::open(&broker.client(&[&[NO_LINGER_LIMIT], properties].concat())).await.unwrap()
}

async fn send(producer: &mut Producer, partition: i32) {
    let record = NewRecord { topic: "t", partition: Some(partition), value: Some(b"v"), ..NewRecord::default() };
    producer.send(&record).await.unwrap();
}

fn batch(partition: i32, epoch: i16, sequence: i32) -> ReceivedBatch {
    ReceivedBatch { partition, epoch, sequence, records: 1 }
}

#[tokio::test]
async fn a_batch_is_sent_again_unchanged_after_each_retriable_error() {
    let errors = [
        E::CorruptMessage,
        E::UnknownTopicOrPartition,
        E::NotLeaderOrFollower,
        E::RequestTimedOut,
        E::NotEnoughReplicas,
        E::NotEnoughReplicasAfterAppend,
        E::ConcurrentTransactions,
        E::KafkaStorageError,
    ];
    let broker = FakeBroker::start().await;
    broker.state.lock().produce_errors = errors.into();
    let mut producer = open(&broker, &[]).await;
    send(&mut producer, 0).await;
    producer.flush().await.unwrap();
    assert_eq!(broker.state.lock().batches, vec![batch(0, 0, 0); errors.len() + 1]);
}

#[tokio::test]
async fn an_idempotent_producer_that_the_broker_has_forgotten_continues_with_a_new_epoch() {
    for error in [E::UnknownProducerId, E::OutOfOrderSequenceNumber] {
        let broker = FakeBroker::start().await;
        // Each record is a batch of its own, so one waits while another fails.
        let mut producer = open(&broker, &[("max.request.size", "100")]).await;
        send(&mut producer, 0).await;
        producer.flush().await.unwrap();
        broker.state.lock().produce_errors = [error].into();
        for _ in 0..3 {
            send(&mut producer, 0).await;
        }
        producer.flush().await.unwrap();
        send(&mut producer, 1).await;
        producer.flush().await.unwrap();
        let expected = [batch(0, 0, 0), batch(0, 0, 1), batch(0, 1, 0), batch(0, 1, 1), batch(0, 1, 2), batch(1, 0, 0)];
        assert_eq!(broker.state.lock().batches, expected, "{error}");
    }
}

#[tokio::test]
async fn a_transaction_whose_records_the_broker_has_lost_fails() {
    for error in [E::UnknownProducerId, E::OutOfOrderSequenceNumber] {
        let broker = FakeBroker::start().await;
        broker.state.lock().produce_errors = [error].into();
        let mut producer = open(&broker, &[]).await;
        producer.begin("id").await.unwrap();
        send(&mut producer, 0).await;
        assert_eq!(producer.prepare().await.unwrap_err().code, Code::FailedPrecondition);
        assert_eq!(broker.state.lock().batches, [batch(0, 0, 0)]);
    }
}

#[tokio::test]
async fn an_invalid_record_is_not_retried() {
    let broker = FakeBroker::start().await;
    broker.state.lock().produce_errors = [E::InvalidRecord].into();
    let mut producer = open(&broker, &[]).await;
    send(&mut producer, 0).await;
    assert_eq!(producer.flush().await.unwrap_err().code, Code::InvalidArgument);
    assert_eq!(broker.state.lock().batches, [batch(0, 0, 0)]);
}

#[tokio::test]
async fn partitions_that_were_not_attempted_are_added_to_the_transaction_again() {
    let broker = FakeBroker::start().await;
    broker.state.lock().add_partition_errors = [E::OperationNotAttempted, E::UnknownTopicOrPartition].into();
    let mut producer = open(&broker, &[]).await;
    producer.begin("id").await.unwrap();
    send(&mut producer, 0).await;
    send(&mut producer, 1).await;
    producer.prepare().await.unwrap().unwrap();
    let mut batches = broker.state.lock().batches.clone();
    batches.sort_by_key(|batch| batch.partition);
    assert_eq!(batches, [batch(0, 0, 0), batch(1, 0, 0)]);
}

#[tokio::test]
async fn a_full_buffer_is_sent_without_lingering() {
    let broker = FakeBroker::start().await;
    let mut producer = open(&broker, &[("buffer.memory", "0")]).await;
    send(&mut producer, 0).await;
    send(&mut producer, 0).await;
    assert_eq!(broker.state.lock().batches, [batch(0, 0, 0)]);
}

/// Writes six records with one key, and returns how many each partition got.
async fn spread(properties: &[(&str, &str)]) -> [usize; PARTITIONS as usize] {
    let broker = FakeBroker::start().await;
    let mut producer = open(&broker, properties).await;
    for _ in 0..6 {
        producer.send(&NewRecord { topic: "t", key: Some(b"k"), ..NewRecord::default() }).await.unwrap();
    }
    producer.flush().await.unwrap();
    let mut counts = [0; PARTITIONS as usize];
    for batch in &broker.state.lock().batches {
        counts[batch.partition as usize] += batch.records;
    }
    counts
}

#[tokio::test]
async fn kafkas_built_in_partitioners_are_honored() {
    let round_robin = ("partitioner.class", "org.apache.kafka.clients.producer.RoundRobinPartitioner");
    let sticky = ("partitioner.class", "org.apache.kafka.clients.producer.UniformStickyPartitioner");
    let default = ("partitioner.class", "org.apache.kafka.clients.producer.internals.DefaultPartitioner");
    let three_records = ("batch.size", "140");
    assert_eq!(spread(&[round_robin]).await, [2, 2, 2]);
    assert_eq!(spread(&[default, three_records]).await[partition_of(b"k", PARTITIONS) as usize], 6);
    for partitioner in [sticky, ("partitioner.ignore.keys", "true")] {
        let mut counts = spread(&[partitioner, three_records]).await;
        counts.sort_unstable();
        assert_eq!(counts, [0, 3, 3]);
    }
}
