//! Tests of the state TTL across operators.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch};
use arrow::compute::{cast, filter_record_batch};
use weir_dataflow::calc::Calc;
use weir_dataflow::element::{Batch, RowOp};
use weir_dataflow::local_aggregate::LocalAggregate;
use weir_dataflow::operator::{Collector, Operator, Progress};
use weir_dataflow::spill::Spilling;
use weir_dataflow::subtask::keyed_maker;
use weir_sql_tests::rows::texts;
use weir_types::Result;
use weir_types::graph::{OperatorSpec, Output};
use weir_types::ids::OperatorId;
use weir_types::key_range::KeyRange;

use crate::state::harness::{Machine, Row, START_MS, Stage, Subject, TTL, finish, take};

const DISTINCT_A: &str = "(SELECT DISTINCT k, v FROM a)";
const DISTINCT_C: &str = "(SELECT DISTINCT k, v FROM c)";

/// All operators of a query, whose state may spill.
struct Pipeline {
    subject: Subject,
    /// Each operator has its own memory, because no task loop would make an idle one give up its share.
    keyed: BTreeMap<OperatorId, (Spilling, Machine)>,
    /// The number of copies of each row in the sink.
    results: BTreeMap<String, i64>,
}

/// The output of an operator, with its refreshes in batches of their own.
#[derive(Default)]
struct Batches(Vec<Batch>);

impl Collector for Batches {
    fn emit(&mut self, _: Output, batch: Batch) -> Result<()> {
        let ops = batch.ops.clone().unwrap_or_else(|| vec![RowOp::Insert as u8; batch.len()].into());
        for is_refresh in [false, true] {
            let is_chosen = |op: &u8| (*op == RowOp::Refresh as u8) == is_refresh;
            let mask: BooleanArray = ops.iter().map(|op| Some(is_chosen(op))).collect();
            let rows = filter_record_batch(&batch.rows, &mask).expect("rows");
            let ops = Some(ops.iter().copied().filter(is_chosen).collect());
            self.0.extend((rows.num_rows() > 0).then_some(Batch { rows, ops }));
        }
        Ok(())
    }
}

impl Pipeline {
    fn new(settings: &str, query: &str, state_memory: u64) -> Self {
        let subject = Subject::new(settings, query);
        let keyed = subject.graph.operators.iter().filter_map(|operator| {
            let make =
                keyed_maker(&subject.graph, operator, KeyRange::FULL, &subject.clock(), None).expect("a plan")?;
            let first = make().expect("an operator");
            // An operator without a key never spills.
            let machine = Machine::new(1 << 30, if first.key_columns(0).is_empty() { u64::MAX } else { state_memory });
            let space = machine.budget.spill().expect("a disk");
            let stage = Spilling::new(first, make, KeyRange::FULL, space, &machine.budget);
            Some((operator.id, (stage.with_clock(subject.clock()), machine)))
        });
        Self { keyed: keyed.collect(), subject, results: BTreeMap::new() }
    }

    /// Inserts rows with the given `k` and `v` into all tables.
    async fn insert(&mut self, rows: &[(i64, i64)]) {
        let graph = self.subject.graph.clone();
        let mut emitted = VecDeque::new();
        for source in &graph.operators {
            let OperatorSpec::Source(scan) = &source.spec else { continue };
            let columns = scan.scan_schema.fields().iter().map(|field| {
                let values: Int64Array = rows.iter().map(|(k, v)| if field.name() == "k" { *k } else { *v }).collect();
                cast(&(Arc::new(values) as ArrayRef), field.data_type()).expect("a type that numbers can be")
            });
            let rows =
                Batch::inserts(RecordBatch::try_new(Arc::clone(&scan.scan_schema), columns.collect()).expect("rows"));
            let calc = scan
                .calc
                .as_ref()
                .map(|calc| Calc::from_spec(calc, &scan.scan_schema, &source.schema).expect("a plan"));
            let rows = calc.map_or(Some(rows.clone()), |calc| calc.apply(rows).expect("no failure"));
            emitted.extend(rows.map(|rows| (source.id, rows)));
        }
        while let Some((producer, batch)) = emitted.pop_front() {
            for edge in graph.outputs(producer) {
                let output = self.process(edge.to, edge.input, batch.clone()).await;
                emitted.extend(output.0.into_iter().map(|batch| (edge.to, batch)));
            }
        }
    }

