//! Tests of the verdict for each kind of change. In a script, `[old|new]` marks an edit.

use weir_sql::{PlanContext, plan};
use weir_types::connector::{Dataset, TableIdentities};
use weir_types::graph::JobGraph;
use weir_types::migration::{OperatorComparison, StateVerdict, Tolerance};

use super::*;

const TABLES: &str = "
    CREATE TABLE t (k INT, v INT, a STRING, b STRING, r ROW<x INT, y INT>, l ARRAY<INT>, ts TIMESTAMP_LTZ(3),
      p AS PROCTIME(), WATERMARK FOR ts AS ts) WITH ('connector' = 'stream-store', 'stream' = 't');
    CREATE TABLE u (k INT, w INT) WITH ('connector' = 'stream-store', 'stream' = 'u');";
const SUMS: &str = "SELECT k, SUM(v) s FROM t GROUP BY k";
const WINDOWS: &str = "SELECT k, COUNT(*) n FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR))
    GROUP BY window_start, window_end, k";

pub(crate) fn version(script: &str, number: usize, context: &PlanContext) -> JobGraph {
    let script: String = script.split(['[', ']']).map(|part| part.split('|').nth(number).unwrap_or(part)).collect();
    plan(&script, context).unwrap_or_else(|error| panic!("{script}: {error}")).graph.unwrap()
}

fn script(tables: &str, query: &str) -> String {
    format!("{tables} CREATE TABLE o WITH ('connector' = 'blackhole') AS {query}")
}

fn versions(script: &str) -> [JobGraph; 2] {
    [0, 1].map(|number| version(script, number, &PlanContext::default()))
}

/// Summarises the verdicts of the stateful operators, and whether the sink's results change. They must not depend on
/// the parallelism, which decides whether aggregations have two phases.
fn verdicts(tables: &str, query: &str) -> String {
    tolerant_verdicts(tables, query, Tolerance::Exact)
}

fn tolerant_verdicts(tables: &str, query: &str, tolerance: Tolerance) -> String {
    let describe = |operator: &OperatorComparison| match &operator.state {
        _ if operator.name.starts_with("Source") => None,
        _ if operator.name.starts_with("Sink") => operator.changed_results.as_ref().map(|_| "other results".to_owned()),
        StateVerdict::Kept => Some("kept".to_owned()),
        StateVerdict::Migrated { changes } => Some(changes.join(", ")),
        StateVerdict::Partial { changes } => Some(format!("partial: {}", changes.join(", "))),
        StateVerdict::Rebuilt { reason } => Some(format!("rebuilt: {reason}")),
    };
    let summary = |old: &JobGraph, new: &JobGraph| {
        let comparison = compare(&without_secrets(old), new, tolerance).unwrap();
        comparison.operators.iter().filter_map(describe).collect::<Vec<_>>().join("; ")
    };
    let script = script(tables, query);
    let [old, new] = versions(&script);
    let [parallel, _] = versions(&format!("SET 'parallelism.default' = '2'; {script}"));
    assert_eq!(summary(&parallel, &old).replace("kept", "").replace("; ", ""), "", "{query}");
    summary(&old, &new)
}

