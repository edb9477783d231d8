//! A job reports success only after its sinks have confirmed its output, and it fails if that output is lost.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_integration_tests::kafka::Topics;
use weir_integration_tests::polling::Polling;
use weir_kafka_client::{Client, Config, OffsetAt, Stage, TopicPartition};
use weir_proto::pb::client::v1::{JobDetail, JobState};
use weir_service::failpoint;
use weir_testkit::kafka::{Kafka, Options};

use crate::support::{covering, goes_on, has_read, read, runs_after, submit};

const TOPICS: &[(&str, i32)] = &[("in", 1), ("out", 2)];
const IGNORE_LOSS: &str = "execution.state-recovery.ignore-lost-output=true";
const OUTPUT_LOST_EXIT_CODE: i32 = 26;

fn rows(ids: std::ops::Range<u64>) -> Vec<Value> {
    ids.map(|id| json!({"id": id})).collect()
}

fn sorted(mut rows: Vec<Value>) -> Vec<Value> {
    rows.sort_by_key(|row| row["id"].as_u64());
    rows
}

fn copy_script(source: &str, sink: &str, checkpoint_interval: &str) -> String {
    format!(
        "CREATE TEMPORARY TABLE ins (id BIGINT) WITH ({source}, 'format' = 'json');
         CREATE TEMPORARY TABLE outs (id BIGINT) WITH ({sink}, 'format' = 'json');
         SET 'execution.checkpointing.interval' = '{checkpoint_interval}';
         INSERT INTO outs SELECT id FROM ins;"
    )
}

fn kafka_source(topics: &Topics) -> String {
    format!("{}, 'topic' = 'in', 'scan.startup.mode' = 'earliest-offset'", topics.connector())
}

fn kafka_sink(topics: &Topics, timeout_ms: u64) -> String {
    let guarantee = "'sink.delivery-guarantee' = 'exactly-once'";
    format!(
        "{}, 'topic' = 'out', {guarantee}, 'properties.transaction.timeout.ms' = '{timeout_ms}'",
        topics.connector()
    )
}

/// Copies the topic `in` to the topic `out`. No periodic checkpoint is taken while a test runs.
fn kafka_script(topics: &Topics) -> String {
    copy_script(&kafka_source(topics), &kafka_sink(topics, 900_000), "10 min")
}

/// Takes a savepoint, and ends the JobManager after the savepoint is durable and before its output is committed.
async fn savepoint_without_commit(cluster: &mut Cluster, job: &str) -> String {
    cluster.kill("jobmanager");
    let fail_point = format!("output.due={}", cluster.path("reached"));
    cluster.restart_with("jobmanager", &[(failpoint::VARIABLE, fail_point)]);
    goes_on(cluster, job, 1).await;
    let parent = cluster.path("uncommitted");
    let mut request = cluster.weir_in_background(&["savepoint", job, &parent]);
    cluster.ended("jobmanager");
    let _ended = request.kill();
    assert!(!request.wait().expect("a child").success());
    let savepoint = files_in(Path::new(&parent), "savepoint-").pop().expect("a savepoint");
    savepoint.display().to_string()
}

/// The entries of a directory whose names begin with `prefix`.
fn files_in(directory: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry"));
    entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).map(|entry| entry.path()).collect()
}

fn committed_rows(directory: &Path) -> Vec<Value> {
    let text: String =
        files_in(directory, "part-").iter().map(|file| fs::read_to_string(file).expect("a file")).collect();
    sorted(text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect())
}

async fn has_open_transaction(topics: &Topics) -> bool {
    let listed = topics.client.open_transactions("weir-").await.expect("transactions");
    listed.iter().any(|transaction| transaction.stage != Stage::Aborted)
}

/// Waits until the job has failed with `OUTPUT_LOST`. Returns the detail and the hint.
async fn loss_of(cluster: &Cluster, job: &str) -> (String, String) {
    job_in_state(cluster, job, JobState::Failed).await;
    let failure = &cluster.weir_json(&["job", "show", job])["job"]["failure"];
    assert_eq!(failure["code"], "OUTPUT_LOST", "{failure}");
    let text = |field: &str| failure[field].as_str().expect("a string").to_owned();
    (text("detail"), text("hint"))
}

