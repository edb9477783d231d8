//! Tests of file tables as sources and sinks. Updates and deletes in the input retract results, and rows that are
//! written to partitions can be read back.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use weir_sql_tests::job::{Leg, Output, run};
use weir_sql_tests::rows::texts;

fn write(directory: &Path, name: &str, lines: &[&str]) -> String {
    let path = directory.join(name);
    std::fs::write(&path, lines.join("\n")).expect("a writable directory");
    path.to_str().expect("UTF-8").to_owned()
}

/// Returns the sorted final rows of a table.
fn left(output: &Output, table: &str) -> Vec<String> {
    let rows = output.table(table).and_then(|written| written.folded()).expect("a changelog that folds");
    let mut rows = texts(&rows).expect("texts");
    rows.sort();
    rows
}

#[test]
fn updates_and_deletes_that_are_read_change_the_results() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = write(
        directory.path(),
        "orders.json",
        &[
            r#"{"before":null,"after":{"id":1,"item":"pen","n":2},"op":"r"}"#,
            r#"{"before":null,"after":{"id":2,"item":"pen","n":3},"op":"c"}"#,
            r#"{"before":null,"after":{"id":3,"item":"ink","n":4},"op":"c"}"#,
            r#"{"before":{"id":2,"item":"pen","n":3},"after":{"id":2,"item":"cap","n":5},"op":"u"}"#,
            r#"{"before":{"id":3,"item":"ink","n":4},"after":null,"op":"d"}"#,
        ],
    );
    let script = format!(
        "CREATE TABLE orders (id INT, item STRING, n BIGINT, PRIMARY KEY (id) NOT ENFORCED)
         WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'debezium-json');
         CREATE TABLE totals (item STRING, n BIGINT, orders BIGINT) WITH ('connector' = 'print');
         CREATE TABLE large (id INT, n BIGINT) WITH ('connector' = 'print');
         INSERT INTO totals SELECT item, SUM(n), COUNT(*) FROM orders GROUP BY item;
         INSERT INTO large SELECT id, n FROM orders WHERE n > 2;"
    );
    for parallelism in [1, 2] {
        let output = run(&script, &[Leg::to_the_end(parallelism)]).expect("a job");
        assert_eq!(left(&output, "totals"), ["cap|5|1|", "pen|2|1|"]);
        assert_eq!(left(&output, "large"), ["2|5|"]);
    }
}

#[test]
fn an_upsert_table_needs_only_the_key_of_the_old_row() {
    let directory = tempfile::tempdir().expect("a directory");
    // The events are in the form that PostgreSQL sends by default.
    let path = write(
        directory.path(),
        "orders.json",
        &[
            r#"{"before":null,"after":{"id":1,"item":"pen","n":2},"op":"r"}"#,
            r#"{"before":null,"after":{"id":2,"item":"pen","n":3},"op":"c"}"#,
            r#"{"before":null,"after":{"id":3,"item":"ink","n":4},"op":"c"}"#,
            r#"{"before":null,"after":{"id":2,"item":"cap","n":5},"op":"u"}"#,
            r#"{"before":{"id":3},"after":null,"op":"d"}"#,
            "null",
            r#"{"before":{"id":1},"after":{"id":4,"item":"pen","n":6},"op":"u"}"#,
        ],
    );
    let script = format!(
        "CREATE TABLE orders (id INT, item STRING, n BIGINT, PRIMARY KEY (id) NOT ENFORCED)
         WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'debezium-json', 'changelog.mode' = 'upsert');
         CREATE TABLE totals (item STRING, n BIGINT, orders BIGINT) WITH ('connector' = 'print');
         INSERT INTO totals SELECT item, SUM(n), COUNT(*) FROM orders GROUP BY item;"
    );
    for parallelism in [1, 2] {
        let output = run(&script, &[Leg::to_the_end(parallelism)]).expect("a job");
        assert_eq!(left(&output, "totals"), ["cap|5|1|", "pen|6|1|"]);
    }
}

/// The lines of all files that a job has written to a folder.
fn lines(folder: &Path) -> Vec<String> {
    let files = std::fs::read_dir(folder).expect("a folder").map(|file| file.expect("a file").path());
    let parts = files.filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("part-")));
    let texts = parts.map(|path| std::fs::read_to_string(path).expect("a text"));
    texts.flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>()).collect()
}