fn check(cases: &[(&str, &str)]) {
    let found: Vec<_> = cases.iter().map(|(query, expected)| (query, verdicts(TABLES, query), expected)).collect();
    let wrong: Vec<_> = found.iter().filter(|(_, found, expected)| found != **expected).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn aggregate_calls_are_matched_by_their_meaning() {
    check(&[
        (
            "SELECT n, s FROM (SELECT [COUNT(*) n, AVG(v) s|AVG(v) s, COUNT(*) n] FROM t GROUP BY k)",
            "the aggregate calls are reordered",
        ),
        ("SELECT COUNT([*|1]) n FROM t GROUP BY k", "COUNT(1) continues from COUNT(*)"),
        ("SELECT [MIN(r.x) m,|] SUM(r.y) s FROM t GROUP BY k", "MIN(r.x) is removed; other results"),
        ("SELECT COUNT([*|v]) n FROM t GROUP BY k", "rebuilt: COUNT(v) is not in the old state; other results"),
        (
            "SELECT COUNT([*|DISTINCT 1]) n FROM t GROUP BY k",
            "rebuilt: COUNT(DISTINCT 1) is not in the old state; other results",
        ),
        (
            "SELECT COUNT(*) n FROM t GROUP BY [k, v|v, k]",
            "rebuilt: GROUP BY changed from (k, v) to (v, k); other results",
        ),
        ("SELECT SUM(v) [|+ 1] s FROM t GROUP BY k", "kept; other results"),
        (
            "SELECT MAX(x) m FROM ([SELECT v x FROM t UNION ALL SELECT w FROM u|SELECT w x FROM u UNION ALL SELECT v FROM t])",
            "kept",
        ),
    ]);
}

#[test]
fn a_condition_is_migrated_only_if_it_is_stricter_and_its_columns_are_stored() {
    check(&[
        ("SELECT SUM(v) s FROM t WHERE k > [1|2] GROUP BY k", "rows that fail k > 2 are removed; other results"),
        (
            "SELECT SUM(v) s FROM t WHERE k [>|>=] 2 GROUP BY k",
            "rebuilt: the condition k > 2 was removed; other results",
        ),
        ("SELECT SUM(v) s FROM t [|WHERE v > 2] GROUP BY k", "rebuilt: the condition v > 2 was added; other results"),
        ("SELECT SUM(v) s FROM t WHERE [k > 1 AND v > 2|v > 2 AND k > 1] GROUP BY k", "kept"),
        (
            "SELECT a FROM t JOIN u ON t.k = u.k WHERE a IN ('x'[, 'y'|])",
            "rows that fail a = 'x' are removed; other results",
        ),
        (
            "SELECT a FROM t JOIN u ON t.k = u.k [|WHERE b = 'x']",
            "rebuilt: the condition b = 'x' was added; other results",
        ),
        ("SELECT v, w FROM t JOIN u ON t.k = u.k [|WHERE v > w]", "kept; other results"),
        (
            "SELECT w FROM t LEFT JOIN (SELECT * FROM u [|WHERE w > 1]) u ON t.k = u.k",
            "rebuilt: the condition w > 1 was added; other results",
        ),
        (
            "SELECT SUM(v) s FROM t JOIN u ON t.k = u.k [|WHERE v > 1] GROUP BY w",
            "rows that fail v > 1 are removed; rebuilt: the condition v > 1 was added; other results",
        ),
        (
            "SELECT SUM(v) s FROM t JOIN u ON t.k = u.k [|WHERE w > 1] GROUP BY w",
            "rows that fail w > 1 are removed; rows that fail w > 1 are removed; other results",
        ),
        ("SELECT v FROM t [|WHERE v > 1] ORDER BY v LIMIT 2", "rebuilt: the condition v > 1 was added; other results"),
    ]);
}

#[test]
fn stored_rows_are_matched_by_their_origin() {
    check(&[
        ("SELECT a, w FROM [t LEFT JOIN u|u RIGHT JOIN t] ON t.k = u.k", "the inputs are swapped"),
        (
            "SELECT a, w FROM [t LEFT JOIN u|u LEFT JOIN t] ON t.k = u.k",
            "rebuilt: the join type has changed; other results",
        ),
        ("SELECT [a,|] b FROM t JOIN u ON t.k = u.k", "column a is removed; other results"),
        ("SELECT [a|b] x, v FROM t ORDER BY v LIMIT 2", "rebuilt: b is not in the old state; other results"),
        (
            "SELECT v FROM t ORDER BY v LIMIT [2|3]",
            "rebuilt: the limit changed from the top 2 to the top 3; other results",
        ),
        (
            "SELECT SUM(v) s FROM (SELECT v FROM t ORDER BY v LIMIT [3|2])",
            "the limit changed from the top 3 to the top 2; \
             rebuilt: the limit changed from the top 3 to the top 2; other results",
        ),
        (
            "SELECT MAX(x) m FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES [A|B].v AS x PATTERN (A B) DEFINE B AS B.v > 1)",
            "kept; rebuilt: MAX(LAST(v)) is computed from other values or types; other results",
        ),
        ("SELECT [x|y] z FROM (SELECT RAND() x, RAND() y FROM t) WHERE x * x < y * y", "other results"),
        ("SELECT [MIN(v) m,|] SUM(e) s FROM t CROSS JOIN UNNEST(l) AS x (e)", "MIN(v) is removed; other results"),
        (
            "SELECT SUM(w) s FROM t JOIN u FOR SYSTEM_TIME AS OF t.p ON t.[k|v] = u.k",
            "rebuilt: its input is new or has changed; other results",
        ),
    ]);
}

#[test]
fn an_option_that_only_accepts_malformed_records_keeps_the_state() {
    for (options, changed) in [
        ("'csv' [|, 'csv.null-markers' = 'NA', 'csv.date-order' = 'DMY', 'csv.decimal-separator' = '.']", None),
        ("'csv', 'csv.null-markers' = '[-|-;NA]'", None),
        ("'raw' [|, 'raw.ignore-parse-errors' = 'true']", None),
        ("'csv', 'csv.null-markers' = '[-|NA]'", Some("csv.null-markers")),
        ("'csv', 'csv.date-order' = '[DMY|MDY]'", Some("csv.date-order")),
        ("'csv' [|, 'csv.decimal-separator' = ',']", Some("csv.decimal-separator")),
        ("'raw' [|, 'raw.charset' = 'windows-1252']", Some("raw.charset")),
        ("'csv', 'csv.ignore-parse-errors' = 'true' [|, 'csv.date-order' = 'DMY']", Some("csv.date-order")),
    ] {
        let table = format!(
            "CREATE TABLE t (v INT) WITH ('connector' = 'stream-store', 'stream' = 't', 'format' = {options});"
        );
        let rebuilt = changed.map(|key| format!("rebuilt: the option '{key}' of table t has changed; other results"));
        assert_eq!(verdicts(&table, "SELECT v, COUNT(*) n FROM t GROUP BY v"), rebuilt.as_deref().unwrap_or("kept"));
    }
}

#[test]
fn tables_and_settings_affect_only_the_state_that_depends_on_them() {
    let changed = |from: &str, to: &str, query: &str| {
        verdicts(&TABLES.replacen(from, to, 1), query).replace("; other results", "")
    };
    let wide = |query| changed("v INT", "v [INT|BIGINT]", query);
    assert_eq!(wide("SELECT v FROM t WHERE v > 1 GROUP BY v"), "column v is widened from INT to BIGINT");
    assert_eq!(wide(SUMS), "kept");
    assert_eq!(wide("SELECT SUM(CAST(v AS SMALLINT)) s FROM t"), "kept");
    assert_eq!(wide("SELECT SUM(v * v) s FROM t"), "rebuilt: SUM(v * v) is computed from other values or types");
    assert_eq!(changed("v INT", "v [BIGINT|INT]", SUMS), "rebuilt: column v of table t changed from BIGINT to INT");
    let delayed = |query| changed("AS ts)", "AS ts [|- INTERVAL '1' SECOND])", query);
    assert_eq!([delayed(SUMS), delayed(WINDOWS)], ["kept", "rebuilt: the watermark of table t has changed"]);
    assert_eq!(changed("'t'", "'t' [|, 'group' = 'g']", SUMS), "kept");
    assert_eq!(
        changed("'t'", "'t' [, 'json.ignore-parse-errors' = 'true'|]", SUMS),
        "rebuilt: the option 'json.ignore-parse-errors' of table t has changed"
    );
    assert_eq!(changed("'t'", "'t' [|, 'json.ignore-parse-errors' = 'true']", SUMS), "kept");
    let skipping = |query| changed("'t'", "'t', 'error-handling.mode' = 'ignore'", query);
    assert_eq!(skipping(SUMS), "kept");
    assert!(skipping("SELECT SUM([CAST|TRY_CAST](CAST(v AS STRING) AS INT)) s FROM t").starts_with("rebuilt"));
    assert!(skipping("SELECT COUNT(*) n [, SUM(10 / v) s|] FROM t").starts_with("rebuilt"));
    assert_eq!(
        skipping("SELECT SUM([CAST|TRY_CAST](CAST(w AS STRING) AS INT)) s FROM u"),
        "SUM(TRY_CAST(CAST(w AS STRING) AS INT)) continues from SUM(CAST(CAST(w AS STRING) AS INT))"
    );
    let expiring = |query| changed("", "[SET 'table.exec.state.ttl' = '1 h';|]", query);
    assert_eq!([expiring(SUMS), expiring(WINDOWS)], ["rebuilt: the state TTL has changed", "kept"]);
    let zoned = |query| changed("", "[|SET 'table.local-time-zone' = 'Asia/Kolkata';]", query);
    assert_eq!(zoned(SUMS), "kept");
    assert!(zoned(WINDOWS).starts_with("rebuilt"));
    assert!(zoned("SELECT COUNT(*) n FROM t GROUP BY CAST(ts AS DATE)").starts_with("rebuilt"));
}

#[test]
fn a_wider_column_of_a_database_table_recovers_skipped_rows() {
    let verdict = |column: &str, mode: &str| {
        let table = format!(
            "CREATE TABLE t (k INT, v {column}) WITH ('connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1/shop',
             'table-name' = 't', 'error-handling.mode' = '{mode}');"
        );
        verdicts(&table, "SELECT k, MAX(v) m FROM t GROUP BY k")
    };
    assert!(!verdict("[INT|BIGINT]", "fail").starts_with("rebuilt"));
    assert!(verdict("[INT|BIGINT]", "ignore").starts_with("rebuilt: column v of table t changed from INT to BIGINT"));
    assert!(verdict("INT [NOT NULL|]", "ignore").starts_with("rebuilt"));
}

