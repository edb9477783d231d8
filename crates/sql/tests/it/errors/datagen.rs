//! Tests of the validation of `datagen` tables.

use weir_sql::{PlanContext, plan};

use super::refusals;

fn refused(columns: &str, options: &str) -> String {
    let script = format!("CREATE TABLE g ({columns}) WITH ('connector' = 'datagen'{options});");
    refusals(&[&script])
}

#[test]
fn field_options_must_match_the_columns() {
    let cases = [
        ("a INT", ", 'fields.b.min' = '1'"),
        ("a INT, r ROW<x INT, y STRING>", ", 'fields.r.z.min' = '1'"),
        ("a INT, b AS a + 1", ", 'fields.b.min' = '1'"),
        ("a INT", ", 'fields.a.length' = '1'"),
        ("a INT", ", 'fields.a.mim' = '1'"),
        ("a INT", ", 'fields.a.start' = '1'"),
        ("a TINYINT", ", 'fields.a.max' = '128'"),
        ("a INT", ", 'fields.a.min' = '5', 'fields.a.max' = '4'"),
        ("a DOUBLE", ", 'fields.a.max' = '-1'"),
        ("a DECIMAL(4, 2)", ", 'fields.a.max' = '100'"),
        ("a TIMESTAMP(3)", ", 'fields.a.max-past' = 'long'"),
        ("a INT", ", 'fields.a.null-rate' = '2'"),
        ("a INT NOT NULL", ", 'fields.a.null-rate' = '0.5'"),
        ("a INT", ", 'fields.a.kind' = 'serial'"),
        ("a INT", ", 'rows-per-second' = '0'"),
    ];
    insta::assert_snapshot!(cases.map(|(columns, options)| refused(columns, options)).concat(), @r##"
CREATE TABLE g (a INT) WITH ('connector' = 'datagen', 'fields.b.min' = '1');
    INVALID_ARGUMENT: line 3, column 72: option 'fields.b.min' refers to 'b', which the table does not generate
    hint: It generates a. Names are case-sensitive.
CREATE TABLE g (a INT, r ROW<x INT, y STRING>) WITH ('connector' = 'datagen', 'fields.r.z.min' = '1');
    INVALID_ARGUMENT: line 3, column 98: option 'fields.r.z.min' refers to 'r.z', which the table does not generate
    hint: It generates a, r, r.x, r.y. Names are case-sensitive.
CREATE TABLE g (a INT, b AS a + 1) WITH ('connector' = 'datagen', 'fields.b.min' = '1');
    INVALID_ARGUMENT: line 3, column 84: option 'fields.b.min' refers to 'b', which the table does not generate
    hint: It generates a. Names are case-sensitive.
CREATE TABLE g (a INT) WITH ('connector' = 'datagen', 'fields.a.length' = '1');
    INVALID_ARGUMENT: line 3, column 75: option 'fields.a.length' does not apply to the type or kind of 'a'
    hint: Its options are kind, min, max, null-rate.
CREATE TABLE g (a INT) WITH ('connector' = 'datagen', 'fields.a.mim' = '1');
    INVALID_SQL: line 3, column 55: connector 'datagen' has no option 'fields.a.mim'
    hint: Did you mean 'fields.#.min'?
CREATE TABLE g (a INT) WITH ('connector' = 'datagen', 'fields.a.start' = '1');
    INVALID_ARGUMENT: line 3, column 74: option 'fields.a.start' does not apply to the type or kind of 'a'
    hint: Its options are kind, min, max, null-rate.
CREATE TABLE g (a TINYINT) WITH ('connector' = 'datagen', 'fields.a.max' = '128');
    INVALID_ARGUMENT: line 3, column 76: option 'fields.a.max' does not take the value '128' (It takes an integer from -128 to 127.)
CREATE TABLE g (a INT) WITH ('connector' = 'datagen', 'fields.a.min' = '5', 'fields.a.max' = '4');
    INVALID_ARGUMENT: line 3, column 94: the 'max' of 'a' is less than its 'min'
CREATE TABLE g (a DOUBLE) WITH ('connector' = 'datagen', 'fields.a.max' = '-1');
    INVALID_ARGUMENT: line 3, column 75: the 'max' of 'a' is less than its 'min'; give 'fields.a.min' too
CREATE TABLE g (a DECIMAL(4, 2)) WITH ('connector' = 'datagen', 'fields.a.max' = '100');
    INVALID_ARGUMENT: line 3, column 82: option 'fields.a.max' does not take the value '100' (It takes a number that fits DECIMAL(4, 2).)
CREATE TABLE g (a TIMESTAMP(3)) WITH ('connector' = 'datagen', 'fields.a.max-past' = 'long');
    INVALID_ARGUMENT: line 3, column 86: option 'fields.a.max-past' does not take the value 'long' ("long" is not a valid duration)
    hint: Write a number with its unit, for example 200ms, 10s, 5min, 2h or 7d.
CREATE TABLE g (a INT) WITH ('connector' = 'datagen', 'fields.a.null-rate' = '2');
    INVALID_ARGUMENT: line 3, column 78: option 'fields.a.null-rate' does not take the value '2' (It takes a number from 0 to 1.)
CREATE TABLE g (a INT NOT NULL) WITH ('connector' = 'datagen', 'fields.a.null-rate' = '0.5');
    INVALID_ARGUMENT: line 3, column 87: 'a' is NOT NULL, but has a 'null-rate'
CREATE TABLE g (a INT) WITH ('connector' = 'datagen', 'fields.a.kind' = 'serial');
    INVALID_ARGUMENT: line 3, column 73: option 'fields.a.kind' does not take the value 'serial' (It takes one of 'random', 'sequence'.)
CREATE TABLE g (a INT) WITH ('connector' = 'datagen', 'rows-per-second' = '0');
    INVALID_ARGUMENT: line 3, column 75: option 'rows-per-second' must be at least 1
"##);
}

#[test]
fn sequences_have_two_ends_and_a_type_that_counts() {
    let sequence = |more: &str| format!(", 'fields.a.kind' = 'sequence'{more}");
    let ends = |start: &str, end: &str| sequence(&format!(", 'fields.a.start' = '{start}', 'fields.a.end' = '{end}'"));
    let cases = [
        ("a INT", sequence(", 'fields.a.start' = '1'")),
        ("a INT", ends("2", "1")),
        ("a TINYINT", ends("1", "1000")),
        ("a BOOLEAN", ends("1", "2")),
        ("a INT", ends("1", "2', 'fields.a.max' = '3")),
        ("a ARRAY<INT>", ", 'fields.a.element.kind' = 'sequence'".to_owned()),
    ];
    insta::assert_snapshot!(cases.map(|(columns, options)| refused(columns, &options)).concat(), @r##"
CREATE TABLE g (a INT) WITH ('connector' = 'datagen', 'fields.a.kind' = 'sequence', 'fields.a.start' = '1');
    INVALID_ARGUMENT: line 3, column 73: the sequence 'a' needs the option 'fields.a.end'
CREATE TABLE g (a INT) WITH ('connector' = 'datagen', 'fields.a.kind' = 'sequence', 'fields.a.start' = '2', 'fields.a.end' = '1');
    INVALID_ARGUMENT: line 3, column 126: the sequence 'a' ends with 1, before its start 2
CREATE TABLE g (a TINYINT) WITH ('connector' = 'datagen', 'fields.a.kind' = 'sequence', 'fields.a.start' = '1', 'fields.a.end' = '1000');
    INVALID_ARGUMENT: line 3, column 130: option 'fields.a.end' does not take the value '1000' (It takes an integer from -128 to 127.)
CREATE TABLE g (a BOOLEAN) WITH ('connector' = 'datagen', 'fields.a.kind' = 'sequence', 'fields.a.start' = '1', 'fields.a.end' = '2');
    INVALID_ARGUMENT: line 3, column 77: the type of 'a' does not support sequences
    hint: Sequences are supported for numbers, strings and bytes.
CREATE TABLE g (a INT) WITH ('connector' = 'datagen', 'fields.a.kind' = 'sequence', 'fields.a.start' = '1', 'fields.a.end' = '2', 'fields.a.max' = '3');
    INVALID_ARGUMENT: line 3, column 148: option 'fields.a.max' does not apply to the type or kind of 'a'
    hint: Its options are kind, start, end.
CREATE TABLE g (a ARRAY<INT>) WITH ('connector' = 'datagen', 'fields.a.element.kind' = 'sequence');
    INVALID_ARGUMENT: line 3, column 88: 'a.element' is within a collection and cannot be a sequence
"##);
}

#[test]
fn lengths_are_within_those_of_the_types() {
    let cases = [
        ("a VARCHAR(10)", ", 'fields.a.length' = '11'"),
        ("a CHAR(10)", ", 'fields.a.length' = '5'"),
        ("a STRING", ", 'fields.a.length' = '100000000'"),
        ("a ARRAY<ARRAY<INT>>", ", 'fields.a.length' = '10000', 'fields.a.element.length' = '10000'"),
        ("a INTERVAL DAY", ""),
        ("a MAP<ARRAY<INT>, INT>", ""),
    ];
    insta::assert_snapshot!(cases.map(|(columns, options)| refused(columns, options)).concat(), @r##"
CREATE TABLE g (a VARCHAR(10)) WITH ('connector' = 'datagen', 'fields.a.length' = '11');
    INVALID_SQL: line 3, column 83: length 11 exceeds the maximum length 10 of column a
CREATE TABLE g (a CHAR(10)) WITH ('connector' = 'datagen', 'fields.a.length' = '5');
    INVALID_SQL: line 3, column 60: the type of column a has the fixed length 10
    hint: Declare it as VARCHAR(10) or STRING.
CREATE TABLE g (a STRING) WITH ('connector' = 'datagen', 'fields.a.length' = '100000000');
    INVALID_ARGUMENT: line 3, column 17: a value of column 'a' would be larger than 64 mb
    hint: Give it a smaller 'length'.
CREATE TABLE g (a ARRAY<ARRAY<INT>>) WITH ('connector' = 'datagen', 'fields.a.length' = '10000', 'fields.a.element.length' = '10000');
    INVALID_ARGUMENT: line 3, column 17: a value of column 'a' would be larger than 64 mb
    hint: Give it a smaller 'length'.
CREATE TABLE g (a INTERVAL DAY) WITH ('connector' = 'datagen');
    INVALID_ARGUMENT: line 3, column 17: connector 'datagen' does not support the type of 'a'
    hint: It supports BOOLEAN, numbers, strings, bytes, dates and times, ROW, ARRAY and MAP.
CREATE TABLE g (a MAP<ARRAY<INT>, INT>) WITH ('connector' = 'datagen');
    INVALID_ARGUMENT: line 3, column 17: connector 'datagen' does not support the key type of 'a'
    hint: Generated map keys cannot be of type ROW, ARRAY or MAP.
"##);
}

#[test]
fn a_hint_is_checked_like_the_table() {
    let script = "CREATE TABLE g (a VARCHAR(5)) WITH ('connector' = 'datagen');\n\
        INSERT INTO out SELECT 1, a FROM g /*+ OPTIONS('fields.b.length' = '3') */;";
    insta::assert_snapshot!(refusals(&[script]), @r##"
CREATE TABLE g (a VARCHAR(5)) WITH ('connector' = 'datagen');
INSERT INTO out SELECT 1, a FROM g /*+ OPTIONS('fields.b.length' = '3') */;
    INVALID_ARGUMENT: line 4, column 36: option 'fields.b.length' refers to 'b', which the table does not generate
    hint: It generates a. Names are case-sensitive.
"##);
}

#[test]
fn a_table_can_stand_in_for_another() {
    let script = "CREATE TABLE orders (order_number BIGINT, price DECIMAL(32, 2), buyer ROW<first_name STRING, last_name STRING>, \
            tags ARRAY<STRING>, counts MULTISET<STRING>, order_time TIMESTAMP(3)) \
            WITH ('connector' = 'stream-store', 'stream' = 'orders');
        CREATE TEMPORARY TABLE gen WITH ('connector' = 'datagen', 'number-of-rows' = '10', 'fields.buyer.first_name.length' = '5') \
            LIKE orders (EXCLUDING ALL);
        CREATE TABLE copies WITH ('connector' = 'print') LIKE orders (EXCLUDING ALL);
        INSERT INTO copies SELECT * FROM gen;";
    plan(script, &PlanContext::default()).expect("a plan");
}
