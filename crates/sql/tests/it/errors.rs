//! Tests of rejected scripts, which check the error's code, location, message and hint. One helper calls the planner.
//! The scripts start on line 3, after the declarations of the tables that they use.

mod datagen;
mod formats;
mod kafka;
mod patterns;
mod queries;
mod statements;

use weir_sql::{PlanContext, plan};
use weir_testkit::size::sized;

const TABLES: &str = "CREATE TABLE t (a INT, b STRING, ts TIMESTAMP(3), r ROW<x INT>, WATERMARK FOR ts AS ts) \
    WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json');\n\
    CREATE TABLE out (a INT, b STRING) WITH ('connector' = 'print');\n";

/// Returns the error that the user sees for each script.
fn refusals(scripts: &[&str]) -> String {
    let mut out = String::new();
    let connectors = weir_connector_kinds::nameable().map(|kind| kind.to_string()).collect::<Vec<_>>().join(", ");
    for script in scripts {
        let planned = plan(&format!("{TABLES}{script}"), &PlanContext::default());
        let error = planned.map(|planned| planned.explain).expect_err(script);
        let placed = matches!(error.facts.as_deref(), Some(weir_types::error::Facts::Position { line, column })
            if error.message.starts_with(&format!("line {line}, column {column}: ")));
        assert!(placed, "{script}: {error:?}");
        out.push_str(&format!("{script}\n    {}\n", error));
        if let Some(hint) = error.hint {
            // Keep the snapshots stable when connectors are added.
            out.push_str(&format!("    hint: {}\n", hint.replace(&connectors, "ALL")));
        }
    }
    out
}

#[test]
fn statements_and_syntax() {
    insta::assert_snapshot!(refusals(&[
        r#"SELEC a FROM t;"#,
        r#"(SELECT a FROM t) UNION;"#,
        r#"USE CATALOG c;"#,
        r#"EXECUTE STATEMENT SET BEGIN
INSERT INTO out SELECT a, b FROM t;"#,
        r#"INSERT INTO out SELECT a, 'unclosed FROM t;"#,
        r#"INSERT INTO out SELECT a, b FROM t WHERE;"#,
        r#"INSERT INTO out SELECT a, "b" FROM t;"#,
    ]), @r##"
SELEC a FROM t;
    INVALID_SQL: line 3, column 1: expected a statement, found SELEC
    hint: Statements are CREATE TABLE, CREATE MATERIALIZED TABLE, CREATE VIEW, CREATE FUNCTION, ALTER TABLE, DROP, SET, RESET, INSERT INTO, EXECUTE STATEMENT SET, REPLICATE DATABASE, SELECT, EXPLAIN, DESCRIBE and SHOW.
(SELECT a FROM t) UNION;
    INVALID_SQL: line 3, column 24: expected: SELECT, VALUES, or a subquery in the query body, found: ;
USE CATALOG c;
    INVALID_SQL: line 3, column 13: catalog c does not exist
    hint: Create it with CREATE CATALOG name WITH ('type' = 'generic_in_memory').
EXECUTE STATEMENT SET BEGIN
INSERT INTO out SELECT a, b FROM t;
    INVALID_SQL: line 3, column 1: the statement set has no END
    hint: Close it with END;.
INSERT INTO out SELECT a, 'unclosed FROM t;
    INVALID_SQL: line 3, column 27: unterminated string literal
INSERT INTO out SELECT a, b FROM t WHERE;
    INVALID_SQL: line 3, column 41: expected: an expression, found: ;
INSERT INTO out SELECT a, "b" FROM t;
    INVALID_SQL: line 3, column 27: "b" is quoted with double quotes
    hint: Quote strings with '…' and identifiers with `…`.
"##);
}

#[test]
fn names() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO out SELECT a, b FROM missing;"#,
        r#"INSERT INTO out SELECT a, b FROM T;"#,
        r#"INSERT INTO out SELECT A, b FROM t;"#,
        r#"INSERT INTO out
  SELECT a,
    nonsense(b) FROM t;"#,
        r#"INSERT INTO out SELECT a, uper(b) FROM t;"#,
        r#"INSERT INTO missing SELECT a, b FROM t;"#,
        r#"INSERT INTO out (a, c) SELECT a, b FROM t;"#,
        r#"INSERT INTO out SELECT r.y, b FROM t;"#,
        r#"INSERT INTO out SELECT a.x, b FROM t;"#,
        r#"DROP TABLE nothing;"#,
    ]), @r##"
