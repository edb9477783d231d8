//! Tests the state of aggregates: large views, and accumulators with `OVER`.

use std::ops::Range;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_testkit::functions::{build_jar, flink_lib, has_python};

use super::failures::add_changes;
use super::{MODULE, python_functions};
use crate::support::{covering, drain, has_read, read, runs_after, submit};

/// `summary` returns the number and the sum of the values in its map, and the length of the list of all insertions.
const PYTHON_SUMMARY: &str = "CREATE TEMPORARY FUNCTION summary AS $$
    from pyflink.table import ListView, MapView
    class summary:
        def create_accumulator(self): return [MapView(), ListView()]
        def accumulate(self, views, n: int):
            views[0].put(n, n)
            views[1].add(n)
        def retract(self, views, n: int): views[0].remove(n)
        def get_value(self, views) -> str:
            values = list(views[0].values())
            return f'{len(values)}/{sum(values)}/{len(list(views[1].get()))}'
$$ LANGUAGE PYTHON;";

const JAVA_SUMMARY: &str = r#"
    import org.apache.flink.table.api.dataview.*;
    import org.apache.flink.table.functions.AggregateFunction;
    public class Summary extends AggregateFunction<String, Summary.Views> {
        public static class Views {
            public MapView<Long, Long> present = new MapView<>();
            public ListView<Long> inserted = new ListView<>();
        }
        public Views createAccumulator() { return new Views(); }
        public void accumulate(Views views, Long n) throws Exception { views.present.put(n, n); views.inserted.add(n); }
        public void retract(Views views, Long n) throws Exception { views.present.remove(n); }
        public String getValue(Views views) {
            return views.present.getMap().size() + "/" + views.present.getMap().values().stream().mapToLong(n -> n).sum()
                + "/" + views.inserted.getList().size();
        }
    }"#;

