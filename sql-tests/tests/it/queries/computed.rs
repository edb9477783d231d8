//! Tests of SQL constructs that no Nexmark query uses, on the Nexmark events.
//!
//! The results must equal those that DataFusion computes in batch mode, including after a crash, a stop and changes of
//! parallelism.

use std::sync::Arc;

use tokio::runtime::Runtime;
use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::nexmark::{BASE_TIME_MS, Events, TABLES, Variables};
use weir_sql_tests::rows::{counted, difference};

const EVENTS: u64 = 6_000;

/// Runs `query`, and compares its final rows with the result of the query `expected`. `columns` declares the output
/// columns.
fn check(columns: &str, query: &str, expected: &str) {
    check_with("", columns, query, expected);
}

fn check_with(settings: &str, columns: &str, query: &str, expected: &str) {
    let variables = Variables {
        events: EVENTS,
        rate: 200,
        base_time_ms: BASE_TIME_MS,
        parallelism: 2,
        push_down: true,
        output: String::new(),
        side_input: String::new(),
    };
    let script = format!(
        "{TABLES} {settings} CREATE TABLE found ({columns}) WITH ('connector' = 'print'); INSERT INTO found {query};"
    );
    let runtime: Runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let legs = [
        vec![Leg::to_the_end(2)],
        vec![
            Leg::killed_at(2, 1_500).with_checkpoints(&[500, 1_000]),
            Leg::stopped_at(3, 2_000).with_checkpoints(&[1_500]),
            Leg::to_the_end(1).with_checkpoints(&[2_500]),
        ],
        // State is spilled, then fits in memory, then is spilled again.
        vec![
            Leg::killed_at(2, 1_500).with_checkpoints(&[300, 500, 1_000]).with_memory(0),
            Leg::stopped_at(3, 2_000).with_checkpoints(&[1_500]),
            Leg::to_the_end(1).with_checkpoints(&[2_500]).with_memory(20_000),
        ],
        // The checkpoint is taken after the end of the input.
        vec![Leg::killed_at(2, u64::MAX).with_checkpoints(&[u64::MAX]), Leg::to_the_end(3)],
    ];
    for legs in legs {
        let output = run(&variables.fill(&script), &legs).unwrap_or_else(|error| panic!("{query}: {error:#?}"));
        let written = output.table("found").expect("a table");
        let found = written.folded().unwrap_or_else(|error| panic!("{query}, {legs:?}: {error:#?}"));
        let computed = runtime.block_on(async {
            Events::generate(&variables).await?.query(expected, &Arc::clone(&written.schema)).await
        });
        let computed = computed.unwrap_or_else(|error| panic!("{expected}: {error:#?}"));
        assert!(computed.num_rows() > 0, "{expected} has no rows to compare with");
        let difference = difference(&counted(&found).expect("texts"), &counted(&computed).expect("texts"));
        assert!(difference.is_none(), "{query}, {legs:?}: {}", difference.unwrap_or_default());
    }
}

/// Returns an expression that sorts a `;`-separated list, because rows from several subtasks arrive in any order.
fn sorted(list: &str) -> String {
    format!("ARRAY_JOIN(ARRAY_SORT(SPLIT({list}, ';')), ';')")
}

#[test]
fn listagg_and_string_agg_concatenate_strings() {
    let all = sorted("LISTAGG(channel, ';') FILTER (WHERE price > 1000)");
    let distinct = sorted("STRING_AGG(DISTINCT channel, ';')");
    check(
        "k BIGINT, a STRING, b STRING",
        &format!("SELECT auction % 20, {all}, {distinct} FROM bid GROUP BY auction % 20"),
        "SELECT auction % 20, string_agg(channel, ';' ORDER BY channel) FILTER (WHERE price > 1000),
            string_agg(DISTINCT channel, ';' ORDER BY channel) FROM bid GROUP BY auction % 20",
    );
}

