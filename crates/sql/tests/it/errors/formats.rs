//! Tests that column types which a table's format cannot represent are rejected at planning time.

use super::refusals;

/// Returns the error for a query that writes to a new table in `format`.
fn refused(format: &str, select: &str) -> String {
    let options = format!("'connector' = 'filesystem', 'path' = '/o', 'format' = '{format}'");
    refusals(&[&format!("CREATE TABLE o WITH ({options}) AS SELECT {select} AS x FROM t;")])
}

#[test]
fn types_unsupported_by_json_and_csv_are_rejected_at_planning() {
    for (format, select, message) in [
        ("json", "NULL", "a NULL without a type in format 'json' (column x of table o) is not supported"),
        ("csv", "INTERVAL '1' DAY", "INTERVAL DAY TO SECOND in format 'csv'"),
        ("json", "ARRAY[INTERVAL '1' MONTH]", "INTERVAL YEAR TO MONTH in format 'json'"),
        ("debezium-json", "MAP[a, b]", "a MAP whose keys are INT in format 'debezium-json'"),
        ("json", "ROW(1, MAP[a, b])", "a MAP whose keys are INT in format 'json'"),
        ("csv", "ARRAY[ARRAY[a]]", "ARRAY<INT> in format 'csv'"),
        ("csv", "MAP['k', a]", "MAP<STRING, INT> in format 'csv'"),
    ] {
        let said = refused(format, select);
        assert!(said.contains(message), "{said}");
        assert!(said.contains("hint: "), "{said}");
    }
    let read =
        "CREATE TABLE m (m MAP<INT, STRING>) WITH ('connector' = 'filesystem', 'path' = '/m', 'format' = 'json');
        INSERT INTO out SELECT 1, m[1] FROM m;";
    assert!(refusals(&[read]).contains("a MAP whose keys are INT in format 'json' (column m of table m)"));
}

#[test]
fn a_row_without_fields_is_rejected_in_parquet() {
    let table = "CREATE TABLE p WITH ('connector' = 'filesystem', 'path' = '/p', 'format' = 'parquet') AS SELECT ROW() AS r FROM t;";
    assert!(refusals(&[table]).contains("a ROW without fields in format 'parquet' (column r of table p)"));
}
