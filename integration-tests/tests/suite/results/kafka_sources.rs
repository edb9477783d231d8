//! Kafka sources while topics, brokers and scripts change: no record is skipped or repeated without an error or a warning.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::json;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_integration_tests::kafka::Topics;
use weir_integration_tests::polling::Polling;
use weir_kafka_client::{NewRecord, Producer, TopicPartition};
use weir_proto::pb::client::v1::{JobDetail, JobState};

use crate::support::{covering, has_read, submit};

const EARLIEST: &str = "'scan.startup.mode' = 'earliest-offset'";

async fn append(topics: &Topics, topic: &str, partition: i32, ids: Range<u64>) {
    topics.append(topic, Some(partition), &ids.map(|id| json!({"id": id})).collect::<Vec<_>>()).await;
}

async fn recreate(topics: &Topics, topic: &str, ids: Range<u64>) {
    topics.client.delete_topic(topic).await.expect("a deletion");
    topics.create(topic, 1).await;
    append(topics, topic, 0, ids).await;
}

/// A job that writes each id to the topic `out` when it first sees it. A job that has lost its state writes ids again.
fn script(topics: &Topics, brokers: &str, options: &str) -> String {
    format!(
        "CREATE TEMPORARY TABLE ins (id BIGINT, at AS PROCTIME())
         WITH ('connector' = 'kafka', 'properties.bootstrap.servers' = '{brokers}', 'format' = 'json', {options});
         CREATE TEMPORARY TABLE outs (id BIGINT) WITH ({}, 'topic' = 'out', 'format' = 'json');
         SET 'execution.checkpointing.interval' = '10 min';
         INSERT INTO outs SELECT id FROM (SELECT id, ROW_NUMBER() OVER (PARTITION BY id ORDER BY at) AS n FROM ins) WHERE n = 1;",
        topics.connector()
    )
}

async fn written(topics: &Topics) -> Vec<u64> {
    let mut ids: Vec<u64> = topics.read("out").await.iter().map(|row| row["id"].as_u64().expect("an id")).collect();
    ids.sort_unstable();
    ids
}

/// Stops a job once it has read `rows` rows, and returns its savepoint.
async fn stop_after(cluster: &Cluster, job: &str, rows: u64) -> String {
    has_read(cluster, job, rows).await;
    assert_eq!(cluster.weir(&["stop", job]).code, 0);
    let detail = job_in_state(cluster, job, JobState::Stopped).await;
    detail.recent_snapshots.iter().find(|snapshot| snapshot.savepoint).expect("a savepoint").directory.clone()
}

