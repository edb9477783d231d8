//! Tests of whole scripts: their division into jobs, their warnings, and tables that are declared but not used.

use weir_sql::{PlanContext, Planned, Presentation, plan};
use weir_types::graph::{OperatorSpec, SortColumn};
use weir_types::{Code, Error};

const TABLES: &str = "
    CREATE TABLE f (a INT, b INT) WITH ('connector' = 'filesystem', 'path' = '/f', 'format' = 'json');
    CREATE TABLE g LIKE f;
    CREATE TABLE endless (a INT, b INT) WITH ('connector' = 'datagen');
    CREATE TABLE out (a INT, b INT) WITH ('connector' = 'print');";
const KAFKA: &str = "'connector' = 'kafka', 'topic' = 't', 'properties.bootstrap.servers' = 'b:9092'";

fn planned(script: &str) -> Planned {
    plan(&format!("{TABLES}{script}"), &PlanContext::default()).unwrap()
}

fn rejected(script: &str) -> Error {
    plan(&format!("{TABLES}{script}"), &PlanContext::default()).unwrap_err()
}

/// The name and parallelism of each job.
fn jobs(script: &str) -> Vec<(String, u32)> {
    let job = |index| {
        let context = PlanContext { job_index: Some(index), ..PlanContext::default() };
        let graph = plan(&format!("{TABLES}{script}"), &context).unwrap().graph.unwrap();
        (graph.name.replace("insert-into ", ""), graph.options.parallelism.get())
    };
    (0..planned(script).jobs).map(job).collect()
}

#[test]
fn dml_sync_makes_a_job_of_each_insert_and_statement_set() {
    let script = "SET 'table.dml-sync' = 'true';
        INSERT INTO f VALUES (1, 2);
        SET 'parallelism.default' = '2';
        EXECUTE STATEMENT SET BEGIN INSERT INTO g SELECT * FROM f; INSERT INTO out SELECT * FROM f; END;
        INSERT INTO out SELECT * FROM endless;";
    assert_eq!(jobs(script), [("f".to_owned(), 1), ("g, out".to_owned(), 2), ("out".to_owned(), 2)]);
    let all = planned(script);
    assert!(all.graph.is_none() && all.explain.contains("Job 3 of 3:") && all.warnings.is_empty(), "{all:?}");
    assert_eq!(jobs(&script.replace("'true'", "'false'")), [("f, g, out, out".to_owned(), 2)]);
}

#[test]
fn dml_sync_warns_that_it_cannot_wait_for_an_unbounded_insert() {
    let script = "SET 'table.dml-sync' = 'true'; INSERT INTO f SELECT * FROM endless; INSERT INTO out SELECT * FROM f;";
    assert_eq!(jobs(script), [("f, out".to_owned(), 1)]);
    assert!(planned(script).warnings[0].contains("'table.dml-sync' cannot wait for it"));
}

#[test]
fn a_table_that_no_job_can_use_is_rejected_only_when_one_does() {
    for (options, code, says) in [
        ("'connector' = 'hbase', 'url' = 'x'".to_owned(), Code::InvalidSql, "there is no connector 'hbase'"),
        (format!("{KAFKA}, 'value.format' = 'orc'"), Code::InvalidArgument, "unknown format 'orc'"),
        (
            "'connector' = 'filesystem', 'path' = 'hdfs://b/x', 'format' = 'json'".to_owned(),
            Code::Unsupported,
            "file system 'hdfs'",
        ),
    ] {
        let table = format!("CREATE TABLE u (a INT, b INT) WITH ({options}); CREATE VIEW v AS SELECT a, b FROM u;");
        let unused = planned(&format!("{table} INSERT INTO out SELECT * FROM f;"));
        assert!(unused.graph.is_some() && unused.warnings[0].contains(says), "{:?}", unused.warnings);
        for statement in ["INSERT INTO u SELECT * FROM f;", "INSERT INTO out SELECT * FROM v;"] {
            let error = rejected(&format!("{table} {statement}"));
            assert!(error.code == code && error.message.contains(says), "{error}");
        }
    }
}