#[test]
fn an_update_recognises_another_spelling_of_a_stream() {
    for (stream, aliases) in [("'[t|default/t]'", 1), ("'[t|other/t]'", 0)] {
        let [old, new] = versions(&script(&TABLES.replace("'t'", stream), SUMS));
        assert_eq!(
            continued_tables(&old, &new, &TableIdentities::default(), Tolerance::Exact).len(),
            aliases,
            "{stream}"
        );
    }
}

#[test]
fn a_renamed_table_keeps_its_uid_in_later_restores() {
    let script = script(&TABLES.replace("TABLE t", "TABLE [t|s]"), &SUMS.replace("FROM t", "FROM [t|s]"));
    let [old, new] = versions(&script);
    assert!(renamed_tables(&old, &new, false).is_empty());
    let uid_aliases = renamed_tables(&old, &new, true);
    let renamed = version(&script, 1, &PlanContext { uid_aliases: uid_aliases.clone(), ..PlanContext::default() });
    assert!(
        compare(&old, &renamed, Tolerance::Exact)
            .unwrap()
            .operators
            .iter()
            .all(|operator| operator.changed_results.is_none())
    );
    assert_eq!(renamed_tables(&without_secrets(&renamed), &new, false), uid_aliases);
}

#[test]
fn a_new_hint_discards_state_only_if_the_user_allows_it() {
    let [old, new] = versions(&script(TABLES, &SUMS.replace("SELECT", "SELECT [|/*+ STATE_UID('x') */]")));
    assert_eq!(
        [false, true].map(|may_discard| compare_for_restore(
            &old,
            &new,
            may_discard,
            Tolerance::Exact,
            FilterScope::AllRows
        )
        .unwrap()
        .1
        .len()),
        [1, 0]
    );
}

