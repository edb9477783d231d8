//! Tests that hints work: each mistake must give a hint with a certain text, and be accepted once that text is applied.

use weir_sql::{PlanContext, PlanStep, plan, plan_step, without_secrets};
use weir_types::graph::OperatorSpec;

const TABLES: &str = "CREATE TABLE t (id INT, name STRING, ts TIMESTAMP(3), tags ARRAY<STRING>, `unit price` DOUBLE) \
    WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json');\n\
    CREATE TABLE out (n INT) WITH ('connector' = 'print');\n";

/// Returns the hint or the warnings of a script, or `None` if it has neither and is accepted.
fn advice(script: &str) -> Option<String> {
    let context = PlanContext { client: Some("client".to_owned()), ..PlanContext::default() };
    match plan_step(&format!("{TABLES}{script}"), &context) {
        Ok(PlanStep::Done(planned)) => planned.warnings.into_iter().find(|warning| warning.contains("pattern")),
        Ok(PlanStep::NeedsSchema(_)) => None,
        Err(error) => Some(error.hint.clone().unwrap_or_else(|| format!("no hint for {error}"))),
    }
}

/// Checks cases that consist of a script with `@`, a mistake in that place, and the text that the hint must propose.
fn check<'a>(cases: impl IntoIterator<Item = (&'a str, &'a str, &'a str)>) {
    let mut failures = Vec::new();
    for (script, mistake, proposal) in cases {
        let hint = advice(&script.replace('@', mistake)).unwrap_or_default();
        if !hint.contains(proposal) {
            failures.push(format!("{mistake}: the hint is {hint:?}"));
        }
        failures.extend(advice(&script.replace('@', proposal)).map(|hint| format!("{proposal}: {hint}")));
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn the_functions_and_operators_of_other_systems_get_an_equivalent() {
    let cases = [
        ("approx_count_distinct(id)", "COUNT(DISTINCT id)"),
        ("array_length(tags, 1)", "CARDINALITY(tags)"),
        ("bool_and(id > 1)", "MIN(id > 1)"),
        ("bool_or(id > 1)", "MAX(id > 1)"),
        ("contains(name, 'a')", "INSTR(name, 'a') > 0"),
        ("count_if(id > 1)", "COUNT(*) FILTER (WHERE id > 1)"),
        ("date(ts)", "CAST(ts AS DATE)"),
        ("dateadd(day, 1, ts)", "TIMESTAMPADD(DAY, 1, ts)"),
        ("datediff('days', ts, ts)", "TIMESTAMPDIFF(DAY, ts, ts)"),
        ("date_part('hour', ts)", "EXTRACT(HOUR FROM ts)"),
        ("epoch(ts)", "EXTRACT(EPOCH FROM ts)"),
        ("epoch_ms(id)", "TO_TIMESTAMP_LTZ(id, 3)"),
        ("gen_random_uuid()", "UUID()"),
        ("getdate()", "LOCALTIMESTAMP"),
        ("group_concat(name)", "LISTAGG(name)"),
        ("json_extract(name, '$.a')", "JSON_QUERY(name, '$.a')"),
        ("json_extract_string(name, '$.a')", "JSON_VALUE(name, '$.a')"),
        ("len(name)", "CHAR_LENGTH(name)"),
        ("list(name)", "ARRAY_AGG(name)"),
        ("median(id)", "PERCENTILE(id, 0.5)"),
        ("quantile_cont(id, 0.9)", "PERCENTILE(id, 0.9)"),
        ("regexp_matches(name, 'a')", "REGEXP(name, 'a')"),
        ("split_part(name, ',', 2)", "SPLIT_INDEX(name, ',', 2 - 1)"),
        ("strftime(ts, '%Y-%m-%dT%H:%M')", "DATE_FORMAT(ts, 'yyyy-MM-dd''T''HH:mm')"),
        ("string_split(name, ',')", "SPLIT(name, ',')"),
        ("strpos(name, 'a')", "INSTR(name, 'a')"),
        ("strptime(name, '%d/%m/%Y')", "TO_TIMESTAMP(name, 'dd/MM/yyyy')"),
        ("to_char(ts, 'Mon YYYY')", "DATE_FORMAT(ts, 'MMM yyyy')"),
        ("today()", "CURRENT_DATE"),
        ("trunc(`unit price`)", "TRUNCATE(`unit price`)"),
        ("name ~ 'a'", "REGEXP(name, 'a')"),
        ("name !~ 'a'", "NOT REGEXP(name, 'a')"),
        ("name ~* 'a'", "REGEXP(name, '(?i)' || 'a')"),
        ("id ^ 2", "POWER(id, 2)"),
        ("name -> 'a b'", "JSON_QUERY(name, '$[''a b'']')"),
        ("name -> 'a' ->> 0", "JSON_VALUE(name, '$.a[0]')"),
        ("unit_price", "`unit price`"),
    ];
    check(cases.map(|(mistake, proposal)| ("SELECT @ FROM t", mistake, proposal)));
}

#[test]
fn a_time_pattern_of_another_system_is_translated() {
    let format = "SELECT DATE_FORMAT(ts, @) FROM t";
    check([
        (format, "'%Y-%m-%d'", "'yyyy-MM-dd'"),
        (format, "'YYYY-MM-DD'", "'yyyy-MM-dd'"),
        (format, "'yyyy-mm-dd'", "'yyyy-MM-dd'"),
        (format, "'YYYY-MM-DD HH24:MI'", "'yyyy-MM-dd HH:mm'"),
        (format, "'YYYY-MM-DD HH:mm:ss'", "'yyyy-MM-dd HH:mm:ss'"),
        ("SELECT TO_TIMESTAMP(name, @) FROM t", "'%d.%m.%Y %H:%M'", "'dd.MM.yyyy HH:mm'"),
        ("SELECT TO_TIMESTAMP(name, @) FROM t", "'DD/MMM/YYYY:HH:mm:ss Z'", "'dd/MMM/yyyy:HH:mm:ss Z'"),
        ("SELECT TO_DATE(name, @) FROM t", "'M/d/YY'", "'M/d/yy'"),
    ]);
    assert_eq!(advice(&format.replace('@', "'yyyy-DDD ''100%'''")), None);
}

#[test]
fn arguments_and_types_in_the_notation_of_other_systems_are_corrected() {
    let sum = "SELECT SUM(@) FROM t";
    let declared = "CREATE TABLE d (c @) WITH ('connector' = 'print'); SELECT 1";
    check([
        (sum, "'unit price'", "`unit price`"),
        (sum, "[unit price]", "`unit price`"),
        (sum, "[id]", "`id`"),
        (sum, "name", "CAST(name AS DOUBLE)"),
        ("SELECT REGEXP_EXTRACT(name, @, 1) FROM t", r"'(\\d+)\\.'", r"'(\d+)\.'"),
        (declared, "jsonb", "STRING"),
        (declared, "timestamptz", "TIMESTAMP_LTZ"),
        ("CREATE TABLE d @ WITH ('connector' = 'datagen'); SELECT 1", "", "(id BIGINT, name STRING)"),
    ]);
    assert_eq!(advice(r"SELECT REGEXP(name, 'C:\\data') FROM t"), None);
}

#[test]
fn every_way_to_name_a_file_leads_to_the_quoted_path() {
    let cases = [
        ("FROM read_csv('a.csv')", "FROM 'a.csv'"),
        ("FROM read_csv_auto('a.csv', header = true)", "FROM 'a.csv'"),
        ("FROM TABLE(read_parquet('it''s/*.parquet'))", "FROM 'it''s/*.parquet'"),
        ("FROM a.csv", "FROM 'a.csv'"),
        ("FROM a.csv.gz", "FROM 'a.csv.gz'"),
        ("FROM \"a.csv\"", "FROM 'a.csv'"),
        ("FROM `a.csv`", "FROM 'a.csv'"),
        ("FROM data/a.csv", "FROM 'data/a.csv'"),
        ("FROM ./a.csv", "FROM './a.csv'"),
        ("FROM /data/logs", "FROM '/data/logs'"),
        ("FROM sales-2026.csv", "FROM 'sales-2026.csv'"),
    ];
    let directory = "SET '@' = '/w';".replace('@', weir_sql::WORKING_DIRECTORY) + "SELECT * @ LIMIT 1";
    check(cases.map(|(mistake, proposal)| (directory.as_str(), mistake, proposal)));
}

#[test]
fn the_statements_and_clauses_of_other_systems_get_an_alternative() {
    let batch = "SET 'execution.runtime-mode' = 'batch'";
    let numbers = "CREATE TEMPORARY TABLE numbers (n BIGINT) WITH ('connector' = 'datagen', \
        'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '3')";
    check([
        ("@; SELECT * FROM TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR)", "", batch),
        ("@; SELECT COUNT(*) FROM t GROUP BY TUMBLE(ts, INTERVAL '1' HOUR)", "", batch),
        ("@; SELECT * FROM numbers", "SELECT * FROM generate_series(1, 3)", numbers),
        ("SELECT id + 1 AS next FROM t WHERE @ > 1", "next", "(id + 1)"),
        ("SELECT ts - @ FROM t", "1", "INTERVAL '1' DAY"),
        ("SELECT * FROM @", "public.t", "t"),
        ("@ t", "FROM", "SELECT * FROM"),
        ("@ VIEW v AS SELECT 1", "CREATE TEMP", "CREATE TEMPORARY"),
        ("@ SELECT 1", "EXPLAIN ANALYZE", "EXPLAIN"),
        ("@", "SET TIME ZONE 'UTC'", "SET 'table.local-time-zone' = 'UTC'"),
        ("SET @ = 2", "parallelism", "'parallelism.default'"),
        ("@", "\\dt", "SHOW TABLES"),
        ("@", "SELECT * FROM information_schema.tables", "SHOW TABLES"),
    ]);
}

#[test]
fn hints_that_describe_an_edit_work_and_name_no_generated_column() {
    for (mistake, hint, corrected) in [
        ("SELECT id, FROM t", "Remove the comma before FROM.", "SELECT id FROM t"),
        ("SELECT TOP 1 id FROM t", "End the query with LIMIT and the number of rows.", "SELECT id FROM t LIMIT 1"),
        ("SELECT * EXCLUDE (id) FROM t", "List the columns instead of *. DESCRIBE shows them.", "SELECT name FROM t"),
        (
            "SELECT DISTINCT ON (name) id FROM t",
            "To keep one row for each key, end the SELECT with QUALIFY ROW_NUMBER() OVER (PARTITION BY name ORDER BY …) = 1.",
            "SELECT id FROM t QUALIFY ROW_NUMBER() OVER (PARTITION BY name ORDER BY ts) = 1",
        ),
        (
            "SELECT unnest(tags) FROM t",
            "Write CROSS JOIN UNNEST(tags) AS u (item) at the end of FROM, and select item.",
            "SELECT item FROM t CROSS JOIN UNNEST(tags) AS u (item)",
        ),
        (
            "SELECT expr FROM (SELECT COUNT(*) FROM t)",
            "An expression needs a name from AS where it is selected, as in COUNT(*) AS total.",
            "SELECT total FROM (SELECT COUNT(*) AS total FROM t)",
        ),
        (
            "INSERT INTO out SELECT id FROM t WHERE id > 0 ON CONFLICT DO NOTHING",
            "Remove ON CONFLICT, or write to such a table.",
            "INSERT INTO out SELECT id FROM t WHERE id > 0",
        ),
        (
            "INSERT INTO out SELECT COUNT(*) FROM t",
            "Write CAST(… AS INT).",
            "INSERT INTO out SELECT CAST(COUNT(*) AS INT) FROM t",
        ),
    ] {
        assert_eq!(advice(mistake).as_deref(), Some(hint), "{mistake}");
        assert_eq!(advice(corrected), None, "{corrected}");
    }
}

#[test]
fn a_string_in_a_table_hint_can_contain_the_end_of_a_comment() {
    let query = "INSERT INTO out SELECT id FROM t /*+ OPTIONS('path' = '/a/*/b/*/') */ WHERE id > 0 /* it's */";
    let graph = plan(&format!("{TABLES}{query}"), &PlanContext::default()).unwrap().graph.unwrap();
    let paths = graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Source(source) => source.connector.options.get("path").map(String::as_str),
        _ => None,
    });
    assert_eq!(paths.collect::<Vec<_>>(), ["/a/*/b/*/"]);
    assert_eq!(without_secrets(query), query);
    assert_eq!(without_secrets("t /*+ OPTIONS('password' = 'a*/b') */"), "t /*+ OPTIONS('password' = '******') */");
}
