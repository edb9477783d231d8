//! Tests of the optimiser: join order, join keys and filter pushdown.

use std::collections::BTreeSet;

use weir_sql::{Joins, PlanContext, Planned, plan};
use weir_types::graph::{Operator, OperatorSpec};

/// `sale` refers to `shop` and `item`, `shop` and `buyer` to `land`; `x`, `y` and `z` have no keys.
fn planned(script: &str, joins: Joins) -> Planned {
    let tables = [
        ("sale", "id INT, shop INT, item INT, buyer INT, n INT, PRIMARY KEY (id) NOT ENFORCED"),
        ("shop", "id INT, land INT, PRIMARY KEY (id) NOT ENFORCED"),
        ("item", "id INT, name STRING, PRIMARY KEY (id) NOT ENFORCED"),
        ("land", "id INT, name STRING, PRIMARY KEY (id) NOT ENFORCED"),
        ("buyer", "id INT, land INT"),
        ("x", "a INT, b INT, s STRING"),
        ("y", "a INT, b INT, s STRING"),
        ("z", "a INT, b INT, s STRING"),
    ];
    let declared = |(name, columns)| {
        format!("CREATE TABLE {name} ({columns}) WITH ('connector' = 'stream-store', 'stream' = 's/{name}');")
    };
    plan(&format!("{}{script};", tables.map(declared).concat()), &PlanContext { joins, ..PlanContext::default() })
        .unwrap()
}

/// Returns the join order section of EXPLAIN.
fn order(script: &str) -> Vec<String> {
    let explain = planned(script, Joins::Anew).explain;
    let lines = explain.split_once("Join order:\n").unwrap_or_default().1.lines();
    lines.map(|line| line.split_once("] ").unwrap().1.to_owned()).collect()
}

fn joins(script: &str) -> Vec<String> {
    let operators = planned(script, Joins::Anew).graph.unwrap().operators.into_iter();
    operators.map(|operator| operator.name).filter(|name| name.contains("Join")).collect()
}

/// Returns each filter, prefixed with its input table or operator.
fn filters(script: &str) -> Vec<String> {
    let graph = planned(script, Joins::Anew).graph.unwrap();
    let filter = |operator: &Operator| {
        let OperatorSpec::Calc(calc) = &operator.spec else { return None };
        let input = graph.operator(graph.inputs(operator.id).next()?.from)?;
        Some(format!("{}: {}", input.name, calc.predicate.as_ref()?.text))
    };
    graph.operators.iter().filter_map(filter).collect()
}

fn uids(script: &str, joins: Joins) -> BTreeSet<String> {
    planned(script, joins).graph.unwrap().operators.into_iter().filter_map(|operator| operator.uid).collect()
}

fn pairs(script: &str) -> Vec<String> {
    planned(script, Joins::Anew).warnings.into_iter().filter(|said| said.contains("cross join")).collect()
}

const APART: &str = "SELECT x.s, y.s AS t FROM x, y, z WHERE x.a = z.a AND y.b = z.b";

#[test]
fn join_order_avoids_cross_joins_of_unconnected_relations() {
    let first = "the first in the script that equalities tie together";
    assert_eq!(order(APART), [format!("(x) with (z): {first}"), format!("(x, z) with (y): {first}")]);
    assert_eq!(joins(APART), ["InnerJoin on a = a", "InnerJoin on b = b"]);
    let in_view = "SELECT s FROM (SELECT x.a, y.b, x.s FROM x, y) AS v, z WHERE v.a = z.a AND v.b = z.b AND v.s = 'k'";
    assert_eq!(joins(&in_view.replace("SELECT s", "SELECT z.s")), joins(APART));
}

