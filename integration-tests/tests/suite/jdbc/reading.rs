//! Scenarios for scans and lookup joins.

use serde_json::json;

use super::Site;
use crate::support::capture::becomes;
use crate::support::jobmanagers::asked;
use crate::support::{append, submit};

const ITEMS: &str = "id INT, name STRING, price DECIMAL(5, 1), seen TIMESTAMP(3), sold BOOLEAN, small TINYINT";

pub(super) fn pushed_filters_do_not_change_results(site: &Site) {
    // Row 9 cannot be decoded, so a query succeeds only if the database has excluded it.
    site.server.sql(&format!(
        "CREATE TABLE items (id INT PRIMARY KEY, name {}, price DECIMAL(6, 2), seen {}(6), sold BOOLEAN, small INT);
         INSERT INTO items VALUES (1, 'a', 1.96, '2024-01-01 00:00:00.0005', TRUE, 1), (2, 'A', 2.5, '2024-01-02', FALSE, 2),
            (3, 'it''s', 3, NULL, TRUE, 3), (4, 'a', NULL, '2024-01-04', NULL, 4), (9, 'z', 9, '2025-01-01', FALSE, 999)",
        site.either("text", "VARCHAR(9) CHARSET latin1"),
        site.either("timestamp", "DATETIME")
    ));
    let select = |options: &str, condition: &str| {
        site.query(&format!(
            "{} SELECT small FROM items WHERE {condition} ORDER BY small",
            site.table("items", ITEMS, options)
        ))
    };
    assert_eq!(select("", "name IN ('a', 'it''s', '😀')"), ["1", "3", "4"]);
    assert_eq!(select("", "seen <= TIMESTAMP '2024-01-01 00:00:00' OR sold IS NULL"), ["1", "4"]);
    assert_eq!(select("", "price = 2.0 AND id < 5.5 AND sold"), ["1"]);
    for (column, lower, upper) in [("price", 1_i64, 2_i64), ("seen", 1_704_067_200_000, 1_704_153_600_000)] {
        let options = format!(
            ", 'scan.partition.column' = '{column}', 'scan.partition.num' = '3',
             'scan.partition.lower-bound' = '{lower}', 'scan.partition.upper-bound' = '{upper}'"
        );
        assert_eq!(select(&options, "TRUE"), ["1", "2"]);
    }
    let unfiltered = site.table("items", ITEMS, ", 'filter.handling.policy' = 'never'");
    site.fails(&(unfiltered + "SELECT small FROM items WHERE id = 1"), "column small does not fit");
}

pub(super) fn lookups_match_exactly_and_keep_their_filter(site: &Site) {
    let rows = "1,a\n2,a\n3,it's\n5000000000,😀\n,z\n";
    let tables = format!(
        "CREATE TEMPORARY TABLE probes (id BIGINT, name STRING, now AS PROCTIME())
         WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv', 'csv.null-literal' = ''); {}",
        site.cluster.write("probes.csv", rows),
        site.table("items", ITEMS, ", 'lookup.cache.max-rows' = '2'")
    );
    let join = |kind: &str, condition: &str| {
        site.query(&format!("{tables} SELECT COALESCE(i.small, 0) FROM probes p {kind} JOIN items FOR SYSTEM_TIME AS OF p.now i ON {condition}"))
    };
    assert_eq!(join("LEFT", "p.id = i.id AND p.name = i.name"), ["1", "0", "3", "0", "0"]);
    assert_eq!(join("INNER", "p.name = i.name AND i.sold"), ["1", "1", "3"]);
}

pub(super) fn missing_keys_are_cached_only_on_request(site: &Site) {
    site.server.sql("CREATE TABLE names (id int, name text); INSERT INTO names VALUES (1, 'old'); CREATE TABLE named (a text, b text, c text)");
    let probe = || append(&site.cluster, "test/probes", &[1, 2].map(|id| json!({"sensor": "s", "id": id})));
    probe();
    let cached = "'lookup.cache' = 'PARTIAL', 'lookup.partial-cache.max-rows' = '9'";
    let script = format!(
        "CREATE TABLE probes (id INT, now AS PROCTIME()) WITH ('connector' = 'stream-store', 'stream' = 'test/probes'); {}
         INSERT INTO named SELECT a.name, b.name, c.name FROM default_catalog.default_database.probes p
         LEFT JOIN names FOR SYSTEM_TIME AS OF p.now a ON p.id = a.id
         LEFT JOIN names /*+ OPTIONS({cached}) */ FOR SYSTEM_TIME AS OF p.now b ON p.id = b.id
         LEFT JOIN names /*+ OPTIONS({cached}, 'lookup.partial-cache.cache-missing-key' = 'false') */
            FOR SYSTEM_TIME AS OF p.now c ON p.id = c.id",
        site.catalog()
    );
    let job = submit(&site.cluster, &script, &[]);
    let named = || site.server.sql("SELECT * FROM named ORDER BY b");
    becomes(["old|old|old", "NULL|NULL|NULL"], named);
    site.server.sql("TRUNCATE named, names; INSERT INTO names VALUES (1, 'new'), (2, 'new')");
    probe();
    becomes(["new|old|old", "new|NULL|new"], named);

    let _lock = site.lock("names");
    probe();
    site.await_blocked("names");
    asked(&site.cluster, &["cancel", &job]);
}

pub(super) fn a_retraction_undoes_its_own_lookup_after_the_table_has_changed(site: &Site) {
    site.server.sql(
        "CREATE TABLE owners (id int PRIMARY KEY, region text); INSERT INTO owners VALUES (1, 'north'), (2, 'north');
         CREATE TABLE regions (region text PRIMARY KEY, total int)",
    );
    let row = |id: i32, n: i32| json!({"id": id, "n": n});
    let change = |op: &str, id, n| json!({"sensor": "s", "op": op, "before": row(id, id), "after": row(id, n)});
    append(&site.cluster, "test/accounts", &[3, 1, 2].map(|id| change("c", id, id)));
    let script = format!(
        "CREATE TABLE accounts (id INT, n INT, now AS PROCTIME())
         WITH ('connector' = 'stream-store', 'stream' = 'test/accounts', 'format' = 'debezium-json'); {}
         INSERT INTO regions SELECT region, SUM(n) FROM default_catalog.default_database.accounts a
         JOIN owners FOR SYSTEM_TIME AS OF a.now o ON a.id = o.id GROUP BY region",
        site.catalog()
    );
    let job = submit(&site.cluster, &script, &[]);
    becomes(["north|3"], || site.server.sql("SELECT * FROM regions"));
    site.server.sql("TRUNCATE owners; INSERT INTO owners VALUES (1, 'south'), (3, 'south')");
    append(&site.cluster, "test/accounts", &[change("u", 1, 10), change("d", 2, 0), change("u", 3, 30)]);
    becomes(["south|40"], || site.server.sql("SELECT * FROM regions"));
    asked(&site.cluster, &["cancel", &job]);
}
