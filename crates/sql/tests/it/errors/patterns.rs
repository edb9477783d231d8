//! MATCH_RECOGNIZE that Flink refuses, or that says nothing.

use super::refusals;

/// Clauses of `t MATCH_RECOGNIZE (…)`, as scripts.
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
    hint: Nobody knows before the next row whether it takes that, too. Name the row that ends it: PATTERN (… B END_ROW) with DEFINE END_ROW AS NOT (…); or let B take few: B+?.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A+ B?) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 94: a pattern that may end with the greedy variable A is not supported
    hint: Nobody knows before the next row whether it takes that, too. Name the row that ends it: PATTERN (… A END_ROW) with DEFINE END_ROW AS NOT (…); or let A take few: A+?.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A* B?) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 94: a pattern that may end with the greedy variable A is not supported
    hint: Nobody knows before the next row whether it takes that, too. Name the row that ends it: PATTERN (… A END_ROW) with DEFINE END_ROW AS NOT (…); or let A take few: A+?.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B??) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: the reluctant quantifier of B?? is not supported
    hint: Write B?.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A{0} B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 36: A{0} takes no rows
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A (B C)+ D) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: a quantifier of several variables, as in ( B C )+ is not supported
    hint: Flink refuses it, too. Give each variable a quantifier of its own.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A | B) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: | in a pattern is not supported
    hint: Flink refuses it, too. Write a query for each, and UNION ALL; or let a condition say OR.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (PERMUTE(A, B)) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: PERMUTE is not supported
    hint: Flink refuses it, too. Write a query for each order.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN ({- A -} B) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: {- -} in a pattern is not supported
    hint: Leave the braces out: a match gives one row.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (^ A) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: ^ in a pattern is not supported
    hint: A stream has no end, and no first row that counts more than others. Leave it out.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B A) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 98: variable A twice in a pattern is not supported
    hint: Give the second one another name, and the same DEFINE.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B) SUBSET U = (A, B) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 99: SUBSET is not supported
    hint: Name the variables one by one.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x ALL ROWS PER MATCH PATTERN (A B) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 36: ALL ROWS PER MATCH is not supported
    hint: Flink refuses it, too. Write ONE ROW PER MATCH, and ARRAY_AGG(A.price) for what all rows have.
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
    hint: Write ORDER BY with the column of the table's WATERMARK first, or one AS PROCTIME().
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY a, ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 64: a is no time attribute, by which rows must be ordered first
    hint: Write ORDER BY with the column of the table's WATERMARK first, or one AS PROCTIME().
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts DESC MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 64: rows are matched as time goes on: the order of time must be ascending
    hint: Leave DESC out.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (PARTITION BY a + 1 ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1);
    UNSUPPORTED: line 3, column 68: PARTITION BY anything but columns is not supported
    hint: Compute it in a subquery.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (PARTITION BY ts ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 68: PARTITION BY the time that rows are ordered by: a match could have no second row
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE C AS a > 1);
    INVALID_SQL: line 3, column 106: variable C is not in the PATTERN
    hint: Variables are A, B.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a > 1, A AS a > 2);
    INVALID_SQL: line 3, column 118: variable A is defined twice
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE A AS a + 1);
    INVALID_SQL: line 3, column 111: expected a BOOLEAN condition, found INT
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x AFTER MATCH SKIP TO FIRST A PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 111: matches begin with A: the same one would be found for ever
    hint: Write AFTER MATCH SKIP TO NEXT ROW.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x AFTER MATCH SKIP TO LAST C PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 110: variable C is not in the PATTERN
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B) WITHIN INTERVAL '1' MONTH DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 99: an interval of months or years has no fixed length
    hint: Write it in days.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES SUM(A.a * B.a) AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 76: SUM is over the rows of several variables
    hint: Aggregates take columns of one variable, or of none: SUM(A.price) * SUM(B.tax).
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES LAST(A.a * B.a) AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 76: LAST is of the rows of one variable
    hint: Write LAST(A.price) * LAST(B.tax).
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES SUM(LAST(A.a)) AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 76: SUM is over FIRST or LAST, which is one row
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES LAST(A.a, b) AS x PATTERN (A B) DEFINE A AS a > 1);
    INVALID_SQL: line 3, column 76: LAST takes a number of rows, 0 or more, behind a value
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.a AS x PATTERN (A B) DEFINE B AS a > PREV(a));
    UNSUPPORTED: line 3, column 115: PREV is not supported
    hint: Flink refuses it, too. Write LAST(price, 1) for the row before, among those of the match, or LAST(A.price, 1) among those of A.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES CLASSIFIER() AS x PATTERN (A B) DEFINE B AS a > 1);
    UNSUPPORTED: line 3, column 76: CLASSIFIER is not supported
    hint: Flink has none either: a match gives one row, of known variables.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.nope AS x PATTERN (A B) DEFINE B AS a > 1);
    INVALID_SQL: line 3, column 76: column nope does not exist
    hint: Columns are a, b, ts, r.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES C.a AS x PATTERN (A B) DEFINE B AS a > 1);
    INVALID_SQL: line 3, column 76: there is no table or column C
    hint: Did you mean a? Names are case-sensitive.
INSERT INTO out SELECT x, 'b' FROM t MATCH_RECOGNIZE (ORDER BY PROCTIME() MEASURES MATCH_ROWTIME() AS x PATTERN (A B) DEFINE B AS a > 1);
    INVALID_SQL: line 3, column 84: MATCH_ROWTIME is for rows that are ordered by event time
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
