//! Tests of errors in functions, VALUES, UNNEST and lookup joins.

use super::refusals;

#[test]
fn functions_of_users() {
    insta::assert_snapshot!(refusals(&[
        r#"DROP FUNCTION nothing;"#,
        r#"INSERT INTO out SELECT a, REGEXP_EXTRACT(b, '(?U)xy') FROM t;"#,
        r#"INSERT INTO out SELECT a, DATE_FORMAT(ts, 'yyyy-jj') FROM t;"#,
        r#"INSERT INTO out SELECT a, TO_TIMESTAMP(b, 'YYYY-MM') FROM t;"#,
        r#"INSERT INTO out SELECT a, JSON_VALUE(b, '$.a[x]') FROM t;"#,
        r#"INSERT INTO out SELECT a, JSON_VALUE(b, '$.a' RETURNING DATE) FROM t;"#,
        r#"INSERT INTO out SELECT a, JSON_VALUE(b) FROM t;"#,
        r#"INSERT INTO out SELECT a, JSON_VALUE(b, '$.a' DEFAULT 1 ON NOTHING) FROM t;"#,
        r#"INSERT INTO out SELECT a, JSON_OBJECT(b VALUE 1) FROM t;"#,
        r#"INSERT INTO out SELECT MAP['a'], b FROM t;"#,
        r#"INSERT INTO out SELECT ARRAY_POSITION(a, 1), b FROM t;"#,
        r#"INSERT INTO out SELECT CARDINALITY(ARRAY_CONCAT(ARRAY[1], ARRAY['x'])), b FROM t;"#,
        r#"INSERT INTO out SELECT a, b FROM t WHERE (a, b) IN ((1, 'x'), (2));"#,
        r#"INSERT INTO out SELECT a, b FROM t WHERE (a, b) < (1, 'x');"#,
        r#"INSERT INTO out SELECT a, b FROM t WHERE a OVERLAPS a;"#,
    ]), @r##"
DROP FUNCTION nothing;
    INVALID_SQL: line 3, column 15: function nothing does not exist
    hint: Only functions that the script has created can be dropped.
INSERT INTO out SELECT a, REGEXP_EXTRACT(b, '(?U)xy') FROM t;
    INVALID_SQL: line 3, column 45: '(?U)xy' is not a supported regular expression: the flag U is not supported
    hint: Rewrite the pattern without the unsupported construct.
INSERT INTO out SELECT a, DATE_FORMAT(ts, 'yyyy-jj') FROM t;
    INVALID_SQL: line 3, column 43: the pattern 'yyyy-jj' has the unknown letter j
    hint: Use a Java date-time pattern: 'yyyy-MM-dd HH:mm:ss'.
INSERT INTO out SELECT a, TO_TIMESTAMP(b, 'YYYY-MM') FROM t;
    INVALID_SQL: line 3, column 43: the pattern 'YYYY-MM' has the letter Y, which is not supported for parsing
    hint: Use a Java date-time pattern: 'yyyy-MM'.
INSERT INTO out SELECT a, JSON_VALUE(b, '$.a[x]') FROM t;
    INVALID_SQL: line 3, column 41: '$.a[x]' is not a JSON path: [x] is not an index, a quoted name or [*]
    hint: Example paths: '$.a.b[0]', '$[''a key'']', 'lax $.list[*].name'.
INSERT INTO out SELECT a, JSON_VALUE(b, '$.a' RETURNING DATE) FROM t;
    UNSUPPORTED: line 3, column 27: RETURNING DATE is not supported
    hint: Supported types are STRING, BOOLEAN, INT, DOUBLE; CAST the result.
INSERT INTO out SELECT a, JSON_VALUE(b) FROM t;
    INVALID_SQL: line 3, column 39: expected: ,, found: )
INSERT INTO out SELECT a, JSON_VALUE(b, '$.a' DEFAULT 1 ON NOTHING) FROM t;
    INVALID_SQL: line 3, column 57: expected: ON ERROR, found: ON
INSERT INTO out SELECT a, JSON_OBJECT(b VALUE 1) FROM t;
    INVALID_SQL: line 3, column 39: a key of JSON_OBJECT must be a string literal
INSERT INTO out SELECT MAP['a'], b FROM t;
    INVALID_SQL: line 3, column 24: a MAP requires a value for every key
    hint: Write MAP['a', 1, 'b', 2].
INSERT INTO out SELECT ARRAY_POSITION(a, 1), b FROM t;
    INVALID_SQL: line 3, column 24: ARRAY_POSITION takes an ARRAY, not INT
INSERT INTO out SELECT CARDINALITY(ARRAY_CONCAT(ARRAY[1], ARRAY['x'])), b FROM t;
    INVALID_SQL: line 3, column 36: ARRAY_CONCAT cannot combine arrays of (INT, STRING)
    hint: CAST them to a common type.
INSERT INTO out SELECT a, b FROM t WHERE (a, b) IN ((1, 'x'), (2));
    INVALID_SQL: line 3, column 64: (2) is not a list of 2 values
INSERT INTO out SELECT a, b FROM t WHERE (a, b) < (1, 'x');
    UNSUPPORTED: line 3, column 43: < between lists of values is not supported
    hint: Compare them one by one.
INSERT INTO out SELECT a, b FROM t WHERE a OVERLAPS a;
    INVALID_SQL: line 3, column 42: OVERLAPS compares periods
    hint: Write (start, end) OVERLAPS (start, end).
"##);
}

