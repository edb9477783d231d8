//! Tests `REPLICATE DATABASE`. The source is the schema `shop`, and its copy is the schema `copy`.

use serde_json::{Value, json};
use weir_testkit::database::{DatabaseServer, PASSWORD, Product};
use weir_testkit::kafka::{Kafka, Listener};

use super::Site;
use crate::support::capture::{becomes, sink_options};
use crate::support::submit;

pub(super) fn statement(site: &Site, options: &str, target: &str) -> String {
    let schema =
        site.either("'postgres-cdc', 'database-name' = 'postgres', 'schema-name'", "'mysql-cdc', 'database-name'");
    format!(
        "SET 'execution.checkpointing.interval' = '1 s';
         REPLICATE DATABASE ('connector' = {schema} = 'shop', 'hostname' = '127.0.0.1', 'port' = '{}', 'username' = '{}',
             'password' = '{PASSWORD}'{options}) INTO {target}",
        site.server.port(),
        site.server.user()
    )
}

pub(super) fn copy_in(server: &DatabaseServer) -> String {
    format!("({})", sink_options(server, "copy.{table}"))
}

/// Waits until a query gives the same rows in both schemas, which `#` stands for, and the job has nothing left to do.
#[track_caller]
pub(super) fn await_equal(site: &Site, job: &str, query: &str) {
    becomes((Some(site.server.sql(&query.replace('#', "shop"))), Value::Null), || {
        let mut shown = site.show(job);
        assert_ne!(shown["state"], "FAILED", "{}", shown["failure"]);
        (site.server.try_sql(&query.replace('#', "copy")).ok(), shown["out_of_sync"].take())
    });
}

fn columns(site: &Site, table: &str) -> Vec<String> {
    let names = site.server.sql(&format!(
        "SELECT column_name FROM information_schema.columns WHERE table_schema = 'copy' AND table_name = '{table}'"
    ));
    let mut names: Vec<_> = names.iter().map(|name| name.split("_2").next().unwrap_or(name).to_owned()).collect();
    names.sort();
    names
}

pub(super) fn create_shop(site: &Site) {
    let numbers = site.either("generate_series(1, 500) seq", "seq_1_to_500");
    site.server.sql(&format!(
        "CREATE SCHEMA shop; CREATE TABLE shop.orders (id INT PRIMARY KEY, code VARCHAR(8), total DECIMAL(9, 2), day DATE);
         INSERT INTO shop.orders SELECT seq, seq, seq / 4.0, '2026-01-31' FROM {numbers};
         CREATE TABLE shop.notes (owner VARCHAR(9), line INT, note TEXT, PRIMARY KEY (owner, line));
         INSERT INTO shop.notes VALUES ('a', 1, 'it''s'), ('b', 1, NULL)"
    ));
}

