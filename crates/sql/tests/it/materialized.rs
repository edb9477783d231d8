//! Tests the plans of materialized tables, and the edits of their stored scripts.

use weir_sql::{DefinitionChange, PlanContext, alter_script, plan};
use weir_types::graph::JobGraph;
use weir_types::materialized::{MaterializedTable, RowLayout};

const ORDERS: &str =
    "CREATE TABLE orders (id INT PRIMARY KEY NOT ENFORCED, amount INT) WITH ('connector' = 'datagen');";

fn graph(statements: &str) -> weir_types::Result<JobGraph> {
    Ok(plan(&format!("{ORDERS} {statements}"), &PlanContext::default())?.graph.expect("a job"))
}

#[test]
fn a_table_has_the_declared_key_or_that_of_its_updates() {
    for (definition, layout) in [
        ("AS SELECT * FROM orders", RowLayout::Counted),
        ("(PRIMARY KEY (amount) NOT ENFORCED) AS SELECT * FROM orders", RowLayout::Keyed(vec![1])),
        ("AS SELECT COUNT(*) AS n, amount FROM orders GROUP BY amount", RowLayout::Keyed(vec![1])),
        ("AS SELECT COUNT(*) AS n FROM orders GROUP BY amount", RowLayout::Counted),
        ("AS SELECT COUNT(*) AS n FROM orders", RowLayout::Keyed(Vec::new())),
    ] {
        let graph =
            graph(&format!("SET 'table.exec.state.ttl' = '1 d'; CREATE MATERIALIZED TABLE t {definition}")).unwrap();
        let [table] = MaterializedTable::all(&graph).try_into().unwrap();
        assert_eq!(
            (table.layout, graph.options.state_ttl_ms(&table.state_uid), graph.is_query()),
            (layout, None, false),
            "{definition}"
        );
    }
}

#[test]
fn the_checkpoint_interval_keeps_every_promise_of_freshness() {
    for (setting, freshness, expected_ms) in [
        (None, None, 1_000),
        (None, Some(20), 20_000),
        (None, Some(3_600), 30_000),
        (Some(600), Some(3_600), 600_000),
        (Some(5), None, 5_000),
        (Some(5), Some(30), 5_000),
        (Some(5), Some(2), 2_000),
    ] {
        let setting = setting
            .map(|seconds| format!("SET 'execution.checkpointing.interval' = '{seconds} s';"))
            .unwrap_or_default();
        let freshness = freshness.map(|seconds| format!("FRESHNESS = INTERVAL '{seconds}' SECOND")).unwrap_or_default();
        let unaligned = "SET 'execution.checkpointing.unaligned.enabled' = 'true';";
        let options =
            graph(&format!("{setting} {unaligned} CREATE MATERIALIZED VIEW t {freshness} AS SELECT * FROM orders"))
                .unwrap()
                .options;
        assert_eq!((options.checkpoint_interval_ms, options.unaligned_after_ms()), (Some(expected_ms), None));
    }
}

#[test]
fn definitions_that_cannot_be_kept_exact_are_rejected() {
    for (definition, expected) in [
        ("AS SELECT id, id FROM orders", "two columns named id"),
        ("AS SELECT COUNT(*) AS n, UUID() AS u FROM orders GROUP BY amount", "column u is not deterministic"),
        ("(PRIMARY KEY (other) NOT ENFORCED) AS SELECT * FROM orders", "no column other"),
        ("FRESHNESS = INTERVAL '0' SECOND AS SELECT * FROM orders", "at least 100 milliseconds"),
        ("REFRESH_MODE = FULL AS SELECT * FROM orders", "REFRESH_MODE = FULL"),
        ("AS SELECT * FROM orders; CREATE VIEW t AS SELECT 1", "already exists"),
    ] {
        let error = graph(&format!("CREATE MATERIALIZED TABLE t {definition}")).unwrap_err();
        assert!(error.message.contains(expected), "{definition}: {error}");
    }
}

#[test]
fn an_edit_replaces_only_its_part_of_one_statement() {
    let script = "-- größer\nCREATE MATERIALIZED VIEW a (x) FRESHNESS = INTERVAL '5' SECOND AS SELECT 1; CREATE MATERIALIZED TABLE b AS SELECT 2 -- end";
    let query = DefinitionChange::Query {
        text: "SELECT 3".to_owned(),
        database: "default_database".to_owned(),
        at: (1, 1).into(),
    };
    assert_eq!(alter_script(script, Vec::new(), "a", Some(query)).unwrap(), script.replace("SELECT 1", "SELECT 3"));
    assert_eq!(
        alter_script(script, Vec::new(), "b", None).unwrap(),
        script.replace("CREATE MATERIALIZED TABLE b AS SELECT 2 -- end", "")
    );
}
