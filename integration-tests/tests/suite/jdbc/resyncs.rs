//! Tests jobs whose captured tables must be copied again. The copy of a table `t` is named `t_copy`.

use serde_json::Value;
use weir_testkit::database::Product;

use super::Site;
use super::replication::{KEY, await_copy, table_pair};
use crate::support::capture::becomes;
use crate::support::jobmanagers::asked;
use crate::support::submit;

/// Waits until the job has completed its update `number`.
#[track_caller]
fn await_resync(site: &Site, job: &str, number: u64) {
    becomes((Some(number), Some("COMPLETED".to_owned())), || {
        let shown = site.show(job);
        assert_ne!(shown["state"], "FAILED", "{}", shown["failure"]);
        let status = site.cluster.weir(&["update", job, "--status", "--json"]).stdout;
        let status: Value = serde_json::from_str(&status).unwrap_or_default();
        (status["number"].as_u64(), status["state"].as_str().map(str::to_owned))
    });
}

fn warns(site: &Site, job: &str, text: &str) -> bool {
    asked(&site.cluster, &["job", "show", job]).to_string().contains(text)
}

fn rows(site: &Site, count: u32) -> String {
    site.either(format!("generate_series(1, {count}) seq"), format!("seq_1_to_{count}"))
}

fn replaced_tables_are_copied_again_and_foreign_rows_stay(product: Product) {
    let Some(site) = &Site::start(product) else { return };
    let script = format!(
        "{} {} {} INSERT INTO prices_copy SELECT * FROM prices WHERE price <> 7; INSERT INTO notes_copy SELECT * FROM notes;
         INSERT INTO totals SELECT price, COUNT(*) FROM prices GROUP BY price",
        table_pair(site, "prices", "price INT, code INT UNIQUE", "price INT, code INT"),
        table_pair(site, "notes", "n INT", "n INT"),
        site.table("totals", &format!("{KEY}, n BIGINT"), "")
    );
    site.server.sql(&format!(
        "INSERT INTO prices SELECT seq, seq % 10, seq FROM {}; CREATE TABLE totals (id INT PRIMARY KEY, n BIGINT);
         INSERT INTO prices_copy VALUES (-1, 0, -1); INSERT INTO totals VALUES (-1, 0)",
        rows(site, 2000)
    ));
    let job = &submit(&site.cluster, &script, &["-p", "2"]);
    let assert_in_sync = || {
        await_copy(site, job, "SELECT * FROM prices# WHERE price <> 7 AND id > 0 ORDER BY id");
        await_copy(site, job, "SELECT * FROM notes# ORDER BY id");
        let totals = site.server.sql("SELECT price, COUNT(*) FROM prices GROUP BY price ORDER BY price");
        becomes(totals, || site.server.sql("SELECT * FROM totals WHERE id >= 0 ORDER BY id"));
        assert_eq!(
            site.server.sql("SELECT id FROM prices_copy WHERE id < 0; SELECT id FROM totals WHERE id < 0"),
            ["-1"; 2]
        );
    };
    assert_in_sync();

    // The new rows take over the unique codes of the old ones.
    site.server.sql(&format!(
        "UPDATE prices SET price = price + 1 WHERE id < 50; DELETE FROM prices WHERE id > 1990; TRUNCATE prices;
         INSERT INTO prices SELECT 5000 + seq, seq % 3, seq FROM {}; INSERT INTO notes VALUES (1, 1)",
        rows(site, 300)
    ));
    await_resync(site, job, 1);
    assert_in_sync();

    site.server.sql(site.either(
        "CREATE TABLE next (LIKE prices INCLUDING ALL); ALTER TABLE next REPLICA IDENTITY FULL;
         INSERT INTO next SELECT * FROM prices WHERE id > 5200;
         BEGIN; ALTER TABLE prices RENAME TO former; ALTER TABLE next RENAME TO prices; COMMIT",
        "CREATE TABLE fresh LIKE prices; INSERT INTO fresh SELECT * FROM prices WHERE id > 5200;
         RENAME TABLE prices TO former, fresh TO prices",
    ));
    await_resync(site, job, 2);
    site.server.sql("UPDATE prices SET price = 9 WHERE id = 5300; DELETE FROM former; INSERT INTO notes VALUES (2, 2)");
    assert_in_sync();

    site.server
        .sql("DELETE FROM prices_copy WHERE id = 5201; UPDATE prices_copy SET price = 0; UPDATE totals SET n = 0");
    asked(&site.cluster, &["resync", job, "prices"]);
    assert_in_sync();
    assert!(!warns(site, job, "--prune"));
}