fn a_database_is_followed_through_its_migrations(product: Product) {
    let Some(mut site) = Site::start(product) else { return };
    create_shop(&site);
    site.server.sql("CREATE TABLE shop.log (line TEXT)");
    let target = copy_in(&site.server);
    site.fails(&statement(&site, "", &target), "without a primary key cannot be replicated: shop.log");
    let excluded = ", 'tables.exclude' = 'log'";
    site.fails(
        &statement(&site, excluded, &target.replace("copy.", "shop.old_")),
        "among the tables that the job replicates",
    );
    let job = &submit(&site.cluster, &statement(&site, excluded, &target), &[]);
    await_equal(&site, job, "SELECT * FROM #.orders ORDER BY id; SELECT * FROM #.notes ORDER BY owner");

    site.server.sql(&format!(
        "CREATE TABLE shop.items (id INT PRIMARY KEY, name TEXT); INSERT INTO shop.items VALUES (1, 'one');
         DELETE FROM shop.orders WHERE id > 400; ALTER TABLE shop.orders ADD COLUMN tax INT DEFAULT 7;
         ALTER TABLE shop.orders {}; INSERT INTO shop.orders VALUES (5000000000, '123456789', 1, NULL, 8)",
        site.either("ALTER id TYPE BIGINT, ALTER code TYPE VARCHAR(9)", "MODIFY id BIGINT, MODIFY code VARCHAR(9)")
    ));
    await_equal(&site, job, "SELECT * FROM #.orders ORDER BY id; SELECT * FROM #.items");

    site.server.sql("ALTER TABLE shop.items RENAME COLUMN name TO title; INSERT INTO shop.items VALUES (7, 'seven')");
    await_equal(&site, job, "SELECT id, title FROM #.items ORDER BY id");
    site.server.sql("ALTER TABLE shop.items RENAME COLUMN title TO name; DELETE FROM shop.items WHERE id = 7");
    await_equal(&site, job, "SELECT id, name FROM #.items ORDER BY id");

    // These changes happen while the job is down.
    site.cluster.kill("tm-1");
    site.server.sql(&format!(
        "DELETE FROM shop.orders WHERE id > 300; ALTER TABLE shop.orders DROP COLUMN day; DROP TABLE shop.notes;
         ALTER TABLE shop.orders {}; UPDATE shop.orders SET code = code + 1; INSERT INTO shop.items VALUES (2, 'two')",
        site.either("ALTER code TYPE INT USING code::int", "MODIFY code INT")
    ));
    site.cluster.restart("tm-1");
    await_equal(&site, job, "SELECT id, code, total, tax FROM #.orders ORDER BY id");
    await_equal(&site, job, "SELECT id, name FROM #.items ORDER BY id");
    assert_eq!(columns(&site, "orders"), ["code", "code_until", "day", "id", "tax", "total"]);
    assert_eq!(site.server.sql("SELECT COUNT(*) FROM copy.notes"), ["2"]);

    site.server.sql("CREATE TABLE shop.notes (id INT)");
    becomes(true, || site.show(job)["out_of_sync"].to_string().contains("shop.notes"));
    site.server.sql("INSERT INTO shop.notes VALUES (1); ALTER TABLE shop.notes ADD PRIMARY KEY (id)");
    await_equal(&site, job, "SELECT * FROM #.notes");
    differences_are_reported_and_repaired(&site, job);
}

fn differences_are_reported_and_repaired(site: &Site, job: &str) {
    let check = || {
        let ran = site.cluster.weir(&["resync", job, "shop.items", "--check", "--json"]);
        let report: Value = serde_json::from_str(&ran.stdout).unwrap_or_else(|_| panic!("{}", ran.stderr));
        (ran.code == 0, report["targets"][0]["examples"].clone())
    };
    assert_eq!(check(), (true, json!([])));
    site.server.sql("UPDATE copy.items SET id = 3 WHERE id = 1; UPDATE copy.items SET name = NULL WHERE id = 2");
    let example = |key: &str, difference: &str| json!({"key": [key], "difference": difference});
    assert_eq!(check(), (false, json!([example("1", "missing"), example("2", "different"), example("3", "extra")])));
    assert_eq!(site.server.sql("SELECT id FROM copy.items ORDER BY id"), ["2", "3"]);
    site.cluster.weir_json(&["resync", job, "shop.items", "--prune"]);
    assert_eq!(check(), (true, json!([])));
}

#[test]
fn a_postgres_database_is_followed_through_its_migrations() {
    a_database_is_followed_through_its_migrations(Product::Postgres);
}

#[test]
fn a_mariadb_database_is_followed_through_its_migrations() {
    a_database_is_followed_through_its_migrations(Product::MariaDb);
}

#[test]
fn each_behavior_treats_a_replaced_column_in_its_own_way() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    for (behavior, expected) in
        [("evolve", &["added", "id"][..]), ("ignore", &["id", "v"]), ("exception", &["added", "id", "v"])]
    {
        site.server.sql(
            "DROP SCHEMA IF EXISTS shop, copy CASCADE; CREATE SCHEMA shop;
             CREATE TABLE shop.t (id INT PRIMARY KEY, v INT); INSERT INTO shop.t VALUES (1, 1)",
        );
        let options = format!(", 'schema.change.behavior' = '{behavior}', 'slot.name' = '{behavior}'");
        let script = site.catalog() + &statement(site, &options, "db.postgres ('table-name' = 'copy.{table}')");
        let mut job = submit(&site.cluster, &script, &[]);
        await_equal(site, &job, "SELECT * FROM #.t");
        site.server.sql("ALTER TABLE shop.t DROP v, ADD added INT DEFAULT 5; INSERT INTO shop.t VALUES (2)");
        if behavior == "exception" {
            becomes(true, || site.show(&job)["state"] == "FAILED");
            assert!(site.show(&job)["failure"].to_string().contains("weir resync"), "{}", site.show(&job));
            job = site.cluster.weir_json(&["resync", &job])["job_id"].as_str().expect("an id").to_owned();
        }
        await_equal(site, &job, "SELECT id FROM #.t ORDER BY id");
        becomes(expected, || columns(site, "t"));
        site.cluster.weir_json(&["cancel", &job]);
    }
}

