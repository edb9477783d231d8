//! Helpers for tests with a real Kafka cluster. They declare topics as tables, produce records, and read them with
//! committed isolation.

use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::Value;
use weir_kafka_client::{Client, Config, NewRecord, NewTopic, OffsetAt, Producer, Reader, Stage, Topic};
use weir_testkit::kafka::{Kafka, Listener, Options};

use crate::cluster::DEADLINE;
use crate::workload::totals_script;

/// A dedicated Kafka cluster for a test, with a client.
#[derive(Debug)]
pub struct Topics {
    /// The Kafka processes.
    pub kafka: Kafka,
    /// A client with `read_committed` isolation.
    pub client: Client,
    /// The bootstrap servers for jobs.
    pub brokers: String,
}

impl Topics {
    /// Starts Kafka and creates these topics with their partition counts. Prints a message and returns `None` if Kafka
    /// is not installed.
    pub async fn start(topics: &[(&str, i32)]) -> Option<Self> {
        Some(Self::of(Kafka::start(Options::default())?, topics).await)
    }

    /// Like [`Topics::start`], but uses a running Kafka cluster.
    pub async fn of(kafka: Kafka, topics: &[(&str, i32)]) -> Self {
        let brokers = kafka.bootstrap(Listener::Plaintext);
        let properties = [("bootstrap.servers", brokers.as_str()), ("isolation.level", "read_committed")];
        let properties = BTreeMap::from(properties.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let client = Client::new(Config::from_properties(&properties).expect("properties"));
        let all = Self { kafka, client, brokers };
        for (topic, partitions) in topics {
            all.create(topic, *partitions).await;
        }
        all
    }

    /// Creates a topic.
    pub async fn create(&self, topic: &str, partitions: i32) {
        self.client.create_topic(&NewTopic::new(topic, partitions)).await.expect(topic);
    }

    /// Raises the number of a topic's partitions, and waits until the broker lists them.
    pub async fn grow(&self, topic: &str, partitions: i32) {
        let mut command = self.kafka.tool("org.apache.kafka.tools.TopicCommand");
        command.args(["--bootstrap-server", &self.brokers, "--alter", "--topic", topic]);
        let output = command.args(["--partitions", &partitions.to_string()]).output().expect("Java");
        assert!(output.status.success(), "{output:?}");
        let deadline = Instant::now() + DEADLINE;
        while self.client.describe(&[topic]).await.expect("the topic")[0].partitions().count() < partitions as usize {
            assert!(Instant::now() < deadline, "topic {topic} does not grow");
            tokio::task::yield_now().await;
        }
    }

    /// Returns the connector options that all tables of this cluster share.
    pub fn connector(&self) -> String {
        format!("'connector' = 'kafka', 'properties.bootstrap.servers' = '{}'", self.brokers)
    }

    /// [`totals_script`] from the topic `in` to the topic `out`, exactly once.
    pub fn totals_script(&self, checkpoint_interval: &str) -> String {
        let connector = self.connector();
        totals_script(checkpoint_interval)
            .replace(
                "'connector' = 'stream-store', 'stream' = 'test/in'",
                &format!("{connector}, 'topic' = 'in', 'scan.startup.mode' = 'earliest-offset'"),
            )
            .replace(
                "'connector' = 'stream-store', 'stream' = 'test/out'",
                &format!("{connector}, 'topic' = 'out', 'sink.delivery-guarantee' = 'exactly-once'"),
            )
            .replace(", 'sink.partitions' = '2'", "")
    }

    /// Appends rows to one partition, or round-robin to all. An empty partition would hold back the watermark, so the
    /// job would write nothing.
    pub async fn append(&self, topic: &str, partition: Option<i32>, rows: &[Value]) {
        let mut producer = Producer::open(&self.client).await.expect("a producer");
        let topics = self.client.describe(&[topic]).await.expect("the topic");
        let all: Vec<_> = topics.iter().flat_map(Topic::partitions).collect();
        for (row, turn) in rows.iter().zip(all.iter().cycle()) {
            let partition = partition.or(Some(turn.partition));
            let value = row.to_string();
            let record = NewRecord { topic, partition, value: Some(value.as_bytes()), ..NewRecord::default() };
            producer.send(&record).await.expect("a record");
        }
        producer.flush().await.expect("all records");
    }

    /// Returns the committed records of a topic.
    pub async fn read(&self, topic: &str) -> Vec<Value> {
        self.read_with_keys(topic).await.into_iter().map(|(_, value)| value.expect("a value")).collect()
    }

    /// Returns the keys and the values of the committed records of a topic. A tombstone has no value.
    pub async fn read_with_keys(&self, topic: &str) -> Vec<(Option<Vec<u8>>, Option<Value>)> {
        let parse = |value: Vec<u8>| serde_json::from_slice::<Value>(&value).expect("JSON");
        self.read_bytes(topic).await.into_iter().map(|(key, value)| (key, value.map(parse))).collect()
    }

    /// Like [`Topics::read_with_keys`], for values that need not be JSON.
    pub async fn read_bytes(&self, topic: &str) -> Vec<(Option<Vec<u8>>, Option<Vec<u8>>)> {
        let topics = self.client.describe(&[topic]).await.expect("the topic");
        let partitions: Vec<_> = topics.iter().flat_map(Topic::partitions).collect();
        let mut ends = self.client.offsets(&partitions, OffsetAt::Latest).await.expect("its end");
        ends.retain(|_, end| *end > 0);
        let mut reader = Reader::new(&self.client);
        ends.keys().for_each(|partition| reader.add(partition.clone(), 0));
        let mut rows = Vec::new();
        while !ends.is_empty() {
            let batch = tokio::time::timeout(DEADLINE, reader.next()).await.expect("in time").expect("records");
            rows.extend(
                batch.records().map(|record| (record.key.map(<[u8]>::to_vec), record.value.map(<[u8]>::to_vec))),
            );
            if ends.get(&batch.partition).is_some_and(|end| batch.next_offset >= *end) {
                ends.remove(&batch.partition);
            }
        }
        rows
    }

    /// Waits until a job has an open transaction.
    pub async fn something_undecided(&self) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let found = self.client.open_transactions("weir-").await;
            if found.iter().flatten().any(|transaction| transaction.stage == Stage::Open) {
                return;
            }
            assert!(Instant::now() < deadline, "no transaction is open: {found:#?}");
        }
    }

    /// Waits until no undecided transaction blocks readers.
    pub async fn nothing_undecided(&self) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let left = self.client.open_transactions("weir-").await.expect("transactions");
            if left.iter().all(|transaction| transaction.stage == Stage::Aborted) {
                return;
            }
            assert!(Instant::now() < deadline, "{left:#?}");
        }
    }
}