INSERT INTO out SELECT a, b FROM missing;
    INVALID_SQL: line 3, column 34: table missing does not exist
    hint: Declare it first, with CREATE TABLE or CREATE VIEW.
INSERT INTO out SELECT a, b FROM T;
    INVALID_SQL: line 3, column 34: table T does not exist
    hint: Did you mean t? Names are case-sensitive.
INSERT INTO out SELECT A, b FROM t;
    INVALID_SQL: line 3, column 24: column A does not exist
    hint: Did you mean a? Names are case-sensitive.
INSERT INTO out
  SELECT a,
    nonsense(b) FROM t;
    INVALID_SQL: line 5, column 5: function NONSENSE does not exist
    hint: docs/sql/functions.md lists the functions.
INSERT INTO out SELECT a, uper(b) FROM t;
    INVALID_SQL: line 3, column 27: function UPER does not exist
    hint: Did you mean UPPER?
INSERT INTO missing SELECT a, b FROM t;
    INVALID_SQL: line 3, column 13: table missing does not exist
    hint: Declare it first, with CREATE TABLE or CREATE VIEW.
INSERT INTO out (a, c) SELECT a, b FROM t;
    INVALID_SQL: line 3, column 21: column c is not a writable column
    hint: Did you mean a? Names are case-sensitive.
INSERT INTO out SELECT r.y, b FROM t;
    INVALID_SQL: line 3, column 26: field y does not exist in ROW<x INT>
    hint: Did you mean x? Names are case-sensitive.
INSERT INTO out SELECT a.x, b FROM t;
    INVALID_SQL: line 3, column 26: INT has no field x
DROP TABLE nothing;
    INVALID_SQL: line 3, column 12: table nothing does not exist
    hint: Write IF EXISTS.
"##);
}

#[test]
fn types() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO out SELECT a FROM t;"#,
        r#"INSERT INTO out SELECT b, a FROM t;"#,
        r#"INSERT INTO out SELECT CAST(a AS BIGINT), b FROM t;"#,
        r#"INSERT INTO out SELECT a, b FROM t WHERE a;"#,
        r#"INSERT INTO out SELECT a, b FROM t WHERE a > TRUE;"#,
        r#"INSERT INTO out SELECT a + b, b FROM t;"#,
        r#"INSERT INTO out SELECT a, b FROM t UNION ALL SELECT b, b FROM t;"#,
        r#"INSERT INTO out SELECT a, b FROM t UNION ALL SELECT a FROM t;"#,
        r#"INSERT INTO out SELECT CAST(r AS INT), b FROM t;"#,
        r#"INSERT INTO out SELECT r, b FROM t;"#,
        r#"INSERT INTO out SELECT CAST(a AS INTT), b FROM t;"#,
        r#"INSERT INTO out SELECT a, b FROM t WHERE ts > 'yesterday';"#,
        r#"INSERT INTO out SELECT a, ROUND() FROM t;"#,
        r#"INSERT INTO out SELECT a, CASE WHEN a = 1 THEN 'x' ELSE 2 END FROM t;"#,
    ]), @r##"
INSERT INTO out SELECT a FROM t;
    INVALID_SQL: line 3, column 13: the query has 1 column, but 2 are written to out (The query has (a INT), the table (a INT, b STRING).)
INSERT INTO out SELECT b, a FROM t;
    INVALID_SQL: line 3, column 24: column b of the query is STRING but column a of the table is INT
    hint: Write CAST(b AS INT).
INSERT INTO out SELECT CAST(a AS BIGINT), b FROM t;
    INVALID_SQL: line 3, column 29: the expression is BIGINT but column a of the table is INT
    hint: Write CAST(… AS INT).
INSERT INTO out SELECT a, b FROM t WHERE a;
    INVALID_SQL: line 3, column 42: expected a BOOLEAN condition, found INT
INSERT INTO out SELECT a, b FROM t WHERE a > TRUE;
    INVALID_SQL: line 3, column 42: INT and BOOLEAN cannot be compared
    hint: CAST one side to the other's type.
INSERT INTO out SELECT a + b, b FROM t;
    INVALID_SQL: line 3, column 24: INT + STRING does not exist
    hint: CAST the STRING to a number, or concatenate strings with ||.
INSERT INTO out SELECT a, b FROM t UNION ALL SELECT b, b FROM t;
    INVALID_SQL: line 3, column 46: UNION ALL cannot combine column a INT and column b STRING
    hint: CAST them to a common type.
INSERT INTO out SELECT a, b FROM t UNION ALL SELECT a FROM t;
    INVALID_SQL: line 3, column 46: UNION ALL cannot combine 2 columns and 1 column
    hint: Select the same number of columns on both sides.
