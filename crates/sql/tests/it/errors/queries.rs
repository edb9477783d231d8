//! Tests of rejected queries: aggregates, set operations, subqueries, joins, Top-N, OVER and hints.

use super::refusals;

#[test]
fn lists_of_values() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO out SELECT a, LISTAGG(a) FROM t GROUP BY a;"#,
        r#"INSERT INTO out SELECT a, LISTAGG(b, b) FROM t GROUP BY a;"#,
        r#"INSERT INTO out SELECT a, LISTAGG(b, ',', 1) FROM t GROUP BY a;"#,
        r#"INSERT INTO out SELECT a, LISTAGG(*) FROM t GROUP BY a;"#,
        r#"INSERT INTO out SELECT a, MAX(b) WITHIN GROUP (ORDER BY b) FROM t GROUP BY a;"#,
        r#"INSERT INTO out SELECT a, LISTAGG(b ORDER BY a) WITHIN GROUP (ORDER BY b) FROM t GROUP BY a;"#,
        r#"INSERT INTO out SELECT a, LISTAGG(b LIMIT 2) FROM t GROUP BY a;"#,
        r#"INSERT INTO out SELECT a, STRING_AGG(DISTINCT b ORDER BY ts) FROM t GROUP BY a;"#,
        r#"INSERT INTO out SELECT a, COLLECT(b) FROM t GROUP BY a;"#,
        r#"INSERT INTO out SELECT a, MAX(DISTINCT b, 1) FROM t GROUP BY a;"#,
        r#"INSERT INTO out SELECT a, PERCENTILE(a, 0.5) FROM t GROUP BY a;"#,
    ]), @r#"
INSERT INTO out SELECT a, LISTAGG(a) FROM t GROUP BY a;
    INVALID_SQL: line 3, column 27: LISTAGG does not take INT
    hint: CAST it to STRING.
INSERT INTO out SELECT a, LISTAGG(b, b) FROM t GROUP BY a;
    UNSUPPORTED: line 3, column 38: LISTAGG with a separator that is not a string literal is not supported
    hint: Write LISTAGG(x, ', ').
INSERT INTO out SELECT a, LISTAGG(b, ',', 1) FROM t GROUP BY a;
    UNSUPPORTED: line 3, column 27: LISTAGG with 3 arguments is not supported
    hint: It takes a string and a separator.
INSERT INTO out SELECT a, LISTAGG(*) FROM t GROUP BY a;
    INVALID_SQL: line 3, column 27: LISTAGG does not take *
INSERT INTO out SELECT a, MAX(b) WITHIN GROUP (ORDER BY b) FROM t GROUP BY a;
    UNSUPPORTED: line 3, column 27: ORDER BY in MAX is not supported
    hint: Only LISTAGG and ARRAY_AGG accept it.
INSERT INTO out SELECT a, LISTAGG(b ORDER BY a) WITHIN GROUP (ORDER BY b) FROM t GROUP BY a;
    INVALID_SQL: line 3, column 27: LISTAGG has ORDER BY twice
    hint: Remove one of them.
INSERT INTO out SELECT a, LISTAGG(b LIMIT 2) FROM t GROUP BY a;
    UNSUPPORTED: line 3, column 27: this clause within the arguments is not supported
    hint: Remove it.
INSERT INTO out SELECT a, STRING_AGG(DISTINCT b ORDER BY ts) FROM t GROUP BY a;
    INVALID_SQL: line 3, column 27: STRING_AGG with DISTINCT can only be ordered by its argument
    hint: Write STRING_AGG(DISTINCT x ORDER BY x), or group the rows by the value first.
INSERT INTO out SELECT a, COLLECT(b) FROM t GROUP BY a;
    INVALID_SQL: line 3, column 27: the expression is MAP<STRING, INT> but column b of the table is STRING
    hint: Write CAST(… AS STRING).
INSERT INTO out SELECT a, MAX(DISTINCT b, 1) FROM t GROUP BY a;
    UNSUPPORTED: line 3, column 27: MAX with 2 arguments is not supported
    hint: It takes one argument.