#[test]
fn join_order_prefers_unique_keys_and_then_filtered_relations() {
    let query = "SELECT n FROM sale, item, shop, land WHERE item = item.id AND shop = shop.id AND land = land.id";
    assert_eq!(
        order(&format!("{query} AND land.name = 'Peru'")),
        [
            "(shop) with (land): by a unique key of the right rows, which are filtered",
            "(sale) with (shop, land): by a unique key of the right rows, which are filtered",
            "(sale, shop, land) with (item): by a unique key of the right rows",
        ]
    );
    assert_eq!(
        order(&format!("{query} AND item.name = 'ink'"))[0],
        "(sale) with (item): by a unique key of the right rows, which are filtered"
    );
}

#[test]
fn a_table_that_is_known_to_be_small_is_joined_first() {
    let first = |rows: [u32; 2]| {
        let table = |name: &str, rows: u32| {
            format!(
                "CREATE TABLE {name} (id INT, PRIMARY KEY (id) NOT ENFORCED) WITH ('connector' = 'datagen', 'number-of-rows' = '{rows}');"
            )
        };
        let steps = order(&format!(
            "{}{} SELECT a FROM x, p, q WHERE a = p.id AND b = q.id",
            table("p", rows[0]),
            table("q", rows[1])
        ));
        steps[0].split_once(':').unwrap().0.to_owned()
    };
    assert_eq!([[10, 900], [900, 10]].map(first), ["(x) with (p)", "(x) with (q)"]);
}

#[test]
fn rows_that_only_refer_to_the_same_are_not_paired() {
    let query = "SELECT n FROM land, buyer, sale, shop \
        WHERE buyer.land = land.id AND shop.land = buyer.land AND buyer = buyer.id AND sale.n = shop.id + shop.land";
    let sides = |step: &String| step.split_once(':').unwrap().0.to_owned();
    assert_eq!(
        order(query).iter().map(sides).collect::<Vec<_>>(),
        ["(land) with (shop)", "(land, shop) with (sale)", "(land, sale, shop) with (buyer)"]
    );
}

#[test]
fn transitive_equality_becomes_a_join_key() {
    let query = "SELECT x.s FROM x, y, land WHERE x.a = y.a AND y.a = land.id AND x.b < y.b";
    assert_eq!(order(query)[0], "(x) with (land): by a unique key of the right rows");
    assert_eq!(joins(query)[0], "InnerJoin on a = id");
}

#[test]
fn all_pairs_are_remarked_on_where_the_query_asks_for_them() {
    let said = "no equality or range condition joins x with y: this is a cross join with parallelism 1";
    assert_eq!(pairs("SELECT x.a FROM x, y"), [said]);
    assert_eq!(pairs("SELECT x.a FROM x, y WHERE x.a = y.a OR x.b <> y.b"), [said]);
    for query in [
        APART,
        "SELECT x.a FROM x, y WHERE x.a BETWEEN y.a AND y.b",
        "SELECT x.a FROM x, y WHERE x.a = y.a OR x.b = y.b",
        "SELECT x.a FROM x, y WHERE x.a IN (y.a, y.b)",
        "SELECT a, (SELECT MAX(b) FROM y) FROM x",
        "SELECT a FROM x, (VALUES (1), (2)) AS v (k)",
        "SELECT a FROM x WHERE a NOT IN (SELECT a FROM y) AND b <> ALL (SELECT b FROM z) AND b > ALL (SELECT a FROM z)",
        "SELECT a, a IN (SELECT a FROM y), b > ANY (SELECT b FROM z), EXISTS (SELECT 1 FROM z) FROM x",
        "SELECT a FROM x WHERE (a, b) NOT IN (SELECT a, b FROM y) AND (a, b, s) NOT IN (SELECT a, b, s FROM z)",
        "SELECT a, (a, b) IN (SELECT a, b FROM y) FROM x",
        "SELECT (SELECT SUM(y.b) FROM y WHERE y.a = x.a AND y.b <= x.b) FROM x",
    ] {
        assert_eq!(pairs(query), [""; 0], "{query}");
    }
}