#[test]
fn replaced_postgres_tables_are_copied_again_and_foreign_rows_stay() {
    replaced_tables_are_copied_again_and_foreign_rows_stay(Product::Postgres);
}

#[test]
fn replaced_mariadb_tables_are_copied_again_and_foreign_rows_stay() {
    replaced_tables_are_copied_again_and_foreign_rows_stay(Product::MariaDb);
}

#[test]
fn an_update_that_meets_a_truncation_can_be_repeated_after_the_resync() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    let tables = table_pair(site, "items", "n INT", "n INT") + &site.table("totals", &format!("{KEY}, n BIGINT"), "");
    let script = |least| {
        format!("{tables} INSERT INTO totals SELECT n % 3, COUNT(*) FROM items WHERE n > {least} GROUP BY n % 3")
    };
    let await_totals = |least| {
        let totals =
            site.server.sql(&format!("SELECT n % 3, COUNT(*) FROM items WHERE n > {least} GROUP BY 1 ORDER BY 1"));
        becomes(totals, || site.server.sql("SELECT * FROM totals ORDER BY id"));
    };
    site.server.sql(
        "INSERT INTO items SELECT n, n FROM generate_series(1, 500) n; CREATE TABLE totals (id INT PRIMARY KEY, n BIGINT)",
    );
    let job = &submit(&site.cluster, &script(10), &[]);
    await_totals(10);
    let file = site.cluster.write("new.sql", &script(20));

    // The frozen TaskManager can neither complete the update nor report the truncation first.
    site.cluster.freeze("tm-1");
    asked(&site.cluster, &["update", job, &file, "-d"]);
    site.server.sql("TRUNCATE items; INSERT INTO items SELECT n, n FROM generate_series(1, 50) n");
    site.cluster.thaw("tm-1");
    await_resync(site, job, 2);
    await_totals(10);
    asked(&site.cluster, &["update", job, &file]);
    await_totals(20);
}

#[test]
fn a_failed_job_is_resynchronised_and_doubtful_rows_are_reported_until_they_are_pruned() {
    let Some(mut site) = Site::start(Product::Postgres) else { return };
    let script = table_pair(&site, "items", "n INT", "n INT") + "INSERT INTO items_copy SELECT * FROM items";
    site.server.sql(
        "INSERT INTO items SELECT n, n FROM generate_series(1, 500) n;
         INSERT INTO items_copy SELECT -n, 0 FROM generate_series(1, 500) n",
    );
    let job = submit(&site.cluster, &script, &[]);
    let own = "SELECT * FROM items# WHERE id > 0 ORDER BY id";
    await_copy(&site, &job, own);
    asked(&site.cluster, &["checkpoint", &job]);
    site.cluster.kill("tm-1");
    let dropped = "SELECT COUNT(pg_drop_replication_slot(slot_name)) FROM pg_replication_slots WHERE NOT active";
    becomes(["1"], || site.server.sql(dropped));
    site.server.sql("DELETE FROM items WHERE id <= 3; UPDATE items SET n = 0");
    site.cluster.restart("tm-1");
    becomes("FAILED", || site.show(&job)["state"].take());

    let job = asked(&site.cluster, &["resync", &job])["job_id"].as_str().expect("an id").to_owned();
    site.server.sql("INSERT INTO items VALUES (1000, 1)");
    await_copy(&site, &job, own);
    assert_eq!(site.server.sql("SELECT COUNT(*) FROM items_copy WHERE id < 0"), ["500"]);
    becomes(true, || warns(&site, &job, "has kept 500 of the rows"));
    asked(&site.cluster, &["resync", &job, "--prune"]);
    await_copy(&site, &job, "SELECT * FROM items# ORDER BY id");
    becomes(false, || warns(&site, &job, "has kept"));
}

