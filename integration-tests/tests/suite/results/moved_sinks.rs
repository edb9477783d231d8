//! Tests that no committed row stays hidden or blocked when the address or the password of a sink stops working.

use serde_json::json;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_integration_tests::proxy::Proxy;
use weir_proto::pb::client::v1::JobState;
use weir_testkit::database::{DatabaseServer, Product};
use weir_testkit::object_store::ObjectServer;

use crate::support::{append, covering, drain, submit};

/// A job that copies a stream to a bucket, in files that span checkpoints. It reaches the bucket through a proxy.
struct BucketJob {
    server: ObjectServer,
    cluster: Cluster,
    old_route: Proxy,
    id: String,
    rows: usize,
}

impl BucketJob {
    /// Starts the job, and lets it commit a row that is not visible yet.
    async fn start() -> Option<Self> {
        let server =
            ObjectServer::is_installed(&["minio", "pyarrow"]).then(|| ObjectServer::minio().expect("MinIO starts"))?;
        let old_route = Proxy::to(server.proxy().address().to_string()).await;
        let cluster = Cluster::start(1, 1);
        cluster.weir_json(&["stream", "create", "test/ids"]);
        let old_script = script(&server).replace(&server.proxy().address().to_string(), old_route.address());
        let id = submit(&cluster, &old_script, &[]);
        let mut job = Self { server, cluster, old_route, id, rows: 0 };
        job.commit_row().await;
        job_until(&job.cluster, &job.id, "settled output", |detail| detail.waiting_for.is_empty()).await;
        Some(job)
    }

    async fn commit_row(&mut self) {
        let file = self.cluster.write("row.jsonl", &json!({ "id": self.rows }).to_string());
        self.cluster.weir_json(&["stream", "append", "test/ids", &file]);
        self.rows += 1;
        covering(&self.cluster, &self.id, self.rows).await;
    }

    fn new_script(&self) -> String {
        self.cluster.write("new.sql", &script(&self.server))
    }

    async fn finish(&mut self) {
        self.commit_row().await;
        drain(&self.cluster, &self.id).await;
        let read = "print(sorted(pa.dataset.dataset('weir/out', filesystem=s3).to_table()['id'].to_pylist()))";
        assert_eq!(self.server.pyarrow(read).expect("a table").trim(), "[0, 1]");
    }
}

fn script(server: &ObjectServer) -> String {
    format!(
        "SET 'execution.checkpointing.interval' = '1 h';
         CREATE TABLE ins (id INT) WITH ('connector' = 'stream-store', 'stream' = 'test/ids');
         CREATE TABLE outs (id INT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'parquet',
           'auto-compaction' = 'true', 'sink.rolling-policy.rollover-interval' = '1 h', {});
         INSERT INTO outs SELECT id FROM ins;",
        server.url("out"),
        server.table_options()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_resumes_at_a_new_endpoint_publishes_and_settles_the_output_of_its_predecessor() {
    let Some(mut job) = BucketJob::start().await else { return };
    job.old_route.cut();
    job.cluster.weir_json(&["suspend", &job.id]);
    let resumed = job.cluster.weir_json(&["resume", "-d", &job.id, &job.new_script(), "--from-now"]);
    let predecessor = std::mem::replace(&mut job.id, resumed["id"].as_str().expect("an id").to_owned());
    job.finish().await;
    job_until(&job.cluster, &predecessor, "settled output", |detail| detail.waiting_for.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_recognises_its_bucket_at_a_new_endpoint() {
    let Some(mut job) = BucketJob::start().await else { return };
    job.old_route.cut();
    let update = job.cluster.weir_json(&["update", &job.id, &job.new_script()]);
    assert_eq!(update["state"], "COMPLETED");
    job.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancellation_ends_with_the_password_of_the_later_job_of_each_table() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    server.sql("CREATE ROLE writer LOGIN SUPERUSER PASSWORD 'old'; CREATE TABLE a (id int); CREATE TABLE b (id int)");
    let cluster = Cluster::start(1, 4);
    append(&cluster, "test/ids", &[json!({ "sensor": "s", "id": 1 })]);
    let script = |password: &str, tables: &[&str]| {
        let declare = |table: &&str| {
            format!(
                "CREATE TABLE {table} (id INT) WITH ('connector' = 'jdbc', 'url' = '{}', 'table-name' = '{table}',
                   'username' = 'writer', 'password' = '{password}', 'sink.delivery-guarantee' = 'exactly-once');",
                server.jdbc_url()
            )
        };
        let insert = |table: &&str| format!("INSERT INTO {table} SELECT id FROM ins;");
        format!(
            "CREATE TABLE ins (id INT) WITH ('connector' = 'stream-store', 'stream' = 'test/ids'); {}
             EXECUTE STATEMENT SET BEGIN {} END;",
            tables.iter().map(declare).collect::<Vec<_>>().concat(),
            tables.iter().map(insert).collect::<Vec<_>>().concat()
        )
    };
    let old = submit(&cluster, &script("old", &["a", "b"]), &["-p", "1"]);
    covering(&cluster, &old, 1).await;
    server.sql("ALTER ROLE writer PASSWORD 'new'");
    let mut cancellation = cluster.weir_in_background(&["cancel", &old]);
    for table in ["a", "b"] {
        submit(&cluster, &script("new", &[table]), &["-p", "1"]);
    }
    job_in_state(&cluster, &old, JobState::Cancelled).await;
    cancellation.wait().expect("it is a child");
}