INSERT INTO out SELECT CAST(r AS INT), b FROM t;
    INVALID_SQL: line 3, column 29: ROW<x INT> cannot be cast to INT
INSERT INTO out SELECT r, b FROM t;
    INVALID_SQL: line 3, column 24: column r of the query is ROW<x INT> but column a of the table is INT
INSERT INTO out SELECT CAST(a AS INTT), b FROM t;
    INVALID_SQL: line 3, column 29: INTT is not a type
    hint: Types are BOOLEAN, TINYINT, SMALLINT, INT, BIGINT, FLOAT, DOUBLE, DECIMAL(p, s), STRING, VARCHAR(n), CHAR(n), BYTES, VARBINARY(n), DATE, TIME(p), TIMESTAMP(p), TIMESTAMP_LTZ(p), ROW<…>, ARRAY<…>, MAP<…>.
INSERT INTO out SELECT a, b FROM t WHERE ts > 'yesterday';
    INVALID_SQL: line 3, column 42: 'yesterday' is not a TIMESTAMP(3)
INSERT INTO out SELECT a, ROUND() FROM t;
    INVALID_SQL: line 3, column 27: ROUND does not take ()
    hint: It takes (a number [, INT]).
INSERT INTO out SELECT a, CASE WHEN a = 1 THEN 'x' ELSE 2 END FROM t;
    INVALID_SQL: line 3, column 27: CASE has values of incompatible types: (STRING, INT)
    hint: CAST them to a common type.
"##);
}

#[test]
fn later_releases() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO out SELECT a, b FROM t GROUP BY ROLLUP(a);"#,
    ]), @r##"
INSERT INTO out SELECT a, b FROM t GROUP BY ROLLUP(a);
    INVALID_SQL: line 3, column 27: column b must appear in GROUP BY
    hint: Add it to GROUP BY, or aggregate it: MAX(…).
"##);
}

