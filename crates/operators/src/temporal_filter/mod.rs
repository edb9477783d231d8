//! Keeps comparisons with the clock up to date. See [`TemporalFilterSpec`].
//!
//! Invariant: a retraction has the values with which its row was last emitted. A stored row records those values. For any
//! other row they are final, because the operator's time never decreases, even across a restore.

mod pending_rows;
mod transitions;

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanBuilder, RecordBatch};
use arrow_schema::{Schema, SchemaRef};
use weir_state::keys::KeyValue;
use weir_state::memory::Memory;
use weir_state::schema::temporal_filter_tables;
use weir_state::{Horizon, RestoredRows, Since};
use weir_types::graph::{Output, TemporalFilterSpec};
use weir_types::key_range::KeyRange;
use weir_types::{Error, Result};

use crate::aggregate::state::check_rows;
use crate::calc::Expr;
use crate::clock::Clock;
use crate::element::{Batch, RowOp, Watermark};
use crate::operator::{Collector, Frozen, Keyed, Operator, Progress, Timing};
use crate::portion::Room;
use crate::sorted::{FRESH, Input, Picked, RowPlan};
use pending_rows::{PendingRows, as_of};
use transitions::{PASSED, transition_times};

/// The maximum number of rows whose change is emitted in one step.
const CHANGED_ROWS_MAX: usize = 4096;

/// The operator that emits a row again whenever time changes one of its conditions.
#[derive(Debug)]
pub struct TemporalFilter {
    plan: RowPlan,
    conditions: Vec<Expr>,
    /// The schema over which the conditions are evaluated.
    with_clock: SchemaRef,
    output: SchemaRef,
    tables: Vec<(String, Schema)>,
    range: KeyRange,
    clock: Clock,
    /// The latest time at which a row has been emitted.
    time_ms: i64,
    pending: PendingRows,
    /// The number of copies of the first due row whose change the previous steps have emitted.
    changed_copies: i64,
}

/// The rows of one output batch.
struct OutputRows {
    /// See [`Picked`].
    rows: Vec<u32>,
    ops: Vec<u8>,
    conditions: Vec<BooleanBuilder>,
}

impl OutputRows {
    fn new(conditions: usize) -> Self {
        Self { rows: Vec::new(), ops: Vec::new(), conditions: (0..conditions).map(|_| BooleanBuilder::new()).collect() }
    }

    fn push(&mut self, op: RowOp, row: u32, times: impl Iterator<Item = Option<i64>>) {
        self.rows.push(row);
        self.ops.push(op as u8);
        for (values, time_ms) in self.conditions.iter_mut().zip(times) {
            values.append_option(time_ms.map(|time_ms| time_ms == PASSED));
        }
    }
}

impl TemporalFilter {
    /// Creates the operator without state.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the specification does not match the input, `UNSUPPORTED` for types that state cannot hold.
    pub fn new(
        spec: &TemporalFilterSpec,
        input: &SchemaRef,
        output: SchemaRef,
        range: KeyRange,
        clock: Clock,
    ) -> Result<Self> {
        let plan = RowPlan::new(&spec.keys, &[], input, false)?;
        let with_clock = TemporalFilterSpec::with_clock(input);
        Ok(Self {
            conditions: spec.conditions.iter().map(|it| Expr::decode(it, &with_clock)).collect::<Result<_>>()?,
            tables: temporal_filter_tables(spec, input),
            pending: PendingRows::new(&plan, spec.conditions.len()),
            plan,
            with_clock,
            output,
            range,
            clock,
            time_ms: i64::MIN,
            changed_copies: 0,
        })
    }

    fn emit(&self, mut output: OutputRows, input: &Input, out: &mut dyn Collector) -> Result<()> {
        if output.rows.is_empty() {
            return Ok(());
        }
        let kept = (&self.pending.keys, &self.pending.values);
        let mut columns = Picked { plan: &self.plan, input, kept, rows: &output.rows }.columns()?;
        columns.extend(output.conditions.iter_mut().map(|values| Arc::new(values.finish()) as ArrayRef));
        out.emit(Output::Main, Batch { rows: batch_of(&self.output, columns)?, ops: Some(output.ops.into()) })
    }

    fn row_bytes(&self, slot: u32) -> usize {
        let key_bytes =
            |column| if let KeyValue::Bytes(bytes) = self.pending.keys.key(column, slot) { bytes.len() } else { 0 };
        (0..self.plan.keys.len()).map(key_bytes).sum::<usize>() + self.pending.values.row_bytes(slot)
    }
}

