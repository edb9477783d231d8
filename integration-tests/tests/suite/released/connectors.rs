//! Tests that jobs with external systems resume from the data of a released version.
//!
//! A fixture has a killed cluster whose snapshots are in a bucket, together with its input files, PostgreSQL's data
//! directory and MySQL's binlog. Every job sums the same numbers into a table of its own name, so a lost or repeated row
//! changes the result.

use std::ops::RangeInclusive;
use std::path::Path;

use serde_json::json;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::proxy::Proxy;
use weir_integration_tests::snapshot_storage::{BucketKind, in_bucket};
use weir_integration_tests::workload::{lines, rows_covered};
use weir_testkit::database::{DatabaseServer, PASSWORD, Product};
use weir_testkit::functions::has_python;

use super::harness::{Place, fixtures, forward, new_fixture, postgres, run};
use crate::support::capture::becomes;

const POSTGRES_PORT: u16 = 9432;
const MYSQL_PORT: u16 = 9306;

const RECORDED_ROWS: u64 = 2_000;
const CREATE_TABLE: &str = "CREATE TABLE numbers (id BIGINT PRIMARY KEY)";

/// The name, the aggregate and the input of each job.
const JOBS: [(&str, &str, &str); 7] = [
    ("postgres_position", "SUM(id)", "from_postgres"),
    ("mysql_position", "SUM(id)", "from_mysql"),
    ("file_positions", "SUM(id)", "from_files"),
    ("accumulators", "total(id)", "from_stream"),
    ("updated", "SUM(id)", "from_stream"),
    ("staged_output", "SUM(id)", "from_stream"),
    ("in_flight_rows", "SUM(slowed(id))", "(SELECT DISTINCT id FROM from_stream)"),
];

const FUNCTIONS: &str = "
import os, time

def slowed(n: int) -> int:
    if os.path.exists('PLACE/slow'):
        time.sleep(0.05)
    return n

class total:
    def create_accumulator(self):
        return [0]
    def accumulate(self, accumulator, n: int):
        accumulator[0] += n
    def get_value(self, accumulator) -> int:
        return accumulator[0]
";

#[tokio::test(flavor = "multi_thread")]
async fn jobs_with_connectors_and_functions_resume_after_an_upgrade() {
    if let Some(archive) = new_fixture("connectors") {
        return Site::start().await.expect("all servers").record(&archive);
    }
    for archive in fixtures("connectors") {
        let Some(mut site) = Site::start().await else { return };
        site.unpack(&archive);
        site.await_sums(RECORDED_ROWS);
        site.feed(RECORDED_ROWS + 1..=RECORDED_ROWS + 100);
        site.await_sums(RECORDED_ROWS + 100);
        // A restore plans the script again, and the new plan must match the released version's state.
        for job in JOBS {
            let savepoint = site.cluster.weir_json(&["stop", job.0]);
            site.submit(job, &["-s", savepoint["id"].as_str().expect("an id")]);
        }
        site.feed(RECORDED_ROWS + 101..=RECORDED_ROWS + 200);
        site.await_sums(RECORDED_ROWS + 200);
    }
}

struct Site {
    cluster: Cluster,
    postgres: DatabaseServer,
    mysql: DatabaseServer,
    _proxies: [Proxy; 2],
    place: Place,
}

impl Site {
    async fn start() -> Option<Self> {
        has_python().then_some(())?;
        let postgres = DatabaseServer::start(Product::Postgres)?;
        let mysql = DatabaseServer::start(Product::MySql)?;
        let cluster = in_bucket(BucketKind::S3, || Cluster::start(0, 0))?;
        let place = Place::claim("connectors");
        let proxies = [forward(POSTGRES_PORT, &postgres).await, forward(MYSQL_PORT, &mysql).await];
        Some(Self { cluster, postgres, mysql, _proxies: proxies, place })
    }

