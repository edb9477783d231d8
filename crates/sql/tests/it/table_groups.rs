//! Tests the definitions of groups, their scripts, and the sessions that can share one.

use std::collections::BTreeMap;

use weir_sql::{JobStatement, NewTables, PlanContext, TableAction, TableGroup, plan};
use weir_types::declared::Session;
use weir_types::graph::JobGraph;
use weir_types::materialized::MaterializedTable;

const DECLARATIONS: [&str; 3] = [
    "CREATE TABLE orders (id INT, amount INT) WITH ('connector' = 'datagen')",
    "CREATE DATABASE shop",
    "CREATE TABLE shop.orders (code STRING) WITH ('connector' = 'datagen')",
];

/// Returns the context of a session after these statements.
fn session(statements: &[&str]) -> PlanContext {
    let mut context =
        PlanContext { session: Some(Session::default()), client: Some("c".to_owned()), ..PlanContext::default() };
    for statement in DECLARATIONS.iter().chain(statements) {
        let planned = plan(statement, &context).unwrap();
        context.session = Some(planned.session);
        context.catalogue.extend(planned.changes.into_iter().map(|change| match change {
            weir_types::declared::DeclarationChange::Create(declared) => declared,
            other => panic!("{other:?}"),
        }));
    }
    context
}

fn new_tables(before: &[&str], statement: &str) -> NewTables {
    match plan(statement, &session(before)).unwrap().job_statement {
        Some(JobStatement::CreateTables(tables)) => tables,
        other => panic!("{other:?}"),
    }
}

fn add(group: &mut TableGroup, before: &[&str], statement: &str) {
    for definition in new_tables(before, statement).definitions_for(&BTreeMap::new()) {
        group.add(format!("id{}", group.definitions().len()), definition).unwrap();
    }
}

/// Returns a group as it is read from the script of its job.
fn stored(statements: &str) -> TableGroup {
    let mut group = TableGroup::new("default");
    add(&mut group, &[], statements);
    TableGroup::parse(&group.script()).unwrap()
}

fn alter(group: &mut TableGroup, statement: &str) {
    let Some(JobStatement::Table(statement)) = plan(statement, &session(&[])).unwrap().job_statement else { panic!() };
    let TableAction::Alter(change) = statement.action else { panic!() };
    group.alter(&statement.table, change).unwrap();
}

fn graph(group: &TableGroup) -> Result<JobGraph, String> {
    let context = PlanContext { catalogue: session(&[]).catalogue, ..PlanContext::default() };
    plan(&group.script(), &context)
        .map(|planned| planned.graph.unwrap())
        .map_err(|error| group.localize_error(error).message)
}

#[test]
fn a_definition_keeps_its_database_and_time_zone_in_the_script() {
    let mut group = stored(
        "CREATE MATERIALIZED TABLE `a b` (x) COMMENT 'c' FRESHNESS = INTERVAL '2' SECOND AS SELECT id FROM orders",
    );
    let before = ["USE shop", "SET 'table.materialized-view.time-zone' = 'Asia/Tokyo'"];
    add(&mut group, &before, "CREATE MATERIALIZED VIEW codes AS SELECT code FROM orders");
    let group = TableGroup::parse(&group.script()).unwrap();
    assert_eq!(
        Vec::from_iter(group.definitions().iter().map(|definition| definition.statement())),
        [
            "CREATE MATERIALIZED TABLE `a b` (x) COMMENT 'c' FRESHNESS = INTERVAL '2' SECOND AS SELECT id FROM orders;\n",
            "CREATE MATERIALIZED VIEW shop.codes WITH ('database' = 'shop', 'table.materialized-view.time-zone' = \
             'Asia/Tokyo') AS SELECT code FROM orders;\n",
        ]
    );
    let graph = graph(&group).unwrap();
    assert_eq!(graph.options.table_group.as_deref(), Some("default"));
    assert_eq!(BTreeMap::from_iter(MaterializedTable::ids(&graph)), [("a b", "id0"), ("shop.codes", "id1")].into());
}

