//! Every operator that keeps state by key emits the same with a disk as without: step by step, over random rows, watermarks and a clock
//! that is moved by hand. So does one that is restored from any checkpoint of the one that spills.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use arrow::array::{ArrayRef, Int64Array, RecordBatch};
use arrow::compute::cast;
use arrow_schema::{DataType, SchemaRef};
use tokio::runtime::Handle;
use weir_dataflow::clock::Clock;
use weir_dataflow::element::{Batch, Watermark};
use weir_dataflow::memory::MemoryBudget;
use weir_dataflow::operator::{Collector, Frozen, Keyed, Operator, Progress};
use weir_dataflow::spill::{Make, SpillSpace, Spilling};
use weir_dataflow::subtask::keyed_maker;
use weir_sql::{PlanContext, plan};
use weir_sql_tests::rows::{op, texts};
use weir_state::memory::uncounted;
use weir_state::spill::SpillDisk;
use weir_state::{Horizon, LocalDirectory, Runs, Since, StateReader, write_increment, write_spilled_increment};
use weir_types::Result;
use weir_types::graph::{JobGraph, Output};
use weir_types::key_range::KeyRange;
use weir_types::snapshot::OperatorSnapshot;

const TABLES: &str = "SET 'table.optimizer.agg-phase-strategy' = 'ONE_PHASE';
    CREATE TABLE a (k BIGINT, v BIGINT, s STRING, d DECIMAL(30, 2), f DOUBLE, t TIMESTAMP(3), p AS PROCTIME(), WATERMARK FOR t AS t)
        WITH ('connector' = 'datagen');
    CREATE TABLE b (PRIMARY KEY (k) NOT ENFORCED) LIKE a;
    CREATE TABLE c LIKE a;";
const TTL: &str = "SET 'table.exec.state.ttl' = '800 ms';";
const STEPS: usize = 60;

struct Random(u64);

impl Random {
    fn below(&mut self, limit: i64) -> i64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as i64 % limit
    }

    /// Rows whose times lie around `now_ms`, and whose other values are few.
    fn batch(&mut self, schema: &SchemaRef, now_ms: i64) -> Batch {
        let rows = 1 + self.below(25);
        let column = |field: &Arc<arrow_schema::Field>| {
            let is_time = matches!(field.data_type(), DataType::Timestamp(..));
            let value = |_| match (is_time, field.name().as_str()) {
                (true, "t") => Some(now_ms - 50 + self.below(400)),
                (true, name) if name.starts_with("window") => Some((now_ms / 500 + self.below(3)) * 500),
                (true, _) => Some(now_ms),
                (false, _) => Some(self.below(40) - 5).filter(|value| *value > -5 || !field.is_nullable()),
            };
            let values: ArrayRef = Arc::new((0..rows).map(value).collect::<Int64Array>());
            cast(&values, field.data_type()).expect("a type that numbers can be")
        };
        let columns = schema.fields().iter().map(column).collect();
        Batch::inserts(RecordBatch::try_new(Arc::clone(schema), columns).expect("rows"))
    }
}

/// What an operator has emitted in a step, and what late rows are judged by.
struct Emitted(Vec<String>, Watermark);

impl Collector for Emitted {
    fn emit(&mut self, _output: Output, batch: Batch) -> Result<()> {
        self.0.extend(
            texts(&batch.rows)?.into_iter().enumerate().map(|(row, text)| format!("{:?} {text}", op(&batch, row))),
        );
        Ok(())
    }

    fn passed(&self) -> Watermark {
        self.1
    }
}

#[derive(Clone, Debug)]
enum Step {
    Rows(usize, Batch, Watermark),
    Watermark(Watermark),
    Clock(i64),
}

/// Calls until it is done, as a task loop does.
async fn finish(operator: &mut dyn Operator, mut call: impl FnMut(&mut dyn Operator) -> Result<Progress>) {
    while call(operator).expect("no failure") == Progress::More {
        poll_fn(|cx| operator.poll_ready(cx)).await;
    }
}

async fn take(operator: &mut dyn Operator, step: &Step) -> Vec<String> {
    let mut out = Emitted(Vec::new(), Watermark::MIN);
    match step {
        Step::Rows(input, batch, passed) => {
            let more = |ready| if ready == batch.len() { Progress::Done } else { Progress::More };
            finish(operator, |operator| operator.fetch(*input, batch, &mut out).map(more)).await;
            out.1 = *passed;
            if operator.process_input(*input, batch.clone(), &mut out).expect("no failure") == Progress::More {
                finish(operator, |operator| operator.resume(&mut out)).await;
            }
        }
        Step::Watermark(watermark) => finish(operator, |operator| operator.advance(*watermark, &mut out)).await,
        Step::Clock(now_ms) if operator.timer_ms().is_some_and(|timer_ms| timer_ms <= *now_ms) => {
            finish(operator, |operator| operator.on_clock(*now_ms, &mut out)).await;
        }
        Step::Clock(_) => {}
    }
    out.0.sort();
    out.0
}

/// Incremental checkpoints of an operator.
struct Checkpoints {
    store: LocalDirectory,
    taken: usize,
    base: Runs,
    since: Since,
}