    fn script(&self, (name, aggregate, input): (&str, &str, &str)) -> String {
        let functions = self.cluster.write("functions.py", &FUNCTIONS.replace("PLACE/", &self.place.path("")));
        let files = self.place.path("files");
        let captured = format!("'hostname' = '127.0.0.1', 'password' = '{PASSWORD}', 'table-name' = 'numbers'");
        let script = format!(
            "SET 'execution.checkpointing.interval' = '1 h'; SET 'python.files' = '{functions}';
             SET 'execution.checkpointing.unaligned.enabled' = '{}';
             CREATE TEMPORARY FUNCTION slowed AS 'functions.slowed' LANGUAGE PYTHON;
             CREATE TEMPORARY FUNCTION total AS 'functions.total' LANGUAGE PYTHON;
             CREATE TABLE from_stream (id BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'test/numbers');
             CREATE TABLE from_files (id BIGINT) WITH ('connector' = 'filesystem', 'path' = '{files}',
               'format' = 'json', 'source.monitor-interval' = '300 ms');
             CREATE TABLE from_postgres (id BIGINT PRIMARY KEY NOT ENFORCED) WITH ('connector' = 'postgres-cdc',
               {captured}, 'port' = '{POSTGRES_PORT}', 'username' = 'postgres', 'database-name' = 'postgres');
             CREATE TABLE from_mysql (id BIGINT PRIMARY KEY NOT ENFORCED) WITH ('connector' = 'mysql-cdc',
               {captured}, 'port' = '{MYSQL_PORT}', 'username' = 'root', 'database-name' = 'test');
             CREATE TABLE sums (k BIGINT PRIMARY KEY NOT ENFORCED, n BIGINT) WITH ('connector' = 'jdbc',
               'url' = 'jdbc:postgresql://127.0.0.1:{POSTGRES_PORT}/postgres', 'table-name' = '{name}',
               'username' = 'postgres', 'password' = '{PASSWORD}', 'sink.delivery-guarantee' = 'exactly-once');
             INSERT INTO sums SELECT MOD(id, 5), {aggregate} FROM {input} GROUP BY MOD(id, 5);",
            name == "in_flight_rows"
        );
        self.cluster.write("job.sql", &script)
    }

    fn submit(&self, job: (&str, &str, &str), arguments: &[&str]) {
        self.cluster.weir_json(&[&["run", "-d", "--name", job.0, &self.script(job)], arguments].concat());
    }

    fn feed(&self, ids: RangeInclusive<u64>) {
        self.postgres.sql(&insert(ids.clone()));
        self.mysql.sql(&insert(ids.clone()));
        let rows = lines(&ids.clone().map(|id| json!({"id": id})).collect::<Vec<_>>());
        let file = self.place.write(&format!("files/{}.json", ids.start()), &rows);
        self.cluster.weir_json(&["stream", "append", "test/numbers", &file, "--create", "2"]);
    }

    fn await_sums(&self, last_id: u64) {
        JOBS.iter().for_each(|(name, ..)| self.await_sums_of(name, last_id));
    }

    fn await_sums_of(&self, job: &str, last_id: u64) {
        let sums = (0..5).map(|key| (1..=last_id).filter(|id| id % 5 == key).sum::<u64>().to_string());
        becomes((job, sums.collect::<Vec<_>>()), || {
            // The checkpoint fails while the job is starting.
            self.cluster.weir(&["checkpoint", job]);
            (job, self.postgres.sql(&format!("SELECT n FROM {job} ORDER BY k")))
        });
    }