#[test]
fn not_null_violations_fail_the_job_or_are_dropped() {
    let directory = tempfile::tempdir().expect("a directory");
    let changes = [
        r#"{"before":null,"after":{"id":1,"n":5},"op":"c"}"#,
        r#"{"before":null,"after":{"id":2,"n":null},"op":"c"}"#,
        r#"{"before":{"id":1,"n":5},"after":{"id":1,"n":null},"op":"u"}"#,
        r#"{"before":null,"after":{"id":3,"n":7},"op":"c"}"#,
    ];
    let input = write(directory.path(), "in.json", &changes);
    let output = directory.path().join("out");
    let script = |enforcer: &str| {
        format!(
            "SET 'table.exec.sink.not-null-enforcer' = '{enforcer}';
             CREATE TABLE found (id INT, n INT) WITH ('connector' = 'filesystem', 'path' = '{input}', 'format' = 'debezium-json');
             CREATE TABLE complete (id INT, n INT NOT NULL)
                WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json');
             INSERT INTO complete SELECT * FROM found;",
            output.with_extension(enforcer).display()
        )
    };
    let error = run(&script("ERROR"), &[Leg::to_the_end(1)]).expect_err("a NULL for a column that is NOT NULL");
    assert!(error.to_string().contains("column n is NOT NULL"), "{error}");
    run(&script("DROP"), &[Leg::to_the_end(1)]).expect("a job");
    let written = [
        r#"{"before":null,"after":{"id":1,"n":5},"op":"c"}"#,
        r#"{"before":{"id":1,"n":5},"after":null,"op":"d"}"#,
        r#"{"before":null,"after":{"id":3,"n":7},"op":"c"}"#,
    ];
    assert_eq!(lines(&output.with_extension("DROP")), written);
}

#[test]
fn changes_of_two_files_are_put_together_at_any_parallelism() {
    let directory = tempfile::tempdir().expect("a directory");
    let orders = [
        r#"{"before":null,"after":{"name":"pen"},"op":"c"}"#,
        r#"{"before":null,"after":{"name":"ink"},"op":"c"}"#,
        r#"{"before":{"name":"ink"},"after":{"name":"cap"},"op":"u"}"#,
    ];
    let items = [
        r#"{"before":null,"after":{"name":"pen"},"op":"c"}"#,
        r#"{"before":null,"after":{"name":"nib"},"op":"c"}"#,
        r#"{"before":{"name":"nib"},"after":null,"op":"d"}"#,
    ];
    let table = |name: &str, path: String| {
        format!(
            "CREATE TABLE {name} (name STRING) WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'debezium-json');"
        )
    };
    let tables = [
        table("orders", write(directory.path(), "orders.json", &orders)),
        table("items", write(directory.path(), "items.json", &items)),
    ];
    for parallelism in [1, 3] {
        let output = directory.path().join(parallelism.to_string());
        let script = format!(
            "{} {} INSERT INTO names SELECT name FROM orders UNION ALL SELECT name FROM items;",
            tables.concat(),
            table("names", output.display().to_string())
        );
        run(&script, &[Leg::to_the_end(parallelism)]).expect("a job");
        let mut left: BTreeMap<String, i64> = BTreeMap::new();
        for line in lines(&output) {
            let change: serde_json::Value = serde_json::from_str(&line).expect("JSON");
            let (row, count) = if change["op"] == "d" { (&change["before"], -1) } else { (&change["after"], 1) };
            *left.entry(row["name"].to_string()).or_default() += count;
        }
        left.retain(|_, count| *count != 0);
        let expected = [("\"cap\"", 1), ("\"pen\"", 2)].map(|(name, count)| (name.to_owned(), count));
        assert_eq!(left, BTreeMap::from(expected), "at parallelism {parallelism}");
    }
}