#[test]
fn a_materializer_does_not_take_one_column_for_another() {
    let [old, new] = versions(&format!(
        "SET 'parallelism.default' = '2'; {TABLES}
         CREATE TABLE o (n BIGINT, x STRING, PRIMARY KEY (n) NOT ENFORCED)
           WITH ('connector' = 'stream-store', 'stream' = 'o', 'changelog.mode' = 'upsert');
         INSERT INTO o SELECT COUNT(*), [UPPER|LOWER](a) FROM t GROUP BY a"
    ));
    let (comparison, migrations) =
        compare_for_restore(&old, &new, true, Tolerance::Exact, FilterScope::AllRows).unwrap();
    let materializer = &comparison.operators[2];
    assert_eq!(materializer.replaced_columns, ["value0"]);
    assert_eq!(migrations[&materializer.uid].from, None);
}

#[test]
fn a_stored_plan_has_no_secrets() {
    let table = "CREATE TABLE t (k INT, v INT) WITH ('connector' = 'filesystem', 'path' = 's3://bucket/t',
        'format' = 'json', 's3.access-key' = 'name', 's3.secret-key' = '[old|new]-secret');";
    let [old, _] = versions(&script(table, SUMS));
    let plan = without_secrets(&old);
    let weir_types::graph::OperatorSpec::Source(source) = &plan.operators[0].spec else { panic!("not a source") };
    assert!(source.connector.options.values().all(|value| !value.contains("secret")));
    assert_eq!(verdicts(table, SUMS), "kept");
}

#[test]
fn a_cast_may_become_lenient_but_not_strict() {
    check(&[
        ("SELECT COUNT(*) n FROM t WHERE [|TRY_]CAST(a AS INT) > 0 GROUP BY [|TRY_]CAST(b AS INT)", "kept"),
        ("SELECT [TRY_|]CAST(a AS INT) n FROM t", "other results"),
    ]);
}