#[test]
fn rows_of_the_script_and_of_each_row() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO out VALUES (1, 'a'), (2);"#,
        r#"INSERT INTO out VALUES (1, 'a'), (TRUE, 'b');"#,
        r#"INSERT INTO out VALUES (1);"#,
        r#"INSERT INTO out SELECT a, 'x';"#,
        r#"INSERT INTO out SELECT x, b FROM t CROSS JOIN UNNEST(a) AS u (x);"#,
        r#"INSERT INTO out SELECT x, b FROM t CROSS JOIN UNNEST(ARRAY[1]) AS u (x, y);"#,
        r#"INSERT INTO out SELECT x, b FROM t RIGHT JOIN UNNEST(ARRAY[1]) AS u (x) ON TRUE;"#,
        r#"INSERT INTO out SELECT t.a, d.b FROM t JOIN t FOR SYSTEM_TIME AS OF t.ts AS d ON t.a = d.a;"#,
        r#"INSERT INTO out SELECT t.a, d.b FROM t JOIN t FOR SYSTEM_TIME AS OF PROCTIME() AS d ON t.a > d.a;"#,
        r#"INSERT INTO out SELECT t.a, out.b FROM t JOIN out FOR SYSTEM_TIME AS OF PROCTIME() ON t.a = out.a;"#,
        r#"INSERT INTO out SELECT t.a, d.b FROM t JOIN d FOR SYSTEM_TIME AS OF PROCTIME() ON t.a = d.a;"#,
        r#"INSERT INTO out SELECT c.a, d.b FROM (SELECT a, COUNT(*) AS n FROM t GROUP BY a) AS c JOIN t FOR SYSTEM_TIME AS OF PROCTIME() AS d ON c.n = d.a;"#,
    ]), @r##"
INSERT INTO out VALUES (1, 'a'), (2);
    INVALID_SQL: line 3, column 34: a row of VALUES has 1 value, but the first row has 2
INSERT INTO out VALUES (1, 'a'), (TRUE, 'b');
    INVALID_SQL: line 3, column 24: column 1 of VALUES has incompatible types: (INT, BOOLEAN)
    hint: CAST them to a common type.
INSERT INTO out VALUES (1);
    INVALID_SQL: line 3, column 13: the query has 1 column, but 2 are written to out (The query has (EXPR$0 INT NOT NULL), the table (a INT, b STRING).)
INSERT INTO out SELECT a, 'x';
    INVALID_SQL: line 3, column 24: column a does not exist
    hint: Column references are not allowed here.
INSERT INTO out SELECT x, b FROM t CROSS JOIN UNNEST(a) AS u (x);
    INVALID_SQL: line 3, column 54: UNNEST takes an ARRAY or MAP, not INT
    hint: Write FROM t CROSS JOIN UNNEST(t.elements) AS e (element).
INSERT INTO out SELECT x, b FROM t CROSS JOIN UNNEST(ARRAY[1]) AS u (x, y);
    INVALID_SQL: line 3, column 67: 2 names specified for the 1 column of UNNEST
    hint: Its columns are f0.
INSERT INTO out SELECT x, b FROM t RIGHT JOIN UNNEST(ARRAY[1]) AS u (x) ON TRUE;
    UNSUPPORTED: line 3, column 60: this join type with a lookup table or UNNEST is not supported
    hint: INNER, CROSS and LEFT JOIN are supported.
INSERT INTO out SELECT t.a, d.b FROM t JOIN t FOR SYSTEM_TIME AS OF t.ts AS d ON t.a = d.a;
    INVALID_SQL: line 3, column 45: t AS d is not a versioned table (A temporal join requires a table with a PRIMARY KEY and a WATERMARK, or a view with the first or last row of each key by event time.)
    hint: Write JOIN t FOR SYSTEM_TIME AS OF a.rowtime ON a.k = t.k, where k is the PRIMARY KEY of t, and both have a WATERMARK.
