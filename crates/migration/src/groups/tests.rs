//! Tests the plans with which groups are updated. Each table is written as `id name query`.

use std::collections::{BTreeMap, BTreeSet};

use weir_coordination::update::{UpdateCommand, UpdateDesign};
use weir_sql::{PlanContext, plan};
use weir_types::Result;
use weir_types::declared::{Declaration, ObjectKind};
use weir_types::graph::JobGraph;
use weir_types::migration::Tolerance;
use weir_types::update::ShadowRole;

use crate::update_plans::RunningJob;

/// The streams, with their columns and further options. The first half of each has expired, except in `fresh`.
const STREAMS: [(&str, &str, &str); 3] = [
    ("orders", "k INT, v INT, note STRING, ts TIMESTAMP_LTZ(3), WATERMARK FOR ts AS ts", ""),
    ("fresh", "k INT, w INT", ""),
    ("prices", "k INT PRIMARY KEY NOT ENFORCED, price INT, unit STRING", ", 'changelog.mode' = 'upsert'"),
];
const GROUP: [&str; 6] = [
    "1 events SELECT k, v, ts FROM orders",
    "2 totals SELECT k, SUM(v) AS s FROM events GROUP BY k",
    "3 recent SELECT /*+ STATE_TTL('orders' = '1 d') */ k, COUNT(*) AS n, NOW() AS seen FROM orders GROUP BY k",
    "4 both_ SELECT totals.k, s, n FROM totals JOIN recent ON totals.k = recent.k",
    "5 cheap SELECT k FROM prices WHERE k < 10",
    "6 sums SELECT k, SUM(w) AS s FROM fresh GROUP BY k",
];

fn graph(tables: &[impl AsRef<str>], parallelism: u32) -> JobGraph {
    let declare = |(name, columns, options): (&str, &str, &str)| Declaration {
        kind: ObjectKind::Table,
        name: name.to_owned(),
        text: format!(
            "CREATE TABLE {name} ({columns}) WITH ('connector' = 'stream-store', 'stream' = 'a/{name}'{options})"
        ),
        database: String::new(),
        inputs: Default::default(),
    };
    let create = |table: &str| {
        let [id, name, query] = Vec::from_iter(table.splitn(3, ' ')).try_into().unwrap();
        format!("CREATE MATERIALIZED TABLE {name} WITH ('group' = 'g', 'id' = '{id}') AS {query};\n")
    };
    let script: String = tables.iter().map(|table| create(table.as_ref())).collect();
    let overrides = [("parallelism.default".to_owned(), parallelism.to_string())].into();
    let context = PlanContext { catalogue: STREAMS.map(declare).into(), overrides, ..PlanContext::default() };
    plan(&script, &context).unwrap_or_else(|error| panic!("{script}: {error}")).graph.unwrap()
}

fn design(old: &JobGraph, new: &JobGraph) -> Result<UpdateDesign> {
    RunningJob::new(old, |table| table != "fresh").plan(new, &UpdateCommand::Edit(Tolerance::Exact))
}

/// Lists the tables that are not kept, and the number of stateful operators and sources that have a shadow.
fn summary(design: Result<UpdateDesign>) -> String {
    let design = match design {
        Ok(design) => design,
        Err(error) => return error.message,
    };
    assert_eq!(design.recipe.corrections, []);
    let steps = design.steps.iter().filter(|step| step.action != "kept");
    let steps = steps.map(|step| format!("{} {} {}", step.operator, step.action, step.detail).trim().to_owned());
    let operators = design.combined.iter().flat_map(|combined| &combined.graph.operators);
    let shadows = operators.filter_map(|operator| ShadowRole::parse(operator.uid.as_ref()?)).count();
    let totals = format!("{} seeds, {shadows} shadows", design.recipe.seeded_edges.len());
    Vec::from_iter(steps.chain([totals])).join("; ")
}