#[test]
fn an_edit_applies_from_now_on_only_to_append_only_input() {
    for (query, expected) in [
        ("SELECT [|MAX(v) m,] SUM(v) s FROM t GROUP BY k", "partial: MAX(v) covers new rows only (column m)"),
        ("SELECT SUM(v [|* 2]) s FROM t GROUP BY k", "partial: SUM(v * 2) continues from SUM(v) (column s)"),
        (
            "SELECT [|SUM(k) n,] SUM(v [|* 2]) s FROM t GROUP BY a",
            "partial: SUM(k) covers new rows only (column n), SUM(v * 2) continues from SUM(v) (column s)",
        ),
        (
            "SELECT COUNT(DISTINCT [v|k]) n FROM t GROUP BY a",
            "rebuilt: COUNT(DISTINCT k) cannot continue the results of column n",
        ),
        ("SELECT SUM(v) s [|, ARRAY_AGG(v) l] FROM t GROUP BY k", "rebuilt: ARRAY_AGG(v) is not in the old state"),
        (
            "SELECT COUNT(DISTINCT v) n [|, SUM(DISTINCT v) s] FROM t GROUP BY k",
            "rebuilt: SUM(DISTINCT v) is not in the old state",
        ),
        (
            "SELECT COUNT(DISTINCT v) n [|, COUNT(DISTINCT v) FILTER (WHERE k > 1) m] FROM t GROUP BY a",
            "partial: COUNT(DISTINCT v) FILTER (WHERE k > 1) covers new rows only (column m)",
        ),
        (
            "SELECT [a|b] x [|, w] FROM t JOIN u ON t.k = u.k",
            "partial: stored rows have a instead of b (column x), w is NULL in stored rows (column w)",
        ),
        (
            "SELECT [SUM(v) x|SUM(k) y] FROM t GROUP BY a",
            "partial: SUM(k) covers new rows only (column y), SUM(v) is removed",
        ),
        ("SELECT a [|, b] FROM t JOIN u ON t.k = u.k", "partial: b is NULL in stored rows (column b)"),
        (
            "SELECT SUM(v) s FROM t [WHERE v > 2|] GROUP BY k",
            "partial: the condition v > 2 was removed, which applies to new rows only",
        ),
        (
            "SELECT COUNT(*) n FROM t GROUP BY [k|v]",
            "partial: the state starts empty, because GROUP BY changed from (k) to (v)",
        ),
        (
            "SELECT MIN(s) m [|, SUM(s) n] FROM (SELECT SUM(v) s FROM t GROUP BY k)",
            "kept; rebuilt: SUM(SUM(v)) is not in the old state",
        ),
    ] {
        assert_eq!(tolerant_verdicts(TABLES, query, Tolerance::FromNow).replace("; other results", ""), expected);
    }
}

#[test]
fn state_outlasts_another_input_from_now_on() {
    let partial = |change: &str| format!("partial: {change}, which applies to new rows only");
    let replaced = partial("the input was replaced");
    let moved = format!("{TABLES} CREATE TABLE t2 WITH ('stream' = 't2') LIKE t;");
    for (query, expected) in [
        (
            "SELECT SUM(v) s FROM (SELECT k, v FROM t [|UNION ALL SELECT k, w FROM u]) GROUP BY k",
            partial("an operand of UNION ALL was added"),
        ),
        (
            "SELECT SUM(v) s FROM ([SELECT k, w v FROM u UNION ALL|] SELECT k, v FROM t) GROUP BY k",
            partial("an operand of UNION ALL was removed"),
        ),
        ("SELECT SUM(v) s FROM [t|t2] WHERE v > 1 GROUP BY k", replaced.clone()),
        ("SELECT a, w FROM [t|t2] x JOIN u ON x.k = u.k", replaced),
        (
            "[|SELECT SUM(v) s FROM t2 GROUP BY k UNION ALL] SELECT SUM(v) [+ COUNT(*)|] s FROM t GROUP BY k",
            "partial: the state starts empty, because table t2 was not read before; COUNT(*) is removed".to_owned(),
        ),
    ] {
        assert_eq!(tolerant_verdicts(&moved, query, Tolerance::FromNow).replace("; other results", ""), expected);
        assert!(verdicts(&moved, query).starts_with("rebuilt"), "{query}");
    }
}

#[test]
fn state_accepts_the_retractions_of_a_new_table_from_now_on() {
    let tables = format!("{TABLES} CREATE TABLE c WITH ('stream' = 'c', 'format' = 'debezium-json') LIKE u;");
    let union = "(SELECT k, v FROM t [|UNION ALL SELECT k, w FROM c])";
    for (query, expected) in [
        (
            format!("SELECT SUM(v) s, AVG(v) a, COUNT(*) n FROM {union} GROUP BY k"),
            "partial: an operand of UNION ALL was added, which applies to new rows only",
        ),
        (format!("SELECT MIN(v) m FROM {union} GROUP BY k"), "rebuilt: the state has another layout"),
        (
            "SELECT SUM(v) s, MIN(v) m FROM (SELECT k, v FROM t [UNION ALL SELECT k, w FROM c|]) GROUP BY k".to_owned(),
            "partial: an operand of UNION ALL was removed, which applies to new rows only",
        ),
        // The table is in use, so it can retract rows that the sums lack.
        (
            format!("SELECT w s FROM c UNION ALL SELECT SUM(v) FROM {union} GROUP BY k"),
            "rebuilt: the need for retractions has changed",
        ),
    ] {
        assert_eq!(tolerant_verdicts(&tables, &query, Tolerance::FromNow).replace("; other results", ""), expected);
    }
}

