//! Tests the limits on the memory, the disk space and the time of queries.

use std::sync::Arc;
use std::time::Duration;

use weir_pg_sql::bind::bind_expression;
use weir_pg_sql::execute::{Cancellation, Cursor, Resources, ScalarProgram};
use weir_pg_types::{Context, Datum, Result, SqlState, Type};

use crate::database::Database;

const SMALL_POOL_BYTES: u64 = 32 << 10;
const LARGE_POOL_BYTES: u64 = 256 << 20;
/// Rows in no particular order, which exceed the small pool many times.
const NUMBERS: &str = "(SELECT i, i * 7919 % 2003 AS k, 'row ' || i % 700 AS t FROM generate_series(1, 6000) i) n";

fn pool(memory_bytes: u64, disk_bytes: u64) -> Arc<Resources> {
    Resources::new(memory_bytes, std::env::temp_dir(), disk_bytes)
}

fn start(sql: &str, resources: &Arc<Resources>, cancellation: Cancellation) -> Cursor {
    let prepared = Arc::new(Database { tables: Vec::new() }).prepare(sql, &[], "UTC").expect(sql);
    Cursor::new(&prepared.plan, prepared.context, Arc::clone(resources), cancellation).unwrap()
}

/// Returns the rows in a form that distinguishes equal values such as `1.0` and `1.00`.
fn run(sql: &str, resources: &Arc<Resources>) -> Result<Vec<String>> {
    let mut cursor = start(sql, resources, Cancellation::default());
    let mut rows = Vec::new();
    let result = loop {
        match cursor.next_batch(100) {
            Ok(Some(batch)) => rows.extend(batch.rows().map(|row| format!("{row:?}"))),
            end => break end.map(|_| rows),
        }
    };
    assert_eq!((resources.memory_bytes(), resources.disk_bytes()), (0, 0), "{sql}");
    result
}

#[test]
fn temporary_files_do_not_change_a_result() {
    for sql in [
        format!("SELECT * FROM {NUMBERS} ORDER BY t DESC"),
        format!("SELECT * FROM {NUMBERS} ORDER BY k LIMIT 900 OFFSET 50"),
        format!("SELECT DISTINCT k FROM {NUMBERS}"),
        format!("SELECT DISTINCT ON (k) * FROM {NUMBERS} ORDER BY k DESC, i DESC"),
        format!("SELECT k, count(*), min(t), avg(i) FILTER (WHERE i > 9) FROM {NUMBERS} GROUP BY k ORDER BY k"),
        format!("SELECT k, t, sum(i) FROM {NUMBERS} GROUP BY GROUPING SETS (k, t, ()) ORDER BY k, t"),
        format!("SELECT i % 90, array_agg(t), string_agg(t, ',' ORDER BY k) FROM {NUMBERS} GROUP BY 1 ORDER BY 1"),
        format!("SELECT count(DISTINCT k), count(DISTINCT t) FROM {NUMBERS}"),
        format!("SELECT i, sum(k) OVER (PARTITION BY t ORDER BY i) FROM {NUMBERS}"),
        "SELECT NULL, i > 5, -i, i * -1e15::bigint, i / -3::float8, 'NaN'::float8, round(i / 7.0, i % 5), i::char(6), t::bytea,
           jsonb_build_object('a', ARRAY[i * 1.50]), date '1969-01-01' + i, time '1:02:03.4', timetz '1:02-03:30',
           timestamp '-infinity', to_timestamp(i), i * interval '1 month -1 day 1 second', '[2:3][0:0]={{a},{NULL}}'::text[],
           ROW(i, ROW('é'::text))
         FROM generate_series(1, 500) i, md5(i::text) t ORDER BY i DESC".to_owned(),
    ] {
        assert_eq!(run(&sql, &pool(SMALL_POOL_BYTES, 0)).unwrap_err().state(), SqlState::OUT_OF_MEMORY, "{sql}");
        let spilled = run(&sql, &pool(SMALL_POOL_BYTES, u64::MAX)).expect(&sql);
        assert!(spilled == run(&sql, &pool(LARGE_POOL_BYTES, 0)).unwrap(), "{sql}");
    }
}

#[test]
fn some_queries_need_neither_much_memory_nor_files() {
    for (sql, row_count) in [
        (format!("SELECT * FROM {NUMBERS} ORDER BY i DESC LIMIT 5"), 5),
        (format!("SELECT count(DISTINCT i % 5), max(t) FROM {NUMBERS} GROUP BY i % 3"), 3),
        (format!("SELECT FROM generate_series(1, 5) g WHERE EXISTS (SELECT FROM {NUMBERS} WHERE k = g)"), 5),
        ("WITH RECURSIVE r AS (SELECT 1 n UNION ALL SELECT n + 1 FROM r) SELECT * FROM r LIMIT 9".to_owned(), 9),
    ] {
        assert_eq!(run(&sql, &pool(SMALL_POOL_BYTES, 0)).expect(&sql).len(), row_count);
    }
}