#[test]
fn retracted_values_are_removed_from_list_aggregates() {
    let latest = "SELECT auction, MAX(channel) AS channel, COUNT(*) AS n FROM bid GROUP BY auction";
    check(
        "k BIGINT, a STRING, b BIGINT, c BIGINT",
        &format!(
            "SELECT auction % 5, {}, COLLECT(n)[2], CAST(CARDINALITY(COLLECT(channel)) AS BIGINT)
             FROM ({latest}) GROUP BY auction % 5",
            sorted("LISTAGG(channel, ';')")
        ),
        &format!(
            "SELECT auction % 5, string_agg(channel, ';' ORDER BY channel), NULLIF(COUNT(*) FILTER (WHERE n = 2), 0),
             COUNT(DISTINCT channel) FROM ({latest}) GROUP BY auction % 5"
        ),
    );
}

#[test]
fn a_multiset_counts_many_values_that_come_and_go() {
    check(
        "k BIGINT, v BIGINT, n INT",
        "SELECT k, v, counts[v] FROM (SELECT auction % 2 AS k, COLLECT(latest) AS counts
            FROM (SELECT auction, MAX(price) % 150 AS latest FROM bid GROUP BY auction) GROUP BY auction % 2)
         CROSS JOIN UNNEST(MAP_KEYS(counts)) AS entries (v)",
        "SELECT auction % 2, latest, COUNT(*)
         FROM (SELECT auction, MAX(price) % 150 AS latest FROM bid GROUP BY auction) GROUP BY auction % 2, latest",
    );
}

#[test]
fn incremental_percentiles_equal_those_of_whole_lists() {
    // A fraction that is not constant needs the whole list, and the filter keeps the two calls from sharing theirs.
    let is_equal = |value: &str, fraction: &str, frequency: &str| {
        format!(
            "PERCENTILE({value}, {fraction}{frequency})
                = PERCENTILE({value}, CASE WHEN k >= 0 THEN {fraction} END{frequency}) FILTER (WHERE price >= 0)"
        )
    };
    let calls = [
        is_equal("price / 7e0", "0.95", ""),
        is_equal("price / 7e0", "0.333", ""),
        is_equal("CAST(bidder AS DECIMAL(12, 2))", "0.7", ", CAST(price % 4 AS INT)"),
    ];
    let latest = "(SELECT auction, MAX(price) AS price, MAX(bidder) AS bidder FROM bid GROUP BY auction)";
    for input in ["bid", latest] {
        check(
            "k BIGINT, twice_median BIGINT, are_equal BOOLEAN",
            &format!(
                "SELECT k, CAST(2 * PERCENTILE(price, 0.5) AS BIGINT), {}
                 FROM (SELECT auction % 2 AS k, price, bidder FROM {input}) GROUP BY k",
                calls.join(" AND ")
            ),
            &format!(
                "SELECT auction % 2, CAST(2 * MEDIAN(CAST(price AS DOUBLE)) AS BIGINT), TRUE FROM {input} GROUP BY auction % 2"
            ),
        );
    }
}

#[test]
fn percentiles_of_frames_are_exact() {
    let rows = "(SELECT auction % 2 AS k, price, `dateTime` FROM bid)";
    let calls = |function: &str, fraction: &str| {
        let call = |filter| format!("CAST(2 * {function}(CAST(price AS DOUBLE){fraction}) {filter} OVER w AS BIGINT)");
        format!("k, price, {}, {}, COUNT(*) OVER w", call(""), call("FILTER (WHERE price % 3 = 0)"))
    };
    for start in ["UNBOUNDED", "INTERVAL '2' SECOND", "INTERVAL '0.1' SECOND"] {
        let window =
            format!("WINDOW w AS (PARTITION BY k ORDER BY `dateTime` RANGE BETWEEN {start} PRECEDING AND CURRENT ROW)");
        check(
            "k BIGINT, price BIGINT, twice_median BIGINT, filtered BIGINT, n BIGINT",
            &format!("SELECT {} FROM {rows} {window}", calls("PERCENTILE", ", 0.5")),
            &format!("SELECT {} FROM {rows} {window}", calls("MEDIAN", "")),
        );
    }
}