    async fn process(&mut self, id: OperatorId, input: usize, mut batch: Batch) -> Batches {
        let mut out = Batches::default();
        let operator = self.subject.graph.operator(id).expect("an operator");
        let schema = self.subject.graph.input_schema(id, input).expect("an input");
        match &operator.spec {
            OperatorSpec::Calc(spec) => {
                let mut calc = Calc::from_spec(spec, schema, &operator.schema).expect("a plan");
                calc.process(batch, &mut out).expect("no failure");
            }
            OperatorSpec::LocalAggregate(spec) => {
                let mut local = LocalAggregate::new(spec, schema, Arc::clone(&operator.schema)).expect("a plan");
                local.process(batch, &mut out).expect("no failure");
            }
            OperatorSpec::Sink(_) => {
                for (row, op) in texts(&batch.rows).expect("rows").into_iter().zip(batch.ops.iter().flatten()) {
                    *self.results.entry(row).or_default() += [1, -1, 1, -1, 0][usize::from(*op)];
                }
                self.results.retain(|_, copies| *copies != 0);
            }
            _ => {
                let (stage, _) = self.keyed.get_mut(&id).expect("a keyed operator");
                while !batch.is_empty() {
                    let mut ready = 0;
                    finish(stage, |stage| {
                        ready = Stage::fetch(stage, input, &batch, &mut out)?;
                        Ok(if ready == 0 { Progress::More } else { Progress::Done })
                    })
                    .await;
                    if stage.process_input(input, batch.slice(0, ready), &mut out).expect("no failure")
                        == Progress::More
                    {
                        finish(stage, |stage| stage.resume(&mut out)).await;
                    }
                    batch = batch.slice(ready, batch.len() - ready);
                }
            }
        }
        out
    }
}

/// Returns queries whose later operators receive no changes while the same input rows are repeated.
fn queries_that_absorb_repeated_rows() -> Vec<String> {
    let totals = |rows: String| format!("SELECT k, COUNT(*) AS n, SUM(v) AS total FROM ({rows}) GROUP BY k");
    let top = |rows: &str, limit: u32| {
        format!(
            "SELECT k, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v) AS n FROM {rows}) WHERE n <= {limit}"
        )
    };
    let join = |rows: &str, kind: &str| {
        format!(
            "SELECT x.k, x.v + COALESCE(y.v, 0) AS v FROM {rows} x {kind} JOIN {DISTINCT_C} y ON x.k = y.k AND x.v < y.v"
        )
    };
    let exists = |rows: &str, test: &str| {
        format!("SELECT k, v FROM {rows} x WHERE {test} (SELECT 1 FROM {DISTINCT_C} y WHERE y.k = x.k AND y.v > x.v)")
    };
    let maxima = "(SELECT k, MAX(v) AS v FROM a GROUP BY k, v)";
    let stamped = format!("(SELECT k, v, RAND() AS r FROM {DISTINCT_A})");
    let mut queries = vec![
        totals(format!("SELECT x.k, y.v FROM {stamped} x JOIN {DISTINCT_C} y ON x.k = y.k AND x.r < y.v")),
        totals(format!(
            "SELECT k, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v, r) AS n FROM {stamped}) WHERE n <= 2"
        )),
        totals(format!(
            "SELECT k, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v, r) AS n FROM {stamped}) WHERE n = 1"
        )),
        "SELECT DISTINCT k, v FROM a WHERE v NOT IN (SELECT v + 5 FROM c)".to_owned(),
        format!(
            "SELECT DISTINCT a.k, y.v, z.v AS w FROM a LEFT JOIN {DISTINCT_C} y ON a.k = y.k AND a.v = y.v + 5 LEFT JOIN {DISTINCT_C} z ON a.k = z.k AND a.v = z.v - 30"
        ),
        "SELECT DISTINCT a.k, a.v, m FROM a JOIN (SELECT k, MAX(v) AS m FROM c GROUP BY k) y ON a.k = y.k".to_owned(),
        "SELECT DISTINCT k, v FROM a WHERE v IN (SELECT MAX(v) FROM c GROUP BY k)".to_owned(),
        "SELECT k, v FROM a EXCEPT SELECT k, v + 5 FROM c".to_owned(),
        format!("SELECT DISTINCT a.k, y.v FROM a LEFT JOIN {DISTINCT_C} y ON a.k = y.k AND a.v = y.v + 5"),
        format!(
            "SELECT k, MIN(v) AS v FROM a WHERE NOT EXISTS (SELECT 1 FROM {DISTINCT_C} y WHERE y.k = a.k AND y.v + 5 = a.v AND a.v < 20) AND v > 5 GROUP BY k"
        ),
        format!("SELECT COUNT(*) AS n FROM {DISTINCT_A}"),
        format!("SELECT k, v, COUNT(*) OVER (PARTITION BY k ORDER BY v) AS n FROM {DISTINCT_A}"),
        totals(format!("SELECT k, SUM(v) AS v FROM {DISTINCT_A} GROUP BY k, MOD(v, 2)")),
        totals(format!("SELECT k, v FROM {DISTINCT_A} WHERE k IN (SELECT k FROM {DISTINCT_C})")),
        totals(format!("SELECT x.k, y.v FROM (SELECT k FROM {DISTINCT_A}) x JOIN {DISTINCT_C} y ON x.k = y.k")),
    ];
    for rows in [DISTINCT_A, maxima] {
        let joins = ["", "LEFT", "FULL"].map(|kind| join(rows, kind));
        let sums = format!("SELECT k, SUM(v) OVER (PARTITION BY k ORDER BY v ROWS 1 PRECEDING) AS v FROM {rows}");
        let others = [
            sums,
            format!("SELECT * FROM {rows}"),
            top(rows, 1),
            top(rows, 3),
            exists(rows, "EXISTS"),
            exists(rows, "NOT EXISTS"),
        ];
        queries.extend(joins.into_iter().chain(others).map(totals));
    }
    queries
}