#[test]
fn changelogs() {
    let files =
        "CREATE TABLE files (a INT, n BIGINT) WITH ('connector' = 'filesystem', 'path' = '/y', 'format' = 'json');";
    let stream = "CREATE TABLE stream (a INT, PRIMARY KEY (a) NOT ENFORCED) WITH ('connector' = 'stream-store', 'stream' = 's/t');";
    let totals = "CREATE VIEW totals AS SELECT a, COUNT(*) AS n, MAX(ts) AS ts FROM t GROUP BY a;";
    insta::assert_snapshot!(refusals(&[
        &format!("{files}\nINSERT INTO files SELECT a, COUNT(*) FROM t GROUP BY a;"),
        &format!("{files}\nINSERT INTO files SELECT 1, COUNT(*) FROM t;"),
        &format!("{files}{totals}\nINSERT INTO files SELECT 1, n FROM totals WHERE a > 5 UNION ALL SELECT a, 7 FROM t;"),
        &format!("{files}{totals}\nINSERT INTO files SELECT CAST(n AS INT), COUNT(a) FROM totals GROUP BY n;"),
        &format!("{stream}{totals}\nINSERT INTO stream SELECT DISTINCT CAST(n AS INT) FROM totals;"),
        &format!("{totals}\nINSERT INTO out SELECT a, 'x' FROM TABLE(TUMBLE(TABLE totals, DESCRIPTOR(ts), INTERVAL '1' SECOND));"),
        "CREATE TABLE u (a INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ('connector' = 'stream-store', 'stream' = 's/t', 'format' = 'debezium-json');\n\
        INSERT INTO out SELECT a, 'x' FROM TABLE(SESSION(TABLE u PARTITION BY a, DESCRIPTOR(ts), INTERVAL '1' SECOND)) GROUP BY a, window_start, window_end;",
        "INSERT INTO out SELECT a, b FROM t GROUP BY a;",
        "INSERT INTO out SELECT a, MAX(r) FROM t GROUP BY a;",
        "INSERT INTO out SELECT DISTINCT ON (a) a, b FROM t;",
        "INSERT INTO out SELECT a, 'x' FROM t GROUP BY a, NULL;",
    ]), @r##"
CREATE TABLE files (a INT, n BIGINT) WITH ('connector' = 'filesystem', 'path' = '/y', 'format' = 'json');
INSERT INTO files SELECT a, COUNT(*) FROM t GROUP BY a;
    INVALID_SQL: line 4, column 13: table sink files doesn't support consuming update changes which is produced by node GroupAggregate(groupBy=[a])
    hint: Aggregate over a window, or write upserts (a PRIMARY KEY with upsert-kafka, or with 'changelog.mode' = 'upsert' on a stream), or use 'format' = 'debezium-json'. To append each change as a row with a column op, select from TO_CHANGELOG((SELECT …)). To write only the final result, SET 'execution.runtime-mode' = 'batch'.
CREATE TABLE files (a INT, n BIGINT) WITH ('connector' = 'filesystem', 'path' = '/y', 'format' = 'json');
INSERT INTO files SELECT 1, COUNT(*) FROM t;
    INVALID_SQL: line 4, column 13: table sink files doesn't support consuming update changes which is produced by node GroupAggregate(groupBy=[])
    hint: Aggregate over a window, or write upserts (a PRIMARY KEY with upsert-kafka, or with 'changelog.mode' = 'upsert' on a stream), or use 'format' = 'debezium-json'. To append each change as a row with a column op, select from TO_CHANGELOG((SELECT …)). To write only the final result, SET 'execution.runtime-mode' = 'batch'.
CREATE TABLE files (a INT, n BIGINT) WITH ('connector' = 'filesystem', 'path' = '/y', 'format' = 'json');CREATE VIEW totals AS SELECT a, COUNT(*) AS n, MAX(ts) AS ts FROM t GROUP BY a;
INSERT INTO files SELECT 1, n FROM totals WHERE a > 5 UNION ALL SELECT a, 7 FROM t;
    INVALID_SQL: line 4, column 13: table sink files doesn't support consuming update changes which is produced by node GroupAggregate(groupBy=[a])
    hint: Aggregate over a window, or write upserts (a PRIMARY KEY with upsert-kafka, or with 'changelog.mode' = 'upsert' on a stream), or use 'format' = 'debezium-json'. To append each change as a row with a column op, select from TO_CHANGELOG((SELECT …)). To write only the final result, SET 'execution.runtime-mode' = 'batch'.
CREATE TABLE files (a INT, n BIGINT) WITH ('connector' = 'filesystem', 'path' = '/y', 'format' = 'json');CREATE VIEW totals AS SELECT a, COUNT(*) AS n, MAX(ts) AS ts FROM t GROUP BY a;
INSERT INTO files SELECT CAST(n AS INT), COUNT(a) FROM totals GROUP BY n;
    INVALID_SQL: line 4, column 13: table sink files doesn't support consuming update and delete changes which is produced by node GroupAggregate(groupBy=[n])
    hint: Aggregate over a window, or write upserts (a PRIMARY KEY with upsert-kafka, or with 'changelog.mode' = 'upsert' on a stream), or use 'format' = 'debezium-json'. To append each change as a row with a column op, select from TO_CHANGELOG((SELECT …)). To write only the final result, SET 'execution.runtime-mode' = 'batch'.
CREATE TABLE stream (a INT, PRIMARY KEY (a) NOT ENFORCED) WITH ('connector' = 'stream-store', 'stream' = 's/t');CREATE VIEW totals AS SELECT a, COUNT(*) AS n, MAX(ts) AS ts FROM t GROUP BY a;
INSERT INTO stream SELECT DISTINCT CAST(n AS INT) FROM totals;
    INVALID_SQL: line 4, column 13: table sink stream doesn't support consuming delete changes which is produced by node GroupAggregate(groupBy=[EXPR$0])
    hint: Aggregate over a window, or write upserts (a PRIMARY KEY with upsert-kafka, or with 'changelog.mode' = 'upsert' on a stream), or use 'format' = 'debezium-json'. To append each change as a row with a column op, select from TO_CHANGELOG((SELECT …)). To write only the final result, SET 'execution.runtime-mode' = 'batch'.
CREATE VIEW totals AS SELECT a, COUNT(*) AS n, MAX(ts) AS ts FROM t GROUP BY a;
INSERT INTO out SELECT a, 'x' FROM TABLE(TUMBLE(TABLE totals, DESCRIPTOR(ts), INTERVAL '1' SECOND));
    INVALID_SQL: line 4, column 74: column ts is not a time attribute (It is TIMESTAMP(3), but has no watermark.)
    hint: The input is bounded, so SET 'execution.runtime-mode' = 'batch' first. Otherwise, declare a WATERMARK FOR the column on the table.
CREATE TABLE u (a INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ('connector' = 'stream-store', 'stream' = 's/t', 'format' = 'debezium-json');
INSERT INTO out SELECT a, 'x' FROM TABLE(SESSION(TABLE u PARTITION BY a, DESCRIPTOR(ts), INTERVAL '1' SECOND)) GROUP BY a, window_start, window_end;
    UNSUPPORTED: line 3, column 14: this kind of window over table u, whose rows are updated and deleted, is not supported
    hint: TUMBLE, HOP and CUMULATE over event time accept updating input.
INSERT INTO out SELECT a, b FROM t GROUP BY a;
    INVALID_SQL: line 3, column 27: column b must appear in GROUP BY
    hint: Add it to GROUP BY, or aggregate it: MAX(…).
INSERT INTO out SELECT a, MAX(r) FROM t GROUP BY a;
    INVALID_SQL: line 3, column 27: MAX does not take ROW<x INT>
INSERT INTO out SELECT DISTINCT ON (a) a, b FROM t;
    UNSUPPORTED: line 3, column 17: DISTINCT ON is not supported
    hint: To keep one row for each key, end the SELECT with QUALIFY ROW_NUMBER() OVER (PARTITION BY a ORDER BY …) = 1.
INSERT INTO out SELECT a, 'x' FROM t GROUP BY a, NULL;
    UNSUPPORTED: line 3, column 50: grouping by NULL is not supported
    hint: CAST it to a type.
"##);
}

#[test]
fn windows() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO out SELECT a, b FROM t WHERE COUNT(*) > 1;"#,
        r#"INSERT INTO out SELECT a, b FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(a), INTERVAL '1' SECOND));"#,
        r#"INSERT INTO out SELECT a, b FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts)));"#,
        r#"INSERT INTO out SELECT a, b FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' MONTH));"#,
        r#"INSERT INTO out SELECT a, b FROM TABLE(HOP(TABLE t, DESCRIPTOR(ts), INTERVAL '10' SECOND, INTERVAL '3' SECOND));"#,
        r#"INSERT INTO out SELECT a, b FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' SECOND)) GROUP BY window_start, window_end, a;"#,
        r#"INSERT INTO out SELECT a, b FROM EXPLODE(a);"#,
        r#"INSERT INTO out SELECT a, MAX(MAX(b)) FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' SECOND)) GROUP BY window_start, window_end, a;"#,
    ]), @r##"
