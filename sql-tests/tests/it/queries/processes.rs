//! Runs Nexmark queries on real processes, with checkpoints, a `kill -9`, a stop with a savepoint, and a restore at a
//! different parallelism.
//!
//! The final committed output must equal an independent computation.

use std::io::Cursor;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::buffer::ScalarBuffer;
use arrow::json::ReaderBuilder;
use arrow_schema::SchemaRef;
use serde_json::Value;
use weir_dataflow::element::{Batch, RowOp};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{checkpoint_after, job_until, job_until_within};
use weir_proto::pb::client::v1::{JobDetail, JobState};
use weir_sql::{PlanContext, plan};
use weir_sql_tests::nexmark::{Events, Expected, QUERIES, Query, TABLES, Variables};
use weir_sql_tests::rows::{TableOutput, counted, difference};
use weir_types::graph::OperatorSpec;

use crate::queries::nexmark::of_partitions;

/// The queries that run in a single job. Together they cover all kinds of stateful operators.
const TOGETHER: &[&str] = &["q2", "q16", "q17", "q18", "q21"];

const EVENTS: u64 = 20_000;
/// The events per second while processes are killed. The input must outlast that phase, even if it takes a minute. The
/// restored job reads the rest at full speed.
const PACE: u64 = 200;
/// The time limit for a bounded job to read its input, even on a very busy machine.
const PATIENCE: Duration = Duration::from_secs(240);

fn queries() -> impl Iterator<Item = &'static Query> {
    QUERIES.iter().filter(|query| TOGETHER.contains(&query.name))
}

/// The query that writes to partitions.
fn files() -> &'static Query {
    QUERIES.iter().find(|query| query.name == "q10").expect("a query of the suite")
}

/// Returns one script that writes each query to a changelog stream, and q10 to files.
fn script(variables: &Variables) -> String {
    let statements = queries().map(|query| {
        let key = query.key.join(";");
        let key = if key.is_empty() { String::new() } else { format!(", 'key.fields' = '{key}'") };
        let sink = format!(
            "'connector' = 'stream-store', 'stream' = 'test/{}', 'format' = 'debezium-json', 'sink.partitions' = '2', \
             'sink.delivery-guarantee' = 'exactly-once'{key}",
            query.name
        );
        query.sql.replace("'connector' = 'blackhole'", &sink)
    });
    let statements: String = statements.chain([files().sql.to_owned()]).collect();
    variables.fill(&format!("{TABLES}{statements}")).replace("'10 s'", "'200 ms'")
}

