//! Tests queries of files whose schemas are inferred.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use weir_integration_tests::cluster::{Cluster, binary_path};

#[test]
fn a_temporary_cluster_converts_files_in_the_current_directory_and_leaves_nothing_behind() {
    let directory = tempfile::tempdir().unwrap();
    let temporary = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("trips.csv"), "city;fare\nOslo;1.5\nRome;4\nOslo;2\n").unwrap();
    fs::write(directory.path().join("cities.json"), "[\n{\"city\": \"Oslo\",\n\"tags\": [\"north\"]}\n]").unwrap();
    let script = "
        SET 'execution.runtime-mode' = 'batch';
        CREATE TABLE totals WITH ('connector' = 'filesystem', 'path' = 'totals', 'format' = 'parquet') AS
            SELECT trips.city, SUM(fare) AS fare FROM 'trips.csv' GROUP BY city;
        CREATE TABLE report (city STRING, fare DOUBLE, tag STRING)
            WITH ('connector' = 'filesystem', 'path' = 'report', 'format' = 'avro');
        INSERT INTO report VALUES ('old', 0, 'old');
        INSERT OVERWRITE report
            SELECT city, fare, tags[1] FROM 'totals/*.parquet' LEFT JOIN 'cities.json' USING (city) ORDER BY fare;
        SELECT * FROM './report';";
    let mut command = Command::new(binary_path("weir"));
    command
        .args(["sql", "--temporary", "--json", "-e", script])
        .current_dir(&directory)
        .env("TMPDIR", temporary.path());
    let output = command.output().unwrap();
    let expected =
        "{\"city\":\"Oslo\",\"fare\":3.5,\"tag\":\"north\"}\n{\"city\":\"Rome\",\"fare\":4.0,\"tag\":null}\n";
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0);
}

#[test]
fn sigterm_deletes_a_temporary_cluster_while_the_shell_waits_for_input() {
    let temporary = tempfile::tempdir().unwrap();
    let mut command = Command::new(binary_path("weir"));
    command.args(["sql", "--temporary"]).env("TMPDIR", temporary.path()).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut shell = command.spawn().unwrap();
    let mut input = shell.stdin.take().unwrap();
    // This exceeds the capacity of a pipe, so it returns only when the shell is reading.
    input.write_all(&vec![b' '; 256 << 10]).unwrap();
    kill_process(Pid::from_child(&shell), Signal::TERM).unwrap();
    let stderr = String::from_utf8(shell.wait_with_output().unwrap().stderr).unwrap();
    assert!(stderr.contains("the session was terminated"), "{stderr}");
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0);
}

