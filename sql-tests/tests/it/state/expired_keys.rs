//! Tests that keyed tables stay right when rows change after their state has expired.

use std::collections::BTreeMap;

use weir_dataflow::element::RowOp;
use weir_operators::operator::Operator;
use weir_testkit::size::sized;

use crate::state::harness::{Random, START_MS, Subject, TTL};
use crate::state::pipeline::Pipeline;

/// `k` refers to the `id` of another table.
const TABLES: &str = "
    CREATE TABLE orders (id BIGINT PRIMARY KEY NOT ENFORCED, k BIGINT, v BIGINT NOT NULL)
        WITH ('connector' = 'stream-store', 'stream' = 't/s', 'format' = 'debezium-json');
    CREATE TABLE customers LIKE orders;
    CREATE TABLE products LIKE orders;
    CREATE TABLE upserts (id BIGINT PRIMARY KEY NOT ENFORCED, k BIGINT, v BIGINT)
        WITH ('connector' = 'stream-store', 'stream' = 't/u', 'changelog.mode' = 'upsert');
    CREATE TABLE events (id BIGINT, v BIGINT) WITH ('connector' = 'stream-store', 'stream' = 't/e');
    CREATE TABLE found (w BIGINT) WITH ('stream' = 't/found') LIKE upserts;";
const IDS: i64 = 6;
const MEMORY: u64 = 1 << 28;

fn pipeline(settings: &str, query: &str, memory: u64) -> Pipeline {
    Pipeline::of(Subject::of_statements(&format!("{TABLES} {settings} INSERT INTO found {query};")), memory)
}

/// The same job without a TTL, with one, and with one and spilled state.
struct Jobs {
    pipelines: [Pipeline; 3],
    rows: BTreeMap<(&'static str, i64), [i64; 3]>,
}

impl Jobs {
    fn new(query: &str) -> Self {
        Self::with_settings("", query)
    }

    fn with_settings(settings: &str, query: &str) -> Self {
        let pipelines = [("", MEMORY), (TTL, MEMORY), (TTL, 1)]
            .map(|(ttl, memory)| pipeline(&format!("{settings} {ttl}"), query, memory));
        Self { pipelines, rows: BTreeMap::new() }
    }

    /// Writes or deletes rows in one batch. The table `upserts` is a copy of `orders`.
    async fn write(&mut self, table: &'static str, writes: &[(i64, Option<[i64; 2]>)]) {
        let mut changes = Vec::new();
        for &(id, values) in writes {
            let old = self.rows.remove(&(table, id));
            let new = values.map(|[k, v]| [id, k, v]);
            changes.extend(old.map(|old| (if new.is_some() { RowOp::UpdateBefore } else { RowOp::Delete }, old)));
            changes.extend(new.map(|new| (if old.is_some() { RowOp::UpdateAfter } else { RowOp::Insert }, new)));
            self.rows.extend(new.map(|new| ((table, id), new)));
        }
        let (ops, rows): (Vec<_>, Vec<_>) = changes.into_iter().unzip();
        let index = |column: &str| ["id", "k", "v"].iter().position(|name| *name == column);
        let of_upsert = |row: usize, column: &str| match (index(column), writes[row]) {
            (Some(0), (id, _)) => Some(id),
            (Some(index), (_, values)) => Some(values?[index - 1]),
            (None, (_, values)) => values.is_none().then_some(1),
        };
        for pipeline in &mut self.pipelines {
            pipeline.change(Some(table), &ops, |row, column| Some(rows[row][index(column)?])).await;
            if table == "orders" {
                pipeline.change(Some("upserts"), &vec![RowOp::Insert; writes.len()], of_upsert).await;
            }
        }
    }

    #[track_caller]
    fn assert_tables(&self, expected: &[&str]) {
        for pipeline in &self.pipelines {
            assert_eq!(Vec::from_iter(pipeline.table.values()), expected);
        }
    }