#[test]
fn partitions_are_read_back_with_their_columns() {
    let directory = tempfile::tempdir().expect("a directory");
    let lines = [r#"{"at":"2026-01-01 00:00:01","n":1}"#, r#"{"at":"2026-01-02 23:59:00","n":2}"#, r#"{"n":3}"#];
    let input = write(directory.path(), "in.json", &lines);
    let tables = format!(
        "CREATE TABLE readings (`at` TIMESTAMP(3), n BIGINT)
         WITH ('connector' = 'filesystem', 'path' = '{input}', 'format' = 'json');
         CREATE TABLE any_days (n BIGINT, day DATE, hm STRING) PARTITIONED BY (day, hm)
         WITH ('connector' = 'filesystem', 'path' = '/nowhere', 'format' = 'json');
         CREATE TABLE days WITH ('path' = '{}') LIKE any_days;
         CREATE TABLE out (day DATE, hm STRING, n BIGINT) WITH ('connector' = 'print');",
        directory.path().join("days").display()
    );
    let write = "INSERT INTO days SELECT n, CAST(`at` AS DATE), DATE_FORMAT(`at`, 'HH:mm') FROM readings;";
    run(&format!("{tables}{write}"), &[Leg::to_the_end(2)]).expect("a job");
    assert!(directory.path().join("days/day=2026-01-02/hm=23%3A59").is_dir());
    let output = run(&format!("{tables}INSERT INTO out SELECT day, hm, n FROM days;"), &[Leg::to_the_end(1)]);
    let expected = ["2026-01-01|00:00|1|", "2026-01-02|23:59|2|", "NULL|NULL|3|"];
    assert_eq!(left(&output.expect("a job"), "out"), expected);
}

/// Generates a changelog and its final rows. Every 100 ms, a record inserts a row, or updates or deletes one of the
/// last twenty.
fn readings() -> (Vec<String>, BTreeMap<usize, [usize; 3]>) {
    let (mut lines, mut left) = (Vec::new(), BTreeMap::<usize, [usize; 3]>::new());
    let row = |id: usize, [k, n, ms]: [usize; 3]| {
        format!(
            r#"{{"id":{id},"k":{k},"n":{n},"ts":"2026-01-01 00:{:02}:{:02}.{:03}"}}"#,
            ms / 60_000,
            ms / 1000 % 60,
            ms % 1000
        )
    };
    for at in 0..6_000 {
        let old = left.range(at.max(20) - 20..at).nth(at * 7 % 11).map(|(id, values)| (*id, *values));
        match old.filter(|_| at % 3 != 0) {
            Some((id, values)) if at % 3 == 1 => {
                let new = [values[0], at % 13, at * 100];
                lines.push(format!(r#"{{"before":{},"after":{},"op":"u"}}"#, row(id, values), row(id, new)));
                left.insert(id, new);
            }
            Some((id, values)) => {
                lines.push(format!(r#"{{"before":{},"after":null,"op":"d"}}"#, row(id, values)));
                left.remove(&id);
            }
            None => {
                let new = [at % 4, at % 17, at * 100];
                lines.push(format!(r#"{{"before":null,"after":{},"op":"c"}}"#, row(at, new)));
                left.insert(at, new);
            }
        }
    }
    (lines, left)
}

#[test]
fn windows_over_updating_input_aggregate_the_final_rows() {
    let directory = tempfile::tempdir().expect("a directory");
    let (lines, left_of_all) = readings();
    let path = write(directory.path(), "readings.json", &lines.iter().map(String::as_str).collect::<Vec<_>>());
    let script = format!(
        "CREATE TABLE readings (id INT, k INT, n BIGINT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '10' SECOND)
         WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'debezium-json');
         CREATE TABLE results (second BIGINT, k INT, a BIGINT, b BIGINT, c BIGINT, d BIGINT) WITH ('connector' = 'print');
         CREATE TABLE totals (second BIGINT, a BIGINT) WITH ('connector' = 'print');
         CREATE VIEW per_key AS SELECT window_start, window_end, k, COUNT(*) AS a, SUM(n) AS b, MAX(n) AS c, COUNT(DISTINCT n) AS d
            FROM TABLE(TUMBLE(TABLE readings, DESCRIPTOR(ts), INTERVAL '20' SECOND)) GROUP BY window_start, window_end, k;
         INSERT INTO results SELECT TIMESTAMPDIFF(SECOND, TIMESTAMP '2026-01-01 00:00:00', window_start), k, a, b, c, d FROM per_key;
         INSERT INTO totals SELECT TIMESTAMPDIFF(SECOND, TIMESTAMP '2026-01-01 00:00:00', window_start), SUM(b)
            FROM per_key GROUP BY window_start, window_end;"
    );
    let mut windows: BTreeMap<(usize, usize), Vec<usize>> = BTreeMap::new();
    let mut totals: BTreeMap<usize, usize> = BTreeMap::new();
    for [k, n, ms] in left_of_all.into_values() {
        windows.entry((ms / 20_000 * 20, k)).or_default().push(n);
        *totals.entry(ms / 20_000 * 20).or_default() += n;
    }
    let result = |((second, k), ns): (&(usize, usize), &Vec<usize>)| {
        let distinct = ns.iter().collect::<BTreeSet<_>>();
        let most = distinct.last().map_or(0, |n| **n);
        format!("{second}|{k}|{}|{}|{most}|{}|", ns.len(), ns.iter().sum::<usize>(), distinct.len())
    };
    let mut expected: Vec<String> = windows.iter().map(result).collect();
    expected.sort();
    let mut all: Vec<String> = totals.iter().map(|(second, n)| format!("{second}|{n}|")).collect();
    all.sort();
    let broken =
        [Leg::killed_at(2, 3_000).with_checkpoints(&[1_000, 2_000]), Leg::stopped_at(3, 4_000), Leg::to_the_end(1)];
    for legs in [vec![Leg::to_the_end(2)], broken.to_vec()] {
        let output = run(&script, &legs).expect("a job");
        output.table("results").and_then(|written| written.inserts()).expect("each window once");
        assert_eq!(left(&output, "results"), expected, "{legs:?}");
        assert_eq!(left(&output, "totals"), all, "{legs:?}");
    }
}

#[test]
fn rows_are_the_same_in_every_format() {
    const MESSAGE: &str = "syntax = \"proto3\"; import \"google/protobuf/timestamp.proto\";
        message R { message P { int32 x = 1; optional string y = 2; }
            int32 id = 1; optional string name = 2; optional double f = 3; google.protobuf.Timestamp ts = 4;
            repeated int64 l = 5; map<string, int32> m = 6; P r = 7; }";
    let directory = tempfile::tempdir().expect("a directory");
    let path = write(
        directory.path(),
        "rows.json",
        &[
            r#"{"id":1,"name":"a\nb","f":0.1,"ts":"2026-01-31 10:00:00.123","l":[1,2],"m":{"k":-1},"r":{"x":5,"y":"z"}}"#,
            r#"{"id":2,"name":null,"f":null,"ts":null,"l":[7],"m":{"k":0},"r":null}"#,
        ],
    );
    let columns = "id INT NOT NULL, name STRING, f DOUBLE, ts TIMESTAMP(3), l ARRAY<BIGINT>, m MAP<STRING, INT>, r ROW<x INT, y STRING>";
    let files = |name: &str, path: &str, format: &str| {
        format!("CREATE TABLE {name} ({columns}) WITH ('connector' = 'filesystem', 'path' = '{path}', {format});\n")
    };
    let shown = |from: String| {
        let script = format!(
            "{from} CREATE TABLE shown ({columns}) WITH ('connector' = 'print');
             CREATE TABLE counted (n BIGINT) WITH ('connector' = 'print');
             INSERT INTO shown SELECT * FROM t; INSERT INTO counted SELECT COUNT(*) FROM t;"
        );
        let output = run(&script, &[Leg::to_the_end(2)]).expect("a job");
        assert_eq!(left(&output, "counted"), ["2|"]);
        left(&output, "shown")
    };
    let expected = shown(files("t", &path, "'format' = 'json'"));
    let protobuf =
        format!("'format' = 'protobuf', 'protobuf.message-class-name' = 'R', 'protobuf.schema' = '{MESSAGE}'");
    for (number, format) in ["'format' = 'avro'", "'format' = 'canal-json'", &protobuf].into_iter().enumerate() {
        let copy = directory.path().join(format!("copy{number}")).display().to_string();
        let script = files("t", &path, "'format' = 'json'") + &files("kept", &copy, format);
        run(&(script + "INSERT INTO kept SELECT * FROM t;"), &[Leg::to_the_end(1)]).expect("a job");
        assert_eq!(shown(files("t", &copy, format)), expected, "{format}");
    }
}

#[test]
fn files_of_pruned_partitions_are_not_read() {
    let directory = tempfile::tempdir().expect("a directory");
    for (folder, line) in
        [("d=1", r#"{"n":1}"#), ("d=2", "no JSON"), ("d=__DEFAULT_PARTITION__", "no JSON"), ("d=3", r#"{"n":3}"#)]
    {
        std::fs::create_dir(directory.path().join(folder)).expect("a folder");
        write(&directory.path().join(folder), "part.json", &[line]);
    }
    let script = |condition: &str| {
        format!(
            "CREATE TABLE t (n INT, d INT, bytes BIGINT METADATA FROM 'file.size', changed TIMESTAMP_LTZ(3) METADATA FROM 'file.modification-time')
             PARTITIONED BY (d) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json');
             CREATE TABLE out WITH ('connector' = 'print') AS SELECT n, d, bytes, YEAR(changed) > 2000 AS recent FROM t WHERE {condition};",
            directory.path().display()
        )
    };
    let output = run(&script("MOD(d, 2) = 1 AND n > 0"), &[Leg::to_the_end(2)]).expect("a job");
    assert_eq!(left(&output, "out"), ["1|1|7|true|", "3|3|7|true|"]);
    let error = run(&script("d IS NULL"), &[Leg::to_the_end(1)]).expect_err("a file that is wanted");
    assert_eq!(error.code, weir_types::Code::MalformedRecord);
}