INSERT INTO out SELECT a, b FROM t WHERE COUNT(*) > 1;
    INVALID_SQL: line 3, column 42: the aggregate COUNT cannot be used here
    hint: Aggregates are allowed in SELECT and HAVING, and cannot be nested.
INSERT INTO out SELECT a, b FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(a), INTERVAL '1' SECOND));
    INVALID_SQL: line 3, column 67: column a is not a time attribute (It is INT, but must be a timestamp.)
    hint: Compute a timestamp with CAST(… AS TIMESTAMP(3)), or with TO_TIMESTAMP_LTZ(…, 3) from epoch milliseconds. Outside batch mode, do so in a computed column of the table, and declare a WATERMARK FOR it.
INSERT INTO out SELECT a, b FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts)));
    INVALID_SQL: line 3, column 40: TUMBLE has no size
    hint: Write TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '10' SECOND) or HOP(TABLE t, DESCRIPTOR(ts), INTERVAL '5' SECOND, INTERVAL '10' SECOND): slide, then size.
INSERT INTO out SELECT a, b FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' MONTH));
    INVALID_SQL: line 3, column 81: an interval of months or years has no fixed length
    hint: Write it in days.
INSERT INTO out SELECT a, b FROM TABLE(HOP(TABLE t, DESCRIPTOR(ts), INTERVAL '10' SECOND, INTERVAL '3' SECOND));
    INVALID_SQL: line 3, column 40: the slide of 10000 ms is longer than the size of 3000 ms
    hint: The order is slide, then size.
INSERT INTO out SELECT a, b FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' SECOND)) GROUP BY window_start, window_end, a;
    INVALID_SQL: line 3, column 27: column b must appear in GROUP BY
    hint: Add it to GROUP BY, or aggregate it: MAX(…).
INSERT INTO out SELECT a, b FROM EXPLODE(a);
    UNSUPPORTED: line 3, column 34: the table function EXPLODE is not supported
    hint: Use TUMBLE, HOP, CUMULATE, SESSION or UNNEST, or declare the function with CREATE FUNCTION.
INSERT INTO out SELECT a, MAX(MAX(b)) FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' SECOND)) GROUP BY window_start, window_end, a;
    INVALID_SQL: line 3, column 31: the aggregate MAX cannot be used here
    hint: Aggregates are allowed in SELECT and HAVING, and cannot be nested.
"##);
}