#[test]
fn evolve_drops_only_what_the_source_has_lost_and_waits_for_a_view() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    let tables = ["a", "dropped", "keyless"].map(|name| {
        format!("CREATE TABLE shop.{name} (id INT PRIMARY KEY, v VARCHAR(3)); INSERT INTO shop.{name} VALUES (1, 'x');")
    });
    site.server.sql(&format!("CREATE SCHEMA shop; {}", tables.concat()));
    let script = statement(site, ", 'schema.change.behavior' = 'evolve'", &copy_in(&site.server));
    let job = &submit(&site.cluster, &script, &[]);
    await_equal(site, job, "SELECT * FROM #.a; SELECT * FROM #.dropped; SELECT * FROM #.keyless");
    site.server.sql(
        r#"DROP TABLE shop.dropped; ALTER TABLE shop.keyless DROP CONSTRAINT keyless_pkey;
           ALTER TABLE shop.a RENAME v TO "V""#,
    );
    becomes(true, || columns(site, "dropped").is_empty());
    // PostgreSQL rejects this statement while the table is published.
    becomes(true, || site.server.try_sql("UPDATE shop.keyless SET v = 'y'").is_ok());

    site.server.sql(
        r#"CREATE TABLE copy.dropped (restored INT); CREATE VIEW copy.report AS SELECT * FROM copy.a;
           ALTER TABLE shop.a ALTER "V" TYPE VARCHAR(9); INSERT INTO shop.a VALUES (2, 'a longer')"#,
    );
    becomes(true, || site.show(job)["out_of_sync"].to_string().contains("view"));
    site.server.sql("DROP VIEW copy.report; DROP TABLE shop.keyless");
    await_equal(site, job, "SELECT * FROM #.a ORDER BY id");
    assert_eq!(columns(site, "dropped"), ["restored"]);
    assert_eq!(site.server.sql("SELECT v FROM copy.keyless"), ["x"]);
}

fn a_first_copy_makes_a_filled_target_equal(product: Product) {
    let Some(site) = &Site::start(product) else { return };
    create_shop(site);
    let both = "SELECT * FROM #.orders ORDER BY id; SELECT * FROM #.notes ORDER BY owner";
    let submit_again = |deleted: u32, options: &str| {
        site.server
            .sql(&format!("DELETE FROM shop.orders WHERE id = {deleted}; UPDATE shop.orders SET total = {deleted}"));
        let slot = site.either(format!(", 'slot.name' = 'copy{deleted}'"), String::new());
        submit(&site.cluster, &statement(site, &(slot + options), &copy_in(&site.server)), &[])
    };
    for deleted in [1, 2] {
        let job = &submit_again(deleted, "");
        await_equal(site, job, both);
        site.cluster.weir_json(&["cancel", job]);
    }

    // Without its comment, a target is like one that was loaded from a dump.
    site.server.sql(site.either("COMMENT ON TABLE copy.orders IS NULL", "ALTER TABLE copy.orders COMMENT = ''"));
    let job = &submit_again(3, "");
    becomes(["3.00"], || site.server.sql("SELECT MIN(total) FROM copy.orders WHERE id > 3"));
    becomes(true, || site.show(job)["out_of_sync"].to_string().contains("--prune"));
    assert_eq!(site.server.sql("SELECT MIN(id) FROM copy.orders"), ["3"]);
    site.cluster.weir_json(&["resync", job, "--prune"]);
    await_equal(site, job, both);
    site.cluster.weir_json(&["cancel", job]);
    await_equal(site, &submit_again(4, ", 'target.existing-rows' = 'delete'"), both);
}