    fn set_clock(&self, now_ms: i64) {
        self.pipelines.iter().for_each(|pipeline| pipeline.subject.set_clock(now_ms));
    }
}

/// Changes the tables at random while their rows expire, and returns the number of expired rows. The first column of the query must
/// be the id of an order.
async fn check_random_changes(query: &str, seed: u64) -> u64 {
    let mut jobs = Jobs::new(query);
    let mut random = Random(seed);
    let mut now_ms = START_MS;
    for step in 0..60 {
        now_ms += random.below(250);
        jobs.set_clock(now_ms);
        let table = ["orders", "orders", "customers", "products"][random.below(4) as usize];
        let writes = Vec::from_iter(
            (0..=random.below(3))
                .map(|_| (random.below(IDS), (random.below(4) > 0).then(|| [random.below(IDS), random.below(IDS)]))),
        );
        jobs.write(table, &writes).await;
        let [lasting, expiring, spilled] = &mut jobs.pipelines;
        let how = format!("step {step} of seed {seed}: {query}");
        assert_eq!(spilled.table, expiring.table, "{how}");
        for id in 0..IDS {
            let is_deleted = !jobs.rows.contains_key(&("orders", id));
            assert!(!(is_deleted && expiring.table.contains_key(&format!("{id}|"))), "order {id} has stayed in {how}");
        }
        if !query.contains("INNER") && !query.contains("EXISTS") {
            assert_eq!(Vec::from_iter(expiring.table.keys()), Vec::from_iter(lasting.table.keys()), "{how}");
        }
        if step % 20 == 10 {
            spilled.restore_into(pipeline(TTL, query, 1)).await;
        }
    }
    // Once all rows have been written within the TTL, no old version may be left anywhere.
    for table in ["products", "customers", "orders", "customers", "products"] {
        for values in [None, Some([random.below(IDS), random.below(IDS)])] {
            jobs.write(table, &Vec::from_iter((0..IDS).map(|id| (id, values)))).await;
        }
    }
    let [lasting, expiring, spilled] = &jobs.pipelines;
    assert_eq!([&expiring.table, &spilled.table], [&lasting.table; 2], "seed {seed}: {query}");
    expiring.keyed.values().next().expect("state").0.expiry_counts().expired_rows
}

#[tokio::test]
async fn expired_rows_are_replaced_and_deleted_by_key() {
    let mut queries = vec![
        "SELECT id, k, v + 1, 0 FROM upserts".to_owned(),
        "SELECT id, k, v, 0 FROM orders o WHERE EXISTS (SELECT 1 FROM customers c WHERE c.id = o.k)".to_owned(),
        "SELECT o.id, c.id, o.v, c.v FROM orders o INNER JOIN customers c ON o.k = c.id AND o.v <> c.v".to_owned(),
    ];
    for kind in ["INNER", "LEFT"] {
        queries.extend([
            format!("SELECT o.*, c.v FROM orders o {kind} JOIN customers c ON o.k = c.id"),
            format!("SELECT o.*, c.v FROM upserts o {kind} JOIN customers c ON o.id = c.id"),
            format!("SELECT o.*, c.v * p.v FROM orders o {kind} JOIN customers c ON o.k = c.id {kind} JOIN products p ON o.v = p.id"),
        ]);
    }
    for query in queries {
        for seed in 0..sized(2, 100) {
            assert!(check_random_changes(&query, seed).await > 0, "nothing has expired in {query}");
        }
    }
}

#[tokio::test]
async fn a_deleted_row_does_not_return_from_a_later_join_on_a_column_that_has_changed() {
    let mut jobs =
        Jobs::new("SELECT o.*, c.v * p.v FROM orders o JOIN customers c ON o.k = c.id JOIN products p ON o.v = p.id");
    jobs.write("customers", &[(1, Some([0, 2]))]).await;
    jobs.set_clock(START_MS + 600);
    jobs.write("products", &[(3, Some([0, 5])), (4, Some([0, 7]))]).await;
    jobs.write("orders", &[(0, Some([1, 3]))]).await;
    jobs.assert_tables(&["0|1|3|10|"]);
    // Only the customer has expired when the order gets another product.
    jobs.set_clock(START_MS + 1200);
    jobs.write("orders", &[(0, Some([1, 4]))]).await;
    jobs.write("orders", &[(0, None)]).await;
    jobs.write("products", &[(3, Some([0, 6]))]).await;
    jobs.assert_tables(&[]);
}

#[tokio::test]
async fn an_insert_outlives_the_retractions_of_equal_rows_in_its_batch() {
    let tables = "CREATE TABLE orders (k BIGINT)
        WITH ('connector' = 'stream-store', 'stream' = 't/s', 'format' = 'debezium-json');";
    let query = "SELECT o.k, c.v FROM orders o JOIN c ON o.k = c.k";
    let mut pipeline = Pipeline::new(&format!("{tables} {TTL}"), query, MEMORY);
    let changes = [&[RowOp::Insert][..], &[RowOp::Insert], &[RowOp::Delete, RowOp::Delete, RowOp::Insert]];
    // The first order has expired when both are deleted.
    for (round, ops) in (0..).zip(changes) {
        pipeline.subject.set_clock(START_MS + 600 * round);
        pipeline.change(Some("orders"), ops, |_, _| Some(1)).await;
    }
    pipeline.change(Some("c"), &[RowOp::Insert], |_, _| Some(1)).await;
    assert_eq!(pipeline.results, BTreeMap::from([("1|1|".to_owned(), 1)]));
}

#[tokio::test]
async fn state_is_kept_where_a_key_cannot_replace_its_rows() {
    for query in [
        "SELECT id, k, v, 0 FROM upserts WHERE v > 2",
        "SELECT o.id, 0, o.v, c.v FROM orders o LEFT JOIN customers c ON o.k = c.id",
        "SELECT o.*, c.v FROM upserts o LEFT JOIN customers c ON o.k = c.id",
        "SELECT o.*, p.v FROM orders o LEFT JOIN customers c ON o.k = c.id LEFT JOIN products p ON c.k = p.id",
        "SELECT id, k, v, 0 FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v DESC, id) AS n FROM orders) WHERE n <= 2",
        "SELECT id, k, v, SUM(v) OVER (PARTITION BY k) FROM orders",
        "SELECT o.*, e.v FROM orders o LEFT JOIN events e ON o.id = e.id",
        "SELECT o.*, 6 / (c.v + 1) FROM orders o INNER JOIN customers c ON o.k = c.id",
    ] {
        for seed in 0..sized(1, 100) {
            assert_eq!(check_random_changes(query, seed).await, 0, "{query}");
        }
    }
}

#[tokio::test]
async fn a_restarted_group_replaces_its_row_in_a_join() {
    let query = "SELECT /*+ STATE_TTL('totals' = '1 d') */ c.v, total FROM c JOIN (SELECT k, SUM(v) AS total FROM a GROUP BY k) totals ON c.k = totals.k";
    for memory in [MEMORY, 1] {
        let mut pipeline = Pipeline::new(TTL, query, memory);
        pipeline.insert(&[(1, 10)]).await;
        pipeline.subject.set_clock(START_MS + 5_000);
        pipeline.insert(&[(1, 12)]).await;
        assert_eq!(Vec::from_iter(pipeline.results.into_keys()), ["10|10|", "12|12|"]);
    }
}

#[tokio::test]
async fn a_rewritten_row_returns_to_the_state_that_has_forgotten_it() {
    let duplicates = "SET 'table.exec.source.cdc-events-duplicate' = 'true';";
    for (setting, query) in [
        (duplicates, "SELECT o.*, c.v FROM orders o JOIN customers c ON o.k = c.id WHERE c.v > 0"),
        (
            "",
            "SELECT o.*, w FROM orders o JOIN (SELECT
                /*+ STATE_TTL('c' = '1 d', 'p' = '1 d') */ c.id, c.k, c.v AS w FROM customers c JOIN products p ON c.k = p.id
            ) b ON o.k = b.id",
        ),
    ] {
        let mut jobs = Jobs::with_settings(setting, query);
        jobs.write("products", &[(0, Some([0, 0]))]).await;
        for time_ms in [0, 5000] {
            jobs.set_clock(START_MS + time_ms);
            jobs.write("customers", &[(1, Some([0, 2]))]).await;
        }
        jobs.write("orders", &[(0, Some([1, 3]))]).await;
        jobs.assert_tables(&["0|1|3|2|"]);
    }
}

