//! Tests the replication of tables without a primary key. Their targets must have each row as often as the source.

use weir_integration_tests::cluster::Cluster;
use weir_testkit::database::{DatabaseServer, Product};

use super::Site;
use super::databases::{await_equal, copy_in, create_shop, statement};
use crate::support::capture::{becomes, sink_options};
use crate::support::submit;

const HISTORY: &str = "
    CREATE TABLE shop.history (item INT, note TEXT, amount DECIMAL(9, 2), day DATE);
    ALTER TABLE shop.history REPLICA IDENTITY FULL;
    INSERT INTO shop.history SELECT n % 50, (ARRAY['a', 'A', 'a ', NULL])[1 + n % 4], nullif(n % 3, 0), '2026-01-31'
    FROM generate_series(1, 2000) n;
    INSERT INTO shop.history SELECT NULL FROM generate_series(1, 37);";

/// Deletes, updates and inserts rows, among them some of several equal ones.
fn changes(round: u32) -> String {
    format!(
        "SELECT setseed(0.{round});
         DELETE FROM shop.history WHERE random() < 0.1; UPDATE shop.history SET item = item + 1 WHERE random() < 0.2;
         INSERT INTO shop.history (item, note) SELECT n % 7, 'round {round}' FROM generate_series(1, 200) n"
    )
}

fn equal_rows_keep_their_number(product: Product) {
    let Some((server, target)) = DatabaseServer::start(Product::Postgres).zip(DatabaseServer::start(product)) else {
        return;
    };
    let mut site = Site { cluster: Cluster::start(1, 4), server, product: Product::Postgres };
    create_shop(&site);
    site.server.sql(HISTORY);
    let script = statement(&site, "", &format!("({})", sink_options(&target, "{table}")));
    let job = &submit(&site.cluster, &script, &["-p", "2"]);
    let follows = |site: &Site, columns: &str| {
        let sorted = |mut rows: Vec<String>| {
            rows.sort();
            rows
        };
        let expected = sorted(site.server.sql(&format!("SELECT {columns} FROM shop.history")));
        becomes((true, "null".to_owned()), || {
            let shown = site.show(job);
            assert_ne!(shown["state"], "FAILED", "{}", shown["failure"]);
            let rows = sorted(target.try_sql(&format!("SELECT {columns} FROM history")).unwrap_or_default());
            (rows == expected, shown["out_of_sync"].to_string())
        });
    };
    follows(&site, "*");
    for round in 1..3 {
        site.server.sql(&changes(round));
        site.cluster.kill("tm-1");
        site.server.sql(&changes(round + 5));
        site.cluster.restart("tm-1");
        follows(&site, "*");
    }
    assert_eq!(site.cluster.weir(&["resync", job, "shop.history", "--check"]).code, 0);
    site.cluster.weir_json(&["cutover", job]);

    // The view would prevent a new target.
    target.sql("CREATE VIEW report AS SELECT item FROM history");
    site.server.sql(&format!("ALTER TABLE shop.history ADD flag INT DEFAULT 1, DROP day; {}", changes(3)));
    let new_row = "SELECT flag FROM history WHERE flag = 1 LIMIT 1";
    becomes(false, || target.try_sql(new_row).unwrap_or_default().is_empty());
    assert_eq!(target.sql("SELECT COUNT(*) FROM history WHERE flag IS NULL"), ["0"], "no row has two forms");
    follows(&site, "item, note, amount, flag");
    site.server.sql(&format!("ALTER TABLE shop.history RENAME amount TO total; {}", changes(4)));
    follows(&site, "item, note, total, flag");
    site.server.sql(&format!("TRUNCATE shop.history; {}", changes(5)));
    follows(&site, "item, note, total, flag");
    assert_eq!(target.sql("SELECT COUNT(*) FROM report"), ["200"]);

    site.cluster.weir_json(&["cancel", job]);
    site.server.sql("DELETE FROM shop.history WHERE item < 3 OR random() < 0.5");
    let script = script.replace("'hostname'", "'slot.name' = 'second', 'hostname'");
    submit(&site.cluster, &script, &[]);
    let counts = "SELECT item, COUNT(*) FROM history GROUP BY item ORDER BY item";
    becomes(site.server.sql(&counts.replace("history", "shop.history")), || target.sql(counts));
}

#[test]
fn equal_rows_keep_their_number_in_postgres() {
    equal_rows_keep_their_number(Product::Postgres);
}