fn warnings(job: &JobDetail) -> Vec<&str> {
    let subtasks = job.chains.iter().flat_map(|chain| &chain.subtasks);
    subtasks.flat_map(|subtask| &subtask.warnings).map(|warning| warning.message.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_savepoint_survives_edited_brokers_and_topics_but_not_a_recreated_topic() {
    let Some(topics) = Topics::start(&[("a", 1), ("b", 1), ("c", 1), ("out", 1)]).await else { return };
    let cluster = Cluster::start(1, 2);
    append(&topics, "a", 0, 0..10).await;
    append(&topics, "b", 0, 10..20).await;
    let job = submit(&cluster, &script(&topics, &topics.brokers, &format!("'topic' = 'a;b', {EARLIEST}")), &[]);
    let savepoint = stop_after(&cluster, &job, 20).await;

    // Topic b is no longer read, and the restored state filters the ids that topic c repeats.
    append(&topics, "a", 0, 20..30).await;
    append(&topics, "b", 0, 900..910).await;
    append(&topics, "c", 0, 0..40).await;
    let brokers = format!("{0},{0}", topics.brokers);
    let edited = script(&topics, &brokers, "'topic' = 'c;a', 'scan.startup.mode' = 'latest-offset'");
    let job = submit(&cluster, &edited, &["-s", &savepoint]);
    let savepoint = stop_after(&cluster, &job, 50).await;
    assert_eq!(written(&topics).await, Vec::from_iter(0..40));

    recreate(&topics, "a", 40..100).await;
    let rejected = cluster.weir(&["run", "-d", "-s", &savepoint, &cluster.write("edited.sql", &edited)]);
    assert!(rejected.stderr.contains("a-0 of table ins was deleted and created again"), "{}", rejected.stderr);
    let lenient = script(&topics, &brokers, "'topic' = 'a;c', 'properties.auto.offset.reset' = 'earliest'");
    let job = submit(&cluster, &lenient, &["-s", &savepoint]);
    stop_after(&cluster, &job, 60).await;
    assert_eq!(written(&topics).await, Vec::from_iter(0..100));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_outlives_deleted_topics_and_an_outage_and_warns_of_both() {
    let Some(topics) = Topics::start(&[("day-1", 1), ("day-2", 1), ("out", 1)]).await else { return };
    let mut cluster = Cluster::start(1, 2);
    append(&topics, "day-1", 0, 0..10).await;
    append(&topics, "day-2", 0, 10..20).await;
    let options =
        format!("'topic-pattern' = 'day-.', 'scan.topic-partition-discovery.interval' = '200 ms', {EARLIEST}");
    let job = submit(&cluster, &script(&topics, &topics.brokers, &options), &[]);
    covering(&cluster, &job, 20).await;

    topics.client.delete_topic("day-1").await.expect("a deletion");
    // The new attempt restores a checkpoint with a position in the deleted topic.
    cluster.kill("tm-1");
    cluster.restart("tm-1");
    let deleted = "partition day-1-0 was deleted; table ins continues without it";
    job_until(&cluster, &job, "the deletion is reported", |job| warnings(job) == [deleted]).await;
    topics.create("day-1", 1).await;
    append(&topics, "day-1", 0, 20..50).await;
    recreate(&topics, "day-2", 50..80).await;
    covering(&cluster, &job, 60).await;
    assert_eq!(written(&topics).await, Vec::from_iter(0..80));

    topics.kafka.kill(1);
    let stalled = "table ins cannot fetch day-1-0, day-2-0 from Kafka";
    job_until(&cluster, &job, "the outage is reported", |job| warnings(job).contains(&stalled)).await;
    assert!(cluster.weir(&["job", "show", &job]).stdout.contains(stalled));
    let source = &cluster.weir_json(&["job", "show", &job])["chains"][0]["subtasks"][0];
    assert_eq!((&source["lag"], &source["warnings"][2]["code"]), (&json!(null), &json!("UNAVAILABLE")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bounded_job_starts_unnamed_partitions_at_its_group_and_commits_its_end_unless_told_not_to() {
    let Some(topics) = Topics::start(&[("in", 2), ("out", 1)]).await else { return };
    let cluster = Cluster::start(1, 2);
    append(&topics, "in", 0, 0..10).await;
    append(&topics, "in", 1, 10..20).await;
    let partitions = [0, 1].map(|partition| TopicPartition::new("in", partition));
    let at_first = BTreeMap::from([(partitions[1].clone(), 8)]);
    for (group, commits) in [("kept", "FALSE"), ("moved", "true")] {
        topics.client.commit(group, &at_first).await.expect("a commit");
        let options = format!(
            "'topic' = 'in', 'properties.group.id' = '{group}', 'properties.commit.offsets.on.checkpoint' = '{commits}',
             'scan.startup.mode' = 'specific-offsets', 'scan.startup.specific-offsets' = 'partition:0,offset:9',
             'scan.bounded.mode' = 'latest-offset'"
        );
        let job = submit(&cluster, &script(&topics, &topics.brokers, &options), &[]);
        job_in_state(&cluster, &job, JobState::Finished).await;
    }
    assert_eq!(written(&topics).await, [9, 9, 18, 18, 19, 19]);
    let committed = async |group| topics.client.committed(group, &partitions).await.expect("offsets");
    let polling = Polling::start();
    while committed("moved").await.into_values().ne([10, 10]) {
        assert!(polling.retry_async().await, "the end offsets are not committed");
    }
    assert_eq!(committed("kept").await, at_first);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_offsets_of_an_exactly_once_job_are_committed_although_its_jobmanager_dies() {
    let Some(topics) = Topics::start(&[("in", 1), ("out", 1)]).await else { return };
    let mut cluster = Cluster::start(1, 2);
    append(&topics, "in", 0, 0..10).await;
    let reached = cluster.path("reached");
    cluster.kill("jobmanager");
    cluster.restart_with("jobmanager", &[("WEIR_FAIL_POINT", format!("output.committed={reached}"))]);
    let options =
        format!("'topic' = 'in', 'properties.group.id' = 'g', 'scan.bounded.mode' = 'latest-offset', {EARLIEST}");
    let script = script(&topics, &topics.brokers, &options)
        .replace("'topic' = 'out'", "'topic' = 'out', 'sink.delivery-guarantee' = 'exactly-once'");
    submit(&cluster, &script, &[]);
    cluster.ended("jobmanager");
    assert!(std::path::Path::new(&reached).exists());
    assert_eq!(written(&topics).await, Vec::from_iter(0..10));
    let partition = TopicPartition::new("in", 0);
    let committed = topics.client.committed("g", std::slice::from_ref(&partition)).await.expect("offsets");
    assert_eq!(committed, BTreeMap::from([(partition, 10)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_is_opened_after_its_job_has_ended_is_aborted() {
    let Some(topics) = Topics::start(&[("in", 1), ("out", 1)]).await else { return };
    let cluster = Cluster::start(1, 2);
    append(&topics, "in", 0, 0..10).await;
    let script = script(&topics, &topics.brokers, &format!("'topic' = 'in', {EARLIEST}"))
        .replace("'topic' = 'out'", "'topic' = 'out', 'sink.delivery-guarantee' = 'exactly-once'");
    let job = submit(&cluster, &script, &[]);
    has_read(&cluster, &job, 10).await;
    topics.something_undecided().await;
    let open = topics.client.open_transactions("weir-").await.expect("transactions");
    cluster.freeze("tm-1");
    job_until(&cluster, &job, "the TaskManager is lost", |job| {
        job.summary.as_ref().is_some_and(|job| job.state() != JobState::Running)
    })
    .await;
    assert_eq!(cluster.weir(&["cancel", &job]).code, 0);
    topics.nothing_undecided().await;

    // The test acts as the paused subtask, which would lose the race against its cancellation in some runs.
    let mut producer = Producer::open(&topics.client).await.expect("a producer");
    let (writer, _barrier) = open[0].prepared.transactional_id.rsplit_once('.').expect("a numbered id");
    producer.begin(&format!("{writer}.7")).await.expect("a transaction");
    producer.send(&NewRecord { topic: "out", value: Some(b"{}"), ..NewRecord::default() }).await.expect("a record");
    producer.flush().await.expect("an acknowledgement");
    cluster.thaw("tm-1");
    topics.nothing_undecided().await;
    assert_eq!(written(&topics).await, [0_u64; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_is_skipped_for_its_malformed_key_raises_a_warning() {
    let Some(topics) = Topics::start(&[("keyed", 1)]).await else { return };
    let cluster = Cluster::start(1, 1);
    let mut producer = Producer::open(&topics.client).await.expect("a producer");
    let record = NewRecord { topic: "keyed", key: Some(b"{"), value: Some(b"{\"v\": 1}"), ..NewRecord::default() };
    producer.send(&record).await.expect("a record");
    producer.flush().await.expect("an acknowledgement");
    let script = format!(
        "CREATE TEMPORARY TABLE ins (id BIGINT NOT NULL, v BIGINT) WITH ({}, 'topic' = 'keyed', {EARLIEST},
             'key.format' = 'json', 'key.fields' = 'id', 'key.json.ignore-parse-errors' = 'true',
             'value.format' = 'json', 'value.fields-include' = 'EXCEPT_KEY');
         CREATE TEMPORARY TABLE outs (id BIGINT, v BIGINT) WITH ('connector' = 'blackhole');
         INSERT INTO outs SELECT id, v FROM ins;",
        topics.connector()
    );
    let job = submit(&cluster, &script, &["-p", "1"]);
    let expected = [
        "table ins: records without a value for a NOT NULL key column were skipped",
        "table ins: values that do not fit their columns were read as NULL",
    ];
    job_until(&cluster, &job, "both warnings are shown", |job| warnings(job) == expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_without_columns_gets_those_of_the_records_in_all_partitions() {
    let Some(topics) = Topics::start(&[("in", 3)]).await else { return };
    let cluster = Cluster::start(1, 1);
    append(&topics, "in", 0, 1..3).await;
    topics.append("in", Some(2), &[json!({"id": 0.5, "note": "x"})]).await;
    let script = format!(
        "CREATE TABLE ins WITH ({}, 'topic' = 'in', 'value.format' = 'json', {EARLIEST}, 'scan.bounded.mode' = 'latest-offset');
         SELECT SUM(id) AS total, MAX(note) AS note FROM ins",
        topics.connector()
    );
    let ran = cluster.weir(&["sql", "--format", "csv", "-e", &script]);
    assert_eq!(ran.stdout, "total,note\n3.5,x\n", "{}", ran.stderr);
}
