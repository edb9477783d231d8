//! Tests of the tables and views that are stored in the catalog or in a session, and planned again later.

use weir_sql::{PlanContext, Planned, plan};
use weir_types::declared::{DeclarationChange, ObjectKind, Session};
use weir_types::materialized::MaterializedTable;

const PASSWORD: &str = "properties.ssl.key.password";
const TABLE: &str = "CREATE TABLE t (n INT) WITH ('connector' = 'kafka', 'topic' = 't', 'format' = 'json',
    'scan.startup.mode' = 'earliest-offset', 'properties.bootstrap.servers' = '127.0.0.1:1',
    'properties.ssl.key.password' = 'sesame')";

/// Plans each statement as the SQL shell does, and returns the last plan.
fn in_shell(statements: &[&str]) -> Planned {
    let mut context = PlanContext { session: Some(Session::default()), ..PlanContext::default() };
    let (last, earlier) = statements.split_last().unwrap();
    for statement in earlier {
        let planned = plan(statement, &context).unwrap();
        context.session = Some(planned.session);
        for change in planned.changes {
            let DeclarationChange::Create(declaration) = change else { panic!("{change:?}") };
            context.catalogue.push(declaration);
        }
    }
    plan(last, &context).unwrap()
}

#[test]
fn a_temporary_copy_uses_a_secret_without_containing_it() {
    let copies = ["CREATE TEMPORARY TABLE u LIKE t", "CREATE TEMPORARY TABLE w LIKE u"];
    let planned = in_shell(&[TABLE, copies[0], copies[1], "SELECT * FROM w"]);
    assert_eq!(planned.tables[0].connector.options[PASSWORD], "sesame");
    assert_eq!(planned.tables[0].option_sources[PASSWORD], "t");
    assert!(!format!("{planned:?}").contains("sesame"));
}

#[test]
fn a_new_temporary_copy_reports_the_source_of_its_options() {
    let copy = "CREATE TEMPORARY TABLE u LIKE t";
    assert_eq!(in_shell(&[TABLE, copy]).session_tables[0].option_sources["topic"], "t");
    assert!(in_shell(&[TABLE, copy, "DESCRIBE u"]).session_tables.is_empty());
}

#[test]
fn the_source_of_a_legacy_option_is_recorded_under_its_current_key() {
    let table = "CREATE TABLE t (n INT)
        WITH ('connector.type' = 'filesystem', 'connector.path' = '/data/in', 'format.type' = 'csv')";
    assert_eq!(in_shell(&[table, "SELECT * FROM t"]).tables[0].option_sources["path"], "t");
}

#[test]
fn the_hint_of_a_stored_view_is_applied_and_masked() {
    for rest in ["", " WHERE n > 0"] {
        let view = format!("CREATE VIEW v AS SELECT n FROM t /*+ OPTIONS('{PASSWORD}' = 'other') */{rest}");
        let planned = in_shell(&[TABLE, &view, "SELECT * FROM v"]);
        assert_eq!(planned.tables[0].connector.options[PASSWORD], "other");
        assert_eq!(planned.tables[0].option_sources[PASSWORD], "v");
        let shown = in_shell(&[TABLE, &view, "SHOW CREATE VIEW v"]).shown;
        assert_eq!(shown, view.replace(" v ", " `v` (`n`) ").replace("other", "******") + ";\n");
    }
}

#[test]
fn a_stored_view_can_have_backticks_in_its_names() {
    let planned = in_shell(&["CREATE VIEW `v``w` AS SELECT 1 AS `a``b`", "SELECT * FROM `v``w`"]);
    assert_eq!(planned.graph.unwrap().operators.last().unwrap().schema.field(0).name(), "a`b");
}

#[test]
fn a_column_that_an_expression_uses_cannot_be_renamed() {
    let table =
        "CREATE TABLE t (a INT, b AS t.a + 1, c TIMESTAMP(3), WATERMARK FOR c AS c) WITH ('connector' = 'datagen');";
    for (column, user) in [("a", "computed column b"), ("c", "the WATERMARK")] {
        let error = plan(&format!("{table}\nALTER TABLE t RENAME {column} TO x"), &PlanContext::default()).unwrap_err();
        assert_eq!(
            error.message,
            format!("line 2, column 22: column {column} cannot be renamed, because {user} uses it")
        );
    }
}

#[test]
fn a_materialized_table_records_the_persistent_objects_that_it_depends_on() {
    let planned = in_shell(&[
        TABLE,
        "CREATE TABLE unused LIKE t",
        "CREATE FUNCTION twice(n INT) RETURNS INT RETURN 2 * n",
        "CREATE VIEW v AS SELECT twice(n) AS n FROM t",
        "CREATE TEMPORARY VIEW own AS SELECT n FROM v",
        "CREATE MATERIALIZED TABLE m AS WITH unused AS (SELECT n FROM own) SELECT n FROM unused",
    ]);
    let graph = planned.graph.unwrap();
    let (_, lineage) = MaterializedTable::lineages(&graph).next().unwrap();
    assert_eq!((lineage.inputs.join(" "), lineage.functions.join(" ")), ("t v".to_owned(), "twice".to_owned()));
}

#[test]
fn one_statement_drops_several_objects() {
    let planned =
        in_shell(&[TABLE, "CREATE SCHEMA s", "CREATE TABLE s.u LIKE t", "DROP TABLE IF EXISTS t, s.u, w RESTRICT"]);
    let dropped = |name: &str| DeclarationChange::Drop { kind: ObjectKind::Table, name: name.to_owned() };
    assert_eq!(planned.changes, [dropped("s.u"), dropped("t")]);
    let error = plan(&format!("{TABLE}; DROP TABLE t CASCADE"), &PlanContext::default()).unwrap_err();
    assert!(error.message.ends_with("cannot be part of a script"), "{error}");
}
