//! Tests which aggregations run before their joins, and that an existing job keeps its plan.

use std::collections::BTreeSet;

use weir_sql::{PlanContext, plan};
use weir_types::declared::{DeclarationChange, Session};
use weir_types::graph::{JobGraph, OperatorSpec};

const DISABLED: &str = "SET 'table.optimizer.aggregate-before-join-enabled' = 'false';";
const JOINED: &str = "FROM sale s JOIN shop p ON s.shop = p.id";

/// `sale` and `fixed_shop` are append-only. `shop` and `changing_sale` are changelogs, and `land` has upserts.
fn declarations() -> Vec<String> {
    let sale =
        "id INT PRIMARY KEY NOT ENFORCED, shop INT, n INT, price DECIMAL(10, 2), wide DECIMAL(38, 2), weight DOUBLE";
    let shop = "id INT PRIMARY KEY NOT ENFORCED, land INT";
    let changes = ", 'format' = 'debezium-json'";
    let declare = |(name, columns, options)| {
        format!("CREATE TABLE {name} ({columns}) WITH ('connector' = 'stream-store', 'stream' = 's/{name}'{options});")
    };
    let tables = [
        ("sale", sale, ""),
        ("changing_sale", "id INT PRIMARY KEY NOT ENFORCED, shop INT", changes),
        ("shop", shop, changes),
        ("fixed_shop", shop, ""),
        ("keyless_shop", "id INT, land INT", changes),
        ("land", "id INT PRIMARY KEY NOT ENFORCED, name STRING", ", 'changelog.mode' = 'upsert'"),
    ];
    tables.map(declare).into()
}

fn graph(script: &str, continued_uids: BTreeSet<String>) -> JobGraph {
    let context = PlanContext { continued_uids, ..PlanContext::default() };
    plan(&format!("{}{script}", declarations().concat()), &context).unwrap().graph.unwrap()
}

fn uids(graph: &JobGraph) -> BTreeSet<String> {
    graph.operators.iter().filter_map(|operator| operator.uid.clone()).collect()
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

fn new_plan(script: &str) -> String {
    operators(&graph(script, BTreeSet::new()))
}

#[test]
fn rows_that_refer_to_a_unique_key_are_aggregated_before_the_join() {
    for query in [
        format!("SELECT p.land, COUNT(*), SUM(s.n * s.price), AVG(s.n), MAX(s.weight) {JOINED} GROUP BY p.land"),
        format!("SELECT s.shop, COUNT(*) FILTER (WHERE s.n > 1) {JOINED} WHERE s.price > 5 GROUP BY s.shop"),
        format!("SELECT p.land, SUM(CAST(s.id AS DECIMAL(38, 0))) {JOINED} GROUP BY ROLLUP (p.land)"),
        "SELECT p.id, COUNT(*), SUM(s.n) FROM shop p LEFT JOIN sale s ON s.shop = p.id GROUP BY p.id".to_owned(),
        "SELECT l.name, COUNT(*) FROM sale s JOIN land l ON s.shop = l.id GROUP BY l.name".to_owned(),
        "SELECT COUNT(*) FROM changing_sale s JOIN fixed_shop p ON s.shop = p.id".to_owned(),
        "SELECT SUM(n) FROM sale WHERE shop IN (SELECT id FROM shop)".to_owned(),
    ] {
        assert_eq!(new_plan(&query), "group join group", "{query}");
    }
    let chain = format!("SELECT l.name, SUM(s.n) {JOINED} LEFT JOIN land l ON p.land = l.id GROUP BY l.name");
    assert_eq!(new_plan(&chain), "group join join group");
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
        format!("SELECT /*+ STATE_TTL('s' = '1d') */ COUNT(*) {JOINED}"),
        format!("SET 'table.exec.state.ttl' = '1 d'; {}", with_call("COUNT(*)")),
        format!("{DISABLED} {}", with_call("COUNT(*)")),
        "SELECT SUM(COALESCE(s.n, 1)) FROM shop p LEFT JOIN sale s ON s.shop = p.id".to_owned(),
        "SELECT COUNT(*) FROM sale s JOIN shop p ON s.id = p.id".to_owned(),
        "SELECT COUNT(*) FROM sale s JOIN keyless_shop p ON s.shop = p.id".to_owned(),
        // The inputs are append-only, so the counts never fall.
        "SELECT COUNT(*) FROM sale s JOIN fixed_shop p ON s.shop = p.id".to_owned(),
        "SELECT MAX(s.r) FROM (SELECT shop, RAND() AS r FROM changing_sale) s JOIN shop p ON s.shop = p.id".to_owned(),
    ] {
        assert_eq!(new_plan(&query), "join group", "{query}");
    }
}

#[test]
fn a_job_keeps_the_join_whose_rows_it_has_stored() {
    // The first statement has the same keys and calls as the early aggregation of the second.
    let script = |call: &str| {
        format!(
            "CREATE TABLE results (k INT, n INT) WITH ('connector' = 'blackhole');
             INSERT INTO results SELECT shop, SUM(n) FROM sale GROUP BY shop;
             INSERT INTO results SELECT p.land, {call} {JOINED} GROUP BY p.land;"
        )
    };
    let [sums, maxima] = ["SUM(s.n)", "MAX(s.n)"].map(script);
    let late = uids(&graph(&format!("{DISABLED} {sums}"), BTreeSet::new()));
    let early = uids(&graph(&sums, BTreeSet::new()));
    assert_eq!(early.len(), late.len() + 1);
    assert_eq!(uids(&graph(&sums, late.clone())), late);
    assert_eq!(uids(&graph(&sums, early.clone())), early);
    assert_eq!(operators(&graph(&maxima, late.clone())), "group join group");
    assert_eq!(operators(&graph(&maxima, early.clone())), "group group join group");
    assert_eq!(uids(&graph(&format!("SET 'execution.state-recovery.joins' = 'PLAN_ANEW'; {sums}"), late)), early);
}

#[test]
fn each_table_of_a_group_keeps_its_own_plan() {
    let shell =
        PlanContext { session: Some(Session::default()), client: Some("c".to_owned()), ..PlanContext::default() };
    let changes = declarations().into_iter().flat_map(|statement| plan(&statement, &shell).unwrap().changes);
    let declared = |change| if let DeclarationChange::Create(declared) = change { Some(declared) } else { None };
    let catalogue: Vec<_> = changes.filter_map(declared).collect();
    let group = |first_query: &str, continued_uids| {
        let table = |id: &str, query: &str| {
            format!("CREATE MATERIALIZED TABLE {id} WITH ('group' = 'g', 'id' = '{id}') AS {query};")
        };
        let script = table("a", first_query) + &table("b", &format!("SELECT SUM(s.n) AS n {JOINED}"));
        let context = PlanContext { catalogue: catalogue.clone(), continued_uids, ..PlanContext::default() };
        plan(&script, &context).unwrap().graph.unwrap()
    };
    let old = group(&format!("SELECT s.id, s.n {JOINED}"), BTreeSet::new());
    // An aggregation counts the rows of `a`, which has no key at first.
    assert_eq!(operators(&old), "join group group join group");
    let new = group(&format!("SELECT p.land, SUM(s.n) AS n {JOINED} GROUP BY p.land"), uids(&old));
    assert_eq!(operators(&new), "join group group join group");
    assert_eq!(uids(&old).difference(&uids(&new)).count(), 1);
}
