//! Scenarios for the sink: types, keys and the check at submission.

use serde_json::{Value, json};
use weir_testkit::database::Product;

use super::Site;
use crate::support::capture::becomes;
use crate::support::{lines, submit};

const GUARANTEES: [&str; 2] = ["at-least-once", "exactly-once"];

const POSTGRES_TYPES: &str = r#"
    CREATE TYPE mood AS ENUM ('calm', 'a "b"');
    CREATE DOMAIN price AS numeric(8, 2) CHECK (VALUE > 0);
    CREATE TABLE typed (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, "Odd ""name" text, b bool, s int2, l int8, f real,
        d float8, n price, c char(4), y bytea, day date, t time, ts timestamp, tz timestamptz, u uuid, us uuid[], j jsonb,
        ms mood[], ns price[], ys bytea[], i interval, twice int GENERATED ALWAYS AS (s * 2) STORED);
    INSERT INTO typed VALUES (DEFAULT, E'it''s \\N\t\n€', true, -7, -9223372036854775808, 1.1, 'Infinity', 12.34, 'ab', '\x005cff',
        '0044-03-15 BC', '23:59:59.999999', '1969-12-31 23:59:59.000001', '2024-06-01 12:00+02', gen_random_uuid(),
        ARRAY[gen_random_uuid(), NULL], '{"a": "\""}', ARRAY['calm', 'a "b"']::mood[], '{1.50}', ARRAY['\x01'::bytea], '1 year 2 s');
    INSERT INTO typed DEFAULT VALUES;
    CREATE TABLE copy0 (LIKE typed INCLUDING ALL); CREATE TABLE copy1 (LIKE typed INCLUDING ALL)"#;

const MYSQL_TYPES: &str = r#"
    CREATE TABLE typed (id INT AUTO_INCREMENT PRIMARY KEY, `Odd ``name` TEXT CHARSET utf8mb4, b BOOL, s TINYINT UNSIGNED,
        l BIGINT UNSIGNED, f FLOAT, d DOUBLE, n DECIMAL(8, 2), wide DECIMAL(50, 2), c CHAR(4) CHARSET latin1, y BLOB, day DATE,
        t TIME(6), ts DATETIME(6), tz TIMESTAMP(3) NULL, yr YEAR, j JSON, e ENUM('calm', 'a''b'), flags SET('x', 'y'), one BIT(1),
        bits BIT(15), twice INT AS (s * 2) STORED);
    INSERT INTO typed VALUES (1, 'it''s \\N\0😀', TRUE, 255, 18446744073709551615, 1.2345678, 1e-300, -12.34, 1e45, 'é', X'005c27',
        '1000-01-01', '23:59:59.999999', '1969-12-31 23:59:59.000001', '2024-06-01 12:00:00.5', 2155, '{"a": "b"}', 'a''b', 'x,y', 1,
        X'4142', DEFAULT);
    INSERT INTO typed (id) VALUES (2);
    CREATE TABLE copy0 LIKE typed; CREATE TABLE copy1 LIKE typed"#;

pub(super) fn all_types_survive_a_copy(site: &Site) {
    site.server.sql(site.either(POSTGRES_TYPES, MYSQL_TYPES));
    site.run(&format!(
        "{} INSERT INTO copy0 SELECT * FROM typed;
         INSERT INTO copy1 /*+ OPTIONS('sink.delivery-guarantee' = 'exactly-once') */ SELECT * FROM typed;",
        site.catalog()
    ));
    let [original, direct, staged] = ["typed", "copy0", "copy1"]
        .map(|table| site.server.sql(&format!("SELECT *, f * 1e0 FROM {table} ORDER BY id")));
    assert_eq!([&direct, &staged], [&original; 2]);
}

/// Declares the table `changes`, which deletes the rows whose `n` is negative and inserts the others.
fn changes(site: &Site, rows: &[(&str, i32)]) -> String {
    let event = |(key, n): &(&str, i32)| -> Value {
        let row = json!({"k": key, "part": 1, "n": n.abs()});
        if *n < 0 { json!({"op": "d", "before": row}) } else { json!({"op": "c", "after": row}) }
    };
    let file = site.cluster.write("changes.json", &lines(&rows.iter().map(event).collect::<Vec<_>>()));
    format!(
        "CREATE TABLE changes ({KEYED}) WITH ('connector' = 'filesystem', 'path' = '{file}', 'format' = 'debezium-json');"
    )
}

const KEYED: &str = "k STRING, part INT, n INT, PRIMARY KEY (k, part) NOT ENFORCED";

