//! Tests Kafka-to-Kafka jobs while Weir's processes and the brokers are killed. Readers with committed isolation must
//! see exactly the result of a batch computation.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_integration_tests::kafka::Topics;
use weir_integration_tests::proxy::Proxy;
use weir_kafka_client::{NewRecord, Producer, TopicPartition};
use weir_proto::pb::client::v1::JobState;

use crate::support::exactly_once::{each_once, expected};
use crate::support::{covering, drain, goes_on, has_read, readings, runs_after, submit};

/// Rows that each step adds.
const ROWS: u64 = 1_000;
const TOPICS: &[(&str, i32)] = &[("in", 4), ("out", 2)];

/// Appends the next `ROWS` readings to the input topic and to `rows`.
async fn append(topics: &Topics, rows: &mut Vec<Value>) {
    let more = readings(rows.len() as u64, ROWS);
    topics.append("in", None, &more).await;
    rows.extend(more);
}

fn sorted(mut rows: Vec<Value>) -> Vec<Value> {
    rows.sort_by_cached_key(Value::to_string);
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_to_kafka_is_exactly_once_across_process_crashes() {
    let Some(topics) = Topics::start(TOPICS).await else { return };
    let mut rows = Vec::new();
    append(&topics, &mut rows).await;
    let mut cluster = Cluster::start(1, 1);
    // Only machines with many cores have several I/O threads by default.
    cluster.add_task_manager_with("tm-2", 1, &["io_threads=4"]);
    let job = submit(&cluster, &topics.totals_script("1 s"), &["-p", "2"]);
    has_read(&cluster, &job, ROWS).await;

    // A transaction is open at every kill, because windows fire continuously and checkpoints occur only once a second.
    append(&topics, &mut rows).await;
    cluster.kill("tm-1");
    cluster.restart("tm-1");
    let attempt = runs_after(&cluster, &job, 1).await;

    append(&topics, &mut rows).await;
    cluster.kill("jobmanager");
    cluster.restart("jobmanager");
    goes_on(&cluster, &job, attempt).await;

    append(&topics, &mut rows).await;
    topics.kafka.kill(1);
    topics.kafka.restart(1);
    append(&topics, &mut rows).await;

    covering(&cluster, &job, rows.len()).await;
    drain(&cluster, &job).await;
    assert_eq!(each_once(&topics.read("out").await), expected(&rows));
    topics.nothing_undecided().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelling_leaves_no_open_transaction_and_a_savepoint_resumes_at_another_parallelism() {
    let Some(topics) = Topics::start(TOPICS).await else { return };
    let mut rows = Vec::new();
    append(&topics, &mut rows).await;
    let cluster = Cluster::start(2, 2);
    let first = submit(&cluster, &topics.totals_script("10 min"), &["-p", "2"]);
    has_read(&cluster, &first, ROWS).await;
    let savepoint = cluster.weir_json(&["savepoint", &first]);
    append(&topics, &mut rows).await;
    has_read(&cluster, &first, 2 * ROWS).await;
    topics.something_undecided().await;
    assert_eq!(cluster.weir(&["cancel", &first]).code, 0);
    topics.nothing_undecided().await;

    let directory = savepoint["directory"].as_str().expect("a directory").to_owned();
    let script = topics.totals_script("10 min").replace(
        "'sink.delivery-guarantee'",
        "'sink.transactional-id-prefix' = 'weir-other', 'sink.delivery-guarantee'",
    );
    let second = submit(&cluster, &script, &["-p", "3", "-s", &directory]);
    covering(&cluster, &second, rows.len()).await;
    drain(&cluster, &second).await;
    assert_eq!(each_once(&topics.read("out").await), expected(&rows));
    topics.nothing_undecided().await;
}

/// Appends unique rows to a partition. Returns the expected output, where each row is tagged with its topic and
/// partition.
async fn numbered(topics: &Topics, topic: &str, partition: i32, round: u64) -> Vec<Value> {
    let ids = round * ROWS..(round + 1) * ROWS;
    topics.append(topic, Some(partition), &ids.clone().map(|id| json!({"id": id})).collect::<Vec<_>>()).await;
    ids.map(|id| json!({"id": id, "place": format!("{topic}-{partition}")})).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn discovered_partitions_and_topics_are_read_once_from_the_start() {
    let Some(topics) = Topics::start(&[("in-a", 1), ("out", 2)]).await else { return };
    let connector = topics.connector();
    let script = format!(
        "CREATE TABLE ins (id BIGINT, `topic` STRING METADATA VIRTUAL, `partition` INT METADATA VIRTUAL)
         WITH ({connector}, 'topic-pattern' = 'in-.', 'scan.startup.mode' = 'latest-offset',
             'scan.topic-partition-discovery.interval' = '100 ms', 'format' = 'json');
         CREATE TABLE outs (id BIGINT, place STRING)
         WITH ({connector}, 'topic' = 'out', 'sink.delivery-guarantee' = 'exactly-once', 'format' = 'json');
         SET 'execution.checkpointing.interval' = '10 min';
         INSERT INTO outs SELECT id, `topic` || '-' || CAST(`partition` AS STRING) FROM ins;"
    );
    let passed_over = numbered(&topics, "in-a", 0, 0).await.len();
    let mut cluster = Cluster::start(3, 1);
    // One subtask has nothing to read at first.
    let job = submit(&cluster, &script, &["-p", "2"]);
    let mut rows = numbered(&topics, "in-a", 0, 1).await;

    topics.create("in-b", 2).await;
    topics.create("in-other", 1).await;
    numbered(&topics, "in-other", 0, 2).await;
    rows.extend(numbered(&topics, "in-b", 1, 3).await);
    covering(&cluster, &job, passed_over + rows.len()).await;

    // Discovery stops while the JobManager is down, so the new partitions already have records when they are found.
    cluster.kill("jobmanager");
    let mut grow = topics.kafka.tool("org.apache.kafka.tools.TopicCommand");
    grow.args(["--bootstrap-server", &topics.brokers, "--alter", "--topic", "in-a", "--partitions", "3"]);
    assert!(grow.status().expect("Java").success());
    topics.client.describe(&["in-a"]).await.expect("the topic");
    topics.create("in-c", 1).await;
    rows.extend(numbered(&topics, "in-a", 2, 4).await);
    rows.extend(numbered(&topics, "in-c", 0, 5).await);
    // Crash after the new splits are committed to the log, but before their readers are notified.
    let reached = cluster.path("splits.committed");
    cluster.restart_with("jobmanager", &[("WEIR_FAIL_POINT", format!("splits.committed={reached}"))]);
    cluster.ended("jobmanager");
    assert!(std::path::Path::new(&reached).exists(), "it ended there");
    cluster.restart("jobmanager");
    goes_on(&cluster, &job, 1).await;
    has_read(&cluster, &job, rows.len() as u64).await;

    // Kill a TaskManager before any checkpoint includes the new partitions.
    let shown = cluster.weir_json(&["job", "show", &job]);
    cluster.kill(shown["chains"][0]["subtasks"][0]["task_manager"].as_str().expect("a name"));
    runs_after(&cluster, &job, 1).await;
    rows.extend(numbered(&topics, "in-a", 1, 6).await);
    covering(&cluster, &job, passed_over + rows.len()).await;
    drain(&cluster, &job).await;
    assert_eq!(sorted(topics.read("out").await), sorted(rows));
    topics.nothing_undecided().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_includes_a_topic_that_is_discovered_while_it_is_being_planned() {
    let Some(topics) = Topics::start(&[("in-a", 1), ("out", 1)]).await else { return };
    let script = |sink_brokers: &str| {
        format!(
            "CREATE TABLE ins (id BIGINT, `topic` STRING METADATA VIRTUAL)
             WITH ({}, 'topic-pattern' = 'in-.', 'scan.startup.mode' = 'earliest-offset',
                 'scan.topic-partition-discovery.interval' = '100 ms', 'format' = 'json');
             CREATE TABLE outs (id BIGINT, place STRING) WITH ('connector' = 'kafka', 'topic' = 'out', 'format' = 'json',
                 'properties.bootstrap.servers' = '{sink_brokers}', 'sink.delivery-guarantee' = 'exactly-once');
             INSERT INTO outs SELECT id, `topic` || '-0' FROM ins;",
            topics.connector()
        )
    };
    let mut rows = numbered(&topics, "in-a", 0, 0).await;
    let cluster = Cluster::start(1, 2);
    let job = submit(&cluster, &script(&topics.brokers), &[]);
    has_read(&cluster, &job, ROWS).await;

    // The planning waits for the sink's new address, which responds only after the discovery.
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let file = cluster.write("new.sql", &script(&listener.local_addr().expect("an address").to_string()));
    let mut update = cluster.weir_in_background(&["update", &job, &file]);
    let (mut planner, _) = listener.accept().await.expect("a connection");
    topics.create("in-b", 1).await;
    rows.extend(numbered(&topics, "in-b", 0, 1).await);
    has_read(&cluster, &job, 2 * ROWS).await;
    let _proxy = Proxy::between(listener, topics.brokers.clone());
    let mut broker = TcpStream::connect(&topics.brokers).await.expect("the broker");
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut planner, &mut broker).await });
    assert!(update.wait().expect("an exit status").success());

    rows.extend(numbered(&topics, "in-b", 0, 2).await);
    covering(&cluster, &job, rows.len()).await;
    drain(&cluster, &job).await;
    assert_eq!(sorted(topics.read("out").await), sorted(rows));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_checkpoints_a_bounded_job_commits_at_its_end_and_an_unbounded_one_is_rejected() {
    let Some(topics) = Topics::start(TOPICS).await else { return };
    let mut rows = Vec::new();
    append(&topics, &mut rows).await;
    let cluster = Cluster::start(1, 2);
    let endless = topics.totals_script("0");
    let refused = cluster.weir(&["run", &cluster.write("endless.sql", &endless)]);
    assert_ne!(refused.code, 0);
    assert!(refused.stderr.contains("without checkpoints nothing would be committed"), "{}", refused.stderr);
    assert!(refused.stderr.contains("'execution.checkpointing.interval'"), "{}", refused.stderr);

    let bounded = endless.replace("'scan.startup.mode'", "'scan.bounded.mode' = 'latest-offset', 'scan.startup.mode'");
    let bounded = bounded.replace("'topic' = 'out'", "'topic' = 'out', 'sink.parallelism' = '1'");
    let job = submit(&cluster, &bounded, &["-p", "2"]);
    job_in_state(&cluster, &job, JobState::Finished).await;
    let chains = &cluster.weir_json(&["job", "show", &job])["chains"];
    assert_eq!([0, 1, 2].map(|chain| chains[chain]["parallelism"].as_u64()), [2, 2, 1].map(Some));
    assert_eq!(each_once(&topics.read("out").await), expected(&rows));
    topics.nothing_undecided().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_published_tables_of_nexmark_are_written_and_read_unmodified() {
    const EVENTS: usize = 5_000;
    let Some(topics) = Topics::start(&[("nexmark", 2), ("out", 1)]).await else { return };
    let variables = [
        ("BOOTSTRAP_SERVERS", topics.brokers.as_str()),
        ("NEXMARK_TABLE", "kafka"),
        ("TPS", "10000000"),
        ("EVENTS_NUM", &EVENTS.to_string()),
        ("PERSON_PROPORTION", "1"),
        ("AUCTION_PROPORTION", "3"),
        ("BID_PROPORTION", "46"),
    ];
    let script = |parts: &[&str]| {
        variables.iter().fold(parts.join("\n"), |text, (name, value)| text.replace(&format!("${{{name}}}"), value))
    };
    let table = include_str!("../../../testdata/nexmark/ddl_kafka.sql");
    let generator = include_str!("../../../testdata/nexmark/ddl_gen.sql");
    let insert = include_str!("../../../testdata/nexmark/insert_kafka.sql");
    let views = include_str!("../../../testdata/nexmark/ddl_views.sql");
    let cluster = Cluster::start(1, 2);
    let writer = submit(&cluster, &script(&[generator, table, insert]), &["-p", "2"]);
    job_in_state(&cluster, &writer, JobState::Finished).await;
    let events = topics.read("nexmark").await;
    let of = |kind: &'static str| events.iter().map(move |event| &event[kind]).filter(|row| row.is_object());
    assert_eq!(["person", "auction", "bid"].map(|kind| of(kind).count()), [1, 3, 46].map(|share| EVENTS / 50 * share));

    let query = format!(
        "CREATE TABLE outs (price BIGINT, `dateTime` TIMESTAMP(3), itemName STRING, name STRING)
         WITH ({}, 'topic' = 'out', 'format' = 'json');
         INSERT INTO outs SELECT B.price, B.`dateTime`, A.itemName, P.name
         FROM bid AS B JOIN auction AS A ON B.auction = A.id JOIN person AS P ON A.seller = P.id;",
        topics.connector()
    );
    let reader = submit(&cluster, &script(&[table, views, &query]), &["-p", "2"]);
    covering(&cluster, &reader, EVENTS).await;
    drain(&cluster, &reader).await;
    let by_id = |kind| of(kind).map(|row| (row["id"].as_u64(), row)).collect::<BTreeMap<_, _>>();
    let auctions = by_id("auction");
    let people = by_id("person");
    let joined = of("bid").filter_map(|bid| {
        let auction = auctions.get(&bid["auction"].as_u64())?;
        let seller = people.get(&auction["seller"].as_u64())?;
        Some(json!({"price": bid["price"], "dateTime": bid["dateTime"], "itemName": auction["itemName"],
            "name": seller["name"]}))
    });
    let joined: Vec<Value> = joined.collect();
    assert!(joined.len() > EVENTS / 2, "most bids are for auctions that there are: {}", joined.len());
    assert_eq!(sorted(topics.read("out").await), sorted(joined));
}

#[tokio::test(flavor = "multi_thread")]
async fn scan_modes_set_start_and_end_offsets_and_a_missing_offset_fails_unless_allowed() {
    let Some(topics) = Topics::start(&[("in", 1)]).await else { return };
    let mut producer = Producer::open(&topics.client).await.expect("a producer");
    // Use current timestamps, because brokers delete old records and reject those far in the future.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_millis() as i64;
    let time = |id: i64| now + id;
    for id in 0..6 {
        let value = json!({"id": id}).to_string();
        let record = NewRecord { topic: "in", value: Some(value.as_bytes()), ..NewRecord::default() };
        producer.send(&NewRecord { timestamp: Some(time(id)), ..record }).await.expect("a record");
    }
    producer.flush().await.expect("all records");
    let cluster = Cluster::start(1, 2);
    let ask = async |start: &str, end: &str| {
        topics.client.commit("g", &BTreeMap::from([(TopicPartition::new("in", 0), 4)])).await.expect("an offset");
        let script = format!(
            "CREATE TEMPORARY TABLE t (id INT) WITH ({}, 'topic' = 'in', 'format' = 'json', 'properties.group.id' = 'g',
                 'scan.startup.mode' = {start}, 'scan.bounded.mode' = {end});
             SELECT * FROM t",
            topics.connector()
        );
        let ran = cluster.weir(&["sql", "--format", "csv", "-e", &script]);
        if ran.code == 0 { Ok(ran.stdout.lines().skip(1).collect::<String>()) } else { Err(ran.stderr) }
    };
    let at_time = |side: &str, id| format!("'timestamp', 'scan.{side}.timestamp-millis' = '{}'", time(id));
    let at = |side: &str, id| format!("'specific-offsets', 'scan.{side}.specific-offsets' = 'partition:0,offset:{id}'");
    let earliest = "'earliest-offset'";
    let latest = "'latest-offset'";
    let group = "'group-offsets'";
    for (start, end, ids) in [
        (earliest, latest, "012345"),
        (latest, latest, ""),
        (group, latest, "45"),
        (earliest, group, "0123"),
        (&at_time("startup", 2), &at("bounded", 5), "234"),
        (&at("startup", 1), &at_time("bounded", 3), "12"),
    ] {
        assert_eq!(ask(start, end).await.as_deref(), Ok(ids), "from {start} to {end}");
    }

    let gone = json!({"version": 1, "partitions": [{"topic": "in", "partition": 0, "offset": 3}]});
    let gone = cluster.write("gone.json", &gone.to_string());
    let mut delete = topics.kafka.tool("org.apache.kafka.tools.DeleteRecordsCommand");
    assert!(
        delete
            .args(["--bootstrap-server", &topics.brokers, "--offset-json-file", &gone])
            .status()
            .expect("Java")
            .success()
    );
    let refused = ask(&at("startup", 1), latest).await.expect_err("records are gone");
    assert!(refused.contains("OFFSET_TRUNCATED"), "{refused}");
    let lenient = format!("{}, 'properties.auto.offset.reset' = 'earliest'", at("startup", 1));
    assert_eq!(ask(&lenient, latest).await.as_deref(), Ok("345"));
}

#[tokio::test(flavor = "multi_thread")]
async fn buffered_upserts_reach_the_topic_of_their_metadata_column() {
    let Some(topics) = Topics::start(&[("out-0", 1), ("out-1", 1)]).await else { return };
    let connector = topics.connector().replace("'kafka'", "'upsert-kafka'");
    let script = format!(
        "CREATE TABLE totals (k INT PRIMARY KEY NOT ENFORCED, total INT, `topic` STRING METADATA)
         WITH ({connector}, 'topic' = 'out-0;out-1', 'key.format' = 'json', 'value.format' = 'json',
             'sink.delivery-guarantee' = 'exactly-once',
             'sink.buffer-flush.max-rows' = '10', 'sink.buffer-flush.interval' = '10 min');
         SET 'execution.checkpointing.interval' = '10 min';
         INSERT INTO totals SELECT k, SUM(v), 'out-' || CAST(k AS STRING)
         FROM (VALUES (0, 1), (1, 2), (0, 4)) AS t (k, v) GROUP BY k;"
    );
    let cluster = Cluster::start(1, 1);
    let job = submit(&cluster, &script, &[]);
    job_in_state(&cluster, &job, JobState::Finished).await;
    assert_eq!(topics.read("out-0").await, [json!({"k": 0, "total": 5})]);
    assert_eq!(topics.read("out-1").await, [json!({"k": 1, "total": 2})]);
}