#[test]
fn a_table_made_by_a_query_can_be_altered_and_copied() {
    let shown = planned(
        "CREATE TABLE made WITH ('connector' = 'print') AS SELECT a FROM f;
         ALTER TABLE made SET ('print-identifier' = 'x'); ALTER TABLE made RENAME TO renamed;
         CREATE TABLE copy (c INT) LIKE renamed; SHOW CREATE TABLE copy;",
    )
    .shown;
    let expected = "CREATE TABLE `copy` (\n  `a` INT,\n  `c` INT\n)\nWITH (\n  'connector' = 'print',\n  'print-identifier' = 'x'\n);\n";
    assert_eq!(shown, expected);
}

#[test]
fn format_takes_precedence_over_value_format() {
    let reading = |other: &str| {
        let table =
            format!("CREATE TABLE k (a INT, b INT) WITH ({KAFKA}, 'format' = 'json', 'value.format' = '{other}');");
        planned(&format!("{table} INSERT INTO out SELECT * FROM k;"))
    };
    assert_eq!(reading("json").warnings, [""; 0]);
    let different = reading("csv");
    assert!(different.explain.contains("format: json"), "{}", different.explain);
    assert_eq!(
        different.warnings,
        ["table k: option 'value.format' = 'csv' is ignored, because 'format' = 'json' takes precedence"]
    );
}

#[test]
fn metadata_is_written_in_the_type_of_the_connector() {
    let table =
        format!("CREATE TABLE k (a INT, headers MAP<STRING, STRING> METADATA) WITH ({KAFKA}, 'format' = 'json');");
    let graph = planned(&format!("{table} INSERT INTO k SELECT * FROM k;")).graph.unwrap();
    let sink = graph.operators.iter().find(|operator| matches!(operator.spec, OperatorSpec::Sink(_))).unwrap();
    assert_eq!(weir_functions::types::name(sink.schema.field(1).data_type()), "MAP<STRING, BYTES>");
    let error = rejected(&format!("CREATE TABLE k (a INT, `offset` DATE METADATA) WITH ({KAFKA}, 'format' = 'json');"));
    assert!(error.message.ends_with("metadata 'offset' is BIGINT, which cannot be cast to DATE"), "{error}");
}

#[test]
fn old_options_are_shown_in_todays_style_without_their_secrets() {
    let error = rejected(
        "CREATE TABLE k (a INT) WITH ('connector.type' = 'kafka', 'connector.version' = 'universal', 'connector.topic' = 't',
           'connector.startup-mode' = 'earliest-offset', 'connector.properties.zookeeper.connect' = 'z:2181',
           'connector.properties.0.key' = 'bootstrap.servers', 'connector.properties.0.value' = 'b:9092',
           'connector.properties.ssl.key.password' = 'hidden', 'update-mode' = 'append', 'format.type' = 'json',
           'format.derive-schema' = 'true', 'format.fail-on-missing-field' = 'true');",
    );
    assert_eq!(
        error.hint.unwrap(),
        "Write WITH ('connector' = 'kafka', 'topic' = 't', 'scan.startup.mode' = 'earliest-offset', 'properties.bootstrap.servers' = \
         'b:9092', 'properties.ssl.key.password' = '******', 'format' = 'json', 'json.fail-on-missing-field' = 'true')."
    );
}

#[test]
fn a_volatile_key_of_changing_rows_is_warned_of() {
    let warnings = planned(
        "INSERT INTO out SELECT MAX(a), MAX(n) FROM (SELECT a, MAX(b) AS n FROM f GROUP BY a) GROUP BY UUID();",
    )
    .warnings;
    assert!(warnings[0].ends_with("old rows are not retracted"), "{warnings:?}");
    assert_eq!(planned("INSERT INTO out SELECT MAX(a), MAX(b) FROM f GROUP BY UUID();").warnings, [""; 0]);
}

#[test]
fn a_client_is_sent_the_sort_keys_that_a_query_does_not_select() {
    let presentation = |query: &str| {
        let context = PlanContext { client: Some("client".to_owned()), ..PlanContext::default() };
        plan(&format!("{TABLES}{query}"), &context).unwrap().presentation
    };
    let order = |column, descending| vec![SortColumn { column, descending, nulls_first: !descending }];
    let none = Presentation::default;
    assert_eq!(presentation("SELECT * FROM f AS p ORDER BY p.b"), Presentation { order: order(1, false), ..none() });
    assert_eq!(
        presentation("(SELECT a FROM f ORDER BY b + 1 DESC) LIMIT 2 OFFSET 5"),
        Presentation { order: order(1, true), hidden_columns: 1, limit: Some(2), ..none() }
    );
    assert_eq!(
        presentation("SELECT a FROM f GROUP BY a ORDER BY COUNT(*) * RAND()"),
        Presentation { order: order(1, false), hidden_columns: 1, volatile_columns: vec![1], ..none() }
    );
}