#[test]
fn a_first_copy_makes_a_filled_postgres_target_equal() {
    a_first_copy_makes_a_filled_target_equal(Product::Postgres);
}

#[test]
fn a_first_copy_makes_a_filled_mariadb_target_equal() {
    a_first_copy_makes_a_filled_target_equal(Product::MariaDb);
}

#[test]
fn the_views_of_a_target_follow_renamed_columns_and_tables() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    create_shop(site);
    let script = statement(site, ", 'schema.change.behavior' = 'evolve'", &copy_in(&site.server));
    let job = &submit(&site.cluster, &script, &[]);
    await_equal(site, job, "SELECT * FROM #.orders ORDER BY id");
    let view = "CREATE VIEW #.revenue AS SELECT COUNT(id), SUM(total) FROM #.orders;";
    site.server.sql(&(view.replace('#', "shop") + &view.replace('#', "copy")));
    for (migration, query) in [
        (
            "ALTER TABLE shop.orders RENAME total TO price; UPDATE shop.orders SET price = 1",
            "SELECT id, price FROM #.orders",
        ),
        ("ALTER TABLE shop.orders RENAME id TO nr; DELETE FROM shop.orders WHERE nr = 1", "SELECT nr FROM #.orders"),
        (
            "ALTER TABLE shop.orders RENAME TO sales; ALTER TABLE shop.sales RENAME price TO amount;
             DELETE FROM shop.sales WHERE nr = 2; UPDATE shop.sales SET amount = 2",
            "SELECT * FROM #.sales",
        ),
    ] {
        site.server.sql(migration);
        await_equal(site, job, &format!("{query} ORDER BY 1; TABLE #.revenue"));
    }
    assert_eq!(columns(site, "sales"), ["amount", "code", "day", "nr"]);
}

#[test]
fn a_target_with_the_schema_of_its_source_gets_equal_rows_without_the_excluded_columns() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    let schema =
        "CREATE SCHEMA #; CREATE TABLE #.t (id INT PRIMARY KEY, v INT, changed TIMESTAMPTZ, card TEXT, pin INT);
        CREATE FUNCTION #.stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.changed = now(); RETURN NEW; END';
        CREATE TRIGGER stamp BEFORE INSERT OR UPDATE ON #.t FOR EACH ROW EXECUTE FUNCTION #.stamp();";
    site.server.sql(&(schema.replace('#', "shop") + &schema.replace('#', "copy")));
    site.server.sql("INSERT INTO shop.t VALUES (1, 1, NULL, 'secret', 7)");
    let options = r", 'columns.exclude' = 't\.card', 'debezium.column.exclude.list' = 'other, shop.t.p.{1,2}'";
    let job = &submit(&site.cluster, &statement(site, options, &copy_in(&site.server)), &[]);
    await_equal(site, job, "SELECT id, v, changed FROM #.t");
    site.server.sql("ALTER TABLE shop.t ADD added INT DEFAULT 3; UPDATE shop.t SET v = 2");
    await_equal(site, job, "SELECT id, v, changed, added FROM #.t");
    assert_eq!(site.server.sql("SELECT COUNT(card), COUNT(pin) FROM copy.t"), ["0|0"]);
}