#[tokio::test]
async fn state_does_not_expire_while_the_rows_that_it_derives_from_are_repeated() {
    let repeated: Vec<(i64, i64)> = (0..40).flat_map(|k| [(k, 10), (k, 20), (k, 31)]).collect();
    let new: Vec<(i64, i64)> = (0..40).flat_map(|k| [(k, 5), (k, 50)]).collect();
    let two_phases = format!("{TTL} SET 'table.optimizer.agg-phase-strategy' = 'TWO_PHASE';");
    for query in queries_that_absorb_repeated_rows() {
        let mut results = Vec::new();
        for (settings, state_memory) in [("", 1 << 28), (TTL, 1 << 28), (&two_phases, 1 << 28), (TTL, 1)] {
            let mut pipeline = Pipeline::new(settings, &query, state_memory);
            for round in 0..6 {
                pipeline.subject.set_clock(START_MS + 500 * round);
                pipeline.insert(&repeated).await;
            }
            pipeline.insert(&new).await;
            let has_spilled = pipeline.keyed.values().any(|(stage, _)| stage.spill_progress().disk_bytes > 0);
            assert_eq!(has_spilled, state_memory == 1, "{query}");
            results.push(pipeline.results);
        }
        assert!(!results[0].is_empty(), "{query}");
        for (setup, found) in results.iter().enumerate() {
            assert_eq!(*found, results[0], "setup {setup} of {query}");
        }
    }
}

#[tokio::test]
async fn a_refresh_keeps_only_its_own_row_alive() {
    // The cast is always 0, so this volatile column still tells the rows of a key apart.
    let volatile = format!("(SELECT k, v + CAST(RAND() AS BIGINT) AS v FROM {DISTINCT_A})");
    for rows in [DISTINCT_A, &volatile] {
        let query = format!("SELECT x.v AS x, y.v AS y FROM {rows} x JOIN {DISTINCT_C} y ON x.k = y.k AND x.v < y.v");
        let mut pipeline = Pipeline::new(TTL, &query, 1 << 28);
        pipeline.insert(&[(1, 10), (1, 20)]).await;
        for round in 1..4 {
            pipeline.subject.set_clock(START_MS + 500 * round);
            pipeline.insert(&[(1, 10)]).await;
        }
        pipeline.insert(&[(1, 30)]).await;
        assert_eq!(pipeline.results.into_keys().collect::<Vec<_>>(), ["10|20|", "10|30|"], "{query}");
    }
}

#[tokio::test]
async fn an_unchanged_group_is_emitted_only_to_refresh_the_ttl_of_a_later_operator() {
    let maxima = "SELECT k, s, MAX(v) AS m FROM a GROUP BY k, s";
    let sums = format!("SELECT k, SUM(m) AS total FROM ({maxima}) GROUP BY k");
    let refresh = ["UpdateBefore 1|1|7|", "UpdateAfter 1|1|7|"];
    for (settings, query, expected) in [(TTL, sums.as_str(), &refresh[..]), ("", &sums, &[]), (TTL, maxima, &[])] {
        let subject = Subject::new(settings, query);
        let mut operator = subject.plain();
        let step = subject.insert(0, &[Row { key: 1, time_ms: 0, number: 7, string: String::new() }]);
        assert_eq!(take(operator.as_mut(), &step).await, ["Insert 1|1|7|"]);
        let mut emitted = take(operator.as_mut(), &step).await;
        emitted.sort_by(|one, other| other.cmp(one));
        assert_eq!(emitted, expected, "{settings} {query}");
    }
}
