//! Tests the operators that never need a whole key in memory.

use arrow::array::StringArray;

use super::groups::check_freed_keys;
use super::*;

const LAG: &str = "SELECT v, LAG(CHAR_LENGTH(s)) OVER (PARTITION BY k ORDER BY v, s) AS earlier FROM a";

#[tokio::test]
async fn a_key_is_restored_in_parts() {
    let top = "SELECT v FROM (SELECT *, RANK() OVER (PARTITION BY k ORDER BY v, s) AS n FROM a) WHERE n <= 1990";
    let of_window =
        "SELECT v, n FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY window_start, window_end, k ORDER BY v, s) AS n
        FROM TABLE(TUMBLE(TABLE a, DESCRIPTOR(t), INTERVAL '0.5' SECOND))) WHERE n BETWEEN 1980 AND 1990";
    let distinct = "SELECT COUNT(DISTINCT s) AS strings, SUM(DISTINCT v) AS total FROM a";
    for (settings, query) in [("", top), ("", of_window), (TTL, LAG), ("", distinct), (TTL, distinct)] {
        let subject = Subject::new(settings, query);
        let mut random = Random(1);
        let mut rows = |count: usize| {
            let row = |_| Row { key: 1, time_ms: START_MS, number: random.below(1 << 20), string: random.string(4000) };
            subject.insert(0, &Vec::from_iter((0..count).map(row)))
        };
        let mut plain = subject.plain();
        // With a TTL, only the last rows keep the key alive.
        for (after_ms, count) in [(0, 1990), (1200, 10), (2400, 2)] {
            subject.set_clock(START_MS + after_ms);
            take_in_parts(plain.as_mut(), &rows(count)).await;
        }
        let mut checkpoints = Checkpoints::new();
        let part = checkpoints.take(plain.as_mut(), true).await;
        let machines = [(); 2].map(|()| Machine::new(u64::MAX, 0));
        let [mut eager, mut lazy] = machines.each_ref().map(|machine| subject.spilling(KeyRange::FULL, machine));
        let peak_bytes = checkpoints.restore(&part, KeyRange::FULL, &mut eager, &MemoryBudget::unlimited()).await;
        assert!(peak_bytes < plain.state_bytes() / 2, "{query}: {peak_bytes} of {}", plain.state_bytes());
        checkpoints.restore_lazily(&part, &mut lazy, uncounted()).await;
        let mut changed = 0;
        for step in [rows(30), Step::Watermark(Watermark::MAX)] {
            let expected = net_changes(plain.as_mut(), &step).await;
            assert!(net_changes(&mut eager, &step).await == expected, "restored: {query}");
            assert!(net_changes(&mut lazy, &step).await == expected, "restored lazily: {query}");
            changed += expected.len();
        }
        assert!(changed > 1, "{query}");
    }
}

#[tokio::test]
async fn retracting_the_first_rows_over_and_over_never_loads_the_key() {
    for function in ["ROW_NUMBER", "RANK", "DENSE_RANK"] {
        let query = format!("SELECT * FROM (SELECT id, {function}() OVER (ORDER BY id) AS n FROM x) WHERE n <= 5");
        let subject = Subject::last(CHANGES, &query);
        let mut probe = Probe::new(&subject, &query);
        let rows = probe.rows(0, 8000, 0, START_MS);
        probe.part_read_by(&[rows]).await;
        for _ in 0..12 {
            // Each change deletes or updates the oldest row.
            let retractions = Step::Rows(0, probe.changes.batch(0, 40, (10, 1), START_MS), Watermark::MIN);
            let part = probe.part_read_by(&[retractions]).await;
            assert!(part > 0.0 && part < 0.2, "{query}: {part}");
        }
    }
}

#[tokio::test]
async fn keys_with_the_same_hash_keep_their_own_rows() {
    let top = "SELECT s, v, n FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY s ORDER BY v) AS n FROM a) WHERE n <= 90";
    let lag = "SELECT s, v, LAG(v) OVER (PARTITION BY s ORDER BY v) AS earlier FROM a";
    let group =
        "SELECT s, COUNT(DISTINCT f) AS n, MIN(v) AS least, LAST_VALUE(v) AS newest, PERCENTILE(v, 0.5) AS median
        FROM x GROUP BY s";
    for query in [top, lag, group] {
        let subject = Subject::last(CHANGES, query);
        let mut probe = Probe::new(&subject, query);
        // NULL is hashed as the byte zero.
        for key in [None, None, Some("\0"), None, Some("\0"), Some("\0"), None] {
            let batch = probe.changes.batch(0, 50, (0, 0), START_MS).rows;
            let mut columns = batch.columns().to_vec();
            columns[batch.schema().index_of("s").expect("a key")] = Arc::new(StringArray::from(vec![key; 50]));
            let rows = RecordBatch::try_new(batch.schema(), columns).expect("rows");
            probe.part_read_by(&[Step::Rows(0, Batch::inserts(rows), Watermark::MIN)]).await;
        }
    }
}

#[tokio::test]
async fn large_ranks_are_freed_when_the_watermark_passes_their_key() {
    let query = "SELECT moment, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY moment ORDER BY v, s) AS n
        FROM (SELECT FLOOR(t TO SECOND) AS moment, v, s FROM a)) WHERE n <= 400";
    check_freed_keys(query, 200..801).await;
}
