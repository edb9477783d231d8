//! Builds an application of many materialized views over one database, one statement at a time and with default settings.
//! While transactions run, every read of all views must equal PostgreSQL's views after one and the same transaction.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use weir_integration_tests::cluster::Cluster;
use weir_testkit::database::{DatabaseServer, Product};
use weir_testkit::size::sized;

use super::{Finally, LISTENER, Psql};
use crate::support::capture::{becomes, source_options};

const SHOP: &str = include_str!("shop.sql");
const VERSION: &str = "version AS SELECT version FROM clock";

/// Returns the lines of a file that are neither empty nor comments.
fn definitions(file: &str) -> impl Iterator<Item = &str> {
    file.lines().filter(|line| !line.is_empty() && !line.starts_with("--"))
}

fn name_of(definition: &str) -> &str {
    definition.split(' ').next().unwrap_or_default()
}

/// The views in Weir, and their counterparts over a copy of the database that follows the version that Weir shows.
struct Application<'a> {
    database: &'a DatabaseServer,
    weir: Psql,
    views: Vec<String>,
    version: u32,
}

impl Application<'_> {
    fn oracle(&self, statements: &str) -> Vec<String> {
        self.database
            .sql(&format!("SET search_path = oracle; SET client_min_messages = error; SET jit = off; {statements}"))
    }

    fn create(&mut self, definition: &str) {
        self.weir.rows(&format!("CREATE MATERIALIZED VIEW {definition}"));
        self.oracle(&format!("CREATE VIEW {definition}"));
        self.views.push(name_of(definition).to_owned());
    }

    fn alter(&mut self, definition: &str) {
        self.weir.rows(&format!("ALTER MATERIALIZED VIEW {definition}"));
        self.oracle(&format!("CREATE OR REPLACE VIEW {definition}"));
    }

    /// Runs a statement that renames or drops views. Weir must then have the same ones as PostgreSQL.
    fn restructure(&mut self, verb: &str, rest: &str) {
        self.weir.rows(&format!("{verb} MATERIALIZED VIEW {rest}"));
        self.oracle(&format!("{verb} VIEW {rest}"));
        let names = "SELECT table_name FROM information_schema.tables WHERE table_schema = current_schema()";
        let expected = self.oracle(&format!("{names} AND table_type = 'VIEW' ORDER BY 1"));
        self.views = self.weir.rows(&format!("{names} ORDER BY 1"));
        assert_eq!(self.views, expected);
    }

    /// Compares all views in one read, and returns the version of the database that they show.
    #[track_caller]
    fn check(&mut self) -> u32 {
        let rows_of = |view| {
            format!(
                "SELECT '{view}', coalesce(string_agg(v::text, ' ' ORDER BY v::text COLLATE \"C\"), '') FROM {view} v;"
            )
        };
        let queries: String = self.views.iter().map(rows_of).collect();
        let read = ["BEGIN ISOLATION LEVEL REPEATABLE READ", "TABLE version", &queries, "COMMIT"];
        let mut found = self.weir.run(&read).unwrap_or_else(|error| panic!("{error}"));
        let version: u32 = found.remove(0).parse().expect("a version");
        assert!(version >= self.version, "version {version} follows {}", self.version);
        self.oracle(&format!("SELECT transact(n) FROM generate_series({}, {version}) n", self.version + 1));
        self.version = version;
        let expected = self.oracle(&queries);
        assert_eq!(found.len(), expected.len());
        for (found, expected) in found.iter().zip(expected) {
            assert_eq!(*found, expected.replace('\t', "|"), "after transaction {version}");
        }
        version
    }

    /// Checks reads until they show every transaction that has been committed so far.
    #[track_caller]
    fn check_until(&mut self, committed: &AtomicU32) {
        let goal = committed.load(Ordering::Relaxed);
        becomes(goal, || self.check().min(goal));
    }
}

#[test]
fn views_that_are_created_one_by_one_agree_with_postgresql_under_writes_edits_and_kills() {
    let Some(database) = DatabaseServer::start(Product::Postgres) else { return };
    database.sql(&format!("{SHOP} CREATE SCHEMA oracle; SET search_path = oracle; {SHOP}"));
    let mut cluster = Cluster::start_with(1, 4, &[LISTENER]);
    let Some(weir) = Psql::of(&cluster, "jobmanager") else { return };
    for source in definitions(include_str!("sources.sql")) {
        let options = source_options(&database, database.port(), name_of(source));
        weir.rows(&format!("CREATE TABLE {source} WITH ('connector' = 'postgres-cdc', {options})"));
    }
    let mut application = Application { database: &database, weir, views: Vec::new(), version: 0 };
    let committed = AtomicU32::new(0);
    let is_over = AtomicBool::new(false);
    std::thread::scope(|threads| {
        let _finally = Finally(&is_over);
        threads.spawn(|| {
            for number in (1..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                // The pause limits the load.
                database.sql(&format!("SELECT pg_sleep(0.2), transact({number})"));
                committed.store(number, Ordering::Relaxed);
            }
        });
        application.create(VERSION);
        for repetition in 0..sized(1, 10) {
            for (number, view) in (1..).zip(definitions(include_str!("views.sql"))) {
                application.create(&view.replace('#', &repetition.to_string()));
                if number % 4 == 0 {
                    application.check();
                }
            }
        }
        application.check_until(&committed);

        cluster.kill("tm-1");
        application.check();
        cluster.restart("tm-1");
        application.alter("products_0 AS SELECT id, category % 3 AS category, price + 7 AS price FROM products");
        application.check();
        application
            .alter("credits_0 AS SELECT payee AS customer, sum(amount + 1) AS amount FROM payments_0 GROUP BY payee");
        application.restructure("ALTER", "lines_0 RENAME TO order_lines");
        application.check_until(&committed);

        cluster.kill("jobmanager");
        cluster.restart("jobmanager");
        application.weir.url = cluster.postgres_url("jobmanager");
        becomes(true, || application.weir.run(&["TABLE version"]).is_ok());
        application.weir.fails("DROP MATERIALIZED VIEW spending_0", "best_0");
        application.restructure("DROP", "spending_0 CASCADE");
        application.create("spending_0 AS SELECT status, min(amount) AS least FROM order_lines GROUP BY status");
        application.check_until(&committed);
    });
    // The log does not say which rows this removes, so the group copies the database again.
    application.check_until(&committed);
    let truncation = format!("TRUNCATE transfers; SELECT transact({})", committed.load(Ordering::Relaxed) + 1);
    database.sql(&truncation);
    application.oracle("TRUNCATE transfers");
    committed.fetch_add(1, Ordering::Relaxed);
    becomes([(application.version + 1).to_string()], || application.weir.rows("TABLE version"));
    application.check_until(&committed);
    becomes(["1"], || database.sql("SELECT count(*) FROM pg_replication_slots"));
}