const CHANGES: &str = "
    CREATE TABLE c (a INT, b INT) WITH ('connector' = 'filesystem', 'path' = '/c', 'format' = 'debezium-json');
    CREATE TABLE d (a INT, u STRING) WITH ('connector' = 'filesystem', 'path' = '/d', 'format' = 'debezium-json');";

fn asked(script: &str) -> Planned {
    plan(&format!("{TABLES}{script}"), &PlanContext { client: Some("c".to_owned()), ..PlanContext::default() }).unwrap()
}

#[test]
fn a_client_receives_the_stable_operands_of_a_volatile_column_as_hidden_columns() {
    let Planned { presentation, warnings, .. } = asked(&format!("{CHANGES} SELECT ROW(a, UUID()) FROM c"));
    assert_eq!(presentation, Presentation { hidden_columns: 1, volatile_columns: vec![0], ..Presentation::default() });
    assert_eq!(warnings, [""; 0]);
    assert_eq!(asked(&format!("{CHANGES} SELECT a, ROW(a, UUID()) FROM c")).presentation.hidden_columns, 0);
}

#[test]
fn retractions_that_may_miss_their_rows_are_warned_of() {
    for (statement, warning) in [
        ("INSERT INTO d SELECT a, UUID() AS u FROM c", "column u is written to Sink(d)"),
        (
            "SELECT b, COUNT(DISTINCT u) FROM (SELECT b, UUID() AS u FROM c) GROUP BY b",
            "is aggregated by GroupAggregate",
        ),
        ("SELECT a FROM c WHERE RAND() < 0.5", "reads the clock or another non-deterministic value"),
        ("SELECT b, a + RAND() AS r FROM c ORDER BY b LIMIT 3", "column r is needed to identify rows in Rank"),
    ] {
        let warnings = asked(&format!("{CHANGES} {statement}")).warnings;
        assert!(matches!(warnings.as_slice(), [only] if only.contains(warning)), "{statement}: {warnings:?}");
    }
    for statement in ["INSERT INTO d SELECT a, UUID() FROM f", "SELECT a, b, a + RAND() FROM c ORDER BY b LIMIT 3"] {
        assert_eq!(asked(&format!("{CHANGES} {statement}")).warnings, [""; 0], "{statement}");
    }
}

#[test]
fn changes_whose_rows_can_move_between_partitions_are_warned_of() {
    for (key, statement, is_warned_of) in [
        ("a", "SELECT * FROM p", true),
        ("a", "INSERT INTO p SELECT a, b FROM c", true),
        ("a", "INSERT INTO p VALUES (1, 2)", false),
        ("a, b", "SELECT * FROM p", false),
        ("a", "SELECT * FROM p /*+ OPTIONS('changelog.mode' = 'upsert') */", true),
        ("a, b", "SELECT * FROM p /*+ OPTIONS('changelog.mode' = 'upsert') */", false),
    ] {
        let table = format!(
            "CREATE TABLE p (a INT, b INT, PRIMARY KEY ({key}) NOT ENFORCED) PARTITIONED BY (b)
             WITH ('connector' = 'filesystem', 'path' = '/p', 'format' = 'debezium-json');"
        );
        let warnings = asked(&format!("{CHANGES} {table} {statement}")).warnings;
        let found =
            warnings.iter().any(|warning| warning.contains("partition column b is not part of its PRIMARY KEY"));
        assert_eq!(found, is_warned_of, "{statement}: {warnings:?}");
    }
}

