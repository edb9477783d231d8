//! Tests the client against a real Kafka broker: records, transactions ended by another client, authentication and
//! broker failures.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use weir_kafka_client::{
    Client, Config, NewRecord, NewTopic, OffsetAt, Outcome, Prepared, Producer, Reader, Stage, TopicPartition,
};
use weir_testkit::kafka::{self, Kafka, Listener, Options};
use weir_types::Code;

type Properties<'a> = &'a [(&'a str, &'a str)];

fn client_at(kafka: &Kafka, listener: Listener, properties: Properties<'_>) -> Client {
    let bootstrap = kafka.bootstrap(listener);
    let own = [("bootstrap.servers", bootstrap.as_str()), ("security.protocol", listener.protocol())];
    let all = own.iter().chain(properties).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Client::new(Config::from_properties(&all.collect()).unwrap())
}

fn client(kafka: &Kafka, properties: Properties<'_>) -> Client {
    client_at(kafka, Listener::Plaintext, properties)
}

async fn write(producer: &mut Producer, topic: &str, values: std::ops::Range<u32>) {
    for value in values {
        let value = value.to_string();
        producer.send(&NewRecord { topic, value: Some(value.as_bytes()), ..NewRecord::default() }).await.unwrap();
    }
}

/// Returns the sorted values of a topic, up to its current end.
async fn read(client: &Client, topic: &str) -> Vec<u32> {
    let partitions: Vec<TopicPartition> = client.describe(&[topic]).await.unwrap()[0].partitions().collect();
    let ends = client.offsets(&partitions, OffsetAt::Latest).await.unwrap();
    let mut reader = Reader::new(client);
    for (partition, offset) in client.offsets(&partitions, OffsetAt::Earliest).await.unwrap() {
        reader.add(partition, offset);
    }
    let mut values = Vec::new();
    while reader.positions().iter().any(|(partition, next)| *next < ends[partition]) {
        let batch = reader.next().await.unwrap();
        let value =
            |record: weir_kafka_client::Record<'_>| std::str::from_utf8(record.value.unwrap()).unwrap().parse::<u32>();
        values.extend(batch.records().map(|record| value(record).unwrap()));
    }
    values.sort_unstable();
    values
}

fn numbers(range: std::ops::Range<u32>) -> Vec<u32> {
    range.collect()
}

#[tokio::test]
async fn records_come_back_as_they_were_written_and_java_reads_them_too() {
    let Some(kafka) = Kafka::shared() else { return };
    let topic = "packed";
    let plain = client(kafka, &[]);
    plain.create_topic(&NewTopic::new(topic, 1)).await.unwrap();
    assert_eq!(plain.create_topic(&NewTopic::new(topic, 1)).await.unwrap_err().code, Code::AlreadyExists);
    let mut tools = Vec::new();
    for (index, packing) in ["none", "gzip", "snappy", "lz4", "zstd"].into_iter().enumerate() {
        let first = index as u32 * 20_000;
        let mut java = kafka
            .tool("org.apache.kafka.tools.ConsoleProducer")
            .args(["--bootstrap-server", &kafka.bootstrap(Listener::Plaintext), "--topic", topic])
            .args(["--compression-codec", packing])
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let lines: String = (first..first + 10_000).map(|value| format!("{value}\n")).collect();
        java.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
        tools.push(java);
        let mut producer = Producer::open(&client(kafka, &[("compression.type", packing)])).await.unwrap();
        write(&mut producer, topic, first + 10_000..first + 20_000).await;
        producer.flush().await.unwrap();
    }
    for mut java in tools {
        assert!(java.wait().unwrap().success());
    }
    assert_eq!(read(&plain, topic).await, numbers(0..100_000));
    let java = kafka
        .tool("org.apache.kafka.tools.consumer.ConsoleConsumer")
        .args(["--bootstrap-server", &kafka.bootstrap(Listener::Plaintext), "--topic", topic])
        .args(["--from-beginning", "--max-messages", "100000"])
        .output()
        .unwrap();
    let mut lines: Vec<u32> =
        String::from_utf8(java.stdout).unwrap().lines().map(|line| line.parse().unwrap()).collect();
    lines.sort_unstable();
    assert_eq!(lines, numbers(0..100_000));
}