#[tokio::test]
async fn a_row_with_a_null_key_passes_a_later_join_when_its_expired_partner_is_rewritten() {
    let mut jobs = Jobs::new(
        "SELECT o.id, o.k, c.v, p.v FROM orders o JOIN customers c ON o.k = c.id LEFT JOIN products p ON NULLIF(o.k, 1) = p.id",
    );
    jobs.write("customers", &[(1, Some([0, 2]))]).await;
    jobs.set_clock(START_MS + 5000);
    jobs.write("orders", &[(0, Some([1, 3]))]).await;
    jobs.write("customers", &[(1, Some([0, 2]))]).await;
    jobs.assert_tables(&["0|1|2|NULL|"]);
}

#[tokio::test]
async fn an_updated_row_leaves_a_semi_join_with_its_expired_partner() {
    for condition in ["", "AND c.v < o.k"] {
        let mut jobs = Jobs::new(&format!(
            "SELECT id, k, v, 0 FROM orders o WHERE EXISTS (SELECT 1 FROM customers c WHERE c.id = o.k {condition})"
        ));
        jobs.write("customers", &[(1, Some([0, 0]))]).await;
        jobs.write("orders", &[(0, Some([1, 3]))]).await;
        jobs.assert_tables(&["0|1|3|0|"]);
        jobs.set_clock(START_MS + 5000);
        jobs.write("orders", &[(0, Some([1, 4]))]).await;
        jobs.write("customers", &[(1, None)]).await;
        jobs.assert_tables(&[]);
    }
}