#[tokio::test(flavor = "multi_thread")]
async fn savepoints_stops_and_cancels_keep_their_promises_during_coordinator_elections() {
    let Some(kafka) = Kafka::start(Options { more_nodes: 2, ..Options::default() }) else { return };
    let topics = Topics::of(kafka, &[("in", 8), ("out", 2)]).await;
    let cluster = Cluster::start(1, 8);
    let script = kafka_script(&topics);
    let mut job = submit(&cluster, &script, &["-p", "8"]);
    let mut written = 0;
    let mut read_by_job = 0;
    let mut committed = 0;
    for (node, command) in [(1, "savepoint"), (2, "stop"), (3, "cancel")] {
        // The first election follows the loss of a broker. The second one moves coordinators back to it.
        let has_second_election = weir_testkit::size::sized(command == "stop", true);
        for is_lost in [true, false].into_iter().filter(|is_lost| *is_lost || has_second_election) {
            topics.append("in", None, &rows(written..written + 80)).await;
            written += 80;
            read_by_job += 80;
            has_read(&cluster, &job, read_by_job).await;
            topics.something_undecided().await;
            let mut election = None;
            if is_lost {
                topics.kafka.kill(node);
            } else {
                let mut tool = topics.kafka.tool("org.apache.kafka.tools.LeaderElectionCommand");
                tool.args([
                    "--bootstrap-server",
                    &topics.brokers,
                    "--election-type",
                    "preferred",
                    "--all-topic-partitions",
                ]);
                election = Some(tool.stdout(std::process::Stdio::null()).spawn().expect("Java"));
            }
            let result = cluster.weir_json(&[command, &job]);
            if command != "cancel" {
                committed = written;
            }
            // Neither check waits, because the command guarantees both when it returns.
            assert!(!has_open_transaction(&topics).await, "{command}");
            assert_eq!(sorted(topics.read("out").await), rows(0..committed), "{command}");
            match election {
                Some(mut election) => drop(election.wait().expect("a child")),
                None => topics.kafka.restart(node),
            }
            if command != "savepoint" {
                let savepoints = cluster.weir_json(&["snapshots", "list", "--savepoints"]);
                let newest = savepoints.as_array().and_then(|all| all.last()).unwrap_or(&result);
                job = submit(&cluster, &script, &["-p", "8", "-s", newest["directory"].as_str().expect("a directory")]);
                read_by_job = written - committed;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_times_out_is_replayed_before_a_snapshot_covers_it_and_fails_the_job_afterwards() {
    let Some(topics) = Topics::start(TOPICS).await else { return };
    let mut cluster = Cluster::start(1, 2);
    let script = copy_script(&kafka_source(&topics), &kafka_sink(&topics, 8_000), "1 s");
    let job = submit(&cluster, &script, &[]);
    job_in_state(&cluster, &job, JobState::Running).await;

    // Without a JobManager there is no checkpoint, so the transaction times out before a snapshot covers it.
    cluster.kill("jobmanager");
    topics.append("in", None, &rows(0..10)).await;
    topics.something_undecided().await;
    topics.nothing_undecided().await;
    cluster.restart("jobmanager");
    let attempt = runs_after(&cluster, &job, 1).await;
    covering(&cluster, &job, 10).await;
    cluster.weir_json(&["savepoint", &job]);
    assert_eq!(sorted(topics.read("out").await), rows(0..10));

    // Now a checkpoint covers the transaction, and the JobManager is away until it has timed out.
    cluster.kill("jobmanager");
    let fail_point = format!("output.due={}", cluster.path("reached"));
    cluster.restart_with("jobmanager", &[(failpoint::VARIABLE, fail_point)]);
    goes_on(&cluster, &job, attempt).await;
    topics.append("in", None, &rows(10..11)).await;
    cluster.ended("jobmanager");
    topics.nothing_undecided().await;
    cluster.restart("jobmanager");
    let (detail, hint) = loss_of(&cluster, &job).await;
    assert!(detail.contains("from offset 10 to before 11") && detail.contains("was aborted by the broker"), "{detail}");

    let word_after = |marker: &str| hint.split(marker).nth(1).and_then(|rest| rest.split(' ').next()).expect(marker);
    let lost = word_after("start from ");
    let rejected = cluster.weir(&["run", "-d", "-s", lost, &cluster.write("job.sql", &script)]);
    assert_eq!(rejected.code, OUTPUT_LOST_EXIT_CODE, "{}", rejected.stderr);
    let other_cluster = Cluster::start(1, 2);
    loss_of(&other_cluster, &submit(&other_cluster, &script, &["-s", lost])).await;
    let resumed = submit(&other_cluster, &script, &["-s", lost, "-D", IGNORE_LOSS]);
    job_in_state(&other_cluster, &resumed, JobState::Running).await;

    let replay = submit(&cluster, &script, &["-s", word_after("weir run -s "), "--allow-duplicates"]);
    has_read(&cluster, &replay, 1).await;
    cluster.weir_json(&["stop", &replay]);
    assert_eq!(sorted(topics.read("out").await), rows(0..11));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bounded_job_that_outlasts_its_transaction_does_not_finish() {
    let Some(topics) = Topics::start(TOPICS).await else { return };
    let cluster = Cluster::start(1, 1);
    let source = "'connector' = 'datagen', 'rows-per-second' = '10', 'fields.id.kind' = 'sequence', 'fields.id.start' = '1', \
        'fields.id.end' = '50'";
    let script = copy_script(source, &kafka_sink(&topics, 1_000), "0").replacen(", 'format' = 'json'", "", 1);
    // The first job notices the timeout at its end, and the second one when it writes.
    for script in [script.replace("FROM ins", "FROM ins WHERE id = 1"), script] {
        let ran = cluster.weir(&["run", &cluster.write("job.sql", &script)]);
        assert_eq!(ran.code, 2, "{}", ran.stderr);
        assert!(ran.stderr.contains("timed out before it could be committed"), "{}", ran.stderr);
        assert!(!has_open_transaction(&topics).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_in_another_cluster_commits_the_transactions_of_its_savepoint() {
    let Some(topics) = Topics::start(TOPICS).await else { return };
    let mut cluster = Cluster::start(1, 2);
    let files = PathBuf::from(cluster.path("out"));
    let script = format!(
        "{} CREATE TEMPORARY TABLE files (id BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json');
         INSERT INTO files SELECT id FROM ins;",
        kafka_script(&topics),
        files.display()
    );
    topics.append("in", None, &rows(0..10)).await;
    let job = submit(&cluster, &script, &[]);
    topics.something_undecided().await;
    job_until(&cluster, &job, "has written all rows", |job| job.rows_out == 20).await;
    let savepoint = savepoint_without_commit(&mut cluster, &job).await;
    cluster.kill("tm-1");
    assert_eq!((topics.read("out").await, committed_rows(&files)), (vec![], vec![]));

    let other_cluster = Cluster::start(1, 2);
    // One sink keeps its uid, and the other one is renamed. With `-n`, it counts as a new sink.
    let restored = submit(&other_cluster, &script.replace("outs", "renamed"), &["-n", "-s", &savepoint]);
    job_in_state(&other_cluster, &restored, JobState::Running).await;
    assert_eq!((sorted(topics.read("out").await), committed_rows(&files)), (rows(0..10), rows(0..10)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_job_waits_for_kafka_unless_it_is_forced_and_its_transactions_are_aborted_later() {
    let Some(topics) = Topics::start(TOPICS).await else { return };
    let cluster = Cluster::start(1, 1);
    topics.append("in", None, &rows(0..10)).await;
    let job = submit(&cluster, &kafka_script(&topics), &[]);
    topics.something_undecided().await;
    topics.kafka.kill(1);

    let mut cancel = cluster.weir_in_background(&["cancel", &job]);
    let waits = |job: &JobDetail| job.waiting_for.concat().contains("transactions to be aborted");
    let waiting = job_until(&cluster, &job, "waits for Kafka", waits).await;
    assert_eq!(waiting.summary.expect("a summary").state(), JobState::Cancelling);
    let forced = cluster.weir(&["cancel", "--force", &job]);
    assert!(
        forced.stdout.contains("CANCELLED") && forced.stderr.contains("transactions to be aborted"),
        "{}",
        forced.stderr
    );
    cancel.wait().expect("a child");

    topics.kafka.restart(1);
    topics.nothing_undecided().await;
    assert_eq!(topics.read("out").await, Vec::<Value>::new());
}

fn append_input(cluster: &Cluster) {
    let input = cluster.write("rows.jsonl", &crate::support::lines(&rows(0..10)));
    assert_eq!(cluster.weir(&["stream", "append", "test/in", &input, "--create", "1"]).code, 0);
}

/// Starts a job that copies ten rows from a stream to `sink`, and waits until it has written them.
async fn copying_stream(cluster: &Cluster, sink: &str, checkpoint_interval: &str) -> String {
    append_input(cluster);
    let source = "'connector' = 'stream-store', 'stream' = 'test/in'";
    let job = submit(cluster, &copy_script(source, sink, checkpoint_interval), &[]);
    job_until(cluster, &job, "has written all rows", |job| job.rows_out == 10).await;
    job
}

#[tokio::test(flavor = "multi_thread")]
async fn a_savepoint_is_not_completed_while_its_commit_stalls() {
    let mut cluster = Cluster::start(1, 1);
    let files = PathBuf::from(cluster.path("out"));
    let job =
        copying_stream(&cluster, &format!("'connector' = 'filesystem', 'path' = '{}'", files.display()), "1 h").await;
    savepoint_without_commit(&mut cluster, &job).await;
    fs::rename(&files, cluster.path("unmounted")).expect("a directory");
    cluster.restart("jobmanager");
    let shows_only_the_stall = |job: &JobDetail| matches!(&job.waiting_for[..], [wait] if wait.contains("not mounted"));
    let waiting = job_until(&cluster, &job, "shows the stalled commit", shows_only_the_stall).await;
    assert!(waiting.waiting_for[0].contains("pauses its checkpoints"), "{:?}", waiting.waiting_for);

    let stalled = cluster.weir(&["--json", "savepoint", &job]);
    let savepoint: Value = serde_json::from_str(&stalled.stdout).expect("JSON");
    assert_eq!((stalled.code, &savepoint["state"]), (16, &json!("COMMITTING")), "{}", stalled.stderr);

    // No row was written since the first savepoint, yet the second one has to list the uncommitted file as well.
    cluster.kill("jobmanager");
    fs::rename(cluster.path("unmounted"), &files).expect("a directory");
    let mut other_cluster = Cluster::start(1, 1);
    let script = fs::read_to_string(cluster.path("job.sql")).expect("the script");
    append_input(&other_cluster);
    let restored = submit(&other_cluster, &script, &["-s", savepoint["directory"].as_str().expect("a directory")]);
    job_in_state(&other_cluster, &restored, JobState::Running).await;
    assert_eq!(committed_rows(&files), rows(0..10));
    other_cluster.kill("jobmanager");

    cluster.restart("jobmanager");
    goes_on(&cluster, &job, 1).await;
    let polling = Polling::start();
    while cluster.weir_json(&["snapshots", "list", "--state", "completed"]).as_array().map(Vec::len) != Some(2) {
        assert!(polling.retry_async().await, "the commit is not confirmed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_file_that_is_deleted_fails_the_job() {
    let mut cluster = Cluster::start(1, 1);
    let files = PathBuf::from(cluster.path("out"));
    let job =
        copying_stream(&cluster, &format!("'connector' = 'filesystem', 'path' = '{}'", files.display()), "1 h").await;
    savepoint_without_commit(&mut cluster, &job).await;
    files_in(&files, ".part-").iter().for_each(|file| fs::remove_file(file).expect("a file"));
    cluster.restart("jobmanager");
    let (detail, _) = loss_of(&cluster, &job).await;
    assert!(detail.contains("before offset 10") && detail.contains("1 of 1 file named"), "{detail}");
    assert_eq!(cluster.weir_json(&["snapshots", "list"])[0]["state"], "OUTPUT_LOST");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_transaction_of_a_stream_that_is_aborted_by_hand_fails_the_job() {
    let mut cluster = Cluster::start(1, 1);
    let sink = "'connector' = 'stream-store', 'stream' = 'test/out', 'sink.delivery-guarantee' = 'exactly-once'";
    let job = copying_stream(&cluster, sink, "1 h").await;
    savepoint_without_commit(&mut cluster, &job).await;
    let listed = cluster.weir_json(&["stream", "transactions", "list", "test/out"]);
    let id = listed[0]["spec"]["id"].as_str().expect("an id");
    let aborted = cluster.weir(&["stream", "transactions", "abort", "test/out", id, "--force"]);
    assert_eq!(aborted.code, 0, "{}", aborted.stderr);
    cluster.restart("jobmanager");
    let (detail, _) = loss_of(&cluster, &job).await;
    assert!(detail.contains(&format!("transaction {id} was aborted")), "{detail}");
    assert_eq!(read(&cluster, "test/out"), Vec::<Value>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_is_created_again_before_the_commit_fails_the_job() {
    let mut cluster = Cluster::start(1, 1);
    let sink = "'connector' = 'stream-store', 'stream' = 'test/out', 'sink.delivery-guarantee' = 'exactly-once'";
    let job = copying_stream(&cluster, sink, "1 h").await;
    savepoint_without_commit(&mut cluster, &job).await;
    for arguments in [&["stream", "delete", "test/out", "--force"][..], &["stream", "create", "test/out"]] {
        let ran = cluster.weir(arguments);
        assert_eq!(ran.code, 0, "{}", ran.stderr);
    }
    cluster.restart("jobmanager");
    let (detail, _) = loss_of(&cluster, &job).await;
    assert!(detail.contains("stream test/out was deleted and created again"), "{detail}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_created_again_fails_the_job_only_if_a_transaction_had_written_to_it() {
    let Some(topics) = Topics::start(TOPICS).await else { return };
    let cluster = Cluster::start(1, 1);
    let create_again = async || {
        topics.client.delete_topic("out").await.expect("a topic");
        topics.create("out", 2).await;
    };
    let job = submit(&cluster, &kafka_script(&topics), &[]);
    for ids in [0..10, 10..20] {
        topics.append("in", None, &rows(ids.clone())).await;
        has_read(&cluster, &job, ids.end).await;
        cluster.weir_json(&["savepoint", &job]);
        assert_eq!(sorted(topics.read("out").await), rows(ids));
        create_again().await;
    }

    topics.append("in", None, &rows(20..21)).await;
    let partitions = [0, 1].map(|partition| TopicPartition::new("out", partition));
    let properties = [("bootstrap.servers".to_owned(), topics.brokers.clone())].into();
    let uncommitted = Client::new(Config::from_properties(&properties).expect("properties"));
    let polling = Polling::start();
    while uncommitted.offsets(&partitions, OffsetAt::Latest).await.expect("offsets").values().sum::<i64>() == 0 {
        assert!(polling.retry_async().await, "the row is not written");
    }
    create_again().await;
    assert_eq!(cluster.weir(&["stop", &job]).code, OUTPUT_LOST_EXIT_CODE);
    let (detail, _) = loss_of(&cluster, &job).await;
    assert!(detail.contains("topic 'out' was deleted after the rows were written"), "{detail}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_in_another_cluster_warns_if_the_output_directory_has_no_file_of_the_old_job() {
    let cluster = Cluster::start(1, 1);
    let files = PathBuf::from(cluster.path("out"));
    let job =
        copying_stream(&cluster, &format!("'connector' = 'filesystem', 'path' = '{}'", files.display()), "1 h").await;
    cluster.weir_json(&["stop", &job]);
    let savepoints = cluster.weir_json(&["snapshots", "list", "--savepoints"]);
    let savepoint = savepoints[0]["directory"].as_str().expect("a directory");
    let script = cluster.path("job.sql");
    let warns = |cluster: &Cluster, options: &[&str]| {
        let arguments = [&["run", "-d", "--allow-duplicates", "-s", savepoint], options, &[&script]].concat();
        let restored = cluster.weir_json(&arguments);
        cluster.weir_json(&["cancel", restored["id"].as_str().expect("an id")]);
        restored["warnings"].to_string().contains("has no file of the job that took the snapshot")
    };
    let other_cluster = Cluster::start(1, 1);
    append_input(&other_cluster);
    assert!(!warns(&other_cluster, &[]));
    fs::rename(&files, cluster.path("unmounted")).expect("a directory");
    assert!(warns(&other_cluster, &[]));
    assert!(!warns(&other_cluster, &["-D", IGNORE_LOSS]));
    assert!(!warns(&cluster, &[]), "this cluster has confirmed the commit");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_recognises_its_topic_by_another_address_and_warns_of_another_topic() {
    let Some(topics) = Topics::start(TOPICS).await else { return };
    let cluster = Cluster::start(1, 1);
    let script = kafka_script(&topics);
    let job = submit(&cluster, &script, &[]);
    for (ids, command) in [(0..10, "savepoint"), (10..20, "stop")] {
        topics.append("in", None, &rows(ids.clone())).await;
        has_read(&cluster, &job, ids.end).await;
        cluster.weir_json(&[command, &job]);
    }
    let savepoints = cluster.weir_json(&["snapshots", "list", "--savepoints"]);
    let older = savepoints[0]["directory"].as_str().expect("a directory");
    let by_name = script.replace("127.0.0.1", "localhost");
    assert_ne!(by_name, script);
    let rejected = cluster.weir(&["run", "-d", "-s", older, &cluster.write("by_name.sql", &by_name)]);
    assert!(rejected.stderr.contains("DUPLICATE_OUTPUT"), "{}", rejected.stderr);

    topics.client.delete_topic("out").await.expect("a topic");
    topics.create("out", 2).await;
    let other_cluster = Cluster::start(1, 1);
    let restored = other_cluster.weir_json(&["run", "-d", "-s", older, &cluster.path("job.sql")]);
    assert!(restored["warnings"].to_string().contains("is not the one to which"), "{restored}");
}