    /// Brings each job into the state that its name describes, and archives everything.
    fn record(mut self, archive: &Path) {
        postgres::shrink(&self.postgres);
        self.cluster.add_task_manager("tm-1", 2 * JOBS.len() as u32);
        self.postgres.sql(&format!("{CREATE_TABLE}; ALTER TABLE numbers REPLICA IDENTITY FULL"));
        self.mysql.sql(CREATE_TABLE);
        self.feed(1..=100);
        for job @ (name, _, input) in JOBS {
            self.postgres.sql(&format!("CREATE TABLE {name} (k BIGINT PRIMARY KEY, n BIGINT)"));
            self.submit(if name == "updated" { (name, "MAX(id)", input) } else { job }, &["-p", "2"]);
            if name == "updated" {
                becomes(0, || self.cluster.weir(&["update", name, &self.script(job)]).code);
            }
        }
        self.await_sums(100);
        self.postgres.sql("ALTER TABLE staged_output ADD CONSTRAINT closed CHECK (n < 0) NOT VALID");
        let slow = self.place.write("slow", "");
        // Many small batches fill the function's queue, and then the channels before it.
        (101..RECORDED_ROWS).step_by(100).for_each(|first| self.feed(first..=first + 99));
        let unfinished = ["in_flight_rows", "staged_output"];
        for name in unfinished {
            self.cluster.weir(&["checkpoint", name]);
        }
        for (name, ..) in JOBS.iter().filter(|(name, ..)| !unfinished.contains(name)) {
            self.await_sums_of(name, RECORDED_ROWS);
        }
        self.assert_unfinished_work();
        self.cluster.kill("jobmanager");
        self.cluster.kill("tm-1");
        self.cluster.kill("store");
        std::fs::remove_file(slow).expect("a file");
        self.pack(archive);
    }

    /// Asserts that the newest checkpoints have in-flight rows, and output that is staged but not committed.
    fn assert_unfinished_work(&self) {
        let newest = |job| {
            let listed = self.cluster.weir_json(&["snapshots", "list", "--job", job, "--sort", "time", "--reverse"]);
            listed[0]["id"].as_str().expect("an id").to_owned()
        };
        let staging = self.cluster.weir_json(&["snapshots", "show", &newest("staged_output")]);
        assert_eq!(rows_covered(&staging), RECORDED_ROWS);
        assert_eq!(self.postgres.sql("SELECT SUM(n) FROM staged_output"), ["5050"], "the sum of the first 100 rows");
        let inspected = self.cluster.weir(&["snapshots", "inspect", &newest("in_flight_rows")]);
        assert!(inspected.stdout.contains("In flight: "), "{inspected:?}");
    }

    fn pack(&self, archive: &Path) {
        postgres::save(&self.postgres, &self.place);
        self.mysql.kill();
        self.cluster.storage.download(Path::new(&self.place.path("bucket")));
        self.shell(
            r#"cp -Rp "$CLUSTER/jobmanager" "$CLUSTER/store" .
               mkdir mysql; cp "$MYSQL/auto.cnf" "$MYSQL"/binlog.* mysql"#,
        );
        self.place.pack(archive);
    }

    /// Replaces the data of all servers with the fixture's, and lets the jobs continue.
    fn unpack(&mut self, archive: &Path) {
        self.mysql
            .sql(&format!("SET sql_log_bin = 0; {CREATE_TABLE}; {}; FLUSH ENGINE LOGS", insert(1..=RECORDED_ROWS)));
        self.cluster.kill("jobmanager");
        self.cluster.kill("store");
        self.mysql.kill();
        self.place.unpack(archive);
        self.shell(
            r#"rm -r "$CLUSTER/jobmanager" "$CLUSTER/store" "$MYSQL"/binlog.*
               mv jobmanager store "$CLUSTER"; mv mysql/* "$MYSQL""#,
        );
        self.cluster.storage.replace_with(Path::new(&self.place.path("bucket")));
        postgres::restore(&self.postgres, &self.place);
        self.mysql.restart();
        self.cluster.restart("store");
        self.cluster.restart("jobmanager");
        self.assert_unfinished_work();
        self.postgres.sql("ALTER TABLE staged_output DROP CONSTRAINT closed");
        self.cluster.add_task_manager("tm-1", 2 * JOBS.len() as u32);
    }

    fn shell(&self, script: &str) {
        run(self.place.shell(script).env("CLUSTER", self.cluster.path("")).env("MYSQL", self.mysql.data_directory()));
    }
}

fn insert(ids: RangeInclusive<u64>) -> String {
    format!("INSERT INTO numbers VALUES {}", ids.map(|id| format!("({id})")).collect::<Vec<_>>().join(", "))
}