#[tokio::test]
async fn offsets_are_found_by_time_and_kept_by_groups() {
    let Some(kafka) = Kafka::shared() else { return };
    let client = client(kafka, &[]);
    client.create_topic(&NewTopic::new("times", 2)).await.unwrap();
    let partitions = [TopicPartition::new("times", 0), TopicPartition::new("times", 1)];
    let mut producer = Producer::open(&client).await.unwrap();
    let headers = [("a", Some(b"1".as_slice())), ("a", None)];
    for timestamp in [1000, 2000, 3000] {
        let record = NewRecord {
            topic: "times",
            partition: Some(0),
            key: Some(b"k"),
            headers: &headers,
            ..NewRecord::default()
        };
        producer.send(&NewRecord { timestamp: Some(timestamp), ..record }).await.unwrap();
    }
    producer.flush().await.unwrap();
    for (at, expected) in [
        (OffsetAt::Earliest, [0, 0]),
        (OffsetAt::Latest, [3, 0]),
        (OffsetAt::Timestamp(1500), [1, 0]),
        (OffsetAt::Timestamp(9000), [3, 0]),
    ] {
        let found = client.offsets(&partitions, at).await.unwrap();
        assert_eq!(found.into_values().collect::<Vec<_>>(), expected, "{at:?}");
    }
    let missing = TopicPartition::new("times", 2);
    assert_eq!(client.offsets(&[missing], OffsetAt::Latest).await.unwrap_err().code, Code::NotFound);
    assert_eq!(client.describe(&["nowhere"]).await.unwrap_err().code, Code::NotFound);

    assert!(client.committed("group", &partitions).await.unwrap().is_empty());
    let offsets = BTreeMap::from([(partitions[0].clone(), 2)]);
    client.commit("group", &offsets).await.unwrap();
    assert_eq!(client.committed("group", &partitions).await.unwrap(), offsets);
    assert_eq!(client.broker_setting("transaction.max.timeout.ms").await.unwrap().as_deref(), Some("900000"));

    let mut reader = Reader::new(&client);
    reader.add(partitions[0].clone(), 1);
    let batch = reader.next().await.unwrap();
    let records: Vec<_> = batch.records().collect();
    assert_eq!(
        records.iter().map(|record| (record.offset, record.timestamp)).collect::<Vec<_>>(),
        [(1, 2000), (2, 3000)]
    );
    assert!(records[0].key == Some(b"k") && records[0].value.is_none());
    assert_eq!(records[0].headers.collect::<Vec<_>>(), headers);
    assert_eq!((batch.next_offset, batch.ends.readable, batch.leader_epoch()), (3, 3, Some(0)));
    // The lost position is reported once, and reading continues on the other partitions.
    reader.add(partitions[0].clone(), 7);
    reader.add(partitions[1].clone(), 0);
    let mut caught_up = false;
    let error = loop {
        match reader.next().await {
            Ok(batch) => caught_up |= batch.partition == partitions[1] && batch.next_offset == batch.ends.readable,
            Err(error) => break error,
        }
    };
    assert_eq!((error.code, reader.lost().map(|loss| &loss.partition)), (Code::OffsetTruncated, Some(&partitions[0])));
    if !caught_up {
        assert_eq!(reader.next().await.unwrap().partition, partitions[1]);
    }
    client.delete_topic("times").await.unwrap();
}