pub(super) fn the_last_change_of_each_key_is_applied(site: &Site) {
    site.server.sql(site.either(
        "CREATE COLLATION any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false)",
        "DO 0",
    ));
    let text = site.either("text COLLATE any_case", "VARCHAR(9) COLLATE utf8mb4_general_ci");
    let rows = [("gone", -1), ("renamed", -1), ("RENAMED", 2), ("KEPT", -1), ("back", 5), ("back", -5), ("back", 6)];
    let mut script = changes(site, &rows);
    for (index, guarantee) in GUARANTEES.iter().enumerate() {
        site.server.sql(&format!(
            "CREATE TABLE keyed{index} (k {text}, part INT, n INT, PRIMARY KEY (part, k));
             INSERT INTO keyed{index} VALUES ('gone', 1, 1), ('renamed', 1, 1), ('kept', 1, 1)"
        ));
        let options = format!(", 'sink.delivery-guarantee' = '{guarantee}'");
        script += &site.table(&format!("keyed{index}"), KEYED, &options);
        script += &format!("INSERT INTO keyed{index} SELECT * FROM changes;");
    }
    site.run(&script);
    let [direct, staged] = [0, 1].map(|index| {
        let name = format!("keyed{index}");
        let table = site.table(&name, KEYED, &format!(", 'sink.delivery-guarantee' = '{}'", GUARANTEES[index]));
        format!("{table} INSERT INTO {name} VALUES ('BACK', 1, 7)")
    });
    site.fails(&direct, "differ only in letter case");
    let job = submit(&site.cluster, &staged, &[]);
    becomes([true; 2], || {
        let shown = site.cluster.weir(&["job", "show", &job]).stdout;
        ["differ only in letter case", "(k, part) = (BACK, 1)"].map(|text| shown.contains(text))
    });
    let rows = site.server.sql("SELECT k, n FROM keyed0 ORDER BY n; SELECT k, n FROM keyed1 ORDER BY n");
    assert_eq!(rows, ["kept|1", "RENAMED|2", "back|6"].repeat(2));
    // The statement can deadlock with a retry of the commit.
    becomes(true, || site.server.try_sql("DELETE FROM keyed1").is_ok());
    site.await_finish(&job);
    assert_eq!(site.server.sql("SELECT k FROM keyed1"), ["BACK"]);
}

pub(super) fn mysql_time_zones_and_small_integers_keep_their_values(site: &Site) {
    site.server.sql("CREATE TABLE zoned (t TIMESTAMP NULL, flag TINYINT(1))");
    let url = site.server.jdbc_url();
    let with = |declaration: String, property: &str| declaration.replace(&url, &format!("{url}?{property}"));
    let table = with(site.table("zoned", "t TIMESTAMP(0), flag INT", ""), "serverTimezone=GMT%2B8");
    site.run(&format!("{table} INSERT INTO zoned VALUES (TIMESTAMP '1970-01-01 09:00:00', 5)"));
    assert_eq!(site.server.sql("SELECT UNIX_TIMESTAMP(t) FROM zoned"), ["3600"]);
    assert_eq!(site.query(&format!("{table} SELECT flag FROM zoned WHERE t = TIMESTAMP '1970-01-01 09:00:00'")), ["5"]);
    site.fails(&(site.catalog() + "SELECT flag FROM zoned"), "column flag does not fit");
    let catalog = with(site.catalog(), "tinyInt1isBit=false").replace(" db", " numbers");
    assert_eq!(site.query(&(catalog + "SELECT flag FROM zoned")), ["5"]);
}

pub(super) fn unique_keys_never_cause_a_silent_loss(site: &Site) {
    site.server.sql(
        "CREATE TABLE seats (k VARCHAR(9), part INT, n INT, PRIMARY KEY (k, part), UNIQUE (n));
         INSERT INTO seats VALUES ('a', 1, 1)",
    );
    let append = site.table("seats", "k STRING, part INT, n INT", "") + "INSERT INTO seats";
    let upsert = site.table("seats", KEYED, "") + "INSERT INTO seats";
    site.run(&format!("{append} VALUES ('a', 1, 1), ('b', 1, 2), ('b', 1, 2)"));
    site.fails(&format!("{append} VALUES ('a', 1, 3)"), "violates a unique key");
    site.fails(&format!("{upsert} VALUES ('c', 1, 1)"), "violates a unique key");
    site.run(&format!("{upsert} VALUES ('a', 1, 9), ('b', 1, 1), ('a', 1, 2)"));
    assert_eq!(site.server.sql("SELECT k, n FROM seats ORDER BY k"), ["a|2", "b|1"]);
}

