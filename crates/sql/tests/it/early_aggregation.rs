//! Tests which aggregations run before their joins, and that edits elsewhere keep their state.

use std::collections::BTreeSet;

use weir_sql::{PlanContext, Planned, plan};
use weir_types::graph::{JobGraph, OperatorSpec};

const ENABLED: &str = "SET 'table.optimizer.aggregate-before-join-enabled' = 'true';";
const JOINED: &str = "FROM sale s JOIN shop p ON s.shop = p.id";

/// `sale` and `fixed_shop` are append-only. `shop` is a changelog, and `land` has upserts.
fn planned(script: &str) -> weir_types::Result<Planned> {
    let sale =
        "id INT PRIMARY KEY NOT ENFORCED, shop INT, n INT, price DECIMAL(10, 2), wide DECIMAL(38, 2), weight DOUBLE";
    let shop = "id INT PRIMARY KEY NOT ENFORCED, land INT";
    let declare = |(name, columns, options)| {
        format!("CREATE TABLE {name} ({columns}) WITH ('connector' = 'stream-store', 'stream' = 's/{name}'{options});")
    };
    let tables = [
        ("sale", sale, ""),
        ("shop", shop, ", 'format' = 'debezium-json'"),
        ("fixed_shop", shop, ""),
        ("keyless_shop", "id INT, land INT", ""),
        ("land", "id INT PRIMARY KEY NOT ENFORCED, name STRING", ", 'changelog.mode' = 'upsert'"),
    ];
    plan(&format!("{}{script}", tables.map(declare).concat()), &PlanContext::default())
}

/// Lists the aggregations and joins of a plan in topological order.
fn operators(graph: &JobGraph) -> String {
    let kind = |spec: &OperatorSpec| match spec {
        OperatorSpec::GroupAggregate(_) => Some("group"),
        OperatorSpec::Join(_) => Some("join"),
        _ => None,
    };
    Vec::from_iter(graph.operators.iter().filter_map(|operator| kind(&operator.spec))).join(" ")
}

/// Returns the operators of a query, and whether its aggregation is reported to stay after the join.
fn outcome(query: &str) -> (String, bool) {
    let planned = planned(&format!("{ENABLED} {query}")).unwrap();
    let is_reported = planned.warnings.iter().any(|warning| warning.contains("cannot run before its join"));
    (operators(&planned.graph.unwrap()), is_reported)
}

#[test]
fn rows_that_refer_to_a_unique_key_are_aggregated_before_the_join() {
    for query in [
        format!("SELECT p.land, COUNT(*), SUM(s.n * s.price), AVG(s.n), MAX(s.weight) {JOINED} GROUP BY p.land"),
        format!("SELECT s.shop, COUNT(*) FILTER (WHERE s.n > 1) {JOINED} WHERE s.price > 5 GROUP BY s.shop"),
        format!("SELECT p.land, SUM(CAST(s.id AS DECIMAL(38, 0))) {JOINED} GROUP BY ROLLUP (p.land)"),
        "SELECT p.id, COUNT(*), SUM(s.n) FROM shop p LEFT JOIN sale s ON s.shop = p.id GROUP BY p.id".to_owned(),
        "SELECT l.name, COUNT(*) FROM sale s JOIN land l ON s.shop = l.id GROUP BY l.name".to_owned(),
        "SELECT COUNT(*) FROM sale s JOIN fixed_shop p ON s.shop = p.id".to_owned(),
        "SELECT SUM(n) FROM sale WHERE shop IN (SELECT id FROM shop)".to_owned(),
    ] {
        assert_eq!(outcome(&query), ("group join group".to_owned(), false), "{query}");
        assert_eq!(operators(&planned(&query).unwrap().graph.unwrap()), "join group", "{query}");
    }
    let chain = format!("SELECT l.name, SUM(s.n) {JOINED} LEFT JOIN land l ON p.land = l.id GROUP BY l.name");
    assert_eq!(outcome(&chain).0, "group join join group");
}