#[test]
fn percentiles_of_updating_frames_are_exact() {
    let rows = "(SELECT auction, auction % 2 AS k, MAX(price) AS price FROM bid GROUP BY auction)";
    let call = |function: &str, fraction: &str| {
        format!("CAST(2 * {function}(CAST(price AS DOUBLE){fraction}) OVER w AS BIGINT)")
    };
    for frame in ["UNBOUNDED PRECEDING AND CURRENT ROW", "40 PRECEDING AND 2 FOLLOWING"] {
        let window = format!("WINDOW w AS (PARTITION BY k ORDER BY auction ROWS BETWEEN {frame})");
        check(
            "auction BIGINT, twice_median BIGINT",
            &format!("SELECT auction, {} FROM {rows} {window}", call("PERCENTILE", ", 0.5")),
            &format!("SELECT auction, {} FROM {rows} {window}", call("MEDIAN", "")),
        );
    }
}

#[test]
fn distinct_percentiles_of_frames_equal_those_of_whole_lists() {
    // A fraction that is not constant needs the whole list.
    let query = |fraction: &str| {
        format!(
            "SELECT auction, k, PERCENTILE(DISTINCT price % 50, {fraction}) OVER (PARTITION BY k ORDER BY auction ROWS 60 PRECEDING) AS p
             FROM (SELECT auction, auction % 2 AS k, MAX(price) AS price FROM bid GROUP BY auction)"
        )
    };
    let [incremental, whole] = ["0.3", "CASE WHEN k >= 0 THEN 0.3 END"].map(query);
    check(
        "auction BIGINT, are_equal BOOLEAN",
        &format!("SELECT a.auction, a.p = b.p FROM ({incremental}) a JOIN ({whole}) b ON a.auction = b.auction"),
        "SELECT DISTINCT auction, TRUE FROM bid",
    );
}

#[test]
fn percentiles_are_compared_with_subqueries_and_ranked() {
    let query = |median: &str| {
        format!(
            "SELECT auction % 9, CAST(2 * {median} AS BIGINT), RANK() OVER (ORDER BY {median}) FROM bid GROUP BY auction % 9
             HAVING {median} > (SELECT MIN(price) * 100 FROM bid)"
        )
    };
    for settings in ["", "SET 'table.optimizer.percentile-pushdown-enabled' = 'false';"] {
        let columns = "k BIGINT, twice_median BIGINT, place BIGINT";
        check_with(settings, columns, &query("PERCENTILE(price, 0.5)"), &query("MEDIAN(CAST(price AS DOUBLE))"));
    }
}

#[test]
fn percentiles_of_frames_are_combined_with_further_windows_and_subqueries() {
    let query = |median: &str| {
        format!(
            "SELECT auction, CAST(2 * {median} OVER (PARTITION BY k ORDER BY auction) AS BIGINT),
                    MAX(price) OVER (ORDER BY auction ROWS 5 PRECEDING), RANK() OVER (ORDER BY price), (SELECT MIN(price) FROM bid)
             FROM (SELECT auction, auction % 3 AS k, MAX(price) AS price FROM bid WHERE auction % 8 = 0 GROUP BY auction)"
        )
    };
    for settings in ["", "SET 'table.optimizer.percentile-pushdown-enabled' = 'true';"] {
        let columns = "auction BIGINT, twice_median BIGINT, top BIGINT, place BIGINT, lowest BIGINT";
        check_with(settings, columns, &query("PERCENTILE(price, 0.5)"), &query("MEDIAN(CAST(price AS DOUBLE))"));
    }
}

#[test]
fn mini_batches_do_not_change_the_final_result() {
    let query = "SELECT n, COUNT(*), MAX(top) FROM (SELECT COUNT(*) AS n, MAX(price) AS top FROM bid GROUP BY bidder) GROUP BY n";
    let fixed = "SET 'table.exec.mini-batch.enabled' = 'true'; SET 'table.exec.mini-batch.allow-latency' = '1 h';";
    let sized = format!("{fixed} SET 'table.exec.mini-batch.size' = '700';");
    for settings in [fixed, &sized, "SET 'table.exec.mini-batch.enabled' = 'false';"] {
        check_with(settings, "n BIGINT, bidders BIGINT, top BIGINT", query, query);
    }
}