/// The changes that a stream holds, as rows of the table that wrote them.
fn written(cluster: &Cluster, stream: &str, schema: &SchemaRef) -> TableOutput {
    let ran = cluster.weir(&["stream", "read", stream]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let mut rows = String::new();
    let mut ops = Vec::new();
    for line in ran.stdout.lines() {
        let change: Value = serde_json::from_str(line).expect("JSON lines");
        let (row, op) = match change["op"].as_str() {
            Some("c") => (&change["after"], RowOp::Insert),
            Some("d") => (&change["before"], RowOp::Delete),
            _ => panic!("{change} is no change"),
        };
        rows.push_str(&format!("{row}\n"));
        ops.push(op as u8);
    }
    let reader = ReaderBuilder::new(Arc::clone(schema)).with_batch_size(ops.len().max(1)).build(Cursor::new(rows));
    let batches: Vec<RecordBatch> = reader.expect("a schema").map(|rows| rows.expect("rows of the table")).collect();
    let rows = arrow::compute::concat_batches(schema, &batches).expect("rows");
    TableOutput { schema: Arc::clone(schema), batches: vec![Batch { rows, ops: Some(ScalarBuffer::from(ops)) }] }
}

/// Starts a cluster with a long heartbeat timeout, so that only killed TaskManagers are declared lost.
pub(crate) fn cluster(task_managers: u32) -> Cluster {
    Cluster::start_with(task_managers, 2, &["heartbeat.timeout_ms=60000"])
}

fn in_state(detail: &JobDetail, state: JobState) -> bool {
    detail.summary.as_ref().is_some_and(|job| job.state() == state)
}

pub(crate) async fn finished(cluster: &Cluster, job: &str) {
    job_until_within(PATIENCE, cluster, job, "finished", |detail| in_state(detail, JobState::Finished)).await;
}

/// Kills a TaskManager that runs the job, and waits until a later attempt has completed a checkpoint of its own.
pub(crate) async fn restarted(cluster: &mut Cluster, job: &str, before: &JobDetail) {
    let attempt = |detail: &JobDetail| detail.summary.as_ref().map_or(0, |job| job.attempt);
    let victim = before.chains[0].subtasks[0].task_manager_id.clone();
    cluster.kill(&victim);
    cluster.restart(&victim);
    // The job is reported as running until the loss is detected.
    let runs = |detail: &JobDetail| in_state(detail, JobState::Running) && attempt(detail) > attempt(before);
    let after = job_until(cluster, job, "running again", runs).await;
    let newest = after.recent_snapshots.iter().map(|snapshot| snapshot.triggered_at_ms).max();
    checkpoint_after(cluster, job, newest.unwrap_or_default()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nexmark_queries_survive_a_kill_a_savepoint_and_a_restore_at_another_parallelism() {
    let mut cluster = cluster(2);
    let variables = Variables {
        events: EVENTS,
        rate: 200,
        base_time_ms: weir_sql_tests::nexmark::BASE_TIME_MS - 40_000,
        parallelism: 2,
        push_down: true,
        output: cluster.path("out"),
        side_input: String::new(),
    };
    let script = script(&variables);
    let graph = plan(&script, &PlanContext::default()).expect("a plan").graph.expect("a job");
    let submit = |cluster: &Cluster, script: &str, arguments: &[&str]| {
        let file = cluster.write("job.sql", script);
        let all: Vec<&str> = ["run", "-d"].iter().chain(arguments).copied().chain([file.as_str()]).collect();
        cluster.weir_json(&all)["id"].as_str().expect("a job id").to_owned()
    };
    let paced =
        script.replace("'connector' = 'nexmark',", &format!("'connector' = 'nexmark', 'emit.rate' = '{PACE}',"));
    let job = submit(&cluster, &paced, &["-p", "2"]);
    let before = checkpoint_after(&cluster, &job, 0).await;
    restarted(&mut cluster, &job, &before).await;
    let savepoint = cluster.weir_json(&["stop", &job])["id"].as_str().expect("a savepoint").to_owned();
    let job = submit(&cluster, &script, &["-p", "3", "-s", &savepoint]);
    finished(&cluster, &job).await;

    let events = Events::generate(&variables).await.expect("events");
    let Expected::Files(sql) = files().expected else { panic!("it writes no files") };
    let found = of_partitions(Path::new(&variables.output));
    let expected = events.query(sql, &found.schema()).await.expect("bids");
    let found = counted(&found).expect("texts");
    let expected = counted(&expected).expect("texts");
    assert_eq!(difference(&found, &expected), None, "files");
    for query in queries() {
        let Expected::Rows(sql) = &query.expected else { panic!("{} has no rows to compare", query.name) };
        let sink = graph
            .operators
            .iter()
            .find(|operator| matches!(&operator.spec, OperatorSpec::Sink(sink) if sink.table == query.name));
        let schema = &sink.expect("the query's table").schema;
        let found = written(&cluster, &format!("test/{}", query.name), schema).folded().expect(query.name);
        let expected = events.query(sql, schema).await.expect(query.name);
        let found = counted(&found).expect("texts");
        let expected = counted(&expected).expect("texts");
        if let Some(wrong) = difference(&found, &expected) {
            panic!("{}: {wrong}", query.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn upserts_are_read_as_the_newest_rows_of_their_keys() {
    let cluster = cluster(1);
    let variables = Variables {
        events: EVENTS,
        rate: 200,
        base_time_ms: weir_sql_tests::nexmark::BASE_TIME_MS,
        parallelism: 2,
        push_down: true,
        output: String::new(),
        side_input: String::new(),
    };
    // Rows are repeatedly inserted and deleted, because counts alternate between odd and even.
    let table = |more: &str| {
        format!(
            "CREATE TABLE odd (auction BIGINT, n BIGINT NOT NULL, PRIMARY KEY (auction) NOT ENFORCED) WITH (
                 'connector' = 'stream-store', 'stream' = 'test/odd', 'changelog.mode' = 'upsert'{more});"
        )
    };
    let write = format!(
        "{}{}INSERT INTO odd SELECT auction, COUNT(*) FROM bid GROUP BY auction HAVING MOD(COUNT(*), 2) = 1;",
        variables.fill(TABLES),
        table(", 'sink.partitions' = '2'")
    );
    let read = format!(
        "{}CREATE TABLE totals (auctions BIGINT, n BIGINT)
         WITH ('connector' = 'stream-store', 'stream' = 'test/totals', 'format' = 'debezium-json');
         INSERT INTO totals SELECT COUNT(*), SUM(n) FROM odd;",
        table(", 'scan.bounded.mode' = 'latest'")
    );
    for script in [&write, &read] {
        let file = cluster.write("job.sql", script);
        let job = cluster.weir_json(&["run", "-d", "-p", "2", &file])["id"].as_str().expect("a job id").to_owned();
        finished(&cluster, &job).await;
    }
    let graph = plan(&read, &PlanContext::default()).expect("a plan").graph.expect("a job");
    let schema = &graph.operators.last().expect("a sink").schema;
    let found = written(&cluster, "test/totals", schema).folded().expect("totals");
    let events = Events::generate(&variables).await.expect("events");
    let sql = "SELECT COUNT(*), SUM(n) FROM (SELECT COUNT(*) AS n FROM bid GROUP BY auction) WHERE n % 2 = 1";
    let expected = events.query(sql, schema).await.expect("totals");
    assert_eq!(counted(&found).expect("texts"), counted(&expected).expect("texts"));
}