INSERT INTO out SELECT a, PERCENTILE(a, 0.5) FROM t GROUP BY a;
    INVALID_SQL: line 3, column 27: the expression is DOUBLE but column b of the table is STRING
    hint: Write CAST(… AS STRING).
"#);
}

#[test]
fn set_operations() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO out SELECT a, b FROM t INTERSECT SELECT a FROM t;"#,
        r#"INSERT INTO out SELECT a, b FROM t EXCEPT SELECT b, b FROM t;"#,
        r#"INSERT INTO out SELECT a, b FROM t UNION BY NAME SELECT a, b FROM t;"#,
        r#"CREATE TABLE files (a INT) WITH ('connector' = 'filesystem', 'path' = '/y', 'format' = 'json');
INSERT INTO files SELECT a FROM t EXCEPT SELECT a + 1 FROM t;"#,
    ]), @r##"
INSERT INTO out SELECT a, b FROM t INTERSECT SELECT a FROM t;
    INVALID_SQL: line 3, column 46: INTERSECT cannot combine 2 columns and 1 column
    hint: Select the same number of columns on both sides.
INSERT INTO out SELECT a, b FROM t EXCEPT SELECT b, b FROM t;
    INVALID_SQL: line 3, column 43: EXCEPT cannot combine column a INT and column b STRING
    hint: CAST them to a common type.
INSERT INTO out SELECT a, b FROM t UNION BY NAME SELECT a, b FROM t;
    UNSUPPORTED: line 3, column 50: UNION BY NAME is not supported
    hint: Write UNION or UNION ALL: columns are matched by position.
CREATE TABLE files (a INT) WITH ('connector' = 'filesystem', 'path' = '/y', 'format' = 'json');
INSERT INTO files SELECT a FROM t EXCEPT SELECT a + 1 FROM t;
    INVALID_SQL: line 4, column 13: table sink files doesn't support consuming delete changes which is produced by node GroupAggregate(groupBy=[a])
    hint: Aggregate over a window, or write upserts (a PRIMARY KEY with upsert-kafka, or with 'changelog.mode' = 'upsert' on a stream), or use 'format' = 'debezium-json'. To append each change as a row with a column op, select from TO_CHANGELOG((SELECT …)). To write only the final result, SET 'execution.runtime-mode' = 'batch'.
"##);
}

#[test]
fn subqueries() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO out SELECT a, b FROM t WHERE a > (SELECT a, b FROM t);"#,
        r#"INSERT INTO out SELECT a, (SELECT r FROM t) FROM t;"#,
        r#"INSERT INTO out VALUES ((SELECT MAX(a) FROM t), 'x');"#,
        r#"INSERT INTO out SELECT a, b FROM t GROUP BY a, (SELECT MAX(b) FROM t);"#,
        r#"INSERT INTO out SELECT a, b FROM t WHERE (a, b) IN (SELECT a FROM t);"#,
        r#"INSERT INTO out SELECT (SELECT SUM(t.a) FROM t AS u), b FROM t;"#,
        r#"INSERT INTO out SELECT t.a, u.b FROM t FULL JOIN t AS u ON EXISTS (SELECT 1 FROM t AS v WHERE v.a = t.a AND v.b = u.b);"#,
        r#"INSERT INTO out SELECT (SELECT MAX(a) FROM t WHERE a < s.x), 'x' FROM (SELECT RAND() AS x FROM t) AS s;"#,
        r#"INSERT INTO out SELECT a, (SELECT MAX(u.b) FROM t AS u WHERE u.b < t.b) FROM t GROUP BY a;"#,
    ]), @r##"
INSERT INTO out SELECT a, b FROM t WHERE a > (SELECT a, b FROM t);
    INVALID_SQL: line 3, column 47: a scalar subquery must return one column, not 2
    hint: Select one.
