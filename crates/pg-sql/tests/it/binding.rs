//! Tests what PostgreSQL cannot confirm: the extensions of its dialect, the limits, and the interface of the binder.

use std::cell::RefCell;
use std::sync::Arc;

use weir_pg_sql::bind::{Environment, ForeignCall, bind_expression, bind_query};
use weir_pg_sql::plan::Expr;
use weir_pg_sql::syntax::{CasedNames, Explain, ParsedQuery, Read, split};
use weir_pg_types::{Context, Modifier, Result, SqlState, Type};

use crate::database::Database;

const TABLE: &str =
    "WITH t (k, v, ts) AS (VALUES (1, 'a', timestamp '2027-01-03 12:07'), (1, NULL, NULL), (2, 'c', NULL))";
/// The stack of the query server's threads.
const STACK_BYTES: usize = 16 << 20;

fn run(sql: &str) -> Result<String> {
    let answer = Arc::new(Database { tables: Vec::new() }).query(sql, &[], "UTC")?;
    let row = |row: Vec<Option<String>>| row.into_iter().map(Option::unwrap_or_default).collect::<Vec<_>>().join("|");
    Ok(answer.rows.into_iter().map(row).collect::<Vec<_>>().join("; "))
}

fn parse(sql: &str) -> ParsedQuery {
    let Read::Query(query) = Read::parse(split(sql, &CasedNames::new()).unwrap().remove(0).tokens).unwrap() else {
        panic!("{sql} is not a query")
    };
    query
}

#[test]
fn forms_of_other_dialects_are_accepted_where_postgresql_fails() {
    let cases = [
        (
            "SELECT json_value('{\"a\": 1}', 'lax $.a' RETURNING STRING), json_query('[1]', '$' RETURNING ARRAY<STRING>)",
            "1|{1}",
        ),
        ("SELECT json_object(KEY 'a' VALUE 1, KEY 'b' VALUE NULL ABSENT ON NULL)", "{\"a\" : 1}"),
        ("SELECT CAST(1 AS STRING), CAST('1.5' AS DOUBLE), CAST(1 AS TINYINT), CAST(X'1F' AS BYTES)", "1|1.5|1|\\x1f"),
        (
            "SELECT CAST(['1', '2'] AS ARRAY<INT>), CAST(ts AS TIMESTAMP_LTZ(9)) FROM t LIMIT 1",
            "{1,2}|2027-01-03 12:07:00+00",
        ),
        ("SELECT TRY_CAST(v AS INT), TRY_CAST(k * 9 AS DECIMAL(1)) FROM t", "|9; |9; |"),
        ("SELECT k FROM t WHERE k::text = 2 AND '\\x1f'::bytea = X'1F'", "2"),
        ("SELECT k + 1 AS n, count(*) AS c FROM t GROUP BY n HAVING c > 0 ORDER BY -n", "3|1; 2|2"),
        ("SELECT k, count(*) FROM t GROUP BY ALL ORDER BY 1", "1|2; 2|1"),
        ("SELECT value, r.value FROM range(3, 0, -2) r", "3|3; 1|1"),
        ("SELECT v FROM t QUALIFY row_number() OVER (PARTITION BY k ORDER BY v) = 1 ORDER BY 1", "a; c"),
        ("SELECT * EXCEPT (v, ts) REPLACE (-k AS k), t.* EXCLUDE (k, ts) FROM t LIMIT 1", "-1|a"),
        ("SELECT lag(v) IGNORE NULLS OVER (ORDER BY k, v) FROM t ORDER BY k, v", "; a; a"),
        ("SELECT array_agg(v IGNORE NULLS ORDER BY v) FROM t", "{a,c}"),
        ("SELECT r.v, s.r.k, r['v'] FROM (SELECT t AS r FROM t LIMIT 1) s", "a|1|a"),
        ("SELECT v FROM t LEFT SEMI JOIN (VALUES (2), (2)) u (k) USING (k)", "c"),
        ("SELECT count(*) FROM t LEFT ANTI JOIN (VALUES (2)) u (n) ON n = k", "2"),
        ("SELECT count() FROM t JOIN t u WHERE t.v <=> u.v", "3"),
        ("SELECT k, v FROM t WHERE k = 2 UNION ALL BY NAME SELECT 5 AS n, 3 AS k ORDER BY k", "2|c|; 3||5"),
        ("SELECT 60::timestamp, 1500::timestamp(3), 31::date", "1970-01-01 00:01:00|1970-01-01 00:00:01.5|1970-02-01"),
        ("SELECT CAST(4000000000 AS INT UNSIGNED), extract(dayofweek FROM ts) FROM t LIMIT 1", "4000000000|0"),
        ("SELECT ts::bigint, ts::timestamp(3)::bigint FROM t LIMIT 1", "1798978020000000|1798978020000"),
        ("SELECT CASE WHEN k = 1 THEN k ELSE v END, 'ab'::varbinary(4) FROM t ORDER BY 1 DESC LIMIT 1", "c|\\x6162"),
        ("SELECT k FROM t UNION SELECT 3 ORDER BY -k", "3; 2; 1"),
        ("SELECT ts - INTERVAL '2' DAYS + INTERVAL 1 HOUR FROM t LIMIT 1", "2027-01-01 13:07:00"),
        (
            "SELECT v, window_start::time, window_time::time
             FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '5' MINUTE))",
            "a|12:05:00|12:09:59.999",
        ),
        (
            "SELECT window_start::time, window_end::time
             FROM HOP(TABLE t, DESCRIPTOR(ts), '5 min', '10 min', '1 min') ORDER BY 1",
            "12:01:00|12:11:00; 12:06:00|12:16:00",
        ),
        (
            "SELECT window_start::time, window_end::time FROM CUMULATE(TABLE t, DESCRIPTOR(ts), '5 min', '15 min')",
            "12:00:00|12:10:00; 12:00:00|12:15:00",
        ),
    ];
    for (sql, expected) in cases {
        assert_eq!(run(&format!("{TABLE} {sql}")).expect(sql), expected, "{sql}");
    }
}