#[test]
fn related_tables_stay_consistent_through_a_resync_and_a_kill() {
    let Some(mut site) = Site::start(Product::Postgres) else { return };
    let script = format!(
        "SET 'execution.checkpointing.interval' = '200 ms'; {} {}
         INSERT INTO accounts_copy SELECT * FROM accounts; INSERT INTO owners_copy SELECT * FROM owners",
        table_pair(&site, "owners", "cash INT, story TEXT", "cash INT, story STRING"),
        table_pair(&site, "accounts", "holder INT REFERENCES owners# (id), cash INT", "holder INT, cash INT")
    );
    // The log has neither the old rows of owners nor their unchanged stories.
    site.server.sql(
        "ALTER TABLE owners REPLICA IDENTITY DEFAULT; ALTER TABLE owners ALTER story SET STORAGE EXTERNAL;
         INSERT INTO owners VALUES (1, -100, repeat('x', 9000));
         INSERT INTO accounts SELECT n, 1, 1 FROM generate_series(1, 100) n",
    );
    let job = submit(&site.cluster, &script, &["-p", "2"]);
    let both = "SELECT id, cash, length(story) FROM owners# ORDER BY id; SELECT * FROM accounts# ORDER BY id";
    await_copy(&site, &job, both);
    site.server.sql(
        "BEGIN; TRUNCATE accounts; DELETE FROM owners; INSERT INTO owners VALUES (2, -10, repeat('y', 8000));
         INSERT INTO accounts SELECT n, 2, 1 FROM generate_series(96, 105) n; COMMIT",
    );
    let mut has_killed = false;
    becomes(true, || {
        let transfer = "BEGIN; UPDATE accounts SET cash = cash + 1; UPDATE owners SET cash = cash - 10; COMMIT";
        let balance = "SELECT SUM(cash) + (SELECT SUM(cash) FROM accounts_copy) FROM owners_copy";
        assert_eq!(site.server.sql(&format!("{transfer}; {balance}")), ["0"]);
        let status = site.cluster.weir(&["update", &job, "--status"]).stdout;
        if status.contains("REBUILDING") && !std::mem::replace(&mut has_killed, true) {
            site.cluster.kill("tm-1");
            site.cluster.restart("tm-1");
        }
        status.contains("COMPLETED")
    });
    site.server.sql("UPDATE owners SET cash = 5");
    await_copy(&site, &job, both);
}

#[test]
fn a_copy_needs_no_old_rows_until_an_update_filters_it() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    let tables = table_pair(site, "items", "n INT NOT NULL, story TEXT NOT NULL", "n INT NOT NULL, story STRING");
    site.server.sql(
        "ALTER TABLE items REPLICA IDENTITY DEFAULT; ALTER TABLE items ALTER story SET STORAGE EXTERNAL;
         INSERT INTO items SELECT n, n % 3, repeat('x', 3000) FROM generate_series(1, 30) n",
    );
    let script = format!("{tables} INSERT INTO items_copy SELECT * FROM items");
    let job = &submit(&site.cluster, &script, &[]);
    let all = "SELECT id, n, length(story) FROM items# ORDER BY id";
    await_copy(site, job, all);
    assert!(!asked(&site.cluster, &["job", "show", job])["plan"].to_string().contains("Dedup"));
    site.server.sql(
        "UPDATE items SET n = n + 1; UPDATE items SET id = -id WHERE id < 5; DELETE FROM items WHERE id IN (-1, 7, 8)",
    );
    await_copy(site, job, all);
    site.server.sql("TRUNCATE items; INSERT INTO items SELECT n, n % 3, 'a' FROM generate_series(20, 40) n");
    await_resync(site, job, 1);
    await_copy(site, job, all);

    let file = site.cluster.write("filtered.sql", &format!("{script} WHERE n > 0"));
    let savepoint = asked(&site.cluster, &["savepoint", job]);
    let restore = site.cluster.weir(&["run", "-d", "-s", savepoint["id"].as_str().unwrap(), &file]);
    assert!(restore.stderr.contains("needs the old rows of table items"), "{}", restore.stderr);
    asked(&site.cluster, &["update", job, &file]);
    site.server.sql("UPDATE items SET n = 0 WHERE id = 22; DELETE FROM items WHERE id = 23");
    becomes(site.server.sql("SELECT * FROM items WHERE n > 0 ORDER BY id"), || {
        site.server.sql("SELECT * FROM items_copy ORDER BY id")
    });
}

