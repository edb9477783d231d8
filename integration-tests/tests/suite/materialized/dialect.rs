//! Tests the expressions for which DataFusion's own result differs from that of PostgreSQL.

use weir_integration_tests::cluster::Cluster;

use super::{LISTENER, Psql};

const TABLES: &str = "WITH t (id, i, d, day, instant) AS (VALUES
        (1, 2000000000::int, 12.50, DATE '2024-03-10', '2024-03-10 23:30:00+00'::timestamptz),
        (2, 3::int, 1.25, DATE '2024-03-11', '2024-03-11 02:00:00+00'::timestamptz)),
    u (v) AS (VALUES (3), (NULL))";

#[test]
fn a_query_returns_the_result_of_postgresql_or_is_rejected() {
    let cluster = Cluster::start_with(1, 1, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    let query = |select: &str| format!("SET TIME ZONE 'America/New_York'; {TABLES} {select}");
    let results = [
        ("SELECT instant AT TIME ZONE 'Europe/Berlin' FROM t", "2024-03-11 00:30:00, 2024-03-11 03:00:00"),
        ("SELECT day::timestamp AT TIME ZONE 'UTC' FROM t", "2024-03-09 19:00:00-05, 2024-03-10 20:00:00-04"),
        ("SELECT instant::timestamp FROM t", "2024-03-10 19:30:00, 2024-03-10 22:00:00"),
        ("SELECT instant >= day, instant BETWEEN day AND day + 1 FROM t", "t|t, f|f"),
        ("SELECT day + INTERVAL '1 hour' FROM t", "2024-03-10 01:00:00, 2024-03-11 01:00:00"),
        ("SELECT to_char(instant, 'YYYY-MM-DD HH24:MI') FROM t", "2024-03-10 19:30, 2024-03-10 22:00"),
        ("SELECT d::int, round(d / 7, 6) FROM t", "13|1.785714, 1|0.178571"),
        ("SELECT rank() OVER (ORDER BY id) - rank() OVER (ORDER BY i) FROM t ORDER BY id", "-1, 1"),
        ("SELECT id * 2, sum(i - 1) FROM t GROUP BY id * 2 ORDER BY 1", "2|1999999999, 4|2"),
        ("SELECT id FROM t ORDER BY id DESC FETCH FIRST ROW ONLY", "2"),
        ("SELECT count(*) FROM t WHERE i NOT IN (SELECT v FROM u)", "0"),
        ("SELECT id FROM t WHERE id = 1 OR i NOT IN (SELECT v FROM u)", "1"),
        ("SELECT count(*) FROM t WHERE 3 NOT IN (SELECT v FROM u WHERE v IS NULL OR v = id)", "0"),
        ("SELECT sum(9223372036854775807 - id) FROM t", "18446744073709551611"),
        ("SELECT d > '9.5' FROM t", "t, f"),
        ("SELECT extract(second FROM TIMESTAMP '2024-03-10 01:02:03.5') = 3.5", "t"),
        ("SELECT 'abcdef'::varchar(3), '2024-03-10 01:02:03.6'::timestamp(0)", "abc|2024-03-10 01:02:04"),
        ("SELECT '2024-03-10 01:02:03.4567'::timestamp(3)", "2024-03-10 01:02:03.457"),
        // The HTTP API writes its parameters with these types.
        ("SELECT id FROM t WHERE instant > CAST('2024-03-11T00:00:00Z' AS TIMESTAMP_LTZ(6))", "2"),
        ("SELECT CAST(X'00ff' AS BYTES)", "\\x00ff"),
        ("SELECT day::timestamp::text FROM t", "2024-03-10 00:00:00, 2024-03-11 00:00:00"),
    ];
    for (select, expected) in results {
        assert_eq!(psql.rows(&query(select)).join(", "), expected, "{select}");
    }
    psql.fails(&query("SELECT i + i FROM t"), "22003");
    psql.fails(&query("SELECT nope FROM u"), "Columns are v.");
    let rejected = [
        "SELECT i FROM t EXCEPT ALL SELECT v FROM u",
        "SELECT id FROM t a FULL JOIN t b USING (id)",
        "SELECT 'ab' SIMILAR TO 'a%'",
        "SELECT id FROM t TABLESAMPLE SYSTEM (1)",
        "SELECT to_char(day, 'Q') FROM t",
    ];
    for select in rejected {
        psql.fails(&query(select), "0A000");
    }
    assert_eq!(psql.rows("SHOW MATERIALIZED TABLES"), [""; 0]);
    psql.fails("BEGIN READ ONLY; DROP MATERIALIZED TABLE IF EXISTS t", "25006");
}