#[test]
fn distinct_counts_follow_a_window_that_slides_in_small_steps() {
    let calls = "COUNT(DISTINCT bidder), COUNT(DISTINCT bidder) FILTER (WHERE price > 100000), COUNT(DISTINCT channel), MAX(price)";
    check(
        "closed TIMESTAMP(3), k BIGINT, a BIGINT, b BIGINT, c BIGINT, top BIGINT",
        &format!(
            "SELECT window_end, auction % 40, {calls}
             FROM TABLE(HOP(TABLE bid, DESCRIPTOR(`dateTime`), INTERVAL '1' SECOND, INTERVAL '6' SECOND))
             GROUP BY window_start, window_end, auction % 40"
        ),
        &format!(
            "SELECT to_timestamp_millis((ms / 1000 + step) * 1000), auction % 40, {calls}
             FROM bid, (VALUES (1), (2), (3), (4), (5), (6)) AS steps (step) GROUP BY ms / 1000 + step, auction % 40"
        ),
    );
}

#[test]
fn windowed_listagg_contains_the_rows_of_each_window() {
    let list = sorted("LISTAGG(DISTINCT channel, ';')");
    check(
        "opened TIMESTAMP(3), a STRING, b BIGINT",
        &format!(
            "SELECT window_start, {list}, CHAR_LENGTH(LISTAGG(channel))
             FROM TABLE(TUMBLE(TABLE bid, DESCRIPTOR(`dateTime`), INTERVAL '10' SECOND)) GROUP BY window_start, window_end"
        ),
        "SELECT to_timestamp_millis(ms / 10000 * 10000), string_agg(DISTINCT channel, ';' ORDER BY channel),
            SUM(character_length(channel)) + COUNT(*) - 1 FROM bid GROUP BY ms / 10000",
    );
}

#[test]
fn joined_rows_are_grouped_and_ranked_within_their_window() {
    let counts = |by: &str| {
        format!(
            "(SELECT window_start AS s, window_end AS e, {by} % 20 AS k, COUNT(*) AS n FROM \
            TABLE(TUMBLE(TABLE bid, DESCRIPTOR(`dateTime`), INTERVAL '10' SECOND)) \
            GROUP BY window_start, window_end, {by} % 20)"
        )
    };
    let expected = |by: &str| {
        format!("(SELECT ms / 10000 AS s, {by} % 20 AS k, COUNT(*) AS n FROM bid GROUP BY ms / 10000, {by} % 20)")
    };
    // Unmatched rows are emitted when their window ends.
    let on = "a.k = b.k AND a.n > b.n";
    check(
        "opened TIMESTAMP(3), pairs BIGINT, total BIGINT",
        &format!(
            "SELECT a.s, COUNT(*), SUM(b.n) FROM {} a LEFT JOIN {} b ON a.s = b.s AND a.e = b.e AND {on} \
            GROUP BY a.s, a.e",
            counts("auction"),
            counts("bidder")
        ),
        &format!(
            "SELECT to_timestamp_millis(a.s * 10000), COUNT(*), SUM(b.n) FROM {} a LEFT JOIN {} b \
            ON a.s = b.s AND {on} GROUP BY a.s",
            expected("auction"),
            expected("bidder")
        ),
    );
    let first = |rows: String, window: &str| {
        format!(
            "SELECT k, n FROM (SELECT k, n, ROW_NUMBER() OVER (PARTITION BY {window} ORDER BY n DESC, k) AS place \
            FROM ({rows})) WHERE place <= 3"
        )
    };
    check(
        "k BIGINT, n BIGINT",
        &first(
            format!(
                "SELECT a.s, a.e, a.k, a.n FROM {} a JOIN {} b ON a.s = b.s AND a.e = b.e AND {on}",
                counts("auction"),
                counts("bidder")
            ),
            "s, e",
        ),
        &first(
            format!(
                "SELECT a.s, a.k, a.n FROM {} a JOIN {} b ON a.s = b.s AND {on}",
                expected("auction"),
                expected("bidder")
            ),
            "s",
        ),
    );
}

