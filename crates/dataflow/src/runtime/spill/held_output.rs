//! Holds the output for input rows that are processed key by key, and emits it in the original order of those rows.

use std::ops::Range;
use std::sync::Arc;

use weir_operators::element::{Batch, Watermark};
use weir_operators::operator::{Collector, Progress};
use weir_types::Result;
use weir_types::graph::Output;

use super::sorted_output::{NextRows, SortedOutput};
use super::space::SpillSpace;

/// The output of a window of input rows. A row's *position* is its index in the original order of the window.
pub(super) struct HeldOutput {
    /// The position of each row in the order of processing.
    positions: Vec<u32>,
    /// The rows in `positions` that the operator is working on, or has finished last.
    current: Range<usize>,
    pub(super) rows: SortedOutput,
    forgets_passed: bool,
}

/// The collector that an operator receives while its output is held.
pub(super) struct Holder<'a> {
    held: &'a mut HeldOutput,
    out: &'a mut dyn Collector,
    /// The positions of the rows that are emitted next.
    positions: Vec<i64>,
}

impl HeldOutput {
    /// Starts a window whose rows are processed in the order of `positions`.
    pub(super) fn new(positions: Vec<u32>, space: &Arc<SpillSpace>, bytes_max: usize) -> Self {
        Self { positions, current: 0..0, rows: SortedOutput::new(Some(space), bytes_max), forgets_passed: false }
    }

    /// Declares that the operator receives the next `rows` rows.
    pub(super) fn start_rows(&mut self, rows: usize) {
        self.current = self.current.end..self.current.end + rows;
    }

    pub(super) fn holder<'a>(&'a mut self, out: &'a mut dyn Collector) -> Holder<'a> {
        Holder { held: self, out, positions: Vec::new() }
    }

    /// Returns whether the operator has received all rows of the window.
    pub(super) fn has_all_input(&self) -> bool {
        self.current.end >= self.positions.len()
    }

    pub(super) fn input_rows(&self) -> usize {
        self.positions.len()
    }

    /// Returns the number of input rows whose output would have this size, at the rate of this window.
    pub(super) fn rows_for(&self, bytes: usize) -> usize {
        self.positions.len().saturating_mul(bytes) / self.rows.total_bytes().max(1)
    }

    /// Emits one batch, or starts a disk job. The operator must have finished all rows of the window.
    pub(super) fn emit_next(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        match self.rows.next_rows()? {
            NextRows::Rows(batch) => {
                if self.forgets_passed {
                    out.forget_passed();
                }
                out.emit(Output::Main, batch).map(|()| Progress::More)
            }
            NextRows::Pending => Ok(Progress::More),
            NextRows::End => Ok(Progress::Done),
        }
    }
}

impl Collector for Holder<'_> {
    fn emit(&mut self, output: Output, batch: Batch) -> Result<()> {
        if output != Output::Main {
            return self.out.emit(output, batch);
        }
        self.held.rows.add(&batch, std::mem::take(&mut self.positions))
    }

    fn set_origins(&mut self, origins: &dyn Fn() -> Vec<u32>) {
        let positions = &self.held.positions[self.held.current.clone()];
        let position = |row: u32| positions.get(row as usize).copied().map(i64::from);
        self.positions = origins().into_iter().filter_map(position).collect();
    }

    fn passed(&self) -> Watermark {
        self.out.passed()
    }

    fn forget_passed(&mut self) {
        self.held.forgets_passed = true;
    }
}