#[test]
fn a_limit_in_the_order_of_event_time_has_final_rows_on_a_stream() {
    let updates = |options: &str| {
        let table = format!("CREATE TABLE t (a INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ({options});");
        let planned = asked(&format!("{table} SELECT a FROM t ORDER BY ts LIMIT 3"));
        assert_eq!(planned.presentation.limit, Some(3));
        planned.graph.unwrap().operators.iter().any(|operator| match &operator.spec {
            OperatorSpec::Rank(rank) => !rank.changelog().is_inserts(),
            _ => false,
        })
    };
    assert!(!updates("'connector' = 'datagen'"));
    assert!(updates("'connector' = 'filesystem', 'path' = '/t', 'format' = 'json'"), "a Top-N drops no late rows");
    let united = asked("(SELECT a FROM endless LIMIT 2) UNION ALL (SELECT b FROM endless LIMIT 3)");
    assert_eq!(united.presentation.limit, Some(5));
    let nested = asked("SELECT a FROM (SELECT a FROM endless LIMIT 2) LIMIT 5");
    assert_eq!(nested.presentation.limit, Some(2));
}

#[test]
fn tuning_options_of_parquet_are_ignored_and_java_classes_are_rejected() {
    let table = |option: &str| {
        format!(
            "CREATE TABLE p (a INT) WITH ('connector' = 'filesystem', 'path' = '/p', 'format' = 'parquet', {option});"
        )
    };
    let warnings = planned(&table("'parquet.block.size' = '1024'")).warnings;
    assert_eq!(warnings, ["option 'parquet.block.size' has no effect in Weir and is ignored"]);
    let error = rejected(&table("'sink.partition-commit.policy.class' = 'a.B'"));
    assert!(error.message.ends_with("option 'sink.partition-commit.policy.class' is not supported"), "{error}");
}

#[test]
fn a_format_option_may_be_repeated_with_its_value_prefix() {
    let options = "'format' = 'json', 'json.ignore-parse-errors' = 'true', 'value.json.ignore-parse-errors' = 'true'";
    assert_eq!(planned(&format!("CREATE TABLE k (a INT) WITH ({KAFKA}, {options});")).warnings, [""; 0]);
}

#[test]
fn a_timestamp_that_is_declared_as_a_number_gets_a_hint() {
    let error =
        rejected(&format!("CREATE TABLE k (a INT, `timestamp` BIGINT METADATA) WITH ({KAFKA}, 'format' = 'json');"));
    assert!(error.hint.unwrap().starts_with("Declare ts TIMESTAMP_LTZ(3) METADATA FROM 'timestamp'"));
}

#[test]
fn the_hint_for_old_options_has_each_current_key_once() {
    let hint =
        |options: &str| rejected(&format!("CREATE TABLE o (a INT) WITH ({options}); SELECT * FROM o")).hint.unwrap();
    assert_eq!(
        hint("'connector.type' = 'hbase', 'connector.write.flush.max-rows' = '1'"),
        "Write WITH ('connector' = 'hbase', 'sink.buffer-flush.max-rows' = '1')."
    );
    assert_eq!(
        hint(
            "'connector.type' = 'kafka', 'connector.sink-partitioner' = 'custom', 'connector.sink-partitioner-class' = 'a.B'"
        ),
        "Write WITH ('connector' = 'kafka', 'sink.partitioner' = 'a.B')."
    );
}

const TIMED: &str = "
    CREATE TABLE orders (k INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ('connector' = 'datagen');
    CREATE TABLE rates (k INT, rate INT, since TIMESTAMP(3), WATERMARK FOR since AS since, PRIMARY KEY (k) NOT ENFORCED)
        WITH ('connector' = 'filesystem', 'path' = '/r', 'format' = 'debezium-json');";

#[test]
fn a_temporal_join_takes_using_for_on() {
    let explained = |query: &str| planned(&format!("{TIMED}{query}")).explain;
    assert_eq!(
        explained("SELECT * FROM orders AS o LEFT JOIN rates FOR SYSTEM_TIME AS OF o.ts AS r USING (k)"),
        explained(
            "SELECT o.k, ts, rate, since FROM orders AS o LEFT JOIN rates FOR SYSTEM_TIME AS OF o.ts AS r ON o.k = r.k"
        )
    );
}

#[test]
fn a_window_over_the_padded_side_of_an_outer_join_is_rejected_with_the_reason() {
    let query = "SELECT COUNT(*) FROM f LEFT JOIN orders ON a = k GROUP BY TUMBLE(ts, INTERVAL '1' HOUR)";
    let detail = rejected(&format!("{TIMED}{query}")).detail;
    assert_eq!(detail.as_deref(), Some("An outer join makes it NULL in the rows that have no match."));
}