INSERT INTO out SELECT a, (SELECT r FROM t) FROM t;
    INVALID_SQL: line 3, column 28: the expression is ROW<x INT> but column b of the table is STRING
    hint: Write CAST(… AS STRING).
INSERT INTO out VALUES ((SELECT MAX(a) FROM t), 'x');
    UNSUPPORTED: line 3, column 26: a subquery here is not supported
    hint: Subqueries are allowed in SELECT, ON, WHERE and HAVING. Select it in an inner query, and refer to that column.
INSERT INTO out SELECT a, b FROM t GROUP BY a, (SELECT MAX(b) FROM t);
    UNSUPPORTED: line 3, column 49: a subquery here is not supported
    hint: Subqueries are allowed in SELECT, ON, WHERE and HAVING. Select it in an inner query, and refer to that column.
INSERT INTO out SELECT a, b FROM t WHERE (a, b) IN (SELECT a FROM t);
    INVALID_SQL: line 3, column 43: IN compares 2 values with a subquery of 1 column
INSERT INTO out SELECT (SELECT SUM(t.a) FROM t AS u), b FROM t;
    UNSUPPORTED: line 3, column 25: an aggregate over only outer columns in a correlated subquery is not supported
    hint: Compute the aggregate in a derived table of the outer query, and refer to its column.
INSERT INTO out SELECT t.a, u.b FROM t FULL JOIN t AS u ON EXISTS (SELECT 1 FROM t AS v WHERE v.a = t.a AND v.b = u.b);
    UNSUPPORTED: line 3, column 68: a subquery that references both sides of a RIGHT or FULL JOIN is not supported
    hint: Write a LEFT JOIN.
INSERT INTO out SELECT (SELECT MAX(a) FROM t WHERE a < s.x), 'x' FROM (SELECT RAND() AS x FROM t) AS s;
    UNSUPPORTED: line 3, column 25: a subquery correlated with a random or clock-dependent value is not supported
    hint: Write the rows to a table first, or join them.
INSERT INTO out SELECT a, (SELECT MAX(u.b) FROM t AS u WHERE u.b < t.b) FROM t GROUP BY a;
    INVALID_SQL: line 3, column 28: column b must appear in GROUP BY
    hint: Add it to GROUP BY, or aggregate it: MAX(…).
"##);
}

#[test]
fn joins() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO out SELECT t.a, u.b FROM t JOIN t AS u;"#,
        r#"INSERT INTO out SELECT a, u.b FROM t JOIN t AS u ON t.a = u.a;"#,
        r#"INSERT INTO out SELECT t.a, u.b FROM t JOIN t AS u ON t.a = u.c;"#,
        r#"INSERT INTO out SELECT t.a, u.b FROM t JOIN t AS u USING (c);"#,
        r#"INSERT INTO out SELECT t.a, u.b FROM t LEFT SEMI JOIN t AS u ON t.a = u.a;"#,
        r#"INSERT INTO out SELECT t.a, u.b FROM t LEFT ANTI JOIN t AS u ON t.a = u.a;"#,
        r#"INSERT INTO out SELECT t.a, u.b FROM t RIGHT JOIN LATERAL (SELECT b FROM t AS v WHERE v.a = t.a) AS u ON TRUE;"#,
        r#"INSERT INTO out SELECT t.a, u.b FROM t ASOF JOIN t AS u MATCH_CONDITION (t.ts >= u.ts) ON t.a = u.a;"#,
        r#"CREATE TABLE files (a INT) WITH ('connector' = 'filesystem', 'path' = '/y', 'format' = 'json');
INSERT INTO files SELECT t.a FROM t LEFT JOIN t AS u ON t.a = u.a;"#,
        r#"INSERT INTO out SELECT t.a, u.b FROM t JOIN (SELECT a, MAX(b) AS b FROM t GROUP BY a) AS u FOR SYSTEM_TIME AS OF t.ts ON t.a = u.a;"#,
    ]), @r##"
