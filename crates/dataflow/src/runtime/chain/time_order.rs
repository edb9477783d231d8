//! Puts the results that an operator computes key by key into the order of their times.
//!
//! The results of one watermark, clock tick or batch are held until the operator has finished it. The call that has
//! caused them reports [`Progress::More`] until they have been emitted, so they never cross a barrier.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};

use weir_operators::element::{Batch, Watermark};
use weir_operators::operator::{Collector, Operator, Progress, RowTimes};
use weir_state::values::{Data, Values};
use weir_types::graph::Output;
use weir_types::{Error, Result};

use crate::runtime::memory::MemoryBudget;
use crate::runtime::spill::{NextRows, SortedOutput, SpillSpace};

/// The held results may use one part in this many of the TaskManager's memory. The rest goes to disk.
const BUDGET_PARTS: u64 = 32;
const BYTES_MAX: u64 = 64 << 20;

/// The results of an operator whose order matters downstream.
pub(super) struct TimeOrder {
    space: Option<Arc<SpillSpace>>,
    bytes_max: usize,
    held: Option<SortedOutput>,
    /// Whether the operator has produced all results that are held.
    is_emitting: bool,
}

/// The collector that holds the rows whose times the operator has declared, and forwards all others.
struct Holder<'a> {
    order: &'a mut TimeOrder,
    out: &'a mut dyn Collector,
    time_column: Option<usize>,
    /// The times of the next rows.
    times: VecDeque<i64>,
}

impl TimeOrder {
    pub(super) fn new(budget: &MemoryBudget) -> Self {
        let space = budget.spill().cloned();
        let bytes_max = (budget.limit() / BUDGET_PARTS).min(BYTES_MAX);
        let bytes_max = space.as_ref().map_or(bytes_max, |space| bytes_max.min(space.state_memory()));
        Self { space, bytes_max: bytes_max as usize, held: None, is_emitting: false }
    }

    /// Performs one step of `call`, or of emitting its results. Unless results are held already, `call` is made at once.
    pub(super) fn step(
        &mut self,
        operator: &mut dyn Operator,
        out: &mut dyn Collector,
        call: impl FnOnce(&mut dyn Operator, &mut dyn Collector) -> Result<Progress>,
    ) -> Result<Progress> {
        if self.held.is_none() && !operator.emits_key_by_key() {
            return call(operator, out);
        }
        if !self.is_emitting {
            if !self.held.as_mut().map_or(Ok(true), SortedOutput::has_capacity)? {
                return Ok(Progress::More);
            }
            let mut holder = Holder { order: self, out, time_column: None, times: VecDeque::new() };
            if call(operator, &mut holder)? == Progress::More {
                return Ok(Progress::More);
            }
            self.is_emitting = true;
        }
        match self.held.as_mut().map_or(Ok(NextRows::End), SortedOutput::next_rows)? {
            NextRows::Rows(batch) => out.emit(Output::Main, batch).map(|()| Progress::More),
            NextRows::Pending => Ok(Progress::More),
            NextRows::End => {
                self.held = None;
                self.is_emitting = false;
                Ok(Progress::Done)
            }
        }
    }

    pub(super) fn memory(&self) -> u64 {
        self.held.as_ref().map_or(0, SortedOutput::memory)
    }

    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.held.as_mut().map_or(Poll::Ready(()), |held| held.poll_ready(cx))
    }
}

impl Collector for Holder<'_> {
    fn emit(&mut self, output: Output, batch: Batch) -> Result<()> {
        let times = match self.time_column {
            _ if output != Output::Main || batch.is_empty() => return self.out.emit(output, batch),
            Some(column) => match Values::new(batch.rows.column(column))?.data {
                Data::Words(times) => times.to_vec(),
                _ => return Err(Error::internal("the times of results are not timestamps")),
            },
            None if self.times.is_empty() => return self.out.emit(output, batch),
            None => self.times.drain(..batch.len().min(self.times.len())).collect(),
        };
        let TimeOrder { space, bytes_max, held, .. } = &mut *self.order;
        held.get_or_insert_with(|| SortedOutput::new(space.as_ref(), *bytes_max)).add(&batch, times)
    }

    fn set_times(&mut self, times: RowTimes<'_>) {
        match times {
            RowTimes::Column(column) => self.time_column = Some(column),
            RowTimes::Listed(times) => self.times = times().into(),
        }
    }

    fn set_origins(&mut self, origins: &dyn Fn() -> Vec<u32>) {
        self.out.set_origins(origins);
    }

    fn passed(&self) -> Watermark {
        self.out.passed()
    }

    fn forget_passed(&mut self) {
        self.out.forget_passed();
    }

    fn set_passed(&mut self, passed: Watermark) {
        self.out.set_passed(passed);
    }
}