#[test]
fn rows_are_kept_with_a_column_that_has_no_type() {
    let latest = |rows: &str| {
        format!(
            "SELECT auction, price, nothing
             FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY auction ORDER BY price DESC) AS place FROM ({rows}))
             WHERE place <= 2"
        )
    };
    let query = latest("SELECT auction, price, NULL AS nothing FROM bid");
    check("auction BIGINT, price BIGINT, nothing STRING", &query, &query);
}

#[test]
fn over_aggregates_cover_preceding_rows() {
    let over = |time: &str| {
        let frame = "ROWS BETWEEN 2 PRECEDING AND CURRENT ROW";
        format!("SELECT auction, price, SUM(price) OVER (PARTITION BY auction ORDER BY {time} {frame}) FROM bid")
    };
    check("auction BIGINT, price BIGINT, total BIGINT", &over("`dateTime`"), &over("ms"));
}

#[test]
fn rows_of_both_or_of_one_relation_are_left() {
    let even = "SELECT bidder FROM bid WHERE auction % 2 = 0";
    let odd = "SELECT bidder FROM bid WHERE auction % 3 = 0";
    for op in ["INTERSECT", "EXCEPT"] {
        let query = format!("{even} {op} {odd}");
        check("bidder BIGINT", &query, &query);
    }
    // The `ALL` variants respect the number of duplicates.
    let numbered = |query: &str| format!("SELECT bidder, ROW_NUMBER() OVER (PARTITION BY bidder) AS n FROM ({query})");
    let one = numbered(even);
    let other = numbered(odd);
    for (op, kind) in [("INTERSECT", "SEMI"), ("EXCEPT", "ANTI")] {
        check(
            "bidder BIGINT",
            &format!("{even} {op} ALL {odd}"),
            &format!(
                "SELECT a.bidder FROM ({one}) a LEFT {kind} JOIN ({other}) b ON a.bidder = b.bidder AND a.n = b.n"
            ),
        );
    }
}

#[test]
fn rows_that_change_are_compared_as_they_are() {
    let counts = |of: &str| format!("SELECT {of} % 7 AS k, COUNT(*) AS n FROM bid GROUP BY {of} % 7");
    for op in ["INTERSECT", "EXCEPT"] {
        let query =
            format!("SELECT k, n % 5 FROM ({}) {op} SELECT k, n % 5 FROM ({})", counts("auction"), counts("bidder"));
        check(
            "k BIGINT, n BIGINT",
            &format!("{query} UNION ALL SELECT 0, 0"),
            &format!("{query} UNION ALL SELECT 0, 0"),
        );
    }
}

#[test]
fn lag_returns_values_of_earlier_rows() {
    let before = |time: &str| {
        let over = format!("OVER (PARTITION BY bidder ORDER BY {time})");
        format!("SELECT bidder, price, LAG(price) {over}, LAG(price, 3, 0) {over} FROM bid")
    };
    check("bidder BIGINT, price BIGINT, a BIGINT, b BIGINT", &before("`dateTime`"), &before("ms"));
}

#[test]
fn all_frames_of_a_query_put_ties_in_the_same_order() {
    // Each pair of neighbours is seen once by LAG and once by LEAD, so the two sums are equal only if the orders are.
    let checksum = |first: &str, second: &str, place: &str| format!("SUM(MOD({first} * 7 + {second}, 1009) * {place})");
    let difference = format!("{} - {}", checksum("earlier", "id", "place"), checksum("id", "later", "(place + 1)"));
    for rows in
        ["(SELECT id, seller AS v FROM auction)", "(SELECT auction AS id, MAX(price) AS v FROM bid GROUP BY auction)"]
    {
        let window = "PARTITION BY id % 2 ORDER BY v % 5";
        let neighbours = format!(
            "SELECT id, LAG(id) OVER ({window}) AS earlier, LEAD(id) OVER ({window}) AS later,
               COUNT(*) OVER ({window} ROWS UNBOUNDED PRECEDING) AS place FROM {rows}"
        );
        check(
            "n BIGINT, difference BIGINT",
            &format!("SELECT COUNT(*), {difference} FROM ({neighbours})"),
            &format!("SELECT COUNT(*), CAST(0 AS BIGINT) FROM {rows}"),
        );
    }
}

