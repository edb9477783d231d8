//! Tests of Iceberg tables. Apache's Java library and PyIceberg read what Weir writes, and write what it reads.

mod catalogs;
mod reading;
mod replication;
mod writing;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_testkit::iceberg::{PyIceberg, RestCatalog};

use crate::support::jobmanagers::asked;
use crate::support::submit;

const FREQUENT_CHECKPOINTS: &str = "SET 'execution.checkpointing.interval' = '300 ms';";
/// Declares the stream that [`Lake::append`] writes.
const CHANGES: &str =
    "CREATE TEMPORARY TABLE default_catalog.default_database.changes (id BIGINT, v INT, PRIMARY KEY (id) NOT ENFORCED)
    WITH ('connector' = 'stream-store', 'stream' = 'test/changes', 'format' = 'debezium-json');";

/// A cluster whose catalog `lake` is Apache's REST catalog.
struct Lake {
    cluster: Cluster,
    catalog: RestCatalog,
    python: PyIceberg,
}

impl Lake {
    fn start() -> Option<Self> {
        let python = PyIceberg::find()?;
        let lake = Self { catalog: RestCatalog::start()?, cluster: Cluster::start(1, 6), python };
        lake.sql(&format!(
            "CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'rest', 'uri' = '{}')",
            lake.catalog.uri()
        ));
        Some(lake)
    }

    #[track_caller]
    fn sql(&self, statements: &str) -> Vec<String> {
        sql(&self.cluster, statements)
    }

    /// Runs a job to its end.
    #[track_caller]
    fn run(&self, script: &str) {
        run(&self.cluster, script);
    }

    fn submit(&self, script: &str, arguments: &[&str]) -> String {
        submit(&self.cluster, &format!("{FREQUENT_CHECKPOINTS} {script}"), arguments)
    }

    #[track_caller]
    fn python(&self, code: &str) -> Vec<String> {
        self.python.run(&json!({"type": "rest", "uri": self.catalog.uri()}), code)
    }

    fn show(&self, job: &str) -> Value {
        asked(&self.cluster, &["job", "show", job])
    }

    /// Appends Debezium events to the stream of [`CHANGES`].
    fn append(&self, events: &[Value]) {
        let file = self.cluster.write("events.jsonl", &crate::support::lines(events));
        self.cluster.weir_json(&["stream", "append", "test/changes", &file, "--create", "1"]);
    }
}

/// Returns the rows of the last statement, sorted, with bars between their values.
#[track_caller]
fn sql(cluster: &Cluster, statements: &str) -> Vec<String> {
    let ran = cluster.weir(&["sql", "--format", "csv", "-e", statements]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let mut rows = Vec::from_iter(ran.stdout.lines().skip(1).map(|line| line.replace(',', "|")));
    rows.sort();
    rows
}

#[track_caller]
fn run(cluster: &Cluster, script: &str) {
    let ran =
        cluster.weir(&["run", &cluster.write("job.sql", &format!("SET 'restart-strategy.type' = 'none';\n{script}"))]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
}

#[track_caller]
fn fails(cluster: &Cluster, statements: &str, expected: &str) {
    let ran = cluster.weir(&["sql", "-e", statements]);
    assert!(ran.code != 0 && ran.stderr.contains(expected), "{}{}", ran.stdout, ran.stderr);
}