INSERT INTO out SELECT t.a, d.b FROM t JOIN t FOR SYSTEM_TIME AS OF PROCTIME() AS d ON t.a > d.a;
    INVALID_SQL: line 3, column 88: a lookup join needs an equality with a column of the table
    hint: Write JOIN t FOR SYSTEM_TIME AS OF s.proctime ON s.key = t.key, with proctime AS PROCTIME().
INSERT INTO out SELECT t.a, out.b FROM t JOIN out FOR SYSTEM_TIME AS OF PROCTIME() ON t.a = out.a;
    INVALID_SQL: line 3, column 47: table out cannot be read (Connector 'print' is a sink only.)
INSERT INTO out SELECT t.a, d.b FROM t JOIN d FOR SYSTEM_TIME AS OF PROCTIME() ON t.a = d.a;
    INVALID_SQL: line 3, column 45: table d does not exist
    hint: Declare it first, with CREATE TABLE or CREATE VIEW.
INSERT INTO out SELECT c.a, d.b FROM (SELECT a, COUNT(*) AS n FROM t GROUP BY a) AS c JOIN t FOR SYSTEM_TIME AS OF PROCTIME() AS d ON c.n = d.a;
    UNSUPPORTED: line 1, column 14: a lookup join with table t for rows that are updated or deleted is not supported
    hint: Do the lookup before aggregating, or join the table without FOR SYSTEM_TIME AS OF.
"##);
}

#[test]
fn invalid_create_table_like_is_rejected() {
    insta::assert_snapshot!(refusals(&[
        r#"CREATE TABLE u LIKE missing;"#,
        r#"CREATE TABLE u (c INT) LIKE t (INCLUDING EVERYTHING);"#,
        r#"CREATE TABLE u (a INT) LIKE t;"#,
        r#"CREATE TABLE u WITH ('path' = '/y') LIKE t (EXCLUDING OPTIONS);"#,
        r#"CREATE TABLE u AS SELECT a FROM t;"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'single-row'); TABLE u;"#,
        r#"CREATE TABLE u (a INT) WITH ('connector.type' = 'filesystem', 'connector.path' = '/x', 'format.type' = 'csv', 'connector.topic' = 'y');"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'csv', 'lookup.cache' = 'PARTIAL');"#,
    ]), @r##"
CREATE TABLE u LIKE missing;
    INVALID_SQL: line 3, column 21: table missing in the LIKE clause does not exist
    hint: Declare it first, with CREATE TABLE and its columns.
CREATE TABLE u (c INT) LIKE t (INCLUDING EVERYTHING);
    INVALID_SQL: line 3, column 42: expected ALL, DISTRIBUTION, METADATA, GENERATED, CONSTRAINTS, WATERMARKS, OPTIONS, PARTITIONS, found EVERYTHING
CREATE TABLE u (a INT) LIKE t;
    INVALID_SQL: line 3, column 17: column a is already declared in table t
    hint: Remove or rename it.
CREATE TABLE u WITH ('path' = '/y') LIKE t (EXCLUDING OPTIONS);
    INVALID_SQL: line 3, column 42: the table has no option 'connector'
    hint: Add WITH ('connector' = '…'). Connectors are ALL.
CREATE TABLE u AS SELECT a FROM t;
    INVALID_SQL: line 3, column 16: the table has no option 'connector'
    hint: To keep the result in Weir, write CREATE MATERIALIZED TABLE. Otherwise, name its destination. Add WITH ('connector' = '…'). Connectors are ALL.
CREATE TABLE u (a INT) WITH ('connector' = 'single-row'); TABLE u;
    INVALID_SQL: line 3, column 44: there is no connector 'single-row'
    hint: Connectors are ALL.
CREATE TABLE u (a INT) WITH ('connector.type' = 'filesystem', 'connector.path' = '/x', 'format.type' = 'csv', 'connector.topic' = 'y');
    INVALID_SQL: line 3, column 111: option 'connector.topic' uses the legacy syntax of Flink before 1.11
    hint: Write WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'csv', 'topic' = 'y').
CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'csv', 'lookup.cache' = 'PARTIAL');
    INVALID_ARGUMENT: line 3, column 108: option 'lookup.cache' does not take the value 'PARTIAL' (It takes one of 'FULL'.)
"##);
}

