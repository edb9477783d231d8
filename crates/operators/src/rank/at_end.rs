//! The operator of batch mode that applies all changes to its state, and emits the remaining rows when the input ends.
//!
//! The rows of a key are emitted in their sort order, so an operator without keys sorts its whole input. Emitted rows
//! are removed from state, and a job that is restored from a later checkpoint does not emit them again.

use std::cmp::Ordering;

use arrow_schema::SchemaRef;
use weir_state::memory::Memory;
use weir_state::{Horizon, RestoredRows, Since};
use weir_types::Result;
use weir_types::graph::{RankFunction, RankSpec};
use weir_types::key_range::KeyRange;

use super::emit::Emitted;
use super::ranks::Ranked;
use crate::element::{Batch, RowOp, Watermark};
use crate::operator::{Collector, Frozen, Keyed, Operator, Progress, Timing};
use crate::sorted::{Changing, Input, RowPlan, Sorted};

/// The time of every key's timer. Only the watermark at the end of the input reaches it.
const END_MS: i64 = i64::MAX - 1;

/// Holds and ranks rows until the end of the input. See [`RankSpec::at_end`].
#[derive(Debug)]
pub(super) struct FinalRows {
    function: RankFunction,
    /// The first rank to emit.
    from: u64,
    range: KeyRange,
    sorted: Sorted,
    changing: Changing<()>,
    emitted: Emitted,
    cursor: Cursor,
    /// The keys whose rows have all been queued. They are removed when the queue is empty.
    queued_keys: Vec<u32>,
}

/// The position of the next row to queue for output.
#[derive(Debug, Default)]
struct Cursor {
    key: usize,
    /// The number of the key's rows that precede the position.
    rows: usize,
    /// The last of those rows.
    previous: Option<Ranked>,
}

impl FinalRows {
    pub(super) fn new(spec: &RankSpec, input: &SchemaRef, output: SchemaRef, range: KeyRange) -> Result<Self> {
        let sorted = Sorted::new(RowPlan::new(&spec.keys, &spec.order, input, true)?);
        Ok(Self {
            function: spec.function,
            from: spec.from,
            range,
            changing: Changing::new(&sorted, &spec.input),
            sorted,
            emitted: Emitted::new(output, spec.rank_column),
            cursor: Cursor::default(),
            queued_keys: Vec::new(),
        })
    }

    /// Queues up to one batch of rows from the cursor onwards.
    fn queue_rows(&mut self, no_input: &Input) {
        while let Some(list) = self.sorted.lists.get(self.cursor.key) {
            if !list.is_empty() {
                for entry in list.iter_from(list.spot(self.cursor.rows)) {
                    if self.emitted.is_full() {
                        return;
                    }
                    self.cursor.rows += 1;
                    let is_tie =
                        |previous: Ranked| self.sorted.compare(no_input, previous.entry, entry) == Ordering::Equal;
                    let rank = match (self.function, self.cursor.previous) {
                        (RankFunction::Rank | RankFunction::DenseRank, Some(previous)) if is_tie(previous) => {
                            previous.rank
                        }
                        (RankFunction::DenseRank, Some(previous)) => previous.rank + 1,
                        _ => self.cursor.rows as u64,
                    };
                    let ranked = Ranked { entry, rank };
                    self.cursor.previous = Some(ranked);
                    if rank >= self.from {
                        self.emitted.push(RowOp::Insert, &ranked);
                    }
                }
                self.queued_keys.push(self.cursor.key as u32);
            }
            self.cursor = Cursor { key: self.cursor.key + 1, ..Cursor::default() };
        }
    }

    fn remove_emitted_keys(&mut self) -> Result<()> {
        for key in self.queued_keys.drain(..) {
            for entry in std::mem::take(&mut self.sorted.lists[key as usize]).iter() {
                self.changing.forget(entry.row);
                self.sorted.rows.remove(entry.row, &self.sorted.keys)?;
            }
            self.sorted.forget(key)?;
        }
        Ok(())
    }
}

impl Operator for FinalRows {
    fn restore(&mut self, state: RestoredRows) -> Result<()> {
        self.changing.restore(&mut self.sorted, &state)
    }

    fn finish_restore(&mut self, _horizon: Horizon) -> Result<()> {
        self.sorted.put_in_order();
        Ok(())
    }

    fn process(&mut self, batch: Batch, _out: &mut dyn Collector) -> Result<()> {
        let input = Input::new(&self.sorted.plan, &batch, self.range)?;
        self.changing.apply(&mut self.sorted, &input, batch.ops.as_deref(), &mut ())?;
        self.changing.sweep(&mut self.sorted)
    }

    fn advance(&mut self, watermark: Watermark, out: &mut dyn Collector) -> Result<Progress> {
        if watermark.0 < END_MS {
            return Ok(Progress::Done);
        }
        let no_input = Input::default();
        if self.emitted.is_empty() {
            self.queue_rows(&no_input);
        }
        self.emitted.flush(&self.sorted, &no_input, out)?;
        if !self.emitted.is_empty() {
            return Ok(Progress::More);
        }
        self.remove_emitted_keys()?;
        if self.cursor.key < self.sorted.lists.len() {
            return Ok(Progress::More);
        }
        self.cursor = Cursor::default();
        Ok(Progress::Done)
    }

    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        Ok(Frozen::of(vec![self.sorted.freeze(since, memory)?]))
    }

    fn state_bytes(&self) -> u64 {
        (self.sorted.bytes() + self.changing.bytes()) as u64
    }
}

impl Keyed for FinalRows {
    fn key_columns(&self, _input: usize) -> &[usize] {
        &self.sorted.plan.keys
    }

    fn timing(&self) -> Timing {
        Timing::EventTime
    }

    fn timers(&self, show: &mut dyn FnMut(u64, i64)) {
        for (key, _) in (0..).zip(&self.sorted.lists).filter(|(_, list)| !list.is_empty()) {
            show(self.sorted.keys.hash(key), END_MS);
        }
    }
}