INSERT INTO out SELECT t.a, u.b FROM t JOIN t AS u;
    INVALID_SQL: line 3, column 45: JOIN without ON
    hint: Write JOIN t ON …, or CROSS JOIN t for all pairs.
INSERT INTO out SELECT a, u.b FROM t JOIN t AS u ON t.a = u.a;
    INVALID_SQL: line 3, column 24: column a is ambiguous: it exists in both t and u
    hint: Qualify it with the table name, as in t.a.
INSERT INTO out SELECT t.a, u.b FROM t JOIN t AS u ON t.a = u.c;
    INVALID_SQL: line 3, column 61: column c does not exist
    hint: Columns are a, b, ts, r.
INSERT INTO out SELECT t.a, u.b FROM t JOIN t AS u USING (c);
    INVALID_SQL: line 3, column 59: column c does not exist
    hint: Columns are a, b, ts, r.
INSERT INTO out SELECT t.a, u.b FROM t LEFT SEMI JOIN t AS u ON t.a = u.a;
    UNSUPPORTED: line 3, column 55: SEMI JOIN is not supported
    hint: Write WHERE x IN (SELECT …) or WHERE EXISTS (SELECT …).
INSERT INTO out SELECT t.a, u.b FROM t LEFT ANTI JOIN t AS u ON t.a = u.a;
    UNSUPPORTED: line 3, column 55: ANTI JOIN is not supported
    hint: Write WHERE NOT EXISTS (SELECT …).
INSERT INTO out SELECT t.a, u.b FROM t RIGHT JOIN LATERAL (SELECT b FROM t AS v WHERE v.a = t.a) AS u ON TRUE;
    UNSUPPORTED: line 3, column 60: this JOIN with LATERAL is not supported
    hint: INNER, CROSS and LEFT JOIN are supported.
INSERT INTO out SELECT t.a, u.b FROM t ASOF JOIN t AS u MATCH_CONDITION (t.ts >= u.ts) ON t.a = u.a;
    UNSUPPORTED: line 3, column 50: this form of JOIN is not supported
    hint: Write INNER, LEFT, RIGHT, FULL or CROSS JOIN.
CREATE TABLE files (a INT) WITH ('connector' = 'filesystem', 'path' = '/y', 'format' = 'json');
INSERT INTO files SELECT t.a FROM t LEFT JOIN t AS u ON t.a = u.a;
    INVALID_SQL: line 4, column 13: table sink files doesn't support consuming delete changes which is produced by node Join(joinType=[LeftJoin])
    hint: Aggregate over a window, or write upserts (a PRIMARY KEY with upsert-kafka, or with 'changelog.mode' = 'upsert' on a stream), or use 'format' = 'debezium-json'. To append each change as a row with a column op, select from TO_CHANGELOG((SELECT …)). To write only the final result, SET 'execution.runtime-mode' = 'batch'.
INSERT INTO out SELECT t.a, u.b FROM t JOIN (SELECT a, MAX(b) AS b FROM t GROUP BY a) AS u FOR SYSTEM_TIME AS OF t.ts ON t.a = u.a;
    INVALID_SQL: line 3, column 96: expected: one of UPDATE or SHARE, found: SYSTEM_TIME
    hint: FOR SYSTEM_TIME AS OF must follow a table or view name: use CREATE VIEW for the subquery.
"##);
}