#[test]
fn equal_rows_keep_their_number_in_mariadb() {
    equal_rows_keep_their_number(Product::MariaDb);
}

#[test]
fn values_that_the_database_cannot_compare_exactly_stay_distinct() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    site.server.sql(
        r#"CREATE SCHEMA shop; CREATE TABLE shop.t (n NUMERIC, f FLOAT, j JSON, p POINT, a INT[], b BYTEA, c CHAR(3),
               i INTERVAL, ts TIMESTAMPTZ, ok BOOLEAN, u UUID, padded BPCHAR);
           INSERT INTO shop.t (n) VALUES (1.0), (1.00), ('NaN'); INSERT INTO shop.t (f) VALUES (0.1), ('NaN'), ('Infinity');
           INSERT INTO shop.t (i) VALUES ('1 day'), ('24 hours'); INSERT INTO shop.t (padded) VALUES ('a'), ('a ');
           INSERT INTO shop.t (j, p, a, b, c, ts, ok, u) SELECT j::json, '(1,2)', '{1,NULL}', '\x00', 'it''', 'infinity', true,
               md5(j)::uuid FROM unnest(ARRAY['{"a":1}', '{"a": 1}', '{"a": 1}']) j"#,
    );
    let target = copy_in(&site.server);
    site.fails(&statement(site, "", &target), "REPLICA IDENTITY FULL for each");
    site.server.sql("ALTER TABLE shop.t REPLICA IDENTITY FULL");
    site.fails(&statement(site, ", 'target.existing-rows' = 'keep'", &target), "Give each a primary key");
    let job = &submit(&site.cluster, &statement(site, "", &target), &[]);
    let all = r#"SELECT t::text FROM #.t t ORDER BY t::text COLLATE "C""#;
    await_equal(site, job, all);
    site.server.sql(
        r#"DELETE FROM shop.t WHERE n::text = '1.0' OR i::text = '1 day' OR f = 'NaN' OR concat(padded) = 'a' OR j::text = '{"a":1}';
           UPDATE shop.t SET c = 'x' WHERE f = 0.1 OR n = 'NaN'"#,
    );
    await_equal(site, job, all);
    site.server.sql("INSERT INTO copy.t (n) VALUES (1.000), (1.00); DELETE FROM copy.t WHERE j IS NOT NULL");
    site.cluster.weir_json(&["resync", job, "--prune"]);
    await_equal(site, job, all);
}

#[test]
fn a_join_table_keeps_the_foreign_keys_of_a_dumped_schema() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    let schema = "CREATE SCHEMA #; CREATE TABLE #.tags (id INT PRIMARY KEY);
        CREATE TABLE #.pairs (tag INT REFERENCES #.tags ON DELETE CASCADE); ALTER TABLE #.pairs REPLICA IDENTITY FULL;";
    site.server.sql(&["shop", "copy"].map(|name| schema.replace('#', name)).concat());
    site.server.sql("INSERT INTO shop.tags VALUES (1), (2); INSERT INTO shop.pairs VALUES (1), (1), (2), (NULL)");
    let job = &submit(&site.cluster, &statement(site, "", &copy_in(&site.server)), &[]);
    let both = "SELECT * FROM #.tags ORDER BY id; SELECT * FROM #.pairs ORDER BY tag";
    await_equal(site, job, both);
    site.server
        .sql("DELETE FROM shop.tags WHERE id = 2; INSERT INTO shop.tags VALUES (3); INSERT INTO shop.pairs VALUES (3)");
    await_equal(site, job, both);
}

#[test]
fn a_unique_index_is_the_key_of_a_mariadb_table() {
    let Some(site) = &Site::start(Product::MariaDb) else { return };
    site.server.sql(
        "CREATE SCHEMA shop; CREATE TABLE shop.tags (item INT NOT NULL, tag INT NOT NULL, v INT, UNIQUE (item, tag));
         INSERT INTO shop.tags VALUES (1, 1, 0), (1, 2, 0)",
    );
    let job = &submit(&site.cluster, &statement(site, "", &copy_in(&site.server)), &[]);
    await_equal(site, job, "SELECT * FROM #.tags ORDER BY tag");
    site.server.sql("UPDATE shop.tags SET tag = 3 WHERE tag = 1; UPDATE shop.tags SET v = 5");
    await_equal(site, job, "SELECT * FROM #.tags ORDER BY tag");
}