#[test]
fn state_with_a_ttl_inherits_the_nulls_of_a_new_join_column() {
    let verdict = |settings: &str, column: &str| {
        let [old, new] = versions(&format!(
            "{settings} {TABLES} CREATE TABLE o (a STRING, [|w INT,] PRIMARY KEY (a) NOT ENFORCED)
               WITH ('connector' = 'stream-store', 'stream' = 'o', 'changelog.mode' = 'upsert');
             INSERT INTO o SELECT a [|, {column}] FROM t LEFT JOIN u ON t.k = u.k"
        ));
        compare(&old, &new, Tolerance::FromNow).unwrap().operators.remove(3).state
    };
    let ttl = "SET 'table.exec.state.ttl' = '1 h';";
    assert_eq!(verdict(ttl, "w"), StateVerdict::Partial { changes: vec!["w is NULL in stored rows".to_owned()] });
    assert!(matches!(verdict(ttl, "COALESCE(w, 0)"), StateVerdict::Rebuilt { .. }));
    assert!(matches!(verdict("", "w"), StateVerdict::Rebuilt { .. }));
}

#[test]
fn the_shifts_of_match_counts_are_migrated_without_the_filters_of_the_rows() {
    let tables = "SET 'table.exec.state.ttl' = '1 h';
        CREATE TABLE l (k INT, v [INT|BIGINT]) WITH ('connector' = 'stream-store', 'stream' = 'l');
        CREATE TABLE r (k INT) WITH ('connector' = 'stream-store', 'stream' = 'r', 'format' = 'debezium-json');";
    let [old, new] = versions(&script(tables, "SELECT v FROM l WHERE k IN (SELECT k FROM r) [|AND v > 1]"));
    let operators = compare(&old, &new, Tolerance::Exact).unwrap().operators;
    let migrations = operators.into_iter().filter_map(|operator| operator.migration);
    let filters: Vec<_> =
        migrations.flat_map(|migration| migration.tables).map(|table| (table.to, table.filters.len())).collect();
    assert_eq!(filters, [("left", 1), ("right", 0), ("count_shifts", 0)].map(|(name, count)| (name.to_owned(), count)));
}

#[test]
fn identical_operators_are_told_apart_by_their_sinks() {
    let [old, new] = versions(&format!(
        "{TABLES} CREATE TABLE a (k INT, n BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'a');
         CREATE TABLE b WITH ('stream' = 'b') LIKE a;
         EXECUTE STATEMENT SET BEGIN [INSERT INTO a {WINDOWS};|] INSERT INTO b {WINDOWS}; END;"
    ));
    let comparison = compare(&old, &new, Tolerance::Exact).unwrap();
    assert!(comparison.operators.iter().all(|operator| operator.changed_results.is_none()), "{comparison:#?}");
}

#[test]
fn an_edit_from_now_on_keeps_the_state_of_its_own_statement() {
    let [old, new] = versions(&format!(
        "{TABLES} CREATE TABLE a (k INT, s BIGINT) WITH ('connector' = 'blackhole');
         CREATE TABLE b (k INT, s BIGINT) WITH ('connector' = 'blackhole');
         EXECUTE STATEMENT SET BEGIN
           INSERT INTO a SELECT k, SUM(v) FROM t WHERE v > 5 GROUP BY k;
           INSERT INTO b SELECT k, SUM(v) FROM t [|WHERE v > 5] GROUP BY k;
         END;"
    ));
    let sums = |graph: &JobGraph| {
        let sums = graph.operators.iter().filter(|operator| operator.name.starts_with("GroupAggregate"));
        sums.map(|operator| operator.uid.clone().unwrap()).collect::<Vec<_>>()
    };
    let comparison = compare(&old, &new, Tolerance::FromNow).unwrap();
    let origins: Vec<_> =
        sums(&new).iter().map(|uid| comparison.operator(uid).unwrap().from.clone().unwrap()).collect();
    assert_eq!(origins, sums(&old));
}

#[test]
fn a_sort_of_windows_can_be_added_without_a_rebuild() {
    let query = "SELECT k, LAST_VALUE(v) FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY window_start, window_end, k ORDER BY v) n
        FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR))) WHERE n = 1 GROUP BY k";
    let tables = format!("SET 'table.exec.sink.upsert-materialize' = '[NONE|AUTO]'; {TABLES}");
    let [unsorted, sorted] = versions(&script(&tables, query));
    assert_eq!(sorted.operators.iter().filter(|operator| operator.name == "Sort by k").count(), 1);
    assert!(unsorted.operators.iter().all(|operator| operator.name != "Sort by k"));
    for (old, is_added) in [(&unsorted, true), (&sorted, false)] {
        for operator in compare(old, &sorted, Tolerance::Exact).unwrap().operators {
            assert_eq!((operator.state, operator.changed_results), (StateVerdict::Kept, None), "{}", operator.name);
            assert_eq!(operator.from.is_none(), is_added && operator.name == "Sort by k", "{}", operator.name);
        }
    }
    assert!(sink_timings(&sorted, &unsorted).unwrap().pop_first().unwrap().1.is_changed);
}

