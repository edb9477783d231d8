//! A job that writes dead letters exactly once.
//!
//! Each round of input has a valid record, a malformed one, and one on which an expression fails. The fixture has the
//! letters of the first round committed, and those of the second in an open transaction.

use serde_json::json;

use super::Item;
use super::harness::{LocalCluster, sorted};
use crate::support::capture::becomes;

pub(super) const ITEM: Item = Item { record, resume };

const JOB: &str = "letters";
const SCRIPT: &str = "
    SET 'execution.checkpointing.interval' = '1 h';
    CREATE TABLE errors (error_reason STRING, source_text STRING, affected_name STRING)
      WITH ('connector' = 'stream-store', 'stream' = 'letters/errors', 'sink.delivery-guarantee' = 'exactly-once');
    CREATE TABLE payments (amount STRING) WITH ('connector' = 'stream-store', 'stream' = 'letters/payments',
      'error-handling.mode' = 'log', 'error-handling.log.target' = 'errors');
    CREATE TABLE amounts (amount INT)
      WITH ('connector' = 'stream-store', 'stream' = 'letters/amounts', 'sink.delivery-guarantee' = 'exactly-once');
    INSERT INTO amounts SELECT CAST(amount AS INT) FROM payments";

fn record(cluster: &LocalCluster) {
    append(cluster, 1);
    cluster.submit(JOB, SCRIPT, &[]);
    cluster.cover(JOB, 3);
    append(cluster, 2);
    becomes(expected_letters(2), || letters(cluster, "uncommitted"));
    becomes(expected_letters(1), || letters(cluster, "committed"));
}

fn resume(cluster: &LocalCluster) {
    append(cluster, 3);
    cluster.cover(JOB, 9);
    cluster.weir(&["stop", JOB]);
    assert_eq!(letters(cluster, "committed"), expected_letters(3));
    assert_eq!(cluster.read("letters/amounts"), [1, 2, 3].map(|amount| json!({"amount": amount})));
}

fn append(cluster: &LocalCluster, round: u32) {
    let records = format!("{{\"amount\":\"{round}\"}}\nbroken {round}\n{{\"amount\":\"x{round}\"}}\n");
    cluster.append("letters/payments", &records, &["--raw", "--create", "1"]);
}

fn expected_letters(rounds: u32) -> Vec<String> {
    sorted((1..=rounds).flat_map(|round| {
        [
            format!("payments MALFORMED_RECORD broken {round}"),
            format!(r#"payments EXPRESSION_FAILED {{"amount":"x{round}"}}"#),
        ]
    }))
}

fn letters(cluster: &LocalCluster, isolation: &str) -> Vec<String> {
    let letters = cluster.weir_lines(&["stream", "read", "letters/errors", "--isolation", isolation]);
    let columns = ["affected_name", "error_reason", "source_text"];
    sorted(letters.iter().map(|letter| columns.map(|column| letter[column].as_str().expect("text")).join(" ")))
}
