//! Limits how often large keys are loaded. If rows alternate between more such keys than fit in memory, each row would
//! load its key again. The stage therefore asks for large batches, and orders their rows by key. If a result
//! depends on their order, the output is [held](super::held_output) and put back into that order. A large batch also combines the watermarks that would each load keys.
//!
//! If the order is free, the task loop can *postpone* rows, which are then sorted on disk and need not fit in memory.

use std::task::{Context, Poll, ready};

use weir_operators::element::{Batch, RowOp};
use weir_operators::operator::{Collector, Progress, Timing};
use weir_operators::portion::take_rows;
use weir_state::key_hash::{hash_keys, hash_values};
use weir_types::Result;

use super::Spilling;
use super::held_output::HeldOutput;
use super::sorted_output::{NextRows, SortedOutput};
use crate::runtime::exchange::BatchLimits;

/// The size on disk from which a key is large. Without such a key, few rows of a batch are expected to share theirs.
const LARGE_KEY_BYTES: u64 = 4 << 10;
/// The mean size on disk from which loading the keys costs far more than ordering their rows.
const LOADED_KEY_BYTES_MIN: u64 = 256;
/// Each batch can load all state, so its size must grow with the state. It may be half as large as the state in memory.
const STATE_PARTS: u64 = 2;
/// A batch exists twice while it is being ordered, and may use one part in this many of the TaskManager's memory.
const BUDGET_PARTS: u64 = 16;
const BATCH_BYTES_MAX: u64 = 256 << 20;
/// The number of rows whose output is held at first, when nothing is known about its size.
const WINDOW_ROWS_MIN: usize = 64;
/// The factor by which that number can grow from one window to the next.
const WINDOW_GROWTH: usize = 4;
/// The number of times that the output of a window should fill its memory. A larger window loads each key less often.
const WINDOW_FILLS: usize = 4;
/// The sort of postponed rows uses one part in this many of the size of a batch, because it competes with the loaded keys.
const SORT_PARTS: usize = 4;
const SORT_BYTES_MIN: usize = 256 << 10;

/// The facts from which the size of a mini-batch follows, for an operator that reloads large keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reloads {
    /// The size that batches in memory should have.
    pub(crate) batch_bytes: usize,
    /// The total size on disk of the state that has been loaded for rows, rather than for timers.
    pub(crate) loaded_bytes: u64,
    /// The limit for postponed rows. It is zero if they must keep their order.
    pub(crate) postponed_bytes_max: u64,
}

/// The state of processing rows key by key.
#[derive(Default)]
pub(super) struct Reordering {
    /// Whether the rows of different keys may change their order.
    is_allowed: bool,
    /// For each input, the number of rows whose output is held together.
    window_rows: [usize; 2],
    window: Option<Window>,
    /// The input rows that wait on disk, by key hash.
    postponed: Option<SortedOutput>,
    /// The last sorted row, if it is the first half of an update. It waits for the other half.
    split_update: Option<Batch>,
    /// See [`Reloads::loaded_bytes`].
    pub(super) loaded_bytes: u64,
}

impl Reordering {
    /// Returns whether any input or output rows are held.
    pub(super) fn holds_rows(&self) -> bool {
        self.window.is_some() || self.postponed.is_some()
    }

    pub(super) fn memory(&self) -> u64 {
        self.window.iter().map(|window| &window.output.rows).chain(&self.postponed).map(SortedOutput::memory).sum()
    }

    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        for rows in self.window.iter_mut().map(|window| &mut window.output.rows).chain(&mut self.postponed) {
            ready!(rows.poll_ready(cx));
        }
        Poll::Ready(())
    }
}

/// Rows that are being processed key by key, although their output must keep its order.
struct Window {
    input: usize,
    output: HeldOutput,
    bytes_max: usize,
    /// Whether the operator has more output for the rows that it has received.
    has_more: bool,
}

impl Spilling {
    /// Sets whether the rows of different keys may change their order.
    #[must_use]
    pub(crate) fn with_reordering(self, is_allowed: bool) -> Self {
        Self { reordering: Reordering { is_allowed, ..Reordering::default() }, ..self }
    }

