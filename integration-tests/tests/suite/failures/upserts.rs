//! Tests at-least-once upsert sinks when the replay after a failure takes another path than the attempt that failed.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;

use crate::support::capture::becomes;
use crate::support::jobmanagers::asked;
use crate::support::{on_storage, submit};

/// `singles` has the accounts with exactly one booking, and `balances` has all accounts.
const SCRIPT: &str = "
    SET 'pipeline.name' = 'books'; SET 'execution.checkpointing.interval' = '1 h';
    CREATE TABLE bookings (account INT, amount INT) WITH ('connector' = 'stream-store', 'stream' = 'test/bookings');
    CREATE TABLE singles (account INT PRIMARY KEY NOT ENFORCED, amount INT)
      WITH ('connector' = 'stream-store', 'stream' = 'test/singles', 'changelog.mode' = 'upsert');
    CREATE TABLE balances (account INT PRIMARY KEY NOT ENFORCED, amount INT)
      WITH ('connector' = 'stream-store', 'stream' = 'test/balances', 'changelog.mode' = 'upsert');
    INSERT INTO singles SELECT account, MAX(amount) FROM bookings GROUP BY account HAVING COUNT(*) = 1;
    INSERT INTO balances SELECT account, SUM(amount) FROM bookings GROUP BY account";

struct Books {
    cluster: Cluster,
    bookings: Vec<(i64, i64)>,
}

impl Books {
    fn book(&mut self, accounts: std::ops::Range<i64>, amount: i64) {
        let rows = accounts.clone().map(|account| format!("{}\n", json!({"account": account, "amount": amount})));
        let file = self.cluster.write("rows.jsonl", &rows.collect::<String>());
        asked(&self.cluster, &["stream", "append", "test/bookings", &file, "--create", "1"]);
        self.bookings.extend(accounts.map(|account| (account, amount)));
    }

    fn table(&self, name: &str) -> BTreeMap<i64, i64> {
        let ran = self.cluster.weir(&["--json", "stream", "read", &format!("test/{name}")]);
        let mut table = BTreeMap::new();
        for record in ran.stdout.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON lines")) {
            let account: i64 = record["key"].as_str().expect("a key").parse().expect("an account");
            match record["value"]["amount"].as_i64() {
                Some(amount) => table.insert(account, amount),
                None => table.remove(&account),
            };
        }
        table
    }

    #[track_caller]
    fn await_results(&self, takes_checkpoints: bool) {
        let mut accounts = BTreeMap::<i64, Vec<i64>>::new();
        self.bookings.iter().for_each(|(account, amount)| accounts.entry(*account).or_default().push(*amount));
        let totals = |is_listed: fn(&[i64]) -> bool| -> BTreeMap<i64, i64> {
            let listed = accounts.iter().filter(|(_, amounts)| is_listed(amounts));
            listed.map(|(account, amounts)| (*account, amounts.iter().sum())).collect()
        };
        becomes((totals(|amounts| amounts.len() == 1), totals(|_| true)), || {
            if takes_checkpoints {
                self.cluster.weir(&["checkpoint", "books"]);
            }
            (self.table("singles"), self.table("balances"))
        });
    }

    /// Books amounts, and cancels them while the job is down, so that the replay finds nothing to write.
    fn interrupt(&mut self, accounts: std::ops::Range<i64>, stop: impl FnOnce(&mut Cluster)) {
        self.book(0..20, 5);
        self.book(accounts.clone(), 1);
        self.await_results(false);
        stop(&mut self.cluster);
        self.book(0..20, -5);
        self.book(accounts, 1);
    }
}

fn undo_files(cluster: &Cluster) -> usize {
    let jobs = on_storage(cluster, "checkpoints");
    let files = jobs.iter().flat_map(|job| cluster.storage.list(&job.join("shared").to_string_lossy()));
    files.filter(|name| name.starts_with("undo-")).count()
}

#[test]
fn rows_that_only_a_failed_attempt_has_written_are_undone() {
    let mut books = Books { cluster: Cluster::start(1, 3), bookings: Vec::new() };
    for stream in ["test/singles", "test/balances"] {
        asked(&books.cluster, &["stream", "create", stream]);
    }
    books.book(0..40, 100);
    submit(&books.cluster, SCRIPT, &["-p", "2"]);
    let suspend = |cluster: &mut Cluster| drop(asked(cluster, &["suspend", "books"]));

    // The job has no checkpoint yet.
    books.interrupt(100..120, suspend);
    asked(&books.cluster, &["resume", "books"]);
    books.await_results(true);

    books.interrupt(200..220, |cluster| cluster.kill("tm-1"));
    books.cluster.restart("tm-1");
    books.await_results(true);

    // The keys move to other subtasks.
    books.interrupt(300..320, suspend);
    let script = books.cluster.write("books.sql", SCRIPT);
    asked(&books.cluster, &["resume", "books", &script, "-D", "parallelism.default=3"]);
    books.await_results(true);

    books.book(0..20, 1);
    books.await_results(false);
    assert_ne!(undo_files(&books.cluster), 0);
    asked(&books.cluster, &["cancel", "books"]);
    becomes(0, || {
        asked(&books.cluster, &["snapshots", "gc"]);
        undo_files(&books.cluster)
    });
}