fn batch_of(schema: &SchemaRef, columns: Vec<ArrayRef>) -> Result<RecordBatch> {
    RecordBatch::try_new(SchemaRef::clone(schema), columns)
        .map_err(|error| Error::internal("rows do not fit the schema").with_detail(error.to_string()))
}

impl Operator for TemporalFilter {
    fn restore(&mut self, state: RestoredRows) -> Result<()> {
        check_rows(&state, &self.tables)?;
        self.pending.restore(&self.plan, &state.rows)
    }

    fn finish_restore(&mut self, horizon: Horizon) -> Result<()> {
        self.time_ms = self.time_ms.max(horizon.greatest_ms());
        Ok(())
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        self.time_ms = self.time_ms.max(self.clock.now_ms());
        let input = Input::new(&self.plan, &batch, self.range)?;
        let transitions = self.conditions.iter().map(|it| transition_times(it, &batch.rows, &self.with_clock));
        let transitions = transitions.collect::<Result<Vec<_>>>()?;
        let mut output = OutputRows::new(self.conditions.len());
        for row in 0..input.rows {
            let retractions = [RowOp::UpdateBefore as u8, RowOp::Delete as u8];
            let is_added = batch.ops.as_ref().is_none_or(|ops| !retractions.contains(&ops[row]));
            let op = if is_added { RowOp::Insert } else { RowOp::Delete };
            if let Some(slot) = self.pending.keys.find(input.hashes[row], &input.keys, row) {
                output.push(op, FRESH | row as u32, self.pending.times(slot));
                self.pending.add_copies(slot, if is_added { 1 } else { -1 })?;
                continue;
            }
            let times = transitions.iter().map(|times| as_of(times[row], self.time_ms));
            output.push(op, FRESH | row as u32, times.clone());
            if is_added {
                self.pending.insert(&input, row, 1, times)?;
            }
        }
        self.emit(output, &input, out)
    }

    fn advance(&mut self, _watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    fn timer_ms(&self) -> Option<i64> {
        self.pending.timers().next().and_then(|(due_ms, _)| self.clock.schedule(due_ms))
    }

    fn on_clock(&mut self, now_ms: i64, out: &mut dyn Collector) -> Result<Progress> {
        // All copies of a row must get the same values.
        if self.changed_copies == 0 {
            self.time_ms = self.time_ms.max(self.clock.firing_time_ms(now_ms));
        }
        let mut output = OutputRows::new(self.conditions.len());
        let mut capacity = Room::new(CHANGED_ROWS_MAX);
        let mut changed = Vec::new();
        let mut progress = Progress::Done;
        for (_, slot) in self.pending.timers().take_while(|(due_ms, _)| *due_ms <= self.time_ms) {
            let bytes = 2 * self.row_bytes(slot);
            while self.changed_copies < self.pending.copies(slot) && capacity.take(bytes) {
                output.push(RowOp::Delete, slot, self.pending.times(slot));
                output.push(RowOp::Insert, slot, self.pending.times(slot).map(|time_ms| as_of(time_ms, self.time_ms)));
                self.changed_copies += 1;
            }
            if self.changed_copies < self.pending.copies(slot) {
                progress = Progress::More;
                break;
            }
            self.changed_copies = 0;
            changed.push(slot);
        }
        self.emit(output, &Input::default(), out)?;
        changed.into_iter().try_for_each(|slot| self.pending.advance(slot, self.time_ms))?;
        Ok(progress)
    }

    fn horizon(&self) -> Option<Horizon> {
        let mut horizon = Horizon::new(self.range);
        horizon.advance(self.time_ms);
        Some(horizon)
    }

    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        let tables = self.tables.iter().map(|(_, schema)| self.pending.freeze(&self.plan, schema, since, memory));
        tables.collect::<Result<_>>().map(Frozen::of)
    }

    fn state_bytes(&self) -> u64 {
        self.pending.bytes() as u64
    }
}

impl Keyed for TemporalFilter {
    fn key_columns(&self, _input: usize) -> &[usize] {
        &self.plan.keys
    }

    fn timing(&self) -> Timing {
        Timing::Clock
    }

    fn timers(&self, show: &mut dyn FnMut(u64, i64)) {
        self.pending.timers().for_each(|(due_ms, slot)| show(self.pending.keys.hash(slot), due_ms));
    }
}
