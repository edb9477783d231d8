//! Tests of MATCH_RECOGNIZE clauses that are meaningless, or that Flink rejects too.

use super::refusals;

/// Returns the errors for `t MATCH_RECOGNIZE (…)` with each of these clauses.
fn refused(clauses: &[&str]) -> String {
    let script = |clauses: &&str| format!("INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE ({clauses});");
    let scripts: Vec<String> = clauses.iter().map(script).collect();
    refusals(&scripts.iter().map(String::as_str).collect::<Vec<_>>())
}

#[test]
fn patterns_that_flink_refuses() {
    insta::assert_snapshot!(refused(&[
        "ORDER BY ts MEASURES A.a AS x PATTERN (A B+) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A+ B?) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A* B?) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A B??) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A{0} B) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A (B C)+ D) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A | B) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (PERMUTE(A, B)) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN ({- A -} B) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (^ A) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A B A) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A B) SUBSET U = (A, B) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x ALL ROWS PER MATCH PATTERN (A B) DEFINE A AS a > 1",
    ]), @r##"
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B+) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 96: a pattern that may end with the greedy variable B is not supported
    hint: The end of the match is not known until the next row arrives. Add a terminating variable: PATTERN (… B END_ROW) with DEFINE END_ROW AS NOT (…); or make B reluctant: B+?.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A+ B?) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 94: a pattern that may end with the greedy variable A is not supported
    hint: The end of the match is not known until the next row arrives. Add a terminating variable: PATTERN (… A END_ROW) with DEFINE END_ROW AS NOT (…); or make A reluctant: A+?.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A* B?) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 94: a pattern that may end with the greedy variable A is not supported
    hint: The end of the match is not known until the next row arrives. Add a terminating variable: PATTERN (… A END_ROW) with DEFINE END_ROW AS NOT (…); or make A reluctant: A+?.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B??) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: the reluctant quantifier of B?? is not supported
    hint: Write B?.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A{0} B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 36: A{0} cannot match any rows
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A (B C)+ D) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: a quantifier on several variables, as in ( B C )+, is not supported
    hint: Flink does not support it either. Give each variable its own quantifier.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A | B) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: | in a pattern is not supported
    hint: Flink does not support it either. Combine one query per alternative with UNION ALL, or use OR in a condition.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (PERMUTE(A, B)) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: PERMUTE is not supported
    hint: Flink does not support it either. Write a query for each order.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN ({- A -} B) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: {- -} in a pattern is not supported
    hint: Remove the braces: each match produces one row.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (^ A) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: ^ in a pattern is not supported
    hint: Anchors have no meaning on an unbounded stream. Remove the anchor.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B A) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 98: using variable A twice in a pattern is not supported
    hint: Rename the second occurrence and give it the same DEFINE condition.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B) SUBSET U = (A, B) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 99: SUBSET is not supported
    hint: Refer to the variables individually.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x ALL ROWS PER MATCH PATTERN (A B) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: ALL ROWS PER MATCH is not supported
    hint: Flink does not support it either. Write ONE ROW PER MATCH, and ARRAY_AGG(A.price) to collect the values of all rows.
"##);
}

