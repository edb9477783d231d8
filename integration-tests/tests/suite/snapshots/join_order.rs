//! Tests that a restored job keeps its snapshot's join order, even if the planner would now choose another.
//!
//! `testdata/joins/VERSION.tar.gz` is a savepoint of [`SCRIPT`] after the first half of its input. To generate it, use
//! that version's binaries:
//! `WEIR_BIN_DIR=… WEIR_RELEASE=VERSION cargo test -p weir-integration-tests --test suite join_order`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;

use crate::support::{append, drain, has_read, read, submit};

const ROWS: u64 = 120;
const HALF: u64 = ROWS / 2;

/// The optimiser rewrites each of these queries: it reorders joins, derives a join key, aggregates an input or moves a
/// filter.
const SCRIPT: &str = "
    CREATE TABLE t (sensor STRING, id BIGINT, a BIGINT, b BIGINT, PRIMARY KEY (id) NOT ENFORCED)
    WITH ('connector' = 'stream-store', 'stream' = 'test/in', 'format' = 'json');
    CREATE TABLE answers (question INT, x BIGINT, y BIGINT)
    WITH ('connector' = 'stream-store', 'stream' = 'test/out', 'format' = 'debezium-json');
    INSERT INTO answers
    SELECT 1, p.id, q.id FROM t AS p, t AS q, t AS r WHERE p.id = r.a AND q.id = r.b AND FILTERED.id >= 0
    UNION ALL SELECT 2, p.id, q.id FROM t AS p, t AS q WHERE (p.id = q.a AND q.b < 30) OR (p.id = q.a AND p.b > 90)
    UNION ALL SELECT 3, id, a FROM t WHERE a NOT IN (SELECT b + 60 FROM t)
    UNION ALL SELECT 4, id, (SELECT q.b FROM t AS q WHERE q.id = p.a) FROM t AS p
    UNION ALL SELECT 5, k, n FROM (SELECT MOD(a, 5) AS k, COUNT(*) AS n FROM t GROUP BY MOD(a, 5)) WHERE k > 2;";

fn row(id: u64) -> [u64; 3] {
    [id, id * 7 % ROWS, (id * 11 + 5) % ROWS]
}

fn rows(ids: Range<u64>) -> Vec<Value> {
    ids.map(row).map(|[id, a, b]| json!({"sensor": "one", "id": id, "a": a, "b": b})).collect()
}

type Answers = BTreeMap<[Option<u64>; 3], i64>;

/// Returns the expected results for `count` input rows.
fn answers(count: u64) -> Answers {
    let all: Vec<[u64; 3]> = (0..count).map(row).collect();
    let mut answers = Answers::new();
    let mut add = |question, x, y| *answers.entry([Some(question), Some(x), y]).or_default() += 1;
    for &[id, a, b] in &all {
        let partner = all.get(a as usize);
        if partner.is_some() && b < count {
            add(1, a, Some(b));
        }
        if partner.is_some_and(|partner| b < 30 || partner[2] > 90) {
            add(2, a, Some(id));
        }
        if all.iter().all(|other| other[2] + 60 != a) {
            add(3, id, Some(a));
        }
        add(4, id, partner.map(|partner| partner[2]));
    }
    for k in [3, 4] {
        add(5, k, Some(all.iter().filter(|row| row[1] % 5 == k).count() as u64));
    }
    answers
}

/// Applies the job's output changelog to `rows`.
fn changed(cluster: &Cluster, mut rows: Answers) -> Answers {
    for change in read(cluster, "test/out") {
        let (row, count) = if change["op"] == "d" { (&change["before"], -1) } else { (&change["after"], 1) };
        *rows.entry(["question", "x", "y"].map(|column| row[column].as_u64())).or_default() += count;
    }
    rows.retain(|_, count| *count != 0);
    rows
}

/// Runs a script over the first half of the input, stops it, and returns the savepoint's directory.
async fn first_half(cluster: &Cluster, script: &str) -> String {
    let job = submit(cluster, script, &["-p", "2"]);
    has_read(cluster, &job, HALF).await;
    cluster.weir_json(&["stop", &job])["directory"].as_str().expect("a directory").to_owned()
}

async fn second_half(cluster: &Cluster, script: &str, savepoint: &str) {
    append(cluster, "test/in", &rows(HALF..ROWS));
    let job = submit(cluster, script, &["-p", "3", "-s", savepoint]);
    has_read(cluster, &job, ROWS - HALF).await;
    drain(cluster, &job).await;
}

fn cluster() -> Cluster {
    let cluster = Cluster::start(1, 3);
    append(&cluster, "test/in", &rows(0..HALF));
    cluster
}

fn tar(arguments: &[&str]) {
    assert!(Command::new("tar").args(arguments).status().expect("tar").success(), "tar {arguments:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_savepoint_of_an_earlier_release_restores_with_the_joins_as_written() {
    let script = SCRIPT.replace("FILTERED", "p");
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/joins");
    if let Ok(version) = std::env::var("WEIR_RELEASE") {
        let cluster = cluster();
        let savepoint = first_half(&cluster, &script).await;
        return tar(&["-C", &savepoint, "-czf", &format!("{}/{version}.tar.gz", kept.display()), "."]);
    }
    let archives: Vec<_> =
        std::fs::read_dir(kept).expect("savepoints").map(|file| file.expect("a file").path()).collect();
    assert!(!archives.is_empty());
    for archive in archives {
        let cluster = cluster();
        let savepoint = cluster.path("released");
        std::fs::create_dir(&savepoint).expect("a directory");
        tar(&["-C", &savepoint, "-xzf", &archive.display().to_string()]);
        second_half(&cluster, &script, &savepoint).await;
        assert_eq!(changed(&cluster, answers(HALF)), answers(ROWS), "{}", archive.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_filter_keeps_the_join_order_of_a_restored_job_unless_replanned() {
    let cluster = cluster();
    let [before, after] = ["p", "q"].map(|filtered| SCRIPT.replace("FILTERED", filtered));
    let savepoint = first_half(&cluster, &before).await;
    let dropped = |script: &str| {
        let plan = cluster.weir_json(&["run", "--plan", "-n", "-s", &savepoint, &cluster.write("job.sql", script)]);
        plan["dropped"].as_array().expect("a list").len()
    };
    assert_eq!(dropped(&after), 0);
    let shown = cluster.weir(&["run", "--plan", "-s", &savepoint, &cluster.write("job.sql", &after)]).stdout;
    assert!(shown.contains("Warning: the job keeps the join plan of its snapshot"), "{shown}");
    assert_eq!(dropped(&format!("SET 'execution.state-recovery.joins' = 'PLAN_ANEW'; {after}")), 2);
    second_half(&cluster, &after, &savepoint).await;
    assert_eq!(changed(&cluster, Answers::new()), answers(ROWS));
}