#[test]
fn tables() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO t SELECT a, b, ts, r FROM t;
INSERT INTO out SELECT a, b FROM out;"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'cassandra'); TABLE u;"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'nexmrk'); TABLE u;"#,
        r#"CREATE TABLE u (a INT);"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'format' = 'json');"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'orc'); TABLE u;"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'nexmark', 'event.num' = '5');"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'nexmark', 'events.num' = 'many');"#,
        r#"CREATE TABLE u (a INT, a STRING) WITH ('connector' = 'print');"#,
        r#"CREATE TABLE u (a INTEGR) WITH ('connector' = 'print');"#,
        r#"CREATE TABLE u (a DECIMAL(40, 2)) WITH ('connector' = 'print');"#,
        r#"CREATE TABLE u (a ROW<x INT, y) WITH ('connector' = 'print');"#,
        r#"CREATE TABLE u (a INT, WATERMARK FOR a AS a) WITH ('connector' = 'print');"#,
        r#"CREATE TABLE u (a INT, b AS c + 1) WITH ('connector' = 'print');"#,
        r#"CREATE TABLE u (a INT PRIMARY KEY) WITH ('connector' = 'print');"#,
        r#"CREATE TABLE u (a INT METADATA FROM 'nothing', b INT) WITH ('connector' = 'stream-store', 'stream' = 'a/b');"#,
        r#"CREATE TABLE t (a INT) WITH ('connector' = 'print');"#,
        r#"CREATE TABLE u (a INT) PARTITIONED BY (b) WITH ('connector' = 'stream-store', 'stream' = 'a/b');"#,
        r#"CREATE TABLE u (a INT, b DOUBLE) PARTITIONED BY (b) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json');"#,
        r#"CREATE TABLE u (a INT) PARTITIONED BY (a) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json');"#,
        r#"CREATE TABLE u (a INT) WITH ('connector' = 'stream-store', 'stream' = 's/t', 'changelog.mode' = 'upsert');"#,
        r#"CREATE VIEW v AS SELECT a, a FROM t;"#,
    ]), @r##"
INSERT INTO t SELECT a, b, ts, r FROM t;
INSERT INTO out SELECT a, b FROM out;
    INVALID_SQL: line 4, column 34: table out cannot be read (Connector 'print' is a sink only.)
CREATE TABLE u (a INT) WITH ('connector' = 'cassandra'); TABLE u;
    INVALID_SQL: line 3, column 44: there is no connector 'cassandra'
    hint: Connectors are ALL.
CREATE TABLE u (a INT) WITH ('connector' = 'nexmrk'); TABLE u;
    INVALID_SQL: line 3, column 44: there is no connector 'nexmrk'
    hint: Did you mean 'nexmark'?
CREATE TABLE u (a INT);
    INVALID_SQL: line 3, column 22: the table has no option 'connector'
    hint: Add WITH ('connector' = '…'). Connectors are ALL.
CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'format' = 'json');
    INVALID_SQL: line 3, column 29: connector 'filesystem' needs the option 'path' (a path or URL; source: a file, directory or pattern; sink: a directory)
CREATE TABLE u (a INT) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'orc'); TABLE u;
    INVALID_ARGUMENT: line 3, column 84: option 'format' does not take the value 'orc' (It takes one of 'json', 'csv', 'raw', 'avro', 'avro-confluent', 'avro-registry', 'json-registry', 'proto-registry', 'protobuf', 'debezium-json', 'debezium-avro-confluent', 'canal-json', 'maxwell-json', 'ogg-json', 'parquet'.)
CREATE TABLE u (a INT) WITH ('connector' = 'nexmark', 'event.num' = '5');
    INVALID_SQL: line 3, column 55: connector 'nexmark' has no option 'event.num'
    hint: Did you mean 'events.num'?
CREATE TABLE u (a INT) WITH ('connector' = 'nexmark', 'events.num' = 'many');
    INVALID_ARGUMENT: line 3, column 70: option 'events.num' does not take the value 'many' (It takes an integer, zero or more.)
CREATE TABLE u (a INT, a STRING) WITH ('connector' = 'print');
    INVALID_SQL: line 3, column 24: column a is declared twice
CREATE TABLE u (a INTEGR) WITH ('connector' = 'print');
    INVALID_SQL: line 3, column 19: INTEGR is not a type
    hint: Types are BOOLEAN, TINYINT, SMALLINT, INT, BIGINT, FLOAT, DOUBLE, DECIMAL(p, s), STRING, VARCHAR(n), CHAR(n), BYTES, VARBINARY(n), DATE, TIME(p), TIMESTAMP(p), TIMESTAMP_LTZ(p), ROW<…>, ARRAY<…>, MAP<…>.