#[test]
fn an_aggregation_stays_after_the_join_if_its_result_or_its_cost_could_suffer() {
    let with_call = |call: &str| format!("SELECT p.land, {call} {JOINED} GROUP BY p.land");
    for query in [
        with_call("COUNT(DISTINCT s.n)"),
        with_call("LAST_VALUE(s.n)"),
        with_call("SUM(s.weight)"),
        with_call("SUM(s.wide)"),
        with_call("SUM(s.n * p.land)"),
        with_call("SUM(100 / s.n)"),
        with_call("SUM(p.land)"),
        format!("SELECT s.n, COUNT(*) {JOINED} GROUP BY s.n"),
        format!("SELECT COUNT(*) {JOINED} AND s.n > p.land"),
        format!("SELECT COUNT(*) {JOINED} WHERE RAND() < 0.5"),
        "SELECT SUM(COALESCE(s.n, 1)) FROM shop p LEFT JOIN sale s ON s.shop = p.id".to_owned(),
        "SELECT COUNT(*) FROM sale s JOIN shop p ON s.id = p.id".to_owned(),
        "SELECT COUNT(*) FROM sale s JOIN keyless_shop p ON s.shop = p.id".to_owned(),
    ] {
        assert_eq!(outcome(&query), ("join group".to_owned(), true), "{query}");
    }
}

#[test]
fn settings_and_other_statements_do_not_affect_the_state_of_an_early_aggregation() {
    let uids = |before: &str| -> BTreeSet<String> {
        let script = format!(
            "{ENABLED} CREATE VIEW joined AS SELECT p.land, s.n {JOINED};
             CREATE TABLE results (k INT, n INT) WITH ('connector' = 'blackhole');
             CREATE TABLE others (k INT, n INT) WITH ('connector' = 'blackhole');
             {before} INSERT INTO results SELECT land, SUM(n) FROM joined GROUP BY land;"
        );
        planned(&script).unwrap().graph.unwrap().operators.into_iter().filter_map(|operator| operator.uid).collect()
    };
    let alone = uids("");
    for before in [
        "SET 'table.exec.state.watermark-cleanup' = 'true';",
        "INSERT INTO others SELECT * FROM joined;",
        "INSERT INTO others SELECT shop, SUM(n) FROM sale WHERE n > 1 GROUP BY shop;",
    ] {
        assert!(alone.is_subset(&uids(before)), "{before}");
    }
}

#[test]
fn unaligned_checkpoints_are_rejected() {
    let unaligned = "SET 'execution.checkpointing.unaligned.enabled' = 'true';";
    let error = planned(&format!("{unaligned} {ENABLED} SELECT COUNT(*) {JOINED}")).map(drop).unwrap_err();
    assert!(error.message.contains("cannot be combined with unaligned checkpoints"), "{error}");
}

#[test]
fn a_state_ttl_is_rejected() {
    for query in [
        format!("SET 'table.exec.state.ttl' = '1 d'; SELECT COUNT(*) {JOINED}"),
        format!("SELECT /*+ STATE_TTL('s' = '1 d') */ COUNT(*) {JOINED}"),
    ] {
        let error = planned(&format!("{ENABLED} {query}")).map(drop).unwrap_err();
        assert!(error.message.contains("cannot be combined with a state TTL"), "{error}");
    }
}

#[test]
fn a_warning_names_the_table_of_its_query() {
    let tables = "CREATE TABLE one (k INT PRIMARY KEY NOT ENFORCED, n INT)
        WITH ('connector' = 'stream-store', 'stream' = 's/one', 'changelog.mode' = 'upsert');
        CREATE TABLE two WITH ('stream' = 's/two') LIKE one;";
    for (setting, query) in [
        (ENABLED, "SELECT s.n, MAX(s.id) FROM sale s JOIN shop p ON s.shop = p.id AND p.land = # GROUP BY s.n"),
        ("SET 'table.exec.state.ttl' = '1 d';", "SELECT a.id, b.id FROM shop a JOIN shop b ON a.land = b.land + #"),
    ] {
        let inserts =
            [("one", "1"), ("two", "2")].map(|(table, n)| format!("INSERT INTO {table} {};", query.replace('#', n)));
        let warnings = planned(&format!("{setting} {tables} {}", inserts.concat())).unwrap().warnings;
        for table in ["the table one ", "the table two "] {
            assert!(warnings.iter().any(|warning| warning.contains(table)), "{warnings:?}");
        }
    }
}