#[test]
fn clauses_that_do_not_hold() {
    insta::assert_snapshot!(refused(&[
        "MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1",
        "ORDER BY a, ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1",
        "ORDER BY ts DESC MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1",
        "PARTITION BY a + 1 ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1",
        "PARTITION BY ts ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE C AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1, A AS a > 2",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a + 1",
        "ORDER BY ts MEASURES A.a AS x AFTER MATCH SKIP TO FIRST A PATTERN (A B) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x AFTER MATCH SKIP TO LAST C PATTERN (A B) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A B) WITHIN INTERVAL '1' MONTH DEFINE A AS a > 1",
        "ORDER BY ts MEASURES SUM(A.a * B.a) AS x PATTERN (A B) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES LAST(A.a * B.a) AS x PATTERN (A B) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES SUM(LAST(A.a)) AS x PATTERN (A B) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES LAST(A.a, b) AS x PATTERN (A B) DEFINE A AS a > 1",
        "ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE B AS a > PREV(a)",
        "ORDER BY ts MEASURES CLASSIFIER() AS x PATTERN (A B) DEFINE B AS a > 1",
        "ORDER BY ts MEASURES A.nope AS x PATTERN (A B) DEFINE B AS a > 1",
        "ORDER BY ts MEASURES C.a AS x PATTERN (A B) DEFINE B AS a > 1",
        "ORDER BY PROCTIME() MEASURES MATCH_ROWTIME() AS x PATTERN (A B) DEFINE B AS a > 1",
    ]), @r##"
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 36: MATCH_RECOGNIZE without ORDER BY
    hint: Start ORDER BY with the table's WATERMARK column, or with a column AS PROCTIME().
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY a, ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 64: a is not a time attribute; ORDER BY must start with one
    hint: Start ORDER BY with the table's WATERMARK column, or with a column AS PROCTIME().
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts DESC MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 64: rows are matched in time order: the time attribute must be ascending
    hint: Remove DESC.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (PARTITION BY a + 1 ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 68: PARTITION BY anything but columns is not supported
    hint: Compute it in a subquery.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (PARTITION BY ts ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 68: cannot PARTITION BY the time attribute of ORDER BY: a match could have no second row
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE C AS a > 1);
    INVALID_SQL: line 3, column 106: variable C is not in the PATTERN
    hint: Variables are A, B.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1, A AS a > 2);
    INVALID_SQL: line 3, column 118: variable A is defined twice
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a + 1);
    INVALID_SQL: line 3, column 111: expected a BOOLEAN condition, found INT
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x AFTER MATCH SKIP TO FIRST A PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 111: matches begin with A: skipping to it would cause an infinite loop
    hint: Write AFTER MATCH SKIP TO NEXT ROW.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x AFTER MATCH SKIP TO LAST C PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 110: variable C is not in the PATTERN
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B) WITHIN INTERVAL '1' MONTH DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 99: an interval of months or years has no fixed length
    hint: Write it in days.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES SUM(A.a * B.a) AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 76: SUM cannot aggregate over several pattern variables
    hint: An aggregate can refer to at most one pattern variable: SUM(A.price) * SUM(B.tax).
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES LAST(A.a * B.a) AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 76: LAST must refer to a single pattern variable
    hint: Write LAST(A.price) * LAST(B.tax).
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES SUM(LAST(A.a)) AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 76: SUM cannot aggregate FIRST or LAST, which refer to a single row
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES LAST(A.a, b) AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 76: the second argument of LAST must be a row count of 0 or more
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE B AS a > PREV(a));
    UNSUPPORTED: line 3, column 115: PREV is not supported
    hint: Flink does not support it either. Write LAST(price, 1) for the previous row of the match, or LAST(A.price, 1) for the previous row of A.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES CLASSIFIER() AS x PATTERN (A B) DEFINE B AS a > 1);
    UNSUPPORTED: line 3, column 76: CLASSIFIER is not supported
    hint: Flink does not support it either: each match produces one row, with known variables.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.nope AS x PATTERN (A B) DEFINE B AS a > 1);
    INVALID_SQL: line 3, column 76: column nope does not exist
    hint: Columns are a, b, ts, r.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES C.a AS x PATTERN (A B) DEFINE B AS a > 1);
    INVALID_SQL: line 3, column 76: there is no table or column C
    hint: Columns are a, b, ts, r.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY PROCTIME() MEASURES MATCH_ROWTIME() AS x PATTERN (A B) DEFINE B AS a > 1);
    INVALID_SQL: line 3, column 84: MATCH_ROWTIME requires rows ordered by event time
    hint: Write MATCH_PROCTIME().
"##);
}

#[test]
fn rows_that_change_are_not_matched() {
    insta::assert_snapshot!(refusals(&[
        "CREATE TABLE c (a INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) \
         WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'debezium-json'); \
         INSERT INTO out SELECT x, 'b' FROM c MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A) DEFINE A AS a > 1);",
    ]), @r##"
CREATE TABLE c (a INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ('connector' = 'filesystem', 'path' = '/x', 'format' = 'debezium-json'); INSERT INTO out SELECT x, 'b' FROM c MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 178: MATCH_RECOGNIZE over rows that are updated or deleted is not supported
    hint: Match the rows before they are aggregated or joined, or aggregate them over a window.
"##);
}
