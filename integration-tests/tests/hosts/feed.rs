//! The input of all chaos test jobs. Rows are continuously written to a file, and a producer on a separate host appends
//! them to a stream. The producer is killed and restarted like any other process, and each row must be appended exactly
//! once.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::task::JoinHandle;
use weir_integration_tests::hosts::Hosts;
use weir_integration_tests::workload::{PARTITIONS, lines, readings};
use weir_store_client::{ResumableProducer, StoreClient};
use weir_types::ids::ProducerId;
use weir_types::stream::StreamName;

use crate::work::RECOVERY_MAX;

/// The stream that all jobs read.
pub(crate) const STREAM: &str = "test/in";
/// The host that runs the producer.
pub(crate) const PRODUCER: &str = "producer";
const FILE: &str = "feed.jsonl";
/// The modulus that extracts the line count from the low bits of the producer's position.
const LINES_END: u64 = 1 << 40;
/// How often rows are written, and how many at a time.
const INTERVAL: Duration = Duration::from_millis(100);
const ROWS: u64 = 20;

/// Generates readings with sequential ids.
pub(crate) fn rows(from: u64, count: u64) -> Vec<Value> {
    let mut rows = readings(from, count);
    for (id, row) in (from..).zip(&mut rows) {
        row["id"] = json!(id);
    }
    rows
}

/// A continuously growing input file.
pub(crate) struct Feed {
    written: Arc<AtomicU64>,
    ends: Arc<AtomicBool>,
    writer: JoinHandle<()>,
}

impl Feed {
    /// Starts writing the file, and starts the producer that appends its lines to the stream.
    pub(crate) async fn start(hosts: &mut Hosts) -> Self {
        let path = hosts.write(FILE, "");
        let append = ["stream", "append", STREAM, &path, "--producer", "feed", "--follow", "--create", PARTITIONS];
        hosts.add_program(PRODUCER, &[&append[..], &["--key", "sensor"]].concat()).await;
        let written = Arc::new(AtomicU64::new(0));
        let ends = Arc::new(AtomicBool::new(false));
        let mut file = File::options().append(true).open(hosts.file(FILE)).expect("one's own file");
        let count = Arc::clone(&written);
        let stop = Arc::clone(&ends);
        let writer = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(INTERVAL);
            while !stop.load(Ordering::SeqCst) {
                ticks.tick().await;
                let from = count.load(Ordering::SeqCst);
                file.write_all(lines(&rows(from, ROWS)).as_bytes()).expect("a writable file");
                count.store(from + ROWS, Ordering::SeqCst);
            }
        });
        Self { written, ends, writer }
    }

    /// Returns the number of rows in the file.
    pub(crate) fn written(&self) -> u64 {
        self.written.load(Ordering::SeqCst)
    }

    /// Stops writing, and returns the total number of rows.
    pub(crate) async fn end(&mut self) -> u64 {
        self.ends.store(true, Ordering::SeqCst);
        (&mut self.writer).await.expect("no failure");
        self.written()
    }
}

/// Waits until `rows` rows have been appended to the stream.
pub(crate) async fn appended(store: &StoreClient, rows: u64) {
    let (stream, name): (StreamName, _) = (STREAM.parse().expect("a name"), ProducerId::new("feed").expect("a name"));
    let deadline = Instant::now() + RECOVERY_MAX;
    loop {
        let position = ResumableProducer::position_of(store, &stream, &name).await;
        if position.as_ref().is_ok_and(|position| position % LINES_END >= rows) {
            return;
        }
        assert!(Instant::now() < deadline, "the producer does not go on: {position:?} of {rows}");
        tokio::time::sleep(INTERVAL).await;
    }
}