#[test]
fn a_window_join_keeps_its_state_if_it_starts_to_wait_for_the_window_end_but_not_if_it_stops() {
    let side = "(SELECT * FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR)))";
    let [on_arrival, at_end] = versions(&format!(
        "{TABLES} CREATE TABLE a (k INT, e TIMESTAMP(3), PRIMARY KEY ([k, e|k]) NOT ENFORCED) WITH ('connector' = 'print');
         INSERT INTO a SELECT x.k, x.window_end FROM {side} x JOIN {side} y
         ON x.k = y.k AND x.window_start = y.window_start AND x.window_end = y.window_end;"
    ));
    let keeps_state = |old: &JobGraph, new: &JobGraph| {
        let join = new.operators.iter().find(|operator| operator.name.contains("Join")).unwrap();
        let comparison = compare(old, new, Tolerance::Exact).unwrap();
        comparison.operator(join.uid.as_ref().unwrap()).unwrap().state == StateVerdict::Kept
    };
    assert!(keeps_state(&on_arrival, &at_end));
    assert!(!keeps_state(&at_end, &on_arrival));
    assert!(sink_timings(&on_arrival, &at_end).unwrap().pop_first().unwrap().1.is_changed);
}

#[test]
fn the_timing_of_a_sink_changes_only_with_the_rules_by_which_rows_wait() {
    let top = "SELECT k FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY window_start, window_end ORDER BY v) n
        FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR))) WHERE n <= 2";
    let sessions = "SELECT COUNT(*) n FROM t WHERE v > 0 GROUP BY k, SESSION(ts, INTERVAL '1' HOUR)";
    let join = "SELECT x.v FROM t x JOIN t y ON x.k = y.v AND x.ts BETWEEN y.ts AND y.ts + INTERVAL '[1|2]' HOUR";
    for (query, is_changed) in [
        (WINDOWS.replace("'1'", "'[1|2]'"), true),
        (WINDOWS.replace('k', "[k|v]"), false),
        (top.replace("'1'", "'[1|2]'"), true),
        (top.replace("BY v", "BY [v|a]"), false),
        (sessions.replace("> 0", "> [0|1]"), true),
        (sessions.replace('*', "[*|a]"), false),
        (join.replace("JOIN", "LEFT JOIN"), true),
        (join.to_owned(), false),
        ("SELECT v FROM t WHERE k IN (SELECT [k|w] FROM u)".to_owned(), true),
        ("SELECT [v|a] FROM t WHERE k IN (SELECT k FROM u)".to_owned(), false),
    ] {
        let [old, new] = versions(&script(TABLES, &query));
        assert_eq!(sink_timings(&old, &new).unwrap().pop_first().unwrap().1.is_changed, is_changed, "{query}");
    }
}

#[test]
fn the_timing_of_a_sink_changes_if_branches_swap_their_windows_but_not_if_they_are_reordered() {
    let branch = |call: &str, condition: &str, hours: &str| {
        format!("SELECT {call} n FROM t WHERE {condition} GROUP BY TUMBLE(ts, INTERVAL '{hours}' HOUR)")
    };
    for (branches, is_changed) in [
        ([("SUM(v)", "k = 0", "[1|2]"), ("SUM(v)", "k = 1", "[2|1]")], true),
        ([("SUM(v)", "k = [0|1]", "1"), ("SUM(v)", "k = [1|0]", "2")], true),
        ([("SUM(v)", "k = 0", "[1|2]"), ("MAX(v)", "k = 0", "[2|1]")], true),
        ([("SUM(v)", "k = [0|2]", "[1|2]"), ("SUM(v)", "k = [1|3]", "[2|1]")], true),
        ([("SUM(v)", "k = [0|1]", "[1|2]"), ("SUM(v)", "k = [1|0]", "[2|1]")], false),
        ([("SUM(v)", "k = [0|2]", "1"), ("SUM(v)", "k = 1", "2")], false),
    ] {
        let query = branches.map(|(call, condition, hours)| branch(call, condition, hours)).join(" UNION ALL ");
        let [old, new] = versions(&script(TABLES, &query));
        assert_eq!(sink_timings(&old, &new).unwrap().pop_first().unwrap().1.is_changed, is_changed, "{query}");
    }
}