#[test]
fn ranks_and_windows_of_rows() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO out SELECT a, ROW_NUMBER() FROM t;"#,
        r#"INSERT INTO out SELECT a, b FROM t WHERE ROW_NUMBER() OVER (ORDER BY ts) = 1;"#,
        r#"INSERT INTO out SELECT a, LEAD(b) OVER (ORDER BY PROCTIME()) FROM t;"#,
        r#"INSERT INTO out SELECT a, NTILE(0) OVER (ORDER BY ts) FROM t;"#,
        r#"INSERT INTO out SELECT a, NTH_VALUE(b, a) OVER (ORDER BY ts) FROM t;"#,
        r#"INSERT INTO out SELECT a, CUME_DIST(a) OVER (ORDER BY ts) FROM t;"#,
        r#"INSERT INTO out SELECT a, MAX(b) OVER (PARTITION BY a ORDER BY a RANGE BETWEEN 1 FOLLOWING AND 2 FOLLOWING) FROM t;"#,
        r#"INSERT INTO out SELECT a, MAX(b) OVER w FROM t;"#,
        r#"INSERT INTO out SELECT a, MAX(b) OVER (ORDER BY b RANGE BETWEEN INTERVAL '1' HOUR PRECEDING AND CURRENT ROW) FROM t;"#,
        r#"INSERT INTO out SELECT a, b FROM t LIMIT a;"#,
        r#"INSERT INTO out SELECT a, b FROM t OFFSET 18446744073709551615;"#,
        r#"INSERT INTO out SELECT a, b FROM t ORDER BY 3 LIMIT 1;"#,
        r#"INSERT INTO out SELECT a, b FROM t ORDER BY r LIMIT 1;"#,
        r#"INSERT INTO out SELECT DISTINCT a, b FROM t ORDER BY ts LIMIT 1;"#,
        r#"INSERT INTO out SELECT a, b FROM t ORDER BY MAX(a) LIMIT 1;"#,
        r#"INSERT INTO out SELECT a, MAX(b) FROM t GROUP BY a ORDER BY ts LIMIT 1;"#,
    ]), @r##"
INSERT INTO out SELECT a, ROW_NUMBER() FROM t;
    INVALID_SQL: line 3, column 27: ROW_NUMBER without OVER
    hint: Write ROW_NUMBER() OVER (PARTITION BY … ORDER BY …).
INSERT INTO out SELECT a, b FROM t WHERE ROW_NUMBER() OVER (ORDER BY ts) = 1;
    INVALID_SQL: line 3, column 42: ROW_NUMBER with OVER cannot be used here
    hint: Calls with OVER are allowed in SELECT. Filter on their results in an outer query.
INSERT INTO out SELECT a, LEAD(b) OVER (ORDER BY PROCTIME()) FROM t;
    UNSUPPORTED: line 3, column 27: this function or frame ordered by processing time is not supported
    hint: Order by event time, or by another column.
INSERT INTO out SELECT a, NTILE(0) OVER (ORDER BY ts) FROM t;
    INVALID_SQL: line 3, column 33: NTILE requires a positive integer, not 0
INSERT INTO out SELECT a, NTH_VALUE(b, a) OVER (ORDER BY ts) FROM t;
    UNSUPPORTED: line 3, column 40: NTH_VALUE with a non-literal number is not supported
    hint: Use an integer literal.
INSERT INTO out SELECT a, CUME_DIST(a) OVER (ORDER BY ts) FROM t;
    INVALID_SQL: line 3, column 27: CUME_DIST does not take these arguments
    hint: Write CUME_DIST() OVER (PARTITION BY … ORDER BY …).
INSERT INTO out SELECT a, MAX(b) OVER (PARTITION BY a ORDER BY a RANGE BETWEEN 1 FOLLOWING AND 2 FOLLOWING) FROM t;
    UNSUPPORTED: line 3, column 27: RANGE with an offset over a PARTITION BY column is not supported
    hint: Order by a different column.
INSERT INTO out SELECT a, MAX(b) OVER w FROM t;
    INVALID_SQL: line 3, column 39: window w does not exist
    hint: Define it before it is used: SELECT … FROM t WINDOW w AS (PARTITION BY … ORDER BY …).
INSERT INTO out SELECT a, MAX(b) OVER (ORDER BY b RANGE BETWEEN INTERVAL '1' HOUR PRECEDING AND CURRENT ROW) FROM t;
    UNSUPPORTED: line 3, column 74: RANGE with an offset over STRING is not supported
    hint: Order by a timestamp or an integer, or write ROWS.