#[test]
fn views_that_would_exhaust_the_stack_or_memory_are_refused() {
    let views = |first: &str, next: &dyn Fn(&str) -> String| {
        let mut views = format!("CREATE VIEW v0 AS {first};\n");
        (1..40).for_each(|view| views += &format!("CREATE VIEW v{view} AS {};\n", next(&format!("v{}", view - 1))));
        views
    };
    let unions =
        views("SELECT a, b FROM t", &|view| format!("SELECT a, b FROM {view} UNION ALL SELECT a, b FROM {view}"));
    let columns = views("SELECT a, b FROM t", &|view| format!("SELECT *, * FROM {view}"));
    let rows = views("SELECT a, b FROM t", &|view| format!("SELECT ROW(a) AS a, b FROM {view}"));
    let types = format!("CREATE TABLE u (a {}INT{});", "ARRAY<".repeat(5_000), ">".repeat(5_000));
    let lists = format!("CREATE TABLE u (a INT{});", " ARRAY".repeat(5_000));
    let message = |script: &String| refusals(&[script])[script.len()..].trim().to_owned();
    insta::assert_snapshot!([&unions, &columns, &rows, &types, &lists].map(message).join("\n"), @r##"
UNSUPPORTED: line 13, column 50: UNION of more than 1000 relations is not supported
    hint: A view is inlined wherever it is used: read it once, and group or join its rows.
INVALID_SQL: line 14, column 20: SELECT returns more than 4000 columns
INVALID_SQL: line 24, column 27: column a nests more than 20 types
INVALID_SQL: line 3, column 145: a type is nested more than 20 levels deep
    hint: Keep inner parts as JSON in a STRING.
INVALID_SQL: line 3, column 149: a type is nested more than 20 levels deep
    hint: Keep inner parts as JSON in a STRING.
"##);
}

#[test]
fn an_unknown_runtime_mode_is_rejected() {
    insta::assert_snapshot!(refusals(&[r#"SET 'execution.runtime-mode' = 'automatic';"#]), @r##"
SET 'execution.runtime-mode' = 'automatic';
    INVALID_ARGUMENT: line 3, column 1: option 'execution.runtime-mode' does not take the value 'automatic'
    hint: It takes 'streaming' or 'batch'.
"##);
}

#[test]
fn options_of_another_format_are_refused() {
    insta::assert_snapshot!(refusals(&[
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'csv', 'json.ignore-parse-errors' = 'true');"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json', 'csv.allow-comments' = 'true');"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'debezium-json', 'json.fail-on-missing-field' = 'true');"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'stream-store', 'stream' = 's/t', 'format' = 'arrow', 'json.ignore-parse-errors' = 'true');"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'stream-store', 'stream' = 's/t', 'debezium-json.schema-include' = 'true');"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json', 'json.fail-on-missing-field' = 'true', 'json.ignore-parse-errors' = 'true');"#,
        r#"INSERT INTO out SELECT a, b FROM t /*+ OPTIONS('csv.allow-comments' = 'true') */;"#,
    ]), @r##"
CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'csv', 'json.ignore-parse-errors' = 'true');
    INVALID_SQL: line 3, column 91: option 'json.ignore-parse-errors' cannot be used with 'format' = 'csv'
    hint: Remove it, or declare the table with another format.
CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json', 'csv.allow-comments' = 'true');
    INVALID_SQL: line 3, column 92: option 'csv.allow-comments' cannot be used with 'format' = 'json'
    hint: Remove it, or declare the table with another format.
CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'debezium-json', 'json.fail-on-missing-field' = 'true');
    INVALID_SQL: line 3, column 101: option 'json.fail-on-missing-field' cannot be used with 'format' = 'debezium-json'
    hint: Remove it, or declare the table with another format.
CREATE TABLE u (a INT) WITH ('connector' = 'stream-store', 'stream' = 's/t', 'format' = 'arrow', 'json.ignore-parse-errors' = 'true');
    INVALID_SQL: line 3, column 98: option 'json.ignore-parse-errors' cannot be used with 'format' = 'arrow'
    hint: Remove it, or declare the table with another format.
CREATE TABLE u (a INT) WITH ('connector' = 'stream-store', 'stream' = 's/t', 'debezium-json.schema-include' = 'true');
    INVALID_SQL: line 3, column 78: option 'debezium-json.schema-include' cannot be used with 'format' = 'json'
    hint: Remove it, or declare the table with another format.
CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json', 'json.fail-on-missing-field' = 'true', 'json.ignore-parse-errors' = 'true');
    INVALID_ARGUMENT: line 3, column 29: options 'json.fail-on-missing-field' and 'json.ignore-parse-errors' contradict each other
    hint: Set only one of them to 'true'.
INSERT INTO out SELECT a, b FROM t /*+ OPTIONS('csv.allow-comments' = 'true') */;
    INVALID_SQL: line 3, column 36: option 'csv.allow-comments' cannot be used with 'format' = 'json'
    hint: Remove it, or declare the table with another format.
"##);
}