CREATE TABLE u (a DECIMAL(40, 2)) WITH ('connector' = 'print');
    INVALID_SQL: line 3, column 19: DECIMAL(40, 2) is not a valid type
    hint: The precision must be from 1 to 38, and the scale from 0 to the precision.
CREATE TABLE u (a ROW<x INT, y) WITH ('connector' = 'print');
    INVALID_SQL: line 3, column 31: expected a type, found )
CREATE TABLE u (a INT, WATERMARK FOR a AS a) WITH ('connector' = 'print');
    INVALID_SQL: line 3, column 38: a watermark requires a TIMESTAMP column, but a is INT
    hint: Add a computed column: TO_TIMESTAMP(s) for a string, or TO_TIMESTAMP_LTZ(ms, 3) for epoch milliseconds.
CREATE TABLE u (a INT, b AS c + 1) WITH ('connector' = 'print');
    INVALID_SQL: line 3, column 29: column c does not exist
    hint: Columns are a.
CREATE TABLE u (a INT PRIMARY KEY) WITH ('connector' = 'print');
    INVALID_SQL: line 3, column 23: a PRIMARY KEY cannot be enforced
    hint: Add NOT ENFORCED after it.
CREATE TABLE u (a INT METADATA FROM 'nothing', b INT) WITH ('connector' = 'stream-store', 'stream' = 'a/b');
    INVALID_SQL: line 3, column 17: connector 'stream-store' has no metadata 'nothing'
    hint: It has partition, offset, timestamp, key.
CREATE TABLE t (a INT) WITH ('connector' = 'print');
    INVALID_SQL: line 3, column 14: table t already exists
    hint: DROP it first, or write IF NOT EXISTS.
CREATE TABLE u (a INT) PARTITIONED BY (b) WITH ('connector' = 'stream-store', 'stream' = 'a/b');
    INVALID_SQL: line 3, column 40: column b does not exist
    hint: Did you mean a? Names are case-sensitive.
CREATE TABLE u (a INT, b DOUBLE) PARTITIONED BY (b) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json');
    INVALID_SQL: line 3, column 50: cannot partition by a column of type DOUBLE
    hint: Use a STRING, an integer, a BOOLEAN or a DATE: DATE_FORMAT(ts, 'HH:mm') converts a timestamp to a STRING.
CREATE TABLE u (a INT) PARTITIONED BY (a) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'json');
    INVALID_SQL: line 3, column 40: all columns are partition columns: none is left to store in the files
CREATE TABLE u (a INT) WITH ('connector' = 'stream-store', 'stream' = 's/t', 'changelog.mode' = 'upsert');
    INVALID_SQL: line 3, column 29: table u with 'changelog.mode' = 'upsert' needs a PRIMARY KEY, and no 'key.fields'
    hint: Declare PRIMARY KEY (…) NOT ENFORCED: it defines the record key.
CREATE VIEW v AS SELECT a, a FROM t;
    INVALID_SQL: line 3, column 13: view v has two columns named a
    hint: Give them distinct aliases with AS.
"##);
}

