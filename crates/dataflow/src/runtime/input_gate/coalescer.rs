//! Concatenates small batches from the channels of one edge, so that a subtask with many senders pays the fixed cost of
//! a batch once for all of them.
//!
//! Only consecutive events of the gate are concatenated, so the order of rows, watermarks and barriers is unchanged. The
//! coalescer never waits for rows, and the size of its batches follows the subtask's throughput.

use std::task::Poll;

use tokio::time::Instant;
use weir_operators::element::{Batch, Watermark};
use weir_types::Result;
use weir_types::debloat::DebloatTarget;

use super::{GateEvent, InputGate};
use crate::batch_size::BatchSizer;

/// The maximum number of rows in a concatenated batch.
const ROWS_MAX: usize = 4096;
/// The size at which a batch is not extended further.
const BYTES_MAX: usize = 512 << 10;
/// The largest batch that is concatenated. For a larger one, the copy costs more than it saves.
const PART_BYTES_MAX: usize = 32 << 10;

pub(super) struct Coalescer {
    /// The edge of each channel.
    edges: Vec<u32>,
    sizer: BatchSizer,
}

impl Coalescer {
    pub(super) fn new(edges: Vec<u32>, target: DebloatTarget) -> Self {
        Self { edges, sizer: BatchSizer::new(target, ROWS_MAX, 1) }
    }

    /// See [`BatchSizer::interrupt`].
    pub(super) fn interrupt(&mut self) {
        self.sizer.interrupt();
    }

    /// Appends to `batch`, which came from `channel`, the rows that `gate` would deliver next.
    pub(super) fn extend(
        &mut self,
        batch: &mut Batch,
        channel: usize,
        passed: Watermark,
        gate: &mut InputGate,
    ) -> Result<()> {
        let rows_max = self.sizer.size().rows();
        let mut rows = batch.len();
        let mut bytes = batch.bytes();
        let is_small = bytes <= PART_BYTES_MAX;
        let mut parts = Vec::new();
        while is_small && rows < rows_max && bytes < BYTES_MAX {
            let Poll::Ready(event) = gate.poll_event()? else { break };
            match event {
                GateEvent::Rows { channel: next_channel, batch: next, passed: next_passed }
                    if self.edges[next_channel] == self.edges[channel]
                        && next_passed == passed
                        && rows + next.len() <= rows_max
                        && next.bytes() <= PART_BYTES_MAX
                        && have_same_types(batch, &next) =>
                {
                    rows += next.len();
                    bytes += next.bytes();
                    parts.push(next);
                }
                event => {
                    gate.state.events.push_front(event);
                    break;
                }
            }
        }
        self.sizer.record(rows, bytes, Some(gate.total_load), Instant::now());
        if !parts.is_empty() {
            parts.insert(0, batch.clone());
            *batch = Batch::concat(&parts)?;
        }
        Ok(())
    }
}

/// Returns whether two batches can be concatenated. A local batch has the schema of its producer, which may differ from
/// the edge's schema in nullability and in the names of nested fields.
pub(crate) fn have_same_types(left: &Batch, right: &Batch) -> bool {
    let mut fields = left.rows.schema_ref().fields().iter().zip(right.rows.schema_ref().fields());
    fields.all(|(left, right)| left.data_type() == right.data_type() && left.is_nullable() == right.is_nullable())
}