impl Checkpoints {
    /// Takes one, and answers what it has.
    async fn take(&mut self, operator: &mut dyn Operator, completes: bool) -> OperatorSnapshot {
        finish(operator, |operator| operator.prepare_freeze()).await;
        let Frozen { tables, spilled } = operator.freeze(self.since, &uncounted()).expect("no failure");
        self.taken += 1;
        let prefix = format!("../shared/{}", self.taken);
        let runs = match spilled.as_slice() {
            [] => write_increment(tables, &self.base, &self.store, &prefix, &|| true),
            spilled => write_spilled_increment(spilled, &self.base, &self.store, &prefix, &|| true),
        };
        let runs = runs.expect("a writable directory").runs;
        let (files, horizon) = (runs.files(), operator.horizon());
        (self.base, self.since) = match (completes, self.since) {
            (true, _) => (runs, Since::LastFreeze),
            (false, Since::Start) => (Runs::default(), Since::Start),
            (false, _) => (self.base.clone(), Since::SameAsLast),
        };
        let watermark_ms = horizon.as_ref().map_or(i64::MIN, Horizon::least_ms);
        let released = horizon.map(|horizon| horizon.released()).unwrap_or_default();
        OperatorSnapshot { files, watermark_ms, released, ..OperatorSnapshot::default() }
    }

    fn restore(&self, part: OperatorSnapshot, make: &Make) -> Box<dyn Keyed> {
        let (mut operator, parts) = (make().expect("an operator"), [part]);
        let state = StateReader::open(&self.store, &parts, KeyRange::FULL, &uncounted()).expect("files");
        state.into_iter().try_for_each(|rows| operator.restore(rows?)).expect("state that fits");
        operator.restored(Horizon::restored(&parts, KeyRange::FULL)).expect("state that fits");
        operator
    }
}

/// Runs the first operator of a job that keeps state, and answers how many rows it has emitted and how many keys were read from disk.
async fn compare(graph: &JobGraph, seed: u64, memory: u64) -> (usize, u64) {
    let (mut random, mut now_ms, mut watermark) = (Random(seed), 1_000_000, Watermark::MIN);
    let hand = Arc::new(AtomicI64::new(now_ms));
    let maker =
        |operator| keyed_maker(graph, operator, KeyRange::FULL, &Clock::Hand(Arc::clone(&hand))).expect("a plan");
    let operator = graph.operators.iter().find(|operator| maker(operator).is_some()).expect("state");
    let inputs: Vec<&SchemaRef> = (0..2).filter_map(|input| graph.input_schema(operator.id, input)).collect();
    let (make, directory) = (|| maker(operator).expect("state"), tempfile::tempdir().expect("a directory"));
    let disk = SpillDisk::new(directory.path(), u64::MAX);
    let budget = MemoryBudget::spilling(u64::MAX, SpillSpace::new(memory, disk, Handle::current()));
    let new = || make()().expect("an operator");
    let spilling = Spilling::new(new(), make(), KeyRange::FULL, budget.spill().expect("a disk"), &budget);
    let (mut plain, mut restored, mut spilling) = (new(), new(), spilling.with_clock(Clock::Hand(Arc::clone(&hand))));
    let store = LocalDirectory::new(directory.path().join("chk"));
    let (mut checkpoints, mut emitted) =
        (Checkpoints { store, taken: 0, base: Runs::default(), since: Since::Start }, 0);
    for number in 0..=STEPS {
        let step = match random.below(10) {
            _ if number == STEPS => Step::Watermark(Watermark::MAX),
            0..5 => {
                let (input, passed) = (random.below(inputs.len() as i64) as usize, now_ms - random.below(200));
                Step::Rows(input, random.batch(inputs[input], now_ms), watermark.max(Watermark(passed)))
            }
            5..8 => {
                now_ms += 1 + random.below(300);
                hand.store(now_ms, Relaxed);
                Step::Clock(now_ms)
            }
            _ => {
                watermark = Watermark((watermark.0 + 1).max(now_ms - random.below(300)));
                Step::Watermark(watermark)
            }
        };
        let expected = take(plain.as_mut(), &step).await;
        let how = format!("{}, seed {seed}, {memory} bytes, step {number}", operator.name);
        assert_eq!(take(&mut spilling, &step).await, expected, "spilled: {how}");
        assert_eq!(take(restored.as_mut(), &step).await, expected, "restored: {how}");
        emitted += expected.len();
        if random.below(4) == 0 {
            let part = checkpoints.take(&mut spilling, random.below(4) > 0).await;
            restored = checkpoints.restore(part, &make());
        }
    }
    assert_eq!(spilling.late_rows(), plain.late_rows(), "{}, seed {seed}", operator.name);
    (emitted, spilling.spill_progress().misses)
}