#[test]
fn missing_features_are_rejected_instead_of_ignored() {
    let queries = [
        "SELECT * FROM t TABLESAMPLE SYSTEM (1)",
        "SELECT * INTO u FROM t",
        "SELECT k FROM t GROUP BY DISTINCT ROLLUP (k)",
        "SELECT DISTINCT ON (k) generate_series(1, 2) FROM t ORDER BY k",
        "SELECT length(X'1F')",
        "SELECT upper(v COLLATE \"C\") FROM t",
        "SELECT upper(v COLLATE \"C\" || 'é') FROM t",
        "SELECT v ILIKE ANY (ARRAY['é' COLLATE \"C\"]) FROM t",
        "SELECT lower(c) FROM (SELECT v COLLATE \"C\" AS c FROM t) u",
        "SELECT lower(c) FROM (VALUES ('É' COLLATE \"C\")) u (c)",
        "SELECT v FROM t ORDER BY v COLLATE \"en-US-x-icu\"",
        "SELECT '1.2.3.4'::inet",
        "SELECT '1'::bit varying",
        "SELECT int4range(1, 5) @> k FROM t",
        "SELECT to_tsvector(v) @@ plainto_tsquery('a') FROM t",
        "SELECT point(1, 2)",
        "SELECT xmlelement(name a, v) FROM t",
        "SELECT json_array(SELECT 1)",
        "SELECT json_exists('1', '$x' PASSING current_date AS x)",
        "SELECT * FROM json_table('[]', '$[*]' COLUMNS (a int PATH '$.a'))",
        ", u (n) AS (SELECT 1) CYCLE n SET is_cycle USING path TABLE u",
        ", u (n) AS (SELECT 1) SEARCH DEPTH FIRST BY n SET position TABLE u",
        "SELECT 1 EXCEPT BY NAME SELECT 1",
        ", u AS (DELETE FROM t RETURNING k) SELECT 1",
    ];
    for sql in queries {
        assert_eq!(run(&format!("{TABLE} {sql}")).unwrap_err().state(), SqlState::FEATURE_NOT_SUPPORTED, "{sql}");
    }
}