    /// Returns `None` unless the operator reloads large keys.
    pub(crate) fn reloads(&self) -> Option<Reloads> {
        Some(Reloads {
            batch_bytes: self.reload_batch_bytes()?,
            loaded_bytes: self.reordering.loaded_bytes + self.disk.load_counts().row_bytes,
            postponed_bytes_max: if self.reordering.is_allowed { self.disk.summary.disk_bytes } else { 0 },
        })
    }

    /// Adds a batch of the only input to the postponed rows. If this returns false, the caller waits for
    /// [`Operator::poll_ready`](weir_operators::operator::Operator::poll_ready) and repeats the call.
    pub(crate) fn try_postpone(&mut self, batch: &Batch) -> Result<bool> {
        self.hash_rows(0, batch, batch.len())?;
        let bytes_max = (self.reload_batch_bytes().unwrap_or(0) / SORT_PARTS).max(SORT_BYTES_MIN);
        let rows =
            self.reordering.postponed.get_or_insert_with(|| SortedOutput::new(Some(&self.share.space), bytes_max));
        if !rows.has_capacity()? {
            return Ok(false);
        }
        // Signed positions must have the order of the hashes.
        rows.add(batch, self.hashes.iter().map(|hash| hash.cast_signed() ^ i64::MIN).collect()).map(|()| true)
    }

    /// Returns the next postponed rows. The rows of each key are adjacent, and in their original order.
    pub(crate) fn next_postponed(&mut self) -> Result<NextRows> {
        let Reordering { postponed, split_update, .. } = &mut self.reordering;
        let rows = match postponed.as_mut().map_or(Ok(NextRows::End), SortedOutput::next_rows)? {
            NextRows::Rows(rows) => rows,
            NextRows::Pending => return Ok(NextRows::Pending),
            NextRows::End => {
                *postponed = None;
                return Ok(split_update.take().map_or(NextRows::End, NextRows::Rows));
            }
        };
        let rows = match split_update.take() {
            Some(retraction) => Batch::concat(&[retraction, rows])?,
            None => rows,
        };
        if rows.ops.as_ref().is_none_or(|ops| ops.last() != Some(&(RowOp::UpdateBefore as u8))) {
            return Ok(NextRows::Rows(rows));
        }
        let complete = rows.len() - 1;
        *split_update = Some(rows.slice(complete, 1));
        Ok(if complete == 0 { NextRows::Pending } else { NextRows::Rows(rows.slice(0, complete)) })
    }

    /// Returns the size in bytes that batches should have, if the operator reloads large keys.
    fn reload_batch_bytes(&self) -> Option<usize> {
        let summary = &self.disk.summary;
        let loads_large_keys = (summary.has_items || summary.largest_key_bytes >= LARGE_KEY_BYTES)
            && self.loaded_key_bytes.iter().any(|bytes| *bytes >= LOADED_KEY_BYTES_MIN);
        let loads_ranges = self.disk.visited_rows > 0 && self.disk.load_counts().row_bytes > 0;
        let has_large_keys = loads_large_keys || self.loads_eager_rows || loads_ranges;
        let has_benefit = self.reordering.is_allowed
            || self.operator.reports_origins()
            || self.operator.timing() == Timing::EventTime;
        (has_large_keys && has_benefit && !self.disk.is_empty()).then(|| {
            let bytes = self.share.memory_per_spilled_operator() / STATE_PARTS;
            bytes.min(self.share.budget_limit() / BUDGET_PARTS).min(BATCH_BYTES_MAX) as usize
        })
    }