async fn check(settings: &str, queries: &[&str]) {
    let seeds: u64 = std::env::var("WEIR_SPILL_SEEDS").map_or(6, |seeds| seeds.parse().expect("a number"));
    for query in queries {
        let script = format!("{TABLES} {settings} CREATE TABLE found WITH ('connector' = 'print') AS {query};");
        let planned = plan(&script, &PlanContext::default()).unwrap_or_else(|error| panic!("{query}: {error:#?}"));
        let (graph, mut all) = (planned.graph.expect("a job"), (0, 0));
        for seed in 0..seeds {
            let (emitted, misses) = compare(&graph, seed, [0, 2_000, 12_000][seed as usize % 3]).await;
            all = (all.0 + emitted, all.1 + misses);
        }
        assert!(all.0 > 0 && all.1 > 0, "{query} has emitted {} rows, and read {} keys", all.0, all.1);
    }
}

const CALLS: &str = "COUNT(*) AS n, SUM(d) AS total, MAX(s) AS most, AVG(f) AS mean, COUNT(DISTINCT v) AS kinds, ARRAY_AGG(v) AS each_v";

fn windows(time: &str) -> Vec<String> {
    let (short, long) = ("INTERVAL '0.25' SECOND", "INTERVAL '1' SECOND");
    let windows = [
        format!("TUMBLE(TABLE a, DESCRIPTOR({time}), {long})"),
        format!("HOP(TABLE a, DESCRIPTOR({time}), {short}, {long})"),
        format!("CUMULATE(TABLE a, DESCRIPTOR({time}), {short}, {long})"),
        format!("SESSION(TABLE a PARTITION BY k, DESCRIPTOR({time}), {short})"),
    ];
    let query =
        |window| format!("SELECT k, window_end, {CALLS} FROM TABLE({window}) GROUP BY k, window_start, window_end");
    windows.map(query).into()
}

/// Queries whose state stays, unless it has a time to live.
fn lasting() -> Vec<String> {
    let ranked = |order, last| {
        format!(
            "SELECT k, v, s, n FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY {order}) AS n FROM a) WHERE n <= {last}"
        )
    };
    let over = |window| {
        format!(
            "SELECT k, v, SUM(v) OVER w AS total, MAX(s) OVER w AS most FROM a WINDOW w AS (PARTITION BY k {window})"
        )
    };
    vec![
        format!("SELECT k, {CALLS} FROM a GROUP BY k"),
        ranked("v DESC", 3),
        ranked("v", 1),
        over("ORDER BY p ROWS 2 PRECEDING"),
        over("ORDER BY p ROWS UNBOUNDED PRECEDING"),
        over("ORDER BY v ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING"),
        "SELECT a.k, a.s, c.d FROM a JOIN c ON a.k = c.k".to_owned(),
        "SELECT a.k, a.s, c.f FROM a FULL JOIN c ON a.k = c.k AND a.v < c.v".to_owned(),
        "SELECT k, v FROM a WHERE k IN (SELECT k FROM c)".to_owned(),
        "SELECT k, v FROM a WHERE NOT EXISTS (SELECT 1 FROM c WHERE c.k = a.k AND c.v > a.v)".to_owned(),
    ]
}

fn all(queries: &[String]) -> Vec<&str> {
    queries.iter().map(String::as_str).collect()
}

#[tokio::test]
async fn aggregates_ranks_frames_and_joins_emit_the_same() {
    check("", &all(&lasting())).await;
}

#[tokio::test]
async fn state_goes_at_the_same_time_when_it_has_a_time_to_live() {
    check(TTL, &all(&lasting())).await;
}

#[tokio::test]
async fn windows_of_event_time_fire_the_same() {
    check("", &all(&windows("t"))).await;
}

#[tokio::test]
async fn windows_of_processing_time_fire_the_same() {
    check("", &all(&windows("p"))).await;
}

#[tokio::test]
async fn rows_that_wait_for_the_watermark_come_to_the_same() {
    let queries = [
        "SELECT a.k, a.v, c.s FROM a FULL JOIN c ON a.k = c.k AND c.t BETWEEN a.t - INTERVAL '0.3' SECOND AND a.t + INTERVAL '0.5' SECOND",
        "SELECT k, v, SUM(v) OVER (PARTITION BY k ORDER BY t RANGE INTERVAL '0.7' SECOND PRECEDING) AS total FROM a",
        "SELECT k, v, SUM(v) OVER (PARTITION BY k ORDER BY t ROWS 2 PRECEDING) AS total FROM a",
        "SELECT k, v, SUM(v) OVER (PARTITION BY k ORDER BY t ROWS UNBOUNDED PRECEDING) AS total FROM a",
        "SELECT k, v, n FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k, window_start, window_end ORDER BY v) AS n
            FROM TABLE(TUMBLE(TABLE a, DESCRIPTOR(t), INTERVAL '0.5' SECOND))) WHERE n <= 2",
        "SELECT * FROM a MATCH_RECOGNIZE (PARTITION BY k ORDER BY t MEASURES x.v AS first_v, LAST(y.v) AS last_v
            PATTERN (x y+?  z) WITHIN INTERVAL '2' SECOND DEFINE y AS y.v > 5, z AS z.v > x.v)",
        "SELECT a.k, a.v, b.s FROM a LEFT JOIN b FOR SYSTEM_TIME AS OF a.t ON a.k = b.k",
    ];
    check("", &queries).await;
}