#[test]
fn a_unique_index_replaces_a_primary_key_and_a_lost_replica_identity_blocks_no_write() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    let tables = ["indexed", "whole", "other"].map(|name| {
        format!(
            "CREATE TABLE shop.{name} (a INT NOT NULL, v INT); CREATE UNIQUE INDEX {name}_a ON shop.{name} (a);
                 INSERT INTO shop.{name} VALUES (1, 1), (2, 2);"
        )
    });
    site.server.sql(&format!(
        "CREATE SCHEMA shop; {} ALTER TABLE shop.indexed REPLICA IDENTITY USING INDEX indexed_a;
         ALTER TABLE shop.whole REPLICA IDENTITY FULL; ALTER TABLE shop.other ADD PRIMARY KEY (a)",
        tables.concat()
    ));
    let script = |options| statement(site, options, &copy_in(&site.server));
    let job = &submit(&site.cluster, &script(""), &[]);
    let both = "SELECT * FROM #.indexed ORDER BY a; SELECT * FROM #.whole ORDER BY a";
    await_equal(site, job, both);
    let writes = "DELETE FROM # WHERE a = 1; UPDATE # SET a = a + 1, v = 7;";
    site.server.sql(&(writes.replace('#', "shop.indexed") + &writes.replace('#', "shop.whole")));
    await_equal(site, job, both);

    site.server.sql("ALTER TABLE shop.other REPLICA IDENTITY NOTHING");
    becomes(true, || site.server.try_sql("DELETE FROM shop.other WHERE a = 1").is_ok());
    becomes(true, || site.show(job)["out_of_sync"].to_string().contains("shop.other"));
    site.server.sql("ALTER TABLE shop.other REPLICA IDENTITY DEFAULT");
    await_equal(site, job, "SELECT * FROM #.other");

    let edited = site.cluster.write("edited.sql", &script(", 'tables.exclude' = 'whole'"));
    site.cluster.weir_json(&["update", job, &edited]);
    becomes(["indexed", "other"], || site.server.sql("SELECT tablename FROM pg_publication_tables ORDER BY 1"));
}

#[test]
fn a_job_with_dead_letters_follows_schema_changes() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    site.server.sql(
        "CREATE SCHEMA shop; CREATE TABLE shop.t (id INT PRIMARY KEY); CREATE TABLE error_log (source_text TEXT);
         CREATE SCHEMA copy; CREATE TABLE copy.t (id INT PRIMARY KEY CHECK (id > 0)); INSERT INTO shop.t VALUES (1)",
    );
    let target = format!("({}, 'error-handling.mode' = 'log')", sink_options(&site.server, "copy.{table}"));
    let script = site.table("error_log", "source_text STRING", "") + &statement(site, "", &target);
    let job = &submit(&site.cluster, &script, &[]);
    await_equal(site, job, "SELECT * FROM #.t");
    site.server.sql("ALTER TABLE shop.t ADD v INT DEFAULT 5");
    await_equal(site, job, "SELECT id, v FROM #.t");
    site.server.sql("INSERT INTO shop.t VALUES (-1), (2)");
    await_equal(site, job, "SELECT id, v FROM #.t WHERE id > 0 ORDER BY id");
    becomes([r#"{"id":-1,"v":5}"#], || site.server.sql("SELECT DISTINCT source_text FROM error_log"));
}

#[test]
fn a_database_is_replicated_to_topics() {
    let Some((kafka, server)) = Kafka::shared().zip(DatabaseServer::start(Product::MariaDb)) else { return };
    let site =
        &Site { cluster: weir_integration_tests::cluster::Cluster::start(1, 2), server, product: Product::MariaDb };
    create_shop(site);
    let topics = format!(
        "'connector' = 'upsert-kafka', 'properties.bootstrap.servers' = '{}', 'topic' = 'replicated-{}.{{table}}'",
        kafka.bootstrap(Listener::Plaintext),
        site.server.port()
    );
    submit(&site.cluster, &statement(site, "", &format!("({topics})")), &[]);
    let read = |table: &str, column: &str| {
        let script = format!(
            "CREATE TEMPORARY TABLE t (id INT PRIMARY KEY NOT ENFORCED, {column} INT) WITH ({}, 'key.format' = 'json',
                 'value.format' = 'json', 'scan.bounded.mode' = 'latest-offset'); SELECT COUNT(*), SUM({column}) FROM t",
            topics.replace("{table}", table)
        );
        site.cluster
            .weir(&["sql", "--format", "csv", "-e", &script])
            .stdout
            .lines()
            .nth(1)
            .unwrap_or_default()
            .to_owned()
    };
    becomes("500,", || read("orders", "tax"));
    site.server.sql(
        "ALTER TABLE shop.orders ADD COLUMN tax INT DEFAULT 2; DELETE FROM shop.orders WHERE id > 400;
         CREATE TABLE shop.items (id INT PRIMARY KEY, n INT); INSERT INTO shop.items VALUES (1, 9)",
    );
    becomes("400,800", || read("orders", "tax"));
    becomes("1,9", || read("items", "n"));
    site.server.sql("TRUNCATE shop.orders; INSERT INTO shop.orders (id) VALUES (1)");
    becomes("1,2", || read("orders", "tax"));
}