#[test]
fn options() {
    insta::assert_snapshot!(refusals(&[
        r#"SET 'parallelism.defualt' = '2';"#,
        r#"SET 'parallelism.default' = '0';"#,
        r#"SET 'table.local-time-zone' = 'Mars';"#,
    ]), @r##"
SET 'parallelism.defualt' = '2';
    INVALID_ARGUMENT: line 3, column 1: unknown option 'parallelism.defualt'
    hint: Did you mean 'parallelism.default'?
SET 'parallelism.default' = '0';
    INVALID_ARGUMENT: line 3, column 1: option 'parallelism.default' does not take the value '0'
    hint: It takes a positive integer.
SET 'table.local-time-zone' = 'Mars';
    INVALID_ARGUMENT: line 3, column 1: option 'table.local-time-zone' does not take the value 'Mars'
    hint: It takes an IANA name such as 'Europe/Berlin'.
"##);
}

#[test]
fn no_prefix_of_a_script_makes_the_planner_panic() {
    let script = format!(
        "{}\nCREATE TABLE o (n BIGINT) WITH ('connector' = 'print'); INSERT INTO o SELECT COUNT(DISTINCT auction) \
        FILTER (WHERE price > 1) FROM TABLE(HOP(TABLE bid, DESCRIPTOR(`dateTime`), INTERVAL '1' SECOND, INTERVAL '2' SECOND)) \
        GROUP BY window_start, window_end HAVING MAX(price) > 2;",
        include_str!("nexmark.sql")
    );
    for (end, _) in script.char_indices().step_by(sized(7, 1)) {
        // A prefix may be valid or not, but must never cause an internal error.
        if let Err(error) = plan(&script[..end], &PlanContext::default()) {
            assert_ne!(error.code, weir_types::Code::Internal, "{}: {error:?}", &script[..end]);
        }
    }
}

#[test]
fn expressions_that_would_exhaust_the_stack_or_memory_are_refused() {
    let chain = format!("INSERT INTO out SELECT a{}, b FROM t;", " + 1".repeat(1_000));
    let chains = format!("INSERT INTO out SELECT a{}, b FROM t;", " + 1".repeat(10_000));
    let parentheses = format!("INSERT INTO out SELECT {}a{}, b FROM t;", "(".repeat(5_000), ")".repeat(5_000));
    let message = |script: &str| refusals(&[script])[script.len()..].trim().to_owned();
    insta::assert_snapshot!([&chain, &chains, &parentheses].map(|script| message(script)).join("\n"), @r##"
INVALID_SQL: line 3, column 24: the expression is nested more than 200 levels deep
    hint: Split it with a view, or write IN (…) for a chain of ORs.
INVALID_SQL: line 3, column 20015: the statement has more than 20000 tokens
    hint: Split it with views.
INVALID_SQL: line 3, column 278: the statement is nested too deeply
    hint: Split it with a view.
"##);
}

#[test]
fn late_rows_need_a_table_with_columns_of_the_rows() {
    let source = |late: &str| {
        format!(
            "CREATE TABLE s (k INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ('connector' = 'filesystem', \
            'path' = '/x', 'format' = 'json', 'late-rows.table' = '{late}'); CREATE TABLE late (k INT, other INT) \
            WITH ('connector' = 'print'); INSERT INTO out SELECT k, 'x' FROM TABLE(TUMBLE(TABLE s, DESCRIPTOR(ts), \
            INTERVAL '1' SECOND)) GROUP BY window_start, window_end, k;"
        )
    };
    let message = |script: String| refusals(&[&script])[script.len()..].trim().to_owned();
    insta::assert_snapshot!(["missing", "late"].map(|late| message(source(late))).join("\n"), @r##"
INVALID_SQL: line 3, column 14: late-rows.table missing of table s does not exist
    hint: Declare it with CREATE TABLE, with the columns to keep.
INVALID_SQL: line 3, column 175: column other of the late-rows.table late does not exist in the window's input
    hint: Late rows have the columns of the window function's input table or query; remove the column, or select it there.
"##);
}

#[test]
fn late_rows_are_not_written_by_a_name_that_two_of_their_columns_have() {
    let refused = refusals(&[
        "CREATE TABLE s (k INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ('connector' = 'filesystem', \
        'path' = '/x', 'format' = 'json', 'late-rows.table' = 'late'); CREATE TABLE late (k INT) WITH ('connector' = 'print'); \
        INSERT INTO out SELECT 1, 'x' FROM TABLE(TUMBLE((SELECT k, k + 1 AS k, ts FROM s), DESCRIPTOR(ts), \
        INTERVAL '1' SECOND)) GROUP BY window_start, window_end;",
    ]);
    let message = "column k of the late-rows.table late is ambiguous in the window's input";
    assert!(refused.contains(message), "{refused}");
}

#[test]
fn metadata_that_is_only_read_is_not_written() {
    insta::assert_snapshot!(refusals(&[
        r#"CREATE TABLE s (a INT, o BIGINT METADATA FROM 'offset') WITH ('connector' = 'stream-store', 'stream' = 'a/b');
INSERT INTO s SELECT a, 1 FROM t;"#,
    ]), @r##"
CREATE TABLE s (a INT, o BIGINT METADATA FROM 'offset') WITH ('connector' = 'stream-store', 'stream' = 'a/b');
INSERT INTO s SELECT a, 1 FROM t;
    INVALID_SQL: line 4, column 13: metadata column o of table s cannot be written
    hint: Declare it METADATA … VIRTUAL to make it read-only.
"##);
}

#[test]
fn extensions_of_other_dialects_neither_reserve_words_nor_are_ignored() {
    plan(&format!("{TABLES}INSERT INTO out SELECT a, b glob FROM t"), &PlanContext::default()).expect("an alias");
    for call in ["SUM(a WHERE a > 1) OVER (ORDER BY ts)", "ABS(a WHERE a > 1)"] {
        let error = refusals(&[&format!("INSERT INTO out SELECT {call}, b FROM t;")]);
        assert!(error.contains("within the arguments is not supported"), "{error}");
    }
}