#[test]
fn operators_without_temporary_files_fail_at_the_memory_limit() {
    for sql in [
        format!("SELECT * FROM {NUMBERS} JOIN generate_series(1, 6000) g ON g = k"),
        format!("SELECT i FROM {NUMBERS} EXCEPT SELECT k FROM {NUMBERS}"),
        format!("SELECT 1 IN (SELECT k FROM {NUMBERS})"),
        format!("SELECT array_agg(t) FROM {NUMBERS}"),
        format!("SELECT sum(k) OVER () FROM {NUMBERS}"),
        "WITH RECURSIVE r AS (SELECT 1 n UNION SELECT n + 1 FROM r) SELECT count(*) FROM r".to_owned(),
    ] {
        let error = run(&sql, &pool(SMALL_POOL_BYTES, u64::MAX)).expect_err(&sql);
        assert_eq!(error.to_string(), "53200: the query exceeds its memory or disk limit", "{sql}");
    }
}

#[test]
fn a_sort_merges_its_runs_in_memory() {
    let sql = "SELECT count(*), bool_and(i = expected) FROM (
        SELECT i, row_number() OVER (PARTITION BY i / 100 ORDER BY i) - 1 + i / 100 * 100 AS expected
        FROM (SELECT g * 7919 % 20000 AS i FROM generate_series(1, 20000) g) n) s";
    assert_eq!(run(sql, &pool(LARGE_POOL_BYTES, 0)).unwrap(), ["[Int(20000), Bool(true)]"]);
}

#[test]
fn another_thread_can_cancel_an_endless_query() {
    let endless = [
        "SELECT count(*) FROM generate_series(1, 1e18::bigint)",
        "SELECT count(*) FROM generate_series(1, 1e4::int) a, generate_series(1, 1e4::int) b, generate_series(1, 1e4::int) c",
        "WITH RECURSIVE r AS (SELECT 1 n UNION ALL SELECT n FROM r) SELECT count(*) FROM r",
        "SELECT max(m) FROM (SELECT max(i) OVER (ROWS BETWEEN CURRENT ROW AND 1e6 FOLLOWING) m FROM generate_series(1, 1e5::int) i) s",
    ];
    for sql in endless {
        let cancellation = Cancellation::default();
        let mut cursor =
            start(&format!("SELECT 0 UNION ALL ({sql})"), &pool(LARGE_POOL_BYTES, 0), cancellation.clone());
        assert!(cursor.next_batch(1).unwrap().is_some());
        let query = std::thread::spawn(move || cursor.next_batch(1));
        // The outcome is the same however far the query has come.
        std::thread::sleep(Duration::from_millis(20));
        cancellation.cancel(SqlState::QUERY_CANCELED.error("stopped"));
        assert_eq!(query.join().unwrap().unwrap_err().to_string(), "57014: stopped");
    }
}

#[test]
fn a_deadline_ends_an_endless_query_and_differs_from_its_errors() {
    let outcome = |sql: &str, duration| {
        let deadline = Cancellation::after(duration);
        let error = start(sql, &pool(LARGE_POOL_BYTES, 0), deadline.clone()).next_batch(1).unwrap_err();
        (error.state(), deadline.is_cancelled())
    };
    let endless = "SELECT count(*) FROM generate_series(1, 1e18::bigint)";
    assert_eq!(outcome(endless, Duration::from_millis(1)), (SqlState::QUERY_CANCELED, true));
    assert_eq!(outcome("SELECT 1 / 0", Duration::from_secs(3600)), (SqlState::DIVISION_BY_ZERO, false));
}

#[test]
fn a_batch_is_bounded_by_rows_and_by_bytes() {
    let resources = pool(LARGE_POOL_BYTES, 0);
    let mut cursor =
        start("SELECT repeat('x', 300000 + i) FROM generate_series(1, 7) i", &resources, Cancellation::default());
    let row_counts = [2, 100, 100].map(|rows_max| cursor.next_batch(rows_max).unwrap().unwrap().row_count());
    assert_eq!(row_counts, [2, 4, 1]);
    assert!(cursor.is_finished() && cursor.next_batch(1).unwrap().is_none());
}

#[test]
fn a_scalar_program_goes_on_after_an_error() {
    let sql = "CASE $1 + 1 WHEN 3 THEN 0 ELSE greatest(1, $2 / $1) END";
    let bound = bind_expression(sql, &[(Type::INT4, None), (Type::INT4, None)], &Context::default()).unwrap();
    let mut evaluator = ScalarProgram::new(&bound.expr).unwrap().evaluator(Context::default());
    let mut evaluate = |divisor: i32| evaluator.evaluate(&[divisor.into(), 12.into()]).map_err(|error| error.state());
    assert_eq!([2, 0, 3].map(&mut evaluate), [Ok(Datum::Int(0)), Err(SqlState::DIVISION_BY_ZERO), Ok(Datum::Int(4))]);
}
