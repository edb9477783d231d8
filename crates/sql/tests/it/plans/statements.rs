//! Tests of plans for functions, VALUES, UNNEST, lookup joins and `CREATE TABLE … LIKE`.

use weir_sql::{PlanContext, plan};
use weir_types::graph::{Operator, OperatorSpec, SinkSpec, SourceSpec};

use super::{explain, nexmark};

const OUT: &str = "CREATE TABLE out (a INT, b STRING) WITH ('connector' = 'print');\n";

#[test]
fn unnest_gives_each_element_of_a_multiset_as_often_as_it_occurs() {
    let script = "CREATE TABLE t (k INT, v STRING) WITH ('connector' = 'datagen');
        CREATE VIEW sets AS SELECT k, COLLECT(v) AS vs FROM t GROUP BY k;
        CREATE TABLE out (k INT, v STRING) WITH ('connector' = 'print');
        INSERT INTO out SELECT k, s FROM sets, UNNEST(sets.vs) AS A(s);";
    let shown = explain(script);
    assert!(shown.contains("ELEMENTS("), "{shown}");
}

#[test]
fn a_pattern_reads_the_columns_that_it_needs() {
    insta::assert_snapshot!(explain("CREATE TABLE t (k STRING, price INT, tax INT, ts TIMESTAMP(3), unused STRING, WATERMARK FOR ts AS ts)
        WITH ('connector' = 'datagen');
        CREATE TABLE out (k STRING, low INT, at_end TIMESTAMP(3)) WITH ('connector' = 'blackhole');
        INSERT INTO out SELECT k, low, at_end FROM t MATCH_RECOGNIZE (
            PARTITION BY k ORDER BY ts
            MEASURES LAST(DOWN.price) AS low, MAX(tax) AS unread, MATCH_ROWTIME() AS at_end
            AFTER MATCH SKIP TO LAST UP
            PATTERN (TOP DOWN{2,} UP) WITHIN INTERVAL '1' HOUR
            DEFINE DOWN AS tax > 0 AND price < LAST(price, 1), UP AS price > 100 OR SUM(DOWN.price) > 10 / tax);"), @r##"
[4] Sink(out) blackhole [k, low, at_end] changelogMode=[I] parallelism=1
  [3] Calc [k, low, at_end] parallelism=1 → chained
        select: k, DOWN.price AS low, ts AS at_end
    [2] MatchRecognize(TOP DOWN{2,} UP) by k parallelism=1 → chained
          order: ts
          define: DOWN AS $DOWN AND price < LAST(price, 1)
          define: UP AS (price > 100) OR (SUM(DOWN.price) > (10 / tax))
          after match: skip to the last UP
          within: 1 h
          measures: DOWN.price, ts
          state: bounded by the watermark
      [1] Calc [k, ts, $DOWN, price, tax] parallelism=1 → hash(k)
            select: k, ts, (tax > 0) IS TRUE AS $DOWN, price, tax
        [0] Source(t) datagen parallelism=1 → chained
              scan: k STRING, price INT, tax INT, ts TIMESTAMP(3)
              watermark: ts AS ts
"##);
}

#[test]
fn q13() {
    insta::assert_snapshot!(nexmark(r#"CREATE TABLE side_input (key BIGINT, `value` VARCHAR)
    WITH ('connector.type' = 'filesystem', 'connector.path' = 'file:///data/side_input.txt', 'format.type' = 'csv');
CREATE TABLE out (auction BIGINT, bidder BIGINT, price BIGINT, `dateTime` TIMESTAMP(3), `value` VARCHAR) WITH ('connector' = 'blackhole');
INSERT INTO out SELECT B.auction, B.bidder, B.price, B.`dateTime`, S.`value`
FROM (SELECT *, PROCTIME() as p_time FROM bid) B
JOIN side_input FOR SYSTEM_TIME AS OF B.p_time AS S ON mod(B.auction, 10000) = S.key;"#), @r##"
[3] Sink(out) blackhole [auction, bidder, price, dateTime, value] changelogMode=[I] parallelism=1
  [2] LookupJoin(side_input) on $f8 = key parallelism=1 → chained
        format: csv
        path: file:///data/side_input.txt
        scan: key BIGINT, value STRING
        select: value, key
    [1] Calc [auction, bidder, price, dateTime, $f8] parallelism=1 → chained
          select: bid.auction AS auction, bid.bidder AS bidder, bid.price AS price, dateTime, CAST(CAST(bid.auction % 10000 AS INT) AS BIGINT) AS $f8
      [0] Source(nexmark) nexmark parallelism=1 → chained
            events.num: 1000
            first-event.rate: 100000
            scan: bid ROW<auction BIGINT, bidder BIGINT, price BIGINT, dateTime TIMESTAMP(3)>
            pushed filter: event_type IN (2)
            select: bid.auction, bid.bidder, bid.price, bid.dateTime AS dateTime
            watermark: dateTime AS dateTime - INTERVAL '4 s'
"##);
}

#[test]
fn q14() {
    insta::assert_snapshot!(nexmark(r#"CREATE FUNCTION count_char AS 'com.github.nexmark.flink.udf.CountChar';
CREATE TABLE out (auction BIGINT, bidder BIGINT, price DECIMAL(23, 3), bidTimeType VARCHAR, `dateTime` TIMESTAMP(3), extra VARCHAR, c_counts BIGINT) WITH ('connector' = 'blackhole');
INSERT INTO out SELECT auction, bidder, 0.908 * price as price,
    CASE WHEN HOUR(`dateTime`) >= 8 AND HOUR(`dateTime`) <= 18 THEN 'dayTime'
         WHEN HOUR(`dateTime`) <= 6 OR HOUR(`dateTime`) >= 20 THEN 'nightTime' ELSE 'otherTime' END AS bidTimeType,
    `dateTime`, extra, count_char(extra, 'c') AS c_counts
FROM bid WHERE 0.908 * price > 1000000 AND 0.908 * price < 50000000;"#), @r##"
[2] Sink(out) blackhole [auction, bidder, price, bidTimeType, dateTime, extra, c_counts] changelogMode=[I] parallelism=1
  [1] Calc [auction, bidder, price, bidTimeType, dateTime, extra, c_counts] parallelism=1 → chained
        where: ((0.908 * CAST(bid.price AS DECIMAL(19, 0))) > 1000000.000) AND ((0.908 * CAST(bid.price AS DECIMAL(19, 0))) < 50000000.000)
        select: bid.auction AS auction, bid.bidder AS bidder, CAST(0.908 * CAST(bid.price AS DECIMAL(19, 0)) AS DECIMAL(23, 3)) AS price, CASE WHEN (EXTRACT(HOUR FROM dateTime) >= 8) AND (EXTRACT(HOUR FROM dateTime) <= 18) THEN 'dayTime' WHEN (EXTRACT(HOUR FROM dateTime) <= 6) OR (EXTRACT(HOUR FROM dateTime) >= 20) THEN 'nightTime' ELSE 'otherTime' END AS bidTimeType, dateTime, bid.extra AS extra, COUNT_CHAR(bid.extra, 'c') AS c_counts
    [0] Source(nexmark) nexmark parallelism=1 → chained
          events.num: 1000
          first-event.rate: 100000
          scan: bid ROW<auction BIGINT, bidder BIGINT, price BIGINT, dateTime TIMESTAMP(3), extra STRING>
          pushed filter: event_type IN (2)
          select: bid.auction, bid.bidder, bid.price, bid.extra, bid.dateTime AS dateTime
          watermark: dateTime AS dateTime - INTERVAL '4 s'
"##);
}

#[test]
fn a_left_lookup_join_with_conditions_on_either_side() {
    insta::assert_snapshot!(explain(r#"CREATE TABLE s (id BIGINT, kind STRING, p AS PROCTIME()) WITH ('connector' = 'stream-store', 'stream' = 'a/s', 'format' = 'json');
CREATE TABLE d (id INT, name STRING, active BOOLEAN, PRIMARY KEY (id) NOT ENFORCED) WITH ('connector' = 'filesystem', 'path' = '/d', 'format' = 'csv');
CREATE TABLE out (id BIGINT, name STRING) WITH ('connector' = 'print');
INSERT INTO out SELECT s.id, d.name FROM s LEFT JOIN d FOR SYSTEM_TIME AS OF s.p
ON s.id = d.id AND d.active AND s.kind = 'x';"#), @r##"
[3] Sink(out) print [id, name] changelogMode=[I] parallelism=1
  [2] LookupJoin(left, d) on $f3 = $k1 parallelism=1 → chained
        format: csv
        path: /d
        scan: id INT NOT NULL, name STRING, active BOOLEAN
        select: name, CASE WHEN active THEN CAST(id AS BIGINT) END AS $k1, id
    [1] Calc [id, $f3] parallelism=1 → chained
          select: id, CASE WHEN kind = 'x' THEN id END AS $f3
      [0] Source(s) stream-store parallelism=1 → chained
            format: json
            stream: a/s
            scan: id BIGINT, kind STRING
"##);
}

#[test]
fn values_and_queries_without_from() {
    insta::assert_snapshot!(explain(&format!("{OUT}INSERT INTO out VALUES (1, 'x'), (2, UPPER('y')), (CAST(NULL AS INT), NULL);")), @r##"
[4] Sink(out) print [a, b] changelogMode=[I] parallelism=1
  [3] Calc [a, b] parallelism=1 → chained
        select: EXPR$0 AS a, EXPR$1 AS b
    [2] Unnest($f1) [EXPR$0, EXPR$1] parallelism=1 → chained
      [1] Calc [$f1] parallelism=1 → chained
            select: [{EXPR$0: 1, EXPR$1: x}, {EXPR$0: 2, EXPR$1: Y}, {EXPR$0: , EXPR$1: }] AS $f1
        [0] Source(VALUES) single-row parallelism=1 → chained
              scan: $row BOOLEAN
"##);
    insta::assert_snapshot!(explain(&format!("{OUT}INSERT INTO out SELECT 1 + 1, 'x';")), @r##"
[2] Sink(out) print [a, b] changelogMode=[I] parallelism=1
  [1] Calc [a, b] parallelism=1 → chained
        select: 2 AS a, 'x' AS b
    [0] Source(VALUES) single-row parallelism=1 → chained
          scan: $row BOOLEAN
"##);
    insta::assert_snapshot!(explain(&format!("{OUT}INSERT INTO out SELECT n, t FROM (VALUES (1, 'a'), (2, 'b')) AS v (n, t) WHERE n > 1;")), @r##"
[4] Sink(out) print [a, b] changelogMode=[I] parallelism=1
  [3] Calc [a, b] parallelism=1 → chained
        where: EXPR$0 > 1
        select: EXPR$0 AS a, EXPR$1 AS b
    [2] Unnest($f1) [EXPR$0, EXPR$1] parallelism=1 → chained
      [1] Calc [$f1] parallelism=1 → chained
            select: [{EXPR$0: 1, EXPR$1: a}, {EXPR$0: 2, EXPR$1: b}] AS $f1
        [0] Source(VALUES) single-row parallelism=1 → chained
              scan: $row BOOLEAN
"##);
}

#[test]
fn elements_of_arrays_and_maps() {
    insta::assert_snapshot!(explain(&format!("{OUT}CREATE TABLE t (id INT, tags ARRAY<STRING>, unused STRING) WITH ('connector' = 'filesystem', 'path' = '/t', 'format' = 'json');
INSERT INTO out SELECT id, tag FROM t CROSS JOIN UNNEST(tags) AS u (tag);")), @r##"
[3] Sink(out) print [a, b] changelogMode=[I] parallelism=1
  [2] Calc [a, b] parallelism=1 → chained
        select: id AS a, tag AS b
    [1] Unnest(tags) [id, tag] parallelism=1 → chained
      [0] Source(t) filesystem parallelism=1 → chained
            format: json
            path: /t
            scan: id INT, tags ARRAY<STRING>
"##);
    insta::assert_snapshot!(explain(&format!("{OUT}CREATE TABLE t (id INT, tags MAP<STRING, INT>) WITH ('connector' = 'filesystem', 'path' = '/t', 'format' = 'json');
INSERT INTO out SELECT v + n, k FROM t LEFT JOIN UNNEST(tags) WITH ORDINALITY AS u (k, v, n) ON TRUE;")), @r##"
[3] Sink(out) print [a, b] changelogMode=[I] parallelism=1
  [2] Calc [a, b] parallelism=1 → chained
        select: v + n AS a, k AS b
    [1] Unnest(left, tags) [k, v, n] parallelism=1 → chained
      [0] Source(t) filesystem parallelism=1 → chained
            format: json
            path: /t
            scan: tags MAP<STRING, INT>
"##);
}

#[test]
fn create_table_like_and_create_table_as_select() {
    insta::assert_snapshot!(explain(r#"CREATE TABLE base (a INT, ts TIMESTAMP(3), twice AS a * 2, WATERMARK FOR ts AS ts - INTERVAL '1' SECOND) WITH ('connector' = 'filesystem', 'path' = '/t', 'format' = 'json');
CREATE TABLE more (b STRING) WITH ('path' = '/more') LIKE base;
CREATE TABLE out WITH ('connector' = 'print') LIKE base (EXCLUDING ALL);
INSERT INTO out SELECT twice, ts FROM more WHERE b = 'x';"#), @r##"
[2] Sink(out) print [a, ts] changelogMode=[I] parallelism=1
  [1] Calc [a, ts] parallelism=1 → chained
        where: b = 'x'
        select: twice AS a, ts
    [0] Source(more) filesystem parallelism=1 → chained
          format: json
          path: /more
          scan: a INT, ts TIMESTAMP(3), b STRING
          select: ts, a * 2 AS twice, b
          watermark: ts AS ts - INTERVAL '1 s'
"##);
    insta::assert_snapshot!(explain(r#"CREATE TABLE base (a INT, b STRING) WITH ('connector' = 'filesystem', 'path' = '/t', 'format' = 'json');
CREATE TABLE copy WITH ('connector' = 'print') AS SELECT a + 1 AS more, b FROM base;"#), @r##"
[2] Sink(copy) print [more, b] changelogMode=[I] parallelism=1
  [1] Calc [more, b] parallelism=1 → chained
        select: a + 1 AS more, b
    [0] Source(base) filesystem parallelism=1 → chained
          format: json
          path: /t
          scan: a INT, b STRING
"##);
    insta::assert_snapshot!(explain(&format!("{OUT}CREATE TABLE t (a INT, b STRING) WITH ('connector' = 'filesystem', 'path' = '/t', 'format' = 'json');
INSERT INTO out TABLE t;")), @r##"
[1] Sink(out) print [a, b] changelogMode=[I] parallelism=1
  [0] Source(t) filesystem parallelism=1 → chained
        format: json
        path: /t
        scan: a INT, b STRING
"##);
}

#[test]
fn the_time_of_a_record_is_shown_by_the_clocks_of_the_session() {
    let table = |name: &str| {
        let with = format!("WITH ('connector' = 'stream-store', 'stream' = 's/{name}')");
        format!("CREATE TABLE {name} (a INT, seen TIMESTAMP(3) METADATA FROM 'timestamp') {with};")
    };
    let zone = "SET 'table.local-time-zone' = 'Asia/Shanghai';";
    let text = explain(&format!("{zone} {} {} INSERT INTO w SELECT a, seen FROM r;", table("r"), table("w")));
    assert!(text.contains("select: a, TO_LOCAL(seen, 'Asia/Shanghai') AS seen\n"), "{text}");
    assert!(text.contains("select: a, FROM_LOCAL(seen, 'Asia/Shanghai') AS seen\n"), "{text}");
}

#[test]
fn an_options_hint_applies_only_to_its_table_reference() {
    let graph = plan(
        r#"CREATE TABLE t (a INT) WITH ('connector' = 'filesystem', 'path' = '/t', 'format' = 'json');
CREATE TABLE o (a INT) WITH ('connector' = 'filesystem', 'path' = '/o', 'format' = 'json');
INSERT INTO o /*+ OPTIONS('path' = '/p', 'format' = 'csv') */ SELECT a FROM t /*+ OPTIONS('path' = '/u') */ AS u WHERE a = 1;
INSERT INTO o SELECT a FROM t /*+ OPTIONS('path' = '/u') */;
INSERT INTO o SELECT a FROM t;"#,
        &PlanContext::default(),
    );
    let options = |operator: Operator| match operator.spec {
        OperatorSpec::Source(SourceSpec { connector, .. }) | OperatorSpec::Sink(SinkSpec { connector, .. }) => {
            Some(format!("{} {} {}", operator.name, connector.options["path"], connector.options["format"]))
        }
        _ => None,
    };
    let mut found: Vec<String> = graph.unwrap().graph.unwrap().operators.into_iter().filter_map(options).collect();
    found.sort();
    let expected = ["Sink(o) /o json", "Sink(o) /o json", "Sink(o) /p csv", "Source(t) /t json", "Source(t) /u json"];
    assert_eq!(found, expected);
}

#[test]
fn describe_and_show_reflect_preceding_statements() {
    let script =
        "CREATE TABLE t (a INT NOT NULL, b DECIMAL(10, 2), ts TIMESTAMP(3), c AS a + 1, PRIMARY KEY (a) NOT ENFORCED,
        WATERMARK FOR ts AS ts) WITH ('connector' = 'datagen');
        CREATE VIEW v AS SELECT b FROM t; SHOW VIEWS; SHOW TABLES; DESCRIBE t; DESC v; DROP VIEW v; SHOW TABLES;
        CREATE TABLE out (a INT) WITH ('connector' = 'print'); INSERT INTO out SELECT a FROM t;";
    let planned = plan(script, &PlanContext::default()).unwrap();
    assert!(planned.graph.is_some() && !planned.is_explain);
    insta::assert_snapshot!(planned.shown, @r"
v
t
v
t
  a INT NOT NULL, primary key
  b DECIMAL(10, 2)
  ts TIMESTAMP(3), event time
  c INT NOT NULL, computed
v
  b DECIMAL(10, 2)
t
");
    let rows = &planned.shown_rows;
    assert_eq!(rows[..2], [serde_json::json!({ "view name": "v" }), serde_json::json!({ "table name": "t" })]);
    let described = serde_json::json!({
        "name": "a", "type": "INT", "null": false, "key": "PRI(a)", "extras": null, "watermark": null,
    });
    assert_eq!((&rows[3], rows.len()), (&described, 9));
}

/// Returns the output of a script's SHOW and DESCRIBE statements.
fn shown(script: &str) -> String {
    plan(script, &PlanContext::default()).unwrap().shown
}

#[test]
fn alter_table_leads_to_another_definition() {
    let script = "CREATE TABLE t (id INT NOT NULL, name STRING COMMENT 'the name', PRIMARY KEY (id) NOT ENFORCED)
        COMMENT 'all' WITH ('connector' = 'datagen', 'number-of-rows' = '3');
        ALTER TABLE t ADD (price DECIMAL(10, 2), twice AS price * 2 AFTER id, ts TIMESTAMP(3));
        ALTER TABLE t ADD WATERMARK FOR ts AS ts - INTERVAL '1' SECOND;
        ALTER TABLE t SET ('rows-per-second' = '5'); ALTER TABLE t RESET ('number-of-rows');
        ALTER TABLE t RENAME name TO label; ALTER TABLE t MODIFY label STRING NOT NULL FIRST;
        ALTER TABLE t RENAME TO u; ALTER TABLE IF EXISTS t DROP label;";
    insta::assert_snapshot!(shown(&format!("{script} SHOW CREATE TABLE u; DESCRIBE u; SHOW TABLES;")), @r"
CREATE TABLE `u` (
  `label` STRING NOT NULL,
  `id` INT NOT NULL,
  `twice` AS price * 2,
  `price` DECIMAL(10, 2),
  `ts` TIMESTAMP(3),
  WATERMARK FOR `ts` AS ts - INTERVAL '1' SECOND,
  PRIMARY KEY (`id`) NOT ENFORCED
)
COMMENT 'all'
WITH (
  'connector' = 'datagen',
  'rows-per-second' = '5'
);
u
  label STRING NOT NULL
  id INT NOT NULL, primary key
  twice DECIMAL(21, 2), computed
  price DECIMAL(10, 2)
  ts TIMESTAMP(3), event time
u
");
    let dropped = "ALTER TABLE u DROP WATERMARK; ALTER TABLE u DROP PRIMARY KEY; ALTER TABLE u DROP (id, label);";
    insta::assert_snapshot!(shown(&format!("{script} {dropped} SHOW COLUMNS FROM u LIKE 't%';")), @r"
u
  twice DECIMAL(21, 2), computed
  ts TIMESTAMP(3)
");
}

#[test]
fn a_plan_keeps_the_table_as_it_was_when_the_insert_was_written() {
    let text = explain(&format!(
        "{OUT} CREATE TABLE t (a INT, b STRING) WITH ('connector' = 'filesystem', 'path' = '/t', 'format' = 'json');
        INSERT INTO out SELECT a, b FROM t; ALTER TABLE t SET ('path' = '/u'); INSERT INTO out SELECT a, b FROM t;"
    ));
    assert!(text.contains("path: /t\n") && text.contains("path: /u\n"), "{text}");
}

#[test]
fn alter_table_rejects_invalid_changes() {
    let table = "CREATE TABLE t (a INT, b STRING) WITH ('connector' = 'datagen');";
    for (change, expected) in [
        ("ADD a INT", "column a already exists"),
        ("MODIFY c INT", "table t has no column c"),
        ("DROP (c)", "table t has no column c"),
        ("RENAME a TO b", "column b already exists"),
        ("ADD PRIMARY KEY (a)", "a PRIMARY KEY cannot be enforced"),
        ("DROP WATERMARK", "the table has no WATERMARK"),
        ("TURN", "expected RENAME, SET, RESET, ADD, MODIFY or DROP"),
    ] {
        let error = plan(&format!("{table} ALTER TABLE t {change};"), &PlanContext::default()).unwrap_err();
        assert!(error.message.contains(expected), "{change}: {error}");
    }
    let error = plan("ALTER TABLE t RENAME TO u;", &PlanContext::default()).unwrap_err();
    assert!(error.message.contains("table t does not exist"), "{error}");
}

#[test]
fn databases_keep_tables_apart() {
    let script = "CREATE DATABASE d; CREATE TABLE t (a INT) WITH ('connector' = 'datagen');
        CREATE TABLE d.t (b STRING) WITH ('connector' = 'datagen'); USE d; CREATE VIEW v AS SELECT b FROM t;
        SHOW TABLES; SHOW CURRENT DATABASE; SHOW DATABASES; SHOW CATALOGS; SHOW TABLES FROM default_database;
        USE default_database; DESCRIBE t; DESCRIBE default_catalog.d.t; DROP DATABASE d CASCADE; SHOW DATABASES;";
    insta::assert_snapshot!(shown(script), @r"
t
v
d
d
default_database
default_catalog
t
t
  a INT
d.t
  b STRING
default_database
");
    for (script, expected) in [
        ("USE x;", "database x does not exist"),
        ("CREATE DATABASE d; CREATE DATABASE d;", "database d already exists"),
        ("CREATE DATABASE d; USE d; DROP DATABASE d;", "database d is in use"),
        ("CREATE TABLE x.t (a INT) WITH ('connector' = 'datagen');", "database x does not exist"),
        (
            "CREATE DATABASE d; CREATE TABLE d.t (a INT) WITH ('connector' = 'datagen'); DROP DATABASE d;",
            "is not empty: it contains",
        ),
    ] {
        let error = plan(script, &PlanContext::default()).unwrap_err();
        assert!(error.message.contains(expected), "{script}: {error}");
    }
}

#[test]
fn tables_of_the_database_in_use_are_named_alone() {
    let text = explain(
        "CREATE DATABASE d; USE d; CREATE TABLE late (k INT) WITH ('connector' = 'print');
        CREATE TABLE r (k INT, v STRING) WITH ('connector' = 'filesystem', 'path' = '/r', 'format' = 'csv');
        CREATE TABLE s (k INT, ts TIMESTAMP(3), p AS PROCTIME(), WATERMARK FOR ts AS ts)
            WITH ('connector' = 'datagen', 'late-rows.table' = 'late');
        CREATE TABLE out (k INT, v STRING) WITH ('connector' = 'print');
        INSERT INTO out SELECT s.k, r.v FROM s JOIN r FOR SYSTEM_TIME AS OF s.p ON s.k = r.k;
        INSERT INTO out SELECT k, CAST(COUNT(*) AS STRING) FROM TUMBLE(TABLE s, DESCRIPTOR(ts), INTERVAL '1' MINUTE)
            GROUP BY k, window_start, window_end;",
    );
    assert!(text.contains("LookupJoin(d.r)") && text.contains("Sink(d.late)"), "{text}");
}

#[test]
fn a_view_can_be_redefined() {
    let script = "CREATE TABLE t (a INT, b STRING) WITH ('connector' = 'datagen'); CREATE VIEW v AS SELECT a FROM t;
        CREATE OR REPLACE VIEW v AS SELECT b FROM t; SHOW CREATE VIEW v; ALTER VIEW v AS SELECT a, b FROM t;
        ALTER VIEW v RENAME TO w; DESCRIBE w; CREATE FUNCTION f AS 'com.github.nexmark.flink.udf.CountChar';
        SHOW USER FUNCTIONS; SHOW FUNCTIONS LIKE 'lo%r';";
    insta::assert_snapshot!(shown(script), @r"
CREATE VIEW `v` (`b`) AS SELECT b FROM t;
w
  a INT
  b STRING
f
lower
");
    for (statement, expected) in [
        ("ALTER VIEW v AS SELECT 1 AS a;", "view v does not exist"),
        ("CREATE VIEW v AS SELECT 1 AS a; DROP VIEW v; SHOW CREATE VIEW v;", "table v does not exist"),
    ] {
        let error = plan(statement, &PlanContext::default()).unwrap_err();
        assert!(error.message.contains(expected), "{statement}: {error}");
    }
}
