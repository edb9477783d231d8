//! End-to-end tests of declarations that Flink accepts. The expected rows are derived from the queries, not produced by
//! another engine.

use weir_sql_tests::job::{Leg, run};

use crate::queries::scripts::{Files, rows};

#[test]
fn metadata_is_cast_to_its_declared_type() {
    let files = Files::new();
    let columns = "id INT, size INT METADATA FROM 'file.size', text STRING METADATA FROM 'file.size'";
    assert_eq!(rows(&files.table("t", columns, "json", &[r#"{"id":1}"#]), "SELECT * FROM t"), ["1|9|9"]);
}

#[test]
fn options_take_unicode_literals_and_any_letter_case_between_slash_comments() {
    let files = Files::new();
    let table = files
        .table("t", "a INT, // the guest's id\n b STRING", "CSV", &["1|x//y"])
        .replace("'path' = '", "'path' = 'file:");
    let altered = format!("{table} ALTER TABLE t SET ('csv.field-delimiter' = U&'\\007C');");
    assert_eq!(rows(&altered, "SELECT a, b // both\nFROM t WHERE b = 'x//y'"), ["1|x//y"]);
    assert_eq!(rows(&table, r"SELECT b FROM t /*+ OPTIONS('csv.field-delimiter' = U&'\007C') */"), ["x//y"]);
}

#[test]
fn a_file_sink_takes_its_parallelism_and_inactivity_interval() {
    let files = Files::new();
    let tables = format!(
        "CREATE TABLE g (k INT, v INT) PARTITIONED BY (k) WITH ('connector' = 'datagen', 'fields.v.min' = '1', 'fields.v.max' = '1',
           'fields.k.kind' = 'sequence', 'fields.k.start' = '1', 'fields.k.end' = '30');
         CREATE TABLE o (k INT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json', 'sink.parallelism' = '1',
           'sink.rolling-policy.inactivity-interval' = '1 h', 'compaction.parallelism' = '2');",
        files.path("o")
    );
    run(&format!("{tables} INSERT INTO o SELECT k FROM g;"), &[Leg::to_the_end(3)]).expect("a job");
    let names =
        std::fs::read_dir(files.path("o")).expect("a directory").map(|entry| entry.expect("a file").file_name());
    assert_eq!(names.filter(|name| name.to_string_lossy().starts_with("part-")).count(), 1);
    assert_eq!(rows(&tables, "SELECT COUNT(*) AS n, SUM(k) AS s FROM o"), ["30|465"]);
}

#[test]
fn faker_generates_collections_and_times_and_ignores_expressions_of_computed_columns() {
    let table = "CREATE TABLE f (a ARRAY<INT>, m MAP<STRING, INT>, s MULTISET<STRING>, r ROW<x STRING, y BOOLEAN>, born DATE, t TIME(3),
          text STRING, seen AS PROCTIME())
        WITH ('connector' = 'faker', 'number-of-rows' = '1', 'fields.a.expression' = '7', 'fields.a.length' = '3',
          'fields.m.key.expression' = 'k', 'fields.m.value.expression' = '2', 'fields.m.length' = '2',
          'fields.s.expression' = 'e', 'fields.s.length' = '4', 'fields.r.x.expression' = 'x', 'fields.r.y.expression' = 'true',
          'fields.born.expression' = '#{date.birthday ''30'',''31''}', 'fields.t.expression' = '#{time.future ''15'',''SECONDS''}',
          'fields.text.expression' = '#{date.past ''1'',''DAYS''}', 'fields.seen.expression' = '#{date.past ''5'',''SECONDS''}');";
    assert_eq!(rows(table, "SELECT a, m, s, r FROM f"), ["[7, 7, 7]|{k: 2}|{e: 4}|{x: x, y: true}"]);
    let times = "SELECT r.y, TIMESTAMPDIFF(YEAR, born, CAST(text AS TIMESTAMP(3))) BETWEEN 29 AND 31 AS age, t IS NULL AS n FROM f";
    assert_eq!(rows(table, times), ["true|true|false"]);
}

#[test]
fn rows_without_fields_are_equal() {
    assert_eq!(rows("", "SELECT ROW() = ROW() AS same, ROW() <> ROW() AS other"), ["true|false"]);
}

#[test]
fn the_hint_for_a_timestamp_as_a_number_computes_seconds_since_1970() {
    let query = "SELECT TIMESTAMPDIFF(SECOND, TO_TIMESTAMP_LTZ(0, 3), TO_TIMESTAMP_LTZ(1700000000999, 3)) AS seconds";
    assert_eq!(rows("", query), ["1700000000"]);
}
