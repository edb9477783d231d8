//! Drives all operators of a query, with a clock that the test moves.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch};
use arrow::compute::{cast, filter_record_batch};
use weir_dataflow::calc::Calc;
use weir_dataflow::element::{Batch, RowOp, Watermark};
use weir_dataflow::spill::Spilling;
use weir_dataflow::subtask::keyed_maker;
use weir_operators::local_aggregate::LocalAggregate;
use weir_operators::operator::{Collector, Operator, Progress};
use weir_sql_tests::rows::texts;
use weir_types::Result;
use weir_types::graph::{OperatorSpec, Output};
use weir_types::ids::OperatorId;
use weir_types::key_range::KeyRange;

use crate::state::harness::{Checkpoints, Machine, Stage, Subject, finish};

/// The effect of each [`RowOp`] on the number of copies of its row.
const SIGNS: [i64; 5] = [1, -1, 1, -1, 0];

/// All operators of a query, whose state may spill.
pub(crate) struct Pipeline {
    pub(crate) subject: Subject,
    /// Each operator has its own memory, because no task loop would make an idle one give up its share.
    pub(crate) keyed: BTreeMap<OperatorId, (Spilling, Machine)>,
    /// The number of copies of each row in the sink.
    pub(crate) results: BTreeMap<String, i64>,
    /// The rows of a sink with a primary key, by that key.
    pub(crate) table: BTreeMap<String, String>,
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
    pub(crate) fn new(settings: &str, query: &str, state_memory: u64) -> Self {
        Self::of(Subject::new(settings, query), state_memory)
    }

    pub(crate) fn of(subject: Subject, state_memory: u64) -> Self {
        let keyed = subject.graph.operators.iter().filter_map(|operator| {
            let make =
                keyed_maker(&subject.graph, operator, KeyRange::FULL, &subject.clock(), None).expect("a plan")?;
            let mut first = make().expect("an operator");
            let machine = Machine::new(1 << 30, if first.can_spill() { state_memory } else { u64::MAX });
            let space = machine.budget.spill().expect("a disk");
            let stage = Spilling::new(first, make, KeyRange::FULL, space, &machine.budget);
            Some((operator.id, (stage.with_clock(subject.clock()), machine)))
        });
        Self { keyed: keyed.collect(), subject, results: BTreeMap::new(), table: BTreeMap::new() }
    }

    /// Inserts rows with the given `k` and `v` into all tables.
    pub(crate) async fn insert(&mut self, rows: &[(i64, i64)]) {
        let value = |row: usize, column: &str| Some(if column == "k" { rows[row].0 } else { rows[row].1 });
        self.change(None, &vec![RowOp::Insert; rows.len()], value).await;
    }

    /// Applies changes to one table or to all. `value` receives the index of a change and the name of a column.
    pub(crate) async fn change(
        &mut self,
        table: Option<&str>,
        ops: &[RowOp],
        value: impl Fn(usize, &str) -> Option<i64>,
    ) {
        let graph = self.subject.graph.clone();
        let mut emitted = VecDeque::new();
        for source in &graph.operators {
            let OperatorSpec::Source(scan) = &source.spec else { continue };
            if table.is_some_and(|table| table != scan.table) {
                continue;
            }
            let columns = scan.scan_schema.fields().iter().map(|field| {
                let values: Int64Array = (0..ops.len()).map(|row| value(row, field.name())).collect();
                cast(&(Arc::new(values) as ArrayRef), field.data_type()).expect("a type that numbers can be")
            });
            let rows = RecordBatch::try_new(Arc::clone(&scan.scan_schema), columns.collect()).expect("rows");
            let has_updates = ops.iter().any(|op| *op != RowOp::Insert);
            let rows = Batch { rows, ops: has_updates.then(|| ops.iter().map(|op| *op as u8).collect()) };
            let calc = scan
                .calc
                .as_ref()
                .map(|calc| Calc::from_spec(calc, &scan.scan_schema, &source.schema).expect("a plan"));
            let rows = calc.map_or(Some(rows.clone()), |calc| calc.apply(rows).expect("no failure"));
            emitted.extend(rows.map(|rows| (source.id, rows)));
        }
        self.deliver(emitted).await;
    }

    /// Moves the clock, and fires the timers that are due.
    pub(crate) async fn advance_clock(&mut self, now_ms: i64) {
        self.subject.set_clock(now_ms);
        let mut emitted = VecDeque::new();
        for (id, (stage, _)) in &mut self.keyed {
            let mut out = Batches::default();
            if stage.timer_ms().is_some_and(|timer_ms| timer_ms <= now_ms) {
                finish(stage, |stage| stage.on_clock(now_ms, &mut out)).await;
            }
            emitted.extend(out.0.into_iter().map(|batch| (*id, batch)));
        }
        self.deliver(emitted).await;
    }

    pub(crate) async fn advance_watermark(&mut self, time_ms: i64) {
        for id in Vec::from_iter(self.keyed.keys().copied()) {
            let (stage, _) = self.keyed.get_mut(&id).expect("a keyed operator");
            let mut out = Batches::default();
            finish(stage, |stage| stage.advance(Watermark(time_ms), &mut out)).await;
            self.deliver(out.0.into_iter().map(|batch| (id, batch)).collect()).await;
        }
    }

    /// Continues with the operators of `fresh`, from a snapshot of the current ones. Returns its number of rows.
    pub(crate) async fn restore_into(&mut self, mut fresh: Self) -> u64 {
        fresh.subject.set_clock(self.subject.clock().now_ms());
        let mut rows = 0;
        for ((old, _), (new, machine)) in self.keyed.values_mut().zip(fresh.keyed.values_mut()) {
            let mut checkpoints = Checkpoints::new();
            let part = checkpoints.take(old, true).await;
            checkpoints.restore(&part, KeyRange::FULL, new, &machine.budget).await;
            rows += part.files.iter().map(|file| file.rows).sum::<u64>();
        }
        *self = Self { results: std::mem::take(&mut self.results), table: std::mem::take(&mut self.table), ..fresh };
        rows
    }

    async fn deliver(&mut self, mut emitted: VecDeque<(OperatorId, Batch)>) {
        let graph = self.subject.graph.clone();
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
            OperatorSpec::Sink(sink) if !sink.primary_key.is_empty() => {
                let keys = texts(&batch.rows.project(&sink.primary_key).expect("a key")).expect("rows");
                for (index, (key, row)) in keys.into_iter().zip(texts(&batch.rows).expect("rows")).enumerate() {
                    match batch.ops.as_ref().map_or(1, |ops| SIGNS[usize::from(ops[index])]) {
                        1 => _ = self.table.insert(key, row),
                        -1 => _ = self.table.remove(&key),
                        _ => {}
                    }
                }
            }
            OperatorSpec::Sink(_) => {
                for (row, op) in texts(&batch.rows).expect("rows").into_iter().zip(batch.ops.iter().flatten()) {
                    *self.results.entry(row).or_default() += SIGNS[usize::from(*op)];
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