fn query_snapshot(cluster: &Cluster, snapshot: &str, marker: &str, query: &str) -> String {
    let tables = cluster.weir_json(&["snapshots", "query", snapshot, "--tables"]);
    let table =
        tables.as_array().expect("tables").iter().find(|table| table.to_string().contains(marker)).expect(marker);
    let query = query.replace("TABLE", table["table"].as_str().expect("a name"));
    let ran = cluster.weir(&["snapshots", "query", snapshot, &query, "--csv"]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    ran.stdout.lines().skip(1).collect::<Vec<_>>().join(" ")
}

async fn large_views_survive_a_kill_and_a_rescale(declaration: &str) {
    let mut cluster = Cluster::start(0, 0);
    cluster.add_task_manager_with("spilling", 2, &["state.memory=1KiB"]);
    let script = format!(
        "{declaration} CREATE TABLE changes (k BIGINT, n BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}',
            'format' = 'debezium-json', 'source.monitor-interval' = '100 ms');
         SET 'table.optimizer.agg-phase-strategy' = 'ONE_PHASE';
         CREATE TABLE results WITH ('connector' = 'blackhole') AS
            SELECT k % 3 AS part, summary(n) AS checked FROM changes GROUP BY k % 3;",
        cluster.path("changes")
    );
    add_changes(&cluster, 0, 0..1000, 0..0);
    let job = submit(&cluster, &script, &["-p", "2"]);
    has_read(&cluster, &job, 1000).await;
    cluster.weir_json(&["checkpoint", &job]);
    add_changes(&cluster, 1, 1000..1100, 0..500);
    cluster.kill("spilling");
    cluster.restart("spilling");
    runs_after(&cluster, &job, 1).await;
    covering(&cluster, &job, 1600).await;
    let first = cluster.weir_json(&["stop", &job]);
    add_changes(&cluster, 2, 1100..1110, 500..600);
    let job = submit(&cluster, &script, &["-s", first["id"].as_str().expect("an id")]);
    covering(&cluster, &job, 1710).await;
    let last = cluster.weir_json(&["stop", &job]);
    let last = last["id"].as_str().expect("an id");

    let mut expected = [0, 1, 2].map(|part| {
        let inserted: Vec<u32> = (0..1110).filter(|n| n % 10 % 3 == part).collect();
        let present: Vec<u32> = inserted.iter().copied().filter(|n| *n >= 600).collect();
        format!("{}/{}/{}", present.len(), present.iter().sum::<u32>(), inserted.len())
    });
    expected.sort();
    let results = query_snapshot(&cluster, last, "checked", "SELECT checked['result'] FROM TABLE ORDER BY 1");
    assert_eq!(results, expected.join(" "));
    // The maps have 510 entries, and the lists 1,110.
    assert_eq!(query_snapshot(&cluster, last, "entry_value", "SELECT COUNT(*) FROM TABLE"), "1620");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_views_of_a_python_aggregate_are_stored_by_entry() {
    if has_python() {
        large_views_survive_a_kill_and_a_rescale(PYTHON_SUMMARY).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_views_of_a_java_aggregate_are_stored_by_entry() {
    if flink_lib().is_none() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let jar = build_jar(directory.path(), &[("Summary.java", JAVA_SUMMARY)]).unwrap();
    let declaration = format!("CREATE TEMPORARY FUNCTION summary AS 'Summary' USING JAR '{}';", jar.display());
    large_views_survive_a_kill_and_a_rescale(&declaration).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_updating_frame_retracts_its_stored_results_after_a_restore() {
    if !has_python() {
        return;
    }
    let mut cluster = Cluster::start(0, 0);
    cluster.add_task_manager_with("spilling", 2, &["state.memory=1KiB"]);
    // A retraction with other random digits would leave its distinct row behind.
    let script = format!(
        "CREATE TEMPORARY FUNCTION noisy AS $$
            import random
            class noisy:
                def create_accumulator(self): return [0]
                def accumulate(self, total, n): total[0] += n
                def get_value(self, total) -> int: return total[0] * 1000000 + random.randrange(1000000)
         $$ LANGUAGE PYTHON;
         CREATE TABLE changes (k BIGINT, n BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}',
            'format' = 'debezium-json', 'source.monitor-interval' = '100 ms');
         CREATE TABLE results WITH ('connector' = 'blackhole') AS SELECT SUM(r / 1000000) AS checked
            FROM (SELECT DISTINCT n, noisy(n) OVER (PARTITION BY k ORDER BY n) AS r FROM changes);",
        cluster.path("changes")
    );
    add_changes(&cluster, 0, 50..200, 0..0);
    let job = submit(&cluster, &script, &[]);
    covering(&cluster, &job, 150).await;
    add_changes(&cluster, 1, 200..220, 100..105);
    covering(&cluster, &job, 175).await;
    let first = cluster.weir_json(&["stop", &job]);
    add_changes(&cluster, 2, 40..50, 150..155);
    let job = submit(&cluster, &script, &["-p", "2", "-s", first["id"].as_str().expect("an id")]);
    covering(&cluster, &job, 190).await;
    let last = cluster.weir_json(&["stop", &job]);

    let rows = || (40..100_u32).chain(105..150).chain(155..220);
    let expected: u32 = rows().map(|row| rows().filter(|n| n % 10 == row % 10 && *n <= row).sum::<u32>()).sum();
    let found = query_snapshot(&cluster, last["id"].as_str().unwrap(), "checked_sum", "SELECT checked_sum FROM TABLE");
    assert_eq!(found, expected.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_aggregate_continues_from_an_accumulator_and_from_stored_rows() {
    if !has_python() {
        return;
    }
    let cluster = Cluster::start(1, 2);
    for state in ["ACCUMULATOR", "ROWS"] {
        let (input, output) = (format!("in/{}", state.to_lowercase()), format!("out/{}", state.to_lowercase()));
        let script = format!(
            "{} CREATE TABLE t (n BIGINT, ts AS TO_TIMESTAMP_LTZ(n, 0), WATERMARK FOR ts AS ts)
                WITH ('connector' = 'stream-store', 'stream' = '{input}');
             CREATE TABLE sums WITH ('connector' = 'stream-store', 'stream' = '{output}') AS
                SELECT total(n) OVER (PARTITION BY n % 2 ORDER BY ts ROWS 2 PRECEDING) - n + total(n) OVER (ORDER BY ts) AS running
                FROM t;",
            python_functions(&cluster, MODULE)
        );
        // One partition lets the watermark pass the first rows before the savepoint.
        assert_eq!(cluster.weir(&["stream", "create", &input]).code, 0);
        let append = |numbers: Range<u32>| {
            let lines: Vec<String> = numbers.map(|n| json!({"n": n}).to_string()).collect();
            let file = cluster.write("rows.jsonl", &lines.join("\n"));
            assert_eq!(cluster.weir(&["stream", "append", &input, &file]).code, 0);
        };
        append(1..5);
        let job = submit(&cluster, &script, &["-D", &format!("table.exec.function.aggregate-state={state}")]);
        covering(&cluster, &job, 4).await;
        let savepoint = cluster.weir_json(&["stop", &job]);
        append(5..7);
        let job = submit(&cluster, &script, &["-p", "2", "-s", savepoint["id"].as_str().unwrap()]);
        covering(&cluster, &job, 6).await;
        drain(&cluster, &job).await;
        let mut sums: Vec<_> = read(&cluster, &output).iter().map(|row| row["running"].clone()).collect();
        sums.sort_by_key(Value::as_i64);
        assert_eq!(sums, [1, 3, 7, 12, 19, 27], "{state}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_views_of_a_large_frame_are_rebuilt_when_a_restore_spills_it() {
    if !has_python() {
        return;
    }
    let mut cluster = Cluster::start(0, 0);
    cluster.add_task_manager_with("spilling", 2, &["state.memory=1KiB"]);
    let script = format!(
        "{PYTHON_SUMMARY} CREATE TABLE t (n BIGINT, p AS PROCTIME()) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
         CREATE TABLE summaries WITH ('connector' = 'stream-store', 'stream' = 'test/out') AS
            SELECT n, summary(n) OVER (PARTITION BY n % 2 ORDER BY p ROWS 199 PRECEDING) AS checked FROM t;"
    );
    // One partition fixes the order of the rows.
    assert_eq!(cluster.weir(&["stream", "create", "test/in"]).code, 0);
    let append = |numbers: Range<u32>| {
        let lines: Vec<String> = numbers.map(|n| json!({"n": n}).to_string()).collect();
        let file = cluster.write("rows.jsonl", &lines.join("\n"));
        assert_eq!(cluster.weir(&["stream", "append", "test/in", &file]).code, 0);
    };
    append(0..400);
    let job = submit(&cluster, &script, &[]);
    covering(&cluster, &job, 400).await;
    let savepoint = cluster.weir_json(&["stop", &job]);
    let job = submit(&cluster, &script, &["-p", "2", "-s", savepoint["id"].as_str().expect("an id")]);
    covering(&cluster, &job, 400).await;
    append(400..404);
    covering(&cluster, &job, 404).await;
    drain(&cluster, &job).await;

    let mut rows = read(&cluster, "test/out");
    rows.sort_by_key(|row| row["n"].as_u64());
    let expected = (400..404_u32).map(|n| {
        let sum: u32 = (n - 398..=n).step_by(2).sum();
        // The accumulator has seen the 199 restored rows and the new ones.
        json!({"n": n, "checked": format!("200/{sum}/{}", n / 2)})
    });
    assert_eq!(rows[400..], Vec::from_iter(expected));
}