#[test]
fn a_subquery_of_one_row_is_a_value() {
    check(
        "auction BIGINT, price BIGINT",
        "SELECT auction, price FROM bid WHERE price > 4 * (SELECT AVG(price) FROM bid)",
        "SELECT auction, price FROM bid WHERE price > 4 * (SELECT SUM(price) / COUNT(*) FROM bid)",
    );
    check(
        "category BIGINT, n BIGINT, least BIGINT, alls BIGINT",
        "SELECT category, COUNT(*), (SELECT MIN(price) FROM bid), (SELECT COUNT(*) FROM auction WHERE id < 0)
         FROM auction GROUP BY category HAVING COUNT(*) > (SELECT COUNT(*) / 6 FROM auction)",
        "SELECT category, COUNT(*), (SELECT MIN(price) FROM bid), 0
         FROM auction GROUP BY category HAVING COUNT(*) > (SELECT COUNT(*) / 6 FROM auction)",
    );
}

#[test]
fn a_correlated_scalar_subquery_has_a_value_for_each_outer_row() {
    check(
        "id BIGINT, bids BIGINT, greatest BIGINT",
        "SELECT a.id, (SELECT COUNT(*) FROM bid WHERE auction = a.id), (SELECT MAX(b.price) FROM bid b WHERE b.auction = a.id)
         FROM auction a",
        "SELECT a.id, COUNT(b.price), MAX(b.price) FROM auction a LEFT JOIN bid b ON b.auction = a.id GROUP BY a.id",
    );
    check(
        "auction BIGINT, price BIGINT",
        "SELECT auction, price FROM bid b WHERE price = (SELECT MAX(price) FROM bid WHERE auction = b.auction)",
        "SELECT b.auction, b.price FROM bid b JOIN (SELECT auction, MAX(price) AS most FROM bid GROUP BY auction) m
            ON b.auction = m.auction AND b.price = m.most",
    );
    check(
        "id BIGINT, seller STRING",
        "SELECT id, (SELECT name FROM person p WHERE p.id = a.seller) FROM auction a",
        "SELECT a.id, p.name FROM auction a LEFT JOIN person p ON p.id = a.seller",
    );
}

#[test]
fn a_second_row_of_a_subquery_that_is_a_value_fails_the_job() {
    let script = "CREATE TABLE found (n INT) WITH ('connector' = 'print');
        INSERT INTO found SELECT n + (SELECT m FROM (VALUES (1), (2)) AS v (m)) FROM (VALUES (5), (6)) AS w (n);";
    let error = run(script, &[Leg::to_the_end(1)]).expect_err("a second row");
    let said = format!("{} {}", error.message, error.detail.unwrap_or_default());
    assert!(said.contains("a scalar subquery must return at most one row, not 2"), "{said}");
}

#[test]
fn a_key_of_rollup_is_aggregated_within_windows() {
    let key = "auction % 5";
    let of_window = |by: &str| {
        format!("SELECT to_timestamp_millis(ms / 10000 * 10000), SUM({key}) FROM bid GROUP BY ms / 10000{by}")
    };
    check(
        "opened TIMESTAMP(3), total BIGINT",
        &format!(
            "SELECT window_start, SUM({key}) FROM TABLE(TUMBLE(TABLE bid, DESCRIPTOR(`dateTime`), INTERVAL '10' SECOND))
             GROUP BY window_start, window_end, ROLLUP ({key})"
        ),
        &format!("{} UNION ALL {}", of_window(&format!(", {key}")), of_window("")),
    );
}

#[test]
fn rows_are_grouped_by_doubles() {
    let query =
        "SELECT half, COUNT(*), MAX(price) FROM (SELECT CAST(auction % 7 AS DOUBLE) / 2 AS half, price FROM bid)
        GROUP BY half";
    check("half DOUBLE, n BIGINT, most BIGINT", query, query);
}