/// Checks that another client can commit and abort transactions, under the protocol of Kafka 4 or of earlier versions.
async fn others_end_transactions(kafka: &Kafka) {
    let client = client(kafka, &[("isolation.level", "read_committed")]);
    client.create_topic(&NewTopic::new("moved", 3)).await.unwrap();
    let mut producer = Producer::open(&client).await.unwrap();
    producer.begin("moved-0").await.unwrap();
    assert_eq!(producer.prepare().await.unwrap(), None, "nothing was written");
    let mut prepared = Vec::new();
    for id in 1..=3 {
        producer.begin(&format!("moved-{id}")).await.unwrap();
        write(&mut producer, "moved", id * 100..id * 100 + 100).await;
        prepared.push(producer.prepare().await.unwrap().unwrap());
    }
    let error = producer.send(&NewRecord { topic: "moved", ..NewRecord::default() }).await.unwrap_err();
    assert_eq!(error.code, Code::FailedPrecondition);
    drop(producer);
    assert!(read(&client, "moved").await.is_empty());
    let partitions = [0, 1, 2].map(|partition| TopicPartition::new("moved", partition));
    for (at, expected) in [(OffsetAt::Latest, 0), (OffsetAt::HighWatermark, 300), (OffsetAt::Timestamp(i64::MAX), 300)]
    {
        assert_eq!(client.offsets(&partitions, at).await.unwrap().values().sum::<i64>(), expected, "{at:?}");
    }
    let open = client.open_transactions("moved-").await.unwrap();
    assert_eq!(open.iter().map(|open| open.stage).collect::<Vec<_>>(), [Stage::Open; 3]);
    assert!(open.iter().zip(&prepared).all(|(open, prepared)| {
        let Prepared { transactional_id, producer_id, epoch, .. } = &open.prepared;
        (transactional_id, producer_id, epoch) == (&prepared.transactional_id, &prepared.producer_id, &prepared.epoch)
    }));

    let stored: Vec<Vec<u8>> = prepared.iter().map(Prepared::to_bytes).collect();
    let other = self::client(kafka, &[("isolation.level", "read_committed")]);
    let ended =
        async |index: usize, commit| other.end(&Prepared::from_bytes(&stored[index]).unwrap(), commit).await.unwrap();
    assert_eq!(ended(0, true).await, Outcome::Committed);
    assert_eq!(ended(0, true).await, Outcome::WasCommitted);
    assert_eq!(ended(1, false).await, Outcome::Aborted);
    assert_eq!(ended(1, false).await, Outcome::Aborted);
    assert_eq!(ended(1, true).await, Outcome::Lost);
    assert_eq!(ended(0, false).await, Outcome::WasCommitted);
    // The third transaction was found by its transactional id alone.
    assert_eq!(other.end(&open[2].prepared, true).await.unwrap(), Outcome::Committed);
    assert_eq!(other.end(&open[2].prepared, true).await.unwrap(), Outcome::WasCommitted);
    let expected = [numbers(100..200), numbers(300..400)].concat();
    assert_eq!(read(&client, "moved").await, expected);

    // The outcomes remain known even after the transactional ids are reused.
    for id in 1..=3 {
        other.fence(&format!("moved-{id}")).await.unwrap();
    }
    assert_eq!(
        [ended(0, true).await, ended(1, true).await, ended(2, true).await],
        [Outcome::WasCommitted, Outcome::Lost, Outcome::WasCommitted]
    );
    assert!(client.open_transactions("moved-").await.unwrap().is_empty());
}

#[tokio::test]
async fn another_client_can_end_transactions_and_learn_their_outcome() {
    let Some(kafka) = Kafka::shared() else { return };
    others_end_transactions(kafka).await;
}

#[tokio::test]
async fn transactions_before_kafka_4_end_alike() {
    let Some(kafka) = Kafka::start(Options { format: &["--feature", "transaction.version=0"], ..Options::default() })
    else {
        return;
    };
    others_end_transactions(&kafka).await;
}

