//! Tests that rows are appended to large spilled keys without loading them, and that the results stay the same.

use weir_dataflow::element::Watermark;
use weir_dataflow::spill::Spilling;
use weir_operators::operator::Keyed;
use weir_types::key_range::KeyRange;

use crate::state::harness::{Machine, Row, START_MS, Step, Subject, TTL, take};

const KEYS: i64 = 5;
const MOVING_SUM: &str = "SELECT k, v, CHAR_LENGTH(s) AS n, SUM(v) OVER w AS total, COUNT(s) OVER w AS strings FROM a
    WINDOW w AS (PARTITION BY k ORDER BY t ROWS 2 PRECEDING)";
const RUNNING_SUM: &str =
    "SELECT k, v, s, SUM(v) OVER (PARTITION BY k ORDER BY t ROWS UNBOUNDED PRECEDING) AS total FROM a";

/// An operator with 4 MiB for its state, and one that keeps all state in memory.
struct Pair {
    subject: Subject,
    spilling: Spilling,
    plain: Box<dyn Keyed>,
    next_number: i64,
    emitted: usize,
    _machine: Machine,
}

impl Pair {
    /// Creates the operators, and gives 20 MB of rows to their first input without any key being loaded.
    async fn filled(settings: &str, query: &str) -> Self {
        let subject = Subject::new(settings, query);
        let machine = Machine::new(u64::MAX, 4 << 20);
        let spilling = subject.spilling(KeyRange::FULL, &machine);
        let plain = subject.plain();
        let mut pair = Self { subject, spilling, plain, next_number: 0, emitted: 0, _machine: machine };
        for _ in 0..20 {
            pair.insert(0, 100, START_MS).await;
        }
        assert!(pair.spilling.spill_progress().disk_bytes > 0, "{query}");
        assert_eq!(pair.misses(), 0, "{query}");
        pair
    }

    fn misses(&self) -> u64 {
        self.spilling.spill_progress().misses
    }

    async fn take(&mut self, step: Step) {
        let expected = take(self.plain.as_mut(), &step).await;
        // The rows are too wide to be printed.
        assert!(take(&mut self.spilling, &step).await == expected, "after {} rows", self.next_number);
        self.emitted += expected.len();
    }

    /// Inserts rows of 10 kB. Later rows have earlier times too, and equal times are ordered by their arrival.
    async fn insert(&mut self, input: usize, count: i64, start_ms: i64) {
        let row = |number: i64| Row {
            key: number % KEYS,
            time_ms: start_ms + number % 7,
            number,
            string: format!("{number:010}").repeat(1000),
        };
        let rows: Vec<Row> = (self.next_number..self.next_number + count).map(row).collect();
        self.next_number += count;
        self.take(self.subject.insert(input, &rows)).await;
    }

    async fn advance(&mut self, until_ms: i64) {
        self.take(Step::Watermark(Watermark(until_ms))).await;
    }
}

#[tokio::test]
async fn rows_that_wait_for_the_watermark_load_large_keys_only_when_they_are_due() {
    for (settings, query) in [("", MOVING_SUM), (TTL, MOVING_SUM), (TTL, RUNNING_SUM)] {
        let mut pair = Pair::filled(settings, query).await;
        for (seconds, until_ms) in (0..).zip([START_MS + 1, START_MS + 4, i64::MAX]) {
            // A key with waiting rows outlives its TTL.
            pair.subject.set_clock(START_MS + seconds * 5000);
            pair.insert(0, 100, START_MS + 5).await;
            pair.advance(until_ms).await;
        }
        assert_eq!(pair.emitted, 2300);
    }
}

#[tokio::test]
async fn a_large_key_expires_once_no_row_of_it_waits() {
    for query in [MOVING_SUM, RUNNING_SUM] {
        let mut pair = Pair::filled(TTL, query).await;
        pair.advance(START_MS + 10).await;
        pair.subject.set_clock(START_MS + 1500);
        pair.insert(0, 10, START_MS + 20).await;
        pair.advance(START_MS + 30).await;
        assert_eq!(pair.emitted, 2010);
    }
}

#[tokio::test]
async fn a_temporal_join_loads_large_keys_only_when_their_rows_are_due() {
    let query = "SELECT a.k, a.v, a.s, b.v AS version FROM a LEFT JOIN b FOR SYSTEM_TIME AS OF a.t ON a.k = b.k";
    let mut pair = Pair::filled("", query).await;
    // Versions with equal times are in different runs, and the last of them wins.
    for _ in 0..3 {
        pair.insert(1, 35, START_MS).await;
        pair.insert(0, 500, START_MS).await;
    }
    assert_eq!(pair.misses(), 0);
    for until_ms in [START_MS + 2, START_MS + 6, i64::MAX] {
        pair.insert(0, 100, START_MS + 7).await;
        pair.advance(until_ms).await;
    }
    assert_eq!(pair.emitted, 3800);
}

#[tokio::test]
async fn an_interval_join_stores_rows_without_loading_the_earlier_rows_of_their_input() {
    let query = "SELECT a.k, a.v, a.s, c.v AS partner FROM a FULL JOIN c
        ON a.k = c.k AND c.t BETWEEN a.t + INTERVAL '0.005' SECOND AND a.t + INTERVAL '0.010' SECOND";
    let mut pair = Pair::filled("", query).await;
    for (start_ms, until_ms) in [(START_MS + 1, START_MS), (START_MS + 12, START_MS + 13), (START_MS + 14, i64::MAX)] {
        pair.insert(1, 3, start_ms).await;
        pair.insert(0, 500, start_ms).await;
        pair.advance(until_ms).await;
    }
    assert!(pair.emitted >= 3500 && pair.misses() > 0);
}