#[test]
fn an_error_is_in_the_statement_of_the_user_or_names_the_table_that_it_breaks() {
    let tables =
        "CREATE MATERIALIZED TABLE a AS SELECT id FROM orders; CREATE MATERIALIZED TABLE b AS SELECT id FROM a;
        CREATE MATERIALIZED TABLE c AS\nSELECT amount AS id\nFROM orders";
    for (statement, expected) in [
        ("ALTER MATERIALIZED TABLE a AS SELECT id FROM c", None),
        ("ALTER MATERIALIZED TABLE c AS SELECT missing FROM orders", Some("line 1, column 38: ")),
        ("ALTER MATERIALIZED TABLE b AS\n SELECT\n  missing FROM a", Some("line 3, column 3: ")),
        (
            "ALTER MATERIALIZED TABLE a AS SELECT amount FROM orders",
            Some("materialized table b would no longer be valid: "),
        ),
        (
            "ALTER MATERIALIZED TABLE a AS SELECT id FROM b",
            Some("line 1, column 46: materialized table b would depend on itself"),
        ),
    ] {
        let mut group = stored(tables);
        alter(&mut group, statement);
        let error = graph(&group).err();
        let is_expected = error.as_deref().map(|error| expected.is_some_and(|start| error.starts_with(start)));
        assert_eq!(is_expected, expected.map(|_| true), "{statement}: {error:?}");
    }
}

#[test]
fn the_warnings_of_other_tables_are_not_repeated() {
    let mut group = stored("CREATE MATERIALIZED TABLE a AS SELECT id FROM orders");
    add(&mut group, &[], "\nCREATE MATERIALIZED TABLE ab AS SELECT id FROM a");
    let known = ["a".to_owned(), "orders".to_owned()];
    for (warning, expected) in [
        ("line 4: old", None),
        ("line 9: new", Some("line 2: new")),
        ("column id of materialized table a is odd", None),
        ("the key of table orders is odd", None),
        ("materialized table ab is odd", Some("materialized table ab is odd")),
        ("the key of table items is odd", Some("the key of table items is odd")),
    ] {
        assert_eq!(group.localize_warning(warning.to_owned(), &known).as_deref(), expected, "{warning}");
    }
}

#[test]
fn a_session_joins_a_group_only_if_the_rows_would_be_the_same() {
    let statement = "CREATE MATERIALIZED TABLE t AS SELECT id FROM orders";
    let parallel = [("parallelism.default", "2")];
    let expiring = [("table.exec.state.ttl", "1 d")];
    for (before, group, reason) in [
        ("SET 'sql-client.execution.result-mode' = 'tableau'", parallel.as_slice(), None),
        ("SET 'table.local-time-zone' = 'Asia/Tokyo'", &[], None),
        ("CREATE TEMPORARY VIEW other AS SELECT 1 AS id", &[], None),
        ("SET 'table.exec.state.ttl' = '1 d'", &expiring, None),
        ("RESET", &expiring, Some("'table.exec.state.ttl' is not set in the session, but '1 d' in the group")),
        (
            "SET 'parallelism.default' = '3'",
            &parallel,
            Some("'parallelism.default' is '3' in the session, but '2' in the group"),
        ),
        ("SET 'pipeline.name' = 'mine'", &[], Some("the session sets 'pipeline.name'")),
        ("CREATE TEMPORARY VIEW orders AS SELECT 1 AS id", &[], Some("the session has the temporary view orders")),
    ] {
        let group = group.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let tables = new_tables(&[before], statement);
        assert_eq!(tables.obstacle.clone().or_else(|| tables.conflict_with(&group)).as_deref(), reason, "{before}");
    }
}

#[test]
fn a_script_for_one_table_changes_no_other() {
    let group = stored("CREATE MATERIALIZED TABLE a AS SELECT 1 AS n; CREATE MATERIALIZED TABLE b AS SELECT 2 AS n");
    let edited = group.script().replace("SELECT 1", "SELECT 3");
    for (script, expected) in [
        ("CREATE MATERIALIZED TABLE a AS SELECT 3 AS n", Some(&edited)),
        (&edited, Some(&edited)),
        (&edited.replace("SELECT 2", "SELECT 4"), None),
        (edited.split_inclusive(';').next().unwrap(), None),
        ("CREATE MATERIALIZED TABLE b AS SELECT 3 AS n", None),
        ("SET 'parallelism.default' = '2'; CREATE MATERIALIZED TABLE a AS SELECT 3 AS n", None),
    ] {
        let mut group = group.clone();
        assert_eq!(group.merge("a", script).unwrap().then(|| group.script()).as_ref(), expected, "{script}");
    }
}