    /// Makes the rows of each key adjacent, in their original order, if the operator reloads large keys. May split off the
    /// last rows of the batch, which the caller must deliver after the others.
    ///
    /// # Errors
    /// `INTERNAL` if the batch does not have the planned schema.
    pub fn group_by_key(&mut self, input: usize, mut batch: Batch) -> Result<(Batch, Option<Batch>)> {
        let must_keep_order = !self.reordering.is_allowed && !batch.is_refresh();
        let is_possible = self.reordering.window.is_none() && (!must_keep_order || self.operator.reports_origins());
        let Some(batch_bytes) = self.reload_batch_bytes().filter(|_| is_possible) else { return Ok((batch, None)) };
        self.hash_rows(input, &batch, BatchLimits::default().rows)?;
        if self.hashes.is_sorted() {
            return Ok((batch, None));
        }
        let mut rest = None;
        if must_keep_order {
            let rows = batch.cut_within(self.reordering.window_rows[input].max(WINDOW_ROWS_MIN));
            rest = (rows < batch.len()).then(|| batch.slice(rows, batch.len() - rows));
            batch = batch.slice(0, rows);
        }
        self.hash_rows(input, &batch, batch.len())?;
        let mut rows: Vec<u32> = (0..batch.len() as u32).collect();
        rows.sort_by_key(|&row| self.hashes[row as usize]);
        if must_keep_order {
            let bytes_max = batch_bytes / 2;
            let output = HeldOutput::new(rows.clone(), &self.share.space, bytes_max);
            self.reordering.window = Some(Window { input, output, bytes_max, has_more: false });
        }
        Ok((take_rows(&batch, rows)?, rest))
    }

    /// Returns whether a batch has the first rows for the large key that was reloaded.
    pub(super) fn has_first_rows_of_large_key(&mut self, input: usize, batch: &Batch) -> Result<bool> {
        let Some(hash) = self.large.unused_hash() else { return Ok(false) };
        self.hash_rows(input, batch, batch.len())?;
        Ok(self.hashes.contains(&hash))
    }

    /// Passes rows to the operator, and holds their output if they belong to a window.
    pub(super) fn process_rows(&mut self, input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        let Some(mut window) = self.reordering.window.take() else { return self.process_or_scan(input, batch, out) };
        window.output.start_rows(batch.len());
        window.has_more = self.process_or_scan(input, batch, &mut window.output.holder(out))? == Progress::More;
        self.reordering.window = Some(window);
        self.resume_rows(out)
    }

    /// Continues with the output of the rows that the operator has received.
    pub(super) fn resume_rows(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        let Some(mut window) = self.reordering.window.take() else { return self.resume_or_scan(out) };
        let progress = self.continue_window(&mut window, out)?;
        if progress == Progress::More || !window.output.has_all_input() {
            self.reordering.window = Some(window);
        }
        Ok(progress)
    }

    fn continue_window(&mut self, window: &mut Window, out: &mut dyn Collector) -> Result<Progress> {
        if window.has_more || !window.output.has_all_input() {
            if !window.output.rows.has_capacity()? {
                return Ok(Progress::More);
            }
            if !window.has_more {
                return Ok(Progress::Done);
            }
            window.has_more = self.resume_or_scan(&mut window.output.holder(out))? == Progress::More;
            return Ok(Progress::More);
        }
        if window.output.emit_next(out)? == Progress::More {
            return Ok(Progress::More);
        }
        let rows = &mut self.reordering.window_rows[window.input];
        let grown = (*rows).max(WINDOW_ROWS_MIN).min(window.output.input_rows()) * WINDOW_GROWTH;
        *rows = window.output.rows_for(window.bytes_max * WINDOW_FILLS).min(grown.max(*rows));
        Ok(Progress::Done)
    }

    /// Computes the key hashes of up to `rows_max` leading rows.
    pub(super) fn hash_rows(&mut self, input: usize, batch: &Batch, rows_max: usize) -> Result<()> {
        let keys = self.operator.key_columns(input).iter();
        let rows = batch.len().min(rows_max);
        let keys: Vec<_> = keys.map(|&key| batch.rows.column(key).slice(0, rows)).collect();
        if keys.is_empty() {
            hash_values(&[], rows, &mut self.hashes);
            return Ok(());
        }
        hash_keys(&keys, &mut self.hashes)
    }
}