/// MariaDB does not store the sign.
pub(super) fn a_negative_zero_keeps_its_sign(site: &Site) {
    site.server.sql("CREATE TABLE zeros (d DOUBLE PRECISION, f FLOAT4)");
    let table = site.table("zeros", "d DOUBLE, f FLOAT", "");
    site.run(&format!("{table} INSERT INTO zeros VALUES (CAST('-0' AS DOUBLE), CAST('-0' AS FLOAT))"));
    let expected = if site.product == Product::MariaDb { "0|0" } else { "-0|-0" };
    assert_eq!(site.server.sql("SELECT d, f FROM zeros"), [expected]);
}

pub(super) fn a_rounded_key_is_deleted(site: &Site) {
    let time = "2024-01-01 00:00:00.7";
    site.server.sql(&format!(
        "CREATE TABLE rounded (k TIMESTAMP(0), part INT, n INT, PRIMARY KEY (k, part));
         INSERT INTO rounded VALUES ('{time}', 1, 1)"
    ));
    site.run(
        &(changes(site, &[(time, -1)])
            + &site.table("rounded", KEYED, "")
            + "INSERT INTO rounded SELECT * FROM changes"),
    );
    assert_eq!(site.server.sql("SELECT COUNT(*) FROM rounded"), ["0"]);
}

pub(super) fn the_risk_of_obsolete_rows_is_reported(site: &Site) {
    let grouped = "SELECT k, part, MAX(n) FROM changes GROUP BY k, part";
    let growing = "SELECT k, part, MAX(n) FROM (VALUES ('a', 1, 1), ('b', 2, 2)) v (k, part, n) GROUP BY k, part";
    let filtered = format!("{growing} HAVING COUNT(*) = 1");
    for (interval, guarantee, query, warns) in [
        ("0", "at-least-once", grouped, true),
        ("1 s", "at-least-once", grouped, false),
        ("0", "exactly-once", grouped, false),
        ("0", "at-least-once", growing, false),
        ("0", "at-least-once", filtered.as_str(), true),
        ("0", "at-least-once", "SELECT * FROM changes", false),
    ] {
        let table = site.table("target", KEYED, &format!(", 'sink.delivery-guarantee' = '{guarantee}'"));
        let tables = format!("SET 'execution.checkpointing.interval' = '{interval}'; {} {table}", changes(site, &[]));
        let file = site.cluster.write("risk.sql", &format!("{tables} INSERT INTO target {query}"));
        let ran = site.cluster.weir(&["explain", &file]);
        assert_eq!(
            (ran.code, (ran.stdout + &ran.stderr).contains("obsolete rows")),
            (0, warns),
            "{guarantee}: {query}"
        );
    }
}

pub(super) fn uuid_keys_are_deleted_and_nul_is_reported(site: &Site) {
    let keys: Vec<String> = (0..1200).map(|n| format!("00000000-0000-0000-0000-{n:012}")).collect();
    site.server.sql("CREATE TABLE uuids (k uuid, part int, n int, PRIMARY KEY (k, part)); CREATE TABLE texts (k text)");
    for (n, keys, count) in [(1, &keys[..], "1200"), (-1, &keys[1..], "1")] {
        let rows: Vec<_> = keys.iter().map(|key| (key.as_str(), n)).collect();
        site.run(&(changes(site, &rows) + &site.table("uuids", KEYED, "") + "INSERT INTO uuids SELECT * FROM changes"));
        assert_eq!(site.server.sql("SELECT count(*) FROM uuids"), [count]);
    }
    site.fails(
        &(site.table("texts", "k STRING", "") + "INSERT INTO texts VALUES ('a' || CHR(0))"),
        "column k has a NUL character",
    );
}

pub(super) fn mismatched_tables_are_rejected_at_submission(site: &Site) {
    site.server.sql("CREATE TABLE checked (id INT NOT NULL, day DATE)");
    for (table, column, value, expected) in [
        ("absent", "id INT", "1", "table absent does not exist in the database"),
        ("checked", "other INT", "1", "has no column other"),
        ("checked", "`day` INT", "1", "Declare it as DATE"),
        ("checked", "`day` DATE", "DATE '2024-01-01'", "is NOT NULL and has no default"),
        ("checked", "id INT PRIMARY KEY NOT ENFORCED", "1", "has no unique key on (id)"),
    ] {
        let file = site
            .cluster
            .write("checked.sql", &format!("{} INSERT INTO {table} VALUES ({value})", site.table(table, column, "")));
        assert_eq!(site.cluster.weir(&["explain", &file]).code, 0);
        let ran = site.cluster.weir(&["run", "-d", &file]);
        assert!(ran.code != 0 && ran.stderr.contains(expected), "{}", ran.stderr);
    }
}