#[test]
fn the_hint_for_an_unknown_column_lists_the_others() {
    let error = run(r#"SELECT c FROM (VALUES (1, 2, 3)) t (b, "A", "EXPR$2")"#).unwrap_err();
    let hint = r#"Columns are "A", b. An expression needs a name from AS in the table's definition."#;
    assert_eq!(error.report().hint.as_deref(), Some(hint));
}

#[test]
fn a_query_of_any_depth_runs_or_is_too_complex() {
    let shapes = [
        ["SELECT ", "(", "1", ")"],
        ["SELECT ", "", "1", " + 1"],
        ["SELECT ", "NOT ", "true", ""],
        ["SELECT ", "", "1", "::int8::int4"],
        ["SELECT ", "abs(", "1", ")"],
        ["SELECT ", "nullif(", "1", ", 2)"],
        ["SELECT ", "CASE 1 + 1 WHEN 2 THEN ", "1", " END"],
        ["SELECT ", "(", "true", " BETWEEN SYMMETRIC true AND false)"],
        ["SELECT ", "(SELECT ", "1", ")"],
        ["SELECT ", "(SELECT ", "1", " AS a ORDER BY a + a)"],
        ["SELECT ", "ROW((coalesce(", "ROW(1)", ")).*, 1)"],
        ["SELECT ", "", "1", " UNION SELECT 1"],
        ["", "SELECT * FROM (", "SELECT 1", ") t"],
        ["", "WITH t AS (", "SELECT 1", ") TABLE t"],
        ["SELECT ", "", "1 FROM (SELECT 1 AS a)", " FULL JOIN (SELECT 1 AS a) USING (a)"],
        ["SELECT 1 FROM ", "(SELECT 1) JOIN ", "(SELECT 1)", " ON true"],
    ];
    let check = move || {
        for [start, before, middle, after] in shapes {
            let nest = |depth| run(&format!("{start}{}{middle}{}", before.repeat(depth), after.repeat(depth)));
            nest(3).expect(before);
            for error in
                [23, 64, 98, 198].into_iter().filter_map(|depth| nest(depth).err()).chain([nest(2400).unwrap_err()])
            {
                assert_eq!(error.state(), SqlState::STATEMENT_TOO_COMPLEX, "{before}{middle}{after}: {error}");
            }
        }
    };
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(check).unwrap().join().unwrap();
}

#[test]
fn a_long_chain_of_conditions_is_not_deep() {
    assert_eq!(run(&format!("{TABLE} SELECT v FROM t WHERE {}k = 2", "k = 0 OR ".repeat(2000))).unwrap(), "c");
}

#[test]
fn a_statement_lists_its_tables_without_its_common_table_expressions() {
    let query = parse(
        "EXPLAIN (ANALYZE, COSTS off) WITH a AS (TABLE a), b AS (TABLE a), c AS (TABLE d), d AS (SELECT $2)
         SELECT (SELECT 1 FROM s.b) FROM b, c AS OF SAVEPOINT 'monday' old, unnest(x), s.b",
    );
    let tables: Vec<_> = query.tables.iter().map(|table| (table.to_string(), table.savepoint.as_deref())).collect();
    assert_eq!(tables, [("a".into(), None), ("d".into(), None), ("s.b".into(), None), ("c".into(), Some("monday"))]);
    assert_eq!(query.explain, Some(Explain { is_analyze: true, is_verbose: false }));
    assert_eq!(query.parameter_count, 2);
}

#[test]
fn a_declared_type_of_a_parameter_precedes_the_inferred_one() {
    let types = |sql, declared: &[Type]| {
        bind_query(&parse(sql), declared, &Context::default()).map(|query| query.parameter_types)
    };
    let sql = "SELECT $1 + 1, $2 = 1.5, $3 IS NULL LIMIT $4";
    assert_eq!(types(sql, &[Type::INT8, Type::UNKNOWN]).unwrap(), [Type::INT8, Type::NUMERIC, Type::TEXT, Type::INT8]);
    assert_eq!(types("SELECT $2", &[]).unwrap_err().state(), SqlState::INDETERMINATE_DATATYPE);
}

#[test]
fn an_expression_keeps_the_modifiers_of_its_parameters_and_reads_no_rows() {
    let price = (Type::NUMERIC, Some(Modifier::Decimal(8, 2)));
    let bind = |sql| bind_expression(sql, std::slice::from_ref(&price), &Context::default());
    let expr = bind("coalesce($1, $1)").unwrap().expr;
    assert_eq!((expr.data_type, expr.modifier), price);
    for sql in ["sum($1)", "rank() OVER ()", "generate_series(1, $1)", "(SELECT 1)", "$2", "1; 2"] {
        assert!(bind(sql).is_err(), "{sql}");
    }
}

/// Records the foreign syntax that it is asked for.
#[derive(Default)]
struct Recorder {
    context: Context,
    requests: RefCell<Vec<(String, usize)>>,
}

impl Environment for Recorder {
    fn context(&self) -> &Context {
        &self.context
    }

    fn foreign_syntax(&self, sql: &str, operands: &[Expr]) -> Result<Option<ForeignCall>> {
        self.requests.borrow_mut().push((sql.to_owned(), operands.len()));
        Ok(None)
    }
}

#[test]
fn the_environment_receives_the_syntax_of_flink_with_its_operands() {
    let cases = [
        ("timestampadd(day, 1 + 1, now())", "TIMESTAMPADD(DAY , $1 , $2)", 2),
        ("floor(now() TO hour)", "FLOOR($1 TO HOUR)", 1),
    ];
    for (sql, text, operand_count) in cases {
        let recorder = Recorder::default();
        assert_eq!(bind_expression(sql, &[], &recorder).unwrap_err().state(), SqlState::FEATURE_NOT_SUPPORTED);
        assert_eq!(recorder.requests.into_inner(), [(text.to_owned(), operand_count)]);
    }
}