INSERT INTO out SELECT a, b FROM t LIMIT a;
    INVALID_SQL: line 3, column 42: a is not a valid row count
    hint: Use an integer literal.
INSERT INTO out SELECT a, b FROM t OFFSET 18446744073709551615;
    INVALID_SQL: line 3, column 17: LIMIT and OFFSET add up to too many rows
INSERT INTO out SELECT a, b FROM t ORDER BY 3 LIMIT 1;
    INVALID_SQL: line 3, column 45: ORDER BY position 3 is out of range for 2 columns
INSERT INTO out SELECT a, b FROM t ORDER BY r LIMIT 1;
    UNSUPPORTED: line 3, column 45: ordering by ROW<x INT> is not supported
    hint: Order by its fields, or by a CAST of it.
INSERT INTO out SELECT DISTINCT a, b FROM t ORDER BY ts LIMIT 1;
    INVALID_SQL: line 3, column 54: for SELECT DISTINCT, ORDER BY expression ts must appear in the select list
    hint: Select it, or remove DISTINCT.
INSERT INTO out SELECT a, b FROM t ORDER BY MAX(a) LIMIT 1;
    INVALID_SQL: line 3, column 45: the aggregate MAX cannot be used here
    hint: Aggregates are allowed in SELECT and HAVING, and cannot be nested.
INSERT INTO out SELECT a, MAX(b) FROM t GROUP BY a ORDER BY ts LIMIT 1;
    INVALID_SQL: line 3, column 61: column ts must appear in GROUP BY
    hint: Add it to GROUP BY, or aggregate it: MAX(…).
"##);
}

#[test]
fn hints_and_patterns() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO out SELECT /*+ FASTER(t) */ a, b FROM t;"#,
        r#"INSERT INTO out SELECT /*+ STATE_TTL('t' = '1 h', 'v' = '1 d') */ t.a, u.b FROM t JOIN t AS u ON t.a = u.a;"#,
        r#"INSERT INTO out SELECT /*+ STATE_TTL('t' = 'soon') */ t.a, u.b FROM t JOIN t AS u ON t.a = u.a;"#,
        r#"INSERT INTO out SELECT a, b FROM t TABLESAMPLE BERNOULLI (10);"#,
        r#"INSERT INTO out WITH RECURSIVE v AS (SELECT a, b FROM t) SELECT a, b FROM v;"#,
        r#"INSERT INTO out SELECT a, b FROM t PIVOT (MAX(a) FOR b IN ('x'));"#,
        r#"INSERT INTO out SELECT a, b FROM t FOR UPDATE;"#,
    ]), @r##"
INSERT INTO out SELECT /*+ FASTER(t) */ a, b FROM t;
    UNSUPPORTED: line 3, column 17: the query hint FASTER(t) is not supported
    hint: SELECT /*+ STATE_UID('name') */ … GROUP BY … names the state of that aggregate; STATE_TTL('t' = '1 h') sets the time to live of the state for table t.
INSERT INTO out SELECT /*+ STATE_TTL('t' = '1 h', 'v' = '1 d') */ t.a, u.b FROM t JOIN t AS u ON t.a = u.a;
    INVALID_SQL: line 3, column 17: STATE_TTL names v, which this query does not read
    hint: Use the table's name from the FROM clause, or its alias if it has one.
INSERT INTO out SELECT /*+ STATE_TTL('t' = 'soon') */ t.a, u.b FROM t JOIN t AS u ON t.a = u.a;
    INVALID_ARGUMENT: line 3, column 17: "soon" is not a valid duration
    hint: Write a number with its unit, for example 200ms, 10s, 5min, 2h or 7d.
INSERT INTO out SELECT a, b FROM t TABLESAMPLE BERNOULLI (10);
    UNSUPPORTED: line 3, column 34: this form of table reference is not supported
    hint: Use only the table name.
INSERT INTO out WITH RECURSIVE v AS (SELECT a, b FROM t) SELECT a, b FROM v;
    UNSUPPORTED: line 3, column 17: WITH RECURSIVE is not supported
    hint: Write each step explicitly.