#[test]
fn keys_are_found_in_any_condition() {
    for (condition, key) in [
        ("(x.a = y.a AND x.b = 1) OR (y.b = 2 AND y.a = x.a)", "a = a"),
        ("x.a = y.a OR (x.a = y.a AND x.b = y.b)", "a = a"),
        ("x.a = y.a OR (y.a IS NULL AND x.a IS NULL)", "a = a"),
        ("x.a IS NOT DISTINCT FROM y.a", "a = a"),
        ("(CAST(x.s AS INT) = y.a AND x.b = 1) OR (CAST(x.s AS INT) = y.a AND y.b = 2)", "$f1 = a"),
    ] {
        for kind in ["Inner", "Left", "Full"] {
            let found = joins(&format!("SELECT y.b FROM x {kind} JOIN y ON {condition}"));
            assert_eq!(found, [format!("{kind}Join on {key}")], "{condition}");
        }
    }
    assert_eq!(joins("SELECT b FROM (SELECT x.a, y.a AS c, x.b FROM x, y) WHERE a = c"), ["InnerJoin on a = a"]);
}

#[test]
fn rows_that_are_compared_with_a_value_learn_only_whether_that_holds() {
    let outputs = |query: &str| {
        let operators = planned(query, Joins::Anew).graph.unwrap().operators.into_iter();
        let columns =
            |operator: &Operator| operator.schema.fields().iter().map(|field| field.name().clone()).collect::<Vec<_>>();
        let joins = operators.filter(|operator| operator.name.contains("Join"));
        joins.map(|join| format!("{} [{}]", join.name, columns(&join).join(" "))).collect::<Vec<_>>()
    };
    assert_eq!(outputs("SELECT CASE WHEN a > (SELECT AVG(a) FROM y) THEN s END FROM x"), ["LeftJoin [s $there]"]);
    assert_eq!(outputs("SELECT s FROM x WHERE b = 1 OR 2 * (SELECT AVG(a) FROM y) < a"), ["LeftJoin [b s $there]"]);
    let wide =
        "SELECT s FROM x WHERE CAST(a AS DECIMAL(38, 2)) > (SELECT SUM(CAST(a AS DECIMAL(15, 2))) * 0.0001 FROM y)";
    assert_eq!(outputs(wide), ["InnerJoin [s]"]);
}

#[test]
fn filters_on_keys_are_pushed_below_stateful_operators() {
    let grouped = "SELECT * FROM (SELECT a, COUNT(*) AS n FROM x GROUP BY a)";
    assert_eq!(
        filters(&format!("{grouped} WHERE a > 5 AND n > 1")),
        ["Source(x): a > 5", "GroupAggregate by a: n > 1"]
    );
    assert_eq!(filters("SELECT a FROM x GROUP BY a, b HAVING b = 1"), ["Source(x): b = 1"]);
    // Each grouping set aggregates rows of all keys.
    assert_eq!(filters("SELECT a FROM x GROUP BY ROLLUP (a) HAVING a = 1"), ["GroupAggregate by a, $set: a = 1"]);
    let ranked =
        "SELECT * FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY a ORDER BY b) AS place FROM x) WHERE place = 1";
    assert_eq!(filters(&format!("{ranked} AND a = 2 AND b = 3"))[0], "Source(x): a = 2");
    // The view's other consumer needs all groups.
    let twice = format!("CREATE VIEW v AS {grouped}; SELECT a FROM v WHERE a > 5 UNION ALL SELECT a FROM v");
    assert_eq!(filters(&twice), ["GroupAggregate by a: a > 5"]);
}