#[tokio::test]
async fn a_row_counts_its_expired_matches_until_it_changes() {
    let mut jobs = Jobs::new("SELECT id, k, v, 0 FROM orders o WHERE k IN (SELECT k FROM customers)");
    jobs.write("customers", &[(1, Some([7, 0])), (2, Some([7, 0]))]).await;
    jobs.set_clock(START_MS + 600);
    jobs.write("orders", &[(0, Some([7, 3])), (1, Some([7, 3]))]).await;
    jobs.set_clock(START_MS + 1200);
    jobs.write("orders", &[(1, Some([7, 4]))]).await;
    jobs.write("customers", &[(1, None)]).await;
    for pipeline in &jobs.pipelines[1..] {
        assert_eq!(Vec::from_iter(pipeline.table.values()), ["0|7|3|0|"]);
    }
}

#[tokio::test]
async fn rewritten_rows_leave_the_result_of_an_expired_group() {
    let mut jobs = Jobs::new(
        "SELECT k, 0, COUNT(*), SUM(v) FROM (SELECT /*+ STATE_TTL('o' = '1 d', 'c' = '1 d') */ c.k, o.v
            FROM orders o JOIN customers c ON o.k = c.id) GROUP BY k",
    );
    jobs.write("customers", &[(1, Some([7, 0]))]).await;
    for time_ms in [0, 5000] {
        jobs.set_clock(START_MS + time_ms);
        jobs.write("orders", &[(0, Some([1, 10])), (1, Some([1, 20]))]).await;
        jobs.assert_tables(&["7|0|2|30|"]);
    }
}

#[tokio::test]
async fn the_ranks_of_an_active_key_do_not_shift() {
    for (table, op) in [("a", RowOp::Insert), ("orders", RowOp::UpdateAfter)] {
        let query = format!(
            "SELECT n, k, v, 0 FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v DESC) AS n FROM {table}) WHERE n <= 3"
        );
        for memory in [MEMORY, 1] {
            let mut pipeline =
                pipeline(&format!("{TTL} SET 'table.exec.state.preserve-keys' = 'false';"), &query, memory);
            for (round, points) in (0..).zip([9, 5, 1]) {
                pipeline.subject.set_clock(START_MS + 500 * round);
                pipeline.change(Some(table), &[op], |_, column| Some(if column == "k" { 7 } else { points })).await;
            }
            assert_eq!(Vec::from_iter(pipeline.table.into_values()), ["1|7|9|0|", "2|7|5|0|", "3|7|1|0|"], "{query}");
        }
    }
}

#[tokio::test]
async fn a_version_expires_only_if_it_is_unused_and_no_row_waits_for_it() {
    let query = "SELECT a.k, a.v, b.v AS w FROM a JOIN b FOR SYSTEM_TIME AS OF a.t ON a.k = b.k";
    for memory in [MEMORY, 1] {
        let mut pipeline = Pipeline::new(TTL, query, memory);
        for (time_ms, table, keys) in [(1, "b", &[1, 2][..]), (500, "a", &[1]), (1000, "a", &[1, 2])] {
            pipeline.subject.set_clock(START_MS + time_ms);
            pipeline
                .change(Some(table), &vec![RowOp::Insert; keys.len()], |row, column| {
                    Some(if column == "k" { keys[row] } else { time_ms })
                })
                .await;
            pipeline.advance_watermark(time_ms.min(999)).await;
        }
        pipeline.subject.set_clock(START_MS + 9_000);
        pipeline.restore_into(Pipeline::new(TTL, query, memory)).await;
        pipeline.advance_watermark(1000).await;
        assert_eq!(Vec::from_iter(pipeline.results.into_keys()), ["1|1000|1|", "1|500|1|"]);
    }
}

#[test]
fn a_join_of_a_table_with_append_only_rows_is_kept_before_a_table_without_a_key() {
    let subject = Subject::of_statements(&format!(
        "{TABLES} {TTL} CREATE MATERIALIZED TABLE m AS SELECT o.id, e.v FROM orders o LEFT JOIN events e ON o.id = e.id;"
    ));
    assert!(subject.graph.operators.iter().all(|operator| !subject.graph.has_ttl(operator)));
}