INSERT INTO out SELECT a, b FROM t PIVOT (MAX(a) FOR b IN ('x'));
    UNSUPPORTED: line 3, column 34: the relation t PIVOT(MAX(a) FOR b IN ('x')) is not supported
    hint: Select from a table, view or subquery.
INSERT INTO out SELECT a, b FROM t FOR UPDATE;
    UNSUPPORTED: line 3, column 17: FOR UPDATE or a similar clause is not supported
    hint: Remove it.
"##);
}

#[test]
fn invalid_table_hints_are_rejected() {
    insta::assert_snapshot!(refusals(&[
        r#"INSERT INTO out SELECT a, b FROM t /*+ OPTIONS('pth' = '/y') */;"#,
        r#"INSERT INTO out SELECT a, b FROM t /*+ OPTIONS('path' = '/y', path) */;"#,
        r#"INSERT INTO out SELECT a, b FROM t /*+ STATE_TTL('t' = '1 h') */;"#,
        r#"INSERT INTO out SELECT a, b FROM t AS u /*+ OPTIONS('path' = '/y') */;"#,
        r#"INSERT INTO out SELECT a /*+ OPTIONS('path' = '/y') */, b FROM t;"#,
        r#"INSERT INTO out WITH v AS (SELECT a, b FROM t) SELECT a, b FROM v /*+ OPTIONS('path' = '/y') */;"#,
        r#"INSERT INTO out /*+ OPTIONS('connector' = 'blackhole') */ SELECT a, b FROM t;"#,
    ]), @r##"
INSERT INTO out SELECT a, b FROM t /*+ OPTIONS('pth' = '/y') */;
    INVALID_SQL: line 3, column 36: connector 'filesystem' has no option 'pth'
    hint: Did you mean 'path'?
INSERT INTO out SELECT a, b FROM t /*+ OPTIONS('path' = '/y', path) */;
    UNSUPPORTED: line 3, column 36: the hint OPTIONS('path' = '/y', path) here is not supported
    hint: OPTIONS('key' = 'value') belongs after a table name and before its alias; STATE_UID('name') and STATE_TTL('t' = '1 h') belong after SELECT.
INSERT INTO out SELECT a, b FROM t /*+ STATE_TTL('t' = '1 h') */;
    UNSUPPORTED: line 3, column 36: the hint STATE_TTL('t' = '1 h') here is not supported
    hint: OPTIONS('key' = 'value') belongs after a table name and before its alias; STATE_UID('name') and STATE_TTL('t' = '1 h') belong after SELECT.
INSERT INTO out SELECT a, b FROM t AS u /*+ OPTIONS('path' = '/y') */;
    UNSUPPORTED: line 3, column 41: OPTIONS here is not supported
    hint: OPTIONS('key' = 'value') belongs after a table name and before its alias; STATE_UID('name') and STATE_TTL('t' = '1 h') belong after SELECT.
INSERT INTO out SELECT a /*+ OPTIONS('path' = '/y') */, b FROM t;
    UNSUPPORTED: line 3, column 26: OPTIONS here is not supported
    hint: OPTIONS('key' = 'value') belongs after a table name and before its alias; STATE_UID('name') and STATE_TTL('t' = '1 h') belong after SELECT.
INSERT INTO out WITH v AS (SELECT a, b FROM t) SELECT a, b FROM v /*+ OPTIONS('path' = '/y') */;
    UNSUPPORTED: line 3, column 67: OPTIONS here is not supported
    hint: OPTIONS('key' = 'value') belongs after a table name and before its alias; STATE_UID('name') and STATE_TTL('t' = '1 h') belong after SELECT.
INSERT INTO out /*+ OPTIONS('connector' = 'blackhole') */ SELECT a, b FROM t;
    INVALID_SQL: line 3, column 17: a hint cannot change the connector of table out
    hint: Declare another table: CREATE TABLE … WITH (…) LIKE ….
"##);
}