#[test]
fn a_sink_keeps_its_uid_only_if_its_server_reports_the_same_table() {
    let [old, new] = versions(&format!(
        "{TABLES} CREATE TABLE o (k INT) WITH ('connector' = 'jdbc', 'table-name' = 'o', 'username' = '[a|b]',
           'url' = 'jdbc:postgresql://127.0.0.1:[1|2]/shop');
         INSERT INTO o SELECT k FROM t"
    ));
    for (id, is_same) in [("old", true), ("other", false)] {
        let mut identities = TableIdentities::default();
        for (graph, id) in [(&old, "old"), (&new, id)] {
            let (_, sink) = graph.operators.last().unwrap().spec.table().unwrap();
            identities.insert(sink, Dataset { id: Some(id.to_owned()), ..Dataset::new("o".to_owned(), []) }.into());
        }
        assert_eq!(continued_tables(&old, &new, &identities, Tolerance::Exact).is_empty(), is_same);
        let comparison = compare(&relocated(&old, &new, &identities), &new, Tolerance::Exact).unwrap();
        assert_eq!(comparison.operators[1].changed_results.is_none(), is_same);
    }
}

#[test]
fn a_restore_recognises_a_sink_by_its_recorded_identity() {
    let script = format!(
        "{TABLES} CREATE TABLE o (k INT) WITH ('connector' = 'jdbc', 'table-name' = 'o',
           'url' = 'jdbc:postgresql://127.0.0.1:[1|2]/shop');
         INSERT INTO o SELECT k FROM t"
    );
    for (id, is_same) in [("old", true), ("other", false)] {
        let [mut old, mut new] = versions(&script);
        for (graph, id) in [(&mut old, "old"), (&mut new, id)] {
            let mut identities = TableIdentities::default();
            let (_, sink) = graph.operators.last().unwrap().spec.table().unwrap();
            identities.insert(sink, Dataset { id: Some(id.to_owned()), ..Dataset::new("o".to_owned(), []) }.into());
            graph.record_identities(&identities);
        }
        let mut stored = without_secrets(&old);
        assert_eq!(unfilled_sinks(&stored, &new).is_empty(), is_same);
        relocate_for_restore(&mut stored, &new);
        let comparison = compare(&stored, &new, Tolerance::Exact).unwrap();
        assert_eq!(comparison.operators[1].changed_results.is_none(), is_same);
    }
}

#[test]
fn a_restore_recognises_another_spelling_of_a_location() {
    for (stream, aliases) in [("'[t|default/t]'", 1), ("'[t|other/t]'", 0)] {
        let [old, new] = versions(&script(&TABLES.replace("'t'", stream), SUMS));
        assert_eq!(renamed_tables(&without_secrets(&old), &new, false).len(), aliases, "{stream}");
    }
}

#[test]
fn a_sink_has_the_same_keys_if_only_its_other_columns_change() {
    for (query, expected) in
        [("k, v [|* 2] FROM t", true), ("k [|* 2], v FROM t", false), ("k, v FROM t [|WHERE v > 1]", false)]
    {
        let [old, new] = versions(&format!(
            "{TABLES} CREATE TABLE o (k INT, v INT, PRIMARY KEY (k) NOT ENFORCED)
               WITH ('connector' = 'stream-store', 'stream' = 'o', 'changelog.mode' = 'upsert');
             INSERT INTO o SELECT {query}"
        ));
        let comparison = compare(&old, &new, Tolerance::FromNow).unwrap();
        assert_eq!(comparison.operators.last().unwrap().has_same_keys, expected, "{query}");
    }
}

#[test]
fn a_filter_for_new_rows_keeps_the_stored_rows_of_append_only_inputs() {
    let verdict = |query: &str, scope| {
        let [old, new] = versions(&script(TABLES, query));
        let operators = compare_with_scope(&old, &new, Tolerance::FromNow, scope).unwrap().operators;
        operators.into_iter().find(|operator| operator.name.contains("Join")).unwrap().state
    };
    let removed = StateVerdict::Migrated { changes: vec!["rows that fail v > 2 are removed".to_owned()] };
    let kept = vec!["the condition v > 2 was added, which applies to new rows only".to_owned()];
    let inserts = "SELECT v FROM t WHERE [|v > 2 AND] NOT EXISTS (SELECT 1 FROM u WHERE u.k = t.k)";
    assert_eq!(verdict(inserts, FilterScope::AllRows), removed);
    assert_eq!(verdict(inserts, FilterScope::NewRows), StateVerdict::Partial { changes: kept });
    // The join would otherwise never receive the retractions of the rows that it keeps.
    let updates = inserts.replace("FROM t", "FROM (SELECT k, MAX(v) v FROM t GROUP BY k) t");
    assert!(matches!(verdict(&updates, FilterScope::NewRows), StateVerdict::Migrated { .. }));
}
