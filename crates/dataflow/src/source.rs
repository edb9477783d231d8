//! The contract of a source connector.

use arrow::array::RecordBatch;
use arrow::buffer::ScalarBuffer;
use async_trait::async_trait;
use weir_types::graph::SourceSpec;
use weir_types::snapshot::{OffsetContext, SplitPosition};
use weir_types::store::StoreAddress;
use weir_types::{Error, Result};

use crate::batch_size::BatchSize;
use crate::warnings::SourceWarnings;

/// What a source connector is built from.
#[derive(Clone, Debug)]
pub struct SourceContext {
    /// The scan.
    pub spec: SourceSpec,
    /// The splits that this subtask reads, with the positions to start from.
    pub splits: Vec<SplitPosition>,
    /// The maximum number of records to read for one batch. It shrinks under backpressure, because a barrier has to wait until the
    /// whole batch is processed.
    pub batch_size: BatchSize,
    /// Where connectors run network and file work; the compute thread only decodes.
    pub io: tokio::runtime::Handle,
    /// The stream store.
    pub store_address: StoreAddress,
    /// Name for logs, and for what the source registers elsewhere: job id, uid and subtask.
    pub name: String,
}

/// What a source brings.
#[derive(Clone, Debug)]
pub enum SourceEvent {
    /// Rows of one split.
    Rows {
        /// Index into [`SourceContext::splits`].
        split: usize,
        /// Columns as in the spec's `scan_schema`. May be empty if rows were filtered out by the connector.
        rows: RecordBatch,
        /// What the rows stand for, as in a [`Batch`](crate::element::Batch); none: all of them are inserts.
        ops: Option<ScalarBuffer<u8>>,
        /// The split's position after these rows.
        next_offset: u64,
        /// The largest event time up to that position in ms, rows that a pushed filter left out included; none: the
        /// connector does not know better than the rows themselves.
        event_time_max_ms: Option<i64>,
    },
    /// Whether something is left to read of a split, or may be: then it is not idle, however long it brings nothing.
    /// Of a split that this was never said of, its silence is all that is known.
    Backlog {
        /// Index into [`SourceContext::splits`].
        split: usize,
        /// All that is there for now has been brought.
        is_empty: bool,
    },
    /// A bounded split has been read to its end.
    SplitFinished {
        /// Index into [`SourceContext::splits`].
        split: usize,
    },
    /// All splits are finished. One that [awaits splits](Source::awaits_splits) is asked again once it has got some.
    End,
}

/// Reads splits. Runs on the compute thread; whatever blocks runs on [`SourceContext::io`].
#[async_trait(?Send)]
pub trait Source {
    /// The next event. Cancel safe: dropping the future loses nothing. Pends while there is nothing to read.
    ///
    /// # Errors
    /// For a failure of the job: a malformed record, a truncated offset. Lost connections are retried within.
    async fn next(&mut self) -> Result<SourceEvent>;

    /// How many records of a split are left to read of those that there are for now; none: it cannot tell.
    fn lag(&self, _split: usize) -> Option<u64> {
        None
    }

    /// Returns the offset from which a split resumes after the events returned so far, and the context to store beside it.
    ///
    /// A source implements this if its offsets need a context, or move without rows. If it returns `None`, a snapshot stores the
    /// `next_offset` of the split's last rows.
    fn resume_point(&self, _split: usize) -> Option<(u64, OffsetContext)> {
        None
    }

    /// Returns whether a split's log was deleted and has produced no rows since. Event time does not wait for such a split once
    /// [`SourceEvent::Backlog`] reports it as empty.
    fn is_absent(&self, _split: usize) -> bool {
        false
    }

    /// Returns the handle through which the source reports problems that do not fail its job.
    fn warnings(&self) -> Option<&SourceWarnings> {
        None
    }

    /// Whether splits may still come: then the table has no end, and having read all that there are is none either.
    fn awaits_splits(&self) -> bool {
        false
    }

    /// Takes splits to be read from now on: their indexes follow those of the ones that it has. Of sources that await splits only.
    ///
    /// # Errors
    /// If it cannot read them.
    fn add_splits(&mut self, _splits: Vec<SplitPosition>) -> Result<()> {
        Err(Error::internal("the splits of this source are fixed"))
    }
}
