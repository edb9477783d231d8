//! Tests of updates and deletes of rows that have a non-deterministic column. The expected rows are derived from the
//! queries, not produced by another engine.

use weir_sql_tests::job::{Leg, run};

use crate::queries::scripts::{Files, rows};

/// Guest 1 moves from seat 1A to 9F, and guest 2 leaves seat 2B.
const CHANGES: [&str; 5] = [
    r#"{"before":null,"after":{"id":1,"seat":"1A"},"op":"c"}"#,
    r#"{"before":null,"after":{"id":2,"seat":"2B"},"op":"c"}"#,
    r#"{"before":null,"after":{"id":3,"seat":"3C"},"op":"c"}"#,
    r#"{"before":{"id":1,"seat":"1A"},"after":{"id":1,"seat":"9F"},"op":"u"}"#,
    r#"{"before":{"id":2,"seat":"2B"},"after":null,"op":"d"}"#,
];

fn guests(files: &Files) -> String {
    files.table(
        "guests",
        "id INT, seat STRING, drawn AS UUID(), PRIMARY KEY (id) NOT ENFORCED",
        "debezium-json",
        &CHANGES,
    )
}

#[test]
fn a_keyed_sink_gets_the_deletes_of_rows_with_a_volatile_column() {
    let across_savepoint = [Leg::stopped_at(1, 3), Leg::to_the_end(3)];
    for legs in [&[Leg::to_the_end(1)][..], &across_savepoint] {
        for query in [
            "SELECT seat, UUID() FROM guests",
            "SELECT seat, drawn FROM guests",
            "SELECT seat, CONCAT(CAST(CURRENT_TIMESTAMP AS STRING), CAST(RAND() AS STRING)) FROM guests",
            "SELECT MAX(seat), UUID() FROM guests GROUP BY id",
            "SELECT seat, drawn FROM guests JOIN (VALUES (1), (2), (3)) AS known (k) ON id = k",
        ] {
            let files = Files::new();
            let columns = "seat STRING, tag STRING, PRIMARY KEY (seat) NOT ENFORCED";
            let path = files.path("seats");
            let seats = format!(
                "CREATE TABLE seats ({columns}) WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'debezium-json');"
            );
            let script = format!("{}{seats} INSERT INTO seats {query};", guests(&files));
            run(&script, legs).unwrap_or_else(|error| panic!("{query}: {error:#?}"));
            let left = rows(&seats, "SELECT seat, COUNT(*) AS n FROM seats GROUP BY seat");
            assert_eq!(left, ["3C|1", "9F|1"], "{query}");
        }
    }
}

#[test]
fn ranks_and_frames_drop_deleted_rows_with_a_volatile_column() {
    let files = Files::new();
    let ranked = "SELECT seat, CHAR_LENGTH(drawn) AS n FROM (SELECT seat, drawn FROM guests ORDER BY seat LIMIT 2)";
    assert_eq!(rows(&guests(&files), ranked), ["3C|36", "9F|36"]);
    let framed = "SELECT seat, COUNT(drawn) OVER (ORDER BY seat) AS n FROM (SELECT seat, drawn FROM guests)";
    assert_eq!(rows(&guests(&files), framed), ["3C|1", "9F|2"]);
}

#[test]
fn a_keyed_sink_deletes_the_right_row_if_only_a_volatile_column_tells_rows_apart() {
    let changes = [
        r#"{"before":null,"after":{"id":1,"seat":"1A"},"op":"c"}"#,
        r#"{"before":null,"after":{"id":2,"seat":"2B"},"op":"c"}"#,
        r#"{"before":null,"after":{"id":3,"seat":"2B"},"op":"c"}"#,
        r#"{"before":{"id":3,"seat":"2B"},"after":null,"op":"d"}"#,
    ];
    let tag = "CONCAT(CAST(id AS STRING), UUID())";
    for key in [", PRIMARY KEY (id) NOT ENFORCED", ""] {
        for query in [
            format!("SELECT seat, {tag} FROM guests"),
            "SELECT seat, tag FROM guests".to_owned(),
            format!("SELECT seat, {tag} FROM guests WHERE id = 1 UNION ALL SELECT seat, tag FROM guests WHERE id > 1"),
            format!("SELECT seat, {tag} FROM guests JOIN (VALUES (1), (2), (3)) AS known (k) ON id = k"),
        ] {
            let files = Files::new();
            let guests =
                files.table("guests", &format!("id INT, seat STRING, tag AS {tag}{key}"), "debezium-json", &changes);
            let seats = format!(
                "CREATE TABLE seats (seat STRING, tag STRING, PRIMARY KEY (seat) NOT ENFORCED)
                 WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json');",
                files.path("seats")
            );
            let script = format!("{guests}{seats} INSERT INTO seats {query};");
            run(&script, &[Leg::to_the_end(1)]).unwrap_or_else(|error| panic!("{query}: {error:#?}"));
            assert_eq!(rows(&seats, "SELECT seat, LEFT(tag, 1) AS id FROM seats"), ["1A|1", "2B|2"], "{query}{key}");
        }
    }
}