#[test]
fn records_that_do_not_fit_a_stored_inferred_schema_fail_the_query() {
    let cluster = Cluster::start(1, 2);
    let sql = |script: &str| cluster.weir(&["sql", "--format", "csv", "-e", script]);
    for (name, text) in
        [("csv", "d,t,f\n2026-01-01,2026-01-01 10:00:00,0.5\n"), ("json", r#"{"d":"2026-01-01","r":{"a":1,"b":2}}"#)]
    {
        let path = cluster.write(name, text);
        let ran = sql(&format!("CREATE TABLE `{name}` WITH ('connector' = 'filesystem', 'path' = '{path}')"));
        assert_eq!(ran.code, 0, "{}", ran.stderr);
    }
    assert_eq!(sql("SELECT r.b FROM `json`").stdout, "b\n2\n");
    let ran = sql("CREATE TEMPORARY TABLE wider (extra INT) LIKE `json`; SELECT extra FROM wider");
    assert!(ran.stderr.contains("no sampled record has a field for column extra"), "{}", ran.stderr);
    let ran = sql(&format!("CREATE VIEW v AS SELECT * FROM '{}'", cluster.path("csv")));
    assert!(ran.stderr.contains("a persistent view cannot read a path directly"), "{}", ran.stderr);
    for (name, text, expected) in [
        ("csv", "d,t,f\n2026-01-01 10:00:00,,", "is not a valid DATE"),
        ("csv", "d,t,f\n,2026-01-01 10:00:00.1234567,", "is not a valid TIMESTAMP(6)"),
        ("csv", "d,t,f\n,,9007199254740993", "is not a valid DOUBLE"),
        ("csv", "d,t,f\n,,007", "is not a valid DOUBLE"),
        ("csv", "d,t,g\n,,1", "It has g in place of f."),
        ("json", r#"{"d":5}"#, "is not a valid DATE"),
        ("json", r#"{"r":{"c":1}}"#, "does not declare the field 'c'"),
    ] {
        cluster.write(name, text);
        let ran = sql(&format!("SELECT * FROM `{name}`"));
        assert!(ran.code != 0 && ran.stderr.contains(expected), "{text}: {}", ran.stderr);
    }
}

#[test]
fn a_partition_value_that_an_inferred_type_would_change_fails_the_query() {
    let cluster = Cluster::start(1, 2);
    let sql = |script: &str| cluster.weir(&["sql", "--format", "csv", "-e", script]);
    let root = cluster.path("towns");
    let add_partition = |zip: &str| {
        fs::create_dir_all(format!("{root}/zip={zip}")).unwrap();
        cluster.write(&format!("towns/zip={zip}/a.csv"), "name,n\nx,1\n");
    };
    add_partition("10115");
    let ran = sql(&format!("CREATE TABLE towns WITH ('connector' = 'filesystem', 'path' = '{root}')"));
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    add_partition("01067");
    assert_eq!(sql("SELECT zip FROM towns WHERE zip > 10000").stdout, "zip\n10115\n");
    let ran = sql("SELECT zip FROM towns");
    assert!(ran.stderr.contains("the partition value '01067' of column 'zip' is not a valid BIGINT"), "{}", ran.stderr);
}

#[test]
fn an_overwrite_neither_deletes_its_input_nor_publishes_part_of_its_result() {
    let cluster = Cluster::start(1, 2);
    let target = cluster.path("target");
    fs::create_dir(&target).unwrap();
    cluster.write("target/old.csv", "1\n");
    std::os::unix::fs::symlink(&target, cluster.path("link")).unwrap();
    let script = |input: &str| {
        let script = format!(
            "SET 'execution.runtime-mode' = 'batch';
             CREATE TABLE numbers (n INT) WITH ({input});
             CREATE TABLE totals (n INT) WITH ('connector' = 'filesystem', 'path' = '{target}', 'format' = 'csv');
             INSERT OVERWRITE totals SELECT n FROM numbers;"
        );
        cluster.write("overwrite.sql", &script)
    };
    for path in ["tar*/*.csv", "link", "link/../target/old.csv"] {
        let input = format!("'connector' = 'filesystem', 'path' = '{}', 'format' = 'csv'", cluster.path(path));
        let ran = cluster.weir(&["run", &script(&input)]);
        assert!(ran.stderr.contains("but also reads its file"), "{path}: {}", ran.stderr);
    }

    let slow = script("'connector' = 'datagen', 'rows-per-second' = '10', 'number-of-rows' = '1000000'");
    let job = cluster.weir_json(&["run", "-d", &slow]);
    let job = job["id"].as_str().unwrap();
    for command in ["checkpoint", "savepoint", "stop"] {
        let ran = cluster.weir(&[command, job]);
        assert!(ran.stderr.contains("runs INSERT OVERWRITE and takes no snapshots"), "{command}: {}", ran.stderr);
    }
    assert_eq!(cluster.weir(&["cancel", job]).code, 0);
    let rows = cluster.weir(&["sql", "--format", "csv", "-e", &format!("SELECT * FROM '{target}'")]);
    assert_eq!(rows.stdout, "column0\n1\n", "{}", rows.stderr);
}

#[test]
fn a_partitioned_table_with_headers_reads_what_was_inserted_and_overwritten() {
    let cluster = Cluster::start(1, 2);
    let path = cluster.path("sales");
    let script = format!(
        "SET 'execution.runtime-mode' = 'batch'; SET 'table.dml-sync' = 'true';
         CREATE TABLE sales (`net, EUR` INT, dt DATE, shop INT) PARTITIONED BY (dt, shop)
             WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv', 'csv.ignore-first-line' = 'true');
         INSERT INTO sales PARTITION (dt = DATE '2026-01-01') VALUES (5, 1), (6, 2);
         INSERT OVERWRITE sales PARTITION (dt = DATE '2026-01-01', shop = 1) SELECT n FROM (VALUES (1)) v (n) WHERE n > 1;
         SELECT * FROM '{path}/dt=2026-01-01/*/*.csv';"
    );
    let ran = cluster.weir(&["sql", "--format", "csv", "-e", &script]);
    assert_eq!(ran.stdout, "\"net, EUR\",dt,shop\n6,2026-01-01,2\n", "{}", ran.stderr);
}

#[test]
fn an_overwrite_replaces_other_spellings_of_a_partition_that_a_string_names() {
    let cluster = Cluster::start(1, 1);
    let path = cluster.path("sales");
    fs::create_dir_all(format!("{path}/dt=2026-1-5/paid=True")).unwrap();
    fs::write(format!("{path}/dt=2026-1-5/paid=True/old.csv"), "1\n").unwrap();
    let script = format!(
        "SET 'execution.runtime-mode' = 'batch'; SET 'table.dml-sync' = 'true';
         CREATE TABLE sales (n INT, dt DATE, paid BOOLEAN) PARTITIONED BY (dt, paid)
             WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv');
         INSERT OVERWRITE sales PARTITION (dt = '2026-01-05', paid = true) VALUES (2);
         SELECT n FROM sales;"
    );
    let ran = cluster.weir(&["sql", "--format", "csv", "-e", &script]);
    assert_eq!(ran.stdout, "n\n2\n", "{}", ran.stderr);
}

#[test]
fn a_byte_order_mark_overrides_the_character_set_of_its_file() {
    let cluster = Cluster::start(1, 1);
    let path = cluster.path("cities");
    fs::create_dir(&path).unwrap();
    fs::write(format!("{path}/a.csv"), b"K\xf6ln\n").unwrap();
    fs::write(format!("{path}/b.csv"), "\u{feff}Köln\n").unwrap();
    fs::write(format!("{path}/c.csv"), b"K\xf6ln\n").unwrap();
    let script = format!(
        "CREATE TABLE cities (name STRING)
             WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv', 'csv.charset' = 'windows-1252');
         SELECT * FROM cities;"
    );
    let ran = cluster.weir(&["sql", "--format", "csv", "-e", &script]);
    assert_eq!(ran.stdout, "name\nKöln\nKöln\nKöln\n", "{}", ran.stderr);
}

#[test]
fn a_compacted_table_has_one_file_for_each_partition_at_any_parallelism() {
    let cluster = Cluster::start(1, 3);
    let path = cluster.path("numbers");
    let script = format!(
        "SET 'parallelism.default' = '3'; SET 'execution.checkpointing.interval' = '1 h'; SET 'table.dml-sync' = 'true';
         CREATE TABLE g (n INT) WITH ('connector' = 'datagen', 'splits' = '3', 'fields.n.kind' = 'sequence',
             'fields.n.start' = '1', 'fields.n.end' = '60');
         CREATE TABLE numbers (n INT, p INT) PARTITIONED BY (p)
             WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv', 'auto-compaction' = 'true');
         INSERT INTO numbers SELECT n, n / 31 FROM g;
         CREATE TABLE files (n INT, file STRING METADATA FROM 'file.path')
             WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv');
         SET 'execution.runtime-mode' = 'batch';
         SELECT COUNT(DISTINCT file) AS files, SUM(n) AS total FROM files;"
    );
    let ran = cluster.weir(&["sql", "--format", "csv", "-e", &script]);
    assert_eq!(ran.stdout, "files,total\n2,1830\n", "{}", ran.stderr);
}

#[test]
fn an_untidy_file_is_queried_and_appended_to_a_stream_whose_columns_are_inferred() {
    let cluster = Cluster::start(1, 1);
    let sql = |script: &str| cluster.weir(&["sql", "--format", "spreadsheet", "-e", script]);
    let path = cluster.write("a.csv", "name;level;price\n=1+1;99;1,5\nNA;980;NA\nx;-;1.000,25\n");
    assert_eq!(cluster.weir_json(&["stream", "append", "test/in", &path, "--create", "2"])["records"], 3);
    let stream =
        "CREATE TABLE ins WITH ('connector' = 'stream-store', 'stream' = 'test/in', 'scan.bounded.mode' = 'latest');";
    for (declaration, table) in [("", format!("'{path}'")), (stream, "ins".to_owned())] {
        let ran =
            sql(&format!("{declaration} SELECT MIN(name) a, COUNT(name) b, MAX(level) c, SUM(price) d FROM {table}"));
        assert_eq!((&*ran.stdout, &*ran.stderr), ("\u{feff}a,b,c,d\n'=1+1,3,980,1001.75\n", ""));
    }

    // The last record is not in the sample.
    let path = cluster.write("b.csv", &("n,late\n".to_owned() + &"1,1\n".repeat(21_000) + "1,0.5\n"));
    assert_eq!(sql(&format!("SELECT SUM(n) s FROM '{path}'")).stdout, "\u{feff}s\n21001\n");
    assert!(sql(&format!("SELECT SUM(late) FROM '{path}'")).stderr.contains("such as 'DOUBLE'"));
    cluster.weir_json(&["stream", "append", "test/in", &path]);
    assert_eq!(sql("SELECT COUNT(*) n FROM ins").stdout, "\u{feff}n\n21004\n");
}

#[test]
fn appended_files_of_every_format_keep_their_valid_records() {
    let cluster = Cluster::start(1, 1);
    let read = |stream: &str| cluster.weir(&["stream", "read", stream]).stdout;
    for format in ["parquet", "avro"] {
        let directory = cluster.path(format);
        let script = format!(
            "SET 'table.dml-sync' = 'true';
             CREATE TABLE t_{format} WITH ('connector' = 'filesystem', 'path' = '{directory}', 'format' = '{format}') AS
                 SELECT * FROM (VALUES (1, 'a', DATE '2026-01-31'), (2, NULL, NULL)) v (id, s, d)"
        );
        let ran = cluster.weir(&["sql", "-e", &script]);
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        let mut files = fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path().display().to_string());
        let file = files.find(|path| path.starts_with(&format!("{directory}/part-"))).unwrap();
        let stream = format!("test/{format}");
        cluster.weir_json(&["stream", "append", &stream, &file, "--create", "1"]);
        assert_eq!(read(&stream), "{\"id\":1,\"s\":\"a\",\"d\":\"2026-01-31\"}\n{\"id\":2,\"s\":null,\"d\":null}\n");
    }

    // The fraction is not in the sample.
    let path = cluster.write("a.csv", &("id,v\n".to_owned() + &"1,1\n".repeat(21_000) + "2\n3,1.5\n"));
    let done = cluster.weir_json(&["stream", "append", "test/csv", &path, "--create", "1", "--skip-malformed"]);
    assert_eq!((done["records"].as_u64(), done["malformed"].as_u64()), (Some(21_001), Some(1)));
    assert_eq!(read("test/csv").lines().last(), Some(r#"{"id":3,"v":1.5}"#));

    let path = cluster.write("b.csv", "id,v\n1,\"2,000\"\n");
    let ran = cluster.weir(&["stream", "append", "test/csv", &path, "--key", "ID"]);
    assert!(ran.stderr.contains("Did you mean --key id?"), "{}", ran.stderr);
    let ran = cluster.weir(&["sql", "-e", &format!("SELECT SUM(v) FROM '{path}'")]);
    assert!(ran.code != 0 && ran.stderr.contains("set 'csv.decimal-separator'"), "{}", ran.stderr);
}

#[test]
fn an_inferred_table_survives_a_new_column_and_takes_types_from_alter_table() {
    let cluster = Cluster::start(1, 1);
    let sql = |script: &str| cluster.weir(&["sql", "--format", "csv", "-e", script]);
    let path = cluster.path("export");
    fs::create_dir(&path).unwrap();
    cluster.write("export/1.csv", "id,units\n1,5\n");
    assert_eq!(sql(&format!("CREATE TABLE t WITH ('connector' = 'filesystem', 'path' = '{path}')")).code, 0);
    cluster.write("export/2.csv", "id,channel,units\n2,web,6\n");
    let ran = sql("SELECT SUM(units) s FROM t");
    assert!(ran.stdout == "s\n11\n" && ran.stderr.contains("2.csv has channel"), "{}", ran.stderr);
    let ran = sql(&format!("SELECT * FROM '{path}' ORDER BY id"));
    assert_eq!(ran.stdout, "id,units,channel\n1,5,\n2,6,web\n");
    assert!(ran.stderr.contains("1.csv lacks channel"), "{}", ran.stderr);

    cluster.write("export/3.csv", "id,units\n3,0.5\n");
    assert!(sql("SELECT SUM(units) FROM t").stderr.contains("Set 'fields.units.type'"));
    assert_eq!(sql("ALTER TABLE t SET ('fields.units.type' = 'DOUBLE', 'fields.channel.type' = 'STRING')").code, 0);
    assert_eq!(sql("SELECT SUM(units) s, MAX(channel) c FROM t").stdout, "s,c\n11.5,web\n");
}