#[test]
fn filters_propagate_across_equalities_unless_unmatched_rows_are_preserved() {
    let all = ["Source(x): a > 5", "Source(y): a > 5", "Source(z): b > 5"];
    assert_eq!(filters("SELECT x.s FROM x, y, z WHERE x.a = y.a AND y.a = z.b AND x.a > 5"), all);
    assert_eq!(filters("SELECT x.s FROM x, y, z WHERE x.a = y.a AND y.a = z.b AND z.b > 5"), all);
    assert_eq!(filters("SELECT x.s FROM x LEFT JOIN y ON x.a = y.a WHERE x.a > 5"), all[..2]);
    assert_eq!(filters("SELECT x.s FROM x LEFT JOIN y ON x.a = y.a AND y.a > 5"), all[1..2]);
    assert_eq!(filters("SELECT s, (SELECT MAX(b) FROM y WHERE y.a = x.a) FROM x WHERE a > 5"), all[..2]);
    let either = "SELECT x.s FROM x, y WHERE x.a = y.a AND ((x.b = 1 AND y.b = 2) OR (x.b = 3 AND y.b = 4))";
    assert_eq!(filters(either), ["Source(x): b IN (1, 3)", "Source(y): b IN (2, 4)"]);
}

#[test]
fn fallible_expressions_are_not_reordered_before_earlier_joins() {
    let query = "SELECT n FROM x JOIN sale ON x.a = sale.n JOIN land ON CAST(x.s AS INT) = land.id";
    assert!(order(query)[0].starts_with("(x) with (sale)"), "{:?}", order(query));
}

#[test]
fn a_hint_or_an_option_sets_the_order() {
    let hinted = APART.replace("SELECT", "SELECT /*+ JOIN_ORDER(z, y) */");
    assert_eq!(joins(&hinted), ["InnerJoin on b = b", "InnerJoin on a = a"]);
    assert_eq!(order(&hinted), ["as JOIN_ORDER(z, y) says"; 2]);
    let as_written = ["InnerJoin", "InnerJoin on a = a, b = b"];
    assert_eq!(joins(&APART.replace("SELECT", "SELECT /*+ JOIN_ORDER(x, y, z) */")), as_written);
    assert_eq!(joins(&format!("SET 'table.optimizer.join-reorder-enabled' = 'false'; {APART}")), as_written);
}

#[test]
fn joins_in_the_order_of_the_script_keep_their_uids_and_no_other_order_has_them() {
    let query = "SELECT p.s FROM x AS p, x AS q, x AS r WHERE p.a = q.a AND p.a = r.a AND q.b = 1";
    assert_eq!(uids(query, Joins::Anew), uids(query, Joins::AsWritten));
    let other = uids(&query.replace("SELECT", "SELECT /*+ JOIN_ORDER(p, r) */"), Joins::Anew);
    // The source and the sink.
    assert_eq!(other.intersection(&uids(query, Joins::Anew)).count(), 2);
}

#[test]
fn a_snapshot_shows_the_order_that_its_job_had() {
    let query = "SELECT n FROM sale, item, shop WHERE item = item.id AND shop = shop.id";
    let [by_item, by_shop] = ["item.name = 'ink'", "shop.land = 1"].map(|filter| format!("{query} AND {filter}"));
    assert_ne!(uids(&by_item, Joins::Anew), uids(&by_shop, Joins::Anew));
    for (before, after) in [(&by_item, &by_shop), (&by_shop, &by_item)] {
        let held = uids(before, Joins::Anew);
        assert_eq!(uids(after, Joins::Like(held.clone())), held);
    }
}

#[test]
fn views_that_are_joined_with_themselves_are_planned_once() {
    let view =
        |at: usize| format!("CREATE VIEW v{} AS SELECT p.a FROM v{at} AS p, v{at} AS q WHERE p.a = q.a;", at + 1);
    let script =
        format!("CREATE VIEW v0 AS SELECT a FROM x; {} SELECT a FROM v12", (0..12).map(view).collect::<String>());
    assert_eq!(joins(&script).len(), 12);
}