#[tokio::test]
async fn a_timed_out_transaction_is_reported_as_lost() {
    let Some(kafka) = Kafka::shared() else { return };
    let client = client(kafka, &[("isolation.level", "read_committed"), ("transaction.timeout.ms", "1000")]);
    client.create_topic(&NewTopic::new("late", 1)).await.unwrap();
    let mut producer = Producer::open(&client).await.unwrap();
    producer.begin("late-1").await.unwrap();
    write(&mut producer, "late", 0..10).await;
    let prepared = producer.prepare().await.unwrap().unwrap();
    while client.open_transactions("late-").await.unwrap()[0].stage == Stage::Open {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(client.end(&prepared, true).await.unwrap(), Outcome::Lost);
    assert!(read(&client, "late").await.is_empty());
    client.fence("late-1").await.unwrap();
    assert!(client.open_transactions("late-").await.unwrap().is_empty());

    let long = self::client(kafka, &[("transaction.timeout.ms", "2000000000")]);
    assert_eq!(long.fence("late-2").await.unwrap_err().code, Code::InvalidArgument);
}

#[tokio::test]
async fn with_two_phase_commit_a_transaction_waits_for_ever() {
    let settings = &[("unstable.api.versions.enable", "true"), ("transaction.two.phase.commit.enable", "true")];
    let Some(kafka) = Kafka::start(Options { settings, ..Options::default() }) else { return };
    let forever = ("transaction.two.phase.commit.enable", "true");
    let client = client(&kafka, &[("isolation.level", "read_committed"), ("transaction.timeout.ms", "1")]);
    client.create_topic(&NewTopic::new("kept", 1)).await.unwrap();
    let mut producer = Producer::open(&client).await.unwrap();
    producer.begin("kept").await.unwrap();
    write(&mut producer, "kept", 0..10).await;
    let prepared = producer.prepare().await.unwrap().unwrap();
    assert_eq!(client.open_transactions("kept").await.unwrap()[0].timeout_ms, i32::MAX);
    assert_eq!(client.end(&prepared, true).await.unwrap(), Outcome::Committed);
    // The transaction is now also visible to `read_committed` readers.
    assert_eq!(client.end(&prepared, true).await.unwrap(), Outcome::WasCommitted);
    assert_eq!(read(&client, "kept").await, numbers(0..10));

    assert_eq!(timeout_ms(&self::client(&kafka, &[forever]), "demanded").await, i32::MAX);
    assert_eq!(timeout_ms(&self::client(&kafka, &[(forever.0, "false")]), "declined").await, 60_000);

    let Some(kafka) = Kafka::shared() else { return };
    let error = self::client(kafka, &[forever]).fence("kept").await.unwrap_err();
    assert_eq!(error.code, Code::Unsupported);
}

#[tokio::test]
async fn where_two_phase_commit_is_switched_off_transactions_have_a_time_limit() {
    let settings = &[("unstable.api.versions.enable", "true")];
    let Some(kafka) = Kafka::start(Options { settings, ..Options::default() }) else { return };
    assert_eq!(timeout_ms(&client(&kafka, &[]), "limited").await, 60_000);
    let demanding = client(&kafka, &[("transaction.two.phase.commit.enable", "true")]);
    assert_eq!(demanding.fence("demanded").await.unwrap_err().code, Code::FailedPrecondition);
}

/// Returns the timeout that the broker assigns to a transaction. `name` is both the transactional id and the name of a
/// new topic.
async fn timeout_ms(client: &Client, name: &str) -> i32 {
    client.create_topic(&NewTopic::new(name, 1)).await.unwrap();
    let mut producer = Producer::open(client).await.unwrap();
    producer.begin(name).await.unwrap();
    write(&mut producer, name, 0..1).await;
    producer.prepare().await.unwrap().unwrap();
    client.open_transactions(name).await.unwrap()[0].timeout_ms
}

#[tokio::test]
async fn a_fenced_writer_writes_nothing_more() {
    let Some(kafka) = Kafka::shared() else { return };
    let client = client(kafka, &[("isolation.level", "read_committed")]);
    client.create_topic(&NewTopic::new("fenced", 1)).await.unwrap();
    let mut zombie = Producer::open(&client).await.unwrap();
    zombie.begin("fenced").await.unwrap();
    write(&mut zombie, "fenced", 0..10).await;
    zombie.flush().await.unwrap();
    let mut heir = Producer::open(&client).await.unwrap();
    heir.begin("fenced").await.unwrap();
    write(&mut zombie, "fenced", 10..20).await;
    assert_eq!(zombie.flush().await.unwrap_err().code, Code::Fenced);
    write(&mut heir, "fenced", 20..30).await;
    let prepared = heir.prepare().await.unwrap().unwrap();
    // The zombie's abort does not affect its successor's transaction.
    zombie.abort().await.unwrap();
    assert_eq!(client.end(&prepared, true).await.unwrap(), Outcome::Committed);
    assert_eq!(client.end(&prepared, true).await.unwrap(), Outcome::WasCommitted);
    assert_eq!(read(&client, "fenced").await, numbers(20..30));
    zombie.begin("fenced-2").await.unwrap();
    write(&mut zombie, "fenced", 30..40).await;
    zombie.abort().await.unwrap();
    assert_eq!(read(&client, "fenced").await, numbers(20..30));
}

#[tokio::test]
async fn every_login_mechanism_works_and_failures_are_explained_without_secrets() {
    let Some(kafka) = Kafka::shared() else { return };
    let quoted = kafka::PASSWORD.replace('\\', r"\\").replace('"', "\\\"");
    let module = |name: &str, password: &str| {
        format!(
            "org.apache.kafka.common.security.{name}LoginModule required username=\"{}\" password=\"{password}\";",
            kafka::USER
        )
    };
    let plain = module("plain.Plain", &quoted);
    let scram = module("scram.Scram", &quoted);
    let token = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"ann\";";
    let logins =
        [("PLAIN", plain.as_str()), ("SCRAM-SHA-256", &scram), ("SCRAM-SHA-512", &scram), ("OAUTHBEARER", token)];
    let trusted = ("ssl.truststore.certificates", kafka::CA);
    for (mechanism, jaas) in logins {
        for listener in [Listener::SaslPlaintext, Listener::SaslSsl] {
            let login = [("sasl.mechanism", mechanism), ("sasl.jaas.config", jaas), trusted];
            let topics = client_at(kafka, listener, &login).topics().await;
            assert!(topics.is_ok(), "{mechanism}: {topics:?}");
        }
    }
    for (name, mechanism) in [("plain.Plain", "PLAIN"), ("scram.Scram", "SCRAM-SHA-256")] {
        let wrong = module(name, "not-it");
        let login = [("sasl.mechanism", mechanism), ("sasl.jaas.config", wrong.as_str())];
        let refused = client_at(kafka, Listener::SaslPlaintext, &login);
        let error = refused.topics().await.unwrap_err();
        assert_eq!(error.code, Code::FailedPrecondition, "{error:?}");
        assert!(!format!("{error:?}{refused:?}").contains("not-it"));
    }

    let identity = [
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.certificate.chain", kafka::CLIENT_CERTIFICATE),
        ("ssl.keystore.key", kafka::CLIENT_KEY),
    ];
    let on_one_line = kafka::CA.replace('\n', " ");
    client_at(kafka, Listener::Ssl, &[&identity[..], &[("ssl.truststore.certificates", &on_one_line)]].concat())
        .topics()
        .await
        .unwrap();
    // Connecting fails without a client certificate, and without the CA that signed the broker's certificate.
    for properties in [vec![trusted], identity.to_vec()] {
        let error = client_at(kafka, Listener::Ssl, &[&properties[..], &[("default.api.timeout.ms", "0")]].concat());
        assert!(error.topics().await.is_err());
    }
}

/// Kills the broker at every step of a transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_outlives_the_broker_and_its_writer() {
    let Some(kafka) = Kafka::start(Options::default()) else { return };
    let restart = || {
        kafka.kill(1);
        kafka.restart(1);
    };
    // Three restarts can take a long time on a busy machine.
    let client = client(&kafka, &[("isolation.level", "read_committed"), ("transaction.timeout.ms", "900000")]);
    client.create_topic(&NewTopic::new("outlived", 2)).await.unwrap();
    let mut producer = Producer::open(&client).await.unwrap();
    producer.begin("outlived-1").await.unwrap();
    write(&mut producer, "outlived", 0..1000).await;
    tokio::task::block_in_place(restart);
    write(&mut producer, "outlived", 1000..2000).await;
    let prepared = producer.prepare().await.unwrap().unwrap();
    drop(producer);
    tokio::task::block_in_place(restart);
    assert_eq!(client.end(&prepared, true).await.unwrap(), Outcome::Committed);
    tokio::task::block_in_place(restart);
    assert_eq!(client.end(&prepared, true).await.unwrap(), Outcome::WasCommitted);
    assert_eq!(read(&client, "outlived").await, numbers(0..2000));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reading_and_writing_follow_the_leader() {
    let Some(kafka) = Kafka::start(Options { more_nodes: 2, ..Options::default() }) else { return };
    let client = client(&kafka, &[]);
    client.create_topic(&NewTopic::new("led", 3)).await.unwrap();
    let mut reader = Reader::new(&client);
    for partition in client.describe(&["led"]).await.unwrap()[0].partitions() {
        reader.add(partition, 0);
    }
    let writer = client.clone();
    let written = tokio::spawn(async move {
        let mut producer = Producer::open(&writer).await.unwrap();
        for first in (0..20_000).step_by(100) {
            write(&mut producer, "led", first..first + 100).await;
            producer.flush().await.unwrap();
        }
    });
    let mut values = Vec::new();
    let mut is_killed = false;
    while values.len() < 20_000 {
        let batch = reader.next().await.unwrap();
        values.extend(
            batch.records().map(|record| std::str::from_utf8(record.value.unwrap()).unwrap().parse::<u32>().unwrap()),
        );
        if !is_killed && values.len() > 5_000 {
            kafka.kill(2);
            is_killed = true;
        }
    }
    written.await.unwrap();
    values.sort_unstable();
    assert_eq!(values, numbers(0..20_000));
}
