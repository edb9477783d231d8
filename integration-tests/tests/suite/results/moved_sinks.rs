//! Tests that no committed row stays hidden or blocked when the address of a sink stops working.

use serde_json::json;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_until;
use weir_integration_tests::proxy::Proxy;
use weir_testkit::object_store::ObjectServer;

use crate::support::{covering, drain, submit};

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
        let server = ObjectServer::is_installed().then(|| ObjectServer::minio().expect("MinIO starts"))?;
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
