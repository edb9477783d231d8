//! Rows that wait to be concatenated into one batch.

use tokio::time::Instant;
use weir_types::Result;

use weir_operators::element::{Batch, Watermark};

pub(super) struct RowBuffer {
    batches: Vec<Batch>,
    /// The partition watermark that determines the lateness of the buffered rows.
    pub(super) passed: Watermark,
    pub(super) rows: usize,
    pub(super) bytes: usize,
    /// The time at which the oldest row was emitted, or `None` if the buffer is empty.
    pub(super) since: Option<Instant>,
}

impl RowBuffer {
    pub(super) fn new() -> Self {
        Self { batches: Vec::new(), passed: Watermark::MIN, rows: 0, bytes: 0, since: None }
    }

    pub(super) fn push(&mut self, batch: Batch, bytes: usize, emitted_at: Instant) {
        self.rows += batch.len();
        self.bytes += bytes;
        self.since.get_or_insert(emitted_at);
        self.batches.push(batch);
    }

    /// Removes all rows, if there are any. A single batch is not copied.
    pub(super) fn take(&mut self) -> Result<Option<Batch>> {
        let batch = if self.batches.len() > 1 { Some(Batch::concat(&self.batches)?) } else { self.batches.pop() };
        self.batches.clear();
        self.rows = 0;
        self.bytes = 0;
        self.since = None;
        Ok(batch)
    }
}