#[test]
fn sizes_that_sources_tell_decide_between_joins_by_keys() {
    let declared = |name| {
        format!(
            "CREATE TABLE {name} (id INT, next INT, PRIMARY KEY (id) NOT ENFORCED) WITH ('connector' = 'stream-store', 'stream' = 's/{name}');"
        )
    };
    let tables = ["a", "b", "c"].map(declared).concat();
    let weighed = |query: &str| plan(&format!("{tables}{query}"), &PlanContext::default()).unwrap().weighed;
    assert_eq!(weighed("SELECT a.id FROM a, b WHERE a.next = b.id;").len(), 0);
    let query = "SELECT a.id FROM a, b, c WHERE a.next = b.id AND b.next = c.id;";
    let first = |rows: [u64; 3]| {
        let sizes = weighed(query).into_keys().zip(rows).collect();
        let explain =
            plan(&format!("{tables}{query}"), &PlanContext { sizes, ..PlanContext::default() }).unwrap().explain;
        explain.split_once("Join order:\n").unwrap().1.split([']', ':']).nth(1).unwrap().trim().to_owned()
    };
    assert_eq!(first([1_000_000, 1_000, 1_000]), "(b) with (c)");
    assert_eq!(first([10, 1_000_000, 1_000]), "(a) with (b)");
}

#[test]
fn partition_pruning_considers_the_filters_of_all_readers() {
    let chosen = |rest: &str, option: &str, query: &str| {
        let table = format!(
            "CREATE TABLE f (n INT, ts TIMESTAMP(3), d INT{rest}) PARTITIONED BY (d) WITH ('connector' = 'filesystem', 'path' = '/f', 'format' = 'json'{option});"
        );
        let explain = planned(&format!("{table}{query}"), Joins::Anew).explain;
        explain.lines().find_map(|line| line.trim().strip_prefix("only files with: ").map(str::to_owned))
    };
    let one = "SELECT n FROM f WHERE d = 1 AND n > 0";
    assert_eq!(chosen("", "", one).unwrap(), "CAST(d AS INT) = 1");
    let two = chosen("", "", &format!("{one} UNION ALL SELECT n FROM f WHERE d > 5"));
    assert_eq!(two.unwrap(), "(CAST(d AS INT) = 1) OR (CAST(d AS INT) > 5)");
    for other in ["", " WHERE d = 2 OR n = 2", " WHERE d < RAND()"] {
        assert_eq!(chosen("", "", &format!("{one} UNION ALL SELECT n FROM f{other}")), None, "{other}");
    }
    let timed = ", WATERMARK FOR ts AS ts";
    let endless = ", 'source.monitor-interval' = '1 s'";
    assert!(chosen(timed, "", one).is_some() && chosen("", endless, one).is_some());
    assert_eq!(chosen(timed, endless, one), None);
}

#[test]
fn source_reports_keys_and_selectivity_for_each_kind_of_row() {
    let script = |options: &str| {
        format!(
            "CREATE TABLE events (event_type INT, person ROW<id BIGINT>, auction ROW<seller BIGINT>, bid ROW<bidder BIGINT>)
             WITH ('connector' = 'nexmark'{options});
             CREATE VIEW p AS SELECT person.id FROM events WHERE event_type = 0;
             CREATE VIEW a AS SELECT auction.seller FROM events WHERE event_type = 1;
             CREATE VIEW b AS SELECT bid.bidder FROM events WHERE event_type = 2;
             SELECT * FROM b JOIN p ON id = bidder JOIN a ON seller = id"
        )
    };
    let is_first_of_bids = |joins: Vec<String>| joins[0].contains("bidder");
    assert!(!is_first_of_bids(joins(&script(""))));
    assert!(is_first_of_bids(joins(&script(", 'auction.proportion' = '99'"))));

    let written = uids(&script(""), Joins::AsWritten);
    assert_ne!(uids(&script(""), Joins::Anew), written);
    assert_eq!(uids(&script(""), Joins::Like(written.clone())), written);
}