#[test]
fn a_job_is_unhealthy_until_a_suspected_table_is_copied_again() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    let tables = table_pair(site, "items", "n INT", "n INT");
    let tables = tables.replace("'postgres-cdc'", "'postgres-cdc', 'scan.unlogged-changes' = 'warn'");
    site.server.sql("INSERT INTO items VALUES (1, 1)");
    let job = &submit(&site.cluster, &format!("{tables} INSERT INTO items_copy SELECT * FROM items"), &[]);
    await_copy(site, job, "SELECT * FROM items#");
    site.server.sql("ALTER TABLE items ALTER n TYPE INT USING n + 1");
    becomes(Some(false), || site.show(job)["healthy"].as_bool());
    assert!(site.show(job)["out_of_sync"]["hint"].to_string().contains("weir resync"));
    asked(&site.cluster, &["resync", job]);
    await_copy(site, job, "SELECT * FROM items#");
    becomes(Some(true), || site.show(job)["healthy"].as_bool());
}

#[test]
fn lists_and_percentiles_are_rebuilt_from_a_copy() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    let tables = table_pair(site, "items", "n INT", "n INT")
        + &site.table("lists", &format!("{KEY}, ids STRING, twice INT"), "");
    let script = |least| {
        format!(
            "{tables} INSERT INTO lists SELECT n % 3, LISTAGG(CAST(id AS STRING)) WITHIN GROUP (ORDER BY id),
                CAST(2 * PERCENTILE(n, 0.5) AS INT) FROM items WHERE n > {least} GROUP BY n % 3"
        )
    };
    let await_groups = |least| {
        let expected = site.server.sql(&format!(
            "SELECT n % 3, string_agg(id::text, ',' ORDER BY id), (2 * percentile_cont(0.5) WITHIN GROUP (ORDER BY n))::int
             FROM items WHERE n > {least} GROUP BY 1 ORDER BY 1"
        ));
        becomes(expected, || site.server.sql("SELECT * FROM lists ORDER BY id"));
    };
    site.server.sql(
        "INSERT INTO items SELECT n, n * 7 % 500 FROM generate_series(1, 500) n;
         CREATE TABLE lists (id INT PRIMARY KEY, ids TEXT, twice INT)",
    );
    let job = &submit(&site.cluster, &script(10), &[]);
    await_groups(10);
    site.server.sql("TRUNCATE items; INSERT INTO items SELECT n, n * 11 % 400 FROM generate_series(1, 400) n");
    await_resync(site, job, 1);
    await_groups(10);
    asked(&site.cluster, &["update", job, &site.cluster.write("new.sql", &script(200))]);
    site.server.sql("DELETE FROM items WHERE id % 5 = 0; UPDATE items SET n = n + 1 WHERE id % 7 = 0");
    await_groups(200);
}

#[test]
fn a_job_that_needs_past_changes_fails_at_a_truncation() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    let insert = "INSERT INTO items_copy SELECT n, FIRST_VALUE(id) FROM items GROUP BY n";
    let job = submit(&site.cluster, &(table_pair(site, "items", "n INT", "n INT") + insert), &[]);
    site.server.sql("INSERT INTO items VALUES (1, 1)");
    await_copy(site, &job, "SELECT * FROM items#");
    let unknown = site.cluster.weir(&["resync", &job, "other"]);
    assert!(unknown.stderr.contains("Its CDC tables are: items."), "{}", unknown.stderr);
    site.server.sql("TRUNCATE items");
    becomes("FAILED", || site.show(&job)["state"].take());
    let failure = site.show(&job)["failure"].to_string();
    assert!(failure.contains("was truncated") && failure.contains("needs past changes"), "{failure}");
    assert!(!failure.contains("weir resync"), "{failure}");
}