#[test]
fn an_edit_rebuilds_only_its_table_and_the_dependants() {
    // An edit replaces the table with its id, or adds a table. An id alone drops the table.
    for (edit, expected) in [
        ("4", "Table(both_) removed; 0 seeds, 0 shadows"),
        ("5", "Table(cheap) removed; 0 seeds, 0 shadows"),
        ("7 t SELECT SUM(s + n) FROM both_", "Table(t) built from the rows of both_; 1 seeds, 0 shadows"),
        (
            "7 t SELECT k, SUM(v) AS s FROM events GROUP BY k",
            "Table(t) built from the rows of events; 1 seeds, 0 shadows",
        ),
        (
            "7 t SELECT LAST_VALUE(n), MAX(seen) FROM recent",
            "Table(t) built from the rows of recent; 1 seeds, 0 shadows",
        ),
        (
            "7 t SELECT COUNT(*) FROM TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '1' HOUR) GROUP BY window_start, window_end",
            "Table(t) built from the rows of events; 1 seeds, 0 shadows",
        ),
        ("7 t SELECT unit FROM prices", "Table(t) built from the state of Deduplicate by k; 1 seeds, 0 shadows"),
        (
            "7 t SELECT note, UUID() AS u FROM orders",
            "Table(t) built from about 50 records of orders; 0 seeds, 2 shadows",
        ),
        (
            "7 t SELECT s, w FROM totals JOIN fresh ON totals.k = fresh.k",
            "Table(t) built from the rows of totals and about 100 records of fresh; 1 seeds, 3 shadows",
        ),
        (
            "2 totals SELECT k, MAX(v) AS s FROM events GROUP BY k",
            "Table(totals) rebuilt from the rows of events; \
             Table(both_) rebuilt from the rows of totals and the rows of recent; 2 seeds, 0 shadows",
        ),
        (
            "6 sums SELECT k, SUM(w) + 1 AS s FROM fresh GROUP BY k",
            "Table(sums) rebuilt from the state of GroupAggregate by k; 1 seeds, 0 shadows",
        ),
        (
            "6 sums SELECT k, MIN(w) AS s FROM fresh GROUP BY k",
            "Table(sums) rebuilt from about 100 records of fresh; 0 seeds, 3 shadows",
        ),
        (
            "1 events SELECT k, v, ts, note FROM orders",
            "the update cannot produce exact results: table orders no longer has the records from offset 0 to 49 of p-0",
        ),
    ] {
        let mut tables: BTreeMap<_, _> = GROUP.into_iter().chain([edit]).map(|table| (&table[..1], table)).collect();
        tables.retain(|id, table| id != table);
        for parallelism in [1, 2] {
            let new = graph(&Vec::from_iter(tables.values()), parallelism);
            assert_eq!(summary(design(&graph(&GROUP, parallelism), &new)), expected, "{edit}");
        }
    }
}

#[test]
fn uids_depend_on_neither_the_names_nor_the_order_of_tables() {
    let uids =
        |graph: &JobGraph| BTreeSet::from_iter(graph.operators.iter().filter_map(|operator| operator.uid.clone()));
    let old = graph(&GROUP, 1);
    let mut edited = GROUP.map(|table| table.replace("totals", "renamed").replace("events", "moved"));
    edited.reverse();
    let new = graph(&edited, 1);
    assert_eq!(uids(&new), uids(&old));
    assert_eq!(summary(design(&old, &new)), "0 seeds, 0 shadows");
}

#[test]
fn a_table_over_many_layers_of_diamonds_needs_only_its_inputs() {
    let table = |id: usize| match id.checked_sub(2) {
        None => format!("{id} t{id} SELECT k, SUM(w) AS s FROM fresh GROUP BY k"),
        Some(left) => format!("{id} t{id} SELECT a.k, a.s + b.s AS s FROM t{left} a JOIN t{} b ON a.k = b.k", left + 1),
    };
    let tables: Vec<String> = (0..200).map(table).collect();
    let new = graph(&tables, 1);
    assert!(new.chains().len() <= 201, "{}", new.chains().len());
    assert_eq!(
        summary(design(&graph(&tables[..199], 1), &new)),
        "Table(t199) built from the rows of t197 and the rows of t198; 2 seeds, 0 shadows"
    );
}
